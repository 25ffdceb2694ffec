//! Records **rewinds**: events on this node after which acknowledged writes may be missing. These are the
//! recovery of the meta group, and a start with `--accept-data-loss`. The meta group must learn of them, so
//! that devices read everything again.
//!
//! The meta group is the Raft group with the cluster's nodes and shards. If it has lost its
//! majority, an operator *recovers* it from one survivor, which becomes its only voter. The
//! recovery *revokes* the identities of the other, *lost* nodes, so that they cannot continue as a
//! second cluster.
//!
//! Owner of the state: one record in the state store. Invariant: it is durable before the event,
//! and stays until the meta group has recorded the event. So both continue after a crash.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock as clock;
use carillon_clock::grid;
use carillon_codec::Record as _;
use carillon_control::map::{META_SHARD, RecordRewind};
use carillon_core::ids::NodeId;
use carillon_process::task;
use carillon_routing::identity::IdentityError;
use carillon_store::{Store, StoreError};
use tokio::time::{Instant, sleep};

use crate::node::data::die_of;
use crate::node::replicas::TRY_TIMEOUT;
use crate::node::{Node, RETRY_INTERVAL};

const RECORD_KEY: &[u8] = b"rewind";
/// Interval at which a node that misses a peer asks whether its identity is revoked.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The rewind that the meta group may not have recorded yet.
pub(super) fn read(store: &Store) -> anyhow::Result<Option<RecordRewind>> {
    let record = store
        .meta_get(RECORD_KEY)?
        .filter(|record| !record.is_empty());
    Ok(record
        .map(|record| RecordRewind::decode(&record))
        .transpose()?)
}

impl Node {
    /// Stores a rewind in place of a pending one. With `lost` nodes, `record_rewinds` then recovers
    /// the meta group without them.
    pub(super) async fn begin_rewind(&self, lost: Vec<NodeId>) -> anyhow::Result<()> {
        let (node_id, at) = (self.config.node(), clock::now());
        self.store_rewind(Some(RecordRewind { node_id, lost, at }))
            .await
    }

    /// Replaces the record durably. `None` is stored as an empty record, which `read` ignores.
    async fn store_rewind(&self, rewind: Option<RecordRewind>) -> anyhow::Result<()> {
        let record = rewind.as_ref().map(|rewind| rewind.encoded());
        let store = self.store.clone();
        task::run_blocking(move || store.meta_put(RECORD_KEY, &record.unwrap_or_default()))
            .await??;
        self.rewind.send_replace(rewind);
        Ok(())
    }

    /// Whether the pending rewind is a recovery. A start with `--accept-data-loss` has no lost
    /// nodes.
    pub(super) fn is_recovering_meta(&self) -> bool {
        let rewind = self.rewind.borrow();
        rewind
            .as_ref()
            .is_some_and(|rewind| !rewind.lost.is_empty())
    }

    /// Proposes each rewind until the meta group has recorded it. Runs until the node stops.
    pub(super) async fn record_rewinds(self: Arc<Self>) {
        let mut rewinds = self.rewind.subscribe();
        loop {
            let rewind = rewinds.borrow_and_update().clone();
            if let Some(rewind) = rewind {
                if let Err(error) = self.record_rewind(rewind).await {
                    die_of(&error.context("cannot recover the meta group"));
                }
                // `Ok` also stands for an attempt without an answer. The next pass sees whether the
                // record is still there.
                sleep(RETRY_INTERVAL).await;
            } else if rewinds.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes one attempt to record a rewind. If lost nodes still vote, it first recovers the meta group.
    async fn record_rewind(self: &Arc<Self>, rewind: RecordRewind) -> anyhow::Result<()> {
        let replica = self.replicas().get(META_SHARD);
        let voters = replica.map(|replica| replica.group().status().voters);
        let mut voters = voters.into_iter().flatten();
        if voters.any(|voter| rewind.lost.contains(&voter.node)) {
            tracing::warn!("recovering the meta group from the local replica");
            // `start_meta` sees the pending rewind, and makes this node the only voter.
            self.restart_meta().await?;
        }
        let deadline = Instant::now() + TRY_TIMEOUT;
        match self.services.router.meta(rewind, deadline).await {
            Ok(Ok(_)) => self.store_rewind(None).await,
            // The record stays, so the caller retries.
            _ => Ok(()),
        }
    }

    /// Ends the process if the meta group was recovered without this node, which was only paused or
    /// cut off. With another such node it could go on as the old cluster.
    pub(super) async fn exit_when_revoked(self: Arc<Self>) {
        loop {
            grid::sleep(REVOCATION_CHECK_INTERVAL).await;
            // The survivors have no link to a revoked node. So this node need not ask while it
            // reaches all others, except those that are replaced or revoked.
            let (cluster, meta) = (self.cluster(), self.cluster().meta());
            let mut nodes = meta.map.nodes.iter().map(|node| node.node_id);
            if nodes.all(|node| cluster.is_up(node) || meta.is_superseded(node)) {
                continue;
            }
            let checked = self
                .identity
                .check_with_peers(&self.config, &self.watermarks);
            // Once a revoked node is removed, its peers only report the removal. That is fatal, too,
            // unless this node knows that it is leaving.
            let state = meta.node_state(self.config.node());
            let stays = state.is_some_and(|state| !state.is_leaving());
            match checked.await {
                Err(error @ IdentityError::Revoked { .. }) => die_of(&error.into()),
                Err(error @ IdentityError::Removed { .. }) if stays => die_of(&error.into()),
                // Other errors do not prove that the cluster has excluded this node.
                _ => {}
            }
        }
    }

    /// Stops the meta group's replica, and starts it again. During a recovery it is then the only voter.
    pub(super) async fn restart_meta(self: &Arc<Self>) -> anyhow::Result<()> {
        self.stop_replica(META_SHARD, "it restarts").await;
        // The old state machine releases the state shortly after its group has ended.
        while let Err(error) = self.start_meta().await {
            if !matches!(error.downcast_ref(), Some(StoreError::InUse { .. })) {
                return Err(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.services.router.on_leader_changed(META_SHARD);
        Ok(())
    }
}
