//! Makes the controller's choices on a copy of the cluster in which each step succeeds at once, and
//! records them as a [`Forecast`].
//!
//! A dry run uses [`Simulation::run`], which also calls the solver. The remaining work of a plan
//! uses only `make_moves` and `reshape`, which makes all splits and merges. In a merge, the left
//! shard absorbs its right neighbour.
//!
//! A [`Simulation`] owns its copy. It chooses nothing itself: the planner names each split, merge
//! and move, and the commands of the meta group change the shards.

use carillon_types::ids::{NodeId, Replica, ReplicaId, ShardId, SlotRange};

use super::desired::{DesiredMove, DesiredPlacement};
use super::forecast::{Forecast, PlannedMerge, PlannedMove, PlannedSplit};
use super::{ClusterObservation, Planner, ShardObservation};
use crate::map::{
    CommitMerge, FinishMerge, FinishSplit, Merge, MergeReason, MergeStep, MetaCommand, MetaReply,
    MetaState, MoveReason, PrepareMerge, Split, StartMerge, StartSplit, apply_meta,
};

/// The maximum number of splits and merges in a forecast. Each one examines all shards.
const RESHAPES_MAX: usize = 512;
/// The maximum number of rounds of splits, moves and merges in a forecast. One places the shards
/// before the merges, one after them, and the others make the moves that remain.
const PLACEMENTS_MAX: usize = 4;

impl PlannedMove {
    pub(super) fn new(desired_move: &DesiredMove, observed: &ClusterObservation) -> Self {
        let shard = observed.shards.get(&desired_move.shard_id);
        let copied = shard.filter(|_| desired_move.to.is_some());
        PlannedMove {
            shard_id: desired_move.shard_id,
            from: desired_move.from,
            to: desired_move.to,
            reason: desired_move.reason,
            bytes: copied.map_or(0, |shard| shard.size_bytes),
            sender: shard.map(|shard| shard.leader),
        }
    }
}

pub(super) struct Simulation {
    state: MetaState,
    observed: ClusterObservation,
    pub(super) forecast: Forecast,
}

impl Simulation {
    /// Starts from a cluster, without its running moves and recoveries: they would make the
    /// commands reject splits and merges. The caller passes these moves to `make_moves`.
    pub(super) fn new(mut state: MetaState, observed: ClusterObservation) -> Self {
        state.moves.clear();
        state.recoveries.clear();
        Simulation {
            state,
            observed,
            forecast: Forecast::default(),
        }
    }

    /// All work that a cluster has to do.
    pub(super) fn run(state: MetaState, observed: ClusterObservation) -> Forecast {
        let planner = Planner::new(&state, &observed);
        let mut running = planner.running_moves();
        running.retain(|one| !planner.cancels_move(one.shard_id));
        let mut simulation = Simulation::new(state, observed);
        simulation.make_moves(&running);
        simulation.finish_running();

        // As in a plan, splits come first, and optional moves wait until no merge remains.
        let mut desired = DesiredPlacement::default();
        for _ in 0..PLACEMENTS_MAX {
            simulation.make_splits();
            let planner = simulation.planner();
            desired = planner.desired_placement();
            let merges = matches!(planner.next_merge(), Ok(Some(_)));
            let rebalances = planner.state.settings.rebalance;
            desired.moves.retain(|one| match one.reason {
                MoveReason::Rule | MoveReason::LeaderZone => !merges,
                MoveReason::Rebalance => !merges && rebalances,
                _ => true,
            });
            let moves = planner.would_move(&desired);
            if moves {
                simulation.make_moves(&desired.moves);
            }
            // The merges come first in this condition, because they must also run after moves.
            if !simulation.make_merges() && !moves {
                break;
            }
        }

        let mut forecast = std::mem::take(&mut simulation.forecast);
        let planner = simulation.planner();
        forecast.leaders = planner.leader_changes(Some(&planner.even_leaders()));
        planner.explain(&desired, &mut forecast);
        forecast
    }

    fn planner(&self) -> Planner<'_> {
        Planner::new(&self.state, &self.observed)
    }

    /// Applies a command. False if it is rejected.
    fn apply(&mut self, command: impl Into<MetaCommand>) -> bool {
        let reply = apply_meta(&mut self.state, command.into());
        !matches!(reply, MetaReply::Rejected(_))
    }

    pub(super) fn make_moves(&mut self, moves: &[DesiredMove]) {
        for desired_move in moves {
            let planned = PlannedMove::new(desired_move, &self.observed);
            self.forecast.moves.push(planned);
            self.relocate(planned.shard_id, planned.from, planned.to);
        }
    }

    /// Moves a replica directly in the map, without the steps of a move, and updates the free
    /// space.
    fn relocate(&mut self, shard_id: ShardId, from: Option<NodeId>, to: Option<NodeId>) {
        let replica_id = self.state.next_replica_id;
        self.state.next_replica_id = ReplicaId(replica_id.0 + 1);
        let mut shards = self.state.map.shards.iter_mut();
        let Some(shard) = shards.find(|shard| shard.shard_id == shard_id) else {
            return;
        };
        shard.replicas.retain(|old| Some(old.node_id) != from);
        shard.replicas.extend(to.map(|node_id| Replica {
            replica_id,
            node_id,
        }));
        // The preferred leader must have a replica. `run` chooses the final leaders at its end.
        if from == Some(shard.preferred_leader)
            && let Some(newest) = shard.replicas.last()
        {
            shard.preferred_leader = newest.node_id;
        }

        let observed = self.observed.shards.get(&shard_id);
        let size_bytes = observed.map_or(0, |shard| shard.size_bytes);
        if let Some(free) = self.disk_free_bytes(from) {
            *free = free.saturating_add(size_bytes);
        }
        if let Some(free) = self.disk_free_bytes(to) {
            *free = free.saturating_sub(size_bytes);
        }
    }

    fn disk_free_bytes(&mut self, node: Option<NodeId>) -> Option<&mut u64> {
        let observed = self.observed.nodes.get_mut(&node?)?;
        observed.disk_free_bytes.as_mut()
    }

    /// Makes all splits and merges, the running ones first.
    pub(super) fn reshape(&mut self) {
        self.finish_running();
        self.make_splits();
        self.make_merges();
    }

    /// Finishes the running splits and merges. A merge that is being rolled back just ends.
    fn finish_running(&mut self) {
        self.state
            .merges
            .retain(|_, merge| merge.step != MergeStep::RollingBack);
        for split in self.state.splits.clone().into_values() {
            self.finish_split(&split);
        }
        for merge in self.state.merges.clone().into_values() {
            self.finish_merge(&merge);
        }
    }

    /// Whether the forecast may have another split or merge. If not, it says so.
    fn may_reshape(&mut self) -> bool {
        let forecast = &mut self.forecast;
        let is_full = forecast.splits.len() + forecast.merges.len() >= RESHAPES_MAX;
        // No other note exists at this point, so this adds the note once.
        if is_full && forecast.notes.is_empty() {
            let note = format!("more splits or merges follow the first {RESHAPES_MAX}");
            forecast.notes.push(note);
        }
        !is_full
    }

    fn make_splits(&mut self) {
        loop {
            let Some(next) = self.planner().next_split() else {
                return;
            };
            // Without an epoch, the command skips the check for a map that has changed since its
            // plan. Nothing else changes this copy.
            let command = StartSplit {
                shard_id: next.shard_id,
                slot: next.slot,
                reason: next.reason,
                epoch: None,
                at: self.observed.now,
            };
            if !self.may_reshape() || !self.apply(command) {
                return;
            }
            let Some(split) = self.state.splits.get(&next.shard_id).cloned() else {
                return;
            };
            self.finish_split(&split);
        }
    }

    /// Finishes a split. Both shards get the size and the load in proportion to their slots.
    fn finish_split(&mut self, split: &Split) {
        let (shard_id, new_shard_id) = (split.shard_id, split.new_shard_id);
        let whole = self.state.map.shard(shard_id).map(|shard| shard.slots);
        if let Some((whole, old)) = whole.zip(self.observed.shards.get_mut(&shard_id)) {
            let count = |slots: SlotRange| u64::from(slots.last.0 - slots.first.0) + 1;
            let given = count(SlotRange {
                first: split.slot,
                ..whole
            });
            let new = ShardObservation {
                leader: old.leader,
                size_bytes: old.size_bytes.saturating_mul(given) / count(whole),
                load_per_second: old.load_per_second.saturating_mul(given) / count(whole),
                ..ShardObservation::default()
            };
            old.size_bytes -= new.size_bytes;
            old.load_per_second -= new.load_per_second;
            self.observed.shards.insert(new_shard_id, new);
        }

        let at = self.observed.now;
        self.apply(FinishSplit { new_shard_id, at });
        self.forecast.splits.push(PlannedSplit {
            shard_id,
            slot: split.slot,
            reason: split.reason,
        });
    }

    /// True if there was a merge.
    fn make_merges(&mut self) -> bool {
        let before = self.forecast.merges.len();
        while let Some(merge) = self.start_merge() {
            self.finish_merge(&merge);
        }
        self.forecast.merges.len() > before
    }

    fn start_merge(&mut self) -> Option<Merge> {
        let (surviving, absorbed) = self.planner().next_merge().ok()??;
        let shard_id = surviving.shard_id;
        let command = StartMerge {
            shard_id,
            absorbed_shard_id: absorbed.shard_id,
            reason: MergeReason::Small,
            epoch: None,
            at: self.observed.now,
        };
        if !self.may_reshape() || !self.apply(command) {
            return None;
        }
        self.state.merges.get(&shard_id).cloned()
    }

    /// Moves the right shard to the nodes of the left one, and finishes their merge.
    /// Only replicas on nodes that the left shard lacks move.
    fn finish_merge(&mut self, merge: &Merge) {
        let (shard_id, absorbed_shard_id) = (merge.shard_id, merge.absorbed_shard_id);
        let Some((surviving, absorbed)) = self.state.merging(merge) else {
            return;
        };
        let (mut targets, mut sources) = (surviving.nodes(), absorbed.nodes());
        targets.retain(|node| absorbed.replica_on(*node).is_none());
        sources.retain(|node| surviving.replica_on(*node).is_none());
        let moves = sources
            .into_iter()
            .zip(targets)
            .map(|(from, to)| DesiredMove {
                shard_id: absorbed_shard_id,
                to: Some(to),
                from: Some(from),
                reason: MoveReason::Merge,
            });
        self.make_moves(&Vec::from_iter(moves));

        let (merge_id, at) = (merge.merge_id, self.observed.now);
        // A running merge rejects the steps that it has taken already, so the results are ignored.
        self.apply(PrepareMerge { merge_id, at });
        self.apply(CommitMerge { merge_id, at });
        self.apply(FinishMerge { merge_id, at });

        let shards = &mut self.observed.shards;
        let absorbed = shards.remove(&absorbed_shard_id).unwrap_or_default();
        if let Some(merged) = shards.get_mut(&shard_id) {
            merged.size_bytes = merged.size_bytes.saturating_add(absorbed.size_bytes);
            merged.load_per_second = merged
                .load_per_second
                .saturating_add(absorbed.load_per_second);
        }
        self.forecast.merges.push(PlannedMerge {
            shard_id,
            absorbed_shard_id,
        });
    }
}
