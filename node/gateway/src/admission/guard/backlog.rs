//! Copies the bytes of a user's HTTP/2 stream as they arrive, also while the node does not read it.
//!
//! HTTP/2 keeps each unread frame as a slice of a read buffer. Flow control counts only the slice,
//! so frames of one byte could each hold a whole buffer. A copy can be charged exactly. In exchange,
//! flow control no longer stops the client: its stream fails when the user's budget is full.
//!
//! The *budget* is the memory that all requests of one user may hold on this node. To *charge*
//! bytes is to count them against it.
//!
//! Owner of the state: the [`BacklogBody`]. Its task ends with it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tonic::Status;
use tonic::body::Body;

use crate::admission::budget::{Charge, Permit};

/// Size up to which frames are joined to one part, in bytes. The stream is paced between parts.
const PART_BYTES_MAX: usize = 16 << 10;

/// The bytes that have arrived, and that the node has not read.
struct Backlog {
    parts: VecDeque<Vec<u8>>,
    /// The capacity of all parts.
    bytes: usize,
    charge: Charge,
    /// How the stream ends after the parts, once that is known.
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
}

impl Backlog {
    /// Copies bytes, and charges them by capacity. If they exceed the budget, drops all parts, and
    /// fails the stream.
    fn push(&mut self, data: &[u8]) {
        match self.parts.back_mut() {
            Some(last) if last.len() + data.len() <= PART_BYTES_MAX => {
                self.bytes -= last.capacity();
                last.extend_from_slice(data);
                self.bytes += last.capacity();
            }
            _ => {
                self.bytes += data.len();
                self.parts.push_back(data.to_vec());
            }
        }
        if let Err(failure) = self.charge.try_resize(self.bytes) {
            (self.parts, self.bytes) = (VecDeque::new(), 0);
            self.charge.resize(0);
            self.end = Some(Err(failure.into_status()));
        }
    }
}

/// The body of a user's stream. Fails with RESOURCE_EXHAUSTED when its unread bytes exceed the
/// user's budget.
pub(super) struct BacklogBody {
    backlog: Arc<Mutex<Backlog>>,
    task: AbortHandle,
}

impl BacklogBody {
    pub fn new(inner: Body, permit: Arc<Permit>) -> Self {
        let backlog = Arc::new(Mutex::new(Backlog {
            parts: VecDeque::new(),
            bytes: 0,
            charge: Charge::new(permit),
            end: None,
            reader: None,
        }));
        let task = tokio::spawn(fill(Arc::downgrade(&backlog), inner)).abort_handle();
        Self { backlog, task }
    }
}

/// Copies a body until it ends or the backlog is full.
/// The reference is weak, so a dropped body frees its charge before the abort reaches this task.
async fn fill(backlog: Weak<Mutex<Backlog>>, mut body: Body) {
    loop {
        let frame = body.frame().await;
        let Some(backlog) = backlog.upgrade() else {
            return;
        };
        let mut backlog = backlog.lock();
        match frame {
            // A frame without data has trailers. They are dropped.
            Some(Ok(frame)) => backlog.push(frame.data_ref().map_or(&[], |data| data)),
            Some(Err(status)) => backlog.end = Some(Err(status)),
            None => backlog.end = Some(Ok(())),
        }
        if let Some(reader) = backlog.reader.take() {
            reader.wake();
        }
        if backlog.end.is_some() {
            return;
        }
    }
}

impl Drop for BacklogBody {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl http_body::Body for BacklogBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let backlog = &mut *self.backlog.lock();
        if let Some(part) = backlog.parts.pop_front() {
            backlog.bytes -= part.capacity();
            backlog.charge.resize(backlog.bytes);
            return Poll::Ready(Some(Ok(Frame::data(part.into()))));
        }
        match &mut backlog.end {
            // An error is returned once. Later polls see an ordinary end.
            Some(end) => Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err)),
            None => {
                backlog.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http_body_util::StreamBody;

    use super::*;
    use crate::admission::budget::{Budgets, Class, Holder};
    use crate::admission::limits::Limits;

    /// A stream of these frames, which the node has not read. Its user has a budget of 1 MiB.
    async fn unread(frames: Vec<Bytes>) -> BacklogBody {
        let budgets = Budgets::new(&Limits {
            user_bytes_max: 1 << 20,
            ..Limits::default()
        });
        let permit = budgets.admit(Holder::User(b"eve"[..].into()), Class::Stream, None);
        let frames = stream::iter(frames).map(|data| Ok::<_, Status>(Frame::data(data)));
        let body = Body::new(StreamBody::new(frames));
        let body = BacklogBody::new(body, permit.expect("a permit"));
        while !body.task.is_finished() {
            tokio::task::yield_now().await;
        }
        body
    }

    #[tokio::test]
    async fn unread_stream_holds_no_read_buffer() {
        let buffer: Bytes = (0..50_000_u32).map(|number| number as u8).collect();
        let frames = buffer.chunks(7).map(|data| buffer.slice_ref(data));
        let body = unread(frames.collect()).await;
        assert!(buffer.is_unique());
        let read = body.collect().await.expect("the whole body");
        assert_eq!(read.to_bytes(), buffer);
    }

    #[tokio::test]
    async fn unread_stream_fails_when_it_exceeds_budget() {
        let mut body = unread(vec![Bytes::from(vec![0; 16 << 10]); 100]).await;
        let status = body.frame().await.and_then(Result::err);
        let reason = status.as_ref().map(carillon_api::error::reason);
        assert_eq!(reason.as_deref(), Some("RATE_LIMITED"));
    }
}
