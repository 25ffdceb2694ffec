//! Fills the store of a stopped node with users and their history, for `make bench`.
//!
//! `fill DATA_DIR USERS SECONDS` ends at that number of users, or soon after that time. The file
//! `filled` in the directory has the progress, so the next call continues.
//!
//! Users live in teams of ten, which have one group and five direct chats. `apply` runs a team's
//! history in memory, and only the final records reach the store. So this program knows no format.
//! scripts/test/bench/large_load.py uses the same ids.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use carillon_core::apply::{ApplyContext, SideEffect, apply};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AdvanceOutbox, Command, CreateGroup, Deliver, MarkRead, RunTimer, SendMessage,
};
use carillon_core::contacts::consent::Who;
use carillon_core::ids::{
    ClientMessageId, ConversationId, ConversationName, Seq, ShardId, Slot, SlotRange, TimestampMs,
    UserId,
};
use carillon_core::inbox::conversation_state::ReadMarker;
use carillon_core::jobs::{Job, Priority};
use carillon_core::memory::MemoryView;
use carillon_core::records::{ConversationKind, ShardClock};
use carillon_core::reply::Reply;
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::version::ClusterVersion;
use carillon_core::{View as _, read};
use carillon_store::{ShardStore, Store, StoreOptions};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

const TEAM_USERS: u64 = 10;
/// The mean number of a team's messages. Teams have from half as many to one and a half times as
/// many, so that their inboxes do not all end at the same place of a page.
const TEAM_MESSAGES: u64 = 200;
const TEXT_BYTES: u8 = 100;
/// The protobuf tag of `Content.text`.
const TEXT_TAG: u8 = 0x0a;
const PROSE: &str = include_str!("../../../clients/tools/bench/src/prose.txt");
const INBOX_TTL_S: u32 = 30 * 24 * 60 * 60;
const HISTORY_MS: i64 = 2 * 1000 * INBOX_TTL_S as i64;
/// The times of a team have a remainder of their own modulo this, so message ids are unique.
const TEAMS_MAX: i64 = 10_000_000;
/// Spreads these remainders, and with them the timers. It has no factor in common with that.
const TIME_STRIDE_MS: i64 = 6_180_337;
/// The number of teams in one write, and between two updates of the progress.
const WRITE_TEAMS: u64 = 100;
const STAGE_TEAMS: u64 = 5_000;

/// The state of one team.
#[derive(Default)]
struct Team {
    view: MemoryView,
    clock: ShardClock,
    /// The slots that have timers, with their times.
    timers: BTreeSet<(TimestampMs, Slot)>,
}

struct Conversation<'a> {
    id: ConversationId,
    members: &'a [UserId],
    last: Seq,
}

impl Team {
    fn apply(&mut self, at: TimestampMs, command: impl Into<Command>) -> Option<SideEffect> {
        let mut context = ApplyContext::new(ShardId(1), SlotRange::ALL, at, &mut self.clock)
            .without_deliveries()
            .with_batch_context(BatchContext {
                cluster_version: ClusterVersion::MAX,
                inbox_ttl_s: INBOX_TTL_S,
                ..BatchContext::default()
            });
        let effects = apply(&mut self.view, &mut context, command.into());
        assert!(!matches!(effects.reply, Reply::Rejected(_)), "{effects:?}");
        for wakeup in context.wakeups() {
            self.timers.insert((wakeup.due.at, wakeup.slot));
        }
        effects.side_effect
    }

    /// Applies a command that stores an entry, and delivers the entry unless it has expired from
    /// the inboxes. The first entry is always delivered, because it creates the members' rows.
    fn store(
        &mut self,
        at: TimestampMs,
        to: &mut Conversation<'_>,
        command: Command,
        is_expired: bool,
    ) {
        let Some(SideEffect::Stored { seq, message, .. }) = self.apply(at, command) else {
            panic!("the command stored no entry");
        };
        to.last = seq;
        if !is_expired || seq == Seq(1) {
            let delivery = Deliver {
                conversation: to.id.clone(),
                seq,
                at: message.at,
                delivery_info: DeliveryInfo::of(&message),
                sender: message.sender,
                countable: message.countable,
                users: to.members.to_vec(),
                leaving: Vec::new(),
            };
            self.apply(at, delivery);
        }
    }

    fn mark_read(&mut self, at: TimestampMs, conversation: &Conversation<'_>) {
        for user in conversation.members {
            let mark = MarkRead {
                user: user.clone(),
                conversation: conversation.id.clone(),
                marker: ReadMarker {
                    seq: conversation.last,
                    verified_end: Some(conversation.last),
                },
            };
            self.apply(at, mark);
        }
    }

    fn run_timers(&mut self, now: TimestampMs) {
        while let Some((_, slot)) = self.timers.pop_first().filter(|(at, _)| *at <= now) {
            let queue = (slot, Priority::Timer);
            for job in read::due_jobs(&self.view, queue, now, usize::MAX, |_| false).jobs {
                if let Job::Timer(timer) = job.job {
                    let at = job.due.at;
                    self.apply(now, RunTimer { at, timer });
                }
            }
        }
    }
}

/// The number of a team's messages. Two neighbours together have exactly the mean.
fn messages_of(team: u64) -> u64 {
    let difference = team / 2 % (TEAM_MESSAGES / 2);
    if team.is_multiple_of(2) {
        TEAM_MESSAGES + difference
    } else {
        TEAM_MESSAGES - difference
    }
}

/// An encoded `Content` with random words.
fn content(words: &[&str], random: &mut SmallRng) -> Vec<u8> {
    let length = 2 + usize::from(TEXT_BYTES);
    let mut content = Vec::with_capacity(2 * length);
    content.extend([TEXT_TAG, TEXT_BYTES]);
    while content.len() < length {
        content.extend_from_slice(words[random.next_u32() as usize % words.len()].as_bytes());
        content.push(b' ');
    }
    content.truncate(length);
    content
}

/// The records of a team whose history ends at `now`. The same arguments give the same bytes, so an
/// interrupted stage can be repeated.
fn history(number: u64, now: TimestampMs, words: &[&str]) -> MemoryView {
    let user = |index| UserId::parse(format!("user-{}", number * TEAM_USERS + index));
    let users = Vec::from_iter((0..TEAM_USERS).map(|index| user(index).expect("a valid id")));
    let group = ConversationId::parse(format!("group-{number}")).expect("a valid id");
    let pairs = users
        .chunks(2)
        .map(|pair| (ConversationId::direct(&pair[0], &pair[1]), pair));
    let all = std::iter::once((group.clone(), &users[..])).chain(pairs);
    let last = Seq(0);
    let mut conversations =
        Vec::from_iter(all.map(|(id, members)| Conversation { id, members, last }));
    let messages = messages_of(number) as usize;
    let start_ms = now.0 - HISTORY_MS + number as i64 * TIME_STRIDE_MS % TEAMS_MAX;
    let time = |index: usize| {
        let since_ms = HISTORY_MS * index as i64 / (messages as i64 + 1);
        TimestampMs(start_ms + since_ms / TEAMS_MAX * TEAMS_MAX)
    };
    let create = CreateGroup {
        conversation: group,
        name: ConversationName::parse("a group").expect("a valid name"),
        creator: users[0].clone(),
        members: users[1..].to_vec(),
        request_id: "request".parse().expect("a valid id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    };
    let (mut team, mut random) = (Team::default(), SmallRng::seed_from_u64(number));
    team.store(time(0), &mut conversations[0], create.into(), true);
    let expired = messages / 2;
    for index in 1..=messages {
        // Each second message goes to the group.
        let to = &mut conversations[index % 2 * (1 + index / 2 % (users.len() / 2))];
        let id = format!("{:016x}", random.next_u64());
        let send = SendMessage {
            conversation: to.id.clone(),
            sender: to.members[random.next_u32() as usize % to.members.len()].clone(),
            client_message_id: ClientMessageId::parse(id).expect("a valid id"),
            content: content(words, &mut random).into(),
            can_message: Some(Who::Everyone),
            expiry: None,
            first_attempt: None,
            consenting: None,
        };
        team.store(time(index), to, send.into(), index <= expired);
        if index == expired {
            for conversation in &conversations {
                team.mark_read(time(index), conversation);
            }
        }
    }
    let items = Vec::from_iter(conversations.into_iter().map(|of| (of.id, of.last)));
    team.apply(now, AdvanceOutbox { items });
    team.run_timers(now);
    team.view
}

/// Adds the records of teams to the shards. Their positions in the Raft log do not change.
fn write(shards: &[Mutex<ShardStore>], teams: &[MemoryView]) {
    let mut records = Vec::from_iter(teams.iter().flat_map(MemoryView::iter));
    records.sort_by_key(|(key, _)| *key);
    assert!(
        records.windows(2).all(|pair| pair[0].0 != pair[1].0),
        "two teams share a record, so their histories must run on one view"
    );
    let position = |bound: &[u8]| records.partition_point(|(key, _)| *key < bound);
    for shard in shards {
        let mut shard = shard.lock();
        let (slots, clock) = (shard.slots(), shard.clock());
        let applied = shard.applied().expect("the node has run").clone();
        let mut batch = shard.begin();
        for (key, value) in &records[position(&slots.key_start())..position(&slots.key_end())] {
            batch.put(key, value);
        }
        batch.commit(&applied, clock).expect("the disk has space");
    }
}

/// Adds teams to the shards, on all cores.
fn add_teams(shards: &[Mutex<ShardStore>], teams: Range<u64>, now: TimestampMs) {
    let words = Vec::from_iter(PROSE.split_whitespace().filter(|word| word.is_ascii()));
    let firsts = Mutex::new(teams.clone().step_by(WRITE_TEAMS as usize));
    let work = || {
        for first in std::iter::from_fn(|| firsts.lock().next()) {
            let numbers = first..teams.end.min(first + WRITE_TEAMS);
            let views = Vec::from_iter(numbers.map(|number| history(number, now, &words)));
            write(shards, &views);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, directory, users, seconds] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: fill DATA_DIR USERS SECONDS".into());
    };
    let wanted = (users.parse::<u64>()? / TEAM_USERS).min(TEAMS_MAX as u64);
    let (began, limit) = (Instant::now(), Duration::from_secs(seconds.parse()?));
    let progress = Path::new(directory).join("filled");
    let saved = std::fs::read_to_string(&progress).unwrap_or_default();
    #[expect(clippy::disallowed_methods, reason = "no cluster runs")]
    let (mut teams, now_ms) = match Vec::from_iter(saved.split_whitespace())[..] {
        [users, _, now_ms] => (users.parse::<u64>()? / TEAM_USERS, now_ms.parse()?),
        _ => (0, SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64),
    };
    let store = Store::open(&StoreOptions {
        memtable_bytes: 128 << 20,
        shard_cache_bytes: 1 << 20,
        compaction_rate_bytes_per_second: 1 << 36,
        ..StoreOptions::new(Path::new(directory).join("state"))
    })?;
    store.set_compactions_enabled(false);
    let (mut shards, mut slots_count) = (Vec::new(), 0);
    // Shard 0 is the meta group.
    for (id, (slots, _)) in store.shards()?.split_off(&ShardId(1)) {
        slots_count += slots.slots().count();
        shards.push(Mutex::new(store.shard(id, slots)?));
    }
    if slots_count != SlotRange::ALL.slots().count() {
        return Err("the store lacks some shards; use the only node of a cluster".into());
    }
    loop {
        store.flush()?;
        let (users, messages) = (teams * TEAM_USERS, (0..teams).map(messages_of).sum::<u64>());
        let new = progress.with_extension("new");
        std::fs::write(&new, format!("{users} {messages} {now_ms}\n"))?;
        std::fs::rename(new, &progress)?;
        println!(
            "{users} users and {messages} messages after {:.1?}",
            began.elapsed()
        );
        if teams >= wanted || began.elapsed() >= limit {
            break;
        }
        let end = wanted.min(teams + STAGE_TEAMS);
        add_teams(&shards, teams..end, TimestampMs(now_ms));
        teams = end;
    }
    store.compact();
    println!("compacted after {:.1?}", began.elapsed());
    Ok(())
}
