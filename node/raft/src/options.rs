//! Options of a group, and their constraints.
//!
//! `GroupOptions::config` translates them for openraft. A leader's *lease* is the time after its
//! request in which a follower votes for no other replica.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::types::LogId;

/// Maximum number of entries in one append request. The log's reads limit the bytes.
const APPEND_ENTRIES_MAX: u64 = 300;
/// Maximum number of entries in one write to the log.
const LOG_WRITE_ENTRIES_MAX: u64 = 4096;
/// Maximum number of requests that wait for a group's Raft core. Above it, callers wait.
const REQUESTS_PENDING_MAX: u64 = 1024;
/// Maximum number of events that wait for a group's Raft core.
const NOTIFICATIONS_PENDING_MAX: u64 = 1024;
/// Maximum number of commands that wait for a group's state machine.
const MACHINE_COMMANDS_PENDING_MAX: u64 = 256;
/// Delays between attempts to reach an unreachable peer.
const UNREACHABLE_BACKOFF: &str = "50ms 100ms 200ms ..400ms";
/// How long a leader that was removed from its group continues to serve, in milliseconds.
const REMOVED_LEADER_SERVES_MS: u64 = 150;
/// Prevents openraft from purging automatically: it keeps this many entries, more than any log has.
/// Only [`crate::Group::flush_and_purge`] purges.
const AUTOMATIC_PURGE_KEEPS_ENTRIES: u64 = u64::MAX / 4;

/// Maximum election timeout.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The committed entries that no replica could apply and that operators have skipped, each as its
/// term and its index.
///
/// All proposals from there to the end of that term count as empty. So none overtakes the skipped
/// one, and their senders can repeat them in their order. Later terms need no skipping: a new
/// leader applies its whole log before it proposes, so it has passed the entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SkippedEntries(pub Vec<(u64, u64)>);

impl SkippedEntries {
    pub(crate) fn contains(&self, log_id: &LogId) -> bool {
        let covers =
            |&(term, index): &(u64, u64)| term == log_id.leader_id.term && index <= log_id.index;
        self.0.iter().any(covers)
    }
}

/// The options of a group. They must be the same on all replicas of a shard. For `skipped`, nodes
/// copy each other's records, and restart a replica that has started with an older list.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// Interval between the heartbeats of an idle leader. Default 150 ms.
    pub heartbeat: Duration,
    /// Minimum of the random part of the election timeout. A follower starts an election if it
    /// receives nothing for longer than the leader's lease (`election_timeout_max`) plus a random
    /// time from `election_timeout_min` to `election_timeout_max`. At least 3 heartbeats. Default
    /// 500 ms.
    pub election_timeout_min: Duration,
    /// The leader's lease, and the maximum of the random part of the election timeout. Must be
    /// above `election_timeout_min`. A high value slows down failover, because it counts twice.
    /// Default 600 ms.
    pub election_timeout_max: Duration,
    /// Maximum time to send and install a whole snapshot. Default 1 hour.
    pub snapshot_timeout: Duration,
    /// How long a linearizable read waits for a majority, and for entries to be applied. Default 2
    /// s.
    pub read_timeout: Duration,
    /// Whether followers may learn of a commit only with the next entry, or after two thirds of a
    /// heartbeat interval. This saves half of the frames of a lone entry. Default false.
    pub has_lazy_followers: bool,
    /// Whether other work waits until the followers have applied the entry with this payload. They
    /// then learn of its commit without that delay. Default: for no payload.
    pub is_awaited: fn(&[u8]) -> bool,
    /// Entries that no replica could apply, and that an operator has skipped. Default: none.
    pub skipped: SkippedEntries,
}

impl Default for GroupOptions {
    fn default() -> GroupOptions {
        GroupOptions {
            heartbeat: Duration::from_millis(150),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(600),
            snapshot_timeout: Duration::from_secs(3600),
            read_timeout: Duration::from_secs(2),
            has_lazy_followers: false,
            is_awaited: |_| false,
            skipped: SkippedEntries::default(),
        }
    }
}

/// An option violates its constraint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Raft option {option} is {value:?}, but must be {rule}")]
pub struct GroupOptionsError {
    /// The name of the field in [`GroupOptions`].
    pub option: &'static str,
    /// Its value.
    pub value: Duration,
    /// The constraint, human-readable.
    pub rule: String,
}

impl GroupOptions {
    /// Checks every option against its limits and the other options.
    ///
    /// # Errors
    /// [`GroupOptionsError`] for the first invalid option.
    pub fn validate(&self) -> Result<(), GroupOptionsError> {
        let check = |option, value: Duration, holds: bool, rule: &str| {
            if holds {
                Ok(())
            } else {
                Err(GroupOptionsError {
                    option,
                    value,
                    rule: rule.to_owned(),
                })
            }
        };

        let (heartbeat, min, max) = (
            self.heartbeat,
            self.election_timeout_min,
            self.election_timeout_max,
        );
        check(
            "heartbeat",
            heartbeat,
            heartbeat >= Duration::from_millis(10),
            "at least 10ms",
        )?;
        check(
            "election_timeout_min",
            min,
            min >= heartbeat * 3,
            "at least three times heartbeat",
        )?;
        check(
            "election_timeout_max",
            max,
            max > min,
            "above election_timeout_min",
        )?;
        check(
            "election_timeout_max",
            max,
            max <= ELECTION_TIMEOUT_MAX,
            "at most 60s",
        )?;

        check(
            "snapshot_timeout",
            self.snapshot_timeout,
            self.snapshot_timeout >= max,
            "at least election_timeout_max",
        )?;
        check(
            "read_timeout",
            self.read_timeout,
            self.read_timeout >= max,
            "at least election_timeout_max",
        )
    }

    pub(crate) fn config(&self) -> Result<Config, openraft::ConfigError> {
        Config {
            cluster_name: "carillon".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_timeout_min),
            election_timeout_max: millis(self.election_timeout_max),
            // For this time after an acknowledged append, a follower needs no heartbeat.
            heartbeat_min_interval: Some(millis(self.heartbeat * 2 / 3)),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            max_payload_entries: APPEND_ENTRIES_MAX,
            max_append_entries: Some(LOG_WRITE_ENTRIES_MAX),
            // The node decides when to flush and purge, and a purge of any size takes effect.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: AUTOMATIC_PURGE_KEEPS_ENTRIES,
            purge_batch_size: 1,
            api_channel_size: Some(REQUESTS_PENDING_MAX),
            notification_channel_size: Some(NOTIFICATIONS_PENDING_MAX),
            state_machine_channel_size: Some(MACHINE_COMMANDS_PENDING_MAX),
            removed_leader_step_down: StepDownPolicy::After(REMOVED_LEADER_SERVES_MS),
            // A replica asks before it raises its term. So one that was cut off does not depose a
            // working leader when it returns.
            enable_pre_vote: Some(true),
            // Disabled, because a restarted leader would campaign at once, and depose its successor.
            enable_leader_restore: Some(false),
            // A replica that has lost entries must not go on. It rejoins under a new id.
            allow_log_reversion: Some(false),
            backoff: Some(UNREACHABLE_BACKOFF.to_owned()),
            // The ticks only send heartbeats, which `group/pacing.rs` triggers on the timer grid.
            enable_tick: false,
            ..Config::default()
        }
        .validate()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        let options = GroupOptions::default();
        options.validate().unwrap();
        let config = options.config().unwrap();
        assert_eq!(
            (config.heartbeat_interval, config.heartbeat_min_interval),
            (150, Some(100))
        );
    }

    #[test]
    fn contradicting_group_options_are_rejected() {
        let good = GroupOptions::default();
        let ms = Duration::from_millis;
        let bad = [
            (
                "heartbeat",
                GroupOptions {
                    heartbeat: ms(1),
                    ..good.clone()
                },
            ),
            (
                "election_timeout_min",
                GroupOptions {
                    election_timeout_min: ms(449),
                    ..good.clone()
                },
            ),
            (
                "election_timeout_max",
                GroupOptions {
                    election_timeout_max: ms(500),
                    ..good.clone()
                },
            ),
            (
                "election_timeout_max",
                GroupOptions {
                    election_timeout_max: ms(60_001),
                    ..good.clone()
                },
            ),
            (
                "snapshot_timeout",
                GroupOptions {
                    snapshot_timeout: ms(1),
                    ..good.clone()
                },
            ),
            (
                "read_timeout",
                GroupOptions {
                    read_timeout: ms(599),
                    ..good.clone()
                },
            ),
        ];
        for (option, options) in bad {
            assert_eq!(options.validate().unwrap_err().option, option);
        }
    }

    #[test]
    fn valid_group_options_make_valid_raft_config() {
        for heartbeat in [10u64, 33, 100, 150, 999, 5000] {
            let options = GroupOptions {
                heartbeat: Duration::from_millis(heartbeat),
                election_timeout_min: Duration::from_millis(heartbeat * 3),
                election_timeout_max: Duration::from_millis(heartbeat * 3 + 1),
                read_timeout: Duration::from_secs(60),
                ..GroupOptions::default()
            };
            options.validate().unwrap();
            options.config().unwrap();
        }
    }
}
