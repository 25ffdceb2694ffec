//! Measures the effect of shard merges on clients. The merges run one at a time.

use std::io;
use std::time::Duration;

use anyhow::{Context, bail};
use carillon_client::AdminClient;
use carillon_client::admin_proto::{ListMovesRequest, MergeShardsRequest};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use crate::load::meter::Nanos;
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

/// Interval between two queries of a merge.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct MergeArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Maximum number of merges
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    merges: u32,
    /// Maximum time for each merge
    #[arg(long, default_value = "60s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
pub struct MergeReport {
    merges: u32,
    cancelled: u32,
    /// Time from the start of the first merge to the end of the last one.
    took_s: f64,
    #[serde(flatten)]
    seen: SteadyReport,
}

pub async fn run(arguments: &MergeArguments, targets: &Targets) -> anyhow::Result<MergeReport> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let shards = admin.list_shards(None).await;
    let mut shards = shards.context("cannot list the shards")?;

    // Pairs shards with adjacent slots. Shard 0 is the meta group.
    shards.retain(|shard| shard.shard_id != 0);
    shards.sort_by_key(|shard| shard.slot_first);
    let pairs = shards.as_chunks().0.iter().take(arguments.merges as usize);
    let pairs: Vec<u32> = pairs.map(|[left, _]| left.shard_id).collect();

    let load = SteadyLoad::start(&arguments.load, targets).await?;
    say(&format!("merging {} pairs of shards", pairs.len()));
    let (mut merges, mut cancelled) = (0, 0);
    let began: Nanos = load.now_ns();
    for shard in pairs {
        let request = MergeShardsRequest {
            shard_id: shard,
            force: false,
        };
        let merge = admin.call(request).await;
        let started = merge.with_context(|| format!("cannot merge shard {shard}"))?;
        if wait_for_merge(&admin, shard, started.absorbed_shard_id, arguments.timeout).await? {
            merges += 1
        } else {
            cancelled += 1
        }
    }

    let took_s = seconds(load.now_ns() - began);
    Ok(MergeReport {
        merges,
        cancelled,
        took_s,
        seen: load.end().await?,
    })
}

/// Waits until the merge has ended. Returns whether it succeeded.
async fn wait_for_merge(
    admin: &AdminClient,
    shard: u32,
    absorbed: u32,
    timeout: Duration,
) -> anyhow::Result<bool> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Ok(moves) = admin.call(ListMovesRequest {}).await
            && moves.merges.iter().all(|merge| merge.shard_id != shard)
        {
            let shards = admin.list_shards(None).await;
            let shards = shards.context("cannot list the shards")?;
            return Ok(shards.iter().all(|known| known.shard_id != absorbed));
        }
        if Instant::now() >= deadline {
            bail!("the merge of shard {shard} is not complete after {timeout:?}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl MergeReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "merged {} pairs of shards in {:.1} s, {} cancelled, {}",
            self.merges,
            self.took_s,
            self.cancelled,
            self.seen.load(),
        ))?;
        self.seen.show()
    }
}
