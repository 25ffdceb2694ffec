//! The entries of the ledger: the changes of accounts that a restore must not undo (decision 0144).
//!
//! The ledger is in an object store, outside of any backup. If a user is banned after a backup, a
//! restore of that backup applies the entry again, so the ban holds.
//!
//! The command that makes such a change also stores its entry, as a job. The shard's
//! leader uploads the entry later, so an outage of the store delays no ban.
//!
//! Invariants: the times of a user's entries grow, also if a clock goes back; the state has the time
//! of each user's last entry, so it tells which entries it lacks.

use std::fmt;

use carillon_codec::{Decode, Encode};

use crate::ids::{Slot, TimestampMs, UserId};

/// A change of an account. It has ids and times, and no text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub struct LedgerEntry {
    /// The user.
    pub user: UserId,
    /// When the change was made. It is later than in the user's previous entry.
    pub at: TimestampMs,
    /// The change.
    pub change: LedgerChange,
}

/// What has happened to an account.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum LedgerChange {
    /// A ban was lifted, or a deletion was undone.
    #[codec(tag = 1)]
    Reactivate,
    /// The user was banned. The reason is a text, so the ledger lacks it.
    #[codec(tag = 2)]
    Ban {
        /// When the ban ends; none: when the application backend lifts it.
        until: Option<TimestampMs>,
    },
    /// The account was deleted.
    #[codec(tag = 3)]
    Delete,
    /// All devices were signed out.
    #[codec(tag = 4)]
    SignOut,
    /// The user was erased.
    #[codec(tag = 5)]
    Erase,
    /// Tokens were revoked.
    #[codec(tag = 6)]
    RevokeTokens {
        /// The tokens that were issued before this time are revoked.
        issued_before: TimestampMs,
    },
}

impl LedgerEntry {
    /// The slot of the user.
    pub fn slot(&self) -> Slot {
        self.user.slot()
    }
}

impl fmt::Display for LedgerEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = &self.user;
        match &self.change {
            LedgerChange::Reactivate => write!(f, "reactivation of user {user}"),
            LedgerChange::Ban { .. } => write!(f, "ban of user {user}"),
            LedgerChange::Delete => write!(f, "deletion of user {user}"),
            LedgerChange::SignOut => write!(f, "sign-out of user {user}"),
            LedgerChange::Erase => write!(f, "erasure of user {user}"),
            LedgerChange::RevokeTokens { .. } => {
                write!(f, "revocation of the tokens of user {user}")
            }
        }
    }
}
