//! Reads the log and the state in the background, and checks their checksums. Damage of old data
//! would otherwise show only when this copy is the last one. The meta group's leader also compares
//! the replicas of each shard.
//!
//! One such reading is a *pass*. A *bad block* is damage that an ordinary read of the state has
//! met. After damage, the node writes a note into its data directory and restarts. It then joins as
//! a new node, and copies its replicas from the others: a *rebuild*.
//!
//! Has no state: `findings` keeps the progress, so a pass continues after a restart.
//! Invariant: a damaged node stops only while the cluster can do without it, and one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use carillon_admin::AdminService;
use carillon_clock::{self as clock, grid};
use carillon_control::controller::{DISK_RESERVE_BYTES, SIZE_STEP_BYTES};
use carillon_control::map::MetaState;
use carillon_core::ids::{NodeId, ShardId};
use carillon_peer::shard_that_needs;
use carillon_process::damage::Damage;
use carillon_process::task;
use carillon_proto::admin::ReplicaChecksum;
use carillon_proto::internal::StatusResponse;
use tokio::time::sleep;

use crate::node::Node;
use crate::node::data::damage_in;
use crate::node::findings::{Pass, Progress};
use crate::node::leader_transfers::has_working_replica;

/// Number of bytes that are read between two pauses.
/// The pauses keep a pass at `store.scrub_bytes_per_s`.
const STEP_BYTES: u64 = 256 << 10;
/// The first pass starts at a random time within this part of `store.scrub_interval`.
const FIRST_PASS_WITHIN: f64 = 0.1;
/// Interval at which a damaged node checks whether it may stop.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a node checks whether a read has met a bad block.
const BAD_BLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval at which a node with a due pass checks whether it leads the meta group.
const LEADER_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Maximum interval at which replicas that differ are compared again.
const RECOMPARE_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);

/// A pass that begins after this delay.
fn due_after(delay: Duration) -> Progress {
    Progress {
        due: clock::after(delay),
        position: Vec::new(),
    }
}

/// Whether a damaged node may stop for its rebuild. Of several, the one with the smallest id goes
/// first. Each of its shards needs a majority without it, and a replica with no known damage.
fn may_rebuild(
    me: NodeId,
    meta: &MetaState,
    statuses: &BTreeMap<NodeId, Option<StatusResponse>>,
) -> bool {
    let goes_first = |(node, status): (&NodeId, &Option<StatusResponse>)| {
        *node < me && status.as_ref().is_some_and(|status| status.damaged)
    };
    let has_source = |shard: ShardId| {
        let mut answers = statuses.values().flatten();
        answers.any(|status| !status.damaged && has_working_replica(status, shard))
    };
    let shards = meta.map.shards.iter().map(|shard| shard.shard_id);
    let mut own = shards.filter(|shard| meta.replica_for(*shard, me).is_some());
    !statuses.iter().any(goes_first)
        && own.all(has_source)
        // This finds a shard that has no leader, or no current majority on the other nodes.
        && shard_that_needs(me, meta, statuses).is_none()
}

impl Node {
    /// Checks the data again and again. Restarts the node for a rebuild if it is damaged.
    pub(super) async fn run_scrub(self: Arc<Self>) {
        let bad_block = async {
            loop {
                if let Some(reason) = self.store.bad_block() {
                    return Damage(reason.to_owned());
                }
                grid::sleep(BAD_BLOCK_CHECK_INTERVAL).await;
            }
        };
        let damage = tokio::select! {
            damage = self.scrub_until_damaged() => damage,
            damage = bad_block => damage,
        };

        tracing::error!(%damage, "found damage; this node restarts once the others can rebuild it");
        self.scrub_metrics.found_damage();
        *self.problems.damage.lock() = Some(damage.clone());
        loop {
            // Wait first. Another damaged node may have decided to restart before it saw this damage;
            // after the pause, its status shows that it is stopping.
            sleep(CHECK_INTERVAL).await;
            if self.restart_for_rebuild(&damage).await {
                return;
            }
        }
    }

    /// What is known to be wrong with this node's data.
    pub(super) fn damage(&self) -> Option<Damage> {
        let bad_block = self.store.bad_block().map(|why| Damage(why.to_owned()));
        bad_block.or_else(|| self.problems.damage.lock().clone())
    }

    /// How many more free bytes the disks need for a second copy of the state; 0 if it fits.
    pub(super) fn missing_bytes_for_copy(&self, copy_bytes: u64) -> u64 {
        let monitor = &self.disk_monitor;
        let warm = monitor.warm_disk().unwrap_or_default();
        let free_bytes = monitor.disk().free_bytes + warm.free_bytes;
        // The controller places no replica without its own reserve, and rounds the free space down.
        let reserve_bytes = monitor
            .reserve_bytes()
            .max(DISK_RESERVE_BYTES + 2 * SIZE_STEP_BYTES);
        (copy_bytes + reserve_bytes).saturating_sub(free_bytes)
    }

    async fn scrub_until_damaged(&self) -> Damage {
        let (interval, metrics) = (self.config.store.scrub_interval, &self.scrub_metrics);
        loop {
            let position = self.wait_until_due(Pass::OwnData, interval).await;
            match self.scrub(position).await {
                Ok(()) => {
                    // Damage from before a restart is gone, or this pass would have found it.
                    *self.problems.damage.lock() = None;
                    metrics.finished(clock::now().0 / 1_000);
                }
                Err(error) => match damage_in(&error) {
                    Some(damage) => return damage,
                    None => {
                        tracing::error!(error = format!("{error:#}"), "scrub failed; will retry")
                    }
                },
            }
            // After an error that is no damage, the retry is the next regular pass.
            self.end_pass(Pass::OwnData, interval);
        }
    }

    /// Checks the log and the state, or only the state from the key `position` on.
    async fn scrub(&self, position: Vec<u8>) -> anyhow::Result<()> {
        let rate = self.config.store.scrub_bytes_per_s.get();
        let pause = Duration::from_secs_f64(STEP_BYTES as f64 / rate as f64);
        // The log comes first and has no saved position. A pass with a position has finished it.
        let mut rest = self.log.start_scrub().filter(|_| position.is_empty());
        while let Some(scrub) = rest {
            let log = self.log.clone();
            rest = task::run_blocking(move || log.scrub(scrub, STEP_BYTES)).await??;
            sleep(pause).await;
        }

        let mut next = Some(position);
        while let Some(from) = next {
            self.advance_pass(Pass::OwnData, from.clone());
            let store = self.store.clone();
            next = task::run_blocking(move || store.scrub(&from, STEP_BYTES)).await??;
            sleep(pause).await;
        }
        Ok(())
    }

    /// Waits until a pass is due. Returns the position that it has reached.
    async fn wait_until_due(&self, pass: Pass, interval: Duration) -> Vec<u8> {
        // The random time, in the second half of that part, keeps the nodes' passes apart.
        let first = interval.mul_f64(FIRST_PASS_WITHIN * (0.5 + rand::random::<f64>() / 2.0));
        let Progress { due, position } = {
            let mut passes = self.problems.passes.lock();
            let progress = passes.entry(pass).or_insert_with(|| due_after(first));
            // The interval or the clock may have changed.
            progress.due = progress.due.min(due_after(interval).due);
            progress.clone()
        };
        let left_ms = u64::try_from(due.0.saturating_sub(clock::now().0)).unwrap_or(0);
        sleep(Duration::from_millis(left_ms)).await;
        position
    }

    /// Records the position from which a pass continues after a restart or an error.
    pub(super) fn advance_pass(&self, pass: Pass, position: Vec<u8>) {
        let mut passes = self.problems.passes.lock();
        if let Some(progress) = passes.get_mut(&pass) {
            progress.position = position;
        }
    }

    fn end_pass(&self, pass: Pass, interval: Duration) {
        let next = due_after(interval);
        self.problems.passes.lock().insert(pass, next);
    }

    /// Runs a pass over the whole cluster at each interval, if this node leads the meta group.
    /// `run` gets the position that the pass has reached.
    pub(super) async fn scrub_as_leader<F>(
        &self,
        pass: Pass,
        interval: Duration,
        run: impl Fn(Vec<u8>) -> F,
    ) where
        F: Future<Output = anyhow::Result<()>>,
    {
        let step = interval.mul_f64(FIRST_PASS_WITHIN);
        loop {
            let position = self.wait_until_due(pass, interval).await;
            // After a start, this also gives the shards time to elect their leaders.
            sleep(step.min(LEADER_CHECK_INTERVAL_MAX)).await;
            if self.meta_group_if_leader().await.is_none() {
                continue;
            }
            match run(position).await {
                // The sleep above delays the next pass by up to `step`, so it is due earlier.
                Ok(()) => self.end_pass(pass, interval - step),
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "scrub failed; will retry");
                    sleep(step).await;
                }
            }
        }
    }

    /// Compares the replicas of all shards again and again, and more often those that differ.
    pub(super) async fn compare_replicas(self: Arc<Self>) {
        let (admin, config) = (self.admin_service(), &self.config.store);
        let all = |position: Vec<u8>| self.compare_after(&admin, position);
        let differing = async {
            loop {
                sleep(config.scrub_interval.min(RECOMPARE_INTERVAL_MAX)).await;
                let shards = Vec::from_iter(self.problems.checksums.lock().keys().copied());
                for shard in shards {
                    self.compare(&admin, shard).await;
                }
            }
        };
        let passes = self.scrub_as_leader(Pass::Replicas, config.scrub_interval, all);
        tokio::join!(passes, differing);
    }

    /// Compares the replicas of the shards whose ids follow `position`.
    async fn compare_after(&self, admin: &AdminService, position: Vec<u8>) -> anyhow::Result<()> {
        let meta = self.cluster().meta();
        let shards = BTreeSet::from_iter(meta.map.shards.iter().map(|shard| shard.shard_id));
        // Only the nodes of a shard read it. With this rate for the cluster, a node reads at the
        // configured rate on average.
        let replicas = meta.map.shards.iter().flat_map(|shard| &shard.replicas);
        let nodes = BTreeSet::from_iter(replicas.map(|replica| replica.node_id)).len();
        let rate = self.config.store.scrub_bytes_per_s.get() as f64 * nodes as f64;
        for shard in shards {
            // Big-endian bytes sort like the ids. The empty position precedes all of them.
            let reached = shard.0.to_be_bytes().to_vec();
            if reached > position {
                let bytes = self.compare(admin, shard).await;
                self.advance_pass(Pass::Replicas, reached);
                sleep(Duration::from_secs_f64(bytes as f64 / rate)).await;
            }
        }
        Ok(())
    }

    /// Records whether the replicas of a shard differ. Returns the bytes that they all have read.
    async fn compare(&self, admin: &AdminService, shard: ShardId) -> u64 {
        let checksums = async || Some(admin.checksum(shard).await.ok()?.replicas);
        let differ = |all: &Vec<ReplicaChecksum>| {
            all.iter()
                .any(|replica| replica.checksum != all[0].checksum)
        };
        let mut found = checksums().await;
        // A replica that has just restarted may answer for another log index.
        if found.as_ref().is_some_and(differ) {
            found = checksums().await;
        }

        let bytes = found.iter().flatten().map(|replica| replica.bytes).sum();
        let mut known = self.problems.checksums.lock();
        match found {
            Some(all) if differ(&all) => _ = known.insert(shard, all),
            // Without an answer the old finding stays, unless the shard no longer exists.
            None if self.cluster().meta().map.shard(shard).is_some() => {}
            _ => _ = known.remove(&shard),
        }
        bytes
    }

    /// Records the damage and requests a restart, if the disk and the cluster allow a rebuild now. Returns
    /// whether it did.
    async fn restart_for_rebuild(&self, damage: &Damage) -> bool {
        if self.missing_bytes_for_copy(self.store.stats().table_bytes) > 0 {
            return false;
        }
        // The disk has space for the new copy beside the damaged one. The cluster must also be able
        // to do without this node.
        let mut statuses = self.calls.statuses().await;
        statuses.insert(self.config.node(), Some(self.status()));
        if !may_rebuild(self.config.node(), &self.cluster().meta(), &statuses) {
            return false;
        }

        let (damage, data) = (damage.clone(), self.config.data_dir.clone());
        let written = task::run_blocking(move || damage.write(&data)).await;
        if let Ok(Err(error)) = written {
            tracing::error!(%error, "cannot record the damage in the data directory; will retry");
            return false;
        }
        self.restart.notify_one();
        true
    }
}
