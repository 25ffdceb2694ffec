//! Moves old messages to the cold tier ([`offloader`]), compacts their segments ([`compaction_pass`],
//! [`compactor`]), checks them ([`scrubber`]), and deletes those without references ([`collector`]).

mod collector;
mod compaction_pass;
mod compactor;
mod offloader;
mod position;
mod scrubber;

pub use crate::worker::collector::{
    LISTING_TIMEOUT, SegmentCollector, Unreferenced, referred_to, shards,
};
pub use crate::worker::compaction_pass::CompactSegments;
pub use crate::worker::offloader::{Offloader, OffloaderContext};
pub use crate::worker::position::SegmentPosition;
pub use crate::worker::scrubber::{ListSegments, ScrubSegments, lacks_segments, watch_cold_tier};
