//! Compacts segments: rewrites those with deleted, erased or expired messages, so that the object
//! store does not keep such messages permanently. It also merges small segments, so that a quiet
//! shard does not have one file for each day.
//!
//! A *segment* is an immutable file with old messages, which shards have *offloaded* from their
//! state. Its index says how many messages of each conversation it has, and a shard knows how many
//! it still refers to. The difference was deleted, or *trimmed* by the retention. The leader of a shard
//! compacts on *request*: of the pass over all segments ([`crate::worker::compaction_pass`]), or of an
//! erasure of users, which cannot wait for `cold.compact_after`.
//!
//! To compact a segment, the node loads all referenced messages of it back into the shard's state.
//! They are offloaded again together with other old messages. Then no shard refers to the segment,
//! and it is deleted ([`crate::worker::collector`]).
//!
//! Has no state: the cold tier has the pending requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use carillon_core::CommandError;
use carillon_core::read;
use carillon_core::tiers::SegmentId;
use carillon_log::failpoint;
use carillon_routing::query::Compaction;
use carillon_worker::{LocalReplica, read_state};
use tokio::time::Instant;

use crate::ColdError;
use crate::worker::collector::{QUERY_TIMEOUT, shards};
use crate::worker::offloader::Offloader;

/// Timeout for loading one range back.
const REHYDRATE_TIMEOUT: Duration = Duration::from_secs(10);
/// A segment is compacted when one part in this many of its messages has expired.
/// More parts free the expired messages sooner, and rewrite the others more often.
const DELETED_PARTS: u64 = 4;
/// A shard's part of a segment is small below this size, in bytes.
const SMALL_BYTES: u64 = 1 << 20;
/// Number of small segments from which they are merged.
pub(super) const SMALL_SEGMENTS_MIN: usize = 16;
/// Maximum number of segments that are merged at once. Their messages are in the state meanwhile.
const SMALL_SEGMENTS_TOGETHER: usize = 32;
/// A segment is merged only if all merged ones together are this many times as large.
const MERGE_GROWTH_MIN: u64 = 8;

/// Leaves out the segments that are much larger than the others. Otherwise each merge would copy the
/// result of the last one, and so all old messages of a quiet shard.
fn retain_similar(by_bytes: &mut Vec<(u64, SegmentId)>) {
    by_bytes.sort_unstable();
    let mut sum: u64 = by_bytes.iter().map(|(bytes, _)| bytes).sum();
    while let Some((bytes, _)) = by_bytes.pop_if(|(bytes, _)| *bytes * MERGE_GROWTH_MIN > sum) {
        sum -= bytes;
    }
}

/// Whether the error says that a segment is damaged, so that a retry would fail, too.
fn is_damage(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(ColdError::is_loss)
        || matches!(error.downcast_ref(), Some(CommandError::SegmentLost { .. }))
}

impl Offloader {
    /// Does a requested compaction. Returns the number of damaged segments that could not be compacted, or
    /// `None` if another segment needs a retry.
    ///
    /// # Errors
    /// When the object store does not answer, or rejects a write.
    pub(super) async fn compact(
        &self,
        replica: &Arc<dyn LocalReplica>,
        compaction: Compaction,
    ) -> anyhow::Result<Option<u32>> {
        // Each segment comes with the number of its messages that all shards refer to.
        let (segments, is_erasure) = match compaction {
            Compaction::Segment {
                segment,
                messages,
                is_erasure,
            } => (BTreeMap::from([(segment, messages)]), is_erasure),
            Compaction::All => (self.segments_of(replica).await?, true),
            Compaction::Small => return self.merge_small_segments(replica).await.map(|()| Some(0)),
        };

        // One after the other, since their messages are in the state meanwhile.
        let (shard, mut damaged, mut is_complete) = (replica.shard().0, 0, true);
        for (segment, messages) in segments {
            if !replica.is_active() {
                return Ok(None);
            }
            let rehydrated = match self.is_due(replica, segment, messages, is_erasure).await {
                Ok(false) => continue,
                Ok(true) => self.rehydrate_segment(replica, segment).await,
                // A damaged segment must not stop the others. An outage of the store ends the work.
                Err(error @ ColdError::Damaged { .. }) => Err(error.into()),
                Err(error) => return Err(error.into()),
            };

            match rehydrated {
                Ok(ranges) => {
                    // Loading back has made the offload timers of these conversations due. So
                    // `offload_shard` writes the messages to a new segment at once.
                    tracing::info!(shard, %segment, ranges = ranges, "rewriting offloaded messages without deleted ones");
                    self.offload_shard(replica).await?;
                }
                Err(error) => {
                    if is_damage(&error) {
                        damaged += 1;
                    } else {
                        is_complete = false;
                    }
                    let error = format!("{error:#}");
                    tracing::warn!(shard, %segment, error, "cannot compact cold tier segment; it keeps deleted messages");
                }
            }
        }
        Ok(is_complete.then_some(damaged))
    }

    /// The segments of a shard, each with the number of its messages that all shards refer to. After a
    /// split, shards share segments.
    async fn segments_of(
        &self,
        replica: &Arc<dyn LocalReplica>,
    ) -> anyhow::Result<BTreeMap<SegmentId, u64>> {
        let reader = replica.reader().clone();
        let uses = read_state(move || read::segment_uses(&reader, reader.slots())).await?;
        let mut segments = BTreeMap::from_iter(uses.into_keys().map(|segment| (segment, 0)));
        if !segments.is_empty() {
            let all = shards(&self.context.router, None, Instant::now() + QUERY_TIMEOUT).await?;
            for (segment, messages) in all.into_iter().flat_map(|(_, shard)| shard.segments) {
                segments.entry(segment).and_modify(|sum| *sum += messages);
            }
        }
        Ok(segments)
    }

    /// Rewrites the shard's small segments together, if there are many of similar size.
    async fn merge_small_segments(&self, replica: &Arc<dyn LocalReplica>) -> anyhow::Result<()> {
        let reader = replica.reader().clone();
        let uses = read_state(move || read::segment_uses(&reader, reader.slots())).await?;
        let by_bytes = uses
            .into_iter()
            .map(|(segment, used)| (used.bytes, segment));
        let mut small = Vec::from_iter(by_bytes.filter(|(bytes, _)| *bytes < SMALL_BYTES));
        retain_similar(&mut small);
        if small.len() < SMALL_SEGMENTS_MIN {
            return Ok(());
        }

        let shard = replica.shard().0;
        for together in small.chunks(SMALL_SEGMENTS_TOGETHER) {
            for (_, segment) in together {
                // Merging only saves files, so a segment that fails is left for a later pass.
                if let Err(error) = self.rehydrate_segment(replica, *segment).await {
                    let error = format!("{error:#}");
                    tracing::warn!(shard, %segment, error, "cannot merge small cold tier segment");
                }
            }
            let segments = together.len();
            tracing::info!(shard, segments, "merging small cold tier segments");
            self.offload_shard(replica).await?;
        }
        Ok(())
    }

    /// Whether a segment has deleted messages. Except for an erasure, expired messages count only if
    /// there are many, since some expire every day.
    ///
    /// `of_all_shards` is the number of the segment's messages that all shards together refer to. It may be
    /// outdated, and is then too large.
    async fn is_due(
        &self,
        replica: &Arc<dyn LocalReplica>,
        segment: SegmentId,
        of_all_shards: u64,
        is_erasure: bool,
    ) -> Result<bool, ColdError> {
        let index = self.cold.index(segment).await?;
        let reader = replica.reader().clone();
        let scan = move || {
            let all = index.conversation_ranges().iter();
            let in_file: u64 = all.clone().map(|stored| stored.messages).sum();
            if in_file == of_all_shards {
                return false;
            }

            let (slots, mut written, mut kept) = (reader.slots(), 0, 0);
            for stored in all.filter(|stored| slots.contains(stored.conversation.slot())) {
                let conversation = &stored.conversation;
                let range = (stored.first, stored.last);
                let has = read::offloaded_to(&reader, conversation, range, segment);
                let has: u64 = has.iter().map(|(_, messages)| messages).sum();
                let is_trimmed = read::trimmed_through(&reader, conversation) >= stored.first;
                // Without trimming, a missing message was deleted, and one is enough. Trimmed
                // messages count only towards the share below. But for an erasure one is enough,
                // too: it may be that of an erased user.
                if has < stored.messages && (is_erasure || !is_trimmed) {
                    return true;
                }
                written += stored.messages;
                kept += has;
            }

            // After a split, this shard must not keep a file that has deleted messages of another.
            // It has some if the other shards refer to fewer messages than the file has of them.
            let others_lack_some = of_all_shards.saturating_sub(kept) < in_file - written;
            others_lack_some || written.saturating_sub(kept) * DELETED_PARTS >= written.max(1)
        };
        let result = read_state(scan).await;
        result.map_err(|error| ColdError::Store {
            segment,
            why: error.to_string(),
        })
    }

    /// Loads all messages of a shard in a segment back into its state. Returns the number of
    /// ranges. A *range* has consecutive messages of one conversation, keyed by the last one.
    async fn rehydrate_segment(
        &self,
        replica: &Arc<dyn LocalReplica>,
        segment: SegmentId,
    ) -> anyhow::Result<usize> {
        let reader = replica.reader().clone();
        let index = self.cold.index(segment).await?;
        let find = move || {
            let (all, mut ranges) = (index.conversation_ranges().iter(), Vec::new());
            for stored in all.filter(|stored| reader.slots().contains(stored.conversation.slot())) {
                let of = &stored.conversation;
                let has = read::offloaded_to(&reader, of, (stored.first, stored.last), segment);
                ranges.extend(has.into_iter().map(|(last, _)| (of.clone(), last)));
            }
            ranges
        };
        let ranges = read_state(find).await?;
        for (of, last) in &ranges {
            let deadline = Instant::now() + REHYDRATE_TIMEOUT;
            let back = self.context.router.rehydrate(of, *last, deadline);
            back.await?.with_context(|| {
                let last = last.0;
                format!("cannot read messages through {last} of {of} from the cold tier")
            })?;
            failpoint::hit("cold.rehydrated");
        }
        Ok(ranges.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_segments_stay_few_and_are_copied_at_most_three_times() {
        const DAYS: u64 = 1_000;
        let (mut all, mut copied) = (Vec::new(), 0);
        for day in 0..DAYS {
            let id = SegmentId(day.into());
            all.push((1, id));
            let mut merged = all.clone();
            retain_similar(&mut merged);
            if merged.len() >= SMALL_SEGMENTS_MIN {
                let bytes: u64 = merged.iter().map(|(bytes, _)| bytes).sum();
                all.retain(|segment| !merged.contains(segment));
                all.push((bytes, id));
                copied += bytes;
            }
            assert!(all.len() <= 2 * SMALL_SEGMENTS_MIN, "{all:?}");
        }
        assert!(copied <= 3 * DAYS, "{copied}");
    }

    #[test]
    fn store_outage_is_not_damage() {
        let (segment, why) = (SegmentId(1), String::new);
        let lost = anyhow::Error::from(CommandError::SegmentLost { segment });
        assert!(is_damage(&lost.context("cannot read messages")));
        let damaged = ColdError::Damaged {
            segment,
            at: 0,
            why: why(),
        };
        assert!(is_damage(&damaged.into()));
        let outage = ColdError::Store {
            segment,
            why: why(),
        };
        assert!(!is_damage(&outage.into()));
    }
}
