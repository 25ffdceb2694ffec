//! The rates and delays of the worker.
//!
//! The worker sends the notifications of a node, and must leave CPU time and writes to the chat
//! itself. [`Budget`] limits its sends. [`PagePace`] limits how fast the members of large groups
//! are *told*, which stores a pending notification for each. [`postponement`] and [`EarlyRetries`]
//! decide when a notification that could not be sent is due again. A *job* is the work for one such
//! notification, and a *target* is one device's address.
//!
//! No I/O; the caller passes the time and the random numbers.

use std::time::Duration;

use tokio::time::Instant;

/// The time whose sends a node can save up. The worker starts jobs in rounds, 20 ms apart. This
/// covers late rounds, and allows no burst that clients would notice.
const BURST: Duration = Duration::from_millis(80);
/// The cost of a job that sends nothing, in sends. So a backlog for a dead provider is paced, too.
const IDLE_JOB_SENDS: f64 = 0.25;
/// The members of large groups are told this much faster than the cluster sends, so that the nodes
/// have jobs. A higher rate would only take CPU time from clients.
const MEMBERS_PER_SEND: f64 = 1.25;
/// The lowest such rate. Members without targets need no send.
const MEMBERS_PER_S_MIN: f64 = 2_000.0;
/// Bounds of a postponement, before its jitter of up to a half.
const POSTPONEMENT_MIN: Duration = Duration::from_secs(1);
const POSTPONEMENT_MAX: Duration = Duration::from_secs(200);
/// The part of `push.sends_per_s` that may return early to busy providers.
const EARLY_RETRIES_PER_SEND: f64 = 0.25;

/// The token bucket of `push.sends_per_s`.
pub struct Budget {
    sends_per_s: f64,
    /// Negative after a job with more targets than were available.
    balance: f64,
    refilled_at: Instant,
}

impl Budget {
    /// A full bucket.
    pub fn new(sends_per_s: u32, now: Instant) -> Self {
        let sends_per_s = f64::from(sends_per_s);
        Self {
            sends_per_s,
            balance: sends_per_s * BURST.as_secs_f64(),
            refilled_at: now,
        }
    }

    /// Adds the sends of the time since the last call.
    pub fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at = now;
        self.add(self.sends_per_s * elapsed.as_secs_f64());
    }

    /// The number of sends that may begin.
    pub fn available(&self) -> usize {
        self.balance.max(0.0).ceil() as usize
    }

    /// Whether this number of sends may begin, or the bucket is half full. A small bucket may never
    /// hold that number, and a caller that waited longer would lose sends to its overflow.
    pub fn has_saved(&self, sends: usize) -> bool {
        self.balance >= (self.sends_per_s * BURST.as_secs_f64() / 2.0).min(sends as f64)
    }

    /// Takes the sends that a job may need. [`Self::settle`] must follow.
    pub fn reserve(&mut self, sends: usize) {
        self.balance -= sends as f64;
    }

    /// Returns what a job has not used.
    pub fn settle(&mut self, reserved: usize, sent: usize) {
        self.add(reserved as f64 - (sent as f64).max(IDLE_JOB_SENDS));
    }

    fn add(&mut self, sends: f64) {
        self.balance = (self.balance + sends).min(self.sends_per_s * BURST.as_secs_f64());
    }
}

/// Spreads the pages of members of all large groups that this node leads. Each member with a target
/// causes a write.
pub struct PagePace {
    sends_per_s: f64,
    free_at: Instant,
}

impl PagePace {
    /// A pace whose first members may be told at once.
    pub fn new(sends_per_s: u32, now: Instant) -> Self {
        Self {
            sends_per_s: f64::from(sends_per_s),
            free_at: now,
        }
    }

    /// Returns when some members may be told, in a cluster of this many nodes. Groups take turns,
    /// since each reserves only a part of its members at a time.
    pub fn reserve(&mut self, members: usize, nodes: usize, now: Instant) -> Instant {
        // The members are in all shards, so all nodes send their notifications.
        let members_per_s = self.sends_per_s * nodes as f64 * MEMBERS_PER_SEND;
        let needed_s = members as f64 / members_per_s.max(MEMBERS_PER_S_MIN);
        let at = self.free_at.max(now);
        self.free_at = at + Duration::from_secs_f64(needed_s);
        at
    }
}

/// How long a notification waits if it cannot be attempted. Each postponement is a write, so the
/// wait grows with the notification's `age`. `jitter`, from 0 to 1, spreads those of one outage.
/// A quarter of the age keeps an outage of an hour below 50 writes for each notification.
pub fn postponement(age: Duration, wait_min: Duration, jitter: f64) -> Duration {
    let wait = (age / 4).clamp(POSTPONEMENT_MIN, POSTPONEMENT_MAX);
    wait.max(wait_min).mul_f64(1.0 + jitter / 2.0)
}

/// Shortens the postponements for busy providers, up to a rate. The end of a large post is old when
/// its turn comes, so a short stall would otherwise delay it by a quarter of that age.
pub struct EarlyRetries {
    interval: Duration,
    free_at: Instant,
}

impl EarlyRetries {
    /// A queue without retries.
    pub fn new(sends_per_s: u32, now: Instant) -> Self {
        let retries_per_s = f64::from(sends_per_s.max(1)) * EARLY_RETRIES_PER_SEND;
        Self {
            interval: Duration::from_secs_f64(1.0 / retries_per_s),
            free_at: now,
        }
    }

    /// Returns the wait for the next place in the queue, or `postponement` if that is shorter.
    pub fn shorten(&mut self, postponement: Duration, now: Instant) -> Duration {
        let at = self.free_at.max(now + POSTPONEMENT_MIN);
        if at >= now + postponement {
            return postponement;
        }
        self.free_at = at + self.interval;
        at - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of jobs that run in 100 s, if each reserves `targets` and sends to `sent`.
    fn jobs(sends_per_s: u32, targets: usize, sent: usize) -> usize {
        let start = Instant::now();
        let (mut budget, mut jobs) = (Budget::new(sends_per_s, start), 0);
        for round in 0..2_000 {
            budget.refill(start + Duration::from_millis(50 * round));
            while budget.available() > 0 {
                budget.reserve(targets);
                budget.settle(targets, sent);
                jobs += 1;
            }
        }
        jobs
    }

    #[test]
    fn budget_limits_sends_and_jobs_without_sends() {
        for (sends_per_s, targets, sent, expected) in [
            (1_000, 1, 1, 100_000),
            (1_000, 20, 20, 5_000),
            (1_000, 20, 2, 50_000),
            (1_000, 3, 0, 400_000),
            (1, 1, 1, 100),
            (1, 20, 20, 5),
        ] {
            let jobs = jobs(sends_per_s, targets, sent);
            let allowed = expected..=expected + expected / 100 + 1;
            assert!(allowed.contains(&jobs), "{jobs} are not in {allowed:?}");
        }
    }

    #[test]
    fn idle_node_saves_up_no_large_burst() {
        let start = Instant::now();
        let mut budget = Budget::new(1_000, start);
        budget.refill(start + Duration::from_secs(3_600));
        assert_eq!(budget.available(), 80);
    }

    #[test]
    fn pages_share_the_rate_at_which_the_cluster_sends() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut pace = PagePace::new(1_000, start);
        assert_eq!(pace.reserve(5_000, 4, start), start);
        assert_eq!(pace.reserve(2_000, 1, start), start + second);
        assert_eq!(pace.reserve(1, 1, start), start + second * 2);
        assert_eq!(pace.reserve(1, 1, start + second * 9), start + second * 9);
    }

    #[test]
    fn short_stall_delays_old_notifications_briefly_and_a_long_one_causes_few_writes() {
        let (now, long) = (Instant::now(), Duration::from_secs(15));
        let mut retries = EarlyRetries::new(2_000, now);
        let waits = Vec::from_iter((0..100_000).map(|_| retries.shorten(long, now)));
        assert_eq!(waits[0], Duration::from_secs(1));
        assert_eq!(waits[1_000], Duration::from_secs(3));
        assert_eq!(waits.iter().filter(|wait| **wait < long).count(), 7_000);
    }

    #[test]
    fn outage_of_an_hour_causes_few_writes() {
        let (mut age, mut writes) = (Duration::ZERO, 0);
        while age < Duration::from_secs(3_600) {
            age += postponement(age, Duration::ZERO, 0.0);
            writes += 1;
        }
        assert!(writes < 50, "{writes}");
        let minute = Duration::from_secs(60);
        assert_eq!(postponement(age, minute, 1.0), minute * 5);
        assert_eq!(postponement(Duration::ZERO, minute, 0.0), minute);
    }
}
