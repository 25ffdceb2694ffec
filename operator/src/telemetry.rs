//! HTTP endpoints for metrics and health checks of the operator.
//!
//! The operator is unhealthy if a watch has failed for [`STALE_AFTER`]: its caches are outdated,
//! and a restart may help.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use carillon_crds::cluster::status::HIBERNATED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::caches::Caches;
use crate::lease::Leadership;
use crate::queue::key;

/// A watch counts as stale if it fails for longer than this.
pub const STALE_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Watch {
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NotReady {
    cluster_namespace: String,
    cluster: String,
    reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClusterName {
    cluster_namespace: String,
    cluster: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ScheduleNotReady {
    cluster_namespace: String,
    schedule: String,
    reason: String,
}

pub struct Telemetry {
    registry: Registry,
    reconciles: Family<Outcome, Counter>,
    reconcile_duration: Histogram,
    clusters: Gauge,
    not_ready: Family<NotReady, Gauge>,
    hibernated: Family<ClusterName, Gauge>,
    last_backup: Family<ClusterName, Gauge>,
    recoverable_since: Family<ClusterName, Gauge>,
    schedule_not_ready: Family<ScheduleNotReady, Gauge>,
    /// The source of the metrics above. A scrape holds the lock while it fills and reads them.
    caches: OnceLock<Mutex<Caches>>,
    leader: Gauge,
    watch_failures: Family<Watch, Counter>,
    leadership: Leadership,
    watches: Mutex<BTreeMap<&'static str, WatchState>>,
}

#[derive(Default)]
struct WatchState {
    synced: bool,
    failing_since: Option<Instant>,
}

impl Telemetry {
    pub fn new(leadership: Leadership) -> Arc<Telemetry> {
        let mut registry = Registry::with_prefix("carillon_operator");
        let reconciles = Family::<Outcome, Counter>::default();
        registry.register(
            "reconciles",
            "Reconciliations by outcome",
            reconciles.clone(),
        );
        // From 10 ms to 40 s.
        let reconcile_duration = Histogram::new(exponential_buckets(0.01, 2.0, 13));
        registry.register(
            "reconcile_duration_seconds",
            "Duration of reconciliations, in seconds",
            reconcile_duration.clone(),
        );
        let clusters = Gauge::default();
        registry.register(
            "clusters",
            "ImClusters managed by this operator",
            clusters.clone(),
        );
        let not_ready = Family::<NotReady, Gauge>::default();
        registry.register(
            "cluster_not_ready",
            "1 for each ImCluster that is not Ready, by reason",
            not_ready.clone(),
        );
        let hibernated = Family::<ClusterName, Gauge>::default();
        registry.register(
            "cluster_hibernated",
            "1 for each ImCluster whose Pods are stopping or stopped for a hibernation",
            hibernated.clone(),
        );
        let last_backup = Family::<ClusterName, Gauge>::default();
        registry.register(
            "backup_last_success_timestamp_seconds",
            "Point in time of the newest complete ImBackup of each cluster, in Unix seconds",
            last_backup.clone(),
        );
        let recoverable_since = Family::<ClusterName, Gauge>::default();
        registry.register(
            "recoverable_since_timestamp_seconds",
            "Earliest point in time that can be restored for each cluster, in Unix seconds",
            recoverable_since.clone(),
        );
        let schedule_not_ready = Family::<ScheduleNotReady, Gauge>::default();
        registry.register(
            "backup_schedule_not_ready",
            "1 for each ImBackupSchedule that is not Ready, by reason",
            schedule_not_ready.clone(),
        );
        let leader = Gauge::default();
        registry.register(
            "leader",
            "1 while this operator is the leader, else 0",
            leader.clone(),
        );
        let watch_failures = Family::<Watch, Counter>::default();
        registry.register(
            "watch_failures",
            "Watch errors, by kind of object",
            watch_failures.clone(),
        );
        Arc::new(Telemetry {
            registry,
            reconciles,
            reconcile_duration,
            clusters,
            not_ready,
            hibernated,
            last_backup,
            recoverable_since,
            schedule_not_ready,
            caches: OnceLock::new(),
            leader,
            watch_failures,
            leadership,
            watches: Mutex::default(),
        })
    }

    pub fn reconciled(&self, well: bool, took: Duration) {
        let outcome = if well { "ok" } else { "error" };
        self.reconciles.get_or_create(&Outcome { outcome }).inc();
        self.reconcile_duration.observe(took.as_secs_f64());
    }

    /// Exports the state of the resources in these caches.
    pub fn export(&self, caches: Caches) {
        self.caches.get_or_init(|| Mutex::new(caches));
    }

    fn read_resources(&self, caches: &Caches) {
        self.not_ready.clear();
        self.hibernated.clear();
        self.last_backup.clear();
        self.recoverable_since.clear();
        self.schedule_not_ready.clear();
        self.clusters
            .set(i64::try_from(caches.clusters.len()).unwrap_or(i64::MAX));
        for found in caches.clusters.state() {
            let (cluster_namespace, cluster) = key(&*found);
            let name = ClusterName {
                cluster_namespace,
                cluster,
            };
            let status = found.0.as_ref().map(|cluster| cluster.status.as_ref());
            if let Some(backups) = status
                .ok()
                .flatten()
                .and_then(|status| status.backups.as_ref())
            {
                let since_s = backups.recoverable_since.0.as_second();
                self.recoverable_since.get_or_create(&name).set(since_s);
                if let Some(last) = &backups.last_success_time {
                    self.last_backup
                        .get_or_create(&name)
                        .set(last.0.as_second());
                }
            }
            let known = status.ok().flatten();
            if known.is_some_and(|status| is_hibernated(&status.conditions)) {
                self.hibernated.get_or_create(&name).set(1);
            }
            let reason = match status {
                Ok(status) => status.and_then(|status| not_ready_reason(&status.conditions)),
                Err(_) => Some("Unreadable".to_owned()),
            };
            if let Some(reason) = reason {
                let ClusterName {
                    cluster_namespace,
                    cluster,
                } = name;
                let labels = NotReady {
                    cluster_namespace,
                    cluster,
                    reason,
                };
                self.not_ready.get_or_create(&labels).set(1);
            }
        }
        for found in caches.schedules.state() {
            let status = found
                .0
                .as_ref()
                .ok()
                .and_then(|object| object.status.as_ref());
            if let Some(reason) = status.and_then(|status| not_ready_reason(&status.conditions)) {
                let (cluster_namespace, schedule) = key(&*found);
                let labels = ScheduleNotReady {
                    cluster_namespace,
                    schedule,
                    reason,
                };
                self.schedule_not_ready.get_or_create(&labels).set(1);
            }
        }
    }

    fn watch(&self, kind: &'static str, change: impl FnOnce(&mut WatchState)) {
        let mut watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        change(watches.entry(kind).or_default());
    }

    pub fn watch_begins(&self, kind: &'static str) {
        self.watch(kind, |_| ());
    }

    pub fn watch_works(&self, kind: &'static str, synced: bool) {
        self.watch(kind, |state| {
            state.synced |= synced;
            state.failing_since = None;
        });
    }

    /// Counts a failure of an optional watch.
    pub fn watch_failure(&self, kind: &'static str) {
        self.watch_failures.get_or_create(&Watch { kind }).inc();
    }

    pub fn watch_fails(&self, kind: &'static str) {
        self.watch_failure(kind);
        self.watch(kind, |state| {
            state.failing_since.get_or_insert_with(Instant::now);
        });
    }

    /// Whether all caches are filled.
    pub fn synced(&self) -> bool {
        let watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        watches.values().all(|state| state.synced)
    }

    fn stale(&self) -> Vec<&'static str> {
        let watches = self.watches.lock().unwrap_or_else(|held| held.into_inner());
        let stale = watches.iter().filter(|(_, state)| {
            state
                .failing_since
                .is_some_and(|since| since.elapsed() > STALE_AFTER)
        });
        stale.map(|(kind, _)| *kind).collect()
    }
}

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
        .leader
        .set(i64::from(telemetry.leadership.leads()));
    let caches = telemetry.caches.get();
    let caches = caches.map(|caches| caches.lock().unwrap_or_else(|held| held.into_inner()));
    if let Some(caches) = &caches {
        telemetry.read_resources(caches);
    }
    let mut text = String::new();
    match encode(&mut text, &telemetry.registry) {
        Ok(()) => (StatusCode::OK, text),
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, String::new()),
    }
}
