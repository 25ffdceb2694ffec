//! The server of the web console: its port, the login, the roles and the pages.
//!
//! The console has no private API. It passes each call to the service that other ports use, with
//! the person as the caller.
//!
//! Code map:
//! - `browser`: the checks of `Origin` and `Host`, cookies, and the headers of all responses.
//! - `session`: the login with an API key or a link. `oidc`: the login at an identity provider.
//! - `permissions`: who may call what. `redaction`: what a response must not contain.
//! - `calls`: applies both to calls and to an agent's stream. `files`: serves uploaded files.
//!
//! Owner of no state, except the identity provider's endpoints. Invariant: no call reaches a
//! service unless the policy of its method, in `permissions`, allows it.

mod browser;
mod calls;
mod files;
mod oidc;
mod permissions;
mod redaction;
mod session;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::response::{Html, Response};
use axum::routing::{get, post};
use carillon_api::error::Failure;
use carillon_config::{Config, ConsoleConfig};
use carillon_gateway::guard::{Guard, PortKind, serve_http1};
use carillon_gateway::web::console::{ConsoleServices, error_response};
use carillon_gateway::{AdminApi, Gateway};
use carillon_ports::listen::GuardedListener;
use carillon_ports::security::Security;
use http::{HeaderName, header};

use crate::oidc::Provider;
pub use crate::oidc::check_files;

/// The app, built from `clients/console`.
const PAGE: &str = include_str!("generated/index.html");
const SCRIPT: &str = include_str!("generated/console.js");
const STYLES: &str = include_str!("generated/console.css");
const JAVASCRIPT: (HeaderName, &str) = (header::CONTENT_TYPE, "text/javascript; charset=utf-8");
const CSS: (HeaderName, &str) = (header::CONTENT_TYPE, "text/css; charset=utf-8");
const JSON: (HeaderName, &str) = (header::CONTENT_TYPE, "application/json");

/// The admin API behind a console.
pub struct AdminServices {
    /// Answers the calls with side effects. It asks the nodes for their current status each time.
    pub changes: Arc<dyn AdminApi>,
    /// Answers the others. All open consoles share its observation of the cluster.
    pub reads: Arc<dyn AdminApi>,
}

/// The console of one node.
pub struct Console {
    config: ConsoleConfig,
    cluster_name: String,
    node_id: u64,
    has_tenants: bool,
    security: Arc<Security>,
    gateway: Arc<Gateway>,
    services: ConsoleServices,
    admin: AdminServices,
    provider: Option<Provider>,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Console {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Console {}

carillon_process::assert_shareable_fields! {
    Console {
        config, cluster_name, node_id, has_tenants, security, gateway, services, admin, provider
    }
}

impl Console {
    /// Creates the console of the node with this id.
    pub fn new(
        config: &Config,
        node_id: u64,
        security: Arc<Security>,
        gateway: Arc<Gateway>,
        admin: AdminServices,
    ) -> Self {
        Self {
            config: config.console.clone(),
            cluster_name: config.cluster_name.clone(),
            node_id,
            has_tenants: config.cluster.tenant_separator.is_some(),
            security,
            services: ConsoleServices::new(gateway.clone()),
            gateway,
            admin,
            provider: Provider::new(config),
        }
    }

    /// Serves connections until the process ends.
    pub async fn serve(self, listener: GuardedListener) {
        let (admission, console) = (self.gateway.admission(), Arc::new(self));
        let session = get(session::show).post(session::create);
        let app = Router::new()
            .route("/", get(async || Html(PAGE)))
            .route("/console.js", get(async || ([JAVASCRIPT], SCRIPT)))
            .route("/console.css", get(async || ([CSS], STYLES)))
            .route("/session", session.delete(session::delete))
            .route("/login", get(oidc::begin))
            .route(oidc::CALLBACK_PATH, get(oidc::finish))
            .route("/media/{token}", get(files::download))
            // The WebSocket of a support agent: the only stream that the console serves.
            .route("/carillon.v1.Chat/Connect", get(calls::connect))
            .route("/{service}/{call}", post(calls::answer))
            .layer(from_fn_with_state(console.clone(), browser::protect))
            .with_state(console);
        serve_http1(listener, Guard::new(admission, PortKind::Console, app)).await;
    }
}

/// The response to a failed request.
fn failed(failure: Failure) -> Response {
    error_response(&failure.into_status())
}
