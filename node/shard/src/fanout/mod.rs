//! The fan-out: delivers entries of conversations led by this node to the inboxes of the members,
//! on any node.
//!
//! An *inbox* is a user's ordered list of everything new, in the user's shard. A *live message* is
//! a copy of an entry that an open conversation gets directly, before its inbox entry.
//!
//! The *outbox* in a shard's state lists the conversations with undelivered entries, and survives a
//! crash. This worker empties it, in *rounds* that send one batch to each shard of recipients. Shards led
//! here notify it about new entries, and it reads the outbox once when this node becomes leader.
//! Decisions are in [`state`], the encoding in [`batch`].
//!
//! A receiving shard may accept a delivery into its *delivery buffer*, which is only in memory. The
//! worker keeps such a batch until it is applied, and repeats it if the buffer is lost.
//!
//! Lock order: `state`, then `routing`. A read that meets a damaged block of the store returns
//! `None` through `unless_bad_block`, and the node reports that block as a problem.

pub mod batch;
pub mod state;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use carillon_clock as clock;
use carillon_core::command::{AdvanceOutbox, TypedCommand as _};
use carillon_core::ids::{ConversationId, NodeId, Seq, ShardId, UserId};
use carillon_core::read;
use carillon_core::records::MessageRecord;
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_routing::cluster::{Cluster, Routing};
use carillon_routing::operation::{BatchAnswer, DeliverSink, OperationError};
use carillon_routing::pushes::{LiveMessage, Push};
use carillon_routing::router::Router;
use carillon_routing::throttles::THROTTLE_INTERVAL;
use carillon_store::unless_bad_block;
use carillon_worker::ShardObserver;
use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::deferral::{Deferral, LiveUsage, SHORT_INTERVAL_DIVISOR};
use crate::replicas::Replicas;
pub use batch::DeliverBatch;
use batch::LiveRecipients;
use state::{BatchLatency, FanoutState, Recipients, Source};

/// Minimum time between two updates of the outbox. A crash in between only repeats deliveries.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum delay before a batch for a demoted shard is sent again. This node may not know of the
/// demotion yet.
const READ_ONLY_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of users in one delivery command, so that a large group does not block a shard.
const DELIVER_USERS_MAX: usize = 1_000;

/// The delivery window shrinks when a batch takes more than this part of the latency target of sends,
/// besides the network's time. Heavy conversations delay the commits of others by about as much.
const BATCH_LATENCY_SHARE: f64 = 0.4;
/// A batch may always take this long.
const BATCH_LATENCY_MIN: Duration = Duration::from_millis(100);
/// The round trips of a batch: to the leader of its destination, and from there to a majority.
const ROUND_TRIPS_PER_BATCH: u32 = 2;

/// The fan-out worker of a node.
pub struct Fanout {
    cluster: Arc<Cluster>,
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    state: Mutex<FanoutState>,
    /// The routing by which entries are grouped. It changes only together with the state, after the
    /// cluster's routing: entries must not overtake those that were grouped by an older routing.
    routing: Mutex<Routing>,
    deferral_interval: Duration,
    /// The memory for cached recipients.
    cache_bytes: usize,
    live_usage: LiveUsage,
    /// There is work for a round.
    wake: Notify,
    /// A destination is ready for a batch that waits for no round.
    overdue: Notify,
    /// An outbox can be advanced.
    advanced: Notify,
    /// The state needs ticks.
    queued: Notify,
    observer: Option<Arc<dyn ShardObserver>>,
    me: Weak<Fanout>,
}

impl Fanout {
    /// Creates a worker that leads no shard yet. [`Fanout::run`] must run.
    pub fn new(
        deferral_interval: Duration,
        cache_bytes: usize,
        cluster: Arc<Cluster>,
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        observer: Option<Arc<dyn ShardObserver>>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            cluster,
            router,
            replicas,
            state: Mutex::new(FanoutState::default()),
            routing: Mutex::new(Arc::from([])),
            deferral_interval,
            cache_bytes,
            live_usage: LiveUsage::default(),
            wake: Notify::new(),
            overdue: Notify::new(),
            advanced: Notify::new(),
            queued: Notify::new(),
            observer,
            me: me.clone(),
        })
    }

    /// Notifies the worker about entries stored in a shard led here, in order. Not called for
    /// conversations that a split has moved away since. `live` has an element for each entry.
    pub fn stored(
        &self,
        shard: ShardId,
        entries: &[(ConversationId, Seq, MessageRecord)],
        live: &[LiveRecipients],
    ) {
        if let Some(replica) = self.replicas.get(shard) {
            replica.push_timeline_entries(entries);
        }
        if let Some(observer) = &self.observer {
            let mut conversations = entries.iter().map(|(conversation, ..)| conversation);
            observer.stored(shard, &mut conversations);
        }
        self.live_usage.count_stored(entries.len());

        let mut state = self.state.lock();
        let mut has_dispatched = false;
        for ((conversation, seq, record), live) in entries.iter().zip(live) {
            has_dispatched |= state.stored(shard, conversation, *seq, record, live, self);
        }

        // Only a round repeats a read that has failed.
        let needs_round = has_dispatched || state.has_work();
        self.start_readers(state);
        if needs_round {
            self.wake.notify_one();
        }
    }

    /// Reads the entries of lagging conversations on blocking threads, and dispatches them.
    fn start_readers(&self, mut state: MutexGuard<'_, FanoutState>) {
        let readers = state.start_readers();
        self.request_ticks(state);
        for me in (0..readers).filter_map(|_| self.me.upgrade()) {
            tokio::task::spawn_blocking(move || {
                let mut state = me.state.lock();
                while let Some(read) = state.next_read() {
                    let run = || unless_bad_block(|| read.run(&*me)).flatten();
                    let found = MutexGuard::unlocked(&mut state, run);
                    if state.finish_read(read, found) {
                        me.wake.notify_one();
                    }
                }
                me.request_ticks(state);
            });
        }
    }

    /// Wakes the loop that detects an overload, if deliveries queue. Unlocks the state.
    fn request_ticks(&self, state: MutexGuard<'_, FanoutState>) {
        if state.needs_ticks() {
            drop(state);
            self.queued.notify_one();
        }
    }

    /// Called when this node starts or stops leading a shard, after everything committed before is
    /// applied. Reads the outbox on a separate thread, because it may be long. A second call with
    /// `true` starts again from the outbox.
    pub fn on_leadership_change(&self, shard: ShardId, is_leader: bool) {
        if let Some(observer) = &self.observer {
            observer.on_leadership_change(shard, is_leader);
        }
        let generation = {
            let mut state = self.state.lock();

            // A shard has ended once its neighbour has absorbed it, and delivers for it.
            if !is_leader || state.has_ended(shard) {
                return state.stop_leading(shard);
            }
            state.begin_recovery(shard)
        };
        self.read_outbox(shard, generation);
    }

    /// Pushes the live messages of a shard led here to their nodes.
    pub fn push_live_messages(&self, shard: ShardId, messages: &[(NodeId, LiveMessage)]) {
        self.live_usage.count_live(messages.len());
        if let Some(replica) = self.replicas.get(shard) {
            for (node, live) in messages {
                replica.push(*node, Push::Live(live));
            }
        }
    }

    /// Called when a shard has absorbed its neighbour, before later entries are reported. The
    /// worker stops delivering for the absorbed shard. If this node leads the absorbing shard, it
    /// continues with both outboxes.
    pub fn on_absorbed(&self, shard: ShardId, absorbed: ShardId, is_leader: bool) {
        if let Some(observer) = &self.observer {
            observer.on_leadership_change(absorbed, false);
            observer.on_leadership_change(shard, is_leader);
        }
        let generation = {
            let mut state = self.state.lock();
            state.end(absorbed);
            is_leader.then(|| state.begin_recovery(shard))
        };
        if let Some(generation) = generation {
            self.read_outbox(shard, generation);
        }
    }

    /// Reads the outbox of a shard on a blocking thread. `generation` identifies this reading, so
    /// that the state ignores its result if a later one has begun.
    fn read_outbox(&self, shard: ShardId, generation: u64) {
        let (Some(replica), Some(me)) = (self.replicas.get(shard), self.me.upgrade()) else {
            return self.state.lock().stop_leading(shard);
        };
        tokio::task::spawn_blocking(move || {
            // Without the whole outbox, newer entries could overtake older ones. They wait for the
            // next leader.
            let Some(undelivered) = unless_bad_block(|| replica.undelivered()) else {
                return;
            };
            let mut state = me.state.lock();
            // A split may have moved slots away during the read. The state keeps only the
            // conversations of those that remain.
            let slots = replica.reader().slots();
            state.finish_recovery(shard, generation, undelivered, slots);
            me.start_readers(state);
        });
    }

    /// Groups all undelivered entries again, because slots have moved to other shards.
    pub fn reroute(&self) {
        let recovering = {
            let mut state = self.state.lock();
            *self.routing.lock() = self.cluster.routing();
            state.reroute()
        };
        for (shard, generation) in recovering {
            self.read_outbox(shard, generation);
        }
    }

    /// Number of entries stored here that not all inbox shards have accepted.
    pub fn undelivered(&self) -> u64 {
        self.state.lock().undelivered()
    }

    /// Number of accepted entries that may still be in a delivery buffer.
    pub fn buffered(&self) -> u64 {
        self.state.lock().buffered()
    }

    /// Runs delivery rounds until the node stops.
    pub async fn run(self: Arc<Self>) {
        // Sends the collected batches: at once on a quiet node, and at intervals under load.
        let rounds = async {
            // With live messages, no screen waits for a delivery, so rounds can be rarer.
            let mut long = Deferral::new(self.deferral_interval);
            let mut short = Deferral::new(self.deferral_interval / SHORT_INTERVAL_DIVISOR);
            loop {
                self.wake.notified().await;
                let deferral = if self.live_usage.is_common() {
                    &mut long
                } else {
                    &mut short
                };
                let nodes = self.cluster.meta().map.nodes.len();
                match deferral.schedule_among(clock::now(), nodes) {
                    Some(delay) => tokio::time::sleep(delay).await,
                    // The acknowledgements and live messages of the same commit go first.
                    None => tokio::task::yield_now().await,
                }
                // This round has the work of all notifications so far.
                self.wake.notified().now_or_never();
                self.send_batches(FanoutState::batches);
            }
        };

        // Sends a batch that has missed its round, as soon as its destination has answered the last one.
        let overdue = async {
            loop {
                self.overdue.notified().await;
                self.send_batches(FanoutState::overdue_batches);
            }
        };

        // Records in the outboxes what is delivered, so that a new leader does not repeat it.
        let advances = async {
            let pace = Deferral::new(self.deferral_interval);
            loop {
                self.advanced.notified().await;
                // So the markers share the log entries of a round of deliveries.
                let earliest = clock::now().later(ADVANCE_INTERVAL.as_millis() as i64);
                tokio::time::sleep(ADVANCE_INTERVAL + pace.until_next_round(earliest)).await;
                self.advance_outboxes();
                self.check_buffered();
            }
        };

        // Finds the conversations whose backlog keeps growing, so that all nodes throttle their sends.
        let ticks = async {
            loop {
                self.queued.notified().await;
                tokio::time::sleep(THROTTLE_INTERVAL).await;
                let mut leaderless = self.cluster.routed_shards();
                leaderless.retain(|shard| !self.has_leader(*shard));
                let mut state = self.state.lock();
                state.tick(|shard| !leaderless.contains(&shard));
                let throttled = state.throttled(self.router.send_latency_target());
                self.start_readers(state);
                self.router.throttles.announce(&self.cluster, &throttled);
            }
        };

        tokio::join!(rounds, overdue, advances, ticks);
    }

    /// Asks whether deliveries that a shard has accepted into its memory are applied, if no other
    /// batch does. `send_batches` schedules the next check.
    fn check_buffered(&self) {
        // Looking up a leader locks its queue, so the state must not be locked meanwhile.
        let shards = self.state.lock().buffering_shards();
        for shard in &shards {
            let leader = self.cluster.leader(*shard);
            self.state.lock().check_buffered(*shard, leader);
        }
        if !shards.is_empty() {
            self.send_batches(FanoutState::overdue_batches);
        }
    }

    fn has_leader(&self, shard: ShardId) -> bool {
        let leader = self.cluster.leader(shard);
        leader.is_some_and(|route| self.cluster.is_up(route.node))
    }

    /// Judges the time that a batch took, without the share of the network.
    fn batch_latency(&self, sent_at: Instant) -> BatchLatency {
        let target = self
            .router
            .send_latency_target()
            .mul_f64(BATCH_LATENCY_SHARE);
        let network = || self.cluster.farthest_round_trip() * ROUND_TRIPS_PER_BATCH;
        match sent_at.elapsed().checked_sub(target.max(BATCH_LATENCY_MIN)) {
            Some(excess) if excess > network() => BatchLatency::High,
            _ => BatchLatency::Low,
        }
    }

    /// The current grouping. The state drops a read during which it has changed.
    fn routing(&self) -> Routing {
        let mut routing = self.routing.lock();
        if routing.is_empty() {
            // Nothing was grouped before.
            *routing = self.cluster.routing();
        }
        routing.clone()
    }

    /// Sends the batches that `take` selects. That frees space for the conversations that wait.
    fn send_batches(&self, take: fn(&mut FanoutState) -> Vec<(ShardId, Bytes)>) {
        let mut state = self.state.lock();
        let batches = take(&mut state);
        state.unblock();
        self.start_readers(state);
        // Entries without recipients are delivered without a batch.
        self.advanced.notify_one();
        for (to, batch) in batches {
            let sink = Sink {
                fanout: self.me.clone(),
                to,
                batch: batch.clone(),
                sent_at: Instant::now(),
            };
            self.router.deliver(to, batch, Arc::new(sink));
        }
    }

    fn advance_outboxes(&self) {
        let advanced = {
            let mut state = self.state.lock();
            let advanced = state.take_advanced();
            state.shrink(self.cache_bytes);
            advanced
        };
        for (shard, conversations) in advanced {
            let Some(replica) = self.replicas.get(shard) else {
                continue;
            };
            let items = conversations.into_iter().collect();
            replica.propose_own(AdvanceOutbox { items }.encoded());
        }
    }
}

impl Source for Fanout {
    fn message(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
    ) -> Option<MessageRecord> {
        self.replicas.get(shard)?.message(conversation, seq)
    }

    fn recipients(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
    ) -> Option<Recipients> {
        let replica = self.replicas.get(shard)?;
        let routing = self.routing();
        // Each part has a shard, its users, and those of them whom the entry removes.
        let mut shards: Vec<(ShardId, Vec<UserId>, Vec<UserId>)> = Vec::new();
        for (user, leaving) in replica.recipients(conversation, seq) {
            let to = routing[usize::from(user.slot().0)];
            let has_space = |(shard, users, _): &(ShardId, Vec<UserId>, Vec<UserId>)| {
                *shard == to && users.len() < DELIVER_USERS_MAX
            };
            let index = match shards.iter().position(has_space) {
                Some(index) => index,
                None => {
                    shards.push((to, Vec::new(), Vec::new()));
                    shards.len() - 1
                }
            };
            if leaving {
                shards[index].2.push(user.clone());
            }
            shards[index].1.push(user);
        }
        Some(Recipients { shards })
    }

    fn delivery_info(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        record: &MessageRecord,
    ) -> Option<DeliveryInfo> {
        // An ordinary message has all of it in its record. System messages, which are not
        // countable, and posts need the state.
        if record.countable && !conversation.is_posts() {
            return Some(DeliveryInfo::of(record));
        }
        let replica = self.replicas.get(shard)?;
        unless_bad_block(|| read::delivery_info(replica.reader(), conversation, record))
    }

    fn encode(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
    ) -> Option<Bytes> {
        Some(
            self.replicas
                .get(shard)?
                .encode_delivery(conversation, seq, record),
        )
    }

    /// Encodes a separate copy for each recipient who may not see the members that the entry names.
    fn encode_concealed(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        (seq, record): (Seq, &MessageRecord),
        recipients: &Recipients,
    ) -> Option<BTreeMap<UserId, Bytes>> {
        let users = recipients.shards.iter().flat_map(|(_, users, _)| users);
        let replica = self.replicas.get(shard)?;
        Some(replica.encode_concealed(conversation, seq, record, users))
    }
}

/// Receives the answer to a batch, and keeps the batch to send it again.
#[derive(Clone)]
struct Sink {
    fanout: Weak<Fanout>,
    to: ShardId,
    batch: Bytes,
    sent_at: Instant,
}

impl DeliverSink for Sink {
    fn delivered(&self, result: Result<BatchAnswer, OperationError>) {
        let Some(fanout) = self.fanout.upgrade() else {
            return;
        };

        match result {
            Ok(answer) => {
                let latency = fanout.batch_latency(self.sent_at);
                let mut state = fanout.state.lock();
                // The shard has lost deliveries from its memory. This batch repeats them first.
                if let Some(batch) = state.answered(self.to, answer, latency) {
                    drop(state);
                    return Sink {
                        batch,
                        ..self.clone()
                    }
                    .send(&fanout);
                }

                // `start_readers` consumes the guard, so read the state first.
                let (is_overdue, more) = (state.is_overdue(self.to), state.has_work());
                fanout.start_readers(state);
                fanout.advanced.notify_one();
                if is_overdue {
                    fanout.overdue.notify_one();
                }
                if more {
                    fanout.wake.notify_one();
                }
            }

            // The outbox still has the entries, so the next leader delivers them.
            Err(OperationError::ShuttingDown) => {}
            // Some users are in another shard now. `reroute` groups the entries again.
            Err(OperationError::Moved) => {
                fanout.state.lock().moved(self.to);
                fanout.wake.notify_one();
            }

            // The cluster is demoted, and accepts no writes. The batch waits here, since it would
            // block the reads behind it in the router's queue for that shard.
            Err(OperationError::ReadOnly) => {
                let again = self.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(READ_ONLY_RETRY_DELAY).await;
                    fanout.cluster.until_read_only(false).await;
                    again.send(&fanout);
                });
            }

            // Unexpected: a batch has no deadline, and the router retries it through outages.
            Err(error) => {
                tracing::error!(shard = self.to.0, %error, "delivery batch failed; will retry");
                self.clone().send(&fanout);
            }
        }
    }
}

impl Sink {
    fn send(self, fanout: &Fanout) {
        let (to, batch) = (self.to, self.batch.clone());
        fanout.router.deliver(to, batch, Arc::new(self));
    }
}
