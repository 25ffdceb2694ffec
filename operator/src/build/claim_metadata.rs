//! The labels and annotations that `spec.storage` gives to claims (PersistentVolumeClaims).
//!
//! Provisioners and backup tools set keys on the same claims. Without a list, a key that the spec
//! has dropped would look like one of theirs.
//!
//! Invariant: the operator removes only keys that it has set. Each claim lists them in an annotation.

use std::collections::{BTreeMap, BTreeSet};

use carillon_crds::cluster::Storage;
use kube::api::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::SPEC_KEYS_ANNOTATION;

type Pairs = BTreeMap<String, String>;

/// The value of [`SPEC_KEYS_ANNOTATION`]: the keys that the operator has set.
#[derive(Serialize, Deserialize, Default, PartialEq)]
struct SpecKeys {
    labels: BTreeSet<String>,
    annotations: BTreeSet<String>,
}

/// The annotations of the spec, and the list of all keys unless it is empty.
fn annotations(storage: &Storage) -> Pairs {
    let keys = SpecKeys {
        labels: storage.labels.keys().cloned().collect(),
        annotations: storage.annotations.keys().cloned().collect(),
    };
    let mut all = storage.annotations.clone();
    if keys != SpecKeys::default() {
        all.insert(SPEC_KEYS_ANNOTATION.to_owned(), json!(keys).to_string());
    }
    all
}

/// Adds the spec's labels and annotations to a new claim. A provisioner reads them only at that
/// time.
pub(super) fn add(storage: &Storage, metadata: &mut Value) {
    for (key, value) in &storage.labels {
        metadata["labels"][key] = json!(value);
    }
    for (key, value) in annotations(storage) {
        metadata["annotations"][key] = json!(value);
    }
}

/// Returns the merge patch for an existing claim, if it needs one.
pub fn patch(storage: &Storage, claim: &ObjectMeta) -> Option<Value> {
    let actual_labels = claim.labels.clone().unwrap_or_default();
    let actual_annotations = claim.annotations.clone().unwrap_or_default();
    let listed = actual_annotations.get(SPEC_KEYS_ANNOTATION);
    let listed = listed.and_then(|text| serde_json::from_str(text).ok());
    // A missing or unreadable list counts as empty, so no key of another party is removed.
    let mut old: SpecKeys = listed.unwrap_or_default();
    // The list itself must go when the spec has no keys left.
    old.annotations.insert(SPEC_KEYS_ANNOTATION.to_owned());
    let labels = changes(&actual_labels, &old.labels, &storage.labels);
    let annotations = changes(&actual_annotations, &old.annotations, &annotations(storage));
    let is_current = labels.is_empty() && annotations.is_empty();
    (!is_current).then(|| json!({"metadata": {"labels": labels, "annotations": annotations}}))
}

/// The entries of a merge patch that sets the desired keys, and removes the other old ones.
fn changes(actual: &Pairs, old_keys: &BTreeSet<String>, desired: &Pairs) -> Map<String, Value> {
    let keys = old_keys.iter().chain(desired.keys());
    let differing = keys.filter(|key| actual.get(*key) != desired.get(*key));
    // null removes a key.
    differing
        .map(|key| (key.clone(), json!(desired.get(key))))
        .collect()
}
