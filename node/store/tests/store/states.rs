//! Shared by the tests: keys and batches that follow from numbers, and functions that read whole
//! shards.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use carillon_core::ids::{ShardId, Slot, SlotRange, TimestampMs};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::ShardClock;
use carillon_core::{ReadView, View, keys};
use carillon_store::{MergedShard, ShardBatch, ShardStore, SplitOff, Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

pub type State = BTreeMap<Vec<u8>, Vec<u8>>;

/// Kinds of keys that the store caches, and kinds that it does not.
pub const KINDS: [u8; 5] = [
    keys::CONVERSATION_HEAD,
    keys::MESSAGE,
    keys::OUTBOX,
    keys::INBOX,
    keys::CONVERSATION_ROW,
];

pub fn slots(first: u16, last: u16) -> SlotRange {
    SlotRange {
        first: Slot(first),
        last: Slot(last),
    }
}

pub fn options(dir: &std::path::Path) -> StoreOptions {
    StoreOptions {
        memtable_bytes: 512 * 1024,
        block_cache_bytes: 1024 * 1024,
        shard_cache_bytes: 4 * 1024,
        // Some commits stay pending, others are written at once.
        pending_bytes_max: 4 * 1024,
        ..StoreOptions::new(dir.join("state"))
    }
}

pub fn key(slot: u16, kind: u8, id: u64) -> Vec<u8> {
    let mut key = slot.to_be_bytes().to_vec();
    key.push(kind);
    key.extend_from_slice(format!("id{id:03}").as_bytes());
    key
}

/// Returns the changes of batch `n` of a shard. They are the same in every process.
pub fn changes(shard: ShardId, range: SlotRange, n: u64) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let mut random = SmallRng::seed_from_u64(u64::from(shard.0) << 32 | n);
    let count = random.random_range(1..=20);
    (0..count)
        .map(|_| {
            let slot = random.random_range(range.first.0..=range.last.0);
            let kind = KINDS[random.random_range(0..KINDS.len())];
            let key = key(slot, kind, random.random_range(0..40));
            let value = random.random_ratio(3, 4).then(|| {
                let mut value = n.to_be_bytes().to_vec();
                let prefix = value.len();
                value.resize(prefix + random.random_range(0..200), 0);
                random.fill(&mut value[prefix..]);
                value
            });
            (key, value)
        })
        .collect()
}

pub fn clock(n: u64) -> ShardClock {
    ShardClock {
        last_ms: TimestampMs(n as i64 * 7),
        counter: (n % 1000) as u16,
        ..ShardClock::default()
    }
}

/// Whether [`write`] appends a value. A test of one even slot has no appends.
fn is_append(key: &[u8], value: &[u8]) -> bool {
    keys::is_appended(key) && key[1] % 2 == 1 && !value.len().is_multiple_of(4)
}

/// Changes a map as [`write`] changes a shard.
pub fn change(state: &mut State, key: Vec<u8>, value: Option<Vec<u8>>) {
    match value {
        Some(value) if is_append(&key, &value) => state.entry(key).or_default().extend(value),
        Some(value) => _ = state.insert(key, value),
        None => _ = state.remove(&key),
    }
}

pub fn write(batch: &mut ShardBatch<'_>, changes: &[(Vec<u8>, Option<Vec<u8>>)]) {
    for (key, value) in changes {
        match value {
            Some(value) if is_append(key, value) => batch.append(key, value),
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
    }
}

/// Commits batch `n` of the shard.
pub fn commit(shard: &mut ShardStore, n: u64) {
    let changes = changes(shard.id(), shard.slots(), n);
    let mut batch = shard.begin();
    write(&mut batch, &changes);
    batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
}

/// Commits batch `n` of the shard together with a split.
pub fn commit_split(shard: &mut ShardStore, n: u64, at: Slot, new: ShardId) {
    let changes = changes(shard.id(), shard.slots(), n);
    let mut batch = shard.begin();
    write(&mut batch, &changes);
    let new = SplitOff {
        id: new,
        at,
        applied: &0_u64.to_be_bytes(),
    };
    batch
        .commit_split(&n.to_be_bytes(), clock(n), &new)
        .unwrap();
}

/// Commits batch `n`, which only prepares the shard for a merge.
pub fn prepare_merge(shard: &mut ShardStore, n: u64, merge: MergeId) {
    let prepared = MergeState {
        prepared_by: Some(merge),
        seen: merge,
        ..shard.merges()
    };
    let clock = shard.clock();
    let batch = shard.begin();
    batch
        .commit_with_merge_state(&n.to_be_bytes(), clock, prepared)
        .unwrap();
}

/// Commits batch `n`, which merges the right neighbour into the shard.
pub fn commit_merge(
    shard: &mut ShardStore,
    n: u64,
    merge: MergeId,
    right: ShardId,
    slots: SlotRange,
) -> ShardClock {
    let merges = MergeState {
        absorbed: merge,
        ..shard.merges()
    };
    let right = MergedShard { id: right, slots };
    let batch = shard.begin();
    batch
        .commit_merge(&n.to_be_bytes(), clock(n), merges, &right)
        .unwrap()
}

/// Returns the state after the batches `1 ..= n`.
pub fn expected(shard: ShardId, range: SlotRange, n: u64) -> State {
    let mut state = State::new();
    for n in 1..=n {
        for (key, value) in changes(shard, range, n) {
            change(&mut state, key, value);
        }
    }
    state
}

/// Returns all keys and values in the slots.
pub fn contents(view: &dyn ReadView, range: SlotRange) -> State {
    let mut state = State::new();
    view.scan(
        &range.key_start(),
        &range.key_end(),
        false,
        &mut |key, value| {
            state.insert(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        },
    );
    state
}

/// Returns the number of the last batch that the shard has applied.
pub fn applied(shard: &ShardStore) -> u64 {
    shard.applied().map_or(0, |applied| {
        u64::from_be_bytes(applied[..].try_into().unwrap())
    })
}

/// Asserts that the shard has exactly the state after batch `n`, with a scan and by reading each
/// key.
pub fn assert_is(shard: &mut ShardStore, n: u64, what: &str) {
    let range = shard.slots();
    let state = expected(shard.id(), range, n);
    assert_eq!(applied(shard), n, "{what}: applied");
    if n > 0 {
        assert_eq!(shard.clock(), clock(n), "{what}: clock");
    }
    let reader = shard.reader();
    assert!(
        contents(&reader, range) == state,
        "{what}: iteration at {n}"
    );
    let batch = shard.begin();
    for slot in range.first.0..=range.last.0 {
        for kind in KINDS {
            for id in 0..40 {
                let key = key(slot, kind, id);
                let value = state.get(&key).map(Vec::as_slice);
                assert_eq!(reader.get(&key).as_deref(), value, "{what}: reader {key:?}");
                assert_eq!(batch.get(&key).as_deref(), value, "{what}: batch {key:?}");
            }
        }
    }
}

pub fn open(dir: &std::path::Path) -> Store {
    Store::open(&options(dir)).unwrap()
}
