//! `ImBackup`: one backup of a cluster. `ImBackupSchedule`: creates them at given
//! times, and purges old ones.
//!
//! The doc comments and attributes become the schema and the reference pages. The API server checks
//! each `Rule`, a CEL expression in which `oldSelf` is the object before the change.

#![expect(clippy::duplicated_attributes, reason = "columns have the same type")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::schema::{DURATION_PATTERN, STORE_PATTERN};
use crate::duration::Duration;
use crate::limits::NAME_BYTES_MAX;
use crate::quantity::SIZE_PATTERN;
use crate::schedule::SCHEDULE_PATTERN;

/// The cluster to back up, and where to.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "carillon.dev",
    version = "v1alpha1",
    kind = "ImBackup",
    namespaced,
    status = "ImBackupStatus",
    derive = "PartialEq",
    shortname = "imb",
    category = "carillon",
    doc = "A backup of an ImCluster in an object store. Deleting this object keeps the files; see spec.purge.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Name of the ImCluster."
    ),
    printcolumn(
        name = "Phase",
        type_ = "string",
        json_path = ".status.phase",
        description = "Pending, Running, Succeeded or Failed."
    ),
    printcolumn(
        name = "Percent",
        type_ = "integer",
        json_path = ".status.percent",
        description = "Progress of the copy."
    ),
    printcolumn(
        name = "Size",
        type_ = "string",
        json_path = ".status.size",
        description = "Size of all files."
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Verified",
        type_ = "date",
        json_path = ".status.verifiedTime",
        priority = 1,
        description = "Time since all files were found intact."
    ),
    printcolumn(
        name = "Backup",
        type_ = "string",
        json_path = ".status.backup",
        priority = 1,
        description = "Value for spec.restore.backup of an ImCluster."
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].message",
        priority = 1,
        description = "Message of the condition Ready."
    )
)]
// `purge` is omitted while it is false, and CEL fails on a missing field. So the rule uses `has`.
#[x_kube(
    validation = Rule::new("self.cluster == oldSelf.cluster && self.store == oldSelf.store").message("spec.cluster and spec.store cannot be changed; create another ImBackup"),
    validation = Rule::new("!has(oldSelf.purge) || !oldSelf.purge || (has(self.purge) && self.purge)").message("spec.purge cannot be undone: files may be gone already")
)]
#[serde(rename_all = "camelCase")]
pub struct ImBackupSpec {
    /// Name of an ImCluster in this namespace. Its nodes copy the data, with the credentials
    /// of its spec.backups.
    #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
    pub cluster: String,
    /// Bucket and prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Files
    /// of the cluster's newest backup there are not copied again.
    #[schemars(regex(pattern = STORE_PATTERN), length(max = 255))]
    pub store: String,
    /// Maximum upload of each node per second, such as 100M. If unset: 50M.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub max_upload_rate: Option<String>,
    /// Reads all files after the copy. The backup succeeds only if they are intact. It has no
    /// effect on a backup that has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// Cancels the backup, deletes the files that only it needs, and then deletes this object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

/// Progress and result of the backup.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ImBackupStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current phase.
    #[serde(default)]
    pub phase: BackupPhase,
    /// The backup in the store, CLUSTER/NAME: the value for spec.restore.backup of an
    /// ImCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Progress of the copy in percent.
    #[serde(default)]
    pub percent: u32,
    /// When the progress last increased. A backup fails after an hour of errors without progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_progress_time: Option<Time>,
    /// Size of all files so far, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// Size of the files that no earlier backup has, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_size: Option<String>,
    /// The backup has all changes that were acknowledged before this time, and no later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point_in_time: Option<Time>,
    /// When all its files were last read and found intact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_time: Option<Time>,
    /// Segments that were lost in the cold tier, and that the backup lacks: the first 20. Their
    /// messages cannot be restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_segments: Vec<String>,
    /// The cluster has uploaded files. No backup has them: copy their bucket separately.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_uploads: bool,
    /// Ready: the backup can be restored. Stalled: it has failed.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupPhase {
    /// The backup has not started, or waits for its next attempt.
    #[default]
    Pending,
    /// The nodes copy their data, or verify the copy.
    Running,
    /// The backup is complete.
    Succeeded,
    /// The operator does not try again, or the backup was lost or found damaged later.
    Failed,
}

/// When to back up a cluster, where to, and which backups to keep.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "carillon.dev",
    version = "v1alpha1",
    kind = "ImBackupSchedule",
    namespaced,
    status = "ImBackupScheduleStatus",
    derive = "PartialEq",
    shortname = "imbs",
    category = "carillon",
    doc = "Creates ImBackups on a schedule, and purges old ones. Deleting this object keeps its backups.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster", description = "Name of the ImCluster."),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule", description = "Cron expression."),
    printcolumn(name = "Last success", type_ = "date", json_path = ".status.lastSuccessTime", description = "Age of the newest complete backup."),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].reason", description = "Reason of the condition Ready."),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 63").message("metadata.name must have at most 63 characters: it is a label of the backups")
)]
#[serde(rename_all = "camelCase")]
pub struct ImBackupScheduleSpec {
    /// Name of an ImCluster in this namespace.
    #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
    pub cluster: String,
    /// Bucket and prefix, as in an ImBackup.
    #[schemars(regex(pattern = STORE_PATTERN), length(max = 255))]
    pub store: String,
    /// Maximum upload of each node per second, such as 100M. If unset: 50M.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub max_upload_rate: Option<String>,
    /// Cron expression with five fields, such as '0 3 * * *'. A backup that is due waits until the
    /// previous one has ended. Of several missed times, only the last one is made up for.
    #[schemars(regex(pattern = SCHEDULE_PATTERN), length(max = 128))]
    pub schedule: String,
    /// Time zone of the schedule, such as Europe/Berlin. If unset: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Verifies each backup, as in an ImBackup. A damaged one fails, and displaces no other.
    #[serde(default)]
    pub verify: bool,
    /// Stops the creation of backups, and their purging.
    #[serde(default)]
    pub suspend: bool,
    /// The backups to keep. The operator purges all other backups of this schedule.
    #[serde(default)]
    pub retention: Retention,
}

/// The backups to keep: each one that at least one field selects, and the newest verified one.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Number of the newest complete backups to keep. If the cluster was recreated, as many of the
    /// earlier one stay, until you purge them.
    #[serde(default = "keep_last_default")]
    #[schemars(range(min = 1, max = 1000))]
    pub keep_last: u32,
    /// Keeps all complete backups that are younger than this, such as 30d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub keep_within: Option<Duration>,
}

fn keep_last_default() -> u32 {
    7
}

impl Default for Retention {
    fn default() -> Retention {
        Retention {
            keep_last: keep_last_default(),
            keep_within: None,
        }
    }
}

/// Current state of the schedule.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ImBackupScheduleStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The last time for which the operator has created a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// When the next backup is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,
    /// Point in time of the newest complete backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
    /// Ready: the schedule is valid, its cluster exists, and its last attempt has not failed.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
