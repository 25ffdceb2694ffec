//! Recovery of shards that lost quorum, from one surviving replica.
//!
//! The survivor may lack acknowledged writes, so a recovery is a **rewind** of the cluster's
//! history. These writes may include references to uploaded files. So a pass over all slots
//! rebuilds the references, and no file is deleted for lack of one meanwhile.
//!
//! The recoveries are part of [`MetaState`](super::MetaState). An operator names the surviving replica. The command
//! gives it a new id, under which it alone forms the shard's new Raft group. A [`Recovery`] is
//! stored until this group has a leader. The survivor's node does the work when it sees the new
//! map.
//!
//! Invariants: a shard has at most one recovery, and no move at the same time; the ids of the lost
//! replicas and the survivor's old id are never used again, so messages from them belong to no
//! group; the other surviving replicas are retained until the new group has a leader.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{Replica, ShardId, Slot, TimestampMs};

/// A running recovery of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Recovery {
    /// The shard.
    pub shard_id: ShardId,
    /// The surviving replica, with its old id.
    pub from: Replica,
    /// The same replica, with its new id.
    pub to: Replica,
    /// The other surviving replicas. Their nodes retain them until the new group has a leader.
    pub others: Vec<Replica>,
    /// When the recovery was requested.
    pub started_at: TimestampMs,
}

/// Stores the progress of the rebuild of file references that follows a rewind.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceReferenceRebuild {
    /// The rewind for which the work was done. After a later one the command changes nothing.
    pub rewound_at: TimestampMs,
    /// The first slot that remains; none if the rebuild is complete.
    pub next: Option<Slot>,
}
