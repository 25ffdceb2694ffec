//! Continues the subscriptions of this node at a new leader of a shard, or after a lost link.
//!
//! The node names its topics, and the log index through which the previous leader has pushed. The
//! leader subscribes it, and answers from memory which topics have changed since. Only these are
//! marked and read again. So an idle device costs no read, and gets no frame.
//!
//! The work runs in small batches beside the tasks for marked topics, so new devices do not wait for
//! it. Inboxes come first, and presence last.
//!
//! A topic is what a node subscribes to, such as a user's inbox. To *mark* it makes the parent
//! module subscribe and read it again. A *position* is a Raft term and a log index. Leaders answer
//! from memory only from cluster version 2 on; before that, all topics are marked.
//!
//! Owner of the state: the mutex around the [`Resumption`]s. A shard has at most one task.
//!
//! Invariant: if this node has a position for a shard, each of the shard's topics has got all
//! changes through that position, or is marked.

use std::sync::Arc;
use std::time::Duration;

use carillon_core::version::ClusterVersion;
use carillon_core::{ShardId, SlotRange};
use carillon_ports::overload::Priority;
use carillon_proto::backoff::Backoff;
use carillon_routing::operation::OperationError;
use carillon_routing::pushes::PushPosition;
use carillon_routing::query::{self, DeviceLocation, ResumeAnswer, Topic, TopicRequest};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::{BACKOFF, Details, PendingChange, QUERY_TIMEOUT, Subscriptions};
use crate::live::timelines::TimelineRequest;

/// Maximum number of topics in one query.
const TOPICS_MAX: usize = 500;
/// The pauses between the questions whether the leader still waits for other nodes.
const SETTLE_BACKOFF: Backoff = Backoff::from_millis(500, 2_000);
/// Time after which a leader of cluster version 1 knows which users are offline.
const V1_SETTLE_TIME: Duration = Duration::from_secs(6);

/// How far this node has the changes of a shard.
#[derive(Default)]
pub(super) struct Resumption {
    /// The position, and the slots that the shard had then. `None`: unknown.
    position: Option<(PushPosition, SlotRange)>,
    /// Counts the changes of the leader.
    round: u64,
    /// Some topics are not subscribed at the present leader yet, so the position must not advance.
    is_pending: bool,
    task: Option<AbortHandle>,
}

/// What the leader has answered for a list of topics.
struct Answers {
    /// The position at the first answer. `None` before cluster version 2.
    position: Option<PushPosition>,
    /// The leader knew in all answers which users are offline. A new leader knows that once all
    /// nodes have resumed their inboxes, or its wait for them has timed out.
    is_settled: bool,
}

impl Subscriptions {
    /// Resumes at a shard whose leader may not know the subscriptions of this node.
    pub fn leader_changed(&self, shard: ShardId) {
        // Tasks that pause after a failed query retry at once.
        for ((_, other), pending) in self.tasks.lock().iter() {
            if *other == shard {
                pending.leader_changed.notify_one();
            }
        }

        let Some(myself) = self.myself.upgrade() else {
            return;
        };
        let mut resumptions = self.resumptions.lock();
        let resumption = resumptions.entry(shard).or_default();
        resumption.round += 1;
        resumption.is_pending = true;
        let task = tokio::spawn(myself.run_resumption(shard, resumption.round));
        // The old task has left the position as it was, so the new one covers what it has not done.
        if let Some(old) = resumption.task.replace(task.abort_handle()) {
            old.abort();
        }
    }

    /// Records how far the leader of a shard has pushed.
    pub fn on_position(&self, shard: ShardId, pushed: PushPosition) {
        let mut resumptions = self.resumptions.lock();
        if let Some(resumption) = resumptions.get_mut(&shard)
            && !resumption.is_pending
            && let Some((known, _)) = &mut resumption.position
            // The leader of another term does not have all subscriptions yet, so its pushes may be
            // incomplete.
            && known.term == pushed.term
        {
            known.index = known.index.max(pushed.index);
        }
    }

    /// Gets a first position of each shard as soon as the cluster has them: when this node has
    /// learned the map, or when the upgrade to cluster version 2 is finalized.
    pub async fn learn_positions(&self) {
        let mut meta = self.cluster.watch_meta();
        let has_positions = meta.wait_for(|meta| {
            meta.cluster_version >= ClusterVersion::V2 && !meta.map.shards.is_empty()
        });
        if has_positions.await.is_ok() {
            self.resume_all_shards();
        }
    }

    /// Removes all positions, because the logs may have been rewound.
    pub(super) fn clear_positions(&self) {
        for resumption in self.resumptions.lock().values_mut() {
            resumption.position = None;
        }
        self.resume_all_shards();
    }

    fn resume_all_shards(&self) {
        for shard in self.cluster.routed_shards() {
            self.leader_changed(shard);
        }
    }

    /// Retries [`Self::resume`] until it succeeds. If the shard no longer exists, removes its
    /// entry, unless a later round owns that.
    async fn run_resumption(self: Arc<Self>, shard: ShardId, round: u64) {
        let mut backoff = BACKOFF;
        // The meta group has no slots, and a merged shard no longer has any.
        while let Some(slots) = self.cluster.slots_of(shard) {
            match self.resume(shard, slots, round).await {
                Ok(()) | Err(OperationError::ShuttingDown) => return,
                Err(error) => tracing::debug!(%shard, %error, "cannot resume; will retry"),
            }
            tokio::time::sleep(backoff.next_wait()).await;
        }
        let mut resumptions = self.resumptions.lock();
        resumptions.retain(|other, resumption| (*other, resumption.round) != (shard, round));
    }

    /// Resumes all topics of a shard. `round` keeps a task that was superseded from storing its
    /// position.
    async fn resume(
        &self,
        shard: ShardId,
        slots: SlotRange,
        round: u64,
    ) -> Result<(), OperationError> {
        let since = self.position_for(shard, slots);
        // Without inboxes, too: the leader waits to hear that there are none.
        let inboxes = self.registry.users_in(slots).into_iter().map(Topic::Inbox);
        let inboxes = self.resume_topics(slots, since, inboxes.collect()).await?;
        let conversations = self.conversation_topics(slots);
        if !conversations.is_empty() {
            self.resume_topics(slots, since, conversations).await?;
        }
        let is_settled = self.resume_presence(slots, since).await?;

        // All topics are subscribed or marked now. The position is that of the first answer,
        // because only that one holds for all of them.
        if let Some(resumption) = self.resumptions.lock().get_mut(&shard)
            && resumption.round == round
        {
            resumption.position = inboxes.position.map(|position| (position, slots));
            resumption.is_pending = false;
        }

        // The devices of a node that never resumes go offline without a push. So presence is
        // resumed once more when the leader knows who is offline. A leader of cluster version 1,
        // which gives no position, cannot say when that is, so this waits a fixed time.
        if inboxes.position.is_none() {
            tokio::time::sleep(V1_SETTLE_TIME).await;
            return self.resume_presence(slots, None).await.map(drop);
        }
        if !is_settled {
            self.wait_until_settled(slots).await?;
            self.resume_presence(slots, self.position_for(shard, slots))
                .await?;
        }
        Ok(())
    }

    /// Waits until the leader has the inboxes of all nodes, or its wait for them has timed out.
    async fn wait_until_settled(&self, slots: SlotRange) -> Result<(), OperationError> {
        let mut backoff = SETTLE_BACKOFF;
        loop {
            tokio::time::sleep(backoff.next_wait()).await;
            // A query without topics only asks for `is_settled`. `false`: no inboxes of this node
            // follow.
            let (_, answer) = self.ask_for_changes(slots, None, Vec::new(), false).await?;
            if answer.is_settled {
                return Ok(());
            }
        }
    }

    /// The log index through which this node has the changes of all these slots. `None` if the
    /// shard has gained slots since, as by a merge: the index says nothing about them.
    fn position_for(&self, shard: ShardId, slots: SlotRange) -> Option<u64> {
        let (position, known) = self.resumptions.lock().get(&shard)?.position?;
        (known.contains(slots.first) && known.contains(slots.last)).then_some(position.index)
    }

    /// The topics in these slots, other than inboxes and presence.
    fn conversation_topics(&self, slots: SlotRange) -> Vec<Topic> {
        let timelines = self.timelines.groups_in(slots).into_iter();
        let watched = self.watchers.conversations_in(slots).into_iter();
        let feeds = self.feeds.topics_of(|slot| slots.contains(slot));
        let topics = timelines.map(Topic::Timeline);
        let topics = topics.chain(watched.map(Topic::Watchers));
        topics.chain(feeds.into_iter().map(Topic::Feed)).collect()
    }

    /// Returns whether the leader knew which users are offline.
    async fn resume_presence(
        &self,
        slots: SlotRange,
        since: Option<u64>,
    ) -> Result<bool, OperationError> {
        let users = self.watches.users_in(slots).into_iter();
        let topics: Vec<Topic> = users.map(Topic::Presence).collect();
        if topics.is_empty() {
            return Ok(true);
        }
        Ok(self.resume_topics(slots, since, topics).await?.is_settled)
    }

    /// Resumes topics of one priority in batches, at least one, and marks those that may have changed.
    /// `since` is the log index through which this node has the changes; `None` if that is unknown.
    async fn resume_topics(
        &self,
        slots: SlotRange,
        since: Option<u64>,
        mut topics: Vec<Topic>,
    ) -> Result<Answers, OperationError> {
        let mut answers = Answers {
            position: None,
            is_settled: true,
        };
        loop {
            let batch = topics.split_off(topics.len().saturating_sub(TOPICS_MAX));
            let priority = match batch.first() {
                Some(Topic::Presence(_)) => Priority::Presence,
                _ => Priority::Subscriptions,
            };
            self.overload.turn(priority).await;

            let changed = if self.router.require(ClusterVersion::V2).is_ok() {
                // The leader learns which batch has this node's last inboxes, since it waits for
                // all of them.
                let has_more_inboxes = matches!(topics.first(), Some(Topic::Inbox(_)));
                let asked = self.ask_for_changes(slots, since, batch, has_more_inboxes);
                let (changed, answer) = asked.await?;
                answers.position.get_or_insert(answer.position);
                answers.is_settled &= answer.is_settled;
                changed
            } else {
                batch
            };
            self.read_again(changed).await;
            if topics.is_empty() {
                return Ok(answers);
            }
        }
    }

    /// Subscribes to a batch of topics. Returns those that may have changed.
    async fn ask_for_changes(
        &self,
        slots: SlotRange,
        since: Option<u64>,
        batch: Vec<Topic>,
        has_more_inboxes: bool,
    ) -> Result<(Vec<Topic>, ResumeAnswer), OperationError> {
        let (asked, mut changed): (Vec<_>, Vec<_>) = batch.into_iter().partition(is_resumable);
        let topics: Vec<_> = asked
            .iter()
            .filter_map(|topic| self.resume_request(topic))
            .collect();
        let asked: Vec<Topic> = topics.iter().map(|(one, _)| one.topic.clone()).collect();

        let query = query::Resume {
            slots,
            node: self.cluster.me(),
            since,
            topics,
            has_more_inboxes,
        };
        let answer = self.router.query(query, Instant::now() + QUERY_TIMEOUT);
        let answer = match answer.await? {
            Ok(answer) => answer,
            other => return Err(OperationError::unexpected_answer("a resumption", other)),
        };

        let indexes = answer.changed.iter();
        changed.extend(indexes.filter_map(|index| asked.get(*index as usize).cloned()));
        // The leader may have got the end of a topic before this query, and must get it again.
        let has_ended = |topic: &Topic| self.resume_request(topic).is_none();
        changed.extend(asked.into_iter().filter(has_ended));
        Ok((changed, answer))
    }

    /// What to tell the leader about a topic; `None` if this node no longer needs it.
    fn resume_request(&self, topic: &Topic) -> Option<(TopicRequest, Vec<DeviceLocation>)> {
        let details = match topic {
            // The members are checked only if the group has changed.
            Topic::Timeline(id) => Details::Timeline(TimelineRequest::of_count(
                self.timelines.participant_count(id)?,
            )),
            // The 0 limits only the users of a timeline, which is handled above.
            topic => self.request(topic, 0)?,
        };
        let locations = match topic {
            Topic::Presence(user) => self.watches.locations_of(user),
            _ => Vec::new(),
        };
        Some((details.to_request(topic), locations))
    }

    /// Marks topics whose pushes may have been lost. Returns when their inboxes are read, so that a
    /// new device never waits behind more than one batch of them.
    async fn read_again(&self, topics: Vec<Topic>) {
        let mut inbox_heads = Vec::new();
        for topic in topics {
            let mut change = PendingChange::default();
            match &topic {
                Topic::Inbox(_) => {
                    // `announce` tells all listeners the inbox's end, so that they notice missing
                    // entries.
                    let (waiter, head) = oneshot::channel();
                    (change.announce, change.waiters) = (true, vec![waiter]);
                    inbox_heads.push(head);
                }
                Topic::Timeline(id) => self.timelines.reset(id),
                Topic::Watchers(id) => self.watchers.reset(id),
                Topic::LargeGroups(_) | Topic::Presence(_) | Topic::Feed(_) => {}
            }
            self.enqueue(topic, change);
        }
        for head in inbox_heads {
            // This fails if the user no longer has a listener.
            let _ = head.await;
        }
    }
}

/// Whether the leader can tell from its recently written keys that a topic is unchanged. That needs
/// each change to write a key of the topic's own user or conversation. A thread's readers change
/// with its parent, and a feed with other conversations, so these are always read again.
fn is_resumable(topic: &Topic) -> bool {
    match topic {
        Topic::Inbox(_) | Topic::Presence(_) | Topic::Watchers(_) => true,
        Topic::Timeline(id) => !id.is_thread(),
        Topic::LargeGroups(_) | Topic::Feed(_) => false,
    }
}
