//! Puts the audit log around a call: the record comes before the call, its result after it.
//! Messages leave `Backend`, `Moderation` and `Search` only after their conversations have a record.
//!
//! The audit log shows what API keys and operators have done, and to whom. The dispatcher calls
//! [`begin`] and [`end`] around the handler. The record is stored first, so that no crash leaves an
//! action without one. A record's *subject* lists its *targets*, the users and conversations of the
//! call. A *bound* API key works only for the users or conversations that it lists.

use std::task::{Poll, ready};

use carillon_api::error::{self, Failure};
use carillon_api::rpc::Answer;
use carillon_auth::caller::{Access, AuthorizationError, Caller};
use carillon_core::moderation::audit::AuditTarget;
use carillon_ports::security::denied;
use carillon_proto::errors::code_name;
use carillon_proto::methods::{BACKEND, CHAT, MODERATION, Method};
use carillon_proto::policy::{AuditClass, Rights};
use carillon_proto::v1;
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use tokio::time::Instant;
use tonic::Status;

use crate::admission::bound_keys::check_backend_call;
use crate::audit::{Audit, OK, Origin, RecordedCall, Subject, named_user};
use crate::intake::request_size::count_fields;
use crate::service::Call;

/// A recorded call, with what the records of its response need.
pub(super) struct Begun {
    recorded: RecordedCall,
    method: &'static Method,
    caller: Caller,
    origin: Origin,
    /// The targets that the request has named, which the first record has already.
    named: Vec<AuditTarget>,
    /// The caller's deadline, less the time for an error.
    deadline: Option<Instant>,
}

impl Begun {
    /// Records the conversations of a response that its request has not named, as in a search.
    async fn record_shown(&self, audit: &Audit, response: &[u8]) -> Result<(), Failure> {
        // A bot reads its inbox all day. Such reads have the record of their user.
        if !self.method.is_of(BACKEND)
            && !self.method.is_of(MODERATION)
            && self.method.name() != "Search"
        {
            return Ok(());
        }
        let shown = Subject::of_response(self.method, response, &self.named)
            .map_err(|error| Failure::internal(format!("cannot audit the response: {error}")))?;
        if !shown.targets.is_empty() {
            // This is a further record. The handler has succeeded already, so it ends at once.
            let latest = Instant::now() + audit.call_timeout;
            let deadline = self.deadline.unwrap_or(latest).min(latest);
            audit
                .begin(&self.caller, &self.origin, self.method, shown, deadline)
                .await?
                .end(OK);
        }
        Ok(())
    }
}

/// Records an authorized call, if it needs a record. Subtracts the wait from its timeout, so that
/// the handler answers in time.
///
/// # Errors
/// When the request exceeds the rights of an API key, or the call must not run without its record.
pub(super) async fn begin(
    audit: &Audit,
    call: &mut Call,
    encoded: &[u8],
) -> Result<Option<Box<Begun>>, Failure> {
    let Call {
        method,
        ref caller,
        ref head,
        timeout,
        ..
    } = *call;
    let Some(subject) = subject(method, head.headers(), encoded)? else {
        return Ok(None);
    };
    let origin = Origin::of(Some(caller), head.headers(), head.extensions());

    // The rights that depend on the request are checked here, before the record. Denials have their
    // own records with their own limit, so a denied call must not get the record of a call.
    if !method.is_of(CHAT)
        && let Err(failure) = check_backend_call(caller, method, encoded)
            .and_then(|()| check_chat_scope(caller, method, encoded))
    {
        audit.deny_targets(caller, &origin, method, subject.targets, &failure);
        return Err(failure);
    }

    // A tenth of the caller's timeout is left for the error. A call of the class `Repair` must work
    // without a quorum, so it runs even if its record cannot be stored. It waits only a quarter of
    // the timeout, and keeps the rest.
    let wait = timeout.map_or(audit.call_timeout, |timeout| {
        if method.policy().audit == AuditClass::Repair {
            timeout / 4
        } else {
            timeout - timeout / 10
        }
    });
    let began = Instant::now();
    let deadline = began + wait.min(audit.call_timeout);
    let named = subject.targets.clone();
    let recorded = audit
        .begin(caller, &origin, method, subject, deadline)
        .await?;

    call.timeout = timeout.map(|timeout| timeout.saturating_sub(began.elapsed()));
    Ok(Some(Box::new(Begun {
        recorded,
        method,
        caller: caller.clone(),
        origin,
        named,
        deadline: timeout.and_then(|timeout| began.checked_add(timeout - timeout / 10)),
    })))
}

/// Checks the access to chats that some calls of `Backend` need beside the scope of the service.
fn check_chat_scope(caller: &Caller, method: &Method, encoded: &[u8]) -> Result<(), Failure> {
    let allowed = match method.policy().rights {
        Rights::OfService | Rights::Viewer => Ok(()),
        Rights::ReadChats => caller.may_read_messages(),
        Rights::WriteChats => may_write_chats(caller, method, encoded),
    };
    allowed.map_err(|why| denied(&why))
}

/// Checks that a caller may write as each user of a request.
fn may_write_chats(
    caller: &Caller,
    method: &Method,
    encoded: &[u8],
) -> Result<(), AuthorizationError> {
    let is_bound = caller.bound_key().is_some();
    match method.name() {
        "ImportMessages" if is_bound => {
            // The service rejects a request that does not decode, and a missing sender.
            let request = <v1::ImportMessagesRequest as prost::Message>::decode(encoded);
            let messages = request.unwrap_or_default().messages;
            let mut messages = messages.iter().filter(|one| !one.sender_id.is_empty());
            messages.try_for_each(|one| caller.may_chat_as(&one.sender_id, None, Access::Write))
        }
        "ImportAnnotations" if is_bound => {
            let request = <v1::ImportAnnotationsRequest as prost::Message>::decode(encoded);
            let annotations = request.unwrap_or_default().annotations;
            let mut annotations = annotations.iter().filter(|one| !one.user_id.is_empty());
            annotations.try_for_each(|one| caller.may_chat_as(&one.user_id, None, Access::Write))
        }
        // Only a caller that may write as all users may write as the empty one.
        _ => caller.may_chat_as("", None, Access::Write),
    }
}

/// What a request is about. `None` for a call of `Chat` without a user: it is rejected, or is
/// `GetServerInfo`.
fn subject(
    method: &Method,
    headers: &HeaderMap,
    encoded: &[u8],
) -> Result<Option<Subject>, Failure> {
    if !method.is_of(CHAT) {
        return Ok(Some(match method.policy().audit {
            // A call that only reads the cluster's status has no targets.
            AuditClass::Status => Subject::default(),
            AuditClass::Strict | AuditClass::Frequent | AuditClass::Repair => {
                Subject::of(method, encoded)
            }
        }));
    }
    let Some(user) = named_user(headers) else {
        return Ok(None);
    };
    // Only reads, and changes that may give other users access, name more than their user. A send
    // would otherwise wait for a record of each conversation.
    if !Subject::has_details(method) {
        return Ok(Some(Subject::as_user(user)));
    }

    // The details need the decoded request. The dispatcher limits its fields only later, so this
    // does it first.
    count_fields(&method.descriptor().input(), encoded)?;
    Ok(Some(Subject::with_details(user, method, encoded)))
}

/// Records the result of a call. A stream has it at its end. If the conversations of a response
/// cannot be recorded, the caller gets that error instead of the response.
/// A call or a stream that is dropped earlier gets the result `CANCELLED` from [`RecordedCall`].
pub(super) async fn end(
    audit: &Audit,
    begun: Box<Begun>,
    mut answer: Result<Answer, Status>,
) -> Result<Answer, Status> {
    if let Ok(Answer::Message(response)) = &mut answer
        && let Err(failure) = begun.record_shown(audit, response).await
    {
        answer = Err(failure.into());
    }
    let mut recorded = begun.recorded;
    match answer {
        Ok(Answer::Message(_)) => recorded.end(OK),
        Err(ref status) => recorded.end(&result(status)),
        Ok(Answer::Stream(mut responses)) => {
            let responses = stream::poll_fn(move |cx| {
                let next = ready!(responses.poll_next_unpin(cx));
                match &next {
                    Some(Ok(_)) => {}
                    Some(Err(status)) => recorded.end(&result(status)),
                    None => recorded.end(OK),
                }
                Poll::Ready(next)
            });
            return Ok(Answer::Stream(responses.boxed()));
        }
    }
    answer
}

/// The result of a failed call for its record: the reason, or else the name of the gRPC code.
fn result(status: &Status) -> String {
    match error::reason(status) {
        reason if reason.is_empty() => code_name(status.code()).to_owned(),
        reason => reason,
    }
}
