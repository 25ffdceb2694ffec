//! The `Chat` service of a node.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

use carillon_client::proto as v1;
use carillon_proto::codec::ProtoCodec;
use carillon_proto::{ERROR_DOMAIN, HISTORY_GENERATION_METADATA_KEY, USER_METADATA_KEY};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};
use tower_service::Service;
use v1::client_frame::Frame as FromClient;
use v1::server_frame::Frame as ToClient;

use super::{Attempt, HEARTBEAT_MS, OpenStream, State, reject, reject_with, server_frame, take};

#[derive(Clone)]
pub(super) struct FakeNode {
    pub(super) node: usize,
    pub(super) state: Arc<Mutex<State>>,
    pub(super) down: Arc<AtomicBool>,
}

impl FakeNode {
    fn check_up(&self) -> Result<(), Status> {
        if self.down.load(Ordering::SeqCst) {
            return Err(Status::unavailable("node is down"));
        }
        Ok(())
    }

    /// Returns the calling user, unless the call must fail.
    fn user<T>(&self, request: &Request<T>) -> Result<String, Status> {
        self.check_up()?;
        let key = request.metadata().get("idempotency-key");
        let key = key.map(|key| key.to_str().expect("a text").to_owned());
        self.state.lock().recorded.idempotency_keys.extend(key);
        if self.state.lock().faults.demoted_nodes.contains(&self.node) {
            let mut details = ErrorDetails::with_retry_info(None);
            details.set_error_info("STANDBY", ERROR_DOMAIN, HashMap::<String, String>::new());
            return Err(Status::with_error_details(
                Code::Unavailable,
                "demoted",
                details,
            ));
        }
        if take(&mut self.state.lock().faults.calls_unavailable) {
            return Err(Status::unavailable("requested by the test"));
        }
        let generation = self.state.lock().generation.to_string();
        let given = request.metadata().get(HISTORY_GENERATION_METADATA_KEY);
        if given.is_some_and(|given| given.as_bytes() != generation.as_bytes()) {
            return Err(reject(Code::FailedPrecondition, "HISTORY_CHANGED"));
        }
        let user = request.metadata().get(USER_METADATA_KEY);
        user.and_then(|user| user.to_str().ok())
            .map(str::to_owned)
            .ok_or_else(|| reject(Code::Unauthenticated, "NO_USER"))
    }
}

type RpcResult<T> = Result<Response<T>, Status>;
type Frames = UnboundedReceiverStream<Result<v1::ServerFrame, Status>>;

/// A function as the handler of one call.
struct Handler<F>(F);

impl<R, T, F, A> Service<R> for Handler<F>
where
    F: FnMut(R) -> A,
    A: Future<Output = RpcResult<T>>,
{
    type Response = Response<T>;
    type Error = Status;
    type Future = A;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> A {
        self.0(request)
    }
}

impl Service<http::Request<Body>> for FakeNode {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, call: http::Request<Body>) -> Self::Future {
        let node = self.clone();
        macro_rules! serve {
            ($kind:ident, $method:ident) => {{
                let handler = Handler(move |request| {
                    let node = node.clone();
                    async move { node.$method(request).await }
                });
                Box::pin(
                    async move { Ok(Grpc::new(ProtoCodec::default()).$kind(handler, call).await) },
                )
            }};
        }
        match call.uri().path().trim_start_matches("/carillon.v1.Chat/") {
            "Connect" => serve!(streaming, open_stream),
            "SendMessage" => serve!(unary, send_message),
            "ListMessages" => serve!(unary, list_messages),
            "Sync" => serve!(unary, sync),
            "CreateConversation" => serve!(unary, create_conversation),
            "AddMembers" => serve!(unary, add_members),
            "ListMembers" => serve!(unary, list_members),
            "DeleteMessage" => serve!(unary, delete_message),
            "ListEdits" => serve!(unary, list_edits),
            "ListConversations" => serve!(unary, list_conversations),
            "MarkRead" => serve!(unary, mark_read),
            "GetServerInfo" => serve!(unary, get_server_info),
            _ => Box::pin(async { Ok(reject(Code::Unimplemented, "UNUSED_CALL").into_http()) }),
        }
    }
}

/// Counts a stream among the stalled ones until its client cancels it.
struct Stalled<'a>(&'a Mutex<State>);

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        self.0.lock().recorded.stalled_streams -= 1;
    }
}

impl FakeNode {
    /// Records a hello, and rejects or holds it if a fault says so.
    async fn admit(&self, hello: &v1::Hello) -> Result<(), Status> {
        {
            let mut state = self.state.lock();
            state.recorded.attempts.push(Attempt {
                node: self.node,
                hello: hello.clone(),
                at: Instant::now(),
            });
            if let Some(overload) = state.faults.overloaded_nodes.get(&self.node) {
                return Err(overload.status());
            }
            if !state.faults.stalled_nodes.contains(&self.node) {
                return Ok(());
            }
            state.recorded.stalled_streams += 1;
        }
        let _stalled = Stalled(&self.state);
        std::future::pending().await
    }

    async fn open_stream(&self, request: Request<Streaming<v1::ClientFrame>>) -> RpcResult<Frames> {
        self.check_up()?;
        let mut inbound = request.into_inner();
        let (frames, outbound) = mpsc::unbounded_channel();
        let (state, node) = (self.state.clone(), self.node);
        let hello = match inbound.message().await?.and_then(|f| f.frame) {
            Some(FromClient::Hello(hello)) => hello,
            _ => return Err(reject(Code::FailedPrecondition, "HELLO_MISSING")),
        };
        let user = hello.user_id.clone();
        if user == "mallory" {
            return Err(reject(Code::Unauthenticated, "UNKNOWN_USER"));
        }
        self.admit(&hello).await?;
        {
            let mut state = state.lock();
            state.recorded.hellos.push((node, hello.inbox_cursor));
            let history_generation = state.generation.to_string();
            let is_valid =
                ["", history_generation.as_str()].contains(&hello.history_generation.as_str());
            let features = ["search"].iter().chain(&state.faults.added_features);
            let welcome = v1::Welcome {
                session_id: format!("{node}/{user}"),
                server_time_ms: 0,
                heartbeat_interval_ms: HEARTBEAT_MS,
                limits: None,
                inbox_cursor: hello.inbox_cursor.filter(|_| is_valid).unwrap_or(0),
                inbox_head: state.head(&user),
                features: features.map(|name| (*name).to_owned()).collect(),
                history_generation,
                nodes: Vec::new(),
            };
            // Clients ignore frames of unknown kinds.
            let _ = frames.send(Ok(v1::ServerFrame { frame: None }));
            let _ = frames.send(Ok(server_frame(ToClient::Welcome(welcome))));
            let _ = frames.send(Ok(v1::ServerFrame { frame: None }));
            state.sessions.push(OpenStream {
                node,
                user: user.clone(),
                frames: frames.clone(),
            });
        }
        let frames = frames.downgrade();
        tokio::spawn(async move {
            while let Ok(Some(frame)) = inbound.message().await {
                let mut state = state.lock();
                // A broken stream receives no further frames.
                let Some(frames) = frames.upgrade() else {
                    return;
                };
                if state.faults.unresponsive_nodes.contains(&node) {
                    continue;
                }
                let answer = match frame.frame {
                    Some(FromClient::Send(send)) => state.send(&user, frame.request_id, send),
                    Some(FromClient::Heartbeat(beat)) => {
                        Some(ToClient::HeartbeatAck(v1::HeartbeatAck {
                            nonce: beat.nonce,
                            server_time_ms: 0,
                            inbox_head: state.head(&user),
                        }))
                    }
                    Some(FromClient::CursorAck(ack)) => {
                        state.recorded.cursors.push(ack.inbox_seq);
                        None
                    }
                    Some(FromClient::Activity(activity)) => {
                        state.recorded.activities.push(activity.active);
                        None
                    }
                    Some(FromClient::MarkRead(mark)) => {
                        Some(state.mark_read(frame.request_id, mark.read_seq))
                    }
                    Some(FromClient::Watch(watch)) => {
                        Some(state.watch(&user, frame.request_id, watch))
                    }
                    Some(
                        FromClient::EphemeralEvent(_)
                        | FromClient::Hello(_)
                        | FromClient::RoundTrips(_),
                    )
                    | None => None,
                };
                if let Some(answer) = answer {
                    let _ = frames.send(Ok(server_frame(answer)));
                }
            }
            // The client has closed its stream, so the node ends its half, too.
            if let Some(frames) = frames.upgrade() {
                let mut state = state.lock();
                state.sessions.retain(|s| !s.frames.same_channel(&frames));
            }
        });
        Ok(Response::new(Frames::new(outbound)))
    }

    async fn send_message(
        &self,
        request: Request<v1::SendMessageRequest>,
    ) -> RpcResult<v1::SendMessageResponse> {
        let user = self.user(&request)?;
        let send = request.into_inner();
        let answer = self.state.lock().store(
            &user,
            &send.conversation_id,
            &send.client_message_id,
            send.content,
        )?;
        Ok(Response::new(answer))
    }

    async fn list_messages(
        &self,
        request: Request<v1::ListMessagesRequest>,
    ) -> RpcResult<v1::ListMessagesResponse> {
        self.user(&request)?;
        let request = request.into_inner();
        let state = self.state.lock();
        let mut messages = state
            .timelines
            .get(&request.conversation_id)
            .cloned()
            .unwrap_or_default();
        let last_seq = messages.len() as u64;
        if request.start.is_none() {
            messages.reverse();
        }
        messages.truncate(request.page_size.max(1) as usize);
        Ok(Response::new(v1::ListMessagesResponse {
            messages,
            last_seq,
            ..Default::default()
        }))
    }

    async fn sync(&self, request: Request<v1::SyncRequest>) -> RpcResult<v1::SyncResponse> {
        let user = self.user(&request)?;
        let request = request.into_inner();
        let mut state = self.state.lock();
        state.recorded.syncs += 1;
        let head = state.head(&user);
        if request.inbox_cursor > head {
            return Err(reject(Code::OutOfRange, "CURSOR_BEYOND_HEAD"));
        }
        let page_size = match request.page_size {
            0 => 100,
            page_size => page_size,
        };
        let inbox = state.inboxes.get(&user).into_iter().flatten();
        let entries: Vec<_> = inbox
            .skip(request.inbox_cursor as usize)
            .take(page_size as usize)
            .cloned()
            .collect();
        Ok(Response::new(v1::SyncResponse {
            inbox_cursor: request.inbox_cursor + entries.len() as u64,
            entries,
            inbox_head: head,
            ..Default::default()
        }))
    }

    async fn create_conversation(
        &self,
        request: Request<v1::CreateConversationRequest>,
    ) -> RpcResult<v1::CreateConversationResponse> {
        let user = self.user(&request)?;
        let request = request.into_inner();
        let mut state = self.state.lock();
        if state.groups.contains_key(&request.conversation_id) {
            return Err(reject(Code::AlreadyExists, "CONVERSATION_EXISTS"));
        }
        let mut members = request.member_ids;
        members.push(user);
        let member_count = members.len() as u32;
        state
            .groups
            .insert(request.conversation_id.clone(), members);
        Ok(Response::new(v1::CreateConversationResponse {
            invited_ids: Vec::new(),
            conversation: Some(v1::Conversation {
                conversation_id: request.conversation_id,
                name: request.name,
                member_count,
                ..Default::default()
            }),
        }))
    }

    async fn get_server_info(
        &self,
        _: Request<v1::GetServerInfoRequest>,
    ) -> RpcResult<v1::GetServerInfoResponse> {
        self.check_up()?;
        let features = self.state.lock().faults.added_features.clone();
        Ok(Response::new(v1::GetServerInfoResponse {
            features: features.into_iter().map(str::to_owned).collect(),
            server_time_ms: super::SERVER_TIME_MS,
            ..Default::default()
        }))
    }

    async fn add_members(
        &self,
        request: Request<v1::AddMembersRequest>,
    ) -> RpcResult<v1::AddMembersResponse> {
        self.user(&request)?;
        Err(reject_with(
            Code::ResourceExhausted,
            "QUOTA_REACHED",
            &[("limit", "members_max"), ("max", "500")],
        ))
    }

    async fn list_members(
        &self,
        request: Request<v1::ListMembersRequest>,
    ) -> RpcResult<v1::ListMembersResponse> {
        // Never returns, to simulate a hanging node.
        self.user(&request)?;
        std::future::pending().await
    }

    async fn delete_message(
        &self,
        request: Request<v1::DeleteMessageRequest>,
    ) -> RpcResult<v1::DeleteMessageResponse> {
        self.user(&request)?;
        Err(reject(Code::NotFound, "MESSAGE_NOT_FOUND"))
    }

    async fn list_edits(
        &self,
        request: Request<v1::ListEditsRequest>,
    ) -> RpcResult<v1::ListEditsResponse> {
        self.user(&request)?;
        Err(reject(Code::NotFound, "MESSAGE_NOT_FOUND"))
    }

    async fn list_conversations(
        &self,
        request: Request<v1::ListConversationsRequest>,
    ) -> RpcResult<v1::ListConversationsResponse> {
        self.user(&request)?;
        Err(reject(Code::InvalidArgument, "INVALID_PAGE_TOKEN"))
    }

    async fn mark_read(
        &self,
        request: Request<v1::MarkReadRequest>,
    ) -> RpcResult<v1::MarkReadResponse> {
        self.user(&request)?;
        Err(reject(Code::OutOfRange, "SEQ_BEYOND_END"))
    }
}
