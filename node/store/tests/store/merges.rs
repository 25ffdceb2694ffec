//! A shard that absorbs its right neighbour: its state in memory, on disk and after reopening, and
//! that the neighbour's writer can write nothing afterwards.

use std::ops::ControlFlow;
use std::path::Path;

use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::{ReadView as _, View as _, keys};
use carillon_store::{MergedShard, ShardStore, SnapshotFile, Store, StoreError};

use crate::states::{
    self, State, applied, clock, commit, commit_merge, contents, expected, prepare_merge,
};
use crate::states::{key, slots};

const LEFT: ShardId = ShardId(7);
const RIGHT: ShardId = ShardId(3);
const MERGE: MergeId = MergeId(5);
const BATCHES: u64 = 60;

fn left() -> SlotRange {
    slots(20, 24)
}

fn right() -> SlotRange {
    slots(25, 27)
}

fn joined() -> SlotRange {
    slots(20, 27)
}

/// The combined state after [`BATCHES`] batches of each shard.
fn both() -> State {
    let mut state = expected(LEFT, left(), BATCHES);
    state.extend(expected(RIGHT, right(), BATCHES));
    state
}

fn open_both(dir: &Path) -> (Store, ShardStore, ShardStore) {
    let store = states::open(dir);
    let mut pair = [(LEFT, left()), (RIGHT, right())]
        .map(|(id, slots)| store.shard(id, slots).unwrap())
        .into_iter();
    let (mut one, mut other) = (pair.next().unwrap(), pair.next().unwrap());
    for n in 1..=BATCHES {
        commit(&mut one, n);
        commit(&mut other, n);
    }
    prepare_merge(&mut other, BATCHES + 1, MERGE);
    (store, one, other)
}

fn prepared_state() -> MergeState {
    MergeState {
        prepared_by: Some(MERGE),
        seen: MERGE,
        absorbed: MergeId(0),
    }
}

fn committed_state() -> MergeState {
    MergeState {
        absorbed: MERGE,
        ..MergeState::default()
    }
}

#[test]
fn merge_moves_all_state_to_left_shard() {
    for is_open in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut one, other) = open_both(dir.path());
        assert_eq!(
            (other.merges(), applied(&other)),
            (prepared_state(), BATCHES + 1)
        );
        let (reader, right_reader) = (one.reader(), other.reader());
        let mut other = is_open.then_some(other);
        // Fills the cache with a value of the other shard that changes later.
        let written = key(26, keys::CONVERSATION_ROW, 1);
        let _ = one.begin().get(&written);

        let after = commit_merge(&mut one, BATCHES + 1, MERGE, RIGHT, right());
        assert_eq!(after, clock(BATCHES + 1).after(clock(BATCHES)));
        assert_eq!((one.slots(), reader.slots()), (joined(), joined()));
        assert_eq!((one.merges(), one.clock()), (committed_state(), after));
        assert!(contents(&reader, joined()) == both());
        let found = store.merges().unwrap();
        assert_eq!(found[&LEFT], (joined(), committed_state()));
        assert!(!found.contains_key(&RIGHT));
        assert_eq!(store.holder(right()), Some(LEFT));

        if let Some(other) = &mut other {
            assert!(right_reader.is_merged() && !reader.is_merged());
            // The merged shard's Raft group runs for a short time after the merge.
            other
                .begin()
                .commit(&99_u64.to_be_bytes(), clock(1))
                .unwrap();
            let error = other.clear().unwrap_err();
            assert!(matches!(error, StoreError::Merged(RIGHT)), "{error}");
        }
        let mut batch = one.begin();
        batch.put(&written, b"new");
        let n = BATCHES + 2;
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        drop(other);
        assert!(!store.applied().unwrap().contains_key(&RIGHT));
        let error = store.shard(RIGHT, right()).err().unwrap();
        assert!(matches!(error, StoreError::InUse { open: LEFT, .. }));
        let checksum = one.snapshot().unwrap().checksum().unwrap();
        store.flush().unwrap();
        drop((one, reader, right_reader));
        // Whether it is open or not, the left shard has the slots.
        let error = store.shard(RIGHT, right()).err().unwrap();
        assert!(matches!(error, StoreError::SlotsOwned { owner: LEFT, .. }));
        drop(store);

        let store = states::open(dir.path());
        let one = store.shard(LEFT, left()).unwrap();
        assert_eq!((one.slots(), applied(&one)), (joined(), n));
        assert_eq!(one.merges(), committed_state());
        assert_eq!(one.reader().get(&written).as_deref(), Some(&b"new"[..]));
        assert_eq!(one.snapshot().unwrap().checksum().unwrap(), checksum);
    }
}

#[test]
fn merge_clears_cached_values_of_right_shard() {
    let dir = tempfile::tempdir().unwrap();
    let store = states::open(dir.path());
    let mut one = store.shard(LEFT, left()).unwrap();
    let mut other = store.shard(RIGHT, right()).unwrap();
    let theirs = key(26, keys::OUTBOX, 1);
    let put = |other: &mut ShardStore, n: u64, value: &[u8]| {
        let mut batch = other.begin();
        batch.put(&theirs, value);
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
        store.applied().unwrap();
    };
    put(&mut other, 1, b"old");
    assert_eq!(one.begin().get(&theirs).as_deref(), Some(&b"old"[..]));
    put(&mut other, 2, b"new");
    prepare_merge(&mut other, 3, MERGE);
    commit_merge(&mut one, 1, MERGE, RIGHT, right());
    assert_eq!(one.begin().get(&theirs).as_deref(), Some(&b"new"[..]));
}

#[test]
fn merge_of_unprepared_shard_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let commit_merge = |shard: &mut ShardStore, merge: u64| {
        let merges = MergeState {
            absorbed: MergeId(merge),
            ..MergeState::default()
        };
        let other = MergedShard {
            id: RIGHT,
            slots: right(),
        };
        shard
            .begin()
            .commit_merge(&1_u64.to_be_bytes(), clock(1), merges, &other)
    };
    {
        let (_store, mut one, _other) = open_both(&dir.path().join("another merge"));
        let error = commit_merge(&mut one, MERGE.0 + 1).unwrap_err();
        assert!(matches!(
            error,
            StoreError::NotPrepared { shard: RIGHT, .. }
        ));
        assert!(error.is_fatal());
        // The store accepts no more writes: the process must stop.
        let rejected = one.begin().commit(b"2", clock(2)).unwrap_err();
        assert!(rejected.is_fatal(), "{rejected}");
    }
    let store = states::open(&dir.path().join("not there"));
    let mut one = store.shard(LEFT, left()).unwrap();
    let error = commit_merge(&mut one, MERGE.0).unwrap_err();
    assert!(matches!(error, StoreError::NotPrepared { .. }), "{error}");
}

/// Returns a snapshot of the left shard from after the merge, as files and as a `ShardSnapshot`.
fn snapshot(dir: &Path) -> (Vec<SnapshotFile>, carillon_store::ShardSnapshot) {
    let (_store, mut one, _other) = open_both(&dir.join("source"));
    commit_merge(&mut one, BATCHES + 1, MERGE, RIGHT, right());
    let snapshot = one.snapshot().unwrap();
    assert_eq!(
        (snapshot.slots(), snapshot.merges()),
        (joined(), committed_state())
    );
    let files = snapshot
        .write_files(&dir.join("files"), 8 * 1024, &mut |_| {
            ControlFlow::Continue(())
        })
        .unwrap();
    (files, snapshot)
}

fn install(
    shard: &mut ShardStore,
    from: &(Vec<SnapshotFile>, carillon_store::ShardSnapshot),
) -> Result<Option<ShardId>, StoreError> {
    let (files, snapshot) = from;
    shard.install(
        files,
        &(BATCHES + 1).to_be_bytes(),
        snapshot.clock(),
        snapshot.slots(),
        snapshot.merges(),
    )
}

#[test]
fn snapshot_from_after_merge_replaces_prepared_neighbour() {
    for is_open in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let from = snapshot(dir.path());
        let store = states::open(&dir.path().join("target"));
        let mut one = store.shard(LEFT, left()).unwrap();
        let mut other = store.shard(RIGHT, right()).unwrap();
        for n in 1..=10 {
            commit(&mut one, n);
        }
        for n in 1..=BATCHES {
            commit(&mut other, n);
        }
        prepare_merge(&mut other, BATCHES + 1, MERGE);
        let mut other = is_open.then_some(other);

        assert_eq!(install(&mut one, &from).unwrap(), Some(RIGHT));
        assert_eq!((one.slots(), one.merges()), (joined(), committed_state()));
        assert!(contents(&one.reader(), joined()) == both());
        if let Some(other) = &mut other {
            assert!(other.reader().is_merged());
            other
                .begin()
                .commit(&99_u64.to_be_bytes(), clock(1))
                .unwrap();
            let error = other
                .install(&[], b"1", clock(1), right(), prepared_state())
                .unwrap_err();
            assert!(matches!(error, StoreError::Merged(RIGHT)), "{error}");
        }
        drop((one, other, store));
        let store = states::open(&dir.path().join("target"));
        assert!(!store.applied().unwrap().contains_key(&RIGHT));
        let one = store.shard(LEFT, left()).unwrap();
        assert_eq!(one.merges(), committed_state());
        assert!(contents(&one.reader(), joined()) == both());
    }
}

#[test]
fn snapshot_from_after_merge_keeps_unprepared_neighbour() {
    let dir = tempfile::tempdir().unwrap();
    let from = snapshot(dir.path());
    // Never prepared, rolled back, or prepared for a later merge.
    for merge in [None, Some(MergeId(MERGE.0 + 1))] {
        let store = states::open(&dir.path().join(format!("target {merge:?}")));
        let mut one = store.shard(LEFT, left()).unwrap();
        let mut other = store.shard(RIGHT, right()).unwrap();
        commit(&mut one, 1);
        commit(&mut other, 1);
        if let Some(merge) = merge {
            prepare_merge(&mut other, 2, merge);
        }
        let error = install(&mut one, &from).unwrap_err();
        assert!(matches!(error, StoreError::SnapshotSlots { .. }), "{error}");
        assert_eq!((applied(&one), one.slots()), (1, left()));
        assert!(contents(&other.reader(), right()) == expected(RIGHT, right(), 1));
    }
    // If the node has no such neighbour, its state comes with the snapshot.
    let store = states::open(&dir.path().join("target"));
    let mut one = store.shard(LEFT, left()).unwrap();
    assert_eq!(install(&mut one, &from).unwrap(), None);
    assert!(contents(&one.reader(), joined()) == both());
}
