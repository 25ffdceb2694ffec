//! Access control and audit log of `carillon.admin.v1`.
//!
//! Has no state.

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use carillon_auth::caller::{Access, Caller};
use carillon_base::error::Failure;
use carillon_base::security::{Security, access, denied};
use carillon_gateway::{Audit, ErrorDetailsService};
use carillon_proto::admin::admin_server::{AdminServer, SERVICE_NAME};
use carillon_proto::methods::Method;
use http::{Request, Response};
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use crate::AdminService;

/// How an admin call reaches the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminTransport {
    /// Over the network. The caller needs a certificate, except in development mode.
    Connection,
    /// Over the socket in the data directory.
    Socket,
}

/// The admin service with access control. Writes each call to the audit log.
#[derive(Clone)]
pub struct GuardedAdmin {
    inner: ErrorDetailsService<AdminServer<AdminService>>,
    security: Arc<Security>,
    audit: Arc<Audit>,
    transport: AdminTransport,
}

impl GuardedAdmin {
    /// Adds access control and the audit log to the admin service.
    pub fn new(
        inner: ErrorDetailsService<AdminServer<AdminService>>,
        security: Arc<Security>,
        audit: Arc<Audit>,
        transport: AdminTransport,
    ) -> Self {
        Self {
            inner,
            security,
            audit,
            transport,
        }
    }

    /// Authenticates and authorizes the caller. The guard of the port has recorded a rejected
    /// credential.
    fn admit(&self, request: &Request<Body>) -> Result<Caller, Failure> {
        let caller = self.caller(request)?;
        let access = match Method::at(request.uri().path()) {
            // The link has only the rights of its caller.
            Some(method) if method.name() == "CreateConsoleLink" => Access::Read,
            method => access(method),
        };
        if let Err(why) = caller.may_administer(access) {
            let failure = denied(&why);
            self.audit.record_denial(&caller, request, &failure);
            return Err(failure);
        }
        Ok(caller)
    }

    fn caller(&self, request: &Request<Body>) -> Result<Caller, Failure> {
        match self.transport {
            AdminTransport::Socket => Ok(Caller::Local),
            AdminTransport::Connection => carillon_gateway::guard::caller(&self.security, request),
        }
    }
}

impl NamedService for GuardedAdmin {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for GuardedAdmin {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.admit(&request) {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                let mut inner = self.inner.clone();
                self.audit
                    .record(request, move |request| inner.call(request))
            }
            Err(failure) => Box::pin(ready(Ok(failure.into_status().into_http()))),
        }
    }
}
