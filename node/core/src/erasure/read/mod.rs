//! The queries on what an erased user has left, and on the progress of erasures.

pub(crate) mod footprint_index;
pub(crate) mod outside_timelines;
pub(crate) mod progress;
pub(crate) mod record_footprints;
pub(crate) mod sent;
