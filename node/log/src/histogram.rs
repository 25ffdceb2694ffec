//! A histogram of durations without a lock, for paths that run for each message.
//!
//! The log measures its syncs with it, and `carillon-telemetry` exports it to Prometheus.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in microseconds. The thresholds of the alerts must be
/// among them.
pub const BOUNDS_MICROS: [u64; 15] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];
/// The last bucket has no upper bound.
const BUCKETS: usize = BOUNDS_MICROS.len() + 1;

/// Counts durations in the buckets of [`BOUNDS_MICROS`].
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum_micros: AtomicU64,
}

/// The content of a [`Histogram`] at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistogramCounts {
    /// The number of durations in each bucket, without those of the buckets before it.
    pub buckets: [u64; BUCKETS],
    /// The sum of all durations, in microseconds.
    pub sum_micros: u64,
}

impl HistogramCounts {
    /// The number of all durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

impl Histogram {
    /// Counts `events` that each took `duration`.
    pub fn observe(&self, duration: Duration, events: u64) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(events, Relaxed);
        self.sum_micros
            .fetch_add(micros.saturating_mul(events), Relaxed);
    }

    /// Returns the content. The sum may differ from the buckets by concurrent observations.
    pub fn counts(&self) -> HistogramCounts {
        HistogramCounts {
            buckets: self.buckets.each_ref().map(|bucket| bucket.load(Relaxed)),
            sum_micros: self.sum_micros.load(Relaxed),
        }
    }
}

impl From<HistogramCounts> for Histogram {
    fn from(counts: HistogramCounts) -> Self {
        Self {
            buckets: counts.buckets.map(AtomicU64::new),
            sum_micros: counts.sum_micros.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_includes_its_upper_bound() {
        let histogram = Histogram::default();
        histogram.observe(Duration::from_micros(250), 2);
        histogram.observe(Duration::from_micros(251), 1);
        histogram.observe(Duration::from_secs(11), 1);
        let counts = histogram.counts();
        assert_eq!(counts.buckets[..3], [2, 1, 0]);
        assert_eq!(counts.buckets[BUCKETS - 1], 1);
        assert_eq!((counts.count(), counts.sum_micros), (4, 11_000_751));
    }
}
