//! Stops a node gracefully. It transfers its leaderships, moves its clients to other nodes, waits for the
//! operations in flight, and flushes its state.
//!
//! Each acknowledged write is in the Raft log, so a step that times out loses nothing. The steps
//! only spare clients an election or a retry, and the next start a long replay of the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_config::DRAIN_STREAMS_PER_S_MIN;
use carillon_core::ids::NodeId;
use carillon_peer::is_clock_skewed;
use carillon_process::task;
use carillon_shard::Replica;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;

/// Timeout of one leadership transfer during the stop.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that the transfers wait for the status of other nodes.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);

/// A node that can take a leadership. The better ones sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Successor {
    Fit,
    ClockSkewed,
}

impl Node {
    /// Stops the node gracefully: transfers leaderships, moves clients, completes accepted
    /// operations, and flushes the state. Takes at most the configured time, and what the clients need.
    pub(super) async fn shut_down(self: &Arc<Self>) {
        tracing::info!("shutting down: transferring leadership");
        self.stopping.store(true, Ordering::Release);
        self.ready.send_replace(false);
        let sessions = self.gateway.sessions();
        let spread = sessions.begin_stop();
        let streams = u32::try_from(sessions.count()).unwrap_or(u32::MAX);
        // Clients leave at a limited rate, so their time comes on top of the configured one.
        // `moving` is that time at the slowest rate, 5 ms for each client. `spread` is the shortest
        // time, 0.25 ms for each.
        let moving = Duration::from_secs(1) * streams / DRAIN_STREAMS_PER_S_MIN;
        let limit = self.config.shutdown_timeout + moving;
        if timeout(limit, self.shut_down_in_order(spread))
            .await
            .is_err()
        {
            tracing::warn!(
                ?limit,
                "shutdown timed out; acknowledged writes are durable"
            );
        }
    }

    /// Runs the steps of the stop. `spread` is the time over which the clients leave.
    async fn shut_down_in_order(self: &Arc<Self>, spread: Duration) {
        // Leaders go first: the other nodes resume their subscriptions before they get more
        // devices. Transfers, the closing of streams and the wait for operations each get a quarter
        // of the timeout, to leave time for the flush. Only the total limit applies to other steps.
        // Followers elect a leader for a shard whose transfer has not ended.
        let quarter = self.config.shutdown_timeout / 4;
        let _ = timeout(quarter, self.transfer_all_leaders()).await;
        let began = Instant::now();
        // `move_clients` asks only the streams to go. Each waiting `Sync` call ends at a random
        // time within `spread`, so the sleep gives them that time.
        tokio::join!(self.gateway.move_clients(spread), sleep(spread));

        // While many clients were moved, this node may have won an election, or a lagging follower may
        // have caught up. So try the transfers again.
        let new_leaders = async {
            if began.elapsed() >= HANDOVER_TIMEOUT {
                let _ = timeout(quarter, self.transfer_all_leaders()).await;
            }
        };
        let closed = self.gateway.sessions().close(quarter);
        tokio::join!(new_leaders, closed, self.gateway.audit().flush());

        // The router has the operations that this node has accepted and not yet answered. They may
        // need the local replicas, so those stop afterwards.
        let outstanding = async {
            while self.services.router.outstanding() > 0 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        if timeout(quarter, outstanding).await.is_err() {
            tracing::warn!(
                operations = self.services.router.outstanding(),
                "client operations still in flight at shutdown"
            );
        }

        // `stop` rejects the waiting operations and all new ones. The Raft groups run until
        // `shutdown`.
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

        // The groups have ended, so this flush has everything that they have applied.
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

    /// The reachable nodes that do not stop. A node that does not report in time counts as fit.
    async fn successors(&self) -> BTreeMap<NodeId, Successor> {
        let mut others = self.cluster().reachable_nodes();
        others.remove(&self.config.node());
        let successors = others.into_iter().map(async |node| {
            let status = timeout(STATUS_TIMEOUT, self.calls.status_of(node));
            let Ok(Some(status)) = status.await else {
                return Some((node, Successor::Fit));
            };
            let is_stopping = status.node.as_ref().is_some_and(|node| node.stopping);
            let successor = if is_clock_skewed(&status) {
                Successor::ClockSkewed
            } else {
                Successor::Fit
            };
            (!is_stopping).then_some((node, successor))
        });
        join_all(successors).await.into_iter().flatten().collect()
    }

    /// Transfers all leaderships concurrently, so that failing transfers do not add up.
    async fn transfer_all_leaders(&self) {
        let mut led = self.replicas().all();
        led.retain(|replica| replica.is_leader());
        if led.is_empty() {
            return;
        }
        let successors = self.successors().await;
        let transfer = |replica| self.transfer_leader_at_shutdown(replica, &successors);
        join_all(led.iter().map(|replica| &**replica).map(transfer)).await;
    }

    /// Tries the voters among the successors in turn, those with a skewed clock last.
    async fn transfer_leader_at_shutdown(
        &self,
        replica: &Replica,
        successors: &BTreeMap<NodeId, Successor>,
    ) {
        let (shard, group) = (replica.shard(), replica.group());
        let mut targets: Vec<NodeId> = group
            .status()
            .voters
            .iter()
            .map(|member| member.node)
            .filter(|node| successors.contains_key(node))
            .collect();
        // Each shard begins with another voter, so that the leaderships spread over the nodes.
        let targets_count = targets.len().max(1);
        targets.rotate_left(shard.0 as usize % targets_count);
        // The sort is stable, so the rotation stays among equally fit nodes.
        targets.sort_by_key(|node| successors[node]);
        for target in targets {
            match group.transfer_leader(target, HANDOVER_TIMEOUT).await {
                Ok(()) => return,
                Err(error) => tracing::info!(shard = shard.0, %error, "cannot transfer leadership"),
            }
        }
    }
}
