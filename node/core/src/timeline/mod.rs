//! The timelines of conversations.

pub mod annotations;
pub(crate) mod apply;
pub(crate) mod commands;
pub mod delivery;
pub mod partials;
pub(crate) mod read;
pub(crate) mod records;
pub mod system_message;
