//! Measures what a send to a group of ten costs one replica as its store ages.
//!
//! `cargo run --release -p carillon-store --example apply_cost -- [name=value]…`
//!
//! | name | default | meaning |
//! |---|---|---|
//! | `users` | 102,400 | users, and groups of ten |
//! | `sends` | 256,000 | sends of a day, each with 100 bytes of text |
//! | `scale` | 256 | divides these two, and the sizes of memtables, files, levels and caches |
//! | `days` | 120 | length of the run; inbox entries expire after 30 days |
//! | `window` | 30 | days of one line of the output |
//! | `rocksdb` | | further options of RocksDB, as `name=value;…` |
//!
//! Each round applies some sends, their deliveries, their outbox markers and the due timers, in one
//! batch for each of six shards. Compactions end before the next round, so the counts do not depend
//! on the speed of the machine. Small files cost more CPU time for each byte: compare times only
//! between runs of one scale. Needs Linux.
//!
//! Prints CSV. [`COLUMNS`] are for one send, and times are CPU time. Three columns follow them:
//! - `expiry_ratio`: the time of expiry, divided by that of sends and deliveries. From the third
//!   month on, as many entries expire as arrive. Scans depend on the size of the pending changes, so
//!   measure it unscaled: `scale=1 users=100 sends=200`.
//! - `disk_bytes`: the mean size of the scaled store.
//! - `temporary_bytes_max`: the most space that a compaction was seen to need beyond that store.

use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use carillon_core::apply::{ApplyContext, apply};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AdvanceOutbox, BatchReader, CreateGroup, DeliverRef, RunTimer, SendMessageRef,
    TypedCommand as _, encode_batch,
};
use carillon_core::contacts::consent::Who;
use carillon_core::ids::{
    ClientMessageId, ConversationId, ConversationName, Seq, ShardId, Slot, SlotRange, TimestampMs,
    UserId,
};
use carillon_core::jobs::timers::Timer;
use carillon_core::jobs::{Job, JobSchedule, Priority};
use carillon_core::read;
use carillon_core::records::ConversationKind;
use carillon_core::reply::{MessageSent, Reply};
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::version::ClusterVersion;
use carillon_store::{ShardStore, Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const MEMBERS: usize = 10;
const SHARDS: usize = 6;
const ROUND_SENDS: usize = 10;
const INBOX_TTL_S: u32 = 30 * 24 * 60 * 60;
const CONTENT_BYTES: usize = 100;
/// Number of different words in the messages.
const WORDS: usize = 4096;
const START_MS: i64 = 1_800_000_000_000;
const DAY_MS: usize = 24 * 60 * 60 * 1000;
/// The sizes in RocksDB's options that `scale` divides.
const SCALED_OPTIONS: [&str; 3] = [
    "max_bytes_for_level_base",
    "target_file_size_base",
    "max_compaction_bytes",
];
const CHECK_INTERVAL: Duration = Duration::from_millis(3);
/// Number of checks for which a pending compaction may fail to start. Some styles never start it.
const IDLE_CHECKS_MAX: usize = 10;

/// `puts` include appends. `background_us` is the time of flushes and compactions, `expiry_us` that
/// of the timers of inboxes, and `timers_us` that of the other timers and of the search for both.
const COLUMNS: [&str; 12] = [
    "puts",
    "deletes",
    "gets",
    "seeks",
    "flushed_bytes",
    "compacted_bytes",
    "background_us",
    "send_us",
    "deliveries_us",
    "outbox_us",
    "expiry_us",
    "timers_us",
];

/// The steps of a round, in the order of their columns.
#[derive(Clone, Copy)]
enum Step {
    Send,
    Deliveries,
    Outbox,
    Expiry,
    Timers,
}

struct Group {
    id: ConversationId,
    members: Vec<UserId>,
    /// The members in each shard.
    recipients: [Vec<UserId>; SHARDS],
}

/// The commands of one round for each shard.
type Commands = [Vec<Bytes>; SHARDS];

struct Bench {
    shards: Vec<ShardStore>,
    at: TimestampMs,
    entry: u64,
    store: Store,
    schedule: JobSchedule,
    random: SmallRng,
    words: Vec<Vec<u8>>,
    /// The CPU time of each [`Step`] so far.
    spent: [Duration; 5],
    flushed_deletes: u64,
    temporary_bytes_max: u64,
}

/// The number of slots of each shard but the last.
fn shard_slots() -> usize {
    SlotRange::ALL.slots().count().div_ceil(SHARDS)
}

fn shard_of(slot: Slot) -> usize {
    usize::from(slot.0) / shard_slots()
}

impl Bench {
    /// Applies one batch to each shard as the Raft layer does: decode, apply, commit. Adds the time
    /// to `step`, and returns the replies in the order of the shards.
    fn apply(&mut self, commands: &Commands, step: Step) -> Vec<Reply> {
        self.entry += 1;
        let batch_context = BatchContext {
            cluster_version: ClusterVersion::MAX,
            inbox_ttl_s: INBOX_TTL_S,
            ..BatchContext::default()
        };
        let mut replies = Vec::new();
        for (shard, commands) in self.shards.iter_mut().zip(commands) {
            if commands.is_empty() {
                continue;
            }
            let bytes = encode_batch(batch_context, self.at, commands);
            let start = thread_time();
            let reader = BatchReader::new(bytes).expect("just encoded");
            let (id, slots, mut clock) = (shard.id(), shard.slots(), shard.clock());
            let mut batch = shard.begin();
            let mut context = ApplyContext::new(id, slots, reader.at(), &mut clock)
                .with_batch_context(batch_context);
            for command in reader {
                let command = command.expect("just encoded");
                let reply = apply(&mut batch, &mut context, command).reply;
                assert!(
                    !matches!(reply, Reply::Rejected(_) | Reply::Moved),
                    "{reply:?}"
                );
                replies.push(reply);
            }
            for wakeup in context.wakeups() {
                self.schedule.note(*wakeup);
            }
            batch
                .commit(&self.entry.to_be_bytes(), clock)
                .expect("the store accepts the batch");
            self.spent[step as usize] += thread_time() - start;
        }
        replies
    }

    /// Applies the sends of one round, their deliveries and their outbox markers.
    fn round(&mut self, groups: &[Group]) {
        let mut sent: Vec<(&Group, &UserId)> = (0..ROUND_SENDS)
            .map(|_| {
                let group = &groups[self.random.random_range(0..groups.len())];
                (group, &group.members[self.random.random_range(0..MEMBERS)])
            })
            .collect();
        sent.sort_by_key(|(group, _)| shard_of(group.id.slot()));
        let mut sends = Commands::default();
        for &(group, sender) in &sent {
            let id = format!("{:032x}", self.random.random::<u128>());
            let id = ClientMessageId::parse(id).expect("a valid id");
            let content = self.text();
            let message = SendMessageRef {
                conversation: &group.id,
                sender,
                client_message_id: &id,
                content: &content,
                can_message: Some(Who::Everyone),
                expiry: None,
                first_attempt: None,
                consenting: None,
            };
            sends[shard_of(group.id.slot())].push(message.encoded());
        }
        let replies = self.apply(&sends, Step::Send);

        let mut deliveries = Commands::default();
        let mut markers: [Vec<(ConversationId, Seq)>; SHARDS] = Default::default();
        for (&(group, sender), reply) in sent.iter().zip(&replies) {
            let Reply::Sent(MessageSent { seq, at, .. }) = reply else {
                panic!("a send failed: {reply:?}");
            };
            for (commands, users) in deliveries.iter_mut().zip(&group.recipients) {
                let delivery = DeliverRef {
                    conversation: &group.id,
                    seq: *seq,
                    at: *at,
                    sender,
                    countable: true,
                    delivery_info: DeliveryInfo::NONE,
                    users,
                    leaving: &[],
                };
                if !users.is_empty() {
                    commands.push(delivery.encoded());
                }
            }
            markers[shard_of(group.id.slot())].push((group.id.clone(), *seq));
        }
        self.apply(&deliveries, Step::Deliveries);
        let markers = markers.map(|items| {
            if items.is_empty() {
                Vec::new()
            } else {
                vec![AdvanceOutbox { items }.encoded()]
            }
        });
        self.apply(&markers, Step::Outbox);
    }

    /// Some words are far more frequent than others, so the result compresses as text does.
    fn text(&mut self) -> Bytes {
        let mut text = Vec::new();
        while text.len() < CONTENT_BYTES {
            let rank = (WORDS as f64).powf(self.random.random()) as usize;
            text.extend(&self.words[rank - 1]);
            text.push(b' ');
        }
        text.truncate(CONTENT_BYTES);
        text.into()
    }

    /// Finds the due timers as a leader does, and runs them.
    fn run_timers(&mut self) {
        let (mut expiries, mut others) = (Commands::default(), Commands::default());
        let start = thread_time();
        while let Some(slot) = self.schedule.take(Priority::Timer, SlotRange::ALL, self.at) {
            let reader = self.shards[shard_of(slot)].reader();
            let due = read::due_jobs(
                &reader,
                (slot, Priority::Timer),
                self.at,
                usize::MAX,
                |_| false,
            );
            if let Some(next) = due.next {
                self.schedule.note(next);
            }
            for job in due.jobs {
                let Job::Timer(timer) = job.job else { continue };
                let commands = match timer {
                    Timer::ExpireInbox(..) => &mut expiries,
                    _ => &mut others,
                };
                let at = job.due.at;
                commands[shard_of(slot)].push(RunTimer { at, timer }.encoded());
            }
        }
        self.spent[Step::Timers as usize] += thread_time() - start;
        self.apply(&expiries, Step::Expiry);
        self.apply(&others, Step::Timers);
    }

    fn property(&self, name: &str) -> u64 {
        let value = self.store.engine_property(&format!("rocksdb.{name}"));
        value.parse().expect("a numeric property")
    }

    /// Flushes, and waits for the compactions that follow. RocksDB cannot flush automatically here,
    /// because its smallest memtables are too large.
    fn flush(&mut self) {
        // This writes the pending changes to the memtable.
        self.store.applied().expect("the store works");
        self.flushed_deletes += self.property("num-deletes-active-mem-table");
        self.store.flush().expect("the store works");
        let mut idle_checks = 0;
        while idle_checks < IDLE_CHECKS_MAX {
            if self.property("num-running-compactions") > 0 {
                let all_bytes: u64 = files(&self.store, ".sst")
                    .filter_map(|file| Some(file.metadata().ok()?.len()))
                    .sum();
                let temporary = all_bytes.saturating_sub(self.property("live-sst-files-size"));
                self.temporary_bytes_max = self.temporary_bytes_max.max(temporary);
            } else if self.property("compaction-pending") > 0 {
                idle_checks += 1;
            } else {
                break;
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }

    /// The sums of [`COLUMNS`] since the start.
    fn totals(&self) -> Vec<u64> {
        let statistics = self.store.engine_property("rocksdb.options-statistics");
        let count = |name: &str| number_after(&statistics, &format!("rocksdb.{name} COUNT : "));
        let deletes = self.flushed_deletes + self.property("num-deletes-active-mem-table");
        let background = cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID).saturating_sub(thread_time());
        let mut totals = vec![
            count("number.keys.written") - deletes,
            deletes,
            count("number.keys.read") + count("number.multiget.keys.read"),
            count("number.db.seek"),
            count("flush.write.bytes"),
            count("compact.write.bytes"),
            background.as_micros() as u64,
        ];
        totals.extend(self.spent.map(|time| time.as_micros() as u64));
        totals
    }
}

/// An id whose length does not depend on the scale.
fn id(kind: &str, number: usize) -> String {
    let hash = xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes());
    format!("{kind}-{:012x}", hash >> 16)
}

fn create_group(bench: &mut Bench, number: usize, users: usize) -> Group {
    let members = rand::seq::index::sample(&mut bench.random, users, MEMBERS);
    let mut group = Group {
        id: ConversationId::parse(id("group", number)).expect("a valid id"),
        members: members
            .iter()
            .map(|user| UserId::parse(id("user", user)).expect("a valid id"))
            .collect(),
        recipients: Default::default(),
    };
    for member in &group.members {
        group.recipients[shard_of(member.slot())].push(member.clone());
    }
    let create = CreateGroup {
        conversation: group.id.clone(),
        name: ConversationName::parse("a group").expect("a valid name"),
        creator: group.members[0].clone(),
        members: group.members[1..].to_vec(),
        request_id: "request".parse().expect("a valid id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    };
    let mut commands = Commands::default();
    commands[shard_of(group.id.slot())].push(create.encoded());
    bench.apply(&commands, Step::Send);
    group
}

fn argument<T: FromStr>(name: &str, default: T) -> T {
    let prefix = format!("{name}=");
    let value = std::env::args().find_map(|text| Some(text.strip_prefix(&prefix)?.parse()));
    value
        .unwrap_or(Ok(default))
        .unwrap_or_else(|_| panic!("{name} must be a number"))
}

#[expect(unsafe_code, reason = "the standard library has no CPU clocks")]
fn cpu_time(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for the call.
    assert_eq!(unsafe { libc::clock_gettime(clock, &raw mut time) }, 0);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// CPU time of this thread so far. Unlike wall-clock time, it hardly depends on other processes.
fn thread_time() -> Duration {
    cpu_time(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// The number in the first line that begins with `prefix`.
fn number_after(text: &str, prefix: &str) -> u64 {
    let number = text
        .lines()
        .find_map(|line| line.trim().strip_prefix(prefix)?.parse().ok());
    number.unwrap_or_else(|| panic!("RocksDB does not report {prefix}"))
}

/// The files of a store whose names contain `part`.
fn files(store: &Store, part: &str) -> impl Iterator<Item = std::fs::DirEntry> {
    let files = std::fs::read_dir(store.path()).expect("the store's directory");
    files
        .flatten()
        .filter(move |file| file.file_name().to_string_lossy().contains(part))
}

/// Opens a store with a node's sizes divided by `scale`.
fn open_scaled(mut options: StoreOptions, scale: usize) -> Store {
    options.engine_overrides = argument("rocksdb", String::new());
    let unscaled = Store::open(&options).expect("a new store");
    let paths = files(&unscaled, "OPTIONS").map(|file| file.path());
    let settings = std::fs::read_to_string(paths.max().expect("RocksDB stores its options"));
    let settings = settings.expect("a readable file");
    drop(unscaled);
    let sizes = SCALED_OPTIONS.map(|name| {
        let bytes = number_after(&settings, &format!("{name}="));
        format!("{name}={};", bytes / scale as u64)
    });
    // The memtable never fills, and its filter has the usual size.
    let mut overrides = format!(
        "statistics=BasicStatistics;arena_block_size=4096;write_buffer_size={};\
         memtable_prefix_bloom_size_ratio=0.01;{}",
        4 * options.memtable_bytes / scale,
        options.engine_overrides
    );
    overrides.truncate(overrides.trim_end_matches(';').len());
    options.engine_overrides = format!("{overrides};{}", sizes.concat());
    options.block_cache_bytes /= scale;
    options.shard_cache_bytes /= scale;
    options.pending_bytes_max /= scale;
    options.compaction_rate_bytes_per_second *= 100;
    Store::open(&options).expect("the same store")
}

fn main() {
    let scale: usize = argument("scale", 256);
    let users = argument("users", 102_400) / scale;
    let day_rounds = (argument("sends", 256_000) / scale).div_ceil(ROUND_SENDS);
    let (days, window): (usize, usize) = (argument("days", 120), argument("window", 30));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = StoreOptions::new(dir.path().join("state"));
    // A store subtracts an eighth on average.
    let memtable_bytes = (options.memtable_bytes * 7 / 8 / scale) as u64;
    let store = open_scaled(options, scale);
    let slots: Vec<Slot> = SlotRange::ALL.slots().collect();
    let shards = (0..).zip(slots.chunks(shard_slots())).map(|(id, slots)| {
        let (first, last) = (slots[0], slots[slots.len() - 1]);
        let shard = store.shard(ShardId(id), SlotRange { first, last });
        shard.expect("a new shard")
    });
    let mut random = SmallRng::seed_from_u64(1);
    let word = |rank: usize| {
        (0..2 + rank % 7)
            .map(|_| random.random_range(b'a'..=b'z'))
            .collect()
    };
    let mut bench = Bench {
        shards: shards.collect(),
        at: TimestampMs(START_MS),
        entry: 0,
        store,
        schedule: JobSchedule::default(),
        words: (0..WORDS).map(word).collect(),
        random,
        spent: Default::default(),
        flushed_deletes: 0,
        temporary_bytes_max: 0,
    };
    let groups = Vec::from_iter((0..users).map(|n| create_group(&mut bench, n, users)));
    bench.flush();
    println!(
        "day,{},expiry_ratio,disk_bytes,temporary_bytes_max",
        COLUMNS.join(",")
    );
    for day in (window..=days).step_by(window) {
        let (before, spent_before) = (bench.totals(), bench.spent);
        let (rounds, mut disk_bytes) = (window * day_rounds, 0);
        for _ in 0..rounds {
            bench.at.0 += (DAY_MS / day_rounds) as i64;
            bench.round(&groups);
            bench.run_timers();
            if bench.property("cur-size-active-mem-table") >= memtable_bytes {
                bench.flush();
            }
            disk_bytes += bench.property("live-sst-files-size");
        }
        print!("{day}");
        for (after, before) in bench.totals().into_iter().zip(before) {
            print!(
                ",{:.2}",
                after.saturating_sub(before) as f64 / (rounds * ROUND_SENDS) as f64
            );
        }
        let spent = |step: Step| bench.spent[step as usize] - spent_before[step as usize];
        println!(
            ",{:.2},{},{}",
            spent(Step::Expiry).div_duration_f64(spent(Step::Send) + spent(Step::Deliveries)),
            disk_bytes / rounds as u64,
            std::mem::take(&mut bench.temporary_bytes_max)
        );
    }
}
