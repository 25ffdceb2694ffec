//! Starts the offloading of old messages. The meta group's leader also runs the passes that check,
//! compact and delete segments.
//!
//! The *cold tier* is an object store. To *offload* messages is to move them there, into files
//! called *segments*. All nodes share the store, so one node is enough to check it: the leader of
//! the *meta group*, the Raft group with the cluster's own state.

use std::sync::Arc;

use carillon_cold::ColdTier;
use carillon_cold::worker::{
    CompactSegments, ListSegments, Offloader, OffloaderContext, ScrubSegments, SegmentCollector,
    watch_cold_tier,
};
use carillon_process::task;

use crate::node::Node;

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
        task::spawn(self.clone().run_segment_passes(cold));
    }

    /// Checks, compacts and deletes segments, while this node leads the meta group.
    async fn run_segment_passes(self: Arc<Self>, cold: Arc<ColdTier>) {
        let (router, scrub_interval) = (&self.services.router, self.config.store.scrub_interval);
        let meta = || self.cluster().watch_meta();
        let list = ListSegments {
            cold: cold.clone(),
            router: router.clone(),
            scrub_interval,
        };
        let scrub = ScrubSegments::new(cold.clone(), router.clone(), meta(), scrub_interval);
        let compact = CompactSegments::new(cold.clone(), router.clone(), meta());
        let unreferenced = self.problems.unreferenced_segments.clone();
        let collect = SegmentCollector::new(cold, router.clone(), meta(), unreferenced);
        tokio::join!(
            self.run_pass(list),
            self.run_pass(scrub),
            self.run_pass(compact),
            self.run_pass(collect),
        );
    }
}
