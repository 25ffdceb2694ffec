//! The layer in front of all services of the ports for clients, browsers, operators and probes.
//!
//! For each request it identifies the caller, keeps the connection open, and takes a [`Permit`] of
//! the caller's budget. It limits the size and the time of the request's body, and charges the
//! response until it is written. A service that is added to a port is covered without further code.
//!
//! A *budget* is the number of calls, streams and bytes that one caller may hold on this node. A
//! *pacer* slows down the reading of a user's stream.
//!
//! Owner of no state.

mod backlog;
mod body;
mod http1;
mod http2;
mod response;

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::limits::REQUEST_BYTES_MAX;
use carillon_auth::caller::Caller;
use carillon_ports::connections::Client;
use carillon_ports::listen::ConnectionInfo;
use carillon_ports::security::Security;
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use carillon_proto::methods::Method;
use carillon_proto::{GRPC_AT_WEB_PORT, USER_METADATA_KEY};
use http::{HeaderMap, Request, Response, StatusCode, Version, header};
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use crate::admission::Admission;
use crate::admission::budget::{Class, Holder, Permit};
use crate::admission::guard::backlog::BacklogBody;
use crate::admission::guard::body::{BodyLimit, LimitedBody, PacedBody};
pub use crate::admission::guard::http1::serve_http1;
use crate::admission::guard::response::{ResponseBody, count_error};
use crate::admission::pacer::Pacer;
use crate::rejections;

/// Maximum size of a message to the health service or to server reflection, in bytes.
pub const SMALL_REQUEST_BYTES_MAX: usize = 4 << 10;
/// Maximum size of a request at the web port and the console, in bytes. JSON is longer than
/// protobuf: bytes are base64, and each value has a name.
pub(crate) const JSON_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;
/// Maximum number of headers of a request, as hyper has for HTTP/1.1. A call holds about 200 bytes
/// for each, however short it is.
const HEADERS_MAX: usize = 100;
/// The paths of the health service, which is open to all callers.
const HEALTH: &str = "/grpc.health.";
/// The paths of server reflection, whose calls are streams.
const REFLECTION: &str = "/grpc.reflection.";

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// What a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortKind {
    /// gRPC.
    Grpc,
    /// The gRPC stream that the node makes of a WebSocket.
    WebSocket,
    /// Calls over HTTP. Its handlers report rejections, so that pages can read them.
    Web,
    /// The console: as [`PortKind::Web`], but a cookie identifies the caller.
    Console,
    /// Probes and metrics. All callers are anonymous; only uploads in development mode have a body,
    /// and a size limit of their own.
    Probes,
}

/// What the guard has found out about a request. It is an extension of the request.
#[derive(Clone)]
pub(crate) struct Admitted {
    caller: Result<Caller, Failure>,
    pub permit: Arc<Permit>,
}

/// The caller of a request. Verifies the credential unless the guard has done so.
///
/// # Errors
/// `UNAUTHENTICATED`; at the web port also `RESOURCE_EXHAUSTED` for a user with too many calls.
pub fn caller<B>(security: &Security, request: &Request<B>) -> Result<Caller, Failure> {
    let extensions = request.extensions();
    match (extensions.get::<Admitted>(), extensions.get::<Caller>()) {
        (Some(admitted), _) => admitted.caller.clone(),
        // The console has identified the caller of its WebSocket.
        (None, Some(caller)) => Ok(caller.clone()),
        (None, None) => security.caller(request.headers(), extensions.get()),
    }
}

/// The services of a port, behind the guard.
#[derive(Clone)]
pub struct Guard<S> {
    admission: Arc<Admission>,
    port: PortKind,
    inner: S,
}

impl<S> Guard<S> {
    /// Guards the services of a port.
    pub fn new(admission: Arc<Admission>, port: PortKind, inner: S) -> Self {
        Self {
            admission,
            port,
            inner,
        }
    }
}

fn check_headers(headers: &HeaderMap) -> Result<(), Failure> {
    let (max, actual) = (HEADERS_MAX as u64, headers.len() as u64);
    if actual <= max {
        Ok(())
    } else {
        Err(Failure::argument_limit("headers_max", max, actual))
    }
}

fn has_grpc_type(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind == "application/grpc" || kind == "application/grpc+proto")
}

/// The properties of a request that decide its limits.
#[derive(Clone, Copy)]
struct RequestKind {
    port: PortKind,
    is_http2: bool,
    is_grpc: bool,
    is_health: bool,
    /// The body is a stream of messages, so neither its size nor its time is limited.
    is_stream: bool,
}

impl RequestKind {
    fn of(port: PortKind, method: Option<&Method>, request: &Request<Body>) -> Self {
        let path = request.uri().path();
        let is_grpc = matches!(port, PortKind::Grpc | PortKind::WebSocket);
        let is_stream = match method {
            Some(method) => method.descriptor().is_client_streaming(),
            None => path.starts_with(REFLECTION),
        };
        Self {
            port,
            is_http2: request.version() == Version::HTTP_2,
            is_grpc,
            is_health: is_grpc && path.starts_with(HEALTH),
            is_stream: is_grpc && is_stream,
        }
    }
}

/// Admits a request, and limits its body. A bad credential is no error here: the handler finds it in
/// [`Admitted`], and reports it.
fn admit(
    admission: &Admission,
    port: PortKind,
    method: Option<&Method>,
    request: &mut Request<Body>,
) -> Result<Arc<Permit>, Failure> {
    let kind = RequestKind::of(port, method, request);
    // hyper limits the number of headers only for HTTP/1.1.
    if kind.is_http2 {
        check_headers(request.headers())?;
    }

    let needs_caller = !kind.is_health && port != PortKind::Probes;
    let mut caller = needs_caller.then(|| match port {
        PortKind::Console => admission.security.console_caller(request.headers()),
        _ => caller(&admission.security, &*request),
    });
    if let Some(Err(failure)) = &caller {
        admission.audit.record_unauthenticated(&*request, failure);
        // Browsers send preflight requests and open WebSockets without the metadata.
        let is_call = port != PortKind::Web || request.method() == http::Method::POST;
        if let Some(method) = method.filter(|_| is_call) {
            rejections::record_credential(method, failure);
        }
    }

    let permit = take_permit(admission, kind, request, &mut caller)?;
    let known = caller.as_ref().and_then(|caller| caller.as_ref().ok());
    let body = std::mem::take(request.body_mut());
    *request.body_mut() = limit_body(admission, kind, known, body, &permit);

    if let Some(caller) = caller {
        let permit = permit.clone();
        request.extensions_mut().insert(Admitted { caller, permit });
    }
    Ok(permit)
}

/// Counts a request in the budget of its caller. `caller` is `None` if the request needs none.
///
/// At the web port, a user with too many calls is admitted as anonymous, and the error replaces
/// `caller`. The handler then reports it in a form that pages can read.
fn take_permit(
    admission: &Admission,
    kind: RequestKind,
    request: &Request<Body>,
    caller: &mut Option<Result<Caller, Failure>>,
) -> Result<Arc<Permit>, Failure> {
    let info = request.extensions().get::<ConnectionInfo>();
    // `begin` counts the call on its connection, which keeps that connection open.
    let begin = |client: Client<'_>| info.map(|info| info.connection().begin_call(client));
    let budgets = &admission.budgets;
    // Anonymous calls are limited only if they can stay open. A watch of the health service can. So
    // can an error of the web port: unlike one of gRPC it has a body, which flow control can hold
    // back.
    let may_last = kind.is_health || (kind.is_http2 && !kind.is_grpc);

    Ok(match &*caller {
        None | Some(Err(_)) => budgets.admit_anonymous(begin(Client::Anonymous), may_last)?,
        Some(Ok(Caller::User(token))) => {
            let holder = Holder::User(token.user_id.as_bytes().into());
            let class = if kind.is_stream {
                Class::Stream
            } else {
                Class::Call
            };
            match budgets.admit(holder, class, begin(Client::User(&token.user_id))) {
                Err(failure) if kind.port == PortKind::Web => {
                    *caller = Some(Err(failure));
                    budgets.admit_anonymous(begin(Client::Anonymous), may_last)?
                }
                admitted => admitted?,
            }
        }
        // Application backends, operators and development mode: only their bytes are limited.
        Some(Ok(caller)) => {
            let (holder, class) = match (caller, request.headers().get(USER_METADATA_KEY)) {
                // In development mode a user names themselves.
                (Caller::Anyone, Some(user)) => {
                    (Holder::User(user.as_bytes().into()), Class::Trusted)
                }
                // But a call with a tenant key counts for its user. A stream does so after its hello.
                (Caller::Tenant(_, prefix), Some(user))
                    if !kind.is_stream && user.as_bytes().starts_with(prefix.as_bytes()) =>
                {
                    (Holder::User(user.as_bytes().into()), Class::Call)
                }
                _ => (
                    Holder::Connection(info.map_or(0, |info| info.connection().id())),
                    Class::Trusted,
                ),
            };
            budgets.admit(holder, class, begin(Client::Trusted))?
        }
    })
}

/// Limits the pace of a stream's body, or the size and the time of any other. `known` is the caller,
/// if it is authenticated.
fn limit_body(
    admission: &Admission,
    kind: RequestKind,
    known: Option<&Caller>,
    body: Body,
    permit: &Arc<Permit>,
) -> Body {
    match known {
        Some(caller) if kind.is_stream => match admission.pacer(caller) {
            // While the pacer pauses, unread HTTP/2 frames would hold whole read buffers. The
            // backlog copies and charges them.
            Some(pacer) if kind.is_http2 => {
                let body = Body::new(BacklogBody::new(body, permit.clone()));
                Body::new(PacedBody::new(body, pacer))
            }
            Some(pacer) => Body::new(PacedBody::new(body, pacer)),
            None => body,
        },
        _ => {
            // A stream without a valid credential gets here, too, and so has the small limit.
            let (bytes_max, framing_bytes) = match (kind.port, known) {
                (PortKind::Probes, _) => (usize::MAX, 0),
                (_, None) => (SMALL_REQUEST_BYTES_MAX, GRPC_PREFIX_BYTES),
                (PortKind::Grpc | PortKind::WebSocket, Some(_)) => {
                    (REQUEST_BYTES_MAX, GRPC_PREFIX_BYTES)
                }
                (PortKind::Web | PortKind::Console, Some(_)) => (JSON_BYTES_MAX, 0),
            };
            let limit = BodyLimit {
                bytes_max,
                framing_bytes,
                timeout: admission.limits.request_timeout,
            };
            Body::new(LimitedBody::new(body, limit, permit.clone()))
        }
    }
}

/// The response to a request that is not admitted. It has no body.
fn rejection(port: PortKind, failure: Failure) -> Response<Body> {
    // gRPC reports its errors in headers, with the HTTP status 200.
    let status = match (port, failure.reason.code()) {
        (PortKind::Grpc | PortKind::WebSocket, _) => StatusCode::OK,
        (_, Code::ResourceExhausted) => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::BAD_REQUEST,
    };
    let mut response: Response<Body> = failure.into_status().into_http();
    *response.status_mut() = status;
    response
}

/// The pacer for the response to a user's request, if it needs one. Only server reflection does: a
/// frame of a few bytes asks it for a whole file of the contract.
fn response_pacer(admission: &Admission, request: &Request<Body>) -> Option<Pacer> {
    if !request.uri().path().starts_with(REFLECTION) {
        return None;
    }
    admission.pacer(&caller(&admission.security, request).ok()?)
}

impl<S, B, R> Service<Request<B>> for Guard<S>
where
    S: Service<Request<Body>, Response = Response<R>, Error = Infallible>,
    S::Future: Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
    R: http_body::Body<Data = Bytes> + Send + 'static,
    R::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (mut head, body) = request.into_parts();
        let is_http2 = head.version == Version::HTTP_2;
        let is_at_wrong_port =
            is_http2 && self.port == PortKind::Web && has_grpc_type(&head.headers);
        // For HTTP/1.1, `serve_http1` has already read the forwarded address.
        if is_http2 && let Some(info) = head.extensions.get_mut::<ConnectionInfo>() {
            info.read_forwarded_for(&head.headers);
        }

        let mut request = Request::from_parts(head, Body::new(body));
        let method = Method::at(request.uri().path());
        // Only HTTP/2 has many responses on a connection at a time, so only its connections count
        // the errors that their client has not read.
        let info = request.extensions().get::<ConnectionInfo>();
        let info = info.filter(|_| is_http2);
        let connection = info.map(|info| info.connection().clone());

        let admitted = admit(&self.admission, self.port, method, &mut request);
        let known = request.extensions().get::<Admitted>();
        let known = known.and_then(|admitted| admitted.caller.as_ref().ok());
        // The request that has opened a WebSocket is already reported.
        let reported = method.filter(|_| self.port != PortKind::WebSocket);
        let logged = self.admission.call_log.begin(&request, reported, known);

        let permit = match admitted {
            Ok(permit) if !is_at_wrong_port => permit,
            admitted => {
                let mut response = match admitted {
                    Err(failure) => rejection(self.port, failure),
                    // Without details, so that clients try their other endpoints.
                    Ok(_) => Status::unavailable(GRPC_AT_WEB_PORT).into_http(),
                };
                self.admission.call_log.end(&logged, &mut response);
                count_error(response.headers_mut(), connection.as_deref());
                return Box::pin(ready(Ok(response)));
            }
        };

        let (port, pacer) = (self.port, response_pacer(&self.admission, &request));
        let (call, admission) = (self.inner.call(request), self.admission.clone());
        Box::pin(async move {
            let paced = |body| match pacer {
                Some(pacer) => Body::new(PacedBody::new(Body::new(body), pacer)),
                None => Body::new(body),
            };
            let response = match logged.exported_span() {
                Some(span) => span.scope(call).await,
                None => call.await,
            };
            let mut response = response?.map(paced);
            admission.call_log.end(&logged, &mut response);
            Ok(ResponseBody::wrap(
                response,
                permit,
                connection,
                (method, port),
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn repeated_headers_count_against_limit() {
        let mut headers = HeaderMap::new();
        for _ in 0..=HEADERS_MAX {
            assert_eq!(check_headers(&headers), Ok(()));
            headers.append("x", HeaderValue::from_static("v"));
        }
        assert!(check_headers(&headers).is_err());
    }
}
