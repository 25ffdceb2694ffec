//! `[log_archive]`: continuous log archiving to an object store.
//!
//! A **checkpoint** stores the log position of every shard at one point in time. A restore loads a
//! backup, and replays the archived logs through a checkpoint.

use std::time::Duration;

use serde::Deserialize;

use crate::{ConfigError, Mode, address};

/// Each checkpoint pauses all shards for some milliseconds.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The log archive, from which a new cluster can restore any point in time. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogArchiveConfig {
    /// The object store, as in `cold.store`. It also has the backups.
    pub store: String,
    /// Time between two checkpoints: the most that is lost if all nodes lose their disks. Default:
    /// 5s.
    #[serde(default = "default_interval", with = "humantime_serde")]
    pub interval: Duration,
    /// Time between two backups. A restore replays the log since the last one. Default: 24h.
    #[serde(default = "default_backup_interval", with = "humantime_serde")]
    pub backup_interval: Duration,
    /// How far back points in time can be restored. Default: 7d.
    #[serde(default = "default_retention", with = "humantime_serde")]
    pub retention: Duration,
}

fn default_interval() -> Duration {
    Duration::from_secs(5)
}

fn default_backup_interval() -> Duration {
    Duration::from_secs(24 * 60 * 60)
}

fn default_retention() -> Duration {
    Duration::from_secs(7 * 24 * 60 * 60)
}

impl LogArchiveConfig {
    pub(super) fn validate(&self, mode: Mode) -> Result<(), ConfigError> {
        let invalid = |field, problem| Err(ConfigError::Invalid { field, problem });
        if let Some(problem) = address::problem(&self.store, mode) {
            return invalid("log_archive.store", problem);
        }
        if self.interval < INTERVAL_MIN {
            let problem = format!("is {:?}, must be at least {INTERVAL_MIN:?}", self.interval);
            return invalid("log_archive.interval", problem);
        }
        if self.backup_interval < self.interval {
            let problem = "is less than log_archive.interval, must be at least that".to_owned();
            return invalid("log_archive.backup_interval", problem);
        }
        Ok(())
    }
}
