//! Decides when work runs that no open conversation waits for: deliveries to inboxes, cursors, read
//! marks.
//!
//! A *round* is one run of such work, with all that has waited. A *live message* is a copy that an
//! open conversation gets directly, before the delivery to the inbox.
//!
//! On a quiet node such work runs at once. Under steady load it runs once an interval, at multiples
//! of the interval in cluster time. So the batches of all nodes reach a shard together, and become
//! one log entry (`docs/internals/decisions/0076-show-after-one-commit.md`).
//!
//! The allowance for a quiet node is the generic cell rate algorithm (ITU-T I.371).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use carillon_core::TimestampMs;

/// Number of rounds that may run without a delay after a quiet time.
const BURST_ROUNDS: i64 = 20;
/// The allowance of this many nodes is that of a whole cluster. In a large cluster each node is
/// quiet, but their rounds together would make a log entry for each delivery. Above 60 nodes, one
/// round costs more than the whole burst, so each round waits.
const NODES_WITH_ALLOWANCE: usize = 3;
/// Without live messages, deliveries wait for the deferral interval divided by this. Screens then
/// wait for deliveries, so the shorter interval trades more log entries for a lower latency.
pub(crate) const SHORT_INTERVAL_DIVISOR: u32 = 5;
/// Live messages are common if there is one for this many stored entries.
const ENTRIES_PER_LIVE_MESSAGE: usize = 4;
/// After this many stored entries without a live message, they are no longer common.
const LIVE_CREDIT_MAX: usize = 1_024;

/// Whether a node's clients use live messages. If they do not, their screens wait for deliveries.
#[derive(Debug, Default)]
pub(crate) struct LiveUsage {
    /// Number of further entries that may be stored without a live message. Threads may overwrite
    /// each other's updates: it is only an estimate.
    credit: AtomicUsize,
}

impl LiveUsage {
    pub(crate) fn count_live(&self, messages: usize) {
        let credit = self.credit.load(Ordering::Relaxed) + messages * ENTRIES_PER_LIVE_MESSAGE;
        self.credit
            .store(credit.min(LIVE_CREDIT_MAX), Ordering::Relaxed);
    }

    pub(crate) fn count_stored(&self, entries: usize) {
        let credit = self.credit.load(Ordering::Relaxed).saturating_sub(entries);
        self.credit.store(credit, Ordering::Relaxed);
    }

    /// Whether the recent entries had at least one live message for every four.
    pub(crate) fn is_common(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
    }
}

/// The pace of one kind of deferred work.
#[derive(Debug)]
pub(crate) struct Deferral {
    interval_ms: i64,
    /// The time at which the recent rounds would end if each took an interval.
    spent_until: TimestampMs,
}

impl Deferral {
    /// With an interval below a millisecond, nothing is deferred.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval_ms: interval.as_millis() as i64,
            spent_until: TimestampMs(0),
        }
    }

    /// Schedules a round. Returns its delay, or `None` if it may run at once.
    pub(crate) fn schedule(&mut self, now: TimestampMs) -> Option<Duration> {
        self.schedule_among(now, 1)
    }

    /// Like [`Deferral::schedule`], for work that this many nodes send to the same shards.
    pub(crate) fn schedule_among(&mut self, now: TimestampMs, nodes: usize) -> Option<Duration> {
        let (interval_ms, burst_ms) = (self.interval_ms, self.interval_ms * BURST_ROUNDS);
        // The upper bound is for a clock that was set back.
        let spent_ms = (self.spent_until.0 - now.0).clamp(0, burst_ms + interval_ms);
        // Each round without a delay moves `spent_until` ahead by its cost, and passing time takes
        // that back. With an interval of 50 ms, 20 rounds run at once, and then one each 50 ms.
        let cost_ms = interval_ms * nodes.div_ceil(NODES_WITH_ALLOWANCE) as i64;
        if interval_ms == 0 || spent_ms + cost_ms <= burst_ms {
            self.spent_until = TimestampMs(now.0 + spent_ms + cost_ms);
            return None;
        }

        // The allowance is used up, so the work waits for the common round. The allowance still
        // counts as used up then, so steady work stays in the common rounds.
        let delay = self.until_next_round(now);
        self.spent_until = TimestampMs(now.0 + delay.as_millis() as i64 + burst_ms);
        Some(delay)
    }

    /// The time until the next round of all nodes under steady load.
    pub(crate) fn until_next_round(&self, now: TimestampMs) -> Duration {
        // The remainder is `None` for an interval of 0, which gives no delay.
        let passed_ms = now.0.checked_rem_euclid(self.interval_ms).unwrap_or(0);
        Duration::from_millis((self.interval_ms - passed_ms) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(50);

    /// The times of the rounds for work that arrives at this interval, for ten seconds.
    fn rounds(deferral: &mut Deferral, start_ms: i64, gap_ms: i64) -> Vec<(i64, i64)> {
        let (mut now_ms, mut rounds) = (start_ms, Vec::new());
        while now_ms < start_ms + 10_000 {
            let delay = deferral.schedule(TimestampMs(now_ms)).unwrap_or_default();
            assert!(delay <= INTERVAL, "{delay:?} at {now_ms}");
            let delay_ms = delay.as_millis() as i64;
            rounds.push((now_ms + delay_ms, delay_ms));
            now_ms += delay_ms + gap_ms;
        }
        rounds
    }

    #[test]
    fn rare_work_never_waits() {
        let rounds = rounds(&mut Deferral::new(INTERVAL), 1_007, 50);
        assert!(rounds.iter().all(|(_, delay_ms)| *delay_ms == 0));
    }

    #[test]
    fn steady_work_runs_at_the_same_times_on_all_nodes() {
        for (start_ms, gap_ms) in [(1_007, 1), (1_033, 7), (1_049, 30)] {
            let rounds = rounds(&mut Deferral::new(INTERVAL), start_ms, gap_ms);
            assert!(rounds.len() <= 201 + BURST_ROUNDS as usize);
            assert!(rounds[100..].iter().all(|(at_ms, _)| at_ms % 50 == 0));
        }
    }

    #[test]
    fn clock_that_is_set_back_delays_by_one_interval_at_most() {
        let mut deferral = Deferral::new(INTERVAL);
        rounds(&mut deferral, 1_000_000, 1);
        let rounds = rounds(&mut deferral, 0, 100);
        assert_eq!(rounds.last().map(|(_, delay_ms)| *delay_ms), Some(0));
    }

    #[test]
    fn large_cluster_has_fewer_rounds_without_a_delay() {
        let at_once = |nodes| {
            let mut deferral = Deferral::new(INTERVAL);
            let is_at_once = |_: &u32| deferral.schedule_among(TimestampMs(5), nodes).is_none();
            (0..100).filter(is_at_once).count()
        };
        assert_eq!([1, 3, 9, 30, 90].map(at_once), [20, 20, 6, 2, 0]);
    }

    #[test]
    fn live_messages_are_common_only_while_many_entries_have_one() {
        let usage = LiveUsage::default();
        let share_of_common = |live_every: usize| {
            let is_common = |entry: &usize| {
                usage.count_live(usize::from(entry.is_multiple_of(live_every)));
                usage.count_stored(1);
                usage.is_common()
            };
            (1..=100_000).filter(is_common).count() / 1_000
        };
        assert_eq!(
            [1, 100, 3, usize::MAX].map(share_of_common),
            [100, 4, 100, 1]
        );
    }

    #[test]
    fn interval_of_zero_defers_nothing() {
        let mut deferral = Deferral::new(Duration::ZERO);
        assert!((0..100).all(|_| deferral.schedule(TimestampMs(5)).is_none()));
    }
}
