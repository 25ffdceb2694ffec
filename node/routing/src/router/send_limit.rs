//! Limits the sends in flight to a shard that cannot keep up. So the sends that a node accepts stay
//! fast, and the others are rejected before they cost anything.
//!
//! A lane has no limit until *all* of its sends are slow for [`SLOW_PERIODS_MIN`] periods: as in
//! CoDel, the minimum latency tells a lasting queue from a burst or an election. Then Little's law
//! gives the limit: the rate of answers, times the latency that the lane allows.
//!
//! A distant leader or a slow disk makes all sends slow, too, and rejections would not help. So the
//! lane also allows a multiple of the latency of sends that found no queue, as TCP Vegas does. And
//! only periods with a queue start a limit: on a busy machine the latency varies without one.
//!
//! A *send* is a client's new message, and a *lane* is the router's queue for one shard. For each
//! send, the lane calls [`SendLimit::admit`], then [`SendLimit::entered`], and last
//! [`SendLimit::answered`]. For example, 2,000 answers a second and an allowed latency of 125 ms
//! give a limit of 250 sends.
//!
//! Owner of the state: the lane's mutex.

use std::time::Duration;

use tokio::time::Instant;

/// The name of the limit in errors.
pub const SEND_LIMIT: &str = "shard_sends_in_flight_max";
/// The lowest limit. Fewer sends in flight are no queue.
const SENDS_IN_FLIGHT_MIN: usize = 8;
/// Minimum time between two changes of the limit.
const PERIOD: Duration = Duration::from_millis(250);
/// Number of slow periods in a row from which the lane has a limit. The sends that waited for an
/// election can fill one.
const SLOW_PERIODS_MIN: u32 = 2;
/// A queue whose latency falls by this much in a period is draining, and starts no limit.
const DRAIN_MIN: Duration = Duration::from_millis(25);
/// Time without a rejection, or without a send that has waited, after which the limit ends.
const CALM_TIME: Duration = Duration::from_secs(2);
/// The lane allows this multiple of the latency without a queue. From about 2, the fastest sends of
/// a full queue would raise the limit again and again.
const UNQUEUED_LATENCY_TIMES: f64 = 1.5;
/// The part of the limit that is open to [`SendPriority::Low`].
const LOW_PRIORITY_SHARE: f64 = 0.75;
/// A send has waited if it uses this part of the allowed time in a queue. A full queue of sends with
/// a low priority uses a quarter at least.
const WAITED_SHARE: f64 = 0.2;

/// Decides which sends an overloaded shard rejects first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendPriority {
    /// The sender has another send in flight. So a few fast senders cannot fill the limit.
    Low,
    /// All other sends.
    Normal,
}

/// A send at the time when it entered its lane.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendStart {
    at: Instant,
    found_queue: bool,
}

/// The answers since the last change of the limit.
#[derive(Debug)]
struct Period {
    began_at: Instant,
    answers: u32,
    latency_min: Duration,
    /// One of the answered sends has found a queue.
    had_queue: bool,
}

impl Period {
    fn new(now: Instant) -> Self {
        Self {
            began_at: now,
            answers: 0,
            latency_min: Duration::MAX,
            had_queue: false,
        }
    }
}

/// A limit that is in force.
#[derive(Debug)]
struct Limit {
    sends_max: f64,
    /// When the limit ends. Each rejection and each slow period postpones it.
    ends_at: Instant,
    /// The last answer to a send that has waited. [`CALM_TIME`] after it the limit ends, even if
    /// the lane still rejects sends.
    waited_at: Instant,
}

/// The adaptive limit of one lane.
#[derive(Debug)]
pub(super) struct SendLimit {
    /// The latency that the lane allows at least. Zero: never a limit.
    latency_target: Duration,
    /// The lowest latency since the last two round trips that found no queue. One alone may have
    /// waited for an election.
    unqueued_latency: Duration,
    /// The end and the latency of the last of these round trips.
    last_unqueued: (Instant, Duration),
    period: Period,
    /// The minimum latency of the previous period, which shows whether a queue is draining.
    previous_latency_min: Duration,
    /// Number of periods in a row that were slow, and had a queue that was not draining.
    slow_periods: u32,
    limit: Option<Limit>,
    rejected_at: Option<Instant>,
}

impl SendLimit {
    pub fn new(latency_target: Duration, now: Instant) -> Self {
        Self {
            latency_target,
            unqueued_latency: Duration::ZERO,
            last_unqueued: (now, Duration::MAX),
            period: Period::new(now),
            previous_latency_min: Duration::ZERO,
            slow_periods: 0,
            limit: None,
            rejected_at: None,
        }
    }

    /// Admits a send beside `in_flight` others, or returns the limit that rejects it.
    pub fn admit(
        &mut self,
        in_flight: usize,
        priority: SendPriority,
        now: Instant,
    ) -> Result<(), usize> {
        self.limit.take_if(|limit| limit.ends_at <= now);
        let Some(limit) = &mut self.limit else {
            return Ok(());
        };

        let sends_max = limit.sends_max.max(SENDS_IN_FLIGHT_MIN as f64);
        let sends_max = match priority {
            SendPriority::Low => sends_max * LOW_PRIORITY_SHARE,
            SendPriority::Normal => sends_max,
        } as usize;
        if in_flight < sends_max {
            return Ok(());
        }
        limit.ends_at = now + CALM_TIME;
        self.rejected_at = Some(now);
        Err(sends_max)
    }

    /// Whether the lane has rejected a send within [`CALM_TIME`].
    pub fn is_rejecting(&self, now: Instant) -> bool {
        self.rejected_at.is_some_and(|at| now < at + CALM_TIME)
    }

    /// Records a send that enters the lane beside `in_flight` others.
    pub fn entered(&mut self, in_flight: usize, now: Instant) -> SendStart {
        // The time without sends says nothing about the shard.
        if in_flight == 0 && now >= self.period.began_at + 2 * PERIOD {
            self.period = Period::new(now);
            self.slow_periods = 0;
        }
        // One batch of answers can empty a limited lane, while the queue of the shard remains. So
        // the limit stands in for the queue. Otherwise such a send would count as unqueued, and
        // its latency would raise the limit.
        let queue = self
            .limit
            .as_ref()
            .map_or(0, |limit| limit.sends_max as usize);
        SendStart {
            at: now,
            found_queue: in_flight.max(queue) >= SENDS_IN_FLIGHT_MIN,
        }
    }

    /// Records the shard's answer to a send.
    pub fn answered(&mut self, start: SendStart, now: Instant) {
        let latency = now.saturating_duration_since(start.at);
        let (last_ended_at, last_latency) = self.last_unqueued;
        // Take only a send that began after the last sample ended, so that one stall cannot delay
        // both. With the `min` below, the estimate restarts from these two samples, and so can also
        // rise.
        if !start.found_queue && start.at >= last_ended_at {
            self.unqueued_latency = last_latency;
            self.last_unqueued = (now, latency);
        }
        self.unqueued_latency = self.unqueued_latency.min(latency);

        self.period.answers = self.period.answers.saturating_add(1);
        self.period.latency_min = self.period.latency_min.min(latency);
        self.period.had_queue |= start.found_queue;

        // Rejections alone must not keep a limit: bursts exceed their mean rate on an idle shard, too.
        let wait_max = self.allowed_latency().saturating_sub(self.unqueued_latency);
        let has_waited = latency >= self.unqueued_latency + wait_max.mul_f64(WAITED_SHARE);
        match &mut self.limit {
            Some(limit) if has_waited => limit.waited_at = now,
            Some(limit) if now >= limit.waited_at + CALM_TIME => self.limit = None,
            _ => {}
        }

        if now >= self.period.began_at + PERIOD && !self.latency_target.is_zero() {
            self.end_period(now);
        }
    }

    /// The latency that the limit aims at: the target, or more for a shard that is slow without a
    /// queue.
    fn allowed_latency(&self) -> Duration {
        let allowed = self.unqueued_latency.mul_f64(UNQUEUED_LATENCY_TIMES);
        allowed.max(self.latency_target)
    }

    /// Starts or adapts the limit from the answers of the period that ends now.
    fn end_period(&mut self, now: Instant) {
        let period = std::mem::replace(&mut self.period, Period::new(now));
        let allowed = self.allowed_latency();
        let is_slow = period.latency_min > allowed;
        let is_draining = period.latency_min + DRAIN_MIN <= self.previous_latency_min;
        self.previous_latency_min = period.latency_min;
        self.slow_periods = if is_slow && period.had_queue && !is_draining {
            self.slow_periods.saturating_add(1)
        } else {
            0
        };

        // Little's law: the rate of answers, times the allowed latency.
        let sends_max = f64::from(period.answers) * allowed.div_duration_f64(now - period.began_at);
        if let Some(limit) = &mut self.limit {
            // Answers come in batches, so the rate of one period is noisy.
            limit.sends_max = limit.sends_max.midpoint(sends_max);
            if is_slow {
                limit.ends_at = now + CALM_TIME;
            }
        } else if self.slow_periods >= SLOW_PERIODS_MIN {
            let ends_at = now + CALM_TIME;
            self.limit = Some(Limit {
                sends_max,
                ends_at,
                waited_at: now,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TARGET: Duration = Duration::from_millis(125);
    const MS: Duration = Duration::from_millis(1);

    /// A shard that serves one send after the other, in steps of a millisecond.
    struct Shard {
        limit: SendLimit,
        now: Instant,
        /// The time of the shard for one send.
        service: Duration,
        /// The time from the end of the service to the answer. It does not occupy the shard.
        distance: Duration,
        busy_until: Instant,
        /// With the time of the answer.
        in_flight: VecDeque<(SendStart, Instant)>,
    }

    #[derive(Debug, Default)]
    struct Outcome {
        answered: u32,
        /// By [`SendPriority`]: low, and normal.
        rejected: [u32; 2],
        latency_max: Duration,
    }

    impl Shard {
        /// A shard for 2,000 sends/s, after a second at half of that.
        fn new(latency_target: Duration) -> Self {
            let now = Instant::now();
            let mut shard = Self {
                limit: SendLimit::new(latency_target, now),
                now,
                service: MS / 2,
                distance: 5 * MS,
                busy_until: now,
                in_flight: VecDeque::new(),
            };
            shard.offer(1, 1_000);
            shard
        }

        fn offer(&mut self, sends_per_ms: usize, ms: u32) -> Outcome {
            self.offer_each_ms(&vec![SendPriority::Normal; sends_per_ms], ms)
        }

        fn offer_each_ms(&mut self, sends: &[SendPriority], ms: u32) -> Outcome {
            let mut outcome = Outcome::default();
            for _ in 0..ms {
                self.now += MS;
                let now = self.now;
                while let Some(&(start, _)) = self.in_flight.front().filter(|(_, at)| *at <= now) {
                    self.in_flight.pop_front();
                    self.limit.answered(start, now);
                    outcome.answered += 1;
                    outcome.latency_max = outcome.latency_max.max(now - start.at);
                }
                for &priority in sends {
                    let in_flight = self.in_flight.len();
                    if self.limit.admit(in_flight, priority, now).is_err() {
                        outcome.rejected[priority as usize] += 1;
                        continue;
                    }
                    let start = self.limit.entered(in_flight, now);
                    self.busy_until = self.busy_until.max(now) + self.service;
                    let answer_at = self.busy_until + self.distance;
                    self.in_flight.push_back((start, answer_at));
                }
            }
            outcome
        }
    }

    #[test]
    fn overloaded_shard_keeps_its_throughput_and_latency() {
        for times in [2, 3] {
            let mut shard = Shard::new(TARGET);
            shard.offer(2 * times, 3_000);
            let outcome = shard.offer(2 * times, 600_000);
            assert!(outcome.answered >= 600 * 1_990, "{outcome:?}");
            assert!(outcome.latency_max <= TARGET + 10 * MS, "{outcome:?}");
            assert!(shard.limit.is_rejecting(shard.now));
            // The load ends.
            shard.offer(1, 300);
            assert_eq!(shard.offer(1, 5_000).rejected, [0, 0]);
            assert!(!shard.limit.is_rejecting(shard.now));
        }
    }

    #[test]
    fn batches_of_answers_do_not_raise_the_limit() {
        // The shard answers all sends at once, and other nodes load it as much as this one.
        let (mut now, mut latency) = (Instant::now(), 5 * MS);
        let mut limit = SendLimit::new(TARGET, now);
        let unqueued = limit.entered(0, now);
        limit.answered(unqueued, now + latency);
        limit.limit = Some(Limit {
            waited_at: now,
            sends_max: 1_000.0,
            ends_at: now + CALM_TIME,
        });
        for _ in 0..200 {
            let mut starts = Vec::new();
            while limit.admit(starts.len(), SendPriority::Normal, now).is_ok() {
                starts.push(limit.entered(starts.len(), now));
                assert!(starts.len() <= 10_000, "the limit has grown or ended");
            }
            latency = MS * starts.len() as u32;
            now += latency;
            for start in starts {
                limit.answered(start, now);
            }
        }
        assert!(latency <= 2 * TARGET, "{latency:?}");
    }

    #[test]
    fn burst_is_not_rejected() {
        let mut shard = Shard::new(TARGET);
        assert_eq!(shard.offer(300, 1).rejected, [0, 0]);
        assert_eq!(shard.offer(1, 5_000).rejected, [0, 0]);
    }

    #[test]
    fn election_rejects_nothing() {
        for election_ms in [300, 1_000, 4_000] {
            let mut shard = Shard::new(TARGET);
            // The new leader commits what has waited in a few large entries.
            shard.service = MS / 50;
            shard.busy_until = shard.now + election_ms * MS;
            assert_eq!(shard.offer(1, 10_000).rejected, [0, 0]);
        }
    }

    #[test]
    fn queue_that_drains_after_an_election_rejects_nothing() {
        let mut shard = Shard::new(TARGET);
        // Each send finds others in flight.
        shard.distance = 20 * MS;
        shard.offer(1, 1_000);
        shard.busy_until = shard.now + 2_000 * MS;
        assert_eq!(shard.offer(1, 10_000).rejected, [0, 0]);
    }

    #[test]
    fn overload_after_an_election_is_limited() {
        let mut shard = Shard::new(TARGET);
        shard.busy_until = shard.now + 3_000 * MS;
        shard.offer(3, 20_000);
        let outcome = shard.offer(3, 10_000);
        assert!(outcome.latency_max <= TARGET + 10 * MS, "{outcome:?}");
    }

    #[test]
    fn slow_shard_with_capacity_gets_all_sends_again() {
        let mut shard = Shard::new(TARGET);
        shard.distance = 600 * MS;
        shard.offer(1, 30_000);
        assert_eq!(shard.offer(1, 60_000).rejected, [0, 0]);
    }

    #[test]
    fn few_sends_on_a_busy_machine_are_not_rejected() {
        let mut shard = Shard::new(TARGET);
        shard.offer(0, 1_000);
        // Five sends a second, each slower than the last. At most seven others are in flight.
        for number in 0..=20 {
            shard.distance = MS * (300 + 100 * number);
            let outcome = shard.offer_each_ms(&[SendPriority::Low], 1);
            assert_eq!(outcome.rejected, [0, 0], "send {number}");
            shard.offer(0, 199);
        }
    }

    #[test]
    fn fast_sender_is_rejected_before_others() {
        use SendPriority::{Low, Normal};
        let mut shard = Shard::new(TARGET);
        shard.offer_each_ms(&[Low, Low, Low, Normal], 3_000);
        let outcome = shard.offer_each_ms(&[Low, Low, Low, Normal], 10_000);
        assert!(outcome.answered >= 10 * 1_990, "{outcome:?}");
        assert_eq!(outcome.rejected[Normal as usize], 0, "{outcome:?}");
    }

    #[test]
    fn target_of_zero_rejects_nothing() {
        let outcome = Shard::new(Duration::ZERO).offer(4, 10_000);
        assert_eq!(outcome.rejected, [0, 0]);
    }

    #[test]
    fn bursts_keep_no_limit_on_a_shard_that_is_fast_again() {
        const BURST: usize = 40;
        for latency in [5 * MS, 200 * MS] {
            let mut now = Instant::now();
            let mut limit = SendLimit::new(TARGET, now);
            limit.unqueued_latency = latency;
            limit.limit = Some(Limit {
                sends_max: 16.0,
                ends_at: now + CALM_TIME,
                waited_at: now,
            });
            let admitted = [(); 5].map(|()| {
                let mut starts = Vec::new();
                while starts.len() < BURST
                    && limit.admit(starts.len(), SendPriority::Low, now).is_ok()
                {
                    starts.push(limit.entered(starts.len(), now));
                }
                now += latency;
                starts.iter().for_each(|start| limit.answered(*start, now));
                now += 700 * MS;
                starts.len()
            });
            assert!(admitted[0] < BURST && admitted[4] == BURST, "{admitted:?}");
        }
    }
}
