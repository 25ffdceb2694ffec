//! Watched conversations and users with a misbehaving cluster: retries, rejections and reconnects.

use carillon_client::proto as v1;
use carillon_client::{Client, ClientError, Event, Events};
use v1::server_frame::Frame;

use crate::fake::FakeCluster;
use crate::session::{connect, next, until};

/// Returns the next event that is not about the connection.
async fn next_watched(events: &mut Events) -> Event {
    loop {
        match next(events).await {
            Event::Connected { .. } | Event::Disconnected { .. } | Event::CaughtUp => {}
            event => return event,
        }
    }
}

/// Waits until the cluster has accepted `count` frames, and asserts the lists of the last one.
async fn assert_watched(
    cluster: &FakeCluster,
    count: usize,
    conversations: &[&str],
    users: &[&str],
) {
    until("the frames arrive", || {
        cluster.recorded(|all| all.watches.len()) >= count
    })
    .await;
    let watch = cluster.recorded(|all| all.watches[count - 1].clone());
    assert_eq!(watch.conversation_ids, conversations);
    assert_eq!(watch.user_ids, users);
}

#[tokio::test]
async fn watch_is_retried_and_renewed_when_errors_are_transient() {
    let cluster = FakeCluster::start(2).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    cluster.faults(|f| f.watches_deferred = 2);
    bob.watch_presence(&["alice"]).await;
    let ack = bob.watch(&["@alice", "secret"]).await.expect("watched");
    assert_eq!(ack.conversations[0].conversation_id, "direct:alice,bob");
    assert_eq!(ack.not_found_ids, ["secret"]);
    assert_watched(&cluster, 2, &["direct:alice,bob", "secret"], &["alice"]).await;

    cluster.faults(|f| f.watches_deferred = 2);
    cluster.set_down(0, true);
    assert_watched(&cluster, 3, &["direct:alice,bob", "secret"], &["alice"]).await;
    let update = v1::MessagesUpdated {
        conversation_id: "direct:alice,bob".to_owned(),
        revision: 7,
        ..Default::default()
    };
    cluster.push("bob", Frame::MessagesUpdated(update.clone()));
    let event = next_watched(&mut events).await;
    assert!(matches!(event, Event::MessagesUpdated(got) if got == update));
}

#[tokio::test]
async fn unchanged_users_cost_no_frame() {
    let cluster = FakeCluster::start(1).await;
    let (bob, _events) = connect(&cluster, "bob").await;
    for _ in 0..2 {
        bob.watch_presence(&["alice"]).await;
        bob.watch(&["@alice"]).await.expect("watched");
    }
    assert_eq!(cluster.recorded(|all| all.watches.len()), 3);
}

#[tokio::test]
async fn earlier_lists_stay_when_watch_is_rejected() {
    let cluster = FakeCluster::start(1).await;
    let (bob, _events) = connect(&cluster, "bob").await;
    bob.watch(&["@alice"]).await.expect("watched");
    let ids: Vec<String> = (0..11).map(|i| format!("g{i}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let error = bob.watch(&ids).await.expect_err("too many");
    assert_eq!(error.reason(), Some("TOO_LARGE"));
    let error = bob.enter_room("room-x").await.expect_err("unknown");
    assert!(
        matches!(error, ClientError::ConversationNotFound(_)),
        "{error}"
    );
    bob.watch_presence(&["carol"]).await;
    assert_watched(&cluster, 3, &["direct:alice,bob"], &["carol"]).await;
}

#[tokio::test]
async fn rooms_are_entered_again_after_reconnect_until_not_found() {
    let cluster = FakeCluster::start(1).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    for room in ["room-a", "room-b", "room-c"] {
        cluster.group(room, &["bob"]);
        bob.enter_room(room).await.expect("entered");
    }
    bob.leave_room("room-c").await;
    // Its answer shows that the session has processed that of `leave_room`.
    bob.enter_room("room-a").await.expect("entered");
    cluster.group("room-b", &[]);
    cluster.break_streams(None);
    assert_watched(&cluster, 6, &["room-a", "room-b"], &[]).await;
    let event = next_watched(&mut events).await;
    assert!(
        matches!(event, Event::RoomLeft { conversation_id, .. } if conversation_id == "room-b")
    );

    let message = v1::Message {
        conversation_id: "room-a".to_owned(),
        seq: 9,
        ..Default::default()
    };
    cluster.push("bob", Frame::TimelineMessage(message));
    let event = next_watched(&mut events).await;
    assert!(matches!(event, Event::TimelineMessage(message) if message.seq == 9));
    cluster.break_streams(None);
    assert_watched(&cluster, 7, &["room-a"], &[]).await;
}

#[tokio::test]
async fn live_messages_are_requested_when_client_wants_and_node_has_them() {
    let cluster = FakeCluster::start(1).await;
    let builder = Client::builder(cluster.endpoints()).user("bob");
    let bob = builder.live_messages().connect().await.expect("connected");
    let mut events = bob.events().expect("taken once");
    bob.watch(&["@alice"]).await.expect("watched");
    cluster.faults(|f| f.added_features.push("live_messages"));
    cluster.break_streams(None);
    assert_watched(&cluster, 2, &["direct:alice,bob"], &[]).await;
    let (alice, _events) = connect(&cluster, "alice").await;
    alice.watch(&["@bob"]).await.expect("watched");
    let watches = cluster.recorded(|all| all.watches.clone());
    let requested: Vec<_> = watches.iter().map(|watch| watch.live_messages).collect();
    assert_eq!(requested, [false, true, false]);

    let message = v1::Message {
        conversation_id: "direct:alice,bob".to_owned(),
        seq: 9,
        ..Default::default()
    };
    cluster.push("bob", Frame::LiveMessage(message));
    let event = next_watched(&mut events).await;
    assert!(matches!(event, Event::LiveMessage(message) if message.seq == 9));
}

#[tokio::test]
async fn feed_is_watched_again_after_a_reconnect() {
    let cluster = FakeCluster::start(1).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    bob.watch_feed(true).await;
    assert_watched(&cluster, 1, &[], &[]).await;
    cluster.push("bob", Frame::FeedChanged(v1::FeedChanged {}));
    let event = next_watched(&mut events).await;
    assert!(matches!(event, Event::FeedChanged), "{event:?}");
    cluster.break_streams(None);
    assert_watched(&cluster, 2, &[], &[]).await;
    bob.watch_feed(false).await;
    assert_watched(&cluster, 3, &[], &[]).await;
    let watches = cluster.recorded(|all| all.watches.clone());
    let requested: Vec<_> = watches.iter().map(|watch| watch.feed).collect();
    assert_eq!(requested, [true, true, false]);
}
