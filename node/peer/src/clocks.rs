//! Compares this node's clock with those of the *reference nodes*, the voters of the meta group. It asks them
//! over the relay links, and answers such requests. `carillon_clock` derives the cluster time from the
//! answers.
//!
//! The *cluster time* is the time that a majority of their wall clocks considers possible. Nodes
//! use it instead of their own clock, so one wrong clock does no harm. The *meta group* is the Raft
//! group with the cluster's map. A *relay link* carries all traffic between two nodes except
//! Raft's.
//!
//! Frame bodies are little-endian i64 milliseconds. A request has the monotonic clock of its
//! sender. The answer repeats it, then has the wall clock and, if it is confirmed, the cluster
//! time. A frame that a link rejects is not repeated: the next request follows soon.
//!
//! The cluster time is *confirmed* once a majority has agreed on it since this node's start. It is
//! not *trusted* after a start, a jump of the clocks or a pause, until the next comparison.
//!
//! Has no state: `carillon_clock` has it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use carillon_clock::{self as clock, ClockAnswer, grid};
use carillon_control::map::META_SHARD;
use carillon_core::ids::NodeId;
use carillon_raft::Link;
use carillon_routing::frames::{CLOCK_ANSWER, CLOCK_REQUEST};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Peers;

/// Interval between comparisons.
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while the time is not trusted, and commands wait.
const COMPARE_INTERVAL_UNTRUSTED: Duration = Duration::from_millis(25);
/// Time after a start in which a running node connects: twice the maximum delay between attempts.
const CONNECTS_WITHIN: Duration = crate::DIAL_BACKOFF.max().saturating_mul(2);

impl Peers {
    /// Compares this node's clock with those of the reference nodes, until the process ends.
    pub async fn compare_clocks(self: Arc<Self>) {
        let started = Instant::now();
        loop {
            let references = self.reference_nodes(started.elapsed() < CONNECTS_WITHIN);
            // `None`: this process does not keep a cluster time.
            let Some(asked_ms) = clock::begin_comparison(references.clone()) else {
                return;
            };
            for link in references.iter().filter_map(|id| self.cluster.relay(*id)) {
                // Each frame has a shard and a correlation id. These frames use neither.
                let _ = link.send(CLOCK_REQUEST, META_SHARD, 0, |body| {
                    body.put_i64_le(asked_ms)
                });
            }
            // Wait for the next interval, but compare at once if the time loses its trust. `grid`
            // aligns the wake-up with other periodic timers, which saves processor time.
            if clock::trusted_now().is_some() {
                let _ = timeout_at(grid::after(COMPARE_INTERVAL), clock::until_untrusted()).await;
            } else {
                sleep(COMPARE_INTERVAL_UNTRUSTED).await;
            }
        }
    }

    /// The nodes whose clocks count: the voters of the meta group. A node needs a majority of them
    /// to start its replicas anyway. In a cluster of two nodes only one votes, so the other one
    /// counts too, while it is reachable or may be about to connect.
    fn reference_nodes(&self, is_starting: bool) -> BTreeSet<NodeId> {
        let Some(meta_group) = self.replicas.get(META_SHARD) else {
            return BTreeSet::new();
        };
        let status = meta_group.group().status();
        let mut nodes: BTreeSet<NodeId> = status.voters.iter().map(|voter| voter.node).collect();
        if nodes.len() == 1 {
            let learners = status.learners.iter().map(|learner| learner.node);
            nodes.extend(learners.filter(|node| is_starting || self.cluster.is_up(*node)));
        }
        nodes
    }
}

/// Answers a request for this node's clocks.
pub(crate) fn on_request(link: &Link, mut body: Bytes) {
    let Some(answer) = body.try_get_i64_le().ok().and_then(clock::answer) else {
        return;
    };
    let _ = link.send(CLOCK_ANSWER, META_SHARD, 0, |body| {
        body.put_i64_le(answer.asked_ms);
        body.put_i64_le(answer.wall_ms);
        if let Some(cluster_ms) = answer.cluster_ms {
            body.put_i64_le(cluster_ms);
        }
    });
}

/// Records the clocks of another node.
pub(crate) fn on_answer(link: &Link, mut body: Bytes) {
    let mut next = || body.try_get_i64_le().ok();
    if let (Some(asked_ms), Some(wall_ms), cluster_ms) = (next(), next(), next()) {
        let answer = ClockAnswer {
            asked_ms,
            wall_ms,
            cluster_ms,
        };
        clock::record(link.peer(), answer);
    }
}
