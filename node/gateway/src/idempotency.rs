//! The header `Idempotency-Key`, with which a change takes effect once although its client repeats it.
//! `carillon_core::retries::idempotency` describes what the shards do with it.
//!
//! The dispatcher calls [`KeyHeaders::of`], then `bind` with the request, and runs the call in the
//! resulting [`Keyed`]. Each command of the call is then a *step*: its shard stores the reply under
//! the key, and returns it to later attempts. A key that is *closed* in a slot (a hash range of
//! ids) lets no later attempt begin a change there. A key has a time so that shards need not keep
//! it without limit.
//!
//! Has no state.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_core::command::CloseIdempotencyKey;
use carillon_core::retries::idempotency::IdempotencyKey;
use carillon_core::tenants::Tenancy;
use carillon_core::version::ClusterVersion;
use carillon_core::{CommandError, ConversationId, RequestId, Slot, TimestampMs, UserId};
use carillon_process::disk;
use carillon_proto::IDEMPOTENCY_KEY_METADATA_KEY;
use carillon_proto::errors::Retry;
use carillon_proto::methods::{Method, takes_idempotency_key};
use carillon_routing::operation::OperationError;
use carillon_routing::router::with_key;
use futures_util::future::try_join_all;
use http::{HeaderMap, HeaderValue};
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic::Code;

use crate::Gateway;
use crate::audit::named_user;
use crate::direct_alias;
use crate::unary::conversations::generated_id;
use crate::unary::deadline;

/// The minimum and the maximum length of the random part of a key, in bytes.
const RANDOM_BYTES: RangeInclusive<usize> = 16..=64;
/// The smallest time in a key, in 2001. A smaller number counts seconds, or begins a UUID.
const TIME_MS_MIN: i64 = 1_000_000_000_000;

/// The headers of a call that has a key.
pub(crate) struct KeyHeaders {
    gateway: Arc<Gateway>,
    key: HeaderValue,
    /// The user that the call's header names. Without one, the key is closed in no slot.
    user: Option<UserId>,
}

impl KeyHeaders {
    /// `None` if the call has no key or takes none. A cluster that may have nodes of release 0.4
    /// ignores the key, as these do.
    pub fn of(gateway: &Arc<Gateway>, method: &Method, headers: &HeaderMap) -> Option<Box<Self>> {
        let key = headers.get(IDEMPOTENCY_KEY_METADATA_KEY)?;
        // A node that does not know the version yet keeps the key. Its router then rejects the steps
        // with an error that allows a retry.
        let version = gateway.router.require(ClusterVersion::V2);
        if matches!(version, Err(OperationError::UpgradeNotFinalized { .. })) {
            return None;
        }
        takes_idempotency_key(method.name()).then(|| {
            Box::new(Self {
                gateway: gateway.clone(),
                key: key.clone(),
                user: named_user(headers),
            })
        })
    }

    /// Binds the key to its caller and its request, so that it is another key for all others.
    ///
    /// # Errors
    /// If the key is invalid or has expired.
    pub fn bind(self, caller: &Caller, method: &Method, request: &[u8]) -> Result<Keyed, Failure> {
        let text = self.key.to_str().unwrap_or_default();
        let at = time_of(text).ok_or_else(|| {
            let message = format!(
                "the header {IDEMPOTENCY_KEY_METADATA_KEY} is invalid; use TIME-RANDOM, with the \
                 cluster's time in milliseconds since 1970, and {} to {} random characters",
                RANDOM_BYTES.start(),
                RANDOM_BYTES.end()
            );
            Failure::new(Reason::InvalidRequest, message)
        })?;
        let request = canonical(method, request);
        let user = self.user.as_ref();
        let tenancy = self.gateway.limits.tenancy;
        let slots = user.map_or_else(BTreeSet::new, |user| slots_of(tenancy, user, &request));
        let (name, user) = (caller.name(), user.map(UserId::as_str));

        // All nodes must compute the same hash for the attempts of a call, also across releases.
        // 128 of its bits suffice to tell keys apart.
        // `text` is the header's value, and `name` identifies the caller.
        let call = json!([text, name, user, method.name(), request]).to_string();
        let mut hash = [0; 16];
        hash.copy_from_slice(&digest(&SHA256, call.as_bytes()).as_ref()[..16]);
        let hash = u128::from_be_bytes(hash);
        let key = IdempotencyKey { at, hash };
        let now = carillon_clock::now();
        if !key.is_valid_at(now) {
            return Err(CommandError::IdempotencyKeyExpired { now }.into());
        }
        let gateway = self.gateway;
        Ok(Keyed {
            gateway,
            key,
            slots,
        })
    }
}

/// One attempt of a call with a key.
pub(crate) struct Keyed {
    gateway: Arc<Gateway>,
    key: IdempotencyKey,
    /// The slots in which a user's call may begin its change.
    slots: BTreeSet<Slot>,
}

impl Keyed {
    /// Runs a call of `Backend` or `Moderation`. Its key is never closed: if the cause of a
    /// rejection can end, a shard has made that rejection, and has stored it as a step.
    pub async fn run<F: Future>(self, call: F) -> F::Output {
        with_key(self.key, call).await.0
    }

    /// Runs a call of `Chat`. If this node rejects it without a command, for example after a ban, the
    /// key is closed first. Otherwise a late attempt could succeed when the cause has ended.
    pub async fn run_for_user<T>(
        self,
        timeout: Option<Duration>,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let deadline = deadline(timeout, self.gateway.limits.op_timeout);
        let (answer, has_no_step) = with_key(self.key, call).await;

        // Without a step, no shard knows the key, so none would reject a late attempt.
        if has_no_step && answer.as_ref().is_err_and(closes_key) {
            let (router, key) = (&self.gateway.router, self.key);
            let close = |slot| async move {
                let command = CloseIdempotencyKey { slot, key };
                Ok::<_, Failure>(router.command_at(slot, &command, deadline).await??)
            };
            match try_join_all(self.slots.into_iter().map(close)).await {
                // A full disk has rejected the closing, so the call returns its own error. With the
                // disk's error, the client would retry until the disk has space, and never learn
                // the cause.
                Err(full) if full.value("limit") == Some(disk::RESERVE_LIMIT) => {}
                // Any other failure replaces the answer, because the rejection is not final yet.
                closed => drop(closed?),
            }
        }
        answer
    }
}

/// Whether the client makes no retry after this error, although another attempt might succeed. An
/// invalid request fails in all attempts, and a client retries with a new token.
fn closes_key(failure: &Failure) -> bool {
    let reason = failure.reason;
    !matches!(reason.retry(), Retry::After(_))
        && !matches!(reason.code(), Code::InvalidArgument | Code::Unauthenticated)
}

/// The time of a valid key.
fn time_of(key: &str) -> Option<TimestampMs> {
    let (time, random) = key.split_once('-')?;
    let time = time.parse().ok().map(TimestampMs);
    time.filter(|time| time.0 >= TIME_MS_MIN && RANDOM_BYTES.contains(&random.len()))
}

/// A form of a request that is the same in all attempts. Its bytes are not: some libraries encode a
/// map in a new order each time. It is null for a request that its handler cannot decode either.
fn canonical(method: &Method, request: &[u8]) -> Value {
    let request = DynamicMessage::decode(method.descriptor().input(), request).ok();
    let json = request.and_then(|request| serde_json::to_value(request).ok());
    let mut json = json.unwrap_or_default();
    json.sort_all_objects();
    json
}

/// The slots of the caller, and of the conversation or the other user that a request names.
fn slots_of(tenancy: Tenancy, user: &UserId, request: &Value) -> BTreeSet<Slot> {
    let text = |field: &str| request[field].as_str().unwrap_or_default();
    let mut slots = BTreeSet::from([user.slot()]);
    let mut conversation = text("conversationId").to_owned();
    direct_alias::resolve(user, &mut conversation);

    // A request names a conversation, or another user, or creates a group whose id is derived from
    // its `request_id`. The names of the fields are those of JSON.
    if let Ok(conversation) = ConversationId::parse(conversation) {
        slots.insert(conversation.slot());
    } else if let Ok(other) = UserId::copied(text("userId")) {
        slots.extend([other.slot(), ConversationId::direct(user, &other).slot()]);
    } else if let Ok(request_id) = RequestId::copied(text("requestId"))
        && let Some(tenant) = tenancy.tenant_of(user.as_str())
    {
        slots.insert(generated_id(tenant, user, &request_id).slot());
    }
    slots
}
