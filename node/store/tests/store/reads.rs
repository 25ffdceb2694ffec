//! The cost of reads. Every send looks for an absent key.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use carillon_core::ids::ShardId;
use carillon_core::{ReadView, View, keys};
use carillon_store::{Interruption, Store, StoreError, StoreOptions, contain};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::states::{self, clock, slots};

const SHARD: ShardId = ShardId(1);
/// Enough keys that a single filter over all of them is larger than a shard of the cache.
const KEYS: u64 = 600_000;
const READS: u64 = 1_000;
const BYTES_PER_READ_MAX: u64 = 32 * 1024;

fn key(id: u64) -> Vec<u8> {
    let mut key = 10_u16.to_be_bytes().to_vec();
    key.push(keys::DEDUP);
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// Bytes that this thread has read from files so far.
fn bytes_read() -> u64 {
    let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    read.unwrap().parse().unwrap()
}

/// A regression test: the filters of large tables did not fit into the cache, so each read of an
/// absent key read a filter from disk. At 12,000 sends a second the nodes did nothing else.
#[test]
fn absent_keys_need_no_large_reads() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        memtable_bytes: 64 * 1024 * 1024,
        block_cache_bytes: 8 * 1024 * 1024,
        compaction_rate_bytes_per_second: 1_000_000_000,
        ..states::options(dir.path())
    };
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    // Even numbers exist, odd ones do not. The two tables overlap, so the compaction merges them
    // into a new table, from which the test reads.
    for half in 0..2 {
        for n in 0..KEYS / 1_000 {
            let mut batch = shard.begin();
            for id in (n * 1_000..(n + 1) * 1_000).filter(|id| id % 2 == half) {
                batch.put(&key(2 * id), b"value");
            }
            batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        }
        store.flush().unwrap();
    }
    store.compact();

    let batch = shard.begin();
    let mut random = SmallRng::seed_from_u64(7);
    let before = bytes_read();
    for _ in 0..READS {
        let odd = 2 * random.random_range(0..KEYS) + 1;
        assert!(batch.get(&key(odd)).is_none());
    }
    let per_read = (bytes_read() - before) / READS;
    assert!(per_read <= BYTES_PER_READ_MAX, "{per_read} bytes a read");
}

/// Each send scans the members of its conversation, and most files have none of them.
#[test]
fn scan_of_one_owner_reads_no_file_without_that_owner() {
    const FILES: u64 = 12;
    const OWNERS: u64 = 24_000;
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        memtable_bytes: 64 * 1024 * 1024,
        ..states::options(dir.path())
    };
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    let of_owner = |owner: u64, end: &[u8]| {
        let id = format!("{owner:05}");
        [&[0, 10, keys::MESSAGE], id.as_bytes(), end].concat()
    };
    // The files overlap, and random values keep each block at its full size on disk.
    let (mut random, mut value) = (SmallRng::seed_from_u64(7), [0; 1_000]);
    for file in 0..FILES {
        let mut batch = shard.begin();
        for owner in (file..OWNERS).step_by(FILES as usize) {
            random.fill(&mut value[..]);
            batch.put(&of_owner(owner, b"\0member"), &value);
        }
        batch.commit(&file.to_be_bytes(), clock(file)).unwrap();
        store.flush().unwrap();
    }

    let (reader, before) = (shard.reader(), bytes_read());
    for _ in 0..READS {
        let (owner, mut found) = (random.random_range(0..OWNERS), 0);
        let (from, to) = (of_owner(owner, &[0]), of_owner(owner, &[1]));
        reader.scan(&from, &to, false, &mut |_, _| {
            found += 1;
            ControlFlow::Continue(())
        });
        assert_eq!(found, 1);
    }
    let per_scan = (bytes_read() - before) / READS;
    assert!(per_scan <= 3 * 4_096, "{per_scan} bytes a scan");
}

#[test]
fn scan_of_several_ranges_has_only_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&states::options(dir.path())).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    let mut batch = shard.begin();
    for id in [1, 2, 3, 4, 5, 20, 21, 30, 40] {
        batch.put(&key(id), b"value");
    }
    batch.commit(b"1", clock(1)).unwrap();
    // Neighbours, empty ranges, and ranges after the last key.
    let ranges = [2..3, 3..4, 5..7, 8..9, 10..21, 31..41, 50..60, 70..80];
    let ranges = ranges.map(|range| (key(range.start), key(range.end)));
    let ranges = Vec::from_iter(ranges.iter().map(|(from, to)| (&from[..], &to[..])));
    let expected = [2, 3, 5, 20, 40].map(key);
    for limit in 1..=expected.len() + 1 {
        let mut found = Vec::new();
        shard.reader().scan_ranges(&ranges, &mut |key, _| {
            found.push(key.to_vec());
            if found.len() == limit {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        assert_eq!(found, &expected[..limit.min(expected.len())]);
    }
}

#[test]
fn read_of_many_keys_equals_single_reads_however_far_apart_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&states::options(dir.path())).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    let mut batch = shard.begin();
    for id in (100..900).filter(|id| id % 3 > 0) {
        batch.put(&key(id), &id.to_le_bytes());
    }
    batch.commit(b"1", clock(1)).unwrap();
    store.flush().unwrap();
    let reader = shard.reader();
    for (first, step) in [
        (0, 1),
        (90, 1),
        (200, 2),
        (0, 7),
        (101, 25),
        (880, 1),
        (500, 0),
    ] {
        let ids = (0..40).map(|index| first + index * step);
        let keys = Vec::from_iter(ids.clone().chain(ids.clone().rev()).chain(ids).map(key));
        let keys = Vec::from_iter(keys.iter().map(Vec::as_slice));
        let expected = Vec::from_iter(keys.iter().map(|key| reader.get(key)));
        assert_eq!(reader.get_many(&keys), expected, "from {first} by {step}");
    }
}

#[test]
fn caches_of_all_shards_stay_within_one_limit() {
    const CACHE_BYTES: usize = 256 << 10;
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        shard_cache_bytes: CACHE_BYTES,
        ..states::options(dir.path())
    };
    let store = Store::open(&options).unwrap();
    let mut shards = Vec::new();
    // Each shard fills its cache, and is idle from then on.
    for slot in 1..=40 {
        let id = ShardId(slot.into());
        let mut shard = store.shard(id, slots(slot, slot)).unwrap();
        let batch = shard.begin();
        for id in 0..5_000 {
            batch.get(&states::key(slot, keys::CONVERSATION_HEAD, id));
        }
        drop(batch);
        shards.push(shard);
        let bytes: usize = shards.iter().map(|shard| shard.cache_stats().bytes).sum();
        assert!((CACHE_BYTES / 2..=CACHE_BYTES).contains(&bytes), "{bytes}");
    }
}

#[test]
fn bad_block_fails_only_its_readers_and_is_remembered() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&states::options(dir.path())).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    let mut batch = shard.begin();
    (0..20_000).for_each(|id| batch.put(&key(id), &id.to_le_bytes()));
    batch.commit(b"applied", clock(1)).unwrap();
    store.flush().unwrap();
    store.compact();
    let scrub = || {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            next = store.scrub(&from, 10_000)?;
        }
        Ok::<(), StoreError>(())
    };
    scrub().unwrap();
    let files = std::fs::read_dir(store.path()).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|suffix| suffix == "sst")) {
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[100] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    assert_eq!(store.bad_block(), None);
    let reader = shard.reader();
    let failures = (0..20_000).filter_map(|id| contain(|| reader.get(&key(id))).err());
    let failures = Vec::from_iter(failures);
    assert!((1..2_000).contains(&failures.len()), "{}", failures.len());
    assert!(matches!(failures[0], Interruption::BadBlock(_)));
    assert!(scrub().unwrap_err().is_damage());
    assert!(reader.snapshot().unwrap().checksum().is_err());
    shard.begin().commit(b"later", clock(2)).unwrap();
    store.flush().unwrap();
    drop((reader, shard, store));
    let store = Store::open(&states::options(dir.path())).unwrap();
    assert!(store.bad_block().is_some());
    store.set_compactions_enabled(true);
    assert!(!store.rewrite(10, 11).unwrap(), "a compaction has run");
}

#[test]
fn dropped_batch_leaves_the_committed_state() {
    const SEED: u64 = 1;
    println!("seed {SEED}");
    let mut rng = SmallRng::seed_from_u64(SEED);
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&StoreOptions::new(dir.path().join("state"))).unwrap();
    let mut shard = store.shard(SHARD, slots(10, 10)).unwrap();
    let mut committed = BTreeMap::new();
    for round in 0..300 {
        let (mut batch, mut changed) = (shard.begin(), committed.clone());
        for _ in 0..rng.random_range(1..8) {
            let key = key(rng.random_range(0..=round / 10));
            let value = vec![rng.random::<u8>(); rng.random_range(0..20)];
            if value.is_empty() {
                batch.delete(&key);
                changed.remove(&key);
            } else {
                batch.put(&key, &value);
                changed.insert(key, value);
            }
        }
        if rng.random_bool(0.5) {
            batch.commit(b"applied", clock(1)).unwrap();
            committed = changed;
        } else {
            drop(batch);
        }
        // Unlike a reader, a batch scans the pending writes.
        let mut found = BTreeMap::new();
        shard
            .begin()
            .scan(&[0, 10], &[0, 11], false, &mut |key, value| {
                found.insert(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            });
        assert_eq!(found, committed, "round {round}");
    }
}
