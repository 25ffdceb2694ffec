//! The state of the meta group, and queries on it.
//!
//! The **meta group** is the Raft group that stores the shard map, the nodes and the running
//! changes. Each node has a copy, and only `apply_meta` changes it. A shard has a range of
//! **slots**, the hash values of ids.
//!
//! A **standby** is a read-only cluster that replays the logs of its **source**, until a promotion.
//! A **demotion** stops a cluster's writes, so that its standby can take over. A **recovery**
//! rebuilds a shard without quorum from one replica. It may lose acknowledged data, which is a
//! **rewind**. The **ledger** lists the erasures and bans that a restore must apply again.
//!
//! A **claim** is a file in the archive's store that names the one cluster that continues as the
//! primary. The **canary** is a node that gets a change first, and serves only chosen clients. The
//! **manager**, such as the Kubernetes operator, declares settings that other callers must not
//! change. A placement rule can **isolate** a slot in a shard of its own.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use carillon_codec::{Decode, Encode, Record};
use carillon_types::filters::FiltersRecord;
use carillon_types::ids::{NodeId, Replica, ReplicaId, ShardId, Slot, TimestampMs};
use carillon_types::merge::MergeId;
use carillon_types::standby::RoleEpoch;
use carillon_types::tenants::Tenancy;

use super::canary::Canary;
use super::cluster_role::{Claims, Demotion, Promotion, Standby};
use super::command::{RestoredFrom, StartMove};
use super::error::MetaCommandError;
use super::events::ClusterEvent;
use super::ledger::{LedgerStep, SourceLedger};
use super::merges::Merge;
use super::moves::{Move, MoveId, MoveReason, MoveStep};
use super::ownership::Ownership;
use super::passes::{PassKind, PassProgress};
use super::recovery::Recovery;
use super::registry::{DrainStart, JoinToken, NodeState};
use super::rules::PlacementRules;
use super::settings::{ClusterSetting, ClusterSettings, Manager};
use super::splits::Split;
use super::stores::{StoreAddress, StoreKind};
use super::versions::ClusterVersion;
use super::{NodeInfo, SHARDS_MAX, ShardDescriptor, ShardMap};

/// The identity of the nodes without which the meta group was recovered. They may be a majority of
/// its old voters, so no node talks to them again.
pub(super) const REVOKED_IDENTITY: &str = "revoked";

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
    /// How ids are divided into tenants. It never changes.
    pub tenancy: Tenancy,
    /// The backup with which the shards began; none if they began empty.
    pub restored_from: Option<RestoredFrom>,
    /// The stores that the nodes write to. A kind is missing until a node has had such a store.
    pub stores: BTreeMap<StoreKind, StoreAddress>,
    /// Set while the cluster is a standby.
    pub standby: Option<Standby>,
    /// Set if the cluster was a standby.
    pub promotion: Option<Promotion>,
    /// Set from the start of a demotion until it is cancelled.
    pub demotion: Option<Demotion>,
    /// What is known of the claims that decide which cluster is the primary.
    pub claims: Claims,
    /// The epoch of the current step of the standby or the demotion.
    pub role_epoch: RoleEpoch,
    /// The token that nodes need to join.
    pub join_token: JoinToken,
    /// The number of replicas that all shards have reached. It is less than the replication factor
    /// only while that rises. A shard with fewer replicas has lost some.
    pub replicas_reached: u32,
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
    /// The placement rules.
    pub rules: PlacementRules,
    /// The manager of some settings and rules; none if each operator may change all.
    pub manager: Option<Manager>,
    /// The last canary that was set and not cleared. It may have expired.
    pub canary: Option<Canary>,
    /// The filters that the gateways apply; none before the first are published.
    pub filters: Option<FiltersRecord>,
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
    /// When the last split for size or load ended; 0: none has since `shards_min` was lowered.
    /// Automatic merges pause for a while after it.
    pub overfull_split_at: TimestampMs,
    /// When the last cancelled merge ended; 0: none has.
    /// The controller pauses after it, before it starts another merge.
    pub merge_cancelled_at: TimestampMs,
    /// The running recoveries, by shard.
    pub recoveries: BTreeMap<ShardId, Recovery>,
    /// The lost nodes that a recovery has left out. They may have the only copy of acknowledged data.
    /// So they delete no replica, and only an operator returns them to service.
    pub left_out: Vec<NodeId>,
    /// Identifies the last event that may have lost acknowledged data, by its time; 0: none.
    pub rewound_at: TimestampMs,
    /// Set from a rewind until all files have their references again: the first slot that remains.
    /// Meanwhile no file is deleted for lack of a reference.
    pub reference_rebuild: Option<Slot>,
    /// The cluster events, oldest first; at most [`EVENTS_MAX`](super::EVENTS_MAX).
    pub events: VecDeque<ClusterEvent>,
    /// The ledger of the cluster from whose backup this one began, from cluster version 2 on.
    pub source_ledger: Option<Box<SourceLedger>>,
    /// What tells the cluster from a copy of its disks. It changes from cluster version 2 on.
    #[codec(default)]
    pub ownership: Ownership,
    /// The progress of the passes over the whole cluster, from cluster version 2 on.
    #[codec(default)]
    pub passes: BTreeMap<PassKind, PassProgress>,
}

impl Record for MetaState {
    const NAME: &'static str = "meta state";
}

impl MetaState {
    /// True once the cluster is created.
    pub fn exists(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// Why a node with this tenancy must not take part, if it is not that of the cluster.
    pub fn other_tenancy(&self, of_node: Tenancy) -> Option<String> {
        let own = self.tenancy;
        (self.exists() && of_node != own).then(|| {
            format!(
                "this node has {of_node}, but the cluster was created with {own}, which cannot \
                 be changed; correct the node's configuration"
            )
        })
    }

    /// Whether the cluster is a standby.
    pub fn is_standby(&self) -> bool {
        self.standby.is_some()
    }

    /// Whether the cluster is a standby or demoted. It then starts no change of data, and does not
    /// choose its own splits and merges.
    pub fn is_read_only(&self) -> bool {
        self.is_standby() || self.demotion.is_some()
    }

    /// The id of the ledger that the cluster writes. A cluster shares it with its standbys, and with
    /// the clusters that are restored from its backups.
    pub fn ledger_id(&self) -> &str {
        match &self.source_ledger {
            Some(ledger) if ledger.step != LedgerStep::Omitted => &ledger.id,
            _ => &self.cluster_id,
        }
    }

    /// Whether the restored state may still have erased data, or lack bans. The cluster then serves no
    /// client, and makes no backup.
    pub fn awaits_ledger(&self) -> bool {
        let step = self.source_ledger.as_ref().map(|ledger| ledger.step);
        matches!(step, Some(LedgerStep::Listing | LedgerStep::Applying))
    }

    /// Whether the leaders do their background work, such as deliveries, timers and notifications.
    pub fn runs_background_work(&self) -> bool {
        !self.is_read_only() && !self.awaits_ledger()
    }

    /// Whether the footprint index has all data, so that an erasure need not scan.
    pub fn has_footprint_index(&self) -> bool {
        let pass = self.passes.get(&PassKind::IndexFootprints);
        pass.is_some_and(|pass| pass.reached >= self.footprint_index_goal())
    }

    /// What the pass that fills the footprint index must have reached. A rewind may lose the work of an
    /// earlier one.
    pub fn footprint_index_goal(&self) -> u64 {
        self.rewound_at.0.unsigned_abs() + 1
    }

    /// The id of the cluster that has taken over from this one, if one has.
    pub fn replaced_by(&self) -> Option<&str> {
        self.demotion.as_ref()?.replaced_by()
    }

    /// The name under which stores have the cluster's backups and its log archive. That is its id,
    /// unless it has left that directory to a copy.
    pub fn backup_directory(&self) -> String {
        match self.ownership.fork {
            None => self.cluster_id.clone(),
            Some(fork) => format!("{}-{fork:016x}", self.cluster_id),
        }
    }

    /// The time through which the shards refer to all segments that they will need. Segments are
    /// the files with old messages in the cold tier, and only older ones may be deleted as unused.
    /// A standby copies segments before it replays their entries. None while no segment may be
    /// deleted.
    pub fn segments_referenced_through(&self, now: TimestampMs) -> Option<TimestampMs> {
        match &self.standby {
            // The data that a recovery has left out may refer to other segments.
            _ if !self.left_out.is_empty() => None,
            // So may a copy of the cluster.
            _ if self.ownership.pauses_deletions(now) => None,
            Some(standby) => standby.replayed_through.map(|at| at.min(now)),
            None => self.demotion.is_none().then_some(now),
        }
    }

    /// The slots at which shards begin, including those of running splits.
    pub fn first_slots(&self) -> impl Iterator<Item = Slot> {
        let placed = self.map.shards.iter().map(|shard| shard.slots.first);
        placed.chain(self.splits.values().map(|split| split.slot))
    }

    /// Whether no shard of a standby has to be merged, or is being merged.
    pub fn fits_source(&self) -> bool {
        let wanted = self.standby.as_ref().and_then(Standby::first_slots);
        let fits = |wanted: BTreeSet<Slot>| self.first_slots().all(|slot| wanted.contains(&slot));
        self.merges.is_empty() && wanted.is_some_and(fits)
    }

    /// The next two neighbours that a standby must merge, as its source has.
    pub fn source_merge(&self) -> Option<(&ShardDescriptor, &ShardDescriptor)> {
        let (wanted, shards) = (self.standby.as_ref()?.first_slots()?, &self.map.shards);
        let mut pairs = shards.iter().zip(shards.iter().skip(1));
        pairs.find(|(_, right)| !wanted.contains(&right.slots.first))
    }

    /// Whether a shard is one of the two of [`Self::source_merge`].
    pub fn awaits_source_merge(&self, shard_id: ShardId) -> bool {
        let pair = self.source_merge();
        pair.is_some_and(|(left, right)| [left.shard_id, right.shard_id].contains(&shard_id))
    }

    /// Whether a shard may lose a replica for the merge of [`Self::source_merge`]. It keeps a majority
    /// of the replication factor.
    pub fn may_shrink_for_merge(&self, shard: &ShardDescriptor) -> bool {
        let majority = self.settings.replication_factor as usize / 2 + 1;
        shard.replicas.len() > majority && self.awaits_source_merge(shard.shard_id)
    }

    /// An opaque value that differs after each event that can rewind history: a restore, a
    /// failover, a recovery, or accepted data loss. A switchover keeps that of the source. Empty
    /// before the cluster is created, and on a standby.
    pub fn history_generation(&self) -> String {
        if !self.exists() || self.is_standby() {
            return String::new();
        }
        // The value of the source holds only until this cluster's own first rewind after the
        // promotion.
        let promotion = self.promotion.as_ref();
        let promotion = promotion.filter(|promotion| promotion.rewound_at == self.rewound_at);
        let inherited = promotion.and_then(|promotion| promotion.history_generation.clone());
        // A restored or promoted cluster has a new id, and each rewind has a new time.
        inherited.unwrap_or_else(|| format!("{:.16}-{}", self.cluster_id, self.rewound_at.0))
    }

    /// Runs when the state is decoded.
    fn check(&self) -> Result<(), &'static str> {
        let registered = self.map.nodes.iter().map(|node| node.node_id);
        if registered.eq(self.node_states.keys().copied()) {
            Ok(())
        } else {
            Err("nodes and node states differ")
        }
    }

    /// Whether the shards have the data of another cluster, whose filters are not yet published.
    /// The shards then have content filters that this state, from which the gateways read them,
    /// lacks.
    pub fn lacks_filters(&self) -> bool {
        let has_source =
            self.restored_from.is_some() || self.is_standby() || self.promotion.is_some();
        has_source && self.filters.is_none()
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

    /// The replica from which the new shard of a split must be recovered, if the old shard was
    /// recovered during the split. Nothing else changes its replicas meanwhile.
    pub fn survivor_of(&self, split: &Split) -> Option<Replica> {
        // The split began with several replicas, and only a recovery reduces them to one.
        match self.map.shard(split.shard_id)?.replicas[..] {
            [only] if split.replicas.len() > 1 => split.replica_on(only.node_id),
            _ => None,
        }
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
        // A recovered shard may split at another entry than its lost replicas did. Their parts of
        // the new shard may then differ from the survivor's, so they are not kept.
        let is_recovered = split_off.is_some_and(|split| self.survivor_of(split).is_some());
        let split_off = split_off.into_iter().flat_map(|split| &split.replicas);
        let split_off = split_off.filter(|replica| !is_recovered || !self.is_lost(replica.node_id));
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

    /// The command with which an operator moves a replica. The preferred leader moves with it.
    pub fn requested_move(
        &self,
        shard_id: ShardId,
        from: NodeId,
        to: NodeId,
        at: TimestampMs,
    ) -> StartMove {
        let leader = self.map.shard(shard_id).map(|shard| shard.preferred_leader);
        StartMove {
            shard_id,
            to: Some(to),
            from: Some(from),
            preferred_leader: leader.filter(|leader| *leader != from).unwrap_or(to),
            reason: MoveReason::Requested,
            epoch: self.map.epoch,
            at,
        }
    }

    /// The number of shards that the cluster should have at least: `shards_min`, and those that
    /// isolated slots add.
    pub fn shards_target(&self) -> usize {
        self.settings.shards_min as usize + self.rules.added_shards()
    }

    /// The number of shards that count against `shards_min` and `shards_max`.
    pub fn shards_counted(&self) -> u32 {
        let shards = self.map.shards.len();
        shards.saturating_sub(self.rules.added_shards()) as u32
    }

    /// The number of splits that are still possible, because shard ids are never reused.
    pub fn shard_ids_left(&self) -> usize {
        // The ids run from 1 through `SHARDS_MAX`, because 0 is the meta group.
        (SHARDS_MAX + 1).saturating_sub(self.next_shard_id.0) as usize
    }

    /// Checks that a requested split would change no managed setting.
    ///
    /// # Errors
    /// [`MetaCommandError::Managed`].
    pub fn check_requested_split(&self) -> Result<(), MetaCommandError> {
        let settings = &self.settings;
        // A requested split raises `shards_min`, unless the cluster has fewer shards than that. If
        // `shards_max` is equal, it rises, too.
        if settings.shards_min > self.shards_counted() {
            return Ok(());
        }
        if settings.shards_min == settings.shards_max {
            self.check_unmanaged(ClusterSetting::ShardsMax)?;
        }
        self.check_unmanaged(ClusterSetting::ShardsMin)
    }

    /// Checks that a requested merge would change no managed setting.
    ///
    /// # Errors
    /// [`MetaCommandError::Managed`].
    pub fn check_requested_merge(&self) -> Result<(), MetaCommandError> {
        // A requested merge lowers `shards_min`, unless the cluster has more shards than that.
        if self.settings.shards_min < self.shards_counted() {
            return Ok(());
        }
        self.check_unmanaged(ClusterSetting::ShardsMin)
    }

    /// Whether a split or a merge as in the source changes `shards_min`, as a requested one does.
    /// Otherwise the promoted cluster would undo it.
    pub(super) fn adopts_source_shards(&self) -> bool {
        let settings = [ClusterSetting::ShardsMin, ClusterSetting::ShardsMax];
        let is_unmanaged = |setting| self.check_unmanaged(setting).is_ok();
        settings.into_iter().all(is_unmanaged)
    }

    pub(super) fn check_unmanaged(&self, setting: ClusterSetting) -> Result<(), MetaCommandError> {
        match &self.manager {
            Some(manager) if manager.settings.contains(&setting) => {
                Err(manager.rejection(setting.to_string()))
            }
            _ => Ok(()),
        }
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

    /// Whether a node is marked lost, or no longer registered.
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
