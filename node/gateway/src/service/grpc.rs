//! Passes gRPC calls to the [`Dispatcher`], and guards the services of libraries.
//!
//! The dispatcher is itself the tower service, instead of generated tonic servers. So it can reject
//! a call by its headers before the body is read. Services from libraries do not pass it, so
//! [`AuthenticatedService`] checks their callers.

use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use carillon_api::rpc::Answer;
use carillon_ports::security::Security;
use carillon_proto::methods::Method;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use crate::admission::guard;
use crate::connect::connect;
use crate::intake::gzip::Inflater;
use crate::intake::request_size::{check_uncompressed, read_message};
use crate::service::{Dispatcher, RequestMessage, is_connect, timeout};

impl<B> Service<Request<B>> for Dispatcher
where
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<axum::BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Responding {
        self.answer_grpc(request.map(Body::new))
    }
}

type Responding = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl Dispatcher {
    fn answer_grpc(&self, request: Request<Body>) -> Responding {
        let (parts, body) = request.into_parts();
        let mut head = Request::from_parts(parts, ());
        let method = Method::at(head.uri().path());

        // `Connect` is the two-way stream of a device. It is admitted like a call, but reads its
        // own body.
        if is_connect(method) {
            let response = match self.admit_chat(method, &mut head) {
                Ok((caller, _)) => connect(&self.gateway.streams, caller, head.map(|()| body)),
                Err(status) => status.into_http(),
            };
            return Box::pin(ready(Ok(response)));
        }
        let inflater = Inflater::of(&self.gateway.admission, &head, "grpc-encoding");

        // `check_uncompressed` rejects every compression, so its error does not count for gzip,
        // which has an inflater. The dispatcher polls this future only after it has admitted the
        // call.
        let message: RequestMessage = match check_uncompressed(head.headers()) {
            Err(status) if inflater.is_none() => Box::pin(ready(Err(status))),
            _ => Box::pin(read_message(body, inflater)),
        };
        let timeout = timeout(head.headers());
        let call = self.dispatch(method, head, timeout, message);
        Box::pin(async { Ok(call.await.map_or_else(Status::into_http, Answer::into_http)) })
    }
}

/// A service that is open to every authenticated caller. The inner service is created by the first
/// call, and its `poll_ready` is never asked. So it must be one that is always ready.
///
/// It wraps gRPC reflection. Most nodes get no such call, and so never decode the descriptors.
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
    type Future = Responding;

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
