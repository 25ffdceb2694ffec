//! The port for browsers and other clients without gRPC. Unary calls are HTTP requests with JSON; a
//! device's stream is a WebSocket. Both reach the same dispatcher as gRPC does.
//!
//! [`stream`] opens a WebSocket, [`socket`] reads and writes its messages, and [`relay`] forwards them.
//!
//! Owner of no state. Invariant: a page of an origin that is not allowed gets no stream, and no
//! response that it can read. CORS alone cannot ensure that, because it covers neither WebSockets
//! nor DNS rebinding. So [`stream`] and [`calls`] also check the origin themselves.

mod calls;
pub mod console;
pub(crate) mod contract;
mod errors;
mod fragments;
mod frames;
mod health;
mod incoming;
mod json;
mod origins;
mod relay;
mod socket;
mod stream;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::response::Html;
use axum::routing::{get, post};
use carillon_ports::listen::GuardedListener;
use carillon_proto::{
    HISTORY_GENERATION_METADATA_KEY, IDEMPOTENCY_KEY_METADATA_KEY, REQUEST_ID_METADATA_KEY,
    USER_METADATA_KEY, methods,
};
use http::{HeaderName, Method, header};
use tokio::sync::watch;
use tower_http::cors::{AllowOrigin, CorsLayer};

use crate::admission::Admission;
use crate::admission::guard::{Guard, PortKind, serve_http1};
pub use crate::web::origins::Origins;
use crate::{Dispatcher, Gateway};

/// The demo chat page, built from `clients/web-chat`.
const CHAT: &str = include_str!("generated/index.html");
/// The path, type and content of the page's other files, such as the code that it loads when needed.
const CHAT_FILES: &[(&str, &str, &[u8])] = include!("generated/files.in");
/// The JavaScript client, built from `clients/typescript`. Pages load it from their cluster.
const CLIENT: &str = include_str!("generated/carillon.js");
const JAVASCRIPT: (HeaderName, &str) = (header::CONTENT_TYPE, "text/javascript; charset=utf-8");
/// How long browsers may cache the answer to a preflight request.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(60 * 60);
/// Headers that pages may send in addition to the CORS-safelisted ones.
const HEADERS: [HeaderName; 11] = [
    header::CONTENT_ENCODING,
    header::CONTENT_TYPE,
    header::AUTHORIZATION,
    HeaderName::from_static(USER_METADATA_KEY),
    HeaderName::from_static(HISTORY_GENERATION_METADATA_KEY),
    HeaderName::from_static(IDEMPOTENCY_KEY_METADATA_KEY),
    HeaderName::from_static(calls::TIMEOUT),
    HeaderName::from_static("connect-protocol-version"),
    // OpenTelemetry's instrumentation of a page sends all three.
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("tracestate"),
    HeaderName::from_static("baggage"),
];

/// The shared state of all request handlers.
#[derive(Clone)]
struct Web {
    dispatcher: Dispatcher,
    origins: Arc<Origins>,
    admission: Arc<Admission>,
}

impl Web {
    fn new(gateway: Arc<Gateway>, origins: Origins) -> Self {
        // Build the JSON tables at the start, so that no client waits for them.
        LazyLock::force(&json::SCHEMA);
        Self {
            origins: Arc::new(origins),
            admission: gateway.admission(),
            // `None`: this port does not serve the admin API.
            dispatcher: Dispatcher::new(gateway, None),
        }
    }
}

/// Serves connections until the process ends.
pub async fn serve(
    listener: GuardedListener,
    gateway: Arc<Gateway>,
    origins: Origins,
    ready: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let admission = gateway.admission();
    let origins_are_local = origins.local();
    let health = health::routes(gateway.clone(), ready, origins_are_local);
    let web = Web::new(gateway, origins);

    let origins = web.origins.clone();
    let allowed = AllowOrigin::predicate(move |origin, _| origins.has(origin));
    let cors = CorsLayer::new()
        .allow_origin(allowed)
        .allow_methods([Method::GET, Method::POST])
        .allow_headers(HEADERS)
        .expose_headers([HeaderName::from_static(REQUEST_ID_METADATA_KEY)])
        .max_age(PREFLIGHT_MAX_AGE);

    // The demo chat page has no sign-in. So it is served only in development mode, which has no
    // authentication, and is the only mode that allows local origins.
    let mut page = Router::new();
    if origins_are_local {
        page = page.route("/", get(async || Html(CHAT)));
        for &(path, kind, bytes) in CHAT_FILES {
            page = page.route(path, get(([(header::CONTENT_TYPE, kind)], bytes)));
        }
    }

    let connect = format!("/{}/Connect", methods::CHAT);
    let app = Router::new()
        .route(&connect, get(stream::connect))
        .route("/{service}/{call}", post(calls::answer))
        .route("/carillon.js", get(async || ([JAVASCRIPT], CLIENT)))
        // CORS applies only to the routes above, not to the demo page and the health routes.
        .layer(cors)
        .with_state(web)
        .merge(page)
        .merge(health);
    serve_http1(listener, Guard::new(admission, PortKind::Web, app)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::CLIENT;

    #[test]
    fn javascript_client_names_this_version() {
        let library = concat!("\"carillon-js/", env!("CARGO_PKG_VERSION"), "\"");
        assert!(CLIENT.contains(library), "set LIBRARY to {library}");
    }
}
