//! The nodes that subscribe to topics of a shard. The shard's leader pushes each change of a topic
//! to these nodes, once for all streams that a node has for it.
//!
//! *Watchers* have a conversation on their screen, and it is *crowded* if they are too many to
//! serve singly. A *live message* is a copy of a new message that a watcher gets before its
//! *delivery* to the inbox. *Presence* is whether a user is online, which follows from the
//! subscriptions to the user's inbox.
//!
//! A *topic* is one thing that a stream follows, such as Ann's inbox or the timeline of a room. A node
//! *resumes* at a new leader by naming all of its topics again. Until all nodes have done that, or the
//! wait for them has ended, the leader is not *settled*: it does not know which users are offline.
//!
//! Owner of the state: the leader, in memory, with a mutex for each kind of topic: pushes of one
//! kind do not wait for the others. Gateways subscribe, and resume at each new leader.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::convert::encode_message;
use carillon_api::limits::UNCROWDED_WATCHERS_MAX;
use carillon_core::ids::{ConversationId, NodeId, Seq, Slot, SlotRange, UserId};
use carillon_core::read::LiveAudience;
use carillon_core::records::MessageRecord;
use carillon_core::view::ReadView;
use carillon_routing::pushes::{FeedTopic, LiveMessage};
use carillon_routing::query::{self, Topic, TopicRequest};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fanout::batch::LiveRecipients;
use crate::stops::Stops;

/// Time for which a new leader waits for a node to resume its inboxes, or the next part of them.
/// With a shorter one, the users of a slow node appear offline. With a longer one, those of a
/// failed node appear online for longer.
pub(crate) const SETTLING: Duration = Duration::from_secs(5);
/// For this time after a subscription to an inbox, no delivery to it is delayed. The live message of a
/// delivery in flight may have gone to an earlier stream of the user.
const NEW_SUBSCRIPTION: Duration = Duration::from_secs(1);

/// A node's change of its subscription to a topic, with the value that it reports.
#[derive(Clone, Copy)]
enum Change<T> {
    Subscribe(T),
    Resume(T),
    End,
}

impl<T> Change<T> {
    fn map<U>(self, convert: impl FnOnce(T) -> U) -> Change<U> {
        match self {
            Change::Subscribe(reported) => Change::Subscribe(convert(reported)),
            Change::Resume(reported) => Change::Resume(convert(reported)),
            Change::End => Change::End,
        }
    }
}

/// The subscribed nodes of the topics of one kind, by the id of the user or conversation. Each node
/// may have reported a value of the type `T` with its subscription.
#[derive(Default)]
pub struct TopicSubscribers<T = ()> {
    topics: HashMap<Bytes, Vec<(NodeId, T)>>,
}

impl<T> TopicSubscribers<T> {
    /// Applies a node's change of its subscription. Returns whether that began or ended.
    fn update(&mut self, topic: &Topic, node: NodeId, change: Change<T>) -> bool {
        let was_subscribed = self.nodes(topic.id()).any(|other| other == node);
        match change {
            // The node may have reported a newer value since.
            Change::Resume(_) if was_subscribed => false,
            Change::Resume(reported) | Change::Subscribe(reported) => {
                self.add(topic.id(), node, reported);
                !was_subscribed
            }
            Change::End => {
                self.remove(topic.id(), node);
                was_subscribed
            }
        }
    }

    fn add(&mut self, topic: &[u8], node: NodeId, reported: T) {
        let Some(nodes) = self.topics.get_mut(topic) else {
            // The id is a slice of a query, which the map must not keep.
            let topic = Bytes::copy_from_slice(topic);
            return drop(self.topics.insert(topic, vec![(node, reported)]));
        };
        match nodes.iter_mut().find(|(other, _)| *other == node) {
            Some((_, before)) => *before = reported,
            None => nodes.push((node, reported)),
        }
    }

    fn remove(&mut self, topic: &[u8], node: NodeId) {
        if let Some(nodes) = self.topics.get_mut(topic) {
            nodes.retain(|(other, _)| *other != node);
            if nodes.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// Whether no topic has subscribers.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// The nodes that subscribe to a topic.
    pub fn nodes(&self, topic: &[u8]) -> impl Iterator<Item = NodeId> {
        self.subscriptions(topic).iter().map(|(node, _)| *node)
    }

    fn subscriptions(&self, topic: &[u8]) -> &[(NodeId, T)] {
        self.topics.get(topic).map_or(&[], Vec::as_slice)
    }

    fn clear(&mut self) {
        self.topics = HashMap::new();
    }

    fn retain_slots(&mut self, slots: SlotRange) {
        self.topics
            .retain(|topic, _| slots.contains(Slot::of(topic)));
    }

    fn remove_node(&mut self, node: NodeId) {
        self.topics.retain(|_, nodes| {
            nodes.retain(|(other, _)| *other != node);
            !nodes.is_empty()
        });
    }
}

/// The streams and waiting calls of a user on one node.
#[derive(Default)]
pub struct NodeListeners {
    /// The time of the subscription, if the user has only one stream or call on the node.
    single_since: Option<Instant>,
}

impl TopicSubscribers<NodeListeners> {
    /// Whether a stream or call of the user may learn of a message only from its delivery.
    /// Otherwise the delivery may be delayed. `live` names users and nodes, not streams, so it
    /// proves nothing for a node with several streams of the user.
    pub fn waits_for_delivery(&self, user: &UserId, live: &LiveRecipients, now: Instant) -> bool {
        let mut nodes = self.subscriptions(user.as_bytes()).iter();
        nodes.any(|(node, there)| {
            there
                .single_since
                .is_none_or(|since| now < since + NEW_SUBSCRIPTION)
                || !live.contains(*node, user)
        })
    }
}

/// The users who watch a conversation on one node.
#[derive(Default)]
pub struct NodeWatchers {
    count: u32,
    /// Empty if they alone make the conversation crowded.
    users: Vec<UserId>,
    /// This many users at the start of `users` ask for live messages.
    live_count: usize,
}

/// How many of its inboxes a node has resumed.
#[derive(PartialEq, Eq)]
enum Inboxes {
    /// Further parts follow.
    Some,
    All,
}

/// The nodes that subscribe to topics of a shard.
#[derive(Default)]
pub struct Subscribers {
    /// The inboxes of users: the nodes with sessions of a user.
    pub inboxes: Mutex<TopicSubscribers<NodeListeners>>,
    /// The timelines of large groups and rooms, with the number of participants on each node.
    pub timelines: Mutex<TopicSubscribers<u32>>,
    /// The presence of users: the nodes with streams that watch a user.
    pub presence: Mutex<TopicSubscribers>,
    /// The feeds of users.
    pub feeds: Mutex<TopicSubscribers>,
    /// The conversations whose messages are not delivered to the feeds that have them.
    pub feed_sources: Mutex<TopicSubscribers>,
    /// Watched conversations.
    pub watchers: Mutex<TopicSubscribers<NodeWatchers>>,
    /// The partial messages of watched conversations, and the users who have asked to stop them.
    pub(crate) stops: Mutex<Stops>,
    /// The nodes that have yet to resume their inboxes at this leader, each with the end of the wait
    /// for it. Meanwhile a device that was last connected there counts as online.
    expected: Mutex<BTreeMap<NodeId, Instant>>,
    /// The nodes that have resumed, and so are told how far this leader has pushed.
    resumed: Mutex<BTreeMap<NodeId, Inboxes>>,
}

impl Subscribers {
    /// Subscribes a node to topics, and ends other subscriptions. Returns the users who may have gone
    /// online or offline by that.
    pub fn update<'a>(&self, query: &'a query::Subscribe) -> Vec<&'a [u8]> {
        let ended = query.topics.ended.iter().map(|topic| (topic, Change::End));
        let needed = query.topics.needed.iter();
        let needed = needed.map(|request| (&request.topic, Change::Subscribe(request)));

        // The device of a new stream reports itself, and that is pushed. Only a node that has lost
        // its subscriptions brings devices back without a report.
        let has_resumed = self.resumed.lock().get(&query.node) == Some(&Inboxes::All);
        let mut users = self.change_all(query.node, ended);
        let added = self.change_all(query.node, needed);
        users.extend(added.into_iter().filter(|_| !has_resumed));
        users
    }

    /// Continues the subscriptions of a node. Returns the users who may have gone online by that.
    pub fn resume<'a>(&self, query: &'a query::Resume) -> Vec<&'a [u8]> {
        let requests = query.topics.iter();
        let changes = requests.map(|(request, _)| (&request.topic, Change::Resume(request)));
        let users = self.change_all(query.node, changes);
        let inboxes = if query.has_more_inboxes {
            Inboxes::Some
        } else {
            Inboxes::All
        };
        self.resumed.lock().insert(query.node, inboxes);

        let (mut expected, now) = (self.expected.lock(), Instant::now());
        // A wait that has ended does not begin again: watchers may have seen the users offline.
        if expected.remove(&query.node).is_some_and(|end| now < end) && query.has_more_inboxes {
            expected.insert(query.node, now + SETTLING);
        }
        users
    }

    /// Applies a node's changes. Returns the users whose inbox subscription began or ended, unless
    /// the leader still waits for that node.
    fn change_all<'a>(
        &self,
        node: NodeId,
        changes: impl Iterator<Item = (&'a Topic, Change<&'a TopicRequest>)>,
    ) -> Vec<&'a [u8]> {
        let mut users = Vec::new();
        for (topic, change) in changes {
            if self.change(topic, node, change) && matches!(topic, Topic::Inbox(_)) {
                users.push(topic.id());
            }
        }
        if self.is_expected(node) {
            // Its users have counted as online at this leader. Watchers check them when it has settled.
            users.clear();
        }
        users
    }

    /// Returns whether the subscription began or ended.
    fn change(&self, topic: &Topic, node: NodeId, change: Change<&TopicRequest>) -> bool {
        let subscribers = match topic {
            Topic::Inbox(_) => {
                let listeners = change.map(|request| NodeListeners {
                    // For an inbox, the count is that of the streams and waiting calls on the node.
                    single_since: (request.participant_count == 1).then(Instant::now),
                });
                return self.inboxes.lock().update(topic, node, listeners);
            }
            Topic::Presence(_) => &self.presence,
            Topic::Feed(FeedTopic::User(_)) => &self.feeds,
            Topic::Feed(FeedTopic::Source(_)) => &self.feed_sources,
            Topic::Timeline(_) => {
                let count = change.map(|request| request.participant_count);
                return self.timelines.lock().update(topic, node, count);
            }
            Topic::Watchers(_) => {
                let watchers = change.map(|request| NodeWatchers {
                    count: request.participant_count,
                    users: request.users.clone(),
                    live_count: request.live_user_count as usize,
                });
                return self.watchers.lock().update(topic, node, watchers);
            }
            // The inbox reports changes of these.
            Topic::LargeGroups(_) => return false,
        };
        subscribers.lock().update(topic, node, change.map(drop))
    }

    /// Begins to wait for the inboxes of these nodes, because this replica has become the leader.
    pub fn expect_nodes(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let end = Instant::now() + SETTLING;
        *self.expected.lock() = nodes.into_iter().map(|node| (node, end)).collect();
    }

    fn is_expected(&self, node: NodeId) -> bool {
        let expected = self.expected.lock();
        expected.get(&node).is_some_and(|end| Instant::now() < *end)
    }

    /// Whether this leader waits for no node, and so knows which users have no stream.
    pub fn is_settled(&self) -> bool {
        let now = Instant::now();
        self.expected.lock().values().all(|end| *end <= now)
    }

    /// Whether a user may have a stream on a node.
    pub fn may_be_connected(&self, user: &[u8], node: NodeId) -> bool {
        // In this order, because a node subscribes before it ends the wait.
        self.is_expected(node) || self.is_connected(user, node)
    }

    /// Whether a node has subscribed to the inbox of a user.
    pub fn is_connected(&self, user: &[u8], node: NodeId) -> bool {
        self.inboxes.lock().nodes(user).any(|other| other == node)
    }

    /// Whether a user may have a stream on any node.
    pub fn may_be_online(&self, user: &[u8]) -> bool {
        !self.is_settled() || self.inboxes.lock().nodes(user).next().is_some()
    }

    /// The nodes that are told how far this leader has pushed.
    pub fn resumed_nodes(&self) -> Vec<NodeId> {
        self.resumed.lock().keys().copied().collect()
    }

    /// Stops telling nodes how far this leader has pushed, until they resume again.
    /// A node resumes with that position, and then reads only the topics that have changed since.
    /// Without a current position it reads all of them again.
    pub fn end_positions(&self) {
        self.resumed.lock().clear();
    }

    /// The approximate number of current participants of a room.
    pub fn participant_count(&self, room: &str) -> u32 {
        let timelines = self.timelines.lock();
        let nodes = timelines.subscriptions(room.as_bytes()).iter();
        nodes.map(|(_, count)| *count).sum()
    }

    /// The number of users who watch a conversation. A user counts once on each node.
    pub fn watcher_count(&self, conversation: &[u8]) -> u32 {
        let watchers = self.watchers.lock();
        watchers
            .subscriptions(conversation)
            .iter()
            .map(|(_, there)| there.count)
            .sum()
    }

    /// The users who watch a conversation, by node. Empty if it is crowded.
    pub fn uncrowded_watchers(&self, conversation: &ConversationId) -> Vec<(NodeId, Vec<UserId>)> {
        if self.watcher_count(conversation.as_bytes()) > UNCROWDED_WATCHERS_MAX {
            return Vec::new();
        }
        let watchers = self.watchers.lock();
        let nodes = watchers.subscriptions(conversation.as_bytes()).iter();
        nodes
            .map(|(node, there)| (*node, there.users.clone()))
            .collect()
    }

    /// Adds to `pushes` what each node gets of a new entry as a live message. `view` must have the
    /// state directly after the entry's command. Crowded conversations have no live messages, which
    /// bounds the work of an entry.
    pub fn add_live_messages(
        &self,
        view: &impl ReadView,
        (conversation, seq, record): &(ConversationId, Seq, MessageRecord),
        pushes: &mut Vec<(NodeId, LiveMessage)>,
    ) {
        let watchers = self.watchers.lock();
        let nodes = watchers.subscriptions(conversation.as_bytes());
        let count: u32 = nodes.iter().map(|(_, there)| there.count).sum();
        if count > UNCROWDED_WATCHERS_MAX || nodes.iter().all(|(_, there)| there.live_count == 0) {
            return;
        }

        let asking = Vec::from_iter(nodes.iter().map(|(node, there)| {
            let users = there.users.iter().take(there.live_count);
            (*node, Vec::from_iter(users.cloned()))
        }));
        // The reads below may wait for the disk.
        drop(watchers);

        let Some(audience) = LiveAudience::of(view, conversation, *seq, record) else {
            return;
        };
        let mut message = Vec::new();
        encode_message(conversation, *seq, record, &mut message);
        let message = Bytes::from(message);

        for (node, mut users) in asking {
            users.retain(|user| audience.includes(view, user));
            if !users.is_empty() {
                let live = LiveMessage {
                    conversation: conversation.clone(),
                    revision: audience.revision,
                    message: message.clone(),
                    users,
                };
                pushes.push((node, live));
            }
        }
    }

    /// Removes all subscriptions, because another replica leads.
    pub fn clear(&self) {
        self.end_positions();
        self.inboxes.lock().clear();
        self.timelines.lock().clear();
        self.presence.lock().clear();
        self.watchers.lock().clear();
        *self.stops.lock() = Stops::default();
        self.feeds.lock().clear();
        self.feed_sources.lock().clear();
    }

    /// Keeps only the topics in these slots, after a split.
    pub fn retain_slots(&self, slots: SlotRange) {
        self.inboxes.lock().retain_slots(slots);
        self.timelines.lock().retain_slots(slots);
        self.presence.lock().retain_slots(slots);
        self.watchers.lock().retain_slots(slots);
        self.feeds.lock().retain_slots(slots);
        self.feed_sources.lock().retain_slots(slots);
    }

    /// Removes a node whose link is lost. It subscribes again when it is back. Returns the users
    /// with sessions there whose presence other nodes watch.
    pub fn remove_node(&self, node: NodeId) -> Vec<Bytes> {
        self.resumed.lock().remove(&node);
        self.expected.lock().remove(&node);
        self.timelines.lock().remove_node(node);
        self.watchers.lock().remove_node(node);
        self.feeds.lock().remove_node(node);
        self.feed_sources.lock().remove_node(node);

        // Only the users whom other nodes watch need a push. They must be found before the node's
        // inboxes are removed.
        let mut watched: Vec<Bytes> = {
            let mut presence = self.presence.lock();
            presence.remove_node(node);
            presence.topics.keys().cloned().collect()
        };
        let mut inboxes = self.inboxes.lock();
        watched.retain(|user| inboxes.nodes(user).any(|other| other == node));
        inboxes.remove_node(node);
        watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update<I>(
        subscribers: &Subscribers,
        kind: fn(I) -> Topic,
        node: u64,
        ids: &[&str],
        ended: &[&str],
    ) where
        I: std::str::FromStr<Err = carillon_core::ParseIdError>,
    {
        let topic = |id: &&str| kind(id.parse().expect("an id"));
        let request = |topic| TopicRequest {
            topic,
            users: Vec::new(),
            participant_count: node as u32,
            live_user_count: 0,
        };
        subscribers.update(&query::Subscribe {
            node: NodeId(node),
            topics: query::Topics {
                needed: ids.iter().map(topic).map(request).collect(),
                ended: ended.iter().map(topic).collect(),
            },
        });
    }

    fn nodes<T>(topics: &Mutex<TopicSubscribers<T>>, topic: &str) -> Vec<u64> {
        let topics = topics.lock();
        topics.nodes(topic.as_bytes()).map(|node| node.0).collect()
    }

    #[test]
    fn tracks_nodes_with_user_sessions() {
        let subscribers = Subscribers::default();
        for node in [1, 1, 2] {
            update(&subscribers, Topic::Inbox, node, &["alice"], &[]);
        }
        assert_eq!(nodes(&subscribers.inboxes, "alice"), [1, 2]);
        update(&subscribers, Topic::Inbox, 1, &[], &["alice"]);
        assert_eq!(nodes(&subscribers.inboxes, "alice"), [2]);
        let may_have = |user: &[u8], node| subscribers.may_be_connected(user, NodeId(node));
        assert!(may_have(b"alice", 2));
        subscribers.remove_node(NodeId(2));
        assert!(!may_have(b"alice", 2));
        assert!(subscribers.inboxes.lock().is_empty());
        update(&subscribers, Topic::Inbox, 1, &["alice", "bob"], &[]);
        let slot = Slot::of(b"bob");
        subscribers.retain_slots(SlotRange {
            first: slot,
            last: slot,
        });
        assert!(nodes(&subscribers.inboxes, "alice").is_empty());
        assert_eq!(nodes(&subscribers.inboxes, "bob"), [1]);
        subscribers.clear();
        assert!(nodes(&subscribers.inboxes, "bob").is_empty());
    }

    fn resume(subscribers: &Subscribers, node: u64, user: &str, has_more_inboxes: bool) -> usize {
        let request = TopicRequest {
            topic: Topic::Inbox(user.parse().expect("an id")),
            users: Vec::new(),
            participant_count: 1,
            live_user_count: 0,
        };
        let query = query::Resume {
            slots: SlotRange::ALL,
            node: NodeId(node),
            since: None,
            topics: vec![(request, Vec::new())],
            has_more_inboxes,
        };
        subscribers.resume(&query).len()
    }

    #[tokio::test(start_paused = true)]
    async fn users_stay_online_at_a_new_leader_until_their_node_has_resumed() {
        let subscribers = Subscribers::default();
        let is_online =
            |user: &str, node| subscribers.may_be_connected(user.as_bytes(), NodeId(node));
        subscribers.expect_nodes([NodeId(1), NodeId(2)]);
        assert!(is_online("ann", 1) && is_online("cy", 2) && !is_online("dee", 3));

        // Node 1 has a crowd, and takes long. Node 2 never resumes in time.
        for _ in 0..3 {
            assert_eq!(resume(&subscribers, 1, "ann", true), 0, "no change");
            tokio::time::advance(SETTLING / 2).await;
        }
        assert!(is_online("bob", 1) && !is_online("cy", 2) && !subscribers.is_settled());
        resume(&subscribers, 1, "ann", false);
        assert!(is_online("ann", 1) && !is_online("bob", 1) && subscribers.is_settled());
        assert_eq!(resume(&subscribers, 2, "cy", true), 1, "watchers are told");
    }

    #[test]
    fn participants_of_all_nodes_are_counted() {
        let subscribers = Subscribers::default();
        for node in [5, 7, 5] {
            update(&subscribers, Topic::Timeline, node, &["live"], &[]);
        }
        assert_eq!(subscribers.participant_count("live"), 12);
        update(&subscribers, Topic::Timeline, 7, &[], &["live"]);
        assert_eq!(subscribers.participant_count("live"), 5);
        assert!(subscribers.inboxes.lock().is_empty());
    }

    #[test]
    fn lost_node_changes_presence_of_its_watched_users() {
        let subscribers = Subscribers::default();
        update(&subscribers, Topic::Inbox, 1, &["al", "bo"], &[]);
        update(&subscribers, Topic::Inbox, 2, &["cy"], &[]);
        update(&subscribers, Topic::Presence, 1, &["bo"], &[]);
        update(&subscribers, Topic::Presence, 2, &["al", "cy"], &[]);
        assert_eq!(subscribers.remove_node(NodeId(1)), ["al"]);
        assert_eq!(nodes(&subscribers.presence, "al"), [2]);
        assert!(nodes(&subscribers.presence, "bo").is_empty());
        assert!(subscribers.remove_node(NodeId(1)).is_empty());
    }
}
