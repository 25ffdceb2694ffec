//! Copies snapshots of shards, and the segments that they refer to, to a backup store. Files that
//! the store already has are not copied again, and of a changed chunk only a delta is. A segment
//! that is lost stops no backup: the backup names it.
//!
//! Owner of the state: the progress, and the names of the existing files.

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
use carillon_core::offloading::SegmentId;
use carillon_core::read;
use carillon_core::records::ERASURE_SLOT;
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

/// Existing files by name, with the backup that has them and their size.
type KnownFiles = HashMap<String, (String, u64)>;

/// The stores for copying a cluster.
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

pub(super) struct Copier {
    backup_store: BackupStore,
    cluster: String,
    name: String,
    at_ms: i64,
    source: SegmentSource,
    chunks: KnownFiles,
    /// The previous backup's chunks that may get a delta, in key order.
    previous: Vec<ChunkLocation>,
    segments: Mutex<KnownFiles>,
    /// The hashes of the segments that a backup lists already, by name.
    segment_hashes: Mutex<HashMap<String, String>>,
    bytes_per_s: u64,
    /// When the next file may be transferred.
    leaves: Mutex<Instant>,
    slots: AtomicU64,
    bytes: AtomicU64,
    new_bytes: AtomicU64,
}

impl Copier {
    /// Finds the existing files. Ignores `command.store`.
    pub async fn new(
        from: Source,
        command: BackupCopy,
        snapshots: &[ShardSnapshot],
    ) -> anyhow::Result<Self> {
        let Source {
            backup_store,
            cluster,
            segments: source,
        } = from;
        let (mut chunks, mut segments) = (KnownFiles::new(), KnownFiles::new());
        let mut know = |kind, name, owner: &str, bytes| {
            let known = if kind == STATE {
                &mut chunks
            } else {
                &mut segments
            };
            known.entry(name).or_insert((owner.to_owned(), bytes));
        };
        let base = match command.base.as_str() {
            "" => None,
            base => backup_store.manifest(&cluster, base).await?,
        };
        let (mut previous, mut segment_hashes) = (Vec::new(), HashMap::new());
        if let Some(base) = base {
            let is_here = |&(first, last): &(u16, u16)| {
                let mut ours = snapshots.iter().map(ShardSnapshot::slots);
                ours.any(|ours| first <= ours.last.0 && ours.first.0 <= last)
            };
            let mut parts = Vec::new();
            for &slots in base.parts.iter().filter(|slots| is_here(slots)) {
                // Without the list, its files are copied again.
                parts.extend(
                    backup_store
                        .intact_part(&base, &command.base, slots)
                        .await?,
                );
            }
            let files = files_of(&parts);
            let unusable = backup_store.unusable(&cluster, &files).await?;
            for file in files.difference(&unusable) {
                know(file.kind, file.name.clone(), &file.owner, file.bytes);
                if file.kind == SEGMENTS {
                    segment_hashes.insert(file.name.clone(), file.hash.clone());
                }
            }
            // After an erasure, the file below a delta may have data of the erased users.
            if base.erased_ms == command.erased_ms {
                let lost = BTreeSet::from_iter(unusable.iter().map(|file| file.name.as_str()));
                previous.extend(parts.into_iter().flat_map(|part| part.chunks));
                previous.retain(|chunk| {
                    base.allows_delta(chunk, command.taken_at_ms)
                        && chunk.files().all(|(_, name, _)| !lost.contains(name))
                });
            }
        }
        // Also use the files of an interrupted attempt, and those of the log archive.
        for (owner, kind) in [
            (command.name.as_str(), STATE),
            (&command.name, SEGMENTS),
            (LOG, SEGMENTS),
        ] {
            for (name, bytes) in backup_store.usable_files(&cluster, owner, kind).await? {
                know(kind, name, owner, bytes);
            }
        }
        Ok(Self {
            backup_store,
            cluster,
            name: command.name,
            at_ms: command.taken_at_ms,
            source,
            chunks,
            previous,
            segments: Mutex::new(segments),
            segment_hashes: Mutex::new(segment_hashes),
            bytes_per_s: command.bytes_per_s.max(1),
            leaves: Mutex::new(Instant::now()),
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

    /// Copies a shard's state, and the segments that it refers to.
    pub async fn shard(
        &self,
        snapshot: ShardSnapshot,
        log: Option<ShardLogPosition>,
    ) -> anyhow::Result<()> {
        let (slots, clock) = (snapshot.slots(), snapshot.clock());
        let (sender, cut) = mpsc::channel(CHUNKS_AHEAD);
        let cutter = StateCutter::new(&self.previous);
        let cutting = tokio::task::spawn_blocking(move || cut_up(&snapshot, cutter, &sender));
        let chunks = ReceiverStream::new(cut)
            .map(|(chunk, previous)| self.chunk(chunk, previous))
            .buffered(COPIES_CONCURRENT_MAX)
            .try_collect();
        // An error here also ends the other task.
        let chunks = chunks.await?;
        let needed = cutting.await??;
        let copies = stream::iter(needed.clone())
            .map(|segment| self.segment(segment))
            .buffered(COPIES_CONCURRENT_MAX);
        let copies: Vec<Option<Segment>> = copies.try_collect().await?;
        let lost = needed
            .iter()
            .zip(&copies)
            .filter(|(_, copy)| copy.is_none());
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

    async fn chunk(
        &self,
        chunk: Chunk,
        previous: Option<ChunkLocation>,
    ) -> anyhow::Result<ChunkLocation> {
        let mut location = ChunkLocation::default();
        if !self.chunks.contains_key(&chunk.name.to_string())
            && let Some(previous) = previous
            && previous.total_bytes() - previous.bytes <= DELTAS_BYTES_MAX
            && let Some(extended) = self.extend(previous, chunk.clone()).await?
        {
            location = extended;
        } else {
            location.name = chunk.name.to_string();
            (location.backup, location.bytes) = self.file(chunk.clone()).await?;
        }
        self.bytes
            .fetch_add(location.total_bytes(), Ordering::Relaxed);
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
    async fn extend(
        &self,
        mut previous: ChunkLocation,
        chunk: Chunk,
    ) -> anyhow::Result<Option<ChunkLocation>> {
        self.pace(previous.total_bytes()).await;
        let paths = self
            .backup_store
            .chunks_of(&self.cluster, std::slice::from_ref(&previous));
        let old = match self.backup_store.read_chunk(paths.concat()).await? {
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
        let (backup, bytes) = self.file(delta).await?;
        previous.deltas.push(Delta {
            name,
            backup,
            bytes,
        });
        Ok(Some(previous))
    }

    /// Stores a chunk or a delta, unless it exists. Returns the backup that has it, and its size.
    async fn file(&self, chunk: Chunk) -> anyhow::Result<(String, u64)> {
        let name = chunk.name.to_string();
        if let Some(known) = self.chunks.get(&name) {
            return Ok(known.clone());
        }
        let stored = tokio::task::spawn_blocking(move || chunk.stored()).await?;
        failpoint::hit("backup.chunk");
        Ok((self.name.clone(), self.copy(STATE, &name, stored).await?))
    }

    /// Returns `None` if the segment is lost.
    async fn segment(&self, segment: SegmentId) -> anyhow::Result<Option<Segment>> {
        let name = segment.to_string();
        let known = self.segments.lock().get(&name).cloned();
        let (backup, bytes) = match known {
            Some(known) => {
                self.hash_unlisted(segment, known.1).await?;
                known
            }
            None => {
                let SegmentSource::ColdTier(cold) = &self.source else {
                    return Ok(None);
                };
                let cold = cold.as_ref().context(
                    "the shard refers to the cold tier, but [cold] is not configured on this node",
                )?;
                let whole = match cold.whole(segment).await {
                    // Later the segment may have been compacted and deleted, with nothing lost.
                    Err(error)
                        if error.is_loss() && ago(cold.config().orphan_ttl).0 < self.at_ms =>
                    {
                        return Ok(None);
                    }
                    whole => whole?,
                };
                let bytes = self.copy(SEGMENTS, &name, whole.clone()).await?;
                self.hash(segment, whole).await?;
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
            self.pace(bytes).await;
            if let Ok(whole) = cold.whole(segment).await {
                self.hash(segment, whole).await?;
            }
        }
        Ok(())
    }

    async fn hash(&self, segment: SegmentId, whole: Bytes) -> anyhow::Result<()> {
        let hash = tokio::task::spawn_blocking(move || hash_of(&whole)).await?;
        self.segment_hashes.lock().insert(segment.to_string(), hash);
        Ok(())
    }

    /// Waits until the rate limit allows a transfer of this many bytes.
    async fn pace(&self, length: u64) {
        let leaves = {
            let mut next = self.leaves.lock();
            let duration = Duration::from_secs_f64(length as f64 / self.bytes_per_s as f64);
            let leaves = (*next).max(Instant::now());
            *next = leaves + duration;
            leaves
        };
        sleep_until(leaves).await;
    }

    async fn copy(&self, kind: &str, name: &str, bytes: Bytes) -> anyhow::Result<u64> {
        let length = bytes.len() as u64;
        self.pace(length).await;
        let path = self
            .backup_store
            .path(&[&self.cluster, &self.name, kind, name]);
        self.backup_store.write(&path, bytes).await?;
        self.new_bytes.fetch_add(length, Ordering::Relaxed);
        Ok(length)
    }
}

/// When the last erasure of users ended, or 0 if no snapshot records one. Also returns the snapshots.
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
fn cut_up(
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
