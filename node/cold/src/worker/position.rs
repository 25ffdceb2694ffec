//! The position of a pass over the segments of the cold tier.

use carillon_codec::{Decode, Encode, Record};
use carillon_core::tiers::SegmentId;

/// A pass takes the segments in the order of their ids, which is that of their age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct SegmentPosition {
    /// The last segment that is done.
    pub(super) after: Option<SegmentId>,
    /// Whether a compaction has skipped a segment that is lost or damaged.
    pub has_skipped: bool,
}

impl Record for SegmentPosition {
    const NAME: &'static str = "position of a pass over segments";
}

impl SegmentPosition {
    /// Whether the pass must list the segments. `left_at` is where this node's last step has left it. A
    /// list serves all steps of a pass, unless another node has worked on it meanwhile.
    pub(super) fn needs_list(&self, left_at: Self) -> bool {
        self.after.is_none() || *self != left_at
    }

    /// How many of these segments are done.
    pub(super) fn done_of(&self, sorted: &[SegmentId]) -> usize {
        sorted.partition_point(|segment| Some(*segment) <= self.after)
    }
}
