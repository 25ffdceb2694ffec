//! The engine's view of time.
//!
//! The engine reads no clock and keeps no timers. It works in turns, and gets the time at the start
//! of each. Testing a future time with [`Clock::has_reached`] also records it. After the turn, the
//! worker thread sleeps until the earliest recorded time, or until an input arrives.

use std::cell::Cell;

use carillon_proto::backoff::Backoff;
use rand::RngExt;

/// An upload that the object store rejects counts against the user's daily budget, so retries wait
/// longer.
const UPLOAD_BACKOFF: Backoff = Backoff::from_millis(2_000, 3_600_000);
/// Maximum wait for a time of day. The uptime stands still while the device sleeps, so a longer
/// timer could fire much too late.
const TIME_OF_DAY_WAIT_MAX_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Now {
    /// Milliseconds since the chat was opened, for timers.
    pub(crate) uptime_ms: u64,
    /// Milliseconds since the Unix epoch.
    pub(crate) unix_ms: i64,
}

/// The time of a turn, and the earliest time for which the turn has waited. Each turn tests all
/// timers again, so none needs to be cancelled.
#[derive(Debug, Default)]
pub(super) struct Clock {
    pub(super) now: Now,
    /// How far the cluster's clock is ahead of the device's.
    pub(super) offset_ms: i64,
    pub(super) wake_at_ms: Cell<Option<u64>>,
}

impl Clock {
    /// Whether an uptime is reached. If not, there will be a turn then.
    pub(super) fn has_reached(&self, at_ms: u64) -> bool {
        if at_ms > self.now.uptime_ms {
            self.wake_at(at_ms);
        }
        at_ms <= self.now.uptime_ms
    }

    /// The cluster's time, in milliseconds since the Unix epoch. Messages expire by it.
    pub(super) fn cluster_ms(&self) -> i64 {
        self.now.unix_ms.saturating_add(self.offset_ms)
    }

    /// Like [`Clock::has_reached`], for a time of the cluster.
    /// The cap only causes an earlier turn: the result is true only if no wait remains.
    pub(super) fn has_reached_unix(&self, at_ms: i64) -> bool {
        let wait_ms = at_ms
            .saturating_sub(self.cluster_ms())
            .max(0)
            .cast_unsigned();
        self.has_reached(self.after(wait_ms.min(TIME_OF_DAY_WAIT_MAX_MS)))
    }

    pub(super) fn wake_at(&self, at_ms: u64) {
        let earliest = self.wake_at_ms.get().map_or(at_ms, |at| at.min(at_ms));
        self.wake_at_ms.set(Some(earliest));
    }

    pub(super) fn after(&self, wait_ms: u64) -> u64 {
        self.now.uptime_ms.saturating_add(wait_ms)
    }
}

/// When to try again: exponential backoff with jitter.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Retry {
    failures: u32,
    at_ms: u64,
}

impl Retry {
    /// Returns a pause that counts as no failure.
    pub(super) fn not_before(at_ms: u64) -> Self {
        Self { failures: 0, at_ms }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn is_due(&self, clock: &Clock) -> bool {
        clock.has_reached(self.at_ms)
    }

    pub(super) fn fail(&mut self, clock: &Clock, random: &mut impl RngExt) {
        self.wait(&Backoff::CLIENT, clock, random);
    }

    pub(super) fn fail_upload(&mut self, clock: &Clock, random: &mut impl RngExt) {
        self.wait(&UPLOAD_BACKOFF, clock, random);
    }

    fn wait(&mut self, backoff: &Backoff, clock: &Clock, random: &mut impl RngExt) {
        let whole_ms = backoff.whole_wait(self.failures).as_millis() as u64;
        self.failures = self.failures.saturating_add(1);
        self.at_ms = clock.after(random.random_range(whole_ms / 2..=whole_ms));
    }
}
