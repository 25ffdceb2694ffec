//! The record that tells which entries of the ledger a state has.
//!
//! The ledger lists changes of accounts, such as bans, in an object store. After a restore, the cluster
//! applies the entries that are later than the user's position.

use carillon_codec::{Decode, Encode};

use crate::ids::TimestampMs;

/// A user's position in the [ledger](crate::ledger). Users without entries have no record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct LedgerPosition {
    /// The time of the user's last entry.
    pub at: TimestampMs,
}
