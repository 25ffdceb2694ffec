//! Uploads the entries of the ledger that wait in the shards which this node leads.
//!
//! The *ledger* lists the erasures and bans that a restore must apply again. The command that
//! changes an account also stores a *job*, a record of pending work, in its shard. Each round here
//! takes these jobs, uploads their entries as one object, and then ends them. A crash in between
//! repeats the upload, which is harmless: readers drop repeated entries.
//!
//! Has no state: each entry is a job of its shard. Invariant: a job ends only when the store has its
//! entry, or if the cluster keeps no ledger.

use std::time::Duration;

use anyhow::Context as _;
use carillon_clock::grid;
use carillon_control::map::{ClusterVersion, META_SHARD, MetaState};
use carillon_core::command::FinishLedgerEntry;
use carillon_core::jobs::{Job, Priority};
use carillon_core::ledger::LedgerEntry;
use carillon_telemetry::failure_streak::FailureStreak;
use carillon_worker::{Claim, LocalReplicas, read_state};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, timeout};

use crate::NodeContext;
use crate::ledger::Ledger;
use crate::role_steps::{COMMAND_TIMEOUT, is_leader};

/// Time for which entries collect for one object.
const UPLOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit of an upload. A store that hangs must become a problem, too.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of entries of one shard in an object.
const SHARD_ENTRIES_MAX: usize = 1_024;
/// Maximum number of jobs that are ended at the same time.
const COMMANDS_CONCURRENT_MAX: usize = 64;

/// Uploads entries until the node stops, and records in `uploads` whether that works.
pub async fn run_ledger_uploader(context: &NodeContext, uploads: &FailureStreak) {
    // Cluster version 1 has no ledger. A standby, a demoted cluster and a running restore do no
    // background work.
    let is_writing = |meta: &MetaState| {
        meta.cluster_version >= ClusterVersion::V2 && meta.runs_background_work()
    };
    let mut uploader = Uploader {
        context,
        ledger: None,
        is_begun: false,
    };
    loop {
        if !is_writing(&context.cluster.meta()) {
            uploads.end();
            context.cluster.until(is_writing).await;
        }
        let uploaded = uploader.run_round().await;
        if let Err(error) = &uploaded
            && !uploads.has_begun()
        {
            let error = format!("{error:#}");
            // A problem shows repeated failures.
            tracing::info!(error, "cannot write the ledger; will retry");
        }
        uploads.record(&uploaded);
        grid::sleep(UPLOAD_INTERVAL).await;
    }
}

struct Uploader<'a> {
    context: &'a NodeContext,
    /// The ledger, which keeps its connections between rounds.
    ledger: Option<Ledger>,
    /// Whether the store is known to have an object of the ledger.
    is_begun: bool,
}

impl Uploader<'_> {
    async fn run_round(&mut self) -> anyhow::Result<()> {
        // The next round finds the jobs again that this one does not end.
        let claims = self.claim().await?;
        let entries = claims.iter().filter_map(|claim| match &claim.job.job {
            Job::Ledger(entry) => Some(LedgerEntry::clone(entry)),
            _ => None,
        });
        let entries: Vec<LedgerEntry> = entries.collect();
        let uploaded = timeout(UPLOAD_TIMEOUT, self.upload(entries.clone())).await;
        uploaded.with_context(|| format!("no answer within {UPLOAD_TIMEOUT:?}"))??;

        let router = &self.context.router;
        let finish = |entry| async move {
            let command = FinishLedgerEntry {
                entry: Box::new(entry),
            };
            let deadline = Instant::now() + COMMAND_TIMEOUT;
            anyhow::Ok(router.command(&command, deadline).await??)
        };
        let finished = stream::iter(entries).map(finish);
        let finished = finished.buffer_unordered(COMMANDS_CONCURRENT_MAX);
        finished.try_collect().await
    }

    /// Takes the ledger jobs of the shards that this node leads. No scan returns a job until its
    /// [`Claim`] is dropped.
    async fn claim(&self) -> anyhow::Result<Vec<Claim>> {
        let mut claims = Vec::new();
        for replica in LocalReplicas::all(&*self.context.replicas) {
            // A replica is *active* while it leads, and the cluster is no standby and not demoted.
            let may_have_jobs = replica.shard() != META_SHARD
                && replica.is_active()
                && !replica.reader().is_merged()
                && replica.jobs().next_at(Priority::Ledger).is_some();
            if may_have_jobs {
                let claim = move || {
                    let (jobs, reader) = (replica.jobs(), replica.reader());
                    let slots = || reader.slots();
                    jobs.claim_any(reader, slots, Priority::Ledger, SHARD_ENTRIES_MAX)
                };
                claims.extend(read_state(claim).await?);
            }
        }
        Ok(claims)
    }

    /// Writes the entries as one object. Without a store it succeeds, so that their jobs end.
    async fn upload(&mut self, entries: Vec<LedgerEntry>) -> anyhow::Result<()> {
        // The meta group's leader writes an empty first object. With it, a restore can tell a
        // ledger without entries from a missing one.
        let must_begin = !self.is_begun && is_leader(self.context);
        let store = self.context.ledger_store.as_deref();
        let Some(store) = store.filter(|_| must_begin || !entries.is_empty()) else {
            return Ok(());
        };
        let ledger = match &mut self.ledger {
            Some(ledger) => ledger,
            none => none.insert(Ledger::open(
                store,
                self.context.cluster.meta().ledger_id(),
            )?),
        };

        // Entries are final, so they wait while a copy of the cluster's disks uses the same store.
        // A restore of the original must not erase the users whom the copy has erased.
        if !entries.is_empty() {
            ledger.check_uncontested(self.context).await?;
        }
        if !entries.is_empty() || ledger.last_objects().await?.is_empty() {
            ledger.append(entries).await?;
        }
        self.is_begun = true;
        Ok(())
    }
}
