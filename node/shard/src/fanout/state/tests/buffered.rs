//! The fan-out together with the delivery buffer of one shard, under random faults.

use std::time::Duration;

use carillon_api::convert::Envelope;
use carillon_core::command::Command;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use super::*;
use crate::delivery_buffer::{DeliveryBuffer, Offered, ReleasedRun};
use crate::fanout::batch::read_batch;

const TO: ShardId = ShardId(1);
const USERS: usize = 10;
const GROUPS: usize = 4;

#[derive(Default)]
struct World {
    state: FanoutState,
    /// The outbox marker and the last entry of each group.
    outbox: BTreeMap<ConversationId, (Seq, Seq)>,
    in_flight: Option<Bytes>,
    answer: Option<BatchAnswer>,
    buffer: DeliveryBuffer,
    queue: VecDeque<(Option<RunNumber>, Bytes)>,
    inboxes: BTreeMap<(ConversationId, UserId), Seq>,
    waiting: Vec<UserId>,
    repeats: usize,
}

fn users() -> Vec<UserId> {
    Vec::from_iter((0..USERS).map(|n| UserId::copied(&format!("u{n}")).expect("an id")))
}

impl World {
    fn enqueue(&mut self, run: Option<ReleasedRun>) {
        self.queue
            .extend(run.map(|run| (Some(run.number), run.command)));
    }

    /// The shard gets the batch in flight, maybe not for the first time.
    fn receive(&mut self, now: Instant) {
        let Some(batch) = self.in_flight.clone().and_then(read_batch) else {
            return;
        };
        if batch
            .header
            .follows
            .is_some_and(|id| id != self.buffer.id())
        {
            self.answer = Some(BatchAnswer::BufferLost);
            return;
        }
        let mut last_run = None;
        for item in batch.items {
            let Ok(Command::Deliver(mut deliver)) = Command::decode(&item.command) else {
                panic!("not a delivery");
            };
            let waits = |user: &UserId| !batch.header.may_buffer || self.waiting.contains(user);
            match self
                .buffer
                .offer(&mut deliver, &Envelope::default().encoded(), waits, now)
            {
                Offered::Buffered(run) => last_run = last_run.max(Some(run)),
                Offered::Passed(run) => self.enqueue(run),
            }
            if !deliver.users.is_empty() {
                self.queue.push_back((None, deliver.encoded()));
            }
        }
        self.answer = Some(self.buffer.answer(last_run));
    }

    fn apply(&mut self) {
        let Some((run, command)) = self.queue.pop_front() else {
            return;
        };
        let (first, last, id, users) = match Command::decode(&command) {
            Ok(Command::Deliver(one)) => (one.seq, one.seq, one.conversation, one.users),
            Ok(Command::DeliverRun(run)) => {
                (run.first, run.end().previous(), run.conversation, run.users)
            }
            other => panic!("not a delivery: {other:?}"),
        };
        for user in users {
            let has = self.inboxes.entry((id.clone(), user)).or_default();
            assert!(first <= has.next(), "{first:?} of {id} follows {has:?}");
            *has = last.max(*has);
        }
        if let Some(run) = run {
            self.buffer.on_run_outcome(run, true);
        }
    }

    fn is_batch_applied(&self) -> bool {
        self.queue.iter().all(|(run, _)| run.is_some())
    }

    /// Does one of the things that happen without faults.
    fn work(&mut self, rng: &mut StdRng, source: &impl Source, now: Instant) {
        match rng.random_range(0..12) {
            0 => {
                self.state.fill(source);
                self.state.check_buffered(TO, None);
                for (_, batch) in self.state.batches() {
                    assert_eq!(self.in_flight.replace(batch), None);
                }
            }
            1 if self.answer.is_none() => self.receive(now),
            2 if self.is_batch_applied() => {
                if let Some(answer) = self.answer.take() {
                    self.in_flight = self.state.answered(TO, answer, BatchLatency::Low);
                    self.repeats += usize::from(self.in_flight.is_some());
                }
            }
            3 => {
                let run = self.buffer.release_ready(now);
                self.enqueue(run);
            }
            4 => {
                for (id, marker) in self.state.take_advanced().into_values().flatten() {
                    let has = |user| self.inboxes.get(&(id.clone(), user)) >= Some(&marker);
                    assert!(users().into_iter().all(has), "the outbox of {id} is ahead");
                    self.outbox.entry(id).or_default().0 = marker;
                }
            }
            _ => (0..rng.random_range(0..8)).for_each(|_| self.apply()),
        }
    }

    fn recover(&mut self) {
        let outbox = self
            .outbox
            .iter()
            .map(|(id, (marker, head))| (id.clone(), *marker, *head));
        recover(&mut self.state, outbox.collect());
    }
}

#[test]
fn lost_buffers_lose_and_reorder_nothing() {
    let chosen = std::env::var("CARILLON_TEST_SEED").ok();
    let seed = chosen.map_or(1, |seed| seed.parse().expect("a number"));
    println!("run again with CARILLON_TEST_SEED={seed}");
    let (mut rng, mut world, mut now) = (
        StdRng::seed_from_u64(seed),
        World::default(),
        Instant::now(),
    );
    let source = FixedRecipients(Recipients {
        shards: vec![(TO, users(), vec![])],
    });
    world.recover();
    for _ in 0..60_000 {
        now += Duration::from_millis(2);
        match rng.random_range(0..1_000) {
            // The shard gets another leader. An answer may be under way.
            0 => {
                world.answer = world.answer.filter(|_| world.is_batch_applied());
                world.queue.clear();
                world.buffer.clear();
            }
            1 | 2 => {
                world.state.reroute();
                world.recover();
            }
            3 => world.recover(),
            4 => world.answer = None,
            5 | 6 => world.waiting = users()[..rng.random_range(0..4)].to_vec(),
            7..80 => {
                let id = numbered(rng.random_range(0..GROUPS));
                let (_, head) = world.outbox.entry(id.clone()).or_default();
                *head = head.next();
                world
                    .state
                    .store(ShardId(7), &id, *head, &record(true), &source);
            }
            _ => world.work(&mut rng, &source, now),
        }
    }
    for _ in 0..10_000 {
        now += Duration::from_millis(2);
        world.work(&mut rng, &source, now);
    }
    assert!(world.repeats > 10, "{} buffers were lost", world.repeats);
    assert!(world.outbox.values().all(|(marker, head)| marker == head));
    assert_eq!(
        (world.state.undelivered(), world.state.buffering_shards()),
        (0, vec![])
    );
}
