//! Reduces configured sizes on a small disk, and under a small memory limit. The defaults are for
//! disks of several GiB, and 2 GiB of memory. On a smaller disk, log segments and one flush of the
//! state would fill it, and a node that cannot flush ends. With less memory, the kernel would kill
//! all nodes at about the same time, because their caches fill at the same rate.
//!
//! With more memory, the caches that are not configured grow.
//!
//! The node calls `fit` at its start, then `fit_default_streams` with the machine's memory, then
//! `fit_default_caches`, and last `fit_memory` if its cgroup has a limit. `fit` and `fit_memory`
//! only lower values, also those that the operator has set. The *reserve* is the disk space that a
//! node keeps free by rejecting new data.
//!
//! Invariant: on any disk, the writes that continue while commands are rejected fit into the
//! [reserve](crate::reserve).

use carillon_proto::capacity::{DEFAULT_STREAMS_MAX, streams_in};

use crate::search::MEMORY_BYTES_MIN as SEARCH_BYTES_MIN;
use crate::storage::{BLOCK_CACHE_BYTES, SHARD_CACHE_BYTES};
use crate::{ClientConfig, Config, LogConfig, StoreConfig};

// The divisors for the disk leave the default sizes of the log and the memtable unchanged from
// 4 GiB on. The tests check that, and that half of the reserve holds all memtables.

/// Maximum size of a log segment: the disk's size divided by this.
const SEGMENT_PARTS: u64 = 64;
/// Maximum size of the memtable, as such a part of the disk.
const MEMTABLE_PARTS: u64 = 128;
/// Maximum size of the log between two purges, as such a part.
const FLUSH_PARTS: u64 = 16;
/// Maximum size of the entries that the log retains for lagging replicas of one shard, as such a part.
const KEPT_PARTS: u64 = 256;
/// With a second, *warm* disk for rarely read state: maximum size of the state on the first disk,
/// as such a part. The log, compactions and new replicas need the rest.
const HOT_PARTS: u64 = 2;
/// No size that is fitted with these parts becomes smaller than this, except `hot_bytes`.
const BYTES_MIN: u64 = 1 << 20;

/// Maximum size of the block cache, of the shards' caches, and of the log entries in memory: the
/// memory limit divided by this.
const LARGE_CACHE_PARTS: u64 = 8;
/// The same for the memtable, the buffer of the search index and the cache of the cold tier.
const SMALL_CACHE_PARTS: u64 = 32;

/// The default sizes of the caches are for this much memory.
const DEFAULT_MEMORY_BYTES: u64 = 2 << 30;
/// The block cache grows by the memory beyond that, divided by this.
const BLOCK_CACHE_GROWTH_PARTS: u64 = 8;
/// The same for the shards' caches. They get more, because a record takes less memory there than its
/// block does. With the recipients, both take 3/8 of the further memory, and streams up to half.
const SHARD_CACHE_GROWTH_PARTS: u64 = 5;

fn usize_of(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The bytes by which a cache grows with this much memory.
fn growth(memory_bytes: u64, parts: u64) -> usize {
    usize_of(memory_bytes.saturating_sub(DEFAULT_MEMORY_BYTES) / parts)
}

/// Sets the sizes of the caches that are not configured, for this much memory.
pub fn fit_default_caches(store: &mut StoreConfig, memory_bytes: u64) {
    let block_bytes = BLOCK_CACHE_BYTES + growth(memory_bytes, BLOCK_CACHE_GROWTH_PARTS);
    let shard_bytes = SHARD_CACHE_BYTES + growth(memory_bytes, SHARD_CACHE_GROWTH_PARTS);
    store.block_cache_bytes.get_or_insert(block_bytes);
    store.shard_cache_bytes.get_or_insert(shard_bytes);
    tracing::info!(
        memory_bytes,
        store.block_cache_bytes,
        store.shard_cache_bytes,
        "sized the caches for the memory"
    );
}

/// Sets the limits of connections and streams that are not configured to what fits into this much
/// memory.
pub fn fit_default_streams(clients: &mut ClientConfig, memory_bytes: u64) {
    let streams = streams_in(memory_bytes).min(DEFAULT_STREAMS_MAX) as usize;
    clients.connections_max.get_or_insert(streams);
    clients.sessions_max.get_or_insert(streams);
}

/// Reduces caches, buffers and the number of streams, so that they fit into this much memory.
pub fn fit_memory(config: &mut Config, memory_bytes: u64) {
    let part = |parts: u64| usize_of((memory_bytes / parts).max(BYTES_MIN));
    let (large, small) = (part(LARGE_CACHE_PARTS), part(SMALL_CACHE_PARTS));
    let (log, store, clients) = (&mut config.log, &mut config.store, &mut config.clients);
    log.memory_bytes_max = log.memory_bytes_max.min(large);
    store.memtable_bytes = store.memtable_bytes.min(small);
    store.block_cache_bytes = Some(store.block_cache_bytes().min(large));
    // The default of the shards' caches grows faster than that part.
    let shard_bytes_max = large + growth(memory_bytes, SHARD_CACHE_GROWTH_PARTS);
    store.shard_cache_bytes = Some(store.shard_cache_bytes().min(shard_bytes_max));

    // `streams_in` gives the program and its streams half of the memory. The default sizes that
    // this function fits add up to at most 15/32 of it.
    let streams = streams_in(memory_bytes) as usize;
    clients.connections_max = Some(clients.connections_max().min(streams));
    clients.sessions_max = Some(clients.sessions_max().min(streams));
    if let Some(search) = &mut config.search {
        search.memory_bytes = search.memory_bytes.min(small.max(SEARCH_BYTES_MIN));
    }
    if let Some(cold) = &mut config.cold {
        cold.cache_bytes = cold.cache_bytes.min(small as u64);
    }

    tracing::info!(
        memory_bytes,
        store.block_cache_bytes,
        store.shard_cache_bytes,
        store.memtable_bytes,
        log.memory_bytes_max,
        "fitted caches and streams to the memory limit"
    );
}

/// Reduces sizes that do not fit on a disk of this size.
pub fn fit(log: &mut LogConfig, store: &mut StoreConfig, disk_bytes: u64) {
    let before = (log.segment_bytes, store.memtable_bytes);
    let most = |parts: u64| (disk_bytes / parts).max(BYTES_MIN);
    log.segment_bytes = log.segment_bytes.min(most(SEGMENT_PARTS));
    log.flush_after_bytes = log.flush_after_bytes.min(most(FLUSH_PARTS));
    log.retained_bytes_max = log.retained_bytes_max.min(most(KEPT_PARTS));
    store.hot_bytes = store.hot_bytes.min(disk_bytes / HOT_PARTS);
    store.memtable_bytes = store.memtable_bytes.min(usize_of(most(MEMTABLE_PARTS)));

    if before != (log.segment_bytes, store.memtable_bytes) {
        tracing::info!(
            disk_bytes,
            log.segment_bytes,
            store.memtable_bytes,
            "small disk: reduced the size of Raft log segments and memtables"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DiskConfig;
    use crate::reserve::Reserve;

    const MIB: u64 = 1 << 20;
    /// The store stalls writes at this many times the memtable size.
    const MEMTABLES_MAX: u64 = 3;

    fn fitted(disk_bytes: u64) -> (LogConfig, StoreConfig) {
        let (mut log, mut store) = (LogConfig::default(), StoreConfig::default());
        fit(&mut log, &mut store, disk_bytes);
        (log, store)
    }

    #[test]
    fn keeps_default_sizes_on_disk_of_4_gib() {
        let ((log, store), was) = (fitted(4096 * MIB), LogConfig::default());
        assert_eq!(log.segment_bytes, was.segment_bytes);
        assert_eq!(log.flush_after_bytes, was.flush_after_bytes);
        assert_eq!(log.retained_bytes_max, was.retained_bytes_max);
        assert_eq!(store.memtable_bytes, StoreConfig::default().memtable_bytes);
    }

    #[test]
    fn hot_bytes_is_at_most_half_of_first_disk() {
        let hot_bytes = |disk_mib| fitted(disk_mib * MIB).1.hot_bytes / MIB;
        assert_eq!(hot_bytes(20_000), 10_000);
        assert_eq!(hot_bytes(1_000_000), StoreConfig::default().hot_bytes / MIB);
    }

    #[test]
    fn half_of_reserve_fits_all_memtables() {
        for disk_mib in [128, 256, 300, 1_000, 2_000, 10_000, 100_000] {
            let (log, store) = fitted(disk_mib * MIB);
            let reserve = Reserve::new(&DiskConfig::default(), &log, &store);
            let reserve_bytes = reserve.bytes(disk_mib * MIB);
            let in_memory = MEMTABLES_MAX * store.memtable_bytes as u64;
            let (out, eighth) = (reserve_bytes / 2, disk_mib * MIB / 8);
            assert!(out > in_memory, "{disk_mib} MiB: {out} for {in_memory}");
            assert!(reserve_bytes <= eighth, "{disk_mib} MiB: {reserve_bytes}");
        }
    }
}
