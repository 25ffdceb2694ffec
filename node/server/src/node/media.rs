//! Work on uploaded files that the meta group's leader does for all nodes: deletes unreferenced
//! uploads, and rebuilds the references after a rewind.
//!
//! The *meta group* is the Raft group with the cluster's own state. A file has a *reference* for
//! each conversation or user that uses it, and these may be in different shards. A *rewind* is a
//! recovery that may have lost data, and so references of files that are still used. No file is
//! deleted for lack of a reference until the rebuild has gone through all *slots*, the hash values
//! of ids.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, interval_at, sleep};

use crate::node::Node;

/// Delay of the first search after a start. It is shorter than the interval, so that nodes which
/// restart often search, too.
const FIRST_DELAY: Duration = Duration::from_secs(60);
/// Pause of a rebuild after a failed step, and between two checks whether this node leads.
const REBUILD_RETRY_DELAY: Duration = Duration::from_secs(1);

impl Node {
    /// Runs the steps of each rebuild while this node leads the meta group, until the node stops.
    pub(super) async fn rebuild_file_references(self: Arc<Self>) {
        let mut changes = self.cluster().watch_meta();
        loop {
            let meta = changes.borrow_and_update().clone();
            // `first` is the first slot that remains. A step stores the next one in the meta group,
            // and that change wakes this loop for the next step.
            if let Some(first) = meta.reference_rebuild.filter(|_| !meta.is_read_only()) {
                // An election need not change the meta state, so a follower polls for leadership.
                if self.meta_group_if_leader().await.is_none() {
                    sleep(REBUILD_RETRY_DELAY).await;
                    continue;
                }
                let files = self.gateway.files();
                match files.rebuild_references(meta.rewound_at, first).await {
                    Ok(None) => tracing::info!("rebuilt the references of files"),
                    Ok(Some(next)) => {
                        tracing::info!(slots_done = next.0, "rebuilding the references of files");
                    }
                    Err(error) => {
                        tracing::info!(%error, "cannot rebuild the references of files; will retry");
                        sleep(REBUILD_RETRY_DELAY).await;
                        continue;
                    }
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Deletes unreferenced files at each interval if this node leads the meta group, until the
    /// node stops.
    pub(super) async fn collect_media(self: Arc<Self>) {
        let Some(media) = &self.media else {
            return;
        };
        let mut ticks = interval_at(
            Instant::now() + FIRST_DELAY,
            carillon_media::COLLECT_INTERVAL,
        );
        // The number of completed runs. Only some of them list all files.
        let mut run = 0;
        loop {
            ticks.tick().await;
            let is_leader = self.meta_group_if_leader().await.is_some();
            // A restored cluster or a standby may share the store with its source, and must not
            // delete that one's files.
            if is_leader && self.gateway.files().owns_store() {
                run = media.collect(run, self.cluster().watch_meta()).await;
            }
        }
    }
}
