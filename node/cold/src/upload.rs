//! Moves messages from the state of a shard to segments in the object store. That is called *offloading*.
//!
//! [`ColdTier::upload_and_offload`] uploads a segment, reads it back, and then removes the ranges
//! from the state, each with its own command. A *range* is a run of consecutive messages of one conversation.
//! After any failure, each message is either in the state or in the segment that the state names. Messages
//! that changed meanwhile stay in the state.
//!
//! Invariant: no command offloads messages to a segment that may already be deleted. The collector deletes
//! only segments older than `cold.orphan_ttl`, and commands are sent only while a segment is much younger.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use carillon_clock as clock;
use carillon_cold_format::{Index, Part, Writer};
use carillon_config::ColdConfig;
use carillon_core::command::Offload;
use carillon_core::read::{self, OffloadCriteria};
use carillon_core::tiers::{MESSAGE_RANGE_ENTRIES_MIN, MessageRange, SegmentId, SegmentLocation};
use carillon_core::{ConversationId, Seq};
use carillon_log::failpoint;
use carillon_objects::UPLOAD_BYTES_PER_S;
use carillon_routing::router::Router;
use carillon_store::ShardReader;
use carillon_worker::read_state;
use futures_util::StreamExt as _;
use object_store::{ObjectStoreExt as _, PutMode, PutOptions, PutPayload};
use tokio::time::{Instant, sleep};

use crate::{ColdTier, TIME_SHIFT};

/// Approximate size of the values in one segment, which is in memory while it is built.
pub const SEGMENT_BYTES: usize = 32 << 20;
/// Maximum number of ranges that are offloaded at the same time.
const OFFLOADS_CONCURRENT_MAX: usize = 8;
/// Timeout for offloading one range.
pub(crate) const OFFLOAD_LIMIT: Duration = Duration::from_secs(10);
/// Messages are offloaded to a segment only while it is younger than `cold.orphan_ttl` divided by
/// this. The rest of that time is the margin for commands in flight, and for clocks that differ.
const REFERRED_TO_WITHIN_PARTS: u32 = 4;

/// The messages for one segment, by conversation.
pub type GatheredRanges = BTreeMap<ConversationId, Vec<MessageRange>>;

/// A range with its location in a segment.
struct UploadedRange {
    conversation: ConversationId,
    range: MessageRange,
    place: SegmentLocation,
}

impl ColdTier {
    /// Offloads the messages of one conversation at the minimum age, regardless of the configured
    /// age. Returns the number of offloaded messages. With `webhooks_enabled`, entries stay until
    /// their events are sent.
    ///
    /// # Errors
    /// When the object store rejects the upload, or the shard accepts no range of a segment.
    pub async fn offload(
        &self,
        reader: &ShardReader,
        conversation: &ConversationId,
        webhooks_enabled: bool,
        router: &Router,
    ) -> anyhow::Result<u64> {
        let which = OffloadCriteria {
            // A retried send is recognized only while its message is in the state, so recent
            // messages stay. The argument is the inbox's lifetime, `clients.inbox_ttl`, which is a
            // second minimum for the configured age. Zero leaves it out.
            before: clock::ago(ColdConfig::offload_after_min(Duration::ZERO)),
            hot_entries_min: self.config.hot_entries_min,
            range_entries_min: MESSAGE_RANGE_ENTRIES_MIN,
            webhooks_enabled,
        };

        let (mut offloaded, mut after) = (0, Seq(0));
        loop {
            // Each pass builds one segment. The lock keeps only one in memory on this node.
            let upload_lock = self.upload_lock.lock().await;
            let (scan, of) = (reader.clone(), conversation.clone());
            let gather = move || {
                let (mut ranges, mut bytes) = (Vec::new(), 0);
                while bytes < SEGMENT_BYTES
                    && let Some(range) = read::next_offloadable(&scan, &of, after, &which)
                {
                    after = range.last;
                    bytes += range.bytes();
                    ranges.push(range);
                }
                (ranges, after)
            };
            let (ranges, through) = read_state(gather).await?;
            if ranges.is_empty() {
                return Ok(offloaded);
            }

            let due: u64 = ranges.iter().map(messages_of).sum();
            let gathered = BTreeMap::from([(conversation.clone(), ranges)]);
            let moved = self.upload_and_offload(reader, gathered, router).await?;
            // The shard may reject all commands, for example if the followers' disks are full. That
            // must be an error, because a count of 0 would say that nothing is due.
            ensure!(
                moved > 0 || due == 0,
                "the shard has accepted none of the ranges"
            );

            offloaded += moved;
            drop(upload_lock);
            after = through;
        }
    }

    /// Uploads a segment with the collected messages, and offloads them. Returns the number of
    /// offloaded messages. The caller holds `upload_lock`, from before it collects the messages.
    ///
    /// If no range is offloaded, the segment stays without references, and the collector deletes it.
    ///
    /// # Errors
    /// When the object store rejects the upload, or returns other data than was uploaded.
    #[expect(clippy::disallowed_methods, reason = "a jump only restarts the upload")]
    pub async fn upload_and_offload(
        &self,
        reader: &ShardReader,
        gathered: GatheredRanges,
        router: &Router,
    ) -> anyhow::Result<u64> {
        let (began, wall) = (Instant::now(), SystemTime::now());

        // The id is the time followed by random bits, so it is unique, and tells the segment's age.
        let random = rand::random::<u128>() >> (u128::BITS - TIME_SHIFT);
        let segment = SegmentId((clock::now().0 as u128) << TIME_SHIFT | random);
        let written = tokio::task::spawn_blocking(move || build_segment(segment, gathered)).await?;
        let (bytes, index, uploaded) = written?;

        let length = bytes.len() as u64;
        self.upload_and_verify(segment, bytes, index).await?;

        // If this node was suspended since, the segment may be deleted soon. The monotonic clock may stop
        // during a suspension, so the wall clock counts, too.
        let is_young = || {
            let age = wall.elapsed().unwrap_or(Duration::MAX).max(began.elapsed());
            age < self.config.orphan_ttl / REFERRED_TO_WITHIN_PARTS
        };
        let offloads = uploaded.into_iter().map(async |uploaded| {
            if !is_young() {
                return 0;
            }
            offload_range(reader, router, uploaded).await
        });
        let offloads =
            futures_util::stream::iter(offloads).buffer_unordered(OFFLOADS_CONCURRENT_MAX);
        let offloaded = offloads
            .fold(0, async |sum, offloaded| sum + offloaded)
            .await;
        self.metrics.offloaded.inc_by(offloaded);
        tracing::info!(%segment, bytes = length, messages = offloaded, "offloaded messages to the cold tier");

        // Sleep, so that the uploads of this node stay within their average rate.
        let pace = length as f64 / UPLOAD_BYTES_PER_S as f64;
        sleep(Duration::from_secs_f64(pace).saturating_sub(began.elapsed())).await;
        Ok(offloaded)
    }

    /// Uploads a new segment, and checks the stored copy. Soon it is the only copy of its messages.
    async fn upload_and_verify(
        &self,
        segment: SegmentId,
        bytes: Bytes,
        index: Index,
    ) -> anyhow::Result<()> {
        let path = self.writable_path(segment)?;
        let length = bytes.len() as u64;
        // A segment never changes, because the state has offsets into it.
        let once = PutOptions::from(PutMode::Create);
        failpoint::hit("cold.upload");
        self.store
            .put_opts(&path, PutPayload::from_bytes(bytes), once)
            .await
            .with_context(|| format!("cannot write {path}"))?;
        failpoint::hit("cold.uploaded");

        let stored = self.store.get(&path).await?.bytes().await;
        let stored = stored.with_context(|| format!("cannot read {path} back"))?;
        let check = move || verify(&stored, &index);
        tokio::task::spawn_blocking(check)
            .await?
            .with_context(|| format!("{path} differs from the uploaded data"))?;
        self.metrics.uploaded_bytes.inc_by(length);
        failpoint::hit("cold.verified");
        Ok(())
    }
}

/// Removes an uploaded range from the state. Returns the number of its messages, or 0 if it stays there.
async fn offload_range(reader: &ShardReader, router: &Router, uploaded: UploadedRange) -> u64 {
    let UploadedRange {
        conversation,
        range,
        place,
    } = uploaded;
    let command = Offload {
        conversation: conversation.clone(),
        first: range.first,
        last: range.last,
        // The shard rejects the command if the messages have changed since they were copied.
        checksum: range.checksum(),
        location: place.clone(),
    };
    let deadline = Instant::now() + OFFLOAD_LIMIT;
    // The next scan finds ranges that could not be offloaded.
    let _ = router.command(&command, deadline).await;
    failpoint::hit("cold.offloaded");

    // The state tells whether the command took effect, even if its reply was lost.
    let (reader, first) = (reader.clone(), range.first);
    let find = move || read::offloaded_range_at(&reader, &conversation, first);
    let now = read_state(find).await.ok().flatten();
    if now.is_some_and(|now| now.location == place) {
        messages_of(&range)
    } else {
        0
    }
}

/// Part 0 is a message. The other parts are its contents before edits, and do not count.
fn messages_of(range: &MessageRange) -> u64 {
    let messages = range.values.iter().filter(|value| value.part == 0);
    messages.count() as u64
}

/// Builds the segment, and returns it with the location of each range.
fn build_segment(
    segment: SegmentId,
    gathered: GatheredRanges,
) -> anyhow::Result<(Bytes, Index, Vec<UploadedRange>)> {
    let (mut writer, mut bytes) = (Writer::default(), BytesMut::new());
    let mut parts = Vec::new();
    for (conversation, ranges) in gathered {
        for range in ranges {
            // Keep a range in one block if it fits, so that a read of it fetches few bytes.
            if writer.block_bytes() + range.bytes() > carillon_cold_format::BLOCK_BYTES {
                writer.end_block();
            }
            let first = writer.block();
            let mut last = first;
            for value in &range.values {
                // Ask before the push, which may end the block.
                last = writer.block();
                let part = match value.part {
                    0 => Part::Message,
                    edit => Part::Edit(edit),
                };
                writer.push(&conversation, value.seq, part, &value.value)?;
            }
            parts.push((conversation.clone(), range, first..=last));
            bytes.extend(writer.take());
        }
    }

    // Only the finished index has the offsets and sizes of the blocks.
    let (rest, index) = writer.end();
    bytes.extend(rest);
    let uploaded = parts.into_iter().map(|(conversation, range, blocks)| {
        let blocks = &index.blocks()[blocks];
        let place = SegmentLocation {
            segment,
            at: blocks.first().map_or(0, |block| block.at),
            blocks: blocks.iter().map(|block| block.size).collect(),
        };
        UploadedRange {
            conversation,
            range,
            place,
        }
    });
    let uploaded = uploaded.collect();
    Ok((bytes.freeze(), index, uploaded))
}

/// Checks that a stored segment is valid and has the expected index.
fn verify(stored: &[u8], index: &Index) -> anyhow::Result<()> {
    let found = carillon_cold_format::check(stored)?;
    ensure!(found == *index, "the index differs");
    Ok(())
}
