//! Decides whether a node with damaged data may join again under a new id. The data may be the last
//! copy of something, so the other nodes must first show that they do without it.
//!
//! They do if each shard of the old node, and the meta group with the cluster's map, has a current
//! majority elsewhere. `statuses` has the answer of each node, or `None` if it is unreachable.
//!
//! Has no state.

use std::collections::{BTreeMap, BTreeSet};

use carillon_control::map::{META_SHARD, MetaState};
use carillon_core::ids::{NodeId, ShardId};
use carillon_proto::internal::{FollowerStatus, GroupStatus, JoinRequest, StatusResponse};
use tonic::Status;

/// A follower counts if it has answered its leader within this time, in milliseconds.
const ANSWERED_MS_MAX: u64 = 2_000;
/// A follower counts if it lacks at most this many entries, which may be in flight.
const LAG_ENTRIES_MAX: u64 = 64;

/// Checks a request to replace the node at the caller's address. Such a request needs no join
/// token, so this check takes its place. An *identity* is a random value that a node creates with
/// its data directory.
pub(crate) fn check(
    request: &JoinRequest,
    meta: &MetaState,
    statuses: &BTreeMap<NodeId, Option<StatusResponse>>,
) -> Result<(), Status> {
    // The map may have several nodes at this address: the old one, and those that have replaced it.
    let nodes = meta.map.nodes.iter();
    let nodes = nodes.filter(|node| node.peer_address == request.peer_address);
    let nodes: Vec<_> = nodes.collect();
    if nodes.is_empty() {
        return Err(Status::failed_precondition(format!(
            "it has no node at {}; start a new node with [join] and an empty data directory",
            request.peer_address
        )));
    }
    if nodes.iter().any(|node| node.identity == request.identity) {
        // The caller has already joined with its new identity, but missed the answer.
        return Ok(());
    }
    for old in nodes.iter().map(|node| node.node_id) {
        if statuses.get(&old).is_some_and(Option::is_some) {
            return Err(Status::unavailable(format!("node {old} still runs")));
        }
        if let Some(shard) = shard_that_needs(old, meta, statuses) {
            return Err(Status::unavailable(format!(
                "shard {shard} has no majority without node {old}; start the other nodes, or \
                 recover the shard"
            )));
        }
    }
    Ok(())
}

/// A shard with a replica on this node that has no leader, or no current majority on other nodes.
pub fn shard_that_needs(
    node: NodeId,
    meta: &MetaState,
    statuses: &BTreeMap<NodeId, Option<StatusResponse>>,
) -> Option<ShardId> {
    // A leader still counts a follower briefly after it has exited. So a voter counts only if its
    // own node has answered, and is not stopping.
    let stays = |other: NodeId| {
        let status = statuses.get(&other).and_then(Option::as_ref);
        let status = status.and_then(|status| status.node.as_ref());
        other != node && status.is_some_and(|status| !status.stopping)
    };
    let replicas = statuses
        .values()
        .flatten()
        .flat_map(|status| &status.replicas);
    // Only a leader reports `group`, so a shard without a leader is not among these.
    let independent = replicas.filter(|replica| {
        let group = replica.group.as_ref();
        group.is_some_and(|group| has_majority_among(group, stays))
    });
    let independent: BTreeSet<_> = independent
        .map(|replica| ShardId(replica.shard_id))
        .collect();
    let shards = meta.map.shards.iter().map(|shard| shard.shard_id);
    let shards = shards.filter(|shard| meta.replica_for(*shard, node).is_some());
    // The meta group must have such a majority even if this node has no vote in it.
    let mut shards = shards.chain([META_SHARD]);
    shards.find(|shard| !independent.contains(shard))
}

/// Whether most voters have the leader's log, and are on nodes that stay.
fn has_majority_among(group: &GroupStatus, stays: impl Fn(NodeId) -> bool) -> bool {
    let is_current = |follower: &FollowerStatus| {
        let answered = follower.answered_ms_ago;
        !follower.may_need_snapshot
            && follower.lag_entries <= LAG_ENTRIES_MAX
            && answered.is_some_and(|ms| ms <= ANSWERED_MS_MAX)
    };
    let current = group.voters.iter().filter(|voter| {
        let mut followers = group.followers.iter();
        let follower = followers.find(|follower| follower.replica_id == voter.replica_id);
        // The voter without an entry in `followers` is the leader, whose log is current.
        stays(NodeId(voter.node_id)) && follower.is_none_or(is_current)
    });
    2 * current.count() > group.voters.len()
}
