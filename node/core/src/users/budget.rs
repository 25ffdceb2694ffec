//! The daily budgets of a user. Each kind of [`Expense`] has its own budget.
//!
//! Budgets limit spam and abuse. The user's shard counts them, so they apply across all nodes. A
//! budget stores its last expense, and the id in an expense tells a retry from a new one.

use carillon_codec::{Decode, Encode};

use crate::ids::{RequestId, UserId};
use crate::moderation::reports::ReportSubject;

/// The number in the keys of the budget that [`crate::command::ReserveMembership`] spends.
pub(crate) const MEMBERSHIPS_KIND: u8 = 0;

/// What a user spends a budget on. A repetition of the budget's last expense is free.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Expense {
    /// The users who get a first message, a contact request or an invitation, or are added. Each
    /// stranger among them counts once, ever.
    #[codec(tag = 1)]
    Contacts(Vec<UserId>),
    /// An uploaded file.
    #[codec(tag = 2)]
    Upload {
        /// The id of the file.
        id: u128,
        /// The size for which the file counts, in bytes.
        size_bytes: u64,
    },
    /// A report by the user. It includes the subject, because the user chooses the id.
    #[codec(tag = 3)]
    Report(RequestId, Box<ReportSubject>),
    /// A report by a filter about the user, with a random id. The user's own reports have another
    /// budget, so the user cannot notice it.
    #[codec(tag = 4)]
    FilterReport(u64),
    /// Bytes that a node lets the user store.
    #[codec(tag = 5)]
    Storage {
        /// A random id.
        id: u64,
        /// The number of bytes.
        size_bytes: u64,
    },
    /// A [`Self::FilterReport`] about the user's notes to themselves. These cost no other user anything,
    /// so they must not use up that budget. Needs cluster version 2.
    #[codec(tag = 6)]
    NotesReport(u64),
}

impl Expense {
    /// The number of its budget in the keys.
    pub(crate) fn kind(&self) -> u8 {
        match self {
            Expense::Contacts(_) => 1,
            Expense::Upload { .. } => 2,
            Expense::Report(..) => 3,
            Expense::FilterReport(_) => 4,
            Expense::Storage { .. } => 5,
            Expense::NotesReport(_) => 6,
        }
    }
}
