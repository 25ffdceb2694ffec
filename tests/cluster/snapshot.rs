//! A follower that needs log entries which are already purged gets a snapshot.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_proto::admin::UpdateClusterSettingsRequest;
use carillon_tests::harness::{
    Cluster, ClusterOptions, RESTART_LIMIT, SmallDisk, http_get, may_mount,
};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;
use tokio::time::{sleep, timeout};

/// Few shards, so that each has traffic. No log entries are retained after a flush, so that a short
/// absence is long enough.
const SHARDS: u32 = 4;
const CONFIG: &str = "\n[log]\nretained_entries_max = 0\n";
/// Minimum number of messages that the follower misses.
const MISSED_MESSAGES: u64 = 100;
/// Log entries of one shard that the follower misses: more than a ready node may lag. On a slow
/// machine, one entry contains many messages.
const MISSED_ENTRIES: u64 = 300;
/// Time limit for `MISSED_MESSAGES`.
const PROGRESS_LIMIT: Duration = Duration::from_secs(10);
/// Large messages, so that a snapshot takes a while at the slowest rate.
const LONG_TEXT_BYTES: usize = 8_000;
const SLOW_KIB_PER_S: u32 = 64;
const FAST_KIB_PER_S: u32 = 65_536;
/// Interval between two checks of a node, and time limit for each.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_LIMIT: Duration = Duration::from_secs(2);

fn options() -> ClusterOptions {
    ClusterOptions {
        shards: SHARDS,
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    }
}

/// Kills a node, and waits until log entries that it needs are purged.
async fn leave_behind(cluster: &mut Cluster, load: &Load, victim: u64) -> anyhow::Result<()> {
    let last = cluster.last_indexes(victim).await?;
    cluster.kill9(victim).await?;
    let mut missed = 0;
    while missed <= MISSED_ENTRIES {
        load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
            .await?;
        let now = cluster.last_indexes(victim % 3 + 1).await?;
        let of_each = last
            .iter()
            .filter_map(|(shard, last)| Some(now.get(shard)?.saturating_sub(*last)));
        missed = of_each.max().unwrap_or(0);
    }
    let behind = cluster.purge_beyond(victim, &last, SHARDS as usize).await?;
    ensure!(behind > 0, "no shard needs a snapshot");
    println!("{behind} of {SHARDS} shards need a snapshot");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_gets_snapshot_when_log_is_purged() {
    let mut scenario = Scenario::new("lagging_follower_gets_snapshot_when_log_is_purged");
    scenario.cluster = options();
    let victim = 2;
    if may_mount() {
        // A disk that is smaller than the space that snapshots leave free on large disks.
        scenario.cluster.small_disks = vec![SmallDisk {
            node: victim,
            size_bytes: 200 << 20,
        }];
    }
    scenario
        .run(async |cluster, load| {
            leave_behind(cluster, load, victim).await?;
            cluster.restart(victim).await?;
            load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
                .await
        })
        .await;
}

/// The node is not ready while it catches up, however long that takes.
#[tokio::test(flavor = "multi_thread")]
async fn readiness_requires_caught_up_replicas() {
    let mut scenario = Scenario::new("readiness_requires_caught_up_replicas");
    scenario.cluster = options();
    scenario.load.text_bytes = LONG_TEXT_BYTES;
    scenario
        .run(async |cluster, load| {
            let victim = 2;
            leave_behind(cluster, load, victim).await?;
            snapshots_of(cluster, SLOW_KIB_PER_S).await?;
            cluster.spawn(victim)?;
            let catches_up = async {
                loop {
                    let address = &cluster.node(victim).addresses().http;
                    // The node does not answer before it has started.
                    match http_get(address, "/readyz", POLL_LIMIT).await {
                        Ok((503, body)) if body.contains("lagging replicas") => return Ok(()),
                        Ok((200, _)) => anyhow::bail!("the node is ready without its snapshots"),
                        _ => sleep(POLL_INTERVAL).await,
                    }
                }
            };
            timeout(RESTART_LIMIT, catches_up)
                .await
                .context("the node does not report that it catches up")??;
            snapshots_of(cluster, FAST_KIB_PER_S).await?;
            cluster.wait_ready(victim, RESTART_LIMIT).await?;
            load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
                .await
        })
        .await;
}

/// Sets the rate at which nodes send snapshots.
async fn snapshots_of(cluster: &Cluster, kib_per_s: u32) -> anyhow::Result<()> {
    let change = UpdateClusterSettingsRequest {
        snapshot_kib_per_s_max: Some(kib_per_s),
        ..UpdateClusterSettingsRequest::default()
    };
    cluster.update_cluster_settings(change).await
}

/// The leader that sends the snapshots is killed while it sends.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_install_survives_sender_crash() {
    let mut scenario = Scenario::new("snapshot_install_survives_sender_crash");
    scenario.cluster = options();
    scenario
        .run(async |cluster, load| {
            let victim = 2;
            leave_behind(cluster, load, victim).await?;
            let sender = cluster.leader_heavy_node().await?;
            cluster.spawn(victim)?;
            // The node is starting, and asks for its snapshots.
            cluster.kill9(sender).await?;
            cluster.restart(sender).await?;
            cluster
                .wait_ready(victim, carillon_tests::harness::RESTART_LIMIT)
                .await?;
            load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
                .await
        })
        .await;
}
