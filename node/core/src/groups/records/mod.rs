//! The records of groups.

pub(crate) mod invitations;
pub(crate) mod joining;
