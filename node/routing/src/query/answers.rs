//! The answers that need a type of their own.
//!
//! A shard's leader encodes them for the node that has sent the query. They hold only data. The
//! encoding follows the order of the fields, and must not change after a release. A field
//! with `#[codec(default)]` takes only a flag while it has its default value.
//!
//! A *seq* numbers the entries of a conversation's timeline, and a *revision* its edits and
//! reactions. A *watcher* has the conversation on their screen. A *topic* is what a node subscribes
//! to for its clients, such as an inbox. The messages of a *large group* are in no inbox. The *cold
//! tier* is the object store with old messages, in files called *segments*.

use bytes::Bytes;
use carillon_codec::{Decode, Encode};
use carillon_core::contacts::consent::RecordOwner;
use carillon_core::moderation::reports::ReportId;
use carillon_core::read::RowCursor;
use carillon_core::records::FollowRecord;
use carillon_core::tiers::SegmentId;
use carillon_core::webhooks::EventId;
use carillon_core::{ConversationId, NodeId, Page, Seq, TimestampMs, UserId};
use carillon_proto::v1;
use prost::Message as _;

use super::parts::MessageRef;
use crate::pushes::PushPosition;

/// The changed messages of a watched conversation.
#[derive(Debug, Default, Decode, Encode)]
pub struct ChangesAnswer {
    /// The messages, without own reactions.
    pub messages: Vec<v1::Message>,
    /// The answer has all changes through this revision.
    pub revision: u64,
    /// There are later changes.
    pub more: bool,
    /// The answer has no changes, because the query's revision is missing or too old.
    pub is_gap: bool,
    /// In the order of the watchers.
    pub views: Vec<WatcherView>,
    /// The number of users who watch the conversation on all nodes.
    pub watcher_count: u32,
}

/// How one watcher sees the messages of a [`ChangesAnswer`].
#[derive(Debug, Default, Decode, Encode)]
pub struct WatcherView {
    /// The user may see the conversation.
    pub is_member: bool,
    /// The indexes of the messages that the user may not see, or has hidden, in order.
    pub hidden: Vec<u32>,
    /// If requested, for each message: a bit for each of its reactions that the user has.
    /// A message has at most 20 different reactions, so they fit into 32 bits.
    pub own_reactions: Vec<u32>,
}

/// Where a piece of a *partial message* goes: of one that a bot is still writing.
#[derive(Debug, Decode, Encode)]
pub struct PieceAnswer {
    /// The watchers who get it, by node.
    pub recipients: Vec<(NodeId, Vec<UserId>)>,
    /// The users who have asked to stop the message.
    pub stopped_by: Vec<UserId>,
}

/// The messages that references point to.
#[derive(Debug, Default, Decode, Encode)]
pub struct MessagesByRefAnswer {
    /// In the order of the references. Entries that do not exist are empty.
    pub messages: Vec<v1::Message>,
    /// The message id of each; 0 if it does not exist.
    pub message_ids: Vec<u64>,
    /// The conversations of the references, each once.
    pub conversations: Vec<v1::Conversation>,
    /// The last entry of the conversation, for each entry that does not exist, and for each
    /// *preview*: the message that a conversation list shows.
    pub ends: Vec<MessageRef>,
}

/// Some members of a conversation.
#[derive(Debug, Decode, Encode)]
pub struct MembersByIdAnswer {
    /// In the order of the query.
    pub members: Vec<v1::Member>,
    /// The group has too many members to read them all, and the name index has them.
    pub is_indexed: bool,
}

/// The state of a topic when a node subscribes to it.
#[derive(Clone, Debug, Default, PartialEq, Decode, Encode)]
pub struct TopicState {
    /// The last entry of an inbox or a timeline; for watchers, the last revision.
    pub last_entry: u64,
    /// An inbox: the user is a member of large groups.
    pub has_large_groups: bool,
    /// An inbox: the user, if banned or deleted, or if tokens are revoked.
    pub restricted_user: Option<Box<v1::User>>,
    /// A timeline: the indexes of the members among the requested users, while the group is large.
    pub members: Vec<u32>,
    /// For each of these members, the first entry that they may see.
    pub visible_from: Vec<u64>,
    /// The requested large groups of a user.
    pub large_groups: Vec<ConversationId>,
    /// A thread: the indexes of those of `members` who have joined it. Their inboxes get its entries.
    #[codec(default)]
    pub joined: Vec<u32>,
    /// A thread: the answer holds while its [`carillon_core::read::access_epoch`] is this one. That
    /// number changes whenever users may have lost access.
    #[codec(default)]
    pub access_epoch: u32,
}

/// The devices of one user.
#[derive(Debug, Default, Decode, Encode)]
pub struct UserDevices {
    /// The user.
    pub user_id: String,
    /// Each device, and the node to which it is connected; 0: none.
    pub devices: Vec<(v1::Device, NodeId)>,
    /// The user's status text.
    pub status: String,
}

/// What a node needs to show the presence of a user to any watcher.
#[derive(Debug, Default, Decode, Encode)]
pub struct UserPresence {
    /// The devices and the status, as the user sees them.
    pub unfiltered: UserDevices,
    /// Other users see no devices.
    pub hides_presence: bool,
    /// The users who see neither devices nor status. `None`: too many to name.
    pub blocked: Option<Vec<UserId>>,
    /// When the presence may change without a push: the status ends, or a device is overdue.
    pub valid_until: Option<TimestampMs>,
}

/// The answer to a `Resume`.
#[derive(Debug, Default, Decode, Encode)]
pub struct ResumeAnswer {
    /// The indexes of the topics that may have changed. The node must read them again.
    pub changed: Vec<u32>,
    /// The leader pushes all changes after this position.
    pub position: PushPosition,
    /// All nodes have resumed their inboxes, so the leader knows which users are offline.
    pub is_settled: bool,
}

/// A page of an inbox.
#[derive(Debug, Decode, Encode)]
pub struct InboxAnswer {
    /// Without gaps, after the requested entry or after `expired_through`.
    pub entries: Vec<InboxRef>,
    /// The last entry of the inbox.
    pub inbox_head: u64,
    /// All entries through this one have expired.
    pub expired_through: u64,
}

/// An entry of an inbox. It has a message, a state or a contact.
#[derive(Debug, Default, Decode, Encode)]
pub struct InboxRef {
    /// Its position in the inbox.
    pub inbox_seq: u64,
    /// The delivered message.
    pub message: Option<MessageRef>,
    /// The user's current state of a conversation that has changed.
    pub state: Option<Box<v1::ConversationState>>,
    /// The current form of a contact that has changed.
    pub contact: Option<Box<v1::Contact>>,
}

/// A page of a conversation list.
#[derive(Debug, Decode, Encode)]
pub struct ConversationListAnswer {
    /// In the list's order.
    pub rows: Vec<ListedRow>,
    /// Further rows follow.
    pub more: bool,
    /// The number of unread messages in all rows.
    pub unread_total: u64,
    /// As in `ListConversationsResponse`.
    pub badge: u64,
    /// The last entry of the inbox.
    pub version: u64,
    /// If the query had no summaries: the groups whose messages may be in no inbox. The answer
    /// ignores these messages, so query again with their summaries.
    pub large_groups: Vec<v1::ConversationState>,
    /// The number of scanned rows, for the price of the call.
    pub rows_scanned: usize,
}

/// A row of a conversation list.
#[derive(Debug, Decode, Encode)]
pub struct ListedRow {
    /// The conversation.
    pub conversation: ConversationId,
    /// The time by which the list is sorted.
    pub last_at: TimestampMs,
    /// The user's state of the conversation.
    pub state: v1::ConversationState,
    /// For a thread: the last entry that has moved the row up. Its preview ends there, because later
    /// replies may be rejected mentions.
    pub active_seq: Option<Seq>,
}

impl ListedRow {
    /// The position after which the next page starts.
    pub fn cursor(&self) -> RowCursor {
        RowCursor {
            pinned: self.state.pinned,
            last_at: self.last_at,
            conversation: self.conversation.clone(),
        }
    }
}

/// A message of a feed.
#[derive(Debug, Decode, Encode)]
pub struct FeedMessage {
    /// Orders the messages of all conversations by time.
    pub message_id: u64,
    /// The message.
    pub message: v1::Message,
}

impl FeedMessage {
    /// Its size on a page.
    pub fn bytes(&self) -> usize {
        self.message.encoded_len()
    }
}

/// A user as an author.
#[derive(Debug, Decode, Encode)]
pub struct AuthorAnswer {
    /// The author, as the reader sees them.
    pub author: v1::Author,
    /// The record that the reader's shard must have of the author.
    pub follow: FollowRecord,
    /// The same for each of the requested followers.
    pub follower_records: Vec<FollowRecord>,
    /// The number of users whom the author follows or has asked.
    pub follows: u32,
}

/// The messages that a shard has found.
#[derive(Debug, Default, Decode, Encode)]
pub struct SearchAnswer {
    /// Sorted by rank, without deleted messages.
    pub hits: Vec<(SearchRank, v1::SearchHit)>,
    /// The rank of the last scanned hit, if there may be more.
    pub last: Option<SearchRank>,
    /// The total number of hits.
    pub total: u64,
    /// The conversations with the most hits.
    pub conversations: Vec<v1::ConversationHits>,
    /// The search has not scanned everything.
    pub is_incomplete: bool,
    /// Search is disabled on the leader's node.
    pub is_off: bool,
    /// An attribute of the query that the node's index lacks. The answer then has no hits.
    pub unindexed_attribute: String,
}

/// The rank of a hit.
#[derive(Debug, Decode, Encode)]
pub struct SearchRank {
    /// Hits are sorted by these bytes, the highest first.
    pub key: Bytes,
    /// The token of the page after this hit.
    pub after: String,
}

/// A user or a group that a search by name has found.
#[derive(Debug, Default, Decode, Encode)]
pub struct NameHit {
    /// Its key in the index.
    pub key: Bytes,
    /// The user. Only the application backend gets attributes.
    pub user: Option<v1::User>,
    /// The group, as users outside of it see it.
    pub group: Option<v1::Conversation>,
}

impl NameHit {
    /// Its size on a page.
    pub fn bytes(&self) -> usize {
        self.key.len()
            + self.user.as_ref().map_or(0, v1::User::encoded_len)
            + self.group.as_ref().map_or(0, v1::Conversation::encoded_len)
    }
}

/// The recent messages and reactions of a user in a conversation.
#[derive(Debug, Decode, Encode)]
pub struct SentSinceAnswer {
    /// The user's messages that still have content.
    pub seqs: Vec<u64>,
    /// The messages to which the user has reacted.
    pub reacted_seqs: Vec<u64>,
    /// The scan for messages continues before this seq; 0: it has ended.
    pub messages_before: u64,
    /// The same for reactions.
    pub reactions_before: u64,
    /// The ranges of the cold tier that were left out, because they are lost.
    pub ranges_lost: u64,
}

/// A page of what some users have sent in a slot. Each item names its user.
#[derive(Debug, Default, Decode, Encode)]
pub struct MessagesBySenderAnswer {
    /// The messages that still have content.
    pub messages: Vec<(UserId, MessageRef)>,
    /// The other messages to which the user has reacted.
    pub reacted: Vec<(UserId, MessageRef)>,
    /// The system messages with a text of the user. `None`: the conversation's info or rating.
    pub texts: Vec<(UserId, (ConversationId, Option<Seq>))>,
    /// On the last page: some or all owners of consent records that name the user.
    pub record_owners: Vec<(UserId, RecordOwner)>,
    /// On the last page: some or all reports that have data of the user.
    pub reports: Vec<(UserId, ReportId)>,
    /// The number of scanned entries.
    pub entries: u64,
    /// The ranges of the cold tier that were left out, because they are lost.
    pub ranges_lost: u64,
    /// The start of the next page.
    pub next: Option<MessageRef>,
}

/// What a shard has in the cold tier.
#[derive(Debug, Default, Decode, Encode)]
pub struct ColdTierAnswer {
    /// The number of messages.
    pub messages: u64,
    /// Their approximate size.
    pub bytes: u64,
    /// The segments with these messages, and the number in each.
    pub segments: Vec<(SegmentId, u64)>,
    /// The ranges in the requested segment.
    pub ranges: Vec<ColdRange>,
}

/// Consecutive messages in the cold tier.
#[derive(Debug, Decode, Encode)]
pub struct ColdRange {
    /// Their conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// The last message.
    pub last: Seq,
}

/// Dead letters: webhook events that the application backend has rejected. The key is the time of
/// an event's rejection, and the event.
pub type DeadLettersPage = Page<v1::DeadLetter, (TimestampMs, EventId)>;
