//! The requests to the identity provider.
//!
//! A **discovery** reads the provider's endpoints from its well-known document. A login then needs
//! [`Provider::authorization_url`] at its start, and [`Provider::exchange`] for the code that the
//! browser brings back. Both run before the person is authenticated.
//!
//! Owner of the state: [`Provider`], which keeps the last discovery. Invariants: no URL comes from a
//! browser or a token, and strangers cause only a limited number of requests at a time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::body::Bytes;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use carillon_auth::console::token_digest;
use carillon_auth::issuers::FETCH_INTERVAL_MIN;
use carillon_auth::reload;
use carillon_auth::token_claims::{Claims, claim};
use carillon_auth::tokens::{TokenKeys, TokenRules, Visibility};
use carillon_config::{Config, OidcConfig};
use carillon_http::{HttpClient, check_discovered_url, trusted_cas};
use carillon_ports::security::now_s;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Request, request};
use jsonwebtoken::dangerous::insecure_decode_claims;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use url::Url;

use crate::oidc::{Begun, CALLBACK_PATH};

/// Maximum number of logins that exchange their codes at the same time.
/// Any stranger can start an exchange, so further ones fail at once instead of waiting.
const EXCHANGES_CONCURRENT_MAX: usize = 32;

/// The fields of an OpenID configuration: OpenID Connect Discovery 1.0, section 3.
#[derive(Deserialize)]
struct Endpoints {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// What a login needs. Each discovery reads the files again.
struct Discovered {
    client: HttpClient,
    secret: Option<String>,
    endpoints: Endpoints,
}

type Discovery = Result<Arc<Discovered>, String>;

/// The identity provider of the console.
pub(crate) struct Provider {
    config: OidcConfig,
    redirect_uri: String,
    clock_skew: Duration,
    /// The last discovery, also a failed one. The lock is held while one runs, so only one runs.
    last: Arc<Mutex<Option<(Instant, Discovery)>>>,
    exchanges: Semaphore,
}

/// Checks the files that `console.oidc` names. It does not ask the provider.
///
/// # Errors
/// If a file cannot be used.
pub fn check_files(config: &Config) -> anyhow::Result<()> {
    if let Some(oidc) = &config.console.oidc {
        client_and_secret(oidc)?;
    }
    Ok(())
}

/// Reads the private CAs and the client's secret.
fn client_and_secret(config: &OidcConfig) -> anyhow::Result<(HttpClient, Option<String>)> {
    let cas = trusted_cas("console.oidc", config.ca_file.as_deref())?;
    let mut secret = None;
    if let Some(file) = &config.client_secret_file {
        let text =
            reload::read(
                "console.oidc.client_secret_file",
                file,
                |text| match str::from_utf8(text).map(str::trim) {
                    Ok("") | Err(_) => Err("it has no text".to_owned()),
                    Ok(_) => Ok(()),
                },
            );
        let text = text.map_err(anyhow::Error::msg)?;
        secret = Some(String::from_utf8_lossy(&text).trim().to_owned());
    }
    Ok((HttpClient::new(cas), secret))
}

async fn discover(config: &OidcConfig) -> anyhow::Result<Arc<Discovered>> {
    let files = config.clone();
    let (client, secret) = spawn_blocking(move || client_and_secret(&files)).await??;
    let issuer = &config.issuer;
    let base = issuer.trim_end_matches('/');
    let source = format!("{base}/.well-known/openid-configuration");
    let document = client.get(&source).await?;
    let endpoints = serde_json::from_slice::<Endpoints>(&document);
    let endpoints = endpoints.with_context(|| format!("cannot use {source}"))?;
    let named = &endpoints.issuer;
    ensure!(
        named == issuer,
        "{source} names the issuer {named:?}; configure exactly that"
    );
    let urls = [
        &endpoints.authorization_endpoint,
        &endpoints.token_endpoint,
        &endpoints.jwks_uri,
    ];
    for url in urls.into_iter().chain(&endpoints.userinfo_endpoint) {
        check_discovered_url(&source, url)?;
    }
    Ok(Arc::new(Discovered {
        client,
        secret,
        endpoints,
    }))
}

fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

impl Provider {
    /// The provider of a configuration, if it has one.
    pub fn new(config: &Config) -> Option<Self> {
        Some(Self {
            config: config.console.oidc.clone()?,
            redirect_uri: format!("{}{CALLBACK_PATH}", config.console.url.as_ref()?),
            clock_skew: config.auth.clone().unwrap_or_default().clock_skew,
            last: Arc::new(Mutex::new(None)),
            exchanges: Semaphore::new(EXCHANGES_CONCURRENT_MAX),
        })
    }

    pub fn config(&self) -> &OidcConfig {
        &self.config
    }

    /// The endpoints. They are at most seconds old, so that a provider that is down gives an error
    /// in the console, where a person can sign in otherwise.
    async fn discovered(&self) -> anyhow::Result<Arc<Discovered>> {
        let mut last = self.last.clone().lock_owned().await;
        if let Some((at, known)) = last.as_ref()
            && at.elapsed() < FETCH_INTERVAL_MIN
        {
            return known.clone().map_err(anyhow::Error::msg);
        }
        // The task keeps the lock and stores the result even if the browser disconnects. Otherwise
        // a stranger could cause one request to the provider after the other.
        let config = self.config.clone();
        let discovery = tokio::spawn(async move {
            let found: Discovery = discover(&config)
                .await
                .map_err(|error| format!("{error:#}"));
            if let Err(error) = &found {
                let (issuer, error) = (config.issuer.as_str(), error.as_str());
                tracing::warn!(issuer, error, "cannot use the console's identity provider");
            }
            *last = Some((Instant::now(), found.clone()));
            found
        });
        discovery.await?.map_err(anyhow::Error::msg)
    }

    /// The provider's page at which a person signs in. `begun` has the login's random values:
    /// `state` ties the callback to the browser, and `nonce` ties the ID token to the login.
    pub(super) async fn authorization_url(&self, begun: &Begun) -> anyhow::Result<String> {
        let found = self.discovered().await?;
        let mut scope = "openid".to_owned();
        for more in self.config.scopes.iter().filter(|more| *more != "openid") {
            scope.extend([" ", more.as_str()]);
        }
        // PKCE (RFC 7636): the challenge is the SHA-256 of a secret, in base64url. Only the login
        // that has the secret can exchange the code.
        let challenge = token_digest(&begun.verifier);
        let parameters = [
            ("response_type", "code"),
            ("client_id", self.config.client_id.as_str()),
            ("redirect_uri", self.redirect_uri.as_str()),
            ("scope", scope.as_str()),
            ("state", begun.state.as_str()),
            ("nonce", begun.nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        let url = Url::parse_with_params(&found.endpoints.authorization_endpoint, parameters)?;
        Ok(String::from(url))
    }

    /// Exchanges a code, and returns the verified claims of its person.
    pub(super) async fn exchange(&self, code: &str, begun: &Begun) -> anyhow::Result<Claims> {
        let permit = self.exchanges.try_acquire();
        let _permit = permit.context("too many logins are running")?;
        let found = self.discovered().await?;
        let (request, form) = self.token_request(&found, code, begun);
        let tokens = found.client.fetch(request, form).await?;
        // The parser's message could repeat a token.
        let tokens = serde_json::from_slice::<Tokens>(&tokens).ok();
        let tokens = tokens.context("the token endpoint has returned no id_token")?;
        // Each login fetches the keys after the token, so they include its key even after a
        // rotation.
        let keys = found.client.get(&found.endpoints.jwks_uri).await?;
        let mut claims = self.verify(&tokens.id_token, &keys, &begun.nonce)?;
        let config = &self.config;
        let needed = [&config.name_claim, &config.roles_claim, &config.user_claim];
        let is_complete = needed.iter().all(|name| claim(&claims, name).is_some());
        // Some providers put only `sub` into the ID token.
        if !is_complete
            && let Some(url) = &found.endpoints.userinfo_endpoint
            && let Some(token) = &tokens.access_token
        {
            let request = Request::get(url)
                .header(ACCEPT, "application/json")
                .header(AUTHORIZATION, format!("Bearer {token}"));
            let more = found.client.fetch(request, Bytes::new()).await?;
            let more = serde_json::from_slice::<Claims>(&more);
            let mut more = more.with_context(|| format!("{url} returns no JSON object"))?;
            ensure!(
                more.get("sub") == claims.get("sub"),
                "{url} describes another person"
            );
            // The claims of the signed ID token replace those with the same names.
            more.append(&mut claims);
            claims = more;
        }
        Ok(claims)
    }

    fn token_request(
        &self,
        found: &Discovered,
        code: &str,
        begun: &Begun,
    ) -> (request::Builder, Bytes) {
        let (endpoints, client_id) = (&found.endpoints, &self.config.client_id);
        let mut request = Request::post(&endpoints.token_endpoint)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("code_verifier", &begun.verifier);
        let methods = &endpoints.token_endpoint_auth_methods_supported;
        // The specification makes `client_secret_basic` the default for a provider that lists none.
        let has_basic =
            methods.is_empty() || methods.iter().any(|one| one == "client_secret_basic");
        match &found.secret {
            // RFC 6749, section 2.3.1.
            Some(secret) if has_basic => {
                let pair = format!("{}:{}", encoded(client_id), encoded(secret));
                let basic = format!("Basic {}", BASE64_STANDARD.encode(pair));
                request = request.header(AUTHORIZATION, basic);
            }
            Some(secret) => {
                form.append_pair("client_id", client_id)
                    .append_pair("client_secret", secret);
            }
            None => {
                form.append_pair("client_id", client_id);
            }
        }
        (request, form.finish().into())
    }

    /// Checks an ID token: OpenID Connect Core 1.0, section 3.1.3.7.
    fn verify(&self, token: &str, keys: &[u8], nonce: &str) -> anyhow::Result<Claims> {
        let client_id = self.config.client_id.as_str();
        let rules = TokenRules {
            issuer: Some(self.config.issuer.clone()),
            audiences: vec![client_id.to_owned()],
            clock_skew: self.clock_skew,
            ..TokenRules::default()
        };
        // `Public`: the set comes from a URL, so it must not be trusted with secret keys.
        let keys = TokenKeys::parse(keys, Visibility::Public)?;
        let checked = keys.check(token, &rules, now_s());
        checked.context("the ID token is invalid")?;
        // `check` has verified the signature, so decoding without a second check is safe.
        let claims: Claims = insecure_decode_claims(token)?;
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        // `azp` is optional, and names the client to which the token was issued.
        let is_ours =
            text("nonce") == Some(nonce) && text("azp").is_none_or(|azp| azp == client_id);
        ensure!(is_ours, "the ID token belongs to another login");
        Ok(claims)
    }
}
