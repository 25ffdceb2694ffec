//! Splits: a shard gives its last slots to a new shard on the same nodes, with one entry in its log
//! and without copying data.
//!
//! A shard has a range of **slots**, the hash values of ids. Keys begin with their slot, and the
//! shards of a node share one store. So a split only changes which shard owns the keys.
//!
//! A split has two steps here. Starting it assigns the ids of the new shard and its replicas.
//! Finishing it adds the new shard to the map. In between, the shard's Raft group is told to split.
//! The group cannot reject that, and splits only once even if it is told repeatedly. So a started
//! split is never cancelled. If the shard is recovered meanwhile, the new one is recovered from the
//! same node when the split finishes.
//!
//! The splits are part of the meta group's state. Invariants: a shard does not move while it is
//! being split, so its replicas are those in the map; shard ids are never reused.

use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{NodeId, Replica, ShardId, Slot, SlotRange, TimestampMs};
use thiserror::Error;

use super::ShardDescriptor;

/// The maximum number of concurrent splits.
pub const SPLITS_MAX: usize = 4;

/// A running split of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Split {
    /// The shard, which keeps the slots before `slot`.
    pub shard_id: ShardId,
    /// The new shard.
    pub new_shard_id: ShardId,
    /// The first slot of the new shard.
    pub slot: Slot,
    /// The replicas of the new shard, on the same nodes.
    pub replicas: Vec<Replica>,
    /// The reason for the split.
    pub reason: SplitReason,
    /// When the split started, by the proposer's clock.
    pub started_at: TimestampMs,
}

/// The reason for a split.
/// The numbers are tags in the stored form, so they never change. They need not be consecutive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum SplitReason {
    /// An operator requested it.
    Requested = 1,
    /// The shard is too large.
    Size = 2,
    /// The shard has too many commands per second.
    Load = 3,
    /// The cluster has fewer shards than `shards_min`.
    ShardsMin = 4,
    /// A placement rule requires it.
    Rule = 5,
    /// The source of this standby has split it.
    /// A standby is a read-only cluster that replays the logs of another one, its source.
    Source = 9,
}

impl fmt::Display for SplitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SplitReason::Requested => "requested",
            SplitReason::Size => "size",
            SplitReason::Load => "load",
            SplitReason::ShardsMin => "shards min",
            SplitReason::Rule => "rule",
            SplitReason::Source => "as in the source",
        })
    }
}

impl SplitReason {
    /// Whether the shard exceeds a limit of size or load.
    pub const fn is_overfull(self) -> bool {
        matches!(self, SplitReason::Size | SplitReason::Load)
    }
}

/// Why a split was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Decode, Encode)]
pub enum SplitError {
    /// The shard is already being split.
    #[error(
        "shard {shard_id} is already being split into new shard {new_shard_id}; wait until that is done"
    )]
    #[codec(tag = 1)]
    Running {
        /// The shard.
        shard_id: ShardId,
        /// The new shard.
        new_shard_id: ShardId,
    },
    /// One of the two shards would have no slots.
    #[error(
        "shard {shard_id} has slots {slots} and cannot be split at slot {slot}; use a slot after its first one"
    )]
    #[codec(tag = 2)]
    Slot {
        /// The shard.
        shard_id: ShardId,
        /// The requested slot.
        slot: Slot,
        /// The slots of the shard.
        slots: SlotRange,
    },
    /// All shard ids are used up.
    #[error(
        "no new shard is possible: at most {max} shards can be created in the lifetime of a cluster"
    )]
    #[codec(tag = 3)]
    TooManyShards {
        /// The limit.
        max: u32,
    },
    /// Too many splits are running.
    #[error("{max} shards are being split, the maximum; wait until one split ends")]
    #[codec(tag = 4)]
    TooMany {
        /// The limit.
        max: usize,
    },
}

impl Split {
    /// The descriptor of the new shard. `shard` is the old one.
    /// None if the split's slot does not divide `shard`, for example after the split has finished.
    pub fn new_shard(&self, shard: &ShardDescriptor) -> Option<ShardDescriptor> {
        let (_, slots) = shard.slots.split(self.slot)?;
        Some(ShardDescriptor {
            shard_id: self.new_shard_id,
            slots,
            replicas: self.replicas.clone(),
            preferred_leader: shard.preferred_leader,
        })
    }

    /// The replica of the new shard on `node`.
    pub fn replica_on(&self, node: NodeId) -> Option<Replica> {
        let mut replicas = self.replicas.iter();
        replicas.find(|replica| replica.node_id == node).copied()
    }
}
