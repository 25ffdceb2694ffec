//! Why commands are rejected.
//!
//! A shard returns these when it applies a command. They travel between nodes in their binary form,
//! so a tag must keep its meaning. The order of the variants has none.
//!
//! Nodes of two releases exchange them, so the fields of a released variant never change. A new
//! variant needs a new tag, and only a newer cluster version may return it.
//!
//! A *budget* is a user's daily allowance of something. The *cold tier* is an object store with old
//! messages in *segments*. To *offload* moves messages there, and to *rehydrate* copies them back.

use carillon_codec::{Decode, Encode};
use thiserror::Error;

use crate::files::MediaId;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::retries::numbering::CommandId;
use crate::tiers::SegmentId;
use crate::users::{Account, BanReason, ProfileField};

/// Why a command was rejected. Clients get the text, and a reason for programs.
#[derive(Clone, Debug, PartialEq, Eq, Error, Decode, Encode)]
pub enum CommandError {
    /// The conversation does not exist, or is not in the user's list.
    #[error("the conversation does not exist; check its id")]
    #[codec(tag = 1)]
    ConversationNotFound,
    /// The caller is not a member of the conversation.
    #[error("the caller is not a member of the conversation; a member must add them first")]
    #[codec(tag = 2)]
    NotAMember,
    /// The conversation id is taken.
    #[error("a conversation with this id exists already; choose another id")]
    #[codec(tag = 3)]
    ConversationExists,
    /// The caller's role does not allow the action.
    #[error("the caller's role in the conversation does not allow this; ask its owner or an admin")]
    #[codec(tag = 4)]
    InsufficientRole,
    /// The group would be too large.
    #[error("the group would have {actual} members; at most {max} are allowed")]
    #[codec(tag = 5)]
    MembersLimit {
        /// The maximum number of members.
        max: u32,
        /// The number of members that the group would have.
        actual: u32,
    },
    /// The conversation is not a group: its members and settings are fixed.
    #[error("the members and settings of this conversation are fixed; create a group instead")]
    #[codec(tag = 6)]
    NotAGroup,
    /// The conversation is a room, or has turned its threads off.
    #[error("this conversation has no threads; quote the message with reply_to_seq instead")]
    #[codec(tag = 100)]
    NoThreads,
    /// The mentions of a message need the answers of other shards. Clients never get this error.
    #[error("the mentioned users were not asked for their consent; send the message again")]
    #[codec(tag = 157)]
    MentionsUnchecked,
    /// The position is beyond the last entry.
    #[error("the position is beyond the last entry, {end}; use a position up to it")]
    #[codec(tag = 7)]
    SeqBeyondEnd {
        /// The last entry that the user's shard has.
        end: Seq,
    },
    /// Earlier entries must be delivered to the user first: the user has left and joined too often
    /// since, or the message to hide has not arrived.
    #[error("earlier messages are not delivered to the user yet; try again in a moment")]
    #[codec(tag = 8)]
    NotDeliveredYet,
    /// The attributes of a group or a user would be too large.
    #[error("the attributes would have {actual} bytes; at most {max} are allowed")]
    #[codec(tag = 9)]
    AttributesLimit {
        /// The limit, in bytes.
        max: u32,
        /// The total length that the attributes would have, in bytes.
        actual: u32,
    },
    /// The caller is muted.
    #[error("the caller is muted in this conversation; try again when the mute ends")]
    #[codec(tag = 10)]
    Muted {
        /// When the mute ends.
        until: TimestampMs,
    },
    /// The group is in slow mode, and the caller's last message is too recent.
    #[error("the conversation is in slow mode; send the message again when the pause ends")]
    #[codec(tag = 73)]
    SlowMode {
        /// When the pause ends.
        until: TimestampMs,
    },
    /// An ordinary member tried to add a user who was removed.
    #[error("{user} was removed from the group; ask its owner or an admin to add them")]
    #[codec(tag = 74)]
    UserRemoved {
        /// The user.
        user: UserId,
    },
    /// The user whom the change affects is not a member of the group.
    #[error("the user is not a member of the group; add them first")]
    #[codec(tag = 11)]
    UserNotAMember,
    /// A group must have an owner.
    #[error("the group needs an owner; make another member the owner first")]
    #[codec(tag = 12)]
    OwnerRequired,
    /// The message does not exist, the caller may not see it, or it is a system message.
    #[error("there is no message at this position that the caller can use; check its seq")]
    #[codec(tag = 13)]
    MessageNotFound,
    /// Only the sender can edit a message.
    #[error("only the sender can edit a message; send a new one instead")]
    #[codec(tag = 14)]
    NotSender,
    /// Deleted messages cannot be changed.
    #[error("the message was deleted; send a new one")]
    #[codec(tag = 15)]
    MessageDeleted,
    /// The message is too old to change.
    #[error("the message is too old to change; an admin of the conversation can delete it")]
    #[codec(tag = 16)]
    ChangeWindowExpired,
    /// The message has too many different reactions.
    #[error("the message has {max} different reactions, the maximum; use one of them")]
    #[codec(tag = 17)]
    ReactionsLimit {
        /// The limit.
        max: u32,
    },
    /// Too many messages are pinned.
    #[error("{max} messages are pinned in the conversation, the maximum; unpin one first")]
    #[codec(tag = 18)]
    PinsLimit {
        /// The limit.
        max: u32,
    },
    /// The recipient has blocked the caller.
    #[error("the recipient has blocked the caller; only the recipient can undo that")]
    #[codec(tag = 19)]
    BlockedByRecipient,
    /// The caller has blocked the recipient.
    #[error("the caller has blocked the recipient; unblock them first")]
    #[codec(tag = 20)]
    RecipientBlocked,
    /// The recipient's setting does not allow a first message from the caller.
    #[error(
        "the recipient accepts no first message from the caller; send a contact request, or wait for a message"
    )]
    #[codec(tag = 21)]
    NotAContact,
    /// Notes can only be stored about contacts.
    #[error("the user is not in the caller's contacts; send a contact request first")]
    #[codec(tag = 22)]
    UserNotAContact,
    /// The caller is banned.
    #[error("the caller is banned{}", describe(.reason))]
    #[codec(tag = 23)]
    Banned {
        /// When the ban ends; none: when the application backend lifts it.
        until: Option<TimestampMs>,
        /// The reason that the user sees; may be empty.
        reason: BanReason,
    },
    /// The caller's account is deleted.
    #[error("the caller's account was deleted; the application backend can reactivate it")]
    #[codec(tag = 24)]
    UserDeleted,
    /// The change of a profile includes a locked field.
    #[error(
        "the field {field} of the profile is locked; only the application backend can change it"
    )]
    #[codec(tag = 79)]
    ProfileFieldLocked {
        /// The lock that applies.
        field: ProfileField,
    },
    /// A request was rejected, or the caller was removed, was muted, or has just joined and left.
    #[error("the conversation does not let the caller join for now; try again later")]
    #[codec(tag = 26)]
    JoinRequestRejected {
        /// When the caller may ask again.
        until: TimestampMs,
    },
    /// The user has more large groups or channels than one read takes. Only queries return this error.
    #[error("the user is in over {max} large groups or channels; remove the user from some")]
    #[codec(tag = 27)]
    LargeGroupsLimit {
        /// The limit.
        max: u32,
    },
    /// The gateway must charge the reporter for the copies, and send the command again.
    #[error("the report copies {size_bytes} bytes, for which its reporter has not paid")]
    #[codec(tag = 39)]
    CopiesUnpaid {
        /// The size of the contents.
        size_bytes: u32,
    },
    /// Messages can only be imported before members write.
    #[error("members have already written in the conversation; import before they do")]
    #[codec(tag = 28)]
    ConversationNotEmpty,
    /// Messages must be imported in order.
    #[error("the next position of the conversation is {next}; continue the import there")]
    #[codec(tag = 29)]
    ImportOutOfOrder {
        /// The next position.
        next: Seq,
    },
    /// Too many messages whose expiry starts on read are unread.
    #[error(
        "{max} messages that expire after reading are unread, the maximum; wait until some are read"
    )]
    #[codec(tag = 30)]
    AwaitingReadersLimit {
        /// The limit.
        max: u32,
    },
    /// The user has too many scheduled messages.
    #[error("{max} messages are scheduled, the maximum; cancel one first")]
    #[codec(tag = 31)]
    ScheduledLimit {
        /// The limit.
        max: u32,
    },
    /// There is no scheduled message with this id.
    #[error("no message with this id is scheduled; it was sent or cancelled")]
    #[codec(tag = 32)]
    NotScheduled,
    /// The scheduled message is already being sent.
    #[error("the message is already being sent; delete it in the conversation instead")]
    #[codec(tag = 33)]
    AlreadySending,
    /// The credential of a push target or a scheduled message is no longer valid.
    #[error("the token or key of this call has been revoked; repeat the call with a new one")]
    #[codec(tag = 90)]
    CredentialRevoked,
    /// Another agent handles the customer.
    #[error(
        "{agent} handles this customer; only they or an admin of the team can reassign the conversation"
    )]
    #[codec(tag = 34)]
    AssignedToAnotherAgent {
        /// The agent.
        agent: UserId,
    },
    /// The support conversation is not closed yet.
    #[error("the support conversation is still open; close it before you rate it")]
    #[codec(tag = 35)]
    SupportConversationOpen,
    /// The message is in the cold tier and must be rehydrated first. Nodes do that and retry.
    /// Clients get this error only when the cold tier is unavailable.
    #[error("the message is in the cold tier, which is unavailable; try again later")]
    #[codec(tag = 36)]
    Offloaded {
        /// The conversation.
        conversation: ConversationId,
        /// The last message of the range.
        last: Seq,
    },
    /// The message was edited too often.
    #[error("the message was edited {max} times, the maximum; delete it or send a new one")]
    #[codec(tag = 37)]
    EditsLimit {
        /// The limit.
        max: u32,
    },
    /// The conversation may no longer recognise the message.
    #[error(
        "the message was first sent too long ago to tell whether it is stored; look for it in the \
         conversation before you send it as a new one"
    )]
    #[codec(tag = 38)]
    RetryTooOld,
    /// The send needs a lookup outside of this shard. It would begin a direct conversation, or the
    /// thread of an offloaded root. The node reads the recipient's setting or the root, and sends the
    /// message again. So clients never get this error.
    #[error("the first message was sent without the recipient's setting; send it again")]
    #[codec(tag = 50)]
    NeedsLookup,
    /// A user would begin a conversation of a reserved kind.
    #[error("only the application backend begins conversations of this kind; use an existing one")]
    #[codec(tag = 94)]
    ReservedKind,
    /// The group would have too many pending invitations.
    #[error("the group would have more than {max} pending invitations; withdraw some first")]
    #[codec(tag = 51)]
    InvitationsLimit {
        /// The limit.
        max: u32,
    },
    /// The caller's budget of new contacts is too small.
    #[error(
        "the caller would contact more than {max} strangers in a day; name fewer, or try again later"
    )]
    #[codec(tag = 52)]
    NewContactsLimit {
        /// The limit.
        max: u32,
        /// When the budget is whole again.
        until: TimestampMs,
    },
    /// The user was invited too often within a week.
    #[error("{user} was invited too often this week; give them an invite link, or try again later")]
    #[codec(tag = 53)]
    InvitedTooOften {
        /// The user.
        user: UserId,
        /// The limit that applies.
        max: u32,
        /// When another invitation is possible.
        until: TimestampMs,
    },
    /// The caller's budget of uploads is too small.
    #[error(
        "the caller would upload more than {max} bytes in a day; send a smaller file, or try again later"
    )]
    #[codec(tag = 54)]
    UploadsLimit {
        /// The limit, in bytes.
        max: u64,
        /// When the budget is whole again.
        until: TimestampMs,
    },
    /// The caller's budget of stored bytes is spent.
    #[error("the caller would store more than {max} bytes in a day; send less, or try again later")]
    #[codec(tag = 93)]
    StorageLimit {
        /// The limit, in bytes.
        max: u64,
        /// When the budget is whole again.
        until: TimestampMs,
    },
    /// The caller would have a state in too many broadcasts.
    #[error("the caller has a state in {max} broadcasts, the maximum; use fewer tags")]
    #[codec(tag = 92)]
    BroadcastsLimit {
        /// The limit.
        max: u32,
    },
    /// There is no report with this id.
    #[error("the report does not exist, or was resolved over 30 days ago; check its id")]
    #[codec(tag = 67)]
    ReportNotFound,
    /// The caller's budget of reports is spent.
    #[error("the caller has made {max} reports in a day, the maximum; try again later")]
    #[codec(tag = 68)]
    ReportsLimit {
        /// The limit.
        max: u32,
        /// When the budget is whole again.
        until: TimestampMs,
    },
    /// A reported message does not exist or is not for the caller, or none is the reported user's.
    #[error(
        "the caller cannot report these messages; name messages that the caller has received, at \
         least one of them from the reported user"
    )]
    #[codec(tag = 69)]
    NotReportable,
    /// The file was never created, or is deleted.
    #[error("{file} does not exist, or was deleted; upload the file again")]
    #[codec(tag = 63)]
    FileNotFound {
        /// The file.
        file: MediaId,
    },
    /// The room would have too many bans.
    #[error("the room would have more than {max} banned users; lift some bans, or mute the user")]
    #[codec(tag = 60)]
    BansLimit {
        /// The limit.
        max: u32,
    },
    /// The caller has too many reactions to the message to add one that it does not have yet.
    #[error("the caller has {max} reactions to the message; delete one, or use one that it has")]
    #[codec(tag = 61)]
    OwnReactionsLimit {
        /// The limit.
        max: u32,
    },
    /// The cold tier has lost the messages. Only nodes return this error, never `apply`.
    #[error(
        "old messages cannot be read, because segment {segment} of the cold tier is missing or \
         damaged; a retry does not help until the operator repairs or abandons the segment"
    )]
    #[codec(tag = 62)]
    SegmentLost {
        /// The segment.
        segment: SegmentId,
    },
    /// The time of the call's idempotency key is too far from the cluster time.
    #[error(
        "the time of the idempotency key is too far from the cluster's time, {now}; an earlier \
         attempt may have taken effect, so read the state before you call with a new key"
    )]
    #[codec(tag = 101)]
    IdempotencyKeyExpired {
        /// The cluster time.
        now: TimestampMs,
    },
    /// Another attempt of the call has taken effect. The leader answers with the first reply
    /// instead, if it has that.
    #[error(
        "another attempt with this idempotency key has taken effect, and its response is no longer \
         known; read the state"
    )]
    #[codec(tag = 102)]
    AlreadyApplied {
        /// The command of that attempt, if this is the same step.
        first: Option<CommandId>,
    },
    /// A node has rejected another attempt of the call.
    #[error("another attempt with this idempotency key was rejected; call with a new key")]
    #[codec(tag = 103)]
    AlreadyRejected,
}

/// The suffix of the error text with the reason, if there is one.
fn describe(reason: &BanReason) -> String {
    match reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    }
}

impl Account {
    /// Whether the user can connect at a point in time.
    ///
    /// # Errors
    /// [`CommandError::Banned`] or [`CommandError::UserDeleted`].
    pub fn check(&self, now: TimestampMs) -> Result<(), CommandError> {
        match self {
            Account::Active => Ok(()),
            Account::Banned {
                until: Some(until), ..
            } if *until <= now => Ok(()),
            Account::Banned { until, reason } => Err(CommandError::Banned {
                until: *until,
                reason: reason.clone(),
            }),
            Account::Deleted { .. } => Err(CommandError::UserDeleted),
        }
    }
}
