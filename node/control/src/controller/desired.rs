//! Converts the cluster into a placement problem, and the solution into desired changes. Owns no
//! state.
//!
//! The solver only says which nodes should hold each shard. This file derives single moves from
//! that, each with a reason. Reasons are ordered by urgency, so the smaller one is more urgent:
//! `Repair`, `Drain`, `ReplicationFactor`, `Rule`, `LeaderZone`, `Rebalance`. The last three pause
//! while the cluster is unhealthy.
//!
//! Running moves count as finished, so that nothing is requested twice. Sizes and loads are rounded
//! down, so that small changes cause no moves.

use std::collections::{BTreeMap, BTreeSet};

use carillon_types::ids::{NodeId, ShardId};

use super::moves::NewMoves;
use super::{ClusterObservation, Planner, ShardObservation};
use crate::map::{MetaState, MoveReason, NodeInfo, NodeState, ShardDescriptor};
use crate::placement::{
    Assignment, Constraints, Node, Placement, PlacementEligibility, Problem, Shard, Shortfall,
    Solution, solve,
};

/// The rounding step for sizes of shards, in bytes.
pub const SIZE_STEP_BYTES: u64 = 64 << 20;
/// The rounding step for loads of shards, in commands per second, because loads change from minute
/// to minute.
pub const LOAD_STEP_PER_SECOND: u64 = 1_000;

/// A change of a shard's replicas that the solver requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct DesiredMove {
    pub(super) shard_id: ShardId,
    /// The node that gets a replica. `None`: the shard only loses one.
    pub(super) to: Option<NodeId>,
    /// The node that loses its replica. `None`: the shard only gains one.
    pub(super) from: Option<NodeId>,
    pub(super) reason: MoveReason,
}

/// The result of the solver.
#[derive(Debug, Default)]
pub(super) struct DesiredPlacement {
    /// Changes of shards that do not move yet. A shard may have several.
    pub(super) moves: Vec<DesiredMove>,
    /// Changes of shards that must wait for the end of a running move.
    pub(super) later_moves: Vec<DesiredMove>,
    /// The desired replicas and leader of each shard.
    pub(super) assignment: Assignment,
    /// The requirements that cannot be satisfied.
    pub(super) shortfalls: Vec<Shortfall>,
}

impl DesiredPlacement {
    /// The desired leader of a shard.
    pub(super) fn leader(&self, shard_id: ShardId) -> Option<NodeId> {
        self.assignment.shards.get(&shard_id)?.preferred_leader
    }
}

/// Converts the settings and the rules into constraints of the solver.
pub(super) fn constraints(state: &MetaState, observed: &ClusterObservation) -> Constraints {
    let settings = &state.settings;
    let nodes = state.node_states.keys().copied();
    let has_surplus =
        |shard: &ShardDescriptor| shard.replicas.len() > settings.replication_factor as usize;
    let mut constraints = Constraints {
        // Surplus replicas leave first, so that no replica is copied only to be removed.
        rebalance: settings.rebalance && !state.map.shards.iter().any(has_surplus),
        preferred_leader_zones: settings.preferred_leader_zones.clone(),
        unreachable: nodes.filter(|node| !observed.is_up(*node)).collect(),
        ..Constraints::default()
    };
    for rule in state.rules.iter() {
        // A rule pins the shard of its slot to its nodes, except those that are lost or leave.
        let mut nodes = rule.nodes.clone();
        nodes.retain(|node| state.node_state(*node).is_some_and(|now| !now.is_leaving()));
        if rule.exclusive {
            constraints.exclusive.extend(&nodes);
        }
        if let Some(shard) = state.map.shard_of(rule.slot())
            && !nodes.is_empty()
        {
            // If the rules of one shard name different nodes, the first applies until a split.
            constraints.pinned.entry(shard.shard_id).or_insert(nodes);
        }
    }
    constraints
}

impl Planner<'_> {
    /// Calls the solver. Empty when the state is not a valid problem.
    pub(super) fn desired_placement(&self) -> DesiredPlacement {
        let previous = self.previous(&BTreeMap::new());
        let Ok(solution) = solve(&self.problem(&BTreeMap::new()), &previous) else {
            return DesiredPlacement::default();
        };

        let (mut moves, mut later_moves) = (Vec::new(), Vec::new());
        for shard in &self.state.map.shards {
            let shard_id = shard.shard_id;
            let now = previous.shards.get(&shard_id);
            let Some((now, desired)) = now.zip(solution.assignment.shards.get(&shard_id)) else {
                continue;
            };
            // A running merge moves its shards itself, to the same nodes.
            if self.state.merge_of(shard_id).is_some() {
                continue;
            }
            let changes = self.desired_moves(shard, &now.replicas, &desired.replicas);
            if self.state.moves.contains_key(&shard_id) {
                later_moves.extend(changes);
            } else {
                moves.extend(changes);
            }
        }

        self.inherit_urgent_reasons(&mut moves);
        DesiredPlacement {
            moves,
            later_moves,
            assignment: solution.assignment,
            shortfalls: solution.shortfalls,
        }
    }

    /// Gives a move that frees disk space for an urgent move the reason of the urgent move.
    ///
    /// For example, a repair needs space on node 2, and a rebalancing move takes a replica off node 2.
    /// Rebalancing pauses while the cluster is unhealthy, so each move would wait for the other.
    fn inherit_urgent_reasons(&self, moves: &mut [DesiredMove]) {
        let paused_source = |desired_move: &DesiredMove| {
            let may_pause = desired_move.reason > MoveReason::ReplicationFactor;
            desired_move.from.filter(|_| may_pause)
        };
        let sources: BTreeSet<NodeId> = moves.iter().filter_map(paused_source).collect();

        let blocked = |desired_move: &DesiredMove| {
            let to = desired_move.to.filter(|to| sources.contains(to))?;
            // The empty `NewMoves` checks the space without other moves of this plan.
            let blocked = desired_move.reason <= MoveReason::ReplicationFactor
                && self
                    .space_blocker(to, desired_move.shard_id, &NewMoves::default())
                    .is_some();
            blocked.then_some((to, desired_move.reason))
        };
        let blocked_moves: Vec<(NodeId, MoveReason)> = moves.iter().filter_map(blocked).collect();

        for desired_move in moves {
            let from = paused_source(desired_move);
            let served = blocked_moves.iter().filter(|(node, _)| Some(*node) == from);
            if let Some(reason) = served.map(|(_, reason)| *reason).min() {
                desired_move.reason = reason;
            }
        }
    }

    /// The moves that take a shard from the nodes `now` to the nodes `desired`.
    fn desired_moves(
        &self,
        shard: &ShardDescriptor,
        now: &[NodeId],
        desired: &[NodeId],
    ) -> Vec<DesiredMove> {
        let (mut sources, mut targets) = (now.to_vec(), desired.to_vec());
        sources.retain(|node| !desired.contains(node));
        targets.retain(|node| !now.contains(node));
        // The first sources get no replacement, so the unhealthy ones come first.
        sources.sort_by_key(|node| {
            let reason = self.reason_to_leave(*node);
            let is_up = self.observed.is_up(*node);
            (reason != MoveReason::Repair, is_up, reason, *node)
        });

        let surplus = sources.len().saturating_sub(targets.len());
        let mut pairs: Vec<(Option<NodeId>, Option<NodeId>)> =
            sources.iter().map(|from| (Some(*from), None)).collect();

        // A replacement in the same zone keeps the spread after each single move.
        let zone = |node: NodeId| self.state.map.node(node).map(|node| &node.zone);
        for (from, to) in &mut pairs[surplus..] {
            let same_zone = targets
                .iter()
                .position(|to| zone(*to) == from.and_then(zone));
            *to = same_zone.map(|at| targets.remove(at));
        }

        // The remaining sources take any target. Targets that are left over add replicas.
        let mut targets = targets.into_iter();
        for (_, to) in &mut pairs[surplus..] {
            *to = to.or_else(|| targets.next());
        }
        pairs.extend(targets.map(|to| (None, Some(to))));

        // All shards have had `replicas_reached` replicas. A shard with fewer needs a repair; any
        // other one only grows towards a raised replication factor.
        let has_lost_replicas = now.len() < self.state.replicas_reached as usize;
        let desired_move = |(from, to): (Option<NodeId>, Option<NodeId>)| {
            let reason = match (from, to) {
                (None, _) if has_lost_replicas => MoveReason::Repair,
                (None, _) => MoveReason::ReplicationFactor,
                // The removal of a surplus replica is at least as urgent as its cause, the factor.
                (Some(from), None) => self
                    .reason_to_leave(from)
                    .min(MoveReason::ReplicationFactor),
                (Some(from), Some(to)) => {
                    let preference = self.preference_reason(shard, from, to);
                    let preference = preference.unwrap_or(MoveReason::Rebalance);
                    self.reason_to_leave(from).min(preference)
                }
            };
            DesiredMove {
                shard_id: shard.shard_id,
                to,
                from,
                reason,
            }
        };
        pairs.into_iter().map(desired_move).collect()
    }

    /// Whether a rule or the leader zone asks for a move. Each such move brings the shard closer to
    /// them, so these moves end.
    pub(super) fn preference_reason(
        &self,
        shard: &ShardDescriptor,
        from: NodeId,
        to: NodeId,
    ) -> Option<MoveReason> {
        let (constraints, shard_id) = (&self.constraints, shard.shard_id);
        // A smaller fit is better: a pinned node, then a neutral one, then an exclusive one.
        if constraints.fit(shard_id, to) < constraints.fit(shard_id, from) {
            return Some(MoveReason::Rule);
        }
        let first = constraints.preferred_leader_zones.first()?;
        let is_there = |node| self.state.map.node(node).map(|node| &node.zone) == Some(first);
        // A shard needs one replica in the first leader zone, unless a rule pins it to its own
        // nodes.
        let enters = is_there(to) && !shard.replicas.iter().any(|old| is_there(old.node_id));
        (enters && !constraints.pinned.contains_key(&shard_id)).then_some(MoveReason::LeaderZone)
    }

    fn reason_to_leave(&self, node: NodeId) -> MoveReason {
        match self.node_state(node) {
            Some(NodeState::Lost) | None => MoveReason::Repair,
            Some(node_state) if node_state.is_leaving() => MoveReason::Drain,
            Some(_) => MoveReason::Rebalance,
        }
    }

    /// The solution if the given nodes had these states.
    pub(super) fn solution(&self, node_states: &BTreeMap<NodeId, NodeState>) -> Option<Solution> {
        solve(&self.problem(node_states), &self.previous(node_states)).ok()
    }

    /// The placement problem if the given nodes had these states.
    pub(super) fn problem(&self, node_states: &BTreeMap<NodeId, NodeState>) -> Problem {
        let state = self.state;
        let node_state = |node: &NodeInfo| {
            let other = node_states.get(&node.node_id).copied();
            other.or(state.node_state(node.node_id)).unwrap_or_default()
        };
        // The solver balances nothing while it sees a lost node. So such a node is part of the
        // problem only while replicas or moves still name it.
        let counts = |node: &&NodeInfo| {
            node_state(node) != NodeState::Lost
                || state.replicas_on(node.node_id) > 0
                || state.moves_of(node.node_id) > 0
        };
        let replica_bytes = self.replica_bytes();
        let replica_bytes = |node: &NodeInfo| {
            replica_bytes
                .get(&node.node_id)
                .copied()
                .unwrap_or_default()
        };

        let nodes = state.map.nodes.iter().filter(counts).map(|node| Node {
            node_id: node.node_id,
            zone: node.zone.clone(),
            capacity_bytes: self.capacity_bytes(node, replica_bytes(node)),
            weight: node.weight,
            eligibility: self.eligibility(node.node_id, node_state(node)),
        });
        let shards = state.map.shards.iter().map(|shard| {
            let observed = self.observed.shards.get(&shard.shard_id);
            Shard {
                shard_id: shard.shard_id,
                size_bytes: size_bytes(observed),
                load_per_second: load_per_second(observed),
            }
        });
        Problem {
            nodes: nodes.collect(),
            shards: shards.collect(),
            replication_factor: state.settings.replication_factor,
            constraints: self.constraints.clone(),
        }
    }

    /// The placement after all running moves, from which the solver starts. `node_states` replaces
    /// the real states of some nodes; an empty map means the cluster as it is.
    pub(super) fn previous(&self, node_states: &BTreeMap<NodeId, NodeState>) -> Assignment {
        let may_lead = |node: &NodeId| match node_states.get(node) {
            Some(node_state) => node_state.may_lead(),
            None => self.node_state(*node).is_some_and(NodeState::may_lead),
        };
        let placement = |shard: &ShardDescriptor| {
            let running = self.state.moves.get(&shard.shard_id);
            // A move that is being cancelled leaves the shard where it is.
            let running = running.filter(|running| running.is_active());
            let (replicas, leader) = match running {
                Some(running) => (running.replicas_after(shard), running.preferred_leader),
                None => (shard.replicas.clone(), shard.preferred_leader),
            };
            let replicas = replicas.iter().map(|replica| replica.node_id);
            let placement = Placement {
                replicas: replicas.collect(),
                preferred_leader: Some(leader).filter(&may_lead),
            };
            (shard.shard_id, placement)
        };
        Assignment {
            shards: self.state.map.shards.iter().map(placement).collect(),
        }
    }

    /// The most even choice of leaders for the current replicas.
    pub(super) fn even_leaders(&self) -> Assignment {
        let mut problem = self.problem(&BTreeMap::new());
        // No node accepts replicas, so only leaders can change.
        problem.constraints.replicas_per_node_max = 0;
        let solution = solve(&problem, &self.previous(&BTreeMap::new()));
        solution.map_or_else(|_| Assignment::default(), |solution| solution.assignment)
    }

    /// Whether the node is reachable, and accepts replicas and leaderships.
    pub(super) fn accepts_more(&self, node: NodeId) -> bool {
        let eligibility = self.node_state(node).map(|now| self.eligibility(node, now));
        eligibility == Some(PlacementEligibility::Active) && self.observed.is_up(node)
    }

    /// What the solver may do with a node. A cordoned one keeps its replicas and gets no new ones.
    /// That also suits a node that restarts, is unavailable or has a full disk.
    fn eligibility(&self, node: NodeId, node_state: NodeState) -> PlacementEligibility {
        match node_state {
            NodeState::Lost => PlacementEligibility::Lost,
            NodeState::Decommissioning => PlacementEligibility::Decommissioning,
            NodeState::Cordoned | NodeState::Draining => PlacementEligibility::Cordoned,
            NodeState::Active => {
                let known = self.observed.nodes.get(&node);
                let takes_more = known.is_some_and(|node| !node.is_stopping);
                if takes_more && !self.is_unavailable(node) && !self.disk_is_full(node) {
                    PlacementEligibility::Active
                } else {
                    PlacementEligibility::Cordoned
                }
            }
        }
    }
}

/// The size of a shard, rounded down; 0 if it has no leader that reports it.
pub(super) fn size_bytes(observed: Option<&ShardObservation>) -> u64 {
    let size = observed.map_or(0, |observed| observed.size_bytes);
    size - size % SIZE_STEP_BYTES
}

fn load_per_second(observed: Option<&ShardObservation>) -> u64 {
    let load = observed.map_or(0, |observed| observed.load_per_second);
    load - load % LOAD_STEP_PER_SECOND
}
