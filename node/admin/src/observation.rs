//! A recent view of the cluster for reads of `carillon.admin.v1`. Before it answers, a node catches
//! up with the newest state that any answering node has applied. Otherwise a node that was offline
//! would report outdated state, and an operator would not see their own change.
//!
//! Owner of the state: [`RecentStatuses`], for the reads of consoles.
//!
//! The state is that of the meta group, the Raft group with the nodes, the shard map and the
//! settings. Each node has a replica of it. A round is one status request to each other node.

use std::sync::Arc;
use std::time::Duration;

use carillon_control::map::{META_SHARD, MetaState};
use carillon_core::ids::NodeId;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::AdminService;
use crate::quorum::{Statuses, quorums};

/// Timeout for catching up. After it the node answers with the state that it has, because operators
/// must also see a cluster whose nodes cannot reach each other.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which [`RecentStatuses`] reuses a round.
const REUSE_FOR: Duration = Duration::from_secs(1);

/// The answers of the last round of status requests, with the time of its end. Reusing them bounds the
/// cost of callers that poll.
#[derive(Default)]
pub(super) struct RecentStatuses(Mutex<Option<(Instant, Statuses)>>);

impl RecentStatuses {
    /// Returns the last round, or runs a new one if that is too old.
    async fn get(&self, round: impl Future<Output = Statuses>) -> Statuses {
        let mut last = self.0.lock().await;
        match &*last {
            Some((at, statuses)) if at.elapsed() < REUSE_FOR => statuses.clone(),
            _ => {
                let statuses = round.await;
                last.insert((Instant::now(), statuses)).1.clone()
            }
        }
    }
}

/// How the other nodes are asked for their status.
#[derive(Clone, Copy)]
pub(super) enum Round {
    /// Together with concurrent calls. A node whose last request has timed out gets little time.
    Shared,
    /// Each node gets the full time, because a recovery treats those that do not answer as lost.
    Own,
}

impl AdminService {
    /// The status of each node.
    pub(super) async fn all_statuses(&self, round: Round) -> Statuses {
        let calls = &self.context.calls;
        // Only a service from `for_polling` has `recent_statuses`. Its answers may be older than
        // the call, so it can miss a change of the last `REUSE_FOR`.
        let mut statuses = match (round, &self.recent_statuses) {
            (Round::Shared, Some(recent)) => recent.get(calls.shared_statuses()).await,
            (Round::Shared, None) => calls.shared_statuses().await,
            (Round::Own, _) => calls.statuses().await,
        };
        let (me, meta) = (self.context.cluster.me(), self.context.cluster.meta());
        // The result has only nodes of the map, which is empty before the cluster exists.
        if meta.map.node(me).is_some() {
            statuses.insert(me, Some(self.node.status()));
        }
        statuses
    }

    /// The meta group's state, and the status of each node.
    pub(super) async fn observed(&self) -> (Arc<MetaState>, Statuses) {
        self.observed_in(Round::Shared).await
    }

    /// Like [`Self::observed`], with a choice of how the nodes are asked.
    pub(super) async fn observed_in(&self, round: Round) -> (Arc<MetaState>, Statuses) {
        let cluster = &self.context.cluster;
        let mut statuses = self.all_statuses(round).await;
        if self.catch_up(&statuses).await {
            let meta = cluster.meta();
            // The newer state may have nodes that were not asked.
            let is_new = |node: &NodeId| !statuses.contains_key(node);
            let nodes = meta.map.nodes.iter().map(|node| node.node_id);
            if nodes.clone().any(|node| is_new(&node)) {
                statuses = self.all_statuses(round).await;
            }
        }
        (cluster.meta(), statuses)
    }

    /// The meta group's state as its leader has it. Other nodes may be unreachable.
    pub(super) async fn current(&self) -> Arc<MetaState> {
        let cluster = &self.context.cluster;
        match (
            cluster.leader(META_SHARD),
            self.context.replicas.get(META_SHARD),
        ) {
            (Some(leader), Some(replica)) if leader.node == cluster.me() => {
                // This node may have lost the leadership unnoticed. A read index asks a quorum.
                let confirmed = replica.group().read_index();
                // Without a quorum, no node can confirm a newer state.
                let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, confirmed).await;
            }
            (Some(leader), _) => {
                let status = self.context.calls.status_of(leader.node).await;
                self.catch_up(&Statuses::from([(leader.node, status)]))
                    .await;
            }
            (None, _) => {
                self.catch_up(&self.all_statuses(Round::Shared).await).await;
            }
        }
        cluster.meta()
    }

    /// Whether the meta group's leader shows a quorum, and has applied no more than this node.
    /// A caller may then skip a command that would change nothing. False also means "unknown".
    pub(super) async fn is_current(&self) -> bool {
        let cluster = &self.context.cluster;
        let Some(leader) = cluster.leader(META_SHARD).map(|route| route.node) else {
            return false;
        };
        let status = if leader == cluster.me() {
            Some(self.node.status())
        } else {
            self.context.calls.status_of(leader).await
        };
        let statuses = Statuses::from([(leader, status)]);
        quorums(&statuses).contains_key(&META_SHARD) && !self.catch_up(&statuses).await
    }

    /// Waits until this node has applied what the answering nodes have. Returns whether it was
    /// behind, even if the wait has timed out.
    async fn catch_up(&self, statuses: &Statuses) -> bool {
        let replicas = statuses
            .values()
            .flatten()
            .flat_map(|status| &status.replicas);
        let meta = replicas.filter(|replica| replica.shard_id == META_SHARD.0);
        let newest = meta.filter_map(|replica| replica.status.as_ref()?.applied_index.into());
        let (Some(newest), Some(replica)) = (newest.max(), self.context.replicas.get(META_SHARD))
        else {
            return false;
        };

        let known = replica.group().status().applied;
        if known.is_some_and(|known| known.index >= newest) {
            return false;
        }
        let applied = replica.group().applied(newest);
        // After a timeout, the state here is the best available.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ten_consoles_that_poll_in_turns_cause_one_round_a_second() {
        let (recent, mut rounds) = (RecentStatuses::default(), 0);
        // For a minute, each console makes four calls every 2 s.
        for _ in 0..1_200 {
            let round = async {
                rounds += 1;
                Statuses::new()
            };
            recent.get(round).await;
            tokio::time::advance(Duration::from_millis(50)).await;
        }
        assert_eq!(rounds, 60);
    }
}
