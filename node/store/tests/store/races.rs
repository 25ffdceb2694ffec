//! Commits while a reader works without the shard's lock.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use carillon_core::ids::ShardId;
use carillon_core::{ReadView, View, keys};
use carillon_store::{ShardStore, Store, StoreOptions};

use crate::states::{self, clock, contents, key, slots};

const SHARD: ShardId = ShardId(1);
const PAUSE_LIMIT: Duration = Duration::from_secs(30);
const LARGE_CACHE_BYTES: usize = 1 << 20;

/// A failpoint at which a thread reports its arrival, and waits.
type Pause = (&'static str, Sender<()>, Receiver<()>);

thread_local! {
    static PAUSE: Cell<Option<Pause>> = const { Cell::new(None) };
}

fn pause(point: &'static str) {
    match PAUSE.take() {
        Some((name, arrived, resumed)) if name == point => {
            arrived.send(()).unwrap();
            resumed
                .recv_timeout(PAUSE_LIMIT)
                .expect("the writer must not wait for this reader");
        }
        other => PAUSE.set(other),
    }
}

/// Runs `write` while `read` is at a failpoint on another thread.
fn race(point: &'static str, read: impl FnOnce() + Send, write: impl FnOnce()) {
    let ((arrived, arrival), (resume, resumed)) = (channel(), channel());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            PAUSE.set(Some((point, arrived, resumed)));
            read();
        });
        arrival.recv_timeout(PAUSE_LIMIT).expect(point);
        write();
        resume.send(()).unwrap();
    });
}

fn open(dir: &std::path::Path, shard_cache_bytes: usize) -> (Store, ShardStore) {
    let options = StoreOptions {
        failpoint: pause,
        shard_cache_bytes,
        ..StoreOptions::new(dir.join("state"))
    };
    let store = Store::open(&options).unwrap();
    let shard = store.shard(SHARD, slots(10, 10)).unwrap();
    (store, shard)
}

/// Sets a key, and writes it to the engine.
fn write(shard: &mut ShardStore, key: &[u8], value: &[u8]) {
    let mut batch = shard.begin();
    batch.put(key, value);
    batch.commit(value, clock(1)).unwrap();
    shard.snapshot().unwrap();
}

#[test]
fn batches_see_all_commits_and_do_not_wait_while_a_reader_writes() {
    for cache_bytes in [0, LARGE_CACHE_BYTES] {
        let dir = tempfile::tempdir().unwrap();
        let (_store, mut shard) = open(dir.path(), cache_bytes);
        let (reader, range) = (shard.reader(), shard.slots());
        (1..=20).for_each(|n| states::commit(&mut shard, n));
        let scan = || assert_eq!(contents(&reader, range), states::expected(SHARD, range, 20));
        race("store.before_write", scan, || {
            (21..=30).for_each(|n| states::commit(&mut shard, n));
            let state = states::expected(SHARD, range, 30);
            assert_eq!(contents(&shard.begin(), range), state);
            for (key, value) in state {
                assert_eq!(shard.begin().get(&key).unwrap(), value);
                assert_eq!(reader.get(&key).unwrap(), value);
            }
        });
        states::assert_is(&mut shard, 30, "after the write");
    }
}

#[test]
fn reader_caches_no_value_that_has_changed_since_its_read() {
    let row = |id| key(10, keys::CONVERSATION_ROW, id);
    // The reads of other keys evict the changed one.
    for other_reads in [0, 1_000] {
        let dir = tempfile::tempdir().unwrap();
        let (_store, mut shard) = open(dir.path(), 4_096);
        let reader = shard.reader();
        let read = || assert_eq!(reader.get_many(&[&row(0)]), [None]);
        race("store.before_cache_fill", read, || {
            write(&mut shard, &row(0), b"new");
            (1..=other_reads).for_each(|id| _ = shard.begin().get(&row(id)));
        });
        assert_eq!(shard.begin().get(&row(0)).unwrap(), "new");
    }
}

#[test]
fn reader_fills_the_cache_only_while_its_writer_is_open() {
    let (dir, row) = (
        tempfile::tempdir().unwrap(),
        key(10, keys::CONVERSATION_ROW, 0),
    );
    let (store, shard) = open(dir.path(), LARGE_CACHE_BYTES);
    let former = shard.reader();
    drop(shard);
    assert_eq!(former.get_many(&[&row]), [None]);
    let reopen = || store.shard(SHARD, slots(10, 10)).unwrap();
    write(&mut reopen(), &row, b"new");
    assert_eq!(former.get(&row).unwrap(), "new");

    let mut shard = reopen();
    let reader = shard.reader();
    let lookup = || assert_eq!(reader.get(&row).unwrap(), "new");
    race(
        "store.before_cache_fill",
        || _ = reader.get_many(&[&row]),
        lookup,
    );
    assert_eq!(shard.begin().get(&row).unwrap(), "new");
    assert_eq!(shard.cache_stats().hits, 1);
}

#[test]
fn concurrent_readers_miss_no_earlier_commit_and_change_no_value() {
    const COMMITS: u64 = 5_000;
    let dir = tempfile::tempdir().unwrap();
    let (_store, mut shard) = open(dir.path(), 2_048);
    let (reader, range) = (shard.reader(), shard.slots());
    let rows = Vec::from_iter((0..20).map(|id| key(10, keys::CONVERSATION_ROW, id)));
    let rows = Vec::from_iter(rows.iter().map(Vec::as_slice));
    let number = |value: &[u8]| u64::from_be_bytes(value.try_into().unwrap());
    // Each commit adds one to a row, so no read may have a smaller sum than an earlier one.
    let read = || {
        let mut scanned = 0;
        for _ in 0..COMMITS / 5 {
            let found: u64 = reader
                .get_many(&rows)
                .iter()
                .flatten()
                .map(|value| number(value))
                .sum();
            assert!(found >= scanned);
            scanned = contents(&reader, range)
                .values()
                .map(|value| number(value))
                .sum();
            assert!(scanned >= found);
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|_| _ = scope.spawn(read));
        for (n, row) in (0..COMMITS).zip(rows.iter().cycle()) {
            let mut batch = shard.begin();
            let count = batch.get(row).map_or(0, |value| number(&value));
            assert_eq!(count, n / rows.len() as u64);
            batch.put(row, &(count + 1).to_be_bytes());
            batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        }
    });
}

#[test]
fn each_append_is_read_once_while_readers_write() {
    let dir = tempfile::tempdir().unwrap();
    let (_store, mut shard) = open(dir.path(), 2_048);
    let (reader, page) = (shard.reader(), key(10, keys::INBOX, 0));
    let all = Vec::from_iter((0..=u8::MAX).cycle().take(500));
    let read = || {
        for _ in &all {
            assert!(all.starts_with(&reader.get(&page).unwrap_or_default()));
        }
    };
    std::thread::scope(|scope| {
        (0..2).for_each(|_| _ = scope.spawn(read));
        for (n, byte) in all.iter().enumerate() {
            let mut batch = shard.begin();
            assert_eq!(batch.get(&page).unwrap_or_default(), all[..n]);
            batch.append(&page, &[*byte]);
            assert_eq!(batch.get(&page).unwrap(), all[..=n]);
            batch.commit(&n.to_be_bytes(), clock(1)).unwrap();
            assert_eq!(reader.last_byte(&page), Some(*byte));
        }
    });
}
