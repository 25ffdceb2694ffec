//! The records of the audit log.
//!
//! Each node counts its audited calls in memory, and stores the whole record again when the counts
//! change. A call that has begun but has no result is still running, or its node has failed.

use carillon_codec::{Decode, Encode};

use crate::ids::{Slot, TimestampMs};
use crate::moderation::audit::{AuditName, AuditedCall};

/// The equal calls that one node got within a window. Its key has the time of the first one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AuditRecord {
    /// What the calls have in common.
    pub call: AuditedCall,
    /// When the last call began.
    pub last_at: TimestampMs,
    /// The number of calls that have begun.
    pub calls: u64,
    /// The results of the calls that have ended, each with its number of calls.
    pub results: Vec<(AuditName, u64)>,
}

impl AuditRecord {
    /// The slot of the record's target.
    pub fn slot(&self) -> Slot {
        self.call.target.slot()
    }

    /// A number that grows whenever a call begins or ends. The shard keeps the larger one, so a
    /// late command cannot replace a newer record.
    pub fn version(&self) -> u64 {
        let ended = self.results.iter().map(|(_, calls)| *calls);
        ended.fold(self.calls, u64::saturating_add)
    }
}
