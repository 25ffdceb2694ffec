//! The status shows the problems that the nodes diagnose.

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{ChatCluster, NAME, READY_LIMIT, is, is_ready, message};
use carillon_e2e::{Cluster, Order, turn};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::command::command;

async fn plugin(chat: &ChatCluster, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = command()?;
    command.args(["kubernetes", "--namespace", &chat.namespace.name]);
    let output = command.args(arguments).output().await?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

pub fn has_problem(seen: &ImCluster, kind: &str) -> bool {
    let mut problems = seen.status.iter().flat_map(|status| &status.problems);
    problems.any(|problem| problem.kind == kind)
}

/// Waits until the status has a problem of this kind, and checks that the plugin shows its runbook.
pub async fn reports_problem(chat: &ChatCluster, kind: &str) -> anyhow::Result<ImCluster> {
    let is_reported = |seen: &ImCluster| has_problem(seen, kind) && is(seen, "Degraded", "True");
    let seen = chat.until(kind, READY_LIMIT, is_reported).await?;
    let runbook = format!("docs/operate/runbooks/Carillon{kind}.md");
    let mut screen = plugin(chat, &["status", NAME]).await?;
    // One diagnosis may time out on a busy machine.
    if !screen.contains(&runbook) {
        chat.until(kind, READY_LIMIT, is_reported).await?;
        screen = plugin(chat, &["status", NAME]).await?;
    }
    ensure!(screen.contains(&runbook), "{screen}");
    Ok(seen)
}

/// The shard keeps its leader, and most members run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cluster_is_unavailable_when_one_shard_has_no_followers() -> anyhow::Result<()> {
    let _turn = turn(5, Order::Normal).await?;
    let Some(cluster) = Cluster::with_operators("a shard without followers").await? else {
        return Ok(());
    };
    let spec = json!({"nodes": 5, "topology": {"spread": "Preferred"}});
    let chat = ChatCluster::create(&cluster, "quorum", &spec).await?;
    chat.ready().await?;
    // The replicas must stay where they are, and the Pods must not return.
    plugin(&chat, &["admin", NAME, "settings", "--rebalance", "false"]).await?;
    chat.change(json!({"paused": true})).await?;
    let is_still = |seen: &ImCluster| {
        let mut shards = seen.status.iter().flat_map(|status| &status.shards);
        is(seen, "Paused", "True")
            && is(seen, "Available", "True")
            && shards.any(|shards| shards.moving == 0)
    };
    let seen = chat.until("to be paused", READY_LIMIT, is_still).await?;
    let members = seen.status.context("no status")?.members;

    let shards = plugin(&chat, &["admin", NAME, "shards", "1", "-o", "json"]).await?;
    let shards: Value = serde_json::from_str(&shards)?;
    let shard = &shards["shards"][0];
    let replicas = shard["replicas"].as_array().context("no replicas")?;
    let nodes = replicas.iter().map(|replica| replica["node_id"].as_u64());
    let followers = nodes.filter(|node| *node != shard["leader_node_id"].as_u64());
    let (pods, at_once) = (
        chat.namespace.api::<Pod>(),
        DeleteParams::default().grace_period(0),
    );
    for node in followers.take(2) {
        let member = members.iter().find(|member| member.node_id == node);
        let member = member.context("a replica is on no member")?;
        pods.delete(&member.name, &at_once).await?;
    }
    let seen = reports_problem(&chat, "ShardUnavailable").await?;
    ensure!(
        is(&seen, "Available", "False") && message(&seen, "Available").contains("no quorum"),
        "{:?}",
        seen.status
    );

    chat.change(json!({"paused": false})).await?;
    let has_recovered = |seen: &ImCluster| {
        is_ready(seen) && is(seen, "Available", "True") && !has_problem(seen, "NodeDown")
    };
    chat.until("to recover", READY_LIMIT, has_recovered).await?;
    chat.remove().await
}
