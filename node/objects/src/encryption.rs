//! Server-side encryption of S3 buckets.
//!
//! `object_store` adds the headers to each write and copy. This module sets the configured
//! encryption, checks the variables, and gives the same headers to the uploads of clients.
//!
//! A client uploads with a signed URL, past the library, so the node must tell it these headers. A
//! *purpose* is what a store is for, named by the prefix of its environment variables.

use anyhow::{Context as _, bail};
use carillon_config::Config;
use http::{HeaderMap, HeaderValue};

use crate::settings::{CONFIGURED, ENCRYPTION, KMS_KEY_ID, Settings, Sources};
use crate::{BACKUP_VARIABLES, COLD_VARIABLES, MEDIA_VARIABLES};

/// Sets the encryption for all stores that this process opens later. Only the first call counts.
pub fn set_encryption(config: &Config) {
    let (media, cold) = (config.media.as_ref(), config.cold.as_ref());
    let all = [
        (
            MEDIA_VARIABLES,
            media.and_then(|media| media.encryption.clone()),
        ),
        (
            COLD_VARIABLES,
            cold.and_then(|cold| cold.encryption.clone()),
        ),
        (BACKUP_VARIABLES, config.backups.encryption.clone()),
    ];
    let all = all
        .into_iter()
        .filter_map(|(purpose, own)| Some((purpose, own?)));
    CONFIGURED.get_or_init(|| all.collect());
}

/// The headers that a write to the S3 bucket of these purposes must have; none without encryption.
///
/// # Errors
/// When a variable is invalid.
pub fn encryption_headers(purposes: &[&str]) -> anyhow::Result<HeaderMap> {
    headers(&Sources::new(purposes).read()?)
}

/// Checks the two variables, and converts them to headers. `aws:kms` without a key uses the default
/// key of KMS.
pub(super) fn headers(settings: &Settings) -> anyhow::Result<HeaderMap> {
    let (kind, key) = (settings.get(ENCRYPTION), settings.get(KMS_KEY_ID));
    match (kind, key) {
        (None | Some("AES256"), None) | (Some("aws:kms"), _) => {}
        (None | Some("AES256"), Some(_)) => {
            bail!("{KMS_KEY_ID} has no effect; set {ENCRYPTION}=aws:kms, or remove the key")
        }
        (Some(other), _) => bail!("{ENCRYPTION} is {other:?}; use AES256 or aws:kms"),
    }
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("x-amz-server-side-encryption", kind),
        ("x-amz-server-side-encryption-aws-kms-key-id", key),
    ] {
        if let Some(value) = value {
            let value = HeaderValue::from_str(value);
            let value = value.with_context(|| format!("{KMS_KEY_ID} must be one line of text"))?;
            headers.insert(name, value);
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use carillon_config::{EncryptionConfig, EncryptionMode};

    use super::*;

    /// The values of the headers for backups.
    fn values(variables: &[(&str, &str, &str)]) -> anyhow::Result<Vec<String>> {
        let variable = |(purpose, name, value): &(&str, &str, &str)| {
            (format!("{purpose}{name}"), (*value).to_owned())
        };
        let sources = Sources {
            environment: variables.iter().map(variable).collect(),
            purposes: vec![COLD_VARIABLES.to_owned(), BACKUP_VARIABLES.to_owned()],
            encryption: Vec::new(),
        };
        let found = headers(&sources.read()?)?;
        let text = |value: &HeaderValue| value.to_str().expect("text").to_owned();
        Ok(found.values().map(text).collect())
    }

    #[test]
    fn backups_inherit_encryption_only_as_a_whole() {
        let kms = (COLD_VARIABLES, ENCRYPTION, "aws:kms");
        let key = (COLD_VARIABLES, KMS_KEY_ID, "old");
        assert_eq!(values(&[kms, key]).expect("valid"), ["aws:kms", "old"]);
        let own = (BACKUP_VARIABLES, ENCRYPTION, "AES256");
        assert_eq!(values(&[kms, key, own]).expect("valid"), ["AES256"]);
        assert!(values(&[]).expect("valid").is_empty());
    }

    #[test]
    fn configured_encryption_overrides_variables_and_is_inherited() {
        let config = |mode| EncryptionConfig {
            mode,
            kms_key_id: None,
        };
        let mut sources = Sources {
            environment: vec![(format!("{COLD_VARIABLES}{KMS_KEY_ID}"), "old".to_owned())],
            purposes: vec![COLD_VARIABLES.to_owned(), BACKUP_VARIABLES.to_owned()],
            encryption: Vec::new(),
        };
        for (purpose, mode, kind) in [
            (COLD_VARIABLES, EncryptionMode::S3, "AES256"),
            (BACKUP_VARIABLES, EncryptionMode::Kms, "aws:kms"),
        ] {
            sources.encryption.push((purpose, config(mode)));
            let settings = sources.read().expect("valid");
            assert_eq!(
                (settings.get(ENCRYPTION), settings.get(KMS_KEY_ID)),
                (Some(kind), None)
            );
        }
    }

    #[test]
    fn rejects_encryption_that_would_not_work() {
        assert!(values(&[("", KMS_KEY_ID, "key")]).is_err());
        assert!(values(&[("", ENCRYPTION, "sse-c")]).is_err());
    }
}
