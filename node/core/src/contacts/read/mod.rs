//! The queries on contacts and blocks.

pub(crate) mod consent;
pub(crate) mod relations;
