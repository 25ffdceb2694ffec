//! Nodes join and leave under load. No acknowledged message is lost, duplicated or reordered, and
//! no shard ever has too few replicas.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::admin::{NodeState, UpdateClusterSettingsRequest};
use carillon_tests::harness::{Cluster, ClusterOptions, GRACEFUL_STOP_LIMIT, RESTART_LIMIT};
use carillon_tests::load::{PROGRESS_LIMIT, SOME_MESSAGES};
use carillon_tests::scenario::Scenario;
use tokio::time::{Instant, sleep};

/// Time limit for all replica moves under load, with the limits of the cluster settings.
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 8;
/// Exit code of a node that asks to be started again.
const EXIT_RESTART: i32 = 75;

/// Failpoints of the controller: before and after each step of a move.
const STEPS: [&str; 10] = [
    "controller.start",
    "controller.started",
    "controller.learner",
    "controller.learner_added",
    "controller.switch",
    "controller.switched",
    "controller.voters",
    "controller.voters_changed",
    "controller.finish",
    "controller.finished",
];
/// Time limit for a crash at each of `STEPS`.
const STEPS_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn scenario(name: &'static str) -> Scenario {
    let mut scenario = Scenario::new(name);
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
}

/// A fourth node gets its share of replicas, and one of the first three nodes is removed.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_rebalances_when_nodes_join_and_leave() {
    scenario("cluster_rebalances_when_nodes_join_and_leave")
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

/// The source, the target and the controller of replica moves are killed during the moves.
#[tokio::test(flavor = "multi_thread")]
async fn replica_moves_survive_node_kills() {
    scenario("replica_moves_survive_node_kills")
        .run(async |cluster, load| {
            let new = cluster.join().await?;
            for victim in [new, 1, 3, new, 2] {
                cluster.kill9(victim).await?;
                load.wait_acknowledged(SOME_MESSAGES / 4, PROGRESS_LIMIT)
                    .await?;
                cluster.restart(victim).await?;
            }
            cluster.wait_placed(new, 5..=7, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// The controller crashes before and after each step of a move. The next controller continues the
/// move.
#[tokio::test(flavor = "multi_thread")]
async fn replica_move_survives_controller_crash() {
    let mut scenario = scenario("replica_move_survives_controller_crash");
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let mut points = STEPS.iter();
            for node in cluster.node_ids() {
                cluster
                    .kill_and_restart(node, &crash_at(points.next()))
                    .await?;
            }
            let leaving = 2;
            let deadline = Instant::now() + STEPS_LIMIT;
            let mut died = 0;
            // Each crashed node restarts with the next failpoint. Failpoints of nodes that are not
            // the controller at the end remain unreached.
            while died < STEPS.len() - cluster.node_ids().len() {
                ensure!(
                    Instant::now() < deadline,
                    "only {died} crashes in {STEPS_LIMIT:?}"
                );
                let all = cluster.node_ids();
                if let Some(dead) = all.into_iter().find(|id| !cluster.node(*id).is_up()) {
                    died += 1;
                    cluster.wait_exit(dead, RESTART_LIMIT).await?;
                    cluster.spawn_with(dead, &crash_at(points.next()))?;
                    continue;
                }
                // The calls fail while a crashed node is needed.
                let _ = keep_replicas_moving(cluster, leaving).await;
                sleep(POLL_INTERVAL).await;
            }
            // Kill all nodes at once. Otherwise a running node could crash at its failpoint while
            // another node waits for it.
            cluster.respawn_all("").await?;
            cluster.wait_all_ready(RESTART_LIMIT).await?;
            cluster.set_node_state(leaving, NodeState::Active).await?;
            cluster.wait_placed(leaving, 5..=7, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// Decommissions a node that has replicas, and reactivates it when it has none. An earlier change
/// of its state could come before the controller has started a move.
async fn keep_replicas_moving(cluster: &Cluster, node_id: u64) -> Result<()> {
    let node = cluster.node_status(node_id).await?;
    let state = match node.replicas_placed {
        0 => NodeState::Active,
        _ => NodeState::Decommissioning,
    };
    if node.state() != state && cluster.no_moves().await? {
        cluster.set_node_state(node_id, state).await?;
    }
    Ok(())
}

/// Returns the failpoints of a node that crashes at this one, if one is given.
fn crash_at(point: Option<&&str>) -> String {
    let crash = point.map(|point| format!("{point}=crash@1"));
    crash.unwrap_or_default()
}

/// A node crashes twice while it deletes a replica, and then completes the deletion.
#[tokio::test(flavor = "multi_thread")]
async fn replica_deletion_resumes_after_crash() {
    let mut scenario = scenario("replica_deletion_resumes_after_crash");
    scenario.cluster.nodes = 4;
    scenario
        .run(async |cluster, load| {
            let leaving = 2;
            cluster
                .kill_and_restart(leaving, "node.replica.leaving=crash@1")
                .await?;
            cluster
                .set_node_state(leaving, NodeState::Decommissioning)
                .await?;
            cluster.wait_exit(leaving, MOVES_LIMIT).await?;
            cluster.spawn_with(leaving, "node.replica.log_removed=crash@1")?;
            cluster.wait_exit(leaving, RESTART_LIMIT).await?;
            cluster.restart(leaving).await?;
            cluster.remove_when_empty(leaving, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// The replicas of a lost node are rebuilt on other nodes, and the node can be removed.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_lost_node_are_rebuilt() {
    let mut scenario = scenario("replicas_of_lost_node_are_rebuilt");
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
    let mut scenario = scenario("unreachable_node_is_replaced_automatically");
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
    let mut scenario = scenario("rolling_restart_drains_each_node");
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
    let mut scenario = scenario("decommission_can_be_cancelled_halfway");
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

/// With one node down, a drain of another would break the quorum. The error names the shards, and
/// nothing changes.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_drain_that_breaks_quorum() -> Result<()> {
    let options = ClusterOptions {
        shards: 16,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(options).await?;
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

/// A decommission that would leave too few nodes is rejected, and nothing changes.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_decommission_that_leaves_too_few_nodes() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let rejected = cluster.set_node_state(1, NodeState::Decommissioning).await;
    let rejected = rejected
        .expect_err("three replicas need three nodes")
        .to_string();
    ensure!(rejected.contains("replica"), "{rejected}");
    ensure!(
        cluster.remove_node(1).await.is_err(),
        "a node in use was removed"
    );
    Ok(())
}
