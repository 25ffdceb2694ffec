//! Starts new streams at the rate that the cluster can finish, and turns the others away.
//!
//! A stream needs two things for its start. The node hands out **tickets** in small batches, each when
//! it has time ([`Priority::NewStreams`]). And only [`STARTING_MAX`] streams may wait for their
//! shards at once, so a slow leader slows the starts, too.
//!
//! The queue holds the streams that can start within about a second, because a client waits three
//! seconds. Further streams are turned away; together they are the **crowd**. Each learns a time
//! over which the crowd must spread its return. A client that returns earlier gets the same answer
//! again, before its stream has cost a session or a query.
//!
//! Owner of the state: the mutex around the [`Crowd`], and two semaphores, which are fair.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_ports::overload::{OverloadMonitor, Priority};
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::metrics::GatewayMetrics;

/// Maximum number of streams between their start and their `Welcome`.
const STARTING_MAX: usize = 256;
/// Time after which a starting stream no longer counts. So a shard without a leader does not keep the
/// users of other shards out.
const STARTING_TIME_MAX: Duration = Duration::from_secs(1);
/// Number of streams that may start after one *turn*: a wait until the node's tasks run with little
/// delay. That wait ends after half a second even on a busy node, so starts never stop.
const TICKETS_PER_TURN: usize = 32;
/// The queue holds the streams that can start in this time.
const QUEUE_TIME: Duration = Duration::from_secs(1);
/// The queue holds at least this number of streams, however slowly they start.
const QUEUE_STREAMS_MIN: usize = 256;
/// Maximum time in the queue. The rest of the client's three seconds remains for the start.
const WAIT_MAX: Duration = Duration::from_millis(1_500);
/// Minimum time over which the rate of starts is measured.
const RATE_INTERVAL: Duration = Duration::from_millis(200);
/// The rate that a node assumes until it has seen a crowd, in streams a second.
const RATE_FIRST: f64 = 1_000.0;
/// The lowest rate that a node assumes. While it turns a crowd away, it starts fewer streams than
/// later.
const RATE_MIN: f64 = 250.0;
/// The bounds of the time over which a crowd spreads.
const SPREAD_MIN: Duration = Duration::from_secs(1);
const SPREAD_MAX: Duration = Duration::from_secs(60);

/// Estimates how fast streams start, and how many that were turned away will return.
#[derive(Debug)]
struct Crowd {
    /// Starts in a second while streams wait.
    rate: f64,
    /// Since when streams have waited without a break, and the starts since.
    measurement: Option<(Instant, u32)>,
    /// The streams that were turned away, less those that could have started since.
    expected_back: f64,
    /// The time at which `expected_back` was computed.
    expected_back_at: Instant,
}

impl Crowd {
    fn new(now: Instant) -> Self {
        Self {
            rate: RATE_FIRST,
            measurement: None,
            expected_back: 0.0,
            expected_back_at: now,
        }
    }

    /// Counts a start. Only while others wait does it tell what the node can do.
    fn started(&mut self, others_wait: bool, now: Instant) {
        if !others_wait {
            self.measurement = None;
            return;
        }
        let (since, starts) = self.measurement.get_or_insert((now, 0));
        *starts += 1;
        let elapsed = now - *since;
        if elapsed >= RATE_INTERVAL {
            let measured = f64::from(*starts) / elapsed.as_secs_f64();

            // The mean with the old rate smooths single measurements.
            self.rate = f64::midpoint(self.rate, measured).max(RATE_MIN);
            self.measurement = Some((now, 0));
        }
    }

    fn queue_streams_max(&self) -> usize {
        QUEUE_STREAMS_MIN.max((self.rate * QUEUE_TIME.as_secs_f64()) as usize)
    }

    /// The size of the crowd now. It shrinks at the rate of starts.
    fn expected_back(&self, now: Instant) -> f64 {
        (self.expected_back - self.rate * (now - self.expected_back_at).as_secs_f64()).max(0.0)
    }

    /// Counts a stream that is turned away. Returns the time over which it must draw its delay.
    fn turn_away(&mut self, now: Instant) -> Duration {
        // A stream should return when the crowd before it has started, after `expected_back /
        // rate`. Its delay is uniform within the spread, so the spread is twice that time. The
        // crowd is capped at the size that gives `SPREAD_MAX`.
        let expected_back_max = self.rate * SPREAD_MAX.as_secs_f64() / 2.0;
        self.expected_back = (self.expected_back(now) + 1.0).min(expected_back_max);
        self.expected_back_at = now;
        (SPREAD_MIN + Duration::from_secs_f64(2.0 * self.expected_back / self.rate)).min(SPREAD_MAX)
    }
}

/// The streams that have sent their hello, and wait for their start.
pub(crate) struct StartQueue {
    overload: Arc<OverloadMonitor>,
    metrics: Arc<GatewayMetrics>,
    crowd: Mutex<Crowd>,
    waiting: AtomicUsize,
    /// One permit for each of the [`STARTING_MAX`] streams that may start at once.
    places: Arc<Semaphore>,
    /// A stream uses up its ticket; only [`Self::run`] adds new ones.
    tickets: Semaphore,
    /// Notified when the last ticket is taken.
    sold_out: Notify,
}

/// The place of a starting stream.
pub(super) struct StartPermit(OwnedSemaphorePermit);

impl StartPermit {
    /// Runs the start of a stream. Gives the place back after it, or after [`STARTING_TIME_MAX`].
    pub async fn hold_during<T>(self, start: impl Future<Output = T>) -> T {
        let mut start = std::pin::pin!(start);
        let early = timeout(STARTING_TIME_MAX, &mut start).await;
        drop(self.0);
        match early {
            Ok(result) => result,
            Err(_) => start.await,
        }
    }
}

/// Counts a stream as waiting until it is dropped.
struct Waiting<'a>(&'a StartQueue);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        self.0.metrics.streams_waiting.dec();
    }
}

impl StartQueue {
    pub fn new(overload: Arc<OverloadMonitor>, metrics: Arc<GatewayMetrics>) -> Self {
        Self {
            overload,
            metrics,
            crowd: Mutex::new(Crowd::new(Instant::now())),
            waiting: AtomicUsize::new(0),
            places: Arc::new(Semaphore::new(STARTING_MAX)),
            tickets: Semaphore::new(TICKETS_PER_TURN),
            sold_out: Notify::new(),
        }
    }

    /// Hands out tickets, until the node stops.
    pub async fn run(&self) {
        loop {
            self.sold_out.notified().await;
            self.overload.turn(Priority::NewStreams).await;
            // A stream that times out while it gets a ticket returns it. So some may be left, and
            // this only fills the batch up.
            let left = self.tickets.available_permits();
            self.tickets
                .add_permits(TICKETS_PER_TURN.saturating_sub(left));
        }
    }

    /// Whether streams that were turned away have yet to return.
    pub fn has_crowd(&self) -> bool {
        self.crowd.lock().expected_back(Instant::now()) > 0.0
    }

    /// Checks that another stream may wait.
    ///
    /// # Errors
    /// OVERLOADED, with the time over which the crowd must spread.
    pub(super) fn check_space(&self) -> Result<(), Failure> {
        let waiting = self.waiting.load(Ordering::Relaxed);
        if self.overload.is_enabled() && waiting >= self.crowd.lock().queue_streams_max() {
            return Err(self.turn_away());
        }
        Ok(())
    }

    /// Waits until a stream may start. Cancel-safe.
    ///
    /// # Errors
    /// OVERLOADED, with the time over which the crowd must spread.
    pub(super) async fn enter(&self) -> Result<StartPermit, Failure> {
        self.check_space()?;
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.metrics.streams_waiting.inc();
        let _waiting = Waiting(self);

        // Without overload protection, a stream waits as long as it takes and is never turned away.
        if !self.overload.is_enabled() {
            return Ok(self.wait_for_start().await);
        }
        let started = timeout(WAIT_MAX, self.wait_for_start()).await;
        started.map_err(|_| self.turn_away())
    }

    async fn wait_for_start(&self) -> StartPermit {
        const NEVER_CLOSED: &str = "the queue never closes its semaphores";
        let place = self.places.clone().acquire_owned().await;
        // Before and after the wait, so that `run` hears of each stream that finds no ticket, and of
        // each batch that leaves streams waiting.
        self.order_tickets();
        self.tickets.acquire().await.expect(NEVER_CLOSED).forget();
        self.order_tickets();

        // The count includes this stream.
        let others_wait = self.waiting.load(Ordering::Relaxed) > 1;
        self.crowd.lock().started(others_wait, Instant::now());
        StartPermit(place.expect(NEVER_CLOSED))
    }

    /// Asks [`Self::run`] for the next batch, if no ticket is left.
    fn order_tickets(&self) {
        if self.tickets.available_permits() == 0 {
            self.sold_out.notify_one();
        }
    }

    /// Counts a stream that finds this queue or the node full.
    pub(super) fn count_turned_away(&self) {
        self.overload.count_turned_away();
    }

    fn turn_away(&self) -> Failure {
        self.count_turned_away();
        let spread = self.crowd.lock().turn_away(Instant::now());
        let spread_ms = spread.as_millis() as u64;
        let message = "too many streams wait at this node; connect again after the retry delay";
        Failure::new(Reason::Overloaded, message)
            .with("spread_ms", spread_ms)
            .after(Duration::from_millis(
                rand::rng().random_range(0..=spread_ms),
            ))
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    /// Lets devices arrive within a second at a node that starts `rate` streams a second. Returns the
    /// attempts of each, and the time until the last has started in multiples of the least possible.
    fn arrive(devices: u32, rate: u32, rng: &mut StdRng) -> (f64, f64) {
        let began = Instant::now();
        let (mut crowd, step) = (Crowd::new(began), Duration::from_secs(1) / rate);
        let at_first = |device| Reverse(began + Duration::from_secs(1) * device / devices);
        let mut arrivals = BinaryHeap::from_iter((0..devices).map(at_first));
        let (mut now, mut waiting, mut attempts) = (began, 0, 0);
        while waiting > 0 || !arrivals.is_empty() {
            now += step;
            while arrivals.peek().is_some_and(|at| at.0 <= now) {
                arrivals.pop();
                attempts += 1;
                if waiting < crowd.queue_streams_max() {
                    waiting += 1;
                } else {
                    let delay = crowd.turn_away(now).mul_f64(rng.random());
                    arrivals.push(Reverse(now + delay));
                }
            }
            if waiting > 0 {
                waiting -= 1;
                crowd.started(waiting > 0, now);
            }
        }
        let least = (step * devices).max(Duration::from_secs(1));
        (
            f64::from(attempts) / f64::from(devices),
            (now - began).div_duration_f64(least),
        )
    }

    #[test]
    fn crowd_of_any_size_starts_with_few_attempts_and_without_long_gaps() {
        let seed = rand::random();
        println!("seed {seed}");
        let rng = &mut StdRng::seed_from_u64(seed);
        for (devices, rate) in [(200, 300), (6_000, 300), (6_000, 1_500), (100_000, 4_000)] {
            let (attempts, time) = arrive(devices, rate, rng);
            let case = format!("{devices} at {rate}/s: {attempts} attempts, {time} times as long");
            assert!(attempts <= 2.6 && time <= 2.6, "{case}");
        }
    }
}
