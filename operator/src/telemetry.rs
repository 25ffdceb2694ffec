//! HTTP endpoints for metrics and health checks of the operator.
//!
//! The watches and the controller report to one [`Telemetry`]. It also tells the controller when
//! all caches are filled, so that it may start. Readiness does not depend on the leadership.
//! Metrics of resources are computed from the caches at each scrape.
//!
//! The operator is unhealthy if a watch keeps failing for [`STALE_AFTER`] while the API server
//! answers: its caches are outdated, and a restart may help. In an outage of the API server, a
//! restart would only lose the caches.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use carillon_crds::cluster::status::HIBERNATED;
use carillon_metrics::{
    Counter, Family, Gauge, Histogram, Registry, encode, exponential_buckets, metrics,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::caches::Caches;
use crate::lease::Leadership;
use crate::queue::key;

/// A watch counts as stale if it fails for longer than this while the API server answers.
pub const STALE_AFTER: Duration = Duration::from_secs(600);
/// A watch counts as recovered after this time without an error: that of a quiet kind has no event
/// to show it. A failing watch tries again about once a minute.
const RECOVERED_AFTER: Duration = Duration::from_secs(180);

metrics! {
    struct Metrics {
        reconciles: Family<Counter> = ("reconciles", "Reconciliations by outcome", ["outcome"]);
        // From 10 ms to 40 s.
        reconcile_duration: Histogram = ("reconcile_duration_seconds",
            "Duration of reconciliations, in seconds", exponential_buckets(0.01, 2.0, 13));
        clusters: Gauge = ("clusters", "ImClusters managed by this operator");
        not_ready: Family<Gauge, 3> = ("cluster_not_ready",
            "1 for each ImCluster that is not Ready, by reason",
            ["cluster_namespace", "cluster", "reason"]);
        hibernated: Family<Gauge, 2> = ("cluster_hibernated",
            "1 for each ImCluster whose Pods are stopping or stopped for a hibernation",
            ["cluster_namespace", "cluster"]);
        last_backup: Family<Gauge, 2> = ("backup_last_success_timestamp_seconds",
            "Point in time of the newest complete ImBackup of each cluster, in Unix seconds",
            ["cluster_namespace", "cluster"]);
        recoverable_since: Family<Gauge, 2> = ("recoverable_since_timestamp_seconds",
            "Earliest point in time that can be restored for each cluster, in Unix seconds",
            ["cluster_namespace", "cluster"]);
        schedule_not_ready: Family<Gauge, 3> = ("backup_schedule_not_ready",
            "1 for each ImBackupSchedule that is not Ready, by reason",
            ["cluster_namespace", "schedule", "reason"]);
        leader: Gauge = ("leader", "1 while this operator is the leader, else 0");
        watch_failures: Family<Counter> = ("watch_failures",
            "Watch errors, by kind of object", ["kind"]);
    }
}

impl Metrics {
    /// Rebuilds the metrics of resources from the caches, so that deleted resources disappear from them.
    fn read_resources(&self, caches: &Caches) {
        self.not_ready.clear();
        self.hibernated.clear();
        self.last_backup.clear();
        self.recoverable_since.clear();
        self.schedule_not_ready.clear();
        self.clusters
            .set(i64::try_from(caches.clusters.len()).unwrap_or(i64::MAX));

        for found in caches.clusters.state() {
            let (namespace, cluster) = key(&*found);
            let name = || [namespace.clone(), cluster.clone()];
            // `found.0` is an error if the object does not parse. The cache keeps it nevertheless.
            let status = found.0.as_ref().map(|cluster| cluster.status.as_ref());
            if let Some(backups) = status
                .ok()
                .flatten()
                .and_then(|status| status.backups.as_ref())
            {
                let since_s = backups.recoverable_since.0.as_second();
                self.recoverable_since.with(name()).set(since_s);
                if let Some(last) = &backups.last_success_time {
                    self.last_backup.with(name()).set(last.0.as_second());
                }
            }
            let known = status.ok().flatten();
            if known.is_some_and(|status| is_hibernated(&status.conditions)) {
                self.hibernated.with(name()).set(1);
            }
            let reason = match status {
                Ok(status) => status.and_then(|status| not_ready_reason(&status.conditions)),
                Err(_) => Some("Unreadable".to_owned()),
            };
            if let Some(reason) = reason {
                self.not_ready.with([namespace, cluster, reason]).set(1);
            }
        }

        for found in caches.schedules.state() {
            let status = found
                .0
                .as_ref()
                .ok()
                .and_then(|object| object.status.as_ref());
            if let Some(reason) = status.and_then(|status| not_ready_reason(&status.conditions)) {
                let (namespace, schedule) = key(&*found);
                self.schedule_not_ready
                    .with([namespace, schedule, reason])
                    .set(1);
            }
        }
    }
}

pub struct Telemetry {
    registry: Registry,
    metrics: Metrics,
    /// The source of the metrics of resources. A scrape holds the lock while it fills and reads them.
    caches: OnceLock<Mutex<Caches>>,
    leadership: Leadership,
    watches: Mutex<BTreeMap<&'static str, WatchState>>,
}

#[derive(Default)]
struct WatchState {
    synced: bool,
    /// The times of the first and the last error of a series.
    errors: Option<(Instant, Instant)>,
}

impl WatchState {
    fn failing_since(&self, now: Instant) -> Option<Instant> {
        let (first, last) = self.errors?;
        (now - last < RECOVERED_AFTER).then_some(first)
    }

    fn fails(&mut self, now: Instant) {
        self.errors = Some((self.failing_since(now).unwrap_or(now), now));
    }

    fn is_stale(&self, connected_since: Option<Instant>, now: Instant) -> bool {
        let both = self.failing_since(now).zip(connected_since);
        both.is_some_and(|(failing, connected)| now - failing.max(connected) > STALE_AFTER)
    }
}

impl Telemetry {
    pub fn new(leadership: Leadership) -> Arc<Telemetry> {
        let mut registry = Registry::with_prefix("carillon_operator");
        Arc::new(Telemetry {
            metrics: Metrics::register(&mut registry),
            registry,
            caches: OnceLock::new(),
            leadership,
            watches: Mutex::default(),
        })
    }

    pub fn reconciled(&self, is_success: bool, took: Duration) {
        let outcome = if is_success { "ok" } else { "error" };
        self.metrics.reconciles.with([outcome]).inc();
        self.metrics.reconcile_duration.observe(took.as_secs_f64());
    }

    /// Exports the state of the resources in these caches.
    pub fn export(&self, caches: Caches) {
        self.caches.get_or_init(|| Mutex::new(caches));
    }

    fn watch(&self, kind: &'static str, change: impl FnOnce(&mut WatchState)) {
        let mut watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        change(watches.entry(kind).or_default());
    }

    /// Registers a watch. The operator is not ready until that has filled its cache.
    pub fn watch_begins(&self, kind: &'static str) {
        self.watch(kind, |_| ());
    }

    /// Records that a watch has updated its cache. `synced` says that it has completed a list, which
    /// stays true.
    pub fn watch_works(&self, kind: &'static str, synced: bool) {
        self.watch(kind, |state| {
            state.synced |= synced;
            state.errors = None;
        });
    }

    /// Counts a failure of an optional watch.
    pub fn count_watch_failure(&self, kind: &'static str) {
        self.metrics.watch_failures.with([kind]).inc();
    }

    /// Records a failure of a watch that fills a cache. If it lasts, the operator becomes unhealthy.
    pub fn watch_fails(&self, kind: &'static str) {
        self.count_watch_failure(kind);
        self.watch(kind, |state| state.fails(Instant::now()));
    }

    /// Whether all caches are filled. It is also true before the first watch is registered, so the
    /// controller registers all watches before it asks.
    pub fn synced(&self) -> bool {
        let watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        watches.values().all(|state| state.synced)
    }

    fn stale(&self) -> Vec<&'static str> {
        let watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        let (connected_since, now) = (self.leadership.connected_since(), Instant::now());
        let stale = watches
            .iter()
            .filter(|(_, state)| state.is_stale(connected_since, now));
        stale.map(|(kind, _)| *kind).collect()
    }
}

/// Available has this reason while the Pods stop, too. The condition Hibernated is true only
/// afterwards.
fn is_hibernated(conditions: &[Condition]) -> bool {
    let mut all = conditions.iter();
    all.any(|condition| condition.type_ == "Available" && condition.reason == HIBERNATED)
}

fn not_ready_reason(conditions: &[Condition]) -> Option<String> {
    let mut all = conditions.iter();
    let ready = all.find(|condition| condition.type_ == "Ready" && condition.status != "True");
    ready.map(|condition| condition.reason.clone())
}

pub fn router(telemetry: Arc<Telemetry>) -> Router {
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(telemetry)
}

async fn healthz(State(telemetry): State<Arc<Telemetry>>) -> (StatusCode, String) {
    let stale = telemetry.stale();
    if stale.is_empty() {
        (StatusCode::OK, "ok\n".to_owned())
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("failed watches: {}\n", stale.join(", ")),
        )
    }
}

async fn readyz(State(telemetry): State<Arc<Telemetry>>) -> (StatusCode, &'static str) {
    if telemetry.synced() {
        (StatusCode::OK, "ok\n")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "caches are not filled yet\n",
        )
    }
}

async fn metrics(State(telemetry): State<Arc<Telemetry>>) -> (StatusCode, String) {
    telemetry
        .metrics
        .leader
        .set(i64::from(telemetry.leadership.leads()));
    let caches = telemetry.caches.get();
    let caches = caches.map(|caches| caches.lock().unwrap_or_else(|held| held.into_inner()));
    if let Some(caches) = &caches {
        telemetry.metrics.read_resources(caches);
    }
    let mut text = String::new();
    match encode(&mut text, &telemetry.registry) {
        Ok(()) => (StatusCode::OK, text),
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_is_stale_only_if_it_keeps_failing_while_the_api_server_answers() {
        let start = Instant::now();
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let mut watch = WatchState::default();

        // Single errors of a quiet kind.
        watch.fails(at(0));
        assert!(!watch.is_stale(Some(start), at(11)));
        watch.fails(at(20));
        assert!(!watch.is_stale(Some(start), at(20)));

        (21..=60).for_each(|minute| watch.fails(at(minute)));
        assert!(watch.is_stale(Some(start), at(60)));
        // During an outage of the API server, and just after it.
        assert!(!watch.is_stale(None, at(60)));
        assert!(!watch.is_stale(Some(at(59)), at(60)));
    }
}
