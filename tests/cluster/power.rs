//! Power cuts and faulty syncs lose nothing that was acknowledged.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_tests::harness::{
    Cluster, ClusterOptions, RESTART_LIMIT, Syncs, Volume, is_simulated, require_simulation,
};
use carillon_tests::scenario::Scenario;
use futures_util::TryStreamExt as _;
use tokio::time::sleep;

use super::{backup, media, tiers};

const SHARDS: u32 = 2;
/// The node whose failpoint times a power cut.
const NODE: u64 = 2;
/// Time limit for a split or a merge.
const OPERATION_LIMIT: Duration = Duration::from_secs(60);
/// Time until a node has reached its failpoint.
const FAILPOINT_WAIT: Duration = Duration::from_secs(10);
/// Time until the answers have arrived that were in flight.
const SETTLE: Duration = Duration::from_millis(200);

fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario.cluster.has_volumes = true;
    scenario
}

/// Cuts the power of all nodes and of these stores, and starts the nodes again.
async fn cut_all(cluster: &mut Cluster, stores: &[&Volume]) -> Result<()> {
    cluster.cut_power(&cluster.node_ids(), stores).await?;
    cluster.disarm()?;
    cluster.spawn_all()?;
    cluster.wait_all_ready(RESTART_LIMIT).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await
}

async fn cut_at_failpoint(cluster: &mut Cluster) -> Result<()> {
    let is_reached = cluster.wait_exit(NODE, FAILPOINT_WAIT).await.is_ok();
    // On a busy machine a merge may roll back, or the node may get the result as a snapshot.
    ensure!(
        is_reached || !is_simulated(),
        "the node has not reached its failpoint"
    );
    cut_all(cluster, &[]).await
}

async fn cut_during_operations() {
    if !Volume::require() {
        return;
    }
    scenario()
        .run(async |cluster, load| {
            cut_all(cluster, &[]).await?;
            load.wait_progress().await?;

            let last = cluster.last_indexes(NODE).await?;
            cluster.cut_power(&[NODE], &[]).await?;
            load.wait_progress().await?;
            cluster.purge_beyond(NODE, &last, 1).await?;
            cluster.arm(&[NODE], "store.install.ingested")?;
            cluster.spawn(NODE)?;
            cut_at_failpoint(cluster)
                .await
                .context("during a snapshot")?;

            cluster.wait_caught_up(NODE, RESTART_LIMIT).await?;
            cluster.arm(&[NODE], "shard.split_applied")?;
            cluster.split(1).await?;
            cut_at_failpoint(cluster).await.context("during a split")?;
            cluster
                .wait_split(SHARDS as usize + 1, OPERATION_LIMIT)
                .await?;

            cluster.wait_caught_up(NODE, RESTART_LIMIT).await?;
            cluster.arm(&[NODE], "shard.merge_committed")?;
            let absorbed = cluster.merge(1).await?;
            cut_at_failpoint(cluster).await.context("during a merge")?;
            cluster.wait_merge(1, absorbed, OPERATION_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_power_cuts() {
    cut_during_operations().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_power_cuts_in_real_time() {
    cut_during_operations().await;
}

/// The cold tier, a backup and an uploaded file are in directories that lose their power, too.
async fn cut_stores() -> Result<()> {
    const FILE: &[u8] = b"the content of a file";
    if !Volume::require() {
        return Ok(());
    }
    let store = tempfile::tempdir()?;
    let volume = Volume::mount(store.path())?;
    let address = backup::address(&store);
    let mut options = tiers::options(&store);
    options.extra_config += &format!("\n[media]\nstore = \"{address}/media\"\n");
    (options.shards, options.has_volumes) = (SHARDS, true);
    let mut cluster = Cluster::start(options).await?;
    let (admin, api) = (tiers::admin(&cluster)?, tiers::api(&cluster, "al")?);
    tiers::import(&cluster).await?;
    tiers::wait_offloaded(&cluster).await?;
    let backups = format!("{address}/new/backups");
    let made = backup::try_backup(&admin, &backups, "").await?;
    let file = api
        .upload("a.png", "image/png", FILE.len() as u64, FILE)
        .await?;
    api.send("@bo", media::picture(&file.url, file.size_bytes))
        .await?;

    cut_all(&mut cluster, &[&volume]).await?;
    tiers::check(&api, &[]).await?;
    let (problems, _) = backup::verify(&admin, &backups, &made).await?;
    ensure!(problems.is_empty(), "{problems:?}");
    let chunks: Vec<_> = api.download(&file.url).await?.try_collect().await?;
    ensure!(chunks.concat() == FILE, "the file is now {chunks:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_in_directories_survive_a_power_cut() -> Result<()> {
    cut_stores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_in_directories_survive_a_power_cut_in_real_time() -> Result<()> {
    cut_stores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_wait_for_the_syncs_of_a_majority() {
    if !require_simulation() {
        return;
    }
    scenario()
        .run(async |cluster, load| {
            let leader = cluster.leader_heavy_node().await?;
            let mut followers = cluster.node_ids();
            followers.retain(|id| *id != leader);
            for id in &followers {
                cluster.set_syncs(*id, Syncs::Hanging)?;
            }
            sleep(SETTLE).await;
            let sent = load.wait_acknowledged(1, Duration::from_secs(2)).await;
            ensure!(sent.is_err(), "a message on one disk was acknowledged");
            cluster.cut_power(&followers, &[]).await?;
            for id in followers {
                cluster.set_syncs(id, Syncs::Normal)?;
                cluster.spawn(id)?;
            }
            cluster.wait_all_ready(RESTART_LIMIT).await?;
            load.wait_progress().await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_exits_when_a_sync_fails() {
    if !require_simulation() {
        return;
    }
    scenario()
        .run(async |cluster, load| {
            cluster.set_syncs(NODE, Syncs::Failing)?;
            let status = cluster.wait_exit(NODE, Duration::from_secs(1)).await?;
            ensure!(status.code() == Some(70), "{status}");
            ensure!(cluster.node(NODE).log_text().contains("Input/output error"));
            cluster.cut_power(&[NODE], &[]).await?;
            cluster.set_syncs(NODE, Syncs::Normal)?;
            cluster.restart(NODE).await?;
            load.wait_progress().await
        })
        .await;
}
