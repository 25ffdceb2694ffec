//! One stream to one node, from `Hello` to its end.
//!
//! [`Connection`] owns both halves of the stream and monitors whether the node responds. If an
//! expected answer does not arrive, it sends a heartbeat as a probe after `PROBE_AFTER`. It
//! considers the connection lost after `LOST_AFTER`, unless a slow response is arriving or a large
//! request may still be leaving.
//!
//! The session, which reconnects, owns one connection at a time. It calls `record_activity` after
//! each frame, and `keep_alive` at the time of `next_wake`. The history generation is a text that
//! changes when the cluster may have lost data, as in a restore.

use std::sync::Arc;
use std::time::Duration;

use carillon_proto::client::RESPONSE_BYTES_MAX;
use carillon_proto::v1::chat_client::ChatClient;
use carillon_proto::v1::client_frame::Frame as ClientFrame;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use carillon_proto::{limits, v1};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::caller::describe;
use crate::clock::now_ms;
use crate::endpoints::Endpoints;
use crate::error::{ClientError, api_error_of, retry_delay};
use crate::reconnect::OpenFailure;
use crate::transport::{Progress, Uplink};

/// The maximum number of sends in flight on one stream in the protocol.
pub const SENDS_IN_FLIGHT_MAX: usize = limits::SENDS_IN_FLIGHT_MAX as usize;
/// Maximum number of unanswered `mark_read` frames. Further read marks are calls.
pub(crate) const READ_MARKS_IN_FLIGHT_MAX: usize = 16;
/// Maximum number of frames in the stream's queue: all sends and read marks, and some heartbeats
/// and cursors.
const OUTBOUND_FRAMES_MAX: usize = SENDS_IN_FLIGHT_MAX + READ_MARKS_IN_FLIGHT_MAX + 16;
/// Time without an expected answer after which the client sends a heartbeat to probe the node.
/// Any frame restarts the wait, so the probe's answer keeps a connection whose request is merely
/// slow.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// Time without an expected answer after which the connection counts as lost.
/// It includes `PROBE_AFTER`. A shorter time leaves a dead node sooner, but also drops slow
/// connections.
const LOST_AFTER: Duration = Duration::from_secs(4);
/// The heartbeat interval if the server does not specify one.
const HEARTBEAT_INTERVAL_DEFAULT: Duration = Duration::from_secs(10);
/// Minimum heartbeat interval. Shorter ones from the server are ignored.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// What a device tells the server about itself.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) user: String,
    pub(crate) device: String,
    pub(crate) platform: String,
    /// The application and this library, with their versions.
    pub(crate) client: String,
    /// The zone that the device prefers; empty if it has none.
    pub(crate) zone: String,
}

pub(crate) struct Connection {
    /// The index of the endpoint in `Endpoints`.
    pub(crate) index: usize,
    pub(crate) endpoint: String,
    pub(crate) welcome: v1::Welcome,
    /// How far the server's clock is ahead of this device's, in milliseconds.
    pub(crate) clock_offset_ms: i64,
    pub(crate) opened_at: Instant,
    outbound: mpsc::Sender<v1::ClientFrame>,
    inbound: Streaming<v1::ServerFrame>,
    /// When the last frame was queued. Any frame postpones the next heartbeat.
    sent_at: Instant,
    /// The time since which an answer is expected, or `None`.
    awaiting_since: Option<Instant>,
    /// When a part of a slow unary response last arrived from this endpoint.
    slow_responses: Progress,
    /// Estimates how long large requests may still be leaving this device.
    uplink: Uplink,
    /// Whether a probe was sent since the last frame arrived.
    probed: bool,
    /// The number of the last heartbeat.
    nonce: u64,
    /// Whether the node counts this device as active, and so sends it no notifications. Each new
    /// stream starts as active.
    is_active: bool,
}

/// Connects to the endpoint `index` and sends `Hello`, with a cursor and its history generation.
/// `handover` says that a node has sent the previous stream away.
pub(crate) async fn open(
    endpoints: Arc<Endpoints>,
    index: usize,
    identity: Arc<Identity>,
    cursor: Option<u64>,
    history_generation: String,
    handover: bool,
    open_timeout: Duration,
) -> Result<Connection, OpenFailure> {
    // The index wraps around, so a caller can simply count up.
    let index = index % endpoints.len();
    let endpoint = endpoints.name(index);
    let hello = v1::Hello {
        user_id: identity.user.clone(),
        device_id: identity.device.clone(),
        platform: identity.platform.clone(),
        inbox_cursor: cursor,
        client: identity.client.clone(),
        history_generation,
        zone: identity.zone.clone(),
        handover,
        // Lets the node send this stream to another one, for example for balance.
        pinned: false,
    };

    let (outbound, frames) = mpsc::channel(OUTBOUND_FRAMES_MAX);
    outbound
        .try_send(client_frame(0, ClientFrame::Hello(hello)))
        .expect("an empty queue takes the first frame");
    let (inbound, welcome) = handshake(&endpoints, index, &endpoint, frames, open_timeout).await?;

    let now = Instant::now();
    // Tests may omit the server's time.
    let clock_offset_ms = match welcome.server_time_ms {
        0 => 0,
        server_time_ms => server_time_ms.saturating_sub(now_ms()),
    };
    Ok(Connection {
        index,
        endpoint,
        welcome,
        clock_offset_ms,
        opened_at: now,
        outbound,
        inbound,
        sent_at: now,
        awaiting_since: None,
        slow_responses: endpoints.slow_responses(index),
        uplink: endpoints.uplink().clone(),
        probed: false,
        nonce: 0,
        is_active: true,
    })
}

/// Starts a stream that sends `frames`, and waits for the node's `Welcome`. If the node rejects the
/// stream, the next attempt gets a new TCP connection, which may lead to another node.
async fn handshake(
    endpoints: &Endpoints,
    index: usize,
    endpoint: &str,
    frames: mpsc::Receiver<v1::ClientFrame>,
    open_timeout: Duration,
) -> Result<(Streaming<v1::ServerFrame>, v1::Welcome), OpenFailure> {
    let mut chat =
        ChatClient::new(endpoints.channel(index)).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut request = Request::new(ReceiverStream::new(frames));
    if let Some(authorization) = endpoints.credentials().authorization()? {
        request
            .metadata_mut()
            .insert("authorization", authorization);
    }
    endpoints.credentials().add_reason(request.metadata_mut());

    let opening = async {
        let mut inbound = chat.connect(request).await?.into_inner();
        let first = loop {
            match inbound.message().await? {
                // A frame of a kind that only newer versions know.
                Some(v1::ServerFrame { frame: None }) => {}
                first => break first,
            }
        };
        Ok::<_, Status>((inbound, first.and_then(|frame| frame.frame)))
    };
    let (inbound, first) = match timeout(open_timeout, opening).await {
        Ok(Ok(opened)) => opened,
        Ok(Err(status)) => {
            endpoints.renew(index);
            return Err(open_failure(endpoint, &status));
        }
        Err(_) => {
            return Err(OpenFailure::from(ClientError::Timeout {
                what: "connect",
                after: open_timeout,
            }));
        }
    };

    let welcome = match first {
        Some(ServerFrame::Welcome(welcome)) => welcome,
        Some(ServerFrame::Disconnect(disconnect)) => {
            endpoints.renew(index);
            return Err(disconnected_at_once(endpoint, disconnect).into());
        }
        other => {
            let message = match other {
                Some(_) => "the first frame was not a Welcome",
                None => "the node ended the stream before Welcome",
            };
            return Err(unavailable(endpoint, message).into());
        }
    };
    Ok((inbound, welcome))
}

impl Connection {
    /// Returns the next frame, or the reason why the stream ended. Cancel-safe.
    pub(crate) async fn next_frame(&mut self) -> Result<ServerFrame, ClientError> {
        loop {
            match self.inbound.message().await {
                Ok(Some(v1::ServerFrame { frame: Some(frame) })) => return Ok(frame),
                // Ignores unknown kinds of frames from newer servers.
                Ok(Some(_)) => {}
                Ok(None) => return Err(self.lost_error("the node ended the stream")),
                Err(status) => return Err(self.status_error(&status)),
            }
        }
    }

    /// Records that a frame arrived. `more_expected` tells whether further answers are due.
    pub(crate) fn record_activity(&mut self, more_expected: bool) {
        self.awaiting_since = more_expected.then(Instant::now);
        self.probed = false;
    }

    /// Queues a frame that needs no request id. Returns false if the queue is full or the stream has
    /// ended.
    pub(crate) fn send(&mut self, frame: ClientFrame) -> bool {
        self.request(0, frame)
    }

    /// Queues a frame with this request id, which the response will have. Returns false if the queue
    /// is full or the stream has ended.
    pub(crate) fn request(&mut self, request_id: u64, frame: ClientFrame) -> bool {
        let expects_answer = matches!(
            frame,
            ClientFrame::Send(_)
                | ClientFrame::MarkRead(_)
                | ClientFrame::Watch(_)
                | ClientFrame::Heartbeat(_)
        );
        let frame = client_frame(request_id, frame);
        self.uplink.add(frame.encoded_len());
        if self.outbound.try_send(frame).is_err() {
            return false;
        }
        self.sent_at = Instant::now();
        if expects_answer {
            self.awaiting_since.get_or_insert(self.sent_at);
        }
        true
    }

    /// Tells a node with the feature `push` whether the user is using the app, unless it knows. If
    /// the queue is full, the next call does.
    pub(crate) fn report_activity(&mut self, active: bool) {
        if active != self.is_active
            && self.has_feature("push")
            && self.send(ClientFrame::Activity(v1::Activity { active }))
        {
            self.is_active = active;
        }
    }

    /// Does what is due at `now`: sends a heartbeat or a probe, or reports the connection as lost.
    pub(crate) fn keep_alive(&mut self, now: Instant) -> Result<(), ClientError> {
        if self.awaiting_since.is_some() {
            // The answer may be queued behind a response on the same TCP connection. So the wait
            // restarts with each part of that response.
            self.awaiting_since = self.awaiting_since.max(self.slow_responses.last_at());
        }
        if self
            .awaiting_since
            .is_some_and(|at| now >= self.lost_at(at))
        {
            return Err(self.lost_error("the node does not respond"));
        }

        let probe = !self.probed
            && self
                .awaiting_since
                .is_some_and(|at| now >= at + PROBE_AFTER);
        if probe || now >= self.sent_at + self.heartbeat_interval() {
            self.probed |= probe;
            self.nonce += 1;
            let nonce = self.nonce;
            if !self.send(ClientFrame::Heartbeat(v1::Heartbeat { nonce })) {
                // The queue is full, so no frame is being sent. If this continues, the connection
                // counts as lost.
                self.sent_at = now;
                self.awaiting_since.get_or_insert(now);
            }
        }
        Ok(())
    }

    /// Returns when `keep_alive` must be called next.
    pub(crate) fn next_wake(&self) -> Instant {
        let heartbeat = self.sent_at + self.heartbeat_interval();
        match self.awaiting_since {
            Some(at) if self.probed => heartbeat.min(self.lost_at(at)),
            Some(at) => heartbeat.min(at + PROBE_AFTER),
            None => heartbeat,
        }
    }

    /// Returns when the wait for an answer fails. The time of a large upload does not count.
    fn lost_at(&self, awaiting_since: Instant) -> Instant {
        awaiting_since + LOST_AFTER + self.uplink.delay(awaiting_since)
    }

    /// Whether the node has announced a feature.
    pub(crate) fn has_feature(&self, name: &str) -> bool {
        self.welcome.features.iter().any(|feature| feature == name)
    }

    /// Returns the server's limit for sends in flight. If that is absent, or more than the queue of
    /// frames is sized for, this library's limit applies.
    pub(crate) fn sends_in_flight_max(&self) -> usize {
        let allowed = self.welcome.limits.map_or(0, |l| l.sends_in_flight_max);
        match usize::try_from(allowed) {
            Ok(1..=SENDS_IN_FLIGHT_MAX) => allowed as usize,
            _ => SENDS_IN_FLIGHT_MAX,
        }
    }

    /// Returns the server's limit for entries on a `Sync` page.
    pub(crate) fn page_entries_max(&self) -> u32 {
        match self.welcome.limits.map_or(0, |l| l.page_entries_max) {
            allowed @ 1..=limits::PAGE_ENTRIES_MAX => allowed,
            _ => limits::PAGE_ENTRIES_MAX,
        }
    }

    /// Closes the client's half of the stream, and waits until the server has closed its half.
    pub(crate) async fn finish(self, limit: Duration) {
        let Self {
            outbound,
            mut inbound,
            ..
        } = self;
        drop(outbound);
        let ended = timeout(limit, async {
            while let Ok(Some(_)) = inbound.message().await {}
        });
        if ended.await.is_err() {
            tracing::debug!("node did not close the stream in time");
        }
    }

    pub(crate) fn lost_error(&self, message: &str) -> ClientError {
        ClientError::ConnectionLost {
            endpoint: self.endpoint.clone(),
            message: message.to_owned(),
        }
    }

    /// An error that allows a retry counts as a lost connection, so that the session reconnects.
    fn status_error(&self, status: &Status) -> ClientError {
        match retry_delay(status) {
            None => ClientError::from_status(status),
            Some(_) => self.lost_error(&describe(status)),
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        match self.welcome.heartbeat_interval_ms {
            0 => HEARTBEAT_INTERVAL_DEFAULT,
            ms => Duration::from_millis(ms.into()).max(HEARTBEAT_INTERVAL_MIN),
        }
    }
}

/// Whether two history generations differ. An empty one is not known, and differs from none.
pub(crate) fn is_other_generation(one: &str, other: &str) -> bool {
    !one.is_empty() && !other.is_empty() && one != other
}

fn client_frame(request_id: u64, frame: ClientFrame) -> v1::ClientFrame {
    v1::ClientFrame {
        request_id,
        frame: Some(frame),
    }
}

/// An error that allows a retry keeps the node's rejection, which may say how long to wait.
fn open_failure(endpoint: &str, status: &Status) -> OpenFailure {
    match retry_delay(status) {
        None => ClientError::from_status(status).into(),
        Some(_) => OpenFailure {
            error: unavailable(endpoint, &describe(status)),
            rejection: Some(Box::new(api_error_of(status))),
        },
    }
}

fn unavailable(endpoint: &str, message: &str) -> ClientError {
    ClientError::Unavailable {
        what: "connect",
        endpoint: endpoint.to_owned(),
        message: message.to_owned(),
    }
}

fn disconnected_at_once(endpoint: &str, disconnect: v1::Disconnect) -> ClientError {
    match disconnect.reason() {
        v1::disconnect::Reason::ProtocolError => ClientError::Protocol(disconnect.message),
        v1::disconnect::Reason::Replaced => ClientError::Replaced,
        v1::disconnect::Reason::DeviceRemoved => ClientError::DeviceRemoved,
        _ => unavailable(endpoint, &disconnect.message),
    }
}
