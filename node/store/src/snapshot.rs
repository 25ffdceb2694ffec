//! The state of a shard at one point in time: its checksum, and its transport to another node.
//!
//! A snapshot pins one sequence number of the engine. Every batch is one atomic write, so the
//! snapshot's state and applied record match. The state is written to files. The applied record and
//! the clock are sent separately.
//!
//! The *engine* is RocksDB. A shard owns a range of *slots*, with which its keys begin. Its
//! *applied record* has its log position, slots, merge state and *clock* (the generator of message
//! ids).

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ReadView as _;
use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::MergeState;
use carillon_core::records::{Record, ShardClock};
use xxhash_rust::xxh3::Xxh3;

use crate::engine::PinnedSnapshot;
use crate::error::StoreError;
use crate::reader::ShardReader;
use crate::record::{self, ShardRecord};
use crate::state_files::{SnapshotFile, StateFiles};

/// A callback that receives each key with its value.
pub type ScanCallback<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError> + 'a;

/// A checksum of a shard's state. It covers every state key and value in key order and the shard's
/// clock. It does not cover the log position, which differs between replicas, so replicas with
/// equal state have equal checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checksum {
    /// xxh3 (128 bits) of the keys, the values, their lengths and the clock.
    pub xxh3_128: u128,
    /// Number of keys.
    pub keys: u64,
    /// Bytes of all keys and values.
    pub bytes: u64,
}

/// The progress of [`ShardSnapshot::write_files`], reported after each file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotProgress {
    /// Files written.
    pub files: usize,
    /// Keys written.
    pub keys: u64,
    /// Bytes of all written keys and values, uncompressed.
    pub bytes: u64,
}

/// The state of a shard at one point in time. While it exists, the engine keeps old versions of
/// keys.
#[derive(Clone)]
pub struct ShardSnapshot {
    reader: ShardReader,
    record: Option<ShardRecord>,
    slots: SlotRange,
}

impl ShardReader {
    /// Returns a snapshot of the committed state with the matching applied record. If this reader
    /// reads a snapshot, returns the same snapshot. The engine keeps old versions of keys while a
    /// snapshot exists, so drop it soon.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] or [`StoreError::Poisoned`]: the process must stop.
    pub fn snapshot(&self) -> Result<ShardSnapshot, StoreError> {
        let engine = &self.shared.engine;
        engine.check()?;
        let pinned = match &self.snapshot {
            Some(pinned) => Arc::clone(pinned),
            None => {
                // The latest commits may be only in memory, where the engine's snapshot misses
                // them.
                self.shared.write_pending()?;
                Arc::new(PinnedSnapshot::new(engine))
            }
        };
        let reader = Self {
            snapshot: Some(pinned),
            ..self.clone()
        };
        // Read the record through the snapshot, because the writer may have committed more since.
        let record = reader
            .get(&self.shared.applied_key)
            .map(|value| record::decode(&value))
            .transpose()
            .map_err(|error| engine.poison_with(error))?;
        Ok(ShardSnapshot::new(reader, record))
    }
}

impl ShardSnapshot {
    pub(crate) fn new(reader: ShardReader, record: Option<ShardRecord>) -> Self {
        // A split or a merge may have changed the shard's slots since the snapshot, so the record
        // wins.
        let slots = record.as_ref().map(ShardRecord::slots);
        Self {
            slots: slots.unwrap_or_else(|| reader.shared.slots()),
            reader,
            record,
        }
    }

    /// The shard's id.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.reader.shared.id
    }

    /// The slots of the snapshot.
    #[must_use]
    pub fn slots(&self) -> SlotRange {
        self.slots
    }

    /// The `applied` bytes of the last commit in the snapshot, or `None` if there was no commit.
    #[must_use]
    pub fn applied(&self) -> Option<&Bytes> {
        self.record.as_ref().map(|record| &record.applied)
    }

    /// The shard's clock in the snapshot.
    #[must_use]
    pub fn clock(&self) -> ShardClock {
        self.record
            .as_ref()
            .map(|record| record.clock)
            .unwrap_or_default()
    }

    /// The shard's merge state in the snapshot.
    #[must_use]
    pub fn merges(&self) -> MergeState {
        self.record
            .as_ref()
            .map(|record| record.merges)
            .unwrap_or_default()
    }

    /// Returns a reader of the snapshot's state.
    #[must_use]
    pub fn reader(&self) -> &ShardReader {
        &self.reader
    }

    /// Reads the whole shard and returns its checksum.
    ///
    /// # Errors
    /// [`StoreError::BadBlock`].
    pub fn checksum(&self) -> Result<Checksum, StoreError> {
        Ok(self.checksum_from(&[], u64::MAX)?.0)
    }

    /// Returns the checksum of the keys from `from` on, until they have `bytes_max` bytes. Also returns
    /// the next key, unless the shard ends. So equal states return the same key.
    ///
    /// # Errors
    /// [`StoreError::BadBlock`].
    pub fn checksum_from(
        &self,
        from: &[u8],
        bytes_max: u64,
    ) -> Result<(Checksum, Option<Vec<u8>>), StoreError> {
        let mut hash = Xxh3::new();
        let mut keys = 0;
        let mut bytes = 0;
        let next_key = self.each_from(from, &mut |key, value| {
            // With the lengths, different keys and values cannot give the same stream of bytes.
            hash.update(&(key.len() as u64).to_le_bytes());
            hash.update(key);
            hash.update(&(value.len() as u64).to_le_bytes());
            hash.update(value);
            keys += 1;
            bytes += (key.len() + value.len()) as u64;
            Ok(bytes < bytes_max)
        })?;
        let mut clock = bytes::BytesMut::new();
        self.clock().encode(&mut clock);
        hash.update(&clock);
        let checksum = Checksum {
            xxh3_128: hash.digest128(),
            keys,
            bytes,
        };
        Ok((checksum, next_key))
    }

    /// Writes the state as files of about `file_bytes_max` bytes into `dir`, which is created if it
    /// does not exist. Calls `progress` after each file and stops if it returns `Break`. On any
    /// error, deletes the files written so far. A shard without keys has no files.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`], [`StoreError::File`], [`StoreError::BadBlock`]: no files remain.
    pub fn write_files(
        &self,
        dir: &Path,
        file_bytes_max: u64,
        progress: &mut dyn FnMut(SnapshotProgress) -> ControlFlow<()>,
    ) -> Result<Vec<SnapshotFile>, StoreError> {
        let mut files = StateFiles::create(dir, file_bytes_max)?;
        let mut done = SnapshotProgress::default();
        // Reports the progress if a file was completed since the last report.
        let mut tell = |files: usize, done: &mut SnapshotProgress| {
            if files == done.files {
                return Ok(());
            }
            self.reader.shared.engine.hit("store.snapshot.file");
            done.files = files;
            match progress(*done) {
                ControlFlow::Continue(()) => Ok(()),
                ControlFlow::Break(()) => Err(StoreError::Cancelled(self.id())),
            }
        };

        self.each(&mut |key, value| {
            // `put` completes a full file before it adds the key. So the key is counted after the
            // report.
            files.put(key, value)?;
            tell(files.written.len(), &mut done)?;
            done.keys += 1;
            done.bytes += (key.len() + value.len()) as u64;
            Ok(())
        })?;
        files.end_file()?;
        tell(files.written.len(), &mut done)?;
        files.finish()
    }

    /// Visits every state key in order until `visit` returns an error. Does not add the keys to the
    /// block cache.
    ///
    /// # Errors
    /// The error of `visit`, [`StoreError::BadBlock`] or [`StoreError::File`].
    pub fn each(&self, visit: &mut ScanCallback<'_>) -> Result<(), StoreError> {
        self.each_from(&[], &mut |key, value| visit(key, value).map(|()| true))
            .map(drop)
    }

    /// Visits the keys from `from` on, until `visit` returns false. Returns the next key, if there is one.
    fn each_from(
        &self,
        from: &[u8],
        visit: &mut impl FnMut(&[u8], &[u8]) -> Result<bool, StoreError>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let engine = &self.reader.shared.engine;
        let slots = self.slots;
        let mut iterator = engine.iterate(
            &slots.key_start(),
            &slots.key_end(),
            self.reader.snapshot.as_deref(),
            // `fill_cache`: a scan of the whole shard would evict the blocks that clients need.
            false,
        );
        iterator.seek(from.max(&slots.key_start()));
        let mut continues = true;
        while continues && let Some((key, value)) = iterator.item() {
            continues = visit(key, value)?;
            iterator.next();
        }
        let read = iterator.status().map_err(|error| engine.read_error(error));
        read.map(|()| iterator.item().map(|(key, _)| key.to_vec()))
    }
}
