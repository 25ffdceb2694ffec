//! The limits of `carillon.v1`. Nodes enforce them, and clients stay within them.

use std::time::Duration;

/// Maximum size of a user id, in bytes.
pub const USER_ID_BYTES_MAX: usize = 128;
/// Maximum size of the id of a group, a device or a client's message, in bytes.
pub const ID_BYTES_MAX: usize = 64;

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
/// Maximum number of uploads that a message names or a call requests.
pub const MEDIA_MAX: usize = 100;
/// Maximum size of a draft's text, in bytes.
pub const DRAFT_BYTES_MAX: usize = 4_096;

/// Maximum number of entries on a page.
pub const PAGE_ENTRIES_MAX: u32 = 500;
/// Default number of entries on a page of `ListMessages`, `ListConversations` and `ListMembers`.
pub const PAGE_ENTRIES_DEFAULT: u32 = 50;
/// Default number of entries on a page of `Sync`.
pub const SYNC_ENTRIES_DEFAULT: u32 = 100;
/// Maximum size of a page, in bytes. A single larger message still makes a page.
pub const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Size of the digest of a message in a feed, in bytes.
pub const FEED_DIGEST_BYTES: usize = 6;
/// Maximum size of `ListFeedRequest.known_digests`, in bytes: the digests of a full page.
pub const KNOWN_DIGESTS_BYTES_MAX: usize = 3_000;

/// Maximum number of members that one call adds, removes or creates a group with.
pub const MEMBERS_CHANGED_MAX: usize = 500;
/// Maximum time for which a member may be muted, in seconds: ten years.
pub const MUTE_SECONDS_MAX: u32 = 10 * 365 * 24 * 60 * 60;
/// Maximum time for which a user may be banned, in seconds: ten years. A ban may also have no end.
pub const BAN_SECONDS_MAX: u32 = MUTE_SECONDS_MAX;
/// Maximum time between two messages of a member in slow mode, in seconds: six hours.
pub const SLOW_MODE_SECONDS_MAX: u32 = 6 * 60 * 60;
/// Maximum time that a `Sync` call waits, in milliseconds.
pub const SYNC_WAIT_MS_MAX: u32 = 30_000;
/// Maximum number of users in a presence query.
pub const PRESENCE_USERS_MAX: usize = 100;
/// Maximum number of users in one `SendNotification` call.
pub const NOTIFIED_USERS_MAX: usize = 100;
/// Maximum number of users in any other call.
pub const USERS_MAX: usize = 100;
/// Maximum size of a unary request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Maximum deadline of a call. Longer ones are shortened to it.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Maximum number of items in one call of `ImportMessages` or `ImportAnnotations`.
pub const IMPORTED_MAX: usize = 500;
/// Maximum number of filters of a cluster.
pub const FILTERS_MAX: usize = 20_000;
/// Maximum size of all encoded filters of a cluster, in bytes.
pub const FILTERS_BYTES_MAX: usize = 512 << 10;
/// Maximum size of a filter's word or domain, in bytes.
pub const FILTER_BYTES_MAX: usize = 256;
/// Maximum number of matches in a response of `TestFilters`.
pub const FILTER_MATCHES_MAX: usize = 1_000;
/// Maximum number of events in one call of `DeleteDeadLetters` or `RetryDeadLetters`.
pub const DEAD_LETTERS_MAX: usize = 100;

/// Maximum number of unanswered sends on a stream.
pub const SENDS_IN_FLIGHT_MAX: u32 = 256;
/// Maximum number of unanswered `mark_read` frames on a stream.
pub const READ_MARKS_IN_FLIGHT_MAX: u32 = 64;
/// Maximum size of a client frame, in bytes: a content, its ids and some reserve.
pub const FRAME_BYTES_MAX: usize = 128 << 10;
/// Number of missed heartbeat intervals after which the server ends a stream.
pub const HEARTBEATS_MISSED_MAX: u32 = 3;
/// Maximum number of users that a stream watches.
pub const WATCHED_USERS_MAX: usize = 200;
/// Maximum number of conversations that a stream watches.
pub const WATCHED_CONVERSATIONS_MAX: usize = 10;
/// Maximum number of support teams that a stream watches.
pub const WATCHED_TEAMS_MAX: usize = 10;
/// A conversation that more users watch is crowded. It has no ephemeral events, because some user
/// is always typing, and its changes are sent once a second.
pub const UNCROWDED_WATCHERS_MAX: u32 = 100;

/// The largest number that a client may store: JavaScript's `Number.MAX_SAFE_INTEGER`. So all
/// numbers of a response are plain numbers in JSON.
pub const NUMBER_MAX: u64 = (1 << 53) - 1;
/// The latest time that a client may store, in milliseconds: the last one that JavaScript's `Date`
/// takes.
pub const TIME_MS_MAX: i64 = 8_640_000_000_000_000;
