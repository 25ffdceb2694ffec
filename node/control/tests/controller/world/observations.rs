//! What the controller observes: the state of nodes and groups, and the sizes and loads of shards.

use std::collections::BTreeSet;

use carillon_control::controller::{
    ClusterObservation, FollowerObservation, MetaGroupObservation, NodeObservation,
    ShardObservation,
};
use carillon_control::map::SupportedVersions;
use carillon_types::{NodeId, Replica, SLOTS, ShardId};

use super::{ALL_BYTES, Host, REPLACEMENT_AFTER_TICKS, World};
use crate::controller::group::{Group, ReplicaKey};
use crate::controller::rng::Rng;

/// The number of ticks for which a shard's load stays about the same.
const LOAD_CHANGE_TICKS: u64 = 2_000;
/// The maximum load of a shard, in commands per second.
const LOAD_MAX: u64 = 8_000;

impl World {
    pub fn observed(&self, leader: Option<NodeId>) -> ClusterObservation {
        let mut observed = ClusterObservation {
            now: self.timestamp(),
            prepared_replicas: self.prepared_replicas().collect(),
            ..ClusterObservation::default()
        };
        for host in &self.hosts {
            let Some(node) = host.node_id else {
                continue;
            };
            let heard = host.last_heard.max(self.leader_since.1);
            let up = host.reachable();
            let node_observation = NodeObservation {
                up,
                unreachable_ms: if up { 0 } else { (self.now - heard) * 1_000 },
                is_stopping: host.stopping,
                is_clock_skewed: false,
                disk_free_bytes: up.then(|| self.disk_free_bytes(host)),
                sessions: 0,
                supported: Some(SupportedVersions::default()),
            };
            observed.nodes.insert(node, node_observation);
        }
        for (shard_id, group) in &self.groups {
            if let Some(leader) = group.leader
                && self.serves(*shard_id, &leader)
            {
                observed
                    .shards
                    .insert(*shard_id, self.observe_shard(*shard_id, group, leader));
            }
        }
        let config = self.meta.effective();
        let nodes = |members: &BTreeSet<ReplicaKey>| -> Vec<NodeId> {
            members.iter().map(|member| member.node_id).collect()
        };
        let follower = |member: ReplicaKey| {
            let follower = FollowerObservation {
                lag_entries: self.meta.entries
                    - self.meta.has(member.replica_id).min(self.meta.entries),
                reachable: self.reaches(member.node_id),
            };
            (member.node_id, follower)
        };
        if let Some(leader) = leader {
            observed.meta = MetaGroupObservation {
                leader,
                config: config.version,
                voters: nodes(&config.voters),
                learners: nodes(&config.learners),
                changing: self.meta.changing(),
                followers: config.members().into_iter().map(follower).collect(),
            };
        }
        observed
    }

    fn observe_shard(
        &self,
        shard_id: ShardId,
        group: &Group,
        leader: ReplicaKey,
    ) -> ShardObservation {
        let config = group.effective();
        let replicas = |members: &BTreeSet<ReplicaKey>| -> Vec<Replica> {
            members.iter().copied().map(Replica::from).collect()
        };
        let followers = config.members().into_iter().map(|member| {
            let follower = FollowerObservation {
                lag_entries: group.entries - group.has(member.replica_id).min(group.entries),
                reachable: self.serves(shard_id, &member),
            };
            (member.replica_id, follower)
        });
        ShardObservation {
            leader: leader.node_id,
            config: config.version,
            voters: replicas(&config.voters),
            learners: replicas(&config.learners),
            changing: group.changing(),
            followers: followers
                .filter(|(id, _)| *id != leader.replica_id)
                .collect(),
            size_bytes: self.size_bytes(shard_id) + self.now * 1_000,
            load_per_second: self.counted_loads.get(&shard_id).copied().unwrap_or(0),
            merge_state: group.merge_state,
        }
    }

    /// Returns the free space of a host's disk.
    pub fn disk_free_bytes(&self, host: &Host) -> u64 {
        // Until a split is finished, the old shard has the size of both.
        let shards = host.replicas.iter().map(|(shard, _)| *shard);
        let placed = shards.filter(|shard| self.state.map.shard(*shard).is_some());
        let sizes = placed.map(|shard| self.size_bytes(shard));
        host.disk_bytes.saturating_sub(sizes.sum())
    }

    /// Returns the size of a shard. Later slots are larger, so that sizes differ. A split divides
    /// the size of the shard.
    pub fn size_bytes(&self, shard_id: ShardId) -> u64 {
        let placed = self.state.map.shard(shard_id).map(|shard| shard.slots);
        let made = || {
            let split = self.state.split_into(shard_id)?;
            Some(
                split
                    .new_shard(self.state.map.shard(split.shard_id)?)?
                    .slots,
            )
        };
        let Some(slots) = placed.or_else(made) else {
            return 0;
        };
        if let Some(bytes) = self.slot_bytes {
            return bytes * u64::from(slots.last.0 + 1 - slots.first.0);
        }
        let below = |slot: u16| u64::from(slot) * u64::from(slot);
        let part = below(slots.last.0 + 1) - below(slots.first.0);
        part * ALL_BYTES / below(SLOTS)
    }

    /// Returns the load of a shard with noise of at least a fifth. The load itself changes every
    /// [`LOAD_CHANGE_TICKS`].
    pub(super) fn load_per_second(&self, shard_id: ShardId) -> u64 {
        if self.slot_bytes.is_some() {
            return 0;
        }
        let seed = u64::from(shard_id.0) << 32;
        let mut of_shard = Rng::new(seed | (self.now / LOAD_CHANGE_TICKS));
        let load = of_shard.below(LOAD_MAX);
        let mut noise = Rng::new(seed | self.now);
        load - load / 10 + noise.below(load / 5 + 200)
    }

    /// Returns the observation of a disconnected node, which reaches only itself.
    pub(super) fn observe_isolated(&self, node: NodeId) -> ClusterObservation {
        let mut observed = self.observed(Some(node));
        for (other, node_observation) in &mut observed.nodes {
            if *other == node {
                node_observation.up = true;
                node_observation.unreachable_ms = 0;
            } else {
                node_observation.up = false;
                node_observation.unreachable_ms = 2 * REPLACEMENT_AFTER_TICKS * 1_000;
            }
        }
        observed.shards.clear();
        observed
    }
}
