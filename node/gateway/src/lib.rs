//! The client side of a node: `carillon.v1.Chat` for clients and `carillon.v1.Backend` for the
//! application backend.
//!
//! A `Connect` stream has one task that reads frames and one response body that sends the queued
//! frames. Sends go to the router with the session as their sink. Pushed entries are encoded
//! directly into the session's queue. All other calls are unary.
//!
//! Code map:
//! - [`guard`]: the layer in front of all services. It admits calls to the [`budget`] of their
//!   caller. [`request_size`], [`work`] and [`pacer`] limit the processor time of a user.
//! - [`service`]: the tower service. It passes `Connect` to [`connect`] and all other calls to
//!   [`unary`].
//! - [`connect`]: reads a stream's frames. [`session`]: the state that the parts of a stream share.
//!   [`queue`]: the stream's state machine, without I/O. [`frames`]: the wire format.
//! - [`subscriptions`]: subscribes this node to what its streams need, at the shard leaders.
//! - [`registry`]: the streams and waiting calls for each inbox.
//! - [`timelines`]: the large groups and [`rooms`] of this node's users. Their messages are in no
//!   inbox.
//! - [`watchers`]: the streams that watch conversations, and the changes that they get.
//! - [`presence`]: which users are online, and the streams that watch them.
//! - [`ephemeral`]: ephemeral events, such as typing. [`rate_limiter`]: the rate limits of each
//!   user.
//! - [`users`]: profiles, and whether an account is banned or deleted. [`backend`]: changes both.
//!   [`account_changes`]: applies bans on all nodes. [`active_users`]: the streams and calls that
//!   they end.
//! - [`reviews`]: has the application backend review messages before they are accepted. [`media`]:
//!   stores the files that a message names before the message is accepted.
//! - [`web`]: the same services for browsers.
//! - [`features`]: what this cluster announces to clients. [`history`]: tells them that history was
//!   rewound.
//! - [`direct`]: replaces conversation ids of the form `@bob`.
//! - [`consent`]: asks users before they are added, and spends the budget of new contacts.
//!   [`direct_sends`]: keeps the sends of a stream in order while a first message is checked.
//! - [`emoji`]: the form of emoji in reactions.
//! - [`content`], [`limits`], [`metrics`].
//!
//! The admin API and the node use this crate. Shards do not,
//! and it does not use them: it reaches them through the router, and they reach the streams through
//! the trait [`Sessions`].
//!
//! Owner of the state: [`Gateway`] owns the set of sessions; each session owns its own state.

mod account_changes;
mod active_users;
mod backend;
mod budget;
mod connect;
mod consent;
mod content;
mod direct;
mod direct_sends;
mod emoji;
mod ephemeral;
mod features;
mod frame_decoder;
mod frames;
pub mod fuzzing;
pub mod guard;
mod history;
pub mod limits;
mod media;
mod metrics;
mod pacer;
mod presence;
mod pushes;
mod queue;
mod rate_limiter;
mod registry;
mod request_size;
mod reviews;
mod rooms;
mod service;
mod session;
mod socket;
mod subscriptions;
mod timelines;
mod unary;
mod users;
mod watchers;
pub mod web;
mod work;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use carillon_auth::caller::Caller;
use carillon_core::{NodeId, ShardId, UserId};
use carillon_proto::methods::Method;
use carillon_proto::v1;
use parking_lot::Mutex;
use prost::Message as _;
use rand::Rng;
use rand::seq::SliceRandom as _;
use tokio::sync::watch;
use tokio::time::Instant;

pub use crate::backend::BackendService;
use crate::budget::Budgets;
use crate::ephemeral::EphemeralEvents;
pub use crate::features::Features;
use crate::frames::Entry;
use crate::limits::Limits;
pub use crate::metrics::GatewayMetrics;
use crate::presence::Watches;
use crate::pushes::Pushes;
use crate::rate_limiter::RateLimiter;
use crate::registry::{Listener, PushResult, Registry};
pub use crate::service::{
    AuthenticatedService, ChatService, ErrorDetailsService, code, unknown_call,
};
use crate::session::{Session, SessionPermit, SessionPermits};
use crate::subscriptions::Subscriptions;
pub use crate::users::ACCOUNT_CACHE_TTL;
use crate::users::Accounts;
use crate::watchers::Watchers;
use crate::work::Turns;
use carillon_base::convert::Envelope;
use carillon_base::error::Failure;
use carillon_base::overload::OverloadMonitor;
use carillon_base::security::Security;
use carillon_base::trace::Tracer;
use carillon_raft::FrameKind;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::pushes::{EntryKind, Push, Targets};
use carillon_routing::router::Router;
use carillon_routing::sessions::Sessions;
use carillon_services::media::Media;
use carillon_webhooks::review::Review;
use carillon_webhooks::transient::TransientEvents;

/// Interval at which streams with expired credentials are searched.
const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of a [`Gateway`].
pub struct GatewayOptions {
    /// This node, to which leaders send pushes.
    pub node_id: NodeId,
    /// Limits of client requests.
    pub limits: Limits,
    /// The configured features.
    pub features: Features,
    /// Sends commands and queries to the shards.
    pub router: Arc<Router>,
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// Clients for calls to other nodes.
    pub calls: Arc<PeerCalls>,
    /// The gateway's metrics.
    pub metrics: Arc<GatewayMetrics>,
    /// Decides which requests are shed during overload.
    pub overload: Arc<OverloadMonitor>,
    /// Authenticates and authorizes callers.
    pub security: Arc<Security>,
    /// Records message traces, if tracing is on.
    pub tracer: Option<Arc<Tracer>>,
    /// The review webhook, if one is configured.
    pub review: Option<Review>,
    /// Sends read and presence events to the application backend, if webhooks are configured.
    pub transient_events: Option<TransientEvents>,
    /// The files that messages name, if `[media]` is configured.
    pub media: Option<Arc<Media>>,
}

/// The client side of a node: the services that applications and their backend call.
pub struct Gateway {
    node: NodeId,
    limits: Limits,
    features: Features,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    calls: Arc<PeerCalls>,
    metrics: Arc<GatewayMetrics>,
    overload: Arc<OverloadMonitor>,
    security: Arc<Security>,
    tracer: Option<Arc<Tracer>>,
    review: Option<Review>,
    transient_events: Option<TransientEvents>,
    media: Option<Arc<Media>>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    watches: Arc<Watches>,
    pushes: Arc<Pushes>,
    ephemeral_events: EphemeralEvents,
    rate_limiter: Arc<RateLimiter>,
    budgets: Arc<Budgets>,
    turns: Turns,
    accounts: Arc<Accounts>,
    permits: Arc<SessionPermits>,
    sessions: Mutex<HashMap<u64, Weak<Session>>>,
    session_counter: AtomicU64,
    /// Random, so that session ids differ between two runs of a node.
    boot_id: u32,
    admission: watch::Sender<Admission>,
    /// For tasks that outlive the call which starts them.
    myself: Weak<Gateway>,
}

carillon_base::shareable! {
    Gateway {
        node,
        limits,
        features,
        router,
        cluster,
        calls,
        metrics,
        overload,
        security,
        tracer,
        review,
        transient_events,
        media,
        registry,
        subscriptions,
        watches,
        pushes,
        ephemeral_events,
        rate_limiter,
        budgets,
        turns,
        accounts,
        permits,
        sessions,
        session_counter,
        boot_id,
        admission,
        myself,
    }
}

/// Whether new streams are accepted and existing ones may stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    Open,
    /// The node is draining: clients reconnect to other nodes, spread over this time.
    Draining {
        spread: Duration,
    },
    /// The node is shutting down.
    Closed,
}

impl Gateway {
    /// Creates a gateway without streams.
    pub fn new(options: GatewayOptions) -> Arc<Self> {
        let GatewayOptions {
            node_id,
            limits,
            features,
            router,
            cluster,
            calls,
            metrics,
            overload,
            security,
            tracer,
            review,
            transient_events,
            media,
        } = options;
        let registry = Arc::new(Registry::new());
        let pushes = Arc::<Pushes>::default();
        let watches = Arc::<Watches>::default();
        let accounts = Arc::<Accounts>::default();
        let watchers = Watchers::new(router.clone(), pushes.clone());
        let subscriptions = Subscriptions::new(
            node_id,
            router.clone(),
            (registry.clone(), accounts.clone()),
            (watches.clone(), watchers.clone()),
            pushes.clone(),
        );
        Arc::new_cyclic(|myself| Self {
            node: node_id,
            rate_limiter: Arc::new(RateLimiter::new(limits.rate_limits.clone())),
            budgets: Budgets::new(&limits),
            turns: Turns::default(),
            limits,
            features,
            router,
            metrics,
            overload,
            security,
            tracer,
            review,
            transient_events,
            media,
            ephemeral_events: EphemeralEvents::new(cluster.clone(), watchers),
            cluster,
            calls,
            registry,
            subscriptions,
            watches,
            pushes,
            accounts,
            permits: Arc::default(),
            sessions: Mutex::default(),
            session_counter: AtomicU64::new(0),
            boot_id: rand::rng().random(),
            admission: watch::Sender::new(Admission::Open),
            myself: myself.clone(),
        })
    }

    /// Rejects the calls that a standby cannot answer while this cluster is one.
    fn check_standby(&self, method: Option<&Method>) -> Result<(), Failure> {
        match self.router.is_standby() && !method.is_some_and(Method::works_on_standby) {
            true => Err(Failure::standby()),
            false => Ok(()),
        }
    }

    /// The names of the features that clients can use now.
    fn features(&self) -> Vec<String> {
        self.features.names(self.cluster.meta().cluster_version)
    }

    /// The gateway's metrics.
    pub fn metrics(&self) -> &GatewayMetrics {
        &self.metrics
    }

    /// The overload monitor.
    pub fn overload(&self) -> &Arc<OverloadMonitor> {
        &self.overload
    }

    /// The `Chat` service for tonic's routes.
    pub fn service(self: &Arc<Self>) -> ChatService {
        ChatService::new(self.clone())
    }

    /// The `Backend` service for the application backend.
    pub fn backend_service(self: &Arc<Self>) -> BackendService {
        BackendService::new(self.clone())
    }

    /// Wakes streams to send pushed messages, and ends them when the history generation changes,
    /// until the node stops.
    pub async fn run(self: Arc<Self>) {
        let pushes = self.pushes.clone().run();
        futures_util::future::join(pushes, self.disconnect_on_history_change()).await;
    }

    /// The number of streams and of waiting `Sync` calls.
    pub fn sessions(&self) -> usize {
        self.permits.in_use()
    }

    /// Closes streams whose credentials have become invalid, until the node stops. Either the token
    /// expired, or its signing key or the API key was revoked.
    pub async fn disconnect_revoked(self: Arc<Self>) {
        if self.security.tls().is_none() {
            return;
        }
        let mut changes = self.security.watch_changes();
        let mut ticks = tokio::time::interval(CREDENTIALS_CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
            for session in sessions.iter().filter_map(Weak::upgrade) {
                if let Err(failure) = self.security.revalidate(session.caller()) {
                    session.disconnect_revoked(failure);
                }
                // There may be many sessions, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Waits until the caller's credentials become invalid. Never returns in development mode.
    async fn wait_until_revoked(&self, caller: &Caller) -> Failure {
        if *caller == Caller::Anyone {
            return std::future::pending().await;
        }
        let mut changes = self.security.watch_changes();
        loop {
            if let Err(failure) = self.security.revalidate(caller) {
                return failure;
            }
            // `changed` fails only when the node stops.
            let _ = tokio::time::timeout(CREDENTIALS_CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Rejects new streams and asks the clients of existing ones to reconnect elsewhere, each after
    /// a random time up to `spread`. Waits up to `max_wait` until all streams are closed. Accepted
    /// sends are answered first.
    pub async fn drain(&self, spread: Duration, max_wait: Duration) {
        self.admission.send_replace(Admission::Closed);
        let sessions: Vec<Arc<Session>> = self
            .sessions
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        let spread_ms = u32::try_from(spread.as_millis()).unwrap_or(u32::MAX);
        for session in sessions {
            session.drain(rand::rng().random_range(0..=spread_ms));
        }
        if tokio::time::timeout(max_wait, self.permits.empty())
            .await
            .is_err()
        {
            tracing::warn!(
                sessions = self.sessions(),
                "clients did not disconnect in time"
            );
        }
    }

    /// Accepts streams again, unless the node is shutting down.
    pub fn open(&self) {
        self.set_admission(Admission::Open);
    }

    /// Stops accepting streams and asks the connected clients to reconnect elsewhere, one after the
    /// other over `spread`. Returns when all have been asked. Does not reopen a node that is
    /// shutting down. Cancel-safe.
    pub async fn disconnect_for_drain(&self, spread: Duration) {
        self.set_admission(Admission::Draining { spread });
        let mut sessions: Vec<Weak<Session>> = self.sessions.lock().values().cloned().collect();
        sessions.shuffle(&mut rand::rng());
        let pause = spread / u32::try_from(sessions.len().max(1)).unwrap_or(u32::MAX);
        let began = Instant::now();
        for (number, session) in (0..).zip(sessions) {
            tokio::time::sleep_until(began + pause * number).await;
            if let Some(session) = session.upgrade() {
                session.drain(0);
            }
        }
    }

    fn set_admission(&self, admission: Admission) {
        self.admission.send_if_modified(|now| {
            let changes = *now != Admission::Closed && *now != admission;
            if changes {
                *now = admission;
            }
            changes
        });
    }

    /// Whether the gateway rejects new streams, because the node is drained or stops.
    pub fn is_draining(&self) -> bool {
        *self.admission.borrow() != Admission::Open
    }

    /// Waits until [`Gateway::is_draining`] returns this value. Cancel-safe.
    pub async fn wait_for_draining(&self, is_draining: bool) {
        let mut admission = self.admission.subscribe();
        let reached = admission.wait_for(|now| (*now != Admission::Open) == is_draining);
        // This fails only without a sender, and `self` has it.
        let _ = reached.await;
    }

    /// Waits until a waiting call must end: at once on shutdown, after a random part of `spread`
    /// while the node drains.
    async fn wait_for_disconnect_turn(&self) {
        let mut admission = self.admission.subscribe();
        loop {
            let now = admission
                .wait_for(|admission| *admission != Admission::Open)
                .await
                .map(|now| *now);
            let Ok(Admission::Draining { spread }) = now else {
                return;
            };
            let delay = rand::rng().random_range(Duration::ZERO..=spread);
            tokio::select! {
                () = tokio::time::sleep(delay) => return,
                _ = admission.changed() => {}
            }
        }
    }

    /// Acquires a permit for a stream or a waiting call.
    fn admit(&self) -> Result<SessionPermit, Failure> {
        if self.is_draining() {
            return Err(Failure::draining());
        }
        self.permits.acquire(self.limits.sessions_max)
    }

    /// Opens a session; returns it with its number on this node.
    fn open_session(&self, caller: Caller) -> Result<(u64, Arc<Session>), Failure> {
        let permit = self.admit()?;
        let session = Session::new(
            self.limits.session_queue_bytes_max,
            self.metrics.clone(),
            self.tracer.clone(),
            caller,
            permit,
        );
        let number = self.session_counter.fetch_add(1, Ordering::Relaxed);
        self.sessions
            .lock()
            .insert(number, Arc::downgrade(&session));
        if self.is_draining() {
            // `drain` may have run in between and missed this session.
            session.drain(0);
        }
        Ok((number, session))
    }

    fn close_session(&self, number: u64) {
        self.sessions.lock().remove(&number);
    }

    /// The session's id, unique in the cluster.
    fn session_id(&self, number: u64) -> String {
        format!("{}-{:08x}-{number}", self.node, self.boot_id)
    }

    /// Adds a listener. Returns the stream of the same device that it replaces.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user has too many streams and waiting calls on this node.
    fn listen(&self, user: &UserId, listener: Listener) -> Result<Option<Arc<Session>>, Failure> {
        let listeners_max = self.limits.streams_per_user_max;
        self.registry.add(user, listener, listeners_max)
    }

    /// Removes a listener. If it was the user's last one, the shard leader is told.
    fn unlisten(&self, user: &UserId, listener: &Listener) {
        if self.registry.remove(user, listener) {
            self.subscriptions.listeners_changed(user.clone());
        }
    }

    /// Passes an inbox entry to the streams of its users. A gap in the order of an inbox becomes a
    /// Resync.
    fn push_entry(&self, kind: EntryKind, subject: &Bytes, targets: Targets<'_>) {
        let began = self.tracer.as_ref().map(|tracer| (tracer, Instant::now()));
        let (kind, enlarges) = match kind {
            EntryKind::Enlarging => (EntryKind::Message, true),
            kind => (kind, false),
        };
        let (envelope, subject) = match kind {
            EntryKind::Message => match Envelope::open(subject) {
                Some(opened) => opened,
                None => return,
            },
            _ => (Envelope::default(), &subject[..]),
        };
        let (mut users, mut queued) = (0, 0);
        let mut wakers = Vec::with_capacity(targets.size_hint().0);
        for target in targets {
            let entry = Entry {
                inbox_seq: target.inbox_seq,
                unread: target.unread,
                mentions: target.mentions,
                kind,
                subject,
            };
            let result = self.registry.push(target.user, &entry, &mut wakers);
            let is_here = result != PushResult::NoListener;
            users += usize::from(is_here);
            queued += u64::from(result == PushResult::Queued);
            // `Sync` reports the messages that it returns.
            if result == PushResult::Queued
                && envelope.is_watched
                && let Ok(user) = UserId::parse(Bytes::copy_from_slice(target.user))
                && let Ok(message) = v1::Message::decode(subject)
            {
                self.ephemeral_events.report_delivery(&user, &message);
            }
            if is_here && !enlarges {
                continue;
            }
            if let Ok(user) = UserId::parse(Bytes::copy_from_slice(target.user)) {
                match is_here {
                    true => self.subscriptions.large_groups_changed(user),
                    // The leader does not know that the user has no stream here.
                    false => self.subscriptions.listeners_changed(user),
                }
            }
        }
        self.pushes.add(wakers);
        if queued > 0 && envelope != Envelope::default() {
            // The id has the time of the log entry, also for an imported message. The estimates of
            // the cluster time differ a little between nodes, so the age can be negative.
            let age_ms = u64::try_from(now_ms() - envelope.message_id.at().0).unwrap_or(0);
            let age = Duration::from_millis(age_ms);
            self.metrics.delivery_duration.observe(age, queued);
        }
        if let Some((tracer, began)) = began
            && envelope != Envelope::default()
        {
            tracer.pushed(envelope.message_id, began.into_std(), users);
        }
    }
}

impl Sessions for Gateway {
    fn on_push(&self, push: Push<'_>) {
        match push {
            Push::Inbox {
                kind: EntryKind::DeviceEnded,
                subject,
                targets,
            } => targets.for_each(|target| {
                // The user may be banned: the next call must return the reason.
                if let Ok(user) = UserId::parse(Bytes::copy_from_slice(target.user)) {
                    self.accounts.invalidate(&user);
                }
                self.registry.end_device(target.user, subject);
            }),
            Push::Inbox {
                kind: EntryKind::UserDisconnected,
                subject,
                targets,
            } => {
                if let Ok(account) = v1::User::decode(subject.clone()) {
                    let ids = targets.map(|target| Bytes::copy_from_slice(target.user));
                    ids.flat_map(UserId::parse)
                        .for_each(|user| self.accounts.disconnect(&user, &account));
                }
            }
            Push::Inbox {
                kind,
                subject,
                targets,
            } => self.push_entry(kind, subject, targets),
            Push::Timeline(update) => self.subscriptions.on_timeline_update(update),
            Push::Revision(update) => self.subscriptions.on_revision(update),
            Push::Presence(user) => {
                if let Ok(user) = UserId::parse(Bytes::copy_from_slice(user)) {
                    self.subscriptions.on_presence(user);
                }
            }
        }
    }

    /// Subscribes this node at the new leader. Streams that missed entries meanwhile get a Resync
    /// or a `TimelineHead`.
    fn on_leader_changed(&self, shard: ShardId) {
        self.subscriptions.leader_changed(shard);
        self.refresh_watches(shard);
    }

    fn on_ephemeral_frame(&self, kind: FrameKind, shard: ShardId, body: Bytes) {
        self.ephemeral_events.on_frame(kind, shard, body);
    }
}

/// The cluster time, milliseconds since the Unix epoch.
fn now_ms() -> i64 {
    carillon_base::clock::now().0
}
