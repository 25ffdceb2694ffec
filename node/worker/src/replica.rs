//! The replicas of this node, as a worker sees them. `carillon-shard` implements both traits.
//!
//! A *worker* does background work for shards, such as webhooks and notifications. These traits let
//! its crate read a replica without a dependency on `carillon-shard`. A *job* is a record in the
//! shard that says when some work is due.

use std::io;
use std::sync::Arc;

use carillon_core::read::UnreadRows;
use carillon_core::{ShardId, UserId};
use carillon_store::{ShardReader, contain};
use tokio::sync::Notify;

use crate::due::ShardJobs;

/// All replicas on this node, including that of the meta group.
pub trait LocalReplicas: Send + Sync {
    /// The replica of a shard, if this node has one.
    fn get(&self, shard: ShardId) -> Option<Arc<dyn LocalReplica>>;

    /// All replicas, in the order of their shards.
    fn all(&self) -> Vec<Arc<dyn LocalReplica>>;

    /// Notifies one waiter when a job of a replica may be due earlier than before.
    fn jobs_changed(&self) -> &Arc<Notify>;
}

/// A replica of a shard on this node.
pub trait LocalReplica: Send + Sync {
    /// The shard's id.
    fn shard(&self) -> ShardId;

    /// Reads the shard's state. A read may wait for the disk.
    fn reader(&self) -> &ShardReader;

    /// Whether this replica does the shard's background work: it leads, and the cluster accepts
    /// writes. A standby and a demoted cluster do not. After a restore, the work also waits until
    /// the *ledger*, with the bans and erasures since the backup, is applied again.
    fn is_active(&self) -> bool;

    /// The shard's jobs. Only an active replica may run them.
    fn jobs(&self) -> &Arc<ShardJobs>;

    /// Whether a user of this shard may have a session on any node.
    fn may_be_online(&self, user: &UserId) -> bool;

    /// Reads the conversations of a user's list that may count in the badge, the total unread
    /// count.
    fn unread_rows(&self, user: &UserId) -> UnreadRows;

    /// Like [`Self::unread_rows`] for many users, in their order.
    fn unread_rows_of_all(&self, users: &[&UserId]) -> Vec<UnreadRows>;
}

/// Runs reads of a replica's state on a blocking thread.
///
/// # Errors
/// When they meet a bad block or a bug, or the node stops.
pub async fn read_state<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let read = tokio::task::spawn_blocking(move || contain(read)).await?;
    read.map_err(io::Error::other)
}
