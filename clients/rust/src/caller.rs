//! Unary calls with retries: one request, several endpoints, one deadline.
//!
//! An attempt with an unknown outcome is repeated on the next endpoint. Sends have a client message
//! id, and other changes have an idempotency key, so they take effect once.
//!
//! The time limits do not end a response that is still arriving. Otherwise a large page would never
//! arrive over a slow network. For the same reason a large request extends each attempt.
//!
//! A `seq` is the position of a message in its conversation. The history generation is a text that
//! changes when the cluster may have lost data, as in a restore. An old `seq` may then name another
//! message, so a request with a `seq` also sends its generation.
//!
//! An idempotency key begins with the cluster's time, and expires if that is more than 10 minutes
//! off.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_proto::backoff::Backoff;
use carillon_proto::client::{self, Rpc};
use carillon_proto::errors::Reason;
use carillon_proto::{
    HISTORY_GENERATION_METADATA_KEY, IDEMPOTENCY_KEY_METADATA_KEY, USER_METADATA_KEY, v1,
};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Status, Streaming};

use crate::cursor::Cursor;
use crate::diagnosis::with_causes;
use crate::endpoints::Endpoints;
use crate::error::{ClientError, retry_delay};
use crate::extra_time::extra_time;
use crate::history::{is_change_at_seq, is_message_to_thread, without_reply};
use crate::idempotency::{IdempotencyKey, KeySource, takes_key};
use crate::transport::{Progress, Transport};

/// Maximum time by which an arriving response extends its attempt.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(300);

/// Makes calls with a given identity: a user or an operator.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    endpoints: Arc<Endpoints>,
    /// The metadata that identifies the caller in every call.
    identity: Option<(&'static str, MetadataValue<Ascii>)>,
    /// The cursor of the session, if there is one. It knows the application's history generation.
    cursor: Option<Arc<Cursor>>,
    /// The key that the application keeps across calls. Without it, each call has its own.
    key: Option<IdempotencyKey>,
    /// Time limit for all attempts of one call together.
    call_timeout: Duration,
    /// Time limit for one attempt. After it, the next endpoint is tried.
    attempt_timeout: Duration,
}

/// What each attempt of a call sends.
struct Payload {
    request: Bytes,
    /// The history generation of the `seq` that the request names.
    generation: Option<MetadataValue<Ascii>>,
    /// For a reply: the same message without its reference.
    ordinary_message: Option<Bytes>,
}

impl Payload {
    /// Turns a reply into an ordinary message. Returns false if the request is no reply.
    fn remove_reply(&mut self) -> bool {
        let Some(ordinary) = self.ordinary_message.take() else {
            return false;
        };
        (self.request, self.generation) = (ordinary, None);
        true
    }
}

impl Caller {
    /// Creates a caller. `identity`, a key and a name, becomes the metadata of every call.
    pub(crate) fn new(
        endpoints: Arc<Endpoints>,
        identity: Option<(&'static str, &str)>,
        call_timeout: Duration,
        attempt_timeout: Duration,
    ) -> Result<Self, ClientError> {
        let identity = identity
            .map(|(key, name)| match MetadataValue::try_from(name) {
                Ok(value) => Ok((key, value)),
                Err(_) => Err(ClientError::Config(format!(
                    "the name {name:?} has characters that are not allowed"
                ))),
            })
            .transpose()?;
        Ok(Self {
            endpoints,
            identity,
            cursor: None,
            key: None,
            call_timeout,
            attempt_timeout,
        })
    }

    /// Returns a caller with another identity and the same connections.
    pub(crate) fn with_identity(&self, key: &'static str, name: &str) -> Result<Self, ClientError> {
        let (endpoints, identity) = (self.endpoints.clone(), Some((key, name)));
        Self::new(endpoints, identity, self.call_timeout, self.attempt_timeout)
    }

    /// Returns a caller whose requests name positions of the session with this cursor.
    pub(crate) fn with_cursor(self, cursor: Arc<Cursor>) -> Self {
        Self {
            cursor: Some(cursor),
            ..self
        }
    }

    /// Returns a caller whose changes have this key.
    pub(crate) fn with_key(self, key: IdempotencyKey) -> Self {
        let key = Some(key);
        Self { key, ..self }
    }

    /// Returns the history generation of the application's positions, if it is known.
    fn generation(&self) -> Option<MetadataValue<Ascii>> {
        let generation = self.cursor.as_ref()?.seen_generation();
        let value = MetadataValue::<Ascii>::try_from(generation.as_str()).ok();
        value.filter(|_| !generation.is_empty())
    }

    pub(crate) fn endpoints(&self) -> &Arc<Endpoints> {
        &self.endpoints
    }

    /// Makes a unary call. Only the encoding and the decoding are compiled for each method.
    pub(crate) async fn call<R: Rpc>(&self, request: R) -> Result<R::Response, ClientError> {
        decode::<R>(self.unary(R::PATH, request.encoded()).await?)
    }

    /// Makes a unary call over bytes. The future is boxed, so that only this crate compiles it.
    pub(crate) fn unary(
        &self,
        path: &'static str,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(self.retry(path, request, client::unary))
    }

    /// Starts a call whose response is a stream. Only the start is retried.
    pub(crate) fn server_streaming(
        &self,
        path: &'static str,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Streaming<Bytes>, ClientError>> {
        Box::pin(self.retry(path, request, client::server_streaming))
    }

    /// Calls `rpc` until it succeeds, is rejected, or reaches the call's deadline.
    ///
    /// All attempts of a request that names a `seq` have the same history generation. If the cluster
    /// has another one, a change fails, and a reply is sent again as an ordinary message.
    async fn retry<T, F: Future<Output = Result<T, Status>>>(
        &self,
        path: &'static str,
        request: Bytes,
        rpc: impl Fn(Transport, &'static str, Request<Bytes>) -> F,
    ) -> Result<T, ClientError> {
        let what = path.rsplit('/').next().unwrap_or(path);

        // Some methods wait on the node, such as a long poll.
        let extra = extra_time(path, &request);
        let mut payload = self.payload(path, request);
        // An empty key gets its value in the first attempt that reaches a node.
        let key = takes_key(path).then(|| self.key.clone().unwrap_or_default());

        let attempt_timeout = self.attempt_timeout + extra;
        let began_at = Instant::now();
        let mut deadline = began_at + self.call_timeout + extra;
        let mut backoff = Backoff::default();
        let first = self.endpoints.preferred();
        let mut index = first;
        let mut tries_in_round = 0;
        let mut may_renew_key = true;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            // When this attempt would end without the extra time for its upload.
            let due_at = Instant::now() + left.min(attempt_timeout);
            // The extra time that the request's size needs on a slow network; 0 for a small one.
            let upload_time = self.endpoints.uplink().add(payload.request.len());
            let this_try = left.min(attempt_timeout) + upload_time;

            let transport = self.endpoints.transport(index);
            let progress = transport.response.clone();
            let mut attempt = self.attempt_request(&payload, this_try)?;
            let is_key_new = key.as_ref().is_some_and(|key| key.0.lock().is_none());
            let response = pin!(async {
                if let Some(key) = &key {
                    self.add_key(key, &transport, &mut attempt).await?;
                }
                rpc(transport, path, attempt).await
            });
            let answer = Self::receive(response, this_try, attempt_timeout, &progress).await;
            // The upload does not use up the time of later attempts: the deadline moves by as much
            // of the extra time as this attempt has used.
            deadline += due_at.elapsed().min(upload_time);

            let (failure, requested_wait) = match answer {
                Some(Ok(response)) => {
                    // Only a call that had to move changes the preference. The session may have
                    // chosen another endpoint since the call began.
                    if index != first {
                        self.endpoints.prefer(index);
                    }
                    return Ok(response);
                }
                Some(Err(status)) => {
                    let error = ClientError::from_status(&status);
                    let Some(delay) = retry_delay(&status) else {
                        // The text is still worth sending, although its reference is stale.
                        if error.reason() == Some(Reason::HistoryChanged.name())
                            && payload.remove_reply()
                        {
                            continue;
                        }
                        // Only a key that no earlier attempt has used is safe to replace: with an
                        // older one, the change may have taken effect already.
                        // The next key uses the cluster's present time, so one renewal is enough.
                        let has_expired = self.discard_key(key.as_ref(), &status, &error);
                        if has_expired && is_key_new && std::mem::take(&mut may_renew_key) {
                            continue;
                        }
                        return Err(error);
                    };
                    // A standby is a read-only cluster. After a switchover, a new connection to the
                    // same address leads to the cluster that accepts writes.
                    if error.reason() == Some(Reason::Standby.name()) {
                        self.endpoints.renew(index);
                    }
                    // The server or the channel may have reached the time limit of this attempt.
                    // That counts as a timeout, for which `failure` is `None`.
                    let failure = (!is_out_of_time(&status)).then(|| describe(&status));
                    (failure, delay)
                }
                None => (None, Duration::ZERO),
            };
            tracing::debug!(
                call = what,
                endpoint = %self.endpoints.name(index),
                error = ?failure,
                "call attempt failed"
            );

            tries_in_round += 1;
            // The other endpoints are tried without a pause. A second round waits.
            let pause = if tries_in_round < self.endpoints.len() {
                Duration::ZERO
            } else {
                tries_in_round = 0;
                backoff.next_wait().max(requested_wait)
            };
            if Instant::now() + pause >= deadline {
                return Err(self.deadline_error(what, index, failure, deadline - began_at));
            }
            sleep(pause).await;
            // `Endpoints` takes each index modulo its length.
            index += 1;
        }
    }

    /// Prepares a request. One that names a `seq` gets the history generation of that position.
    fn payload(&self, path: &'static str, request: Bytes) -> Payload {
        let has_cursor = self.cursor.is_some();
        let is_change =
            is_change_at_seq(path) || (has_cursor && is_message_to_thread(path, &request));
        let ordinary_message = (has_cursor && !is_change)
            .then(|| without_reply(path, &request))
            .flatten();
        let names_seq = is_change || ordinary_message.is_some();
        Payload {
            request,
            generation: if names_seq { self.generation() } else { None },
            ordinary_message,
        }
    }

    fn attempt_request(
        &self,
        payload: &Payload,
        time: Duration,
    ) -> Result<Request<Bytes>, ClientError> {
        let mut attempt = self.request(payload.request.clone(), time)?;
        if let Some(generation) = &payload.generation {
            attempt
                .metadata_mut()
                .insert(HISTORY_GENERATION_METADATA_KEY, generation.clone());
        }
        Ok(attempt)
    }

    /// Discards the idempotency key of a rejected attempt. Returns whether the key had expired.
    fn discard_key(
        &self,
        key: Option<&IdempotencyKey>,
        status: &Status,
        error: &ClientError,
    ) -> bool {
        // The cluster answers this key with the same error from now on, so the next call needs
        // another. After a rejected token the key stays: the application only renews the token, and
        // an earlier attempt may have taken effect.
        if let Some(key) = key.filter(|_| status.code() != Code::Unauthenticated) {
            key.0.lock().take();
        }

        // The cluster's clock may have jumped, so the next key asks for its time again.
        let has_expired = error.reason() == Some(Reason::IdempotencyKeyExpired.name());
        if has_expired {
            self.endpoints.key_source.lock().take();
        }
        has_expired
    }

    /// The error of a call without time for another attempt. `failure` is `None` if the last attempt,
    /// at the endpoint `index`, has timed out.
    fn deadline_error(
        &self,
        what: &'static str,
        index: usize,
        failure: Option<String>,
        after: Duration,
    ) -> ClientError {
        match failure {
            Some(message) => ClientError::Unavailable {
                what,
                endpoint: self.endpoints.name(index),
                message,
            },
            None => ClientError::Timeout { what, after },
        }
    }

    /// Adds the key of a change to an attempt. A new key may need the cluster's time first.
    async fn add_key(
        &self,
        key: &IdempotencyKey,
        transport: &Transport,
        attempt: &mut Request<Bytes>,
    ) -> Result<(), Status> {
        if key.0.lock().is_none() {
            let known = self
                .endpoints
                .key_source
                .lock()
                .filter(KeySource::is_current);
            let source = match known {
                Some(source) => source,
                None => self.ask_for_key_source(transport, attempt).await?,
            };
            *key.0.lock() = source.new_key();
        }
        if let Some(key) = key.0.lock().clone() {
            let metadata = attempt.metadata_mut();
            metadata.insert(IDEMPOTENCY_KEY_METADATA_KEY, key);
        }
        Ok(())
    }

    /// Calls `GetServerInfo` with the credential and the time limit of an attempt.
    async fn ask_for_key_source(
        &self,
        transport: &Transport,
        attempt: &Request<Bytes>,
    ) -> Result<KeySource, Status> {
        let mut request = Request::new(Bytes::new());
        *request.metadata_mut() = attempt.metadata().clone();
        // Otherwise the audit log would record it as a call of the user.
        request.metadata_mut().remove(USER_METADATA_KEY);
        let info = client::unary(transport.clone(), v1::GetServerInfoRequest::PATH, request);
        let source = KeySource::new(&client::decode::<v1::GetServerInfoRequest>(info.await?)?);
        *self.endpoints.key_source.lock() = Some(source);
        Ok(source)
    }

    /// Waits for `response`. Returns `None` if it does not begin within `time`, or stalls for the
    /// time of an attempt.
    async fn receive<T>(
        mut response: Pin<&mut impl Future<Output = T>>,
        time: Duration,
        attempt_timeout: Duration,
        progress: &Progress,
    ) -> Option<T> {
        let mut limit = Instant::now() + time;
        let limit_max = limit + TRANSFER_TIME_MAX;
        loop {
            if let Ok(answer) = timeout_at(limit, &mut response).await {
                return Some(answer);
            }
            // `last_at` is `None` until the first part of the response arrives.
            limit = limit_max.min(progress.last_at()? + attempt_timeout);
            if limit <= Instant::now() {
                return None;
            }
        }
    }

    /// Creates a request with the caller's identity and the server's time limit.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the token is invalid.
    pub(crate) fn request<T>(&self, message: T, time: Duration) -> Result<Request<T>, ClientError> {
        let mut request = Request::new(message);
        if let Some((key, name)) = &self.identity {
            request.metadata_mut().insert(*key, name.clone());
        }
        if let Some(authorization) = self.endpoints.credentials().authorization()? {
            request
                .metadata_mut()
                .insert("authorization", authorization);
        }
        self.endpoints
            .credentials()
            .add_reason(request.metadata_mut());
        request.set_timeout(time);
        Ok(request)
    }
}

/// Decodes a response of the method `R`.
pub(crate) fn decode<R: Rpc>(response: Bytes) -> Result<R::Response, ClientError> {
    client::decode::<R>(response).map_err(|status| ClientError::Protocol(describe(&status)))
}

fn is_out_of_time(status: &Status) -> bool {
    matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
}

/// Formats a status with its causes in one line. For a refused connection, tonic's own message is
/// only "transport error".
pub(crate) fn describe(status: &Status) -> String {
    let text = if status.message().is_empty() {
        status.code().description().to_owned()
    } else {
        status.message().to_owned()
    };
    with_causes(text, status)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::credentials::Credentials;

    /// Calls a node that never completes a response, with 3 s for an attempt and 10 s for the
    /// call. Returns the seconds until the call fails, and the number of attempts.
    async fn fail(text_bytes: usize, is_arriving: bool) -> (u64, usize) {
        let endpoints = ["a:1", "b:1", "c:1", "d:1"].map(str::to_owned);
        let endpoints = Endpoints::new(&endpoints, Credentials::default()).expect("valid");
        let [call_timeout, attempt_timeout] = [10, 3].map(Duration::from_secs);
        let caller = Caller::new(Arc::new(endpoints), None, call_timeout, attempt_timeout);
        let caller = caller.expect("valid");
        let request = Bytes::from("a".repeat(text_bytes));
        let (began_at, attempts) = (Instant::now(), Cell::new(0));
        let call = caller.retry::<(), _>("test", request, |transport, _, _| {
            attempts.set(attempts.get() + 1);
            async move {
                loop {
                    if is_arriving {
                        transport.response.record(Instant::now());
                    }
                    sleep(Duration::from_secs(1)).await;
                }
            }
        });
        let result = timeout_at(began_at + 2 * TRANSFER_TIME_MAX, call).await;
        assert!(matches!(result, Ok(Err(ClientError::Timeout { .. }))));
        (began_at.elapsed().as_secs(), attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn response_that_never_ends_times_out() {
        assert_eq!(fail(0, true).await, (3 + 300, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn large_request_gets_limited_extra_time_and_all_attempts() {
        for (text_bytes, extra_seconds) in [(7_000, 0), (40_000, 5), (1_000_000, 8)] {
            assert_eq!(fail(text_bytes, false).await, (10 + 4 * extra_seconds, 4));
        }
    }
}
