//! What notifies which device, through each transport, and what the providers' answers cause.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials, mentioning, text};
use carillon_proto::json;
use carillon_proto::v1::set_push_target_request::Transport;
use carillon_proto::v1::{
    self, ConversationKind, client_frame::Frame, notification::Kind, push_result::Outcome,
};
use carillon_tests::eventually;
use carillon_tests::harness::ClusterOptions;
use carillon_tests::push::{APP_ID, Answer, DeviceKeys, FakeDevice, FakeProviders, Provider};
use carillon_tests::session::Session;
use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    DELAY, NOTIFIED_LIMIT, Setup, about, case, has_only, keeps_only, notified, summary, wait_for,
};
use crate::webhooks::ReceivedEvents;

/// The default of `push.delay_while_active`.
const DELAY_WHILE_ACTIVE: Duration = Duration::from_secs(30);
/// More than the clocks of the nodes and of the test differ.
const CLOCK_ERROR: Duration = Duration::from_millis(500);
const PROVIDERS: [Provider; 4] = [
    Provider::Apns,
    Provider::ApnsSandbox,
    Provider::Fcm,
    Provider::WebPush,
];

#[tokio::test(flavor = "multi_thread")]
async fn events_notify_the_right_devices() -> Result<()> {
    let mut events = ReceivedEvents::listen().await?;
    let (extra_config, _secret) = events.config(&["notification_created"])?;
    let options = ClusterOptions {
        extra_config,
        ..ClusterOptions::default()
    };
    let setup = &Setup::start(FakeProviders::start().await?, "", options).await?;
    let mut failures = join_all([
        case("an idle tab silences no target", idle_tab(setup)),
        case("an active device delays the others", active_device(setup)),
        case("a dead stream silences no target", dead_stream(setup)),
        case("the badge counts large groups", large_groups(setup)),
        case("a read clears, except by Web Push", read_clears(setup)),
        case("a read in time prevents it", early_read(setup)),
        case("a token has one owner", second_owner(setup)),
        case(
            "a test names the wrong environment",
            wrong_environment(setup),
        ),
        case("the webhook carries it", webhook(setup, &mut events)),
        case("only a target without keys is readable", unencrypted(setup)),
        case("a contact request notifies", contact_request(setup)),
        case("an invitation notifies", invitation(setup)),
        case("a join request notifies", join_request(setup)),
        case("a waiting customer notifies", waiting_customer(setup)),
        case("the backend notifies", custom(setup)),
        case("a call rings at once", urgent(setup)),
        case("UNREGISTERED deletes the target", unregistered(setup)),
        case("a ban pauses the target", ban(setup)),
    ])
    .await;
    // These change the keys for all users.
    failures.push(case("an unusable key is a problem", unusable_key(setup)).await);
    failures.push(case("a revoked key is a problem", revoked_key(setup)).await);
    setup.finish(failures).await
}

fn backend(setup: &Setup) -> Result<BackendClient> {
    let addresses = setup.cluster.client_addresses();
    Ok(BackendClient::new(&addresses, Credentials::default())?)
}

async fn connect(setup: &Setup, node: u64, user: &str, device: &str) -> Result<Session> {
    let address = &setup.cluster.node(node).addresses().client;
    Ok(Session::open(address, user, device, None).await?.0)
}

async fn idle_tab(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.idle", "bob.idle");
    let update = Some(v1::ProfileUpdate {
        name: Some("Ann".to_owned()),
        ..Default::default()
    });
    let rename = v1::UpdateProfileRequest { update };
    setup.user(ann)?.call(rename).await?;
    let mut targets = Vec::new();
    for provider in PROVIDERS {
        targets.push(
            setup
                .target(bob, &format!("{provider:?}"), provider)
                .await?,
        );
    }
    let mut tab = connect(setup, 1, bob, "tab").await?;
    tab.push(Frame::Activity(v1::Activity { active: false }))
        .await?;
    let began = Instant::now();
    let sent = setup.greet(ann, bob).await?;
    let inbox_seq = tab.delivery().await?.inbox_seq;
    tab.push(Frame::CursorAck(v1::CursorAck { inbox_seq }))
        .await?;
    let expected = [about(Kind::Message, &sent)];
    for target in &targets {
        let found = notified(target, &expected[0], NOTIFIED_LIMIT).await?;
        let whole = v1::Notification {
            kind: Kind::Message.into(),
            conversation_id: sent.conversation.as_str().to_owned(),
            conversation_kind: ConversationKind::Direct.into(),
            seq: sent.seq,
            user_id: bob.to_owned(),
            sender_id: ann.to_owned(),
            sender_name: "Ann".to_owned(),
            text: "hello".to_owned(),
            badge: Some(1),
            created_at_ms: found.created_at_ms.max(sent.sent_at_ms),
            ..Default::default()
        };
        ensure!(found == whole, "{found:?} is not {whole:?}");
        let after = target.received()[0].at - began;
        ensure!(after + CLOCK_ERROR >= DELAY, "it came after {after:?}");
    }
    keeps_only(&targets[0], &expected).await?;
    for target in &targets {
        has_only(target, &expected)?;
    }
    let listed = setup.targets_of(bob).await?;
    let outcomes = listed.iter().filter_map(|one| one.last_result.as_ref());
    let accepted = outcomes.filter(|result| result.outcome() == Outcome::Accepted);
    ensure!(accepted.count() == targets.len(), "{listed:?}");
    Ok(())
}

/// Bob has an active desktop on each node, so the leader asks its own node and the others.
async fn active_device(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.active", "bob.active");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let mut desktops = Vec::new();
    for node in setup.cluster.node_ids() {
        let device = format!("desktop{node}");
        let target = setup.target(bob, &device, Provider::WebPush).await?;
        desktops.push((connect(setup, node, bob, &device).await?, target));
    }
    let began = Instant::now();
    let sent = setup.greet(ann, bob).await?;
    sleep(CLOCK_ERROR).await;
    for (stream, _) in &mut desktops {
        stream.heartbeat(1).await?;
    }
    let limit = DELAY_WHILE_ACTIVE + NOTIFIED_LIMIT;
    notified(&phone, &about(Kind::Message, &sent), limit).await?;
    let after = phone.received()[0].at - began;
    let has_waited = after + CLOCK_ERROR >= DELAY_WHILE_ACTIVE;
    ensure!(has_waited, "it came after {after:?}");
    desktops
        .iter()
        .try_for_each(|(_, target)| has_only(target, &[]))
}

async fn dead_stream(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.dead", "bob.dead");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let stream = connect(setup, 2, bob, "phone").await?;
    sleep(CLOCK_ERROR).await;
    let sent = setup.greet(ann, bob).await?;
    let open = keeps_only(&phone, &[]).await;
    open.context("while the stream is open")?;
    drop(stream);
    notified(&phone, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
    Ok(())
}

async fn large_groups(setup: &Setup) -> Result<()> {
    let (ann, bob, group, channel) = ("ann.large", "bob.large", "crowd", "posts");
    let phone = setup.target(bob, "phone", Provider::Fcm).await?;
    let (sender, reader) = (setup.user(ann)?, setup.user(bob)?);
    let create = v1::CreateConversationRequest {
        conversation_id: group.to_owned(),
        member_ids: vec![bob.to_owned()],
        request_id: "create".to_owned(),
        update: Some(v1::ConversationUpdate {
            large_group_threshold: Some(1),
            ..Default::default()
        }),
        ..Default::default()
    };
    sender.call(create).await?;
    sender
        .create_conversation(ConversationKind::Channel, Some(channel.into()), "", &[bob])
        .await?;
    let mention = || mentioning(text("look"), &[bob]);
    sender.send(group, mention()).await?;
    let second = sender.send(group, mention()).await?;
    let chatter = sender.send(group, text("for no user")).await?;
    let post = sender.send(channel, text("news")).await?;
    let direct = setup.greet(ann, bob).await?;
    for expected in [
        about(Kind::Mention, &second),
        about(Kind::Message, &post),
        about(Kind::Message, &direct),
    ] {
        notified(&phone, &expected, NOTIFIED_LIMIT).await?;
    }
    let all = phone.notifications()?;
    let last = all.iter().max_by_key(|one| one.created_at_ms);
    let listed = reader.list_conversations(10, "").await?.badge;
    let badges = (last.and_then(|last| last.badge), listed);
    ensure!(badges == (Some(4), 4), "the badges are {badges:?}: {all:?}");
    let unwanted = about(Kind::Message, &chatter);
    ensure!(all.iter().all(|one| summary(one) != unwanted), "{all:?}");
    Ok(())
}

async fn read_clears(setup: &Setup) -> Result<()> {
    let (ann, bob, group) = ("ann.clear", "bob.clear", "muted");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let tablet = setup.target(bob, "tablet", Provider::Fcm).await?;
    let browser = setup.target(bob, "browser", Provider::WebPush).await?;
    let (sender, reader) = (setup.user(ann)?, setup.user(bob)?);
    sender.create_group(Some(group.into()), "", &[bob]).await?;
    let mute = v1::UpdateConversationStateRequest {
        conversation_id: group.to_owned(),
        notifications: Some(v1::NotificationSetting {
            level: v1::NotificationLevel::None.into(),
            until_ms: 0,
        }),
        ..Default::default()
    };
    eventually(NOTIFIED_LIMIT, async || {
        reader.call(mute.clone()).await?;
        Ok(())
    })
    .await?;
    let muted = sender.send(group, text("hello")).await?;
    let sent = setup.greet(ann, bob).await?;
    let both = [about(Kind::Message, &sent), about(Kind::Clear, &sent)];
    for target in [&phone, &tablet, &browser] {
        notified(target, &both[0], NOTIFIED_LIMIT).await?;
    }
    setup.read(bob, &sent).await?;
    for target in [&phone, &tablet] {
        let clear = notified(target, &both[1], NOTIFIED_LIMIT).await?;
        ensure!(clear.badge == Some(0) && clear.user_id == bob, "{clear:?}");
    }
    setup.read(bob, &muted).await?;
    keeps_only(&phone, &both).await?;
    has_only(&tablet, &both)?;
    has_only(&browser, &both[..1])
}

async fn early_read(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.early", "bob.early");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let sent = setup.greet(ann, bob).await?;
    setup.read(bob, &sent).await?;
    keeps_only(&phone, &[]).await
}

/// Ann has signed out while her phone was offline, and a notification for her is pending.
async fn second_owner(setup: &Setup) -> Result<()> {
    let (ann, bob, cy) = ("ann.owner", "bob.owner", "cy.owner");
    let mut phone = setup.target(ann, "phone", Provider::Fcm).await?;
    setup.greet(cy, ann).await?;
    phone.keys = DeviceKeys::new()?;
    setup.user(bob)?.call(phone.request("phone")).await?;
    let left = setup.targets_of(ann).await?;
    ensure!(left.is_empty(), "Ann still has {left:?}");
    setup.greet(cy, ann).await?;
    let expected = [about(Kind::Message, &setup.greet(cy, bob).await?)];
    notified(&phone, &expected[0], NOTIFIED_LIMIT).await?;
    keeps_only(&phone, &expected).await
}

async fn wrong_environment(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.sandbox", "bob.sandbox");
    let mut phone = setup.providers.device(Provider::ApnsSandbox)?;
    phone.transport = Transport::Apns(v1::Apns {
        token: phone.token.clone(),
        sandbox: false,
    });
    setup.user(bob)?.call(phone.request("phone")).await?;
    setup.greet(ann, bob).await?;
    let check = |target: Option<&v1::PushTarget>| -> Result<()> {
        let result = target.context("no target")?.last_result.as_ref();
        let result = result.context("the target has no result")?;
        let names_cause = ["BadDeviceToken", "sandbox = true"]
            .iter()
            .all(|part| result.message.contains(part));
        let is_rejected = (result.outcome(), result.status) == (Outcome::Rejected, 400);
        ensure!(is_rejected && names_cause, "{result:?}");
        Ok(())
    };
    eventually(NOTIFIED_LIMIT, async || {
        check(setup.targets_of(bob).await?.first())
    })
    .await?;

    let tablet = setup.target(bob, "tablet", Provider::Fcm).await?;
    let request = v1::TestPushTargetsRequest {
        user_id: bob.to_owned(),
    };
    let tested = backend(setup)?.call(request).await?.devices;
    ensure!(tested.len() == 2, "{tested:?}");
    check(tested[0].push_target.as_ref()).context("in the test")?;
    let result = tested[1].push_target.as_ref();
    let outcome = result.and_then(|target| Some(target.last_result.as_ref()?.outcome()));
    ensure!(outcome == Some(Outcome::Accepted), "{tested:?}");
    wait_for(&tablet, Duration::ZERO, |one| one.user_id == bob).await?;
    check(setup.targets_of(bob).await?.first()).context("after the test")
}

async fn webhook(setup: &Setup, events: &mut ReceivedEvents) -> Result<()> {
    let (ann, bob, token) = ("ann.webhook", "bob.webhook", "token-of-hms");
    let keys = DeviceKeys::new()?;
    let request = keys.request("phone", Transport::WebhookToken(token.to_owned()));
    setup.user(bob)?.call(request).await?;
    let sent = setup.greet(ann, bob).await?;
    for kind in [Kind::Message, Kind::Clear] {
        let event = events.next_of("notification_created").await;
        let event = event.with_context(|| format!("{kind:?} is missing"))?;
        let created: v1::NotificationCreated = json::from_value(event)?;
        let target = [&created.user_id, &created.device_id, &created.webhook_token];
        ensure!(
            target.map(String::as_str) == [bob, "phone", token],
            "{created:?}"
        );
        ensure!(created.silent == (kind == Kind::Clear), "{created:?}");
        let found = keys.decrypt(&created.payload)?;
        ensure!(summary(&found) == about(kind, &sent), "{found:?}");
        ensure!(created.notification.is_none(), "{created:?}");
        setup.read(bob, &sent).await?;
    }

    let request = without_keys("phone", Transport::WebhookToken(token.to_owned()));
    setup.user(bob)?.call(request).await?;
    setup.greet(ann, bob).await?;
    let event = events.next_of("notification_created").await?;
    let is_readable = event["notification"]["text"] == "hello" && event["payload"].is_null();
    ensure!(is_readable, "{event}");
    Ok(())
}

fn without_keys(device: &str, transport: Transport) -> v1::SetPushTargetRequest {
    v1::SetPushTargetRequest {
        device_id: device.to_owned(),
        app_id: APP_ID.to_owned(),
        transport: Some(transport),
        unencrypted: true,
        ..Default::default()
    }
}

/// Waits until the last request for a device has this value at a JSON pointer.
async fn provider_reads(device: &FakeDevice, pointer: &str, expected: &Value) -> Result<()> {
    eventually(NOTIFIED_LIMIT, async || {
        let last = device.received().pop().context("no request")?;
        let body: Value = serde_json::from_slice(&last.body)?;
        ensure!(body.pointer(pointer) == Some(expected), "{pointer}: {body}");
        Ok(())
    })
    .await
}

async fn unencrypted(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.readable", "bob.readable");
    let private = setup.target(bob, "tablet", Provider::Apns).await?;
    let iphone = setup.providers.device(Provider::Apns)?;
    let android = setup.providers.device(Provider::Fcm)?;
    for (name, device) in [("iphone", &iphone), ("android", &android)] {
        let request = without_keys(name, device.transport.clone());
        setup.user(bob)?.call(request).await?;
    }
    let sent = setup.greet(ann, bob).await?;
    notified(&private, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
    let body = String::from_utf8(private.received()[0].body.to_vec())?;
    ensure!(!body.contains("hello") && !body.contains(ann), "{body}");
    let alert = serde_json::json!({"title": ann, "body": "hello"});
    provider_reads(&android, "/message/notification", &alert).await?;
    provider_reads(&iphone, "/aps/alert", &alert).await?;
    provider_reads(&iphone, "/aps/badge", &Value::from(1)).await?;
    provider_reads(&iphone, "/carillon_json/seq", &Value::from(sent.seq)).await?;

    let mut spoiler = text("the butler");
    spoiler.styles.push(v1::TextStyle {
        start: 4,
        length: 6,
        style: Some(v1::text_style::Style::Emphasis(
            v1::Emphasis::Spoiler.into(),
        )),
    });
    let sent = setup.user(ann)?.send(sent.conversation, spoiler).await?;
    provider_reads(&iphone, "/aps/alert/body", &Value::from("New message")).await?;
    setup.read(bob, &sent).await?;
    provider_reads(&iphone, "/aps", &serde_json::json!({"badge": 0})).await
}

async fn contact_request(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.contact", "bob.contact");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let request = v1::AddContactRequest {
        user_id: bob.to_owned(),
        message: "we met yesterday".to_owned(),
    };
    setup.user(ann)?.call(request).await?;
    wait_for(&phone, NOTIFIED_LIMIT, |one| {
        (one.kind(), one.conversation_kind()) == (Kind::Request, ConversationKind::Direct)
            && one.sender_id == ann
            && one.text == "we met yesterday"
    })
    .await
    .map(drop)
}

async fn invitation(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.invitation", "bob.invitation");
    let phone = setup.target(bob, "phone", Provider::Fcm).await?;
    let update = Some(v1::UserSettings {
        can_add: v1::Who::Nobody.into(),
        ..Default::default()
    });
    let request = v1::UpdateSettingsRequest { update };
    setup.user(bob)?.call(request).await?;
    let inviter = setup.user(ann)?;
    inviter
        .create_group(Some("club".into()), "Club", &[bob])
        .await?;
    wait_for(&phone, NOTIFIED_LIMIT, |one| {
        (one.kind(), one.conversation_kind()) == (Kind::Request, ConversationKind::Group)
            && one.sender_id == ann
            && one.conversation_name == "Club"
    })
    .await
    .map(drop)
}

async fn join_request(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.join", "bob.join");
    let phone = setup.target(bob, "phone", Provider::Fcm).await?;
    let create = v1::CreateConversationRequest {
        conversation_id: "choir".to_owned(),
        request_id: "choir".to_owned(),
        update: Some(v1::ConversationUpdate {
            join_rule: v1::JoinRule::OnRequest.into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    setup.user(bob)?.call(create).await?;
    let join = v1::JoinConversationRequest {
        conversation_id: "choir".to_owned(),
        message: "cheap watches".to_owned(),
        ..Default::default()
    };
    setup.user(ann)?.call(join).await?;
    let found = wait_for(&phone, NOTIFIED_LIMIT, |one| {
        one.kind() == Kind::JoinRequest
    })
    .await?;
    ensure!(found.sender_id == ann && found.text.is_empty(), "{found:?}");
    Ok(())
}

async fn waiting_customer(setup: &Setup) -> Result<()> {
    let (owner, agent, customer) = ("owner.support", "agent.support", "ann.support");
    let phone = setup.target(agent, "phone", Provider::Apns).await?;
    let (creator, kind) = (setup.user(owner)?, ConversationKind::SupportTeam);
    creator
        .create_conversation(kind, Some("desk".into()), "Help", &[agent])
        .await?;
    let (sender, conversation) = (setup.user(customer)?, format!("support:desk,{customer}"));
    let sent = sender.send(conversation, text("it is broken")).await?;
    let found = notified(&phone, &about(Kind::Support, &sent), NOTIFIED_LIMIT).await?;
    let is_right = found.sender_id == customer && found.text == "it is broken";
    ensure!(is_right, "{found:?}");
    Ok(())
}

async fn custom(setup: &Setup) -> Result<()> {
    let users = ["ann.custom", "bob.custom"];
    let mut phones = Vec::new();
    for user in users {
        phones.push((user, setup.target(user, "phone", Provider::Fcm).await?));
    }
    let request = v1::SendNotificationRequest {
        user_ids: [users[0], "without.targets", users[1]]
            .map(str::to_owned)
            .to_vec(),
        notification_id: "order-7".to_owned(),
        title: "Shipped".to_owned(),
        text: "It arrives today.".to_owned(),
        data: "/orders/7".to_owned(),
        urgent: false,
    };
    backend(setup)?.call(request.clone()).await?;
    for (user, phone) in &phones {
        wait_for(phone, NOTIFIED_LIMIT, |one| {
            one.kind() == Kind::Custom
                && one.user_id == *user
                && one.notification_id == request.notification_id
                && one.conversation_name == request.title
                && one.text == request.text
                && one.data == request.data
        })
        .await?;
    }
    Ok(())
}

async fn urgent(setup: &Setup) -> Result<()> {
    let bob = "bob.urgent";
    let phone = setup.target(bob, "phone", Provider::WebPush).await?;
    let _desktop = connect(setup, 1, bob, "desktop").await?;
    let request = v1::SendNotificationRequest {
        user_ids: vec![bob.to_owned()],
        notification_id: "call".to_owned(),
        title: "Ann calls".to_owned(),
        urgent: true,
        ..Default::default()
    };
    backend(setup)?.call(request).await?;
    wait_for(&phone, DELAY_WHILE_ACTIVE / 2, |one| one.expires_at_ms > 0).await?;
    let ttl_s: u32 = phone.received()[0].headers["ttl"].to_str()?.parse()?;
    ensure!(ttl_s <= 60, "the provider keeps it for {ttl_s} s");
    Ok(())
}

async fn unregistered(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.removed", "bob.removed");
    for provider in PROVIDERS {
        let target = setup
            .target(bob, &format!("{provider:?}"), provider)
            .await?;
        target.answer(Answer::Unregistered);
    }
    let kept = setup.target(bob, "kept", Provider::Fcm).await?;
    let sent = setup.greet(ann, bob).await?;
    notified(&kept, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
    eventually(NOTIFIED_LIMIT, async || {
        let left = setup.targets_of(bob).await?;
        ensure!(left.len() == 1, "these targets are left: {left:?}");
        Ok(())
    })
    .await
}

async fn ban(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.ban", "bob.ban");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    let backend = backend(setup)?;
    backend.ban_user(bob, None, "spam").await?;
    setup.greet(ann, bob).await?;
    keeps_only(&phone, &[]).await.context("during the ban")?;
    let user_id = bob.to_owned();
    backend.call(v1::ReactivateUserRequest { user_id }).await?;
    let expected = [about(Kind::Message, &setup.greet(ann, bob).await?)];
    notified(&phone, &expected[0], NOTIFIED_LIMIT).await?;
    has_only(&phone, &expected)
}

/// Waits for a problem with a text. Then writes the right keys, and waits until no problem is left.
async fn mend_keys(setup: &Setup, cause: &str) -> Result<()> {
    let cluster = &setup.cluster;
    let named = cluster.wait_problem(|problem| problem.message.contains(cause));
    let named = named.await;
    setup.providers.write_keys()?;
    named?;
    cluster.wait_no_problems().await
}

async fn unusable_key(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.unusable", "bob.unusable");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    setup.cluster.wait_no_problems().await?;
    setup.providers.write("apns.p8", "no key")?;
    let sent = setup.greet(ann, bob).await?;
    let with_old_key = notified(&phone, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await;
    mend_keys(setup, "apns.p8").await?;
    with_old_key.context("with the previous key").map(drop)
}

async fn revoked_key(setup: &Setup) -> Result<()> {
    let (ann, bob) = ("ann.revoked", "bob.revoked");
    let phone = setup.target(bob, "phone", Provider::Apns).await?;
    setup.providers.revoke_keys()?;
    setup.greet(ann, bob).await?;
    mend_keys(setup, "InvalidProviderToken").await?;
    let sent = setup.greet(ann, bob).await?;
    notified(&phone, &about(Kind::Message, &sent), NOTIFIED_LIMIT).await?;
    Ok(())
}
