//! Connects the watches to the work queues. While this operator is the leader, the queues run the
//! reconciliations that are due.
//!
//! The process starts one [`Controller`]. Each watch fills a cache, and queues the resources that a
//! change concerns. `touch` makes a resource due soon. `add` leaves a queued resource at its time,
//! and so keeps its back-off. The watches also run in an operator that is not the leader, so it can
//! take over at once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use carillon_crds::{ImBackup, ImCluster};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::core::{DeserializeGuard, DynamicObject, PartialObjectMeta};
use kube::runtime::reflector::{Store, store};
use kube::{Api, Client, Resource, ResourceExt};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::backups::{Backups, SCHEDULE_LABEL};
use crate::build::kinds::{Kind, WATCHED};
use crate::caches::{self, Caches, Index, cluster_key};
use crate::cluster::Connect;
use crate::queue::{Key, Limit, key};
use crate::reconcile::{ReconcileError, Reconciler};
use crate::telemetry::Telemetry;
use crate::watches::{self, Watches, all, ours};
use crate::work_queue::{Reconciliation, WorkQueue};
use crate::{apply, placement, references, zones};

/// Timeout of a reconciliation. Its single requests have no timeout.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(90);
/// Number of backups that run at a time, in all clusters together.
/// A soft limit still lets each namespace run one, because a backup may take hours.
const BACKUPS_LIMIT: Limit = Limit::Soft(32);
/// Number of clusters whose backups are compared with their stores at a time.
/// Such a *check* finds complete backups that their store has lost.
const CHECKS_LIMIT: Limit = Limit::Soft(8);
/// Maximum number of schedules, and of Pods without a zone, that are handled at a time.
const SMALL_TASKS_LIMIT: Limit = Limit::Timed(4);
/// Number of Kubernetes nodes in one page of a list. There may be thousands.
const PAGE_HOSTS: u32 = 100;
/// The same for ImShards. They are small, and tenants cannot write them.
const PAGE_SHARDS: u32 = 200;

/// Namespaces whose ImClusters the operator manages.
#[derive(Debug, Clone)]
pub enum Scope {
    All,
    Namespace(String),
}

impl Scope {
    fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<Scope = kube::core::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        match self {
            Scope::All => Api::all(client.clone()),
            Scope::Namespace(namespace) => Api::namespaced(client.clone(), namespace),
        }
    }

    fn of_kind(&self, client: &Client, kind: Kind) -> Api<PartialObjectMeta<DynamicObject>> {
        let resource = apply::resource(kind);
        match self {
            Scope::All => Api::all_with(client.clone(), &resource),
            Scope::Namespace(namespace) => {
                Api::namespaced_with(client.clone(), namespace, &resource)
            }
        }
    }
}

#[derive(Default)]
struct Queues {
    clusters: WorkQueue,
    backups: WorkQueue,
    /// Clusters with complete backups.
    checks: WorkQueue,
    schedules: WorkQueue,
    /// Pods that wait for their zone.
    pods: WorkQueue,
}

impl Queues {
    fn touch_cluster_of<K: Resource>(&self, object: &K) {
        if let Some(cluster) = cluster_key(object) {
            self.clusters.touch(cluster);
        }
    }

    fn pod_changed(&self, pod: &Pod) {
        self.touch_cluster_of(pod);
        if zones::needs_zone_annotation(pod) {
            self.pods.touch(key(pod));
        }
    }

    fn backup_changed(&self, backup: &DeserializeGuard<ImBackup>) {
        let Ok(backup) = &backup.0 else { return };
        let namespace = backup.namespace().unwrap_or_default();
        // The error of an attempt changes the status, and that must not end the back-off.
        let observed = backup
            .status
            .as_ref()
            .and_then(|status| status.observed_generation);
        // So only a spec that the status has not seen yet makes the backup due at once.
        if observed == backup.metadata.generation {
            self.backups.add(key(backup))
        } else {
            self.backups.touch(key(backup))
        }
        if let Some(schedule) = backup.labels().get(SCHEDULE_LABEL) {
            self.schedules.touch((namespace.clone(), schedule.clone()));
        }
        let cluster = (namespace, backup.spec.cluster.clone());
        self.checks.add(cluster.clone());
        self.clusters.touch(cluster);
    }
}

pub struct Controller<C> {
    reconciler: Arc<Reconciler<C>>,
    caches: Caches,
    queues: Arc<Queues>,
    telemetry: Arc<Telemetry>,
    max_concurrent_reconciles: usize,
}

impl<C: Connect> Controller<C> {
    /// Starts the watches.
    pub fn start(
        reconciler: Reconciler<C>,
        scope: &Scope,
        telemetry: Arc<Telemetry>,
        max_concurrent_reconciles: usize,
        stop: &CancellationToken,
    ) -> Controller<C> {
        let (reconciler, queues) = (Arc::new(reconciler), Arc::<Queues>::default());
        let client = &reconciler.client;
        let watches = Watches {
            telemetry: telemetry.clone(),
            stop: stop.clone(),
        };
        let caches = start_caches(&watches, scope, client, &queues);
        telemetry.export(caches.clone());

        // The other objects of a cluster have no cache. `known` has the versions that the operator
        // has applied, so only external changes are reported. `mark_dirty` makes the next
        // reconciliation check all objects of that cluster.
        for kind in WATCHED {
            let (api, known) = (scope.of_kind(client, kind), reconciler.known());
            let (reconciler, queues) = (reconciler.clone(), queues.clone());
            watches.external_changes(kind, api, known, move |key| {
                reconciler.mark_dirty(key.clone());
                queues.clusters.touch(key);
            });
        }
        for kind in references::KINDS {
            let (reconciler, queues) = (reconciler.clone(), queues.clone());
            watches.any_changes(kind, scope.of_kind(client, kind), move |object| {
                for cluster in reconciler.referrers.changed(kind, object) {
                    queues.clusters.touch(cluster);
                }
            });
        }
        Controller {
            reconciler,
            caches,
            queues,
            telemetry,
            max_concurrent_reconciles,
        }
    }

    /// Runs until `stop`. That aborts all reconciliations; the next leader observes their results.
    pub async fn run(self, stop: CancellationToken) {
        let (client, leadership) = (&self.reconciler.client, &self.reconciler.leadership);
        let backups = Backups {
            client: client.clone(),
            caches: self.caches.clone(),
            leadership: leadership.clone(),
            busy: Arc::default(),
        };
        // A cache that is not filled yet would make existing objects look missing.
        let may_start = || leadership.leads() && self.telemetry.synced();
        let cluster = |key: &Key| self.begin(key);
        let backup = |key: &Key| backups.begin_backup(key);
        let check = |key: &Key| backups.begin_check(key);
        let schedule = |key: &Key| backups.begin_schedule(key);
        let zone = |key: &Key| zones::begin(client, &self.caches, key);
        let (queues, clusters_limit) = (&self.queues, Limit::Timed(self.max_concurrent_reconciles));
        tokio::select! {
            () = stop.cancelled() => {}
            () = queues.clusters.run(clusters_limit, &may_start, &cluster) => {}
            () = queues.backups.run(BACKUPS_LIMIT, &may_start, &backup) => {}
            () = queues.checks.run(CHECKS_LIMIT, &may_start, &check) => {}
            () = queues.schedules.run(SMALL_TASKS_LIMIT, &may_start, &schedule) => {}
            () = queues.pods.run(SMALL_TASKS_LIMIT, &may_start, &zone) => {}
        }
    }

    /// Returns the reconciliation of an ImCluster; `None` if it no longer exists or is unreadable.
    fn begin(&self, key: &Key) -> Option<Reconciliation> {
        let (namespace, name) = key;
        let Some(cluster) = caches::resource(&self.caches.clusters, key) else {
            self.reconciler.evict(namespace, name);
            return None;
        };

        let (mut objects, hosts) = (self.caches.objects(key), self.caches.hosts.clone());
        let reconciler = self.reconciler.clone();
        let telemetry = self.telemetry.clone();
        let span = tracing::info_span!("reconcile", namespace, cluster = name);
        let task = async move {
            let began = Instant::now();
            // Other Kubernetes nodes matter only if they could improve the spread.
            let is_spread = |valid: ImCluster| {
                let places = placement::places(&valid.spec, &objects.hosts);
                places.zones == valid.spec.replication_factor as usize
            };
            if !cluster.valid().is_ok_and(is_spread) {
                objects.hosts = hosts.state();
            }
            let reconciliation = reconciler.reconcile(&cluster, &objects);
            let result = match tokio::time::timeout(RECONCILE_TIMEOUT, reconciliation).await {
                // The queue gets the time until the next run, or `None` to back off.
                Ok(Ok(after)) => Some(after),
                Ok(Err(ReconcileError::NotLeading)) => None,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "reconcile failed");
                    None
                }
                Err(_) => {
                    tracing::warn!("reconcile timed out");
                    None
                }
            };
            telemetry.reconciled(result.is_some(), began.elapsed());
            result
        };
        Some(Box::pin(task.instrument(span)))
    }
}

/// Starts one watch for each kind. Each fills its cache, and queues the resources that a change concerns.
fn start_caches(watches: &Watches, scope: &Scope, client: &Client, queues: &Arc<Queues>) -> Caches {
    let ((clusters, writer), to) = (store(), queues.clone());
    let changed = move |cluster: &_| to.clusters.touch(key(cluster));
    watches.cache(
        "ImCluster",
        (scope.api(client), all()),
        writer,
        watches::trim_metadata,
        changed,
    );

    let ((backups, writer), to) = (store(), queues.clone());
    let backups_by_cluster = Index::new(backups.clone(), |stored: &DeserializeGuard<ImBackup>| {
        let backup = stored.0.as_ref().ok()?;
        Some((backup.namespace()?, backup.spec.cluster.clone()))
    });
    let changed = indexing(&backups_by_cluster, move |backup| to.backup_changed(backup));
    watches.cache(
        "ImBackup",
        (scope.api(client), all()),
        writer,
        watches::trim_metadata,
        changed,
    );

    let ((schedules, writer), to) = (store(), queues.clone());
    let changed = move |schedule: &_| to.schedules.touch(key(schedule));
    watches.cache(
        "ImBackupSchedule",
        (scope.api(client), all()),
        writer,
        watches::trim_metadata,
        changed,
    );

    let ((shards, writer), to) = (store(), queues.clone());
    let shards_by_cluster = Index::new(shards, cluster_key);
    let changed = indexing(&shards_by_cluster, move |shard| to.touch_cluster_of(shard));
    watches.cache(
        "ImShard",
        (scope.api(client), ours().page_size(PAGE_SHARDS)),
        writer,
        watches::trim_metadata,
        changed,
    );

    let (pods, pods_by_cluster, hosts) = start_pod_and_host_caches(watches, scope, client, queues);

    let ((claims, writer), to) = (store(), queues.clone());
    let claims_by_cluster = Index::new(claims, cluster_key);
    let changed = indexing(&claims_by_cluster, move |claim| to.touch_cluster_of(claim));
    watches.cache(
        "PersistentVolumeClaim",
        (scope.api(client), ours()),
        writer,
        watches::trim_claim,
        changed,
    );

    Caches {
        clusters,
        backups,
        schedules,
        pods,
        backups_by_cluster,
        shards_by_cluster,
        pods_by_cluster,
        claims_by_cluster,
        hosts,
    }
}

/// Updates the index before `changed` queues a reconciliation that reads it.
fn indexing<K, F>(index: &Arc<Index<K>>, changed: F) -> impl Fn(&K) + use<K, F>
where
    K: Resource<DynamicType = ()> + Clone,
    F: Fn(&K),
{
    let index = index.clone();
    move |object| {
        index.update(object);
        changed(object);
    }
}

/// Starts the watches of Pods and of Kubernetes nodes. A change of such a node concerns only the
/// Pods on it, and their clusters.
fn start_pod_and_host_caches(
    watches: &Watches,
    scope: &Scope,
    client: &Client,
    queues: &Arc<Queues>,
) -> (Store<Pod>, Arc<Index<Pod>>, Store<Node>) {
    let ((pods, writer), to) = (store::<Pod>(), queues.clone());
    let by_cluster = Index::new(pods.clone(), cluster_key);
    // A Kubernetes node has no namespace.
    let by_host = Index::new(pods.clone(), |pod: &Pod| {
        Some((String::new(), pod.spec.as_ref()?.node_name.clone()?))
    });
    let changed = indexing(&by_host, move |pod| to.pod_changed(pod));
    watches.cache(
        "Pod",
        (scope.api(client), ours()),
        writer,
        watches::trim_pod,
        indexing(&by_cluster, changed),
    );

    let ((hosts, writer), to) = (store(), queues.clone());
    let changed = move |host: &Node| {
        for pod in by_host.get(&key(host)) {
            to.pod_changed(&pod);
        }
    };
    watches.cache(
        "Node",
        (Api::all(client.clone()), all().page_size(PAGE_HOSTS)),
        writer,
        watches::trim_host,
        changed,
    );
    (pods, by_cluster, hosts)
}
