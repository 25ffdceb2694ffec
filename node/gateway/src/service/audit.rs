//! Puts the audit log around a gRPC call: the record comes before the call, its result after it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_auth::caller::{Access, Caller};
use carillon_base::error::{self, Failure};
use carillon_base::security::denied;
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use carillon_proto::errors::code_name;
use carillon_proto::methods::Method;
use carillon_proto::v1::{self, chat_server};
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::admission::bound_keys::{BackendRequest, check_backend_call};
use crate::audit::{Audit, Class, OK, Origin, RecordedCall, Subject, named_user};
use crate::intake::request_size::{count_fields, read_body};
use crate::unary::parse_timeout;

/// The header with the caller's timeout.
const TIMEOUT: &str = "grpc-timeout";
/// gRPC allows 8 digits.
const TIMEOUT_MS_MAX: u128 = 99_999_999;

impl Audit {
    /// Records an authorized request, and passes it to `call` unless its record is missing. The
    /// request has its [`Caller`] as an extension.
    pub fn record<F>(
        self: &Arc<Self>,
        request: Request<Body>,
        call: impl FnOnce(Request<Body>) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>>
    where
        F: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
    {
        let Some(method) = Method::at(request.uri().path()) else {
            return Box::pin(call(request));
        };
        let audit = self.clone();
        Box::pin(async move {
            let (request, recorded) = match begin(&audit, method, request).await {
                Ok(begun) => begun,
                Err(status) => return Ok(status.into_http()),
            };
            let Ok(response) = call(request).await;
            Ok(match recorded {
                Some(recorded) => end(recorded, method, response),
                None => response,
            })
        })
    }
}

/// Reads the request, records it if it needs a record, and returns it for the service.
async fn begin(
    audit: &Audit,
    method: &'static Method,
    request: Request<Body>,
) -> Result<(Request<Body>, Option<RecordedCall>), Status> {
    let (mut parts, body) = request.into_parts();
    let body = read_body(body).await?;
    let mut recorded = None;
    if let Some(subject) = subject(method, &parts, &body)? {
        let caller = parts.extensions.get::<Caller>();
        let caller = caller.ok_or_else(|| Failure::internal("the call was not authenticated"))?;
        let origin = Origin::of(Some(caller), &parts.headers, &parts.extensions);
        // A denial counts against the limit of denials, so it must not get the record of a call.
        let encoded = body.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
        if !is_chat(method)
            && let Err(failure) =
                check_backend_call(caller, BackendRequest::Encoded(method, encoded))
                    .and_then(|()| check_chat_scope(caller, method, encoded))
        {
            audit.deny_targets(caller, &origin, method, subject.targets, &failure);
            return Err(failure.into_status());
        }
        let timeout = parts.headers.get(TIMEOUT);
        let timeout = timeout.and_then(|timeout| parse_timeout(timeout.to_str().ok()?));
        // A part of the caller's timeout is left for the error. A repair runs without its record,
        // so it keeps most of the timeout.
        let wait = timeout.map_or(audit.call_timeout, |timeout| {
            if Class::of(method) == Class::Repair {
                timeout / 4
            } else {
                timeout - timeout / 10
            }
        });
        let began = Instant::now();
        let deadline = began + wait.min(audit.call_timeout);
        let begun = audit.begin(caller, &origin, method, subject, deadline);
        recorded = Some(begun.await?);
        if let Some(timeout) = timeout {
            shorten_timeout(&mut parts, timeout, began.elapsed());
        }
    }
    let request = Request::from_parts(parts, Body::new(Full::new(body)));
    Ok((request, recorded))
}

/// Checks the access to chats that some calls of `Backend` need beside the scope of the service.
fn check_chat_scope(caller: &Caller, method: &Method, encoded: &[u8]) -> Result<(), Failure> {
    let allowed = match method.name() {
        "ListDeadLetters" | "SearchGroups" | "SearchMessages" => caller.may_read_messages(),
        "ExplainDelivery" | "InspectConversation" => caller.may_read_messages(),
        // Such a key may write as all users, or as none.
        name if name.starts_with("Import") && caller.bound_key().is_none() => {
            caller.may_chat_as("", None, Access::Write)
        }
        "ImportMessages" => {
            // The service rejects a request that does not decode, and a missing sender.
            let request = <v1::ImportMessagesRequest as prost::Message>::decode(encoded);
            let messages = request.unwrap_or_default().messages;
            let mut messages = messages.iter().filter(|one| !one.sender_id.is_empty());
            messages.try_for_each(|one| caller.may_chat_as(&one.sender_id, None, Access::Write))
        }
        "ImportAnnotations" => {
            let request = <v1::ImportAnnotationsRequest as prost::Message>::decode(encoded);
            let annotations = request.unwrap_or_default().annotations;
            let mut annotations = annotations.iter().filter(|one| !one.user_id.is_empty());
            annotations.try_for_each(|one| caller.may_chat_as(&one.user_id, None, Access::Write))
        }
        _ => Ok(()),
    };
    allowed.map_err(|why| denied(&why))
}

/// Subtracts the wait for the record from a call's timeout, so that the service answers in time.
fn shorten_timeout(parts: &mut Parts, timeout: Duration, waited: Duration) {
    if waited >= Duration::from_millis(1) {
        let left_ms = timeout.saturating_sub(waited).as_millis();
        let left = format!("{}m", left_ms.min(TIMEOUT_MS_MAX));
        if let Ok(left) = HeaderValue::from_str(&left) {
            parts.headers.insert(TIMEOUT, left);
        }
    }
}

fn is_chat(method: &Method) -> bool {
    method.descriptor().parent_service().full_name() == chat_server::SERVICE_NAME
}

/// What a request is about. `None` for a call of `Chat` without a user: it is rejected, or is
/// `GetServerInfo`.
fn subject(method: &Method, parts: &Parts, body: &[u8]) -> Result<Option<Subject>, Failure> {
    let encoded = body.get(GRPC_PREFIX_BYTES..).unwrap_or_default();
    if !is_chat(method) {
        return Ok(Some(match Class::of(method) {
            Class::Status => Subject::default(),
            Class::Strict | Class::Frequent | Class::Repair => Subject::of(method, encoded),
        }));
    }
    let Some(user) = named_user(&parts.headers) else {
        return Ok(None);
    };
    if !method.is_read() {
        return Ok(Some(Subject::as_user(user)));
    }
    count_fields(&method.descriptor().input(), encoded)?;
    Ok(Some(Subject::read_as(user, method, encoded)))
}

/// Records the result of a call. A stream has it in its trailers.
fn end(mut recorded: RecordedCall, method: &Method, response: Response<Body>) -> Response<Body> {
    if let Some(status) = response.extensions().get::<Status>() {
        recorded.end(&result(status));
        return response;
    }
    if !method.descriptor().is_server_streaming() {
        recorded.end(OK);
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame: Frame<Bytes>| {
            if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                recorded.end(&result(&status));
            }
            frame
        }))
    })
}

fn result(status: &Status) -> String {
    match error::reason(status) {
        _ if status.code() == Code::Ok => OK.to_owned(),
        reason if reason.is_empty() => code_name(status.code()).to_owned(),
        reason => reason,
    }
}
