//! The `carillon.admin.v1` service. Any node answers for the whole cluster, and asks the others.
//!
//! [`AdminService`] answers the calls. The gateway's dispatcher has checked the access, and writes
//! the audit log. Its only state is the recent statuses.
//!
//! Most changes are commands of the meta group: the Raft group with the nodes, the shard map and
//! the settings. It has the id `META_SHARD`, and each node has a replica.
//!
//! A standby is a read-only cluster that replays this one's log archive. A demotion stops all
//! writes, so that a standby can take over. A claim, a file in the archive's store, names the one
//! cluster that continues.

mod actor;
mod audit;
mod backup_status;
mod backups;
mod canary;
mod checksums;
mod cluster_role;
mod convert;
mod erasure;
mod errors;
mod failed_entries;
mod history;
mod ledger;
mod meta_recovery;
mod observation;
mod overview;
mod placement;
mod problems;
mod quorum;
mod recovery;
mod settings;
mod shards;
mod tiers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::handlers;
use carillon_api::rpc::Running;
use carillon_auth::caller::Caller;
use carillon_backup::NodeContext;
use carillon_clock::now;
use carillon_config::{Mode, newest_version};
use carillon_control::map::{
    Actor, CancelDemotion, Demote, FinalizeUpgrade, JoinToken, META_SHARD, MetaStateUpdated,
    OperatorCommand, Promote, RemoveNode, RotateJoinToken, SetNodeState, ShardDescriptor,
    TypedMetaCommand,
};
use carillon_core::ids::{NodeId, ShardId};
use carillon_gateway::{AdminApi, Gateway};
use carillon_peer::NodeControl;
use carillon_ports::console_links::LINK_TTL;
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{
    CancelDemotionRequest, CancelDemotionResponse, CancelPromotionRequest, CancelPromotionResponse,
    ChecksumShardRequest, ChecksumShardResponse, CreateConsoleLinkRequest,
    CreateConsoleLinkResponse, DemoteRequest, DemoteResponse, FinalizeUpgradeRequest,
    FinalizeUpgradeResponse, FlushShardRequest, FlushShardResponse, GetClusterSettingsRequest,
    GetClusterSettingsResponse, GetDrainRequest, GetDrainResponse, GetJoinTokenRequest,
    GetJoinTokenResponse, ListProblemsRequest, ListProblemsResponse, PlanShardRecoveryRequest,
    PlanShardRecoveryResponse, PromoteRequest, PromoteResponse, RecoverShardRequest,
    RecoverShardResponse, RemoveNodeRequest, RemoveNodeResponse, RestartNodeRequest,
    RestartNodeResponse, RotateJoinTokenRequest, RotateJoinTokenResponse, SetCanaryRequest,
    SetCanaryResponse, SetNodeStateRequest, SetNodeStateResponse,
};
use carillon_proto::internal::{FlushRequest, RestartRequest, StatusResponse};
use carillon_proto::methods::Method;
use carillon_routing::calls::{CallError, Client};
use carillon_routing::identity::random_id;
use http::HeaderMap;
use tonic::Status;

use crate::actor::actor_of;
use crate::backup_status::CheckedBackups;
pub use crate::checksums::{ComparedRange, differ};
use crate::convert::node_state_from_proto;
pub use crate::erasure::nodes_with_disks;
use crate::errors::{
    check_drain_safe, command_error_to_status, map_peer_error, meta_error_to_status,
    next_version_blockers, no_such_node, status_with_reason,
};
use crate::observation::{RecentStatuses, Round};
pub use crate::placement::{plan_placement, remaining_work};
use crate::settings::cluster_settings_to_proto;

/// Timeout for a decision of the meta group.
const META_TIMEOUT: Duration = Duration::from_secs(5);

/// What the admin service works with.
pub struct AdminContext {
    /// The node's replicas, its router, and the calls to other nodes.
    pub context: NodeContext,
    /// The gateway, which has the users' accounts and files.
    pub gateway: Arc<Gateway>,
    /// This node as a whole, for its status.
    pub node: Arc<dyn NodeControl>,
    /// Whether this node requires encryption and authentication.
    pub mode: Mode,
}

/// The `carillon.admin.v1` service. Any node answers for the whole cluster.
///
/// Each call runs the method with its name, on a clone that has its caller.
#[derive(Clone)]
pub struct AdminService {
    caller: Caller,
    /// The name in the event log. An invalid one fails only the calls that write an event.
    actor: Result<Actor, Failure>,
    context: NodeContext,
    gateway: Arc<Gateway>,
    node: Arc<dyn NodeControl>,
    mode: Mode,
    /// The last result of `GetBackupStatus`, which all clones share.
    checked_backups: Arc<tokio::sync::Mutex<Option<CheckedBackups>>>,
    /// Set by [`Self::for_polling`].
    recent_statuses: Option<Arc<RecentStatuses>>,
}

impl AdminApi for AdminService {
    fn call(
        &self,
        method: &Method,
        caller: Caller,
        headers: &HeaderMap,
        request: Bytes,
    ) -> Running {
        let call = Self {
            actor: actor_of(&caller, headers),
            caller,
            ..self.clone()
        };
        carillon_proto::admin_methods!(handlers).start(method.name(), call, request)
    }
}

impl AdminService {
    /// Creates the admin service of a node.
    pub fn new(context: AdminContext) -> Self {
        let AdminContext {
            context,
            gateway,
            node,
            mode,
        } = context;
        Self {
            caller: Caller::Local,
            actor: Ok(Actor::unknown()),
            context,
            gateway,
            node,
            mode,
            checked_backups: Arc::default(),
            recent_statuses: None,
        }
    }

    /// Lets calls share the statuses of other nodes for a second. Serve only reads with the result.
    #[must_use]
    pub fn for_polling(self) -> Self {
        Self {
            recent_statuses: Some(Arc::default()),
            ..self
        }
    }

    fn client(&self, node: NodeId) -> Result<Client, Status> {
        let client = self.context.calls.client(node);
        client.map_err(|error| match error {
            CallError::NoSuchNode(node) => no_such_node(&error, node),
            CallError::Superseded(node) | CallError::Address { node, .. } => status_with_reason(
                Reason::NodeLost,
                error.to_string(),
                [("node_id", node.0.to_string())],
            ),
        })
    }

    /// The shard as the map describes it, or the error that it does not exist.
    async fn descriptor(&self, shard: ShardId) -> Result<ShardDescriptor, Status> {
        let meta = match self.context.cluster.meta() {
            known if known.map.shard(shard).is_some() => known,
            // The shard may be so new that this node does not know it yet.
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

    /// Executes a meta command in the name of the caller, like [`Self::meta`].
    async fn meta_as_caller(
        &self,
        command: impl TypedMetaCommand<Reply = MetaStateUpdated>,
    ) -> Result<bool, Status> {
        let actor = self.actor.clone()?;
        self.meta(OperatorCommand { actor, command }).await
    }

    /// Executes a command in the meta group, and waits until this node has its epoch. Returns
    /// whether it changed anything.
    async fn meta(
        &self,
        command: impl TypedMetaCommand<Reply = MetaStateUpdated>,
    ) -> Result<bool, Status> {
        let deadline = tokio::time::Instant::now() + META_TIMEOUT;
        let reply = self.context.router.meta(command, deadline).await;
        let reply = reply.map_err(meta_error_to_status)?;
        let MetaStateUpdated { changed, epoch } =
            reply.map_err(|error| command_error_to_status(&error))?;

        // The epoch is the version of the map. The wait lets the caller's next read see the change.
        // A change that keeps the epoch is not awaited.
        let mut known = self.context.cluster.watch_meta();
        let applied = known.wait_for(|meta| meta.map.epoch >= epoch);
        // The command is committed, even if this node applies it later.
        let _ = tokio::time::timeout_at(deadline, applied).await;
        Ok(changed)
    }

    /// Asks the meta group's leader for the state of a node's drain.
    async fn get_drain(&self, request: GetDrainRequest) -> Result<GetDrainResponse, Status> {
        let node = NodeId(request.node_id);
        if self.context.cluster.meta().node_state(node).is_none() {
            return Err(no_such_node(&CallError::NoSuchNode(node), node));
        }
        let leader = self.leader(META_SHARD).await?;
        let answer = self.client(leader)?.drain(request).await;
        answer.map_err(map_peer_error(leader))
    }

    /// The node that leads a shard. If this node knows none, it asks all others.
    async fn leader(&self, shard: ShardId) -> Result<NodeId, Status> {
        if let Some(route) = self.context.cluster.leader(shard) {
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

        // `Shared`: concurrent calls use one round of requests, which waits only briefly for a node
        // that has timed out before.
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

    async fn list_problems(&self, _: ListProblemsRequest) -> Result<ListProblemsResponse, Status> {
        Ok(self.diagnose().await.0)
    }

    async fn checksum_shard(
        &self,
        request: ChecksumShardRequest,
    ) -> Result<ChecksumShardResponse, Status> {
        let shard = ShardId(request.shard_id);
        self.checksum(shard).await
    }

    async fn finalize_upgrade(
        &self,
        _: FinalizeUpgradeRequest,
    ) -> Result<FinalizeUpgradeResponse, Status> {
        let (meta, statuses) = self.observed().await;
        let to = meta.cluster_version.next();
        // This release knows no later version, so there is nothing to finalize.
        if to > newest_version() {
            return Ok(FinalizeUpgradeResponse {
                changed: false,
                cluster_version: meta.cluster_version.0,
            });
        }

        let blockers = next_version_blockers(&meta, &statuses);
        if !blockers.is_empty() {
            let text = format!(
                "cannot upgrade the cluster to version {to}: {}",
                blockers.join("; ")
            );
            let metadata = [("cluster_version", to.to_string())];
            return Err(status_with_reason(Reason::UpgradeBlocked, text, metadata));
        }
        let at = now();
        let changed = self.meta_as_caller(FinalizeUpgrade { to, at }).await?;
        Ok(FinalizeUpgradeResponse {
            changed,
            cluster_version: self.context.cluster.meta().cluster_version.0,
        })
    }

    async fn promote(&self, request: PromoteRequest) -> Result<PromoteResponse, Status> {
        // This starts no promotion. A promoted cluster stops trying to write its claim, because
        // its source, the former primary, is deleted and cannot read it.
        if request.source_deleted {
            let command = cluster_role::waive_claim(&self.context.cluster.meta())?;
            let changed = self.meta_as_caller(command).await?;
            return Ok(PromoteResponse { changed });
        }
        let mode = Some(cluster_role::mode_from_proto(request.mode()));
        let changed = self.meta_as_caller(Promote { mode, at: now() }).await?;
        Ok(PromoteResponse { changed })
    }

    async fn cancel_promotion(
        &self,
        _: CancelPromotionRequest,
    ) -> Result<CancelPromotionResponse, Status> {
        let at = now();
        let changed = self.meta_as_caller(Promote { mode: None, at }).await?;
        Ok(CancelPromotionResponse { changed })
    }

    async fn demote(&self, _: DemoteRequest) -> Result<DemoteResponse, Status> {
        // The meta group rejects a standby with its own text.
        if !self.context.archive.is_on() && !self.context.cluster.meta().is_standby() {
            let text = "the cluster has no log archive, so no standby could take over; \
                        configure [log_archive] on all nodes";
            return Err(Failure::new(Reason::PreconditionFailed, text).into_status());
        }
        let changed = self.meta_as_caller(Demote { at: now() }).await?;
        Ok(DemoteResponse { changed })
    }

    async fn cancel_demotion(
        &self,
        request: CancelDemotionRequest,
    ) -> Result<CancelDemotionResponse, Status> {
        let CancelDemotionRequest {
            force,
            standby_deleted,
        } = request;
        let cancel = |forced| CancelDemotion {
            forced,
            standby_deleted,
            at: now(),
        };

        let mut deletion_error = String::new();
        // The claim of a deleted standby is void. The operator's word counts also if the store
        // fails, so the error is only reported.
        if standby_deleted && let Err(error) = carillon_backup::delete_claims(&self.context).await {
            deletion_error = format!("{error:#}");
        }

        // Try the safe way first, even with `force`: the cluster resumes only once it has the
        // claim. `force` resumes without it, at the risk of two primaries.
        let changed = self.meta_as_caller(cancel(false)).await?;
        let mut claim_ignored = changed && standby_deleted;
        // If the store is known to fail, waiting for the claim is useless.
        let awaits_store = self.context.archive.claim_error().is_some();
        if force && (awaits_store || !cluster_role::gets_claim(&self.context.cluster).await) {
            // The meta group rejects this if it knows of a standby's claim.
            claim_ignored |= self.meta_as_caller(cancel(true)).await?;
        }
        Ok(CancelDemotionResponse {
            changed: changed || claim_ignored,
            claim_ignored,
            deletion_error,
        })
    }

    /// `current` reads the state as the meta group's leader has it, so a rotation shows at once.
    async fn get_join_token(&self, _: GetJoinTokenRequest) -> Result<GetJoinTokenResponse, Status> {
        Ok(GetJoinTokenResponse {
            join_token: self.current().await.join_token.0.clone(),
        })
    }

    async fn rotate_join_token(
        &self,
        _: RotateJoinTokenRequest,
    ) -> Result<RotateJoinTokenResponse, Status> {
        let token = JoinToken(random_id());
        let join_token = token.0.clone();
        let at = now();
        self.meta_as_caller(RotateJoinToken { token, at }).await?;
        Ok(RotateJoinTokenResponse { join_token })
    }

    async fn create_console_link(
        &self,
        _: CreateConsoleLinkRequest,
    ) -> Result<CreateConsoleLinkResponse, Status> {
        let (url, token) = self.gateway.console_links().create(&self.caller)?;
        Ok(CreateConsoleLinkResponse {
            url,
            token,
            node_id: self.context.cluster.me().0,
            expires_at_ms: carillon_clock::after(LINK_TTL).0,
        })
    }

    async fn get_cluster_settings(
        &self,
        _: GetClusterSettingsRequest,
    ) -> Result<GetClusterSettingsResponse, Status> {
        let meta = self.current().await;
        let settings = cluster_settings_to_proto(&meta);
        Ok(GetClusterSettingsResponse {
            settings: Some(settings),
        })
    }

    async fn set_node_state(
        &self,
        request: SetNodeStateRequest,
    ) -> Result<SetNodeStateResponse, Status> {
        let state = node_state_from_proto(request.state()).ok_or_else(|| {
            Failure::new(Reason::InvalidNodeState, "state is missing or unknown").into_status()
        })?;
        // A drain moves clients and leaders off the node. First ask what that would break.
        if state.is_draining() && !request.force {
            let drain = GetDrainRequest {
                node_id: request.node_id,
                target_state: request.state,
            };
            check_drain_safe(&self.get_drain(drain).await?)?;
        }
        let changed = self
            .meta_as_caller(SetNodeState {
                node_id: NodeId(request.node_id),
                node_state: state,
                forced: request.force,
                at: now(),
            })
            .await?;
        Ok(SetNodeStateResponse { changed })
    }

    /// Sets the *canary*: the node that tries a rollout first, with the clients chosen for it.
    async fn set_canary(&self, request: SetCanaryRequest) -> Result<SetCanaryResponse, Status> {
        let command = canary::command(request, now())?;
        let changed = self.meta_as_caller(command).await?;
        Ok(SetCanaryResponse { changed })
    }

    async fn restart_node(
        &self,
        request: RestartNodeRequest,
    ) -> Result<RestartNodeResponse, Status> {
        let RestartNodeRequest { node_id, boot_id } = request;
        let node = NodeId(node_id);
        let response = self.client(node)?.restart(RestartRequest { boot_id }).await;
        response.map_err(map_peer_error(node))?;
        Ok(RestartNodeResponse {})
    }

    async fn remove_node(&self, request: RemoveNodeRequest) -> Result<RemoveNodeResponse, Status> {
        let node_id = NodeId(request.node_id);
        let command = RemoveNode { node_id, at: now() };
        let changed = self.meta_as_caller(command).await?;
        Ok(RemoveNodeResponse { changed })
    }

    async fn plan_shard_recovery(
        &self,
        request: PlanShardRecoveryRequest,
    ) -> Result<PlanShardRecoveryResponse, Status> {
        match ShardId(request.shard_id) {
            META_SHARD => Ok(self.meta_recovery().await),
            shard => Ok(self.recovery(shard.0).await?.0),
        }
    }

    async fn recover_shard(
        &self,
        request: RecoverShardRequest,
    ) -> Result<RecoverShardResponse, Status> {
        match ShardId(request.shard_id) {
            META_SHARD => self.recover_meta(request).await,
            _ => self.recover(request).await,
        }
    }

    async fn flush_shard(&self, request: FlushShardRequest) -> Result<FlushShardResponse, Status> {
        // A hook for upgrade tests, which does nothing otherwise.
        self.try_next_version().await?;
        let FlushShardRequest { shard_id, node_id } = request;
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
        Ok(FlushShardResponse {
            flushed_index: answer.flushed_index,
        })
    }
}
