//! Faults while replicas move: a paused node, lost zones, a full disk.
//! No acknowledged message is lost, and no shard ever has too few replicas.

use std::time::Duration;

use anyhow::ensure;
use carillon_proto::admin::{NodeState, UpdateClusterSettingsRequest};
use carillon_tests::eventually;
use carillon_tests::harness::{
    Cluster, ClusterOptions, NodeOptions, RESTART_LIMIT, SmallDisk, fill_disk_except,
    require_small_disks,
};
use carillon_tests::load::{PROGRESS_LIMIT, SOME_MESSAGES};
use carillon_tests::scenario::Scenario;
use tokio::time::{Instant, sleep};

/// Time limit for all replica moves under load.
const MOVES_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 8;
/// How long a node is paused: longer than `unavailable_after_s`, and than the 30 s that a node waits
/// for the next chunk of a snapshot.
const PAUSE: Duration = Duration::from_secs(35);
/// How long two zones are down: more than twice `lost_after_s`.
const ZONES_AWAY: Duration = Duration::from_secs(20);

/// The node with a small disk.
const SMALL: u64 = 4;
/// Space for the node's share of replicas and its reserve.
const SMALL_BYTES: u64 = 1 << 30;
/// Free space when replicas arrive: the node accepts none.
const LEFT_BYTES: u64 = 32 << 20;

fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario.cluster.nodes = 4;
    let segments = "segment_bytes = 2097152\n";
    scenario.cluster.extra_config.push_str(segments);
    scenario
}

/// A paused node accepts connections, and answers no handshake. While its shards have no majority, it
/// stays their leader, so the other nodes send operations over these connections.
#[tokio::test(flavor = "multi_thread")]
async fn operations_are_sent_again_after_a_handshake_that_hangs() {
    /// Longer than two keep-alive timeouts: one ends the link, and one the next handshake.
    const HANDSHAKE_FAILED: Duration = Duration::from_secs(12);
    let mut scenario = scenario();
    scenario.cluster.nodes = 5;
    let run = scenario.run(async |cluster, load| {
        cluster.pause(4)?;
        cluster.kill9(5).await?;
        sleep(HANDSHAKE_FAILED).await;
        cluster.resume(4)?;
        cluster.restart(5).await?;
        load.wait_progress().await
    });
    run.await;
}

/// A node is paused for a long time while it is decommissioned. Moves that do not need it continue,
/// and the others complete after the pause.
#[tokio::test(flavor = "multi_thread")]
async fn decommission_resumes_after_node_pause() {
    scenario()
        .run(async |cluster, load| {
            // One move at a time, so that the test can pause the node halfway.
            cluster
                .update_cluster_settings(UpdateClusterSettingsRequest {
                    concurrent_moves_max: Some(1),
                    concurrent_moves_per_node_max: Some(1),
                    unavailable_after_s: Some(5),
                    ..UpdateClusterSettingsRequest::default()
                })
                .await?;
            let leaving = 2;
            cluster
                .set_node_state(leaving, NodeState::Decommissioning)
                .await?;
            cluster.wait_moved(leaving, 2, MOVES_LIMIT).await?;
            cluster.pause(leaving)?;
            let paused = Instant::now();
            while paused.elapsed() < PAUSE {
                load.wait_acknowledged(SOME_MESSAGES / 4, PROGRESS_LIMIT)
                    .await?;
            }
            cluster.resume(leaving)?;
            cluster.remove_when_empty(leaving, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

/// Two of three zones are down for longer than `lost_after_s`, and return. The cluster marks no
/// node lost and repairs nothing.
#[tokio::test(flavor = "multi_thread")]
async fn no_repair_starts_when_two_of_three_zones_are_down() {
    let mut scenario = scenario();
    scenario.cluster.nodes = 6;
    for node in 1..=scenario.cluster.nodes {
        let zone = format!("zone-{}", (node - 1) / 2);
        let options = NodeOptions {
            env: [("CARILLON_NODE__PLACEMENT__ZONE".to_owned(), zone)].into(),
        };
        scenario.cluster.per_node.insert(node, options);
    }
    scenario
        .run(async |cluster, load| {
            // These settings would allow the cluster to replace the nodes; only the missing
            // majority prevents it.
            cluster
                .update_cluster_settings(UpdateClusterSettingsRequest {
                    unavailable_after_s: Some(1),
                    // Longer than a missed poll, and than the difference between their restarts.
                    lost_after_s: Some(8),
                    lost_nodes_max: Some(6),
                    ..UpdateClusterSettingsRequest::default()
                })
                .await?;
            let before = cluster.events().await?.len();
            let lost = [3, 4, 5, 6];
            for node in lost {
                cluster.kill9(node).await?;
            }
            sleep(ZONES_AWAY).await;
            cluster.spawn_all()?;
            cluster.wait_all_ready(RESTART_LIMIT).await?;
            load.wait_progress().await?;
            let events = cluster.events().await?;
            let since = &events[before..];
            let storm = since.iter().find(|event| {
                event.message.contains("is lost") || event.message.contains("(repair)")
            });
            ensure!(storm.is_none(), "a repair began: {storm:?}");
            Ok(())
        })
        .await;
}

/// Waits until the node reports disk pressure. The node checks its disk a few times a second.
async fn wait_disk_pressure(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    eventually(PROGRESS_LIMIT, async || {
        let status = cluster.node_status(node).await?;
        ensure!(status.disk_pressure, "no disk pressure: {status:?}");
        Ok(())
    })
    .await
}

/// A node's disk becomes full while replicas move to it. The moves wait, and no shard has fewer
/// replicas meanwhile. With free space, the node gets its share.
#[tokio::test(flavor = "multi_thread")]
async fn replica_moves_wait_when_target_disk_is_full() {
    if !require_small_disks() {
        return;
    }
    let mut scenario = scenario();
    scenario.cluster.small_disks = vec![SmallDisk {
        node: SMALL,
        size_bytes: SMALL_BYTES,
    }];
    scenario
        .run(async |cluster, load| {
            cluster
                .update_cluster_settings(UpdateClusterSettingsRequest {
                    unavailable_after_s: Some(2),
                    ..UpdateClusterSettingsRequest::default()
                })
                .await?;
            cluster
                .set_node_state(SMALL, NodeState::Decommissioning)
                .await?;
            cluster.wait_placed(SMALL, 0..=0, MOVES_LIMIT).await?;
            let ballast = cluster.node(SMALL).data_dir().join("ballast");
            fill_disk_except(&ballast, LEFT_BYTES)?;
            wait_disk_pressure(cluster, SMALL).await?;
            cluster.set_node_state(SMALL, NodeState::Active).await?;
            load.wait_progress().await?;
            cluster.wait_placed(SMALL, 0..=0, MOVES_LIMIT).await?;
            // The disk has free space, and becomes full during a move.
            std::fs::remove_file(&ballast)?;
            loop {
                cluster.wait_move_to(SMALL, MOVES_LIMIT).await?;
                cluster.pause(SMALL)?;
                if !cluster.no_moves().await? {
                    break;
                }
                cluster.resume(SMALL)?;
            }
            fill_disk_except(&ballast, LEFT_BYTES)?;
            cluster.resume(SMALL)?;
            // Small replicas may still arrive, and the exit of the target cancels the moves. But no
            // further move starts, and one that waits says why.
            let why = format!("the disk of node {SMALL} is almost full");
            eventually(MOVES_LIMIT, async || {
                let running = cluster.moves().await?;
                let is_explained = running.blockers.iter().any(|text| text.contains(&why));
                ensure!(is_explained || running.moves.is_empty(), "{running:?}");
                Ok(())
            })
            .await?;
            let shards = cluster.data_shards().await?;
            let few = shards.iter().find(|shard| shard.replicas.len() < 3);
            ensure!(few.is_none(), "too few replicas: {few:?}");
            load.wait_progress().await?;
            std::fs::remove_file(&ballast)?;
            cluster.spawn_all()?;
            cluster.wait_ready(SMALL, RESTART_LIMIT).await?;
            cluster.wait_placed(SMALL, 5..=7, MOVES_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}
