//! The inboxes and conversation lists of users.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod conversation_state;
pub mod pages;
pub(crate) mod read;
pub(crate) mod records;
