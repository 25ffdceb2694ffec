//! The session with a misbehaving cluster: reconnects, resends, gaps and cursors.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::fake::{self, FakeCluster};
use carillon_client::proto as v1;
use carillon_client::{
    Client, ClientBuilder, ClientError, CursorStore, Event, Events, MemoryCursor, text,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::time::timeout;

const CONVERSATION: &str = "direct:alice,bob";
/// Time limit for an immediate event, on a busy machine.
const SOON: Duration = Duration::from_secs(10);

pub fn builder(cluster: &FakeCluster, user: &str) -> ClientBuilder {
    Client::builder(cluster.endpoints())
        .user(user)
        .device("test")
        .prefer_first()
}

pub async fn connect(cluster: &FakeCluster, user: &str) -> (Client, Events) {
    let client = builder(cluster, user).connect().await.expect("connected");
    let events = client.events().expect("taken once");
    (client, events)
}

pub async fn next(events: &mut Events) -> Event {
    timeout(SOON, events.next())
        .await
        .expect("an event in time")
        .expect("the session lives")
}

/// Returns the client message ids of the next messages, and asserts that the inbox has no gaps.
async fn messages(events: &mut Events, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    let mut last = None;
    while ids.len() < count {
        if let Event::Message(entry) = next(events).await {
            assert!(
                last.is_none_or(|seq: u64| entry.inbox_seq == seq + 1),
                "{last:?} then {}",
                entry.inbox_seq
            );
            last = Some(entry.inbox_seq);
            ids.push(entry.message.expect("a message").client_message_id);
        }
    }
    ids
}

pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waited = timeout(SOON, async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(waited.await.is_ok(), "{what}");
}

fn names(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|i| format!("m{i}")).collect()
}

#[tokio::test]
async fn message_is_acknowledged_and_delivered() {
    let cluster = FakeCluster::start(1).await;
    cluster.post("alice", CONVERSATION, "m0");
    let (alice, _) = connect(&cluster, "alice").await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    assert!(bob.events().is_none(), "events are taken once");
    let connected = next(&mut events).await;
    assert!(matches!(connected, Event::Connected { features, .. } if features == ["search"]));
    assert_eq!(messages(&mut events, 1).await, ["m0"]);
    assert!(matches!(next(&mut events).await, Event::CaughtUp));
    let sent = alice
        .send_with_id(CONVERSATION, "m1", text("hello"))
        .await
        .expect("stored");
    assert_eq!((sent.seq, sent.duplicate), (2, false));
    assert_eq!(messages(&mut events, 1).await, ["m1"]);
    let error = alice
        .send("elsewhere", text("x"))
        .await
        .expect_err("unknown");
    assert!(
        matches!(error, ClientError::ConversationNotFound(_)),
        "{error}"
    );
    alice.close().await;
    until("the stream is closed", || {
        cluster.connected_to("alice").is_empty()
    })
    .await;
}

#[tokio::test]
async fn session_starts_without_network_and_sends_later() {
    let cluster = FakeCluster::start(2).await;
    (0..2).for_each(|node| cluster.set_down(node, true));
    let alice = builder(&cluster, "alice").start().expect("started");
    let mut events = alice.events().expect("taken once");
    let sent = alice.start_send(CONVERSATION, "m0", text("hello")).await;
    let first = next(&mut events).await;
    assert!(
        matches!(
            first,
            Event::Disconnected {
                reconnecting: true,
                ..
            }
        ),
        "{first:?}"
    );
    cluster.set_down(1, false);
    assert!(matches!(next(&mut events).await, Event::Connected { .. }));
    assert_eq!(sent.expect("queued").await.expect("stored").seq, 1);
    assert_eq!(messages(&mut events, 1).await, ["m0"]);
}

#[tokio::test]
async fn endpoints_are_tried_in_turn() {
    let cluster = FakeCluster::start(2).await;
    cluster.set_down(0, true);
    let unused_endpoint = {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        listener.local_addr().expect("bound").to_string()
    };
    let mut endpoints = vec![unused_endpoint.clone()];
    endpoints.extend(cluster.endpoints());
    let _client = Client::builder(endpoints)
        .user("alice")
        .prefer_first()
        .connect()
        .await
        .expect("the last one works");
    assert_eq!(cluster.connected_to("alice"), [1]);

    let error = Client::builder([unused_endpoint])
        .user("alice")
        .connect_timeout(Duration::from_millis(300))
        .connect()
        .await
        .expect_err("no server listens");
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
    let error = builder(&cluster, "mallory")
        .connect()
        .await
        .expect_err("rejected");
    assert!(matches!(error, ClientError::Unauthenticated(_)), "{error}");
}

#[tokio::test]
async fn unacknowledged_messages_are_sent_again_after_reconnect() {
    let cluster = FakeCluster::start(2).await;
    let (client, mut events) = connect(&cluster, "alice").await;
    cluster.faults(|f| f.acks_lost = 30);
    let mut sends = Vec::new();
    for id in names(0..50) {
        let sending = client.start_send(CONVERSATION, id, text("x")).await;
        sends.push(sending.expect("queued"));
    }
    until("all have arrived", || {
        cluster.recorded(|s| s.sends.len()) >= 50
    })
    .await;
    cluster.set_down(0, true);
    let mut duplicates = 0;
    for (i, sending) in sends.into_iter().enumerate() {
        let sent = timeout(SOON, sending)
            .await
            .expect("answered")
            .expect("stored");
        assert_eq!(sent.seq, i as u64 + 1);
        duplicates += usize::from(sent.duplicate);
    }
    assert_eq!(duplicates, 30);
    assert_eq!(cluster.timeline(CONVERSATION), names(0..50));
    assert_eq!(cluster.recorded(|s| s.sends[50..].to_vec()), names(0..30));
    assert_eq!(messages(&mut events, 50).await, names(0..50));
    assert_eq!(cluster.connected_to("alice"), [1]);
}

#[tokio::test]
async fn deferred_messages_keep_their_order() {
    let cluster = FakeCluster::start(1).await;
    let (client, _events) = connect(&cluster, "alice").await;
    cluster.faults(|f| f.sends_deferred = 3);
    let mut sends = Vec::new();
    for id in names(0..3) {
        let sending = client.start_send(CONVERSATION, id, text("x")).await;
        sends.push(sending.expect("queued"));
    }
    until("all were put off", || {
        cluster.recorded(|s| s.sends.len()) == 3
    })
    .await;
    for id in names(3..6) {
        let sending = client.start_send(CONVERSATION, id, text("x")).await;
        sends.push(sending.expect("queued"));
    }
    for sending in sends {
        timeout(SOON, sending)
            .await
            .expect("in time")
            .expect("stored");
    }
    assert_eq!(cluster.timeline(CONVERSATION), names(0..6));
}

#[tokio::test]
async fn sender_waits_at_in_flight_limit() {
    let cluster = FakeCluster::start(1).await;
    let client = builder(&cluster, "alice")
        .in_flight_max(2)
        .send_timeout(Duration::from_millis(400))
        .connect()
        .await
        .expect("connected");
    cluster.faults(|f| f.acks_lost = 2);
    let one = client.start_send(CONVERSATION, "m0", text("x")).await;
    let two = client.start_send(CONVERSATION, "m1", text("x")).await;
    let third = client.start_send(CONVERSATION, "m2", text("x"));
    assert!(
        timeout(Duration::from_millis(100), third).await.is_err(),
        "the third waits"
    );
    for sending in [one, two] {
        let error = sending.expect("queued").await.expect_err("never answered");
        assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
    }
    let sent = client.send_with_id(CONVERSATION, "m0", text("x")).await;
    assert!(sent.expect("stored before").duplicate);
}

#[tokio::test]
async fn inbox_gaps_are_repaired() {
    let cluster = FakeCluster::start(1).await;
    let (_bob, mut events) = connect(&cluster, "bob").await;
    assert!(matches!(next(&mut events).await, Event::Connected { .. }));
    cluster.faults(|f| f.deliveries_skipped = 3);
    for id in names(0..5) {
        cluster.post("alice", CONVERSATION, &id);
    }
    assert_eq!(messages(&mut events, 5).await, names(0..5));
    // The last entry is lost, so only a heartbeat can reveal it.
    cluster.faults(|f| f.deliveries_skipped = 1);
    cluster.post("alice", CONVERSATION, "m5");
    assert_eq!(messages(&mut events, 1).await, ["m5"]);
    // The server announces that it skipped some entries.
    cluster.faults(|f| f.deliveries_skipped = 2);
    cluster.post("alice", CONVERSATION, "m6");
    cluster.post("alice", CONVERSATION, "m7");
    cluster.push(
        "bob",
        v1::server_frame::Frame::Resync(v1::Resync {
            after_inbox_seq: 6,
            to_inbox_seq: 8,
            reason: v1::resync::Reason::SlowConsumer.into(),
        }),
    );
    assert_eq!(messages(&mut events, 2).await, names(6..8));
}

#[tokio::test]
async fn slow_application_loses_no_messages_and_can_send() {
    let cluster = FakeCluster::start(1).await;
    for id in names(0..700) {
        cluster.post("alice", CONVERSATION, &id);
    }
    let bob = builder(&cluster, "bob")
        .event_queue(4)
        .connect()
        .await
        .expect("connected");
    let mut events = bob.events().expect("taken once");
    for id in names(700..3000) {
        cluster.post("alice", CONVERSATION, &id);
    }
    // The event queue is full, and the application does not read from it.
    let sent = timeout(SOON, bob.send_with_id(CONVERSATION, "m3000", text("x")))
        .await
        .expect("acknowledged");
    assert_eq!(sent.expect("stored").seq, 3001);
    assert_eq!(messages(&mut events, 3001).await, names(0..3001));
}

/// A cursor store to which the test keeps a handle.
#[derive(Clone, Default)]
struct Shared(Arc<AtomicU64>, Arc<Mutex<String>>);

impl CursorStore for Shared {
    fn load(&self) -> io::Result<Option<u64>> {
        Ok(Some(self.0.load(Ordering::SeqCst)))
    }

    fn save(&self, cursor: u64) -> io::Result<()> {
        self.0.store(cursor, Ordering::SeqCst);
        Ok(())
    }

    fn load_generation(&self) -> io::Result<String> {
        Ok(self.1.lock().clone())
    }

    fn save_generation(&self, generation: &str, cursor: u64) -> io::Result<()> {
        *self.1.lock() = generation.to_owned();
        self.save(cursor)
    }
}

#[tokio::test]
async fn cursor_advances_after_application_processed_message() {
    let cluster = FakeCluster::start(1).await;
    for id in names(0..10) {
        cluster.post("alice", CONVERSATION, &id);
    }
    let store = Shared::default();
    let open = || {
        builder(&cluster, "bob")
            .cursor_store(store.clone())
            .connect()
    };
    let bob = open().await.expect("connected");
    let mut events = bob.events().expect("taken once");
    assert_eq!(messages(&mut events, 4).await, names(0..4));
    assert_eq!(
        store.0.load(Ordering::SeqCst),
        3,
        "the fourth message is being processed"
    );
    events.commit();
    assert_eq!(store.0.load(Ordering::SeqCst), 4);
    until("the server receives the cursor", || {
        cluster.recorded(|s| s.cursors.last() == Some(&4))
    })
    .await;
    drop((bob, events));

    let bob = open().await.expect("connected again");
    let mut events = bob.events().expect("taken once");
    assert_eq!(messages(&mut events, 6).await, names(4..10));
    assert_eq!(
        cluster.recorded(|s| s.hellos.clone()),
        [(0, Some(0)), (0, Some(4))]
    );
    bob.close().await;
    events.commit();
    assert!(cluster.recorded(|s| s.cursors.len()) <= 3, "coalesced");
}

#[tokio::test]
async fn history_change_is_reported_until_application_has_processed_it() {
    let cluster = FakeCluster::start(1).await;
    let post = |ids: Vec<String>| {
        for id in ids {
            cluster.post("alice", CONVERSATION, &id);
        }
    };
    let store = Shared::default();
    let saved = || (store.1.lock().clone(), store.0.load(Ordering::SeqCst));
    let open = || {
        builder(&cluster, "bob")
            .cursor_store(store.clone())
            .connect()
    };
    post(names(0..3));
    let bob = open().await.expect("connected");
    let mut events = bob.events().expect("taken once");
    assert_eq!(messages(&mut events, 3).await, names(0..3));
    cluster.rewind();
    cluster.disconnect("bob", v1::disconnect::Reason::HistoryChanged, 0);
    while !matches!(next(&mut events).await, Event::HistoryChanged { .. }) {}
    bob.close().await;
    assert_eq!(saved(), ("0".to_owned(), 3));

    post(names(10..20));
    let bob = open().await.expect("connected again");
    let mut events = bob.events().expect("taken once");
    let first = next(&mut events).await;
    assert!(matches!(first, Event::HistoryChanged { .. }), "{first:?}");
    events.commit();
    assert_eq!(saved(), ("1".to_owned(), 0));
    assert_eq!(messages(&mut events, 10).await, names(10..20));
}

#[tokio::test]
async fn positions_are_of_old_history_until_application_has_processed_change() {
    let cluster = FakeCluster::start(1).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    let reply = || v1::Content {
        reply_to_seq: 1,
        ..text("reply")
    };
    cluster.faults(|faults| faults.acks_lost = 1);
    let pending = bob.start_send(CONVERSATION, "pending", reply()).await;
    let stored = async {
        while cluster.replies(CONVERSATION).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, stored).await.expect("stored in time");
    cluster.rewind();
    cluster.disconnect("bob", v1::disconnect::Reason::HistoryChanged, 0);
    pending.expect("queued").await.expect("sent again");
    while !matches!(next(&mut events).await, Event::HistoryChanged { .. }) {}

    let deleted = bob.api().delete_message(CONVERSATION, 1).await;
    assert_eq!(deleted.expect_err("old").reason(), Some("HISTORY_CHANGED"));
    // The fake has no messages to edit or delete.
    let request = v1::ListEditsRequest {
        conversation_id: CONVERSATION.to_owned(),
        seq: 1,
    };
    let read = bob.api().call(request).await;
    assert_eq!(read.expect_err("none").reason(), Some("MESSAGE_NOT_FOUND"));
    bob.send(CONVERSATION, reply()).await.expect("sent");
    bob.api().send(CONVERSATION, reply()).await.expect("sent");

    events.commit();
    let deleted = bob.api().delete_message(CONVERSATION, 1).await;
    assert_eq!(
        deleted.expect_err("none").reason(),
        Some("MESSAGE_NOT_FOUND")
    );
    bob.send(CONVERSATION, reply()).await.expect("sent");
    assert_eq!(cluster.replies(CONVERSATION), [0, 0, 0, 1]);
}

#[tokio::test]
async fn send_to_thread_fails_until_application_has_processed_history_change() {
    const THREAD: &str = "thread:1,direct:alice,bob";
    let cluster = FakeCluster::start(1).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    cluster.faults(|faults| faults.acks_lost = 1);
    let pending = bob.start_send(THREAD, "pending", text("a")).await;
    until("the first attempt is stored", || {
        !cluster.replies(THREAD).is_empty()
    })
    .await;
    cluster.rewind();
    cluster.disconnect("bob", v1::disconnect::Reason::HistoryChanged, 0);
    let in_flight = pending.expect("queued").await.map(drop);
    while !matches!(next(&mut events).await, Event::HistoryChanged { .. }) {}

    let on_stream = bob.send(THREAD, text("b")).await.map(drop);
    let as_call = bob.api().send(THREAD, text("c")).await.map(drop);
    for result in [in_flight, on_stream, as_call] {
        assert_eq!(result.expect_err("old").reason(), Some("HISTORY_CHANGED"));
    }
    events.commit();
    bob.send(THREAD, text("d")).await.expect("sent");
    assert_eq!(cluster.replies(THREAD).len(), 1);
}

#[tokio::test]
async fn cursor_of_another_cluster_ends_session() {
    let cluster = FakeCluster::start(1).await;
    let bob = builder(&cluster, "bob")
        .cursor_store(MemoryCursor::starting_at(99))
        .connect()
        .await
        .expect("connected");
    let mut events = bob.events().expect("taken once");
    let end = loop {
        if let Event::Disconnected {
            error,
            reconnecting,
        } = next(&mut events).await
        {
            break (error, reconnecting);
        }
    };
    assert!(
        matches!(end, (ClientError::CursorBeyondHead(_), false)),
        "{end:?}"
    );
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn replaced_session_does_not_reconnect() {
    let cluster = FakeCluster::start(1).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    cluster.faults(|f| f.acks_lost = 1);
    let waiting = bob
        .start_send(CONVERSATION, "m0", text("x"))
        .await
        .expect("queued");
    until("it has arrived", || {
        cluster.recorded(|s| s.sends.len()) == 1
    })
    .await;
    cluster.disconnect("bob", v1::disconnect::Reason::Replaced, 0);
    let error = timeout(SOON, waiting)
        .await
        .expect("answered")
        .expect_err("over");
    assert!(matches!(error, ClientError::Replaced), "{error}");
    let mut last = None;
    while let Some(event) = timeout(SOON, events.next()).await.expect("an end") {
        last = Some(event);
    }
    assert!(
        matches!(
            last,
            Some(Event::Disconnected {
                error: ClientError::Replaced,
                reconnecting: false
            })
        ),
        "{last:?}"
    );
    let error = bob.send(CONVERSATION, text("x")).await.expect_err("over");
    assert!(matches!(error, ClientError::Replaced), "{error}");
    assert_eq!(cluster.recorded(|s| s.hellos.len()), 1);
}

#[tokio::test]
async fn client_reconnects_after_delay_requested_by_draining_node() {
    let cluster = FakeCluster::start(2).await;
    let (bob, mut events) = connect(&cluster, "bob").await;
    let began = std::time::Instant::now();
    cluster.disconnect("bob", v1::disconnect::Reason::Draining, 300);
    let sent = bob.send_with_id(CONVERSATION, "m0", text("x")).await;
    assert_eq!(sent.expect("stored").seq, 1);
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert_eq!(cluster.connected_to("bob"), [1]);
    assert_eq!(messages(&mut events, 1).await, ["m0"]);
}

/// The load balancer picks a node for each TCP connection, so a stream on the old one would stay.
#[tokio::test]
async fn client_that_is_sent_away_reaches_another_node_through_a_load_balancer() {
    let cluster = FakeCluster::start(2).await;
    let address = cluster.load_balancer().await;
    let bob = Client::builder([address]).user("bob").connect().await;
    let bob = bob.expect("connected");
    let mut events = bob.events().expect("taken once");
    cluster.disconnect("bob", v1::disconnect::Reason::Draining, 0);
    let mut streams = 0;
    while streams < 2 {
        match next(&mut events).await {
            Event::Connected { .. } => streams += 1,
            Event::Disconnected { error, .. } => panic!("{error}"),
            _ => {}
        }
    }
    assert_eq!(cluster.connected_to("bob"), [1]);
}

#[tokio::test]
async fn client_leaves_unresponsive_node() {
    let cluster = FakeCluster::start(2).await;
    let (bob, _events) = connect(&cluster, "bob").await;
    cluster.faults(|f| f.unresponsive_nodes = HashSet::from([0]));
    let sent = timeout(SOON, bob.send(CONVERSATION, text("x")))
        .await
        .expect("in time");
    assert_eq!(sent.expect("stored").seq, 1);
    assert_eq!(cluster.recorded(|s| s.hellos.last().map(|h| h.0)), Some(1));
}

#[tokio::test]
async fn messages_arrive_once_in_order_despite_random_faults() {
    const MESSAGES: usize = 400;
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let cluster = FakeCluster::start(3).await;
    let (alice, mut own) = connect(&cluster, "alice").await;
    let bob = builder(&cluster, "bob")
        .event_queue(16)
        .connect()
        .await
        .expect("connected");
    let mut events = bob.events().expect("taken once");
    let receive = async { messages(&mut events, MESSAGES).await };
    let receive_own = async { messages(&mut own, MESSAGES).await };
    let send = async {
        let mut sends = Vec::new();
        for id in names(0..MESSAGES) {
            let sending = alice.start_send(CONVERSATION, id, text("x")).await;
            sends.push(sending.expect("queued"));
            match rng.random_range(0..40) {
                0 => cluster.break_streams(None),
                1 => {
                    let node = rng.random_range(0..3);
                    (0..3).for_each(|n| cluster.set_down(n, n == node));
                }
                2 => cluster.faults(|f| f.acks_lost = 5),
                3 => cluster.faults(|f| f.deliveries_skipped = 7),
                4 => cluster.faults(|f| f.calls_unavailable = 3),
                5 => cluster.disconnect("alice", v1::disconnect::Reason::Draining, 10),
                _ => tokio::time::sleep(Duration::from_millis(2)).await,
            }
        }
        // The remaining lost acknowledgements need one more reconnect.
        cluster.faults(|f| *f = fake::Faults::default());
        cluster.break_streams(None);
        for sending in sends {
            timeout(SOON, sending)
                .await
                .expect("in time")
                .expect("stored");
        }
    };
    let (received, own, ()) = tokio::join!(receive, receive_own, send);
    assert_eq!(cluster.timeline(CONVERSATION), names(0..MESSAGES));
    assert_eq!(received, names(0..MESSAGES));
    assert_eq!(own, names(0..MESSAGES));
}

#[tokio::test]
async fn read_mark_is_a_call_when_frame_is_unknown_or_fails() {
    let cluster = FakeCluster::start(1).await;
    let mark = |read_seq| v1::MarkReadRequest {
        conversation_id: CONVERSATION.to_owned(),
        read_seq,
        private: false,
    };
    // The cluster rejects each call, and accepts frames.
    let (alice, _events) = connect(&cluster, "alice").await;
    let error = alice.mark_read(mark(1)).await.expect_err("a call");
    assert_eq!(error.reason(), Some("SEQ_BEYOND_END"));

    cluster.faults(|f| f.added_features.push("mark_read_frame"));
    let (bob, _events) = connect(&cluster, "bob").await;
    assert_eq!(bob.mark_read(mark(2)).await.expect("a frame").read_seq, 2);
    cluster.faults(|f| f.read_marks_deferred = 1);
    let error = bob.mark_read(mark(3)).await.expect_err("a call");
    assert_eq!(error.reason(), Some("SEQ_BEYOND_END"));
    assert_eq!(cluster.recorded(|all| all.read_marks.clone()), [2, 3]);
}

#[tokio::test]
async fn activity_needs_the_feature_and_is_repeated_after_a_reconnect() {
    let cluster = FakeCluster::start(1).await;
    let (alice, _events) = connect(&cluster, "alice").await;
    let activities = || cluster.recorded(|calls| calls.activities.clone());
    alice.set_active(false).await;
    alice.send(CONVERSATION, text("hi")).await.expect("stored");
    assert!(activities().is_empty());
    cluster.faults(|faults| faults.added_features = vec!["push"]);
    for expected in [vec![false], vec![false, false]] {
        cluster.break_streams(None);
        until("reported after a reconnect", || activities() == expected).await;
    }
    alice.set_active(true).await;
    until("reported a change", || activities() == [false, false, true]).await;
}

#[tokio::test]
async fn inbox_entry_of_unknown_kind_is_no_message_and_moves_the_cursor() {
    let cluster = FakeCluster::start(1).await;
    let (_bob, mut events) = connect(&cluster, "bob").await;
    while !matches!(next(&mut events).await, Event::CaughtUp) {}
    let entry = v1::InboxEntry {
        inbox_seq: 1,
        ..Default::default()
    };
    cluster.push("bob", v1::server_frame::Frame::InboxEntry(entry));
    let event = next(&mut events).await;
    assert!(matches!(event, Event::UnknownEntry(_)), "{event:?}");
    events.commit();
    assert_eq!(events.cursor(), 1);
}
