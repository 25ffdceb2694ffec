//! The queries on feeds.

pub(crate) mod feed;
pub(crate) mod followers;
