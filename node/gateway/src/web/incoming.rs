//! Passes the frames of a WebSocket's client to its stream. Unlike a channel, an empty queue has no
//! buffer.
//!
//! That matters because a node has very many idle connections. The stream runs as a gRPC call, and
//! reads the queue as the body of its request. A full queue stops the reading of the WebSocket.
//!
//! Owner of the state: the mutex around the queue. Invariant: at most one side waits, the stream
//! while the queue is empty, or the WebSocket while it is full.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use parking_lot::Mutex;

use crate::web::frames;

/// Size from which the queue takes no further frame, in bytes. `push` does not check it: the caller
/// waits for `poll_space` first. So the queue can exceed it by one frame of any allowed size.
const QUEUE_BYTES_MAX: usize = 4 << 10;

#[derive(Default)]
struct Queue {
    /// Complete frames with their gRPC prefix.
    frames: BytesMut,
    is_closed: bool,
    /// The side that waits. One field is enough, by the invariant above.
    waiter: Option<Waker>,
}

/// One side of the queue; dropping it closes the queue.
struct Side(Arc<Mutex<Queue>>);

impl Side {
    /// Changes the queue, and wakes the other side if it waits.
    fn change<R>(&self, change: impl FnOnce(&mut Queue) -> R) -> R {
        let mut queue = self.0.lock();
        let (result, waiter) = (change(&mut queue), queue.waiter.take());
        drop(queue);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
        result
    }

    /// Waits while the queue is open and the condition holds.
    fn poll_while(&self, cx: &Context<'_>, waits: impl FnOnce(&BytesMut) -> bool) -> Poll<()> {
        let mut queue = self.0.lock();
        if queue.is_closed || !waits(&queue.frames) {
            return Poll::Ready(());
        }
        queue.waiter = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        self.change(|queue| queue.is_closed = true);
    }
}

/// The WebSocket's side of the queue.
pub(super) struct IncomingFrames(Side);

/// The stream's side of the queue: the body of its request.
pub(super) struct IncomingBody(Side);

/// Creates an empty queue.
pub(super) fn queue() -> (IncomingFrames, IncomingBody) {
    let queue = Arc::<Mutex<Queue>>::default();
    (
        IncomingFrames(Side(queue.clone())),
        IncomingBody(Side(queue)),
    )
}

impl IncomingFrames {
    /// Waits until a frame may be pushed.
    pub fn poll_space(&self, cx: &Context<'_>) -> Poll<()> {
        self.0
            .poll_while(cx, |frames| frames.len() >= QUEUE_BYTES_MAX)
    }

    /// Queues an encoded `ClientFrame`. Returns false if the stream has ended.
    pub fn push(&self, frame: &[u8]) -> bool {
        self.0.change(|queue| {
            frames::put(&mut queue.frames, frame);
            !queue.is_closed
        })
    }

    /// Ends the body after the queued frames.
    pub fn close(&self) {
        self.0.change(|queue| queue.is_closed = true);
    }
}

impl http_body::Body for IncomingBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_while(cx, BytesMut::is_empty).map(|()| {
            let frames = self.0.change(|queue| std::mem::take(&mut queue.frames));
            // An empty queue is ready only if it is closed, which ends the body.
            (!frames.is_empty()).then(|| Ok(Frame::data(frames.freeze())))
        })
    }
}
