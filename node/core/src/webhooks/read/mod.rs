//! The queries on webhook events.

pub(crate) mod dead_letters;
pub(crate) mod events;
