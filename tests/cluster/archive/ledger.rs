//! A restore does not undo an erasure, a deletion, a ban or a revocation.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::LedgerObject;
use carillon_client::admin_proto::{ProblemKind, Severity};
use carillon_client::{BackendClient, Credentials, text};
use carillon_core::records::Record as _;
use carillon_proto::v1;
use carillon_proto::v1::user::Restriction;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;

use super::chain::one_node;
use super::{ARCHIVE_LIMIT, archived, archived_since, now_ms, restored, target_time};
use crate::backup::{address, files_in, timeline, try_backup};
use crate::erasure::markers::{MARKER, marked_files};
use crate::erasure::{erase, is_in};
use crate::standby::{has, promote_standby};
use crate::tiers::{self, admin, api, offloaded_small_group};

const TEAM: &str = "team";
/// Time from a backup to a scheduled message. It is due before the restored cluster serves.
const SCHEDULED_AFTER_MS: i64 = 8_000;
/// Time limit until the files of a restored cluster have no erased data.
const REWRITE_LIMIT: Duration = Duration::from_secs(90);

fn with_ledger(mut options: ClusterOptions, store: &TempDir) -> ClusterOptions {
    options.extra_config += &format!("\n[ledger]\nstore = \"{}\"\n", address(store));
    options
}

fn backend(cluster: &Cluster) -> Result<BackendClient> {
    let addresses = cluster.client_addresses();
    Ok(BackendClient::new(&addresses, Credentials::default())?)
}

async fn ban(cluster: &Cluster, user: &str) -> Result<()> {
    backend(cluster)?.ban_user(user, None, "spam").await?;
    Ok(())
}

async fn reactivate(cluster: &Cluster, user: &str) -> Result<()> {
    let user_id = user.to_owned();
    let request = v1::ReactivateUserRequest { user_id };
    backend(cluster)?.call(request).await?;
    Ok(())
}

/// The state of each account, with a word for revoked tokens.
async fn accounts(cluster: &Cluster, users: &[&str]) -> Result<Vec<&'static str>> {
    let user_ids = users.iter().map(|user| (*user).to_owned()).collect();
    let request = v1::GetUsersRequest { user_ids };
    let users = backend(cluster)?.call(request).await?.users;
    let states = users.iter().map(|user| match user.restriction {
        Some(Restriction::Ban(_)) => "banned",
        Some(Restriction::DeletedAtMs(_)) => "deleted",
        None if user.tokens_revoked_before_ms > 0 => "revoked",
        None => "active",
    });
    Ok(states.collect())
}

/// Creates the team, in which each of these users says their name.
async fn create_team(cluster: &Cluster, users: &[&str]) -> Result<()> {
    let bo = api(cluster, "bo")?;
    bo.create_group(Some(TEAM.into()), TEAM, users).await?;
    for user in users {
        api(cluster, user)?.send(TEAM, text(*user)).await?;
    }
    Ok(())
}

/// The texts that Bo reads in a group.
async fn texts(cluster: &Cluster, group: &str) -> Result<Vec<String>> {
    let messages = timeline(&api(cluster, "bo")?, group).await?;
    let contents = messages.iter().filter_map(|message| message.content());
    let texts = contents.map(|content| content.text.clone());
    Ok(texts.filter(|text| !text.is_empty()).collect())
}

/// Waits until the ledger has an entry a number of times, and returns the last object with it. An
/// erasure and a revocation make two entries.
async fn uploaded(store: &TempDir, entry: &str, times: usize) -> Result<PathBuf> {
    eventually(ARCHIVE_LIMIT, async || {
        let mut found = Vec::new();
        for file in files_in(&store.path().join("_ledger"))? {
            let object = LedgerObject::decode_slice(&fs::read(&file)?)?;
            let meant = object.entries.iter().filter(|one| one.to_string() == entry);
            found.extend(meant.map(|_| file.clone()));
        }
        ensure!(found.len() >= times, "the ledger lacks the {entry}");
        found.into_iter().max().context("no object")
    })
    .await
}

async fn events(cluster: &Cluster) -> Result<String> {
    let events = cluster.events().await?.into_iter();
    Ok(Vec::from_iter(events.map(|event| event.message)).join("\n"))
}

/// Checks a restore, and runs it on one node. Both must tell the operator each of some texts.
async fn restore(options: ClusterOptions, told: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::unstarted(one_node(options))?;
    let (printed, passes) = cluster.check_restore_output(1).await?;
    ensure!(passes, "{printed}");
    cluster.spawn(1)?;
    cluster.wait_ready(1, ARCHIVE_LIMIT).await?;
    let events = events(&cluster).await?;
    for text in told {
        ensure!(printed.contains(text), "{text} is not in {printed}");
        ensure!(events.contains(text), "{text} is not in {events}");
    }
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_applies_the_ledger_before_it_serves() -> Result<()> {
    let (backups, ledger) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (cold, media) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let files = crate::media::config(media.path());
    let mut options = one_node(with_ledger(tiers::options(&cold), &ledger));
    options.extra_config += &files;
    let mut source = Cluster::start(options).await?;

    // Al has hot and cold messages, and a file.
    offloaded_small_group(&source, "old").await?;
    create_team(&source, &["al", "spammer"]).await?;
    let al = api(&source, "al")?;
    al.send(TEAM, text(MARKER)).await?;
    let url = al.upload("al.png", "image/png", 4, &b"face"[..]).await?.url;
    al.send(TEAM, crate::media::picture(&url, 0)).await?;
    let scheduled = v1::ScheduleMessageRequest {
        conversation_id: TEAM.to_owned(),
        client_message_id: "later".to_owned(),
        content: Some(text("more spam")),
        expiry: None,
        send_at_ms: now_ms() + SCHEDULED_AFTER_MS,
    };
    api(&source, "spammer")?.call(scheduled).await?;
    ban(&source, "pardoned").await?;
    try_backup(&admin(&source)?, &address(&backups), "before").await?;
    // The original erasure must not hide that the restore deletes the file, too.
    let kept_media = tempfile::tempdir()?;
    carillon_tests::harness::copy_files(media.path(), kept_media.path())?;

    ban(&source, "spammer").await?;
    erase(&admin(&source)?, "al", false).await?;
    reactivate(&source, "pardoned").await?;
    let user_id = "gone".to_owned();
    let deletion = v1::DeleteUserRequest { user_id };
    backend(&source)?.call(deletion).await?;
    backend(&source)?.revoke_tokens("robbed").await?;
    uploaded(&ledger, "revocation of the tokens of user robbed", 2).await?;
    uploaded(&ledger, "deletion of user gone", 1).await?;
    uploaded(&ledger, "reactivation of user pardoned", 1).await?;
    uploaded(&ledger, "erasure of user al", 2).await?;
    source.kill_all().await?;

    // The backup names the store of the ledger.
    let cold = tempfile::tempdir()?;
    let mut options = restored(&backups, &cold, "");
    options.extra_config += &crate::media::config(kept_media.path());
    let mut cluster = Cluster::unstarted(options)?;
    let listed = [
        "ban of user spammer",
        "erasure of user al",
        "reactivation of user pardoned",
        "deletion of user gone",
        "revocation of the tokens of user robbed",
        "that the restore applies: 5",
    ];
    let is_in_order = |text: &str| {
        let places = listed.map(|entry| text.find(entry));
        places[0].is_some() && places.is_sorted()
    };
    let (printed, passes) = cluster.check_restore_output(1).await?;
    ensure!(passes && is_in_order(&printed), "{printed}");

    // The node that applies the ledger crashes. Then the ledger is away for a while.
    let away = ledger.path().join("away");
    cluster.arm(&cluster.node_ids(), "ledger.listed")?;
    cluster.spawn_all()?;
    cluster.wait_crash(ARCHIVE_LIMIT).await?;
    cluster.kill_all().await?;
    cluster.disarm()?;
    fs::rename(ledger.path().join("_ledger"), &away)?;
    cluster.spawn_all()?;
    let waits = cluster.wait_problem(|problem| problem.kind() == ProblemKind::LedgerBacklog);
    assert_eq!(waits.await?.severity(), Severity::Critical);
    for id in cluster.node_ids() {
        let request = v1::ListMessagesRequest {
            conversation_id: TEAM.to_owned(),
            ..Default::default()
        };
        let mut chat = rpc::chat(&cluster.node(id).addresses().client)?;
        let read = chat.list_messages(rpc::as_user("bo", request)).await;
        let why = read.err().context("a client is served")?;
        ensure!(why.message().contains("still applies"), "{why}");
        ensure!(cluster.wait_ready(id, Duration::ZERO).await.is_err());
    }
    let backup = try_backup(&admin(&cluster)?, &address(&backups), "early").await;
    ensure!(backup.is_err(), "a backup has the erased data");
    ensure!(is_in(cold.path(), "old says")?, "no segment was restored");
    fs::rename(away, ledger.path().join("_ledger"))?;

    cluster.wait_all_ready(ARCHIVE_LIMIT).await?;
    assert_eq!(texts(&cluster, TEAM).await?, ["spammer"]);
    assert_eq!(texts(&cluster, "old").await?, [""; 0]);
    let users = ["al", "spammer", "pardoned", "gone", "robbed"];
    assert_eq!(
        accounts(&cluster, &users).await?,
        ["deleted", "banned", "active", "deleted", "revoked"]
    );
    for user in ["al", "spammer"] {
        let sent = api(&cluster, user)?.send(TEAM, text("I am back")).await;
        ensure!(sent.is_err(), "{user} can send");
    }
    let forwarded = crate::media::picture(&url, 0);
    let forwarded = api(&cluster, "bo")?.send(TEAM, forwarded).await;
    ensure!(forwarded.is_err(), "the file of Al exists");

    eventually(REWRITE_LIMIT, async || {
        let events = events(&cluster).await?;
        ensure!(is_in_order(&events), "{events}");
        ensure!(events.contains("have no erased data"), "{events}");
        Ok(())
    })
    .await?;
    for id in cluster.node_ids() {
        let left = marked_files(cluster.node(id).data_dir())?;
        ensure!(left.is_empty(), "these files have the marker: {left:?}");
    }
    assert_eq!(texts(&cluster, TEAM).await?, ["spammer"]);
    cluster.check_checksums(ARCHIVE_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_further_restore_keeps_all_erasures_of_the_ledger() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut source = Cluster::start(one_node(archived(&store, &cold))).await?;
    let source_admin = admin(&source)?;
    archived_since(&source_admin, &store, 0).await?;
    create_team(&source, &["back", "eve", "fay", "gus"]).await?;
    let old = try_backup(&source_admin, &address(&store), "old").await?;
    let old = format!("backup = \"{}/old\"\n", old.cluster_id);
    // The point in time has this erasure, and a message after it.
    erase(&source_admin, "back", false).await?;
    reactivate(&source, "back").await?;
    api(&source, "back")?.send(TEAM, text("again")).await?;
    let target_ms = archived_since(&source_admin, &store, now_ms()).await?;
    erase(&source_admin, "eve", false).await?;
    uploaded(&store, "erasure of user eve", 2).await?;
    source.kill_all().await?;

    let options = |settings: &str| with_ledger(restored(&store, &cold, settings), &store);
    let told = ["erasure of user eve", "that the restore applies: 1"];
    let mut first = restore(options(&(old.clone() + &target_time(target_ms))), &told).await?;
    assert_eq!(texts(&first, TEAM).await?, ["fay", "gus", "again"]);
    let first_admin = admin(&first)?;
    erase(&first_admin, "fay", false).await?;
    let new = try_backup(&first_admin, &address(&store), "new").await?;
    let new = format!("backup = \"{}/new\"\n", new.cluster_id);
    erase(&first_admin, "gus", false).await?;
    uploaded(&store, "erasure of user fay", 2).await?;
    let last = uploaded(&store, "erasure of user gus", 2).await?;
    first.kill_all().await?;

    let users = ["back", "eve", "fay", "gus"];
    for (backup, left) in [(&old, &[][..]), (&new, &["again"][..])] {
        let second = restore(restored(&store, &cold, backup), &["erasure of user gus"]).await?;
        assert_eq!(texts(&second, TEAM).await?, left);
        let states = ["active", "deleted", "deleted", "deleted"];
        assert_eq!(accounts(&second, &users).await?, states);
    }

    // The erasures were a mistake. No backup of that restore repeats them.
    let omitting = options(&format!("{old}omit_ledger = true"));
    let omitted = restore(omitting, &["warning: the restore omits the ledger"]).await?;
    assert_eq!(texts(&omitted, TEAM).await?, users);
    ban(&omitted, "spammer").await?;
    uploaded(&store, "ban of user spammer", 1).await?;
    let rescued = try_backup(&admin(&omitted)?, &address(&store), "rescued").await?;
    let rescued = format!("backup = \"{}/rescued\"\n", rescued.cluster_id);
    drop(omitted);
    let again = restore(options(&rescued), &[]).await?;
    assert_eq!(texts(&again, TEAM).await?, users);
    drop(again);

    fs::write(&last, "damaged")?;
    let mut damaged = Cluster::unstarted(one_node(options(&old)))?;
    let (printed, passes) = damaged.check_restore_output(1).await?;
    ensure!(!passes && printed.contains("is damaged"), "{printed}");
    damaged.spawn(1)?;
    ensure!(!damaged.wait_exit(1, ARCHIVE_LIMIT).await?.success());

    fs::remove_dir_all(store.path().join("_ledger"))?;
    let missing = restore(options(&old), &["warning: the ledger of the backup"]).await?;
    assert_eq!(texts(&missing, TEAM).await?, users);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_of_the_ledger_delays_no_ban_and_a_promoted_standby_uploads_it() -> Result<()> {
    let (store, ledger) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (cold, standby_cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let outage = ledger.path().join("_ledger");
    fs::write(&outage, "no directory")?;
    let options = with_ledger(archived(&store, &cold), &ledger);
    let mut source = Cluster::start(one_node(options)).await?;
    let source_admin = admin(&source)?;
    archived_since(&source_admin, &store, 0).await?;
    create_team(&source, &["eve", "fay"]).await?;
    let old = try_backup(&source_admin, &address(&store), "old").await?;

    ban(&source, "early").await?;
    let archived_ms = archived_since(&source_admin, &store, now_ms()).await?;
    assert_eq!(accounts(&source, &["early"]).await?, ["banned"]);
    source.kill_and_restart_all().await?;
    let backlog = source.wait_problem(|problem| problem.kind() == ProblemKind::LedgerBacklog);
    assert_eq!(backlog.await?.severity(), Severity::Warning);
    source.kill_all().await?;
    fs::remove_file(outage)?;

    let options = with_ledger(restored(&store, &standby_cold, "standby = true"), &ledger);
    let mut standby = Cluster::unstarted(one_node(options))?;
    standby.spawn_all()?;
    has(&admin(&standby)?, archived_ms).await?;
    promote_standby(&standby).await?;
    erase(&admin(&standby)?, "eve", false).await?;
    uploaded(&ledger, "ban of user early", 1).await?;
    uploaded(&ledger, "erasure of user eve", 2).await?;
    let promoted = admin(&standby)?.get_cluster().await?.cluster_id;
    standby.kill_all().await?;

    // A restore that replaces a cluster answers reads before its promotion.
    let source_id = old.cluster_id;
    let settings = format!("backup = \"{source_id}/old\"\nreplaces_cluster = \"{promoted}\"");
    let told = ["that the restore applies: 2"];
    let cluster = restore(restored(&store, &cold, &settings), &told).await?;
    assert_eq!(accounts(&cluster, &["early"]).await?, ["banned"]);
    assert_eq!(texts(&cluster, TEAM).await?, ["fay"]);
    promote_standby(&cluster).await?;
    eventually(REWRITE_LIMIT, async || {
        ensure!(events(&cluster).await?.contains("have no erased data"));
        Ok(())
    })
    .await
}
