//! The objects that the watches have seen.
//!
//! Watches fill these in-memory stores, and reconciliations read them instead of the API server.
//! They may be stale, and have only the fields that the operator needs. A `Key` is a namespace and
//! a name. Lists skip resources that cannot be parsed, so that one of them does not stop the
//! others.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster, ImShard};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::Resource;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};

use crate::build::CLUSTER_LABEL;
use crate::observe::Objects;
use crate::queue::{Key, key};
use crate::specs::StoredCluster;

/// A cache of resources. One that the operator cannot read does not stop the watch.
pub type Resources<K> = Store<DeserializeGuard<K>>;

/// The objects of a cache by their *group*, such as their ImCluster. Reading a group takes no
/// longer if there are more groups.
pub struct Index<K: Resource<DynamicType = ()> + 'static> {
    cache: Store<K>,
    group_of: fn(&K) -> Option<Key>,
    entries: Mutex<IndexEntries<K>>,
}

/// The group of each object, and the objects by group and key.
type IndexEntries<K> = (BTreeMap<Key, Key>, BTreeMap<(Key, Key), Arc<K>>);

impl<K: Resource<DynamicType = ()> + Clone> Index<K> {
    pub fn new(cache: Store<K>, group_of: fn(&K) -> Option<Key>) -> Arc<Index<K>> {
        Arc::new(Index {
            cache,
            group_of,
            entries: Mutex::default(),
        })
    }

    /// Follows the cache after it has added, changed or removed this object.
    pub fn update(&self, object: &K) {
        let key = key(object);
        let mut entries = self.entries.lock().unwrap_or_else(|held| held.into_inner());
        let (groups, objects) = &mut *entries;
        if let Some(group) = groups.remove(&key) {
            objects.remove(&(group, key.clone()));
        }
        if let Some(current) = get(&self.cache, &key)
            && let Some(group) = (self.group_of)(&current)
        {
            groups.insert(key.clone(), group.clone());
            objects.insert((group, key), current);
        }
    }

    /// Returns the objects of a group.
    pub fn get(&self, group: &Key) -> Vec<Arc<K>> {
        let entries = self.entries.lock().unwrap_or_else(|held| held.into_inner());
        let from = entries.1.range((group.clone(), Key::default())..);
        let its = from.take_while(|((found, _), _)| found == group);
        its.map(|(_, object)| object.clone()).collect()
    }
}

#[derive(Clone)]
pub struct Caches {
    pub clusters: Resources<StoredCluster>,
    pub backups: Resources<ImBackup>,
    pub schedules: Resources<ImBackupSchedule>,
    pub pods: Store<Pod>,
    pub backups_by_cluster: Arc<Index<DeserializeGuard<ImBackup>>>,
    pub shards_by_cluster: Arc<Index<DeserializeGuard<ImShard>>>,
    pub pods_by_cluster: Arc<Index<Pod>>,
    pub claims_by_cluster: Arc<Index<PersistentVolumeClaim>>,
    /// Kubernetes nodes.
    pub hosts: Store<Node>,
}

impl Caches {
    /// Returns the objects of one ImCluster, and their Kubernetes nodes.
    /// It selects by label only. The caller must check who owns each object.
    pub fn objects(&self, key: &Key) -> Objects {
        let backups = self.backups_by_cluster.get(key).into_iter();
        let mut objects = Objects {
            pods: self.pods_by_cluster.get(key),
            claims: self.claims_by_cluster.get(key),
            hosts: Vec::new(),
            shards: self.shards_by_cluster.get(key),
            backups: backups.filter_map(|stored| stored.0.clone().ok()).collect(),
        };
        let names = objects.host_names().into_iter();
        let hosts = names.filter_map(|name| self.hosts.get(&ObjectRef::new(name)));
        objects.hosts = hosts.collect();
        objects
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

/// The ImCluster that the label of an object names.
pub fn cluster_key<K: Resource>(object: &K) -> Option<Key> {
    let meta = object.meta();
    let name = meta.labels.as_ref()?.get(CLUSTER_LABEL)?;
    Some((meta.namespace.clone()?, name.clone()))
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

#[cfg(test)]
mod tests {
    use kube::ResourceExt as _;
    use kube::runtime::reflector::store;
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    fn pod(namespace: &str, name: &str, cluster: &str) -> Pod {
        let labels = json!({CLUSTER_LABEL: cluster});
        let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
        serde_json::from_value(json!({"metadata": metadata})).expect("a Pod")
    }

    #[test]
    fn index_follows_new_relabelled_and_deleted_objects() {
        let (cache, mut writer) = store::<Pod>();
        let index = Index::new(cache, cluster_key);
        let mut watch = |event: fn(Pod) -> Event<Pod>, pod: Pod| {
            writer.apply_watcher_event(&event(pod.clone()));
            index.update(&pod);
        };
        let names = |cluster: &str| -> Vec<String> {
            let pods = index.get(&("prod".to_owned(), cluster.to_owned()));
            pods.iter().map(|pod| pod.name_any()).collect()
        };
        watch(Event::Apply, pod("prod", "a", "chat"));
        watch(Event::Apply, pod("prod", "b", "chat"));
        watch(Event::Apply, pod("test", "c", "chat"));
        assert_eq!(names("chat"), ["a", "b"]);
        watch(Event::Apply, pod("prod", "a", "chat2"));
        assert_eq!([names("chat"), names("chat2")], [["b"], ["a"]]);
        watch(Event::Delete, pod("prod", "b", "chat"));
        assert!(names("chat").is_empty());
    }
}
