//! Shards split under load. No acknowledged message is lost, duplicated or reordered, whichever
//! node crashes, and at whatever point.

use std::time::Duration;

use anyhow::ensure;
use carillon_tests::harness::{Cluster, ClusterOptions, RESTART_LIMIT};
use carillon_tests::load::{PROGRESS_LIMIT, SOME_MESSAGES};
use carillon_tests::scenario::Scenario;

/// Time limit for a split under load, with nodes that restart.
const SPLIT_LIMIT: Duration = Duration::from_secs(30);
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 4;

/// Failpoints of a node that has a replica of the shard: before the split is written, once it is
/// applied, and once the new replica is recorded.
const REPLICA_POINTS: [&str; 3] = ["shard.split", "shard.split_applied", "node.split.adopted"];
/// Failpoints of the controller.
const CONTROLLER_POINTS: [&str; 6] = [
    "controller.start_split",
    "controller.split_started",
    "controller.split",
    "controller.split_told",
    "controller.finish_split",
    "controller.split_finished",
];

fn scenario(name: &'static str) -> Scenario {
    let mut scenario = Scenario::new(name);
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

/// Each shard is split twice. Then all nodes are killed at once, and a new node gets its share of
/// the shards.
#[tokio::test(flavor = "multi_thread")]
async fn all_shards_can_be_split_twice() {
    scenario("all_shards_can_be_split_twice")
        .run(async |cluster, load| {
            let mut shards = SHARDS as usize;
            for _ in 0..2 {
                let known = cluster.shards().await?;
                for shard in known.iter().filter(|shard| shard.shard_id != 0) {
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

/// Splits a shard until a node crashes at its failpoint, while it leads the shard `led`. A node that
/// stalls misses a split: it loses its leadership, or gets the result as a snapshot.
async fn split_until_crash(
    cluster: &mut Cluster,
    shard: u32,
    shards: &mut usize,
    node: u64,
    led: Option<u32>,
) -> anyhow::Result<()> {
    loop {
        if let Some(led) = led {
            cluster.transfer(led, node).await?;
        }
        cluster.split(shard).await?;
        *shards += 1;
        if cluster.wait_exit(node, SPLIT_LIMIT).await.is_ok() {
            return Ok(());
        }
        cluster.wait_split(*shards, SPLIT_LIMIT).await?;
    }
}

/// Every node crashes at every failpoint of a split, one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn split_survives_node_crash_at_each_point() {
    scenario("split_survives_node_crash_at_each_point")
        .run(async |cluster, load| {
            let mut shards = SHARDS as usize;
            for (number, point) in REPLICA_POINTS.iter().enumerate() {
                for (place, node) in cluster.node_ids().into_iter().enumerate() {
                    // Flush earlier splits. The node would replay them at startup, and crash at its
                    // failpoint.
                    cluster.wait_caught_up(node, RESTART_LIMIT).await?;
                    cluster.flush_shard(1, node).await?;
                    let points = format!("{point}=crash@1");
                    cluster.kill_and_restart(node, &points).await?;
                    cluster.wait_all_leaders(RESTART_LIMIT).await?;
                    // A lagging replica may get the split as a snapshot, and then reaches no
                    // failpoint.
                    cluster.wait_caught_up(node, RESTART_LIMIT).await?;
                    // The node leads some of the shards, and is a follower in others.
                    let shard = 1 + ((number + place) as u32 % SHARDS);
                    let led = (place % 2 == 0).then_some(shard);
                    split_until_crash(cluster, shard, &mut shards, node, led).await?;
                    cluster.restart(node).await?;
                    cluster.wait_split(shards, SPLIT_LIMIT).await?;
                    load.wait_acknowledged(SOME_MESSAGES / 4, PROGRESS_LIMIT)
                        .await?;
                }
            }
            Ok(())
        })
        .await;
}

/// The controller crashes before and after each step of a split. The next controller continues.
#[tokio::test(flavor = "multi_thread")]
async fn split_survives_controller_crash_at_each_step() {
    scenario("split_survives_controller_crash_at_each_step")
        .run(async |cluster, load| {
            let mut shards = SHARDS as usize;
            // A split that an operator requests starts without the controller, which skips the
            // first failpoints.
            for point in &CONTROLLER_POINTS[2..] {
                let leader = cluster.meta_leader(RESTART_LIMIT).await?;
                let points = format!("{point}=crash@1");
                for node in cluster.node_ids() {
                    // The other nodes keep running.
                    let points = if node == leader { points.as_str() } else { "" };
                    cluster.kill_and_restart(node, points).await?;
                }
                cluster.wait_all_leaders(RESTART_LIMIT).await?;
                let shard = 1 + shards as u32 % SHARDS;
                split_until_crash(cluster, shard, &mut shards, leader, Some(0)).await?;
                cluster.restart(leader).await?;
                cluster.wait_split(shards, SPLIT_LIMIT).await?;
                load.wait_acknowledged(SOME_MESSAGES / 4, PROGRESS_LIMIT)
                    .await?;
            }
            Ok(())
        })
        .await;
}

/// A node is down while shards are split, and returns after the log entries of the splits were
/// purged. It gets both halves as snapshots, and keeps no old replica.
#[tokio::test(flavor = "multi_thread")]
async fn returning_node_gets_both_split_shards_as_snapshots() {
    scenario("returning_node_gets_both_split_shards_as_snapshots")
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
            let behind = cluster.purge_beyond(away, &before, SHARDS as usize).await?;
            ensure!(
                behind == SHARDS as usize,
                "only {behind} shards need a snapshot"
            );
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
    scenario("split_ends_with_a_majority_that_includes_a_lagging_node")
        .run(async |cluster, load| {
            let (leader, failing, lagging) = (1, 2, 3);
            cluster
                .kill_and_restart(failing, "shard.split_applied=crash@1")
                .await?;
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

/// Both halves of a split shard can move to other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn split_shards_can_move_to_other_nodes() {
    let mut scenario = scenario("split_shards_can_move_to_other_nodes");
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let mut shards = SHARDS as usize;
            for shard in 1..=SHARDS {
                cluster.split(shard).await?;
                shards += 1;
            }
            cluster.wait_split(shards, SPLIT_LIMIT).await?;
            let leaving = 2;
            cluster.decommission(leaving, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}
