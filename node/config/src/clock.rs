//! `[clock]`: bounds for the wall clock of a node.
//!
//! Nodes do not use their wall clock directly, but the *cluster time*: the time that a majority of
//! the wall clocks considers possible. These bounds say when a node's own clock counts as wrong,
//! and how fast the cluster time follows a jump of the majority.

use std::time::Duration;

use serde::Deserialize;

use crate::ConfigError;

/// Smaller differences between clocks cannot be measured reliably.
const OFFSET_MIN: Duration = Duration::from_millis(100);

/// Bounds for the wall clock of a node. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClockConfig {
    /// The node warns if its wall clock differs from the cluster time by more than this. At least
    /// 100ms. Default: 500ms.
    #[serde(with = "humantime_serde")]
    pub offset_warning: Duration,
    /// The node is skewed if its wall clock differs by more than this: it transfers its leaderships
    /// and runs no timers. At least `offset_warning`. Default: 3s.
    #[serde(with = "humantime_serde")]
    pub offset_max: Duration,
    /// If a majority of the wall clocks jumps by at most this, the cluster time follows at once. At
    /// least `offset_max`. Default: 7d.
    #[serde(with = "humantime_serde")]
    pub jump_max: Duration,
    /// The cluster time follows a larger jump when it has lasted for this time. Default: 5m.
    #[serde(with = "humantime_serde")]
    pub jump_delay: Duration,
}

impl Default for ClockConfig {
    fn default() -> Self {
        Self {
            offset_warning: Duration::from_millis(500),
            offset_max: Duration::from_secs(3),
            jump_max: Duration::from_secs(7 * 24 * 60 * 60),
            jump_delay: Duration::from_secs(5 * 60),
        }
    }
}

impl ClockConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (field, value, min) in [
            ("clock.offset_warning", self.offset_warning, OFFSET_MIN),
            ("clock.offset_max", self.offset_max, self.offset_warning),
            ("clock.jump_max", self.jump_max, self.offset_max),
        ] {
            if value < min {
                let problem = format!("is {value:?}, must be at least {min:?}");
                return Err(ConfigError::Invalid { field, problem });
            }
        }
        Ok(())
    }
}
