//! Waits until a cluster matches its spec, and shows each step of the operation once.
//!
//! It watches the conditions that the operator writes. *Ready* means that the cluster matches its
//! spec. *Stalled* means that the operator cannot continue until a person corrects something. Both
//! count only for the current generation of the spec, so an old status ends no wait.

use std::process::ExitCode;
use std::time::Duration;

use carillon_crds::ImCluster;
use clap::Args;
use futures_util::TryStreamExt as _;
use kube::runtime::watcher;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::connect::{Connection, json as as_json};
use carillon_cli::arguments::Output;
use carillon_cli::commands::admin::NOT_DONE;
use carillon_cli::failure::advised;
use carillon_cli::format::duration;
use carillon_cli::output;

/// How long a cluster must be Stalled for a wait to fail. The operator may be about to see a
/// correction, such as a new Secret.
const STALL_MIN: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub struct WaitArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Maximum time to wait, seconds
    ///
    /// The exit code is 3 after that.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    timeout: u64,
}

/// Options of commands that start a long operation.
#[derive(Debug, Args)]
pub struct WaitOptions {
    /// Wait until the operation is done
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, seconds
    ///
    /// The operation continues after that; the exit code is 3.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 3600,
        requires = "wait"
    )]
    timeout: u64,
}

impl WaitOptions {
    pub(super) fn is_wanted(&self) -> bool {
        self.wait
    }

    pub(super) fn limit(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}

/// Runs `carillon kubernetes wait`.
pub(super) async fn run(
    connection: &Connection,
    arguments: &WaitArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    // Fails if the ImCluster does not exist.
    connection.cluster(&arguments.name).await?;
    let limit = Duration::from_secs(arguments.timeout);
    until_ready(connection, &arguments.name, limit, output, |_| Ok(())).await
}

/// Waits until the cluster is Ready for its current spec. Fails if it is Stalled, or if `check`
/// fails for one of its versions.
/// A command that has changed the spec uses `check` to notice that another client has changed it
/// again. A timeout is no error, and returns `NOT_DONE`.
pub(super) async fn until_ready(
    connection: &Connection,
    name: &str,
    limit: Duration,
    output: Output,
    check: impl Fn(&ImCluster) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let mut seen = std::pin::pin!(watcher::watch_object(connection.clusters(), name));
    let mut reported = String::new();
    let ready = async {
        // Since when the cluster is Stalled, and why.
        let mut stall: Option<(Instant, String)> = None;
        loop {
            let next = match &stall {
                None => seen.try_next().await?,
                Some((since, reason)) => {
                    let next = timeout_at(*since + STALL_MIN, seen.try_next()).await;
                    let what = format!("{name} cannot continue: {reason}");
                    next.map_err(|_| advised(what, "correct this, and wait again"))??
                }
            };
            // The outer `None` is the end of the watch, and the inner one a deletion.
            let Some(cluster) = next else { break };
            let Some(cluster) = cluster else {
                anyhow::bail!("imcluster {name} was deleted");
            };
            check(&cluster)?;
            if is_ready(&cluster) {
                return Ok(cluster);
            }

            // A stall keeps its start across updates of the status, and ends with its condition.
            let since = stall.map_or_else(Instant::now, |(since, _)| since);
            stall = cluster
                .true_condition("Stalled")
                .map(|condition| (since, condition.message.clone()));

            let now = describe_progress(&cluster);
            if now != reported && output == Output::Table {
                output::line(&now)?;
            }
            if now != reported && output == Output::Json {
                output::json_line(&json!({ "waiting_for": now }))?;
            }
            reported = now;
        }
        anyhow::bail!("the API server closed the watch of imcluster {name}")
    };

    let Ok(ready) = tokio::time::timeout(limit, ready).await else {
        if output == Output::Table {
            output::line(&format!(
                "not done within {}; the operation continues",
                duration(limit.as_secs())
            ))?;
        }
        return Ok(ExitCode::from(NOT_DONE));
    };

    let ready = ready?;
    match output {
        Output::Table if ready.spec.hibernated => output::line(&format!("{name} is hibernated"))?,
        Output::Table => output::line(&format!("{name} matches its spec"))?,
        Output::Json => output::json_line(&as_json(&ready)?)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether the cluster is Ready for its current spec, not for an older one.
pub(super) fn is_ready(cluster: &ImCluster) -> bool {
    cluster.true_condition("Ready").is_some()
}

/// Returns the current operation, or why there is none.
fn describe_progress(cluster: &ImCluster) -> String {
    let Some(status) = &cluster.status else {
        return "waiting for the operator".to_owned();
    };
    if status.observed_generation != cluster.metadata.generation {
        return "waiting for the operator to observe the change".to_owned();
    }
    let ready = status
        .conditions
        .iter()
        .find(|condition| condition.type_ == "Ready");
    // If a Pod cannot start, its reason helps more than the summary of the operation.
    let is_stuck = ready.is_some_and(|ready| ready.reason == "PodNotStarting");
    if let Some(operation) = status.operation.as_ref().filter(|_| !is_stuck) {
        return operation.summary.clone();
    }
    ready.map_or_else(
        || "waiting for the operator".to_owned(),
        |ready| format!("{}: {}", ready.reason, ready.message),
    )
}
