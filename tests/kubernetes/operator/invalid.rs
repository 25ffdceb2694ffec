//! Invalid specs, and the errors that explain them.

use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, is, message, reason, spec};
use carillon_e2e::{Bed, Cluster, Order, is_running, turn, until};
use carillon_tests::harness::skip;
use http::Request;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Secret};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::standby::{backups, credentials};

const SAID_LIMIT: Duration = Duration::from_secs(120);

/// Invalid specs of new clusters, with a part of the expected error.
fn wrong_from_the_start() -> Vec<(Value, &'static str)> {
    vec![
        (
            json!({"nodes": 2}),
            "must be at least spec.replicationFactor",
        ),
        (json!({"replicationFactor": 2}), "must be odd"),
        (
            json!({"placement": {"rules": [{"name": "hall", "isolate": true}]}}),
            "needs either conversation or user",
        ),
        (json!({"version": "new"}), "spec.version"),
        (json!({"storage": {"size": "much"}}), "spec.storage.size"),
        (
            json!({"storage": {"autoGrow": {"maxSize": "1Mi"}}}),
            "autoGrow.maxSize must be at least",
        ),
        (
            json!({"updateStrategy": {"finalizeAfter": "29d"}}),
            "finalizeAfter must be at most 28d",
        ),
        (
            json!({"auth": {"apiKeys": null}}),
            "needs jwks, issuers or apiKeys",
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
            json!({"failureReplacement": {"after": "7d1s"}}),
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
        (
            json!({"replicationFactor": 1}),
            "while the cluster is being created",
        ),
        (json!({"storage": {"size": "512Mi"}}), "must not shrink"),
        (
            json!({"restore": {"store": "s3://backups", "replacesCluster": "another"}}),
            "restore in place deletes all data",
        ),
        (
            json!({"tls": {"secret": {"name": "x"}}}),
            "spec.tls.secret cannot be added",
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
    let is_counted = |seen: &ResourceQuota| seen.status.iter().any(|status| status.used.is_some());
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
            json!({"podTemplate": {"serviceAccountName": "typo"}}),
            "the ServiceAccount typo does not exist",
            json!({"podTemplate": {"serviceAccountName": null}}),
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
    misspell_time_zone(&chat).await?;
    misspell_cold_store(&chat).await?;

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

/// Deletes the only Pod while the spec is wrong. It must return, and the status must show both.
async fn recovers_despite(chat: &ChatCluster, expected: &str, said: &str) -> anyhow::Result<()> {
    let is_rejected = |seen: &ImCluster| {
        reason(seen) == expected
            && message(seen, "Stalled").contains(said)
            && is(seen, "Available", "True")
    };
    chat.until(said, SAID_LIMIT, is_rejected).await?;
    let pods = chat.namespace.api::<Pod>();
    let old = pods.get("chat-0").await?;
    pods.delete("chat-0", &DeleteParams::default().grace_period(1))
        .await?;
    let is_new = |pod: &Pod| pod.metadata.uid != old.metadata.uid && is_running(pod);
    let new = until(&pods, "chat-0", "to run again", SAID_LIMIT, is_new).await?;
    let revision = |pod: Pod| pod.metadata.annotations?.remove("carillon.dev/revision");
    ensure!(
        revision(new) == revision(old),
        "{said}, but the Pod has another spec"
    );
    chat.until(said, SAID_LIMIT, is_rejected).await.map(drop)
}

async fn misspell_time_zone(chat: &ChatCluster) -> anyhow::Result<()> {
    let window = |window: Value| json!({"updateStrategy": {"maintenanceWindow": window}});
    let wrong = json!({"schedule": "@daily", "duration": "1h", "timeZone": "Europe/Berln"});
    chat.change(window(wrong)).await?;
    recovers_despite(chat, "InvalidSpec", "maintenanceWindow").await?;
    chat.becomes(window(json!(null))).await.map(drop)
}

/// The store can be corrected, and removed while it holds nothing. It has a private CA.
async fn misspell_cold_store(chat: &ChatCluster) -> anyhow::Result<()> {
    let (Ok(endpoint), Ok(ca_file)) = (env::var("CARILLON_S3_TLS"), env::var("CARILLON_S3_CA"))
    else {
        skip("a misspelt store: CARILLON_S3_TLS or CARILLON_S3_CA is not set");
        return Ok(());
    };
    chat.namespace.create::<Secret>(credentials()).await?;
    let pem = fs::read_to_string(ca_file)?;
    let ca = json!({"metadata": {"name": "store-ca"}, "stringData": {"ca.crt": pem}});
    chat.namespace.create::<Secret>(ca).await?;
    let cold = |bucket: &str| {
        let mut cold = backups(&endpoint);
        cold["store"] = json!(format!("s3://{bucket}/{}", chat.namespace.name));
        cold["ca"] = json!({"name": "store-ca", "key": "ca.crt"});
        json!({"cold": cold})
    };
    let mut without_ca = cold("chat");
    without_ca["cold"]["ca"] = Value::Null;
    chat.change(without_ca).await?;
    let is_untrusted = |seen: &ImCluster| {
        reason(seen) == "PreflightFailed"
            && message(seen, "Stalled").contains("its certificate is not trusted")
    };
    chat.until("to distrust the store", SAID_LIMIT, is_untrusted)
        .await?;
    chat.change(cold("chta")).await?;
    recovers_despite(chat, "PreflightFailed", "the bucket does not exist").await?;
    chat.change(json!({"cold": null})).await?;
    chat.becomes(cold("chat")).await?;
    chat.becomes(json!({"cold": null})).await.map(drop)
}
