//! Responses that take longer than the time limits, because the network is slow.

use std::time::Duration;

use carillon_client::{Client, ClientError, Event, Range};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::fake::FakeCluster;
use crate::session::next;

const CONVERSATION: &str = "direct:alice,bob";
/// The network delivers 160 kB/s, so the page of 800 kB takes five seconds.
const CHUNK_BYTES: usize = 8_000;
const CHUNK_DURATION: Duration = Duration::from_millis(50);
const MESSAGES: u32 = 10;
/// A message has its text twice: also as its id.
const TEXT_BYTES: usize = 40_000;

/// Starts a node with a large page, and a slow network that stalls after `bytes_max` of each
/// connection. Returns the node and the network's endpoint.
async fn start(bytes_max: u64) -> (FakeCluster, String) {
    let cluster = FakeCluster::start(1).await;
    for number in 0..MESSAGES {
        let text = number.to_string().repeat(TEXT_BYTES);
        cluster.post("bob", CONVERSATION, &text);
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
    tokio::select! {
        _ = tokio::io::copy(&mut from_device, &mut to_node) => {}
        _ = async { tokio::join!(read, write) } => {}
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
    let page = client.list_messages(CONVERSATION, Range::newest(MESSAGES));
    assert_eq!(page.await.expect("read").messages.len(), MESSAGES as usize);
    cluster.post("bob", "direct:bob,carol", "after the page");
    loop {
        match next(&mut events).await {
            Event::Disconnected { error, .. } => panic!("{error}"),
            Event::Message(_) => break,
            _ => {}
        }
    }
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
