//! Tells each node its zone.
//!
//! The controller queues each Pod for which [`needs_zone_annotation`] holds, and runs [`begin`] for
//! it. The cluster needs the zones to keep the replicas of a shard apart.
//!
//! A Pod cannot read the labels of its Kubernetes node. So the operator copies the zone into an
//! annotation when the Pod is scheduled. The kubelet writes it to the node's
//! `placement.zones_file`, and the node waits for that.

use std::time::Duration;

use carillon_operator_plan::Uid;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::apply;
use crate::build::kinds::POD;
use crate::build::{PLACEMENT_ANNOTATION, ZONE_KEY_ANNOTATION};
use crate::caches::{self, Caches};
use crate::queue::Key;
use crate::work_queue::Reconciliation;

/// Timeout of the request. Also the time until the Pod is checked again: by then the cache has the change.
const PATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a Pod is scheduled, and does not know its zone yet.
pub fn needs_zone_annotation(pod: &Pod) -> bool {
    let has = |key| pod.annotations().contains_key(key);
    let is_scheduled = pod.spec.iter().any(|spec| spec.node_name.is_some());
    // Only the Pods of members have the first annotation. It names the label with the zone.
    is_scheduled && has(ZONE_KEY_ANNOTATION) && !has(PLACEMENT_ANNOTATION)
}

/// Returns the task that annotates a Pod with its zone. Returns `None` if the Pod needs no annotation, or
/// if its Kubernetes node is not in the cache yet.
/// The watch of Kubernetes nodes queues the Pod again when that one arrives.
pub fn begin(client: &Client, caches: &Caches, key: &Key) -> Option<Reconciliation> {
    let pod = caches::get(&caches.pods, key).filter(|pod| needs_zone_annotation(pod))?;
    let host_name = pod.spec.as_ref()?.node_name.as_ref()?;
    let host = caches.hosts.get(&ObjectRef::new(host_name))?;

    // Without the label, the node is in no zone.
    let zone = host
        .labels()
        .get(pod.annotations().get(ZONE_KEY_ANNOTATION)?);
    let placement = format!("{host_name} {}", zone.map_or("", String::as_str));
    let change = json!({"metadata": {"annotations": {PLACEMENT_ANNOTATION: placement}}});

    let (client, (namespace, name), uid) = (client.clone(), key.clone(), Uid(pod.uid()?));
    Some(Box::pin(async move {
        let patch = apply::merge(&client, &namespace, POD, &name, &uid, change);
        let Ok(result) = tokio::time::timeout(PATCH_TIMEOUT, patch).await else {
            tracing::warn!(
                namespace,
                pod = name,
                "zone annotation timed out; will retry"
            );
            return None;
        };
        let log = |error: &_| tracing::warn!(namespace, %error, "cannot tell a Pod its zone");
        result.inspect_err(log).ok().map(|()| PATCH_TIMEOUT)
    }))
}
