//! `carillon admin canary`: shows, sets or clears the node that chosen clients connect to.
//!
//! The canary is the first node with a change, such as a new release. The cluster redirects the
//! chosen clients to it, and all others away from it. Without a node and without `--clear`, the
//! command only shows it.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use serde_json::json;

use super::placement::warn;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct CanaryArguments {
    /// Node ID of the new canary
    #[arg(value_name = "NODE")]
    node: Option<u64>,
    /// Send these users to it
    #[arg(
        long,
        value_name = "USER,...",
        value_delimiter = ',',
        requires = "node"
    )]
    users: Vec<String>,
    /// Send these app versions to it, such as acme-chat/2.1
    #[arg(long, value_name = "APP,...", value_delimiter = ',', requires = "node")]
    app_versions: Vec<String>,
    /// Send this percentage of all users to it
    #[arg(long, requires = "node")]
    percent: Option<u32>,
    /// End the canary after this time
    #[arg(long, default_value = "1h", value_parser = parse_duration)]
    duration: Duration,
    /// End the canary now
    #[arg(long, conflicts_with = "node")]
    clear: bool,
}

pub(super) async fn run(
    admin: &AdminClient,
    arguments: CanaryArguments,
    output: Output,
) -> anyhow::Result<()> {
    let mut canary = current(admin).await?;
    if arguments.node.is_some() || arguments.clear {
        // With `--clear` there is no node, and a request without a canary ends the current one.
        let request = proto::SetCanaryRequest {
            duration_s: u32::try_from(arguments.duration.as_secs())?,
            canary: arguments.node.map(|node_id| proto::Canary {
                node_id,
                users: arguments.users,
                app_versions: arguments.app_versions,
                percent: arguments.percent.unwrap_or(0),
                ..Default::default()
            }),
        };
        let changed = admin.call(request).await;
        changed.context("cannot change the canary")?;
        // This is still the former canary. `managed` means that the Kubernetes operator had set it.
        if canary.is_some_and(|canary| canary.managed) {
            output::note(
                "the operator will set its canary again; change spec.updateStrategy.canary instead",
            )?;
        }
        canary = current(admin).await?;
    }

    if let Some(canary) = &canary {
        let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
        warn(warning(canary, &nodes).as_slice())?;
    }
    match canary {
        Some(canary) => output::result(output, &line(&canary), &to_value(&canary)),
        None => output::result(output, "there is no canary", &json!({})),
    }
}

async fn current(admin: &AdminClient) -> anyhow::Result<Option<proto::Canary>> {
    let cluster = admin.get_cluster().await;
    Ok(cluster.context("cannot get the canary")?.canary)
}

/// Says that a canary has no effect, if its node is down.
pub(super) fn warning(canary: &proto::Canary, nodes: &[proto::NodeStatus]) -> Option<String> {
    let id = canary.node_id;
    let is_up = nodes.iter().any(|node| node.node_id == id && node.up);
    (!is_up).then(|| format!("the canary has no effect while node {id} is down"))
}

/// Describes a canary in one line.
pub(super) fn line(canary: &proto::Canary) -> String {
    let mut clients = Vec::new();
    for (kind, names) in [("users", &canary.users), ("apps", &canary.app_versions)] {
        if !names.is_empty() {
            clients.push(format!("{kind} {}", names.join(", ")));
        }
    }
    if canary.percent > 0 {
        clients.push(format!("{} % of all users", canary.percent));
    }
    if clients.is_empty() {
        clients.push("no client".to_owned());
    }
    format!(
        "node {} until {}, for {}",
        canary.node_id,
        format::format_time(canary.expires_at_ms),
        format::printable(&clients.join("; "))
    )
}
