//! Limits the bytes that a node reads from a connection, before a library parses them. The
//! libraries do not report the framing that they skip.
//!
//! So a limit on parsed messages would let a client send any amount of framing. A [`LimitedSocket`]
//! lies below the library, and asks its [`ReadLimit`] before each read.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Decides when a [`LimitedSocket`] is read.
pub(crate) trait ReadLimit: Unpin {
    /// Waits until the next read is allowed. An error fails that read.
    fn poll_allowed(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Records the bytes of a read.
    /// A read is not shortened to the limit, so it can exceed the limit by one buffer. `bytes` is
    /// empty at the end of the stream.
    fn on_read(&mut self, bytes: &[u8]);
}

/// A connection with a limit for reading. Writes have none.
pub(crate) struct LimitedSocket<S, L> {
    pub socket: S,
    pub limit: L,
}

impl<S: AsyncRead + Unpin, L: ReadLimit> AsyncRead for LimitedSocket<S, L> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.limit.poll_allowed(cx))?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.limit.on_read(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, L: Unpin> AsyncWrite for LimitedSocket<S, L> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, data)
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
