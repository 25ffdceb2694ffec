//! The stream of a device as a WebSocket: each message is a `ClientFrame` or a `ServerFrame`, in
//! JSON or protobuf.
//!
//! A browser cannot set headers for a WebSocket. So pages send the token as one of the offered
//! subprotocols. It cannot read the status with which a stream ends, either. So the last frame before
//! the end is an `error` with that status, which says whether to reconnect.

use std::borrow::Cow;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use carillon_proto::v1;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::{CapacityError, Error, ProtocolError};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, Role, WebSocketConfig};
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service as _;

use crate::admission::guard::{self, Guard, PortKind};
use crate::admission::pacer::Pacer;
use crate::admission::socket::LimitedSocket;
use crate::intake::request_size::count_json_values;
use crate::web::contract::{Contract, Encoding, frame_from_json, to_json};
use crate::web::fragments::FragmentLimit;
use crate::web::{Web, calls, errors, frames};
use carillon_base::error::{Failure, Reason, reason, stream_error};
use carillon_base::limits::FRAME_BYTES_MAX;
use carillon_base::listen::ConnectionInfo;

/// The supported subprotocols.
const JSON: &str = "carillon.v1.json";
const PROTO: &str = "carillon.v1.proto";
/// The prefix of the token in the offered subprotocols.
const TOKEN: &str = "bearer.";
/// JSON is longer than protobuf.
const MESSAGE_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Buffer size of a connection, in bytes. It is small, since most connections are idle.
const BUFFER_BYTES: usize = 4 << 10;
/// Maximum number of client frames that wait for the stream.
const FRAMES_AHEAD: usize = 4;
/// Number of values in JSON that count as one more frame for the [`Pacer`].
const JSON_VALUES_PER_FRAME: usize = 32;
/// Maximum size of a message on a rejected stream, in bytes. The node only waits for its close
/// frame.
const REJECTED_MESSAGE_BYTES_MAX: usize = 1 << 10;
/// Time limit for a client to read the remaining frames and to answer the close frame.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// The first private close code. The gRPC code is added to it.
const CLOSED_WITH: u16 = 4_000;
/// Maximum size of the reason in a close frame, in bytes.
const CLOSE_REASON_BYTES_MAX: usize = 123;

/// The connection under a WebSocket.
trait Io: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Io for S {}

type Sink<S> = SplitSink<WebSocketStream<S>, Message>;
type Source<S> = SplitStream<WebSocketStream<S>>;

/// Opens a stream.
pub(super) async fn connect(
    State(web): State<Web>,
    Extension(connection): Extension<ConnectionInfo>,
    mut request: Request,
) -> Response {
    // Browsers send no preflight request before they open a WebSocket.
    if let Some(origin) = web.origins.disallowed_origin(request.headers()) {
        return errors::origin_error(origin);
    }
    let reject = |why: String| (StatusCode::BAD_REQUEST, format!("{why}\n")).into_response();
    let offered = offered(request.headers());
    let encoding = offered.iter().find_map(|protocol| match &**protocol {
        JSON => Some(Encoding::Json),
        PROTO => Some(Encoding::Proto),
        _ => None,
    });
    if encoding.is_none() && !offered.is_empty() {
        let why = format!("offer the subprotocol {JSON} or {PROTO} as well");
        return reject(why);
    }
    let mut response = match create_response_with_body(&request, axum::body::Body::empty) {
        Ok(response) => response,
        Err(error) => return reject(error.to_string()),
    };
    if let Some(encoding) = encoding {
        let chosen = match encoding {
            Encoding::Json => JSON,
            Encoding::Proto => PROTO,
        };
        let chosen = HeaderValue::from_static(chosen);
        let headers = response.headers_mut();
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, chosen);
    }
    let mut headers = request.headers().clone();
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let token = offered
        .iter()
        .find_map(|protocol| protocol.strip_prefix(TOKEN));
    if let Some(token) = token {
        // A token that is not text is invalid.
        let token = HeaderValue::from_str(&format!("Bearer {token}"));
        headers.extend(token.map(|token| (header::AUTHORIZATION, token)));
    }
    let upgraded = hyper::upgrade::on(&mut request);
    let (incoming, received) = mpsc::channel(FRAMES_AHEAD);
    let received =
        ReceiverStream::new(received).map(|frame| Ok::<_, Infallible>(Frame::data(frame)));
    let body = Body::new(StreamBody::new(received));
    let call = calls::grpc(request.uri().clone(), &headers, connection, body);
    tokio::spawn(async move {
        // The client has disconnected.
        let Ok(upgraded) = upgraded.await else {
            return;
        };
        let caller = guard::caller(&web.admission.security, &call);
        let pacer = || web.admission.pacer(caller.as_ref().ok()?);
        let mut chat = Guard::new(web.admission.clone(), PortKind::WebSocket, web.chat.clone());
        let Ok(answer) = chat.call(call).await;
        let bytes_max = if answer.headers().contains_key(Status::GRPC_STATUS) {
            REJECTED_MESSAGE_BYTES_MAX
        } else {
            MESSAGE_BYTES_MAX
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(BUFFER_BYTES)
            .max_message_size(Some(bytes_max))
            .max_frame_size(Some(bytes_max));
        let io = LimitedSocket {
            socket: TokioIo::new(upgraded),
            limit: FragmentLimit::new(pacer()),
        };
        let socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
        relay(
            socket,
            encoding.unwrap_or(Encoding::Json),
            (incoming, pacer()),
            answer,
            &web.contract,
        )
        .await;
    });
    response
}

/// The subprotocols that a client offers.
fn offered(headers: &HeaderMap) -> Vec<String> {
    let all = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let all = all.filter_map(|some| some.to_str().ok());
    let all = all.flat_map(|some| some.split(','));
    all.map(|protocol| protocol.trim().to_owned()).collect()
}

/// Forwards frames in both directions until one side ends.
async fn relay<S: Io>(
    socket: WebSocketStream<S>,
    encoding: Encoding,
    (incoming, pacer): (mpsc::Sender<Bytes>, Option<Pacer>),
    answer: http::Response<Body>,
    contract: &Contract,
) {
    let (mut sink, mut source) = socket.split();
    let (rejections, rejected) = mpsc::channel(FRAMES_AHEAD);
    let status = {
        let mut writing = pin!(write(&mut sink, encoding, answer, rejected, contract));
        tokio::select! {
            // A rejected stream ends with its own error, before a frame is read.
            biased;
            status = &mut writing => status,
            read = read(&mut source, incoming, pacer, rejections, contract) => match read {
                Err(status) => status,
                // The gateway now ends the stream. A client that no longer reads must not delay
                // this.
                Ok(()) => timeout(CLOSE_LIMIT, writing).await.unwrap_or_else(|_| gone()),
            },
        }
    };
    let last = (status.code() != Code::Ok)
        .then(|| message(encoding, error_frame(stream_error(&status)), contract).ok());
    let _ = timeout(
        CLOSE_LIMIT,
        close(sink, source, last.flatten(), close_frame(&status)),
    )
    .await;
}

/// Encodes a `ServerFrame` with an error.
fn error_frame(error: v1::RequestError) -> Bytes {
    let frame = v1::ServerFrame {
        frame: Some(ServerFrame::Error(error)),
    };
    frame.encode_to_vec().into()
}

/// Converts an encoded `ServerFrame` to a message for the client.
fn message(encoding: Encoding, frame: Bytes, contract: &Contract) -> Result<Message, Status> {
    Ok(match encoding {
        Encoding::Proto => Message::Binary(frame),
        Encoding::Json => Message::text(to_json(&contract.stream.answers, &frame)?),
    })
}

/// Sends the last message and the close frame, and waits for the client's answer.
async fn close<S: Io>(
    mut sink: Sink<S>,
    mut source: Source<S>,
    last: Option<Message>,
    close_frame: CloseFrame,
) {
    if let Some(last) = last {
        // If this fails, the next frame fails, too.
        let _ = sink.feed(last).await;
    }
    // If the client has closed first, sending fails, and the flush sends the answer to its close
    // frame.
    let _ = sink.send(Message::Close(Some(close_frame))).await;
    let _ = sink.flush().await;
    loop {
        match source.next().await {
            Some(Ok(_)) => {}
            Some(Err(Error::Capacity(_) | Error::Protocol(_) | Error::Utf8(_))) => break,
            Some(Err(_)) | None => return,
        }
    }
    // The client may still be sending rejected data. Closing before all of it is read would reset
    // the connection, and the client could lose the reason.
    if let Ok(mut socket) = source.reunite(sink) {
        let _ = tokio::io::copy(socket.get_mut(), &mut tokio::io::sink()).await;
    }
}

/// Forwards the client's frames until it closes. Returns an error if the client violates the
/// protocol.
async fn read<S: Io>(
    source: &mut Source<S>,
    incoming: mpsc::Sender<Bytes>,
    mut pacer: Option<Pacer>,
    rejections: mpsc::Sender<v1::RequestError>,
    contract: &Contract,
) -> Result<(), Status> {
    let mut has_begun = false;
    while let Some(message) = source.next().await {
        let message = message.or_else(broken)?;
        // The guard paces the frames that reach the stream. This is for the work before it.
        let values = match &message {
            Message::Text(json) => count_json_values(json.as_bytes())?,
            _ => 0,
        };
        if let Some(pacer) = pacer.as_mut().filter(|_| !message.is_binary())
            && let Some(until) = pacer.charge(1 + values / JSON_VALUES_PER_FRAME, message.len())
        {
            Box::pin(tokio::time::sleep_until(until)).await;
        }
        let frame = match message {
            Message::Text(json) => {
                match frame_from_json(&contract.stream.request_type, json.as_bytes()) {
                    Ok(frame) => frames::frame(&frame),
                    Err(status) => {
                        // A newer client may use values that this node does not know.
                        let request_id = request_id(json.as_bytes()).filter(|_| has_begun);
                        let request_id = request_id.ok_or_else(|| status.clone())?;
                        let rejection = v1::RequestError {
                            request_id,
                            ..stream_error(&status)
                        };
                        match rejections.send(rejection).await {
                            Ok(()) => continue,
                            Err(_) => break,
                        }
                    }
                }
            }
            Message::Binary(frame) => frames::frame(&frame),
            Message::Close(_) => break,
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => continue,
        };
        has_begun = true;
        if incoming.send(frame).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// The request id of a frame in JSON, or 0 if it has none. `None` if this is no JSON object.
fn request_id(json: &[u8]) -> Option<u64> {
    let frame: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(json).ok()?;
    let id = frame.get("request_id");
    let number = id.and_then(|id| id.as_u64().or_else(|| id.as_str()?.parse().ok()));
    Some(number.unwrap_or(0))
}

/// Converts a WebSocket error: protocol violations to an error, disconnects to a close frame.
fn broken(error: Error) -> Result<Message, Status> {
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

/// Forwards the node's frames, and the errors of frames that it did not get, until the stream ends.
/// Returns its final status.
async fn write<S: Io>(
    sink: &mut Sink<S>,
    encoding: Encoding,
    answer: http::Response<Body>,
    mut rejected: mpsc::Receiver<v1::RequestError>,
    contract: &Contract,
) -> Status {
    if let Some(status) = Status::from_header_map(answer.headers()) {
        return status;
    }
    let (mut body, mut received) = (answer.into_body(), BytesMut::new());
    loop {
        // Both branches are cancel-safe: they only poll a queue.
        let next = tokio::select! {
            next = body.frame() => next,
            Some(rejection) = rejected.recv() => {
                let rejection = match message(encoding, error_frame(rejection), contract) {
                    Ok(rejection) => rejection,
                    Err(status) => return status,
                };
                if sink.send(rejection).await.is_err() {
                    return gone();
                }
                continue;
            }
        };
        let data = match next {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => data,
                Err(frame) => {
                    let trailers = frame.trailers_ref();
                    let status = trailers.and_then(Status::from_header_map);
                    return status.unwrap_or_else(|| Status::ok(""));
                }
            },
            Some(Err(status)) => return status,
            None => return Status::ok(""),
        };
        received.extend_from_slice(&data);
        while let Some(frame) = frames::next(&mut received) {
            let message = match message(encoding, frame, contract) {
                Ok(message) => message,
                Err(status) => return status,
            };
            if sink.feed(message).await.is_err() {
                return gone();
            }
        }
        if sink.flush().await.is_err() {
            return gone();
        }
    }
}

fn gone() -> Status {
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
        code: CloseCode::from(CLOSED_WITH + status.code() as u16),
        reason: why.as_ref().into(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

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

    #[tokio::test(start_paused = true)]
    async fn client_that_stops_reading_does_not_block_relay() {
        let (near, far) = tokio::io::duplex(1_000);
        let socket = WebSocketStream::from_raw_socket(near, Role::Server, None).await;
        let endless = futures_util::stream::repeat_with(|| {
            let frame = Frame::data(frames::frame(&[0; 100]));
            Ok::<_, Infallible>(frame)
        });
        let answer = http::Response::new(Body::new(StreamBody::new(endless)));
        let (incoming, _come) = mpsc::channel(1);
        let (_unread, mut says) = tokio::io::split(far);
        says.shutdown().await.expect("the client closes its side");
        let contract = Contract::load();
        let relayed = relay(socket, Encoding::Proto, (incoming, None), answer, &contract);
        let ended = timeout(CLOSE_LIMIT * 10, relayed).await;
        assert!(ended.is_ok(), "the relay does not end");
    }
}
