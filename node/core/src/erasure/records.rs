//! The record that tells backups of an erasure.

use carillon_codec::{Decode, Encode};

use crate::ids::{Slot, TimestampMs};

/// The slot of the cluster's only [`ErasureRecord`].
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
