//! Admin calls for shards: transfer leadership, split, merge. Has no state.
//!
//! A shard is a Raft group with a range of slots, the hash values of ids. The meta group
//! (`META_SHARD`) has the map of shards. Splits and merges only start here: its controller carries
//! them out. It also returns each shard's leadership to the shard's preferred leader.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_config::newest_version;
use carillon_control::map::{
    CancelMerge, ClusterVersion, META_SHARD, MergeError, MergeReason, SetPreferredLeaders,
    SplitReason, StartMerge, StartSplit,
};
use carillon_core::command::NextVersion;
use carillon_core::ids::{NodeId, ShardId, Slot};
use carillon_proto::admin::{
    CancelMergeRequest, CancelMergeResponse, MergeShardsRequest, MergeShardsResponse,
    SplitShardRequest, SplitShardResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use carillon_proto::internal;
use tonic::{Code, Status};

use crate::AdminService;
use crate::errors::{command_error_to_status, map_peer_error, status_with_reason};
use crate::settings::check_managed;

/// Maximum time to wait for the new leader after a transfer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_POLL: Duration = Duration::from_millis(20);
/// Timeout for the command of the next cluster version.
const NEXT_VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The error for a node that cannot take the leadership of a shard.
fn target_not_ready(shard: ShardId, target: NodeId, text: String) -> Status {
    let metadata = [
        ("shard_id", shard.0.to_string()),
        ("node_id", target.0.to_string()),
    ];
    status_with_reason(Reason::TargetNotReady, text, metadata)
}

impl AdminService {
    /// In upgrade tests, proposes a command that exists only in the next cluster version. Does
    /// nothing without the failpoint `cluster.next_version`.
    pub(super) async fn try_next_version(&self) -> Result<(), Failure> {
        if newest_version() > ClusterVersion::MAX {
            let deadline = tokio::time::Instant::now() + NEXT_VERSION_TIMEOUT;
            let router = &self.context.router;
            router.command_at(Slot(0), &NextVersion, deadline).await??;
        }
        Ok(())
    }

    /// Transfers the leadership of a shard to a node, and makes it the preferred leader.
    pub(super) async fn transfer_leader(
        &self,
        request: TransferLeaderRequest,
    ) -> Result<TransferLeaderResponse, Status> {
        let TransferLeaderRequest {
            shard_id,
            target_node_id,
        } = request;
        let shard = ShardId(shard_id);
        self.check_transfer_target(shard, NodeId(target_node_id))
            .await?;

        let deadline = tokio::time::Instant::now() + LEADER_TIMEOUT;
        // The leader may change before it receives the request, especially after an outage: retry.
        while let Err(status) = self.transfer_once(shard, NodeId(target_node_id)).await {
            if status.code() != Code::Unavailable || tokio::time::Instant::now() >= deadline {
                return Err(status);
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
        if shard != META_SHARD {
            // Otherwise the shard would soon return to its previous preferred leader.
            let leaders = vec![(shard, NodeId(target_node_id))];
            self.meta(SetPreferredLeaders { leaders }).await?;
        }

        let wait = async {
            while self
                .context
                .cluster
                .leader(shard)
                .is_some_and(|route| route.node.0 != target_node_id)
            {
                tokio::time::sleep(LEADER_POLL).await;
            }
        };
        // The leader has confirmed the transfer. Wait only so that this node knows the new leader,
        // too.
        let _ = tokio::time::timeout(LEADER_TIMEOUT, wait).await;
        Ok(TransferLeaderResponse {
            leader_node_id: target_node_id,
        })
    }

    /// Checks that a node has a replica of the shard, and that its clock is not skewed. A skewed
    /// node would hand the leadership on again.
    async fn check_transfer_target(&self, shard: ShardId, target: NodeId) -> Result<(), Status> {
        let (shard_id, node_id) = (shard.0, target.0);
        // Each node has a replica of the meta group.
        if shard != META_SHARD && self.descriptor(shard).await?.replica_on(target).is_none() {
            let text = format!("node {node_id} has no replica of shard {shard_id}");
            return Err(target_not_ready(shard, target, text));
        }

        let status = self.context.calls.status_of(target).await;
        if status.as_ref().is_some_and(carillon_peer::is_clock_skewed) {
            let text = format!(
                "node {node_id} cannot lead shard {shard_id}: its clock is skewed; \
                 synchronize the clock first"
            );
            return Err(target_not_ready(shard, target, text));
        }
        Ok(())
    }

    /// Makes node `to` the shard's leader. Returns `UNAVAILABLE` if the shard has no leader, if the
    /// leader does not answer, if another node wins the election, or if `to` does not report that
    /// it leads yet.
    async fn transfer_once(&self, shard: ShardId, to: NodeId) -> Result<(), Status> {
        let leader = self.leader(shard).await?;
        if leader != to {
            self.request_transfer(shard, leader, to).await?;
        }
        // The route here may be outdated, so the target must confirm. Only a leader accepts a
        // transfer to itself.
        self.request_transfer(shard, to, to).await
    }

    /// Asks node `leader` to transfer the shard's leadership to node `to`.
    async fn request_transfer(
        &self,
        shard: ShardId,
        leader: NodeId,
        to: NodeId,
    ) -> Result<(), Status> {
        let (shard_id, target_node_id) = (shard.0, to.0);
        let client = self.client(leader)?;
        let transferred = client
            .transfer_leader(internal::TransferLeaderRequest {
                shard_id,
                target_node_id,
            })
            .await;
        transferred.map_err(|status| match status.code() {
            Code::FailedPrecondition => target_not_ready(shard, to, status.message().to_owned()),
            _ => map_peer_error(leader)(status),
        })?;
        Ok(())
    }

    /// Splits a shard at a slot, by default in the middle.
    pub(super) async fn split_shard(
        &self,
        request: SplitShardRequest,
    ) -> Result<SplitShardResponse, Status> {
        let SplitShardRequest {
            shard_id,
            slot,
            force,
        } = request;
        let shard = self.descriptor(ShardId(shard_id)).await?;
        // A shard of one slot has no middle. The check below rejects its first slot.
        let middle = shard.slots.middle().unwrap_or(shard.slots.first);
        let requested = slot.unwrap_or_else(|| u32::from(middle.0));
        let slot = u16::try_from(requested).map(Slot).ok();
        let slot = slot.filter(|slot| shard.slots.split(*slot).is_some());
        let slot = slot.ok_or_else(|| {
            let text = format!(
                "shard {shard_id} has slots {} and cannot be split at slot {requested}",
                shard.slots
            );
            let metadata = [("shard_id", shard_id.to_string())];
            status_with_reason(Reason::SplitNotPossible, text, metadata)
        })?;

        // A manager, such as the Kubernetes operator, may own the number of shards, and undo this.
        // The call then needs `force`.
        let warnings = check_managed(self.current().await.check_requested_split(), force)?;
        let command = StartSplit {
            shard_id: shard.shard_id,
            slot,
            reason: SplitReason::Requested,
            // Only the controller's plans name a version of the map, and fail once it has changed.
            epoch: None,
            at: now(),
        };
        self.meta_as_caller(command).await?;

        // The split may have finished already; then the map has the new shard.
        let meta = self.context.cluster.meta();
        let running = meta.splits.get(&shard.shard_id);
        let new_shard_id = running
            .map(|split| split.new_shard_id)
            .or_else(|| meta.map.shard_of(slot).map(|shard| shard.shard_id));
        Ok(SplitShardResponse {
            new_shard_id: new_shard_id.map_or(0, |shard| shard.0),
            slot: u32::from(slot.0),
            warnings,
        })
    }

    /// Merges a shard with its right neighbour.
    pub(super) async fn merge_shards(
        &self,
        request: MergeShardsRequest,
    ) -> Result<MergeShardsResponse, Status> {
        let shard_id = self.descriptor(ShardId(request.shard_id)).await?.shard_id;
        let meta = self.context.cluster.meta();
        let Some(right) = meta.map.right_of(shard_id) else {
            let error = MergeError::NoNeighbour { shard_id };
            return Err(command_error_to_status(&error.into()));
        };

        // The command names the neighbour, so that its repetition cannot absorb the next one.
        let absorbed_shard_id = right.shard_id;
        let warnings = check_managed(self.current().await.check_requested_merge(), request.force)?;
        let command = StartMerge {
            shard_id,
            absorbed_shard_id,
            reason: MergeReason::Requested,
            epoch: None,
            at: now(),
        };
        self.meta_as_caller(command).await?;
        Ok(MergeShardsResponse {
            absorbed_shard_id: absorbed_shard_id.0,
            warnings,
        })
    }

    /// Cancels the merge of a shard if that is still possible. Returns whether there was one.
    pub(super) async fn cancel_merge(
        &self,
        request: CancelMergeRequest,
    ) -> Result<CancelMergeResponse, Status> {
        let meta = self.current().await;
        let changed = match meta.merge_of(ShardId(request.shard_id)) {
            Some(merge) => {
                let (merge_id, at) = (merge.merge_id, now());
                self.meta_as_caller(CancelMerge { merge_id, at }).await?
            }
            None => false,
        };
        Ok(CancelMergeResponse { changed })
    }
}
