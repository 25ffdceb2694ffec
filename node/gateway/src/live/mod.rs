//! Passes what happens in the cluster to the streams and waiting calls of this node.
//!
//! - [`subscriptions`]: subscribes this node to what its streams need, at the shard leaders.
//! - [`registry`]: the streams and waiting calls for each inbox.
//! - [`timelines`]: the large groups and rooms of this node's users. Their messages are in no
//!   inbox.
//! - [`watchers`]: the streams that watch conversations, and their changes and live messages.
//! - [`presence`]: which users are online, and the streams that watch them.
//! - [`feeds`]: the streams that watch their feed. [`support`]: those that watch support teams.
//! - [`own_rows`]: commands that wait for a delivery to their user's inbox.
//! - [`ephemeral`]: ephemeral events, such as typing.
//! - [`push_rounds`]: wakes the streams of a burst of pushes together.
//! - [`stripes`]: divides tables of users by slot.
//!
//! A node subscribes at the leader of each shard, which then *pushes* changes to it. They arrive in
//! [`Sessions::on_push`]. An inbox is a user's numbered list of everything new, and a *listener* is
//! a stream or a call that waits for it. A push is only a shortcut: a stream that misses one gets a
//! `Resync` frame, and its client reads the entries with `Sync`.
//!
//! Owner of the state: [`Live`] holds these parts, and each has its own locks.

pub(crate) mod ephemeral;
pub(crate) mod feeds;
mod own_rows;
pub(crate) mod presence;
mod push_rounds;
pub(crate) mod registry;
mod stripes;
mod subscriptions;
pub(crate) mod support;
mod timelines;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::convert::Envelope;
use carillon_api::error::Failure;
use carillon_clock::now;
use carillon_core::{NodeId, ShardId, TimestampMs, UserId};
use carillon_ports::overload::OverloadMonitor;
use carillon_proto::v1;
use carillon_raft::FrameKind;
use carillon_routing::cluster::Cluster;
use carillon_routing::pushes::{EntryKind, Push, Targets};
use carillon_routing::sessions::Sessions;
use carillon_telemetry::trace::Tracer;
use prost::Message as _;
use tokio::time::Instant;

use crate::accounts::cache::AccountCache;
use crate::admission::limits::Limits;
use crate::live::ephemeral::EphemeralEvents;
use crate::live::presence::PresenceWatches;
use crate::live::push_rounds::PushRounds;
use crate::live::registry::{Listener, PushResult, Registry};
use crate::live::subscriptions::Subscriptions;
use crate::metrics::GatewayMetrics;
use crate::redirects::Redirects;
use crate::session::Session;
use crate::session::frames::Entry;
use crate::shards::Shards;

/// Receives the pushes of shard leaders, and passes them to the streams that need them.
pub(crate) struct Live {
    limits: Arc<Limits>,
    shards: Shards,
    accounts: Arc<AccountCache>,
    metrics: Arc<GatewayMetrics>,
    tracer: Option<Arc<Tracer>>,
    overload: Arc<OverloadMonitor>,
    watches: Arc<PresenceWatches>,
    redirects: Arc<Redirects>,
    pub registry: Arc<Registry>,
    pub subscriptions: Arc<Subscriptions>,
    pub push_rounds: Arc<PushRounds>,
    pub ephemeral_events: EphemeralEvents,
}

/// What [`Live`] shares with the rest of the gateway.
pub(crate) struct LiveOptions {
    pub redirects: Arc<Redirects>,
    pub cluster: Arc<Cluster>,
    pub shards: Shards,
    pub limits: Arc<Limits>,
    pub accounts: Arc<AccountCache>,
    pub metrics: Arc<GatewayMetrics>,
    pub tracer: Option<Arc<Tracer>>,
    pub overload: Arc<OverloadMonitor>,
}

impl Live {
    pub fn new(options: LiveOptions) -> Self {
        let registry = Arc::new(Registry::new());
        let push_rounds = Arc::<PushRounds>::default();
        let watches = Arc::<PresenceWatches>::default();
        let subscriptions = Subscriptions::new(
            options.cluster.clone(),
            options.shards.router.clone(),
            options.overload.clone(),
            registry.clone(),
            options.accounts.clone(),
            watches.clone(),
            push_rounds.clone(),
        );
        let watchers = subscriptions.watchers.clone();
        Self {
            limits: options.limits,
            shards: options.shards,
            accounts: options.accounts,
            metrics: options.metrics,
            tracer: options.tracer,
            overload: options.overload,
            watches,
            redirects: options.redirects,
            registry,
            subscriptions,
            push_rounds,
            ephemeral_events: EphemeralEvents::new(options.cluster, watchers),
        }
    }

    /// Adds a listener. Returns the stream of the same device that it replaces.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user has too many streams and waiting calls on this node.
    pub fn listen(
        &self,
        user: &UserId,
        listener: Listener,
    ) -> Result<Option<Arc<Session>>, Failure> {
        let listeners_max = self.limits.streams_per_user_max;
        self.registry.add(user, listener, listeners_max)
    }

    /// Removes a listener. The shard's leader must know whether the user has none, one or more. So
    /// it is told only if at most one remains.
    ///
    /// The leader may delay a delivery to a user who has got the live message. That proves nothing
    /// for a user with several streams, because it names no stream.
    pub fn unlisten(&self, user: &UserId, listener: &Listener) {
        if let Some(0 | 1) = self.registry.remove(user, listener) {
            self.subscriptions.listeners_changed(user.clone());
        }
    }

    /// Passes an inbox entry to the streams of its users. A gap in the order of an inbox becomes a
    /// Resync.
    fn push_entry(&self, kind: EntryKind, subject: &Bytes, targets: Targets<'_>) {
        let began = self.tracer.as_ref().map(|tracer| (tracer, Instant::now()));

        // `Enlarging` is a message after which the user may have another large group. The messages
        // of such a group are in no inbox, so this node must subscribe to it.
        let (kind, enlarges) = match kind {
            EntryKind::Enlarging => (EntryKind::Message, true),
            kind => (kind, false),
        };

        // An envelope precedes a message, with what only nodes need to know. A malformed push is
        // dropped, and the gap causes a Resync.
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
            // The sender of a watched direct message learns that a device gets it. That is reported
            // here only if a stream sends it; otherwise `Sync` reports it when it returns it.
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
                if is_here {
                    self.subscriptions.large_groups_changed(user);
                } else {
                    // The leader does not know that the user has no stream here.
                    self.subscriptions.listeners_changed(user);
                }
            }
        }
        self.push_rounds.add(wakers);

        // Only messages have an envelope, and only they are measured and traced. A buffered message
        // was delayed on purpose, so its age is no latency.
        if queued > 0 && envelope != Envelope::default() && !envelope.was_buffered {
            // The id has the time of the log entry, also for an imported message. The estimates of
            // the cluster time differ a little between nodes, so the age can be negative.
            let age_ms = u64::try_from(now().0 - envelope.message_id.at().0).unwrap_or(0);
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

impl Sessions for Live {
    fn on_push(&self, push: Push<'_>) {
        // The pushes of the first two arms have the format of inbox entries, but are in no inbox.
        // They end streams.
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
                kind: kind @ (EntryKind::UserDisconnected | EntryKind::TokensRevoked),
                subject,
                targets,
            } => {
                if let Ok(account) = v1::User::decode(subject.clone()) {
                    let ids = targets.map(|target| Bytes::copy_from_slice(target.user));
                    for user in ids.flat_map(UserId::parse) {
                        if kind == EntryKind::UserDisconnected {
                            self.accounts.disconnect(&user, &account);
                        } else {
                            self.accounts.update(&user, &account);
                        }
                    }
                }
            }

            // A real inbox entry, for the streams of its users.
            Push::Inbox {
                kind,
                subject,
                targets,
            } => self.push_entry(kind, subject, targets),

            // All other pushes are for the streams that subscribe to their topic.
            Push::Timeline(update) => self.subscriptions.on_timeline_update(update),
            Push::Revision(update) => self.subscriptions.on_revision(update),
            Push::Live(live) => {
                let queued = self.subscriptions.on_live_message(live);
                self.metrics.live_messages.inc_by(queued);
            }
            Push::Feed(topic) => self.subscriptions.on_feed(topic),
            Push::Presence(user) => {
                if let Ok(user) = UserId::parse(Bytes::copy_from_slice(user)) {
                    self.subscriptions.presence_changed(user);
                }
            }
            Push::Position(shard, position) => self.subscriptions.on_position(shard, position),
        }
    }

    /// Subscribes this node at the new leader. Streams that missed entries meanwhile get a Resync
    /// or a `TimelineHead`.
    fn on_leader_changed(&self, shard: ShardId) {
        self.subscriptions.leader_changed(shard);
    }

    fn on_ephemeral_frame(&self, kind: FrameKind, shard: ShardId, body: Bytes) {
        self.ephemeral_events.on_frame(kind, shard, body);
    }

    fn on_streams_frame(&self, node: NodeId, body: Bytes) {
        self.redirects.record(node, &body);
    }

    fn last_active_frame(&self, user: &str, device: &str) -> Option<TimestampMs> {
        let session = self.registry.session(user.as_bytes(), device.as_bytes())?;
        session.last_active_frame()
    }
}
