//! Metrics of this node, in the Prometheus text format under `/metrics`.
//!
//! Each metric is registered once, here or by the module that counts it. Values that another
//! module already has are copied from [`MetricValues`] for each scrape.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use carillon_log::histogram::{self, BOUNDS_MICROS, HistogramCounts};
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Registry, Unit};

/// A histogram of durations, exported in seconds. Unlike [`Histogram`], it takes no lock. Clones
/// share their counts.
#[derive(Debug, Clone, Default)]
pub struct DurationHistogram(Arc<histogram::Histogram>);

impl DurationHistogram {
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

/// Counters of the shards' work, shared by all replicas.
pub struct NodeMetrics {
    entries_proposed: Counter,
    commands_per_entry: Histogram,
    commit_duration: DurationHistogram,
}

impl NodeMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Arc<Self> {
        let metrics = Self {
            entries_proposed: Counter::default(),
            commands_per_entry: Histogram::new(exponential_buckets(1.0, 2.0, 14)),
            commit_duration: DurationHistogram::default(),
        };
        registry.register(
            "entries_proposed",
            "Raft log entries proposed by leaders on this node",
            metrics.entries_proposed.clone(),
        );
        registry.register(
            "commands_per_entry",
            "Commands per Raft log entry",
            metrics.commands_per_entry.clone(),
        );
        registry.register_with_unit(
            "commit_duration",
            "Time from the proposal of a Raft log entry until its leader has applied it, in seconds",
            Unit::Seconds,
            metrics.commit_duration.clone(),
        );
        Arc::new(metrics)
    }

    /// Entries that leaders here proposed.
    pub fn entries_proposed(&self) -> u64 {
        self.entries_proposed.get()
    }

    /// Counts an entry that a leader here proposed, and its number of commands.
    pub fn entry_proposed(&self, commands: usize) {
        self.entries_proposed.inc();
        self.commands_per_entry.observe(commands as f64);
    }

    /// Records how long after its proposal a leader here applied an entry.
    pub fn entry_applied(&self, after: Duration) {
        self.commit_duration.observe(after, 1);
    }
}

/// The results of the scrub.
#[derive(Clone, Default)]
pub struct ScrubMetrics {
    finished: Gauge,
    damaged: Gauge,
}

impl ScrubMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "scrub_finished_timestamp",
            "End of the last scrub of this process that found no damage; 0 before the first",
            Unit::Seconds,
            metrics.finished.clone(),
        );
        registry.register(
            "data_damaged",
            "1 while the node has damaged data, and waits until other nodes can rebuild it, else 0",
            metrics.damaged.clone(),
        );
        metrics
    }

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

/// A port of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Port {
    /// `client`, `peer`, `admin` or `http`.
    port: &'static str,
}

/// Counters of rejected, idle and failed connections, by port.
pub struct ConnectionMetrics {
    connections_refused: Family<Port, Counter>,
    connections_evicted: Family<Port, Counter>,
    idle_closed: Family<Port, Counter>,
    paused: Family<Port, Counter>,
    handshakes_failed: Family<Port, Counter>,
}

/// The connection counters of one port.
#[derive(Clone)]
pub struct PortMetrics {
    connections_refused: Counter,
    connections_evicted: Counter,
    idle_closed: Counter,
    paused: Counter,
    handshakes_failed: Counter,
}

impl ConnectionMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Arc<Self> {
        let metrics = Self {
            connections_refused: Family::default(),
            connections_evicted: Family::default(),
            idle_closed: Family::default(),
            paused: Family::default(),
            handshakes_failed: Family::default(),
        };
        registry.register(
            "connections_refused",
            "Connections closed at once because the connection limit was reached",
            metrics.connections_refused.clone(),
        );
        registry.register(
            "connections_evicted",
            "Anonymous and idle connections closed in favor of new ones",
            metrics.connections_evicted.clone(),
        );
        registry.register(
            "connections_idle_closed",
            "Connections closed because the client was idle, or too slow to send or read",
            metrics.idle_closed.clone(),
        );
        registry.register(
            "connection_pauses",
            "Pauses in reading a connection that sent too many frames or rejected calls",
            metrics.paused.clone(),
        );
        registry.register(
            "handshakes_failed",
            "TLS handshakes that failed",
            metrics.handshakes_failed.clone(),
        );
        Arc::new(metrics)
    }

    /// Returns the counters of one port.
    pub fn of(&self, port: &'static str) -> PortMetrics {
        let port = Port { port };
        PortMetrics {
            connections_refused: self.connections_refused.get_or_create(&port).clone(),
            connections_evicted: self.connections_evicted.get_or_create(&port).clone(),
            idle_closed: self.idle_closed.get_or_create(&port).clone(),
            paused: self.paused.get_or_create(&port).clone(),
            handshakes_failed: self.handshakes_failed.get_or_create(&port).clone(),
        }
    }
}

impl PortMetrics {
    /// Counts a refused connection. Returns the new total.
    pub fn connection_refused(&self) -> u64 {
        self.connections_refused.inc() + 1
    }

    /// Counts an evicted connection. Returns the new total.
    pub fn connection_evicted(&self) -> u64 {
        self.connections_evicted.inc() + 1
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

/// Values that [`MetricsPage::render`] copies into their metrics.
#[derive(Debug, Clone, Copy, Default)]
pub struct MetricValues {
    /// Replicas on this node.
    pub replicas: u64,
    /// Shards whose leader is on this node.
    pub leaders: u64,
    /// When the first of the node's certificates expires, in seconds since 1970; 0 without
    /// certificates.
    pub certificate_expiry_s: i64,
    /// Reloads of certificates or keys that failed, since the start.
    pub credential_reload_failures: u64,
    /// Nodes that this node has a link to, itself included.
    pub nodes_reachable: u64,
    /// Client operations in flight on this node.
    pub operations_in_flight: u64,
    /// Messages that leaders here have stored, but not yet delivered to all inboxes.
    pub deliveries_pending: u64,
    /// Age of the oldest event that the application backend has not accepted, in seconds.
    pub webhook_lag_seconds: u64,
    /// Time for which the oldest due notification has waited for this node, in seconds.
    pub notifications_lag_seconds: u64,
    /// Lag of the slowest replica of all shards whose leader is here, in log entries.
    pub replication_lag_entries_max: u64,
    /// Append streams opened to other replicas since the start.
    pub append_streams: u64,
    /// Frames sent to other nodes since the start.
    pub link_frames: u64,
    /// Packets sent to other nodes since the start.
    pub link_packets: u64,
    /// Size of the Raft log on disk, in bytes.
    pub raft_log_bytes: u64,
    /// Durations of the fsyncs of the Raft log since the start.
    pub log_fsyncs: HistogramCounts,
    /// Approximate size of the state on disk, in bytes.
    pub state_bytes: u64,
    /// State in memory that is not flushed yet, in bytes.
    pub memtable_bytes: u64,
    /// State files in level 0, which wait for their first compaction.
    pub level0_files: u64,
    /// Approximate number of bytes that compactions still have to rewrite.
    pub compaction_pending_bytes: u64,
    /// Batches of log entries whose apply waited for a write stall, since the start.
    pub apply_stalls: u64,
    /// Rate to which state writes are slowed down, in bytes per second; 0 without a limit.
    pub delayed_write_bytes_per_second: u64,
    /// 1 while state writes wait for flushes or compactions.
    pub writes_stopped: u64,
    /// Shards without a leader, as far as this node knows.
    pub shards_without_leader: u64,
    /// Size of the disk, in bytes.
    pub disk_bytes: u64,
    /// Free space on the disk, in bytes.
    pub disk_free_bytes: u64,
    /// Size of the warm disk, in bytes; 0 without one.
    pub warm_disk_bytes: u64,
    /// Free space on the warm disk, in bytes.
    pub warm_disk_free_bytes: u64,
    /// 1 while the node rejects commands because of low disk space.
    pub disk_pressure: u64,
}

type Read = fn(&MetricValues) -> u64;

/// The text of `/metrics`: a registry, and the metrics that are copied from [`MetricValues`].
pub struct MetricsPage {
    registry: Registry,
    gauges: Vec<(Gauge<u64, AtomicU64>, Read)>,
    counters: Vec<(Counter, Read)>,
    log_fsync_duration: DurationHistogram,
}

impl MetricsPage {
    /// Adds the metrics for [`MetricValues`] to a registry.
    pub fn new(mut registry: Registry) -> Self {
        let gauges = register_gauges(&mut registry);
        let counters = register_counters(&mut registry);
        let log_fsync_duration = DurationHistogram::default();
        registry.register_with_unit(
            "log_fsync_duration",
            "Duration of an fsync of the Raft log, in seconds",
            Unit::Seconds,
            log_fsync_duration.clone(),
        );
        Self {
            registry,
            gauges,
            counters,
            log_fsync_duration,
        }
    }

    /// Renders all metrics, with these values.
    pub fn render(&self, values: &MetricValues) -> Result<String, std::fmt::Error> {
        for (gauge, read) in &self.gauges {
            gauge.set(read(values));
        }
        for (counter, read) in &self.counters {
            counter.inner().store(read(values), Ordering::Relaxed);
        }
        self.log_fsync_duration.0.advance_to(&values.log_fsyncs);
        let mut text = String::new();
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

fn register_gauges(registry: &mut Registry) -> Vec<(Gauge<u64, AtomicU64>, Read)> {
    let described: [(&str, &str, Option<Unit>, Read); 22] = [
        ("replicas", "Replicas on this node", None, |o| o.replicas),
        (
            "shard_leaders",
            "Shards whose leader is on this node",
            None,
            |o| o.leaders,
        ),
        (
            "nodes_reachable",
            "Nodes that this node can reach, itself included",
            None,
            |o| o.nodes_reachable,
        ),
        (
            "operations_in_flight",
            "Client operations in flight on this node",
            None,
            |o| o.operations_in_flight,
        ),
        (
            "deliveries_pending",
            "Messages stored by leaders on this node, but not yet in all inboxes",
            None,
            |o| o.deliveries_pending,
        ),
        (
            "webhook_lag",
            "Age of the oldest event that the application backend has not accepted, in seconds",
            Some(Unit::Seconds),
            |o| o.webhook_lag_seconds,
        ),
        (
            "notifications_lag",
            "Time for which the oldest due notification has waited for this node, in seconds",
            Some(Unit::Seconds),
            |o| o.notifications_lag_seconds,
        ),
        (
            "replication_lag_entries_max",
            "Lag of the slowest replica of the shards whose leader is on this node, in log entries",
            None,
            |o| o.replication_lag_entries_max,
        ),
        (
            "raft_log",
            "Size of the Raft log on disk, in bytes",
            Some(Unit::Bytes),
            |o| o.raft_log_bytes,
        ),
        (
            "state",
            "Approximate size of the state on disk, in bytes",
            Some(Unit::Bytes),
            |o| o.state_bytes,
        ),
        (
            "memtable",
            "State in memory that is not flushed yet, in bytes",
            Some(Unit::Bytes),
            |o| o.memtable_bytes,
        ),
        (
            "state_level0_files",
            "State files in level 0, which wait for their first compaction",
            None,
            |o| o.level0_files,
        ),
        (
            "state_compaction_pending",
            "Approximate amount of state that compactions still have to rewrite, in bytes",
            Some(Unit::Bytes),
            |o| o.compaction_pending_bytes,
        ),
        (
            "state_delayed_write_bytes_per_second",
            "Rate to which state writes are slowed down, in bytes per second; 0 without a limit",
            None,
            |o| o.delayed_write_bytes_per_second,
        ),
        (
            "state_writes_stopped",
            "1 while state writes wait for flushes or compactions, else 0",
            None,
            |o| o.writes_stopped,
        ),
        (
            "shards_without_leader",
            "Shards without a leader, as far as this node knows",
            None,
            |o| o.shards_without_leader,
        ),
        (
            "disk",
            "Size of the disk, in bytes",
            Some(Unit::Bytes),
            |o| o.disk_bytes,
        ),
        (
            "disk_free",
            "Free space on the disk, in bytes",
            Some(Unit::Bytes),
            |o| o.disk_free_bytes,
        ),
        (
            "warm_disk",
            "Size of the warm disk, in bytes; 0 without one",
            Some(Unit::Bytes),
            |o| o.warm_disk_bytes,
        ),
        (
            "warm_disk_free",
            "Free space on the warm disk, in bytes",
            Some(Unit::Bytes),
            |o| o.warm_disk_free_bytes,
        ),
        (
            "disk_pressure",
            "1 while the node rejects commands because of low disk space, else 0",
            None,
            |o| o.disk_pressure,
        ),
        (
            "certificate_expiry_timestamp",
            "Expiry time of the node's first certificate to expire, in seconds since 1970; 0 without certificates",
            Some(Unit::Seconds),
            |o| u64::try_from(o.certificate_expiry_s).unwrap_or(0),
        ),
    ];
    let mut gauges = Vec::with_capacity(described.len());
    for (name, help, unit, read) in described {
        let gauge = Gauge::<u64, AtomicU64>::default();
        match unit {
            Some(unit) => registry.register_with_unit(name, help, unit, gauge.clone()),
            None => registry.register(name, help, gauge.clone()),
        }
        gauges.push((gauge, read));
    }
    gauges
}

/// Registers totals that their owners count. The encoder appends `_total` to the names.
fn register_counters(registry: &mut Registry) -> Vec<(Counter, Read)> {
    let described: [(&str, &str, Read); 5] = [
        ("link_frames", "Frames sent to other nodes", |o| {
            o.link_frames
        }),
        (
            "link_packets",
            "Packets sent to other nodes, each with one or more frames",
            |o| o.link_packets,
        ),
        (
            "append_streams",
            "Append streams opened to other replicas, including heartbeats and retries",
            |o| o.append_streams,
        ),
        (
            "apply_stalls",
            "Batches of log entries whose apply waited for a write stall to end",
            |o| o.apply_stalls,
        ),
        (
            "credential_reload_failures",
            "Reloads of certificates or keys that failed",
            |o| o.credential_reload_failures,
        ),
    ];
    let mut counters = Vec::with_capacity(described.len());
    for (name, help, read) in described {
        let counter = Counter::default();
        registry.register(name, help, counter.clone());
        counters.push((counter, read));
    }
    counters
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
        let page = MetricsPage::new(registry);
        let text = page
            .render(&MetricValues {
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
            })
            .expect("text");
        for line in [
            "carillon_shard_leaders 5",
            "carillon_raft_log_bytes 7",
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
