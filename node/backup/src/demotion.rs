//! The steps of a demotion, on the leader of the meta group.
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
    // The claims of a copy's demotion must not stop the next one of the original.
    let directory = meta.backup_directory();
    let subject = Subject::Demotion(demotion.id);
    let step = match &demotion.step {
        DemotionStep::Stopping => {
            run_in_all(router, meta, |_| RoleStep::Demote).await?;
            Some(DemotionStep::Archiving)
        }
        DemotionStep::Archiving => {
            archive_store(context)?;
            context.archive.checkpoint_now().await?;
            Some(DemotionStep::Demoted)
        }
        DemotionStep::Demoted => match archive_store(context)?
            .claimant(&directory, subject)
            .await?
        {
            Some(cluster_id) => Some(DemotionStep::Replaced { cluster_id }),
            None => return Ok(()),
        },
        DemotionStep::Fencing { cluster_id } => {
            run_in_all(router, meta, |_| RoleStep::Demote).await?;
            let cluster_id = cluster_id.clone();
            Some(DemotionStep::Replaced { cluster_id })
        }
        DemotionStep::Replaced { .. } => return Ok(()),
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
            let clock = ShardClock::default();
            run_in_all(router, meta, |_| RoleStep::Activate { clock }).await?;
            None
        }
    };
    failpoint::hit("demotion.step");
    tracing::info!(next = ?step, "step of the demotion done");
    let (epoch, at) = (meta.role_epoch, now());
    propose(router, UpdateDemotion { epoch, step, at }).await
}

pub(super) fn archive_store(context: &NodeContext) -> anyhow::Result<BackupStore> {
    let store = context.archive.store.as_deref();
    let store = store.context("the node has no [log_archive]: configure it on all nodes")?;
    context.archive.backup_store(store)
}
