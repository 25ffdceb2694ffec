//! The types with which openraft is instantiated, and their public counterparts.
//!
//! openraft's types never leave this crate. Other crates use [`RaftReplica`] and [`LogPosition`].
//!
//! What openraft calls a node id is the id of a replica here. So a node can get a new replica of a
//! shard, and Raft sees a new member without the old one's vote and log.

use std::fmt;

use bytes::Bytes;
use carillon_types::ids::{LogPosition, NodeId, ReplicaId};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::responder::Responder;
use openraft::type_config::alias;
use openraft::{EntryPayload, RaftTypeConfig};

use crate::output::Output;

/// A replica of a shard and the node it is on. Replica ids are never reused within a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftReplica {
    /// The replica's id in the shard's Raft group.
    pub replica: ReplicaId,
    /// The replica's node.
    pub node: NodeId,
}

impl fmt::Display for RaftReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} on node {}", self.replica.0, self.node.0)
    }
}

/// What openraft stores for a member in addition to its id: its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReplicaNode {
    pub(crate) node: u64,
}

/// The payload of an entry: one encoded batch of commands.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "payload of {} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A callback for one entry. Dropping it uncalled reports to the proposer that the outcome is
/// unknown.
pub(crate) struct Callback<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> Callback<T> {
    pub(crate) fn new(done: impl FnOnce(Option<T>) + Send + 'static) -> Callback<T> {
        Callback(Some(Box::new(done)))
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(mut self, result: T) {
        if let Some(done) = self.0.take() {
            done(Some(result));
        }
    }
}

impl<T> Drop for Callback<T> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(None);
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Payload;
    type R = Output;
    type NodeId = u64;
    type Node = ReplicaNode;
    type Term = u64;
    // With openraft's "advanced" leader id, a term can have several leaders, ordered by their
    // replica ids. So a `LogPosition` names the leader, too.
    type LeaderId = LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, ReplicaNode>;
    type Payload = EntryPayload<Payload, Membership>;
    type Entry = openraft::Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = openraft_rt_tokio::TokioRuntime;
    type Responder<T>
        = Callback<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, ReplicaNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;

/// A follower's answer to an append request, as links carry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AppendResponse {
    /// The follower has all entries of the request.
    Success,
    /// The follower has the entries through this one. Nodes decode it, but none sends it.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    /// The follower has a higher vote than the sender.
    HigherVote(Vote),
}

/// A request for a vote or a pre-vote, as links carry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The leader of the previous term has handed over, or has died. So its lease does not count.
    pub(crate) leadership_transfer: bool,
}

/// Converts an openraft log id to a log position.
pub(crate) fn position_of(log_id: &LogId) -> LogPosition {
    LogPosition {
        term: log_id.leader_id.term,
        leader: ReplicaId(log_id.leader_id.node_id),
        index: log_id.index,
    }
}

/// Converts a log position to an openraft log id.
pub(crate) fn log_id_of(position: LogPosition) -> LogId {
    let leader_id = LeaderId {
        term: position.term,
        node_id: position.leader.0,
    };
    LogId::new(leader_id, position.index)
}

pub(crate) fn member(replica: u64, node: &ReplicaNode) -> RaftReplica {
    RaftReplica {
        replica: ReplicaId(replica),
        node: NodeId(node.node),
    }
}

/// Returns the members that vote in any configuration of the membership.
pub(crate) fn voters(membership: &Membership) -> Vec<RaftReplica> {
    membership
        .voter_ids()
        .filter_map(|id| membership.get_node(&id).map(|node| member(id, node)))
        .collect()
}

/// Returns the members that receive the log but do not vote.
pub(crate) fn learners(membership: &Membership) -> Vec<RaftReplica> {
    membership
        .non_write_voter_ids()
        .filter_map(|id| membership.get_node(&id).map(|node| member(id, node)))
        .collect()
}
