//! The queries on users.

pub(crate) mod accounts;
pub(crate) mod devices;
