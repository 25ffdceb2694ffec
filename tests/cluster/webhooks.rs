//! Webhooks to the application backend: all acknowledged messages, although the backend and nodes
//! are down at times, and the messages that offline users miss.

use std::collections::HashSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use aws_lc_rs::hmac;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use carillon_client::proto::webhook_event::Event;
use carillon_client::proto::{self as v1, QuietHours, UserSettings};
use carillon_client::{Api, BackendClient, Client, Credentials, Range, text};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, since_epoch};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

const SECRET: &[u8] = b"not so secret: a test's";
const GROUP: &str = "team";
/// Time limit until an event arrives. Nodes retry after 30 s at most.
const EVENT_LIMIT: Duration = Duration::from_secs(60);
/// An unexpected event would arrive within this time.
const QUIET: Duration = Duration::from_secs(6);
/// Text of messages that the backend always rejects.
pub(super) const POISON: &str = "poison";
/// Messages before a node is killed, and again before it restarts.
const MESSAGES: u32 = 20;

/// The application backend.
struct Receiver {
    is_away: AtomicBool,
    told: mpsc::UnboundedSender<Value>,
}

/// The events that the backend has received, in order.
pub(super) struct ReceivedEvents {
    address: SocketAddr,
    receiver: Arc<Receiver>,
    events: mpsc::UnboundedReceiver<Value>,
    ids: HashSet<String>,
}

/// Checks the signature as the Standard Webhooks specification says.
fn is_signed(headers: &HeaderMap, body: &[u8]) -> Option<bool> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let (id, at) = (header("webhook-id")?, header("webhook-timestamp")?);
    let mut signed = format!("{id}.{at}.").into_bytes();
    signed.extend(body);
    let signature = header("webhook-signature")?.strip_prefix("v1,")?;
    let signature = STANDARD.decode(signature).ok()?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET);
    let is_now = since_epoch().as_secs().abs_diff(at.parse().ok()?) < 60;
    Some(is_now && hmac::verify(&key, &signed, &signature).is_ok())
}

async fn take(
    State(receiver): State<Arc<Receiver>>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    if receiver.is_away.load(Ordering::Relaxed) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    if is_signed(&headers, &body) != Some(true) {
        return StatusCode::UNAUTHORIZED;
    }
    let Ok(batch) = serde_json::from_slice::<Value>(&body) else {
        return StatusCode::BAD_REQUEST;
    };
    if batch.to_string().contains(POISON) {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }
    for event in batch["events"].as_array().into_iter().flatten() {
        // The test may already have dropped the receiver.
        let _ = receiver.told.send(event.clone());
    }
    StatusCode::NO_CONTENT
}

impl ReceivedEvents {
    pub(super) async fn listen() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (told, events) = mpsc::unbounded_channel();
        let receiver = Arc::new(Receiver {
            is_away: AtomicBool::new(false),
            told,
        });
        let app = Router::new()
            .route("/events", post(take))
            .route("/review", post(review))
            .with_state(receiver.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        Ok(Self {
            address,
            receiver,
            events,
            ids: HashSet::new(),
        })
    }

    /// The nodes' settings that send these events here, and the file of their secret.
    pub(super) fn config(&self, events: &[&str]) -> Result<(String, tempfile::NamedTempFile)> {
        let mut secret = tempfile::NamedTempFile::new()?;
        writeln!(secret, "whsec_{}", STANDARD.encode(SECRET))?;
        let (url, path) = (format!("http://{}/events", self.address), secret.path());
        let config =
            format!("\n[webhooks]\nurl = {url:?}\nsecret_file = {path:?}\nevents = {events:?}\n");
        Ok((config, secret))
    }

    /// Returns the events that have arrived, without repetitions.
    pub(super) fn arrived(&mut self) -> Vec<Value> {
        let mut events = Vec::new();
        while let Ok(event) = self.events.try_recv() {
            let id = event["id"].as_str().unwrap_or_default();
            if self.ids.insert(id.to_owned()) {
                events.push(event);
            }
        }
        events
    }

    pub(super) fn be_away(&self, is_away: bool) {
        self.receiver.is_away.store(is_away, Ordering::Relaxed);
    }

    /// Returns the next event, without repetitions.
    async fn next(&mut self) -> Result<Value> {
        let next = async {
            loop {
                let event = self.events.recv().await.context("the server ended")?;
                let id = event["id"].as_str().context("an event without an id")?;
                if self.ids.insert(id.to_owned()) {
                    return anyhow::Ok(event);
                }
            }
        };
        timeout(EVENT_LIMIT, next)
            .await
            .context("no new event has arrived")?
    }

    /// Returns the next event of this kind.
    pub(super) async fn next_of(&mut self, kind: &str) -> Result<Value> {
        loop {
            let event = self.next().await?;
            if !event[kind].is_null() {
                return Ok(event[kind].clone());
            }
        }
    }

    /// Checks that no event of this kind arrives for a while.
    async fn none_of(&mut self, kind: &str) -> Result<()> {
        match timeout(QUIET, self.next_of(kind)).await {
            Err(_) => Ok(()),
            Ok(event) => anyhow::bail!("unexpected event: {}", event?),
        }
    }
}

/// Starts a cluster that sends these events. `review` has further settings of the review webhook;
/// with `None` there is no review.
async fn cluster(
    told: &ReceivedEvents,
    events: &[&str],
    review: Option<&str>,
) -> Result<(Cluster, tempfile::NamedTempFile)> {
    let (config, secret) = told.config(events)?;
    let url = format!("http://{}", told.address);
    let review = review.map(|more| format!("[webhooks.review]\nurl = \"{url}/review\"\n{more}\n"));
    let options = ClusterOptions {
        shards: 4,
        extra_config: format!("{config}{}", review.unwrap_or_default()),
        ..ClusterOptions::default()
    };
    Ok((Cluster::start(options).await?, secret))
}

fn api(cluster: &Cluster, user: &str) -> Result<Api> {
    Ok(Client::builder(cluster.client_addresses())
        .user(user)
        .api()?)
}

/// Returns the dead letters: the ids of the events, and the texts of their messages.
async fn rejected(server: &BackendClient) -> Result<Vec<(String, String)>> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        // One event per page, to test that the next page continues where the last one ended.
        let request = v1::ListDeadLettersRequest {
            page_size: 1,
            page_token: token,
        };
        let page = server.call(request).await?;
        for rejected in page.events {
            assert_eq!(rejected.status, 422);
            let event = rejected.event.context("no event")?;
            let Some(Event::MessageCreated(message)) = event.event else {
                bail!("{} is an event of another kind", event.id);
            };
            let words = message.content().map(|content| content.text.clone());
            all.push((event.id, words.unwrap_or_default()));
        }
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

fn body(message: &Value) -> &str {
    message["content"]["text"].as_str().unwrap_or("")
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_are_ordered_and_complete_across_crashes() -> Result<()> {
    let mut told = ReceivedEvents::listen().await?;
    let (mut cluster, _secret) = cluster(&told, &["message_created"], None).await?;
    let ann = api(&cluster, "ann")?;
    ann.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let generation = ann.list_conversations(1, "").await?.history_generation;
    let event_of = |seq: u64| {
        let id = format!("message_created/{GROUP}/{seq}/{generation}");
        (id, POISON.to_owned())
    };
    let first_rejected = event_of(ann.send(GROUP, text(POISON)).await?.seq);
    eventually(EVENT_LIMIT, async || {
        let listed = rejected(&server).await?;
        ensure!(
            listed == [first_rejected.clone()],
            "dead letters: {listed:?}"
        );
        Ok(())
    })
    .await?;
    let mut sent = Vec::new();
    let mut say = async |words: &str| -> Result<()> {
        sent.push(ann.send(GROUP, text(words)).await?.seq);
        Ok(())
    };
    for victim in cluster.node_ids() {
        for _ in 0..MESSAGES {
            say("hello").await?;
        }
        told.be_away(true);
        cluster.kill9(victim).await?;
        for _ in 0..MESSAGES {
            say("hello").await?;
        }
        told.be_away(false);
        cluster.restart(victim).await?;
    }
    say(POISON).await?;
    say("last").await?;
    let last_rejected = sent.remove(sent.len() - 2);
    let mut seen = Vec::new();
    while seen.len() < sent.len() {
        let message = told.next_of("message_created").await?;
        ensure!(message["conversation_id"] == GROUP, "{message}");
        // The system message of the group has no text.
        if !body(&message).is_empty() {
            seen.push(message["seq"].as_u64().context("a message without seq")?);
        }
    }
    assert_eq!(seen, sent, "events are missing or out of order");
    let edit = v1::EditMessageRequest {
        conversation_id: GROUP.to_owned(),
        seq: sent[0],
        content: Some(text("hello again")),
    };
    ann.call(edit).await?;
    let entry = told.next_of("message_created").await?;
    let edited = &entry["system"]["message_edited"]["message"];
    assert_eq!(body(edited), "hello again", "{entry}");
    ensure!(
        !seen.contains(&last_rejected),
        "the rejected event was sent again"
    );
    told.none_of("message_created").await?;
    // Every node was killed since the first dead letter, including its leader.
    let both = [first_rejected, event_of(last_rejected)];
    ensure!(told.ids.iter().all(|id| id.ends_with(&generation)));
    let of_lost_history = both[0].0.replace(&generation, "other");
    let delete = |id: &str| v1::DeleteDeadLettersRequest {
        ids: vec![id.to_owned()],
    };
    server.call(delete(&of_lost_history)).await?;
    assert_eq!(rejected(&server).await?, both);
    for _ in 0..2 {
        server.call(delete(&both[0].0)).await?;
        assert_eq!(rejected(&server).await?, both[1..]);
    }

    let ids = both.map(|(id, _)| id).to_vec();
    let request = v1::RetryDeadLettersRequest { ids };
    for (status, remaining) in [(422, 1), (204, 0)] {
        let retried = server.call(request.clone()).await?.events;
        let results = retried.iter().filter_map(|event| event.result.as_ref());
        let statuses: Vec<u32> = results.map(|result| result.status).collect();
        assert_eq!(statuses, [status]);
        assert_eq!(rejected(&server).await?.len(), remaining);
        ann.edit_message(GROUP, last_rejected, text("mended"))
            .await?;
    }
    check_diagnosis(&mut told, &cluster, &server).await
}

/// A test event is signed, and all calls for diagnosis name a webhook that fails.
async fn check_diagnosis(
    told: &mut ReceivedEvents,
    cluster: &Cluster,
    server: &BackendClient,
) -> Result<()> {
    let address = format!("http://{}/events", told.address);
    for (is_away, status) in [(false, 204), (true, 503)] {
        told.be_away(is_away);
        let tested = server.call(v1::TestWebhookRequest {}).await?;
        let result = tested.result.context("no result")?;
        assert_eq!((&result.address, result.status), (&address, status));
    }
    told.next_of("test").await?;
    api(cluster, "ann")?.send(GROUP, text("waits")).await?;
    cluster
        .wait_problem(|problem| problem.message.contains(&address))
        .await?;
    let errors = server
        .call(v1::ListRecentErrorsRequest::default())
        .await?
        .errors;
    assert!(
        errors.iter().any(|error| error.operation == address),
        "{errors:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_events_are_sent_for_offline_users_only() -> Result<()> {
    let mut told = ReceivedEvents::listen().await?;
    let (cluster, _secret) = cluster(&told, &["message_missed"], None).await?;
    let addresses = cluster.client_addresses();
    let bob = Client::builder(addresses.clone())
        .user("bob")
        .device("phone")
        .connect()
        .await?;
    // A message counts as delivered to the device once the app has read it.
    let mut events = bob.events().context("the events of a new client")?;
    tokio::spawn(async move { while events.next().await.is_some() {} });
    let ann = api(&cluster, "ann")?;
    ann.create_group(Some(GROUP.into()), "The team", &["bob", "cy"])
        .await?;
    ann.send(GROUP, text("one")).await?;
    ann.send(GROUP, text("two")).await?;
    for (words, badge) in [("one", 2), ("two", 2)] {
        let missed = told.next_of("message_missed").await?;
        assert_eq!(missed["user_id"], "cy", "bob is online: {missed}");
        assert_eq!(body(&missed["message"]), words);
        assert_eq!(missed["conversation"]["name"], "The team");
        assert_eq!(missed["badge"], badge);
    }
    told.none_of("message_missed").await?;
    bob.close().await;
    ann.send(GROUP, text("three")).await?;
    let mut users = Vec::new();
    for _ in 0..2 {
        let missed = told.next_of("message_missed").await?;
        assert_eq!(body(&missed["message"]), "three", "{missed}");
        users.push(missed["user_id"].as_str().unwrap_or("").to_owned());
    }
    users.sort();
    assert_eq!(users, ["bob", "cy"]);
    let block = v1::BlockUserRequest {
        user_id: "ann".to_owned(),
        ..Default::default()
    };
    api(&cluster, "bob")?.call(block).await?;
    ann.send(GROUP, text("four")).await?;
    let missed = told.next_of("message_missed").await?;
    assert_eq!(missed["user_id"], "cy", "bob blocks ann: {missed}");
    told.none_of("message_missed").await
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_events_are_quiet_in_the_time_zone_of_the_user() -> Result<()> {
    const DAY_MINUTES: u64 = 24 * 60;
    /// India is 5:30 hours ahead of UTC all year.
    const AHEAD_MINUTES: u64 = 330;
    let mut told = ReceivedEvents::listen().await?;
    let (cluster, _secret) = cluster(&told, &["message_missed"], None).await?;
    let in_india = since_epoch().as_secs() / 60 + AHEAD_MINUTES;
    let around_now = QuietHours {
        from_minute: ((in_india - 60) % DAY_MINUTES) as u32,
        to_minute: ((in_india + 60) % DAY_MINUTES) as u32,
    };
    let ann = api(&cluster, "ann")?;
    for (user, time_zone, is_quiet) in [("bob", "Asia/Kolkata", true), ("cy", "", false)] {
        let settings = UserSettings {
            quiet_hours: Some(around_now),
            time_zone: Some(time_zone.to_owned()),
            ..Default::default()
        };
        let request = v1::UpdateSettingsRequest {
            update: Some(settings),
        };
        api(&cluster, user)?.call(request).await?;
        ann.send(format!("@{user}"), text("awake?")).await?;
        let missed = told.next_of("message_missed").await?;
        assert_eq!(missed["user_id"], user);
        assert_eq!(missed["quiet"] == true, is_quiet, "{missed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn annotated_events_report_each_reaction_and_pin() -> Result<()> {
    let mut told = ReceivedEvents::listen().await?;
    let (cluster, _secret) = cluster(&told, &["message_annotated"], None).await?;
    let (ann, bob) = (api(&cluster, "ann")?, api(&cluster, "bob")?);
    ann.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    let seq = ann.send(GROUP, text("lunch?")).await?.seq;
    let mut expect = async |user: &str, revision: u64, change: &str, value: Value| -> Result<()> {
        let expected = json!({
            "user_id": user, "conversation_id": GROUP, "seq": seq,
            "revision": revision, change: value,
        });
        assert_eq!(told.next_of("message_annotated").await?, expected);
        Ok(())
    };
    bob.add_reaction(GROUP, seq, "👍").await?;
    expect("bob", 1, "reaction_added", "👍".into()).await?;
    // A call that changes nothing causes no event.
    bob.add_reaction(GROUP, seq, "👍").await?;
    ann.pin_message(GROUP, seq).await?;
    expect("ann", 2, "pinned", true.into()).await?;
    let delete = v1::DeleteReactionRequest {
        conversation_id: GROUP.to_owned(),
        seq,
        reaction: "👍".to_owned(),
        ..Default::default()
    };
    bob.call(delete).await?;
    expect("bob", 3, "reaction_deleted", "👍".into()).await?;
    let unpin = v1::UnpinMessageRequest {
        conversation_id: GROUP.to_owned(),
        seq,
    };
    ann.call(unpin).await?;
    expect("ann", 4, "pinned", false.into()).await
}

/// The review webhook: it rejects some texts and replaces others.
async fn review(
    State(receiver): State<Arc<Receiver>>,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, String) {
    if receiver.is_away.load(Ordering::Relaxed) {
        return (StatusCode::SERVICE_UNAVAILABLE, String::new());
    }
    if is_signed(&headers, &body) != Some(true) {
        return (StatusCode::UNAUTHORIZED, String::new());
    }
    let message: Value = serde_json::from_slice(&body).unwrap_or_default();
    let verdict = match message["content"]["text"].as_str() {
        Some("spam") => r#"{"rejection_reason": "no advertising"}"#,
        Some("darn") => r#"{"content": {"text": "d***"}}"#,
        Some("offer") => r#"{"content": {"text": "offer", "attributes": {"price": "ask"}}}"#,
        _ => "",
    };
    (StatusCode::OK, verdict.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn review_webhook_rejects_and_changes_messages() -> Result<()> {
    let told = ReceivedEvents::listen().await?;
    let policy = Some("failure_policy = \"reject\"\nkinds = [\"message\", \"contact_request\"]");
    let declared = "[search]\nenabled = false\nattributes = { price = \"number\" }";
    let config = policy.map(|policy| format!("{policy}\n{declared}"));
    let (cluster, _secret) = cluster(&told, &[], config.as_deref()).await?;
    let ann = api(&cluster, "ann")?;
    let client = Client::builder(cluster.client_addresses())
        .user("bob")
        .device("phone")
        .connect()
        .await?;
    ann.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    let rejected = ann
        .send(GROUP, text("spam"))
        .await
        .expect_err("the rejected message was accepted");
    ensure!(
        rejected.to_string().contains("no advertising"),
        "{rejected}"
    );
    client
        .send(GROUP, text("spam"))
        .await
        .expect_err("the rejected message was accepted on a stream");
    let replaced = ann.send(GROUP, text("offer")).await;
    let reason = replaced.as_ref().err().and_then(|error| error.reason());
    ensure!(reason == Some("INVALID_ATTRIBUTE"), "{replaced:?}");
    ann.send(GROUP, text("hello")).await?;
    let darn = client.send(GROUP, text("darn")).await?;
    ann.edit_message(GROUP, 2, text("spam"))
        .await
        .expect_err("the rejected edit was accepted");
    for says in ["spam", "darn"] {
        let request = v1::AddContactRequest {
            user_id: "cem".to_owned(),
            message: says.to_owned(),
        };
        let added = ann.call(request).await;
        let reason = added.as_ref().err().and_then(|error| error.reason());
        ensure!(reason == Some("REJECTED_BY_REVIEW"), "{says}: {added:?}");
    }
    // Names of groups are not among the kinds.
    ann.create_group(None, "spam", &[]).await?;
    told.be_away(true);
    let once = Client::builder(cluster.client_addresses())
        .user("ann")
        .call_timeout(Duration::from_secs(1))
        .api()?;
    once.send(GROUP, text("unseen"))
        .await
        .expect_err("a message was accepted without a review");
    let page = ann.list_messages(GROUP, Range::after(0)).await?;
    let said = page
        .messages
        .iter()
        .filter_map(|message| Some(message.content()?.text.as_str()));
    assert_eq!(said.collect::<Vec<_>>(), ["hello", "d***"]);
    assert_eq!(darn.seq, 3);
    client.close().await;
    Ok(())
}

/// Events about reads and devices, and messages that are accepted without a review. One cluster
/// tests both.
#[tokio::test(flavor = "multi_thread")]
async fn read_and_presence_events_are_sent_and_unreviewed_messages_accepted() -> Result<()> {
    let mut told = ReceivedEvents::listen().await?;
    let events = ["message_read", "presence_changed"];
    let (cluster, _secret) = cluster(&told, &events, Some("")).await?;
    let ann = api(&cluster, "ann")?;
    ann.create_group(Some(GROUP.into()), GROUP, &["bob"])
        .await?;
    let bob = Client::builder(cluster.client_addresses())
        .user("bob")
        .device("phone")
        .platform("ios")
        .connect()
        .await?;
    let came = told.next_of("presence_changed").await?;
    assert_eq!(
        (&came["user_id"], &came["device_id"]),
        (&"bob".into(), &"phone".into())
    );
    assert_eq!(
        (&came["platform"], &came["online"]),
        (&"ios".into(), &true.into())
    );
    told.be_away(true);
    for (number, sent) in [
        (2, ann.send(GROUP, text("unseen")).await?),
        (3, bob.send(GROUP, text("unseen, too")).await?),
    ] {
        assert_eq!(sent.seq, number, "accepted without a review");
    }
    told.be_away(false);
    ann.send(GROUP, text("spam"))
        .await
        .expect_err("the review webhook works again");
    bob.api().mark_read(GROUP, 2).await?;
    let read = told.next_of("message_read").await?;
    assert_eq!(
        (&read["user_id"], &read["read_seq"]),
        (&"bob".into(), &2.into())
    );
    bob.close().await;
    let left = told.next_of("presence_changed").await?;
    assert!(left["online"].is_null(), "{left}");
    Ok(())
}
