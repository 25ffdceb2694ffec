//! Frees capacity for a replica that must be placed, by moving a replica of another shard away.
//!
//! For example, a replica of 10 GiB fits nowhere, but node 1 has 6 GiB free and holds one of 5 GiB.
//! If that one fits on node 2, it moves there, and the large one goes to node 1. The search is
//! limited, so it may miss a solution. The shard then lacks that replica, which the solver reports.
//!
//! This module owns no state. Only `repair` uses it, and only if no node has enough capacity. Each
//! use places one replica on a healthy node and moves one other replica, so the run ends.

use std::cmp::Reverse;

use super::PlacementEligibility;
use super::layout::{Layout, NodeAt, Search, ShardAt};

/// The maximum number of nodes to examine, starting with the most free capacity.
const NODES_EXAMINED_MAX: usize = 32;
/// The maximum number of replicas of a node to examine, starting with the smallest sufficient one.
const REPLICAS_EXAMINED_MAX: usize = 32;

/// A target node for a replica, after a replica of another shard has moved away from it.
pub(super) struct Displacement {
    pub(super) node: NodeAt,
    /// The shard whose replica leaves `node`.
    other: ShardAt,
    /// The node to which that replica moves.
    to: NodeAt,
}

/// Finds the displacement of the smallest sufficient replica. Prefers zones with the fewest
/// replicas of the shard, then nodes with the most free capacity. `leaving` is the node whose
/// replica the new one replaces, so it does not count in its zone.
pub(super) fn find(
    layout: &Layout,
    shard: ShardAt,
    leaving: Option<NodeAt>,
) -> Option<Displacement> {
    let active = |node: &NodeAt| layout.eligibility(*node) == PlacementEligibility::Active;
    let nodes = 0..layout.nodes.len();
    let mut nodes: Vec<NodeAt> = nodes
        .filter(|node| active(node) && !layout.holds(shard, *node))
        .collect();
    nodes.sort_by_cached_key(|node| {
        let uses = &layout.nodes[*node];
        let free = u128::from(uses.capacity_bytes).saturating_sub(uses.used_bytes);
        let crowd = layout.in_zone(shard, uses.zone, leaving);
        (crowd, Reverse(free), *node)
    });
    let mut nodes = nodes.into_iter().take(NODES_EXAMINED_MAX);
    nodes.find_map(|node| find_on_node(layout, shard, node))
}

/// Finds a replica on the node that can make way for the shard.
fn find_on_node(layout: &Layout, shard: ShardAt, node: NodeAt) -> Option<Displacement> {
    let held = layout.nodes[node].held.iter().copied();
    let mut others: Vec<ShardAt> = held
        .filter(|other| layout.has_space_after(shard, node, *other))
        .collect();
    others.sort_by_key(|other| (layout.shards[*other].size_bytes, *other));
    let mut others = others.into_iter().take(REPLICAS_EXAMINED_MAX);
    others.find_map(|other| {
        // The other shard must stay as evenly spread over the zones. It displaces no third one.
        let keeps_spread = |zone| layout.keeps_spread(other, node, zone);
        let target = layout.needed_target(other, Search::Narrow, keeps_spread)?;
        let to = target.node;
        Some(Displacement { node, other, to })
    })
}

impl Displacement {
    /// Moves the other replica away. The caller then adds its own replica to `node`.
    pub(super) fn make(&self, layout: &mut Layout) {
        layout.remove_replica(self.other, self.node);
        layout.add_replica(self.other, self.to);
    }
}
