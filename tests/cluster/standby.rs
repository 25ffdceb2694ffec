//! A standby cluster replicates another cluster from its log archive within seconds, and serves
//! reads. It can be promoted, even after all of its nodes were killed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::admin_proto::Standby;
use carillon_client::{AdminClient, Client, text};
use carillon_tests::harness::{Cluster, MergeEnd};
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;

use super::archive::{Writers, archived, archived_since, are_there, now_ms, restored, window};
use super::backup::{USERS, address, check_unread_counts, create_groups, group, timeline};
use super::tiers::{self, GROUP, OFFLOAD_LIMIT, admin, api, wait_offloaded};

/// Time limit until the standby has what the archive has, including the restore of the last backup.
const FOLLOW_LIMIT: Duration = Duration::from_secs(40);
/// Time limit from the promotion until all nodes are ready.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// Waits until the standby has everything up to this time.
pub(super) async fn has(admin: &AdminClient, archived_ms: i64) -> Result<Standby> {
    eventually(FOLLOW_LIMIT, async || {
        let standby = admin.get_cluster().await?.standby.context("no standby")?;
        let has_all = standby.replicated_through_ms >= archived_ms;
        ensure!(has_all, "{standby:?} has not reached {archived_ms}");
        Ok(standby)
    })
    .await
}

/// Starts a standby of the cluster that archives to `store`.
fn start_standby(store: &TempDir, cold: &TempDir) -> Result<Cluster> {
    let mut standby = Cluster::unstarted(restored(store, cold, "standby = true"))?;
    standby.spawn_all()?;
    Ok(standby)
}

/// Promotes a standby, and waits until the promotion is complete.
pub(super) async fn promote_standby(standby: &Cluster) -> Result<()> {
    let admin = admin(standby)?;
    ensure!(admin.promote().await?.changed);
    wait_promoted(standby).await?;
    ensure!(!admin.promote().await?.changed);
    Ok(())
}

/// Waits until the promotion of a standby is complete.
pub(super) async fn wait_promoted(standby: &Cluster) -> Result<()> {
    let admin = admin(standby)?;
    eventually(READY_LIMIT, async || {
        let standby = admin.get_cluster().await?.standby;
        ensure!(standby.is_none(), "the cluster is a standby: {standby:?}");
        Ok(())
    })
    .await?;
    standby.wait_all_ready(READY_LIMIT).await
}

/// Checks that each node of a standby serves reads, also of old messages, and rejects writes.
async fn is_read_only(standby: &Cluster) -> Result<()> {
    for (node, address) in (1..).zip(standby.client_addresses()) {
        standby.wait_ready(node, READY_LIMIT).await?;
        let bo = Client::builder([address.clone()]).user("bo").api()?;
        tiers::check(&bo, &[]).await?;
        let mut chat = rpc::chat(&address)?;
        let said = rpc::send_request(GROUP, "late", rpc::text("is anybody there?"));
        let rejected = chat.send_message(rpc::as_user("bo", said)).await;
        rpc::assert_rejected(rejected, tonic::Code::Unavailable, "STANDBY");
    }
    check_unread_counts(standby).await
}

/// Starts a cluster whose log archive has a backup.
async fn archived_cluster(store: &TempDir, cold: &TempDir) -> Result<Cluster> {
    let cluster = Cluster::start(archived(store, cold)).await?;
    archived_since(&admin(&cluster)?, store, 0).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_serves_reads_and_can_be_promoted() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let first = archived_cluster(&store, &cold).await?;
    let first_admin = admin(&first)?;

    let other_cold = tempfile::tempdir()?;
    let mut second = start_standby(&store, &other_cold)?;
    let second_admin = admin(&second)?;
    has(&second_admin, 1).await?;

    // The standby gets everything from here on by log replay.
    tiers::import(&first).await?;
    wait_offloaded(&first).await?;
    create_groups(&first).await?;
    let quiet = archived_since(&first_admin, &store, now_ms()).await?;
    has(&second_admin, quiet).await?;
    is_read_only(&second).await?;

    let writers = Writers::start(&first)?;
    first.split(1).await?;
    api(&first, "ann")?.mark_read(group("bea"), 1).await?;
    let standby = has(
        &second_admin,
        archived_since(&first_admin, &store, now_ms()).await?,
    )
    .await?;
    ensure!(standby.cluster_id == first_admin.get_cluster().await?.cluster_id);
    ensure!(!standby.promoted, "{standby:?}");
    let seen = timeline(&api(&second, "bea")?, &group("ann")).await?;
    ensure!(seen.len() > 1, "the standby has no new messages: {seen:?}");

    // The standby must resume after a restart.
    second.kill_all().await?;
    let archived_ms = archived_since(&first_admin, &store, now_ms()).await?;
    let written = writers.stop().await?;
    drop(first);
    second.spawn_all()?;
    has(&second_admin, 1).await?;
    promote_standby(&second).await?;
    let now = second_admin.get_cluster().await?;
    ensure!(now.cluster_id != standby.cluster_id, "{now:?}");
    for user in USERS {
        let all = &written[user];
        for (one, is_there) in all.iter().zip(are_there(&second, user, all).await?) {
            ensure!(
                is_there || one.acknowledged_ms >= archived_ms,
                "{user}'s {} is lost",
                one.says
            );
        }
    }
    check_unread_counts(&second).await?;
    tiers::check(&api(&second, "bo")?, &[]).await?;
    second.check_checksums(OFFLOAD_LIMIT).await
}

/// The last log entries of a merged shard are not archived, so the archive restarts with a new
/// backup. A standby that is promoted at that time has the later messages, too.
#[tokio::test(flavor = "multi_thread")]
async fn promoted_standby_has_messages_sent_after_archive_restart() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let first = archived_cluster(&store, &cold).await?;
    let first_admin = admin(&first)?;
    let other_cold = tempfile::tempdir()?;
    let second = start_standby(&store, &other_cold)?;
    has(&admin(&second)?, 1).await?;

    let ann = api(&first, "ann")?;
    ann.create_group(Some(group("ann").into()), "Before and after", &["bea"])
        .await?;
    let begun = now_ms();
    let gone = first.merge(1).await?;
    let merged = first.wait_merge(1, gone, OFFLOAD_LIMIT).await?;
    ensure!(merged == MergeEnd::Merged, "{merged:?}");
    ann.send_with_id(group("ann"), "after".to_owned(), text("after"))
        .await?;
    // Wait for the new backup: the archive from before the merge does not reach this time.
    let sent = now_ms();
    eventually(FOLLOW_LIMIT, async || {
        let archive = window(&first_admin, &address(&store)).await?;
        let is_new = archive.from_ms > begun && archive.through_ms > sent;
        ensure!(is_new, "the archive has no new backup");
        Ok(())
    })
    .await?;
    promote_standby(&second).await?;
    let seen = timeline(&api(&second, "bea")?, &group("ann")).await?;
    ensure!(
        seen.last()
            .is_some_and(|last| last.client_message_id == "after"),
        "{seen:?}"
    );
    Ok(())
}

/// The archive restarts, and the cluster is lost before the new backup is complete. Everything
/// archived before can still be restored.
#[tokio::test(flavor = "multi_thread")]
async fn promoted_standby_has_data_when_restarted_archive_has_no_backup() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let first = archived_cluster(&store, &cold).await?;
    let first_admin = admin(&first)?;
    let ann = api(&first, "ann")?;
    ann.create_group(Some(group("ann").into()), "Before", &["bea"])
        .await?;
    ann.send(group("ann"), text("before")).await?;
    let archived_ms = archived_since(&first_admin, &store, now_ms()).await?;
    first.arm(&first.node_ids(), "backup.chunk")?;
    first.merge(1).await?;
    first.wait_crash(FOLLOW_LIMIT).await?;
    drop(first);

    let other_cold = tempfile::tempdir()?;
    let second = start_standby(&store, &other_cold)?;
    has(&admin(&second)?, archived_ms).await?;
    promote_standby(&second).await?;
    let seen = timeline(&api(&second, "bea")?, &group("ann")).await?;
    ensure!(seen.len() == 2, "{seen:?}");
    Ok(())
}
