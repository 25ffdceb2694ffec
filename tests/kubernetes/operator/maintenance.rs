//! What a new operator would change in Pods waits for the cluster's maintenance window.

use anyhow::ensure;
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, READY_LIMIT, is, is_ready};
use carillon_e2e::{Cluster, Order, turn};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::rolling_update::pod_uids;

/// Its Pod has a template with a sidecar, which the operator must not take for the node.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn pod_of_an_earlier_operator_restarts_only_in_the_maintenance_window() -> anyhow::Result<()>
{
    let _turn = turn(1, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators("a maintenance window").await? else {
        return Ok(());
    };
    let sidecar = json!({
        "name": "agent",
        "image": Cluster::tools_image(),
        "command": ["sleep", "3600"],
        "restartPolicy": "Always",
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    let spec = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "shards": 2,
        "search": {"enabled": true},
        // The sidecar ignores SIGTERM, so it uses the whole grace period, also that for streams.
        "config": {"clients": {"sessions_max": 200}},
        "podTemplate": {
            "initContainers": [sidecar],
            "volumes": [{"name": "scratch", "emptyDir": {}}],
            "terminationGracePeriodSeconds": 6,
        },
    });
    let chat = ChatCluster::create(&cluster, "maintenance", &spec).await?;
    chat.ready().await?;
    let before = pod_uids(&chat).await?;

    // All tests share the operator. So the Pod gets the revision that another one would have built.
    let older =
        Patch::Merge(json!({"metadata": {"annotations": {"carillon.dev/revision": "older"}}}));
    let pods = chat.namespace.api::<Pod>();
    pods.patch("chat-0", &PatchParams::default(), &older)
        .await?;
    let waits = |seen: &ImCluster| is_ready(seen) && is(seen, "UpdatePending", "True");
    chat.until("to report the pending update", READY_LIMIT, waits)
        .await?;
    chat.change(json!({"service": {"type": "NodePort"}}))
        .await?;
    chat.until("to keep the update pending", READY_LIMIT, waits)
        .await?;
    ensure!(pod_uids(&chat).await? == before, "the member has restarted");

    let always = json!({"schedule": "@daily", "duration": "1d1h", "timeZone": "Asia/Tokyo"});
    let seen = chat
        .becomes(json!({"updateStrategy": {"maintenanceWindow": always}}))
        .await?;
    ensure!(is(&seen, "UpdatePending", "False"), "{:?}", seen.status);
    ensure!(
        pod_uids(&chat).await? != before,
        "the member has not restarted"
    );
    chat.remove().await
}
