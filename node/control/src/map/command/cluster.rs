//! The commands about the cluster as a whole.
//!
//! They are entries in the log of the **meta group**, the Raft group with the shard map. Each
//! carries the proposer's time, so that all replicas apply it alike.
//!
//! A **standby** is a read-only cluster that replays another one's logs until it is **promoted**.
//! It then writes a **claim**, a file that tells the old cluster to stop. The **ledger** lists the
//! erasures and bans that a restore must apply again. A **rewind** may lose acknowledged data, so
//! it changes the **history generation**, which makes clients read everything again.
//!
//! The declarations define the binary form in that log, which nodes of two releases exchange. So
//! the order and the types of released fields must not change.

use carillon_codec::{Decode, Encode, Record};
use carillon_types::ids::{NodeId, TimestampMs};
use carillon_types::tenants::Tenancy;

use crate::map::ledger::SourceLedger;
use crate::map::registry::JoinToken;
use crate::map::settings::ClusterSettingsChange;
use crate::map::versions::ClusterVersion;
use crate::map::{NodeInfo, ShardDescriptor};

/// The backup from which a cluster was restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct RestoredFrom {
    /// The URL of the object store that holds the backup.
    pub store: String,
    /// The name of the backup there: the id of the original cluster, a slash, and the backup's
    /// name.
    pub backup: String,
    /// The cluster is a standby of the original one. Its shards begin empty, and load a backup
    /// through their logs.
    pub is_standby: bool,
    /// The backup that the configuration has named; none if it has asked for the newest one.
    pub configured_backup: Option<String>,
    /// The point in time that the configuration has named.
    pub target_time: Option<TimestampMs>,
    /// The cluster that the configuration has named as replaced.
    pub replaces: Option<Box<ReplacedCluster>>,
    /// The ledger of the original cluster, from cluster version 2 on. The creation of the cluster
    /// moves it to [`MetaState::source_ledger`](crate::map::MetaState::source_ledger).
    pub ledger: Option<Box<SourceLedger>>,
    /// Whether the backup has a complete footprint index. Never before cluster version 2.
    pub has_footprint_index: bool,
}

/// The cluster whose role a restored one claims when it is promoted.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReplacedCluster {
    /// Its id.
    pub cluster_id: String,
    /// The URL of the object store in which it and its standbys read the claim.
    pub store: String,
    /// The time of the backup. Its later changes are lost.
    pub restored_through: TimestampMs,
}

/// Creates the cluster. Works only once.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CreateCluster {
    /// The permanent id of the cluster; not empty.
    pub cluster_id: String,
    /// The display name of the cluster.
    pub cluster_name: String,
    /// How ids are divided into tenants. It never changes.
    pub tenancy: Tenancy,
    /// The token that further nodes need to join; empty if none may join.
    pub join_token: JoinToken,
    /// The initial number of replicas of each shard.
    pub replication_factor: u32,
    /// The initial nodes.
    pub nodes: Vec<NodeInfo>,
    /// The first shards, as [`initial_map`](crate::map::initial_map) places them. They are part of
    /// the command, so that the result does not depend on the release of a replica.
    pub shards: Vec<ShardDescriptor>,
    /// The cluster version, which all nodes support.
    pub version: ClusterVersion,
    /// The backup with which the shards begin; none for an empty cluster.
    pub restored_from: Option<RestoredFrom>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Replaces the join token. The old one becomes invalid.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RotateJoinToken {
    /// The new token; empty if no node may join.
    pub token: JoinToken,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Changes the cluster settings and the placement rules.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateClusterSettings {
    /// The change.
    pub change: ClusterSettingsChange,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Upgrades the cluster to its next version. The proposer has checked that all nodes that are not
/// lost support it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinalizeUpgrade {
    /// The new version.
    pub to: ClusterVersion,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Changes the history generation, because a node has recovered the meta group or has accepted the
/// loss of data.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordRewind {
    /// That node.
    pub node_id: NodeId,
    /// The nodes without which it has recovered the meta group; else empty. They are marked lost,
    /// and their identities are revoked.
    pub lost: Vec<NodeId>,
    /// The proposer's clock. A command with the time of the last one changes nothing.
    pub at: TimestampMs,
}

impl Record for RecordRewind {
    const NAME: &'static str = "record of a rewind";
}
