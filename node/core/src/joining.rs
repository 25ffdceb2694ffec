//! The limits of requests to join a group.

/// The maximum number of pending join requests per group.
pub const JOIN_REQUESTS_MAX: u32 = 1_000;
/// The time after which a rejected user may ask again, in milliseconds: one day.
pub const REJOIN_AFTER_MS: i64 = 24 * 60 * 60 * 1000;
/// The time after joining on their own in which a user who leaves cannot join again, in
/// milliseconds: one minute. Each join and each departure is an entry in all members' inboxes.
pub const JOIN_INTERVAL_MS: i64 = 60 * 1000;
