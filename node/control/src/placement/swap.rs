//! Swaps two replicas between two nodes when no single move helps: with few large shards, or when
//! the nodes have no capacity for another replica.
//!
//! For example, node 1 has shards of 8 and 6 GiB, and node 2 of 5 and 3 GiB. No single move brings
//! them closer, but swapping 8 and 5 gives both 11 GiB.
//!
//! The solver's balancing calls [`best_swap`]. Its **objective** is the imbalance plus the cost of
//! the copies. A node's **pressure** is its usage divided by its weight, and a **light** node has
//! little. The **scope** says whether existing replicas may move, or only those that this run has
//! placed.
//!
//! This module owns no state. Swaps follow the same rules as moves: a swap must lower the objective
//! and keep all goals with a higher priority for both shards.

use super::Fit;
use super::layout::{Layout, NodeAt, Scope, ShardAt};

/// The maximum number of nodes per zone to examine, lightest first, and of other zones.
const PARTNERS_MAX: usize = 4;
/// Nodes with more shards do not swap. Among many shards, one single move is usually as good as any
/// swap, and needs one copy instead of two.
const HELD_MAX: usize = 8;

/// Two replicas whose swap is beneficial.
pub(super) struct Swap {
    /// The shard that moves from the heavy node to the light one.
    pub(super) away: ShardAt,
    /// The light node.
    pub(super) with: NodeAt,
    /// The shard that moves from the light node to the heavy one.
    pub(super) back: ShardAt,
}

/// The best swap of an active node with a lighter one; none if no swap is beneficial.
pub(super) fn best_swap(layout: &Layout, scope: Scope, node: NodeAt) -> Option<Swap> {
    let mut best: Option<(u128, Swap)> = None;
    let pressure = layout.nodes[node].pressure();
    let few = |node: NodeAt| layout.nodes[node].held.len() <= HELD_MAX;
    let lighter = |with: &NodeAt| layout.nodes[*with].pressure() < pressure;
    let partners = layout.lightest(layout.nodes[node].zone, PARTNERS_MAX);
    for with in partners.filter(|with| few(node) && few(*with) && lighter(with)) {
        for away in may_go(layout, scope, node, with) {
            for back in may_go(layout, scope, with, node) {
                let Some(gain) = layout.gain_of_swapping((away, node), (back, with)) else {
                    continue;
                };
                if best.as_ref().is_none_or(|(best, _)| gain > *best) {
                    best = Some((gain, Swap { away, with, back }));
                }
            }
        }
    }
    best.map(|(_, swap)| swap)
}

/// The shards that may move from one node to the other, regardless of capacity.
fn may_go(
    layout: &Layout,
    scope: Scope,
    from: NodeAt,
    to: NodeAt,
) -> impl Iterator<Item = ShardAt> {
    let zone = layout.nodes[to].zone;
    let movable = scope.movable(layout, from);
    movable.filter(move |shard| {
        !layout.holds(*shard, to)
            && layout.fit(*shard, to) != Fit::Excluded
            && layout.may_balance(*shard, from, zone)
    })
}
