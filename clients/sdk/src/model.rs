//! The plain data that views show and calls take.
//!
//! A view is a live list that the SDK keeps current: the conversation list, a timeline or a feed.
//! Its window is the part that it holds. The contract is the cluster's protobuf API, `v1`. The
//! outbox is the device's queue of writes that the cluster has not confirmed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use carillon_proto::v1;

use crate::diff::Keyed;
use crate::error::Error;

/// The connection of a chat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// The first attempt after opening or resuming runs.
    Connecting,
    /// The chat has a stream.
    Online,
    /// The chat has no stream, and retries.
    Offline {
        /// Why the last attempt failed.
        error: Error,
    },
    /// The app has suspended the chat.
    Suspended,
    /// The chat does not connect again.
    Closed {
        /// Why, for example `DEVICE_REMOVED`. `None` if the app closed it.
        error: Option<Error>,
    },
}

/// A user as views show them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user's id.
    pub id: String,
    /// The name of the profile, else the id.
    pub name: String,
    /// The address of the picture; may be empty.
    pub avatar_url: String,
}

/// A row of the conversation list.
#[derive(Debug, Clone, PartialEq)]
pub struct ConversationRow {
    /// The full id of the conversation.
    pub id: String,
    /// The group's name or the other user's name, else the id of that group or user.
    pub title: String,
    /// The address of the group's or the other user's picture; may be empty.
    pub avatar_url: String,
    /// The text of the last message, else the fallback of its first attachment. Empty if the
    /// message is deleted.
    pub preview: String,
    /// The number of unread messages.
    pub unread: u32,
    /// The sum of `unread` in the user's rows of its threads. The copy in `summary` may be outdated.
    pub unread_replies: u32,
    /// The number of unread mentions. In the thread of a post, one in that post counts, too.
    pub mentions: u32,
    /// Whether the row is pinned to the top.
    pub pinned: bool,
    /// The text of the draft; may be empty.
    pub draft: String,
    /// The time by which the list is sorted, in milliseconds since the Unix epoch.
    pub active_at_ms: i64,
    /// The row as the contract has it. That of a thread has `root`, and the title of its parent.
    pub summary: v1::ConversationSummary,
}

/// Which rows a conversation list has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListFilter {
    /// Conversations and threads that are not archived.
    Active,
    /// Archived conversations and threads.
    Archived,
    /// Threads, archived or not.
    Threads,
    /// Conversations that are not archived, without threads.
    WithoutThreads,
    /// Conversations and threads with an unread mention, archived or not.
    Mentions,
}

/// What a conversation list has besides its rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListState {
    /// The unread messages of all conversations, also of those outside the window.
    pub unread_total: u64,
    /// Whether `load_more` adds rows.
    pub has_more: bool,
}

/// The kind of a timeline item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemKind {
    /// A message of a user.
    Content,
    /// A change of the conversation, such as a new member.
    System,
    /// A deleted or expired message.
    Deleted,
}

/// The delivery state of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// Its files are not uploaded yet.
    Preparing {
        /// The bytes that are uploaded.
        uploaded_bytes: u64,
        /// The size of all files.
        total_bytes: u64,
    },
    /// It waits for a connection, for an earlier message, or for a cluster that has failed to store it.
    Queued,
    /// It waits for the cluster's response.
    Sending,
    /// The cluster has stored it.
    Sent,
    /// The cluster rejected it. It stays until `retry` or `discard`.
    Rejected {
        /// Why.
        error: Error,
    },
}

/// A reaction to a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reaction {
    /// An emoji, or a name that the application defines.
    pub reaction: String,
    /// The number of users with this reaction.
    pub count: u32,
    /// Whether the user is one of them.
    pub own: bool,
}

/// The state of a message that its sender is still writing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PartialState {
    /// Pieces arrive.
    #[default]
    Streaming,
    /// The app has called `stop`, and the sender has not finished yet.
    Stopping,
    /// No piece has arrived for 30 s. A further one continues the message.
    Interrupted,
}

/// The progress of a message that its sender is still writing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartialProgress {
    /// Whether more text is expected.
    pub state: PartialState,
    /// What the sender is doing, such as "Searching"; may be empty.
    pub status: String,
}

/// A message in a timeline, with the user's unsent changes applied.
#[derive(Debug, Clone, PartialEq)]
pub struct TimelineItem {
    /// Unique in the view. It never changes, also not when the message is sent.
    pub id: String,
    /// The position in the conversation, once the message is sent.
    pub seq: Option<u64>,
    /// The sender, or the user who made the change. Its id is empty if no user made it, as with a
    /// moderator of the cluster.
    pub sender: User,
    /// Whether the sender is the user of this chat.
    pub is_own: bool,
    /// When it was sent, or written if it is unsent, in milliseconds since the Unix epoch.
    pub sent_at_ms: i64,
    /// The kind, which tells the body of `message`.
    pub kind: ItemKind,
    /// The text. Empty for system and deleted items.
    pub text: String,
    /// Whether the content was edited.
    pub edited: bool,
    /// The reactions, in the order in which each was first used.
    pub reactions: Vec<Reaction>,
    /// The delivery state.
    pub delivery: Delivery,
    /// The SDK's copies of the files of an unsent item, in the order of its attachments.
    pub local_paths: Vec<PathBuf>,
    /// Set while the sender is still writing. The finished message replaces the item.
    pub partial: Option<PartialProgress>,
    /// The message as the contract has it: content with attachments, system message or deletion.
    pub message: v1::Message,
}

impl TimelineItem {
    /// Returns the summary of the replies in its thread, if it ever had one. A deleted item keeps
    /// it.
    pub fn thread(&self) -> Option<&v1::ThreadSummary> {
        self.message.thread()
    }

    /// Returns the post that this one reposts. The items of a feed have its `original`. For those of
    /// a timeline, call [`crate::Chat::original`].
    pub fn repost(&self) -> Option<&v1::Repost> {
        let mut attachments = self.message.content()?.attachments.iter();
        attachments.find_map(|attachment| match &attachment.kind {
            Some(v1::attachment::Kind::Repost(repost)) => Some(repost),
            _ => None,
        })
    }

    /// Whether a moderator has deleted the message: one of the cluster, or the group's owner or an
    /// admin.
    pub fn is_deleted_by_moderator(&self) -> bool {
        self.message.deletion().map(v1::Deletion::reason) == Some(v1::deletion::Reason::Moderator)
    }

    /// Whether the message only looks deleted, because the cluster cannot read it now.
    pub fn is_unavailable(&self) -> bool {
        self.message.deletion().map(v1::Deletion::reason) == Some(v1::deletion::Reason::Unavailable)
    }
}

/// What a timeline has besides its items.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TimelineState {
    /// Whether `load_older` can add items.
    pub has_older: bool,
    /// Whether the window ends before the newest message. It then has no unsent items.
    pub has_newer: bool,
    /// Whether the window waits for messages from the cluster.
    pub is_loading: bool,
    /// The other users who are typing, sorted by id.
    pub typing: Vec<User>,
    /// The text of the draft; may be empty.
    pub draft: String,
    /// The user has read all entries through this one.
    pub read_seq: u64,
    /// The read positions of up to 100 other members, sorted by id. They are not stored.
    pub receipts: Vec<v1::Receipt>,
    /// The root, if this is a thread. It may be deleted. Its changes arrive live while the parent
    /// is open, too.
    pub root: Option<TimelineItem>,
    /// The last rejection of a read, an edit, a deletion or a reaction. The rejected
    /// change is undone. The next change clears the error.
    pub error: Option<Error>,
}

/// An ephemeral event that another user has sent with `send_event`.
#[derive(Debug, Clone, PartialEq)]
pub struct ChatEvent {
    /// The id of that user.
    pub sender: String,
    /// The name that the application has given to such events: `type` in the contract.
    pub kind: String,
    /// Any JSON value. The sender chose it, so check it.
    pub data: serde_json::Value,
}

/// What a feed has besides its items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedState {
    /// Whether `load_older` can add items.
    pub has_older: bool,
    /// Whether the window has dropped its newest items. It then gets no new posts.
    pub has_newer: bool,
    /// Whether the window waits for its first items, or for a move.
    pub is_loading: bool,
    /// Why the last read has failed. The feed retries after a transient error.
    pub error: Option<Error>,
}

/// The numbers of entries in the outbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unsent {
    /// The messages that wait or are in flight.
    pub messages: usize,
    /// The messages that the cluster has rejected.
    pub rejected: usize,
    /// The edits, deletions, reactions, read positions and drafts. The last two count only if their
    /// conversation has a row in the list, because they wait for it.
    pub changes: usize,
}

impl Unsent {
    /// Returns the number of entries that the chat will still send.
    pub(crate) fn waiting(self) -> usize {
        self.messages + self.changes
    }
}

/// What a chat has achieved, for the calls and tasks that wait for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) status: Status,
    /// The number of streams so far.
    pub(crate) connections: u64,
    /// A text that changes when the cluster may have lost data, as in a restore.
    pub(crate) history_generation: String,
    pub(crate) unsent: Unsent,
    /// The number of the last message in the device's queue for `Chat::incoming`; not a `seq`. The
    /// iterator waits for it to grow.
    pub(crate) incoming_position: u64,
}

/// How notifications reach a device, and the kind of its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushTransport {
    /// APNs, with the device token in hexadecimal digits.
    Apns,
    /// Apple's sandbox, with the device token of a development build.
    ApnsSandbox,
    /// FCM, with the Firebase installation id.
    Fcm,
    /// FCM, with the registration token.
    FcmToken,
    /// UnifiedPush or Web Push, with the URL of the endpoint.
    WebPush,
    /// The webhook event `notification_created`, with the token of any other provider.
    Webhook,
}

/// Where the notifications of a device go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushTarget {
    /// How they reach the device.
    pub transport: PushTransport,
    /// The token, id or URL that the provider has given to the app.
    pub address: String,
    /// The app in the cluster's configuration. APNs and FCM need it.
    pub app_id: String,
    /// The provider gets the text, and the system shows it without the app. Not for Web Push.
    pub unencrypted: bool,
}

/// Whether the cluster has the push target of a chat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushStatus {
    /// The chat has no target.
    Absent,
    /// The cluster has not confirmed the target, or its deletion. The chat retries.
    Pending,
    /// The cluster has the target.
    Registered,
    /// The cluster has rejected the target. The chat retries on each new connection.
    Rejected {
        /// Why, for example `PUSH_NOT_CONFIGURED`.
        error: Error,
    },
}

/// A message to send. A text or a [`v1::Content`] converts into it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NewMessage {
    /// The text, styles, mentions, attachments and `reply_to_seq`.
    pub content: v1::Content,
    /// When the message disappears. Default: never.
    pub expiry: Option<v1::Expiry>,
}

impl From<v1::Content> for NewMessage {
    fn from(content: v1::Content) -> Self {
        Self {
            content,
            expiry: None,
        }
    }
}

impl From<&str> for NewMessage {
    fn from(text: &str) -> Self {
        v1::Content::plain(text).into()
    }
}

impl From<String> for NewMessage {
    fn from(text: String) -> Self {
        v1::Content::plain(text).into()
    }
}

/// A file to send.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewFile {
    /// The file. The SDK copies it, so the app may delete it after the call.
    pub path: PathBuf,
    /// The MIME type, such as `image/webp`. The SDK drops parameters other than `charset=utf-8`.
    pub mime_type: String,
    /// The name that recipients see. Empty: the last part of `path`.
    pub name: String,
    /// A small picture to show until the file is loaded: at most 16,384 bytes. If it is empty, the
    /// SDK makes one for a picture.
    pub thumbnail: Vec<u8>,
}

impl NewFile {
    /// Returns a file with its own name and no thumbnail.
    pub fn new(path: impl Into<PathBuf>, mime_type: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            mime_type: mime_type.into(),
            ..Self::default()
        }
    }
}

/// A report of messages, a user or a conversation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewReport {
    /// Why the user reports.
    pub reason: v1::ReportReason,
    /// The reported user. Empty only to report a conversation.
    pub user_id: String,
    /// The conversation; `@bob` is the direct one with bob. Empty only to report a user.
    pub conversation_id: String,
    /// Up to 20 messages: the text that the user has seen, by `seq`.
    pub messages: BTreeMap<u64, String>,
    /// The user's explanation: at most 1,024 bytes; may be empty.
    pub comment: String,
}

impl Keyed for ConversationRow {
    fn key(&self) -> &str {
        &self.id
    }
}

impl Keyed for TimelineItem {
    fn key(&self) -> &str {
        &self.id
    }
}

impl Keyed for v1::TimelineHead {
    fn key(&self) -> &str {
        &self.conversation_id
    }
}

impl Keyed for v1::Presence {
    fn key(&self) -> &str {
        &self.user_id
    }
}
