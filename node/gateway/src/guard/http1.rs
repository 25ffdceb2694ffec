//! The server of the ports with HTTP/1.1.

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tonic::transport::server::Connected as _;
use tower_service::Service as _;

use super::Guard;
use carillon_base::listen::GuardedListener;

/// Size of a connection's read buffer, in bytes. It is larger than any valid headers.
const BUFFER_BYTES_MAX: usize = 32 << 10;

/// Serves connections until the process ends.
pub async fn serve_http1(listener: GuardedListener, app: Guard<Router>) {
    let mut http = http1::Builder::new();
    // The listener has the time limits: hyper's limit for headers would include the idle time.
    http.header_read_timeout(None)
        .max_buf_size(BUFFER_BYTES_MAX);
    loop {
        let stream = listener.next().await;
        let (connection, app) = (stream.connect_info(), app.clone());
        let answer = service_fn(move |mut request: http::Request<Incoming>| {
            request.extensions_mut().insert(connection.clone());
            app.clone().call(request)
        });
        let served = http.serve_connection(TokioIo::new(stream), answer);
        // Errors of a connection are ignored: the client has disconnected.
        tokio::spawn(served.with_upgrades());
    }
}
