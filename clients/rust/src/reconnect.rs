//! How long a client waits before its next attempt to open a stream.
//!
//! A client tries all endpoints without a pause, so that it leaves a failed node quickly. After such a
//! round it backs off. Each wait is uniformly random, so that clients that have failed together do not
//! return together.
//!
//! An overloaded node can reject a stream with a spread, such as 10 s. The client then waits for a random
//! part of that time, and tries no other endpoint meanwhile. Afterwards it asks the same node once more.
//! That node is alive, while the next endpoint may be the failed node that has caused the overload.

use std::time::Duration;

use carillon_proto::backoff::Backoff;

use crate::error::{ApiError, ClientError};

/// Maximum time that a node can ask a client to wait before a reconnect.
pub(crate) const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(60);

/// Why an attempt has opened no stream.
pub(crate) struct OpenFailure {
    pub(crate) error: ClientError,
    /// The status of the attempt, if it allows a retry.
    pub(crate) rejection: Option<Box<ApiError>>,
}

impl From<ClientError> for OpenFailure {
    fn from(error: ClientError) -> Self {
        Self {
            error,
            rejection: None,
        }
    }
}

impl OpenFailure {
    /// The time over which the clients must spread, if the node has turned this one away.
    pub(crate) fn spread(&self) -> Option<Duration> {
        let spread_ms = self.rejection.as_ref()?.metadata.get("spread_ms")?;
        let spread = Duration::from_millis(spread_ms.parse().ok()?);
        (!spread.is_zero()).then_some(spread.min(RECONNECT_WAIT_MAX))
    }
}

/// The failed attempts since the last healthy stream.
/// A stream is healthy once it has lasted for `STABLE_AFTER`. The session then resets this value.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// The failed rounds. The backoff grows with their number.
    rounds: u32,
    failed_in_round: usize,
    /// The longest retry delay that a node has named in this round.
    retry_delay: Duration,
    /// Whether the next attempt goes to the same endpoint.
    stays: bool,
}

impl Attempts {
    /// Counts a failure at one of `endpoints`, and returns the wait before the next attempt.
    pub(crate) fn failed(&mut self, failure: &OpenFailure, endpoints: usize) -> Duration {
        if let Some(spread) = failure.spread() {
            // The node is healthy, and its spread replaces the backoff.
            *self = Self {
                // The first rejection keeps the endpoint. A second one in a row moves to the next.
                stays: !self.stays,
                ..Self::default()
            };
            return spread.mul_f64(rand::random());
        }

        self.stays = false;
        let retry_delay = failure.rejection.as_ref().and_then(|it| it.retry_delay);
        self.retry_delay = self.retry_delay.max(retry_delay.unwrap_or_default());
        self.failed_in_round += 1;
        if self.failed_in_round < endpoints {
            return Duration::ZERO;
        }
        self.end_round()
    }

    /// The index of the endpoint to try after the last failure, which was at `index`.
    /// It may exceed the number of endpoints, and then stands for a further pass through them.
    pub(crate) fn next_index(&self, index: usize) -> usize {
        index + usize::from(!self.stays)
    }

    /// Whether the last failure has ended a round.
    pub(crate) fn is_round_over(&self) -> bool {
        self.rounds > 0 && self.failed_in_round == 0
    }

    /// Counts a failed round, and returns the wait after it.
    /// The wait is at least the nodes' retry delay. Its upper end is twice that delay if the
    /// backoff is shorter, so that the clients still spread.
    pub(crate) fn end_round(&mut self) -> Duration {
        let shortest = std::mem::take(&mut self.retry_delay);
        let backoff = Backoff::CLIENT.whole_wait(self.rounds);
        // `ApiError` limits a retry delay to the same maximum, so `longest` is at least `shortest`.
        let longest = backoff.max(2 * shortest).min(Backoff::CLIENT.max());
        self.rounds = self.rounds.saturating_add(1);
        self.failed_in_round = 0;
        shortest + longest.saturating_sub(shortest).mul_f64(rand::random())
    }

    /// Begins a new round. The backoff stays, because the new stream may end soon.
    pub(crate) fn opened(&mut self) {
        *self = Self {
            rounds: self.rounds,
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::v1;

    use super::*;

    /// These draws miss the first or the last tenth of a range with a chance below 1 in 10^45.
    const DRAWS: usize = 1_000;

    fn rejected(retry_delay_ms: u32, spread_ms: &str) -> OpenFailure {
        let rejection = ApiError::from(v1::RequestError {
            retry_delay_ms: Some(retry_delay_ms),
            metadata: [("spread_ms".to_owned(), spread_ms.to_owned())].into(),
            ..Default::default()
        });
        OpenFailure {
            error: ClientError::Closed,
            rejection: Some(Box::new(rejection)),
        }
    }

    /// Asserts that the waits after these failures at two endpoints cover a range of milliseconds.
    #[track_caller]
    fn assert_waits(failures: &[&OpenFailure], from_ms: u128, to_ms: u128) {
        let draw = |_| {
            let mut attempts = Attempts::default();
            let mut wait = Duration::ZERO;
            for failure in failures {
                wait = attempts.failed(failure, 2);
            }
            wait.as_millis()
        };
        let mut waits_ms: Vec<_> = (0..DRAWS).map(draw).collect();
        waits_ms.sort_unstable();

        let (first, last, tenth) = (waits_ms[0], waits_ms[DRAWS - 1], (to_ms - from_ms) / 10);
        assert!((from_ms..=from_ms + tenth).contains(&first), "{first}");
        assert!((to_ms - tenth..=to_ms).contains(&last), "{last}");
    }

    #[test]
    fn backoff_between_rounds_has_full_jitter() {
        let lost = OpenFailure::from(ClientError::Closed);
        for (failures, to_ms) in [(1, 0), (2, 100), (3, 0), (4, 200), (40, 5_000)] {
            assert_waits(&vec![&lost; failures], 0, to_ms);
        }
    }

    #[test]
    fn longest_retry_delay_of_a_round_applies_after_that_round() {
        let (lost, busy) = (rejected(0, ""), rejected(2_000, ""));
        assert_waits(&[&busy], 0, 0);
        assert_waits(&[&busy, &lost], 2_000, 4_000);
        assert_waits(&[&busy, &lost, &lost, &lost], 0, 200);
        assert_waits(&[&lost, &rejected(60_000, "")], 5_000, 5_000);
    }

    #[test]
    fn client_asks_a_node_that_has_turned_it_away_once_more() {
        let (lost, away) = (rejected(0, ""), rejected(0, "1000"));
        let (mut attempts, mut index) = (Attempts::default(), 0);
        let indexes = [&away, &away, &away, &lost, &away].map(|failure| {
            attempts.failed(failure, 3);
            index = attempts.next_index(index);
            index
        });
        assert_eq!(indexes, [0, 1, 1, 2, 2]);
    }

    #[test]
    fn spread_is_limited_and_replaces_the_retry_delay_and_the_backoff() {
        for (spread_ms, to_ms) in [("40000", 40_000), ("3600000", 60_000), ("0", 0), ("-1", 0)] {
            assert_waits(&[&rejected(3_000, spread_ms)], 0, to_ms);
        }
        let (lost, away) = (rejected(0, ""), rejected(3_000, "1000"));
        let failures = [vec![&lost; 41], vec![&away, &lost, &lost]].concat();
        assert_waits(&failures, 0, 100);
    }
}
