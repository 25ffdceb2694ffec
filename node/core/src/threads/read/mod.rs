//! The queries on threads.

pub(crate) mod inherited;
pub(crate) mod recipients;
