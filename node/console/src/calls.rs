//! Passes the console's calls to the API, and opens the stream of a support agent.
//!
//! The policy of each method says which roles may call it, and how much **content**, what users
//! wrote, the response may keep. This module checks the role before the call, and removes the other
//! content after it. `Shown` keeps all content, and `WithReason` does so if the person gives a
//! reason for the audit log. `OfSupport` keeps that of support conversations, and `Hidden` keeps
//! none.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use carillon_api::error::{Failure, Reason};
use carillon_auth::console::{ConsoleRole, ConsoleSession};
use carillon_gateway::web::console::{FrameFilter, error_response, read_json};
use carillon_ports::listen::ConnectionInfo;
use carillon_proto::audit::{REASON_METADATA_KEY, decode_reason};
use carillon_proto::methods::Method;
use carillon_proto::policy::Content;
use carillon_proto::{USER_METADATA_KEY, json};
use http::{HeaderMap, HeaderValue};
use prost::Message as _;
use prost_reflect::{DynamicMessage, Value};
use tonic::Status;

use crate::redaction::{hide_chat_ids, hide_content, is_about};
use crate::{Console, JSON, failed, permissions};

/// Maximum size of the field `reason`, in bytes. The audit log keeps more of the header.
const REASON_FIELD_BYTES_MAX: usize = 256;

fn method_at(path: &str) -> Result<&'static Method, Failure> {
    Method::at(path).ok_or_else(|| {
        let message = format!("{path} is not a call of the API");
        Failure::new(Reason::NotSupported, message)
    })
}

/// Answers a unary call.
pub(crate) async fn answer(State(console): State<Arc<Console>>, request: Request) -> Response {
    match try_answer(&console, request).await {
        Ok(body) => ([JSON], body).into_response(),
        Err(status) => error_response(&status),
    }
}

async fn try_answer(console: &Console, request: Request) -> Result<Vec<u8>, Status> {
    let (caller, session) = console.identify(&request)?;
    let (mut parts, body) = request.into_parts();
    let method = method_at(parts.uri.path())?;
    // The body is parsed before the role is checked, so that the record of a denial has its target.
    let mut request = parse(method, read_json(&parts, body).await?)?;

    let allowed = permissions::authorize(&session, method).and_then(|content| {
        if content == Content::WithReason {
            require_reason(&parts.headers, &mut request)?;
        }
        Ok(content)
    });
    let services = &console.services;
    let content = allowed.inspect_err(|failure| {
        services.record_denial(&caller, (method, &parts), Some(&request), failure);
    })?;

    // An agent acts as their own user, unless the request names one.
    if content == Content::OfSupport
        && !session.user_id.is_empty()
        && let Ok(user) = HeaderValue::from_str(&session.user_id)
    {
        parts.headers.entry(USER_METADATA_KEY).or_insert(user);
    }
    // The moderator of a decision is always the person who is signed in. Only some requests have this field.
    let _ = request.try_set_field_by_name("moderator", Value::String(session.name.clone()));

    // Reads share one recent observation of the cluster. Changes need a new one.
    let admin = if method.is_read() {
        console.admin.reads.clone()
    } else {
        console.admin.changes.clone()
    };
    let mut response = services.call(admin, (method, &parts), &request).await?;

    redact(&session, (method, content), &request, &mut response);
    // The page may load files only from the console's own origin, not from the object store.
    if matches!(method.name(), "GetMediaUrls" | "ReadMedia") {
        let user = parts.headers.get(USER_METADATA_KEY);
        let user = user.and_then(|user| user.to_str().ok()).unwrap_or_default();
        // `agent` is the user as whom the call has run. It is set only for support content.
        let agent = (content == Content::OfSupport).then_some(user);
        console.replace_urls(&session, agent, &parts.headers, &request, &mut response);
    }
    json::write(&response).map_err(|error| {
        Failure::internal(format!("cannot encode the response as JSON: {error}")).into_status()
    })
}

fn parse(method: &Method, body: serde_json::Value) -> Result<DynamicMessage, Failure> {
    let kind = method.descriptor().input();
    DynamicMessage::deserialize(kind.clone(), body).map_err(|error| {
        let message = format!("the JSON is not a valid {}: {error}", kind.name());
        Failure::new(Reason::InvalidRequest, message)
    })
}

/// Checks that a call has a reason: in its header, or else in its field `reason`. The header also
/// fills that field.
fn require_reason(headers: &HeaderMap, request: &mut DynamicMessage) -> Result<(), Failure> {
    let header = headers.get(REASON_METADATA_KEY).map(HeaderValue::as_bytes);
    let header = decode_reason(header.unwrap_or_default());
    let field = request.get_field_by_name("reason");
    let field = field.as_deref().and_then(Value::as_str).unwrap_or_default();
    let reason = if header.is_empty() {
        field
    } else {
        header.as_str()
    };
    // The record must not look empty, also after it is cut.
    let short = reason[..reason.floor_char_boundary(REASON_FIELD_BYTES_MAX)].to_owned();
    if short.contains(char::is_alphanumeric) {
        if !header.is_empty() {
            // Only some requests have this field.
            let _ = request.try_set_field_by_name("reason", Value::String(short));
        }
        return Ok(());
    }
    let message = "reading content needs a reason in words; put it into the header carillon-reason";
    Err(Failure::new(Reason::ReasonRequired, message))
}

/// Removes from a response what the method's policy and the person's roles do not allow.
fn redact(
    session: &ConsoleSession,
    (method, content): (&Method, Content),
    request: &DynamicMessage,
    response: &mut DynamicMessage,
) {
    // `is_open` means readable: a support conversation whose customer is not this person. Its shard
    // checks that the agent is in the team.
    let is_open = |id: &str| session.may_answer(id);
    match content {
        Content::Shown | Content::WithReason => {}
        // The request names one such conversation, so the whole response belongs to it.
        Content::OfSupport if is_about(request, &is_open) => {}
        Content::OfSupport => hide_content(response, &is_open),
        // The admin API has no content. But only admins may see ids of users and conversations.
        Content::Hidden if method.service() == "Admin" => {
            if !session.has_any(&[ConsoleRole::Admin]) {
                hide_chat_ids(response);
            }
        }
        Content::Hidden => hide_content(response, &|_| false),
    }
}

/// Opens the stream of an agent.
pub(crate) async fn connect(
    State(console): State<Arc<Console>>,
    Extension(connection): Extension<ConnectionInfo>,
    request: Request,
) -> Response {
    open(&console, connection, request).unwrap_or_else(failed)
}

fn open(
    console: &Console,
    connection: ConnectionInfo,
    request: Request,
) -> Result<Response, Failure> {
    let (caller, session) = console.identify(&request)?;
    let (method, services) = (method_at(request.uri().path())?, &console.services);
    if let Err(failure) = permissions::authorize(&session, method) {
        let (parts, _) = request.into_parts();
        services.record_denial(&caller, (method, &parts), None, &failure);
        return Err(failure);
    }
    // The stream delivers the agent's inbox, which also has their private conversations. These
    // entries lose only their content, because the client would take a missing entry for a gap.
    let filter: FrameFilter = Box::new(move |frame: &[u8]| {
        let Ok(mut frame) = DynamicMessage::decode(method.descriptor().output(), frame) else {
            // A frame that cannot be redacted becomes an empty one, so that nothing leaks.
            return Vec::new();
        };
        hide_content(&mut frame, &|id| session.may_answer(id));
        frame.encode_to_vec()
    });
    Ok(services.connect(connection, request, caller, filter))
}
