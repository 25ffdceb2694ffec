//! Decides which objects belong to an ImCluster, and which of them it must own. Pure.
//!
//! The operator has no finalizer: the garbage collector of Kubernetes deletes what an
//! ImCluster owns (decision 0022).
//!
//! So the operator implements `spec.deletionPolicy` by setting owner references in advance. With
//! `Retain`, claims and the keys that belong to their data have no owner, and outlive the
//! ImCluster. A new ImCluster of the same name finds them by their labels. A *member* is a Pod with
//! its claims.

use carillon_crds::ImCluster;
use carillon_operator_plan::MemberName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};

use crate::build::kinds::{CLAIM, Kind, POD, SECRET};
use crate::build::{
    CLUSTER_LABEL, FIELD_MANAGER, MANAGED_BY_LABEL, MEMBER_LABEL, names, owns_volumes,
};

/// The relation of an object to an ImCluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ownership {
    /// Its controller is the ImCluster with this UID.
    Owned,
    /// It has no controller, and the labels that the operator gives to objects of an ImCluster
    /// with this name. Retained volumes are such objects.
    Ownerless,
    /// The operator must neither change nor use it.
    Foreign(ForeignOwner),
}

/// The owner of a foreign object. The text says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForeignOwner {
    #[error("belongs to a deleted ImCluster; wait until Kubernetes has deleted it")]
    Predecessor,
    #[error("belongs to {kind} {name}; give the ImCluster another name")]
    Controller { kind: String, name: String },
    #[error(
        "exists, and was not created for this ImCluster; delete it, or give the \
         ImCluster another name"
    )]
    Unknown,
}

/// Returns the relation of an object in the ImCluster's namespace.
pub fn of(cluster: &ImCluster, object: &ObjectMeta) -> Ownership {
    let mut owners = object.owner_references.iter().flatten();
    let label = |key: &str| object.labels.as_ref()?.get(key).map(String::as_str);
    let name = cluster.name_any();
    match owners.find(|owner| owner.controller == Some(true)) {
        Some(owner) if Some(&owner.uid) == cluster.meta().uid.as_ref() => Ownership::Owned,
        Some(owner) if owner.kind == ImCluster::kind(&()) && owner.name == name => {
            Ownership::Foreign(ForeignOwner::Predecessor)
        }
        Some(owner) => Ownership::Foreign(ForeignOwner::Controller {
            kind: owner.kind.clone(),
            name: owner.name.clone(),
        }),
        None if label(CLUSTER_LABEL) == Some(&name)
            && label(MANAGED_BY_LABEL) == Some(FIELD_MANAGER) =>
        {
            Ownership::Ownerless
        }
        None => Ownership::Foreign(ForeignOwner::Unknown),
    }
}

/// Returns the member of a Pod or a claim. A user's copy of one has the member's labels, but not
/// its name. It gives `None`, so the operator never adopts it.
pub fn member(cluster: &str, kind: Kind, object: &ObjectMeta) -> Option<MemberName> {
    let (labels, name) = (object.labels.as_ref()?, object.name.as_ref()?);
    let member = MemberName::parse(cluster, labels.get(MEMBER_LABEL)?)?;
    let has_its_name = match kind {
        POD => name == member.as_str(),
        CLAIM => names::parse_claim(&member, name).is_some(),
        _ => false,
    };
    has_its_name.then_some(member)
}

/// Whether the CA Secret is deleted with the ImCluster. An own CA stays with the volumes, so
/// clients trust a cluster that is recreated on them.
/// With `spec.tls.secret`, the Secret is only a copy of the user's CA, and need not stay.
pub fn owns_ca(cluster: &ImCluster) -> bool {
    owns_volumes(cluster) || cluster.spec.tls.secret.is_some()
}

/// A change of an object's owner references.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnerChange {
    Adopt,
    Release,
}

/// Returns the change that a Pod, a claim or a Secret with a generated key needs. All other
/// objects get their owner when they are applied.
pub fn change(cluster: &ImCluster, kind: Kind, object: &ObjectMeta) -> Option<OwnerChange> {
    let name = cluster.name_any();
    let must_own = match kind {
        SECRET if object.name == Some(names::ca(&name)) => owns_ca(cluster),
        // The browser subscriptions on the volumes work only with this key for Web Push.
        SECRET if object.name == Some(names::vapid(&name)) => owns_volumes(cluster),
        // These keys sign only the console's sessions, so retained volumes do not need them.
        SECRET if object.name == Some(names::session_keys(&name)) => true,
        // Pods are always owned, and claims by the policy. Any other object needs no change.
        _ => member(&name, kind, object).map(|_| kind == POD || owns_volumes(cluster))?,
    };
    match (of(cluster, object), must_own) {
        (Ownership::Ownerless, true) => Some(OwnerChange::Adopt),
        (Ownership::Owned, false) => Some(OwnerChange::Release),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster(policy: &str) -> ImCluster {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat", "uid": "new"},
            "spec": {"version": "0.3.0", "storage": {"size": "1Gi"}, "deletionPolicy": policy},
        });
        serde_json::from_value(object).expect("valid ImCluster")
    }

    /// An object with the labels of the member `chat-0`, and a controller with this kind and UID.
    fn object(name: &str, controller: Option<(&str, &str)>) -> ObjectMeta {
        let owners = controller.map(|(kind, uid)| -> Value {
            json!([{"apiVersion": "v1", "kind": kind, "name": "chat", "uid": uid, "controller": true}])
        });
        let labels =
            json!({CLUSTER_LABEL: "chat", MANAGED_BY_LABEL: FIELD_MANAGER, MEMBER_LABEL: "chat-0"});
        let object = json!({"name": name, "labels": labels, "ownerReferences": owners});
        serde_json::from_value(object).expect("valid metadata")
    }

    const OWNER: Option<(&str, &str)> = Some(("ImCluster", "new"));

    #[test]
    fn labels_count_only_without_a_controller() {
        let of = |object: &ObjectMeta| of(&cluster("Retain"), object);
        assert_eq!(of(&object("chat", OWNER)), Ownership::Owned);
        assert_eq!(of(&object("chat", None)), Ownership::Ownerless);
        assert_eq!(
            of(&object("chat", Some(("ImCluster", "old")))),
            Ownership::Foreign(ForeignOwner::Predecessor)
        );
        assert!(matches!(
            of(&object("chat", Some(("StatefulSet", "other")))),
            Ownership::Foreign(ForeignOwner::Controller { .. })
        ));
        assert_eq!(
            of(&ObjectMeta::default()),
            Ownership::Foreign(ForeignOwner::Unknown)
        );
    }

    #[test]
    fn owners_follow_the_deletion_policy() {
        let (adopt, release) = (Some(OwnerChange::Adopt), Some(OwnerChange::Release));
        for (kind, name, owner, with_retain, with_delete) in [
            (POD, "chat-0", None, adopt, adopt),
            (POD, "chat-0", OWNER, None, None),
            (POD, "copy", None, None, None),
            (CLAIM, "data-chat-0", None, None, adopt),
            (CLAIM, "warm-chat-0", OWNER, release, None),
            (CLAIM, "copy", None, None, None),
            (CLAIM, "data-chat-0-restore-0123abcdef", None, None, adopt),
            (CLAIM, "data-chat-0-restore-test", None, None, None),
            (CLAIM, "data-chat-01", None, None, None),
            (CLAIM, "data-chat-0", Some(("StatefulSet", "x")), None, None),
            (SECRET, "chat-ca", None, None, adopt),
            (SECRET, "chat-ca", OWNER, release, None),
            (SECRET, "chat-session-keys", None, adopt, adopt),
            (SECRET, "chat-vapid", None, None, adopt),
            (SECRET, "chat-vapid", OWNER, release, None),
            (SECRET, "chat-0-tls", OWNER, None, None),
        ] {
            let change = |policy| change(&cluster(policy), kind, &object(name, owner));
            assert_eq!(
                (change("Retain"), change("Delete")),
                (with_retain, with_delete),
                "{name} {owner:?}"
            );
        }
    }
}
