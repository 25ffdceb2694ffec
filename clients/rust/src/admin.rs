//! The calls of `carillon.admin.v1`. Any node answers for the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use carillon_proto::{ACTOR_METADATA_KEY, admin};
use tonic::Streaming;

use crate::caller::Caller;
use crate::credentials::Credentials;
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::ids::ConversationId;
use crate::stubs;

/// Time limit for all attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// Additional time for a leadership transfer, which waits for the new leader.
const TRANSFER_EXTRA: Duration = Duration::from_secs(10);
/// Additional time to cancel a demotion by force, which first waits for the claim.
const CLAIM_EXTRA: Duration = Duration::from_secs(25);
/// Additional time for a checksum, which reads the whole state of a shard.
const CHECKSUM_EXTRA: Duration = Duration::from_secs(60);
/// Additional time to copy a conversation to the cold tier and verify the copy.
const OFFLOAD_EXTRA: Duration = Duration::from_secs(120);
/// Additional time to read an object store.
const STORE_EXTRA: Duration = Duration::from_secs(60);
/// Additional time to delete many files in an object store, or many lost messages.
const DELETE_EXTRA: Duration = Duration::from_secs(600);
/// Additional time for a dry run, which asks all nodes and calls the placement solver.
const PLAN_EXTRA: Duration = Duration::from_secs(30);
/// Additional time for a page of the audit log, which asks all shards.
const AUDIT_EXTRA: Duration = Duration::from_secs(10);
/// Additional time to flush or to recover a shard.
const FLUSH_EXTRA: Duration = Duration::from_secs(60);

/// Monitors and administers a cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AdminClient {
    caller: Caller,
}

/// The progress of a long call. Dropping it cancels the call.
#[derive(Debug)]
pub struct Progress<T>(Streaming<T>);

impl<T> Progress<T> {
    /// Returns the next progress report, or `None` when the call is complete.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        let next = self.0.message().await;
        next.map_err(|status| ClientError::from_status(&status))
    }
}

impl AdminClient {
    /// Creates a client that uses the client ports of these nodes, `host:port`, in turn. Must be
    /// called within a tokio runtime. Connects at the first call.
    pub fn new(endpoints: &[String]) -> Result<Self, ClientError> {
        Self::made(endpoints, None, Credentials::default())
    }

    /// Like [`AdminClient::new`], with a certificate that determines the caller's permissions. The
    /// cluster records `name` with each change. It has at most 128 ASCII characters.
    pub fn with_credentials(
        endpoints: &[String],
        name: &str,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        Self::made(endpoints, Some((ACTOR_METADATA_KEY, name)), credentials)
    }

    fn made(
        endpoints: &[String],
        identity: Option<(&'static str, &str)>,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let endpoints = Arc::new(Endpoints::new(endpoints, 0, credentials)?);
        Ok(Self {
            caller: Caller::new(endpoints, identity, CALL_TIMEOUT, ATTEMPT_TIMEOUT)?,
        })
    }

    /// Returns an overview of the cluster.
    pub async fn get_cluster(&self) -> Result<admin::GetClusterResponse, ClientError> {
        let request = admin::GetClusterRequest {};
        stubs::admin::get_cluster(&self.caller, request).await
    }

    /// Returns the status of all nodes.
    pub async fn list_nodes(&self) -> Result<Vec<admin::NodeStatus>, ClientError> {
        let request = admin::ListNodesRequest {};
        let answer = stubs::admin::list_nodes(&self.caller, request).await?;
        Ok(answer.nodes)
    }

    /// Returns the status of one shard with its replicas, or of all shards and the meta group (0).
    pub async fn list_shards(
        &self,
        shard: Option<u32>,
    ) -> Result<Vec<admin::ShardStatus>, ClientError> {
        let request = admin::ListShardsRequest { shard_id: shard };
        let answer = stubs::admin::list_shards(&self.caller, request).await?;
        Ok(answer.shards)
    }

    /// Returns the checksum of a shard's state on each replica, at the same log index.
    pub async fn checksum_shard(
        &self,
        shard: u32,
    ) -> Result<admin::ChecksumShardResponse, ClientError> {
        let request = admin::ChecksumShardRequest { shard_id: shard };
        let caller = self.caller.with_extra_time(CHECKSUM_EXTRA);
        stubs::admin::checksum_shard(&caller, request).await
    }

    /// Requests the promotion of a standby. [`AdminClient::get_cluster`] reports when it is done.
    pub async fn promote(
        &self,
        mode: admin::PromotionMode,
    ) -> Result<admin::PromoteResponse, ClientError> {
        let request = admin::PromoteRequest { mode: mode.into() };
        stubs::admin::promote(&self.caller, request).await
    }

    /// Cancels a promotion that still waits.
    pub async fn cancel_promotion(&self) -> Result<admin::CancelPromotionResponse, ClientError> {
        let request = admin::CancelPromotionRequest {};
        stubs::admin::cancel_promotion(&self.caller, request).await
    }

    /// Stops all writes for a switchover. [`AdminClient::get_cluster`] reports when that is done.
    pub async fn demote(&self) -> Result<admin::DemoteResponse, ClientError> {
        stubs::admin::demote(&self.caller, admin::DemoteRequest {}).await
    }

    /// Cancels the demotion. [`AdminClient::get_cluster`] reports when that is done.
    pub async fn cancel_demotion(
        &self,
        request: admin::CancelDemotionRequest,
    ) -> Result<admin::CancelDemotionResponse, ClientError> {
        let caller = self.caller.with_extra_time(CLAIM_EXTRA);
        stubs::admin::cancel_demotion(&caller, request).await
    }

    /// Raises the cluster version if all nodes support the next one.
    pub async fn finalize_upgrade(&self) -> Result<admin::FinalizeUpgradeResponse, ClientError> {
        let request = admin::FinalizeUpgradeRequest {};
        stubs::admin::finalize_upgrade(&self.caller, request).await
    }

    /// Splits a shard at `slot`, or in the middle. Returns when the split has started. `force`
    /// splits even if that changes a managed setting.
    pub async fn split_shard(
        &self,
        shard: u32,
        slot: Option<u32>,
        force: bool,
    ) -> Result<admin::SplitShardResponse, ClientError> {
        let request = admin::SplitShardRequest {
            shard_id: shard,
            slot,
            force,
        };
        stubs::admin::split_shard(&self.caller, request).await
    }

    /// Merges a shard with its right neighbour. Returns when the merge has started. `force` merges
    /// even if that changes a managed setting.
    pub async fn merge_shards(
        &self,
        shard: u32,
        force: bool,
    ) -> Result<admin::MergeShardsResponse, ClientError> {
        let request = admin::MergeShardsRequest {
            shard_id: shard,
            force,
        };
        stubs::admin::merge_shards(&self.caller, request).await
    }

    /// Cancels the merge of a shard. `shard` can be either of the two shards.
    pub async fn cancel_merge(
        &self,
        shard: u32,
    ) -> Result<admin::CancelMergeResponse, ClientError> {
        let request = admin::CancelMergeRequest { shard_id: shard };
        stubs::admin::cancel_merge(&self.caller, request).await
    }

    /// Transfers the leadership of a shard to the replica on `node`. Returns when that replica is
    /// the leader.
    pub async fn transfer_leader(
        &self,
        shard: u32,
        node: u64,
    ) -> Result<admin::TransferLeaderResponse, ClientError> {
        let request = admin::TransferLeaderRequest {
            shard_id: shard,
            target_node_id: node,
        };
        let caller = self.caller.with_extra_time(TRANSFER_EXTRA);
        stubs::admin::transfer_leader(&caller, request).await
    }

    /// Returns the token that a new node needs to join the cluster.
    pub async fn get_join_token(&self) -> Result<String, ClientError> {
        let request = admin::GetJoinTokenRequest {};
        let answer = stubs::admin::get_join_token(&self.caller, request);
        Ok(answer.await?.join_token)
    }

    /// Revokes the join token and returns the new one.
    pub async fn rotate_join_token(&self) -> Result<String, ClientError> {
        let request = admin::RotateJoinTokenRequest {};
        let answer = stubs::admin::rotate_join_token(&self.caller, request);
        Ok(answer.await?.join_token)
    }

    /// Creates a link that signs the caller in to the console of the answering node.
    pub async fn create_console_link(
        &self,
    ) -> Result<admin::CreateConsoleLinkResponse, ClientError> {
        let request = admin::CreateConsoleLinkRequest {};
        stubs::admin::create_console_link(&self.caller, request).await
    }

    /// Returns the cluster settings, with the placement rules and their manager.
    pub async fn get_cluster_settings(&self) -> Result<admin::ClusterSettings, ClientError> {
        let request = admin::GetClusterSettingsRequest {};
        let answer = stubs::admin::get_cluster_settings(&self.caller, request);
        Ok(answer.await?.settings.unwrap_or_default())
    }

    /// Changes the given settings and rules, and returns all settings after the change.
    pub async fn update_cluster_settings(
        &self,
        change: admin::UpdateClusterSettingsRequest,
    ) -> Result<admin::UpdateClusterSettingsResponse, ClientError> {
        let caller = self.caller.with_extra_time(PLAN_EXTRA);
        stubs::admin::update_cluster_settings(&caller, change).await
    }

    /// Returns what the cluster would split, merge and move after a change, or why the change is
    /// not possible. Changes nothing.
    pub async fn plan_placement(
        &self,
        change: admin::PlanPlacementRequest,
    ) -> Result<admin::PlanPlacementResponse, ClientError> {
        let caller = self.caller.with_extra_time(PLAN_EXTRA);
        stubs::admin::plan_placement(&caller, change).await
    }

    /// Moves a replica to another node. Returns when the move has started.
    pub async fn move_replica(
        &self,
        request: admin::MoveReplicaRequest,
    ) -> Result<admin::MoveReplicaResponse, ClientError> {
        let caller = self.caller.with_extra_time(PLAN_EXTRA);
        stubs::admin::move_replica(&caller, request).await
    }

    /// Cancels the move of a shard.
    pub async fn cancel_move(&self, shard: u32) -> Result<admin::CancelMoveResponse, ClientError> {
        let request = admin::CancelMoveRequest { shard_id: shard };
        stubs::admin::cancel_move(&self.caller, request).await
    }

    /// Sets the canary, or clears it. Returns false if there was none to clear.
    pub async fn set_canary(&self, request: admin::SetCanaryRequest) -> Result<bool, ClientError> {
        let answer = stubs::admin::set_canary(&self.caller, request);
        Ok(answer.await?.changed)
    }

    /// Sets the state of a node. Returns false if the node already had this state. `force` sets the
    /// state even if this violates a safety check.
    pub async fn set_node_state(
        &self,
        node: u64,
        state: admin::NodeState,
        force: bool,
    ) -> Result<bool, ClientError> {
        let request = admin::SetNodeStateRequest {
            node_id: node,
            state: state.into(),
            force,
        };
        let answer = stubs::admin::set_node_state(&self.caller, request);
        Ok(answer.await?.changed)
    }

    /// Returns the progress of a node's drain, and the safety checks that `target_state` would
    /// violate.
    pub async fn get_drain(
        &self,
        node: u64,
        target_state: admin::NodeState,
    ) -> Result<admin::GetDrainResponse, ClientError> {
        let request = admin::GetDrainRequest {
            node_id: node,
            target_state: target_state.into(),
        };
        stubs::admin::get_drain(&self.caller, request).await
    }

    /// Shuts down the process `boot_id` of a node gracefully, so that its supervisor starts it
    /// again.
    pub async fn restart_node(&self, node: u64, boot_id: u64) -> Result<(), ClientError> {
        let request = admin::RestartNodeRequest {
            node_id: node,
            boot_id,
        };
        let answer = stubs::admin::restart_node(&self.caller, request);
        answer.await.map(drop)
    }

    /// Permanently removes a node without replicas from the cluster. Returns false if the node was
    /// already removed.
    pub async fn remove_node(&self, node: u64) -> Result<bool, ClientError> {
        let request = admin::RemoveNodeRequest { node_id: node };
        let answer = stubs::admin::remove_node(&self.caller, request);
        Ok(answer.await?.changed)
    }

    /// Returns the cluster's health and its problems, the most severe first.
    pub async fn list_problems(&self) -> Result<admin::ListProblemsResponse, ClientError> {
        stubs::admin::list_problems(&self.caller, admin::ListProblemsRequest {}).await
    }

    /// Returns the replica moves in progress, and the reasons that block further moves.
    pub async fn list_moves(&self) -> Result<admin::ListMovesResponse, ClientError> {
        let request = admin::ListMovesRequest {};
        stubs::admin::list_moves(&self.caller, request).await
    }

    /// Returns the main metrics of the last hour.
    pub async fn get_metric_history(
        &self,
        request: admin::GetMetricHistoryRequest,
    ) -> Result<admin::GetMetricHistoryResponse, ClientError> {
        stubs::admin::get_metric_history(&self.caller, request).await
    }

    /// Returns the load of the slots, and the busiest conversations and senders.
    pub async fn get_load(
        &self,
        request: admin::GetLoadRequest,
    ) -> Result<admin::GetLoadResponse, ClientError> {
        stubs::admin::get_load(&self.caller, request).await
    }

    /// Returns the times to which the cluster can be restored.
    pub async fn get_backup_status(&self) -> Result<admin::GetBackupStatusResponse, ClientError> {
        let caller = self.caller.with_extra_time(STORE_EXTRA);
        stubs::admin::get_backup_status(&caller, admin::GetBackupStatusRequest {}).await
    }

    /// Returns how much data of each shard is on the nodes' disks and in the cold tier.
    pub async fn get_tiers(&self) -> Result<admin::GetTiersResponse, ClientError> {
        let request = admin::GetTiersRequest {};
        stubs::admin::get_tiers(&self.caller, request).await
    }

    /// Moves the old messages of a conversation to the cold tier now. Returns their number.
    pub async fn offload_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<u64, ClientError> {
        let request = admin::OffloadConversationRequest {
            conversation_id: conversation.into().into(),
        };
        let caller = self.caller.with_extra_time(OFFLOAD_EXTRA);
        let answer = stubs::admin::offload_conversation(&caller, request);
        Ok(answer.await?.messages)
    }

    /// Turns the unreadable messages of a lost segment into deleted messages, and returns them. With
    /// `dry_run` it only returns them.
    pub async fn abandon_segment(
        &self,
        segment: &str,
        dry_run: bool,
    ) -> Result<admin::AbandonSegmentResponse, ClientError> {
        let segment = segment.to_owned();
        let request = admin::AbandonSegmentRequest { segment, dry_run };
        let caller = self.caller.with_extra_time(DELETE_EXTRA);
        stubs::admin::abandon_segment(&caller, request).await
    }

    /// Backs up the whole cluster to an object store, and reports the progress. Dropping the result
    /// cancels the backup. After an error, call this again with the same name to continue.
    pub async fn create_backup(
        &self,
        request: admin::CreateBackupRequest,
    ) -> Result<Progress<admin::CreateBackupResponse>, ClientError> {
        let caller = self.caller.with_extra_time(STORE_EXTRA);
        let answers = stubs::admin::create_backup(&caller, request);
        answers.await.map(Progress)
    }

    /// Returns the backups in an object store, sorted by cluster and name, and the log archives
    /// there.
    pub async fn list_backups(
        &self,
        store: &str,
    ) -> Result<admin::ListBackupsResponse, ClientError> {
        let request = admin::ListBackupsRequest {
            store: store.to_owned(),
        };
        let caller = self.caller.with_extra_time(STORE_EXTRA);
        stubs::admin::list_backups(&caller, request).await
    }

    /// Verifies a backup by reading all of it, and reports the progress.
    pub async fn verify_backup(
        &self,
        request: admin::VerifyBackupRequest,
    ) -> Result<Progress<admin::VerifyBackupResponse>, ClientError> {
        let caller = self.caller.with_extra_time(STORE_EXTRA);
        let answers = stubs::admin::verify_backup(&caller, request);
        answers.await.map(Progress)
    }

    /// Erases a user and reports the progress.
    pub async fn erase_user(
        &self,
        request: admin::EraseUserRequest,
    ) -> Result<Progress<admin::EraseUserResponse>, ClientError> {
        let answers = stubs::admin::erase_user(&self.caller, request);
        answers.await.map(Progress)
    }

    /// Restores damaged or missing segments of the cold tier from backups, and reports the
    /// progress.
    pub async fn repair_segments(
        &self,
        store: &str,
    ) -> Result<Progress<admin::RepairSegmentsResponse>, ClientError> {
        let request = admin::RepairSegmentsRequest {
            store: store.to_owned(),
        };
        let caller = self.caller.with_extra_time(STORE_EXTRA);
        let answers = stubs::admin::repair_segments(&caller, request);
        answers.await.map(Progress)
    }

    /// Deletes backups, and the files that no other backup needs.
    pub async fn delete_backups(
        &self,
        request: admin::DeleteBackupsRequest,
    ) -> Result<admin::DeleteBackupsResponse, ClientError> {
        let caller = self.caller.with_extra_time(DELETE_EXTRA);
        stubs::admin::delete_backups(&caller, request).await
    }

    /// Returns a page of the audit log, newest record first.
    pub async fn list_audit_records(
        &self,
        request: admin::ListAuditRecordsRequest,
    ) -> Result<admin::ListAuditRecordsResponse, ClientError> {
        let caller = self.caller.with_extra_time(AUDIT_EXTRA);
        stubs::admin::list_audit_records(&caller, request).await
    }

    /// Returns the cluster's events, oldest first.
    pub async fn list_events(&self) -> Result<Vec<admin::Event>, ClientError> {
        let request = admin::ListEventsRequest {};
        let answer = stubs::admin::list_events(&self.caller, request);
        Ok(answer.await?.events)
    }

    /// Returns the remaining replicas of a shard that lost quorum, and the data that its recovery
    /// could lose.
    pub async fn plan_shard_recovery(
        &self,
        shard: u32,
    ) -> Result<admin::PlanShardRecoveryResponse, ClientError> {
        let request = admin::PlanShardRecoveryRequest { shard_id: shard };
        stubs::admin::plan_shard_recovery(&self.caller, request).await
    }

    /// Recovers a shard from the replica that [`plan_shard_recovery`](Self::plan_shard_recovery)
    /// returned. Data that only other replicas had is lost. `confirmation` is the text from that
    /// plan.
    pub async fn recover_shard(
        &self,
        shard: u32,
        survivor: u64,
        confirmation: &str,
    ) -> Result<admin::RecoverShardResponse, ClientError> {
        let request = admin::RecoverShardRequest {
            shard_id: shard,
            survivor_replica_id: survivor,
            confirmation: confirmation.to_owned(),
        };
        let caller = self.caller.with_extra_time(FLUSH_EXTRA);
        stubs::admin::recover_shard(&caller, request).await
    }

    /// Flushes a shard's state on `node` (`None`: on the leader's node), and purges its log.
    pub async fn flush_shard(
        &self,
        shard: u32,
        node: Option<u64>,
    ) -> Result<admin::FlushShardResponse, ClientError> {
        let request = admin::FlushShardRequest {
            shard_id: shard,
            node_id: node.unwrap_or(0),
        };
        let caller = self.caller.with_extra_time(FLUSH_EXTRA);
        stubs::admin::flush_shard(&caller, request).await
    }
}
