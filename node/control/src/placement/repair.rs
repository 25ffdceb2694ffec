//! Achieves the mandatory goals: the number of replicas, their placement on healthy nodes, and
//! their spread over the zones.
//!
//! This is a phase of the solver, which plans where the replicas of shards should be. It changes
//! only the solver's `Layout`. A rule may **pin** a shard to nodes, and the **leader zone** should
//! have a replica of each other shard. `crowd` is the number of a shard's replicas in a zone.
//!
//! This module owns no state. Each step improves something that neither later steps nor balancing
//! make worse, so repetition ends. The numbers of missing replicas, of replicas on lost nodes and
//! on decommissioning ones only decrease. After them, each step improves one goal and keeps those
//! with a higher priority.
//!
//! An *exclusive* node is reserved for the shards that are pinned to it, and *excludes* all others.
//! `needed_target` takes one only if no other node has capacity. `Search::Wide` also examines all
//! nodes that tie with the lightest. `leaving` is the node whose replica is being replaced.

use std::cmp::Reverse;

use super::layout::{Layout, NodeAt, Search, ShardAt, Target};
use super::{Fit, PlacementEligibility, displace, preferences};

/// Removes replicas beyond the replication factor.
pub(super) fn remove_surplus(layout: &mut Layout) {
    for shard in 0..layout.shards.len() {
        while layout.shards[shard].replicas.len() > layout.replication_factor {
            // The filter accepts each replica as a candidate.
            let Some(node) = preferences::least_needed(layout, shard, |_| true) else {
                break;
            };
            layout.remove_replica(shard, node);
        }
    }
}

/// Adds missing replicas, replaces those on unhealthy nodes, follows the preferences, and spreads
/// the replicas over the zones. True if anything changed.
pub(super) fn repair(layout: &mut Layout) -> bool {
    let order = order(layout);
    let mut changed = false;
    // Place all missing replicas before moving any, so that the free capacity goes where it is
    // needed most.
    for shard in &order {
        changed |= fill(layout, *shard);
    }
    // A replica on a lost node is gone, while one on a decommissioning node still works.
    for eligibility in [
        PlacementEligibility::Lost,
        PlacementEligibility::Decommissioning,
    ] {
        for shard in &order {
            changed |= replace(layout, *shard, eligibility);
        }
    }
    for shard in &order {
        changed |= preferences::pin(layout, *shard);
    }
    for shard in &order {
        // A move into the leader zone may also be the one that the spread needs.
        changed |= preferences::enter_leader_zone(layout, *shard);
        changed |= spread(layout, *shard);
        changed |= preferences::leave_exclusive_nodes(layout, *shard);
    }
    changed
}

/// Shards with the fewest healthy replicas first. Then large shards first, because they only fit
/// while there is much free capacity.
fn order(layout: &Layout) -> Vec<ShardAt> {
    let mut order: Vec<ShardAt> = (0..layout.shards.len()).collect();
    order.sort_by_cached_key(|shard| {
        let shard_use = &layout.shards[*shard];
        let replicas = shard_use.replicas.iter();
        let healthy = replicas.filter(|node| layout.eligibility(**node).is_healthy());
        let size = Reverse((shard_use.size_bytes, shard_use.load_per_second));
        (healthy.count(), size, *shard)
    });
    order
}

/// Adds replicas up to the replication factor, as far as there are targets.
fn fill(layout: &mut Layout, shard: ShardAt) -> bool {
    let mut changed = false;
    while layout.shards[shard].replicas.len() < layout.replication_factor {
        let Some(node) = node_for(layout, shard, None) else {
            break;
        };
        layout.add_replica(shard, node);
        changed = true;
    }
    changed
}

/// Replaces the replicas on nodes with this eligibility, as far as there are targets.
/// A replica without a target stays listed, because its node may return or still serves it.
fn replace(layout: &mut Layout, shard: ShardAt, eligibility: PlacementEligibility) -> bool {
    let mut changed = false;
    let mut bad = layout.shards[shard].replicas.clone();
    bad.retain(|node| layout.eligibility(*node) == eligibility);
    for node in bad {
        let Some(target) = node_for(layout, shard, Some(node)) else {
            break;
        };
        layout.remove_replica(shard, node);
        layout.add_replica(shard, target);
        changed = true;
    }
    changed
}

/// Finds a node for a replica that must be placed. If no node has capacity, moves a replica of
/// another shard away.
fn node_for(layout: &mut Layout, shard: ShardAt, leaving: Option<NodeAt>) -> Option<NodeAt> {
    if let Some(node) = layout.pinned_target(shard, leaving) {
        return Some(node);
    }
    let preferred = layout.leader_zone_target(shard, leaving);
    if let Some(target) = preferred.or_else(|| evenest_target(layout, shard, leaving)) {
        return Some(target.node);
    }
    // These searches are costly and fail in a full cluster, so each run has a budget of them.
    layout.displacements_left = layout.displacements_left.checked_sub(1)?;
    let displacement = displace::find(layout, shard, leaving)?;
    displacement.make(layout);
    Some(displacement.node)
}

/// The best target in the zones that have the fewest replicas of the shard and free capacity.
/// `leaving` does not count as a replica.
fn evenest_target(layout: &Layout, shard: ShardAt, leaving: Option<NodeAt>) -> Option<Target> {
    let crowd = |zone| layout.in_zone(shard, zone, leaving);
    (0..=layout.shards[shard].replicas.len())
        .find_map(|fewest| layout.needed_target(shard, Search::Wide, |zone| crowd(zone) == fewest))
}

/// Moves replicas to zones that have at least two fewer of them. The result is as even as the free
/// capacity allows.
fn spread(layout: &mut Layout, shard: ShardAt) -> bool {
    let mut changed = false;
    for _ in 0..layout.shards[shard].replicas.len() {
        let Some((node, target)) = spreading_move(layout, shard) else {
            break;
        };
        layout.remove_replica(shard, node);
        layout.add_replica(shard, target.node);
        changed = true;
    }
    changed
}

/// A replica in the zone with the most replicas, and a target in a zone with at least two fewer.
fn spreading_move(layout: &Layout, shard: ShardAt) -> Option<(NodeAt, Target)> {
    let crowd = |zone| layout.in_zone(shard, zone, None);
    let crowd_of = |node: &NodeAt| crowd(layout.nodes[*node].zone);
    let replicas = layout.shards[shard].replicas.iter().copied();
    // A pin has priority over the spread, so a pinned replica stays.
    let replicas = replicas.filter(|node| layout.fit(shard, *node) != Fit::Pinned);
    // The replica with the largest key goes. The most crowded zone counts first, then a node that
    // excludes the shard. Then come a node that is not cordoned, a follower, and the most used
    // node.
    let node = replicas.max_by_key(|node| {
        let fit = layout.fit(shard, *node);
        let free_to_go = layout.eligibility(*node) != PlacementEligibility::Cordoned;
        let follows = layout.shards[shard].leader != Some(*node);
        let gain = layout.gain_of_removing(shard, *node);
        (crowd_of(node), fit, free_to_go, follows, gain, *node)
    })?;
    // With a difference of one, the zones would only trade places. The emptiest zone comes first.
    let fewest = 0..crowd_of(&node).saturating_sub(1);
    let mut targets = fewest.filter_map(|fewest| {
        layout.needed_target(shard, Search::Wide, |zone| crowd(zone) == fewest)
    });
    targets.next().map(|target| (node, target))
}
