//! Decides which Raft groups have shown a quorum. A leader proves nothing: it may have lost its
//! followers, or they may answer its heartbeats while their disks hang. Pure.
//!
//! The admin API counts a shard as available only with such a proof. The input is each node's
//! status, in which only a leader describes its Raft group. `stalled_ms` there reveals hanging
//! disks.

use std::collections::BTreeMap;

use carillon_core::ids::{NodeId, ShardId};
use carillon_proto::internal::{GroupStatus, RaftReplica, StatusResponse};

/// A follower counts if it has answered its leader within this time, in milliseconds.
const ANSWERED_MS_MAX: u64 = 3_000;
/// A leader counts while it has had entries to commit for at most this time, in milliseconds.
const STALLED_MS_MAX: u64 = 5_000;
/// A voter is current if it lacks at most this many entries.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// The status of each node in the map; `None` for nodes that do not answer.
pub(super) type Statuses = BTreeMap<NodeId, Option<StatusResponse>>;

/// A Raft group with a recent proof of its quorum.
pub(super) struct Quorum {
    pub leader: NodeId,
    /// The number of all voters.
    pub voters: usize,
    /// The nodes of the voters that answer and have nearly all entries, the leader included.
    pub current: Vec<NodeId>,
}

/// The groups that have shown a quorum. Those whose leader does not answer are missing.
pub(super) fn quorums(statuses: &Statuses) -> BTreeMap<ShardId, Quorum> {
    let mut quorums = BTreeMap::new();
    for (node, status) in statuses {
        for replica in status.iter().flat_map(|status| &status.replicas) {
            let quorum = replica
                .group
                .as_ref()
                .and_then(|group| quorum_of(*node, group));
            quorums.extend(quorum.map(|quorum| (ShardId(replica.shard_id), quorum)));
        }
    }
    quorums
}

/// The quorum of a group, if most voters answer its leader and the leader makes progress.
fn quorum_of(leader: NodeId, group: &GroupStatus) -> Option<Quorum> {
    // `None`: the voter has not answered recently.
    let lag = |voter: &RaftReplica| {
        if voter.node_id == leader.0 {
            return Some(0);
        }
        let mut followers = group.followers.iter();
        let follower = followers.find(|follower| follower.replica_id == voter.replica_id)?;
        // A log may be short, so a voter that awaits its snapshot may lack only a few entries. It
        // must not count as current. The flag is also set until a voter has confirmed an entry of
        // this leader, but a healthy one does that at once.
        let lag_entries = if follower.may_need_snapshot {
            u64::MAX
        } else {
            follower.lag_entries
        };
        (follower.answered_ms_ago? <= ANSWERED_MS_MAX).then_some(lag_entries)
    };

    let answering = group.voters.iter().filter_map(lag).count();
    let current = group.voters.iter();
    let current = current.filter(|voter| lag(voter).is_some_and(|lag| lag <= LAG_ENTRIES_MAX));
    (2 * answering > group.voters.len() && group.stalled_ms <= STALLED_MS_MAX).then(|| Quorum {
        leader,
        voters: group.voters.len(),
        current: current.map(|voter| NodeId(voter.node_id)).collect(),
    })
}
