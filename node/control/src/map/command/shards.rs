//! The commands about shards: moves of their replicas, splits, merges and recoveries.
//!
//! Each of these takes several steps, and a command records one step in the **meta group**, the
//! Raft group with the shard map. The controller does the work between them, so a new leader can
//! continue it.
//!
//! A shard has a range of **slots**, the hash values of ids; its right neighbour has the next
//! range. The map's **epoch** grows with each change. A **configuration** identifies the members of
//! a shard's Raft group by a log position. A **prepared** shard has stopped its writes for a merge.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{Epoch, LogPosition, NodeId, ReplicaId, ShardId, Slot, TimestampMs};
use carillon_types::merge::MergeId;

use crate::map::merges::MergeReason;
use crate::map::moves::{MoveId, MoveReason};
use crate::map::splits::SplitReason;

/// Sets the preferred leaders of shards: all of the list, or none if one entry is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SetPreferredLeaders {
    /// Shards, each with a node that has a replica of it.
    pub leaders: Vec<(ShardId, NodeId)>,
}

/// Starts a move of a replica.
/// Without `from` it only adds a replica, and without `to` it only removes one. The new replica
/// first catches up as a *learner*, which has no vote.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StartMove {
    /// The shard.
    pub shard_id: ShardId,
    /// The node that gets a replica.
    pub to: Option<NodeId>,
    /// The node that loses its replica.
    pub from: Option<NodeId>,
    /// The preferred leader of the shard after the move.
    pub preferred_leader: NodeId,
    /// The reason for the move.
    pub reason: MoveReason,
    /// The epoch of the map for which the move was planned. If the map has changed since, the
    /// command is rejected.
    pub epoch: Epoch,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Starts the change of voters, because the new replica has caught up.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BeginVoterChange {
    /// The move.
    pub move_id: MoveId,
    /// The current configuration of the Raft group. The voters may be changed only from this one.
    pub config: LogPosition,
}

/// Returns a move to the step before the change of voters. Needed when the group has a new
/// configuration that still has the old voters, so that the change can no longer start from the
/// recorded one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RestartVoterChange {
    /// The move.
    pub move_id: MoveId,
    /// The configuration that [`BeginVoterChange`] recorded.
    pub config: LogPosition,
}

/// Cancels a move whose new replica is still catching up.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CancelMove {
    /// The move.
    pub move_id: MoveId,
}

/// Updates the map after the group has its new voters.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishMove {
    /// The move.
    pub move_id: MoveId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Removes a cancelled move after its learner was removed from the group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishMoveCancel {
    /// The move.
    pub move_id: MoveId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Starts a split of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StartSplit {
    /// The shard.
    pub shard_id: ShardId,
    /// The first slot of the new shard.
    pub slot: Slot,
    /// The reason for the split.
    pub reason: SplitReason,
    /// The epoch of the map for which the split was planned. If the map has changed since, the
    /// command is rejected. None for requests by operators, which do not depend on the map's
    /// version.
    pub epoch: Option<Epoch>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Adds the new shard to the map, after the old shard was split and the new one has a leader.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishSplit {
    /// The new shard.
    pub new_shard_id: ShardId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Starts a merge of the shard's right neighbour into the shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StartMerge {
    /// The left shard, which remains.
    pub shard_id: ShardId,
    /// The right neighbour. Naming it makes a repeated request safe: once the neighbour was taken
    /// over, the command has no effect on the next one.
    pub absorbed_shard_id: ShardId,
    /// The reason for the merge.
    pub reason: MergeReason,
    /// The epoch of the map for which the merge was planned. If the map has changed since, the
    /// command is rejected. None for requests by operators, which do not depend on the map's
    /// version.
    pub epoch: Option<Epoch>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Lets the right shard be prepared, because both shards are on the same nodes.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PrepareMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Commits the merge of the right shard into the left one, because all replicas of the right one
/// have persisted their prepared state. The merge can no longer be cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CommitMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Cancels a merge that is not being committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CancelMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Removes a cancelled merge after its right shard was released.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishMergeCancel {
    /// The merge.
    pub merge_id: MergeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Updates the map after the neighbour was merged into the shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Recovers a shard from one replica, because a majority of its replicas is on lost nodes. Changes
/// that only the lost replicas had are lost.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecoverShard {
    /// The shard.
    pub shard_id: ShardId,
    /// The surviving replica to recover from.
    pub survivor: ReplicaId,
    /// The end of its log, for the event list.
    pub last: LogPosition,
    /// The survivor's last slot, if it differs from the shard's in the map. The survivor has then
    /// missed splits and still has their slots, so the recovery removes their shards from the map.
    pub other_last_slot: Option<Slot>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Ends a recovery, because the shard's new group has a leader.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishRecovery {
    /// The shard.
    pub shard_id: ShardId,
    /// The new id of the surviving replica.
    pub replica_id: ReplicaId,
    /// The proposer's clock.
    pub at: TimestampMs,
}
