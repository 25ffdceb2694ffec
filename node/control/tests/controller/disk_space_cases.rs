//! Nearly full disks: they get no new replicas, whatever capacity their nodes are configured with.

use carillon_control::controller::{
    ClusterObservation, DISK_RESERVE_BYTES, Plan, SIZE_STEP_BYTES, Step, plan,
};
use carillon_control::map::{MetaCommand, MetaState, MoveReason, NodeState, StartMove};
use carillon_control::placement::Zone;
use carillon_types::{NodeId, ShardId};

use crate::baseline::apply_meta;
use crate::controller::cases::{cluster, healthy, make_unreachable, set};

/// The maximum number of plans until moves start. The first plans replace the preferred leaders
/// on the lost node.
const PLANS_MAX: usize = 5;
const MIB: u64 = 1 << 20;

/// Creates a cluster of five nodes, of which node 5 is lost.
fn one_lost() -> MetaState {
    let mut state = cluster(5, 12, 3);
    set(&mut state, 5, NodeState::Lost, true);
    state
}

fn observed(state: &MetaState, size_bytes: u64, free: impl Fn(u64) -> u64) -> ClusterObservation {
    let mut observed = healthy(state);
    for (node, observed) in &mut observed.nodes {
        observed.disk_free_bytes = Some(free(node.0));
    }
    for shard in observed.shards.values_mut() {
        shard.size_bytes = size_bytes;
    }
    make_unreachable(&mut observed, state, 5, 900);
    observed
}

/// Returns the target nodes of the first plan that starts moves, and this plan. If no plan starts
/// moves, returns no nodes and the last plan.
fn new_moves(state: &mut MetaState, observed: &ClusterObservation) -> (Vec<NodeId>, Plan) {
    let mut last = Plan::default();
    for _ in 0..PLANS_MAX {
        last = plan(state, observed);
        let to = |step: &Step| match step {
            Step::Propose(MetaCommand::StartMove(StartMove { to, .. })) => *to,
            _ => None,
        };
        let new_moves: Vec<NodeId> = last.steps.iter().filter_map(to).collect();
        if !new_moves.is_empty() {
            return (new_moves, last);
        }
        for step in &last.steps {
            if let Step::Propose(command) = step {
                apply_meta(state, command.clone());
            }
        }
    }
    (Vec::new(), last)
}

#[test]
fn replicas_move_to_disks_with_free_space() {
    let mut state = one_lost();
    let full = DISK_RESERVE_BYTES + SIZE_STEP_BYTES - 1;
    let observed = observed(&state, 10 * MIB, |node| match node {
        4 => full,
        _ => u64::MAX,
    });
    let (to, last) = new_moves(&mut state, &observed);
    assert!(!to.is_empty(), "{last:?}");
    assert!(!to.contains(&NodeId(4)), "{to:?}");
}

#[test]
fn blocked_replica_move_names_full_disks() {
    let mut state = one_lost();
    let full = observed(&state, 10 * MIB, |_| DISK_RESERVE_BYTES);
    let (to, last) = new_moves(&mut state, &full);
    assert_eq!(to, []);
    let says = |blocker: &&carillon_control::controller::Blocker| {
        blocker
            .text
            .contains("the disks of these nodes are full: 1, 2, 3, 4")
    };
    assert!(
        last.blockers.iter().any(|blocker| says(&blocker)),
        "{last:#?}"
    );
    // Node 1 stays a preferred leader: a full disk does not change leaders.
    let lead = state.map.shards.iter().map(|shard| shard.preferred_leader);
    assert!(lead.into_iter().any(|node| node == NodeId(1)));
    let observed = observed(&state, 10 * MIB, |_| u64::MAX);
    assert_ne!(new_moves(&mut state, &observed).0, []);
}

#[test]
fn running_move_names_the_full_disk_of_its_target() {
    let mut state = one_lost();
    let roomy = observed(&state, 10 * MIB, |_| u64::MAX);
    for step in new_moves(&mut state, &roomy).1.steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    let running = *state.moves.values().next().expect("a move runs");
    let new = running.add.expect("the move has a target");
    let mut full = observed(&state, 10 * MIB, |_| DISK_RESERVE_BYTES);
    let group = full.shards.get_mut(&running.shard_id);
    group.expect("the shard is observed").learners.push(new);
    let why = format!("waits: the disk of node {} is almost full", new.node_id);
    let blockers = plan(&state, &full).blockers;
    assert!(
        blockers.iter().any(|blocker| blocker.text.contains(&why)),
        "{blockers:#?}"
    );
}

/// Rebalancing stops while a node is decommissioned. Moves that free space for the node's replicas
/// still run, since they belong to the drain. So do those that also lead into the leader zone.
#[test]
fn drain_first_moves_replicas_that_free_space() {
    check_drain_frees_space(Zone::default());
    check_drain_frees_space(Zone("leading".to_owned()));
}

/// `leader_zone` is the zone of the node that takes the displaced replica.
fn check_drain_frees_space(leader_zone: Zone) {
    let mut state = cluster(3, 4, 1);
    let on = |state: &MetaState, id: u32| {
        let shard = state.map.shard(ShardId(id)).expect("the shard exists");
        shard.replicas[0].node_id
    };
    let sizes = |state: &MetaState, observed: &mut ClusterObservation| {
        // The two shards that share a node get the small size.
        let nodes: Vec<NodeId> = (1..=4).map(|id| on(state, id)).collect();
        let crowded = |node: &NodeId| nodes.iter().filter(|other| *other == node).count() == 2;
        for id in 1..=4 {
            let small = crowded(&nodes[id as usize - 1]);
            let size = if small { 3 } else { 6 } * SIZE_STEP_BYTES;
            observed
                .shards
                .get_mut(&ShardId(id))
                .expect("the shard is observed")
                .size_bytes = size;
        }
        let drained = nodes.iter().find(|node| !crowded(node)).copied();
        (
            drained.expect("of three nodes with four shards, one node has one shard"),
            nodes,
        )
    };
    for node in &mut state.map.nodes {
        node.capacity_bytes = 10 * SIZE_STEP_BYTES;
    }
    let mut observed = healthy(&state);
    let (drained, nodes) = sizes(&state, &mut observed);
    for node in &mut state.map.nodes {
        let shards = nodes.iter().filter(|id| **id == node.node_id).count();
        if shards == 1 && node.node_id != drained {
            node.zone = leader_zone.clone();
        }
    }
    state.settings.preferred_leader_zones = vec![leader_zone];
    set(&mut state, drained.0, NodeState::Decommissioning, false);
    let new_moves = |plan: &Plan| {
        let start = |step: &Step| match step {
            Step::Propose(MetaCommand::StartMove(StartMove {
                shard_id,
                from: Some(from),
                reason,
                ..
            })) => Some((*shard_id, *from, *reason)),
            _ => None,
        };
        plan.steps.iter().filter_map(start).collect::<Vec<_>>()
    };
    let first = plan(&state, &observed);
    let [(shard_id, from, reason)] = new_moves(&first)[..] else {
        panic!("{first:#?}");
    };
    assert_eq!(reason, MoveReason::Drain);
    assert_ne!(from, drained);
    assert_eq!(nodes[shard_id.0 as usize - 1], from);
    assert!(
        first.blockers.iter().any(|blocker| blocker
            .text
            .contains("has no capacity until other replicas")),
        "{first:#?}"
    );
    for step in first.steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    // The move lasts as long as the drain needs it.
    let is_cancel = |step: &Step| matches!(step, Step::Propose(MetaCommand::CancelMove(_)));
    let steps = plan(&state, &observed).steps;
    assert!(!steps.iter().any(is_cancel), "{steps:?}");
    set(&mut state, drained.0, NodeState::Active, false);
    let steps = plan(&state, &observed).steps;
    assert!(steps.iter().any(is_cancel), "{steps:?}");
}

#[test]
fn moves_to_a_disk_are_limited_by_its_free_space() {
    let size = 1 << 30;
    for (left, fits) in [
        (size + SIZE_STEP_BYTES - 1, false),
        (size + SIZE_STEP_BYTES, true),
    ] {
        let mut state = one_lost();
        let observed = observed(&state, size, |_| DISK_RESERVE_BYTES + left);
        let (to, last) = new_moves(&mut state, &observed);
        assert_eq!(!to.is_empty(), fits, "{left}: {last:#?}");
        let mut nodes = to.clone();
        nodes.sort();
        nodes.dedup();
        assert_eq!(nodes.len(), to.len(), "each disk gets one replica: {to:?}");
    }
}
