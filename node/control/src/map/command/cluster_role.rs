//! The commands about standbys, promotions and demotions.
//!
//! A **standby** replays the log archive of its **source**, and a **promotion** makes it accept
//! writes. A **demotion** stops the source's writes first, and archives a **final checkpoint**. A
//! **claim** is a file in the archive's store that names the one cluster that continues.
//!
//! Operators cause `Promote`, `Demote` and `CancelDemotion`. The leader of the meta group proposes
//! the others as it works. These name the [`RoleEpoch`] of their step, so that a late one is
//! rejected.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::TimestampMs;
use carillon_types::standby::RoleEpoch;

use crate::map::cluster_role::{DemotionStep, PromotionMode, SourceCheckpoint, StandbyStep};

/// Advances a standby, because its step is done.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateStandby {
    /// The epoch of the step that is done.
    pub epoch: RoleEpoch,
    /// The next step; none completes the promotion.
    pub step: Option<StandbyStep>,
    /// The position to which the next step brings the shards; none: unchanged.
    pub position: Option<SourceCheckpoint>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Requests the promotion of a standby. Has no effect once it is promoted.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Promote {
    /// The mode; none cancels the request.
    pub mode: Option<PromotionMode>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Starts a demotion.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Demote {
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Cancels the demotion, unless a standby has claimed its final checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CancelDemotion {
    /// Ends an attempt to write the claim that has no result. Two clusters may then accept writes.
    pub forced: bool,
    /// The operator says that the standby no longer exists. The cluster ignores the claim, even a
    /// known one of a standby, and no longer expects that a standby may have taken over.
    pub standby_deleted: bool,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Advances a demotion, because its step is done.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateDemotion {
    /// The epoch of the step that is done.
    pub epoch: RoleEpoch,
    /// The next step; none ends a cancelled demotion.
    pub step: Option<DemotionStep>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Records a claim that the proposer has found in the store of a log archive.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordClaim {
    /// The epoch in which the proposer began to read. A demotion may have been cancelled since.
    pub epoch: RoleEpoch,
    /// What it has found.
    pub claim: FoundClaim,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// A file in the store of an archive.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FoundClaim {
    /// A standby follows this cluster.
    #[codec(tag = 1)]
    Standby,
    /// The role of this cluster's source is claimed.
    #[codec(tag = 2)]
    OfSource,
    /// Another cluster has the role of the primary.
    #[codec(tag = 3)]
    Successor {
        /// Its id.
        cluster_id: String,
    },
}
