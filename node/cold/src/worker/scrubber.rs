//! Checks the segments of the cold tier in the background. Few users read old messages, so a loss
//! would otherwise show only when the backups no longer have the segment.
//!
//! A *segment* is a file with old messages in the object store. It is *lost* if a shard refers to
//! it, and it is missing or damaged. [`find_missing_segments`] only lists the store, so it is
//! cheap. [`find_damaged_segments`] reads every byte at a limited rate. [`watch_cold_tier`] notices
//! when a problem has ended.
//!
//! Has no state: the cold tier remembers the lost segments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_core::tiers::SegmentId;
use carillon_routing::router::Router;
use tokio::time::{Instant, sleep};

use crate::ColdTier;
use crate::worker::collector::{QUERY_TIMEOUT, referred_to};

/// Minimum interval at which a node checks whether a problem of the cold tier has ended.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// After a review the node also waits this many times as long as it took. A review asks all shards,
/// so this limits its share of their time.
const REVIEW_PAUSE_TIMES: u32 = 10;
/// The longest of these pauses.
const REVIEW_PAUSE_MAX: Duration = Duration::from_secs(30);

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

/// Compares the list of the store with the segments that shards refer to, and records the losses.
///
/// # Errors
/// When a shard or the store does not answer.
pub async fn find_missing_segments(cold: &ColdTier, router: &Router) -> anyhow::Result<()> {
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

/// Reads the segments that follow `after` at this average rate, and records the damaged ones.
/// Calls `advance` after each attempt, so that a segment which fails does not hold up the others.
/// `bytes_per_s` must not be 0; the configuration ensures that.
///
/// # Errors
/// When a shard or the store does not answer.
pub async fn find_damaged_segments(
    cold: &ColdTier,
    router: &Router,
    bytes_per_s: u64,
    after: SegmentId,
    advance: &(dyn Fn(SegmentId) + Sync),
) -> anyhow::Result<()> {
    let mut segments = needed(router).await?;
    segments.retain(|segment| *segment > after);
    for segment in segments {
        let read = cold.inspect(segment).await;
        let read = read.map_err(|error| cold.record_loss(error));
        advance(segment);

        // A missing segment is no loss here: it may have been deleted since the pass began.
        // `find_missing_segments` reports the lost ones.
        let bytes = match read {
            Ok(bytes) => bytes.map_or(0, |bytes| bytes.len()),
            Err(error) if error.is_loss() => 0,
            Err(error) => return Err(error.into()),
        };
        sleep(Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64)).await;
    }
    Ok(())
}
