//! The work that the controller has to do until the placement meets the settings and the rules, and
//! what it cannot meet. Owns no state.
//!
//! The status of the cluster and a dry run show a [`Forecast`] to operators. The controller does
//! not execute it: each plan decides again. A **move** copies a replica of a shard to a node,
//! removes one, or does both.

use std::collections::BTreeMap;

use carillon_types::ids::{NodeId, ShardId, Slot};

use super::SPLIT_PAUSE_MS;
use crate::map::{ClusterSettings, MoveReason, SplitReason};

/// The allowance for a move without its data, and for a split or a merge, in seconds.
const STEP_S: u64 = 1;

/// The changes of the placement that are expected, each kind in its order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The splits.
    pub splits: Vec<PlannedSplit>,
    /// The merges.
    pub merges: Vec<PlannedMerge>,
    /// The replicas to copy, to remove, or both.
    pub moves: Vec<PlannedMove>,
    /// The shards that get another leader.
    pub leaders: Vec<PlannedLeader>,
    /// What the cluster cannot meet even with these changes.
    pub unmet: Vec<UnmetGoal>,
    /// Human-readable: where the placement differs from the settings for a good reason.
    pub notes: Vec<String>,
    /// Why rebalancing is paused; none if it is not.
    pub rebalancing_paused: Option<String>,
}

/// An expected split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedSplit {
    /// The shard.
    pub shard_id: ShardId,
    /// The first slot of the new shard.
    pub slot: Slot,
    /// The reason for the split.
    pub reason: SplitReason,
}

/// An expected merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMerge {
    /// The left shard, which remains.
    pub shard_id: ShardId,
    /// Its right neighbour.
    pub absorbed_shard_id: ShardId,
}

/// An expected move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// The shard.
    pub shard_id: ShardId,
    /// The node that loses its replica.
    pub from: Option<NodeId>,
    /// The node that gets a replica.
    pub to: Option<NodeId>,
    /// The reason for the move.
    pub reason: MoveReason,
    /// The size of the copy, in bytes; 0 if a replica is only removed.
    pub bytes: u64,
    /// The node that sends the copy: the shard's leader.
    pub sender: Option<NodeId>,
}

/// An expected change of a shard's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedLeader {
    /// The shard.
    pub shard_id: ShardId,
    /// The node of its leader; none if it has no leader.
    pub from: Option<NodeId>,
    /// The node of its next leader.
    pub to: NodeId,
}

/// A setting or a rule that the cluster cannot meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmetGoal {
    /// The name of the rule; none for a setting.
    pub rule: Option<String>,
    /// The shard of the rule, or the one that lacks replicas.
    pub shard_id: Option<ShardId>,
    /// Human-readable: why, and what to do.
    pub reason: String,
}

impl Forecast {
    /// Whether anything will change.
    pub fn has_work(&self) -> bool {
        self.splits.len() + self.merges.len() + self.moves.len() + self.leaders.len() > 0
    }

    /// The size of all copies, in bytes.
    pub fn bytes(&self) -> u64 {
        let sizes = self.moves.iter().map(|planned| planned.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    /// An estimate of the duration in seconds, if only the limits of the settings slow the work.
    pub fn duration_s(&self, settings: &ClusterSettings) -> u64 {
        let mut sent_bytes: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
        let mut moves_of: BTreeMap<NodeId, u64> = BTreeMap::new();
        for planned in &self.moves {
            let sent = sent_bytes.entry(planned.sender).or_default();
            *sent = sent.saturating_add(planned.bytes);
            for node in planned.from.into_iter().chain(planned.to) {
                *moves_of.entry(node).or_default() += 1;
            }
        }

        // Copying is limited by the node that sends most, and by the number of concurrent moves.
        // The rate limit is for each sender. Valid settings allow at least one move at a time.
        let at_once = u64::from(settings.concurrent_moves_max);
        let busiest_bytes = sent_bytes.into_values().max().unwrap_or(0);
        let copying_s = busiest_bytes
            .max(self.bytes() / at_once)
            .div_ceil(settings.snapshot_bytes_per_s_max());

        // Besides the copying, each round of concurrent moves takes one step. So does each split
        // and each merge. All changes of leaders together count as one.
        let busiest_moves = moves_of.into_values().max().unwrap_or(0);
        let rounds = busiest_moves
            .div_ceil(u64::from(settings.concurrent_moves_per_node_max))
            .max((self.moves.len() as u64).div_ceil(at_once));
        let others = self.splits.len() + self.merges.len() + self.leaders.len().min(1);

        // Splits for size or load have a pause between them, so that the load averages catch up.
        let overfull = self
            .splits
            .iter()
            .filter(|split| split.reason.is_overfull());
        let pauses = overfull.count().saturating_sub(1) as u64;
        copying_s + (rounds + others as u64) * STEP_S + pauses * (SPLIT_PAUSE_MS / 1_000) as u64
    }
}
