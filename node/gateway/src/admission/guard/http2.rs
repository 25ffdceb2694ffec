//! The server of the web port's connections with HTTP/2. They carry calls, but no WebSockets.
//!
//! The web port serves browsers and other HTTP clients. Its listener hands a connection to this
//! file when it begins with HTTP/2. Each request then passes the `Guard`, which applies the
//! caller's limits.

use std::time::Duration;

use axum::Router;
use carillon_ports::listen::GuardedStream;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tonic::transport::server::Connected as _;
use tower_service::Service as _;

use super::Guard;

/// Maximum number of calls on one connection; further ones wait at the client.
const CALLS_PER_CONNECTION_MAX: u32 = 128;
/// Interval of the pings that find a dead client whose responses wait for flow control.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Starts the task of a connection.
pub(super) fn spawn(stream: GuardedStream, app: Guard<Router>) {
    let connection = stream.connect_info();
    let answer = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(connection.clone());
        app.clone().call(request)
    });
    let served = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
        .keep_alive_interval(KEEPALIVE)
        .serve_connection(TokioIo::new(stream), answer);
    // Errors of a connection are ignored: the client has disconnected.
    tokio::spawn(served);
}
