//! Collects small writes of a connection and sends them together.
//!
//! HTTP/2 multiplexes many streams over one connection. Each stream's task wakes the connection's
//! task when it has a frame, which would cost one system call for each frame. So a flush first
//! yields once to the tasks that are ready, and sends what they add in the same write. A client
//! with a single call, such as the stream of a device, has no such tasks: its flush writes at once.
//!
//! Owner of the state: the connection's task. Invariants: bytes leave in the order in which they
//! were written; the buffer holds at most `CORK_BYTES_MAX`, and further writes wait for the socket;
//! an idle connection has no buffer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::connections::Connection;
use crate::listen::GuardedStream;

/// Maximum size of the buffer.
/// A larger one saves system calls, but each connection with a slow reader holds this much.
const CORK_BYTES_MAX: usize = 64 << 10;

/// A connection that collects small writes and sends them together.
pub struct CorkedStream<S> {
    inner: S,
    buffer: BytesMut,
    /// Capacity of the next buffer: the size of the largest recent one.
    expected_bytes: usize,
    /// Whether other tasks have run since the buffer began to fill.
    yielded: bool,
    /// Counts the calls, if this is the connection of a client.
    /// Other connections have `None`, and always yield.
    client: Option<Arc<Connection>>,
}

impl CorkedStream<GuardedStream> {
    /// Wraps the connection of a client.
    pub fn of_client(inner: GuardedStream) -> Self {
        Self {
            client: Some(inner.connect_info().connection().clone()),
            ..Self::new(inner)
        }
    }
}

impl<S> CorkedStream<S> {
    /// Wraps a connection.
    pub fn new(inner: S) -> Self {
        Self {
            inner,
            buffer: BytesMut::new(),
            expected_bytes: 0,
            yielded: false,
            client: None,
        }
    }

    fn free_space(&self) -> usize {
        CORK_BYTES_MAX - self.buffer.len()
    }

    /// Allocates the buffer if there is none.
    fn allocate(&mut self) {
        if self.buffer.capacity() == 0 {
            self.buffer.reserve(self.expected_bytes);

            // The estimate decays, so that one large write does not enlarge all later buffers.
            self.expected_bytes -= self.expected_bytes / 8;
        }
    }
}

impl<S: AsyncWrite + Unpin> CorkedStream<S> {
    /// Writes the whole buffer.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.expected_bytes = self.expected_bytes.max(self.buffer.len());
        while !self.buffer.is_empty() {
            let written = ready!(Pin::new(&mut self.inner).poll_write(cx, &self.buffer))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.buffer.advance(written);
        }

        // Frees the memory, which `clear` would keep for each idle connection.
        self.buffer = BytesMut::new();
        self.yielded = false;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CorkedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.free_space() == 0 {
            ready!(self.poll_drain(cx))?;
        }
        self.allocate();
        let taken = data.len().min(self.free_space());
        self.buffer.extend_from_slice(&data[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.free_space() == 0 {
            ready!(self.poll_drain(cx))?;
        }
        self.allocate();
        let mut taken = 0;
        for slice in data {
            let part = slice.len().min(self.free_space());
            self.buffer.extend_from_slice(&slice[..part]);
            taken += part;
        }
        Poll::Ready(Ok(taken))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.buffer.is_empty() {
            if !self.yielded && !self.client.as_deref().is_some_and(Connection::has_one_call) {
                self.yielded = true;
                // A task that wakes itself goes to the end of the runtime's queue.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            ready!(self.poll_drain(cx))?;
        }
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CorkedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: Connected> Connected for CorkedStream<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::{Client, ConnectionLimits, Connections};
    use futures_util::task::noop_waker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Accepts `left` bytes, then no more. Counts the writes.
    #[derive(Default)]
    struct Socket {
        taken: Vec<u8>,
        left: usize,
        writes: usize,
    }

    impl AsyncWrite for Socket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            data: &[u8],
        ) -> Poll<io::Result<usize>> {
            let count = data.len().min(self.left);
            if count == 0 {
                return Poll::Pending;
            }
            self.left -= count;
            self.writes += 1;
            self.taken.extend_from_slice(&data[..count]);
            Poll::Ready(Ok(count))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn writes_before_second_flush_are_sent_together() {
        let waker = noop_waker();
        let mut cx = Context::from_waker(&waker);
        let mut corked = CorkedStream::new(Socket {
            left: usize::MAX,
            ..Socket::default()
        });
        assert!(Pin::new(&mut corked).poll_write(&mut cx, b"one").is_ready());
        assert!(Pin::new(&mut corked).poll_flush(&mut cx).is_pending());
        let slices = [IoSlice::new(b" two"), IoSlice::new(b" three")];
        let written = Pin::new(&mut corked).poll_write_vectored(&mut cx, &slices);
        assert!(matches!(written, Poll::Ready(Ok(10))));
        assert_eq!(corked.inner.writes, 0);
        assert!(Pin::new(&mut corked).poll_flush(&mut cx).is_ready());
        assert_eq!(corked.inner.taken, b"one two three");
        assert_eq!(corked.inner.writes, 1);
        assert_eq!(
            corked.buffer.capacity(),
            0,
            "an idle connection has no buffer"
        );
    }

    #[tokio::test]
    async fn flush_yields_unless_client_has_one_call() {
        let connections = Connections::new(ConnectionLimits {
            name: "connections_max",
            connections_max: 1,
            anonymous_max: 1,
        });
        let connection = connections.open(([127, 0, 0, 1], 1).into()).expect("open");
        let mut corked = CorkedStream::new(tokio::io::sink());
        corked.client = Some(Arc::clone(&connection));
        let (mut cx, mut calls) = (Context::from_waker(std::task::Waker::noop()), Vec::new());
        for writes_at_once in [true, false] {
            calls.push(connection.begin_call(Client::User("ann")));
            assert!(Pin::new(&mut corked).poll_write(&mut cx, b"one").is_ready());
            let flushed = Pin::new(&mut corked).poll_flush(&mut cx);
            assert_eq!(flushed.is_ready(), writes_at_once, "{} calls", calls.len());
        }
    }

    #[test]
    fn full_buffer_waits_for_socket() {
        let waker = noop_waker();
        let mut cx = Context::from_waker(&waker);
        let mut corked = CorkedStream::new(Socket::default());
        let data = vec![7; CORK_BYTES_MAX + 5];
        let written = Pin::new(&mut corked).poll_write(&mut cx, &data);
        assert!(matches!(written, Poll::Ready(Ok(CORK_BYTES_MAX))));
        let more = Pin::new(&mut corked).poll_write(&mut cx, &data);
        assert!(more.is_pending(), "nothing beyond the limit");
        corked.inner.left = CORK_BYTES_MAX;
        let more = Pin::new(&mut corked).poll_write(&mut cx, &data[..5]);
        assert!(matches!(more, Poll::Ready(Ok(5))));
        assert_eq!(corked.inner.taken.len(), CORK_BYTES_MAX);
    }

    #[tokio::test]
    async fn bytes_arrive_in_order() {
        let (near, mut far) = tokio::io::duplex(1000);
        let mut corked = CorkedStream::new(near);
        let sent: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        let expected = sent.clone();
        let reading = tokio::spawn(async move {
            let mut got = Vec::new();
            far.read_to_end(&mut got).await.map(|_| got)
        });
        for chunk in sent.chunks(777) {
            corked.write_all(chunk).await.expect("written");
            if chunk[0] % 5 == 0 {
                corked.flush().await.expect("flushed");
            }
        }
        corked.shutdown().await.expect("shut down");
        drop(corked);
        let got = reading.await.expect("no panic").expect("read");
        assert!(got == expected);
    }
}
