//! Writes to Kubernetes: server-side apply, and deletion of exactly one object, identified by its
//! UID. No write changes an object that does not belong to the ImCluster.
//!
//! The reconciler writes through [`Applier`], which checks the owner first. An object is *owned* if
//! the ImCluster is its controller. It is *ownerless* if it has only the operator's labels, like a
//! retained volume, and may then be adopted. Any other object is *foreign*. [`merge`] and
//! [`delete`] check no owner: the caller has the UID of an object that it has checked.

use std::sync::Arc;

use carillon_crds::ImCluster;
use carillon_operator_plan::Uid;
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind, PartialObjectMeta};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;

use crate::build::FIELD_MANAGER;
use crate::build::kinds::{Kind, Object, WATCHED};
use crate::object_versions::ObjectVersions;
use crate::ownership::{self, ForeignOwner, OwnerChange, Ownership};
use crate::watches;

/// The cause in the API server's error when it rejects a new object because the namespace is being
/// deleted. Kubernetes then deletes the Pods before the ImCluster, so the operator tries to recreate them.
const NAMESPACE_TERMINATING: &str = "NamespaceTerminating";
/// Maximum number of deletions of one kind in one reconciliation. The deletions run one after the
/// other, so this bounds its time. The remaining objects wait for a later one.
const PRUNED_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("{action} {kind} {name}: {}", api_message(.source))]
    Request {
        action: &'static str,
        kind: &'static str,
        name: String,
        source: Box<kube::Error>,
    },
    #[error(transparent)]
    NameConflict(#[from] NameConflict),
    #[error("the ImCluster has changed since it was read")]
    OwnerChanged,
}

/// A foreign object has a name that the ImCluster needs.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{kind} {name} {owner}")]
pub struct NameConflict {
    kind: &'static str,
    name: String,
    owner: ForeignOwner,
}

/// The API server's message, without the parts that repeat the object.
pub(crate) fn api_message(error: &kube::Error) -> String {
    match error {
        error if is_namespace_terminating(error) => "its namespace is being deleted".to_owned(),
        kube::Error::Api(status) => status.message.lines().next().unwrap_or_default().to_owned(),
        other => other.to_string(),
    }
}

/// Whether the API server rejected a request because the namespace is being deleted.
pub fn is_namespace_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == 403
        && causes
            .into_iter()
            .any(|cause| cause.reason == NAMESPACE_TERMINATING)
}

impl ApplyError {
    fn new(action: &'static str, kind: Kind, name: &str, source: kube::Error) -> ApplyError {
        ApplyError::Request {
            action,
            kind: kind.kind,
            name: name.to_owned(),
            source: Box::new(source),
        }
    }

    /// The error of the request, if one failed.
    pub fn request(&self) -> Option<&kube::Error> {
        match self {
            ApplyError::Request { source, .. } => Some(source),
            ApplyError::NameConflict(_) | ApplyError::OwnerChanged => None,
        }
    }

    /// Whether the API server, an admission policy or a quota does not allow the request.
    pub fn is_forbidden(&self) -> bool {
        let error = self
            .request()
            .filter(|error| !is_namespace_terminating(error));
        // Admission webhooks deny with 400 by default, quotas with 403, and validation with 422.
        matches!(error, Some(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422))
    }

    /// Whether the object was deleted or replaced in the meantime. The caller must observe again.
    pub fn is_overtaken(&self) -> bool {
        matches!(self.request(), Some(kube::Error::Api(status)) if matches!(status.code, 404 | 409))
    }
}

pub fn resource(kind: Kind) -> ApiResource {
    let gvk = GroupVersionKind::gvk(kind.group, kind.version, kind.kind);
    ApiResource::from_gvk_with_plural(&gvk, kind.plural)
}

pub(crate) fn api(client: &Client, namespace: &str, kind: Kind) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &resource(kind))
}

/// Reads and writes objects for an ImCluster, and records what it wrote.
#[derive(Clone)]
pub struct Applier {
    pub client: Client,
    /// Lets the watches tell the operator's own writes from external changes.
    pub known: Arc<ObjectVersions>,
}

impl Applier {
    fn api(&self, cluster: &ImCluster, kind: Kind) -> Api<DynamicObject> {
        api(&self.client, &cluster.namespace().unwrap_or_default(), kind)
    }

    /// Returns the metadata of an object, if it exists.
    ///
    /// # Errors
    /// [`ApplyError::NameConflict`] if the object is foreign.
    pub async fn check(
        &self,
        cluster: &ImCluster,
        kind: Kind,
        name: &str,
    ) -> Result<Option<ObjectMeta>, ApplyError> {
        let found = match self.api(cluster, kind).get_metadata(name).await {
            Ok(found) => found.metadata,
            // Also if the kind's API is not installed, which `get_metadata_opt` takes for an error.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
            Err(error) => return Err(ApplyError::new("get", kind, name, error)),
        };
        check_ownership(cluster, kind, &found)?;
        Ok(Some(found))
    }

    /// Confirms that the ImCluster is current and not being deleted. Call this after reading
    /// an ownerless object, and before adopting it: `kubectl delete --cascade=orphan` may just have
    /// removed its owner.
    async fn confirm_owner(&self, cluster: &ImCluster) -> Result<(), ApplyError> {
        let name = cluster.name_any();
        let namespace = cluster.namespace().unwrap_or_default();
        let clusters: Api<ImCluster> = Api::namespaced(self.client.clone(), &namespace);
        let fresh = clusters.get_metadata_opt(&name).await;
        let fresh = fresh.map_err(|error| ApplyError::Request {
            action: "get",
            kind: "ImCluster",
            name,
            source: Box::new(error),
        })?;
        let is_current = fresh.is_some_and(|fresh| {
            let (fresh, read) = (fresh.metadata, cluster.meta());
            fresh.deletion_timestamp.is_none()
                && (&fresh.uid, fresh.generation) == (&read.uid, read.generation)
        });
        is_current.then_some(()).ok_or(ApplyError::OwnerChanged)
    }

    /// Creates or updates an object. It sets only the fields that the operator owns.
    pub async fn apply(&self, cluster: &ImCluster, object: &Object) -> Result<(), ApplyError> {
        let mut params = PatchParams::apply(FIELD_MANAGER);
        let mut body = object.body.clone();
        if let Some(found) = self.check(cluster, object.kind, &object.name).await? {
            if ownership::of(cluster, &found) == Ownership::Ownerless {
                self.confirm_owner(cluster).await?;
            }
            // The API server rejects the change if another object has the name by now.
            body["metadata"]["uid"] = json!(found.uid);
            // Take back fields that others have changed. Only a checked object is forced.
            params = params.force();
        }
        let written = self
            .api(cluster, object.kind)
            .patch(&object.name, &params, &Patch::Apply(&body))
            .await
            .map_err(|error| ApplyError::new("apply", object.kind, &object.name, error))?;
        if WATCHED.contains(&object.kind) {
            self.known.wrote(object.kind, &written.metadata);
        }
        Ok(())
    }

    /// Creates an object, unless the ImCluster has it already. It neither changes nor adopts an
    /// existing one.
    pub async fn create(&self, cluster: &ImCluster, object: &Object) -> Result<(), ApplyError> {
        let failed = |error| ApplyError::new("create", object.kind, &object.name, error);
        let typed: DynamicObject = serde_json::from_value(object.body.clone())
            .map_err(|error| failed(kube::Error::SerdeError(error)))?;
        let params = kube::api::PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..Default::default()
        };
        match self.api(cluster, object.kind).create(&params, &typed).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 409 => {
                // The name is taken. That is a success, unless the object is foreign.
                let found = self.check(cluster, object.kind, &object.name).await;
                found.map(drop)
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Returns the metadata of all objects with the ImCluster's label, foreign ones included.
    pub async fn labelled(
        &self,
        cluster: &ImCluster,
        kind: Kind,
    ) -> Result<Vec<ObjectMeta>, ApplyError> {
        let name = cluster.name_any();
        let namespace = cluster.namespace().unwrap_or_default();
        let api: Api<PartialObjectMeta<DynamicObject>> =
            Api::namespaced_with(self.client.clone(), &namespace, &resource(kind));
        let found = watches::list(&api, &name, watches::trim_metadata).await;
        match found.map_err(|error| *error) {
            Ok(found) => Ok(found.into_iter().map(|object| object.metadata).collect()),
            // An optional API was uninstalled.
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            Err(error) => Err(ApplyError::new("list", kind, &name, error)),
        }
    }

    /// Adds or removes the ImCluster as an owner. Fails if the object has changed since it
    /// was read.
    pub async fn change_owner(
        &self,
        cluster: &ImCluster,
        kind: Kind,
        object: &ObjectMeta,
        change: OwnerChange,
    ) -> Result<(), ApplyError> {
        let mut owners = object.owner_references.clone().unwrap_or_default();
        owners.retain(|owner| Some(&owner.uid) != cluster.meta().uid.as_ref());
        if change == OwnerChange::Adopt {
            self.confirm_owner(cluster).await?;
            owners.extend(cluster.controller_owner_ref(&()));
        }
        let name = object.name.as_deref().unwrap_or_default();
        // A merge patch replaces the whole list. `resourceVersion` keeps it from dropping an owner
        // that was added meanwhile.
        let patch = json!({"metadata": {
            "ownerReferences": owners,
            "resourceVersion": object.resource_version,
        }});
        self.api(cluster, kind)
            .patch_metadata(name, &PatchParams::default(), &Patch::Merge(&patch))
            .await
            .map_err(|error| ApplyError::new("set the owner of", kind, name, error))?;
        Ok(())
    }

    /// Deletes objects that the ImCluster owns and no longer needs. Labels are no proof:
    /// `kubectl expose` copies them.
    pub async fn prune(
        &self,
        cluster: &ImCluster,
        kind: Kind,
        is_needed: impl Fn(&str) -> bool,
    ) -> Result<(), ApplyError> {
        let namespace = cluster.namespace().unwrap_or_default();
        let mut found = self.labelled(cluster, kind).await?;
        found.retain(|object| {
            ownership::of(cluster, object) == Ownership::Owned
                && !is_needed(object.name.as_deref().unwrap_or_default())
        });
        for one in found.into_iter().take(PRUNED_MAX) {
            let (name, uid) = (one.name.unwrap_or_default(), one.uid.unwrap_or_default());
            // First, so that the watch does not report this deletion as an external change.
            self.known.drops(kind, &namespace, &name);
            delete(&self.client, &namespace, kind, &name, &Uid(uid), None).await?;
        }
        Ok(())
    }
}

/// Fails if the object is foreign.
pub fn check_ownership(
    cluster: &ImCluster,
    kind: Kind,
    object: &ObjectMeta,
) -> Result<(), ApplyError> {
    match ownership::of(cluster, object) {
        Ownership::Owned | Ownership::Ownerless => Ok(()),
        Ownership::Foreign(owner) => Err(ApplyError::NameConflict(NameConflict {
            kind: kind.kind,
            name: object.name.clone().unwrap_or_default(),
            owner,
        })),
    }
}

/// Changes some fields of exactly this object.
pub async fn merge(
    client: &Client,
    namespace: &str,
    kind: Kind,
    name: &str,
    uid: &Uid,
    mut change: serde_json::Value,
) -> Result<(), ApplyError> {
    // The API server rejects a patch that would change the UID.
    change["metadata"]["uid"] = json!(uid.0);
    api(client, namespace, kind)
        .patch(name, &PatchParams::default(), &Patch::Merge(&change))
        .await
        .map_err(|error| ApplyError::new("patch", kind, name, error))?;
    Ok(())
}

/// Deletes exactly this object. An object that no longer exists counts as deleted. Without
/// `grace_s`, the object's own grace period applies.
pub async fn delete(
    client: &Client,
    namespace: &str,
    kind: Kind,
    name: &str,
    uid: &Uid,
    grace_s: Option<u32>,
) -> Result<(), ApplyError> {
    let params = DeleteParams {
        grace_period_seconds: grace_s,
        preconditions: Some(Preconditions {
            uid: Some(uid.0.clone()),
            ..Preconditions::default()
        }),
        ..DeleteParams::default()
    };
    match api(client, namespace, kind).delete(name, &params).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(ApplyError::new("delete", kind, name, error)),
    }
}
