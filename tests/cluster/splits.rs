//! Shards split under load. No acknowledged message is lost, duplicated or reordered.

use std::time::Duration;

use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::scenario::Scenario;

/// Time limit for a split under load, with nodes that restart.
const SPLIT_LIMIT: Duration = Duration::from_secs(30);
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 4;

fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

/// Each shard is split twice. Then all nodes are killed at once, and a new node gets its share of
/// the shards.
#[tokio::test(flavor = "multi_thread")]
async fn all_shards_can_be_split_twice() {
    scenario()
        .run(async |cluster, load| {
            let mut shards = SHARDS as usize;
            for _ in 0..2 {
                for shard in cluster.data_shards().await? {
                    cluster.split(shard.shard_id).await?;
                    shards += 1;
                    cluster.wait_split(shards, SPLIT_LIMIT).await?;
                }
                load.wait_progress().await?;
            }
            cluster.kill_and_restart_all().await?;
            cluster.wait_split(shards, SPLIT_LIMIT).await?;
            load.wait_progress().await?;
            let new = cluster.join().await?;
            // 48 replicas on 4 nodes are 12 on each, give or take one.
            cluster.wait_placed(new, 11..=13, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// A node is down while shards are split, and returns after the log entries of the splits were
/// purged. It gets both halves as snapshots, and keeps no old replica.
#[tokio::test(flavor = "multi_thread")]
async fn returning_node_gets_both_split_shards_as_snapshots() {
    scenario()
        .run(async |cluster, load| {
            let away = 3;
            cluster.transfer_all_leaders(away).await?;
            let before = cluster.last_indexes(away).await?;
            cluster.kill9(away).await?;
            let mut shards = SHARDS as usize;
            for shard in 1..=SHARDS {
                cluster.split(shard).await?;
                shards += 1;
                cluster.wait_split(shards, SPLIT_LIMIT).await?;
            }
            load.wait_progress().await?;
            cluster.purge_beyond(away, &before, SHARDS as usize).await?;
            cluster.restart(away).await?;
            cluster.wait_split(shards, SPLIT_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// One node misses the split and gets the old shard as a snapshot. Another one fails before the
/// new shard has a leader. The two remaining nodes are a majority, so they must serve both shards.
#[tokio::test(flavor = "multi_thread")]
async fn split_ends_with_a_majority_that_includes_a_lagging_node() {
    scenario()
        .run(async |cluster, load| {
            let (leader, failing, lagging) = (1, 2, 3);
            cluster.arm(&[failing], "shard.split_applied")?;
            cluster.transfer_all_leaders(lagging).await?;
            let before = cluster.last_indexes(lagging).await?;
            cluster.kill9(lagging).await?;
            load.wait_progress().await?;
            cluster
                .purge_beyond(lagging, &before, SHARDS as usize)
                .await?;
            for shard in [0, 1] {
                cluster.transfer(shard, leader).await?;
            }
            cluster.split(1).await?;
            cluster.wait_exit(failing, SPLIT_LIMIT).await?;
            cluster.restart(lagging).await?;
            cluster.wait_split(SHARDS as usize + 1, SPLIT_LIMIT).await?;
            cluster.restart(failing).await?;
            load.wait_progress().await
        })
        .await;
}

/// A shard is flushed for the first time after a second. Until then, a restart replays its whole log.
#[tokio::test(flavor = "multi_thread")]
async fn split_of_a_new_shard_survives_a_crash() -> anyhow::Result<()> {
    let mut options = ClusterOptions::default();
    (options.nodes, options.shards, options.replication_factor) = (1, 1, 1);
    let mut cluster = Cluster::start(options).await?;
    cluster.arm(&[1], "node.split.adopted")?;
    // The node may crash before it answers.
    let _ = cluster.split(1).await;
    cluster.wait_crash(SPLIT_LIMIT).await?;
    cluster.restart_crashed().await?;
    cluster.wait_split(2, SPLIT_LIMIT).await.map(drop)
}
