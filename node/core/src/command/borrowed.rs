//! The most frequent commands with borrowed fields. They are encoded without a copy of the ids.
//!
//! Each struct has the tag and the field order of its owned command, so both encode to the same
//! bytes. A shard decodes only the owned form. A change of one form must change the other, too.
//! The tests in `node/core/tests/codecs` encode both forms.

use bytes::{Bytes, BytesMut};
use carillon_codec::Encode;

use super::{Deliver, RoutedCommand, SendMessage, TypedCommand};
use crate::contacts::consent::Who;
use crate::ids::{ClientMessageId, ConversationId, Seq, Slot, TimestampMs, UserId};
use crate::jobs::timers::Expiry;
use crate::reply::MessageSent;
use crate::timeline::delivery::DeliveryInfo;

/// The fields of a [`SendMessage`], in the same order.
#[derive(Clone, Copy, Debug, Encode)]
pub struct SendMessageRef<'a> {
    /// The conversation to send it to.
    pub conversation: &'a ConversationId,
    /// The sender.
    pub sender: &'a UserId,
    /// The id that the sender chose.
    pub client_message_id: &'a ClientMessageId,
    /// The encoded protobuf `Content`.
    pub content: &'a Bytes,
    /// See [`SendMessage`].
    pub can_message: Option<Who>,
    /// When the message expires.
    pub expiry: Option<Expiry>,
    /// See [`SendMessage`].
    pub first_attempt: Option<TimestampMs>,
    /// See [`SendMessage`].
    pub consenting: Option<&'a [UserId]>,
}

impl TypedCommand for SendMessageRef<'_> {
    type Reply = MessageSent;
    const TAG: u8 = SendMessage::TAG;

    fn encoded(&self) -> Bytes {
        let ids = self.conversation.as_bytes().len()
            + self.sender.as_bytes().len()
            + self.client_message_id.as_bytes().len();
        // 16 bytes usually hold the tag, the lengths and the options. Otherwise the buffer grows.
        let mut out = BytesMut::with_capacity(16 + ids + self.content.len());
        self.encode(&mut out);
        out.freeze()
    }
}

impl RoutedCommand for SendMessageRef<'_> {
    fn slot(&self) -> Slot {
        self.conversation.slot()
    }
}

/// The fields of a [`Deliver`], in the same order.
#[derive(Clone, Copy, Debug, Encode)]
pub struct DeliverRef<'a> {
    /// The entry's conversation.
    pub conversation: &'a ConversationId,
    /// The entry.
    pub seq: Seq,
    /// When it was accepted.
    pub at: TimestampMs,
    /// The sender.
    pub sender: &'a UserId,
    /// Whether the entry counts as unread.
    pub countable: bool,
    /// The special properties of the entry.
    pub delivery_info: &'a DeliveryInfo,
    /// The recipients in one shard.
    pub users: &'a [UserId],
    /// The recipients whom this system message removes from the conversation.
    pub leaving: &'a [UserId],
}

impl TypedCommand for DeliverRef<'_> {
    type Reply = ();
    const TAG: u8 = Deliver::TAG;
}
