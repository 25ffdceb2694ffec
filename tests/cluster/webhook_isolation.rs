//! A failure of a webhook that one sender causes affects only that sender.

use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use carillon_client::{BackendClient, Client, Credentials, text};
use carillon_proto::admin::ProblemKind;
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::rpc::{self, Chat};
use carillon_tests::session::Session;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The limit of request bodies that Express has by default.
const BODY_BYTES_MAX: usize = 100 << 10;
/// Words on which the backend fails, each in another way.
const POISONS: [&str; 5] = ["crash", "firewall", "garbage", "close", "hang"];
/// An event that nothing delays arrives within this time.
const PROMPTLY: Duration = Duration::from_secs(5);
/// An event that keeps failing becomes a dead letter within this time.
const DEAD_LETTER_LIMIT: Duration = Duration::from_secs(240);

/// The application backend.
#[derive(Default)]
struct Backend {
    /// A poison that applies to all requests.
    outage: Mutex<Option<&'static str>>,
    /// The number of requests that it has left without a response.
    hanging: AtomicUsize,
    events: Mutex<Vec<Value>>,
}

impl Backend {
    fn set_outage(&self, poison: Option<&'static str>) {
        *self.outage.lock().expect("not poisoned") = poison;
    }

    /// Checks that an accepted event has a value at this JSON pointer.
    fn has_event(&self, pointer: &str, value: &str) -> Result<()> {
        let events = self.events.lock().expect("not poisoned");
        let is_meant =
            |event: &Value| event.pointer(pointer).and_then(Value::as_str) == Some(value);
        ensure!(
            events.iter().any(is_meant),
            "no {value} at {pointer}: {events:?}"
        );
        Ok(())
    }
}

async fn respond(State(backend): State<Arc<Backend>>, body: Bytes) -> Response {
    if body.len() > BODY_BYTES_MAX {
        return StatusCode::PAYLOAD_TOO_LARGE.into_response();
    }
    let json = String::from_utf8_lossy(&body).into_owned();
    let outage = *backend.outage.lock().expect("not poisoned");
    let poison = POISONS
        .into_iter()
        .find(|word| json.contains(&format!(":\"{word}\"")));
    match outage.or(poison) {
        Some("crash") => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Some("firewall") => StatusCode::FORBIDDEN.into_response(),
        Some("garbage") => "<html>".into_response(),
        Some("close") => {
            let broken = Err::<Bytes, _>(std::io::Error::other("closed"));
            Body::from_stream(futures_util::stream::iter([broken])).into_response()
        }
        Some(_) => {
            backend.hanging.fetch_add(1, Ordering::Relaxed);
            std::future::pending().await
        }
        None if json.contains("spam") => r#"{"rejection_reason": "no"}"#.into_response(),
        None => {
            let batch: Value = serde_json::from_str(&json).unwrap_or_default();
            let events = batch["events"].as_array().into_iter().flatten().cloned();
            backend.events.lock().expect("not poisoned").extend(events);
            StatusCode::OK.into_response()
        }
    }
}

/// Starts one node with one shard, so that all senders share each queue. `settings` continues the
/// section `[webhooks]`; `URL` in it stands for the backend.
async fn start(settings: &str) -> Result<(Cluster, Arc<Backend>, tempfile::NamedTempFile)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("\"http://{}/\"", listener.local_addr()?);
    let backend = Arc::new(Backend::default());
    let app = Router::new()
        .route("/", post(respond))
        .with_state(backend.clone());
    tokio::spawn(async move { axum::serve(listener, app).await });
    let mut secret = tempfile::NamedTempFile::new()?;
    writeln!(secret, "not so secret: a test's")?;
    let (path, settings) = (secret.path(), settings.replace("URL", &url));
    let options = ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: format!("\n[webhooks]\nurl = {url}\nsecret_file = {path:?}\n{settings}\n"),
        ..ClusterOptions::default()
    };
    Ok((Cluster::start(options).await?, backend, secret))
}

/// Sends a message once. Returns the reason of its error; empty if it is stored.
async fn send(mut chat: Chat, user: String, conversation: &str, words: String) -> String {
    static SENT: AtomicUsize = AtomicUsize::new(0);
    let id = SENT.fetch_add(1, Ordering::Relaxed).to_string();
    let request = rpc::send_request(conversation, &id, rpc::text(words));
    let sent = chat.send_message(rpc::as_user(&user, request)).await;
    sent.err()
        .map_or_else(String::new, |status| rpc::error_summary(&status).reason)
}

/// `in_outage` is the reason that a message gets while the backend is down.
async fn check_reviews(policy: &str, in_outage: &str) -> Result<()> {
    let settings =
        format!("events = []\n[webhooks.review]\nurl = URL\nfailure_policy = {policy:?}");
    let (cluster, backend, _secret) = start(&settings).await?;
    let chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let of_ann = |words: &str| send(chat.clone(), "ann".to_owned(), "@bob", words.to_owned());
    assert_eq!(of_ann("hello").await, "");

    for conversation in ["nowhere"; 5].into_iter().chain(["@bob"]) {
        let sent = send(
            chat.clone(),
            "eve".to_owned(),
            conversation,
            "\u{1}".repeat(18_000),
        );
        assert_eq!(sent.await, "REJECTED_BY_REVIEW", "to {conversation}");
    }
    let mut attacks = JoinSet::new();
    for poison in POISONS {
        for _ in 0..10 {
            attacks.spawn(send(
                chat.clone(),
                format!("eve-{poison}"),
                "@bob",
                poison.to_owned(),
            ));
        }
    }
    for number in 0..232 {
        assert_eq!(of_ann("hello").await, "", "honest message {number}");
        assert_eq!(
            of_ann("spam").await,
            "REJECTED_BY_REVIEW",
            "forbidden message {number}"
        );
        sleep(Duration::from_millis(20)).await;
    }
    let reasons = attacks.join_all().await;
    let is_own = |reason: &String| reason == "REVIEW_FAILED" || reason == "REJECTED_BY_REVIEW";
    assert!(reasons.iter().all(is_own), "{reasons:?}");
    let hanging = backend.hanging.load(Ordering::Relaxed);
    assert!(hanging <= 4, "one sender has occupied {hanging} requests");

    for outage in ["crash", "hang"] {
        backend.set_outage(Some(outage));
        let of = |user: &str, words: &str| {
            send(
                chat.clone(),
                format!("{user}-{outage}"),
                "@bob",
                words.to_owned(),
            )
        };
        // The first message may have stopped the backend. Its retry does not pass either.
        for attempt in 0..2 {
            assert_eq!(
                of("mal", "hello").await,
                "REVIEW_UNAVAILABLE",
                "{outage}, attempt {attempt}"
            );
        }
        let began = Instant::now();
        assert_eq!(of_ann("hello").await, in_outage, "{outage}");
        assert_eq!(of("cy", "spam").await, in_outage, "{outage}");
        assert_eq!(of("di", "garbage").await, in_outage, "{outage}");
        assert!(
            began.elapsed() < Duration::from_secs(2),
            "{outage}: a known outage delays"
        );
        cluster
            .wait_problem(|problem| problem.kind() == ProblemKind::ReviewUnavailable)
            .await?;
        backend.set_outage(None);
        eventually(2 * PROMPTLY, async || {
            let problems = cluster.problems().await?;
            let mut kinds = problems.iter().map(|problem| problem.kind());
            ensure!(
                kinds.all(|kind| kind != ProblemKind::ReviewUnavailable),
                "{problems:?}"
            );
            Ok(())
        })
        .await?;
        assert_eq!(of_ann("spam").await, "REJECTED_BY_REVIEW", "after {outage}");
        assert_eq!(of("mal", "hello").await, "", "after {outage}");
        if in_outage.is_empty() {
            check_late_reviews(&cluster, outage).await?;
        }
    }
    Ok(())
}

/// Of the messages that have passed in an outage, the forbidden one and the failing one are reported.
async fn check_late_reviews(cluster: &Cluster, outage: &str) -> Result<()> {
    let moderator = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    eventually(2 * PROMPTLY, async || {
        let reports = moderator
            .call(v1::ListReportsRequest::default())
            .await?
            .reports;
        for (user, finding) in [("cy", "rejects it (no): spam"), ("di", "has failed")] {
            let is_meant = |report: &v1::Report| {
                report.user_id == format!("{user}-{outage}")
                    && report.messages.len() == 1
                    && report
                        .statements
                        .iter()
                        .any(|one| one.comment.contains(finding))
            };
            ensure!(reports.iter().any(is_meant), "{user}-{outage}: {reports:?}");
        }
        ensure!(
            reports.iter().all(|report| report.user_id != "ann"),
            "{reports:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn sender_cannot_switch_off_reviews() -> Result<()> {
    check_reviews("accept", "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn sender_cannot_fail_the_reviews_of_others() -> Result<()> {
    check_reviews("reject", "REVIEW_UNAVAILABLE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_event_does_not_stop_the_events_of_others() -> Result<()> {
    const CREATED: &str = "/message_created/content/text";
    const MISSED: &str = "/message_missed/message/content/text";
    let events = r#"events = ["message_created", "message_missed", "presence_changed"]"#;
    let (cluster, backend, _secret) = start(events).await?;
    let api = |user: &str| Client::builder(cluster.client_addresses()).user(user).api();
    let (ann, eve) = (api("ann")?, api("eve")?);
    eve.send("@bob", text("crash")).await?;
    // Its `message_missed` is behind the one that fails.
    ann.send("@bob", text("behind")).await?;
    eventually(PROMPTLY, async || backend.has_event(CREATED, "behind")).await?;

    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let dead_letters = async || -> Result<Vec<u32>> {
        let listed = server.call(v1::ListDeadLettersRequest::default()).await?;
        Ok(listed.events.iter().map(|event| event.status).collect())
    };
    // Without accepted events, the failures could as well be an outage.
    sleep(DEAD_LETTER_LIMIT / 2).await;
    assert!(dead_letters().await?.is_empty());

    let began = Instant::now();
    while backend.has_event(MISSED, "behind").is_err() || dead_letters().await?.len() < 2 {
        ensure!(
            began.elapsed() < DEAD_LETTER_LIMIT,
            "dead letters: {:?}",
            dead_letters().await?
        );
        ann.send("@cy", text("elsewhere")).await?;
        sleep(PROMPTLY).await;
        backend.has_event(MISSED, "elsewhere")?;
    }
    assert_eq!(dead_letters().await?, [500, 500]);

    let address = &cluster.node(1).addresses().client;
    let _of_eve = Session::open(address, "eve", "crash", None).await?;
    let _of_ann = Session::open(address, "ann", "phone", None).await?;
    eventually(PROMPTLY, async || {
        backend.has_event("/presence_changed/user_id", "ann")
    })
    .await
}
