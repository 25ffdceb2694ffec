//! `spec.placement`: where the replicas and the leaders of the shards are, and how they get there.
//!
//! The doc comments become the schema of an `ImCluster`. Each conversation and user hashes to one
//! of 4,096 slots, and a shard is a range of slots. A member is the Pod and the volumes of one
//! node. The API server checks each `Rule`, a CEL expression.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Sizes that the cluster can store exactly: whole GiB.
const SPLIT_SIZE_PATTERN: &str = "^([0-9]{1,6}Gi|[0-9]{1,3}Ti)$";
/// Rates that the cluster accepts, in whole KiB.
const RATE_PATTERN: &str = "^([1-9][0-9]{2,5}Ki|[1-9][0-9]{0,3}Mi|[1-9]Gi)$";

/// When `spec.replicationFactor` may change: once the cluster exists, and is not being restored.
/// The first members of a new cluster must agree on their number, which is the replication factor.
pub(super) const REPLICATION_FACTOR_CHANGE_RULE: &str = "\
    self.spec.replicationFactor == oldSelf.spec.replicationFactor \
    || (has(oldSelf.status) && has(oldSelf.status.clusterId) \
    && (!has(oldSelf.status.operation) || oldSelf.status.operation.type != 'Restoring'))";

/// Placement of the shards. No change restarts a node. 'carillon admin' cannot change what is set
/// here, and a field that you remove returns to its default.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.preferredLeaderZones) || self.preferredLeaderZones.all(zone, size(self.preferredLeaderZones.filter(other, other == zone)) == 1)").message("spec.placement.preferredLeaderZones must list each zone once")
)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Automatic splitting of large or busy shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub splitting: Option<Splitting>,
    /// Zones that should lead the shards, best first. A shard is led in the first one in which it
    /// has a healthy replica. A zone that you add must have a member. If unset: any zone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 63)))]
    pub preferred_leader_zones: Vec<String>,
    /// Limits of the moves of replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalancing: Option<Rebalancing>,
    /// Rules for the shards of single conversations and users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub rules: Vec<PlacementRule>,
}

/// Automatic splitting of large or busy shards. spec.shards is the lower bound.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.commandsPerSecond) || self.commandsPerSecond == 0 || self.commandsPerSecond >= 100").message("spec.placement.splitting.commandsPerSecond must be 0, or at least 100")
)]
#[serde(rename_all = "camelCase")]
pub struct Splitting {
    /// With this many shards, none is split for its size or load. If unset: 4095.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // Message ids have 12 bits for the shard, and shard 0 is the meta group.
    #[schemars(range(min = 1, max = 4095))]
    pub max_shards: Option<u32>,
    /// A larger shard is split. In whole Gi or Ti; 0Gi: never. If unset: 32Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = SPLIT_SIZE_PATTERN), length(max = 8))]
    pub size: Option<String>,
    /// A shard that applies more commands per second for about a minute is split; 0: never. If
    /// unset: 50000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1000000))]
    pub commands_per_second: Option<u32>,
}

/// Limits of the moves of replicas.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.maxMovesPerNode) || (has(self.maxMoves) && self.maxMovesPerNode <= self.maxMoves)").message("spec.placement.rebalancing.maxMovesPerNode needs a maxMoves that is at least as high")
)]
#[serde(rename_all = "camelCase")]
pub struct Rebalancing {
    /// True: no replica moves only to even out the nodes. Repairs and the moves that the spec
    /// requires continue. If unset: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Bytes per second that a node sends for all its moves, repairs included. In whole Ki, Mi or
    /// Gi, from 100Ki to 9Gi. If unset: 64Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = RATE_PATTERN), length(max = 8))]
    pub rate: Option<String>,
    /// Concurrent moves in the cluster. If unset: 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub max_moves: Option<u32>,
    /// Concurrent moves that a node takes part in. If unset: 2, or 1 if maxMoves is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub max_moves_per_node: Option<u32>,
}

/// A rule for the shard that has a conversation or a user.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("has(self.conversation) != has(self.user)").message("spec.placement.rules: a rule needs either conversation or user"),
    validation = Rule::new("(has(self.members) && size(self.members) > 0) || (self.isolate && !self.exclusive)").message("spec.placement.rules: a rule needs members, unless it only isolates")
)]
#[serde(rename_all = "camelCase")]
pub struct PlacementRule {
    /// Name of the rule.
    #[schemars(regex(pattern = r"^[A-Za-z0-9._-]+$"), length(max = 63))]
    pub name: String,
    /// ID of the conversation whose timeline and members the rule places.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 320))]
    pub conversation: Option<String>,
    /// ID of the user whose inbox and conversation list the rule places.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 320))]
    pub user: Option<String>,
    /// Names of the members for the shard's replicas and its leader. If they are fewer than the
    /// replicas, the others go to any members. The rule follows a member to its successor; see
    /// status.ruleMembers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    // 48 fits a cluster's name (`NAME_BYTES_MAX`, 40), a dash and the member's number.
    #[schemars(length(max = 16), inner(length(max = 48)))]
    pub members: Vec<String>,
    /// Splits the shard, so that the slot of the conversation or user has a shard of its own.
    #[serde(default)]
    pub isolate: bool,
    /// Moves the replicas of all other shards off the members.
    #[serde(default)]
    pub exclusive: bool,
}

/// The changes of the placement that the cluster has yet to make.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RemainingWork {
    /// Shards to split.
    pub splits: u32,
    /// Pairs of shards to merge.
    pub merges: u32,
    /// Replicas to add, move or remove.
    pub moves: u32,
    /// Shards that get another leader.
    pub leader_changes: u32,
    /// Data to copy, rounded.
    pub size: String,
    /// Estimated duration in minutes, rounded up.
    pub minutes: u32,
}
