//! The records of the progress of erasures.

use carillon_codec::{Decode, Encode};

use crate::ids::{MessageId, Slot, TimestampMs};

/// The slot of all records here.
pub const ERASURE_SLOT: Slot = Slot(0);

/// The last erasure of users. A new backup does not build on one from before it, which may still have
/// the erased data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ErasureRecord {
    /// When the erasure ended.
    pub at: TimestampMs,
}

impl ErasureRecord {
    /// The slot of the record.
    pub fn slot(&self) -> Slot {
        ERASURE_SLOT
    }
}

/// How far the latest erasure of a user is. It stays, like the record of the deleted account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ErasureProgress {
    /// When it was requested.
    pub requested_at: TimestampMs,
    /// Its number among the hidden erasures, once no answer has the data. The number has that time.
    pub hidden: Option<MessageId>,
    /// When the data had left all files.
    pub finished_at: Option<TimestampMs>,
}

/// The latest request to all nodes to rewrite their files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct FileRewrite {
    /// The number of the last erasure that it covers.
    pub through: MessageId,
}
