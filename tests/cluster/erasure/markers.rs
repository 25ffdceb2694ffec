//! Cy puts a marker into everything that a user can write. The checks search the answers of calls
//! and the files of the nodes for it, before and after the erasure.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use carillon_client::admin_proto::FlushShardRequest;
use carillon_client::{AdminClient, BackendClient, Client, Credentials, text};
use carillon_proto::json::{CONTRACT, from_value};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use carillon_tests::push::{APP_ID, DeviceKeys, FakeProviders, Provider};
use serde_json::{Value, json};

use crate::backup::files_in;
use crate::tiers::api;
use crate::webhooks::POISON;

/// No part of it occurs in other data, so LZ4 keeps its first occurrence in a block.
pub const MARKER: &str = "qzxjvkwqpzjxvqkz";
/// The marker for a field that takes only hexadecimal digits.
const HEX_MARKER: &str = "c7e1f09b5d3a86e24b19d0f7a3c5e8b2";
const DIRECT: &str = "direct:bo,cy";
/// The message that Cy edits in [`DIRECT`] has at most this seq.
const EDITED_SEQ_MAX: u64 = 4;
const SUPPORT: &str = "support:desk,cy";
/// Time limit of a step that waits for a delivery or for the search index.
const STEP_LIMIT: Duration = Duration::from_secs(20);

/// The fields with text that get no marker, by the end of their names.
const UNMARKED: &[&str] = &[
    // They are IDs, which stay, or refer to something.
    ".agent_id",
    ".client_message_id",
    ".conversation_id",
    ".conversation_ids",
    ".device_id",
    ".group_id",
    ".history_generation",
    ".invite_code",
    ".member_id",
    ".member_ids",
    ".mentioned_user_ids",
    ".page_token",
    ".request_id",
    ".sender_id",
    ".support_team_ids",
    ".team_id",
    ".user_id",
    ".user_ids",
    // They select something, and are not stored.
    ".changed_after",
    ".known_digests",
    ".query",
    ".zone",
    ".AttributeFilter.equals",
    ".AttributeFilter.name",
    ".AttributeFilter.prefix",
    ".AttributeFilter.words",
    ".AttributeRange.gt",
    ".AttributeRange.gte",
    ".AttributeRange.lt",
    ".AttributeRange.lte",
    ".DeleteReactionRequest.reaction",
    ".GetMediaUrlsRequest.urls",
    ".ListReactionsRequest.reaction",
    ".SearchRequest.order_attribute",
    // They are ephemeral.
    ".EphemeralEvent.stop_client_message_id",
    ".PartialMessage.status",
    ".PartialMessage.text",
    // They have one of a few values.
    ".time_zone",
    ".CreateUploadRequest.mime_type",
    // It must be a point of a curve. It is in one record with `auth_secret`.
    ".SetPushTargetRequest.public_key",
];

/// The full names of the fields that have got the marker.
#[derive(Default)]
struct Marked(BTreeSet<String>);

impl Marked {
    fn add(&mut self, message: &str, value: &Value) -> Result<()> {
        let message = CONTRACT.get_message_by_name(message);
        let message = message.context("the contract has no such message")?;
        for (name, value) in value.as_object().into_iter().flatten() {
            let field = message.get_field_by_name(name);
            let field = field.with_context(|| format!("{} has no {name}", message.name()))?;
            let kind = field.kind();
            if let Some(part) = kind.as_message().filter(|_| !field.is_map()) {
                let items = value
                    .as_array()
                    .map_or(std::slice::from_ref(value), Vec::as_slice);
                for item in items {
                    self.add(part.full_name(), item)?;
                }
            } else if has_marker(&value.to_string())
                || [marked_bytes(), marked_secret()].contains(value)
            {
                self.0.insert(field.full_name().to_owned());
            }
        }
        Ok(())
    }

    /// Fails if a request of `Chat` has a field with text that has not got the marker.
    fn check_complete(&self) -> Result<()> {
        let chat = CONTRACT.get_service_by_name(carillon_proto::methods::CHAT);
        let chat = chat.context("the contract has no such service")?;
        let mut waiting: Vec<_> = chat.methods().map(|method| method.input()).collect();
        let (mut seen, mut missing) = (BTreeSet::new(), Vec::new());
        while let Some(message) = waiting.pop() {
            if !seen.insert(message.full_name().to_owned()) {
                continue;
            }
            for field in message.fields() {
                let (kind, name) = (field.kind(), field.full_name());
                if field.is_map() || ["string", "bytes"].contains(&format!("{kind:?}").as_str()) {
                    let is_exempt = UNMARKED.iter().any(|end| name.ends_with(end));
                    if !is_exempt && !self.0.contains(name) {
                        missing.push(name.to_owned());
                    }
                } else if name != "carillon.v1.Repost.original" {
                    // Nodes drop that field of a request.
                    waiting.extend(kind.as_message().cloned());
                }
            }
        }
        ensure!(missing.is_empty(), "put the marker into {missing:?}");
        Ok(())
    }
}

/// 32 bytes with the marker, as JSON has them.
fn marked_bytes() -> Value {
    STANDARD.encode(MARKER.repeat(2)).into()
}

/// The 16 bytes of the marker, as JSON has them.
fn marked_secret() -> Value {
    STANDARD.encode(MARKER).into()
}

fn has_marker(text: &str) -> bool {
    text.contains(MARKER) || text.contains(HEX_MARKER)
}

/// The marker, with a word for searches. The audit log may keep their queries.
fn said() -> String {
    format!("secret {MARKER}")
}

fn link() -> String {
    format!("https://example.com/{MARKER}")
}

fn content() -> Value {
    let (said, link, bytes) = (said(), link(), marked_bytes());
    let media = json!({
        "url": link, "name": said, "mime_type": format!("image/{MARKER}"), "size_bytes": 1,
        "sha256": bytes, "thumbnail": bytes,
    });
    let forwarded = json!({"sender_id": "bo", "sent_at_ms": 1, "content": {"text": said}});
    json!({
        "text": said,
        "styles": [{"length": 1, "link_url": link}, {"start": 2, "length": 1, "code_language": MARKER}],
        "attributes": {MARKER: said},
        "attachments": [
            {"fallback": said, "file": {"media": media}},
            {"fallback": said, "image": {"media": {"url": link}, "preview_url": link}},
            {"fallback": said, "link": {"url": link, "title": said, "description": said, "site_name": said}},
            {"fallback": said, "encrypted": {"scheme": MARKER, "data": bytes}},
            {"fallback": said, "custom": {"type": MARKER, "data": bytes}},
            {"fallback": said, "sticker": {"pack_id": MARKER, "sticker_id": MARKER, "url": link}},
            {"fallback": said, "location": {"latitude": 1.0, "longitude": 1.0, "name": said, "address": said}},
            {"fallback": said, "contact": {"user_id": "bo", "name": said}},
            {"fallback": said, "forwarded": {"title": said, "messages": [forwarded]}},
        ],
    })
}

/// Makes a call whose request is given as JSON. With `$marked`, also records its marked fields.
macro_rules! call {
    ($client:expr, $request:ident, $json:tt $(, $marked:ident)?) => {{
        let value = json!($json);
        $($marked.add(concat!("carillon.v1.", stringify!($request)), &value)?;)?
        let request: v1::$request = from_value(value)?;
        $client.call(request).await.context(stringify!($request))?
    }};
}

pub(super) async fn write_everything(cluster: &Cluster, providers: &FakeProviders) -> Result<()> {
    let mut marked = Marked::default();
    write_messages(cluster, &mut marked).await?;
    write_groups(cluster, &mut marked).await?;
    write_own_records(cluster, &mut marked).await?;
    write_push_targets(cluster, providers, &mut marked).await?;
    marked.check_complete()
}

async fn write_messages(cluster: &Cluster, marked: &mut Marked) -> Result<()> {
    let (bo, cy, said) = (api(cluster, "bo")?, api(cluster, "cy")?, said());
    call!(cy, AddContactRequest, {"user_id": "bo", "message": said}, marked);
    let of_bo = bo.send(DIRECT, text("hello")).await?.seq;
    let sent = call!(cy, SendMessageRequest, {
        "conversation_id": DIRECT, "client_message_id": "m1", "content": content(),
    }, marked);
    cy.edit_message(DIRECT, sent.seq, text(said.clone()))
        .await?;
    call!(cy, AddReactionRequest, {"conversation_id": DIRECT, "seq": of_bo, "reaction": MARKER}, marked);
    let file = cy.upload(
        "face.png",
        "image/png",
        MARKER.len() as u64,
        MARKER.as_bytes(),
    );
    let url = file.await?.url;
    call!(cy, SendMessageRequest, {
        "conversation_id": DIRECT, "client_message_id": "m2",
        "content": {"attachments": [{"file": {"media": {"url": url, "name": said}}}]},
    });
    call!(cy, CreateReportRequest, {
        "request_id": "r1", "conversation_id": DIRECT, "user_id": "bo", "seqs": [of_bo],
        "reason": "REPORT_REASON_SPAM", "comment": said,
        "unverified_texts": [{"seq": of_bo, "text": said}],
    }, marked);
    let tomorrow_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64 + 86_400_000;
    call!(cy, ScheduleMessageRequest, {
        "conversation_id": DIRECT, "client_message_id": "m3", "content": {"text": said},
        "send_at_ms": tomorrow_ms,
    });
    call!(cy, UpdateProfileRequest, {"update": {
        "name": said, "avatar_url": link(), "status": {"text": said}, "attributes": {MARKER: said},
    }}, marked);
    call!(cy, UpdateSettingsRequest, {"update": {"searchable": true}});
    // The report copies the message, its edit and the profile.
    call!(bo, CreateReportRequest, {
        "request_id": "r2", "conversation_id": DIRECT, "user_id": "cy", "seqs": [sent.seq],
        "reason": "REPORT_REASON_SPAM",
    });
    Ok(())
}

async fn write_groups(cluster: &Cluster, marked: &mut Marked) -> Result<()> {
    let (bo, cy, said) = (api(cluster, "bo")?, api(cluster, "cy")?, said());
    call!(cy, CreateConversationRequest, {
        "conversation_id": "of-cy", "name": said, "member_ids": ["bo"], "request_id": "r",
        "update": {"announcement": said, "join_rule": "JOIN_RULE_PUBLIC"},
    }, marked);
    bo.create_group(Some("of-bo".into()), "Of Bo", &["cy"])
        .await?;
    call!(bo, UpdateMemberRequest, {
        "conversation_id": "of-bo", "member_id": "cy", "role": "MEMBER_ROLE_ADMIN",
    });
    call!(cy, UpdateConversationRequest, {"conversation_id": "of-bo", "update": {
        "name": said, "avatar_url": link(), "announcement": said, "attributes": {MARKER: said},
    }}, marked);
    let pinned = cy.send("of-bo", text(said.clone())).await?.seq;
    // The backend rejects its event, which becomes a dead letter.
    cy.send("of-bo", text(format!("{POISON} {said}"))).await?;
    call!(bo, PinMessageRequest, {"conversation_id": "of-bo", "seq": pinned});
    call!(bo, CreateConversationRequest, {
        "conversation_id": "club", "name": "Club", "request_id": "r",
        "update": {"join_rule": "JOIN_RULE_ON_REQUEST"},
    });
    call!(cy, JoinConversationRequest, {"conversation_id": "club", "message": said}, marked);
    call!(bo, CreateConversationRequest, {
        "conversation_id": "desk", "name": "Desk", "request_id": "r",
        "kind": "CONVERSATION_KIND_SUPPORT_TEAM",
    });
    call!(bo, FollowRequest, {"user_id": "cy"});
    let post = cy.send("posts:cy", text(said.clone())).await?.seq;
    // These reports are not about Cy. They copy Cy's texts of a group, and the original of a repost.
    for group in ["of-cy", "of-bo"] {
        call!(bo, CreateReportRequest, {
            "request_id": group, "conversation_id": group, "reason": "REPORT_REASON_SPAM",
        });
    }
    let repost = call!(bo, SendMessageRequest, {
        "conversation_id": "posts:bo", "client_message_id": "p",
        "content": {"attachments": [{"fallback": "Repost", "repost": {"conversation_id": "posts:cy", "seq": post}}]},
    });
    call!(api(cluster, "di")?, CreateReportRequest, {
        "request_id": "r", "conversation_id": "posts:bo", "user_id": "bo", "seqs": [repost.seq],
        "reason": "REPORT_REASON_SPAM",
    });
    cy.send(SUPPORT, text(said.clone())).await?;
    call!(cy, CloseSupportConversationRequest, {"conversation_id": SUPPORT});
    call!(cy, RateSupportConversationRequest, {
        "conversation_id": SUPPORT, "rating": 5, "comment": said,
    }, marked);
    Ok(())
}

async fn write_own_records(cluster: &Cluster, marked: &mut Marked) -> Result<()> {
    let (cy, said) = (api(cluster, "cy")?, said());
    let notes = json!({"user_id": "bo", "nickname": said, "tags": {"tags": [MARKER]}});
    let draft = json!({"conversation_id": DIRECT, "draft": {"text": said}});
    marked.add("carillon.v1.UpdateContactRequest", &notes)?;
    marked.add("carillon.v1.UpdateConversationStateRequest", &draft)?;
    // Both need the delivery of the contact request.
    eventually(STEP_LIMIT, async || {
        call!(cy, UpdateContactRequest, notes);
        call!(cy, UpdateConversationStateRequest, draft);
        Ok(())
    })
    .await?;
    let device = Client::builder(cluster.client_addresses()).user("cy");
    device.platform(MARKER).app(MARKER).connect().await?;
    marked.add(
        "carillon.v1.Hello",
        &json!({"platform": MARKER, "client": MARKER}),
    )
}

/// Call it last: a notification would end a target that its provider does not know.
async fn write_push_targets(
    cluster: &Cluster,
    providers: &FakeProviders,
    marked: &mut Marked,
) -> Result<()> {
    let cy = api(cluster, "cy")?;
    let public_key = STANDARD.encode(DeviceKeys::new()?.public_key);
    let endpoint = format!("{}/push/{MARKER}", providers.url(Provider::WebPush));
    let transports = [
        (APP_ID, "apns", json!({"token": HEX_MARKER})),
        (APP_ID, "fcm", json!({"fid": format!("fid-{MARKER}")})),
        (APP_ID, "fcm", json!({"token": format!("token-{MARKER}")})),
        (MARKER, "web_push_url", json!(endpoint)),
        (MARKER, "webhook_token", json!(MARKER)),
    ];
    for (number, (app_id, transport, address)) in transports.into_iter().enumerate() {
        let mut target = json!({
            "device_id": format!("device-{number}"), "app_id": app_id,
            "public_key": public_key, "auth_secret": marked_secret(),
        });
        target[transport] = address;
        marked.add("carillon.v1.SetPushTargetRequest", &target)?;
        // Each target takes much of the user's budget.
        eventually(STEP_LIMIT, async || {
            call!(cy, SetPushTargetRequest, target);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The answers to Bo and to the application backend, each of which has the marker before the
/// erasure.
async fn answers(cluster: &Cluster) -> Result<Vec<String>> {
    let bo = api(cluster, "bo")?;
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let mut all = Vec::new();
    macro_rules! read {
        ($client:ident, $request:ident, $json:tt) => {{
            let answer = call!($client, $request, $json);
            all.push(format!("{answer:?}"));
        }};
    }
    for id in [DIRECT, "of-cy", "of-bo", "club", "notes-0", SUPPORT] {
        read!(backend, ReadMessagesRequest, {"conversation_id": id, "reason": "a test", "after_seq": 0});
        if id != SUPPORT {
            read!(bo, ListMessagesRequest, {"conversation_id": id, "after_seq": 0});
        }
    }
    for id in ["of-cy", "of-bo"] {
        read!(bo, GetConversationRequest, {"conversation_id": id});
    }
    read!(bo, ListConversationsRequest, {});
    read!(bo, ListJoinRequestsRequest, {"conversation_id": "club"});
    read!(bo, ListSupportConversationsRequest, {"team_id": "desk", "state": "SUPPORT_STATE_CLOSED"});
    read!(bo, GetProfilesRequest, {"user_ids": ["cy"]});
    read!(bo, SearchRequest, {"query": "secret"});
    read!(bo, SearchConversationsRequest, {"query": "secret"});
    read!(bo, SearchProfilesRequest, {"query": "secret"});
    read!(bo, SearchPublicGroupsRequest, {"query": "secret"});
    read!(backend, SearchRequest, {"query": "secret"});
    read!(backend, GetUsersRequest, {"user_ids": ["cy"]});
    read!(backend, SearchUsersRequest, {"query": "secret"});
    read!(backend, SearchGroupsRequest, {"query": "secret"});
    read!(backend, ListReportsRequest, {});
    read!(backend, ListDeadLettersRequest, {});
    read!(bo, ListFeedRequest, {"with_inbox": true, "page_size": 500});
    read!(bo, ListFeedRequest, {"page_size": 500});
    read!(bo, ListPinsRequest, {"conversation_id": "of-bo"});
    all.push(format!("{:?}", inbox(cluster).await?));
    // The call fails for system messages, and may fail for deleted messages.
    let mut edits = Vec::new();
    for seq in 1..=EDITED_SEQ_MAX {
        let request = v1::ListEditsRequest {
            conversation_id: DIRECT.to_owned(),
            seq,
        };
        edits.push(bo.call(request).await);
    }
    all.push(format!("{edits:?}"));
    Ok(all)
}

/// All entries of Bo's inbox.
async fn inbox(cluster: &Cluster) -> Result<Vec<v1::InboxEntry>> {
    let bo = api(cluster, "bo")?;
    let (mut entries, mut cursor) = (Vec::new(), 0_u64);
    loop {
        let page = call!(bo, SyncRequest, {"inbox_cursor": cursor, "page_size": 500});
        entries.extend(page.entries);
        if page.inbox_cursor >= page.inbox_head {
            return Ok(entries);
        }
        ensure!(page.inbox_cursor > cursor, "Sync stays at {cursor}");
        cursor = page.inbox_cursor;
    }
}

/// Checks that all answers have the marker, or that none has.
pub(super) async fn check_calls(cluster: &Cluster, is_marked: bool) -> Result<()> {
    let check = async || {
        let mut wrong = answers(cluster).await?;
        wrong.retain(|answer| answer.contains(MARKER) != is_marked);
        ensure!(wrong.is_empty(), "marker expected: {is_marked}; {wrong:#?}");
        anyhow::Ok(())
    };
    if is_marked {
        eventually(STEP_LIMIT, check).await
    } else {
        check().await
    }
}

/// The files below a directory whose bytes have the marker.
pub fn marked_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = files_in(directory)?;
    // A file may just have been deleted.
    files.retain(|file| {
        std::fs::read(file).is_ok_and(|bytes| has_marker(&String::from_utf8_lossy(&bytes)))
    });
    Ok(files)
}

pub fn is_table(file: &Path) -> bool {
    file.extension().is_some_and(|suffix| suffix == "sst")
}

/// Proves that the search finds the marker in the uploads, and in each node's log and tables.
/// Returns the files whose compression can hide it.
pub(super) async fn check_disks_before(
    cluster: &Cluster,
    admin: &AdminClient,
    media: &Path,
) -> Result<Vec<PathBuf>> {
    ensure!(!marked_files(media)?.is_empty(), "no upload has the marker");
    let mut compressed = Vec::new();
    for id in cluster.node_ids() {
        let request = FlushShardRequest {
            shard_id: 1,
            node_id: id,
        };
        admin.call(request).await?;
        let data = cluster.node(id).data_dir();
        let marked = marked_files(data)?;
        let is_in_log = marked.iter().any(|file| file.starts_with(data.join("log")));
        let is_in_table = marked.iter().any(|file| is_table(file));
        ensure!(
            is_in_log && is_in_table,
            "node {id} has the marker in {marked:?}"
        );
        compressed.extend(files_in(data)?.into_iter().filter(|file| is_table(file)));
        compressed.extend(files_in(&data.join("cold-cache"))?);
    }
    Ok(compressed)
}

/// Checks that no file has the marker, and that the compressed files of before are gone. Their
/// successors have only what a later backup has, which the caller searches.
pub(super) fn check_disks_after(
    cluster: &Cluster,
    media: &Path,
    compressed: &[PathBuf],
) -> Result<()> {
    let mut left = marked_files(media)?;
    for id in cluster.node_ids() {
        left.extend(marked_files(cluster.node(id).data_dir())?);
    }
    let old = compressed.iter().filter(|file| file.exists());
    left.extend(old.cloned());
    ensure!(left.is_empty(), "these files may have the marker: {left:?}");
    Ok(())
}
