//! The commands of `carillon admin` for the nodes of a cluster: `drain`, `decommission`, `cordon`,
//! `uncordon`, `mark-lost`, `remove-node` and `join-token`. `moves` and `events` show what follows.
//!
//! A drain moves leaders and clients off a node before a restart, and its replicas stay. A
//! decommission also moves the replicas, before a removal. A cordon only keeps new replicas away.
//! Each command sets the node's state, and the cluster does the work, also after the command has
//! ended. The kubectl plugin uses these functions too, and names a node by its member, the Pod of
//! an `ImCluster`.

use std::fmt;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use proto::NodeState;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::NOT_DONE;
use super::observation::counted;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::failure::advised;
use crate::format;
use crate::output;

/// Interval between two queries of a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A node, selected by its ID or by the name of its member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSelector {
    /// The node's ID.
    pub node: u64,
    /// The node's member in the `ImCluster`.
    pub member: Option<String>,
}

impl NodeSelector {
    /// Adds the node's ID and member to the JSON of a message about the node.
    fn add_to(&self, mut value: Value) -> Value {
        value["node_id"] = self.node.into();
        if let Some(member) = &self.member {
            value["member"] = member.as_str().into();
        }
        value
    }
}

impl From<u64> for NodeSelector {
    fn from(node: u64) -> Self {
        Self { node, member: None }
    }
}

impl fmt::Display for NodeSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some(member) => write!(f, "{member} (node {})", self.node),
            None => write!(f, "node {}", self.node),
        }
    }
}

#[derive(Debug, Args)]
pub struct NodeArguments {
    /// Node ID
    pub node: u64,
}

#[derive(Debug, Args)]
pub struct JoinTokenArguments {
    /// Replace the token first
    ///
    /// The old token becomes invalid. Nodes that have joined stay.
    #[arg(long)]
    rotate: bool,
}

#[derive(Debug, Args)]
pub struct MarkLostArguments {
    /// Node ID
    pub node: u64,
    /// Mark it even if other lost nodes are not replaced yet
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct DrainArguments {
    /// Node ID
    pub node: u64,
    #[command(flatten)]
    pub options: DrainOptions,
}

#[derive(Debug, Args)]
pub struct DrainOptions {
    /// Show progress, but change nothing
    #[arg(long, conflicts_with_all = ["cancel", "force"])]
    status: bool,
    /// Cancel the operation and return the node to service
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
    /// Start even if shards lose quorum or have too few replicas
    #[arg(long)]
    force: bool,
    /// Wait until the operation is done
    #[arg(long, conflicts_with = "cancel")]
    wait: bool,
    /// Maximum time to wait, such as 10m
    ///
    /// The operation continues after that; the exit code is 3.
    #[arg(long, requires = "wait", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

impl DrainOptions {
    /// Whether the options start a drain or a decommission.
    pub fn begins(&self) -> bool {
        !self.status && !self.cancel
    }
}

/// Starts a drain or a decommission (the state to set), cancels it, or shows its progress.
pub async fn drain(
    admin: &AdminClient,
    selector: &NodeSelector,
    state: NodeState,
    options: &DrainOptions,
    output: Output,
) -> anyhow::Result<ExitCode> {
    if !options.status {
        let (state, action) = match state {
            _ if options.cancel => (NodeState::Active, "uncordon"),
            NodeState::Decommissioning => (state, "decommission"),
            _ => (state, "drain"),
        };
        if options.begins() {
            warn_of_client_capacity(admin).await?;
        }
        let set = admin
            .set_node_state(selector.node, state, options.force)
            .await;
        set.with_context(|| format!("cannot {action} {selector}"))?;
    }

    // `--status --wait` waits for an operation that was started earlier.
    if options.status && !options.wait {
        show_drain(admin, selector, output).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if !options.wait {
        show_state(admin, selector, output).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let drain = wait_drained(admin, selector, options.timeout, output).await?;
    let mut status = status(admin, selector.node).await?;
    // The node that answers may not have heard of the last transfers yet.
    status.leaders = drain.leaders_remaining;
    print_state(&status, selector, output)?;
    if output == Output::Table {
        output::line(&if drain.done {
            "done: you can stop the node".to_owned()
        } else {
            format!("not done, but continuing; {}", remaining(&drain))
        })?;
    }
    Ok(if drain.done {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(NOT_DONE)
    })
}

/// Warns if the other nodes cannot hold the devices of a drained one. It does not reject the drain,
/// because a restart is also the way to raise the limits.
pub(super) async fn warn_of_client_capacity(admin: &AdminClient) -> std::io::Result<()> {
    // If the cluster does not answer, the drain itself says so.
    let diagnosis = admin.call(proto::ListProblemsRequest {}).await;
    let mut problems = diagnosis.unwrap_or_default().problems;
    problems.retain(|problem| problem.kind() == proto::ProblemKind::ClientCapacityLow);
    problems.iter().try_for_each(|problem| {
        output::note(&format!(
            "warning: some devices will find no node: {}; {}",
            problem.message, problem.action
        ))
    })
}

/// Shows the progress once. `NodeState::Unspecified` asks only for that; with a target state, the
/// cluster would also say what that state would break.
async fn show_drain(
    admin: &AdminClient,
    selector: &NodeSelector,
    output: Output,
) -> anyhow::Result<()> {
    let drain = admin.get_drain(selector.node, NodeState::Unspecified).await;
    let drain = drain.with_context(|| format!("cannot read the progress of {selector}"))?;
    if output == Output::Json {
        return Ok(output::json(&selector.add_to(to_value(&drain)))?);
    }
    let since = match drain.started_at_ms {
        0 => String::new(),
        at => format!(" since {}", format::format_time(at)),
    };
    output::line(&format!(
        "{selector}: {} %{since}, {}",
        drain.percent,
        remaining(&drain)
    ))?;
    for blocker in &drain.blockers {
        output::line(&format!("blocked: {blocker}"))?;
    }
    Ok(())
}

/// Waits until a node is drained, or until the timeout. Returns the progress.
async fn wait_drained(
    admin: &AdminClient,
    selector: &NodeSelector,
    limit: Duration,
    output: Output,
) -> anyhow::Result<proto::GetDrainResponse> {
    let deadline = Instant::now() + limit;
    let bar = output::progress_bar(output, 100, "{bar:32} {pos:>3} %  {msg}");
    let mut streams_at_start = 0;
    loop {
        let drain = admin.get_drain(selector.node, NodeState::Unspecified).await;
        let drain = drain.with_context(|| format!("cannot read the progress of {selector}"))?;
        // The cluster's percentage counts replicas, and a drain for a restart moves only streams.
        streams_at_start = drain.sessions_remaining.max(streams_at_start);
        bar.set_position(match drain.phase() {
            proto::DrainPhase::DisconnectingClients if drain.percent == 0 => {
                let moved = u64::from(streams_at_start - drain.sessions_remaining);
                moved * 100 / u64::from(streams_at_start.max(1))
            }
            _ => drain.percent.into(),
        });

        if drain.done || Instant::now() >= deadline {
            bar.finish_and_clear();
            return Ok(drain);
        }
        let blocker = drain.blockers.first();
        let blocker = blocker.map(|blocker| format!("; blocked: {blocker}"));
        let blocker = blocker.unwrap_or_default();
        bar.set_message(format!("{}{blocker}", remaining(&drain)));
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the phase of a drain, and what remains to be moved.
fn remaining(drain: &proto::GetDrainResponse) -> String {
    format!(
        "{}: {}, {}, {} ({}) remaining",
        drain.phase(),
        counted(drain.leaders_remaining as usize, "leader"),
        counted(drain.sessions_remaining as usize, "stream"),
        counted(drain.replicas_remaining as usize, "replica"),
        format::bytes(drain.bytes_remaining),
    )
}

async fn status(admin: &AdminClient, node: u64) -> anyhow::Result<proto::NodeStatus> {
    let nodes = admin.list_nodes().await;
    let nodes = nodes.context("cannot list the nodes")?;
    let found = nodes.into_iter().find(|status| status.node_id == node);
    found.ok_or_else(|| {
        advised(
            format!("node {node} does not exist"),
            "list the nodes with: carillon admin nodes",
        )
    })
}

/// Sets the state of a node, and shows it.
pub async fn set(
    admin: &AdminClient,
    selector: &NodeSelector,
    state: NodeState,
    force: bool,
    output: Output,
) -> anyhow::Result<()> {
    let set = admin.set_node_state(selector.node, state, force).await;
    set.with_context(|| format!("cannot set the state of {selector} to {state}"))?;
    show_state(admin, selector, output).await
}

async fn show_state(
    admin: &AdminClient,
    selector: &NodeSelector,
    output: Output,
) -> anyhow::Result<()> {
    print_state(&status(admin, selector.node).await?, selector, output)
}

fn print_state(
    status: &proto::NodeStatus,
    selector: &NodeSelector,
    output: Output,
) -> anyhow::Result<()> {
    let text = format!(
        "{selector} is {}: {} replicas, {} leaders",
        status.state(),
        status.replicas_placed,
        status.leaders
    );
    output::result(output, &text, &selector.add_to(to_value(status)))
}

pub async fn remove_node(admin: &AdminClient, node: u64, output: Output) -> anyhow::Result<()> {
    let request = proto::RemoveNodeRequest { node_id: node };
    let changed = admin.call(request).await;
    let changed = changed
        .with_context(|| format!("cannot remove node {node}"))?
        .changed;
    match output {
        Output::Table if changed => output::line(&format!("removed node {node}"))?,
        Output::Table => output::line(&format!("node {node} was already removed"))?,
        Output::Json => output::json(&to_value(&proto::RemoveNodeResponse { changed }))?,
    }
    Ok(())
}

pub async fn join_token(
    admin: &AdminClient,
    arguments: &JoinTokenArguments,
    output: Output,
) -> anyhow::Result<()> {
    let token = if arguments.rotate {
        admin
            .call(proto::RotateJoinTokenRequest {})
            .await
            .map(|response| response.join_token)
    } else {
        admin
            .call(proto::GetJoinTokenRequest {})
            .await
            .map(|response| response.join_token)
    };
    let token = token.context("cannot get the join token")?;
    let response = proto::GetJoinTokenResponse { join_token: token };
    output::result(output, &response.join_token, &to_value(&response))
}

/// Shows the replicas that are being moved.
pub async fn moves(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let answer = admin.call(proto::ListMovesRequest {}).await;
    let answer = answer.context("cannot list the moves")?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&answer))?);
    }

    for split in &answer.splits {
        output::line(&format!(
            "shard {} is being split at slot {}; the new shard is {} ({}), since {}",
            split.shard_id,
            split.slot,
            split.new_shard_id,
            split.reason(),
            format::format_time(split.started_at_ms)
        ))?;
    }
    for merge in &answer.merges {
        output::line(&format!(
            "{} ({}), since {}",
            merge_line(merge),
            merge.reason(),
            format::format_time(merge.started_at_ms)
        ))?;
    }

    if answer.moves.is_empty() {
        output::line("no replicas are being moved")?;
    } else {
        let columns = [
            "move",
            "shard",
            "source",
            "target",
            "phase",
            "sent",
            "reason",
            "started at",
        ];
        let mut table = output::table(&columns);
        // 0 means no node: a move may only add a replica, or only remove one.
        let node = |node: u64| match node {
            0 => "-".to_owned(),
            node => format!("node {node}"),
        };
        for running in &answer.moves {
            table.add_row([
                running.move_id.to_string(),
                running.shard_id.to_string(),
                node(running.source_node_id),
                node(running.target_node_id),
                running.phase().to_string(),
                sent(running),
                running.reason().to_string(),
                format::format_time(running.started_at_ms),
            ]);
        }
        output::show(&table)?;
    }

    for blocker in &answer.blockers {
        output::line(&format!("blocked: {blocker}"))?;
    }
    Ok(())
}

pub fn merge_line(merge: &proto::Merge) -> String {
    format!(
        "merging shard {} with shard {}: {}",
        merge.shard_id,
        merge.absorbed_shard_id,
        merge.phase()
    )
}

/// Returns the progress of the snapshot, its rate, and the estimated remaining time.
pub fn sent(running: &proto::Move) -> String {
    let (sent, total) = (running.snapshot_bytes_sent, running.snapshot_bytes_total);
    if total == 0 {
        return "-".to_owned();
    }
    let rate = running.snapshot_bytes_per_s;
    let left = match rate {
        0 => String::new(),
        rate => format!(
            ", {} remaining",
            format::duration(total.saturating_sub(sent) / rate)
        ),
    };
    let percent = sent.saturating_mul(100) / total;
    format!(
        "{percent} % of {}, {}/s{left}",
        format::bytes(total),
        format::bytes(rate)
    )
}

pub async fn events(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let events = admin.call(proto::ListEventsRequest {}).await;
    let events = events.context("cannot list the events")?.events;
    if output == Output::Json {
        return Ok(output::json(&to_value(&proto::ListEventsResponse {
            events,
        }))?);
    }
    let mut table = output::table(&["time", "actor", "event"]);
    for event in &events {
        table.add_row([
            format::format_time(event.occurred_at_ms),
            format::printable(&event.actor),
            format::printable(&event.message),
        ]);
    }
    Ok(output::show(&table)?)
}
