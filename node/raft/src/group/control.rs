//! Changes of the leader and of the members.
//!
//! These methods wrap openraft's, and add the checks that it lacks. A leadership transfer begins
//! only if the target can win. A membership change names the configuration that it was planned for.
//! A *joint* configuration is the step between two sets of voters, in which both need a majority.

use std::time::Duration;

use carillon_types::ids::{LogPosition, NodeId, ShardId};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use tokio::time::Instant;

use super::{Group, GroupError, Leadership, Role, redirect, stopped};
use crate::types::{RaftReplica, ReplicaNode, TypeConfig, log_id_of, position_of};

/// Maximum number of entries that the target of a leadership transfer may lag behind. The transfer
/// request carries no entries: the target receives them through normal replication.
const TRANSFER_LAG_ENTRIES_MAX: u64 = 64;

/// Why a leadership transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// This replica is not the leader.
    #[error("this replica is not the leader of shard {shard}", shard = shard.0)]
    NotLeader {
        /// The shard.
        shard: ShardId,
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// The target node has no voting replica.
    #[error("node {to} has no voting replica of shard {shard}", to = to.0, shard = shard.0)]
    NotAVoter {
        /// The shard.
        shard: ShardId,
        /// The target node.
        to: NodeId,
    },
    /// The target is unreachable. The leader did not change.
    #[error(
        "cannot transfer leadership of shard {shard}: node {to} is unreachable",
        to = to.0,
        shard = shard.0
    )]
    Unreachable {
        /// The shard.
        shard: ShardId,
        /// The target node.
        to: NodeId,
    },
    /// The target lags too far behind. The leader did not change.
    #[error(
        "cannot transfer leadership of shard {shard}: node {to} lags by {lag_entries} entries; \
         try again later",
        to = to.0,
        shard = shard.0
    )]
    Lagging {
        /// The shard.
        shard: ShardId,
        /// The target node.
        to: NodeId,
        /// The number of entries that the target lacks.
        lag_entries: u64,
    },
    /// Another replica than the target won the election, or this one won it again.
    #[error(
        "node {leader} became leader of shard {shard} instead of node {to}; try again",
        leader = leader.0,
        to = to.0,
        shard = shard.0
    )]
    ElectionLost {
        /// The shard.
        shard: ShardId,
        /// The target node.
        to: NodeId,
        /// The new leader's node.
        leader: NodeId,
    },
    /// The target did not become leader in time. This leader accepts no more proposals. The group
    /// automatically elects a new leader within an election timeout.
    #[error("node {to} did not become leader of shard {shard} in time", to = to.0, shard = shard.0)]
    Timeout {
        /// The shard.
        shard: ShardId,
        /// The target node.
        to: NodeId,
    },
    /// The group has stopped.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// A change of a group's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a replica that receives the log but does not vote. Adding it again is allowed.
    AddLearner(RaftReplica),
    /// Removes a learner. Rejected for a voter.
    RemoveLearner(RaftReplica),
    /// Sets the voters. Each of them must already be a voter or a learner.
    Voters {
        /// All new voters.
        voters: Vec<RaftReplica>,
        /// Whether former voters stay as learners. Otherwise they leave the group.
        retain: bool,
    },
}

/// Why a membership change failed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// This replica is not the leader, or is not ready yet.
    #[error("this replica is not the leader of shard {shard}", shard = shard.0)]
    NotLeader {
        /// The shard.
        shard: ShardId,
        /// The leader's node. `None` if it is unknown, or if this replica is the leader but not
        /// ready.
        leader: Option<NodeId>,
    },
    /// Another membership change is in progress.
    #[error(
        "another membership change of shard {shard} is in progress; try again later",
        shard = shard.0
    )]
    InProgress {
        /// The shard.
        shard: ShardId,
    },
    /// The change is not allowed.
    #[error("cannot change the replicas of shard {shard}: {reason}", shard = shard.0)]
    Rejected {
        /// The shard.
        shard: ShardId,
        /// The reason.
        reason: String,
    },
    /// The replica lost leadership during the change, so the change may or may not have happened.
    /// Check the status.
    #[error(
        "the replicas of shard {shard} may or may not have changed; check their status",
        shard = shard.0
    )]
    Unknown {
        /// The shard.
        shard: ShardId,
    },
    /// The group has stopped.
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl Group {
    /// Transfers leadership to the replica on node `to`, and returns when it is the leader. The
    /// target must be a voter that is reachable and has almost caught up, because a leader accepts
    /// no more proposals once it has started a transfer. After a transfer to another replica,
    /// [`Group::status`] no longer shows this one as the leader.
    ///
    /// # Errors
    /// [`TransferError`]. Only `ElectionLost` and `Timeout` change the state of the group.
    pub async fn transfer_leader(
        &self,
        to: NodeId,
        timeout: Duration,
    ) -> Result<(), TransferError> {
        let inner = &self.inner;
        let shard = inner.shard;
        // A second transfer waits for the result of the first, and then checks the leader again.
        // That wait does not count against `timeout`.
        let one_at_a_time = inner.transferring.lock().await;
        let deadline = Instant::now() + timeout;
        let target = self.transfer_target(to, deadline).await?;
        let Some((target, old_term)) = target else {
            return Ok(());
        };

        tracing::info!(shard = shard.0, %target, "transferring leadership");
        let fatal = |fatal| stopped(shard, &fatal);
        inner
            .raft
            .trigger()
            .transfer_leader(target.replica.0)
            .await
            .map_err(fatal)?;

        let mut leadership = self.leadership();
        let new_leader = async {
            let elected = leadership.wait_for(|now| now.term > old_term && now.leader.is_some());
            let Leadership { leader, term, .. } = *elected.await.ok()?;
            // openraft publishes the metrics of `status` after those of `leadership`.
            let published = inner.raft.wait(None);
            let published = published.metrics(|now| now.current_term >= term, "transfer");
            published.await.ok().and(leader)
        };
        let result = match tokio::time::timeout_at(deadline, new_leader).await {
            Ok(Some(leader)) if leader == target => Ok(()),
            Ok(Some(leader)) => Err(TransferError::ElectionLost {
                shard,
                to,
                leader: leader.node,
            }),
            Ok(None) => Err(GroupError::Stopped {
                shard,
                reason: "the Raft core has stopped".to_owned(),
            }
            .into()),
            Err(_) => Err(TransferError::Timeout { shard, to }),
        };
        drop(one_at_a_time);
        result
    }

    /// Returns the target replica and this leader's term, once the target can become leader.
    /// Returns `None` if the target is this replica, which is already the leader.
    async fn transfer_target(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> Result<Option<(RaftReplica, u64)>, TransferError> {
        let inner = &self.inner;
        let shard = inner.shard;
        let mut metrics = inner.raft.metrics();
        loop {
            // Marks the metrics as seen before the status is read, so that no later change is
            // missed.
            drop(metrics.borrow_and_update());
            let status = self.status();
            if status.role != Role::Leader {
                let leader = status
                    .leader
                    .filter(|leader| *leader != inner.me)
                    .map(|leader| leader.node);
                return Err(TransferError::NotLeader { shard, leader });
            }

            let target = status.voters.iter().find(|voter| voter.node == to).copied();
            let target = target.ok_or(TransferError::NotAVoter { shard, to })?;
            if target == inner.me {
                return Ok(None);
            }
            if !inner.links.link(to).is_up() {
                return Err(TransferError::Unreachable { shard, to });
            }

            // The target must have answered recently, and have nearly the whole log.
            let follower = status
                .followers
                .iter()
                .find(|follower| follower.member == target);
            let answered = follower.and_then(|follower| follower.answered_ago);
            let answers = answered.is_some_and(|ago| ago <= inner.options.election_timeout_max);
            let lag_entries = follower.map_or(u64::MAX, |follower| follower.lag_entries);
            if answers && lag_entries <= TRANSFER_LAG_ENTRIES_MAX {
                return Ok(Some((target, status.term)));
            }

            if tokio::time::timeout_at(deadline, metrics.changed())
                .await
                .is_err()
            {
                return Err(if answers {
                    TransferError::Lagging {
                        shard,
                        to,
                        lag_entries,
                    }
                } else {
                    TransferError::Unreachable { shard, to }
                });
            }
        }
    }

    /// Starts an election at once, because the process on node `dead` is known to have ended (not
    /// merely to be unreachable). The voters ignore the lease of the leader on that node. Returns
    /// false and does nothing if the leader is not on that node or this replica is not a voter.
    ///
    /// A *lease* is the time in which followers vote for no other replica than their leader. Do not
    /// call this for a node that may still run. Its leader would still trust its lease, and could
    /// serve a stale read. If several replicas survive, one of them should call this first, or they split
    /// the vote.
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn force_election(&self, dead: NodeId) -> Result<bool, GroupError> {
        let inner = &self.inner;
        let status = self.status();
        let dead_is_leader = status
            .leader
            .is_some_and(|leader| leader.node == dead && leader != inner.me);
        if !dead_is_leader || !status.voters.contains(&inner.me) {
            return Ok(false);
        }
        // Valid for this election only. If the term has advanced in the meantime, a normal election
        // follows.
        inner.forced.allow(status.term + 1);
        let fatal = |fatal| stopped(inner.shard, &fatal);

        // `false` skips the pre-vote, which the voters would reject during the lease.
        inner.raft.trigger().elect(false).await.map_err(fatal)?;
        Ok(true)
    }

    /// Sets whether this replica leaves elections to the others. It still votes, and it campaigns
    /// if the group stays without a leader for several election timeouts.
    pub fn defer_elections(&self, defers: bool) {
        self.inner.deferral.set(defers);
    }

    /// Starts a normal election at once, for a group without a leader, such as the new shard of a
    /// split. Does nothing if this replica is not a voter.
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn campaign(&self) -> Result<(), GroupError> {
        // `false` skips the pre-vote. Unlike in `force_election`, the voters still respect a lease.
        let elected = self.inner.raft.trigger().elect(false).await;
        elected.map_err(|fatal| stopped(self.inner.shard, &fatal))
    }

    /// Changes the replicas, through a joint configuration if voters change. The change applies
    /// only to the configuration `from` (see [`GroupStatus::config`]), so an outdated decision has
    /// no effect.
    ///
    /// [`GroupStatus::config`]: super::GroupStatus::config
    ///
    /// # Errors
    /// [`MembershipError`]. `Rejected` if the group has another configuration.
    pub async fn change_replicas(
        &self,
        change: MembershipChange,
        from: LogPosition,
    ) -> Result<(), MembershipError> {
        let id = |member: RaftReplica| member.replica.0;
        let node = |member: RaftReplica| ReplicaNode {
            node: member.node.0,
        };

        // `retain` matters only if voters are removed.
        let (changes, retain) = match change {
            MembershipChange::AddLearner(member) => {
                let nodes = [(id(member), node(member))];
                (ChangeMembers::AddNodes(nodes.into()), true)
            }
            MembershipChange::RemoveLearner(member) => {
                (ChangeMembers::RemoveNodes([id(member)].into()), true)
            }
            MembershipChange::Voters { voters, retain } => {
                let ids = voters.into_iter().map(id).collect();
                (ChangeMembers::ReplaceAllVoters(ids), retain)
            }
        };

        let only_from = Precondition::LastMembershipLogId {
            last_membership_log_id: Some(log_id_of(from)),
        };
        let raft = &self.inner.raft;
        let changed = raft
            .change_membership_if(changes, retain, [only_from])
            .await;
        self.membership_result(changed.map(|_| ()))
    }

    /// Returns the log position of the group's configuration if it is a joint one.
    pub fn joint_config(&self) -> Option<LogPosition> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let config = &metrics.membership_config;
        let is_joint = config.membership().get_joint_config().len() > 1;
        let position = config.log_id().as_ref().map(position_of);
        position.filter(|_| is_joint)
    }

    /// Completes a voter change whose leader was lost: leaves the joint configuration at
    /// `joint_config`. Former voters stay as learners.
    ///
    /// # Errors
    /// [`MembershipError`]. `Rejected` if the group has another configuration.
    pub async fn finish_voter_change(
        &self,
        joint_config: LogPosition,
    ) -> Result<(), MembershipError> {
        let only_from = Precondition::LastMembershipLogId {
            last_membership_log_id: Some(log_id_of(joint_config)),
        };

        // An empty change makes openraft take the remaining step out of the joint configuration.
        let nothing = ChangeMembers::AddVoterIds(Default::default());
        let raft = &self.inner.raft;
        // `true` is `retain`, which keeps the former voters as learners.
        let ended = raft.change_membership_if(nothing, true, [only_from]).await;
        self.membership_result(ended.map(|_| ()))
    }

    fn membership_result(
        &self,
        result: Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
    ) -> Result<(), MembershipError> {
        let shard = self.inner.shard;
        let error = match result {
            Ok(()) => return Ok(()),
            Err(RaftError::Fatal(fatal)) => return Err(stopped(shard, &fatal).into()),
            Err(RaftError::APIError(error)) => error,
        };
        Err(match error {
            ClientWriteError::ForwardToLeader(forward) => MembershipError::NotLeader {
                shard,
                leader: redirect(self.inner.me, &forward).flatten(),
            },
            ClientWriteError::LogEntryDiscarded(_) => MembershipError::Unknown { shard },
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                MembershipError::InProgress { shard }
            }
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            ) => MembershipError::NotLeader {
                shard,
                leader: None,
            },
            ClientWriteError::ChangeMembershipError(error) => MembershipError::Rejected {
                shard,
                reason: error.to_string(),
            },
            ClientWriteError::PreconditionFailed(error) => MembershipError::Rejected {
                shard,
                reason: error.to_string(),
            },
        })
    }
}
