//! Removes the bytes of an erased user from the files of this node. A deletion only hides a value,
//! and a quiet node would never overwrite it.
//!
//! The shards have deleted the user's data before. The node waits until its replicas have applied these
//! deletions, and then rewrites each place with old bytes. These are the search index, the Raft log, the
//! state's table files, and the cache of old messages.
//!
//! Usually that is a pass, which serves all erasures of about two weeks (decision 0155). The call of an
//! operator makes the same steps at once, and begins again if it is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_api::recent_errors;
use carillon_codec::{Decode, Encode, Record};
use carillon_control::map::{META_SHARD, PassKind};
use carillon_core::ids::{NodeId, SLOTS, ShardId};
use carillon_process::task;
use carillon_proto::internal::{EraseFromDiskRequest, EraseFromDiskResponse};
use carillon_raft::Retention;
use carillon_shard::Replica;
use carillon_shard::flush::LogRetention as _;
use carillon_worker::{Pass, Step};
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;
use crate::node::local_replicas::LocalReplicaState;

/// Time limit for each thing that the erasure waits for.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Interval between two checks of a condition that sends no notification.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between two checks whether all replicas run. Each asks all nodes.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(500);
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

/// What a rewrite does next.
#[derive(Clone, Copy, Default, Decode, Encode)]
enum RewritePosition {
    #[default]
    #[codec(tag = 1)]
    SearchIndex,
    #[codec(tag = 2)]
    Log,
    /// The wait for the readers of the old state.
    #[codec(tag = 3)]
    Snapshots,
    /// The table files, from this slot on.
    #[codec(tag = 4)]
    State(u16),
    #[codec(tag = 5)]
    ColdCache,
}

impl Record for RewritePosition {
    const NAME: &'static str = "position of the rewrite of files";
}

/// The pass that rewrites the files of a node. Its goal is the number of the last erasure that it covers.
struct RewriteFiles<'a>(&'a Node);

impl Pass for RewriteFiles<'_> {
    const KIND: PassKind = PassKind::RewriteFiles;
    const IS_ON_DEMAND: bool = true;
    /// The search index is one step. Its rewritten segments stay so if the step is repeated.
    const STEP_TIMEOUT: Duration = Duration::from_secs(2 * 24 * 60 * 60);
    type Position = RewritePosition;

    fn interval(&self) -> Duration {
        self.0.erasure_check_interval()
    }

    async fn goal(&mut self) -> anyhow::Result<u64> {
        Ok(self.0.unfinished_erasures().await?.rewrite_through.0)
    }

    async fn step(&mut self, position: &mut RewritePosition, _: u64) -> anyhow::Result<Step> {
        // One shard of a standby may replay the request before another replays the deletions.
        let running = self.0.passes.status(Self::KIND).progress.running;
        let (began_at, meta) = (running.map(|pass| pass.started_at), self.0.cluster().meta());
        if (meta.standby.as_ref()).is_some_and(|standby| standby.replayed_through < began_at) {
            let (percent, waits_for) = (0, "the replay of the primary cluster's log");
            return Ok(Step::Waiting { percent, waits_for });
        }
        self.0.rewrite_next(position).await
    }
}

impl Node {
    /// Rewrites the files whenever the cluster has asked for that, until the node stops.
    pub(super) async fn rewrite_files_on_request(self: Arc<Self>) {
        self.run_pass(RewriteFiles(&self)).await;
    }

    /// The number of the last erasure whose bytes the pass has removed from this node's files.
    pub(super) fn files_rewritten_through(&self) -> u64 {
        self.passes.status(PassKind::RewriteFiles).progress.reached
    }

    /// With `skip_compaction`, the users leave only the recent errors and the search results, and
    /// no file is rewritten.
    pub(super) async fn erase_from_disk(
        &self,
        request: EraseFromDiskRequest,
    ) -> anyhow::Result<EraseFromDiskResponse> {
        for user in &request.user_ids {
            recent_errors::erase_user(user);
        }
        if let Some(search) = &self.services.search {
            let erased = search.erase_senders(request.user_ids, false).await;
            erased.context("cannot remove the users from the search index")?;
        }
        if !request.skip_compaction {
            let mut position = RewritePosition::default();
            while self.rewrite_next(&mut position).await? != Step::Finished {}
        }
        Ok(EraseFromDiskResponse {})
    }

    /// Makes one step of a rewrite.
    async fn rewrite_next(&self, position: &mut RewritePosition) -> anyhow::Result<Step> {
        ensure!(self.disk_monitor.accepts_commands(), DISK_FULL);
        ensure!(
            !self.has_unerasable_data(),
            "it has damaged or left-out data, which it cannot rewrite until `carillon admin status` shows no damaged or lost node"
        );
        let (mut slots_done, mut bytes) = (0, 0);
        *position = match *position {
            RewritePosition::SearchIndex => {
                if let Some(search) = &self.services.search {
                    self.catch_up_with_erasure().await?;
                    let compacted = search.erase_senders(Vec::new(), true).await;
                    compacted.context("cannot rewrite the search index")?;
                } else {
                    let data_dir = self.config.data_dir.clone();
                    let deleted =
                        task::run_blocking(move || carillon_search::delete_index(&data_dir));
                    deleted
                        .await?
                        .context("cannot delete the unused search index")?;
                }
                RewritePosition::Log
            }
            // The log comes before the state, because its step flushes the deletions into the table files.
            RewritePosition::Log => {
                self.rewrite_log(&self.catch_up_with_erasure().await?)
                    .await?;
                RewritePosition::Snapshots
            }
            RewritePosition::Snapshots => {
                // A compaction keeps each value that an open snapshot can read.
                let sequence = self.store.sequence();
                ensure!(
                    becomes_true(|| !self.store.has_snapshot_before(sequence)).await,
                    "a backup or a snapshot for another node still reads the old state; wait until it ends"
                );
                RewritePosition::State(0)
            }
            RewritePosition::State(first) => {
                (slots_done, bytes) = self.rewrite_state(first).await?;
                match slots_done {
                    SLOTS.. => RewritePosition::ColdCache,
                    next => RewritePosition::State(next),
                }
            }
            RewritePosition::ColdCache => {
                if let Some(cold) = self.services.cold.clone() {
                    let cleared = task::run_blocking(move || cold.clear_disk_cache()).await?;
                    cleared.context("cannot empty the disk cache of the cold tier")?;
                }
                return Ok(Step::Finished);
            }
        };
        Ok(Step::advanced(slots_done.into(), SLOTS.into(), bytes))
    }

    /// Whether this node keeps data that no running replica changes, or that it cannot compact.
    fn has_unerasable_data(&self) -> bool {
        // A *left-out* node was lost when a shard was recovered without it, and keeps its old data.
        // `replaced_bytes` is damaged data that a rebuild has set aside.
        let is_left_out = self.cluster().meta().left_out.contains(&self.config.node());
        is_left_out || self.damage().is_some() || self.problems.replaced_bytes.lock().is_some()
    }

    /// Waits until each replica on this disk runs, and has applied the deletions. Returns the replicas,
    /// each with a log index that includes them.
    async fn catch_up_with_erasure(&self) -> anyhow::Result<Vec<(Arc<Replica>, u64)>> {
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            let running = self.replicas().all();
            let caught_up = self.catch_up(&running).await?;

            // After a start, replicas wait for the meta group. A replayed split also adds one.
            let mut others = self.shards_on_disk().await?;
            others.retain(|shard| running.iter().all(|replica| replica.shard() != *shard));
            let Some(other) = others.first() else {
                return Ok(caught_up);
            };
            ensure!(
                Instant::now() < deadline,
                "its replica of shard {} does not run",
                other.0
            );
            sleep(START_CHECK_INTERVAL).await;
        }
    }

    /// The shards of which this node has a state or a log.
    async fn shards_on_disk(&self) -> anyhow::Result<BTreeSet<ShardId>> {
        let (store, mut recorded) = (self.store.clone(), self.local.all());
        recorded.retain(|_, replica| replica.state != LocalReplicaState::Gone);
        let stored = task::run_blocking(move || store.shards()).await??;
        Ok(stored.into_keys().chain(recorded.into_keys()).collect())
    }

    /// Waits until these replicas have applied what any node has. Returns them with that log index. The
    /// leaders have applied the deletions before this call, so that index includes them.
    async fn catch_up(&self, running: &[Arc<Replica>]) -> anyhow::Result<Vec<(Arc<Replica>, u64)>> {
        let mut statuses = self.calls.statuses().await;
        statuses.insert(self.config.node(), Some(self.status()));
        let mut newest: BTreeMap<u32, u64> = BTreeMap::new();
        // Other nodes may lag, too. So each shard's leader must be among those that answer.
        let answering: BTreeSet<NodeId> = (statuses
            .iter()
            .filter_map(|(node, status)| status.as_ref().map(|_| *node)))
        .collect();
        for status in statuses.into_values().flatten() {
            for replica in status.replicas {
                let applied: Option<u64> =
                    (replica.status.as_ref()).and_then(|of| of.applied_index.into());
                let known = newest.entry(replica.shard_id).or_default();
                *known = applied.unwrap_or(0).max(*known);
            }
        }

        let mut replicas = Vec::new();
        for replica in running {
            let shard = replica.shard();
            let index = newest.get(&shard.0).copied().unwrap_or(0);
            let leader = self.cluster().leader(shard);
            ensure!(
                leader.is_some_and(|route| answering.contains(&route.node)),
                "the leader of shard {} does not answer",
                shard.0
            );
            // The meta group has no messages or profiles, and a shard that has applied nothing has
            // no data.
            if shard != META_SHARD && index > 0 {
                let applied = timeout(WAIT_LIMIT, replica.group().applied(index)).await;
                ensure!(applied.is_ok(), "its replica of shard {} lags", shard.0);
                replicas.push((replica.clone(), index));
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

    /// Compacts the table files of the next slots. Returns the slot after them, and their size in bytes.
    async fn rewrite_state(&self, first: u16) -> anyhow::Result<(u16, u64)> {
        // Keys begin with their slot, a hash value. So equal ranges of slots have about
        // `STEP_BYTES` each.
        let table_bytes = self.store.stats().table_bytes;
        let steps = 1 + table_bytes / STEP_BYTES;
        // The last range may end beyond `SLOTS`, which the store takes as an open end.
        let end = first + SLOTS.div_ceil(u16::try_from(steps).unwrap_or(SLOTS));
        let store = self.store.clone();
        let is_done = task::run_blocking(move || store.rewrite(first, end)).await??;
        ensure!(is_done, DISK_FULL);
        Ok((end, table_bytes / steps))
    }
}
