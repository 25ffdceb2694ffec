//! A WebSocket that has buffers only while it reads or writes a message.
//!
//! A node has very many idle connections, whose buffers would take much of its memory.
//!
//! The library's parser keeps its buffers, also grown ones. It has no other state between two
//! messages, so the socket drops it there and creates another one for the next bytes.
//!
//! Owner of the state: the task of the connection. Invariant: `unsent` ends with a complete frame.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_tungstenite::tungstenite::error::Error;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{
    CloseFrame, Message, Role, WebSocketConfig, WebSocketContext,
};

use crate::admission::pacer::Pacer;
use crate::admission::socket::LimitedSocket;
use crate::web::fragments::FragmentLimit;

/// Maximum size of one read, in bytes.
const READ_BYTES_MAX: usize = 4 << 10;

/// The connection under a WebSocket.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Io for S {}

/// The server's end of a WebSocket.
pub(super) struct Socket<S> {
    io: LimitedSocket<S, FragmentLimit>,
    message_bytes_max: usize,
    /// `None` between two messages, unless the socket is closing.
    parser: Option<Box<WebSocketContext>>,
    /// The parser has reported an error, and cannot continue after it.
    has_failed: bool,
    unsent: BytesMut,
    /// TLS may still hold written bytes.
    needs_flush: bool,
}

impl<S: Io> Socket<S> {
    /// Wraps an upgraded connection. A message may arrive in many frames, its *fragments*. They are
    /// charged to the pacer, which limits the client's rate.
    pub fn new(socket: S, pacer: Option<Pacer>, message_bytes_max: usize) -> Self {
        let limit = FragmentLimit::new(pacer);
        Self {
            io: LimitedSocket { socket, limit },
            message_bytes_max,
            parser: None,
            has_failed: false,
            unsent: BytesMut::new(),
            needs_flush: false,
        }
    }

    /// Whether neither side has closed the WebSocket.
    pub fn is_open(&self) -> bool {
        self.parser.as_ref().is_none_or(|parser| parser.can_write())
    }

    /// The number of queued bytes.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent.len()
    }

    /// Queues a message for the next flush.
    pub fn queue(&mut self, kind: Data, payload: &[u8]) {
        let header = FrameHeader {
            opcode: OpCode::Data(kind),
            ..FrameHeader::default()
        };
        let length = payload.len() as u64;
        self.unsent.reserve(header.len(length) + payload.len());
        // Writing to memory cannot fail.
        let _ = header.format(length, &mut (&mut self.unsent).writer());
        self.unsent.extend_from_slice(payload);
    }

    /// Writes the queued messages, with one system call if the connection takes them.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let written = ready!(Pin::new(&mut self.io).poll_write(cx, &self.unsent))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(written);
            self.needs_flush = true;
        }
        if self.needs_flush {
            // The buffer is empty but still allocated. Replacing it frees that memory.
            self.unsent = BytesMut::new();
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads the next message, and queues the answer to a ping. Must not be called after an error.
    pub fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Message, Error>> {
        let (parser, mut io) = self.parser(cx);
        match parser.read(&mut io) {
            Ok(message) if message.is_ping() => {
                // The flush makes the parser write its pong to `unsent`.
                Poll::Ready(parser.flush(&mut io).map(|()| message))
            }
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                // The parser has consumed all bytes. Keep it if it holds a part of a message, or
                // the state of the closing handshake.
                if self.is_open() && self.io.limit.is_between_messages() {
                    self.parser = None;
                }
                Poll::Pending
            }
            read => {
                self.has_failed = read.is_err();
                Poll::Ready(read)
            }
        }
    }

    /// Sends the queued messages and the close frame, and waits for the client's answer.
    /// It has no time limit, so the caller must set one.
    pub async fn close(mut self, frame: CloseFrame) {
        self.queue_close(frame);
        if poll_fn(|cx| self.poll_flush(cx)).await.is_err() {
            return;
        }
        // Discard messages until the client's close frame, after which the parser reports the end
        // as an error. Invalid data sets `has_failed` instead, and leaves the loop.
        while !self.has_failed {
            match poll_fn(|cx| self.poll_message(cx)).await {
                Ok(_) | Err(Error::Capacity(_) | Error::Protocol(_) | Error::Utf8(_)) => {}
                Err(_) => return,
            }
        }
        // The client may still be sending rejected data. Closing before all of it is read would reset
        // the connection, and the client could lose the reason.
        if self.io.shutdown().await.is_ok() {
            let _ = tokio::io::copy(&mut self.io, &mut tokio::io::sink()).await;
        }
    }

    /// Queues the close frame, or the answer to that of the client.
    fn queue_close(&mut self, frame: CloseFrame) {
        let mut cx = Context::from_waker(Waker::noop());
        let (parser, mut io) = self.parser(&mut cx);
        // An error only says that the client has closed first.
        let _ = parser.close(&mut io, Some(frame));
    }

    /// Returns the parser, which is created if necessary, and the connection for it.
    fn parser<'a, 'b>(
        &'a mut self,
        cx: &'a mut Context<'b>,
    ) -> (&'a mut WebSocketContext, ParserIo<'a, 'b, S>) {
        let bytes_max = Some(self.message_bytes_max);
        let parser = self.parser.get_or_insert_with(|| {
            let config = WebSocketConfig::default()
                .read_buffer_size(READ_BYTES_MAX)
                // The parser must keep no output, because it may be dropped. It writes to `unsent`.
                .write_buffer_size(0)
                .max_message_size(bytes_max)
                .max_frame_size(bytes_max);
            Box::new(WebSocketContext::new(Role::Server, Some(config)))
        });
        let (io, unsent) = (&mut self.io, &mut self.unsent);
        (&mut **parser, ParserIo { io, unsent, cx })
    }
}

/// The connection as the parser needs it: a read fails instead of waiting, and writes are queued.
struct ParserIo<'a, 'b, S> {
    io: &'a mut LimitedSocket<S, FragmentLimit>,
    unsent: &'a mut BytesMut,
    cx: &'a mut Context<'b>,
}

impl<S: Io> io::Read for ParserIo<'_, '_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        match Pin::new(&mut *self.io).poll_read(self.cx, &mut buffer) {
            Poll::Ready(read) => read.map(|()| buffer.filled().len()),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl<S> io::Write for ParserIo<'_, '_, S> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.unsent.extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn socket_has_buffers_only_within_a_message() {
        // A text in two fragments with a ping between them, and a binary message. The masks are 0.
        let sent: [&[u8]; 4] = [
            &[0x01, 0x81, 0, 0, 0, 0, b'h'],
            &[0x89, 0x81, 0, 0, 0, 0, 7],
            &[0x80, 0x81, 0, 0, 0, 0, b'i'],
            &[0x82, 0x82, 0, 0, 0, 0, 1, 2],
        ];
        let sent = sent.concat();
        for size in 1..=sent.len() {
            let (near, mut far) = tokio::io::duplex(100);
            let (mut socket, mut messages) = (Socket::new(near, None, 100), Vec::new());
            // The end of the task's budget would look like the end of the bytes.
            tokio::task::yield_now().await;
            for part in sent.chunks(size) {
                far.write_all(part).await.expect("written");
                let mut cx = Context::from_waker(Waker::noop());
                while let Poll::Ready(message) = socket.poll_message(&mut cx) {
                    messages.push(message.expect("a valid message"));
                }
            }
            let expected = [
                Message::Ping(vec![7].into()),
                Message::text("hi"),
                Message::binary(vec![1_u8, 2]),
            ];
            assert_eq!(messages, expected, "{size} bytes at a time");
            socket.queue(Data::Text, b"ok");
            poll_fn(|cx| socket.poll_flush(cx)).await.expect("flushed");
            let mut received = [0; 7];
            far.read_exact(&mut received).await.expect("read");
            assert_eq!(received, [0x8a, 1, 7, 0x81, 2, b'o', b'k']);
            assert!(socket.parser.is_none(), "{size} bytes at a time");
            assert_eq!(socket.unsent.capacity(), 0);
        }
    }
}
