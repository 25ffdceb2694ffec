//! The records of invitations, departures, budgets of new contacts and blocks.

use carillon_codec::{Decode, Encode};

use crate::ids::{MessageId, Seq, TimestampMs, UserId};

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
}

/// An invitation as the invited user sees it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Offer {
    /// The system message about it.
    pub seq: Seq,
    /// The last inviter whom the user does not block.
    pub inviter: UserId,
}

/// Why a user is no longer in a group. It stays until the user is a member again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct DepartureRecord {
    /// The user left or declined an invitation, so members can only invite them.
    pub has_left: bool,
    /// A moderator removed the user, so the invite code does not let them in.
    pub was_removed: bool,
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
