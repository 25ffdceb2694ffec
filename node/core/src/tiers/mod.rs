//! The state's index of the cold tier: which messages were offloaded, and where they are.
//!
//! Old messages are in segments, which are files in an object store. For each offloaded *range* of
//! a conversation, the state stores the segment and its blocks. So a page of history needs one read
//! of one range. A shard that moves, splits or merges takes along a few bytes per block, and needs
//! no other index.
//!
//! One command offloads a range: it deletes the messages from the state and stores their location.
//! Another command rehydrates the range, for example before one of its messages changes. So `apply`
//! never needs data from the cold tier.
//!
//! For example, the entries 1 to 300 of a group are offloaded. Bob scrolls back, and the node reads
//! their blocks from the segment, which changes no state. Ann edits entry 7, so the node first
//! rehydrates the range.
//!
//! # Invariants
//! - A message is in the state or in an offloaded range, never in both and never in neither.
//! - A message that has changed since it was copied is not offloaded.
//! - A conversation has at most one offload timer, which its head names.
//!
//! # Files
//! - `records.rs`: offloaded ranges, and the use of segments.
//! - `commands.rs`, `apply.rs`: offloading, rehydration, and the offload timer.
//! - `read.rs`: what can be offloaded, where a range is, and a view of both tiers.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, Encode};
use xxhash_rust::xxh3::Xxh3Default;

use crate::ids::{ConversationId, Seq};

/// The minimum number of entries in a range, so that a page of 50 needs two ranges at most.
pub const MESSAGE_RANGE_ENTRIES_MIN: u64 = 64;
/// The size at which a range with enough entries is full, in bytes of values. It then usually fits
/// into one block of a segment.
pub const MESSAGE_RANGE_BYTES: usize = 48 << 10;
/// The number of entries at which a range is full. A full range still takes a rest that is too
/// short for a range of its own.
pub const MESSAGE_RANGE_ENTRIES: u64 = 1_024;
/// The size at which any range ends, in bytes of values. One command must be able to rehydrate it.
pub const MESSAGE_RANGE_BYTES_MAX: usize = 1 << 20;

/// The id of a segment. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct SegmentId(pub u128);

impl SegmentId {
    /// Parses the text form that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = is_id.then(|| u128::from_str_radix(text, 16).ok());
        id.flatten().map(Self)
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The sizes and checksum of one block of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BlockSize {
    /// The size of the block in the segment, in bytes.
    pub bytes: u32,
    /// The size of its decompressed content, in bytes.
    pub content_bytes: u32,
    /// The CRC-32C of the block as stored.
    pub checksum: u32,
}

/// The location of a range within a segment.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SegmentLocation {
    /// The segment.
    pub segment: SegmentId,
    /// The offset of the first block, in bytes.
    pub at: u64,
    /// The consecutive blocks; usually one.
    pub blocks: Vec<BlockSize>,
}

impl SegmentLocation {
    /// The total size of the blocks, in bytes.
    pub fn bytes(&self) -> u64 {
        self.blocks.iter().map(|block| u64::from(block.bytes)).sum()
    }

    /// The total size of their decompressed content, in bytes.
    pub fn content_bytes(&self) -> u64 {
        let blocks = self.blocks.iter();
        blocks.map(|block| u64::from(block.content_bytes)).sum()
    }
}

/// One value in a range.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessageRangeValue {
    /// The message.
    pub seq: Seq,
    /// 0 for the message itself. Otherwise the number of the edit, from 1, whose previous content
    /// this is.
    pub part: u32,
    /// The value as stored in the state.
    pub value: Bytes,
}

/// A range that can be offloaded: no timer will change any of its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageRange {
    /// The first message.
    pub first: Seq,
    /// The last message.
    pub last: Seq,
    /// All values, ordered by message and part.
    pub values: Vec<MessageRangeValue>,
}

impl MessageRange {
    /// The size of all values, in bytes.
    pub fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.value.len()).sum()
    }

    /// A checksum of all values. The state deletes a range only if its checksum still matches.
    /// The upload takes time, so a message may change between the copy and that command.
    pub fn checksum(&self) -> u64 {
        let mut sum = Xxh3Default::new();
        for value in &self.values {
            sum.update(&value.seq.0.to_be_bytes());
            sum.update(&value.part.to_be_bytes());
            sum.update(&(value.value.len() as u64).to_be_bytes());
            sum.update(&value.value);
        }
        sum.digest()
    }
}

/// An offloaded range and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffloadedRange {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// The last message.
    pub last: Seq,
    /// The location in the cold tier.
    pub location: SegmentLocation,
}
