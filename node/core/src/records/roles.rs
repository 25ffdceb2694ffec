//! Whether a shard accepts writes, and what a shard of a standby knows about its source.
//!
//! A *standby* is a cluster that replays the log of another cluster, its *source*.

use carillon_codec::{Decode, Encode};

use super::ShardClock;
use crate::ids::{ShardId, SlotRange};
use crate::merge::MergeState;

/// Orders the steps of standbys, promotions and demotions. The meta group assigns it. A shard
/// ignores a command with an older epoch than the last one, so a late command does no harm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct RoleEpoch(pub u64);

/// The role of a shard. Only a primary shard accepts writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum ShardRole {
    /// The shard accepts writes.
    #[default]
    Primary = 1,
    /// The shard was primary, and has stopped for a switchover.
    Demoted = 2,
    /// The shard replays the log entries of the source.
    Standby = 3,
    /// The state of a standby's shard is being replaced with a base backup of the source.
    Loading = 4,
}

/// The role of a shard, stored in its first slot. A shard without the record has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct RoleRecord {
    /// The epoch of the last step.
    pub epoch: RoleEpoch,
    /// The role.
    pub role: ShardRole,
}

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

/// A shard of the source, as far as the standby has replayed it. Stored in its first slot. One shard
/// of the standby has all its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SourceShard {
    /// Its position.
    pub position: SourcePosition,
    /// Its clock.
    pub clock: ShardClock,
    /// Its merge state.
    pub merges: MergeState,
}
