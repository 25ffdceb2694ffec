//! Limits of client requests that are part of the client contract. `carillon_gateway::limits` has
//! those that an operator may change.

use std::time::Duration;

use carillon_core::TimestampMs;
use carillon_core::apply::DEDUP_WINDOW_MIN_MS;
use carillon_core::text::{ParseTextError, Text};
use carillon_core::timers::{EXPIRY_SECONDS_MAX, Expiry};
use carillon_proto::v1;

use crate::error::{Failure, Reason};

/// Maximum number of unanswered sends on a stream.
pub const SENDS_IN_FLIGHT_MAX: u32 = 256;
/// Maximum size of an encoded `Content`, in bytes.
pub const CONTENT_BYTES_MAX: usize = 65_536;
/// Maximum size of a custom content's type, in bytes.
pub const CUSTOM_TYPE_BYTES_MAX: usize = 64;
/// Maximum size of names and similar short texts in a content, in bytes.
pub const LABEL_BYTES_MAX: usize = 256;
/// Maximum size of a fallback and of similar longer texts in a content, in bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 4_096;
/// Maximum size of a file's URL, in bytes.
pub const URL_BYTES_MAX: usize = 2_048;
/// Maximum size of a file's thumbnail, in bytes.
pub const THUMBNAIL_BYTES_MAX: usize = 16_384;
/// Maximum number of mentioned users in a message.
pub const MENTIONS_MAX: u32 = 100;
/// Maximum number of attachments of a message.
pub const ATTACHMENTS_MAX: u32 = 30;
/// Maximum number of styles of a text.
pub const STYLES_MAX: u32 = 500;
/// Maximum number of messages that one message forwards.
pub const FORWARDS_MAX: u32 = 100;
/// Maximum number of custom attributes of a message.
pub const ATTRIBUTES_MAX: u32 = 32;
/// Maximum number of entries on a page.
pub const PAGE_ENTRIES_MAX: u32 = 500;
/// Default number of entries on a page of `ListMessages`, `ListConversations` and `ListMembers`.
pub const PAGE_ENTRIES_DEFAULT: u32 = 50;
/// Default number of entries on a page of `Sync`.
pub const SYNC_ENTRIES_DEFAULT: u32 = 100;
/// Maximum size of a page, in bytes. A single larger message still makes a page.
pub const PAGE_BYTES_MAX: u32 = 1 << 20;

/// Maximum number of members that one call adds, removes or creates a group with.
pub const MEMBERS_CHANGED_MAX: usize = carillon_core::apply::MEMBERS_CHANGED_MAX as usize;
/// Maximum time for which a member may be muted, in seconds: ten years.
pub const MUTE_SECONDS_MAX: u32 = 10 * 365 * 24 * 60 * 60;
/// Maximum time that a `Sync` call waits, in milliseconds.
pub const SYNC_WAIT_MS_MAX: u32 = 30_000;
/// Maximum size of `Hello.platform`, in bytes.
pub const PLATFORM_BYTES_MAX: usize = carillon_core::devices::PLATFORM_BYTES_MAX;
/// Maximum size of `Hello.client`, in bytes.
pub const CLIENT_BYTES_MAX: usize = carillon_core::devices::CLIENT_BYTES_MAX;
/// Maximum size of a client frame, in bytes: a content, its ids and some reserve.
pub const FRAME_BYTES_MAX: usize = 128 << 10;
/// Maximum size of a unary request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Number of missed heartbeat intervals after which the server ends a stream.
pub const HEARTBEATS_MISSED_MAX: u32 = 3;
/// Minimum time between two stored cursors of a stream.
pub const CURSOR_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum deadline of a call. Longer ones are shortened to it.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Maximum number of topics that one subscription query adds, and that it ends. Also of the users
/// that it names for timelines.
pub const SUBSCRIBE_TOPICS_MAX: usize = 1_000;
/// Maximum number of queries of one call that run at the same time.
pub const QUERIES_CONCURRENT_MAX: usize = 16;
/// Interval at which a connected device is reported online again. After a crash, the last-seen time
/// is wrong by at most this interval.
pub const DEVICE_REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum number of tags that the application backend gives a user.
pub const USER_TAGS_MAX: usize = carillon_core::users::USER_TAGS_MAX;
/// Maximum number of users that a stream watches.
pub const WATCHED_USERS_MAX: usize = 200;
/// Maximum number of conversations that a stream watches.
pub const WATCHED_CONVERSATIONS_MAX: usize = 10;
/// A conversation that more users watch is crowded. It has no ephemeral events, because some user
/// is always typing, and its changes are sent once a second.
pub const UNCROWDED_WATCHERS_MAX: u32 = 100;
/// Maximum number of users in a presence query.
pub const PRESENCE_USERS_MAX: usize = 100;
/// Maximum number of users in any other call.
pub const USERS_MAX: usize = 100;
/// Maximum time for which a user may be banned, in seconds: ten years. A ban may also have no end.
pub const BAN_SECONDS_MAX: u32 = MUTE_SECONDS_MAX;
/// Maximum number of uploads that a message names or a call requests.
pub const MEDIA_MAX: usize = 100;
/// Number of messages that are requested at a time to fill a page.
pub const RESOLVE_CHUNK: usize = 128;

/// The largest number that a client may store: JavaScript's `Number.MAX_SAFE_INTEGER`. So all
/// numbers of a response are plain numbers in JSON.
pub const NUMBER_MAX: u64 = (1 << 53) - 1;
/// The latest time that a client may store, in milliseconds: the last one that JavaScript's `Date`
/// takes.
pub const TIME_MS_MAX: i64 = 8_640_000_000_000_000;

/// Checks a time that responses will have; `None` for 0.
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
/// recognise it. `None` for younger sends, so that their commands stay short.
pub fn first_attempt(first_attempt_ms: i64, now_ms: i64) -> Option<TimestampMs> {
    let age_ms = now_ms.saturating_sub(first_attempt_ms);
    // Half of the time, because the command takes some time, and clocks differ.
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
