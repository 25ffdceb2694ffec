//! The observation of nodes and Raft groups: the input of a plan. The leader of the meta group
//! collects it for each plan. Owns no state.
//!
//! The replicated state says what should be; the observation says what the nodes report now. It may
//! be incomplete or outdated. A **configuration** is a Raft group's set of voters and learners,
//! named by the position of the log entry that set it. A **joint** configuration has both the old
//! and the new voters, and needs a majority of each.

use std::collections::{BTreeMap, BTreeSet};

use carillon_types::ids::{LogPosition, NodeId, Replica, ReplicaId, ShardId, TimestampMs};
use carillon_types::merge::{MergeId, MergeState};

use crate::map::SupportedVersions;

/// The observation by the leader of the meta group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterObservation {
    /// The clock of the observing node.
    pub now: TimestampMs,
    /// The nodes that have reported to it. A missing node counts as unreachable.
    pub nodes: BTreeMap<NodeId, NodeObservation>,
    /// The shards, as reported by their leaders. Shards without a known leader are missing.
    pub shards: BTreeMap<ShardId, ShardObservation>,
    /// The replicas that are prepared for a merge and have persisted their state, each with its
    /// merge.
    pub prepared_replicas: BTreeMap<ReplicaId, MergeId>,
    /// The replicas of data shards that run as voters, with or without a leader. A replica without
    /// state is no voter.
    pub voters: BTreeSet<ReplicaId>,
    /// How long all nodes that are not lost have supported the next cluster version, in
    /// milliseconds, as far as this leader knows; 0 if one does not. The controller finalizes the
    /// upgrade when this reaches `finalize_upgrade_after_s`.
    pub next_version_ms: u64,
    /// Why the log archive cannot write the checkpoints of a merge now; none if it can, or is off.
    pub archive_blocker: Option<String>,
    /// The meta group.
    pub meta: MetaGroupObservation,
}

/// The observation of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeObservation {
    /// The node is reachable.
    pub up: bool,
    /// How long the node has been unreachable, in milliseconds; 0 if it is reachable.
    pub unreachable_ms: u64,
    /// The node has reported that it is about to stop.
    pub is_stopping: bool,
    /// The node has reported that its clock is skewed. Such a node hands its leaderships to other
    /// nodes, so a plan chooses it last as a leader.
    pub is_clock_skewed: bool,
    /// The free disk space, in bytes; none if it is unknown.
    pub disk_free_bytes: Option<u64>,
    /// The number of client streams; 0 if the node is unreachable.
    pub sessions: u32,
    /// The cluster versions that the node supports, from its last report; none if it never sent
    /// one.
    pub supported: Option<SupportedVersions>,
}

/// The state of a shard's Raft group, as reported by its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardObservation {
    /// The node of the leader.
    pub leader: NodeId,
    /// The leader's current configuration: the last one in its log.
    pub config: LogPosition,
    /// The voters of this configuration.
    pub voters: Vec<Replica>,
    /// The learners of this configuration.
    pub learners: Vec<Replica>,
    /// The configuration is joint or not committed yet.
    pub changing: bool,
    /// The other replicas, both voters and learners.
    pub followers: BTreeMap<ReplicaId, FollowerObservation>,
    /// The size of a replica, in bytes.
    pub size_bytes: u64,
    /// The load, in commands per second.
    pub load_per_second: u64,
    /// The shard's merge state.
    pub merge_state: MergeState,
}

/// The state of a follower, as reported by its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerObservation {
    /// The number of log entries that the follower lacks; `u64::MAX` if it may still need a snapshot.
    pub lag_entries: u64,
    /// The follower has answered recently.
    pub reachable: bool,
}

/// The state of the meta group, as its leader knows it. Its members are nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaGroupObservation {
    /// The node of the leader.
    pub leader: NodeId,
    /// The leader's current configuration.
    pub config: LogPosition,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The learners.
    pub learners: Vec<NodeId>,
    /// The configuration is joint or not committed yet.
    pub changing: bool,
    /// The other members.
    pub followers: BTreeMap<NodeId, FollowerObservation>,
}

impl ClusterObservation {
    /// Whether the node is reachable.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.up)
    }

    /// Whether the node is reachable and not about to stop.
    pub(super) fn stays_up(&self, node: NodeId) -> bool {
        let observed = self.nodes.get(&node);
        observed.is_some_and(|node| node.up && !node.is_stopping)
    }

    /// Whether the node has reported that its clock is skewed.
    pub(super) fn is_clock_skewed(&self, node: NodeId) -> bool {
        let observed = self.nodes.get(&node);
        observed.is_some_and(|node| node.is_clock_skewed)
    }

    /// The cluster versions that a reachable node supports.
    pub(super) fn supported(&self, node: NodeId) -> Option<SupportedVersions> {
        let observed = self.nodes.get(&node).filter(|node| node.up)?;
        observed.supported
    }

    /// How long a node has been unreachable, in milliseconds; 0 if it is reachable.
    /// It is also 0 for a node without an observation, so such a node is never marked lost.
    pub(super) fn unreachable_ms(&self, node: NodeId) -> u64 {
        let observed = self.nodes.get(&node).filter(|node| !node.up);
        observed.map_or(0, |node| node.unreachable_ms)
    }
}

impl ShardObservation {
    /// Whether the replica is reachable for the leader.
    pub(super) fn is_reachable(&self, replica: Replica) -> bool {
        let follower = self.followers.get(&replica.replica_id);
        replica.node_id == self.leader || follower.is_some_and(|follower| follower.reachable)
    }

    /// Whether the replica is reachable and has caught up.
    pub(super) fn is_caught_up(&self, replica: Replica) -> bool {
        let follower = self.followers.get(&replica.replica_id);
        replica.node_id == self.leader || follower.is_some_and(FollowerObservation::is_caught_up)
    }

    /// Whether more than half of `voters` are reachable.
    pub(super) fn has_majority(&self, voters: &[Replica]) -> bool {
        let reachable = voters.iter().filter(|voter| self.is_reachable(**voter));
        2 * reachable.count() > voters.len()
    }
}

impl FollowerObservation {
    pub(super) fn is_caught_up(&self) -> bool {
        self.reachable && self.lag_entries <= LAG_ENTRIES_MAX
    }
}

impl MetaGroupObservation {
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        let follower = self.followers.get(&node);
        node == self.leader || follower.is_some_and(|follower| follower.reachable)
    }

    pub(super) fn is_caught_up(&self, node: NodeId) -> bool {
        let follower = self.followers.get(&node);
        node == self.leader || follower.is_some_and(FollowerObservation::is_caught_up)
    }
}

/// The maximum lag of a follower that counts as caught up, in log entries. Some entries are always
/// in flight, each with a batch of commands.
pub const LAG_ENTRIES_MAX: u64 = 1_000;
