//! The commands about the [ledger](crate::ledger).

use carillon_codec::{Decode, Encode};

use crate::ledger::LedgerEntry;

/// Makes the change of an entry in a restored cluster, unless the user's position is at or after it.
/// An erasure leaves the user's messages: erase them first.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ApplyLedgerEntry {
    /// The entry.
    pub entry: Box<LedgerEntry>,
}

/// Ends the job of an entry that was uploaded.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishLedgerEntry {
    /// The entry.
    pub entry: Box<LedgerEntry>,
}
