//! The erasure of users.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
