//! Runs the work on the ledger: a record in an object store of changes to accounts, such as erasures and
//! bans. Without it, the restore of an older backup would undo them.
//!
//! Each node uploads the entries of its shards. After a restore, the leader of the meta group applies them.
//!
//! A restore has three steps. `Listing` finds the entries that the backup lacks, and `Applying`
//! executes them. The cluster *awaits the ledger* during these two, and serves no client.
//! `Rewriting` then removes the erased data from the nodes' files, while clients are served. The
//! *meta group* is the Raft group with the cluster's own state.
//!
//! Has no state: the shards have the entries, and the meta group has the step of the restore.

use std::sync::Arc;
use std::time::Duration;

use carillon_control::map::{LedgerStep, MetaState};
use carillon_log::failpoint;
use carillon_proto::admin::Severity::{Critical, Warning};
use carillon_proto::admin::{Problem, ProblemKind};
use tokio::time::{sleep, timeout};

use crate::node::Node;

/// Interval between two checks whether this node can run a step, and the first delay of a retry.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum delay of a retry while clients wait.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// The first and the maximum delay before the nodes rewrite all their files again.
const REWRITE_DELAYS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(3_600));

fn step_of(meta: &MetaState) -> Option<LedgerStep> {
    meta.source_ledger.as_ref().map(|ledger| ledger.step)
}

impl Node {
    /// Uploads entries until the node stops.
    pub(super) async fn upload_ledger(self: Arc<Self>) {
        let uploads = &self.problems.ledger_uploads;
        carillon_backup::run_ledger_uploader(&self.node_context(), uploads).await;
    }

    /// Runs the steps of a restore with the ledger while this node leads the meta group. Returns when
    /// none remains.
    pub(super) async fn apply_ledger(self: Arc<Self>) {
        // `streak` records consecutive failures, which `ledger_problems` reports.
        let (admin, streak) = (self.admin_service(), &self.problems.ledger_steps);
        let cluster = self.cluster();
        cluster.until(MetaState::exists).await;
        let mut delay = Duration::ZERO;
        loop {
            let meta = cluster.meta();
            // Retry soon while clients wait. Rewriting is expensive, and no client waits for it.
            let (ledger, (delay_min, delay_max)) = match &meta.source_ledger {
                Some(ledger) if meta.awaits_ledger() => (ledger, (CHECK_INTERVAL, RETRY_DELAY_MAX)),
                Some(ledger) if ledger.step == LedgerStep::Rewriting => (ledger, REWRITE_DELAYS),
                _ => return streak.end(),
            };
            if !self.can_run_step(&meta).await {
                streak.end();
                sleep(CHECK_INTERVAL).await;
                continue;
            }

            if ledger.step == LedgerStep::Applying {
                failpoint::hit("ledger.listed");
            }
            let next_step = || cluster.until(|now| step_of(now) != Some(ledger.step));
            // After a change of the leader, another node may end the step. Clients then write, and an
            // erasure must not go on among them. `biased` checks that before the step continues.
            let done = tokio::select! {
                biased;
                () = next_step() => Ok(()),
                done = admin.run_ledger_step(ledger) => done,
            };
            streak.record(&done);
            if let Err(error) = done {
                let error = format!("{error:#}");
                tracing::warn!(error, step = ?ledger.step, "cannot apply the ledger; will retry");
            }
            // Wait also after a success, until this node sees the next step. That step starts with
            // the shortest delay.
            delay = (delay * 2).clamp(delay_min, delay_max);
            if timeout(delay, next_step()).await.is_ok() {
                delay = Duration::ZERO;
            }
        }
    }

    async fn can_run_step(&self, meta: &MetaState) -> bool {
        // A shard has no leader while it fetches the backup.
        let mut shards = meta.map.shards.iter();
        let is_fetched = shards.all(|shard| self.cluster().leader(shard.shard_id).is_some());
        // `Rewriting` also changes the *segments*, the files of the cold tier. A cluster that
        // replaces another one runs no such background work before its promotion.
        let is_due = meta.awaits_ledger() || meta.runs_background_work();
        is_fetched && is_due && self.meta_group_if_leader().await.is_some()
    }

    /// The problems for operators: failing uploads, and failing steps of a restore.
    pub(super) fn ledger_problems(&self) -> impl Iterator<Item = Problem> {
        let uploads = self.problems.ledger_uploads.error().map(|error| {
            // In a *contest*, a copy of this cluster uses the same object stores.
            let action = match self.cluster().meta().ownership.contest {
                Some(_) => "end the contest for the stores first; the entries then follow",
                None => "check the address and the keys of the object store: carillon-node --check-stores",
            };
            Problem::new(
                ProblemKind::LedgerBacklog,
                Warning,
                format!("the ledger cannot be written, so a restore would undo the latest erasures and bans: {error}"),
                action,
            )
        });
        let steps = self.problems.ledger_steps.error().map(|error| {
            let (severity, what) = if self.cluster().meta().awaits_ledger() {
                (
                    Critical,
                    "the restored cluster cannot apply the ledger, and serves no client",
                )
            } else {
                (
                    Warning,
                    "the files of the restored cluster still have erased data",
                )
            };
            let action = "follow the advice in the message; the cluster retries";
            Problem::new(
                ProblemKind::LedgerBacklog,
                severity,
                format!("{what}: {error}"),
                action,
            )
        });
        uploads.into_iter().chain(steps)
    }
}
