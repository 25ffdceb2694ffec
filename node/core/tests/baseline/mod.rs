//! `apply` writes the same bytes as each earlier release, for the batches of that release.
//!
//! The baseline logs are the commands of the rules and the models, as `make baseline` has recorded
//! them. So they reach the same branches as these tests.

mod logs;

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Decode, Encode};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{NextVersion, TypedCommand as _, encode_batch};
use carillon_core::memory::MemoryView;
use carillon_core::merge::MergeState;
use carillon_core::records::ShardClock;
use carillon_core::view::ScanCallback;
use carillon_core::{
    ApplyContext, BatchReader, Command, ReadView, Reply, ShardId, SlotRange, TimestampMs, View,
    apply,
};

const FILE: &str = "shard-logs";
/// The number of commands that are recorded of one test.
const ENTRIES_MAX: usize = 2_500;

/// The state of a shard outside of its keys.
#[derive(Decode, Encode)]
pub struct Shard {
    pub id: ShardId,
    pub slots: SlotRange,
    pub merges: MergeState,
    pub clock: ShardClock,
}

impl Shard {
    /// A shard with all slots.
    pub fn whole(id: ShardId, clock: ShardClock) -> Shard {
        Shard {
            id,
            slots: SlotRange::ALL,
            merges: MergeState::default(),
            clock,
        }
    }
}

/// A batch of one command. Each entry names its shard, because the shards of a log share a store.
#[derive(Decode, Encode)]
struct Entry {
    shard: Shard,
    batch: Bytes,
}

impl Entry {
    fn decode_batch(&self) -> (BatchReader, Command) {
        let mut batch = BatchReader::new(self.batch.clone()).expect("old batches decode");
        let command = batch.next().expect("a command");
        (batch, command.expect("old commands decode"))
    }
}

/// A state with the sum of the hashes of its keys and values.
#[derive(Default)]
struct Store {
    view: MemoryView,
    sum: u64,
}

impl Store {
    fn change(&mut self, key: &[u8], change: impl FnOnce(&mut MemoryView)) {
        let hash = |view: &MemoryView| view.get(key).map_or(0, |value| logs::hash(&[key, &value]));
        self.sum = self.sum.wrapping_sub(hash(&self.view));
        change(&mut self.view);
        self.sum = self.sum.wrapping_add(hash(&self.view));
    }

    /// Returns the reply, and the checksum of the whole state.
    fn apply(&mut self, entry: &Entry) -> (Reply, u64) {
        let (shard, (batch, command)) = (&entry.shard, entry.decode_batch());
        let mut clock = shard.clock;
        let mut cx = ApplyContext::new(shard.id, shard.slots, batch.at(), &mut clock)
            .with_merge_state(shard.merges)
            .with_batch_context(batch.batch_context());
        let reply = apply(self, &mut cx, command).reply;
        let mut rest = BytesMut::new();
        cx.merge_state().write(&mut rest);
        clock.write(&mut rest);
        (reply, logs::hash(&[&self.sum.to_be_bytes(), &rest]))
    }
}

impl ReadView for Store {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.view.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        self.view.scan(from, to, reverse, f);
    }
}

impl View for Store {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, |view| view.put(key, value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.change(key, |view| view.delete(key));
    }

    fn append(&mut self, key: &[u8], bytes: &[u8]) {
        self.change(key, |view| view.append(key, bytes));
    }
}

thread_local! {
    /// The state at the end of each log of this test.
    static LOGS: RefCell<Vec<Store>> = const { RefCell::new(Vec::new()) };
}

/// During `make baseline`, records a command that a test is about to apply to `view`.
pub fn record(
    view: &MemoryView,
    shard: Shard,
    (batch, at): (BatchContext, TimestampMs),
    command: &Command,
) {
    if !logs::is_recording(ENTRIES_MAX) {
        return;
    }
    let batch = encode_batch(batch, at, &[command.encoded()]);
    let entry = Entry { shard, batch };
    LOGS.with_borrow_mut(|stores| {
        // A test that has written keys itself continues its newest log.
        let log = stores.iter().rposition(|store| store.view == *view);
        if log.is_none() && (view.is_empty() || stores.is_empty()) {
            stores.push(Store::default());
        }
        let log = log.unwrap_or(stores.len() - 1);
        let mut bytes = BytesMut::new();
        entry.write(&mut bytes);
        logs::record(FILE, log, &bytes, stores[log].apply(&entry).1);
    });
}

#[test]
fn old_logs_of_shards_leave_the_same_bytes() {
    for file in logs::files(FILE) {
        // This command belongs to the next version.
        let mut accepted = BTreeSet::from([NextVersion::TAG]);
        let apply = |store: &mut Store, entry: &Entry| {
            let (reply, checksum) = store.apply(entry);
            if !matches!(reply, Reply::Rejected(_) | Reply::Moved) {
                accepted.insert(entry.decode_batch().1.encoded()[0]);
            }
            checksum
        };
        logs::replay(&file, apply, |entry| {
            format!("{:?}", entry.decode_batch().1)
        });
        logs::check_complete::<Command>(&file, "Command", &accepted);
    }
}
