//! Watches that fill the caches. Each is its own task with its own back-off, so a failed watch does
//! not delay the others.
//!
//! The controller starts them. Tenants control the size of their objects, so the `trim_` functions
//! also drop keys beyond fixed limits, silently. Code that needs another field must first keep it
//! here.
//!
//! A cache has only the fields that the operator reads. A whole Kubernetes node, with its list of
//! images, is ten times as large.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use carillon_crds::limits::SPEC_BYTES_MAX;
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::{
    Node, NodeCondition, NodeSpec, NodeStatus, PersistentVolumeClaim, Pod, PodSpec,
};
use kube::api::{ListParams, ObjectMeta};
use kube::core::{DynamicObject, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::build::kinds::Kind;
use crate::build::{CLUSTER_LABEL, SPEC_ANNOTATION, SPEC_KEYS_ANNOTATION};
use crate::object_versions::ObjectVersions;
use crate::queue::{Key, key};
use crate::telemetry::Telemetry;

/// Number of objects in one page of a list. Only one page has whole objects at a time, and each
/// may have a megabyte.
const PAGE_OBJECTS: u32 = 20;
/// Prefixes of the labels and annotations that the operator reads.
const KEY_PREFIXES: [&str; 3] = [
    "carillon.dev/",
    "app.kubernetes.io/",
    "volume.kubernetes.io/",
];
/// Maximum number of labels, and of annotations, that the operator keeps of one object.
const KEYS_MAX: usize = 32;
/// Maximum length of their values in bytes, except for those that come from a spec.
const VALUE_BYTES_MAX: usize = 1_024;

/// Selects all objects of a kind.
pub fn all() -> watcher::Config {
    watcher::Config::default().page_size(PAGE_OBJECTS)
}

/// Selects the objects of ImClusters.
pub fn ours() -> watcher::Config {
    all().labels(CLUSTER_LABEL)
}

/// Reads the objects with the label of an ImCluster from the API server, trimmed as in a cache.
pub async fn list<K>(
    api: &Api<K>,
    cluster: &str,
    trim: fn(&mut K),
) -> Result<Vec<K>, Box<kube::Error>>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let selector = format!("{CLUSTER_LABEL}={cluster}");
    let mut params = ListParams::default().labels(&selector).limit(PAGE_OBJECTS);
    let mut all = Vec::new();
    loop {
        let mut page = api.list(&params).await.map_err(Box::new)?;
        page.items.iter_mut().for_each(trim);
        all.append(&mut page.items);
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(all);
        }
    }
}

/// Keeps the labels and the annotations that the operator reads.
pub fn trim_metadata<K: Resource>(object: &mut K) {
    let is_read = |(key, value): &(String, String)| {
        let bytes_max = if key == SPEC_ANNOTATION || key == SPEC_KEYS_ANNOTATION {
            // The operator adds defaults and the image.
            2 * SPEC_BYTES_MAX
        } else {
            VALUE_BYTES_MAX
        };
        value.len() <= bytes_max && KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
    };
    let trim = |all: BTreeMap<String, String>| -> BTreeMap<String, String> {
        // The map is sorted, so the keys that stay are the first ones in alphabetical order.
        all.into_iter().filter(is_read).take(KEYS_MAX).collect()
    };
    let meta = object.meta_mut();
    meta.labels = meta.labels.take().map(trim);
    meta.annotations = meta.annotations.take().map(trim);
    meta.finalizers = None;
}

/// Removes the parts of a claim that can have any size.
pub fn trim_claim(claim: &mut PersistentVolumeClaim) {
    trim_metadata(claim);
    if let Some(spec) = &mut claim.spec {
        spec.selector = None;
    }
}

/// Keeps the labels, the taints and the readiness of a Kubernetes node.
pub fn trim_host(host: &mut Node) {
    let conditions = host.status.take().and_then(|status| status.conditions);
    let ready = conditions.into_iter().flatten();
    let ready = ready.filter(|condition| condition.type_ == "Ready");
    // Without its times, which change with each heartbeat.
    let ready = ready.map(|condition| NodeCondition {
        type_: condition.type_,
        status: condition.status,
        ..NodeCondition::default()
    });
    *host = Node {
        metadata: ObjectMeta {
            name: host.metadata.name.take(),
            labels: host.metadata.labels.take(),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            taints: host.spec.take().and_then(|spec| spec.taints),
            ..NodeSpec::default()
        }),
        status: Some(NodeStatus {
            // Through a boxed slice, so that the vector has no spare capacity.
            conditions: Some(ready.collect::<Box<[_]>>().into()),
            ..NodeStatus::default()
        }),
    };
}

/// Keeps the Kubernetes node and the ConfigMap of a Pod's spec.
pub fn trim_pod(pod: &mut Pod) {
    trim_metadata(pod);
    let spec = pod.spec.take().unwrap_or_default();
    let volumes = spec.volumes.iter().flatten();
    // `build::pod` gives the volume this name. The name of its ConfigMap ends with a hash, from
    // which `observe` learns which configuration the Pod has.
    let config_maps = volumes.filter(|volume| volume.name == "config");
    pod.spec = Some(PodSpec {
        node_name: spec.node_name.clone(),
        volumes: Some(config_maps.cloned().collect::<Box<[_]>>().into()),
        ..PodSpec::default()
    });
}

/// Starts watches.
pub struct Watches {
    pub telemetry: Arc<Telemetry>,
    pub stop: CancellationToken,
}

impl Watches {
    /// Runs a watch. If it ends or panics, the operator stops: it would miss changes from then on.
    fn spawn(&self, watch: impl Future<Output = ()> + Send + 'static) {
        let guard = self.stop.clone().drop_guard();
        tokio::spawn(async move {
            let _guard = guard;
            watch.await;
        });
    }

    /// Watches the metadata of all objects of a kind, and stores nothing. Calls `changed` with each
    /// object that changes, and with `None` after a list, which does not show what has changed.
    pub fn any_changes(
        &self,
        kind: Kind,
        api: Api<PartialObjectMeta<DynamicObject>>,
        changed: impl Fn(Option<&Key>) + Send + 'static,
    ) {
        let telemetry = self.telemetry.clone();
        let stream = watcher::watcher(api, all()).default_backoff();
        let stream = stream.take_until(self.stop.clone().cancelled_owned());
        self.spawn(async move {
            let mut stream = std::pin::pin!(stream);
            while let Some(event) = stream.next().await {
                match event {
                    Ok(Event::Apply(object) | Event::Delete(object)) => {
                        changed(Some(&key(&object)));
                    }
                    Ok(Event::InitDone) => changed(None),
                    Ok(Event::Init | Event::InitApply(_)) => {}
                    Err(error) => {
                        tracing::warn!(kind = kind.kind, %error, "watch failed; will retry");
                        telemetry.count_watch_failure(kind.kind);
                    }
                }
            }
        });
    }

    /// Fills a cache, and calls `changed` when the cache has the change. After a list it calls
    /// `changed` for each object, also for those that have disappeared.
    pub fn cache<K>(
        &self,
        kind: &'static str,
        (api, config): (Api<K>, watcher::Config),
        mut writer: Writer<K>,
        trim: fn(&mut K),
        changed: impl Fn(&K) + Send + 'static,
    ) where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let telemetry = self.telemetry.clone();
        telemetry.watch_begins(kind);
        let stream = watcher::watcher(api, config).default_backoff();
        let stream = stream.modify(move |object| {
            object.meta_mut().managed_fields = None;
            trim(object);
        });
        let stream = stream.take_until(self.stop.clone().cancelled_owned());
        self.spawn(async move {
            let cache = writer.as_reader();
            let mut stream = std::pin::pin!(stream);
            while let Some(event) = stream.next().await {
                let event = match event {
                    Ok(event) => event,
                    Err(error) => {
                        tracing::warn!(kind, %error, "watch failed; will retry");
                        telemetry.watch_fails(kind);
                        continue;
                    }
                };

                // The cache switches to a new list only at its end. Keep the old objects to report
                // those that were deleted while the watch was down.
                let is_listed = matches!(event, Event::InitDone);
                let before = if is_listed { cache.state() } else { Vec::new() };
                writer.apply_watcher_event(&event);
                match &event {
                    Event::Apply(object) | Event::Delete(object) => changed(object),
                    Event::InitDone => before
                        .iter()
                        .chain(&cache.state())
                        .for_each(|object| changed(object)),
                    // Each retry of a failed list repeats these events, so they show no recovery.
                    Event::Init | Event::InitApply(_) => continue,
                }
                // Last, because reconciliations start after it, and `changed` fills the indexes.
                telemetry.watch_works(kind, is_listed);
            }
        });
    }

    /// Watches objects outside of the members, and calls `changed` with the ImCluster of one
    /// that was changed externally. It receives only metadata, and [`ObjectVersions`] stores a
    /// hash of it. A failure neither delays other work nor ends the process.
    pub fn external_changes(
        &self,
        kind: Kind,
        api: Api<PartialObjectMeta<DynamicObject>>,
        known: Arc<ObjectVersions>,
        changed: impl Fn(Key) + Send + 'static,
    ) {
        let telemetry = self.telemetry.clone();
        let stream = watcher::watcher(api, ours()).default_backoff();
        let stream = stream.take_until(self.stop.clone().cancelled_owned());
        self.spawn(async move {
            let mut stream = std::pin::pin!(stream);
            let mut listed = BTreeSet::new();
            while let Some(event) = stream.next().await {
                let clusters: BTreeSet<Key> = match event {
                    Ok(Event::Init) => {
                        listed.clear();
                        BTreeSet::new()
                    }
                    Ok(Event::InitApply(object)) => {
                        listed.insert(key(&object));
                        known.seen(kind, &object.metadata).into_iter().collect()
                    }
                    Ok(Event::InitDone) => known.listed(kind, &std::mem::take(&mut listed)),
                    Ok(Event::Apply(object)) => {
                        known.seen(kind, &object.metadata).into_iter().collect()
                    }
                    Ok(Event::Delete(object)) => {
                        known.gone(kind, &object.metadata).into_iter().collect()
                    }
                    Err(error) => {
                        tracing::warn!(kind = kind.kind, %error, "watch failed; will retry");
                        telemetry.count_watch_failure(kind.kind);
                        BTreeSet::new()
                    }
                };
                for key in clusters {
                    tracing::debug!(kind = kind.kind, ?key, "object modified externally");
                    changed(key);
                }
            }
        });
    }
}
