//! The stream of a device as a WebSocket: each message is a `ClientFrame` or a `ServerFrame`, in
//! JSON or protobuf.
//!
//! A browser cannot set headers for a WebSocket. So pages send the token as one of the offered
//! subprotocols. A browser cannot read the status with which a stream ends, either. So the last frame
//! is an `error` with that status, which says whether to reconnect.
//!
//! This file answers the handshake, and starts the stream as a gRPC call within the node. So the
//! same *guard*, the layer that authenticates and limits calls, applies as for gRPC clients. The
//! relay then forwards the frames.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use carillon_auth::caller::Caller;
use carillon_ports::listen::ConnectionInfo;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service as _;

use crate::admission::guard::{self, Guard, PortKind};
use crate::web::contract::Encoding;
use crate::web::relay::{self, FrameSocket, MESSAGE_BYTES_MAX, Relay};
use crate::web::socket::Socket;
use crate::web::{Web, errors, frames, incoming};

/// The supported subprotocols.
const JSON: &str = "carillon.v1.json";
const PROTO: &str = "carillon.v1.proto";
/// The prefix of the token in the offered subprotocols.
const TOKEN: &str = "bearer.";
/// Maximum size of a message on a rejected stream, in bytes. The node only waits for its close
/// frame.
const REJECTED_MESSAGE_BYTES_MAX: usize = 1 << 10;

/// Changes each encoded `ServerFrame` of a stream.
pub type FrameFilter = Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

/// Passes the frames of a response body through a filter. Its parts consist of complete frames.
fn filtered(body: Body, filter: FrameFilter) -> Body {
    Body::new(body.map_frame(move |part| {
        part.map_data(|part: Bytes| {
            let (mut rest, mut all) = (BytesMut::from(&part[..]), BytesMut::new());
            while let Some(frame) = frames::next(&mut rest) {
                all.extend_from_slice(&frames::frame(&filter(&frame)));
            }
            all.freeze()
        })
    }))
}

/// Opens a stream.
pub(super) async fn connect(
    State(web): State<Web>,
    Extension(connection): Extension<ConnectionInfo>,
    request: Request,
) -> Response {
    // Browsers send no preflight request before they open a WebSocket, so CORS does not protect it.
    if let Some(origin) = web.origins.disallowed_origin(request.headers()) {
        return errors::origin_error(origin);
    }
    open(web, connection, request, None)
}

/// Opens the stream of an allowed origin. The console passes its caller, and a filter for the frames.
pub(super) fn open(
    web: Web,
    connection: ConnectionInfo,
    mut request: Request,
    console: Option<(Caller, FrameFilter)>,
) -> Response {
    let reject = |why: String| (StatusCode::BAD_REQUEST, format!("{why}\n")).into_response();
    let offered = offered(request.headers());
    let encoding = offered.iter().find_map(|protocol| match &**protocol {
        JSON => Some(Encoding::Json),
        PROTO => Some(Encoding::Proto),
        _ => None,
    });
    // A client that offers nothing gets JSON. One that offers only its token would get no
    // subprotocol, and browsers then fail the connection.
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

    // The stream runs as a gRPC call of `Connect`, whose body gets the client's messages.
    let headers = call_headers(request.headers(), &offered);
    let upgraded = hyper::upgrade::on(&mut request);
    let (incoming, body) = incoming::queue();
    let mut call = http::Request::new(Body::new(body));
    *call.uri_mut() = request.uri().clone();
    *call.headers_mut() = headers;
    call.extensions_mut().insert(connection);
    let filter = console.map(|(caller, filter)| {
        // The console has authenticated this caller by its session, so the call needs no token.
        call.extensions_mut().insert(caller);
        filter
    });

    // The request holds the read buffer of HTTP/1.1. Nothing of it outlives this step, so an idle
    // stream does not keep that buffer.
    let opening = Box::pin(async move {
        // This fails if the client has disconnected.
        let upgraded = upgraded.await.ok()?;
        // This only finds whose rate limit applies. The guard below rejects an invalid credential.
        let caller = guard::caller(&web.admission.security, &call);
        // The user's rate limit for frames. The socket charges fragments to it, and the relay
        // messages.
        let pacer = || web.admission.pacer(caller.as_ref().ok()?);
        let mut chat = Guard::new(
            web.admission.clone(),
            PortKind::WebSocket,
            web.dispatcher.clone(),
        );
        let Ok(answer) = chat.call(call).await;

        // A rejected stream opens, too, because a browser can read the error only from a frame.
        // In gRPC, a status among the headers means that the call has already ended.
        let rejection = Status::from_header_map(answer.headers());
        let bytes_max = match rejection {
            Some(_) => REJECTED_MESSAGE_BYTES_MAX,
            None => MESSAGE_BYTES_MAX,
        };
        let client = FrameSocket {
            socket: Socket::new(TokioIo::new(upgraded), pacer(), bytes_max),
            encoding: encoding.unwrap_or(Encoding::Json),
        };
        if let Some(status) = rejection {
            drop(answer);
            client.close(status).await;
            return None;
        }

        let answer = match filter {
            Some(filter) => filtered(answer.into_body(), filter),
            None => answer.into_body(),
        };
        let relay = Relay::new(client, incoming, answer, pacer());
        Some(Box::new(relay))
    });
    tokio::spawn(relay::run(opening));
    response
}

/// The headers for the call of `Connect`. A token among the subprotocols moves to `authorization`.
fn call_headers(headers: &HeaderMap, offered: &[String]) -> HeaderMap {
    let mut headers = headers.clone();
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let token = offered
        .iter()
        .find_map(|protocol| protocol.strip_prefix(TOKEN));
    if let Some(token) = token {
        // A token that is no valid header value is dropped, so the call is checked without it.
        let token = HeaderValue::from_str(&format!("Bearer {token}"));
        headers.extend(token.map(|token| (header::AUTHORIZATION, token)));
    }
    headers
}

/// The subprotocols that a client offers.
fn offered(headers: &HeaderMap) -> Vec<String> {
    let all = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let all = all.filter_map(|some| some.to_str().ok());
    let all = all.flat_map(|some| some.split(','));
    all.map(|protocol| protocol.trim().to_owned()).collect()
}
