//! Applies the ledger to a restored cluster (decision 0144).
//!
//! A restore would bring back erased users, and undo bans and revocations. So a cluster also writes
//! these to the ledger, a list in an object store. Each user's state has a position: the time of
//! the last entry that it includes. Later entries are the ones that the backup lacks.
//!
//! The steps are `Listing` (record these entries as events), `Applying`, and `Rewriting` (remove
//! the erased bytes from files, while the cluster serves).
//!
//! Has no state: the meta group has the step, and each step may be repeated. Invariant: the
//! messages of an erased user are gone before the user's position passes the erasure. Otherwise a
//! repeated step would skip the entry, and leave them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use carillon_backup::{LedgerContent, read_ledger};
use carillon_clock::now;
use carillon_control::map::{FinishLedgerStep, LISTED_ENTRIES_MAX, LedgerStep, SourceLedger};
use carillon_core::UserId;
use carillon_core::command::ApplyLedgerEntry;
use carillon_core::ledger::{LedgerChange, LedgerEntry};
use carillon_proto::v1::user::Restriction;
use carillon_routing::query;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use crate::AdminService;
use crate::erasure::ERASED_USERS_MAX;

/// Timeout of one command or query.
const SHARD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of commands or queries at the same time.
const OPERATIONS_CONCURRENT_MAX: usize = 64;

fn deadline() -> Instant {
    Instant::now() + SHARD_TIMEOUT
}

fn erased_users(entries: &[LedgerEntry]) -> Vec<UserId> {
    let erasures = entries
        .iter()
        .filter(|entry| entry.change == LedgerChange::Erase);
    let users: BTreeSet<UserId> = erasures.map(|entry| entry.user.clone()).collect();
    users.into_iter().collect()
}

impl AdminService {
    /// Runs the current step of a restore with the ledger, and records its end.
    ///
    /// # Errors
    /// When the ledger cannot be read, or a shard or a node does not answer.
    pub async fn run_ledger_step(&self, ledger: &SourceLedger) -> anyhow::Result<()> {
        let LedgerContent {
            entries, has_start, ..
        } = read_ledger(ledger).await?;
        // `has_start`: the store has the ledger from the backup on. `is_missing`: the restore began
        // without that, and applies what remains.
        ensure!(
            has_start || ledger.is_missing,
            "the ledger has disappeared from its store; put it back"
        );
        let mut listed = Vec::new();
        match ledger.step {
            LedgerStep::Listing => listed = self.lacking(entries).await?,
            LedgerStep::Applying => self.apply(self.lacking(entries).await?).await?,
            LedgerStep::Rewriting => self.rewrite(erased_users(&entries)).await?,
            LedgerStep::Done | LedgerStep::Omitted => {}
        }

        // The meta group keeps the full count, but only the first entries as events.
        let count = listed.len() as u64;
        listed.truncate(LISTED_ENTRIES_MAX);
        let command = FinishLedgerStep {
            step: ledger.step,
            count,
            entries: listed,
            at: now(),
        };
        self.context.router.meta(command, deadline()).await??;
        Ok(())
    }

    /// Those entries that the state lacks, in their order. The times of one user's entries rise
    /// strictly, so a time is enough as a position.
    async fn lacking(&self, entries: Vec<LedgerEntry>) -> anyhow::Result<Vec<LedgerEntry>> {
        let check = |entry: LedgerEntry| async move {
            let user = entry.user.clone();
            let position = self
                .gateway
                .query(query::LedgerPosition { user }, deadline());
            anyhow::Ok((entry.at > position.await?).then_some(entry))
        };
        let checked = stream::iter(entries).map(check);
        let checked: Vec<_> = checked
            .buffered(OPERATIONS_CONCURRENT_MAX)
            .try_collect()
            .await?;
        Ok(checked.into_iter().flatten().collect())
    }

    async fn apply(&self, entries: Vec<LedgerEntry>) -> anyhow::Result<()> {
        // The messages go first: see the invariant. The cluster does not serve yet, so no new ones
        // arrive.
        for users in erased_users(&entries).chunks(ERASED_USERS_MAX) {
            self.erasure(users.to_vec()).hide_restored_data().await?;
        }

        // Users run concurrently, but each user's entries in order, because each advances the
        // position.
        let mut by_user: BTreeMap<UserId, Vec<LedgerEntry>> = BTreeMap::new();
        for entry in entries {
            by_user.entry(entry.user.clone()).or_default().push(entry);
        }
        let apply = |entries: Vec<LedgerEntry>| async move {
            for entry in entries {
                tracing::info!(%entry, at_ms = entry.at.0, "applying an entry of the ledger");
                let entry = Box::new(entry);
                self.gateway
                    .execute(&ApplyLedgerEntry { entry }, deadline())
                    .await?;
            }
            anyhow::Ok(())
        };
        let applied = stream::iter(Vec::from_iter(by_user.into_values())).map(apply);
        applied
            .buffer_unordered(OPERATIONS_CONCURRENT_MAX)
            .try_collect()
            .await
    }

    /// Removes erased data from files. It gets all erased users, because after `Applying` the
    /// positions no longer tell which ones the backup had.
    async fn rewrite(&self, erased: Vec<UserId>) -> anyhow::Result<()> {
        if erased.is_empty() {
            return Ok(());
        }
        // The search index must keep the new messages of a reactivated user.
        let mut deleted = Vec::new();
        for users in erased.chunks(ERASED_USERS_MAX) {
            let accounts = self.gateway.accounts().users(users, deadline()).await?;
            for (user, account) in users.iter().zip(accounts) {
                if matches!(account.restriction, Some(Restriction::DeletedAtMs(_))) {
                    deleted.push(user.clone());
                }
            }
        }
        Ok(self.erasure(deleted).rewrite_restored_files().await?)
    }
}
