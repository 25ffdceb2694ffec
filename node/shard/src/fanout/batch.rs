//! The encoding of a delivery batch for one shard, and its combined result.
//!
//! The fan-out sends such a batch to the shard with the recipients' inboxes. Each *item* delivers
//! one entry of a conversation to some users. That shard may keep items in its in-memory *delivery
//! buffer*, joined into *runs*, and answer before they are applied. A *live message* is a copy that
//! a user's stream has got directly, so that this user need not wait for the delivery.
//!
//! Encoding, little-endian: number of items (u32); the [`BatchHeader`] as two flags (u8) and a buffer's
//! id (u64); then three parts for each item, each after its length (u32): the core `Deliver` command,
//! the `v1.Message` for pushes, and the [`LiveRecipients`].

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_core::ids::{NodeId, UserId};
use carillon_routing::operation::{BatchAnswer, BufferId};
use carillon_routing::pushes::LiveMessage;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size of a batch in bytes from which no further item is added.
pub const BATCH_BYTES_TARGET: usize = 512 << 10;

/// Number of items in a batch from which no further entry is added.
pub const BATCH_ITEMS_MAX: u32 = 8_192;

/// Maximum number of items in a received batch. Its last entry may have many: one for each part of
/// the recipients, and for each user who gets their own form of a concealed entry. Such an entry
/// names members whom some users may not see. A repeated batch also has the items of a lost buffer.
const RECEIVED_ITEMS_MAX: u32 = 3 * BATCH_ITEMS_MAX;

/// Size of all that precedes the items.
const HEADER_BYTES: usize = 4 + 1 + 1 + 8;

/// What a batch says about the delivery buffer of its destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BatchHeader {
    /// Earlier deliveries of the sender may still be in this buffer, so no other accepts the batch.
    pub follows: Option<BufferId>,
    /// The sender can keep the batch until its runs are applied.
    pub may_buffer: bool,
}

/// The users who got an entry as a live message: for each a hash (u64) of the id and the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveRecipients(Bytes);

impl LiveRecipients {
    /// The recipients of the pushes of one entry. A direct message has none: its sender waits for the
    /// receipt that follows the delivery.
    pub fn of(pushes: &[(NodeId, LiveMessage)]) -> Self {
        let mut hashes = Vec::new();
        for (node, live) in pushes
            .iter()
            .filter(|(_, live)| !live.conversation.is_direct())
        {
            hashes.extend(live.users.iter().flat_map(|user| Self::hash(*node, user)));
        }
        Self(hashes.into())
    }

    /// Whether a stream of the user on this node is among them.
    pub fn contains(&self, node: NodeId, user: &UserId) -> bool {
        self.0.as_chunks().0.contains(&Self::hash(node, user))
    }

    /// Those who are also among `others`.
    pub fn among(&self, others: &Self) -> Self {
        let (own, others) = (self.0.as_chunks::<8>().0, others.0.as_chunks().0);
        Self(
            own.iter()
                .filter(|hash| others.contains(hash))
                .flatten()
                .copied()
                .collect(),
        )
    }

    fn hash(node: NodeId, user: &UserId) -> [u8; 8] {
        xxh3_64_with_seed(user.as_bytes(), node.0).to_le_bytes()
    }
}

/// Builds one batch after the other.
#[derive(Default)]
pub struct BatchWriter {
    /// Not allocated while the batch has no items.
    buffer: BytesMut,
    items: u32,
    /// Capacity of the next batch: the size of the largest recent one.
    expected_bytes: usize,
}

impl BatchWriter {
    /// Adds a delivery. `command` appends the encoded `Deliver` command.
    pub fn add(
        &mut self,
        message: &[u8],
        live: &LiveRecipients,
        command: impl FnOnce(&mut BytesMut),
    ) {
        if self.items == 0 {
            self.buffer.reserve(self.expected_bytes);
        }
        self.reserve_header();
        // The command's length is known only after it is written, so it replaces a placeholder.
        let start = self.buffer.len();
        self.buffer.put_u32_le(0);
        command(&mut self.buffer);
        let length = (self.buffer.len() - start - 4) as u32;
        self.buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
        for part in [message, &live.0] {
            self.buffer.put_u32_le(part.len() as u32);
            self.buffer.put_slice(part);
        }
        self.items += 1;
    }

    /// Adds the items of a finished batch.
    /// It must come from [`Self::finish`], because its bytes are not checked. Its header is
    /// dropped.
    pub fn add_batch(&mut self, mut batch: &[u8]) {
        self.reserve_header();
        self.buffer.put_slice(&batch[HEADER_BYTES..]);
        // A batch begins with the number of its items.
        self.items += batch.get_u32_le();
    }

    fn reserve_header(&mut self) {
        if self.buffer.is_empty() {
            self.buffer.put_bytes(0, HEADER_BYTES);
        }
    }

    /// The size of the batch so far.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The number of items.
    pub fn items(&self) -> u32 {
        self.items
    }

    /// Whether the batch should get no further items.
    pub fn is_full(&self) -> bool {
        self.buffer.len() >= BATCH_BYTES_TARGET || self.items >= BATCH_ITEMS_MAX
    }

    /// Returns the encoded batch, and starts the next one.
    pub fn finish(&mut self, header: BatchHeader) -> Bytes {
        self.reserve_header();
        let mut batch = std::mem::take(&mut self.buffer);
        let mut start = &mut batch[..HEADER_BYTES];
        start.put_u32_le(self.items);
        start.put_u8(header.may_buffer.into());
        start.put_u8(header.follows.is_some().into());
        start.put_u64_le(header.follows.map_or(0, |buffer| buffer.0));
        self.items = 0;
        // The estimate falls by an eighth with each batch, so one large batch does not keep it
        // high.
        let smaller = self.expected_bytes - self.expected_bytes / 8;
        self.expected_bytes = smaller.max(batch.len());
        batch.freeze()
    }
}

/// One delivery of a received batch.
pub struct BatchItem {
    /// The encoded core command.
    pub command: Bytes,
    /// An `Envelope`, with what only nodes need to know, and then the encoded `v1.Message`.
    pub message: Bytes,
    /// The users of any shard who have the message already.
    pub live: LiveRecipients,
}

/// A decoded batch.
pub struct ReceivedBatch {
    /// Its header.
    pub header: BatchHeader,
    /// Its deliveries. A batch without any asks which runs are applied.
    pub items: Vec<BatchItem>,
}

/// Decodes a batch; `None` if it is malformed.
pub fn read_batch(mut bytes: Bytes) -> Option<ReceivedBatch> {
    let part = |bytes: &mut Bytes| {
        if bytes.len() < 4 {
            return None;
        }
        let length = bytes.get_u32_le() as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };
    if bytes.len() < HEADER_BYTES {
        return None;
    }
    let count = bytes.get_u32_le();
    let header = BatchHeader {
        may_buffer: bytes.get_u8() != 0,
        // `then_some` always reads the id, which is present also if the flag is 0.
        follows: (bytes.get_u8() != 0).then_some(BufferId(bytes.get_u64_le())),
    };
    if count > RECEIVED_ITEMS_MAX {
        return None;
    }
    let mut items = Vec::with_capacity(count as usize);
    for _ in 0..count {
        items.push(BatchItem {
            command: part(&mut bytes)?,
            message: part(&mut bytes)?,
            live: LiveRecipients(part(&mut bytes)?),
        });
    }
    bytes.is_empty().then_some(ReceivedBatch { header, items })
}

/// The result of a delivery or of a whole batch. The result of a batch is the highest one of its
/// items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryOutcome {
    /// The shard has applied it.
    Applied = 0,
    /// Not applied; it can be retried unchanged.
    NotApplied = 1,
    /// Not applied: some of the users are in another shard.
    Moved = 2,
    /// Not applied: the shard is demoted.
    ReadOnly = 3,
}

/// Answers for a whole batch once it is closed and all items have completed.
pub struct DeliverBatch {
    /// The items that have not completed, and one more until the batch is closed.
    remaining: AtomicUsize,
    outcome: AtomicU8,
    answer: OnceLock<BatchAnswer>,
    send: Box<dyn Fn(DeliveryOutcome, BatchAnswer) + Send + Sync>,
}

impl DeliverBatch {
    /// Creates it without items. `send` is called once, with the combined result.
    pub fn new(send: Box<dyn Fn(DeliveryOutcome, BatchAnswer) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self {
            remaining: AtomicUsize::new(1),
            outcome: AtomicU8::new(DeliveryOutcome::Applied as u8),
            answer: OnceLock::new(),
            send,
        })
    }

    /// Adds an item, which must call [`Self::item_ended`].
    pub fn add_item(self: &Arc<Self>) -> Arc<Self> {
        self.remaining.fetch_add(1, Ordering::AcqRel);
        self.clone()
    }

    /// Called after the last item is added. `answer` holds if all are applied.
    pub fn close(&self, answer: BatchAnswer) {
        if self.answer.set(answer).is_ok() {
            self.item_ended(DeliveryOutcome::Applied);
        }
    }

    /// Records the result of one item.
    pub fn item_ended(&self, outcome: DeliveryOutcome) {
        if outcome != DeliveryOutcome::Applied {
            self.outcome.fetch_max(outcome as u8, Ordering::AcqRel);
        }
        // The last count can only end after `close`, which has set the answer.
        if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(answer) = self.answer.get()
        {
            let outcome = match self.outcome.load(Ordering::Acquire) {
                0 => DeliveryOutcome::Applied,
                1 => DeliveryOutcome::NotApplied,
                2 => DeliveryOutcome::Moved,
                _ => DeliveryOutcome::ReadOnly,
            };
            (self.send)(outcome, *answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_round_trip_and_reject_truncation() {
        let (mut writer, live) = (BatchWriter::default(), LiveRecipients("12345678".into()));
        writer.add(b"message", &live, |buffer| buffer.put_slice(b"command"));
        writer.add(b"", &live, |buffer| buffer.put_slice(b"c2"));
        let sent = BatchHeader {
            follows: Some(BufferId(0)),
            may_buffer: true,
        };
        let bytes = writer.finish(sent);
        let ReceivedBatch { header, items } = read_batch(bytes.clone()).expect("intact");
        assert_eq!((header, items.len(), &items[0].live), (sent, 2, &live));
        assert_eq!(
            (&items[0].command[..], &items[0].message[..]),
            (&b"command"[..], &b"message"[..])
        );
        for end in 0..bytes.len() {
            assert!(read_batch(bytes.slice(..end)).is_none(), "cut at {end}");
        }
        writer.add_batch(&bytes);
        writer.add(b"next", &live, |buffer| buffer.put_slice(b"c3"));
        let items = read_batch(writer.finish(sent)).expect("intact").items;
        assert_eq!((items.len(), &items[2].message[..]), (3, &b"next"[..]));
    }

    #[test]
    fn batch_answers_once_after_all_items() {
        let answers = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let seen = answers.clone();
        let batch = DeliverBatch::new(Box::new(move |outcome, _| seen.lock().push(outcome)));
        batch.add_item().item_ended(DeliveryOutcome::Applied);
        batch.add_item().item_ended(DeliveryOutcome::Moved);
        let last = batch.add_item();
        batch.close(BatchAnswer::BufferLost);
        assert!(answers.lock().is_empty());
        last.item_ended(DeliveryOutcome::NotApplied);
        assert_eq!(*answers.lock(), [DeliveryOutcome::Moved]);
    }
}
