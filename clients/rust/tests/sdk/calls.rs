//! The unary calls with a misbehaving cluster: retries, deadlines and typed errors.

use std::time::{Duration, Instant};

use crate::fake::{FakeCluster, SERVER_TIME_MS};
use carillon_client::{
    Api, Client, ClientError, ConversationId, IdempotencyKey, Range, proto as v1, text,
};
use futures_util::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn api(endpoints: Vec<String>) -> Api {
    Client::builder(endpoints)
        .user("alice")
        .prefer_first()
        .call_timeout(Duration::from_secs(5))
        .attempt_timeout(Duration::from_millis(300))
        .api()
        .expect("configured")
}

/// Returns an endpoint to which no server listens.
async fn unused_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    listener.local_addr().expect("bound").to_string()
}

#[tokio::test]
async fn call_is_retried_on_next_endpoint() {
    let cluster = FakeCluster::start(2).await;
    let mut endpoints = vec![unused_endpoint().await];
    endpoints.extend(cluster.endpoints());
    cluster.set_down(0, true);
    cluster.faults(|f| f.calls_unavailable = 1);
    let api = api(endpoints);
    let to_bob = ConversationId::direct("alice", "bob");
    let sent = api
        .send_with_id(&to_bob, "m1", text("hi"))
        .await
        .expect("stored");
    assert_eq!((sent.seq, sent.duplicate), (1, false));
    let again = api
        .send_with_id(&to_bob, "m1", text("hi"))
        .await
        .expect("stored before");
    assert_eq!((again.seq, again.duplicate), (1, true));
    let page = api
        .list_messages(&to_bob, Range::newest(10))
        .await
        .expect("read");
    assert_eq!(page.messages.len(), 1);
}

#[tokio::test]
async fn attempts_of_a_change_share_a_key_once_the_cluster_announces_keys() {
    let cluster = FakeCluster::start(2).await;
    let keys = || cluster.recorded(|calls| calls.idempotency_keys.clone());
    let change = async |api: &Api| api.add_members("team", &["bob"]).await.expect_err("full");
    change(&api(cluster.endpoints())).await;
    assert!(keys().is_empty());

    cluster.faults(|f| (f.added_features, f.calls_unavailable) = (vec!["idempotency_keys"], 1));
    let api = api(cluster.endpoints());
    change(&api).await;
    change(&api).await;
    api.send("direct:alice,bob", text("hi"))
        .await
        .expect("stored");
    let [first, retry, second] = keys().try_into().expect("three keys");
    assert!(first == retry && first != second);
    let time_ms: i64 = first[..13].parse().expect("a time");
    assert!(time_ms.abs_diff(SERVER_TIME_MS) < 60_000, "{first}");
}

#[tokio::test]
async fn kept_key_lasts_until_the_cluster_rejects_the_change() {
    let cluster = FakeCluster::start(1).await;
    cluster.faults(|f| (f.added_features, f.calls_unavailable) = (vec!["idempotency_keys"], 1));
    let builder = Client::builder(cluster.endpoints()).user("alice");
    let api = builder.api().expect("configured");
    let (request, key) = (v1::AddMembersRequest::default(), IdempotencyKey::default());
    let keys = || cluster.recorded(|calls| calls.idempotency_keys.clone());
    // The application cancels the first call during its pause.
    let first_attempt = async {
        while keys().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = api.call_with_key(request.clone(), key.clone()) => panic!("the call has ended"),
        () = first_attempt => {}
    }
    for _ in 0..2 {
        let call = api.call_with_key(request.clone(), key.clone());
        call.await.expect_err("full");
    }
    let [first, retry, after_rejection] = keys().try_into().expect("three keys");
    assert!(first == retry && first != after_rejection);
}

#[tokio::test]
async fn rejections_are_typed_and_not_retried() {
    let cluster = FakeCluster::start(1).await;
    let api = api(cluster.endpoints());
    cluster.group("team", &["bob"]);
    let error = api.send("team", text("hi")).await.expect_err("rejected");
    assert!(
        matches!(error, ClientError::ConversationNotFound(_)),
        "{error}"
    );
    let error = api
        .create_group(Some("team".into()), "Team", &["bob"])
        .await
        .expect_err("rejected");
    assert!(
        matches!(error, ClientError::ConversationExists(_)),
        "{error}"
    );
    let error = api.add_members("team", &["carol"]).await.expect_err("full");
    match error {
        ClientError::LimitExceeded { limit, max, .. } => {
            assert_eq!((limit.as_str(), max), ("members_max", Some(500)));
        }
        other => panic!("{other:?}"),
    }
    let error = api.mark_read("team", 9).await.expect_err("rejected");
    assert!(matches!(error, ClientError::OutOfRange(_)), "{error}");
    assert_eq!(error.reason(), Some("SEQ_BEYOND_END"));
    let error = api.list_conversations(0, "x").await.expect_err("rejected");
    assert_eq!(error.reason(), Some("INVALID_PAGE_TOKEN"));
    let error = api.sync(5, 0, Duration::ZERO).await.expect_err("rejected");
    assert!(matches!(error, ClientError::CursorBeyondHead(_)), "{error}");
}

#[tokio::test]
async fn call_fails_at_its_deadline() {
    let builder = |endpoints: Vec<String>| {
        Client::builder(endpoints)
            .user("alice")
            .call_timeout(Duration::from_millis(700))
            .attempt_timeout(Duration::from_millis(200))
            .api()
            .expect("configured")
    };
    let cluster = FakeCluster::start(1).await;
    let began = Instant::now();
    let error = builder(cluster.endpoints())
        .call(v1::ListMembersRequest::default())
        .await
        .expect_err("the node does not answer");
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
    assert!(error.is_transient());
    let error = builder(vec![unused_endpoint().await])
        .get_conversation("team")
        .await
        .expect_err("no server listens");
    match &error {
        ClientError::Unavailable { message, .. } => {
            assert!(message.contains("Connection refused"), "{message}");
        }
        other => panic!("{other:?}"),
    }
    assert!(began.elapsed() < Duration::from_secs(3));
}

/// A demoted cluster keeps its TCP connections, also when its address leads elsewhere.
#[tokio::test]
async fn call_reaches_the_promoted_cluster_at_the_same_address() {
    let cluster = FakeCluster::start(2).await;
    cluster.faults(|f| f.demoted_nodes = [0].into());
    let api = api(vec![cluster.load_balancer().await]);
    let to_bob = ConversationId::direct("alice", "bob");
    let sent = api.send_with_id(&to_bob, "m1", text("hi")).await;
    assert_eq!(sent.expect("stored").seq, 1);
}

#[tokio::test]
async fn following_inbox_survives_failures() {
    let cluster = FakeCluster::start(2).await;
    let to_alice = "direct:alice,bob";
    for i in 0..250 {
        cluster.post("bob", to_alice, &format!("m{i}"));
    }
    cluster.faults(|f| f.calls_unavailable = 1);
    let seqs: Vec<u64> = api(cluster.endpoints())
        .follow(7)
        .take(243)
        .map(|entry| entry.expect("an entry").inbox_seq)
        .collect()
        .await;
    assert_eq!(seqs, (8..=250).collect::<Vec<_>>());
}

/// Returns an endpoint that gives each request the same response.
async fn responding(response: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read(&mut [0; 4096]).await.is_ok_and(|size| size > 0) {
                stream.write_all(response).await.expect("written");
            }
        }
    });
    endpoint
}

#[tokio::test]
async fn diagnosis_names_the_cause_unless_an_endpoint_is_a_node() {
    let cluster = FakeCluster::start(1).await;
    let tls_alert = b"\x15\x03\x03\x00\x02\x02\x32";
    // No name has so long a label, so the lookup needs no server.
    let unknown_host = format!("{}.invalid:7400", "x".repeat(64));
    for (endpoint, expected) in [
        (unknown_host, "check the host name"),
        (unused_endpoint().await, "connection refused"),
        (responding(b"HTTP/1.1 400 \r\n\r\n").await, "web port"),
        (responding(tls_alert).await, "with https://"),
    ] {
        let cause = api(vec![endpoint.clone()]).diagnose().await;
        let cause = cause.unwrap_or_default();
        assert!(cause.contains(expected), "{expected}: {cause}");
        assert!(cause.contains(&endpoint), "{endpoint}: {cause}");
        let with_node = [vec![endpoint], cluster.endpoints()].concat();
        assert_eq!(api(with_node).diagnose().await, None);
    }
}
