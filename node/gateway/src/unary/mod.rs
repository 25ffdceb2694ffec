//! The unary calls of `carillon.v1.Chat`: their caller, their deadline, and access to the shards.
//! The files below implement the calls, by subject. A read of one shard needs no code here: see
//! [`carillon_routing::query`].
//!
//! A call checks its whole request before it sends queries or commands.
//!
//! [`answer`] runs the steps that all calls share. Macros at the end of this file map each method
//! name to the method of [`Call`] with that name in snake case. The *intake* validates, filters and
//! reviews what users write.

mod annotations;
mod changes;
mod contacts;
mod conversation_list;
pub(crate) mod conversations;
mod devices;
mod feed;
mod followers;
pub(crate) mod groups;
mod invitations;
mod join_requests;
mod large_groups;
mod media;
mod members;
mod messages;
mod name_index;
pub(crate) mod page_token;
mod partials;
mod profiles;
mod push;
mod reports;
mod reposts;
mod rewind;
mod schedule;
mod search;
mod search_names;
mod settings;
mod state;
mod support;
mod sync;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::convert::conversation_kind;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{CALL_TIMEOUT_MAX, announced};
use carillon_api::rpc::{self, Answer};
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_core::command::RoutedCommand;
use carillon_proto::methods::Method;
use carillon_proto::requests::ClientRequest;
use carillon_proto::{USER_METADATA_KEY, v1};
use carillon_routing::query::{CheckedRead, ClientRead, TypedQuery};
use carillon_routing::resolve::Resolver;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use prost::{Message, Name};
use tokio::time::Instant;

use crate::Gateway;
use crate::accounts::active_users::Activity;
use crate::admission::{bound_keys, work};
use crate::direct_alias;
use crate::intake::filter_reports::Flagged;
use crate::intake::{Accepted, Actor, Draft, Purpose};
use crate::{error_advice, tenants};

/// The part of the caller's deadline that is reserved for the answer. It lets the call end with its
/// own error instead of the transport's. It is longer than the router needs to notice a deadline.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(50);
/// For short deadlines, the reserved part is the timeout divided by this.
const DEADLINE_MARGIN_PART: u32 = 10;
/// Maximum number of digits in a `grpc-timeout`.
const TIMEOUT_DIGITS_MAX: usize = 8;

/// One call, with its caller and deadline.
struct Call {
    gateway: Arc<Gateway>,
    user: UserId,
    /// The authenticated caller.
    caller: Caller,
    deadline: Instant,
    /// Whether the caller set the deadline. Then it cannot be extended.
    deadline_is_callers: bool,
}

/// Answers an admitted call of `Chat` with the method of [`Call`] that has its name.
///
/// `caller` is the credential. `user` is the user for whom it acts; its error counts only if the
/// method needs a user.
pub(super) async fn answer(
    gateway: Arc<Gateway>,
    method: &'static Method,
    caller: Caller,
    user: Result<UserId, Failure>,
    timeout: Option<Duration>,
    encoded: Bytes,
) -> Result<Answer, Failure> {
    let size_bytes = encoded.len();
    let mut request = decode(method, encoded.clone())?;
    // The only call that needs no user.
    if method.name() == "GetServerInfo" {
        return Ok(Answer::message(&server_info(&gateway)));
    }

    let call = Call {
        user: user?,
        caller,
        deadline: deadline(timeout, gateway.limits.op_timeout),
        deadline_is_callers: timeout.is_some(),
        gateway,
    };
    tenants::check_chat_call(call.gateway.limits.tenancy, &call.user, method, &encoded)?;
    // A call that waits must not hold its request twice.
    drop(encoded);
    // Replace `@bob` with the id of the direct conversation. This comes first, because a bound API
    // key, which may use only listed conversations, is checked against the full id.
    if let Some(id) = request.conversation_id_mut() {
        direct_alias::resolve(&call.user, id);
    }
    let conversation = request.conversation_id_mut().map(|id| id.as_str());
    bound_keys::check_chat_call(&call.caller, method, conversation)?;

    // The call registers before it checks the account. So a later ban ends the call, and the check
    // finds an earlier one.
    let activity = call.begin_activity();
    let answer = async move {
        call.check_account().await?;
        // A user has a daily budget of stored bytes. The call pays before the review, so a user
        // without budget causes no request to the webhook.
        let intake = &call.gateway.intake;
        intake
            .pay_storage_of_call(call.actor(), method, size_bytes)
            .await?;
        let flagged = call.screen(method, &mut request).await?;

        // The call consumes the request. Keep the id to add advice to an error in posts or threads.
        let id = request.conversation_id_mut().cloned().unwrap_or_default();
        let answer = request.run(call).await;
        let answer =
            answer.map_err(|why| error_advice::reworded(why, method.name(), id.as_bytes()))?;
        // A filter wants the text reported to the moderators. There is no message, so no `seq`.
        if let Some(flagged) = flagged {
            flagged.report(None);
        }
        Ok(answer)
    };

    match activity {
        Some(mut activity) => activity.run(answer).await,
        None => answer.await,
    }
}

fn server_info(gateway: &Gateway) -> v1::GetServerInfoResponse {
    let providers = gateway.providers.as_ref();
    let key = providers.map(|providers| providers.web_push_public_key());
    let rules = &gateway.limits.consent;
    let kinds = rules.reserved_kinds.iter();
    v1::GetServerInfoResponse {
        version: crate::features::version(),
        features: gateway.features(),
        limits: Some(announced()),
        reserved_attributes: rules.reserved_attributes.clone(),
        reserved_calls: rules.reserved_calls.clone(),
        reserved_kinds: kinds
            .map(|kind| i32::from(conversation_kind(*kind)))
            .collect(),
        web_push_public_key: key.unwrap_or_default(),
        server_time_ms: carillon_clock::now().0,
    }
}

/// The deadline of a call. Without a timeout of the caller, it is `usual` from now.
pub(super) fn deadline(requested: Option<Duration>, usual: Duration) -> Instant {
    let timeout = requested.map_or(usual, |requested| requested.min(CALL_TIMEOUT_MAX));
    let margin = (timeout / DEADLINE_MARGIN_PART).min(DEADLINE_MARGIN_MAX);
    Instant::now() + (timeout - margin)
}

impl Call {
    /// Registers the call, so that a ban ends it. Calls of the application backend continue: it may
    /// still act for a banned user.
    fn begin_activity(&self) -> Option<Activity> {
        let active_users = &self.gateway.accounts.cache.active_users;
        let is_of_user = !matches!(self.caller, Caller::Backend(_));
        is_of_user.then(|| active_users.begin(&self.caller, &self.user))
    }

    /// Completes the table of methods. [`answer`] returns the same before it needs a user.
    async fn get_server_info(
        self,
        _: v1::GetServerInfoRequest,
    ) -> Result<v1::GetServerInfoResponse, Failure> {
        Ok(server_info(&self.gateway))
    }

    /// Rejects users who are banned or deleted.
    async fn check_account(&self) -> Result<(), Failure> {
        let gateway = &self.gateway;
        gateway
            .accounts
            .check_account(&self.caller, &self.user, self.deadline)
            .await
    }

    /// Passes a draft through all steps of the intake.
    async fn accept<'a, P: Purpose>(
        &self,
        draft: Draft<'a, P>,
    ) -> Result<Accepted<'a, P>, Failure> {
        let intake = &self.gateway.intake;
        intake.review(intake.check(draft)?).await
    }

    /// Filters and reviews the text that other users see, such as a name. A request with a content
    /// passes [`Self::accept`] instead. Replaces the request, because a filter may mask words.
    /// Returns what to report if the call succeeds.
    async fn screen(
        &self,
        method: &Method,
        request: &mut Box<dyn ChatRequest>,
    ) -> Result<Option<Arc<Flagged>>, Failure> {
        let input = method.descriptor().input();
        let intake = &self.gateway.intake;
        let Some(kind) = intake.screened_kind(&self.caller, input.name()) else {
            return Ok(None);
        };
        let encoded = request.encoded().into();
        // Boxed: otherwise each call would hold the memory of a review.
        let screened = intake.screen(self.actor(), (input.name(), kind), encoded, self.deadline);
        let (masked, flagged) = Box::pin(screened).await?;
        *request = decode(method, masked)?;
        Ok(flagged)
    }

    /// Executes a command. A rejection becomes an error.
    async fn execute<C: RoutedCommand>(&self, command: &C) -> Result<C::Reply, Failure> {
        self.gateway.execute(command, self.deadline).await
    }

    /// Queries a shard. A rejection becomes an error.
    fn query<Q: TypedQuery>(&self, query: Q) -> impl Future<Output = Result<Q::Answer, Failure>> {
        self.gateway.query(query, self.deadline)
    }

    /// Passes a client's request to the one shard that answers it.
    async fn read<R>(&self, request: R) -> Result<<ClientRead<R> as TypedQuery>::Answer, Failure>
    where
        ClientRead<R>: CheckedRead,
    {
        let read = ClientRead {
            user: self.user.clone(),
            request,
        };
        read.check()?;
        self.query(read).await
    }

    /// Reads referenced messages for the caller.
    fn resolver(&self) -> Resolver<'_> {
        Resolver {
            router: &self.gateway.router,
            count: work::add_query,
            user: &self.user,
            deadline: self.deadline,
        }
    }

    /// The caller, and the user for whom it acts.
    fn actor(&self) -> Actor<'_> {
        Actor {
            caller: &self.caller,
            user: &self.user,
        }
    }
}

/// The user that the headers of a call name.
pub(super) fn user_of(headers: &HeaderMap) -> Result<UserId, Failure> {
    let user = headers.get(USER_METADATA_KEY).ok_or_else(|| {
        let message = format!("the call names no user; set the header {USER_METADATA_KEY}");
        Failure::new(Reason::UserIdRequired, message)
    })?;
    Ok(UserId::parse(Bytes::copy_from_slice(user.as_bytes()))?)
}

/// Parses a `grpc-timeout`: up to eight digits and a unit.
pub(super) fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > TIMEOUT_DIGITS_MAX || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3_600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

/// Defines the methods of [`Call`] that only pass their request to a shard.
macro_rules! forward {
    ($($name:ident($request:ident) -> $response:ident;)*) => {
        impl Call {
            $(async fn $name(self, request: v1::$request) -> Result<v1::$response, Failure> {
                self.read(request).await
            })*
        }
    };
}

carillon_routing::forwarded_reads!(forward);

/// A decoded request of any method. The checks that all methods share are compiled once, for this
/// trait.
trait ChatRequest: ClientRequest + Send {
    fn encoded(&self) -> Vec<u8>;

    /// Passes the request to its method of [`Call`].
    fn run(self: Box<Self>, call: Call) -> BoxFuture<'static, Result<Answer, Failure>>;
}

/// Implements [`ChatRequest`] and `decode` from the list of methods.
macro_rules! requests {
    (unary { $($method:literal $name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {
        $(impl ChatRequest for $request {
            fn encoded(&self) -> Vec<u8> {
                self.encode_to_vec()
            }

            fn run(self: Box<Self>, call: Call) -> BoxFuture<'static, Result<Answer, Failure>> {
                Box::pin(async move {
                    let response: $response = call.$name(*self).await?;
                    Ok(Answer::message(&response))
                })
            }
        })*

        fn decode(method: &Method, encoded: Bytes) -> Result<Box<dyn ChatRequest>, Failure> {
            match method.name() {
                $($method => decode_boxed::<$request>(encoded),)*
                _ => Err(rpc::unknown_call()),
            }
        }
    };
}

carillon_proto::chat_methods!(requests);

fn decode_boxed<R>(encoded: Bytes) -> Result<Box<dyn ChatRequest>, Failure>
where
    R: ChatRequest + Name + Default + 'static,
{
    Ok(Box::new(rpc::decode::<R>(encoded)?))
}

#[cfg(test)]
mod tests;
