//! The queries on an erased user's traces.

pub(crate) mod sent;
pub(crate) mod traces;
