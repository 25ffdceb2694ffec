//! Reads the log and the state in the background, and checks their checksums. Damage of old data
//! would otherwise show only when this copy is the last one. The meta group's leader also compares
//! the replicas of each shard.
//!
//! Has no state. A pass starts at a random slot, so a node that restarts often checks all of them.
//! Invariant: a damaged node stops only while the cluster can do without it.

use std::sync::Arc;
use std::time::Duration;

use carillon_admin::AdminService;
use carillon_base::clock;
use carillon_base::damage::Damage;
use carillon_core::ids::{SLOTS, ShardId, Slot, SlotRange};
use carillon_peer::shard_that_needs;
use carillon_proto::admin::ReplicaChecksum;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::node::Node;
use crate::node::data::damage_in;

/// Number of bytes that are read between two pauses.
const STEP_BYTES: u64 = 256 << 10;
/// The first pass starts at a random time within this part of `store.scrub_interval`.
const FIRST_PASS_WITHIN: f64 = 0.1;
/// Interval at which a damaged node checks whether it may stop.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum interval at which replicas that differ are compared again.
const RECOMPARE_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);

impl Node {
    /// Checks the data again and again. Restarts the node for a rebuild if it is damaged.
    pub(super) async fn run_scrub(self: Arc<Self>) {
        let (interval, metrics) = (self.config.store.scrub_interval, &self.scrub_metrics);
        sleep(interval.mul_f64(FIRST_PASS_WITHIN * rand::random::<f64>())).await;
        let damage = loop {
            match self.scrub().await {
                Ok(()) => metrics.finished(clock::now().0 / 1_000),
                Err(error) => match damage_in(&error) {
                    Some(damage) => break damage,
                    None => {
                        tracing::error!(error = format!("{error:#}"), "scrub failed; will retry")
                    }
                },
            }
            sleep(interval).await;
        };
        tracing::error!(%damage, "scrub found damage; this node restarts once the others can rebuild it");
        metrics.found_damage();
        *self.problems.damage.lock() = Some(damage.clone());
        while !self.restart_for_rebuild(&damage).await {
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn scrub(&self) -> anyhow::Result<()> {
        let rate = self.config.store.scrub_bytes_per_s.get();
        let pause = Duration::from_secs_f64(STEP_BYTES as f64 / rate as f64);
        let mut rest = self.log.start_scrub();
        while let Some(scrub) = rest {
            let log = self.log.clone();
            rest = spawn_blocking(move || log.scrub(scrub, STEP_BYTES)).await??;
            sleep(pause).await;
        }
        let (first, last) = (Slot(rand::random_range(0..SLOTS)), Slot(SLOTS - 1));
        let middle = SlotRange { first, last }.key_start().to_vec();
        for (start, end) in [(middle.clone(), None), (Vec::new(), Some(middle))] {
            let mut next = Some(start);
            while let Some(from) = next.filter(|next| end.as_ref().is_none_or(|end| next < end)) {
                let store = self.store.clone();
                next = spawn_blocking(move || store.scrub(&from, STEP_BYTES)).await??;
                sleep(pause).await;
            }
        }
        Ok(())
    }

    /// Runs a pass over the whole cluster at each interval, if this node leads the meta group.
    pub(super) async fn scrub_as_leader<F>(&self, interval: Duration, pass: impl Fn() -> F)
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        let step = interval.mul_f64(FIRST_PASS_WITHIN);
        loop {
            sleep(step.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            if self.meta_group_if_leader().await.is_none() {
                continue;
            }
            match pass().await {
                Ok(()) => sleep(interval - step).await,
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "scrub failed; will retry")
                }
            }
        }
    }

    /// Compares the replicas of all shards again and again, and more often those that differ.
    pub(super) async fn compare_replicas(self: Arc<Self>) {
        let (admin, config) = (self.admin_service(), &self.config.store);
        let all = || async {
            for shard in &self.cluster().meta().map.shards {
                let bytes = self.compare(&admin, shard.shard_id).await;
                let rate = config.scrub_bytes_per_s.get();
                sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
            }
            Ok(())
        };
        let differing = async {
            loop {
                sleep(config.scrub_interval.min(RECOMPARE_INTERVAL_MAX)).await;
                let shards = Vec::from_iter(self.problems.checksums.lock().keys().copied());
                for shard in shards {
                    self.compare(&admin, shard).await;
                }
            }
        };
        tokio::join!(self.scrub_as_leader(config.scrub_interval, all), differing);
    }

    /// Records whether the replicas of a shard differ. Returns the size of its state, in bytes.
    async fn compare(&self, admin: &AdminService, shard: ShardId) -> u64 {
        let checksums = async || Some(admin.checksum(shard).await.ok()?.replicas);
        let differ =
            |all: &Vec<ReplicaChecksum>| all.iter().any(|one| one.checksum != all[0].checksum);
        let mut found = checksums().await;
        // A replica that has just restarted may answer for another log index.
        if found.as_ref().is_some_and(differ) {
            found = checksums().await;
        }
        let bytes = found
            .iter()
            .flatten()
            .map(|one| one.bytes)
            .max()
            .unwrap_or(0);
        let mut known = self.problems.checksums.lock();
        match found {
            Some(all) if differ(&all) => _ = known.insert(shard, all),
            None if self.cluster().meta().map.shard(shard).is_some() => {}
            _ => _ = known.remove(&shard),
        }
        bytes
    }

    /// Returns false if the node must go on for now.
    async fn restart_for_rebuild(&self, damage: &Damage) -> bool {
        let mut statuses = self.calls.statuses().await;
        statuses.insert(self.config.node(), Some(self.status()));
        if shard_that_needs(self.config.node(), &self.cluster().meta(), &statuses).is_some() {
            return false;
        }
        let (damage, data) = (damage.clone(), self.config.data_dir.clone());
        let written = spawn_blocking(move || damage.write(&data)).await;
        if let Ok(Err(error)) = written {
            tracing::error!(%error, "cannot record the damage in the data directory; will retry");
            return false;
        }
        self.restart.notify_one();
        true
    }
}
