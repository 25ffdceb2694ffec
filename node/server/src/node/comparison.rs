//! Compares the replicas of all shards in the background, as a pass of the meta group's leader.
//!
//! Replicas that applied the same entries must have the same bytes. A difference shows a bug, or damage
//! that the checksums of files do not find.
//!
//! The pass divides the slots into *lanes*, and a step compares one range of keys in each. A large cluster has
//! more lanes, so each node reads at about the configured rate. The stored position has only a prefix of
//! each lane's next key, because keys may contain names that must not outlive an erasure in the meta group.
//!
//! Owner of the state: the whole next key of each lane. `findings` keeps the differences across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use carillon_admin::{AdminService, ComparedRange, differ};
use carillon_codec::{Decode, Encode, Record};
use carillon_control::map::{PassKind, ShardDescriptor};
use carillon_core::ids::{SLOTS, ShardId, Slot};
use carillon_core::keys;
use carillon_worker::{Pass, Step};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::node::Node;

/// Maximum number of lanes.
const LANES_MAX: u16 = 64;
/// Maximum size of a lane's stored key, in bytes, so that all fit into the position.
const STORED_KEY_BYTES_MAX: usize = 120;
/// Maximum interval at which replicas that differ are compared again.
const RECOMPARE_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);

/// The keys that a lane has not compared yet.
#[derive(Decode, Encode)]
struct Lane {
    /// A prefix of the first one.
    from: Vec<u8>,
    /// The slot of the last one.
    last: Slot,
}

/// The lanes that are not done. Empty at the beginning of a pass.
#[derive(Default, Decode, Encode)]
struct Lanes {
    remaining: Vec<Lane>,
}

impl Lane {
    /// The number of slots that are not done.
    fn slots(&self) -> usize {
        (slot_of(&self.from).0..=self.last.0).count()
    }
}

impl Record for Lanes {
    const NAME: &'static str = "position of the comparison of replicas";
}

/// Divides all slots into this many lanes of about the same size.
fn lanes(count: u16) -> Vec<Lane> {
    let first = |lane: u16| (u32::from(SLOTS) * u32::from(lane) / u32::from(count)) as u16;
    let lane = |lane| Lane {
        from: first(lane).to_be_bytes().into(),
        last: Slot(first(lane + 1) - 1),
    };
    (0..count).map(lane).collect()
}

/// The part of a key that the meta group stores. A new leader compares a little again from there.
fn stored_part(key: &[u8]) -> &[u8] {
    keys::without_texts(&key[..key.len().min(STORED_KEY_BYTES_MAX)])
}

/// The slot with which a key begins.
fn slot_of(key: &[u8]) -> Slot {
    Slot(
        key.first_chunk()
            .map_or(SLOTS, |slot| u16::from_be_bytes(*slot)),
    )
}

/// The pass that compares replicas.
struct CompareReplicas<'a> {
    node: &'a Node,
    admin: &'a AdminService,
    /// The whole next key of each lane, by the lane's last slot.
    next_keys: BTreeMap<Slot, Vec<u8>>,
}

impl Pass for CompareReplicas<'_> {
    const KIND: PassKind = PassKind::CompareReplicas;
    type Position = Lanes;

    fn interval(&self) -> Duration {
        self.node.config.store.scrub_interval
    }

    async fn step(&mut self, position: &mut Lanes, bytes_max: u64) -> anyhow::Result<Step> {
        if position.remaining.is_empty() {
            // A lane keeps as many nodes busy as a shard has replicas.
            let meta = self.node.cluster().meta();
            let count = meta.map.nodes.len() / meta.settings.replication_factor.max(1) as usize;
            position.remaining = lanes(count.clamp(1, LANES_MAX.into()) as u16);
            self.next_keys.clear();
        }
        let steps = (position.remaining.iter()).map(|lane| self.compare_next(lane, bytes_max));
        let results = join_all(steps).await;

        // A lane that fails stays where it is, and holds up no other.
        let (mut bytes, mut failure) = (0, None);
        for (lane, result) in position.remaining.iter_mut().zip(results) {
            match result {
                Ok((next_key, read_bytes)) => {
                    lane.from = stored_part(&next_key).into();
                    self.next_keys.insert(lane.last, next_key);
                    bytes = bytes.max(read_bytes);
                }
                Err(error) => failure = Some(error),
            }
        }
        position
            .remaining
            .retain(|lane| slot_of(&lane.from) <= lane.last);

        let remaining = position.remaining.iter().map(Lane::slots);
        let done = usize::from(SLOTS) - remaining.sum::<usize>();
        match failure {
            Some(error) => Err(error),
            None if position.remaining.is_empty() => Ok(Step::Finished),
            None => Ok(Step::advanced(done, SLOTS.into(), bytes)),
        }
    }
}

impl CompareReplicas<'_> {
    /// Compares the next range of a lane, and records a difference. Returns the key after the range, and
    /// the number of bytes that a replica has read.
    async fn compare_next(&self, lane: &Lane, bytes_max: u64) -> anyhow::Result<(Vec<u8>, u64)> {
        let (meta, slot) = (self.node.cluster().meta(), slot_of(&lane.from));
        let shard = meta.map.shard_of(slot).context("no shard exists")?;
        let id = shard.shard_id;
        if shard.replicas.len() == 1 {
            return Ok((shard.slots.key_end().into(), 0));
        }

        // Another leader may have moved the lane meanwhile.
        let whole_key = self.next_keys.get(&lane.last);
        let from_key = whole_key
            .filter(|key| stored_part(key) == lane.from)
            .unwrap_or(&lane.from);
        let range = self.compare(shard, from_key, bytes_max).await;
        let range = range.with_context(|| format!("cannot compare the replicas of shard {id}"))?;
        // The map here does not have a split yet.
        ensure!(range.last_slot >= slot, "shard {id} is being split");

        let bytes = range.replicas.iter().map(|of| of.bytes).max().unwrap_or(0);
        if differ(&range.replicas) {
            self.node
                .problems
                .checksums
                .lock()
                .insert(id, range.replicas);
        }
        let after_shard = || (range.last_slot.0 + 1).to_be_bytes().into();
        Ok((range.next_key.unwrap_or_else(after_shard), bytes))
    }

    /// Fails unless the checksums prove something: that replicas differ, or that all are equal.
    async fn compare(
        &self,
        shard: &ShardDescriptor,
        from_key: &[u8],
        bytes_max: u64,
    ) -> anyhow::Result<ComparedRange> {
        let nodes = shard.nodes();
        let range = (self.admin).compare_range(shard, &nodes, from_key, bytes_max);
        let range = (range.await).map_err(|status| anyhow!("{}", status.message()))?;

        let has_answered = |node: u64| range.replicas.iter().any(|of| of.node_id == node);
        if let Some(node) = nodes.iter().find(|node| !has_answered(node.0)) {
            ensure!(differ(&range.replicas), "node {node} does not answer");
        }
        ensure!(range.log_index.is_some(), "a replica has just restarted");
        Ok(range)
    }
}

impl Node {
    /// Compares the replicas of all shards again and again, and more often those that differ.
    pub(super) async fn compare_replicas(self: Arc<Self>) {
        let admin = self.admin_service();
        let pass = CompareReplicas {
            node: &self,
            admin: &admin,
            next_keys: BTreeMap::new(),
        };
        let differing = async {
            loop {
                sleep(self.config.store.scrub_interval.min(RECOMPARE_INTERVAL_MAX)).await;
                let shards = Vec::from_iter(self.problems.checksums.lock().keys().copied());
                for shard in shards {
                    self.compare_again(&admin, shard).await;
                }
            }
        };
        tokio::join!(self.run_pass(pass), differing);
    }

    /// Compares a whole shard whose replicas have differed, so that its problem ends after a repair.
    async fn compare_again(&self, admin: &AdminService, shard: ShardId) {
        let answer = admin.checksum(shard).await.ok();
        let is_gone = self.cluster().meta().map.shard(shard).is_none();
        if is_gone || answer.as_ref().is_some_and(|answer| answer.consistent) {
            self.problems.checksums.lock().remove(&shard);
        }

        // On average, this reads no faster than a pass.
        let replicas = answer.into_iter().flat_map(|answer| answer.replicas);
        let bytes = replicas.map(|replica| replica.bytes).max().unwrap_or(0);
        let rate = self.config.store.scrub_bytes_per_s.get();
        sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
    }
}

#[cfg(test)]
mod tests {
    use carillon_control::map::PASS_POSITION_BYTES_MAX;

    use super::*;

    #[test]
    fn position_has_no_word_of_a_name() {
        let key = [&[0, 7, keys::USER_TERM, 1][..], b"alice"].concat();
        assert_eq!(stored_part(&key), [0, 7, keys::USER_TERM]);
    }

    #[test]
    fn lanes_have_each_slot_once_and_fit_into_the_meta_group() {
        for count in 1..=LANES_MAX {
            let mut remaining = lanes(count);
            let slots = remaining
                .iter()
                .flat_map(|lane| slot_of(&lane.from).0..=lane.last.0);
            assert!(slots.eq(0..SLOTS), "{count} lanes");
            for lane in &mut remaining {
                lane.from = stored_part(&[keys::MESSAGE; keys::KEY_BYTES_MAX]).into();
            }
            assert!(Lanes { remaining }.encoded().len() <= PASS_POSITION_BYTES_MAX);
        }
    }
}
