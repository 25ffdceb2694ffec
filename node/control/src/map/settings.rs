//! The cluster settings, with which operators configure the controller. They are part of the meta
//! group's state.
//!
//! The **controller** moves, splits and merges shards until they meet the settings. The **meta
//! group** is the Raft group that stores them, so a change needs no restart and is the same on all
//! nodes.
//!
//! A new setting needs a field in [`ClusterSettings`] and in [`ClusterSettingsChange`], a
//! [`ClusterSetting`], a row in `settings!`, and its range in [`ClusterSettings::validate`].

use std::fmt;

use carillon_codec::{Decode, Encode};
use thiserror::Error;

use super::SHARDS_MAX;
use super::rules::PlacementRule;
use crate::placement::{NODES_MAX, REPLICATION_FACTOR_MAX, Zone};

/// The maximum number of preferred leader zones.
pub const PREFERRED_LEADER_ZONES_MAX: usize = 16;

/// The settings of the controller.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ClusterSettings {
    /// How long a node must be unreachable before it gets no new replicas, in seconds. Default 30;
    /// from 1 to 3,600.
    pub unavailable_after_s: u32,
    /// How long a node must be unreachable before it is marked lost and replaced, in seconds.
    /// Default 600; at least `unavailable_after_s`, at most a week.
    pub lost_after_s: u32,
    /// The maximum number of concurrent moves in the cluster. Default 4; from 1 to 64.
    pub concurrent_moves_max: u32,
    /// The maximum number of concurrent moves in which one node is the source or target. Default 2;
    /// from 1 to `concurrent_moves_max`. A lost source does no work and is not counted.
    pub concurrent_moves_per_node_max: u32,
    /// The maximum number of nodes that are lost and not yet replaced. With 0, nodes are only
    /// marked lost on request. Default 1.
    pub lost_nodes_max: u32,
    /// The maximum rate at which a node sends snapshots to all other nodes together, in KiB per
    /// second. Log replication is not limited. Default 65,536 (64 MiB/s); from 64 to 16,777,216.
    pub snapshot_kib_per_s_max: u32,
    /// Whether replicas are moved from full nodes to emptier ones. Default true.
    pub rebalance: bool,
    /// A shard whose replica is larger than this is split, in GiB. Default 32; from 1 to 1,048,576,
    /// or 0 for never.
    pub split_size_gib: u32,
    /// A shard that applies more commands per second than this, averaged over about a minute, is
    /// split. Default 50,000; from 100 to 1,000,000, or 0 for never.
    pub split_load_commands_per_s: u32,
    /// The number of replicas of each shard. Initially the one with which the cluster was created.
    /// From 1 to [`REPLICATION_FACTOR_MAX`].
    pub replication_factor: u32,
    /// The minimum number of shards, without those that isolated slots add. With fewer shards, the
    /// widest are split. With more, small neighbours are merged. Initially the number with which
    /// the cluster was created. A requested split adds 1, and a requested merge lowers it to the
    /// remaining number. So do those of a standby, unless the setting is managed. From 1 to
    /// [`SHARDS_MAX`].
    pub shards_min: u32,
    /// The number of shards from which none is split for its size or load. From `shards_min` to
    /// [`SHARDS_MAX`], which is the default.
    pub shards_max: u32,
    /// The zones that should lead the shards, best first. A shard is led in the first one in which
    /// it has a healthy replica, and gets a replica in the first of all. Default empty: any zone.
    /// At most [`PREFERRED_LEADER_ZONES_MAX`].
    pub preferred_leader_zones: Vec<Zone>,
    /// How long all nodes must support the next cluster version before the upgrade is finalized
    /// automatically, in seconds. Default 86,400; at most four weeks, or 0 for only on request.
    pub finalize_upgrade_after_s: u32,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        ClusterSettings {
            unavailable_after_s: 30,
            lost_after_s: 600,
            concurrent_moves_max: 4,
            concurrent_moves_per_node_max: 2,
            lost_nodes_max: 1,
            snapshot_kib_per_s_max: 64 << 10,
            rebalance: true,
            split_size_gib: 32,
            split_load_commands_per_s: 50_000,
            // The creation of the cluster replaces these two values.
            replication_factor: 1,
            shards_min: 1,
            shards_max: SHARDS_MAX,
            preferred_leader_zones: Vec::new(),
            finalize_upgrade_after_s: 24 * 3_600,
        }
    }
}

/// Changes of the cluster settings and the placement rules. Fields without a value stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ClusterSettingsChange {
    /// As in [`ClusterSettings`].
    pub unavailable_after_s: Option<u32>,
    /// As in [`ClusterSettings`].
    pub lost_after_s: Option<u32>,
    /// As in [`ClusterSettings`].
    pub concurrent_moves_max: Option<u32>,
    /// As in [`ClusterSettings`].
    pub concurrent_moves_per_node_max: Option<u32>,
    /// As in [`ClusterSettings`].
    pub lost_nodes_max: Option<u32>,
    /// As in [`ClusterSettings`].
    pub snapshot_kib_per_s_max: Option<u32>,
    /// As in [`ClusterSettings`].
    pub rebalance: Option<bool>,
    /// As in [`ClusterSettings`].
    pub split_size_gib: Option<u32>,
    /// As in [`ClusterSettings`].
    pub split_load_commands_per_s: Option<u32>,
    /// As in [`ClusterSettings`].
    pub replication_factor: Option<u32>,
    /// As in [`ClusterSettings`].
    pub shards_min: Option<u32>,
    /// As in [`ClusterSettings`].
    pub shards_max: Option<u32>,
    /// As in [`ClusterSettings`].
    pub preferred_leader_zones: Option<Vec<Zone>>,
    /// As in [`ClusterSettings`].
    pub finalize_upgrade_after_s: Option<u32>,
    /// Rules to add. Each replaces the rule with its name.
    pub rules: Vec<PlacementRule>,
    /// The names of rules to remove.
    pub removed_rules: Vec<String>,
    /// The caller becomes the manager of exactly the settings and rules of this change. The others
    /// that were managed return to their defaults, or are removed.
    pub manager: Option<String>,
    /// The cluster has no manager afterwards. All values stay.
    pub removes_manager: bool,
    /// Allows changes of what another caller manages.
    pub forced: bool,
}

/// The caller that declares some settings and rules, such as the Kubernetes operator. The cluster
/// rejects changes of these by other callers, because the manager would set them back.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Manager {
    /// The name, such as `ImCluster shop/chat`.
    pub name: String,
    /// The managed settings.
    pub settings: Vec<ClusterSetting>,
    /// The names of the managed rules, sorted.
    pub rules: Vec<String>,
}

/// One of the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ClusterSetting {
    /// [`ClusterSettings::unavailable_after_s`].
    UnavailableAfter = 1,
    /// [`ClusterSettings::lost_after_s`].
    LostAfter = 2,
    /// [`ClusterSettings::concurrent_moves_max`].
    Moves = 3,
    /// [`ClusterSettings::concurrent_moves_per_node_max`].
    MovesPerNode = 4,
    /// [`ClusterSettings::lost_nodes_max`].
    LostNodes = 5,
    /// [`ClusterSettings::snapshot_kib_per_s_max`].
    SnapshotRate = 6,
    /// [`ClusterSettings::split_size_gib`].
    ShardSize = 7,
    /// [`ClusterSettings::split_load_commands_per_s`].
    ShardLoad = 8,
    /// [`ClusterSettings::shards_min`].
    ShardsMin = 9,
    /// [`ClusterSettings::finalize_upgrade_after_s`].
    FinalizeUpgradeAfter = 10,
    /// [`ClusterSettings::replication_factor`].
    ReplicationFactor = 11,
    /// [`ClusterSettings::shards_max`].
    ShardsMax = 12,
    /// [`ClusterSettings::rebalance`].
    Rebalance = 13,
    /// [`ClusterSettings::preferred_leader_zones`].
    PreferredLeaderZones = 14,
}

/// Implements everything that treats all settings alike. A row has a field and its
/// [`ClusterSetting`].
macro_rules! settings {
    ($($field:ident: $setting:ident,)+) => {
        impl fmt::Display for ClusterSetting {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(ClusterSetting::$setting => stringify!($field),)+
                })
            }
        }

        impl ClusterSettingsChange {
            /// The settings with the values of the change.
            pub(super) fn applied_to(&self, settings: &ClusterSettings) -> ClusterSettings {
                let (change, settings) = (self.clone(), settings.clone());
                ClusterSettings {
                    $($field: change.$field.unwrap_or(settings.$field),)+
                }
            }

            /// The settings for which the change has a value.
            pub(super) fn given(&self) -> Vec<ClusterSetting> {
                let all = [$(self.$field.is_some().then_some(ClusterSetting::$setting),)+];
                all.into_iter().flatten().collect()
            }
        }

        impl From<ClusterSettings> for ClusterSettingsChange {
            fn from(settings: ClusterSettings) -> Self {
                ClusterSettingsChange {
                    $($field: Some(settings.$field),)+
                    ..ClusterSettingsChange::default()
                }
            }
        }

        impl ClusterSettings {
            /// The settings that have another value in `other`.
            pub(super) fn differences(&self, other: &ClusterSettings) -> Vec<ClusterSetting> {
                let all = [$((self.$field != other.$field).then_some(ClusterSetting::$setting),)+];
                all.into_iter().flatten().collect()
            }

            /// Returns a setting to its default. The two that are chosen when the cluster is
            /// created have none, and keep their values.
            pub(super) fn reset(&mut self, setting: ClusterSetting) {
                let defaults = ClusterSettings {
                    replication_factor: self.replication_factor,
                    shards_min: self.shards_min,
                    ..ClusterSettings::default()
                };
                match setting {
                    $(ClusterSetting::$setting => self.$field = defaults.$field,)+
                }
            }
        }
    };
}

settings! {
    unavailable_after_s: UnavailableAfter,
    lost_after_s: LostAfter,
    concurrent_moves_max: Moves,
    concurrent_moves_per_node_max: MovesPerNode,
    lost_nodes_max: LostNodes,
    snapshot_kib_per_s_max: SnapshotRate,
    rebalance: Rebalance,
    split_size_gib: ShardSize,
    split_load_commands_per_s: ShardLoad,
    replication_factor: ReplicationFactor,
    shards_min: ShardsMin,
    shards_max: ShardsMax,
    preferred_leader_zones: PreferredLeaderZones,
    finalize_upgrade_after_s: FinalizeUpgradeAfter,
}

/// A cluster setting is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Decode, Encode)]
#[error("{limit} cannot be {actual}; choose from {min} to {max}")]
pub struct ClusterSettingsError {
    /// The setting.
    pub limit: ClusterSetting,
    /// The minimum.
    pub min: u32,
    /// The maximum.
    pub max: u32,
    /// The given value.
    pub actual: u32,
}

const UNAVAILABLE_AFTER_S_MAX: u32 = 3_600;
const LOST_AFTER_S_MAX: u32 = 7 * 24 * 3_600;
const FINALIZE_UPGRADE_AFTER_S_MAX: u32 = 28 * 24 * 3_600;
const MOVES_MAX: u32 = 64;
const SNAPSHOT_KIB_PER_S_MIN: u32 = 64;
const SNAPSHOT_KIB_PER_S_MAX: u32 = 16 << 20;
const SHARD_GIB_MAX: u32 = 1 << 20;
const SHARD_COMMANDS_PER_S_MIN: u32 = 100;
const SHARD_COMMANDS_PER_S_MAX: u32 = 1_000_000;

impl ClusterSettings {
    /// Validates the numbers. `check_zones` in `apply/settings.rs` checks the preferred zones.
    ///
    /// # Errors
    /// [`ClusterSettingsError`] names the first setting that is out of range.
    pub fn validate(&self) -> Result<(), ClusterSettingsError> {
        use ClusterSetting as Setting;
        let check = |limit, actual: u32, min: u32, max: u32| {
            if (min..=max).contains(&actual) {
                return Ok(());
            }
            Err(ClusterSettingsError {
                limit,
                min,
                max,
                actual,
            })
        };

        let (unavailable, lost) = (self.unavailable_after_s, self.lost_after_s);
        check(
            Setting::UnavailableAfter,
            unavailable,
            1,
            UNAVAILABLE_AFTER_S_MAX,
        )?;
        check(Setting::LostAfter, lost, unavailable, LOST_AFTER_S_MAX)?;

        let (moves, per_node) = (
            self.concurrent_moves_max,
            self.concurrent_moves_per_node_max,
        );
        check(Setting::Moves, moves, 1, MOVES_MAX)?;
        check(Setting::MovesPerNode, per_node, 1, moves)?;
        check(Setting::LostNodes, self.lost_nodes_max, 0, NODES_MAX as u32)?;
        check(
            Setting::SnapshotRate,
            self.snapshot_kib_per_s_max,
            SNAPSHOT_KIB_PER_S_MIN,
            SNAPSHOT_KIB_PER_S_MAX,
        )?;

        // A limit of 0 turns these splits off.
        if self.split_size_gib > 0 {
            check(Setting::ShardSize, self.split_size_gib, 1, SHARD_GIB_MAX)?;
        }
        if self.split_load_commands_per_s > 0 {
            check(
                Setting::ShardLoad,
                self.split_load_commands_per_s,
                SHARD_COMMANDS_PER_S_MIN,
                SHARD_COMMANDS_PER_S_MAX,
            )?;
        }

        let (factor, shards_min) = (self.replication_factor, self.shards_min);
        check(
            Setting::ReplicationFactor,
            factor,
            1,
            REPLICATION_FACTOR_MAX,
        )?;
        check(Setting::ShardsMin, shards_min, 1, SHARDS_MAX)?;
        check(Setting::ShardsMax, self.shards_max, shards_min, SHARDS_MAX)?;

        check(
            Setting::FinalizeUpgradeAfter,
            self.finalize_upgrade_after_s,
            0,
            FINALIZE_UPGRADE_AFTER_S_MAX,
        )
    }

    /// [`snapshot_kib_per_s_max`](Self::snapshot_kib_per_s_max) in bytes.
    pub fn snapshot_bytes_per_s_max(&self) -> u64 {
        u64::from(self.snapshot_kib_per_s_max) << 10
    }

    /// [`unavailable_after_s`](Self::unavailable_after_s) in milliseconds.
    pub fn unavailable_after_ms(&self) -> u64 {
        u64::from(self.unavailable_after_s) * 1_000
    }

    /// [`lost_after_s`](Self::lost_after_s) in milliseconds.
    pub fn lost_after_ms(&self) -> u64 {
        u64::from(self.lost_after_s) * 1_000
    }
}
