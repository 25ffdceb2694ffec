//! Tenants: Eve of `evil` reaches nothing of `acme`, and no node or restore changes the separator.

mod management;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use carillon_auth::api_keys::{Scope, make};
use carillon_client::{AdminClient, BackendClient, Client, ClientError, Credentials};
use carillon_proto::codec::BytesCodec;
use carillon_proto::json::from_value;
use carillon_proto::methods::{CHAT, Method};
use carillon_proto::v1::client_frame::Frame;
use carillon_proto::v1::set_push_target_request::Transport;
use carillon_proto::v1::{self, server_frame};
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions};
use carillon_tests::push::DeviceKeys;
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use prost::Message as _;
use serde_json::json;
use tonic::Code;
use tonic::client::Grpc;

use super::backup;
use super::tiers::api;

const SEPARATOR: &str = "CARILLON_NODE__CLUSTER__TENANT_SEPARATOR";
const SEARCHABLE: &str = "CARILLON_NODE__CLIENTS__SEARCHABLE";
const EVE: &str = "evil.eve";
/// Time limit until the search index has a post.
const INDEXED_LIMIT: Duration = Duration::from_secs(20);
const TENANTS: usize = 2_000;
const TENANTS_CONCURRENT_MAX: usize = 50;
const EXIT_LIMIT: Duration = Duration::from_secs(30);
/// The fields with ids that name neither a user nor a conversation.
const OTHER_IDS: [&str; 7] = [
    "app_id",
    "client_message_id",
    "device_id",
    "pack_id",
    "request_id",
    "sticker_id",
    "stop_client_message_id",
];

/// The fields that accept the ids of other tenants: see `check_broadcast_sender`.
const OPEN_FIELDS: [&str; 2] = [
    "carillon.v1.GetProfilesRequest.user_ids",
    "carillon.v1.ForwardedMessage.sender_id",
];

fn options(separator: Option<&str>) -> ClusterOptions {
    let mut env = BTreeMap::from([(SEARCHABLE.to_owned(), "true".to_owned())]);
    env.extend(separator.map(|one| (SEPARATOR.to_owned(), one.to_owned())));
    ClusterOptions {
        nodes: 1,
        shards: 2,
        replication_factor: 1,
        env,
        ..ClusterOptions::default()
    }
}

/// The id fields of a method's request at any depth: the name, and the numbers that lead to it.
fn id_fields(method: &Method) -> Vec<(String, Vec<u32>)> {
    let mut next = vec![(method.descriptor().input(), Vec::new())];
    let mut found = Vec::new();
    while let Some((message, parents)) = next.pop() {
        // A type may contain itself, so a path has each field once.
        for field in message.fields().filter(|field| !parents.contains(field)) {
            let (name, mut path) = (field.name(), parents.clone());
            path.push(field.clone());
            // Nodes drop this field of a request.
            if field.full_name() == "carillon.v1.Repost.original" {
                continue;
            }
            if let Some(part) = field.kind().as_message() {
                next.push((part.clone(), path));
            } else if name.trim_end_matches('s').ends_with("_id")
                && !OTHER_IDS.contains(&name)
                && !OPEN_FIELDS.contains(&field.full_name())
            {
                let numbers = path.iter().map(|field| field.number());
                found.push((name.to_owned(), numbers.collect()));
            }
        }
    }
    found
}

/// Encodes a message that has only this id.
fn with_id(path: &[u32], id: &str) -> Bytes {
    let mut encoded = id.as_bytes().to_vec();
    for number in path.iter().rev() {
        let inner = std::mem::take(&mut encoded);
        prost::encoding::bytes::encode(*number, &inner, &mut encoded);
    }
    encoded.into()
}

/// Ids that Eve may not put into a field. Those with `none` do not exist.
fn foreign_ids(field: &str) -> &'static [&'static str] {
    if !field.contains("conversation") {
        return &[
            "acme.jo",
            "acme.none",
            "evil2.none",
            "none",
            "broadcast:none",
        ];
    }
    &[
        "acme.general",
        "acme.none",
        "none",
        "@acme.jo",
        "direct:acme.jo,evil.eve",
        "direct:evil.eve,zeta.none",
        "posts:acme.jo",
        "support:acme.none,evil.eve",
        "support:evil.general,acme.jo",
        "thread:1,acme.general",
        "thread:1,@acme.jo",
        "thread:1,direct:acme.jo,evil.eve",
        "thread:1,posts:acme.jo",
    ]
}

/// Gives a tenant the user Jo and the public group General.
async fn populate(mut chat: rpc::Chat, tenant: String) -> Result<()> {
    let jo = format!("{tenant}.jo");
    let profile: v1::UpdateProfileRequest = from_value(json!({"update": {"name": "Jo"}}))?;
    chat.update_profile(rpc::as_user(&jo, profile)).await?;
    let settings: v1::UpdateSettingsRequest = from_value(json!({"update": {"searchable": true}}))?;
    chat.update_settings(rpc::as_user(&jo, settings)).await?;
    let group: v1::CreateConversationRequest = from_value(json!({
        "conversation_id": format!("{tenant}.general"), "name": "General", "request_id": "r1",
        "update": {"join_rule": "JOIN_RULE_PUBLIC"},
    }))?;
    chat.create_conversation(rpc::as_user(&jo, group)).await?;
    Ok(())
}

async fn check_calls(address: &str) -> Result<()> {
    let mut grpc = Grpc::new(rpc::endpoint(address)?.connect().await?);
    let mut fields = 0;
    for method in Method::all().filter(|one| one.is_of(CHAT) && one.name() != "Connect") {
        let url = format!("/{CHAT}/{}", method.name());
        for (name, path) in id_fields(method) {
            let mut first = None;
            for id in foreign_ids(&name) {
                grpc.ready().await?;
                let request = rpc::as_user(EVE, with_id(&path, id));
                let answer = grpc.unary(request, url.parse()?, BytesCodec).await;
                let case = format!("{url} with {id} in {name} {path:?}: {answer:?}");
                let status = answer.err().context(case.clone())?;
                ensure!(rpc::error_summary(&status).reason == "INVALID_ID", case);
                // Not the error for one of the other fields, which are empty.
                ensure!(rpc::error_metadata(&status, "field") == name, case);
                let message = status.message().to_owned();
                ensure!(*first.get_or_insert(message.clone()) == message, case);
            }
            fields += 1;
        }
    }
    ensure!(fields > 60, "only {fields} fields were found");
    Ok(())
}

async fn check_frames(address: &str) -> Result<()> {
    let (mut eve, welcome) = Session::open(address, EVE, "phone", None).await?;
    ensure!(welcome.features.iter().any(|name| name == "tenants"));
    let connect = Method::at(&format!("/{CHAT}/Connect")).context("no method")?;
    for (name, path) in id_fields(connect) {
        for id in foreign_ids(&name) {
            let frame = v1::ClientFrame::decode(with_id(&path, id))?.frame;
            let mut frame = frame.context("no frame")?;
            let mut is_in_content = false;
            match &mut frame {
                // The credential decides for whom a stream is opened.
                Frame::Hello(_) => continue,
                Frame::EphemeralEvent(event) => {
                    event.kind = Some(v1::ephemeral_event::Kind::Typing(v1::Typing::default()));
                    eve.push(frame).await?;
                    continue;
                }
                Frame::Send(send) if send.content.is_some() => {
                    send.conversation_id = format!("@{EVE}");
                    send.client_message_id = "m1".to_owned();
                    send.content.get_or_insert_default().text = "hi".to_owned();
                    is_in_content = name != "mentioned_user_ids" || path.len() > 3;
                }
                _ => {}
            }
            let request = eve.request(frame).await?;
            let error = eve.rejected(request).await?;
            // A generated style or attachment may lack other fields, which are checked first.
            let is_incomplete = is_in_content && error.code == Code::InvalidArgument as i32;
            let is_foreign = error.reason == "INVALID_ID" && error.metadata["field"] == name;
            ensure!(is_foreign || is_incomplete, "{id} in {path:?}: {error:?}");
        }
    }
    ensure!(Session::open(address, "eve", "phone", None).await.is_err());
    Ok(())
}

/// Checks that the first page has the Jo and the General of the caller's tenant, and no other.
async fn check_names(cluster: &Cluster, tenant: &str) -> Result<()> {
    let ann = api(cluster, &format!("{tenant}.ann"))?;
    let people = |query: &str| from_value::<v1::SearchProfilesRequest>(json!({"query": query}));
    let page = ann.call(people("jo")?).await?;
    let ids = Vec::from_iter(page.profiles.into_iter().map(|one| one.user_id));
    assert_eq!(ids, [format!("{tenant}.jo")]);
    assert_eq!(page.next_page_token, "");
    let all: v1::SearchProfilesRequest = from_value(json!({"all": true}))?;
    let everyone = ann.call(all).await?.profiles;
    ensure!(
        everyone.iter().any(|one| one.user_id == ids[0]),
        "{everyone:?}"
    );
    ensure!(everyone.iter().all(|one| one.user_id.starts_with(tenant)));
    for query in ["acme.jo", "@acme.jo"] {
        ensure!(ann.call(people(query)?).await?.profiles.is_empty());
    }
    for query in ["", "gen"] {
        let request: v1::SearchPublicGroupsRequest = from_value(json!({"query": query}))?;
        let page = ann.call(request).await?;
        let ids = Vec::from_iter(page.groups.into_iter().map(|one| one.conversation_id));
        assert_eq!(ids, [format!("{tenant}.general")]);
        assert_eq!(page.next_page_token, "");
    }
    Ok(())
}

/// Checks that a search of posts finds and counts only those of the caller's tenant.
async fn check_posts(cluster: &Cluster) -> Result<()> {
    let request: v1::SearchRequest = from_value(json!({"query": "#launch", "posts": true}))?;
    for tenant in ["acme", "evil"] {
        let (author, reader) = (format!("{tenant}.lee"), format!("{tenant}.ann"));
        let (posts, reader) = (format!("posts:{author}"), api(cluster, &reader)?);
        let post = rpc::send_request(&posts, "p1", rpc::text("#launch"));
        api(cluster, &author)?.call(post).await?;
        eventually(INDEXED_LIMIT, async || {
            let page = reader.call(request.clone()).await?;
            let ids = Vec::from_iter(page.conversations.iter().map(|one| &one.conversation_id));
            ensure!(ids == [&posts] && page.total == 1, "{page:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Checks that an avatar and the file of a public post stay in their tenant until a broadcast.
async fn check_files(cluster: &Cluster) -> Result<()> {
    let (kim, eve) = (api(cluster, "acme.kim")?, api(cluster, EVE)?);
    let url = kim.upload("a.png", "image/png", 3, &b"abc"[..]).await?.url;
    let avatar: v1::UpdateProfileRequest = from_value(json!({"update": {"avatar_url": url}}))?;
    let picture = super::media::picture(&url, 0);
    kim.call(avatar.clone()).await?;
    kim.send("posts:acme.kim", picture.clone()).await?;
    ensure!(api(cluster, "acme.ann")?.download(&url).await.is_ok());
    ensure!(eve.call(avatar).await.is_err());
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    for (id, is_valid) in [("acme.max", true), (EVE, false)] {
        let user = from_value(json!({"user_id": id, "update": {"avatar_url": url}}))?;
        assert_eq!(backend.update_users(vec![user]).await.is_ok(), is_valid);
    }
    ensure!(eve.download(&url).await.is_err());
    kim.send("broadcast:pictures", picture).await?;
    ensure!(eve.download(&url).await.is_ok());
    Ok(())
}

/// Checks that Eve reports and forwards the broadcast of `check_app`, and reaches no other user so.
async fn check_broadcast_sender(cluster: &Cluster) -> Result<()> {
    let (all, eve) = ("broadcast:everyone", api(cluster, EVE)?);
    let profiles = eve.get_profiles(&["acme.jo", "evil.jo"]).await?;
    let empty: v1::Profile = from_value(json!({"user_id": "acme.jo"}))?;
    assert_eq!((&profiles[0], profiles[1].name.as_str()), (&empty, "Jo"));
    assert_eq!(eve.get_profiles(&["acme.jo"]).await?, [empty]);
    for (user, seqs, is_valid) in [
        ("app.news", vec![1], true),
        ("acme.jo", vec![1], false),
        ("acme.jo", vec![], false),
    ] {
        let report: v1::CreateReportRequest = from_value(json!({
            "request_id": "r1", "conversation_id": all, "user_id": user, "seqs": seqs,
            "reason": "REPORT_REASON_SPAM",
        }))?;
        assert_eq!(eve.call(report).await.is_ok(), is_valid, "{user} {seqs:?}");
    }
    let news = eve.call(rpc::list_request(all, None)).await?.messages;
    let forward = from_value(
        json!({"attachments": [{"fallback": "f", "forwarded": {"messages": [
            {"sender_id": "app.news", "sent_at_ms": news[0].sent_at_ms, "content": {"text": "news"},
                "source": {"conversation_id": all, "seq": 1}},
            {"sender_id": "acme.jo", "sent_at_ms": 1, "content": {"text": "invented"}},
        ]}}]}),
    )?;
    let notes = rpc::direct_id(EVE, EVE);
    eve.call(rpc::send_request(&notes, "forward", forward))
        .await?;
    let page = format!("{:?}", eve.call(rpc::list_request(&notes, None)).await?);
    ensure!(
        page.matches("verified: true").count() == 1 && !page.contains("\"Jo\""),
        page
    );
    Ok(())
}

/// Checks that only a user of the same tenant takes over a push token.
async fn check_push_tokens(cluster: &Cluster) -> Result<()> {
    let target = DeviceKeys::new()?.request("phone", Transport::WebhookToken("known".to_owned()));
    let pat = api(cluster, "acme.pat")?;
    pat.call(target.clone()).await?;
    for (user, is_kept) in [("evil.sam", true), ("acme.sam", false)] {
        api(cluster, user)?.call(target.clone()).await?;
        let devices = pat.call(v1::ListDevicesRequest {}).await?.devices;
        assert_eq!(devices[0].push_target.is_some(), is_kept, "{user}");
    }
    Ok(())
}

/// Checks what spans tenants: the application backend, and its broadcasts.
async fn check_app(cluster: &Cluster) -> Result<()> {
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    for (other, is_valid) in [("evil.max", true), ("max", false)] {
        let users = json!({"users": [{"user_id": "acme.max"}, {"user_id": other}]});
        let updated = backend.call(from_value::<v1::UpdateUsersRequest>(users)?);
        assert_eq!(updated.await.is_ok(), is_valid, "{other}");
    }
    for (other, is_valid) in [("acme.zoe", true), (EVE, false)] {
        let import: v1::ImportMessagesRequest = from_value(json!({
            "conversation_id": rpc::direct_id("acme.max", other), "first_seq": 1,
            "messages": [{"sender_id": other, "client_message_id": "m1",
                "content": {"text": "hi"}, "sent_at_ms": 1_750_000_000_000_i64}],
        }))?;
        assert_eq!(backend.call(import).await.is_ok(), is_valid, "{other}");
    }
    let (all, eve) = ("broadcast:everyone", api(cluster, EVE)?);
    let news = rpc::send_request(all, "m1", rpc::text("news"));
    api(cluster, "app.news")?.call(news).await?;
    api(cluster, "acme.jo")?
        .call(rpc::mark_read_request(all, 1))
        .await?;
    assert_eq!(
        eve.call(rpc::list_request(all, None)).await?.messages.len(),
        1
    );
    let members: v1::ListMembersRequest = from_value(json!({"conversation_id": all}))?;
    let receipts: v1::ListReceiptsRequest = from_value(json!({"conversation_id": all}))?;
    let seen = format!("{:?}", (eve.call(members).await, eve.call(receipts).await));
    ensure!(!seen.contains("acme"), seen);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_frame_or_search_reaches_another_tenant() -> Result<()> {
    let secret = tempfile::NamedTempFile::new()?;
    std::fs::write(&secret, format!("whsec_{}", "dGVzdCEh".repeat(4)))?;
    let with_media = ClusterOptions {
        has_media: true,
        extra_config: format!(
            "\n[search]\n[push]\n[webhooks]\nurl = \"http://127.0.0.1:1/\"\nsecret_file = {:?}\n\
             events = [\"notification_created\"]\n",
            secret.path()
        ),
        ..options(Some("."))
    };
    let cluster = Cluster::start(with_media).await?;
    let address = &cluster.node(1).addresses().client;
    let mut chat = rpc::chat(address)?;
    for tenant in ["acme", "evil"] {
        populate(chat.clone(), tenant.to_owned()).await?;
    }
    let (mut jo, _) = Session::open(address, "acme.jo", "phone", None).await?;
    jo.watch(&["acme.general"], &[]).await?;
    check_calls(address).await?;
    check_frames(address).await?;
    let nameless = chat.get_settings(rpc::as_user("eve", v1::GetSettingsRequest {}));
    rpc::assert_rejected(nameless.await, Code::InvalidArgument, "INVALID_ID");

    // Jo hears nothing of Eve before the next group of a colleague.
    let ann = api(&cluster, "acme.ann")?;
    let group = ann.create_group(None, "Lunch", &["acme.jo"]).await?;
    ensure!(group.conversation_id.starts_with("acme.g"), "{group:?}");
    loop {
        let frame = jo.next().await?;
        let text = format!("{frame:?}");
        ensure!(!text.contains("evil"), text);
        if matches!(frame, server_frame::Frame::InboxEntry(_))
            && text.contains(&group.conversation_id)
        {
            break;
        }
    }
    check_app(&cluster).await?;
    check_broadcast_sender(&cluster).await?;
    check_files(&cluster).await?;
    check_posts(&cluster).await?;
    check_push_tokens(&cluster).await?;

    for first in (0..TENANTS).step_by(TENANTS_CONCURRENT_MAX) {
        let numbers = first..first + TENANTS_CONCURRENT_MAX;
        try_join_all(numbers.map(|number| populate(chat.clone(), format!("t{number}")))).await?;
    }
    for tenant in ["evil", "t1", "t1999"] {
        check_names(&cluster, tenant).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn separator_is_fixed_for_joins_restarts_restores_and_standbys() -> Result<()> {
    let mut cluster = Cluster::start(options(Some("."))).await?;
    let chat = rpc::chat(&cluster.node(1).addresses().client)?;
    populate(chat, "evil".to_owned()).await?;
    let store = tempfile::tempdir()?;
    let url = backup::address(&store);
    let admin = AdminClient::new(&cluster.client_addresses())?;
    backup::try_backup(&admin, &url, "first").await?;

    for id in [1, 2] {
        cluster.options_of(id).env = options(Some("-")).env;
    }
    ensure!(cluster.join().await.is_err());
    cluster.kill9(1).await?;
    cluster.spawn(1)?;
    ensure!(!cluster.wait_exit(1, EXIT_LIMIT).await?.success());
    for id in [1, 2] {
        let log = cluster.node(id).log_text();
        ensure!(log.contains("the cluster was created with"), log);
    }

    let restored = |separator, is_standby: bool| ClusterOptions {
        extra_config: format!("\n[restore]\nstore = \"{url}\"\nstandby = {is_standby}\n"),
        ..options(separator)
    };
    let reason = "would have no cluster.tenant_separator";
    backup::check_restore_fails(restored(None, false), reason).await?;
    let mut standby = Cluster::unstarted(restored(None, true))?;
    standby.spawn(1)?;
    standby.wait_log(1, reason, EXIT_LIMIT).await?;
    check_names(&Cluster::start(restored(Some("."), false)).await?, "evil").await
}

#[tokio::test(flavor = "multi_thread")]
async fn key_bound_to_the_users_of_a_tenant_serves_only_that_tenant() -> Result<()> {
    /// The reason of an error; empty for a success.
    fn reason<T>(answer: Result<T, ClientError>) -> String {
        let of_error = |error: ClientError| error.reason().unwrap_or("no reason").to_owned();
        answer.err().map(of_error).unwrap_or_default()
    }
    let secured = Arc::new(ClusterCredentials::new()?);
    let (secret, entry) = make("acme", &Scope::ALL)?;
    let (bot_secret, bot_entry) = make("bot", &Scope::ALL)?;
    secured.set_api_keys(&format!(
        "{entry}users = ['acme.*']\n{bot_entry}conversations = ['acme.open']\n"
    ))?;
    let bucket = Bucket::start().await?;
    let mut with_keys = ClusterOptions {
        secured: Some(secured.clone()),
        extra_config: format!("\n[media]\nstore = \"s3://{BUCKET}/media\"\n"),
        ..options(Some("."))
    };
    with_keys.env.extend(bucket.environment());
    let cluster = Cluster::start(with_keys).await?;
    let key = || secured.anonymous().token(secret.as_str());
    for (user, conversation, expected) in [
        ("acme.ann", "@acme.bob", ""),
        ("acme.ann", "@acme2.bob", "INVALID_ID"),
        ("acme.ann", "thread:1,@acme.bob", ""),
        ("acme.ann", "thread:1,@acme2.bob", "INVALID_ID"),
        ("acme2.ann", "@acme2.bob", "NOT_ALLOWED"),
        ("acme.ann", "broadcast:everyone", "NOT_ALLOWED"),
    ] {
        let client = Client::builder(cluster.client_addresses()).user(user);
        let chat = client.credentials(key()).api()?;
        let sent = chat.call(rpc::send_request(conversation, "m1", rpc::text("hi")));
        assert_eq!(reason(sent.await), expected, "{user} to {conversation}");
    }
    let backend = BackendClient::new(&cluster.client_addresses(), key())?;
    for (user, expected) in [("acme.bob", ""), ("acme2.bob", "NOT_ALLOWED")] {
        let user_ids = vec![user.to_owned()];
        assert_eq!(
            reason(backend.call(v1::GetUsersRequest { user_ids }).await),
            expected
        );
        assert_eq!(reason(backend.ban_user(user, None, "").await), expected);
    }
    let searches = [
        reason(backend.call(v1::SearchUsersRequest::default()).await),
        reason(backend.call(v1::SearchGroupsRequest::default()).await),
        reason(backend.call(v1::SearchRequest::default()).await),
    ];
    assert_eq!(searches, ["NOT_ALLOWED"; 3]);

    // A key that is bound to a conversation gets no other file of its user.
    let client = || Client::builder(cluster.client_addresses()).user("acme.ann");
    let ann = client().credentials(key()).api()?;
    let bot_key = secured.anonymous().token(bot_secret.as_str());
    let bot = client().credentials(bot_key).api()?.as_user("acme.bob")?;
    for (group, is_allowed) in [("acme.open", true), ("acme.closed", false)] {
        ann.create_group(Some(group.into()), "Files", &["acme.bob"])
            .await?;
        let url = ann.upload("a.png", "image/png", 3, &b"abc"[..]).await?.url;
        let picture = super::media::picture(&url, 0);
        let root = ann.send(group, picture.clone()).await?.seq;
        let reply = rpc::send_request(&rpc::thread_id(group, root), "m1", rpc::text("hi"));
        let expected = if is_allowed { "" } else { "NOT_ALLOWED" };
        assert_eq!(reason(bot.call(reply).await), expected, "{group}");
        ensure!(ann.as_user("acme.bob")?.download(&url).await.is_ok());
        assert_eq!(bot.download(&url).await.is_ok(), is_allowed, "{group}");
        assert_eq!(
            bot.send("acme.open", picture).await.is_ok(),
            is_allowed,
            "{group}"
        );
    }
    Ok(())
}
