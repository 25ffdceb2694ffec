//! The objects that the watches have seen.
//!
//! Watches fill these in-memory stores, and reconciliations read them instead of the API server.
//! They may be stale, and have only the fields that the operator needs. A `Key` is a namespace and
//! a name. Lists skip resources that cannot be parsed, so that one of them does not stop the
//! others.

use std::fmt::Debug;
use std::sync::Arc;

use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster, ImShard};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::Resource;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};

use crate::build::CLUSTER_LABEL;
use crate::observe::Objects;
use crate::queue::Key;
use crate::specs::StoredCluster;

/// A cache of resources. One that the operator cannot read does not stop the watch.
pub type Resources<K> = Store<DeserializeGuard<K>>;

#[derive(Clone)]
pub struct Caches {
    pub clusters: Resources<StoredCluster>,
    pub backups: Resources<ImBackup>,
    pub schedules: Resources<ImBackupSchedule>,
    pub shards: Resources<ImShard>,
    pub pods: Store<Pod>,
    pub claims: Store<PersistentVolumeClaim>,
    /// Kubernetes nodes.
    pub hosts: Store<Node>,
}

impl Caches {
    /// Returns the objects of one ImCluster, and all Kubernetes nodes.
    /// It selects by label only. The caller must check who owns each object.
    pub fn objects(&self, key: &Key) -> Objects {
        let is_its = |label: Option<(&str, &str)>| label == Some((key.0.as_str(), key.1.as_str()));
        Objects {
            pods: self.pods.state_filter(|pod| is_its(cluster_label(pod))),
            claims: self
                .claims
                .state_filter(|claim| is_its(cluster_label(claim))),
            hosts: self.hosts.state(),
            shards: self
                .shards
                .state_filter(|shard| is_its(cluster_label(shard))),
            backups: self.backups(&key.0, |backup| backup.spec.cluster == key.1),
        }
    }

    /// Returns the readable ImClusters of a namespace.
    pub fn clusters_in(&self, namespace: &str) -> Vec<ImCluster> {
        let found = self
            .clusters
            .state_filter(|stored| stored.meta().namespace.as_deref() == Some(namespace));
        found
            .iter()
            .filter_map(|stored| stored.0.as_ref().ok()?.readable())
            .collect()
    }

    /// Returns the selected backups of a namespace.
    pub fn backups(
        &self,
        namespace: &str,
        is_selected: impl Fn(&ImBackup) -> bool,
    ) -> Vec<ImBackup> {
        let found = self.backups.state_filter(|stored| {
            stored.meta().namespace.as_deref() == Some(namespace)
                && stored.0.as_ref().is_ok_and(&is_selected)
        });
        found
            .iter()
            .filter_map(|stored| stored.0.clone().ok())
            .collect()
    }
}

/// The namespace of an object, and the ImCluster that its label names.
pub fn cluster_label<K: Resource>(object: &K) -> Option<(&str, &str)> {
    let meta = object.meta();
    Some((
        meta.namespace.as_ref()?,
        meta.labels.as_ref()?.get(CLUSTER_LABEL)?,
    ))
}

/// Returns a namespaced object.
pub fn get<K>(cache: &Store<K>, (namespace, name): &Key) -> Option<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone,
{
    cache.get(&ObjectRef::new(name).within(namespace))
}

/// Returns a resource. Logs one that the operator cannot read; its next change is read again.
pub fn resource<K>(cache: &Resources<K>, key: &Key) -> Option<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug,
{
    let found = get(cache, key)?.0.clone();
    let kind = K::kind(&());
    let log = |error: &_| tracing::error!(%kind, ?key, %error, "cannot read resource");
    found.inspect_err(log).ok()
}
