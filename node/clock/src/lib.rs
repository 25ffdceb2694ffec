//! The cluster time: the time that a majority of the nodes' wall clocks considers possible.
//!
//! Everything in a node reads the time here, so a wrong wall clock dates nothing wrongly
//! (`docs/internals/decisions/0053-cluster-time.md`). [`Agreement`] decides, `machine` reads the
//! clocks, and `carillon-peer` asks the other nodes.
//!
//! The cluster time is the monotonic clock plus an offset, which only a *comparison* changes:
//! [`begin_comparison`] here, [`answer`] on the other nodes, and [`record`] for each answer. The
//! time is *trusted* unless a start, a jump or a pause came after the last comparison. Code that
//! stores a time or deletes by age uses [`trusted_now`].
//!
//! Owner of the state: one value for the process. Before [`start`], as in the tests of other
//! crates, the cluster time is the wall clock.

mod agreement;
mod machine;
mod metrics;
pub mod time_zones;

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use carillon_config::ClockConfig;
use carillon_metrics::Registry;
pub use carillon_raft::grid;
use carillon_types::{NodeId, TimestampMs};
use tokio::sync::watch;

use self::agreement::millis;
pub use self::agreement::{Agreement, ClockAnswer, ClockState, Estimate, Reading};
use self::machine::MachineClocks;

static CLOCK: OnceLock<Clock> = OnceLock::new();

struct Clock {
    machine: MachineClocks,
    agreement: Mutex<Agreement>,
    /// The last estimate. Only a change of its trust wakes the receivers.
    estimate: watch::Sender<Estimate>,
}

impl Clock {
    /// Calls `action` between two updates, and publishes the result. The first update notices a
    /// jump before the action uses the state. The second one takes in what the action has recorded.
    fn update<T>(&self, action: impl FnOnce(&mut Agreement, Reading) -> T) -> T {
        let mut agreement = self
            .agreement
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (before, now) = (agreement.estimate(), self.machine.read());
        agreement.update(now);
        let result = action(&mut agreement, now);
        agreement.update(now);
        let after = agreement.estimate();
        self.estimate.send_if_modified(|estimate| {
            *estimate = after;
            before.is_trusted != after.is_trusted
        });
        drop(agreement);
        if before.state != after.state {
            log_state(&after);
        }
        result
    }

    /// The current estimate and time. Notices a jump of the clocks before anything uses the time.
    fn read(&self) -> (Estimate, TimestampMs) {
        let (mut estimate, mut now) = (*self.estimate.borrow(), self.machine.read_quickly());

        // Usually the published estimate holds, so a read needs neither the mutex nor an update.
        if !estimate.holds_at(now) {
            (estimate, now) = self.update(|agreement, now| (agreement.estimate(), now));
        }
        (estimate, TimestampMs(estimate.time_ms(now)))
    }
}

fn log_state(estimate: &Estimate) {
    let offset_ms = estimate.wall_ahead_ms();
    match estimate.state {
        ClockState::Unknown => {}
        ClockState::Synchronized => tracing::info!(offset_ms, "clock synchronized"),
        ClockState::Drifting => tracing::warn!(offset_ms, "clock differs from the cluster time"),
        ClockState::Disputed => tracing::warn!(offset_ms, "no majority of the clocks agrees"),
        ClockState::Skewed => {
            tracing::error!(offset_ms, "clock skewed; this node stops leading");
        }
    }
}

/// Starts the cluster time of this process, and registers its metrics. The time is not trusted
/// before the first comparison.
pub fn start(me: NodeId, config: &ClockConfig, registry: &mut Registry) {
    CLOCK.get_or_init(|| {
        let machine = MachineClocks::new();
        let agreement = Agreement::new(me, config.clone(), machine.read());
        Clock {
            machine,
            estimate: watch::Sender::new(agreement.estimate()),
            agreement: Mutex::new(agreement),
        }
    });
    metrics::ClockMetrics::register(registry);
}

/// The cluster time. It may go back; the state machine keeps the times of messages in order.
pub fn now() -> TimestampMs {
    match CLOCK.get() {
        Some(clock) => clock.read().1,
        None => TimestampMs(machine::wall_ms()),
    }
}

/// The cluster time this long ago.
pub fn ago(age: Duration) -> TimestampMs {
    TimestampMs(now().0.saturating_sub(millis(age)))
}

/// The cluster time after this delay.
pub fn after(delay: Duration) -> TimestampMs {
    TimestampMs(now().0.saturating_add(millis(delay)))
}

/// [`now`], for libraries.
pub fn system_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(u64::try_from(now().0).unwrap_or(0))
}

/// The cluster time for log entries and deletions. `None` after a start, a jump of the clocks or a
/// pause, until the next comparison.
pub fn trusted_now() -> Option<TimestampMs> {
    let Some(clock) = CLOCK.get() else {
        return Some(now());
    };
    let (estimate, now) = clock.read();
    estimate.is_trusted.then_some(now)
}

/// Waits until [`trusted_now`] has a time.
pub async fn until_trusted() {
    until_trust_is(true).await;
}

/// Waits until the time needs a comparison. Returns at once before [`start`].
pub async fn until_untrusted() {
    until_trust_is(false).await;
}

async fn until_trust_is(is_trusted: bool) {
    let Some(clock) = CLOCK.get() else {
        return;
    };
    let mut changes = clock.estimate.subscribe();
    while clock.read().0.is_trusted != is_trusted {
        // The sender is static, so this cannot fail.
        let _ = changes.changed().await;
    }
}

/// The state of the wall clock.
pub fn state() -> ClockState {
    let clock = CLOCK.get();
    clock.map_or(ClockState::Synchronized, |clock| clock.read().0.state)
}

/// Whether this node should lead nothing and run no timers, because its wall clock is wrong.
pub fn is_skewed() -> bool {
    state() == ClockState::Skewed
}

/// How far the wall clock is ahead of the cluster time; negative if it is behind.
pub fn offset_ms() -> i64 {
    let clock = CLOCK.get();
    clock.map_or(0, |clock| clock.read().0.wall_ahead_ms())
}

/// Begins a comparison with these nodes, which may include this one. Returns the value for the
/// requests: [`ClockAnswer::asked_ms`].
/// `None` before [`start`].
pub fn begin_comparison(references: BTreeSet<NodeId>) -> Option<i64> {
    Some(CLOCK.get()?.update(|agreement, now| {
        agreement.set_references(references);
        now.monotonic_ms
    }))
}

/// Answers the request of another node.
pub fn answer(asked_ms: i64) -> Option<ClockAnswer> {
    let clock = CLOCK.get()?;
    Some(clock.update(|agreement, _| agreement.answer(asked_ms)))
}

/// Records the answer of another node.
pub fn record(node: NodeId, answer: ClockAnswer) {
    if let Some(clock) = CLOCK.get() {
        clock.update(|agreement, now| agreement.record(node, answer, now));
    }
}
