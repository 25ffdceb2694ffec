//! `carillon admin split`: splits a shard.
//!
//! A shard holds a range of slots, the hash values of ids. A split gives the slots from `--slot` on
//! to a new shard. The cluster does that in the background, and continues after a timeout here.
//!
//! A requested split can raise the setting `shards_min`, so that the shards are not merged again.
//! That needs `--force` if a *manager*, such as the Kubernetes operator, owns the setting.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto::SplitShardRequest;
use carillon_proto::json::to_value;
use clap::Args;
use tokio::time::{Instant, sleep};

use super::NOT_DONE;
use super::placement::warn;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::output;

/// Interval between two queries of the new shard.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub struct SplitArguments {
    /// Shard ID
    shard: u32,
    /// First slot of the new shard (default: the middle)
    #[arg(long)]
    slot: Option<u32>,
    /// Split even if a manager owns `shards_min`
    ///
    /// The manager sets it back when it runs.
    #[arg(long)]
    force: bool,
    /// Maximum time to wait, such as 10m
    ///
    /// The operation continues after that; the exit code is 3.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

/// Starts the split, and waits until the new shard has a leader. The map gets the shard together
/// with its slots, so they need no check.
pub async fn run(
    admin: &AdminClient,
    arguments: &SplitArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let shard = arguments.shard;
    let started = Instant::now();
    let request = SplitShardRequest {
        shard_id: shard,
        slot: arguments.slot,
        force: arguments.force,
    };
    let split = admin.call(request).await;
    let split = split.with_context(|| format!("cannot split shard {shard}"))?;
    warn(&split.warnings)?;

    let done = loop {
        // The shard does not exist until the cluster map contains it, so an error only means "not
        // yet". The leader 0 means none.
        if let Ok(shards) = admin.list_shards(Some(split.new_shard_id)).await
            && shards.iter().any(|shard| shard.leader_node_id != 0)
        {
            break true;
        }
        if started.elapsed() >= arguments.timeout {
            break false;
        }
        sleep(POLL_INTERVAL).await;
    };

    if output == Output::Json {
        let mut value = to_value(&split);
        value["done"] = done.into();
        output::json(&value)?;
    } else if done {
        output::line(&format!(
            "split shard {shard}: the new shard {} starts at slot {}",
            split.new_shard_id, split.slot
        ))?;
    } else {
        output::line(&format!(
            "the new shard {} has no leader yet; see its blockers with `carillon admin moves`",
            split.new_shard_id
        ))?;
    }
    Ok(if done {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(NOT_DONE)
    })
}
