//! Imports and exports with real nodes. The programs `carillon` and `carillon-node` must be beside
//! `carillon-import-export`: `make build` builds them.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod pages;
mod posts;
mod restrictions;
mod tenants;
mod threads;

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_client::proto::update_member_request::Change;
use carillon_client::{Api, BackendClient, Client, Credentials, Range, proto as v1};
use carillon_import_export::{Omission, visit_files};
use futures_util::TryStreamExt as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{lines, zipped};

const PROGRAM: &str = env!("CARGO_BIN_EXE_carillon-import-export");
/// Time limit for anything that must happen, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);

/// A development cluster of one node. It ends when it is dropped.
struct Cluster {
    process: Child,
    /// Stays open, because the process ends when its output is closed.
    output: BufReader<ChildStdout>,
    address: String,
    directory: TempDir,
}

impl Cluster {
    fn start() -> Result<Self> {
        Self::with_env(&[])
    }

    fn with_env(env: &[(&str, &str)]) -> Result<Self> {
        let directory = TempDir::new()?;
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let mut bases = std::iter::repeat_with(|| rand::random_range(10_000..19_000_u16));
        let base = bases.find(|base| [1, 101, 201, 301].iter().all(|add| is_free(base + add)));
        let base = base.context("no free ports")?;
        let mut process = Command::new(Path::new(PROGRAM).with_file_name("carillon"))
            .args(["dev", "-o", "json", "--nodes", "1", "--shards", "2"])
            .args(["--port-base", &base.to_string(), "--data"])
            .arg(directory.path().join("data"))
            .envs(env.iter().copied())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start carillon; run `make build` first")?;
        let mut cluster = Self {
            output: BufReader::new(process.stdout.take().context("no output")?),
            process,
            address: format!("127.0.0.1:{}", base + 1),
            directory,
        };
        let mut lines = (&mut cluster.output).lines().map_while(Result::ok);
        let ready = lines.find(|line| line.contains(r#""state":"ready""#));
        ready.context("the cluster did not start")?;
        Ok(cluster)
    }

    fn api(&self, user: &str) -> Result<Api> {
        let builder = Client::builder([&self.address]).user(user);
        Ok(builder.call_timeout(PATIENCE).api()?)
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> Result<PathBuf> {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(path.parent().context("no directory")?)?;
        std::fs::write(&path, content)?;
        Ok(path)
    }

    fn command(&self, arguments: &[&str], file: &Path) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(arguments).arg(file).args(["-o", "json"]);
        command.env("CARILLON_ENDPOINTS", &self.address);
        command
    }

    /// Runs a command that must succeed, and returns its report.
    fn run(&self, arguments: &[&str], file: &Path) -> Result<Value> {
        let output = self.command(arguments, file).output()?;
        assert!(output.status.success(), "{output:?}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs an import that must say that it has skipped something, and returns its report.
    fn import_incomplete(&self, format: &str, file: &Path) -> Result<Value> {
        let output = self.command(&["import", "--from", format], file).output()?;
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    fn import(&self, format: &str, file: &Path) -> Result<Value> {
        self.run(&["import", "--from", format], file)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // SIGTERM, so that the node has ended when its directory is deleted.
        let stop = format!("kill {}", self.process.id());
        let _ = Command::new("sh").args(["-c", &stop]).status();
        let _ = self.process.wait();
    }
}

fn left_out(report: &Value, what: Omission) -> u64 {
    report["left_out"][what.text()].as_u64().unwrap_or_default()
}

/// Returns the messages of users in a conversation.
async fn messages(api: &Api, id: &str) -> Result<Vec<v1::Message>> {
    let (mut next, mut all) = (Some(Range::after(0).limit(500)), Vec::new());
    while let Some(range) = next {
        let page = api.list_messages(id, range.clone()).await?;
        next = range.next(&page);
        all.extend(
            page.messages
                .into_iter()
                .filter(|message| message.content().is_some()),
        );
    }
    Ok(all)
}

async fn texts(api: &Api, id: &str) -> Result<Vec<String>> {
    let messages = messages(api, id).await?;
    let contents = messages.iter().filter_map(v1::Message::content);
    Ok(contents.map(|content| content.text.clone()).collect())
}

async fn download(api: &Api, url: &str) -> Result<Vec<u8>> {
    let pieces: Vec<_> = api.download(url).await?.try_collect().await?;
    Ok(pieces.concat())
}

fn urls(message: &v1::Message) -> Vec<String> {
    let (mut content, mut urls) = (message.content().cloned().unwrap_or_default(), Vec::new());
    visit_files(&mut content, &mut |mut file| urls.push(file.url().clone()));
    urls
}

fn group(id: &str, members: &[String]) -> Value {
    json!({"conversation": {"conversation_id": id, "kind": "group", "member_ids": members}})
}

fn said(id: &str, number: usize, content: Value) -> Value {
    json!({"message": {"conversation_id": id, "id": format!("m{number}"), "sender_id": "u0",
        "sent_at_ms": 1_600_000_000_000 + number as u64, "content": content}})
}

fn users(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("u{number}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_complete_and_exports_come_back_whole() -> Result<()> {
    let (first, second) = (Cluster::start()?, Cluster::start()?);
    killed_import_is_completed_with_its_members(&first).await?;
    import_continues_after_system_messages_and_rejected_messages(&first).await?;
    import_continues_when_the_owner_is_another_user(&first).await?;
    newer_mattermost_export_continues_after_an_edited_post(&first).await?;
    unread_conversations_are_marked(&first).await?;
    silenced_account_stays_silent_until_its_user_decides(&first).await?;
    merged_accounts_become_notes(&first).await?;
    pages::examples_keep_the_meaning(&first).await?;
    pages::unreadable_messages_change_the_exit_code(&first)?;
    files_beside_an_export_are_uploaded(&first).await?;
    export_comes_back_whole(&first, &second).await?;
    posts::posts_come_back_with_their_followers(&first, &second).await?;
    restrictions::export_widens_no_access(&first, &second).await?;
    threads::slack_threads_are_imported_once(&first).await?;
    threads::flat_conversation_stays_flat(&first).await?;
    threads::threads_come_back(&first, &second).await?;
    memory_is_flat(&second)
}

async fn killed_import_is_completed_with_its_members(cluster: &Cluster) -> Result<()> {
    const MEMBERS: usize = 20_000;
    let hello = said("crowd", 0, json!({"text": "hello"}));
    let file = cluster.file(
        "crowd.jsonl",
        lines(&[group("crowd", &users(MEMBERS)), hello]),
    )?;
    let owner = cluster.api("u0")?;
    let mut import = cluster.command(&["import", "--from", "jsonl"], &file);
    let mut import = import.stdout(Stdio::null()).spawn()?;
    let created = async { while owner.get_conversation("crowd").await.is_err() {} };
    tokio::time::timeout(PATIENCE, created).await?;
    import.kill()?;
    import.wait()?;
    let report = cluster.import("jsonl", &file)?;
    assert_eq!(report["left_out"], json!({}));
    assert_eq!(
        owner.get_conversation("crowd").await?.member_count as usize,
        MEMBERS
    );
    let last = cluster.api(&format!("u{}", MEMBERS - 1))?;
    assert_eq!(texts(&last, "crowd").await?, ["hello"]);

    // A repeated import does not undo what happened since.
    last.remove_members("crowd", &[&format!("u{}", MEMBERS - 1)])
        .await?;
    owner
        .delete_message("crowd", messages(&owner, "crowd").await?[0].seq)
        .await?;
    owner.send("crowd", v1::Content::plain("new")).await?;
    let report = cluster.import("jsonl", &file)?;
    assert_eq!(left_out(&report, Omission::MemberNotAdded), 1, "{report:#}");
    assert_eq!(
        owner.get_conversation("crowd").await?.member_count as usize,
        MEMBERS - 1
    );
    assert_eq!(texts(&owner, "crowd").await?, ["new"]);
    Ok(())
}

async fn import_continues_after_system_messages_and_rejected_messages(
    cluster: &Cluster,
) -> Result<()> {
    let mut file = vec![group("club", &users(2))];
    file.extend((0..8).map(|number| said("club", number, json!({"text": number.to_string()}))));
    // Only the cluster knows that a sticker needs a fallback.
    file[3]["message"]["content"] = json!({"attachments": [{"sticker": {"sticker_id": "s"}}]});
    for (reply, target) in [(5, "m1"), (6, "m4"), (7, "m2")] {
        file[reply + 1]["message"]["reply_to"] = target.into();
    }
    let report =
        cluster.import_incomplete("jsonl", &cluster.file("club.jsonl", lines(&file[..5]))?)?;
    assert_eq!(
        left_out(&report, Omission::RejectedMessage),
        1,
        "{report:#}"
    );
    let owner = cluster.api("u0")?;
    owner.add_members("club", &["guest"]).await?;
    let whole = cluster.file("club.jsonl", lines(&file))?;
    for _ in 0..2 {
        let report = cluster.import_incomplete("jsonl", &whole)?;
        assert_eq!(left_out(&report, Omission::Gap), 1, "{report:#}");
        assert_eq!(
            texts(&owner, "club").await?,
            ["0", "1", "3", "4", "5", "6", "7"]
        );
    }
    let all = messages(&owner, "club").await?;
    let replies = all[4..].iter().filter_map(v1::Message::content);
    let replies: Vec<u64> = replies.map(|content| content.reply_to_seq).collect();
    assert_eq!(replies, [all[1].seq, all[3].seq, 0]);
    Ok(())
}

async fn import_continues_when_the_owner_is_another_user(cluster: &Cluster) -> Result<()> {
    let file = |id: &str, members: &[&str], count: usize| {
        let members: Vec<String> = members.iter().map(|&user| user.to_owned()).collect();
        let mut file = vec![group(id, &members)];
        file.extend((0..count).map(|number| said(id, number, json!({"text": number.to_string()}))));
        cluster.file("owners.jsonl", lines(&file))
    };
    cluster.import("jsonl", &file("choir", &["u0", "u1"], 1)?)?;
    cluster.api("u0")?.remove_members("choir", &["u0"]).await?;
    cluster.import("jsonl", &file("choir", &["u0", "u1"], 2)?)?;
    cluster.import("jsonl", &file("choir", &["u2", "u1"], 3)?)?;
    let member = cluster.api("u1")?;
    assert_eq!(texts(&member, "choir").await?, ["0", "1", "2"]);
    assert_eq!(member.get_conversation("choir").await?.member_count, 2);

    member.create_group(Some("trap".into()), "", &[]).await?;
    let file = file("trap", &["u0", "u1"], 1)?;
    let output = cluster
        .command(&["import", "--from", "jsonl"], &file)
        .output()?;
    assert!(!output.status.success(), "{output:?}");
    assert_eq!(texts(&member, "trap").await?, [""; 0]);
    Ok(())
}

async fn newer_mattermost_export_continues_after_an_edited_post(cluster: &Cluster) -> Result<()> {
    let post = |at_ms: u32, text: &str| {
        json!({"type": "post", "post": {"team": "t", "channel": "c", "user": "ida",
            "create_at": at_ms, "message": text}})
    };
    let newer = [post(1, "edited"), post(2, "new")];
    for (posts, new) in [
        (&[post(1, "typo")][..], 1),
        (&newer[..], 1),
        (&newer[..], 0),
    ] {
        let report = cluster.import("mattermost", &cluster.file("import.jsonl", lines(posts))?)?;
        assert_eq!(
            report["conversations"][0]["new_messages"], new,
            "{report:#}"
        );
    }
    assert_eq!(texts(&cluster.api("ida")?, "t.c").await?, ["typo", "new"]);
    Ok(())
}

async fn is_marked_unread(api: &Api, id: &str) -> Result<bool> {
    let request = v1::UpdateConversationStateRequest {
        conversation_id: id.to_owned(),
        ..Default::default()
    };
    let state = api.call(request).await?.state.context("no state")?;
    Ok(state.marked_unread)
}

async fn unread_conversations_are_marked(cluster: &Cluster) -> Result<()> {
    let members = [
        ("writer", 10, false),
        ("reader", 20, false),
        ("late", 19, true),
        ("absent", 0, true),
    ];
    let mut file = Vec::new();
    for (user, at_ms, _) in members {
        let channels = json!([{"name": "unread", "last_viewed_at": at_ms}]);
        file.push(json!({"type": "user", "user": {"username": user,
            "teams": [{"name": "t", "channels": channels}]}}));
    }
    for (user, at_ms) in [("writer", 20), ("late", 10)] {
        file.push(
            json!({"type": "post", "post": {"team": "t", "channel": "unread",
            "user": user, "create_at": at_ms, "message": "hi"}}),
        );
    }
    let report = cluster.import("mattermost", &cluster.file("import.jsonl", lines(&file))?)?;
    assert_eq!(left_out(&report, Omission::ReadPosition), 2, "{report:#}");
    for (user, _, expected) in members {
        let is_marked = is_marked_unread(&cluster.api(user)?, "t.unread").await?;
        assert_eq!(is_marked, expected, "{user}");
    }
    Ok(())
}

async fn silenced_account_stays_silent_until_its_user_decides(cluster: &Cluster) -> Result<()> {
    let file = [
        json!({"type": "user", "user": {"username": "hermit",
            "notify_props": {"mobile": "none", "desktop": "none"}}}),
        json!({"type": "post", "post": {"team": "t", "channel": "cave", "user": "hermit",
            "create_at": 1, "message": "hi"}}),
    ];
    let file = cluster.file("import.jsonl", lines(&file))?;
    let api = cluster.api("hermit")?;
    for expected in [Some(v1::NotificationLevel::None), None] {
        cluster.import("mattermost", &file)?;
        let known = api.call(v1::GetSettingsRequest {}).await?.settings;
        let setting = known.context("no settings")?.notifications;
        assert_eq!(setting.map(|setting| setting.level()), expected);
        let update = Some(v1::UserSettings {
            notifications: Some(v1::NotificationSetting::default()),
            ..Default::default()
        });
        api.call(v1::UpdateSettingsRequest { update }).await?;
    }
    Ok(())
}

async fn merged_accounts_become_notes(cluster: &Cluster) -> Result<()> {
    let day = json!([{"type": "message", "user": "W1", "text": "work", "ts": "1.000001"},
        {"type": "message", "user": "W2", "text": "home", "ts": "2.000001"}]);
    let lists = json!([{"id": "D1", "members": ["W1", "W2"]}]);
    let files = [
        ("dms.json", lists.to_string()),
        ("D1/1970-01-01.json", day.to_string()),
    ];
    let file = cluster.file("slack.zip", zipped(&files))?;
    let users = cluster.file("users.csv", "\u{feff}W1,kim\r\nW2,kim\r\n")?;
    let users = users.to_str().context("a path")?;
    for _ in 0..2 {
        cluster.run(&["import", "--from", "slack", "--users", users], &file)?;
        assert_eq!(
            texts(&cluster.api("kim")?, "direct:kim,kim").await?,
            ["work", "home"]
        );
    }
    Ok(())
}

async fn files_beside_an_export_are_uploaded(cluster: &Cluster) -> Result<()> {
    cluster.file("telegram/photos/1.jpg", "a photo")?;
    let secret = cluster.file("telegram/secret", "a secret")?;
    std::os::unix::fs::symlink(&secret, secret.with_file_name("photos/2.jpg"))?;
    let paths = ["photos/1.jpg", "photos/2.jpg", "secret", "photos/../secret"];
    let photos = (1..).zip(paths).map(|(id, path)| {
        json!({"id": id, "type": "message", "date_unixtime": id, "from": "語".repeat(200),
            "from_id": "user1", "photo": path})
    });
    let chat = json!({"id": 5, "type": "private_group", "name": "ü".repeat(200),
        "messages": photos.collect::<Value>()});
    let file = cluster.file("telegram/result.json", chat.to_string())?;
    let report = cluster.import("telegram", &file)?;
    assert_eq!(
        left_out(&report, Omission::FileNotExported),
        3,
        "{report:#}"
    );
    let report = cluster.import("telegram", &file)?;
    assert_eq!(left_out(&report, Omission::FileMissing), 3, "{report:#}");
    let api = cluster.api("user1")?;
    let urls: Vec<String> = messages(&api, "chat5")
        .await?
        .iter()
        .flat_map(urls)
        .collect();
    assert_eq!(download(&api, &urls[0]).await?, b"a photo");
    assert_eq!(urls[1..], paths[1..]);

    cluster.file("telegram/stickers/1.webp", "RIFF....WEBP")?;
    cluster.file("telegram/video_files/1.mp4", "a video")?;
    cluster.file("telegram/video_files/1.mp4_thumb.jpg", "small")?;
    let chat = json!({"id": 6, "type": "private_group", "messages": [
        {"id": 1, "date_unixtime": 1, "from_id": "user1", "file": "stickers/1.webp",
            "media_type": "sticker"},
        {"id": 2, "date_unixtime": 2, "from_id": "user1", "file": "video_files/1.mp4",
            "mime_type": "video/mp4"}]});
    let file = cluster.file("telegram/result.json", chat.to_string())?;
    cluster.import("telegram", &file)?;
    let imported = messages(&api, "chat6").await?;
    let urls = self::urls(&imported[0]);
    assert_eq!(download(&api, &urls[0]).await?, b"RIFF....WEBP");
    let video = &carillon_proto::json::to_value(&imported[1])["content"]["attachments"][0]["video"];
    assert_eq!(video["media"]["thumbnail"], "c21hbGw=");

    cluster.file("mattermost/data/1/a.txt", "a file")?;
    let post = json!({"type": "post", "post": {"team": "t", "channel": "files", "user": "user1",
        "create_at": 1, "attachments": [{"path": "1/a.txt"}, {"path": "1/missing.txt"}]}});
    let file = cluster.file("mattermost/import.jsonl", lines(&[post]))?;
    let report = cluster.import("mattermost", &file)?;
    assert_eq!(left_out(&report, Omission::FileNotExported), 1);
    let urls = self::urls(&messages(&api, "t.files").await?[0]);
    assert_eq!(download(&api, &urls[0]).await?, b"a file");
    Ok(())
}

/// Returns all that a user sees of some conversations, with the bytes of files in place of their
/// addresses, and without what differs between clusters.
async fn snapshot(api: &Api, ids: &[&str]) -> Result<Vec<String>> {
    let file = async |url: &str| {
        if url.starts_with("media:") {
            anyhow::Ok(xxhash_rust::xxh3::xxh3_64(&download(api, url).await?).to_string())
        } else {
            Ok(url.to_owned())
        }
    };
    let mut seen = Vec::new();
    for id in ids {
        let mut conversation = api.get_conversation(*id).await?;
        (conversation.created_at_ms, conversation.last_seq) = (0, 0);
        conversation.avatar_url = file(&conversation.avatar_url).await?;
        seen.push(format!("{conversation:?}"));
        let request = v1::ListMembersRequest {
            conversation_id: (*id).to_owned(),
            ..Default::default()
        };
        for member in api.call(request).await?.members {
            let mut profile = api.get_profiles(&[&member.user_id]).await?.remove(0);
            (profile.changed_at_ms, profile.avatar_url) = (0, file(&profile.avatar_url).await?);
            seen.push(format!(
                "{:?} {} {profile:?}",
                member.role(),
                member.muted_until_ms > 0
            ));
        }
        let messages = messages(api, id).await?;
        for message in &messages {
            let mut content = message.content().cloned().context("no content")?;
            let answered = std::mem::take(&mut content.reply_to_seq);
            let answered = messages.iter().position(|other| other.seq == answered);
            let mut content = format!("{content:?}");
            for url in urls(message) {
                content = content.replace(&url, &file(&url).await?);
            }
            let is_pinned = message.annotations.as_ref().is_some_and(|all| all.pinned);
            let (sender, at, reactions) =
                (&message.sender_id, message.sent_at_ms, message.reactions());
            let (edited, expires) = (message.edited_at_ms, message.expires_at_ms);
            let request = v1::ListEditsRequest {
                conversation_id: (*id).to_owned(),
                seq: message.seq,
            };
            let edits = api.call(request).await?.edits;
            seen.push(format!(
                "{sender} {at} {answered:?} {content} {is_pinned} {reactions:?} {edited} {edits:?} {expires}"
            ));
        }
    }
    Ok(seen)
}

async fn export_comes_back_whole(source: &Cluster, target: &Cluster) -> Result<()> {
    let (ida, jon, kai) = (source.api("ida")?, source.api("jon")?, source.api("kai")?);
    let upload = async |size_bytes: usize| {
        let bytes: Vec<u8> = std::iter::repeat_with(rand::random)
            .take(size_bytes)
            .collect();
        let bytes = std::io::Cursor::new(bytes);
        anyhow::Ok(
            ida.upload("a.png", "image/png", size_bytes as u64, bytes)
                .await?
                .url,
        )
    };
    let profile = json!({"name": "Ida", "avatar_url": upload(10).await?, "attributes": {"a": "b"}});
    let user = carillon_proto::json::from_value(json!({"user_id": "ida", "update": profile}))?;
    let backend = BackendClient::new(
        std::slice::from_ref(&source.address),
        Credentials::default(),
    )?;
    backend.update_users(vec![user]).await?;
    jon.create_group(Some("band".into()), "Band", &["ida", "kai"])
        .await?;
    let logo = jon.upload("b.png", "image/png", 4, &b"logo"[..]).await?;
    let settings = json!({"avatar_url": logo.url, "announcement": "Friday!",
        "attributes": {"c": "d"}, "join_rule": "JOIN_RULE_ON_REQUEST", "retention_days": 900});
    let request = v1::UpdateConversationRequest {
        conversation_id: "band".to_owned(),
        update: Some(carillon_proto::json::from_value(settings)?),
    };
    jon.call(request).await?;
    let update_member = |member: &str, change| v1::UpdateMemberRequest {
        conversation_id: "band".to_owned(),
        member_id: member.to_owned(),
        change: Some(change),
    };
    jon.call(update_member(
        "ida",
        Change::Role(v1::MemberRole::Admin.into()),
    ))
    .await?;
    ida.create_conversation(
        v1::ConversationKind::Channel,
        Some("news".into()),
        "",
        &["jon"],
    )
    .await?;
    ida.create_conversation(
        v1::ConversationKind::Room,
        Some("stage".into()),
        "Stage",
        &[],
    )
    .await?;
    ida.create_conversation(
        v1::ConversationKind::SupportTeam,
        Some("desk".into()),
        "Desk",
        &["jon"],
    )
    .await?;
    let image = json!({"image": {"media": {"url": upload(500_000).await?, "size_bytes": 500_000}}});
    let forwarded = json!({"fallback": "f", "forwarded": {"messages": [{"sender_id": "kai",
        "content": {"attachments": [{"file": {"media": {"url": upload(30).await?}}}]}}]}});
    let content = json!({"text": "look", "attachments": [image, forwarded],
        "attributes": {"key": upload(40).await?}});
    let content: v1::Content = carillon_proto::json::from_value(content)?;
    let ids = ["band", "news", "stage", "desk", "direct:ida,jon"];
    for id in ids {
        let seq = ida.send(id, content.clone()).await?.seq;
        jon.add_reaction(id, seq, "👍").await?;
        ida.pin_message(id, seq).await?;
        let reply = v1::Content {
            reply_to_seq: seq,
            ..v1::Content::plain("yes")
        };
        ida.send(id, reply).await?;
    }
    // The largest message that a cluster accepts.
    let seq = kai
        .send("band", v1::Content::plain("x".repeat(65_532)))
        .await?
        .seq;
    kai.add_reaction("band", seq, "🎸").await?;
    let request = json!({"conversation_id": "band", "client_message_id": "brief",
        "content": {"text": "typo"}, "expiry": {"after_seconds": 86_400}});
    let request: v1::SendMessageRequest = carillon_proto::json::from_value(request)?;
    let seq = kai.call(request).await?.seq;
    kai.edit_message("band", seq, v1::Content::plain("edited"))
        .await?;
    jon.call(update_member("kai", Change::MuteSeconds(3_600)))
        .await?;

    // The export must see that Ida has not read the messages of Kai.
    let unread = v1::UpdateConversationStateRequest {
        conversation_id: "band".to_owned(),
        ..Default::default()
    };
    let delivered = async {
        while ida
            .call(unread.clone())
            .await?
            .state
            .unwrap_or_default()
            .unread
            == 0
        {}
        anyhow::Ok(())
    };
    tokio::time::timeout(PATIENCE, delivered).await??;
    let file = source.file("export.jsonl", "")?;
    let report = source.run(
        &[&["export", "--as", "ida"], &ids[..], &["--to"]].concat(),
        &file,
    )?;
    assert_eq!(
        (&report["messages"], &report["files"]),
        (&12.into(), &5.into())
    );
    let expected = snapshot(&ida, &ids).await?;
    for _ in 0..2 {
        assert_eq!(target.import("jsonl", &file)?["left_out"], json!({}));
        let actual = snapshot(&target.api("ida")?, &ids).await?;
        assert_eq!(actual.len(), expected.len());
        actual
            .iter()
            .zip(&expected)
            .for_each(|(actual, expected)| assert_eq!(actual, expected));
    }

    assert!(is_marked_unread(&target.api("ida")?, "band").await?);
    assert!(!is_marked_unread(&target.api("ida")?, "news").await?);

    // Without its files, a message still arrives.
    source.run(
        &["export", "--as", "ida", "--without-files", "band", "--to"],
        &file,
    )?;
    std::fs::write(
        &file,
        std::fs::read_to_string(&file)?.replace("\"band\"", "\"copy\""),
    )?;
    let report = target.import("jsonl", &file)?;
    assert_eq!(
        left_out(&report, Omission::FileNotExported),
        4,
        "{report:#}"
    );
    assert_eq!(
        texts(&target.api("ida")?, "copy").await?[..2],
        ["look", "yes"]
    );
    Ok(())
}

/// Runs a command, and returns the largest size of its memory, in KiB.
fn peak_kib(mut command: Command) -> Result<u64> {
    let mut process = command.stdout(Stdio::null()).spawn()?;
    let mut peak_kib = 0;
    while process.try_wait()?.is_none() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.id()))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|peak| peak.trim_end_matches("kB").trim().parse().ok());
        peak_kib = peak.unwrap_or(peak_kib);
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(process.wait()?.success());
    Ok(peak_kib)
}

fn memory_is_flat(cluster: &Cluster) -> Result<()> {
    const TEXT_BYTES: usize = 32 << 10;
    const GROWTH_KIB_MAX: u64 = 16 << 10;
    let peaks = |id: &str, count: usize| {
        let content = json!({"text": ".".repeat(TEXT_BYTES)});
        let all: Vec<Value> = (0..count)
            .map(|number| said(id, number, content.clone()))
            .collect();
        let file = cluster.file("long.jsonl", lines(&all))?;
        let import = peak_kib(cluster.command(&["import", "--from", "jsonl"], &file))?;
        let export = peak_kib(cluster.command(&["export", "--as", "u0", id, "--to"], &file))?;
        anyhow::Ok([import, export])
    };
    // 4 MiB and 40 MiB.
    let (short, long) = (peaks("short", 128)?, peaks("long", 1_280)?);
    let is_flat = |(short, long): (&u64, u64)| long < short + GROWTH_KIB_MAX;
    assert!(
        short.iter().zip(long).all(is_flat),
        "{short:?} KiB, {long:?} KiB"
    );
    Ok(())
}
