//! A backup made under load is consistent across shards, and a cluster of another size can start
//! from it. `store_crashes.rs` tests crashes during a backup and a restore.

mod daily;
mod damaged;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_backup_format::Part;
use carillon_client::admin_proto as proto;
use carillon_client::proto as v1;
use carillon_client::{AdminClient, Api, BackendClient, ClientError, Credentials, Range, text};
use carillon_proto::HISTORY_GENERATION_METADATA_KEY;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::push::{FakeProviders, Provider};
use carillon_tests::session::{Session, hello};
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;
use tonic::Code;

use super::archive::{Writers, restored};
use super::damage::FINDINGS;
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
    let mut progress = admin.start(request).await?;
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
    let mut progress = admin.start(request).await?;
    let (mut problems, mut files) = (Vec::new(), 0);
    while let Some(now) = progress.next().await? {
        problems.extend(now.problems);
        files = now.files_total;
    }
    Ok((problems, files))
}

/// A part of a backup in which a chunk has deltas, with its file.
pub(super) fn part_with_deltas(
    store: &TempDir,
    of: &proto::Backup,
) -> Result<(std::path::PathBuf, Part)> {
    let directory = store.path().join(&of.cluster_id).join(&of.name);
    for path in files_in(&directory.join("slots"))? {
        let part: Part = serde_json::from_slice(&std::fs::read(&path)?)?;
        if part.chunks.iter().any(|chunk| !chunk.deltas.is_empty()) {
            return Ok((path, part));
        }
    }
    bail!("backup {} has no deltas", of.name)
}

pub(super) async fn delete(
    admin: &AdminClient,
    store: &TempDir,
    of: &proto::Backup,
) -> Result<proto::DeleteBackupsResponse> {
    let request = proto::DeleteBackupsRequest {
        store: address(store),
        cluster_id: of.cluster_id.clone(),
        names: vec![of.name.clone()],
    };
    Ok(admin.call(request).await?)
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

/// Checks that a restored cluster announces a new history generation, and ignores cursors of `old`.
async fn check_new_history_generation(cluster: &Cluster, old: String) -> Result<()> {
    let ann = api(cluster, "ann")?;
    let new = ann.list_conversations(1, "").await?.history_generation;
    ensure!(
        !old.is_empty() && !new.is_empty() && new != old,
        "{old:?}, then {new:?}"
    );
    let page = ann.list_messages(group("ann"), Range::default()).await?;
    assert_eq!(page.history_generation, new);
    let request = v1::SyncRequest {
        inbox_cursor: u64::MAX,
        history_generation: old.clone(),
        ..Default::default()
    };
    let page = ann.call(request).await?;
    assert_eq!(page.history_generation, new);
    assert_eq!(page.entries[0].inbox_seq, page.expired_through + 1);
    for (generation, is_accepted) in [(&old, false), (&new, true)] {
        let mut read = rpc::as_user("ann", rpc::mark_read_request(&group("ann"), 1));
        let metadata = read.metadata_mut();
        metadata.insert(HISTORY_GENERATION_METADATA_KEY, generation.parse()?);
        let mut chat = rpc::chat(&cluster.client_addresses()[0])?;
        let outcome = chat.mark_read(read).await;
        if is_accepted {
            outcome?;
        } else {
            rpc::assert_rejected(outcome, Code::FailedPrecondition, "HISTORY_CHANGED");
        }
    }
    let stale = v1::Hello {
        history_generation: old,
        ..hello("ann", "stale", Some(u64::MAX))
    };
    let mut session = Session::connect(&rpc::endpoint(&cluster.client_addresses()[0])?).await?;
    session.push(v1::client_frame::Frame::Hello(stale)).await?;
    let v1::server_frame::Frame::Welcome(welcome) = session.next().await? else {
        bail!("the first frame is no Welcome");
    };
    assert_eq!((welcome.history_generation, welcome.inbox_cursor), (new, 0));
    Ok(())
}

async fn push_targets(cluster: &Cluster, user: &str) -> Result<Vec<v1::PushTarget>> {
    let listed = api(cluster, user)?.call(v1::ListDevicesRequest {}).await?;
    let devices = listed.devices.into_iter();
    Ok(devices.filter_map(|device| device.push_target).collect())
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
    let providers = FakeProviders::start().await?;
    options.extra_config += &providers.config("");
    let cluster = Cluster::start(options).await?;
    // This user gets no message, so the target stays as it is.
    let target = providers.device(Provider::WebPush)?.request("phone");
    api(&cluster, "eva")?.call(target).await?;
    let targets = push_targets(&cluster, "eva").await?;
    ensure!(targets.len() == 1, "{targets:?}");
    super::filters::add_one(&cluster).await?;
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
    let list = api(&cluster, "ann")?.list_conversations(1, "").await?;
    drop(cluster);

    let new_cold = tempfile::tempdir()?;
    let cluster = Cluster::start(one_restored_node(&store, &new_cold)).await?;
    ensure!(
        cluster.overview(1).await?.cluster_id != backup.cluster_id,
        "the restored cluster has the old cluster's id"
    );
    check_new_history_generation(&cluster, list.history_generation).await?;
    assert_eq!(push_targets(&cluster, "eva").await?, targets);
    super::filters::check_kept(&cluster).await?;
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
    // Each backup adds an audit record to the first shard, so that one must have no inbox.
    let options = ClusterOptions {
        shards: 20,
        ..tiers::options(&cold)
    };
    let cluster = Cluster::start(options).await?;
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
    let request = proto::ListBackupsRequest {
        store: address(&store),
    };
    let list = admin.call(request).await?.backups;
    let names: Vec<&str> = list.iter().map(|backup| backup.name.as_str()).collect();
    ensure!(names == ["first", "second"], "{names:?}");
    let status = admin.call(proto::GetBackupStatusRequest {}).await?;
    ensure!(status.last_backup.as_ref() == list.last(), "{status:?}");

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
    let reused = try_backup(&admin, &address(&store), "first").await;
    ensure!(reused.is_err_and(|error| error.reason() == Some("BACKUP_EXISTS")));

    // The next backup copies the damaged file again, and the one after it the expired ones.
    let mut later = Vec::new();
    for name in ["third", "fourth"] {
        let backup = try_backup(&admin, &address(&store), name).await?;
        let (problems, _) = verify(&admin, &address(&store), &backup).await?;
        ensure!(problems.is_empty(), "{name}: {problems:?}");
        later.push(backup);
        _ = std::fs::remove_dir_all(store.path().join(&first.cluster_id).join("first"));
    }
    let request = proto::ListBackupsRequest {
        store: address(&store),
    };
    let list = admin.call(request).await?.backups;
    // The third one was verified before the files expired that it shares with the first one.
    let states = list
        .iter()
        .map(|backup| (backup.verified_at_ms > 0, backup.damaged));
    let states = Vec::from_iter(list.iter().map(|backup| &*backup.name).zip(states));
    let (verified, damaged) = ((true, false), (false, true));
    ensure!(
        states
            == [
                ("fourth", verified),
                ("second", damaged),
                ("third", damaged)
            ],
        "{list:?}"
    );
    let new_cold = tempfile::tempdir()?;
    let mut options = one_restored_node(&store, &new_cold);
    let broken = format!("[restore]\nbackup = \"{}/third\"\n", first.cluster_id);
    options.extra_config = options.extra_config.replace("[restore]\n", &broken);
    let reason = "backup third cannot be restored";
    let failed = check_restore_fails(options, reason).await?;
    let checked = failed.beside(1, &["--check-restore"]).await?;
    let error = String::from_utf8_lossy(&checked.stderr);
    ensure!(error.contains(reason), "{checked:?}");

    // A damaged manifest stops no other backup.
    let manifest = store
        .path()
        .join(&first.cluster_id)
        .join("fourth/manifest.json");
    std::fs::write(manifest, "")?;
    later.push(try_backup(&admin, &address(&store), "fifth").await?);
    let request = proto::ListBackupsRequest {
        store: address(&store),
    };
    let list = admin.call(request).await?.backups;
    let unfinished = list.iter().filter(|backup| backup.unfinished);
    ensure!(
        unfinished.map(|backup| &*backup.name).eq(["fourth"]),
        "{list:?}"
    );
    // But it may be the newest one, so a restore must name another one.
    let newest = one_restored_node(&store, &new_cold);
    check_restore_fails(newest, "fourth has a damaged manifest").await?;

    for backup in later.iter().chain([&second]) {
        delete(&admin, &store, backup).await?;
    }
    let mut left = files_in(store.path())?;
    left.retain(|file| !file.starts_with(store.path().join("_markers")));
    left.retain(|file| {
        !file
            .parent()
            .is_some_and(|parent| parent.ends_with("_deleted"))
    });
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
    let segments = tiers::segments(cold.path())?;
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
        let request = proto::RepairSegmentsRequest {
            store: address(&store),
        };
        let mut progress = admin.start(request).await?;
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
    let request = proto::RepairSegmentsRequest {
        store: address(&empty),
    };
    let mut progress = admin.start(request).await?;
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
        if path.is_dir() {
            files.extend(files_in(&path)?)
        } else {
            files.push(path)
        }
    }
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_without_backup_fails_with_reason() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    check_restore_fails(one_restored_node(&store, &cold), "has no backup").await?;
    Ok(())
}

/// Checks that a node exits instead of starting a restore. Returns its cluster.
pub async fn check_restore_fails(options: ClusterOptions, reason: &str) -> Result<Cluster> {
    let mut cluster = Cluster::unstarted(options)?;
    cluster.spawn(1)?;
    let status = cluster.wait_exit(1, START_FAILURE_LIMIT).await?;
    let log = cluster.node(1).log_text();
    if status.success() || !log.contains(reason) {
        bail!("{status}: {log}");
    }
    Ok(cluster)
}

/// Waits until a node has the id of a segment in the findings on its disk.
async fn wait_saved_as_lost(cluster: &Cluster, segment: &str) -> Result<()> {
    let id = u128::from_str_radix(segment, 16)?.to_be_bytes();
    let has_saved = |node: u64| {
        let findings = std::fs::read(cluster.node(node).data_dir().join(FINDINGS));
        findings.is_ok_and(|findings| findings.windows(id.len()).any(|bytes| bytes == id))
    };
    eventually(ARRIVE_LIMIT, async || {
        ensure!(cluster.node_ids().into_iter().any(has_saved));
        Ok(())
    })
    .await
}

/// Bo's conversation `victim` has a lost segment, and sorts before the one with his message.
async fn check_deletion_passes_lost_segment(cluster: &Cluster) -> Result<()> {
    let bo = api(cluster, "bo")?;
    bo.create_group(Some("zoo".into()), "Zoo", &["cy"]).await?;
    bo.send("zoo", text("spam")).await?;
    let moderator = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let mut request = v1::DeleteMessagesRequest {
        sender_id: "bo".to_owned(),
        since_ms: 1,
        ..Default::default()
    };
    let (mut deleted, mut is_incomplete) = (0, false);
    loop {
        let page = moderator.call(request.clone()).await?;
        deleted += page.deleted_messages;
        is_incomplete |= page.incomplete;
        if page.next_page_token.is_empty() {
            assert_eq!((deleted, is_incomplete), (1, true));
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_segment_is_named_stops_nothing_else_and_can_be_abandoned() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = tiers::options(&cold);
    options.extra_config += "\n[search]\n\n[store]\nscrub_interval = \"5s\"\n";
    let mut cluster = Cluster::start(options).await?;
    tiers::offloaded_small_group(&cluster, "victim").await?;
    let [file] = &tiers::segments(cold.path())?[..] else {
        bail!("one segment is expected");
    };
    let name = &*file.file_name().context("no name")?.to_string_lossy();
    tiers::offloaded_small_group(&cluster, "other").await?;
    let (admin, al) = (admin(&cluster)?, api(&cluster, "al")?);
    let before = timeline(&al, "victim").await?;
    // So the erasure of Bo must read this group.
    api(&cluster, "bo")?.add_reaction("victim", 2, "👍").await?;
    let older = try_backup(&admin, &address(&store), "older").await?;
    // The next backup cannot know that this one has the segment.
    std::fs::remove_dir_all(store.path().join(&older.cluster_id).join("older/slots"))?;
    let content = std::fs::read(file)?;
    std::fs::remove_file(file)?;
    // No client has read it.
    let is_lost = |problem: &proto::Problem| problem.kind() == proto::ProblemKind::SegmentLost;
    let problem = cluster.wait_problem(is_lost).await?;
    ensure!(problem.message.contains(name), "{problem:?}");
    let read = timeline(&al, "victim").await?;
    let lost = read.iter().filter(|one| tiers::is_unavailable(one)).count();
    ensure!(read.len() == before.len() && (1..read.len()).contains(&lost));
    let deleted = al.delete_message("victim", 2).await;
    let error = deleted.err().context("a lost message was changed")?;
    ensure!(
        error.reason() == Some("SEGMENT_LOST")
            && !error.is_transient()
            && error.to_string().contains(name),
        "{error:?}"
    );

    let backup = try_backup(&admin, &address(&store), "").await?;
    ensure!(
        backup.lost_segments == [name] && backup.segments > 0,
        "{backup:?}"
    );
    delete(&admin, &store, &older).await?;
    let kept = files_in(store.path())?;
    ensure!(
        kept.iter().any(|file| file.ends_with(name)),
        "the last copy is deleted"
    );
    let erased = super::erasure::erase(&admin, "stranger", false).await?;
    ensure!((erased.entries, erased.ranges_lost) == (0, 0), "{erased:?}");
    check_deletion_passes_lost_segment(&cluster).await?;
    let erased = super::erasure::erase(&admin, "bo", false).await?;
    ensure!(erased.ranges_lost > 0, "{erased:?}");
    // The nodes remember the loss: without the store they cannot find it again.
    tiers::make_unreachable(cold.path())?;
    wait_saved_as_lost(&cluster, name).await?;
    cluster.kill_and_restart_all().await?;
    cluster.wait_problem(is_lost).await?;
    cluster.kill_all().await?;
    tiers::make_reachable(cold.path())?;
    for id in cluster.node_ids() {
        std::fs::remove_dir_all(cluster.node(id).data_dir().join("search"))?;
    }
    cluster.spawn_all()?;
    cluster.wait_all_ready(OFFLOAD_LIMIT).await?;
    // Both groups have this many texts.
    let texts = before
        .iter()
        .filter(|message| message.content().is_some())
        .count() as u64;
    for is_repaired in [false, true] {
        if is_repaired {
            std::fs::write(file, &content)?;
        }
        eventually(ARRIVE_LIMIT, async || {
            let request = v1::SearchRequest {
                query: "says".to_owned(),
                ..Default::default()
            };
            let mut chat = rpc::chat(&cluster.client_addresses()[0])?;
            let found = chat.search(rpc::as_user("al", request)).await?.into_inner();
            let has_all = found.total == 2 * texts;
            ensure!(
                found.total > texts && has_all == is_repaired && found.incomplete != is_repaired,
                "{found:?}"
            );
            Ok(())
        })
        .await?;
    }
    std::fs::remove_file(file)?;
    cluster.wait_problem(is_lost).await?;

    let request = proto::AbandonSegmentRequest {
        segment: name.to_owned(),
        dry_run: true,
    };
    let listed = admin.call(request).await?;
    ensure!(
        listed
            .ranges
            .iter()
            .all(|range| range.conversation_id == "victim")
    );
    let request = proto::AbandonSegmentRequest {
        segment: name.to_owned(),
        dry_run: false,
    };
    ensure!(listed.messages > 0 && admin.call(request).await? == listed);
    let after = timeline(&al, "victim").await?;
    let deleted = after
        .iter()
        .filter(|message| message.deletion().is_some())
        .count();
    ensure!(
        after.len() == before.len() && deleted as u64 == listed.messages,
        "{after:?}"
    );
    cluster.wait_no_problems().await?;
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

/// One node restores other data than the others, because the backup's files were replaced by hand.
#[tokio::test(flavor = "multi_thread")]
async fn scrub_names_the_replica_that_differs() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let source = Cluster::start(options).await?;
    let one = try_backup(&admin(&source)?, &address(&store), "one").await?;
    create_groups(&source).await?;
    try_backup(&admin(&source)?, &address(&store), "two").await?;
    drop(source);
    let id = one.cluster_id;
    let settings = format!("backup = \"{id}/one\"\n[store]\nscrub_interval = \"5s\"");
    let mut options = restored(&store, &cold, &settings);
    options.shards = 1;
    let mut cluster = Cluster::unstarted(options)?;
    cluster.arm(&[3], "restore.fetched")?;
    cluster.spawn_all()?;
    cluster.wait_exit(3, START_FAILURE_LIMIT).await?;
    cluster.disarm()?;
    for node in [1, 2] {
        cluster.wait_ready(node, START_FAILURE_LIMIT).await?;
    }
    let backups = store.path().join(id);
    std::fs::remove_dir_all(backups.join("one/slots"))?;
    for file in ["manifest.json", "slots"] {
        std::fs::rename(
            backups.join("two").join(file),
            backups.join("one").join(file),
        )?;
    }
    cluster.restart(3).await?;
    let differ = |problem: &proto::Problem| problem.kind() == proto::ProblemKind::ReplicasDiffer;
    let problem = cluster.wait_problem(differ).await?;
    ensure!(problem.node_ids == [3], "{problem:?}");
    Ok(())
}
