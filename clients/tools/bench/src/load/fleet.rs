//! Users on `Connect` streams, with many streams on each TCP connection.
//!
//! [`Fleet`] owns the streams. One task reads each stream, and the load generator writes to it. The
//! task passes received frames to one [`Listener`] immediately, on the same thread.
//!
//! Invariant: a stream has at most [`SENDS_IN_FLIGHT_MAX`] unanswered sends.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{StreamExt, TryStreamExt};
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::load::dialer::Dialer;
use crate::load::frames::{
    self, ClientFrameKind, Content, CursorAck, FrameReader, Heartbeat, Hello, Send, ServerFrame,
    ServerFrameKind, Watch, Welcome,
};
use crate::load::wire::{Connection, Traffic, WireError};

/// The protocol's limit for unanswered sends on one stream.
pub const SENDS_IN_FLIGHT_MAX: u32 = 256;
#[cfg(test)]
const _: () = assert!(SENDS_IN_FLIGHT_MAX == carillon_proto::limits::SENDS_IN_FLIGHT_MAX);
/// Number of connections and streams that are opened concurrently.
const OPENING_MAX: usize = 64;
/// Time limit for the response to a `Hello`.
const WELCOME_LIMIT: Duration = Duration::from_secs(15);
/// Interval between groups of heartbeats. The streams send them in groups to spread the load.
const HEARTBEAT_SLICE: Duration = Duration::from_millis(50);

/// A clock that counts nanoseconds since the start of the benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Returns the current time. Wraps after 584 years.
    pub fn now_ns(self) -> u64 {
        self.0.elapsed().as_nanos() as u64
    }
}

/// Receives the events of the streams. `now_ns` is the time at which the frame was read. `user` is
/// the user's index in the list from which the fleet was created.
pub trait Listener: std::marker::Send + Sync + 'static {
    /// A send was acknowledged.
    fn sent(&self, user: usize, request_id: u64, now_ns: u64);
    /// A send was rejected, with the server's reason.
    fn failed(&self, user: usize, request_id: u64, reason: &str);
    /// The server told the user to send nothing before `until_ns`.
    fn rate_limited(&self, _user: usize, _until_ns: u64) {}
    /// An inbox entry with custom content arrived.
    fn delivered(&self, _user: usize, _data: &Bytes, _now_ns: u64) {}
    /// The stream skipped inbox entries, either announced by a resync or without notice.
    fn missed(&self, _user: usize, _entries: u64, _announced: bool) {}
    /// The stream ended. `unanswered` sends will get no answer.
    fn ended(&self, user: usize, why: &str, unanswered: u32);
}

/// Why a message was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendError {
    /// The stream has the maximum number of unanswered sends.
    InFlight,
    Ended,
}

pub struct Fleet {
    clock: Clock,
    slots: Vec<StreamSlot>,
    traffic: Vec<Arc<Traffic>>,
    listener: Arc<dyn Listener>,
}

struct StreamSlot {
    /// `None` after the stream has ended.
    out: Mutex<Option<SendStream<Bytes>>>,
    in_flight: AtomicU32,
    /// The last inbox entry that has arrived, and the last one that a `CursorAck` has confirmed.
    inbox_seq: AtomicU64,
    acked_seq: AtomicU64,
}

impl StreamSlot {
    /// Sends a frame without a response.
    fn send_without_id(&self, frame: ClientFrameKind) -> Result<(), SendError> {
        self.send(0, frame)
    }

    fn send(&self, request_id: u64, frame: ClientFrameKind) -> Result<(), SendError> {
        let mut out = self.out.lock().unwrap_or_else(PoisonError::into_inner);
        let stream = out.as_mut().ok_or(SendError::Ended)?;
        stream
            .send_data(frames::encode(request_id, frame), false)
            .map_err(|_| SendError::Ended)
    }
}

/// A stream after `Hello` and `Welcome`.
struct WelcomedStream {
    user: usize,
    out: SendStream<Bytes>,
    read: RecvStream,
    frame_reader: FrameReader,
    welcome: Welcome,
}

impl Fleet {
    /// Connects each user once, over `channels` TCP connections that are distributed over the
    /// addresses. The streams then send heartbeats automatically.
    pub async fn connect(
        clock: Clock,
        addresses: &[String],
        users: &[String],
        channels: usize,
        listener: Arc<dyn Listener>,
    ) -> Result<Arc<Self>, WireError> {
        let channels = channels.clamp(1, users.len().max(1));
        // A node closes a connection that begins no call in time. So each one opens its first
        // stream at once.
        let dialed: Vec<_> = futures_util::stream::iter(0..channels)
            .map(|channel| async move {
                let address = &addresses[channel % addresses.len()];
                let connection = Connection::dial(address, &Dialer::default()).await?;
                let first = match users.get(channel) {
                    Some(id) => Some(open(channel, id, &connection).await?),
                    None => None,
                };
                Ok::<_, WireError>((connection, first))
            })
            .buffered(OPENING_MAX)
            .try_collect()
            .await?;
        let (connections, first): (Vec<Connection>, Vec<_>) = dialed.into_iter().unzip();

        let others = users.iter().enumerate().skip(channels);
        let others: Vec<WelcomedStream> = futures_util::stream::iter(others)
            .map(|(user, id)| open(user, id, &connections[user % channels]))
            .buffered(OPENING_MAX)
            .try_collect()
            .await?;
        let mut opened: Vec<WelcomedStream> = first.into_iter().flatten().chain(others).collect();

        let interval_ms = opened.iter().map(|o| o.welcome.heartbeat_interval_ms).min();
        let mut readers = Vec::with_capacity(opened.len());
        let mut slots = Vec::with_capacity(opened.len());
        for stream in opened.drain(..) {
            slots.push(StreamSlot {
                out: Mutex::new(Some(stream.out)),
                in_flight: AtomicU32::new(0),
                inbox_seq: AtomicU64::new(stream.welcome.inbox_head),
                acked_seq: AtomicU64::new(stream.welcome.inbox_head),
            });
            readers.push((stream.user, stream.read, stream.frame_reader));
        }
        let fleet = Arc::new(Self {
            clock,
            slots,
            traffic: connections.iter().map(|c| c.traffic.clone()).collect(),
            listener,
        });

        for (user, read, frame_reader) in readers {
            tokio::spawn(fleet.clone().read(user, read, frame_reader));
        }
        let heartbeat = Duration::from_millis(interval_ms.unwrap_or(15_000).max(100).into());
        tokio::spawn(fleet.clone().send_heartbeats(heartbeat));
        Ok(fleet)
    }

    pub fn connections(&self) -> usize {
        self.traffic.len()
    }

    pub fn streams(&self) -> usize {
        self.slots.len()
    }

    /// Returns the bytes sent and received so far on all connections.
    pub fn bytes(&self) -> (u64, u64) {
        self.traffic.iter().fold((0, 0), |sum, traffic| {
            let (sent, received) = traffic.bytes();
            (sum.0 + sent, sum.1 + received)
        })
    }

    /// Sends a message as a user. The listener receives the answer.
    pub fn send(
        &self,
        user: usize,
        request_id: u64,
        conversation: Bytes,
        client_message_id: String,
        content: Content,
    ) -> Result<(), SendError> {
        let slot = &self.slots[user];
        if slot.in_flight.load(Ordering::Relaxed) >= SENDS_IN_FLIGHT_MAX {
            return Err(SendError::InFlight);
        }
        let send = Send {
            conversation_id: conversation,
            client_message_id,
            content: Some(content),
        };
        slot.send(request_id, ClientFrameKind::Send(send))?;
        slot.in_flight.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Enters a room on every stream.
    pub fn enter(&self, room: &Bytes) {
        for slot in &self.slots {
            let watch = Watch {
                conversation_ids: vec![room.clone()],
                ..Watch::default()
            };
            // The reader of the stream reports its end.
            let _ = slot.send_without_id(ClientFrameKind::Watch(watch));
        }
    }

    /// Acknowledges the received inbox entries once a period, on every stream that has new ones.
    pub async fn acknowledge_every(self: Arc<Self>, period: Duration) {
        self.for_each_spread(period, |slot| {
            let inbox_seq = slot.inbox_seq.load(Ordering::Relaxed);
            if slot.acked_seq.swap(inbox_seq, Ordering::Relaxed) != inbox_seq {
                // The reader of the stream reports its end.
                let _ = slot.send_without_id(ClientFrameKind::CursorAck(CursorAck { inbox_seq }));
            }
        })
        .await;
    }

    /// Sends heartbeats twice as often as the server requires.
    async fn send_heartbeats(self: Arc<Self>, period: Duration) {
        self.for_each_spread(period / 2, |slot| {
            // The reader of the stream reports its end.
            let _ = slot.send_without_id(ClientFrameKind::Heartbeat(Heartbeat { nonce: 0 }));
        })
        .await;
    }

    /// Calls `act` for every stream once a period, a few at a time. Never returns.
    async fn for_each_spread(&self, period: Duration, act: impl Fn(&StreamSlot)) {
        let slices = (period.as_millis() / HEARTBEAT_SLICE.as_millis()).max(1) as usize;
        let step = self.slots.len().div_ceil(slices).max(1);
        let mut ticks = interval(HEARTBEAT_SLICE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            for slice in self.slots.chunks(step) {
                ticks.tick().await;
                slice.iter().for_each(&act);
            }
            // Waits out the rest of the period if there are fewer streams than time slices.
            for _ in self.slots.len().div_ceil(step)..slices {
                ticks.tick().await;
            }
        }
    }

    /// Reads a stream until it ends.
    async fn read(
        self: Arc<Self>,
        user: usize,
        mut read: RecvStream,
        mut frame_reader: FrameReader,
    ) {
        let why = self.read_frames(user, &mut read, &mut frame_reader).await;
        let slot = &self.slots[user];
        let mut out = slot.out.lock().unwrap_or_else(PoisonError::into_inner);
        *out = None;
        drop(out);
        let unanswered = slot.in_flight.swap(0, Ordering::Relaxed);
        self.listener.ended(user, &why, unanswered);
    }

    /// Processes frames until the stream ends. Returns the reason.
    async fn read_frames(
        &self,
        user: usize,
        read: &mut RecvStream,
        frame_reader: &mut FrameReader,
    ) -> String {
        loop {
            let now_ns = self.clock.now_ns();
            loop {
                match frame_reader.next() {
                    Ok(None) => break,
                    Ok(Some(message)) => match ServerFrame::decode(message) {
                        Ok(frame) => {
                            if let Some(why) = self.on_frame(user, frame, now_ns) {
                                return why;
                            }
                        }
                        Err(error) => return format!("unreadable frame: {error}"),
                    },
                    Err(error) => return error.to_string(),
                }
            }

            match read.data().await {
                Some(Ok(chunk)) => {
                    // This fails only if the stream has ended, which the next read reports.
                    let _ = read.flow_control().release_capacity(chunk.len());
                    frame_reader.push(chunk);
                }
                Some(Err(error)) => return format!("stream failed: {error}"),
                None => return "stream was closed".to_owned(),
            }
        }
    }

    /// Processes one frame. Returns a reason if the frame ends the stream.
    fn on_frame(&self, user: usize, frame: ServerFrame, now_ns: u64) -> Option<String> {
        let slot = &self.slots[user];
        match frame.frame {
            Some(ServerFrameKind::InboxEntry(delivery)) => {
                // Inbox entries are numbered without gaps, so any other step is a loss or a repeat.
                let before = slot.inbox_seq.swap(delivery.inbox_seq, Ordering::Relaxed);
                if delivery.inbox_seq != before + 1 {
                    let entries = delivery.inbox_seq.abs_diff(before + 1);
                    self.listener.missed(user, entries, false);
                }

                let content = delivery.message.and_then(|message| message.content);
                if let Some(custom) = content.and_then(Content::into_custom) {
                    self.listener.delivered(user, &custom.data, now_ns);
                }
            }
            Some(ServerFrameKind::TimelineMessage(message)) => {
                if let Some(custom) = message.content.and_then(Content::into_custom) {
                    self.listener.delivered(user, &custom.data, now_ns);
                }
            }

            // Each send ends with one of these two answers.
            Some(ServerFrameKind::SendAck(sent)) => {
                slot.in_flight.fetch_sub(1, Ordering::Relaxed);
                self.listener.sent(user, sent.request_id, now_ns);
            }
            Some(ServerFrameKind::Error(error)) => {
                slot.in_flight.fetch_sub(1, Ordering::Relaxed);
                self.listener.failed(user, error.request_id, &error.reason);
                if let Some(wait_ns) = error.wait_ns() {
                    self.listener
                        .rate_limited(user, now_ns.saturating_add(wait_ns));
                }
            }

            // The node has skipped entries and says so. The next entry must not count them again.
            Some(ServerFrameKind::Resync(resync)) => {
                slot.inbox_seq.store(resync.to_inbox_seq, Ordering::Relaxed);
                let entries = resync.to_inbox_seq.saturating_sub(resync.after_inbox_seq);
                self.listener.missed(user, entries, true);
            }

            Some(ServerFrameKind::Disconnect(disconnect)) => {
                return Some(format!(
                    "disconnected ({}): {}",
                    disconnect.reason, disconnect.message
                ));
            }

            Some(
                ServerFrameKind::Welcome(_)
                | ServerFrameKind::HeartbeatAck(_)
                | ServerFrameKind::WatchAck(_)
                | ServerFrameKind::Presence(_)
                | ServerFrameKind::LiveMessage(_),
            )
            | None => {}
        }
        None
    }
}

/// Opens a user's stream, sends the `Hello`, and waits for the `Welcome`.
async fn open(user: usize, id: &str, connection: &Connection) -> Result<WelcomedStream, WireError> {
    let (mut out, mut read) = connection.open().await?;
    let hello = ClientFrameKind::Hello(Hello {
        user_id: id.to_owned(),
        device_id: "bench".to_owned(),
        platform: "bench".to_owned(),
        inbox_cursor: None,
        handover: false,
        // A benchmark chooses the node of each stream, and does not reconnect.
        pinned: true,
    });
    out.send_data(frames::encode(0, hello), false)
        .map_err(|source| connection.broken(source))?;

    let mut frame_reader = FrameReader::default();
    let welcomed = timeout(WELCOME_LIMIT, async {
        loop {
            let Some(chunk) = read.data().await else {
                let status = read.trailers().await.ok().flatten();
                return Err(connection.rejected(status.as_ref()));
            };
            let chunk = chunk.map_err(|source| connection.broken(source))?;
            // This fails only if the stream has ended, which the next read reports.
            let _ = read.flow_control().release_capacity(chunk.len());
            frame_reader.push(chunk);
            let message = frame_reader
                .next()
                .map_err(|error| connection.unexpected(&error.to_string()))?;
            let Some(message) = message else { continue };
            return match ServerFrame::decode(message) {
                Ok(ServerFrame {
                    frame: Some(ServerFrameKind::Welcome(welcome)),
                }) => Ok(welcome),
                other => Err(connection.unexpected(&format!("{other:?}"))),
            };
        }
    });
    let welcome = welcomed.await.map_err(|_| connection.timed_out())??;
    Ok(WelcomedStream {
        user,
        out,
        read,
        frame_reader,
        welcome,
    })
}

/// Counts failures by their reason.
#[derive(Debug, Default, Clone)]
pub struct Reasons(BTreeMap<String, u64>);

/// Maximum number of distinct reasons. All others are counted together.
const REASONS_MAX: usize = 32;

impl Reasons {
    pub fn add(&mut self, reason: &str, count: u64) {
        if let Some(known) = self.0.get_mut(reason) {
            *known += count;
        } else if count > 0 {
            let reason = if self.0.len() < REASONS_MAX {
                reason
            } else {
                "other"
            };
            *self.0.entry(reason.to_owned()).or_default() += count;
        }
    }

    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    pub fn into_map(self) -> BTreeMap<String, u64> {
        self.0
    }
}
