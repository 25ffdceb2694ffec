//! Reads the contents of a support bundle, one item after the other, each with its own timeout.
//!
//! A bundle is needed most when the cluster is broken. So the error of a read goes to [`Bundle`],
//! which notes the item as missing, and the collection continues. The `?` after `bundle.object` and
//! `bundle.log` only passes on a failure to write. Long lists and logs are cut on purpose; the
//! bundle states the [`limits`].

use std::time::Duration;

use anyhow::Context as _;
use carillon_crds::ImShard;
use futures_util::AsyncReadExt as _;
use k8s_openapi::api::core::v1::{
    ConfigMap, ContainerStatus, Node, PersistentVolumeClaim, Pod, Service,
};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ListParams, LogParams};
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Bundle;
use super::tail::Tail;
use crate::access::AdminConnection;
use crate::connect::{Connection, is_forbidden};
use crate::pods::{CLUSTER_LABEL, name as pod_name};
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::admin::AdminActor;
use carillon_cli::commands::admin::support_bundle::Part;
use carillon_cli::failure::advised;

/// Maximum number of objects of one kind.
const OBJECTS_MAX: u32 = 500;
/// Maximum number of lines to read from the end of each log.
const LOG_LINES_MAX: i64 = 20_000;
/// Maximum number of bytes to keep of each log.
/// `Tail` applies it here, because the API server's own byte limit would cut the newest lines.
const LOG_BYTES_MAX: usize = 4 << 20;
/// Timeout of one request.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// Timeout of one log.
/// A log that takes longer keeps the lines that have arrived.
const LOG_LIMIT: Duration = Duration::from_secs(60);
/// Selector for the operator's Pods.
const OPERATOR: &str = "app.kubernetes.io/name=carillon-operator";

/// The limits, for the readers of the bundle.
pub(super) fn limits() -> Value {
    json!({
        "objects_of_a_kind_max": OBJECTS_MAX,
        "log_lines_max": LOG_LINES_MAX,
        "log_bytes_max": LOG_BYTES_MAX,
        "read_limit_s": READ_LIMIT.as_secs(),
        "log_limit_s": LOG_LIMIT.as_secs(),
    })
}

/// Collects the Kubernetes objects of a cluster.
pub(super) async fn objects(
    bundle: &mut Bundle,
    connection: &Connection,
    name: &str,
) -> anyhow::Result<()> {
    let version = connection.client.apiserver_version();
    let version = in_time(version).await.context("the API server's version");
    bundle.object("kubernetes.json", version)?;
    bundle.object("events.json", events(connection, name).await)?;
    let objects = ClusterObjects { connection, name };
    bundle.object("pods.json", objects.list::<Pod>("pods").await)?;
    let claims = objects.list::<PersistentVolumeClaim>("persistentvolumeclaims");
    bundle.object("persistentvolumeclaims.json", claims.await)?;
    bundle.object("services.json", objects.list::<Service>("services").await)?;
    let budgets = objects.list::<PodDisruptionBudget>("poddisruptionbudgets");
    bundle.object("poddisruptionbudgets.json", budgets.await)?;
    bundle.object(
        "configmaps.json",
        objects.list::<ConfigMap>("configmaps").await,
    )?;
    bundle.object("imshards.json", objects.list::<ImShard>("imshards").await)?;
    let policies = objects.list::<NetworkPolicy>("networkpolicies");
    bundle.object("networkpolicies.json", policies.await)?;
    bundle.object("nodes.json", kubernetes_nodes(connection).await)
}

/// Objects of one cluster.
struct ClusterObjects<'a> {
    connection: &'a Connection,
    name: &'a str,
}

impl ClusterObjects<'_> {
    async fn list<K>(&self, resource: &str) -> anyhow::Result<Vec<K>>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + DeserializeOwned
            + Serialize,
    {
        let label = format!("{CLUSTER_LABEL}={}", self.name);
        let wanted = ListParams::default().labels(&label).limit(OBJECTS_MAX);
        let all = self.connection.all::<K>();
        match timeout(READ_LIMIT, all.list(&wanted)).await {
            Ok(Ok(found)) => Ok(found.items),
            Ok(Err(error)) => Err(self.connection.resource_error("list", resource, error)),
            Err(_) => Err(late()),
        }
    }
}

fn late() -> anyhow::Error {
    anyhow::anyhow!("the API server did not answer within {READ_LIMIT:?}")
}

async fn in_time<T>(asked: impl Future<Output = Result<T, kube::Error>>) -> anyhow::Result<T> {
    match timeout(READ_LIMIT, asked).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(late()),
    }
}

/// Returns the events of the cluster's objects.
/// Events have no labels of their objects, so all of the namespace are read and filtered by name.
async fn events(connection: &Connection, name: &str) -> anyhow::Result<Vec<Event>> {
    let found = timeout(READ_LIMIT, connection.events_of(ListParams::default())).await;
    let mut events = match found {
        Ok(Ok(events)) => events,
        Ok(Err(error)) => {
            return Err(connection.resource_error("list", "events.events.k8s.io", error));
        }
        Err(_) => return Err(late()),
    };
    events.retain(|event| {
        let regarding = event.regarding.as_ref();
        let about = regarding.and_then(|regarding| regarding.name.as_deref());
        about.is_some_and(|about| is_of(name, about))
    });
    Ok(events)
}

/// Whether a name belongs to the cluster, one of its members, their volumes or its Services.
/// For the cluster `chat`, these are names such as `chat`, `chat-0`, `chat-client`, `data-chat-0`
/// and `data-chat-0-restore-0123abcdef`.
fn is_of(cluster: &str, name: &str) -> bool {
    // Reduce the name of a volume claim to that of its member.
    let volume = ["data-", "warm-"].iter();
    let member = volume.filter_map(|volume| name.strip_prefix(volume)).next();
    let restored = member.and_then(|member| member.rsplit_once("-restore-"));
    // The cluster's own name may contain `-restore-`. A real suffix follows the whole member name.
    let restored = restored.filter(|(member, _)| member.len() > cluster.len());
    let member = restored.map(|(member, _)| member).or(member);
    // The cluster's own name may begin like that of a volume claim.
    is_own_name(cluster, name) || member.is_some_and(|member| is_own_name(cluster, member))
}

/// Whether a name is that of the cluster, one of its members or one of its Services.
fn is_own_name(cluster: &str, name: &str) -> bool {
    let Some(rest) = name.strip_prefix(cluster) else {
        return false;
    };
    let number = |rest: &str| {
        let digits = rest.strip_prefix('-').unwrap_or_default();
        !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
    };
    ["", "-client", "-admin"].contains(&rest) || number(rest)
}

/// Returns the Kubernetes nodes, with the fields that affect scheduling.
async fn kubernetes_nodes(connection: &Connection) -> anyhow::Result<Vec<Value>> {
    let all = Api::<Node>::all(connection.client.clone());
    let wanted = ListParams::default().limit(OBJECTS_MAX);
    let found = match timeout(READ_LIMIT, all.list(&wanted)).await {
        Ok(Ok(found)) => found.items,
        Ok(Err(error)) if is_forbidden(&error) => {
            return Err(advised(
                "no permission to list nodes",
                "ask for a ClusterRole with the verb list on nodes",
            ));
        }
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => return Err(late()),
    };
    Ok(found.iter().map(kubernetes_node).collect())
}

fn kubernetes_node(node: &Node) -> Value {
    let (spec, status) = (node.spec.as_ref(), node.status.as_ref());
    json!({
        "name": node.metadata.name,
        "labels": node.metadata.labels,
        "creationTimestamp": node.metadata.creation_timestamp,
        "deletionTimestamp": node.metadata.deletion_timestamp,
        "unschedulable": spec.and_then(|spec| spec.unschedulable),
        "taints": spec.and_then(|spec| spec.taints.as_ref()),
        "conditions": status.and_then(|status| status.conditions.as_ref()),
        "allocatable": status.and_then(|status| status.allocatable.as_ref()),
        "nodeInfo": status.and_then(|status| status.node_info.as_ref()),
    })
}

/// Collects the current logs of the members, and those from before the last restart.
pub(super) async fn member_logs(
    bundle: &mut Bundle,
    connection: &Connection,
    name: &str,
) -> anyhow::Result<()> {
    let pods = match timeout(READ_LIMIT, connection.member_pods(name)).await {
        Ok(Ok(pods)) => pods,
        Ok(Err(error)) => return bundle.log("logs", Err(error)),
        Err(_) => return bundle.log("logs", Err(late())),
    };
    for pod in &pods {
        logs(bundle, connection, &connection.all(), pod, "logs").await?;
    }
    Ok(())
}

/// Reads the logs of all containers of a Pod.
async fn logs(
    bundle: &mut Bundle,
    connection: &Connection,
    api: &Api<Pod>,
    pod: &Pod,
    folder: &str,
) -> anyhow::Result<()> {
    let status = pod.status.as_ref();
    let containers = status.iter().flat_map(|status| &status.container_statuses);
    for ContainerStatus {
        name,
        restart_count,
        ..
    } in containers.flatten()
    {
        let file = format!("{folder}/{}.{name}", pod_name(pod));
        let log = log(connection, api, pod, name, false).await;
        bundle.log(&format!("{file}.log"), log)?;
        if *restart_count > 0 {
            let log = self::log(connection, api, pod, name, true).await;
            bundle.log(&format!("{file}.previous.log"), log)?;
        }
    }
    Ok(())
}

async fn log(
    connection: &Connection,
    api: &Api<Pod>,
    pod: &Pod,
    container: &str,
    previous: bool,
) -> anyhow::Result<String> {
    let wanted = LogParams {
        container: Some(container.to_owned()),
        previous,
        tail_lines: Some(LOG_LINES_MAX),
        ..LogParams::default()
    };
    let mut tail = Tail::new(LOG_BYTES_MAX);
    let reading = async {
        let log = api.log_stream(pod_name(pod), &wanted).await;
        let log = log.map_err(|error| connection.resource_error("get", "pods/log", error))?;
        let mut log = std::pin::pin!(log);
        let mut bytes = vec![0; 64 << 10];
        loop {
            match log.read(&mut bytes).await? {
                0 => return anyhow::Ok(()),
                count => tail.push(&bytes[..count]),
            }
        }
    };
    match timeout(LOG_LIMIT, reading).await {
        Ok(read) => read?,
        Err(_) => tail.push(b"\n(timeout: the remaining lines are missing)\n"),
    }
    Ok(tail.text())
}

/// Collects the operator's Pods and logs.
pub(super) async fn operator(
    bundle: &mut Bundle,
    connection: &Connection,
    namespace: &str,
) -> anyhow::Result<()> {
    let wanted = ListParams::default().labels(OPERATOR).limit(OBJECTS_MAX);
    let everywhere = Api::<Pod>::all(connection.client.clone());
    // Listing all namespaces may be forbidden. Then try the namespace from the command line.
    let found = match in_time(everywhere.list(&wanted)).await {
        Ok(found) => Ok(found),
        Err(_) => {
            let there = Api::<Pod>::namespaced(connection.client.clone(), namespace);
            in_time(there.list(&wanted)).await
        }
    };
    let pods = match found {
        Ok(found) if found.items.is_empty() => Err(anyhow::anyhow!(
            "cannot find the operator; set its namespace with --operator-namespace"
        )),
        Ok(found) => Ok(found.items),
        Err(error) => Err(error.context(format!("pods in namespace {namespace}"))),
    };
    let pods = match pods {
        Ok(pods) => pods,
        Err(error) => return bundle.log("operator", Err(error)),
    };
    bundle.object("operator/pods.json", anyhow::Ok(&pods))?;
    for pod in &pods {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or(namespace);
        let api = Api::namespaced(connection.client.clone(), namespace);
        logs(bundle, connection, &api, pod, "operator").await?;
    }
    Ok(())
}

/// Collects the cluster's state from its admin API.
pub(super) async fn admin(
    bundle: &mut Bundle,
    connection: &Connection,
    name: &str,
    given: &Cluster,
) -> anyhow::Result<()> {
    let reached = match timeout(READ_LIMIT, AdminConnection::open(connection, name, given)).await {
        Ok(Ok(reached)) => reached,
        Ok(Err(error)) => return bundle.log("admin", Err(error)),
        Err(_) => return bundle.log("admin", Err(late())),
    };
    // With JSON, the choice of the member prints no note.
    let actor = AdminActor::default();
    let client = actor.connect(&reached.cluster, Output::Json).await?;
    for part in Part::ALL {
        let said = part.ask(&client).await;
        let said = said.map_err(|error| reached.explained(error));
        bundle.object(&format!("admin/{}.json", part.name()), said)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundle_has_only_events_of_its_cluster() {
        for own in [
            "chat",
            "chat-0",
            "data-chat-1",
            "data-chat-1-restore-0123abcdef",
            "warm-chat-12",
            "chat-client",
        ] {
            assert!(is_of("chat", own), "{own}");
        }
        for own in ["data-x", "data-x-0", "data-data-x-0"] {
            assert!(is_of("data-x", own), "{own}");
        }
        for other in [
            "chat-2-0",
            "chats",
            "chat-",
            "data-chats-1",
            "mychat",
            "chat-x1",
        ] {
            assert!(!is_of("chat", other), "{other}");
        }
    }
}
