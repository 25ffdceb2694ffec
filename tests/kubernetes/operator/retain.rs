//! Deletion of a cluster, with and without its data.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, spec};
use carillon_e2e::{Cluster, Order, turn, until_gone};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::json;
use tokio::time::{Instant, sleep};

const GONE_LIMIT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SOME_MESSAGES: u64 = 60;
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);

/// Creates a Service that is not the operator's, so it stays when the cluster is deleted.
async fn own_service(chat: &ChatCluster) -> anyhow::Result<String> {
    const SERVICE: &str = "own";
    let service = json!({
        "metadata": {"name": SERVICE},
        "spec": {
            "selector": {"carillon.dev/cluster": NAME},
            "ports": [{"name": "client", "port": 7400}],
        },
    });
    chat.namespace.create::<Service>(service).await?;
    chat.address_of(SERVICE).await
}

async fn deleted(chat: &ChatCluster) -> anyhow::Result<()> {
    let all = chat.namespace.api::<ImCluster>();
    let deadline = Instant::now() + GONE_LIMIT;
    while let Err(error) = all.delete(NAME, &DeleteParams::default()).await {
        let must_wait = error.to_string().contains("Retain is not in effect yet");
        ensure!(must_wait && Instant::now() < deadline, "{error}");
        sleep(POLL_INTERVAL).await;
    }
    until_gone(&all, NAME, GONE_LIMIT).await?;
    let pods = chat.namespace.api::<Pod>();
    for pod in chat.pods().await? {
        let name = pod.metadata.name.unwrap_or_default();
        until_gone(&pods, &name, GONE_LIMIT).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn recreated_cluster_reuses_retained_volumes() -> anyhow::Result<()> {
    let test = "a deleted cluster";
    let _turn = turn(3, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let retain = json!({"deletionPolicy": "Retain"});
    let delete = json!({"deletionPolicy": "Delete"});
    let chat = ChatCluster::create(&cluster, "retain", &delete).await?;
    let before = chat.ready().await?.status.context("no status")?;
    let load = chat.load(own_service(&chat).await?).await?;
    // The deletion follows before the operator has seen the new policy.
    chat.change(retain.clone()).await?;
    deleted(&chat).await?;
    chat.apply(&spec(&retain)?).await?;
    let after = chat.ready().await?.status.context("no status")?;
    ensure!(
        after.cluster_id == before.cluster_id,
        "the new cluster has another id"
    );
    // The clients have tried to send all the time, and trust the new cluster.
    load.wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT)
        .await?;
    let (report, sends) = chat.check(load).await?;
    println!("{test}: {report}; {sends}");
    chat.remove().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn orphaned_cluster_is_adopted_and_deleted_cluster_leaves_no_objects() -> anyhow::Result<()> {
    let test = "a cluster deleted with its data";
    let _turn = turn(1, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators(test).await? else {
        return Ok(());
    };
    let wanted = json!({"nodes": 1, "replicationFactor": 1, "shards": 2});
    let chat = ChatCluster::create(&cluster, "deleted", &wanted).await?;
    chat.ready().await?;
    let pods = chat.namespace.api::<Pod>();
    let before = pods.get("chat-0").await?;
    let all = chat.namespace.api::<ImCluster>();
    all.delete(NAME, &DeleteParams::orphan()).await?;
    until_gone(&all, NAME, GONE_LIMIT).await?;
    chat.apply(&spec(&wanted)?).await?;
    let owner = chat.ready().await?;
    let after = pods.get("chat-0").await?;
    ensure!(after.uid() == before.uid(), "the orphaned Pod was replaced");
    let owners = after.owner_references().iter();
    ensure!(
        owners.map(|owner| &owner.uid).eq(&owner.metadata.uid),
        "the Pod was not adopted"
    );

    deleted(&chat).await?;
    let claims = chat.namespace.api::<PersistentVolumeClaim>();
    let claim = "data-chat-0";
    until_gone(&claims, claim, GONE_LIMIT).await?;
    until_gone(&chat.namespace.api::<Secret>(), "chat-ca", GONE_LIMIT).await?;
    until_gone(&chat.namespace.api::<Service>(), "chat-client", GONE_LIMIT).await?;
    chat.namespace.remove().await
}
