//! What devices do: they connect, send, receive, confirm, reconnect and catch up.
//!
//! One task reads each device's link. Other tasks write to the links directly. All run on one
//! thread, so the lock is never contended.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use carillon_proto::backoff::Backoff;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use carillon_proto::v1;
use clap::ValueEnum;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::devices::ledger::{Ledger, Measurement, Membership};
use crate::devices::plan::{Plan, Stamp, Texts};
use crate::devices::servers::Servers;
use crate::load::fleet::{Clock, SENDS_IN_FLIGHT_MAX};
use crate::load::frames::{
    self, ChatMessage, ClientFrameKind, Content, CursorAck, EphemeralEvent, Heartbeat, Hello,
    InboxEntry, MarkRead, ServerFrameKind, SyncResponse, Typing, Watch, Welcome, prefixed,
};
use crate::load::link::Link;
use crate::load::meter::{NANOS_PER_SECOND, Nanos};

/// Time limit from dialing to `Welcome`.
const CONNECT_LIMIT: Duration = Duration::from_secs(15);
/// As in the SDKs: after a connection of this length, a device resets its backoff and reconnects
/// within `RECONNECT_SPREAD`.
const STABLE_AFTER: Duration = Duration::from_secs(5);
const RECONNECT_SPREAD: Duration = Duration::from_millis(50);
/// The time from an arrival until an app confirms its cursor and marks as read.
const CONFIRM_AFTER_NS: Nanos = NANOS_PER_SECOND;
/// Interval at which heartbeats and confirmations are sent. It is short, so that they form no bursts.
const CHORE_INTERVAL: Duration = Duration::from_millis(2);
/// An app reads one page of history for this number of sends.
const SENDS_PER_HISTORY_READ: u64 = 50;
const HISTORY_PAGE_SIZE: u32 = 20;
/// Maximum number of unanswered history reads and `MarkRead` calls of all devices.
const CALLS_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Behaviour {
    /// Also type, confirm cursors, mark as read, read history and reconnect
    App,
    /// Only send, watch and send heartbeats
    Quiet,
}

struct Device {
    /// `None` while the device is not connected.
    link: Option<Link>,
    /// Wakes the device's task.
    waker: Waker,
    memberships: Vec<Membership>,
    /// The sends without a response. Each new connection repeats them.
    unanswered: Vec<Stamp>,
    /// The last inbox entry that the device has; `None` before its first connection.
    cursor: Option<u64>,
    /// Since when the device is not connected, or has not caught up.
    away_since: Option<Nanos>,
    /// Whether the device is in `State::confirmations`.
    is_confirming: bool,
    /// Whether the node accepts `MarkRead` on the stream. Otherwise the device makes a call.
    has_mark_read_frame: bool,
    /// The last request id of a frame that is no send. Sends use their scheduled time.
    request_id: u64,
}

impl Device {
    /// Sends a frame, if the device is connected.
    fn send(&mut self, request_id: u64, frame: ClientFrameKind) {
        if let Some(link) = &mut self.link {
            link.send(request_id, frame, &self.waker);
        }
    }

    /// Sends a frame with a new request id.
    fn send_request(&mut self, frame: ClientFrameKind) {
        self.request_id += 1;
        self.send(self.request_id, frame);
    }

    /// Removes the send that a response answers. Returns false if there is none.
    fn take_unanswered(&mut self, request_id: u64) -> bool {
        let before = self.unanswered.len();
        self.unanswered.retain(|stamp| stamp.due != request_id);
        self.unanswered.len() < before
    }

    fn disconnect(&mut self, now: Nanos) {
        self.link = None;
        self.away_since.get_or_insert(now);
    }
}

struct State {
    devices: Vec<Device>,
    ledger: Ledger,
    /// The planned confirmations as a time and a user, earliest first. It has each user at most once.
    confirmations: VecDeque<(Nanos, usize)>,
    heartbeat_interval_ns: Nanos,
    sends: u64,
}

/// Why a device stops reading its link.
enum Interruption {
    /// The inbox entries through this one must be read with `Sync`.
    Resync(u64),
    /// The link has ended, and the server asks for this pause.
    Ended(Duration),
}

/// How a message has arrived.
#[derive(Clone, Copy)]
enum Way {
    Live,
    Inbox,
}

/// All devices of a run.
pub struct Devices {
    pub clock: Clock,
    pub plan: Plan,
    servers: Servers,
    texts: Texts,
    behaviour: Behaviour,
    calls: Arc<Semaphore>,
    state: Mutex<State>,
}

impl Devices {
    /// Creates the devices. [`Devices::run`] connects one.
    pub fn new(plan: Plan, servers: Servers, texts: Texts, behaviour: Behaviour) -> Arc<Self> {
        let devices = plan.users.iter().map(|_| Device {
            link: None,
            waker: Waker::noop().clone(),
            memberships: Vec::new(),
            unanswered: Vec::new(),
            cursor: None,
            away_since: Some(0),
            is_confirming: false,
            has_mark_read_frame: false,
            request_id: 0,
        });
        let mut devices: Vec<Device> = devices.collect();
        for (index, conversation) in plan.conversations.iter().enumerate() {
            for (rank, user) in conversation.members.iter().enumerate() {
                let membership = Membership::new(index, rank < conversation.open_members);
                devices[*user].memberships.push(membership);
            }
        }

        let devices = Arc::new(Self {
            clock: Clock::start(),
            plan,
            servers,
            texts,
            behaviour,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            state: Mutex::new(State {
                devices,
                ledger: Ledger::default(),
                confirmations: VecDeque::new(),
                heartbeat_interval_ns: NANOS_PER_SECOND,
                sends: 0,
            }),
        });
        tokio::spawn(devices.clone().do_chores());
        devices
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn with_ledger<T>(&self, act: impl FnOnce(&mut Ledger) -> T) -> T {
        act(&mut self.state().ledger)
    }

    /// Ends a measurement. The devices drop their unanswered sends, so no later connection repeats them.
    pub fn finish(&self) -> Measurement {
        let mut state = self.state();
        for device in &mut state.devices {
            device.unanswered.clear();
        }
        state.ledger.finish()
    }

    /// Returns the number of devices that are not connected, or have not caught up.
    pub fn away(&self) -> usize {
        let state = self.state();
        let away = state
            .devices
            .iter()
            .filter(|device| device.away_since.is_some());
        away.count()
    }

    /// Closes a device's connection, as if the network had failed at the time `at`.
    pub fn disconnect(&self, user: usize, at: Nanos) {
        let mut state = self.state();
        state.devices[user].disconnect(at);
        state.devices[user].waker.wake_by_ref();
    }

    /// Sends a message. A device that is not connected sends it after its next `Welcome`.
    pub fn send(self: &Arc<Self>, user: usize, stamp: Stamp) {
        let state = &mut *self.state();
        state.ledger.reached(stamp.due, self.clock.now_ns());
        let (device, conversation) = (
            &mut state.devices[user],
            &self.plan.conversations[stamp.conversation],
        );
        if device.unanswered.len() >= SENDS_IN_FLIGHT_MAX as usize {
            return state.ledger.rejected(stamp.due, "not sent: 256 in flight");
        }
        if !state.ledger.offer(stamp, conversation.members.len()) {
            return;
        }

        let is_app = self.behaviour == Behaviour::App;
        if is_app {
            let typing = EphemeralEvent {
                conversation_id: conversation.id.clone(),
                typing: Some(Typing {}),
            };
            device.send(0, ClientFrameKind::EphemeralEvent(typing));
        }
        device.unanswered.push(stamp);
        device.send(stamp.due, self.send_frame(stamp));

        state.sends += 1;
        if is_app && state.sends.is_multiple_of(SENDS_PER_HISTORY_READ) {
            let request = v1::ListMessagesRequest {
                conversation_id: String::from_utf8_lossy(&conversation.id).into_owned(),
                page_size: HISTORY_PAGE_SIZE,
                ..Default::default()
            };
            self.call(
                device,
                &mut state.ledger,
                user,
                "ListMessages",
                prefixed(&request),
            );
        }
    }

    fn send_frame(&self, stamp: Stamp) -> ClientFrameKind {
        ClientFrameKind::Send(frames::Send {
            conversation_id: self.conversation_id(stamp.conversation),
            client_message_id: self.texts.client_message_id(stamp),
            content: Some(Content::plain(self.texts.write(stamp))),
        })
    }

    fn conversation_id(&self, conversation: usize) -> Bytes {
        self.plan.conversations[conversation].id.clone()
    }

    /// Starts a call whose response matters only if it is an error.
    fn call(
        self: &Arc<Self>,
        device: &Device,
        ledger: &mut Ledger,
        user: usize,
        method: &'static str,
        request: Bytes,
    ) {
        let Ok(permit) = self.calls.clone().try_acquire_owned() else {
            return ledger.error(&format!("{method}: too many calls without a response"));
        };
        let (devices, own) = (
            self.clone(),
            device.link.as_ref().and_then(Link::connection),
        );
        tokio::spawn(async move {
            let caller = (user, devices.plan.users[user].as_str());
            let answer = devices
                .servers
                .call::<()>(own, caller, method, request)
                .await;
            if let Err(status) = answer {
                devices
                    .with_ledger(|ledger| ledger.error(&format!("{method}: {:?}", status.code())));
            }
            drop(permit);
        });
    }

    /// Sends the heartbeats, one device after the other, and the confirmations. Never returns.
    async fn do_chores(self: Arc<Self>) {
        let mut ticks = interval(CHORE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let users = self.plan.users.len();
        let (mut next_user, mut next_heartbeat) = (0, 0);
        loop {
            ticks.tick().await;
            let now = self.clock.now_ns();
            self.with_state(|state| {
                while next_heartbeat <= now {
                    let heartbeat = ClientFrameKind::Heartbeat(Heartbeat { nonce: 0 });
                    state.devices[next_user].send(0, heartbeat);
                    next_user = (next_user + 1) % users;
                    next_heartbeat += state.heartbeat_interval_ns / users as u64;
                }

                while let Some(&(at, user)) = state.confirmations.front()
                    && at <= now
                {
                    state.confirmations.pop_front();
                    self.confirm(state, user);
                }
            });
        }
    }

    fn with_state<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state())
    }

    /// Confirms a device's cursor, and marks its open conversations as read.
    fn confirm(self: &Arc<Self>, state: &mut State, user: usize) {
        let device = &mut state.devices[user];
        device.is_confirming = false;
        if device.link.is_none() {
            return;
        }

        let inbox_seq = device.cursor.unwrap_or(0);
        device.send(0, ClientFrameKind::CursorAck(CursorAck { inbox_seq }));
        for index in 0..device.memberships.len() {
            let membership = &mut device.memberships[index];
            let read_seq = membership.shown_seq();
            if !membership.is_open || read_seq <= membership.read_seq {
                continue;
            }
            membership.read_seq = read_seq;
            let conversation_id = self.conversation_id(membership.conversation);
            let mark = MarkRead {
                conversation_id,
                read_seq,
            };
            if device.has_mark_read_frame {
                device.send_request(ClientFrameKind::MarkRead(mark));
            } else {
                self.call(device, &mut state.ledger, user, "MarkRead", prefixed(&mark));
            }
        }
    }

    /// Keeps a device connected, as the SDKs do. Releases `permit` when the device is connected for
    /// the first time. Never returns.
    pub async fn run(self: Arc<Self>, user: usize, permit: OwnedSemaphorePermit) {
        let mut permit = Some(permit);
        let mut backoff = Backoff::CLIENT;
        let mut failures = 0_usize;
        for node in user..usize::MAX {
            let connected = timeout(CONNECT_LIMIT, self.connect(user, node)).await;
            let pause = match connected.unwrap_or_else(|_| Err("no Welcome in time".to_owned())) {
                Ok(inbox_head) => {
                    failures = 0;
                    let connected_at = Instant::now();
                    let asked = self.serve(user, inbox_head, &mut permit).await;
                    if connected_at.elapsed() >= STABLE_AFTER {
                        backoff.reset();
                        RECONNECT_SPREAD.mul_f64(rand::random()).max(asked)
                    } else {
                        backoff.next_wait().max(asked)
                    }
                }
                Err(why) => {
                    self.with_ledger(|ledger| ledger.measurement.not_connected.add(&why, 1));
                    failures += 1;
                    // The device tries each server once before it pauses.
                    if !failures.is_multiple_of(self.servers.count()) {
                        continue;
                    }
                    backoff.next_wait()
                }
            };
            sleep(pause).await;
        }
    }

    /// Opens a device's link. Returns the last inbox entry that the link will not push.
    async fn connect(&self, user: usize, node: usize) -> Result<u64, String> {
        let name = &self.plan.users[user];
        let (conversation_ids, inbox_cursor) = self.with_state(|state| {
            let device = &state.devices[user];
            let ids = device
                .memberships
                .iter()
                .map(|member| self.conversation_id(member.conversation));
            (ids.collect::<Vec<_>>(), device.cursor)
        });

        let mut link = self
            .servers
            .open(user, node, name, &conversation_ids)
            .await?;
        let hello = Hello {
            user_id: name.clone(),
            device_id: "bench".to_owned(),
            platform: "bench".to_owned(),
            inbox_cursor,
            handover: false,
            // The benchmark spreads the devices itself.
            pinned: true,
        };
        link.send(0, ClientFrameKind::Hello(hello), Waker::noop());
        loop {
            let frame = poll_fn(|cx| link.poll_frame(cx)).await?;
            match frame {
                ServerFrameKind::Welcome(welcome) => {
                    self.welcomed(user, link, &welcome);
                    return Ok(welcome.inbox_head);
                }
                ServerFrameKind::Error(error) => return Err(error.reason),
                ServerFrameKind::Disconnect(disconnect) => return Err(disconnect.message),
                // NATS pushes as soon as it has the subscription.
                frame => {
                    self.with_state(|state| self.on_frame(state, user, frame));
                }
            }
        }
    }

    /// Stores a device's new link, watches its open conversations, and repeats its unanswered sends.
    fn welcomed(&self, user: usize, link: Link, welcome: &Welcome) {
        let has = |feature: &str| welcome.features.iter().any(|name| name == feature);
        let state = &mut *self.state();
        if welcome.heartbeat_interval_ms > 0 {
            state.heartbeat_interval_ns = u64::from(welcome.heartbeat_interval_ms) * 1_000_000;
        }
        let device = &mut state.devices[user];
        device.link = Some(link);
        device.has_mark_read_frame = has("mark_read_frame");
        // The entries of earlier runs are not read.
        device.cursor.get_or_insert(welcome.inbox_head);

        let open = device.memberships.iter().filter(|member| member.is_open);
        let watch = Watch {
            conversation_ids: open
                .map(|member| self.conversation_id(member.conversation))
                .collect(),
            user_ids: Vec::new(),
            live_messages: has("live_messages"),
        };
        if !watch.conversation_ids.is_empty() {
            device.send_request(ClientFrameKind::Watch(watch));
        }

        for stamp in device.unanswered.clone() {
            device.send(stamp.due, self.send_frame(stamp));
        }
    }

    /// Reads a device's link until it ends. Returns the pause that the server asks for.
    async fn serve(
        &self,
        user: usize,
        mut through: u64,
        permit: &mut Option<OwnedSemaphorePermit>,
    ) -> Duration {
        loop {
            // The link is not read meanwhile, so the entries arrive in order.
            self.catch_up(user, through).await;
            self.with_state(|state| {
                let device = &mut state.devices[user];
                if device.link.is_some()
                    && let Some(since) = device.away_since.take()
                {
                    state
                        .ledger
                        .measurement
                        .connect
                        .record(since, self.clock.now_ns());
                }
            });

            *permit = None;
            match poll_fn(|cx| self.poll_link(user, cx)).await {
                Interruption::Resync(to) => through = to,
                Interruption::Ended(pause) => return pause,
            }
        }
    }

    /// Reads the inbox with `Sync` through an entry, while the device is connected.
    async fn catch_up(&self, user: usize, through: u64) {
        let mut backoff = Backoff::CLIENT;
        loop {
            let next = self.with_state(|state| {
                let device = &state.devices[user];
                let cursor = device.cursor.filter(|cursor| *cursor < through)?;
                Some((cursor, device.link.as_ref()?.connection()))
            });
            let Some((inbox_cursor, own)) = next else {
                return;
            };

            let request = prefixed(&v1::SyncRequest {
                inbox_cursor,
                page_size: PAGE_ENTRIES_MAX,
                ..Default::default()
            });
            let caller = (user, self.plan.users[user].as_str());
            let page = self
                .servers
                .call::<SyncResponse>(own, caller, "Sync", request)
                .await;

            let failure = match page {
                Ok(page)
                    if page
                        .entries
                        .first()
                        .is_some_and(|entry| entry.inbox_seq <= through) =>
                {
                    let entries = page.entries.into_iter();
                    let entries = entries.take_while(|entry| entry.inbox_seq <= through);
                    self.with_state(|state| {
                        entries.for_each(|entry| self.on_entry(state, user, entry))
                    });
                    continue;
                }
                Ok(_) => "Sync: entries are missing".to_owned(),
                Err(status) => format!("Sync: {:?}", status.code()),
            };
            self.with_ledger(|ledger| ledger.error(&failure));
            sleep(backoff.next_wait()).await;
        }
    }

    /// Handles the frames of a device's link until it ends, or the device must call `Sync`.
    fn poll_link(&self, user: usize, cx: &mut Context<'_>) -> Poll<Interruption> {
        let state = &mut *self.state();
        state.devices[user].waker.clone_from(cx.waker());
        loop {
            let Some(link) = &mut state.devices[user].link else {
                return Poll::Ready(Interruption::Ended(Duration::ZERO));
            };
            let (why, pause_ms) = match ready!(link.poll_frame(cx)) {
                Ok(ServerFrameKind::Resync(resync)) => {
                    return Poll::Ready(Interruption::Resync(resync.to_inbox_seq));
                }
                Ok(ServerFrameKind::Disconnect(disconnect)) => (
                    format!("disconnected: {}", disconnect.message),
                    disconnect.reconnect_after_ms,
                ),
                Ok(frame) => {
                    self.on_frame(state, user, frame);
                    continue;
                }
                Err(why) => (why, 0),
            };

            state.ledger.error(&why);
            state.devices[user].disconnect(self.clock.now_ns());
            return Poll::Ready(Interruption::Ended(Duration::from_millis(pause_ms.into())));
        }
    }

    fn on_frame(&self, state: &mut State, user: usize, frame: ServerFrameKind) {
        match frame {
            ServerFrameKind::InboxEntry(entry) => self.on_entry(state, user, entry),
            ServerFrameKind::LiveMessage(message) => {
                self.on_message(state, user, message, Way::Live)
            }
            // Only NATS delivers the messages of these conversations without an inbox entry.
            ServerFrameKind::TimelineMessage(message) => {
                self.on_message(state, user, message, Way::Inbox)
            }
            ServerFrameKind::SendAck(ack) => {
                if state.devices[user].take_unanswered(ack.request_id) {
                    state.ledger.acked(ack.request_id, self.clock.now_ns());
                }
            }
            ServerFrameKind::Error(error) => {
                if state.devices[user].take_unanswered(error.request_id) {
                    state.ledger.rejected(error.request_id, &error.reason);
                } else {
                    state.ledger.error(&error.reason);
                }
            }
            ServerFrameKind::Welcome(_)
            | ServerFrameKind::HeartbeatAck(_)
            | ServerFrameKind::WatchAck(_)
            | ServerFrameKind::Presence(_)
            | ServerFrameKind::Resync(_)
            | ServerFrameKind::Disconnect(_) => {}
        }
    }

    fn on_entry(&self, state: &mut State, user: usize, entry: InboxEntry) {
        let cursor = state.devices[user].cursor.get_or_insert(0);
        if entry.inbox_seq <= *cursor {
            return state
                .ledger
                .error("inbox entry arrived twice or out of order");
        }
        if entry.inbox_seq > *cursor + 1 {
            state
                .ledger
                .error("inbox entries were skipped without a Resync");
        }
        *cursor = entry.inbox_seq;
        if let Some(message) = entry.message {
            self.on_message(state, user, message, Way::Inbox);
        }
    }

    fn on_message(&self, state: &mut State, user: usize, message: ChatMessage, way: Way) {
        let stamp = message
            .content
            .and_then(|content| self.texts.read(&content.text));
        let Some(Stamp { conversation, due }) = stamp else {
            return;
        };
        let (device, now) = (&mut state.devices[user], self.clock.now_ns());
        let mut memberships = device.memberships.iter_mut();
        let Some(member) = memberships.find(|member| member.conversation == conversation) else {
            return state
                .ledger
                .error("message arrived at a user who is no member");
        };

        match way {
            Way::Live => state.ledger.shown(member, due, message.seq, now),
            Way::Inbox => state.ledger.delivered(member, due, message.seq, now),
        }
        if self.behaviour == Behaviour::App && !device.is_confirming {
            device.is_confirming = true;
            state
                .confirmations
                .push_back((now + CONFIRM_AFTER_NS, user));
        }
    }
}
