//! What standbys and demotions share: commands that change the role of shards, and claims.
//!
//! A *standby* replays the log archive of another cluster until it is promoted. A *demotion* stops
//! the writes of a primary. Each shard stores its *role*, which says whether it accepts writes. The
//! leader of the meta group changes the roles in steps, and a new leader repeats the current step.
//!
//! A *claim* is a file in the store of a log archive that names one cluster, such as the standby that has
//! taken over. The *role epoch* rises with each step, so a shard can reject the commands of an earlier step.
//!
//! Has no state. Invariant: a claim is written once, so only one cluster gets it.

use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_control::map::{META_SHARD, MetaState, TypedMetaCommand};
use carillon_core::SlotRange;
use carillon_core::command::{RoleStep, RunRoleStep};
use carillon_core::records::{RoleEpoch, ShardClock};
use carillon_core::reply::RoleProgress;
use carillon_routing::router::Router;
use futures_util::future::try_join_all;
use object_store::PutMode;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{BackupStore, CLAIMS, NodeContext};

/// Timeout of one command to a shard or the meta group.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a shown error, in characters. Object stores may answer with whole pages.
pub(super) const ERROR_CHARS_MAX: usize = 1_024;

/// A standby cannot continue from its position. Unlike after other errors, a base backup helps.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NeedsBackup(pub String);

/// A shard has rejected a step.
#[derive(Debug, thiserror::Error)]
#[error(
    "the shard of slots {0} has other slots, is at a later step, or has not learned of an upgrade"
)]
pub(super) struct OutdatedStep(SlotRange);

/// Runs a step in the shard that has these slots, until it is complete. Returns the shard's clock.
pub(super) async fn run_in_shard(
    router: &Router,
    slots: SlotRange,
    epoch: RoleEpoch,
    step: RoleStep,
) -> anyhow::Result<ShardClock> {
    let mut command = RunRoleStep { slots, epoch, step };
    loop {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        match router.command_at(slots.first, &command, deadline).await?? {
            RoleProgress::Done { clock } => return Ok(clock),
            // One command does a limited amount of work, so repeat it. A deletion continues at
            // `next`, and a replay at the position that the shard has stored.
            RoleProgress::Partial { from: next } => {
                if let RoleStep::Clear { from } | RoleStep::Discard { from } = &mut command.step {
                    *from = next;
                }
            }
            RoleProgress::Outdated => {
                bail!(OutdatedStep(slots))
            }
            // The archived entries do not continue the state that the standby's shard has.
            RoleProgress::Diverged => {
                let why = format!("the log archive does not fit the state of slots {slots}");
                return Err(NeedsBackup(why).into());
            }
        }
    }
}

/// Runs a step in all shards, with the current epoch. Returns a clock after those of all shards. A
/// promotion gives that clock to each shard, so that no message id is used twice.
pub(super) async fn run_in_all(
    router: &Router,
    meta: &MetaState,
    step: impl Fn(SlotRange) -> RoleStep,
) -> anyhow::Result<ShardClock> {
    let mut runs = Vec::new();
    for shard in &meta.map.shards {
        let slots = shard.slots;
        runs.push(run_in_shard(router, slots, meta.role_epoch, step(slots)));
    }
    let clocks = try_join_all(runs).await?.into_iter();
    Ok(clocks.fold(ShardClock::default(), ShardClock::after))
}

/// Whether this node leads the meta group.
pub(super) fn is_leader(context: &NodeContext) -> bool {
    let group = context.replicas.get(META_SHARD);
    group.is_some_and(|group| group.is_leader())
}

/// Waits until the role epoch of `meta` has ended.
pub(super) async fn until_next_step(context: &NodeContext, meta: &MetaState) {
    let mut changes = context.cluster.watch_meta();
    let next = changes.wait_for(|now| now.role_epoch != meta.role_epoch);
    // This fails only without a sender, and the cluster has it.
    let _ = next.await;
}

/// Executes a command in the meta group.
pub(super) async fn propose(router: &Router, command: impl TypedMetaCommand) -> anyhow::Result<()> {
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    router.meta(command, deadline).await??;
    Ok(())
}

/// The content of a claim's file.
#[derive(Deserialize, Serialize)]
struct Claim {
    /// The cluster that has written it.
    cluster_id: String,
}

/// What can be claimed of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// The final checkpoints of a demotion. A standby claims them, or the demoted cluster.
    Demotion(RoleEpoch),
    /// Its role as the primary. A promoted standby claims it, and the old primary stops serving
    /// when it finds the claim.
    Primary,
    /// To be its first standby. The claim tells the primary that it has had a standby.
    Standby,
}

impl BackupStore {
    pub(super) fn claim_path(&self, cluster: &str, subject: Subject) -> object_store::path::Path {
        let name = match subject {
            Subject::Demotion(demotion) => format!("{}.json", demotion.0),
            Subject::Primary => "primary.json".to_owned(),
            Subject::Standby => "standby.json".to_owned(),
        };
        self.path(&[cluster, CLAIMS, &name])
    }

    /// The cluster that has claimed a subject of `cluster`.
    pub(super) async fn claimant(
        &self,
        cluster: &str,
        subject: Subject,
    ) -> anyhow::Result<Option<String>> {
        let path = self.claim_path(cluster, subject);
        let claim: Option<Claim> = self.read_json(&path).await?;
        Ok(claim.map(|claim| claim.cluster_id))
    }

    /// Claims a subject of `cluster` for the cluster `me`. Returns the cluster whose claim came first.
    pub(super) async fn claim(
        &self,
        cluster: &str,
        subject: Subject,
        me: &str,
    ) -> anyhow::Result<String> {
        let path = self.claim_path(cluster, subject);
        let cluster_id = me.to_owned();
        let bytes = serde_json::to_vec_pretty(&Claim { cluster_id })?;
        let once = PutMode::Create.into();
        match self.store.put_opts(&path, bytes.into(), once).await {
            Ok(_) => Ok(me.to_owned()),
            // Another cluster came first, or this is a retry of a write that had succeeded.
            Err(object_store::Error::AlreadyExists { .. }) => {
                let first = self.claimant(cluster, subject).await?;
                first.with_context(|| format!("{path} is being written"))
            }
            Err(error) => Err(error).with_context(|| format!("cannot write {path}")),
        }
    }
}
