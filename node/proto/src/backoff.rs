//! The wait before the next attempt, for clients, nodes and the operator.

use std::time::Duration;

/// Exponential backoff: each wait is twice as long as the previous one, up to a maximum.
///
/// Declare it as a constant. A loop copies that, and calls [`Self::next_wait`]. Code that counts its
/// failures itself calls [`Self::wait`].
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    has_jitter: bool,
    waits: u32,
}

impl Backoff {
    /// The backoff of clients, and the default.
    pub const CLIENT: Self = Self::from_millis(100, 5_000).with_jitter();

    /// Creates a backoff with its first and its longest wait.
    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self {
            first: Duration::from_millis(first),
            max: Duration::from_millis(max),
            has_jitter: false,
            waits: 0,
        }
    }

    /// Shortens each wait by up to half at random, so that callers that have failed together do not
    /// retry together.
    pub const fn with_jitter(mut self) -> Self {
        self.has_jitter = true;
        self
    }

    /// The longest wait.
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// The wait after this number of earlier waits, without jitter.
    pub fn whole_wait(&self, waits: u32) -> Duration {
        self.first
            .saturating_mul(2_u32.saturating_pow(waits))
            .min(self.max)
    }

    /// The wait after this number of earlier waits.
    pub fn wait(&self, waits: u32) -> Duration {
        let whole = self.whole_wait(waits);
        if self.has_jitter {
            whole.mul_f64(rand::random_range(0.5..=1.0))
        } else {
            whole
        }
    }

    /// The wait after one of this length, or else the first. It has no jitter.
    pub fn after(&self, last: Option<Duration>) -> Duration {
        last.map_or(self.first, |last| self.max.min(last * 2))
    }

    /// Counts a failure, and returns the wait after it.
    pub fn next_wait(&mut self) -> Duration {
        let wait = self.wait(self.waits);
        self.waits = self.waits.saturating_add(1);
        wait
    }

    /// Begins again with the first wait.
    pub fn reset(&mut self) {
        self.waits = 0;
    }
}

impl Default for Backoff {
    fn default() -> Self {
        Self::CLIENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_maximum_and_resets() {
        let mut exact = Backoff::from_millis(100, 5_000);
        let mut jittered = Backoff::CLIENT;
        let mut last = None;
        for whole_ms in [100, 200, 400, 800, 1_600, 3_200]
            .into_iter()
            .chain([5_000; 100])
        {
            let whole = Duration::from_millis(whole_ms);
            assert_eq!(exact.next_wait(), whole);
            assert_eq!(exact.after(last), whole);
            let wait = jittered.next_wait();
            assert!(wait >= whole / 2 && wait <= whole, "{wait:?} of {whole:?}");
            last = Some(whole);
        }
        exact.reset();
        assert_eq!(exact.next_wait(), Duration::from_millis(100));
    }
}
