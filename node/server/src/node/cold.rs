//! Starts the offloading of old messages. The meta group's leader also checks the segments, and
//! deletes the unreferenced ones.
//!
//! The *cold tier* is an object store. To *offload* messages is to move them there, into files
//! called *segments*. All nodes share the store, so one node is enough to check it: the leader of
//! the *meta group*, the Raft group with the cluster's own state. The *scrub* is the paced
//! background check of stored data.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock::now;
use carillon_cold::ColdTier;
use carillon_cold::worker::{
    Offloader, OffloaderContext, SegmentCollector, find_damaged_segments, find_missing_segments,
    watch_cold_tier,
};
use carillon_core::tiers::SegmentId;
use carillon_process::task;
use tokio::time::{Instant, interval_at};

use crate::node::Node;
use crate::node::findings::Pass;

/// Maximum interval between searches for missing segments, which only list the store.
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

impl Node {
    /// Starts these tasks, if a cold tier is configured.
    pub(super) fn spawn_cold_tier(self: &Arc<Self>) {
        let Some(cold) = self.services.cold.clone() else {
            return;
        };
        let context = OffloaderContext {
            replicas: self.replicas().clone(),
            router: self.services.router.clone(),
            store: self.store.clone(),
            // A message must stay in the state until its webhook event is sent.
            webhooks_enabled: self.services.batch_context().webhooks.entries,
        };
        task::spawn(Offloader::new(cold.clone(), context).run());
        // Probes the store, and takes repaired segments off the list of lost ones.
        task::spawn(watch_cold_tier(cold.clone(), self.services.router.clone()));
        task::spawn(self.clone().scrub_segments(cold.clone()));
        let (router, meta) = (self.services.router.clone(), self.cluster().watch_meta());
        let collector = SegmentCollector::new(cold, router, meta);
        task::spawn(self.clone().collect_segments(collector));
    }

    /// Looks for missing and for damaged segments, while this node leads the meta group.
    async fn scrub_segments(self: Arc<Self>, cold: Arc<ColdTier>) {
        let (config, router) = (&self.config.store, &self.services.router);
        let (interval, rate) = (config.scrub_interval, config.scrub_bytes_per_s.get());
        // Each pass gets the position that it has saved before a restart. A listing is cheap, so it
        // always begins again. Reading continues after the last checked segment.
        let list = |_: Vec<u8>| find_missing_segments(&cold, router);
        let advance = |segment: SegmentId| {
            self.advance_pass(Pass::DamagedSegments, segment.0.to_be_bytes().to_vec());
        };
        let read = |position: Vec<u8>| {
            // The position is empty at the beginning of a pass.
            let after = <[u8; 16]>::try_from(position).map_or(0, u128::from_be_bytes);
            find_damaged_segments(&cold, router, rate, SegmentId(after), &advance)
        };
        tokio::join!(
            self.scrub_as_leader(Pass::MissingSegments, interval.min(LIST_INTERVAL_MAX), list),
            self.scrub_as_leader(Pass::DamagedSegments, interval, read),
        );
    }

    /// Deletes the segments that no shard refers to, while this node leads the meta group.
    async fn collect_segments(self: Arc<Self>, collector: SegmentCollector) {
        let interval = collector.interval();
        let mut ticks = interval_at(Instant::now() + interval, interval);
        loop {
            ticks.tick().await;
            // This comes first: it confirms that the state and the time below are current.
            let is_leader = self.meta_group_if_leader().await.is_some();
            // Only segments older than this time may be deleted. `None` while none may: for
            // example, a copy of the cluster or the data of a lost node may still need them.
            let through = self.cluster().meta().segments_referenced_through(now());
            if is_leader && let Some(through) = through {
                collector.collect(through).await;
            }
        }
    }
}
