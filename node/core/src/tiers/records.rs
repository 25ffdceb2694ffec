//! The records of offloaded ranges.
//!
//! An *offloaded range* is a run of old messages that has moved to the *cold tier*, an object
//! store. It lies in compressed *blocks* of a file called a *segment*, which it may share with
//! other ranges.

use carillon_codec::{Decode, Encode};

use crate::ids::{MessageId, Seq, TimestampMs};
use crate::tiers::SegmentLocation;

/// A range of messages in the cold tier. Its key contains the last one. Messages of the range that
/// are still in the state were going to expire when the others were offloaded.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct OffloadedRangeRecord {
    /// The first message.
    pub first: Seq,
    /// The number of offloaded messages.
    pub messages: u32,
    /// The location in the cold tier.
    pub location: SegmentLocation,
    /// The range's share of its blocks, in bytes.
    pub bytes: u64,
    /// The id of the last entry. It orders the messages in feeds while they cannot be read.
    pub last_id: MessageId,
    /// When the last entry was sent.
    pub last_at: TimestampMs,
}

/// The sums of the offloaded ranges that a slot has in one segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct SegmentUse {
    /// The number of messages. The record is deleted with the last one.
    pub messages: u64,
    /// Their approximate size in the segment, in bytes.
    pub bytes: u64,
}
