//! The requests of other nodes that concern this node as a whole.
//!
//! The server of the peer port lies in a lower crate, and reaches the node through the trait
//! [`NodeControl`], which documents each method. The *meta group* is the Raft group with the *map*,
//! which gives each shard its range of slots and its nodes.
//!
//! Has no state. Where [`Node`] has a method of the same name, the trait's method calls it.

use carillon_api::error::Failure;
use carillon_control::map::{META_SHARD, Merge};
use carillon_core::command::{BatchReader, Command, is_exclusive_batch};
use carillon_core::ids::{NodeId, ReplicaId, ShardId, Slot};
use carillon_log::GroupId;
use carillon_peer::NodeControl;
use carillon_proto::admin::{
    GetDrainRequest, GetDrainResponse, GetLoadRequest, GetLoadResponse, PlanPlacementRequest,
    PlanPlacementResponse,
};
use carillon_proto::internal::{
    BackupLocation, EraseFromDiskRequest, EraseFromDiskResponse, FailedEntry, MetricSample,
    StatusResponse,
};
use carillon_proto::v1::User;
use carillon_raft::{LogEnd, Retention};
use carillon_shard::Replica;
use carillon_shard::merge::MergeStepError;
use futures_util::future::BoxFuture;

use crate::node::Node;
use crate::node::local_replicas::LocalReplicaState;

impl NodeControl for Node {
    fn status(&self) -> StatusResponse {
        Node::status(self)
    }

    fn metric_samples(&self, since_ms: i64) -> Vec<MetricSample> {
        self.history.metrics.lock().since(since_ms)
    }

    fn load(&self, request: GetLoadRequest) -> GetLoadResponse {
        Node::load(self, request)
    }

    fn record_backup(&self, location: BackupLocation) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(Node::record_backup(self, location))
    }

    fn drain(&self, request: GetDrainRequest) -> BoxFuture<'_, Option<GetDrainResponse>> {
        Box::pin(Node::drain(self, request))
    }

    fn plan_placement(
        &self,
        request: PlanPlacementRequest,
    ) -> BoxFuture<'_, Option<PlanPlacementResponse>> {
        Box::pin(Node::plan_placement(self, request))
    }

    fn persist_prepared_merge<'a>(
        &'a self,
        merge: &'a Merge,
    ) -> BoxFuture<'a, Result<(), MergeStepError>> {
        Box::pin(Node::persist_prepared_merge(self, merge))
    }

    fn commit_merge<'a>(&'a self, merge: &'a Merge) -> BoxFuture<'a, Result<(), MergeStepError>> {
        Box::pin(Node::commit_merge(self, merge))
    }

    /// The id and the end of the log of this node's replica, even if it does not run. A recovery
    /// compares them to find the most complete replica.
    fn last_log_position(
        &self,
        shard: ShardId,
    ) -> BoxFuture<'_, anyhow::Result<Option<(ReplicaId, LogEnd)>>> {
        Box::pin(async move {
            if shard == META_SHARD {
                let Some(replica) = self.replicas().get(shard) else {
                    return Ok(None);
                };
                // `None` omits the applied position of the state. The meta group's log is never
                // empty where its state is not: a purge leaves the last position.
                let end = carillon_raft::log_end(self.log.group(GroupId(shard.0)), None).await?;
                return Ok(Some((replica.group().me().replica, end)));
            }

            // The record on disk also has replicas that do not run. One whose deletion has begun
            // does not count. `Rebuilding` is a replica that is being created from the previous
            // one's state and log.
            let Some(local) = self.local.all().get(&shard).copied() else {
                return Ok(None);
            };
            if !matches!(
                local.state,
                LocalReplicaState::Live | LocalReplicaState::Rebuilding
            ) {
                return Ok(None);
            }
            let log = self.log.group(GroupId(shard.0));
            let applied = self.store.applied()?.remove(&shard);
            let end = carillon_raft::log_end(log, applied).await?;
            Ok(Some((local.replica_id, end)))
        })
    }

    /// The last slot that this node's replica has after its whole log, if the map has another one.
    /// The two then disagree about a split or merge. Returns `None` without reading the log if the
    /// applied state already has the slots of the map.
    ///
    /// A recovery passes the slot to `MetaState::missed_splits`. A survivor that has missed splits
    /// takes their slots back. One that has missed a merge blocks the recovery.
    fn other_last_slot(&self, shard: ShardId) -> BoxFuture<'_, anyhow::Result<Option<Slot>>> {
        Box::pin(async move {
            let placed = self.cluster().meta().map.shard(shard).map(|of| of.slots);
            let both = placed.zip(self.store.shards()?.remove(&shard));
            let Some((placed, (mut slots, applied))) =
                both.filter(|(placed, (slots, _))| placed != slots)
            else {
                return Ok(None);
            };

            // The log may hold splits and merges that the state has not applied yet.
            carillon_raft::visit_unapplied(self.log.group(GroupId(shard.0)), applied, |payload| {
                // A split or merge is alone in its batch, so only the first command of such a batch
                // is read. `next_sized` returns the decoded command and its size.
                let batch = is_exclusive_batch(&payload).then(|| BatchReader::new(payload));
                let command = batch.and_then(|batch| batch.ok()?.next_sized()?.0.ok());
                let next = match command {
                    Some(Command::Split(split)) => slots.split(split.at).map(|(before, _)| before),
                    Some(Command::CommitMerge(merge)) => slots.joined(merge.slots),
                    _ => None,
                };
                slots = next.unwrap_or(slots);
            })
            .await?;
            Ok((slots != placed).then_some(slots.last))
        })
    }

    fn recover_meta_group(&self, lost: Vec<NodeId>) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            // A *rewind* is a recovery that may lose acknowledged data. It is `None` again once the
            // meta group has recorded it, and so works without the lost nodes.
            self.begin_rewind(lost).await?;
            self.rewind.subscribe().wait_for(Option::is_none).await?;
            Ok(())
        })
    }

    fn record_skip(&self, entry: FailedEntry) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(Node::record_skip(self, entry))
    }

    fn request_restart(&self, boot_id: u64) -> bool {
        // The id names one run of the process, so a repeated request does not restart the next one.
        let accepted = boot_id == self.watermarks.own().boot_id;
        if accepted {
            self.restart.notify_one();
        }
        accepted
    }

    fn flush_and_purge<'a>(&'a self, replica: &'a Replica) -> BoxFuture<'a, anyhow::Result<u64>> {
        Box::pin(async move {
            // Force a new flush. A recent one would be reused, and may lack the newest entries.
            self.flusher.expire();
            let position = replica.group().flush_and_purge(Retention::NONE).await?;
            Ok(position.map_or(0, |position| position.index))
        })
    }

    fn erase_from_disk(
        &self,
        request: EraseFromDiskRequest,
    ) -> BoxFuture<'_, anyhow::Result<EraseFromDiskResponse>> {
        Box::pin(Node::erase_from_disk(self, request))
    }

    fn update_account(&self, account: User) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { self.gateway.accounts().update_account(&account).await })
    }
}
