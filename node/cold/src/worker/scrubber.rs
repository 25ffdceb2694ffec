//! Checks the segments of the cold tier in the background. Few users read old messages, so a loss
//! would otherwise show only when the backups no longer have the segment.
//!
//! A *segment* is a file with old messages in the object store. It is *lost* if a shard refers to
//! it, and it is missing or damaged. The pass [`ListSegments`] only lists the store, so it is
//! cheap. The pass [`ScrubSegments`] reads every byte. [`watch_cold_tier`] notices
//! when a problem has ended.
//!
//! Has no state: the cold tier remembers the lost segments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_control::map::PassKind;
use carillon_core::tiers::SegmentId;
use carillon_objects::MetaWatch;
use carillon_routing::router::Router;
use carillon_worker::{Pass, Step};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::ColdTier;
use crate::worker::collector::{LISTING_TIMEOUT, QUERY_TIMEOUT, referred_to};
use crate::worker::position::SegmentPosition;

/// Maximum interval between two listings of the store.
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);
/// Minimum interval at which a node checks whether a problem of the cold tier has ended.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// After a review the node also waits this many times as long as it took. A review asks all shards,
/// so this limits its share of their time.
const REVIEW_PAUSE_TIMES: u32 = 10;
/// The longest of these pauses.
const REVIEW_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A step of the scrub reads one segment for each this many nodes of the cluster, and holds it in memory.
const NODES_PER_SEGMENT: usize = 8;
const SEGMENTS_TOGETHER_MAX: usize = 8;

/// The segments that any shard refers to.
async fn needed(router: &Router) -> anyhow::Result<BTreeSet<SegmentId>> {
    Ok(referred_to(router, Instant::now() + QUERY_TIMEOUT).await?)
}

/// Tries the object store once, and then again while it fails. Takes repaired and abandoned
/// segments off the list of lost ones. Runs until the node stops.
///
/// An operator *abandons* a segment to turn its messages into deleted ones.
pub async fn watch_cold_tier(cold: Arc<ColdTier>, router: Arc<Router>) {
    cold.probe().await;
    loop {
        let began = Instant::now();

        // If a shard does not answer, the next round reviews the losses.
        if !cold.lost_segments().is_empty()
            && let Ok(needed) = needed(&router).await
        {
            cold.review_lost(&needed).await;
        }
        let pause = (began.elapsed() * REVIEW_PAUSE_TIMES).min(REVIEW_PAUSE_MAX);
        sleep(REVIEW_INTERVAL + pause).await;
        if cold.has_read_failed() {
            cold.probe().await;
        }
    }
}

/// Whether shards refer to a segment that the store does not have. Without `cold`, any segment
/// counts. Records no loss.
///
/// # Errors
/// When a shard or the store does not answer.
pub async fn lacks_segments(cold: Option<&ColdTier>, router: &Router) -> anyhow::Result<bool> {
    let mut missing = needed(router).await?;
    if let Some(cold) = cold {
        // The argument limits the time of the upload, so this lists all segments.
        for present in cold.segments_before(i64::MAX).await? {
            missing.remove(&present);
        }
    }
    Ok(!missing.is_empty())
}

/// The pass that compares the list of the store with the segments that shards refer to, and records the
/// losses. A listing is cheap, so the pass has one step.
pub struct ListSegments {
    /// The store.
    pub cold: Arc<ColdTier>,
    /// Asks the shards.
    pub router: Arc<Router>,
    /// `store.scrub_interval`.
    pub scrub_interval: Duration,
}

impl Pass for ListSegments {
    const KIND: PassKind = PassKind::ListSegments;
    const STEP_TIMEOUT: Duration = LISTING_TIMEOUT;
    type Position = SegmentPosition;

    fn interval(&self) -> Duration {
        self.scrub_interval.min(LIST_INTERVAL_MAX)
    }

    async fn step(&mut self, _: &mut SegmentPosition, _: u64) -> anyhow::Result<Step> {
        find_missing_segments(&self.cold, &self.router).await?;
        Ok(Step::Finished)
    }
}

async fn find_missing_segments(cold: &ColdTier, router: &Router) -> anyhow::Result<()> {
    cold.probe().await;

    // Read the references before the listing. A segment is uploaded before a shard refers to it, so
    // a new one cannot look missing.
    let mut missing = needed(router).await?;
    for present in cold.segments_before(i64::MAX).await? {
        missing.remove(&present);
    }
    if missing.is_empty() {
        return Ok(());
    }
    // A segment may have been compacted and deleted meanwhile, so ask the shards again.
    // `read_segment` then records each loss.
    for segment in needed(router).await?.intersection(&missing) {
        match cold.read_segment(*segment).await {
            Err(error) if !error.is_loss() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// The pass that reads each segment, and records the damaged ones. It has the rate of all nodes together,
/// because a larger cluster has more segments.
pub struct ScrubSegments {
    cold: Arc<ColdTier>,
    router: Arc<Router>,
    meta: MetaWatch,
    interval: Duration,
    /// The segments of the running pass, in order. Those that are uploaded meanwhile are verified then.
    segments: Vec<SegmentId>,
    left_at: SegmentPosition,
}

impl ScrubSegments {
    /// Creates the pass. `interval` is `store.scrub_interval`.
    pub fn new(
        cold: Arc<ColdTier>,
        router: Arc<Router>,
        meta: MetaWatch,
        interval: Duration,
    ) -> Self {
        Self {
            cold,
            router,
            meta,
            interval,
            segments: Vec::new(),
            left_at: SegmentPosition::default(),
        }
    }

    /// Reads a segment, and returns its size in bytes.
    async fn scrub(&self, segment: SegmentId) -> anyhow::Result<usize> {
        // A missing segment is no loss here: it may have been deleted since the pass began.
        // `ListSegments` reports the lost ones.
        let read = self.cold.inspect(segment).await;
        match read.map_err(|error| self.cold.record_loss(error)) {
            Ok(bytes) => Ok(bytes.map_or(0, |bytes| bytes.len())),
            Err(error) if error.is_loss() => Ok(0),
            // An outage must not skip segments, so the step is repeated.
            Err(error) => Err(error.into()),
        }
    }
}

impl Pass for ScrubSegments {
    const KIND: PassKind = PassKind::ScrubSegments;
    type Position = SegmentPosition;

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn step(&mut self, position: &mut SegmentPosition, _: u64) -> anyhow::Result<Step> {
        if position.needs_list(self.left_at) {
            self.segments = Vec::from_iter(needed(&self.router).await?);
        }
        let nodes = self.meta.borrow().map.nodes.len().max(1);
        let together = nodes.div_ceil(NODES_PER_SEGMENT).min(SEGMENTS_TOGETHER_MAX);
        let rest = &self.segments[position.done_of(&self.segments)..];
        let Some(next) = rest.chunks(together).next() else {
            (self.segments, self.left_at) = Default::default();
            return Ok(Step::Finished);
        };

        let sizes = try_join_all(next.iter().map(|segment| self.scrub(*segment))).await?;
        position.after = next.last().copied();
        self.left_at = *position;
        let (done, bytes) = (
            position.done_of(&self.segments),
            sizes.iter().sum::<usize>(),
        );
        Ok(Step::advanced(
            done,
            self.segments.len(),
            bytes.div_ceil(nodes) as u64,
        ))
    }
}
