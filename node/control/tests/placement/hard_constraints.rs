//! A simple check of the hard constraints. It shares no code with the solver, and uses only the
//! solution.

use std::collections::{BTreeMap, BTreeSet};

use carillon_control::placement::{
    Assignment, Node, Placement, PlacementEligibility, Problem, Shard, Shortfall, ShortfallReason,
    Solution, Zone,
};
use carillon_types::{NodeId, ShardId};

struct Check<'a> {
    problem: &'a Problem,
    previous: &'a Assignment,
    solution: &'a Solution,
    nodes: BTreeMap<NodeId, &'a Node>,
}

/// Panics if the solution violates a hard constraint.
pub fn check_hard(problem: &Problem, previous: &Assignment, solution: &Solution) {
    let nodes = problem.nodes.iter();
    let check = Check {
        problem,
        previous,
        solution,
        nodes: nodes.map(|node| (node.node_id, node)).collect(),
    };
    let expected: BTreeSet<ShardId> = problem.shards.iter().map(|shard| shard.shard_id).collect();
    let placed: BTreeSet<ShardId> = solution.assignment.shards.keys().copied().collect();
    assert_eq!(
        placed, expected,
        "the solution must contain exactly the shards of the problem"
    );
    for shard in &problem.shards {
        let placement = &solution.assignment.shards[&shard.shard_id];
        check.replicas(shard, placement);
        check.could_not_be_better(shard, placement);
        check.leader(shard, placement);
        check.shortfall(shard, placement);
    }
    check.limits_of_nodes();
}

impl Check<'_> {
    /// Returns the known nodes that had a replica of the shard before.
    fn before(&self, shard_id: ShardId) -> BTreeSet<NodeId> {
        let placement = self.previous.shards.get(&shard_id);
        let replicas = placement.map_or(&[][..], |placement| &placement.replicas);
        let known = replicas.iter().filter(|id| self.nodes.contains_key(id));
        known.copied().collect()
    }

    fn eligibility(&self, node_id: &NodeId) -> PlacementEligibility {
        self.nodes[node_id].eligibility
    }

    fn healthy(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        let healthy = |id: &NodeId| self.eligibility(id).is_healthy();
        nodes.into_iter().filter(healthy).count()
    }

    fn used_bytes(&self, node_id: NodeId) -> u128 {
        let shards = self.problem.shards.iter();
        let here = shards.filter(|shard| {
            let placement = &self.solution.assignment.shards[&shard.shard_id];
            placement.replicas.contains(&node_id)
        });
        here.map(|shard| u128::from(shard.size_bytes)).sum()
    }

    fn count(&self, node_id: NodeId) -> usize {
        let placements = self.solution.assignment.shards.values();
        let here = placements.filter(|placement| placement.replicas.contains(&node_id));
        here.count()
    }

    fn replicas(&self, shard: &Shard, placement: &Placement) {
        let id = shard.shard_id;
        let expected = self.problem.replication_factor as usize;
        let after: BTreeSet<NodeId> = placement.replicas.iter().copied().collect();
        let before = self.before(id);
        assert_eq!(
            after.len(),
            placement.replicas.len(),
            "shard {id} has two replicas on one node"
        );
        assert!(after.len() <= expected, "shard {id} has too many replicas");
        assert!(
            after.len() >= before.len().min(expected),
            "shard {id} lost replicas without a replacement"
        );
        assert!(
            self.healthy(after.clone()) >= self.healthy(before.clone()).min(expected),
            "shard {id} lost healthy replicas without a replacement"
        );
        for node in after.difference(&before) {
            assert_eq!(
                self.eligibility(node),
                PlacementEligibility::Active,
                "shard {id} has a new replica on node {node}, which is not active"
            );
        }
    }

    /// Returns the nodes that have space for another replica of the shard.
    fn free_for<'a>(
        &'a self,
        shard: &'a Shard,
        placement: &'a Placement,
    ) -> impl Iterator<Item = &'a Node> {
        self.problem.nodes.iter().filter(move |node| {
            let used = self.used_bytes(node.node_id) + u128::from(shard.size_bytes);
            let count = self.count(node.node_id);
            node.eligibility == PlacementEligibility::Active
                && !placement.replicas.contains(&node.node_id)
                && used <= u128::from(node.capacity_bytes)
                && count < self.problem.constraints.replicas_per_node_max as usize
        })
    }

    fn could_not_be_better(&self, shard: &Shard, placement: &Placement) {
        let id = shard.shard_id;
        let expected = self.problem.replication_factor as usize;
        if self.healthy(placement.replicas.iter().copied()) < expected {
            let free: Vec<_> = self.free_for(shard, placement).collect();
            assert!(
                free.is_empty(),
                "shard {id} lacks replicas, but {free:?} have space"
            );
        }
        if self.problem.constraints.pinned.contains_key(&id) {
            return;
        }
        let crowd = |zone: &Zone| {
            let replicas = placement.replicas.iter();
            let there = replicas.filter(|node| self.nodes[node].zone == *zone);
            there.count()
        };
        let most = placement.replicas.iter();
        let most = most.map(|node| crowd(&self.nodes[node].zone)).max();
        for node in self.free_for(shard, placement) {
            assert!(
                crowd(&node.zone) + 2 > most.unwrap_or(0),
                "shard {id}: a replica on node {} would improve the spread over zones",
                node.node_id
            );
        }
    }

    fn leader(&self, shard: &Shard, placement: &Placement) {
        let id = shard.shard_id;
        let healthy = self.healthy(placement.replicas.iter().copied());
        let Some(leader) = placement.preferred_leader else {
            assert_eq!(healthy, 0, "shard {id} has healthy replicas but no leader");
            return;
        };
        assert_eq!(
            placement.replicas.first(),
            Some(&leader),
            "shard {id}: the leader is not the first replica"
        );
        assert!(
            self.eligibility(&leader).is_healthy(),
            "shard {id} has its leader on node {leader}, which is not healthy"
        );
        let before = self.previous.shards.get(&id);
        let stays = before.and_then(|before| before.preferred_leader) == Some(leader);
        let mut replicas = placement.replicas.iter();
        let choice = replicas.any(|node| self.eligibility(node) == PlacementEligibility::Active);
        if choice && !stays {
            assert_eq!(
                self.eligibility(&leader),
                PlacementEligibility::Active,
                "shard {id} has a new leader on a node that is not active"
            );
        }
    }

    fn shortfall(&self, shard: &Shard, placement: &Placement) {
        let replicas = placement.replicas.iter();
        let count = |eligibility| {
            replicas
                .clone()
                .filter(|node| self.eligibility(node) == eligibility)
                .count()
        };
        let healthy = self.healthy(replicas.clone().copied());
        let mut shortfalls = self.solution.shortfalls.iter();
        let found = shortfalls.find(|shortfall| shortfall.shard_id == shard.shard_id);
        if healthy == self.problem.replication_factor as usize {
            assert_eq!(found, None);
            return;
        }
        let reason = self.reason(shard, placement);
        let expected = Shortfall {
            shard_id: shard.shard_id,
            expected: self.problem.replication_factor,
            healthy: healthy as u32,
            decommissioning: count(PlacementEligibility::Decommissioning) as u32,
            lost: count(PlacementEligibility::Lost) as u32,
            reason,
        };
        assert_eq!(found, Some(&expected));
    }

    fn reason(&self, shard: &Shard, placement: &Placement) -> ShortfallReason {
        let nodes = self.problem.nodes.iter();
        let active = nodes.filter(|node| node.eligibility == PlacementEligibility::Active);
        let others = active.clone();
        let others = others.filter(|node| !placement.replicas.contains(&node.node_id));
        let free = others.map(|node| {
            let used = self.used_bytes(node.node_id);
            u128::from(node.capacity_bytes).saturating_sub(used) as u64
        });
        match free.max() {
            None => ShortfallReason::TooFewNodes {
                active: active.count() as u32,
            },
            Some(free_bytes_max) if free_bytes_max < shard.size_bytes => {
                ShortfallReason::NoCapacity {
                    size_bytes: shard.size_bytes,
                    free_bytes_max,
                }
            }
            Some(_) => ShortfallReason::TooManyReplicas {
                max: self.problem.constraints.replicas_per_node_max,
            },
        }
    }

    fn limits_of_nodes(&self) {
        for node in &self.problem.nodes {
            let shards = self.solution.assignment.shards.iter();
            let mut new = shards.filter(|(shard_id, placement)| {
                let here = placement.replicas.contains(&node.node_id);
                here && !self.before(**shard_id).contains(&node.node_id)
            });
            if new.next().is_none() {
                continue;
            }
            let used = self.used_bytes(node.node_id);
            let max = self.problem.constraints.replicas_per_node_max as usize;
            assert!(used <= u128::from(node.capacity_bytes), "{}", node.node_id);
            assert!(self.count(node.node_id) <= max, "{}", node.node_id);
        }
    }
}
