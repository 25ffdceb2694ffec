//! Deletes segments that no shard refers to: those that a crashed node uploaded before it offloaded
//! messages to them, and those whose messages were all loaded back.
//!
//! A *segment* is a file with old messages in the object store. The leader of the meta group runs
//! the collector. It waits for `cold.orphan_ttl` twice. First the segment must be that old, because
//! its uploader adds references only while it is much younger. Then it must stay unreferenced for
//! that long, because a running backup may still copy it.
//!
//! Owner of the state: since when segments have been unreferenced. The node saves that, so a restart
//! does not begin the wait again. Invariant: a segment is deleted only if it is old enough that no new
//! reference can appear, and then no shard refers to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_clock as clock;
use carillon_control::map::PassKind;
use carillon_core::tiers::SegmentId;
use carillon_core::{Slot, SlotRange, TimestampMs};
use carillon_log::failpoint;
use carillon_objects::MetaWatch;
use carillon_routing::query::{self, ColdTierAnswer};
use carillon_routing::router::Router;
use carillon_worker::{Pass, Step};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ColdTier;
use crate::worker::position::SegmentPosition;

/// Maximum interval between searches for unreferenced segments.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Minimum number of these searches within `cold.orphan_ttl`.
const COLLECTS_PER_ORPHAN_TTL: u32 = 4;
/// Timeout for the answers of all shards.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of a step that lists the store. A petabyte takes an hour or two, and each request for a
/// page of the list has its own timeout.
pub const LISTING_TIMEOUT: Duration = Duration::from_secs(12 * 60 * 60);

/// The unreferenced segments, as far as this node knows. Another leader has its own times, which only
/// delays a deletion.
#[derive(Default)]
pub struct Unreferenced {
    /// Since when each has been unreferenced. A segment leaves after its deletion.
    pub since: BTreeMap<SegmentId, TimestampMs>,
    /// The last search since this node's start has checked all segments that are older than this.
    pub listed_before: TimestampMs,
}

/// The pass that deletes the segments that no shard refers to. It has one step, and needs no position:
/// a repeated step no longer lists the deleted segments.
pub struct SegmentCollector {
    cold: Arc<ColdTier>,
    router: Arc<Router>,
    meta: MetaWatch,
    unneeded: Arc<Mutex<Unreferenced>>,
}

impl Pass for SegmentCollector {
    const KIND: PassKind = PassKind::CollectSegments;
    const STEP_TIMEOUT: Duration = LISTING_TIMEOUT;
    type Position = SegmentPosition;

    fn interval(&self) -> Duration {
        COLLECT_INTERVAL.min(self.cold.config().orphan_ttl / COLLECTS_PER_ORPHAN_TTL)
    }

    async fn step(&mut self, _: &mut SegmentPosition, _: u64) -> anyhow::Result<Step> {
        // Only segments older than this time may be deleted. `None` while none may: for example, a
        // copy of the cluster or the data of a lost node may still need them.
        let through = self.meta.borrow().segments_referenced_through(clock::now());
        if let Some(through) = through {
            let segments = self.collect_old(through).await?;
            if segments > 0 {
                tracing::info!(segments, "deleted unreferenced cold tier segments");
            }
        }
        Ok(Step::Finished)
    }
}

impl SegmentCollector {
    /// Creates the collector of a node. Its steps must run on the meta group's leader, whose `meta` is
    /// current.
    pub fn new(
        cold: Arc<ColdTier>,
        router: Arc<Router>,
        meta: MetaWatch,
        unneeded: Arc<Mutex<Unreferenced>>,
    ) -> Self {
        Self {
            cold,
            router,
            meta,
            unneeded,
        }
    }

    /// Deletes unreferenced segments, and returns their number. Their age counts until `through`, which
    /// on a standby is earlier than now. A *standby* is a read-only copy that replays another cluster's log.
    async fn collect_old(&self, through: TimestampMs) -> anyhow::Result<usize> {
        let orphan_ttl = self.cold.config().orphan_ttl;

        // A standby copies a segment before it replays the entries that refer to it. So its lag
        // does not count towards the age.
        let lag_ms = (clock::now().0 - through.0).max(0);
        let before_ms = clock::ago(orphan_ttl).0.saturating_sub(lag_ms);
        // List the segments first, then read the references. No command adds a reference to a segment that
        // is already this old, so the references cannot miss one.
        let old = self.cold.segments_before(before_ms);
        let old = old.await?;
        let needed = if old.is_empty() {
            BTreeSet::new()
        } else {
            referred_to(&self.router, Instant::now() + QUERY_TIMEOUT).await?
        };
        let unneeded: BTreeSet<SegmentId> =
            old.into_iter().filter(|id| !needed.contains(id)).collect();
        let mut deleted = 0;
        for segment in self.due(unneeded, TimestampMs(before_ms)) {
            failpoint::hit("cold.collect");
            // With `meta`, `delete` checks that no copy of the cluster may need the segment.
            self.cold.delete(segment, self.meta.clone()).await?;
            self.unneeded.lock().since.remove(&segment);
            deleted += 1;
        }
        Ok(deleted)
    }

    /// Selects the segments that have been unreferenced for long enough. A running backup may still
    /// refer to them.
    fn due(&self, unneeded: BTreeSet<SegmentId>, listed_before: TimestampMs) -> Vec<SegmentId> {
        let before = clock::ago(self.cold.config().orphan_ttl);
        let mut known = self.unneeded.lock();
        known.listed_before = listed_before;
        let since = &mut known.since;

        // A segment that is needed again, or deleted, loses its waiting time.
        since.retain(|segment, _| unneeded.contains(segment));
        let is_due = |segment: &SegmentId| {
            let since = since.entry(*segment).or_insert_with(clock::now);
            // The clock may have gone back.
            *since = clock::now().min(*since);
            *since <= before
        };
        unneeded.into_iter().filter(is_due).collect()
    }
}

/// The segments that any shard refers to.
/// Fails unless all shards answer, because a partial set would make needed segments look unused.
pub async fn referred_to(
    router: &Router,
    deadline: Instant,
) -> Result<BTreeSet<SegmentId>, Failure> {
    let mut needed = BTreeSet::new();
    for (_, shard) in shards(router, None, deadline).await? {
        needed.extend(shard.segments.into_iter().map(|(segment, _)| segment));
    }
    Ok(needed)
}

/// The content of the cold tier for each shard, with the shard's first slot. Lists the ranges
/// in `segment`.
pub async fn shards(
    router: &Router,
    segment: Option<SegmentId>,
    deadline: Instant,
) -> Result<Vec<(Slot, ColdTierAnswer)>, Failure> {
    let ask = |slots: SlotRange| async move {
        let query = query::ColdTier { slots, segment };
        Ok((slots.first, router.query(query, deadline).await??))
    };
    router.ask_range(SlotRange::ALL, deadline, ask).await
}
