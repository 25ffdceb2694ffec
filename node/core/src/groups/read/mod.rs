//! The queries on groups.

pub(crate) mod invitations;
pub(crate) mod joining;
pub(crate) mod large_groups;
