//! Moves old messages to the cold tier ([`offloader`]), compacts their segments ([`compactor`]),
//! checks them ([`scrubber`]), and deletes those without references ([`collector`]).

mod collector;
mod compactor;
mod offloader;
mod scrubber;

pub use crate::worker::collector::{SegmentCollector, referred_to, shards};
pub use crate::worker::offloader::{Offloader, OffloaderContext};
pub use crate::worker::scrubber::{
    find_damaged_segments, find_missing_segments, lacks_segments, watch_cold_tier,
};
