//! All commands of the meta group, and the replies to them.

use carillon_control::map::{
    Actor, BeginVoterChange, CancelMerge, CancelMove, ClusterCreated, ClusterSettingsChange,
    ClusterVersion, CommitMerge, CreateCluster, FinalizeUpgrade, FinishMerge, FinishMergeCancel,
    FinishMove, FinishMoveCancel, FinishRecovery, FinishSplit, JoinNode, JoinToken, MergeReason,
    MetaCommand, MetaCommandError, MetaReply, MetaStateUpdated, MoveId, MoveReason, MoveStarted,
    NodeJoined, NodeState, PrepareMerge, Promote, PublishFilters, RecordRewind, RecoverShard,
    RemoveNode, RestartVoterChange, RotateJoinToken, SetCanary, SetNodeState, SetPreferredLeaders,
    SplitReason, StartMerge, StartMove, StartSplit, UpdateClusterSettings, UpdateNode,
    UpdateStandby, WithActor,
};
use carillon_control::map::{
    AdvanceReferenceRebuild, CancelDemotion, Demote, DemotionStep, FinishLedgerStep, FoundClaim,
    LedgerStep, OwnershipChange, PassKind, PromotionMode, RecordClaim, RecordPass,
    RecordReachability, RecordStore, StandbyStep, StoreKind, UpdateDemotion, UpdateOwnership,
};
use carillon_control::placement::Zone;
use carillon_types::ids::{Epoch, LogPosition, NodeId, ReplicaId, ShardId, Slot, TimestampMs};
use carillon_types::merge::MergeId;
use carillon_types::standby::RoleEpoch;
use carillon_types::tenants::Tenancy;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::roles::source_checkpoint;
use crate::stored_forms::state::{
    canary, filters, ledger_entry, node, restored_from, rule, shard, store_address,
};

/// A position in the log of a shard.
pub const POSITION: LogPosition = LogPosition {
    term: 300,
    leader: ReplicaId(301),
    index: 302,
};

pub fn add(forms: &mut Forms) {
    forms.add_variants(&commands());
    forms.add_variants(&[StoreKind::Cold, StoreKind::Media]);
    let (epoch, existed) = (Epoch(300), true);
    forms.add_variants(&[
        MetaReply::Created(ClusterCreated { existed, epoch }),
        MetaReply::Updated(MetaStateUpdated {
            changed: true,
            epoch,
        }),
        MetaReply::Joined(NodeJoined {
            node_id: NodeId(5),
            existed,
            epoch,
        }),
        MetaReply::MoveStarted(MoveStarted {
            move_id: MoveId(6),
            existed,
            epoch,
        }),
        MetaReply::Rejected(MetaCommandError::NoCluster),
    ]);
}

fn commands() -> Vec<MetaCommand> {
    let (at, epoch) = (TimestampMs(400), Epoch(300));
    let (node_id, shard_id) = (NodeId(5), ShardId(6));
    let (move_id, merge_id) = (MoveId(7), MergeId(8));
    let token = JoinToken("secret".to_owned());
    let settings = ClusterSettingsChange {
        unavailable_after_s: Some(300),
        lost_after_s: Some(301),
        concurrent_moves_max: Some(302),
        concurrent_moves_per_node_max: Some(303),
        lost_nodes_max: Some(304),
        snapshot_kib_per_s_max: Some(305),
        rebalance: Some(true),
        split_size_gib: Some(306),
        split_load_commands_per_s: Some(307),
        shards_min: Some(308),
        preferred_leader_zones: Some(vec![Zone("a".to_owned())]),
        finalize_upgrade_after_s: Some(309),
        replication_factor: Some(310),
        shards_max: Some(311),
        rules: vec![rule()],
        removed_rules: vec!["old".to_owned()],
        manager: Some("operator".to_owned()),
        removes_manager: false,
        forced: true,
    };
    vec![
        MetaCommand::CreateCluster(CreateCluster {
            cluster_id: "c1".to_owned(),
            cluster_name: "demo".to_owned(),
            tenancy: Tenancy::with_separator('.').expect("a separator"),
            join_token: token.clone(),
            replication_factor: 3,
            nodes: vec![node()],
            shards: vec![shard()],
            version: ClusterVersion(2),
            restored_from: Some(restored_from()),
            at,
        }),
        MetaCommand::UpdateNode(UpdateNode { node: node() }),
        MetaCommand::JoinNode(JoinNode {
            damage: "torn".to_owned(),
            node: node(),
            token: token.clone(),
            at,
        }),
        MetaCommand::RotateJoinToken(RotateJoinToken { token, at }),
        MetaCommand::RecordReachability(RecordReachability {
            node_id: NodeId(7),
            is_reachable: true,
            at,
        }),
        MetaCommand::PublishFilters(PublishFilters { filters: filters() }),
        MetaCommand::RecordStore(RecordStore {
            kind: StoreKind::Media,
            address: store_address("s3://new"),
            replaces: Some(store_address("s3://old")),
        }),
        MetaCommand::UpdateOwnership(UpdateOwnership {
            change: OwnershipChange::AddMarker,
            token: 300,
            at,
        }),
        MetaCommand::SetCanary(SetCanary {
            canary: Some(canary()),
            at,
        }),
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: settings,
            at,
        }),
        MetaCommand::SetNodeState(SetNodeState {
            node_id,
            node_state: NodeState::Draining,
            forced: true,
            at,
        }),
        MetaCommand::RemoveNode(RemoveNode { node_id, at }),
        MetaCommand::SetPreferredLeaders(SetPreferredLeaders {
            leaders: vec![(shard_id, node_id)],
        }),
        MetaCommand::StartMove(StartMove {
            shard_id,
            to: Some(NodeId(9)),
            from: Some(NodeId(10)),
            preferred_leader: NodeId(11),
            reason: MoveReason::Rebalance,
            epoch,
            at,
        }),
        MetaCommand::BeginVoterChange(BeginVoterChange {
            move_id,
            config: POSITION,
        }),
        MetaCommand::RestartVoterChange(RestartVoterChange {
            move_id,
            config: POSITION,
        }),
        MetaCommand::CancelMove(CancelMove { move_id }),
        MetaCommand::FinishMove(FinishMove { move_id, at }),
        MetaCommand::FinishMoveCancel(FinishMoveCancel { move_id, at }),
        MetaCommand::StartSplit(StartSplit {
            shard_id,
            slot: Slot(301),
            reason: SplitReason::Load,
            epoch: Some(epoch),
            at,
        }),
        MetaCommand::FinishSplit(FinishSplit {
            new_shard_id: shard_id,
            at,
        }),
        MetaCommand::StartMerge(StartMerge {
            shard_id,
            absorbed_shard_id: ShardId(7),
            reason: MergeReason::Small,
            epoch: Some(epoch),
            at,
        }),
        MetaCommand::PrepareMerge(PrepareMerge { merge_id, at }),
        MetaCommand::CommitMerge(CommitMerge { merge_id, at }),
        MetaCommand::CancelMerge(CancelMerge { merge_id, at }),
        MetaCommand::FinishMergeCancel(FinishMergeCancel { merge_id, at }),
        MetaCommand::FinishMerge(FinishMerge { merge_id, at }),
        MetaCommand::RecoverShard(RecoverShard {
            shard_id,
            survivor: ReplicaId(9),
            other_last_slot: Some(Slot(303)),
            last: POSITION,
            at,
        }),
        MetaCommand::FinishRecovery(FinishRecovery {
            shard_id,
            replica_id: ReplicaId(9),
            at,
        }),
        MetaCommand::UpdateStandby(UpdateStandby {
            epoch: RoleEpoch(300),
            step: Some(StandbyStep::Replaying),
            position: Some(source_checkpoint()),
            at,
        }),
        MetaCommand::Promote(Promote {
            mode: Some(PromotionMode::Failover),
            at,
        }),
        MetaCommand::Demote(Demote { at }),
        MetaCommand::CancelDemotion(CancelDemotion {
            forced: true,
            standby_deleted: false,
            at,
        }),
        MetaCommand::UpdateDemotion(UpdateDemotion {
            epoch: RoleEpoch(300),
            step: Some(DemotionStep::Demoted),
            at,
        }),
        MetaCommand::RecordClaim(RecordClaim {
            epoch: RoleEpoch(300),
            claim: FoundClaim::OfSource,
            at,
        }),
        MetaCommand::FinalizeUpgrade(FinalizeUpgrade {
            to: ClusterVersion(2),
            at,
        }),
        MetaCommand::RecordRewind(RecordRewind {
            node_id: NodeId(3),
            lost: vec![NodeId(4)],
            at,
        }),
        MetaCommand::FinishLedgerStep(FinishLedgerStep {
            step: LedgerStep::Listing,
            count: 300,
            entries: vec![ledger_entry()],
            at,
        }),
        MetaCommand::RecordPass(RecordPass {
            kind: PassKind::CompareReplicas,
            progress: super::state::pass_progress(),
        }),
        MetaCommand::AdvanceReferenceRebuild(AdvanceReferenceRebuild {
            rewound_at: at,
            next: Some(Slot(300)),
        }),
        MetaCommand::WithActor(WithActor {
            actor: Actor("ann".to_owned()),
            command: Box::new(MetaCommand::Demote(Demote { at })),
        }),
    ]
}
