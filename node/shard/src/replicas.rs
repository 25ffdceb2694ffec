//! All replicas on a node, and the view of a standby.
//!
//! Owner of the state: [`Replicas`], behind its locks. The node adds replicas when they start, and
//! removes them before it deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_base::leader_epoch::LeaderEpoch;
use carillon_core::{ConversationId, NodeId, ShardId, UserId};
use carillon_routing::cluster::STANDBY_SHARD;
use carillon_routing::local::{LocalShards, RequestSource};
use carillon_routing::operation::{AttemptError, Payload, Route};
use carillon_services::search::ShardReaders;
use carillon_store::ShardReader;
use parking_lot::RwLock;

use crate::Replica;

/// The view that clients read on a standby.
pub trait StandbyShard: Send + Sync {
    /// Answers a query, and rejects all other operations. The result goes to `source`.
    fn accept(self: Arc<Self>, payload: Payload, source: RequestSource);
}

/// All replicas on this node, and the view of a standby.
#[derive(Default)]
pub struct Replicas {
    replicas: RwLock<BTreeMap<ShardId, Arc<Replica>>>,
    /// The view that clients read on a standby, if this node serves it.
    standby: RwLock<Option<Arc<dyn StandbyShard>>>,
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

    /// Replaces the standby view that clients of all nodes read; `None` ends these reads.
    /// [`Cluster::show_standby`](carillon_routing::cluster::Cluster::show_standby) announces it to
    /// the other nodes.
    pub fn show_standby(&self, view: Option<Arc<dyn StandbyShard>>) {
        *self.standby.write() = view;
    }

    /// The standby view that answers for a shard without a replica on this node.
    pub fn standby(&self, shard: ShardId) -> Option<Arc<dyn StandbyShard>> {
        let view = self.standby.read();
        view.as_ref().filter(|_| shard == STANDBY_SHARD).cloned()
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
        if let Some(replica) = self.get(shard) {
            return replica.accept(epoch, payload, source);
        }
        let Some(view) = self.standby(shard) else {
            return Err(AttemptError::Retry(None));
        };
        view.accept(payload.clone(), source);
        Ok(())
    }

    fn event_recipients(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        sender: &UserId,
        is_writing: bool,
    ) -> Vec<(NodeId, Vec<UserId>)> {
        let replica = self.get(shard);
        replica.map_or_else(Vec::new, |replica| {
            replica.event_recipients(conversation, sender, is_writing)
        })
    }
}

impl ShardReaders for Replicas {
    fn readers(&self) -> Vec<ShardReader> {
        let replicas = self.replicas.read();
        let readers = replicas.values().map(|replica| replica.reader().clone());
        readers.collect()
    }
}
