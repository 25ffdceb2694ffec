//! The records of invitations, invite codes and departures.
//!
//! They are stored with the group. A member must not learn that a user blocks them. So each
//! invitation is recorded for the members, but only its [`Offer`] reaches the user. A *credential*
//! identifies the token or key of a call; an invitation or a code ends with it.

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::InviteCode;
use crate::ids::{Seq, TimestampMs, UserId};
use crate::users::credential::Credential;

/// A pending invitation to a group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
#[codec(check = InvitationRecord::check)]
pub struct InvitationRecord {
    /// The members who have invited the user and still may, oldest first. There is at least one,
    /// and at most [`crate::contacts::consent::RECENT_INVITERS_MAX`].
    pub inviters: Vec<RecentInviter>,
    /// The invitation that the user gets and can accept; none if the user blocks all inviters.
    pub offer: Option<Offer>,
}

impl InvitationRecord {
    /// The member who invited the user last. The members see only this one.
    pub fn last(&self) -> &RecentInviter {
        self.inviters.last().expect("an invitation has an inviter")
    }

    /// Whether `user` is one of the inviters.
    pub(crate) fn names(&self, user: &UserId) -> bool {
        self.inviters.iter().any(|inviter| inviter.user == *user)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.inviters.is_empty() {
            Err("the invitation has no inviter")
        } else {
            Ok(())
        }
    }
}

/// The invite code of a group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct InviteCodeRecord {
    /// The code, which is not empty.
    pub code: InviteCode,
    /// The owner or admin who created it.
    pub creator: UserId,
    /// The credential that created it.
    pub credential: Credential,
}

/// An invitation as the invited user sees it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Offer {
    /// The system message about it.
    pub seq: Seq,
    /// The first inviter whom the user does not block.
    pub inviter: UserId,
}

/// A group's history with a user who is no member. It stays until the user is a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct DepartureRecord {
    /// The user left or declined an invitation, so members can only invite them.
    pub has_left: bool,
    /// A moderator removed the user, so neither the invite code nor an ordinary member lets them in.
    pub was_removed: bool,
    /// The user's mute, which continues when they return. Rooms keep it in the member's record.
    pub muted_until: Option<TimestampMs>,
    /// The members who have invited the user recently, oldest first. An invitation limits further
    /// ones for [`crate::contacts::consent::REPEAT_PERIOD_MS`].
    pub inviters: Vec<RecentInviter>,
}

/// A member who has invited a user. It outlasts the invitation, to prevent a repetition.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecentInviter {
    /// The member.
    pub user: UserId,
    /// When the member invited the user.
    pub at: TimestampMs,
    /// The user blocked the member then, and got nothing.
    pub was_withheld: bool,
    /// The credential with which the member invited the user.
    pub credential: Credential,
}
