//! Sends the events of this node's shards to the application backend: entries of conversations,
//! messages that users miss, and reports. `docs/backend/webhooks.md` describes the events.
//!
//! A *timeline* is a conversation, an inbox or a report. Its *webhook marker* is a record in the shard that
//! says through which entry its events are done.
//!
//! The markers are the source of truth. A worker on the shard's leader
//! processes them. Applying entries notifies the worker of new ones, and it reads all markers when
//! the node becomes leader. It advances a marker after the backend has accepted or rejected the
//! events before it. So a node failure loses no events, but some may be sent again. Rejected events
//! are stored as dead letters before the marker advances.
//!
//! [`pending`] and [`round`] decide what to send, and [`isolation`] which events get requests of
//! their own. [`sending`] posts them.
//!
//! Owner of the state: a task for each shard that this node leads, with its [`PendingTimelines`].
//!
//! A *round* has the events of one read. A timeline whose request has failed is *set aside*, and
//! retried in requests of its own. A *dead letter* is a stored event that is no longer retried. A
//! *missed* message is one that no device of its recipient has acknowledged.

mod isolation;
mod pending;
mod round;
mod sending;

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use carillon_api::quiet_hours::is_quiet;
use carillon_clock::now;
use carillon_config::{WebhookEventKind, WebhooksConfig};
use carillon_core::command::{AdvanceWebhooks, ChangeDeadLetter, TypedCommand};
use carillon_core::moderation::reports::ReportId;
use carillon_core::read::{MissedMessage, MissedMessagesPage, is_blocked};
use carillon_core::view::ReadView;
use carillon_core::webhooks::{
    DEAD_LETTERS_MAX, DeadLetterChange, EventId, TimelineId, WebhookPolicy, WebhookPosition,
};
use carillon_core::{ConversationId, ShardId, Slot, UserId};
use carillon_metrics::{Counter, metrics};
use carillon_proto::backoff::Backoff;
use carillon_proto::v1;
use carillon_routing::cluster::Cluster;
use carillon_routing::operation::OperationError;
use carillon_routing::resolve::{ResolvedMessages, Resolver};
use carillon_routing::router::Router;
use carillon_store::unless_bad_block;
use carillon_worker::{LocalReplica, LocalReplicas, ShardObserver};
use futures_util::future::join_all;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::client::WebhookClient;
use crate::events;
use crate::worker::isolation::{SetAside, Suspects};
use crate::worker::pending::PendingTimelines;
use crate::worker::round::{Origin, Round};

/// First and longest delay before a request is retried.
const BACKOFF: Backoff = Backoff::from_millis(250, 30_000).with_jitter();
/// Delay before a retry after the events could not be read.
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for queries and commands to shards.
const SHARD_LIMIT: Duration = Duration::from_secs(10);

metrics! {
    /// The metrics of webhooks. They are registered even if no webhook is configured.
    pub struct WebhookMetrics {
        accepted: Counter = ("webhook_events", "Events accepted by the application backend");
        dead_letters: Counter = ("webhook_dead_letters",
            "Events rejected by the application backend and kept as dead letters");
        dropped: Counter = ("webhook_dead_letters_dropped",
            "Dead letters deleted to make space for newer ones");
        failed: Counter = ("webhook_failures",
            "Requests to the application backend that failed and will be retried");
    }
}

/// Sends the events of this node's shards to the application backend.
pub struct Webhooks {
    policy: WebhookPolicy,
    client: Arc<WebhookClient>,
    replicas: Arc<dyn LocalReplicas>,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    workers: Mutex<HashMap<ShardId, Arc<ShardWorker>>>,
    /// The senders and kinds of events that may make requests fail. All shards share this
    /// knowledge.
    suspects: Mutex<Suspects>,
    metrics: WebhookMetrics,
    /// Lets `on_leadership_change`, which has only `&self`, start a task that owns this value.
    me: Weak<Webhooks>,
}

/// The worker of a shard that this node leads. A *shared request* has the events of all its
/// timelines that are not set aside.
struct ShardWorker {
    shard: ShardId,
    pending: Mutex<PendingTimelines>,
    aside: Mutex<SetAside>,
    /// Wakes the task for the shared requests.
    wake: Notify,
    /// Wakes the task for the timelines that are set aside.
    wake_retries: Notify,
    /// Ends all pauses.
    ended: Notify,
    has_ended: AtomicBool,
    /// When the oldest event of the shared request occurred, in milliseconds; 0 if there is none.
    oldest_pending_ms: AtomicI64,
}

impl Webhooks {
    /// Creates the sender for the configured application backend.
    pub fn new(
        config: &WebhooksConfig,
        client: Arc<WebhookClient>,
        replicas: Arc<dyn LocalReplicas>,
        router: Arc<Router>,
        cluster: Arc<Cluster>,
        metrics: WebhookMetrics,
    ) -> Arc<Self> {
        let is_wanted = |kind| config.events.contains(&kind);
        Arc::new_cyclic(|me| Self {
            policy: WebhookPolicy {
                entries: is_wanted(WebhookEventKind::MessageCreated),
                missed: is_wanted(WebhookEventKind::MessageMissed),
            },
            client,
            replicas,
            router,
            cluster,
            workers: Mutex::default(),
            suspects: Mutex::default(),
            metrics,
            me: me.clone(),
        })
    }

    /// Tells a shard's worker that these timelines may have new events.
    fn hint(&self, shard: ShardId, timelines: impl Iterator<Item = TimelineId>) {
        // Without a worker, the hint is not needed: a new worker reads all markers.
        let worker = self.workers.lock().get(&shard).cloned();
        if let Some(worker) = worker {
            let mut pending = worker.pending.lock();
            timelines.for_each(|timeline| pending.add(timeline));
            drop(pending);
            worker.wake.notify_one();
        }
    }

    /// The number of failed requests since the start.
    pub fn failures(&self) -> u64 {
        self.metrics.failed.get()
    }

    /// The age of the oldest event that the backend has not accepted.
    pub fn lag(&self) -> Duration {
        let workers = self.workers.lock();
        let pending = workers.values().flat_map(|worker| {
            let of_aside = worker.aside.lock().oldest_ms().unwrap_or(0);
            [worker.oldest_pending_ms.load(Ordering::Relaxed), of_aside]
        });
        let oldest = pending.filter(|since| *since > 0).min();
        let lag_ms = oldest.map_or(0, |since| now().0 - since);
        Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0))
    }

    /// Reads the next events of one timeline, or else of all that are not set aside. Returns `None`
    /// if this node no longer leads the shard.
    async fn read(&self, worker: &Arc<ShardWorker>, only: Option<TimelineId>) -> Option<Round> {
        let replica = self
            .replicas
            .get(worker.shard)
            .filter(|_| !worker.has_ended())?;
        // The history generation changes when data is rewound, as by a restore, and is part of each
        // event's id. Read after the events, a new generation could label an event that the rewind
        // has lost. The backend would then drop the new event at that position as a duplicate.
        let generation = self.cluster.meta().history_generation();
        let collect = {
            let (worker, replica) = (worker.clone(), replica.clone());
            move || collect_round(worker.clone(), replica.clone(), only.clone())
        };
        let mut round = retry_collect(worker, collect).await?;
        self.resolve_missed(worker, replica.reader(), &mut round)
            .await;
        for event in &mut round.events {
            events::set_generation(event, &generation);
        }
        Some(round)
    }

    /// Reads the messages that users have missed. If this fails for a user, it is retried later.
    /// An inbox has only references, and the messages may be in other shards.
    async fn resolve_missed(&self, worker: &ShardWorker, view: &impl ReadView, round: &mut Round) {
        for (user, missed, badge) in std::mem::take(&mut round.missed) {
            let reference = |message: &MissedMessage| (message.conversation.clone(), message.seq);
            let refs: Vec<_> = missed.messages.iter().map(reference).collect();
            let resolver = Resolver {
                router: &self.router,
                // No user pays for the work of webhooks.
                count: |_| {},
                user: &user,
                deadline: Instant::now() + SHARD_LIMIT,
            };
            let resolved = resolver.resolve(&refs).await.map_err(anyhow::Error::from);
            let resolved = match resolved.and_then(|all| without_blocked(view, &user, all)) {
                Ok(resolved) => resolved,
                Err(failure) => {
                    tracing::warn!(shard = worker.shard.0, error = %failure, "cannot read missed messages for webhooks; will retry");
                    round.remaining.push(TimelineId::Inbox(user));
                    continue;
                }
            };
            add_missed_events(round, user, missed, resolved, badge);
        }
    }

    /// Stores rejected events as dead letters. Returns false if this node loses the leadership
    /// first.
    async fn store_dead_letters(
        &self,
        worker: &ShardWorker,
        dead_letters: Vec<(EventId, u16)>,
    ) -> bool {
        let stored = dead_letters.into_iter().map(|(event, status)| {
            let slot = event.slot();
            let change = DeadLetterChange::Store { status };
            self.submit(worker, slot, ChangeDeadLetter { event, change })
        });
        join_all(stored)
            .await
            .into_iter()
            .all(|is_stored| is_stored)
    }

    /// Advances the webhook markers. Returns false if this node loses the leadership first.
    async fn advance(&self, worker: &ShardWorker, positions: Vec<WebhookPosition>) -> bool {
        // `positions` must not be empty. Any of their slots routes the command to the shard. After
        // a split it skips the others, whose events the new shard sends again.
        let slot = positions[0].timeline.slot();
        self.submit(worker, slot, AdvanceWebhooks { positions })
            .await
    }

    /// Submits a command until the shard accepts it. Returns false if this node loses the
    /// leadership first.
    async fn submit(&self, worker: &ShardWorker, slot: Slot, command: impl TypedCommand) -> bool {
        while !worker.has_ended() {
            let deadline = Instant::now() + SHARD_LIMIT;
            match self.router.command_at(slot, &command, deadline).await {
                Ok(_) => return true,
                Err(OperationError::ShuttingDown) => return false,
                Err(error) => {
                    tracing::debug!(shard = worker.shard.0, %error, "cannot store the webhook position; will retry");
                    if !worker.pause(BACKOFF.whole_wait(0)).await {
                        return false;
                    }
                }
            }
        }
        false
    }
}

impl ShardObserver for Webhooks {
    fn webhook_policy(&self) -> WebhookPolicy {
        self.policy
    }

    /// Starts or stops the worker of a shard whose leadership changed. Must be called after all
    /// earlier committed entries have been applied.
    fn on_leadership_change(&self, shard: ShardId, is_leader: bool) {
        let mut workers = self.workers.lock();
        if let Some(before) = workers.remove(&shard) {
            before.end();
        }
        let Some(me) = self.me.upgrade().filter(|_| is_leader) else {
            return;
        };
        let worker = Arc::new(ShardWorker::new(shard));
        workers.insert(shard, worker.clone());
        tokio::spawn(me.run(worker));
    }

    fn stored(&self, shard: ShardId, conversations: &mut dyn Iterator<Item = &ConversationId>) {
        if self.policy.entries {
            self.hint(shard, conversations.cloned().map(TimelineId::Conversation));
        }
    }

    fn delivered(&self, shard: ShardId, users: &mut dyn Iterator<Item = &UserId>) {
        if self.policy.missed {
            self.hint(shard, users.cloned().map(TimelineId::Inbox));
        }
    }

    fn reported(&self, shard: ShardId, report: ReportId) {
        // The policy has no flag for reports. Without a marker, the hint leads to no event.
        self.hint(shard, std::iter::once(TimelineId::Report(report)));
    }

    /// Counts and logs dead letters that were deleted to make space for newer ones.
    fn on_dead_letters_dropped(&self, events: &[EventId]) {
        self.metrics.dropped.inc_by(events.len() as u64);
        for event in events {
            tracing::warn!(%event, max = DEAD_LETTERS_MAX, "dead-letter list full: dropped an old event");
        }
    }
}

impl ShardWorker {
    fn new(shard: ShardId) -> Self {
        Self {
            shard,
            pending: Mutex::default(),
            aside: Mutex::default(),
            wake: Notify::new(),
            wake_retries: Notify::new(),
            ended: Notify::new(),
            has_ended: AtomicBool::new(false),
            oldest_pending_ms: AtomicI64::new(0),
        }
    }

    /// Stops the tasks. The flag comes first, so that each task sees it when it wakes.
    fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.wake.notify_one();
        self.wake_retries.notify_one();
        self.ended.notify_waiters();
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Sets the timeline of an event aside. Returns false if too many are.
    fn set_aside(&self, event: &Origin) -> bool {
        let is_aside = self.aside.lock().add(event, Instant::now());
        self.wake_retries.notify_one();
        is_aside
    }

    /// Waits for `length`. Returns false if this node loses the leadership first.
    async fn pause(&self, length: Duration) -> bool {
        // Created before the check, so that an `end` between the two is not missed.
        let ended = self.ended.notified();
        if !self.has_ended() {
            let _ = tokio::time::timeout(length, ended).await;
        }
        !self.has_ended()
    }
}

/// Waits for a notification, or until `at`.
async fn until(wake: &Notify, at: Option<Instant>) {
    match at {
        // Both cases only mean that there may be new events.
        Some(at) => {
            let _ = tokio::time::timeout_at(at, wake.notified()).await;
        }
        None => wake.notified().await,
    }
}

/// Reads a round on a blocking thread. Fails if that thread panics or is cancelled.
async fn collect_round(
    worker: Arc<ShardWorker>,
    replica: Arc<dyn LocalReplica>,
    only: Option<TimelineId>,
) -> anyhow::Result<Round> {
    let round = tokio::task::spawn_blocking(move || match only {
        Some(timeline) => {
            let mut one = Round::default();
            round::read_timeline(&*replica, timeline, &mut one);
            one
        }
        None => {
            let is_set_aside = |timeline: &TimelineId| worker.aside.lock().contains(timeline);
            round::collect(&worker.pending, is_set_aside, &*replica)
        }
    });
    Ok(round.await?)
}

/// Adds an event for each missed message of a user, and the inbox position after them. `resolved` has the
/// messages that `missed` refers to, or the first of them.
fn add_missed_events(
    round: &mut Round,
    user: UserId,
    missed: MissedMessagesPage,
    resolved: ResolvedMessages,
    badge: u64,
) {
    let mut through = missed.through;
    let mut is_end = missed.is_end;
    if resolved.messages.len() < missed.messages.len() {
        // The messages exceeded the size of a page, so the marker stops at the last resolved one.
        // The resolver always returns at least one.
        through = missed.messages[resolved.messages.len() - 1].inbox_seq;
        is_end = false;
    }

    for (message, known) in resolved.messages.into_iter().zip(missed.messages) {
        // Messages that were deleted meanwhile cause no event.
        let Some(message) = message.filter(|message| message.content().is_some()) else {
            continue;
        };
        let origin = Origin {
            id: EventId {
                timeline: TimelineId::Inbox(user.clone()),
                seq: known.inbox_seq.0,
            },
            sender: message.sender_id.clone(),
            at_ms: message.sent_at_ms,
        };
        let event = v1::MissedMessage {
            user_id: user.as_str().to_owned(),
            conversation: resolved
                .conversations
                .get(&message.conversation_id)
                .cloned(),
            message: Some(message),
            mentions_user: known.mentions_user,
            badge,
            quiet: is_quiet(&missed.settings, now()),
        };
        round.add(
            events::message_missed(&user, known.inbox_seq, event),
            origin,
        );
    }

    round.positions.push(WebhookPosition {
        timeline: TimelineId::Inbox(user.clone()),
        through: through.0,
    });
    if !is_end {
        round.remaining.push(TimelineId::Inbox(user));
    }
}

/// Drops the messages of senders whom a user blocks. An inbox entry does not name its sender.
fn without_blocked(
    view: &impl ReadView,
    user: &UserId,
    mut resolved: ResolvedMessages,
) -> anyhow::Result<ResolvedMessages> {
    for message in &mut resolved.messages {
        let sender = message
            .as_ref()
            .and_then(|one| UserId::copied(&one.sender_id).ok());
        let read = || sender.is_some_and(|sender| is_blocked(view, user, &sender));
        if unless_bad_block(read).context("the blocked users are in a bad block")? {
            *message = None;
        }
    }
    Ok(resolved)
}

/// Collects the next events, and tries again after an error. Returns `None` if this node loses the
/// leadership first.
async fn retry_collect<F>(worker: &ShardWorker, collect: impl Fn() -> F) -> Option<Round>
where
    F: Future<Output = anyhow::Result<Round>>,
{
    loop {
        match collect().await {
            Ok(round) => return Some(round),
            Err(error) => {
                tracing::error!(shard = worker.shard.0, %error, "cannot read webhook events; will retry");
                // The failed read may have taken timelines from the list, so all markers are read
                // again.
                worker.pending.lock().set_incomplete();
                if !worker.pause(READ_RETRY_INTERVAL).await {
                    return None;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn events_are_read_again_after_error() {
        let worker = ShardWorker::new(ShardId(1));
        assert!(worker.pending.lock().take_incomplete());
        let results = Mutex::new(vec![Ok(Round::default()), Err(anyhow::anyhow!("a panic"))]);
        let next = || ready(results.lock().pop().expect("one retry"));
        assert!(retry_collect(&worker, next).await.is_some());
        assert!(
            worker.pending.lock().take_incomplete(),
            "the failed attempt may have removed timelines from the list"
        );
        worker.end();
        let fail = || ready(Err(anyhow::anyhow!("a panic")));
        assert!(retry_collect(&worker, fail).await.is_none());
    }
}
