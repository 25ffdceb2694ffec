//! Measures whether this node is overloaded, and sheds load so that sent messages are still
//! accepted in time.
//!
//! The measure is the delay with which a due task runs. Client requests, pushes and shard
//! heartbeats wait equally long. A burst of tasks or a short stall delays only some runs. So the
//! node counts as overloaded only if all runs within a second are late: the minimum delay decides,
//! as in CoDel.
//!
//! Long before that, work that can wait makes room: see [`Priority`].
//!
//! An overloaded node first rejects new connections and streams, which cost most and can go to another node.
//! Next it rejects reads, which can wait. It never rejects writes, and it leaves existing streams,
//! operators, probes and other nodes alone. The router limits sends, by the latency of each shard.
//!
//! Owner of the state: [`OverloadMonitor::run`] owns the `Gauge`; all others read one atomic.
//!
//! Invariant: calm < busy < overloaded, and a node rejects when overloaded everything that it
//! rejects when busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::grid;
use carillon_metrics::{Counter, Family, Registry, metrics};
use tokio::time::Instant;

/// Interval at which the delay of a task is measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The interval after a run in time on a calm node. A decision takes the minimum delay, so
/// further samples cannot raise the level at the next one.
const CHECK_INTERVAL_CALM: Duration = Duration::from_millis(250);
/// Minimum time between two decisions about load shedding.
const DECIDE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum number of samples for a decision. A process that was paused is late only once, by the
/// length of the pause.
const SAMPLES_MIN: u32 = 3;
/// Reads are shed at this multiple of `clients.load_shedding_delay`. With the default, that is half
/// a second. Beyond it, leaders on this node lose their leadership (`raft.election_timeout_min`),
/// and writes suffer.
const OVERLOADED_TIMES: u32 = 2;
/// Number of consecutive decisions with less than half of the triggering delay after which the
/// level falls by one. Rejected clients return then.
const CALM_DECISIONS: u32 = 5;

/// Pause of work that waits for its turn, between two measurements.
const TURN_PAUSE: Duration = Duration::from_millis(10);
/// Maximum wait for a turn. So each kind of work goes on slowly, also on a node that stays busy.
const TURN_WAIT_MAX: Duration = Duration::from_millis(500);

/// The kinds of work that can wait, from the most to the least urgent.
///
/// Raft, sends, calls and the frames of open streams never wait for a turn. The work here grows with
/// the number of devices, so it runs in small batches, each after [`OverloadMonitor::turn`]. A less
/// urgent kind stops at a shorter delay. So it runs only in the time that the others leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Renewing the subscriptions of open streams at a new leader.
    Subscriptions,
    /// Starting new streams.
    NewStreams,
    /// Reading presence, and sending it to watchers.
    Presence,
}

impl Priority {
    /// The delay of tasks from which this work waits.
    fn delay_max(self) -> Duration {
        Duration::from_millis(match self {
            Priority::Subscriptions => 40,
            Priority::NewStreams => 10,
            Priority::Presence => 3,
        })
    }
}

/// Lets the tasks run that wait now, and returns how long they took.
async fn task_delay() -> Duration {
    let began = Instant::now();
    tokio::task::yield_now().await;
    // A thread's own queue holds 256 tasks. All further ones wait in the shared queue, as do those
    // that other threads wake: the log's thread wakes Raft. The end of a blocking task takes that way.
    let runtime = tokio::runtime::Handle::current();
    if runtime.metrics().global_queue_depth() > 0 {
        // This fails only when the runtime stops.
        let _ = runtime.spawn_blocking(|| ()).await;
    }
    began.elapsed()
}

/// The load level of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
enum OverloadLevel {
    /// Nothing is rejected.
    Calm = 0,
    /// New connections and streams are rejected.
    Busy = 1,
    /// Reads are rejected, too.
    Overloaded = 2,
}

impl OverloadLevel {
    fn lower(self) -> Self {
        match self {
            OverloadLevel::Calm | OverloadLevel::Busy => OverloadLevel::Calm,
            OverloadLevel::Overloaded => OverloadLevel::Busy,
        }
    }
}

/// How an overloaded node treats a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallClass {
    /// The call opens a long-lived stream.
    Stream,
    /// The call only reads.
    Read,
    /// The call changes data: messages, read positions, groups.
    Write,
}

metrics! {
    struct Metrics {
        level: carillon_metrics::Gauge = ("overload_level",
            "Overload of the node: 1 while it rejects new connections and streams, 2 while it also rejects reads, else 0");
        shed: Family<Counter> = ("requests_shed",
            "Connections, streams and reads rejected because the node was overloaded", ["kind"]);
    }
    unregistered {
        connections: Counter = shed.with(["connection"]);
        streams: Counter = shed.with(["stream"]);
        reads: Counter = shed.with(["read"]);
    }
}

/// Measures whether the node is overloaded, and decides which requests it rejects.
#[derive(Debug)]
pub struct OverloadMonitor {
    /// The delay from which load is shed; `None` disables load shedding.
    load_shedding_delay: Option<Duration>,
    level: AtomicU8,
    metrics: Metrics,
}

impl OverloadMonitor {
    /// Creates a monitor that sheds load when tasks are late by `load_shedding_delay`. Zero
    /// disables it.
    pub fn new(load_shedding_delay: Duration, registry: &mut Registry) -> Arc<Self> {
        Arc::new(Self {
            load_shedding_delay: (!load_shedding_delay.is_zero()).then_some(load_shedding_delay),
            level: AtomicU8::new(OverloadLevel::Calm as u8),
            metrics: Metrics::register(registry),
        })
    }

    /// Costs one atomic load, so it can run for every call.
    fn has_reached(&self, level: OverloadLevel) -> bool {
        self.level.load(Ordering::Relaxed) >= level as u8
    }

    /// Whether the configuration lets the node reject work.
    pub fn is_enabled(&self) -> bool {
        self.load_shedding_delay.is_some()
    }

    /// Waits until the node has time for a batch of this work. Cancel-safe.
    pub async fn turn(&self, priority: Priority) {
        let deadline = Instant::now() + TURN_WAIT_MAX;

        // The measurement comes first, so that the caller yields once even without load shedding.
        while task_delay().await >= priority.delay_max()
            && self.is_enabled()
            && Instant::now() < deadline
        {
            tokio::time::sleep(TURN_PAUSE).await;
        }
    }

    /// Counts a stream that was turned away because the node or its start queue is full.
    pub fn count_turned_away(&self) {
        self.metrics.streams.inc();
    }

    /// Counts a connection that was closed because it would have waited too long to be accepted.
    pub(crate) fn count_closed_connection(&self) {
        self.metrics.connections.inc();
    }

    /// Whether the node rejects new connections.
    pub fn is_shedding(&self) -> bool {
        self.has_reached(OverloadLevel::Busy)
    }

    /// Whether a client may connect now. Counts the connection if it is rejected.
    pub fn accepts_connections(&self) -> bool {
        let accepts = !self.has_reached(OverloadLevel::Busy);
        if !accepts {
            self.metrics.connections.inc();
        }
        accepts
    }

    /// Admits a call, or rejects it during overload.
    ///
    /// # Errors
    /// UNAVAILABLE; clients then try another node automatically.
    pub fn admit(&self, class: impl FnOnce() -> CallClass) -> Result<(), Failure> {
        if !self.has_reached(OverloadLevel::Busy) {
            return Ok(());
        }
        let (shed, what) = match class() {
            CallClass::Stream => (&self.metrics.streams, "new streams"),
            CallClass::Read if self.has_reached(OverloadLevel::Overloaded) => {
                (&self.metrics.reads, "reads")
            }
            CallClass::Read | CallClass::Write => return Ok(()),
        };
        shed.inc();
        let message =
            format!("this node is overloaded and rejects {what}; try another node, or retry later");
        Err(Failure::new(Reason::Overloaded, message))
    }

    /// Measures task delays and sets the level, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let Some(load_shedding_delay) = self.load_shedding_delay else {
            return;
        };
        let mut gauge = Gauge::new(load_shedding_delay, Instant::now());
        let mut delay = Duration::ZERO;
        loop {
            let is_calm = gauge.level.max(gauge.level_of(delay)) == OverloadLevel::Calm;
            let due = grid::after(if is_calm {
                CHECK_INTERVAL_CALM
            } else {
                CHECK_INTERVAL
            });
            tokio::time::sleep_until(due).await;
            // A timer wakes its task ahead of the shared queue, so its own delay says too little.
            // This passes through the queues, and `delay` below includes that time.
            task_delay().await;
            let now = Instant::now();
            let before = gauge.level;
            delay = now.saturating_duration_since(due);
            let level = gauge.update(delay, now);
            if level == before {
                continue;
            }
            self.level.store(level as u8, Ordering::Relaxed);
            self.metrics.level.set(i64::from(level as u8));
            match level {
                OverloadLevel::Calm => tracing::info!("load back to normal"),
                OverloadLevel::Busy | OverloadLevel::Overloaded => {
                    tracing::warn!(?level, "node overloaded: shedding load");
                }
            }
        }
    }
}

/// Derives the load level from the measured delays.
#[derive(Debug)]
struct Gauge {
    load_shedding_delay: Duration,
    level: OverloadLevel,
    /// The time of the last decision; then the samples since, and their minimum.
    decided_at: Instant,
    samples: u32,
    least: Duration,
    /// Consecutive decisions that called for a lower level.
    calm: u32,
}

impl Gauge {
    fn new(load_shedding_delay: Duration, now: Instant) -> Self {
        Self {
            load_shedding_delay,
            level: OverloadLevel::Calm,
            decided_at: now,
            samples: 0,
            least: Duration::MAX,
            calm: 0,
        }
    }

    fn level_of(&self, delay: Duration) -> OverloadLevel {
        if delay < self.load_shedding_delay {
            OverloadLevel::Calm
        } else if delay < self.load_shedding_delay.saturating_mul(OVERLOADED_TIMES) {
            OverloadLevel::Busy
        } else {
            OverloadLevel::Overloaded
        }
    }

    /// Adds a measured delay and returns the current level.
    fn update(&mut self, delay: Duration, now: Instant) -> OverloadLevel {
        self.samples += 1;
        self.least = self.least.min(delay);
        if self.samples < SAMPLES_MIN || now < self.decided_at + DECIDE_INTERVAL {
            return self.level;
        }
        let least_delay = std::mem::replace(&mut self.least, Duration::MAX);
        self.samples = 0;
        self.decided_at = now;

        // The level rises at once. It falls only after several decisions in which even twice the
        // delay calls for a lower one, so that it does not flap.
        let reached = self.level_of(least_delay);
        if reached > self.level {
            self.level = reached;
            self.calm = 0;
        } else if self.level_of(least_delay.saturating_mul(2)) < self.level {
            self.calm += 1;
        } else {
            self.calm = 0;
        }
        if self.calm >= CALM_DECISIONS {
            self.level = self.level.lower();
            self.calm = 0;
        }
        self.level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOAD_SHEDDING_DELAY: Duration = Duration::from_millis(250);

    /// A simulated node with chosen task delays.
    struct Rig {
        gauge: Gauge,
        now: Instant,
    }

    impl Rig {
        fn new() -> Self {
            let now = Instant::now();
            let gauge = Gauge::new(LOAD_SHEDDING_DELAY, now);
            Self { gauge, now }
        }

        fn update(&mut self, delay_ms: u64) -> OverloadLevel {
            let delay = Duration::from_millis(delay_ms);
            self.now += CHECK_INTERVAL + delay;
            self.gauge.update(delay, self.now)
        }

        /// Applies the same delay for some seconds.
        fn sustain(&mut self, delay_ms: u64, seconds: u64) -> OverloadLevel {
            let until = self.now + Duration::from_secs(seconds);
            while self.now < until {
                self.update(delay_ms);
            }
            self.gauge.level
        }
    }

    #[test]
    fn only_sustained_delay_sheds_load() {
        // (delay, level after the delay has lasted for three seconds)
        for (delay_ms, level) in [
            (1, OverloadLevel::Calm),
            (249, OverloadLevel::Calm),
            (250, OverloadLevel::Busy),
            (499, OverloadLevel::Busy),
            (500, OverloadLevel::Overloaded),
            (5_000, OverloadLevel::Overloaded),
        ] {
            // Three samples of the longest delay take more than three seconds.
            let seconds = 3.max(4 * delay_ms / 1_000);
            assert_eq!(
                Rig::new().sustain(delay_ms, seconds),
                level,
                "{delay_ms} ms"
            );
        }
    }

    #[test]
    fn single_stall_does_not_shed_load() {
        let mut rig = Rig::new();
        for delay_ms in [300, 2_000, 60_000] {
            assert_eq!(rig.update(delay_ms), OverloadLevel::Calm);
            for _ in 0..10 {
                assert_eq!(rig.update(1), OverloadLevel::Calm);
            }
        }
        // Repeated stalls do not either, if some tasks run on time in between.
        for _ in 0..100 {
            assert_eq!(rig.update(700), OverloadLevel::Calm);
            assert_eq!(rig.update(3), OverloadLevel::Calm);
        }
    }

    #[test]
    fn overload_level_falls_stepwise_after_calm_decisions() {
        let mut rig = Rig::new();
        assert_eq!(rig.sustain(600, 4), OverloadLevel::Overloaded);
        // The delay is below the threshold, but too close to it: load shedding would start again at
        // once.
        assert_eq!(rig.sustain(300, 30), OverloadLevel::Overloaded);
        assert_eq!(rig.sustain(200, 4), OverloadLevel::Overloaded);
        assert_eq!(rig.sustain(200, 4), OverloadLevel::Busy);
        assert_eq!(rig.sustain(200, 30), OverloadLevel::Busy);
        // A peak restarts the count of calm decisions.
        assert_eq!(rig.sustain(10, 4), OverloadLevel::Busy);
        assert_eq!(rig.sustain(200, 3), OverloadLevel::Busy);
        assert_eq!(rig.sustain(10, 4), OverloadLevel::Busy);
        assert_eq!(rig.sustain(10, 4), OverloadLevel::Calm);
    }

    #[test]
    fn overload_sheds_streams_before_reads_and_never_writes() {
        let mut registry = Registry::with_prefix("carillon");
        let overload = OverloadMonitor::new(LOAD_SHEDDING_DELAY, &mut registry);
        let admitted = |level: OverloadLevel| {
            overload.level.store(level as u8, Ordering::Relaxed);
            let classes = [CallClass::Stream, CallClass::Read, CallClass::Write];
            let calls = classes.map(|class| overload.admit(|| class).is_ok());
            (overload.accepts_connections(), calls)
        };
        assert_eq!(admitted(OverloadLevel::Calm), (true, [true, true, true]));
        assert_eq!(admitted(OverloadLevel::Busy), (false, [false, true, true]));
        assert_eq!(
            admitted(OverloadLevel::Overloaded),
            (false, [false, false, true])
        );
        let failure = overload
            .admit(|| CallClass::Read)
            .expect_err("the node is overloaded");
        assert_eq!(failure.reason, Reason::Overloaded);
        let mut text = String::new();
        carillon_metrics::encode(&mut text, &registry).expect("writing to a string cannot fail");
        for line in [
            "carillon_overload_level 0",
            "carillon_requests_shed_total{kind=\"connection\"} 2",
            "carillon_requests_shed_total{kind=\"stream\"} 2",
            "carillon_requests_shed_total{kind=\"read\"} 2",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }
}
