//! Sets the preferred leaders, and transfers leaderships away from draining nodes. Owns no state. A
//! shard's own leader transfers the leadership to the preferred leader.
//!
//! The **preferred leader** is the node in the shard map that should lead a shard. A node's
//! **rank** says how well it suits; smaller is better. Nodes to which a rule pins the shard come
//! first, then the preferred leader zones in their order. `desired_leader` is the choice of the
//! solver.
//!
//! Invariants: preferred leaders are balanced only while no replica moves and the cluster is
//! healthy; a leadership is transferred only after another node is preferred, because it would
//! return otherwise.

use std::collections::BTreeMap;

use carillon_types::ids::{NodeId, Replica, ShardId};

use super::desired::DesiredPlacement;
use super::{Planner, Step};
use crate::map::{
    META_SHARD, MetaCommand, MoveStep, NodeState, SetPreferredLeaders, ShardDescriptor,
};

/// The maximum number of leaderships that one plan transfers away from a node. Each transfer is an
/// election.
pub const LEADER_TRANSFERS_PER_NODE_MAX: usize = 4;
/// The maximum number of preferred leaders that one plan sets.
pub const PREFERRED_LEADERS_MAX: usize = 512;

impl Planner<'_> {
    /// Sets a new preferred leader for shards whose current one is on a node that may not lead, or
    /// where a rule or the preferred leader zones ask for another.
    pub(super) fn plan_leaders(&mut self, desired: &DesiredPlacement) {
        let state = self.state;
        let mut leader_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for shard in &state.map.shards {
            *leader_counts.entry(shard.preferred_leader).or_default() += 1;
        }

        let mut leaders: Vec<(ShardId, NodeId)> = Vec::new();
        for shard in &state.map.shards {
            let now = shard.preferred_leader;
            let desired_leader = desired.leader(shard.shard_id);
            let next = if self.node_state(now).is_some_and(NodeState::may_lead) {
                self.better_leader(shard, desired_leader, &leader_counts)
            } else {
                self.next_preferred_leader(shard, desired_leader, &leader_counts)
            };
            if let Some(next) = next {
                *leader_counts.entry(now).or_default() -= 1;
                *leader_counts.entry(next).or_default() += 1;
                leaders.push((shard.shard_id, next));
            }
        }
        self.propose_preferred_leaders(leaders);
    }

    /// Balances the preferred leaders, once no replica moves and the cluster is healthy.
    pub(super) fn plan_even_leaders(&mut self) {
        // `epoch_changes`: an earlier step of this plan changes the map. A balance that is computed
        // now would be for a placement that is about to change.
        let moves = self.epoch_changes || !self.state.moves.is_empty();
        if moves || self.starts_moves() || self.rebalance_blocker().is_some() {
            return;
        }
        let even = self.even_leaders();
        let mut leaders = Vec::new();
        for shard in &self.state.map.shards {
            let placement = even.shards.get(&shard.shard_id);
            let desired_leader = placement.and_then(|placement| placement.preferred_leader);
            let changes = |node: &NodeId| {
                *node != shard.preferred_leader && shard.replica_on(*node).is_some()
            };
            leaders.extend(
                desired_leader
                    .filter(changes)
                    .map(|node| (shard.shard_id, node)),
            );
        }
        self.propose_preferred_leaders(leaders);
    }

    fn starts_moves(&self) -> bool {
        let mut steps = self.plan.steps.iter();
        steps.any(|step| matches!(step, Step::Propose(MetaCommand::StartMove(_))))
    }

    fn propose_preferred_leaders(&mut self, mut leaders: Vec<(ShardId, NodeId)>) {
        leaders.truncate(PREFERRED_LEADERS_MAX);
        if !leaders.is_empty() {
            let command = SetPreferredLeaders { leaders };
            self.propose_change(MetaCommand::SetPreferredLeaders(command));
        }
    }

    /// The rank of a node for a shard. The flag compares the pinning, and the number the zone.
    fn leader_rank(&self, shard_id: ShardId, node: NodeId) -> Option<(bool, usize)> {
        let zone = &self.state.map.node(node)?.zone;
        Some(self.constraints.leader_rank(shard_id, node, zone))
    }

    /// A replica that meets the rules and the preferred leader zones better than the preferred
    /// leader. Without it, an election would pick any replica while the first zone is down.
    fn better_leader(
        &self,
        shard: &ShardDescriptor,
        desired_leader: Option<NodeId>,
        leader_counts: &BTreeMap<NodeId, usize>,
    ) -> Option<NodeId> {
        let (constraints, shard_id) = (&self.constraints, shard.shard_id);
        let is_pinned = constraints.pinned.contains_key(&shard_id);
        if constraints.preferred_leader_zones.is_empty() && !is_pinned {
            return None;
        }

        let running = self.state.moves.get(&shard_id);
        let leaving = running.and_then(|running| running.remove);
        let staying = shard.replicas.iter().filter(|old| Some(**old) != leaving);
        let nodes = staying.map(|replica| replica.node_id);
        let rank = |node: NodeId| self.leader_rank(shard_id, node);
        // The best rank wins, then the solver's choice, then the node that leads the fewest shards.
        let best = nodes
            .filter(|node| self.accepts_more(*node))
            .min_by_key(|node| {
                let count = leader_counts.get(node).copied().unwrap_or(0);
                (rank(*node), Some(*node) != desired_leader, count, *node)
            })?;
        let now = shard.preferred_leader;
        // An equal rank is no reason for an election. *Unavailable* means unreachable for longer
        // than a setting allows, so a short restart keeps the preferred leader.
        (self.is_unavailable(now) || rank(best) < rank(now)).then_some(best)
    }

    /// The new preferred leader of a shard whose current one may not lead; none if no node may.
    /// Only active and cordoned nodes may lead. One that is down or stopping is the last choice.
    fn next_preferred_leader(
        &mut self,
        shard: &ShardDescriptor,
        desired_leader: Option<NodeId>,
        leader_counts: &BTreeMap<NodeId, usize>,
    ) -> Option<NodeId> {
        let running = self.state.moves.get(&shard.shard_id);
        let leaving = running.and_then(|running| running.remove);
        let nodes = shard.replicas.iter().map(|replica| replica.node_id);
        let may = nodes.filter(|node| self.node_state(*node).is_some_and(NodeState::may_lead));
        // `false` sorts first, so each flag names a disadvantage, the worst first.
        let best = may.min_by_key(|node| {
            let is_leaving = leaving.is_some_and(|replica| replica.node_id == *node);
            let count = leader_counts.get(node).copied().unwrap_or(0);
            let up = self.observed.stays_up(*node);
            let rank = self.leader_rank(shard.shard_id, *node);
            (
                !up,
                is_leaving,
                rank,
                Some(*node) != desired_leader,
                count,
                *node,
            )
        });

        if best.is_none() {
            let shard_id = shard.shard_id;
            self.add_shard_blocker(
                shard_id,
                format!(
                    "shard {shard_id} has no replica on a node that may lead it; activate one of \
                     its nodes"
                ),
            );
        }
        best
    }

    /// Transfers leaderships away from draining nodes.
    pub(super) fn plan_transfers(&mut self) {
        let mut transfers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (shard_id, observed) in &self.observed.shards {
            let from = observed.leader;
            // A transfer waits while the group's members change, in this plan or already.
            if !self.is_draining(from) || self.changing.contains(shard_id) || observed.changing {
                continue;
            }
            let Some(shard) = self.state.map.shard(*shard_id) else {
                continue;
            };
            let running = self.state.moves.get(shard_id);
            let changes_voters = running
                .is_some_and(|running| matches!(running.step, MoveStep::ChangingVoters { .. }));
            // A move that changes the voters makes its own transfer. And while the draining node is
            // still preferred, the new leader would hand the leadership back.
            if changes_voters || shard.preferred_leader == from {
                continue;
            }

            let may = |voter: &&Replica| {
                self.node_state(voter.node_id)
                    .is_some_and(NodeState::may_lead)
            };
            let voters: Vec<Replica> = observed.voters.iter().filter(may).copied().collect();
            let count = transfers.entry(from).or_default();
            match self.best_leader(observed, &voters, shard.preferred_leader) {
                Some(to) if *count < LEADER_TRANSFERS_PER_NODE_MAX => {
                    *count += 1;
                    self.transfer(*shard_id, from, to);
                }
                // A later plan makes this transfer.
                Some(_) => {}
                None => self.add_blocker(
                    Some(from),
                    Some(*shard_id),
                    format!(
                        "no other replica of shard {shard_id} can lead it; restart its \
                         unreachable nodes"
                    ),
                ),
            }
        }

        self.plan_meta_transfer();
    }

    fn plan_meta_transfer(&mut self) {
        let meta = &self.observed.meta;
        if meta.changing {
            return;
        }
        if let Some(to) = self.next_meta_leader() {
            self.transfer(META_SHARD, meta.leader, to);
        }
    }

    /// The next leader of the meta group if its current one may not lead; none if no transfer is
    /// needed or possible.
    pub(super) fn next_meta_leader(&self) -> Option<NodeId> {
        let meta = &self.observed.meta;
        let may_lead = |node: NodeId| self.node_state(node).is_some_and(NodeState::may_lead);
        if may_lead(meta.leader) {
            return None;
        }
        let may = |node: &NodeId| {
            may_lead(*node) && self.observed.stays_up(*node) && meta.is_caught_up(*node)
        };
        let voters = meta.voters.iter().copied().filter(may);
        // A node with a skewed clock would transfer the leadership again, so it comes last.
        voters.min_by_key(|node| (self.observed.is_clock_skewed(*node), *node))
    }

    pub(super) fn is_draining(&self, node: NodeId) -> bool {
        self.node_state(node).is_some_and(NodeState::is_draining)
    }
}
