//! Health checks for load balancers, which usually check the port that they send requests to.

use std::sync::Arc;

use axum::Router;
use axum::routing::any;
use http::StatusCode;
use tokio::sync::watch;

use crate::Gateway;

/// Routes that answer 200 while the node accepts new clients, and else 503. `/` is among them
/// unless the demo page is there, because most load balancers check it by default.
pub(super) fn routes(
    gateway: Arc<Gateway>,
    ready: watch::Receiver<bool>,
    has_page: bool,
) -> Router {
    // The answer has no reason, because the caller needs no credential.
    let check = any(async move || {
        if *ready.borrow() && gateway.accepts_clients() {
            (StatusCode::OK, "ready\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
        }
    });
    let paths = ["/healthz", "/readyz"]
        .into_iter()
        .chain((!has_page).then_some("/"));
    paths.fold(Router::new(), |routes, path| {
        routes.route(path, check.clone())
    })
}
