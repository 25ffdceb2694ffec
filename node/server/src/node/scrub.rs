//! Reads the log and the state in the background, and checks their checksums. Damage of old data
//! would otherwise show only when this copy is the last one.
//!
//! One such reading is a *pass*. A *bad block* is damage that an ordinary read of the state has
//! met. After damage, the node writes a note into its data directory and restarts. It then joins as
//! a new node, and copies its replicas from the others: a *rebuild*.
//!
//! Has no state: `findings` keeps the progress and the damage across restarts.
//! Invariant: a damaged node stops only while the cluster can do without it, and one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_clock::{self as clock, grid};
use carillon_codec::{Decode, Encode, Record};
use carillon_control::controller::{DISK_RESERVE_BYTES, SIZE_STEP_BYTES};
use carillon_control::map::{MetaState, PassKind};
use carillon_core::ids::{NodeId, SLOTS, ShardId};
use carillon_log::LogScrub;
use carillon_peer::shard_that_needs;
use carillon_process::damage::Damage;
use carillon_process::task;
use carillon_proto::internal::StatusResponse;
use carillon_worker::{Pass, Step};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::node::Node;
use crate::node::data::damage_in;
use crate::node::leader_transfers::has_working_replica;

/// Interval at which a damaged node checks whether it may stop.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a node checks whether a read has met a bad block.
const BAD_BLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the scrub continues. The log comes first. It needs no position, because a node checks all of it
/// when it starts.
#[derive(Default, Decode, Encode)]
struct ScrubPosition {
    has_begun: bool,
    /// `None` until the log is done.
    next_key: Option<Vec<u8>>,
}

impl Record for ScrubPosition {
    const NAME: &'static str = "position of the scrub";
}

/// The pass over this node's log and state.
struct Scrub<'a> {
    node: &'a Node,
    /// The rest of the log, after the first step.
    log: Option<LogScrub>,
    /// Whether a scrub has made a step since this node's start.
    has_stepped: bool,
    /// Gets the damage that a step has found.
    found: mpsc::Sender<Damage>,
}

impl Pass for Scrub<'_> {
    const KIND: PassKind = PassKind::Scrub;
    type Position = ScrubPosition;

    fn interval(&self) -> Duration {
        self.node.config.store.scrub_interval
    }

    async fn step(&mut self, position: &mut ScrubPosition, bytes_max: u64) -> anyhow::Result<Step> {
        let step = self.read(position, bytes_max).await;
        if let Some(damage) = step.as_ref().err().and_then(damage_in) {
            // The first damage ends the scrub.
            _ = self.found.try_send(damage);
        } else if matches!(step, Ok(Step::Finished)) {
            // Damage from before a restart is gone, or this pass would have found it.
            *self.node.problems.damage.lock() = None;
            self.node.scrub_metrics.finished(clock::now().0 / 1_000);
        }
        step
    }
}

impl Scrub<'_> {
    async fn read(&mut self, position: &mut ScrubPosition, bytes_max: u64) -> anyhow::Result<Step> {
        if position.has_begun && !self.has_stepped {
            position.next_key.get_or_insert_default();
        }
        (position.has_begun, self.has_stepped) = (true, true);

        let Some(from) = position.next_key.clone() else {
            let log = self.node.log.clone();
            if let Some(rest) = self.log.take().or_else(|| log.start_scrub()) {
                self.log = task::run_blocking(move || log.scrub(rest, bytes_max)).await??;
            }
            position.next_key = self.log.is_none().then(Vec::new);
            return Ok(Step::advanced(0, SLOTS.into(), bytes_max));
        };

        let store = self.node.store.clone();
        let next = task::run_blocking(move || store.scrub(&from, bytes_max)).await??;
        let Some(next_key) = next else {
            return Ok(Step::Finished);
        };
        // Keys begin with their slot, a hash value. So the slot tells the share that is done.
        let slot = next_key
            .first_chunk()
            .map_or(0, |slot| u16::from_be_bytes(*slot));
        position.next_key = Some(next_key);
        Ok(Step::advanced(slot.into(), SLOTS.into(), bytes_max))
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
        let (found, mut damage) = mpsc::channel(1);
        let scrub = Scrub {
            node: self,
            log: None,
            has_stepped: false,
            found,
        };
        tokio::select! {
            Some(damage) = damage.recv() => damage,
            never = self.run_pass(scrub) => match never {},
        }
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
