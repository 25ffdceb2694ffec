//! Deletes unreferenced uploaded files on the meta group's leader, for all nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, interval_at};

use crate::node::Node;

/// Interval between searches for such files.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Delay of the first search after a start, for nodes that never run for an hour.
const FIRST_DELAY: Duration = Duration::from_secs(60);

impl Node {
    /// Deletes unreferenced files at each interval if this node leads the meta group, until the
    /// node stops.
    pub(super) async fn collect_media(self: Arc<Self>) {
        let Some(media) = &self.media else {
            return;
        };
        let mut ticks = interval_at(Instant::now() + FIRST_DELAY, COLLECT_INTERVAL);
        loop {
            ticks.tick().await;
            let is_leader = self.meta_group_if_leader().await.is_some();
            if is_leader && self.gateway.files().owns_store() {
                media.collect().await;
            }
        }
    }
}
