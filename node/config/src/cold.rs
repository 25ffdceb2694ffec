//! `[cold]`: offloading of old messages to an object store.
//!
//! To *offload* is to move messages from the nodes' disks, the *hot tier*, to *segments*: immutable
//! files in the store, the *cold tier*. To *compact* a segment is to rewrite it without its deleted
//! messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_types::ConversationId;
use carillon_types::configured::ConversationKind;
use carillon_types::configured::DEDUP_WINDOW_MS;
use serde::Deserialize;

use crate::{ConfigError, EncryptionConfig, Mode, address};

/// Minimum age: clients may retry a send for this long, and duplicates are detected only in the hot
/// tier.
const AFTER_MIN: Duration = Duration::from_millis(DEDUP_WINDOW_MS as u64);

/// The cold tier. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColdConfig {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`; in development mode
    /// also `file:///DIRECTORY`. Credentials, region and endpoint come from environment variables.
    pub store: String,
    /// Server-side encryption, only for `s3://`. Default: that of the bucket.
    pub encryption: Option<EncryptionConfig>,
    /// Age at which the nodes offload messages, or `never`. Default: 90d.
    #[serde(default)]
    pub offload_after: OffloadAfter,
    /// The same by kind of conversation: `direct`, `group`, `channel`, `support`, `team`,
    /// `broadcast`.
    #[serde(default)]
    pub offload_after_by_kind: BTreeMap<Kind, OffloadAfter>,
    /// IDs of conversations whose messages are not offloaded automatically.
    #[serde(default)]
    pub excluded_conversations: BTreeSet<String>,
    /// The newest entries of each conversation that are never offloaded, at least 1. Default: 64.
    #[serde(default = "default_hot_entries_min")]
    pub hot_entries_min: u64,
    /// If the state of a shard has more bytes than this, the nodes offload its messages at the
    /// minimum age: 7 days, and `clients.inbox_ttl`. 0: no limit. Default: 0.
    #[serde(default)]
    pub hot_shard_bytes_max: u64,
    /// Time for which a shard waits after it has offloaded less than 8 MiB, so that there are few
    /// files. Default: 24h.
    ///
    /// For tests and `carillon dev` only.
    #[serde(default = "default_batch_linger", with = "humantime_serde")]
    pub batch_linger: Duration,
    /// Time after which the nodes compact a segment with deleted messages, or with a quarter of
    /// expired ones. Default: 30d.
    #[serde(default = "default_compact_after", with = "humantime_serde")]
    pub compact_after: Duration,
    /// Time between two scans for old messages. Default: 10m.
    ///
    /// For tests only.
    #[serde(default = "default_scan_interval", with = "humantime_serde")]
    pub scan_interval: Duration,
    /// Size of the memory cache for old messages, in bytes. Default: 67108864.
    #[serde(default = "default_cache_bytes")]
    pub cache_bytes: u64,
    /// Size of the disk cache for old messages, in bytes, at most a 32nd of the disk. Default:
    /// 268435456.
    #[serde(default = "default_disk_cache_bytes")]
    pub disk_cache_bytes: u64,
    /// Time after which the nodes delete files that no shard refers to. At least an hour, except in
    /// development mode. Default: 24h.
    #[serde(default = "default_orphan_ttl", with = "humantime_serde")]
    pub orphan_ttl: Duration,
}

/// Age at which messages are offloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum OffloadAfter {
    /// At this age.
    Age(Duration),
    /// Never.
    Never,
}

impl Default for OffloadAfter {
    fn default() -> Self {
        OffloadAfter::Age(Duration::from_secs(90 * 24 * 60 * 60))
    }
}

impl TryFrom<String> for OffloadAfter {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text == "never" {
            return Ok(OffloadAfter::Never);
        }
        let age = humantime::parse_duration(&text);
        age.map(OffloadAfter::Age)
            .map_err(|_| format!("{text:?} is neither a time like 90d nor \"never\""))
    }
}

/// A kind of conversation whose messages may be offloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Direct conversations.
    Direct,
    /// Groups.
    Group,
    /// Channels.
    Channel,
    /// Conversations of a support team.
    Team,
    /// Support conversations with a customer.
    Support,
    /// Broadcasts of the application backend.
    Broadcast,
}

impl Kind {
    /// The setting that applies to a kind. Threads follow groups, and the posts of users follow
    /// channels. `None`: never offloaded.
    fn of(kind: ConversationKind) -> Option<Self> {
        match kind {
            ConversationKind::Direct => Some(Kind::Direct),
            ConversationKind::Group | ConversationKind::Thread => Some(Kind::Group),
            ConversationKind::Channel | ConversationKind::Posts => Some(Kind::Channel),
            ConversationKind::SupportTeam => Some(Kind::Team),
            ConversationKind::Support => Some(Kind::Support),
            ConversationKind::Broadcast => Some(Kind::Broadcast),
            // Rooms keep few messages, and only for a short time.
            ConversationKind::Room => None,
        }
    }
}

fn default_hot_entries_min() -> u64 {
    64
}

fn default_batch_linger() -> Duration {
    Duration::from_secs(24 * 60 * 60)
}

fn default_compact_after() -> Duration {
    Duration::from_secs(30 * 24 * 60 * 60)
}

fn default_scan_interval() -> Duration {
    Duration::from_secs(10 * 60)
}

fn default_cache_bytes() -> u64 {
    64 << 20
}

fn default_disk_cache_bytes() -> u64 {
    256 << 20
}

fn default_orphan_ttl() -> Duration {
    Duration::from_secs(24 * 60 * 60)
}

impl ColdConfig {
    /// The age at which messages of a kind of conversation are offloaded.
    pub fn offload_after(&self, kind: ConversationKind) -> OffloadAfter {
        match Kind::of(kind) {
            None => OffloadAfter::Never,
            Some(kind) => self
                .offload_after_by_kind
                .get(&kind)
                .copied()
                .unwrap_or(self.offload_after),
        }
    }

    /// The minimum age for offloading. A device that returns within `inbox_ttl` fetches the
    /// messages that its inbox refers to, so these must still be on the nodes.
    pub fn offload_after_min(inbox_ttl: Duration) -> Duration {
        inbox_ttl.max(AFTER_MIN)
    }

    pub(super) fn validate(&self, mode: Mode, inbox_ttl: Duration) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if let Some(problem) = address::problem(&self.store, mode) {
            return invalid("cold.store", problem);
        }

        let min = Self::offload_after_min(inbox_ttl);
        let ages = self
            .offload_after_by_kind
            .values()
            .chain([&self.offload_after]);
        for after in ages {
            if let OffloadAfter::Age(age) = after
                && *age < min
            {
                let problem = format!(
                    "has {age:?}, must be at least {min:?}: 7 days, and clients.inbox_ttl, so that \
                     returning devices find new messages on the nodes"
                );
                return invalid("cold.offload_after", problem);
            }
        }

        if self.hot_entries_min == 0 {
            return invalid("cold.hot_entries_min", "is 0, must be at least 1".into());
        }
        for id in &self.excluded_conversations {
            if let Err(error) = ConversationId::copied(id) {
                return invalid(
                    "cold.excluded_conversations",
                    format!("has the invalid id {id:?}: {error}"),
                );
            }
        }
        if self.scan_interval.is_zero() {
            return invalid("cold.scan_interval", "is 0s, must be more".into());
        }

        // An upload must get its references well within this time, or its file could be deleted.
        // Tests need a short one.
        let min = match mode {
            Mode::Production => Duration::from_secs(60 * 60),
            Mode::Development => Duration::from_secs(1),
        };
        if self.orphan_ttl < min {
            return invalid("cold.orphan_ttl", format!("must be at least {min:?}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn parse(text: &str, mode: Mode) -> Result<ColdConfig, String> {
        let config: ColdConfig = toml::from_str(text).map_err(|error| error.to_string())?;
        let valid = config.validate(mode, 30 * DAY);
        valid.map(|()| config).map_err(|error| error.to_string())
    }

    #[test]
    fn offload_age_can_differ_by_conversation_kind() {
        let text = "store = \"s3://chat/old\"\noffload_after = \"60d\"\n[offload_after_by_kind]\ndirect = \"never\"\nchannel = \"31d\"";
        let config = parse(text, Mode::Production).expect("valid");
        for (kind, after) in [
            (ConversationKind::Direct, OffloadAfter::Never),
            (ConversationKind::Channel, OffloadAfter::Age(31 * DAY)),
            (ConversationKind::Group, OffloadAfter::Age(60 * DAY)),
            (ConversationKind::Room, OffloadAfter::Never),
        ] {
            assert_eq!(config.offload_after(kind), after, "{kind:?}");
        }
    }

    #[test]
    fn rejects_invalid_cold_configuration() {
        let bucket = r#"store = "s3://chat/old""#;
        parse(r#"store = "file:///tmp/a b""#, Mode::Development).expect("a directory");
        for (text, field) in [
            (r#"store = "file:///tmp""#.to_owned(), "cold.store"),
            (r#"store = "https://example.com""#.to_owned(), "cold.store"),
            (
                format!("{bucket}\noffload_after = \"29d\""),
                "cold.offload_after",
            ),
            (format!("{bucket}\noffload_after = \"soon\""), "soon"),
            (
                format!("{bucket}\nhot_entries_min = 0"),
                "cold.hot_entries_min",
            ),
            (format!("{bucket}\norphan_ttl = \"1m\""), "cold.orphan_ttl"),
            (
                format!("{bucket}\nexcluded_conversations = [\"a b\"]"),
                "cold.excluded_conversations",
            ),
            (
                format!("{bucket}\n[offload_after_by_kind]\nroom = \"90d\""),
                "room",
            ),
            (format!("{bucket}\nsurprise = 1"), "surprise"),
        ] {
            let error = parse(&text, Mode::Production).expect_err(field);
            assert!(error.contains(field), "{error}");
        }
    }
}
