//! The `carillon.admin.v1` service. Any node answers for the whole cluster, and asks the others.
//!
//! [`AdminService`] answers the calls. [`GuardedAdmin`] adds access control and the audit log. The
//! node's program serves both. Its only state is the recent statuses.

mod actor;
mod audit;
mod backup_status;
mod backups;
mod canary;
mod convert;
mod erasure;
mod errors;
mod guard;
mod history;
mod meta_recovery;
mod observation;
mod overview;
mod placement;
mod problems;
mod quorum;
mod recovery;
mod roles;
mod settings;
mod shards;
mod tiers;

use std::sync::Arc;
use std::time::Duration;

use carillon_auth::caller::Caller;
use carillon_backup::BackupContext;
use carillon_base::clock::now;
use carillon_base::console_links::LINK_TTL;
use carillon_base::error::{Failure, Reason};
use carillon_config::{Mode, newest_version};
use carillon_control::map::{CancelDemotion, Demote};
use carillon_control::map::{
    FinalizeUpgrade, JoinToken, META_SHARD, MetaStateUpdated, OperatorCommand, Promote, RemoveNode,
    RotateJoinToken, SetNodeState, ShardDescriptor, TypedMetaCommand,
};
use carillon_core::ids::{NodeId, ShardId};
use carillon_gateway::Gateway;
use carillon_peer::NodeControl;
use carillon_proto::admin::admin_server::Admin;
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{
    AbandonSegmentRequest, AbandonSegmentResponse, CancelMergeRequest, CancelMergeResponse,
    CancelMoveRequest, CancelMoveResponse, ChecksumShardRequest, ChecksumShardResponse,
    CreateBackupRequest, CreateBackupResponse, DeleteBackupsRequest, DeleteBackupsResponse,
    EraseUserRequest, EraseUserResponse, FinalizeUpgradeRequest, FinalizeUpgradeResponse,
    FlushShardRequest, FlushShardResponse, GetClusterRequest, GetClusterResponse,
    GetClusterSettingsRequest, GetClusterSettingsResponse, GetDrainRequest, GetDrainResponse,
    GetJoinTokenRequest, GetJoinTokenResponse, GetTiersRequest, GetTiersResponse,
    ListBackupsRequest, ListBackupsResponse, ListEventsRequest, ListEventsResponse,
    ListMovesRequest, ListMovesResponse, ListNodesRequest, ListNodesResponse, ListProblemsRequest,
    ListProblemsResponse, ListShardsRequest, ListShardsResponse, MergeShardsRequest,
    MergeShardsResponse, MoveReplicaRequest, MoveReplicaResponse, OffloadConversationRequest,
    OffloadConversationResponse, PlanPlacementRequest, PlanPlacementResponse,
    PlanShardRecoveryRequest, PlanShardRecoveryResponse, PromoteRequest, PromoteResponse,
    RecoverShardRequest, RecoverShardResponse, RemoveNodeRequest, RemoveNodeResponse,
    RepairSegmentsRequest, RepairSegmentsResponse, RestartNodeRequest, RestartNodeResponse,
    RotateJoinTokenRequest, RotateJoinTokenResponse, SetCanaryRequest, SetCanaryResponse,
    SetNodeStateRequest, SetNodeStateResponse, SplitShardRequest, SplitShardResponse,
    TransferLeaderRequest, TransferLeaderResponse, UpdateClusterSettingsRequest,
    UpdateClusterSettingsResponse, VerifyBackupRequest, VerifyBackupResponse,
};
use carillon_proto::admin::{
    CancelDemotionRequest, CancelDemotionResponse, CancelPromotionRequest, CancelPromotionResponse,
    DemoteRequest, DemoteResponse, ListAuditRecordsRequest, ListAuditRecordsResponse,
};
use carillon_proto::admin::{CreateConsoleLinkRequest, CreateConsoleLinkResponse};
use carillon_proto::admin::{
    GetBackupStatusRequest, GetBackupStatusResponse, GetLoadRequest, GetLoadResponse,
    GetMetricHistoryRequest, GetMetricHistoryResponse,
};
use carillon_proto::internal::{FlushRequest, RestartRequest, StatusResponse};
use carillon_routing::calls::{CallError, Client};
use carillon_routing::identity::random_id;
use tonic::{Request, Response, Status};

use crate::actor::AdminActor;
use crate::backup_status::CheckedBackups;
use crate::backups::Answers;
use crate::convert::node_state_from_proto;
use crate::errors::{
    blockers, check_drain_safe, command_error_to_status, map_peer_error, meta_error_to_status,
    no_such_node, status_with_reason,
};
pub use crate::guard::{AdminTransport, GuardedAdmin};
use crate::observation::{RecentStatuses, Round};
pub use crate::placement::{plan_placement, remaining_work};
use crate::settings::cluster_settings_to_proto;

/// Timeout for a decision of the meta group.
const META_TIMEOUT: Duration = Duration::from_secs(5);

/// What the admin service works with.
pub struct AdminContext {
    /// The context of the node's background jobs, with its replicas and the calls to other nodes.
    pub jobs: BackupContext,
    /// The gateway, which has the users' accounts and files.
    pub gateway: Arc<Gateway>,
    /// This node as a whole, for its status.
    pub node: Arc<dyn NodeControl>,
    /// Whether this node requires encryption and authentication.
    pub mode: Mode,
}

/// The `carillon.admin.v1` service. Any node answers for the whole cluster.
pub struct AdminService {
    jobs: BackupContext,
    gateway: Arc<Gateway>,
    node: Arc<dyn NodeControl>,
    mode: Mode,
    checked_backups: tokio::sync::Mutex<Option<CheckedBackups>>,
    recent_statuses: Option<RecentStatuses>,
}

impl AdminService {
    /// Creates the admin service of a node.
    pub fn new(context: AdminContext) -> Self {
        let AdminContext {
            jobs,
            gateway,
            node,
            mode,
        } = context;
        Self {
            jobs,
            gateway,
            node,
            mode,
            checked_backups: tokio::sync::Mutex::default(),
            recent_statuses: None,
        }
    }

    /// Lets calls share the statuses of other nodes for a second. Serve only reads with the result.
    #[must_use]
    pub fn for_polling(self) -> Self {
        Self {
            recent_statuses: Some(RecentStatuses::default()),
            ..self
        }
    }

    fn client(&self, node: NodeId) -> Result<Client, Status> {
        let client = self.jobs.calls.client(node);
        client.map_err(|error| match error {
            CallError::NoSuchNode(node) => no_such_node(&error, node),
            CallError::Superseded(node) | CallError::Address { node, .. } => status_with_reason(
                Reason::NodeLost,
                error.to_string(),
                [("node_id", node.0.to_string())],
            ),
        })
    }

    async fn descriptor(&self, shard: ShardId) -> Result<ShardDescriptor, Status> {
        let meta = match self.jobs.cluster.meta() {
            known if known.map.shard(shard).is_some() => known,
            // The shard may have been created a moment ago.
            _ => self.current().await,
        };
        meta.map.shard(shard).cloned().ok_or_else(|| {
            let metadata = [("shard_id", shard.0.to_string())];
            let text = format!(
                "shard {} does not exist; the cluster has {} shards",
                shard.0,
                meta.map.shards.len()
            );
            status_with_reason(Reason::ShardNotFound, text, metadata)
        })
    }

    /// Executes a meta command of an operator, like [`Self::meta`].
    async fn meta_by(
        &self,
        AdminActor(actor): AdminActor,
        command: impl TypedMetaCommand<Reply = MetaStateUpdated>,
    ) -> Result<bool, Status> {
        self.meta(OperatorCommand { actor, command }).await
    }

    /// Executes a command in the meta group, and waits until this node has applied it. Returns
    /// whether it changed anything.
    async fn meta(
        &self,
        command: impl TypedMetaCommand<Reply = MetaStateUpdated>,
    ) -> Result<bool, Status> {
        let deadline = tokio::time::Instant::now() + META_TIMEOUT;
        let reply = self.jobs.router.meta(command, deadline).await;
        let reply = reply.map_err(meta_error_to_status)?;
        let MetaStateUpdated { changed, epoch } =
            reply.map_err(|error| command_error_to_status(&error))?;
        let mut known = self.jobs.cluster.watch_meta();
        let applied = known.wait_for(|meta| meta.map.epoch >= epoch);
        // The command is committed, even if this node applies it later.
        let _ = tokio::time::timeout_at(deadline, applied).await;
        Ok(changed)
    }

    /// Asks the meta group's leader for the state of a node's drain.
    async fn drain(&self, request: GetDrainRequest) -> Result<GetDrainResponse, Status> {
        let node = NodeId(request.node_id);
        if self.jobs.cluster.meta().node_state(node).is_none() {
            return Err(no_such_node(&CallError::NoSuchNode(node), node));
        }
        let leader = self.leader(META_SHARD).await?;
        let answer = self.client(leader)?.drain(request).await;
        Ok(answer.map_err(map_peer_error(leader))?.into_inner())
    }

    async fn leader(&self, shard: ShardId) -> Result<NodeId, Status> {
        if let Some(route) = self.jobs.cluster.leader(shard) {
            return Ok(route.node);
        }
        let has_leader = |status: &StatusResponse| {
            status.replicas.iter().any(|replica| {
                replica.shard_id == shard.0
                    && replica
                        .status
                        .as_ref()
                        .is_some_and(|status| status.role() == Role::Leader)
            })
        };
        let statuses = self.all_statuses(Round::Shared).await;
        let leader = statuses
            .iter()
            .find(|(_, status)| status.as_ref().is_some_and(has_leader))
            .map(|(node, _)| *node);
        leader.ok_or_else(|| {
            let metadata = [("shard_id", shard.0.to_string())];
            let text = format!("shard {} has no leader; retry in a few seconds", shard.0);
            status_with_reason(Reason::NoLeader, text, metadata)
        })
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type CreateBackupStream = Answers<CreateBackupResponse>;
    type VerifyBackupStream = Answers<VerifyBackupResponse>;
    type EraseUserStream = Answers<EraseUserResponse>;
    type RepairSegmentsStream = Answers<RepairSegmentsResponse>;

    async fn get_cluster(
        &self,
        _: Request<GetClusterRequest>,
    ) -> Result<Response<GetClusterResponse>, Status> {
        Ok(Response::new(self.cluster().await))
    }

    async fn list_problems(
        &self,
        _: Request<ListProblemsRequest>,
    ) -> Result<Response<ListProblemsResponse>, Status> {
        Ok(Response::new(self.diagnose().await.0))
    }

    async fn list_nodes(
        &self,
        _: Request<ListNodesRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        Ok(Response::new(self.nodes().await))
    }

    async fn list_shards(
        &self,
        request: Request<ListShardsRequest>,
    ) -> Result<Response<ListShardsResponse>, Status> {
        let wanted = request.into_inner().shard_id;
        self.shards(wanted).await.map(Response::new)
    }

    async fn get_metric_history(
        &self,
        request: Request<GetMetricHistoryRequest>,
    ) -> Result<Response<GetMetricHistoryResponse>, Status> {
        let history = self.metric_history(request.into_inner()).await;
        history.map(Response::new)
    }

    async fn get_load(
        &self,
        request: Request<GetLoadRequest>,
    ) -> Result<Response<GetLoadResponse>, Status> {
        self.load(request).await.map(Response::new)
    }

    async fn list_moves(
        &self,
        _: Request<ListMovesRequest>,
    ) -> Result<Response<ListMovesResponse>, Status> {
        Ok(Response::new(self.moves().await))
    }

    async fn list_events(
        &self,
        _: Request<ListEventsRequest>,
    ) -> Result<Response<ListEventsResponse>, Status> {
        Ok(Response::new(self.events().await))
    }

    async fn list_audit_records(
        &self,
        request: Request<ListAuditRecordsRequest>,
    ) -> Result<Response<ListAuditRecordsResponse>, Status> {
        let page = self.audit_records(request.into_inner()).await?;
        Ok(Response::new(page))
    }

    async fn checksum_shard(
        &self,
        request: Request<ChecksumShardRequest>,
    ) -> Result<Response<ChecksumShardResponse>, Status> {
        let shard = ShardId(request.into_inner().shard_id);
        self.checksum(shard).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let transferred = self.transfer(request.into_inner()).await;
        transferred.map(Response::new)
    }

    async fn split_shard(
        &self,
        request: Request<SplitShardRequest>,
    ) -> Result<Response<SplitShardResponse>, Status> {
        let by = AdminActor::of(&request)?;
        let split = self.split(request.into_inner(), by).await;
        split.map(Response::new)
    }

    async fn merge_shards(
        &self,
        request: Request<MergeShardsRequest>,
    ) -> Result<Response<MergeShardsResponse>, Status> {
        let by = AdminActor::of(&request)?;
        let merged = self.merge(request.into_inner(), by).await;
        merged.map(Response::new)
    }

    async fn cancel_merge(
        &self,
        request: Request<CancelMergeRequest>,
    ) -> Result<Response<CancelMergeResponse>, Status> {
        let by = AdminActor::of(&request)?;
        let shard = ShardId(request.into_inner().shard_id);
        let changed = self.cancel(shard, by).await?;
        Ok(Response::new(CancelMergeResponse { changed }))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeResponse>, Status> {
        let by = AdminActor::of(&request)?;
        let (meta, statuses) = self.observed().await;
        let to = meta.cluster_version.next();
        if to > newest_version() {
            return Ok(Response::new(FinalizeUpgradeResponse {
                changed: false,
                cluster_version: meta.cluster_version.0,
            }));
        }
        let blockers = blockers(&meta, &statuses);
        if !blockers.is_empty() {
            let text = format!(
                "cannot upgrade the cluster to version {to}: {}",
                blockers.join("; ")
            );
            let metadata = [("cluster_version", to.to_string())];
            return Err(status_with_reason(Reason::UpgradeBlocked, text, metadata));
        }
        let at = now();
        let changed = self.meta_by(by, FinalizeUpgrade { to, at }).await?;
        Ok(Response::new(FinalizeUpgradeResponse {
            changed,
            cluster_version: self.jobs.cluster.meta().cluster_version.0,
        }))
    }

    async fn promote(
        &self,
        request: Request<PromoteRequest>,
    ) -> Result<Response<PromoteResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let mode = Some(roles::mode_from_proto(request.get_ref().mode()));
        let changed = self.meta_by(actor, Promote { mode, at: now() }).await?;
        Ok(Response::new(PromoteResponse { changed }))
    }

    async fn cancel_promotion(
        &self,
        request: Request<CancelPromotionRequest>,
    ) -> Result<Response<CancelPromotionResponse>, Status> {
        let (actor, at) = (AdminActor::of(&request)?, now());
        let changed = self.meta_by(actor, Promote { mode: None, at }).await?;
        Ok(Response::new(CancelPromotionResponse { changed }))
    }

    async fn demote(
        &self,
        request: Request<DemoteRequest>,
    ) -> Result<Response<DemoteResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        // The meta group rejects a standby with its own text.
        if !self.jobs.archive.is_on() && !self.jobs.cluster.meta().is_standby() {
            let text = "the cluster has no log archive, so no standby could take over; \
                        configure [log_archive] on all nodes";
            return Err(Failure::new(Reason::PreconditionFailed, text).into_status());
        }
        let changed = self.meta_by(actor, Demote { at: now() }).await?;
        Ok(Response::new(DemoteResponse { changed }))
    }

    async fn cancel_demotion(
        &self,
        request: Request<CancelDemotionRequest>,
    ) -> Result<Response<CancelDemotionResponse>, Status> {
        let CancelDemotionRequest {
            force,
            standby_deleted,
        } = *request.get_ref();
        let cancel = |forced| CancelDemotion {
            forced,
            standby_deleted,
            at: now(),
        };
        let actor = AdminActor::of(&request)?;
        let changed = self.meta_by(actor, cancel(false)).await?;
        let mut claim_ignored = changed && standby_deleted;
        if force && !roles::gets_claim(&self.jobs.cluster).await {
            // The meta group rejects this if it knows of a standby's claim.
            let actor = AdminActor::of(&request)?;
            claim_ignored |= self.meta_by(actor, cancel(true)).await?;
        }
        Ok(Response::new(CancelDemotionResponse {
            changed: changed || claim_ignored,
            claim_ignored,
        }))
    }

    async fn get_join_token(
        &self,
        _: Request<GetJoinTokenRequest>,
    ) -> Result<Response<GetJoinTokenResponse>, Status> {
        Ok(Response::new(GetJoinTokenResponse {
            join_token: self.current().await.join_token.0.clone(),
        }))
    }

    async fn rotate_join_token(
        &self,
        request: Request<RotateJoinTokenRequest>,
    ) -> Result<Response<RotateJoinTokenResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let token = JoinToken(random_id());
        let join_token = token.0.clone();
        let at = now();
        self.meta_by(actor, RotateJoinToken { token, at }).await?;
        Ok(Response::new(RotateJoinTokenResponse { join_token }))
    }

    async fn create_console_link(
        &self,
        request: Request<CreateConsoleLinkRequest>,
    ) -> Result<Response<CreateConsoleLinkResponse>, Status> {
        let caller = request.extensions().get::<Caller>();
        let caller = caller.ok_or_else(|| Failure::internal("the call was not authenticated"))?;
        let (url, token) = self.gateway.console_links().create(caller)?;
        Ok(Response::new(CreateConsoleLinkResponse {
            url,
            token,
            node_id: self.jobs.cluster.me().0,
            expires_at_ms: carillon_base::clock::after(LINK_TTL).0,
        }))
    }

    async fn get_cluster_settings(
        &self,
        _: Request<GetClusterSettingsRequest>,
    ) -> Result<Response<GetClusterSettingsResponse>, Status> {
        let meta = self.current().await;
        let settings = cluster_settings_to_proto(&meta);
        Ok(Response::new(GetClusterSettingsResponse {
            settings: Some(settings),
        }))
    }

    async fn update_cluster_settings(
        &self,
        request: Request<UpdateClusterSettingsRequest>,
    ) -> Result<Response<UpdateClusterSettingsResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let updated = self.update_settings(request.into_inner(), actor).await;
        updated.map(Response::new)
    }

    async fn plan_placement(
        &self,
        request: Request<PlanPlacementRequest>,
    ) -> Result<Response<PlanPlacementResponse>, Status> {
        self.dry_run(request.into_inner()).await.map(Response::new)
    }

    async fn move_replica(
        &self,
        request: Request<MoveReplicaRequest>,
    ) -> Result<Response<MoveReplicaResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let started = self.start_move(request.into_inner(), actor).await;
        started.map(Response::new)
    }

    async fn cancel_move(
        &self,
        request: Request<CancelMoveRequest>,
    ) -> Result<Response<CancelMoveResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let shard = ShardId(request.into_inner().shard_id);
        let changed = self.cancel_move_of(shard, actor).await?;
        Ok(Response::new(CancelMoveResponse { changed }))
    }

    async fn set_node_state(
        &self,
        request: Request<SetNodeStateRequest>,
    ) -> Result<Response<SetNodeStateResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let request = request.into_inner();
        let state = node_state_from_proto(request.state()).ok_or_else(|| {
            Failure::new(Reason::InvalidNodeState, "state is missing or unknown").into_status()
        })?;
        if state.is_draining() && !request.force {
            let drain = GetDrainRequest {
                node_id: request.node_id,
                target_state: request.state,
            };
            check_drain_safe(&self.drain(drain).await?)?;
        }
        let changed = self
            .meta_by(
                actor,
                SetNodeState {
                    node_id: NodeId(request.node_id),
                    node_state: state,
                    forced: request.force,
                    at: now(),
                },
            )
            .await?;
        Ok(Response::new(SetNodeStateResponse { changed }))
    }

    async fn set_canary(
        &self,
        request: Request<SetCanaryRequest>,
    ) -> Result<Response<SetCanaryResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let command = canary::command(request.into_inner(), now())?;
        let changed = self.meta_by(actor, command).await?;
        Ok(Response::new(SetCanaryResponse { changed }))
    }

    async fn get_drain(
        &self,
        request: Request<GetDrainRequest>,
    ) -> Result<Response<GetDrainResponse>, Status> {
        self.drain(request.into_inner()).await.map(Response::new)
    }

    async fn get_tiers(
        &self,
        _: Request<GetTiersRequest>,
    ) -> Result<Response<GetTiersResponse>, Status> {
        self.tiers().await.map(Response::new)
    }

    async fn offload_conversation(
        &self,
        request: Request<OffloadConversationRequest>,
    ) -> Result<Response<OffloadConversationResponse>, Status> {
        let messages = self.offload(request.into_inner().conversation_id).await?;
        Ok(Response::new(OffloadConversationResponse { messages }))
    }

    async fn abandon_segment(
        &self,
        request: Request<AbandonSegmentRequest>,
    ) -> Result<Response<AbandonSegmentResponse>, Status> {
        self.abandon(request.into_inner()).await.map(Response::new)
    }

    async fn create_backup(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<Self::CreateBackupStream>, Status> {
        self.create(request.into_inner()).await.map(Response::new)
    }

    async fn get_backup_status(
        &self,
        _: Request<GetBackupStatusRequest>,
    ) -> Result<Response<GetBackupStatusResponse>, Status> {
        Ok(Response::new(self.backup_status().await))
    }

    async fn list_backups(
        &self,
        request: Request<ListBackupsRequest>,
    ) -> Result<Response<ListBackupsResponse>, Status> {
        let store = request.into_inner().store;
        self.backups(&store).await.map(Response::new)
    }

    async fn verify_backup(
        &self,
        request: Request<VerifyBackupRequest>,
    ) -> Result<Response<Self::VerifyBackupStream>, Status> {
        self.verify(request.into_inner()).await.map(Response::new)
    }

    async fn repair_segments(
        &self,
        request: Request<RepairSegmentsRequest>,
    ) -> Result<Response<Self::RepairSegmentsStream>, Status> {
        let store = request.into_inner().store;
        self.repair(store).await.map(Response::new)
    }

    async fn delete_backups(
        &self,
        request: Request<DeleteBackupsRequest>,
    ) -> Result<Response<DeleteBackupsResponse>, Status> {
        self.delete(request.into_inner()).await.map(Response::new)
    }

    async fn erase_user(
        &self,
        request: Request<EraseUserRequest>,
    ) -> Result<Response<Self::EraseUserStream>, Status> {
        self.erase(request.into_inner()).map(Response::new)
    }

    async fn restart_node(
        &self,
        request: Request<RestartNodeRequest>,
    ) -> Result<Response<RestartNodeResponse>, Status> {
        let RestartNodeRequest { node_id, boot_id } = request.into_inner();
        let node = NodeId(node_id);
        let response = self.client(node)?.restart(RestartRequest { boot_id }).await;
        response.map_err(map_peer_error(node))?;
        Ok(Response::new(RestartNodeResponse {}))
    }

    async fn remove_node(
        &self,
        request: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let node_id = NodeId(request.into_inner().node_id);
        let command = RemoveNode { node_id, at: now() };
        let changed = self.meta_by(actor, command).await?;
        Ok(Response::new(RemoveNodeResponse { changed }))
    }

    async fn plan_shard_recovery(
        &self,
        request: Request<PlanShardRecoveryRequest>,
    ) -> Result<Response<PlanShardRecoveryResponse>, Status> {
        match ShardId(request.into_inner().shard_id) {
            META_SHARD => Ok(Response::new(self.meta_recovery().await)),
            shard => self.recovery(shard.0).await.map(Response::new),
        }
    }

    async fn recover_shard(
        &self,
        request: Request<RecoverShardRequest>,
    ) -> Result<Response<RecoverShardResponse>, Status> {
        let actor = AdminActor::of(&request)?;
        let request = request.into_inner();
        let recovered = match ShardId(request.shard_id) {
            META_SHARD => self.recover_meta(request).await,
            _ => self.recover(request, actor).await,
        };
        recovered.map(Response::new)
    }

    async fn flush_shard(
        &self,
        request: Request<FlushShardRequest>,
    ) -> Result<Response<FlushShardResponse>, Status> {
        self.try_next_version().await?;
        let FlushShardRequest { shard_id, node_id } = request.into_inner();
        let shard = ShardId(shard_id);
        if shard != META_SHARD {
            self.descriptor(shard).await?;
        }
        let node = if node_id == 0 {
            self.leader(shard).await?
        } else {
            NodeId(node_id)
        };
        let flushed = self.client(node)?.flush(FlushRequest { shard_id }).await;
        let answer = flushed.map_err(map_peer_error(node))?;
        Ok(Response::new(FlushShardResponse {
            flushed_index: answer.into_inner().flushed_index,
        }))
    }
}
