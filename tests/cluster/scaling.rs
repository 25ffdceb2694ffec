//! Nodes join and leave under load. No acknowledged message is lost, duplicated or reordered, and
//! no shard ever has too few replicas.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::admin::{NodeState, UpdateClusterSettingsRequest};
use carillon_tests::harness::{Cluster, ClusterOptions, GRACEFUL_STOP_LIMIT};
use carillon_tests::scenario::Scenario;

/// Time limit for all replica moves under load, with the limits of the cluster settings.
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 8;
/// Exit code of a node that asks to be started again.
const EXIT_RESTART: i32 = 75;

fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

/// A fourth node gets its share of replicas, and one of the first three nodes is removed.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_rebalances_when_nodes_join_and_leave() {
    scenario()
        .run(async |cluster, load| {
            let new = cluster.join().await?;
            ensure!(new == 4, "the new node is {new}");
            // 24 replicas on 4 nodes are 6 on each, give or take one.
            cluster.wait_placed(new, 5..=7, MOVES_LIMIT).await?;
            load.wait_progress().await?;
            let leaving = 2;
            cluster.decommission(leaving, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// The replicas of a lost node are rebuilt on other nodes, and the node can be removed.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_lost_node_are_rebuilt() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let dead = cluster.leader_heavy_node().await?;
            cluster.remove(dead).await?;
            load.wait_progress().await?;
            ensure!(
                cluster.remove_node(dead).await.is_err(),
                "a node in use was removed"
            );
            cluster.set_node_state(dead, NodeState::Lost).await?;
            cluster.wait_placed(dead, 0..=0, MOVES_LIMIT).await?;
            cluster.remove_node(dead).await?;
            load.wait_progress().await
        })
        .await;
}

/// A node that is unreachable for `lost_after_s` is marked lost, and its replicas are rebuilt
/// automatically.
#[tokio::test(flavor = "multi_thread")]
async fn unreachable_node_is_replaced_automatically() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            cluster
                .update_cluster_settings(UpdateClusterSettingsRequest {
                    unavailable_after_s: Some(1),
                    lost_after_s: Some(3),
                    ..UpdateClusterSettingsRequest::default()
                })
                .await?;
            let dead = cluster.leader_heavy_node().await?;
            cluster.remove(dead).await?;
            cluster.wait_placed(dead, 0..=0, MOVES_LIMIT).await?;
            cluster.remove_node(dead).await?;
            load.wait_progress().await
        })
        .await;
}

/// Each node is drained, restarted by an operator and reactivated. Clients leave before the node
/// stops, and the node asks to be started again. A second request for the same restart has no
/// effect.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_drains_each_node() {
    let mut scenario = scenario();
    scenario
        .cluster
        .extra_config
        .push_str("[clients]\ndrain_time = \"1s\"\n");
    scenario
        .run(async |cluster, load| {
            for node in cluster.node_ids() {
                cluster.set_node_state(node, NodeState::Draining).await?;
                cluster.wait_drained(node, MOVES_LIMIT).await?;
                let sessions = cluster.node_status(node).await?.sessions;
                ensure!(
                    sessions == 0,
                    "drained node {node} still has {sessions} streams"
                );
                let boot_id = cluster.node_status(node).await?.boot_id;
                cluster.request_restart(node, boot_id).await?;
                let status = cluster.wait_exit(node, GRACEFUL_STOP_LIMIT).await?;
                ensure!(status.code() == Some(EXIT_RESTART), "node {node}: {status}");
                cluster.restart(node).await?;
                cluster.request_restart(node, boot_id).await?;
                cluster.set_node_state(node, NodeState::Active).await?;
                load.wait_progress().await?;
            }
            Ok(())
        })
        .await;
}

/// A cancelled decommission leaves the remaining replicas on the node and does not bring the others
/// back. The node is active again.
#[tokio::test(flavor = "multi_thread")]
async fn decommission_can_be_cancelled_halfway() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            // One move at a time, so that the test can cancel halfway.
            cluster
                .update_cluster_settings(UpdateClusterSettingsRequest {
                    concurrent_moves_max: Some(1),
                    concurrent_moves_per_node_max: Some(1),
                    rebalance: Some(false),
                    ..UpdateClusterSettingsRequest::default()
                })
                .await?;
            let node = 2;
            cluster
                .set_node_state(node, NodeState::Decommissioning)
                .await?;
            cluster.wait_moved(node, 2, MOVES_LIMIT).await?;
            cluster.set_node_state(node, NodeState::Active).await?;
            cluster.wait_placed(node, 1..=5, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// A decommission would leave too few nodes. With one node down, a drain of another would break the
/// quorum. The errors say so, and nothing changes.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_unsafe_decommission_and_drain() -> Result<()> {
    let options = ClusterOptions {
        shards: 16,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(options).await?;
    let rejected = cluster.set_node_state(1, NodeState::Decommissioning).await;
    let rejected = rejected.expect_err("three replicas need three nodes");
    ensure!(rejected.to_string().contains("replica"), "{rejected}");
    cluster.set_node_state(2, NodeState::Draining).await?;
    cluster.wait_drained(2, MOVES_LIMIT).await?;
    let leaders = cluster.leader_counts().await?;
    ensure!(
        leaders[&2] == 0,
        "drained node 2 still has leaders: {leaders:?}"
    );
    cluster.kill9(2).await?;
    cluster.wait_unreachable(2, MOVES_LIMIT).await?;
    let rejected = cluster.set_node_state(3, NodeState::Draining).await;
    let rejected = rejected
        .expect_err("the drain would break the quorum")
        .to_string();
    ensure!(rejected.contains("shard 1 "), "{rejected}");
    ensure!(
        rejected.contains("more"),
        "the error names all 17 groups: {rejected}"
    );
    cluster.restart(2).await?;
    cluster.set_node_state(2, NodeState::Active).await?;
    cluster.wait_preferred_leaders(MOVES_LIMIT).await?;
    let leaders = cluster.leader_counts().await?;
    ensure!(
        leaders[&3] > 0,
        "node 3 was drained despite the error: {leaders:?}"
    );
    Ok(())
}
