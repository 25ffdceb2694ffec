//! Whether a shard accepts writes, and what a shard of a standby knows about its source.
//!
//! A *standby* is a cluster that replays the log of another cluster, its *source*.

use carillon_codec::{Decode, Encode};

use crate::merge::MergeState;
use crate::records::{RoleEpoch, ShardClock, SourcePosition};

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
    /// The epoch of the last step that set the role. The shard ignores steps with an older one.
    pub epoch: RoleEpoch,
    /// The role.
    pub role: ShardRole,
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
