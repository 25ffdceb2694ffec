//! The records of invitations and departures.

use carillon_codec::{Decode, Encode};

use crate::ids::{Seq, TimestampMs, UserId};

/// A pending invitation to a group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct InvitationRecord {
    /// The member who invited the user last, as the members see it.
    pub inviter: UserId,
    /// When that was.
    pub at: TimestampMs,
    /// The invitation that the user gets and can accept; none if the user blocks all inviters.
    pub offer: Option<Offer>,
    /// Several members have invited the user, so no inviter can withdraw the invitation alone.
    pub is_shared: bool,
}

impl InvitationRecord {
    /// Whether the members or the invited user see `user` as the inviter.
    pub(crate) fn names(&self, user: &UserId) -> bool {
        self.inviter == *user
            || self
                .offer
                .as_ref()
                .is_some_and(|offer| offer.inviter == *user)
    }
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
    /// A moderator removed the user, so the invite code does not let them in.
    pub was_removed: bool,
    /// The members who have invited the user recently, oldest first.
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
}
