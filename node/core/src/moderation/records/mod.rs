//! The records of reports, filters and the audit log.

pub(crate) mod audit;
pub(crate) mod reports;
