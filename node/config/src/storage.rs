//! `[log]`, `[store]` and `[disk]`: sizes of the data on a node.
//!
//! The **log** has the Raft entries of all shards of a node, in files called segments. The
//! **state** is the result of applying them. A **flush** writes the state to disk, and only then
//! may the log purge these entries.
//!
//! On a small disk, `fit.rs` reduces the sizes of segments, flushes, retained entries, the memtable
//! and the hot state. So a node may run with less than these values.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

use carillon_log::LogOptions;
use serde::Deserialize;

/// Sizes of the Raft log.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Size of a preallocated segment file, in bytes. Default: 67108864.
    ///
    /// For tests only.
    pub segment_bytes: u64,
    /// Maximum size of the entries in memory, in bytes, for all shards together. Default:
    /// 33554432.
    pub memory_bytes_max: usize,
    /// The node flushes the state and purges the log after this many appended bytes. Default:
    /// 134217728.
    pub flush_after_bytes: u64,
    /// Maximum number of flushed entries that the log retains for each shard, so that a replica
    /// needs no snapshot after a short downtime. Default: 65536.
    ///
    /// For tests only.
    pub retained_entries_max: u64,
    /// Maximum size of these entries in bytes, or a quarter of the shard's state, if that is more.
    /// Beyond that a snapshot costs less than the log. Not an option: only a small disk reduces it.
    #[serde(skip)]
    pub retained_bytes_max: u64,
}

/// Size of the garbage at which the log rewrites old files, in segments. Garbage is purged entries
/// that stay on disk because their segment has other entries that are still needed.
const GARBAGE_SEGMENTS: u64 = 4;

impl LogConfig {
    /// The options to open the log in this data directory.
    pub fn options(&self, data_dir: &Path) -> LogOptions {
        let defaults = LogOptions::new(data_dir.join("log"));
        let garbage_bytes_max = GARBAGE_SEGMENTS * self.segment_bytes;
        LogOptions {
            segment_bytes: self.segment_bytes,
            memory_tail_bytes_max: self.memory_bytes_max as u64,
            // A small disk has smaller segments and so less garbage. Larger ones do not raise the
            // limit.
            garbage_bytes_max: garbage_bytes_max.min(defaults.garbage_bytes_max),
            ..defaults
        }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            memory_bytes_max: 32 << 20,
            flush_after_bytes: 128 << 20,
            retained_entries_max: 65_536,
            retained_bytes_max: 16 << 20,
        }
    }
}

/// Sizes of the state store.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreConfig {
    /// Approximate size of the state in memory at which the node flushes it, in bytes. Default:
    /// 33554432.
    pub memtable_bytes: usize,
    /// Size of the block cache, in bytes. Default: 268435456, and more with over 2 GiB of memory
    /// ([`crate::Config::fit_default_caches`]).
    pub block_cache_bytes: Option<usize>,
    /// Size of the caches of recently used records and conversation lists, for all shards together,
    /// in bytes. The recipients of conversations get a quarter more. Default: 201326592, and more
    /// with over 2 GiB of memory.
    pub shard_cache_bytes: Option<usize>,
    /// Maximum write rate of flushes and compactions together, in bytes per second; a twentieth of
    /// it under light load. Default: 320000000.
    pub compaction_rate_bytes_per_s: u64,
    /// A directory on a larger and cheaper disk for data that is rarely read. The node moves
    /// existing data and new replicas there within three days. You cannot remove this directory
    /// later. Default: none.
    pub warm_dir: Option<PathBuf>,
    /// With `warm_dir`: approximate size of the state that stays in `data_dir`, in bytes, at most
    /// half of its disk. Default: 68719476736.
    pub hot_bytes: u64,
    /// Pause between two scrubs, which read the log and the state to find damage. Default: 24h.
    #[serde(with = "humantime_serde")]
    pub scrub_interval: Duration,
    /// Rate at which each pass over the data reads, such as the scrub, in bytes per second before
    /// compression. Default: 8388608.
    pub scrub_bytes_per_s: NonZeroU64,
    /// Time after the request of an erasure by which its data has left the disks, the search index and
    /// the cold tier. Default: 28d.
    #[serde(with = "humantime_serde")]
    pub erasure_deadline: Duration,
}

/// The sizes of the caches of a node that knows no memory limit or budget.
pub(crate) const BLOCK_CACHE_BYTES: usize = 256 << 20;
pub(crate) const SHARD_CACHE_BYTES: usize = 192 << 20;

impl StoreConfig {
    /// The size of the block cache.
    #[must_use]
    pub fn block_cache_bytes(&self) -> usize {
        self.block_cache_bytes.unwrap_or(BLOCK_CACHE_BYTES)
    }

    /// The size of the caches of all shards.
    #[must_use]
    pub fn shard_cache_bytes(&self) -> usize {
        self.shard_cache_bytes.unwrap_or(SHARD_CACHE_BYTES)
    }

    /// The part of `shard_cache_bytes` for conversation lists: a quarter. The lists of recipients get
    /// as much, in addition.
    #[must_use]
    pub fn list_cache_bytes(&self) -> usize {
        self.shard_cache_bytes() / 4
    }
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            memtable_bytes: 32 << 20,
            block_cache_bytes: None,
            shard_cache_bytes: None,
            compaction_rate_bytes_per_s: 320_000_000,
            warm_dir: None,
            hot_bytes: 64 << 30,
            scrub_interval: Duration::from_secs(24 * 60 * 60),
            scrub_bytes_per_s: NonZeroU64::new(8 << 20).expect("not zero"),
            erasure_deadline: Duration::from_secs(28 * 24 * 60 * 60),
        }
    }
}

/// The disk of a node.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskConfig {
    /// Free space in bytes that is reserved for work that must continue when the disk is nearly
    /// full. Below it the node rejects commands and transfers its leaderships to other nodes. 0: a
    /// fiftieth of the disk, at most 4 GiB, but at least twice `log.segment_bytes` and eight times
    /// `store.memtable_bytes`. Default: 0.
    pub reserve_bytes: u64,
}
