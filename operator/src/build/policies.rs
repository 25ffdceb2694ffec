//! Policies for the Pods: PodDisruptionBudget, NetworkPolicy and PodMonitor.
//!
//! Each function returns `None` if the spec needs no such object, and the reconciler then deletes
//! an earlier one. A *member* is a Pod with one Carillon node. Shards need a majority of their
//! replicas, so the budget limits evictions as the plan limits restarts.

use std::collections::BTreeSet;

use carillon_operator_plan::MemberName;
use serde_json::json;

use super::kinds::{DISRUPTION_BUDGET, NETWORK_POLICY, Object, POD_MONITOR};
use super::{
    ADMIN_PORT, CLIENT_PORT, CONSOLE_PORT, Context, HTTP_PORT, MEMBER_LABEL, PEER_PORT, WEB_PORT,
};

/// Interval in which Prometheus scrapes the metrics.
const SCRAPE_INTERVAL: &str = "15s";

/// Allows the eviction of one member at a time, out of `members`. Members that are being removed
/// count, because they still have replicas. With one replica per shard there is no budget: it would
/// block evictions permanently.
///
/// A budget can only count, and knows no zones or shards. So while members are unavailable, it leaves out
/// the `evictable` ones, and needs all others. One object changes at once, and two would not.
pub fn disruption_budget(
    context: &Context<'_>,
    members: usize,
    evictable: Option<&BTreeSet<MemberName>>,
) -> Option<Object> {
    let spec = &context.cluster.spec;
    // A lower factor may not be in effect yet.
    let status = context.cluster.status.as_ref();
    let replicas = status.and_then(|status| status.replication_factor);
    if spec.replication_factor.max(replicas.unwrap_or_default()) == 1 {
        return None;
    }

    let mut selector = json!({"matchLabels": context.selector()});
    if let Some(group) = evictable.filter(|group| !group.is_empty()) {
        let names: Vec<&str> = group.iter().map(MemberName::as_str).collect();
        selector["matchExpressions"] =
            json!([{"key": MEMBER_LABEL, "operator": "NotIn", "values": names}]);
    }
    // Members that the spec wants but that do not exist yet count as unavailable.
    let members = members.max(spec.nodes as usize);
    let budget = json!({
        // An absolute number instead of maxUnavailable, which Kubernetes supports only for Pods with a
        // known controller.
        "minAvailable": members.saturating_sub(evictable.map_or(1, BTreeSet::len)),
        "selector": selector,
        // A member without a quorum is not ready, but it may have the last replica of a shard.
        // So an unready Pod may be evicted only while the ready ones meet the budget.
        "unhealthyPodEvictionPolicy": "IfHealthyBudget",
    });
    Some(Object::new(
        DISRUPTION_BUDGET,
        context.name.to_owned(),
        context.metadata(context.name),
        json!({"spec": budget}),
    ))
}

/// Opens the ports for clients, probes and metrics to all. Only members reach the peer port, and
/// only members and the operator reach the admin port.
pub fn network_policy(context: &Context<'_>) -> Option<Object> {
    if !context.cluster.spec.network_policy.enabled {
        return None;
    }
    let members = json!({"podSelector": {"matchLabels": context.selector()}});
    // The operator may run in any namespace. Any Pod can copy its label, but the admin port also
    // requires a client certificate.
    let operator = json!({
        "namespaceSelector": {},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "carillon-operator"}},
    });
    let port = |number: u16| json!({"protocol": "TCP", "port": number});
    let mut open = vec![port(CLIENT_PORT), port(HTTP_PORT)];
    open.extend(context.cluster.spec.web.is_some().then(|| port(WEB_PORT)));
    let console = context.cluster.spec.console.as_ref();
    open.extend(console.map(|_| port(CONSOLE_PORT)));
    let policy = json!({
        "podSelector": {"matchLabels": context.selector()},
        "policyTypes": ["Ingress"],
        "ingress": [
            {"ports": open},
            {"from": [members.clone()], "ports": [port(PEER_PORT)]},
            {"from": [members, operator], "ports": [port(ADMIN_PORT)]},
        ],
    });
    Some(Object::new(
        NETWORK_POLICY,
        context.name.to_owned(),
        context.metadata(context.name),
        json!({"spec": policy}),
    ))
}

/// Tells the Prometheus Operator to scrape the members. The spec's labels let a Prometheus select
/// this monitor, and `podTargetLabels` adds the cluster and the member to each metric.
pub fn pod_monitor(context: &Context<'_>) -> Option<Object> {
    let monitoring = &context.cluster.spec.monitoring;
    if !monitoring.enabled {
        return None;
    }
    let mut metadata = context.metadata(context.name);
    for (key, value) in &monitoring.labels {
        metadata["labels"][key] = json!(value);
    }
    let monitor = json!({
        "selector": {"matchLabels": context.selector()},
        "podMetricsEndpoints": [{
            "port": "http",
            "path": "/metrics",
            "interval": SCRAPE_INTERVAL,
        }],
        "podTargetLabels": [super::CLUSTER_LABEL, super::MEMBER_LABEL],
    });
    Some(Object::new(
        POD_MONITOR,
        context.name.to_owned(),
        metadata,
        json!({"spec": monitor}),
    ))
}
