//! `spec.media` of an `ImCluster`: the object store for uploaded files. The doc comments become the
//! schema, and the API server checks each `Rule`, a CEL expression.
//!
//! The nodes check these limits again in `node/config/src/media.rs`, so change both places. Two
//! limits come from S3: one upload request takes at most 5Gi, and a signed URL lasts at most 168h.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::encryption::Encryption;
use super::schema::DURATION_PATTERN;
use super::security::{SecretKey, SecretRef};
use crate::duration::{Duration, cel_at_least, cel_at_most, cel_seconds};
use crate::limits::{URL_TTL_MAX, URL_TTL_MIN};
use crate::quantity::SIZE_PATTERN;

/// Lets clients upload files and refer to them in messages. Clients transfer the files directly to
/// and from an S3 bucket, with URLs that the nodes sign. A change restarts the nodes one by one.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new(format!("{} >= {}", cel_seconds("self.orphanTtl"), cel_seconds("self.urlTtl"))).message("spec.media.orphanTtl must be at least spec.media.urlTtl: a client may send a file until its URL expires"),
    validation = Rule::new(format!("!has(self.retention) || {} >= {}", cel_seconds("self.retention"), cel_seconds("self.orphanTtl"))).message("spec.media.retention must be at least spec.media.orphanTtl; leave it unset to keep files without limit"),
    validation = Rule::new("!has(self.maxUploadSizePerDay) || quantity(self.maxUploadSizePerDay).compareTo(quantity('0')) == 0 || quantity(self.maxUploadSizePerDay).compareTo(quantity(self.maxUploadSize)) >= 0").message("spec.media.maxUploadSizePerDay must be 0, or at least maxUploadSize")
)]
#[serde(rename_all = "camelCase")]
pub struct Media {
    /// Bucket and prefix: s3://BUCKET/PREFIX.
    #[schemars(
        regex(pattern = r"^s3://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$"),
        length(max = 1024)
    )]
    pub store: String,
    /// Region of the bucket. If unset: the region of the Pods' identity, or us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// URL of an S3-compatible store. Clients must be able to reach it, too. If unset: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^\s]+$"), length(max = 2048))]
    pub endpoint: Option<String>,
    /// Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. The nodes use changed keys
    /// without a restart. If unset, the Pods use the identity of their ServiceAccount: see
    /// podTemplate.serviceAccountName.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretRef>,
    /// Private CAs of the store, in PEM. The nodes also trust the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Server-side encryption of the files. Browsers then send its headers, which the CORS rule of
    /// the bucket must allow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Maximum size of a file, up to 5Gi.
    #[serde(default = "max_upload_size_default")]
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new("quantity(self).compareTo(quantity('1')) >= 0 && quantity(self).compareTo(quantity('5Gi')) <= 0").message("spec.media.maxUploadSize must be from 1 to 5Gi"))]
    pub max_upload_size: String,
    /// Maximum size of all files that a user uploads in a day: at least maxUploadSize, or 0 for no
    /// limit. If unset: 20 times maxUploadSize.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub max_upload_size_per_day: Option<String>,
    /// Allowed MIME types, such as application/pdf or image/*. If unset: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(regex(pattern = r"^[^\s/]+/[^\s/]+$"), length(max = 255))
    )]
    pub types: Vec<String>,
    /// Lifetime of upload and download URLs, from 1s to 168h.
    #[serde(default = "url_ttl_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(format!("{} && {}", cel_at_least(URL_TTL_MIN), cel_at_most(URL_TTL_MAX))).message("spec.media.urlTtl must be from 1s to 168h"))]
    pub url_ttl: Duration,
    /// Time after which a file is deleted that no message refers to.
    #[serde(default = "orphan_ttl_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub orphan_ttl: Duration,
    /// Time after which a file is deleted that a message refers to, counted from the first
    /// reference. If unset: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub retention: Option<Duration>,
    /// In a restored cluster: also delete the files that were uploaded to its source. Set it only
    /// if the source no longer uses this bucket and prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_restored_files: Option<bool>,
}

fn max_upload_size_default() -> String {
    "100Mi".to_owned()
}

fn url_ttl_default() -> Duration {
    Duration::from_secs(15 * 60)
}

fn orphan_ttl_default() -> Duration {
    Duration::from_secs(24 * 3600)
}
