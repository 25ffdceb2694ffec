//! The rules that change the records of retries.

pub(crate) mod idempotency;
pub(crate) mod numbered;
