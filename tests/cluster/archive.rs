//! Point-in-time recovery: the log archive of a lost cluster restores it to any archived time.
//! Messages acknowledged before that time are there, later ones are not, despite crashes, splits
//! and merges.

mod chain;
mod ledger;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::Checkpoint;
use carillon_client::admin_proto as proto;
use carillon_client::{AdminClient, Api, text};
use carillon_tests::bucket::Bucket;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, MergeEnd};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::backup::{
    USERS, address, check_unread_counts, create_groups, files_in, group, timeline, try_backup,
};
use super::erasure::deadline::wait_for_pass;
use super::tiers::{self, OFFLOAD_LIMIT, admin, api, wait_offloaded};

/// The address of an archive in a [`Bucket`].
pub(super) const BUCKET_ARCHIVE: &str = "s3://chat/archive";
/// Time limit until a change is in the archive.
pub(super) const ARCHIVE_LIMIT: Duration = Duration::from_secs(30);
/// In virtual time, a client without pauses would send thousands of messages a second.
const SEND_INTERVAL: Duration = Duration::from_millis(40);
/// How long clients keep sending after the target time of the restore.
const SEND_AFTER_TARGET: Duration = Duration::from_secs(1);

/// A message that a client has sent.
pub(super) struct TimedMessage {
    pub began_ms: i64,
    pub acknowledged_ms: i64,
    pub says: String,
    /// The `seq` and the time in its acknowledgement.
    pub place: (u64, i64),
}

/// Tells for each message of a user's group whether the cluster has it at its `seq`.
pub(super) async fn are_there(
    cluster: &Cluster,
    user: &str,
    all: &[TimedMessage],
) -> Result<Vec<bool>> {
    let now = timeline(&api(cluster, user)?, &group(user)).await?;
    let places: BTreeSet<_> = now
        .iter()
        .map(|message| (message.seq, message.sent_at_ms))
        .collect();
    let there = all.iter().map(|message| places.contains(&message.place));
    Ok(there.collect())
}

pub(super) fn now_ms() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |since| since.as_millis() as i64)
}

async fn write(api: Api, user: &str, stop: &AtomicBool) -> Result<Vec<TimedMessage>> {
    let mut all = Vec::new();
    while !stop.load(Ordering::Acquire) {
        let (began_ms, says) = (now_ms(), format!("no. {}", all.len()));
        let id = format!("{user}-{}", all.len());
        let sent = api
            .send_with_id(group(user), id, text(says.clone()))
            .await?;
        all.push(TimedMessage {
            began_ms,
            acknowledged_ms: now_ms(),
            says,
            place: (sent.seq, sent.sent_at_ms),
        });
        sleep(SEND_INTERVAL).await;
    }
    Ok(all)
}

/// Clients of all [`USERS`]. Each one sends messages to its group until it is stopped.
pub(super) struct Writers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<(&'static str, Vec<TimedMessage>)>>,
}

impl Writers {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for user in USERS {
            let (api, stop) = (api(cluster, user)?, stop.clone());
            tasks.spawn(async move { anyhow::Ok((user, write(api, user, &stop).await?)) });
        }
        Ok(Self { stop, tasks })
    }

    /// Stops the clients, and returns the messages of each user.
    pub(super) async fn stop(mut self) -> Result<BTreeMap<&'static str, Vec<TimedMessage>>> {
        self.stop.store(true, Ordering::Release);
        let mut written = BTreeMap::new();
        while let Some(all) = self.tasks.join_next().await {
            written.extend([all??]);
        }
        Ok(written)
    }
}

/// Returns the options of a cluster that starts from a store. `settings` are those of `[restore]`.
pub(super) fn restored(store: &TempDir, cold: &TempDir, settings: &str) -> ClusterOptions {
    let mut options = tiers::options(cold);
    options.extra_config += &format!("\n[restore]\nstore = \"{}\"\n{settings}\n", address(store));
    (options.shards, options.is_second) = (5, true);
    options
}

/// Returns the setting that restores to a time.
pub(super) fn target_time(target_ms: i64) -> String {
    let at = UNIX_EPOCH + Duration::from_millis(target_ms as u64);
    format!("target_time = \"{}\"", humantime::format_rfc3339_millis(at))
}

pub(super) fn archived(store: &TempDir, cold: &TempDir) -> ClusterOptions {
    let mut options = tiers::options(cold);
    let archive = format!(
        "\n[log_archive]\nstore = \"{}\"\ninterval = \"500ms\"\n",
        address(store)
    );
    options.extra_config.push_str(&archive);
    options
}

pub(super) async fn window(admin: &AdminClient, store: &str) -> Result<proto::LogArchive> {
    let request = proto::ListBackupsRequest {
        store: store.to_owned(),
    };
    let mut found = admin.call(request).await?.log_archives;
    // A copy of the cluster may have left a fork.
    found.retain(|archive| !archive.cluster_id.contains('-'));
    found.pop().context("the store has no archive")
}

/// The file of the checkpoint with this time, if the store has it.
pub(super) fn checkpoint_file(store: &Path, at_ms: i64) -> Result<Option<PathBuf>> {
    let has_time = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap_or_default();
        serde_json::from_slice::<Checkpoint>(&bytes).is_ok_and(|found| found.at_ms == at_ms)
    };
    let files = files_in(store)?.into_iter();
    let mut checkpoints = files.filter(|path| path.ends_with("checkpoint.json"));
    Ok(checkpoints.find(has_time))
}

/// Waits until the archive covers `since_ms`, and returns the latest archived time.
pub(super) async fn archived_since(
    admin: &AdminClient,
    store: &TempDir,
    since_ms: i64,
) -> Result<i64> {
    archived_in(admin, &address(store), since_ms, ARCHIVE_LIMIT).await
}

/// Like [`archived_since`], for any store address and time limit.
pub(super) async fn archived_in(
    admin: &AdminClient,
    store: &str,
    since_ms: i64,
    limit: Duration,
) -> Result<i64> {
    eventually(limit, async || {
        let through_ms = window(admin, store).await?.through_ms;
        ensure!(through_ms > since_ms, "the archive makes no progress");
        Ok(through_ms)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn point_in_time_recovery() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut cluster = Cluster::start(archived(&store, &cold)).await?;
    let first_admin = admin(&cluster)?;
    archived_since(&first_admin, &store, 0).await?;
    // All changes from here on are later than the archive's backup.
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    create_groups(&cluster).await?;
    let writers = Writers::start(&cluster)?;
    for shard in 1..=3 {
        cluster.split(shard).await?;
    }
    cluster.wait_split(9, ARCHIVE_LIMIT).await?;
    let absorbed = cluster.merge(1).await?;
    let end = cluster.wait_merge(1, absorbed, ARCHIVE_LIMIT).await?;
    ensure!(end == MergeEnd::Merged, "{end:?}");
    let ann = api(&cluster, "ann")?;
    // This fails until Bea has sent two messages.
    let mark_read = async || Ok(ann.mark_read(group("bea"), 3).await?);
    eventually(ARCHIVE_LIMIT, mark_read).await?;
    cluster.kill_and_restart_all().await?;
    let target_ms = archived_since(&first_admin, &store, now_ms()).await?;
    sleep(SEND_AFTER_TARGET).await;
    let written = writers.stop().await?;
    drop(cluster);

    let new_cold = tempfile::tempdir()?;
    let cluster = Cluster::start(restored(&store, &new_cold, &target_time(target_ms))).await?;
    for user in USERS {
        let all = &written[user];
        let (mut before, mut after) = (0, 0);
        for (one, is_there) in all.iter().zip(are_there(&cluster, user, all).await?) {
            if one.acknowledged_ms < target_ms {
                before += 1;
                ensure!(is_there, "{user}'s {} is lost", one.says);
            }
            if one.began_ms > target_ms {
                after += 1;
                ensure!(
                    !is_there,
                    "{user}'s {} was sent after the target time",
                    one.says
                );
            }
        }
        ensure!(before > 0 && after > 0, "{before} before, {after} after");
    }
    check_unread_counts(&cluster).await?;
    tiers::check(&api(&cluster, "bo")?, &[]).await?;
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_base_backup_keeps_the_files_that_it_has_copied() -> Result<()> {
    let bucket = Bucket::start_at("127.0.0.1:0", Duration::from_millis(300)).await?;
    let mut cluster = Cluster::start(ClusterOptions {
        env: bucket.environment(),
        ..chain::one_node(ClusterOptions::default())
    })
    .await?;
    create_groups(&cluster).await?;
    let env = &mut cluster.options_of(1).env;
    env.insert(
        "CARILLON_NODE__LOG_ARCHIVE__STORE".into(),
        BUCKET_ARCHIVE.into(),
    );
    cluster.kill_and_restart_all().await?;

    let chunks = || {
        let names = bucket.objects("archive/").into_keys();
        Vec::from_iter(names.filter(|name| name.contains("/state/")))
    };
    let has_copied = |pass: &proto::Pass| pass.started_at_ms > 0 && !chunks().is_empty();
    let begun = wait_for_pass(&cluster, proto::PassKind::BaseBackup, has_copied).await?;
    cluster.kill_all().await?;
    let copied = chunks();
    let has_manifest =
        (bucket.objects("archive/").keys()).any(|name| name.ends_with("manifest.json"));
    ensure!(!has_manifest, "the backup was not interrupted");

    cluster.spawn_all()?;
    let is_finished = |pass: &proto::Pass| pass.finished_at_ms > begun.started_at_ms;
    wait_for_pass(&cluster, proto::PassKind::BaseBackup, is_finished).await?;
    // A new backup would have its own directory, with the same chunks again.
    let directory = |name: &String| name.split("/state/").next().map(str::to_owned);
    let all = chunks();
    let directories = BTreeSet::from_iter(all.iter().chain(&copied).map(directory));
    ensure!(directories.len() == 1, "{directories:?}");
    ensure!(
        copied.iter().all(|name| all.contains(name)),
        "{copied:?} are not in {all:?}"
    );
    Ok(())
}

/// Starts one node that archives to the bucket, and waits until the archive can be restored.
async fn start_archiving_to(bucket: &Bucket) -> Result<Cluster> {
    let mut options = chain::one_node(ClusterOptions::default());
    options.env = bucket.environment();
    options.extra_config +=
        &format!("\n[log_archive]\nstore = \"{BUCKET_ARCHIVE}\"\ninterval = \"2s\"\n");
    let cluster = Cluster::start(options).await?;
    archived_in(&admin(&cluster)?, BUCKET_ARCHIVE, 0, ARCHIVE_LIMIT).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn base_backup_follows_a_checkpoint_that_no_list_shows_yet() -> Result<()> {
    let bucket = Bucket::start().await?;
    bucket.return_stale_lists();

    // The first base backup begins just after the first checkpoint, like one after a gap.
    start_archiving_to(&bucket).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn base_backup_follows_a_gap_whose_checkpoint_was_not_acknowledged() -> Result<()> {
    const CHECKPOINT: &str = "checkpoint.json";
    let bucket = Bucket::start().await?;
    let cluster = start_archiving_to(&bucket).await?;
    let last_checkpoint = || {
        let mut names = bucket.objects("archive/").into_keys();
        let last = names.rfind(|name| name.ends_with(CHECKPOINT));
        last.context("the store has no checkpoint")
    };

    // After a failure the node reads its last checkpoint again. A damaged one leaves a gap.
    bucket.deny(Some(CHECKPOINT));
    create_groups(&cluster).await?;
    cluster
        .wait_problem(|problem| problem.message.contains(CHECKPOINT))
        .await?;
    let damaged = last_checkpoint()?;
    bucket.put(&damaged, b"damaged".to_vec());

    // The store gets the checkpoint that records the gap, but the node sees an error.
    let gap_ms = now_ms();
    bucket.lose_acknowledgements(Some(CHECKPOINT));
    bucket.deny(None);
    eventually(ARCHIVE_LIMIT, async || {
        ensure!(last_checkpoint()? != damaged, "no checkpoint follows");
        Ok(())
    })
    .await?;
    bucket.lose_acknowledgements(None);

    archived_in(&admin(&cluster)?, BUCKET_ARCHIVE, gap_ms, ARCHIVE_LIMIT).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn check_of_a_restore_rejects_small_disk_and_time_after_the_archive() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let cluster = Cluster::start(archived(&store, &cold)).await?;
    let admin = admin(&cluster)?;
    let through_ms = archived_since(&admin, &store, 0).await?;
    create_groups(&cluster).await?;
    try_backup(&admin, &address(&store), "with-groups").await?;
    drop(cluster);

    let error = async |target_ms: Option<i64>, disk_bytes: &str| {
        let settings = target_ms.map(target_time).unwrap_or_default();
        let cluster = Cluster::unstarted(restored(&store, &cold, &settings))?;
        let arguments = ["--check-restore", "--disk-bytes", disk_bytes];
        let output = cluster.beside(1, &arguments).await?;
        let error = String::from_utf8(output.stderr)?;
        anyhow::Ok((!output.status.success()).then_some(error))
    };
    const LARGE: &str = "1000000000";
    const HOUR_MS: i64 = 3_600_000;
    assert_eq!(error(None, LARGE).await?, None);
    assert_eq!(error(Some(through_ms), LARGE).await?, None);
    for (target_ms, disk_bytes, expected) in [
        (Some(through_ms + HOUR_MS), LARGE, "archive has nothing"),
        (None, "1", "use larger disks"),
    ] {
        let error = error(target_ms, disk_bytes).await?;
        let error = error.with_context(|| format!("no error: {expected}"))?;
        ensure!(error.contains(expected), "{error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_deletes_data_older_than_retention() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = archived(&store, &cold);
    options
        .extra_config
        .push_str("backup_interval = \"3s\"\nretention = \"1s\"\n");
    let cluster = Cluster::start(options).await?;
    let admin = admin(&cluster)?;
    let first_ms = archived_since(&admin, &store, 0).await?;
    let first = window(&admin, &address(&store)).await?;
    let ann = api(&cluster, "ann")?;
    eventually(ARCHIVE_LIMIT, async || {
        ann.create_group(None, "again", &["bea"]).await?;
        let now = window(&admin, &address(&store)).await?;
        ensure!(now.from_ms > first.from_ms, "no old data is deleted");
        Ok(())
    })
    .await?;
    ensure!(
        checkpoint_file(store.path(), first_ms)?.is_none(),
        "the first checkpoint is still there"
    );
    // A store that rejects writes, as after a rotation of its keys, is a problem while it lasts.
    let (directory, away) = (
        store.path().join(&first.cluster_id),
        cold.path().join("away"),
    );
    // The archive may create the directory again in between.
    eventually(ARCHIVE_LIMIT, async || {
        _ = std::fs::remove_dir_all(&away);
        std::fs::rename(&directory, &away)?;
        Ok(std::fs::File::create_new(&directory)?)
    })
    .await?;
    let problem = cluster
        .wait_problem(|problem| problem.kind() == proto::ProblemKind::ArchiveLagging)
        .await?;
    ensure!(problem.message.contains("Not a directory"), "{problem:?}");
    std::fs::remove_file(&directory)?;
    cluster.wait_no_problems().await
}
