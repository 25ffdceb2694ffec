//! What this node knows about the cluster: the shard map, links to other nodes, and the leader of
//! each shard.
//!
//! The *routing* is the table from slots to shards. It may be ahead of the map, because a node can learn
//! from a shard that its split or merge is done. A *relay* is the link for operations and pushes.
//!
//! A *slot* is a hash value of ids, and a shard owns one contiguous range of slots. The *meta
//! group* is the Raft group that stores the *map* of nodes and shards. A *leader epoch* numbers a
//! period of one leader, and a later one is greater. A *route* is a leader's node with that epoch.
//!
//! Owner of the state: the meta group for the map (through [`Cluster::set_meta`]), the router for
//! the routing derived from it, each replica for its leadership (through [`LocalShards`]), the
//! crate `carillon-peer` for the links.
//!
//! Invariant: routing changes only in [`Router::reroute`](crate::router::Router::reroute), which
//! hands over waiting operations. So the operations of one caller for a slot keep their order.
//!
//! `AttemptError::Retry(None)` means that the operation was not accepted, and that no leader is
//! named. A *lane* is the router's queue of operations for one shard.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BufMut;
use carillon_control::map::{META_SHARD, MergeStep, MetaState};
use carillon_core::ids::{NodeId, ShardId, Slot, SlotRange};
use carillon_core::merge::MergeId;
use carillon_raft::{Link, LinkStats};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::frames;
use crate::leader_epoch::LeaderEpoch;
use crate::local::{LocalShards, RequestSource};
use crate::operation::{AttemptError, Payload, Route};

/// Cluster state that all modules of a node share.
pub struct Cluster {
    me: NodeId,
    meta: watch::Sender<Arc<MetaState>>,
    routing: RwLock<Routing>,
    routing_version: watch::Sender<u64>,
    /// New shards of splits that are known to be done, before the map lists them.
    split_off: Mutex<BTreeSet<ShardId>>,
    /// Shards that are known to be absorbed by a neighbour, before the map says so.
    absorbed: Mutex<BTreeSet<ShardId>>,
    reroute: Notify,
    /// The shards of this node.
    local: OnceLock<Arc<dyn LocalShards>>,
    relays: RwLock<HashMap<NodeId, Arc<Link>>>,
    /// The counters of removed relay links, so that the totals never fall. Locked after `relays`.
    removed_relays: Mutex<LinkStats>,
    /// Leaders that linked nodes have announced.
    announced: RwLock<HashMap<ShardId, Route>>,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Cluster {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Cluster {}

carillon_process::assert_shareable_fields! {
    Cluster {
        me,
        meta,
        routing,
        routing_version,
        split_off,
        absorbed,
        reroute,
        local,
        relays,
        removed_relays,
        announced,
    }
}

/// The shard of each slot. Empty before this node has a map.
pub type Routing = Arc<[ShardId]>;

impl Cluster {
    /// Creates the state of a node that knows only itself.
    pub fn new(me: NodeId) -> Arc<Self> {
        Arc::new(Self {
            me,
            meta: watch::Sender::new(Arc::new(MetaState::default())),
            routing: RwLock::new(Arc::from([])),
            routing_version: watch::Sender::new(0),
            split_off: Mutex::default(),
            absorbed: Mutex::default(),
            reroute: Notify::new(),
            local: OnceLock::new(),
            relays: RwLock::new(HashMap::new()),
            removed_relays: Mutex::default(),
            announced: RwLock::new(HashMap::new()),
        })
    }

    /// Sets the shards of this node. Called once, before anything else runs. Without it, this node
    /// has no replicas.
    ///
    /// # Panics
    /// If they are already set.
    pub fn set_local(&self, local: Arc<dyn LocalShards>) {
        let is_first = self.local.set(local).is_ok();
        assert!(is_first, "the shards of this node are already set");
    }

    /// The shards of this node; `None` before [`Cluster::set_local`].
    pub fn local(&self) -> Option<&dyn LocalShards> {
        self.local.get().map(|local| &**local)
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The replicated state of the meta group as this node has applied it.
    pub fn meta(&self) -> Arc<MetaState> {
        self.meta.borrow().clone()
    }

    /// Watches changes of the meta group's state.
    pub fn watch_meta(&self) -> watch::Receiver<Arc<MetaState>> {
        self.meta.subscribe()
    }

    /// Publishes a new state of the meta group.
    pub fn set_meta(&self, state: Arc<MetaState>) {
        self.meta.send_replace(state);
        let mut routing = self.routing.write();

        // The first routing takes effect at once. Each later one is left to the router, which must
        // move the waiting operations.
        if routing.is_empty() {
            *routing = self.next_routing();
        } else {
            self.reroute.notify_one();
        }
    }

    /// Requests a check for new routing.
    pub fn request_reroute(&self) {
        self.reroute.notify_one();
    }

    /// Waits until new routing may be due.
    pub async fn reroute_due(&self) {
        self.reroute.notified().await;
    }

    /// Records that the shard's group has applied its split, if the shard is being split.
    pub fn split_is_done(&self, shard: ShardId) {
        let meta = self.meta();
        if let Some(split) = meta.splits.get(&shard) {
            self.note_split_off(split.new_shard_id);
        }
    }

    /// Records that the shard has committed its merges through `last`.
    ///
    /// A merge needs this id as evidence, because a rejected command may stem from an earlier
    /// change. Operations that went to the absorbing shard too early would wait for another change
    /// of the routing.
    pub fn merge_is_done(&self, shard: ShardId, last: MergeId) {
        let meta = self.meta();
        if let Some(merge) = meta.merges.get(&shard)
            && merge.step == MergeStep::Committing
            && merge.merge_id <= last
            && self.absorbed.lock().insert(merge.absorbed_shard_id)
        {
            self.reroute.notify_one();
        }
    }

    /// Records that the new shard of a split has a leader or state.
    fn note_split_off(&self, new_shard: ShardId) {
        if self.split_off.lock().insert(new_shard) {
            self.reroute.notify_one();
        }
    }

    /// The current routing.
    pub fn routing(&self) -> Routing {
        self.routing.read().clone()
    }

    /// Watches the routing's version, which grows with each change.
    pub fn watch_routing(&self) -> watch::Receiver<u64> {
        self.routing_version.subscribe()
    }

    /// Replaces the routing. Only the router calls this: it must move waiting operations, too.
    pub fn set_routing(&self, routing: Routing) {
        *self.routing.write() = routing;
        self.routing_version.send_modify(|version| *version += 1);
    }

    /// The routing that follows from the map and from splits and merges that are known to be done.
    pub fn next_routing(&self) -> Routing {
        let meta = self.meta();
        let mut table = slot_table(&meta);

        let mut split_off = self.split_off.lock();

        // Splits that the map has caught up with need no override. The same holds for merges below.
        split_off.retain(|new_shard| meta.split_into(*new_shard).is_some());
        for split in meta.splits.values() {
            if split_off.contains(&split.new_shard_id)
                && let Some(old) = meta.map.shard(split.shard_id)
                && let Some(new) = split.new_shard(old)
            {
                let slots = usize::from(new.slots.first.0)..=usize::from(new.slots.last.0);
                table[slots].fill(new.shard_id);
            }
        }
        drop(split_off);

        let mut absorbed = self.absorbed.lock();
        absorbed.retain(|shard| meta.map.shard(*shard).is_some());
        for merge in meta.merges.values() {
            // `right` is the absorbed shard. Its slots go to the shard that remains.
            if absorbed.contains(&merge.absorbed_shard_id)
                && let Some(right) = meta.map.shard(merge.absorbed_shard_id)
            {
                let slots = usize::from(right.slots.first.0)..=usize::from(right.slots.last.0);
                table[slots].fill(merge.shard_id);
            }
        }
        table.into()
    }

    /// Whether the shard certainly no longer exists because its neighbour absorbed it. False for
    /// shards that this node does not know yet. A caller that still uses a merged shard has
    /// outdated routing.
    pub fn was_merged(&self, shard: ShardId) -> bool {
        let meta = self.meta();

        // Shard ids are given out in ascending order, so a lower id that the map lacks is gone.
        let existed = META_SHARD < shard && shard < meta.next_shard_id;
        let exists = meta.map.shard(shard).is_some() || meta.split_into(shard).is_some();
        (existed && !exists) || self.absorbed.lock().contains(&shard)
    }

    /// Whether a shard has slots in the current routing. True for all shards before there is
    /// routing.
    pub fn is_routed(&self, shard: ShardId) -> bool {
        let routing = self.routing.read();
        routing.is_empty() || routing.contains(&shard)
    }

    /// The shards that have slots in the current routing.
    pub fn routed_shards(&self) -> Vec<ShardId> {
        let mut shards = self.routing().to_vec();

        // The slots of a shard are adjacent, so no sort is needed.
        shards.dedup();
        shards
    }

    /// The slots of a shard in the current routing; `None` if it has none.
    pub fn slots_of(&self, shard: ShardId) -> Option<SlotRange> {
        let routing = self.routing();
        let slot = |index: usize| Slot(index as u16);
        Some(SlotRange {
            first: slot(routing.iter().position(|owner| *owner == shard)?),
            last: slot(routing.iter().rposition(|owner| *owner == shard)?),
        })
    }

    /// The shard that owns a slot. Before there is a map: shard 1, where no node answers.
    #[inline]
    pub fn shard_of(&self, slot: Slot) -> ShardId {
        self.routing
            .read()
            .get(usize::from(slot.0))
            .copied()
            .unwrap_or(ShardId(1))
    }

    /// Whether this node has a replica of a shard.
    pub fn has_replica(&self, shard: ShardId) -> bool {
        self.local().is_some_and(|local| local.has_replica(shard))
    }

    /// Waits until the cluster is a standby or demoted, or with `is_read_only` false until it is
    /// neither. Cancel-safe.
    pub async fn until_read_only(&self, is_read_only: bool) {
        self.until(|meta| meta.is_read_only() == is_read_only).await;
    }

    /// Waits until the state of the meta group meets a condition. Cancel-safe.
    pub async fn until(&self, condition: impl Fn(&MetaState) -> bool) {
        let mut meta = self.watch_meta();
        let reached = meta.wait_for(|meta| condition(meta));
        // This fails only without a sender, and `self` has it.
        let _ = reached.await;
    }

    /// The relay link to a node.
    pub fn relay(&self, node: NodeId) -> Option<Arc<Link>> {
        self.relays.read().get(&node).cloned()
    }

    /// The nodes that have a relay link, whether connected or not.
    pub fn linked_peers(&self) -> Vec<NodeId> {
        self.relays.read().keys().copied().collect()
    }

    /// Removes the link to a node that left the cluster, and returns it.
    pub fn remove_relay(&self, node: NodeId) -> Option<Arc<Link>> {
        let mut relays = self.relays.write();
        let link = relays.remove(&node)?;
        let mut removed = self.removed_relays.lock();
        *removed = [*removed, link.stats()].into_iter().sum();
        Some(link)
    }

    /// The counters of all relay links since the start.
    pub fn relay_stats(&self) -> LinkStats {
        let relays = self.relays.read();
        let removed = *self.removed_relays.lock();
        let current = relays.values().map(|link| link.stats());
        current.chain([removed]).sum()
    }

    /// Adds the link to a node.
    pub fn add_relay(&self, node: NodeId, link: Arc<Link>) {
        self.relays.write().insert(node, link);
    }

    /// Number of reachable nodes, this one included.
    pub fn nodes_up(&self) -> usize {
        1 + self
            .relays
            .read()
            .values()
            .filter(|link| link.is_responsive())
            .count()
    }

    /// The longest [`Link::network_round_trip`] to a reachable node.
    pub fn farthest_round_trip(&self) -> Duration {
        let relays = self.relays.read();
        let up = relays.values().filter(|link| link.is_responsive());
        up.map(|link| link.network_round_trip())
            .max()
            .unwrap_or_default()
    }

    /// The reachable nodes, this one included.
    pub fn reachable_nodes(&self) -> BTreeSet<NodeId> {
        let relays = self.relays.read();
        let up = relays.iter().filter(|(_, link)| link.is_responsive());
        up.map(|(node, _)| *node).chain([self.me]).collect()
    }

    /// Whether a node is this one, or its link is connected and responsive.
    pub fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.relay(node).is_some_and(|link| link.is_responsive())
    }

    /// The leader of a shard as far as this node knows: from its own replica, or from the leader's
    /// announcement.
    pub fn leader(&self, shard: ShardId) -> Option<Route> {
        let known = self.local().and_then(|local| local.leader(shard));
        let announced = self.announced.read().get(&shard).copied();
        known
            .into_iter()
            .chain(announced)
            .max_by_key(|route| route.epoch)
    }

    /// Announces to all other nodes that this node leads a shard. Many of them have no replica of
    /// it.
    pub fn announce(&self, shard: ShardId, epoch: LeaderEpoch) {
        for link in self.relays.read().values().filter(|link| link.is_up()) {
            frames::send_leadership(link, shard, epoch);
        }
    }

    /// Records another node's announcement that it leads a shard. Returns true if the caller must
    /// notify the router: the announcement is new, and no replica here knows that leader through Raft.
    /// A replica learns nothing while its disk hangs.
    pub fn announced(&self, shard: ShardId, route: Route) -> bool {
        {
            let mut announced = self.announced.write();
            let before = announced.get(&shard);
            if before.is_some_and(|before| before.epoch >= route.epoch) {
                return false;
            }
            // Store the announcement even if a replica here knows the leader: the replica may be
            // deleted.
            announced.insert(shard, route);
        }

        // The new shard of a split can have a leader only after the split is done.
        if self.meta().split_into(shard).is_some() {
            self.note_split_off(shard);
        }
        let known = self.local().and_then(|local| local.leader(shard));
        !self.has_replica(shard)
            || known.is_none_or(|known| known.epoch.term() < route.epoch.term())
    }

    /// Removes the announcements of a node whose link is down.
    pub fn remove_announced(&self, node: NodeId) {
        self.announced.write().retain(|_, route| route.node != node);
    }

    /// The node to ask next while no leader is known: the reachable replicas in turn.
    pub fn candidate_route(&self, shard: ShardId, turn: usize) -> Option<Route> {
        if self.has_replica(shard) {
            // The replica here will learn of the leader first, so wait for it.
            return None;
        }
        let meta = self.meta.borrow();
        let placed = meta.map.shard(shard).map(|placed| &placed.replicas);
        let replicas = placed.or_else(|| meta.split_into(shard).map(|split| &split.replicas));
        let up: Vec<NodeId> = replicas?
            .iter()
            .map(|replica| replica.node_id)
            .filter(|node| self.relay(*node).is_some_and(|link| link.is_responsive()))
            .collect();
        let node = *up.get(turn % up.len().max(1))?;
        Some(Route {
            node,
            // The node is only asked whether it leads, so no epoch is known yet.
            epoch: LeaderEpoch::ANY,
        })
    }

    /// Passes an operation to the replica on this node.
    fn accept_here(
        &self,
        shard: ShardId,
        epoch: LeaderEpoch,
        payload: &Payload,
        source: RequestSource,
    ) -> Result<(), AttemptError> {
        match self.local() {
            Some(local) => local.accept(shard, epoch, payload, source),
            None => Err(AttemptError::Retry(None)),
        }
    }

    /// Passes an operation of another node to the replica on this node. On an error, it was not
    /// accepted.
    pub fn accept(
        &self,
        shard: ShardId,
        epoch: LeaderEpoch,
        payload: &Payload,
        source: RequestSource,
    ) -> Result<(), AttemptError> {
        match self.accept_here(shard, epoch, payload, source) {
            // The sender's routing still has a merged shard. A retry would look for its leader in
            // vain, so `Moved` tells the sender to reroute.
            Err(AttemptError::Retry(None))
                if !self.has_replica(shard) && self.was_merged(shard) =>
            {
                Err(AttemptError::Moved)
            }
            accepted => accepted,
        }
    }

    /// Hands an operation to the leader, on this node or over the relay. On an error, the leader
    /// has not accepted it.
    /// The answer carries `sequence`, by which the router finds the operation.
    pub fn offer(
        &self,
        shard: ShardId,
        route: Route,
        sequence: u64,
        payload: &Payload,
    ) -> Result<(), AttemptError> {
        if route.node == self.me {
            let source = RequestSource::Lane { sequence };
            return self.accept_here(shard, route.epoch, payload, source);
        }

        let Some(link) = self.relay(route.node) else {
            return Err(AttemptError::Retry(None));
        };
        let (kind, body) = match payload {
            Payload::Command(body) => (frames::COMMAND, body),
            Payload::Query(body) => (frames::QUERY, body),
            Payload::Deliver(body) => (frames::DELIVER, body),
        };
        let sent = link.send(kind, shard, sequence, |buffer| {
            route.epoch.write(buffer);
            buffer.put_slice(body);
        });
        if sent {
            Ok(())
        } else {
            Err(AttemptError::Retry(None))
        }
    }
}

/// The shard of each slot according to the map alone. The map covers all slots, so the initial
/// value never remains.
fn slot_table(meta: &MetaState) -> Vec<ShardId> {
    let map = &meta.map;
    let Some(last) = map.shards.last() else {
        return Vec::new();
    };
    let mut table = vec![last.shard_id; usize::from(carillon_core::ids::SLOTS)];
    for descriptor in &map.shards {
        for slot in descriptor.slots.first.0..=descriptor.slots.last.0 {
            table[usize::from(slot)] = descriptor.shard_id;
        }
    }
    table
}
