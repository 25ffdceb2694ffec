//! Checks that the Pods of a spec can start, before a running member is stopped for them.
//!
//! A *member* is a Pod with its volumes. Without this *preflight*, a mistake such as a missing
//! Secret would take one down. The reconciler first checks the [`crate::references`], and calls
//! [`check`], which only asks the API server. Then it starts a *preflight Pod* that runs the node's
//! own check, and reads it with [`result`].
//!
//! Before a *restore in place*, which replaces all data with a backup, that Pod also verifies the
//! backup.

use std::collections::BTreeMap;

use carillon_crds::quantity;
use carillon_operator_plan::{MemberName, ObservedState, Preflight, Start};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::PostParams;
use kube::{Api, Client};

use crate::apply::api_message;
use crate::build::config::NodeFiles;
use crate::build::{Context, pod};
use crate::{observe, releases};

/// The scheduler's reasons for a Kubernetes node that cannot take one more Pod. It may still
/// take a member in place of the old one, so they do not stop a rollout.
const NODE_IS_FULL: [&str; 3] = [
    "existing pods anti-affinity",
    "Too many pods",
    "Insufficient",
];

/// Maximum age of the check of a backup when a restore in place begins, in seconds. A higher value
/// saves checks, but leaves more time in which the backup may be deleted or damaged.
const BACKUP_CHECK_AGE_S_MAX: u64 = 300;

/// Why the Pods of a spec could not start. The text says what to change.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error("the API server rejects the Pods of this spec: {}", api_message(.0))]
    RejectedPod(Box<kube::Error>),
    #[error("the new Pod would exceed {0} of a ResourceQuota; raise it, or lower spec.resources")]
    Quota(String),
}

/// Parses a quantity of memory or CPU, in thousandths.
fn thousandths(text: &str) -> Option<u64> {
    match text.strip_suffix('m') {
        Some(number) => number.parse().ok(),
        None => quantity::bytes(text)?.checked_mul(1_000),
    }
}

/// Returns a resource that exceeds a quota, even without the `old` Pod. `error` ends like
/// `requested: limits.cpu=2, used: limits.cpu=3, limited: limits.cpu=4`.
/// An error that cannot be parsed gives `None`, so the rollout goes on.
fn exceeded_resource(error: &str, old: &PodSpec) -> Option<String> {
    let amounts = |title: &str| -> Option<BTreeMap<&str, u64>> {
        let list = error.split_once(title)?.1.split(", ").next()?;
        let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, amount)| Some((name, thousandths(amount)?)))
            .collect()
    };
    let (used, limited) = (amounts("used: ")?, amounts("limited: ")?);

    // The old Pod is deleted first, so its share of the quota is free for the new one.
    let freed = |resource: &str| {
        // In a quota, `cpu` means `requests.cpu`.
        let (kind, name) = resource.split_once('.').unwrap_or(("requests", resource));
        let containers = old
            .containers
            .iter()
            .chain(old.init_containers.iter().flatten());
        let amounts = containers.filter_map(|container| {
            let resources = container.resources.as_ref()?;
            let amounts = if kind == "limits" {
                &resources.limits
            } else {
                &resources.requests
            };
            thousandths(&amounts.as_ref()?.get(name)?.0)
        });
        // The number of Pods does not change.
        (!resource.ends_with("pods")).then(|| amounts.sum::<u64>())
    };

    amounts("requested: ")?
        .into_iter()
        .find_map(|(resource, requested)| {
            let growth = requested
                .checked_sub(freed(resource)?)
                .filter(|growth| *growth > 0)?;
            (used.get(resource)? + growth > *limited.get(resource)?).then(|| resource.to_owned())
        })
}

/// Asks the API server whether it would accept the new Pod of `member`.
///
/// # Errors
/// The first problem that was found.
pub async fn check(
    client: &Client,
    context: &Context<'_>,
    files: &NodeFiles,
    member: &MemberName,
) -> Result<(), PreflightError> {
    let pod: Pod = serde_json::from_value(pod::pod(context, files, member, &Start::Join).body)
        .map_err(|error| PreflightError::RejectedPod(Box::new(kube::Error::SerdeError(error))))?;

    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let pods: Api<Pod> = Api::namespaced(client.clone(), context.namespace);
    match pods.create(&dry_run, &pod).await {
        Ok(_) => Ok(()),
        // The old Pod still has the name and its share of a quota. The API server checks both after
        // the Pod's validity.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        Err(kube::Error::Api(status)) if status.message.contains("exceeded quota") => {
            let old = pods.get_opt(member.as_str()).await;
            let old = old.map_err(|error| PreflightError::RejectedPod(Box::new(error)))?;
            let old = old.and_then(|old| old.spec).unwrap_or_default();
            let exceeded = exceeded_resource(&status.message, &old);
            exceeded.map_or(Ok(()), |resource| Err(PreflightError::Quota(resource)))
        }
        Err(error) => Err(PreflightError::RejectedPod(Box::new(error))),
    }
}

/// Returns the result of a preflight Pod. With `may_skip`, a Pod that finds no capacity passes.
/// A restore in place cannot be undone, so the caller never sets `may_skip` for it.
pub fn result(pod: &Pod, may_skip: bool) -> Preflight {
    let container = observe::node_container(pod);
    let exit = container.and_then(|container| container.state.as_ref()?.terminated.as_ref());
    if exit.is_some_and(|exit| exit.exit_code == 0) {
        return match pulled_images(pod) {
            Preflight::Passed if releases::is_awaited(pod) => Preflight::Running,
            result => result,
        };
    }
    // Ignore the other containers. They only pull an image or report its release, and may fail.
    let mut alone = pod.clone();
    if let Some(status) = &mut alone.status {
        status.container_statuses = Some(Vec::from_iter(container.cloned()));
    }
    let trouble = observe::parse_pod(&alone).trouble;
    match (container.and_then(observe::last_error), trouble) {
        (Some(error), _) => Preflight::Failed(format!("the node rejects this spec: {error}")),
        (None, Some(trouble))
            if may_skip && NODE_IS_FULL.iter().any(|text| trouble.contains(text)) =>
        {
            Preflight::Passed
        }
        (None, Some(trouble)) => {
            Preflight::Failed(format!("a Pod of this spec cannot start: {trouble}"))
        }
        (None, None) => Preflight::Running,
    }
}

/// Whether the kubelet has pulled the images of all containers.
fn pulled_images(pod: &Pod) -> Preflight {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    for container in containers.flatten() {
        let waiting = container.state.iter().flat_map(|state| &state.waiting);
        match waiting.flat_map(|waiting| waiting.reason.as_deref()).next() {
            Some("ContainerCreating") => return Preflight::Running,
            // Such as `ErrImagePull`. Any other state comes after the pull.
            Some(reason) if reason.contains("Image") => {
                let (image, name) = (&container.image, &container.name);
                return Preflight::Failed(format!(
                    "cannot pull the image {image} of the container {name}: {reason}"
                ));
            }
            _ => {}
        }
    }
    Preflight::Passed
}

/// Whether the check of a backup is too old to begin a restore in place, such as after a pause.
/// It expires only while a member runs that the restore would stop.
pub fn has_expired(pod: &Pod, observed: &ObservedState) -> bool {
    let exit = observe::node_container(pod)
        .and_then(|container| container.state.as_ref()?.terminated.as_ref());
    let ended_s = exit
        .and_then(|exit| exit.finished_at.as_ref())
        .map(observe::seconds);
    observed.awaits_restore
        && observed.pods.values().any(|pod| !pod.terminating)
        && ended_s.is_some_and(|ended_s| observed.now_s > ended_s + BACKUP_CHECK_AGE_S_MAX)
}

/// Whether a preflight Pod has ended without a result. After an error it would restart.
pub fn was_evicted(pod: &Pod) -> bool {
    observe::parse_pod(pod).ended && result(pod, false) != Preflight::Passed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn check_of_a_backup_expires_until_the_restore_has_begun() {
        let exit = json!({"exitCode": 0, "finishedAt": "1970-01-01T00:00:00Z"});
        let check: Pod = serde_json::from_value(json!({"status": {"containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": exit},
        }]}}))
        .expect("a Pod");
        let has_expired = |now_s, terminating| {
            let member = carillon_operator_plan::Pod {
                terminating,
                ..observe::parse_pod(&Pod::default())
            };
            let observed = ObservedState {
                now_s,
                existing_cluster_id: None,
                awaits_restore: true,
                replacing: None,
                other_cluster: None,
                inactive: Default::default(),
                claims: BTreeMap::new(),
                warm: BTreeMap::new(),
                pods: [(MemberName::new("chat", 0), member)].into(),
                hosts: BTreeMap::new(),
                cluster: Err(String::new()),
            };
            has_expired(&check, &observed)
        };
        assert!(has_expired(301, false));
        assert!(!has_expired(300, false) && !has_expired(301, true));
    }

    #[test]
    fn quota_counts_what_the_old_pod_frees() {
        let resources = json!({"requests": {"cpu": "100m", "memory": "256Mi"}});
        let old = json!({"containers": [{"name": "node", "resources": resources}]});
        let old = serde_json::from_value(old).expect("a Pod");
        let exceeded = |memory: &str| {
            let error = format!(
                "pods \"chat-0\" is forbidden: exceeded quota: q, \
                 requested: cpu=100m,pods=1,requests.memory={memory}, \
                 used: cpu=300m,pods=3,requests.memory=768Mi, \
                 limited: cpu=300m,pods=3,requests.memory=1Gi"
            );
            exceeded_resource(&error, &old)
        };
        assert_eq!(exceeded("512Mi"), None);
        assert_eq!(exceeded("513Mi").as_deref(), Some("requests.memory"));
    }
}
