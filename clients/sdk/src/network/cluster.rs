//! The endpoints and the token of a chat, and its unary calls.
//!
//! The app's calls, the engine's requests and the session, which keeps the stream, share one
//! [`Cluster`]. The token comes from a callback of the app. It is fetched at the first use and
//! after a rejection, never by a timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use carillon_client::{
    Api, ChatRequest, Client, ClientBuilder, ClientError, Credentials, IdempotencyKey,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::options::Options;

/// Time limit of the token callback.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which an unanswered send counts as failed. The outbox then repeats it.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Cluster {
    pub(super) options: Options,
    /// The endpoint of the last stream.
    pub(crate) endpoint: Mutex<String>,
    /// Whether the user is using the app.
    pub(crate) is_active: watch::Sender<bool>,
    device: String,
    token: Arc<Mutex<String>>,
    /// Whether the callback must run before the next call.
    needs_token: AtomicBool,
    /// A call holds this lock while the callback runs, so that it runs once for many calls.
    renewal: tokio::sync::Mutex<()>,
    /// The calls over the session's connections, or over their own while there is no session.
    api: Mutex<Option<Api>>,
}

impl Cluster {
    /// Checks the endpoints. Must be called within a tokio runtime.
    pub(crate) fn new(options: Options, device: String) -> Result<Self> {
        let cluster = Self {
            needs_token: AtomicBool::new(options.token.is_some()),
            options,
            endpoint: Mutex::default(),
            is_active: watch::Sender::new(true),
            device,
            token: Arc::default(),
            renewal: tokio::sync::Mutex::default(),
            api: Mutex::default(),
        };
        // Building the client rejects invalid endpoints. It does not connect yet.
        cluster.api()?;
        Ok(cluster)
    }

    pub(super) fn builder(&self) -> ClientBuilder {
        let options = &self.options;
        let is_plain = options
            .endpoints
            .iter()
            .any(|endpoint| endpoint.starts_with("http://"));
        // Connections use TLS unless an endpoint says `http://`. Without TLS, a token may go only
        // to a loopback address.
        let mut credentials = match &options.ca_pem {
            Some(pem) => Credentials::default().ca(pem),
            None if !is_plain => Credentials::default().system_cas(),
            None if options.token.is_some() => Credentials::default().loopback(),
            None => Credentials::default(),
        };
        if options.token.is_some() {
            let token = self.token.clone();
            credentials = credentials.token_from(move || token.lock().clone());
        }
        Client::builder(&options.endpoints)
            .user(&options.user)
            .device(&self.device)
            .platform(&options.platform)
            .app(&options.app)
            .zone(&options.zone)
            .send_timeout(SEND_TIMEOUT)
            .live_messages()
            .credentials(options.credentials.clone().unwrap_or(credentials))
    }

    fn api(&self) -> Result<Api> {
        let mut api = self.api.lock();
        match &*api {
            Some(api) => Ok(api.clone()),
            None => Ok(api.insert(self.builder().api()?).clone()),
        }
    }

    /// Replaces the connections. `None` closes them until the next call.
    pub(super) fn set_api(&self, api: Option<Api>) {
        *self.api.lock() = api;
    }

    pub(super) fn renew_token(&self) {
        self.needs_token.store(true, Ordering::Release);
    }

    /// Calls the callback if the chat has no token, or the cluster has rejected it.
    pub(super) async fn ensure_token(&self) -> Result<()> {
        let _renewal = self.renewal.lock().await;
        let source = self.options.token.as_ref();
        let Some(source) = source.filter(|_| self.needs_token.load(Ordering::Acquire)) else {
            return Ok(());
        };
        let fetched = tokio::time::timeout(TOKEN_TIMEOUT, source.fetch()).await;
        let token = fetched.unwrap_or_else(|_| Err(format!("no result after {TOKEN_TIMEOUT:?}")));
        *self.token.lock() = token.and_then(checked_token).map_err(|cause| {
            Error::new(
                Error::TOKEN_UNAVAILABLE,
                format!("the token callback failed: {cause}"),
            )
        })?;
        self.needs_token.store(false, Ordering::Release);
        Ok(())
    }

    /// Runs an operation, and once more with a new token if the cluster rejects the token.
    pub(super) async fn with_api<T, F>(&self, operation: impl Fn(Api) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        self.ensure_token().await?;
        let token = self.token.lock().clone();
        match operation(self.api()?).await.map_err(Error::from) {
            Err(error) if error.needs_token() => {
                // Another call may have renewed it meanwhile.
                if *self.token.lock() == token {
                    self.renew_token();
                }
                self.ensure_token().await?;
                Ok(operation(self.api()?).await?)
            }
            result => result,
        }
    }

    /// Calls with a new idempotency key. The key gets its value at the first attempt, and its
    /// clones share that, so a repetition with a new token takes effect once.
    pub(crate) async fn call<R: ChatRequest>(&self, request: R) -> Result<R::Response> {
        self.call_with_key(request, IdempotencyKey::default()).await
    }

    pub(super) async fn call_with_key<R: ChatRequest>(
        &self,
        request: R,
        key: IdempotencyKey,
    ) -> Result<R::Response> {
        let call = |api: Api| {
            let (request, key) = (request.clone(), key.clone());
            async move { api.call_with_key(request, key).await }
        };
        self.with_api(call).await
    }

    /// Returns why no endpoint can work, if a check finds that out.
    pub(super) async fn diagnose(&self) -> Option<String> {
        let api = self.api().ok()?;
        Box::pin(api.diagnose()).await
    }

    /// Replaces the message of `UNAVAILABLE` with its cause, if a check of the endpoints finds one.
    pub(crate) async fn explain(&self, error: Error) -> Error {
        if error.reason != Error::UNAVAILABLE {
            return error;
        }
        match self.diagnose().await {
            Some(cause) => Error::new(Error::UNAVAILABLE, cause),
            None => error,
        }
    }
}

/// Rejects what cannot be a token. Sending it would close the chat, although the next one may work.
fn checked_token(token: String) -> Result<String, String> {
    let text = token.trim();
    if text.is_empty() || text.bytes().any(|byte| !(b' '..=b'~').contains(&byte)) {
        return Err("its result is empty, or has characters that no token has".to_owned());
    }
    Ok(token)
}
