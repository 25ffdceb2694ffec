//! The tower service of `carillon.v1.Chat`: the gateway's own stream handler serves `Connect`, the
//! generated server all other calls.

mod audit;

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_proto::USER_METADATA_KEY;
use carillon_proto::codec::{GRPC_PREFIX_BYTES, UNKNOWN_CONTENT_FIELD};
use carillon_proto::methods::{Method, Quota};
use carillon_proto::v1::chat_server::{ChatServer, SERVICE_NAME};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::Full;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower_service::Service;

use crate::admission::budget::UNCHARGED_BYTES;
use crate::admission::guard;
use crate::admission::work::{self, FIELD_PRICE, Meter, REQUEST_KIB_PRICE, STREAM_PRICE};
use crate::connect::connect;
use crate::intake::request_size;
use crate::metrics::GatewayMetrics;
use crate::rejections::{self, FailedCall, RequestIds};
use crate::unary::{UnaryService, parse_timeout};
use crate::{Gateway, history};
use carillon_base::error::{self, Failure, Reason};
use carillon_base::limits::{PAGE_BYTES_MAX, REQUEST_BYTES_MAX};
use carillon_base::overload::CallClass;
use carillon_base::security::{Security, access, denied};
use carillon_config::rate_limits::device_key;

/// The class of a method, for load shedding. Unknown methods count as writes; rejecting them is
/// cheap.
fn class(method: Option<&Method>) -> CallClass {
    match method {
        Some(method) if method.descriptor().is_server_streaming() => CallClass::Stream,
        Some(method) if method.is_read() => CallClass::Read,
        _ => CallClass::Write,
    }
}

/// A page may exceed its size by one message, and also contains ids and counts.
const RESPONSE_BYTES_MAX: usize = 4 * PAGE_BYTES_MAX as usize;

/// A generated server that also adds an `ErrorInfo` reason when it cannot read a request.
#[derive(Clone)]
pub struct ErrorDetailsService<S>(pub S);

impl<S: NamedService> NamedService for ErrorDetailsService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for ErrorDetailsService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let call = self.0.call(request);
        Box::pin(async move { call.await.map(with_reason) })
    }
}

/// A service that is open to every authenticated caller. The first call creates it, so it must always
/// be ready.
#[derive(Clone)]
pub struct AuthenticatedService<S> {
    inner: Arc<LazyLock<S, Box<dyn FnOnce() -> S + Send>>>,
    security: Arc<Security>,
}

impl<S> AuthenticatedService<S> {
    /// Wraps the service that `create` returns.
    pub fn new(create: impl FnOnce() -> S + Send + 'static, security: Arc<Security>) -> Self {
        Self {
            inner: Arc::new(LazyLock::new(Box::new(create))),
            security,
        }
    }
}

impl<S: NamedService> NamedService for AuthenticatedService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for AuthenticatedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match guard::caller(&self.security, &request) {
            Ok(_) => Box::pin(S::clone(&self.inner).call(request)),
            Err(failure) => Box::pin(ready(Ok(failure.into_status().into_http()))),
        }
    }
}

/// The HTTP service of `carillon.v1.Chat`. Handles `Connect` itself and passes other calls on.
#[derive(Clone)]
pub struct ChatService {
    gateway: Arc<Gateway>,
    unary: ChatServer<UnaryService>,
}

impl ChatService {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let unary = ChatServer::new(UnaryService::new(gateway.clone()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX);
        Self { gateway, unary }
    }

    /// Authenticates and authorizes the caller. If the request names no user, the user of the token
    /// is added.
    fn admit(
        &self,
        method: Option<&Method>,
        request: &mut Request<Body>,
    ) -> Result<Caller, Failure> {
        let caller = guard::caller(&self.gateway.admission.security, request)?;
        request.extensions_mut().insert(caller.clone());
        if caller == Caller::Anyone {
            return Ok(caller);
        }
        if is_connect(method) {
            // The stream's hello names the user.
            return Ok(caller);
        }
        let access = access(method);
        match (request.headers().get(USER_METADATA_KEY), &caller) {
            (Some(user), _) => {
                // A value that is not text is not a valid user id, and is rejected as such.
                if let Ok(user) = user.to_str() {
                    let allowed = caller.may_chat_as(user, None, access);
                    allowed.map_err(|why| denied(&why))?;
                }
            }
            (None, Caller::User(token)) => {
                // A user id that cannot be in a header is invalid. The call is then rejected
                // because it names no user.
                if let Ok(user) = HeaderValue::from_str(&token.user_id) {
                    request.headers_mut().insert(USER_METADATA_KEY, user);
                }
            }
            // The call is rejected because it names no user.
            (None, _) => {}
        }
        Ok(caller)
    }

    /// Charges the call to its user's rate limits.
    fn acquire_quota(
        &self,
        method: Option<&Method>,
        caller: &Caller,
        request: &Request<Body>,
    ) -> Result<(), Failure> {
        let Some(user) = request.headers().get(USER_METADATA_KEY) else {
            // The call is rejected because it names no user.
            return Ok(());
        };
        let (user, rate_limiter, now) = (
            user.as_bytes(),
            &self.gateway.admission.rate_limiter,
            Instant::now(),
        );
        // Only a token names the device of a unary call.
        let device = match caller {
            Caller::User(token) => token.device_id.as_deref(),
            _ => None,
        };
        let device = device.map(|device| device_key(user, device.as_bytes()));
        match method.map_or(Quota::Calls, Method::quota) {
            Quota::None => Ok(()),
            Quota::Sends => rate_limiter.acquire_send(caller, user, device.as_deref(), now),
            Quota::Calls => {
                let name = method.map_or("", Method::name);
                rate_limiter.acquire_call(caller, user, device.as_deref(), name, now)
            }
        }
    }
}

impl NamedService for ChatService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for ChatService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let method = Method::at(request.uri().path());
        // Overload is checked first, before the call costs anything.
        let admitted = self.gateway.overload.admit(|| class(method));
        let admitted = admitted.and_then(|()| self.admit(method, &mut request));
        let admitted = admitted.and_then(|caller| {
            self.gateway.check_standby(method)?;
            history::check_header(&self.gateway.cluster, request.headers())?;
            self.acquire_quota(method, &caller, &request)?;
            let meter = self.gateway.admission.meter(&caller, request.headers());
            if let Some(meter) = meter.as_ref().filter(|_| is_connect(method)) {
                meter.prepay(STREAM_PRICE)?;
            }
            Ok((caller, meter))
        });
        let (caller, meter) = match admitted {
            Ok(admitted) => admitted,
            Err(failure) => {
                let caller = request.extensions().get::<Caller>();
                rejections::record_unadmitted(caller, &request, &failure);
                if let Some(caller) = caller {
                    let audit = self.gateway.audit();
                    audit.record_denial(caller, &request, &failure);
                }
                let status = failure.into_status();
                if let Some(method) = method.filter(|_| !is_connect(method)) {
                    let error = error::stream_error(&status);
                    self.gateway.metrics.call_error(method.name(), &error, None);
                }
                return Box::pin(ready(Ok(status.into_http())));
            }
        };
        if is_connect(method) {
            let response = connect(&self.gateway.streams, caller, request);
            return Box::pin(std::future::ready(Ok(response)));
        }
        let Some(method) = method else {
            return Box::pin(ready(Ok(unknown_call())));
        };
        let metrics = self.gateway.metrics.clone();
        let timeout = timeout(request.headers());
        let server = self.unary.clone();
        let name = Some(method.name());
        let call = move |request: Request<Body>| async move {
            let (user, mut head) = (
                request.headers().get(USER_METADATA_KEY).cloned(),
                Vec::new(),
            );
            let response = run_unary(server, method, meter, request, &mut head).await;
            let mut response = response.unwrap_or_else(Status::into_http);
            if response.extensions().get::<Status>().is_some() {
                let user = user.map(|user| Bytes::copy_from_slice(user.as_bytes()));
                response.extensions_mut().insert(FailedCall {
                    user: user.and_then(|user| UserId::parse(user).ok()),
                    ids: RequestIds::of(method, &head),
                });
            }
            Ok::<Response<Body>, Infallible>(response)
        };
        if matches!(caller, Caller::Backend(_) | Caller::Console(_)) {
            let call = self.gateway.audit().record(request, call);
            return Box::pin(counted(metrics, (name, timeout), call));
        }
        Box::pin(counted(metrics, (name, timeout), call(request)))
    }
}

/// Runs a unary call. Its request is measured and paid for before it is decoded. `head` gets the
/// start of the request.
async fn run_unary(
    mut server: ChatServer<UnaryService>,
    method: &'static Method,
    meter: Option<Meter>,
    request: Request<Body>,
    head: &mut Vec<u8>,
) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    let body = request_size::read_body(body).await?;
    *head = RequestIds::head(&body);
    pay_request(meter.as_ref(), method, &body)?;
    let call = server.call(Request::from_parts(parts, Body::new(Full::new(body))));
    let Ok(response) = match meter {
        Some(meter) => meter.run(method, call).await?,
        None => call.await,
    };
    Ok(response)
}

/// Checks the size of an encoded request. Counting its fields is work, too, so its bytes are paid
/// first.
fn pay_request(meter: Option<&Meter>, method: &Method, body: &[u8]) -> Result<(), Failure> {
    let message = body.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
    let prepay = |each, items| meter.map_or(Ok(()), |meter| meter.prepay(work::price(each, items)));
    prepay(
        REQUEST_KIB_PRICE,
        message.len().saturating_sub(UNCHARGED_BYTES) >> 10,
    )?;
    // The generated server rejects a compressed message without decoding it, and says why.
    if body.first() != Some(&0) {
        return Ok(());
    }
    let fields = request_size::count_fields(&method.descriptor().input(), message)?;
    prepay(FIELD_PRICE, fields)
}

fn is_connect(method: Option<&Method>) -> bool {
    method.is_some_and(|method| method.descriptor().is_client_streaming())
}

/// The timeout that the caller set.
pub(super) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let timeout = headers.get("grpc-timeout")?;
    parse_timeout(timeout.to_str().ok()?)
}

/// Runs a call, adds a reason to its error, and records its outcome and duration.
pub(super) async fn counted(
    metrics: Arc<GatewayMetrics>,
    (method, timeout): (Option<&'static str>, Option<Duration>),
    call: impl Future<Output = Result<Response<Body>, Infallible>>,
) -> Result<Response<Body>, Infallible> {
    let began = Instant::now();
    let mut response = call.await?;
    let failed = response.extensions_mut().remove::<FailedCall>();
    let response = with_reason(response);
    if let Some(method) = method {
        match response.extensions().get::<Status>() {
            Some(status) => {
                let error = error::stream_error(status);
                metrics.call_error(method, &error, timeout);
                rejections::record_failed_call(method, &error, &failed.unwrap_or_default());
            }
            None => metrics.call_succeeded(method, began.elapsed()),
        }
    }
    Ok(response)
}

/// Adds a reason to the errors that tonic returns for requests that it cannot read, and for unknown
/// methods. Our own errors have one. Clients would repeat a request after an error without details.
fn with_reason(response: Response<Body>) -> Response<Body> {
    let Some(status) = response.extensions().get::<Status>() else {
        return match code(&response) {
            // The generated servers answer unknown methods with headers only.
            Code::Unimplemented => unknown_call(),
            _ => response,
        };
    };
    if !status.details().is_empty() {
        return response;
    }
    let failure = match status.code() {
        Code::OutOfRange => {
            let max = REQUEST_BYTES_MAX;
            let message = format!("the request is larger than request_bytes_max ({max} bytes)");
            Failure::new(Reason::TooLarge, message)
                .with("limit", "request_bytes_max")
                .with("max", max)
        }
        Code::InvalidArgument if status.message() == UNKNOWN_CONTENT_FIELD => {
            Failure::new(Reason::InvalidContent, UNKNOWN_CONTENT_FIELD)
        }
        Code::InvalidArgument | Code::Internal => {
            Failure::new(Reason::InvalidRequest, status.message())
        }
        Code::Unimplemented => Failure::new(Reason::NotSupported, status.message()),
        _ => return response,
    };
    let mut with_details = failure.into_status();
    // It names the accepted compressions.
    *with_details.metadata_mut() = status.metadata().clone();
    with_details.into_http()
}

/// The response to a call that this port does not have.
pub fn unknown_call() -> Response<Body> {
    let message = "this port of the node has no such call; check the port and the node's release";
    Failure::new(Reason::NotSupported, message)
        .into_status()
        .into_http()
}

/// The status code of a response that has only headers; OK if it has a body.
fn code(response: &Response<Body>) -> Code {
    let status = response.headers().get(Status::GRPC_STATUS);
    status.map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `ErrorInfo` reason of a failed call; empty if it has none.
    fn reason(response: &Response<Body>) -> String {
        let status = response.extensions().get::<Status>();
        status.map(error::reason).unwrap_or_default()
    }

    #[test]
    fn response_contains_reason_of_failure() {
        let failure = Failure::new(Reason::NoLeader, "the shard has no leader");
        assert_eq!(reason(&failure.into_status().into_http()), "NO_LEADER");
        assert_eq!(reason(&Response::new(Body::empty())), "");
    }

    #[test]
    fn errors_of_the_generated_server_get_a_reason() {
        let mut unknown = Response::new(Body::empty());
        let code = HeaderValue::from(Code::Unimplemented as i32);
        unknown.headers_mut().insert(Status::GRPC_STATUS, code);
        assert_eq!(reason(&with_reason(unknown)), "NOT_SUPPORTED");
        let large = Status::out_of_range("the message is too large").into_http();
        assert_eq!(reason(&with_reason(large)), "TOO_LARGE");
    }
}
