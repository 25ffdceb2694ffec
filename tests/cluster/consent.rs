//! What users with a token may do to strangers, and what only application backends may.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::Scope;
use carillon_client::{Api, Client, ClientError, ConversationId, Event, proto as v1, text};
use carillon_core::contacts::consent::{RECENT_GROUPS_MAX, RECENT_MENTIONS_MAX};
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions};
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use tokio::time::timeout;

const CONFIG: &str = r#"
[clients]
reserved_kinds = ["support_team"]
reserved_prefixes = ["general"]
groups_max = 8
stored_bytes_per_day = 500000
"#;
/// The default of `clients.new_contacts_per_day`.
const BUDGET: usize = 50;
const DELIVERY_LIMIT: Duration = Duration::from_secs(30);

fn add_contact(user: &str) -> v1::AddContactRequest {
    v1::AddContactRequest {
        user_id: user.to_owned(),
        message: String::new(),
    }
}

/// The reason of a rejected call, and the limit that it names.
fn rejected<T>(outcome: Result<T, ClientError>) -> Result<String> {
    let error = outcome.err().context("the call was allowed")?;
    let rejection = error.api_error().context("the cluster did not answer")?;
    let limit = rejection.metadata.get("limit").map_or("", String::as_str);
    Ok(format!("{} {limit}", rejection.reason)
        .trim_end()
        .to_owned())
}

#[tokio::test]
async fn budget_consent_and_reserved_ids_bind_users_but_not_backends() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let key = secured.server(&[Scope::ChatWrite])?;
    let cluster = Cluster::start(ClusterOptions {
        secured: Some(secured.clone()),
        has_default_consent: true,
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let client = |user: &str, secret: String| {
        let builder = Client::builder(cluster.client_addresses()).user(user);
        builder.credentials(secured.anonymous().token(secret))
    };
    let ann = client("ann", secured.token("ann")?).api()?;
    let bob = client("bob", secured.token("bob")?).api()?;
    let backend = client("ann", key).api()?;
    let to = |other| ConversationId::direct("ann", other);
    let spent = "QUOTA_REACHED new_contacts_per_day";

    let strangers: Vec<String> = (0..=BUDGET).map(|number| format!("u{number}")).collect();
    let strangers: Vec<&str> = strangers.iter().map(String::as_str).collect();
    assert_eq!(
        rejected(ann.create_group(None, "", &strangers).await)?,
        spent
    );
    let id = || Some("club".into());
    ann.create_group(id(), "", &strangers[..BUDGET - 2]).await?;
    for _attempt in 0..2 {
        ann.send_with_id(to("cy"), "first", text("hello")).await?;
        ann.call(add_contact("di")).await?;
    }
    assert_eq!(rejected(ann.send(to("ed"), text("hello")).await)?, spent);
    assert_eq!(rejected(ann.call(add_contact("ed")).await)?, spent);
    assert_eq!(rejected(ann.add_members("club", &["ed"]).await)?, spent);
    let stream = client("ann", secured.token("ann")?)
        .device("phone")
        .connect()
        .await?;
    assert_eq!(rejected(stream.send(to("ed"), text("hello")).await)?, spent);

    // A mention in a post or a comment does not fail with the budget. It only reaches no stranger.
    let mention = |user: &str| v1::Content {
        mentioned_user_ids: vec![user.to_owned()],
        ..rpc::text("look")
    };
    let send = |to: &str, user: &str| rpc::send_request(to, user, mention(user));
    ann.call(send("posts:ann", "ed")).await?;
    let post = ann.call(send("posts:ann", "cy")).await?.seq;
    let cy = client("cy", secured.token("cy")?).api()?;
    until_listed(&cy, &rpc::thread_id("posts:ann", post)).await?;
    let hal = client("hal", secured.token("hal")?).api()?;
    let thread = rpc::thread_id("posts:hal", hal.call(send("posts:hal", "hal")).await?.seq);
    hal.call(v1::UpdateConversationRequest {
        conversation_id: "posts:hal".to_owned(),
        update: Some(rpc::open_replies()),
    })
    .await?;
    ann.call(send(&thread, "ed")).await?;
    ann.call(send(&thread, "hal")).await?;
    until_listed(&hal, &thread).await?;
    let ed = client("ed", secured.token("ed")?).api()?;
    assert_eq!(ed.list_conversations(0, "").await?.conversations, []);

    // Each person counts once, and an answer is free.
    stream.send(to("u0"), text("hello")).await?;
    ann.add_members("club", &["cy", "di"]).await?;
    bob.send(to("bob"), text("hello")).await?;
    ann.send(to("bob"), text("hello")).await?;

    let closed = v1::UserSettings {
        can_message: v1::Who::Nobody.into(),
        can_add: v1::Who::Nobody.into(),
        ..Default::default()
    };
    ed.call(v1::UpdateSettingsRequest {
        update: Some(closed),
    })
    .await?;
    for _group in 0..RECENT_GROUPS_MAX {
        bob.create_group(None, "", &["ed"]).await?;
    }
    assert_eq!(
        rejected(bob.create_group(None, "", &["ed"]).await)?,
        "QUOTA_REACHED invitations_per_week"
    );
    backend.send(to("ed"), text("hello")).await?;
    assert_eq!(
        backend.add_members("club", &["ed", "flo"]).await?.added_ids,
        ["ed", "flo"]
    );

    let team = v1::ConversationKind::SupportTeam;
    let general = || Some("General-2".into());
    assert_eq!(
        rejected(ann.create_group(general(), "", &[]).await)?,
        "NOT_ALLOWED"
    );
    assert_eq!(
        rejected(ann.create_conversation(team, None, "", &[]).await)?,
        "NOT_ALLOWED"
    );
    backend
        .create_conversation(team, general(), "", &[])
        .await?;
    assert_eq!(
        rejected(bob.create_group(general(), "", &[]).await)?,
        "NOT_ALLOWED"
    );

    let eve = client("eve", secured.token("eve")?).api()?;
    let gil = client("gil", secured.token("gil")?).api()?;
    strangers_leave_room_for_own_groups(&eve, &gil, &backend).await?;
    stored_bytes_have_a_budget(&ann, &backend).await?;
    // The node of the stream may still have its allowance.
    let mut outcome = Ok(());
    for _note in 0..5 {
        outcome = stream.send(to("ann"), long_text()).await.map(drop);
    }
    assert_eq!(rejected(outcome)?, STORAGE_SPENT);
    let long = bob.send(to("bob"), long_text()).await?.seq;
    let short = bob.send(to("bob"), text("an insult")).await?.seq;
    let report = |seq: u64| v1::CreateReportRequest {
        request_id: format!("report-{seq}"),
        conversation_id: String::from(to("bob")),
        user_id: "bob".to_owned(),
        seqs: vec![seq],
        reason: v1::ReportReason::Spam.into(),
        ..Default::default()
    };
    assert_eq!(rejected(ann.call(report(long)).await)?, STORAGE_SPENT);
    ann.call(report(short)).await?;
    backend.call(report(long)).await?;
    Ok(())
}

async fn strangers_leave_room_for_own_groups(eve: &Api, gil: &Api, backend: &Api) -> Result<()> {
    let adds_gil = |id: &'static str| async move {
        let group = eve.create_group(Some(id.into()), "", &["gil"]).await?;
        anyhow::Ok(group.member_count == 2)
    };
    let join = |id: &str| v1::JoinConversationRequest {
        conversation_id: id.to_owned(),
        ..Default::default()
    };
    assert!(!adds_gil("e0").await?, "by default a stranger only invites");
    let open = v1::UserSettings {
        can_add: v1::Who::Everyone.into(),
        ..Default::default()
    };
    gil.call(v1::UpdateSettingsRequest { update: Some(open) })
        .await?;
    let ids = ["e1", "e2", "e3", "e4", "e5", "e6"];
    let answers = try_join_all(ids.map(adds_gil)).await?;
    let mut added = 0;
    for (id, is_added) in ids.into_iter().zip(answers) {
        if is_added {
            until_listed(gil, id).await?;
            added += 1;
        }
    }
    assert_eq!(added, 2, "strangers fill a quarter at most, also at once");

    for id in ["g0", "g1", "g2", "g3", "g4", "g5"] {
        gil.create_group(Some(id.into()), "", &[]).await?;
        until_listed(gil, id).await?;
    }
    let full = "QUOTA_REACHED groups_max";
    assert_eq!(rejected(gil.create_group(None, "", &[]).await)?, full);
    assert_eq!(rejected(gil.call(join("e0")).await)?, full);
    // A retry of a member succeeds.
    gil.call(join("g0")).await?;
    assert_eq!(
        backend.add_members("club", &["gil"]).await?.added_ids,
        ["gil"]
    );
    Ok(())
}

async fn until_listed(user: &Api, id: &str) -> Result<()> {
    eventually(DELIVERY_LIMIT, async || {
        let list = user.call(v1::ListConversationsRequest::default()).await?;
        let is_listed = list
            .conversations
            .iter()
            .any(|row| row.conversation_id == id);
        ensure!(is_listed, "{id} is not in the list");
        Ok(())
    })
    .await
}

const STORAGE_SPENT: &str = "QUOTA_REACHED stored_bytes_per_day";

fn long_text() -> v1::Content {
    text("x".repeat(60_000))
}

async fn stored_bytes_have_a_budget(ann: &Api, backend: &Api) -> Result<()> {
    let notes = || ConversationId::direct("ann", "ann");
    let seq = ann.send(notes(), long_text()).await?.seq;
    // These exceed the budget and the allowances of all three nodes.
    let mut stored = 0;
    for _note in 0..24 {
        match ann.send(notes(), long_text()).await {
            Ok(_) => stored += 1,
            failed => assert_eq!(rejected(failed)?, STORAGE_SPENT),
        }
    }
    assert!((8..=21).contains(&stored), "{stored} notes were stored");
    let conversation_id = String::from(notes());
    let edit = v1::EditMessageRequest {
        conversation_id: conversation_id.clone(),
        seq,
        content: Some(long_text()),
    };
    assert_eq!(rejected(ann.call(edit).await)?, STORAGE_SPENT);
    ann.call(v1::DeleteMessageRequest {
        conversation_id,
        seq,
    })
    .await?;
    backend.send(notes(), long_text()).await?;
    Ok(())
}

const CLOSED_APP: &str = r#"
[clients]
message_change_window = "1ms"
reserved_attributes = ["status"]
reserved_kinds = ["direct", "posts", "thread"]
reserved_calls = ["CreateConversation", "GetPresence", "MarkRead"]
"#;

#[tokio::test]
async fn users_of_closed_app_use_only_what_backend_has_begun() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let key = secured.server(&[Scope::ChatWrite])?;
    let cluster = Cluster::start(ClusterOptions {
        secured: Some(secured.clone()),
        extra_config: CLOSED_APP.to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let client = |user: &str, secret: String| {
        let builder = Client::builder(cluster.client_addresses()).user(user);
        builder.credentials(secured.anonymous().token(secret))
    };
    let phone = client("buyer", secured.token("buyer")?).device("phone");
    let (buyer, stream) = (phone.api()?, phone.connect().await?);
    let seller = client("seller", secured.token("seller")?).api()?;
    let backend = client("seller", key.clone()).api()?;
    let intruder = client("seller", "carillon_development".to_owned()).api()?;
    assert!(intruder.list_conversations(1, "").await.is_err());
    let to = |other| ConversationId::direct("buyer", other);
    let posts = || ConversationId::posts("seller");
    let schedule = |id: ConversationId| v1::ScheduleMessageRequest {
        conversation_id: id.as_str().to_owned(),
        client_message_id: "later".to_owned(),
        content: Some(text("hello")),
        ..Default::default()
    };
    let follow = || v1::FollowRequest {
        user_id: "seller".to_owned(),
    };

    let info = buyer.call(v1::GetServerInfoRequest {}).await?;
    assert!(info.features.iter().any(|name| name == "closed_app"));
    assert_eq!(
        info.reserved_calls,
        ["CreateConversation", "GetPresence", "MarkRead"]
    );
    let kinds = [
        v1::ConversationKind::Direct,
        v1::ConversationKind::Posts,
        v1::ConversationKind::Thread,
    ];
    assert_eq!(info.reserved_kinds, kinds.map(i32::from));
    assert_eq!(info.reserved_attributes, ["status"]);

    backend
        .create_group(Some("order".into()), "", &["buyer"])
        .await?;
    stream.send("order", text("hello")).await?;
    let early = seller.send("order", text("for sale")).await?.seq;
    buyer.send(to("buyer"), text("a note")).await?;
    let update = Some(v1::UserSettings {
        can_message: v1::Who::Everyone.into(),
        ..Default::default()
    });
    seller.call(v1::UpdateSettingsRequest { update }).await?;
    let mark = v1::MarkReadRequest {
        conversation_id: "order".to_owned(),
        ..Default::default()
    };
    let reasons = [
        rejected(buyer.send(to("seller"), text("hello")).await)?,
        rejected(stream.send(to("seller"), text("hello")).await)?,
        rejected(buyer.call(schedule(to("seller"))).await)?,
        rejected(buyer.call(add_contact("seller")).await)?,
        rejected(buyer.call(follow()).await)?,
        rejected(seller.send(posts(), text("sale")).await)?,
        rejected(seller.call(schedule(posts())).await)?,
        rejected(buyer.create_group(None, "", &["seller"]).await)?,
        rejected(stream.mark_read(mark).await)?,
    ];
    assert_eq!(reasons, ["NOT_ALLOWED"; 9]);

    backend.send(to("seller"), text("welcome")).await?;
    stream.send(to("seller"), text("hello")).await?;
    buyer.call(schedule(to("seller"))).await?;
    buyer.call(add_contact("seller")).await?;
    backend.send(posts(), text("welcome")).await?;
    seller.send(posts(), text("sale")).await?;
    buyer.call(follow()).await?;

    only_backend_replies(&stream, &backend, early).await?;

    // Pieces and Markdown are reserved in each app, because filters cannot check them.
    let piece = v1::SendPartialMessageRequest {
        conversation_id: "order".to_owned(),
        partial: Some(v1::PartialMessage {
            client_message_id: "answer".to_owned(),
            ..Default::default()
        }),
    };
    let markdown = || v1::Content {
        markdown: true,
        ..text("b&#97;d")
    };
    let later = v1::ScheduleMessageRequest {
        content: Some(markdown()),
        ..schedule(to("seller"))
    };
    let reasons = [
        rejected(buyer.call(piece.clone()).await)?,
        rejected(buyer.send("order", markdown()).await)?,
        rejected(stream.send("order", markdown()).await)?,
        rejected(buyer.call(later).await)?,
    ];
    assert_eq!(reasons, ["NOT_ALLOWED"; 4]);
    backend.call(piece).await?;
    backend.send("order", markdown()).await?;
    let server = client("buyer", key).device("server").connect().await?;
    only_backend_sees_presence(&stream, &server).await?;

    let late = rejected(seller.call(edit(early, text("sold"))).await)?;
    assert_eq!(late, "CHANGE_WINDOW_EXPIRED");
    backend.call(edit(early, text("sold"))).await?;

    let forged = stream.send("order", with_attribute("status")).await;
    assert_eq!(rejected(forged)?, "NOT_ALLOWED");
    only_backend_sets_status(&seller, &backend).await
}

/// Unlike the other reserved kinds, a thread stays closed after the backend has begun it.
async fn only_backend_replies(user: &Client, backend: &Api, root: u64) -> Result<()> {
    let thread = rpc::thread_id("order", root);
    for _round in 0..2 {
        let later = v1::ScheduleMessageRequest {
            conversation_id: thread.clone(),
            client_message_id: "reply".to_owned(),
            content: Some(text("hello")),
            ..Default::default()
        };
        let reasons = [
            rejected(user.api().send(thread.as_str(), text("hello")).await)?,
            rejected(user.send(thread.as_str(), text("hello")).await)?,
            rejected(user.api().call(later).await)?,
        ];
        assert_eq!(reasons, ["NOT_A_GROUP"; 3]);
        backend.send(thread.as_str(), text("welcome")).await?;
    }
    Ok(())
}

fn with_attribute(name: &str) -> v1::Content {
    v1::Content {
        attributes: [(name.to_owned(), "refunded".to_owned())].into(),
        ..text("news")
    }
}

fn status_update(value: &str) -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        attributes: [("status".to_owned(), value.to_owned())].into(),
        ..Default::default()
    }
}

/// Both callers act as the owner of the group `order`.
async fn only_backend_sets_status(seller: &Api, backend: &Api) -> Result<()> {
    let status = || with_attribute("status");
    let update = |value: &str| v1::UpdateConversationRequest {
        conversation_id: "order".to_owned(),
        update: Some(status_update(value)),
    };
    backend.call(update("paid")).await?;
    let official = backend.send("order", status()).await?;
    let own = seller.send("order", with_attribute("mood")).await?;
    let forward = |seq: Option<u64>| {
        let source = seq.map(|seq| serde_json::json!({"conversation_id": "order", "seq": seq}));
        let mut copy = serde_json::json!({
            "sender_id": "seller", "sent_at_ms": official.sent_at_ms,
            "content": {"text": "news", "attributes": {"status": "refunded"}},
        });
        match source {
            Some(source) => copy["source"] = source,
            None => copy["verified"] = true.into(),
        }
        let attachment = serde_json::json!({"fallback": "news", "forwarded": {"messages": [copy]}});
        let content = serde_json::json!({"attachments": [attachment]});
        carillon_proto::json::from_value::<v1::Content>(content)
    };
    seller.send("order", forward(Some(official.seq))?).await?;
    let schedule = v1::ScheduleMessageRequest {
        conversation_id: "order".to_owned(),
        client_message_id: "status".to_owned(),
        content: Some(status()),
        ..Default::default()
    };
    let profile = v1::UpdateProfileRequest {
        update: Some(v1::ProfileUpdate {
            attributes: status_update("trusted").attributes,
            ..Default::default()
        }),
    };
    let reasons = [
        rejected(seller.send("order", status()).await)?,
        rejected(seller.send("order", with_attribute("Status")).await)?,
        rejected(seller.send("order", forward(None)?).await)?,
        rejected(seller.send("order", forward(Some(own.seq))?).await)?,
        rejected(seller.call(schedule).await)?,
        rejected(seller.call(edit(own.seq, status())).await)?,
        rejected(seller.call(edit(official.seq, text("no status"))).await)?,
        rejected(seller.call(update("refunded")).await)?,
        rejected(seller.call(update("")).await)?,
        rejected(seller.call(profile).await)?,
    ];
    assert_eq!(reasons, ["NOT_ALLOWED"; 10]);
    Ok(())
}

fn edit(seq: u64, content: v1::Content) -> v1::EditMessageRequest {
    v1::EditMessageRequest {
        conversation_id: "order".to_owned(),
        seq,
        content: Some(content),
    }
}

async fn only_backend_sees_presence(user: &Client, backend: &Client) -> Result<()> {
    let user_ids = vec!["buyer".to_owned()];
    let presence = user.api().call(v1::GetPresenceRequest { user_ids }).await;
    assert_eq!(rejected(presence)?, "NOT_ALLOWED");
    for client in [user, backend] {
        client.watch_presence(&["seller"]).await;
        client.watch(&["order"]).await?;
    }
    let mut events = backend.events().context("no events")?;
    loop {
        let event = timeout(DELIVERY_LIMIT, events.next()).await?;
        if let Event::Presence(_) = event.context("the stream has ended")? {
            break;
        }
    }
    backend.send("order", text("goodbye")).await?;
    let mut events = user.events().context("no events")?;
    loop {
        let event = timeout(DELIVERY_LIMIT, events.next()).await?;
        let event = event.context("the stream has ended")?;
        ensure!(!matches!(event, Event::Presence(_)), "{event:?}");
        if format!("{event:?}").contains("goodbye") {
            break;
        }
    }
    Ok(())
}

#[tokio::test]
async fn closed_app_rejects_reserved_send_as_call_and_as_frame() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config:
            "\n[clients]\nreserved_calls = ['SendMessage']\nreserved_attributes = ['status']\n"
                .to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let phone = Client::builder(cluster.client_addresses()).user("ann");
    let (calls, stream) = (phone.api()?, phone.device("phone").connect().await?);
    calls.create_group(Some("order".into()), "", &[]).await?;
    let reasons = [
        rejected(calls.send("order", text("hello")).await)?,
        rejected(stream.send("order", text("hello")).await)?,
    ];
    assert_eq!(reasons, ["NOT_ALLOWED"; 2]);

    let key = carillon_client::Credentials::default()
        .loopback()
        .token("carillon_development");
    let backend = Client::builder(cluster.client_addresses()).user("ann");
    let backend = backend.credentials(key).api()?;
    backend.send("order", text("hello")).await?;
    let create = v1::CreateConversationRequest {
        request_id: "paid".to_owned(),
        update: Some(status_update("paid")),
        ..Default::default()
    };
    assert_eq!(rejected(calls.call(create.clone()).await)?, "NOT_ALLOWED");
    backend.call(create).await?;
    Ok(())
}

#[tokio::test]
async fn strangers_only_invite_and_stored_bytes_are_limited_by_default() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let no_rates = "\n[clients]\nsends_per_s = 0\ndevice_sends_per_s = 0\nwork_ms_per_s = 0\n";
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        secured: Some(secured.clone()),
        has_default_consent: true,
        extra_config: no_rates.to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let credentials = secured.anonymous().token(secured.token("ann")?);
    let builder = Client::builder(cluster.client_addresses()).user("ann");
    let ann = builder.credentials(credentials).api()?;
    let group = ann.create_group(Some("club".into()), "", &["bob"]).await?;

    // The long notes exceed 100 MiB, and the short ones then empty the allowance.
    let mut rejections = Vec::new();
    for note in [long_text(), text("x")] {
        for _note in 0..1_800 {
            let sent = ann
                .send(ConversationId::direct("ann", "ann"), note.clone())
                .await;
            if sent.is_err() {
                rejections.push(rejected(sent)?);
                break;
            }
        }
    }
    let spent = vec![STORAGE_SPENT.to_owned(); 2];
    assert_eq!((group.member_count, rejections), (1, spent));

    for user in ["eve", "mallory"] {
        let block = v1::BlockUserRequest {
            user_id: user.to_owned(),
            ..Default::default()
        };
        ann.call(block).await?;
    }
    let leave = v1::RemoveMembersRequest {
        conversation_id: "club".to_owned(),
        member_ids: vec!["ann".to_owned()],
        ..Default::default()
    };
    ann.call(leave).await?;
    Ok(())
}

/// The number of unread mentions of a user in a thread, once the user's row has the reply `last`.
async fn mentions_in(user: &Api, thread: &str, last: u64) -> Result<u32> {
    eventually(DELIVERY_LIMIT, async || {
        let rows = user.list_conversations(0, "").await?.conversations;
        let row = rows.into_iter().find(|row| row.conversation_id == thread);
        let state = row.and_then(|row| row.state).context("no row")?;
        ensure!(state.last_seq >= last, "{state:?}");
        Ok(state.mentions)
    })
    .await
}

#[tokio::test]
async fn mentions_in_a_channel_reach_strangers_only_within_the_budget() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 2,
        replication_factor: 1,
        extra_config: format!("\n[clients]\nnew_contacts_per_day = {BUDGET}\n"),
        ..ClusterOptions::default()
    })
    .await?;
    let client = |user: &str| Client::builder(cluster.client_addresses()).user(user);
    let key = carillon_client::Credentials::default()
        .loopback()
        .token("carillon_development");
    let (backend, eve) = (client("ann").credentials(key).api()?, client("eve").api()?);
    let strangers = Vec::from_iter((0..2 * BUDGET).map(|number| format!("u{number}")));
    let create = v1::CreateConversationRequest {
        conversation_id: "news".to_owned(),
        request_id: "news".to_owned(),
        kind: v1::ConversationKind::Channel.into(),
        member_ids: [&strangers[..], &["eve".to_owned()]].concat(),
        update: Some(rpc::open_replies()),
        ..Default::default()
    };
    backend.call(create).await?;
    let thread = rpc::thread_id("news", backend.send("news", text("news")).await?.seq);
    let mention = |users: &[String]| v1::Content {
        mentioned_user_ids: users.to_vec(),
        ..text("look")
    };

    // The backend's mention needs no budget, and arrives after Eve's.
    eve.send(thread.as_str(), mention(&strangers)).await?;
    let last = backend.send(thread.as_str(), mention(&strangers)).await?;
    for (number, user) in strangers.iter().enumerate() {
        let mentions = mentions_in(&client(user).api()?, &thread, last.seq).await?;
        assert_eq!(mentions, 1 + u32::from(number < BUDGET), "{user}");
    }

    // A stranger costs budget only once, so the mentions of one user have their own limit.
    let first = &strangers[..1];
    for _comment in 0..RECENT_MENTIONS_MAX + 2 {
        eve.send(thread.as_str(), mention(first)).await?;
    }
    let last = backend.send(thread.as_str(), mention(first)).await?;
    let mentions = mentions_in(&client("u0").api()?, &thread, last.seq).await?;
    let of_backend = 2;
    assert_eq!(mentions, RECENT_MENTIONS_MAX + of_backend);
    Ok(())
}
