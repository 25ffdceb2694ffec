//! Starts and deletes the replicas of a node.
//!
//! The *map* assigns ranges of *slots*, the hash values of ids, to shards, and names their
//! replicas. Its *epoch* grows with each change. A *move* adds or removes a replica. A *standby* is
//! a read-only cluster that follows another one. If it takes over, it leaves a *claim* in the store
//! of that cluster's log archive.
//!
//! The meta group starts first, because it has the shard map. Then the node compares the map with its disk,
//! and derives a [`Duty`] for each shard. It runs the replicas that the map or a move places here, and
//! deletes the others with their logs. If an operator recovers a shard from a replica here, that replica
//! gets a new id.
//!
//! Shards start only after the meta group has confirmed the map. While this node was offline, it may have
//! been marked as lost, and other nodes may have recreated its Raft groups.
//!
//! Has no state: [`Replicas`](carillon_shard::replicas::Replicas) has the running replicas, and
//! [`LocalReplicas`](crate::node::local_replicas::LocalReplicas) the record of those on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_clock as clock;
use carillon_control::map::{
    ClusterVersion, CreateCluster, JoinToken, META_SHARD, MetaState, MetaStateUpdated, NodeInfo,
    ShardDescriptor, TypedMetaCommand, UpdateNode, initial_map,
};
use carillon_core::ids::{NodeId, ReplicaId, SLOTS, ShardId, Slot, SlotRange};
use carillon_core::merge::MergeState;
use carillon_log::GroupId;
use carillon_process::exit::die;
use carillon_process::task;
use carillon_raft::{Group, Machine, RaftReplica, SnapshotSender};
use carillon_routing::convert::raft_replica;
use carillon_routing::identity::random_id;
use carillon_shard::machine::{MachineEnded, ShardMachine};
use carillon_shard::meta::MetaMachine;
use carillon_shard::snapshot::Sender;
use carillon_shard::{Replica, Shared, watched};
use carillon_store::{ShardReader, StoreError};
use carillon_worker::{LocalReplicas as _, ShardJobs};

use crate::node::data::die_of;
use crate::node::local_replicas::{LocalReplica, LocalReplicaState};
use crate::node::{Node, RETRY_INTERVAL};

/// Maximum number of voters in the meta group. Each node has a replica of it, but only some vote.
/// From three nodes on their number is odd, because one more would survive no further failure.
const META_VOTERS_MAX: usize = 5;
/// A replica that is not the preferred leader initializes its group if there is no leader after
/// this time.
const INITIALIZE_FALLBACK: Duration = Duration::from_secs(3);
/// Timeout of one attempt to send a command to the meta group.
pub(super) const TRY_TIMEOUT: Duration = Duration::from_secs(2);

/// The meta group has no keys, so its range is beyond the slots.
const META_SLOTS: SlotRange = SlotRange {
    first: Slot(SLOTS),
    last: Slot(SLOTS),
};

/// The first voters of the meta group: the nodes with the smallest ids.
fn meta_voters(bootstrap_nodes: &[NodeInfo]) -> Vec<RaftReplica> {
    let mut nodes: Vec<NodeId> = bootstrap_nodes.iter().map(|node| node.node_id).collect();
    nodes.sort_unstable();
    let voters = match nodes.len() {
        few @ ..3 => few,
        // Round down to an odd number.
        count => META_VOTERS_MAX.min(count - (count + 1) % 2),
    };
    nodes.into_iter().take(voters).map(meta_member).collect()
}

impl Node {
    /// Starts the meta group's replica. During a recovery of that group, it becomes the only voter.
    pub(super) async fn start_meta(self: &Arc<Self>) -> anyhow::Result<()> {
        let state = self.store.shard(META_SHARD, META_SLOTS)?;
        let me = meta_member(self.config.node());
        let reader = state.reader();
        let machine = MetaMachine::new(
            self.flusher.clone(),
            state,
            self.cluster().clone(),
            self.services.outcomes.clone(),
            self.config.supported(),
            self.config.cluster.tenancy(),
        )?;

        if self.is_recovering_meta() {
            let log = self.log.group(GroupId(META_SHARD.0));
            carillon_raft::recover_from_survivor(META_SHARD, me, log, machine.applied()).await?;
        }

        let group = self.start_group(META_SHARD, me, Box::new(machine)).await?;
        // The meta group has no `ShardMachine`, so it shares nothing with one, and awaits no end.
        self.start_replica(group.clone(), reader, Shared::default(), None);
        // Use the voters from the creation of the cluster, not those of the current configuration.
        // `initialize` does nothing if the group is initialized already.
        let bootstrap_nodes = self.identity.bootstrap_nodes();
        if !bootstrap_nodes.is_empty() {
            group.initialize(&meta_voters(&bootstrap_nodes)).await?;
        }
        Ok(())
    }

    /// Creates the cluster's map, and keeps the registry entry of this node up to date.
    pub(super) async fn run_meta_group(self: Arc<Self>) {
        // The command is kept for retries: with a restore, creating it may take hours.
        let mut creation = None;
        loop {
            let meta = self.cluster().meta();
            if !meta.exists() {
                if creation.is_none() {
                    creation = self.create_cluster_command().await;
                }
                if let Some(command) = &creation {
                    self.propose_meta(command.clone()).await;
                }
            } else if let Some(node) = self.identity.outdated(&meta) {
                self.propose_meta(UpdateNode { node }).await;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The command that creates the cluster. Only the node that creates the cluster has one.
    async fn create_cluster_command(&self) -> Option<CreateCluster> {
        let nodes = self.identity.bootstrap_nodes();
        if nodes.is_empty() {
            return None;
        }
        let replication_factor = self.config.cluster.replication_factor;
        let tenancy = self.config.cluster.tenancy();

        // A standby begins with the shards of its source.
        let (source, slots) = match &self.config.restore {
            Some(restore) if restore.standby => {
                let (source, slots) =
                    carillon_backup::wait_for_source(&self.node_context(), restore, tenancy).await;
                (Some(source), slots)
            }
            _ => (None, Vec::new()),
        };
        // Without a source, the configuration decides the number of shards.
        let shards = match slots.len() {
            0 => self.config.initial_shards(nodes.len()),
            shards => shards as u32,
        };
        let mut map = match initial_map(&nodes, shards, replication_factor) {
            Ok(map) => map,
            Err(error) => die(&format!(
                "cannot place the shards of the new cluster: {error}"
            )),
        };
        for (shard, slots) in map.shards.iter_mut().zip(slots) {
            shard.slots = slots;
        }

        let version = self.identity.initial_version();
        let mut restored_from = match &self.config.restore {
            None => None,
            Some(restore) if restore.standby => source,
            Some(restore) => {
                let scratch = self.snapshots.join("point");
                let own = (&self.config).into();
                match carillon_backup::resolve_backup(restore, version, tenancy, own, &scratch)
                    .await
                {
                    Ok(restored_from) => Some(restored_from),
                    Err(error) => die(&format!(
                        "cannot restore the cluster from a backup: {error:#}"
                    )),
                }
            }
        };

        // The ledger has the erasures and bans since the backup. Version 1 cannot apply it, so
        // `take` removes it, also for a standby, which needs no warning.
        if version < ClusterVersion::V2
            && let Some(from) = &mut restored_from
            && from.ledger.take().is_some()
            && !from.is_standby
        {
            tracing::warn!(
                "cluster version 1 applies no ledger; repeat all later erasures and bans"
            );
        }

        Some(CreateCluster {
            cluster_id: self.identity.cluster_id().unwrap_or_default(),
            cluster_name: self.config.cluster_name.clone(),
            tenancy,
            join_token: JoinToken(random_id()),
            replication_factor,
            nodes: map.nodes,
            shards: map.shards,
            version,
            restored_from,
            at: clock::now(),
        })
    }

    /// Makes one attempt to apply a command in the meta group. A failure is only logged.
    pub(super) async fn propose_meta(&self, command: impl TypedMetaCommand) {
        let deadline = tokio::time::Instant::now() + TRY_TIMEOUT;
        match self.services.router.meta(command, deadline).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(error = %error, "meta group rejected a command"),
            Err(error) => {
                tracing::debug!(%error, "cannot send a command to the meta group; will retry")
            }
        }
    }

    /// Starts and deletes replicas whenever the map or the moves change.
    pub(super) async fn watch_shard_map(self: Arc<Self>) {
        self.confirm_map_and_role().await;
        // A replica must know the log entries that operators have skipped before it applies any.
        self.learn_skips().await;
        let mut changes = self.cluster().watch_meta();
        loop {
            let meta = changes.borrow_and_update().clone();
            // Splits and merges change the disk before the map shows them. Record those changes
            // first, because the duties derive from the record.
            if let Err(error) = self.record_split_replicas(&meta).await {
                die(&format!(
                    "cannot record the replicas created by a split: {error:#}"
                ));
            }
            if let Err(error) = self.end_merged_replicas().await {
                die(&format!("cannot delete merged replicas: {error:#}"));
            }
            self.stop_replicas_for_skips().await;
            // Repeat after a deletion: another replica of the same shard may have to start.
            while self.apply_map(&meta).await {}
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.slots_changed.notified() => {}
            }
        }
    }

    /// Whether the gateway must learn the state of the meta group before it admits a client: a standby
    /// may have taken over, or a restore may have to apply the ledger.
    pub(super) fn awaits_role_at_start(&self) -> bool {
        self.archive.store().is_some() || self.config.restore.is_some()
    }

    /// Waits until replicas may start. Without a log archive or a restore, a disk without replicas
    /// needs no confirmation, because nothing could start wrongly.
    async fn confirm_map_and_role(&self) {
        let is_gone = |local: &LocalReplica| local.state == LocalReplicaState::Gone;
        let has_archive = self.archive.store().is_some();
        if self.awaits_role_at_start() || !self.local.all().values().all(is_gone) {
            self.confirm_map().await;
        }
        // A configuration that has lost its archive must not hide the claim.
        if has_archive || self.cluster().meta().claims.has_had_standby {
            self.gateway.set_awaits_role(true);
            carillon_backup::confirm_role(&self.node_context()).await;
            // Another node may run its replicas because it knows that the cluster is replaced.
            self.confirm_map().await;
        }
        self.gateway.set_awaits_role(false);
        self.confirmed.store(true, Ordering::Release);
    }

    /// Waits until this node has a map that the meta group has confirmed after this call began.
    async fn confirm_map(&self) {
        loop {
            let meta = self.cluster().meta();
            if let Some(node) = self.identity.registered(&meta) {
                // This command has no effect, or a necessary one. It passes through the log, so the
                // epoch in its answer is current. This node then waits until it has that epoch.
                let command = UpdateNode { node };
                let deadline = tokio::time::Instant::now() + TRY_TIMEOUT;
                if let Ok(Ok(MetaStateUpdated { epoch, .. })) =
                    self.services.router.meta(command, deadline).await
                {
                    let mut known = self.cluster().watch_meta();
                    // An error only means that the node is stopping.
                    let _ = known.wait_for(|meta| meta.map.epoch >= epoch).await;
                    return;
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Starts and deletes replicas to match the map. Returns true if a replica was deleted.
    async fn apply_map(self: &Arc<Self>, meta: &MetaState) -> bool {
        let retained = match self.store.merges() {
            Ok(stored) => awaiting_merge(meta, self.config.node(), &self.local.all(), &stored),
            Err(error) => die(&format!("state store: {error}")),
        };
        let duties = duties(meta, self.config.node(), &self.local.all(), &retained);

        // Record each replica before it starts, so that its data is not taken for another replica's
        // after a crash.
        let begun = duties.iter().filter_map(|(shard, duty)| match duty {
            Duty::Run(local) | Duty::Rebuild(local) => Some((*shard, *local)),
            Duty::Retain(_) | Duty::Delete(_) => None,
        });
        if let Err(error) = self.record(begun.collect()).await {
            die(&format!(
                "cannot write the record of local replicas: {error}"
            ));
        }

        let mut deleted = false;
        for (shard, duty) in duties {
            let done = match duty {
                Duty::Run(_) if self.replicas().get(shard).is_some() => Ok(()),
                Duty::Run(local) => self.start_shard(meta, shard, local).await,
                Duty::Rebuild(local) => self.rebuild_shard(meta, shard, local).await,
                Duty::Retain(reason) => {
                    self.stop_replica(shard, reason).await;
                    Ok(())
                }
                Duty::Delete(local) => {
                    deleted = true;
                    self.delete_shard(shard, local).await
                }
            };
            if let Err(error) = done {
                die_of(&error.context(format!("shard {shard}")));
            }
        }
        deleted
    }

    /// Stops a replica, and keeps its data.
    pub(super) async fn stop_replica(&self, shard: ShardId, reason: &str) {
        if let Some(replica) = self.replicas().remove(shard) {
            replica.retire().await;
            tracing::info!(shard = shard.0, reason, "replica stopped");
        }
    }

    /// Writes the record of local replicas. Runs on a blocking thread, because it waits for the
    /// disk.
    pub(super) async fn record(
        &self,
        replicas: Vec<(ShardId, LocalReplica)>,
    ) -> anyhow::Result<()> {
        let local = self.local.clone();
        Ok(task::run_blocking(move || local.put(replicas)).await??)
    }

    /// Opens the state of a recorded replica, and starts its Raft group.
    async fn start_shard(
        self: &Arc<Self>,
        meta: &MetaState,
        shard: ShardId,
        local: LocalReplica,
    ) -> anyhow::Result<()> {
        let me = RaftReplica {
            replica: local.replica_id,
            node: self.config.node(),
        };
        let state = match self.store.shard(shard, local.slots) {
            Err(
                StoreError::InUse { open: other, .. } | StoreError::SlotsOwned { owner: other, .. },
            ) if other != shard => {
                // Another shard still has these slots. Either it has not applied its split yet:
                // then this replica starts with the data that the split leaves, or without data. Or
                // it has absorbed this shard, and the map here does not show that yet.
                tracing::info!(
                    shard = shard.0,
                    waits_for = other.0,
                    "replica start deferred: another shard still has its data"
                );
                return Ok(());
            }
            opened => opened?,
        };

        let state = self.restore(meta, shard, state).await?;

        let reader = state.reader();
        let shared = Shared {
            jobs: ShardJobs::new(self.replicas().jobs_changed().clone()),
            lists: Arc::new(self.services.lists.for_replica()),
            outcomes: self.services.outcomes.clone(),
            slots_changed: self.slots_changed.clone(),
            searched: self
                .services
                .search
                .as_ref()
                .map(|search| search.changes().clone()),
            ..Shared::default()
        };
        let (machine, ended) = ShardMachine::new(
            self.flusher.clone(),
            state,
            shared.clone(),
            self.services.fanout.clone(),
        );
        let group = self.start_group(shard, me, Box::new(machine)).await?;
        // A replica that was added later starts with the shard's current slots. Log entries from
        // before a split would have different effects on it, so it needs a snapshot instead.
        if local.replica_id > meta.last_bootstrap_replica_id {
            group.require_snapshot();
        }
        self.start_replica(group.clone(), reader, shared, Some(ended));

        // The first replicas of a new cluster initialize their group. The group of a split gets its
        // voters with its state, and only needs an election.
        if let Some(descriptor) = meta.map.shard(shard)
            && let Some(voters) = bootstrap_voters(meta, descriptor)
            // A restored state already contains the voters. A replica without it must not
            // initialize the group.
            && meta.restored_from.is_none()
        {
            self.begin_group(group, voters, descriptor.preferred_leader)
                .await?;
            return Ok(());
        }
        if let Some(split) = meta.split_into(shard) {
            self.campaign_after_split(group, split.shard_id);
        }
        Ok(())
    }

    /// Initializes a Raft group that was created with the cluster. The preferred leader does so at once,
    /// and the other replicas only if no leader appears.
    async fn begin_group(
        &self,
        group: Group,
        voters: Vec<RaftReplica>,
        preferred_leader: NodeId,
    ) -> anyhow::Result<()> {
        if preferred_leader == self.config.node() {
            group.initialize(&voters).await?;
            return Ok(());
        }
        task::spawn(async move {
            let mut leadership = group.leadership();
            let elected = leadership.wait_for(|leadership| leadership.leader.is_some());
            if tokio::time::timeout(INITIALIZE_FALLBACK, elected)
                .await
                .is_err()
                && let Err(error) = group.initialize(&voters).await
            {
                tracing::warn!(shard = group.shard().0, %error, "cannot initialize Raft group");
            }
        });
        Ok(())
    }

    /// Stops a replica and deletes its log and state. After a crash, the next start continues the
    /// deletion. If the neighbour has absorbed the state, only the log is deleted, and only once
    /// the merge is durable.
    pub(super) async fn delete_shard(
        &self,
        shard: ShardId,
        local: LocalReplica,
    ) -> anyhow::Result<()> {
        let state = |state| LocalReplica { state, ..local };
        // A shard without an applied record was absorbed by its neighbour, or never had a state.
        if !self.store.applied()?.contains_key(&shard) {
            self.release_to_neighbour(shard).await?;
        }
        // A replica that started without state may have received some before it stopped.
        let has_state = self.store.applied()?.contains_key(&shard);

        // The record comes first: a replica whose log is partly deleted has lost its votes, and must
        // never start again.
        self.record(vec![(shard, state(LocalReplicaState::Leaving))])
            .await?;
        carillon_log::failpoint::hit("node.replica.leaving");
        if let Some(replica) = self.replicas().remove(shard) {
            replica.retire().await;
        }

        let (log, store, records) = (self.log.clone(), self.store.clone(), self.local.clone());
        let delete = move || -> anyhow::Result<()> {
            log.remove_group(GroupId(shard.0))?;
            carillon_log::failpoint::hit("node.replica.log_removed");
            if !has_state {
                carillon_log::failpoint::hit("node.merge.log_removed");
                return Ok(());
            }
            let mut state = store.shard(shard, local.slots)?;
            // A split may just have taken slots from this state. Once the state is deleted, only
            // the record has its slots, and after a crash they must not include more than these.
            let narrowed = LocalReplica {
                slots: state.slots(),
                state: LocalReplicaState::Leaving,
                ..local
            };
            records.put([(shard, narrowed)])?;
            state.clear()?;
            Ok(())
        };
        let deleted = task::run_blocking(delete);
        watched(shard, "its log and state", deleted).await??;
        // A later replica of this shard must not get the deleted one's result of a recent flush.
        self.flusher.expire();

        self.record(vec![(shard, state(LocalReplicaState::Gone))])
            .await?;
        tracing::info!(
            shard = shard.0,
            replica = local.replica_id.0,
            "replica deleted"
        );
        // The shard's leader is on another node now.
        self.services.router.on_leader_changed(shard);
        self.services.sessions.on_leader_changed(shard);
        Ok(())
    }

    /// Creates the replica `local` from the previous local replica, which stops permanently. The
    /// new replica takes over log and state. Can be repeated after a crash.
    async fn rebuild_shard(
        self: &Arc<Self>,
        meta: &MetaState,
        shard: ShardId,
        local: LocalReplica,
    ) -> anyhow::Result<()> {
        carillon_log::failpoint::hit("node.recovery.begun");
        if let Some(replica) = self.replicas().remove(shard) {
            replica.retire().await;
        }

        let me = RaftReplica {
            replica: local.replica_id,
            node: self.config.node(),
        };
        let applied = self.store.shard(shard, local.slots)?.applied().cloned();
        let log = self.log.group(GroupId(shard.0));
        let end = carillon_raft::recover_from_survivor(shard, me, log, applied).await?;
        carillon_log::failpoint::hit("node.recovery.log_begun");

        let live = LocalReplica {
            state: LocalReplicaState::Live,
            ..local
        };
        self.record(vec![(shard, live)]).await?;
        carillon_log::failpoint::hit("node.recovery.recorded");
        tracing::warn!(
            shard = shard.0,
            replica = local.replica_id.0,
            index = end.index,
            term = end.term,
            "shard recovered from the local replica"
        );

        self.start_shard(meta, shard, live).await?;
        self.services.router.on_leader_changed(shard);
        self.services.sessions.on_leader_changed(shard);
        Ok(())
    }

    /// Starts the Raft group of a replica on its log.
    async fn start_group(
        &self,
        shard: ShardId,
        me: RaftReplica,
        machine: Box<dyn Machine>,
    ) -> anyhow::Result<Group> {
        let options = carillon_raft::GroupOptions {
            // Lazy followers learn of a commit late, which saves frames. Each node acts on its own
            // copy of the meta state, so that group cannot afford the delay.
            has_lazy_followers: shard != META_SHARD,
            // Followers learn at once of the commit of these entries, because other work waits for
            // them.
            is_awaited: carillon_core::command::is_exclusive_batch,
            skipped: self.skipped_in(shard),
            ..self.config.raft.group_options()
        };
        let sender: Arc<dyn SnapshotSender> = Arc::new(Sender {
            cluster: self.cluster().clone(),
            replicas: self.replicas().clone(),
            identity: self.identity.clone(),
            directory: self.snapshots.clone(),
            snapshot_sends: self.snapshot_sends.clone(),
        });
        let log = self.log.group(GroupId(shard.0));
        Ok(Group::start(shard, me, options, log, machine, self.links.clone(), sender).await?)
    }

    /// Makes a started group available to the node as a [`Replica`], and runs its tasks.
    fn start_replica(
        self: &Arc<Self>,
        group: Group,
        reader: ShardReader,
        shared: Shared,
        machine_ended: Option<MachineEnded>,
    ) {
        let replica = Replica::new(
            group,
            reader,
            self.services.clone(),
            self.config.raft.clone(),
            Shared {
                failed_commands: self.failed_commands(),
                ..shared
            },
            machine_ended,
        );
        self.replicas().add(replica.clone());
        task::spawn(replica.clone().run());

        // A Raft group that stops for any other reason than a shutdown, a deletion or a merge is fatal.
        let node = self.clone();
        task::spawn(async move {
            let reason = replica.group().stopped().await;
            let is_expected = replica.is_retired() || replica.reader().is_merged();
            if !node.stopping.load(Ordering::Acquire) && !is_expected {
                die(&format!("shard {}: {reason}", replica.shard().0));
            }
        });
    }
}

/// What this node must do about a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// Run this replica.
    Run(LocalReplica),
    /// Create this replica from the existing one, and run it.
    Rebuild(LocalReplica),
    /// Stop the replica and keep its data, for this reason.
    Retain(&'static str),
    /// Delete the replica.
    Delete(LocalReplica),
}

/// The local replica of the absorbing shard has not applied the merge yet.
const AWAIT_MERGE: Duty = Duty::Retain("it waits for the merge into its neighbour");

/// Local shards that are no longer in the map because a merge absorbed them, but that the neighbour
/// on this node has not absorbed yet.
fn awaiting_merge(
    meta: &MetaState,
    me: NodeId,
    local: &BTreeMap<ShardId, LocalReplica>,
    stored: &BTreeMap<ShardId, (SlotRange, MergeState)>,
) -> BTreeSet<ShardId> {
    let stays = |shard: ShardId| {
        let desired = meta.replica_for(shard, me);
        let here = local.get(&shard);
        here.is_some_and(|here| {
            here.state == LocalReplicaState::Live
                && desired.is_some_and(|desired| desired.replica_id == here.replica_id)
        })
    };
    // A shard is prepared for a merge when it has stopped changing. Its left neighbour takes the
    // data from this disk when it applies the merge, so the data must stay until then.
    let prepared = stored.iter().filter_map(|(shard, (slots, merges))| {
        let merge_id = merges.prepared_by?;
        Some((*shard, *slots, merge_id))
    });
    // Merge ids grow, so a lower `absorbed` means that the left neighbour has not applied this
    // merge.
    let retained = prepared.filter(|(shard, slots, merge_id)| {
        meta.map.shard(*shard).is_none()
            && stored.iter().any(|(left, (of_left, merges))| {
                of_left.joined(*slots).is_some() && merges.absorbed < *merge_id && stays(*left)
            })
    });
    retained.map(|(shard, _, _)| shard).collect()
}

/// Derives the duties of node `me` from the map, the moves and the disk. The map here may be older
/// than the state on disk. Then the disk counts.
fn duties(
    meta: &MetaState,
    me: NodeId,
    local: &BTreeMap<ShardId, LocalReplica>,
    retained: &BTreeSet<ShardId>,
) -> BTreeMap<ShardId, Duty> {
    let epoch = meta.map.epoch;
    let mut duties = BTreeMap::new();

    // The replicas that this disk has or had.
    for (shard, local) in local {
        let named = meta.names_replica(*shard, local.replica_id);
        // `since` is the epoch at which this node recorded the replica. A map that is not newer
        // cannot order its deletion.
        let stays = named || epoch <= local.since;
        let recovery = meta.recoveries.get(shard);
        // The survivor is the replica from which an operator recovers a shard without a majority.
        let survivor = recovery.filter(|recovery| recovery.from.replica_id == local.replica_id);
        let duty = match (local.state, survivor) {
            (LocalReplicaState::Live, Some(recovery)) => Duty::Rebuild(LocalReplica {
                replica_id: recovery.to.replica_id,
                since: epoch,
                state: LocalReplicaState::Rebuilding,
                ..*local
            }),
            (LocalReplicaState::Live, None) if stays => Duty::Run(*local),
            (LocalReplicaState::Live, None) if retained.contains(shard) => AWAIT_MERGE,
            // A recovery went on without this node, which may have the only copy of some writes.
            (LocalReplicaState::Live | LocalReplicaState::Rebuilding, None)
                if !stays && meta.left_out.contains(&me) =>
            {
                Duty::Retain("a recovery has left it out")
            }
            // A crash has interrupted the rebuild.
            (LocalReplicaState::Rebuilding, _) if stays => Duty::Rebuild(*local),
            (
                LocalReplicaState::Live
                | LocalReplicaState::Rebuilding
                | LocalReplicaState::Leaving,
                _,
            ) => Duty::Delete(*local),
            (LocalReplicaState::Gone, _) => continue,
        };
        duties.insert(*shard, duty);
    }

    // The replicas that are new on this node. Ids grow, so a deleted replica never starts again.
    let placed = meta.map.shards.iter().filter_map(|descriptor| {
        let shard = descriptor.shard_id;
        Some((shard, descriptor.slots, meta.replica_for(shard, me)?))
    });
    for (shard, slots, desired) in placed.chain(split_off(meta, me, local)) {
        let newer = |local: &LocalReplica| desired.replica_id > local.replica_id;
        // A recovered replica is created only from the existing one, never without state.
        let recovery = meta.recoveries.get(&shard);
        if recovery.is_some_and(|recovery| recovery.to == desired) {
            continue;
        }
        if !duties.contains_key(&shard) && local.get(&shard).is_none_or(newer) {
            let replica = LocalReplica {
                replica_id: desired.replica_id,
                slots,
                since: epoch,
                state: LocalReplicaState::Live,
            };
            duties.insert(shard, Duty::Run(replica));
        }
    }
    duties
}

/// The new shards of running splits whose slots the old replica on node `me` no longer has. If that
/// replica got a snapshot instead of the split's entry, the new one has no state. It must start
/// before the split is finished, because the new shard may need its vote to elect a leader.
fn split_off(
    meta: &MetaState,
    me: NodeId,
    local: &BTreeMap<ShardId, LocalReplica>,
) -> impl Iterator<Item = (ShardId, SlotRange, carillon_core::ids::Replica)> {
    meta.splits.values().filter_map(move |split| {
        let old = local.get(&split.shard_id)?;
        let new = split.new_shard(meta.map.shard(split.shard_id)?)?;
        let is_split = old.state == LocalReplicaState::Live && !old.slots.contains(split.slot);
        is_split.then_some((new.shard_id, new.slots, split.replica_on(me)?))
    })
}

/// The voters to initialize a shard's Raft group with. `None` if the group already exists, because
/// a replica was added later or a move runs.
pub(super) fn bootstrap_voters(
    meta: &MetaState,
    descriptor: &ShardDescriptor,
) -> Option<Vec<RaftReplica>> {
    let last = meta.last_bootstrap_replica_id;
    let mut replicas = descriptor.replicas.iter();
    if meta.moves.contains_key(&descriptor.shard_id)
        || replicas.any(|replica| replica.replica_id > last)
    {
        return None;
    }
    Some(descriptor.replicas.iter().map(raft_replica).collect())
}

/// The meta group's replica on a node. Its id is the node id, because each node has only one.
pub(super) fn meta_member(node: NodeId) -> RaftReplica {
    RaftReplica {
        replica: ReplicaId(node.0),
        node,
    }
}

#[cfg(test)]
mod tests;
