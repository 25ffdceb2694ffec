//! Nodes crash under load at each step of offloading, log archiving and backups. Then the cluster
//! is lost, and other clusters start from the object store and crash at each step of that. All of
//! them have everything that was acknowledged.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::history::History;
use carillon_tests::load::{Load, LoadOptions, seed};
use carillon_tests::verify::{verify_again, verify_and_keep};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::archive::{archived, archived_since, now_ms};
use super::backup::{address, verify};
use super::standby::{has, wait_promoted};
use super::tiers::{
    self, GROUP, OFFLOAD_LIMIT, ORPHAN_TTL, POLL_INTERVAL, admin, api, wait_offloaded,
};

/// Failpoints of the cold tier: old messages are offloaded, and segments with deleted messages are
/// rewritten.
const MOVE: [&str; 6] = [
    "cold.upload",
    "cold.uploaded",
    "cold.verified",
    "cold.offloaded",
    "cold.rehydrated",
    "cold.collect",
];
/// Failpoints of backups and of the log archive.
const COPY: [&str; 5] = [
    "backup.chunk",
    "backup.part",
    "backup.copied",
    "archive.copied",
    "archive.checkpoint",
];
/// Failpoints of a restore: log replay writes a backup of the target time, and shards start from
/// it.
const RESTORE: [&str; 5] = [
    "replay.begun",
    "replay.ended",
    "replay.stored",
    "restore.fetched",
    "restore.installed",
];
/// An old message that is deleted.
const DELETED: u64 = 700;
/// Time limit until a node has reached its failpoint.
const CRASH_LIMIT: Duration = Duration::from_secs(180);
/// Maximum number of attempts to offload a conversation.
const OFFLOADS_MAX: usize = 10;
/// Messages between two crashes.
const SOME_MESSAGES: u64 = 50;
/// Time limit for `SOME_MESSAGES`, unless another node crashes at the same failpoint.
const PROGRESS_LIMIT: Duration = Duration::from_secs(5);

/// Restarts all nodes with a failpoint, and waits until one of them has crashed.
async fn crash(cluster: &mut Cluster, point: &str) -> Result<()> {
    cluster.respawn_all(&format!("{point}=crash@1")).await?;
    wait_for_crash(cluster, point).await
}

/// Like [`crash`], while old messages are imported, offloaded and deleted.
async fn crash_beside_old(cluster: &mut Cluster, point: &str) -> Result<()> {
    cluster.respawn_all(&format!("{point}=crash@1")).await?;
    let cluster = &*cluster;
    // The node that gets the call may crash.
    let comes = async {
        for number in 0_u32.. {
            let id = format!("{point}-{number}");
            let _ = old_group(cluster, &id).await;
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        died = wait_for_crash(cluster, point) => died,
        () = comes => Ok(()),
    }
}

async fn old_group(cluster: &Cluster, id: &str) -> Result<()> {
    tiers::small_group(cluster, id).await?;
    let admin = admin(cluster)?;
    for _ in 0..OFFLOADS_MAX {
        // Messages are offloaded only after their delivery. The periodic scan may offload them
        // first.
        if admin.offload_conversation(id).await? > 0 {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    api(cluster, "al")?.delete_message(id, 2).await?;
    Ok(())
}

async fn wait_for_crash(cluster: &Cluster, point: &str) -> Result<()> {
    let deadline = Instant::now() + CRASH_LIMIT;
    while cluster.up_ids().len() == cluster.node_ids().len() {
        ensure!(Instant::now() < deadline, "no node reached {point}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Restarts crashed nodes until messages are acknowledged again. Other nodes may still crash at the
/// same failpoint.
async fn check_progress(cluster: &mut Cluster, load: &Load) -> Result<()> {
    let deadline = Instant::now() + CRASH_LIMIT;
    loop {
        let up = cluster.up_ids();
        for node in cluster.node_ids() {
            if !up.contains(&node) {
                cluster.spawn(node)?;
            }
        }
        match load.wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT).await {
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_) => {}
            Ok(()) => return Ok(()),
        }
    }
}

async fn restart_all_ready(cluster: &mut Cluster) -> Result<()> {
    cluster.respawn_all("").await?;
    cluster.wait_all_ready(CRASH_LIMIT).await?;
    cluster.wait_all_leaders(CRASH_LIMIT).await
}

/// Runs a cluster until it is lost. Returns what its clients saw, and an archived time after all of
/// it.
async fn lives(store: &TempDir) -> Result<(History, i64)> {
    let cold = tempfile::tempdir()?;
    let mut options = archived(store, &cold);
    options.extra_config = options
        .extra_config
        .replace("\n[log_archive]", &format!("{ORPHAN_TTL}\n[log_archive]"));
    options.extra_config.push_str("backup_interval = \"3s\"\n");
    let mut cluster = Cluster::start(options).await?;
    let load = LoadOptions::new(seed());
    println!("run again with CARILLON_TEST_SEED={}", load.seed);
    let load = Load::start(&cluster.client_addresses(), load).await?;
    tiers::import(&cluster).await?;
    api(&cluster, "al")?.delete_message(GROUP, DELETED).await?;
    for point in MOVE {
        crash_beside_old(&mut cluster, point).await?;
        check_progress(&mut cluster, &load).await?;
    }
    for point in COPY {
        crash(&mut cluster, point).await?;
        check_progress(&mut cluster, &load).await?;
    }
    restart_all_ready(&mut cluster).await?;
    wait_offloaded(&cluster).await?;
    tiers::check(&api(&cluster, "bo")?, &[DELETED]).await?;
    let (_, history) = verify_and_keep(&cluster, load).await?;
    let admin = admin(&cluster)?;
    let archived_ms = archived_since(&admin, store, now_ms()).await?;
    let backups = admin.list_backups(&address(store)).await?.backups;
    let last = backups.iter().rfind(|backup| !backup.unfinished);
    let last = last.context("no backup was made")?;
    let (problems, _) = verify(&admin, &address(store), last).await?;
    ensure!(problems.is_empty(), "{}: {problems:?}", last.name);
    Ok((history, archived_ms))
}

/// Creates a cluster that starts from what another cluster has left in the store.
async fn successor(store: &TempDir, cold: &TempDir, how: &str) -> Result<Cluster> {
    let mut options = tiers::options(cold);
    let restore = format!("\n[restore]\nstore = \"{}\"\n{how}\n", address(store));
    options.extra_config.push_str(&restore);
    Cluster::unstarted(ClusterOptions {
        shards: 5,
        ..options
    })
    .await
}

async fn has_all(cluster: &Cluster, history: &History) -> Result<()> {
    let report = verify_again(cluster, history).await?;
    println!("checked again: {report}");
    tiers::check(&api(cluster, "bo")?, &[DELETED]).await?;
    wait_offloaded(cluster).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_survives_crashes_during_offload_backup_and_restore() -> Result<()> {
    let store = tempfile::tempdir()?;
    let (history, archived_ms) = lives(&store).await?;

    let cold = tempfile::tempdir()?;
    let at = UNIX_EPOCH + Duration::from_millis(archived_ms as u64);
    let at = format!("target_time = \"{}\"", humantime::format_rfc3339_millis(at));
    let mut restored = successor(&store, &cold, &at).await?;
    for point in RESTORE {
        crash(&mut restored, point).await?;
    }
    restart_all_ready(&mut restored).await?;
    has_all(&restored, &history).await?;
    drop(restored);

    let cold = tempfile::tempdir()?;
    let mut standby = successor(&store, &cold, "standby = true").await?;
    crash(&mut standby, "replay.begun").await?;
    standby.respawn_all("replay.ended=crash@1").await?;
    let standby_admin = admin(&standby)?;
    has(&standby_admin, archived_ms).await?;
    // The node may crash before it answers.
    let _ = standby_admin.promote().await;
    wait_for_crash(&standby, "replay.ended").await?;
    for point in ["restore.fetched", "restore.installed"] {
        crash(&mut standby, point).await?;
    }
    standby.respawn_all("").await?;
    wait_promoted(&standby).await?;
    has_all(&standby, &history).await?;
    standby.check_checksums(OFFLOAD_LIMIT).await
}
