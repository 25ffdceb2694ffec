//! Watches that fill the caches. Each is its own task with its own back-off, so a failed watch does
//! not delay the others.
//!
//! A cache has only the fields that the operator reads. A whole Kubernetes node, with its list of
//! images, is ten times as large.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::{
    Container, Node, NodeCondition, NodeSpec, NodeStatus, Pod, PodSpec,
};
use kube::api::ObjectMeta;
use kube::core::{DynamicObject, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::build::CLUSTER_LABEL;
use crate::build::kinds::Kind;
use crate::known::ObjectVersions;
use crate::queue::{Key, key};
use crate::telemetry::Telemetry;

/// Number of objects in one page of a list. Only one page has whole objects at a time.
const PAGE_OBJECTS: u32 = 100;

/// Selects all objects of a kind.
pub fn all() -> watcher::Config {
    watcher::Config::default().page_size(PAGE_OBJECTS)
}

/// Selects the objects of ImClusters.
pub fn ours() -> watcher::Config {
    all().labels(CLUSTER_LABEL)
}

/// Keeps the labels, the taints and the readiness of a Kubernetes node.
pub fn trim_host(host: &mut Node) {
    let conditions = host.status.take().and_then(|status| status.conditions);
    let ready = conditions.into_iter().flatten();
    let ready = ready.filter(|one| one.type_ == "Ready");
    let ready = ready.map(|one| NodeCondition {
        type_: one.type_,
        status: one.status,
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
            conditions: Some(ready.collect::<Box<[_]>>().into()),
            ..NodeStatus::default()
        }),
    };
}

/// Keeps the Kubernetes node, the images and the ConfigMaps of a Pod's spec.
pub fn trim_pod(pod: &mut Pod) {
    let spec = pod.spec.take().unwrap_or_default();
    let containers = spec.containers.iter().map(|one| Container {
        name: one.name.clone(),
        image: one.image.clone(),
        ..Container::default()
    });
    let volumes = spec.volumes.iter().flatten();
    let config_maps = volumes.filter(|volume| volume.config_map.is_some());
    pod.spec = Some(PodSpec {
        node_name: spec.node_name.clone(),
        containers: containers.collect(),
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
        tokio::spawn(async move {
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
                let is_listed = matches!(event, Event::InitDone);
                let before = if is_listed { cache.state() } else { Vec::new() };
                writer.apply_watcher_event(&event);
                telemetry.watch_works(kind, is_listed);
                match &event {
                    Event::Apply(object) | Event::Delete(object) => changed(object),
                    Event::InitDone => before
                        .iter()
                        .chain(&cache.state())
                        .for_each(|one| changed(one)),
                    Event::Init | Event::InitApply(_) => {}
                }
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
        tokio::spawn(async move {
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
                        telemetry.watch_failure(kind.kind);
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
