//! Consent: who may write to a user first or add them to a group, invitations, and the budget of
//! new contacts.
//!
//! A user's choices and blocks are in the user's slot, and a conversation is in its own. So the
//! gateway asks the users' shards, and the command to the conversation carries their answers.
//!
//! These are pure values with their binary forms.
//!
//! A *slot* is the hash of an id, and decides which shard has its records. *Consent records* are
//! invitations, join requests, departures, follows, blocks, and the lists of contacted users. The
//! erasure of a user finds them by their [`RecordOwner`].

use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::Who;

use crate::ids::{ConversationId, Slot, TimestampMs, UserId};
use crate::text::Text;
use crate::users::credential::Credential;

/// The maximum number of pending invitations of a group.
pub const INVITATIONS_MAX: u32 = 1_000;
/// The maximum length of an invite code, in bytes.
pub const INVITE_CODE_BYTES_MAX: usize = 64;
/// The time for which a budget of a user lasts from its first use, in milliseconds: one day.
pub const BUDGET_PERIOD_MS: i64 = 24 * 60 * 60 * 1000;
/// The time for which a contact request or an invitation limits further ones to the same user, in
/// milliseconds: one week.
pub const REPEAT_PERIOD_MS: i64 = 7 * BUDGET_PERIOD_MS;

/// The time after its last inviter's call at which an invitation ends.
pub const INVITATION_TTL_MS: i64 = 30 * BUDGET_PERIOD_MS;
/// The maximum number of members who invite one user to one group within [`REPEAT_PERIOD_MS`].
pub const RECENT_INVITERS_MAX: u32 = 10;
/// The maximum number of groups to which one user invites another within [`REPEAT_PERIOD_MS`].
pub const RECENT_GROUPS_MAX: u32 = 5;
/// The maximum number of posts and comments with which one user reaches another, who is no contact,
/// within [`BUDGET_PERIOD_MS`]. Each may give that user a row.
pub const RECENT_MENTIONS_MAX: u32 = 10;
/// The maximum number of such users within that time. It bounds the record of their counts.
pub const RECENTLY_MENTIONED_MAX: usize = 1_000;

/// Whether a contact request or an invitation of the time `at` still limits further ones.
pub(crate) fn is_recent(at: TimestampMs, now: TimestampMs) -> bool {
    now < repeat_period_end(at)
}

/// When a contact request or an invitation of the time `at` stops limiting further ones.
pub(crate) fn repeat_period_end(at: TimestampMs) -> TimestampMs {
    TimestampMs(at.0.saturating_add(REPEAT_PERIOD_MS))
}

/// The secret with which users join a group by link; empty: none.
pub type InviteCode = Text<INVITE_CODE_BYTES_MAX>;

/// A user's answer to a member who wants to add them to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Admission {
    /// The member may add the user.
    Add = 1,
    /// The member may only invite the user.
    Invite = 2,
    /// The user blocks the member, who must not learn that. So the member sees an invitation, which
    /// the user never gets.
    Withhold = 3,
}

/// The answers of the users whom a member wants to add. Users in neither list may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Consent {
    /// The users who answer [`Admission::Invite`].
    pub invite: Vec<UserId>,
    /// The users who answer [`Admission::Withhold`].
    pub withhold: Vec<UserId>,
    /// The credential with which the member has called. The invitations end if it is revoked.
    pub credential: Credential,
}

impl Consent {
    /// The answer of a user.
    pub fn admission(&self, user: &UserId) -> Admission {
        if self.withhold.contains(user) {
            Admission::Withhold
        } else if self.invite.contains(user) {
            Admission::Invite
        } else {
            Admission::Add
        }
    }
}

/// What a system message does to the invitations of the users whom it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum InvitationChange {
    /// The users are invited.
    Begin = 1,
    /// The invitations were declined or withdrawn, or the group has ended.
    End = 2,
}

/// The owner of consent records that may name a user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RecordOwner {
    /// Another user, who has contacted the user or is blocked by them.
    #[codec(tag = 1)]
    User(UserId),
    /// A group, with the records of one user who is no member.
    #[codec(tag = 2)]
    Group {
        /// The group.
        group: ConversationId,
        /// The user who was invited, has left or has asked to join. In the posts of the erased user:
        /// the first of a batch of followers.
        outsider: UserId,
    },
}

impl RecordOwner {
    /// The slot of the records.
    pub fn slot(&self) -> Slot {
        match self {
            RecordOwner::User(user) => user.slot(),
            RecordOwner::Group { group, .. } => group.slot(),
        }
    }
}
