//! The unary calls of `carillon.v1.Chat`: their caller, their deadline, and access to the shards.
//! The files below implement the calls, by subject. A read of one shard needs no code here: see
//! [`carillon_routing::query`].
//!
//! A call checks its whole request before it sends queries or commands.

mod annotations;
mod changes;
mod contacts;
mod conversation_list;
mod conversations;
mod devices;
mod feed;
mod followers;
pub(crate) mod groups;
mod invitations;
mod join_requests;
mod large;
mod media;
mod members;
mod messages;
mod name_index;
pub(crate) mod page_token;
mod profiles;
mod push;
mod reports;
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
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_core::command::RoutedCommand;
use carillon_proto::requests::ClientRequest;
use carillon_proto::v1::chat_server::Chat;
use carillon_proto::{USER_METADATA_KEY, v1};
use prost::{Message, Name};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::Gateway;
use crate::accounts::active_users::Activity;
use crate::admission::{bound_keys, work};
use crate::intake::filter_reports::Flagged;
use crate::intake::{Accepted, Actor, Draft, Purpose, direct};
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::{CALL_TIMEOUT_MAX, announced};
use carillon_routing::query::{CheckedRead, ClientRead, TypedQuery};
use carillon_routing::resolve::Reader;

/// The part of the caller's deadline that is reserved for the answer. It lets the call end with its
/// own error instead of the transport's. It is longer than the router needs to notice a deadline.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(50);
/// For short deadlines, the reserved part is 1/N of the timeout; N is this value.
const DEADLINE_MARGIN_PART: u32 = 10;
/// Maximum number of digits in a `grpc-timeout`.
const TIMEOUT_DIGITS_MAX: usize = 8;

/// Implements the generated `Chat` trait.
pub(super) struct UnaryService {
    gateway: Arc<Gateway>,
}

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

impl UnaryService {
    pub fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway }
    }

    /// Reads the user, the caller and the deadline of a request, and replaces a conversation id of
    /// the form `@bob`.
    fn begin<R: ClientRequest + prost::Name>(
        &self,
        request: Request<R>,
    ) -> Result<(Call, R), Failure> {
        let metadata = request.metadata();
        let user = caller(metadata)?;
        let known = request.extensions().get::<Caller>().cloned();
        let known = known.ok_or_else(|| Failure::internal("the call was not authenticated"))?;
        let (deadline, deadline_is_callers) = deadline(metadata, self.gateway.limits.op_timeout);
        let call = Call {
            gateway: self.gateway.clone(),
            user,
            caller: known,
            deadline,
            deadline_is_callers,
        };
        let mut request = request.into_inner();
        if let Some(id) = request.conversation_id_mut() {
            direct::resolve(&call.user, id);
        }
        bound_keys::check_chat_call(&call.caller, &mut request)?;
        Ok((call, request))
    }
}

/// The deadline of a call, and whether the caller set it. Otherwise it is `usual` from now.
pub(super) fn deadline(metadata: &MetadataMap, usual: Duration) -> (Instant, bool) {
    let requested = metadata
        .get("grpc-timeout")
        .and_then(|value| value.to_str().ok())
        .and_then(parse_timeout);
    let timeout = requested.map_or(usual, |requested| requested.min(CALL_TIMEOUT_MAX));
    let margin = (timeout / DEADLINE_MARGIN_PART).min(DEADLINE_MARGIN_MAX);
    (Instant::now() + (timeout - margin), requested.is_some())
}

impl Call {
    /// Registers the call, so that a ban ends it. Calls of the application backend continue: it may
    /// still act for a banned user.
    fn begin_activity(&self) -> Option<Activity> {
        let active_users = &self.gateway.accounts.cache.active_users;
        let is_of_user = !matches!(self.caller, Caller::Backend(_));
        is_of_user.then(|| active_users.begin(&self.caller, &self.user))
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

    /// Filters and reviews the text that other users see, unless the request has a content. Returns
    /// what to report if the call succeeds.
    async fn screen<R>(&self, request: &mut R) -> Result<Option<Arc<Flagged>>, Failure>
    where
        R: Message + Name + Default,
    {
        let intake = &self.gateway.intake;
        let Some(kind) = intake.screened_kind(&self.caller, R::NAME) else {
            return Ok(None);
        };
        let encoded = request.encode_to_vec().into();
        // Boxed: otherwise each call would hold the memory of a review.
        let screened = intake.screen(self.actor(), (R::NAME, kind), encoded, self.deadline);
        let (masked, flagged) = Box::pin(screened).await?;
        *request = R::decode(masked).map_err(|error| Failure::internal(error.to_string()))?;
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

    /// A reader of messages for the caller.
    fn reader(&self) -> Reader<'_> {
        Reader {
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

fn caller(metadata: &MetadataMap) -> Result<UserId, Failure> {
    let user = metadata.get(USER_METADATA_KEY).ok_or_else(|| {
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

/// Does a part of a call, unless a ban ends the call.
async fn run<T>(
    activity: &mut Option<Activity>,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match activity {
        Some(activity) => activity.run(work).await,
        None => work.await,
    }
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

/// Answers a call with the result of the method of [`Call`] that has the same name.
macro_rules! answer {
    // The only call without a user.
    ($unary:expr, $request:expr, get_server_info) => {{
        let v1::GetServerInfoRequest {} = $request.into_inner();
        let providers = $unary.gateway.providers.as_ref();
        let key = providers.map(|providers| providers.web_push_public_key());
        Ok(Response::new(v1::GetServerInfoResponse {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            features: $unary.gateway.features(),
            limits: Some(announced()),
            web_push_public_key: key.unwrap_or_default(),
        }))
    }};
    ($unary:expr, $request:expr, $method:ident) => {{
        let (call, mut request) = $unary.begin($request)?;
        // A ban after this ends the call, and one before it is found by the check.
        let mut activity = call.begin_activity();
        let answer = async move {
            call.check_account().await?;
            let flagged = call.screen(&mut request).await?;
            let response = call.$method(request).await?;
            if let Some(flagged) = flagged {
                flagged.report(None);
            }
            Ok::<_, Failure>(response)
        };
        Ok(Response::new(run(&mut activity, answer).await?))
    }};
}

/// Implements the service from its list of methods.
macro_rules! service {
    (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming $streams:tt) => {
        #[tonic::async_trait]
        impl Chat for UnaryService {
            type ConnectStream = tokio_stream::Empty<Result<v1::ServerFrame, Status>>;


            $(async fn $name(
                &self,
                request: Request<$request>,
            ) -> Result<Response<$response>, Status> {
                answer!(self, request, $name)
            })*

            /// Unreachable: [`crate::service`] handles this path before the generated server.
            async fn connect(
                &self,
                _request: Request<Streaming<v1::ClientFrame>>,
            ) -> Result<Response<Self::ConnectStream>, Status> {
                let text = "the Connect stream reached the handler of unary calls";
                Err(Failure::internal(text).into())
            }

        }
    };
}

carillon_proto::chat_methods!(service);

#[cfg(test)]
mod tests;
