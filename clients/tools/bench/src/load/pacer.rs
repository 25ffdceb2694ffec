//! The schedule of sends: open-loop arrival, with timers that are fine enough to follow it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::Notify;

use crate::load::fleet::Clock;
use crate::load::meter::Nanos;

/// Interval at which due sends are checked. A send is late by at most this and the delay of the
/// machine. The runtime's own timers have a resolution of only 1 ms.
const TICK: Duration = Duration::from_micros(500);

/// The distribution of messages over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Arrival {
    /// At random, independent times, as from real users
    Poisson,
    /// At equal intervals
    Fixed,
}

/// The times at which sends are due. They increase strictly, so they also serve as request ids.
pub struct Schedule {
    arrival: Arrival,
    interval_ns: f64,
    next: f64,
    last: Nanos,
}

impl Schedule {
    /// Creates a schedule that starts at `start`, with `rate` sends a second. The rate must be
    /// above 0.
    pub fn new(arrival: Arrival, rate: f64, start: Nanos) -> Self {
        let interval_ns = 1e9 / rate;
        Self {
            arrival,
            interval_ns,
            next: start as f64 + interval_ns,
            last: start,
        }
    }

    /// Returns the next due time up to `now`, or `None` if no send is due.
    pub fn due(&mut self, now: Nanos, rng: &mut StdRng) -> Option<Nanos> {
        let due = (self.next as Nanos).max(self.last + 1);
        if due > now {
            return None;
        }
        self.last = due;
        self.next += match self.arrival {
            Arrival::Fixed => self.interval_ns,
            // 1 - [0, 1) is never 0, whose logarithm would be infinite.
            Arrival::Poisson => -(1.0 - rng.random::<f64>()).ln() * self.interval_ns,
        };
        Some(due)
    }
}

/// A thread that ticks at a fixed interval. Dropping it stops the thread.
pub struct Ticker {
    tick: Arc<Notify>,
    stop: Arc<AtomicBool>,
}

impl Ticker {
    pub fn start() -> std::io::Result<Self> {
        let tick = Arc::new(Notify::new());
        let stop = Arc::new(AtomicBool::new(false));
        let (ticks, stopped) = (tick.clone(), stop.clone());
        let run = move || {
            let mut next = Instant::now();
            while !stopped.load(Ordering::Relaxed) {
                next = (next + TICK).max(Instant::now());
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
                ticks.notify_one();
            }
        };
        std::thread::Builder::new()
            .name("bench-ticker".to_owned())
            .spawn(run)?;
        Ok(Self { tick, stop })
    }

    /// Waits for the next tick. Cancel-safe.
    pub async fn tick(&self) {
        self.tick.notified().await;
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// A timer of the kernel that wakes the runtime's thread at an exact time, and at no other.
#[cfg(target_os = "linux")]
pub struct Alarm(tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>);

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "std and tokio have no timer below 1 ms")]
impl Alarm {
    pub fn new() -> std::io::Result<Self> {
        use std::os::fd::{FromRawFd as _, OwnedFd};
        use tokio::io::{Interest, unix::AsyncFd};

        let flags = libc::TFD_NONBLOCK | libc::TFD_CLOEXEC;
        // SAFETY: timerfd_create does not access memory.
        let timer = unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, flags) };
        if timer < 0 {
            return Err(std::io::Error::last_os_error());
        }
        // SAFETY: the descriptor is open, and has no other owner.
        let timer = unsafe { OwnedFd::from_raw_fd(timer) };
        // SAFETY: an `OwnedFd` keeps its descriptor open until it is dropped.
        let timer = unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) };
        Ok(Self(timer?))
    }

    /// Waits until the time `due`.
    pub async fn wait(&self, clock: Clock, due: Nanos) -> std::io::Result<()> {
        loop {
            let left = Duration::from_nanos(due.saturating_sub(clock.now_ns()));
            if left.is_zero() {
                return Ok(());
            }
            // Setting the timer also resets it, so it is never read.
            self.set(left)?;
            self.0.readable().await?.clear_ready();
        }
    }

    fn set(&self, after: Duration) -> std::io::Result<()> {
        use std::os::fd::AsRawFd as _;

        // SAFETY: the type has only integers.
        let mut time: libc::itimerspec = unsafe { std::mem::zeroed() };
        time.it_value.tv_sec = after.as_secs() as _;
        time.it_value.tv_nsec = after.subsec_nanos().into();
        let (timer, previous) = (self.0.as_raw_fd(), std::ptr::null_mut());
        // SAFETY: the pointer to the time is valid during the call, and the other one may be null.
        if unsafe { libc::timerfd_settime(timer, 0, &raw const time, previous) } != 0 {
            return Err(std::io::Error::last_os_error());
        }
        Ok(())
    }
}

/// A timer that is late by at most one tick.
#[cfg(not(target_os = "linux"))]
pub struct Alarm(Ticker);

#[cfg(not(target_os = "linux"))]
impl Alarm {
    pub fn new() -> std::io::Result<Self> {
        Ticker::start().map(Self)
    }

    /// Waits until the time `due`.
    pub async fn wait(&self, clock: Clock, due: Nanos) -> std::io::Result<()> {
        while clock.now_ns() < due {
            self.0.tick().await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn arrivals_keep_rate_and_order() {
        for arrival in [Arrival::Fixed, Arrival::Poisson] {
            let mut rng = StdRng::seed_from_u64(1);
            let mut schedule = Schedule::new(arrival, 10_000.0, 5);
            let mut last = 5;
            let mut count = 0;
            while let Some(due) = schedule.due(1_000_000_005, &mut rng) {
                assert!(due > last);
                last = due;
                count += 1;
            }
            assert!((9_600..=10_400).contains(&count), "{arrival:?}: {count}");
            assert_eq!(schedule.due(1_000_000_005, &mut rng), None);
        }
    }
}
