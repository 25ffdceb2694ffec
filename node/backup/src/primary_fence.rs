//! Makes sure that only one of a cluster and its standbys is the primary. They agree through two files,
//! the *claims*, in the store of the cluster's log archive.
//!
//! A standby writes `standby.json` to tell its *source*, the primary, that it exists. It writes
//! `primary.json` when it is promoted. The source reads `primary.json` while it runs, and before its replicas
//! start. If the file exists, the source stops serving. Each file can be created only once, so of two
//! standbys only one takes over.
//!
//! A cluster that is restored to replace another one is promoted like a standby, and writes
//! `primary.json`, too.
//!
//! Has no state: the meta group records what was found. Invariant: an outage of the store stops
//! neither a running primary nor a failover.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_clock::{grid, now};
use carillon_control::map::{FoundClaim, MetaState, RecordClaim, Standby, StandbyStep};
use tokio::time::{sleep, timeout};

use crate::demotion::archive_store;
use crate::role_steps::{ERROR_CHARS_MAX, Subject, is_leader, propose, until_next_step};
use crate::{BackupStore, NodeContext};

/// Interval at which a cluster that has had a standby reads the claim. For this long it may accept
/// writes after a failover.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which other clusters look for a standby, and a standby retries its writes.
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
/// Time from the claim of a restored cluster to its first write. The replaced cluster reads the claim
/// meanwhile, also if it has had no standby. It may be gone, so no answer can be awaited.
const REPLACEMENT_DELAY: Duration = STANDBY_INTERVAL.saturating_add(CLAIM_INTERVAL);
/// Interval at which a standby says again that it exists. Its source removes that file when an
/// operator says that any standby is deleted.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit of an attempt to read or write a claim.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a request to the store with the time limit [`STORE_TIMEOUT`].
pub(super) async fn in_time<T>(
    request: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let answer = timeout(STORE_TIMEOUT, request).await;
    answer.with_context(|| format!("the store has not answered within {STORE_TIMEOUT:?}"))?
}

/// Records a claim in the meta group.
async fn record(context: &NodeContext, meta: &MetaState, claim: FoundClaim) -> anyhow::Result<()> {
    let (epoch, at) = (meta.role_epoch, now());
    propose(&context.router, RecordClaim { epoch, claim, at }).await
}

/// Waits until this node may start its replicas: no standby has taken over while all nodes were
/// down, or the cluster knows that it is not the primary. The meta state must be current.
pub async fn confirm_role(context: &NodeContext) {
    let meta = context.cluster.meta();
    if !meta.is_read_only() {
        tokio::select! {
            () = until_unclaimed(context, &meta) => {}
            () = until_other_node_runs(context) => {}
            // The cluster was replaced, or an operator has ended the wait.
            () = until_next_step(context, &meta) => {}
        }
    }
    *context.archive.claim_error.lock() = None;
}

/// Returns when the store shows that no standby has taken over. If the store fails, only a cluster that has
/// had a standby keeps waiting.
async fn until_unclaimed(context: &NodeContext, meta: &MetaState) {
    let read = async || {
        let (store, me) = (archive_store(context)?, meta.cluster_id.as_str());
        let successor = store.claimant(me, Subject::Primary).await?;
        // A `file://` store on a disk that is not mounted has no claim, either. So the absence of a
        // claim counts only if the store has other files of this cluster.
        let is_empty = successor.is_none() && store.directories(&[me]).await?.is_empty();
        ensure!(!is_empty, "the store has no files of cluster {me}");
        Ok(successor)
    };
    loop {
        let error = match in_time(read()).await {
            Ok(None) => return,
            Ok(Some(cluster_id)) => {
                // This raises the role epoch, which ends the wait in `confirm_role`.
                let recorded = record(context, meta, FoundClaim::Successor { cluster_id });
                recorded.await.err()
            }
            Err(_) if !meta.claims.has_had_standby => return,
            Err(error) => Some(error),
        };
        let error = error.map(|error| format!("{error:#}").chars().take(ERROR_CHARS_MAX).collect());
        *context.archive.claim_error.lock() = error;
        sleep(CLAIM_INTERVAL).await;
    }
}

/// Returns when another node runs replicas, which it does only after [`confirm_role`]. So a node
/// can restart in a running cluster while the store is down.
async fn until_other_node_runs(context: &NodeContext) {
    loop {
        let statuses = context.calls.statuses().await;
        let mut nodes = statuses.values().flatten().flat_map(|status| &status.node);
        if nodes.any(|node| node.replicas > 0) {
            return;
        }
        sleep(CLAIM_INTERVAL).await;
    }
}

/// Stops this cluster when a standby claims its role. Runs until the node stops.
pub(super) async fn watch_own(context: &NodeContext) {
    while context.archive.store.is_some() {
        let meta = context.cluster.meta();
        let may_be_replaced = meta.exists() && !meta.is_standby() && meta.replaced_by().is_none();
        // An error is only logged: the archive uses the same store, and reports its failures.
        if may_be_replaced
            && is_leader(context)
            && let Err(error) = read_own(context, &meta).await
        {
            tracing::debug!(error = %format!("{error:#}"), "cannot read the claims; will retry");
        }
        let has_had_standby = context.cluster.meta().claims.has_had_standby;
        grid::sleep(if has_had_standby {
            CLAIM_INTERVAL
        } else {
            STANDBY_INTERVAL
        })
        .await;
    }
}

/// Reads the claims about this cluster, and records new ones in the meta group.
async fn read_own(context: &NodeContext, meta: &MetaState) -> anyhow::Result<()> {
    let (store, me) = (archive_store(context)?, meta.cluster_id.as_str());
    if let Some(cluster_id) = in_time(store.claimant(me, Subject::Primary)).await? {
        tracing::warn!(
            cluster_id,
            "another cluster has taken over; this one stops serving"
        );
        return record(context, meta, FoundClaim::Successor { cluster_id }).await;
    }
    if !meta.claims.has_had_standby
        && in_time(store.claimant(me, Subject::Standby))
            .await?
            .is_some()
    {
        record(context, meta, FoundClaim::Standby).await?;
    }
    Ok(())
}

/// Deletes the files of a deleted standby: its claim, so that a later standby can take over, and the
/// one that says that it exists. Other standbys write the latter again.
///
/// # Errors
/// When this node has no log archive, or its store does not answer.
pub async fn delete_claims(context: &NodeContext) -> anyhow::Result<()> {
    let (store, meta) = (archive_store(context)?, context.cluster.meta());
    // No running copy of this cluster's disks may use the store. Other deletions also wait for
    // `orphan_ttl` after such a copy was ruled out. This one does not, because the cluster cannot
    // serve while the claim exists.
    in_time(store.check_sole_writer(context)).await?;
    for subject in [Subject::Primary, Subject::Standby] {
        let path = store.claim_path(&meta.cluster_id, subject);
        in_time(store.remove(&path)).await?;
    }
    Ok(())
}

/// Claims the role of a standby's source, unless the store does not answer.
///
/// # Errors
/// When another standby has taken over.
pub(super) async fn claim_before_promotion(
    context: &NodeContext,
    meta: &MetaState,
    standby: &Standby,
) -> anyhow::Result<()> {
    let (source, me) = (&standby.source_cluster_id, &meta.cluster_id);
    let claimed = in_time(async {
        let store = context.archive.backup_store(&standby.store)?;
        let first = store.claim(source, Subject::Primary, me).await?;
        Ok((first, store.claim_path(source, Subject::Primary)))
    });
    match claimed.await {
        Ok((first, path)) => {
            ensure!(
                first == *me,
                "cluster {first} has taken over from the source already; create this cluster again as \
                 its standby. If that cluster is lost for good, delete {path} in the archive's store"
            );

            // A replaced cluster may still run, and needs time to read the claim. A repeated step
            // does not wait again once the claim is recorded.
            let origin = meta.restored_from.as_ref();
            if origin.is_some_and(|one| one.replaces.is_some()) && !meta.claims.is_source_claimed {
                sleep(REPLACEMENT_DELAY).await;
            }
            record(context, meta, FoundClaim::OfSource).await
        }
        // A failover must work without the store. `tell_source` writes the claim later.
        Err(error) => {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "cannot claim the role of the source; make sure that it is off"
            );
            Ok(())
        }
    }
}

/// Tells the source that this standby exists, and that it has taken over if the store did not answer
/// at the promotion. Returns when both are done.
pub(super) async fn tell_source(context: &NodeContext) {
    let (mut changes, streak) = (context.cluster.watch_meta(), &context.archive.registration);
    // This fails only without a sender, and the cluster has it.
    let _ = changes.wait_for(|meta| meta.exists()).await;
    loop {
        let meta = context.cluster.meta();
        let Some(due) = due_claim(&meta) else { break };
        if !is_leader(context) {
            streak.end();
            grid::sleep(CLAIM_INTERVAL).await;
            continue;
        }
        streak.record(&write_claim(context, &meta, due).await);
        // `streak` tracks consecutive failures. It has begun if the last write has failed.
        let interval = if streak.has_begun() {
            STANDBY_INTERVAL
        } else {
            REGISTRATION_INTERVAL
        };
        let changed = changes.wait_for(|next| due_claim(next) != Some(due));
        // The next pass follows in both cases.
        let _ = timeout(interval, changed).await;
    }
    streak.end();
}

/// A file that a standby, or a promoted cluster, owes its source.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DueClaim<'a> {
    store: &'a str,
    source: &'a str,
    subject: Subject,
}

/// The file that this cluster must still write to the store of its source, if any.
fn due_claim(meta: &MetaState) -> Option<DueClaim<'_>> {
    let (store, source, subject) = match (&meta.standby, &meta.promotion) {
        _ if meta.claims.is_source_claimed => return None,
        // A restored cluster that waits for its promotion may still be withdrawn. Its source must
        // not then believe that it has a standby.
        (Some(one), _) if one.step == StandbyStep::Restored => return None,
        (Some(one), _) => (&one.store, &one.source_cluster_id, Subject::Standby),
        (None, Some(one)) => (&one.store, &one.source_cluster_id, Subject::Primary),
        (None, None) => return None,
    };
    Some(DueClaim {
        store,
        source,
        subject,
    })
}

async fn write_claim(
    context: &NodeContext,
    meta: &MetaState,
    due: DueClaim<'_>,
) -> anyhow::Result<()> {
    // `Archive::backup_store` caches only one store, and after the promotion the archiver needs it
    // for this cluster's own archive.
    let store = BackupStore::open(due.store)?;
    let first = in_time(store.claim(due.source, due.subject, &meta.cluster_id)).await?;
    if due.subject == Subject::Standby {
        return Ok(());
    }
    // Of two standbys that were promoted during an outage, the one with the first claim continues.
    // The other one records that it is replaced. Its next pass then records `OfSource`, which ends
    // the attempts.
    let claim = if first == meta.cluster_id || meta.replaced_by().is_some() {
        FoundClaim::OfSource
    } else {
        FoundClaim::Successor { cluster_id: first }
    };
    record(context, meta, claim).await
}
