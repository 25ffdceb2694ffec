//! Options of a store, and the engine settings that follow from them.
//!
//! The *engine* is RocksDB, and the *state* is the data of all shards. A *batch* has the changes of
//! some log entries of one shard. Each key begins with its *slot*, a hash of two bytes.
//! A shard collects its *pending changes* in memory, and writes them to the engine together. `meta`
//! is the column family of the node's own records, which no Raft log has.
//!
//! The Raft log is the write-ahead log of the state, so the state is written without one. The
//! settings have one goal: a batch costs only its memtable inserts and never waits for the disk.
//! Settings that operators have no reason to change are constants here, not fields of
//! [`StoreOptions`].

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, CompactionPri, DBCompressionType, DBPath,
    LogLevel, MergeOperands, Options,
};

use crate::error::StoreError;
use crate::owner_filter;

/// Background threads of the engine: one for flushes, one for compactions.
const BACKGROUND_JOBS: i32 = 2;
/// Number of memtables that one flush merges. An insert is cheap while the memtable fits into the
/// CPU caches, so memtables are small. A record that changes often is then written to disk only
/// once for all of them.
const MEMTABLES_PER_FLUSH: i32 = 8;
/// Number of memtables, including the active one, at which writers must wait for a flush.
const MEMTABLES_MAX: i32 = 3 * MEMTABLES_PER_FLUSH;
/// The pending changes of a shard are at most one part in this many of a memtable. The engine puts a
/// whole write into one memtable, so larger writes would exceed the space that a node reserves for
/// flushes.
const PENDING_PARTS: usize = 8;
/// Size of a memtable's bloom filter over keys and owners, as a fraction of the memtable. Without the
/// filter, a read of an absent key searches all memtables. Every send has such a read: the check
/// for a duplicate.
const MEMTABLE_BLOOM_RATIO: f64 = 0.05;
/// Makes an insert into the memtable search from the previous one with the same first byte, not from
/// the top. A write is almost sorted, so the two are close. The Rust API has no setter for this.
const INSERT_HINTS: &str = "memtable_insert_with_hint_prefix_extractor=fixed:1";
/// Number of older versions of a key that a scan skips before it seeks the next key. Records that
/// change with every message, such as the rows of a conversation list, have dozens of versions in
/// the memtables. Skipping many of them costs as much as one seek.
const VERSIONS_PASSED: u64 = 64;
/// Minimum size of the first level after level 0. Level 0 is also compacted at this size.
const LEVEL_BASE_BYTES_MIN: u64 = 256 * 1024 * 1024;
/// Size of a level divided by that of the level above. New records arrive in all slots, so a
/// compaction rewrites up to this many old bytes for each new one (decision 0003).
const LEVEL_RATIO: f64 = 4.0;
/// Number of levels. They keep that ratio up to a last level of 4 TiB.
const LEVELS: i32 = 9;
/// Bits per key or owner in the bloom filter: about 1 % false positives.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// Uncompressed size of a block. A lookup that misses the caches decompresses a whole one.
const BLOCK_BYTES: usize = 4 * 1024;
/// Size of a partition of a file's index or filter. The list of all partitions stays in memory, so
/// smaller ones would fill the block cache of a large store.
const PARTITION_BYTES: usize = 8 * 1024;
/// Size of one table file.
const TABLE_BYTES: u64 = 64 * 1024 * 1024;
/// Numbers of table files in level 0 that start a compaction, slow writers down, and stop writers.
const LEVEL0_FILES: (i32, i32, i32) = (16, 32, 48);
/// Maximum number of bytes that one compaction reads and writes: all of level 0 with the
/// overlapping files, or the part of a lower level that [`StoreOptions::state`] allows.
pub(crate) const COMPACTION_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// The store reports a write stall ([`crate::Store::is_write_stalled`]) this number of memtables or
/// level 0 files before its writers would have to wait. The margin holds the writes that arrive
/// until all writers have seen the report.
const WRITE_STALL_MARGIN: u64 = 4;
pub(crate) const WRITE_STALL_MEMTABLES: u64 = MEMTABLES_MAX as u64 - WRITE_STALL_MARGIN;
pub(crate) const WRITE_STALL_LEVEL0_FILES: u64 = LEVEL0_FILES.2 as u64 - WRITE_STALL_MARGIN;
/// Bytes between two background syncs of a table file. Without them, the last sync would block the
/// disk while the Raft log needs it.
const BYTES_PER_SYNC: u64 = 1024 * 1024;
/// Number of the engine's own log files to keep, and the size of one.
const ENGINE_LOG_FILES_MAX: usize = 4;
const ENGINE_LOG_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Size of the write-ahead log above which RocksDB flushes `meta`, its only user, and deletes the
/// log's files. It is small because it also limits their number: each new memtable of the state
/// starts another file, so a file may have just one record.
const META_LOG_BYTES_MAX: u64 = 4 * 1024;
/// Period over which the rate limit is spread. RocksDB adjusts the rate every 100 periods: down to
/// a twentieth of the limit while few writes wait, and up by 5 % each time while many do. With a
/// much shorter period, a busy CPU makes RocksDB miss periods and mistake that for few writes.
const RATE_LIMIT_REFILL_US: i64 = 10_000;
/// One in this number of rate-limited requests of low priority goes before a request of high
/// priority.
const RATE_LIMIT_FAIRNESS: i32 = 10;

/// Called with the name of a point in the write path. Tests kill the process there.
pub type Failpoint = fn(&'static str);

/// Called once with the error that makes the store unusable. The store then returns the error or,
/// for a read that cannot return one, aborts the process.
pub type FatalHook = Arc<dyn Fn(&StoreError) + Send + Sync>;

/// A larger and cheaper disk for rarely read data.
#[derive(Clone, Debug)]
pub struct WarmTier {
    /// A directory on this disk. Created if it does not exist; its parent must exist.
    pub path: PathBuf,
    /// Approximate number of bytes that stay on the database's own disk: new files, and the levels
    /// that fit.
    pub hot_bytes: u64,
    /// Maximum age of a file before it is rewritten to the disk where it belongs. Files that arrive
    /// as a whole (from a snapshot), or that are older than the warm tier, are on the database's
    /// own disk at first, even if they are rarely read.
    pub rewritten_after: Duration,
}

/// Options for opening a [`crate::Store`].
#[derive(Clone)]
pub struct StoreOptions {
    /// Directory of the database. Created if it does not exist; its parent must exist.
    pub path: PathBuf,
    /// Bytes of state that are collected in memory before a flush. The store subtracts a random
    /// part of up to a quarter, because the replicas of a shard write the same data and would
    /// otherwise all flush at the same time. The store reports a write stall at 2.5 times this
    /// size. A larger value writes less to disk, but a flush uses the CPU for longer, and more must
    /// be replayed from the log after a crash. At least 512 KiB. Default 32 MiB.
    pub memtable_bytes: usize,
    /// Size in bytes of the cache of uncompressed blocks, shared by all shards. Default 256 MiB.
    pub block_cache_bytes: usize,
    /// Size in bytes of the caches of frequently read records (heads, rows, members, markers) of
    /// all open shards together. Each has an equal part. Default 144 MiB.
    pub shard_cache_bytes: usize,
    /// Bytes of keys and values that each open shard collects before it writes them to the engine.
    /// Records that change often are then written once for many changes, but a single write takes
    /// longer. 0 writes every commit at once. Default 512 KiB. The store uses at most 1/64 of
    /// `memtable_bytes`.
    pub pending_bytes_max: usize,
    /// Maximum number of bytes per second that flushes and compactions write together. They get a
    /// twentieth of it while there is little to write, and 5 % more each second while there is
    /// much. A compaction at full speed would take the CPU from message processing for a second.
    /// Default 320 MB/s.
    pub compaction_rate_bytes_per_second: u64,
    /// A second disk for the files of the engine's last levels. Once set, the store always needs
    /// this directory. Default: none.
    pub warm: Option<WarmTier>,
    /// RocksDB options that replace the store's own, as `name=value;…`. Tests and measurements
    /// scale the files down with them. Default: none.
    pub engine_overrides: String,
    /// Called at named points of the write path. Default: does nothing.
    pub failpoint: Failpoint,
    /// Called with the error that makes the store unusable. The default does nothing, because the
    /// store also returns the error or aborts the process.
    pub on_fatal: FatalHook,
}

impl StoreOptions {
    /// Returns the default options for a store in `path`.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            memtable_bytes: 32 * 1024 * 1024,
            block_cache_bytes: 256 * 1024 * 1024,
            shard_cache_bytes: 144 * 1024 * 1024,
            pending_bytes_max: 512 * 1024,
            compaction_rate_bytes_per_second: 320_000_000,
            warm: None,
            engine_overrides: String::new(),
            failpoint: |_| {},
            on_fatal: Arc::new(|_| {}),
        }
    }

    /// Bytes that a shard collects before it writes them to the engine.
    pub(crate) fn pending_bytes(&self) -> usize {
        let one_memtable_bytes = self.memtable_bytes / MEMTABLES_PER_FLUSH as usize;
        self.pending_bytes_max
            .min(one_memtable_bytes / PENDING_PARTS)
    }

    /// Returns the options of the whole database.
    ///
    /// # Errors
    /// If a path contains a zero byte, or RocksDB does not know an option.
    pub(crate) fn database(&self) -> Result<Options, rocksdb::Error> {
        let mut options =
            Options::default().get_options_from_string(owner_filter::TOTAL_ORDER_BY_DEFAULT)?;
        if let Some(warm) = &self.warm {
            options.set_db_paths(&[
                DBPath::new(&self.path, warm.hot_bytes)?,
                DBPath::new(&warm.path, u64::MAX)?,
            ]);
        }
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_paranoid_checks(true);
        // -1 keeps all table files open, so that no read has to open one.
        options.set_max_open_files(-1);
        options.set_max_background_jobs(BACKGROUND_JOBS);
        // Waiting writers sleep. Spinning would take CPU time from the writer that they wait for.
        options.set_enable_write_thread_adaptive_yield(false);
        options.set_bytes_per_sync(BYTES_PER_SYNC);
        options.set_max_total_wal_size(META_LOG_BYTES_MAX);
        // Flushes and compactions run at normal priority, because postponed work only accumulates.
        // Instead, the rate limit spreads the work over time and adapts to the amount of data.
        options.set_auto_tuned_ratelimiter(
            i64::try_from(self.compaction_rate_bytes_per_second).unwrap_or(i64::MAX),
            RATE_LIMIT_REFILL_US,
            RATE_LIMIT_FAIRNESS,
        );
        options.set_keep_log_file_num(ENGINE_LOG_FILES_MAX);
        options.set_max_log_file_size(ENGINE_LOG_BYTES_MAX);
        options.set_log_level(LogLevel::Warn);
        options.set_stats_dump_period_sec(0);
        options.get_options_from_string(&self.engine_overrides)
    }

    /// Options of the column family for the shards' state.
    ///
    /// # Errors
    /// If RocksDB does not know an option.
    pub(crate) fn state(&self) -> Result<Options, rocksdb::Error> {
        let hinted = Options::default().get_options_from_string(INSERT_HINTS)?;
        let cache = Cache::new_lru_cache(self.block_cache_bytes);
        let mut options = with_tables(hinted, Some(&cache));
        owner_filter::add_to(&mut options);
        options.set_merge_operator_associative("carillon.append", concatenate);
        // Subtract a random part, so that the replicas of a shard do not flush at the same time.
        // `RandomState` only supplies the random number.
        let less_at_most = self.memtable_bytes as u64 / 4;
        let less = RandomState::new().hash_one(0_u8) % less_at_most.max(1);
        let flushed_bytes = self.memtable_bytes - less as usize;
        options.set_write_buffer_size(flushed_bytes / MEMTABLES_PER_FLUSH as usize);
        options.set_min_write_buffer_number_to_merge(MEMTABLES_PER_FLUSH);
        options.set_max_write_buffer_number(MEMTABLES_MAX);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
        options.set_memtable_whole_key_filtering(true);
        options.set_max_sequential_skip_in_iterations(VERSIONS_PASSED);
        // With very large memtables, the level still holds four flushes.
        options
            .set_max_bytes_for_level_base(LEVEL_BASE_BYTES_MIN.max(4 * self.memtable_bytes as u64));
        options.set_max_bytes_for_level_multiplier(LEVEL_RATIO);
        options.set_num_levels(LEVELS);
        let (compact, slow, stop) = LEVEL0_FILES;
        options.set_level_zero_file_num_compaction_trigger(compact);
        options.set_level_zero_slowdown_writes_trigger(slow);
        options.set_level_zero_stop_writes_trigger(stop);
        options.set_max_compaction_bytes(COMPACTION_BYTES_MAX);
        options.set_compaction_pri(CompactionPri::MinOverlappingRatio);
        options.set_level_compaction_dynamic_level_bytes(true);
        if let Some(warm) = &self.warm {
            options.set_periodic_compaction_seconds(warm.rewritten_after.as_secs());
        }
        options.get_options_from_string(&self.engine_overrides)
    }

    /// Options of the column family for the node's own records.
    pub(crate) fn meta() -> Options {
        with_tables(Options::default(), None)
    }

    /// Options of the table files of a snapshot.
    pub(crate) fn snapshot_file() -> Options {
        let mut options = with_tables(Options::default(), None);
        owner_filter::add_to(&mut options);
        options
    }
}

impl fmt::Debug for StoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreOptions")
            .field("path", &self.path)
            .field("memtable_bytes", &self.memtable_bytes)
            .field("warm", &self.warm)
            .field("block_cache_bytes", &self.block_cache_bytes)
            .field("shard_cache_bytes", &self.shard_cache_bytes)
            .field("pending_bytes_max", &self.pending_bytes_max)
            .field(
                "compaction_rate_bytes_per_second",
                &self.compaction_rate_bytes_per_second,
            )
            .finish_non_exhaustive()
    }
}

/// The merge operator for [`carillon_core::View::append`]. It is associative, so a value does not
/// depend on when a replica flushes or compacts.
fn concatenate(_key: &[u8], start: Option<&[u8]>, appended: &MergeOperands) -> Option<Vec<u8>> {
    Some(Vec::from_iter(start.into_iter().chain(appended)).concat())
}

/// Adds the options of the table files. They are the same everywhere, because a snapshot's files
/// become files of the database.
fn with_tables(mut options: Options, cache: Option<&Cache>) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(BLOCK_BYTES);
    // `false` selects full filters instead of one for each block. Only those can be partitioned.
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_whole_key_filtering(true);
    // Partitions the filters. As a single block, the filter of a table with small records has
    // several MiB. That is too large for a shard of the block cache, so every read of a key would
    // read the filter from disk.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(PARTITION_BYTES);
    table.set_pin_top_level_index_and_filter(true);
    // Fixed, so that an update of RocksDB does not change the files that nodes exchange.
    table.set_format_version(5);
    if let Some(cache) = cache {
        table.set_block_cache(cache);
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    }
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_bottommost_compression_type(DBCompressionType::Zstd);
    options.set_target_file_size_base(TABLE_BYTES);
    options
}
