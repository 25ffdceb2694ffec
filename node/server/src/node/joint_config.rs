//! Finishes voter changes whose leader failed between the two steps. Such a Raft group stays in a
//! joint configuration, and its replica move would never complete.
//!
//! Keeps only the joint configurations of the last check. Each leader handles its own Raft groups.
//!
//! Raft changes its voters in two log entries. The first one starts the *joint* configuration, in
//! which the old and the new voters each need a majority. The second one ends it. Only the leader
//! that began the change writes the second, so a new leader needs this task.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_clock::grid;
use tokio::time::timeout;

use crate::node::Node;

/// Interval between checks. A voter change normally takes its second step at once, so a
/// configuration that is joint in two checks was abandoned.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one attempt. A group without a quorum must not keep the others waiting.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Checks the Raft groups led here, until the node stops.
    pub(super) async fn finish_voter_changes(self: Arc<Self>) {
        let mut ticks = grid::interval(CHECK_INTERVAL);
        // The joint configuration of each shard at the last check. Only one that is still the same
        // is finished.
        let mut previous = HashMap::new();
        while !self.stopping.load(Ordering::Acquire) {
            ticks.tick().await;
            let mut now = HashMap::new();
            for replica in self.replicas().all() {
                let (shard, group) = (replica.shard(), replica.group());
                let Some(joint) = group.joint_config().filter(|_| replica.is_leader()) else {
                    continue;
                };
                if previous.get(&shard) == Some(&joint) {
                    let finished = timeout(FINISH_TIMEOUT, group.finish_voter_change(joint));
                    match finished
                        .await
                        .map_err(anyhow::Error::from)
                        .and_then(|done| Ok(done?))
                    {
                        Ok(()) => tracing::info!(shard = shard.0, "finished voter change"),
                        Err(error) => {
                            tracing::info!(shard = shard.0, %error, "cannot finish voter change; will retry");
                        }
                    }
                }
                now.insert(shard, joint);
            }
            previous = now;
        }
    }
}
