//! The elements of a plan. Owns no state.
//!
//! The planner only returns these values, and the leader of the meta group executes them. A step
//! may run twice, late or never, because the next plan starts again from what it observes. A
//! **configuration** is a Raft group's set of members, named by the log position that set it.
//!
//! It is **joint** during a change of the voters, while both the old and the new ones must agree. A
//! **learner** gets the log and does not vote. The **meta group** is the Raft group with the shard
//! map. A shard that is **prepared** for a merge accepts no changes, so its clients wait.

use carillon_types::ids::{LogPosition, NodeId, Replica, ShardId, TimestampMs};
use carillon_types::merge::MergeId;

use super::Forecast;
use crate::map::{MetaCommand, MetaState};

/// A step of a plan.
///
/// The leader of the group executes a step that names a `config`. It does so only if the last
/// configuration in its log is this one, committed and not joint. No other such step can run
/// between this check and the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose a command to the meta group.
    Propose(MetaCommand),
    /// Adds a new replica to the shard's group as a learner, which then receives the state and the
    /// log.
    AddLearner {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The new replica.
        replica: Replica,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
    /// Changes the voters of the shard's group. Former voters are removed from the group. New
    /// voters must be learners already.
    ChangeVoters {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// All new voters.
        voters: Vec<Replica>,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
    /// Removes a learner from the shard's group. Never removes a voter.
    RemoveLearner {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The learner.
        replica: Replica,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
    /// Makes the shard's group apply its split. The group does it only once, however often it is
    /// told.
    Split {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The new shard.
        new_shard_id: ShardId,
    },
    /// Prepares the shard for a merge. The reply means that it is prepared.
    PrepareMerge {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The merge.
        merge_id: MergeId,
    },
    /// Makes all nodes of a prepared shard persist its state. The reply means that it is on disk.
    PersistPreparedMerge {
        /// The shard.
        shard_id: ShardId,
        /// The nodes of its replicas.
        nodes: Vec<NodeId>,
        /// The merge.
        merge_id: MergeId,
    },
    /// Rolls back the merge for which the shard is prepared.
    RollbackMerge {
        /// The shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The merge.
        merge_id: MergeId,
    },
    /// Merges the right neighbour, which all its nodes have persisted, into the shard.
    CommitMerge {
        /// The left shard.
        shard_id: ShardId,
        /// The node of its leader.
        leader: NodeId,
        /// The merge.
        merge_id: MergeId,
    },
    /// Transfers the leadership of a shard, or of the meta group if the shard is
    /// [`META_SHARD`](crate::map::META_SHARD).
    TransferLeader {
        /// The shard.
        shard_id: ShardId,
        /// The node of the current leader.
        from: NodeId,
        /// The node of the new leader.
        to: NodeId,
    },
    /// Adds a node to the meta group as a learner, which then receives the state and the log.
    MetaAddLearner {
        /// The node.
        node_id: NodeId,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
    /// Changes the voters of the meta group. Former voters stay as learners.
    MetaChangeVoters {
        /// All new voters.
        voters: Vec<NodeId>,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
    /// Removes a learner from the meta group.
    MetaRemoveLearner {
        /// The node.
        node_id: NodeId,
        /// The configuration for which the step was planned.
        config: LogPosition,
    },
}

impl Step {
    /// Whether the step belongs to a merge, for which clients may be waiting.
    /// Such a step has its own timeout, and the controller plans again at once after its success.
    pub fn is_merge_step(&self) -> bool {
        matches!(
            self,
            Step::PrepareMerge { .. }
                | Step::PersistPreparedMerge { .. }
                | Step::RollbackMerge { .. }
                | Step::CommitMerge { .. }
        )
    }
}

/// The steps to take now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, in order. Each may fail.
    pub steps: Vec<Step>,
    /// Why the plan has no further steps, as human-readable texts.
    pub blockers: Vec<Blocker>,
    /// The work that is still needed, including the work that is running.
    pub remaining: Forecast,
    /// When the upgrade to the next cluster version is due; none if it is not scheduled.
    pub finalize_upgrade_at: Option<TimestampMs>,
}

impl Plan {
    /// Whether the placement meets all settings and rules, and nothing is left to do. `state` is
    /// the one for which the plan was made.
    pub fn is_converged(&self, state: &MetaState) -> bool {
        state.moves.is_empty()
            && self.steps.is_empty()
            && !self.remaining.has_work()
            && self.remaining.unmet.is_empty()
    }
}

/// Something that prevents a further step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The affected node.
    pub node_id: Option<NodeId>,
    /// The affected shard.
    pub shard_id: Option<ShardId>,
    /// What the plan waits for, and what an operator can do about it.
    pub text: String,
}
