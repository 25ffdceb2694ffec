//! Runs the steps of a standby or a demotion while this node leads the meta group.
//!
//! A standby replays the log archive of another cluster, its *source*. A demotion stops the writes of a
//! primary, so that its standby can take over without a loss.
//!
//! The *meta group* is the Raft group with the cluster's own state. A cluster is *read-only* while
//! it is a standby or demoted. The *role epoch* rises with each step, so shards can reject the
//! commands of an earlier one.
//!
//! The *claims* are two files in the archive's store, by which a cluster and its standbys agree on
//! one primary (`primary_fence`). The *streak* has the failures since the last success.
//!
//! Has no state: the meta group has the step, so the next leader repeats it and continues.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_clock::now;
use carillon_config::RestoreConfig;
use carillon_control::map::{MetaState, PromotionMode, RestoredFrom};
use carillon_core::command::RoleStep;
use carillon_core::records::{RoleEpoch, ShardClock};
use carillon_core::tenants::Tenancy;
use carillon_core::{ShardId, Slot, SlotRange};
use tokio::time::{sleep, timeout};

use crate::restore_source::{check_tenancy, configured_backup};
use crate::role_steps::{ERROR_CHARS_MAX, OutdatedStep, is_leader, run_in_shard, until_next_step};
use crate::standby::{FailoverTimer, Follower};
use crate::{BackupStore, NodeContext, demotion, ledger, primary_fence};

/// Interval between checks of the archive and of the leadership, and between the first retries.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a retry of a step that keeps failing.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Waits until the configured archive has a base backup. Returns it with the slots of its shards,
/// with which the standby is created.
pub async fn wait_for_source(
    context: &NodeContext,
    config: &RestoreConfig,
    tenancy: Tenancy,
) -> (RestoredFrom, Vec<SlotRange>) {
    loop {
        let found = find_source(config, tenancy).await;
        let delay = record(context, &found);
        let error = found.as_ref().err().map(|error| format!("{error:#}"));
        *context.archive.source_error.lock() =
            error.map(|error| error.chars().take(ERROR_CHARS_MAX).collect());
        match found {
            Ok(found) => return found,
            Err(_) => sleep(delay).await,
        }
    }
}

async fn find_source(
    config: &RestoreConfig,
    tenancy: Tenancy,
) -> anyhow::Result<(RestoredFrom, Vec<SlotRange>)> {
    let backup_store = BackupStore::open(&config.store)?;
    let source = match configured_backup(config) {
        Some((source, _)) => source.to_owned(),
        None => backup_store.newest_of_all(&config.store).await?.0,
    };
    let base = backup_store.newest_base(&source).await?;
    let (name, manifest) =
        base.with_context(|| format!("the log archive of {source} has no base backup yet"))?;
    check_tenancy(&name, &manifest, tenancy)?;
    let from = RestoredFrom {
        store: config.store.clone(),
        backup: format!("{source}/{name}"),
        is_standby: true,
        ledger: Some(Box::new(ledger::of_backup(&manifest))),
        ..RestoredFrom::default()
    };
    let slots = manifest.parts.iter().map(|&(first, last)| SlotRange {
        first: Slot(first),
        last: Slot(last),
    });
    Ok((from, slots.collect()))
}

/// Records the result of an attempt, and returns the delay before the next one.
fn record<T>(context: &NodeContext, result: &anyhow::Result<T>) -> Duration {
    let streak = &context.archive.role_steps;
    // Only the first error is logged. `ListProblems` shows the later ones.
    if let Err(error) = result
        && !streak.has_begun()
    {
        let error = format!("{error:#}");
        tracing::warn!(
            error,
            "step of the standby or the demotion failed; will retry"
        );
    }
    streak.record(result);

    // The streak has an error only after some seconds of failures. Until then, retry quickly.
    streak.error().map_or(CHECK_INTERVAL, |_| RETRY_DELAY)
}

/// Runs standbys and demotions, follows the claims, and exports the lag of a standby, until the node
/// stops.
pub async fn run_roles(context: NodeContext) {
    tokio::join!(
        run_steps(&context),
        primary_fence::watch_own(&context),
        primary_fence::tell_source(&context),
        export_lag(&context)
    );
}

/// Lets a shard of a primary accept writes after a recovery from the loss of its quorum. Its
/// surviving replica may have missed the promotion, or the end of a demotion.
///
/// # Errors
/// When the shard does not answer.
pub async fn activate_recovered(context: &NodeContext, shard: ShardId) -> anyhow::Result<()> {
    let meta = context.cluster.meta();

    // With the default epoch the cluster has never changed its role, so all shards are primary.
    if meta.is_read_only() || meta.role_epoch == RoleEpoch::default() {
        return Ok(());
    }
    let slots = meta.map.shard(shard).context("the shard is merged")?.slots;
    // The surviving replica may have applied a running split, and then has only the first half. So
    // name only those slots, which it has in both cases.
    let split = meta
        .splits
        .get(&shard)
        .and_then(|split| slots.split(split.slot));
    let slots = split.map_or(slots, |(before, _)| before);

    // `Discard` deletes the keys that only a standby has, and `Activate` allows writes. The default
    // clock sets no bound for message ids.
    // `run_in_shard` repeats a step until it is complete, so the empty key is only the start.
    let clock = ShardClock::default();
    for step in [
        RoleStep::Discard { from: Bytes::new() },
        RoleStep::Activate { clock },
    ] {
        match run_in_shard(&context.router, slots, meta.role_epoch, step).await {
            // The meta group was recovered from an older state than the shard.
            Err(error) if error.is::<OutdatedStep>() => break,
            done => _ = done?,
        }
    }
    Ok(())
}

async fn run_steps(context: &NodeContext) {
    let mut changes = context.cluster.watch_meta();
    let mut timer = FailoverTimer::default();
    loop {
        let meta = changes.borrow_and_update().clone();
        if !is_leader(context) || !meta.is_read_only() {
            timer = FailoverTimer::default();

            // Before the cluster exists, `wait_for_source` records its attempts in this streak.
            if meta.exists() {
                context.archive.role_steps.end();
            }
            context.cluster.until_read_only(true).await;

            // A read-only cluster does not wait above. Its other nodes poll for the leadership.
            sleep(CHECK_INTERVAL / 4).await;
            continue;
        }
        let done = tokio::select! {
            done = run_step(context, &meta, &timer) => done,
            // The step is done, an operator has cancelled it, or another node leads.
            () = until_next_step(context, &meta) => Ok(()),
        };
        let mut delay = record(context, &done);

        // A failover is urgent, so it never gets the long delay of a step that keeps failing.
        let promotion = meta.standby.as_ref().and_then(|standby| standby.promotion);
        if promotion == Some(PromotionMode::Failover) {
            delay = CHECK_INTERVAL;
        }
        // Continue after the delay, or earlier if the meta state changes.
        let _ = timeout(delay, changes.changed()).await;
    }
}

async fn run_step(
    context: &NodeContext,
    meta: &MetaState,
    timer: &FailoverTimer,
) -> anyhow::Result<()> {
    match (&meta.standby, &meta.demotion) {
        (Some(standby), _) => Follower::new(context, meta, standby, timer).advance().await,
        (None, Some(running)) => demotion::advance(context, meta, running).await,
        (None, None) => Ok(()),
    }
}

async fn export_lag(context: &NodeContext) {
    loop {
        let meta = context.cluster.meta();
        let standby = meta.standby.as_ref();
        let through =
            standby.map(|standby| standby.replayed_through.unwrap_or(standby.position.at));

        // The time 0 means that the standby has no position yet.
        let through = through.filter(|through| through.0 > 0);
        let lag_ms = through.map_or(0, |through| (now().0 - through.0).max(0));
        context.archive.metrics.standby_lag_s.set(lag_ms / 1000);
        if !meta.is_read_only() {
            context.cluster.until_read_only(true).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
