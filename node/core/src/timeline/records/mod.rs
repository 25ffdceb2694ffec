//! The records of timelines.

pub(crate) mod annotations;
pub(crate) mod conversation;
