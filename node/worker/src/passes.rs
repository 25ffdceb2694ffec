//! Runs passes: background work that reads all data of a node, or of the cluster (decision 0154).
//!
//! A pass over a terabyte takes days, and nodes restart more often. So a [`Pass`] only says how to
//! make one *step* from a position. [`Passes::run`] does the rest: it keeps the schedule, stores the
//! position after each step, repeats a step that fails, and leaves most of the disk to clients. A
//! limit of time applies to a step, never to the pass.
//!
//! A position names data, such as a key or a segment, and no shard. So it holds after a split or a
//! merge. A restart may repeat the last steps, so a step must be safe to repeat.
//!
//! Owner of the state: [`Passes`]. The node saves it in a file, and the meta group's leader records
//! the passes of the cluster in that group. The later of the two copies counts.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use carillon_clock::{self as clock, grid};
use carillon_codec::Record;
use carillon_control::map::{MetaState, PassKind, PassProgress};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A step reads less after one that took longer, and more after one that took half of this.
const STEP_TIME: Duration = Duration::from_secs(1);
/// Limits of the data of a step, in bytes.
const STEP_BYTES_MIN: u64 = 16 << 10;
const STEP_BYTES_MAX: u64 = 16 << 20;
/// After a step that has read data, a pass pauses at least this many times as long as the step took.
/// So it has at most a quarter of the time of a slow disk.
const PAUSE_PER_STEP_TIME: u32 = 3;
/// The first pass, and each retry, begins within this part of the interval.
const SOON: f64 = 0.1;
/// Maximum delay of a retry, and of a check whether this node may run a due pass.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// Interval at which a pause checks whether the cluster time has jumped beyond its end.
const JUMP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One kind of pass.
pub trait Pass: Send {
    /// Its name in the stored progress, and for operators.
    const KIND: PassKind;

    /// Whether a pass begins when its [`Self::goal`] rises, and not by a schedule.
    const IS_ON_DEMAND: bool = false;

    /// Time limit of a step. A step that exceeds it is repeated with less data.
    const STEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

    /// Where a pass continues. The default is its beginning.
    type Position: Record + Default + Send;

    /// The time from the end of a pass to the beginning of the next one. For a pass on demand, the time
    /// between two checks of its goal.
    fn interval(&self) -> Duration;

    /// What a pass on demand would reach if it began now. One begins if the last has reached less.
    ///
    /// # Errors
    /// The check is then repeated.
    fn goal(&mut self) -> impl Future<Output = anyhow::Result<u64>> + Send {
        std::future::ready(Ok(0))
    }

    /// Does the next part of the work, and moves `position` behind it. Reads about `bytes_max`
    /// bytes, if it can choose. The future may be dropped at any point.
    ///
    /// # Errors
    /// The step is then repeated, from the position that it has left.
    fn step(
        &mut self,
        position: &mut Self::Position,
        bytes_max: u64,
    ) -> impl Future<Output = anyhow::Result<Step>> + Send;
}

/// The result of [`Pass::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Work remains.
    Advanced {
        /// How much of the pass is done.
        percent: u8,
        /// How much the step has read from one disk or store. The next step waits accordingly.
        bytes: u64,
    },
    /// The pass waits for other work. The next step looks again after a pause.
    Waiting {
        /// How much of the pass is done.
        percent: u8,
        /// That work, for operators. It follows the words "waits for".
        waits_for: &'static str,
    },
    /// The pass is complete.
    Finished,
}

impl Step {
    /// A step after which `done` of `total` items are done.
    pub fn advanced(done: usize, total: usize, bytes: u64) -> Self {
        let percent = (100 * done / total.max(1)).min(99) as u8;
        Self::Advanced { percent, bytes }
    }
}

/// The progress of a kind of pass, and the result of its last step on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassStatus {
    /// The later one of this node's copy and that of the meta group.
    pub progress: PassProgress,
    /// `None` after a step that succeeded.
    pub error: Option<String>,
    /// `None` unless the step was [`Step::Waiting`].
    pub waits_for: Option<&'static str>,
}

/// The progress of all passes, as this node knows it.
pub struct Passes {
    own: Mutex<BTreeMap<PassKind, PassStatus>>,
    meta: watch::Receiver<Arc<MetaState>>,
    /// The rate at which each pass reads. Not 0.
    bytes_per_s: u64,
}

impl Passes {
    /// Creates the state of a node on which no pass has run.
    pub fn new(meta: watch::Receiver<Arc<MetaState>>, bytes_per_s: u64) -> Arc<Self> {
        Arc::new(Self {
            own: Mutex::default(),
            meta,
            bytes_per_s: bytes_per_s.max(1),
        })
    }

    /// This node's copy of the progress, for its file.
    pub fn own(&self) -> BTreeMap<PassKind, PassProgress> {
        let own = self.own.lock();
        let all = own.iter().map(|(kind, of)| (*kind, of.progress.clone()));
        all.collect()
    }

    /// Continues with what [`Self::own`] returned before a restart.
    pub fn restore(&self, own: BTreeMap<PassKind, PassProgress>) {
        for (kind, progress) in own {
            self.own.lock().entry(kind).or_default().progress = progress;
        }
    }

    /// The latest state of a kind of pass.
    pub fn status(&self, kind: PassKind) -> PassStatus {
        let recorded = self.meta.borrow().passes.get(&kind).cloned();
        let own = self.own.lock().get(&kind).cloned().unwrap_or_default();
        let is_unused = own.progress == PassProgress::default();
        match recorded {
            // Another leader has continued the pass.
            Some(progress) if is_unused || progress.changed_at > own.progress.changed_at => {
                PassStatus {
                    progress,
                    ..PassStatus::default()
                }
            }
            _ => own,
        }
    }

    /// Changes the state of a kind of pass. Work with its own schedule reports its progress so.
    pub fn update(&self, kind: PassKind, change: impl FnOnce(&mut PassStatus)) {
        // Each kind has one writer, so nothing changes between these lines.
        let mut status = self.status(kind);
        change(&mut status);
        self.own.lock().insert(kind, status);
    }

    /// Runs a pass at each interval, until the node stops. Before each step, `may_run` says whether
    /// the work is this node's now.
    pub async fn run<P: Pass, F>(&self, mut pass: P, may_run: impl Fn() -> F) -> Infallible
    where
        F: Future<Output = bool>,
    {
        let interval = pass.interval();
        let retry_delay = interval.mul_f64(SOON).min(RETRY_DELAY_MAX);
        let mut pace = Pace::new(self.bytes_per_s);
        loop {
            let is_running = self.status(P::KIND).progress.running.is_some();
            let pause = if !is_running
                && !P::IS_ON_DEMAND
                && let Some(wait) = self.time_until_due(P::KIND, interval)
            {
                // Look again afterwards: another leader may have run the pass meanwhile.
                Some(wait)
            } else if !may_run().await {
                None
            } else if is_running {
                self.step(&mut pass, &mut pace).await
            } else {
                self.begin(&mut pass).await
            };
            pause_for(pause.unwrap_or(retry_delay)).await;
        }
    }

    /// `None` if the next pass is due.
    fn time_until_due(&self, kind: PassKind, interval: Duration) -> Option<Duration> {
        let progress = self.status(kind).progress;
        // The random time keeps the first passes of the nodes apart.
        let first = || clock::after(interval.mul_f64(SOON * rand::random_range(0.5..1.0)));
        // The interval may have become shorter, or the clock may have gone back.
        let due_at = (progress.due_at.unwrap_or_else(first)).min(clock::after(interval));
        if progress.due_at != Some(due_at) {
            self.update(kind, |status| status.progress.due_at = Some(due_at));
        }
        let left_ms = due_at.0.saturating_sub(clock::now().0);
        (left_ms > 0).then(|| Duration::from_millis(left_ms.unsigned_abs()))
    }

    /// Begins a pass, unless it is on demand and has reached its goal. Returns the pause before the next
    /// step or check; `None` if this one has failed.
    async fn begin<P: Pass>(&self, pass: &mut P) -> Option<Duration> {
        let goal = pass.goal().await;
        let error = goal.as_ref().err().map(|error| format!("{error:#}"));
        self.update(P::KIND, |status| status.error = error);
        let goal = goal.ok()?;
        if P::IS_ON_DEMAND && goal <= self.status(P::KIND).progress.reached {
            return Some(pass.interval());
        }
        self.update(P::KIND, |status| status.progress.begin(goal, clock::now()));
        Some(Duration::ZERO)
    }

    /// Makes one step, and records its result. Returns the pause before the next; `None` if it has failed,
    /// or waits.
    async fn step<P: Pass>(&self, pass: &mut P, pace: &mut Pace) -> Option<Duration> {
        let before = self.status(P::KIND).progress.running.unwrap_or_default();
        // The empty position of a new pass does not decode, and neither may that of another release.
        let mut position = P::Position::decode_slice(&before.position).unwrap_or_default();
        let from = position.encoded();

        let began = Instant::now();
        let limit = P::STEP_TIMEOUT;
        let result = timeout(limit, pass.step(&mut position, pace.bytes_max)).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("it took over {limit:?}")));
        let took = began.elapsed();
        pace.adapt(took);

        let (now, reached) = (clock::now(), position.encoded());
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        if let Some(error) = &error {
            let pass = P::KIND.name();
            tracing::warn!(pass, error, "a step of a pass failed; will retry");
        }
        self.update(P::KIND, |status| {
            let progress = &mut status.progress;
            let next_due_at = (!P::IS_ON_DEMAND).then(|| clock::after(pass.interval()));
            let percent = match result {
                Ok(Step::Advanced { percent, .. } | Step::Waiting { percent, .. }) => percent,
                _ => before.percent,
            };
            match result {
                Ok(Step::Finished) => progress.finish(now, next_due_at),
                Err(_) | Ok(Step::Waiting { .. })
                    if reached == from && percent == before.percent => {}
                _ => progress.advance(reached.into(), percent, now),
            }
            status.error = error;
            status.waits_for = match result {
                Ok(Step::Waiting { waits_for, .. }) => Some(waits_for),
                _ => None,
            };
        });
        match result.ok()? {
            Step::Advanced { bytes, .. } => Some(pace.pause_after(bytes, took)),
            Step::Waiting { .. } => None,
            Step::Finished => Some(Duration::ZERO),
        }
    }
}

/// Sleeps until this time has passed on the monotonic clock or in the cluster time. The first stands still
/// while a machine is suspended, and the second may go back.
async fn pause_for(duration: Duration) {
    let ends_at = clock::after(duration);
    let ended = async {
        while clock::now() < ends_at {
            grid::sleep(JUMP_CHECK_INTERVAL).await;
        }
    };
    _ = timeout(duration, ended).await;
}

/// Decides how much a step reads, and how long a pass pauses after it.
#[derive(Debug)]
struct Pace {
    bytes_per_s: u64,
    /// The data of the next step, in bytes.
    bytes_max: u64,
}

impl Pace {
    /// Begins with small steps, because the speed of the disk is not known.
    fn new(bytes_per_s: u64) -> Self {
        Self {
            bytes_per_s,
            bytes_max: STEP_BYTES_MIN,
        }
    }

    /// Keeps steps near [`STEP_TIME`], so that a restart repeats little. A step has no more data than
    /// the rate allows in that time, which avoids bursts.
    fn adapt(&mut self, took: Duration) {
        if took > STEP_TIME {
            self.bytes_max /= 2;
        } else if took < STEP_TIME / 2 {
            self.bytes_max *= 2;
        }
        let of_rate = self.bytes_per_s.saturating_mul(STEP_TIME.as_secs());
        self.bytes_max = (self.bytes_max.min(of_rate)).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
    }

    fn pause_after(&self, bytes: u64, took: Duration) -> Duration {
        if bytes == 0 {
            return Duration::ZERO;
        }
        let for_rate = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        for_rate.max(took * PAUSE_PER_STEP_TIME)
    }
}

#[cfg(test)]
mod tests;
