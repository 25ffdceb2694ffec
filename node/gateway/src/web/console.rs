//! What the console's port shares with the web port: calls, errors and the WebSocket.
//!
//! The *console* is the web interface for operators, moderators and support agents. Its port
//! authenticates them by a session cookie, and then uses [`ConsoleServices`]. The *guard*, the
//! layer in front of the port, marks an authenticated request with `Admitted`.
//!
//! The console changes requests and responses by their descriptors, and also serves the admin API.
//! So its calls use the reflective form of [`carillon_proto::json`].

use std::future::ready;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_core::files::MediaId;
use carillon_core::records::FileRecord;
use carillon_ports::console_links::ConsoleLinks;
use carillon_ports::listen::ConnectionInfo;
use carillon_proto::methods::Method;
use http::request::Parts;
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::Value;
use tokio::time::Instant;
use tonic::Status;

use crate::admission::guard::Admitted;
use crate::audit::{Origin, Subject};
use crate::intake::Actor;
use crate::intake::request_size::count_json_values;
use crate::web::contract::Encoding;
pub use crate::web::errors::response as error_response;
pub use crate::web::stream::FrameFilter;
use crate::web::{Origins, Web, calls, stream};
use crate::{AdminApi, Dispatcher, Gateway};

/// Reads the JSON body of a request. The guard limits its size and time.
///
/// # Errors
/// If the body has another content type, which a form of another site could send, or is not JSON.
pub async fn read_json(parts: &Parts, body: axum::body::Body) -> Result<Value, Status> {
    let invalid = |message: String| Failure::new(Reason::InvalidRequest, message).into_status();
    if calls::encoding_of(&parts.headers) != Some(Encoding::Json) {
        let message = "set the header content-type to application/json";
        return Err(invalid(message.to_owned()));
    }
    let body = calls::read_body(body).await.map_err(calls::unreadable)?;
    // Only a check: it rejects a body with too many values before it is parsed.
    count_json_values(&body)?;
    serde_json::from_slice(&body).map_err(|error| invalid(format!("the body is not JSON: {error}")))
}

impl Gateway {
    /// The links to this node's console.
    pub fn console_links(&self) -> &ConsoleLinks {
        self.admission.security.console_links()
    }
}

/// The gateway's services, for the console. The console must authorize each request first.
pub struct ConsoleServices {
    gateway: Arc<Gateway>,
    web: Web,
}

impl ConsoleServices {
    /// Returns the services of a gateway.
    pub fn new(gateway: Arc<Gateway>) -> Self {
        // The console checks origins itself. So this list is empty, and `false` also excludes pages
        // of this machine.
        let web = Web::new(gateway.clone(), Origins::new(&[], false));
        Self { gateway, web }
    }

    /// Runs a unary call as the caller whom the guard has found. `admin` answers the admin API.
    ///
    /// # Errors
    /// The status of a failed call.
    pub async fn call(
        &self,
        admin: Arc<dyn AdminApi>,
        (method, parts): (&'static Method, &Parts),
        request: &DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        // Otherwise the dispatcher would accept other credentials than the session.
        if parts.extensions.get::<Admitted>().is_none() {
            return Err(Failure::internal("the call was not authenticated").into_status());
        }
        let dispatcher = Dispatcher::new(self.gateway.clone(), Some(admin));
        let request = Box::pin(ready(Ok(request.encode_to_vec().into())));
        let message = calls::dispatch(&dispatcher, method, parts.clone(), request).await?;
        DynamicMessage::decode(method.descriptor().output(), message).map_err(|error| {
            Failure::internal(format!("cannot decode the response: {error}")).into_status()
        })
    }

    /// Opens the stream of a caller as a WebSocket.
    pub fn connect(
        &self,
        connection: ConnectionInfo,
        request: Request,
        caller: Caller,
        filter: FrameFilter,
    ) -> Response {
        let console = Some((caller, filter));
        stream::open(self.web.clone(), connection, request, console)
    }

    /// Records a call that the console has rejected, with the targets that its request names.
    pub fn record_denial(
        &self,
        caller: &Caller,
        (method, parts): (&Method, &Parts),
        request: Option<&DynamicMessage>,
        failure: &Failure,
    ) {
        let origin = Origin::of(Some(caller), &parts.headers, &parts.extensions);
        let encoded = request.map(|request| request.encode_to_vec());
        let targets = Subject::of(method, &encoded.unwrap_or_default()).targets;
        let audit = self.gateway.audit();
        audit.deny_targets(caller, &origin, method, targets, failure);
    }

    /// Returns the MIME type and the bytes of an uploaded file. An `agent` reads as that user; a
    /// moderator has none.
    ///
    /// # Errors
    /// If the file does not exist, or its store is unavailable.
    pub async fn read_file(
        &self,
        caller: &Caller,
        agent: Option<&str>,
        url: &str,
    ) -> Result<(String, axum::body::Body), Failure> {
        let missing = || Failure::new(Reason::MediaNotFound, format!("{url} does not exist"));
        let (media, id) = (self.gateway.intake.media()?, MediaId::parse(url));
        let ids = [id.ok_or_else(missing)?];
        let deadline = Instant::now() + self.gateway.limits.op_timeout;
        let user = agent.map(UserId::copied).transpose()?;
        let actor = user.as_ref().map(|user| Actor { caller, user });

        // A file that the actor may not read has no record here, so it looks like a missing one.
        let records = self.gateway.downloadable(actor, &ids, deadline).await?;
        let record = records.into_iter().flatten().next();
        let info = record.as_ref().and_then(FileRecord::readable);
        let mime_type = info.ok_or_else(missing)?.mime_type.clone();
        Ok((mime_type, media.read(ids[0]).await?.ok_or_else(missing)?))
    }
}
