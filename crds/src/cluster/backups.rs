//! Backups: access to their object stores, the log archive, and the backup that a new cluster
//! restores.
//!
//! These are parts of the spec of an `ImCluster`. The rules are CEL, which the API server checks at
//! each change; `oldSelf` is the object before it. `status.clusterId` is set once the cluster
//! exists, and a restore in place changes it when the restored cluster serves.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::encryption::Encryption;
use super::schema::{DURATION_PATTERN, STORE_PATTERN};
use super::security::{SecretKey, SecretRef};
use crate::duration::{Duration, cel_at_least};
use crate::limits::ARCHIVE_INTERVAL_MIN;

/// Access to the object stores of backups, for ImBackups and spec.restore. If unset,
/// the nodes use the settings of spec.cold, or the identity of the Pods. A change restarts the
/// nodes one by one.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// Region of an S3 bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// URL of an S3-compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^\s]+$"), length(max = 2048))]
    pub endpoint: Option<String>,
    /// Secret with the credentials, as in spec.cold.secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretRef>,
    /// Private CAs of the store, in PEM. The nodes also trust the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Server-side encryption of backups and the log archive in s3:// stores. If unset: that of
    /// spec.cold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Continuous archive of the Raft logs, for point-in-time recovery. If unset, you can only
    /// restore the backups that you create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_archive: Option<LogArchive>,
    /// Ledger of erasures and bans, which a restore applies. If unset, it is in the store of
    /// logArchive. Without both, a restore undoes all later erasures and bans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<Ledger>,
}

/// Keeps the erasures, deleted accounts, bans and revoked tokens, with IDs and no content.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Ledger {
    /// Bucket and prefix of the ledger, which may be those of the backups: s3://BUCKET/PREFIX,
    /// gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
    #[schemars(
        regex(pattern = STORE_PATTERN),
        length(max = 255)
    )]
    pub store: String,
}

/// Copies the Raft logs of all shards to an object store, and creates a backup there each day. A
/// new cluster can then start from any point in time.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct LogArchive {
    /// Bucket and prefix of the archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX.
    #[schemars(
        regex(pattern = STORE_PATTERN),
        length(max = 255)
    )]
    pub store: String,
    /// Time between two checkpoints: the most that you lose if all nodes lose their volumes. At
    /// least 1s.
    #[serde(default = "interval_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(cel_at_least(ARCHIVE_INTERVAL_MIN)).message("spec.backups.logArchive.interval must be at least 1s"))]
    pub interval: Duration,
    /// How far back you can restore.
    #[serde(default = "retention_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub retention: Duration,
}

fn interval_default() -> Duration {
    Duration::from_secs(5)
}

fn retention_default() -> Duration {
    Duration::from_secs(7 * 24 * 3600)
}

/// When `spec.restore` may change, as a rule of the whole object.
pub(super) const RESTORE_CHANGE_RULE: &str = concat!(
    // `spec.restore` is unchanged.
    "(has(self.spec.restore) ? has(oldSelf.spec.restore) && self.spec.restore == oldSelf.spec.restore",
    " : !has(oldSelf.spec.restore))",
    " || (has(oldSelf.status) && has(oldSelf.status.clusterId)",
    // Or the cluster exists, and one of three cases holds. `replacesCluster` confirms the loss of
    // exactly this cluster's data.
    " && ((has(self.spec.restore) && has(self.spec.restore.replacesCluster)",
    " && self.spec.restore.replacesCluster == oldSelf.status.clusterId)",
    // Or the field is removed. Or a restore in place is set back before it ends: the old
    // `replacesCluster` is still the cluster's id.
    " || !has(self.spec.restore) || (has(oldSelf.spec.restore) && has(oldSelf.spec.restore.replacesCluster)",
    " && oldSelf.spec.restore.replacesCluster == oldSelf.status.clusterId)",
    // Or the field contradicts the data on retained volumes, and the user corrects it.
    " || (has(oldSelf.status.problems) && oldSelf.status.problems.exists(p, p.kind == 'OriginMismatch'))))",
);

/// The backup from which the cluster starts. The nodes are ready once they have restored all of it.
/// For an existing cluster, it needs replacesCluster. A new cluster with the role Standby replicates
/// the log archive of this store instead.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Bucket and prefix of the backups: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX.
    #[schemars(
        regex(pattern = STORE_PATTERN),
        length(max = 255)
    )]
    pub store: String,
    /// The backup, CLUSTER/NAME, from status.backup of an ImBackup. If unset: the newest
    /// one. Required if the store has backups of several clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^[0-9A-Za-z-]{1,64}/[0-9A-Za-z-]{1,200}$"),
        length(max = 265)
    )]
    pub backup: Option<String>,
    /// Point in time to restore, such as 2026-12-31T23:59:59Z. Requires a log archive in the store.
    /// If unset: the time of the backup. Leave it unset for a new standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d{1,9})?Z$"),
        length(max = 30)
    )]
    pub target_time: Option<String>,
    /// Confirms a restore in place: the value of status.clusterId. The operator verifies the
    /// backup, and restores it on new volumes. When they serve, it DELETES ALL VOLUMES of the
    /// cluster with this ID. Until then you can set spec.restore back. The result has a new ID, so
    /// this happens once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub replaces_cluster: Option<String>,
    /// Bucket and prefix of the ledger, if it has moved since the backup. If unset: those that the
    /// backup names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = STORE_PATTERN),
        length(max = 255)
    )]
    pub ledger_store: Option<String>,
    /// Undoes all later erasures, deletions, bans and revocations, for example after a mistaken
    /// erasure. Leave it unset for a new standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omit_ledger: Option<bool>,
}

/// When `spec.role` may change: always, except while a cluster is created from `spec.restore`. The
/// role decides whether the first members restore a backup or become a standby, and they must
/// agree. If it was `PrimaryByFailover`, none of them has started, so it may be corrected.
pub(super) const ROLE_CHANGE_RULE: &str = concat!(
    "self.spec.role == oldSelf.spec.role || (has(oldSelf.status) && has(oldSelf.status.clusterId))",
    " || !has(oldSelf.spec.restore) || oldSelf.spec.role == 'PrimaryByFailover'",
);

/// Whether a cluster should accept writes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Primary,
    Standby,
    PrimaryByFailover,
}
