//! A device of the load: it sends, listens, reads and marks, and records what it sees.
//!
//! It owns its history, its unanswered messages and its inbox position. Invariants: at most
//! `in_flight_max` messages are unanswered. All attempts of a message have the same client message
//! id. The messages in `outstanding` are in the order of their first attempt.

mod receiving;
mod sending;
mod unary;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use carillon_proto::v1;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};

use super::calls::{self, CallResult};
use super::inbox::Inbox;
use super::plan::LoadOptions;
use super::stream::{OpenError, OpenStream};
use super::{Phase, Position, Progress};
use crate::access::Target;
use crate::harness::WAVE;
use crate::history::{
    At, ClientMessageId, Clock, ConversationId, DeviceHistory, Event, InboxSeq, Record, Seq,
    StreamNumber, UserId,
};
use crate::rpc::Chat;

/// Interval of heartbeats. The device also checks for due retries then.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// A stream without any frame for this time is closed.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// A send without an answer for this time is retried on another stream.
const ANSWER_LIMIT: Duration = Duration::from_secs(12);
/// Delay before a retry on the same stream, and before the next node is tried.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Between two new messages, a device waits at least as long as its last acknowledgement took, up
/// to this time. Otherwise the load would queue up on a slow machine, and tests of something else
/// would fail from overload.
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// Maximum number of parallel unary calls of a device, without `Sync`.
const CALLS_MAX: usize = 2;

/// Of consecutive failures to connect, every nth is printed.
const FAILURES_PRINTED_EVERY: u32 = 100;

/// The configuration and the shared state of a device.
pub(super) struct DeviceParts {
    pub user: UserId,
    pub name: String,
    pub conversations: Vec<ConversationId>,
    pub targets: Vec<Target>,
    pub nodes: Arc<[Chat]>,
    pub options: Arc<LoadOptions>,
    pub rng: StdRng,
    pub clock: Clock,
    pub progress: Arc<Progress>,
    pub phase: watch::Receiver<Phase>,
    pub position: watch::Sender<Position>,
}

/// A message without an answer.
struct OutgoingMessage {
    conversation: ConversationId,
    client_message_id: ClientMessageId,
    content: v1::Content,
    /// The request on the current stream, and its time.
    request: Option<(u64, Instant)>,
    retry_at: Instant,
}

/// A `mark_read` frame without an answer.
struct OutgoingMark {
    started: At,
    conversation: ConversationId,
    requested: Seq,
}

pub(super) struct Device {
    parts: DeviceParts,
    records: Vec<Record>,
    outstanding: VecDeque<OutgoingMessage>,
    sent: u64,
    /// The time of the last new message.
    sent_at: Instant,
    /// The time from the last acknowledged attempt to its acknowledgement.
    ack_latency: Duration,
    requests: u64,
    stream: StreamNumber,
    /// The last inbox entry that the stream has delivered or reported as skipped.
    streamed: InboxSeq,
    inbox: Inbox,
    sync_after: Instant,
    syncing: bool,
    read_through: HashMap<ConversationId, Seq>,
    delivered_through: HashMap<ConversationId, Seq>,
    /// The last own message that was acknowledged and is not deleted, for each conversation.
    acked_through: HashMap<ConversationId, Seq>,
    calls: JoinSet<CallResult>,
    /// The unanswered `mark_read` frames of the current stream, by request.
    marks: HashMap<u64, OutgoingMark>,
    /// The node of the current stream takes `mark_read` frames. An older release does not.
    has_mark_frame: bool,
    /// Number of calls that change something. The final state is not known before they end.
    changing: usize,
    target: usize,
    last_frame_at: Instant,
    /// Number of consecutive failures to connect.
    failures: u32,
    acked_cursor: InboxSeq,
}

/// Whether to continue with a stream.
#[derive(PartialEq, Eq)]
enum StreamDecision {
    Continue,
    /// Connect to another node.
    Reconnect,
}

impl Device {
    pub fn new(parts: DeviceParts) -> Self {
        let mut parts = parts;
        let target = parts.rng.random_range(0..parts.targets.len());
        Self {
            parts,
            records: Vec::new(),
            outstanding: VecDeque::new(),
            sent: 0,
            sent_at: Instant::now(),
            ack_latency: Duration::ZERO,
            requests: 0,
            stream: StreamNumber(0),
            streamed: InboxSeq(0),
            inbox: Inbox::default(),
            sync_after: Instant::now(),
            syncing: false,
            read_through: HashMap::new(),
            delivered_through: HashMap::new(),
            acked_through: HashMap::new(),
            calls: JoinSet::new(),
            marks: HashMap::new(),
            has_mark_frame: false,
            changing: 0,
            target,
            last_frame_at: Instant::now(),
            failures: 0,
            acked_cursor: InboxSeq(0),
        }
    }

    /// Runs until the phase is [`Phase::Done`].
    pub async fn run(mut self) -> DeviceHistory {
        while self.phase() != Phase::Done {
            self.publish();
            self.stream = self.stream.next();
            let target = &self.parts.targets[self.target];
            let hello = v1::Hello {
                user_id: self.parts.user.to_string(),
                device_id: self.parts.name.clone(),
                platform: "test".to_owned(),
                inbox_cursor: Some(self.inbox.cursor().0),
                ..Default::default()
            };
            match OpenStream::connect(target, hello).await {
                Ok((open, welcome)) => {
                    self.welcomed(&welcome);
                    self.serve(open).await;
                    self.fail_attempts("the stream was closed or full");
                    // Like calls that have failed, they may have taken effect.
                    self.marks.clear();
                }
                Err(OpenError::Transient(why)) => self.not_opened(&why),
                Err(OpenError::Protocol(what)) => self.anomaly(what),
            }
            self.target = (self.target + 1) % self.parts.targets.len();
            // Waits for the delay or a change of the phase. The loop checks the phase next.
            let _ = tokio::time::timeout(RETRY_AFTER, self.parts.phase.changed()).await;
        }
        DeviceHistory {
            user: self.parts.user,
            device: self.parts.name,
            records: self.records,
        }
    }

    fn not_opened(&mut self, why: &str) {
        self.failures += 1;
        if self.failures.is_multiple_of(FAILURES_PRINTED_EVERY) {
            println!(
                "{}/{}: {} attempts to connect failed, the last: {why}",
                self.parts.user, self.parts.name, self.failures
            );
        }
    }

    fn phase(&self) -> Phase {
        *self.parts.phase.borrow()
    }

    fn record(&mut self, event: Event) {
        let at = self.parts.clock.now();
        self.records.push(Record { at, event });
    }

    fn anomaly(&mut self, what: String) {
        self.record(Event::Anomaly { what });
    }

    fn publish(&self) {
        let position = Position {
            cursor: self.inbox.cursor(),
            delivered: self.delivered_through.values().map(|seq| seq.0).sum(),
            outstanding: self.outstanding.len() + self.marks.len() + self.changing,
            has_stopped_sending: self.phase() != Phase::Sending,
        };
        self.parts.position.send_if_modified(|old| {
            let changed = *old != position;
            *old = position;
            changed
        });
    }

    fn welcomed(&mut self, welcome: &v1::Welcome) {
        let inbox_head = InboxSeq(welcome.inbox_head);
        let cursor = self.inbox.cursor();
        if welcome.inbox_cursor != cursor.0 {
            self.anomaly(format!(
                "sent cursor {cursor}, but `Welcome` has {}",
                welcome.inbox_cursor
            ));
        }
        if inbox_head < self.inbox.wanted() {
            self.anomaly(format!(
                "`Welcome` has inbox head {inbox_head}, but entry {} is known",
                self.inbox.wanted()
            ));
        }
        let stream = self.stream;
        self.record(Event::StreamOpened { stream, inbox_head });
        self.has_mark_frame = welcome
            .features
            .iter()
            .any(|name| name == "mark_read_frame");
        self.streamed = inbox_head;
        self.inbox.want(inbox_head);
        self.last_frame_at = Instant::now();
        self.failures = 0;
    }

    async fn serve(&mut self, mut open: OpenStream) {
        for outgoing in &mut self.outstanding {
            outgoing.retry_at = Instant::now();
        }
        if self.resend_due(&open) == StreamDecision::Reconnect {
            return;
        }
        let jitter = self.parts.rng.random_range(0.5..1.5);
        let (options, started) = (&self.parts.options, self.parts.clock.started().into());
        let mut pace = if options.has_bursts {
            interval_at(started, options.send_interval)
        } else {
            interval(options.send_interval.mul_f64(jitter))
        };
        let mut heartbeat = interval_at(started, HEARTBEAT_INTERVAL);
        let mut call = interval(options.call_interval);
        for ticker in [&mut pace, &mut heartbeat, &mut call] {
            ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
        }
        // All arms are cancel-safe: a frame, a tick or a finished call that is not handled now is
        // handled in the next iteration.
        loop {
            let go = tokio::select! {
                frame = open.inbound.message() => match frame {
                    Ok(Some(frame)) => self.on_frame(frame),
                    Ok(None) => StreamDecision::Reconnect,
                    Err(status) => self.on_status(&status),
                },
                _ = pace.tick(), if self.phase() == Phase::Sending => self.send_some(&open),
                () = WAVE.notified(), if self.phase() == Phase::Sending => self.join_wave(&open),
                _ = heartbeat.tick() => self.on_heartbeat(&open),
                _ = call.tick() => self.start_calls(&open),
                Some(done) = self.calls.join_next(), if !self.calls.is_empty() => match done {
                    Ok(done) => self.on_done(done),
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
                changed = self.parts.phase.changed() => {
                    if changed.is_err() { StreamDecision::Reconnect } else { StreamDecision::Continue }
                }
            };
            self.start_sync();
            self.publish();
            if go == StreamDecision::Reconnect || self.phase() == Phase::Done {
                return;
            }
        }
    }

    fn on_status(&mut self, status: &tonic::Status) -> StreamDecision {
        if !calls::is_transient(status.code()) {
            self.anomaly(format!("the stream ended with {status}"));
        }
        self.fail_attempts(&format!("the stream ended with {status}"));
        StreamDecision::Reconnect
    }
}
