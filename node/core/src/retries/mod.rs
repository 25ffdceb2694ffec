//! Retries that take effect once.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod idempotency;
pub mod numbering;
pub(crate) mod records;
pub mod steps;
