//! Measures what a send to a group of ten costs one replica, from the encoded commands to the disk.
//!
//! `cargo run --release -p carillon-store --example apply_cost -- [seconds] [memtable MiB] [pending KiB]`
//!
//! Models the standard workload on a node with six shards: 1,000 groups of ten members out of 4,096
//! users, and 128-byte messages. Each round has 50 sends, their deliveries, and their outbox
//! markers, each in one batch for each shard. Prints CPU time in µs per send once a second, and the
//! mean at the end. `background` is the time of flushes and compactions.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use carillon_core::apply::{ApplyContext, apply};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AdvanceOutbox, BatchReader, CreateGroup, DeliverRef, SendMessageRef, TypedCommand as _,
    encode_batch,
};
use carillon_core::consent::Who;
use carillon_core::delivery::DeliveryInfo;
use carillon_core::ids::{
    ClientMessageId, ConversationId, ConversationName, Seq, ShardId, Slot, SlotRange, TimestampMs,
    UserId,
};
use carillon_core::records::ConversationKind;
use carillon_core::reply::{MessageSent, Reply};
use carillon_store::{ShardStore, Store, StoreOptions};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

const USERS: usize = 4096;
const GROUPS: usize = 1000;
const MEMBERS: usize = 10;
const SHARDS: usize = 6;
const ROUND_SENDS: usize = 50;
const INBOX_TTL_S: u32 = 30 * 24 * 60 * 60;
const CONTENT_BYTES: usize = 128;
const START_MS: i64 = 1_800_000_000_000;
const DEFAULT_SECONDS: u64 = 10;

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
    sends: u64,
    random: SmallRng,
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
    /// to `spent`, and returns the replies in the order of the shards.
    fn apply(&mut self, commands: &Commands, spent: &mut Duration) -> Vec<Reply> {
        self.entry += 1;
        let batch_context = BatchContext {
            inbox_ttl_s: INBOX_TTL_S,
            ..BatchContext::default()
        };
        let mut replies = Vec::new();
        for (shard, commands) in self.shards.iter_mut().zip(commands) {
            if commands.is_empty() {
                continue;
            }
            let bytes = encode_batch(batch_context, self.at, commands);
            let start = Instant::now();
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
            batch
                .commit(&self.entry.to_be_bytes(), clock)
                .expect("the store accepts the batch");
            *spent += start.elapsed();
        }
        replies
    }

    /// Applies the sends of one round, their deliveries and their outbox markers. Adds the time of
    /// each step to `spent`.
    fn round(&mut self, groups: &[Group], spent: &mut [Duration; 3]) {
        self.at.0 += 5;
        let mut sent: Vec<(&Group, &UserId)> = (0..ROUND_SENDS)
            .map(|_| {
                let group = &groups[self.random.random_range(0..GROUPS)];
                (group, &group.members[self.random.random_range(0..MEMBERS)])
            })
            .collect();
        sent.sort_by_key(|(group, _)| shard_of(group.id.slot()));
        let mut sends = Commands::default();
        for &(group, sender) in &sent {
            self.sends += 1;
            let id = ClientMessageId::parse(format!("message-{}", self.sends)).expect("valid");
            // Letters compress a little, as text does.
            let letters = (0..CONTENT_BYTES).map(|_| self.random.random_range(b'a'..=b'z'));
            let content: Bytes = letters.collect();
            let message = SendMessageRef {
                conversation: &group.id,
                sender,
                client_message_id: &id,
                content: &content,
                can_message: Some(Who::Everyone),
                expiry: None,
                first_attempt: None,
            };
            sends[shard_of(group.id.slot())].push(message.encoded());
        }
        let replies = self.apply(&sends, &mut spent[0]);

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
        self.apply(&deliveries, &mut spent[1]);
        let markers = markers.map(|items| {
            if items.is_empty() {
                Vec::new()
            } else {
                vec![AdvanceOutbox { items }.encoded()]
            }
        });
        self.apply(&markers, &mut spent[2]);
    }
}

fn create_group(bench: &mut Bench, number: usize) -> Group {
    let user = |m: usize| format!("user-{}", (number * 37 + m * 409) % USERS);
    let mut group = Group {
        id: ConversationId::parse(format!("group-{number}")).expect("a valid id"),
        members: (0..MEMBERS)
            .map(|m| UserId::parse(user(m)).expect("a valid id"))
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
    bench.apply(&commands, &mut Duration::default());
    group
}

fn argument(position: usize) -> Option<u64> {
    let argument = std::env::args().nth(position)?;
    Some(argument.parse().expect("a number"))
}

/// CPU time of a thread so far. Unlike wall-clock time, it does not depend on other processes.
fn busy(thread: &Path) -> Duration {
    let times = std::fs::read_to_string(thread.join("schedstat")).expect("a Linux machine");
    let nanoseconds = times.split(' ').next().and_then(|first| first.parse().ok());
    Duration::from_nanos(nanoseconds.expect("its first number is nanoseconds"))
}

/// CPU time so far of this thread, and of the engine's threads.
fn busy_threads() -> (Duration, Duration) {
    let own = busy(Path::new("/proc/thread-self"));
    let threads = std::fs::read_dir("/proc/self/task").expect("a Linux machine");
    let all: Duration = threads.flatten().map(|thread| busy(&thread.path())).sum();
    (own, all.saturating_sub(own))
}

/// Prints the seconds of sends, deliveries, markers and background work as µs per send.
fn print_costs(label: &str, seconds: [f64; 4], sends: u64) {
    let costs = seconds.map(|seconds| seconds * 1e6 / sends as f64);
    let [send, deliveries, outbox, background] = costs;
    let total: f64 = costs.iter().sum();
    println!("{label:>6} {send:7.2} {deliveries:11.2} {outbox:7.2} {background:11.2} {total:8.2}");
}

fn main() {
    let seconds = argument(1).unwrap_or(DEFAULT_SECONDS);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut options = StoreOptions::new(dir.path().join("state"));
    if let Some(mebibytes) = argument(2) {
        options.memtable_bytes = mebibytes as usize * 1024 * 1024;
    }
    if let Some(kibibytes) = argument(3) {
        options.pending_bytes_max = kibibytes as usize * 1024;
    }
    let store = Store::open(&options).expect("a new store");
    let slots: Vec<Slot> = SlotRange::ALL.slots().collect();
    let shards = (0..).zip(slots.chunks(shard_slots())).map(|(id, slots)| {
        let (first, last) = (slots[0], slots[slots.len() - 1]);
        let shard = store.shard(ShardId(id), SlotRange { first, last });
        shard.expect("a new shard")
    });
    let mut bench = Bench {
        shards: shards.collect(),
        at: TimestampMs(START_MS),
        entry: 0,
        sends: 0,
        random: SmallRng::seed_from_u64(1),
    };
    let groups: Vec<Group> = (0..GROUPS).map(|n| create_group(&mut bench, n)).collect();
    let mut totals = [0.0; 4];
    println!("second    send  deliveries  outbox  background  µs/send");
    for second in 0..seconds {
        let mut spent = [Duration::ZERO; 3];
        let (sends_before, before, start) = (bench.sends, busy_threads(), Instant::now());
        while start.elapsed() < Duration::from_secs(1) {
            bench.round(&groups, &mut spent);
        }
        let after = busy_threads();
        // The fraction of the wall-clock time in which this thread had a CPU.
        let share = (after.0 - before.0).as_secs_f64() / start.elapsed().as_secs_f64();
        let [sends, deliveries, outbox] = spent.map(|time| time.as_secs_f64() * share);
        let background = after.1.saturating_sub(before.1).as_secs_f64();
        let costs = [sends, deliveries, outbox, background];
        print_costs(&second.to_string(), costs, bench.sends - sends_before);
        for (total, cost) in totals.iter_mut().zip(costs) {
            *total += cost;
        }
    }
    print_costs("mean", totals, bench.sends);
    println!("{} sends, {:?}", bench.sends, store.stats());
}
