//! Removes the bytes of an erased user from the files of this node. A deletion only hides a value,
//! and a quiet node would never overwrite it.
//!
//! Each node gets this call after the shards have deleted the user's data. It waits until its
//! replicas have applied these deletions, and then rewrites each place with old bytes. These are
//! the search index, the Raft log, the state's table files, and the cache of old messages.
//!
//! Has no state: a repeated call begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_api::recent_errors;
use carillon_control::map::META_SHARD;
use carillon_core::ids::SLOTS;
use carillon_process::task;
use carillon_proto::internal::{EraseFromDiskRequest, EraseFromDiskResponse};
use carillon_raft::Retention;
use carillon_shard::Replica;
use carillon_shard::flush::LogRetention as _;
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;

/// Time limit for each thing that the erasure waits for.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Interval between two checks of a condition that sends no notification.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Size of the state that one step rewrites, in bytes. A cancelled call ends after its step.
const STEP_BYTES: u64 = 1 << 30;
const DISK_FULL: &str = "the disk has no space for a compaction; enlarge it";

/// Waits until a condition holds. False after [`WAIT_LIMIT`].
async fn becomes_true(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + WAIT_LIMIT;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(CHECK_INTERVAL).await;
    }
    true
}

impl Node {
    /// With `skip_compaction`, the users leave only the recent errors and the search results, and
    /// no file is rewritten.
    pub(super) async fn erase_from_disk(
        &self,
        request: EraseFromDiskRequest,
    ) -> anyhow::Result<EraseFromDiskResponse> {
        for user in &request.user_ids {
            recent_errors::erase_user(user);
        }

        let compacts = !request.skip_compaction;
        ensure!(!compacts || self.disk_monitor.accepts_commands(), DISK_FULL);
        ensure!(
            !compacts || !self.has_unerasable_data(),
            "it has damaged or left-out data, which it cannot rewrite; repeat this when `carillon admin status` shows no damaged or lost node"
        );

        let replicas = self.catch_up_with_erasure().await?;
        if let Some(search) = &self.services.search {
            let erased = search.erase_senders(request.user_ids, compacts).await;
            erased.context("cannot remove the users from the search index")?;
        }
        if compacts {
            // The log comes first: its step flushes the deletions into the table files that the
            // next one compacts.
            self.rewrite_log(&replicas).await?;
            self.rewrite_state().await?;
            if let Some(cold) = self.services.cold.clone() {
                let cleared = task::run_blocking(move || cold.clear_disk_cache()).await?;
                cleared.context("cannot empty the disk cache of the cold tier")?;
            }
        }
        Ok(EraseFromDiskResponse {})
    }

    /// Whether this node keeps data that no running replica changes, or that it cannot compact.
    fn has_unerasable_data(&self) -> bool {
        // A *left-out* node was lost when a shard was recovered without it, and keeps its old data.
        // `replaced_bytes` is damaged data that a rebuild has set aside.
        let is_left_out = self.cluster().meta().left_out.contains(&self.config.node());
        is_left_out || self.damage().is_some() || self.problems.replaced_bytes.lock().is_some()
    }

    /// Waits until each replica here has applied what any node has. Returns them with that log
    /// index. The leaders have applied the deletions before this call, so that index includes them.
    async fn catch_up_with_erasure(&self) -> anyhow::Result<Vec<(Arc<Replica>, u64)>> {
        let mut statuses = self.calls.statuses().await;
        statuses.insert(self.config.node(), Some(self.status()));
        let mut newest: BTreeMap<u32, u64> = BTreeMap::new();
        // A node that does not answer is skipped. The erasure calls that node, too, and fails if it
        // stays unreachable.
        for status in statuses.into_values().flatten() {
            for replica in status.replicas {
                let applied: Option<u64> =
                    (replica.status.as_ref()).and_then(|of| of.applied_index.into());
                let known = newest.entry(replica.shard_id).or_default();
                *known = applied.unwrap_or(0).max(*known);
            }
        }

        let mut replicas = Vec::new();
        for replica in self.replicas().all() {
            let shard = replica.shard();
            let index = newest.get(&shard.0).copied().unwrap_or(0);
            // The meta group has no messages or profiles, and a shard that has applied nothing has
            // no data.
            if shard != META_SHARD && index > 0 {
                let applied = timeout(WAIT_LIMIT, replica.group().applied(index)).await;
                ensure!(applied.is_ok(), "its replica of shard {} lags", shard.0);
                replicas.push((replica, index));
            }
        }
        Ok(replicas)
    }

    /// Flushes the state, purges each log through its index, and replaces the files of the log.
    async fn rewrite_log(&self, replicas: &[(Arc<Replica>, u64)]) -> anyhow::Result<()> {
        // Force a new flush, even if one has just run.
        self.flusher.expire();
        for (replica, index) in replicas {
            let (shard, group, index) = (replica.shard(), replica.group(), *index);
            ensure!(
                becomes_true(|| self.archive.needed_after(shard) >= index).await,
                "the log archive still needs the log of shard {}; see `carillon admin status`",
                shard.0
            );

            // Followers may still need the later entries.
            let retention = Retention {
                after: index,
                ..Retention::NONE
            };
            group.flush_and_purge(retention).await?;
            let is_purged = || {
                group
                    .status()
                    .purged
                    .is_some_and(|last| last.index >= index)
            };
            ensure!(
                becomes_true(is_purged).await,
                "a follower still reads the log of shard {}",
                shard.0
            );
        }

        let log = self.log.clone();
        Ok(task::run_blocking(move || log.rewrite_all()).await??)
    }

    /// Compacts all table files. The state must be flushed.
    async fn rewrite_state(&self) -> anyhow::Result<()> {
        // A compaction keeps each value that an open snapshot can read, so older snapshots must end
        // first.
        let sequence = self.store.sequence();
        ensure!(
            becomes_true(|| !self.store.has_snapshot_before(sequence)).await,
            "a backup or a snapshot for another node still reads the old state; wait until it ends"
        );

        // Keys begin with their slot, a hash value. So equal ranges of slots have about
        // `STEP_BYTES` each.
        let steps = 1 + self.store.stats().table_bytes / STEP_BYTES;
        let slots = SLOTS.div_ceil(u16::try_from(steps).unwrap_or(SLOTS));
        for first in (0..SLOTS).step_by(slots.into()) {
            // The last range may end beyond `SLOTS`, which the store takes as an open end.
            let store = self.store.clone();
            let is_done = task::run_blocking(move || store.rewrite(first, first + slots)).await??;
            ensure!(is_done, DISK_FULL);
        }
        Ok(())
    }
}
