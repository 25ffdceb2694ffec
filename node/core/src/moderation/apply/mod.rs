//! The rules that change reports, filters and the audit log.

pub(crate) mod audit;
pub(crate) mod filters;
pub(crate) mod groups;
pub(crate) mod reports;
