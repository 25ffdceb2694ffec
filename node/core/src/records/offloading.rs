//! The record of an offloaded range.

use carillon_codec::{Decode, Encode};

use crate::ids::Seq;
use crate::offloading::SegmentLocation;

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
}
