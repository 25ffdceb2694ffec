//! A backup made under load is consistent across shards, and a cluster of another size can start
//! from it. `store_crashes.rs` tests crashes during a backup and a restore.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_client::admin_proto as proto;
use carillon_client::proto as v1;
use carillon_client::{AdminClient, Api, ClientError, Range, text};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};
use tempfile::TempDir;

use super::archive::{Writers, restored};
use super::tiers::{self, OFFLOAD_LIMIT, admin, api, wait_offloaded};

/// Each user is a member of all groups, and writes to their own group only.
pub(super) const USERS: [&str; 4] = ["ann", "bea", "cem", "dov"];
/// Messages in each group before the backup starts.
const SENT_BEFORE: usize = 40;
const PAGE: u32 = 500;
/// Time limit until a new cluster has delivered the messages that were in flight during the backup.
const ARRIVE_LIMIT: Duration = Duration::from_secs(30);
/// Time limit until a node that cannot restore has exited.
const START_FAILURE_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn group(of: &str) -> String {
    format!("group-{of}")
}

/// Creates the groups of all [`USERS`].
pub(super) async fn create_groups(cluster: &Cluster) -> Result<()> {
    for user in USERS {
        let others: Vec<&str> = USERS.into_iter().filter(|other| *other != user).collect();
        let id = Some(group(user).into());
        api(cluster, user)?.create_group(id, user, &others).await?;
    }
    Ok(())
}

pub(super) fn address(store: &TempDir) -> String {
    format!("file://{}", store.path().display())
}

pub(super) async fn try_backup(
    admin: &AdminClient,
    store: &str,
    name: &str,
) -> Result<proto::Backup, ClientError> {
    let request = proto::CreateBackupRequest {
        store: store.to_owned(),
        name: name.to_owned(),
        bytes_per_s_max: 0,
    };
    let mut progress = admin.create_backup(request).await?;
    loop {
        if let Some(done) = progress.next().await?.and_then(|now| now.done) {
            return Ok(done);
        }
    }
}

/// Returns the problems found, and the number of files checked.
pub(super) async fn verify(
    admin: &AdminClient,
    store: &str,
    of: &proto::Backup,
) -> Result<(Vec<String>, u64)> {
    let request = proto::VerifyBackupRequest {
        store: store.to_owned(),
        cluster_id: of.cluster_id.clone(),
        name: of.name.clone(),
    };
    let mut progress = admin.verify_backup(request).await?;
    let (mut problems, mut files) = (Vec::new(), 0);
    while let Some(now) = progress.next().await? {
        problems.extend(now.problems);
        files = now.files_total;
    }
    Ok((problems, files))
}

async fn delete(
    admin: &AdminClient,
    store: &TempDir,
    of: &proto::Backup,
) -> Result<proto::DeleteBackupsResponse> {
    let request = proto::DeleteBackupsRequest {
        store: address(store),
        cluster_id: of.cluster_id.clone(),
        names: vec![of.name.clone()],
    };
    Ok(admin.delete_backups(request).await?)
}

/// Returns the messages of all pages, oldest first.
pub(super) async fn timeline(api: &Api, conversation: &str) -> Result<Vec<v1::Message>> {
    tiers::all_pages(api, conversation, Range::after(0).limit(PAGE)).await
}

/// Checks that the unread counts match the messages from other users after each read position.
pub(super) async fn check_unread_counts(cluster: &Cluster) -> Result<()> {
    for user in USERS {
        let api = api(cluster, user)?;
        // Messages that were in flight during the backup are still being delivered.
        eventually(ARRIVE_LIMIT, async || {
            let list = api.list_conversations(0, "").await?;
            for row in list.conversations {
                let id = row.conversation_id;
                if !id.starts_with("group-") {
                    continue;
                }
                let messages = timeline(&api, &id).await?;
                let state = row.state.context("a row has no state")?;
                let by_others = |message: &&v1::Message| {
                    message.content().is_some()
                        && message.sender_id != user
                        && message.seq > state.read_seq
                };
                let expected = messages.iter().filter(by_others).count();
                let unread = state.unread as usize;
                ensure!(
                    unread == expected,
                    "{user} has {unread} unread in {id}, not {expected}"
                );
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn one_restored_node(store: &TempDir, cold: &TempDir) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        ..restored(store, cold, "")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_into_different_cluster_size() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = tiers::options(&cold);
    // This test uses the caches; most others disable them.
    options.extra_config = options
        .extra_config
        .replace("cache_bytes = 0\ndisk_cache_bytes = 0\n", "");
    let cluster = Cluster::start(options).await?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    create_groups(&cluster).await?;
    let writers = Writers::start(&cluster)?;
    for user in USERS {
        let api = api(&cluster, user)?;
        eventually(ARRIVE_LIMIT, async || {
            let sent = timeline(&api, &group(user)).await?.len();
            ensure!(sent > SENT_BEFORE, "{user} has sent {sent} messages");
            Ok(())
        })
        .await?;
    }
    api(&cluster, "ann")?.mark_read(group("bea"), 20).await?;
    let admin_of_first = admin(&cluster)?;
    let backup = try_backup(&admin_of_first, &address(&store), "").await?;
    ensure!(
        backup.segments > 0 && backup.new_bytes == backup.bytes,
        "{backup:?}"
    );
    let sent = writers.stop().await?;
    let mut before = BTreeMap::new();
    for user in USERS {
        let messages = timeline(&api(&cluster, user)?, &group(user)).await?;
        before.insert(user, messages);
    }
    let (problems, files) = verify(&admin_of_first, &address(&store), &backup).await?;
    ensure!(problems.is_empty() && files > 0, "{problems:?} of {files}");
    drop(cluster);

    let new_cold = tempfile::tempdir()?;
    let cluster = Cluster::start(one_restored_node(&store, &new_cold)).await?;
    ensure!(
        cluster.overview(1).await?.cluster_id != backup.cluster_id,
        "the restored cluster has the old cluster's id"
    );
    for user in USERS {
        let api = api(&cluster, user)?;
        let now = timeline(&api, &group(user)).await?;
        ensure!(now.len() > SENT_BEFORE, "{} of {user}", now.len());
        ensure!(
            now[..] == before[user][..now.len()],
            "{user}'s group differs from the original"
        );
        // A retry of an old message is recognised, and a new message gets the next `seq`.
        let first = &sent[user][0];
        let again = api
            .send_with_id(group(user), format!("{user}-0"), text("no. 0"))
            .await?;
        ensure!(again.duplicate && again.seq == first.place.0, "{again:?}");
        let new = api.send(group(user), text("new here")).await?;
        ensure!(
            new.seq == now.len() as u64 + 1,
            "{new:?} after {}",
            now.len()
        );
        let last = now.last().context("the group has no messages")?;
        ensure!(new.sent_at_ms >= last.sent_at_ms, "{new:?} after {last:?}");
    }
    check_unread_counts(&cluster).await?;
    let list = api(&cluster, "ann")?.list_conversations(0, "").await?;
    let mut rows = list.conversations.iter();
    let read = rows.find(|row| row.conversation_id == group("bea"));
    let read = read.and_then(|row| Some(row.state.as_ref()?.read_seq));
    ensure!(read == Some(20), "ann had read up to 20, not {read:?}");
    // The backup includes offloaded messages, so the old cold tier is no longer needed.
    drop(cold);
    tiers::check(&api(&cluster, "bo")?, &[]).await?;
    wait_offloaded(&cluster).await?;
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn incremental_backup_survives_deletion_of_earlier_backup() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let cluster = Cluster::start(tiers::options(&cold)).await?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    let admin = admin(&cluster)?;
    let first = try_backup(&admin, &address(&store), "first").await?;
    let error = try_backup(&admin, &address(&store), "first").await;
    let error = error
        .err()
        .context("a second backup of the same name was created")?;
    ensure!(error.reason() == Some("BACKUP_EXISTS"), "{error}");
    let second = try_backup(&admin, &address(&store), "second").await?;
    ensure!(
        second.new_bytes < first.new_bytes / 10,
        "{first:?} {second:?}"
    );
    let list = admin.list_backups(&address(&store)).await?.backups;
    let names: Vec<&str> = list.iter().map(|backup| backup.name.as_str()).collect();
    ensure!(names == ["first", "second"], "{names:?}");

    // Files that both backups need remain until both are deleted.
    delete(&admin, &store, &first).await?;
    let (problems, files) = verify(&admin, &address(&store), &second).await?;
    ensure!(problems.is_empty() && files > 0, "{problems:?}");
    let mut damaged = 0;
    for file in files_in(store.path())? {
        let in_state = file
            .parent()
            .is_some_and(|parent| parent.ends_with("state"));
        if in_state && damaged == 0 {
            let mut bytes = std::fs::read(&file)?;
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&file, bytes)?;
            damaged += 1;
        }
    }
    let (problems, _) = verify(&admin, &address(&store), &second).await?;
    ensure!(problems.len() == damaged, "{problems:?}");
    delete(&admin, &store, &second).await?;
    let left = files_in(store.path())?;
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_restores_damaged_cold_tier_segments() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let cluster = Cluster::start(tiers::options(&cold)).await?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    let admin = admin(&cluster)?;
    try_backup(&admin, &address(&store), "one").await?;
    let segments = files_in(cold.path())?;
    let (first, others) = segments
        .split_first()
        .context("the cold tier has no segments")?;
    std::fs::remove_file(first)?;
    if let Some(second) = others.first() {
        let mut bytes = std::fs::read(second)?;
        bytes[100] ^= 1;
        std::fs::write(second, bytes)?;
    }
    let broken = segments.len().min(2);
    for expected in [broken, 0] {
        let mut progress = admin.repair_segments(&address(&store)).await?;
        let (mut repaired, mut last) = (0, None);
        while let Some(now) = progress.next().await? {
            repaired += now.repaired.len();
            ensure!(now.lost.is_empty(), "{now:?}");
            last = Some(now);
        }
        let last = last.context("the call reported no progress")?;
        ensure!(
            repaired == expected && last.segments == last.segments_total,
            "{last:?}"
        );
    }
    tiers::check(&api(&cluster, "bo")?, &[]).await?;

    // Segments that are in no backup are reported as lost.
    std::fs::remove_file(first)?;
    let empty = tempfile::tempdir()?;
    let mut progress = admin.repair_segments(&address(&empty)).await?;
    let mut lost = Vec::new();
    while let Some(now) = progress.next().await? {
        lost.extend(now.lost);
    }
    let name = first.file_name().and_then(|name| name.to_str());
    ensure!(
        lost.len() == 1 && lost.first().map(String::as_str) == name,
        "{lost:?}"
    );
    Ok(())
}

/// All files below a directory.
pub(super) fn files_in(directory: &std::path::Path) -> Result<Vec<std::path::PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(files_in(&path)?),
            false => files.push(path),
        }
    }
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_without_backup_fails_with_reason() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut cluster = Cluster::unstarted(one_restored_node(&store, &cold))?;
    cluster.spawn(1)?;
    let status = cluster.wait_exit(1, START_FAILURE_LIMIT).await?;
    let log = cluster.node(1).log_text();
    if status.success() || !log.contains("has no backup") {
        bail!("{status}: {log}");
    }
    Ok(())
}
