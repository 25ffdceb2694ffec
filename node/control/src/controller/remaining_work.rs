//! Fills a [`Forecast`] with the work that remains after a plan, and explains what the placement
//! does not meet. Owns no state.
//!
//! The status of the cluster shows the result to operators. To **reshape** is to split or merge
//! shards. A **shortfall** is a shard for which the solver finds too few healthy nodes. A rule may
//! **pin** a shard to nodes; **exclusive** nodes should hold no other shards.
//!
//! The remaining work of a plan reuses the plan's solution and never calls the solver. So it lacks
//! the moves that become desirable only after its splits, merges and removals. A dry run has these,
//! too.

use carillon_types::ids::NodeId;

use super::Planner;
use super::desired::{DesiredMove, DesiredPlacement};
use super::forecast::{Forecast, PlannedLeader, PlannedMove, UnmetGoal};
use super::simulation::Simulation;
use crate::map::{MoveReason, NodeState, PlacementRule};
use crate::placement::{Assignment, Fit};

/// The maximum number of shards that a forecast names for their missing replicas.
const SHORTFALLS_MAX: usize = 16;
/// The maximum number of nodes that a forecast names as the cause of missing replicas.
const INACTIVE_NODES_MAX: usize = 4;
/// Why a cluster that accepts no writes does not follow its settings and rules.
const SHARDS_FIXED: &str = "only a primary cluster chooses its splits and merges";

impl Planner<'_> {
    /// The work that remains after the finished plan.
    pub(super) fn remaining_work(&self, desired: &DesiredPlacement) -> Forecast {
        let state = self.state;
        let mut shards = state.map.shards.iter();
        // The solver may ask for moves for balance that no plan starts: half of a swap. If nothing
        // blocks the plan and it still has no steps, such moves do not count as remaining work.
        let is_balanced = self.plan.steps.is_empty()
            && state.moves.is_empty()
            && self.health_blocker().is_none()
            && shards.all(|shard| self.group_blocker(shard).is_none());
        // Optional moves are left out while splits or merges are due, because these change them.
        let is_expected = |desired_move: &&DesiredMove| match desired_move.reason {
            MoveReason::Rule | MoveReason::LeaderZone => self.reshaping.is_none(),
            MoveReason::Rebalance => {
                self.reshaping.is_none() && state.settings.rebalance && !is_balanced
            }
            _ => true,
        };
        let mut moves = self.running_moves();

        // `later_moves` wait for a running move of their shard. `moves` are of the other shards.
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

        // Without moves, the map's preferred leaders are the goal, and not those of the solver.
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

        // Each split takes a new shard id, and ids are never reused. A running split has its id.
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
        // The rule cannot be judged before its split. It is unmet only if that split cannot happen.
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
        // A rule may name more nodes than a shard has replicas, or fewer.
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

    /// Where the cluster differs from its settings for a good reason, so that it is no unmet goal.
    fn notes(&self) -> Vec<String> {
        let state = self.state;

        // `counted` leaves out the shards that rules add to isolate slots.
        let (settings, counted) = (&state.settings, state.shards_counted());
        let mut notes = Vec::new();
        // The error of `next_merge` says why a merge cannot happen.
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
