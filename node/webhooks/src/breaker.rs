//! A circuit breaker: after repeated failures, it stops the reviews of one sender for a while, so
//! that this sender cannot keep the application backend busy.
//!
//! A *review* is a request in which the backend accepts or rejects a message before it is stored.
//!
//! While closed, it allows all requests. After [`FAILURES_MAX`] consecutive failures it opens and
//! allows none until [`OPEN_FOR`] after the last failure. Then it allows one trial at a time. A
//! response closes it; a failure keeps it open for the same time again.
//!
//! No I/O; the caller passes the time. Owner of the state: [`crate::review`], under a mutex that is
//! held for one call.

use std::time::Duration;

use tokio::time::Instant;

/// Number of consecutive failures after which the breaker opens.
pub const FAILURES_MAX: u32 = 5;
/// Time without requests after a failure while the breaker is open.
pub const OPEN_FOR: Duration = Duration::from_secs(5);

/// A circuit breaker for the reviews of one sender.
#[derive(Debug, Default)]
pub struct Breaker {
    /// Failures since the last response.
    failures: u32,
    /// While the breaker is open: the time of the next trial.
    trial_at: Option<Instant>,
}

/// How a failure changes the breaker.
#[derive(Debug, PartialEq, Eq)]
pub enum BreakerTransition {
    /// The breaker stays closed; requests continue.
    StaysClosed,
    /// The breaker opens; requests stop.
    Opens,
    /// The breaker was open and stays open.
    StaysOpen,
}

impl Breaker {
    /// Whether a request may be sent now. The request must end within `limit`.
    pub fn may_ask(&mut self, now: Instant, limit: Duration) -> bool {
        match self.trial_at {
            None => true,
            Some(at) if at <= now => {
                // A trial may be cancelled without a result. Then the next one may start after
                // `limit`.
                self.trial_at = Some(now + limit);
                true
            }
            Some(_) => false,
        }
    }

    /// Whether it allows no request now.
    pub fn is_pausing(&self, now: Instant) -> bool {
        self.trial_at.is_some_and(|at| at > now)
    }

    /// Records a response. Returns true if it closes the breaker.
    pub fn answered(&mut self) -> bool {
        self.failures = 0;
        self.trial_at.take().is_some()
    }

    /// Records a failure.
    pub fn failed(&mut self, now: Instant) -> BreakerTransition {
        self.failures = self.failures.saturating_add(1);
        if self.failures < FAILURES_MAX {
            return BreakerTransition::StaysClosed;
        }
        match self.trial_at.replace(now + OPEN_FOR) {
            None => BreakerTransition::Opens,
            Some(_) => BreakerTransition::StaysOpen,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    fn may_ask(breaker: &mut Breaker) -> bool {
        breaker.may_ask(Instant::now(), LIMIT)
    }

    fn opened() -> Breaker {
        let mut breaker = Breaker::default();
        for _ in 1..FAILURES_MAX {
            assert!(may_ask(&mut breaker));
            assert_eq!(
                breaker.failed(Instant::now()),
                BreakerTransition::StaysClosed
            );
        }
        assert!(may_ask(&mut breaker));
        assert_eq!(breaker.failed(Instant::now()), BreakerTransition::Opens);
        breaker
    }

    #[tokio::test(start_paused = true)]
    async fn breaker_opens_only_after_consecutive_failures() {
        let mut breaker = Breaker::default();
        for _ in 0..3 {
            for _ in 1..FAILURES_MAX {
                assert_eq!(
                    breaker.failed(Instant::now()),
                    BreakerTransition::StaysClosed
                );
            }
            assert!(!breaker.answered(), "the breaker was closed");
        }
        assert!(may_ask(&mut breaker));
    }

    #[tokio::test(start_paused = true)]
    async fn open_breaker_allows_one_trial_at_a_time() {
        let mut breaker = opened();
        for _ in 0..2 {
            assert!(!may_ask(&mut breaker));
            advance(OPEN_FOR - Duration::from_millis(1)).await;
            assert!(!may_ask(&mut breaker));
            advance(Duration::from_millis(1)).await;
            assert!(may_ask(&mut breaker));
            assert!(!may_ask(&mut breaker), "a trial is in progress");
            assert_eq!(breaker.failed(Instant::now()), BreakerTransition::StaysOpen);
        }
        advance(OPEN_FOR).await;
        assert!(may_ask(&mut breaker));
        assert!(breaker.answered(), "the breaker was open");
        assert!(may_ask(&mut breaker) && may_ask(&mut breaker));
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_trial_does_not_block_next_trial() {
        let mut breaker = opened();
        advance(OPEN_FOR).await;
        assert!(may_ask(&mut breaker));
        advance(LIMIT).await;
        assert!(may_ask(&mut breaker));
    }
}
