//! All replicas on a node.
//!
//! The router and the background workers are in crates that cannot depend on this one. They reach
//! the replicas through the traits that this file implements. An ephemeral event, such as typing,
//! and a request to stop a bot's message may be lost. So both are dropped if the replica is gone,
//! or its read meets a damaged block.
//!
//! Owner of the state: [`Replicas`], behind its lock. The node adds replicas when they start, and
//! removes them before it deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_core::read::UnreadRows;
use carillon_core::{ConversationId, NodeId, ShardId, UserId};
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_routing::local::{LocalShards, RequestSource};
use carillon_routing::operation::{AttemptError, Payload, Route};
use carillon_store::{ShardReader, unless_bad_block};
use carillon_worker::{LocalReplica, LocalReplicas, ShardJobs};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::Replica;

/// All replicas on this node.
#[derive(Default)]
pub struct Replicas {
    replicas: RwLock<BTreeMap<ShardId, Arc<Replica>>>,
    /// Wakes the workers when the due background jobs of any replica have changed.
    jobs_changed: Arc<Notify>,
}

impl Replicas {
    /// Creates the list of a node without replicas.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The replica of a shard on this node.
    pub fn get(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.replicas.read().get(&shard).cloned()
    }

    /// All replicas on this node, by shard.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// Adds a replica that has started on this node.
    pub fn add(&self, replica: Arc<Replica>) {
        self.replicas.write().insert(replica.shard(), replica);
    }

    /// Removes a replica that is about to be deleted, and returns it.
    pub fn remove(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.replicas.write().remove(&shard)
    }
}

impl LocalShards for Replicas {
    fn has_replica(&self, shard: ShardId) -> bool {
        self.replicas.read().contains_key(&shard)
    }

    fn leader(&self, shard: ShardId) -> Option<Route> {
        self.get(shard)?.leader()
    }

    fn accept(
        &self,
        shard: ShardId,
        epoch: LeaderEpoch,
        payload: &Payload,
        source: RequestSource,
    ) -> Result<(), AttemptError> {
        // The replica has not started yet, or has moved. The router looks for the leader again.
        let replica = self.get(shard).ok_or(AttemptError::Retry(None))?;
        replica.accept(epoch, payload, source)
    }

    fn event_recipients(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        sender: &UserId,
        is_writing: bool,
    ) -> Vec<(NodeId, Vec<UserId>)> {
        let recipients = self.get(shard).and_then(|replica| {
            unless_bad_block(|| replica.event_recipients(conversation, sender, is_writing))
        });
        recipients.unwrap_or_default()
    }

    /// Records that `user` has asked to stop the partial message `id`, which a bot is writing.
    fn add_stop(&self, shard: ShardId, conversation: &ConversationId, user: &UserId, id: &str) {
        if let Some(replica) = self.get(shard) {
            unless_bad_block(|| replica.add_stop(conversation, user, id));
        }
    }
}

impl LocalReplicas for Replicas {
    fn get(&self, shard: ShardId) -> Option<Arc<dyn LocalReplica>> {
        Some(Replicas::get(self, shard)?)
    }

    fn all(&self) -> Vec<Arc<dyn LocalReplica>> {
        Replicas::all(self)
            .into_iter()
            .map(|replica| replica as _)
            .collect()
    }

    fn jobs_changed(&self) -> &Arc<Notify> {
        &self.jobs_changed
    }
}

impl LocalReplica for Replica {
    fn shard(&self) -> ShardId {
        self.shard
    }

    fn reader(&self) -> &ShardReader {
        &self.reader
    }

    fn is_active(&self) -> bool {
        Replica::is_active(self)
    }

    fn jobs(&self) -> &Arc<ShardJobs> {
        &self.shared.jobs
    }

    fn may_be_online(&self, user: &UserId) -> bool {
        Replica::may_be_online(self, user)
    }

    fn unread_rows(&self, user: &UserId) -> UnreadRows {
        self.lists().unread_rows(&self.reader, user)
    }

    fn unread_rows_of_all(&self, users: &[&UserId]) -> Vec<UnreadRows> {
        self.lists().unread_rows_of_all(&self.reader, users)
    }
}
