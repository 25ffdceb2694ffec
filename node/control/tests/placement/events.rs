//! Changes of a cluster: a node is lost, added or decommissioned, a drain is cancelled, the
//! replication factor changes, or shard sizes fluctuate.

use std::collections::BTreeSet;

use carillon_control::placement::{
    Assignment, Constraints, Node, Placement, PlacementEligibility, Problem,
};
use carillon_types::{NodeId, ShardId};
use proptest::prelude::*;

use crate::placement::cluster::{
    assignment, difference, equal, first_placement, leader_counts, moved_leaders, moved_shards,
    node, replica_counts, shard, solved, with_eligibility,
};
use crate::placement::hard_constraints::check_hard;
use crate::placement::properties::{any_assignment, any_node};

prop_compose! {
    /// Generates a cluster of active nodes with different weights and shards with different sizes.
    /// Some nodes have little capacity.
    fn any_cluster()(
        nodes in prop::collection::vec(any_node(), 2..10),
        sizes in prop::collection::vec((0_u64..20, 0_u64..20), 0..30),
        replication_factor in 1_u32..=4,
    ) -> Problem {
        let nodes = nodes.into_iter().zip(1..);
        let node = |(node, id)| Node { node_id: NodeId(id), eligibility: PlacementEligibility::Active, ..node };
        let shards = sizes.into_iter().zip(1..);
        Problem {
            nodes: nodes.map(node).collect(),
            shards: shards.map(|((size, load), id)| shard(id, size, load)).collect(),
            replication_factor,
            constraints: Constraints::default(),
        }
    }
}

/// Returns the shards with a replica on the node, and the shards with their leader there.
fn of_node(assignment: &Assignment, node: NodeId) -> (BTreeSet<ShardId>, BTreeSet<ShardId>) {
    let all = |chosen: fn(&Placement, NodeId) -> bool| {
        let shards = assignment.shards.iter();
        let chosen = shards.filter(|(_, placement)| chosen(placement, node));
        chosen.map(|(shard_id, _)| *shard_id).collect()
    };
    let holds = all(|placement, node| placement.replicas.contains(&node));
    let leads = all(|placement, node| placement.preferred_leader == Some(node));
    (holds, leads)
}

/// Returns the number of pairs of replicas in the same zone. A better spread has fewer pairs.
fn pairs_in_a_zone(problem: &Problem, replicas: &[NodeId]) -> usize {
    let there = |node: &&Node| replicas.contains(&node.node_id);
    let zones: Vec<_> = problem
        .nodes
        .iter()
        .filter(there)
        .map(|node| &node.zone)
        .collect();
    let before = |at: usize| {
        zones[..at]
            .iter()
            .filter(|zone| **zone == zones[at])
            .count()
    };
    (0..zones.len()).map(before).sum()
}

/// Returns all pairs of an item of `one` and an item of `other`.
fn product<A: Clone, B, I>(
    one: impl IntoIterator<Item = A>,
    other: I,
) -> impl Iterator<Item = (A, B)>
where
    I: IntoIterator<Item = B> + Clone,
{
    let pairs = move |one: A| {
        let other = other.clone().into_iter();
        other.map(move |other| (one.clone(), other))
    };
    one.into_iter().flat_map(pairs)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn lost_node_moves_only_its_own_replicas(
        problem in any_cluster(),
        // The placement may be the result of several earlier changes.
        history in any_assignment(9, 30),
        lost in 1_u64..10,
    ) {
        let placed = solved(&problem, &history).assignment;
        let lost = NodeId((lost - 1) % problem.nodes.len() as u64 + 1);
        let after = with_eligibility(problem.clone(), lost.0, PlacementEligibility::Lost);
        let solution = solved(&after, &placed);
        check_hard(&after, &placed, &solution);
        let (_, leader_counts) = of_node(&placed, lost);
        // A lost or missing replica that fits nowhere may displace one other replica. Then both get
        // a new node. The freed space may also let a shard spread over more zones.
        let (mut arrived, mut spread) = (0, 0);
        let mut displaced = Vec::new();
        for shard_id in moved_shards(&placed, &solution.assignment) {
            let before = &placed.shards[&shard_id].replicas;
            let after = &solution.assignment.shards[&shard_id].replicas;
            let gone: Vec<_> = before.iter().filter(|node| !after.contains(node)).collect();
            arrived += after.iter().filter(|node| !before.contains(node)).count();
            let moved = gone.iter().filter(|node| **node != &lost).count();
            displaced.extend(vec![shard_id; moved]);
            if pairs_in_a_zone(&problem, after) < pairs_in_a_zone(&problem, before) {
                spread += moved;
            }
        }
        let limited = after.nodes.iter().any(|node| node.capacity_bytes < u64::MAX);
        prop_assert!(displaced.is_empty() || limited, "{displaced:?} moved without need");
        let for_room = displaced.len() - spread;
        prop_assert!(
            2 * for_room + spread <= arrived,
            "{displaced:?} moved for only {arrived} new replicas"
        );
        for shard_id in moved_leaders(&placed, &solution.assignment) {
            let may = leader_counts.contains(&shard_id) || displaced.contains(&shard_id);
            prop_assert!(may, "shard {shard_id} changed its leader without need");
        }
    }

    #[test]
    fn decommissioned_node_becomes_empty_when_others_have_space(
        mut problem in any_cluster(),
        history in any_assignment(9, 30),
        drained in 1_u64..10,
    ) {
        for node in &mut problem.nodes {
            node.capacity_bytes = u64::MAX;
        }
        problem.replication_factor = problem.replication_factor.min(problem.nodes.len() as u32 - 1);
        let placed = solved(&problem, &history).assignment;
        let drained = NodeId((drained - 1) % problem.nodes.len() as u64 + 1);
        let decommissioning = with_eligibility(problem.clone(), drained.0, PlacementEligibility::Decommissioning);
        let solution = solved(&decommissioning, &placed);
        check_hard(&decommissioning, &placed, &solution);
        prop_assert_eq!(&solution.shortfalls, &[]);
        let (replica_counts, leader_counts) = of_node(&solution.assignment, drained);
        prop_assert!(replica_counts.is_empty() && leader_counts.is_empty());
    }

    /// Sizes and loads fluctuate by up to 4 %. No replica moves, although moving a small shard
    /// would improve the balance slightly each time.
    #[test]
    fn small_size_fluctuations_move_no_replicas(
        wobbles in prop::collection::vec(prop::collection::vec(0_u64..=4, 50), 5),
    ) {
        let mut problem = equal(5, 1, 50, 3);
        let size = |at: usize| (at as u64 * 37 % 50 + 1) * 100;
        for (at, shard) in problem.shards.iter_mut().enumerate() {
            shard.size_bytes = size(at);
            shard.load_per_second = size(at);
        }
        let placed = first_placement(&problem);
        for wobble in wobbles {
            for (at, (shard, percent)) in problem.shards.iter_mut().zip(wobble).enumerate() {
                shard.size_bytes = size(at) * (100 + percent) / 100;
                shard.load_per_second = shard.size_bytes;
            }
            prop_assert_eq!(&solved(&problem, &placed).assignment, &placed);
        }
    }
}

/// One of two nodes has `more` shards above its half, the other one as many below it. Replicas move
/// only until the nodes differ by one shard plus `percent` of the mean.
#[test]
fn rebalancing_requires_gain_above_threshold() {
    for (more, percent, moved) in [(3, 5, 0), (4, 5, 1), (3, 0, 3), (20, 5, 17), (20, 0, 20)] {
        let mut problem = equal(2, 1, 200, 1);
        problem.constraints.gain_percent_min = percent;
        let node = |id: u32| if id <= 100 + more { 1 } else { 2 };
        let rows: Vec<(u32, [u64; 1])> = (1..=200).map(|id| (id, [node(id)])).collect();
        let rows: Vec<_> = rows.iter().map(|(id, on)| (*id, &on[..], on[0])).collect();
        let before = assignment(&rows);
        let after = solved(&problem, &before).assignment;
        let case = format!("{more} more, {percent} %");
        assert_eq!(after.replicas_added_since(&before), moved, "{case}");
    }
}

/// A drain is cancelled at different stages. Afterwards, at most as many replicas move as had left
/// the node, and none if none had left. If the node was empty, replicas only move back to it.
#[test]
fn cancelled_drain_moves_only_replicas_that_balance_needs() {
    for (nodes, shards) in product(4..9, 1..60) {
        let problem = equal(nodes, 1, shards, 3);
        let placed = first_placement(&problem);
        for (drained, done_percent) in product(1..=nodes, [0, 30, 70, 100]) {
            let decommissioning = with_eligibility(
                problem.clone(),
                drained,
                PlacementEligibility::Decommissioning,
            );
            let empty = solved(&decommissioning, &placed).assignment;
            let (leaving, _) = of_node(&placed, NodeId(drained));
            let done = leaving.len() * done_percent / 100;
            let mut now = placed.clone();
            for shard_id in leaving.iter().take(done) {
                let moved = empty.shards[shard_id].clone();
                now.shards.insert(*shard_id, moved);
            }
            let after = solved(&problem, &now).assignment;
            let case =
                format!("{nodes} nodes, {shards} shards, {done} replicas had left node {drained}");
            let back = after.replicas_added_since(&now);
            assert!(back <= done, "{case}: {back} replicas moved");
            let (returned, _) = of_node(&after, NodeId(drained));
            if done == leaving.len() {
                assert_eq!(back, returned.len(), "{case}");
            }
            assert!(done > 0 || after == now, "{case}");
        }
    }
}

#[test]
fn added_node_gets_its_share_and_no_other_replicas_move() {
    for ((nodes, shards), replicas) in product(product(3..14, 1..120), 1..=3) {
        let placed = first_placement(&equal(nodes, 1, shards, replicas));
        let after = equal(nodes + 1, 1, shards, replicas);
        let solution = solved(&after, &placed);
        let case = format!("{nodes} nodes, {shards} shards, x{replicas}");
        let added = NodeId(nodes + 1);
        let moved = solution.assignment.replicas_added_since(&placed) as u64;
        assert_eq!(
            replica_counts(&after, &solution.assignment)[&added],
            moved,
            "{case}"
        );
        // The new node gets at most 1 / (n + 1) of all replicas, rounded down, since the other
        // nodes keep as many. It gets at least this share less the threshold of 5 % and 2 for
        // rounding.
        let share = u64::from(shards * replicas) / (nodes + 1);
        assert!(
            moved <= share,
            "{case}: {moved} replicas moved, the share is {share}"
        );
        assert!(
            moved + share / 20 + 2 >= share,
            "{case}: {moved} replicas moved, the share is {share}"
        );
        let leads = leader_counts(&after, &solution.assignment)[&added];
        let share = u64::from(shards) / (nodes + 1);
        assert!(
            leads <= share + 1,
            "{case}: the new node has {leads} leaders, the share is {share}"
        );
        assert!(
            leads + share / 20 + 2 >= share,
            "{case}: the new node has {leads} leaders, the share is {share}"
        );
        // A leader changes because it moves to the new node, to balance such a change, or because
        // its own replica moved to the new node.
        let changed = moved_leaders(&placed, &solution.assignment).len() as u64;
        assert!(
            changed <= 2 * leads + 2,
            "{case}: {changed} leaders changed to move {leads}"
        );
    }
}

/// Each zone has one replica of each shard, so a new node gets replicas only from its own zone.
#[test]
fn added_node_gets_replicas_from_its_zone() {
    for (nodes, shards) in product(1..5, 1..80) {
        let before = equal(3 * nodes, 3, shards, 3);
        let placed = first_placement(&before);
        let mut after = before;
        after.nodes.push(node(1_000, 1));
        let solution = solved(&after, &placed);
        check_hard(&after, &placed, &solution);
        let share = u64::from(shards) / (nodes + 1);
        let moved = solution.assignment.replicas_added_since(&placed) as u64;
        let case = format!(
            "{nodes} nodes per zone, {shards} shards: {moved} replicas moved, the share is {share}"
        );
        let taken = replica_counts(&after, &solution.assignment)[&NodeId(1_000)];
        assert_eq!(taken, moved, "{case}");
        assert!(moved <= share && moved + share / 20 + 2 >= share, "{case}");
    }
}

#[test]
fn lower_replication_factor_copies_few_replicas() {
    for ((nodes, zones), shards) in product(product(5..10, 1..4), 1..40) {
        let mut problem = equal(nodes, zones, shards, 5);
        let placed = first_placement(&problem);
        problem.replication_factor = 3;
        let solution = solved(&problem, &placed);
        check_hard(&problem, &placed, &solution);
        let copied = solution.assignment.replicas_added_since(&placed);
        let case =
            format!("{nodes} nodes, {zones} zones, {shards} shards: {copied} replicas copied");
        assert!(copied <= shards as usize * 3 / 20 + 1, "{case}");
    }
}

#[test]
fn higher_replication_factor_moves_few_replicas() {
    for (nodes, shards) in product(5..10, 1..40) {
        let mut problem = equal(nodes, 1, shards, 3);
        let placed = first_placement(&problem);
        problem.replication_factor = 5;
        let after = solved(&problem, &placed).assignment;
        let gone = placed.replicas_added_since(&after);
        let case = format!("{nodes} nodes, {shards} shards: {gone} replicas left their node");
        assert!(gone <= shards as usize * 3 / 20 + 1, "{case}");
        assert!(difference(&replica_counts(&problem, &after)) <= 1, "{case}");
    }
}
