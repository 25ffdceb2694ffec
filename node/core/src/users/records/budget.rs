//! The records of a user's budgets.
//!
//! A budget limits what a user does in a period of one day, such as writing to strangers or
//! uploading. A stranger costs budget only once, which a [`ContactedRecord`] ensures.

use std::collections::BTreeMap;

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, TimestampMs};
use crate::users::budget::Expense;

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

/// The part of a user's budget that is spent.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BudgetRecord {
    /// When the period began.
    pub since: TimestampMs,
    /// The number of strangers, bytes or reports since then, or of present and reserved groups.
    pub spent: u64,
    /// The last expense. None for contacts: each has a [`ContactedRecord`], which an erasure finds.
    pub last: Option<Expense>,
}

/// How often a user has mentioned others in posts and channels, without their contacts.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecentMentions {
    /// When the period began.
    pub since: TimestampMs,
    /// The numbers since then, by the hash of the other user's id, which an erasure need not find.
    pub counts: BTreeMap<u64, u32>,
}
