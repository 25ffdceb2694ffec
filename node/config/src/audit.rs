//! `[audit]`: the audit log.
//!
//! The audit log stores the calls of API keys and operators. Equal calls within a *window* share
//! one record, so a busy backend does not write a record for each call.

use std::time::Duration;

use carillon_types::configured::WINDOW_MS_MAX;
use serde::Deserialize;

use crate::ConfigError;

const DAY_S: u64 = 24 * 60 * 60;
/// Minimum of `audit.window` and `audit.retention`.
const TIME_MIN: Duration = Duration::from_secs(1);
const WINDOW_MAX: Duration = Duration::from_millis(WINDOW_MS_MAX.unsigned_abs());
const RETENTION_MAX: Duration = Duration::from_secs(3_650 * DAY_S);

/// The audit log. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditConfig {
    /// How long a record is kept, from `window` to 3650d. A change applies only to new records.
    /// Default: 400d.
    #[serde(with = "humantime_serde")]
    pub retention: Duration,
    /// Time within which equal calls to a node share a record, 1s to 1d. Default: 1h.
    #[serde(with = "humantime_serde")]
    pub window: Duration,
    /// Maximum number of records in a window for one API key and one frequent method, such as
    /// `SendMessage`. Further calls share a record that names no target. Default: 1000.
    pub records_per_window_max: u32,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            retention: Duration::from_secs(400 * DAY_S),
            window: Duration::from_secs(60 * 60),
            records_per_window_max: 1_000,
        }
    }
}

impl AuditConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem| Err(ConfigError::Invalid { field, problem });
        if !(TIME_MIN..=WINDOW_MAX).contains(&self.window) {
            let problem = format!("is {:?}, must be 1s to 1d", self.window);
            return invalid("audit.window", problem);
        }
        if !(self.window..=RETENTION_MAX).contains(&self.retention) {
            let problem = format!("is {:?}, must be audit.window to 3650d", self.retention);
            return invalid("audit.retention", problem);
        }
        if self.records_per_window_max == 0 {
            let problem = "is 0, must be at least 1".to_owned();
            return invalid("audit.records_per_window_max", problem);
        }
        Ok(())
    }
}
