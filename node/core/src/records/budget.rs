//! The records of a user's budgets of new contacts and of uploads.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, TimestampMs};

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

/// The part of a user's budget of uploads that is spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UploadBudgetRecord {
    /// When the period began.
    pub since: TimestampMs,
    /// The size of the uploads since then, in bytes.
    pub spent_bytes: u64,
    /// The id of the last of these uploads.
    pub last_upload: u128,
}
