//! Forwards the frames of a stream between its WebSocket and its gRPC call.
//!
//! The gateway serves each stream as a gRPC call, so a WebSocket gets such a call within the node.
//! `incoming` is the body of its request, and `answer` that of its response. The *pacer* is the
//! user's rate limit for frames; a user who has exceeded it is *in debt*. The *guard* is the layer
//! in front of the call, which limits its frames and charges the user's budget of bytes.
//!
//! Most wake-ups are for a pushed frame. They cost its conversion and one write: the relay reads only
//! after the socket, a pause or the stream has woken the [`ReadWaker`].
//!
//! Owner of the state: the [`Relay`], in the task of the connection. Invariant: an idle relay has no
//! buffer and no timer.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use carillon_api::error::{Failure, Reason, reason, stream_error};
use carillon_api::limits::FRAME_BYTES_MAX;
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use carillon_proto::v1;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use futures_util::task::AtomicWaker;
use http_body::Body as _;
use prost::Message as _;
use tokio::time::{Sleep, sleep_until, timeout};
use tokio_tungstenite::tungstenite::error::{CapacityError, Error, ProtocolError};
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::admission::pacer::Pacer;
use crate::intake::request_size::count_json_values;
use crate::web::contract::{CLIENT_FRAME, Encoding, SERVER_FRAME, frame_from_json, to_json};
use crate::web::frames;
use crate::web::incoming::IncomingFrames;
use crate::web::socket::{Io, Socket};

/// Maximum size of a WebSocket message, in bytes. JSON is longer than protobuf.
pub(super) const MESSAGE_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Size from which a write takes no further frame, in bytes. No budget counts converted frames.
const WRITE_BYTES_MAX: usize = 16 << 10;
/// Maximum number of pongs and errors that wait for a client. Then the node stops reading.
const UNSENT_REPLIES_MAX: u8 = 16;
/// Number of values in JSON that count as one more frame for the [`Pacer`].
const JSON_VALUES_PER_FRAME: usize = 32;
/// Time limit for a client to read the remaining frames and to answer the close frame.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// The first private close code. The gRPC code is added to it.
const CLOSE_CODE_BASE: u16 = 4_000;
/// Maximum size of the reason in a close frame, in bytes. RFC 6455 allows 125 bytes in a control
/// frame, and the code takes 2.
const CLOSE_REASON_BYTES_MAX: usize = 123;

/// A WebSocket that carries `ServerFrame`s in the client's encoding.
pub(super) struct FrameSocket<S> {
    pub socket: Socket<S>,
    pub encoding: Encoding,
}

impl<S: Io> FrameSocket<S> {
    /// Queues an encoded `ServerFrame`.
    fn queue(&mut self, frame: &[u8]) -> Result<(), Status> {
        if !self.socket.is_open() {
            return Err(client_disconnected());
        }
        match self.encoding {
            Encoding::Proto => self.socket.queue(Data::Binary, frame),
            Encoding::Json => {
                let json = to_json(&SERVER_FRAME, frame)?;
                self.socket.queue(Data::Text, json.as_bytes());
            }
        }
        Ok(())
    }

    /// Tells the client how its stream has ended, and closes the WebSocket.
    pub async fn close(mut self, status: Status) {
        if status.code() != Code::Ok {
            // A failure is harmless: the close frame has the code and the reason, too.
            let _ = self.queue(&error_frame(stream_error(&status)));
        }
        let _ = timeout(CLOSE_LIMIT, self.socket.close(close_frame(&status))).await;
    }
}

/// Wakes the task of a relay, and records that it must read.
struct ReadWaker {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for ReadWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// The state of an open WebSocket.
pub(super) struct Relay<S> {
    client: FrameSocket<S>,
    /// The response body of the stream. Its parts consist of complete frames.
    answer: Body,
    /// The rest of its last part. The part counts in its user's budget until it is written.
    outgoing: Bytes,
    incoming: IncomingFrames,
    read_waker: Arc<ReadWaker>,
    /// `None` if the caller has no limit of frames, such as an API key, or is not authenticated.
    pacer: Option<Pacer>,
    /// A message that waits until its user is out of debt.
    paused: Option<(Pin<Box<Sleep>>, Message)>,
    /// The pongs and errors that were queued since the socket was last flushed.
    unsent_replies: u8,
    /// The stream has got its first frame, the hello that names the user and the device.
    has_begun: bool,
}

/// Opens a relay, and runs it until one side ends. The task lives as long as the connection, so its
/// first and last steps are boxed.
pub(super) async fn run<S: Io, F>(opening: Pin<Box<F>>)
where
    F: Future<Output = Option<Box<Relay<S>>>>,
{
    let Some(mut relay) = opening.await else {
        return;
    };
    let ended = poll_fn(|cx| relay.poll_both(cx)).await;
    Box::pin(relay.finish(ended)).await;
}

impl<S: Io> Relay<S> {
    pub fn new(
        client: FrameSocket<S>,
        incoming: IncomingFrames,
        answer: Body,
        pacer: Option<Pacer>,
    ) -> Self {
        Self {
            client,
            answer,
            outgoing: Bytes::new(),
            incoming,
            read_waker: Arc::new(ReadWaker {
                // The first poll must read, to register the waker with the socket.
                is_woken: AtomicBool::new(true),
                task: AtomicWaker::new(),
            }),
            pacer,
            paused: None,
            unsent_replies: 0,
            has_begun: false,
        }
    }

    /// Forwards frames in both directions. Returns the final status as an error, or `Ok` if only
    /// the frames of the client have ended.
    fn poll_both(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        // A stream that has ended reports its own status, before a frame is read.
        if let Poll::Ready(status) = self.poll_write(cx) {
            return Poll::Ready(Err(status));
        }
        // Register before the flag is read, so that no wake-up is lost. With too many unsent
        // replies the flag stays set, and reading continues after the next flush.
        self.read_waker.task.register(cx.waker());
        if self.unsent_replies >= UNSENT_REPLIES_MAX
            || !self.read_waker.is_woken.swap(false, Ordering::AcqRel)
        {
            return Poll::Pending;
        }
        let waker = Waker::from(self.read_waker.clone());
        self.poll_read(&mut Context::from_waker(&waker))
    }

    /// Ends the stream with the result of `poll_both`, and closes the WebSocket.
    async fn finish(mut self, ended: Result<(), Status>) {
        self.incoming.close();
        let status = match ended {
            Err(status) => status,
            // The gateway now ends the stream. A client that no longer reads must not delay this.
            Ok(()) => timeout(CLOSE_LIMIT, poll_fn(|cx| self.poll_write(cx)))
                .await
                .unwrap_or_else(|_| client_disconnected()),
        };
        // The stream ends here, and no longer counts for its user.
        drop((self.answer, self.outgoing));
        self.client.close(status).await;
    }

    /// Forwards the node's frames until the stream ends. Returns its final status.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        loop {
            if ready!(self.client.socket.poll_flush(cx)).is_err() {
                return Poll::Ready(client_disconnected());
            }
            self.unsent_replies = 0;
            if let Err(status) = ready!(self.poll_outgoing(cx)) {
                return Poll::Ready(status);
            }
        }
    }

    /// Queues the frames of the next write.
    fn poll_outgoing(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if self.outgoing.is_empty() {
            // Also an empty rest holds the memory of its part.
            self.outgoing = Bytes::new();
            let part = ready!(Pin::new(&mut self.answer).poll_frame(cx));
            let part = part.ok_or_else(|| Status::ok(""))??;
            // A part without data is the trailers, which have the final status.
            self.outgoing = part.into_data().map_err(|part| {
                let status = part.trailers_ref().and_then(Status::from_header_map);
                status.unwrap_or_else(|| Status::ok(""))
            })?;
        }
        while !self.outgoing.is_empty() && self.client.socket.unsent_bytes() < WRITE_BYTES_MAX {
            let frame = frames::first(&self.outgoing)
                .ok_or_else(|| Failure::internal("a frame is incomplete").into_status())?;
            self.client.queue(frame)?;
            let bytes = GRPC_PREFIX_BYTES + frame.len();
            self.outgoing.advance(bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Forwards the client's frames until it closes. Returns an error if the client violates the
    /// protocol.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        loop {
            ready!(self.incoming.poll_space(cx));
            let frame = match ready!(self.poll_message(cx))? {
                Message::Text(json) => match frame_from_json(&CLIENT_FRAME, json.as_bytes()) {
                    Ok(frame) => Bytes::from(frame),
                    Err(status) => {
                        self.reject(json.as_bytes(), status)?;
                        break;
                    }
                },
                Message::Binary(frame) => frame,
                Message::Close(_) => return Poll::Ready(Ok(())),
                // The socket has queued the pong.
                Message::Ping(_) => break,
                Message::Pong(_) | Message::Frame(_) => continue,
            };
            self.has_begun = true;
            if !self.incoming.push(&frame) {
                return Poll::Ready(Ok(()));
            }
        }
        // The next poll writes the reply, and continues to read.
        self.unsent_replies += 1;
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reads the next message at its user's pace. The guard paces the frames that reach the stream;
    /// this is for the work before it.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Message, Status>> {
        loop {
            if let Some((mut pause, message)) = self.paused.take() {
                if pause.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(Ok(message));
                }
                self.paused = Some((pause, message));
                return Poll::Pending;
            }
            let message =
                ready!(self.client.socket.poll_message(cx)).or_else(convert_socket_error)?;
            let values = match &message {
                Message::Text(json) => {
                    count_json_values(json.as_bytes()).map_err(Failure::into_status)?
                }
                _ => 0,
            };
            let count = 1 + values / JSON_VALUES_PER_FRAME;
            // A binary message needs no conversion and always reaches the stream, so the guard
            // charges it.
            let pacer = self.pacer.as_mut().filter(|_| !message.is_binary());
            match pacer.and_then(|pacer| pacer.charge(count, message.len())) {
                Some(until) => self.paused = Some((Box::pin(sleep_until(until)), message)),
                None => return Poll::Ready(Ok(message)),
            }
        }
    }

    /// Queues the error for a frame that cannot be converted: a newer client may use values that this
    /// node does not know. Returns the error if the stream must end with it.
    fn reject(&mut self, json: &[u8], status: Status) -> Result<(), Status> {
        // The stream cannot continue without its first frame, or after a text that is no JSON
        // object.
        let Some(request_id) = request_id(json).filter(|_| self.has_begun) else {
            return Err(status);
        };
        self.client.queue(&error_frame(v1::RequestError {
            request_id,
            ..stream_error(&status)
        }))
    }
}

/// Encodes a `ServerFrame` with an error.
fn error_frame(error: v1::RequestError) -> Bytes {
    let frame = v1::ServerFrame {
        frame: Some(ServerFrame::Error(error)),
    };
    frame.encode_to_vec().into()
}

/// The request id of a frame in JSON, or 0 if it has none. `None` if this is no JSON object.
fn request_id(json: &[u8]) -> Option<u64> {
    let frame: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(json).ok()?;
    let id = frame.get("request_id");
    let number = id.and_then(|id| id.as_u64().or_else(|| id.as_str()?.parse().ok()));
    Some(number.unwrap_or(0))
}

/// Converts a WebSocket error: protocol violations to an error, disconnects to a close frame.
fn convert_socket_error(error: Error) -> Result<Message, Status> {
    let failure = match error {
        Error::Capacity(CapacityError::MessageTooLong { size, .. }) => {
            Failure::argument_limit("frame_bytes_max", MESSAGE_BYTES_MAX as u64, size as u64)
        }
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => {
            return Ok(Message::Close(None));
        }
        Error::Capacity(_) | Error::Protocol(_) | Error::Utf8(_) => {
            Failure::new(Reason::InvalidRequest, error.to_string())
        }
        _ => return Ok(Message::Close(None)),
    };
    Err(failure.into_status())
}

fn client_disconnected() -> Status {
    Status::cancelled("the client has disconnected")
}

fn close_frame(status: &Status) -> CloseFrame {
    if status.code() == Code::Ok {
        return CloseFrame {
            code: CloseCode::Normal,
            reason: "".into(),
        };
    }
    let mut why: Cow<'_, str> = match reason(status) {
        reason if reason.is_empty() => status.message().into(),
        reason => format!("{reason}: {}", status.message()).into(),
    };
    if why.len() > CLOSE_REASON_BYTES_MAX {
        let end = why.floor_char_boundary(CLOSE_REASON_BYTES_MAX);
        why = why[..end].to_owned().into();
    }
    CloseFrame {
        code: CloseCode::from(CLOSE_CODE_BASE + status.code() as u16),
        reason: why.as_ref().into(),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream::{self, Stream, StreamExt as _};
    use http_body::Frame;
    use http_body_util::{BodyExt as _, StreamBody};
    use hyper::upgrade::Upgraded;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::web::incoming::{self, IncomingBody};

    /// Starts a relay for a stream that answers with these parts. Returns the client's end of a
    /// connection that holds 1,000 bytes, and the stream's request.
    fn start(
        parts: impl Stream<Item = Bytes> + Send + 'static,
    ) -> (DuplexStream, IncomingBody, JoinHandle<()>) {
        let ((near, far), (incoming, request)) = (tokio::io::duplex(1_000), incoming::queue());
        let client = FrameSocket {
            socket: Socket::new(near, None, MESSAGE_BYTES_MAX),
            encoding: Encoding::Proto,
        };
        let parts = parts.map(|part| Ok::<_, Infallible>(Frame::data(part)));
        let relay = Relay::new(client, incoming, Body::new(StreamBody::new(parts)), None);
        let opening = Box::pin(std::future::ready(Some(Box::new(relay))));
        (far, request, tokio::spawn(run(opening)))
    }

    #[test]
    fn request_id_of_unreadable_frame_is_found() {
        for (json, expected) in [
            (r#"{"request_id": 7, "send": {"content": "hi"}}"#, Some(7)),
            (r#"{"request_id": "7"}"#, Some(7)),
            (r#"{"watch": 7}"#, Some(0)),
            ("hello", None),
            ("[]", None),
        ] {
            assert_eq!(request_id(json.as_bytes()), expected, "{json}");
        }
    }

    #[test]
    fn close_frame_contains_code_and_reason() {
        assert_eq!(close_frame(&Status::ok("")).code, CloseCode::Normal);
        let failure = Failure::new(Reason::NotAllowed, "é".repeat(200));
        let close = close_frame(&failure.into_status());
        assert_eq!(u16::from(close.code), 4_007);
        assert!(close.reason.starts_with("NOT_ALLOWED: éé"));
        assert!(close.reason.len() <= CLOSE_REASON_BYTES_MAX);
    }

    #[test]
    fn idle_relay_holds_little_memory() {
        type Connection = TokioIo<Upgraded>;
        type Opening = std::future::Ready<Option<Box<Relay<Connection>>>>;
        fn task_bytes<F>(_: impl Fn(Pin<Box<Opening>>) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = task_bytes(run::<Connection, Opening>) + size_of::<Relay<Connection>>();
        assert!(bytes <= 768, "{bytes} bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_stops_reading_does_not_block_relay() {
        let (mut client, _request, relay) = start(stream::repeat(frames::frame(&[0; 100])));
        client.shutdown().await.expect("the client closes its side");
        let ended = timeout(CLOSE_LIMIT * 10, relay).await;
        assert!(ended.is_ok(), "the relay does not end");
    }

    #[tokio::test(start_paused = true)]
    async fn client_is_read_only_while_its_frames_and_pongs_are_taken() {
        const COUNT: usize = 2_000;
        let limit = Duration::from_secs(1);
        for (opcode, is_ping) in [(0x82, false), (0x89, true)] {
            let (client, mut request, _relay) = start(stream::pending());
            let (mut reader, mut writer) = tokio::io::split(client);
            let mut writing = tokio::spawn(async move {
                let messages = [opcode, 0x81, 0, 0, 0, 0, 7].repeat(COUNT);
                writer.write_all(&messages).await.expect("written");
            });
            assert!(timeout(limit, &mut writing).await.is_err(), "{opcode}");
            let taking = async {
                if is_ping {
                    let mut pongs = vec![0; 3 * COUNT];
                    reader.read_exact(&mut pongs).await.expect("read");
                    assert_eq!(pongs, [0x8a, 1, 7].repeat(COUNT));
                    return;
                }
                let (mut taken, expected) = (Vec::new(), frames::frame(&[7]).repeat(COUNT));
                while taken.len() < expected.len() {
                    let part = request.frame().await.expect("a part").expect("no error");
                    taken.extend_from_slice(part.data_ref().expect("data"));
                }
                assert_eq!(taken, expected);
            };
            assert!(timeout(limit, taking).await.is_ok(), "{opcode}");
        }
    }
}
