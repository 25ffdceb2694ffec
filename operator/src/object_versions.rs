//! Versions of the objects that the operator has written. They distinguish external changes from
//! the operator's own.
//!
//! Each write of the operator comes back as a watch event. If that counted as a change, the
//! operator would apply its objects without end. So the writer calls `wrote` or `drops`, and the
//! watch calls `seen`, `gone` or `listed`. An event that overtakes `wrote` only causes one more
//! apply.
//!
//! There is one small entry for each such object, and it is deleted with the object. The data may
//! be lost: an unknown object counts as changed, and the operator applies it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::build::CLUSTER_LABEL;
use crate::build::kinds::Kind;
use crate::queue::Key;

/// Plural name, namespace and name.
type Name = (&'static str, String, String);

struct Entry {
    cluster: String,
    fingerprint: String,
}

#[derive(Default)]
pub struct ObjectVersions {
    entries: Mutex<BTreeMap<Name, Entry>>,
}

/// Returns a hash that changes with the fields that the operator owns. It does not change with the
/// status, if the API server counts generations of this kind.
fn fingerprint(meta: &ObjectMeta) -> String {
    let version = match meta.generation {
        Some(generation) => json!(generation),
        None => json!(meta.resource_version),
    };
    // A generation does not count changes of the metadata, so the hash includes these fields. The
    // UID tells a recreated object, whose generation starts again, from the old one.
    let (labels, owners) = (&meta.labels, &meta.owner_references);
    let all = json!([meta.uid, version, labels, meta.annotations, owners]);
    crate::build::hash(all.to_string().as_bytes())
}

fn cluster(meta: &ObjectMeta) -> Option<String> {
    meta.labels.as_ref()?.get(CLUSTER_LABEL).cloned()
}

fn named(kind: Kind, meta: &ObjectMeta) -> Name {
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    (kind.plural, part(&meta.namespace), part(&meta.name))
}

impl ObjectVersions {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<Name, Entry>> {
        self.entries.lock().unwrap_or_else(|held| held.into_inner())
    }

    /// Stores the object's fingerprint, and returns its previous entry. Ignores an object without
    /// the label of an ImCluster.
    fn set(&self, kind: Kind, meta: &ObjectMeta) -> Option<Entry> {
        let entry = Entry {
            cluster: cluster(meta)?,
            fingerprint: fingerprint(meta),
        };
        self.entries().insert(named(kind, meta), entry)
    }

    /// Records an object that the operator has written, as the API server returned it.
    pub fn wrote(&self, kind: Kind, meta: &ObjectMeta) {
        self.set(kind, meta);
    }

    /// Returns the fingerprint of an object, if it is known to exist.
    pub fn version(&self, kind: Kind, namespace: &str, name: &str) -> Option<String> {
        let name = (kind.plural, namespace.to_owned(), name.to_owned());
        Some(self.entries().get(&name)?.fingerprint.clone())
    }

    /// Records that the operator is about to delete an object.
    pub fn drops(&self, kind: Kind, namespace: &str, name: &str) {
        let name = (kind.plural, namespace.to_owned(), name.to_owned());
        self.entries().remove(&name);
    }

    /// Records an object from a watch. Returns its ImCluster if the change was external.
    pub fn seen(&self, kind: Kind, meta: &ObjectMeta) -> Option<Key> {
        let before = self.set(kind, meta);
        let is_external = before.is_none_or(|before| before.fingerprint != fingerprint(meta));
        let key = (meta.namespace.clone()?, cluster(meta)?);
        is_external.then_some(key)
    }

    /// Records a deletion from a watch. Returns its ImCluster if the deletion was external.
    pub fn gone(&self, kind: Kind, meta: &ObjectMeta) -> Option<Key> {
        let name = named(kind, meta);
        // `drops` has removed the entry if the operator itself deleted the object.
        let entry = self.entries().remove(&name)?;
        Some((name.1, entry.cluster))
    }

    /// Records the complete list of a restarted watch. Returns the ImClusters of objects that
    /// no longer exist.
    /// `there` has the namespace and the name of each listed object. A watch misses deletions while
    /// it is down.
    pub fn listed(&self, kind: Kind, there: &BTreeSet<(String, String)>) -> BTreeSet<Key> {
        let mut gone = BTreeSet::new();
        self.entries().retain(|(plural, namespace, name), entry| {
            let stays =
                *plural != kind.plural || there.contains(&(namespace.clone(), name.clone()));
            if !stays {
                gone.insert((namespace.clone(), entry.cluster.clone()));
            }
            stays
        });
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::kinds::{DISRUPTION_BUDGET, SERVICE};

    fn meta(name: &str, version: &str) -> ObjectMeta {
        ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some("prod".to_owned()),
            uid: Some(format!("uid of {name}")),
            resource_version: Some(version.to_owned()),
            labels: Some([(CLUSTER_LABEL.to_owned(), "chat".to_owned())].into()),
            ..ObjectMeta::default()
        }
    }

    fn chat() -> Option<Key> {
        Some(("prod".to_owned(), "chat".to_owned()))
    }

    #[test]
    fn own_writes_are_not_external_changes() {
        let known = ObjectVersions::default();
        assert_eq!(known.seen(SERVICE, &meta("chat", "1")), chat(), "unknown");
        assert_eq!(known.seen(SERVICE, &meta("chat", "1")), None);
        known.wrote(SERVICE, &meta("chat", "2"));
        assert_eq!(known.seen(SERVICE, &meta("chat", "2")), None);
        assert_eq!(known.seen(SERVICE, &meta("chat", "3")), chat(), "changed");
        known.drops(SERVICE, "prod", "chat");
        assert_eq!(known.gone(SERVICE, &meta("chat", "4")), None);
    }

    #[test]
    fn external_deletion_is_detected_after_a_missed_watch_event() {
        let known = ObjectVersions::default();
        known.wrote(SERVICE, &meta("chat", "1"));
        known.wrote(SERVICE, &meta("chat-client", "1"));
        known.wrote(DISRUPTION_BUDGET, &meta("chat", "1"));
        assert_eq!(known.gone(SERVICE, &meta("chat", "2")), chat());
        let there = BTreeSet::new();
        assert_eq!(known.listed(SERVICE, &there), chat().into_iter().collect());
        assert_eq!(known.listed(SERVICE, &there), BTreeSet::new());
        assert_eq!(known.gone(DISRUPTION_BUDGET, &meta("chat", "2")), chat());
    }

    #[test]
    fn status_update_is_not_an_external_change() {
        let known = ObjectVersions::default();
        let counted = |generation, version| ObjectMeta {
            generation: Some(generation),
            ..meta("chat", version)
        };
        known.wrote(DISRUPTION_BUDGET, &counted(1, "1"));
        assert_eq!(known.seen(DISRUPTION_BUDGET, &counted(1, "2")), None);
        assert_eq!(known.seen(DISRUPTION_BUDGET, &counted(2, "3")), chat());
        let mut labelled = counted(2, "4");
        labelled
            .labels
            .get_or_insert_default()
            .insert("a".to_owned(), "b".to_owned());
        assert_eq!(known.seen(DISRUPTION_BUDGET, &labelled), chat());
    }
}
