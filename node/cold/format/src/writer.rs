//! Creates the bytes of a segment.
//!
//! A *segment* is a file with old messages: `MAGIC`, compressed blocks, an index of the blocks, and
//! a trailer that locates the index. The index comes last, so the writer can hand out each block as
//! soon as it is full. An *entry* is a message, or its content before an edit. Entries must come
//! sorted, because readers search the index by the first entry of each block.

use bytes::{BufMut, Bytes, BytesMut};
use carillon_core::tiers::BlockSize;
use carillon_core::{ConversationId, Seq};

use crate::block::{BlockBuilder, Part};
use crate::index::{BlockLocation, ConversationRange, Index, Trailer};
use crate::{BLOCK_BYTES, MAGIC, VALUE_BYTES_MAX, checksum};

/// zstd level. The result is a fifth smaller than at level 1, and compression is still faster than
/// the disks and networks in use.
const COMPRESSION_LEVEL: i32 = 6;

/// Why an entry cannot be added to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The entry is out of order. Entries must be sorted by conversation, seq and part, without
    /// duplicates.
    #[error("the entry is out of order")]
    Order,
    /// The value is longer than [`VALUE_BYTES_MAX`].
    #[error("the value has {0} bytes, the limit is {VALUE_BYTES_MAX}")]
    TooLong(usize),
}

/// Writes one segment. Call [`Writer::take`] regularly to get the completed bytes.
pub struct Writer {
    /// The current block, not compressed yet.
    filling: BlockBuilder,
    /// The first entry of the current block.
    first: Option<(ConversationId, Seq)>,
    /// The last entry of the segment, to check the order.
    last: Option<(ConversationId, Seq, Part)>,
    index: Index,
    /// Offset of the next block.
    at: u64,
    /// The completed bytes that the caller has not taken yet.
    ready: BytesMut,
}

impl Default for Writer {
    fn default() -> Self {
        Self {
            filling: BlockBuilder::default(),
            first: None,
            last: None,
            index: Index::default(),
            at: MAGIC.len() as u64,
            ready: BytesMut::from(&MAGIC[..]),
        }
    }
}

impl Writer {
    /// Adds an entry. A message sorts before its earlier contents, which sort by their numbers.
    /// An entry is never split, so a block may exceed [`BLOCK_BYTES`] by one entry.
    ///
    /// # Errors
    /// [`AppendError`]. The segment is then unchanged.
    pub fn push(
        &mut self,
        conversation: &ConversationId,
        seq: Seq,
        part: Part,
        value: &[u8],
    ) -> Result<(), AppendError> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(AppendError::TooLong(value.len()));
        }
        let place = (conversation.clone(), seq, part);
        if self.last.as_ref().is_some_and(|last| *last >= place) {
            return Err(AppendError::Order);
        }
        self.last = Some(place);
        self.count(conversation, seq, part);
        let first = || (conversation.clone(), seq);
        self.first.get_or_insert_with(first);
        self.filling.push(conversation, seq, part, value);
        if self.filling.len() >= BLOCK_BYTES {
            self.end_block();
        }
        Ok(())
    }

    /// Adds an entry to its conversation's range in the index. Earlier contents do not count as
    /// messages.
    fn count(&mut self, conversation: &ConversationId, seq: Seq, part: Part) {
        let messages = u64::from(part == Part::Message);
        match self.index.conversation_ranges.last_mut() {
            Some(conversation_range) if conversation_range.conversation == *conversation => {
                conversation_range.last = seq;
                conversation_range.messages += messages;
            }
            _ => self.index.conversation_ranges.push(ConversationRange {
                conversation: conversation.clone(),
                first: seq,
                last: seq,
                messages,
            }),
        }
    }

    /// The number of the block for the next entry, counted from 0.
    pub fn block(&self) -> usize {
        self.index.blocks.len()
    }

    /// The approximate uncompressed size of the current block, in bytes.
    pub fn block_bytes(&self) -> usize {
        self.filling.len()
    }

    /// Ends the current block, so that the next entry starts a new one. Does nothing if the block
    /// is empty. A caller ends a block early to keep messages that are read together in one block.
    pub fn end_block(&mut self) {
        let Some(first) = self.first.take() else {
            return;
        };
        let content = self.filling.end();
        let mut stored = vec![0; zstd_safe::compress_bound(content.len())];
        let length = zstd_safe::compress(&mut stored[..], &content, COMPRESSION_LEVEL)
            .expect("the buffer has the maximum compressed size");
        stored.truncate(length);
        self.ready.put_slice(&stored);
        // `push` bounds a block by `BLOCK_BYTES` and one entry of `VALUE_BYTES_MAX`.
        let short = |length: usize| u32::try_from(length).expect("blocks are short");
        self.index.blocks.push(BlockLocation {
            at: self.at,
            size: BlockSize {
                bytes: short(stored.len()),
                content_bytes: short(content.len()),
                checksum: checksum(&stored),
            },
            first,
        });
        self.at += stored.len() as u64;
    }

    /// The approximate size of the segment so far, in bytes, without the current block and the
    /// index.
    pub fn bytes(&self) -> u64 {
        self.at
    }

    /// Returns the completed bytes. The caller must append them to those of earlier calls.
    pub fn take(&mut self) -> Bytes {
        self.ready.split().freeze()
    }

    /// Completes the segment, and returns its last bytes and its index.
    pub fn end(mut self) -> (Bytes, Index) {
        self.end_block();
        let index = self.index.encoded();
        let trailer = Trailer {
            index_at: self.at,
            index_checksum: checksum(&index),
        };
        self.ready.put_slice(&index);
        self.ready.put_slice(&trailer.encoded());
        (self.ready.freeze(), self.index)
    }
}
