//! HTTP endpoints `/metrics`, `/healthz` and `/readyz` for Prometheus and probes. In development
//! mode also the files that clients upload.
//!
//! The probes are also served on a socket in the data directory, which the network cannot reach.
//!
//! The port has no authentication, so it limits its connections and the work that `/metrics`
//! causes. `/healthz` only shows that the process answers. `/readyz` shows whether the node serves
//! clients.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use carillon_gateway::guard::{Guard, PortKind, serve_http1};
use carillon_ports::connections::{ConnectionLimits, Connections};
use carillon_ports::listen::{GuardedListener, Protocol};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::node::Node;

/// Maximum number of connections. All are anonymous, so at the limit a new one evicts another.
const CONNECTIONS_MAX: usize = 256;
/// Idle timeout. Longer than the intervals of probes and Prometheus.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// After it has rendered the metrics, the node waits this many times as long before it does so
/// again. So their readers get at most a tenth of a core.
const RENDER_PAUSE_TIMES: u32 = 9;
/// The longest of these pauses. Rendering takes long only if the process was held up.
const RENDER_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The page of metrics that was rendered last.
struct RenderedMetrics {
    text: Bytes,
    began_at: Instant,
    next_at: Instant,
}

/// Serves `listen.http` until the process ends.
pub(super) async fn serve(listener: TcpListener, node: Arc<Node>) {
    let connections = Connections::new(ConnectionLimits {
        name: "http_connections_max",
        connections_max: CONNECTIONS_MAX,
        anonymous_max: CONNECTIONS_MAX,
    });
    let protocol = Protocol::Http1 {
        headers_within: node.config.clients.request_timeout,
        idle_max: IDLE_MAX,
    };
    let port_metrics = node.connection_metrics.of("http");
    let listener = GuardedListener::new(listener, connections, protocol, port_metrics);
    let media = node.media.as_ref().and_then(|media| media.routes());
    let app = Router::new()
        .route("/metrics", get(metrics))
        .with_state((node.clone(), Arc::default()))
        .merge(probes(node.clone()))
        .merge(media.unwrap_or_default());
    serve_http1(
        listener,
        Guard::new(node.gateway.admission(), PortKind::Probes, app),
    )
    .await;
}

/// Serves `carillon-node probe` until the process ends.
pub(super) async fn serve_probe_socket(listener: UnixListener, node: Arc<Node>) {
    if let Err(error) = axum::serve(listener, probes(node)).await {
        tracing::warn!(%error, "the server for probes stopped");
    }
}

fn probes(node: Arc<Node>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .with_state(node)
}

type MetricsState = (Arc<Node>, Arc<Mutex<Option<RenderedMetrics>>>);

/// Answers with metrics that are no older than the request. Waiting requests share one page.
async fn metrics(State((node, last)): State<MetricsState>) -> Response {
    let asked_at = Instant::now();
    let mut last = last.lock().await;
    // The lock is held while a page is rendered. A page that began after this request arrived is
    // new enough. Otherwise wait for the end of the pause, and render one.
    let text = match &*last {
        Some(page) if page.began_at > asked_at => page.text.clone(),
        earlier => {
            tokio::time::sleep_until(earlier.as_ref().map_or(asked_at, |page| page.next_at)).await;
            let began_at = Instant::now();
            let text = match node.metrics_text() {
                Ok(text) => Bytes::from(text),
                Err(error) => {
                    let error = format!("{error}\n");
                    return (StatusCode::INTERNAL_SERVER_ERROR, error).into_response();
                }
            };
            let pause = (began_at.elapsed() * RENDER_PAUSE_TIMES).min(RENDER_PAUSE_MAX);
            *last = Some(RenderedMetrics {
                text: text.clone(),
                began_at,
                next_at: Instant::now() + pause,
            });
            text
        }
    };
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

/// Answers 200 when this node serves clients, else 503 with the reason.
async fn ready(State(node): State<Arc<Node>>) -> Response {
    match node.unready_reason_for_probes() {
        None => "ready\n".into_response(),
        Some(waits_for) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{waits_for}\n")).into_response()
        }
    }
}
