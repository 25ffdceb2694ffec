//! The keys of a user.
//!
//! Each key is `slot ‖ kind ‖ user id ‖ 0 ‖ parameters ‖ id in the table`. A row below has the
//! kind's stored number, which never changes, and the method that builds the key. `cached` lets the
//! store cache the records, and `erase` says what the erasure of the user does with them.
//!
//! A *block* of messages is a bitmap of 1,024 positions of a timeline; it has nothing to do with
//! blocked users. Messages *in the timeline only* are those of large groups, which reach no inbox.
//! The *ledger* lists erasures and bans outside of the cluster, so that a restore can repeat them.
//!
//! The kinds of all other owners, such as conversations, use the same range of numbers, hence the
//! gaps. The *inbox* is the user's numbered list of all that is new. A *popular* author has too
//! many followers for deliveries, so feeds read their posts directly.

use bytes::Bytes;

use super::{Key, Keys, ParsePart, Part, RawKey, Table};
use crate::ids::{
    ClientMessageId, ConversationId, DeviceId, InboxSeq, MessageId, TimestampMs, UserId,
};
use crate::jobs::timers::Timer;
use crate::notifications::Subject;
use crate::records::{
    BlockedUsers, BlockerRecord, BudgetRecord, ContactRecord, ContactedRecord, ConversationRow,
    CursorRecord, DeviceRecord, DraftRecord, FollowCounts, FollowRecord, GroupCount, InboxHead,
    LedgerPosition, NotificationRecord, PushDevices, PushTargetRecord, RecentMentions,
    ScheduledRecord, SeqBlock, UserRecord, WebhookRecord,
};
use crate::users::settings::UserSettings;

/// The keys of one user.
pub type UserKeys<'a> = Keys<'a, UserId>;

/// What [`crate::users::AccountChange::Erase`] does with the user's own records of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserErasure {
    /// The records stay. They show only that the user was in conversations, which the other members
    /// see, too.
    Keep,
    /// Deletes the records.
    Delete,
    /// Deletes the drafts, and their marks in the conversation rows.
    DeleteDrafts,
    /// Deletes the scheduled messages and their timers.
    DeleteScheduled,
    /// Deletes the push targets, and releases their tokens.
    DeletePushTargets,
    /// Deletes the notifications and their jobs.
    DeleteNotifications,
    /// Clears the profile, and marks the account as deleted.
    ClearProfile,
}

crate::kinds! {
    UserKeys<'_>, erase: UserErasure;

    /// The open page and the expiry of the inbox.
    INBOX_HEAD = 16: inbox_head() -> Key<InboxHead>, cached: true, erase: Keep;
    /// The [pages](crate::inbox::pages) of the inbox, by their number.
    INBOX = 17: inbox() -> Table<u64, Bytes>, erase: Keep;
    /// The rows of the conversation list.
    CONVERSATION_ROW = 18: rows() -> Table<ConversationId, ConversationRow>,
        cached: true, erase: Keep;
    /// The position of each device in the inbox.
    CURSOR = 19: cursors() -> Table<DeviceId, CursorRecord>, cached: true, erase: Delete;
    /// The messages that were deleted or hidden after they had been counted as unread, by block.
    DISCOUNTED = 20: discounted(conversation: &ConversationId) -> Table<u64, SeqBlock>,
        cached: true, erase: Keep;
    /// The unread messages that mention the user, by block.
    MENTIONED = 21: mentioned(conversation: &ConversationId) -> Table<u64, SeqBlock>,
        cached: true, erase: Keep;
    /// The drafts.
    DRAFT = 22: drafts() -> Table<ConversationId, DraftRecord>, erase: DeleteDrafts;
    /// The conversations with messages that are in the timeline only.
    LARGE = 23: large() -> Table<ConversationId, ()>, erase: Keep;
    /// The number of groups of all kinds and sizes that the user is in.
    GROUP_COUNT = 113: group_count() -> Key<GroupCount>, erase: Keep;
    /// The channels that the user is in.
    CHANNEL = 100: channels() -> Table<ConversationId, ()>, erase: Keep;
    /// The authors whom the user follows, has asked, or has followed.
    FOLLOW = 95: follows() -> Table<UserId, FollowRecord>, cached: true, erase: Delete;
    /// The numbers of these authors.
    FOLLOW_COUNTS = 96: follow_counts() -> Key<FollowCounts>, erase: Delete;
    /// The followed authors, by their newest delivered post.
    NEWEST_POST = 97: newest_posts() -> Table<(MessageId, UserId), ()>, erase: Delete;
    /// The followed authors who are popular.
    POPULAR = 98: popular() -> Table<UserId, ()>, erase: Delete;
    /// The large groups whose name index has the user.
    INDEXED_GROUP = 110: indexed_groups() -> Table<ConversationId, ()>, erase: Keep;
    /// The number of these groups. A scan for each new member would slow down the deliveries.
    INDEXED_GROUP_COUNT = 111: indexed_group_count() -> Key<GroupCount>, erase: Keep;
    /// The contact list.
    CONTACT = 24: contacts() -> Table<UserId, ContactRecord>, erase: Delete;
    /// The devices.
    DEVICE = 25: devices() -> Table<DeviceId, DeviceRecord>, erase: Delete;
    /// The marker that exists while the inbox has unsent webhook events.
    WEBHOOK_INBOX = 27: webhook() -> Key<WebhookRecord>, cached: true, erase: Keep;
    /// The profile and the account.
    USER = 28: user() -> Key<UserRecord>, cached: true, erase: ClearProfile;
    /// The user's position in the ledger. Without it, a restore would repeat an old erasure.
    LEDGER_POSITION = 144: ledger_position() -> Key<LedgerPosition>, erase: Keep;
    /// The scheduled messages.
    SCHEDULED = 31: scheduled() -> Table<ClientMessageId, ScheduledRecord>, erase: DeleteScheduled;
    /// The messages that were unread when their inbox entries expired, by block.
    EXPIRED_UNREAD = 36: expired_unread(conversation: &ConversationId) -> Table<u64, SeqBlock>,
        erase: Keep;
    /// The settings.
    USER_SETTINGS = 42: settings() -> Key<UserSettings>, cached: true, erase: Delete;
    /// The daily budgets, by their kind.
    BUDGET = 46: budgets() -> Table<u8, BudgetRecord>, erase: Delete;
    /// The other users on whom the user has spent budget.
    CONTACTED = 47: contacted() -> Table<UserId, ContactedRecord>, erase: Delete;
    /// How often the user has mentioned others today.
    RECENT_MENTIONS = 133: recent_mentions() -> Key<RecentMentions>, erase: Delete;
    /// Whether other users block the user.
    BLOCKER = 48: blockers() -> Table<UserId, BlockerRecord>, erase: Delete;
    /// The users whom the user blocks.
    BLOCKED = 49: blocked() -> Key<BlockedUsers>, cached: true, erase: Delete;
    /// The devices that have a push target.
    PUSH_DEVICES = 51: push_devices() -> Key<PushDevices>, cached: true, erase: DeletePushTargets;
    /// The push targets.
    PUSH_TARGET = 52: push_targets() -> Table<DeviceId, PushTargetRecord>,
        cached: true, erase: DeletePushTargets;
    /// The notifications that are pending, or that a device may show.
    NOTIFICATION = 53: notifications() -> Table<Subject, NotificationRecord>,
        cached: true, erase: DeleteNotifications;
}

/// The kinds of message blocks that belong to a user and a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockKind {
    /// The messages of [`DISCOUNTED`].
    Discounted,
    /// The messages of [`MENTIONED`].
    Mentioned,
    /// The messages of [`EXPIRED_UNREAD`].
    ExpiredUnread,
}

impl BlockKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Discounted, Self::Mentioned, Self::ExpiredUnread];
}

impl<'a> UserKeys<'a> {
    /// The keys of `user`.
    #[inline]
    pub fn new(user: &'a UserId) -> Self {
        Keys::of(user.slot(), user.as_bytes())
    }

    /// The message blocks of a kind.
    pub fn blocks(&self, kind: BlockKind, conversation: &ConversationId) -> Table<u64, SeqBlock> {
        match kind {
            BlockKind::Discounted => self.discounted(conversation),
            BlockKind::Mentioned => self.mentioned(conversation),
            BlockKind::ExpiredUnread => self.expired_unread(conversation),
        }
    }

    /// The key of [`Timer::ExpireInbox`].
    pub fn expiring(&self, at: TimestampMs, before: InboxSeq) -> Key<()> {
        self.timer(at, Timer::EXPIRE_INBOX, &before)
    }

    /// The key of [`Timer::Send`].
    pub fn sending(&self, at: TimestampMs, id: &ClientMessageId) -> Key<()> {
        self.timer(at, Timer::SEND, id)
    }
}

impl Part for Subject {
    fn write(&self, key: &mut RawKey) {
        match self {
            Subject::Conversation(id) => (Subject::CONVERSATION, id).write(key),
            Subject::Custom(id) => (Subject::CUSTOM, id).write(key),
        }
    }
}

impl ParsePart for Subject {
    fn parse(bytes: &[u8]) -> Option<Subject> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Subject::CONVERSATION => ParsePart::parse(rest).map(Subject::Conversation),
            Subject::CUSTOM => ParsePart::parse(rest).map(Subject::Custom),
            _ => None,
        }
    }
}
