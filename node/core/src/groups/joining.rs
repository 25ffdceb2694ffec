//! The limits of requests to join a group.
//!
//! A user has one request for each group, and pays for it with stored bytes. The group has no limit
//! of requests, because strangers could use it up. Requests expire instead.

/// The time after which an unanswered request to join or to follow ends, in milliseconds: 30 days.
pub const JOIN_REQUEST_TTL_MS: i64 = 30 * 24 * 60 * 60 * 1000;
/// The time after which a rejected user may ask again, in milliseconds: one day.
pub const REJOIN_AFTER_MS: i64 = 24 * 60 * 60 * 1000;
/// The time after joining on their own in which a user who leaves cannot join again, in
/// milliseconds: one minute. Each join and each departure is an entry in all members' inboxes.
pub const JOIN_INTERVAL_MS: i64 = 60 * 1000;
