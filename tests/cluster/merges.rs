//! Neighbouring shards merge under load. No acknowledged message is lost, duplicated or reordered.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, MergeEnd, RESTART_LIMIT};
use carillon_tests::scenario::Scenario;

/// Time limit for a merge under load, with nodes that restart.
const MERGE_LIMIT: Duration = Duration::from_secs(60);
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 4;

fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(300);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

async fn first_shard(cluster: &Cluster) -> Result<u32> {
    Ok(cluster.data_shards().await?[0].shard_id)
}

/// Merges the first shard with its neighbour, and retries when the merge rolls back.
async fn merge_first(cluster: &Cluster) -> Result<()> {
    let shard = first_shard(cluster).await?;
    eventually(MOVES_LIMIT, async || {
        let gone = cluster.merge(shard).await?;
        let ended = cluster.wait_merge(shard, gone, MERGE_LIMIT).await?;
        ensure!(ended == MergeEnd::Merged, "the merge has rolled back");
        Ok(())
    })
    .await
}

/// Shards merge until one is left. After a crash of all nodes, that shard is split and merged
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn all_shards_merge_into_one() {
    scenario()
        .run(async |cluster, load| {
            for left in (1..SHARDS as usize).rev() {
                merge_first(cluster).await?;
                cluster.wait_split(left, MERGE_LIMIT).await?;
                load.wait_progress().await?;
            }
            cluster.kill_and_restart_all().await?;
            cluster.wait_split(1, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            let shard = first_shard(cluster).await?;
            cluster.split(shard).await?;
            cluster.wait_split(2, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            merge_first(cluster).await?;
            cluster.kill_and_restart_all().await?;
            load.wait_progress().await
        })
        .await;
}

/// A node crashes when a merge is committed, and returns after the log entry of the commit was
/// purged. It gets the merged shard as a snapshot, and keeps no other replica of it.
#[tokio::test(flavor = "multi_thread")]
async fn returning_node_gets_merged_shard_as_snapshot() {
    scenario()
        .run(async |cluster, load| {
            let away = 3;
            cluster.transfer_all_leaders(away).await?;
            let before = cluster.last_indexes(away).await?;
            // The node crashes with the prepared shard on disk, and without any record of the
            // commit.
            cluster.arm(&[away], "shard.merge_committing")?;
            // On a slow machine, merges may roll back. The node crashes only when one is committed.
            merge_first(cluster).await?;
            cluster.wait_exit(away, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            let left = SHARDS as usize - 1;
            cluster.purge_beyond(away, &before, 1).await?;
            cluster.restart(away).await?;
            cluster.wait_split(left, MERGE_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// Shards on different nodes are colocated and merged, and the result can move like any shard.
#[tokio::test(flavor = "multi_thread")]
async fn merge_colocates_shards_on_different_nodes() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            for _ in 2..SHARDS {
                merge_first(cluster).await?;
            }
            cluster.wait_split(2, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            let leaving = 2;
            cluster.decommission(leaving, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// A node crashes while a shard is prepared. The merge rolls back and both shards stay available,
/// even if the node that rolls back crashes, too.
#[tokio::test(flavor = "multi_thread")]
async fn merge_rolls_back_when_node_crashes() {
    scenario()
        .run(async |cluster, load| {
            let (dying, undoing) = (3, 2);
            for point in [None, Some("shard.rollback"), Some("shard.rolled_back")] {
                let shards = cluster.wait_idle(MERGE_LIMIT).await?;
                let (shard, next) = (shards[0].shard_id, shards[1].shard_id);
                cluster.transfer(next, undoing).await?;
                cluster.arm(&[dying], "shard.prepared")?;
                if let Some(point) = point {
                    cluster.arm(&[undoing], point)?;
                }
                cluster.merge(shard).await?;
                cluster.wait_exit(dying, MERGE_LIMIT).await?;
                if point.is_some() {
                    cluster.wait_exit(undoing, MERGE_LIMIT).await?;
                    cluster.restart(undoing).await?;
                }
                let ended = cluster.wait_merge(shard, next, MERGE_LIMIT).await?;
                ensure!(ended == MergeEnd::Cancelled, "the merge did not roll back");
                load.wait_progress().await?;
                cluster.restart(dying).await?;
                cluster.wait_caught_up(dying, RESTART_LIMIT).await?;
                cluster.wait_all_leaders(RESTART_LIMIT).await?;
            }
            merge_first(cluster).await?;
            load.wait_progress().await
        })
        .await;
}

/// An operator can cancel a merge while the shards are being colocated, and not later.
#[tokio::test(flavor = "multi_thread")]
async fn merge_can_be_cancelled_while_colocating() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let shard = first_shard(cluster).await?;
            let gone = cluster.merge(shard).await?;
            let cancelled = cluster.cancel_merge(gone).await;
            let ended = cluster.wait_merge(shard, gone, MERGE_LIMIT).await?;
            let wanted = match cancelled {
                Ok(true) => MergeEnd::Cancelled,
                // The merge was already prepared.
                Ok(false) | Err(_) => MergeEnd::Merged,
            };
            ensure!(
                ended == wanted,
                "the merge ended as {ended:?}, not {wanted:?}"
            );
            load.wait_progress().await
        })
        .await;
}
