//! When and where a client makes its next attempt to open a stream.

use std::collections::HashSet;
use std::time::Duration;

use carillon_client::proto as v1;
use carillon_client::{Client, ClientError, Event, text};
use futures_util::future::join_all;

use crate::fake::{Attempt, FakeCluster, Overload};
use crate::session::{builder, connect, next, until};

/// These clients do not all draw from the same half of a range: the chance is below 1 in 10^11.
const CROWD: usize = 40;

fn users() -> Vec<String> {
    (0..CROWD).map(|number| format!("user{number}")).collect()
}

fn attempts_of(cluster: &FakeCluster, user: &str) -> Vec<Attempt> {
    let mut attempts = cluster.recorded(|all| all.attempts.clone());
    attempts.retain(|attempt| attempt.hello.user_id == user);
    attempts
}

fn overload(cluster: &FakeCluster, nodes: &[usize], overload: Overload) {
    cluster.faults(|f| f.overloaded_nodes = nodes.iter().map(|node| (*node, overload)).collect());
}

/// Asserts that the second attempts of the users spread over two seconds after their first.
fn assert_spread(cluster: &FakeCluster, users: &[String]) {
    let wait_ms = |user: &String| {
        let attempts = attempts_of(cluster, user);
        (attempts[1].at - attempts[0].at).as_millis()
    };
    let waits_ms: Vec<_> = users.iter().map(wait_ms).collect();
    assert!(waits_ms.iter().any(|ms| *ms < 1_000), "{waits_ms:?}");
    assert!(waits_ms.iter().any(|ms| *ms > 1_000), "{waits_ms:?}");
}

#[tokio::test]
async fn sessions_that_are_turned_away_spread_although_they_have_sends() {
    let cluster = FakeCluster::start(2).await;
    overload(&cluster, &[0], Overload::SpreadMs(2_000));
    let users = users();

    let sends = users.iter().map(async |user| {
        let client = builder(&cluster, user).start().expect("started");
        let mut events = client.events().expect("taken once");
        match next(&mut events).await {
            Event::Disconnected { error, .. } => assert_eq!(error.reason(), Some("OVERLOADED")),
            other => panic!("{other:?}"),
        }
        let sent = client.send(format!("direct:bob,{user}"), text("x")).await;
        sent.expect("stored");
    });
    join_all(sends).await;

    assert_spread(&cluster, &users);
}

#[tokio::test]
async fn first_connects_that_are_turned_away_spread() {
    let cluster = FakeCluster::start(2).await;
    overload(&cluster, &[0], Overload::SpreadMs(2_000));
    let users = users();

    join_all(users.iter().map(|user| connect(&cluster, user))).await;

    assert_spread(&cluster, &users);
}

/// An application that repeats a failed `connect` at once must not skip the wait.
#[tokio::test]
async fn first_connect_uses_its_time_when_the_spread_is_longer() {
    let cluster = FakeCluster::start(1).await;
    overload(&cluster, &[0], Overload::SpreadMs(60_000));
    let (limit, began) = (Duration::from_millis(500), std::time::Instant::now());

    let bob = builder(&cluster, "bob").connect_timeout(limit);
    let error = bob.connect().await.expect_err("turned away");

    assert!(began.elapsed() >= limit);
    let is_documented = matches!(
        error,
        ClientError::Unavailable { .. } | ClientError::Timeout { .. }
    );
    assert!(is_documented, "{error}");
}

#[tokio::test]
async fn retry_delay_without_a_spread_applies_once_all_endpoints_have_failed() {
    let cluster = FakeCluster::start(2).await;
    overload(&cluster, &[0, 1], Overload::DelayMs(2_000));

    let _bob = builder(&cluster, "bob").start().expect("started");
    until("the second round begins", || {
        attempts_of(&cluster, "bob").len() >= 3
    })
    .await;

    let attempts = attempts_of(&cluster, "bob");
    let delay = Duration::from_secs(2);
    assert!(attempts[1].at - attempts[0].at < delay);
    assert!(attempts[2].at - attempts[1].at >= delay);
}

#[tokio::test]
async fn handover_outlasts_rejections_and_is_a_disconnect_when_it_takes_long() {
    let cluster = FakeCluster::start(2).await;
    let (_bob, mut events) = connect(&cluster, "bob").await;
    overload(&cluster, &[0, 1], Overload::SpreadMs(300));
    let began = std::time::Instant::now();

    cluster.disconnect("bob", v1::disconnect::Reason::Draining, 0);
    while !matches!(next(&mut events).await, Event::Disconnected { .. }) {}
    assert!(began.elapsed() >= Duration::from_millis(4_700));
    cluster.faults(|f| f.overloaded_nodes.clear());
    while !matches!(next(&mut events).await, Event::Connected { .. }) {}
    cluster.break_streams(None);
    while !matches!(next(&mut events).await, Event::Connected { .. }) {}

    let attempts = attempts_of(&cluster, "bob");
    let handovers: Vec<_> = attempts.iter().map(|one| one.hello.handover).collect();
    assert!(
        matches!(&handovers[..], [false, moving @ .., false] if !moving.contains(&false)),
        "{handovers:?}"
    );
}

#[tokio::test]
async fn attempt_without_a_welcome_is_cancelled() {
    let cluster = FakeCluster::start(2).await;
    cluster.faults(|f| f.stalled_nodes = HashSet::from([0]));

    let bob = builder(&cluster, "bob").attempt_timeout(Duration::from_secs(1));
    let _bob = bob.connect().await.expect("connected");

    assert_eq!(attempts_of(&cluster, "bob")[0].node, 0);
    until("the first attempt ends", || {
        cluster.recorded(|all| all.stalled_streams) == 0
    })
    .await;
}

#[tokio::test]
async fn clients_of_a_lost_node_go_to_all_others() {
    let cluster = FakeCluster::start(3).await;
    let mut users = users();
    let clients = users.iter().map(async |user| {
        let client = Client::builder(cluster.endpoints()).user(user);
        client.device("test").connect().await.expect("connected")
    });
    let _clients = join_all(clients).await;
    users.retain(|user| cluster.connected_to(user) == [0]);

    cluster.set_down(0, true);
    let nodes = || users.iter().flat_map(|user| cluster.connected_to(user));
    until("all are back", || nodes().count() == users.len()).await;

    assert_eq!(nodes().collect::<HashSet<_>>(), HashSet::from([1, 2]));
}
