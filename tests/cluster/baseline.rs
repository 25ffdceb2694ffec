//! This build opens what each earlier release has stored: a data directory, cold segments, and a
//! backup with its log archive. Users then read what they read from that release.
//!
//! The files have the dates of the simulation. In real time their records would expire.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_client::{BackendClient, ClientError, Credentials, Range, text};
use carillon_proto::admin::{PassKind, UpdateClusterSettingsRequest};
use carillon_proto::json::from_value;
use carillon_proto::v1;
use carillon_tests::crowd::{Crowd, Screen, WATCHED_USERS};
use carillon_tests::harness::{
    Cluster, ClusterOptions, RESTART_LIMIT, copy_files, http, require_simulation,
};
use carillon_tests::{eventually, rpc};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::archive::{archived, archived_since, now_ms, restored, target_time};
use super::backup::{address, files_in, timeline, try_backup};
use super::standby::{has, promote_standby};
use super::tiers::{admin, api, cold_messages};

/// Names the directory into which `make baseline` writes the files.
const WRITE: &str = "CARILLON_WRITE_BASELINE";
const FILE: &str = "cluster.tar.gz";
/// The number of old messages. They fill several ranges of the cold tier.
const OLD_MESSAGES: u64 = 300;
/// Each simulation starts at the same time. After this time it is later than all baseline records.
const AGE: Duration = Duration::from_secs(3_600);
const STEP_LIMIT: Duration = Duration::from_secs(60);
const SEARCH: &str = "\n[search]\n";

/// What a release has stored, and what its users read.
struct Stored {
    data: TempDir,
    cold: TempDir,
    /// The backups and the log archive.
    backups: TempDir,
    /// `archived_ms`, and the `reads` with their answers.
    expected: Value,
}

impl Stored {
    fn empty() -> Result<Self> {
        Ok(Self {
            data: tempfile::tempdir()?,
            cold: tempfile::tempdir()?,
            backups: tempfile::tempdir()?,
            expected: Value::Null,
        })
    }

    fn directories(&self) -> [(&str, &Path); 3] {
        [
            ("data", self.data.path()),
            ("cold", self.cold.path()),
            ("backups", self.backups.path()),
        ]
    }

    fn pack(&self, to: &Path) -> Result<()> {
        let file = GzEncoder::new(File::create(to.join(FILE))?, Compression::best());
        let mut archive = tar::Builder::new(file);
        archive.mode(tar::HeaderMode::Deterministic);
        for (name, directory) in self.directories() {
            archive.append_dir_all(name, directory)?;
        }
        archive.into_inner()?.finish()?;
        let expected = serde_json::to_string(&self.expected)?;
        Ok(fs::write(to.join("cluster.json"), expected + "\n")?)
    }

    fn unpack(release: &Path) -> Result<Self> {
        let (mut stored, all) = (Self::empty()?, tempfile::tempdir()?);
        tar::Archive::new(GzDecoder::new(File::open(release.join(FILE))?)).unpack(all.path())?;
        for (name, directory) in stored.directories() {
            copy_files(&all.path().join(name), directory)?;
        }
        stored.expected = serde_json::from_slice(&fs::read(release.join("cluster.json"))?)?;
        Ok(stored)
    }

    /// The options of the one node that has the data directory.
    fn options(&self) -> ClusterOptions {
        let mut options = archived(&self.backups, &self.cold);
        options.extra_config += SEARCH;
        (options.nodes, options.replication_factor, options.shards) = (1, 1, 2);
        options
    }

    /// Starts a node on the data directory.
    async fn start(&self) -> Result<Cluster> {
        let mut cluster = Cluster::unstarted(self.options())?;
        copy_files(self.data.path(), cluster.node(1).data_dir())?;
        cluster.restart(1).await?;
        Ok(cluster)
    }

    /// The options of a new cluster. `settings` are those of `[restore]`.
    fn restored(&self, cold: &TempDir, settings: &str) -> ClusterOptions {
        let mut options = restored(&self.backups, cold, settings);
        options.extra_config += SEARCH;
        (options.nodes, options.replication_factor) = (1, 1);
        options
    }

    fn archived_ms(&self) -> Result<i64> {
        self.expected["archived_ms"].as_i64().context("no time")
    }

    /// Repeats the reads, and continues an old conversation.
    async fn check(&self, cluster: &Cluster) -> Result<()> {
        for read in self.expected["reads"].as_array().context("no reads")? {
            // A search waits for its index.
            eventually(STEP_LIMIT, async || {
                let answer = answer(cluster, read).await?;
                contains(&answer, &read["answer"]).with_context(|| format!("{}", read["method"]))
            })
            .await?;
        }
        let ann = api(cluster, "ann")?;
        let again = ann
            .send_with_id("team", "first", text("plan first"))
            .await?;
        ensure!(again.seq == 2, "a repeated send is stored twice");
        ann.delete_message("old", 5).await?;
        ann.send("team", text("after the upgrade")).await?;
        cluster.check_checksums(STEP_LIMIT).await
    }
}

/// The directories of the releases; none if the test cannot use them.
async fn releases() -> Result<Vec<PathBuf>> {
    if std::env::var_os(WRITE).is_some() || !require_simulation() {
        return Ok(Vec::new());
    }
    tokio::time::sleep(AGE).await;
    let mut all = Vec::new();
    for entry in fs::read_dir("baseline")? {
        all.extend(Some(entry?.path()).filter(|path| path.is_dir()));
    }
    ensure!(!all.is_empty(), "tests/baseline has no release");
    Ok(all)
}

/// Makes a call of the JSON API, and returns one field of its answer.
async fn answer(cluster: &Cluster, read: &Value) -> Result<Value> {
    let word = |name: &str| read[name].as_str().unwrap_or_default();
    let path = format!("/carillon.v1.Chat/{}", word("method"));
    let web = &cluster.node(1).addresses().web;
    let request = (word("user"), &read["request"]);
    let (code, body) = http::post_json(web, &path, request, STEP_LIMIT).await?;
    ensure!(code == 200, "{path}: {code} {body}");
    Ok(serde_json::from_str::<Value>(&body)?[word("field")].take())
}

/// Checks that an answer has all values of an old one. It may have new fields.
fn contains(new: &Value, old: &Value) -> Result<()> {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => old
            .iter()
            .try_for_each(|(key, old)| contains(&new[key], old).with_context(|| key.clone())),
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() => {
            let mut pairs = new.iter().zip(old);
            pairs.try_for_each(|(new, old)| contains(new, old))
        }
        _ if new == old => Ok(()),
        _ => bail!("the answer has {new}, and the release had {old}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_on_an_old_data_directory() -> Result<()> {
    if let Some(directory) = std::env::var_os(WRITE) {
        return write(Path::new(&directory)).await;
    }
    for release in releases().await? {
        let stored = Stored::unpack(&release)?;
        let cluster = stored.start().await?;
        stored.check(&cluster).await?;
        archived_since(&admin(&cluster)?, &stored.backups, now_ms()).await?;
        cluster.wait_no_problems().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_finds_old_messages_by_the_index_that_a_pass_has_filled() -> Result<()> {
    if releases().await?.is_empty() {
        return Ok(());
    }
    let stored = Stored::unpack(Path::new("baseline/0.4.0"))?;
    let cluster = stored.start().await?;
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let (admin, user_id) = (admin(&cluster)?, "ann".to_owned());
    let request = v1::EraseUserRequest { user_id };
    let early = backend.call(request.clone()).await.err();
    let reason = early.as_ref().and_then(ClientError::reason);
    ensure!(reason == Some("UPGRADE_NOT_FINALIZED"), "{early:?}");
    let scanned = super::erasure::erase(&admin, "ann", true).await?;

    ensure!(cluster.finalize_upgrade(1).await?, "nothing was finalized");
    eventually(STEP_LIMIT, async || {
        let passes = cluster.node_status(1).await?.passes;
        let mut indexing = passes
            .iter()
            .filter(|pass| pass.kind() == PassKind::IndexFootprints);
        ensure!(indexing.any(|pass| pass.finished_at_ms > 0), "{passes:?}");
        Ok(())
    })
    .await?;
    // The meta group records the end of the pass within this time.
    tokio::time::sleep(Duration::from_secs(12)).await;
    let indexed = super::erasure::erase(&admin, "ann", true).await?;
    ensure!(
        scanned.messages > 100 && indexed.messages == scanned.messages,
        "{scanned:?} {indexed:?}"
    );

    let erasure = backend.call(request).await?.erasure.context("no erasure")?;
    ensure!(erasure.state() == v1::ErasureState::Hidden, "{erasure:?}");
    for (conversation, seq) in ROOTS {
        let range = Range::after(seq - 1).limit(1);
        let page = api(&cluster, "ben")?
            .list_messages(conversation, range)
            .await?;
        ensure!(
            page.messages.iter().all(|of| of.content().is_none()),
            "{page:?}"
        );
    }
    Ok(())
}

/// Messages of Ann in the files of 0.4.0: a hot one, a cold one, and a direct one.
const ROOTS: [(&str, u64); 3] = [("team", 2), ("old", 150), ("direct:ann,ben", 3)];

#[tokio::test(flavor = "multi_thread")]
async fn users_reply_to_old_messages_once_version_2_is_finalized() -> Result<()> {
    if releases().await?.is_empty() {
        return Ok(());
    }
    let stored = Stored::unpack(Path::new("baseline/0.4.0"))?;
    let mut cluster = stored.start().await?;
    // These clients know only the first node, which also finalizes.
    let (ben, admin) = (api(&cluster, "ben")?, admin(&cluster)?);
    replicate(&mut cluster).await?;
    let has_threads = async || {
        let features = ben.call(v1::GetServerInfoRequest {}).await?.features;
        let has = |feature: &str| features.iter().any(|name| name == feature);
        assert_eq!(has("idempotency_keys"), has("threads"));
        anyhow::Ok(has("threads"))
    };
    let opening = v1::UpdateConversationRequest {
        conversation_id: "team".to_owned(),
        update: Some(rpc::open_replies()),
    };
    let of_posts = v1::SearchRequest {
        query: "early".to_owned(),
        posts: true,
        ..Default::default()
    };
    let mut repost = rpc::text("early");
    repost.attachments.push(v1::Attachment {
        fallback: "Repost".to_owned(),
        kind: Some(v1::attachment::Kind::Repost(v1::Repost {
            conversation_id: "posts:ann".to_owned(),
            seq: 1,
            original: None,
        })),
    });
    let repost = rpc::send_request("posts:ben", "early", repost);
    let link = json!({"text": "#", "styles": [{"length": 1, "group_id": "team"}]});
    let link = rpc::send_request("team", "link", from_value(link)?);
    let allowing = json!({"conversation_id": "team", "update": {"allow_preview": true}});
    let allowing: v1::UpdateConversationRequest = from_value(allowing)?;
    let preview: v1::GetConversationRequest =
        from_value(json!({"conversation_id": "team", "preview": true}))?;
    for early in [
        ben.call(link).await.err(),
        ben.call(preview).await.err(),
        api(&cluster, "ann")?.call(allowing).await.err(),
        ben.call(of_posts).await.err(),
        ben.call(repost).await.err(),
        ben.send("thread:2,team", text("early")).await.err(),
        ben.list_messages("thread:2,team", Range::after(0))
            .await
            .err(),
        api(&cluster, "ann")?.call(opening).await.err(),
    ] {
        let reason = early.as_ref().and_then(ClientError::reason);
        ensure!(reason == Some("UPGRADE_NOT_FINALIZED"), "{early:?}");
    }
    ensure!(!has_threads().await?, "version 1 announces threads");

    ensure!(cluster.finalize_upgrade(1).await?, "nothing was finalized");
    ensure!(has_threads().await?, "version 2 announces no threads");
    let cold = cold_messages(&admin).await?;
    ensure!(cold > 200, "only {cold} messages are cold");
    for (parent, root) in ROOTS {
        let thread = rpc::thread_id(parent, root);
        let seq = ben.send(thread.as_str(), text("a reply")).await?.seq;
        ensure!(seq == 1, "the first reply in {thread} has seq {seq}");
        ensure!(
            cold_messages(&admin).await? >= cold,
            "a root has left the cold tier"
        );
    }
    check_replies(&cluster).await?;

    // The node replays a log with batches of both versions.
    cluster.kill9(1).await?;
    cluster.restart(1).await?;
    check_replies(&cluster).await?;
    cluster.check_checksums(STEP_LIMIT).await
}

/// Version 1 neither resumes subscriptions nor shares the reads of presence.
#[tokio::test(flavor = "multi_thread")]
async fn watches_follow_presence_in_version_1_and_across_its_finalization() -> Result<()> {
    if releases().await?.is_empty() {
        return Ok(());
    }
    let stored = Stored::unpack(Path::new("baseline/0.4.0"))?;
    let mut cluster = stored.start().await?;
    replicate(&mut cluster).await?;
    let seed = carillon_tests::load::seed();
    println!("run again with CARILLON_TEST_SEED={seed}");
    let addresses = [2, 3].map(|node| cluster.node(node).addresses().client.clone());
    let users = Screen::ring("user", 2 * WATCHED_USERS);
    let watch = |screen: &Screen| Screen {
        user: format!("watcher-of-{}", screen.user),
        users: screen.users.clone(),
        conversations: Vec::new(),
    };
    let watchers = Crowd::arrive(&addresses, users.iter().map(watch).collect(), seed)?;
    let all_are = async |online: bool| {
        let is_expected = |presence: &v1::Presence| presence.online == online;
        watchers.wait_presences(STEP_LIMIT, is_expected).await
    };

    for is_finalized in [false, true] {
        let devices = Crowd::arrive(&addresses, users.clone(), seed)?;
        all_are(true).await.context("after the connect")?;
        if is_finalized {
            ensure!(cluster.finalize_upgrade(1).await?, "nothing was finalized");
        }
        cluster.kill9(1).await?;
        drop(devices);
        all_are(false).await.context("at new leaders")?;
        cluster.restart(1).await?;
    }
    Ok(())
}

/// Grows the cluster from one replica to three.
async fn replicate(cluster: &mut Cluster) -> Result<()> {
    cluster.join().await?;
    cluster.join().await?;
    let settings = UpdateClusterSettingsRequest {
        replication_factor: Some(3),
        ..Default::default()
    };
    cluster.update_cluster_settings(settings).await?;
    eventually(STEP_LIMIT, async || {
        let work = cluster.overview(1).await?.placement;
        let shards = cluster.wait_idle(Duration::ZERO).await?;
        let is_replicated = shards.iter().all(|shard| shard.replicas.len() == 3);
        ensure!(is_replicated && work.is_some_and(|work| work.converged));
        Ok(())
    })
    .await
}

/// Checks that Ann has one unread reply to each of [`ROOTS`].
async fn check_replies(cluster: &Cluster) -> Result<()> {
    let ann = api(cluster, "ann")?;
    eventually(STEP_LIMIT, async || {
        let rows = ann.list_conversations(0, "").await?.conversations;
        for (parent, root) in ROOTS {
            let thread = rpc::thread_id(parent, root);
            let row = rows.iter().find(|row| row.conversation_id == thread);
            let row = row.with_context(|| format!("Ann has no row of {thread}"))?;
            let unread = row.state.as_ref().map(|state| state.unread);
            let shown = row.root.as_ref().context("the row has no root")?;
            ensure!(unread == Some(1) && shown.content().is_some(), "{row:?}");
            let page = ann.list_messages(parent, Range::seqs([root])).await?;
            let counted = page.messages.first().and_then(rpc::reply_count);
            ensure!(counted == Some(1), "{page:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_starts_from_an_old_backup_and_its_log_archive() -> Result<()> {
    for release in releases().await? {
        let (stored, cold) = (Stored::unpack(&release)?, tempfile::tempdir()?);
        let options = stored.restored(&cold, &target_time(stored.archived_ms()?));
        stored.check(&Cluster::start(options).await?).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_and_standby_continue_from_dated_to_numbered_checkpoints() -> Result<()> {
    if releases().await?.is_empty() {
        return Ok(());
    }
    let stored = Stored::unpack(Path::new("baseline/0.4.0"))?;
    let source = stored.start().await?;
    let (ann, source_admin) = (api(&source, "ann")?, admin(&source)?);
    let is_numbered = |file: &PathBuf| file.iter().any(|part| part == "chain");
    let mut archived_ms = 0;
    for step in ["dated", "last dated", "numbered", "numbered again"] {
        if step == "last dated" {
            ensure!(source.finalize_upgrade(1).await?, "nothing was finalized");
        }
        ann.send("team", text(step)).await?;
        archived_ms = archived_since(&source_admin, &stored.backups, now_ms()).await?;
        let has_chain = files_in(stored.backups.path())?.iter().any(is_numbered);
        ensure!(
            step == "last dated" || has_chain == (step != "dated"),
            "{step}"
        );
    }
    let complete = timeline(&ann, "team").await?;
    drop(source);

    for settings in ["standby = true".to_owned(), target_time(archived_ms)] {
        let cold = tempfile::tempdir()?;
        let mut cluster = Cluster::unstarted(stored.restored(&cold, &settings))?;
        cluster.spawn_all()?;
        if settings.contains("standby") {
            has(&admin(&cluster)?, archived_ms).await?;
        }
        cluster.wait_all_ready(RESTART_LIMIT).await?;
        let read = timeline(&api(&cluster, "ann")?, "team").await?;
        ensure!(read == complete, "with {settings}: {read:#?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_follows_an_old_log_archive() -> Result<()> {
    for release in releases().await? {
        let (stored, cold) = (Stored::unpack(&release)?, tempfile::tempdir()?);
        let mut standby = Cluster::unstarted(stored.restored(&cold, "standby = true"))?;
        standby.spawn_all()?;
        has(&admin(&standby)?, stored.archived_ms()?).await?;
        standby.wait_all_ready(RESTART_LIMIT).await?;
        promote_standby(&standby).await?;
        stored.check(&standby).await?;
    }
    Ok(())
}

/// Makes a call whose request is given as JSON.
macro_rules! call {
    ($client:expr, $request:ident, $json:tt) => {{
        let request: v1::$request = from_value(json!($json))?;
        $client.call(request).await.context(stringify!($request))?
    }};
}

/// Runs a cluster of this build, and stores its files.
async fn write(to: &Path) -> Result<()> {
    let mut stored = Stored::empty()?;
    let mut cluster = Cluster::start(stored.options()).await?;
    let admin = admin(&cluster)?;
    archived_since(&admin, &stored.backups, 0).await?;
    write_before_the_backup(&cluster).await?;
    try_backup(&admin, &address(&stored.backups), "baseline").await?;
    // The store gets files, and the later changes are only in the Raft log.
    cluster.stop_gracefully(1).await?;
    cluster.restart(1).await?;
    write_after_the_backup(&cluster).await?;
    // The deliveries and the search index have no event.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let archived_ms = archived_since(&admin, &stored.backups, now_ms() - 10_000).await?;

    let mut reads = Vec::new();
    for (method, request, field) in [
        (
            "ListMessages",
            json!({"conversation_id": "old", "after_seq": 100, "page_size": 5}),
            "messages",
        ),
        (
            "ListMessages",
            json!({"conversation_id": "old", "after_seq": 200, "page_size": 5}),
            "messages",
        ),
        (
            "ListMessages",
            json!({"conversation_id": "team", "after_seq": 0}),
            "messages",
        ),
        (
            "ListMessages",
            json!({"conversation_id": "direct:ann,ben", "after_seq": 0}),
            "messages",
        ),
        ("ListConversations", json!({}), "conversations"),
        ("ListMembers", json!({"conversation_id": "team"}), "members"),
        ("ListContacts", json!({}), "contacts"),
        ("ListScheduledMessages", json!({}), "messages"),
        ("ListFeed", json!({}), "messages"),
        ("GetProfiles", json!({"user_ids": ["ann"]}), "profiles"),
        ("Search", json!({"query": "plan"}), "hits"),
        ("Sync", json!({"page_size": 20}), "entries"),
    ] {
        let mut read = json!({"user": "ben", "method": method, "request": request, "field": field});
        read["answer"] = answer(&cluster, &read).await?;
        let is_filled = read["answer"].as_array().is_some_and(|all| !all.is_empty());
        ensure!(is_filled, "{read} has no answer");
        reads.push(read);
    }
    stored.expected = json!({"archived_ms": archived_ms, "reads": reads});

    cluster.kill9(1).await?;
    copy_files(cluster.node(1).data_dir(), stored.data.path())?;
    // RocksDB's own log describes the machine.
    for file in files_in(stored.data.path())? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("LOG") {
            fs::remove_file(&file)?;
        }
    }
    stored.pack(to)
}

async fn write_before_the_backup(cluster: &Cluster) -> Result<()> {
    let (ann, ben) = (api(cluster, "ann")?, api(cluster, "ben")?);
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    ann.create_group(Some("team".into()), "Team", &["ben", "cem"])
        .await?;
    ann.send_with_id("team", "first", text("plan first"))
        .await?;
    call!(ann, UpdateProfileRequest, {"update": {"name": "Ann Lee"}});
    call!(ann, AddContactRequest, {"user_id": "ben", "message": "We met at the fair"});
    call!(ben, AddContactRequest, {"user_id": "ann"});
    call!(ben, FollowRequest, {"user_id": "ann"});
    ann.create_group(Some("old".into()), "Old", &["ben"])
        .await?;
    let old = (2..=OLD_MESSAGES).map(|seq| v1::ImportedMessage {
        sender_id: "ann".to_owned(),
        client_message_id: format!("old{seq}"),
        content: Some(text(format!("message {seq}"))),
        sent_at_ms: 1_600_000_000_000 + seq as i64,
        ..Default::default()
    });
    backend.import_messages("old", 2, old.collect()).await?;
    let admin = admin(cluster)?;
    eventually(STEP_LIMIT, async || {
        let cold = cold_messages(&admin).await?;
        ensure!(cold > 200, "only {cold} messages are offloaded");
        Ok(())
    })
    .await
}

async fn write_after_the_backup(cluster: &Cluster) -> Result<()> {
    let (ann, ben) = (api(cluster, "ann")?, api(cluster, "ben")?);
    let seq = ann.send("team", text("plan secnod")).await?.seq;
    ann.edit_message("team", seq, text("plan second")).await?;
    call!(ben, AddReactionRequest, {"conversation_id": "team", "seq": seq, "reaction": "+1"});
    call!(ann, PinMessageRequest, {"conversation_id": "team", "seq": seq});
    let seq = ann.send("team", text("wrong group")).await?.seq;
    ann.delete_message("team", seq).await?;
    ben.mark_read("team", 2).await?;
    cluster.split(1).await?;
    cluster.wait_split(3, STEP_LIMIT).await?;
    ann.send("direct:ann,ben", text("Friday?")).await?;
    ann.send("posts:ann", text("a post")).await?;
    call!(ben, ScheduleMessageRequest, {
        "conversation_id": "team", "client_message_id": "later", "content": {"text": "next month"},
        "send_at_ms": now_ms() + 30 * 86_400_000,
    });
    Ok(())
}
