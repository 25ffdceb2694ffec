//! The records of a conversation: info, head, members, readers, messages with their changes, dedup
//! records and the outbox marker.
//!
//! A timeline has *entries*, numbered by `seq`: the messages of users, and system messages. Entries
//! are *trimmed* when the retention deletes them. A *dedup record* answers the retry of a send. A
//! *revision* is the number of a change of a message. These records are on disk, so their fields
//! keep their order.
//!
//! `#[codec(default)]` only saves space: a default value then takes one flag and no further bytes.

use std::cmp::Ordering;

use bytes::Bytes;
use carillon_codec::{Decode, Encode};
use carillon_types::configured::ConversationKind;
use xxhash_rust::xxh3::xxh3_64;

use crate::groups::settings::{
    GroupPermission, GroupRules, GroupSize, HistoryVisibility, JoinRule, Profile, Retention, Role,
};
use crate::ids::{
    ClientMessageId, ConversationId, ConversationName, MessageId, RequestId, Seq, TimestampMs,
    UserId,
};
use crate::timeline::annotations::Revision;

/// The description of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ConversationInfo {
    /// The kind.
    pub kind: ConversationKind,
    /// The display name; empty for direct conversations.
    pub name: ConversationName,
    /// The user who created it; none for direct conversations.
    pub creator: Option<UserId>,
    /// When it was created.
    pub created_at: TimestampMs,
    /// The request that created it, to recognise a retry; none for direct conversations.
    pub request_id: Option<RequestId>,
    /// The rest of the profile.
    pub profile: Profile,
}

impl ConversationInfo {
    /// The info of a conversation that was created by its first message.
    pub(crate) fn new(kind: ConversationKind, created_at: TimestampMs) -> ConversationInfo {
        ConversationInfo {
            kind,
            name: ConversationName::default(),
            creator: None,
            created_at,
            request_id: None,
            profile: Profile::default(),
        }
    }
}

/// The end of a conversation's timeline, and all that a send must know. Invariant:
/// `dedup_pruned_seq ≤ last_seq`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ConversationHead {
    /// The last entry.
    pub last_seq: Seq,
    /// When it was accepted.
    pub last_at: TimestampMs,
    /// Its global id.
    pub last_message_id: MessageId,
    /// The number of members. If it is 0, remaining [`MemberRecord`]s do not count as members.
    pub member_count: u32,
    /// Dedup records of entries through this one are deleted.
    pub dedup_pruned_seq: Seq,
    /// The rules of a group.
    #[codec(default)]
    pub rules: GroupRules,
    /// The group is [`GroupSize::Large`]: its messages are in no inbox.
    pub is_large: bool,
    /// The system message that last changed the group's size; 0: none.
    #[codec(default)]
    pub resized_seq: Seq,
    /// The last message of a user.
    #[codec(default)]
    pub last_message: LastMessage,
    /// For direct conversations: each message must be checked against [`crate::records::Relation`].
    pub is_guarded: bool,
    /// The conversation is a [`ConversationKind::Room`].
    pub is_room: bool,
    /// The conversation is a [`ConversationKind::Broadcast`].
    pub is_broadcast: bool,
    /// The number of messages whose expiry starts on read and that are unread.
    #[codec(default)]
    pub awaiting_readers: u32,
    /// The number of pending join requests.
    #[codec(default)]
    pub join_requests: u32,
    /// Entries through this one were trimmed.
    #[codec(default)]
    pub trimmed_through: Seq,
    /// When the trim timer runs; 0: no timer is set.
    #[codec(default)]
    pub trim_at: TimestampMs,
    /// With a retention limit: the last entry that is not a system message about trimming.
    #[codec(default)]
    pub retained_through: Seq,
    /// Messages through this one were imported and do not count as unread.
    #[codec(default)]
    pub imported_through: Seq,
    /// When the last entry whose dedup record is deleted was accepted; 0: there is none.
    #[codec(default)]
    pub dedup_pruned_at: TimestampMs,
    /// The entry in the newest timer that prunes dedup records; 0: there is none.
    pub dedup_timer: Seq,
    /// The last change of any message.
    #[codec(default)]
    pub revision: Revision,
    /// The conversation is a [`ConversationKind::Channel`].
    pub is_channel: bool,
    /// Some entry is withheld from its recipient.
    pub has_withheld: bool,
    /// The number of users who are banned from a room.
    #[codec(default)]
    pub bans: u32,
    /// The number of messages in the index of revisions.
    #[codec(default)]
    pub changed_messages: u32,
    /// The last revision that this index has evicted. It has all changes after it.
    #[codec(default)]
    pub evicted_revision: Revision,
    /// The week of the last entry or revision, as in its key of [`crate::keys::ACTIVE`]; 0: none.
    #[codec(default)]
    pub active_week: u32,
    /// A Bloom filter of the users who have sent an entry or reacted: see [`Self::may_have_writer`].
    #[codec(default)]
    pub writers: u128,
    /// The time of the conversation's offload timer, if it has one.
    pub offload_at: Option<TimestampMs>,
    /// Some message has had a thread.
    pub has_threads: bool,
    /// Changes whenever users may have lost access to this conversation's threads, so that nodes
    /// check their watchers again. See [`crate::read::access_epoch`].
    #[codec(default)]
    pub access_epoch: u32,
}

/// The newest message of a user in a conversation; all 0: there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct LastMessage {
    /// Its position.
    pub seq: Seq,
    /// When it was sent.
    pub at: TimestampMs,
}

/// The retention of broadcasts, in days.
const BROADCAST_DAYS: u32 = 30;
const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// The bits of a user in [`ConversationHead::writers`]. They are on disk and never change.
fn writer_bits(user: &UserId) -> u128 {
    // Each of the first four bytes of the hash selects one of the filter's 128 bits.
    let hash = xxh3_64(user.as_bytes()).to_be_bytes();
    hash[..4]
        .iter()
        .fold(0, |bits, byte| bits | 1 << (byte % 128))
}

impl ConversationHead {
    /// The [`Self::active_week`] of a time. The first week of 1970 is 1.
    pub(crate) fn week_of(at: TimestampMs) -> u32 {
        u32::try_from(at.0.max(0) / WEEK_MS + 1).unwrap_or(u32::MAX)
    }

    pub(crate) fn add_writer(&mut self, user: &UserId) {
        self.writers |= writer_bits(user);
    }

    /// False only if the user has never sent an entry or reacted here.
    pub(crate) fn may_have_writer(&self, user: &UserId) -> bool {
        writer_bits(user) & !self.writers == 0
    }

    /// Counts one ban less. A wrong count must not stop all replicas, so it does not underflow.
    pub(crate) fn lift_ban(&mut self) {
        self.bans = self.bans.saturating_sub(1);
    }

    /// The head of a direct conversation before its first entry.
    pub(crate) fn direct(conversation: &ConversationId) -> ConversationHead {
        ConversationHead {
            member_count: if conversation.is_notes() { 1 } else { 2 },
            ..ConversationHead::default()
        }
    }

    /// The head of a broadcast before its first entry.
    pub(crate) fn broadcast() -> ConversationHead {
        ConversationHead {
            // Not 0, because a conversation without members has no readers.
            member_count: 1,
            is_broadcast: true,
            is_large: true,
            rules: GroupRules {
                send_permission: GroupPermission::Admins,
                add_members_permission: GroupPermission::Admins,
                history_visibility: HistoryVisibility::FromStart,
                large_group_threshold: 0,
                retention: Retention {
                    days: BROADCAST_DAYS,
                    entries: 0,
                },
                ..GroupRules::default()
            },
            ..ConversationHead::default()
        }
    }

    /// The head of a user's posts before their first entry.
    pub(crate) fn posts() -> ConversationHead {
        ConversationHead {
            member_count: 1,
            rules: GroupRules {
                send_permission: GroupPermission::Admins,
                add_members_permission: GroupPermission::Admins,
                list_members_permission: GroupPermission::Admins,
                history_visibility: HistoryVisibility::FromStart,
                join_rule: JoinRule::Public,
                ..GroupRules::default()
            },
            ..ConversationHead::default()
        }
    }

    /// The membership of a user, from their stored record; none if they are not in the
    /// conversation. In rooms and broadcasts, every user is at least a visitor, unless they were
    /// removed.
    #[inline]
    pub fn find_member(&self, stored: Option<MemberRecord>) -> Option<MemberRecord> {
        match stored {
            _ if self.member_count == 0 => None,
            Some(member) if member.is_current() => Some(member),
            stored if self.is_room || self.is_broadcast => MemberRecord::visitor(stored),
            _ => None,
        }
    }

    /// The group's size class.
    pub fn size(&self) -> GroupSize {
        if self.is_large {
            GroupSize::Large
        } else {
            GroupSize::Small
        }
    }

    /// Whether the entry `seq` goes to the inboxes of all members at its time. False if the group
    /// was large then. Always true for an entry that changes the group's size.
    pub fn is_for_all_inboxes(&self, seq: Seq) -> bool {
        // Before the last change of size, the group had the other size.
        // The size changes again only after `resized_seq` is delivered. So this is right for all
        // undelivered entries, but may be wrong for older ones.
        match seq.cmp(&self.resized_seq) {
            Ordering::Less => self.is_large,
            Ordering::Equal => true,
            Ordering::Greater => !self.is_large,
        }
    }
}

/// An earlier membership of a user, who gets the entries `joined ..= left`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MembershipPeriod {
    /// The system message that added them.
    pub joined: Seq,
    /// The system message that removed them.
    pub left: Seq,
}

/// The membership of a user in a conversation, current or recent.
///
/// If a user leaves and is added again before the system message of the departure was delivered,
/// they must still get the entries of the earlier period. That period moves to `earlier` until the
/// outbox has passed it.
///
/// A visitor of a room has a record only while they are muted or banned
/// ([`MemberRecord::visitor_restriction`]).
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MemberRecord {
    /// The role.
    pub role: Role,
    /// The system message that added the user (1 in a direct conversation). By default, the user
    /// sees the timeline from here on.
    pub joined_seq: Seq,
    /// The system message that removed the user, and the last entry that they get.
    pub left_seq: Option<Seq>,
    /// Earlier membership periods with entries that may be undelivered, oldest first.
    #[codec(default)]
    pub earlier: Vec<MembershipPeriod>,
    /// When the user's mute ends.
    pub muted_until: Option<TimestampMs>,
}

impl MemberRecord {
    /// A new member from `joined_seq` on.
    pub fn joined(role: Role, joined_seq: Seq) -> MemberRecord {
        MemberRecord {
            role,
            joined_seq,
            left_seq: None,
            earlier: Vec::new(),
            muted_until: None,
        }
    }

    /// The record of a room visitor who is muted until a time, or banned if there is no time. Its
    /// `left_seq` is 0, which no real departure has. So such a record gets no entries.
    pub(crate) fn visitor_restriction(muted_until: Option<TimestampMs>) -> MemberRecord {
        MemberRecord {
            left_seq: Some(Seq(0)),
            muted_until,
            ..MemberRecord::joined(Role::Member, Seq(0))
        }
    }

    /// The record bans its user from a room.
    pub fn is_ban(&self) -> bool {
        self.left_seq == Some(Seq(0)) && self.muted_until.is_none()
    }

    /// The membership of a room visitor; none if they are banned.
    fn visitor(stored: Option<MemberRecord>) -> Option<MemberRecord> {
        let muted_until = match stored {
            Some(restriction) if restriction.left_seq == Some(Seq(0)) => {
                Some(restriction.muted_until?)
            }
            _ => None,
        };
        Some(MemberRecord {
            muted_until,
            ..MemberRecord::joined(Role::Member, Seq(0))
        })
    }

    /// The user is a visitor: no member has added them, or they have not joined the thread.
    /// Real members join at an entry, and entries begin at 1.
    pub fn is_visitor(&self) -> bool {
        self.joined_seq == Seq(0)
    }

    /// Ends the membership with the system message `left_seq`.
    pub(crate) fn leave(&mut self, left_seq: Seq) {
        self.left_seq = Some(left_seq);
        self.role = Role::Member;
        self.muted_until = None;
    }

    /// The first timeline entry that the member may see.
    pub(crate) fn sees_from(&self, rules: GroupRules) -> Seq {
        match rules.history_visibility {
            HistoryVisibility::FromJoin => self.joined_seq,
            HistoryVisibility::FromStart => Seq(1),
        }
    }

    /// When the member's mute ends; none if they are not muted now.
    #[inline]
    pub fn muted_at(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.muted_until.filter(|until| now < *until)
    }

    /// True while the user is a member.
    #[inline]
    pub fn is_current(&self) -> bool {
        self.left_seq.is_none()
    }

    /// True when the entry `seq` must be delivered to the user.
    pub fn receives(&self, seq: Seq) -> bool {
        let now = self.joined_seq <= seq && self.left_seq.is_none_or(|left| seq <= left);
        let before = |period: &MembershipPeriod| period.joined <= seq && seq <= period.left;
        now || self.earlier.iter().any(before)
    }

    /// True when one membership period includes both entries.
    pub fn receives_both(&self, earlier: Seq, later: Seq) -> bool {
        let now = self.joined_seq <= earlier && self.left_seq.is_none_or(|left| later <= left);
        let before = |period: &MembershipPeriod| period.joined <= earlier && later <= period.left;
        now || self.earlier.iter().any(before)
    }

    /// True when the entry `seq` is the system message that removed the user.
    pub fn leaves_at(&self, seq: Seq) -> bool {
        self.left_seq == Some(seq) || self.earlier.iter().any(|period| period.left == seq)
    }
}

/// The owner of a group, so that finding them needs no scan of all members.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct OwnerRecord {
    /// The owner; in a group without members, the last one.
    pub user: UserId,
}

/// The user who has last written a text of a group, so that their erasure finds it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AuthorRecord {
    /// The user.
    pub user: UserId,
}

/// One entry of a conversation's timeline.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessageRecord {
    /// The global message id.
    pub message_id: MessageId,
    /// The sender. For a system message, the user who made the change.
    pub sender: UserId,
    /// The id that the sender chose; none for system messages.
    pub client_message_id: Option<ClientMessageId>,
    /// When the leader accepted it.
    pub at: TimestampMs,
    /// True when the entry counts as unread; false for system messages.
    pub countable: bool,
    /// The encoded protobuf `Content` if `countable`, otherwise `SystemMessage`. Empty once the
    /// message is deleted.
    pub content: Bytes,
    /// The changes since the message was sent; none for most messages.
    pub changes: Option<Box<MessageChanges>>,
    /// For system messages about a deletion: the deleted message, if it is in inboxes.
    pub deletes: Option<Seq>,
    /// Only the sender has the message, permanently: the recipient has shadow-blocked them.
    pub is_withheld: bool,
    /// When the message expires.
    pub expires: Option<Expires>,
    /// Recipients count everything through this entry as read, because it was trimmed or imported.
    pub reads: Option<Seq>,
    /// Pages leave out the entry.
    pub is_unlisted: bool,
    /// For system messages about an edit or a deletion: the change.
    pub changed: Option<ChangedMessage>,
    /// For the system message that makes a group small: the group's last message. It was in no
    /// inbox, so the members' conversation lists learn of it from this entry.
    pub last_message: Option<LastMessage>,
    /// In posts, channels and threads: whom the mentions of the message's first content reach. An
    /// entry about a message has that message's. None: the content decides.
    pub reached: Option<Reached>,
}

/// The mentions of a message that have passed the rules of its writer.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Reached {
    /// The users whom the content names, without those who have rejected it.
    pub users: Vec<UserId>,
    /// Whether the content's `mentions_all` counts.
    pub has_all: bool,
}

/// The change that a system message about an edit or a deletion reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangedMessage {
    /// The changed message.
    pub seq: Seq,
    /// The revision of the change.
    pub revision: Revision,
    /// Members who joined after the message could see it, too.
    pub is_history_visible: bool,
}

/// When a message expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Expires {
    /// At this time.
    #[codec(tag = 1)]
    At(TimestampMs),
    /// This number of seconds after another user has read it, which has not happened yet.
    #[codec(tag = 2)]
    AfterRead(u32),
}

/// The maximum number of edits of a message.
pub const EDITS_MAX: u32 = 32;

/// The changes of a message since it was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct MessageChanges {
    /// The number of edits.
    pub edits: u32,
    /// The time of the last edit.
    pub edited_at: TimestampMs,
    /// The deletion, after which the content is gone.
    pub deleted: Option<Deletion>,
    /// The last change of this record. [`crate::records::MessageAnnotations`] may have a later one.
    pub revision: Revision,
}

impl MessageChanges {
    const NONE: &'static MessageChanges = &MessageChanges {
        edits: 0,
        edited_at: TimestampMs(0),
        deleted: None,
        revision: Revision(0),
    };
}

/// The deletion of a message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Deletion {
    /// The sender or moderator who deleted the message; none if no user did.
    pub by: Option<UserId>,
    /// When it was deleted.
    pub at: TimestampMs,
    /// A moderator of the cluster deleted it, who is no user.
    pub is_moderated: bool,
}

impl MessageRecord {
    /// The users whom [`Self::reached`] lists.
    pub fn reached_users(&self) -> &[UserId] {
        self.reached.as_ref().map_or(&[], |reached| &reached.users)
    }

    /// Whether this is the placeholder of a message that the cold tier cannot return. It looks like
    /// a message that was deleted at the time 0, and is never stored.
    pub fn is_unavailable(&self) -> bool {
        let deleted = self.changes().deleted.as_ref();
        self.client_message_id.is_none() && deleted.is_some_and(|deleted| deleted.at.0 == 0)
    }

    /// Whether a member can see the message: false for the recipient of a withheld message.
    pub(crate) fn is_seen_by(&self, user: &UserId) -> bool {
        !self.is_withheld || self.sender == *user
    }

    /// The changes of the message since it was sent.
    pub fn changes(&self) -> &MessageChanges {
        self.changes.as_deref().unwrap_or(MessageChanges::NONE)
    }

    pub(crate) fn changes_mut(&mut self) -> &mut MessageChanges {
        self.changes.get_or_insert_default()
    }
}

/// A former content of an edited message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EditRecord {
    /// When it was replaced.
    pub until: TimestampMs,
    /// The encoded protobuf `Content`.
    pub content: Bytes,
}

/// The state that a conversation stores for one of its readers. It stays when the user leaves, so
/// that hidden messages do not reappear if they come back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ReaderRecord {
    /// The read position that the other members see.
    pub read_seq: Seq,
    /// Entries through this one are hidden from the reader.
    pub hidden_through: Seq,
    /// True if there are blocks of individually hidden messages.
    pub hides: bool,
    /// The reader has read through this entry without a receipt. Stored only to start expiries.
    #[codec(default)]
    pub private_read_seq: Seq,
    /// When the user last sent a message that slow mode counted.
    pub last_sent_at: Option<TimestampMs>,
    /// In a thread of a direct conversation: a reply has come after the user hid the parent's history
    /// through this entry. They read the thread despite its hidden root, until they hide more.
    pub reopened_after: Option<Seq>,
}

/// The reply to a send, stored to answer retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DedupRecord {
    /// The position of the message.
    pub seq: Seq,
    /// The global message id.
    pub message_id: MessageId,
    /// When it was accepted.
    pub at: TimestampMs,
}

/// The outbox marker: entries after `delivered_through` wait for delivery. It exists exactly while
/// `delivered_through < last_seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct OutboxRecord {
    /// Entries through this one are in the inboxes.
    pub delivered_through: Seq,
}
