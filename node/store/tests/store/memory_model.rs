//! Compares batches, cache and readers with a sorted map.

use std::ops::{ControlFlow, Range};

use carillon_core::ids::ShardId;
use carillon_core::{ReadView, View, keys};
use carillon_store::{Store, StoreError, StoreOptions};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::states::{self, KINDS, State, clock, contents, key, slots};

const SHARD: ShardId = ShardId(3);

#[derive(Debug, Clone)]
enum Step {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    Get(Vec<u8>),
    Scan(Vec<u8>, Vec<u8>, bool, usize),
    Append(Vec<u8>, Vec<u8>),
    LastByte(Vec<u8>),
}

#[derive(Debug, Clone)]
enum NextAction {
    Nothing,
    Flush,
    Compact,
    Reopen,
    Clear,
}

fn a_key() -> impl Strategy<Value = Vec<u8>> {
    (10..14_u16, 0..KINDS.len(), 0..6_u64).prop_map(|(slot, kind, id)| key(slot, KINDS[kind], id))
}

fn a_page_key() -> impl Strategy<Value = Vec<u8>> {
    (10..12_u16, 0..3_u64).prop_map(|(slot, id)| key(slot, keys::INBOX, id))
}

/// A key or a bound as the core builds them: an owner's id, a zero, and the rest. One id begins with
/// another. The one is the end of an owner's range, and the two is beyond that.
fn an_owned_key(slots: Range<u16>) -> impl Strategy<Value = Vec<u8>> {
    let owners = select(vec![&b"a"[..], b"a\x01", b"ab", b"b"]);
    let ends = select(vec![&[][..], &[0], &[0, 0], &[0, 7], &[1], &[1, 0], &[2]]);
    (slots, owners, ends).prop_map(|(slot, owner, end)| {
        [&slot.to_be_bytes(), &[keys::MESSAGE][..], owner, end].concat()
    })
}

fn a_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (a_key(), vec(any::<u8>(), 0..120)).prop_map(|(k, v)| Step::Put(k, v)),
        1 => a_key().prop_map(Step::Delete),
        1 => a_page_key().prop_map(Step::Delete),
        1 => a_page_key().prop_map(Step::Get),
        1 => (a_page_key(), a_page_key()).prop_map(|(from, to)| Step::Scan(from, to, false, 9)),
        4 => a_key().prop_map(Step::Get),
        1 => (a_key(), a_key(), any::<bool>(), 1..20_usize)
            .prop_map(|(from, to, reverse, limit)| Step::Scan(from, to, reverse, limit)),
        2 => (a_page_key(), vec(any::<u8>(), 1..40)).prop_map(|(k, v)| Step::Append(k, v)),
        2 => a_page_key().prop_map(Step::LastByte),
        // The store skips files for the scans within one owner, and must not for the others.
        2 => an_owned_key(10..12).prop_map(|key| Step::Put(key, vec![1])),
        1 => an_owned_key(10..12).prop_map(Step::Delete),
        6 => (an_owned_key(10..11), an_owned_key(10..11), any::<bool>())
            .prop_map(|(from, to, reverse)| Step::Scan(from, to, reverse, 20)),
    ]
}

/// The steps of a batch, whether the test reads the state after the commit, and the next action.
fn a_batch() -> impl Strategy<Value = (Vec<Step>, bool, NextAction)> {
    (
        vec(a_step(), 0..30),
        prop::bool::weighted(0.3),
        prop_oneof![
            12 => Just(NextAction::Nothing),
            2 => Just(NextAction::Flush),
            1 => Just(NextAction::Compact),
            2 => Just(NextAction::Reopen),
            1 => Just(NextAction::Clear),
        ],
    )
}

fn model_scan(
    state: &State,
    from: &[u8],
    to: &[u8],
    reverse: bool,
    limit: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    if from >= to {
        return Vec::new();
    }
    let range = state
        .range(from.to_vec()..to.to_vec())
        .map(|(k, v)| (k.clone(), v.clone()));
    if reverse {
        range.rev().take(limit).collect()
    } else {
        range.take(limit).collect()
    }
}

fn scan(
    view: &dyn ReadView,
    from: &[u8],
    to: &[u8],
    reverse: bool,
    limit: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    view.scan(from, to, reverse, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        if found.len() == limit {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn store_matches_sorted_map(
        batches in vec(a_batch(), 1..40),
        cache_bytes in prop_oneof![Just(0_usize), Just(700), Just(1 << 20)],
        pending_bytes_max in prop_oneof![Just(0_usize), Just(700), Just(1 << 20)],
    ) {
        let dir = tempfile::tempdir().unwrap();
        let memtable_bytes = (64 * pending_bytes_max).max(512 << 10);
        let options = StoreOptions { shard_cache_bytes: cache_bytes, pending_bytes_max, memtable_bytes, ..states::options(dir.path()) };
        let range = slots(10, 13);
        let mut store = Store::open(&options).unwrap();
        let mut shard = store.shard(SHARD, range).unwrap();
        let mut committed = State::new();
        for (n, (steps, read, after)) in batches.into_iter().enumerate() {
            let mut state = committed.clone();
            if steps.len().is_multiple_of(3) {
                // In another order, so that the dry run sees other values than the batch.
                shard.prefetch().dry_run(|batch| {
                    for step in steps.iter().rev() {
                        match step {
                            Step::Put(key, value) => batch.put(key, value),
                            Step::Delete(key) => batch.delete(key),
                            Step::Append(key, bytes) => batch.append(key, bytes),
                            Step::Get(key) | Step::Scan(key, ..) => drop(batch.get(key)),
                            Step::LastByte(key) => drop(batch.last_byte(key)),
                        }
                    }
                });
            }
            let mut batch = shard.begin();
            for step in steps {
                match step {
                    Step::Put(key, value) => {
                        batch.put(&key, &value);
                        state.insert(key, value);
                    }
                    Step::Delete(key) => {
                        batch.delete(&key);
                        state.remove(&key);
                    }
                    Step::Get(key) => {
                        let found = batch.get(&key).map(|value| value.to_vec());
                        prop_assert_eq!(found, state.get(&key).cloned());
                    }
                    Step::Append(key, bytes) => {
                        batch.append(&key, &bytes);
                        state.entry(key).or_default().extend(bytes);
                    }
                    Step::LastByte(key) => {
                        prop_assert_eq!(batch.last_byte(&key), state.get(&key).and_then(|value| value.last().copied()));
                    }
                    Step::Scan(from, to, reverse, limit) => {
                        prop_assert_eq!(scan(&batch, &from, &to, reverse, limit), model_scan(&state, &from, &to, reverse, limit));
                    }
                }
            }
            batch.commit(&n.to_be_bytes(), clock(n as u64)).unwrap();
            committed = state;
            let mut applied = Some(n);
            match after {
                NextAction::Nothing => {}
                NextAction::Flush => {
                    let flushed = store.flush().unwrap();
                    prop_assert_eq!(flushed.get(&SHARD).map(|a| a.to_vec()), applied.map(|n| n.to_be_bytes().to_vec()));
                }
                NextAction::Compact => store.compact(),
                NextAction::Reopen => {
                    drop(shard);
                    drop(store);
                    store = Store::open(&options).unwrap();
                    shard = store.shard(SHARD, range).unwrap();
                }
                NextAction::Clear => {
                    shard.clear().unwrap();
                    committed.clear();
                    applied = None;
                }
            }
            prop_assert!(shard.cache_stats().bytes <= cache_bytes);
            prop_assert_eq!(shard.applied().map(|a| a.to_vec()), applied.map(|n| n.to_be_bytes().to_vec()));
            prop_assert_eq!(shard.clock(), applied.map(|n| clock(n as u64)).unwrap_or_default());
            prop_assert_eq!(contents(&shard.begin(), range), committed.clone());
            // Reading writes the pending changes to the engine, so the test reads only after some
            // batches.
            if read {
                let reader = shard.reader();
                for (key, value) in committed.iter().filter(|(key, _)| keys::is_appended(key)) {
                    prop_assert_eq!(reader.last_byte(key), value.last().copied());
                    let found = if n % 2 == 0 { reader.get(key) } else { reader.get_many(&[key]).remove(0) };
                    prop_assert_eq!(found.as_deref(), Some(&value[..]));
                }
                prop_assert_eq!(contents(&shard.reader(), range), committed.clone());
                let snapshot = shard.snapshot().unwrap();
                prop_assert_eq!(snapshot.applied(), shard.applied());
            }
        }
    }
}

#[test]
fn shard_has_one_writer() {
    let dir = tempfile::tempdir().unwrap();
    let store = states::open(dir.path());
    let first = store.shard(ShardId(1), slots(0, 99)).unwrap();
    for (id, range) in [(ShardId(1), slots(500, 600)), (ShardId(2), slots(99, 200))] {
        let rejected = store.shard(id, range).map(|_| ()).unwrap_err();
        assert!(
            matches!(
                rejected,
                StoreError::InUse {
                    open: ShardId(1),
                    ..
                }
            ),
            "{rejected}"
        );
    }
    let _second = store.shard(ShardId(2), slots(100, 200)).unwrap();
    drop(first);
    let _third = store.shard(ShardId(3), slots(0, 99)).unwrap();
}

#[test]
fn meta_record_is_durable_without_flush() {
    let dir = tempfile::tempdir().unwrap();
    let store = states::open(dir.path());
    assert_eq!(store.meta_get(b"identity").unwrap(), None);
    store.meta_put(b"identity", b"node 1").unwrap();
    store.meta_put(b"identity", b"node one").unwrap();
    drop(store);
    let store = states::open(dir.path());
    assert_eq!(
        store.meta_get(b"identity").unwrap().as_deref(),
        Some(&b"node one"[..])
    );
}

#[test]
fn store_stats_follow_state() {
    let dir = tempfile::tempdir().unwrap();
    let store = states::open(dir.path());
    let mut shard = store.shard(SHARD, slots(10, 13)).unwrap();
    for n in 1..200 {
        states::commit(&mut shard, n);
    }
    assert!(store.stats().memtable_bytes > 0);
    store.flush().unwrap();
    let stats = store.stats();
    assert!(stats.table_bytes > 0, "{stats:?}");
    assert!(!stats.write_stopped);
    assert_eq!(stats.background_errors, 0);
    assert!(shard.approximate_bytes() > 0);
    assert_eq!(store.approximate_bytes(slots(2000, 3000)), 0);
}
