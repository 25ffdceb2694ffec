//! A node's graceful stop: leaderships, clients, operations, then the disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_core::ids::NodeId;
use carillon_peer::is_clock_skewed;
use carillon_process::task;
use carillon_shard::Replica;
use futures_util::future::join_all;

use crate::node::Node;

/// Timeout of one leadership transfer during the stop.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that the transfers wait for the status of other nodes.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);
/// Time over which clients are told to reconnect.
const RECONNECT_SPREAD: Duration = Duration::from_millis(500);

impl Node {
    /// Stops the node gracefully: transfers leaderships, disconnects clients, completes accepted
    /// operations, and flushes the state. Takes at most the configured time.
    pub(super) async fn shut_down(self: &Arc<Self>) {
        tracing::info!("shutting down: transferring leadership");
        self.stopping.store(true, Ordering::Release);
        self.ready.send_replace(false);
        let limit = self.config.shutdown_timeout;
        if tokio::time::timeout(limit, self.shut_down_in_order())
            .await
            .is_err()
        {
            tracing::warn!(
                ?limit,
                "shutdown timed out; acknowledged writes are durable"
            );
        }
    }

    async fn shut_down_in_order(self: &Arc<Self>) {
        let drained = self
            .gateway
            .sessions()
            .drain(RECONNECT_SPREAD, self.config.shutdown_timeout / 2);
        let audit = self.gateway.audit();
        tokio::join!(self.transfer_all_leaders(), drained, audit.flush());
        let outstanding = async {
            while self.services.router.outstanding() > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(self.config.shutdown_timeout / 4, outstanding)
            .await
            .is_err()
        {
            tracing::warn!(
                operations = self.services.router.outstanding(),
                "client operations still in flight at shutdown"
            );
        }
        let replicas = self.replicas().all();
        for replica in &replicas {
            replica.stop();
        }
        if let Some(search) = &self.services.search {
            search.close().await;
        }
        self.services.router.close();
        for replica in &replicas {
            replica.group().shutdown().await;
        }
        let (flusher, log) = (self.flusher.clone(), self.log.clone());
        let flushed = task::run_blocking(move || -> anyhow::Result<()> {
            flusher.flush_now()?;
            log.shutdown()?;
            Ok(())
        });
        match flushed.await {
            Ok(Ok(())) => tracing::info!("shutdown complete; all state is durable"),
            Ok(Err(error)) => {
                tracing::error!(%error, "final flush failed; the Raft log has the missing writes")
            }
            Err(error) => tracing::error!(%error, "final flush panicked"),
        }
    }

    /// The reachable nodes that report a skewed clock in time.
    async fn skewed_nodes(&self) -> Vec<NodeId> {
        let mut others = self.cluster().reachable_nodes();
        others.remove(&self.config.node());
        let skewed = others.into_iter().map(async |node| {
            let status = tokio::time::timeout(STATUS_TIMEOUT, self.calls.status_of(node));
            is_clock_skewed(&status.await.ok()??).then_some(node)
        });
        join_all(skewed).await.into_iter().flatten().collect()
    }

    /// Transfers all leaderships concurrently, so that failing transfers do not add up.
    async fn transfer_all_leaders(&self) {
        let skewed = self.skewed_nodes().await;
        let replicas = self.replicas().all();
        let mut transfers = Vec::new();
        for replica in &replicas {
            if replica.is_leader() {
                transfers.push(self.transfer_leader_at_shutdown(replica, &skewed));
            }
        }
        join_all(transfers).await;
    }

    /// Tries the reachable voters in turn, those with a skewed clock last.
    async fn transfer_leader_at_shutdown(&self, replica: &Replica, skewed: &[NodeId]) {
        let (shard, group) = (replica.shard(), replica.group());
        let mut targets: Vec<NodeId> = group
            .status()
            .voters
            .iter()
            .map(|member| member.node)
            .filter(|node| *node != self.config.node() && self.cluster().is_up(*node))
            .collect();
        let targets_count = targets.len().max(1);
        targets.rotate_left(shard.0 as usize % targets_count);
        targets.sort_by_key(|node| skewed.contains(node));
        for target in targets {
            match group.transfer_leader(target, HANDOVER_TIMEOUT).await {
                Ok(()) => return,
                Err(error) => tracing::info!(shard = shard.0, %error, "cannot transfer leadership"),
            }
        }
    }
}
