//! Moves of replicas between nodes. Each step of a move is replicated before it is carried out, so
//! a new leader of the meta group can continue the move.
//!
//! The **meta group** is the Raft group that stores the shard map, and the **controller** runs on
//! its leader. A **learner** gets the log, but does not vote. A **standby** is a cluster that
//! replays the log archive of another one.
//!
//! A **configuration** identifies the members of a Raft group by the log position that set them.
//! The controller's request to change the voters may arrive late, and the group rejects it in any
//! other configuration.
//!
//! The moves are part of [`MetaState`](super::MetaState). A move goes from `CatchingUp` to `ChangingVoters` and then
//! finishes, or from `CatchingUp` to `Cancelling` and then ends. `ChangingVoters` names the only
//! configuration of the Raft group from which the voters may be changed. If the group has another
//! configuration that still has the old voters, no change of voters can be in progress, and the
//! move may return to `CatchingUp`.
//!
//! Invariants: a shard has at most one move; all move ids are smaller than `next_move_id` and never
//! reused; the replicas of a shard are on different nodes, also after the move; a move that only
//! removes a replica leaves at least the replication factor of its start, or a majority of that
//! before a merge of a standby.

use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{LogPosition, NodeId, Replica, ShardId, TimestampMs};

use super::ShardDescriptor;

/// The id of a move. Never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct MoveId(pub u64);

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A running change of a shard's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Move {
    /// The move id.
    pub move_id: MoveId,
    /// The shard.
    pub shard_id: ShardId,
    /// The replica to add.
    pub add: Option<Replica>,
    /// The replica to remove.
    pub remove: Option<Replica>,
    /// The preferred leader of the shard after the move.
    pub preferred_leader: NodeId,
    /// The current step.
    pub step: MoveStep,
    /// The reason for the move.
    pub reason: MoveReason,
    /// When it was started.
    pub started_at: TimestampMs,
}

/// The step of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum MoveStep {
    /// The new replica is a learner and receives the shard's state.
    #[codec(tag = 1)]
    CatchingUp,
    /// The voters are being changed. The group may already have the new ones, so the move can no
    /// longer be cancelled.
    #[codec(tag = 2)]
    ChangingVoters {
        /// The only configuration from which the change may start.
        config: LogPosition,
    },
    /// The learner is being removed.
    #[codec(tag = 3)]
    Cancelling,
}

impl fmt::Display for MoveStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MoveStep::CatchingUp => "catching up",
            MoveStep::ChangingVoters { .. } => "changing voters",
            MoveStep::Cancelling => "being cancelled",
        })
    }
}

/// The reason for a move. The controller starts its moves in this order.
/// It compares reasons, so the order of the variants matters: a smaller one is more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum MoveReason {
    /// The node of the old replica is lost.
    Repair = 1,
    /// The node of the old replica is being decommissioned.
    Drain = 2,
    /// The replication factor has changed.
    ReplicationFactor = 3,
    /// A placement rule requires it.
    Rule = 4,
    /// The shard has no replica in the first of the preferred leader zones.
    LeaderZone = 5,
    /// Another node has more free capacity.
    Rebalance = 6,
    /// An operator requested it.
    Requested = 7,
    /// The shard will be merged with a shard on the target node. Or a standby moves it off an
    /// unreachable node, because a merge needs all replicas.
    Merge = 8,
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MoveReason::Repair => "repair",
            MoveReason::Drain => "drain",
            MoveReason::ReplicationFactor => "replication factor",
            MoveReason::Rule => "rule",
            MoveReason::LeaderZone => "leader zone",
            MoveReason::Rebalance => "rebalance",
            MoveReason::Requested => "requested",
            MoveReason::Merge => "merge",
        })
    }
}

impl Move {
    /// Whether the node takes part in the move.
    pub fn names(&self, node_id: NodeId) -> bool {
        let mut replicas = self.add.iter().chain(&self.remove);
        replicas.any(|replica| replica.node_id == node_id) || self.preferred_leader == node_id
    }

    /// The replicas of the shard after the move.
    pub fn replicas_after(&self, shard: &ShardDescriptor) -> Vec<Replica> {
        let replicas = shard.replicas.iter().copied();
        let retained = replicas.filter(|replica| Some(*replica) != self.remove);
        retained.chain(self.add).collect()
    }

    /// False if the move is being cancelled.
    pub fn is_active(&self) -> bool {
        self.step != MoveStep::Cancelling
    }
}
