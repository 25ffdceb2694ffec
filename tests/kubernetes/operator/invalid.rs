//! Invalid specs, and the errors that explain them.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, is, message, reason, spec};
use carillon_e2e::{Bed, Cluster, Order, turn, until};
use http::Request;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

const SAID_LIMIT: Duration = Duration::from_secs(120);

/// Invalid specs of new clusters, with a part of the expected error.
fn wrong_from_the_start() -> Vec<(Value, &'static str)> {
    vec![
        (
            json!({"nodes": 2}),
            "must be at least spec.replicationFactor",
        ),
        (json!({"replicationFactor": 2}), "must be odd"),
        (json!({"version": "new"}), "spec.version"),
        (json!({"storage": {"size": "much"}}), "spec.storage.size"),
        (
            json!({"storage": {"autoGrow": {"maxSize": "1Mi"}}}),
            "autoGrow.maxSize must be at least",
        ),
        (
            json!({"tls": {"mode": "Secret"}}),
            "spec.tls.secret must be set",
        ),
        (
            json!({"auth": {"apiKeys": null}}),
            "needs jwks, apiKeys, or both",
        ),
        (
            json!({"auth": {"issuer": "https://a.example"}}),
            "need spec.auth.jwks",
        ),
        (
            json!({"scaleIn": {"candidates": ["other-1"]}}),
            "must be names of members",
        ),
        (
            json!({"failureReplacement": {"after": "1s"}}),
            "must be from 30s to 168h",
        ),
        (
            json!({"podTemplate": {"labels": {"carillon.dev/member": "x"}}}),
            "must not begin with carillon.dev/",
        ),
        (
            json!({"podTemplate": {"volumes": [{"name": "data", "emptyDir": {}}]}}),
            "must not use the names of the node's volumes",
        ),
        (json!({"nodez": 3}), "unknown field"),
        (
            json!({"updateStrategy": {"minReadyDuration": "soon"}}),
            "spec.updateStrategy.minReadyDuration",
        ),
    ]
}

/// Invalid changes of existing clusters, with a part of the expected error.
fn wrong_later() -> Vec<(Value, &'static str)> {
    vec![
        (json!({"shards": 12}), "cannot be changed"),
        (json!({"replicationFactor": 1}), "cannot be changed after"),
        (json!({"storage": {"size": "512Mi"}}), "must not shrink"),
        (
            json!({"restore": {"store": "s3://backups", "replacesCluster": "another"}}),
            "restore in place deletes all data",
        ),
        (
            json!({"tls": {"mode": "Secret", "secret": {"name": "x"}}}),
            "cannot be changed",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn rejects_invalid_specs_with_reason() -> anyhow::Result<()> {
    let _turn = turn(0, Order::Normal).await?;
    let cluster = Cluster::connect().await?;
    let namespace = cluster.namespace("wrong").await?;
    let all = namespace.api::<ImCluster>();
    for (wrong, said) in wrong_from_the_start() {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": NAME, "namespace": namespace.name},
            "spec": spec(&wrong)?,
        });
        // Strict validation, as kubectl requests it.
        let uri = format!(
            "/apis/carillon.dev/v1alpha1/namespaces/{}/imclusters?fieldValidation=Strict",
            namespace.name
        );
        let request = Request::post(uri).header("content-type", "application/json");
        let request = request.body(serde_json::to_vec(&object)?)?;
        let rejected = cluster.client.request::<Value>(request).await.err();
        let rejected = rejected.with_context(|| format!("{wrong} was accepted"))?;
        ensure!(rejected.to_string().contains(said), "{wrong}: {rejected}");
    }
    // A paused cluster: the operator creates nothing, and the API server still validates changes.
    let object = json!({
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": NAME},
        "spec": spec(&json!({"paused": true}))?,
    });
    namespace.create::<ImCluster>(object).await?;
    for (wrong, said) in wrong_later() {
        let patch = Patch::Merge(json!({ "spec": wrong }));
        let rejected = all.patch(NAME, &PatchParams::default(), &patch).await.err();
        let rejected = rejected.with_context(|| format!("{wrong} was accepted"))?;
        ensure!(rejected.to_string().contains(said), "{wrong}: {rejected}");
    }
    all.delete(NAME, &DeleteParams::default()).await?;
    namespace.remove().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn pods_that_cannot_start_are_reported_and_replace_no_running_one() -> anyhow::Result<()> {
    let test = "a Pod that cannot be scheduled";
    let _turn = turn(1, Order::First).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let wanted = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "shards": 2,
        "storage": {"className": Bed::find().map(|_| "fixed")},
        "podTemplate": {"nodeSelector": {"carillon.test/nowhere": "true"}},
    });
    let chat = ChatCluster::create(&cluster, "unplaced", &wanted).await?;
    let said = |seen: &ImCluster| {
        is(seen, "Ready", "False") && message(seen, "Ready").contains("didn't match")
    };
    let what = "to report why the Pod cannot be scheduled";
    chat.until(what, SAID_LIMIT, said).await?;
    chat.becomes(json!({"podTemplate": null})).await?;

    // Each of these changes would leave the member without a running Pod.
    let uids = async || -> anyhow::Result<Vec<_>> {
        let pods = chat.pods().await?.into_iter();
        let running = pods.filter(|pod| pod.metadata.deletion_timestamp.is_none());
        Ok(running.map(|pod| pod.metadata.uid).collect())
    };
    let before = uids().await?;
    let quota =
        json!({"metadata": {"name": "memory"}, "spec": {"hard": {"requests.memory": "300Mi"}}});
    chat.namespace.create::<ResourceQuota>(quota).await?;
    let is_counted = |seen: &ResourceQuota| seen.status.iter().any(|one| one.used.is_some());
    until(
        &chat.namespace.api(),
        "memory",
        "to be counted",
        SAID_LIMIT,
        is_counted,
    )
    .await?;
    for (wrong, said, right) in [
        (
            json!({"auth": {"jwks": {"name": "typo", "key": "jwks"}}}),
            "the Secret typo does not exist",
            json!({"auth": {"jwks": null}}),
        ),
        (
            json!({"auth": {"jwks": {"name": "chat-api-keys", "key": "typo"}}}),
            "the Secret chat-api-keys has no key typo",
            json!({"auth": {"jwks": null}}),
        ),
        (
            json!({"resources": {"requests": {"memory": "400Mi"}}}),
            "would exceed requests.memory",
            json!({"resources": {"requests": {"memory": "128Mi"}}}),
        ),
        (
            json!({"topology": {"zoneKey": "kubernetes.io/hostname"}}),
            "rejects the Pods of this spec",
            json!({"topology": {"zoneKey": null}}),
        ),
    ] {
        chat.change(wrong).await?;
        let is_rejected = |seen: &ImCluster| {
            reason(seen) == "PreflightFailed" && message(seen, "Ready").contains(said)
        };
        chat.until(said, SAID_LIMIT, is_rejected).await?;
        chat.becomes(right).await?;
        ensure!(uids().await? == before, "{said}, but the member restarted");
    }

    if Bed::find().is_some() {
        chat.change(json!({"storage": {"size": "2Gi"}})).await?;
        let is_rejected = |seen: &ImCluster| reason(seen) == "VolumeNotExpandable";
        chat.until("to report its storage class", SAID_LIMIT, is_rejected)
            .await?;
        chat.becomes(json!({"storage": {"size": "1Gi"}})).await?;
    }

    // The only volume is lost.
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    claims
        .delete("data-chat-0", &DeleteParams::default())
        .await?;
    let pods = chat.namespace.api::<Pod>();
    pods.delete("chat-0", &DeleteParams::default().grace_period(0))
        .await?;
    let is_lost = |seen: &ImCluster| reason(seen) == "DataLost";
    chat.until("to report the loss", SAID_LIMIT, is_lost)
        .await?;
    chat.remove().await
}
