//! A cluster with authentication: which clients, backends, operators and nodes have access, and how
//! certificates, keys and tokens are replaced at runtime.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::Scope;
use carillon_client::{
    AdminClient, Api, BackendClient, Client, ClientError, ConversationId, Credentials, Event,
    Range, admin_proto, text,
};
use carillon_tests::eventually;
use carillon_tests::harness::{
    CertificateAuthority, Cluster, ClusterCredentials, ClusterOptions, http_get, since_epoch,
};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

/// The nodes check their files every two seconds, and their streams every five seconds.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

async fn started() -> Result<(Cluster, Arc<ClusterCredentials>)> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let options = ClusterOptions {
        secured: Some(secured.clone()),
        ..ClusterOptions::default()
    };
    Ok((Cluster::start(options).await?, secured))
}

fn api(cluster: &Cluster, user: &str, credentials: Credentials) -> Result<Api> {
    let client = Client::builder(cluster.client_addresses()).user(user);
    Ok(client.credentials(credentials).api()?)
}

/// Returns the code and the reason of a rejected call.
fn rejected<T>(answer: Result<T, ClientError>) -> Result<(Code, String)> {
    let error = answer.err().context("the call was allowed")?;
    let rejection = error.api_error();
    let rejection =
        rejection.with_context(|| format!("the cluster did not reject the call: {error}"))?;
    Ok((rejection.code, rejection.reason.clone()))
}

fn denied() -> (Code, String) {
    (Code::PermissionDenied, "NOT_ALLOWED".to_owned())
}

fn unknown(reason: &str) -> (Code, String) {
    (Code::Unauthenticated, reason.to_owned())
}

/// Checks that a call failed because there was no connection.
fn not_reached<T>(answer: Result<T, ClientError>) {
    match answer {
        Ok(_) => panic!("the call was answered"),
        Err(error) => assert!(error.is_transient(), "the call was answered: {error}"),
    }
}

/// Repeats a call until its answer is as expected, at most for `NOTICED_WITHIN`.
async fn wait_for_answer<T>(
    what: &str,
    expected: impl Fn(&Result<T, ClientError>) -> bool,
    mut tried: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<()> {
    eventually(NOTICED_WITHIN, async || {
        let answer = tried().await;
        ensure!(expected(&answer), "not {what}: {:?}", answer.err());
        Ok(())
    })
    .await
}

async fn token_adds_only_followers_who_have_asked(alice: &Api, bob: &Api) -> Result<()> {
    use carillon_proto::v1;

    let request = v1::UpdateConversationRequest {
        conversation_id: "posts:alice".to_owned(),
        update: Some(v1::ConversationUpdate {
            join_rule: v1::JoinRule::OnRequest.into(),
            ..Default::default()
        }),
    };
    alice.call(request).await?;
    alice.send("posts:alice", text("private")).await?;
    let user_id = "alice".to_owned();
    bob.call(v1::FollowRequest { user_id }).await?;
    let feed = bob.call(v1::ListFeedRequest::default()).await?;
    assert_eq!(feed.messages.len(), 0, "before the approval");
    let user_ids = vec!["bob".to_owned(), "carol".to_owned()];
    let approved = alice.call(v1::AddFollowersRequest { user_ids }).await?;
    assert_eq!(approved.added_ids, ["bob"]);
    let feed = bob.call(v1::ListFeedRequest::default()).await?;
    assert_eq!(feed.messages.len(), 1, "after the approval");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_grant_only_their_permissions() -> Result<()> {
    let (cluster, secured) = started().await?;
    let alice = secured.anonymous().token(secured.token("alice")?);
    let to_bob = ConversationId::direct("alice", "bob");

    // Alice chats over a stream and with unary calls, and Bob receives the messages.
    let bob = Client::builder(cluster.client_addresses())
        .user("bob")
        .credentials(secured.anonymous().token(secured.token("bob")?))
        .connect()
        .await?;
    let mut events = bob.events().context("events")?;
    let stream = Client::builder(cluster.client_addresses())
        .user("alice")
        .credentials(alice.clone())
        .connect()
        .await?;
    assert_eq!(stream.send(&to_bob, text("hello")).await?.seq, 1);
    let calls = api(&cluster, "alice", alice.clone())?;
    assert_eq!(calls.send(&to_bob, text("again")).await?.seq, 2);
    let mut heard = 0;
    while heard < 2 {
        let event = tokio::time::timeout(NOTICED_WITHIN, events.next()).await?;
        if let Event::Message(entry) = event.context("the stream ended")? {
            heard += 1;
            assert_eq!(entry.message.context("a message")?.seq, heard);
        }
    }

    // Alice's token is valid for no other user, neither for calls nor for streams.
    let as_bob = api(&cluster, "bob", alice.clone())?;
    assert_eq!(rejected(as_bob.send(&to_bob, text("x")).await)?, denied());
    assert_eq!(
        rejected(as_bob.list_messages(&to_bob, Range::newest(1)).await)?,
        denied()
    );
    let stream_as_bob = Client::builder(cluster.client_addresses())
        .user("bob")
        .credentials(alice.clone())
        .connect();
    assert_eq!(rejected(stream_as_bob.await)?, denied());
    // A token with a device id is valid for this device only.
    let ends_at_s = (since_epoch() + NOTICED_WITHIN).as_secs();
    let claims = json!({"sub": "alice", "exp": ends_at_s, "device_id": "phone"});
    let phone = secured.anonymous().token(secured.sign("one", &claims)?);
    for (device, is_let_in) in [("phone", true), ("laptop", false)] {
        let request = carillon_proto::v1::SetPushTargetRequest {
            device_id: device.to_owned(),
            ..Default::default()
        };
        let deleted = api(&cluster, "alice", phone.clone())?.call(request).await;
        assert_eq!(
            rejected(deleted).ok(),
            (!is_let_in).then(denied),
            "{device}"
        );
        let connected = Client::builder(cluster.client_addresses())
            .user("alice")
            .device(device)
            .credentials(phone.clone())
            .connect()
            .await;
        match connected {
            Ok(_) => assert!(is_let_in, "{device}"),
            Err(error) => {
                assert!(!is_let_in, "{device}: {error}");
                assert_eq!(rejected::<()>(Err(error))?, denied());
            }
        }
    }

    let bob_calls = api(
        &cluster,
        "bob",
        secured.anonymous().token(secured.token("bob")?),
    )?;
    token_adds_only_followers_who_have_asked(&calls, &bob_calls).await?;

    // Tokens that are malformed, signed with an unknown key, expired or not valid yet.
    let own_key = secured.sign("two", &json!({"sub": "alice", "exp": ends_at_s}))?;
    let past = secured.sign("one", &json!({"sub": "alice", "exp": 1}))?;
    let future = json!({"sub": "alice", "exp": ends_at_s, "nbf": ends_at_s - 1});
    let future = secured.sign("one", &future)?;
    let none = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImV4cCI6OTk5OTk5OTk5OX0.";
    for (credentials, reason) in [
        (secured.anonymous(), "CREDENTIAL_MISSING"),
        (secured.anonymous().token("nonsense"), "CREDENTIAL_INVALID"),
        (secured.anonymous().token(none), "CREDENTIAL_INVALID"),
        (secured.anonymous().token(own_key), "CREDENTIAL_INVALID"),
        (secured.anonymous().token(past), "TOKEN_EXPIRED"),
        (secured.anonymous().token(future), "CREDENTIAL_INVALID"),
        (
            secured.anonymous().token("carillon_guess"),
            "CREDENTIAL_INVALID",
        ),
    ] {
        let calls = api(&cluster, "alice", credentials.clone())?;
        let answer = calls.list_messages(&to_bob, Range::newest(1)).await;
        assert_eq!(rejected(answer)?, unknown(reason), "{credentials:?}");
        let stream = Client::builder(cluster.client_addresses()).user("alice");
        let stream = stream.credentials(credentials.clone()).connect().await;
        assert_eq!(rejected(stream)?, unknown(reason), "{credentials:?}");
    }

    // An operator's certificate cannot read conversations, and a user's token cannot call the admin
    // API.
    let admin = secured.with(&secured.ca().issue("admin", "olga")?);
    let calls = api(&cluster, "alice", admin.clone())?;
    let answer = calls.list_messages(&to_bob, Range::newest(1)).await;
    assert_eq!(rejected(answer)?, denied());
    let operate = |credentials| {
        AdminClient::with_credentials(&cluster.client_addresses(), "support", credentials)
    };
    let viewer = secured.with(&secured.ca().issue("viewer", "vera")?);
    let node = secured.with(&secured.ca().issue("node", "any")?);
    for (credentials, may_look, may_change) in [
        (admin, true, true),
        (viewer, true, false),
        (node, false, false),
        (alice.clone(), false, false),
    ] {
        let admin = operate(credentials)?;
        let looked = admin.get_cluster().await;
        assert_eq!(looked.is_ok(), may_look, "{looked:?}");
        // The messages above are load, but a viewer gets no ids.
        if may_look {
            let load = admin.call(admin_proto::GetLoadRequest::default()).await?;
            assert_eq!(load.ids_hidden, !may_change);
            assert!(may_change || !format!("{load:?}").contains("alice"));
        }
        // The join token lets nodes join, so a viewer cannot read it.
        let token = admin.call(admin_proto::GetJoinTokenRequest {}).await;
        assert_eq!(token.is_ok(), may_change, "{token:?}");
        let changed = admin
            .set_node_state(1, admin_proto::NodeState::Cordoned, false)
            .await;
        assert_eq!(changed.is_ok(), may_change, "{changed:?}");
        for rejection in [looked.err(), token.err(), changed.err()]
            .into_iter()
            .flatten()
        {
            assert_eq!(rejected::<()>(Err(rejection))?, denied());
        }
    }
    let nobody = operate(secured.anonymous())?.get_cluster().await;
    assert_eq!(rejected(nobody)?, unknown("CREDENTIAL_MISSING"));
    // Events name the owner of the certificate, and the actor that the client sent.
    let events = cluster.events().await?;
    let by: Vec<&str> = events.iter().map(|event| event.actor.as_str()).collect();
    assert!(by.contains(&"olga for support"), "{by:?}");
    let audited = cluster.node_ids().iter().any(|id| {
        let log = cluster.node(*id).log_text();
        log.contains("audit") && log.contains("olga") && log.contains("SetNodeState")
    });
    assert!(audited, "no node has logged the admin call");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_plaintext_and_foreign_certificates() -> Result<()> {
    let (cluster, secured) = started().await?;
    let plain = Client::builder(cluster.client_addresses())
        .user("alice")
        .connect_timeout(Duration::from_secs(2))
        .connect()
        .await;
    not_reached(plain);
    // The cluster rejects an admin certificate of a foreign CA, and a client rejects a cluster
    // whose CA it does not trust.
    let other = CertificateAuthority::new()?;
    let forged = other.issue("admin", "mallory")?;
    let forged = AdminClient::with_credentials(
        &cluster.client_addresses(),
        "mallory",
        secured.with(&forged),
    )?;
    let answer = forged.get_cluster().await;
    not_reached(answer);
    let trusts_other = Credentials::default()
        .ca(other.pem())
        .token(secured.token("alice")?);
    let alice = api(&cluster, "alice", trusts_other)?;
    not_reached(alice.list_conversations(1, "").await);
    let cause = alice.diagnose().await.unwrap_or_default();
    ensure!(
        cause.contains("invalid peer certificate") && cause.contains(" CA "),
        "{cause}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_keys_and_expired_tokens_close_streams() -> Result<()> {
    let (cluster, secured) = started().await?;
    secured.set_token_keys(&["one", "two"])?;
    let ends_at_s = (since_epoch() + Duration::from_secs(3_600)).as_secs();
    let of_two = secured.sign("two", &json!({"sub": "alice", "exp": ends_at_s}))?;
    let stays = secured.token("bob")?;
    let connect = |user: &str, token: &str| {
        Client::builder(cluster.client_addresses())
            .user(user)
            .credentials(secured.anonymous().token(token))
            .connect()
    };
    all_say(&cluster, "reloaded token keys and API keys", 1).await?;
    let alice = connect("alice", &of_two).await?;
    let bob = connect("bob", &stays).await?;
    let short = secured.token_for("carol", Duration::from_secs(6))?;
    let carol = connect("carol", &short).await?;

    secured.set_token_keys(&["one"])?;
    for (client, reason) in [(alice, "CREDENTIAL_INVALID"), (carol, "TOKEN_EXPIRED")] {
        // The SDK reconnects after the disconnect, and then gets the reason.
        let mut events = client.events().context("events")?;
        let ended = async { while events.next().await.is_some() {} };
        tokio::time::timeout(NOTICED_WITHIN, ended)
            .await
            .with_context(|| format!("the stream of {} stays open", client.user()))?;
        let to_bob = ConversationId::direct(client.user(), "bob");
        let answer = client.send(&to_bob, text("late")).await;
        assert_eq!(rejected(answer)?, unknown(reason));
    }
    let to_carol = ConversationId::direct("bob", "carol");
    bob.send(&to_carol, text("still here")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn api_keys_are_limited_to_their_scopes() -> Result<()> {
    let (cluster, secured) = started().await?;
    let to_bob = ConversationId::direct("alice", "bob");
    let writes = secured.server(&[Scope::ChatWrite])?;
    let calls = api(&cluster, "alice", secured.anonymous().token(&writes))?;
    wait_for_answer("a new API key is accepted", Result::is_ok, async || {
        calls.send(&to_bob, text("from the server")).await
    })
    .await?;
    let reads = secured.server(&[Scope::ChatRead])?;
    let gone = unknown("CREDENTIAL_INVALID");
    wait_for_answer(
        "the old API key is rejected",
        |answer| is_rejected_as(answer, &gone),
        async || calls.send(&to_bob, text("x")).await,
    )
    .await?;
    let calls = api(&cluster, "bob", secured.anonymous().token(&reads))?;
    wait_for_answer("the next API key is accepted", Result::is_ok, async || {
        calls.list_messages(&to_bob, Range::newest(1)).await
    })
    .await?;
    assert_eq!(rejected(calls.send(&to_bob, text("x")).await)?, denied());
    let users = BackendClient::new(
        &cluster.client_addresses(),
        secured.anonymous().token(&reads),
    )?;
    let request = carillon_proto::v1::GetUsersRequest {
        user_ids: vec!["bob".to_owned()],
    };
    assert_eq!(rejected(users.call(request).await)?, denied());
    let request = carillon_proto::v1::ListReportsRequest::default();
    assert_eq!(rejected(users.call(request).await)?, denied());
    Ok(())
}

fn is_rejected_as<T>(answer: &Result<T, ClientError>, expected: &(Code, String)) -> bool {
    let rejection = answer.as_ref().err().and_then(ClientError::api_error);
    rejection.is_some_and(|rejection| (rejection.code, rejection.reason.clone()) == *expected)
}

/// Waits until the log of every node has this text at least `times` times.
async fn all_say(cluster: &Cluster, what: &str, times: usize) -> Result<()> {
    eventually(NOTICED_WITHIN, async || {
        for id in cluster.node_ids() {
            let logged = cluster.node(id).log_text().matches(what).count();
            ensure!(
                logged >= times,
                "node {id} has logged {what:?} {logged} times"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_does_not_interrupt_clients() -> Result<()> {
    let (mut cluster, secured) = started().await?;
    let to_bob = ConversationId::direct("alice", "bob");
    let new = CertificateAuthority::new()?;
    let both = format!("{}{}", secured.ca().pem(), new.pem());
    let credentials = Credentials::default()
        .ca(&both)
        .token(secured.token("alice")?);
    let alice = Client::builder(cluster.client_addresses())
        .user("alice")
        .credentials(credentials.clone())
        .connect()
        .await?;
    let mut seq = 0;
    let mut send = async || -> Result<()> {
        seq += 1;
        assert_eq!(alice.send(&to_bob, text("on and on")).await?.seq, seq);
        Ok(())
    };
    send().await?;
    secured.trust(&both)?;
    all_say(&cluster, "reloaded certificates", 1).await?;
    secured.show(&new.issue("node", "any")?)?;
    all_say(&cluster, "reloaded certificates", 2).await?;
    // Nodes with certificates of the old and the new CA accept each other, in any order of
    // restarts.
    for id in cluster.node_ids() {
        cluster.kill9(id).await?;
        send().await?;
        cluster.restart(id).await?;
        send().await?;
    }
    // A client that trusts only the new CA can connect.
    let only_new = Credentials::default()
        .ca(new.pem())
        .token(secured.token("bob")?);
    let calls = api(&cluster, "bob", only_new)?;
    let page = calls.list_messages(&to_bob, Range::newest(1)).await?;
    assert_eq!(page.messages[0].seq, 7);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_needs_node_certificate() -> Result<()> {
    let (mut cluster, secured) = started().await?;
    // A join token is not enough. This node has the certificate of an admin, not of a node.
    secured.show(&secured.ca().issue("admin", "olga")?)?;
    let rejected = cluster
        .join()
        .await
        .expect_err("a node joined with an admin's certificate");
    let log = cluster.node(4).log_text();
    assert!(
        log.contains("carillon://test/node/NAME is needed"),
        "{rejected}: {log}"
    );
    secured.show(&secured.ca().issue("node", "new")?)?;
    cluster.restart(4).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_handshakes_are_closed_and_counted() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let options = ClusterOptions {
        secured: Some(secured),
        extra_config: "\n[clients]\nhello_timeout = \"1s\"\n".to_owned(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let addresses = cluster.node(1).addresses();
    // The start of a TLS record, which announces more bytes.
    let half = [0x16, 0x03, 0x01, 0x02, 0x00, 0x01];
    for (port, said) in [
        (&addresses.client, &[][..]),
        (&addresses.client, &half[..]),
        (&addresses.peer, &half[..]),
        (&addresses.client, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ] {
        let mut stream = TcpStream::connect(port).await?;
        stream.write_all(said).await?;
        let mut answer = Vec::new();
        let closed = tokio::time::timeout(NOTICED_WITHIN, stream.read_to_end(&mut answer)).await;
        // Both a reset and an orderly close are correct.
        let _ =
            closed.with_context(|| format!("{port} keeps the connection open after {said:?}"))?;
    }
    for (name, least) in [
        ("carillon_connections_idle_closed_total{port=\"client\"}", 2),
        ("carillon_connections_idle_closed_total{port=\"peer\"}", 1),
        ("carillon_handshakes_failed_total{port=\"client\"}", 1),
    ] {
        let counted = until_counted(&addresses.http, name, least);
        let counted = tokio::time::timeout(NOTICED_WITHIN, counted).await;
        counted.with_context(|| format!("{name} does not become {least}"))??;
    }
    Ok(())
}

/// The client may see the end of the connection before the metric counts it.
async fn until_counted(address: &str, name: &str, least: u64) -> Result<()> {
    loop {
        let (_, page) = http_get(address, "/metrics", NOTICED_WITHIN).await?;
        let value = page.lines().find_map(|line| line.strip_prefix(name));
        if value
            .context("the metric is missing")?
            .trim()
            .parse::<u64>()?
            >= least
        {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
