//! Copies snapshots of shards, and the cold tier segments that they refer to, to a backup store.
//!
//! The keys and values of a shard are cut into *chunks* of a few megabytes. For each chunk, one of three
//! cases applies:
//!
//! 1. The store has a file with the same content. The backup refers to that file.
//! 2. The previous backup, the *base*, has a similar chunk. The backup stores only the difference, a *delta*.
//! 3. Otherwise the backup stores the whole chunk.
//!
//! Segments never change, so each is copied at most once. A segment that the cold tier has lost does not
//! stop the backup: the backup lists it as lost. Last, the copier writes the shard's [`Part`], which lists
//! its chunks and segments.
//!
//! Owner of the state: [`Copier`], which has the progress, and the names of the existing files.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_backup_format::{
    Chunk, ChunkLocation, Delta, FORMAT, Part, Segment, ShardLogPosition, StateCutter, hash_of,
};
use carillon_clock::ago;
use carillon_cold::ColdTier;
use carillon_core::keys::SlotKeys;
use carillon_core::read;
use carillon_core::records::ERASURE_SLOT;
use carillon_core::tiers::SegmentId;
use carillon_log::failpoint;
use carillon_proto::internal::{BackupCopy, BackupProgress};
use carillon_store::{ShardSnapshot, StoreError, contain};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;

use crate::verifier::files_of;
use crate::{BackupStore, LOG, SEGMENTS, STATE};

/// Maximum number of chunks that wait to be copied, each of a few megabytes.
const CHUNKS_AHEAD: usize = 1;
/// Maximum number of files that are copied at the same time.
const COPIES_CONCURRENT_MAX: usize = 2;
/// Stored bytes of deltas beyond which a chunk gets no more. A reader has them all in memory.
const DELTAS_BYTES_MAX: u64 = 4 << 20;

/// Existing files by name, each with the name of the backup that has it, and its size in bytes.
/// The name of a chunk or a delta is the hash of its content, so equal names mean equal contents.
type KnownFiles = HashMap<String, (String, u64)>;

/// Where a [`Copier`] writes, and where it gets the segments.
pub(super) struct Source {
    /// The target store.
    pub backup_store: BackupStore,
    /// The id of the cluster.
    pub cluster: String,
    pub segments: SegmentSource,
}

/// Where the segments come from that the target store does not have.
pub(super) enum SegmentSource {
    /// The cold tier of this node, if it has one.
    ColdTier(Option<Arc<ColdTier>>),
    /// Nowhere: the state is replayed from the log archive, which had all that were not lost.
    None,
}

/// The files in the backup store that a new backup can use, so that it need not copy them again.
#[derive(Default)]
struct ExistingFiles {
    /// Whole chunks and deltas.
    chunks: KnownFiles,
    segments: KnownFiles,
    /// The hashes of the base's segments, by name.
    segment_hashes: HashMap<String, String>,
    /// The base's chunks that may get a delta, in key order.
    previous: Vec<ChunkLocation>,
}

impl ExistingFiles {
    /// Looks for files in the base, in an interrupted attempt with the same name, and in the log archive.
    async fn find(
        store: &BackupStore,
        cluster: &str,
        command: &BackupCopy,
        snapshots: &[ShardSnapshot],
    ) -> anyhow::Result<Self> {
        let mut existing = Self::default();
        // The first backup of a cluster has no base.
        if !command.base.is_empty() {
            existing
                .add_base(store, cluster, command, snapshots)
                .await?;
        }

        for (owner, kind) in [
            (command.name.as_str(), STATE),
            (&command.name, SEGMENTS),
            (LOG, SEGMENTS),
        ] {
            for (name, bytes) in store.usable_files(cluster, owner, kind).await? {
                existing.add(kind, name, owner, bytes);
            }
        }
        Ok(existing)
    }

    /// Adds the intact files that the base has for the slots of `snapshots`.
    async fn add_base(
        &mut self,
        store: &BackupStore,
        cluster: &str,
        command: &BackupCopy,
        snapshots: &[ShardSnapshot],
    ) -> anyhow::Result<()> {
        let Some(base) = store.manifest(cluster, &command.base).await? else {
            return Ok(());
        };

        // Shards may have split or merged since the base, so any part that overlaps counts.
        let overlaps = |&(first, last): &(u16, u16)| {
            let mut ours = snapshots.iter().map(ShardSnapshot::slots);
            ours.any(|ours| first <= ours.last.0 && ours.first.0 <= last)
        };
        let mut parts = Vec::new();
        for &slots in base.parts.iter().filter(|slots| overlaps(slots)) {
            // If a part is missing or damaged, its files are copied again.
            parts.extend(store.intact_part(&base, &command.base, slots).await?);
        }

        // The store may have lost files since the base listed them.
        let files = files_of(&parts);
        let unusable = store.unusable(cluster, &files).await?;
        for file in files.difference(&unusable) {
            self.add(file.kind, file.name.clone(), &file.owner, file.bytes);
            if file.kind == SEGMENTS {
                self.segment_hashes
                    .insert(file.name.clone(), file.hash.clone());
            }
        }

        // A delta keeps the old chunk in use. After an erasure, that chunk may have data of the erased
        // users, so this backup makes no deltas.
        if base.erased_ms == command.erased_ms {
            let lost = BTreeSet::from_iter(unusable.iter().map(|file| file.name.as_str()));
            self.previous
                .extend(parts.into_iter().flat_map(|part| part.chunks));

            // Backups take turns to store a part of the slots in full, so that chains of deltas
            // end. `allows_delta` is false for the chunks whose turn it is.
            self.previous.retain(|chunk| {
                base.allows_delta(chunk, command.taken_at_ms)
                    && chunk.files().all(|(_, name, _)| !lost.contains(name))
            });
        }
        Ok(())
    }

    /// Adds a file of the backup `owner`, unless another copy of it is known.
    fn add(&mut self, kind: &str, name: String, owner: &str, bytes: u64) {
        let known = if kind == STATE {
            &mut self.chunks
        } else {
            &mut self.segments
        };
        known.entry(name).or_insert((owner.to_owned(), bytes));
    }
}

/// Copies this node's shards into one backup.
pub(super) struct Copier {
    backup_store: BackupStore,
    cluster: String,
    /// The name of the backup.
    name: String,
    /// The time of the snapshots, in milliseconds since 1970.
    at_ms: i64,
    source: SegmentSource,
    /// The chunks and deltas that existed when the copy began.
    chunks: KnownFiles,
    /// The base's chunks that may get a delta, in key order.
    previous: Vec<ChunkLocation>,
    /// The segments that existed, and those that were copied since.
    segments: Mutex<KnownFiles>,
    /// The hashes of the segments that the base lists or that were read since, by name.
    segment_hashes: Mutex<HashMap<String, String>>,
    bytes_per_s: u64,
    /// When the rate limit allows the next transfer.
    next_transfer_at: Mutex<Instant>,
    /// The progress: the slots of the finished shards, the size of the files that the backup refers to,
    /// and the size of those that were written for it.
    slots: AtomicU64,
    bytes: AtomicU64,
    new_bytes: AtomicU64,
}

impl Copier {
    /// Finds the existing files. Takes the store from `from`, and ignores `command.store`.
    pub async fn new(
        from: Source,
        command: BackupCopy,
        snapshots: &[ShardSnapshot],
    ) -> anyhow::Result<Self> {
        let existing =
            ExistingFiles::find(&from.backup_store, &from.cluster, &command, snapshots).await?;
        Ok(Self {
            backup_store: from.backup_store,
            cluster: from.cluster,
            name: command.name,
            at_ms: command.taken_at_ms,
            source: from.segments,
            chunks: existing.chunks,
            previous: existing.previous,
            segments: Mutex::new(existing.segments),
            segment_hashes: Mutex::new(existing.segment_hashes),
            // The rate limit divides by this.
            bytes_per_s: command.bytes_per_s.max(1),
            next_transfer_at: Mutex::new(Instant::now()),
            slots: AtomicU64::default(),
            bytes: AtomicU64::default(),
            new_bytes: AtomicU64::default(),
        })
    }

    /// The number of copied slots and bytes.
    pub fn progress(&self) -> BackupProgress {
        BackupProgress {
            slots: self.slots.load(Ordering::Relaxed) as u32,
            bytes: self.bytes.load(Ordering::Relaxed),
            new_bytes: self.new_bytes.load(Ordering::Relaxed),
        }
    }

    /// Copies a shard's state and the segments that it refers to. `log` is the shard's position in its log,
    /// from which the log archive can continue.
    pub async fn copy_shard(
        &self,
        snapshot: ShardSnapshot,
        log: Option<ShardLogPosition>,
    ) -> anyhow::Result<()> {
        let (slots, clock) = (snapshot.slots(), snapshot.clock());

        // A blocking thread cuts the state into chunks, while this task copies them. `buffered` keeps
        // them in key order.
        let (sender, cut) = mpsc::channel(CHUNKS_AHEAD);
        let cutter = StateCutter::new(&self.previous);
        let cutting =
            tokio::task::spawn_blocking(move || cut_into_chunks(&snapshot, cutter, &sender));
        let chunks = ReceiverStream::new(cut)
            .map(|(chunk, previous)| self.copy_chunk(chunk, previous))
            .buffered(COPIES_CONCURRENT_MAX)
            .try_collect();
        // An error here drops the receiver, which also ends the thread that cuts.
        let chunks = chunks.await?;
        let needed = cutting.await??;

        let copies = stream::iter(needed.clone())
            .map(|segment| self.copy_segment(segment))
            .buffered(COPIES_CONCURRENT_MAX);
        let copies: Vec<Option<Segment>> = copies.try_collect().await?;
        let lost = needed
            .iter()
            .zip(&copies)
            .filter(|(_, copy)| copy.is_none());

        // The part comes last, because it names the files that were just written.
        let part = Part {
            format: FORMAT,
            first_slot: slots.first.0,
            last_slot: slots.last.0,
            log,
            clock: clock.into(),
            chunks,
            lost_segments: lost.map(|(segment, _)| segment.to_string()).collect(),
            segments: copies.into_iter().flatten().collect(),
        };
        let range = (part.first_slot, part.last_slot);
        let path = self
            .backup_store
            .part_path(&self.cluster, &self.name, self.at_ms, range);
        self.backup_store.write_json(&path, &part).await?;
        failpoint::hit("backup.part");

        let copied = slots.slots().count() as u64;
        self.slots.fetch_add(copied, Ordering::Relaxed);
        Ok(())
    }

    /// Makes sure that the store has a chunk, and returns its location. `previous` is the base's chunk
    /// for the same keys, if that may get a delta.
    async fn copy_chunk(
        &self,
        chunk: Chunk,
        previous: Option<ChunkLocation>,
    ) -> anyhow::Result<ChunkLocation> {
        let mut location = ChunkLocation::default();

        // Try a delta only if the store lacks the whole chunk, and the deltas so far are small.
        // `previous.bytes` is the size of the first file, so the difference is the size of the
        // deltas.
        if !self.chunks.contains_key(&chunk.name.to_string())
            && let Some(previous) = previous
            && previous.total_bytes() - previous.bytes <= DELTAS_BYTES_MAX
            && let Some(extended) = self.add_delta(previous, chunk.clone()).await?
        {
            location = extended;
        } else {
            location.name = chunk.name.to_string();
            (location.backup, location.bytes) = self.store_state_file(chunk.clone()).await?;
        }

        self.bytes
            .fetch_add(location.total_bytes(), Ordering::Relaxed);

        // `name` is that of the first file. `hash` is that of the content after all deltas.
        Ok(ChunkLocation {
            first_slot: chunk.slots.first.0,
            last_slot: chunk.slots.last.0,
            keys: chunk.keys,
            hash: chunk.name.to_string(),
            first_key: chunk.first_key(),
            ..location
        })
    }

    /// Adds the delta that turns a previous chunk into `chunk`. Returns `None` if the previous chunk
    /// is damaged, or differs too much.
    async fn add_delta(
        &self,
        mut previous: ChunkLocation,
        chunk: Chunk,
    ) -> anyhow::Result<Option<ChunkLocation>> {
        self.wait_for_rate_limit(previous.total_bytes()).await;
        let paths = self
            .backup_store
            .chunks_of(&self.cluster, std::slice::from_ref(&previous));
        let old = match self.backup_store.read_chunk(paths.concat()).await? {
            // Unchanged since the base, although the base has it only as a file with deltas.
            Ok(old) if old.as_ref() == chunk.content() => return Ok(Some(previous)),
            Ok(old) => old,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "the previous backup is damaged; verify it");
                return Ok(None);
            }
        };

        let Some(delta) = tokio::task::spawn_blocking(move || chunk.delta_from(&old)).await? else {
            return Ok(None);
        };
        let name = delta.name.to_string();
        let (backup, bytes) = self.store_state_file(delta).await?;
        previous.deltas.push(Delta {
            name,
            backup,
            bytes,
        });
        Ok(Some(previous))
    }

    /// Stores a chunk or a delta, unless it exists. Returns the backup that has it, and its size.
    async fn store_state_file(&self, chunk: Chunk) -> anyhow::Result<(String, u64)> {
        let name = chunk.name.to_string();
        if let Some(known) = self.chunks.get(&name) {
            return Ok(known.clone());
        }
        let stored = tokio::task::spawn_blocking(move || chunk.stored()).await?;
        failpoint::hit("backup.chunk");
        Ok((
            self.name.clone(),
            self.write_file(STATE, &name, stored).await?,
        ))
    }

    /// Makes sure that the store has a segment, and returns its location; `None` if the segment is lost.
    async fn copy_segment(&self, segment: SegmentId) -> anyhow::Result<Option<Segment>> {
        let name = segment.to_string();
        let known = self.segments.lock().get(&name).cloned();
        let (backup, bytes) = match known {
            Some(known) => {
                self.hash_unlisted(segment, known.1).await?;
                known
            }
            None => {
                // A replay has no cold tier. A segment that the archive lacks was lost before.
                let SegmentSource::ColdTier(cold) = &self.source else {
                    return Ok(None);
                };
                let cold = cold.as_ref().context(
                    "the shard refers to the cold tier, but [cold] is not configured on this node",
                )?;
                let whole = match cold.read_segment(segment).await {
                    // A missing segment counts as lost only while the snapshot is younger than `orphan_ttl`.
                    // After that, the cluster may have compacted and deleted it, so the backup fails instead.
                    Err(error)
                        if error.is_loss() && ago(cold.config().orphan_ttl).0 < self.at_ms =>
                    {
                        return Ok(None);
                    }
                    whole => whole?,
                };

                let bytes = self.write_file(SEGMENTS, &name, whole.clone()).await?;
                self.record_hash(segment, whole).await?;
                let here = (self.name.clone(), bytes);
                // Shards from a split have segments in common.
                self.segments.lock().insert(name.clone(), here.clone());
                here
            }
        };

        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let hash = self.segment_hashes.lock().get(&name).cloned();
        Ok(Some(Segment {
            name,
            backup,
            bytes,
            hash: hash.unwrap_or_default(),
        }))
    }

    /// Gets the hash of a segment that the store has, but no backup lists. It reads the original,
    /// because the copy may be damaged already. The hash stays unknown if that fails.
    async fn hash_unlisted(&self, segment: SegmentId, bytes: u64) -> anyhow::Result<()> {
        let is_listed = self
            .segment_hashes
            .lock()
            .contains_key(&segment.to_string());
        if !is_listed && let SegmentSource::ColdTier(Some(cold)) = &self.source {
            self.wait_for_rate_limit(bytes).await;
            if let Ok(whole) = cold.read_segment(segment).await {
                self.record_hash(segment, whole).await?;
            }
        }
        Ok(())
    }

    async fn record_hash(&self, segment: SegmentId, whole: Bytes) -> anyhow::Result<()> {
        let hash = tokio::task::spawn_blocking(move || hash_of(&whole)).await?;
        self.segment_hashes.lock().insert(segment.to_string(), hash);
        Ok(())
    }

    /// Waits until the rate limit allows a transfer of this many bytes. Each call reserves the next
    /// free period, so concurrent copies share the rate.
    async fn wait_for_rate_limit(&self, length: u64) {
        let begins_at = {
            let mut next = self.next_transfer_at.lock();
            let duration = Duration::from_secs_f64(length as f64 / self.bytes_per_s as f64);
            let begins_at = (*next).max(Instant::now());
            *next = begins_at + duration;
            begins_at
        };
        sleep_until(begins_at).await;
    }

    /// Writes a file of this backup into the directory `kind`, [`STATE`] or [`SEGMENTS`]. Returns its size.
    async fn write_file(&self, kind: &str, name: &str, bytes: Bytes) -> anyhow::Result<u64> {
        let length = bytes.len() as u64;
        self.wait_for_rate_limit(length).await;
        let path = self
            .backup_store
            .path(&[&self.cluster, &self.name, kind, name]);
        self.backup_store.write(&path, bytes).await?;
        self.new_bytes.fetch_add(length, Ordering::Relaxed);
        Ok(length)
    }
}

/// When the last erasure of users ended, or 0 if no snapshot records one. Also returns the
/// snapshots. Only the shard with `ERASURE_SLOT` stores that time. The snapshots move to a blocking
/// thread and back.
pub(super) async fn last_erasure(
    snapshots: Vec<ShardSnapshot>,
) -> anyhow::Result<(i64, Vec<ShardSnapshot>)> {
    let read = move || {
        let owner = snapshots
            .iter()
            .find(|of| of.slots().contains(ERASURE_SLOT));
        let last = owner.and_then(|of| SlotKeys(ERASURE_SLOT).last_erasure().get(of.reader()));
        (last.unwrap_or_default().at.0, snapshots)
    };
    Ok(tokio::task::spawn_blocking(|| contain(read)).await??)
}

/// Splits a shard's state into chunks, and returns the segments that it refers to.
fn cut_into_chunks(
    snapshot: &ShardSnapshot,
    mut cutter: StateCutter,
    chunks: &mpsc::Sender<(Chunk, Option<ChunkLocation>)>,
) -> Result<BTreeSet<SegmentId>, StoreError> {
    let send = |chunk| {
        let sent = chunks.blocking_send(chunk);
        sent.map_err(|_| StoreError::Cancelled(snapshot.id()))
    };
    snapshot.each(&mut |key, value| cutter.push(key, value).into_iter().try_for_each(send))?;
    cutter.end().map_or(Ok(()), send)?;
    let segments = read::segment_uses(snapshot.reader(), snapshot.slots());
    Ok(segments.into_keys().collect())
}
