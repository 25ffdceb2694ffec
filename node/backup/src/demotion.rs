//! The steps of a demotion, on the leader of the meta group.
//!
//! A demotion stops all writes, so that a standby can take over without a loss. The usual steps are
//! `Stopping`, `Archiving`, `Demoted` and `Replaced`. A *final* checkpoint has all changes of the cluster.
//! The *claim* is a file in the archive's store that only one cluster can create. A standby creates it to
//! take over, and this cluster creates it to cancel the demotion. So only one of them continues.
//!
//! Has no state: the meta group has the step. Invariants: a checkpoint is final only when all shards
//! reject writes; after that they accept writes again only if this cluster has the claim, or an
//! operator forces it.

use anyhow::Context as _;
use carillon_clock::now;
use carillon_control::map::{Demotion, DemotionStep, MetaState, UpdateDemotion};
use carillon_core::command::RoleStep;
use carillon_core::records::ShardClock;
use carillon_log::failpoint;

use crate::role_steps::{Subject, propose, run_in_all};
use crate::{BackupStore, NodeContext};

/// Executes the current step, and advances the demotion if the step is done.
pub(super) async fn advance(
    context: &NodeContext,
    meta: &MetaState,
    demotion: &Demotion,
) -> anyhow::Result<()> {
    let (router, me) = (&context.router, meta.cluster_id.as_str());
    // A cluster that was started from a snapshot of these disks has the same id, but gets a
    // directory of its own. So its claims cannot stop a later demotion of the original.
    let directory = meta.backup_directory();
    let subject = Subject::Demotion(demotion.id);

    // `None` ends the demotion.
    let step = match &demotion.step {
        DemotionStep::Stopping => {
            run_in_all(router, meta, |_| RoleStep::Demote).await?;
            Some(DemotionStep::Archiving)
        }
        DemotionStep::Archiving => {
            // Without an archive, `checkpoint_now` would succeed and write nothing.
            archive_store(context)?;
            context.archive.checkpoint_now().await?;
            Some(DemotionStep::Demoted)
        }
        // Wait for the claim of a standby. The caller repeats the step.
        DemotionStep::Demoted => match archive_store(context)?
            .claimant(&directory, subject)
            .await?
        {
            Some(cluster_id) => Some(DemotionStep::Replaced { cluster_id }),
            None => return Ok(()),
        },

        // A standby has claimed the role of the primary, so this cluster must stop its writes now.
        DemotionStep::Fencing { cluster_id } => {
            run_in_all(router, meta, |_| RoleStep::Demote).await?;
            let cluster_id = cluster_id.clone();
            Some(DemotionStep::Replaced { cluster_id })
        }
        DemotionStep::Replaced { .. } => return Ok(()),

        // An operator has cancelled the demotion. `claim` returns the cluster that came first.
        DemotionStep::Cancelling => {
            let cluster_id = archive_store(context)?
                .claim(&directory, subject, me)
                .await?;
            Some(if cluster_id == me {
                DemotionStep::Resuming
            } else {
                DemotionStep::Replaced { cluster_id }
            })
        }
        DemotionStep::Resuming => {
            // The default clock sets no bound, so each shard continues its own message ids.
            let clock = ShardClock::default();
            run_in_all(router, meta, |_| RoleStep::Activate { clock }).await?;
            None
        }
    };

    failpoint::hit("demotion.step");
    tracing::info!(next = ?step, "step of the demotion done");

    // The epoch identifies this step, so that the meta group can ignore an outdated update.
    let (epoch, at) = (meta.role_epoch, now());
    propose(router, UpdateDemotion { epoch, step, at }).await
}

/// The store of this node's log archive. Fails if none is configured.
pub(super) fn archive_store(context: &NodeContext) -> anyhow::Result<BackupStore> {
    let store = context.archive.store.as_deref();
    let store = store.context("the node has no [log_archive]: configure it on all nodes")?;
    context.archive.backup_store(store)
}
