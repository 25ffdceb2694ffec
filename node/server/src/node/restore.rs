//! Restores a new cluster from a backup: each initial replica of a shard gets the state of its
//! slots before its Raft group starts.
//!
//! The node calls `restore` whenever it starts a replica. Slots are the hash values of ids, and
//! each shard has a range of them. All initial replicas install the same state and voters, so their
//! group needs no further initialization.
//!
//! Has no state: the meta group's state names the backup. Invariant: a replica without the restored
//! state never initializes its Raft group. A replica that cannot fetch the backup waits until
//! another replica leads the shard. It then starts empty and without voters, and gets a snapshot.

use std::time::Duration;

use carillon_backup::{RestoredState, fetch};
use carillon_control::map::{MetaState, RestoredFrom};
use carillon_core::ids::ShardId;
use carillon_core::merge::MergeState;
use carillon_log::failpoint;
use carillon_process::task;
use carillon_raft::{AppliedRecord, RaftReplica};
use carillon_store::{ShardStore, StoreError};
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::node::replicas::bootstrap_voters;

/// Delay before a retry after the backup store failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl Node {
    /// Restores the state of a shard from the backup, if the replica needs it. While the backup
    /// cannot be fetched and the shard has no leader, this retries without limit.
    pub(super) async fn restore(
        &self,
        meta: &MetaState,
        shard: ShardId,
        state: ShardStore,
    ) -> anyhow::Result<ShardStore> {
        let descriptor = meta.map.shard(shard);
        let voters = descriptor.and_then(|descriptor| bootstrap_voters(meta, descriptor));
        // Only initial replicas have `voters`: one that was added later gets a snapshot instead. A
        // state with an applied log position is restored already.
        match (&meta.restored_from, voters) {
            (Some(from), Some(voters)) if state.applied().is_none() => {
                self.install_backup(from, voters, state).await
            }
            _ => Ok(state),
        }
    }

    /// Fetches the backup of the shard's slots, and installs it with these voters. Returns the empty state
    /// if the fetch fails while the shard has a leader, which then sends a snapshot.
    async fn install_backup(
        &self,
        from: &RestoredFrom,
        voters: Vec<RaftReplica>,
        mut state: ShardStore,
    ) -> anyhow::Result<ShardStore> {
        let (shard, slots, began) = (state.id(), state.slots(), Instant::now());
        let directory = self.snapshots.join(format!("restore-{}", shard.0));
        let me = voters
            .iter()
            .position(|voter| voter.node == self.config.node());
        // Old messages are in segments of the cold tier, an object store. `share` is this replica's
        // index and the number of replicas. It decides only at which segment the copying starts.
        // Each replica checks all segments and copies the missing ones, so none depends on another.
        let share = (me.unwrap_or(0), voters.len());
        let cold = self.services.cold.as_deref();
        tracing::info!(
            shard = shard.0,
            backup = from.backup,
            "restoring shard from backup"
        );

        let RestoredState { files, clock } = loop {
            let fetched = fetch(from, slots, &directory, cold, share).await;
            self.problems.restore.record(&fetched);
            match fetched {
                Ok(restored) => break restored,
                Err(error) if self.cluster().leader(shard).is_some() => {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        shard = shard.0,
                        error,
                        "cannot restore shard from backup; waiting for a snapshot from its leader"
                    );
                    self.problems.restore.end();
                    return Ok(state);
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::error!(
                        shard = shard.0,
                        error,
                        "cannot restore shard from backup; will retry"
                    );
                    sleep(RETRY_DELAY).await;
                }
            }
        };
        failpoint::hit("restore.fetched");

        let bytes: u64 = files.iter().map(|file| file.size_bytes).sum();
        // This record gives the state its first log position, and names the group's voters.
        let applied = AppliedRecord::beginning(&voters).encode();

        // `clock` is after all message ids of the backup. The new shard has taken part in no merge.
        let install = move || {
            state.install(&files, &applied, clock, slots, MergeState::default())?;
            Ok::<_, StoreError>(state)
        };
        let state = task::run_blocking(install).await??;
        failpoint::hit("restore.installed");

        if let Err(error) = tokio::fs::remove_dir_all(&directory).await {
            tracing::warn!(directory = %directory.display(), %error, "cannot delete downloaded backup files");
        }
        let took = began.elapsed();
        tracing::info!(
            shard = shard.0,
            bytes,
            elapsed_ms = took.as_millis() as u64,
            "restored shard from backup"
        );
        Ok(state)
    }
}
