//! The queries on inboxes and conversation lists.

pub(crate) mod conversation_rows;
pub(crate) mod entries;
pub(crate) mod user_rows;
