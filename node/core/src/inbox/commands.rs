//! The commands about inboxes and conversation lists. The user's shard executes them.
//!
//! An *inbox* is the ordered list of all that a user's devices must learn. A *row* is the user's
//! summary of one conversation. The conversation may be in another shard, so a delivery carries all
//! that it needs of its entry. It may be repeated, and the row then rejects it.
//!
//! Raft logs store these structs, so old encodings must stay readable: see [`crate::command`].

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, DeviceId, InboxSeq, Seq, TimestampMs, UserId};
use crate::inbox::conversation_state::{ConversationStateChange, ReadMarker};
use crate::kinds;
use crate::timeline::delivery::DeliveryInfo;

/// Delivers an entry to the inboxes of users of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Deliver {
    /// The entry's conversation.
    pub conversation: ConversationId,
    /// The entry.
    pub seq: Seq,
    /// When it was accepted.
    pub at: TimestampMs,
    /// The sender.
    pub sender: UserId,
    /// Whether the entry counts as unread.
    pub countable: bool,
    /// The special properties of the entry.
    pub delivery_info: DeliveryInfo,
    /// The recipients in this shard.
    pub users: Vec<UserId>,
    /// The recipients whom this system message removes from the conversation.
    pub leaving: Vec<UserId>,
}

impl Deliver {
    /// Whether the entry may be part of a [`DeliverRun`]: a message that does nothing but count.
    pub fn is_ordinary(&self) -> bool {
        self.countable
            && self.delivery_info == *DeliveryInfo::NONE
            && self.leaving.is_empty()
            && kinds::fills_inboxes_while_small(&self.conversation)
    }
}

/// Delivers consecutive [ordinary](Deliver::is_ordinary) messages, like a [`Deliver`] for each. It
/// writes a user's row and inbox page once.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeliverRun {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// For each message: when it was accepted, and its sender.
    pub messages: Vec<(TimestampMs, UserId)>,
    /// The recipients in this shard.
    pub users: Vec<UserId>,
}

impl DeliverRun {
    /// The position after the last message.
    pub fn end(&self) -> Seq {
        Seq(self.first.0 + self.messages.len() as u64)
    }
}

/// Changes a user's own state of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateConversationState {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The change.
    pub change: ConversationStateChange,
}

/// Notifies a user's devices of messages that the user has hidden. These messages no longer count
/// as unread. The reply is the user's state of the conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NotifyHidden {
    /// The user.
    pub user: UserId,
    /// The conversation of the messages.
    pub conversation: ConversationId,
    /// The hidden messages, at most [`crate::apply::HIDDEN_MAX`].
    pub seqs: Vec<Seq>,
}

/// Removes the entries that a conversation has lost from a user's inbox and row. That follows a
/// recovery of the conversation's shard with data loss.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RewindInbox {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The last entry of its timeline.
    pub end: Seq,
    /// The end of the inbox before `end` was read. If the row has changed since, it may have later
    /// entries that are not lost, so the command has no effect.
    pub inbox_head: InboxSeq,
}

/// Stores the position through which a device has its user's inbox.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AckCursor {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The last inbox entry that the device has.
    pub inbox_seq: InboxSeq,
}

/// Moves a user's own read position in a conversation. Unlike [`UpdateConversationState`], a busy
/// leader may delay it, and its reply has what a read receipt needs.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MarkRead {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The new position.
    pub marker: ReadMarker,
}
