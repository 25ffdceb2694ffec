//! The queries on notifications.

pub(crate) mod pending;
pub mod prefetch;
pub(crate) mod sources;
