//! The parts of queries that need a type of their own.
//!
//! Nodes send them to the leaders of shards: for subscriptions, searches of messages, and searches
//! by name. The encoding must not change after a release.
//!
//! An *inbox* is a user's list of everything new. The messages of large groups, rooms and
//! broadcasts are in no inbox, so nodes subscribe to their timelines. *Watchers* have a
//! conversation on their screen, and may ask for *live messages*: copies that arrive before the
//! inbox entry.

use carillon_codec::{Decode, Encode};
use carillon_core::tenants::Tenancy;
use carillon_core::tiers::SegmentId;
use carillon_core::{ConversationId, NodeId, Seq, Slot, SlotRange, TimestampMs, UserId};
use carillon_proto::v1;

use crate::pushes::FeedTopic;

/// An entry of a conversation; with the seq 0, only the conversation.
pub type MessageRef = (ConversationId, Seq);

/// Something that a node needs from the leader of a shard while it has streams for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum Topic {
    /// The inbox of a user. The leader pushes each new entry.
    #[codec(tag = 1)]
    Inbox(UserId),
    /// The list of a user's large groups. It is only read: the inbox reports changes.
    #[codec(tag = 2)]
    LargeGroups(UserId),
    /// The timeline of a large group, a room or a broadcast. The leader pushes each new entry.
    #[codec(tag = 3)]
    Timeline(ConversationId),
    /// The presence of a user. The leader pushes that it may have changed.
    #[codec(tag = 4)]
    Presence(UserId),
    /// The revisions, live messages and ephemeral events of a conversation.
    #[codec(tag = 5)]
    Watchers(ConversationId),
    /// A part of a watched feed. The leader pushes that it has changed.
    #[codec(tag = 6)]
    Feed(FeedTopic),
}

impl Topic {
    /// The id of the user or the conversation.
    pub fn id(&self) -> &[u8] {
        match self {
            Topic::Inbox(user) | Topic::LargeGroups(user) | Topic::Presence(user) => {
                user.as_bytes()
            }
            Topic::Timeline(id) | Topic::Watchers(id) => id.as_bytes(),
            Topic::Feed(topic) => topic.id().as_bytes(),
        }
    }

    /// The slot of that id.
    pub fn slot(&self) -> Slot {
        Slot::of(self.id())
    }
}

/// The changes of a node's subscriptions at one shard.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct Topics {
    /// The subscriptions that begin or continue. The answer has the state of each.
    pub needed: Vec<TopicRequest>,
    /// The subscriptions that end.
    pub ended: Vec<Topic>,
}

/// A node's subscription to a topic.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct TopicRequest {
    /// The topic.
    pub topic: Topic,
    /// A timeline: users with streams on the node, to check for membership. Watchers: the watching
    /// users, unless there are too many for ephemeral events.
    pub users: Vec<UserId>,
    /// The number of users on the node who are in the room, or who watch. An inbox: the number of
    /// its streams and waiting calls.
    pub participant_count: u32,
    /// Watchers: this many at the start of `users` have a stream that asks for live messages.
    pub live_user_count: u32,
}

/// What a node has last read about a device of a user whose presence it watches.
///
/// A device goes online or offline without a write, so the log does not show such a change. The
/// node sends this when it resumes its subscriptions, and the leader checks whether it is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeviceLocation {
    /// The node to which the device was last connected.
    pub node: NodeId,
    /// The leader has counted the device as online.
    pub is_online: bool,
}

/// Where a search looks for messages.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub enum SearchScope {
    /// In all conversations of these slots. A user searches so only for posts.
    #[codec(tag = 1)]
    Slots(SlotRange),
    /// In these conversations.
    #[codec(tag = 2)]
    Conversations(Vec<ConversationId>),
}

/// What a search for messages looks for, with the meaning that the gateway gives it.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct SearchTerms {
    /// The validated request. If it names a conversation, a user must be a member of that.
    pub request: v1::SearchRequest,
    /// The days, months and years in its query.
    pub periods: Vec<QueryPeriod>,
    /// The name and the type of each attribute that the gateway's configuration declares.
    pub attributes: Vec<(String, String)>,
}

/// A day, month or year in a search query, in the caller's time zone.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct QueryPeriod {
    /// As the caller typed it.
    pub text: String,
    /// Its start, in milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// The start of the next one.
    pub end_ms: i64,
}

/// What a search by name looks for.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub enum NameIndex {
    /// All users, for the application backend.
    #[codec(tag = 1)]
    Accounts,
    /// The searchable users. `by_default` is the setting of users who have not chosen one.
    #[codec(tag = 2)]
    Profiles { by_default: bool },
    /// The members of a group. The user's shard does not confirm the membership.
    #[codec(tag = 3)]
    Members(ConversationId),
    /// The groups and channels that every user can join.
    #[codec(tag = 4)]
    PublicGroups,
}

/// A search by name, as all shards get it.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct NameSearch {
    /// What it looks for.
    pub index: NameIndex,
    /// The text that the caller typed.
    pub query: String,
    /// The user who searches; `None` for the application backend.
    pub user: Option<UserId>,
    /// A user finds only the profiles and groups of their tenant.
    pub tenancy: Tenancy,
    /// The text as a user id, if it is one. The search in the index leaves that user out, because
    /// the gateway reads it separately with the query `NamedUsers`.
    pub exact: Option<UserId>,
    /// The asking node's clock.
    pub now: TimestampMs,
    /// Finds only the names that are the whole query.
    pub only_whole_names: bool,
}

/// Which segments of the cold tier a shard rewrites. A *segment* is a file with old messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Compaction {
    /// One segment, if it has deleted messages, or many expired ones.
    #[codec(tag = 1)]
    Segment {
        /// The segment.
        segment: SegmentId,
        /// The number of its messages that all shards together refer to.
        messages: u64,
        /// One expired message is enough, because it may be that of an erased user.
        is_erasure: bool,
    },
    /// The small segments, if there are many. They become one.
    #[codec(tag = 2)]
    Small,
    /// Each segment with a deleted or an expired message, as an erasure of users needs.
    #[codec(tag = 3)]
    All,
}
