//! The server of the ports with HTTP/1.1. The web port passes connections with HTTP/2 on.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll};

use axum::Router;
use carillon_ports::listen::{GuardedListener, GuardedStream};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::transport::server::Connected as _;
use tower_service::Service as _;

use super::{Guard, PortKind, http2};
use crate::admission::socket::{LimitedSocket, ReadLimit};

/// Size of a connection's read buffer, in bytes. It is larger than any valid headers.
const BUFFER_BYTES_MAX: usize = 32 << 10;
/// Maximum size of the framing of a small body, in bytes. It includes what is read ahead, and the
/// headers of the next request.
const FRAMING_BYTES_MAX: i64 = 8 * BUFFER_BYTES_MAX as i64;
/// Number of bytes of a body that allow one more byte of framing. Chunks of 128 bytes need less.
const BODY_BYTES_PER_FRAMING_BYTE: usize = 16;

/// The bytes that a connection may still send for its current request. The limit of a body does not
/// count the framing of its chunks, which can have any size.
#[derive(Clone)]
struct Allowance(Arc<AtomicI64>);

impl Allowance {
    fn set(&self, bytes: i64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes of a part of the body, and some for its framing.
    fn refund(&self, body_bytes: usize) {
        let bytes = body_bytes + body_bytes / BODY_BYTES_PER_FRAMING_BYTE;
        self.0.fetch_add(bytes as i64, Ordering::Relaxed);
    }
}

impl ReadLimit for Allowance {
    fn poll_allowed(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match self.0.load(Ordering::Relaxed) {
            1.. => Ok(()),
            _ => Err(io::Error::other("the request has too much framing")),
        })
    }

    fn on_read(&mut self, bytes: &[u8]) {
        self.0.fetch_sub(bytes.len() as i64, Ordering::Relaxed);
    }
}

/// Serves connections until the process ends.
pub async fn serve_http1(listener: GuardedListener, app: Guard<Router>) {
    loop {
        let (mut stream, app) = (listener.next().await, app.clone());
        if app.port != PortKind::Web {
            spawn(stream, app);
            continue;
        }
        tokio::spawn(async move {
            match stream.detect_http2().await {
                Ok(true) => http2::spawn(stream, app),
                Ok(false) => spawn(stream, app),
                // The client has disconnected, or sent nothing in time.
                Err(_) => {}
            }
        });
    }
}

/// Starts the task of a connection.
fn spawn(stream: GuardedStream, app: Guard<Router>) {
    let connection = stream.connect_info();
    tokio::spawn(serve(stream, move |mut request| {
        let (mut connection, mut app) = (connection.clone(), app.clone());
        async move {
            connection.read_forwarded_for(request.headers());
            connection.pay_for_call().await;
            request.extensions_mut().insert(connection);
            app.call(request).await
        }
    }));
}

/// Serves the requests of one connection.
async fn serve<F>(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    answer: impl Fn(Request<Body>) -> F,
) where
    F: Future<Output = Result<Response<Body>, Infallible>>,
{
    let allowance = Allowance(Arc::new(FRAMING_BYTES_MAX.into()));
    let limit = allowance.clone();
    let answer = service_fn(move |request: Request<Incoming>| {
        allowance.set(FRAMING_BYTES_MAX);
        let (allowance, of_body) = (allowance.clone(), allowance.clone());
        let response = answer(request.map(|body| {
            Body::new(body.map_frame(move |frame| {
                of_body.refund(frame.data_ref().map_or(0, |data| data.len()));
                frame
            }))
        }));
        async move {
            let Ok(response) = response.await;
            // A WebSocket has limits of its own.
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                allowance.set(i64::MAX);
            }
            Ok::<_, Infallible>(response)
        }
    });
    let served = http1::Builder::new()
        // The listener has the time limits: hyper's limit for headers would include the idle time.
        .header_read_timeout(None)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(LimitedSocket { socket, limit }), answer);
    // Errors of a connection are ignored: the client has disconnected.
    let _ = served.with_upgrades().await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Whether the server reads the whole body of each of three requests with these chunks.
    async fn accepts(chunks: String) -> bool {
        let (socket, client) = tokio::io::duplex(1 << 20);
        tokio::spawn(serve(socket, |request: Request<Body>| async {
            let mut response = Response::new(Body::empty());
            if request.into_body().collect().await.is_err() {
                *response.status_mut() = StatusCode::BAD_REQUEST;
            }
            Ok(response)
        }));
        let request = |connection| {
            format!(
                "POST / HTTP/1.1\r\nhost: node\r\nconnection: {connection}\r\n\
                 transfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n"
            )
        };
        let requests = ["keep-alive", "keep-alive", "close"].map(request).concat();
        let (mut reader, mut writer) = tokio::io::split(client);
        let _ = writer.write_all(requests.as_bytes()).await;
        let mut responses = String::new();
        let _ = reader.read_to_string(&mut responses).await;
        responses.matches("200 OK").count() == 3
    }

    #[tokio::test]
    async fn request_fails_when_it_is_mostly_framing() {
        let chunk = |zeros, bytes| {
            format!(
                "{}{bytes:x}\r\n{}\r\n",
                "0".repeat(zeros),
                " ".repeat(bytes)
            )
        };
        assert!(accepts(chunk(0, 2 << 20)).await);
        assert!(accepts(chunk(0, 128).repeat(16_000)).await);
        assert!(accepts(chunk(0, 1).repeat(20_000)).await);
        assert!(!accepts(chunk(0, 1).repeat(100_000)).await);
        assert!(!accepts(chunk(8_000, 1).repeat(100)).await);
        assert!(!accepts(chunk(1 << 20, 1)).await);
    }
}
