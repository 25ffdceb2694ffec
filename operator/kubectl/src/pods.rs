//! The Pods of members: which are ready, which one to try next, and why the others are not ready.
//! Pure.
//!
//! A *member* is a Pod of the cluster with its volumes, and its *node* is the Carillon process in
//! it. The port-forward of the kubectl plugin uses this module to choose its target.

use std::collections::BTreeSet;

use carillon_crds::ImCluster;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};

use carillon_cli::failure::advised;

/// Label with the cluster of an object.
pub(super) const CLUSTER_LABEL: &str = "carillon.dev/cluster";
/// Label with the member of an object.
pub(super) const MEMBER_LABEL: &str = "carillon.dev/member";
/// Name of the node's container.
pub(super) const CONTAINER: &str = "node";
/// Ports for clients, for the admin API, for browsers and for the console.
/// They must equal those in `operator/src/build.rs`, with which the operator creates the Pods.
pub(super) const CLIENT_PORT: u16 = 7400;
pub(super) const ADMIN_PORT: u16 = 7700;
pub(super) const WEB_PORT: u16 = 7800;
pub(super) const CONSOLE_PORT: u16 = 7900;

/// Selector for the Pods of all members of a cluster.
pub(super) fn selector(cluster: &str) -> String {
    format!("{CLUSTER_LABEL}={cluster},{MEMBER_LABEL}")
}

/// Name of a Pod.
pub(super) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Whether a Pod serves the console. During a rollout only some do.
pub(super) fn has_console(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let nodes = containers.filter(|container| container.name == CONTAINER);
    let mut ports = nodes.flat_map(|node| node.ports.iter().flatten());
    ports.any(|port| port.container_port == i32::from(CONSOLE_PORT))
}

/// Returns the Pods that can answer at a port. Without a quorum no member is ready, and its recovery
/// needs the admin API and the console. A node that waits to join has not passed its startup probe,
/// and has neither.
pub(super) fn reachable(pods: &[Pod], port: u16) -> Vec<String> {
    let those = |is_fit: fn(&Pod) -> bool| -> Vec<String> {
        let has_port = |pod: &Pod| port != CONSOLE_PORT || has_console(pod);
        let fit = pods.iter().filter(|pod| has_port(pod) && is_fit(pod));
        fit.map(|pod| name(pod).to_owned()).collect()
    };
    let ready = those(is_serving);
    if ready.is_empty() && matches!(port, ADMIN_PORT | CONSOLE_PORT) {
        return those(is_live);
    }
    ready
}

/// The node has passed its startup probe and is not being deleted. It need not be ready.
fn is_live(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && container(pod).is_some_and(|node| node.started == Some(true))
}

fn is_serving(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Returns the status of the node's container.
pub(super) fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let status = pod.status.as_ref()?;
    let mut all = status.container_statuses.iter().flatten();
    all.find(|container| container.name == CONTAINER)
}

/// Returns a line for each Pod that is not ready, with the reason.
pub(super) fn unready_reasons(pods: &[Pod]) -> Vec<String> {
    let away = pods.iter().filter(|pod| !is_serving(pod));
    away.map(|pod| format!("{}: {}", name(pod), unready_reason(pod)))
        .collect()
}

fn unready_reason(pod: &Pod) -> String {
    if pod.metadata.deletion_timestamp.is_some() {
        return "its Pod is terminating".to_owned();
    }
    let state = container(pod).and_then(|container| container.state.as_ref());
    if let Some(waiting) = state.and_then(|state| state.waiting.as_ref()) {
        let reason = waiting.reason.as_deref().unwrap_or("waits");
        return match &waiting.message {
            Some(message) => format!("its container is not running: {reason}, {message}"),
            None => format!("its container is not running: {reason}"),
        };
    }
    if let Some(ended) = state.and_then(|state| state.terminated.as_ref()) {
        return format!("its container exited with code {}", ended.exit_code);
    }
    if let Some(unscheduled) = pod.status.as_ref().and_then(unscheduled) {
        return format!("its Pod cannot be scheduled: {unscheduled}");
    }
    match state {
        Some(_) => "its node is starting or catching up".to_owned(),
        None => "its container does not exist yet".to_owned(),
    }
}

fn unscheduled(status: &PodStatus) -> Option<&str> {
    let mut conditions = status.conditions.iter().flatten();
    let found = conditions
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    found.and_then(|condition| condition.message.as_deref())
}

/// Returns the error for a cluster without a ready member.
pub(super) fn no_ready_member(cluster: &str, pods: &[Pod]) -> anyhow::Error {
    let waits = unready_reasons(pods).join("; ");
    if waits.is_empty() {
        return advised(
            format!("no member of {cluster} is ready: the cluster has no Pods"),
            format!(
                "check the cluster with: kubectl carillon status {cluster}; if it is hibernated, \
                 run: kubectl carillon wake {cluster}"
            ),
        );
    }
    advised(
        format!("no member of {cluster} is ready: {waits}"),
        format!(
            "check the cluster with: kubectl carillon status {cluster}; and its logs with: kubectl \
             carillon logs {cluster}"
        ),
    )
}

/// The order in which Pods are tried: the last successful one, then those without a failure, then
/// the others.
#[derive(Debug, Default)]
pub(super) struct Choice {
    last: Option<String>,
    failed: BTreeSet<String>,
}

impl Choice {
    /// Returns the ready Pods in the order in which to try them.
    pub(super) fn order(&self, serving: &[String]) -> Vec<String> {
        let mut order = serving.to_vec();
        // `false` sorts first, and the sort keeps the given order among equals.
        order.sort_by_key(|pod| (Some(pod) != self.last.as_ref(), self.failed.contains(pod)));
        order
    }

    pub(super) fn worked(&mut self, pod: &str) {
        self.failed.remove(pod);
        self.last = Some(pod.to_owned());
    }

    pub(super) fn failed(&mut self, pod: &str) {
        if self.last.as_deref() == Some(pod) {
            self.last = None;
        }
        self.failed.insert(pod.to_owned());
    }
}

/// Returns the node ID of a member.
pub(super) fn node_of(cluster: &ImCluster, member: &str) -> anyhow::Result<u64> {
    let members = cluster.status.iter().flat_map(|status| &status.members);
    let Some(found) = members.clone().find(|other| other.name == member) else {
        let there: Vec<&str> = members.map(|member| member.name.as_str()).collect();
        let advice = if there.is_empty() {
            "the cluster has no members yet".to_owned()
        } else {
            format!("use one of: {}", there.join(", "))
        };
        return Err(advised(format!("member {member} does not exist"), advice));
    };
    found.node_id.ok_or_else(|| {
        advised(
            format!("{member} has no node in the cluster yet"),
            "wait until it has joined; check with: kubectl carillon status NAME",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(name: &str, status: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": name}, "status": status}))
            .expect("a Pod")
    }

    fn ready(name: &str) -> Pod {
        pod(
            name,
            json!({"conditions": [{"type": "Ready", "status": "True"}]}),
        )
    }

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn terminating_and_unready_pods_are_skipped() {
        let mut ending = ready("chat-1");
        ending.metadata.deletion_timestamp =
            serde_json::from_value(json!("2026-11-01T00:00:00Z")).ok();
        let unready = json!({"conditions": [{"type": "Ready", "status": "False"}]});
        let pods = [ready("chat-0"), ending, pod("chat-2", unready)];
        assert_eq!(reachable(&pods, CLIENT_PORT), ["chat-0"]);
    }

    #[test]
    fn admin_port_and_console_of_a_live_member_are_used_when_none_is_ready() {
        let running = |name: &str, started: bool| {
            let node = json!({
                "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "started": started,
            });
            pod(name, json!({"containerStatuses": [node]}))
        };
        let mut pods = [
            running("chat-0", false),
            running("chat-1", true),
            ready("chat-2"),
        ];
        assert_eq!(reachable(&pods, ADMIN_PORT), ["chat-2"]);
        assert_eq!(reachable(&pods[..2], ADMIN_PORT), ["chat-1"]);
        assert!(reachable(&pods[..2], CLIENT_PORT).is_empty());
        assert!(reachable(&pods, CONSOLE_PORT).is_empty());
        let node = json!({"name": "node", "ports": [{"containerPort": CONSOLE_PORT}]});
        pods[1].spec = serde_json::from_value(json!({"containers": [node]})).ok();
        assert_eq!(reachable(&pods, CONSOLE_PORT), ["chat-1"]);
    }

    #[test]
    fn each_unready_pod_reports_its_reason() {
        let crashed = json!({"containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 4,
            "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s"}},
        }]});
        let nowhere = json!({"conditions": [{
            "type": "PodScheduled", "status": "False", "message": "0/3 nodes are available",
        }]});
        let pods = [
            ready("chat-0"),
            pod("chat-1", crashed),
            pod("chat-2", nowhere),
        ];
        assert_eq!(
            unready_reasons(&pods),
            [
                "chat-1: its container is not running: CrashLoopBackOff, back-off 40s",
                "chat-2: its Pod cannot be scheduled: 0/3 nodes are available",
            ]
        );
        let said = no_ready_member("chat", &pods[1..]).to_string();
        assert!(
            said.starts_with("no member of chat is ready: chat-1: "),
            "{said}"
        );
        assert!(
            no_ready_member("chat", &[])
                .to_string()
                .ends_with("the cluster has no Pods")
        );
    }

    #[test]
    fn failed_pod_is_tried_last() {
        let all = names(&["chat-0", "chat-1", "chat-2"]);
        let mut choice = Choice::default();
        assert_eq!(choice.order(&all), all);
        choice.worked("chat-1");
        assert_eq!(choice.order(&all), ["chat-1", "chat-0", "chat-2"]);
        choice.failed("chat-1");
        choice.failed("chat-0");
        assert_eq!(choice.order(&all), ["chat-2", "chat-0", "chat-1"]);
        assert_eq!(choice.order(&all[..2]), all[..2], "there is no other Pod");
        choice.worked("chat-0");
        assert_eq!(choice.order(&all), ["chat-0", "chat-2", "chat-1"]);
    }

    #[test]
    fn node_id_is_found_by_member_name() {
        let cluster: ImCluster = serde_json::from_value(json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat"},
            "spec": {"version": "0.3.0", "storage": {"size": "10Gi"}},
            "status": {"members": [
                {"name": "chat-0", "state": "Ready", "updated": true, "nodeId": 4},
                {"name": "chat-1", "state": "Starting", "updated": true},
            ]},
        }))
        .expect("an ImCluster");
        assert_eq!(node_of(&cluster, "chat-0").expect("chat-0 exists"), 4);
        let error = node_of(&cluster, "chat-1").expect_err("chat-1 has not joined");
        assert_eq!(error.to_string(), "chat-1 has no node in the cluster yet");
        let error = node_of(&cluster, "chat-4").expect_err("chat-4 does not exist");
        assert_eq!(error.to_string(), "member chat-4 does not exist");
    }
}
