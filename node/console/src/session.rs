//! `/session`: shows, begins and ends the session of a browser.
//!
//! A session is only a signed cookie with the person's name and roles. No node stores it, so the
//! console also works while the cluster has no quorum. A **link** is a token for one login, which
//! `carillon console` gets from a node with an operator's certificate.
//!
//! The handlers do not check the request's origin. `browser::protect` does that for all routes, so
//! another site cannot begin or end a session.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_auth::console::{ConsoleRole, ConsoleSession, Login, SESSION_PURPOSE};
use carillon_gateway::guard;
use carillon_gateway::web::console::{error_response, read_json};
use carillon_ports::listen::ConnectionInfo;
use carillon_ports::security::{SESSION_COOKIE, now_s};
use http::StatusCode;
use serde_json::json;

use crate::browser::set_cookie;
use crate::{Console, JSON, failed, permissions};

impl Console {
    /// The caller of a request and their session. In development mode it has all roles.
    pub(crate) fn identify(
        &self,
        request: &Request,
    ) -> Result<(Caller, Arc<ConsoleSession>), Failure> {
        let caller = guard::caller(&self.security, request)?;
        let session = match &caller {
            Caller::Console(session) => session.clone(),
            // Only a node in development mode admits a caller without a credential.
            Caller::Anyone => {
                let roles = &ConsoleRole::ALL;
                let mut session = ConsoleSession::new(Login::Development, "anyone", "", roles);
                session.expires_at_s = now_s() + self.config.session_ttl.as_secs();
                Arc::new(session)
            }
            // The console's port accepts no other credential than the cookie.
            _ => return Err(Failure::internal("the caller has no session")),
        };
        Ok((caller, session))
    }

    /// Records a login, and returns the response of `respond` with the session's cookie.
    pub(crate) async fn sign_in(
        &self,
        mut session: ConsoleSession,
        connection: &ConnectionInfo,
        respond: impl FnOnce(&ConsoleSession) -> Response,
    ) -> Response {
        let audit = self.gateway.audit();
        audit.record_login(&session, connection).await;
        let ttl_s = self.config.session_ttl.as_secs();
        session.expires_at_s = now_s() + ttl_s;
        let keys = self.security.session_keys();
        let cookie = keys.sign(SESSION_PURPOSE, session.expires_at_s, &session);
        let mut response = respond(&session);
        set_cookie(&mut response, SESSION_COOKIE, &cookie, ttl_s);
        response
    }

    fn describe(&self, session: &ConsoleSession) -> Response {
        let body = json!({
            "name": session.name,
            "user_id": session.user_id,
            "roles": session.roles,
            "methods": permissions::methods_of(session),
            "cluster_name": self.cluster_name,
            "node_id": self.node_id,
            "has_tenants": self.has_tenants,
            "expires_at_ms": session.expires_at_s.saturating_mul(1_000),
            "login": session.login.to_string(),
        });
        ([JSON], body.to_string()).into_response()
    }
}

/// Describes the session, or else the ways to sign in.
pub(crate) async fn show(State(console): State<Arc<Console>>, request: Request) -> Response {
    if let Ok((_, session)) = console.identify(&request) {
        return console.describe(&session);
    }
    let ways = json!({
        "oidc": console.provider.is_some(),
        "api_key": console.security.has_console_keys(),
    });
    (StatusCode::UNAUTHORIZED, [JSON], ways.to_string()).into_response()
}

/// Exchanges an API key or a link for a session.
pub(crate) async fn create(
    State(console): State<Arc<Console>>,
    Extension(connection): Extension<ConnectionInfo>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let body = match read_json(&parts, body).await {
        Ok(body) => body,
        Err(status) => return error_response(&status),
    };
    let security = &console.security;
    let (arguments, session) = match (body["api_key"].as_str(), body["link"].as_str()) {
        (Some(key), None) => ("login=api_key", security.sign_in(key.trim())),
        (None, Some(link)) => ("login=link", security.console_links().redeem(link)),
        _ => {
            let message = "the body must have either api_key or link";
            return failed(Failure::new(Reason::InvalidRequest, message));
        }
    };
    match session {
        Ok(session) => {
            let respond = |session: &ConsoleSession| console.describe(session);
            console.sign_in(session, &connection, respond).await
        }
        Err(failure) => {
            let audit = console.gateway.audit();
            audit.record_failed_login(arguments, &connection, &failure);
            failed(failure)
        }
    }
}

/// Deletes the cookie. A copy of it stays valid until it expires, because no node stores sessions.
pub(crate) async fn delete() -> Response {
    let mut response = ([JSON], "{}").into_response();
    set_cookie(&mut response, SESSION_COOKIE, "", 0);
    response
}
