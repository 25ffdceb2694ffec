//! The encoding of a delivery batch for one shard, and its combined result.
//!
//! Encoding, little-endian: number of items (u32); then for each item the length (u32) and encoding
//! of the core `Deliver` command, and the length (u32) and encoding of the `v1.Message` for pushes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Size of a batch in bytes from which no further item is added.
pub const BATCH_BYTES_TARGET: usize = 512 << 10;

/// Number of items in a batch from which no further entry is added.
pub const BATCH_ITEMS_MAX: u32 = 8_192;

/// Maximum number of items in a received batch. Its last entry may have many: one for each part of
/// the recipients, and for each user who gets their own form of a concealed entry.
const RECEIVED_ITEMS_MAX: u32 = 2 * BATCH_ITEMS_MAX;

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
    pub fn add(&mut self, message: &[u8], command: impl FnOnce(&mut BytesMut)) {
        if self.items == 0 {
            self.buffer.reserve(self.expected_bytes);
            self.buffer.put_u32_le(0);
        }
        let start = self.buffer.len();
        self.buffer.put_u32_le(0);
        command(&mut self.buffer);
        let length = (self.buffer.len() - start - 4) as u32;
        self.buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
        self.buffer.put_u32_le(message.len() as u32);
        self.buffer.put_slice(message);
        self.items += 1;
    }

    /// The number of items.
    pub fn items(&self) -> u32 {
        self.items
    }

    /// Whether the batch should get no further items.
    pub fn is_full(&self) -> bool {
        self.buffer.len() >= BATCH_BYTES_TARGET || self.items >= BATCH_ITEMS_MAX
    }

    /// Returns the encoded batch, which must have items, and starts the next one.
    pub fn finish(&mut self) -> Bytes {
        let mut batch = std::mem::take(&mut self.buffer);
        batch[..4].copy_from_slice(&self.items.to_le_bytes());
        self.items = 0;
        let smaller = self.expected_bytes - self.expected_bytes / 8;
        self.expected_bytes = smaller.max(batch.len());
        batch.freeze()
    }
}

/// One delivery of a received batch.
pub struct BatchItem {
    /// The encoded core command.
    pub command: Bytes,
    /// The envelope and the encoded `v1.Message`.
    pub message: Bytes,
}

/// Decodes a batch; `None` if it is malformed.
pub fn read_batch(mut bytes: Bytes) -> Option<Vec<BatchItem>> {
    let part = |bytes: &mut Bytes| {
        if bytes.len() < 4 {
            return None;
        }
        let length = bytes.get_u32_le() as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };
    if bytes.len() < 4 {
        return None;
    }
    let count = bytes.get_u32_le();
    if count > RECEIVED_ITEMS_MAX {
        return None;
    }
    let mut items = Vec::with_capacity(count as usize);
    for _ in 0..count {
        items.push(BatchItem {
            command: part(&mut bytes)?,
            message: part(&mut bytes)?,
        });
    }
    bytes.is_empty().then_some(items)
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

/// Answers for a whole batch once all items have completed.
pub struct DeliverBatch {
    remaining: AtomicUsize,
    outcome: AtomicU8,
    answer: Box<dyn Fn(DeliveryOutcome) + Send + Sync>,
}

impl DeliverBatch {
    /// Creates it for a number of items. `answer` is called once, with the combined result.
    pub fn new(items: usize, answer: Box<dyn Fn(DeliveryOutcome) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self {
            remaining: AtomicUsize::new(items),
            outcome: AtomicU8::new(DeliveryOutcome::Applied as u8),
            answer,
        })
    }

    /// Records the result of one item.
    pub fn item_ended(&self, outcome: DeliveryOutcome) {
        if outcome != DeliveryOutcome::Applied {
            self.outcome.fetch_max(outcome as u8, Ordering::AcqRel);
        }
        if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
            (self.answer)(match self.outcome.load(Ordering::Acquire) {
                0 => DeliveryOutcome::Applied,
                1 => DeliveryOutcome::NotApplied,
                2 => DeliveryOutcome::Moved,
                _ => DeliveryOutcome::ReadOnly,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_round_trip_and_reject_truncation() {
        let mut writer = BatchWriter::default();
        writer.add(b"message", |buffer| buffer.put_slice(b"command"));
        writer.add(b"", |buffer| buffer.put_slice(b"c2"));
        let bytes = writer.finish();
        let items = read_batch(bytes.clone()).expect("intact");
        assert_eq!(items.len(), 2);
        assert_eq!(
            (&items[0].command[..], &items[0].message[..]),
            (&b"command"[..], &b"message"[..])
        );
        for end in 0..bytes.len() {
            assert!(read_batch(bytes.slice(..end)).is_none(), "cut at {end}");
        }
        writer.add(b"next", |buffer| buffer.put_slice(b"c3"));
        let items = read_batch(writer.finish()).expect("intact");
        assert_eq!((items.len(), &items[0].message[..]), (1, &b"next"[..]));
    }

    #[test]
    fn batch_answers_once_after_all_items() {
        let answers = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let seen = answers.clone();
        let batch = DeliverBatch::new(4, Box::new(move |outcome| seen.lock().push(outcome)));
        batch.item_ended(DeliveryOutcome::Applied);
        batch.item_ended(DeliveryOutcome::Moved);
        batch.item_ended(DeliveryOutcome::NotApplied);
        assert!(answers.lock().is_empty());
        batch.item_ended(DeliveryOutcome::Applied);
        assert_eq!(*answers.lock(), [DeliveryOutcome::Moved]);
    }
}
