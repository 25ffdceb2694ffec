//! The command that changes the role of a shard, or loads data into a standby.
//!
//! A *standby* is a cluster that copies another one, its *source*: it loads a base backup, and then
//! replays the source's log. A promotion makes it accept writes, and a demotion stops those of a primary.

use bytes::Bytes;
use carillon_codec::{Decode, Encode};

use crate::ids::SlotRange;
use crate::records::{RoleEpoch, ShardClock, SourcePosition};

/// Runs a step in the shard that has all of `slots`. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RunRoleStep {
    /// The slots for which the step is meant.
    pub slots: SlotRange,
    /// The epoch of the step.
    pub epoch: RoleEpoch,
    /// The step.
    pub step: RoleStep,
}

/// What a [`RunRoleStep`] does.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RoleStep {
    /// Makes a primary shard reject writes.
    #[codec(tag = 1)]
    Demote,
    /// Makes the shard primary.
    #[codec(tag = 2)]
    Activate {
        /// All later message ids are after those of this clock.
        clock: ShardClock,
    },
    /// Deletes the state of a standby's shard, so that it can load a base backup.
    #[codec(tag = 3)]
    Clear {
        /// The key at which the deletion continues; empty at first.
        from: Bytes,
    },
    /// Writes keys of a base backup, or stages log entries of the source.
    #[codec(tag = 4)]
    Put {
        /// The keys with their values.
        pairs: Vec<(Bytes, Bytes)>,
    },
    /// Applies staged log entries as the shards of the source have applied them.
    #[codec(tag = 5)]
    Replay {
        /// The positions to reach, in the order of their slots.
        targets: Vec<SourcePosition>,
    },
    /// Deletes the keys that only a standby has, before a promotion.
    #[codec(tag = 6)]
    Discard {
        /// The key at which the deletion continues; empty at first.
        from: Bytes,
    },
}
