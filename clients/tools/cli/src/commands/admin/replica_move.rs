//! `carillon admin move`: moves one replica to another node.
//!
//! The cluster carries out the move in the background. This command only starts it and polls, so a
//! timeout does not end the move.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use tokio::time::{Instant, sleep};

use super::NOT_DONE;
use super::placement::warn;
use super::status::move_line;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::output;

/// Interval between two queries of the move.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct MoveArguments {
    /// Shard ID
    shard: u32,
    /// Node ID that loses its replica
    #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
    from: Option<u64>,
    /// Node ID that gets the replica
    #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
    to: Option<u64>,
    /// Move even if rebalancing or a rule would undo it
    #[arg(long)]
    force: bool,
    /// Cancel the move of this shard
    #[arg(long, conflicts_with_all = ["from", "to", "force"])]
    cancel: bool,
    /// Maximum time to wait, such as 10m
    ///
    /// The operation continues after that; the exit code is 3.
    #[arg(long, default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Moved,
    Cancelled,
    NotYet,
}

/// Starts a move and waits until it has ended, or cancels it.
pub async fn run(
    admin: &AdminClient,
    arguments: &MoveArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let shard = arguments.shard;
    // clap requires both nodes unless `--cancel` is given, and forbids them with it.
    let Some((from, to)) = arguments.from.zip(arguments.to) else {
        return cancel(admin, shard, output).await;
    };
    let request = proto::MoveReplicaRequest {
        shard_id: shard,
        source_node_id: from,
        target_node_id: to,
        force: arguments.force,
    };
    let started = admin.call(request).await;
    let started = started.with_context(|| format!("cannot move shard {shard}"))?;
    warn(&started.warnings)?;
    let outcome = wait(admin, request, started.move_id, arguments.timeout, output).await;

    let mut value = to_value(&started);
    value["done"] = (outcome == Outcome::Moved).into();
    value["cancelled"] = (outcome == Outcome::Cancelled).into();
    let text = match outcome {
        Outcome::Moved => format!("moved shard {shard} from node {from} to node {to}"),
        Outcome::Cancelled => {
            format!("the move was cancelled, and shard {shard} stays on node {from}")
        }
        Outcome::NotYet => {
            format!("shard {shard} is still moving; see its progress with `carillon admin moves`")
        }
    };
    output::result(output, &text, &value)?;
    Ok(if outcome == Outcome::Moved {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(NOT_DONE)
    })
}

/// Shows the progress of a move until it ends. A query that fails is repeated.
/// So an outage of the cluster shows only as the timeout.
async fn wait(
    admin: &AdminClient,
    request: proto::MoveReplicaRequest,
    move_id: u64,
    timeout: Duration,
    output: Output,
) -> Outcome {
    let deadline = Instant::now() + timeout;
    let bar = output::progress_bar(output, 0, "{msg}");
    let outcome = loop {
        if let Ok(answer) = admin.call(proto::ListMovesRequest {}).await {
            if let Some(running) = answer.moves.iter().find(|one| one.move_id == move_id) {
                bar.set_message(move_line(running));
            } else if let Ok(shards) = admin.list_shards(Some(request.shard_id)).await {
                // The list has only running moves, so this one has ended. It has succeeded if the
                // shard map now names a replica on the target.
                let mut placed = shards.iter().flat_map(|shard| &shard.placed_replicas);
                break if placed.any(|replica| replica.node_id == request.target_node_id) {
                    Outcome::Moved
                } else {
                    Outcome::Cancelled
                };
            }
        }
        if Instant::now() >= deadline {
            break Outcome::NotYet;
        }
        sleep(POLL_INTERVAL).await;
    };
    bar.finish_and_clear();
    outcome
}

async fn cancel(admin: &AdminClient, shard: u32, output: Output) -> anyhow::Result<ExitCode> {
    let request = proto::CancelMoveRequest { shard_id: shard };
    let cancelled = admin.call(request).await;
    let cancelled =
        cancelled.with_context(|| format!("cannot cancel the move of shard {shard}"))?;
    let text = if cancelled.changed {
        format!("cancelled the move of shard {shard}")
    } else {
        format!("shard {shard} is not moving")
    };
    output::result(output, &text, &to_value(&cancelled))?;
    Ok(ExitCode::SUCCESS)
}
