//! `[raft]`: timing and sizes of replication.
//!
//! A shard's leader collects commands into batches, and each batch becomes one log entry. Longer
//! waits give fewer entries, at the cost of latency.

use std::time::Duration;

use serde::Deserialize;

/// Timing and sizes of replication.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RaftConfig {
    /// Maximum time between two messages of a leader to its followers. Later answers do not count,
    /// so it must be longer than the round trip between any two nodes. Default: 150ms.
    #[serde(with = "humantime_serde")]
    pub heartbeat_interval: Duration,
    /// Minimum time without a leader before a follower starts an election. At least three
    /// heartbeats. Default: 500ms.
    #[serde(with = "humantime_serde")]
    pub election_timeout_min: Duration,
    /// Maximum of the same time. An unresponsive leader is replaced after about twice this time.
    /// Default: 600ms.
    #[serde(with = "humantime_serde")]
    pub election_timeout_max: Duration,
    /// A shard's preferred node becomes its leader again after it has been reachable, and another
    /// node has led, for this time. Default: 10s.
    #[serde(with = "humantime_serde")]
    pub preferred_leader_delay: Duration,
    /// Maximum time to collect commands. Default: 40ms.
    #[serde(with = "humantime_serde")]
    pub batch_linger_max: Duration,
    /// Under steady load, deliveries to inboxes, cursors and read marks are collected for this time,
    /// so that they need few log entries. A device gets a message up to this much later than an open
    /// conversation. While few clients use live messages, deliveries wait a fifth of it. Use the same
    /// value on all nodes. At most 250ms; 0s defers and buffers nothing. Default: 50ms.
    #[serde(with = "humantime_serde")]
    pub deferral_interval: Duration,
    /// Maximum number of log entries of a shard that are proposed and not applied. Default: 4.
    pub entries_in_flight_max: usize,
    /// Maximum bytes of commands in one log entry. While a thread applies an entry, it does nothing
    /// else. Default: 262144.
    ///
    /// For tests only.
    pub entry_bytes_max: usize,
    /// Maximum number of commands that wait to be proposed in a shard. Further ones fail with
    /// RESOURCE_EXHAUSTED. Default: 8192.
    ///
    /// For tests only.
    pub proposals_waiting_max: usize,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(150),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(600),
            preferred_leader_delay: Duration::from_secs(10),
            batch_linger_max: Duration::from_millis(40),
            deferral_interval: Duration::from_millis(50),
            entries_in_flight_max: 4,
            entry_bytes_max: 256 << 10,
            proposals_waiting_max: 8_192,
        }
    }
}

impl RaftConfig {
    /// The timing of a Raft group.
    pub fn group_options(&self) -> carillon_raft::GroupOptions {
        let defaults = carillon_raft::GroupOptions::default();
        carillon_raft::GroupOptions {
            heartbeat: self.heartbeat_interval,
            election_timeout_min: self.election_timeout_min,
            election_timeout_max: self.election_timeout_max,
            // A read waits for a majority, so it gets at least as long as a follower waits for its
            // leader.
            read_timeout: defaults.read_timeout.max(self.election_timeout_max),
            ..defaults
        }
    }
}
