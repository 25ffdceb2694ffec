//! Keeps the backups and the log archive of a cluster apart from those of a running copy of its disks.
//! [`Ownership`](carillon_control::map::Ownership) decides.
//!
//! Such a *copy*, for example a staging cluster from disk snapshots, has the same id and the same
//! stores. It could delete files that the original needs, or continue its archive. So each cluster
//! writes numbered *markers* to the stores, and an unknown marker starts a *contest*: neither
//! deletes until an admin chooses one. A cluster that finds a checkpoint of the other *forks*: it
//! continues in a directory of its own.
//!
//! Has no state. Invariant: the meta group *reserves* each numbered checkpoint, by recording its
//! hash, before the store gets it. So the cluster recognizes its own checkpoints.

use std::sync::Arc;

use anyhow::{bail, ensure};
use carillon_backup_format::Checkpoint;
use carillon_clock::now;
use carillon_control::map::{
    ClusterVersion, DeletionBlocked, FoundCheckpoint, MetaState, OwnershipChange, UpdateOwnership,
    Verdict,
};
use carillon_objects::{DeletionError, Markers};
use carillon_routing::router::Router;
use tokio::time::Instant;

use crate::role_steps::COMMAND_TIMEOUT;
use crate::{BackupStore, NodeContext};

/// Executes a change in the meta group. Returns false if it was outdated.
///
/// # Errors
/// When the meta group does not answer, or the cluster version is below 2.
pub async fn update_ownership(router: &Router, change: OwnershipChange) -> anyhow::Result<bool> {
    // The token is random, so that a copy with the same state does not write the same marker.
    let (token, at) = (rand::random(), now());
    let command = UpdateOwnership { change, token, at };
    let reply = router.meta(command, Instant::now() + COMMAND_TIMEOUT);
    Ok(reply.await??.changed)
}

/// The directory of a requested backup or checkpoint. Release 0.4 names none.
pub(super) fn requested_directory(context: &NodeContext, named: &str) -> String {
    match named {
        "" => context.cluster.meta().cluster_id.clone(),
        named => named.to_owned(),
    }
}

impl BackupStore {
    /// The markers in this store.
    pub fn markers(&self) -> Arc<Markers> {
        Markers::new(self.store.clone(), &self.prefix)
    }

    /// Checks that no copy of the cluster needs the files in this store.
    ///
    /// # Errors
    /// When one may, or the store does not answer.
    pub async fn check_deletion(&self, context: &NodeContext) -> Result<(), DeletionError> {
        let meta = context.cluster.watch_meta();
        self.markers().check_deletion(meta).await
    }

    /// Like [`Self::check_deletion`], but passes as soon as an admin has chosen this cluster. A
    /// deletion also waits for `orphan_ttl` after that choice.
    pub(super) async fn check_sole_writer(&self, context: &NodeContext) -> anyhow::Result<()> {
        match self.check_deletion(context).await {
            Err(DeletionError::Blocked(DeletionBlocked::Waiting { .. })) => Ok(()),
            checked => Ok(checked?),
        }
    }

    /// Lets the cluster write its markers to this store, whose URL is `url`. Returns the directory for
    /// a new backup.
    ///
    /// # Errors
    /// When the store does not answer, or shows a copy that the meta group has not recorded yet.
    pub async fn begin_use(&self, context: &NodeContext, url: &str) -> anyhow::Result<String> {
        let (meta, url) = (context.cluster.meta(), url.trim_end_matches('/').to_owned());
        // The cluster writes markers only to the last few stores, which are listed oldest first.
        // Adding a known store moves it to the end. Before version 2, the command does not exist.
        if meta.cluster_version >= ClusterVersion::V2
            && meta.ownership.backup_stores.back() != Some(&url)
        {
            update_ownership(&context.router, OwnershipChange::AddBackupStore { url }).await?;
        }

        // A recorded contest is no obstacle: the meta group has then decided on the directory.
        let (markers, meta) = self.markers().read(context.cluster.watch_meta()).await?;
        let ownership = &meta.ownership;
        ensure!(
            ownership.contest.is_some() || ownership.sign_of_copy(&markers).is_none(),
            "a copy of this cluster uses the same object store; run `carillon admin status`"
        );
        Ok(meta.backup_directory())
    }

    /// The checkpoint that the cluster's next one follows. If that is from a copy which has lost the
    /// stores, the result has only its number, so the archive begins again.
    ///
    /// # Errors
    /// When the store does not answer, or a copy has continued the archive. The meta group then gives
    /// the cluster another directory.
    pub(super) async fn own_last_checkpoint(
        &self,
        context: &NodeContext,
        meta: &MetaState,
    ) -> anyhow::Result<Checkpoint> {
        let last = self.last_checkpoint(&meta.backup_directory()).await?;
        // An empty archive counts as the checkpoint with number 0.
        let last = last.unwrap_or_default();
        let checkpoint = FoundCheckpoint {
            number: last.number,
            hash: last.hash.clone(),
            generation: last.ownership_generation,
        };
        match meta.ownership.judge_checkpoint(&checkpoint) {
            Verdict::Own => {
                // The meta group has only the hashes of the reserved checkpoint and of the one
                // before it. An older one may be that of a copy, so the markers must show that
                // there is none.
                if last.number > 0 && last.number + 1 < meta.ownership.reserved.number {
                    self.check_sole_writer(context).await?;
                }
                Ok(last)
            }
            // It is too old to judge, or a copy wrote it before an admin chose this cluster. The
            // result keeps only the number, and has the time 0.
            Verdict::Old => Ok(crate::chain::unusable(last.number, 0)),
            // A copy has found this cluster, has written the checkpoint, or was chosen by an admin.
            Verdict::Contested | Verdict::Foreign | Verdict::Taken => {
                let fork = meta.ownership.fork;
                let report = OwnershipChange::ReportCheckpoint { fork, checkpoint };
                update_ownership(&context.router, report).await?;
                bail!("another writer has continued the archive");
            }
        }
    }
}
