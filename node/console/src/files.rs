//! Serves uploaded files from the console's own origin, so that the page loads nothing from others.
//!
//! The console replaces each URL of the store in a response with `/media/TOKEN`. The signed token names the
//! person and the file, so the URL is useless in another person's session.
//!
//! Invariant: a person gets a file only through a URL from their own, recorded call.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_auth::console::ConsoleSession;
use carillon_ports::security::now_s;
use http::{HeaderMap, HeaderValue, header};
use prost_reflect::{DynamicMessage, Value};

use crate::{Console, failed};

/// Part of the signature, so that no other signed token, such as a session, passes as a file's.
const PURPOSE: &str = "file";
const PATH: &str = "/media/";
/// The types that a browser may show. None of them can contain a script.
const SHOWN_TYPES: &str = "image/avif image/gif image/jpeg image/png image/webp audio/aac audio/mp4 \
                           audio/mpeg audio/ogg audio/wav audio/webm video/mp4 video/webm";

/// Identifies a person. Two ways to sign in may give different people the same name.
fn owner(session: &ConsoleSession) -> String {
    format!("{}/{}", session.login, session.name)
}

impl Console {
    /// Replaces the store's URLs in a response of `ReadMedia` or `GetMediaUrls` with the console's.
    /// `agent` is the user as whom a support agent acts. Each download checks that user's access.
    /// A moderator has `None`, and may read each file. The URLs keep the order of the request.
    pub(crate) fn replace_urls(
        &self,
        session: &ConsoleSession,
        agent: Option<&str>,
        headers: &HeaderMap,
        request: &DynamicMessage,
        response: &mut DynamicMessage,
    ) {
        // `browser::protect` has checked the origin. Without the header, the URLs are relative.
        let origin = headers.get(header::ORIGIN).map(HeaderValue::to_str);
        let origin = origin.and_then(Result::ok).unwrap_or_default();
        // The tokens expire with the store's URLs that they replace.
        let expires_at_ms = response.get_field_by_name("expires_at_ms");
        let expires_at_ms = expires_at_ms.and_then(|at| at.as_i64()).unwrap_or(0);
        let expires_at_s = expires_at_ms.unsigned_abs().div_ceil(1_000);
        // The request's `urls` are the permanent addresses of the files, which the tokens name.
        let (keys, files) = (
            self.security.session_keys(),
            request.get_field_by_name("urls"),
        );
        let files = files.as_deref().and_then(Value::as_list);
        let mut urls = Vec::new();
        for file in files.unwrap_or_default().iter().filter_map(Value::as_str) {
            let token = keys.sign(PURPOSE, expires_at_s, &(owner(session), agent, file));
            urls.push(Value::String(format!("{origin}{PATH}{token}")));
        }
        response.set_field_by_name("urls", Value::List(urls));
    }

    /// The caller of a request, and the agent and the address in its URL.
    fn requested_file(
        &self,
        request: &Request,
    ) -> Result<(Caller, Option<String>, String), Failure> {
        let (caller, session) = self.identify(request)?;
        let token = request.uri().path().strip_prefix(PATH).unwrap_or_default();
        let keys = self.security.session_keys();
        match keys.verify::<(String, Option<String>, String)>(PURPOSE, token, now_s()) {
            Ok(((person, agent, file), _)) if person == owner(&session) => {
                Ok((caller, agent, file))
            }
            _ => {
                let message = "the URL has expired, or is another person's; ask for the file again";
                Err(Failure::new(Reason::NotAllowed, message))
            }
        }
    }
}

/// Sends a file.
pub(crate) async fn download(State(console): State<Arc<Console>>, request: Request) -> Response {
    let (caller, agent, file) = match console.requested_file(&request) {
        Ok(requested) => requested,
        Err(failure) => return failed(failure),
    };
    let read = console.services.read_file(&caller, agent.as_deref(), &file);
    let (mime_type, body) = match read.await {
        Ok(found) => found,
        Err(failure) => return failed(failure),
    };
    // The uploader has chosen the type, and an HTML or SVG file would run in the console's origin.
    // So any type that is not listed becomes a download, and the policy below forbids scripts.
    let essence = mime_type.split(';').next().unwrap_or_default().trim();
    let (kind, disposition) = match SHOWN_TYPES.split(' ').find(|shown| *shown == essence) {
        Some(shown) => (shown, "inline"),
        None => ("application/octet-stream", "attachment"),
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_DISPOSITION, disposition),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; sandbox",
        ),
    ];
    (headers, body).into_response()
}
