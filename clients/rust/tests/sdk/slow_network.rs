//! Requests and responses that take longer than the time limits, because the network is slow.

use std::time::Duration;

use carillon_client::{Client, ClientError, Event, Events, Range, text};
use carillon_proto::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::fake::FakeCluster;
use crate::session::next;

const CONVERSATION: &str = "direct:alice,bob";
/// The network delivers 160 kB/s, so the page of 800 kB takes five seconds.
const CHUNK_BYTES: usize = 8_000;
const CHUNK_DURATION: Duration = Duration::from_millis(50);
/// It takes 10 kB/s from the device, so a message of 60 kB takes six seconds.
const UPLINK_CHUNK_BYTES: usize = 500;
const MESSAGES: u32 = 10;
/// A message has its text twice: also as its id.
const TEXT_BYTES: usize = 40_000;

/// Starts a node with a large page, and a slow network that stalls after `bytes_max` of each
/// connection. Returns the node and the network's endpoint.
async fn start(bytes_max: u64) -> (FakeCluster, String) {
    let cluster = FakeCluster::start(1).await;
    for number in 0..MESSAGES {
        cluster.post("bob", CONVERSATION, &number.to_string().repeat(TEXT_BYTES));
    }
    let node = cluster.endpoints().remove(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((device, _)) = listener.accept().await {
            let node = TcpStream::connect(&node).await.expect("the node listens");
            tokio::spawn(forward(device, node, bytes_max));
        }
    });
    (cluster, endpoint)
}

/// Queues all that the node sends, as a mobile network does. Later frames wait behind it.
async fn forward(mut device: TcpStream, mut node: TcpStream, bytes_max: u64) {
    let (mut from_device, mut to_device) = device.split();
    let (from_node, mut to_node) = node.split();
    let (queue, mut queued) = mpsc::unbounded_channel();
    let read = async {
        let (mut from_node, mut chunk) = (from_node.take(bytes_max), [0; CHUNK_BYTES]);
        while let Ok(length @ 1..) = from_node.read(&mut chunk).await {
            queue.send(chunk[..length].to_vec()).ok();
        }
    };
    let write = async {
        while let Some(chunk) = queued.recv().await {
            tokio::time::sleep(CHUNK_DURATION * chunk.len() as u32 / CHUNK_BYTES as u32).await;
            to_device.write_all(&chunk).await.ok();
        }
    };
    let upload = async {
        let mut chunk = [0; UPLINK_CHUNK_BYTES];
        while let Ok(length @ 1..) = from_device.read(&mut chunk).await {
            tokio::time::sleep(CHUNK_DURATION * length as u32 / UPLINK_CHUNK_BYTES as u32).await;
            to_node.write_all(&chunk[..length]).await.ok();
        }
    };
    tokio::select! {
        () = upload => {}
        _ = async { tokio::join!(read, write) } => {}
    }
}

async fn message_arrives_without_disconnect(events: &mut Events) {
    loop {
        match next(events).await {
            Event::Disconnected { error, .. } => panic!("{error}"),
            Event::Message(_) => break,
            _ => {}
        }
    }
}

#[tokio::test]
async fn slow_response_arrives_and_the_stream_stays_open() {
    let (cluster, endpoint) = start(u64::MAX).await;
    let client = Client::builder([endpoint])
        .user("carol")
        .call_timeout(Duration::from_secs(3))
        .connect()
        .await
        .expect("connected");
    let mut events = client.events().expect("taken once");
    assert!(matches!(next(&mut events).await, Event::Connected { .. }));
    let page = client
        .api()
        .list_messages(CONVERSATION, Range::newest(MESSAGES));
    assert_eq!(page.await.expect("read").messages.len(), MESSAGES as usize);
    cluster.post("bob", "direct:bob,carol", "after the page");
    message_arrives_without_disconnect(&mut events).await;
}

#[tokio::test]
async fn response_that_stalls_times_out() {
    let (_cluster, endpoint) = start(100_000).await;
    let api = Client::builder([endpoint])
        .user("carol")
        .call_timeout(Duration::from_secs(1))
        .attempt_timeout(Duration::from_secs(1))
        .api()
        .expect("configured");
    let page = api.list_messages(CONVERSATION, Range::newest(MESSAGES));
    let error = page.await.expect_err("the rest of the page never arrives");
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
}

#[tokio::test]
async fn large_message_leaves_and_the_stream_stays_open() {
    let (_cluster, endpoint) = start(u64::MAX).await;
    let client = Client::builder([endpoint]).user("carol").connect().await;
    let client = client.expect("connected");
    let mut events = client.events().expect("taken once");
    let sent = client.send("direct:bob,carol", text("a".repeat(60_000)));
    sent.await.expect("stored");
    message_arrives_without_disconnect(&mut events).await;
}

#[tokio::test]
async fn large_call_leaves_and_the_stream_behind_it_stays_open() {
    let (_cluster, endpoint) = start(u64::MAX).await;
    let client = Client::builder([endpoint]).user("carol").connect().await;
    let client = client.expect("connected");
    let mut events = client.events().expect("taken once");
    let large = client.api().call(v1::SendMessageRequest {
        conversation_id: "direct:bob,carol".to_owned(),
        client_message_id: "large".to_owned(),
        content: Some(text("a".repeat(60_000))),
        ..Default::default()
    });
    // The first message may overtake the call.
    let small = async {
        client.send("direct:bob,carol", text("one")).await?;
        client.send("direct:bob,carol", text("two")).await
    };
    tokio::try_join!(large, small).expect("stored");
    for _ in 0..3 {
        message_arrives_without_disconnect(&mut events).await;
    }
}
