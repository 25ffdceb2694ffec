//! The records of contacts and blocks.

pub(crate) mod blocks;
pub(crate) mod relations;
