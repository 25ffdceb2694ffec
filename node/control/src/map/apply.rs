//! Applies the commands of the meta group to its state.
//!
//! The **meta group** is the Raft group with the shard map and the nodes. Each of its replicas
//! calls [`apply_meta`] for each log entry, so times and random values come in the commands. A
//! command that was planned for one **epoch** of the map is rejected in another. So a change that
//! no plan depends on may keep the epoch, as those of stores and filters do. A needless new epoch
//! is safe, but rejects the planned commands in flight. The join token, the canary and the cluster
//! version raise it, too.
//!
//! Invariants: a cluster is created once; `epoch` grows with every change of the map, of a node's
//! state or of a setting, and with the start and end of every move; a rejected command changes
//! nothing. The modules `registry`, `moves` and `recovery` list their own invariants.

mod cluster_role;
mod ledger;
mod merges;
mod moves;
mod recovery;
mod registry;
mod settings;
mod splits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use carillon_types::ids::{Epoch, NodeId, ReplicaId, ShardId, TimestampMs};
use carillon_types::merge::MergeId;
use carillon_types::standby::RoleEpoch;

use self::registry::{check_node, check_text};
use super::ClusterVersion;
use super::canary::SetCanary;
use super::command::{
    CreateCluster, FinalizeUpgrade, MetaCommand, RotateJoinToken, TypedMetaCommand, WithActor,
};
use super::error::MetaCommandError;
use super::events::{self, ACTOR_BYTES_MAX, ClusterEvent, ClusterEventKind};
use super::filters::PublishFilters;
use super::initial::checked_map;
use super::moves::MoveId;
use super::ownership::{Ownership, OwnershipChange, UpdateOwnership};
use super::passes::{PASS_POSITION_BYTES_MAX, PassKind, PassProgress, RecordPass};
use super::registry::{JOIN_TOKEN_BYTES_MAX, NODE_TEXT_BYTES_MAX, NodeState};
use super::reply::{ClusterCreated, MetaReply, MetaStateUpdated};
use super::rules::PlacementRules;
use super::settings::ClusterSettings;
use super::splits::SplitError;
use super::state::MetaState;
use super::stores::{RecordStore, STORE_TEXT_BYTES_MAX};
use crate::map::ShardDescriptor;

impl MetaState {
    fn next_epoch(&mut self) -> Epoch {
        self.map.epoch = Epoch(self.map.epoch.0 + 1);
        self.map.epoch
    }

    /// Adds an event that operators see.
    fn record(&mut self, at: TimestampMs, kind: ClusterEventKind) {
        events::push(
            &mut self.events,
            ClusterEvent {
                at,
                actor: None,
                kind,
            },
        );
    }

    /// Raises `replicas_reached` to the number of replicas that all shards have, and keeps it at or below
    /// the replication factor. A replica that a move may still remove does not count.
    /// The controller uses it to tell a shard that has lost a replica from one that is still
    /// growing.
    /// Call it whenever a move ends or the settings change.
    fn update_replicas_reached(&mut self) {
        let staying = |shard: &ShardDescriptor| {
            let running = self.moves.get(&shard.shard_id);

            // A move that also adds a replica leaves the number unchanged.
            let shrinks = running.is_some_and(|running| running.add.is_none());
            shard.replicas.len() as u32 - u32::from(shrinks)
        };
        let fewest = self.map.shards.iter().map(staying).min().unwrap_or(0);
        let reached = self.replicas_reached.max(fewest);
        self.replicas_reached = reached.min(self.settings.replication_factor);
    }

    fn check_not_moving(&self, shard_id: ShardId) -> Result<(), MetaCommandError> {
        match self.moves.get(&shard_id) {
            None => Ok(()),
            Some(running) => Err(MetaCommandError::ShardIsMoving {
                shard_id,
                move_id: running.move_id,
            }),
        }
    }

    fn check_not_splitting(&self, shard_id: ShardId) -> Result<(), SplitError> {
        match self.splits.get(&shard_id) {
            None => Ok(()),
            Some(running) => Err(SplitError::Running {
                shard_id,
                new_shard_id: running.new_shard_id,
            }),
        }
    }

    fn check_not_recovering(&self, shard_id: ShardId) -> Result<(), MetaCommandError> {
        match self.recoveries.get(&shard_id) {
            None => Ok(()),
            Some(running) => Err(MetaCommandError::ShardIsRecovering {
                shard_id,
                node_id: running.to.node_id,
            }),
        }
    }

    /// Rejects a command that was planned for another epoch of the map.
    fn check_epoch(&self, requested: Epoch) -> Result<(), MetaCommandError> {
        let current = self.map.epoch;
        if requested != current {
            return Err(MetaCommandError::OtherEpoch { requested, current });
        }
        Ok(())
    }

    fn updated(&self, changed: bool) -> MetaStateUpdated {
        MetaStateUpdated {
            changed,
            epoch: self.map.epoch,
        }
    }
}

/// Applies one command. Deterministic. A rejected command changes nothing.
pub fn apply_meta(state: &mut MetaState, command: MetaCommand) -> MetaReply {
    let is_first = matches!(command, MetaCommand::CreateCluster(_));
    if !is_first && !state.exists() {
        return MetaReply::Rejected(MetaCommandError::NoCluster);
    }
    apply(state, command).unwrap_or_else(MetaReply::Rejected)
}

fn apply(state: &mut MetaState, command: MetaCommand) -> Result<MetaReply, MetaCommandError> {
    match command {
        // The cluster, its nodes and its settings.
        MetaCommand::CreateCluster(command) => execute(state, command, create_cluster),
        MetaCommand::UpdateNode(command) => execute(state, command, registry::update),
        MetaCommand::JoinNode(command) => execute(state, command, registry::join),
        MetaCommand::RotateJoinToken(command) => execute(state, command, rotate_join_token),
        MetaCommand::UpdateClusterSettings(command) => execute(state, command, settings::update),
        MetaCommand::SetCanary(command) => execute(state, command, set_canary),
        MetaCommand::PublishFilters(command) => execute(state, command, publish_filters),
        MetaCommand::RecordStore(command) => execute(state, command, record_store),
        MetaCommand::UpdateOwnership(command) => execute(state, command, update_ownership),
        MetaCommand::RecordPass(command) => execute(state, command, record_pass),
        MetaCommand::SetNodeState(command) => execute(state, command, registry::set_node_state),
        MetaCommand::RecordReachability(command) => {
            execute(state, command, registry::record_reachability)
        }
        MetaCommand::RemoveNode(command) => execute(state, command, registry::remove),

        // The placement of leaders and replicas.
        MetaCommand::SetPreferredLeaders(command) => {
            execute(state, command, moves::set_preferred_leaders)
        }
        MetaCommand::StartMove(command) => execute(state, command, moves::start),
        MetaCommand::BeginVoterChange(command) => {
            execute(state, command, moves::begin_voter_change)
        }
        MetaCommand::RestartVoterChange(command) => {
            execute(state, command, moves::restart_voter_change)
        }
        MetaCommand::CancelMove(command) => execute(state, command, moves::cancel),
        MetaCommand::FinishMove(command) => execute(state, command, moves::finish),
        MetaCommand::FinishMoveCancel(command) => execute(state, command, moves::finish_cancel),

        // Splits and merges.
        MetaCommand::StartSplit(command) => execute(state, command, splits::start),
        MetaCommand::FinishSplit(command) => execute(state, command, splits::finish),
        MetaCommand::StartMerge(command) => execute(state, command, merges::start),
        MetaCommand::PrepareMerge(command) => execute(state, command, merges::prepare),
        MetaCommand::CommitMerge(command) => execute(state, command, merges::commit),
        MetaCommand::CancelMerge(command) => execute(state, command, merges::cancel),
        MetaCommand::FinishMergeCancel(command) => execute(state, command, merges::finish_cancel),
        MetaCommand::FinishMerge(command) => execute(state, command, merges::finish),

        // Recovery after a loss of data.
        MetaCommand::RecoverShard(command) => execute(state, command, recovery::recover),
        MetaCommand::FinishRecovery(command) => execute(state, command, recovery::finish),
        MetaCommand::RecordRewind(command) => execute(state, command, recovery::record_rewind),
        MetaCommand::AdvanceReferenceRebuild(command) => {
            execute(state, command, recovery::advance_reference_rebuild)
        }
        MetaCommand::FinishLedgerStep(command) => execute(state, command, ledger::finish_step),

        // The cluster's role: primary or standby.
        MetaCommand::UpdateStandby(command) => {
            execute(state, command, cluster_role::update_standby)
        }
        MetaCommand::Promote(command) => execute(state, command, cluster_role::promote),
        MetaCommand::Demote(command) => execute(state, command, cluster_role::demote),
        MetaCommand::CancelDemotion(command) => {
            execute(state, command, cluster_role::cancel_demotion)
        }
        MetaCommand::UpdateDemotion(command) => {
            execute(state, command, cluster_role::update_demotion)
        }
        MetaCommand::RecordClaim(command) => execute(state, command, cluster_role::record_claim),

        MetaCommand::FinalizeUpgrade(command) => execute(state, command, finalize_upgrade),
        MetaCommand::WithActor(command) => apply_with_actor(state, command),
    }
}

/// Applies a command with its function, whose result has the type that the command's callers
/// expect.
fn execute<C: TypedMetaCommand<Reply: Into<MetaReply>>>(
    state: &mut MetaState,
    command: C,
    function: impl FnOnce(&mut MetaState, C) -> Result<C::Reply, MetaCommandError>,
) -> Result<MetaReply, MetaCommandError> {
    function(state, command).map(Into::into)
}

/// Applies a command, and records the actor in its events.
fn apply_with_actor(
    state: &mut MetaState,
    WithActor { actor, command }: WithActor,
) -> Result<MetaReply, MetaCommandError> {
    check_text(&actor.0, ACTOR_BYTES_MAX)?;
    // The command runs with an empty list of events, so the list then has exactly its own.
    let before = std::mem::take(&mut state.events);
    let applied = apply(state, *command);
    let happened = std::mem::replace(&mut state.events, before);
    for event in happened {
        let actor = Some(actor.clone());
        events::push(&mut state.events, ClusterEvent { actor, ..event });
    }
    applied
}

fn create_cluster(
    state: &mut MetaState,
    command: CreateCluster,
) -> Result<ClusterCreated, MetaCommandError> {
    if command.cluster_id.is_empty() {
        return Err(MetaCommandError::EmptyClusterId);
    }
    if state.exists() {
        return repeat_creation(state, &command.cluster_id);
    }

    let at = command.at;
    *state = initial_state(command)?;
    state.record(at, ClusterEventKind::ClusterCreated);
    if let Some(warning) = (state.source_ledger.as_ref()).and_then(|ledger| ledger.warning()) {
        state.record(at, warning);
    }
    Ok(ClusterCreated {
        existed: false,
        epoch: state.map.epoch,
    })
}

/// Answers `CreateCluster` in a cluster that exists: a repeated command succeeds, and another one fails.
fn repeat_creation(
    state: &MetaState,
    cluster_id: &str,
) -> Result<ClusterCreated, MetaCommandError> {
    if state.cluster_id == cluster_id {
        return Ok(ClusterCreated {
            existed: true,
            epoch: state.map.epoch,
        });
    }
    Err(MetaCommandError::ClusterExists {
        cluster_id: state.cluster_id.clone(),
    })
}

/// Checks the lengths of the texts that the state of a new cluster stores.
fn check_texts(command: &CreateCluster) -> Result<(), MetaCommandError> {
    if let Some(backup) = &command.restored_from {
        check_text(&backup.store, NODE_TEXT_BYTES_MAX)?;
        check_text(&backup.backup, NODE_TEXT_BYTES_MAX)?;
        if let Some(replaced) = &backup.replaces {
            check_text(&replaced.store, NODE_TEXT_BYTES_MAX)?;
            check_text(&replaced.cluster_id, NODE_TEXT_BYTES_MAX)?;
        }
    }
    check_text(&command.cluster_id, NODE_TEXT_BYTES_MAX)?;
    check_text(&command.cluster_name, NODE_TEXT_BYTES_MAX)?;
    check_text(&command.join_token.0, JOIN_TOKEN_BYTES_MAX)
}

/// The state of a new cluster.
fn initial_state(mut command: CreateCluster) -> Result<MetaState, MetaCommandError> {
    check_texts(&command)?;
    let map = checked_map(command.nodes, command.shards, command.replication_factor)?;
    let mut identities = BTreeSet::new();
    for node in &map.nodes {
        check_node(node)?;
        let node_id = node.node_id;
        // The largest id is invalid, too: `next_node_id` must be above all ids.
        if !identities.insert(&node.identity) || node_id.0 == u64::MAX {
            return Err(MetaCommandError::IdentityTaken { node_id });
        }
    }

    // `checked_map` has sorted the nodes by id, and checked that the shards have the ids from 1
    // without gaps. The next ids below rely on both.
    let last_node = map.nodes.last().map_or(0, |node| node.node_id.0);
    let replicas = map.shards.iter().flat_map(|shard| &shard.replicas);
    let last_replica = replicas.map(|replica| replica.replica_id.0).max();
    let active = map
        .nodes
        .iter()
        .map(|node| (node.node_id, NodeState::Active));
    let origin = command.restored_from.as_mut();
    // The ledger lists the erasures and bans that a restore must apply again. Its progress changes
    // later, so it gets a field of its own.
    let source_ledger = origin.and_then(|from| from.ledger.take());

    // A cluster of version 2 indexes all its data as it stores it, apart from that of a backup.
    let is_indexed = command.version >= ClusterVersion::V2
        && (command.restored_from.as_ref()).is_none_or(|from| from.has_footprint_index);
    let indexed = PassProgress {
        reached: 1,
        ..PassProgress::default()
    };

    Ok(MetaState {
        passes: BTreeMap::from_iter(is_indexed.then_some((PassKind::IndexFootprints, indexed))),
        cluster_version: command.version,
        cluster_id: command.cluster_id,
        cluster_name: command.cluster_name,
        tenancy: command.tenancy,
        source_ledger,
        join_token: command.join_token,
        replicas_reached: command.replication_factor,
        next_replica_id: ReplicaId(last_replica.unwrap_or(0) + 1),
        last_bootstrap_replica_id: ReplicaId(last_replica.unwrap_or(0)),
        next_node_id: NodeId(last_node + 1),
        next_move_id: MoveId(1),
        next_shard_id: ShardId(map.shards.len() as u32 + 1),
        settings: ClusterSettings {
            replication_factor: command.replication_factor,
            shards_min: map.shards.len() as u32,
            ..ClusterSettings::default()
        },
        rules: PlacementRules::default(),
        manager: None,
        canary: None,
        filters: None,
        standby: command
            .restored_from
            .as_ref()
            .and_then(cluster_role::new_standby),
        // The shards of a standby begin empty, and load their backup through their logs.
        restored_from: command.restored_from.filter(|from| !from.is_standby),
        stores: BTreeMap::new(),
        ownership: Ownership::default(),
        promotion: None,
        demotion: None,
        claims: super::Claims::default(),
        role_epoch: RoleEpoch::default(),
        node_states: active.collect(),
        drains: BTreeMap::new(),
        map,
        moves: BTreeMap::new(),
        splits: BTreeMap::new(),
        next_merge_id: MergeId(1),
        merges: BTreeMap::new(),
        last_split_at: TimestampMs(0),
        overfull_split_at: TimestampMs(0),
        merge_cancelled_at: TimestampMs(0),
        recoveries: BTreeMap::new(),
        left_out: Vec::new(),
        rewound_at: TimestampMs(0),
        reference_rebuild: None,
        events: VecDeque::new(),
    })
}

/// Records an object store, but only if the proposer has seen the current one. An outdated command
/// is no error: its reply says that nothing changed.
fn record_store(
    state: &mut MetaState,
    command: RecordStore,
) -> Result<MetaStateUpdated, MetaCommandError> {
    check_text(&command.address.url, STORE_TEXT_BYTES_MAX)?;
    check_text(&command.address.endpoint, STORE_TEXT_BYTES_MAX)?;
    let is_current = state.stores.get(&command.kind) == command.replaces.as_ref();
    if is_current {
        state.stores.insert(command.kind, command.address);
    }
    Ok(state.updated(is_current))
}

/// Records the progress of a pass. The command of a former leader may arrive late, and changes nothing.
fn record_pass(
    state: &mut MetaState,
    RecordPass { kind, progress }: RecordPass,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let running = progress.running.as_ref();
    let fits = running.is_none_or(|pass| pass.position.len() <= PASS_POSITION_BYTES_MAX);
    let recorded = state.passes.get(&kind);
    let is_later = recorded.is_none_or(|recorded| recorded.changed_at < progress.changed_at);
    if fits && is_later {
        state.passes.insert(kind, progress);
    }
    Ok(state.updated(fits && is_later))
}

/// Updates what tells this cluster from a copy of its disks that uses the same object stores. A
/// **contest** begins when such a copy is found. Keeps the epoch, because no plan depends on this.
fn update_ownership(
    state: &mut MetaState,
    command: UpdateOwnership,
) -> Result<MetaStateUpdated, MetaCommandError> {
    if let OwnershipChange::AddBackupStore { url } = &command.change {
        check_text(url, STORE_TEXT_BYTES_MAX)?;
    }
    let (before, at) = (state.ownership.clone(), command.at);
    state.ownership.apply(command);
    match (&before.contest, &state.ownership.contest) {
        (None, Some(_)) => state.record(at, ClusterEventKind::StoreContested),
        (Some(_), None) => state.record(at, ClusterEventKind::StoresTaken),
        _ => {}
    }
    Ok(state.updated(state.ownership != before))
}

fn rotate_join_token(
    state: &mut MetaState,
    RotateJoinToken { token, at }: RotateJoinToken,
) -> Result<MetaStateUpdated, MetaCommandError> {
    check_text(&token.0, JOIN_TOKEN_BYTES_MAX)?;
    let changed = state.join_token != token;
    if changed {
        state.join_token = token;
        state.record(at, ClusterEventKind::JoinTokenRotated);
        state.next_epoch();
    }
    Ok(state.updated(changed))
}

/// Sets or clears the *canary*: the first node with a change, to which only chosen clients connect.
fn set_canary(
    state: &mut MetaState,
    SetCanary { canary, at }: SetCanary,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let node_id = canary.as_ref().map(|canary| canary.node_id);
    if let Some(node_id) = node_id.filter(|node_id| state.node_state(*node_id).is_none()) {
        return Err(MetaCommandError::UnknownNode { node_id });
    }
    // An expired canary counts as none, so clearing it changes nothing.
    let changed = state.canary_at(at) != canary.as_ref();
    if changed {
        state.canary = canary;
        state.record(at, ClusterEventKind::CanaryChanged { node_id });
        state.next_epoch();
    }
    Ok(state.updated(changed))
}

/// Keeps the epoch, because no plan depends on the filters.
fn publish_filters(
    state: &mut MetaState,
    PublishFilters { filters }: PublishFilters,
) -> Result<MetaStateUpdated, MetaCommandError> {
    // A late command must not replace newer content filters.
    let published = state.filters.as_ref();
    let changed = published.is_none_or(|published| published.version < filters.version);
    if changed {
        state.filters = Some(filters);
    }
    Ok(state.updated(changed))
}

fn finalize_upgrade(
    state: &mut MetaState,
    FinalizeUpgrade { to, at }: FinalizeUpgrade,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let from = state.cluster_version;
    if to <= from {
        return Ok(state.updated(false));
    }
    if to != from.next() {
        return Err(MetaCommandError::VersionSkipped { from, to });
    }
    state.cluster_version = to;
    state.record(at, ClusterEventKind::UpgradeFinalized { to });
    state.next_epoch();
    Ok(state.updated(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::{ClusterVersion, JoinToken, MapError, NodeInfo, UpdateNode, initial_map};
    use crate::placement::Zone;

    fn node(id: u64) -> NodeInfo {
        NodeInfo {
            node_id: NodeId(id),
            identity: format!("identity-{id}"),
            client_address: "127.0.0.1:7000".to_owned(),
            peer_address: format!("127.0.0.1:{}", 8000 + id),
            zone: Zone::default(),
            weight: 1,
            capacity_bytes: u64::MAX,
        }
    }

    fn create_command(cluster_id: &str) -> MetaCommand {
        let nodes = vec![node(1), node(2), node(3)];
        MetaCommand::CreateCluster(CreateCluster {
            cluster_id: cluster_id.to_owned(),
            cluster_name: "demo".to_owned(),
            tenancy: Default::default(),
            join_token: JoinToken("secret".to_owned()),
            replication_factor: 3,
            shards: initial_map(&nodes, 4, 3).expect("a map").shards,
            nodes,
            version: ClusterVersion::MAX,
            restored_from: None,
            at: TimestampMs(1),
        })
    }

    #[test]
    fn cluster_is_created_once() {
        let mut state = MetaState::default();
        let mut apply = |command| apply_meta(&mut state, command);
        assert_eq!(
            apply(create_command("")),
            MetaReply::Rejected(MetaCommandError::EmptyClusterId)
        );
        assert_eq!(
            apply(UpdateNode { node: node(1) }.into()),
            MetaReply::Rejected(MetaCommandError::NoCluster)
        );
        for existed in [false, true] {
            let epoch = Epoch(1);
            let created = MetaReply::Created(ClusterCreated { existed, epoch });
            assert_eq!(apply(create_command("one")), created);
        }
        let cluster_id = "one".to_owned();
        assert_eq!(
            apply(create_command("two")),
            MetaReply::Rejected(MetaCommandError::ClusterExists { cluster_id })
        );
        assert_eq!(state.next_replica_id, ReplicaId(13));
    }

    #[test]
    fn rejects_impossible_clusters() {
        let mut state = MetaState::default();
        let command = MetaCommand::CreateCluster(CreateCluster {
            cluster_id: "one".to_owned(),
            cluster_name: String::new(),
            tenancy: Default::default(),
            join_token: JoinToken::default(),
            shards: initial_map(&[node(1)], 4, 1).expect("a map").shards,
            replication_factor: 4,
            nodes: vec![node(1)],
            version: ClusterVersion::MAX,
            restored_from: None,
            at: TimestampMs(1),
        });
        let rejected = MetaCommandError::Map(MapError::ReplicationOutOfRange {
            nodes: 1,
            actual: 4,
        });
        assert_eq!(
            apply_meta(&mut state, command),
            MetaReply::Rejected(rejected)
        );
        assert_eq!(state, MetaState::default());
    }

    #[test]
    fn node_may_change_addresses_but_not_identity() {
        let mut state = MetaState::default();
        apply_meta(&mut state, create_command("one"));
        let mut moved = node(2);
        moved.client_address = "10.0.0.2:7000".to_owned();
        for (changed, epoch) in [(true, Epoch(2)), (false, Epoch(2))] {
            let node = moved.clone();
            assert_eq!(
                apply_meta(&mut state, UpdateNode { node }.into()),
                MetaReply::Updated(MetaStateUpdated { changed, epoch })
            );
        }
        assert_eq!(state.map.node(NodeId(2)), Some(&moved));
        moved.identity = "another".to_owned();
        let node_id = NodeId(2);
        assert_eq!(
            apply_meta(&mut state, UpdateNode { node: moved }.into()),
            MetaReply::Rejected(MetaCommandError::IdentityMismatch { node_id })
        );
        let node_id = NodeId(9);
        assert_eq!(
            apply_meta(&mut state, UpdateNode { node: node(9) }.into()),
            MetaReply::Rejected(MetaCommandError::UnknownNode { node_id })
        );
    }
}
