//! The records of notifications.

pub(crate) mod pending;
pub(crate) mod push;
