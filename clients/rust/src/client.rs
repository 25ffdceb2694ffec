//! The client handle for applications, and its builder.
//!
//! A task, the session, owns the stream to a node and reconnects it. [`Client`] only passes
//! commands to that task, and awaits the answers. Unary calls bypass it.
//!
//! A user's inbox numbers everything new for that user, and a cursor is the last entry that a
//! reader has processed. The history generation is a text that changes when the cluster may have
//! lost data, as in a restore. Message positions (`seq`) may then name other messages.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use carillon_proto::limits::WATCHED_USERS_MAX;
use carillon_proto::{USER_METADATA_KEY, v1};
use futures_util::future::FutureExt;
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::api::Api;
use crate::caller::Caller;
use crate::clock::now_ms;
use crate::connection::{Connection, Identity, SENDS_IN_FLIGHT_MAX, is_other_generation, open};
use crate::credentials::Credentials;
use crate::cursor::{Cursor, CursorStore, MemoryCursor};
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::events::Events;
use crate::ids::{ClientMessageId, ConversationId, random_hex};
use crate::pending::{OutgoingMessage, SentMessage};
use crate::reconnect::Attempts;
use crate::session::{Command, Parts, Session, ends_session};
use crate::watch::Change;

const LIBRARY: &str = concat!("carillon-rust/", env!("CARGO_PKG_VERSION"));
/// Maximum size of the event queue.
pub const EVENT_QUEUE_MAX: usize = 65_536;

/// Options of a connection, created by [`Client::builder`]. Only the endpoints and the user are
/// required.
pub struct ClientBuilder {
    endpoints: Vec<String>,
    credentials: Credentials,
    user: String,
    device: Option<String>,
    platform: String,
    app: String,
    zone: String,
    cursor: Box<dyn CursorStore>,
    prefer_first: bool,
    wants_live_messages: bool,
    connect_timeout: Duration,
    call_timeout: Duration,
    attempt_timeout: Duration,
    send_timeout: Duration,
    in_flight_max: usize,
    event_queue: usize,
}

impl ClientBuilder {
    /// Sets the user.
    #[must_use]
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = user.into();
        self
    }

    /// Sets the trusted CAs and the user's credentials. Default: none, for a cluster in development
    /// mode.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Sets the id of the user's device, which must stay the same across restarts. Default: a
    /// random id, and thus a new device each time.
    #[must_use]
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.device = Some(device.into());
        self
    }

    /// Sets the platform, which is shown in lists of sessions. Default: `rust`.
    #[must_use]
    pub fn platform(mut self, platform: impl Into<String>) -> Self {
        self.platform = platform.into();
        self
    }

    /// Sets the name and version of the application, such as `acme-chat/2.1`. Lists of devices show
    /// it. A canary, the first node with a change, can select its clients by it. Default: empty.
    #[must_use]
    pub fn app(mut self, app: impl Into<String>) -> Self {
        self.app = app.into();
        self
    }

    /// Sets the zone whose nodes the session prefers. Default: the zones with the shortest round
    /// trips, if the nodes have public addresses.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = zone.into();
        self
    }

    /// Sets the store for the inbox cursor. Default: [`MemoryCursor`].
    #[must_use]
    pub fn cursor_store(mut self, store: impl CursorStore) -> Self {
        self.cursor = Box::new(store);
        self
    }

    /// Tries the endpoints in the given order. By default, a hash of the user and the device
    /// determines the order, so that clients spread evenly, also those of a lost node.
    #[must_use]
    pub fn prefer_first(mut self) -> Self {
        self.prefer_first = true;
        self
    }

    /// Asks for [`crate::Event::LiveMessage`] in watched conversations, if the cluster has the
    /// feature `live_messages`.
    #[must_use]
    pub fn live_messages(mut self) -> Self {
        self.wants_live_messages = true;
        self
    }

    /// Sets the time limit of `connect`. Default: 10 s.
    #[must_use]
    pub fn connect_timeout(mut self, limit: Duration) -> Self {
        self.connect_timeout = limit;
        self
    }

    /// Sets the time limit of a unary call with all its retries. It does not end a response that
    /// is still arriving, and the extra time of a large request does not count. Default: 10 s.
    #[must_use]
    pub fn call_timeout(mut self, limit: Duration) -> Self {
        self.call_timeout = limit;
        self
    }

    /// Sets the time limit of one attempt, after which the next endpoint is tried. Each part of
    /// the response restarts it, for at most five minutes. A request gets 1 s of extra time for
    /// each 8 kB, and at most 8 s. Default: 3 s.
    #[must_use]
    pub fn attempt_timeout(mut self, limit: Duration) -> Self {
        self.attempt_timeout = limit;
        self
    }

    /// Sets how long a send may remain unacknowledged, including reconnects. Default: 30 s.
    #[must_use]
    pub fn send_timeout(mut self, limit: Duration) -> Self {
        self.send_timeout = limit;
        self
    }

    /// Sets the maximum number of unacknowledged sends, 1 to 256. Further sends wait. Default: 256.
    #[must_use]
    pub fn in_flight_max(mut self, sends: usize) -> Self {
        self.in_flight_max = sends;
        self
    }

    /// Sets how many events may wait for the application, 1 to 65,536. Default: 1,024.
    #[must_use]
    pub fn event_queue(mut self, events: usize) -> Self {
        self.event_queue = events;
        self
    }

    /// Returns only the unary calls, without a session. Must be called within a tokio runtime.
    pub fn api(&self) -> Result<Api, ClientError> {
        let device = self.device.clone().unwrap_or_else(random_hex);
        Ok(Api::new(self.caller(&device)?))
    }

    /// Connects the device. Tries the endpoints until one accepts the stream.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] or [`ClientError::Timeout`] if no endpoint accepted the stream
    /// in time, and errors by which the server rejects the client.
    pub async fn connect(mut self) -> Result<Client, ClientError> {
        let start = self.prepare()?;
        let first = FirstConnect {
            endpoints: start.caller.endpoints(),
            identity: &start.identity,
            stored: start.stored,
            generation: start.cursor.generation(),
            open_timeout: self.attempt_timeout,
            limit: self.connect_timeout,
        };
        let connection = first.run().await?;
        // Without a stored cursor, the device continues at the one that the cluster has for it.
        let position = start.stored.unwrap_or(connection.welcome.inbox_cursor);
        Ok(self.spawn(start, Some(connection), position))
    }

    /// Starts the session without a network, and connects in the background. Its first event is
    /// [`crate::Event::Connected`], or [`crate::Event::Disconnected`] once all endpoints have
    /// failed. Sends wait for the connection. If the cursor store is empty, the events start at the
    /// beginning of the inbox. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::Config`] and [`ClientError::CursorStore`].
    pub fn start(mut self) -> Result<Client, ClientError> {
        let start = self.prepare()?;
        let position = start.stored.unwrap_or(0);
        Ok(self.spawn(start, None, position))
    }

    fn prepare(&mut self) -> Result<Start, ClientError> {
        check("in_flight_max", self.in_flight_max, SENDS_IN_FLIGHT_MAX)?;
        check("event_queue", self.event_queue, EVENT_QUEUE_MAX)?;
        let device = self.device.clone().unwrap_or_else(random_hex);
        let caller = self.caller(&device)?;
        let identity = Arc::new(Identity {
            user: self.user.clone(),
            device,
            platform: self.platform.clone(),
            client: format!("{} {LIBRARY}", self.app).trim_start().to_owned(),
            zone: self.zone.clone(),
        });

        // `spawn` still needs the builder, so a placeholder takes the place of the store.
        let store = std::mem::replace(&mut self.cursor, Box::new(MemoryCursor::default()));
        let (cursor, stored) = Cursor::load(store).map_err(|error| ClientError::CursorStore {
            what: "load",
            message: error.to_string(),
        })?;
        Ok(Start {
            caller,
            identity,
            cursor,
            stored,
        })
    }

    /// Starts the session. Its events begin after the inbox entry `position`.
    fn spawn(self, start: Start, connection: Option<Connection>, position: u64) -> Client {
        let (identity, cursor) = (start.identity, start.cursor);
        let endpoints = start.caller.endpoints().clone();
        cursor.begin_at(position);
        let cursor = Arc::new(cursor);
        let api = Api::new(start.caller.with_cursor(cursor.clone()));

        let (commands, command_queue) = mpsc::channel(SENDS_IN_FLIGHT_MAX);
        let (events, event_queue) = mpsc::channel(self.event_queue);
        let ended = Arc::new(OnceLock::new());
        let parts = Parts {
            identity: identity.clone(),
            endpoints,
            api: api.clone(),
            cursor: cursor.clone(),
            commands: command_queue,
            events,
            ended: ended.clone(),
            open_timeout: self.attempt_timeout,
            send_timeout: self.send_timeout,
            wants_live_messages: self.wants_live_messages,
        };
        tokio::spawn(Session::new(parts, connection, position).run());

        Client(Arc::new(Shared {
            api,
            identity,
            commands,
            permits: Arc::new(Semaphore::new(self.in_flight_max)),
            send_timeout: self.send_timeout,
            attempt_timeout: self.attempt_timeout,
            ended,
            cursor: cursor.clone(),
            events: Mutex::new(Some(Events::new(event_queue, cursor))),
        }))
    }

    fn caller(&self, device: &str) -> Result<Caller, ClientError> {
        if self.user.is_empty() {
            return Err(ClientError::Config(
                "no user is set; call ClientBuilder::user".to_owned(),
            ));
        }

        let mut names = self.endpoints.clone();
        if !self.prefer_first {
            let mut hasher = DefaultHasher::new();
            (&self.user, device).hash(&mut hasher);
            names.shuffle(&mut StdRng::seed_from_u64(hasher.finish()));
        }
        let endpoints = Arc::new(Endpoints::new(&names, self.credentials.clone())?);
        Caller::new(
            endpoints,
            Some((USER_METADATA_KEY, &self.user)),
            self.call_timeout,
            self.attempt_timeout,
        )
    }
}

fn check(what: &str, value: usize, max: usize) -> Result<(), ClientError> {
    if (1..=max).contains(&value) {
        Ok(())
    } else {
        Err(ClientError::Config(format!(
            "{what} is {value}, but must be 1 to {max}"
        )))
    }
}

/// The parts of a session that exist before its first connection.
struct Start {
    caller: Caller,
    identity: Arc<Identity>,
    cursor: Cursor,
    /// The cursor from the store.
    stored: Option<u64>,
}

/// The first connection of a client. Its failure is returned to the caller of `connect`.
struct FirstConnect<'a> {
    endpoints: &'a Arc<Endpoints>,
    identity: &'a Arc<Identity>,
    stored: Option<u64>,
    /// The history generation of `stored`.
    generation: String,
    open_timeout: Duration,
    limit: Duration,
}

impl FirstConnect<'_> {
    async fn run(&self) -> Result<Connection, ClientError> {
        let deadline = Instant::now() + self.limit;
        let mut attempts = Attempts::default();
        let mut index = self.endpoints.preferred();
        // A handover continues a stream that a node has asked to move. This client has none yet.
        let is_handover = false;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let opened = open(
                self.endpoints.clone(),
                index,
                self.identity.clone(),
                self.stored,
                self.generation.clone(),
                is_handover,
                self.open_timeout.min(left),
            )
            .await;
            let failure = match opened {
                Ok(connection) => return Ok(connection),
                Err(failure) if ends_session(&failure.error) => return Err(failure.error),
                Err(failure) => failure,
            };

            let pause = attempts.failed(&failure, self.endpoints.len());
            if Instant::now() + pause >= deadline {
                // An overloaded node has asked for a longer wait. An application that calls again at
                // once would skip it, so the call uses up its time first.
                if failure.spread().is_some() {
                    sleep_until(deadline).await;
                }
                return Err(failure.error);
            }
            sleep(pause).await;
            index = attempts.next_index(index);
        }
    }
}

/// What the clones of a [`Client`] share. Dropping it closes `commands`, which ends the session.
struct Shared {
    api: Api,
    identity: Arc<Identity>,
    commands: mpsc::Sender<Command>,
    /// One for each send that may be unacknowledged.
    permits: Arc<Semaphore>,
    send_timeout: Duration,
    attempt_timeout: Duration,
    /// Why the session has ended, once it has. A closed channel does not tell that.
    ended: Arc<OnceLock<ClientError>>,
    cursor: Arc<Cursor>,
    events: Mutex<Option<Events>>,
}

/// A connected device of a user. Cheap to clone. The session reconnects automatically. It ends when
/// the last clone is dropped or [`Client::close`] is called.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

/// A message in flight. This future completes when the message is acknowledged. Dropping it does
/// not cancel the message.
#[derive(Debug)]
pub struct PendingSend {
    answer: oneshot::Receiver<Result<SentMessage, ClientError>>,
    ended: Arc<OnceLock<ClientError>>,
}

impl Future for PendingSend {
    type Output = Result<SentMessage, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = std::task::ready!(self.answer.poll_unpin(cx));
        Poll::Ready(answer.unwrap_or_else(|_| Err(end_of(&self.ended))))
    }
}

impl Client {
    /// Creates a builder with the client ports of some nodes, as `host:port`. They are tried in
    /// turn.
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            credentials: Credentials::default(),
            user: String::new(),
            device: None,
            platform: "rust".to_owned(),
            app: String::new(),
            zone: String::new(),
            cursor: Box::new(MemoryCursor::default()),
            prefer_first: false,
            wants_live_messages: false,
            connect_timeout: Duration::from_secs(10),
            call_timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(3),
            send_timeout: Duration::from_secs(30),
            in_flight_max: SENDS_IN_FLIGHT_MAX,
            event_queue: 1024,
        }
    }

    /// Returns the user's id.
    pub fn user(&self) -> &str {
        &self.0.identity.user
    }

    /// Returns the device's id.
    pub fn device(&self) -> &str {
        &self.0.identity.device
    }

    /// Returns the events of this session. Only the first call returns them; later calls return
    /// `None`.
    pub fn events(&self) -> Option<Events> {
        // From now on, the application's positions belong to the generation of the events that it
        // has processed.
        self.0.cursor.add_reader();
        self.0.events.lock().take()
    }

    /// Sends a message with a new random id, and waits until a majority of the replicas has it on
    /// disk. Retries across reconnects until the send timeout.
    ///
    /// # Errors
    /// After [`ClientError::Timeout`] the message may or may not be stored; call
    /// [`Client::send_with_id`] with the same id to find out. Other errors contain the reason for
    /// the rejection.
    pub async fn send(
        &self,
        conversation: impl Into<ConversationId>,
        content: v1::Content,
    ) -> Result<SentMessage, ClientError> {
        self.send_with_id(conversation, ClientMessageId::random(), content)
            .await
    }

    /// Like [`Client::send`], with the given id. Several messages with the same id in the same
    /// conversation are stored only once within 7 days.
    pub async fn send_with_id(
        &self,
        conversation: impl Into<ConversationId>,
        id: impl Into<ClientMessageId>,
        content: v1::Content,
    ) -> Result<SentMessage, ClientError> {
        self.start_send(conversation, id, content).await?.await
    }

    /// Like [`Client::send_with_id`], with all fields of the request. `first_attempt_ms` is when the
    /// application first sent the message, by this device's clock; 0 means now.
    ///
    /// # Errors
    /// The reason `RETRY_TOO_OLD` if the server may no longer recognise the message. So it is never
    /// stored twice.
    pub async fn send_request(
        &self,
        request: v1::SendMessageRequest,
    ) -> Result<SentMessage, ClientError> {
        let first_attempt_ms = match request.first_attempt_ms {
            0 => now_ms(),
            given => given,
        };
        let (conversation, id) = (
            request.conversation_id.into(),
            request.client_message_id.into(),
        );
        let content = request.content.unwrap_or_default();
        self.queue(conversation, id, content, request.expiry, first_attempt_ms)
            .await?
            .await
    }

    /// Queues a message and returns before it is acknowledged. Messages are sent in the order of
    /// these calls. Waits only if the maximum number of sends is in flight.
    ///
    /// If the server defers a message, for example at a rate limit, it may store later ones that are
    /// in flight already. All others wait until the deferred message is answered. For a strict
    /// order, await each send, or set [`ClientBuilder::in_flight_max`] to 1.
    pub async fn start_send(
        &self,
        conversation: impl Into<ConversationId>,
        id: impl Into<ClientMessageId>,
        content: v1::Content,
    ) -> Result<PendingSend, ClientError> {
        self.queue(conversation.into(), id.into(), content, None, now_ms())
            .await
    }

    /// Waits until fewer than the maximum of sends are in flight, and passes a message to the session.
    async fn queue(
        &self,
        conversation: ConversationId,
        client_message_id: ClientMessageId,
        content: v1::Content,
        expiry: Option<v1::Expiry>,
        first_attempt_ms: i64,
    ) -> Result<PendingSend, ClientError> {
        // Read before the wait: a `reply_to_seq` in the content belongs to the generation that the
        // application knows now.
        let generation = self.0.cursor.seen_generation();
        let deadline = Instant::now() + self.0.send_timeout;
        let permit = timeout_at(deadline, self.0.permits.clone().acquire_owned())
            .await
            .map_err(|_| ClientError::Timeout {
                what: "send",
                after: self.0.send_timeout,
            })?
            .expect("the semaphore is never closed");

        let (reply, answer) = oneshot::channel();
        let message = OutgoingMessage {
            conversation,
            client_message_id,
            content,
            expiry,
            first_attempt_ms,
            deadline,
            reply,
            permit,
        };
        self.0
            .commands
            .send(Command::Send(message, generation))
            .await
            .map_err(|_| end_of(&self.0.ended))?;
        Ok(PendingSend {
            answer,
            ended: self.0.ended.clone(),
        })
    }

    /// Moves the user's read position, with a frame on the stream. Makes the call `MarkRead` if
    /// there is no stream, the cluster lacks the feature `mark_read_frame`, or the frame fails.
    ///
    /// # Errors
    /// Those of the call, and [`ClientError::HistoryChanged`] if the application has processed
    /// [`crate::Event::HistoryChanged`] meanwhile.
    pub async fn mark_read(
        &self,
        request: v1::MarkReadRequest,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        let generation = self.0.cursor.seen_generation();
        let (reply, answer) = oneshot::channel();
        let command = Command::MarkRead(request.clone(), generation.clone(), reply);
        if self.0.commands.send(command).await.is_ok()
            && let Ok(Ok(response)) = tokio::time::timeout(self.0.attempt_timeout, answer).await
        {
            return Ok(response);
        }
        // The frame has failed, so a call follows. But if the generation has changed meanwhile, the
        // call would name the new generation with the old position.
        if is_other_generation(&generation, &self.0.cursor.seen_generation()) {
            return Err(ClientError::HistoryChanged);
        }
        self.0.api.call(request).await
    }

    /// Sends an ephemeral event to the other users who watch a conversation, for example that the
    /// user is typing. It is lost if this session is not connected now.
    pub async fn send_ephemeral_event(
        &self,
        conversation: impl Into<ConversationId>,
        kind: v1::ephemeral_event::Kind,
    ) {
        let event = v1::EphemeralEvent {
            conversation_id: conversation.into().into(),
            kind: Some(kind),
            ..v1::EphemeralEvent::default()
        };
        // If the session has ended, the event is dropped.
        let _ = self.0.commands.send(Command::EphemeralEvent(event)).await;
    }

    /// Says whether the user is using the app. An active device gets no notifications, and delays
    /// those of the user's other devices. A session starts as active, and keeps the value across
    /// reconnects.
    pub async fn set_active(&self, is_active: bool) {
        // A session that has ended is not active.
        let _ = self.0.commands.send(Command::SetActive(is_active)).await;
    }

    /// Watches up to 10 conversations, instead of the earlier ones and of all entered rooms.
    /// [`crate::Event::MessagesUpdated`] and [`crate::Event::Ephemeral`] report what happens there,
    /// also after reconnects. Watching a room enters it. Each new conversation starts with a
    /// `MessagesUpdated` that has no messages. The response lists those that were not found.
    ///
    /// # Errors
    /// After a rejection the session watches the earlier conversations. Transient errors are
    /// retried until the send timeout; after [`ClientError::Timeout`] either list may apply.
    pub async fn watch(&self, conversations: &[&str]) -> Result<v1::WatchAck, ClientError> {
        let ids = conversations.iter().map(|id| self.full_id(id)).collect();
        self.change_watch(Change::Conversations(ids)).await
    }

    /// Enters a room, which adds it to the watched conversations. Its messages arrive as
    /// [`crate::Event::TimelineMessage`], also after reconnects, until [`Client::leave_room`].
    /// After the first [`crate::Event::TimelineHead`] of the room, read earlier messages with
    /// [`Api::list_messages`].
    pub async fn enter_room(
        &self,
        room: impl Into<ConversationId>,
    ) -> Result<v1::Conversation, ClientError> {
        let id = self.full_id(room.into().as_str());
        let ack = self.change_watch(Change::Enter(id.clone())).await?;
        let mut watched = ack.conversations.into_iter();
        let room = watched.find(|room| room.conversation_id == id);
        room.ok_or_else(|| ClientError::not_found(&id))
    }

    /// Leaves a room, and stops watching it. No further messages of it arrive.
    pub async fn leave_room(&self, room: impl Into<ConversationId>) {
        let leave = Change::Leave(self.full_id(room.into().as_str()));
        // If the session has ended, it is in no room.
        // `None` asks for no answer.
        let _ = self.0.commands.send(Command::Watch(leave, None)).await;
    }

    /// Watches up to 200 users, instead of those of earlier calls. [`crate::Event::Presence`]
    /// reports the current presence of each user, and each change. Further users are ignored. The
    /// call has no effect if an id is invalid.
    pub async fn watch_presence(&self, users: &[&str]) {
        let users = users.iter().take(WATCHED_USERS_MAX);
        let users = Change::Users(users.map(|user| (*user).to_owned()).collect());
        // If the session has ended, it watches no users.
        let _ = self.0.commands.send(Command::Watch(users, None)).await;
    }

    /// Starts or stops watching the user's feed. [`crate::Event::FeedChanged`] comes at the start,
    /// after each reconnect, and after changes. The cluster needs the feature `feeds`.
    pub async fn watch_feed(&self, is_watched: bool) {
        // If the session has ended, it watches no feed.
        let _ = self.0.commands.send(Command::WatchFeed(is_watched)).await;
    }

    /// Expands `@bob` to the id of the direct conversation, as answers and events have it.
    fn full_id(&self, conversation: &str) -> String {
        ConversationId::named(self.user(), conversation).into()
    }

    async fn change_watch(&self, change: Change) -> Result<v1::WatchAck, ClientError> {
        let (reply, answer) = oneshot::channel();
        let command = Command::Watch(change, Some(reply));
        if self.0.commands.send(command).await.is_err() {
            return Err(end_of(&self.0.ended));
        }
        match tokio::time::timeout(self.0.send_timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(end_of(&self.0.ended)),
            Err(_) => Err(ClientError::Timeout {
                what: "watch",
                after: self.0.send_timeout,
            }),
        }
    }

    /// Ends the session: reports the cursor to the server and closes the stream. Unacknowledged
    /// sends fail with [`ClientError::Closed`], so wait for them first.
    pub async fn close(self) {
        let (done, closed) = oneshot::channel();
        if self.0.commands.send(Command::Close(done)).await.is_ok() {
            // An error means that the session has already ended.
            let _ = closed.await;
        }
    }

    /// Whether the session has ended. All its sends then fail with the reason for the end.
    pub fn has_ended(&self) -> bool {
        self.0.ended.get().is_some()
    }

    /// Returns the unary calls, as the same user and over the same connections.
    pub fn api(&self) -> &Api {
        &self.0.api
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("identity", &self.0.identity)
            .field("ended", &self.0.ended.get())
            .finish_non_exhaustive()
    }
}

/// Returns why the session has ended.
fn end_of(ended: &OnceLock<ClientError>) -> ClientError {
    ended.get().cloned().unwrap_or(ClientError::Closed)
}
