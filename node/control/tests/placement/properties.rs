//! Properties of the solver for random input: it satisfies the hard constraints, is idempotent,
//! does not depend on the order of its input, and does not panic.

use carillon_control::placement::{
    Assignment, Constraints, Node, Placement, PlacementEligibility, Problem, Shard, Zone, solve,
};
use carillon_types::{NodeId, ShardId};
use proptest::prelude::*;
use proptest::sample::subsequence;

use crate::placement::cluster::solved;
use crate::placement::hard_constraints::check_hard;

const NODES: usize = 9;
const SHARDS: usize = 12;

/// Generates an assignment of shards to nodes, both numbered from 1. Some of them may not exist.
/// Shards may have too few, too many or duplicate replicas, and leaders on other nodes.
pub fn any_assignment(nodes: u64, shards: u32) -> impl Strategy<Value = Assignment> {
    let placement = (
        prop::collection::vec(1..=nodes, 0..=6),
        prop::option::of(1..=nodes),
    );
    let rows = prop::collection::btree_map(1..=shards, placement, 0..=shards as usize);
    rows.prop_map(|rows| Assignment {
        shards: rows
            .into_iter()
            .map(|(shard_id, (replicas, leader))| {
                let placement = Placement {
                    replicas: replicas.into_iter().map(NodeId).collect(),
                    preferred_leader: leader.map(NodeId),
                };
                (ShardId(shard_id), placement)
            })
            .collect(),
    })
}

fn any_state() -> impl Strategy<Value = PlacementEligibility> {
    prop_oneof![
        6 => Just(PlacementEligibility::Active),
        1 => Just(PlacementEligibility::Cordoned),
        1 => Just(PlacementEligibility::Decommissioning),
        1 => Just(PlacementEligibility::Lost),
    ]
}

pub fn any_node() -> impl Strategy<Value = Node> {
    let capacity = prop_oneof![2 => Just(u64::MAX), 1 => 0_u64..60];
    let weight = prop_oneof![3 => Just(1_u32), 1 => 1_u32..5];
    (0_u8..4, capacity, weight, any_state()).prop_map(
        |(zone, capacity_bytes, weight, eligibility)| Node {
            node_id: NodeId(0),
            zone: Zone(format!("zone-{zone}")),
            capacity_bytes,
            weight,
            eligibility,
        },
    )
}

prop_compose! {
    fn any_problem()(
        ids in subsequence((1..=NODES as u64).collect::<Vec<_>>(), 0..=NODES),
        nodes in prop::collection::vec(any_node(), NODES),
        all_active in any::<bool>(),
        shard_ids in subsequence((1..=SHARDS as u32).collect::<Vec<_>>(), 0..=SHARDS),
        sizes in prop::collection::vec((0_u64..20, 0_u64..20), SHARDS),
        equal_sizes in any::<bool>(),
        replication_factor in 1_u32..=5,
        replicas_per_node_max in prop_oneof![3 => Just(1_000_u32), 1 => 0_u32..8],
        gain_percent_min in 0_u32..20,
    ) -> Problem {
        let nodes = ids.into_iter().zip(nodes);
        let nodes = nodes.map(|(id, mut node)| {
            node.node_id = NodeId(id);
            if all_active {
                node.eligibility = PlacementEligibility::Active;
            }
            node
        });
        let shards = shard_ids.into_iter().zip(sizes);
        let shards = shards.map(|(id, (size_bytes, load_per_second))| Shard {
            shard_id: ShardId(id),
            size_bytes: if equal_sizes { 7 } else { size_bytes },
            load_per_second: if equal_sizes { 7 } else { load_per_second },
        });
        Problem {
            nodes: nodes.collect(),
            shards: shards.collect(),
            replication_factor,
            constraints: Constraints { replicas_per_node_max, gain_percent_min, ..Constraints::default() },
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    #[test]
    fn hard_constraints_hold(
        problem in any_problem(),
        previous in any_assignment(NODES as u64 + 1, SHARDS as u32 + 1),
    ) {
        let solution = solved(&problem, &previous);
        check_hard(&problem, &previous, &solution);
    }

    #[test]
    fn solving_twice_changes_nothing(
        problem in any_problem(),
        previous in any_assignment(NODES as u64 + 1, SHARDS as u32 + 1),
    ) {
        let once = solved(&problem, &previous);
        let twice = solved(&problem, &once.assignment);
        prop_assert_eq!(once, twice);
    }

    #[test]
    fn solution_does_not_depend_on_input_order(
        (problem, nodes, shards) in any_problem().prop_flat_map(|problem| {
            let nodes = Just(problem.nodes.clone()).prop_shuffle();
            let shards = Just(problem.shards.clone()).prop_shuffle();
            (Just(problem), nodes, shards)
        }),
        previous in any_assignment(NODES as u64 + 1, SHARDS as u32 + 1),
    ) {
        let mut shuffled = Problem { nodes, shards, ..problem.clone() };
        prop_assert_eq!(solved(&problem, &previous), solved(&shuffled, &previous));
        // The solution does not depend on the order of a shard's replicas either.
        shuffled.nodes.reverse();
        let mut reversed = previous.clone();
        for placement in reversed.shards.values_mut() {
            placement.replicas.reverse();
        }
        prop_assert_eq!(solved(&problem, &previous), solved(&shuffled, &reversed));
    }

    #[test]
    fn solver_does_not_panic_on_arbitrary_numbers(
        nodes in prop::collection::vec(
            (any::<u64>(), any::<u64>(), prop_oneof![any::<u32>(), 0_u32..3], any_state()), 0..6),
        shards in prop::collection::vec((any::<u32>(), any::<u64>(), any::<u64>()), 0..6),
        replication_factor in 0_u32..20,
        gain_percent_min in 0_u32..200,
        replicas_per_node_max in any::<u32>(),
    ) {
        let node = |(id, capacity_bytes, weight, eligibility)| Node {
            node_id: NodeId(id), zone: Zone::default(), capacity_bytes, weight, eligibility,
        };
        let shard = |(id, size_bytes, load_per_second)| Shard {
            shard_id: ShardId(id), size_bytes, load_per_second,
        };
        let problem = Problem {
            nodes: nodes.into_iter().map(node).collect(),
            shards: shards.into_iter().map(shard).collect(),
            replication_factor,
            constraints: Constraints { replicas_per_node_max, gain_percent_min, ..Constraints::default() },
        };
        if let Ok(solution) = solve(&problem, &Assignment::default()) {
            check_hard(&problem, &Assignment::default(), &solution);
        }
    }
}

prop_compose! {
    /// Generates a problem with more nodes and zones than the solver considers for each replica.
    fn any_large_problem()(
        zones in 1_u8..40,
        nodes in prop::collection::vec(any_node(), 40..120),
        sizes in prop::collection::vec((0_u64..20, 0_u64..20), 50..300),
        replication_factor in 1_u32..=5,
    ) -> Problem {
        let nodes = nodes.into_iter().zip(1..);
        let nodes = nodes.map(|(node, id)| Node {
            node_id: NodeId(id),
            zone: Zone(format!("zone-{}", id % u64::from(zones))),
            ..node
        });
        let shards = sizes.into_iter().zip(1..);
        let shards = shards.map(|((size_bytes, load_per_second), id)| Shard {
            shard_id: ShardId(id), size_bytes, load_per_second,
        });
        Problem {
            nodes: nodes.collect(),
            shards: shards.collect(),
            replication_factor,
            constraints: Constraints::default(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10, ..ProptestConfig::default() })]

    #[test]
    fn hard_constraints_hold_for_large_problems(
        problem in any_large_problem(),
        previous in any_assignment(120, 300),
    ) {
        let once = solved(&problem, &previous);
        check_hard(&problem, &previous, &once);
        prop_assert_eq!(&solved(&problem, &once.assignment), &once);
        // When all nodes are active again, the solver repairs, spreads and rebalances at once.
        let mut whole = problem;
        for node in &mut whole.nodes {
            node.eligibility = PlacementEligibility::Active;
        }
        let after = solved(&whole, &once.assignment);
        check_hard(&whole, &once.assignment, &after);
        prop_assert_eq!(&solved(&whole, &after.assignment), &after);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    /// With a preferred leader zone, a second run changes nothing. Every shard with an active
    /// replica in this zone has its leader there.
    #[test]
    fn preferred_leader_zone_gets_all_possible_leaders(
        mut problem in any_problem(),
        previous in any_assignment(12, 20),
        number in 0_u64..4,
    ) {
        let count = problem.nodes.len().max(1) as u64;
        let zone = problem.nodes.get((number % count) as usize);
        let zone = zone.map(|node| node.zone.clone());
        problem.constraints.preferred_leader_zones = Vec::from_iter(zone.clone());
        let once = solved(&problem, &previous);
        check_hard(&problem, &previous, &once);
        prop_assert_eq!(&solved(&problem, &once.assignment), &once);
        let of = |id: &NodeId| problem.nodes.iter().find(|node| node.node_id == *id);
        let leads = |id: &NodeId| of(id).is_some_and(|node| Some(&node.zone) == zone.as_ref());
        for (shard_id, placement) in &once.assignment.shards {
            let active = |id: &&NodeId| of(id).is_some_and(|node| node.eligibility == PlacementEligibility::Active);
            let mut may = placement.replicas.iter().filter(active);
            if may.any(leads) {
                let leader = placement.preferred_leader.as_ref();
                prop_assert!(leader.is_some_and(leads), "shard {} is led from another zone", shard_id);
            }
        }
    }

    /// Pins and exclusive nodes cost no replica, and a second run changes nothing.
    #[test]
    fn hard_constraints_hold_with_rules(
        mut problem in any_problem(),
        previous in any_assignment(12, 20),
        pinned in prop::collection::btree_map(
            (1..=SHARDS as u32).prop_map(ShardId),
            subsequence((1..=NODES as u64).map(NodeId).collect::<Vec<_>>(), 1..4),
            0..4,
        ),
        exclusive in prop::collection::btree_set((1..=NODES as u64).prop_map(NodeId), 0..3),
    ) {
        problem.constraints.pinned = pinned;
        problem.constraints.exclusive = exclusive;
        let once = solved(&problem, &previous);
        check_hard(&problem, &previous, &once);
        prop_assert_eq!(&solved(&problem, &once.assignment), &once);
    }
}
