//! Checks the state after the process was killed. The test starts itself again as a child process
//! that sends itself SIGKILL at a named point of the write path. In the simulation of `make test-all`, that
//! is a power cut: the child loses what it has not synced.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use carillon_core::ids::{ShardId, Slot, SlotRange};
use carillon_core::merge::{MergeId, MergeState};
use carillon_store::{SnapshotFile, Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::states::{self, applied, assert_is, clock, commit, slots};

const DIR: &str = "CARILLON_STORE_TEST_DIR";
const ROLE: &str = "CARILLON_STORE_TEST_ROLE";
const POINT: &str = "CARILLON_STORE_TEST_POINT";

const SHARDS: u32 = 3;
const INSTALLED: ShardId = ShardId(1);

fn shard_slots(shard: ShardId) -> SlotRange {
    let first = 100 * shard.0 as u16;
    slots(first, first + 3)
}

/// The point at which the child kills itself, and the hit of this point that does it.
static DEATH: OnceLock<(String, AtomicU64)> = OnceLock::new();

fn die_here(point: &'static str) {
    let Some((name, passes)) = DEATH.get() else {
        return;
    };
    if name == point && passes.fetch_sub(1, Ordering::Relaxed) == 1 {
        #[expect(unsafe_code, reason = "std cannot send SIGKILL to its own process")]
        // SAFETY: the calls have no pointers.
        unsafe {
            libc::kill(libc::getpid(), libc::SIGKILL)
        };
    }
}

#[test]
#[ignore = "the other tests of this file run it in a child process"]
fn child_process() {
    let Ok(role) = std::env::var(ROLE) else {
        return;
    };
    let dir = std::env::var(DIR).unwrap();
    let point = std::env::var(POINT).unwrap();
    if let Some((name, passes)) = point.split_once('@') {
        let death = (name.to_owned(), AtomicU64::new(passes.parse().unwrap()));
        DEATH.set(death).unwrap();
    }
    let options = StoreOptions {
        failpoint: die_here,
        ..states::options(Path::new(&dir))
    };
    let store = Store::open(&options).unwrap();
    match role.as_str() {
        "write" => write_until_killed(&store),
        "install" => install(&store, Path::new(&dir)),
        "split" => split(&store),
        "merge" => merge(&store),
        other => panic!("no role {other}"),
    }
}

/// Continues after the last batch in the store, and prints what is committed and flushed.
fn write_until_killed(store: &Store) {
    let mut shards: Vec<_> = (0..SHARDS)
        .map(|id| store.shard(ShardId(id), shard_slots(ShardId(id))).unwrap())
        .collect();
    for round in 0..u64::MAX {
        for shard in &mut shards {
            let n = applied(shard) + 1;
            commit(shard, n);
            println!("committed {} {n}", shard.id());
        }
        if round % 37 == 36 {
            for (shard, applied) in store.flush().unwrap() {
                let n = u64::from_be_bytes(applied[..].try_into().unwrap());
                println!("flushed {shard} {n}");
            }
            // This fills the write-ahead log, so that a crash also meets the flushes of these records.
            store.meta_put(b"large", &[0; 3 << 10]).unwrap();
            store.meta_put(b"rounds", &round.to_be_bytes()).unwrap();
            println!("meta 0 {round}");
        }
    }
}

/// The last number that the child printed for each shard, by the first word of the line.
type ChildReports = BTreeMap<(String, u32), u64>;

/// Runs a child until it has killed itself at a point.
fn crash(role: &str, dir: &Path, point: &str) -> ChildReports {
    // As in a node, the caller of `Store::open` makes the name of the directory durable.
    std::fs::create_dir_all(states::options(dir).path).unwrap();
    std::fs::File::open(dir).unwrap().sync_all().unwrap();
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "crash::child_process",
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env(ROLE, role)
        .env(DIR, dir)
        .env(POINT, point)
        .env("CARILLON_SIMULATION_VOLUME", dir)
        .stdout(output.reopen().unwrap());
    #[expect(unsafe_code, reason = "the simulation follows only children of fork")]
    // SAFETY: the hook does nothing.
    let command = unsafe { command.pre_exec(|| Ok(())) };
    let status = command.status().unwrap();
    assert_eq!(status.signal(), Some(libc::SIGKILL), "{point} was missed");
    let report = |line: &str| {
        let mut words = line.split(' ');
        let key = (words.next()?.to_owned(), words.next()?.parse().ok()?);
        Some((key, words.next()?.parse().ok()?))
    };
    let lines = std::fs::read_to_string(output).unwrap();
    lines.lines().filter_map(report).collect()
}

fn check_prefix(dir: &Path, reports: &ChildReports, what: &str) {
    let store = states::open(dir);
    for id in 0..SHARDS {
        let mut shard = store.shard(ShardId(id), shard_slots(ShardId(id))).unwrap();
        let found = applied(&shard);
        let flushed = reports.get(&("flushed".to_owned(), id)).copied();
        assert!(
            flushed.unwrap_or(0) <= found,
            "{what}: shard {id} was flushed at {flushed:?} and is found at {found}"
        );
        // The process may have been killed between one more commit and its line.
        let committed = reports.get(&("committed".to_owned(), id)).copied();
        if let Some(committed) = committed {
            assert!(
                found <= committed + 1,
                "{what}: shard {id} is found at {found}, ahead of {committed}"
            );
        }
        assert_is(&mut shard, found, what);
    }
    if let Some(rounds) = reports.get(&("meta".to_owned(), 0)) {
        let found = store.meta_get(b"rounds").unwrap().unwrap();
        let found = u64::from_be_bytes(found[..].try_into().unwrap());
        assert!(
            *rounds <= found,
            "{what}: metadata {rounds} is found as {found}"
        );
    }
}

#[test]
fn killed_process_leaves_prefix_of_whole_batches() {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    for round in 0..6 {
        let point = format!("store.before_commit@{}", random.random_range(50..1550));
        let reports = crash("write", dir.path(), &point);
        check_prefix(dir.path(), &reports, &format!("round {round}, seed {seed}"));
    }
}

#[test]
fn process_killed_during_write_leaves_prefix_of_whole_batches() {
    for point in [
        "store.before_commit@1",
        "store.before_commit@500",
        "store.before_write@1",
        "store.before_write@20",
        "store.before_flush@1",
        "store.before_flush@3",
        "store.after_flush@1",
        "store.after_flush@2",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let reports = crash("write", dir.path(), point);
        check_prefix(dir.path(), &reports, point);
    }
}

const OLD: u64 = 80;
const NEW: u64 = 120;

/// Installs a snapshot of another store, which is in `dir/source`.
fn install(store: &Store, dir: &Path) {
    let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
    let mut neighbour = store.shard(ShardId(2), shard_slots(ShardId(2))).unwrap();
    // Not flushed, so the ingestion has to flush it.
    for n in 1..=OLD {
        commit(&mut shard, n);
        commit(&mut neighbour, n);
    }
    let sent = snapshot_files(&dir.join("source"), &dir.join("files"));
    assert!(sent.len() > 1);
    shard
        .install(
            &sent,
            &NEW.to_be_bytes(),
            clock(NEW),
            shard_slots(INSTALLED),
            MergeState::default(),
        )
        .unwrap();
}

/// Returns a snapshot of the shard after batch [`NEW`] as files in `out`. The shard is in `source`.
fn snapshot_files(source: &Path, out: &Path) -> Vec<SnapshotFile> {
    let store = states::open(source);
    let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
    for n in applied(&shard) + 1..=NEW {
        commit(&mut shard, n);
    }
    shard
        .snapshot()
        .unwrap()
        .write_files(out, 8 * 1024, &mut |_| ControlFlow::Continue(()))
        .unwrap()
}

#[test]
fn install_is_atomic_when_killed_at_any_point() {
    for (point, expected) in [
        ("store.install.marker@1", OLD),
        ("store.install.cleared@1", OLD),
        ("store.install.ingested@1", NEW),
        ("store.install.before_clear_marker@1", NEW),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        crash("install", dir.path(), point);

        let store = states::open(dir.path());
        // A power cut may lose the staging directory.
        let interrupted = store.interrupted_installs();
        assert!(matches!(interrupted, [] | [INSTALLED]), "{point}");
        assert!(!store.path().join("staging").exists());
        let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
        let mut neighbour = store.shard(ShardId(2), shard_slots(ShardId(2))).unwrap();
        let found = applied(&shard);
        // Commits that were never flushed may be lost, but only as whole batches.
        assert!(
            found == expected || (expected == OLD && found < OLD),
            "{point}: {found}"
        );
        assert_is(&mut shard, found, point);
        let found = applied(&neighbour);
        assert!(
            expected == OLD || found == OLD,
            "{point}: the neighbour is at {found}"
        );
        assert_is(&mut neighbour, found, point);

        // The interrupted install does not prevent the next one.
        let sent = snapshot_files(&source, &dir.path().join("again"));
        shard
            .install(
                &sent,
                &NEW.to_be_bytes(),
                clock(NEW),
                shard_slots(INSTALLED),
                MergeState::default(),
            )
            .unwrap();
        assert_is(&mut shard, NEW, point);
        drop((shard, neighbour, store));
        let store = states::open(dir.path());
        assert!(store.interrupted_installs().is_empty());
        let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
        assert_is(&mut shard, NEW, "after the second install");
    }
}

const NEW_SHARD: ShardId = ShardId(9);

/// Splits a shard with the batch after [`OLD`], and continues with both shards.
fn split(store: &Store) {
    let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
    for n in 1..=OLD {
        commit(&mut shard, n);
    }
    states::commit_split(&mut shard, OLD + 1, Slot(102), NEW_SHARD);
    let mut new = store.shard(NEW_SHARD, shard_slots(ShardId(0))).unwrap();
    for n in 1..=10 {
        commit(&mut new, n);
        commit(&mut shard, OLD + 1 + n);
    }
    store.flush().unwrap();
    unreachable!("every point is before this");
}

#[test]
fn split_is_atomic_when_killed_at_any_point() {
    for (point, is_split) in [
        ("store.before_commit@81", Some(false)),
        // A split that is not flushed may exist after the crash or not.
        ("store.before_write@1", None),
        ("store.before_write@12", None),
        ("store.before_commit@82", None),
        ("store.before_commit@90", None),
        ("store.before_flush@1", None),
        ("store.after_flush@1", Some(true)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        crash("split", dir.path(), point);
        let store = states::open(dir.path());
        let found = store.shards().unwrap();
        let new = found.get(&NEW_SHARD).map(|(slots, _)| *slots);
        assert!(
            is_split.is_none_or(|is_split| new.is_some() == is_split),
            "{point}: {found:?}"
        );
        let shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
        match new {
            None => {
                assert_eq!(shard.slots(), shard_slots(INSTALLED), "{point}");
                assert!(applied(&shard) <= OLD, "{point}: half of it was done");
            }
            Some(new) => {
                assert_eq!((shard.slots(), new), (slots(100, 101), slots(102, 103)));
                assert!(applied(&shard) > OLD, "{point}: half of it was done");
                drop(store.shard(NEW_SHARD, new).unwrap());
            }
        }
    }
}

const RIGHT: ShardId = ShardId(9);
const MERGE: MergeId = MergeId(5);

fn right() -> SlotRange {
    slots(104, 107)
}

/// Prepares a shard for a merge and flushes it, as a node does. Then merges it into its neighbour
/// and continues with the neighbour.
fn merge(store: &Store) {
    let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
    let mut other = store.shard(RIGHT, right()).unwrap();
    for n in 1..=OLD {
        commit(&mut shard, n);
        commit(&mut other, n);
    }
    states::prepare_merge(&mut other, OLD + 1, MERGE);
    store.flush().unwrap();
    states::commit_merge(&mut shard, OLD + 1, MERGE, RIGHT, right());
    for n in 1..=10 {
        other
            .begin()
            .commit(&(OLD + 1 + n).to_be_bytes(), clock(n))
            .unwrap();
        let n = OLD + 1 + n;
        let mut batch = shard.begin();
        states::write(&mut batch, &changes_of_both(n));
        batch.commit(&n.to_be_bytes(), clock(n)).unwrap();
    }
    store.flush().unwrap();
    unreachable!("every point is before this");
}

/// The changes of batch `n` of the shard that has the slots of both.
fn changes_of_both(n: u64) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    states::changes(INSTALLED, slots(100, 107), n)
}

/// After any crash since the preparation became durable, either the right shard is still prepared,
/// or the left shard has all of its state. Repeating the merge from there leads to the same result.
#[test]
fn merge_is_atomic_when_killed_at_any_point() {
    // The number of commits up to the preparation: [`OLD`] of each shard, and the preparation
    // itself.
    let prepared = 2 * OLD + 1;
    for (point, is_merged) in [
        (format!("store.before_commit@{}", prepared + 1), Some(false)),
        // A merge that is not flushed may exist after the crash or not.
        (format!("store.before_commit@{}", prepared + 2), None),
        (format!("store.before_commit@{}", prepared + 9), None),
        ("store.before_flush@2".to_owned(), None),
        ("store.after_flush@2".to_owned(), Some(true)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        crash("merge", dir.path(), &point);
        let store = states::open(dir.path());
        let found = store.merges().unwrap();
        let merged = !found.contains_key(&RIGHT);
        assert!(
            is_merged.is_none_or(|is| is == merged),
            "{point}: {found:?}"
        );
        let mut shard = store.shard(INSTALLED, shard_slots(INSTALLED)).unwrap();
        if !merged {
            assert_eq!(shard.slots(), shard_slots(INSTALLED), "{point}");
            assert_eq!(applied(&shard), OLD, "{point}: its part was flushed");
            assert_eq!(found[&RIGHT].1.prepared_by, Some(MERGE), "{point}");
            let mut other = store.shard(RIGHT, right()).unwrap();
            assert_eq!(applied(&other), OLD + 1);
            other
                .begin()
                .commit(&(OLD + 2).to_be_bytes(), clock(OLD))
                .unwrap();
            states::commit_merge(&mut shard, OLD + 1, MERGE, RIGHT, right());
        }
        assert_eq!(shard.slots(), slots(100, 107), "{point}");
        assert_eq!(shard.merges().absorbed, MERGE, "{point}");
        let mut state = states::expected(INSTALLED, shard_slots(INSTALLED), OLD);
        state.extend(states::expected(RIGHT, right(), OLD));
        for n in OLD + 2..=applied(&shard) {
            for (key, value) in changes_of_both(n) {
                states::change(&mut state, key, value);
            }
        }
        assert!(
            states::contents(&shard.reader(), slots(100, 107)) == state,
            "{point}: at {}",
            applied(&shard)
        );
    }
}

#[test]
fn failed_flush_poisons_store() {
    let dir = tempfile::tempdir().unwrap();
    static SEEN: OnceLock<String> = OnceLock::new();
    let options = StoreOptions {
        on_fatal: std::sync::Arc::new(|error| {
            SEEN.set(error.to_string()).unwrap();
        }),
        ..states::options(dir.path())
    };
    let store = Store::open(&options).unwrap();
    let mut shard = store.shard(ShardId(0), shard_slots(ShardId(0))).unwrap();
    commit(&mut shard, 1);
    // Without the directory, the engine cannot create a table file, so the flush fails.
    std::fs::remove_dir_all(store.path()).unwrap();
    let error = store.flush().unwrap_err();
    assert!(error.is_fatal(), "{error}");
    assert!(
        SEEN.get().is_some_and(|seen| seen.contains("a flush")),
        "{SEEN:?}"
    );
    let rejected = shard.begin().commit(b"2", clock(2)).unwrap_err();
    assert!(rejected.is_fatal(), "{rejected}");
    assert!(store.meta_put(b"a", b"b").is_err());
}
