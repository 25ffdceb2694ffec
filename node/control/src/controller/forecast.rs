//! The work that the controller has to do until the placement meets the settings and the rules, and
//! what it cannot meet. Owns no state.
//!
//! The remaining work of a plan reuses the plan's solution and never calls the solver. So it lacks
//! the moves that become desirable only after its splits, merges and removals. A dry run has these,
//! too.

use std::collections::BTreeMap;

use carillon_core::ids::{NodeId, ShardId, Slot};

use super::desired::{DesiredMove, DesiredPlacement};
use super::simulation::Simulation;
use super::{ClusterObservation, Planner, SPLIT_PAUSE_MS};
use crate::map::{ClusterSettings, MoveReason, NodeState, PlacementRule, SplitReason};
use crate::placement::{Assignment, Fit};

/// The allowance for a move without its data, and for a split or a merge, in seconds.
const STEP_S: u64 = 1;
/// The maximum number of shards that a forecast names for their missing replicas.
const SHORTFALLS_MAX: usize = 16;
/// The maximum number of nodes that a forecast names as the cause of missing replicas.
const INACTIVE_NODES_MAX: usize = 4;
/// Why a cluster that accepts no writes does not follow its settings and rules.
const SHARDS_FIXED: &str = "only a primary cluster chooses its splits and merges";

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
        let at_once = u64::from(settings.concurrent_moves_max);
        let busiest_bytes = sent_bytes.into_values().max().unwrap_or(0);
        let copying_s = busiest_bytes
            .max(self.bytes() / at_once)
            .div_ceil(settings.snapshot_bytes_per_s_max());
        let busiest_moves = moves_of.into_values().max().unwrap_or(0);
        let rounds = busiest_moves
            .div_ceil(u64::from(settings.concurrent_moves_per_node_max))
            .max((self.moves.len() as u64).div_ceil(at_once));
        let others = self.splits.len() + self.merges.len() + self.leaders.len().min(1);
        let overfull = self
            .splits
            .iter()
            .filter(|split| split.reason.is_overfull());
        let pauses = overfull.count().saturating_sub(1) as u64;
        copying_s + (rounds + others as u64) * STEP_S + pauses * (SPLIT_PAUSE_MS / 1_000) as u64
    }
}

impl Planner<'_> {
    /// The work that remains after the finished plan.
    pub(super) fn remaining_work(&self, desired: &DesiredPlacement) -> Forecast {
        let state = self.state;
        let mut shards = state.map.shards.iter();
        // The solver may ask for moves for balance that no plan starts: half of a swap.
        let is_balanced = self.plan.steps.is_empty()
            && state.moves.is_empty()
            && self.health_blocker().is_none()
            && shards.all(|shard| self.group_blocker(shard).is_none());
        let is_expected = |desired_move: &&DesiredMove| match desired_move.reason {
            MoveReason::Rule | MoveReason::LeaderZone => self.reshaping.is_none(),
            MoveReason::Rebalance => {
                self.reshaping.is_none() && state.settings.rebalance && !is_balanced
            }
            _ => true,
        };
        let mut moves = self.running_moves();
        let desired_moves = desired.later_moves.iter().chain(&desired.moves);
        moves.extend(desired_moves.filter(is_expected));
        let reshapes = !state.splits.is_empty()
            || !state.merges.is_empty()
            || self.next_split().is_some()
            || matches!(self.next_merge(), Ok(Some(_)));
        let mut forecast = if reshapes {
            let mut simulation = Simulation::new(state.clone(), self.observed.clone());
            simulation.make_moves(&moves);
            simulation.reshape();
            simulation.forecast
        } else {
            let planned = |one| PlannedMove::new(one, self.observed);
            Forecast {
                moves: moves.iter().map(planned).collect(),
                ..Forecast::default()
            }
        };
        let after_moves = (!moves.is_empty()).then_some(&desired.assignment);
        forecast.leaders = self.leader_changes(after_moves);
        self.explain(desired, &mut forecast);
        forecast
    }

    /// The running moves that are not cancelled.
    pub(super) fn running_moves(&self) -> Vec<DesiredMove> {
        let active = self.state.moves.values().filter(|one| one.is_active());
        let moves = active.map(|running| DesiredMove {
            shard_id: running.shard_id,
            to: running.add.map(|replica| replica.node_id),
            from: running.remove.map(|replica| replica.node_id),
            reason: running.reason,
        });
        moves.collect()
    }

    /// The shards whose leader is not the one in `assignment`, or else not the preferred one.
    pub(super) fn leader_changes(&self, assignment: Option<&Assignment>) -> Vec<PlannedLeader> {
        let changes = self.state.map.shards.iter().filter_map(|shard| {
            let shard_id = shard.shard_id;
            let assigned = assignment.and_then(|all| all.shards.get(&shard_id)?.preferred_leader);
            let to = assigned.unwrap_or(shard.preferred_leader);
            let from = self.observed.shards.get(&shard_id).map(|now| now.leader);
            (from != Some(to)).then_some(PlannedLeader { shard_id, from, to })
        });
        changes.collect()
    }

    /// Adds what the desired placement does not meet, and why.
    pub(super) fn explain(&self, desired: &DesiredPlacement, forecast: &mut Forecast) {
        let state = self.state;
        for shortfall in desired.shortfalls.iter().take(SHORTFALLS_MAX) {
            let (shard_id, healthy) = (shortfall.shard_id, shortfall.healthy);
            forecast.unmet.push(UnmetGoal {
                rule: None,
                shard_id: Some(shard_id),
                reason: format!(
                    "shard {shard_id} can have only {healthy} of {} replicas: {}{}{}",
                    shortfall.expected,
                    shortfall.reason,
                    self.inactive_nodes(),
                    self.full_disks()
                ),
            });
        }
        let (shards, target) = (state.map.shards.len(), state.shards_target());
        if shards + state.splits.len() + state.shard_ids_left() < target {
            forecast.unmet.push(UnmetGoal {
                rule: None,
                shard_id: None,
                reason: format!("too few shard ids are left for {target} shards; lower shards_min"),
            });
        }
        for rule in state.rules.iter() {
            let reason = self.unmet_reason(rule, &desired.assignment);
            forecast.unmet.extend(reason.map(|reason| UnmetGoal {
                rule: Some(rule.name.clone()),
                shard_id: state.map.shard_of(rule.slot()).map(|shard| shard.shard_id),
                reason,
            }));
        }
        let leader_zone = self.unmet_leader_zone(&desired.assignment);
        forecast.unmet.extend(leader_zone);
        forecast.notes.extend(self.notes());
        forecast.rebalancing_paused = self.rebalance_blocker();
    }

    /// Names the nodes that get no replicas because of their state, as the end of a sentence.
    fn inactive_nodes(&self) -> String {
        let nodes = self.state.node_states.iter();
        let inactive = nodes.filter_map(|(node, node_state)| match node_state {
            NodeState::Active if self.observed.stays_up(*node) => None,
            NodeState::Active => Some(format!("; node {node} is unreachable or stopping")),
            other => Some(format!("; node {node} is {other}")),
        });
        inactive.take(INACTIVE_NODES_MAX).collect()
    }

    /// The first leader zone, if it works but cannot have a replica of each shard. While it does
    /// not work, the next zone leads as intended.
    fn unmet_leader_zone(&self, assignment: &Assignment) -> Option<UnmetGoal> {
        let zone = self.state.settings.preferred_leader_zones.first()?;
        let nodes = self.state.map.nodes.iter();
        let there = nodes.filter(|node| node.zone == *zone);
        let there: Vec<NodeId> = there.map(|node| node.node_id).collect();
        let outside = assignment.shards.iter().filter(|(shard_id, placement)| {
            !self.constraints.pinned.contains_key(*shard_id)
                && !placement.replicas.iter().any(|node| there.contains(node))
        });
        let outside = outside.count();
        let works = there.iter().any(|node| self.accepts_more(*node));
        (works && outside > 0).then(|| UnmetGoal {
            rule: None,
            shard_id: None,
            reason: format!(
                "{outside} shards get no replica in the preferred leader zone {zone}, because its \
                 nodes are full or exclusive; add a node there"
            ),
        })
    }

    /// Why the assignment does not meet a rule; none if it does, or if a split comes first.
    fn unmet_reason(&self, rule: &PlacementRule, assignment: &Assignment) -> Option<String> {
        let state = self.state;
        let shard = state.map.shard_of(rule.slot())?;
        if state.rules.required_split(shard.slots).is_some() {
            if state.is_read_only() {
                return Some(format!("its shard needs a split, and {SHARDS_FIXED}"));
            }
            let why = "its shard cannot be split, because no shard id is left";
            return (state.shard_ids_left() + state.splits.len() == 0).then(|| why.to_owned());
        }
        let replicas = &assignment.shards.get(&shard.shard_id)?.replicas;
        let holds = |node: &NodeId| {
            replicas.contains(node) && self.node_state(*node).is_some_and(|now| !now.is_leaving())
        };
        let needed = (state.settings.replication_factor as usize).min(rule.nodes.len());
        if rule.nodes.iter().filter(|node| holds(node)).count() < needed {
            let node = *rule.nodes.iter().find(|node| !holds(node))?;
            return Some(match self.node_state(node) {
                None => format!("node {node} was removed; name another node"),
                Some(NodeState::Active) if !self.observed.stays_up(node) => {
                    format!("node {node} is unreachable or stopping")
                }
                Some(NodeState::Active) => {
                    format!("node {node} has no space for shard {}", shard.shard_id)
                }
                Some(node_state) => format!("node {node} is {node_state}"),
            });
        }
        let mut exclusive = rule.nodes.iter().copied().filter(|_| rule.exclusive);
        exclusive.find_map(|node| {
            let others = assignment.shards.iter().filter(|(shard_id, placement)| {
                placement.replicas.contains(&node)
                    && self.constraints.fit(**shard_id, node) == Fit::Excluded
            });
            let others = others.count();
            (others > 0).then(|| {
                format!(
                    "node {node} keeps replicas of {others} other shards, which would otherwise \
                     lose a replica or a zone; add a node in its zone"
                )
            })
        })
    }

    fn notes(&self) -> Vec<String> {
        let state = self.state;
        let (settings, counted) = (&state.settings, state.shards_counted());
        let mut notes = Vec::new();
        let is_fixed = state.is_read_only() && counted != settings.shards_min;
        if let Some(why) = self.next_merge().err().or(is_fixed.then_some(SHARDS_FIXED)) {
            let min = settings.shards_min;
            notes.push(format!(
                "the cluster keeps {counted} shards, not {min}: {why}"
            ));
        }
        if counted >= settings.shards_max
            && let Some((shard, reason)) = self.most_overfull()
        {
            notes.push(format!(
                "shard {} is not split for its {reason}; raise shards_max",
                shard.shard_id
            ));
        }
        if let Some(zone) = settings.preferred_leader_zones.first() {
            let mut there = state.map.nodes.iter().filter(|node| node.zone == *zone);
            if !there.any(|node| self.accepts_more(node.node_id)) {
                notes.push(format!(
                    "the preferred leader zone {zone} has no active node"
                ));
            }
        }
        notes
    }
}
