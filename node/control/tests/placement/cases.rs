//! Cases of the placement solver: invalid problems, shortfalls, the preferences of repair, and
//! problems that once had a wrong solution.

use std::collections::BTreeMap;

use carillon_control::placement::{
    Assignment, Constraints, GAIN_PERCENT_MAX, NODES_MAX, Node, PROBLEM_SHARDS_MAX,
    PlacementEligibility, PlacementError, Problem, REPLICATION_FACTOR_MAX, Shortfall,
    ShortfallReason, WEIGHT_MAX, Zone, solve,
};
use carillon_types::{NodeId, ShardId};

use crate::placement::cluster::{
    assignment, equal, first_placement, node, replica_counts, shard, solved, with_eligibility,
};
use crate::placement::hard_constraints::check_hard;

#[test]
fn rejects_invalid_placement_input() {
    let good = equal(3, 1, 2, 3);
    let with = |change: fn(&mut Problem)| {
        let mut problem = good.clone();
        change(&mut problem);
        problem
    };
    let node_id = NodeId(2);
    let shard_id = ShardId(1);
    let max = REPLICATION_FACTOR_MAX;
    let cases = [
        (
            with(|problem| problem.nodes.push(node(2, 5))),
            PlacementError::DuplicateNode { node_id },
            "node 2 is listed twice; list every node once",
        ),
        (
            with(|problem| problem.shards.push(shard(1, 0, 0))),
            PlacementError::DuplicateShard { shard_id },
            "shard 1 is listed twice; list every shard once",
        ),
        (
            with(|problem| problem.replication_factor = 0),
            PlacementError::ReplicationOutOfRange { max, actual: 0 },
            "0 replicas of a shard are not possible; use 1 to 7",
        ),
        (
            with(|problem| problem.replication_factor = 8),
            PlacementError::ReplicationOutOfRange { max, actual: 8 },
            "8 replicas of a shard are not possible; use 1 to 7",
        ),
        (
            with(|problem| problem.nodes[1].weight = 0),
            PlacementError::WeightOutOfRange {
                node_id,
                max: WEIGHT_MAX,
                actual: 0,
            },
            "node 2 has weight 0; use 1 to 10000, or drain the node",
        ),
        (
            with(|problem| problem.constraints.gain_percent_min = 101),
            PlacementError::GainOutOfRange {
                max: GAIN_PERCENT_MAX,
                actual: 101,
            },
            "a minimum gain of 101 percent is not possible; use 0 to 100",
        ),
        (
            equal(NODES_MAX as u64 + 1, 1, 1, 3),
            PlacementError::TooManyNodes {
                max: NODES_MAX,
                actual: NODES_MAX + 1,
            },
            "there are 1025 nodes; at most 1024 are allowed",
        ),
        (
            equal(3, 1, PROBLEM_SHARDS_MAX as u32 + 1, 3),
            PlacementError::TooManyShards {
                max: PROBLEM_SHARDS_MAX,
                actual: PROBLEM_SHARDS_MAX + 1,
            },
            "there are 65537 shards; at most 65536 are allowed",
        ),
    ];
    for (problem, error, message) in cases {
        assert_eq!(solve(&problem, &Assignment::default()), Err(error.clone()));
        assert_eq!(error.to_string(), message);
    }
}

/// A name, a problem, the previous assignment, and the expected assignment.
type Case = (&'static str, Problem, Assignment, Assignment);

#[test]
fn repairs_incomplete_and_invalid_placements() {
    let in_zones = |zones: &[u64]| {
        let mut problem = equal(0, 1, 1, 3);
        let nodes = zones.iter().zip(1..);
        problem.nodes = nodes.map(|(zone, id)| node(id, *zone)).collect();
        problem
    };
    let one_zone = in_zones(&[0, 0, 0, 0]);
    let cordoned =
        |problem: Problem, id| with_eligibility(problem, id, PlacementEligibility::Cordoned);
    let lost = |problem: Problem, id| with_eligibility(problem, id, PlacementEligibility::Lost);
    let decommissioning =
        |problem: Problem, id| with_eligibility(problem, id, PlacementEligibility::Decommissioning);
    let cases: [Case; 11] = [
        (
            "if two replicas share a zone, a follower moves to a zone without replicas",
            in_zones(&[1, 1, 2, 3]),
            assignment(&[(1, &[1, 2, 3], 1)]),
            assignment(&[(1, &[1, 3, 4], 1)]),
        ),
        (
            "if two replicas share a zone, the one on the cordoned node stays",
            cordoned(in_zones(&[1, 1, 2, 3]), 2),
            assignment(&[(1, &[1, 2, 3], 3)]),
            assignment(&[(1, &[3, 2, 4], 3)]),
        ),
        (
            "unknown and duplicate nodes are removed, all others stay",
            one_zone.clone(),
            assignment(&[(1, &[9, 4, 4, 3], 9)]),
            assignment(&[(1, &[3, 1, 4], 3)]),
        ),
        (
            "a surplus replica is removed from the lost node",
            lost(one_zone.clone(), 1),
            assignment(&[(1, &[1, 2, 3, 4], 1)]),
            assignment(&[(1, &[2, 3, 4], 2)]),
        ),
        (
            "a surplus replica is removed from the zone with two, the leader stays",
            in_zones(&[1, 1, 2, 3]),
            assignment(&[(1, &[1, 2, 3, 4], 2)]),
            assignment(&[(1, &[2, 3, 4], 2)]),
        ),
        (
            "a lost replica is replaced in its zone",
            lost(in_zones(&[1, 1, 2, 3, 2]), 1),
            assignment(&[(1, &[1, 3, 4], 1)]),
            assignment(&[(1, &[3, 2, 4], 3)]),
        ),
        (
            "a new replica without data does not become the leader",
            lost(one_zone.clone(), 2),
            assignment(&[(1, &[2, 3, 4], 2)]),
            assignment(&[(1, &[3, 1, 4], 3)]),
        ),
        (
            "a decommissioning node loses its replica and its leader",
            decommissioning(one_zone.clone(), 2),
            assignment(&[(1, &[2, 3, 4], 2)]),
            assignment(&[(1, &[3, 1, 4], 3)]),
        ),
        (
            "a cordoned node keeps its replica and its leader",
            cordoned(one_zone.clone(), 2),
            assignment(&[(1, &[2, 3, 4], 2)]),
            assignment(&[(1, &[2, 3, 4], 2)]),
        ),
        (
            "a cordoned node gets no new replica, but the last replica becomes the leader",
            cordoned(cordoned(in_zones(&[0, 0]), 1), 2),
            assignment(&[(1, &[2], 0)]),
            assignment(&[(1, &[2], 2)]),
        ),
        (
            "shards that no longer exist are removed",
            one_zone,
            assignment(&[(1, &[1, 2, 3], 1), (7, &[1, 2, 3], 1)]),
            assignment(&[(1, &[1, 2, 3], 1)]),
        ),
    ];
    for (name, problem, previous, expected) in cases {
        let solution = solved(&problem, &previous);
        check_hard(&problem, &previous, &solution);
        assert_eq!(solution.assignment, expected, "{name}");
    }
}

#[test]
fn reports_shortfalls() {
    let shortfall = |healthy, decommissioning, lost, reason| Shortfall {
        shard_id: ShardId(1),
        expected: 3,
        healthy,
        decommissioning,
        lost,
        reason,
    };
    let whole = equal(3, 1, 1, 3);
    let placed = assignment(&[(1, &[1, 2, 3], 1)]);
    let mut full = equal(4, 1, 1, 3);
    full.nodes[3].capacity_bytes = 99;
    let mut limited = equal(4, 1, 1, 3);
    limited.constraints.replicas_per_node_max = 0;
    let mut all_draining = whole.clone();
    for node in &mut all_draining.nodes {
        node.eligibility = PlacementEligibility::Decommissioning;
    }
    let too_few = |active| ShortfallReason::TooFewNodes { active };
    let cases = [
        (
            "the cluster has no nodes",
            equal(0, 1, 1, 3),
            assignment(&[(1, &[], 0)]),
            shortfall(0, 0, 0, too_few(0)),
        ),
        (
            "a replica on a lost node stays if there is no other node",
            with_eligibility(whole.clone(), 1, PlacementEligibility::Lost),
            assignment(&[(1, &[2, 1, 3], 2)]),
            shortfall(2, 0, 1, too_few(2)),
        ),
        (
            "a decommissioning node keeps a replica that fits nowhere else, but not the leader",
            with_eligibility(whole, 1, PlacementEligibility::Decommissioning),
            assignment(&[(1, &[2, 1, 3], 2)]),
            shortfall(2, 1, 0, too_few(2)),
        ),
        (
            "if all nodes are decommissioning, the shard has no preferred leader",
            all_draining,
            assignment(&[(1, &[1, 2, 3], 0)]),
            shortfall(0, 3, 0, too_few(0)),
        ),
        (
            "the other node has too little capacity",
            with_eligibility(full, 1, PlacementEligibility::Lost),
            assignment(&[(1, &[2, 1, 3], 2)]),
            shortfall(
                2,
                0,
                1,
                ShortfallReason::NoCapacity {
                    size_bytes: 100,
                    free_bytes_max: 99,
                },
            ),
        ),
        (
            "the other node has the maximum number of replicas",
            with_eligibility(limited, 1, PlacementEligibility::Lost),
            assignment(&[(1, &[2, 1, 3], 2)]),
            shortfall(2, 0, 1, ShortfallReason::TooManyReplicas { max: 0 }),
        ),
    ];
    for (name, problem, expected, shortfall) in cases {
        let previous = if problem.nodes.is_empty() {
            Assignment::default()
        } else {
            placed.clone()
        };
        let solution = solved(&problem, &previous);
        check_hard(&problem, &previous, &solution);
        assert_eq!(solution.assignment, expected, "{name}");
        assert_eq!(solution.shortfalls, [shortfall], "{name}");
    }
}

#[test]
fn balances_bytes_before_load_before_replica_counts() {
    // Two nodes share one large shard and many small ones. Each shard has one replica.
    let mut problem = equal(2, 1, 0, 1);
    problem.shards = (2..=5).map(|id| shard(id, 25, 0)).collect();
    problem.shards.push(shard(1, 100, 0));
    let placed = first_placement(&problem);
    let counts: Vec<_> = replica_counts(&problem, &placed).into_values().collect();
    assert!(counts == [1, 4] || counts == [4, 1], "{counts:?}");
    for shard in &mut problem.shards {
        shard.load_per_second = shard.size_bytes;
        shard.size_bytes = 0;
    }
    let placed = first_placement(&problem);
    let counts: Vec<_> = replica_counts(&problem, &placed).into_values().collect();
    assert!(counts == [1, 4] || counts == [4, 1], "{counts:?}");
}

#[test]
fn does_not_rebalance_while_a_node_is_lost() {
    let crowded = assignment(&[(1, &[1, 2], 1), (2, &[1, 2], 1), (3, &[1, 2], 1)]);
    let problem = equal(4, 1, 3, 2);
    let lost = with_eligibility(problem.clone(), 4, PlacementEligibility::Lost);
    assert_eq!(solved(&lost, &crowded).assignment, crowded);
    let balanced = solved(&problem, &crowded).assignment;
    assert!(balanced.replicas_added_since(&crowded) >= 2);
}

#[test]
fn repair_uses_space_freed_by_rebalancing() {
    // Node 2 has space for the decommissioning node's large shard only after a small shard moves.
    let mut problem = with_eligibility(equal(3, 1, 0, 1), 1, PlacementEligibility::Decommissioning);
    problem.shards = vec![shard(1, 100, 0), shard(2, 30, 0), shard(3, 30, 0)];
    problem.nodes[1].capacity_bytes = 130;
    problem.nodes[2].capacity_bytes = 60;
    let previous = assignment(&[(1, &[1], 1), (2, &[2], 2), (3, &[2], 2)]);
    let solution = solved(&problem, &previous);
    assert_eq!(solution.shortfalls, []);
    assert_eq!(
        solution.assignment.shards[&ShardId(1)].replicas,
        [NodeId(2)]
    );
}

#[test]
fn nodes_with_little_free_space_swap_replicas() {
    // No single replica can move, since neither node has space for one more.
    let mut problem = equal(2, 1, 0, 1);
    problem.shards = vec![
        shard(1, 60, 0),
        shard(2, 40, 0),
        shard(3, 30, 0),
        shard(4, 10, 0),
    ];
    for node in &mut problem.nodes {
        node.capacity_bytes = 100;
    }
    let previous = assignment(&[(1, &[1], 1), (2, &[1], 1), (3, &[2], 2), (4, &[2], 2)]);
    let after = solved(&problem, &previous).assignment;
    let bytes = |id: u64| -> u64 {
        let shards = problem.shards.iter();
        let here = shards.filter(|shard| after.shards[&shard.shard_id].replicas == [NodeId(id)]);
        here.map(|shard| shard.size_bytes).sum()
    };
    assert_eq!((bytes(1), bytes(2)), (70, 70));
}

/// Proptest found this bug: the solver searched for chains of leader changes in the order in which
/// the caller listed the replicas.
#[test]
fn leaders_do_not_depend_on_replica_order() {
    let mut problem = equal(0, 1, 0, 5);
    let nodes = [
        (3, 1, 11),
        (4, 3, 58),
        (6, 2, 37),
        (7, 3, 50),
        (8, 3, 99),
        (9, 0, 99),
    ];
    problem.nodes = nodes
        .into_iter()
        .map(|(id, zone, capacity_bytes)| Node {
            capacity_bytes,
            ..node(id, zone)
        })
        .collect();
    problem.shards = [1, 4, 9, 12].map(|id| shard(id, 7, 7)).to_vec();
    problem.constraints = Constraints {
        replicas_per_node_max: 7,
        gain_percent_min: 19,
        ..Constraints::default()
    };
    let one = assignment(&[(4, &[6, 7, 8], 2), (9, &[6, 5], 0)]);
    let other = assignment(&[(4, &[8, 7, 6], 2), (9, &[5, 6], 0)]);
    assert_eq!(solved(&problem, &one), solved(&problem, &other));
}

/// All inputs have their maximum. An overflow panics, since overflow checks are on in all profiles.
#[test]
fn solver_does_not_overflow_on_largest_numbers() {
    let mut problem = equal(NODES_MAX as u64, 7, 200, REPLICATION_FACTOR_MAX);
    for (at, node) in problem.nodes.iter_mut().enumerate() {
        node.weight = if at % 100 == 0 { WEIGHT_MAX } else { 1 };
    }
    for shard in &mut problem.shards {
        shard.size_bytes = u64::MAX;
        shard.load_per_second = u64::MAX;
    }
    problem.constraints.gain_percent_min = GAIN_PERCENT_MAX;
    let solution = solved(&problem, &Assignment::default());
    let counts: BTreeMap<_, _> = replica_counts(&problem, &solution.assignment);
    assert!(counts.values().all(|count| *count <= 1));
    for (problem, nodes) in [
        (equal(1, 1, 1, 1), 1),
        (equal(2, 2, 1, REPLICATION_FACTOR_MAX), 2),
    ] {
        let mut problem = problem;
        problem.shards[0].size_bytes = u64::MAX;
        problem.nodes[0].weight = WEIGHT_MAX;
        let placed = first_placement(&problem);
        assert_eq!(placed.shards[&ShardId(1)].replicas.len(), nodes);
    }
}

#[test]
fn leaders_are_in_preferred_zone_while_it_has_eligible_nodes() {
    let mut problem = equal(6, 3, 12, 3);
    let anywhere = solved(&problem, &Assignment::default()).assignment;
    let zone = Zone("zone-1".to_owned());
    problem.constraints.preferred_leader_zones = vec![zone.clone()];
    let there: Vec<NodeId> = problem
        .nodes
        .iter()
        .filter(|node| node.zone == zone)
        .map(|node| node.node_id)
        .collect();
    let moved = solved(&problem, &anywhere).assignment;
    let leaders = |placed: &Assignment| -> Vec<NodeId> {
        let shards = placed.shards.values();
        shards.filter_map(|shard| shard.preferred_leader).collect()
    };
    let leader_counts = leaders(&moved);
    for node in &there {
        assert_eq!(
            leader_counts
                .iter()
                .filter(|leader| *leader == node)
                .count(),
            6
        );
    }
    assert_eq!(moved.replicas_added_since(&anywhere), 0, "no replicas move");
    assert_eq!(solved(&problem, &moved).assignment, moved);
    // When one node of the zone is lost, the other one gets all leaders. When both are lost, the
    // leaders move to other zones.
    let one = with_eligibility(problem, there[0].0, PlacementEligibility::Lost);
    let other = solved(&one, &moved).assignment;
    assert!(leaders(&other).iter().all(|leader| *leader == there[1]));
    let none = with_eligibility(one, there[1].0, PlacementEligibility::Lost);
    let others = solved(&none, &other).assignment;
    assert_eq!(leaders(&others).len(), 12);
    assert!(
        leaders(&others)
            .iter()
            .all(|leader| !there.contains(leader))
    );
    assert_eq!(solved(&none, &others).assignment, others);
}

/// No node has space for the replica of the decommissioned node, but all nodes together have it.
#[test]
fn displaces_replicas_to_place_a_larger_one() {
    let mut problem = equal(3, 1, 0, 1);
    problem.shards = vec![
        shard(1, 6, 0),
        shard(2, 3, 0),
        shard(3, 3, 0),
        shard(4, 6, 0),
    ];
    for node in &mut problem.nodes {
        node.capacity_bytes = 10;
    }
    let before = assignment(&[(1, &[1], 1), (2, &[2], 2), (3, &[2], 2), (4, &[3], 3)]);
    for (id, eligibility) in [
        (1, PlacementEligibility::Decommissioning),
        (1, PlacementEligibility::Lost),
    ] {
        let problem = with_eligibility(problem.clone(), id, eligibility);
        let solution = solve(&problem, &before).expect("the problem is valid");
        assert_eq!(solution.shortfalls, [], "{eligibility:?}");
        check_hard(&problem, &before, &solution);
        let on = |shard: u32| solution.assignment.shards[&ShardId(shard)].replicas.clone();
        assert_eq!(on(1), [NodeId(2)]);
        assert_eq!(on(4), [NodeId(3)]);
        // Only one of the two small replicas moves.
        let mut small = [on(2), on(3)];
        small.sort();
        assert_eq!(small, [[NodeId(2)], [NodeId(3)]]);
        let again = solve(&problem, &solution.assignment).expect("the problem is valid");
        assert_eq!(again.assignment, solution.assignment);
    }
    // No replica is displaced if the large one would not fit even then.
    problem.nodes[1].capacity_bytes = 8;
    let problem = with_eligibility(problem, 1, PlacementEligibility::Decommissioning);
    let solution = solve(&problem, &before).expect("the problem is valid");
    assert_eq!(solution.shortfalls.len(), 1);
    assert_eq!(solution.assignment.replicas_added_since(&before), 0);
}
