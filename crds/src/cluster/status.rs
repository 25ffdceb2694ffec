//! The status of an `ImCluster`, as the operator last observed it. Each shard has its
//! details in an `ImShard`.

use std::collections::BTreeMap;

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::change::DeletionPolicy;
use super::placement::RemainingWork;
use crate::limits::IMAGES_MAX;

/// The condition that is true while no Pod runs because of `spec.hibernated`. Also the reason of the
/// other conditions then.
pub const HIBERNATED: &str = "Hibernated";
/// The reason of that condition if the cluster neither hibernates nor wakes.
pub const AWAKE: &str = "Awake";

/// Current state of the cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ImClusterStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Label selector of the nodes' Pods, for 'kubectl scale' and autoscalers.
    #[serde(default)]
    pub selector: String,
    /// Number of members, including those that are being removed.
    #[serde(default)]
    pub nodes: u32,
    /// Number of members that serve clients.
    #[serde(default)]
    pub ready_nodes: u32,
    /// Number of members whose Pod matches the spec.
    #[serde(default)]
    pub updated_nodes: u32,
    /// ID of the cluster. Once it is set, only a restore in place changes it, when the restored
    /// cluster serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Release that the nodes report, whatever spec.version says. If they differ: the oldest one. If
    /// no node answers: the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_version: Option<String>,
    /// Image of that release, as the operator has requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_image: Option<String>,
    /// Release that the rollout leads to. Unset until a new spec.image has reported its release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_version: Option<String>,
    /// What the last 16 images have reported about themselves, in the preflight or as a node. This
    /// decides whether an upgrade or a rollback is supported, whatever spec.version says.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = IMAGES_MAX))]
    pub images: Vec<ImageStatus>,
    /// Cluster version: the feature level that all nodes support. You cannot go back to a release
    /// that does not support it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u32>,
    /// Whether you can still roll back an upgrade, and until when. While the cluster does not
    /// answer: the last state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,
    /// Address for clients inside the Kubernetes cluster, host:port. They trust ca.crt of the Secret
    /// NAME-ca.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// Address of the web console: spec.console.url, or else that of its Service. Unset without
    /// spec.console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_url: Option<String>,
    /// Shards. Unset while the cluster does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<ShardsStatus>,
    /// Number of replicas that every shard has. While the cluster does not answer: the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u32>,
    /// Splits, merges and moves that remain, rebalancing included. Unset if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_work: Option<RemainingWork>,
    /// For each member in spec.placement.rules: that member, or the successor that has its place.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rule_members: BTreeMap<String, String>,
    /// What the nodes report as wrong, as in 'carillon admin status': at most 16 problems, outages
    /// first. Unset also while no member answers; the condition Available is Unknown then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub problems: Vec<ProblemStatus>,
    /// When the nodes wrote the messages of the problems. While the problems stay the same, the
    /// operator renews their messages every 5 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems_time: Option<Time>,
    /// Current operation, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationStatus>,
    /// Recent changes of spec.nodes, for spec.scaleIn.stabilizationWindow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<ScalingStatus>,
    /// Members of the cluster.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub members: Vec<MemberStatus>,
    /// Size of the smallest data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 24))]
    pub volume_size: Option<String>,
    /// Size of the smallest second volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 24))]
    pub warm_volume_size: Option<String>,
    /// What you can restore, if there is a complete ImBackup or a log archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupsStatus>,
    /// Primary: accepts writes. Standby, Promoting: replicates another cluster. Demoting, Demoted:
    /// accepts no writes, for a switchover. Replaced: a standby has taken over, whatever spec.role
    /// says. Resuming: the demotion is being cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleStatus>,
    /// True for a standby, and for an ImCluster that began with the role Standby, until the cluster
    /// is no standby and spec.role says so. Meanwhile the operator does not demote the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_standby: bool,
    /// The progress of a standby. The operator renews it once a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// Certificates that the operator has issued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificates: Option<CertificateStatus>,
    /// The deletion policy that is in effect. It follows spec.deletionPolicy within seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
    /// The last valid spec, as JSON. The operator uses it while the spec is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_valid_spec: Option<String>,
    /// The stable revision, the candidate and the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// The spec of the stable revision, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_good_spec: Option<String>,
    /// The last four revisions of Pods that all members have run, oldest first. A return to one of
    /// them is a rollback, and waits for no canary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_out_revisions: Vec<String>,
    /// Ready: everything matches the spec. Available: each shard has just shown a quorum.
    /// Progressing: a change is in progress. Degraded: a member is missing, or there is a problem
    /// that is more severe than Info. Reconciling and Stalled are for GitOps tools. The others are
    /// ShardsHealthy, Placed, Spread, UpdatePending, UpgradeBlocked, StorageResizing,
    /// CertificatesValid, Hibernated and Paused.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleStatus {
    Primary,
    Standby,
    Promoting,
    Demoting,
    Demoted,
    Replaced,
    Resuming,
}

/// The state of the rollout. A revision is the hash of the settings of a Pod.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// The last revision that all members have run. A member that cannot start returns to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable_revision: Option<String>,
    /// The revision of the spec, unless that is the stable one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate_revision: Option<String>,
    /// Hash of the candidate's storage classes. A change of them ends a failure, as a new revision does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate_volumes: Option<String>,
    /// Pending: only the canary gets the candidate. Passed: all members get it. Failed: no further
    /// member gets it, until you change the spec or run 'kubectl carillon restart'.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<RolloutVerdict>,
    /// Why the candidate has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The specs of the candidate and of other revisions that members have, as JSON, by revision.
    /// That of the stable revision is in status.lastGoodSpec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revision_specs: BTreeMap<String, String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutVerdict {
    Pending,
    Passed,
    Failed,
}

/// What an image has reported about itself.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ImageStatus {
    /// Name of the image, as the operator has requested it.
    pub image: String,
    /// Its release. An image of 0.4 counts as 0.4.0 until a node runs it.
    pub release: String,
    /// Oldest cluster version that it supports.
    pub cluster_version_min: u32,
    /// Newest cluster version that it supports.
    pub cluster_version_max: u32,
}

/// Whether you can still roll back an upgrade, and until when.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// False: a node runs a release with a newer cluster version, which the cluster does not use
    /// yet, so you can roll back. True: no upgrade is pending, and you cannot go back to a release
    /// without status.clusterVersion.
    pub finalized: bool,
    /// When the cluster finalizes the upgrade; see spec.updateStrategy.finalizeAfter. A new leader
    /// of the meta group postpones it. Unset with never, and until all nodes run the new release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalize_time: Option<Time>,
    /// The state in words.
    pub message: String,
}

/// The progress of a standby.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StandbyStatus {
    /// ID of the cluster that it replicates.
    pub source_cluster_id: String,
    /// All shards have the changes of the source through this time. Unset while the standby loads a
    /// base backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicated_through: Option<Time>,
    /// Seconds from replicatedThrough to observedTime. Up to 60 are normal while the source is idle.
    /// Unset when the standby has not answered for a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// When the operator read these values.
    pub observed_time: Time,
}

/// Recent changes of spec.nodes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ScalingStatus {
    /// Number of nodes that the operator aims for. More than spec.nodes while a scale-in waits.
    pub target_nodes: u32,
    /// Steady: no recent scale-in. ScaledIn: a scale-in began within the window. Flapping: spec.nodes
    /// rose again, so the next scale-in waits. Waiting: a scale-in waits.
    pub state: ScalingState,
    /// Start of the current stabilization window. Unset in the state Steady.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// In the state Waiting: the highest spec.nodes of the window. The scale-in goes to this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_nodes: Option<u32>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalingState {
    Steady,
    ScaledIn,
    Flapping,
    Waiting,
}

/// What you can restore.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupsStatus {
    /// The earliest point in time that an ImBackup or the log archive can restore.
    pub recoverable_since: Time,
    /// Name of the newest complete ImBackup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    /// Its point in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
}

/// Something that is wrong with the cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ProblemStatus {
    /// Kind of problem, such as NodeDown. Its alert has this name after Carillon.
    pub kind: String,
    /// Info: nothing has failed. Warning: redundancy is reduced, or background work fails.
    /// Critical: clients fail, or data is at risk.
    pub severity: ProblemSeverity,
    /// The first 16 nodes that have or cause the problem.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_ids: Vec<u64>,
    /// The first 16 affected shards. 0 is the meta group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shard_ids: Vec<u32>,
    /// What is wrong, and what the cluster does about it.
    pub message: String,
    /// What you can do.
    pub action: String,
    /// The runbook, as a path in Carillon's repository.
    pub runbook: String,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemSeverity {
    Info,
    Warning,
    Critical,
}

/// Number of shards by state.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ShardsStatus {
    /// All shards.
    pub total: u32,
    /// Shards with a leader and all replicas caught up.
    pub healthy: u32,
    /// Shards with fewer reachable replicas than required.
    pub under_replicated: u32,
    /// Shards without a leader.
    pub leaderless: u32,
    /// Replicas that are being moved.
    pub moving: u32,
    /// Shards with a leader / all shards.
    pub summary: String,
}

/// Current operation.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct OperationStatus {
    /// Kind of operation.
    pub r#type: OperationType,
    /// Member that the operation changes, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Current step.
    pub step: String,
    /// Progress of the step in percent, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Why the operation waits, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_reason: Option<String>,
    /// Summary on one line.
    pub summary: String,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationType {
    Creating,
    Restoring,
    ChangingRole,
    Moving,
    ScalingOut,
    ScalingIn,
    RollingUpdate,
    Replacing,
    Recovering,
    Placing,
    Resizing,
    RotatingCA,
    Hibernating,
}

/// A member: a Pod, its volume, and the node that runs in it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the Pod. The name of its volume claim is data- and this name, with a suffix after a
    /// restore in place.
    pub name: String,
    /// Current state.
    pub state: MemberState,
    /// ID of the node in the cluster, as in 'carillon admin nodes'.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// Zone of the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Release that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Revision of the member. A Pod that is created again gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Whether the Pod matches the spec.
    pub updated: bool,
    /// Size of the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// Number of restarts of the node's container in its current Pod.
    #[serde(default)]
    pub restarts: u32,
    /// How the container ended before its last restart, such as OOMKilled (exit code 137).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exit: Option<String>,
    /// Problem of the member, or why it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The node serves clients.
    Ready,
    /// The node is starting or catching up.
    Starting,
    /// The node transfers its leaderships and clients before a restart.
    Draining,
    /// The node's replicas move to other nodes before it is removed.
    Decommissioning,
    /// The node was marked as lost. The cluster rebuilds its replicas on other nodes.
    Lost,
    /// The member has no Pod because of spec.hibernated.
    Hibernated,
}

/// Certificates that the operator has issued.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// Expiry of the CA's certificate.
    pub ca_not_after: Time,
    /// Earliest expiry of the other certificates. The operator renews them when a third of their
    /// lifetime remains.
    pub next_not_after: Time,
    /// Progress of the CA rotation, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<String>,
}
