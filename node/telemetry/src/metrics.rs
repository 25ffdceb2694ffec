//! Metrics of this node, in the Prometheus text format under `/metrics`.
//!
//! Each metric has one row in a table, here or by the module that counts it. Values that another
//! module already has are copied from [`MetricValues`] for each scrape.
//!
//! A row of `metrics!` is `field: Type = (name, help, labels or buckets)`. The macro declares the
//! struct, and a function `register` that creates it in a registry.

use std::sync::Arc;
use std::time::Duration;

use carillon_log::histogram::{self, BOUNDS_MICROS, HistogramCounts};
use carillon_metrics::{Counter, Family, Gauge, Histogram, Registry, exponential_buckets, metrics};
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};

/// A histogram of durations, exported in seconds. Unlike [`Histogram`], it takes no lock. Clones
/// share their counts.
#[derive(Debug, Clone, Default)]
pub struct DurationHistogram(Arc<histogram::Histogram>);

impl DurationHistogram {
    fn new(counts: HistogramCounts) -> Self {
        Self(Arc::new(counts.into()))
    }

    /// Counts `events` that each took `duration`.
    pub fn observe(&self, duration: Duration, events: u64) {
        self.0.observe(duration, events);
    }

    /// The counts since the start.
    pub fn counts(&self) -> HistogramCounts {
        self.0.counts()
    }
}

impl TypedMetric for DurationHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for DurationHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let counts = self.0.counts();
        let bounds = BOUNDS_MICROS.into_iter().map(seconds);
        let buckets: Vec<(f64, u64)> = bounds.chain([f64::INFINITY]).zip(counts.buckets).collect();
        let sum = seconds(counts.sum_micros);
        encoder.encode_histogram::<NoLabelSet>(sum, counts.count(), &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

metrics! {
    /// Counters of the shards' work, shared by all replicas.
    pub struct NodeMetrics {
        entries_proposed: Counter = ("entries_proposed",
            "Raft log entries proposed by leaders on this node");
        commands_per_entry: Histogram = ("commands_per_entry",
            "Commands per Raft log entry", exponential_buckets(1.0, 2.0, 14));
        commit_duration: DurationHistogram = ("commit_duration_seconds",
            "Time from the proposal of a Raft log entry until its leader has applied it, in seconds");
        leader_changes: Counter = ("leader_changes",
            "Terms in which a replica on this node became the leader, by election or transfer");
        commands_skipped: Counter = ("commands_skipped",
            "Resent commands that a replica on this node did not apply a second time");
        deliveries_buffered: Counter = ("deliveries_buffered",
            "Deliveries of one message to one user that a leader on this node buffered, as no device waited");
    }
}

impl NodeMetrics {
    /// Entries that leaders here proposed.
    pub fn entries_proposed(&self) -> u64 {
        self.entries_proposed.get()
    }

    /// Counts deliveries that have entered a delivery buffer.
    pub fn deliveries_buffered(&self, deliveries: usize) {
        self.deliveries_buffered.inc_by(deliveries as u64);
    }

    /// Counts an entry that a leader here proposed, and its number of commands.
    pub fn entry_proposed(&self, commands: usize) {
        self.entries_proposed.inc();
        self.commands_per_entry.observe(commands as f64);
    }

    /// Counts a term in which a replica here became the leader.
    pub fn became_leader(&self) {
        self.leader_changes.inc();
    }

    /// Counts a resent command that a replica here has skipped.
    pub fn command_skipped(&self) {
        self.commands_skipped.inc();
    }

    /// Records how long after its proposal a leader here applied an entry.
    pub fn entry_applied(&self, after: Duration) {
        self.commit_duration.observe(after, 1);
    }
}

metrics! {
    /// The results of the scrub, a slow pass that reads the node's data to find damage.
    pub struct ScrubMetrics {
        finished: Gauge = ("scrub_finished_timestamp_seconds",
            "End of the last scrub of this process that found no damage; 0 before the first");
        damaged: Gauge = ("data_damaged",
            "1 while the node has damaged data, and waits until other nodes can rebuild it, else 0");
    }
}

impl ScrubMetrics {
    /// Records a scrub without damage that ended at this time, in seconds since 1970.
    pub fn finished(&self, at_s: i64) {
        self.finished.set(at_s);
        self.damaged.set(0);
    }

    /// Records that a scrub has found damage.
    pub fn found_damage(&self) {
        self.damaged.set(1);
    }
}

metrics! {
    /// Counters of rejected, idle and failed connections, by port.
    pub struct ConnectionMetrics {
        connections_refused: Family<Counter> = ("connections_refused",
            "Connections closed at once because the connection limit was reached", ["port"]);
        evicted: Family<Counter> = ("connections_evicted",
            "Anonymous and idle connections closed in favor of new ones", ["port"]);
        idle_closed: Family<Counter> = ("connections_idle_closed",
            "Connections closed because the client was idle, or too slow to send or read",
            ["port"]);
        paused: Family<Counter> = ("connection_pauses",
            "Pauses in reading a connection that sent too many frames or rejected calls", ["port"]);
        handshakes_failed: Family<Counter> = ("handshakes_failed",
            "TLS handshakes that failed", ["port"]);
    }
}

/// The connection counters of one port. Methods return the new total so that callers can log only
/// some events, for example at each power of two.
#[derive(Clone)]
pub struct PortMetrics {
    connections_refused: Counter,
    evicted: Counter,
    idle_closed: Counter,
    paused: Counter,
    handshakes_failed: Counter,
}

impl ConnectionMetrics {
    /// Returns the counters of one port.
    pub fn of(&self, port: &'static str) -> PortMetrics {
        PortMetrics {
            connections_refused: self.connections_refused.with([port]),
            evicted: self.evicted.with([port]),
            idle_closed: self.idle_closed.with([port]),
            paused: self.paused.with([port]),
            handshakes_failed: self.handshakes_failed.with([port]),
        }
    }
}

impl PortMetrics {
    /// Counts a refused connection. Returns the new total.
    pub fn connection_refused(&self) -> u64 {
        // `inc` returns the value before the increase.
        self.connections_refused.inc() + 1
    }

    /// Counts an evicted connection. Returns the new total.
    pub fn connection_evicted(&self) -> u64 {
        self.evicted.inc() + 1
    }

    /// Counts a pause of a connection without read credit. Returns the new total.
    pub fn connection_paused(&self) -> u64 {
        self.paused.inc() + 1
    }

    /// Counts a failed TLS handshake. Returns the new total.
    pub fn handshake_failed(&self) -> u64 {
        self.handshakes_failed.inc() + 1
    }

    /// Counts a connection that the idle timeout closed.
    pub fn idle_closed(&self) {
        self.idle_closed.inc();
    }
}

/// Declares [`MetricValues`]. The rows are as in [`metrics!`], but the fields are plain values.
macro_rules! metric_values {
    ($($field:ident: $type:ty as $metric:ident = ($name:literal, $help:literal);)+) => {
        /// The values that the node collects from its parts for each scrape.
        #[derive(Debug, Clone, Copy, Default)]
        pub struct MetricValues {
            $(#[doc = $help] pub $field: $type,)+
        }

        impl MetricValues {
            /// Renders the text of `/metrics`: the metrics of a registry, and these values.
            pub fn render(&self, registered: &Registry) -> Result<String, std::fmt::Error> {
                let mut own = registry();
                $(carillon_metrics::register(&mut own, ($name, $help), $metric::new(self.$field));)+
                let mut text = String::new();
                // Only `encode` writes the final `# EOF`, so it must come last.
                encode_registry(&mut text, registered)?;
                encode(&mut text, &own)?;
                Ok(text)
            }
        }
    };
}

metric_values! {
    replicas: u64 as ConstGauge = ("replicas", "Replicas on this node");
    leaders: u64 as ConstGauge = ("shard_leaders", "Shards whose leader is on this node");
    nodes_reachable: u64 as ConstGauge = ("nodes_reachable",
        "Nodes that this node can reach, itself included");
    operations_in_flight: u64 as ConstGauge = ("operations_in_flight",
        "Client operations in flight on this node");
    deliveries_pending: u64 as ConstGauge = ("deliveries_pending",
        "Messages stored by leaders on this node, but not yet in all inboxes or their delivery buffers");
    deliveries_in_buffers: u64 as ConstGauge = ("deliveries_in_buffers",
        "Messages stored by leaders on this node that may still be in a delivery buffer");
    webhook_lag_seconds: u64 as ConstGauge = ("webhook_lag_seconds",
        "Age of the oldest event that the application backend has not accepted, in seconds");
    notifications_lag_seconds: u64 as ConstGauge = ("notifications_lag_seconds",
        "Time for which the oldest due notification has waited for this node, in seconds");
    replication_lag_entries_max: u64 as ConstGauge = ("replication_lag_entries_max",
        "Lag of the slowest replica of the shards whose leader is on this node, in log entries");
    raft_log_bytes: u64 as ConstGauge = ("raft_log_bytes",
        "Size of the Raft log on disk, in bytes");
    state_bytes: u64 as ConstGauge = ("state_bytes",
        "Approximate size of the state on disk, in bytes");
    memtable_bytes: u64 as ConstGauge = ("memtable_bytes",
        "State in memory that is not flushed yet, in bytes");
    level0_files: u64 as ConstGauge = ("state_level0_files",
        "State files in level 0, which wait for their first compaction");
    compaction_pending_bytes: u64 as ConstGauge = ("state_compaction_pending_bytes",
        "Approximate amount of state that compactions still have to rewrite, in bytes");
    delayed_write_bytes_per_second: u64 as ConstGauge = ("state_delayed_write_bytes_per_second",
        "Rate to which state writes are slowed down, in bytes per second; 0 without a limit");
    writes_stopped: u64 as ConstGauge = ("state_writes_stopped",
        "1 while state writes wait for flushes or compactions, else 0");
    shards_without_leader: u64 as ConstGauge = ("shards_without_leader",
        "Shards without a leader, as far as this node knows");
    disk_bytes: u64 as ConstGauge = ("disk_bytes", "Size of the disk, in bytes");
    disk_free_bytes: u64 as ConstGauge = ("disk_free_bytes",
        "Free space on the disk, in bytes");
    warm_disk_bytes: u64 as ConstGauge = ("warm_disk_bytes",
        "Size of the warm disk, in bytes; 0 without one");
    warm_disk_free_bytes: u64 as ConstGauge = ("warm_disk_free_bytes",
        "Free space on the warm disk, in bytes");
    disk_pressure: u64 as ConstGauge = ("disk_pressure",
        "1 while the node rejects commands because of low disk space, else 0");
    certificate_expiry_s: i64 as ConstGauge = ("certificate_expiry_timestamp_seconds",
        "Expiry time of the node's first certificate to expire, in seconds since 1970; 0 without certificates");
    link_frames: u64 as ConstCounter = ("link_frames", "Frames sent to other nodes");
    link_packets: u64 as ConstCounter = ("link_packets",
        "Packets sent to other nodes, each with one or more frames");
    append_streams: u64 as ConstCounter = ("append_streams",
        "Append streams opened to other replicas, including heartbeats and retries");
    apply_stalls: u64 as ConstCounter = ("apply_stalls",
        "Batches of log entries whose apply waited for a write stall to end");
    credential_reload_failures: u64 as ConstCounter = ("credential_reload_failures",
        "Reloads of certificates or keys that failed");
    log_fsyncs: HistogramCounts as DurationHistogram = ("log_fsync_duration_seconds",
        "Duration of an fsync of the Raft log, in seconds");
}

/// A registry whose metrics begin with `carillon_`.
pub fn registry() -> Registry {
    Registry::with_prefix("carillon")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_current_values() {
        let mut registry = registry();
        let metrics = NodeMetrics::register(&mut registry);
        metrics.entry_proposed(3);
        metrics.entry_applied(Duration::from_millis(7));
        let fsyncs = histogram::Histogram::default();
        fsyncs.observe(Duration::from_millis(625), 4);
        let values = MetricValues {
            leaders: 5,
            raft_log_bytes: 7,
            log_fsyncs: fsyncs.counts(),
            level0_files: 11,
            compaction_pending_bytes: 12,
            delayed_write_bytes_per_second: 13,
            writes_stopped: 1,
            shards_without_leader: 2,
            disk_bytes: 15,
            disk_free_bytes: 14,
            disk_pressure: 1,
            ..MetricValues::default()
        };
        let text = values.render(&registry).expect("text");
        assert_eq!(text.split_once("# EOF").map(|(_, rest)| rest), Some("\n"));
        for line in [
            "carillon_shard_leaders 5",
            "carillon_raft_log_bytes 7",
            "# UNIT carillon_raft_log_bytes bytes",
            "carillon_link_frames_total 0",
            "# TYPE carillon_log_fsync_duration_seconds histogram",
            "carillon_log_fsync_duration_seconds_count 4",
            "carillon_log_fsync_duration_seconds_sum 2.5",
            "carillon_log_fsync_duration_seconds_bucket{le=\"0.5\"} 0",
            "carillon_log_fsync_duration_seconds_bucket{le=\"+Inf\"} 4",
            "carillon_commit_duration_seconds_bucket{le=\"0.01\"} 1",
            "carillon_entries_proposed_total 1",
            "carillon_state_level0_files 11",
            "carillon_state_compaction_pending_bytes 12",
            "carillon_state_delayed_write_bytes_per_second 13",
            "carillon_state_writes_stopped 1",
            "carillon_shards_without_leader 2",
            "carillon_disk_bytes 15",
            "carillon_disk_free_bytes 14",
            "carillon_disk_pressure 1",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
