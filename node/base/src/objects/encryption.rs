//! Server-side encryption of S3 buckets.
//!
//! `object_store` adds the headers to each write and copy. This module checks the variables, and
//! gives the same headers to the uploads of clients.

use anyhow::{Context as _, bail};
use http::{HeaderMap, HeaderValue};

use crate::objects::settings::{ENCRYPTION, KMS_KEY_ID, Settings, Sources};

/// The headers that a write to the S3 bucket of these purposes must have; none without encryption.
///
/// # Errors
/// When a variable is invalid.
pub fn encryption_headers(purposes: &[&str]) -> anyhow::Result<HeaderMap> {
    headers(&Sources::new(purposes).read()?)
}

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
    use super::*;
    use crate::objects::{BACKUP_VARIABLES, COLD_VARIABLES};

    /// The values of the headers for backups.
    fn values(variables: &[(&str, &str, &str)]) -> anyhow::Result<Vec<String>> {
        let variable = |(purpose, name, value): &(&str, &str, &str)| {
            (format!("{purpose}{name}"), (*value).to_owned())
        };
        let sources = Sources {
            environment: variables.iter().map(variable).collect(),
            purposes: vec![COLD_VARIABLES.to_owned(), BACKUP_VARIABLES.to_owned()],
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
    fn rejects_encryption_that_would_not_work() {
        assert!(values(&[("", KMS_KEY_ID, "key")]).is_err());
        assert!(values(&[("", ENCRYPTION, "sse-c")]).is_err());
    }
}
