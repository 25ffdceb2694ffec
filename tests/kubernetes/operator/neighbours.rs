//! Objects of others in the namespace of a cluster. No Pod runs in these tests.

use std::time::Duration;

use anyhow::ensure;
use carillon_crds::ImCluster;
use carillon_e2e::chat::{message, reason, spec};
use carillon_e2e::{Cluster, Namespace, Order, WatchableObject, turn, until};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, Resource, ResourceExt as _};
use serde_json::{Value, json};

use crate::command::command;

/// Time limit for a reconciliation. It includes the longest back-off, and a change of the leader.
const RECONCILED_LIMIT: Duration = Duration::from_secs(180);

/// Creates a cluster whose Pod cannot be scheduled.
async fn create(namespace: &Namespace, name: &str) -> anyhow::Result<()> {
    let unschedulable = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "podTemplate": {"nodeSelector": {"carillon.test/nowhere": "true"}},
    });
    let object = json!({
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": name},
        "spec": spec(&unschedulable)?,
    });
    namespace.create::<ImCluster>(object).await.map(drop)
}

/// Waits until the condition Ready has this reason for the current spec.
async fn reports(namespace: &Namespace, name: &str, expected: &str) -> anyhow::Result<String> {
    let all = namespace.api::<ImCluster>();
    let has_reason = |seen: &ImCluster| reason(seen) == expected;
    let seen = until(&all, name, expected, RECONCILED_LIMIT, has_reason).await?;
    Ok(message(&seen, "Ready"))
}

/// Changes the spec, which also ends the operator's back-off.
async fn change(namespace: &Namespace, name: &str, spec: Value) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({ "spec": spec }));
    let all = namespace.api::<ImCluster>();
    all.patch(name, &PatchParams::default(), &patch).await?;
    Ok(())
}

async fn count<K>(namespace: &Namespace, cluster: &str) -> anyhow::Result<usize>
where
    K: WatchableObject + Resource<Scope = NamespaceResourceScope>,
{
    let labelled = ListParams::default().labels(&format!("carillon.dev/cluster={cluster}"));
    Ok(namespace.api::<K>().list(&labelled).await?.items.len())
}

/// Creates a cluster that needs the name of this object. It must change and create nothing.
async fn conflicts<K>(namespace: &Namespace, cluster: &str, foreign: K) -> anyhow::Result<()>
where
    K: WatchableObject + Resource<Scope = NamespaceResourceScope>,
{
    let name = foreign.name_any();
    create(namespace, cluster).await?;
    let text = reports(namespace, cluster, "NameConflict").await?;
    let named = format!("{} {name} ", K::kind(&()));
    ensure!(text.starts_with(&named), "{text}");
    let after = namespace.api::<K>().get(&name).await?;
    let by_operator =
        |fields: &ManagedFieldsEntry| fields.manager.as_deref() == Some("carillon-operator");
    ensure!(
        after.uid() == foreign.uid() && !after.managed_fields().iter().any(by_operator),
        "{named}was changed: {after:?}"
    );
    let created = [
        count::<Pod>(namespace, cluster).await?,
        count::<PersistentVolumeClaim>(namespace, cluster).await?,
        count::<Secret>(namespace, cluster).await?,
        count::<Service>(namespace, cluster).await?,
        count::<ConfigMap>(namespace, cluster).await?,
        count::<ServiceAccount>(namespace, cluster).await?,
    ];
    ensure!(created == [0; 6], "{cluster} has objects: {created:?}");
    Ok(())
}

/// Creates four clusters with a megabyte of junk each. The operator must survive them.
async fn create_huge_clusters(cluster: &Cluster, namespace: &Namespace) -> anyhow::Result<()> {
    let junk = vec![json!({"a": 0}); 125_000];
    let huge = spec(&json!({"podTemplate": {"affinity": {"junk": junk}}}))?;
    let names = ["huge-a", "huge-b", "huge-c", "huge-d"];
    for name in names {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": name},
            "spec": huge,
        });
        namespace.create::<ImCluster>(object).await?;
    }
    for name in names {
        let text = reports(namespace, name, "InvalidSpec").await?;
        ensure!(text.contains("too large"), "{text}");
    }
    let operators = ListParams::default().labels("app.kubernetes.io/name=carillon-operator");
    let pods = Api::<Pod>::all(cluster.client.clone());
    for pod in pods.list(&operators).await? {
        let status = json!(pod.status).to_string();
        ensure!(!status.contains("OOMKilled"), "{status}");
    }
    // Each new operator would have to list them.
    let all = namespace.api::<ImCluster>();
    for name in names {
        all.delete(name, &DeleteParams::default()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn foreign_objects_are_neither_changed_nor_used() -> anyhow::Result<()> {
    let _turn = turn(0, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators("foreign objects").await? else {
        return Ok(());
    };
    let namespace = cluster.namespace("neighbours").await?;
    let keys = json!({"metadata": {"name": "chat-api-keys"}, "stringData": {"keys.toml": ""}});
    namespace.create::<Secret>(keys).await?;
    let account = namespace.api::<ServiceAccount>().get("default").await?;
    conflicts(&namespace, "default", account).await?;
    let secret = json!({"metadata": {"name": "web-ca"}, "stringData": {"tls.crt": "other"}});
    let secret = namespace.create::<Secret>(secret).await?;
    conflicts(&namespace, "web", secret).await?;
    // A StatefulSet `db` that is scaled to zero leaves this claim.
    let claim = json!({
        "metadata": {"name": "data-db-0"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    let claim = namespace.create::<PersistentVolumeClaim>(claim).await?;
    conflicts(&namespace, "db", claim).await?;

    let mut wait = command()?;
    wait.args(["kubernetes", "--namespace", &namespace.name, "wait", "db"]);
    let waited = wait.args(["--timeout", "120"]).output().await?;
    let error = String::from_utf8_lossy(&waited.stderr);
    ensure!(
        waited.status.code() == Some(1) && error.contains("data-db-0"),
        "`wait` must fail for a Stalled cluster: {waited:?}"
    );

    // The cluster continues when the name is free.
    let claims = namespace.api::<PersistentVolumeClaim>();
    claims.delete("data-db-0", &DeleteParams::default()).await?;
    change(&namespace, "db", json!({"monitoring": {"enabled": false}})).await?;
    reports(&namespace, "db", "PodNotStarting").await?;

    // `kubectl expose pod` copies the Pod's labels to a Service.
    let labels = namespace.api::<Pod>().get("db-0").await?.metadata.labels;
    let exposed = json!({
        "metadata": {"name": "exposed", "labels": labels},
        "spec": {"selector": labels, "ports": [{"port": 7400}]},
    });
    namespace.create::<Service>(exposed).await?;
    let annotated = json!({"service": {"annotations": {"changed": "true"}}});
    change(&namespace, "db", annotated).await?;
    reports(&namespace, "db", "PodNotStarting").await?;
    let exposed = namespace.api::<Service>().get_opt("exposed").await?;
    ensure!(exposed.is_some(), "the operator deleted a foreign Service");

    create_huge_clusters(&cluster, &namespace).await?;
    namespace.remove().await
}
