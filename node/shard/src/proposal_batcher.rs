//! Decides when waiting commands of a node become log entries.
//!
//! A replica *arms* itself here when its queue needs a log entry. In a *round*, all armed replicas
//! propose. A *delivery* adds a message to inboxes; under load all nodes send theirs at the same
//! multiples of the deferral interval. *Bulk* commands are the steps of notifications for many
//! users. The *deferral interval* (`raft.deferral_interval`) is how long a command that is not
//! urgent may wait.
//!
//! The first command after a pause is proposed at once. Under load, all shards of the node propose
//! together: their entries share one log write, one fsync and one frame to each peer, and each
//! entry has many commands. An entry costs a hundred times as much as a command, so the batcher
//! limits their number. After a round it pauses for `LINGER_PER_ENTRY` for each entry of the
//! round, or for as long as an entry takes to apply, if that is longer; at most `batch_linger_max`.
//! It continues early if all entries are applied and enough commands wait.
//!
//! Commands that are not [urgent](Urgency) start no such round. They ride along with the next entry
//! of their shard, or wait for a deferred round. Bulk commands wait for their shard's turn instead:
//! in one round they would occupy all threads at once, and in the entry of a send they would delay it.
//!
//! Owner of the state: this module. Invariant: a replica that can propose is in a list, or is
//! about to propose; one with bulk commands is in the list of turns. A replica may be listed twice.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicIsize, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_clock as clock;
use carillon_config::RaftConfig;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Replica;
use crate::deferral::Deferral;
use crate::queue::Urgency;

/// The pause after a round, for each of its entries.
const LINGER_PER_ENTRY: Duration = Duration::from_millis(2);
/// Number of commands from which an entry costs little more than its commands.
const COMMANDS_WORTH_AN_ENTRY: isize = 48;
/// Weight of a new value in the average round trip: one part in this many.
const ROUND_TRIP_WEIGHT: u64 = 16;
/// Maximum time that a round waits for the decisions of its groups. A group decides nothing while it
/// waits for the disk to store its vote, and that must not stop the other shards.
const ROUND_TIMEOUT: Duration = Duration::from_millis(100);

/// Time for which the deliveries of one node wait for those of the others.
const DELIVERY_LINGER: Duration = Duration::from_millis(2);
/// A turn of bulk commands lasts for this many pauses of a round, so that sends rarely meet its entry.
const PAUSES_PER_BULK_TURN: u32 = 2;
/// Time by which a timer may be late.
const TIMER_PRECISION: Duration = Duration::from_millis(2);

/// The replicas whose commands wait for a deferred round.
struct DeferredRound {
    replicas: Vec<Weak<Replica>>,
    /// When the round starts; `None` without replicas.
    start: Option<Instant>,
    /// The pace of the commands that are no deliveries.
    deferral: Deferral,
    /// The pace of deliveries. It only tells whether those of other nodes are likely to follow.
    deliveries: Deferral,
}

impl DeferredRound {
    /// Adds a replica. Returns whether the round now starts earlier.
    fn add(&mut self, replica: Weak<Replica>, urgency: Urgency) -> bool {
        if !self.replicas.iter().any(|other| other.ptr_eq(&replica)) {
            self.replicas.push(replica);
        }
        // A schedule without a delay means that the node is quiet, so the round starts at once.
        // Under load a delivery waits only briefly for those of other nodes. Other commands join a
        // planned round, or wait until the next deliveries have arrived.
        let delay = if urgency == Urgency::Delivery {
            let delay = self.deliveries.schedule(clock::now());
            delay.map(|_| DELIVERY_LINGER)
        } else if self.start.is_some() {
            return false;
        } else {
            let delay = self.deferral.schedule(clock::now());
            delay.map(|delay| delay + DELIVERY_LINGER)
        };
        let start = Instant::now() + delay.unwrap_or_default();
        let is_earlier = self.start.is_none_or(|planned| start < planned);
        if is_earlier {
            self.start = Some(start);
        }
        is_earlier
    }
}

/// The replicas that have something to propose, and the time of the next round.
pub struct ProposalBatcher {
    /// The replicas for the next urgent round.
    armed: Mutex<Vec<Weak<Replica>>>,
    /// `armed` has got its first replica.
    wake: Notify,
    deferred: Mutex<DeferredRound>,
    /// The deferred round has a new start.
    rescheduled: Notify,
    /// The replicas with bulk commands, in the order of their turns.
    bulk: Mutex<VecDeque<Weak<Replica>>>,
    bulk_added: Notify,
    deferral_interval: Duration,
    /// The longest pause between two urgent rounds.
    interval_max: Duration,
    /// Moving average of the time from proposing an entry to applying it, in microseconds.
    round_trip_us: AtomicU64,
    /// Number of waiting commands in all replicas of this node. Briefly negative if a command is
    /// dequeued before it is counted.
    waiting: AtomicIsize,
    /// Number of entries that were proposed here and have not ended.
    in_flight: AtomicIsize,
    /// Ends the current pause.
    early: Notify,
}

impl ProposalBatcher {
    /// Creates a batcher with the configured pace.
    pub fn new(config: &RaftConfig) -> Arc<Self> {
        Arc::new(Self {
            armed: Mutex::new(Vec::new()),
            wake: Notify::new(),
            deferred: Mutex::new(DeferredRound {
                replicas: Vec::new(),
                start: None,
                deferral: Deferral::new(config.deferral_interval),
                deliveries: Deferral::new(config.deferral_interval),
            }),
            rescheduled: Notify::new(),
            bulk: Mutex::default(),
            bulk_added: Notify::new(),
            deferral_interval: config.deferral_interval,
            interval_max: config.batch_linger_max,
            round_trip_us: AtomicU64::new(0),
            waiting: AtomicIsize::new(0),
            in_flight: AtomicIsize::new(0),
            early: Notify::new(),
        })
    }

    /// Registers a replica for the next round of this urgency.
    pub(crate) fn arm(&self, replica: Weak<Replica>, urgency: Urgency) {
        match urgency {
            Urgency::Urgent => {
                let first = {
                    let mut armed = self.armed.lock();
                    armed.push(replica);
                    armed.len() == 1
                };
                if first {
                    self.wake.notify_one();
                }
            }
            Urgency::Bulk => {
                let mut bulk = self.bulk.lock();
                if !bulk.iter().any(|other| other.ptr_eq(&replica)) {
                    bulk.push_back(replica);
                    self.bulk_added.notify_one();
                }
            }
            Urgency::WithRun | Urgency::Deferrable | Urgency::Delivery => {
                if self.deferred.lock().add(replica, urgency) {
                    self.rescheduled.notify_one();
                }
            }
        }
    }

    /// Counts commands that were added to a replica's queue.
    pub fn queued(&self, commands: usize) {
        self.waiting.fetch_add(commands as isize, Ordering::Relaxed);
        self.end_pause_if_full();
    }

    /// Counts commands that left a queue: `proposed` as one entry, or rejected.
    pub fn dequeued(&self, commands: usize, proposed: bool) {
        self.waiting.fetch_sub(commands as isize, Ordering::Relaxed);
        self.in_flight
            .fetch_add(isize::from(proposed), Ordering::Relaxed);
    }

    /// Counts the end of an entry that was proposed here.
    pub fn entry_ended(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.end_pause_if_full();
    }

    /// Ends the pause once no entry is in flight, and the waiting commands are worth an entry for each
    /// registered replica.
    fn end_pause_if_full(&self) {
        // The outer test is the inner one for a single replica. It spares most calls the lock.
        if self.in_flight.load(Ordering::Relaxed) == 0
            && self.waiting.load(Ordering::Relaxed) >= COMMANDS_WORTH_AN_ENTRY
        {
            let armed = self.armed.lock().len() as isize;
            if self.waiting.load(Ordering::Relaxed) >= COMMANDS_WORTH_AN_ENTRY * armed.max(1) {
                self.early.notify_one();
            }
        }
    }

    /// Records the time that an entry took from being proposed to being applied.
    pub fn applied_after(&self, round_trip: Duration) {
        let newest = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        // Concurrent updates may overwrite each other, which is acceptable for an average.
        let mean = self.round_trip_us.load(Ordering::Relaxed);
        let mean = mean - mean / ROUND_TRIP_WEIGHT + newest / ROUND_TRIP_WEIGHT;
        self.round_trip_us.store(mean, Ordering::Relaxed);
    }

    /// How long to collect commands after a round with this number of entries.
    fn pause(&self, entries: u32) -> Duration {
        let round_trip = Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed));
        LINGER_PER_ENTRY
            .saturating_mul(entries)
            .max(round_trip)
            .min(self.interval_max)
    }

    /// The duration of a turn of bulk commands, so that this number of replicas get theirs within the
    /// deferral interval.
    fn bulk_turn(&self, replicas: usize) -> Duration {
        let turns = u32::try_from(replicas.max(1)).unwrap_or(u32::MAX);
        (self.pause(1) * PAUSES_PER_BULK_TURN).min(self.deferral_interval / turns)
    }

    /// Runs rounds until the node stops.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            self.run_urgent_rounds(),
            self.run_deferred_rounds(),
            self.run_bulk_turns()
        );
    }

    async fn run_bulk_turns(&self) {
        // The list's greatest length since it was empty. Turns must not grow while it drains.
        let (mut next, mut longest) = (Instant::now(), 0);
        loop {
            let first = {
                let mut bulk = self.bulk.lock();
                longest = longest.max(bulk.len());
                bulk.pop_front()
            };
            let Some(replica) = first else {
                self.bulk_added.notified().await;
                (next, longest) = (Instant::now(), 0);
                continue;
            };
            if let Some(replica) = replica.upgrade() {
                // The queue holds its bulk commands back until this turn.
                replica.queue.lock().release_bulk();
            }
            let turn = self.bulk_turn(longest);
            // A replica without a new entry does not use up a turn.
            if propose(vec![replica], turn).await > 0 {
                // Timers are coarser than the turns of many replicas. So the next turn counts from
                // the planned time, unless that is more than a timer's error ago.
                next = next.max(Instant::now() - TIMER_PRECISION) + turn;
                if next > Instant::now() {
                    tokio::time::sleep_until(next).await;
                }
            }
        }
    }

    async fn run_urgent_rounds(&self) {
        let mut next = Instant::now();
        loop {
            self.wake.notified().await;
            // A timer would round the present up to its next millisecond.
            if next > Instant::now() {
                // Both branches are cancel-safe: a stale notification only ends a later pause
                // early.
                tokio::select! {
                    () = tokio::time::sleep_until(next) => {}
                    () = self.early.notified() => {}
                }
            }
            let started = Instant::now();
            let round = std::mem::take(&mut *self.armed.lock());
            next = started + self.pause(propose(round, ROUND_TIMEOUT).await);
        }
    }

    async fn run_deferred_rounds(&self) {
        loop {
            let start = self.deferred.lock().start;
            match start {
                None => self.rescheduled.notified().await,
                Some(start) if start > Instant::now() => {
                    // Either way the start is read again.
                    let _ = tokio::time::timeout_at(start, self.rescheduled.notified()).await;
                }
                Some(_) => {
                    let round = {
                        let mut deferred = self.deferred.lock();
                        deferred.start = None;
                        std::mem::take(&mut deferred.replicas)
                    };
                    propose(round, ROUND_TIMEOUT).await;
                }
            }
        }
    }
}

/// Lets the replicas of a round propose. Returns the number of new entries, or 0 after `timeout`:
/// the replicas then go on alone.
async fn propose(round: Vec<Weak<Replica>>, timeout: Duration) -> u32 {
    // All replicas propose concurrently, since each waits for the decision of its group.
    let replicas = round.iter().filter_map(Weak::upgrade);
    let mut proposed = join_all(replicas.map(Replica::propose));
    match tokio::time::timeout(timeout, &mut proposed).await {
        Ok(entries) => entries.into_iter().sum(),
        Err(_) => {
            // Dropping the futures would lose commands that have left their queues.
            tokio::spawn(proposed);
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn pause_follows_entry_count_and_round_trip() {
        let ms = Duration::from_millis;
        let beat = ProposalBatcher::new(&RaftConfig {
            batch_linger_max: ms(20),
            ..RaftConfig::default()
        });
        assert_eq!(beat.pause(0), ms(0));
        assert_eq!(beat.pause(5), ms(10));
        assert_eq!(beat.pause(50), ms(20));
        for _ in 0..100 {
            beat.applied_after(ms(15));
        }
        assert!(beat.pause(1) > ms(14) && beat.pause(1) <= ms(15));
        for _ in 0..100 {
            beat.applied_after(ms(100));
        }
        assert_eq!(beat.pause(1), ms(20));
        for _ in 0..200 {
            beat.applied_after(ms(1));
        }
        assert_eq!(beat.pause(2), ms(4));
    }

    #[test]
    fn bulk_turns_grow_with_the_round_trip_and_share_the_deferral_interval() {
        let ms = Duration::from_millis;
        let beat = ProposalBatcher::new(&RaftConfig::default());
        assert_eq!(
            [1, 10, 50].map(|replicas| beat.bulk_turn(replicas)),
            [ms(4), ms(4), ms(1)]
        );
        for _ in 0..200 {
            beat.applied_after(ms(100));
        }
        assert_eq!(
            [1, 10].map(|replicas| beat.bulk_turn(replicas)),
            [ms(50), ms(5)]
        );
    }

    #[test]
    fn pause_ends_early_when_idle_and_commands_wait() {
        let beat = ProposalBatcher::new(&RaftConfig::default());
        let early = || beat.early.notified().now_or_never().is_some();
        beat.queued(47);
        assert!(!early());
        beat.queued(1);
        assert!(early());
        beat.dequeued(48, true);
        beat.queued(100);
        assert!(!early(), "an entry is in flight");
        beat.entry_ended();
        assert!(early());
        beat.dequeued(100, false);
        beat.queued(1);
        assert!(!early());
    }
}
