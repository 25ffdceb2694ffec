//! Bans: before `BanUser` returns, all streams and calls of the user end on all nodes, and nothing
//! that the user sends is stored afterwards.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1;
use carillon_tests::harness::{Cluster, ClusterOptions, Network};
use carillon_tests::rpc::{self, Chat};
use carillon_tests::session::Session;
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{WebSocketStream, client_async};
use tonic::{Code, Request};

/// Number of writing devices on each node. Together they are more than the 100 that a shard knows.
const DEVICES_PER_NODE: usize = 40;
/// Pause of a device between two messages.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum time until a client notices that its stream or call has ended.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
/// Timeout of a waiting `Sync` call. Only a ban ends it earlier.
const LISTENING_LIMIT: Duration = Duration::from_secs(60);
/// A late message would be stored within this time.
const QUIET: Duration = Duration::from_secs(1);
/// Maximum time until a node that was unreachable has applied a ban.
const APPLIED_WITHIN: Duration = Duration::from_secs(20);

async fn ban(cluster: &Cluster, user: &str) -> Result<()> {
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    backend.ban_user(user, None, "spam").await?;
    Ok(())
}

/// Sends messages until the stream ends.
async fn write_on_stream(mut session: Session, conversation: String, device: String) {
    for number in 0_u64.. {
        let id = format!("{device}-{number}");
        if session.say(&conversation, &id, "spam").await.is_err() {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Sends messages with calls until one fails.
async fn write_with_calls(mut chat: Chat, user: &str, conversation: String, node: u64) {
    for number in 0_u64.. {
        let id = format!("call-{node}-{number}");
        let request = rpc::send_request(&conversation, &id, rpc::text("spam"));
        if chat
            .send_message(rpc::as_user(user, request))
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Returns the last entry of a conversation.
async fn last_seq(cluster: &Cluster, reader: &str, conversation: &str) -> Result<u64> {
    let request = v1::GetConversationRequest {
        conversation_id: conversation.to_owned(),
        preview: false,
    };
    let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let answer = chat.get_conversation(rpc::as_user(reader, request)).await?;
    let conversation = answer.into_inner().conversation;
    Ok(conversation.context("no conversation")?.last_seq)
}

#[tokio::test(flavor = "multi_thread")]
async fn banned_user_cannot_send_after_the_answer() -> Result<()> {
    let options = ClusterOptions {
        extra_config: "\n[clients]\nstreams_per_user_max = 50\n".to_owned(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let direct = rpc::direct_id("alice", "bob");
    let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let hello = rpc::send_request(&direct, "hello", rpc::text("hello"));
    chat.send_message(rpc::as_user("bob", hello)).await?;
    let mut devices = Vec::new();
    for node in cluster.node_ids() {
        let address = &cluster.node(node).addresses().client;
        for number in 0..DEVICES_PER_NODE {
            let device = format!("phone-{node}-{number}");
            let (session, _) = Session::open(address, "alice", &device, None).await?;
            devices.push((session, device));
        }
    }
    let mut writers = JoinSet::new();
    for (session, device) in devices {
        writers.spawn(write_on_stream(session, direct.clone(), device));
    }
    for node in cluster.node_ids() {
        let chat = rpc::chat(&cluster.node(node).addresses().client)?;
        writers.spawn(write_with_calls(chat, "alice", direct.clone(), node));
    }
    while last_seq(&cluster, "bob", &direct).await? <= writers.len() as u64 {
        sleep(PAUSE).await;
    }
    ban(&cluster, "alice").await?;
    let stored = last_seq(&cluster, "bob", &direct).await?;

    for node in cluster.node_ids() {
        let mut chat = rpc::chat(&cluster.node(node).addresses().client)?;
        let request = rpc::send_request(&direct, "late", rpc::text("spam"));
        let rejected = chat.send_message(rpc::as_user("alice", request)).await;
        rpc::assert_rejected(rejected, Code::PermissionDenied, "BANNED");
    }
    let ended = timeout(NOTICED_WITHIN, writers.join_all()).await;
    ended.context("a stream of the banned user is still open")?;
    sleep(QUIET).await;
    assert_eq!(last_seq(&cluster, "bob", &direct).await?, stored);
    Ok(())
}

/// Returns a request for news of an empty inbox.
fn news(user: &str) -> Request<v1::SyncRequest> {
    let request = v1::SyncRequest {
        wait_ms: 30_000,
        ..v1::SyncRequest::default()
    };
    let mut request = rpc::as_user(user, request);
    request.set_timeout(LISTENING_LIMIT);
    request
}

/// Opens a web socket, and waits for its welcome.
async fn open_web_socket(address: &str, user: &str) -> Result<WebSocketStream<TcpStream>> {
    let url = format!("ws://{address}/carillon.v1.Chat/Connect");
    let (mut socket, _) = client_async(url, TcpStream::connect(address).await?).await?;
    let hello = json!({"hello": {"user_id": user, "device_id": "page", "platform": "web"}});
    socket.send(Message::text(hello.to_string())).await?;
    let first = socket.next().await.context("the web socket is closed")??;
    ensure!(first.to_text()?.contains("welcome"), "{first}");
    Ok(socket)
}

#[tokio::test(flavor = "multi_thread")]
async fn ban_ends_listening_clients_on_all_nodes() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let (mut calls, mut web_sockets) = (JoinSet::new(), JoinSet::new());
    for node in cluster.node_ids() {
        let addresses = cluster.node(node).addresses();
        let mut chat = rpc::chat(&addresses.client)?;
        calls.spawn(async move { chat.sync(news("carol")).await.map(drop) });
        let mut web_socket = open_web_socket(&addresses.web, "carol").await?;
        web_sockets.spawn(async move { while let Some(Ok(_)) = web_socket.next().await {} });
    }
    ban(&cluster, "carol").await?;
    let ended = timeout(NOTICED_WITHIN, calls.join_all()).await;
    for result in ended.context("a call of the banned user still waits")? {
        rpc::assert_rejected(result, Code::PermissionDenied, "BANNED");
    }
    let ended = timeout(NOTICED_WITHIN, web_sockets.join_all()).await;
    ended.context("a web socket of the banned user is still open")?;
    Ok(())
}

async fn ban_during_partition(network: Network) -> Result<()> {
    let options = ClusterOptions {
        network: Some(network),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let address = &cluster.node(3).addresses().client;
    let (mut session, _) = Session::open(address, "alice", "phone", None).await?;
    for other in [1, 2] {
        cluster.network()?.cut(3, other)?;
    }
    let reachable = [cluster.node(1).addresses().client.clone()];
    let backend = BackendClient::new(&reachable, Credentials::default())?;
    // The other nodes notice after 5 s that node 3 is silent. Until then they wait for it.
    let banned = async { while backend.ban_user("alice", None, "spam").await.is_err() {} };
    let banned = timeout(APPLIED_WITHIN, banned).await;
    banned.context("an unreachable node blocks the ban")?;
    cluster.network()?.heal_all()?;
    session.end(APPLIED_WITHIN).await?;
    Ok(())
}

#[test]
fn unreachable_node_applies_a_ban_when_it_is_back() {
    if !Network::require() {
        return;
    }
    let outcome = Network::run(3, |network| {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()?;
        runtime.block_on(ban_during_partition(network))
    });
    if let Err(error) = outcome.flatten() {
        panic!("{error:?}");
    }
}
