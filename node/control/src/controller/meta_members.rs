//! Chooses the members of the meta group. All registered nodes are members, at least as learners.
//! Owns no state.
//!
//! The **meta group** is the Raft group that stores the shard map, which each node needs. Only a
//! few nodes vote, so that commits stay fast in a large cluster.
//!
//! Invariants: a plan makes at most one change, and only when most voters are reachable; a node
//! becomes a voter only after it has caught up; a healthy voter stays, unless another node spreads
//! the voters better over the zones.

use std::collections::BTreeMap;

use carillon_types::ids::NodeId;

use super::{Planner, Step};
use crate::map::NodeState;
use crate::placement::Zone;

/// The number of voters for a number of nodes: odd, and at most 5, which survives the loss of two.
const fn voters_for(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    }
}

/// How suitable a node is as a voter, best first. An unreachable voter comes before a learner, so
/// that a restart changes no voters. It is replaced only once it is marked lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    /// A reachable voter.
    Voter,
    /// A voter that is currently unreachable.
    Unreachable,
    /// A reachable learner that has caught up.
    Ready,
    /// A voter that is lost.
    Lost,
}

impl Planner<'_> {
    /// Plans at most one change: a new learner, else new voters, else the removal of a learner.
    pub(super) fn plan_members(&mut self) {
        let meta = &self.observed.meta;
        // The group's configuration is not known yet.
        if meta.voters.is_empty() {
            return;
        }
        if meta.changing {
            self.add_blocker(
                None,
                None,
                "the replicas of the meta group are changing".to_owned(),
            );
            return;
        }
        let reachable = meta.voters.iter().filter(|node| meta.is_reachable(**node));
        if 2 * reachable.count() <= meta.voters.len() {
            let text = "most voters of the meta group are unreachable; restart their nodes";
            self.add_blocker(None, None, text.to_owned());
            return;
        }

        // Each step names the log position of the membership for which it was planned.
        let config = meta.config;
        let member = |node: &NodeId| meta.voters.contains(node) || meta.learners.contains(node);
        let registered = self.state.node_states.iter();
        let mut missing = registered.filter(|(node, node_state)| {
            **node_state != NodeState::Lost && self.observed.is_up(**node) && !member(node)
        });
        if let Some((node_id, _)) = missing.next() {
            let node_id = *node_id;
            let step = Step::MetaAddLearner { node_id, config };
            self.plan.steps.push(step);
            return;
        }

        let voters = self.desired_voters();
        if !voters.is_empty() && !same_nodes(&voters, &meta.voters) {
            let reachable = voters.iter().filter(|node| meta.is_reachable(**node));
            if 2 * reachable.count() <= voters.len() {
                let text = "most of the meta group's next voters are unreachable".to_owned();
                self.add_blocker(None, None, text);
                return;
            }
            // The leader would remove itself, and the group would wait for an election.
            // If no transfer is possible, the change goes ahead anyway.
            if !voters.contains(&meta.leader) && self.next_meta_leader().is_some() {
                let text = "the meta group's leader transfers its leadership first".to_owned();
                self.add_blocker(None, None, text);
                return;
            }
            self.plan
                .steps
                .push(Step::MetaChangeVoters { voters, config });
            return;
        }

        // A learner whose node is no longer registered leaves the group.
        let mut learners = meta.learners.iter();
        if let Some(node_id) = learners.find(|node| self.node_state(**node).is_none()) {
            let node_id = *node_id;
            self.plan
                .steps
                .push(Step::MetaRemoveLearner { node_id, config });
        }
    }

    /// The voters that the group should have, sorted.
    fn desired_voters(&self) -> Vec<NodeId> {
        // Lost nodes count until they are removed, so a failure does not lower the wanted number.
        let stays = |node_state: &NodeState| *node_state != NodeState::Decommissioning;
        let staying = self
            .state
            .node_states
            .values()
            .filter(|node_state| stays(node_state));
        let voter_count = voters_for(staying.count());
        let mut candidates: Vec<(Fitness, &Zone, NodeId)> = Vec::new();
        for node in &self.state.map.nodes {
            if let Some(fitness) = self.fitness(node.node_id) {
                candidates.push((fitness, &node.zone, node.node_id));
            }
        }

        // Choose the voters one by one: the fittest first, then the leader, then from the zone with the
        // fewest voters so far.
        let mut zones: BTreeMap<&Zone, usize> = BTreeMap::new();
        let mut voters = Vec::new();
        while voters.len() < voter_count && !candidates.is_empty() {
            let order = |(fitness, zone, node): &(Fitness, &Zone, NodeId)| {
                let zone_voters = zones.get(zone).copied().unwrap_or(0);
                let is_leader = *node == self.observed.meta.leader;
                (*fitness, !is_leader, zone_voters, *node)
            };
            let best = (0..candidates.len()).min_by_key(|at| order(&candidates[*at]));
            let (_, zone, node) = candidates.swap_remove(best.expect("there are candidates"));
            *zones.entry(zone).or_default() += 1;
            voters.push(node);
        }

        // Lost voters were chosen last, for lack of other nodes. Drop them while the reachable
        // voters would be no majority.
        let meta = &self.observed.meta;
        let reachable = voters
            .iter()
            .filter(|node| meta.is_reachable(**node))
            .count();
        let is_lost = |node: &NodeId| self.node_state(*node) == Some(NodeState::Lost);
        while 2 * reachable <= voters.len() && voters.last().is_some_and(is_lost) {
            voters.pop();
        }

        // An even number of voters survives no more losses than one voter less. So no learner is
        // promoted to make the number even, but an existing voter stays.
        let votes_already = |node: &NodeId| meta.voters.contains(node);
        if voters.len().is_multiple_of(2) && !voters.last().is_none_or(votes_already) {
            voters.pop();
        }

        // Improve the spread over the zones only when nothing else changes.
        if same_nodes(&voters, &meta.voters)
            && let Some((leaving, joining)) = self.swap_for_spread(&voters)
        {
            voters.retain(|node| *node != leaving);
            voters.push(joining);
        }
        voters.sort();
        voters
    }

    /// A voter, and a learner to replace it whose zone has at least two voters fewer. Otherwise the
    /// first nodes of a cluster would keep the majority, and the loss of their zone would stop the
    /// meta group. None unless all voters are healthy.
    fn swap_for_spread(&self, voters: &[NodeId]) -> Option<(NodeId, NodeId)> {
        let is_healthy = |node: &NodeId| {
            self.fitness(*node) == Some(Fitness::Voter) && self.observed.stays_up(*node)
        };
        if !voters.iter().all(is_healthy) {
            return None;
        }
        let zone_of = |node: NodeId| self.state.map.node(node).map(|node| &node.zone);
        let with_zone_voters = |node: &NodeId| {
            let zone = zone_of(*node);
            let zone_voters = voters.iter().filter(|voter| zone_of(**voter) == zone);
            (zone_voters.count(), *node)
        };

        let meta = &self.observed.meta;
        let followers = voters.iter().filter(|node| **node != meta.leader);
        let (most, leaving) = followers.map(with_zone_voters).max()?;
        let is_ready = |node: &&NodeId| self.fitness(**node) == Some(Fitness::Ready);
        let ready = meta.learners.iter().filter(is_ready);
        let (fewest, joining) = ready.map(with_zone_voters).min()?;
        // With a difference of one, the zones would only trade places, again in each plan.
        (most >= fewest + 2).then_some((leaving, joining))
    }

    /// None if the node must not be a voter.
    /// A cordoned or stopping node keeps its vote, but gets no new one.
    fn fitness(&self, node: NodeId) -> Option<Fitness> {
        let meta = &self.observed.meta;
        let votes = meta.voters.contains(&node);
        match self.node_state(node)? {
            NodeState::Decommissioning => None,
            NodeState::Lost => votes.then_some(Fitness::Lost),
            _ if votes && meta.is_reachable(node) => Some(Fitness::Voter),
            _ if votes => Some(Fitness::Unreachable),
            node_state => {
                let ready = node_state == NodeState::Active
                    && self.observed.stays_up(node)
                    && meta.learners.contains(&node)
                    && meta.is_caught_up(node);
                ready.then_some(Fitness::Ready)
            }
        }
    }
}

fn same_nodes(one: &[NodeId], other: &[NodeId]) -> bool {
    one.len() == other.len() && one.iter().all(|node| other.contains(node))
}
