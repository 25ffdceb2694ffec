//! Server-side encryption of buckets.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Server-side encryption of the objects that are written to an S3 bucket from now on. If unset,
/// the default encryption of the bucket applies.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.kmsKeyId) || self.mode == 'KMS'").message("encryption.kmsKeyId requires encryption.mode KMS")
)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// S3: the store manages the keys (SSE-S3). KMS: a key management service does (SSE-KMS).
    pub mode: EncryptionMode,
    /// With mode KMS: the ID, alias or ARN of the key. If unset: the default key of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[!-~]+$"), length(max = 2048))]
    pub kms_key_id: Option<String>,
}

/// The manager of the keys.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionMode {
    S3,
    #[serde(rename = "KMS")]
    Kms,
}
