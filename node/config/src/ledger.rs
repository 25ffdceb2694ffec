//! `[ledger]`: the store for the changes of accounts that a restore must not undo.
//!
//! A backup has the users who were erased or banned after it. So the nodes also write these changes
//! to the *ledger*, and a restore applies them again. Without this section the ledger is in the
//! store of the log archive. Without both, the cluster keeps none.

use serde::Deserialize;

use crate::{Config, ConfigError, Mode, address};

/// The ledger of erasures, deleted accounts, bans and revocations. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LedgerConfig {
    /// The object store, as in `cold.store`. It may be that of the backups.
    pub store: String,
}

impl LedgerConfig {
    pub(super) fn validate(&self, mode: Mode) -> Result<(), ConfigError> {
        let field = "ledger.store";
        let problem = address::problem(&self.store, mode);
        problem.map_or(Ok(()), |problem| {
            Err(ConfigError::Invalid { field, problem })
        })
    }
}

impl Config {
    /// The store of the ledger; none if the cluster keeps no ledger.
    pub fn ledger_store(&self) -> Option<&str> {
        let own = self.ledger.as_ref().map(|ledger| ledger.store.as_str());
        own.or(self
            .log_archive
            .as_ref()
            .map(|archive| archive.store.as_str()))
    }
}
