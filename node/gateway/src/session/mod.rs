//! One `Connect` stream: the state that its reader task, its response body and the tasks that push
//! and answer share.
//!
//! - [`queue`]: the stream's state machine, without I/O. [`rooms`] is a part of it.
//! - [`frames`]: the wire format. [`frame_decoder`]: decodes the frames of a client.
//! - [`activity`]: whether the user is using the device.
//! - [`SessionTable`]: all sessions of this node, and draining. [`permits`]: limits their number.
//!
//! The reader task handles the client's frames, and the response body writes the queue to the
//! connection. Other tasks queue answers, and *push* entries of the user's inbox, the numbered list
//! of everything new. A push never waits: a full queue drops it, and the client later gets a
//! `Resync` frame that makes it read the missed entries. Pushes of entries return the body's waker
//! instead of calling it, so that a burst of them causes one write.
//!
//! A stream ends in one of two ways. `finish` and `send_away` first wait for the answers to its
//! sends and read marks. The other methods that end it do so at once, and [`Unsent`] says whether
//! the queued frames still go out. A *send* is a client's request to store a message.
//!
//! Owner of the state: the mutex around the queue. It is held while one frame is encoded; wakers
//! are called after it is released.

mod activity;
pub(crate) mod frame_decoder;
pub(crate) mod frames;
pub(crate) mod permits;
pub(crate) mod queue;
mod rooms;
mod table;

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_core::command::SendMessage;
use carillon_core::reply::MessageSent;
use carillon_core::{ConversationId, DeviceId, Reply, Seq, UserId};
use carillon_proto::twin;
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::server_frame::Frame;
use carillon_proto::v1::{Disconnect, NodeAddress, SendAck, disconnect};
use carillon_routing::operation::{CommandResult, OperationError, RequestContext, typed_reply};
use carillon_telemetry::trace::Tracer;
use futures_util::task::AtomicWaker;
use http_body::Frame as BodyFrame;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::admission::budget::{Charge, Permit};
use crate::error_advice;
use crate::metrics::{DisconnectReason, GatewayMetrics, ResyncReason};
use crate::rejections::{self, RequestIds};
use crate::session::activity::DeviceActivity;
use crate::session::frames::Entry;
use crate::session::permits::SessionPermit;
use crate::session::queue::{End, NextFrame, PushOutcome, ReadGate, SessionQueue, Unsent};
pub use crate::session::table::SessionTable;

struct Inner {
    queue: SessionQueue,
    /// The waker of the response body; set only while the queue is empty.
    body: Option<Waker>,
    /// The reader waits until the queue is shorter.
    reader_waits: bool,
    activity: DeviceActivity,
}

/// One `Connect` stream: the state that its reader task and its response body share.
pub(crate) struct Session {
    inner: Mutex<Inner>,
    /// Wakes the reader task, which waits for space in the queue or for the stream's end.
    /// It holds one waker, so only that task may call `poll_gate`, `ending` and `closed`.
    reader: AtomicWaker,
    metrics: Arc<GatewayMetrics>,
    tracer: Option<Arc<Tracer>>,
    caller: Caller,
    /// The node has asked the client to connect to another node.
    is_sent_away: AtomicBool,
    /// Set by the hello.
    device: OnceLock<(UserId, DeviceId)>,
    /// Counts the session against the node's limit until it is dropped.
    _permit: SessionPermit,
}

impl Session {
    pub fn new(
        queue_bytes_max: usize,
        metrics: Arc<GatewayMetrics>,
        tracer: Option<Arc<Tracer>>,
        caller: Caller,
        permit: SessionPermit,
    ) -> Arc<Self> {
        metrics.sessions.inc();
        Arc::new(Self {
            inner: Mutex::new(Inner {
                queue: SessionQueue::new(queue_bytes_max),
                body: None,
                reader_waits: false,
                activity: DeviceActivity::default(),
            }),
            reader: AtomicWaker::new(),
            metrics,
            tracer,
            caller,
            is_sent_away: AtomicBool::new(false),
            device: OnceLock::new(),
            _permit: permit,
        })
    }

    /// The caller who opened the stream.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Names the user and the device of the stream's later errors.
    pub fn identify(&self, user: &UserId, device: &DeviceId) {
        self.device.get_or_init(|| (user.clone(), device.clone()));
    }

    /// The user of the stream, after its hello.
    pub fn user(&self) -> Option<&UserId> {
        self.device.get().map(|(user, _)| user)
    }

    /// Records an error of the stream or of one of its frames, for `ListRecentErrors`.
    pub fn record_error(&self, kind: Kind, operation: &str, failure: &Failure, ids: &RequestIds) {
        let mut entry = rejections::entry(kind, operation, failure);
        let user = match (self.device.get(), &self.caller) {
            (Some((user, device)), _) => {
                device.as_str().clone_into(&mut entry.device_id);
                Some(user.clone())
            }
            (None, Caller::User(token)) => UserId::copied(&token.user_id).ok(),
            (None, _) => None,
        };
        rejections::record(entry, user.as_ref(), ids);
    }

    /// Records the error that ends the stream.
    fn record_end(&self, failure: &Failure) {
        let kind = match failure.code() {
            Code::Unauthenticated => Kind::Credential,
            _ => Kind::Stream,
        };
        self.record_error(kind, "Connect", failure, &RequestIds::default());
    }

    /// Counts the stream and its queue in its user's budget, for as long as the session exists.
    pub fn charge_to(&self, permit: Arc<Permit>) {
        self.inner.lock().queue.set_charge(Charge::new(permit));
    }

    /// Changes the queue and wakes the response body if it waits for frames.
    fn change<R>(&self, change: impl FnOnce(&mut SessionQueue) -> R) -> R {
        let (result, body) = {
            let mut inner = self.inner.lock();
            (change(&mut inner.queue), inner.body.take())
        };
        if let Some(body) = body {
            body.wake();
        }
        result
    }

    /// Queues a committed inbox entry. Returns false if the stream drops it. Adds the waker that
    /// must be woken to send it.
    pub fn push(&self, entry: &Entry<'_>, wakers: &mut Vec<Waker>) -> bool {
        let outcome = {
            let mut inner = self.inner.lock();
            wakers.extend(inner.body.take());
            inner.queue.push(entry)
        };
        match outcome {
            PushOutcome::Delivered => {
                self.metrics.deliveries.inc();
            }
            PushOutcome::DeliveredAfterGap => {
                self.metrics.deliveries.inc();
                self.metrics.resync(ResyncReason::Gap);
            }
            PushOutcome::Overflowed => self.metrics.resync(ResyncReason::SlowConsumer),
            PushOutcome::DeliveredForOlder | PushOutcome::Dropped => {}
        }
        !matches!(outcome, PushOutcome::Overflowed | PushOutcome::Dropped)
    }

    /// Queues a message of a large group or a room, as a complete frame. Returns the waker that
    /// must be woken to send it. `is_member` says whether the user is a member of the large group.
    /// Without it, the stream takes the message only if it has entered the room.
    #[must_use]
    pub fn push_timeline(
        &self,
        group: &ConversationId,
        seq: Seq,
        frame: &Bytes,
        is_member: bool,
    ) -> Option<Waker> {
        let (outcome, body) = {
            let mut inner = self.inner.lock();
            let outcome = inner.queue.push_timeline(group, seq, frame, is_member);
            (outcome, inner.body.take())
        };
        match outcome {
            PushOutcome::Delivered | PushOutcome::DeliveredAfterGap => {
                self.metrics.deliveries.inc();
            }
            // The queue has dropped an older message of the room for this one.
            PushOutcome::DeliveredForOlder => {
                self.metrics.deliveries.inc();
                self.metrics.skipped.inc();
            }
            PushOutcome::Overflowed => self.metrics.resync(ResyncReason::SlowConsumer),
            PushOutcome::Dropped => {}
        }
        body
    }

    /// Queues the last `seq` of a large group or a room.
    pub fn timeline_head(&self, group: &ConversationId, last: Seq, is_member: bool) {
        self.change(|queue| queue.timeline_head(group, last, is_member));
    }

    /// Enters a room. Returns false if the stream is already in it, is in the maximum number of
    /// rooms, or is not live. A room has no members, so a stream gets its messages only while it is
    /// in it. A stream is live from its `Welcome` until it ends.
    pub fn enter_room(&self, room: &ConversationId) -> bool {
        let mut inner = self.inner.lock();
        inner
            .queue
            .rooms()
            .is_some_and(|rooms| !rooms.contains(room) && rooms.enter(room))
    }

    /// Leaves a room. Returns false if the stream was not in it.
    pub fn leave_room(&self, room: &ConversationId) -> bool {
        let mut inner = self.inner.lock();
        inner.queue.rooms().is_some_and(|rooms| rooms.leave(room))
    }

    /// Leaves all rooms.
    pub fn leave_rooms(&self) -> Vec<ConversationId> {
        self.inner.lock().queue.leave_rooms()
    }

    /// Whether [`Session::try_push_encoded`] would accept a frame now.
    pub fn has_space(&self) -> bool {
        self.inner.lock().queue.has_space()
    }

    /// Queues a complete frame, and adds the waker that must be woken to send it. Returns false if
    /// the stream is slow or ending.
    pub fn try_push_encoded(&self, frame: &[u8], wakers: &mut Vec<Waker>) -> bool {
        let mut inner = self.inner.lock();
        let is_queued = inner.queue.try_push_encoded(frame);
        wakers.extend(inner.body.take_if(|_| is_queued));
        is_queued
    }

    /// Handles the inbox's end as reported by a new leader. If the stream has missed entries before
    /// it, it gets a Resync.
    pub fn on_inbox_head(&self, head: u64) {
        if self.change(|queue| queue.on_inbox_head(head)) {
            self.metrics.resync(ResyncReason::Gap);
        }
    }

    /// Starts deliveries. `head` is the inbox's end; `welcome` gets the end after which deliveries
    /// start and returns the frame to queue first. That end exceeds `head` if newer pushes were
    /// dropped during the registration. Returns false if the stream is already ending.
    pub fn go_live(&self, head: u64, welcome: impl FnOnce(u64) -> Frame) -> bool {
        self.change(|queue| match queue.go_live(head) {
            Some(head) => {
                queue.answer(welcome(head));
                true
            }
            None => false,
        })
    }

    /// Counts a new send. Returns false when too many are unanswered.
    pub fn begin_send(&self) -> bool {
        self.inner.lock().queue.begin_send()
    }

    pub fn has_sends_in_flight(&self) -> bool {
        self.inner.lock().queue.has_sends_in_flight()
    }

    /// Queues the answer to a send that was counted. The last answer may close an ending stream,
    /// for which the reader waits.
    pub fn finish_send(&self, request_id: u64, result: Result<SendAck, Failure>) {
        let frame = match result {
            Ok(sent) => {
                self.metrics.send_acknowledged(sent.duplicate);
                Frame::SendAck(sent)
            }
            Err(failure) => {
                let error = failure.into_request_error(request_id);
                self.metrics.send_error(&error, None);
                Frame::Error(error)
            }
        };
        let closed = self.change(|queue| {
            queue.finish_send(frame);
            queue.is_closed()
        });
        if closed {
            self.reader.wake();
        }
    }

    /// Counts a new read mark. Returns false when too many are unanswered.
    pub fn begin_read_mark(&self) -> bool {
        self.inner.lock().queue.begin_read_mark()
    }

    /// Queues the answer to a read mark that was counted.
    pub fn finish_read_mark(&self, answer: Frame) {
        let closed = self.change(|queue| {
            queue.finish_read_mark(answer);
            queue.is_closed()
        });
        if closed {
            self.reader.wake();
        }
    }

    /// Queues the answer to any other frame.
    pub fn answer(&self, frame: Frame) {
        self.change(|queue| queue.answer(frame));
    }

    /// Queues a frame that can also be sent later. Returns false if the stream is slow or ending.
    pub fn try_push(&self, frame: Frame) -> bool {
        self.change(|queue| queue.try_push(frame))
    }

    /// The last inbox entry that was delivered or covered by a Resync.
    pub fn delivered_through(&self) -> u64 {
        self.inner.lock().queue.delivered_through()
    }

    /// The client sends no more frames. The stream ends once all sends and read marks are answered.
    pub fn finish(&self) {
        self.change(|queue| queue.finish(End::orderly()));
        self.reader.wake();
    }

    /// Asks the client to connect to another node, because this one is drained or stops.
    pub fn drain(&self, reconnect_after_ms: u32, next_node: Option<NodeAddress>) {
        let message = "this node is draining or shutting down; connect to another node";
        if self.send_away(message, reconnect_after_ms, next_node) {
            self.metrics.disconnect(DisconnectReason::Draining);
        }
    }

    /// Asks the client to connect to another node. The stream ends once all sends and read marks
    /// are answered. Returns false if it is already ending.
    pub fn send_away(
        &self,
        message: &str,
        reconnect_after_ms: u32,
        next_node: Option<NodeAddress>,
    ) -> bool {
        let disconnect = Disconnect {
            next_node: next_node.map(Box::new),
            ..disconnect_frame(DisconnectReason::Draining, message, reconnect_after_ms)
        };
        let end = End {
            disconnect: Some(disconnect),
            ..End::orderly()
        };
        let ends = self.change(|queue| {
            let ends = queue.finish(end);
            // Under the lock, so that the reader sees it together with the end.
            self.is_sent_away.fetch_or(ends, Ordering::Relaxed);
            ends
        });
        self.reader.wake();
        ends
    }

    /// Whether [`Session::send_away`] has ended the stream.
    pub fn is_sent_away(&self) -> bool {
        self.is_sent_away.load(Ordering::Relaxed)
    }

    /// Ends the stream because the same device opened another one.
    pub fn replace(&self) {
        let message = "the same device connected again";
        let end = End {
            disconnect: Some(disconnect_frame(DisconnectReason::Replaced, message, 0)),
            ..End::orderly()
        };
        self.disconnect(DisconnectReason::Replaced, end, Unsent::Send);
    }

    /// Ends the stream because the device was removed or replaced, or its user was banned, deleted
    /// or signed out.
    pub fn remove(&self, message: &str) {
        let end = End {
            disconnect: Some(disconnect_frame(
                DisconnectReason::DeviceRemoved,
                message,
                0,
            )),
            ..End::orderly()
        };
        self.disconnect(DisconnectReason::DeviceRemoved, end, Unsent::Send);
    }

    /// Ends the stream at once, and asks the client to connect again after a delay. The client then
    /// repeats its unanswered sends.
    pub fn reconnect(&self, reason: DisconnectReason, message: &str, after_ms: u32) {
        let end = End {
            disconnect: Some(disconnect_frame(reason, message, after_ms)),
            ..End::orderly()
        };
        self.disconnect(reason, end, Unsent::Send);
    }

    /// Ends the stream because the client sent nothing for too long. Queued frames are discarded.
    pub fn time_out(&self) {
        let message = "no frame arrived within three heartbeat intervals";
        let end = End {
            disconnect: Some(disconnect_frame(
                DisconnectReason::HeartbeatTimeout,
                message,
                0,
            )),
            ..End::orderly()
        };
        self.disconnect(DisconnectReason::HeartbeatTimeout, end, Unsent::Discard);
    }

    /// Ends the stream because the client's credentials have become invalid.
    pub fn disconnect_revoked(&self, failure: Failure) {
        self.record_end(&failure);
        let disconnect = disconnect_frame(DisconnectReason::CredentialInvalid, &failure.message, 0);
        let end = End {
            disconnect: Some(disconnect),
            status: failure.into_status(),
        };
        self.disconnect(DisconnectReason::CredentialInvalid, end, Unsent::Discard);
    }

    /// Ends the stream because the client violated the protocol.
    pub fn protocol_error(&self, failure: Failure) {
        self.record_end(&failure);
        let disconnect = disconnect_frame(DisconnectReason::ProtocolError, &failure.message, 0);
        let end = End {
            disconnect: Some(disconnect),
            status: failure.into_status(),
        };
        self.disconnect(DisconnectReason::ProtocolError, end, Unsent::Send);
    }

    /// Ends a stream with only a status, for example one that could not start.
    pub fn reject(&self, failure: Failure) {
        self.record_end(&failure);
        self.turn_away(failure);
    }

    /// Like [`Self::reject`], but without an entry in the recent errors. Under overload, the many
    /// rejected streams would displace all other entries.
    pub fn turn_away(&self, failure: Failure) {
        self.change(|queue| {
            queue.close(
                End {
                    disconnect: None,
                    status: failure.into_status(),
                },
                Unsent::Send,
            )
        });
        self.reader.wake();
    }

    fn disconnect(&self, reason: DisconnectReason, end: End, unsent: Unsent) {
        if self.change(|queue| queue.close(end, unsent)) {
            self.metrics.disconnect(reason);
        }
        self.reader.wake();
    }

    /// Returns whether the reader task may read on. The task is woken when this may have changed.
    pub fn poll_gate(&self, cx: &mut Context<'_>) -> ReadGate {
        self.reader.register(cx.waker());
        let mut inner = self.inner.lock();
        let gate = inner.queue.gate();
        inner.reader_waits = gate == ReadGate::Full;
        gate
    }

    /// Waits until the stream is ending.
    pub async fn ending(&self) {
        std::future::poll_fn(|cx| match self.poll_gate(cx) {
            ReadGate::Closed => Poll::Ready(()),
            ReadGate::Open | ReadGate::Full => Poll::Pending,
        })
        .await;
    }

    /// Waits until the stream is closed and no more answers can be queued.
    pub async fn closed(&self) {
        std::future::poll_fn(|cx| {
            self.reader.register(cx.waker());
            if self.inner.lock().queue.is_closed() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Returns the next frames for the response body, which is woken when there are new ones.
    fn poll_next_frame(&self, cx: &mut Context<'_>) -> NextFrame {
        let (next, reader_waits) = {
            let mut inner = self.inner.lock();
            let next = inner.queue.next_frame();
            inner.body = match next {
                NextFrame::Nothing => Some(cx.waker().clone()),
                NextFrame::Frames(_) | NextFrame::End(_) | NextFrame::Gone => None,
            };
            (next, std::mem::take(&mut inner.reader_waits))
        };
        if reader_waits {
            self.reader.wake();
        }
        next
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.metrics.sessions.dec();
    }
}

impl Session {
    /// Answers a send that was submitted to a shard.
    pub fn complete(
        &self,
        context: RequestContext,
        result: Result<Reply, OperationError>,
        ids: &RequestIds,
    ) {
        let result = flatten_send_result(result.and_then(typed_reply::<SendMessage>))
            .map_err(|failure| error_advice::reworded(failure, "SendMessage", &ids.conversation));
        if let Some(tracer) = &self.tracer {
            trace_send(tracer, context.at, &result);
        }
        match &result {
            Ok(_) => self.metrics.send_duration.observe(context.at.elapsed(), 1),
            Err(failure) => self.record_error(Kind::Send, "Send", failure, ids),
        }
        let ack = |sent: MessageSent| SendAck {
            request_id: context.request,
            seq: sent.seq.0,
            sent_at_ms: sent.at.0,
            duplicate: sent.duplicate,
        };
        self.finish_send(context.request, result.map(ack));
    }
}

/// Traces the reply to a send that was submitted to a shard.
pub(crate) fn trace_send(
    tracer: &Tracer,
    asked_at: Instant,
    result: &Result<MessageSent, Failure>,
) {
    let began = asked_at.into_std();
    match result {
        Ok(sent) => tracer.sent(sent.message_id, sent.seq, began, sent.duplicate),
        Err(failure) => tracer.rejected(began, failure.reason.name()),
    }
}

/// Converts both kinds of errors of a send into the error for the client.
pub(crate) fn flatten_send_result(
    result: Result<CommandResult<SendMessage>, OperationError>,
) -> Result<MessageSent, Failure> {
    Ok(result??)
}

fn disconnect_frame(
    reason: DisconnectReason,
    message: &str,
    reconnect_after_ms: u32,
) -> Disconnect {
    let reason = twin!(reason, DisconnectReason => disconnect::Reason {
        Replaced, Draining, HeartbeatTimeout, ProtocolError, CredentialInvalid, DeviceRemoved,
        HistoryChanged,
    });
    Disconnect {
        reason: reason.into(),
        message: message.to_owned(),
        reconnect_after_ms,
        next_node: None,
    }
}

/// The response body of a stream: sends all queued frames whenever the connection can take more,
/// then the trailers.
pub(crate) struct SessionBody(pub(crate) Arc<Session>);

impl http_body::Body for SessionBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, Status>>> {
        match self.0.poll_next_frame(cx) {
            NextFrame::Frames(bytes) => {
                self.0.metrics.bytes_out.inc_by(bytes.len() as u64);
                Poll::Ready(Some(Ok(BodyFrame::data(bytes))))
            }
            NextFrame::End(status) => {
                // The status has up to three headers: its code, its message and its details.
                let mut trailers = http::HeaderMap::with_capacity(3);
                let added = status.add_header(&mut trailers);
                let frame = added.map(|()| BodyFrame::trailers(trailers));
                Poll::Ready(Some(frame.map_err(|_| {
                    Status::new(Code::Internal, "the status cannot be encoded as headers")
                })))
            }
            NextFrame::Nothing => Poll::Pending,
            NextFrame::Gone => Poll::Ready(None),
        }
    }
}

impl Drop for SessionBody {
    fn drop(&mut self) {
        // Either everything was sent or the client has disconnected. In both cases the reader
        // stops.
        self.0.inner.lock().queue.abandon();
        self.0.reader.wake();
    }
}

#[cfg(test)]
mod tests;
