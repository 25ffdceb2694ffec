//! The fixed limits of a node: those of the contract, from [`carillon_proto::limits`], and its own.
//! `carillon_gateway::limits` has those that an operator may change.
//!
//! The contract is the protobuf API. This module also checks the fields of requests against them.

use std::time::Duration;

use carillon_core::TimestampMs;
use carillon_core::apply::DEDUP_WINDOW_MIN_MS;
use carillon_core::jobs::timers::{EXPIRY_SECONDS_MAX, Expiry};
use carillon_core::text::{ParseTextError, Text};
pub use carillon_proto::limits::*;
use carillon_proto::v1;

use crate::error::{Failure, Reason};

// `carillon-core` enforces these limits, too, and must not depend on the contract.
const _: () = {
    assert!(USER_ID_BYTES_MAX == carillon_core::ids::USER_ID_BYTES_MAX);
    assert!(ID_BYTES_MAX == carillon_core::ids::ID_BYTES_MAX);
    assert!(DRAFT_BYTES_MAX == carillon_core::records::DRAFT_BYTES_MAX);
    assert!(MEMBERS_CHANGED_MAX == carillon_core::apply::MEMBERS_CHANGED_MAX as usize);
};

/// Maximum size of `Hello.platform`, in bytes.
pub const PLATFORM_BYTES_MAX: usize = carillon_core::users::devices::PLATFORM_BYTES_MAX;
/// Maximum size of `Hello.client`, in bytes.
pub const CLIENT_BYTES_MAX: usize = carillon_core::users::devices::CLIENT_BYTES_MAX;
/// Minimum time between two stored cursors of a stream. A cursor is the last inbox entry that a
/// device has processed.
pub const CURSOR_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of topics that one subscription query adds, and that it ends. Also of the users
/// that it names for timelines. A topic is what a node follows at a shard, such as an inbox.
pub const SUBSCRIBE_TOPICS_MAX: usize = 1_000;
/// Maximum number of a user's conversations that one search covers.
/// The user's shard cuts the list of ids here, so further conversations may not be searched.
pub const SEARCHED_CONVERSATIONS_MAX: usize = 20_000;
/// Maximum number of queries of one call that run at the same time.
pub const QUERIES_CONCURRENT_MAX: usize = 16;
/// Interval at which a connected device is reported online again. After a crash, the last-seen time
/// is wrong by at most this interval.
pub const DEVICE_REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum number of tags that the application backend gives a user.
pub const USER_TAGS_MAX: usize = carillon_core::users::USER_TAGS_MAX;
/// Number of messages that are requested at a time to fill a page.
/// A larger number saves queries, but reads more messages that no longer fit into the page.
pub const RESOLVE_CHUNK: usize = 128;

/// Checks a time in the request's field `field`. 0 means no time, and gives `None`.
pub fn time(field: &str, ms: i64) -> Result<Option<TimestampMs>, Failure> {
    match ms {
        0 => Ok(None),
        1..=TIME_MS_MAX => Ok(Some(TimestampMs(ms))),
        _ => {
            let message =
                format!("{field} is {ms}; give milliseconds since 1970, at most {TIME_MS_MAX}");
            Err(Failure::new(Reason::InvalidRequest, message))
        }
    }
}

/// Parses a text. The error names the limit that it exceeds.
/// `limit` is the name under which the error reports `MAX`.
pub fn text<const MAX: usize>(limit: &'static str, text: String) -> Result<Text<MAX>, Failure> {
    Text::parse(text).map_err(|error| match error {
        ParseTextError::TooLong { max, actual } => {
            Failure::argument_limit(limit, max as u64, actual as u64)
        }
        ParseTextError::NotUtf8 => Failure::new(Reason::InvalidRequest, error.to_string()),
    })
}

/// Checks when a message must expire.
pub fn expiry(requested: Option<v1::Expiry>) -> Result<Option<Expiry>, Failure> {
    let Some(requested) = requested else {
        return Ok(None);
    };
    if !(1..=EXPIRY_SECONDS_MAX).contains(&requested.after_seconds) {
        let (max, actual) = (EXPIRY_SECONDS_MAX.into(), requested.after_seconds.into());
        return Err(Failure::argument_limit("expiry_seconds_max", max, actual));
    }
    Ok(Some(Expiry {
        after_s: requested.after_seconds,
        starts_on_read: requested.starts_on_read,
    }))
}

/// When a message was first sent, if that is so long ago that its conversation may no longer
/// recognise a retry as a duplicate. The shard then decides whether to reject it. `None` for
/// younger sends, so that their commands stay short.
pub fn first_attempt(first_attempt_ms: i64, now_ms: i64) -> Option<TimestampMs> {
    let age_ms = now_ms.saturating_sub(first_attempt_ms);
    // A shard recognises duplicates for at least `DEDUP_WINDOW_MIN_MS`. Take half of that, because
    // the command takes some time, and clocks differ. 0 means that the client gave no time.
    let is_old = first_attempt_ms != 0 && age_ms > DEDUP_WINDOW_MIN_MS / 2;
    is_old.then_some(TimestampMs(first_attempt_ms))
}

/// The limits that `Welcome` announces.
pub fn announced() -> v1::Limits {
    v1::Limits {
        sends_in_flight_max: SENDS_IN_FLIGHT_MAX,
        content_bytes_max: CONTENT_BYTES_MAX as u32,
        page_entries_max: PAGE_ENTRIES_MAX,
        page_bytes_max: PAGE_BYTES_MAX,
        members_max: carillon_core::apply::MEMBERS_MAX,
        members_changed_max: MEMBERS_CHANGED_MAX as u32,
        attachments_max: ATTACHMENTS_MAX,
        styles_max: STYLES_MAX,
    }
}
