//! Credentials of this node and its callers: certificates, tokens and API keys. Changed files are
//! reloaded.
//!
//! All ports share one [`Security`], and ask it who makes a call. *Development mode* is a
//! configuration without TLS. A call without a credential is then of `Caller::Anyone`, and the node
//! checks credentials only if the configuration has the section `auth`.
//!
//! Owner of the state: [`Security`]. Invariants: outside development mode, all ports are encrypted
//! except the one for metrics and probes; if files cannot be used, the previous credentials stay
//! valid.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use carillon_api::error::{Failure, Reason};
use carillon_auth::api_keys::{ApiKey, DEVELOPMENT_SECRET, random_token};
use carillon_auth::caller::{Access, AuthenticationError, AuthorizationError, Caller, Credentials};
use carillon_auth::console::{ConsoleSession, SessionError, SessionKeys};
use carillon_auth::issuers::Issuer;
use carillon_auth::reload;
use carillon_auth::signing_key::SigningKey;
use carillon_auth::tls::Tls;
use carillon_auth::token_checks::TokenCheck;
use carillon_auth::tokens::{Token, TokenError};
use carillon_clock as clock;
use carillon_clock::grid;
use carillon_config::Config;
use carillon_core::users::credential::{Credential, TrustedKeys};
use carillon_core::{ConversationId, TimestampMs, UserId};
use carillon_proto::methods::Method;
use carillon_telemetry::failure_streak::FailureStreak;
use http::header::{AUTHORIZATION, COOKIE};
use http::{HeaderMap, HeaderValue};
use tokio::sync::watch;

use crate::console_links::ConsoleLinks;
use crate::listen::ConnectionInfo;

/// Interval between checks of the files, which have a few kilobytes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// The cookie with a session of the console. Its prefix keeps other hosts from setting it.
pub const SESSION_COOKIE: &str = "__Host-carillon-session";

/// The credentials that this node accepts and shows: certificates, token keys and API keys.
pub struct Security {
    /// None in development mode.
    tls: Option<Arc<Tls>>,
    /// None in development mode without the section `auth`.
    credentials: Option<Credentials>,
    /// Counts changes of the accepted credentials.
    changes: watch::Sender<u64>,
    failures: AtomicU64,
    reloads: FailureStreak,
    console_links: ConsoleLinks,
    /// Replaces a missing `console.session_keys`. Only development mode, or a node without the
    /// console's port, may lack them.
    random_session_key: Arc<SessionKeys>,
}

/// Reads the keys of tokens, the API keys and the keys of sessions.
fn load_credentials(config: &Config) -> anyhow::Result<Credentials> {
    let auth = config.auth.clone().unwrap_or_default();
    if auth.jwks.is_none() && auth.issuers.is_empty() && auth.api_keys.is_none() {
        tracing::warn!("no client can authenticate: set auth.jwks, auth.issuers or auth.api_keys");
    }
    if auth.jwks.is_some() && auth.audience.is_none() {
        tracing::warn!("tokens for any audience are accepted: set auth.audience");
    }
    for warning in config.tenant_warnings() {
        tracing::warn!("{warning}");
    }
    Credentials::load(auth.files(), auth.rules())
        .and_then(|credentials| credentials.with_issuers(auth.issuer_settings()))
        .context("configuration section auth")?
        .with_tenant_separator(config.cluster.tenant_separator)
        .with_session_keys(config.console.session_keys.clone())
        .context("configuration section console")
}

impl Security {
    /// Reads the credential files that the configuration names.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn load(config: &Config) -> anyhow::Result<Arc<Self>> {
        // The configuration check guarantees that only development mode has no `tls` section.
        let has_credentials = config.tls.is_some() || config.auth.is_some();
        let credentials = has_credentials.then(|| load_credentials(config));
        let credentials = credentials.transpose()?;
        let tls = config.tls.as_ref().map(|tls| {
            let tls = Tls::with_clock(&config.cluster_name, tls.files(), clock::system_time);
            tls.map(|tls| Arc::new(tls.reached_at(&config.peer_address())))
        });
        Ok(Arc::new(Self {
            tls: tls.transpose().context("configuration section tls")?,
            credentials,
            changes: watch::Sender::new(0),
            failures: AtomicU64::new(0),
            reloads: FailureStreak::default(),
            console_links: ConsoleLinks::new(config),
            random_session_key: Arc::new(SessionKeys::parse(&random_token()?)?),
        }))
    }

    /// The certificates; `None` in development mode.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.tls.as_ref()
    }

    /// Whether the node verifies the credentials that it gets.
    pub fn checks_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    /// The credentials of the console; `None` in development mode, where it has no login.
    fn console_credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref().filter(|_| self.tls.is_some())
    }

    /// When the first of the node's certificates expires, in seconds since 1970; `None` in
    /// development mode.
    pub fn certificate_expiry_s(&self) -> Option<i64> {
        self.tls().map(|tls| tls.expires_at_s())
    }

    /// The name of each API key that expires within `time` or has expired, with the time that it has
    /// left. The earliest comes first.
    pub fn expiring_api_keys(&self, time: Duration) -> Vec<(String, Duration)> {
        let all = self.credentials.iter();
        all.flat_map(Credentials::api_key_expiries)
            .map(|(name, at_s)| (name, Duration::from_secs(at_s.saturating_sub(now_s()))))
            .filter(|(_, left)| *left < time)
            .collect()
    }

    /// Why the changed files cannot be used, if they cannot.
    pub fn reload_error(&self) -> Option<String> {
        self.reloads.error()
    }

    /// Number of reloads that failed.
    pub fn reload_failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Identifies the caller of a method: by the call's metadata, or else by the client
    /// certificate.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`; `UNAVAILABLE` while the node may lack the key of a token.
    pub fn caller(
        &self,
        headers: &HeaderMap,
        connection: Option<&ConnectionInfo>,
    ) -> Result<Caller, Failure> {
        if self.tls.is_none() {
            // Development mode needs no credential. Its fixed secret lets a caller act as a backend.
            let given = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
            match given.map(|given| given.strip_prefix(b"Bearer ")) {
                None => return Ok(Caller::Anyone),
                Some(secret) if secret == Some(DEVELOPMENT_SECRET.as_bytes()) => {
                    return Ok(Caller::Backend(ApiKey::development()));
                }
                Some(_) => {}
            }
        }
        let Some(credentials) = &self.credentials else {
            return Ok(Caller::Anyone);
        };
        let mut given = headers.get_all(AUTHORIZATION).iter();
        if let Some(authorization) = given.next() {
            // A proxy may have added a second header, and then it is unclear which one counts.
            if given.next().is_some() {
                return Err(unauthenticated(AuthenticationError::Malformed));
            }
            // A header that is not text cannot be a valid credential.
            let authorization = authorization.to_str().unwrap_or_default();
            let caller = credentials.identify(Some(authorization), now_s());
            return caller.map_err(unauthenticated);
        }
        // The *owner* is the identity in the client certificate. It counts only without a header,
        // so an invalid token never falls back to the rights of an operator.
        match connection.and_then(ConnectionInfo::owner) {
            Some(owner) => Ok(Caller::Operator(owner.clone())),
            None => Err(unauthenticated(AuthenticationError::Missing)),
        }
    }

    /// Identifies a caller at the console's port, where only the cookie counts.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`.
    pub fn console_caller(&self, headers: &HeaderMap) -> Result<Caller, Failure> {
        let Some(credentials) = self.console_credentials() else {
            return Ok(Caller::Anyone);
        };
        let Some(cookie) = cookie(headers, SESSION_COOKIE) else {
            let message = "no session; sign in to the console";
            return Err(Failure::new(Reason::CredentialMissing, message));
        };
        let caller = credentials.identify_session(cookie, now_s());
        caller.map_err(unauthenticated)
    }

    /// Exchanges an API key for a session of the console.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`.
    pub fn sign_in(&self, api_key: &str) -> Result<ConsoleSession, Failure> {
        self.console_credentials()
            .ok_or_else(|| unauthenticated(AuthenticationError::UnknownApiKey))?
            .sign_in(api_key, now_s())
            .map_err(unauthenticated)
    }

    /// Whether an API key can sign in to the console.
    pub fn has_console_keys(&self) -> bool {
        self.console_credentials()
            .is_some_and(Credentials::has_console_keys)
    }

    /// The keys that sign what the console gives to browsers.
    pub fn session_keys(&self) -> Arc<SessionKeys> {
        let keys = self
            .console_credentials()
            .and_then(Credentials::session_keys);
        keys.unwrap_or_else(|| self.random_session_key.clone())
    }

    /// The links to this node's console.
    pub fn console_links(&self) -> &ConsoleLinks {
        &self.console_links
    }

    /// Checks whether the credentials of an authenticated caller are still valid.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`.
    pub fn revalidate(&self, caller: &Caller) -> Result<(), Failure> {
        match &self.credentials {
            Some(credentials) if !self.is_of_development(credential_of(caller)) => {
                let known = credentials.revalidate(caller, now_s());
                known.map_err(unauthenticated)
            }
            _ => Ok(()),
        }
    }

    /// Whether a credential counts without a check: none, or the fixed key, in development mode.
    fn is_of_development(&self, credential: Credential) -> bool {
        self.tls.is_none()
            && (credential == Credential::Anonymous
                || credential == Credential::ApiKey(ApiKey::development().thumbprint.short()))
    }

    /// Verifies a user's token as [`Self::caller`] does, and explains each check. `None` if the
    /// node checks no credentials.
    pub fn explain_token(&self, token: &str) -> Option<(Option<Token>, Vec<TokenCheck>)> {
        Some(self.credentials.as_ref()?.explain_token(token, now_s()))
    }

    /// The issuers whose tokens this node accepts.
    pub fn issuers(&self) -> &[Arc<Issuer>] {
        self.credentials.as_ref().map_or(&[], Credentials::issuers)
    }

    /// Tells the watchers that the accepted credentials have changed.
    /// Besides the reload of the files, the task that fetches the keys of issuers calls it.
    pub fn announce_change(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Watches a counter of changes of the accepted credentials.
    pub fn watch_changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Reloads the files periodically until the process ends.
    pub async fn watch_files(self: Arc<Self>) {
        let mut ticks = grid::interval(RELOAD_INTERVAL);
        let mut reported = String::new();
        loop {
            ticks.tick().await;
            let security = self.clone();
            // Reading may block for long on a slow volume.
            let read = tokio::task::spawn_blocking(move || security.reload()).await;

            // The reload has panicked, or the runtime stops.
            let Ok(read) = read else { return };
            self.reloads.record(&read);
            match read {
                Ok(()) => reported.clear(),
                Err(error) => {
                    let error = format!("{error:#}");
                    self.failures.fetch_add(1, Ordering::Relaxed);
                    // Log each error once, not at every reload.
                    if error != reported {
                        tracing::error!(
                            error,
                            "cannot reload credentials; keeping the previous ones"
                        );
                        reported = error;
                    }
                }
            }
        }
    }

    /// Reloads certificates and credentials. An error in one does not prevent the reload of another.
    /// The result also has the errors of the node's other credentials, such as those of its stores.
    fn reload(&self) -> anyhow::Result<()> {
        let mut errors = Vec::new();
        if let Some(tls) = &self.tls {
            errors.extend(tls.reload().err().map(|error| error.to_string()));
        }
        if let Some(credentials) = &self.credentials {
            // A revoked key must close its streams, also while another file is unusable.
            let before = credentials.fingerprint();
            let reloaded = credentials.reload();
            if matches!(reloaded, Ok(true)) || credentials.fingerprint() != before {
                tracing::info!("reloaded token keys and API keys");
                self.announce_change();
            }
            errors.extend(reloaded.err().map(|error| error.to_string()));
        }
        errors.extend(reload::errors());
        anyhow::ensure!(errors.is_empty(), "{}", errors.join("; "));
        Ok(())
    }
}

/// Some records act after their call, such as push targets and scheduled messages. Each stores the
/// [`credential_of`] its caller, and acts only while that key is trusted. So the removal of a
/// leaked key also ends what it has set up.
impl TrustedKeys for Security {
    fn trusts(
        &self,
        credential: Credential,
        user: &UserId,
        conversation: Option<&ConversationId>,
    ) -> bool {
        if self.is_of_development(credential) {
            return true;
        }
        let Some(credentials) = &self.credentials else {
            return false;
        };
        match credential {
            // No key vouches for such a record, so it acts only in development mode.
            Credential::Anonymous => false,
            Credential::ApiKey(digest) => {
                let conversation = conversation.map(ConversationId::as_str);
                credentials.trusts_api_key(digest, user.as_str(), conversation, now_s())
            }
            // This checks only the key. `Credential::is_revoked` checks the token's `issued_at`.
            Credential::Token {
                issuer,
                thumbprint,
                key_id,
                is_fetched,
                ..
            } => {
                let key = SigningKey {
                    issuer,
                    thumbprint,
                    key_id,
                    is_fetched,
                };
                let mut issuers = credentials.issuers().iter();
                issuers.any(|issuer| issuer.trusts(key, user.as_str()))
            }
        }
    }
}

/// The credential to store in a record that acts after the call.
pub fn credential_of(caller: &Caller) -> Credential {
    match caller {
        Caller::Backend(key) | Caller::Tenant(key, _) => Credential::ApiKey(key.thumbprint.short()),
        Caller::User(token) => Credential::Token {
            issuer: token.signing_key.issuer,
            thumbprint: token.signing_key.thumbprint,
            key_id: token.signing_key.key_id,
            is_fetched: token.signing_key.is_fetched,
            issued_at: TimestampMs(caller.token_issued_at_ms().unwrap_or_default()),
        },
        // Operators and the console may call no method that stores a credential.
        Caller::Anyone | Caller::Operator(_) | Caller::Local | Caller::Console(_) => {
            Credential::Anonymous
        }
    }
}

/// The value of a request's cookie.
pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Other programs on the same host may have set cookies that are not text.
    let lines = headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| std::str::from_utf8(pair).ok()?.trim().split_once('='))
        .find_map(|(key, value)| (key == name).then_some(value))
}

/// The cluster time, in seconds since 1970.
pub fn now_s() -> u64 {
    u64::try_from(clock::now().0 / 1_000).unwrap_or(0)
}

/// The error for a caller whose credential is missing or not accepted.
fn unauthenticated(error: AuthenticationError) -> Failure {
    let reason = match error {
        AuthenticationError::Missing => Reason::CredentialMissing,
        AuthenticationError::Token(TokenError::Expired)
        | AuthenticationError::Session(SessionError::Expired) => Reason::TokenExpired,
        AuthenticationError::Token(TokenError::KeyPending) => Reason::TokenKeyPending,
        _ => Reason::CredentialInvalid,
    };
    let failure = Failure::new(reason, error.to_string());
    match error {
        AuthenticationError::KeyExpired(name) => failure.with(API_KEY_METADATA, name),
        _ => failure,
    }
}

/// The metadata of a failure that has the name of an expired API key.
pub const API_KEY_METADATA: &str = "api_key";

/// The error for a caller without the required permission.
pub fn denied(denied: &AuthorizationError) -> Failure {
    Failure::new(Reason::NotAllowed, denied.to_string())
}

/// The access that a method needs. Unknown methods need the access to write.
pub fn access(method: Option<&Method>) -> Access {
    match method {
        Some(method) if method.is_read() => Access::Read,
        _ => Access::Write,
    }
}
