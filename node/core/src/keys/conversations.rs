//! The keys of a conversation.
//!
//! Each key is `slot ‖ kind ‖ conversation id ‖ 0 ‖ parameters ‖ id in the table`. A row below has
//! the kind's stored number, which never changes, and the method that builds the key. `cached` lets
//! the store cache the records. `erase` names the step of a user's erasure that clears them.
//!
//! A *block* is a bitmap of 1,024 positions of the timeline. The *info* has the name and the
//! profile, and the *head* the counters and rules that each send needs. A *marker* is a record
//! whose existence says that work is pending. The *cold tier* is the object store to which old
//! messages are *offloaded*. A thread's *root* is the message that it replies to.

use bytes::Bytes;

use super::slots::OF_ENTRIES;
use super::{FOOTPRINT, Key, KeyRange, Keys, ParsePart, Part, RawKey, SharedErasure, Table};
use crate::erasure::footprints::BLOCK_ENTRIES;
use crate::groups::settings::GroupText;
use crate::ids::{ClientMessageId, ConversationId, MessageId, Seq, TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::records::{
    AnnotationRecord, AuthorRecord, ConversationHead, ConversationInfo, ConversationKind,
    DedupRecord, DepartureRecord, EditRecord, GuestRecord, InvitationRecord, InviteCodeRecord,
    JoinRecord, JoinedThread, MemberRecord, MembersMarker, MessageAnnotations, MessageRecord,
    OffloadedRangeRecord, OutboxRecord, OwnReactions, OwnerRecord, ReaderRecord, Relation,
    RevisionRecord, SeqBlock, SupportRecord, ThreadRecord, WebhookRecord,
};
use crate::slots::{POSTS_PREFIX, THREAD_PREFIX};
use crate::support::SupportState;
use crate::text::Text;
use crate::timeline::annotations::{Reaction, Revision};

/// The keys of one conversation.
pub type ConversationKeys<'a> = Keys<'a, ConversationId>;

crate::kinds! {
    ConversationKeys<'_>, erase: SharedErasure;

    /// The info.
    CONVERSATION_INFO = 1: info() -> Key<ConversationInfo>, cached: true, erase: WithTexts;
    /// The last author of each text of the info. Without a record it is the creator.
    AUTHOR = 94: authors() -> Table<GroupText, AuthorRecord>, erase: WithTexts;
    /// The head.
    CONVERSATION_HEAD = 2: head() -> Key<ConversationHead>, cached: true, erase: Keep;
    /// The members.
    MEMBER = 3: members() -> Table<UserId, MemberRecord>, cached: true, erase: Keep;
    /// The entries of the timeline.
    MESSAGE = 4: messages() -> Table<Seq, MessageRecord>, erase: WithMessages;
    /// The client message ids that a sender has used.
    DEDUP = 5: dedups(sender: &UserId) -> Table<ClientMessageId, DedupRecord>, erase: Keep;
    /// The marker that exists while entries wait for delivery.
    OUTBOX = 6: outbox() -> Key<OutboxRecord>, cached: true, erase: Keep;
    /// The former contents of messages. The edits of a message are numbered from 0.
    EDIT_RECORD = 7: edit_records() -> Table<(Seq, u32), EditRecord>, erase: WithMessages;
    /// The state of each reader, such as the read position. It stays when the user leaves.
    READER = 8: readers() -> Table<UserId, ReaderRecord>, cached: true, erase: Keep;
    /// The messages that a reader has hidden, by block.
    HIDDEN = 9: hidden(user: &UserId) -> Table<u64, SeqBlock>, erase: Keep;
    /// The members with one reaction to a message.
    REACTION = 10: reactions(seq: Seq, reaction: &Reaction) -> Table<UserId, AnnotationRecord>,
        erase: WithMessages;
    /// The pinned messages.
    PIN = 11: pins() -> Table<Seq, AnnotationRecord>, erase: WithMessages;
    /// The messages that are in no inbox, because the group was large when they were sent, by block.
    TIMELINE_ONLY = 12: timeline_only() -> Table<u64, SeqBlock>, erase: WithMessages;
    /// The [`TIMELINE_ONLY`] messages that a user sent.
    TIMELINE_ONLY_SENT = 13: timeline_only_sent(user: &UserId) -> Table<u64, SeqBlock>, erase: Keep;
    /// The [`TIMELINE_ONLY`] messages that mention a user, or with none, all members.
    TIMELINE_ONLY_MENTIONS = 14:
        timeline_only_mentions(user: Option<&UserId>) -> Table<u64, SeqBlock>, erase: Keep;
    /// The posts, or the messages of a channel, that are not deleted. They stay in the state when the
    /// messages are offloaded.
    FEED_MESSAGE = 101: feed_messages() -> Table<(MessageId, Seq), ()>, erase: WithMessages;
    /// The relation between the users of a direct conversation.
    RELATION = 15: relation() -> Key<Relation>, cached: true, erase: Keep;
    /// The marker that exists while the conversation has unsent webhook events.
    WEBHOOK = 26: webhook() -> Key<WebhookRecord>, cached: true, erase: Keep;
    /// The requests to join the group.
    JOIN_REQUEST = 29: join_requests() -> Table<UserId, JoinRecord>, erase: WithConsent;
    /// The messages whose expiry starts when they are read.
    AWAITING_READER = 30: awaiting_readers() -> Table<Seq, ()>, erase: WithMessages;
    /// The state of a support conversation.
    SUPPORT = 33: support() -> Key<SupportRecord>, erase: WithTexts;
    /// A support team's customers in a state, by the time since when they are in it.
    QUEUED = 34: queue(state: SupportState) -> Table<(TimestampMs, UserId), ()>, erase: Keep;
    /// The ranges of messages in the cold tier, by their last message.
    OFFLOADED = 38: offloaded() -> Table<Seq, OffloadedRangeRecord>, erase: WithMessages;
    /// The annotations of messages.
    ANNOTATIONS = 39: annotations() -> Table<Seq, MessageAnnotations>, erase: WithMessages;
    /// The changed messages, by their last revision.
    REVISION = 40: revisions() -> Table<Revision, RevisionRecord>, erase: Keep;
    /// The entries of a class, by block.
    ENTRY_CLASS = 41: entry_class(class: EntryClass) -> Table<u64, SeqBlock>, erase: Keep;
    /// The pending invitations.
    INVITATION = 43: invitations() -> Table<UserId, InvitationRecord>, erase: WithConsent;
    /// The group's history with users who are no members.
    DEPARTURE = 44: departures() -> Table<UserId, DepartureRecord>, erase: WithConsent;
    /// The invite code of the group.
    INVITE_CODE = 45: invite_code() -> Key<InviteCodeRecord>, erase: Keep;
    /// The owner of the group.
    OWNER = 82: owner() -> Key<OwnerRecord>, erase: Keep;
    /// The marker that exists while members must be told of news that reach no inbox.
    MEMBERS_MARKER = 54: members_marker() -> Key<MembersMarker>, erase: Keep;
    /// The threads of the messages, by their root.
    THREAD = 130: threads() -> Table<Seq, ThreadRecord>, cached: true, erase: Keep;
    /// The guests of the thread.
    GUEST = 132: guests() -> Table<UserId, GuestRecord>, erase: Keep;
    /// The threads of which a user is a member or a guest, by their root.
    JOINED_THREAD = 131: joined_threads(user: &UserId) -> Table<Seq, JoinedThread>,
        cached: true, erase: Keep;
}

impl<'a> ConversationKeys<'a> {
    /// The keys of `conversation`.
    #[inline]
    pub fn new(conversation: &'a ConversationId) -> Self {
        Keys::of(conversation.slot(), conversation.as_bytes())
    }

    /// The conversation.
    pub fn conversation(&self) -> ConversationId {
        ConversationId::from_stored(Bytes::copy_from_slice(self.id))
            .expect("the id came from a conversation")
    }

    /// Whether the conversation has the posts of a user.
    #[inline]
    pub fn is_posts(&self) -> bool {
        self.id.starts_with(POSTS_PREFIX.as_bytes())
    }

    /// Whether the conversation is a thread.
    #[inline]
    pub fn is_thread(&self) -> bool {
        self.id.starts_with(THREAD_PREFIX.as_bytes())
    }

    /// The kind as far as the keys show it: posts, a thread, or else a group.
    #[inline]
    pub(crate) fn apparent_kind(&self) -> ConversationKind {
        if self.is_posts() {
            ConversationKind::Posts
        } else if self.is_thread() {
            ConversationKind::Thread
        } else {
            ConversationKind::Group
        }
    }

    /// All reactions of each member to a message. They are [`REACTION`] keys with an empty reaction.
    /// No real reaction is empty, so the keys cannot collide, and one range covers both.
    pub fn own_reactions(&self, seq: Seq) -> Table<UserId, OwnReactions> {
        let no_reaction: &[u8] = b"";
        let prefix = self.prefix(REACTION).with_inner(&seq);
        prefix.with_inner(&no_reaction).into()
    }

    /// The bounds of all [`Self::reactions`] and [`Self::own_reactions`] to a message.
    pub fn reactions_to(&self, seq: Seq) -> KeyRange<(), ()> {
        Table::from(self.prefix(REACTION).with_inner(&seq)).all()
    }

    /// The key of the footprint of a user's entry. It needs no copy of the ids.
    #[inline]
    pub(crate) fn entry_footprint(&self, sender: &UserId, seq: Seq) -> Key<()> {
        let parts = (sender, (OF_ENTRIES, (self.id, seq.0 / BLOCK_ENTRIES)));
        RawKey::new(self.slot, FOOTPRINT).with(&parts).into()
    }

    /// The key of [`Timer::Expire`].
    pub fn expiring(&self, at: TimestampMs, seq: Seq) -> Key<()> {
        self.timer(at, Timer::EXPIRE, &seq)
    }

    /// The key of [`Timer::PruneDedups`].
    pub fn pruning(&self, at: TimestampMs, through: Seq) -> Key<()> {
        self.timer(at, Timer::PRUNE_DEDUPS, &through)
    }

    /// The key of [`Timer::Trim`].
    pub fn trimming(&self, at: TimestampMs) -> Key<()> {
        self.timer(at, Timer::TRIM, &())
    }

    /// The key of [`Timer::ExpireJoinRecord`].
    pub fn expiring_join(&self, at: TimestampMs, user: &UserId) -> Key<()> {
        self.timer(at, Timer::EXPIRE_JOIN_RECORD, user)
    }

    /// The key of [`Timer::PurgeReactions`]. Its value is the next key to delete.
    pub fn purging(&self, at: TimestampMs, seq: Seq) -> Key<()> {
        self.timer(at, Timer::PURGE_REACTIONS, &seq)
    }
}

/// The entries that are not ordinary messages. Each class has a bitmap, so readers skip its entries
/// without reading them, also in the cold tier. An entry is in one class at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryClass {
    /// System messages that pages leave out.
    Unlisted = 1,
    /// All other system messages.
    System = 2,
    /// Deleted messages.
    Deleted = 3,
}

impl EntryClass {
    /// All classes.
    pub const ALL: [EntryClass; 3] = [
        EntryClass::Unlisted,
        EntryClass::System,
        EntryClass::Deleted,
    ];
}

impl Part for EntryClass {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl Part for SupportState {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl Part for GroupText {
    fn write(&self, key: &mut RawKey) {
        match self {
            // These tags are stored, and must match `parse` below.
            GroupText::Name => key.push(&[1]),
            GroupText::AvatarUrl => key.push(&[2]),
            GroupText::Announcement => key.push(&[3]),
            GroupText::Attribute(name) => (4_u8, name.as_str().as_bytes()).write(key),
        }
    }
}

impl ParsePart for GroupText {
    fn parse(bytes: &[u8]) -> Option<GroupText> {
        match bytes {
            [1] => Some(GroupText::Name),
            [2] => Some(GroupText::AvatarUrl),
            [3] => Some(GroupText::Announcement),
            [4, name @ ..] => {
                let name = Text::parse(Bytes::copy_from_slice(name));
                name.ok().map(GroupText::Attribute)
            }
            _ => None,
        }
    }
}
