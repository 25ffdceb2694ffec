//! Threads: the replies to one message
//! (`docs/internals/decisions/0138-threads-are-small-groups.md`).
//!
//! Ann's message is entry 42 of the group `hikers`. Bob replies to it, which begins the
//! conversation `thread:42,hikers`. The group is the thread's *parent*, and Ann's message is its
//! *root*. Ann and Bob are now members of the thread, so later replies reach their inboxes. Carol
//! is in the group, too. She can read the thread, but joins it only when she replies or a reply
//! mentions her.
//!
//! In posts and channels strangers meet, so a mention there makes no member. It makes a *guest*, who gets
//! only the replies that mention them, for [`GUEST_KEPT_MS`]. So does a mention in a full thread.
//!
//! A thread is in the slot of its parent. So one shard knows who may read it, and one command
//! stores a reply and the summary under its root.
//!
//! # Invariants
//! - Access and rules are read from the parent each time. A thread's own members only decide whose
//!   inboxes get the replies.
//! - The summary of a root that is not trimmed counts exactly the stored replies that are neither
//!   deleted nor withheld.
//! - Until a thread ends, `head.member_count` is one more than its members.
//!
//! # Files
//! - `records.rs`: what a parent stores about its threads.
//! - `commands.rs`: the beginning of a thread whose root is offloaded. A reply is an ordinary send.
//! - `apply/`: `replies` updates the summary, and `members` adds members and guests. After a change of the parent,
//!   `triggers` sets a timer, and `timers` updates the threads. `rows` removes quiet threads from
//!   conversation lists.
//! - `read/`: `inherited` adds what a thread takes from its parent, and `recipients` selects the
//!   inboxes.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

/// The maximum number of members of a thread. Further users reply without joining. Those
/// whom the first reply addresses join anyway.
pub const THREAD_MEMBERS_MAX: u32 = 500;
/// How long a user stays a guest after their last mention, in milliseconds. Their row ends within a day
/// after that, also if it is unread.
pub const GUEST_KEPT_MS: i64 = ROW_KEPT_MS;
/// How long the row of a thread that its user has left keeps a level of notifications, in milliseconds.
pub const LEVEL_KEPT_MS: i64 = 12 * ROW_KEPT_MS;
/// The maximum number of users in the summary of a thread.
pub const REPLIERS_MAX: usize = 5;
/// How long the row of a thread stays in the list after the last reply, in milliseconds. It stays
/// stored for the same time again, so that devices learn of its end.
pub const ROW_KEPT_MS: i64 = 30 * 24 * 60 * 60 * 1000;
