//! The nodes that subscribe to topics of a shard. The shard's leader pushes each change of a topic
//! to these nodes, once for all streams that a node has for it.
//!
//! Owner of the state: the leader, in memory, with a mutex for each kind of topic: pushes of one
//! kind do not wait for the others. Gateways subscribe, and subscribe again at each new leader.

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

/// Time in which all nodes have certainly subscribed at a new leader.
const SETTLING: Duration = Duration::from_secs(5);
/// Time after a subscription to an inbox in which the node waits for all deliveries. Those under way
/// may have had a live message that the present stream did not get.
const NEW_SUBSCRIPTION: Duration = Duration::from_secs(1);

/// The subscribed nodes of the topics of one kind, by the id of the user or conversation. Each node
/// may have reported a value of the type `T` with its subscription.
#[derive(Default)]
pub struct TopicSubscribers<T = ()> {
    topics: HashMap<Bytes, Vec<(NodeId, T)>>,
    /// When the state was last cleared.
    cleared_at: Option<Instant>,
}

impl<T> TopicSubscribers<T> {
    /// Subscribes a node to a topic; without a reported value, ends its subscription.
    fn set(&mut self, topic: &Topic, node: NodeId, reported: Option<T>) {
        match reported {
            Some(reported) => self.add(Bytes::copy_from_slice(topic.id()), node, reported),
            None => self.remove(topic.id(), node),
        }
    }

    fn add(&mut self, topic: Bytes, node: NodeId, reported: T) {
        let nodes = self.topics.entry(topic).or_default();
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

    /// Whether a node may need a topic. Also true shortly after a change of leader, while nodes
    /// still subscribe.
    pub fn may_subscribe(&self, topic: &[u8], node: NodeId) -> bool {
        self.nodes(topic).any(|other| other == node) || self.is_settling()
    }

    /// Whether any node may need a topic. Also true shortly after a change of leader.
    pub fn may_have_subscribers(&self, topic: &[u8]) -> bool {
        !self.subscriptions(topic).is_empty() || self.is_settling()
    }

    fn is_settling(&self) -> bool {
        self.cleared_at.is_some_and(|at| at.elapsed() < SETTLING)
    }

    fn clear(&mut self) {
        self.topics.clear();
        self.cleared_at = Some(Instant::now());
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
    /// The time of the subscription, if there is only one of them.
    single_since: Option<Instant>,
}

impl TopicSubscribers<NodeListeners> {
    /// Whether a stream or call of the user may learn of a message only from its delivery.
    pub fn waits(&self, user: &UserId, live: &LiveRecipients, now: Instant) -> bool {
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
    /// Their partial messages, with the stops of the watchers.
    pub(crate) stops: Mutex<Stops>,
}

impl Subscribers {
    /// Subscribes a node to topics, and ends other subscriptions.
    pub fn update(&self, query: &query::Subscribe) {
        for topic in &query.topics.ended {
            self.set(topic, query.node, None);
        }
        for request in &query.topics.needed {
            self.set(&request.topic, query.node, Some(request));
        }
    }

    fn set(&self, topic: &Topic, node: NodeId, request: Option<&TopicRequest>) {
        let subscribers = match topic {
            Topic::Inbox(_) => {
                let listeners = request.map(|request| NodeListeners {
                    single_since: (request.participant_count == 1).then(Instant::now),
                });
                return self.inboxes.lock().set(topic, node, listeners);
            }
            Topic::Presence(_) => &self.presence,
            Topic::Feed(FeedTopic::User(_)) => &self.feeds,
            Topic::Feed(FeedTopic::Source(_)) => &self.feed_sources,
            Topic::Timeline(_) => {
                let count = request.map(|request| request.participant_count);
                return self.timelines.lock().set(topic, node, count);
            }
            Topic::Watchers(_) => {
                let watchers = request.map(|request| NodeWatchers {
                    count: request.participant_count,
                    users: request.users.clone(),
                    live_count: request.live_user_count as usize,
                });
                return self.watchers.lock().set(topic, node, watchers);
            }
            // The inbox reports changes of these.
            Topic::LargeGroups(_) => return,
        };
        subscribers.lock().set(topic, node, request.map(|_| ()));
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
        self.timelines.lock().remove_node(node);
        self.watchers.lock().remove_node(node);
        self.feeds.lock().remove_node(node);
        self.feed_sources.lock().remove_node(node);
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
        let may_have = |user: &[u8], node| {
            let inboxes = subscribers.inboxes.lock();
            inboxes.may_subscribe(user, NodeId(node))
        };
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
        assert!(may_have(b"bob", 1), "nodes still report their sessions");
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
