//! Measures the cost of a send and a delivery, from the decoded command to the committed batch.
//!
//! `cargo run --release -p carillon-store --example apply_cost -- [seconds] [memtable MiB] [pending KiB]`
//!
//! Uses one shard, 1,000 groups of ten members out of 4,096 users, 128-byte messages, memtables of
//! the default size, and 50 commands for each commit, as on a busy node. Prints one line a second,
//! which shows the effect of flushes and compactions.

use std::time::{Duration, Instant};

use bytes::Bytes;
use carillon_core::apply::{ApplyContext, apply};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AdvanceOutbox, BatchReader, CreateGroup, DeliverRef, SendMessageRef, TypedCommand as _,
    encode_batch,
};
use carillon_core::consent::Who;
use carillon_core::ids::{
    ClientMessageId, ConversationId, ConversationName, Seq, ShardId, SlotRange, TimestampMs, UserId,
};
use carillon_core::records::ConversationKind;
use carillon_core::reply::{MessageSent, Reply};
use carillon_store::{ShardStore, Store, StoreOptions};

const USERS: usize = 4096;
const GROUPS: usize = 1000;
const MEMBERS: usize = 10;
const BATCH_COMMANDS: usize = 50;
const CONTENT_BYTES: usize = 128;
const START_MS: i64 = 1_800_000_000_000;
const DEFAULT_SECONDS: u64 = 10;

struct Group {
    id: ConversationId,
    members: Vec<UserId>,
    seq: Seq,
}

struct Bench {
    shard: ShardStore,
    at: TimestampMs,
    entry: u64,
    commands: u64,
}

impl Bench {
    /// Applies one batch as the Raft layer does: decode, apply, commit.
    fn apply(&mut self, commands: &[Bytes]) -> Vec<Reply> {
        self.entry += 1;
        let bytes = encode_batch(BatchContext::default(), self.at, commands);
        let reader = BatchReader::new(bytes).expect("just encoded");
        let mut clock = self.shard.clock();
        let id = self.shard.id();
        let mut batch = self.shard.begin();
        let mut context = ApplyContext::new(id, SlotRange::ALL, reader.at(), &mut clock);
        let replies: Vec<_> = reader
            .map(|command| {
                let command = command.expect("just encoded");
                apply(&mut batch, &mut context, command).reply
            })
            .collect();
        self.commands += replies.len() as u64;
        batch
            .commit(&self.entry.to_be_bytes(), clock)
            .expect("the store accepts the batch");
        replies
    }
}

fn groups(bench: &mut Bench) -> Vec<Group> {
    let users: Vec<UserId> = (0..USERS)
        .map(|n| UserId::parse(format!("user-{n}")).expect("a valid id"))
        .collect();
    let mut groups: Vec<Group> = (0..GROUPS)
        .map(|n| Group {
            id: ConversationId::parse(format!("group-{n}")).expect("a valid id"),
            members: (0..MEMBERS)
                .map(|m| users[(n * 37 + m * 409) % USERS].clone())
                .collect(),
            seq: Seq(1),
        })
        .collect();
    for group in &mut groups {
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
        bench.apply(&[create.encoded()]);
    }
    groups
}

fn argument(position: usize) -> Option<u64> {
    let argument = std::env::args().nth(position)?;
    Some(argument.parse().expect("a number"))
}

/// CPU time of this thread so far. Unlike wall-clock time, it does not depend on other processes.
fn busy() -> Duration {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").expect("a Linux machine");
    let nanoseconds = times.split(' ').next().and_then(|first| first.parse().ok());
    Duration::from_nanos(nanoseconds.expect("its first number is nanoseconds"))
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
    let mut bench = Bench {
        shard: store
            .shard(ShardId(0), SlotRange::ALL)
            .expect("a new shard"),
        at: TimestampMs(START_MS),
        entry: 0,
        commands: 0,
    };
    let mut groups = groups(&mut bench);
    let content = Bytes::from(vec![7; CONTENT_BYTES]);
    let (mut sends, mut deliveries) = (0_u64, 0_u64);
    let mut next = 0;
    println!("    µs/send  µs/delivery  per second  of a core");
    for second in 0..seconds {
        let mut in_sends = Duration::ZERO;
        let mut in_deliveries = Duration::ZERO;
        let (sends_before, deliveries_before) = (sends, deliveries);
        let (busy_before, start) = (busy(), Instant::now());
        while in_sends + in_deliveries < Duration::from_secs(1) {
            bench.at.0 += 5;
            let batch: Vec<usize> = (0..BATCH_COMMANDS)
                .map(|n| (next + n * 17) % GROUPS)
                .collect();
            next += 1;
            let commands: Vec<Bytes> = batch
                .iter()
                .map(|&at| {
                    sends += 1;
                    let id = ClientMessageId::parse(format!("message-{sends}")).expect("valid");
                    let group = &groups[at];
                    let sender = &group.members[sends as usize % MEMBERS];
                    let message = SendMessageRef {
                        conversation: &group.id,
                        sender,
                        client_message_id: &id,
                        content: &content,
                        can_message: Some(Who::Everyone),
                        expiry: None,
                        first_attempt: None,
                    };
                    message.encoded()
                })
                .collect();
            let start = Instant::now();
            let replies = bench.apply(&commands);
            in_sends += start.elapsed();
            for (&at, reply) in batch.iter().zip(&replies) {
                let Reply::Sent(MessageSent { seq, .. }) = reply else {
                    panic!("a send was rejected: {reply:?}");
                };
                groups[at].seq = *seq;
            }

            let commands: Vec<Bytes> = batch
                .iter()
                .map(|&at| {
                    let group = &groups[at];
                    let entry = DeliverRef {
                        conversation: &group.id,
                        seq: group.seq,
                        at: bench.at,
                        sender: &group.members[0],
                        countable: true,
                        delivery_info: carillon_core::delivery::DeliveryInfo::NONE,
                        users: &group.members,
                        leaving: &[],
                    };
                    deliveries += MEMBERS as u64;
                    entry.encoded()
                })
                .collect();
            let start = Instant::now();
            bench.apply(&commands);
            in_deliveries += start.elapsed();

            let items = batch
                .iter()
                .map(|&at| (groups[at].id.clone(), groups[at].seq))
                .collect();
            bench.apply(&[AdvanceOutbox { items }.encoded()]);
        }
        // The fraction of the wall-clock time in which this thread had a CPU.
        let share = (busy() - busy_before).as_secs_f64() / start.elapsed().as_secs_f64();
        let cost = |time: Duration, count: u64| time.as_secs_f64() * share * 1e6 / count as f64;
        println!(
            "{second:3} {:8.2} {:12.2} {:8.0} {share:6.2}",
            cost(in_sends, sends - sends_before),
            cost(in_deliveries, deliveries - deliveries_before),
            (deliveries - deliveries_before) as f64 / in_deliveries.as_secs_f64(),
        );
    }
    println!("{:?}", store.stats());
    println!("{:?}", bench.shard.cache_stats());
}
