//! The state of the meta group, and queries on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use carillon_codec::{Decode, Encode, Record};
use carillon_core::ids::{NodeId, Replica, ReplicaId, ShardId, TimestampMs};
use carillon_core::merge::MergeId;

use super::canary::Canary;
use super::error::MetaCommandError;
use super::events::ClusterEvent;
use super::merges::Merge;
use super::moves::{Move, MoveId, MoveStep};
use super::recovery::Recovery;
use super::registry::{DrainStart, JoinToken, NodeState};
use super::settings::ClusterSettings;
use super::splits::Split;
use super::versions::ClusterVersion;
use super::{NodeInfo, ShardDescriptor, ShardMap};

/// The identity of the nodes without which the meta group was recovered. They may be a majority of
/// its old voters, so no node talks to them again.
pub(super) const REVOKED_IDENTITY: &str = "revoked";

/// The backup from which a cluster was restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct RestoredFrom {
    /// The URL of the object store that holds the backup.
    pub store: String,
    /// The name of the backup there: the id of the original cluster, a slash, and the backup's
    /// name.
    pub backup: String,
}

/// A standby cluster. Its nodes replicate another cluster until they are promoted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Standby {
    /// The id of the other cluster.
    pub cluster_id: String,
    /// The standby has all changes that the other cluster made until this time.
    pub through: TimestampMs,
    /// The standby was told to take over.
    pub is_promoted: bool,
}

/// The state of the meta group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
#[codec(check = MetaState::check)]
pub struct MetaState {
    /// The cluster version, which all nodes support.
    pub cluster_version: ClusterVersion,
    /// The permanent id of the cluster; empty before it is created.
    pub cluster_id: String,
    /// The display name of the cluster.
    pub cluster_name: String,
    /// The backup with which the shards began; none if they began empty.
    pub restored_from: Option<RestoredFrom>,
    /// The cluster for which the nodes stand by; none once their own cluster is created.
    pub standby: Option<Standby>,
    /// The token that nodes need to join.
    pub join_token: JoinToken,
    /// The number of replicas of each shard.
    pub replication_factor: u32,
    /// The next replica's id.
    pub next_replica_id: ReplicaId,
    /// The largest replica id of the first shard map. Only these replicas bootstrap a Raft group.
    /// All later ones are added to an existing group.
    pub last_bootstrap_replica_id: ReplicaId,
    /// The next node's id.
    pub next_node_id: NodeId,
    /// The next move's id.
    pub next_move_id: MoveId,
    /// The next shard's id.
    pub next_shard_id: ShardId,
    /// The cluster settings.
    pub settings: ClusterSettings,
    /// The last canary that was set and not cleared. It may have expired.
    pub canary: Option<Canary>,
    /// The shard map.
    pub map: ShardMap,
    /// The state of each node in the map.
    pub node_states: BTreeMap<NodeId, NodeState>,
    /// The start of the last drain of each node that is draining.
    pub drains: BTreeMap<NodeId, DrainStart>,
    /// The running moves, by shard.
    pub moves: BTreeMap<ShardId, Move>,
    /// The running splits, by shard.
    pub splits: BTreeMap<ShardId, Split>,
    /// The next merge's id. Merge ids count from 1.
    pub next_merge_id: MergeId,
    /// The running merges, by the remaining shard.
    pub merges: BTreeMap<ShardId, Merge>,
    /// When the last split or merge ended; 0: none has.
    pub last_split_at: TimestampMs,
    /// The running recoveries, by shard.
    pub recoveries: BTreeMap<ShardId, Recovery>,
    /// Identifies the last event that may have lost acknowledged data, by its time; 0: none.
    pub rewound_at: TimestampMs,
    /// The cluster events, oldest first; at most [`EVENTS_MAX`](super::EVENTS_MAX).
    pub events: VecDeque<ClusterEvent>,
}

impl Record for MetaState {
    const NAME: &'static str = "meta state";
}

impl MetaState {
    /// True once the cluster is created.
    pub fn exists(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// An opaque value that differs after each event that can rewind history: a restore, a
    /// promotion, a recovery, or accepted data loss. Empty before the cluster is created.
    pub fn history_generation(&self) -> String {
        if self.exists() {
            format!("{:.16}-{}", self.cluster_id, self.rewound_at.0)
        } else {
            String::new()
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let registered = self.map.nodes.iter().map(|node| node.node_id);
        if registered.eq(self.node_states.keys().copied()) {
            Ok(())
        } else {
            Err("nodes and node states differ")
        }
    }

    /// The canary, unless it has expired.
    pub fn canary_at(&self, now: TimestampMs) -> Option<&Canary> {
        self.canary.as_ref().filter(|one| now < one.expires_at)
    }

    /// The state of a node; none if it is not registered.
    pub fn node_state(&self, node_id: NodeId) -> Option<NodeState> {
        self.node_states.get(&node_id).copied()
    }

    /// The number of replicas that the map has on the node.
    pub fn replicas_on(&self, node_id: NodeId) -> usize {
        let shards = self.map.shards.iter();
        shards
            .filter(|shard| shard.replica_on(node_id).is_some())
            .count()
    }

    /// The node that was registered later at the same address, because this node's disk was lost.
    pub fn successor_of(&self, node: &NodeInfo) -> Option<NodeId> {
        let mut others = self.map.nodes.iter();
        let successor = others.find(|other| {
            other.node_id > node.node_id
                && other.peer_address == node.peer_address
                && self.node_state(other.node_id) != Some(NodeState::Lost)
        });
        successor.map(|other| other.node_id)
    }

    /// Whether the node is lost and must not be contacted: another node has replaced it at its
    /// address, or its identity is revoked.
    pub fn is_superseded(&self, node_id: NodeId) -> bool {
        let is_gone = |node: &NodeInfo| {
            node.identity == REVOKED_IDENTITY || self.successor_of(node).is_some()
        };
        self.node_state(node_id) == Some(NodeState::Lost)
            && self.map.node(node_id).is_some_and(is_gone)
    }

    /// The number of lost nodes on which the map still has replicas.
    pub fn lost_nodes_with_replicas(&self) -> usize {
        let lost = self.node_states.iter();
        let lost = lost.filter(|(_, node_state)| **node_state == NodeState::Lost);
        lost.filter(|(node, _)| self.replicas_on(**node) > 0)
            .count()
    }

    /// The running move with this id.
    pub fn running(&self, move_id: MoveId) -> Option<&Move> {
        self.moves
            .values()
            .find(|running| running.move_id == move_id)
    }

    /// Whether the replica's node must keep it: it is in the map, in a move or a split, or retained
    /// by a recovery.
    pub fn names_replica(&self, shard_id: ShardId, replica_id: ReplicaId) -> bool {
        let shard = self.map.shard(shard_id);
        let placed = shard.into_iter().flat_map(|shard| &shard.replicas);
        let moving = self.moves.get(&shard_id);
        let moving = moving
            .into_iter()
            .flat_map(|moving| moving.add.iter().chain(&moving.remove));
        let split_off = self.split_into(shard_id);
        let split_off = split_off.into_iter().flat_map(|split| &split.replicas);
        placed
            .chain(moving)
            .chain(split_off)
            .any(|replica| replica.replica_id == replica_id)
            || self.is_recovery_replica(shard_id, replica_id)
    }

    /// The replica of the shard that `node` should have, according to the map or a running move.
    pub fn replica_for(&self, shard_id: ShardId, node: NodeId) -> Option<Replica> {
        let placed = self.map.shard(shard_id)?.replica_on(node);
        let added = self.moves.get(&shard_id).and_then(|running| running.add);
        placed.or(added.filter(|replica| replica.node_id == node))
    }

    /// The number of moves in which the node is the source or the target.
    pub fn moves_of(&self, node_id: NodeId) -> u32 {
        let of = |running: &&Move| {
            let mut replicas = running.add.iter().chain(&running.remove);
            replicas.any(|replica| replica.node_id == node_id)
        };
        self.moves.values().filter(of).count() as u32
    }

    /// The running split that creates this shard.
    pub fn split_into(&self, new_shard_id: ShardId) -> Option<&Split> {
        let mut splits = self.splits.values();
        splits.find(|split| split.new_shard_id == new_shard_id)
    }

    /// The running merge of the shard, on either side.
    pub fn merge_of(&self, shard_id: ShardId) -> Option<&Merge> {
        let mut merges = self.merges.values();
        merges.find(|merge| merge.shard_id == shard_id || merge.absorbed_shard_id == shard_id)
    }

    /// The running merge with this id.
    pub fn merge(&self, merge_id: MergeId) -> Option<&Merge> {
        let mut merges = self.merges.values();
        merges.find(|merge| merge.merge_id == merge_id)
    }

    pub(super) fn merge_mut(&mut self, merge_id: MergeId) -> Option<&mut Merge> {
        let mut merges = self.merges.values_mut();
        merges.find(|merge| merge.merge_id == merge_id)
    }

    /// Returns an error if the shard is part of a merge.
    pub(super) fn check_not_merging(&self, shard_id: ShardId) -> Result<(), MetaCommandError> {
        match self.merge_of(shard_id) {
            Some(merge) => Err(merge.running().into()),
            None => Ok(()),
        }
    }

    /// The two shards of a merge in the map: the remaining one and the absorbed one.
    pub fn merging(&self, merge: &Merge) -> Option<(&ShardDescriptor, &ShardDescriptor)> {
        let surviving = self.map.shard(merge.shard_id)?;
        Some((surviving, self.map.shard(merge.absorbed_shard_id)?))
    }

    /// Whether a running recovery retains the replica, because the recovery may have to be repeated
    /// from it.
    pub(super) fn is_recovery_replica(&self, shard_id: ShardId, replica_id: ReplicaId) -> bool {
        let recovery = self.recoveries.get(&shard_id);
        let mut others = recovery.into_iter().flat_map(|recovery| &recovery.others);
        others.any(|replica| replica.replica_id == replica_id)
    }

    /// All replicas that may have data of a shard: those in the map, in a move, or retained by a
    /// recovery.
    pub fn replicas_of(&self, shard: &ShardDescriptor) -> Vec<Replica> {
        let moving = self.moves.get(&shard.shard_id);
        let moving = moving
            .into_iter()
            .flat_map(|moving| moving.add.iter().chain(&moving.remove));
        let recovery = self.recoveries.get(&shard.shard_id);
        let retained = recovery.into_iter().flat_map(|recovery| &recovery.others);
        let placed = shard.replicas.iter();
        let all: BTreeSet<(ReplicaId, NodeId)> = placed
            .chain(moving)
            .chain(retained)
            .map(|replica| (replica.replica_id, replica.node_id))
            .collect();
        let replica = |(replica_id, node_id)| Replica {
            replica_id,
            node_id,
        };
        all.into_iter().map(replica).collect()
    }

    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.node_state(node)
            .is_none_or(|now| now == NodeState::Lost)
    }

    /// Whether a majority of these replicas is on nodes that are not lost.
    fn has_majority(&self, voters: &[Replica]) -> bool {
        let lives = |replica: &&Replica| !self.is_lost(replica.node_id);
        2 * voters.iter().filter(lives).count() > voters.len()
    }

    /// Whether the shard may still have quorum: a majority of its voters is on nodes that are not
    /// lost. During a change of voters, this must hold for the old and the new ones.
    pub fn may_have_majority(&self, shard: &ShardDescriptor) -> bool {
        let running = self.moves.get(&shard.shard_id);
        let changes_voters =
            |moving: &&Move| matches!(moving.step, MoveStep::ChangingVoters { .. });
        let after = running.filter(changes_voters);
        let after = after.map(|moving| moving.replicas_after(shard));
        self.has_majority(&shard.replicas) && after.is_none_or(|voters| self.has_majority(&voters))
    }
}
