//! Protects the console in the browser. It rejects requests from other sites, which could use a person's
//! session. Its headers keep scripts in users' messages from running in the page.
//!
//! [`protect`] wraps every route of the console. The browser adds the session cookie to requests
//! that other pages cause, so only the `Origin` header tells them from the console's own.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use carillon_api::error::{Failure, Reason};
use carillon_proto::ACTOR_METADATA_KEY;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, header};

use crate::{Console, failed};

/// The hosts of this machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];
/// The headers of each response, unless it has its own.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; \
         img-src 'self' blob: data:; media-src 'self' blob:; connect-src 'self'; \
         base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// Rejects the requests of other sites, and adds [`HEADERS`].
pub(crate) async fn protect(
    State(console): State<Arc<Console>>,
    mut request: Request,
    next: Next,
) -> Response {
    // With this header, a caller names the person for whom it acts in the audit log. Here the
    // session names the person, so the header must not name another one.
    request.headers_mut().remove(ACTOR_METADATA_KEY);
    let is_development = console.security.tls().is_none();
    let problem = problem(
        request.headers(),
        is_development,
        console.config.url.as_deref(),
    );
    let mut response = match problem {
        None => next.run(request).await,
        Some(problem) => failed(Failure::new(Reason::NotAllowed, problem)),
    };
    for (name, value) in HEADERS {
        let entry = response.headers_mut().entry(name);
        entry.or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Why a request is rejected; none if it is allowed. `url` is the configured address of the console
/// behind a proxy. A request without `Origin` is allowed: browsers send it with each request that
/// can change something, and no site can use the cookies of other clients.
fn problem(headers: &HeaderMap, is_development: bool, url: Option<&str>) -> Option<&'static str> {
    let host = headers.get(header::HOST).map(HeaderValue::to_str);
    let host = host.and_then(Result::ok).unwrap_or_default();
    // Without TLS, any site can point its own name to this machine (DNS rebinding). Its `Origin`
    // would then match `Host`, and development mode needs no login.
    let authority = host.parse::<Authority>();
    if is_development && !authority.is_ok_and(|authority| LOCAL.contains(&authority.host())) {
        return Some("in development mode, open the console at localhost or 127.0.0.1");
    }
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or_default();
    let scheme = if is_development {
        "http://"
    } else {
        "https://"
    };
    let is_own = origin.strip_prefix(scheme) == Some(host) || url == Some(origin);
    let problem = "the request comes from another origin; behind a proxy, set console.url";
    (!is_own).then_some(problem)
}

/// Sets a cookie that scripts cannot read. A lifetime of 0 deletes it.
/// `SameSite=Lax` lets it arrive with the redirect from an identity provider.
pub(crate) fn set_cookie(response: &mut Response, name: &str, value: &str, lifetime_s: u64) {
    let cookie =
        format!("{name}={value}; Max-Age={lifetime_s}; Path=/; HttpOnly; Secure; SameSite=Lax");
    // This cannot fail, because the values are base64url.
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_origin_and_local_development_hosts_are_allowed() {
        for (is_development, host, origin, is_allowed) in [
            (false, "node:7", None, true),
            (false, "node:7", Some("https://node:7"), true),
            (false, "node:7", Some("https://console.example"), true),
            (false, "node:7", Some("https://node:8"), false),
            (false, "node:7", Some("http://node:7"), false),
            (false, "node:7", Some("null"), false),
            (true, "localhost:7", Some("http://localhost:7"), true),
            (true, "[::1]:7", None, true),
            (true, "localhost:7", Some("http://localhost:8"), false),
            (true, "evil.example:7", Some("http://evil.example:7"), false),
            (true, "localhost.evil.example", None, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static(host));
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, HeaderValue::from_static(origin));
            }
            let problem = problem(&headers, is_development, Some("https://console.example"));
            assert_eq!(problem.is_none(), is_allowed, "{host} {origin:?}");
        }
    }
}
