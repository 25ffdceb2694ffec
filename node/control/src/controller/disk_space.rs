//! The capacity of nodes: the configured one, or the free space of the disk if that is less. Owns
//! no state.
//!
//! The planner gives this capacity to the *solver*, which computes the desired placement, and
//! checks it again before each move. The solver judges only the final placement, but a move copies
//! a replica before another one has left. Sizes of shards are rounded to [`SIZE_STEP_BYTES`].
//!
//! Invariant: a disk that fills up with other data only prevents new replicas. It never moves
//! existing replicas away, because they would move back and forth.

use std::collections::BTreeMap;

use carillon_types::ids::{NodeId, ShardId};

use super::Planner;
use super::desired::{SIZE_STEP_BYTES, size_bytes};
use super::moves::NewMoves;
use crate::map::{NodeInfo, NodeState, ShardDescriptor};

/// The disk space that is reserved for the log and the state of existing replicas, in bytes. A node
/// with a disk of at least 4 GiB rejects snapshots that would use it.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;

impl Planner<'_> {
    /// The disk space that is left for new replicas, in bytes; none if it is unknown.
    fn disk_remaining_bytes(&self, node: NodeId) -> Option<u64> {
        let observed = self.observed.nodes.get(&node)?;
        let free = observed.disk_free_bytes?;
        Some(free.saturating_sub(DISK_RESERVE_BYTES))
    }

    /// Whether the disk has no space for any replica. The margin is one rounding step, because a
    /// replica can be that much larger than its rounded size.
    pub(super) fn disk_is_full(&self, node: NodeId) -> bool {
        let remaining = self.disk_remaining_bytes(node);
        remaining.is_some_and(|remaining| remaining < SIZE_STEP_BYTES)
    }

    /// The size of the replicas on each node according to the map, in bytes.
    pub(super) fn replica_bytes(&self) -> BTreeMap<NodeId, u64> {
        let mut replica_bytes: BTreeMap<NodeId, u64> = BTreeMap::new();
        for shard in &self.state.map.shards {
            let size = size_bytes(self.observed.shards.get(&shard.shard_id));
            for replica in &shard.replicas {
                let replica_bytes = replica_bytes.entry(replica.node_id).or_default();
                *replica_bytes = replica_bytes.saturating_add(size);
            }
        }
        replica_bytes
    }

    /// The capacity of a node whose replicas use `replica_bytes`. Replicas that are being copied to
    /// it count twice, so the result may be too small, but never too large.
    pub(super) fn capacity_bytes(&self, node: &NodeInfo, replica_bytes: u64) -> u64 {
        let Some(remaining) = self.disk_remaining_bytes(node.node_id) else {
            return node.capacity_bytes;
        };
        // Rounding keeps small changes from causing moves. One more step is the margin of
        // `disk_is_full`. The existing replicas are added, so a full disk never makes them exceed
        // the capacity.
        let remaining = (remaining - remaining % SIZE_STEP_BYTES).saturating_sub(SIZE_STEP_BYTES);
        node.capacity_bytes
            .min(replica_bytes.saturating_add(remaining))
    }

    /// Why the node has no capacity for the shard, in addition to its current and planned replicas;
    /// none if it has.
    pub(super) fn space_blocker(
        &self,
        node: NodeId,
        shard_id: ShardId,
        new_moves: &NewMoves,
    ) -> Option<String> {
        let state = self.state;
        let info = state.map.node(node)?;
        let size = |id| size_bytes(self.observed.shards.get(&id));
        // This shard, and those that are on the node, are moving to it, or will in this plan.
        let holds = |shard: &&ShardDescriptor| {
            let id = shard.shard_id;
            id == shard_id || state.replica_for(id, node).is_some() || new_moves.goes_to(id, node)
        };
        let shards = state.map.shards.iter().filter(holds);
        let all: u128 = shards.map(|shard| u128::from(size(shard.shard_id))).sum();
        if all > u128::from(info.capacity_bytes) {
            return Some(format!(
                "node {node} has no capacity until other replicas have left it"
            ));
        }

        // The configured capacity suffices. The disk has its own text, because an operator must
        // act.
        let replica_bytes = self.replica_bytes().get(&node).copied().unwrap_or_default();
        let fits =
            !self.disk_is_full(node) && all <= u128::from(self.capacity_bytes(info, replica_bytes));
        (!fits).then(|| {
            let mib = |bytes: u64| bytes >> 20;
            let remaining = self.disk_remaining_bytes(node).unwrap_or_default();
            format!(
                "the disk of node {node} has {} MiB left for replicas, but the shard needs about \
                 {} MiB, and others may be moving there; free disk space on it",
                mib(remaining),
                mib(size(shard_id)),
            )
        })
    }

    /// Whether a shard needs a new replica that does not fit on the node yet.
    ///
    /// The caller cancels a repair or a drain whose source node stays in the cluster, because such
    /// a move looks needless. But a move that frees space for another shard's repair or drain has
    /// that reason, too. So the caller keeps the moves from `node` while this is true.
    pub(super) fn space_is_awaited(&self, node: NodeId) -> bool {
        let factor = self.state.settings.replication_factor as usize;
        let is_leaving = |node| self.node_state(node).is_some_and(NodeState::is_leaving);
        let waiting = self.state.map.shards.iter().filter(|shard| {
            let loses_one = shard.replicas.iter().any(|old| is_leaving(old.node_id));
            shard.replica_on(node).is_none() && (loses_one || shard.replicas.len() < factor)
        });
        let waiting = waiting.map(|shard| shard.shard_id);
        // If the largest of these shards fits, each of them does.
        let largest = waiting.max_by_key(|id| size_bytes(self.observed.shards.get(id)));
        let blocker = largest.and_then(|id| self.space_blocker(node, id, &NewMoves::default()));
        blocker.is_some()
    }

    /// A text that lists the full disks, to append to the reason why replicas cannot be placed.
    /// It is empty if there are none.
    pub(super) fn full_disks(&self) -> String {
        let nodes = self.state.map.nodes.iter().map(|node| node.node_id);
        let full: Vec<String> = nodes
            .filter(|node| self.disk_is_full(*node))
            .map(|node| node.to_string())
            .collect();
        if full.is_empty() {
            return String::new();
        }
        format!("; the disks of these nodes are full: {}", full.join(", "))
    }
}
