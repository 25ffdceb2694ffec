//! The warm tier: a second disk for rarely read data.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use carillon_core::ids::{SLOTS, ShardId};
use carillon_core::{ReadView as _, View as _, keys};
use carillon_store::{Store, StoreOptions, WarmTier};

use crate::snapshots::{files, install, source};
use crate::states::{self, assert_is, clock, commit, key, slots};

const SHARD: ShardId = ShardId(1);
const RECORDS: u64 = 2_000;
/// The compaction starts automatically once there are some files.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const COMPACTION_LIMIT: Duration = Duration::from_secs(30);

fn options(hot: &Path, warm: &Path, rewritten_after: Duration) -> StoreOptions {
    StoreOptions {
        warm: Some(WarmTier {
            path: warm.join("state"),
            hot_bytes: 1,
            rewritten_after,
        }),
        ..states::options(hot)
    }
}

/// Returns the number of table files in `dir`.
fn tables(dir: &Path) -> usize {
    let files = std::fs::read_dir(dir).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".sst")).count()
}

/// A new replica's files are on the first disk initially, and later move to the second one.
#[test]
fn installed_files_move_to_warm_tier() {
    let from = tempfile::tempdir().unwrap();
    let (_store, source) = source(from.path(), 200);
    let snapshot = source.snapshot().unwrap();
    let (hot, warm) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let sent = tempfile::tempdir().unwrap();
    let options = options(hot.path(), warm.path(), Duration::from_secs(1));
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(snapshot.id(), snapshot.slots()).unwrap();
    let sent = files(&snapshot, sent.path());
    install(&mut shard, &sent, 200, &snapshot).unwrap();
    assert_eq!(tables(&warm.path().join("state")), 0);
    let (deadline, mut n) = (Instant::now() + COMPACTION_LIMIT, 200);
    while tables(&warm.path().join("state")) == 0 {
        assert!(Instant::now() < deadline, "it stays on the first disk");
        n += 1;
        commit(&mut shard, n);
        // The engine checks for due compactions at each flush.
        store.flush().unwrap();
        std::thread::sleep(CHECK_INTERVAL);
    }
    assert_is(&mut shard, n, "the state after the move");
}

#[test]
fn compacted_data_moves_to_warm_tier_and_is_readable() {
    let (hot, warm) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let options = options(hot.path(), warm.path(), Duration::from_secs(60 * 60));
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(0, 9)).unwrap();
    let deadline = Instant::now() + COMPACTION_LIMIT;
    let mut times = 0;
    while tables(&warm.path().join("state")) == 0 {
        assert!(Instant::now() < deadline, "none went to the second disk");
        for n in 0..RECORDS {
            let mut batch = shard.begin();
            batch.put(&key(0, keys::MESSAGE, n), &n.to_be_bytes());
            batch
                .commit(&n.to_be_bytes(), clock(times * RECORDS + n))
                .unwrap();
        }
        store.flush().unwrap();
        times += 1;
    }
    assert!(times > 1, "new data must stay on the first disk");
    drop((shard, store));
    let store = Store::open(&options).unwrap();
    let shard = store.shard(SHARD, slots(0, 9)).unwrap();
    for n in 0..RECORDS {
        let found = shard.reader().get(&key(0, keys::MESSAGE, n));
        assert_eq!(found.as_deref(), Some(&n.to_be_bytes()[..]));
    }
}

#[test]
fn rewrite_replaces_the_files_of_both_disks_and_does_not_fill_the_first() {
    let (hot, warm) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let options = options(hot.path(), warm.path(), Duration::from_secs(60 * 60));
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(SHARD, slots(0, 9)).unwrap();
    let warm_state = warm.path().join("state");
    let mut old_files: Vec<PathBuf> = Vec::new();
    for (n, is_stored) in [(1_u64, true), (2, false)] {
        let mut batch = shard.begin();
        batch.put(&key(0, keys::MESSAGE, n), b"stays");
        if is_stored {
            batch.put(&key(0, keys::MESSAGE, 0), b"erased");
        } else {
            batch.delete(&key(0, keys::MESSAGE, 0));
        }
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        store.flush().unwrap();
        assert!(store.rewrite(0, SLOTS).unwrap());
        assert_eq!((tables(store.path()), tables(&warm_state)), (0, 1));
        assert!(!old_files.iter().any(|file| file.exists()), "{old_files:?}");
        let files = std::fs::read_dir(&warm_state).unwrap();
        old_files = files.map(|file| file.unwrap().path()).collect();
    }
    let kept = shard.reader().get(&key(0, keys::MESSAGE, 1));
    assert_eq!(kept.as_deref(), Some(&b"stays"[..]));
}
