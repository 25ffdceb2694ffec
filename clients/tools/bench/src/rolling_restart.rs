//! Measures the effect of a rolling restart on clients.

use std::io;
use std::time::Duration;

use carillon_client::AdminClient;
use clap::Args;
use serde::Serialize;

use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use carillon_cli::arguments::Output;
use carillon_cli::commands::admin::rolling_restart::{self, NodeRestart};
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

#[derive(Debug, Args)]
pub struct RollingRestartArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Maximum time for each step of a node, such as 10m
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
pub struct RollingRestartReport {
    /// Time from the first drain until the last node had caught up.
    took_s: f64,
    nodes: Vec<RestartedNode>,
    #[serde(flatten)]
    seen: SteadyReport,
}

#[derive(Debug, Serialize)]
struct RestartedNode {
    node_id: u64,
    took_s: f64,
}

pub async fn run(
    arguments: &RollingRestartArguments,
    targets: &Targets,
) -> anyhow::Result<RollingRestartReport> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let nodes = rolling_restart::all(&admin).await?;

    let load = SteadyLoad::start(&arguments.load, targets).await?;
    say(&format!("restarting {} nodes", nodes.len()));
    let began = load.now_ns();
    let bar = output::progress_bar(Output::Table, 0, "{msg}");
    let mut restarted = Vec::new();
    for node_id in nodes {
        let began = load.now_ns();
        let restart = NodeRestart {
            admin: &admin,
            bar: &bar,
            node: node_id,
            limit: arguments.timeout,
        };
        restart.restart().await?;
        let took_s = seconds(load.now_ns() - began);
        restarted.push(RestartedNode { node_id, took_s });
    }
    bar.finish_and_clear();
    let took_s = seconds(load.now_ns() - began);
    Ok(RollingRestartReport {
        took_s,
        nodes: restarted,
        seen: load.end().await?,
    })
}

impl RollingRestartReport {
    pub fn show(&self) -> io::Result<()> {
        let nodes = self.nodes.iter();
        let nodes = nodes.map(|node| format!("node {} {:.1} s", node.node_id, node.took_s));
        let nodes: Vec<String> = nodes.collect();
        output::line(&format!(
            "restarted {} nodes in {:.1} s ({}), {}",
            self.nodes.len(),
            self.took_s,
            nodes.join(", "),
            self.seen.load(),
        ))?;
        self.seen.show()
    }
}
