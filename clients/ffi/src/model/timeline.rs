//! The plain data that a timeline shows.
//!
//! A timeline is the live view of one conversation, and its window is the part that it holds.
//! UniFFI generates the bindings for Kotlin, Swift and Python from these records, and copies their
//! doc comments. `uniffi::remote` exports a type of the SDK, and must repeat its definition
//! exactly. The interface has only signed integers, because Java has no unsigned ones. So `int` and
//! `long` convert.
//! They cap a value that does not fit, which only a forged one can cause.

use carillon_sdk::proto::attachment::Kind;
use carillon_sdk::{self as sdk, ItemKind, PartialProgress, PartialState, User, json, proto};

use super::threads::{MessagePreview, ThreadSummary};
use super::{int, long};
use crate::error::ErrorInfo;

/// A user as views show them.
#[uniffi::remote(Record)]
pub struct User {
    pub id: String,
    /// The name of the profile, else the id.
    pub name: String,
    /// The address of the picture; may be empty.
    pub avatar_url: String,
}

/// The kind of a timeline item.
#[uniffi::remote(Enum)]
pub enum ItemKind {
    /// A message of a user.
    Content,
    /// A change of the conversation, such as a new member.
    System,
    /// A deleted or expired message.
    Deleted,
}

/// The step that a message has reached.
#[derive(uniffi::Enum)]
pub enum DeliveryState {
    /// Its file is not uploaded yet.
    Preparing,
    /// It waits for a connection, or for an earlier message.
    Queued,
    /// It waits for the cluster's response.
    Sending,
    /// The cluster has stored it.
    Sent,
    /// The cluster rejected it. It stays until the app retries or discards it.
    Rejected,
}

/// The progress of sending a message.
#[derive(uniffi::Record)]
pub struct Delivery {
    pub state: DeliveryState,
    /// The uploaded part of the files while the message is preparing, else 0.
    pub uploaded_bytes: i64,
    /// The size of the files while the message is preparing, else 0.
    pub total_bytes: i64,
    /// Why the message is rejected.
    pub error: Option<ErrorInfo>,
}

/// A reaction to a message.
#[derive(uniffi::Record)]
pub struct Reaction {
    /// An emoji, or a name that the application defines.
    pub reaction: String,
    /// The number of users with this reaction.
    pub count: i32,
    /// Whether the user is one of them.
    pub own: bool,
}

/// The kinds of attachments of the contract.
#[derive(uniffi::Enum)]
pub enum AttachmentKind {
    Image,
    File,
    Link,
    Encrypted,
    Custom,
    Audio,
    Video,
    Sticker,
    Location,
    Contact,
    Forwarded,
    Repost,
    /// A kind that is newer than this SDK.
    Unknown,
}

/// A part of a message besides its text. The item's JSON has the fields of all kinds.
#[derive(uniffi::Record)]
pub struct Attachment {
    pub kind: AttachmentKind,
    /// The text to show if the app does not know the kind; may be empty.
    pub fallback: String,
    /// The file of an image, a file, an audio or a video.
    pub media: Option<Media>,
}

/// The file of an attachment. Numbers are 0 if they are unknown or do not apply.
#[derive(uniffi::Record)]
pub struct Media {
    /// The file's address. The chat downloads those that start with `media:`.
    pub url: String,
    /// The address of a picture for a bubble or a grid: its small version, or else `url`. Empty for
    /// other kinds.
    pub preview_url: String,
    /// The original file name. The sender chose it, so do not use it as a path.
    pub name: String,
    pub mime_type: String,
    pub size_bytes: i64,
    /// The width in pixels.
    pub width: i32,
    /// The height in pixels.
    pub height: i32,
    pub duration_ms: i32,
    /// A small picture to show until the file is loaded; may be empty.
    pub thumbnail: Vec<u8>,
}

/// The state of a message that its sender is still writing.
#[uniffi::remote(Enum)]
pub enum PartialState {
    /// Pieces arrive.
    Streaming,
    /// The app has called `stop`, and the sender has not finished yet.
    Stopping,
    /// No piece has arrived for 30 s. A further one continues the message.
    Interrupted,
}

/// The progress of a message that its sender is still writing.
#[uniffi::remote(Record)]
pub struct PartialProgress {
    /// Whether more text is expected.
    pub state: PartialState,
    /// What the sender is doing, such as "Searching"; may be empty.
    pub status: String,
}

/// A message in a timeline, with the user's unsent changes applied.
#[derive(uniffi::Record)]
pub struct TimelineItem {
    /// Unique in the timeline. It never changes, also not when the message is sent.
    pub id: String,
    /// The full id of the conversation, such as `posts:bob` in a feed.
    pub conversation_id: String,
    /// The position in the conversation, once the message is sent.
    pub seq: Option<i64>,
    /// The sender, or the user who made the change. Its id is empty if no user made it, as with a
    /// moderator of the cluster.
    pub sender: User,
    /// Whether the sender is the user of this chat.
    pub is_own: bool,
    /// When it was sent, or written if it is unsent, in milliseconds since the Unix epoch.
    pub sent_at_ms: i64,
    pub kind: ItemKind,
    /// The text. Empty for system and deleted items.
    pub text: String,
    /// Whether the text is Markdown.
    pub markdown: bool,
    /// Whether the content was edited.
    pub edited: bool,
    /// Whether a moderator has deleted it: one of the cluster, or the group's owner or an admin.
    pub is_deleted_by_moderator: bool,
    /// Whether it only looks deleted, because the cluster cannot read it now.
    pub is_unavailable: bool,
    /// The message that this one replies to.
    pub reply_to_seq: Option<i64>,
    pub attachments: Vec<Attachment>,
    /// The reactions, in the order in which each was first used.
    pub reactions: Vec<Reaction>,
    pub delivery: Delivery,
    /// The SDK's copies of the files of an unsent item, in the order of its attachments.
    pub local_paths: Vec<String>,
    /// Set while the sender is still writing. The finished message replaces the item.
    pub partial: Option<PartialProgress>,
    /// The `Message` of the contract: content with styles, system message or deletion.
    pub message_json: String,
    /// The replies in its thread, if it ever had one. A deleted item keeps this.
    #[uniffi(default = None)]
    pub thread: Option<ThreadSummary>,
    /// The original, if this is a repost in a feed.
    #[uniffi(default = None)]
    pub repost: Option<MessagePreview>,
}

/// The read position of another member.
#[derive(uniffi::Record)]
pub struct Receipt {
    pub user_id: String,
    /// The member has read all entries through this one.
    pub read_seq: i64,
    /// In a direct conversation, a device of the member has all entries through this one.
    pub delivered_seq: i64,
}

/// What a timeline has besides its items.
#[derive(uniffi::Record)]
pub struct TimelineState {
    /// Whether there may be items before the window.
    pub has_older: bool,
    /// Whether the window ends before the newest message. It then has no unsent items.
    pub has_newer: bool,
    /// Whether the window waits for messages.
    pub is_loading: bool,
    /// The other users who are typing, sorted by id.
    pub typing: Vec<User>,
    /// The text of the draft; may be empty.
    pub draft: String,
    /// The user has read all entries through this one.
    pub read_seq: i64,
    /// The read positions of up to 100 other members, sorted by id. They are not stored.
    pub receipts: Vec<Receipt>,
    /// The last rejection of a read, an edit, a deletion or a reaction. The rejected
    /// change is undone. The next change clears the error.
    pub error: Option<ErrorInfo>,
    /// The root, if this is a thread. It may be deleted.
    #[uniffi(default = None)]
    pub root: Option<TimelineItem>,
}

impl TimelineItem {
    /// Returns the message of an item that the app passes back, to forward it or for its
    /// permissions. It has no content if the app has damaged the JSON.
    pub(crate) fn to_message(&self) -> proto::Message {
        let message =
            serde_json::from_str(&self.message_json).and_then(json::from_value::<proto::Message>);
        message.unwrap_or_default()
    }
}

impl From<sdk::Delivery> for Delivery {
    fn from(delivery: sdk::Delivery) -> Self {
        let (state, progress, error) = match delivery {
            sdk::Delivery::Preparing {
                uploaded_bytes,
                total_bytes,
            } => (
                DeliveryState::Preparing,
                (uploaded_bytes, total_bytes),
                None,
            ),
            sdk::Delivery::Queued => (DeliveryState::Queued, (0, 0), None),
            sdk::Delivery::Sending => (DeliveryState::Sending, (0, 0), None),
            sdk::Delivery::Sent => (DeliveryState::Sent, (0, 0), None),
            sdk::Delivery::Rejected { error } => (DeliveryState::Rejected, (0, 0), Some(error)),
        };
        Self {
            state,
            uploaded_bytes: long(progress.0),
            total_bytes: long(progress.1),
            error: error.map(Into::into),
        }
    }
}

/// Callers pass 0 for what their kind lacks. [`attachments_of`] sets `preview_url` later, because
/// that needs the whole content.
fn media(media: Option<proto::Media>, width: u32, height: u32, duration_ms: u32) -> Option<Media> {
    media.map(|media| Media {
        url: media.url,
        preview_url: String::new(),
        name: media.name,
        mime_type: media.mime_type,
        size_bytes: long(media.size_bytes),
        width: int(width),
        height: int(height),
        duration_ms: int(duration_ms),
        thumbnail: media.thumbnail.into(),
    })
}

impl From<proto::Attachment> for Attachment {
    fn from(attachment: proto::Attachment) -> Self {
        let (kind, media) = match attachment.kind {
            Some(Kind::Image(image)) => (
                AttachmentKind::Image,
                media(image.media, image.width, image.height, 0),
            ),
            Some(Kind::File(file)) => (AttachmentKind::File, media(file.media, 0, 0, 0)),
            Some(Kind::Audio(audio)) => (
                AttachmentKind::Audio,
                media(audio.media, 0, 0, audio.duration_ms),
            ),
            Some(Kind::Video(video)) => (
                AttachmentKind::Video,
                media(video.media, video.width, video.height, video.duration_ms),
            ),
            Some(Kind::Link(_)) => (AttachmentKind::Link, None),
            Some(Kind::Encrypted(_)) => (AttachmentKind::Encrypted, None),
            Some(Kind::Custom(_)) => (AttachmentKind::Custom, None),
            Some(Kind::Sticker(_)) => (AttachmentKind::Sticker, None),
            Some(Kind::Location(_)) => (AttachmentKind::Location, None),
            Some(Kind::Contact(_)) => (AttachmentKind::Contact, None),
            Some(Kind::Forwarded(_)) => (AttachmentKind::Forwarded, None),
            Some(Kind::Repost(_)) => (AttachmentKind::Repost, None),
            None => (AttachmentKind::Unknown, None),
        };
        Self {
            kind,
            fallback: attachment.fallback,
            media,
        }
    }
}

fn attachments_of(content: &proto::Content) -> Vec<Attachment> {
    let convert = |(index, attachment): (usize, &proto::Attachment)| {
        let mut attachment = Attachment::from(attachment.clone());
        if let Some(media) = &mut attachment.media {
            media.preview_url = sdk::preview_of(content, index)
                .unwrap_or_default()
                .to_owned();
        }
        attachment
    };
    content
        .attachments
        .iter()
        .enumerate()
        .map(convert)
        .collect()
}

impl From<sdk::TimelineItem> for TimelineItem {
    fn from(item: sdk::TimelineItem) -> Self {
        // System and deleted items have no content. The methods of `item` run first, because the
        // code below moves its fields.
        let content = item.message.content().cloned().unwrap_or_default();
        let is_deleted_by_moderator = item.is_deleted_by_moderator();
        let is_unavailable = item.is_unavailable();
        let thread = item.thread().map(ThreadSummary::from);
        let original = item.repost().and_then(|repost| repost.original.as_deref());
        let repost = original.map(MessagePreview::from);
        let reactions = item.reactions.into_iter().map(|reaction| Reaction {
            reaction: reaction.reaction,
            count: int(reaction.count),
            own: reaction.own,
        });
        Self {
            id: item.id,
            conversation_id: item.message.conversation_id.clone(),
            seq: item.seq.map(long),
            sender: item.sender,
            is_own: item.is_own,
            sent_at_ms: item.sent_at_ms,
            kind: item.kind,
            text: item.text,
            markdown: content.markdown,
            edited: item.edited,
            is_deleted_by_moderator,
            is_unavailable,
            // Positions start at 1, so the contract uses 0 for "no reply".
            reply_to_seq: (content.reply_to_seq != 0).then(|| long(content.reply_to_seq)),
            attachments: attachments_of(&content),
            reactions: reactions.collect(),
            delivery: item.delivery.into(),
            local_paths: (item.local_paths.iter())
                .map(|path| path.display().to_string())
                .collect(),
            partial: item.partial,
            message_json: json::to_value(&item.message).to_string(),
            thread,
            repost,
        }
    }
}

impl From<sdk::TimelineState> for TimelineState {
    fn from(state: sdk::TimelineState) -> Self {
        let receipts = state.receipts.into_iter().map(|receipt| Receipt {
            user_id: receipt.user_id,
            read_seq: long(receipt.read_seq),
            delivered_seq: long(receipt.delivered_seq),
        });
        Self {
            has_older: state.has_older,
            has_newer: state.has_newer,
            is_loading: state.is_loading,
            typing: state.typing,
            draft: state.draft,
            read_seq: long(state.read_seq),
            receipts: receipts.collect(),
            error: state.error.map(Into::into),
            root: state.root.map(Into::into),
        }
    }
}
