//! The rules that change inboxes and conversation lists.

pub(crate) mod conversation_state;
pub(crate) mod deliveries;
pub(crate) mod entries;
pub(crate) mod expiry;
pub(crate) mod rewind;
pub(crate) mod unread;
