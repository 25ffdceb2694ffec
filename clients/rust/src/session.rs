//! The task of a client. It maintains one stream to the cluster, sends messages, and receives inbox
//! entries. If a node fails, it connects to another one.
//!
//! The task owns the whole state of the session. The application communicates with it through the
//! command queue and the event queue, which are both bounded. The session ends when the last handle
//! is dropped, when the application closes it, or when the server reports an error for which a
//! reconnect does not help.
//!
//! Messages arrive in two ways. Most are entries of the inbox, the user's numbered list of all that
//! is new. The call `Sync` reads the entries that the stream has missed. The messages of large
//! groups are in no inbox, so the session fills their gaps from each group's timeline.
//!
//! The cursor is the last inbox entry that the application has processed. All such positions belong
//! to one history generation, which changes when the cluster's data is rewound, as by a restore.

mod link;
mod read_marks;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use carillon_proto::backoff::Backoff;
use carillon_proto::v1;
use carillon_proto::v1::client_frame::Frame as ClientFrame;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Sleep, sleep_until};

use self::link::Link;
use self::read_marks::ReadMarks;
use crate::api::Api;
use crate::connection::{Connection, Identity, is_other_generation};
use crate::cursor::Cursor;
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::events::Event;
use crate::groups::{Gap, Groups};
use crate::inbox::Inbox;
use crate::pending::{OutgoingMessage, PendingSends};
use crate::proximity::Proximity;
use crate::reconnect::Attempts;
use crate::watch::{Change, Watch, WatchReply};

/// Interval at which the session reports a changed cursor to the server.
const CURSOR_ACK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a closing session waits for the server to end the stream.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of connection events that wait for the event queue. Above it, the oldest are
/// dropped, except for [`Event::HistoryChanged`].
const SESSION_EVENTS_MAX: usize = 8;

/// A request from the application to the session.
pub(crate) enum Command {
    /// A message, and the history generation of its `reply_to_seq`.
    Send(OutgoingMessage, String),
    /// A read mark, and the history generation of its position. The session drops the reply if the
    /// stream cannot store the mark.
    MarkRead(
        v1::MarkReadRequest,
        String,
        oneshot::Sender<v1::MarkReadResponse>,
    ),
    EphemeralEvent(v1::EphemeralEvent),
    Watch(Change, Option<WatchReply>),
    WatchFeed(bool),
    SetActive(bool),
    Close(oneshot::Sender<()>),
}

/// What a session gets from its client.
pub(crate) struct Parts {
    pub(crate) identity: Arc<Identity>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) api: Api,
    pub(crate) cursor: Arc<Cursor>,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) events: mpsc::Sender<Event>,
    /// The reason why the session ended, for later calls.
    pub(crate) ended: Arc<OnceLock<ClientError>>,
    pub(crate) open_timeout: Duration,
    pub(crate) send_timeout: Duration,
    pub(crate) wants_live_messages: bool,
}

/// The result of reading timeline entries of a large group.
type GroupPage = (Gap, Result<v1::ListMessagesResponse, ClientError>);

pub(crate) struct Session {
    parts: Parts,
    link: Link,
    /// The endpoint to try next.
    next_index: usize,
    /// Whether the application has no event about the connection yet.
    is_starting: bool,
    /// When a node sent the stream away: it asked the client to reconnect. The application gets no
    /// event about such a *handover* unless it takes too long. `None` once it has one.
    sent_away_at: Option<Instant>,
    /// Whether a node has sent the last stream away, however long ago. The next `Hello` says so,
    /// which spares the application backend an event about the device.
    is_handover: bool,
    /// Measures the round trips that the session reports to its node.
    proximity: Proximity,
    attempts: Attempts,
    pending: PendingSends,
    read_marks: ReadMarks,
    /// The history generation of all positions here; empty if it is not known. The application's
    /// cursor follows when it has processed [`Event::HistoryChanged`].
    generation: String,
    inbox: Inbox,
    /// Events about the connection, and ephemeral ones. They are delivered before all others.
    session_events: VecDeque<Event>,
    /// The running `Sync`. It returns the position after which it began, and the page.
    sync: Option<BoxFuture<'static, (u64, Result<v1::SyncResponse, ClientError>)>>,
    /// Whether a `Sync` must check the cursor, even if no entries are known to be missing.
    sync_requested: bool,
    sync_not_before: Option<Instant>,
    sync_backoff: Backoff,
    groups: Groups,
    watch: Watch,
    group_read: Option<BoxFuture<'static, GroupPage>>,
    group_read_not_before: Option<Instant>,
    group_backoff: Backoff,
    /// The last cursor that was reported to the server.
    acked: u64,
    /// When the session next compares the cursor with `acked`.
    ack_due: Option<Instant>,
    /// Whether the user is using the app. An active device gets no notifications.
    is_active: bool,
}

enum End {
    /// The application has ended the session. The sender tells `close` that the stream has ended.
    Closed(Option<oneshot::Sender<()>>),
    Failed(ClientError),
}

impl Session {
    /// Creates a session that starts after `position` in the inbox. Without an open stream, it
    /// opens one at once.
    pub(crate) fn new(parts: Parts, connection: Option<Connection>, position: u64) -> Self {
        let mut session = Self {
            link: Link::Waiting(Instant::now()),
            next_index: parts.endpoints.preferred(),
            is_starting: true,
            sent_away_at: None,
            is_handover: false,
            proximity: Proximity::default(),
            attempts: Attempts::default(),
            pending: PendingSends::new(parts.send_timeout),
            read_marks: ReadMarks::default(),
            generation: parts.cursor.generation(),
            inbox: Inbox::new(position),
            session_events: VecDeque::new(),
            sync: None,
            sync_requested: false,
            sync_not_before: None,
            sync_backoff: Backoff::default(),
            groups: Groups::default(),
            watch: Watch::default(),
            group_read: None,
            group_read_not_before: None,
            group_backoff: Backoff::default(),
            acked: 0,
            ack_due: None,
            is_active: true,
            parts,
        };
        if let Some(connection) = connection {
            session.opened(Box::new(connection));
        }
        session
    }

    /// Runs until the session ends; see the module's documentation.
    pub(crate) async fn run(mut self) {
        let timer = sleep_until(Instant::now());
        tokio::pin!(timer);
        let end = loop {
            if let Err(error) = self.advance() {
                break End::Failed(error);
            }
            self.arm(timer.as_mut());

            let waits_for_capacity = self.waits_for_capacity();
            let handled = tokio::select! {
                // All branches are cancel-safe: queues, timers, and futures that stay in `self`.
                incoming = self.link.next() => self.incoming(incoming),
                command = self.parts.commands.recv() => match command {
                    Some(Command::Send(message, generation)) => {
                        if !is_other_generation(&generation, &self.generation) {
                            self.pending.add(message);
                        } else if let Some(message) = message.without_positions() {
                            self.pending.add(message);
                        }
                        Ok(())
                    }
                    Some(Command::MarkRead(request, generation, reply)) => {
                        self.mark_read(request, &generation, reply);
                        Ok(())
                    }
                    Some(Command::EphemeralEvent(event)) => {
                        // Dropped without a stream, because the event would be outdated later.
                        self.send_frame(ClientFrame::EphemeralEvent(event));
                        Ok(())
                    }
                    Some(Command::Watch(change, reply)) => {
                        self.watch.change(change, reply);
                        Ok(())
                    }
                    Some(Command::WatchFeed(is_watched)) => {
                        self.watch.set_feed(is_watched);
                        Ok(())
                    }
                    Some(Command::SetActive(is_active)) => {
                        self.is_active = is_active;
                        Ok(())
                    }
                    Some(Command::Close(done)) => break End::Closed(Some(done)),
                    None => break End::Closed(None),
                },
                (from, page) = wait_for(&mut self.sync) => self.synced(from, page),
                (gap, page) = wait_for(&mut self.group_read) => {
                    self.group_was_read(&gap, page);
                    Ok(())
                }
                round_trips = wait_for(&mut self.proximity.measuring) => {
                    self.proximity.set_measured(round_trips.clone());
                    self.send_frame(ClientFrame::RoundTrips(round_trips));
                    Ok(())
                }
                () = wait_for_capacity(&self.parts.events), if waits_for_capacity => Ok(()),
                () = &mut timer => self.due(Instant::now()),
            };
            if let Err(error) = handled {
                break End::Failed(error);
            }
        };
        self.end(end).await;
    }

    /// Sends a frame, if there is a stream.
    fn send_frame(&mut self, frame: ClientFrame) {
        if let Link::Up(connection) = &mut self.link {
            connection.send(frame);
        }
    }

    /// Sends a read mark if the stream can take it. A frame names no history generation, so only
    /// the call can reject a position of an earlier one.
    /// If any condition fails, `reply` is dropped. The caller then makes the call `MarkRead`.
    fn mark_read(
        &mut self,
        request: v1::MarkReadRequest,
        generation: &str,
        reply: read_marks::Reply,
    ) {
        if let Link::Up(connection) = &mut self.link
            && connection.has_feature("mark_read_frame")
            && !is_other_generation(generation, &self.generation)
            && let Some(request_id) = self.read_marks.add(reply)
            && !connection.request(request_id, ClientFrame::MarkRead(request))
        {
            self.read_marks.failed(request_id);
        }
    }

    /// Does everything that needs no waiting: sends frames, delivers events, and starts a `Sync` if
    /// entries are missing. If the stream cannot take a frame, it counts as lost. `None` then
    /// means that no node has requested a wait before the reconnect.
    fn advance(&mut self) -> Result<(), ClientError> {
        let now = Instant::now();
        if let Link::Up(connection) = &mut self.link {
            connection.report_activity(self.is_active);
            for (request_id, send) in self.pending.next_frames(
                now,
                connection.sends_in_flight_max(),
                connection.clock_offset_ms,
            ) {
                if !connection.request(request_id, ClientFrame::Send(send)) {
                    self.pending.not_sent(request_id);
                    let error = connection.lost_error("the stream's send queue is full");
                    return self.lost(error, None);
                }
            }
            let is_live = self.parts.wants_live_messages && connection.has_feature("live_messages");
            if let Some((request_id, watch)) = self.watch.next_frame(now, is_live)
                && !connection.request(request_id, ClientFrame::Watch(watch))
            {
                let error = connection.lost_error("the stream's send queue is full");
                return self.lost(error, None);
            }
        }
        self.deliver_events(now);
        self.start_sync(now);
        self.read_groups(now);
        Ok(())
    }

    /// Moves events into the event queue while it has capacity.
    fn deliver_events(&mut self, now: Instant) {
        loop {
            if self.inbox.caught_up() {
                self.push_event(Event::CaughtUp);
            }
            if self.session_events.is_empty()
                && !self.inbox.has_next()
                && !self.groups.has_next()
                && !self.watch.events.has_next()
            {
                return;
            }
            let permit = match self.parts.events.try_reserve() {
                Ok(permit) => permit,
                Err(TrySendError::Full(())) => return,
                Err(TrySendError::Closed(())) => {
                    // The application does not read events; it only sends.
                    self.session_events.clear();
                    return;
                }
            };
            if let Some(event) = self.session_events.pop_front() {
                permit.send(event);
            } else if let Some(entry) = self.inbox.next() {
                permit.send(match (&entry.state, &entry.contact, &entry.message) {
                    (Some(_), _, _) => Event::ConversationState(entry),
                    (None, Some(_), _) => Event::Contact(entry),
                    (None, None, Some(_)) => Event::Message(entry),
                    (None, None, None) => Event::UnknownEntry(entry),
                });
                self.ack_due.get_or_insert(now + CURSOR_ACK_INTERVAL);
            } else if let Some(event) = self.groups.next().or_else(|| self.watch.events.next()) {
                permit.send(event);
            }
        }
    }

    /// Reads the timeline entries of large groups that the streams skipped.
    fn read_groups(&mut self, now: Instant) {
        let is_delayed = self.group_read_not_before.is_some_and(|at| at > now);
        if is_delayed || self.group_read.is_some() || !matches!(self.link, Link::Up(_)) {
            return;
        }
        self.group_read_not_before = None;
        let Some(gap) = self.groups.missing() else {
            return;
        };
        let api = self.parts.api.clone();
        self.group_read = Some(Box::pin(async move {
            let page = api.list_messages(&gap.group, gap.range()).await;
            (gap, page)
        }));
    }

    fn group_was_read(&mut self, gap: &Gap, page: Result<v1::ListMessagesResponse, ClientError>) {
        self.group_read = None;
        if self.groups.read(gap, page) {
            self.group_backoff.reset();
        } else {
            self.group_read_not_before = Some(Instant::now() + self.group_backoff.next_wait());
        }
    }

    /// Reads missing inbox entries with `Sync`, at most as many as the event queue can take.
    fn start_sync(&mut self, now: Instant) {
        let Link::Up(connection) = &self.link else {
            return;
        };
        let wanted = self.inbox.needs_sync() || self.sync_requested;
        let is_delayed = self.sync_not_before.is_some_and(|at| at > now);
        let capacity = u32::try_from(self.parts.events.capacity()).unwrap_or(u32::MAX);
        if !wanted
            || is_delayed
            || capacity == 0
            || self.sync.is_some()
            || self.parts.events.is_closed()
        {
            return;
        }
        self.sync_not_before = None;
        let limit = capacity.min(connection.page_entries_max());
        let (api, from) = (self.parts.api.clone(), self.inbox.position());
        let generation = self.generation.clone();
        self.sync = Some(Box::pin(async move {
            let page = api.sync_in(generation, from, limit, Duration::ZERO).await;
            (from, page)
        }));
    }

    /// Whether an event waits for capacity in the event queue.
    fn waits_for_capacity(&self) -> bool {
        let waiting = !self.session_events.is_empty()
            || self.inbox.has_next()
            || self.inbox.needs_sync()
            || self.groups.has_next()
            || self.watch.events.has_next();
        waiting && self.parts.events.capacity() == 0 && !self.parts.events.is_closed()
    }

    /// Applies the page of a `Sync` that began after `from`. Without progress, the next one waits.
    fn synced(
        &mut self,
        from: u64,
        page: Result<v1::SyncResponse, ClientError>,
    ) -> Result<(), ClientError> {
        self.sync = None;
        // A failed call has not checked the cursor.
        self.sync_requested &= page.is_err();
        let progress = match page {
            // The stream's node will end the stream, and the next `Welcome` decides.
            Ok(page) if is_other_generation(&page.history_generation, &self.generation) => false,
            Ok(page) => {
                self.inbox.exists(page.inbox_head);
                let progress = self.inbox.page(from, page.entries, page.inbox_cursor);
                if let Some((after, through)) = self.inbox.expired() {
                    self.push_event(Event::InboxExpired { after, through });
                }
                progress
            }
            Err(error) if ends_session(&error) => return Err(error),
            Err(error) => {
                tracing::debug!(%error, from, "sync failed; will retry");
                false
            }
        };
        if progress || !(self.inbox.needs_sync() || self.sync_requested) {
            self.sync_backoff.reset();
        } else {
            self.sync_not_before = Some(Instant::now() + self.sync_backoff.next_wait());
        }
        Ok(())
    }

    /// Passes a frame to the part of the session that it concerns.
    fn frame(&mut self, frame: ServerFrame) -> Result<(), ClientError> {
        match frame {
            ServerFrame::SendAck(sent) => self.pending.acknowledged(&sent),
            ServerFrame::Error(error) if Watch::is_request(error.request_id) => {
                self.watch.rejected(error, Instant::now());
            }
            ServerFrame::MarkReadAck(ack) => {
                self.read_marks
                    .acknowledged(ack.request_id, ack.read_seq, ack.unread);
            }
            ServerFrame::Error(error) if ReadMarks::is_request(error.request_id) => {
                self.read_marks.failed(error.request_id);
            }
            ServerFrame::Error(error) => self.pending.rejected(error, Instant::now()),
            ServerFrame::InboxEntry(entry) => self.inbox.delivered(entry),
            // Ephemeral events never displace other events.
            ServerFrame::EphemeralEvent(event) if self.session_events.is_empty() => {
                self.push_event(Event::Ephemeral(event));
            }
            // This client watches no support teams.
            ServerFrame::EphemeralEvent(_) | ServerFrame::SupportQueueChanged(_) => {}
            ServerFrame::FeedChanged(_) => self.watch.events.add_feed_change(),
            ServerFrame::WatchAck(ack) => self.watch.acknowledged(ack),
            ServerFrame::MessagesUpdated(update) => self.watch.events.update_messages(update),
            ServerFrame::LiveMessage(message) => self.watch.events.add_live_message(message),
            ServerFrame::RoomMessagesSkipped(skipped) => {
                let id = skipped.conversation_id.clone();
                self.watch
                    .events
                    .push(id, Event::RoomMessagesSkipped(skipped));
            }
            // A head names the last entry of a timeline. Rooms have no members and tolerate gaps,
            // so their frames go straight to the application. `groups` fills the gaps of all
            // others.
            ServerFrame::TimelineHead(head) if self.watch.events.is_room(&head.conversation_id) => {
                let id = head.conversation_id.clone();
                self.watch.events.push(id, Event::TimelineHead(head));
            }
            ServerFrame::TimelineMessage(message)
                if self.watch.events.is_room(&message.conversation_id) =>
            {
                let id = message.conversation_id.clone();
                self.watch.events.push(id, Event::TimelineMessage(message));
            }
            ServerFrame::TimelineHead(head) => self.groups.head(head),
            ServerFrame::TimelineMessage(message) => self.groups.add(message),
            ServerFrame::Presence(presence) => self.watch.events.update_presence(presence),
            ServerFrame::HeartbeatAck(ack) => self.inbox.exists(ack.inbox_head),
            ServerFrame::Resync(resync) => self.inbox.exists(resync.to_inbox_seq),
            ServerFrame::Welcome(_) => {
                tracing::warn!("ignored a second welcome frame on one stream")
            }
            ServerFrame::Disconnect(disconnect) => return self.disconnected(disconnect),
        }

        if let Link::Up(connection) = &mut self.link {
            // The node is alive. While sends are unanswered, the time limit for its next frame
            // restarts.
            connection.record_activity(self.pending.in_flight() > 0);
        }
        Ok(())
    }

    /// The application's cursor, unless it still belongs to an earlier history generation.
    fn processed(&self) -> Option<u64> {
        self.parts.cursor.processed_in(&self.generation)
    }

    /// Does what is due at `now`.
    fn due(&mut self, now: Instant) -> Result<(), ClientError> {
        self.pending.expire(now);
        // A time in the past would make the timer fire again and again.
        self.sync_not_before.take_if(|at| *at <= now);
        self.group_read_not_before.take_if(|at| *at <= now);
        match &mut self.link {
            Link::Waiting(until) if *until <= now => self.reopen(),
            Link::Up(connection) => {
                if let Err(error) = connection.keep_alive(now) {
                    self.lost(error, None)?;
                }
            }
            _ => {}
        }
        if self.ack_due.is_some_and(|at| at <= now) {
            self.ack_cursor(now);
        }
        Ok(())
    }

    /// Reports the application's cursor to the server, if it has changed.
    fn ack_cursor(&mut self, now: Instant) {
        self.ack_due = None;
        // A cursor of an earlier history generation counts as 0, so it is never reported.
        let processed = self.processed().unwrap_or(0);
        let Link::Up(connection) = &mut self.link else {
            return; // `opened` schedules it again
        };
        if processed > self.acked
            && connection.send(ClientFrame::CursorAck(v1::CursorAck {
                inbox_seq: processed,
            }))
        {
            self.acked = processed;
        }
        // The application has not processed all delivered entries, so its cursor will still move.
        if self.acked < self.inbox.position() {
            self.ack_due = Some(now + CURSOR_ACK_INTERVAL);
        }
    }

    /// Queues a session event, and drops the oldest at the limit. `HistoryChanged` must reach the
    /// application. It is always first, because a change of the generation clears this queue.
    fn push_event(&mut self, event: Event) {
        if self.session_events.len() >= SESSION_EVENTS_MAX {
            let first = self.session_events.front();
            let keeps_first = matches!(first, Some(Event::HistoryChanged { .. }));
            self.session_events.remove(usize::from(keeps_first));
        }
        self.session_events.push_back(event);
    }

    /// Sets the timer to the next due action. The timer may fire too early, which is harmless. To
    /// save work, it is postponed only after that.
    fn arm(&self, mut timer: std::pin::Pin<&mut Sleep>) {
        let link = match &self.link {
            Link::Waiting(until) => Some(*until),
            Link::Opening(_) => None,
            Link::Up(connection) => Some(connection.next_wake()),
        };
        let is_up = matches!(self.link, Link::Up(_));
        let next = [
            link,
            // Only a stream can send the retry. Without one, a past time would fire the timer
            // without end.
            self.watch.next_wake().filter(|_| is_up),
            self.pending.next_wake(),
            self.ack_due,
            self.sync_not_before,
            self.group_read_not_before,
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or_else(|| Instant::now() + CURSOR_ACK_INTERVAL);
        if timer.is_elapsed() || next < timer.deadline() {
            timer.as_mut().reset(next);
        }
    }

    /// Fails all waiting calls, closes the stream, and tells the application.
    async fn end(mut self, end: End) {
        let (error, done) = match end {
            End::Closed(done) => (ClientError::Closed, done),
            End::Failed(error) => (error, None),
        };
        tracing::debug!(%error, "session closed");
        let closing = matches!(error, ClientError::Closed);
        // Stores the reason before failing the sends, so that their callers can read it.
        let _ = self.parts.ended.set(error.clone());
        self.pending.fail_all(&error);
        self.read_marks.connection_lost();
        self.watch.fail_all(&error);
        if closing {
            self.ack_cursor(Instant::now());
        }
        if let Link::Up(connection) = self.link {
            connection.finish(CLOSE_WAIT).await;
        }

        // Fails the commands that are still queued.
        self.parts.commands.close();
        while let Some(command) = self.parts.commands.recv().await {
            match command {
                Command::Send(message, _) => {
                    drop(message.permit);
                    let _ = message.reply.send(Err(error.clone()));
                }
                Command::Watch(_, Some(reply)) => drop(reply.send(Err(error.clone()))),
                Command::MarkRead(..)
                | Command::EphemeralEvent(_)
                | Command::SetActive(_)
                | Command::WatchFeed(_)
                | Command::Watch(_, None) => {}
                Command::Close(done) => drop(done),
            }
        }

        if let Some(done) = done {
            let _ = done.send(());
        }
        if !closing {
            // Waits for capacity, because this last event tells why there are no more.
            let _ = self
                .parts
                .events
                .send(Event::Disconnected {
                    error,
                    reconnecting: false,
                })
                .await;
        }
    }
}

/// Waits until the event queue has capacity or its receiver was dropped.
async fn wait_for_capacity(events: &mpsc::Sender<Event>) {
    let _ = events.reserve().await;
}

/// Waits for the future in `slot`, which stays there until it completes. Never completes if there
/// is none.
async fn wait_for<T>(slot: &mut Option<BoxFuture<'static, T>>) -> T {
    match slot {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Whether a reconnect cannot fix this error.
pub(crate) fn ends_session(error: &ClientError) -> bool {
    match error {
        ClientError::Config(_)
        | ClientError::Replaced
        | ClientError::DeviceRemoved
        | ClientError::Protocol(_) => true,
        error => error
            .api_error()
            .is_some_and(|rejection| !rejection.is_transient()),
    }
}
