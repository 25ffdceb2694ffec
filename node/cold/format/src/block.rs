//! A block of a segment: runs of entries, where each run belongs to one conversation.
//!
//! A *segment* is a file with old messages in an object store, and a block is its unit of
//! compression and of reading. An *entry* is a message, or its content before an edit. `seq` is the
//! number of a message in its conversation.
//!
//! A run is the conversation's id, the number of entries, and the entries. An entry is its `seq`
//! minus that of the previous one in the run, its part, and its value. A run's first entry has its
//! whole `seq`. The size and the checksum of a block are stored outside it.

use bytes::{BufMut, Bytes, BytesMut};
use carillon_codec::{DecodeError, Reader, put_bytes, put_varint};
use carillon_core::tiers::BlockSize;
use carillon_core::{ConversationId, Seq};

use crate::{BLOCK_BYTES_MAX, SegmentError, checksum};

const WHAT: &str = "segment block";

/// The part of a message that an entry contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The message itself.
    Message,
    /// The content before an edit. The first edit is 1, because the stored 0 means `Message`.
    Edit(u32),
}

impl Part {
    fn number(self) -> u64 {
        match self {
            Part::Message => 0,
            Part::Edit(edit) => edit.into(),
        }
    }
}

/// One entry of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The message's `seq` in its conversation.
    pub seq: Seq,
    /// The part of the message.
    pub part: Part,
    /// The message record, or the record of an earlier content.
    pub value: Bytes,
}

/// Collects entries for a block.
#[derive(Default)]
pub(crate) struct BlockBuilder {
    /// The completed runs.
    runs: BytesMut,
    /// The entries of the last, incomplete run.
    run: BytesMut,
    conversation: Option<ConversationId>,
    entries: u64,
    last_seq: Seq,
}

impl BlockBuilder {
    /// Adds an entry. Within a conversation `seq` must not decrease, which the segment's writer
    /// checks.
    pub fn push(&mut self, conversation: &ConversationId, seq: Seq, part: Part, value: &[u8]) {
        if self.conversation.as_ref() != Some(conversation) {
            self.end_run();
            self.conversation = Some(conversation.clone());
        }
        put_varint(&mut self.run, seq.0 - self.last_seq.0);
        put_varint(&mut self.run, part.number());
        put_bytes(&mut self.run, value);
        self.last_seq = seq;
        self.entries += 1;
    }

    /// A run begins with its number of entries, so it is buffered until that number is known.
    fn end_run(&mut self) {
        if let Some(conversation) = self.conversation.take() {
            put_bytes(&mut self.runs, conversation.as_bytes());
            put_varint(&mut self.runs, self.entries);
            self.runs.put_slice(&self.run);
        }
        self.run.clear();
        (self.entries, self.last_seq) = (0, Seq(0));
    }

    /// The approximate length of the block, uncompressed.
    pub fn len(&self) -> usize {
        self.runs.len() + self.run.len()
    }

    /// Returns the complete block, uncompressed, and starts the next one.
    pub fn end(&mut self) -> BytesMut {
        self.end_run();
        self.runs.split()
    }
}

/// A decompressed block.
#[derive(Clone, Debug)]
pub struct Block(Bytes);

impl Block {
    /// Checks and decompresses the stored bytes of a block.
    ///
    /// # Errors
    /// [`SegmentError`] if the bytes are incomplete, damaged or no block of this size.
    pub fn read(stored: &[u8], size: &BlockSize) -> Result<Self, SegmentError> {
        let is_complete = stored.len() as u64 == size.bytes.into();
        if !is_complete || checksum(stored) != size.checksum {
            return Err(SegmentError::Checksum("block"));
        }

        // The checksum does not cover the size, so limit it before the allocation.
        if size.content_bytes as usize > BLOCK_BYTES_MAX {
            return Err(SegmentError::Compression);
        }
        let mut block = vec![0; size.content_bytes as usize];
        match zstd_safe::decompress(&mut block[..], stored) {
            Ok(length) if length == block.len() => Ok(Self(block.into())),
            _ => Err(SegmentError::Compression),
        }
    }

    /// Length of the uncompressed content in bytes.
    pub fn content_bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns the entries of a conversation from `from` through `to`, in order.
    ///
    /// # Errors
    /// [`SegmentError::Content`].
    pub fn entries(
        &self,
        conversation: &ConversationId,
        from: Seq,
        to: Seq,
    ) -> Result<Vec<Entry>, SegmentError> {
        let mut found = Vec::new();
        self.each(&mut |id, entry| {
            if id == conversation.as_bytes() && (from..=to).contains(&entry.seq) {
                found.push(entry);
            }
        })?;
        Ok(found)
    }

    /// Calls `visit` for every entry with its conversation's id, in order.
    ///
    /// # Errors
    /// [`SegmentError::Content`].
    pub fn each(&self, visit: &mut dyn FnMut(&[u8], Entry)) -> Result<(), SegmentError> {
        let mut reader = Reader::shared(WHAT, &self.0);
        while reader.remaining() > 0 {
            let conversation = reader.bytes()?;
            let entries = reader.count()?;
            let mut seq = Seq(0);
            for _ in 0..entries {
                seq = read_seq_after(&mut reader, seq)?;
                let part = match reader.read::<u32>()? {
                    0 => Part::Message,
                    edit => Part::Edit(edit),
                };
                let value = reader.bytes()?;
                visit(&conversation, Entry { seq, part, value });
            }
        }
        Ok(())
    }
}

/// Reads a seq, which is stored as the difference to the previous one.
pub(crate) fn read_seq_after(reader: &mut Reader<'_>, before: Seq) -> Result<Seq, DecodeError> {
    let more = reader.varint()?;
    let seq = before.0.checked_add(more);
    seq.map(Seq)
        .ok_or_else(|| reader.corrupt("a seq is larger than 64 bits"))
}
