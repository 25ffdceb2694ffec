//! Definitions that the schemas of several sections share.

/// Durations that the schema accepts. Defaults are written in seconds, and some are months long.
pub const DURATION_PATTERN: &str = "^([0-9]{1,8}s|[0-9]{1,6}(m|h))+$";

/// URLs of object stores that the schema accepts.
pub const STORE_PATTERN: &str = r"^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$";

/// The default of settings that are enabled unless the spec disables them.
pub fn yes() -> bool {
    true
}
