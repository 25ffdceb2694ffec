//! Measures the effect of shard splits on clients. The splits run one at a time.

use std::io;
use std::time::Duration;

use anyhow::{Context, bail};
use carillon_client::AdminClient;
use carillon_client::admin_proto::SplitShardRequest;
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use crate::load::meter::Nanos;
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

/// Interval between two queries of a new shard.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct SplitArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Maximum number of splits
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    splits: u32,
    /// Maximum time for each split
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
pub struct SplitReport {
    splits: u32,
    /// Time from the start of the first split until the last new shard had a leader.
    took_s: f64,
    #[serde(flatten)]
    seen: SteadyReport,
}

pub async fn run(arguments: &SplitArguments, targets: &Targets) -> anyhow::Result<SplitReport> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let shards = admin.list_shards(None).await;
    let shards = shards.context("cannot list the shards")?;
    let has_several_slots = |shard: &u32| {
        let known = shards.iter().find(|known| known.shard_id == *shard);
        known.is_some_and(|known| known.slot_first < known.slot_last)
    };
    let ids = shards.iter().map(|shard| shard.shard_id);
    let ids: Vec<u32> = ids
        .filter(|shard| *shard != 0)
        .filter(has_several_slots)
        .collect();
    let ids = &ids[..ids.len().min(arguments.splits as usize)];

    let load = SteadyLoad::start(&arguments.load, targets).await?;
    say(&format!("splitting {} shards", ids.len()));
    let began: Nanos = load.now_ns();
    for shard in ids {
        let request = SplitShardRequest {
            shard_id: *shard,
            slot: None,
            force: false,
        };
        let split = admin.call(request).await;
        let new = split.with_context(|| format!("cannot split shard {shard}"))?;

        let deadline = Instant::now() + arguments.timeout;
        loop {
            // The shard does not exist until the cluster map contains it.
            if let Ok(found) = admin.list_shards(Some(new.new_shard_id)).await
                && found.iter().any(|found| found.leader_node_id != 0)
            {
                break;
            }
            if Instant::now() >= deadline {
                bail!(
                    "the split of shard {shard} is not complete after {:?}",
                    arguments.timeout
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    let took_s = seconds(load.now_ns() - began);
    Ok(SplitReport {
        splits: ids.len() as u32,
        took_s,
        seen: load.end().await?,
    })
}

impl SplitReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "split {} shards in {:.1} s, {}",
            self.splits,
            self.took_s,
            self.seen.load(),
        ))?;
        self.seen.show()
    }
}
