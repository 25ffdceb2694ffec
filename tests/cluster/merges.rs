//! Neighbouring shards merge under load. No acknowledged message is lost, duplicated or reordered,
//! whichever node crashes, and at whatever point.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_tests::harness::{Cluster, ClusterOptions, MergeEnd, RESTART_LIMIT};
use carillon_tests::load::{Load, PROGRESS_LIMIT, SOME_MESSAGES};
use carillon_tests::scenario::Scenario;

/// Time limit for a merge under load, with nodes that restart.
const MERGE_LIMIT: Duration = Duration::from_secs(60);
/// Time limit until a node reaches its failpoint of a merge, if it does.
const DEATH_LIMIT: Duration = Duration::from_secs(20);
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 4;
/// Maximum number of attempts: a merge rolls back when a node crashes while a shard is prepared.
const TRIES_MAX: u32 = 20;

/// Failpoints of a node that has replicas of both shards.
const REPLICA_POINTS: [&str; 8] = [
    "shard.prepare",
    "shard.prepared",
    "node.merge.persisted",
    "shard.commit_merge",
    "shard.merge_committing",
    "shard.merge_committed",
    "node.merge.durable",
    "node.merge.log_removed",
];
/// Failpoints of the controller.
const CONTROLLER_POINTS: [&str; 12] = [
    "controller.prepare_merge",
    "controller.merge_preparing",
    "controller.prepare",
    "controller.prepared",
    "controller.persist",
    "controller.persisted",
    "controller.commit_merge",
    "controller.merge_committing",
    "controller.commit",
    "controller.committed",
    "controller.finish_merge",
    "controller.merge_finished",
];

fn scenario(name: &'static str) -> Scenario {
    let mut scenario = Scenario::new(name);
    scenario.limit = Duration::from_secs(300);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

/// Returns the ids of all shards except the meta group, in the order of their slots.
async fn shard_ids(cluster: &Cluster) -> Result<Vec<u32>> {
    let mut shards = cluster.shards().await?;
    shards.sort_by_key(|shard| shard.slot_first);
    let ids = shards.iter().map(|shard| shard.shard_id);
    Ok(ids.filter(|shard| *shard != 0).collect())
}

/// Merges a shard with its neighbour, and retries when the merge rolls back.
async fn merge_with_retries(cluster: &Cluster, shard: u32) -> Result<()> {
    for _ in 0..TRIES_MAX {
        let gone = match cluster.merge(shard).await {
            Ok(gone) => gone,
            // An earlier attempt is still rolling back.
            Err(error) if format!("{error:#}").contains("is being merged") => {
                cluster.wait_no_merges(MERGE_LIMIT).await?;
                continue;
            }
            // After a rollback, the controller moves the colocated replicas apart again.
            Err(error) if format!("{error:#}").contains("is already moving") => {
                cluster.wait_no_moves(MOVES_LIMIT).await?;
                continue;
            }
            Err(error) => return Err(error),
        };
        if cluster.wait_merge(shard, gone, MERGE_LIMIT).await? == MergeEnd::Merged {
            return Ok(());
        }
    }
    anyhow::bail!("shard {shard} was not merged in {TRIES_MAX} attempts")
}

/// Splits a merged shard, so that the cluster has all its shards again.
async fn split_again(cluster: &Cluster, shard: u32) -> Result<()> {
    cluster.split(shard).await?;
    cluster.wait_split(SHARDS as usize, MERGE_LIMIT).await
}

/// Merges a shard with its neighbour while a node has a failpoint, and splits it again. Returns
/// false if the node did not crash.
async fn merge_with_crash(
    cluster: &mut Cluster,
    load: &Load,
    dying: u64,
    shard: u32,
) -> Result<bool> {
    let gone = cluster.merge(shard).await?;
    if cluster.wait_exit(dying, DEATH_LIMIT).await.is_err() {
        // A node that has just started may get the prepared shard as a snapshot. On a slow machine,
        // the merge may roll back before the failpoint.
        if cluster.wait_merge(shard, gone, MERGE_LIMIT).await? == MergeEnd::Merged {
            split_again(cluster, shard).await?;
        }
        return Ok(false);
    }
    cluster.restart(dying).await?;
    let ended = cluster.wait_merge(shard, gone, MERGE_LIMIT).await?;
    load.wait_acknowledged(SOME_MESSAGES / 4, PROGRESS_LIMIT)
        .await?;
    if ended == MergeEnd::Cancelled {
        // The next attempt succeeds.
        merge_with_retries(cluster, shard).await?;
    }
    split_again(cluster, shard).await?;
    Ok(true)
}

/// Starts a merge in which one node crashes when the shard is prepared, and another one at
/// `rollback_point`. Then merges the shards and splits them again. Returns false if a node did not
/// reach its failpoint: the controller may cancel the merge before it has heard from a node that has
/// just started, and such a node may get the prepared shard as a snapshot.
async fn roll_back_with_crashes(
    cluster: &mut Cluster,
    load: &Load,
    rollback_point: Option<&str>,
) -> Result<bool> {
    let (dying, undoing) = (3, 2);
    let shard = shard_ids(cluster).await?[0];
    let points = rollback_point.map(|point| format!("{point}=crash@1"));
    cluster
        .kill_and_restart(dying, "shard.prepared=crash@1")
        .await?;
    cluster
        .kill_and_restart(undoing, &points.unwrap_or_default())
        .await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await?;
    let next = shard_ids(cluster).await?[1];
    cluster.transfer(next, undoing).await?;
    let gone = cluster.merge(shard).await?;
    ensure!(gone == next, "shard {gone} is no neighbour of {shard}");

    let has_died = cluster.wait_exit(dying, DEATH_LIMIT).await.is_ok();
    let has_died_undoing =
        rollback_point.is_some() && cluster.wait_exit(undoing, DEATH_LIMIT).await.is_ok();
    if has_died_undoing {
        cluster.restart(undoing).await?;
    }
    let ended = cluster.wait_merge(shard, gone, MERGE_LIMIT).await?;
    ensure!(
        !has_died || ended == MergeEnd::Cancelled,
        "the merge did not roll back"
    );
    load.wait_progress().await?;

    let is_reached = has_died && has_died_undoing == rollback_point.is_some();
    if is_reached {
        cluster.restart(dying).await?;
    } else {
        println!("{rollback_point:?}: a failpoint was not reached; the merge ended as {ended:?}");
        cluster.respawn_all("").await?;
        cluster.wait_all_ready(RESTART_LIMIT).await?;
        cluster.wait_all_leaders(RESTART_LIMIT).await?;
    }
    if ended == MergeEnd::Cancelled {
        merge_with_retries(cluster, shard).await?;
    }
    split_again(cluster, shard).await?;
    Ok(is_reached)
}

/// Shards merge until one is left. After a crash of all nodes, that shard is split and merged
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn all_shards_merge_into_one() {
    scenario("all_shards_merge_into_one")
        .run(async |cluster, load| {
            for left in (1..SHARDS as usize).rev() {
                let shard = shard_ids(cluster).await?[0];
                merge_with_retries(cluster, shard).await?;
                cluster.wait_split(left, MERGE_LIMIT).await?;
                load.wait_progress().await?;
            }
            cluster.kill_and_restart_all().await?;
            cluster.wait_split(1, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            let shard = shard_ids(cluster).await?[0];
            cluster.split(shard).await?;
            cluster.wait_split(2, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            merge_with_retries(cluster, shard).await?;
            cluster.kill_and_restart_all().await?;
            load.wait_progress().await
        })
        .await;
}

/// Nodes crash at every failpoint of a merge, one after the other, as leader of one of the shards
/// or as follower.
#[tokio::test(flavor = "multi_thread")]
async fn merge_survives_node_crash_at_each_point() {
    let mut scenario = scenario("merge_survives_node_crash_at_each_point");
    scenario.limit = Duration::from_secs(420);
    scenario
        .run(async |cluster, load| {
            for (number, point) in REPLICA_POINTS.iter().enumerate() {
                let dying = cluster.node_ids()[number % 3];
                let shard = shard_ids(cluster).await?[0];
                // Flush earlier merges. The node would replay them at startup, and crash at its
                // failpoint.
                cluster.wait_caught_up(dying, RESTART_LIMIT).await?;
                for known in shard_ids(cluster).await? {
                    cluster.flush_shard(known, dying).await?;
                }
                let points = format!("{point}=crash@1");
                cluster.kill_and_restart(dying, &points).await?;
                cluster.wait_all_leaders(RESTART_LIMIT).await?;
                loop {
                    // Only a leader reaches some of the failpoints.
                    let next = shard_ids(cluster).await?[1];
                    match *point {
                        "shard.prepare" => cluster.transfer(next, dying).await?,
                        "shard.commit_merge" => cluster.transfer(shard, dying).await?,
                        _ if number % 2 == 0 => cluster.transfer(shard, dying).await?,
                        _ => {}
                    }
                    if merge_with_crash(cluster, load, dying, shard).await? {
                        break;
                    }
                }
            }
            Ok(())
        })
        .await;
}

/// The controller crashes before and after each step of a merge. The next controller continues.
#[tokio::test(flavor = "multi_thread")]
async fn merge_survives_controller_crash_at_each_step() {
    let mut scenario = scenario("merge_survives_controller_crash_at_each_step");
    scenario.limit = Duration::from_secs(420);
    scenario
        .run(async |cluster, load| {
            for point in CONTROLLER_POINTS {
                let leader = cluster.meta_leader(RESTART_LIMIT).await?;
                let points = format!("{point}=crash@1");
                cluster.kill_and_restart(leader, &points).await?;
                cluster.wait_all_leaders(RESTART_LIMIT).await?;
                let shard = shard_ids(cluster).await?[0];
                loop {
                    cluster.transfer(0, leader).await?;
                    if merge_with_crash(cluster, load, leader, shard).await? {
                        break;
                    }
                }
            }
            Ok(())
        })
        .await;
}

/// A node crashes when a merge is committed, and returns after the log entry of the commit was
/// purged. It gets the merged shard as a snapshot, and keeps no other replica of it.
#[tokio::test(flavor = "multi_thread")]
async fn returning_node_gets_merged_shard_as_snapshot() {
    scenario("returning_node_gets_merged_shard_as_snapshot")
        .run(async |cluster, load| {
            let away = 3;
            let shard = shard_ids(cluster).await?[0];
            cluster.transfer_all_leaders(away).await?;
            let before = cluster.last_indexes(away).await?;
            // The node crashes with the prepared shard on disk, and without any record of the
            // commit.
            let points = "shard.commit_merge=crash@1;shard.merge_committing=crash@1";
            cluster.kill_and_restart(away, points).await?;
            cluster.transfer_all_leaders(away).await?;
            cluster.wait_caught_up(away, RESTART_LIMIT).await?;
            // On a slow machine, merges may roll back. The node crashes only when one is committed.
            merge_with_retries(cluster, shard).await?;
            cluster.wait_exit(away, MERGE_LIMIT).await?;
            load.wait_progress().await?;
            let left = SHARDS as usize - 1;
            let behind = cluster.purge_beyond(away, &before, 1).await?;
            ensure!(behind >= 1, "no shard needs a snapshot");
            cluster.restart(away).await?;
            cluster.wait_split(left, MERGE_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// Shards on different nodes are colocated and merged, and the result can move like any shard.
#[tokio::test(flavor = "multi_thread")]
async fn merge_colocates_shards_on_different_nodes() {
    let mut scenario = scenario("merge_colocates_shards_on_different_nodes");
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let mut left = SHARDS as usize;
            while left > 2 {
                let shard = shard_ids(cluster).await?[0];
                merge_with_retries(cluster, shard).await?;
                left -= 1;
            }
            cluster.wait_split(left, MERGE_LIMIT).await?;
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
    scenario("merge_rolls_back_when_node_crashes")
        .run(async |cluster, load| {
            for point in [None, Some("shard.rollback"), Some("shard.rolled_back")] {
                while !roll_back_with_crashes(cluster, load, point).await? {}
            }
            load.wait_progress().await
        })
        .await;
}

/// An operator can cancel a merge while the shards are being colocated, and not later.
#[tokio::test(flavor = "multi_thread")]
async fn merge_can_be_cancelled_while_colocating() {
    let mut scenario = scenario("merge_can_be_cancelled_while_colocating");
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let shard = shard_ids(cluster).await?[0];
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
            cluster.wait_no_moves(MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}
