//! The working state of a run: the placement, its cost and the free capacity.
//!
//! The solver places the replicas of shards on nodes, and its phases all work on a [`Layout`]. A
//! rule may **pin** a shard to nodes, and an **exclusive** node excludes the shards that are not
//! pinned to it. A **displacement** moves another replica away to free capacity.
//!
//! Each call of `solve` owns one layout. Nodes and shards are indexes into lists sorted by id.
//! Every change uses [`Layout::add_replica`] or [`Layout::remove_replica`], which update the sums
//! and indexes.
//!
//! The **pressure** of a node is its usage, divided by its weight. A **light** node has a low pressure, and
//! is a likely target for a replica. The **objective** is the number that the solver lowers: it grows with
//! the imbalance of the nodes, and with each replica that must be copied.
//!
//! Invariants: `usage`, `used_bytes`, `held` and `together` of the nodes are sums over the shards'
//! `replicas`; a node is in `light` under its current pressure iff it is active.

use std::collections::{BTreeMap, BTreeSet};

use carillon_types::ids::{NodeId, ShardId};

use super::check::ValidProblem;
use super::objective::{Amounts, Price, pressure, price, scale, signed};
use super::{Assignment, Constraints, Fit, PlacementEligibility, Shard};

/// The maximum number of nodes with free capacity to examine in a zone, starting with the lightest.
/// This limit and the next bound the time of a search, which may then miss the best target.
const NODES_EXAMINED_MAX: usize = 32;
/// The maximum number of zones with free capacity to examine, starting with the one that has the
/// lightest node.
const ZONES_EXAMINED_MAX: usize = 8;

/// The maximum number of searches for a displacement in a run. In a full cluster these searches
/// fail, and later runs repeat them after some moves.
const DISPLACEMENTS_MAX: u32 = 256;

/// A node's index.
pub(super) type NodeAt = usize;
/// A shard's index.
pub(super) type ShardAt = usize;
/// A zone's index.
pub(super) type ZoneAt = usize;

/// A node with its replicas.
pub(super) struct NodeUse {
    pub(super) node_id: NodeId,
    pub(super) zone: ZoneAt,
    /// The position of its zone among the preferred leader zones; `usize::MAX` for other zones.
    pub(super) zone_rank: usize,
    pub(super) is_exclusive: bool,
    pub(super) is_unreachable: bool,
    pub(super) eligibility: PlacementEligibility,
    pub(super) capacity_bytes: u64,
    /// The mean weight of all nodes divided by this node's weight.
    pub(super) scale: u128,
    pub(super) used_bytes: u128,
    /// The usage in bytes, load and number of replicas.
    pub(super) usage: Amounts,
    /// The shards with a replica on this node, sorted, so that their order does not depend on the
    /// order of insertion.
    pub(super) held: BTreeSet<ShardAt>,
}

impl NodeUse {
    /// The weighted usage, by which nodes are ordered.
    pub(super) fn pressure(&self) -> u128 {
        pressure(self.scale, &self.usage)
    }
}

/// A shard with its placement.
pub(super) struct ShardUse {
    pub(super) shard_id: ShardId,
    pub(super) size_bytes: u64,
    pub(super) load_per_second: u64,
    pub(super) price: Price,
    /// The nodes with its replicas, sorted.
    pub(super) replicas: Vec<NodeAt>,
    /// The nodes that had its replicas before this run.
    pub(super) before: Vec<NodeAt>,
    /// The nodes to which it is pinned.
    pub(super) pinned: Vec<NodeAt>,
    /// The leader. Until the leaders are chosen, this is the previous leader, whose replica may
    /// have moved away and may come back.
    pub(super) leader: Option<NodeAt>,
}

/// A target node for a replica. Smaller values are better, compared field by field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// The increase of the objective.
    pub(super) cost: u128,
    /// The number of replicas that the node shares with the shard's other nodes. With a small
    /// number, the load of a lost node is spread over many nodes.
    pub(super) together: u64,
    /// A rotation that differs between shards. It breaks ties, so that the same nodes are not
    /// always chosen first, nor always left together.
    turn: usize,
    pub(super) node: NodeAt,
}

/// How thoroughly to search for a target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    /// Like `Narrow`, but beyond the limits also examine all nodes that tie with the lightest: for
    /// replicas that must be placed. In a new cluster all nodes tie.
    Wide,
    /// Examine only the lightest nodes: for replicas that may move.
    Narrow,
    /// Like `Wide`, and also examine the nodes that exclude the shard.
    Anywhere,
}

/// The replicas or leaders that may change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that this run has chosen. Changing them costs nothing, so they come first.
    New,
    /// All. Those that existed before change only for a gain above the threshold.
    All,
}

/// The placement of all shards, with its indexes.
pub(super) struct Layout {
    pub(super) nodes: Vec<NodeUse>,
    pub(super) shards: Vec<ShardUse>,
    pub(super) replication_factor: usize,
    pub(super) constraints: Constraints,
    /// The first of the preferred leader zones, if it has a node.
    pub(super) leader_zone: Option<ZoneAt>,
    /// A node is lost or rebalancing is off, so existing replicas do not move for balance.
    repair_only: bool,
    /// The number of remaining searches for a displacement.
    pub(super) displacements_left: u32,
    /// The number of active nodes, at least 1 because it is a divisor.
    pub(super) active: u128,
    /// The active nodes of each zone, lightest first.
    light: Vec<BTreeSet<(u128, NodeAt)>>,
    /// The zones by their lightest active node.
    light_zones: BTreeSet<(u128, ZoneAt)>,
    /// The number of shards that two nodes share, with a row for each node.
    together: Vec<u32>,
}

impl Layout {
    pub(super) fn new(checked: &ValidProblem<'_>, previous: &Assignment) -> Layout {
        let nodes = node_uses(checked);
        let zones = nodes.iter().map(|node| node.zone + 1).max().unwrap_or(0);
        let active = nodes
            .iter()
            .filter(|node| node.eligibility == PlacementEligibility::Active);
        let active = (active.count() as u128).max(1);
        let is_lost = |node: &NodeUse| node.eligibility == PlacementEligibility::Lost;
        let repair_only = !checked.constraints.rebalance || nodes.iter().any(is_lost);
        let leader_zone = nodes.iter().find(|node| node.zone_rank == 0);
        let leader_zone = leader_zone.map(|node| node.zone);

        let mut layout = Layout {
            shards: shard_uses(checked, active),
            replication_factor: checked.replication_factor,
            constraints: checked.constraints.clone(),
            leader_zone,
            repair_only,
            displacements_left: DISPLACEMENTS_MAX,
            active,
            light: vec![BTreeSet::new(); zones],
            light_zones: BTreeSet::new(),
            together: vec![0; nodes.len() * nodes.len()],
            nodes,
        };

        for node in 0..layout.nodes.len() {
            layout.add_to_light(node);
        }
        for shard in 0..layout.shards.len() {
            let pinned = &checked.constraints.pinned;
            let pinned = pinned.get(&layout.shards[shard].shard_id).into_iter();
            let pinned = pinned.flatten().filter_map(|id| layout.node_at(*id));
            layout.shards[shard].pinned = pinned.collect();
        }
        layout.add_previous(previous);
        layout
    }

    /// Adds the previous replicas and leaders, as far as their nodes and shards are known.
    fn add_previous(&mut self, previous: &Assignment) {
        for shard in 0..self.shards.len() {
            let Some(before) = previous.shards.get(&self.shards[shard].shard_id) else {
                continue;
            };
            for node_id in &before.replicas {
                let known = self.node_at(*node_id);
                if let Some(node) = known.filter(|node| !self.holds(shard, *node)) {
                    self.add_replica(shard, node);
                }
            }
            // These replicas exist already, so keeping them costs no move.
            self.shards[shard].before = self.shards[shard].replicas.clone();
            let leader = before.preferred_leader.and_then(|id| self.node_at(id));
            self.shards[shard].leader = leader.filter(|node| self.holds(shard, *node));
        }
    }

    fn node_at(&self, node_id: NodeId) -> Option<NodeAt> {
        let found = self
            .nodes
            .binary_search_by_key(&node_id, |node| node.node_id);
        found.ok()
    }

    /// The scopes for balancing, in order.
    pub(super) fn scopes(&self) -> &'static [Scope] {
        if self.repair_only {
            &[Scope::New]
        } else {
            &[Scope::New, Scope::All]
        }
    }

    pub(super) fn eligibility(&self, node: NodeAt) -> PlacementEligibility {
        self.nodes[node].eligibility
    }

    pub(super) fn holds(&self, shard: ShardAt, node: NodeAt) -> bool {
        self.shards[shard].replicas.contains(&node)
    }

    /// True if the shard had a replica on the node before this run.
    pub(super) fn was_on(&self, shard: ShardAt, node: NodeAt) -> bool {
        self.shards[shard].before.contains(&node)
    }

    /// True if the node has capacity for a new replica of the shard.
    pub(super) fn has_space(&self, shard: ShardAt, node: NodeAt) -> bool {
        let size = u128::from(self.shards[shard].size_bytes);
        let to = &self.nodes[node];
        to.used_bytes + size <= u128::from(to.capacity_bytes) && self.has_replica_capacity(node)
    }

    /// True if the node may have one more replica.
    pub(super) fn has_replica_capacity(&self, node: NodeAt) -> bool {
        self.nodes[node].held.len() < self.replicas_per_node_max()
    }

    /// The number of the shard's replicas in the zone, not counting the node `without`.
    pub(super) fn in_zone(&self, shard: ShardAt, zone: ZoneAt, without: Option<NodeAt>) -> usize {
        let replicas = self.shards[shard].replicas.iter();
        let there = replicas.filter(|node| self.nodes[**node].zone == zone);
        there.filter(|node| Some(**node) != without).count()
    }

    /// Adds a replica to a node that has none of the shard. The caller checks that, and the node's
    /// capacity.
    pub(super) fn add_replica(&mut self, shard: ShardAt, node: NodeAt) {
        self.remove_from_light(node);
        let to = &mut self.nodes[node];
        to.used_bytes += u128::from(self.shards[shard].size_bytes);
        for (usage, demand) in to.usage.iter_mut().zip(self.shards[shard].price.demand) {
            *usage += demand;
        }
        to.held.insert(shard);
        for other in &self.shards[shard].replicas {
            self.together[node * self.nodes.len() + other] += 1;
            self.together[other * self.nodes.len() + node] += 1;
        }
        let replicas = &mut self.shards[shard].replicas;
        let at = replicas.partition_point(|other| *other < node);
        replicas.insert(at, node);
        self.add_to_light(node);
    }

    /// Removes a replica, which the node must hold. The shard's `leader` stays as it is.
    pub(super) fn remove_replica(&mut self, shard: ShardAt, node: NodeAt) {
        self.remove_from_light(node);
        let from = &mut self.nodes[node];
        from.used_bytes -= u128::from(self.shards[shard].size_bytes);
        for (usage, demand) in from.usage.iter_mut().zip(self.shards[shard].price.demand) {
            *usage -= demand;
        }
        from.held.remove(&shard);
        self.shards[shard].replicas.retain(|other| *other != node);
        for other in &self.shards[shard].replicas {
            self.together[node * self.nodes.len() + other] -= 1;
            self.together[other * self.nodes.len() + node] -= 1;
        }
        self.add_to_light(node);
    }

    /// True if the replica `comes` fits on the node once the replica `goes` has left it.
    pub(super) fn has_space_after(&self, comes: ShardAt, node: NodeAt, goes: ShardAt) -> bool {
        let NodeUse {
            used_bytes,
            capacity_bytes,
            ..
        } = &self.nodes[node];
        let used = used_bytes - u128::from(self.shards[goes].size_bytes);
        // An exchange keeps the number of replicas, so the node may be at its limit.
        let within = self.nodes[node].held.len() <= self.replicas_per_node_max();
        used + u128::from(self.shards[comes].size_bytes) <= u128::from(*capacity_bytes) && within
    }

    /// The increase of the objective when the node gets a replica of the shard.
    fn cost_of_adding(&self, shard: ShardAt, node: NodeAt) -> u128 {
        let NodeUse { usage, scale, .. } = &self.nodes[node];
        let cost = self.shards[shard].price.cost_of_adding(*scale, usage);
        cost + self.cost_of_moving(shard, node)
    }

    /// The decrease of the objective when the node loses its replica of the shard.
    pub(super) fn gain_of_removing(&self, shard: ShardAt, node: NodeAt) -> u128 {
        let NodeUse { usage, scale, .. } = &self.nodes[node];
        let gain = self.shards[shard].price.gain_of_removing(*scale, usage);
        gain + self.cost_of_moving(shard, node)
    }

    /// The decrease of the objective when two replicas are swapped; none if it does not decrease,
    /// or if capacity is missing. The shard `away` moves from `heavy` to `light`, and `back` moves
    /// the other way.
    pub(super) fn gain_of_swapping(
        &self,
        (away, heavy): (ShardAt, NodeAt),
        (back, light): (ShardAt, NodeAt),
    ) -> Option<u128> {
        if !self.has_space_after(back, heavy, away) || !self.has_space_after(away, light, back) {
            return None;
        }
        let cost = |node: NodeAt, comes: ShardAt, goes: ShardAt| {
            let NodeUse { usage, scale, .. } = &self.nodes[node];
            let (price, goes_price) = (&self.shards[comes].price, &self.shards[goes].price);
            // If `goes` was new on this node, its copy is no longer needed, which refunds that
            // cost.
            let moved = signed(self.cost_of_moving(comes, node));
            let undone = signed(self.cost_of_moving(goes, node));
            price.cost_of_exchange(goes_price, *scale, usage) + moved - undone
        };
        let cost = cost(heavy, back, away) + cost(light, away, back);
        u128::try_from(-cost).ok().filter(|gain| *gain > 0)
    }

    /// The cost of copying the shard to the node; 0 if it had a replica there before this run.
    fn cost_of_moving(&self, shard: ShardAt, node: NodeAt) -> u128 {
        if self.was_on(shard, node) {
            0
        } else {
            self.shards[shard].price.move_cost
        }
    }

    fn replicas_per_node_max(&self) -> usize {
        self.constraints.replicas_per_node_max as usize
    }

    /// The `max` lightest active nodes of a zone, and as many of each of up to `max` other zones.
    pub(super) fn lightest(&self, zone: ZoneAt, max: usize) -> impl Iterator<Item = NodeAt> {
        let others = self.light_zones.iter().map(|(_, zone)| *zone);
        let others = others.filter(move |other| *other != zone).take(max);
        let zones = std::iter::once(zone).chain(others);
        let nodes = zones.flat_map(move |zone| self.light[zone].iter().take(max));
        nodes.map(|(_, node)| *node)
    }

    /// True if moving a replica from the node to the zone keeps the shard spread as evenly: at
    /// worst, the counts of the two zones are exchanged.
    pub(super) fn keeps_spread(&self, shard: ShardAt, from: NodeAt, to: ZoneAt) -> bool {
        let zone = self.nodes[from].zone;
        zone == to || self.in_zone(shard, to, None) < self.in_zone(shard, zone, None)
    }

    /// The number of replicas that the node shares with the shard's other nodes.
    fn together(&self, shard: ShardAt, node: NodeAt) -> u64 {
        let row = &self.together[node * self.nodes.len()..][..self.nodes.len()];
        let replicas = self.shards[shard].replicas.iter();
        replicas.map(|other| u64::from(row[*other])).sum()
    }

    /// The best node for another replica of the shard, in the zones that `allowed` accepts; none if
    /// no node has capacity.
    pub(super) fn best_target(
        &self,
        shard: ShardAt,
        search: Search,
        allowed: impl Fn(ZoneAt) -> bool,
    ) -> Option<Target> {
        let mut best = None;
        let mut lightest = None;
        let mut zones = 0;
        for (pressure, zone) in &self.light_zones {
            if !allowed(*zone) {
                continue;
            }
            let tie = search != Search::Narrow && lightest == Some(*pressure);
            // The limit applies only once there is a target, so none means that no zone has one.
            if zones >= ZONES_EXAMINED_MAX && best.is_some() && !tie {
                break;
            }
            lightest = lightest.or(Some(*pressure));
            zones += 1;
            self.search_zone(*zone, shard, search, &mut best);
        }
        best
    }

    /// Examines the lightest nodes of a zone, and replaces `best` if one of them is a better target.
    fn search_zone(&self, zone: ZoneAt, shard: ShardAt, search: Search, best: &mut Option<Target>) {
        let mut lightest = None;
        let mut examined = 0;
        for (pressure, node) in &self.light[zone] {
            let is_excluded = search != Search::Anywhere && self.fit(shard, *node) == Fit::Excluded;
            if is_excluded || self.holds(shard, *node) || !self.has_space(shard, *node) {
                continue;
            }
            let tie = search != Search::Narrow && lightest == Some(*pressure);
            if examined >= NODES_EXAMINED_MAX && !tie {
                break;
            }
            lightest = lightest.or(Some(*pressure));
            examined += 1;
            let target = Target {
                cost: self.cost_of_adding(shard, *node),
                together: self.together(shard, *node),
                // The distance of the node from a starting point that depends on the shard.
                turn: (node + self.nodes.len() - shard % self.nodes.len()) % self.nodes.len(),
                node: *node,
            };
            if best.is_none_or(|best| target < best) {
                *best = Some(target);
            }
        }
    }

    /// Adds an active node to `light`. The key is its pressure, so remove it before its usage changes.
    fn add_to_light(&mut self, node: NodeAt) {
        if self.eligibility(node) == PlacementEligibility::Active {
            let zone = self.nodes[node].zone;
            let key = (self.nodes[node].pressure(), node);
            self.change_zone(zone, |light| light.insert(key));
        }
    }

    fn remove_from_light(&mut self, node: NodeAt) {
        if self.eligibility(node) == PlacementEligibility::Active {
            let zone = self.nodes[node].zone;
            let key = (self.nodes[node].pressure(), node);
            self.change_zone(zone, |light| light.remove(&key));
        }
    }

    /// Changes the light nodes of a zone, and keeps `light_zones` in step.
    fn change_zone(
        &mut self,
        zone: ZoneAt,
        change: impl FnOnce(&mut BTreeSet<(u128, NodeAt)>) -> bool,
    ) {
        let light = &mut self.light[zone];
        let before = light.first().map(|(pressure, _)| *pressure);
        change(light);
        let after = light.first().map(|(pressure, _)| *pressure);
        if before != after {
            if let Some(pressure) = before {
                self.light_zones.remove(&(pressure, zone));
            }
            if let Some(pressure) = after {
                self.light_zones.insert((pressure, zone));
            }
        }
    }
}

fn node_uses(checked: &ValidProblem<'_>) -> Vec<NodeUse> {
    // Numbers the zones in the order of their names, so that the result is deterministic.
    let mut zones = BTreeMap::new();
    for node in &checked.nodes {
        zones.insert(&node.zone, 0);
    }
    for (at, zone) in zones.values_mut().enumerate() {
        *zone = at;
    }

    let scale = scale(checked);
    let node_use = |node: &&super::Node| NodeUse {
        node_id: node.node_id,
        zone: zones[&node.zone],
        zone_rank: checked.constraints.zone_rank(&node.zone),
        is_exclusive: checked.constraints.exclusive.contains(&node.node_id),
        is_unreachable: checked.constraints.unreachable.contains(&node.node_id),
        eligibility: node.eligibility,
        capacity_bytes: node.capacity_bytes,
        scale: scale(node),
        used_bytes: 0,
        usage: [0; 3],
        held: BTreeSet::new(),
    };
    checked.nodes.iter().map(node_use).collect()
}

fn shard_uses(checked: &ValidProblem<'_>, active: u128) -> Vec<ShardUse> {
    let price = price(checked, active);
    let shard_use = |shard: &Shard| ShardUse {
        shard_id: shard.shard_id,
        size_bytes: shard.size_bytes,
        load_per_second: shard.load_per_second,
        price: price(shard),
        replicas: Vec::with_capacity(checked.replication_factor),
        before: Vec::new(),
        pinned: Vec::new(),
        leader: None,
    };
    checked.shards.iter().map(shard_use).collect()
}
