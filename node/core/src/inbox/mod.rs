//! Inboxes and conversation lists: what the devices of one user must learn.
//!
//! Ann's message is entry 42 of a group. Its delivery appends a reference to that entry to Bob's
//! *inbox*, and raises the unread count in his *row* of the group. Bob's phone reads the inbox
//! after its *cursor*, the last entry that it has acknowledged. When Bob reads the message, the
//! inbox gets another entry, so his laptop clears its count, too.
//!
//! All of this is in the user's slot. The conversation may be in another shard, so a delivery
//! carries all that it needs.
//!
//! # Invariants
//! - The entries `expired_through + 1 ..= inbox_head` exist without gaps.
//! - A user gets each entry of a conversation once, in the order of `seq`.
//! - `row.unread` is the number of countable entries that other users sent, that were delivered
//!   after `read_seq`, and that were neither deleted nor hidden since.
//!
//! # Files
//! - `records.rs`: inbox entries, rows, drafts and cursors.
//! - `commands.rs`: deliveries, read positions, cursors, and the user's state of a conversation.
//! - `apply/`: `deliveries` takes entries of timelines, `entries` appends to the inbox, and
//!   `unread` counts. `conversation_state` stores the user's own changes. `expiry` deletes old
//!   inbox entries, and `rewind` those that their conversation has lost.
//! - `read/`: `entries` reads the inbox, `conversation_rows` the list, and `user_rows` keeps a list
//!   in memory.
//! - [`conversation_state`]: the read position, pin, mute and draft, and changes to them.
//! - [`pages`]: the stored form of an inbox.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod conversation_state;
pub mod pages;
pub(crate) mod read;
pub(crate) mod records;
