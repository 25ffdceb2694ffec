//! The pass that finds the segments with deleted messages, and has their shards compact them.
//!
//! A *segment* is a file with old messages in the object store. Its index says how many messages it has,
//! and the shards say how many of them they refer to. If the numbers differ, the pass asks each shard
//! with messages in the segment, whose leader decides and does the work ([`crate::worker::compactor`]).
//! At its end the pass lets shards with many segments merge their small ones.
//!
//! The position is a segment, so it does not matter which shards have its messages, or who leads them.
//!
//! Owner of the state: the list of the running pass, and the results of earlier ones. Both only save work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_clock as clock;
use carillon_control::map::PassKind;
use carillon_core::tiers::SegmentId;
use carillon_core::{Slot, SlotRange};
use carillon_objects::MetaWatch;
use carillon_routing::query::{self, Compaction};
use carillon_routing::router::Router;
use carillon_worker::{Pass, Step};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::worker::collector::{QUERY_TIMEOUT, shards};
use crate::worker::compactor::SMALL_SEGMENTS_MIN;
use crate::worker::position::SegmentPosition;
use crate::{ColdTier, TIME_SHIFT};

/// Number of passes within `cold.compact_after`.
const PASSES_PER_PERIOD: u32 = 8;
/// A step checks one segment for each node of the cluster, but no more than this number.
const SEGMENTS_TOGETHER_MAX: usize = 64;

/// What the shards had in the cold tier when the pass asked them.
#[derive(Default)]
struct Listing {
    /// The segments that are old enough for a compaction, in order.
    old: Vec<SegmentId>,
    uses: BTreeMap<SegmentId, SegmentUses>,
    /// The slots of the shards that have enough segments for a merge.
    with_many_segments: Vec<SlotRange>,
}

#[derive(Default)]
struct SegmentUses {
    /// The number of the segment's messages that all shards together refer to.
    messages: u64,
    /// The slots of these shards.
    shards: Vec<SlotRange>,
}

/// The pass that compacts segments.
pub struct CompactSegments {
    cold: Arc<ColdTier>,
    router: Arc<Router>,
    meta: MetaWatch,
    /// It takes segments of any age, and one expired message is enough.
    is_erasure: bool,
    listing: Listing,
    left_at: SegmentPosition,
    /// The number of messages of each segment when it was last checked. While that stays, a pass does
    /// not read the segment's index again.
    checked: BTreeMap<SegmentId, u64>,
}

impl Pass for CompactSegments {
    const KIND: PassKind = PassKind::CompactSegments;
    type Position = SegmentPosition;

    fn interval(&self) -> Duration {
        let config = self.cold.config();
        (config.compact_after / PASSES_PER_PERIOD).max(config.scan_interval)
    }

    async fn step(&mut self, position: &mut SegmentPosition, _: u64) -> anyhow::Result<Step> {
        if position.needs_list(self.left_at) {
            self.listing = self.list().await?;
            let uses = &self.listing.uses;
            (self.checked).retain(|id, then| uses.get(id).is_some_and(|now| now.messages == *then));
        }
        let Listing { old, uses, .. } = &self.listing;

        let together = (self.meta.borrow().map.nodes.len()).clamp(1, SEGMENTS_TOGETHER_MAX);
        let rest = old[position.done_of(old)..].iter().copied();
        let unchecked = rest.filter(|segment| !self.checked.contains_key(segment));
        let next = Vec::from_iter(unchecked.take(together));
        if next.is_empty() {
            let crowded = self.listing.with_many_segments.iter();
            try_join_all(crowded.map(|slots| self.request(*slots, Compaction::Small))).await?;
            (self.listing, self.left_at) = Default::default();
            return Ok(Step::Finished);
        }

        let checks = next.iter().map(|id| self.check(*id, &uses[id]));
        let are_intact = try_join_all(checks).await?;
        position.has_skipped |= are_intact.contains(&false);
        // A damaged segment may be repaired, so the next pass looks at it again.
        let intact = next.iter().zip(are_intact).filter(|(_, intact)| *intact);
        (self.checked).extend(intact.map(|(id, _)| (*id, uses[id].messages)));
        position.after = next.last().copied();
        self.left_at = *position;
        // The pass needs no pause: each node compacts one segment at a time.
        Ok(Step::advanced(position.done_of(old), old.len(), 0))
    }
}

impl CompactSegments {
    /// Creates the pass. Its queries need cluster version 2, and shards that accept writes.
    pub fn new(cold: Arc<ColdTier>, router: Arc<Router>, meta: MetaWatch) -> Self {
        Self {
            cold,
            router,
            meta,
            is_erasure: false,
            listing: Listing::default(),
            left_at: SegmentPosition::default(),
            checked: BTreeMap::new(),
        }
    }

    /// Makes the pass remove all deleted messages now, as a part of the pass that finishes erasures.
    #[must_use]
    pub fn for_erasures(self) -> Self {
        Self {
            is_erasure: true,
            ..self
        }
    }

    async fn list(&self) -> anyhow::Result<Listing> {
        let (mut listing, mut last) = (Listing::default(), SlotRange::ALL.last);
        let all = shards(&self.router, None, Instant::now() + QUERY_TIMEOUT).await?;
        // A shard ends where the next one begins.
        for (first, shard) in all.into_iter().rev() {
            let slots = SlotRange { first, last };
            last = Slot(first.0.saturating_sub(1));
            if !self.is_erasure && shard.segments.len() >= SMALL_SEGMENTS_MIN {
                listing.with_many_segments.push(slots);
            }
            for (segment, messages) in shard.segments {
                let uses = listing.uses.entry(segment).or_default();
                uses.messages += messages;
                uses.shards.push(slots);
            }
        }

        // The first part of an id is the time of the segment's creation.
        let before_ms = u128::try_from(clock::ago(self.cold.config().compact_after).0).unwrap_or(0);
        let ids = listing.uses.keys().copied();
        listing.old = ids
            .filter(|id| self.is_erasure || id.0 >> TIME_SHIFT < before_ms)
            .collect();
        Ok(listing)
    }

    /// Has a segment compacted if it needs that. Returns false if it is lost or damaged.
    async fn check(&self, segment: SegmentId, uses: &SegmentUses) -> anyhow::Result<bool> {
        let index = match self.cold.index(segment).await {
            Ok(index) => index,
            // It must not stop the others. Other passes report it.
            Err(error) if error.is_loss() => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let ranges = index.conversation_ranges().iter();
        if ranges.map(|stored| stored.messages).sum::<u64>() == uses.messages {
            return Ok(true);
        }

        let compaction = Compaction::Segment {
            segment,
            messages: uses.messages,
            is_erasure: self.is_erasure,
        };
        let requests = (uses.shards.iter()).map(|slots| self.request(*slots, compaction));
        Ok(try_join_all(requests)
            .await?
            .iter()
            .all(|damaged| *damaged == 0))
    }

    /// Waits until the shards that now have these slots have done a compaction. Returns the number of damaged
    /// segments. A shard holds each query until it is done, or for a second.
    async fn request(&self, slots: SlotRange, compaction: Compaction) -> Result<u32, Failure> {
        // The same number in each query asks about the same compaction, instead of starting another.
        let request = rand::random();
        loop {
            let deadline = Instant::now() + QUERY_TIMEOUT;
            let ask = |slots| async move {
                let query = query::CompactSegments {
                    slots,
                    request,
                    compaction,
                };
                Ok(self.router.query(query, deadline).await??)
            };
            let shards = self.router.ask_range(slots, deadline, ask).await?;
            if let Some(damaged) = shards.into_iter().sum() {
                return Ok(damaged);
            }
        }
    }
}
