//! Reads an entry and its recipients for the fan-out, without its mutex.
//!
//! The fan-out delivers each stored entry of a conversation to its recipients' inboxes. Its state
//! creates a `Read` under the mutex, a blocking thread runs it, and the state gets the result back.
//! So no disk read holds the mutex. `Source` is a trait so that tests need no store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ids::{ConversationId, Seq, ShardId, UserId};
use carillon_core::records::MessageRecord;
use carillon_core::timeline::delivery::DeliveryInfo;

use super::ItemRef;
use super::window::Turn;

/// Approximate memory of a cached conversation without its recipients, and of a recipient without the
/// bytes of its id. Both include spare capacity and the rounding of the allocator.
const CONVERSATION_BYTES: usize = 512;
const RECIPIENT_BYTES: usize = 128;

/// The recipients of an entry, by inbox shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recipients {
    /// For each shard: its users, and those of them whom the entry removes from the conversation. A
    /// shard with many users has several parts.
    pub shards: Vec<(ShardId, Vec<UserId>, Vec<UserId>)>,
}

impl Recipients {
    pub(super) fn count(&self) -> usize {
        self.shards.iter().map(|(_, users, _)| users.len()).sum()
    }

    pub(super) fn cached_bytes(&self) -> usize {
        let users = self.shards.iter().flat_map(|(_, users, _)| users);
        let sizes = users.map(|user| RECIPIENT_BYTES + user.as_bytes().len());
        CONVERSATION_BYTES + sizes.sum::<usize>()
    }
}

/// Reads entries and recipients that are not in memory.
pub trait Source {
    /// An entry of a conversation.
    fn message(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
    ) -> Option<MessageRecord>;
    /// The recipients of an entry; `None` if they cannot be determined now.
    fn recipients(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
    ) -> Option<Recipients>;
    /// The [`DeliveryInfo`] of an entry; `None` if the shard is gone.
    fn delivery_info(
        &self,
        _shard: ShardId,
        _conversation: &ConversationId,
        record: &MessageRecord,
    ) -> Option<DeliveryInfo> {
        Some(DeliveryInfo::of(record))
    }
    /// The envelope and the encoded `v1.Message` of an entry; `None` if the shard is gone.
    fn encode(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
    ) -> Option<Bytes>;
    /// The same for each recipient of a system message who may not see the members whom it names.
    fn encode_concealed(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        entry: (Seq, &MessageRecord),
        recipients: &Recipients,
    ) -> Option<BTreeMap<UserId, Bytes>>;
}

/// The next entry of a conversation, which is not dispatched yet.
pub struct Read {
    pub(super) shard: ShardId,
    pub(super) item: ItemRef,
    /// The recipients of the previous entry. The state keeps them only after an entry that
    /// [`is_for_all`], and never for a thread. So the members have not changed since.
    pub(super) cached: Option<Arc<Recipients>>,
    /// For a large or busy conversation: its reservation in the limit of deliveries.
    pub(super) turn: Option<Turn>,
}

/// All that the delivery of an entry needs besides its record.
pub struct Prepared {
    pub(super) recipients: Arc<Recipients>,
    pub(super) message: Bytes,
    /// Another form of `message`, for each user who may not see the members whom it names.
    pub(super) concealed: BTreeMap<UserId, Bytes>,
    /// What the delivery changes besides the unread count, such as mentions.
    pub(super) traits: DeliveryInfo,
}

/// Whether an entry has the recipients of the message before it. A system message, which is not
/// `countable`, may change the members. A withheld message goes to its sender only, because the
/// recipient has blocked the sender in secret.
pub(super) fn is_for_all(record: &MessageRecord) -> bool {
    record.countable && !record.is_withheld
}

impl Read {
    /// Reads the entry, which may wait for the disk. `None` if that is not possible now.
    /// The conversation then tries again after the next round of batches.
    pub fn run(&self, source: &impl Source) -> Option<(MessageRecord, Prepared)> {
        let record = source.message(self.shard, &self.item.conversation, self.item.seq)?;
        let prepared = self.prepare(&record, source)?;
        Some((record, prepared))
    }

    /// Reads nothing if the entry [`is_for_all`] and its recipients are cached.
    pub(super) fn prepare(&self, record: &MessageRecord, source: &impl Source) -> Option<Prepared> {
        let ItemRef {
            conversation: ref id,
            seq,
            ..
        } = self.item;
        let recipients = match &self.cached {
            Some(recipients) if is_for_all(record) => recipients.clone(),
            _ => Arc::new(source.recipients(self.shard, id, seq)?),
        };
        let concealed = if record.countable {
            BTreeMap::new()
        } else {
            source.encode_concealed(self.shard, id, (seq, record), &recipients)?
        };
        Some(Prepared {
            message: source.encode(self.shard, id, seq, record)?,
            traits: source.delivery_info(self.shard, id, record)?,
            recipients,
            concealed,
        })
    }
}
