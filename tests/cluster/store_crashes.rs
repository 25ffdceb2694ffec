//! Nodes crash under load at each step of offloading, log archiving and backups. Then the cluster
//! is lost, and other clusters start from the object store and crash at each step of that. All of
//! them have everything that was acknowledged.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::admin_proto::{ListBackupsRequest, Problem, PromoteRequest, PromotionMode};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, is_simulated};
use carillon_tests::history::History;
use carillon_tests::scenario::Scenario;
use carillon_tests::verify::verify_again;
use tempfile::TempDir;

use super::archive::{archived, archived_since, now_ms, restored, target_time};
use super::backup::{address, verify};
use super::crash_points::{OPERATION_LIMIT, Trigger, crash_at_each};
use super::standby::{has, wait_promoted};
use super::tiers::{self, GROUP, ORPHAN_TTL, admin, api, wait_offloaded};

/// An old message that is deleted.
const DELETED: u64 = 700;

/// Runs a cluster until it is lost. Returns what its clients saw, and an archived time after all of
/// it.
async fn run_until_lost(store: &TempDir) -> Result<(History, i64)> {
    let cold = tempfile::tempdir()?;
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(600);
    scenario.cluster = archived(store, &cold);
    (scenario.cluster.shards, scenario.cluster.has_volumes) = (3, is_simulated());
    let config = &mut scenario.cluster.extra_config;
    *config = config.replace("\n[log_archive]", &format!("{ORPHAN_TTL}\n[log_archive]"));
    config.push_str("backup_interval = \"3s\"\n");
    let run = scenario.run_and_keep(async |cluster, load| {
        tiers::import(cluster).await?;
        api(cluster, "al")?.delete_message(GROUP, DELETED).await?;
        crash_at_each(cluster, load, &[Trigger::Offload, Trigger::Archive]).await?;
        wait_offloaded(cluster).await?;
        tiers::check(&api(cluster, "bo")?, &[DELETED]).await
    });
    let (cluster, history) = run.await;
    let admin = admin(&cluster)?;
    let archived_ms = archived_since(&admin, store, now_ms()).await?;
    let request = ListBackupsRequest {
        store: address(store),
    };
    let backups = admin.call(request).await?.backups;
    let last = backups.iter().rfind(|backup| !backup.unfinished);
    let last = last.context("no backup was made")?;
    let (problems, _) = verify(&admin, &address(store), last).await?;
    ensure!(problems.is_empty(), "{}: {problems:?}", last.name);
    Ok((history, archived_ms))
}

/// Starts the nodes that are down, and waits until one has crashed at each failpoint in turn.
async fn crash(cluster: &mut Cluster, points: &[&str]) -> Result<()> {
    for point in points {
        cluster.arm(&cluster.node_ids(), point)?;
        cluster.spawn_all()?;
        let crashed = cluster.wait_crash(OPERATION_LIMIT).await;
        crashed.with_context(|| format!("at {point}"))?;
        cluster.kill_all().await?;
        cluster.disarm()?;
    }
    Ok(())
}

async fn has_all(cluster: &Cluster, history: &History) -> Result<()> {
    cluster.wait_all_ready(OPERATION_LIMIT).await?;
    cluster.wait_all_leaders(OPERATION_LIMIT).await?;
    verify_again(cluster, history).await?;
    tiers::check(&api(cluster, "bo")?, &[DELETED]).await?;
    wait_offloaded(cluster).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn data_survives_crashes_during_offload_backup_and_restore() -> Result<()> {
    let store = tempfile::tempdir()?;
    let (history, archived_ms) = run_until_lost(&store).await?;

    // Log replay writes a backup of the target time, and the shards start from it.
    let cold = tempfile::tempdir()?;
    let mut cluster = Cluster::unstarted(restored(&store, &cold, &target_time(archived_ms)))?;
    crash(
        &mut cluster,
        &["replay.begun", "replay.ended", "replay.stored"],
    )
    .await?;
    crash(&mut cluster, &["restore.fetched", "restore.installed"]).await?;
    cluster.spawn_all()?;
    has_all(&cluster, &history).await?;
    drop(cluster);

    let cold = tempfile::tempdir()?;
    let mut standby = Cluster::unstarted(restored(&store, &cold, "standby = true"))?;
    crash(&mut standby, &["standby.loaded", "standby.replayed"]).await?;
    standby.spawn_all()?;
    let standby_admin = admin(&standby)?;
    has(&standby_admin, archived_ms).await?;
    // A failover needs no archive.
    for directory in std::fs::read_dir(store.path())?.collect::<Result<Vec<_>, _>>()? {
        std::fs::remove_dir_all(directory.path())?;
        std::fs::File::create(directory.path())?;
    }
    standby.arm(&standby.node_ids(), "standby.discarded")?;
    let request = PromoteRequest {
        mode: PromotionMode::Failover.into(),
        source_deleted: false,
    };
    // The node may crash before it answers.
    let _ = standby_admin.call(request).await;
    standby.wait_crash(OPERATION_LIMIT).await?;
    standby.kill_all().await?;
    standby.disarm()?;
    crash(&mut standby, &["standby.activated"]).await?;
    standby.spawn_all()?;
    wait_promoted(&standby).await?;
    has_all(&standby, &history).await?;

    // The claim cannot be written, which is a problem until an operator says that it is not needed.
    let lacks_claim = |problem: &Problem| problem.message.contains("lacks the claim");
    standby.wait_problem(lacks_claim).await?;
    let request = PromoteRequest {
        source_deleted: true,
        ..PromoteRequest::default()
    };
    standby_admin.call(request).await?;
    eventually(OPERATION_LIMIT, async || {
        ensure!(!standby.problems().await?.iter().any(lacks_claim));
        Ok(())
    })
    .await
}
