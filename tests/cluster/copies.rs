//! A cluster that starts on a snapshot of another one's disks, with the same stores, cannot harm it.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::admin_proto::{
    Backup, DeleteBackupsRequest, ListBackupsRequest, Problem, ProblemKind, Severity,
    TakeStoresRequest,
};
use carillon_client::proto::Message;
use carillon_client::text;
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, RESTART_LIMIT, require_simulation};
use tempfile::TempDir;
use tokio::time::sleep;

use super::archive::{ARCHIVE_LIMIT, archived_since, now_ms, restored, target_time};
use super::backup::{address, files_in, timeline, try_backup};
use super::erasure::erase;
use super::media::{self, picture};
use super::tiers::{self, GROUP, admin, api};

const TEAM: &str = "team";
/// That of the cold tier and of uploaded files.
const ORPHAN_TTL: Duration = Duration::from_secs(8);
/// Time limit until a cluster with the default `orphan_ttl` has found its copy.
const CONTEST_LIMIT: Duration = Duration::from_secs(90);

struct Stores {
    cold: TempDir,
    files: TempDir,
    backups: TempDir,
}

impl Stores {
    fn new() -> Result<Self> {
        Ok(Self {
            cold: tempfile::tempdir()?,
            files: tempfile::tempdir()?,
            backups: tempfile::tempdir()?,
        })
    }

    fn options(&self) -> ClusterOptions {
        let mut options = tiers::options(&self.cold);
        options.shards = 2;
        options.extra_config += &format!(
            "{}{}url_ttl = \"4s\"\n{}\n[log_archive]\nstore = \"{}\"\ninterval = \"500ms\"\n",
            tiers::ORPHAN_TTL,
            media::config(self.files.path()),
            tiers::ORPHAN_TTL,
            address(&self.backups)
        );
        options
    }

    /// Restores the archive in a directory to the present, and returns the messages of [`TEAM`].
    async fn restore(&self, source: &Cluster, directory: &str) -> Result<Vec<Message>> {
        let (admin, since_ms) = (admin(source)?, now_ms());
        // An idle cluster writes few checkpoints.
        api(source, "bo")?.send("direct:bo,bo", text("now")).await?;
        let settings = eventually(ARCHIVE_LIMIT, async || {
            let store = address(&self.backups);
            let mut found = admin.call(ListBackupsRequest { store }).await?;
            found
                .log_archives
                .retain(|archive| archive.cluster_id == directory);
            let archive = found.log_archives.pop().context("no archive")?;
            ensure!(
                archive.through_ms > since_ms,
                "the archive makes no progress"
            );
            found
                .backups
                .retain(|backup| backup.cluster_id == directory);
            let base = found
                .backups
                .iter()
                .find(|one| one.taken_at_ms == archive.from_ms);
            let name = &base.context("no base backup")?.name;
            let time = target_time(archive.through_ms);
            Ok(format!("backup = \"{directory}/{name}\"\n{time}"))
        });
        let cold = tempfile::tempdir()?;
        let options = ClusterOptions {
            nodes: 1,
            replication_factor: 1,
            ..restored(&self.backups, &cold, &settings.await?)
        };
        team_of(&Cluster::start(options).await?).await
    }
}

async fn team_of(cluster: &Cluster) -> Result<Vec<Message>> {
    timeline(&api(cluster, "bo")?, TEAM).await
}

async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.spawn_all()?;
    cluster.wait_all_ready(RESTART_LIMIT).await
}

/// Waits for the problem of a contest that has these words.
pub(super) async fn wait_contested(cluster: &Cluster, words: &str) -> Result<()> {
    let is_contest = |problem: &Problem| {
        problem.kind() == ProblemKind::StoreContested
            && problem.severity() == Severity::Critical
            && problem.message.contains(words)
    };
    eventually(CONTEST_LIMIT, async || {
        let problems = cluster.problems().await?;
        ensure!(problems.iter().any(is_contest), "{problems:#?}");
        Ok(())
    })
    .await
}

pub(super) async fn take_stores(cluster: &Cluster) -> Result<bool> {
    Ok(admin(cluster)?.call(TakeStoresRequest {}).await?.changed)
}

/// Deletes a backup. Returns false if the cluster rejects that because of a copy.
async fn may_delete(cluster: &Cluster, store: &TempDir, backup: &Backup) -> Result<bool> {
    let request = DeleteBackupsRequest {
        store: address(store),
        cluster_id: backup.cluster_id.clone(),
        names: vec![backup.name.clone()],
    };
    match admin(cluster)?.call(request).await {
        Err(error) if error.reason() == Some("STORE_CONTESTED") => Ok(false),
        deleted => Ok(deleted.map(|_| true)?),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_running_cluster_deletes_nothing_and_has_its_own_archive() -> Result<()> {
    check_copy(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn original_gets_its_archive_back_from_a_copy_that_has_started_first() -> Result<()> {
    check_copy(true).await
}

async fn check_copy(is_copy_first: bool) -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let stores = Stores::new()?;
    let mut original = Cluster::start(stores.options()).await?;
    tiers::import(&original).await?;
    tiers::wait_offloaded(&original).await?;
    let al = api(&original, "al")?;
    al.create_group(Some(TEAM.into()), TEAM, &["bo"]).await?;
    let file = al.upload("a.png", "image/png", 3, &b"abc"[..]).await?;
    al.send(GROUP, picture(&file.url, file.size_bytes)).await?;
    let backup = try_backup(&admin(&original)?, &address(&stores.backups), "before").await?;
    archived_since(&admin(&original)?, &stores.backups, 0).await?;

    // Both run, and their histories differ.
    if is_copy_first {
        original.kill_all().await?;
    }
    let mut copy = original.snapshot()?;
    if !is_copy_first {
        al.send(TEAM, text("after the snapshot")).await?;
        sleep(ORPHAN_TTL).await;
    }
    start(&mut copy).await?;
    api(&copy, "bo")?.send(TEAM, text("of the copy")).await?;
    sleep(ORPHAN_TTL).await;
    start(&mut original).await?;
    // The restores show this message only if the ledger lacks the erasure in the copy.
    api(&original, "al")?.send(TEAM, text("real")).await?;

    // The copy no longer needs the segments, the file and the backup.
    let erased = erase(&admin(&copy)?, "al", false).await.map(drop);
    let is_backup_deleted = may_delete(&copy, &stores.backups, &backup).await?;
    sleep(ORPHAN_TTL * 5).await;
    tiers::check(&api(&original, "bo")?, &[]).await?;
    ensure!(files_in(&stores.files.path().join("kept"))?.len() == 1);
    ensure!(format!("{erased:?}").contains("a copy of this cluster"));
    ensure!(!is_backup_deleted && !may_delete(&original, &stores.backups, &backup).await?);

    // Uploads go on, and each archive has one history.
    let mut directories = Vec::new();
    for cluster in [&original, &copy] {
        wait_contested(cluster, "neither deletes").await?;
        let bo = api(cluster, "bo")?;
        let file = bo.upload("b.png", "image/png", 3, &b"abc"[..]).await?;
        bo.send(TEAM, picture(&file.url, file.size_bytes)).await?;
        let during = try_backup(&admin(cluster)?, &address(&stores.backups), "during").await?;
        ensure!(stores.restore(cluster, &during.cluster_id).await? == team_of(cluster).await?);
        directories.push(during.cluster_id);
    }
    ensure!(directories[usize::from(is_copy_first)] == backup.cluster_id);

    // An admin chooses.
    ensure!(take_stores(&original).await?);
    ensure!(!may_delete(&original, &stores.backups, &backup).await?);
    wait_contested(&copy, "an admin has chosen").await?;
    sleep(ORPHAN_TTL).await;
    original.wait_no_problems().await?;
    api(&original, "bo")?.send(TEAM, text("chosen")).await?;
    api(&copy, "bo")?.send(TEAM, text("not chosen")).await?;
    ensure!(stores.restore(&original, &backup.cluster_id).await? == team_of(&original).await?);
    ensure!(!may_delete(&copy, &stores.backups, &backup).await?);
    ensure!(may_delete(&original, &stores.backups, &backup).await?);
    tiers::check(&api(&original, "bo")?, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_cluster_with_only_backups_leaves_them_alone() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let store = tempfile::tempdir()?;
    let original = &mut Cluster::start(ClusterOptions::default()).await?;
    let first = try_backup(&admin(original)?, &address(&store), "first").await?;
    let copy = &mut original.snapshot()?;
    sleep(CONTEST_LIMIT / 2).await;
    start(copy).await?;

    ensure!(!may_delete(copy, &store, &first).await?);
    wait_contested(original, "a store of backups").await?;
    for (cluster, is_original) in [(&*copy, false), (&*original, true)] {
        let nightly = try_backup(&admin(cluster)?, &address(&store), "nightly").await?;
        ensure!((nightly.cluster_id == first.cluster_id) == is_original);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_store_is_a_problem_and_an_unreachable_one_prevents_no_start() -> Result<()> {
    let bucket = Bucket::start().await?;
    bucket.ignore_conditions(true);
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        env: bucket.environment(),
        extra_config: format!(
            "\n[cold]\nstore = \"s3://{BUCKET}/cold\"\n{}",
            tiers::ORPHAN_TTL
        ),
        ..ClusterOptions::default()
    })
    .await?;
    let is_unsafe = |words: &'static str| {
        move |problem: &Problem| {
            problem.kind() == ProblemKind::StoreUnsafe && problem.message.contains(words)
        }
    };
    cluster
        .wait_problem(is_unsafe("conditional writes"))
        .await?;
    bucket.ignore_conditions(false);
    cluster.wait_no_problems().await?;

    bucket.deny(Some("_markers"));
    cluster.wait_problem(is_unsafe("denies access")).await?;
    bucket.deny(None);
    cluster.wait_no_problems().await?;

    drop(bucket);
    cluster.kill_and_restart_all().await?;
    api(&cluster, "al")?
        .send("direct:al,al", text("up"))
        .await?;
    Ok(())
}
