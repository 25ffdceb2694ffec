//! A link: a multiplexed, bidirectional stream of frames to a peer that batches small writes.
//!
//! A link owns the bytes that wait to be sent and the requests that wait for a response. It exists
//! as long as the peer is known. Its connections come and go, each with its own epoch. A link
//! consumes and produces `Bytes` and does not know the transport. Senders encode directly into one
//! buffer. The task that drives the connection takes a *packet* whenever the transport can write:
//! the buffered frames, up to about `PACKET_BYTES_TARGET`. So frames sent in between share a write.
//!
//! A request carries a number, its *correlation*, which the response repeats.
//!
//! Invariants:
//! - buffered ≤ `link_buffer_bytes_max`.
//! - A frame is written completely or not at all.
//! - Frames of one epoch are neither sent nor answered in another.
//! - Every waiting request gets its response or an error.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use carillon_types::ids::{NodeId, ShardId};
use futures_util::Stream;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::frame::{FrameKind, packet_length, put_frame};

/// Default of `link_buffer_bytes_max`.
pub const LINK_BUFFER_BYTES_DEFAULT: usize = 64 << 20;
/// The most that one measurement adds to [`Link::network_round_trip`], in microseconds.
/// So one slow answer of a busy peer barely counts, while a longer path shows after several.
const NETWORK_ROUND_TRIP_RISE_US_MAX: u64 = 2_000;
/// Buffer capacity in bytes that an idle link keeps.
const BUFFER_CAPACITY_BYTES: usize = 64 << 10;

/// The number of a link's connection. It increases with each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkEpoch(u64);

/// The state of a link, for watchers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkState {
    /// Whether a connection is open.
    pub up: bool,
    /// The newest connection, open or closed.
    pub epoch: LinkEpoch,
}

/// Counters of a link since its creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkStats {
    /// Frames accepted for sending.
    pub frames: u64,
    /// Packets passed to the transport.
    pub packets: u64,
    /// Bytes passed to the transport.
    pub bytes: u64,
    /// Frames rejected because the buffer was full or the frame too large.
    pub rejected: u64,
    /// Streams of append requests that were started, including heartbeats and retries, also while
    /// the link is down. Their rate is that of the heartbeats and of the back-off.
    pub append_streams: u64,
}

impl std::iter::Sum for LinkStats {
    fn sum<I: Iterator<Item = Self>>(links: I) -> Self {
        links.fold(Self::default(), |sum, link| Self {
            frames: sum.frames + link.frames,
            packets: sum.packets + link.packets,
            bytes: sum.bytes + link.bytes,
            rejected: sum.rejected + link.rejected,
            append_streams: sum.append_streams + link.append_streams,
        })
    }
}

/// The link was down, or went down before the response arrived. The peer may or may not have
/// handled the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the link to node {} is down or its buffer is full", peer.0)]
pub struct LinkLostError {
    /// The peer.
    pub peer: NodeId,
}

struct SendBuffer {
    buffer: BytesMut,
    /// Wakes the task that polls the [`OutStream`].
    waker: Option<Waker>,
    epoch: u64,
    up: bool,
}

/// A multiplexed stream of frames to a peer. It survives the loss of a connection.
pub struct Link {
    peer: NodeId,
    buffer_bytes_max: usize,
    outgoing: Mutex<SendBuffer>,
    /// The requests that wait for responses, by correlation.
    waiting: Mutex<HashMap<u64, Arc<Responses>>>,
    correlation: AtomicU64,
    state: watch::Sender<LinkState>,
    /// The epoch in which the peer last sent data.
    active_epoch: AtomicU64,
    /// 0 until the first measurement, like the next field. So a measured value is at least 1.
    round_trip_us: AtomicU64,
    network_round_trip_us: AtomicU64,
    frames: AtomicU64,
    packets: AtomicU64,
    bytes: AtomicU64,
    rejected: AtomicU64,
    append_streams: AtomicU64,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link")
            .field("peer", &self.peer)
            .field("state", &*self.state.borrow())
            .finish_non_exhaustive()
    }
}

impl Link {
    /// Creates a link that is down. `buffer_bytes_max` is the number of bytes that may wait to be
    /// sent; above it, sends fail.
    pub fn new(peer: NodeId, buffer_bytes_max: usize) -> Arc<Link> {
        let state = LinkState {
            up: false,
            epoch: LinkEpoch(0),
        };
        Arc::new(Link {
            peer,
            buffer_bytes_max,
            outgoing: Mutex::new(SendBuffer {
                buffer: BytesMut::new(),
                waker: None,
                epoch: 0,
                up: false,
            }),
            waiting: Mutex::default(),
            correlation: AtomicU64::new(1),
            state: watch::Sender::new(state),
            active_epoch: AtomicU64::new(0),
            round_trip_us: AtomicU64::new(0),
            network_round_trip_us: AtomicU64::new(0),
            frames: AtomicU64::new(0),
            packets: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            append_streams: AtomicU64::new(0),
        })
    }

    /// The node at the other end.
    pub fn peer(&self) -> NodeId {
        self.peer
    }

    /// Whether a connection is open.
    pub fn is_up(&self) -> bool {
        self.state.borrow().up
    }

    /// Records that the peer has sent something over this connection. An open connection alone does
    /// not show that the peer works: the kernel accepts connections for a paused process too.
    pub fn record_activity(&self, epoch: LinkEpoch) {
        // Late data of an old connection must not replace the record of a newer one.
        self.active_epoch.fetch_max(epoch.0, Ordering::AcqRel);
    }

    /// Whether a connection is open over which the peer has sent something.
    pub fn is_responsive(&self) -> bool {
        let state = *self.state.borrow();
        state.up && self.active_epoch.load(Ordering::Acquire) == state.epoch.0
    }

    /// Records a measured round trip, in microseconds.
    pub fn record_round_trip(&self, duration_us: u64) {
        self.round_trip_us
            .store(duration_us.max(1), Ordering::Relaxed);
        let network_us = match self.network_round_trip_us.load(Ordering::Relaxed) {
            0 => duration_us,
            before_us => duration_us.min(before_us + NETWORK_ROUND_TRIP_RISE_US_MAX),
        };
        self.network_round_trip_us
            .store(network_us.max(1), Ordering::Relaxed);
    }

    /// The round trip without the waits for busy nodes: a minimum that follows a longer path slowly.
    /// Zero before the first measurement.
    pub fn network_round_trip(&self) -> Duration {
        Duration::from_micros(self.network_round_trip_us.load(Ordering::Relaxed))
    }

    /// The last round trip, in microseconds. `None` before the first one, and while the peer does
    /// not respond.
    pub fn round_trip_us(&self) -> Option<u64> {
        let duration_us = self.round_trip_us.load(Ordering::Relaxed);
        (duration_us > 0 && self.is_responsive()).then_some(duration_us)
    }

    /// Watches the state of the connection.
    pub fn watch(&self) -> watch::Receiver<LinkState> {
        self.state.subscribe()
    }

    /// Returns the link's counters.
    pub fn stats(&self) -> LinkStats {
        LinkStats {
            frames: self.frames.load(Ordering::Relaxed),
            packets: self.packets.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            rejected: self.rejected.load(Ordering::Relaxed),
            append_streams: self.append_streams.load(Ordering::Relaxed),
        }
    }

    /// Counts a stream of append requests.
    pub(crate) fn count_append_stream(&self) {
        self.append_streams.fetch_add(1, Ordering::Relaxed);
    }

    /// Queues a frame whose body `write` appends to the given buffer. Returns false and queues
    /// nothing if the link is down, its buffer is full, or the frame exceeds
    /// [`crate::FRAME_BYTES_MAX`]. `write` runs under the link's lock, so it must only encode.
    #[must_use]
    pub fn send(
        &self,
        kind: FrameKind,
        shard: ShardId,
        correlation: u64,
        write: impl FnOnce(&mut BytesMut),
    ) -> bool {
        self.send_when(None, kind, shard, correlation, write)
    }

    /// Like [`Link::send`], but only into the connection `epoch`. Responses must use this method:
    /// on a newer connection, the peer may be a new process that reuses correlations.
    #[must_use]
    pub fn respond(
        &self,
        epoch: LinkEpoch,
        shard: ShardId,
        correlation: u64,
        write: impl FnOnce(&mut BytesMut),
    ) -> bool {
        self.send_when(
            Some(epoch.0),
            FrameKind::RESPONSE,
            shard,
            correlation,
            write,
        )
    }

    fn send_when(
        &self,
        epoch: Option<u64>,
        kind: FrameKind,
        shard: ShardId,
        correlation: u64,
        write: impl FnOnce(&mut BytesMut),
    ) -> bool {
        let waker = {
            let mut outgoing = self.outgoing.lock();
            if !outgoing.up || epoch.is_some_and(|epoch| epoch != outgoing.epoch) {
                return false;
            }
            let before = outgoing.buffer.len();
            let full = before >= self.buffer_bytes_max;
            if full || put_frame(&mut outgoing.buffer, kind, shard, correlation, write).is_none() {
                self.rejected.fetch_add(1, Ordering::Relaxed);
                return false;
            }
            // The size of a frame is known only after it is written.
            if outgoing.buffer.len() > self.buffer_bytes_max {
                outgoing.buffer.truncate(before);
                self.rejected.fetch_add(1, Ordering::Relaxed);
                return false;
            }
            outgoing.waker.take()
        };
        self.frames.fetch_add(1, Ordering::Relaxed);
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }

    /// Opens a new connection and returns the stream of its outgoing packets. An older connection
    /// ends: its stream stops, its waiting frames are dropped, and its waiting requests get an
    /// error.
    pub fn open(self: &Arc<Self>) -> OutStream {
        let (epoch, waker) = {
            let mut outgoing = self.outgoing.lock();
            outgoing.epoch += 1;
            outgoing.up = true;
            outgoing.buffer = BytesMut::with_capacity(BUFFER_CAPACITY_BYTES);
            (outgoing.epoch, outgoing.waker.take())
        };
        self.after_change(
            LinkState {
                up: true,
                epoch: LinkEpoch(epoch),
            },
            waker,
        );
        OutStream {
            link: Arc::clone(self),
            epoch,
        }
    }

    /// Closes the connection `epoch`. Does nothing if there is a newer one.
    pub fn close(&self, epoch: LinkEpoch) {
        let waker = {
            let mut outgoing = self.outgoing.lock();
            if outgoing.epoch != epoch.0 || !outgoing.up {
                return;
            }
            outgoing.up = false;
            outgoing.buffer = BytesMut::new();
            outgoing.waker.take()
        };
        self.after_change(LinkState { up: false, epoch }, waker);
    }

    /// Fails the waiting requests and publishes the state, after a connection has opened or closed.
    fn after_change(&self, state: LinkState, waker: Option<Waker>) {
        if let Some(waker) = waker {
            waker.wake();
        }
        // A request that registers after this line and sends in the new epoch is unaffected. A
        // request that registers just before gets an error although it was not affected, and is
        // retried.
        let lost: Vec<_> = self.waiting.lock().drain().collect();
        for (_, responses) in lost {
            responses.push(Err(LinkLostError { peer: self.peer }));
        }

        // This runs outside the lock, so concurrent opens and closes may arrive in any order. The
        // state only moves forward: to a later epoch, or from up to down within one.
        self.state.send_if_modified(|current| {
            let newer = state.epoch > current.epoch || (state.epoch == current.epoch && !state.up);
            let changed = newer && *current != state;
            if changed {
                *current = state;
            }
            changed
        });
    }

    /// Passes the body of a response frame to the waiting request. Drops the response if no request
    /// waits for it.
    pub fn on_response(&self, correlation: u64, body: Bytes) {
        let responses = self.waiting.lock().get(&correlation).cloned();
        if let Some(responses) = responses {
            responses.push(Ok(body));
        }
    }

    /// Sends a frame and waits for its response. There is no timeout, but the loss of the link ends
    /// the wait. Dropping the future cancels the request.
    pub async fn call(
        self: &Arc<Self>,
        kind: FrameKind,
        shard: ShardId,
        write: impl FnOnce(&mut BytesMut),
    ) -> Result<Bytes, LinkLostError> {
        // Registers before it sends, so that the response cannot arrive first.
        let exchange = self.exchange();
        if !self.send(kind, shard, exchange.correlation(), write) {
            return Err(LinkLostError { peer: self.peer });
        }
        std::future::poll_fn(|cx| exchange.poll_response(cx)).await
    }

    /// Registers a new correlation for responses.
    /// Unlike with [`Link::call`], several requests may share it, and each gets a response.
    pub(crate) fn exchange(self: &Arc<Self>) -> Exchange {
        let correlation = self.correlation.fetch_add(1, Ordering::Relaxed);
        let responses = Arc::new(Responses::default());
        self.waiting
            .lock()
            .insert(correlation, Arc::clone(&responses));
        Exchange {
            link: Arc::clone(self),
            correlation,
            responses,
        }
    }
}

/// A correlation in use, with the responses that have arrived for it. Dropping it discards them.
pub(crate) struct Exchange {
    link: Arc<Link>,
    correlation: u64,
    responses: Arc<Responses>,
}

impl Exchange {
    pub(crate) fn correlation(&self) -> u64 {
        self.correlation
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.link
    }

    pub(crate) fn poll_response(&self, cx: &mut Context<'_>) -> Poll<Result<Bytes, LinkLostError>> {
        let mut queue = self.responses.0.lock();
        match queue.arrived.pop_front() {
            Some(response) => Poll::Ready(response),
            None => {
                if !queue
                    .waker
                    .as_ref()
                    .is_some_and(|waker| waker.will_wake(cx.waker()))
                {
                    queue.waker = Some(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.link.waiting.lock().remove(&self.correlation);
    }
}

/// Responses in the order of arrival. Their number is at most that of the requests in flight on the
/// correlation, which the requester limits.
#[derive(Default)]
struct Responses(Mutex<ResponseQueue>);

#[derive(Default)]
struct ResponseQueue {
    arrived: VecDeque<Result<Bytes, LinkLostError>>,
    waker: Option<Waker>,
}

impl Responses {
    fn push(&self, response: Result<Bytes, LinkLostError>) {
        let waker = {
            let mut queue = self.0.lock();
            queue.arrived.push_back(response);
            queue.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The outgoing packets of one connection. Each consists of whole frames. The stream ends when the
/// connection is closed or replaced. Dropping the stream closes the connection.
pub struct OutStream {
    link: Arc<Link>,
    epoch: u64,
}

impl OutStream {
    /// The connection to which the stream belongs.
    pub fn epoch(&self) -> LinkEpoch {
        LinkEpoch(self.epoch)
    }
}

impl Stream for OutStream {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let mut outgoing = self.link.outgoing.lock();
        if outgoing.epoch != self.epoch || !outgoing.up {
            return Poll::Ready(None);
        }
        if outgoing.buffer.is_empty() {
            if !outgoing
                .waker
                .as_ref()
                .is_some_and(|waker| waker.will_wake(cx.waker()))
            {
                outgoing.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        }
        let length = packet_length(&outgoing.buffer);
        let packet = outgoing.buffer.split_to(length).freeze();
        drop(outgoing);
        self.link.packets.fetch_add(1, Ordering::Relaxed);
        self.link
            .bytes
            .fetch_add(packet.len() as u64, Ordering::Relaxed);
        Poll::Ready(Some(packet))
    }
}

impl Drop for OutStream {
    fn drop(&mut self) {
        self.link.close(LinkEpoch(self.epoch));
    }
}

/// The links of a node for Raft traffic, one for each peer. A link is created when its peer is
/// first used, and is down until the server connects it.
#[derive(Debug)]
pub struct Links {
    buffer_bytes_max: usize,
    links: RwLock<HashMap<NodeId, Arc<Link>>>,
}

impl Links {
    /// Creates an empty set. `buffer_bytes_max` applies to each link.
    pub fn new(buffer_bytes_max: usize) -> Arc<Links> {
        Arc::new(Links {
            buffer_bytes_max,
            links: RwLock::default(),
        })
    }

    /// Returns the link to `peer`. Creates it if it does not exist.
    pub fn link(&self, peer: NodeId) -> Arc<Link> {
        if let Some(link) = self.links.read().get(&peer) {
            return Arc::clone(link);
        }
        let mut links = self.links.write();
        Arc::clone(
            links
                .entry(peer)
                .or_insert_with(|| Link::new(peer, self.buffer_bytes_max)),
        )
    }

    /// Returns all links in any order.
    pub fn all(&self) -> Vec<Arc<Link>> {
        self.links.read().values().cloned().collect()
    }
}
