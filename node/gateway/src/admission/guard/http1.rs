//! Serves the ports with HTTP/1.1, and limits the bytes that a request spends on framing. A
//! connection to the web port that begins with HTTP/2 goes to [`http2`] instead.
//!
//! hyper skips the framing of chunks without reporting it, so the limit of a body does not see it.
//! A client could send any amount of framing for one byte of body. So each byte from the socket is
//! taken from an [`Allowance`], and the bytes that arrive as body are given back.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::task::{Context, Poll, Waker, ready};

use axum::Router;
use bytes::Bytes;
use carillon_ports::listen::{GuardedListener, GuardedStream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::{Body as _, Frame};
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

/// The body of a request. The connection can carry another request only after its end.
struct RequestBody {
    inner: Incoming,
    allowance: Allowance,
    has_ended: Arc<AtomicBool>,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.allowance
                .refund(frame.data_ref().map_or(0, Bytes::len));
        }
        if frame.is_none() || self.inner.is_end_stream() {
            self.has_ended.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

impl Drop for RequestBody {
    /// Polls once without waiting, which discards the part that has arrived. If that was the whole
    /// body, the connection can stay open, although the handler has rejected the request unread.
    fn drop(&mut self) {
        if !self.has_ended.load(Ordering::Relaxed) {
            let _ = Pin::new(self).poll_frame(&mut Context::from_waker(Waker::noop()));
        }
    }
}

/// Serves connections until the process ends.
pub async fn serve_http1(listener: GuardedListener, app: Guard<Router>) {
    loop {
        let (mut stream, app) = (listener.next().await, app.clone());
        // Only the web port also serves HTTP/2. The detection waits for the client's first bytes,
        // so it runs in a task, and does not delay the next connection.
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
            // Read credit is what a connection may still send without a successful response. A
            // client whose calls keep failing runs out of it, and waits here.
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
        // Each request starts afresh, so a large body saves no allowance for a later request.
        allowance.set(FRAMING_BYTES_MAX);
        let allowance = allowance.clone();
        let has_ended = Arc::new(AtomicBool::new(request.body().is_end_stream()));
        let response = answer(request.map(|inner| {
            Body::new(RequestBody {
                inner,
                allowance: allowance.clone(),
                has_ended: has_ended.clone(),
            })
        }));
        async move {
            let Ok(mut response) = response.await;
            // A WebSocket has limits of its own.
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                allowance.set(i64::MAX);
            } else if !has_ended.load(Ordering::Relaxed) {
                // hyper would close the connection without notice, and the next request would fail.
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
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
    use http_body_util::BodyExt as _;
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

    /// Sends these bytes to a server that reads no body, and returns all until the connection ends.
    async fn responses_without_reading(requests: &str) -> String {
        let (socket, mut client) = tokio::io::duplex(1 << 20);
        client.write_all(requests.as_bytes()).await.expect("space");
        tokio::spawn(serve(socket, |request: Request<Body>| async move {
            drop(request);
            Ok(Response::new(Body::empty()))
        }));
        let mut responses = String::new();
        let _ = client.read_to_string(&mut responses).await;
        responses
    }

    #[tokio::test]
    async fn response_announces_the_close_when_the_body_is_late() {
        let head = "POST / HTTP/1.1\r\nhost: node\r\ncontent-length: 2\r\n\r\n";
        let get = "GET / HTTP/1.1\r\nhost: node\r\n\r\n";
        for arrived in ["", "{"] {
            let requests = [get, head, "{}", head, arrived].concat();
            let responses = responses_without_reading(&requests).await;
            let heads = responses.split_terminator("\r\n\r\n");
            let closes: Vec<_> = heads
                .map(|head| head.contains("connection: close"))
                .collect();
            assert_eq!(closes, [false, false, true], "{responses}");
        }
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
