//! The commands about a shard as a whole: checksums, splits, merges and roles.
//!
//! A shard owns a range of *slots*, the hash values of ids. Its *role* says whether it accepts
//! writes. A *standby* is a cluster that copies another one, its *source*: it loads a base backup,
//! and then replays the source's log.
//!
//! A merge has two phases. The right shard applies [`PrepareMerge`], and then accepts no changes.
//! The left shard applies [`CommitMerge`], or else the right one applies [`RollbackMerge`]. The
//! meta group never reuses the id of a merge, so a shard recognizes a late command.

use bytes::Bytes;
use carillon_codec::{Decode, Encode};

use crate::ids::{Replica, ShardId, Slot, SlotRange};
use crate::merge::MergeId;
use crate::records::{RoleEpoch, ShardClock, SourcePosition};

/// Runs a step in the shard that has all of `slots`. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RunRoleStep {
    /// The slots for which the step is meant.
    pub slots: SlotRange,
    /// Orders the changes of roles. A shard ignores a step whose epoch is older than its last one.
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

/// Makes every replica compute the checksum of its state at this point. Changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Checksum {
    /// Identifies the result.
    pub nonce: u64,
}

/// Moves the shard's last slots with all their data to a new shard. Does nothing if that was done
/// before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Split {
    /// The new shard.
    pub new_shard: ShardId,
    /// The first slot of the new shard.
    pub at: Slot,
    /// The replicas of the new shard, on the same nodes as the shard's own replicas.
    pub replicas: Vec<Replica>,
}

/// Prepares the shard for a merge into its left neighbour. The shard then accepts no changes until
/// the merge is rolled back or committed. Does nothing unless the merge is newer than the last one
/// that was prepared or rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PrepareMerge {
    /// The merge.
    pub merge_id: MergeId,
}

/// Rolls back a prepared merge, and prevents that this merge is prepared later. Does nothing when a
/// newer merge was prepared.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RollbackMerge {
    /// The merge.
    pub merge_id: MergeId,
}

/// Merges the right neighbour with all its data into the shard. The neighbour must be prepared for
/// this merge. Does nothing if that was done before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CommitMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The right neighbour.
    pub shard: ShardId,
    /// The slots of the neighbour.
    pub slots: SlotRange,
}

/// Changes nothing. Requires the cluster version after the newest one of this release. Upgrade
/// tests propose it on nodes that support that version.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NextVersion;
