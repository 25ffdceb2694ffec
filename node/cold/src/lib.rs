//! The cold tier: old messages in segments in an object store.
//!
//! A *segment* is an immutable file of compressed *blocks*. To *offload* is to move a *range*,
//! consecutive messages of one conversation, from a shard's state to a segment. The state then
//! keeps only the location and the checksums of its blocks, so a read needs one request and no
//! index.
//!
//! The replicated state of a shard lists its blocks in the cold tier (`carillon_core::tiers`).
//! This crate reads blocks for clients that request old messages, and writes segments
//! ([`upload`]). The [`worker`] selects the messages to offload, compacts segments
//! ([`CompactionRequests`]), checks them ([`lost`]), and deletes unreferenced ones.
//!
//! Owner of the state: the block caches, in memory and on disk ([`block_cache`]). Invariants: a
//! segment is written once, under a unique name; bytes with a wrong checksum are an error and never
//! a message; a slow or unavailable object store delays only requests for old messages.

mod block_cache;
mod compaction_requests;
mod lost;
mod segments;
pub mod upload;
pub mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use carillon_cold_format::{Block, Part};
use carillon_config::ColdConfig;
use carillon_core::records::{EditRecord, MessageRecord, Record as _};
use carillon_core::tiers::{MessageRangeValue, OffloadedRange, SegmentId, SegmentLocation};
use carillon_metrics::{Counter, Registry, metrics};
use carillon_objects as objects;
use carillon_routing::identity::Identity;
use carillon_telemetry::failure_streak::FailureStreak;
use futures_util::{StreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tokio::time::timeout;

use crate::block_cache::DiskBlockCache;
pub use crate::compaction_requests::CompactionRequests;
use crate::lost::LostSegments;

/// A segment id is the creation time in milliseconds since 1970, followed by this many random bits.
/// So segment names sort by creation time.
pub const TIME_SHIFT: u32 = 80;
/// The directory for segments in the store. It has a subdirectory for each cluster.
const SEGMENTS: &str = "segments";
/// Timeout for reading blocks, including the retries of the client library.
const READ_LIMIT: Duration = Duration::from_secs(4);
/// Maximum number of concurrent reads for one query.
const READS_CONCURRENT_MAX: usize = 32;
/// The directory of the disk cache.
const DISK_CACHE: &str = "cold-cache";
/// Initial capacity of the memory cache, in blocks.
const BLOCKS_EXPECTED: usize = 1_000;

/// The error of a node whose store is *foreign*: it is not the store in which the cluster keeps its segments.
const FOREIGN: &str = "the cluster does not keep its segments in the cold.store of this node; see `carillon admin status`";

/// Why old messages could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ColdError {
    /// The object store failed, or did not answer in time.
    #[error("cannot read segment {segment} from the object store: {why}")]
    Store {
        /// The segment.
        segment: SegmentId,
        /// The cause.
        why: String,
    },
    /// The segment is missing, or is not what was written.
    #[error("segment {segment} is damaged at byte {at}: {why}")]
    Damaged {
        /// The segment.
        segment: SegmentId,
        /// The offset in the segment.
        at: u64,
        /// The failed check.
        why: String,
    },
    /// The node has not joined a cluster, so it has no directory for segments.
    #[error("this node does not belong to a cluster yet, so it has no cold tier")]
    NoCluster,
}

impl ColdError {
    /// Whether the data is gone, so that another attempt would fail, too.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }
}

metrics! {
    struct Metrics {
        blocks_read: Counter = ("cold_blocks_read", "Blocks read from the object store");
        read_failures: Counter = ("cold_read_failures",
            "Blocks that could not be read from the object store, or not in time");
        damaged: Counter = ("cold_blocks_damaged",
            "Blocks from the object store that failed their checksum");
        uploaded_bytes: Counter = ("cold_uploaded_bytes",
            "Segments uploaded to the object store, in bytes");
        offloaded: Counter = ("cold_messages_offloaded",
            "Messages offloaded to the cold tier from shards whose leader is on this node");
        upload_failures: Counter = ("cold_upload_failures",
            "Segments that could not be uploaded or verified");
        deleted: Counter = ("cold_segments_deleted",
            "Segments deleted because no shard refers to them");
    }
}

/// Consecutive blocks: the segment, the offset of the first one, and their number.
type BlocksKey = (SegmentId, u64, usize);

/// Gives cached blocks their weight: their uncompressed size.
#[derive(Clone)]
struct BlockWeighter;

impl Weighter<BlocksKey, Arc<[Block]>> for BlockWeighter {
    fn weight(&self, _: &BlocksKey, blocks: &Arc<[Block]>) -> u64 {
        blocks
            .iter()
            .map(|block| block.content_bytes() as u64)
            .sum()
    }
}

/// Decodes the blocks of a location from its bytes.
fn blocks_of(
    place: &SegmentLocation,
    bytes: &[u8],
) -> Result<Arc<[Block]>, carillon_cold_format::SegmentError> {
    let mut rest = bytes;
    let blocks = place.blocks.iter().map(|size| {
        // Missing bytes must not cause a panic. `Block::read` rejects the short block.
        let length = (size.bytes as usize).min(rest.len());
        let (stored, after) = rest.split_at(length);
        rest = after;
        Block::read(stored, size)
    });
    blocks.collect()
}

/// The cold tier: old messages as segments in an object store.
pub struct ColdTier {
    config: ColdConfig,
    /// Minimum age of offloaded messages. It is at least the lifetime of inbox entries, so a
    /// device that catches up needs no cold read.
    offload_after_min: Duration,
    store: Arc<dyn ObjectStore>,
    /// The prefix of all paths.
    prefix: Path,
    /// The cluster of this node. Each cluster needs its own directory, because it deletes
    /// unreferenced segments there.
    identity: Arc<Identity>,
    blocks: Cache<BlocksKey, Arc<[Block]>, BlockWeighter>,
    /// The disk cache, unless it is disabled.
    disk_cache: Option<Arc<DiskBlockCache>>,
    metrics: Metrics,
    /// Limits the offloader to one segment in memory at a time.
    upload_lock: tokio::sync::Mutex<()>,
    compaction_requests: CompactionRequests,
    lost: LostSegments,
    /// The recent failures of reads and of uploads, for the status of the cluster.
    reads: FailureStreak,
    uploads: FailureStreak,
    /// See [`Self::set_foreign`].
    is_foreign: AtomicBool,
    /// Objects by which the cluster detects a running copy of its disks, which may still need a
    /// segment. Each deletion checks them.
    markers: Arc<objects::Markers>,
}

impl ColdTier {
    /// Opens the configured store and the disk cache.
    ///
    /// # Errors
    /// When the cache directory cannot be used, or an environment variable is invalid.
    pub fn open(
        config: &ColdConfig,
        data_dir: &std::path::Path,
        inbox_ttl: Duration,
        identity: Arc<Identity>,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let config = config.clone();
        let (store, prefix) = objects::open(&config.store, &[objects::COLD_VARIABLES])?;
        Ok(Arc::new(Self {
            offload_after_min: ColdConfig::offload_after_min(inbox_ttl),
            markers: objects::Markers::new(store.clone(), &prefix.clone().join(SEGMENTS)),
            store,
            prefix,
            identity,
            blocks: Cache::with_weighter(BLOCKS_EXPECTED, config.cache_bytes, BlockWeighter),
            disk_cache: match config.disk_cache_bytes {
                0 => None,
                bytes_max => Some(DiskBlockCache::open(&data_dir.join(DISK_CACHE), bytes_max)?),
            },
            metrics: Metrics::register(registry),
            upload_lock: tokio::sync::Mutex::default(),
            compaction_requests: CompactionRequests::default(),
            lost: LostSegments::default(),
            reads: FailureStreak::default(),
            uploads: FailureStreak::default(),
            is_foreign: AtomicBool::new(false),
            config,
        }))
    }

    /// Says whether the store may be another one than the cluster's. The node then only reads there,
    /// and a missing segment is no loss.
    pub fn set_foreign(&self, is_foreign: bool) {
        self.is_foreign.store(is_foreign, Ordering::Relaxed);
    }

    fn is_foreign(&self) -> bool {
        self.is_foreign.load(Ordering::Relaxed)
    }

    /// The path of a segment that the node writes or deletes.
    fn writable_path(&self, segment: SegmentId) -> anyhow::Result<Path> {
        anyhow::ensure!(!self.is_foreign(), FOREIGN);
        Ok(self.path(segment)?)
    }

    /// Empties the disk cache, which may have blocks with erased messages. Blocks the thread.
    ///
    /// # Errors
    /// When a file cannot be deleted.
    pub fn clear_disk_cache(&self) -> std::io::Result<()> {
        self.disk_cache
            .as_ref()
            .map_or(Ok(()), |cache| cache.clear())
    }

    /// The directory of this cluster's segments.
    fn folder(&self) -> Result<Path, ColdError> {
        let cluster = self.identity.cluster_id().ok_or(ColdError::NoCluster)?;
        let own = [SEGMENTS.into(), cluster.into()];
        Ok(self.prefix.parts().chain(own).collect())
    }

    fn path(&self, segment: SegmentId) -> Result<Path, ColdError> {
        let folder = self.folder()?;
        let name = segment.to_string();
        Ok(folder.parts().chain([name.into()]).collect())
    }

    /// Whether the store has a segment with this size.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn has(&self, segment: SegmentId, bytes: u64) -> anyhow::Result<bool> {
        match self.store.head(&self.path(segment)?).await {
            Ok(file) => Ok(file.size == bytes),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a segment from a backup to the store.
    ///
    /// # Errors
    /// When the segment is damaged, or the store rejects the write.
    pub async fn put(&self, segment: SegmentId, bytes: ::bytes::Bytes) -> anyhow::Result<()> {
        let path = self.writable_path(segment)?;
        let check = bytes.clone();
        let checked = tokio::task::spawn_blocking(move || carillon_cold_format::check(&check));
        let checked = checked.await?;
        checked.with_context(|| format!("segment {segment} of the backup is damaged"))?;
        let written = self.store.put(&path, bytes.into()).await;
        written.with_context(|| format!("cannot write {path}"))?;
        self.lost.remove(segment);
        Ok(())
    }

    /// Reads ranges with all their messages, in their order. One may fail without the others.
    pub async fn read(
        &self,
        ranges: Vec<OffloadedRange>,
    ) -> Vec<(OffloadedRange, Result<Vec<MessageRangeValue>, ColdError>)> {
        let reads = ranges.into_iter().map(async |range| {
            let values = self.read_range(&range).await;
            (range, values)
        });
        let reads = stream::iter(reads).buffered(READS_CONCURRENT_MAX);
        reads.collect().await
    }

    /// Reads a range with all its messages.
    ///
    /// # Errors
    /// [`ColdError`].
    pub async fn read_range(
        &self,
        range: &OffloadedRange,
    ) -> Result<Vec<MessageRangeValue>, ColdError> {
        let place = &range.location;
        let key = (place.segment, place.at, place.blocks.len());
        // Concurrent reads of the same blocks share one request.
        let blocks = self.blocks.get_or_insert_async(&key, self.fetch(place));
        let mut values = Vec::new();
        for block in blocks.await?.iter() {
            let entries = block.entries(&range.conversation, range.first, range.last);
            let entries = entries.map_err(|why| self.damaged(place, &why))?;
            values.extend(entries.into_iter().map(|entry| MessageRangeValue {
                seq: entry.seq,
                part: match entry.part {
                    Part::Message => 0,
                    Part::Edit(edit) => edit,
                },
                value: entry.value,
            }));
        }

        // Decode each value once as a test. The caller may put it back into the state, where a
        // value that cannot be decoded would end the process. Part 0 is the message, and the others
        // are its contents before edits.
        for value in &values {
            let decoded = match value.part {
                0 => MessageRecord::decode(&value.value).map(drop),
                _ => EditRecord::decode(&value.value).map(drop),
            };
            decoded.map_err(|why| self.damaged(place, &why))?;
        }
        Ok(values)
    }

    /// Reads blocks from the disk cache, or else from the object store.
    async fn fetch(&self, place: &SegmentLocation) -> Result<Arc<[Block]>, ColdError> {
        let key = (place.segment, place.at, place.blocks.len());
        if let Some(disk_cache) = &self.disk_cache
            && let Some(bytes) = disk_cache.read(&key).await
        {
            match blocks_of(place, &bytes) {
                Ok(blocks) => return Ok(blocks),
                // A crash may have damaged the file. The object store has the blocks.
                Err(_) => disk_cache.remove(&key),
            }
        }

        // Taken before the read. If an erasure clears the cache meanwhile, `insert` drops these
        // bytes, which may have erased messages.
        let generation = self.disk_cache.as_ref().map_or(0, |disk| disk.generation());
        let range = place.at..place.at + place.bytes();
        let path = self.path(place.segment)?;
        let read = timeout(READ_LIMIT, self.store.get_range(&path, range)).await;
        let why = match read {
            Ok(Ok(bytes)) => {
                // The store has answered, so its streak of failures ends, even if the bytes are
                // damaged.
                self.reads.end();
                self.metrics.blocks_read.inc_by(place.blocks.len() as u64);
                let blocks = blocks_of(place, &bytes).map_err(|why| self.damaged(place, &why))?;
                if let Some(disk_cache) = &self.disk_cache {
                    disk_cache.insert(key, bytes, generation);
                }
                return Ok(blocks);
            }
            Ok(Err(error)) => {
                // Stores have no common error for a file that ends before the range. So ask for its size, to
                // tell a loss from an outage.
                let end = place.at + place.bytes();
                match timeout(READ_LIMIT, self.store.head(&path)).await {
                    Ok(Err(object_store::Error::NotFound { .. })) => {
                        return Err(self.record_loss(self.missing(place.segment).await));
                    }
                    Ok(Ok(file)) if file.size < end => {
                        return Err(self.damaged(place, &"the file is too short"));
                    }
                    _ => error.to_string(),
                }
            }
            Err(_) => format!("no answer within {READ_LIMIT:?}"),
        };

        self.metrics.read_failures.inc();
        self.reads.failed(&why);
        tracing::warn!(segment = %place.segment, error = why, "cannot read from the cold tier");
        Err(ColdError::Store {
            segment: place.segment,
            why,
        })
    }

    /// Counts and remembers a damaged segment, and returns the error.
    fn damaged(&self, place: &SegmentLocation, why: &dyn std::fmt::Display) -> ColdError {
        self.metrics.damaged.inc();
        self.record_loss(ColdError::Damaged {
            segment: place.segment,
            at: place.at,
            why: why.to_string(),
        })
    }
}
