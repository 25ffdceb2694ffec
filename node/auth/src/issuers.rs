//! The issuers of tokens: the application backend and identity providers, each with its keys.
//!
//! The *default* issuer has its keys in the file `auth.jwks`, and gets all tokens that name no
//! other issuer. A token with an unknown key fails at once, and asks the node for a fetch. If that
//! fetch may bring the key, the error is `KeyPending`, which tells the client to retry.
//!
//! Owner of the state: each [`Issuer`] has its current keys. This module reads files; the node
//! fetches the keys at URLs.
//!
//! Invariants: a token is verified only with the keys of the issuer that it names. No check waits
//! for a fetch. Each issuer puts its `user_prefix` before the ids of its users, and an id belongs
//! to the issuers with the longest matching prefix. So an issuer without a prefix cannot sign for
//! `partner:ann` if another has the prefix `partner:`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use jsonwebtoken::dangerous::insecure_decode_claims;
use serde::Deserialize;
use tokio::sync::Notify;

use crate::signing_key::{SigningKey, digest_of};
use crate::token_checks::{Steps, shown};
use crate::tokens::{
    KeyThumbprint, TOKEN_BYTES_MAX, Token, TokenError, TokenKeys, TokenKeysError, TokenRules,
    Visibility,
};

/// Minimum pause between two fetches of an issuer's keys, whatever clients send.
pub const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The name of the issuer whose tokens need not name it.
const DEFAULT_NAME: &str = "auth.jwks";
/// Maximum number of skipped keys that a problem names.
const SKIPPED_NAMED_MAX: usize = 4;

/// Where the keys of an issuer are.
#[derive(Debug, Clone)]
pub enum KeySource {
    /// In a file.
    File(PathBuf),
    /// At an identity provider.
    Remote(RemoteKeys),
}

/// How a node fetches keys.
#[derive(Debug, Clone)]
pub struct RemoteKeys {
    /// The URL of the key set. `None`: the issuer's discovery document names it.
    pub jwks_url: Option<String>,
    /// A PEM file with private CAs.
    pub ca_file: Option<PathBuf>,
    /// Interval between fetches that no token asks for.
    pub refresh_interval: Duration,
}

/// An issuer as it is configured.
#[derive(Debug, Clone)]
pub struct IssuerSettings {
    /// The checks for its tokens.
    pub rules: TokenRules,
    /// The text before the ids of its users.
    pub user_prefix: String,
    /// Where its keys are.
    pub source: KeySource,
    /// Its leaked keys, each by its `kid` or its JWK thumbprint.
    pub revoked_keys: Vec<String>,
}

/// Why the file with an issuer's keys cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {path}, the keys of {issuer}: {problem}")]
pub struct KeyFileError {
    path: PathBuf,
    issuer: String,
    problem: String,
}

/// Why a discovery document cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryError {
    /// It is not JSON, or lacks a field.
    #[error("it is not an OpenID configuration with issuer and jwks_uri")]
    Unreadable,
    /// It describes another issuer, whose tokens would be rejected.
    #[error("it names the issuer {0:?}; configure exactly the iss of the tokens")]
    OtherIssuer(String),
}

/// The fields of an OpenID configuration: OpenID Connect Discovery 1.0, section 3.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// The claims that are read before the signature is verified. They never make a token valid.
#[derive(Default, Deserialize)]
struct Unverified {
    iss: Option<String>,
    iat: Option<f64>,
}

#[derive(Default)]
struct CurrentKeys {
    keys: TokenKeys,
    /// The text of the set. Empty before the first one.
    text: Vec<u8>,
    /// When their fetch began, in seconds since 1970. `None` for keys from a disk.
    fetched_at_s: Option<u64>,
}

/// An issuer with its current keys.
pub struct Issuer {
    name: String,
    settings: IssuerSettings,
    /// The digest of `name`, by which stored records name this issuer.
    name_digest: u64,
    /// The digests of `revoked_keys`. Each may be that of a `kid` or of a thumbprint.
    revoked_digests: Vec<u64>,
    current: ArcSwap<CurrentKeys>,
    /// Notified by a token that no current key verifies, so that the node fetches the keys again.
    demand: Notify,
}

impl Issuer {
    fn load(name: String, settings: IssuerSettings) -> Result<Arc<Self>, KeyFileError> {
        let revoked = settings.revoked_keys.iter();
        let issuer = Self {
            name_digest: digest_of(&name),
            revoked_digests: revoked.map(|key| digest_of(key)).collect(),
            name,
            settings,
            current: ArcSwap::default(),
            demand: Notify::new(),
        };
        issuer.reload()?;
        Ok(Arc::new(issuer))
    }

    /// Its name in messages and metrics: the `iss` of its tokens, or `auth.jwks`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How its keys are fetched; `None` if they are in a file.
    #[must_use]
    pub fn remote(&self) -> Option<&RemoteKeys> {
        match &self.settings.source {
            KeySource::File(_) => None,
            KeySource::Remote(remote) => Some(remote),
        }
    }

    /// The name of the file that keeps its fetched keys. Keys from another URL get another file.
    #[must_use]
    pub fn cache_name(&self) -> String {
        let url = self.remote().and_then(|remote| remote.jwks_url.as_deref());
        let source = format!("{} {}", self.name, url.unwrap_or_default());
        let mut name = String::new();
        for byte in KeyThumbprint::of(source.as_bytes()).bytes() {
            // Writing to a string cannot fail.
            let _ = write!(name, "{byte:02x}");
        }
        name + ".json"
    }

    /// The URL of its discovery document.
    #[must_use]
    pub fn discovery_url(&self) -> String {
        let base = self.name.trim_end_matches('/');
        format!("{base}/.well-known/openid-configuration")
    }

    /// The URL of its keys, as its discovery document names it.
    ///
    /// # Errors
    /// [`DiscoveryError`].
    pub fn discovered_jwks_url(&self, document: &[u8]) -> Result<String, DiscoveryError> {
        let found: Discovery =
            serde_json::from_slice(document).map_err(|_| DiscoveryError::Unreadable)?;
        if found.issuer != self.name {
            return Err(DiscoveryError::OtherIssuer(found.issuer));
        }
        Ok(found.jwks_uri)
    }

    /// Replaces the keys, and returns whether they have changed. `fetched_at_s` is when their fetch
    /// began, in seconds since 1970; `None` for keys from a disk.
    ///
    /// # Errors
    /// [`TokenKeysError`]. The previous keys stay valid.
    pub fn set_keys(&self, text: &[u8], fetched_at_s: Option<u64>) -> Result<bool, TokenKeysError> {
        let visibility = match self.settings.source {
            KeySource::File(_) => Visibility::Private,
            KeySource::Remote(_) => Visibility::Public,
        };
        let before = self.current.swap(Arc::new(CurrentKeys {
            keys: TokenKeys::parse(text, visibility)?,
            text: text.to_vec(),
            fetched_at_s,
        }));
        Ok(before.text != text)
    }

    /// The numbers of its usable keys, and of its skipped ones.
    #[must_use]
    pub fn key_counts(&self) -> (usize, usize) {
        let current = self.current.load();
        (current.keys.usable(), current.keys.skipped().len())
    }

    /// The `kid` and the JWK thumbprint of each usable key, for the log.
    #[must_use]
    pub fn key_names(&self) -> String {
        self.current.load().keys.names()
    }

    fn has_revoked(&self, key: SigningKey) -> bool {
        self.revoked_digests.contains(&key.key_id) || self.revoked_digests.contains(&key.thumbprint)
    }

    /// Whether something that a token of this key has set up for a user, such as a push target, may
    /// still act.
    #[must_use]
    pub fn trusts(&self, key: SigningKey, user_id: &str) -> bool {
        // A provider drops its old keys without notice, so a missing fetched key is no sign of a
        // leak. A key from a file must still be listed there, in use or as retired.
        let may_be_rotated = key.is_fetched && self.remote().is_some();
        key.issuer == self.name_digest
            && user_id.starts_with(&self.settings.user_prefix)
            && !self.has_revoked(key)
            && (may_be_rotated || self.current.load().keys.lists(key))
    }

    /// What is wrong with its key set, if it has one.
    #[must_use]
    pub fn key_problem(&self) -> Option<String> {
        let (current, name) = (self.current.load(), &self.name);
        let (usable, skipped) = (current.keys.usable(), current.keys.skipped());
        if current.text.is_empty() || (usable > 0 && skipped.is_empty()) {
            return None;
        }
        let mut problem = match usable {
            0 => format!("{name} has no usable key, so all its tokens are rejected"),
            _ => format!("{name} has unusable keys, whose tokens are rejected"),
        };
        for key in skipped.iter().take(SKIPPED_NAMED_MAX) {
            problem.push_str("; ");
            problem.push_str(key);
        }
        Some(problem)
    }

    /// Waits until a token arrives that new keys might verify. Returns at once if one has arrived
    /// since the last call.
    pub async fn wait_for_demand(&self) {
        self.demand.notified().await;
    }

    /// Reads its key file again, if it has one. Returns whether the keys have changed.
    fn reload(&self) -> Result<bool, KeyFileError> {
        let KeySource::File(path) = &self.settings.source else {
            return Ok(false);
        };
        let failed = |problem: String| KeyFileError {
            path: path.clone(),
            issuer: self.name.clone(),
            problem,
        };
        let text = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        if self.key_counts().0 > 0
            && let Ok(keys) = TokenKeys::parse(&text, Visibility::Private)
            && let Some(fault) = keys.total_fault()
        {
            return Err(failed(format!("it has no usable key: {fault}")));
        }
        let is_changed = self.set_keys(&text, None);
        is_changed.map_err(|error| failed(error.to_string()))
    }

    /// Verifies a token with the current keys, and asks for a fetch if newer keys might verify it.
    fn check(
        &self,
        token: &str,
        claims: &Unverified,
        now_s: u64,
        steps: &mut Steps,
    ) -> Result<Token, TokenError> {
        let (current, rules) = (self.current.load(), &self.settings.rules);
        let checked = current.keys.check_in_steps(token, rules, now_s, steps);
        match checked {
            // A bad signature asks for a fetch, too: a provider may replace a key that has no
            // `kid`, or give the new key the old `kid`.
            Err(error @ (TokenError::UnknownKey | TokenError::BadSignature))
                if self.remote().is_some() =>
            {
                self.demand.notify_one();
                let is_pending = self.may_be_newer(claims, current.fetched_at_s, now_s);
                Err(match error {
                    TokenError::UnknownKey if is_pending => TokenError::KeyPending,
                    other => other,
                })
            }
            other => other,
        }
    }

    /// Whether a token may have been issued after the last fetch of the keys. An issuer publishes a
    /// key before it signs with it. So only such a token can have a key that the next fetch brings.
    fn may_be_newer(&self, claims: &Unverified, fetched_at_s: Option<u64>, now_s: u64) -> bool {
        // This process has not fetched the keys yet, so their age is unknown.
        let Some(fetched_at_s) = fetched_at_s else {
            return true;
        };
        match claims.iat {
            Some(issued_at_s) => {
                issued_at_s + self.settings.rules.clock_skew.as_secs_f64() >= fetched_at_s as f64
            }
            // Without `iat`, the keys count as current until another fetch is allowed.
            None => now_s.saturating_sub(fetched_at_s) > FETCH_INTERVAL_MIN.as_secs(),
        }
    }
}

/// All issuers whose tokens a node accepts.
pub(crate) struct Issuers {
    /// The default issuer is the first.
    all: Vec<Arc<Issuer>>,
    /// Whether there is an issuer for tokens that name no other one.
    has_default: bool,
}

impl Issuers {
    /// Loads the default issuer, if it has a file.
    pub(crate) fn load(jwks: Option<PathBuf>, rules: TokenRules) -> Result<Self, KeyFileError> {
        let mut all = Vec::new();
        if let Some(path) = jwks {
            let settings = IssuerSettings {
                rules,
                user_prefix: String::new(),
                source: KeySource::File(path),
                revoked_keys: Vec::new(),
            };
            all.push(Issuer::load(DEFAULT_NAME.to_owned(), settings)?);
        }
        let has_default = !all.is_empty();
        Ok(Self { all, has_default })
    }

    pub(crate) fn add(&mut self, settings: IssuerSettings) -> Result<(), KeyFileError> {
        let name = settings.rules.issuer.clone().unwrap_or_default();
        self.all.push(Issuer::load(name, settings)?);
        Ok(())
    }

    pub(crate) fn all(&self) -> &[Arc<Issuer>] {
        &self.all
    }

    /// Reads all files again, also after an error. Returns whether one has changed.
    pub(crate) fn reload(&self) -> Result<bool, KeyFileError> {
        let mut result = Ok(false);
        for issuer in &self.all {
            let reloaded = issuer.reload();
            result = result.and_then(|is_changed| reloaded.map(|is_new| is_changed | is_new));
        }
        result
    }

    /// Verifies a token at the given time, in seconds since 1970.
    pub(crate) fn check(&self, token: &str, now_s: u64) -> Result<Token, TokenError> {
        self.check_in_steps(token, now_s, &mut Steps::default())
    }

    /// Does [`Self::check`], and describes each step after the first to `steps`, for `CheckToken`.
    pub(crate) fn check_in_steps(
        &self,
        token: &str,
        now_s: u64,
        steps: &mut Steps,
    ) -> Result<Token, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Unreadable);
        }

        // The unverified claim `iss` only selects the keys that must verify the token.
        let (default, named) = self.all.split_at(usize::from(self.has_default));
        // Without named issuers, neither claim is needed. `iat` matters only for fetched keys, and
        // the default issuer has a file.
        let claims: Unverified = if named.is_empty() {
            Unverified::default()
        } else {
            insecure_decode_claims(token).map_err(|_| TokenError::Unreadable)?
        };
        let is_named = |issuer: &&Arc<Issuer>| claims.iss.as_deref() == Some(issuer.name());
        let issuer = named.iter().find(is_named).or(default.first());
        let Some(issuer) = issuer else {
            steps.begin("issuer", || {
                let names = Vec::from_iter(named.iter().map(|issuer| issuer.name())).join(", ");
                let found = shown(claims.iss.as_ref());
                format!("iss is {found}; the cluster accepts {names}")
            });
            return Err(TokenError::NotForUs);
        };

        let mut token = issuer.check(token, &claims, now_s, steps)?;
        token.signing_key.issuer = issuer.name_digest;
        token.signing_key.is_fetched = issuer.remote().is_some();
        if issuer.has_revoked(token.signing_key) {
            steps.begin("revoked key", || "revoked_keys names it".to_owned());
            return Err(TokenError::UnknownKey);
        }

        steps.begin("prefix", || {
            let (name, prefix) = (issuer.name(), &issuer.settings.user_prefix);
            format!("{name} puts {prefix:?} before the id {:?}", token.user_id)
        });
        // Before the prefix is added, which would make an empty id look valid.
        if token.user_id.is_empty() {
            return Err(TokenError::Incomplete);
        }
        let prefix = &issuer.settings.user_prefix;
        token.user_id.insert_str(0, prefix);

        // An issuer must not create an id that begins with the longer prefix of another issuer.
        let mut prefixes = named
            .iter()
            .map(|other| other.settings.user_prefix.as_str());
        if prefixes.any(|other| other.len() > prefix.len() && token.user_id.starts_with(other)) {
            return Err(TokenError::ForeignUser);
        }
        Ok(token)
    }

    /// Whether an issuer of the token's user still has the token's key. The node asks this about
    /// callers that are already authenticated, so that removing a key ends their access.
    /// It need not check `revoked_keys`: they are fixed for the process, and `check` rejects them.
    pub(crate) fn has_key_of(&self, token: &Token) -> bool {
        self.all.iter().any(|issuer| {
            token.user_id.starts_with(&issuer.settings.user_prefix)
                && issuer.current.load().keys.has(&token.key)
        })
    }
}

#[cfg(test)]
mod tests;
