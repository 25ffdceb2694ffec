//! The status of a group on this node.
//!
//! It translates openraft's metrics into this crate's types. The *machine* is the shard's state, to
//! which committed entries are applied.

use std::time::Duration;

use carillon_types::ids::LogPosition;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, ServerState};

use super::Group;
use crate::types::{RaftReplica, learners, member, position_of, voters};

/// The role of a replica in its Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Receives the log but does not vote.
    Learner,
    /// Receives the log and votes.
    Follower,
    /// Has started an election.
    Candidate,
    /// Is the leader.
    Leader,
    /// Has stopped.
    Stopped,
}

/// The progress of another member, as the leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The member.
    pub member: RaftReplica,
    /// The last index that the member is known to have stored, or `None`.
    pub matched: Option<u64>,
    /// The number of entries in the leader's log that the member is not known to have.
    pub lag_entries: u64,
    /// The log may lack entries that the member needs: they are purged, or `matched` is unknown.
    pub may_need_snapshot: bool,
    /// The time since the member's last answer, or `None` if it has not answered in this term.
    pub answered_ago: Option<Duration>,
}

/// The state of a group on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The role of this replica.
    pub role: Role,
    /// The highest term that this replica knows.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<RaftReplica>,
    /// The last index in this replica's log.
    pub last_log: Option<u64>,
    /// The last entry that this replica knows to be committed.
    pub committed: Option<LogPosition>,
    /// The last committed entry according to the leader. This replica may not have it yet.
    pub leader_committed: Option<LogPosition>,
    /// The last entry that this replica's machine has applied.
    pub applied: Option<LogPosition>,
    /// The last entry that is durable in this replica's machine, as last reported.
    pub flushed: Option<LogPosition>,
    /// The last entry that was purged from this replica's log.
    pub purged: Option<LogPosition>,
    /// The log position of the current membership configuration. Each configuration has its own
    /// position.
    pub config: Option<LogPosition>,
    /// The voting members.
    pub voters: Vec<RaftReplica>,
    /// The members that do not vote.
    pub learners: Vec<RaftReplica>,
    /// A membership change is in progress.
    pub changing: bool,
    /// The other members. Empty unless this replica is the leader.
    pub followers: Vec<FollowerStatus>,
}

impl GroupStatus {
    /// The number of committed entries that this replica has not applied. `None` until its leader
    /// has sent a commit index.
    pub fn apply_lag(&self) -> Option<u64> {
        let next =
            |position: Option<LogPosition>| position.map_or(0, |position| position.index + 1);
        let committed = self.leader_committed?;
        Some(next(Some(committed)).saturating_sub(next(self.applied)))
    }
}

impl Group {
    /// The last index in this replica's log.
    pub(crate) fn last_log(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().last_log_index
    }

    /// Returns the current status. Cheap, because it reads the values that the group last
    /// published.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let known = |id: u64| membership.get_node(&id).map(|node| member(id, node));
        let role = match metrics.state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        };

        let next = metrics.last_log_index.map_or(0, |index| index + 1);
        let purged = metrics.purged.map(|log_id| log_id.index);
        let matched = metrics.replication.iter().flatten();
        // Leave out the leader itself, and ids that the current configuration lacks.
        let followers = matched.filter_map(|(id, matched)| {
            let follower = known(*id).filter(|_| *id != self.inner.me.replica.0)?;
            let matched = matched.as_ref().map(|log_id| log_id.index);
            let answered = metrics
                .heartbeat
                .as_ref()
                .and_then(|heartbeat| heartbeat.get(id).copied().flatten());
            Some(FollowerStatus {
                member: follower,
                matched,
                lag_entries: next.saturating_sub(matched.map_or(0, |index| index + 1)),
                // A member at exactly `purged` needs only later entries, which the log still has.
                may_need_snapshot: matched.is_none_or(|index| Some(index) < purged),
                answered_ago: answered.map(|instant| instant.elapsed()),
            })
        });

        let position = |log_id: &Option<_>| log_id.as_ref().map(position_of);
        GroupStatus {
            role,
            term: metrics.current_term,
            leader: metrics.current_leader.and_then(known),
            last_log: metrics.last_log_index,
            committed: position(&metrics.local_committed),
            leader_committed: position(&metrics.cluster_committed),
            // From the machine, because openraft also counts the entries after a failed one as
            // applied.
            applied: position(&self.inner.progress.applied.borrow()),
            flushed: position(&self.inner.progress.flushed.borrow().last),
            purged: position(&metrics.purged),
            config: position(metrics.membership_config.log_id()),
            voters: voters(membership),
            learners: learners(membership),
            // The configuration is a joint one of old and new voters, or is not committed yet.
            changing: membership.get_joint_config().len() > 1
                || metrics.membership_config != metrics.committed_membership_config,
            followers: followers.collect(),
        }
    }
}
