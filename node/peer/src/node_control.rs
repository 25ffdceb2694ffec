//! What other nodes ask of this node as a whole. `carillon-node` implements it.
//!
//! The peer service passes such calls to this trait, so that this crate does not depend on the
//! node's. The *meta group* is the Raft group with the *map*, which assigns slots (hash ranges of
//! ids) to shards. In a *merge*, the left one of two neighbouring shards absorbs the right one.

use carillon_api::error::Failure;
use carillon_control::map::{Merge, SupportedVersions};
use carillon_core::ids::{NodeId, ReplicaId, ShardId, Slot};
use carillon_proto::admin::{
    ClockState, GetDrainRequest, GetDrainResponse, GetLoadRequest, GetLoadResponse,
    PlanPlacementRequest, PlanPlacementResponse,
};
use carillon_proto::internal::{
    BackupLocation, EraseFromDiskRequest, EraseFromDiskResponse, FailedEntry, MetricSample,
    StatusResponse,
};
use carillon_proto::v1::User;
use carillon_raft::LogEnd;
use carillon_shard::Replica;
use carillon_shard::merge::MergeStepError;
use futures_util::future::BoxFuture;

/// A node, as other nodes control and observe it.
pub trait NodeControl: Send + Sync + 'static {
    /// The status of this node and its replicas, for the admin service of any node.
    fn status(&self) -> StatusResponse;

    /// The samples of this node's metrics after a time, oldest first.
    fn metric_samples(&self, since_ms: i64) -> Vec<MetricSample>;

    /// The load that this node has counted as a leader.
    fn load(&self, request: GetLoadRequest) -> GetLoadResponse;

    /// Remembers where this node has created a backup. Its status reports that.
    ///
    /// # Errors
    /// When the record cannot be stored.
    fn record_backup(&self, location: BackupLocation) -> BoxFuture<'_, anyhow::Result<()>>;

    /// The progress of a node's drain, and what the drain would break. `None` unless this node
    /// leads the meta group.
    fn drain(&self, request: GetDrainRequest) -> BoxFuture<'_, Option<GetDrainResponse>>;

    /// Forecasts the work that a change of the cluster would cause, without making that change.
    /// `None` unless this node leads the meta group.
    fn plan_placement(
        &self,
        request: PlanPlacementRequest,
    ) -> BoxFuture<'_, Option<PlanPlacementResponse>>;

    /// Makes the prepared right shard of a merge durable on this node, and makes sure that the left
    /// shard can absorb it.
    ///
    /// # Errors
    /// [`MergeStepError`]; the call may be repeated.
    fn persist_prepared_merge<'a>(
        &'a self,
        merge: &'a Merge,
    ) -> BoxFuture<'a, Result<(), MergeStepError>>;

    /// Lets the left shard of a merge absorb the right one. This node must lead the left shard.
    ///
    /// # Errors
    /// [`MergeStepError`]; the call may be repeated.
    fn commit_merge<'a>(&'a self, merge: &'a Merge) -> BoxFuture<'a, Result<(), MergeStepError>>;

    /// The id and the end of the log of a local replica, even if it does not run. `None` if this
    /// node has none.
    ///
    /// # Errors
    /// When the log or the state cannot be read.
    fn last_log_position(
        &self,
        shard: ShardId,
    ) -> BoxFuture<'_, anyhow::Result<Option<(ReplicaId, LogEnd)>>>;

    /// The last slot that a local replica has after its whole log, if the map has another one. They
    /// differ if only one of them has a split or a merge.
    ///
    /// # Errors
    /// When the log or the state cannot be read.
    fn other_last_slot(&self, shard: ShardId) -> BoxFuture<'_, anyhow::Result<Option<Slot>>>;

    /// Makes this node the only voter of the meta group, without the `lost` nodes. Continues
    /// if the result is dropped, and after a restart.
    ///
    /// # Errors
    /// When the request cannot be stored.
    fn recover_meta_group(&self, lost: Vec<NodeId>) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Stores that an entry is skipped, and restarts the replica that has stopped at it.
    ///
    /// # Errors
    /// When the record cannot be stored.
    fn record_skip(&self, entry: FailedEntry) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Stops this process for a restart. Returns false if `boot_id` names another process.
    /// So a repeated request does not stop a node that has restarted already.
    fn request_restart(&self, boot_id: u64) -> bool;

    /// Flushes the state of the node, and purges the shard's log through the flushed position.
    /// Returns the index of that position.
    ///
    /// # Errors
    /// When the flush or the purge fails.
    fn flush_and_purge<'a>(&'a self, replica: &'a Replica) -> BoxFuture<'a, anyhow::Result<u64>>;

    /// Removes the bytes of an erased user from the files of this node.
    ///
    /// # Errors
    /// When some file may still have them; the call may be repeated.
    fn erase_from_disk(
        &self,
        request: EraseFromDiskRequest,
    ) -> BoxFuture<'_, anyhow::Result<EraseFromDiskResponse>>;

    /// Applies the changed account of a user. After a ban or a deletion, it returns when the user's
    /// streams and calls on this node have ended.
    fn update_account(&self, account: User) -> BoxFuture<'_, Result<(), Failure>>;
}

/// The cluster versions that a node supports, from its status.
pub fn supported_by(status: &StatusResponse) -> SupportedVersions {
    let node = status.node.as_ref();
    let versions = node.map(|node| (node.cluster_version_min, node.cluster_version_max));
    let (min, max) = versions.unwrap_or_default();
    SupportedVersions::new(min, max)
}

/// Whether a node reports that its clock is skewed.
pub fn is_clock_skewed(status: &StatusResponse) -> bool {
    let node = status.node.as_ref();
    node.is_some_and(|node| node.clock_state() == ClockState::Skewed)
}

/// Whether two reports name the same log entry.
pub fn is_same_entry(one: &FailedEntry, other: &FailedEntry) -> bool {
    (one.shard_id, one.index, one.term) == (other.shard_id, other.index, other.term)
}
