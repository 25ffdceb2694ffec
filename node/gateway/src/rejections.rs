//! Turns the errors that callers get into entries of [`recent_errors`].
//!
//! Invariant: an entry names only a user whom its caller may act as, so no caller can displace the
//! entries of others. Of a request it takes only valid ids.
//!
//! These entries are in the node's memory, and developers list them with `ListRecentErrors` to
//! learn why a user's calls fail. Each function here serves one point at which a call can fail.

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::recent_errors::{self, RecentError};
use carillon_auth::caller::Caller;
use carillon_core::{ClientMessageId, ConversationId, UserId};
use carillon_proto::methods::Method;
use carillon_proto::policy::Quota;
use carillon_proto::v1::{RequestError, recent_error::Kind};
use http::Request;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Code;

use crate::audit::named_user;
use crate::direct_alias;

/// The size of the start of a request that is kept for its ids, in bytes. They are its first fields.
const HEAD_BYTES_MAX: usize = 512;

/// What a rejected request was about. Any part may be empty or invalid.
#[derive(Clone, Default)]
pub(crate) struct RequestIds {
    pub conversation: Bytes,
    pub client_message: Bytes,
}

impl RequestIds {
    /// Copies the start of a request, so that a waiting call does not hold all of it.
    pub fn head(message: &[u8]) -> Vec<u8> {
        message[..message.len().min(HEAD_BYTES_MAX)].to_vec()
    }

    /// Finds the ids in the result of [`Self::head`].
    pub fn of(method: &Method, head: &[u8]) -> Self {
        let field = |name: &str| {
            let tag = method
                .descriptor()
                .input()
                .get_field_by_name(name)?
                .number();
            find_field(head, tag).map(Bytes::copy_from_slice)
        };
        Self {
            conversation: field("conversation_id").unwrap_or_default(),
            client_message: field("client_message_id").unwrap_or_default(),
        }
    }
}

/// The bytes of a top-level field. `None` if it is missing, or the start of the request ends within
/// it.
fn find_field(mut encoded: &[u8], wanted: u32) -> Option<&[u8]> {
    loop {
        let (tag, wire_type) = decode_key(&mut encoded).ok()?;
        if tag == wanted && wire_type == WireType::LengthDelimited {
            let length = decode_varint(&mut encoded).ok()?;
            return encoded.get(..usize::try_from(length).ok()?);
        }
        skip_field(wire_type, tag, &mut encoded, DecodeContext::default()).ok()?;
    }
}

/// The entry for a failure, without ids.
pub(crate) fn entry(kind: Kind, operation: &str, failure: &Failure) -> RecentError {
    recent_errors::rejection(kind, operation, failure.reason, failure.value("limit"))
}

/// Records an entry with its user and the valid ones of its ids.
pub(crate) fn record(mut entry: RecentError, user: Option<&UserId>, ids: &RequestIds) {
    if let Some(user) = user {
        user.as_str().clone_into(&mut entry.user_id);
    }

    // `@bob` is short for the user's direct conversation with bob. The entry has the full id, by
    // which it is searched.
    let conversation = user
        .and_then(|user| direct_alias::named(user, &ids.conversation))
        .or_else(|| ConversationId::parse(ids.conversation.clone()).ok());
    if let Some(conversation) = conversation {
        conversation.as_str().clone_into(&mut entry.conversation_id);
    }
    if let Ok(id) = ClientMessageId::parse(ids.client_message.clone()) {
        id.as_str().clone_into(&mut entry.client_message_id);
    }
    recent_errors::record(entry);
}

/// Records a call that has run and failed.
pub(crate) fn record_failed_call(
    method: &Method,
    error: &RequestError,
    user: Option<&UserId>,
    ids: &RequestIds,
) {
    // An error without one of the known reasons, such as one of the transport, gets no entry.
    let Some(reason) = Reason::parse(Code::from_i32(error.code), &error.reason) else {
        return;
    };
    let kind = match method.quota() {
        _ if reason.code() == Code::Unauthenticated => Kind::Credential,
        Quota::Sends => Kind::Send,
        Quota::Calls | Quota::None => Kind::Call,
    };
    let limit = error.metadata.get("limit").map(String::as_str);
    let entry = recent_errors::rejection(kind, method.name(), reason, limit);
    record(entry, user, ids);
}

/// Records a call or a stream that is rejected before its request is read. It skips invalid
/// credentials, for which `admission::guard` has called [`record_credential`].
pub(crate) fn record_unadmitted<B>(
    caller: Option<&Caller>,
    request: &Request<B>,
    failure: &Failure,
) {
    let Some(method) = Method::at(request.uri().path()) else {
        return;
    };
    let user = match caller {
        Some(Caller::User(token)) => UserId::copied(&token.user_id).ok(),
        // Other callers name their user in a header. After `NotAllowed` they may not act as that
        // user.
        Some(_) if failure.reason != Reason::NotAllowed => named_user(request.headers()),
        // Without a caller, the credential was invalid, unless an overload came before its check.
        None if failure.reason != Reason::Overloaded => return,
        _ => None,
    };
    let kind = match method.quota() {
        // A stream is not charged as a call or a send; its frames are.
        Quota::None => Kind::Stream,
        Quota::Sends => Kind::Send,
        Quota::Calls => Kind::Call,
    };
    let entry = entry(kind, method.name(), failure);
    record(entry, user.as_ref(), &RequestIds::default());
}

/// Records a credential that identifies no caller. Unlike other entries, it has the failure's
/// message. That is safe, because these messages never quote the credential.
pub(crate) fn record_credential(method: &Method, failure: &Failure) {
    recent_errors::record(RecentError {
        message: failure.message.clone(),
        ..entry(Kind::Credential, method.name(), failure)
    });
}
