//! The metric history: samples of a node's main metrics for one hour, and their series for a
//! cluster. Pure.
//!
//! All nodes take their samples at the same cluster times. A sample has the buckets of a histogram,
//! because percentiles of several nodes cannot be combined.
//!
//! Each node records a sample for each *step* of 10 s in its memory. `GetMetricHistory` collects
//! the samples of all nodes, and combines them with [`series`]. A sample is a flat list of numbers,
//! its *columns*, in the order of `SERIES`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use carillon_log::histogram::{BOUNDS_MICROS, HistogramCounts};
use carillon_proto::admin::{GetMetricHistoryResponse, MetricSeries};
use carillon_proto::internal::MetricSample;

use crate::metrics::MetricValues;

/// The time between two samples, in milliseconds.
pub const STEP_MS: i64 = 10_000;
/// The age from which samples are removed, in milliseconds.
const AGE_MS_MAX: i64 = 3_600_000;
/// One bucket for each bound, and one for longer durations.
const BUCKETS: usize = BOUNDS_MICROS.len() + 1;
/// Samples have rates in thousandths.
const RATE_SCALE: f64 = 1_000.0;

/// The metrics of a node at one time. Counters and histograms are totals since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Totals {
    /// The values that `/metrics` copies, too.
    pub values: MetricValues,
    /// Stored messages of its clients.
    pub sends: u64,
    /// Inbox entries queued to streams.
    pub deliveries: u64,
    /// Answered sends and calls.
    pub requests: u64,
    /// Sends and calls that failed because of the server.
    pub server_errors: u64,
    /// Failed requests to the application backend.
    pub webhook_failures: u64,
    /// Open client streams.
    pub streams: u64,
    /// Processor time of the process, in milliseconds.
    pub cpu_ms: u64,
    /// Memory of the process, in bytes.
    pub memory_bytes: u64,
    /// The times until sends were acknowledged.
    pub ack_durations: HistogramCounts,
    /// The times until messages were queued to streams.
    pub delivery_durations: HistogramCounts,
}

/// How a series is read, and how the values of several nodes are combined.
#[derive(Clone, Copy)]
enum Kind {
    /// The increase of a counter per second; the sum of the nodes.
    Rate(fn(&Totals) -> u64),
    /// A gauge; the sum of the nodes.
    Sum(fn(&Totals) -> u64),
    /// A gauge; the highest value of a node.
    Max(fn(&Totals) -> u64),
    /// The series `NAME_p50_ms` and `NAME_p99_ms`. It has a column for each bucket.
    Latency(fn(&Totals) -> HistogramCounts),
}

/// The columns of a sample. Add rows only at the end: nodes of two releases exchange samples.
/// For the same reason `BOUNDS_MICROS` must keep its length, or all later columns shift.
const SERIES: [(&str, Kind); 21] = [
    ("ack", Kind::Latency(|of| of.ack_durations)),
    ("delivery", Kind::Latency(|of| of.delivery_durations)),
    ("fsync", Kind::Latency(|of| of.values.log_fsyncs)),
    ("sends_per_s", Kind::Rate(|of| of.sends)),
    ("deliveries_per_s", Kind::Rate(|of| of.deliveries)),
    ("requests_per_s", Kind::Rate(|of| of.requests)),
    ("server_errors_per_s", Kind::Rate(|of| of.server_errors)),
    (
        "webhook_failures_per_s",
        Kind::Rate(|of| of.webhook_failures),
    ),
    ("streams", Kind::Sum(|of| of.streams)),
    (
        "operations_in_flight",
        Kind::Sum(|of| of.values.operations_in_flight),
    ),
    (
        "deliveries_pending",
        Kind::Sum(|of| of.values.deliveries_pending),
    ),
    ("shard_leaders", Kind::Sum(|of| of.values.leaders)),
    (
        "shards_without_leader",
        Kind::Max(|of| of.values.shards_without_leader),
    ),
    (
        "replication_lag_entries",
        Kind::Max(|of| of.values.replication_lag_entries_max),
    ),
    (
        "webhook_lag_s",
        Kind::Max(|of| of.values.webhook_lag_seconds),
    ),
    (
        "notification_lag_s",
        Kind::Max(|of| of.values.notifications_lag_seconds),
    ),
    ("cpu_millicores", Kind::Rate(|of| of.cpu_ms)),
    ("memory_bytes", Kind::Sum(|of| of.memory_bytes)),
    (
        "state_bytes",
        Kind::Sum(|of| of.values.state_bytes + of.values.memtable_bytes),
    ),
    (
        "disk_used_bytes",
        Kind::Sum(|of| {
            of.values
                .disk_bytes
                .saturating_sub(of.values.disk_free_bytes)
        }),
    ),
    ("disk_free_bytes", Kind::Sum(|of| of.values.disk_free_bytes)),
];

/// The multiple of [`STEP_MS`] that is nearest to a time.
pub fn nearest_step_ms(at_ms: i64) -> i64 {
    (at_ms + STEP_MS / 2).div_euclid(STEP_MS) * STEP_MS
}

/// The samples of one node, oldest first.
#[derive(Debug, Default)]
pub struct MetricHistory(VecDeque<MetricSample>);

impl MetricHistory {
    /// Adds the sample of the step that ends at `at_ms`, and that took `elapsed`.
    pub fn record(&mut self, at_ms: i64, elapsed: Duration, before: &Totals, now: &Totals) {
        let mut values = Vec::new();
        for (_, kind) in SERIES {
            match kind {
                Kind::Rate(read) => {
                    // Columns are integers, so a rate is scaled. The lower bound of the time keeps
                    // a very short step from producing a spike.
                    let increase = read(now).saturating_sub(read(before)) as f64;
                    values.push((increase * RATE_SCALE / elapsed.as_secs_f64().max(1.0)) as u64);
                }
                Kind::Sum(read) | Kind::Max(read) => values.push(read(now)),
                Kind::Latency(read) => {
                    let buckets = read(now).buckets.into_iter().zip(read(before).buckets);
                    values.extend(buckets.map(|(now, before)| now.saturating_sub(before)));
                }
            }
        }
        // Keep the last hour. The upper bound matters after the clock has gone back: the newest
        // samples are then in the future, and would repeat times.
        let kept = at_ms - AGE_MS_MAX + 1..at_ms;
        self.0.retain(|sample| kept.contains(&sample.at_ms));
        self.0.push_back(MetricSample { at_ms, values });
    }

    /// The samples after a time.
    pub fn since(&self, since_ms: i64) -> Vec<MetricSample> {
        let later = self.0.iter().filter(|sample| sample.at_ms > since_ms);
        later.cloned().collect()
    }
}

/// Combines the samples of all nodes in the hour through `through_ms`. Their times must be
/// multiples of [`STEP_MS`], as from [`nearest_step_ms`]: a sample between two steps is ignored.
pub fn series(samples: &[MetricSample], through_ms: i64) -> GetMetricHistoryResponse {
    let mut by_time: BTreeMap<i64, Vec<&[u64]>> = BTreeMap::new();
    for sample in samples {
        if (through_ms - AGE_MS_MAX + 1..=through_ms).contains(&sample.at_ms) {
            let nodes = by_time.entry(sample.at_ms).or_default();
            nodes.push(&sample.values);
        }
    }

    // One point for each step, with the samples of all nodes. Without samples the range is empty.
    let first_at_ms = by_time.keys().next().copied().unwrap_or(0);
    let last_at_ms = by_time.keys().next_back().copied().unwrap_or(-1);
    let times = (first_at_ms..=last_at_ms).step_by(STEP_MS as usize);
    let points: Vec<Vec<&[u64]>> = times
        .map(|at_ms| by_time.remove(&at_ms).unwrap_or_default())
        .collect();

    // `at` is the first column of the current series in a sample.
    let (mut series, mut at) = (Vec::new(), 0);
    for (name, kind) in SERIES {
        let mut add = |suffix: &str, value: &dyn Fn(&[&[u64]]) -> f64| {
            series.push(MetricSeries {
                name: format!("{name}{suffix}"),
                values: points.iter().map(|nodes| value(nodes)).collect(),
            });
        };
        match kind {
            Kind::Rate(_) => add("", &|nodes| sum(nodes, at) as f64 / RATE_SCALE),
            Kind::Sum(_) => add("", &|nodes| sum(nodes, at) as f64),
            Kind::Max(_) => add("", &|nodes| max(nodes, at) as f64),
            Kind::Latency(_) => {
                add("_p50_ms", &|nodes| percentile_ms(nodes, at, 0.5));
                add("_p99_ms", &|nodes| percentile_ms(nodes, at, 0.99));
            }
        }
        at += match kind {
            Kind::Latency(_) => BUCKETS,
            _ => 1,
        };
    }

    GetMetricHistoryResponse {
        first_at_ms,
        step_ms: STEP_MS as u32,
        node_counts: points.iter().map(|nodes| nodes.len() as u32).collect(),
        series,
        // Only the caller knows which nodes have not answered.
        unreachable_node_ids: Vec::new(),
    }
}

/// The sample of an older release lacks the last columns, and adds nothing to them.
fn sum(nodes: &[&[u64]], column: usize) -> u64 {
    nodes.iter().filter_map(|values| values.get(column)).sum()
}

fn max(nodes: &[&[u64]], column: usize) -> u64 {
    let values = nodes.iter().filter_map(|values| values.get(column));
    values.copied().max().unwrap_or(0)
}

/// Interpolates within a bucket, as Prometheus does. The result is 0 without any duration.
fn percentile_ms(nodes: &[&[u64]], first_column: usize, share: f64) -> f64 {
    let buckets: [u64; BUCKETS] = std::array::from_fn(|bucket| sum(nodes, first_column + bucket));
    let mut rank = buckets.iter().sum::<u64>() as f64 * share;
    if rank == 0.0 {
        return 0.0;
    }
    let mut lower_us = 0.0_f64;
    for (count, upper_us) in buckets.into_iter().zip(BOUNDS_MICROS) {
        let (count, upper_us) = (count as f64, upper_us as f64);
        if rank <= count {
            return (lower_us + (upper_us - lower_us) * rank / count).round() / 1_000.0;
        }
        rank -= count;
        lower_us = upper_us;
    }
    // The rank is in the last bucket, which has no upper bound. Report its lower bound.
    lower_us / 1_000.0
}

#[cfg(test)]
mod tests {
    use carillon_log::histogram::Histogram;

    use super::*;

    const STEP: Duration = Duration::from_millis(STEP_MS as u64);

    #[test]
    fn history_keeps_one_hour_and_no_future() {
        let (mut history, idle) = (MetricHistory::default(), Totals::default());
        for step in 1..=500 {
            history.record(step * STEP_MS, STEP, &idle, &idle);
        }
        assert_eq!(history.since(0).len(), 360);
        assert_eq!(history.since(498 * STEP_MS).len(), 2);
        history.record(450 * STEP_MS, STEP, &idle, &idle);
        assert_eq!(history.since(449 * STEP_MS).len(), 1);
    }

    #[test]
    fn series_combine_nodes_and_show_gaps() {
        let sample = |step: i64, sends: u64, ack_ms: u64| {
            let acks = Histogram::default();
            acks.observe(Duration::from_millis(ack_ms), sends);
            let now = Totals {
                sends,
                ack_durations: acks.counts(),
                values: MetricValues {
                    webhook_lag_seconds: ack_ms,
                    ..MetricValues::default()
                },
                ..Totals::default()
            };
            let mut history = MetricHistory::default();
            history.record(step * STEP_MS, STEP, &Totals::default(), &now);
            history.since(0).remove(0)
        };
        let samples = [(1, 80, 2), (1, 20, 200), (3, 5, 2), (4, 1, 2)];
        let samples = samples.map(|(step, sends, ack_ms)| sample(step, sends, ack_ms));
        let all = series(&samples, 3 * STEP_MS);
        assert_eq!(all.first_at_ms, STEP_MS);
        assert_eq!(all.node_counts, [2, 0, 1]);
        let of = |name: &str| {
            let found = all.series.iter().find(|series| series.name == name);
            found.expect("a series").values.clone()
        };
        assert_eq!(of("sends_per_s"), [10.0, 0.0, 0.5]);
        assert_eq!(of("webhook_lag_s"), [200.0, 0.0, 2.0]);
        assert_eq!(of("ack_p50_ms"), [1.938, 0.0, 1.75]);
        assert_eq!(of("ack_p99_ms")[0], 242.5);
        assert!(series(&[], STEP_MS).node_counts.is_empty());
    }
}
