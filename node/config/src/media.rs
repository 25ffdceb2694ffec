//! `[media]`: storage for files that clients upload.
//!
//! The store is a bucket, which clients reach directly with signed URLs. This file validates the
//! section, and computes how much a caller may upload in a day.

use std::path::Path;
use std::time::Duration;

use carillon_auth::caller::Caller;
use serde::Deserialize;

use crate::{ConfigError, EncryptionConfig, Mode, address};

/// Maximum size of one upload request, and of one copy, in S3.
const UPLOAD_BYTES_MAX: u64 = 5 << 30;
/// The default of `upload_bytes_per_day`, in files of the maximum size.
const LARGEST_FILES_PER_DAY: u64 = 20;
/// A file counts for at least this fraction of `upload_bytes_per_day`, so that the number of a
/// user's files has a limit, too.
const FILES_PER_DAY_MAX: u64 = 10_000;
/// Maximum lifetime of a signed URL in S3.
const URL_TTL_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const URL_TTL_MIN: Duration = Duration::from_secs(1);

/// Storage for files that clients upload. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MediaConfig {
    /// `s3://BUCKET/PREFIX`; in development mode also `file:///DIRECTORY`. Credentials, region and
    /// endpoint come from environment variables, such as `AWS_ACCESS_KEY_ID`.
    pub store: String,
    /// Server-side encryption, only for `s3://`. Default: that of the bucket.
    pub encryption: Option<EncryptionConfig>,
    /// Maximum size of a file, in bytes. Default: 104857600.
    #[serde(default = "default_upload_bytes_max")]
    pub upload_bytes_max: u64,
    /// Maximum size of all files that a user uploads in a day, in bytes; 0: no limit. Default: 20
    /// times `upload_bytes_max`, and no limit for callers without authentication.
    #[serde(default)]
    pub upload_bytes_per_day: Option<u64>,
    /// Allowed MIME types, for example `application/pdf` or `image/*`. Default: all.
    #[serde(default)]
    pub types: Vec<String>,
    /// Lifetime of upload and download URLs. Default: 15m.
    #[serde(default = "default_url_ttl", with = "humantime_serde")]
    pub url_ttl: Duration,
    /// Time after which the nodes delete a file that no message refers to. Default: 24h.
    #[serde(default = "default_orphan_ttl", with = "humantime_serde")]
    pub orphan_ttl: Duration,
    /// Time after the first reference after which the nodes delete a file that a message refers to.
    /// Default: no limit.
    #[serde(default, with = "humantime_serde::option")]
    pub retention: Option<Duration>,
    /// In a restored cluster: also delete the files that were uploaded to its source. Set it only
    /// if the source no longer uses this store. Default: false.
    #[serde(default)]
    pub delete_restored_files: bool,
}

/// What a user may upload in a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadBudget {
    /// The size of all files together, in bytes.
    pub bytes_per_day: u64,
}

impl UploadBudget {
    /// The part of the budget that a file takes, in bytes.
    pub fn price_bytes(self, size_bytes: u64) -> u64 {
        size_bytes.max(self.bytes_per_day / FILES_PER_DAY_MAX)
    }
}

fn default_upload_bytes_max() -> u64 {
    100 << 20
}

fn default_url_ttl() -> Duration {
    Duration::from_secs(15 * 60)
}

fn default_orphan_ttl() -> Duration {
    Duration::from_secs(24 * 60 * 60)
}

impl MediaConfig {
    /// The directory with the files, if the store is one.
    pub fn directory(&self) -> Option<&Path> {
        address::directory(&self.store)
    }

    /// The budget of a caller; `None`: no limit. Application backends and operators have no limit.
    pub fn budget(&self, caller: &Caller) -> Option<UploadBudget> {
        // `validate` limits `upload_bytes_max` to 5 GiB, so this cannot overflow.
        let usual = LARGEST_FILES_PER_DAY * self.upload_bytes_max;
        let bytes_per_day = match caller {
            Caller::User(_) | Caller::Tenant(..) | Caller::Console(_) => {
                self.upload_bytes_per_day.unwrap_or(usual)
            }
            // Authentication is off, so only a configured budget applies.
            Caller::Anyone => self.upload_bytes_per_day?,
            Caller::Backend(_) | Caller::Operator(_) | Caller::Local => return None,
        };
        (bytes_per_day > 0).then_some(UploadBudget { bytes_per_day })
    }

    pub(super) fn validate(&self, mode: Mode) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        match self.directory() {
            Some(_) if mode == Mode::Production => {
                let problem = "is a directory, which only nodes in development mode (--dev) serve: \
                               use a bucket, s3://BUCKET/PREFIX";
                return invalid("media.store", problem.into());
            }
            Some(directory) if !directory.is_absolute() => {
                let problem = format!("is {:?}, must be file:///DIRECTORY", self.store);
                return invalid("media.store", problem);
            }
            Some(_) => {}
            None => {
                let uri: Option<http::Uri> = self.store.parse().ok();
                let scheme = uri.as_ref().and_then(http::Uri::scheme_str);
                if scheme != Some("s3") {
                    let problem = format!("is {:?}, must be s3://BUCKET/PREFIX", self.store);
                    return invalid("media.store", problem);
                }
            }
        }

        if !(1..=UPLOAD_BYTES_MAX).contains(&self.upload_bytes_max) {
            let problem = format!(
                "is {}, must be 1 to {UPLOAD_BYTES_MAX}",
                self.upload_bytes_max
            );
            return invalid("media.upload_bytes_max", problem);
        }
        // Such a budget would never admit a file of the maximum size. 0 means no limit.
        if let Some(per_day) = self.upload_bytes_per_day
            && (1..self.upload_bytes_max).contains(&per_day)
        {
            let problem = format!(
                "is {per_day}, less than media.upload_bytes_max; raise it, or use 0 for no limit"
            );
            return invalid("media.upload_bytes_per_day", problem);
        }
        if let Some(wrong) = self.types.iter().find(|pattern| !pattern.contains('/')) {
            let problem = format!("has {wrong:?}, must be like image/png or image/*");
            return invalid("media.types", problem);
        }

        if !(URL_TTL_MIN..=URL_TTL_MAX).contains(&self.url_ttl) {
            let problem = format!(
                "is {:?}, must be {URL_TTL_MIN:?} to {URL_TTL_MAX:?}",
                self.url_ttl
            );
            return invalid("media.url_ttl", problem);
        }
        // A file that is uploaded just before its URL expires must live until the message is sent.
        if self.orphan_ttl < self.url_ttl {
            let problem = format!("is {:?}, less than media.url_ttl", self.orphan_ttl);
            return invalid("media.orphan_ttl", problem);
        }
        if self.retention.is_some_and(|kept| kept < self.orphan_ttl) {
            let problem = "is less than media.orphan_ttl; remove it to keep files without limit";
            return invalid("media.retention", problem.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, mode: Mode) -> Result<(), String> {
        let config: MediaConfig = toml::from_str(text).map_err(|error| error.to_string())?;
        config.validate(mode).map_err(|error| error.to_string())
    }

    #[test]
    fn rejects_invalid_media_configuration() {
        let bucket = r#"store = "s3://chat/media""#;
        for more in ["", "types = [\"image/*\"]", "retention = \"365d\""] {
            check(&format!("{bucket}\n{more}"), Mode::Production).expect(more);
        }
        check(r#"store = "file:///tmp/a b""#, Mode::Development).expect("a directory");
        for (text, field) in [
            (r#"store = "file:///tmp""#.to_owned(), "media.store"),
            (r#"store = "https://example.com""#.to_owned(), "media.store"),
            (r#"store = "chat""#.to_owned(), "media.store"),
            (
                format!("{bucket}\nupload_bytes_max = 0"),
                "media.upload_bytes_max",
            ),
            (
                format!("{bucket}\nupload_bytes_per_day = 5"),
                "media.upload_bytes_per_day",
            ),
            (format!("{bucket}\ntypes = [\"image\"]"), "media.types"),
            (format!("{bucket}\nurl_ttl = \"8d\""), "media.url_ttl"),
            (format!("{bucket}\norphan_ttl = \"1m\""), "media.orphan_ttl"),
            (format!("{bucket}\nretention = \"0s\""), "media.retention"),
            (format!("{bucket}\nsurprise = 1"), "surprise"),
        ] {
            let error = check(&text, Mode::Production).expect_err(field);
            assert!(error.contains(field), "{error}");
        }
        let relative = check(r#"store = "file://media""#, Mode::Development);
        assert!(relative.is_err());
    }

    #[test]
    fn budget_applies_in_development_mode_only_when_configured() {
        let budget = |more: &str, caller| {
            let text = format!("store = 's3://chat'\n{more}");
            let config: MediaConfig = toml::from_str(&text).expect("valid TOML");
            config.budget(&caller).map(|budget| budget.bytes_per_day)
        };
        assert_eq!(budget("", Caller::Anyone), None);
        assert_eq!(budget("upload_bytes_per_day = 0", Caller::Anyone), None);
        assert_eq!(budget("upload_bytes_per_day = 7", Caller::Anyone), Some(7));
        assert_eq!(budget("upload_bytes_per_day = 7", Caller::Local), None);
    }

    #[test]
    fn small_files_cannot_exceed_the_daily_number_of_files() {
        let budget = UploadBudget {
            bytes_per_day: 9 * FILES_PER_DAY_MAX,
        };
        assert_eq!([1, 9, 10].map(|size| budget.price_bytes(size)), [9, 9, 10]);
    }
}
