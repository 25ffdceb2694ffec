//! Restores a new cluster from a backup: each initial replica of a shard fetches the state of its
//! slots before its Raft group starts. The cluster may have other shards than the backup, because
//! the keys are found by slot.
//!
//! A backup has a *part* for each of its shards. A part lists *chunks*, files with sorted keys and
//! values, and *segments*, files with old messages. A chunk may have *deltas*, the changes that
//! later backups have added.
//!
//! Owner of the state: the downloaded files in the caller's directory. Invariant: all replicas of a
//! shard start with the same keys, because a backup never changes.

use std::path::Path;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use carillon_backup_format::{
    ChunkError, ChunkLocation, ChunkName, Content, Manifest, Segment, hash_of,
};
use carillon_cold::ColdTier;
use carillon_control::map::RestoredFrom;
use carillon_core::SlotRange;
use carillon_core::keys::{ROLE, kind_of};
use carillon_core::records::ShardClock;
use carillon_core::tiers::SegmentId;
use carillon_store::{SnapshotFile, StateFiles, StoreError};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path as ObjectPath;
use tokio::sync::mpsc;

use crate::{BackupStore, LOG, SEGMENTS, STATE};

/// Maximum number of files that are fetched at the same time.
const FETCHES_CONCURRENT_MAX: usize = 4;
/// Target size of a state file.
const FILE_BYTES_TARGET: u64 = 64 << 20;

/// The initial state of a restored shard.
pub struct RestoredState {
    /// The files with the state.
    pub files: Vec<SnapshotFile>,
    /// All message ids that were ever assigned are before this.
    pub clock: ShardClock,
}

/// Fetches the state of some slots into files in `directory`, and copies the segments that it
/// refers to into the cold tier. `share`: the index of this replica among those that restore the
/// same slots, and their number.
///
/// # Errors
/// When the store does not answer, or the backup is damaged. Then no state files remain.
pub async fn fetch(
    from: &RestoredFrom,
    slots: SlotRange,
    directory: &Path,
    cold: Option<&ColdTier>,
    share: (usize, usize),
) -> anyhow::Result<RestoredState> {
    let backup_store = BackupStore::open(&from.store)?;
    let named = from.backup.split_once('/');
    let (cluster, name) = named.context("the backup must be named CLUSTER/NAME")?;
    let manifest = backup_store.manifest(cluster, name).await?;
    let manifest = manifest.with_context(|| format!("backup {name} was deleted"))?;

    let (chunks, segments) = backup_store.overlapping(&manifest, name, slots).await?;
    let files = fetch_state(&backup_store, chunks, slots, directory, is_restored).await?;
    if !segments.is_empty() {
        let cold = cold.context("the backup has messages of the cold tier: configure [cold]")?;
        backup_store
            .restore_segments(cluster, segments, cold, share)
            .await?;
    }
    Ok(RestoredState {
        files,
        clock: manifest.clock.into(),
    })
}

/// Whether a new cluster gets a key. It does not get the role of the shards, so it accepts writes even if
/// the backup is of a demoted cluster.
fn is_restored(key: &[u8]) -> bool {
    kind_of(key) != Some(ROLE)
}

/// Fetches the wanted keys of some slots from chunks into files in `directory`, which this creates.
pub(super) async fn fetch_state(
    backup_store: &BackupStore,
    chunks: Chunks,
    slots: SlotRange,
    directory: &Path,
    is_wanted: fn(&[u8]) -> bool,
) -> anyhow::Result<Vec<SnapshotFile>> {
    let fetched = stream::iter(chunks)
        .map(async |paths| backup_store.read_state(paths).await?)
        .buffered(FETCHES_CONCURRENT_MAX);

    // A blocking thread writes while this task downloads. `buffered` keeps the chunks in key order,
    // which the state files need.
    let (sender, mut chunks) = mpsc::channel::<Content>(1);
    let mut files = StateFiles::create(directory, FILE_BYTES_TARGET)?;
    let writing = tokio::task::spawn_blocking(move || {
        while let Some(content) = chunks.blocking_recv() {
            content.each::<WriteChunkError>(slots, &mut |key, value| {
                if is_wanted(key) {
                    files.put(key, value)?;
                }
                Ok(())
            })?;
        }
        anyhow::Ok(files)
    });

    let mut fetched = std::pin::pin!(fetched);
    while let Some(chunk) = fetched.try_next().await? {
        // The writing task returns its own error.
        if sender.send(chunk).await.is_err() {
            break;
        }
    }
    drop(sender);
    let files = writing.await??;
    Ok(tokio::task::spawn_blocking(move || files.finish()).await??)
}

#[derive(Debug, thiserror::Error)]
enum WriteChunkError {
    #[error(transparent)]
    Damaged(#[from] ChunkError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The paths of the files of each chunk, in key order.
pub(super) type Chunks = Vec<Vec<ObjectPath>>;

impl BackupStore {
    pub(super) fn chunks_of(&self, cluster: &str, chunks: &[ChunkLocation]) -> Chunks {
        let path = |(backup, name, _)| self.path(&[cluster, backup, STATE, name]);
        let paths = chunks.iter().map(|chunk| chunk.files().map(path).collect());
        paths.collect()
    }

    /// Reads a chunk from its file and its deltas.
    ///
    /// # Errors
    /// The outer error: the store does not answer. The inner one: a file is missing or damaged.
    pub(super) async fn read_chunk(
        &self,
        paths: Vec<ObjectPath>,
    ) -> anyhow::Result<anyhow::Result<Content>> {
        // All files are read at once: a chunk has at most 31 deltas.
        let files = try_join_all(paths.iter().map(|path| self.read(path))).await?;
        let decode = move || {
            let mut contents = Vec::new();
            for (path, stored) in paths.iter().zip(files) {
                let stored = stored.with_context(|| format!("{path} is missing"))?;
                let name = path.filename().and_then(ChunkName::parse);
                let content = Content::read(&name.context("invalid chunk name")?, &stored);
                contents.push(content.with_context(|| format!("{path} is damaged"))?);
            }
            // The first file is the chunk itself, and the others are its deltas.
            let content = contents.remove(0).with_deltas(&contents);
            content.with_context(|| format!("the deltas of {} are damaged", paths[0]))
        };
        Ok(tokio::task::spawn_blocking(decode).await?)
    }

    /// Like [`Self::read_chunk`], for the state of a backup. Records damage in the store, so that the
    /// backup no longer counts as usable.
    pub(super) async fn read_state(
        &self,
        paths: Vec<ObjectPath>,
    ) -> anyhow::Result<anyhow::Result<Content>> {
        let content = self.read_chunk(paths.clone()).await?;

        // The error does not say which file is bad, so each one is verified. Files of the state
        // need no listed hash, because their names are their hashes.
        if content.is_err() {
            for path in &paths {
                self.record_if_damaged(path, STATE, "").await;
            }
        }
        Ok(content)
    }

    /// The chunks with keys of some slots, in key order, and all segments of their parts.
    async fn overlapping(
        &self,
        manifest: &Manifest,
        name: &str,
        slots: SlotRange,
    ) -> anyhow::Result<(Chunks, Vec<Segment>)> {
        let cluster = manifest.cluster_id.as_str();
        let overlaps = |first: u16, last: u16| first <= slots.last.0 && slots.first.0 <= last;
        let (mut chunks, mut segments) = (Chunks::new(), Vec::new());
        for &range in &manifest.parts {
            if !overlaps(range.0, range.1) {
                continue;
            }
            let mut part = self.part(manifest, name, range).await?;
            part.chunks
                .retain(|chunk| overlaps(chunk.first_slot, chunk.last_slot));
            chunks.extend(self.chunks_of(cluster, &part.chunks));
            segments.extend(part.segments);
        }
        Ok((chunks, segments))
    }

    /// A segment in the log archive; `None` if the archive does not have it.
    pub(super) async fn archived(
        &self,
        cluster: &str,
        segment: SegmentId,
    ) -> anyhow::Result<Option<Segment>> {
        let name = segment.to_string();
        let path = self.path(&[cluster, LOG, SEGMENTS, &name]);
        match self.store.head(&path).await {
            Ok(file) => Ok(Some(Segment {
                bytes: file.size,
                backup: LOG.to_owned(),
                name,
                hash: String::new(),
            })),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// Copies a segment into the cold tier, unless it is there. Returns false if it is missing or
    /// damaged in the backup store, and records that there.
    pub(super) async fn restore_segment(
        &self,
        cluster: &str,
        segment: &Segment,
        cold: &ColdTier,
    ) -> anyhow::Result<bool> {
        let id = SegmentId::parse(&segment.name).context("invalid segment name in the backup")?;
        if cold.has(id, segment.bytes).await? {
            return Ok(true);
        }
        let path = self.path(&[cluster, &segment.backup, SEGMENTS, &segment.name]);
        let (stored, hash) = (self.read(&path).await?, segment.hash.clone());

        // Without a listed hash, only the segment's own checksums can tell.
        let is_intact = move |bytes: &Bytes| match hash.as_str() {
            "" => carillon_cold_format::check(bytes).is_ok(),
            hash => hash == hash_of(bytes),
        };
        let Some(bytes) = tokio::task::spawn_blocking(|| stored.filter(is_intact)).await? else {
            self.record_if_damaged(&path, SEGMENTS, &segment.hash).await;
            return Ok(false);
        };
        cold.put(id, bytes).await?;
        Ok(true)
    }

    /// Copies missing segments into the cold tier.
    async fn restore_segments(
        &self,
        cluster: &str,
        mut segments: Vec<Segment>,
        cold: &ColdTier,
        (which, of): (usize, usize),
    ) -> anyhow::Result<()> {
        // Each replica starts with other segments, and skips those that another one has copied. It
        // still checks all of them, so it does not depend on the other replicas.
        let first = segments.len() * which / of.max(1);
        segments.rotate_left(first);
        let copies = stream::iter(segments).map(async |segment| {
            let is_copied = self.restore_segment(cluster, &segment, cold).await?;
            ensure!(is_copied, "segment {} is missing or damaged", segment.name);
            Ok(())
        });
        copies
            .buffer_unordered(FETCHES_CONCURRENT_MAX)
            .try_collect::<()>()
            .await
    }
}
