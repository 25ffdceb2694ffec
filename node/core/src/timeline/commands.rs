//! The commands about messages. The conversation's shard executes them.

use bytes::Bytes;
use carillon_codec::{Decode, Encode};

use crate::contacts::consent::Who;
use crate::ids::{ClientMessageId, ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::timers::Expiry;
use crate::records::EditRecord;
use crate::timeline::annotations::Annotation;

/// Sends a user's message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SendMessage {
    /// The conversation to send it to.
    pub conversation: ConversationId,
    /// The sender.
    pub sender: UserId,
    /// The id that the sender chose. A second message with the same id changes nothing.
    pub client_message_id: ClientMessageId,
    /// The encoded protobuf `Content`.
    pub content: Bytes,
    /// The recipient's setting for the first message of a direct conversation. None: the caller has
    /// not read it, and a first message gets [`crate::CommandError::NeedsLookup`].
    pub can_message: Option<Who>,
    /// When the message expires.
    pub expiry: Option<Expiry>,
    /// When the message was first sent; none: recently, or not known. A conversation remembers ids
    /// only for a limited time. It rejects an older retry, which it could store a second time.
    pub first_attempt: Option<TimestampMs>,
    /// The mentioned users who accept a message of the sender. None: the caller has not asked them, and
    /// may get [`crate::CommandError::MentionsUnchecked`]. With `can_message`, none means all.
    pub consenting: Option<Vec<UserId>>,
}

/// Imports a message that was sent in another system.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ImportMessage {
    /// The conversation to import it into.
    pub conversation: ConversationId,
    /// Its position, which must be the next one.
    pub seq: Seq,
    /// The original sender.
    pub sender: UserId,
    /// Its id in the other system.
    pub client_message_id: ClientMessageId,
    /// When it was sent.
    pub sent_at: TimestampMs,
    /// The encoded protobuf `Content`.
    pub content: Bytes,
    /// Its edits; none if it was never edited.
    pub edits: Option<Box<ImportedEdits>>,
    /// When it expires, counted from `sent_at`.
    pub expiry: Option<Expiry>,
    /// The entry before it must be an imported message. Otherwise a system message could take the
    /// position of an earlier message that is in flight, and this one would follow the gap.
    pub is_continuation: bool,
    /// Only its sender sees it, as after a shadow block. The conversation must be a direct one.
    pub is_withheld: bool,
}

/// The edits of an imported message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ImportedEdits {
    /// The time of the last edit.
    pub at: TimestampMs,
    /// The former contents that are known, oldest first.
    pub former: Vec<EditRecord>,
}

/// Adds a reaction or a pin from another system to an imported message. Checks no permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ImportAnnotation {
    /// The conversation of the message.
    pub conversation: ConversationId,
    /// The message.
    pub seq: Seq,
    /// The user who added it, who need not be a member.
    pub user: UserId,
    /// The reaction or pin.
    pub annotation: Annotation,
    /// When it was added.
    pub at: TimestampMs,
}

/// Edits or deletes a message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeMessage {
    /// The conversation of the message.
    pub conversation: ConversationId,
    /// The user who makes the change.
    pub actor: UserId,
    /// The message.
    pub seq: Seq,
    /// The new content, an encoded protobuf `Content`; none deletes the message.
    pub content: Option<Bytes>,
    /// How long senders may change their messages, in milliseconds.
    pub window_ms: u64,
}

/// Adds or removes a reaction or a pin.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AnnotateMessage {
    /// The conversation of the message.
    pub conversation: ConversationId,
    /// The member who makes the change.
    pub actor: UserId,
    /// The message.
    pub seq: Seq,
    /// The reaction or pin.
    pub annotation: Annotation,
    /// True to add the annotation, false to remove it.
    pub is_set: bool,
    /// The user whose reaction a moderator removes; none: the actor. It counts only for removals.
    pub reactor: Option<UserId>,
}

/// Stores how far a member has read, for the other members to see.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateReceipt {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// Messages through this one are read.
    pub seq: Seq,
    /// Only starts the expiry of messages that wait for a reader. Other members see no receipt.
    pub is_private: bool,
}

/// Hides messages from one member.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct HideMessages {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The messages, at most [`crate::apply::HIDDEN_MAX`].
    pub seqs: Vec<Seq>,
    /// All messages through this one are hidden, too. It may be beyond the last one.
    pub through: Seq,
}

/// Records that entries were delivered to the inboxes.
/// The *outbox* of a conversation is its entries that have not reached the inboxes yet.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceOutbox {
    /// Conversations of one shard, each with its last delivered entry.
    pub items: Vec<(ConversationId, Seq)>,
}
