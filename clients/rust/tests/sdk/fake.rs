//! A cluster in memory that speaks `carillon.v1` over real gRPC on the loopback interface. Tests
//! can inject faults. All nodes share one state behind a lock.

mod service;

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use carillon_client::proto as v1;
use carillon_proto::ERROR_DOMAIN;
use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use v1::server_frame::Frame as ToClient;

use self::service::FakeNode;

/// The heartbeat interval that the nodes request, in milliseconds.
pub const HEARTBEAT_MS: u32 = 150;
/// The time in `GetServerInfo`, which is years from the device's.
pub const SERVER_TIME_MS: i64 = 1_000_000_000_000;

type Frames = mpsc::UnboundedSender<Result<v1::ServerFrame, Status>>;

/// Faults to inject. Each number tells how often the fault occurs.
#[derive(Debug, Default)]
pub struct Faults {
    /// Inbox entries that are not sent on the stream.
    pub deliveries_skipped: usize,
    /// Sends that are stored but not acknowledged.
    pub acks_lost: usize,
    /// Sends that are rejected with UNAVAILABLE.
    pub sends_deferred: usize,
    /// `Watch` frames that are rejected with UNAVAILABLE.
    pub watches_deferred: usize,
    /// Unary calls that fail with UNAVAILABLE.
    pub calls_unavailable: usize,
    /// Nodes that answer nothing on streams, not even heartbeats.
    pub unresponsive_nodes: HashSet<usize>,
    /// Nodes that reject unary calls with STANDBY.
    pub demoted_nodes: HashSet<usize>,
    /// The features that the nodes announce. Streams also announce `search`.
    pub added_features: Vec<&'static str>,
    /// `mark_read` frames that are rejected with UNAVAILABLE.
    pub read_marks_deferred: usize,
    /// Nodes that reject each hello with OVERLOADED.
    pub overloaded_nodes: HashMap<usize, Overload>,
    /// Nodes that answer no hello.
    pub stalled_nodes: HashSet<usize>,
}

/// What an overloaded node says about the next attempt.
#[derive(Debug, Clone, Copy)]
pub enum Overload {
    SpreadMs(u32),
    /// Only a retry delay, as in release 0.4.
    DelayMs(u64),
}

impl Overload {
    fn status(self) -> Status {
        let (metadata, delay_ms) = match self {
            Self::SpreadMs(ms) => (vec![("spread_ms".to_owned(), ms.to_string())], 0),
            Self::DelayMs(ms) => (Vec::new(), ms),
        };
        let mut details = ErrorDetails::with_retry_info(Some(Duration::from_millis(delay_ms)));
        details.set_error_info("OVERLOADED", ERROR_DOMAIN, HashMap::from_iter(metadata));
        Status::with_error_details(Code::Unavailable, "overloaded", details)
    }
}

/// A hello, whether or not its node has accepted it.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub node: usize,
    pub hello: v1::Hello,
    pub at: Instant,
}

/// The requests that the nodes have received.
#[derive(Debug, Default)]
pub struct RecordedCalls {
    /// The client message ids of the `send` frames, in the order of arrival.
    pub sends: Vec<String>,
    /// The node and the cursor of each `Hello`.
    pub hellos: Vec<(usize, Option<u64>)>,
    pub attempts: Vec<Attempt>,
    /// The number of streams that a stalled node still holds.
    pub stalled_streams: usize,
    /// The accepted `Watch` frames.
    pub watches: Vec<v1::Watch>,
    /// The positions of the `mark_read` frames.
    pub read_marks: Vec<u64>,
    /// The values of the `activity` frames.
    pub activities: Vec<bool>,
    /// The acknowledged cursors.
    pub cursors: Vec<u64>,
    /// The number of `Sync` calls.
    pub syncs: usize,
    /// The keys of the unary calls that have one.
    pub idempotency_keys: Vec<String>,
}

#[derive(Default)]
struct State {
    /// The history generation.
    generation: u32,
    timelines: HashMap<String, Vec<v1::Message>>,
    answers: HashMap<(String, String, String), v1::SendMessageResponse>,
    inboxes: HashMap<String, Vec<v1::InboxEntry>>,
    /// The members of all conversations except direct ones.
    groups: HashMap<String, Vec<String>>,
    sessions: Vec<OpenStream>,
    faults: Faults,
    recorded: RecordedCalls,
}

struct OpenStream {
    node: usize,
    user: String,
    frames: Frames,
}

/// The fake cluster. After it is dropped, its nodes run until the runtime ends.
pub struct FakeCluster {
    state: Arc<Mutex<State>>,
    nodes: Vec<(SocketAddr, Arc<AtomicBool>)>,
}

impl FakeCluster {
    pub async fn start(nodes: usize) -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let mut started = Vec::new();
        for node in 0..nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("bound");
            let down = Arc::new(AtomicBool::new(false));
            let service = FakeNode {
                node,
                state: state.clone(),
                down: down.clone(),
            };
            tokio::spawn(
                tonic::transport::Server::builder()
                    .serve_with_incoming(service, TcpListenerStream::new(listener)),
            );
            started.push((address, down));
        }
        Self {
            state,
            nodes: started,
        }
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|(a, _)| a.to_string()).collect()
    }

    /// Starts a load balancer that picks the next node for each TCP connection. Returns its address.
    pub async fn load_balancer(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let nodes = self.endpoints();
        tokio::spawn(async move {
            for node in nodes.into_iter().cycle() {
                let (mut client, _) = listener.accept().await.expect("a client");
                let mut node = TcpStream::connect(node).await.expect("the node listens");
                tokio::spawn(async move { copy_bidirectional(&mut client, &mut node).await });
            }
        });
        address
    }

    pub fn faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.state.lock().faults);
    }

    pub fn recorded<T>(&self, look: impl FnOnce(&RecordedCalls) -> T) -> T {
        look(&self.state.lock().recorded)
    }

    pub fn group(&self, id: &str, members: &[&str]) {
        let members = members.iter().map(|m| (*m).to_owned()).collect();
        self.state.lock().groups.insert(id.to_owned(), members);
    }

    /// Returns the client message ids of a conversation, in order.
    pub fn timeline(&self, conversation: &str) -> Vec<String> {
        let state = self.state.lock();
        let messages = state.timelines.get(conversation);
        messages
            .into_iter()
            .flatten()
            .map(|m| m.client_message_id.clone())
            .collect()
    }

    /// Returns the `reply_to_seq` of each message of a conversation, in order.
    pub fn replies(&self, conversation: &str) -> Vec<u64> {
        let state = self.state.lock();
        let messages = state.timelines.get(conversation).into_iter().flatten();
        messages
            .map(|m| m.content().map_or(0, |content| content.reply_to_seq))
            .collect()
    }

    /// Stores a message as if `sender` had sent it.
    pub fn post(&self, sender: &str, conversation: &str, id: &str) {
        let mut state = self.state.lock();
        let content = carillon_client::text(id);
        state
            .store(sender, conversation, id, Some(content))
            .expect("posted");
    }

    /// Stops or restarts a node. Stopping ends all of its streams, and it then rejects all calls.
    pub fn set_down(&self, node: usize, down: bool) {
        self.nodes[node].1.store(down, Ordering::SeqCst);
        if down {
            self.break_streams(Some(node));
        }
    }

    /// Ends the streams of one node, or of all, without a `Disconnect` frame.
    pub fn break_streams(&self, node: Option<usize>) {
        self.state.lock().sessions.retain(|session| {
            let hit = node.is_none_or(|n| n == session.node);
            if hit {
                let _ = session
                    .frames
                    .send(Err(Status::unavailable("node stopped")));
            }
            !hit
        });
    }

    /// Loses all messages, as a restore from an empty backup does.
    pub fn rewind(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.timelines.clear();
        state.answers.clear();
        state.inboxes.clear();
    }

    /// Sends a frame on all streams of a user.
    pub fn push(&self, user: &str, frame: ToClient) {
        for session in &self.state.lock().sessions {
            if session.user == user {
                let _ = session.frames.send(Ok(server_frame(frame.clone())));
            }
        }
    }

    /// Sends `Disconnect` on all streams of a user and ends them.
    pub fn disconnect(&self, user: &str, reason: v1::disconnect::Reason, reconnect_after_ms: u32) {
        self.push(
            user,
            ToClient::Disconnect(v1::Disconnect {
                reason: reason.into(),
                message: "requested by the test".to_owned(),
                reconnect_after_ms,
                next_node: None,
            }),
        );
        self.state.lock().sessions.retain(|s| s.user != user);
    }

    /// Returns the nodes to which a user has streams.
    pub fn connected_to(&self, user: &str) -> Vec<usize> {
        let state = self.state.lock();
        let sessions = state.sessions.iter().filter(|s| s.user == user);
        sessions.map(|s| s.node).collect()
    }
}

impl State {
    fn members(&self, conversation: &str) -> Vec<String> {
        // A thread of a direct conversation has the same members.
        match conversation.split_once("direct:") {
            Some((_, pair)) => pair.split(',').map(str::to_owned).collect(),
            None => self.groups.get(conversation).cloned().unwrap_or_default(),
        }
    }

    fn store(
        &mut self,
        sender: &str,
        conversation: &str,
        id: &str,
        content: Option<v1::Content>,
    ) -> Result<v1::SendMessageResponse, Status> {
        let members = self.members(conversation);
        if !members.iter().any(|m| m == sender) {
            return Err(reject(Code::NotFound, "CONVERSATION_NOT_FOUND"));
        }
        let key = (sender.to_owned(), conversation.to_owned(), id.to_owned());
        if let Some(first) = self.answers.get(&key) {
            return Ok(v1::SendMessageResponse {
                duplicate: true,
                ..*first
            });
        }
        let timeline = self.timelines.entry(conversation.to_owned()).or_default();
        let seq = timeline.len() as u64 + 1;
        let message = v1::Message {
            conversation_id: conversation.to_owned(),
            seq,
            sender_id: sender.to_owned(),
            client_message_id: id.to_owned(),
            sent_at_ms: 1,
            body: content.map(v1::message::Body::Content),
            ..Default::default()
        };
        timeline.push(message.clone());
        let answer = v1::SendMessageResponse {
            seq,
            sent_at_ms: 1,
            duplicate: false,
        };
        self.answers.insert(key, answer);
        for member in members {
            let inbox = self.inboxes.entry(member.clone()).or_default();
            let entry = v1::InboxEntry {
                inbox_seq: inbox.len() as u64 + 1,
                message: Some(message.clone()),
                unread: 1,
                ..Default::default()
            };
            inbox.push(entry.clone());
            for session in self.sessions.iter().filter(|s| s.user == member) {
                if self.faults.unresponsive_nodes.contains(&session.node) {
                    continue;
                }
                if take(&mut self.faults.deliveries_skipped) {
                    continue;
                }
                let frame = server_frame(ToClient::InboxEntry(entry.clone()));
                let _ = session.frames.send(Ok(frame));
            }
        }
        Ok(answer)
    }

    fn head(&self, user: &str) -> u64 {
        self.inboxes.get(user).map_or(0, |inbox| inbox.len() as u64)
    }

    /// Returns the response to a `Watch` frame. Groups whose id starts with `room` are rooms.
    fn mark_read(&mut self, request_id: u64, read_seq: u64) -> ToClient {
        self.recorded.read_marks.push(read_seq);
        if take(&mut self.faults.read_marks_deferred) {
            return ToClient::Error(v1::RequestError {
                request_id,
                code: Code::Unavailable.into(),
                retry_delay_ms: Some(0),
                ..Default::default()
            });
        }
        ToClient::MarkReadAck(v1::MarkReadAck {
            request_id,
            read_seq,
            unread: 0,
        })
    }

    fn watch(&mut self, user: &str, request_id: u64, watch: v1::Watch) -> ToClient {
        let is_deferred = take(&mut self.faults.watches_deferred);
        if is_deferred || watch.conversation_ids.len() > 10 {
            let (code, reason) = if is_deferred {
                (Code::Unavailable, "NO_LEADER")
            } else {
                (Code::InvalidArgument, "TOO_LARGE")
            };
            return ToClient::Error(v1::RequestError {
                request_id,
                code: code.into(),
                reason: reason.to_owned(),
                retry_delay_ms: is_deferred.then_some(0),
                ..Default::default()
            });
        }
        self.recorded.watches.push(watch.clone());
        let ids = watch.conversation_ids.into_iter();
        let (found, not_found_ids): (Vec<_>, _) =
            ids.partition(|id| self.members(id).iter().any(|m| m == user));
        let conversations = found.into_iter().map(|id| v1::Conversation {
            kind: if id.starts_with("room") {
                v1::ConversationKind::Room.into()
            } else {
                v1::ConversationKind::Group.into()
            },
            conversation_id: id,
            ..Default::default()
        });
        ToClient::WatchAck(v1::WatchAck {
            request_id,
            conversations: conversations.collect(),
            not_found_ids,
        })
    }

    /// Returns the response to a `send` frame, or `None` if the response is lost.
    fn send(
        &mut self,
        user: &str,
        request_id: u64,
        send: v1::SendMessageRequest,
    ) -> Option<ToClient> {
        self.recorded.sends.push(send.client_message_id.clone());
        let stored = if take(&mut self.faults.sends_deferred) {
            Err(Status::unavailable("no leader"))
        } else {
            self.store(
                user,
                &send.conversation_id,
                &send.client_message_id,
                send.content,
            )
        };
        match stored {
            Ok(_) if take(&mut self.faults.acks_lost) => None,
            Ok(answer) => Some(ToClient::SendAck(v1::SendAck {
                request_id,
                seq: answer.seq,
                sent_at_ms: answer.sent_at_ms,
                duplicate: answer.duplicate,
            })),
            Err(status) => Some(ToClient::Error(v1::RequestError {
                request_id,
                code: status.code().into(),
                reason: status
                    .get_details_error_info()
                    .map(|info| info.reason)
                    .unwrap_or_default(),
                message: status.message().to_owned(),
                metadata: HashMap::new(),
                retry_delay_ms: status.details().is_empty().then_some(0),
            })),
        }
    }
}

fn take(times: &mut usize) -> bool {
    let left = *times > 0;
    *times = times.saturating_sub(1);
    left
}

fn server_frame(frame: ToClient) -> v1::ServerFrame {
    v1::ServerFrame { frame: Some(frame) }
}

fn reject(code: Code, reason: &str) -> Status {
    reject_with(code, reason, &[])
}

fn reject_with(code: Code, reason: &str, metadata: &[(&str, &str)]) -> Status {
    let metadata: HashMap<String, String> = metadata
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
        .collect();
    let details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, metadata);
    Status::with_error_details(code, format!("rejected: {reason}"), details)
}
