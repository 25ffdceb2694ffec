//! `[restore]`: the backup that a new cluster starts with.
//!
//! A **standby** is a read-only cluster that keeps replaying the log archive of another one, its
//! source. A **promotion** makes it accept writes. The **ledger** lists erasures, deletions, bans
//! and revocations in an object store. A restore applies it again, so that an old backup does not
//! undo them.

use std::time::SystemTime;

use serde::Deserialize;

use crate::{ConfigError, Mode, address};

/// The backup to restore. Only a new cluster follows this. One that began otherwise reports a
/// problem.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreConfig {
    /// The object store with the backup, as in `cold.store`.
    pub store: String,
    /// The backup, `CLUSTER/NAME`, from `carillon admin backup list`. Default: the newest. Required
    /// if the store has backups of several clusters.
    pub backup: Option<String>,
    /// The point in time to restore, such as `2026-12-31T23:59:59Z`. The cluster gets the last
    /// checkpoint of the log archive before it. Default: the time of the backup.
    #[serde(default, with = "humantime_serde")]
    pub target_time: Option<SystemTime>,
    /// Whether the cluster is a standby, which replays the log archive until it is promoted.
    /// Default: false.
    #[serde(default)]
    pub standby: bool,
    /// The id of the cluster that the restored one replaces. The restored cluster then accepts no
    /// writes until it is promoted, which stops the old cluster and its standbys.
    pub replaces_cluster: Option<String>,
    /// The store with the ledger, if that has moved since the backup. Default: the store that the
    /// backup names.
    pub ledger_store: Option<String>,
    /// Whether the restore undoes the later erasures, deletions, bans and revocations, for example
    /// after a mistaken erasure. Default: false.
    #[serde(default)]
    pub omit_ledger: bool,
}

impl RestoreConfig {
    pub(super) fn validate(&self, mode: Mode) -> Result<(), ConfigError> {
        let invalid = |field, problem| Err(ConfigError::Invalid { field, problem });
        if let Some(problem) = address::problem(&self.store, mode) {
            return invalid("restore.store", problem);
        }
        if let Some(store) = &self.ledger_store
            && let Some(problem) = address::problem(store, mode)
        {
            return invalid("restore.ledger_store", problem);
        }
        if self.standby && self.omit_ledger {
            let problem = "cannot be used with restore.standby: a standby replays each erasure";
            return invalid("restore.omit_ledger", problem.to_owned());
        }
        if let Some(backup) = &self.backup
            && backup.split('/').filter(|part| !part.is_empty()).count() != 2
        {
            let problem = format!("is {backup:?}, must be CLUSTER/NAME");
            return invalid("restore.backup", problem);
        }
        if self.standby && self.target_time.is_some() {
            let problem =
                "cannot be used with restore.standby: a standby replicates the newest state";
            return invalid("restore.target_time", problem.to_owned());
        }

        let is_id = |id: &str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let problem = match &self.replaces_cluster {
            Some(_) if self.standby => {
                "cannot be used with restore.standby: a standby replaces its source".to_owned()
            }
            Some(id) if !is_id(id) => format!(
                "is {id:?}, must be the id of a cluster, as in `carillon admin backup list`"
            ),
            _ => return Ok(()),
        };
        invalid("restore.replaces_cluster", problem)
    }
}
