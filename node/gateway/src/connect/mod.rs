//! Reads the frames of one `Connect` stream, from hello to the end.
//!
//! A stream is the two-way connection of one device. It goes through these steps: the client's
//! `Hello`, a turn in the [`start_queue`], the subscription to the user's inbox, and the `Welcome`.
//! From then on it is *live*, and reads frames. [`Reader::serve`] undoes everything at its end.
//!
//! The inbox is the user's numbered list of everything new. Its *head* is its last number, and a
//! *cursor* is the last number that a device has processed. Rooms and broadcasts have no members: a
//! stream gets their messages while it has entered them.
//!
//! Owner of the state: the [`Reader`], which is the stream's only task. The state that other tasks
//! use is in the [`Session`].

mod aliases;
mod audit;
pub(crate) mod cursors;
mod device;
mod disconnect;
mod handover;
mod identity;
mod mark_read;
mod move_clients;
mod send;
pub(crate) mod start_queue;
mod watch;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use carillon_api::error::{Failure, Reason};
use carillon_api::limits;
use carillon_api::limits::{DEVICE_REPORT_INTERVAL, FRAME_BYTES_MAX, HEARTBEATS_MISSED_MAX};
use carillon_auth::caller::Caller;
use carillon_clock::{grid, now};
use carillon_core::users::devices::DeviceEvent;
use carillon_core::{ConversationId, NodeId, ShardId};
use carillon_proto::v1;
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::server_frame::Frame as ServerFrame;
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use carillon_webhooks::transient::TransientEvents;
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status};

use crate::accounts::Accounts;
use crate::accounts::active_users::Activity;
use crate::accounts::tenants::TenantPermit;
use crate::admission::Admission;
use crate::admission::bound_keys::check_agent;
use crate::admission::budget::{Class, Holder};
use crate::admission::guard::Admitted;
use crate::admission::limits::Limits;
use crate::admission::rate_limiter::Bucket;
use crate::audit::{OK, Origin};
use crate::connect::cursors::Cursors;
use crate::connect::device::DiscardReplies;
use crate::connect::identity::Identity;
use crate::connect::start_queue::{StartPermit, StartQueue};
use crate::features::Features;
use crate::intake::Intake;
use crate::intake::direct_sends::DirectSends;
use crate::intake::request_size::check_uncompressed;
use crate::intake::retry_order::RetryOrder;
use crate::live::Live;
use crate::live::ephemeral::EPHEMERAL_EVENT_RATE;
use crate::live::feeds::FeedWatch;
use crate::live::registry::Listener;
use crate::live::support::TeamWatches;
use crate::metrics::GatewayMetrics;
use crate::read_marks::ReadMarks;
use crate::redirects::Redirects;
use crate::rejections::RequestIds;
use crate::session::frame_decoder::FrameDecoder;
use crate::session::frames::{ClientFrame, Frame, Hello};
use crate::session::queue::ReadGate;
use crate::session::{Session, SessionBody, SessionTable};
use crate::shards::Shards;
use crate::tenants;

/// What all `Connect` streams of this node share.
pub(super) struct Streams {
    pub node: NodeId,
    pub limits: Arc<Limits>,
    pub features: Features,
    pub cluster: Arc<Cluster>,
    pub shards: Shards,
    pub metrics: Arc<GatewayMetrics>,
    pub transient_events: Option<Arc<TransientEvents>>,
    pub admission: Arc<Admission>,
    pub intake: Arc<Intake>,
    pub sessions: Arc<SessionTable>,
    pub live: Arc<Live>,
    pub accounts: Arc<Accounts>,
    pub start_queue: StartQueue,
    pub cursors: Cursors,
    pub read_marks: Arc<ReadMarks>,
    pub redirects: Arc<Redirects>,
    /// The shards that this node cannot reach, while other nodes may. The streams of their users
    /// end, so that the clients connect to another node.
    pub cut_off: tokio::sync::watch::Sender<BTreeSet<ShardId>>,
}

impl Streams {
    /// Identifies the history to which cursors refer. It changes with each event that can rewind
    /// that history, such as a restore or a failover.
    fn history_generation(&self) -> String {
        self.cluster.meta().history_generation()
    }
}

/// Answers a `Connect` request. The stream continues in a task and in the response body.
pub(super) fn connect(
    streams: &Arc<Streams>,
    caller: Caller,
    request: http::Request<tonic::body::Body>,
) -> http::Response<tonic::body::Body> {
    let (parts, body) = request.into_parts();
    if let Err(status) = check_uncompressed(&parts.headers) {
        return status.into_http();
    }
    // If too many streams wait for their start, this one is rejected before it costs a session.
    if let Err(failure) = streams.start_queue.check_space() {
        return failure.into_status().into_http();
    }

    // A token and a tenant key name their tenant, so even a stream without a hello counts for it.
    let id = match &caller {
        Caller::User(token) => token.user_id.as_str(),
        Caller::Tenant(_, prefix) => prefix,
        _ => "",
    };
    let tenant_permit = match streams.accounts.tenants.open_stream(&caller, id) {
        Ok(permit) => permit,
        Err(failure) => return failure.into_status().into_http(),
    };

    let frames = FrameDecoder::new(body, streams.admission.pacer(&caller));
    let origin = Origin::of(Some(&caller), &parts.headers, &parts.extensions);
    let (number, session) = match streams.sessions.open_session(caller) {
        Ok(opened) => opened,
        Err(failure) => {
            if streams.sessions.is_full() {
                streams.start_queue.count_turned_away();
            }
            return failure.into_status().into_http();
        }
    };

    // With a user's token, the guard of the port has already counted the stream in that user's
    // budget. For other callers, `identify` does so once the hello names the user.
    if let Some(admitted) = parts.extensions.get::<Admitted>()
        && admitted.permit.is_stream_of_user()
    {
        session.charge_to(admitted.permit.clone());
    }

    let now = Instant::now();
    let reader = Reader {
        streams: streams.clone(),
        session: session.clone(),
        number,
        tenant_permit,
        frames,
        origin: Some(Box::new(origin)),
        timer: Box::pin(tokio::time::sleep_until(now + streams.limits.hello_timeout)),
        heard_at: now,
        ephemeral_events: Bucket::full(EPHEMERAL_EVENT_RATE, now),
        reported_at: now,
        watches_presence: false,
        feed: None,
        teams: None,
        watched: Vec::new(),
        gets_live_messages: false,
        has_broadcasts: false,
        direct_sends: None,
        retry_order: RetryOrder::default(),
        discard: Arc::new(DiscardReplies),
    };
    tokio::spawn(reader.run());

    let mut response = http::Response::new(tonic::body::Body::new(SessionBody(session)));
    let grpc = http::HeaderValue::from_static("application/grpc");
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, grpc);
    response
}

/// The events that wake the reader.
enum Wake {
    Frame(Option<Result<ClientFrame, Status>>),
    Timer,
    Ended,
}

/// The task that reads the frames of one `Connect` stream.
struct Reader {
    streams: Arc<Streams>,
    session: Arc<Session>,
    /// The number of the stream on this node.
    number: u64,
    /// Counts the stream for its tenant, once that is known.
    tenant_permit: Option<TenantPermit>,
    frames: FrameDecoder,
    /// For the audit log, until the stream is welcomed.
    origin: Option<Box<Origin>>,
    /// The hello timeout; later the next check for an idle stream. It is moved when it fires, not
    /// with every frame. The checks are on the timer grid, so that idle streams share wake-ups.
    timer: Pin<Box<Sleep>>,
    /// When the last frame has arrived.
    heard_at: Instant,
    /// Limits the rate of the client's ephemeral events.
    ephemeral_events: Bucket,
    /// When the device was last reported online to the user's shard.
    reported_at: Instant,
    /// The stream watches some users.
    watches_presence: bool,
    /// Created when the stream first watches its feed.
    feed: Option<Arc<FeedWatch>>,
    /// The support teams that the stream watches, if any.
    teams: Option<Box<TeamWatches>>,
    /// The conversations that the stream watches.
    watched: Vec<ConversationId>,
    /// The stream has asked for the live messages of these conversations.
    gets_live_messages: bool,
    /// The stream has joined all broadcasts for its user.
    has_broadcasts: bool,
    /// Created by the first send to a direct conversation.
    direct_sends: Option<Arc<DirectSends>>,
    retry_order: RetryOrder,
    /// Receives the replies to commands for which the stream does not wait.
    discard: Arc<DiscardReplies>,
}

impl Reader {
    async fn run(mut self) {
        if let Some((identity, start)) = Box::pin(self.wait_for_start()).await {
            self.session.identify(&identity.user, &identity.device);

            // The activity lets a ban interrupt the stream. It begins before `prepare` checks the
            // account, so that no ban falls between both.
            let active_users = &self.streams.accounts.cache.active_users;
            let activity = active_users.begin(self.session.caller(), &identity.user);

            // The stream listens before `prepare` reads the inbox's head, so that it misses no
            // later entry. It replaces an older stream of the same device.
            let listener = Listener::Session {
                device: identity.device.clone(),
                session: self.session.clone(),
            };
            let listen = |()| self.streams.live.listen(&identity.user, listener.clone());
            match self
                .streams
                .check_reachable(&identity.user)
                .and_then(listen)
            {
                Ok(replaced) => {
                    if let Some(replaced) = replaced {
                        replaced.replace();
                    }
                    self.serve(&identity, &listener, activity, start).await;
                }
                Err(failure) => self.session.reject(failure),
            }

            self.session.closed().await;
            let session_id = self.streams.sessions.session_id(self.number);
            tracing::debug!(session = session_id, "stream closed");
        }
        self.streams.sessions.close_session(self.number);
    }

    /// Waits for the hello, and then for the stream's turn. The hello proves that the client still
    /// waits. Returns `None` when the stream has ended.
    async fn wait_for_start(&mut self) -> Option<(Identity, StartPermit)> {
        let identity = self.read_hello().await?;
        // Both branches are cancel-safe.
        let started = tokio::select! {
            biased;
            () = self.session.ending() => return None,
            started = self.streams.start_queue.enter() => started,
        };
        let start = started.map_err(|failure| self.session.turn_away(failure));
        Some((identity, start.ok()?))
    }

    /// Serves the stream after its hello, until it ends or a ban ends it.
    async fn serve(
        &mut self,
        identity: &Identity,
        listener: &Listener,
        mut activity: Activity,
        start: StartPermit,
    ) {
        let mut was_live = false;
        // Rare steps are boxed: otherwise each idle stream would hold the memory of the largest
        // one.
        let served = Box::pin(async {
            was_live = Box::pin(start.hold_during(self.welcome(identity))).await;
            if was_live {
                // A device that another node has sent here may still be online, and needs no
                // presence event. This asks before the report below, which makes it online.
                let is_known = Box::pin(handover::is_known_online(&self.streams, identity)).await;
                self.report_device(identity, self.connected_event(identity));
                if !is_known {
                    self.notify_presence(identity, true);
                }
                let redirects = &self.streams.redirects;
                redirects.open(self.number, identity.scheduled_client());
                Box::pin(self.join_broadcasts(identity)).await;
                self.read_frames(identity).await;
            }
            Ok(())
        });

        // A ban, a deletion or a revocation of the user's tokens interrupts the stream.
        if let Err(why) = activity.run(served).await {
            // Drop the cursor that is not stored yet. The user may be erased next, and a cursor
            // that is stored after that would remain.
            self.streams.cursors.take(self.number, &identity.user);
            if !was_live {
                self.session.reject(why)
            } else if why.reason == Reason::TokenExpired {
                self.session.disconnect_revoked(why)
            } else {
                self.session.remove(&why.message)
            }
        }
        drop(activity);

        // The stream no longer watches anything. Its rooms keep their subscriptions until after the
        // wait below.
        self.streams.redirects.close(self.number);
        let rooms = self.session.leave_rooms();
        self.set_watched_users(&identity.user, BTreeSet::new());
        if let Some(feed) = &self.feed {
            feed.end();
        }
        self.teams = None;
        self.set_watched(&identity.user, Vec::new());

        // A device that this node has sent away stays online while it connects to another node.
        let mut is_elsewhere = false;
        if was_live && self.session.is_sent_away() {
            self.session.closed().await;
            is_elsewhere = Box::pin(handover::wait(&self.streams, identity, listener)).await;
        }
        for room in rooms {
            self.streams
                .live
                .subscriptions
                .leave_room(&identity.user, room);
        }
        // Accepted sends are still answered; pushes have stopped.
        self.streams.live.unlisten(&identity.user, listener);

        // The device is offline, unless it has a new stream on this node or another.
        let is_back = || {
            let registry = &self.streams.live.registry;
            registry.has_device(&identity.user, &identity.device)
        };
        if was_live && !is_elsewhere && !is_back() {
            let node = self.streams.node;
            self.report_device(identity, DeviceEvent::Disconnected { node });
            self.notify_presence(identity, false);
        }
    }

    /// Waits for the hello. Returns `None` when the stream has ended.
    async fn read_hello(&mut self) -> Option<Identity> {
        let failure = match std::future::poll_fn(|cx| self.poll_wake(cx)).await {
            Wake::Frame(Some(Ok(ClientFrame {
                frame: Some(Frame::Hello(hello)),
                ..
            }))) => match self.identify(*hello) {
                Ok(identity) => return Some(identity),
                Err(failure) => failure,
            },
            Wake::Frame(Some(Ok(_))) => {
                let message = "the first frame must be hello";
                self.session
                    .protocol_error(Failure::new(Reason::HelloExpected, message));
                return None;
            }
            Wake::Frame(Some(Err(status))) => {
                self.end_unreadable(&status);
                return None;
            }
            Wake::Frame(None) => {
                self.session.finish();
                return None;
            }
            Wake::Timer => {
                let seconds = self.streams.limits.hello_timeout.as_secs_f64();
                let message = format!("no hello within {seconds} s");
                Failure::new(Reason::HelloTimeout, message)
            }
            Wake::Ended => return None,
        };
        self.session.reject(failure);
        None
    }

    /// Ends the stream because its next frame cannot be read.
    fn end_unreadable(&self, status: &Status) {
        match status.code() {
            // The guard has dropped the unread frames. The client may connect again. Their size is
            // not known here, so the error names the least excess.
            Code::ResourceExhausted => {
                let max = self.streams.limits.user_bytes_max as u64;
                let failure = Failure::rate_limited("user_bytes_max", max, max + 1);
                self.session.reject(failure);
            }
            _ => self.session.protocol_error(unreadable(status)),
        }
    }

    /// Checks the hello. Without a token, only the hello tells for which user the stream counts.
    fn identify(&mut self, hello: Hello) -> Result<Identity, Failure> {
        let generation = self.streams.history_generation();
        let user = hello.user_id.clone();
        let identity = Identity::check(hello, self.session.caller(), generation);
        let identity = identity.inspect_err(|failure| {
            let (caller, origin) = (self.session.caller(), self.origin.as_deref());
            audit::record_denial(
                &self.streams.admission.audit,
                caller,
                origin,
                &user,
                failure,
            );
        })?;

        tenants::tenant_of(self.streams.limits.tenancy, identity.user.as_str())?;
        self.streams.redirects.admit(&identity.scheduled_client())?;
        if self.tenant_permit.is_none() {
            let tenants = &self.streams.accounts.tenants;
            self.tenant_permit =
                tenants.open_stream(self.session.caller(), identity.user.as_str())?;
        }
        if !matches!(self.session.caller(), Caller::User(_)) {
            let user = Holder::User(identity.user.as_bytes().into());
            let permit = self
                .streams
                .admission
                .budgets
                .admit(user, Class::Stream, None)?;
            self.session.charge_to(permit);
        }
        Ok(identity)
    }

    /// Subscribes to the inbox and answers the hello. Returns false when the stream has ended.
    async fn welcome(&mut self, identity: &Identity) -> bool {
        let deadline = Instant::now() + self.streams.limits.op_timeout;
        let origin = self.origin.take().unwrap_or_default();
        let prepared = {
            let session = self.session.clone();
            // Both branches are cancel-safe: dropping them loses no data.
            tokio::select! {
                prepared = prepare_recorded(&self.streams, session.caller(), &origin, identity, deadline) => prepared,
                () = session.ending() => return false,
            }
        };
        let (cursor, head) = match prepared {
            Ok(prepared) => prepared,
            Err(failure) => {
                self.session.reject(failure);
                return false;
            }
        };

        let interval = self.streams.limits.heartbeat_interval;
        let session_id = self.streams.sessions.session_id(self.number);
        tracing::debug!(
            session = session_id,
            user = identity.user.as_str(),
            device = identity.device.as_str(),
            platform = ?identity.platform,
            client = ?identity.client,
            "stream opened"
        );

        self.heard_at = Instant::now();
        self.schedule_idle_check();

        let version = self.streams.cluster.meta().cluster_version;
        let features = self.streams.features.names(version);
        let nodes = self.streams.redirects.nodes(&identity.scheduled_client());
        self.session.go_live(head, |inbox_head| {
            ServerFrame::Welcome(v1::Welcome {
                session_id,
                server_time_ms: now().0,
                heartbeat_interval_ms: u32::try_from(interval.as_millis()).unwrap_or(u32::MAX),
                limits: Some(limits::announced()),
                inbox_cursor: cursor,
                inbox_head,
                features,
                history_generation: identity.history_generation.to_string(),
                nodes,
            })
        })
    }

    /// Reads frames until the stream ends.
    async fn read_frames(&mut self, identity: &Identity) {
        loop {
            match std::future::poll_fn(|cx| self.poll_wake(cx)).await {
                Wake::Frame(Some(Ok(mut frame))) => {
                    self.heard_at = Instant::now();
                    self.session.on_frame(&frame, self.heard_at);
                    if self.rejects_other_tenant(identity, &frame) {
                        tokio::task::coop::consume_budget().await;
                        continue;
                    }

                    // This replaces a conversation id such as `@bob` with its full form.
                    aliases::resolve_in_frame(&identity.user, &mut frame);

                    // A heartbeat retries `join_broadcasts` if that could not read the user's tags.
                    if !self.has_broadcasts && matches!(frame.frame, Some(Frame::Heartbeat(_))) {
                        Box::pin(self.join_broadcasts(identity)).await;
                    }

                    // These two frames may wait for other systems. Later frames then wait, too.
                    let request_id = frame.request_id;
                    if let Some(Frame::Watch(watch)) = frame.frame {
                        Box::pin(self.watch(identity, request_id, watch)).await;
                        continue;
                    }
                    if let Some(Frame::Send(send)) = frame.frame {
                        Box::pin(self.send(identity, request_id, send)).await;
                    } else if let Err(failure) = self.handle_frame(identity, frame) {
                        self.session.protocol_error(failure);
                    }
                }
                Wake::Frame(Some(Err(status))) => self.end_unreadable(&status),
                Wake::Frame(None) => self.session.finish(),
                Wake::Timer => self.on_timer(identity),
                Wake::Ended => break,
            }
            // Yields, so that a client that sends without pause does not starve other tasks.
            tokio::task::coop::consume_budget().await;
        }
        self.store_last_cursor(identity);
    }

    /// Rejects a frame if it names an id of another tenant.
    fn rejects_other_tenant(&self, identity: &Identity, frame: &ClientFrame) -> bool {
        let tenancy = self.streams.limits.tenancy;
        let check = |frame| tenants::check_frame(tenancy, &identity.user, frame);
        let Some(Err(failure)) = frame.frame.as_ref().map(check) else {
            return false;
        };
        let ids = RequestIds::default();
        self.session
            .record_error(Kind::Stream, "Connect", &failure, &ids);
        // An ephemeral event is never answered.
        if !matches!(frame.frame, Some(Frame::EphemeralEvent(_))) {
            let error = failure.into_request_error(frame.request_id);
            self.session.answer(ServerFrame::Error(error));
        }
        true
    }

    /// Waits for the next event. Reads no frame while the session's queue is full, so that a client
    /// that reads no answers cannot cause more.
    fn poll_wake(&mut self, cx: &mut Context<'_>) -> Poll<Wake> {
        let gate = self.session.poll_gate(cx);
        if gate == ReadGate::Closed {
            return Poll::Ready(Wake::Ended);
        }
        if self.timer.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Wake::Timer);
        }
        if gate == ReadGate::Full {
            return Poll::Pending;
        }
        let frame = ready!(self.frames.poll_next(cx));
        Poll::Ready(Wake::Frame(frame))
    }

    /// Handles one frame. An error is a protocol violation.
    fn handle_frame(&mut self, identity: &Identity, frame: ClientFrame) -> Result<(), Failure> {
        match frame.frame {
            Some(Frame::CursorAck(ack)) => {
                let (cursors, device) = (&self.streams.cursors, &identity.device);
                cursors.acknowledge(self.number, &identity.user, device, ack.inbox_seq);
            }
            Some(Frame::Heartbeat(heartbeat)) => {
                let ack = v1::HeartbeatAck {
                    nonce: heartbeat.nonce,
                    server_time_ms: now().0,
                    inbox_head: self.session.delivered_through(),
                };
                self.session.answer(ServerFrame::HeartbeatAck(ack));
            }
            Some(Frame::EphemeralEvent(event)) => self.on_ephemeral_event(identity, event),
            Some(Frame::MarkRead(request)) => self.mark_read(identity, frame.request_id, request),
            Some(Frame::RoundTrips(round_trips)) => {
                let redirects = &self.streams.redirects;
                redirects.set_round_trips(self.number, &round_trips);
            }
            // `read_frames` handles the first two, and `Session::on_frame` has read an activity.
            Some(Frame::Send(_) | Frame::Watch(_) | Frame::Activity(_)) => {}
            Some(Frame::Hello(_)) => {
                let message = "hello may be sent only once";
                return Err(Failure::new(Reason::HelloRepeated, message));
            }
            None => {
                let message = "the frame is empty or of a kind that this server does not know";
                let failure = Failure::new(Reason::UnknownFrame, message);
                let error = failure.into_request_error(frame.request_id);
                self.session.answer(ServerFrame::Error(error));
            }
        }
        Ok(())
    }

    /// Passes on an event such as typing. One that is not allowed is dropped without an answer.
    fn on_ephemeral_event(&mut self, identity: &Identity, event: v1::EphemeralEvent) {
        let (caller, bucket) = (self.session.caller(), &mut self.ephemeral_events);
        if bucket.acquire(EPHEMERAL_EVENT_RATE, self.heard_at)
            && check_agent(caller, event.conversation_id.as_bytes()).is_ok()
            && self.streams.intake.allows_event(caller, &event)
        {
            let events = &self.streams.live.ephemeral_events;
            events.on_client_event(&identity.user, event);
        }
    }

    /// Joins the broadcasts to all users and to the user's tags. If the tags cannot be read now, a
    /// later heartbeat tries again.
    async fn join_broadcasts(&mut self, identity: &Identity) {
        let tags = self.streams.accounts.tags(&identity.user).await;
        self.has_broadcasts = tags.is_some();
        let tags = tags.unwrap_or_default();
        let tagged = tags.iter().map(Some);
        // `None` is the broadcast to all users.
        for tag in [None].into_iter().chain(tagged) {
            let id = ConversationId::broadcast(tag);
            if self.session.enter_room(&id) {
                self.streams
                    .live
                    .subscriptions
                    .enter_room(&identity.user, id);
            }
        }
    }

    /// Closes an idle stream. The same timer renews the device's report that it is still online.
    fn on_timer(&mut self, identity: &Identity) {
        let now = Instant::now();
        if self.reported_at + DEVICE_REPORT_INTERVAL <= now {
            self.reported_at = now;
            let node = self.streams.node;
            self.report_device(identity, DeviceEvent::StillConnected { node });
        }
        if self.idle_deadline() <= now {
            self.session.time_out();
            return;
        }
        self.schedule_idle_check();
    }

    /// When the stream has been silent for too long, unless another frame arrives.
    fn idle_deadline(&self) -> Instant {
        self.heard_at + self.streams.limits.heartbeat_interval * HEARTBEATS_MISSED_MAX
    }

    fn schedule_idle_check(&mut self) {
        let check_at = grid::round_up(self.idle_deadline());
        self.timer.as_mut().reset(check_at);
    }
}

/// Does [`prepare`]. A stream with an API key gets its audit record first.
async fn prepare_recorded(
    streams: &Streams,
    caller: &Caller,
    origin: &Origin,
    identity: &Identity,
    deadline: Instant,
) -> Result<(u64, u64), Failure> {
    let (log, user) = (&streams.admission.audit, &identity.user);
    let recorded = audit::begin(log, caller, origin, user, deadline).await?;
    let prepared = prepare(streams, caller, identity, deadline).await;
    if let Some(mut recorded) = recorded {
        let failure = prepared.as_ref().err();
        recorded.end(failure.map_or(OK, |failure| failure.reason.name()));
    }
    prepared
}

/// Subscribes to the inbox. Returns the cursor to use and the inbox's end.
async fn prepare(
    streams: &Streams,
    caller: &Caller,
    identity: &Identity,
    deadline: Instant,
) -> Result<(u64, u64), Failure> {
    let cursor = async {
        match identity.inbox_cursor {
            Some(cursor) => Ok(cursor),
            None => stored_cursor(streams, identity, deadline).await,
        }
    };
    let head = streams
        .live
        .subscriptions
        .inbox_head(&identity.user, deadline);
    let account = streams
        .accounts
        .check_account(caller, &identity.user, deadline);
    let (cursor, head, ()) = futures_util::try_join!(cursor, head, account)?;

    // The device claims entries that do not exist, and would skip them when they are written.
    if cursor > head {
        return Err(Failure::cursor_beyond_head(cursor, head));
    }
    Ok((cursor, head))
}

async fn stored_cursor(
    streams: &Streams,
    identity: &Identity,
    deadline: Instant,
) -> Result<u64, Failure> {
    let query = query::Cursor {
        user: identity.user.clone(),
        device: identity.device.clone(),
    };
    Ok(streams.shards.query(query, deadline).await?.0)
}

/// The error for bytes that are not a valid frame.
fn unreadable(status: &Status) -> Failure {
    if status.code() == Code::OutOfRange {
        let max = FRAME_BYTES_MAX;
        let message = format!("the frame is larger than frame_bytes_max ({max} bytes)");
        return Failure::new(Reason::TooLarge, message)
            .with("limit", "frame_bytes_max")
            .with("max", max);
    }
    Failure::new(Reason::InvalidFrame, status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_stream_holds_little_memory() {
        fn task_bytes<F>(_: impl Fn(Reader) -> F) -> usize {
            size_of::<F>()
        }
        fn loop_bytes<F>(_: impl Fn(&'static mut Reader, &'static Identity) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = task_bytes(Reader::run) + loop_bytes(Reader::read_frames);
        assert!(bytes <= 3 << 10, "{bytes} bytes");
    }
}
