//! `[search]`: the full-text index of messages.

use serde::Deserialize;

use crate::ConfigError;

/// The index needs at least this much memory to write segments of a useful size.
pub(super) const MEMORY_BYTES_MIN: usize = 15_000_000;

/// Full-text search. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchConfig {
    /// Whether search is enabled. `false` keeps the index. Default: true.
    #[serde(default = "default_enabled")]
    pub enabled: bool,
    /// Size of the messages that the node collects before it writes them to the index, in bytes, at
    /// least 15000000. Default: 33554432.
    #[serde(default = "default_memory_bytes")]
    pub memory_bytes: usize,
}

fn default_enabled() -> bool {
    true
}

fn default_memory_bytes() -> usize {
    32 << 20
}

impl SearchConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.memory_bytes < MEMORY_BYTES_MIN {
            return Err(ConfigError::Invalid {
                field: "search.memory_bytes",
                problem: format!(
                    "is {}, must be at least {MEMORY_BYTES_MIN}",
                    self.memory_bytes
                ),
            });
        }
        Ok(())
    }
}
