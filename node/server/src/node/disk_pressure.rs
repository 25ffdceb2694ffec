//! Transfers leaderships away while the disk is nearly full, so that clients can still write to
//! these shards. The preferred leaders stay the same, so the leaderships return when there is free
//! space (`preferred_leaders`).
//!
//! A node under disk pressure rejects the commands of clients, so a shard that it leads would
//! accept no writes. A *preferred leader* is the node that the shard map names for a shard.
//!
//! Has no state. Invariant: a leadership goes only to a node that reports enough free space.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_process::disk::DiskPressure;

use crate::node::Node;

/// Interval between searches for a node with free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Transfers this node's leaderships away whenever its disk is nearly full, until the node
    /// stops.
    pub(super) async fn transfer_leaders_on_disk_pressure(self: Arc<Self>) {
        let mut level = self.disk_monitor.watch();
        loop {
            if level
                .wait_for(|level| *level != DiskPressure::None)
                .await
                .is_err()
                || self.stopping.load(Ordering::Acquire)
            {
                return;
            }
            // No further condition is needed: the transfer already skips nodes under disk pressure.
            self.transfer_leaders_away("low disk space", |_| true).await;
            // Check again: other nodes may have free space by now, and elections may bring
            // leaderships here.
            let _ = tokio::time::timeout(CHECK_INTERVAL, level.changed()).await;
        }
    }
}
