//! Replies to commands. They have a binary form, because the caller may be on another node.
//!
//! `apply` returns a [`Reply`] for each command. Each type of command has one type of result, which
//! the conversions at the end of this file wrap and unwrap. The tags are sent between nodes and
//! stored in [`StepRecord`], so they never change.
//!
//! An *entry* is a position in a conversation's timeline. A *push target* is a device with a push
//! token, and the token's *claim* lists the targets that own it. A *standby* is a read-only copy of
//! a *source* cluster, and a *demoted* cluster has stopped its writes so that its standby can take
//! over.

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};

use crate::contacts::ContactStatus;
use crate::error::CommandError;
use crate::groups::settings::{GroupRules, Profile};
use crate::ids::{ConversationId, ConversationName, MessageId, Seq, TimestampMs, UserId};
use crate::inbox::conversation_state::ConversationState;
use crate::moderation::reports::Resolution;
use crate::notifications::push::TokenOwner;
use crate::records::{
    BlockedUsers, ContactRecord, ConversationHead, ConversationInfo, ConversationKind,
    ScheduledRecord, ShardClock, Stored, SupportRecord, UserRecord,
};
use crate::timeline::annotations::Revision;
use crate::users::settings::UserSettings;

/// A summary of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ConversationSummary {
    /// Its id.
    pub conversation: ConversationId,
    /// The kind of conversation.
    pub kind: ConversationKind,
    /// The display name; empty for direct conversations.
    pub name: ConversationName,
    /// The user who created it; none for direct conversations.
    pub creator: Option<UserId>,
    /// When it was created.
    pub created_at: TimestampMs,
    /// The last entry.
    pub last_seq: Seq,
    /// The number of members.
    pub member_count: u32,
    /// The rules of a group.
    pub rules: GroupRules,
    /// The profile of a group.
    pub profile: Profile,
    /// The group is large: its messages are in no inbox.
    pub is_large: bool,
    /// Entries through this one were trimmed.
    pub trimmed_through: Seq,
    /// The number of pending join requests.
    pub join_requests: u32,
}

impl ConversationSummary {
    pub(crate) fn new(
        conversation: &ConversationId,
        info: ConversationInfo,
        head: &ConversationHead,
    ) -> Self {
        ConversationSummary {
            conversation: conversation.clone(),
            kind: info.kind,
            name: info.name,
            creator: info.creator,
            created_at: info.created_at,
            last_seq: head.last_seq,
            member_count: head.member_count,
            rules: head.rules,
            profile: info.profile,
            is_large: head.is_large,
            trimmed_through: head.trimmed_through,
            join_requests: head.join_requests,
        }
    }

    /// The summary for a user who is not a member: only what never changes.
    pub(crate) fn for_outsider(conversation: &ConversationId, info: ConversationInfo) -> Self {
        let info = ConversationInfo {
            creator: info.creator,
            ..ConversationInfo::new(info.kind, info.created_at)
        };
        ConversationSummary::new(conversation, info, &ConversationHead::default())
    }
}

/// The message is stored.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessageSent {
    /// Its position in the timeline.
    pub seq: Seq,
    /// Its global id.
    pub message_id: MessageId,
    /// When it was accepted.
    pub at: TimestampMs,
    /// True when an earlier attempt stored it.
    pub duplicate: bool,
}

/// The group exists.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct GroupCreated {
    /// The group.
    pub summary: ConversationSummary,
    /// True when an earlier attempt created it.
    pub existed: bool,
    /// The users of the command who have a pending invitation, in byte order.
    pub invited: Vec<UserId>,
}

/// The group has the requested members and settings.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct GroupChanged {
    /// The users whose membership has changed or whose invitation has ended, in byte order.
    pub changed: Vec<UserId>,
    /// The users to add who have a pending invitation instead, in byte order.
    pub invited: Vec<UserId>,
    /// The group.
    pub summary: ConversationSummary,
}

/// The message has the requested content and annotations.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessageChanged {
    /// The last change of the message.
    pub revision: Revision,
    /// False if nothing had to change.
    pub is_changed: bool,
}

/// The user's own read position has moved.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReadMarked {
    /// The user's state of the conversation.
    pub state: Box<ConversationState>,
    /// The user's settings allow no receipt.
    pub hides_receipts: bool,
    /// The users who get no receipt in any case.
    pub blocked: BlockedUsers,
}

/// The messages are hidden from the user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessagesHidden {
    /// The last hidden message.
    pub through: Seq,
}

/// The relation between two users after a change.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RelationChanged {
    /// The relation as the caller sees it.
    pub status: ContactStatus,
    /// The system message about the change; none if the other user is not told.
    pub system_message_seq: Option<Seq>,
}

/// The push target is stored.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PushTargetSet {
    /// As in [`crate::records::PushTargetRecord`].
    pub registration: MessageId,
    /// The target owned the token before, so the registration needs no further step.
    pub is_confirmed: bool,
}

/// The claim of a token after [`ClaimPushToken`](crate::command::ClaimPushToken).
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TokenClaimed {
    /// False if the claim is full. Revoke and release its owners, and claim again.
    pub is_claimed: bool,
    /// The earlier owners, whose targets must be revoked.
    pub earlier: Vec<TokenOwner>,
}

/// Which items of a command the shard has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ItemsAccepted {
    /// One value for each item, in their order.
    pub accepted: Vec<bool>,
}

/// How far a [`RunRoleStep`](crate::command::RunRoleStep) has come.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RoleProgress {
    /// The step is complete.
    #[codec(tag = 1)]
    Done {
        /// The shard's clock, which is after all message ids in its state.
        clock: ShardClock,
    },
    /// One command does a limited amount of work. Send the step again.
    #[codec(tag = 2)]
    Partial {
        /// The key at which a deletion continues.
        from: Bytes,
    },
    /// The shard has other slots, a later epoch, or a role that excludes the step. Or the next entry
    /// to replay has a newer cluster version than the shard.
    #[codec(tag = 3)]
    Outdated,
    /// The keys or log entries of the source do not fit the state. Only a base backup helps.
    #[codec(tag = 4)]
    Diverged,
}

/// The reply to one command. [`TypedCommand::Reply`](crate::command::TypedCommand::Reply) is the
/// type of the reply to an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Reply {
    /// See [`MessageSent`].
    #[codec(tag = 1)]
    Sent(MessageSent),
    /// See [`GroupCreated`].
    #[codec(tag = 2)]
    GroupCreated(GroupCreated),
    /// See [`GroupChanged`].
    #[codec(tag = 3)]
    GroupChanged(GroupChanged),
    /// The user's conversation state after the change.
    #[codec(tag = 4)]
    ConversationState(Box<ConversationState>),
    /// See [`RelationChanged`].
    #[codec(tag = 5)]
    RelationChanged(RelationChanged),
    /// The contact record after the change, or a newer one.
    #[codec(tag = 6)]
    Contact(Box<ContactRecord>),
    /// The user record after the change.
    #[codec(tag = 7)]
    User(Box<UserRecord>),
    /// The support conversation after the change.
    #[codec(tag = 8)]
    Support(Box<SupportRecord>),
    /// The scheduled message after the change; none once it was sent or cancelled.
    #[codec(tag = 9)]
    Scheduled(Option<Box<ScheduledRecord>>),
    /// The join request is pending.
    #[codec(tag = 10)]
    JoinRequested,
    /// See [`MessagesHidden`].
    #[codec(tag = 11)]
    MessagesHidden(MessagesHidden),
    /// See [`MessageChanged`].
    #[codec(tag = 12)]
    MessageChanged(MessageChanged),
    /// The command was applied and has no result.
    #[codec(tag = 13)]
    Done,
    /// The command was rejected and changed nothing.
    #[codec(tag = 14)]
    Rejected(CommandError),
    /// The meta group's reply to one of its own commands, an encoded `MetaReply` of
    /// `carillon-control`.
    #[codec(tag = 15)]
    Meta(Bytes),
    /// Nothing changed: since a split, another shard owns the data. The leader retries there, so
    /// clients never get this reply.
    #[codec(tag = 16)]
    Moved,
    /// Nothing changed: the shard is prepared for a merge. The leader retries after the merge is
    /// committed or rolled back, so clients never get this reply.
    #[codec(tag = 17)]
    MergePending,
    /// See [`ReadMarked`].
    #[codec(tag = 18)]
    ReadMarked(ReadMarked),
    /// The user's settings after the change.
    #[codec(tag = 19)]
    UserSettings(UserSettings),
    /// Nothing changed: the shard is part of a standby, or demoted. This is no rejection, because
    /// the command can succeed later or in the other cluster.
    #[codec(tag = 20)]
    ReadOnly,
    /// See [`RoleProgress`].
    #[codec(tag = 21)]
    RoleProgress(RoleProgress),
    /// The first decision on the report.
    #[codec(tag = 67)]
    Resolution(Box<Resolution>),
    /// See [`PushTargetSet`].
    #[codec(tag = 22)]
    PushTargetSet(PushTargetSet),
    /// See [`TokenClaimed`].
    #[codec(tag = 23)]
    TokenClaimed(TokenClaimed),
    /// See [`ItemsAccepted`].
    #[codec(tag = 24)]
    ItemsAccepted(ItemsAccepted),
    /// Nothing changed: the shard has applied this [numbered](crate::retries::numbering) command before, or
    /// cannot exclude that. The leader answers with the first reply instead, if it has that.
    #[codec(tag = 25)]
    Skipped,
}

impl Record for Reply {
    const NAME: &'static str = "reply";
}

/// A [step](crate::retries::idempotency) that its slot has answered.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StepRecord {
    /// The reply to its later attempts. It has no text of a user, so an erasure need not find it.
    pub reply: Reply,
}

impl Record for StepRecord {
    const NAME: &'static str = "step";
}

impl Stored for StepRecord {
    // A reply may have strings, such as ids, which keep slices of the stored bytes.
    const IS_PLAIN: bool = false;
}

/// Converts the reply to each kind of command into a [`Reply`] and back. The error is the reply to
/// another kind of command.
macro_rules! conversions {
    ($($variant:ident($reply:ty),)+) => {$(
        impl From<$reply> for Reply {
            #[inline]
            fn from(reply: $reply) -> Reply {
                Reply::$variant(reply)
            }
        }

        impl TryFrom<Reply> for $reply {
            type Error = Reply;

            #[inline]
            fn try_from(reply: Reply) -> Result<$reply, Reply> {
                match reply {
                    Reply::$variant(reply) => Ok(reply),
                    other => Err(other),
                }
            }
        }
    )+};
}

conversions! {
    Sent(MessageSent),
    GroupCreated(GroupCreated),
    GroupChanged(GroupChanged),
    ConversationState(Box<ConversationState>),
    RelationChanged(RelationChanged),
    Contact(Box<ContactRecord>),
    User(Box<UserRecord>),
    Support(Box<SupportRecord>),
    Scheduled(Option<Box<ScheduledRecord>>),
    MessagesHidden(MessagesHidden),
    MessageChanged(MessageChanged),
    ReadMarked(ReadMarked),
    UserSettings(UserSettings),
    RoleProgress(RoleProgress),
    Resolution(Box<Resolution>),
    PushTargetSet(PushTargetSet),
    TokenClaimed(TokenClaimed),
    ItemsAccepted(ItemsAccepted),
}

impl From<()> for Reply {
    #[inline]
    fn from((): ()) -> Reply {
        Reply::Done
    }
}

impl TryFrom<Reply> for () {
    type Error = Reply;

    #[inline]
    fn try_from(reply: Reply) -> Result<(), Reply> {
        match reply {
            Reply::Done => Ok(()),
            other => Err(other),
        }
    }
}

/// The reply to a user who joins a group: none while the request is pending.
impl From<Option<GroupChanged>> for Reply {
    fn from(joined: Option<GroupChanged>) -> Reply {
        joined.map_or(Reply::JoinRequested, Reply::GroupChanged)
    }
}

impl TryFrom<Reply> for Option<GroupChanged> {
    type Error = Reply;

    fn try_from(reply: Reply) -> Result<Option<GroupChanged>, Reply> {
        match reply {
            Reply::GroupChanged(joined) => Ok(Some(joined)),
            Reply::JoinRequested => Ok(None),
            other => Err(other),
        }
    }
}
