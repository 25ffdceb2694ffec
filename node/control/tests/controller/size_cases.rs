//! Cases of the controller in which many nodes join, drain or leave at once.

use carillon_control::controller::{DrainViolation, drain_status, drain_violations};
use carillon_control::map::{
    ClusterSettings, DrainPurpose, META_SHARD, MetaCommand, MetaReply, NodeState, RemoveNode,
    SetNodeState, UpdateClusterSettings,
};
use carillon_control::placement::Zone;
use carillon_types::NodeId;

use crate::controller::cases::{create, healthy, node};
use crate::controller::invariants::convergence;
use crate::controller::world::World;

/// The number of ticks in which the nodes of a zone lose their leaderships.
const DRAIN_TICKS: u64 = 40;

fn accept(world: &mut World, command: MetaCommand) {
    let reply = world.apply(command);
    assert!(!matches!(reply, MetaReply::Rejected(_)), "{reply:?}");
}

fn set_states(world: &mut World, nodes: &[NodeId], node_state: NodeState) {
    for &node_id in nodes {
        let command = SetNodeState {
            node_id,
            node_state,
            forced: false,
            at: world.timestamp(),
        };
        accept(world, MetaCommand::SetNodeState(command));
    }
}

/// Returns a cluster that has grown from 3 to 24 nodes. Host `n` is in zone `(n + 1) % 3`.
fn grown(shards_per_node: u32, slot_bytes: u64) -> World {
    let mut world = World::in_three_zones(u64::from(shards_per_node));
    world.slot_bytes = Some(slot_bytes);
    for at in 3..24 {
        world.new_host();
        world.hosts[at].zone = Zone(format!("zone-{}", (at + 1) % 3));
    }
    let settings = ClusterSettings {
        replication_factor: 3,
        shards_min: 24 * shards_per_node,
        ..ClusterSettings::default()
    };
    let (change, at) = (settings.into(), world.timestamp());
    let command = MetaCommand::UpdateClusterSettings(UpdateClusterSettings { change, at });
    accept(&mut world, command);
    convergence::check(&mut world);
    world
}

fn nodes(world: &World, is_chosen: impl Fn(usize) -> bool) -> Vec<NodeId> {
    let chosen = world.by_node.iter().filter(|(_, at)| is_chosen(**at));
    chosen.map(|(node, _)| *node).collect()
}

fn assert_even(world: &World, amount: impl Fn(NodeId) -> u64) {
    let all: Vec<u64> = world
        .state
        .node_states
        .keys()
        .copied()
        .map(amount)
        .collect();
    let (sum, count) = (all.iter().sum::<u64>(), all.len() as u64);
    let is_close = |one: &u64| 5 * (one * count).abs_diff(sum) <= sum;
    assert!(all.iter().all(is_close), "not within 20 %: {all:?}");
}

/// The solver balances bytes first. That also balances the replicas if the shards are equal.
fn assert_balanced(world: &World) {
    let shards = &world.state.map.shards;
    assert_even(world, |node| {
        let its = shards.iter().filter(|one| one.replica_on(node).is_some());
        its.map(|one| world.size_bytes(one.shard_id)).sum()
    });
    if world.slot_bytes == Some(0) || (shards.len() / 6).is_power_of_two() {
        assert_even(world, |node| world.state.replicas_on(node) as u64);
    }
}

#[test]
fn nodes_are_balanced_after_scaling_from_3_to_24_to_6() {
    for (shards_per_node, slot_bytes) in [(2, 0), (3, 0), (4, 0), (2, 16 << 20), (3, 16 << 20)] {
        let mut world = grown(shards_per_node, slot_bytes);
        assert_balanced(&world);

        // The oldest nodes leave, and with them the leader of the meta group.
        let leaving = nodes(&world, |at| at < 18);
        set_states(&mut world, &leaving, NodeState::Decommissioning);
        convergence::check(&mut world);
        for node_id in leaving {
            let at = world.timestamp();
            accept(
                &mut world,
                MetaCommand::RemoveNode(RemoveNode { node_id, at }),
            );
        }
        convergence::check(&mut world);
        assert_balanced(&world);
        assert_eq!(world.finished_merges, 0);

        let voters = &world.meta.committed.voters;
        assert_eq!(voters.len(), 5);
        for zone in 0..3 {
            let its = voters
                .iter()
                .filter(|one| world.by_node[&one.node_id] % 3 == zone);
            assert!(its.count() <= 2, "{voters:?}");
        }
    }
}

#[test]
fn all_nodes_of_a_zone_drain_at_once_and_no_replica_moves() {
    let mut world = grown(2, 0);
    let moves = world.finished_moves;
    let observe = |world: &World| world.observed(world.meta.leader.map(|one| one.node_id));
    for zone in 0..3 {
        let draining = nodes(&world, |at| at % 3 == zone);
        set_states(&mut world, &draining, NodeState::Draining);
        (0..DRAIN_TICKS).for_each(|_| world.tick());

        let mut observed = observe(&world);
        for node in &draining {
            observed.nodes.get_mut(node).expect("a node").is_stopping = true;
        }
        for node in &draining {
            let status = drain_status(&world.state, &observed, *node);
            assert!(status.done, "node {node}: {status:?}");
            let harm = drain_violations(&world.state, &observed, *node, DrainPurpose::Restart);
            assert_eq!(harm, []);
        }
        set_states(&mut world, &draining, NodeState::Active);
        convergence::check(&mut world);
    }
    assert_eq!(world.finished_moves, moves);
}

#[test]
fn restart_endangers_the_meta_group_when_other_voters_are_stopping() {
    let state = create((1..=5).map(node).collect(), 1, 1);
    let mut observed = healthy(&state);
    for id in [4, 5] {
        observed
            .nodes
            .get_mut(&NodeId(id))
            .expect("a node")
            .is_stopping = true;
    }
    let harm = drain_violations(&state, &observed, NodeId(3), DrainPurpose::Restart);
    let expected = DrainViolation::NoMajority {
        shard_id: META_SHARD,
        node_id: NodeId(3),
        reachable: 2,
        voters: 5,
    };
    assert!(harm.contains(&expected), "{harm:?}");
}
