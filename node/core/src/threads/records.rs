//! The records that a conversation has of its threads.
//!
//! A thread has the replies to one message, its *root*. The root's conversation is the thread's *parent*.
//!
//! A *withheld* reply is from a sender with a shadow block, and only that sender sees it. A
//! *trimmed* one was deleted by the retention.

use carillon_codec::{Decode, Encode};

use crate::ids::{Seq, TimestampMs, UserId};

/// A thread, under the position of its root. It exists until the thread ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ThreadRecord {
    /// The root's sender, who joins with the first reply; none: not read yet, or no longer needed.
    pub root_sender: Option<UserId>,
    /// The thread has had a reply that was not withheld.
    pub has_replies: bool,
}

/// A user whom a post or a reply has mentioned, and who is no member of the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct GuestRecord {
    /// When the user stops being a guest.
    pub ends_at: TimestampMs,
}

/// Says that a user is a member or a guest of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct JoinedThread {
    /// The entry with which the user had joined the parent group; 0 for other parents. A user who
    /// has left and returned has another one, and is no member of the thread.
    pub parent_joined_seq: Seq,
}

/// What a root shows of its replies. Deleted, trimmed and withheld replies do not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ThreadSummary {
    /// The number of replies.
    pub reply_count: u32,
    /// When the newest one was sent; 0: there is none.
    pub last_reply_at: TimestampMs,
    /// The last [`crate::threads::REPLIERS_MAX`] users who have replied, newest first.
    pub repliers: Vec<UserId>,
}
