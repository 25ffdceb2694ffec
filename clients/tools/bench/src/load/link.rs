//! The connection of one device, with the same frames on each transport.
//!
//! Any task writes to a [`Link`] without waiting. One task reads it, and also writes what the
//! socket did not take at once.

use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::load::dialer::{Dialer, Protocol, Socket};
use crate::load::frames::{
    self, ClientFrame, ClientFrameKind, FrameReader, RequestError, ServerFrame, ServerFrameKind,
};
use crate::load::wire::{Connection, WireError};
use crate::load::{json, nats, websocket};

/// Maximum size of one read, in bytes.
const READ_BYTES_MAX: usize = 16 << 10;
/// A link ends when this many bytes wait for its socket.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The protocol on a socket without HTTP/2.
pub enum Codec {
    WebSocketJson,
    WebSocketProto,
    Nats { user: String },
}

pub enum Link {
    Grpc(GrpcLink),
    Socket(SocketLink),
}

pub struct GrpcLink {
    connection: Arc<Connection>,
    out: SendStream<Bytes>,
    read: RecvStream,
    frame_reader: FrameReader,
}

pub struct SocketLink {
    socket: Socket,
    codec: Codec,
    received: BytesMut,
    out: BytesMut,
}

impl Link {
    /// Opens a `Connect` stream on a connection of its own.
    pub async fn grpc(address: &str, dialer: &Dialer) -> Result<Self, String> {
        let connection = Connection::dial(address, dialer).await;
        Self::grpc_on(Arc::new(connection.map_err(WireError::with_causes)?)).await
    }

    /// Opens a `Connect` stream on this connection.
    pub async fn grpc_on(connection: Arc<Connection>) -> Result<Self, String> {
        let (out, read) = connection.open().await.map_err(WireError::with_causes)?;
        Ok(Self::Grpc(GrpcLink {
            connection,
            out,
            read,
            frame_reader: FrameReader::default(),
        }))
    }

    /// Opens a `Connect` stream as a WebSocket.
    pub async fn websocket(address: &str, dialer: &Dialer, codec: Codec) -> Result<Self, String> {
        let subprotocol = match codec {
            Codec::WebSocketProto => "carillon.v1.proto",
            _ => "carillon.v1.json",
        };
        let mut link = SocketLink::dial(address, dialer, codec).await?;
        let authorization = dialer.authorization();
        let upgraded = websocket::upgrade(&mut link.socket, address, subprotocol, authorization);
        link.received = upgraded.await?;
        Ok(Self::Socket(link))
    }

    /// Connects to NATS, and subscribes to the conversations.
    pub async fn nats(
        address: &str,
        user: &str,
        conversation_ids: &[Bytes],
    ) -> Result<Self, String> {
        Ok(Self::Socket(
            SocketLink::nats(address, user, conversation_ids).await?,
        ))
    }

    /// Creates the streams of `JetStream`, unless they exist.
    pub async fn create_nats_streams(address: &str) -> Result<(), String> {
        let user = "bench-setup";
        let mut link = SocketLink::nats(address, user, &[]).await?;
        for stream in 0..nats::STREAMS {
            nats::create_stream(&mut link.out, user, stream);
            loop {
                match poll_fn(|cx| link.poll_frame(cx)).await? {
                    ServerFrameKind::SendAck(_) => break,
                    ServerFrameKind::Error(error) => return Err(error.reason),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the connection, if it can also carry calls.
    pub fn connection(&self) -> Option<Arc<Connection>> {
        match self {
            Self::Grpc(link) => Some(link.connection.clone()),
            Self::Socket(_) => None,
        }
    }

    /// Sends a frame. `reader` wakes the task that reads the link, which also sees any failure.
    pub fn send(&mut self, request_id: u64, frame: ClientFrameKind, reader: &Waker) {
        match self {
            Self::Grpc(link) => {
                let _ = link.out.send_data(frames::encode(request_id, frame), false);
            }
            Self::Socket(link) => {
                link.encode(request_id, frame);
                if link.write(&mut Context::from_waker(reader)).is_err() {
                    reader.wake_by_ref();
                }
            }
        }
    }

    /// Returns the next frame, or why the link has ended.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<ServerFrameKind, String>> {
        match self {
            Self::Grpc(link) => link.poll_frame(cx),
            Self::Socket(link) => link.poll_frame(cx),
        }
    }
}

impl GrpcLink {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<ServerFrameKind, String>> {
        loop {
            while let Some(message) = self
                .frame_reader
                .next()
                .map_err(|error| error.to_string())?
            {
                if let Some(frame) = decode(message)? {
                    return Poll::Ready(Ok(frame));
                }
            }

            let Some(chunk) = ready!(self.read.poll_data(cx)) else {
                let trailers = ready!(self.read.poll_trailers(cx)).ok().flatten();
                if let Some(error) = trailers.as_ref().and_then(transient_error) {
                    return Poll::Ready(Ok(ServerFrameKind::Error(error)));
                }
                return Poll::Ready(Err(self.connection.rejected(trailers.as_ref()).to_string()));
            };
            let chunk = chunk.map_err(|error| format!("stream failed: {error}"))?;
            // This fails only if the stream has ended, which the next read reports.
            let _ = self.read.flow_control().release_capacity(chunk.len());
            self.frame_reader.push(chunk);
        }
    }
}

impl SocketLink {
    async fn dial(address: &str, dialer: &Dialer, codec: Codec) -> Result<Self, String> {
        let socket = dialer.dial(address, Protocol::Http1).await;
        Ok(Self {
            socket: socket.map_err(|error| format!("cannot connect to {address}: {error}"))?,
            codec,
            received: BytesMut::new(),
            out: BytesMut::new(),
        })
    }

    async fn nats(address: &str, user: &str, conversation_ids: &[Bytes]) -> Result<Self, String> {
        let codec = Codec::Nats {
            user: user.to_owned(),
        };
        let mut link = Self::dial(address, &Dialer::default(), codec).await?;
        nats::hello(&mut link.out, user, conversation_ids);
        Ok(link)
    }

    fn encode(&mut self, request_id: u64, frame: ClientFrameKind) {
        match (&self.codec, frame) {
            (Codec::WebSocketJson, frame) => {
                let frame = json::encode(request_id, &frame);
                websocket::write(&mut self.out, websocket::TEXT, frame.as_bytes());
            }
            (Codec::WebSocketProto, frame) => {
                let frame = ClientFrame {
                    request_id,
                    frame: Some(frame),
                };
                websocket::write(&mut self.out, websocket::BINARY, &frame.encode_to_vec());
            }
            (Codec::Nats { user }, ClientFrameKind::Send(send)) => {
                nats::publish(&mut self.out, user, request_id, &send);
            }
            // NATS has nothing like the other frames.
            (Codec::Nats { .. }, _) => {}
        }
    }

    /// Writes as much as the socket takes.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        if self.out.len() > BACKLOG_BYTES_MAX {
            return Err("the server does not read".to_owned());
        }
        let failed = |error: std::io::Error| format!("stream failed: {error}");
        while !self.out.is_empty() {
            match Pin::new(&mut self.socket).poll_write(cx, &self.out) {
                Poll::Ready(Ok(0)) => return Err("stream was closed".to_owned()),
                Poll::Ready(written) => self.out.advance(written.map_err(failed)?),
                Poll::Pending => return Ok(()),
            }
        }

        // TLS may hold data back. Without TLS, the flush makes no system call.
        match Pin::new(&mut self.socket).poll_flush(cx) {
            Poll::Ready(flushed) => flushed.map_err(failed),
            Poll::Pending => Ok(()),
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<ServerFrameKind, String>> {
        loop {
            if let Some(frame) = self.take_frame()? {
                return Poll::Ready(Ok(frame));
            }
            self.write(cx)?;

            let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_BYTES_MAX];
            let mut chunk = ReadBuf::uninit(&mut space);
            let read = ready!(Pin::new(&mut self.socket).poll_read(cx, &mut chunk));
            read.map_err(|error| format!("stream failed: {error}"))?;
            if chunk.filled().is_empty() {
                return Poll::Ready(Err("stream was closed".to_owned()));
            }
            self.received.extend_from_slice(chunk.filled());
        }
    }

    /// Takes the next frame from the received data.
    fn take_frame(&mut self) -> Result<Option<ServerFrameKind>, String> {
        if matches!(self.codec, Codec::Nats { .. }) {
            return nats::read(&mut self.received, &mut self.out);
        }
        while let Some((opcode, payload)) = websocket::read(&mut self.received)? {
            let frame = match opcode {
                websocket::TEXT => json::decode(&payload)?,
                websocket::BINARY => decode(payload)?,
                websocket::CLOSE => return Err("stream was closed".to_owned()),
                websocket::PING => {
                    websocket::write(&mut self.out, websocket::PONG, &payload);
                    None
                }
                _ => None,
            };
            if frame.is_some() {
                return Ok(frame);
            }
        }
        Ok(None)
    }
}

/// Converts a status that allows a retry to the frame that a WebSocket gets in its place.
fn transient_error(trailers: &http::HeaderMap) -> Option<RequestError> {
    let status = Status::from_header_map(trailers)?;
    let delay = status.get_details_retry_info()?.retry_delay?;
    let info = status.get_details_error_info()?;
    Some(RequestError {
        request_id: 0,
        reason: info.reason,
        message: status.message().to_owned(),
        metadata: info.metadata.into_iter().collect(),
        retry_delay_ms: u32::try_from(delay.as_millis()).ok(),
    })
}

/// Decodes a frame. Returns `None` for the kinds that the load generator ignores.
fn decode(message: Bytes) -> Result<Option<ServerFrameKind>, String> {
    let frame = ServerFrame::decode(message).map_err(|error| format!("unreadable frame: {error}"));
    Ok(frame?.frame)
}
