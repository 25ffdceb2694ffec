//! `carillon admin merge`: merges two adjacent shards.
//!
//! A shard holds a range of slots, the hash values of ids. The left shard stays, and *absorbs* the
//! slots of the right one. The cluster merges in the background. This command infers the result by
//! polling: the absorbed shard disappears, or the merge disappears without it.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto::{CancelMergeRequest, ListMovesRequest, MergeShardsRequest};
use carillon_proto::json::to_value;
use clap::Args;
use tokio::time::{Instant, sleep};

use super::NOT_DONE;
use super::placement::warn;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::output;

/// Interval between two queries of the merge.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this many responses without the merge, it was cancelled. One response is not enough: each
/// may come from another node, which may learn of the merge later.
const POLLS_WITHOUT_MERGE_MAX: u32 = 5;

#[derive(Debug, Args)]
pub struct MergeArguments {
    /// Shard ID
    ///
    /// This shard stays. Its right neighbour, which has the next slots, becomes part of it.
    shard: u32,
    /// Cancel the merge of this shard
    #[arg(long)]
    cancel: bool,
    /// Merge even if a manager owns `shards_min`
    ///
    /// The manager sets it back when it runs.
    #[arg(long)]
    force: bool,
    /// Maximum time to wait, such as 10m
    ///
    /// The operation continues after that; the exit code is 3.
    #[arg(long, default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Merged,
    Cancelled,
    NotYet,
}

/// Starts or cancels a merge, and waits until it is complete.
pub async fn run(
    admin: &AdminClient,
    arguments: &MergeArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    if arguments.cancel {
        return cancel(admin, arguments.shard, output).await;
    }
    let shard = arguments.shard;
    let request = MergeShardsRequest {
        shard_id: shard,
        force: arguments.force,
    };
    let merge = admin.call(request).await;
    let merge = merge.with_context(|| format!("cannot merge shard {shard}"))?;
    warn(&merge.warnings)?;

    let absorbed = merge.absorbed_shard_id;
    let outcome = wait(admin, shard, absorbed, arguments.timeout).await?;

    if output == Output::Json {
        let mut value = to_value(&merge);
        value["done"] = (outcome == Outcome::Merged).into();
        value["cancelled"] = (outcome == Outcome::Cancelled).into();
        output::json(&value)?;
    } else {
        output::line(&match outcome {
            Outcome::Merged => format!("merged shard {absorbed} into shard {shard}"),
            Outcome::Cancelled => "the merge was cancelled, and both shards are unchanged; \
                                 see the cause with `carillon admin moves` and `carillon admin \
                                 events`"
                .to_owned(),
            Outcome::NotYet => format!(
                "the merge of shard {absorbed} into shard {shard} is still running; see its blockers \
                 with `carillon admin moves`"
            ),
        })?;
    }
    // A cancelled merge has the same exit code as one that still runs. The output tells them apart.
    Ok(if outcome == Outcome::Merged {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(NOT_DONE)
    })
}

/// Polls until the merge has ended or `timeout` has passed. It ignores failed queries, because the
/// merge continues without this command.
async fn wait(
    admin: &AdminClient,
    shard: u32,
    absorbed: u32,
    timeout: Duration,
) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    let mut polls_without_merge = 0;
    loop {
        // Query the moves first: if the merge completes between both calls, the list of shards
        // already shows it.
        let moves = admin.call(ListMovesRequest {}).await;
        let shards = admin.list_shards(None).await;
        if let (Ok(shards), Ok(moves)) = (shards, moves) {
            if shards.iter().all(|known| known.shard_id != absorbed) {
                return Ok(Outcome::Merged);
            }
            let runs = moves.merges.iter().any(|merge| merge.shard_id == shard);
            polls_without_merge = if runs { 0 } else { polls_without_merge + 1 };
            if polls_without_merge == POLLS_WITHOUT_MERGE_MAX {
                return Ok(Outcome::Cancelled);
            }
        }
        if started.elapsed() >= timeout {
            return Ok(Outcome::NotYet);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn cancel(admin: &AdminClient, shard: u32, output: Output) -> anyhow::Result<ExitCode> {
    let request = CancelMergeRequest { shard_id: shard };
    let cancelled = admin.call(request).await;
    let cancelled =
        cancelled.with_context(|| format!("cannot cancel the merge of shard {shard}"))?;
    let changed = cancelled.changed;
    if output == Output::Json {
        output::json(&to_value(&cancelled))?;
    } else if changed {
        output::line(&format!("cancelled the merge of shard {shard}"))?;
    } else {
        output::line(&format!("shard {shard} is not being merged"))?;
    }
    Ok(ExitCode::SUCCESS)
}
