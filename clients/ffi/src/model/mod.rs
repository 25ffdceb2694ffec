//! The plain data that views show.
//!
//! A view is a list that the SDK keeps current, and its window is the part that it holds. UniFFI
//! generates the bindings for Kotlin, Swift and Python from these records, and copies their doc
//! comments. The interface has only signed integers, because Java has no unsigned ones. Fields that
//! end in `_json` have a whole message of the contract, the protobuf API, for what the records
//! omit.

mod threads;
mod timeline;

use std::collections::HashMap;

use carillon_sdk::{self as sdk, json, proto};

use self::threads::MessagePreview;
use crate::error::ErrorInfo;
pub use carillon_sdk::User;
pub use timeline::{TimelineItem, TimelineState};

/// The state of a chat's connection.
#[derive(uniffi::Enum)]
pub enum ConnectionState {
    /// The first attempt after opening or resuming runs.
    Connecting,
    /// The chat has a stream.
    Online,
    /// The chat has no stream, and retries.
    Offline,
    /// The app has suspended the chat.
    Suspended,
    /// The chat does not connect again.
    Closed,
}

/// The connection of a chat.
#[derive(uniffi::Record)]
pub struct Status {
    pub state: ConnectionState,
    /// Why the chat is offline, or why the cluster has closed it.
    pub error: Option<ErrorInfo>,
}

/// A row of the conversation list.
#[derive(uniffi::Record)]
pub struct ConversationRow {
    /// The full id of the conversation.
    pub id: String,
    /// The group's name or the other user's name, else the id of that group or user.
    pub title: String,
    /// The address of the group's or the other user's picture; may be empty.
    pub avatar_url: String,
    /// The attributes of the conversation, which the application defines.
    pub attributes: HashMap<String, String>,
    /// The text of the last message, else the fallback of its first attachment; may be empty.
    pub preview: String,
    /// The number of unread messages.
    pub unread: i32,
    /// The number of those that mention the user.
    pub mentions: i32,
    /// Whether the row is pinned to the top.
    pub pinned: bool,
    /// The text of the draft; may be empty.
    pub draft: String,
    /// The time by which the list is sorted, in milliseconds since the Unix epoch.
    pub active_at_ms: i64,
    /// The `ConversationSummary` of the contract.
    pub summary_json: String,
    /// The root, if this is a thread. The row then has the title and the picture of the parent.
    #[uniffi(default = None)]
    pub root: Option<MessagePreview>,
    /// The sum of `unread` in the user's rows of its threads.
    #[uniffi(default = 0)]
    pub unread_replies: i32,
}

/// What a conversation list has besides its rows.
#[derive(uniffi::Record)]
pub struct ListState {
    /// The unread messages of all conversations, also of those outside the window.
    pub unread_total: i64,
    /// Whether the window can grow.
    pub has_more: bool,
}

/// What a feed has besides its items.
#[derive(uniffi::Record)]
pub struct FeedState {
    /// Whether the window can get older items.
    pub has_older: bool,
    /// Whether the window has dropped its newest items. It then gets no new posts.
    pub has_newer: bool,
    /// Whether the window waits for its first items, or for a move.
    pub is_loading: bool,
    /// Why the last read has failed. The feed retries after a transient error.
    pub error: Option<ErrorInfo>,
}

/// The numbers of entries in the outbox.
#[derive(uniffi::Record)]
pub struct Unsent {
    /// The messages that wait or are in flight.
    pub messages: i32,
    /// The messages that the cluster has rejected.
    pub rejected: i32,
    /// The edits, deletions, reactions, read positions and drafts.
    pub changes: i32,
}

/// Whether a user is online.
#[derive(uniffi::Record)]
pub struct Presence {
    pub user_id: String,
    /// Whether a device of the user has a stream.
    pub online: bool,
    /// The platforms of those devices.
    pub platforms: Vec<String>,
    /// When the user was last online, in milliseconds since the Unix epoch; 0: unknown.
    pub last_seen_ms: i64,
    /// The user's status text; may be empty.
    pub status: String,
}

/// A page of the results of a search, newest first.
#[derive(uniffi::Record)]
pub struct SearchPage {
    pub hits: Vec<SearchHit>,
    /// The token of the next page; empty on the last page.
    pub next_page_token: String,
    /// Whether results may be missing, because the search ran out of time or the index lags.
    pub incomplete: bool,
}

/// A message that a search has found.
#[derive(uniffi::Record)]
pub struct SearchHit {
    pub conversation_id: String,
    pub seq: i64,
    pub sender_id: String,
    /// When it was sent, in milliseconds since the Unix epoch.
    pub sent_at_ms: i64,
    /// The matching part of the message.
    pub snippet: String,
}

/// Converts a count or a size. Only a forged one can exceed the signed type, and is capped.
pub(crate) fn int(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}

/// Like [`int`], for 64 bits.
pub(crate) fn long(value: u64) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

impl From<sdk::Status> for Status {
    fn from(status: sdk::Status) -> Self {
        let (state, error) = match status {
            sdk::Status::Connecting => (ConnectionState::Connecting, None),
            sdk::Status::Online => (ConnectionState::Online, None),
            sdk::Status::Offline { error } => (ConnectionState::Offline, Some(error)),
            sdk::Status::Suspended => (ConnectionState::Suspended, None),
            sdk::Status::Closed { error } => (ConnectionState::Closed, error),
        };
        let error = error.map(Into::into);
        Self { state, error }
    }
}

impl From<sdk::ConversationRow> for ConversationRow {
    fn from(row: sdk::ConversationRow) -> Self {
        Self {
            id: row.id,
            title: row.title,
            avatar_url: row.avatar_url,
            preview: row.preview,
            unread: int(row.unread),
            unread_replies: int(row.unread_replies),
            mentions: int(row.mentions),
            pinned: row.pinned,
            draft: row.draft,
            active_at_ms: row.active_at_ms,
            summary_json: json::to_value(&row.summary).to_string(),
            root: row.summary.root.as_deref().map(Into::into),
            attributes: row.summary.attributes.into_iter().collect(),
        }
    }
}

impl From<sdk::ListState> for ListState {
    fn from(state: sdk::ListState) -> Self {
        Self {
            unread_total: long(state.unread_total),
            has_more: state.has_more,
        }
    }
}

impl From<sdk::FeedState> for FeedState {
    fn from(state: sdk::FeedState) -> Self {
        Self {
            has_older: state.has_older,
            has_newer: state.has_newer,
            is_loading: state.is_loading,
            error: state.error.map(Into::into),
        }
    }
}

impl From<sdk::Unsent> for Unsent {
    fn from(unsent: sdk::Unsent) -> Self {
        Self {
            messages: int(unsent.messages),
            rejected: int(unsent.rejected),
            changes: int(unsent.changes),
        }
    }
}

impl From<proto::Presence> for Presence {
    fn from(presence: proto::Presence) -> Self {
        Self {
            user_id: presence.user_id,
            online: presence.online,
            platforms: presence.platforms,
            last_seen_ms: presence.last_seen_ms,
            status: presence.status,
        }
    }
}

impl From<proto::SearchResponse> for SearchPage {
    fn from(response: proto::SearchResponse) -> Self {
        let hits = response.hits.into_iter().map(|hit| {
            let message = hit.message.unwrap_or_default();
            SearchHit {
                conversation_id: message.conversation_id,
                seq: long(message.seq),
                sender_id: message.sender_id,
                sent_at_ms: message.sent_at_ms,
                snippet: hit.snippet,
            }
        });
        Self {
            hits: hits.collect(),
            next_page_token: response.next_page_token,
            incomplete: response.incomplete,
        }
    }
}
