//! The role of a cluster: a standby of another one, primary, or demoted for a switchover.
//!
//! A **standby** replays the log archive of its **source**. A **promotion** makes it the primary. For a
//! switchover, a **demotion** first stops the writes of the source. A **claim** is a file in the archive's
//! store that says which cluster is the primary.
//!
//! A **checkpoint** in the archive has a log position for each shard of the source. It is **final**
//! if a demotion has stopped all writes before it. To **stage** entries is to store them in the
//! standby's shards without applying them. A **rewind** is a recovery that may lose acknowledged
//! data. It changes the **history generation**, which makes clients read everything again.
//!
//! The meta group stores the current step, and its leader executes it (`carillon-backup`). Every
//! step may be repeated, and has its own [`RoleEpoch`], so shards ignore the commands of earlier
//! steps.
//!
//! Invariants: one shard of a standby has all slots of a shard of its source; shards replay towards
//! a checkpoint only when all of them have staged its entries, so they reach it without the archive.

use std::collections::BTreeSet;
use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{Slot, TimestampMs};
use carillon_types::standby::{RoleEpoch, SourcePosition};
use thiserror::Error;

/// A cluster that replays the log archive of another one, its source.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Standby {
    /// The URL of the object store with the archive.
    pub store: String,
    /// The id of the source.
    pub source_cluster_id: String,
    /// The current step.
    pub step: StandbyStep,
    /// The checkpoint or base backup at which the shards are, or which the step brings them to.
    pub position: SourceCheckpoint,
    /// All shards have the source's changes through this time; none while they load a base backup,
    /// and after a replay that cannot be completed.
    pub replayed_through: Option<TimestampMs>,
    /// The cluster's `rewound_at` when it began to load. After a later rewind, shards may lack
    /// entries.
    pub rewound_at: TimestampMs,
    /// The requested promotion.
    pub promotion: Option<PromotionMode>,
}

/// The step of a standby.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum StandbyStep {
    /// The standby cannot replay, and waits for a base backup.
    #[codec(tag = 1)]
    AwaitingBackup {
        /// The backup must be later than this.
        after: TimestampMs,
    },
    /// The shards take on the slots of a base backup, and delete their state.
    #[codec(tag = 2)]
    Clearing {
        /// The name of the backup.
        backup: String,
    },
    /// The shards load the base backup.
    #[codec(tag = 3)]
    Loading {
        /// The name of the backup.
        backup: String,
        /// The number of its parts that are loaded.
        parts: u32,
    },
    /// The shards have staged all entries through the position, and apply them.
    #[codec(tag = 4)]
    Replaying,
    /// All shards are at the position, and stage the entries of later checkpoints.
    #[codec(tag = 5)]
    Staging {
        /// The first slots of the shards that the source has absorbed since. The standby must merge
        /// its own shards there first.
        merged: Vec<Slot>,
    },
    /// The position is a final checkpoint, and the standby claims it in the archive's store.
    #[codec(tag = 6)]
    Claiming,
    /// The shards become primary.
    #[codec(tag = 7)]
    Promoting {
        /// Whether the standby has claimed a final checkpoint.
        is_lossless: bool,
    },
    /// The shards have a backup that replaces the source. They replay nothing, and wait for the
    /// promotion.
    #[codec(tag = 8)]
    Restored,
}

/// A consistent state of all shards of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct SourceCheckpoint {
    /// Its time.
    pub at: TimestampMs,
    /// The shards, in the order of their slots.
    pub shards: Vec<SourcePosition>,
    /// The source's history generation.
    pub history_generation: String,
    /// For a final checkpoint: the demotion that has stopped all writes.
    pub demotion: Option<RoleEpoch>,
    /// The numbered checkpoint that this is, or that a base backup follows. Since cluster version 2.
    pub link: Option<SourceLink>,
}

/// A numbered checkpoint of the source's log archive.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SourceLink {
    /// Its number.
    pub number: u64,
    /// Its hash, which the next checkpoint must name.
    pub hash: String,
}

impl SourceCheckpoint {
    /// The first slots of the shards that no longer exist at a later checkpoint.
    /// Only a merge removes a shard, so these are the boundaries that the source has removed.
    pub fn merged_at(&self, later: &SourceCheckpoint) -> Vec<Slot> {
        let remaining = BTreeSet::from_iter(later.shards.iter().map(|shard| shard.shard));
        let shards = self.shards.iter();
        let gone = shards.filter(|shard| !remaining.contains(&shard.shard));
        gone.map(|shard| shard.slots.first).collect()
    }
}

impl Standby {
    /// The slots at which the standby's shards should begin; none while they must not change.
    pub fn first_slots(&self) -> Option<BTreeSet<Slot>> {
        // Shards may split and merge only in these two steps, in which they neither load nor
        // replay. They follow the source's shards at the position, without those that it has merged
        // since.
        let merged: &[Slot] = match &self.step {
            StandbyStep::Clearing { .. } => &[],
            StandbyStep::Staging { merged } => merged,
            _ => return None,
        };
        let all = self.position.shards.iter().map(|shard| shard.slots.first);
        Some(all.filter(|slot| !merged.contains(slot)).collect())
    }
}

/// How a standby is promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum PromotionMode {
    /// At the final checkpoint of the demoted source. Nothing is lost.
    Switchover = 1,
    /// At the last checkpoint that the standby can get. Later changes of the source are lost.
    Failover = 2,
}

impl fmt::Display for PromotionMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PromotionMode::Switchover => "switchover",
            PromotionMode::Failover => "failover",
        })
    }
}

/// The completed promotion of a former standby.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Promotion {
    /// The URL of the object store with the source's archive.
    pub store: String,
    /// The id of the source.
    pub source_cluster_id: String,
    /// The cluster has the source's changes through this time.
    pub replayed_through: TimestampMs,
    /// The source's history generation, if nothing was lost.
    pub history_generation: Option<String>,
    /// The cluster's `rewound_at` then. The source's generation applies until that changes.
    pub rewound_at: TimestampMs,
}

/// What a cluster knows of the claims in the stores of archives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Claims {
    /// A standby has followed this cluster, and may have taken over while all nodes were down. It
    /// ends when an operator says that the standby is deleted.
    pub has_had_standby: bool,
    /// The store of the source says which cluster has taken over. Until then the source may accept
    /// writes, too.
    pub is_source_claimed: bool,
}

/// A cluster stops its writes, so that a standby can take over without a loss, or because one has
/// taken over.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Demotion {
    /// The epoch in which it began. Its final checkpoints name it.
    pub id: RoleEpoch,
    /// The current step.
    pub step: DemotionStep,
}

/// The step of a demotion.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum DemotionStep {
    /// The shards stop accepting writes.
    #[codec(tag = 1)]
    Stopping,
    /// No shard accepts writes, so each further checkpoint is final.
    #[codec(tag = 2)]
    Archiving,
    /// The archive has a final checkpoint.
    #[codec(tag = 3)]
    Demoted,
    /// A standby has claimed the final checkpoint, or the role of the primary.
    #[codec(tag = 4)]
    Replaced {
        /// The id of that cluster.
        cluster_id: String,
    },
    /// The cluster claims its own final checkpoint, so that no standby can.
    #[codec(tag = 5)]
    Cancelling,
    /// The shards accept writes again.
    #[codec(tag = 6)]
    Resuming,
    /// A standby has claimed the role of the primary, and the shards stop accepting writes.
    #[codec(tag = 7)]
    Fencing {
        /// The id of that cluster.
        cluster_id: String,
    },
}

impl Demotion {
    /// The id of the cluster that has taken over, if one has.
    pub fn replaced_by(&self) -> Option<&str> {
        match &self.step {
            DemotionStep::Replaced { cluster_id } | DemotionStep::Fencing { cluster_id } => {
                Some(cluster_id)
            }
            _ => None,
        }
    }

    /// Whether a checkpoint that begins now is final.
    pub fn is_final(&self) -> bool {
        matches!(self.step, DemotionStep::Archiving | DemotionStep::Demoted)
    }
}

/// Why the role of the cluster does not allow a command.
#[derive(Clone, Debug, PartialEq, Eq, Error, Decode, Encode)]
pub enum RoleError {
    /// Only a standby can be promoted.
    #[error("this cluster is not a standby; run the command on the standby")]
    #[codec(tag = 1)]
    NotStandby,
    /// A standby cannot be demoted.
    #[error("this cluster is a standby; demote its source instead")]
    #[codec(tag = 2)]
    IsStandby,
    /// The promotion can no longer be cancelled.
    #[error("the promotion can no longer be cancelled; wait until it is done")]
    #[codec(tag = 3)]
    AlreadyPromoting,
    /// A demotion is being cancelled.
    #[error("an earlier demotion is being cancelled; wait until the cluster accepts writes again")]
    #[codec(tag = 4)]
    Resuming,
    /// A standby has taken over.
    #[error(
        "cluster {cluster_id} has replaced this one, so both would accept writes; recreate this cluster as its standby"
    )]
    #[codec(tag = 5)]
    Replaced {
        /// The id of the promoted cluster.
        cluster_id: String,
    },
    /// The shards cannot be split or merged on request.
    #[error(
        "a standby has the shards of its source, and a demoted cluster keeps its shards; split or merge in the primary cluster"
    )]
    #[codec(tag = 6)]
    ShardsFixed,
    /// The step does not follow from the current one.
    #[error("the standby or the demotion is at another step; read the state again")]
    #[codec(tag = 7)]
    OtherStep,
}
