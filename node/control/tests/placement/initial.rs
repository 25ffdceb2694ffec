//! The initial placement of a new cluster.

use std::collections::BTreeMap;

use carillon_control::placement::{Assignment, PlacementEligibility, Problem};
use carillon_types::NodeId;
use proptest::prelude::*;

use crate::placement::cluster::{
    difference, equal, first_placement, leader_counts, replica_counts, shard, solved,
    with_eligibility,
};

/// Counts how many shards that each node leads are followed by each other node. Zeros are included.
fn followers(problem: &Problem, placed: &Assignment) -> BTreeMap<NodeId, BTreeMap<NodeId, u64>> {
    let mut all = BTreeMap::new();
    for leader in &problem.nodes {
        let others = problem.nodes.iter();
        let others = others.filter(|node| node.node_id != leader.node_id);
        let mut counts: BTreeMap<NodeId, u64> = others.map(|node| (node.node_id, 0)).collect();
        for placement in placed.shards.values() {
            if placement.preferred_leader == Some(leader.node_id) {
                for node in &placement.replicas {
                    if let Some(count) = counts.get_mut(node) {
                        *count += 1;
                    }
                }
            }
        }
        all.insert(leader.node_id, counts);
    }
    all
}

/// `(nodes, zones, replicas)`. All zones have the same number of nodes.
const SHAPES: [(u64, u64, u32); 14] = [
    (1, 1, 1),
    (2, 1, 2),
    (3, 1, 3),
    (4, 1, 3),
    (5, 1, 3),
    (6, 1, 2),
    (7, 1, 3),
    (9, 1, 5),
    (12, 1, 3),
    (3, 3, 3),
    (6, 2, 3),
    (9, 3, 3),
    (10, 5, 3),
    (12, 4, 5),
];

#[test]
fn replica_and_leader_counts_differ_by_at_most_one() {
    for (nodes, zones, replicas) in SHAPES {
        for shards in [1, 2, 3, 5, 16, 41, 100] {
            let problem = equal(nodes, zones, shards, replicas);
            let placed = first_placement(&problem);
            let (replica_counts, leader_counts) = (
                replica_counts(&problem, &placed),
                leader_counts(&problem, &placed),
            );
            let case = format!("{nodes} nodes, {zones} zones, {shards} shards, x{replicas}");
            assert!(
                difference(&replica_counts) <= 1,
                "{case}: {replica_counts:?}"
            );
            assert!(difference(&leader_counts) <= 1, "{case}: {leader_counts:?}");
        }
    }
}

#[test]
fn followers_of_a_nodes_leaders_are_spread_evenly() {
    for replicas in [2_u32, 3, 5] {
        for nodes in u64::from(replicas.max(3))..=12 {
            for led_by_each in [10_u64, 40] {
                let shards = (nodes * led_by_each) as u32;
                let problem = equal(nodes, 1, shards, replicas);
                let placed = first_placement(&problem);
                let mean = led_by_each * u64::from(replicas - 1) / (nodes - 1);
                for (leader, counts) in followers(&problem, &placed) {
                    let case = format!("{nodes} nodes, {shards} shards, x{replicas}, {leader}");
                    let most = counts.values().max().copied().unwrap_or(0);
                    let least = counts.values().min().copied().unwrap_or(0);
                    assert!(most <= mean * 3 / 2 + 3, "{case}: {counts:?}");
                    assert!(least + 3 >= mean / 2, "{case}: {counts:?}");
                    assert!(led_by_each == 10 || least > 0, "{case}: {counts:?}");
                }
            }
        }
    }
}

#[test]
fn load_of_a_lost_node_is_spread_evenly() {
    let problem = equal(6, 1, 60, 3);
    let placed = first_placement(&problem);
    for lost in 1..=6 {
        let problem = with_eligibility(problem.clone(), lost, PlacementEligibility::Lost);
        let after = solved(&problem, &placed).assignment;
        let mut leader_counts = leader_counts(&problem, &after);
        leader_counts.remove(&NodeId(lost));
        // The other five nodes get the leaders of its ten shards: ideally two each.
        assert!(
            leader_counts
                .values()
                .all(|leader_counts| (11..=13).contains(leader_counts)),
            "{leader_counts:?}"
        );
    }
}

#[test]
fn node_with_double_weight_gets_double_share() {
    let mut problem = equal(4, 1, 50, 2);
    problem.nodes[0].weight = 2;
    let placed = first_placement(&problem);
    let (replica_counts, leader_counts) = (
        replica_counts(&problem, &placed),
        leader_counts(&problem, &placed),
    );
    assert_eq!(
        replica_counts.values().copied().collect::<Vec<_>>(),
        [40, 20, 20, 20]
    );
    assert_eq!(
        leader_counts.values().copied().collect::<Vec<_>>(),
        [20, 10, 10, 10]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    /// The solver places the largest shards first. So two nodes differ by at most one shard.
    #[test]
    fn bytes_differ_by_at_most_the_largest_shard(
        nodes in 3_u64..8,
        sizes in prop::collection::vec(1_u64..1_000, 1..60),
    ) {
        let mut problem = equal(nodes, 1, 0, 3);
        let shards = sizes.iter().enumerate();
        problem.shards = shards.map(|(at, size)| shard(at as u32 + 1, *size, 0)).collect();
        let placed = first_placement(&problem);
        let bytes = problem.nodes.iter().map(|node| -> u64 {
            let shards = problem.shards.iter();
            let replica_counts = shards.filter(|shard| {
                placed.shards[&shard.shard_id].replicas.contains(&node.node_id)
            });
            replica_counts.map(|shard| shard.size_bytes).sum()
        });
        let bytes: Vec<u64> = bytes.collect();
        let largest = sizes.iter().max().copied().unwrap_or(0);
        let difference = bytes.iter().max().zip(bytes.iter().min()).map(|(most, least)| most - least);
        prop_assert!(difference <= Some(largest), "{bytes:?}");
    }
}
