//! What the meta group and the shards of a standby both store about its progress.

use carillon_codec::{Decode, Encode};

use crate::ids::{ShardId, SlotRange};

/// Orders the steps of standbys, promotions and demotions. The meta group assigns it. A shard
/// ignores a command with an older epoch than the last one, so a late command does no harm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct RoleEpoch(pub u64);

/// The position of a shard of the source in its own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SourcePosition {
    /// The shard's id in the source.
    pub shard: ShardId,
    /// Its slots.
    pub slots: SlotRange,
    /// The index of its last applied entry.
    pub index: u64,
}
