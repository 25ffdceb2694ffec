//! Cases of the preferences: leader zones, pinned shards, exclusive nodes, and the replicas that a
//! lower replication factor removes.

use carillon_control::placement::{Assignment, PlacementEligibility, Problem, Zone};
use carillon_types::{NodeId, ShardId};

use crate::placement::cluster::{assignment, equal, first_placement, solved, with_eligibility};
use crate::placement::hard_constraints::check_hard;

const SHARD: ShardId = ShardId(1);

fn zone(number: u64) -> Zone {
    Zone(format!("zone-{number}"))
}

/// Solves a problem, and checks that a second run changes nothing.
fn placed(problem: &Problem, previous: &Assignment) -> Assignment {
    let solution = solved(problem, previous);
    check_hard(problem, previous, &solution);
    assert_eq!(solved(problem, &solution.assignment), solution);
    solution.assignment
}

/// The sorted nodes of the first shard.
fn nodes(placed: &Assignment) -> Vec<u64> {
    let replicas = placed.shards[&SHARD].replicas.iter();
    let mut nodes: Vec<u64> = replicas.map(|node| node.0).collect();
    nodes.sort_unstable();
    nodes
}

/// Whether all leaders are in the zone, of the three zones of `equal`.
fn is_led_from(placed: &Assignment, zone: u64) -> bool {
    let mut shards = placed.shards.values();
    shards.all(|shard| {
        shard
            .preferred_leader
            .is_some_and(|node| node.0 % 3 == zone)
    })
}

#[test]
fn each_shard_gets_a_replica_in_the_first_leader_zone() {
    let mut problem = equal(6, 3, 12, 2);
    let anywhere = first_placement(&problem);
    problem.constraints.preferred_leader_zones = vec![zone(2)];
    problem.constraints.rebalance = false;
    let moved = placed(&problem, &anywhere);
    assert!(is_led_from(&moved, 2), "{moved:?}");
}

#[test]
fn next_leader_zone_leads_when_the_first_is_lost() {
    let mut problem = equal(3, 3, 6, 3);
    problem.constraints.preferred_leader_zones = vec![zone(2), zone(0)];
    let first = first_placement(&problem);
    assert!(is_led_from(&first, 2), "{first:?}");
    let lost = with_eligibility(problem, 2, PlacementEligibility::Lost);
    let second = placed(&lost, &first);
    assert!(is_led_from(&second, 0), "{second:?}");
}

#[test]
fn pinned_shard_is_on_its_nodes_until_they_leave() {
    let before = assignment(&[(1, &[1, 2, 3], 1)]);
    let mut problem = equal(6, 3, 1, 3);
    // The other replicas stay spread: node 4 replaces the one in its zone.
    problem.constraints.pinned = [(SHARD, vec![NodeId(4)])].into();
    let one = placed(&problem, &before);
    assert_eq!(nodes(&one), [2, 3, 4]);
    assert_eq!(one.shards[&SHARD].preferred_leader, Some(NodeId(4)));
    for eligibility in [
        PlacementEligibility::Lost,
        PlacementEligibility::Decommissioning,
    ] {
        let leaving = with_eligibility(problem.clone(), 4, eligibility);
        assert_eq!(nodes(&placed(&leaving, &one)), [1, 2, 3]);
    }
    // A pin has priority over the spread.
    problem.constraints.pinned = [(SHARD, [1, 4, 5].map(NodeId).to_vec())].into();
    assert_eq!(nodes(&placed(&problem, &before)), [1, 4, 5]);
}

#[test]
fn exclusive_node_holds_other_shards_only_if_they_need_it() {
    for (node_count, held) in [(4, 1), (3, 6)] {
        let mut problem = equal(node_count, 1, 6, 3);
        let anywhere = first_placement(&problem);
        problem.constraints.pinned = [(SHARD, vec![NodeId(1)])].into();
        problem.constraints.exclusive = [NodeId(1)].into();
        let moved = placed(&problem, &anywhere);
        let shards = moved.shards.values();
        let there = shards.filter(|shard| shard.replicas.contains(&NodeId(1)));
        assert_eq!(there.count(), held, "{moved:?}");
    }
}

#[test]
fn lower_factor_removes_unhealthy_replicas_and_keeps_the_zones() {
    // Nodes 1 and 4 share a zone, and so do nodes 2 and 5.
    let before = assignment(&[(1, &[1, 2, 3, 4, 5], 1)]);
    let problem = equal(5, 3, 1, 3);
    let healthy = nodes(&placed(&problem, &before));
    let mut zones: Vec<u64> = healthy.iter().map(|node| node % 3).collect();
    zones.sort_unstable();
    assert_eq!(zones, [0, 1, 2]);
    let mut unhealthy = with_eligibility(problem, 2, PlacementEligibility::Decommissioning);
    unhealthy.constraints.unreachable = [NodeId(1)].into();
    assert_eq!(nodes(&placed(&unhealthy, &before)), [3, 4, 5]);
    let mut single = equal(5, 3, 1, 1);
    single.constraints.preferred_leader_zones = vec![zone(0)];
    assert_eq!(nodes(&placed(&single, &before)), [3]);
}
