//! A busy cluster under the memory limit that its namespace gives to each container.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_e2e::chat::{Kind, NAME, READY_LIMIT, Test, is_ready};
use carillon_tests::harness::skip;
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use serde_json::json;

use crate::command::printed;
use crate::progress::container;

/// About half a minute of the load.
const MESSAGES: u64 = 10_000;
const MESSAGES_LIMIT: Duration = Duration::from_secs(240);

/// Returns the sum of the members' restarts.
fn restarts(seen: &ImCluster) -> u32 {
    let members = seen.status.iter().flat_map(|status| &status.members);
    members.map(|member| member.restarts).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn members_fit_limit_range_and_report_restarts() -> anyhow::Result<()> {
    Test::new("a small memory limit", json!({}), Kind::Failure)
        // Ten devices send 400 messages a second.
        .with_load(|load| {
            (load.text_bytes, load.send_interval) = (2_048, Duration::from_millis(25))
        })
        // Runs alone, because the load needs the CPU.
        .disrupts_nodes()
        .run(async |trial| {
            let (chat, pods) = (&trial.chat, trial.chat.namespace.api::<Pod>());
            // Default caches would need minutes to reach the limit, so also read what the node chose.
            let log = pods.logs("chat-0", &LogParams::default()).await?;
            let fitted = log.lines().find(|line| line.contains("fitted caches"));
            let fitted = fitted.context("the node has not seen the limit")?;
            ensure!(fitted.contains(&(512 << 20).to_string()), "{fitted}");
            trial
                .load
                .wait_acknowledged(MESSAGES, MESSAGES_LIMIT)
                .await?;
            let seen = chat.ready().await?;
            // Another test may have powered off a Kubernetes node, which the status shows only
            // later. Kubernetes calls the reason of such an exit Unknown.
            let members = seen.status.iter().flat_map(|status| &status.members);
            let mut exits = members.filter_map(|member| member.last_exit.as_ref());
            let crash = exits.find(|exit| !exit.starts_with("Unknown"));
            ensure!(crash.is_none(), "{:?}", seen.status);
            let before = restarts(&seen);
            // The operator restarts members by these figures.
            let nodes = printed(trial, &["admin", NAME, "nodes", "-o", "json"]).await?;
            let node = &serde_json::from_str::<serde_json::Value>(&nodes)?["nodes"][0];
            let used_mib = node["memory_bytes"].as_u64().unwrap_or(0) >> 20;
            ensure!(
                node["memory_limit_bytes"] == 512 << 20 && (16..512).contains(&used_mib),
                "{node}"
            );

            let Some(bed) = &trial.bed else {
                skip("a killed container: this needs the test bed");
                return Ok(());
            };
            let (host, id) = container(chat, "chat-1").await?;
            bed.kill_container(&host, &id).await?;
            let has_restarted = |seen: &ImCluster| is_ready(seen) && restarts(seen) > before;
            chat.until("to report the restart", READY_LIMIT, has_restarted)
                .await?;
            let screen = printed(trial, &["status", NAME]).await?;
            ensure!(screen.contains("exit code 137"), "the reason is missing");
            Ok(())
        })
        .await
}
