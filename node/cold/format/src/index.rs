//! The index of a segment: its trailer, the messages of each block, and the conversations.
//!
//! A *segment* is a file with old messages: `MAGIC`, compressed blocks, the index, and a trailer of
//! fixed length. A reader gets the trailer first, and from it the place of the index. The entries
//! of the blocks are sorted by conversation and `seq`, the number of a message in its conversation.
//! So the first entry of each block is enough for a binary search.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_codec::{DecodeError, Reader, put_bytes, put_varint};
use carillon_core::tiers::BlockSize;
use carillon_core::{ConversationId, Seq};

use crate::block::read_seq_after;
use crate::{BLOCK_BYTES_MAX, MAGIC, SegmentError, checksum};

const WHAT: &str = "segment index";

/// The last bytes of a segment. They locate the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trailer {
    /// Offset of the index in the segment. The index ends where the trailer begins.
    pub index_at: u64,
    /// CRC-32C of the index.
    pub index_checksum: u32,
}

impl Trailer {
    /// Length of the trailer in bytes. It has the offset and the checksum of the index, a checksum
    /// of these two, and `MAGIC`.
    pub const BYTES: usize = 8 + 4 + 4 + MAGIC.len();

    pub(crate) fn encoded(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(Self::BYTES);
        out.put_u64_le(self.index_at);
        out.put_u32_le(self.index_checksum);
        out.put_u32_le(checksum(&out));
        out.put_slice(&MAGIC);
        out.freeze()
    }

    /// Reads the trailer of a segment with a length of `segment_bytes`. `tail` has the last bytes
    /// of the segment.
    ///
    /// # Errors
    /// [`SegmentError`] if the bytes are no segment or incomplete.
    pub fn read(tail: &[u8], segment_bytes: u64) -> Result<Self, SegmentError> {
        let (_, mut last) = tail
            .split_last_chunk::<{ Self::BYTES }>()
            .map(|(rest, last)| (rest, last.as_slice()))
            .ok_or(SegmentError::NoSegment)?;
        if !last.ends_with(&MAGIC) {
            return Err(SegmentError::NoSegment);
        }

        // The first 12 bytes are the offset and the checksum of the index.
        let sum = checksum(&last[..12]);
        let trailer = Trailer {
            index_at: last.get_u64_le(),
            index_checksum: last.get_u32_le(),
        };
        let end = segment_bytes.checked_sub(Self::BYTES as u64);
        if last.get_u32_le() != sum || end.is_none_or(|end| trailer.index_at > end) {
            return Err(SegmentError::Checksum("trailer"));
        }
        Ok(trailer)
    }
}

/// The location and the first entry of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockLocation {
    /// Offset of the block in the segment.
    pub at: u64,
    /// Size and checksum of the block.
    pub size: BlockSize,
    /// The conversation and the seq of its first entry.
    pub first: (ConversationId, Seq),
}

/// The messages of one conversation in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConversationRange {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// The last message. Some messages in between may be missing.
    pub last: Seq,
    /// The number of messages.
    pub messages: u64,
}

/// The index of a segment: the location of each block, and the messages of each conversation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Index {
    /// The blocks in the order of the segment, without gaps.
    pub(crate) blocks: Vec<BlockLocation>,
    /// The conversations, sorted by id.
    pub(crate) conversation_ranges: Vec<ConversationRange>,
}

impl Index {
    /// Returns the blocks.
    pub fn blocks(&self) -> &[BlockLocation] {
        &self.blocks
    }

    /// Returns the messages of all conversations.
    pub fn conversation_ranges(&self) -> &[ConversationRange] {
        &self.conversation_ranges
    }

    /// Returns the range of messages of a conversation, if the segment has any.
    pub fn conversation_range(&self, conversation: &ConversationId) -> Option<&ConversationRange> {
        let by_id = |conversation_range: &ConversationRange| {
            conversation_range.conversation.cmp(conversation)
        };
        let place = self.conversation_ranges.binary_search_by(by_id).ok()?;
        Some(&self.conversation_ranges[place])
    }

    /// Returns the blocks that may have messages of a conversation from `from` through `to`.
    pub fn blocks_of(&self, conversation: &ConversationId, from: Seq, to: Seq) -> Range<usize> {
        let begins_until = |seq: Seq| {
            self.blocks.partition_point(|block| {
                let (first, first_seq) = &block.first;
                (first, *first_seq) <= (conversation, seq)
            })
        };
        let is_there = self
            .conversation_range(conversation)
            .is_some_and(|conversation_range| {
                conversation_range.first <= to && from <= conversation_range.last && from <= to
            });
        if is_there {
            // A message and its contents before edits have the same seq, and may span blocks. So
            // begin at the last block that starts before `from`, and include all that start at
            // `to`.
            self.begins_before(conversation, from)..begins_until(to)
        } else {
            0..0
        }
    }

    /// Returns the last block that begins before a message, or the first block.
    fn begins_before(&self, conversation: &ConversationId, seq: Seq) -> usize {
        let begin = self.blocks.partition_point(|block| {
            let (first, first_seq) = &block.first;
            (first, *first_seq) < (conversation, seq)
        });
        begin.saturating_sub(1)
    }

    /// Returns the encoded index: the blocks, and then the conversations, each list after its
    /// length. A conversation's last seq is stored as its distance from the first.
    pub fn encoded(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_varint(&mut out, self.blocks.len() as u64);
        for block in &self.blocks {
            put_varint(&mut out, block.size.bytes.into());
            put_varint(&mut out, block.size.content_bytes.into());
            out.put_u32_le(block.size.checksum);
            put_bytes(&mut out, block.first.0.as_bytes());
            put_varint(&mut out, block.first.1.0);
        }
        put_varint(&mut out, self.conversation_ranges.len() as u64);
        for conversation_range in &self.conversation_ranges {
            put_bytes(&mut out, conversation_range.conversation.as_bytes());
            put_varint(&mut out, conversation_range.first.0);
            put_varint(
                &mut out,
                conversation_range.last.0 - conversation_range.first.0,
            );
            put_varint(&mut out, conversation_range.messages);
        }
        out.freeze()
    }

    /// Decodes the index, whose bytes the trailer locates.
    ///
    /// # Errors
    /// [`SegmentError`] if the bytes are damaged or no index.
    pub fn read(bytes: &[u8], trailer: &Trailer) -> Result<Self, SegmentError> {
        if checksum(bytes) != trailer.index_checksum {
            return Err(SegmentError::Checksum("index"));
        }
        let index = Self::decode(bytes)?;

        // The blocks must end where the index begins. So no block lies outside the file.
        let end = index.blocks.last();
        let end = end.map_or(MAGIC.len() as u64, |last| {
            last.at + u64::from(last.size.bytes)
        });
        if end == trailer.index_at {
            Ok(index)
        } else {
            Err(SegmentError::Checksum("trailer"))
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::borrowed(WHAT, bytes);
        let mut index = Index::default();

        // Offsets are not stored: each block begins where the previous one ends.
        let mut at = MAGIC.len() as u64;
        for _ in 0..reader.count()? {
            let (bytes, content_bytes): (u32, u32) = reader.read()?;
            if content_bytes as usize > BLOCK_BYTES_MAX {
                return Err(reader.corrupt("a block is too long"));
            }
            let mut sum = reader.take(4)?;
            index.blocks.push(BlockLocation {
                at,
                size: BlockSize {
                    bytes,
                    content_bytes,
                    checksum: sum.get_u32_le(),
                },
                first: (conversation(&mut reader)?, Seq(reader.varint()?)),
            });
            at += u64::from(bytes);
        }
        for _ in 0..reader.count()? {
            let conversation = conversation(&mut reader)?;
            let first = Seq(reader.varint()?);
            index.conversation_ranges.push(ConversationRange {
                conversation,
                first,
                last: read_seq_after(&mut reader, first)?,
                messages: reader.varint()?,
            });
        }
        match reader.remaining() {
            0 => Ok(index),
            _ => Err(reader.corrupt("there are trailing bytes")),
        }
    }
}

fn conversation(reader: &mut Reader<'_>) -> Result<ConversationId, DecodeError> {
    let id = reader.bytes()?;
    ConversationId::parse(id).map_err(|_| reader.corrupt("a conversation id is invalid"))
}
