//! The cold tier: an object store for old messages.
//!
//! This is `spec.cold` of an `ImCluster`, and the doc comments become its schema. To offload is to
//! move messages there, into files that are called segments. The API server checks each `Rule`.
//!
//! The rules here check only the minimum of 24 hours. The node's own check is stricter: it requires
//! 7 days and `clients.inbox_ttl`. So the API server accepts some ages that the nodes reject.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::encryption::Encryption;
use super::schema::{DURATION_OR_NEVER_PATTERN, DURATION_PATTERN};
use super::security::{SecretKey, SecretRef};
use crate::duration::{Duration, cel_at_least};
use crate::limits::OFFLOAD_AFTER_MIN;
use crate::quantity::SIZE_PATTERN;

/// Moves old messages from the nodes' volumes to an object store. Clients read them as before. The
/// store has the only copy of these messages: the cluster is Stalled if you remove it, or name one
/// that lacks them. A change restarts the nodes one by one.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.encryption) || self.store.startsWith('s3://')").message("spec.cold.encryption requires an s3:// store; set the key of other stores on their bucket")
)]
#[serde(rename_all = "camelCase")]
pub struct ColdTier {
    /// Bucket and prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
    #[schemars(
        regex(pattern = r"^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$"),
        length(max = 1024)
    )]
    pub store: String,
    /// Region of an S3 bucket. If unset: the region of the Pods' identity, or us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// URL of an S3-compatible store. If unset: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^\s]+$"), length(max = 2048))]
    pub endpoint: Option<String>,
    /// Secret with the credentials, under their usual names: AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or AZURE_STORAGE_ACCOUNT_NAME and
    /// AZURE_STORAGE_ACCOUNT_KEY. The nodes use changed keys without a restart. If unset, the
    /// Pods use the identity of their ServiceAccount: see podTemplate.serviceAccountName.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretRef>,
    /// Private CAs of the store, in PEM. The nodes also trust the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Server-side encryption of the segments. Only for s3:// stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Age at which messages are offloaded. The nodes require at least 168h, and at least
    /// config.clients.inbox_ttl (default 720h).
    #[serde(default = "offload_after_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(cel_at_least(OFFLOAD_AFTER_MIN)).message("spec.cold.offloadAfter must be at least 24h"))]
    pub offload_after: Duration,
    /// Overrides offloadAfter for some kinds of conversations: an age, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offload_after_by_kind: Option<OffloadAfterByKind>,
    /// IDs of conversations whose messages are never offloaded automatically.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1_000), inner(length(min = 1, max = 256)))]
    pub excluded_conversations: Vec<String>,
    /// Maximum size of a shard's state on a node's volume. In larger shards, messages are offloaded
    /// at the minimum age. If unset, only the age counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub hot_shard_size_max: Option<String>,
}

/// The CEL rule of an age. A node detects the retry of a send only while the message is on its
/// volume, so ages have a minimum.
fn age_rule() -> String {
    format!("self == 'never' || {}", cel_at_least(OFFLOAD_AFTER_MIN))
}

/// Age at which messages are offloaded, by kind of conversation. Messages of rooms are never
/// offloaded.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct OffloadAfterByKind {
    /// Direct conversations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.direct must be at least 24h, or never"))]
    pub direct: Option<String>,
    /// Groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.group must be at least 24h, or never"))]
    pub group: Option<String>,
    /// Channels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.channel must be at least 24h, or never"))]
    pub channel: Option<String>,
    /// Support conversations of customers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.support must be at least 24h, or never"))]
    pub support: Option<String>,
    /// Support teams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.team must be at least 24h, or never"))]
    pub team: Option<String>,
    /// Broadcasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(age_rule()).message("spec.cold.offloadAfterByKind.broadcast must be at least 24h, or never"))]
    pub broadcast: Option<String>,
}

impl OffloadAfterByKind {
    /// The configured ages, with the name of the kind.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("direct", &self.direct),
            ("group", &self.group),
            ("channel", &self.channel),
            ("support", &self.support),
            ("team", &self.team),
            ("broadcast", &self.broadcast),
        ];
        all.into_iter()
            .filter_map(|(kind, after)| Some((kind, after.as_deref()?)))
    }
}

fn offload_after_default() -> Duration {
    Duration::from_secs(90 * 24 * 3600)
}
