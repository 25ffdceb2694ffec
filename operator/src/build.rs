//! Builds the Kubernetes objects of an ImCluster as JSON. Pure: the same input gives the same
//! bytes, so a hash shows whether anything must be applied.
//!
//! This file has what the builders in its modules share: ports, labels, annotations and
//! [`Context`]. A *member* is a Pod with its volume claims. Annotations are the operator's memory:
//! later reconciliations read from them what it has asked for. A *restore in place* replaces all
//! data with a backup, on a second *set* of volumes.
//!
//! Invariants:
//! * The ImCluster owns all objects, except those that it must retain: the claims, the CA and the
//!   VAPID key.
//! * Pods meet the restricted Pod Security standard, unless `spec.podTemplate` asks for more.
//! * [`pod::revision`] contains exactly the settings whose change needs a restart.

mod auth;
pub mod claim_metadata;
pub mod config;
pub mod console;
pub mod kinds;
pub mod names;
pub mod objects;
pub mod pod;
pub mod policies;
pub mod push;
pub mod routes;
pub mod settings;
pub mod stores;

use carillon_crds::ImCluster;
pub use carillon_crds::cluster::pod_template::NODE_CONTAINER;
use carillon_crds::cluster::{DeletionPolicy, SecretKey};
use carillon_operator_plan::MemberName;
use carillon_operator_plan::volume_sets::VolumeSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;
use serde_json::{Value, json};

/// Only the owner and its group, which includes the node's user, may read secrets.
const SECRET_MODE: u32 = 0o440;

/// A volume with a file for each of these keys that is set. `None` if it would be empty.
fn secret_volume(name: &str, files: &[(Option<&SecretKey>, impl AsRef<str>)]) -> Option<Value> {
    let mut sources = Vec::new();
    for (key, path) in files {
        if let Some(SecretKey { name, key }) = key {
            let item = json!({"key": key, "path": path.as_ref()});
            sources.push(json!({"secret": {"name": name, "items": [item]}}));
        }
    }
    let projected = json!({"sources": sources, "defaultMode": SECRET_MODE});
    (!sources.is_empty()).then(|| json!({"name": name, "projected": projected}))
}

/// Ports of a node.
pub const CLIENT_PORT: u16 = 7400;
pub const PEER_PORT: u16 = 7500;
pub const HTTP_PORT: u16 = 7600;
pub const ADMIN_PORT: u16 = 7700;
pub const WEB_PORT: u16 = 7800;
pub const CONSOLE_PORT: u16 = 7900;

/// Label with the ImCluster that an object belongs to.
pub const CLUSTER_LABEL: &str = "carillon.dev/cluster";
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// Label with the member that an object belongs to.
pub const MEMBER_LABEL: &str = "carillon.dev/member";
/// On a Pod: its revision. On a claim: the revision of its member's next Pod.
pub const REVISION_ANNOTATION: &str = "carillon.dev/revision";
/// On a claim: a Pod of the member has been ready since it got that revision.
pub const BEEN_READY_ANNOTATION: &str = "carillon.dev/has-been-ready";
pub const VERSION_ANNOTATION: &str = "carillon.dev/version";
/// On a Pod: the image that the operator has asked for. An admission webhook may rewrite the
/// container's.
pub const IMAGE_ANNOTATION: &str = "carillon.dev/image";
/// "bootstrap" or "join": how the node starts if its volume is empty.
pub const START_ANNOTATION: &str = "carillon.dev/start";
/// On a claim: the ID of the node whose data it has, and the cluster.
pub const NODE_ANNOTATION: &str = "carillon.dev/node-id";
/// Also on the Pod of a bootstrap member, whose node then creates no other cluster.
pub const CLUSTER_ID_ANNOTATION: &str = "carillon.dev/cluster-id";
/// On a claim: part of the member's data is on its second volume.
pub const WARM_ANNOTATION: &str = "carillon.dev/warm-volume";
/// On a claim: `spec.topology.nodePool` at its creation.
pub const NODE_POOL_ANNOTATION: &str = "carillon.dev/node-pool";
/// In a preflight Pod: the container that reports the release of the image.
pub const RELEASE_CONTAINER: &str = "carillon-release";
/// On a claim: the storage class that the operator has asked for, as with [`IMAGE_ANNOTATION`].
pub const STORAGE_CLASS_ANNOTATION: &str = "carillon.dev/storage-class";
/// On a claim: the keys of its labels and annotations that come from `spec.storage`, as JSON.
pub const SPEC_KEYS_ANNOTATION: &str = "carillon.dev/spec-keys";
/// On a Pod: it may run only in a place that no other member has. A *place* is a Kubernetes node or
/// a zone. The operator sets this when it moves a member to spread the members better.
pub const NEW_PLACE_ANNOTATION: &str = "carillon.dev/new-place";
/// On a Pod: the set of its volumes, if a restore in place has created that.
pub const RESTORE_ANNOTATION: &str = "carillon.dev/volume-set";
/// On a claim of a restore in place: the ID of the cluster that the restore replaces.
pub const REPLACES_ANNOTATION: &str = "carillon.dev/replaces-cluster";
/// On a claim: the operator creates no further Pod for it. The mark precedes the removal of the
/// member's node, and tells later plans that the member leaves.
pub const RELEASED_ANNOTATION: &str = "carillon.dev/released";
/// On a Pod: the spec that it was built from, as JSON.
pub const SPEC_ANNOTATION: &str = "carillon.dev/spec";
/// On a Pod: the label of Kubernetes nodes that names their zone.
pub const ZONE_KEY_ANNOTATION: &str = "carillon.dev/zone-key";
/// On a scheduled Pod: `HOST ZONE`.
pub const PLACEMENT_ANNOTATION: &str = "carillon.dev/placement";
/// Label of the Pod of a member that is being removed. The scheduler does not count such Pods.
pub const LEAVING_LABEL: &str = "carillon.dev/leaving";
/// Label of a Pod that checks a spec.
pub const PREFLIGHT_LABEL: &str = "carillon.dev/preflight";
pub const FIELD_MANAGER: &str = "carillon-operator";

/// Input for all objects of one ImCluster.
#[derive(Clone)]
pub struct Context<'a> {
    pub cluster: &'a ImCluster,
    pub name: &'a str,
    pub namespace: &'a str,
    /// Release to roll out: the spec's, unless the upgrade is unsupported.
    pub version: String,
    pub image: String,
}

impl<'a> Context<'a> {
    /// The context of this ImCluster with an earlier spec, which names the image that it has run.
    pub fn of_spec(&self, cluster: &'a ImCluster) -> Context<'a> {
        Context {
            cluster,
            version: cluster.spec.version.clone(),
            image: cluster
                .spec
                .image
                .clone()
                .unwrap_or_else(|| self.image.clone()),
            ..*self
        }
    }

    /// The name at which all clients reach a member, if the spec gives it one.
    pub fn public_host(&self, member: &MemberName) -> Option<String> {
        let per_member = self.cluster.spec.service.per_member.as_ref()?;
        Some(format!("{member}.{}", per_member.domain))
    }

    /// The Secrets with keys that the operator creates once, and that Pods mount.
    pub fn generated_secrets(&self) -> Vec<String> {
        let all = [
            push::generated_secret(self),
            console::generated_secret(self),
        ];
        all.into_iter().flatten().collect()
    }

    pub fn labels(&self) -> Value {
        json!({
            "app.kubernetes.io/name": "carillon",
            INSTANCE_LABEL: self.name,
            MANAGED_BY_LABEL: FIELD_MANAGER,
            CLUSTER_LABEL: self.name,
        })
    }

    /// Selector for the Pods of all members. A preflight Pod has only the first of these labels,
    /// so Services and the disruption budget do not select it. `status.rs` repeats both labels.
    pub fn selector(&self) -> Value {
        json!({CLUSTER_LABEL: self.name, "app.kubernetes.io/name": "carillon"})
    }

    pub fn metadata(&self, name: &str) -> Value {
        json!({
            "name": name,
            "namespace": self.namespace,
            "labels": self.labels(),
            "ownerReferences": [self.owner()],
        })
    }

    /// Metadata of an object that may outlive the ImCluster. It has no instance label: GitOps
    /// tools take ownerless objects with that label for their own, and prune them.
    pub fn retainable_metadata(&self, name: &str, is_owned: bool) -> Value {
        let mut labels = self.labels();
        if let Value::Object(labels) = &mut labels {
            labels.remove(INSTANCE_LABEL);
        }
        let mut metadata = json!({"name": name, "namespace": self.namespace, "labels": labels});
        if is_owned {
            metadata["ownerReferences"] = json!([self.owner()]);
        }
        metadata
    }

    fn owner(&self) -> OwnerReference {
        self.cluster.controller_owner_ref(&()).unwrap_or_default()
    }
}

/// The ID of the cluster that `spec.restore` replaces, and the set of the new volumes.
/// The set is a hash of the whole section, so each change of it starts on fresh volumes.
pub fn restore_in_place(cluster: &ImCluster) -> Option<(&str, VolumeSet)> {
    let restore = cluster.spec.restore.as_ref()?;
    let replaced = restore.replaces_cluster.as_deref()?;
    let set = VolumeSet(hash(json!(restore).to_string().as_bytes()));
    Some((replaced, set))
}

/// Whether the volumes are deleted with the ImCluster.
pub fn owns_volumes(cluster: &ImCluster) -> bool {
    cluster.spec.deletion_policy == DeletionPolicy::Delete
}

/// This many characters are enough to distinguish the objects of one ImCluster.
const HASH_CHARACTERS: usize = 10;

/// Hash for names and annotations.
/// Its results are stored in the names of claims and in revisions, so it must never change.
pub fn hash(bytes: &[u8]) -> String {
    let hash = xxhash_rust::xxh3::xxh3_64(bytes);
    format!("{hash:016x}")[..HASH_CHARACTERS].to_owned()
}
