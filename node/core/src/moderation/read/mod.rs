//! The queries on reports, filters and the audit log.

pub(crate) mod audit;
pub(crate) mod filters;
pub(crate) mod messages;
pub(crate) mod reports;
