//! The rules that change feeds.

pub(crate) mod followers;
pub(crate) mod following;
