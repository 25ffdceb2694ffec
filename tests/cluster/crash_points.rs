//! One node crashes at each failpoint of its write path, under load, and restarts. The other nodes
//! stay available, and no acknowledged write is lost.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::load::{self, Load};
use carillon_tests::scenario::Scenario;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

/// The node that crashes.
const NODE: u64 = 2;
/// Few shards, so that each has traffic. Small segments, so that the log rotates. No log entries
/// are retained after a flush, so that a short absence needs a snapshot.
const SHARDS: u32 = 4;
const CONFIG: &str = "\n[log]\nsegment_bytes = 2097152\nretained_entries_max = 0\n";
/// Time limit from the node's start until it reaches its failpoint.
const CRASH_LIMIT: Duration = Duration::from_secs(180);
/// Time limit for the progress of the load.
const PROGRESS_LIMIT: Duration = Duration::from_secs(30);
/// A failpoint in the path of every write is hit at most this many times before the crash.
const HITS_MAX: u32 = 40;

/// Failpoints that traffic alone reaches.
const WRITE_POINTS: [&str; 5] = [
    "log.before_write",
    "log.after_partial_write",
    "log.before_sync",
    "log.after_sync",
    "store.before_commit",
];
/// A failpoint that traffic reaches rarely.
const ROTATE_POINT: &str = "log.rotate";
/// Failpoints that a flush reaches.
const FLUSH_POINTS: [&str; 2] = ["store.before_flush", "store.after_flush"];
/// Failpoints that a replica reaches while it installs a snapshot.
const INSTALL_POINTS: [&str; 4] = [
    "store.install.marker",
    "store.install.cleared",
    "store.install.ingested",
    "store.install.before_clear_marker",
];

fn scenario(name: &'static str) -> Scenario {
    let mut scenario = Scenario::new(name);
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions {
        shards: SHARDS,
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    };
    scenario
}

/// Waits until the node has crashed at the failpoint, and restarts it without failpoints.
async fn crashed_and_back(cluster: &mut Cluster, load: &Load, point: &str) -> Result<()> {
    let status = cluster.wait_exit(NODE, CRASH_LIMIT).await;
    let status = status.with_context(|| format!("{point} was not reached"))?;
    ensure!(
        !status.success(),
        "{point}: node {NODE} exited with {status}"
    );
    cluster
        .restart(NODE)
        .await
        .with_context(|| format!("after a crash at {point}"))?;
    load.wait_progress_within(PROGRESS_LIMIT).await?;
    println!("{point}: crashed and came back");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_crashes_in_write_path() {
    let mut rng = StdRng::seed_from_u64(load::seed());
    scenario("writes_survive_crashes_in_write_path")
        .run(async |cluster, load| {
            for point in WRITE_POINTS {
                let hits = rng.random_range(1..=HITS_MAX);
                cluster.kill9(NODE).await?;
                cluster.spawn_with(NODE, &format!("{point}=crash@{hits}"))?;
                crashed_and_back(cluster, load, point).await?;
            }
            cluster.kill9(NODE).await?;
            cluster.spawn_with(NODE, &format!("{ROTATE_POINT}=crash@1"))?;
            crashed_and_back(cluster, load, ROTATE_POINT).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_crashes_during_flush() {
    scenario("writes_survive_crashes_during_flush")
        .run(async |cluster, load| {
            for point in FLUSH_POINTS {
                let points = format!("{point}=crash@1");
                cluster.kill9(NODE).await?;
                cluster.spawn_with(NODE, &points)?;
                // The node may flush while it starts. Then it crashes before it is ready.
                if cluster.wait_ready(NODE, CRASH_LIMIT).await.is_ok() {
                    // The node crashes before it answers.
                    let answered = cluster.flush_shard(1, NODE).await;
                    ensure!(answered.is_err(), "{point}: the node survived a flush");
                }
                crashed_and_back(cluster, load, point).await?;
            }
            Ok(())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_survives_crashes_during_snapshot_install() {
    scenario("replica_survives_crashes_during_snapshot_install")
        .run(async |cluster, load| {
            for point in INSTALL_POINTS {
                let last = cluster.last_indexes(NODE).await?;
                cluster.kill9(NODE).await?;
                load.wait_progress_within(PROGRESS_LIMIT).await?;
                let behind = cluster.purge_beyond(NODE, &last, SHARDS as usize).await?;
                ensure!(behind > 0, "no shard needs a snapshot");
                cluster.spawn_with(NODE, &format!("{point}=crash@1"))?;
                crashed_and_back(cluster, load, point).await?;
            }
            Ok(())
        })
        .await;
}
