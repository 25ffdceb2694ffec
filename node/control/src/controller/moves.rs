//! Advances running moves, and removes orphaned learners from groups. Owns no state: the progress
//! of a move is recorded in the meta group and in the shard's group.
//!
//! A move adds a replica to a shard, removes one, or does both. In `CatchingUp`, the new replica is
//! a learner, and the move can be cancelled. `ChangingVoters` records the group's
//! **configuration**, the log position of its last change of members. The group accepts the new
//! voters only in that configuration.
//!
//! So any other change of members makes a late step harmless. The next plan sees the newer
//! configuration and returns the move to `CatchingUp`, where it can be cancelled. This file stops a
//! change of voters in that way.
//! A *blocker* is a text that tells operators why work waits. A node is *unavailable* once it has
//! been unreachable for `unavailable_after_ms`; only then is a move to it cancelled.
//! `propose_change` is for commands that change the map's epoch.
//!
//! Invariants: voters are changed only from the recorded configuration; a move finishes only after
//! the group has committed its new voters; a move that may have changed the voters is never
//! cancelled; a shard loses a reachable replica without a replacement only while all others work.

use std::collections::BTreeMap;

use carillon_types::ids::{LogPosition, NodeId, Replica, ShardId};

use super::{Planner, ShardObservation, Step};
use crate::map::{
    BeginVoterChange, CancelMove, FinishMove, FinishMoveCancel, MetaCommand, Move, MoveReason,
    MoveStep, NodeState, RestartVoterChange, ShardDescriptor,
};

/// Whether both lists have the same replicas, in any order.
pub(super) fn same(one: &[Replica], other: &[Replica]) -> bool {
    one.len() == other.len() && one.iter().all(|replica| other.contains(replica))
}

/// Why the target of a move does not catch up: it rejects snapshots, and then also log entries.
fn full_disk(node: NodeId) -> String {
    format!("the disk of node {node} is almost full; free space on it, or decommission the node")
}

impl Planner<'_> {
    pub(super) fn plan_running_moves(&mut self) {
        let state = self.state;
        for (shard_id, running) in &state.moves {
            let Some(shard) = state.map.shard(*shard_id) else {
                continue;
            };
            self.plan_move(shard, running);
        }
    }

    fn plan_move(&mut self, shard: &ShardDescriptor, running: &Move) {
        let move_id = running.move_id;
        // This needs no report of the group, so a move is also cancelled while the shard has no
        // leader.
        let catching_up = running.step == MoveStep::CatchingUp;
        if catching_up && let Some(why) = self.cancel_reason(shard, running) {
            self.add_shard_blocker(shard.shard_id, why);
            self.propose(MetaCommand::CancelMove(CancelMove { move_id }));
            return;
        }
        let Some(observed) = self.observed.shards.get(&shard.shard_id) else {
            let why = "the shard has no leader; restart its unreachable nodes";
            self.add_move_blocker(running, why);
            return;
        };
        // The configuration is joint or not committed yet, so the reported voters are not final.
        if observed.changing {
            self.add_move_blocker(running, "the replicas of its Raft group are changing");
            return;
        }

        match running.step {
            MoveStep::CatchingUp => self.plan_catching_up(shard, running, observed),
            MoveStep::ChangingVoters { config } => {
                self.plan_changing_voters(shard, running, observed, config)
            }
            MoveStep::Cancelling => self.plan_cancelling(running, observed),
        }
    }

    fn add_move_blocker(&mut self, running: &Move, why: &str) {
        let Move {
            move_id, shard_id, ..
        } = running;
        self.add_shard_blocker(*shard_id, format!("move {move_id} waits: {why}"));
    }

    /// Whether the next plan cancels the running move of a shard.
    pub(super) fn cancels_move(&self, shard_id: ShardId) -> bool {
        let running = self.state.moves.get(&shard_id);
        let both = self.state.map.shard(shard_id).zip(running);
        both.is_some_and(|(shard, running)| {
            running.step == MoveStep::CatchingUp && self.cancel_reason(shard, running).is_some()
        })
    }

    /// Why a move should be cancelled, if that is still possible; none if it should continue.
    fn cancel_reason(&self, shard: &ShardDescriptor, running: &Move) -> Option<String> {
        let move_id = running.move_id;
        if let Some(node) = running.add.map(|replica| replica.node_id) {
            let node_state = self.node_state(node);
            if node_state != Some(NodeState::Active) {
                let node_state = node_state.map_or("gone".to_owned(), |now| now.to_string());
                return Some(format!(
                    "move {move_id} is cancelled: its target, node {node}, is {node_state}"
                ));
            }
            if self.is_unavailable(node) {
                return Some(format!(
                    "move {move_id} is cancelled: its target, node {node}, is unreachable"
                ));
            }
        }

        let shard_id = running.shard_id;
        // A move for a merge has no purpose without that merge. The exception is a standby, which
        // moves a replica off an unreachable node before its merge can start.
        let holds_up = |old: Replica| self.holds_up_merge(shard_id, old.node_id);
        if running.reason == MoveReason::Merge
            && self.state.merge_of(shard_id).is_none()
            && !running.remove.is_some_and(holds_up)
        {
            return Some(format!(
                "move {move_id} is cancelled: the merge of shard {shard_id} no longer needs it"
            ));
        }
        if let Some(why) = self.obsolete_reason(shard, running) {
            return Some(format!("move {move_id} is cancelled: {why}"));
        }

        // A repair or a drain is needless if its source has returned or stays after all. But such a
        // move may also free space on a healthy node for another repair.
        let node = running.remove?.node_id;
        let stays = !self.node_state(node).is_some_and(NodeState::is_leaving);
        let evacuates = matches!(running.reason, MoveReason::Repair | MoveReason::Drain);
        (evacuates && stays && !self.space_is_awaited(node))
            .then(|| format!("move {move_id} is cancelled: node {node} keeps its replicas"))
    }

    /// Why the settings, the rules or the shard's safety no longer ask for a move.
    fn obsolete_reason(&self, shard: &ShardDescriptor, running: &Move) -> Option<String> {
        match (running.remove, running.add) {
            (Some(removed), None) => self.removal_blocker(shard, removed.node_id),
            (Some(from), Some(to)) => {
                let preferred = matches!(running.reason, MoveReason::Rule | MoveReason::LeaderZone);
                let reason = self.preference_reason(shard, from.node_id, to.node_id);
                (preferred && reason.is_none())
                    .then(|| format!("the {} has changed", running.reason))
            }
            // A move that only adds a replica fills the shard up to the replication factor.
            (None, _) => {
                let factor = self.state.settings.replication_factor;
                (shard.replicas.len() >= factor as usize)
                    .then(|| format!("the replication factor is {factor} again"))
            }
        }
    }

    /// Why the shard must not lose its replica on a node without a replacement; none if it may.
    /// Removing an unreachable replica never costs the quorum. Removing another one may make the
    /// quorum depend on a replica that does not work.
    pub(super) fn removal_blocker(&self, shard: &ShardDescriptor, node: NodeId) -> Option<String> {
        let factor = self.state.settings.replication_factor;
        // A standby may go below the factor, if an unreachable replica prevents a merge that it
        // needs.
        let is_for_merge =
            self.holds_up_merge(shard.shard_id, node) && self.state.may_shrink_for_merge(shard);
        if shard.replicas.len() <= factor as usize && !is_for_merge {
            return Some(format!("the replication factor is {factor} again"));
        }
        // Without a report nothing blocks here, but `plan_move` then takes no step either.
        let observed = self.observed.shards.get(&shard.shard_id)?;
        if !observed.is_reachable(shard.replica_on(node)?) {
            return None;
        }

        let works = |replica: &Replica| {
            observed.is_caught_up(*replica)
                && self.observed.stays_up(replica.node_id)
                && self.node_state(replica.node_id) != Some(NodeState::Draining)
        };
        let mut others = shard.replicas.iter().filter(|other| other.node_id != node);
        let weak = others.find(|other| !works(other))?.node_id;
        Some(format!(
            "the shard needs its replica on node {node} while node {weak} lags, restarts or is \
             unreachable"
        ))
    }

    /// Adds the new replica as a learner, and begins the change of voters once it has caught up.
    fn plan_catching_up(
        &mut self,
        shard: &ShardDescriptor,
        running: &Move,
        observed: &ShardObservation,
    ) {
        if !same(&observed.voters, &shard.replicas) {
            self.add_move_blocker(running, "the voters of its Raft group differ from the map");
            return;
        }
        if !observed.has_majority(&observed.voters) {
            self.add_move_blocker(running, "most of the shard's replicas are unreachable");
            return;
        }

        if let Some(replica) = running.add {
            if !observed.learners.contains(&replica) {
                self.add_learner(shard.shard_id, observed, replica);
                return;
            }
            if !observed.is_caught_up(replica) {
                let node = replica.node_id;
                let why = if self.disk_is_full(node) {
                    full_disk(node)
                } else if self.observed.is_up(node) {
                    format!("node {node} receives the shard's state")
                } else {
                    format!("node {node} is unreachable")
                };
                self.add_move_blocker(running, &why);
                return;
            }
        }

        self.propose(MetaCommand::BeginVoterChange(BeginVoterChange {
            move_id: running.move_id,
            config: observed.config,
        }));
    }

    /// Replaces the voters once that is safe, and finishes the move when the group has the new ones.
    /// `config` is the group's configuration when this step began.
    fn plan_changing_voters(
        &mut self,
        shard: &ShardDescriptor,
        running: &Move,
        observed: &ShardObservation,
        config: LogPosition,
    ) {
        let move_id = running.move_id;
        let voters = running.replicas_after(shard);
        if same(&observed.voters, &voters) {
            let at = self.observed.now;
            self.propose_change(MetaCommand::FinishMove(FinishMove { move_id, at }));
            return;
        }

        if !same(&observed.voters, &shard.replicas) {
            self.add_move_blocker(
                running,
                "the voters of its Raft group match neither the old nor the new replicas",
            );
            return;
        }
        if observed.config != config {
            // An observation from before the change of voters began must not undo it.
            if observed.config > config {
                self.propose(MetaCommand::RestartVoterChange(RestartVoterChange {
                    move_id,
                    config,
                }));
            }
            return;
        }
        if !observed.has_majority(&observed.voters) {
            self.add_move_blocker(running, "most of the shard's replicas are unreachable");
            return;
        }

        if running.add.is_none() && self.obsolete_reason(shard, running).is_some() {
            // A late step may still remove the replica. A new configuration with the same voters
            // excludes that, and then the move can be cancelled.
            self.change_voters(shard.shard_id, observed, shard.replicas.clone());
            return;
        }

        if let Some(replica) = running.add {
            let node = replica.node_id;
            // A node that is about to restart must not become a voter: as one of two, it would stop
            // the shard.
            let goes_away = matches!(
                self.node_state(node),
                Some(NodeState::Lost | NodeState::Draining)
            );
            // Removing the learner changes the configuration, so the move can then be cancelled.
            if goes_away || self.is_unavailable(node) {
                self.remove_learner(shard.shard_id, observed, replica);
                return;
            }
            if !observed.is_caught_up(replica) || !self.observed.stays_up(node) {
                let why = if self.disk_is_full(node) {
                    full_disk(node)
                } else {
                    format!("node {node} is unreachable, stopping or lagging")
                };
                self.add_move_blocker(running, &why);
                return;
            }
        }
        if !observed.has_majority(&voters) {
            self.add_move_blocker(running, "most of the shard's new replicas are unreachable");
            return;
        }

        // A leader that leaves the group first transfers its leadership to a voter that stays. If
        // no voter stays, as with a single replica, it makes the change itself.
        let stays = |voter: &&Replica| voters.contains(voter);
        let leader_leaves = !voters
            .iter()
            .any(|replica| replica.node_id == observed.leader);
        if leader_leaves && observed.voters.iter().any(|voter| stays(&voter)) {
            let staying: Vec<Replica> = observed.voters.iter().filter(stays).copied().collect();
            match self.best_leader(observed, &staying, running.preferred_leader) {
                Some(to) => self.transfer(shard.shard_id, observed.leader, to),
                None => self.add_move_blocker(running, "no other replica can lead the shard"),
            }
            return;
        }

        self.change_voters(shard.shard_id, observed, voters);
    }

    fn change_voters(
        &mut self,
        shard_id: ShardId,
        observed: &ShardObservation,
        voters: Vec<Replica>,
    ) {
        self.changing.insert(shard_id);
        self.plan.steps.push(Step::ChangeVoters {
            shard_id,
            leader: observed.leader,
            voters,
            config: observed.config,
        });
    }

    /// Removes the learner of a cancelled move, and then ends the move.
    fn plan_cancelling(&mut self, running: &Move, observed: &ShardObservation) {
        match running.add {
            Some(replica) if observed.learners.contains(&replica) => {
                self.remove_learner(running.shard_id, observed, replica);
            }
            Some(replica) if observed.voters.contains(&replica) => {
                self.add_move_blocker(running, "its new replica is already a voter");
            }
            _ => self.propose_change(MetaCommand::FinishMoveCancel(FinishMoveCancel {
                move_id: running.move_id,
                at: self.observed.now,
            })),
        }
    }

    /// Removes learners that belong neither to the map nor to a move. Late steps can leave them
    /// behind.
    pub(super) fn plan_orphan_learners(&mut self) {
        for (shard_id, observed) in &self.observed.shards {
            if observed.changing || self.changing.contains(shard_id) {
                continue;
            }
            // A replica id that this state has not assigned yet belongs to a newer move.
            let orphan = observed.learners.iter().find(|replica| {
                replica.replica_id < self.state.next_replica_id
                    && !self.state.names_replica(*shard_id, replica.replica_id)
            });
            if let Some(orphan) = orphan {
                self.remove_learner(*shard_id, observed, *orphan);
            }
        }
    }

    fn add_learner(&mut self, shard_id: ShardId, observed: &ShardObservation, replica: Replica) {
        self.changing.insert(shard_id);
        self.plan.steps.push(Step::AddLearner {
            shard_id,
            leader: observed.leader,
            replica,
            config: observed.config,
        });
    }

    fn remove_learner(&mut self, shard_id: ShardId, observed: &ShardObservation, replica: Replica) {
        self.changing.insert(shard_id);
        self.plan.steps.push(Step::RemoveLearner {
            shard_id,
            leader: observed.leader,
            replica,
            config: observed.config,
        });
    }

    pub(super) fn transfer(&mut self, shard_id: ShardId, from: NodeId, to: NodeId) {
        self.plan
            .steps
            .push(Step::TransferLeader { shard_id, from, to });
    }

    /// The best replica to become the leader: one that has caught up, preferably on a healthy node
    /// that may lead, and preferably the preferred leader.
    pub(super) fn best_leader(
        &self,
        observed: &ShardObservation,
        among: &[Replica],
        preferred: NodeId,
    ) -> Option<NodeId> {
        let others = among
            .iter()
            .filter(|replica| replica.node_id != observed.leader);
        let ready = others.filter(|replica| observed.is_caught_up(**replica));
        let nodes = ready.map(|replica| replica.node_id);
        nodes.min_by_key(|node| {
            let may_lead = self.node_state(*node).is_some_and(NodeState::may_lead);
            let good = may_lead && self.observed.stays_up(*node);
            let is_skewed = self.observed.is_clock_skewed(*node);
            // `false` sorts first. A node with a skewed clock would transfer the leadership again.
            (!good, is_skewed, *node != preferred, *node)
        })
    }
}

/// The moves that a plan starts.
#[derive(Default)]
pub(super) struct NewMoves {
    pub(super) count: usize,
    /// The target of each shard.
    pub(super) shards: BTreeMap<ShardId, Option<NodeId>>,
    /// The number of these moves in which each node takes part.
    pub(super) nodes: BTreeMap<NodeId, u32>,
}

impl NewMoves {
    /// Whether the shard moves to the node.
    pub(super) fn goes_to(&self, shard_id: ShardId, node: NodeId) -> bool {
        self.shards.get(&shard_id) == Some(&Some(node))
    }

    /// The number of these moves in which the node takes part.
    pub(super) fn of(&self, node: NodeId) -> u32 {
        self.nodes.get(&node).copied().unwrap_or(0)
    }
}
