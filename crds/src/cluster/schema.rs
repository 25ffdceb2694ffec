//! Definitions that the schemas of several sections share.

pub use crate::duration::DURATION_PATTERN;

/// A duration, or `never`.
pub const DURATION_OR_NEVER_PATTERN: &str =
    "^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$";

/// URLs of object stores that the schema accepts.
pub const STORE_PATTERN: &str = r"^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$";

/// The default of settings that are enabled unless the spec disables them.
pub fn yes() -> bool {
    true
}
