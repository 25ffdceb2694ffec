//! The records of reactions, pins and revisions. They stay in the state when their message is
//! offloaded.
//!
//! A *revision* is the number of a change in its conversation, by which devices fetch what they
//! have missed. An *offloaded* message has moved to an object store, and a reaction need not fetch
//! it. A *root* is a message with a thread of replies.

use carillon_codec::{Decode, Encode};

use crate::ids::{Seq, TimestampMs, UserId};
use crate::records::ThreadSummary;
use crate::timeline::annotations::{Reaction, Revision};

/// The annotations of a message. The record exists from the first change until the deletion. A
/// deleted root keeps it, for its thread.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct MessageAnnotations {
    /// The last change of the message, which may be an edit.
    pub revision: Revision,
    /// The last change of the message's own record. Readers compare it with the record that they
    /// have read before.
    #[codec(default)]
    pub record_revision: Revision,
    /// The message is pinned.
    pub pinned: bool,
    /// The reactions in the order of their first use, each with its number of members.
    pub reactions: Vec<(Reaction, u32)>,
    /// The replies to the message; none before the first one.
    pub thread: Option<ThreadSummary>,
}

/// The reactions of one member to a message. A page reads it once for each message, whatever the
/// number of different reactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct OwnReactions {
    /// The reactions in the order in which the member added them. The record exists while there is
    /// one.
    pub reactions: Vec<Reaction>,
}

/// An annotation by a member: a reaction or a pin.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AnnotationRecord {
    /// The member.
    pub by: UserId,
    /// When it was added.
    pub at: TimestampMs,
}

/// The last change of a message, under the key of its revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RevisionRecord {
    /// The message.
    pub seq: Seq,
}
