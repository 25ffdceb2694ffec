//! The rules that change notifications.

pub(crate) mod attempts;
pub(crate) mod jobs;
pub(crate) mod pending;
pub(crate) mod push;
pub(crate) mod push_deletion;
