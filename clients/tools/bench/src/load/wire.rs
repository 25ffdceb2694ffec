//! Connections of the load generator. They use HTTP/2 directly, without a task or a channel for
//! each stream, and count every byte of the socket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Status;

use crate::load::dialer::{Dialer, Protocol, Socket};
use crate::load::frames::FrameReader;

/// Flow control windows of a connection and a stream, in bytes. They are large enough not to affect
/// the measurements.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Time limit for opening a stream.
const OPEN_LIMIT: Duration = Duration::from_secs(15);

/// Why a connection or a stream cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Dial { address: String, source: io::Error },
    /// HTTP/2 failed.
    #[error("the HTTP/2 connection to {address} failed")]
    Http2 { address: String, source: h2::Error },
    /// The server rejected the stream or does not support gRPC at this address.
    #[error("{address} rejected the stream: {status}")]
    Rejected { address: String, status: String },
    /// The server does not respond, or the connection has more streams than the server allows.
    #[error(
        "{address} did not open the stream within {OPEN_LIMIT:?}; if a connection has more than \
         200 streams, increase --channels"
    )]
    Timeout { address: String },
}

impl WireError {
    pub fn with_causes(self) -> String {
        format!("{:#}", anyhow::Error::new(self))
    }
}

/// Counts the bytes of one socket.
#[derive(Debug, Default)]
pub struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Traffic {
    /// Returns the bytes sent and received so far.
    pub fn bytes(&self) -> (u64, u64) {
        (
            self.sent.load(Ordering::Relaxed),
            self.received.load(Ordering::Relaxed),
        )
    }
}

/// One TCP connection to a node.
pub struct Connection {
    address: String,
    /// The URL of the service `Chat`.
    service: String,
    authorization: Option<String>,
    driver: JoinHandle<()>,
    sender: SendRequest<Bytes>,
    pub traffic: Arc<Traffic>,
}

impl Connection {
    /// Connects to `host:port`. A task runs the connection until it ends.
    pub async fn dial(address: &str, dialer: &Dialer) -> Result<Self, WireError> {
        let dialed = dialer.dial(address, Protocol::Http2).await;
        let socket = dialed.map_err(|source| WireError::Dial {
            address: address.to_owned(),
            source,
        })?;

        let traffic = Arc::new(Traffic::default());
        let counted = CountingSocket {
            socket,
            traffic: traffic.clone(),
        };
        let (sender, driver) = h2::client::Builder::new()
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .enable_push(false)
            .handshake::<_, Bytes>(counted)
            .await
            .map_err(|source| WireError::Http2 {
                address: address.to_owned(),
                source,
            })?;

        // Every stream of the connection receives its error and reports it.
        let driver = tokio::spawn(async move { drop(driver.await) });
        Ok(Self {
            address: address.to_owned(),
            service: format!("{}://{address}/carillon.v1.Chat", dialer.scheme()),
            authorization: dialer.authorization().map(str::to_owned),
            driver,
            sender,
            traffic,
        })
    }

    /// Opens a `Connect` stream. The server responds before the first frame.
    pub async fn open(&self) -> Result<(SendStream<Bytes>, RecvStream), WireError> {
        let opening = async {
            let request = self.request("Connect", None).await;
            let (answer, out) = request.map_err(|source| self.broken(source))?;
            let answer = answer.await.map_err(|source| self.broken(source))?;
            let grpc_status = answer.headers().get("grpc-status");
            if answer.status() != http::StatusCode::OK || grpc_status.is_some() {
                let status = grpc_status.and_then(|status| status.to_str().ok());
                let status = status.unwrap_or("-");
                return Err(self.unexpected(&format!("{}, gRPC status {status}", answer.status())));
            }
            Ok((out, answer.into_body()))
        };
        timeout(OPEN_LIMIT, opening)
            .await
            .map_err(|_| self.timed_out())?
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.driver.is_finished()
    }

    /// Makes a unary call of the service `Chat` as a user. `request` has its gRPC prefix.
    pub async fn call<R: Message + Default>(
        &self,
        method: &str,
        user: &str,
        request: Bytes,
    ) -> Result<R, Status> {
        let broken = |error: h2::Error| Status::unavailable(error.to_string());
        let (answer, mut out) = self.request(method, Some(user)).await.map_err(broken)?;
        out.send_data(request, true).map_err(broken)?;
        let (head, mut read) = answer.await.map_err(broken)?.into_parts();

        let (mut frame_reader, mut response) = (FrameReader::default(), None);
        while let Some(chunk) = read.data().await {
            let chunk = chunk.map_err(broken)?;
            // This fails only if the stream has ended, which the next read reports.
            let _ = read.flow_control().release_capacity(chunk.len());
            if response.is_none() {
                frame_reader.push(chunk);
                let next = frame_reader.next();
                response = next.map_err(|error| Status::internal(error.to_string()))?;
            }
        }
        if let Some(response) = response {
            return R::decode(response).map_err(|error| Status::internal(error.to_string()));
        }

        // The call has failed. Its status is in the trailers, or in the headers if there are none.
        let trailers = read.trailers().await.map_err(broken)?;
        let status = Status::from_header_map(trailers.as_ref().unwrap_or(&head.headers));
        Err(status.unwrap_or_else(|| Status::unknown(format!("HTTP status {}", head.status))))
    }

    async fn request(
        &self,
        method: &str,
        user: Option<&str>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let mut ready = self.sender.clone().ready().await?;
        let mut request = http::Request::post(format!("{}/{method}", self.service))
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(http::header::TE, "trailers");
        if let Some(authorization) = &self.authorization {
            request = request.header(http::header::AUTHORIZATION, authorization.as_str());
        }
        if let Some(user) = user {
            request = request.header(carillon_proto::USER_METADATA_KEY, user);
        }
        let request = request.body(());
        ready.send_request(request.expect("the address and the token are valid"), false)
    }

    pub fn broken(&self, source: h2::Error) -> WireError {
        WireError::Http2 {
            address: self.address.clone(),
            source,
        }
    }

    /// Returns the error for a stream that ended with these trailers instead of a response.
    pub fn rejected(&self, trailers: Option<&http::HeaderMap>) -> WireError {
        let value = |name| {
            let value = trailers.and_then(|trailers| trailers.get(name));
            value.and_then(|value| value.to_str().ok()).unwrap_or("-")
        };
        let (status, message) = (value("grpc-status"), value("grpc-message"));
        self.unexpected(&format!("gRPC status {status}, {message}"))
    }

    pub fn unexpected(&self, what: &str) -> WireError {
        WireError::Rejected {
            address: self.address.clone(),
            status: what.to_owned(),
        }
    }

    pub fn timed_out(&self) -> WireError {
        WireError::Timeout {
            address: self.address.clone(),
        }
    }
}

/// A connection of several devices. It opens at its first use, and again after its end.
#[derive(Default)]
pub struct SharedConnection(Mutex<Option<Arc<Connection>>>);

impl SharedConnection {
    pub async fn get(&self, address: &str, dialer: &Dialer) -> Result<Arc<Connection>, String> {
        let mut slot = self.0.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        // The box keeps the large state of a handshake out of each call.
        let dialed = Box::pin(Connection::dial(address, dialer)).await;
        let connection = Arc::new(dialed.map_err(WireError::with_causes)?);
        Ok(slot.insert(connection).clone())
    }
}

struct CountingSocket {
    socket: Socket,
    traffic: Arc<Traffic>,
}

impl CountingSocket {
    fn sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            self.traffic
                .sent
                .fetch_add(*bytes as u64, Ordering::Relaxed);
        }
        written
    }
}

impl AsyncRead for CountingSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
        let bytes = buffer.filled().len() - before;
        self.traffic
            .received
            .fetch_add(bytes as u64, Ordering::Relaxed);
        read
    }
}

impl AsyncWrite for CountingSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, data);
        self.sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, data);
        self.sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
