//! `carillon.v1.Moderation`: the API for moderators' tools.
//!
//! Owner of no state. Callers are authorized before the generated server runs. Each call goes to
//! the method of [`Call`] with its name.

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use carillon_auth::caller::Caller;
use carillon_proto::methods::Method;
use carillon_proto::v1::moderation_server::{Moderation, ModerationServer, SERVICE_NAME};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use crate::Gateway;
use crate::backend::{Call, Users, admit};
use crate::service::{counted, timeout};
use carillon_base::limits::REQUEST_BYTES_MAX;

/// The service for moderators' tools.
#[derive(Clone)]
pub struct ModerationService {
    gateway: Arc<Gateway>,
    inner: ModerationServer<Users>,
}

impl ModerationService {
    pub(crate) fn new(gateway: Arc<Gateway>) -> Self {
        let users = Users {
            gateway: gateway.clone(),
        };
        Self {
            gateway,
            inner: ModerationServer::new(users).max_decoding_message_size(REQUEST_BYTES_MAX),
        }
    }
}

impl NamedService for ModerationService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for ModerationService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Err(failure) = admit(&self.gateway, &mut request, Caller::may_moderate) {
            return Box::pin(ready(Ok(failure.into_status().into_http())));
        }
        let method = Method::at(request.uri().path()).map(Method::name);
        let metrics = self.gateway.metrics.clone();
        let timeout = timeout(request.headers());
        let (audit, mut inner) = (self.gateway.audit(), self.inner.clone());
        let call = audit.record(request, move |request| inner.call(request));
        Box::pin(counted(metrics, (method, timeout), call))
    }
}

macro_rules! dispatch {
    (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {
        #[tonic::async_trait]
        impl Moderation for Users {
            $(async fn $name(
                &self,
                request: tonic::Request<$request>,
            ) -> Result<tonic::Response<$response>, Status> {
                let (call, request) = self.begin(request)?;
                Ok(tonic::Response::new(Call::$name(&call, request).await?))
            })*
        }
    };
}
carillon_proto::moderation_methods!(dispatch);
