//! Runs the erasures that the application backend has requested, until no answer has their data.
//!
//! Each request is a *job*, a record of pending work. All are in one slot, so the leader of one shard runs
//! them. They rewrite no file: passes do that for many erasures together, before their deadline.
//!
//! Has no state: a job ends only with its last step, and each step can be repeated.

use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::{grid, now};
use carillon_core::SlotRange;
use carillon_core::jobs::{Job, Priority};
use carillon_core::records::ERASURE_SLOT;
use carillon_proto::internal::EraseFromDiskRequest;
use carillon_routing::calls::Client;
use carillon_worker::{Claim, LocalReplica, LocalReplicas, read_state};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::{ERASED_USERS_MAX, Erasure, Progress};
use crate::AdminService;

/// Interval between two checks for new jobs, and whether this node still leads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A failed erasure is repeated after this part of its age, within these limits. Each attempt writes
/// to the ledger, and may scan all conversations.
const RETRY_AGE_PARTS: u32 = 4;
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60 * 60);
/// Maximum number of erasures that run at the same time.
const ERASURES_CONCURRENT_MAX: usize = 8;
/// Maximum number of failed erasures that wait for their retry. New ones then wait, too.
const FAILED_MAX: usize = 10_000;

/// When a job is repeated that has just failed.
fn retry_at(claim: &Claim) -> Instant {
    let age_ms = u64::try_from(now().0 - claim.job.due.at.0).unwrap_or(0);
    let delay = Duration::from_millis(age_ms) / RETRY_AGE_PARTS;
    Instant::now() + delay.clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)
}

/// Takes the oldest jobs of a shard, at most `limit`.
async fn claim(replica: Arc<dyn LocalReplica>, limit: usize) -> Vec<Claim> {
    if limit == 0 || replica.jobs().next_at(Priority::Erasure).is_none() {
        return Vec::new();
    }
    let claim = move || {
        let (first, last) = (ERASURE_SLOT, ERASURE_SLOT);
        let (jobs, slots) = (replica.jobs(), || SlotRange { first, last });
        jobs.claim_any(replica.reader(), slots, Priority::Erasure, limit)
    };
    read_state(claim).await.unwrap_or_default()
}

impl AdminService {
    /// Runs requested erasures while this node leads their shard, until the node stops.
    pub async fn run_erasures(self) {
        let mut running = FuturesUnordered::new();
        // No scan returns a job while its claim exists.
        let mut failed: Vec<(Instant, Claim)> = Vec::new();
        loop {
            tokio::select! {
                () = grid::sleep(CHECK_INTERVAL) => {}
                Some(claims) = running.next() => {
                    let claims: Vec<Claim> = claims;
                    failed.extend(claims.into_iter().map(|claim| (retry_at(&claim), claim)));
                }
            }
            failed.retain(|(at, _)| Instant::now() < *at);
            let Some(replica) = self.erasure_leader() else {
                // After another leader has ended an erasure, the user may be reactivated.
                running.clear();
                failed.clear();
                continue;
            };
            if failed.len() >= FAILED_MAX {
                continue;
            }

            // With the index, each user has an erasure of their own, and holds up no other. Without it,
            // the users share one scan.
            if self.context.cluster.meta().has_footprint_index() {
                let claims = claim(
                    replica,
                    ERASURES_CONCURRENT_MAX.saturating_sub(running.len()),
                )
                .await;
                running.extend(claims.into_iter().map(|claim| self.run_jobs(vec![claim])));
            } else if running.is_empty() {
                let claims = claim(replica, ERASED_USERS_MAX).await;
                running.extend((!claims.is_empty()).then(|| self.run_jobs(claims)));
            }
        }
    }

    /// This node's replica of the shard with all erasures, if it leads.
    pub(super) fn erasure_leader(&self) -> Option<Arc<dyn LocalReplica>> {
        let shard = self
            .context
            .cluster
            .meta()
            .map
            .shard_of(ERASURE_SLOT)?
            .shard_id;
        let mut replicas = LocalReplicas::all(&*self.context.replicas).into_iter();
        replicas.find(|replica| replica.shard() == shard && replica.is_active())
    }

    /// Erases the users of these jobs together. Returns the claims if that has failed.
    async fn run_jobs(&self, claims: Vec<Claim>) -> Vec<Claim> {
        let users = claims.iter().filter_map(|claim| match &claim.job.job {
            Job::Erase(user) => Some(user.clone()),
            _ => None,
        });
        let erasure = self.erasure(users.collect());
        let Err(error) = erasure.run_job().await else {
            return Vec::new();
        };
        tracing::warn!(users = erasure.ids().join(","), %error, "cannot erase users; will retry");
        claims
    }
}

impl Erasure {
    async fn run_job(&self) -> Result<(), Failure> {
        let progress = Progress::default();
        let mut all = self.hide(&progress).await?;
        self.delete_uploads(&mut all, &progress).await?;
        if all.ranges_lost > 0 {
            let message = "a repair of the cold tier could bring back messages of theirs; \
                           repair or abandon the lost segments";
            return Err(Failure::new(Reason::SegmentLost, message));
        }

        // A node that does not answer needs no second attempt. Its recent errors expire, and its search
        // index follows the deletions in the timelines.
        let erase = |client: Client| {
            let request = EraseFromDiskRequest {
                user_ids: self.ids(),
                skip_compaction: true,
            };
            async move { client.erase_from_disk(request).await }
        };
        let nodes = super::nodes_with_disks(&self.cluster.meta());
        self.calls.ask(nodes, erase).await;
        self.record_hidden().await
    }
}
