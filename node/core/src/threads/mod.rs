//! Threads: the replies to one message (`docs/internals/decisions/0138-threads-are-small-groups.md`).
//!
//! A thread is the conversation `thread:<root>,<parent>`, in the slot of its parent. So one shard
//! knows who may read it, and one command stores a reply and the summary under its root.
//!
//! Access and rules are read from the parent each time. A thread's own members only decide whose
//! inboxes get the replies.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

/// The maximum number of members of a thread. Further users reply without joining.
pub const THREAD_MEMBERS_MAX: u32 = 500;
/// The maximum number of users in the summary of a thread.
pub const REPLIERS_MAX: usize = 5;
/// How long the row of a thread stays in the list after the last reply, in milliseconds. It stays
/// stored for the same time again, so that devices learn of its end.
pub const ROW_KEPT_MS: i64 = 30 * 24 * 60 * 60 * 1000;
