//! Wrappers with which the guard limits the bodies of requests.
//!
//! [`LimitedBody`] limits the size and the time of a unary request. [`PacedBody`] limits how fast a
//! stream is read.
//!
//! The guard is the layer in front of all services. A client must not hold the node's memory with a
//! request that is huge or never ends. A stream has no end, so it is slowed down instead: a user
//! who has sent too much is in *debt*, and is not read until time has paid it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use http_body::Frame;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tonic::Status;
use tonic::body::Body;

use crate::admission::budget::Permit;
use crate::admission::pacer::Pacer;

/// The slowest upload that is accepted: a body gets one more second for this many bytes.
const BODY_BYTES_PER_S_MIN: u32 = 4 << 10;

pub(super) type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// The limits of the body of a unary request.
#[derive(Debug, Clone, Copy)]
pub(super) struct BodyLimit {
    /// Maximum size of the message, in bytes.
    pub bytes_max: usize,
    /// Bytes of the body that are not part of the message.
    pub framing_bytes: usize,
    /// The longest pause, and the time for a small body.
    pub timeout: Duration,
}

/// The body of a unary request. Fails when it is too large, too slow, or exceeds the budget.
pub(super) struct LimitedBody {
    inner: Body,
    limit: BodyLimit,
    /// The call's share of its caller's budget, the memory that this caller may hold on the node.
    permit: Arc<Permit>,
    received_bytes: usize,
    /// Set when the body first has to wait; most never do.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl LimitedBody {
    pub fn new(inner: Body, limit: BodyLimit, permit: Arc<Permit>) -> Self {
        Self {
            inner,
            limit,
            permit,
            received_bytes: 0,
            deadline: None,
        }
    }

    /// Counts bytes that have arrived against the size limit and the budget, and extends the
    /// deadline.
    fn receive(&mut self, bytes: usize) -> Result<(), Failure> {
        self.received_bytes += bytes;
        let (max, framing) = (self.limit.bytes_max, self.limit.framing_bytes);
        let actual = self.received_bytes.saturating_sub(framing);
        if actual > max {
            let limit = "request_bytes_max";
            return Err(Failure::argument_limit(limit, max as u64, actual as u64));
        }
        if let Some(deadline) = &mut self.deadline {
            // The cap keeps a fast start from paying for a pause longer than the timeout.
            let earned = Duration::from_secs(bytes as u64) / BODY_BYTES_PER_S_MIN;
            let later = (deadline.deadline() + earned).min(Instant::now() + self.limit.timeout);
            deadline.as_mut().reset(later);
        }
        self.permit.charge_request(bytes)
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<Failure> {
        let timeout = self.limit.timeout;
        let deadline = self
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(timeout)));
        ready!(deadline.as_mut().poll(cx));
        let message = format!(
            "the request did not arrive within request_timeout ({timeout:?}); send it again, and \
             end its body"
        );
        Poll::Ready(Failure::new(Reason::Timeout, message).with("limit", "request_timeout"))
    }
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let failure = match Pin::new(&mut self.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                match self.receive(frame.data_ref().map_or(0, Bytes::len)) {
                    Ok(()) => return Poll::Ready(Some(Ok(frame))),
                    Err(failure) => failure,
                }
            }
            Poll::Pending => ready!(self.poll_deadline(cx)),
            ended => return ended,
        };
        Poll::Ready(Some(Err(failure.into_status())))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

/// Counts the messages of a gRPC stream without decoding them.
#[derive(Debug, Default)]
struct MessageCounter {
    /// The bytes of the current prefix that have arrived.
    prefix_bytes: u8,
    /// The length in the prefix so far; after the prefix, the bytes of the message that are
    /// missing.
    length: u32,
}

impl MessageCounter {
    /// Returns the number of messages that begin in these next bytes of the stream.
    fn count(&mut self, mut bytes: &[u8]) -> usize {
        let mut messages = 0;
        while let Some((first, rest)) = bytes.split_first() {
            if usize::from(self.prefix_bytes) < GRPC_PREFIX_BYTES {
                messages += usize::from(self.prefix_bytes == 0);
                // The prefix is a flag and four bytes of length. The fifth shift pushes the flag
                // out.
                self.length = self.length << 8 | u32::from(*first);
                self.prefix_bytes += 1;
                bytes = rest;
            } else {
                let skipped = bytes.len().min(self.length as usize);
                self.length -= skipped as u32;
                bytes = &bytes[skipped..];
                if self.length == 0 {
                    self.prefix_bytes = 0;
                }
            }
        }
        messages
    }
}

/// The body of a user's stream. Pauses while the user sends faster than the [`Pacer`] allows.
pub(super) struct PacedBody {
    inner: Body,
    pacer: Pacer,
    counter: MessageCounter,
    /// False until the first read, so that a rejected stream adds no debt. The first read pays in
    /// advance and waits for the user's debt, so that a new stream does not escape a pause.
    has_begun: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

impl PacedBody {
    pub fn new(inner: Body, pacer: Pacer) -> Self {
        Self {
            inner,
            pacer,
            counter: MessageCounter::default(),
            has_begun: false,
            pause: None,
        }
    }
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.pause = self.pacer.begin().map(|until| Box::pin(sleep_until(until)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            // These bytes pass now; their debt delays the next read.
            let messages = self.counter.count(data);
            let until = self.pacer.charge(messages, data.len());
            self.pause = until.map(|until| Box::pin(sleep_until(until)));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use http_body_util::{BodyExt as _, Full, StreamBody};

    use super::*;
    use crate::admission::budget::Budgets;
    use crate::admission::limits::Limits;
    use crate::admission::rate_limiter::RateLimiter;
    use carillon_config::rate_limits::{Rate, RateLimits};

    /// Sends `parts` parts of `bytes`, one each second. Returns the reason of the error, if any.
    async fn upload(parts: usize, bytes: usize) -> Option<String> {
        let parts = futures_util::stream::iter(0..parts).then(move |_| async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Status>(Frame::data(Bytes::from(vec![0; bytes])))
        });
        let limit = BodyLimit {
            bytes_max: 1 << 20,
            framing_bytes: 0,
            timeout: Duration::from_secs(10),
        };
        let permit = Budgets::new(&Limits::default()).admit_anonymous(None, false);
        let body = Body::new(StreamBody::new(parts));
        let body = LimitedBody::new(body, limit, permit.expect("a permit"));
        let status = body.collect().await.err()?;
        Some(carillon_api::error::reason(&status))
    }

    #[tokio::test(start_paused = true)]
    async fn body_may_be_slow_but_not_endless() {
        assert_eq!(upload(128, 8 << 10).await, None);
        assert_eq!(upload(129, 8 << 10).await.as_deref(), Some("TOO_LARGE"));
        assert_eq!(upload(128, 1).await.as_deref(), Some("TIMEOUT"));
    }

    #[tokio::test(start_paused = true)]
    async fn new_stream_waits_for_debt_of_cancelled_one() {
        let limiter = Arc::new(RateLimiter::new(RateLimits::default()));
        let rate = Rate {
            per_second: 100,
            burst: 1_000,
        };
        let first_part_takes = async |user: &[u8]| {
            let began = Instant::now();
            let messages = Full::new(Bytes::from(vec![0; 3_000 * GRPC_PREFIX_BYTES]));
            let pacer = Pacer::new(limiter.clone(), user, rate);
            let part = PacedBody::new(Body::new(messages), pacer).frame().await;
            assert!(part.is_some_and(|part| part.is_ok()));
            began.elapsed().as_secs()
        };
        assert_eq!(first_part_takes(b"eve").await, 0);
        assert_eq!(first_part_takes(b"ann").await, 0);
        assert_eq!(first_part_takes(b"eve").await, 20);
    }

    #[test]
    fn messages_are_counted_in_parts_of_any_size() {
        let message = |bytes: u16| {
            let [high, low] = bytes.to_be_bytes();
            [vec![0, 0, 0, high, low], vec![7; bytes.into()]].concat()
        };
        let stream = [message(0), message(300), message(0), message(1)].concat();
        for size in 1..=stream.len() {
            let mut counter = MessageCounter::default();
            let counts = stream.chunks(size).map(|part| counter.count(part));
            assert_eq!(counts.sum::<usize>(), 4, "{size} bytes at a time");
        }
    }
}
