//! What a node needs from compactions, with a thousandth of its sizes. To try other settings, put
//! RocksDB's options into `CARILLON_TEST_ROCKSDB`. Incremental universal compaction fails all four
//! tests with RocksDB 11.8.1.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use carillon_core::ids::ShardId;
use carillon_core::{View as _, keys};
use carillon_store::{ShardStore, Store, StoreOptions, WarmTier};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::snapshots::install;
use crate::states::{clock, key, slots};

const FILE_BYTES: u64 = 64 << 10;
/// The free space that a node requires for a compaction.
const COMPACTION_BYTES_MAX: u64 = 2 << 20;
const STATE_BYTES: u64 = 6 * COMPACTION_BYTES_MAX;
const VALUE_BYTES: usize = 1 << 10;
const FLUSH_VALUES: u64 = 64;
const SHARD_SLOTS: u16 = 64;
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Number of checks for which a pending compaction may fail to start. Some styles never start it.
const IDLE_CHECKS_MAX: usize = 100;

struct Node {
    store: Store,
    shards: Vec<ShardStore>,
    random: SmallRng,
    commits: u64,
}

impl Node {
    fn open(dir: &Path, warm: Option<WarmTier>) -> Self {
        let tried = std::env::var("CARILLON_TEST_ROCKSDB").unwrap_or_default();
        let options = StoreOptions {
            warm,
            engine_overrides: format!(
                "info_log_level=INFO_LEVEL;max_log_file_size=0;target_file_size_base={FILE_BYTES};\
                 max_bytes_for_level_base=256k;max_compaction_bytes={COMPACTION_BYTES_MAX};{tried}"
            ),
            compaction_rate_bytes_per_second: 100_000_000_000,
            ..StoreOptions::new(dir.join("state"))
        };
        let store = Store::open(&options).unwrap();
        let shards = [0, 1].map(|n| {
            let range = slots(n * SHARD_SLOTS, (n + 1) * SHARD_SLOTS - 1);
            store.shard(ShardId(u32::from(n) + 1), range).unwrap()
        });
        Self {
            store,
            shards: shards.into(),
            random: SmallRng::seed_from_u64(1),
            commits: 0,
        }
    }

    /// Adds values that do not compress to all slots.
    fn write(&mut self, bytes: u64) {
        for _ in 0..bytes / VALUE_BYTES as u64 {
            self.commits += 1;
            let (n, mut value) = (self.commits, [0_u8; VALUE_BYTES]);
            self.random.fill(&mut value[..]);
            let slot = self.random.random_range(0..2 * SHARD_SLOTS);
            let mut batch = self.shards[usize::from(slot / SHARD_SLOTS)].begin();
            batch.put(&key(slot, keys::MESSAGE, n), &value);
            batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
            if n.is_multiple_of(FLUSH_VALUES) {
                self.store.flush().unwrap();
                self.wait_for_compactions();
            }
        }
    }

    fn wait_for_compactions(&self) {
        let is_set = |name| self.store.engine_property(name) != "0";
        let mut idle_checks = 0;
        while idle_checks < IDLE_CHECKS_MAX {
            let is_pending = is_set("rocksdb.compaction-pending");
            if !is_set("rocksdb.num-running-compactions") {
                if !is_pending {
                    return;
                }
                idle_checks += 1;
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }

    /// Closes the store, and checks the output of each compaction in RocksDB's log.
    fn assert_compactions_fitted(self, bytes_max: u64) {
        let path = self.store.path().join("LOG");
        drop(self);
        let log = std::fs::read_to_string(path).unwrap();
        let outputs = log.split("\"total_output_size\": ").skip(1);
        let outputs = outputs.map(|rest| rest.split(',').next().unwrap().parse::<u64>().unwrap());
        let largest = outputs.max().expect("a compaction has run");
        assert!(largest <= bytes_max, "a compaction wrote {largest} bytes");
    }
}

#[test]
fn compactions_fit_the_reserve_while_the_state_grows() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), None);
    node.write(STATE_BYTES);
    node.assert_compactions_fitted(COMPACTION_BYTES_MAX);
}

#[test]
fn step_of_an_erasure_fits_the_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), None);
    node.write(STATE_BYTES);
    assert!(node.store.rewrite(8, 16).unwrap());
    node.assert_compactions_fitted(COMPACTION_BYTES_MAX);
}

#[test]
fn moved_shard_frees_its_space_and_returns_without_a_full_compaction() {
    let (dir, sent) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut node = Node::open(dir.path(), None);
    node.write(STATE_BYTES);
    let snapshot = node.shards[1].snapshot().unwrap();
    let files = snapshot.write_files(sent.path(), FILE_BYTES, &mut |_| ControlFlow::Continue(()));
    drop(snapshot);
    node.shards[1].clear().unwrap();
    node.wait_for_compactions();
    node.write(STATE_BYTES / 12);
    let bytes = node.store.stats().table_bytes;
    assert!(bytes < STATE_BYTES * 3 / 4, "{bytes} bytes are left");
    let present = node.shards[1].snapshot().unwrap();
    install(&mut node.shards[1], &files.unwrap(), node.commits, &present).unwrap();
    drop(present);
    node.write(STATE_BYTES / 4);
    // The files of a snapshot arrive in level 0, and one compaction may take all of them.
    node.assert_compactions_fitted(STATE_BYTES / 2 + COMPACTION_BYTES_MAX);
}

#[test]
fn first_disk_keeps_its_limit_with_a_warm_tier() {
    let dir = tempfile::tempdir().unwrap();
    let hot_bytes = STATE_BYTES / 4;
    let warm = WarmTier {
        path: dir.path().join("warm"),
        hot_bytes,
        rewritten_after: Duration::from_secs(60 * 60),
    };
    let mut node = Node::open(dir.path(), Some(warm));
    for _ in 0..12 {
        node.write(STATE_BYTES / 12);
        let files = std::fs::read_dir(node.store.path()).unwrap().flatten();
        let tables = files.filter(|file| file.path().extension().is_some_and(|end| end == "sst"));
        let bytes: u64 = tables
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum();
        // A node leaves half of that disk free.
        assert!(bytes <= 2 * hot_bytes, "the first disk has {bytes} bytes");
    }
    node.assert_compactions_fitted(COMPACTION_BYTES_MAX);
}
