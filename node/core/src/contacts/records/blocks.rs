//! The records of blocks.
//!
//! A block is decided in the shard of the two users' direct conversation. These are its copies in
//! the shards of the users: [`BlockerRecord`] for the blocked user, and [`BlockedUsers`] for the
//! blocker.

use carillon_codec::{Decode, Encode};

use crate::ids::{MessageId, UserId};

/// The maximum number of users that [`BlockedUsers`] names.
const NAMED_BLOCKED_MAX: usize = 100;

/// Whether another user blocks the owner of the record. The owner never sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BlockerRecord {
    /// The version of the relation between the two users.
    pub version: MessageId,
    /// False once the block was removed.
    /// The record stays for its version, so that a late copy of the block cannot return.
    pub is_blocking: bool,
}

/// The users whom a user blocks, in one record, so that a receipt needs no scan of the contacts.
/// Each read mark reads it, so it names only the first users and counts the rest.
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
        if self.named.len() < NAMED_BLOCKED_MAX {
            self.named.push(user.clone())
        } else {
            self.unnamed += 1
        }
    }

    /// Removes a user who was blocked.
    pub(crate) fn remove(&mut self, user: &UserId) {
        match self.named.iter().position(|named| named == user) {
            Some(index) => drop(self.named.remove(index)),
            // The caller knows that the user was blocked, so they are among the unnamed.
            None => self.unnamed = self.unnamed.saturating_sub(1),
        }
    }
}
