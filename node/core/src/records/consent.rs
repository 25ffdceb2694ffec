//! The records of invitations, departures, budgets of new contacts and blocks.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, MessageId, Seq, TimestampMs, UserId};

/// The maximum number of users that [`BlockedUsers`] names.
const NAMED_BLOCKED_MAX: usize = 100;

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

/// A user's record of another user on whom they have spent budget, or whom they have invited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ContactedRecord {
    /// The groups to which the user has invited the other one recently, oldest first.
    pub groups: Vec<RecentGroup>,
}

/// A group to which a user has invited another one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecentGroup {
    /// The group.
    pub group: ConversationId,
    /// When the invitation was counted.
    pub at: TimestampMs,
}

/// The part of a user's budget of new contacts that is spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BudgetRecord {
    /// When the period began.
    pub since: TimestampMs,
    /// The number of strangers whom the user has contacted since.
    pub spent: u32,
}

/// Whether another user blocks the owner of the record. The owner never sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BlockerRecord {
    /// The version of the relation between the two users.
    pub version: MessageId,
    /// False once the block was removed.
    pub is_blocking: bool,
}

/// The users whom a user blocks, in one record, so that a receipt needs no scan of the contacts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct BlockedUsers {
    /// Some of the users, or all.
    pub named: Vec<UserId>,
    /// The number of the others.
    pub unnamed: u32,
}

impl BlockedUsers {
    /// All blocked users; none if there are too many to name.
    pub fn all(&self) -> Option<&[UserId]> {
        (self.unnamed == 0).then_some(&self.named)
    }

    /// Adds a user who was not blocked.
    pub(crate) fn add(&mut self, user: &UserId) {
        match self.named.len() < NAMED_BLOCKED_MAX {
            true => self.named.push(user.clone()),
            false => self.unnamed += 1,
        }
    }

    /// Removes a user who was blocked.
    pub(crate) fn remove(&mut self, user: &UserId) {
        match self.named.iter().position(|named| named == user) {
            Some(index) => drop(self.named.remove(index)),
            None => self.unnamed = self.unnamed.saturating_sub(1),
        }
    }
}
