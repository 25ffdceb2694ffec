//! Commits that arrive faster than the disk can write them.

use std::time::{Duration, Instant};

use carillon_core::ids::ShardId;
use carillon_core::{View, keys};
use carillon_store::{Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::states::{self, clock, key, slots};

const SHARD: ShardId = ShardId(1);
const VALUE_BYTES: usize = 4 * 1024;
/// Much more than the memtables of this test hold.
const COMMITS_MAX: u64 = 100_000;
const PATIENCE: Duration = Duration::from_secs(60);

/// A regression test: a commit that waits in the engine holds a lock and a thread until the disk
/// catches up. A node with messages too large for its disk answered no request for ten seconds.
#[test]
fn write_stall_is_reported_before_commit_waits() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        // Slower than any disk, so that writes have to wait.
        compaction_rate_bytes_per_second: 4_000_000,
        ..states::options(dir.path())
    };
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(0, 9)).unwrap();
    let mut random = SmallRng::seed_from_u64(1);
    let mut stalls = 0;
    for n in 0..COMMITS_MAX {
        if store.is_write_stalled() {
            assert!(
                !store.stats().write_stopped,
                "the stall was reported too late"
            );
            let began = Instant::now();
            while store.flush_to_relieve_stall().unwrap() {
                assert!(began.elapsed() < PATIENCE, "the stall does not end");
            }
            assert!(!store.is_write_stalled());
            stalls += 1;
            if stalls == 3 {
                break;
            }
        }
        let mut value = vec![0_u8; VALUE_BYTES];
        random.fill(&mut value[..]);
        let mut batch = shard.begin();
        batch.put(&key(0, keys::MESSAGE, n), &value);
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
    }
    assert_eq!(stalls, 3, "there was no write stall");
}

/// A node reserves disk space for four times `memtable_bytes`, which is small on a small disk.
#[test]
fn unflushed_state_stays_within_reserve_when_memtables_are_small() {
    const MEMTABLE_BYTES: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        memtable_bytes: MEMTABLE_BYTES,
        compaction_rate_bytes_per_second: 4_000_000,
        ..StoreOptions::new(dir.path().join("state"))
    };
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(0, 9)).unwrap();
    let mut random = SmallRng::seed_from_u64(1);
    for n in (0..COMMITS_MAX).take_while(|_| !store.is_write_stalled()) {
        let mut value = vec![0_u8; VALUE_BYTES];
        random.fill(&mut value[..]);
        let mut batch = shard.begin();
        batch.put(&key(0, keys::MESSAGE, n), &value);
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        let unflushed_bytes = store.stats().memtable_bytes;
        assert!(
            unflushed_bytes < 4 * MEMTABLE_BYTES as u64,
            "{unflushed_bytes} bytes"
        );
    }
    assert!(store.is_write_stalled());
    // The store closes while flushes are queued, which must not hang.
    drop((shard, store));
}

/// On a disk without free space for a compaction, compactions are disabled. No write may then wait
/// for one.
#[test]
fn writes_do_not_stall_when_compactions_are_disabled() {
    /// More files than the engine accepts before it stops writers for a compaction.
    const FILES: u64 = 50;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&states::options(dir.path())).unwrap();
    let mut shard = store.shard(SHARD, slots(0, 9)).unwrap();
    store.set_compactions_enabled(false);
    for n in 0..FILES {
        let mut batch = shard.begin();
        // Writes the same keys again. Otherwise the compaction would only move the files.
        batch.put(&key(0, keys::MESSAGE, n % 2), &[1; VALUE_BYTES]);
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        store.flush().unwrap();
        assert!(!store.is_write_stalled(), "after {n} files");
    }
    assert!(store.stats().level0_files >= FILES, "a compaction ran");
    store.set_compactions_enabled(true);
    let began = Instant::now();
    while store.stats().level0_files >= FILES {
        assert!(began.elapsed() < PATIENCE, "no compaction runs");
        std::thread::sleep(Duration::from_millis(10));
    }
}
