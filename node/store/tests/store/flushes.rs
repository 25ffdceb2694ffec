//! Flushes from several threads at once.

use std::sync::{Arc, Barrier, mpsc};
use std::thread;
use std::time::Duration;

use carillon_core::ids::ShardId;
use carillon_core::{View, keys};
use carillon_store::{Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::states::{clock, key, options, slots};

const ROUNDS: u64 = 60;
const THREADS: u16 = 4;
/// Makes a flush slow enough that others are requested meanwhile. The memtable is large enough that
/// no flush starts automatically.
const VALUE_BYTES: usize = 16 << 10;
const BYTES_PER_SECOND: u64 = 1_000_000;
const MEMTABLE_BYTES: usize = 32 << 20;
/// Much longer than the whole test takes. A dropped flush never ends.
const PATIENCE: Duration = Duration::from_secs(60);

/// RocksDB can drop a flush request that arrives while another flush starts. The caller, which had
/// cleared a shard, then waited until that number of memtables was full.
#[test]
fn concurrent_flushes_all_complete() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&StoreOptions {
        compaction_rate_bytes_per_second: BYTES_PER_SECOND,
        memtable_bytes: MEMTABLE_BYTES,
        ..options(dir.path())
    })
    .unwrap();
    let (ends, ended) = mpsc::channel();
    // The threads start each round together, because a later flush would complete a dropped one.
    let round_begins = Arc::new(Barrier::new(THREADS.into()));
    let threads: Vec<_> = (0..THREADS)
        .map(|n| {
            let (store, ends) = (store.clone(), ends.clone());
            let round_begins = Arc::clone(&round_begins);
            thread::spawn(move || {
                let mine = slots(10 * n, 10 * n + 9);
                let mut value = vec![0_u8; VALUE_BYTES];
                SmallRng::seed_from_u64(n.into()).fill(&mut value[..]);
                let mut shard = store.shard(ShardId(u32::from(n) + 1), mine).unwrap();
                for round in 1..=ROUNDS {
                    let mut batch = shard.begin();
                    batch.put(&key(10 * n, keys::MESSAGE, round), &value);
                    batch.commit(&round.to_be_bytes(), clock(round)).unwrap();
                    round_begins.wait();
                    if n == 0 {
                        shard.clear().unwrap();
                    } else {
                        store.flush().unwrap();
                    }
                }
                ends.send(n).unwrap();
            })
        })
        .collect();
    for _ in &threads {
        ended.recv_timeout(PATIENCE).expect("a flush does not end");
    }
    for thread in threads {
        thread.join().unwrap();
    }
}

/// A node records each backup. Each of these records once kept a log file until the next restart.
#[test]
fn own_records_between_flushes_leave_few_log_files() {
    const BACKUPS: u64 = 300;
    const LOGS_MAX: usize = 100;

    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path());
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(ShardId(1), slots(0, 9)).unwrap();
    let record = |backup| format!("s3://backups/chat/backup-{backup:03}").into_bytes();
    for backup in 1..=BACKUPS {
        store.meta_put(b"last-backup", &record(backup)).unwrap();
        let mut batch = shard.begin();
        batch.put(&key(0, keys::MESSAGE, 1), b"text");
        batch.commit(&backup.to_be_bytes(), clock(backup)).unwrap();
        store.flush().unwrap();

        let files = std::fs::read_dir(&options.path).unwrap().flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
        let logs = logs.count();
        assert!(logs <= LOGS_MAX, "{logs} log files after {backup} backups");
    }

    drop((shard, store));
    let stored = Store::open(&options).unwrap().meta_get(b"last-backup");
    assert_eq!(stored.unwrap().unwrap(), record(BACKUPS));
}
