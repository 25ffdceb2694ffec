//! How a session opens its stream, and opens another one after a loss.
//!
//! A node that is being drained sends its streams away to other nodes. The application does not see such
//! a handover as a disconnect, unless it takes too long.
//!
//! The first frame of a stream, `Welcome`, names the history generation. That text changes when the
//! cluster's data is rewound, as by a restore, and old positions may then name other messages. The
//! cursor is the last inbox entry that the application has processed.
//!
//! A *round* tries each endpoint once, and the back-off grows with the rounds. A *learned* endpoint
//! is an address that a node has named. `Endpoints` takes each index modulo its length. A *spread*
//! is the time over which an overloaded node asks its clients to distribute their retries.

use std::time::Duration;

use carillon_proto::v1;
use carillon_proto::v1::client_frame::Frame as ClientFrame;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use futures_util::future::BoxFuture;
use rand::RngExt;
use tokio::time::Instant;

use super::{CURSOR_ACK_INTERVAL, Session, ends_session};
use crate::connection::{Connection, open};
use crate::error::ClientError;
use crate::events::Event;
use crate::groups::Groups;
use crate::inbox::Inbox;
use crate::reconnect::{Attempts, OpenFailure, RECONNECT_WAIT_MAX};

/// A stream that existed for this long was healthy. Its loss causes no back-off.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// Maximum random delay before the next connection after the loss of a healthy stream.
const RECONNECT_SPREAD: Duration = Duration::from_millis(50);
/// A session that a node has sent away reports no failure for this time.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) enum Link {
    /// The next attempt starts at this time.
    Waiting(Instant),
    Opening(BoxFuture<'static, Result<Connection, OpenFailure>>),
    Up(Box<Connection>),
}

#[expect(
    clippy::large_enum_variant,
    reason = "frames are the common case, and are never stored"
)]
pub(super) enum LinkEvent {
    Opened(Result<Box<Connection>, OpenFailure>),
    Frame(ServerFrame),
    Lost(ClientError),
}

impl Link {
    /// Waits for the next event of the connection. Cancel-safe: an opening connection and a
    /// partially read frame stay in place.
    pub(super) async fn next(&mut self) -> LinkEvent {
        match self {
            // The session's timer ends this state.
            Self::Waiting(_) => std::future::pending().await,
            Self::Opening(opening) => LinkEvent::Opened(opening.await.map(Box::new)),
            Self::Up(connection) => match connection.next_frame().await {
                Ok(frame) => LinkEvent::Frame(frame),
                Err(error) => LinkEvent::Lost(error),
            },
        }
    }
}

impl Session {
    pub(super) fn incoming(&mut self, incoming: LinkEvent) -> Result<(), ClientError> {
        match incoming {
            LinkEvent::Opened(Ok(connection)) => {
                self.opened(connection);
                Ok(())
            }
            LinkEvent::Opened(Err(failure)) => self.open_failed(failure),
            LinkEvent::Lost(error) => self.lost(error, None),
            LinkEvent::Frame(frame) => self.frame(frame),
        }
    }

    /// Handles the node's `Disconnect` frame. An error ends the session.
    pub(super) fn disconnected(&mut self, disconnect: v1::Disconnect) -> Result<(), ClientError> {
        use v1::disconnect::Reason;
        let wait =
            Duration::from_millis(disconnect.reconnect_after_ms.into()).min(RECONNECT_WAIT_MAX);
        match disconnect.reason() {
            Reason::Replaced => Err(ClientError::Replaced),
            Reason::DeviceRemoved => Err(ClientError::DeviceRemoved),
            Reason::ProtocolError => Err(ClientError::Protocol(disconnect.message)),
            Reason::Draining => {
                self.sent_away(disconnect.next_node.as_deref(), wait);
                Ok(())
            }
            reason @ (Reason::HeartbeatTimeout
            | Reason::HistoryChanged
            // The session reconnects. If the credential is still invalid, the server then reports
            // an authentication error.
            | Reason::CredentialInvalid
            | Reason::Unspecified) => {
                let text = format!("{}: {}", reason.as_str_name(), disconnect.message);
                let error = match &self.link {
                    Link::Up(connection) => connection.lost_error(&text),
                    _ => return Ok(()),
                };
                self.lost(error, Some(wait))
            }
        }
    }

    /// Connects to the node that the present one names, or else to the next endpoint.
    fn sent_away(&mut self, next_node: Option<&v1::NodeAddress>, wait: Duration) {
        let Link::Up(connection) = &self.link else {
            return;
        };
        tracing::debug!(endpoint = connection.endpoint, "node sent the stream away");
        let endpoints = &self.parts.endpoints;
        endpoints.renew(connection.index);
        let named = next_node.and_then(|node| endpoints.learn(&node.client_address));
        self.next_index = named.unwrap_or(connection.index + 1);

        // The node paces its streams, so the client adds no jitter.
        let now = Instant::now();
        self.link = Link::Waiting(now + wait);
        self.sent_away_at = Some(now);
        // The next `Hello` says so. If the device still counts as online, the application backend
        // then gets no event about it.
        self.is_handover = true;
        self.attempts = Attempts::default();
        self.pending.connection_lost();
        self.read_marks.connection_lost();
    }

    /// Continues the session on a new stream.
    pub(super) fn opened(&mut self, connection: Box<Connection>) {
        let welcome = &connection.welcome;
        tracing::debug!(
            endpoint = connection.endpoint,
            session = welcome.session_id,
            head = welcome.inbox_head,
            "connected to node"
        );
        self.parts.endpoints.connected(connection.index);
        self.next_index = connection.index;
        self.is_starting = false;
        self.sent_away_at = None;
        self.is_handover = false;
        self.attempts.opened();

        // This comes first, because it may clear the waiting events and replace the inbox.
        self.check_generation(&connection.welcome);
        self.push_event(Event::Connected {
            endpoint: connection.endpoint.clone(),
            session_id: connection.welcome.session_id.clone(),
            features: connection.welcome.features.clone(),
            clock_offset_ms: connection.clock_offset_ms,
            history_generation: connection.welcome.history_generation.clone(),
        });

        self.inbox.connected(connection.welcome.inbox_head);
        // If the inbox ends before the position, either this information is outdated, or the inbox
        // belongs to another cluster. A `Sync` finds out.
        self.sync_requested = connection.welcome.inbox_head < self.inbox.position();
        // The server lacks the cursor, or the application has yet to move it to this generation.
        if self.processed().is_none_or(|cursor| cursor > self.acked) {
            self.ack_due
                .get_or_insert(Instant::now() + CURSOR_ACK_INTERVAL);
        }

        let round_trips = self.proximity.connected(&connection.welcome.nodes);
        self.link = Link::Up(connection);
        self.watch.connected();
        if let Some(round_trips) = round_trips {
            self.send_frame(ClientFrame::RoundTrips(round_trips));
        }
    }

    /// Takes the history generation of a new stream. After a change, drops all positions and all
    /// waiting events. Watches stay. Unacknowledged sends stay, but replies become ordinary messages,
    /// and sends to threads fail.
    fn check_generation(&mut self, welcome: &v1::Welcome) {
        let generation = &welcome.history_generation;
        if generation.is_empty() || *generation == self.generation {
            return;
        }
        self.parts.cursor.set_stream_generation(generation.clone());
        // The session learns its first generation. That is no change, so its positions stay.
        if std::mem::replace(&mut self.generation, generation.clone()).is_empty() {
            self.parts.cursor.adopt(generation.clone());
            return;
        }

        // A reply names the `seq` of its target, which may now be another message.
        self.pending.drop_positions();
        self.inbox = Inbox::new(welcome.inbox_cursor);
        self.acked = 0;
        self.sync = None;
        self.groups = Groups::default();
        self.group_read = None;
        self.watch.events.drop_messages();
        self.session_events.clear();
        self.push_event(Event::HistoryChanged {
            history_generation: generation.clone(),
            inbox_cursor: welcome.inbox_cursor,
        });
    }

    /// Plans the next attempt. The application learns of the failure if the first round has failed, a
    /// handover takes too long, or a node is overloaded.
    fn open_failed(&mut self, failure: OpenFailure) -> Result<(), ClientError> {
        if ends_session(&failure.error) {
            return Err(failure.error);
        }
        tracing::debug!(error = %failure.error, "cannot connect to node; will retry");

        let wait = self.attempts.failed(&failure, self.parts.endpoints.len());
        let is_late = |at: &mut Instant| at.elapsed() + wait >= HANDOVER_TIME_MAX;
        // Taking `sent_away_at` and `is_starting` reports each of these failures only once. Other
        // failures need no event, because `lost` has reported the disconnect already.
        let mut is_reported = self.sent_away_at.take_if(is_late).is_some();
        self.next_index = self.attempts.next_index(self.next_index);
        if self.attempts.is_round_over() {
            is_reported |= std::mem::take(&mut self.is_starting);
            // One learned node in each round: the device may reach none of them.
            let learned = self.proximity.random_address();
            let learned = learned.and_then(|address| self.parts.endpoints.learn(address));
            self.next_index = learned.unwrap_or(self.next_index);
        }

        // The application gets the node's own reason, so that it does not skip the wait with a new session.
        let error = match (failure.spread(), failure.rejection) {
            (Some(_), Some(rejection)) => {
                // A handover that is still within its time stays invisible.
                is_reported |= self.sent_away_at.is_none();
                ClientError::from_api_error(*rejection)
            }
            _ => failure.error,
        };
        if is_reported {
            self.push_event(Event::Disconnected {
                error,
                reconnecting: true,
            });
        }
        self.link = Link::Waiting(Instant::now() + wait);
        Ok(())
    }

    /// Handles the loss of the stream. The session reconnects after `wait`, or soon.
    pub(super) fn lost(
        &mut self,
        error: ClientError,
        wait: Option<Duration>,
    ) -> Result<(), ClientError> {
        if ends_session(&error) {
            return Err(error);
        }
        let now = Instant::now();
        if let Link::Up(connection) = &self.link {
            self.next_index = connection.index + 1;
            let pause = if now >= connection.opened_at + STABLE_AFTER {
                self.attempts = Attempts::default();
                RECONNECT_SPREAD.mul_f64(rand::rng().random())
            } else {
                // Backs off, because the node may accept streams only to lose them again.
                self.attempts.end_round()
            };
            self.link = Link::Waiting(now + pause.max(wait.unwrap_or_default()));
        }

        tracing::debug!(%error, "connection to node lost; reconnecting");
        self.pending.connection_lost();
        self.read_marks.connection_lost();
        self.push_event(Event::Disconnected {
            error,
            reconnecting: true,
        });
        Ok(())
    }

    pub(super) fn reopen(&mut self) {
        self.link = Link::Opening(Box::pin(open(
            self.parts.endpoints.clone(),
            self.next_index,
            self.parts.identity.clone(),
            self.processed(),
            self.generation.clone(),
            self.is_handover,
            self.parts.open_timeout,
        )));
    }
}
