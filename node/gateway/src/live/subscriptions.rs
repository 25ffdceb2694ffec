//! Subscribes this node to the topics that its streams and calls need, at the leaders of their
//! shards. A topic is an inbox, the timeline of a large group or a room, a watched conversation, a
//! feed, or the presence of a user. The leaders push later changes to this node.
//!
//! Level-triggered: a topic that may have changed is **marked**. Each shard with marked topics has
//! one task for each kind of topic. It takes a batch of them, looks up which ones this node needs,
//! and reports both groups to the leader in one query. Then it takes the next batch. So a topic
//! that changes during the query is marked again, and reported again in the right order. Kinds have
//! separate tasks, so that clients that connect wait only for inboxes.
//!
//! At a new leader, [`resume`] marks only the topics that have changed.
//!
//! The meaning of a topic is elsewhere: [`crate::live::registry`] has the listeners of inboxes,
//! [`crate::live::timelines`] the members of groups and the participants of rooms,
//! [`crate::live::watchers`] the streams that watch conversations,
//! [`crate::live::feeds`] those that watch their feed, and
//! [`crate::live::presence`] the streams that watch users.
//!
//! An inbox is a user's numbered list of everything new. Large groups and rooms have their messages
//! in no inbox, so their timelines are topics. `LargeGroups` is no subscription, but a read of a
//! user's large groups. A topic is *needed* if a stream or a call here uses it, and *ended*
//! otherwise.
//!
//! A *listener* is a stream or a waiting call that follows an inbox. A *room* has no members: its
//! *participants* are the streams that have entered it. A *broadcast* is a room whose id begins
//! with `broadcast:`. A *live message* is a copy that a watching stream gets before the inbox
//! entry.
//!
//! Owner of the state: the mutex around the marks. A task ends when no topic is marked.

mod resume;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_api::limits::SUBSCRIBE_TOPICS_MAX;
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, ShardId, UserId};
use carillon_ports::overload::{OverloadMonitor, Priority};
use carillon_process::task;
use carillon_proto::backoff::Backoff;
use carillon_routing::cluster::Cluster;
use carillon_routing::operation::OperationError;
use carillon_routing::pushes::{FeedTopic, LiveMessage, RevisionUpdate, TimelineUpdate};
use carillon_routing::query::{self, Topic, TopicRequest, TopicState, Topics};
use carillon_routing::router::Router;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::accounts::cache::AccountCache;
use crate::live::feeds::FeedWatches;
use crate::live::presence::PresenceWatches;
use crate::live::push_rounds::PushRounds;
use crate::live::registry::Registry;
use crate::live::timelines::{TimelineRequest, Timelines};
use crate::live::watchers::{Watchers, WatchersRequest};
use crate::session::Session;

/// Time limit of a query. The router resends it to a new leader, so a retry after a shorter time
/// would only run beside its original at a slow one.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait after a failed query. A new leader ends it early.
const BACKOFF: Backoff = Backoff::from_millis(50, 2_000);
/// Delay before the leader of a broadcast learns its new number of participants. Without it, each
/// stream that opens or ends would cost a query.
const PARTICIPANTS_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of users in a query for their large groups. Each may have thousands.
const LARGE_GROUPS_USERS_MAX: usize = 100;
/// Maximum number of users whose presence one query reads.
const PRESENCE_USERS_MAX: usize = 250;
/// Pause after a query for fewer users. The changes of a user during it share the next read.
const PRESENCE_PAUSE: Duration = Duration::from_millis(200);

/// Number of marked presences of a shard from which their task no longer waits until the node has
/// time. Clients can mark users faster than a busy node reads them, so the marks would grow without
/// limit.
const PRESENCE_BACKLOG_MAX: usize = 65_536;

/// The kinds of the topics whose queries are shorter.
const LARGE_GROUPS: &str = "large groups";
const PRESENCE: &str = "presence";

/// The name of a topic's kind. Each kind has its own queries, so that it delays no other.
fn kind(topic: &Topic) -> &'static str {
    match topic {
        Topic::Inbox(_) => "inbox",
        Topic::LargeGroups(_) => LARGE_GROUPS,
        Topic::Timeline(_) => "timeline",
        Topic::Presence(_) => PRESENCE,
        Topic::Watchers(_) => "watchers",
        Topic::Feed(FeedTopic::User(_)) => "feed",
        Topic::Feed(FeedTopic::Source(_)) => "feed source",
    }
}

/// What must be done when the leader has answered for a topic. Only inboxes need it.
#[derive(Default)]
struct PendingChange {
    /// The leader changed, so earlier pushes may be missing. All listeners must get the inbox's
    /// end.
    announce: bool,
    /// The callers that wait for the inbox's end.
    waiters: Vec<oneshot::Sender<u64>>,
}

impl PendingChange {
    fn merge(&mut self, other: PendingChange) {
        self.announce |= other.announce;
        self.waiters.extend(other.waiters);
    }
}

#[derive(Default)]
struct PendingChanges {
    /// The marked topics of one task.
    topics: BTreeMap<Topic, PendingChange>,
    /// The last topic of the previous batch.
    taken_through: Option<Topic>,
    leader_changed: Arc<Notify>,
}

impl PendingChanges {
    /// Removes up to `max` topics. It goes round, so that topics which are marked again and again do
    /// not keep the later ones waiting.
    fn take(&mut self, max: usize) -> Vec<(Topic, PendingChange)> {
        let mut taken = Vec::new();
        if let Some(last) = self.taken_through.take() {
            let later = (Bound::Excluded(last), Bound::Unbounded);
            taken.extend(self.topics.extract_if(later, |_, _| true).take(max));
        }
        let first = std::iter::from_fn(|| self.topics.pop_first());
        taken.extend(first.take(max - taken.len()));
        self.taken_through = taken.last().map(|(topic, _)| topic.clone());
        taken
    }
}

/// The task that reports the topics of one kind to one shard.
type Task = (&'static str, ShardId);

/// Subscribes this node to topics at the leaders of their shards.
pub(crate) struct Subscriptions {
    cluster: Arc<Cluster>,
    router: Arc<Router>,
    overload: Arc<OverloadMonitor>,
    registry: Arc<Registry>,
    accounts: Arc<AccountCache>,
    watches: Arc<PresenceWatches>,
    timelines: Timelines,
    /// The streams that watch their feed.
    pub feeds: FeedWatches,
    /// The streams that watch conversations.
    pub watchers: Arc<Watchers>,
    /// The marked topics of each running task.
    tasks: Mutex<HashMap<Task, PendingChanges>>,
    /// The broadcasts that are marked after [`PARTICIPANTS_DELAY`]. A task waits while there are any.
    delayed: Mutex<BTreeSet<ConversationId>>,
    /// How far this node has the changes of each shard.
    resumptions: Mutex<HashMap<ShardId, resume::Resumption>>,
    myself: Weak<Subscriptions>,
}

/// A topic of a query that this node needs.
struct NeededTopic {
    topic: Topic,
    change: PendingChange,
    details: Details,
}

/// What a query says about a topic, besides its id.
enum Details {
    None,
    Inbox { listeners: u32 },
    Timeline(TimelineRequest),
    Watchers(WatchersRequest),
}

impl Details {
    /// The users that the query names.
    fn users(&self) -> &[UserId] {
        match self {
            Details::None | Details::Inbox { .. } => &[],
            Details::Timeline(request) => &request.users,
            Details::Watchers(request) => &request.users,
        }
    }

    fn to_request(&self, topic: &Topic) -> TopicRequest {
        let (participant_count, live_user_count) = match self {
            Details::None => (0, 0),
            // For an inbox, the field of the participants has the number of listeners.
            Details::Inbox { listeners } => (*listeners, 0),
            Details::Timeline(request) => (request.participant_count, 0),
            Details::Watchers(request) => (request.count, request.live_count),
        };
        TopicRequest {
            topic: topic.clone(),
            users: self.users().to_vec(),
            participant_count,
            live_user_count,
        }
    }
}

/// The topics of a query.
struct Batch {
    needed: Vec<NeededTopic>,
    ended: Vec<Topic>,
    leader_changed: Arc<Notify>,
}

impl Subscriptions {
    pub fn new(
        cluster: Arc<Cluster>,
        router: Arc<Router>,
        overload: Arc<OverloadMonitor>,
        registry: Arc<Registry>,
        accounts: Arc<AccountCache>,
        watches: Arc<PresenceWatches>,
        push_rounds: Arc<PushRounds>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|myself| Self {
            watchers: Watchers::new(router.clone(), push_rounds.clone()),
            cluster,
            router,
            overload,
            timelines: Timelines::new(registry.clone(), push_rounds),
            registry,
            accounts,
            watches,
            feeds: FeedWatches::default(),
            tasks: Mutex::default(),
            delayed: Mutex::default(),
            resumptions: Mutex::default(),
            myself: myself.clone(),
        })
    }

    /// Subscribes to the inbox of a user who is in the registry, and returns the inbox's end. Every
    /// later entry is pushed to this node.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED, or UNAVAILABLE when the node stops.
    pub async fn inbox_head(&self, user: &UserId, deadline: Instant) -> Result<u64, Failure> {
        let (sender, receiver) = oneshot::channel();
        let change = PendingChange {
            announce: false,
            waiters: vec![sender],
        };
        self.enqueue(Topic::Inbox(user.clone()), change);
        match tokio::time::timeout_at(deadline, receiver).await {
            Ok(Ok(head)) => Ok(head),
            Ok(Err(_)) => Err(Failure::draining()),
            Err(_) => Err(OperationError::ReadTimeout {
                shard: self.router.shard_of(user.slot()).0,
            }
            .into()),
        }
    }

    /// Handles a rewind of the cluster's data, such as a restore. It removes the known log
    /// positions and ends of timelines, which may have moved back.
    pub fn history_changed(&self) {
        self.clear_positions();
        for id in self.timelines.rewind() {
            self.mark(Topic::Timeline(id));
        }
    }

    /// Marks a user whose listeners have changed.
    pub fn listeners_changed(&self, user: UserId) {
        self.mark(Topic::Inbox(user));
    }

    /// Marks a user who may have joined a large group.
    pub fn large_groups_changed(&self, user: UserId) {
        self.mark(Topic::LargeGroups(user));
    }

    /// Marks a user whose presence may have changed, whom the first stream watches, or whom the last
    /// one no longer does. A watched user is read after the leader's answer.
    pub fn presence_changed(&self, user: UserId) {
        self.mark(Topic::Presence(user));
    }

    /// Adds a user's stream that has entered a room.
    pub fn enter_room(&self, user: &UserId, room: ConversationId) {
        // True means that the stream already gets the entries, and only the count is outdated.
        if self.timelines.enter(user, &room) {
            self.mark_later(room);
        } else {
            self.mark(Topic::Timeline(room));
        }
    }

    /// Removes a user's stream that has left a room.
    pub fn leave_room(&self, user: &UserId, room: ConversationId) {
        self.timelines.leave(user, &room);
        if room.is_broadcast() {
            self.mark_later(room);
        } else {
            self.mark(Topic::Timeline(room));
        }
    }

    /// Adds a stream that watches a conversation. With `is_live` it gets live messages.
    pub fn watch(
        &self,
        id: &ConversationId,
        user: &UserId,
        stream: u64,
        session: &Arc<Session>,
        is_live: bool,
    ) {
        self.watchers.add(id, user, stream, session, is_live);
        self.mark(Topic::Watchers(id.clone()));
    }

    /// Removes a stream that no longer watches a conversation.
    pub fn unwatch(&self, id: &ConversationId, user: &UserId, stream: u64) {
        self.watchers.remove(id, user, stream);
        self.mark(Topic::Watchers(id.clone()));
    }

    /// Passes a new revision of a conversation to its watchers.
    pub fn on_revision(&self, update: &RevisionUpdate) {
        if !self.watchers.on_update(update) {
            // The leader does not know that no stream watches the conversation.
            self.mark(Topic::Watchers(update.conversation.clone()));
        }
    }

    /// Passes a live message to its watchers. Returns the number of streams that send it.
    pub fn on_live_message(&self, live: &LiveMessage) -> u64 {
        let (queued, missed) = self.watchers.push_live_message(live).unwrap_or_else(|| {
            // The leader does not know that no stream watches the conversation.
            self.mark(Topic::Watchers(live.conversation.clone()));
            (0, live.users.clone())
        });
        for user in &missed {
            self.end_buffering(user, &live.conversation);
        }
        queued
    }

    /// Makes the user's shard deliver what it has buffered. A shard may delay inbox entries while
    /// the user gets them as live messages, and this user no longer does. A new subscription to the
    /// inbox releases them. Direct messages to a connected user are never buffered.
    pub fn end_buffering(&self, user: &UserId, conversation: &ConversationId) {
        if !conversation.is_direct() {
            self.mark(Topic::Inbox(user.clone()));
        }
    }

    /// Passes the next entry of a timeline to the streams of its subscribers.
    pub fn on_timeline_update(&self, update: &TimelineUpdate) {
        let stale = self.timelines.on_update(update);
        // These users have no listeners here. The mark removes them from their groups' timelines.
        for user in stale.users {
            self.mark(Topic::LargeGroups(user));
        }
        if stale.group {
            self.mark(Topic::Timeline(update.group.clone()));
        }
    }

    /// Marks a topic of feeds that the first stream needs, or the last one no longer does.
    pub fn feed_watchers_changed(&self, topic: FeedTopic) {
        self.mark(Topic::Feed(topic));
    }

    /// Tells the streams that need a topic of feeds that it has changed.
    pub fn on_feed(&self, topic: &FeedTopic) {
        if !self.feeds.mark(topic) {
            // The leader does not know that no stream needs the topic.
            self.mark(Topic::Feed(topic.clone()));
        }
    }

    fn mark(&self, topic: Topic) {
        self.enqueue(topic, PendingChange::default());
    }

    /// Marks a broadcast whose number of participants has changed.
    fn mark_later(&self, broadcast: ConversationId) {
        let is_first = {
            let mut delayed = self.delayed.lock();
            delayed.insert(broadcast) && delayed.len() == 1
        };
        if is_first && let Some(myself) = self.myself.upgrade() {
            task::spawn(async move {
                tokio::time::sleep(PARTICIPANTS_DELAY).await;
                let delayed = std::mem::take(&mut *myself.delayed.lock());
                for id in delayed {
                    myself.mark(Topic::Timeline(id));
                }
            });
        }
    }

    /// Marks a topic, and starts its task unless that runs. A task runs exactly while it has an
    /// entry in `tasks`.
    fn enqueue(&self, topic: Topic, change: PendingChange) {
        let task = (kind(&topic), self.router.shard_of(topic.slot()));
        let mut tasks = self.tasks.lock();
        let mut idle = false;
        let pending = tasks.entry(task).or_insert_with(|| {
            idle = true;
            PendingChanges::default()
        });
        pending.topics.entry(topic).or_default().merge(change);
        drop(tasks);
        if idle && let Some(myself) = self.myself.upgrade() {
            task::spawn(myself.run(task));
        }
    }

    /// Reports all marked topics of a task to the shard's leader.
    async fn run(self: Arc<Self>, task: Task) {
        let mut backoff = BACKOFF;
        loop {
            // Presence is the only kind that yields to other work while the node is overloaded.
            if task.0 == PRESENCE && self.backlog(task) < PRESENCE_BACKLOG_MAX {
                self.overload.turn(Priority::Presence).await;
            }

            // This is read before the query, so that `rerouted` sees a change of the routes during
            // it.
            let version = self.router.routing_version();
            let Some(batch) = self.next_batch(task) else {
                return;
            };
            let topics = batch.needed.len() + batch.ended.len();

            // The batch had only `LargeGroups` of users who have left, which need no query.
            if topics == 0 {
                continue;
            }

            match self.send(&batch).await {
                Ok(states) => {
                    backoff.reset();
                    self.apply_answer(batch, states);
                    // A full batch suggests that more users wait, so only a smaller one is followed
                    // by a pause.
                    if task.0 == PRESENCE && topics < PRESENCE_USERS_MAX {
                        tokio::time::sleep(PRESENCE_PAUSE).await;
                    }
                }
                Err(OperationError::ShuttingDown) => {
                    // Dropping the changes wakes the waiting callers with an error.
                    self.tasks.lock().remove(&task);
                    return;
                }
                // The topics are marked again, each in its new shard.
                Err(OperationError::Moved) => {
                    self.router.rerouted(version).await;
                    self.requeue(batch);
                }
                Err(error) => {
                    let (kind, shard) = task;
                    tracing::warn!(%shard, ?kind, topics = batch.needed.len(), %error, "subscription failed; will retry");
                    let leader_changed = batch.leader_changed.clone();
                    self.requeue(batch);
                    let changed =
                        tokio::time::timeout(backoff.next_wait(), leader_changed.notified());
                    if changed.await.is_ok() {
                        backoff.reset();
                    }
                }
            }
        }
    }

    fn backlog(&self, task: Task) -> usize {
        let tasks = self.tasks.lock();
        tasks.get(&task).map_or(0, |pending| pending.topics.len())
    }

    /// Takes the next batch of marked topics. Returns `None` and ends the task if none is marked.
    fn next_batch(&self, task: Task) -> Option<Batch> {
        let topics_max = match task.0 {
            LARGE_GROUPS => LARGE_GROUPS_USERS_MAX,
            PRESENCE => PRESENCE_USERS_MAX,
            _ => SUBSCRIBE_TOPICS_MAX,
        };
        let (marked, leader_changed) = {
            let mut tasks = self.tasks.lock();
            let pending = tasks.get_mut(&task)?;
            let marked = pending.take(topics_max);
            if marked.is_empty() {
                tasks.remove(&task);
                return None;
            }
            (marked, pending.leader_changed.clone())
        };

        let mut batch = Batch {
            needed: Vec::with_capacity(marked.len()),
            ended: Vec::new(),
            leader_changed,
        };
        // A topic takes one unit of the query's space, or one for each user that its request names.
        // Topics that no longer fit are marked again for the next batch.
        let mut space = topics_max;
        for (topic, change) in marked {
            if space == 0 {
                self.enqueue(topic, change);
                continue;
            }
            match self.request(&topic, space) {
                Some(details) => {
                    space = space.saturating_sub(details.users().len().max(1));
                    batch.needed.push(NeededTopic {
                        topic,
                        change,
                        details,
                    });
                }
                None => match topic {
                    // The leader has no subscription for it.
                    Topic::LargeGroups(user) => self.set_large_groups(&user, Vec::new()),
                    topic => batch.ended.push(topic),
                },
            }
        }
        Some(batch)
    }

    /// What to ask the leader about a topic; `None` if this node does not need the topic now. Names
    /// at most `users_max` users.
    fn request(&self, topic: &Topic, users_max: usize) -> Option<Details> {
        let is_needed = match topic {
            Topic::Inbox(user) => {
                let listeners = self.registry.count(user) as u32;
                return (listeners > 0).then_some(Details::Inbox { listeners });
            }
            Topic::LargeGroups(user) => self.registry.contains(user),
            Topic::Timeline(id) => {
                return self.timelines.request(id, users_max).map(Details::Timeline);
            }
            Topic::Watchers(id) => return self.watchers.request(id).map(Details::Watchers),
            Topic::Presence(user) => self.watches.contains(user),
            Topic::Feed(topic) => self.feeds.contains(topic),
        };
        is_needed.then_some(Details::None)
    }

    /// Reports a batch to the leader, and then reads the presences among its topics.
    async fn send(&self, batch: &Batch) -> Result<Vec<TopicState>, OperationError> {
        let needed = batch.needed.iter();
        let requests = needed.map(|needed| needed.details.to_request(&needed.topic));
        let subscribe = query::Subscribe {
            node: self.cluster.me(),
            topics: Topics {
                needed: requests.collect(),
                ended: batch.ended.clone(),
            },
        };
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let states = match self.router.query(subscribe, deadline).await? {
            Ok(states) if states.len() == batch.needed.len() => states,
            other => return Err(OperationError::unexpected_answer("a subscription", other)),
        };

        let watched = batch
            .needed
            .iter()
            .filter_map(|needed| match &needed.topic {
                Topic::Presence(user) => Some(user.clone()),
                _ => None,
            });
        self.read_presence(watched.collect(), deadline).await?;
        Ok(states)
    }

    async fn read_presence(
        &self,
        users: Vec<UserId>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        // Before cluster version 2 no query reads a presence for all watchers. `None` makes each
        // stream read it alone.
        if users.is_empty() || self.router.require(ClusterVersion::V2).is_err() {
            users.iter().for_each(|user| self.watches.store(user, None));
            return Ok(());
        }
        let query = query::Presences {
            users: users.clone(),
            now: carillon_clock::now(),
        };
        let presences = match self.router.query(query, deadline).await? {
            Ok(presences) if presences.len() == users.len() => presences,
            other => return Err(OperationError::unexpected_answer("a presence query", other)),
        };
        for (user, presence) in users.iter().zip(presences) {
            self.watches.store(user, Some(presence));
        }
        Ok(())
    }

    fn apply_answer(&self, batch: Batch, states: Vec<TopicState>) {
        for (needed, state) in batch.needed.into_iter().zip(states) {
            match needed.topic {
                Topic::Inbox(user) => self.on_inbox_state(user, needed.change, &state),
                Topic::LargeGroups(user) => self.set_large_groups(&user, state.large_groups),
                Topic::Timeline(id) => {
                    if let Details::Timeline(request) = &needed.details
                        && self.timelines.apply_answer(&id, request, &state)
                    {
                        self.mark(Topic::Timeline(id));
                    }
                }
                Topic::Watchers(id) => {
                    if let Details::Watchers(request) = &needed.details {
                        self.watchers
                            .apply_answer(&id, request.number, state.last_entry);
                    }
                }
                // The feed may have changed before the subscription began, so its streams must read
                // it.
                Topic::Feed(topic) => {
                    self.feeds.mark(&topic);
                }
                // `send` has stored the presence already.
                Topic::Presence(_) => {}
            }
        }

        // A user without listeners here no longer needs the timelines of their large groups.
        for topic in batch.ended {
            if let Topic::Inbox(user) = topic
                && self.timelines.has_large_groups(&user)
            {
                self.mark(Topic::LargeGroups(user));
            }
        }
    }

    fn on_inbox_state(&self, user: UserId, change: PendingChange, state: &TopicState) {
        if let Some(account) = &state.restricted_user {
            // This node was unreachable when the user was banned, or when tokens were revoked.
            self.accounts.update(&user, account);
        }
        if change.announce {
            self.registry.on_inbox_head(&user, state.last_entry);
        }
        for waiter in change.waiters {
            // The waiting caller may have stopped waiting.
            let _ = waiter.send(state.last_entry);
        }
        if state.has_large_groups {
            self.mark(Topic::LargeGroups(user));
        }
    }

    fn set_large_groups(&self, user: &UserId, groups: Vec<ConversationId>) {
        for id in self.timelines.set_large_groups(user, groups) {
            self.mark(Topic::Timeline(id));
        }
    }

    /// Marks the topics of a failed query again. Skips users whom this node does not need: this
    /// bounds the number of marks. If the leader still pushes to this node for such a user, the
    /// push marks the user. Rooms are marked in any case, since their leader counts participants.
    fn requeue(&self, batch: Batch) {
        for needed in batch.needed {
            let mut change = needed.change;
            change.waiters.retain(|waiter| !waiter.is_closed());
            self.enqueue(needed.topic, change);
        }
        for topic in batch.ended {
            if let Topic::Timeline(_) | Topic::Watchers(_) = topic {
                self.mark(topic);
            }
        }
    }
}
