//! The login at an identity provider: OpenID Connect's authorization code flow with PKCE.
//!
//! [`begin`] sends the browser to the provider, which sends it back to [`finish`] with a code. The
//! node exchanges that code for the person's claims, and sets the session cookie.
//!
//! A begun login is only in a signed cookie, so any node can finish it. [`provider`] talks to the
//! provider, and [`token_claims`] decides who a person is.

mod provider;
mod token_claims;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Redirect, Response};
use carillon_api::error::{Failure, Reason};
use carillon_auth::api_keys::random_token;
use carillon_auth::console::ConsoleSession;
use carillon_ports::listen::ConnectionInfo;
use carillon_ports::security::{cookie, now_s};
use http::{HeaderMap, Uri};
use serde::{Deserialize, Serialize};

use crate::Console;
use crate::browser::set_cookie;
pub(crate) use crate::oidc::provider::Provider;
pub use crate::oidc::provider::check_files;

/// The path to which the provider sends a person back.
pub(crate) const CALLBACK_PATH: &str = "/login/callback";
/// Maximum number of begun logins of a browser. The session ends in all tabs at once, so several
/// may begin a login together. Each login has its own cookie, so that they do not overwrite each
/// other.
const LOGINS_MAX: usize = 8;
/// Part of the signature, so that no other signed token passes as a begun login.
const PURPOSE: &str = "login";
/// How long a person may take at the provider, in seconds.
const LOGIN_TTL_S: u64 = 10 * 60;
/// Maximum length of the page to return to, in bytes. It must fit into the cookie.
const NEXT_BYTES_MAX: usize = 1_024;

/// A login that a browser has begun.
#[derive(Serialize, Deserialize)]
struct Begun {
    /// Comes back in the callback's URL, and ties that request to this browser.
    state: String,
    /// Comes back in the ID token, and ties that token to this login.
    nonce: String,
    /// The secret of PKCE.
    /// The provider first gets its hash, and redeems the code only with the secret itself.
    verifier: String,
    /// The location of the page to return to.
    location: String,
}

/// Why a login has failed.
#[derive(Debug, PartialEq, Eq)]
enum LoginError {
    NotConfigured,
    /// The browser has not begun this login, or too long ago.
    Expired,
    /// The provider has not signed the person in.
    RejectedByProvider,
    /// The provider is unreachable, or its answer is invalid.
    Provider(String),
    /// A claim is missing or invalid.
    Claim(String),
    /// The person with this name has no role.
    NoRole(String),
}

impl LoginError {
    /// The reason that the page gets. It gets no details: the log has them.
    fn reason(&self) -> &'static str {
        match self {
            Self::NotConfigured => "OIDC_NOT_CONFIGURED",
            Self::Expired => "LOGIN_EXPIRED",
            Self::RejectedByProvider => "LOGIN_DENIED",
            Self::Provider(_) => "PROVIDER_FAILED",
            Self::Claim(_) => "CLAIM_INVALID",
            Self::NoRole(_) => "NO_ROLE",
        }
    }

    fn page(&self) -> Response {
        Redirect::to(&format!("/#/login?error={}", self.reason())).into_response()
    }
}

impl From<anyhow::Error> for LoginError {
    fn from(error: anyhow::Error) -> Self {
        Self::Provider(format!("{error:#}"))
    }
}

fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(uri.query()?.as_bytes());
    let (_, value) = pairs.find(|(key, _)| key == name)?;
    Some(value.into_owned())
}

/// The location of a page of the console. `next` is only its fragment, so it cannot name a site.
fn location(next: &str) -> String {
    let next = next.strip_prefix('#').unwrap_or(next);

    // The result goes into the header `Location`, which must get no control characters.
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && next.starts_with('/') && next.len() <= NEXT_BYTES_MAX {
        format!("/#{next}")
    } else {
        "/".to_owned()
    }
}

/// The name of a login's cookie. The prefix `__Host-` keeps other subdomains from setting it.
fn login_cookie(number: usize) -> String {
    format!("__Host-carillon-login-{}", number % LOGINS_MAX)
}

/// The cookie for a new login: an unused one, if possible. The search begins at a random one, because
/// tabs that begin together do not see each other's cookies.
fn free_cookie(headers: &HeaderMap, begun: &Begun) -> String {
    // `state` is random, so the sum of its bytes is, too.
    let first: usize = begun.state.bytes().map(usize::from).sum();
    let mut names = (first..first + LOGINS_MAX).map(login_cookie);
    let free = names.find(|name| cookie(headers, name).is_none());
    free.unwrap_or_else(|| login_cookie(first))
}

/// Sends the browser to the provider.
pub(crate) async fn begin(
    State(console): State<Arc<Console>>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let begun = redirect(&console, &uri, &headers).await;
    begun.unwrap_or_else(|error| error.page())
}

async fn redirect(
    console: &Console,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<Response, LoginError> {
    let provider = console.provider.as_ref().ok_or(LoginError::NotConfigured)?;
    let random = || random_token().map_err(anyhow::Error::from);
    let begun = Begun {
        state: random()?,
        nonce: random()?,
        verifier: random()?,
        location: location(&parameter(uri, "next").unwrap_or_default()),
    };
    let url = provider.authorization_url(&begun).await?;
    let keys = console.security.session_keys();
    let signed = keys.sign(PURPOSE, now_s() + LOGIN_TTL_S, &begun);
    let mut response = Redirect::to(&url).into_response();
    let name = free_cookie(headers, &begun);
    set_cookie(&mut response, &name, &signed, LOGIN_TTL_S);
    Ok(response)
}

/// Signs in the person whom the provider has sent back.
pub(crate) async fn finish(
    State(console): State<Arc<Console>>,
    Extension(connection): Extension<ConnectionInfo>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    match authenticate(&console, &uri, &headers).await {
        Ok((session, location, cookie_name)) => {
            let respond = |_: &ConsoleSession| Redirect::to(&location).into_response();
            let mut response = console.sign_in(session, &connection, respond).await;

            // An age of 0 deletes the cookie of the finished login. That of a failed one expires.
            set_cookie(&mut response, &cookie_name, "", 0);
            response
        }
        Err(error) => {
            // A stranger can cause failures at will. They go to the audit log, which limits the
            // number of its records.
            let details = match &error {
                LoginError::Provider(cause) | LoginError::Claim(cause) => format!(" cause={cause}"),
                LoginError::NoRole(name) => format!(" name={name}"),
                LoginError::NotConfigured
                | LoginError::Expired
                | LoginError::RejectedByProvider => String::new(),
            };
            let arguments = format!("login=oidc error={}{details}", error.reason());
            let failure = Failure::new(Reason::CredentialInvalid, error.reason());
            let audit = console.gateway.audit();
            audit.record_failed_login(&arguments, &connection, &failure);
            error.page()
        }
    }
}

/// Returns the session, the page to return to, and the name of the login's cookie.
async fn authenticate(
    console: &Console,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<(ConsoleSession, String, String), LoginError> {
    let provider = console.provider.as_ref().ok_or(LoginError::NotConfigured)?;
    let keys = console.security.session_keys();
    let state = parameter(uri, "state").ok_or(LoginError::Expired)?;
    let found = (0..LOGINS_MAX).map(login_cookie).find_map(|name| {
        let signed = cookie(headers, &name)?;
        let (begun, _) = keys.verify::<Begun>(PURPOSE, signed, now_s()).ok()?;
        // Otherwise another site could sign this browser in as another person.
        (begun.state == state).then_some((begun, name))
    });
    let (begun, cookie_name) = found.ok_or(LoginError::Expired)?;
    let code = parameter(uri, "code").ok_or(LoginError::RejectedByProvider)?;
    let claims = provider.exchange(&code, &begun).await?;
    let session = token_claims::session(provider.config(), &console.config.roles, &claims)?;
    Ok((session, begun.location, cookie_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_returns_only_to_pages_of_the_console() {
        assert_eq!(location("/users/ann?tab=1"), "/#/users/ann?tab=1");
        assert_eq!(location("#/nodes"), "/#/nodes");
        assert_eq!(location("//evil.example"), "/#//evil.example");
        let long = "/".repeat(NEXT_BYTES_MAX + 1);
        for other in ["https://evil.example", "/\r\nx: y", "", long.as_str()] {
            assert_eq!(location(other), "/", "{other}");
        }
    }
}
