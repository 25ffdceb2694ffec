//! Convergence: after the faults end, the controller completes all work. Every shard then has all
//! its replicas on active nodes, decommissioned nodes are empty, and the settings and the rules are
//! met.

use carillon_control::controller::{drain_status, drain_violations, plan};
use carillon_control::map::{DrainPurpose, NodeState, ShardDescriptor};
use carillon_types::NodeId;

use crate::controller::group::ReplicaKey;
use crate::controller::world::World;

/// The maximum number of ticks until the cluster has converged.
const TICKS_MAX: u64 = 3_000;
/// The number of ticks without a step after which the cluster counts as converged.
const QUIET_TICKS: u64 = 25;

pub fn check(world: &mut World) {
    let mut quiet = 0;
    let end = world.now + TICKS_MAX;
    while quiet < QUIET_TICKS {
        assert!(
            world.now < end,
            "the cluster does not converge; last plan: {:#?}, moves: {:#?}, node states: {:?}",
            world.last_plan,
            world.state.moves,
            world.state.node_states
        );
        world.tick();
        let done = world.state.moves.is_empty()
            && world.state.splits.is_empty()
            && world.state.merges.is_empty()
            && world.in_flight.is_empty();
        let idle = done && world.last_plan.steps.is_empty();
        quiet = if idle && world.meta.leader.is_some() {
            quiet + 1
        } else {
            0
        };
    }
    let state = world.state.clone();
    assert!(
        state.moves.is_empty(),
        "{:?}, {:?}, {:#?}",
        state.moves,
        state.node_states,
        world.last_plan
    );
    for shard in &state.map.shards {
        let group = &world.groups[&shard.shard_id];
        assert!(!group.changing());
        assert_eq!(
            group.merge_state.prepared_by, None,
            "shard {} is still prepared for a merge",
            shard.shard_id
        );
        let placed = shard.replicas.iter().copied().map(ReplicaKey::from);
        assert!(
            placed.eq_sorted(&group.committed.voters),
            "{shard:?}: {group:?}"
        );
        assert!(group.committed.learners.is_empty(), "{group:?}");
        for replica in &shard.replicas {
            let node_state = state.node_state(replica.node_id);
            assert_eq!(
                node_state,
                Some(NodeState::Active),
                "{shard:?}: {:?}",
                world.last_plan
            );
        }
        assert_eq!(
            group.leader.map(|leader| leader.node_id),
            Some(shard.preferred_leader)
        );
    }
    for host in world.hosts.iter().filter(|host| !host.gone) {
        let Some(node) = host.node_id else {
            continue;
        };
        // A node that was removed from the cluster gets no new state, so it keeps old replicas.
        if state.node_state(node).is_some() {
            assert_eq!(host.replicas.len(), state.replicas_on(node), "node {node}");
        }
    }
    check_placement(world);
    check_drains(world);
    check_meta(world);
}

fn check_placement(world: &World) {
    let (state, last_plan) = (&world.state, &world.last_plan);
    let what = || format!("{state:#?}, {last_plan:#?}");
    assert!(!last_plan.remaining.has_work(), "{}", what());
    let (shards, factor) = (&state.map.shards, state.settings.replication_factor);
    let has_all = |shard: &ShardDescriptor| shard.replicas.len() == factor as usize;
    assert!(shards.iter().all(has_all), "{}", what());
    assert_eq!(state.replicas_reached, factor);
    assert!(shards.len() >= state.shards_target(), "{}", what());
    let is_explained =
        shards.len() == state.shards_target() || !last_plan.remaining.notes.is_empty();
    assert!(is_explained, "{}", what());
    let is_active = |node: NodeId| state.node_state(node) == Some(NodeState::Active);
    for rule in state.rules.iter() {
        let shard = state.map.shard_of(rule.slot()).expect("a slot has a shard");
        let is_alone = shard.slots.first == shard.slots.last;
        assert!(is_alone || !rule.isolate, "{}", what());
        let mut nodes = rule.nodes.clone();
        nodes.retain(|node| is_active(*node));
        let holding = nodes.iter().filter_map(|node| shard.replica_on(*node));
        let expected = nodes.len().min(factor as usize);
        assert_eq!(holding.count(), expected, "{}", what());
        let leads = nodes.contains(&shard.preferred_leader);
        assert!(leads || nodes.is_empty(), "{}", what());
    }
    // The nodes of rules have priority over the leader zones.
    if let Some(zone) = state.settings.preferred_leader_zones.first()
        && state.rules.iter().all(|rule| rule.nodes.is_empty())
    {
        let is_there = |node: NodeId| state.map.node(node).is_some_and(|node| node.zone == *zone);
        let mut nodes = state.node_states.keys();
        let is_possible = nodes.any(|node| is_active(*node) && is_there(*node));
        let leads = shards.iter().all(|shard| is_there(shard.preferred_leader));
        assert!(leads || !is_possible, "{}", what());
    }
}

fn check_drains(world: &World) {
    let Some(leader) = world.meta.leader else {
        return;
    };
    let observed = world.observed(Some(leader.node_id));
    assert_eq!(plan(&world.state, &observed).steps, []);
    for (node, node_state) in &world.state.node_states {
        let status = drain_status(&world.state, &observed, *node);
        let empties = node_state.is_leaving();
        assert_eq!(
            status.done, empties,
            "node {node}, {node_state}: {status:?}"
        );
        let violations = drain_violations(&world.state, &observed, *node, DrainPurpose::Restart);
        assert_eq!(
            violations.is_empty(),
            !world.is_needed(*node),
            "{violations:?}"
        );
    }
}

fn check_meta(world: &World) {
    let node_states = world.state.node_states.iter();
    let staying = node_states.filter(|(_, node_state)| **node_state != NodeState::Decommissioning);
    let wanted = match staying.count() {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    };
    let votes = |node: &NodeId| {
        world
            .meta
            .committed
            .voters
            .iter()
            .any(|replica| replica.node_id == *node)
    };
    let active = world.state.node_states.iter();
    let active = active
        .filter(|(_, node_state)| **node_state == NodeState::Active)
        .count();
    let voters = world.meta.committed.voters.len();
    assert!(
        voters == wanted || active < wanted,
        "the meta group has {voters} voters instead of {wanted}: {:?}, {:?}",
        world.meta,
        world.state.node_states
    );
    for (node, node_state) in &world.state.node_states {
        assert!(
            *node_state != NodeState::Decommissioning || !votes(node),
            "decommissioning node {node} still votes in the meta group"
        );
    }
}

trait SortedEq {
    fn eq_sorted(self, other: &std::collections::BTreeSet<ReplicaKey>) -> bool;
}

impl<I: Iterator<Item = ReplicaKey>> SortedEq for I {
    fn eq_sorted(self, other: &std::collections::BTreeSet<ReplicaKey>) -> bool {
        self.collect::<std::collections::BTreeSet<_>>() == *other
    }
}

impl World {
    /// Returns whether a group would lose its quorum without the node.
    fn is_needed(&self, node: NodeId) -> bool {
        let mut groups = self.groups.values().chain([&self.meta]);
        groups.any(|group| {
            let config = &group.committed;
            let votes = config.voters.iter().any(|voter| voter.node_id == node);
            let reachable =
                |voter: &ReplicaKey| voter.node_id != node && self.reaches(voter.node_id);
            votes && !config.quorum(reachable)
        })
    }
}
