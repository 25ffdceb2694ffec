//! Starts moves within the limits of the cluster settings, in the order of their reasons: from
//! repair to balance. Owns no state.
//!
//! The solver returns the final placement, and `desired` has the single moves towards it. A
//! **blocker** says why one of them waits, and is shown to operators. Nothing is queued: each plan
//! computes the moves again.
//!
//! Invariants: the target of a move is active, reachable and has capacity; the shard has a leader,
//! a majority and the voters of the map; moves for rules, for the leader zone and for balance
//! start only while the cluster is healthy; each move for balance reduces the number of moves that
//! the solver requests, so rebalancing ends.

use std::collections::BTreeMap;

use carillon_types::ids::{Epoch, NodeId};

use super::desired::{DesiredMove, DesiredPlacement};
use super::moves::{NewMoves, same};
use super::{Blocker, Planner};
use crate::map::{Merge, MetaCommand, MoveReason, NodeState, ShardDescriptor, StartMove};
use crate::placement::{Assignment, solve};

impl Planner<'_> {
    pub(super) fn plan_new_moves(&mut self, desired: &DesiredPlacement) {
        // A shortfall is a need of a shard that the solver could not meet.
        for shortfall in &desired.shortfalls {
            let shard_id = shortfall.shard_id;
            let text = format!(
                "shard {shard_id}: {}{}",
                shortfall.reason,
                self.full_disks()
            );
            self.add_shard_blocker(shard_id, text);
        }
        if self.epoch_changes {
            // A move names the map's epoch for which it was planned. An earlier step of this plan
            // raises the epoch, so the meta group would reject the move. The next plan starts it.
            return;
        }

        let (rebalance_blocker, preference_blocker) =
            (self.rebalance_blocker(), self.preference_blocker());
        let mut moves: Vec<&DesiredMove> = desired.moves.iter().collect();
        moves.sort_by_key(|desired_move| (desired_move.reason, desired_move.shard_id));
        let mut new_moves = NewMoves::default();
        let mut balance = self.balance(desired);
        for desired_move in moves {
            let paused = match desired_move.reason {
                MoveReason::Rule | MoveReason::LeaderZone => preference_blocker
                    .as_ref()
                    .map(|why| format!("moves for rules and the leader zone wait: {why}")),
                MoveReason::Rebalance => rebalance_blocker
                    .as_ref()
                    .map(|why| format!("rebalancing is paused: {why}")),
                _ => None,
            };
            if let Some(text) = paused {
                // The moves are sorted by their reason, so the remaining ones are no more urgent.
                self.add_shard_blocker(desired_move.shard_id, text);
                break;
            }

            match self.move_blocker(desired_move, &new_moves) {
                // Skipped without a blocker: the move is no progress, or a later plan checks it.
                None if desired_move.reason == MoveReason::Rebalance
                    && !self.converges(desired_move, &mut balance) => {}
                None => self.propose_move(desired_move, desired, &mut new_moves),
                Some(blocker) if self.plan.blockers.len() < super::BLOCKERS_MAX => {
                    self.plan.blockers.push(blocker);
                }
                Some(_) => {}
            }
        }
    }

    fn balance(&self, desired: &DesiredPlacement) -> Balance {
        Balance {
            // The placement after all running moves. The empty map overrides no node's state.
            outlook: self.previous(&BTreeMap::new()),
            remaining_moves: desired.moves.len(),
            solves_remaining: BALANCE_SOLVES_MAX,
        }
    }

    /// Whether a plan for a healthy cluster would start one of the desired moves.
    pub(super) fn would_move(&self, desired: &DesiredPlacement) -> bool {
        let mut balance = self.balance(desired);
        let mut moves: Vec<&DesiredMove> = desired.moves.iter().collect();
        moves.sort_by_key(|desired_move| (desired_move.reason, desired_move.shard_id));
        moves.into_iter().any(|desired_move| {
            let space_blocker = desired_move
                .to
                .and_then(|to| self.space_blocker(to, desired_move.shard_id, &NewMoves::default()));
            // Only moves for balance are optional, so any other one counts without a check.
            desired_move.reason != MoveReason::Rebalance
                || (space_blocker.is_none() && self.converges(desired_move, &mut balance))
        })
    }

    /// Whether the solver requests fewer moves after this one. Otherwise, the move may be half of a
    /// swap, which would be undone if the other half does not follow.
    /// If it converges, `balance` includes it from now on. False, too, once the plan has used up
    /// its calls of the solver.
    fn converges(&self, desired_move: &DesiredMove, balance: &mut Balance) -> bool {
        if balance.solves_remaining == 0 {
            return false;
        }
        balance.solves_remaining -= 1;
        let mut outlook = balance.outlook.clone();
        if let Some(placement) = outlook.shards.get_mut(&desired_move.shard_id) {
            placement
                .replicas
                .retain(|node| Some(*node) != desired_move.from);
            placement.replicas.extend(desired_move.to);
        }

        let Ok(solution) = solve(&self.problem(&BTreeMap::new()), &outlook) else {
            return false;
        };
        let remaining_moves = solution.assignment.replicas_added_since(&outlook);
        let converges = remaining_moves < balance.remaining_moves;
        if converges {
            balance.remaining_moves = remaining_moves;
            balance.outlook = outlook;
        }
        converges
    }

    /// Why rebalancing is paused; none if it is not.
    pub(super) fn rebalance_blocker(&self) -> Option<String> {
        if !self.state.settings.rebalance {
            return Some("the cluster settings disable it".to_owned());
        }
        self.preference_blocker()
    }

    /// Why moves for rules and for the leader zone wait; none if they do not.
    /// `reshaping` is set while the settings or the rules ask for splits or merges, which may undo
    /// such moves.
    fn preference_blocker(&self) -> Option<String> {
        self.health_blocker()
            .or_else(|| self.reshaping.map(str::to_owned))
    }

    /// Why the cluster does only the work that its safety needs; none if it is healthy. Lost and
    /// decommissioning nodes without replicas do not matter.
    pub(super) fn health_blocker(&self) -> Option<String> {
        let state = self.state;
        for (node, node_state) in &state.node_states {
            let node = *node;
            match node_state {
                leaving if leaving.is_leaving() && state.replicas_on(node) == 0 => {}
                NodeState::Active | NodeState::Cordoned => {
                    if !self.observed.stays_up(node) {
                        return Some(format!("node {node} is unreachable or stopping"));
                    }
                }
                other => return Some(format!("node {node} is {other}")),
            }
        }

        if let Some(shard_id) = state.recoveries.keys().next() {
            return Some(format!("shard {shard_id} is being recovered"));
        }
        if let Some(merge) = state.merges.values().next() {
            let Merge {
                shard_id,
                absorbed_shard_id,
                ..
            } = merge;
            return Some(format!(
                "shard {absorbed_shard_id} is being merged into shard {shard_id}"
            ));
        }
        let mut shards = state.map.shards.iter();
        let unseen = shards.find(|shard| !self.observed.shards.contains_key(&shard.shard_id));
        unseen.map(|shard| format!("shard {} has no leader", shard.shard_id))
    }

    /// Why the move cannot start now; none if it can.
    pub(super) fn move_blocker(
        &self,
        desired_move: &DesiredMove,
        new_moves: &NewMoves,
    ) -> Option<Blocker> {
        let shard_id = desired_move.shard_id;
        let blocker = |node_id, text: String| {
            Some(Blocker {
                node_id,
                shard_id: Some(shard_id),
                text: format!(
                    "the move of shard {shard_id} ({}) waits: {text}",
                    desired_move.reason
                ),
            })
        };

        let settings = &self.state.settings;
        let running = self.state.moves.len() + new_moves.count;
        if running >= settings.concurrent_moves_max as usize {
            return blocker(None, format!("{running} moves are running"));
        }
        if new_moves.shards.contains_key(&shard_id) {
            return blocker(None, "the shard is already moving".to_owned());
        }
        for node in desired_move.to.into_iter().chain(desired_move.from) {
            let moves = self.state.moves_of(node) + new_moves.of(node);
            // A lost source does no work, so its limit must not slow the repair down.
            let works = self.node_state(node) != Some(NodeState::Lost);
            if works && moves >= settings.concurrent_moves_per_node_max {
                return blocker(
                    Some(node),
                    format!("node {node} takes part in {moves} moves"),
                );
            }
        }

        if let Some(to) = desired_move.to {
            if self.node_state(to) != Some(NodeState::Active) || !self.observed.stays_up(to) {
                return blocker(Some(to), format!("node {to} is unreachable or stopping"));
            }
            if let Some(why) = self.space_blocker(to, shard_id, new_moves) {
                return blocker(Some(to), why);
            }
        }

        let shard = self.state.map.shard(shard_id)?;
        // Only a removal without a replacement can endanger the quorum, so only it has a further
        // check.
        let removed = desired_move.from.filter(|_| desired_move.to.is_none());
        let why = self.group_blocker(shard).map(str::to_owned);
        let why = why.or_else(|| self.removal_blocker(shard, removed?))?;
        blocker(None, why)
    }

    /// Why the shard's group cannot change its replicas now; none if it can.
    pub(super) fn group_blocker(&self, shard: &ShardDescriptor) -> Option<&'static str> {
        if self.state.recoveries.contains_key(&shard.shard_id) {
            return Some("the shard is being recovered from one replica");
        }
        let Some(observed) = self.observed.shards.get(&shard.shard_id) else {
            return Some("it has no leader");
        };
        if self.state.splits.contains_key(&shard.shard_id) {
            return Some("it is being split");
        }
        if observed.changing || self.changing.contains(&shard.shard_id) {
            return Some("the replicas of its Raft group are changing");
        }
        if !same(&observed.voters, &shard.replicas) {
            return Some("the voters of its Raft group differ from the map");
        }
        (!observed.has_majority(&observed.voters)).then_some("most of its replicas are unreachable")
    }

    /// Proposes a move, and counts it in `new_moves`.
    pub(super) fn propose_move(
        &mut self,
        desired_move: &DesiredMove,
        desired: &DesiredPlacement,
        new_moves: &mut NewMoves,
    ) {
        let Some(shard) = self.state.map.shard(desired_move.shard_id) else {
            return;
        };
        let Some(preferred_leader) = self.leader_after(shard, desired_move, desired) else {
            return;
        };
        // The command must name the map's epoch at the time when it is applied. Each earlier move
        // of this plan increases it by one. If one of them fails, the later ones wait for the next
        // plan.
        let epoch = Epoch(self.state.map.epoch.0 + new_moves.count as u64);
        self.propose(MetaCommand::StartMove(StartMove {
            shard_id: desired_move.shard_id,
            to: desired_move.to,
            from: desired_move.from,
            preferred_leader,
            reason: desired_move.reason,
            epoch,
            at: self.observed.now,
        }));

        new_moves.count += 1;
        new_moves
            .shards
            .insert(desired_move.shard_id, desired_move.to);
        for node in desired_move.to.into_iter().chain(desired_move.from) {
            *new_moves.nodes.entry(node).or_default() += 1;
        }
    }

    /// The preferred leader of the shard after the move.
    fn leader_after(
        &self,
        shard: &ShardDescriptor,
        desired_move: &DesiredMove,
        desired: &DesiredPlacement,
    ) -> Option<NodeId> {
        let now = shard.replicas.iter().map(|replica| replica.node_id);
        let after = now
            .filter(|node| Some(*node) != desired_move.from)
            .chain(desired_move.to);
        let desired_leader = desired.leader(shard.shard_id);
        // `false` sorts first: a node that may lead, then the solver's choice, then the current
        // one.
        after.min_by_key(|node| {
            let may_lead = self.node_state(*node).is_some_and(NodeState::may_lead);
            let is_unchanged = *node == shard.preferred_leader;
            (
                !may_lead,
                Some(*node) != desired_leader,
                !is_unchanged,
                *node,
            )
        })
    }
}

/// The maximum number of solver calls per plan that check single moves for balance. Each call
/// solves the whole placement. So this bounds the time of a plan, and also its moves for balance.
const BALANCE_SOLVES_MAX: usize = 8;

/// The placement after the moves for balance that the plan starts.
struct Balance {
    outlook: Assignment,
    /// The number of moves that the solver requests from there.
    remaining_moves: usize,
    solves_remaining: usize,
}
