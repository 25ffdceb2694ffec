//! Definitions that the schemas of several sections share.

pub use crate::duration::DURATION_PATTERN;

/// URLs of object stores that the schema accepts.
pub const STORE_PATTERN: &str = r"^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$";

/// The default of settings that are enabled unless the spec disables them.
pub fn yes() -> bool {
    true
}
