//! Server-side encryption of S3 buckets, and `[backups]`.
//!
//! The nodes encrypt nothing themselves: they ask S3 to encrypt what they write. A setting that
//! would have no effect is an error, so that an operator does not take plain data for encrypted.

use serde::Deserialize;

use crate::{Config, ConfigError};

/// Maximum length of the id of a KMS key, in bytes.
const KMS_KEY_ID_BYTES_MAX: usize = 2_048;

/// Server-side encryption of the objects that the nodes write to an S3 bucket.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncryptionConfig {
    /// The manager of the keys.
    pub mode: EncryptionMode,
    /// With `kms`: the ID, alias or ARN of the key. Default: the default key of the store.
    pub kms_key_id: Option<String>,
}

/// The manager of the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionMode {
    /// The store: SSE-S3.
    S3,
    /// A key management service: SSE-KMS.
    Kms,
}

/// The settings for all stores of backups and of the log archive. The same on all nodes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupsConfig {
    /// Server-side encryption in `s3://` stores. Default: `cold.encryption`.
    pub encryption: Option<EncryptionConfig>,
}

impl EncryptionConfig {
    /// What is wrong with it. `store` is its only store, if it has one.
    fn problem(&self, store: Option<&str>) -> Option<&'static str> {
        if store.is_some_and(|store| !store.starts_with("s3://")) {
            return Some("needs an s3:// store; set the key of other stores on their bucket");
        }
        let id = self.kms_key_id.as_ref()?;
        if self.mode != EncryptionMode::Kms {
            return Some("has a kms_key_id without effect; set mode = \"kms\", or remove the key");
        }
        let is_valid = (1..=KMS_KEY_ID_BYTES_MAX).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_graphic());
        (!is_valid).then_some("needs a kms_key_id of 1 to 2048 ASCII characters without spaces")
    }
}

impl Config {
    pub(crate) fn validate_encryption(&self) -> Result<(), ConfigError> {
        let check = |field, encryption: Option<&EncryptionConfig>, store: Option<&str>| {
            let problem = encryption.and_then(|encryption| encryption.problem(store));
            problem.map_or(Ok(()), |problem| {
                let problem = problem.to_owned();
                Err(ConfigError::Invalid { field, problem })
            })
        };
        if let Some(media) = &self.media {
            check(
                "media.encryption",
                media.encryption.as_ref(),
                Some(media.store.as_str()),
            )?;
        }
        if let Some(cold) = &self.cold {
            check(
                "cold.encryption",
                cold.encryption.as_ref(),
                Some(cold.store.as_str()),
            )?;
        }
        // Each backup request names its own store, so there is no URL to check here.
        check("backups.encryption", self.backups.encryption.as_ref(), None)
    }
}
