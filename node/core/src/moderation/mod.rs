//! Reports, filters and the audit log.

pub(crate) mod apply;
pub mod audit;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
pub mod reports;
