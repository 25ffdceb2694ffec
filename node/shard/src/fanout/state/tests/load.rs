//! The fan-out under load, with a model of the inbox shards. Time passes in ticks.

use std::time::Duration;

use carillon_core::command::Command;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::overload::{OVERLOAD_TICKS, UNANSWERED_TICKS_MAX};
use super::super::window::{SIZE_INITIAL, SIZE_MIN};
use super::*;
use crate::fanout::batch::read_batch;

const BOTH: &[ShardId] = &[ShardId(1), ShardId(2)];
const FIRST: &[ShardId] = &[ShardId(1)];

struct Group {
    source: FixedRecipients,
    head: Seq,
    /// The last entry in the inboxes of each shard.
    applied: BTreeMap<ShardId, Seq>,
}

struct World {
    state: FanoutState,
    groups: BTreeMap<ConversationId, Group>,
    in_flight: BTreeMap<ShardId, Bytes>,
    lag_max: Duration,
    /// Shards that are down still seem to have a leader.
    has_silent_leaders: bool,
    throttled: Vec<ConversationId>,
}

impl World {
    fn new() -> Self {
        Self {
            state: leading().0,
            groups: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            lag_max: Duration::from_millis(250),
            has_silent_leaders: false,
            throttled: Vec::new(),
        }
    }

    fn create(&mut self, members: usize, shards: &[ShardId]) -> ConversationId {
        let users = vec![record(true).sender; members / shards.len()];
        let parts = shards.iter().map(|shard| (*shard, users.clone(), vec![]));
        let group = Group {
            source: FixedRecipients(Recipients {
                shards: parts.collect(),
            }),
            head: Seq(0),
            applied: shards.iter().map(|shard| (*shard, Seq(0))).collect(),
        };
        let id = numbered(self.groups.len());
        self.groups.insert(id.clone(), group);
        id
    }

    fn send(&mut self, id: &ConversationId, messages: usize) {
        let group = self.groups.get_mut(id).expect("created");
        for _ in 0..messages {
            group.head = group.head.next();
            self.state.stored(
                ShardId(7),
                id,
                group.head,
                &record(true),
                &LiveRecipients::default(),
                &group.source,
            );
        }
    }

    fn is_delivered(&self, id: &ConversationId) -> bool {
        let group = &self.groups[id];
        group.applied.values().all(|seq| *seq == group.head)
    }

    /// Runs the readers side by side, a round and a tick. The shards `up` apply their batches.
    /// Returns the number of deliveries in these.
    fn step(&mut self, up: &[ShardId], latency: BatchLatency) -> usize {
        self.state.start_readers();
        while self.state.readers > 0 {
            let reads = (0..self.state.readers).filter_map(|_| self.state.next_read());
            for read in Vec::from_iter(reads) {
                let found = read.run(&self.groups[&read.item.conversation].source);
                self.state.finish_read(read, found);
            }
        }
        self.in_flight.extend(self.state.batches());
        self.state.unblock();
        if self.state.needs_ticks() {
            self.state
                .tick(|shard| self.has_silent_leaders || up.contains(&shard));
        }
        self.throttled = self.state.throttled(self.lag_max);
        up.iter().map(|shard| self.apply(*shard, latency)).sum()
    }

    fn apply(&mut self, shard: ShardId, latency: BatchLatency) -> usize {
        let mut deliveries = 0;
        for item in self
            .in_flight
            .remove(&shard)
            .and_then(read_batch)
            .map_or(Vec::new(), |batch| batch.items)
        {
            let Ok(Command::Deliver(deliver)) = Command::decode(&item.command) else {
                panic!("not a delivery");
            };
            let group = self.groups.get_mut(&deliver.conversation).expect("created");
            let last = group.applied.entry(shard).or_default();
            assert!(deliver.seq <= last.next(), "{deliver:?} follows {last:?}");
            *last = deliver.seq.max(*last);
            deliveries += deliver.users.len();
        }
        self.state.delivered(shard, latency);
        deliveries
    }

    fn reroute(&mut self) {
        let outbox = Vec::from_iter(self.groups.iter().map(|(id, group)| {
            let delivered = group.applied.values().min().expect("a shard");
            (id.clone(), *delivered, group.head)
        }));
        for (shard, generation) in self.state.reroute() {
            self.state
                .finish_recovery(shard, generation, outbox.clone(), SlotRange::ALL);
        }
    }
}

#[test]
fn small_groups_pass_the_backlog_of_big_ones() {
    let mut world = World::new();
    for _ in 0..200 {
        let big = world.create(500, BOTH);
        world.send(&big, 2);
    }
    assert!(world.step(BOTH, BatchLatency::High) < SIZE_INITIAL + 500);
    let [small, medium] = [10, 50].map(|members| world.create(members, BOTH));
    world.send(&small, 1);
    world.send(&medium, 1);
    world.step(BOTH, BatchLatency::High);
    assert!(world.is_delivered(&small));
    world.step(BOTH, BatchLatency::High);
    assert!(world.is_delivered(&medium));
}

#[test]
fn slow_commits_do_not_starve_small_groups() {
    let mut world = World::new();
    let groups = Vec::from_iter((0..100).map(|_| world.create(10, BOTH)));
    for _ in 0..3 * OVERLOAD_TICKS {
        groups.iter().for_each(|group| world.send(group, 5));
        world.step(BOTH, BatchLatency::High);
        assert_eq!(world.throttled, []);
    }
    assert!(groups.iter().all(|group| world.is_delivered(group)));
}

#[test]
fn window_follows_the_latency_of_batches() {
    let mut world = World::new();
    let group = world.create(100, BOTH);
    world.send(&group, 10_000);
    let mut settled = |latency| (0..15).fold(0, |_, _| world.step(BOTH, latency));
    assert!(settled(BatchLatency::Low) > 4 * SIZE_INITIAL);
    assert!((SIZE_MIN..SIZE_MIN + 100).contains(&settled(BatchLatency::High)));
}

#[test]
fn only_a_lasting_backlog_throttles_and_only_its_conversation() {
    let mut world = World::new();
    let [flooded, calm] = [100; 2].map(|members| world.create(members, BOTH));
    for tick in 0..3 * OVERLOAD_TICKS {
        world.send(&flooded, 30);
        world.send(&calm, 1);
        world.step(BOTH, BatchLatency::High);
        let expected = (tick >= OVERLOAD_TICKS).then(|| flooded.clone());
        assert_eq!(world.throttled, expected.as_slice(), "tick {tick}");
    }
    world.lag_max = Duration::ZERO;
    world.step(BOTH, BatchLatency::High);
    assert_eq!(world.throttled, []);
}

#[test]
fn outage_and_its_backlog_throttle_nothing_and_stop_no_other_group() {
    for has_silent_leaders in [false, true] {
        let mut world = World {
            has_silent_leaders,
            ..World::new()
        };
        let [affected, other] = [BOTH, FIRST].map(|shards| world.create(200, shards));
        let (mut late_ticks, late_ticks_max) =
            (0, 8 + u64::from(has_silent_leaders) * UNANSWERED_TICKS_MAX);
        for _ in 0..300 {
            world.send(&affected, 4);
            world.send(&other, 1);
            world.step(FIRST, BatchLatency::Low);
            late_ticks += u64::from(!world.is_delivered(&other));
            assert_eq!(world.throttled, []);
        }
        assert!(late_ticks <= late_ticks_max, "{late_ticks}");
        for _ in 0..3 * OVERLOAD_TICKS {
            world.send(&affected, 1);
            world.step(BOTH, BatchLatency::High);
            assert!(world.throttled.is_empty() && !world.is_delivered(&affected));
        }
    }
}

#[test]
fn heavy_conversation_does_not_take_all_reads() {
    let mut world = World::new();
    let [heavy, light] = [2, 2].map(|members| world.create(members, BOTH));
    world.send(&heavy, 10_000);
    world.step(BOTH, BatchLatency::Low);
    world.send(&light, 1);
    assert_eq!(world.state.start_readers(), 1);
    for _ in 0..2 {
        let read = world.state.next_read().expect("both lag");
        let found = read.run(&two_shards());
        world.state.finish_read(read, found);
    }
    assert_eq!(world.state.conversations[&light].dispatched, Seq(1));
}

#[test]
fn random_load_is_delivered_in_order_and_leaves_nothing_behind() {
    let chosen = std::env::var("CARILLON_TEST_SEED").ok();
    let seed = chosen.map_or(1, |seed| seed.parse().expect("a number"));
    println!("run again with CARILLON_TEST_SEED={seed}");
    let (mut rng, mut world) = (StdRng::seed_from_u64(seed), World::new());
    let sizes = [2, 10, 40, 500, 3_000].repeat(4).into_iter();
    let groups =
        Vec::from_iter(sizes.map(|size| world.create(size, &BOTH[..rng.random_range(1..=2)])));
    let mut up = BOTH;
    for _ in 0..1_000 {
        match rng.random_range(0..100) {
            0 => world.reroute(),
            1 => up = &BOTH[..rng.random_range(0..=2)],
            2 => world.state.shrink(0),
            3..10 => drop(world.state.take_advanced()),
            10..40 => world.send(
                &groups[rng.random_range(0..groups.len())],
                rng.random_range(1..8),
            ),
            40..60 => drop(world.step(up, BatchLatency::High)),
            _ => drop(world.step(up, BatchLatency::Low)),
        }
    }
    for _ in 0..300 {
        world.step(BOTH, BatchLatency::Low);
    }
    assert!(groups.iter().all(|id| world.is_delivered(id)));
    let state = world.state;
    assert_eq!((state.undelivered(), state.heavy_deliveries()), (0, 0));
    assert!(state.lagging_since.is_empty() && !state.needs_ticks());
}

#[test]
fn lost_leadership_frees_the_window() {
    let mut world = World::new();
    let group = world.create(500, BOTH);
    world.send(&group, 100);
    world.step(BOTH, BatchLatency::Low);
    assert!(world.state.window.has_queue());
    world.state.stop_leading(ShardId(7));
    world.step(BOTH, BatchLatency::Low);
    assert!(!world.state.window.has_queue());
}
