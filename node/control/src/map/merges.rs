//! Merges of a shard's right neighbour into the shard, on the same nodes and without copying data.
//!
//! A shard has a range of **slots**, the hash values of ids, and its right neighbour has the next
//! range. Keys begin with their slot, and the shards of a node share one store. So a merge only
//! changes which shard owns the keys.
//!
//! A merge has three steps. `Colocating`: the right shard's replicas move to the left shard's
//! nodes. `Preparing`: the right shard stops accepting changes, and its replicas persist their
//! state. `Committing`: the data goes to the left shard, which cannot be undone. If the right
//! shard cannot be prepared soon, the merge is cancelled (`RollingBack`), so that clients do not
//! wait.
//!
//! The merges are part of the meta group's state. Invariants: shards in a merge are not split, and
//! move only to be colocated; from `Preparing` to `Committing`, both shards have the replicas of
//! the map, on the same nodes; merge ids are never reused.
//!
//! The numbers of the steps and reasons are stored in that state, so they must not change.

use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{ShardId, TimestampMs};
use carillon_types::merge::MergeId;
use thiserror::Error;

/// The maximum number of concurrent merges. Clients of a prepared shard have to wait.
pub const MERGES_MAX: usize = 1;

/// A merge of a shard with its right neighbour.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Merge {
    /// The merge id.
    pub merge_id: MergeId,
    /// The left shard, which remains.
    pub shard_id: ShardId,
    /// The right neighbour, which is removed.
    pub absorbed_shard_id: ShardId,
    /// The current step.
    pub step: MergeStep,
    /// The reason for the merge.
    pub reason: MergeReason,
    /// When the merge started, by the proposer's clock.
    pub started_at: TimestampMs,
    /// When the current step started.
    pub step_since: TimestampMs,
}

/// The step of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum MergeStep {
    /// The right shard's replicas move to the left one's nodes.
    Colocating = 1,
    /// The right shard is being prepared on all its nodes.
    Preparing = 2,
    /// The right shard is prepared on all its nodes, and the left one takes it over. This cannot be
    /// cancelled.
    Committing = 3,
    /// The merge was cancelled, and the right shard is being released.
    RollingBack = 4,
}

/// The reason for a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum MergeReason {
    /// An operator requested it.
    Requested = 1,
    /// The cluster has more shards than `shards_min`, and both are small.
    Small = 2,
    /// This cluster is a standby, and the cluster whose logs it replays has merged them.
    Source = 9,
}

impl fmt::Display for MergeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MergeStep::Colocating => "colocating",
            MergeStep::Preparing => "preparing",
            MergeStep::Committing => "committing",
            MergeStep::RollingBack => "rolling back",
        })
    }
}

impl fmt::Display for MergeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MergeReason::Requested => "requested",
            MergeReason::Small => "small",
            MergeReason::Source => "as in the source",
        })
    }
}

/// Why a merge was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Decode, Encode)]
pub enum MergeError {
    /// One of the shards is already part of a merge.
    #[error(
        "shard {absorbed_shard_id} is being merged into shard {shard_id}; wait until that is done"
    )]
    #[codec(tag = 1)]
    Running {
        /// The left shard.
        shard_id: ShardId,
        /// The right shard.
        absorbed_shard_id: ShardId,
    },
    /// The shard has the last slots, so it has no right neighbour.
    #[error(
        "shard {shard_id} has the last slots and no right neighbour; name its left neighbour, which takes it over"
    )]
    #[codec(tag = 2)]
    NoNeighbour {
        /// The shard.
        shard_id: ShardId,
    },
    /// The two shards are not neighbours.
    #[error(
        "the slots of shard {absorbed_shard_id} do not follow those of shard {shard_id}; merge only neighbours"
    )]
    #[codec(tag = 3)]
    NotNeighbours {
        /// The left shard.
        shard_id: ShardId,
        /// The right shard.
        absorbed_shard_id: ShardId,
    },
    /// Too many merges are running.
    #[error("{max} merges are running, the maximum; wait until one ends")]
    #[codec(tag = 4)]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The two shards are not on the same nodes.
    #[error(
        "the shards of merge {merge_id} are not on the same nodes yet; wait until they are moved"
    )]
    #[codec(tag = 5)]
    NotColocated {
        /// The merge.
        merge_id: MergeId,
    },
    /// The merge can no longer be cancelled.
    #[error("merge {merge_id} can no longer be cancelled; it is almost finished")]
    #[codec(tag = 6)]
    AlreadyCommitting {
        /// The merge.
        merge_id: MergeId,
    },
    /// The merge is at a step that does not allow the command.
    #[error("merge {merge_id} is {step}, which does not allow this")]
    #[codec(tag = 7)]
    WrongStep {
        /// The merge.
        merge_id: MergeId,
        /// The current step.
        step: MergeStep,
    },
    /// A placement rule would split the merged shard again.
    #[error(
        "a placement rule keeps shards {shard_id} and {absorbed_shard_id} apart; list the rules with `carillon admin rules`"
    )]
    #[codec(tag = 8)]
    SeparatedByRule {
        /// The left shard.
        shard_id: ShardId,
        /// The right shard.
        absorbed_shard_id: ShardId,
    },
    /// The shards have different numbers of replicas.
    #[error(
        "shards {shard_id} and {absorbed_shard_id} have different numbers of replicas; wait until both have the replication factor"
    )]
    #[codec(tag = 9)]
    ReplicaCountsDiffer {
        /// The left shard.
        shard_id: ShardId,
        /// The right shard.
        absorbed_shard_id: ShardId,
    },
}

impl Merge {
    /// The error for a command that must wait for this merge.
    pub(super) fn running(&self) -> MergeError {
        MergeError::Running {
            shard_id: self.shard_id,
            absorbed_shard_id: self.absorbed_shard_id,
        }
    }
}
