//! The database handle that the whole crate shares. This module also decides how to react to a
//! failure of the engine.
//!
//! The *engine* is RocksDB, and the *state* is the data of all shards. A *bad block* is a part of a
//! table file that fails its checksum, or that the disk repeatedly fails to read. A *warm tier* is
//! a second, larger disk for the last levels. [`may_block`] keeps a wait for the disk from delaying
//! other async tasks.
//!
//! Invariant: after the first failed write, or a failed read outside [`crate::contain`], the store is
//! *poisoned*: it writes nothing else and has called the `on_fatal` hook.
//!
//! The state is in the default column family, which is written without a write-ahead log. The
//! family `meta` is written with a synced write-ahead log. Because only one family has no log, a
//! flush of that family is enough to make the state durable.
//!
//! The engine's `atomic_flush` therefore stays off. In RocksDB 11.8.1, an atomic flush of several
//! families could return before the last memtable was durable if another flush was running: its
//! waiting code pairs the families with memtable ids in the order of a hash map. The crash tests of
//! this crate found this bug and would detect it again.

use std::ffi::c_char;
use std::path::{Path, PathBuf};
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use carillon_log::may_block;
use librocksdb_sys as ffi;
use rocksdb::{
    AsRawPtr as _, BottommostLevelCompaction, ColumnFamily, ColumnFamilyDescriptor, DB,
    DBRawIterator, ErrorKind, FlushOptions, IngestExternalFileOptions, ReadOptions, ReadTier,
    SnapshotWithThreadMode, WriteBatch, WriteOptions,
};

use crate::bad_block::{BadBlock, CORRUPTION};
use crate::contain::{Interruption, is_contained};
use crate::error::StoreError;
use crate::metrics::{StoreMetrics, count_if_slow};
use crate::options::{
    Failpoint, FatalHook, StoreOptions, WRITE_STALL_LEVEL0_FILES, WRITE_STALL_MEMTABLES,
};
use crate::owner_filter::OwnerRange;

/// Interval at which a running flush is requested again, because RocksDB may have dropped the
/// request.
const FLUSH_RETRY_INTERVAL: Duration = Duration::from_millis(500);

const META: &str = "meta";
/// Directory for files that will be ingested into the database. It is next to the database's own
/// files.
const STAGING: &str = "staging";

thread_local! {
    /// Read options are expensive to create, and most point reads use these.
    static CACHED_READ: ReadOptions = read_options(ReadTier::BlockCache, None);
}

fn read_options(tier: ReadTier, snapshot: Option<&PinnedSnapshot>) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(tier);
    if let Some(snapshot) = snapshot {
        options.set_snapshot(snapshot.get());
    }
    options
}

/// Why writers will soon have to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteStallCause {
    /// There is no stall.
    None,
    /// Too many memtables wait for a flush.
    Memtables,
    /// Too many files in level 0 wait for a compaction.
    Files,
}

pub(crate) struct Engine {
    db: DB,
    path: PathBuf,
    /// With a warm tier: the size of the state that fits on the database's own disk, in bytes.
    hot_bytes: Option<u64>,
    poisoned: AtomicBool,
    pub(crate) bad_block: BadBlock,
    /// Whether writers will soon have to wait, as of the last write.
    write_stalled: AtomicBool,
    /// Compactions are enabled.
    compacts: AtomicBool,
    pub(crate) metrics: StoreMetrics,
    failpoint: Failpoint,
    on_fatal: FatalHook,
}

impl Drop for Engine {
    /// RocksDB flushes when it closes, and would hang if it dropped that request; see
    /// [`Engine::retry_flush_until`].
    fn drop(&mut self) {
        if let Err(error) = self.flush_memtables() {
            tracing::warn!(%error, "cannot flush state; it will be replayed from the Raft log");
        }
    }
}

impl Engine {
    pub(crate) fn open(options: &StoreOptions) -> Result<Self, StoreError> {
        let failed = |error: rocksdb::Error| StoreError::Open {
            path: options.path.clone(),
            reason: error.into_string(),
        };

        // Without the file CURRENT, RocksDB would create a new database, and delete the tables as
        // garbage. Errors of this listing are ignored: a new store has no directory yet.
        let files = std::fs::read_dir(&options.path)
            .into_iter()
            .flatten()
            .flatten();
        let mut files = files.map(|file| file.path());
        let has_tables = files.any(|path| path.extension().is_some_and(|suffix| suffix == "sst"));
        if has_tables && !options.path.join("CURRENT").exists() {
            return Err(StoreError::Open {
                path: options.path.clone(),
                reason: "Corruption: the file CURRENT is missing".to_owned(),
            });
        }

        let bad_block = BadBlock::open(&options.path);
        // A compaction that reads a known bad block would fail all later writes.
        let compacts = bad_block.get().is_none();
        let mut state = options.state().map_err(failed)?;
        if !compacts {
            state.set_disable_auto_compactions(true);
        }
        let families = [
            ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, state),
            ColumnFamilyDescriptor::new(META, StoreOptions::meta()),
        ];

        let database = options.database().map_err(failed)?;
        let opened = DB::open_cf_descriptors(&database, &options.path, families);
        let db = opened.map_err(|error| StoreError::Open {
            path: options.path.clone(),
            reason: bad_block.classify(error.into_string()),
        })?;
        Ok(Self {
            db,
            path: options.path.clone(),
            hot_bytes: options.warm.as_ref().map(|warm| warm.hot_bytes),
            poisoned: AtomicBool::new(false),
            bad_block,
            write_stalled: AtomicBool::new(false),
            compacts: AtomicBool::new(compacts),
            metrics: StoreMetrics::default(),
            failpoint: options.failpoint,
            on_fatal: options.on_fatal.clone(),
        })
    }

    /// The directory for files that wait to be ingested. It is on the database's own file system.
    pub(crate) fn staging(&self) -> PathBuf {
        self.path.join(STAGING)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Marks a named point at which tests may stop the process.
    pub(crate) fn hit(&self, failpoint: &'static str) {
        (self.failpoint)(failpoint);
    }

    /// Returns an error if an earlier failure made the store unusable.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(StoreError::Poisoned {
                operation: "an earlier operation",
                reason: "the first error in the log has the reason".to_owned(),
            });
        }
        Ok(())
    }

    /// Marks the store unusable, calls the hook and returns the error.
    pub(crate) fn poison(&self, operation: &'static str, reason: impl ToString) -> StoreError {
        let reason = self.bad_block.classify(reason.to_string());
        self.poison_with(StoreError::Poisoned { operation, reason })
    }

    /// Like [`Engine::poison`], for a finished error. Only the first error reaches the hook.
    pub(crate) fn poison_with(&self, error: StoreError) -> StoreError {
        // A compaction that reads a bad block fails the next write, so the damage arrives here. It
        // is recorded before the hook ends the process, so that the restart runs no compactions.
        if let StoreError::Poisoned { reason, .. } = &error
            && error.is_damage()
        {
            self.bad_block.record(reason);
        }
        if !self.poisoned.swap(true, Ordering::AcqRel) {
            (self.on_fatal)(&error);
        }
        error
    }

    /// For reads that cannot return an error: calls the hook, then aborts the process. A wrong
    /// answer would make this replica differ from the others.
    pub(crate) fn die(&self, operation: &'static str, reason: impl ToString) -> ! {
        let error = self.poison(operation, reason);
        tracing::error!(%error, "state store failed; aborting the process");
        std::process::abort()
    }

    /// Returns the error of a read, and records a bad block.
    pub(crate) fn read_error(&self, error: rocksdb::Error) -> StoreError {
        let reason = self.bad_block.classify(error.into_string());
        if !reason.starts_with(CORRUPTION) {
            return StoreError::file("read", &self.path, reason);
        }
        self.bad_block.record(&reason);
        self.set_compactions_enabled(false);
        StoreError::BadBlock { reason }
    }

    /// For reads that cannot return an error: a bad block ends the contained work. Anything else
    /// ends the process.
    pub(crate) fn fail_read(&self, operation: &'static str, error: rocksdb::Error) -> ! {
        let reason = error.to_string();
        if self.read_error(error).is_damage() && is_contained() {
            std::panic::resume_unwind(Box::new(Interruption::BadBlock(reason)));
        }
        self.die(operation, reason)
    }

    /// Returns the latest committed value of a state key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.get_at(key, None)
    }

    /// Returns the value of a state key, in `snapshot` if given.
    pub(crate) fn get_at(&self, key: &[u8], snapshot: Option<&PinnedSnapshot>) -> Option<Bytes> {
        self.metrics.gets.inc();
        let read = |options: &ReadOptions| self.db.get_pinned_opt(key, options);

        // Try the block cache first: only a read of the disk needs `may_block`, which has a cost.
        let cached = match snapshot {
            None => CACHED_READ.with(read),
            Some(_) => read(&read_options(ReadTier::BlockCache, snapshot)),
        };
        let found = match cached {
            // `Incomplete` means that the answer needs a block that is not in memory.
            Err(error) if error.kind() == ErrorKind::Incomplete => may_block(|| {
                let started = Instant::now();
                let found = read(&read_options(ReadTier::All, snapshot));
                let duration = started.elapsed();
                self.metrics.cache_misses.inc();
                self.metrics.read_duration.observe(duration.as_secs_f64());
                count_if_slow(duration);
                found
            }),
            cached => cached,
        };
        match found {
            Ok(value) => value.map(|value| Bytes::copy_from_slice(&value)),
            Err(error) => self.fail_read("a read", error),
        }
    }

    /// Like [`Engine::get`] for each key. Neighbours share the lookups of filters and blocks.
    pub(crate) fn get_many<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> Vec<Option<Bytes>> {
        let state = self.db.cf_handle(rocksdb::DEFAULT_COLUMN_FAMILY_NAME);
        let state = state.expect("opened with the database");
        // `false`: the keys may be unsorted.
        let results = may_block(|| self.db.batched_multi_get_cf(state, keys, false));
        self.metrics.gets.inc_by(results.len() as u64);
        let values = results.into_iter().map(|result| match result {
            Ok(value) => value.map(|value| Bytes::copy_from_slice(&value)),
            Err(error) => self.fail_read("a read", error),
        });
        values.collect()
    }

    /// Returns an iterator over the state keys in `[from, to)`. It has no position yet. Use it in
    /// [`may_block`].
    pub(crate) fn iterate(
        &self,
        from: &[u8],
        to: &[u8],
        snapshot: Option<&PinnedSnapshot>,
        fill_cache: bool,
    ) -> DBRawIterator<'_> {
        let mut options = read_options(ReadTier::All, snapshot);
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        options.fill_cache(fill_cache);
        self.db.raw_iterator_opt(options)
    }

    /// Like [`Engine::iterate`], but skips the files without this owner, and fills the cache. Move
    /// it only forward: a seek of the end would ask the filters for the next owner.
    pub(crate) fn iterate_owner(
        &self,
        range: OwnerRange<'_>,
        snapshot: Option<&PinnedSnapshot>,
    ) -> DBRawIterator<'_> {
        let mut options = read_options(ReadTier::All, snapshot);
        range.limit(&mut options);
        self.db.raw_iterator_opt(options)
    }

    /// Reads about `bytes_max` bytes from `from` on, only so that RocksDB verifies their checksums.
    /// Returns the next key, or `None` at the end. See [`crate::Store::scrub`].
    pub(crate) fn scrub(&self, from: &[u8], bytes_max: u64) -> Result<Option<Vec<u8>>, StoreError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let (mut iterator, mut bytes) = (self.db.raw_iterator_opt(options), 0);
        iterator.seek(from);
        while let Some((key, value)) = iterator.item() {
            if bytes >= bytes_max {
                return Ok(Some(key.to_vec()));
            }
            bytes += (key.len() + value.len()) as u64;
            iterator.next();
        }
        let read = iterator.status().map_err(|error| self.read_error(error));
        read.map(|()| None)
    }

    /// Writes state. The changes are durable after the next flush.
    /// The caller must call [`Engine::check`] first, so that a poisoned store writes nothing.
    pub(crate) fn write(
        &self,
        batch: WriteBatch,
        options: &WriteOptions,
    ) -> Result<(), StoreError> {
        self.db
            .write_opt(batch, options)
            .map_err(|error| self.poison("a write", error))?;
        self.update_stall_state();
        Ok(())
    }

    /// Whether writers will soon have to wait for a flush or a compaction.
    pub(crate) fn is_write_stalled(&self) -> bool {
        self.write_stalled.load(Ordering::Relaxed)
    }

    /// Checks again whether writers will soon have to wait, and returns why.
    pub(crate) fn update_stall_state(&self) -> WriteStallCause {
        let cause = if self.property("rocksdb.num-immutable-mem-table") >= WRITE_STALL_MEMTABLES {
            WriteStallCause::Memtables
        } else if self.compacts.load(Ordering::Relaxed)
            && self.property("rocksdb.num-files-at-level0") >= WRITE_STALL_LEVEL0_FILES
        {
            WriteStallCause::Files
        } else {
            WriteStallCause::None
        };
        self.write_stalled
            .store(cause != WriteStallCause::None, Ordering::Relaxed);
        cause
    }

    /// Enables or disables compactions. While they are disabled, files in level 0 do not stall
    /// writes. A store with a bad block never enables them.
    pub(crate) fn set_compactions_enabled(&self, compacts: bool) {
        let compacts = compacts && self.bad_block.get().is_none();
        if self.compacts.load(Ordering::Relaxed) == compacts {
            return;
        }
        let disabled = if compacts { "false" } else { "true" };
        match may_block(|| {
            self.db
                .set_options(&[("disable_auto_compactions", disabled)])
        }) {
            Ok(()) => self.compacts.store(compacts, Ordering::Relaxed),
            Err(error) => {
                tracing::warn!(%error, enabled = compacts, "cannot switch automatic compactions")
            }
        }
    }

    /// Makes all state written so far durable. Memtables become durable in the order in which they
    /// were filled, so the durable state is always a prefix of the written state.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.check()?;
        may_block(|| self.flush_memtables()).map_err(|error| self.poison("a flush", error))
    }

    fn flush_memtables(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        // The channel carries nothing: dropping `ends` stops the thread that repeats the request.
        let (ends, ended) = mpsc::sync_channel::<()>(0);
        thread::scope(|scope| {
            // Without this thread the flush only lacks its retries, so a failed start is ignored.
            let again = thread::Builder::new().name("flush-again".to_owned());
            let _ = again.spawn_scoped(scope, move || self.retry_flush_until(&ended));
            let flushed = self.db.flush_opt(&options);
            drop(ends);
            flushed
        })
    }

    /// Requests the flush again until it ends. If one flush merges several memtables, RocksDB can
    /// drop a request that arrives while another flush is running. Its caller would then wait until
    /// that number of memtables is full.
    fn retry_flush_until(&self, ended: &mpsc::Receiver<()>) {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        while ended.recv_timeout(FLUSH_RETRY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // The thread that waits for the flush receives the same error.
            let _ = self.db.flush_opt(&options);
        }
    }

    /// Adds the files to the state in one durable, atomic step. A later file overrides an earlier
    /// one. The files are consumed. The caller must call [`Engine::check`] first.
    pub(crate) fn ingest(&self, files: Vec<PathBuf>) -> Result<(), StoreError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // Snapshots that are already open must not see the new keys.
        options.set_snapshot_consistency(true);
        // The files may overlap existing keys. RocksDB needs these two options to put them on top:
        // it gives them a new sequence number, and first flushes an overlapping memtable.
        options.set_allow_global_seqno(true);
        options.set_allow_blocking_flush(true);
        self.db
            .ingest_external_file_opts(&options, files)
            .map_err(|error| self.poison("the ingestion of a snapshot", error))
    }

    /// Reads one of the node's own records, which belong to no shard.
    pub(crate) fn meta_get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.check()?;
        match may_block(|| self.db.get_pinned_cf(self.meta_family(), key)) {
            Ok(value) => Ok(value.map(|value| Bytes::copy_from_slice(&value))),
            Err(error) => Err(self.poison("a read of node metadata", error)),
        }
    }

    /// Writes one of the node's own records durably.
    pub(crate) fn meta_put(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.check()?;
        let mut options = WriteOptions::default();
        options.set_sync(true);
        may_block(|| self.db.put_cf_opt(self.meta_family(), key, value, &options))
            .map_err(|error| self.poison("a write of node metadata", error))
    }

    /// Returns a numeric property of the state from the engine, or 0 if it is unknown.
    pub(crate) fn property(&self, name: &str) -> u64 {
        self.property_text(name).parse().unwrap_or(0)
    }

    /// See [`crate::Store::engine_property`].
    pub(crate) fn property_text(&self, name: &str) -> String {
        match self.db.property_value(name) {
            Ok(value) => value.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(name, %error, "cannot read RocksDB property");
                String::new()
            }
        }
    }

    /// Returns the bytes on disk of the state keys in `[from, to)`, without the data that is still
    /// in memory.
    pub(crate) fn approximate_bytes(&self, from: &[u8], to: &[u8]) -> u64 {
        let sizes = may_block(|| {
            self.db
                .get_approximate_sizes(&[rocksdb::Range::new(from, to)])
        });
        sizes.first().copied().unwrap_or(0)
    }

    /// Rewrites all files into the lowest level. This frees the disk space of deleted data.
    pub(crate) fn compact(&self) {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    /// Rewrites each file with keys between these bounds. False if compactions are disabled.
    /// A bound is a slot, the two bytes with which each key begins; `None` is an open end. An
    /// erasure calls this to remove deleted data from the disk.
    #[expect(
        unsafe_code,
        reason = "the crate rocksdb cannot choose the disk of a manual compaction"
    )]
    pub(crate) fn rewrite(&self, from: Option<[u8; 2]>, to: Option<[u8; 2]>) -> bool {
        if !self.compacts.load(Ordering::Relaxed) {
            return false;
        }
        let table_bytes = self.property("rocksdb.live-sst-files-size");
        // A manual compaction writes all files to one path: 0 is the own disk, and 1 the warm one.
        let is_warm = self.hot_bytes.is_some_and(|fitting| table_bytes > fitting);
        let bound = |key: Option<&[u8; 2]>| -> (*const c_char, usize) {
            key.map_or((ptr::null(), 0), |key| (key.as_ptr().cast(), key.len()))
        };
        let ((first, first_bytes), (end, end_bytes)) = (bound(from.as_ref()), bound(to.as_ref()));
        // RocksDB would skip the files of the lowest level. But they may have old values that a
        // snapshot needed at their last compaction, so they are rewritten, too.
        let bottommost = BottommostLevelCompaction::ForceOptimized as u8;
        // SAFETY: the database and both bounds outlive the calls, and a missing bound is null. Only
        // this block has the options. The path 1 exists if there is a warm tier.
        unsafe {
            let options = ffi::rocksdb_compactoptions_create();
            ffi::rocksdb_compactoptions_set_exclusive_manual_compaction(options, 0);
            ffi::rocksdb_compactoptions_set_bottommost_level_compaction(options, bottommost);
            ffi::rocksdb_compactoptions_set_target_path_id(options, is_warm.into());
            let db = self.db.as_raw_ptr();
            ffi::rocksdb_compact_range_opt(db, options, first, first_bytes, end, end_bytes);
            ffi::rocksdb_compactoptions_destroy(options);
        }
        true
    }

    /// RocksDB's sequence number of the last write.
    pub(crate) fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    fn meta_family(&self) -> &ColumnFamily {
        self.db.cf_handle(META).expect("opened with the database")
    }
}

/// A snapshot of the engine that also keeps the engine open.
pub(crate) struct PinnedSnapshot {
    // Declared before the engine from which it borrows, and therefore dropped first.
    snapshot: SnapshotWithThreadMode<'static, DB>,
    _engine: Arc<Engine>,
}

impl PinnedSnapshot {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        let engine = Arc::clone(engine);
        let db: *const DB = &engine.db;
        #[expect(
            unsafe_code,
            reason = "the snapshot borrows from the engine in the same struct, which safe Rust \
                cannot express"
        )]
        // SAFETY: the database is inside the `Arc`, so it does not move. This struct keeps the
        // `Arc` until the snapshot is dropped, because fields are dropped in order. The 'static
        // reference never leaves the struct: `get` shortens its lifetime.
        let db: &'static DB = unsafe { &*db };
        Self {
            snapshot: db.snapshot(),
            _engine: engine,
        }
    }

    pub(crate) fn get(&self) -> &SnapshotWithThreadMode<'_, DB> {
        &self.snapshot
    }
}

/// Write options for the state. They disable the write-ahead log, because the Raft log has the same
/// data.
pub(crate) fn state_write_options() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}
