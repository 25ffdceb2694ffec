//! Follows the preferences of operators: pinned shards, exclusive nodes and the leader zone.
//!
//! A **pinned** shard should be on the nodes that a rule names. An **exclusive** node should hold
//! only shards that are pinned to it, and excludes the others. Each other shard should have a
//! replica in the **leader zone**, so that it can be led there. The solver's repair phase calls
//! this module. `leaving` is a node whose replica is about to be replaced.
//!
//! `Search::Wide` examines more of the equally light nodes than a search for balance does, but
//! skips the nodes that exclude the shard. Only `Search::Anywhere` examines those.
//!
//! This module owns no state. No preference leaves a shard with fewer healthy replicas, and only a
//! pin may worsen its spread over the zones.

use super::layout::{Layout, NodeAt, Search, ShardAt, Target, ZoneAt};
use super::{Fit, PlacementEligibility};

impl Layout {
    pub(super) fn fit(&self, shard: ShardAt, node: NodeAt) -> Fit {
        let is_pinned = self.shards[shard].pinned.contains(&node);
        Fit::of(is_pinned, self.nodes[node].is_exclusive)
    }

    /// As [`Constraints::leader_rank`](super::Constraints::leader_rank). Lower is better: pinned
    /// nodes come first, then the order of the preferred zones.
    pub(super) fn leader_rank(&self, shard: ShardAt, node: NodeAt) -> (bool, usize) {
        let is_pinned = self.fit(shard, node) == Fit::Pinned;
        (!is_pinned, self.nodes[node].zone_rank)
    }

    /// True if a replica may move from the node to the zone for balance.
    /// It must not leave a pinned node, worsen the spread, or be the shard's last one in the leader
    /// zone.
    pub(super) fn may_balance(&self, shard: ShardAt, from: NodeAt, to: ZoneAt) -> bool {
        let zone = self.nodes[from].zone;
        self.fit(shard, from) != Fit::Pinned
            && self.keeps_spread(shard, from, to)
            && (zone == to || self.missing_leader_zone(shard, Some(from)) != Some(zone))
    }

    /// Like [`Layout::best_target`], for a replica that the shard's safety needs. If no other node
    /// has capacity, the target is an exclusive one.
    pub(super) fn needed_target(
        &self,
        shard: ShardAt,
        search: Search,
        allowed: impl Fn(ZoneAt) -> bool,
    ) -> Option<Target> {
        let target = self.best_target(shard, search, &allowed);
        if target.is_some() || self.constraints.exclusive.is_empty() {
            return target;
        }
        self.best_target(shard, Search::Anywhere, allowed)
    }

    /// The best of the shard's pinned nodes for another replica. `leaving` does not count as a
    /// replica.
    pub(super) fn pinned_target(&self, shard: ShardAt, leaving: Option<NodeAt>) -> Option<NodeAt> {
        let pinned = self.shards[shard].pinned.iter().copied();
        let open = pinned.filter(|node| {
            self.eligibility(*node) == PlacementEligibility::Active
                && !self.holds(shard, *node)
                && self.has_space(shard, *node)
        });
        open.min_by_key(|node| {
            let uses = &self.nodes[*node];
            let crowd = self.in_zone(shard, uses.zone, leaving);
            (crowd, uses.pressure(), *node)
        })
    }

    /// The best node of the leader zone, if the shard lacks a replica there.
    pub(super) fn leader_zone_target(
        &self,
        shard: ShardAt,
        leaving: Option<NodeAt>,
    ) -> Option<Target> {
        let missing = self.missing_leader_zone(shard, leaving)?;
        self.best_target(shard, Search::Wide, |zone| zone == missing)
    }

    /// The leader zone, if the shard should have a replica there and has none without `leaving`. A
    /// pinned shard is led by its own nodes.
    fn missing_leader_zone(&self, shard: ShardAt, leaving: Option<NodeAt>) -> Option<ZoneAt> {
        self.leader_zone.filter(|zone| {
            self.shards[shard].pinned.is_empty() && self.in_zone(shard, *zone, leaving) == 0
        })
    }
}

/// The replica that a shard loses first, of those that `may_go` accepts. The order is: on a lost,
/// an unreachable or a decommissioning node; not pinned; in the zone with the most replicas; on an
/// exclusive node; in the least preferred zone; not the leader; on the most used node.
pub(super) fn least_needed(
    layout: &Layout,
    shard: ShardAt,
    may_go: impl Fn(NodeAt) -> bool,
) -> Option<NodeAt> {
    let replicas = layout.shards[shard].replicas.iter().copied();
    replicas.filter(|node| may_go(*node)).max_by_key(|node| {
        let uses = &layout.nodes[*node];
        let unhealthy = (
            uses.eligibility == PlacementEligibility::Lost,
            uses.is_unreachable,
            uses.eligibility == PlacementEligibility::Decommissioning,
        );
        let fit = layout.fit(shard, *node);
        let crowd = layout.in_zone(shard, uses.zone, None);
        let follows = layout.shards[shard].leader != Some(*node);
        // The largest key goes. `true` is larger, and so is a worse fit or a later zone.
        let gain = layout.gain_of_removing(shard, *node);
        let misplaced = (fit != Fit::Pinned, crowd, fit, uses.zone_rank);
        (unhealthy, misplaced, follows, gain, *node)
    })
}

/// Moves replicas to the shard's pinned nodes. True if one moved.
pub(super) fn pin(layout: &mut Layout, shard: ShardAt) -> bool {
    let mut changed = false;
    while let Some(target) = layout.pinned_target(shard, None) {
        if !exchange(layout, shard, target) {
            break;
        }
        changed = true;
    }
    changed
}

/// Moves a replica into the leader zone if the shard has none there. True if one moved.
pub(super) fn enter_leader_zone(layout: &mut Layout, shard: ShardAt) -> bool {
    let target = layout.leader_zone_target(shard, None);
    target.is_some_and(|target| exchange(layout, shard, target.node))
}

/// Gives the shard a replica on `target` in exchange for the least needed one that is not pinned.
/// False if there is no such replica.
fn exchange(layout: &mut Layout, shard: ShardAt, target: NodeAt) -> bool {
    // Add first, so that the new replica counts for the spread.
    layout.add_replica(shard, target);
    let may_go = |node| node != target && layout.fit(shard, node) != Fit::Pinned;
    let leaving = least_needed(layout, shard, may_go);
    // If no replica may go, this takes the new one back.
    layout.remove_replica(shard, leaving.unwrap_or(target));
    leaving.is_some()
}

/// Moves replicas away from nodes that exclude the shard. True if one moved.
pub(super) fn leave_exclusive_nodes(layout: &mut Layout, shard: ShardAt) -> bool {
    let replicas = layout.shards[shard].replicas.iter().copied();
    let excluded = replicas.filter(|node| layout.fit(shard, *node) == Fit::Excluded);
    let excluded: Vec<NodeAt> = excluded.collect();
    let mut changed = false;
    for node in excluded {
        // The shard's only replica in the leader zone stays in that zone if it can. A replica
        // without a target stays on the exclusive node.
        let target = layout.leader_zone_target(shard, Some(node)).or_else(|| {
            let keeps_spread = |zone| layout.keeps_spread(shard, node, zone);
            layout.best_target(shard, Search::Wide, keeps_spread)
        });
        if let Some(target) = target {
            layout.remove_replica(shard, node);
            layout.add_replica(shard, target.node);
            changed = true;
        }
    }
    changed
}
