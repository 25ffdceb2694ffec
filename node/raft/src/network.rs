//! openraft's network, implemented with the links of a node.
//!
//! A *link* is the connection to another node, which the groups of all shards share. A *lease* is
//! the time after a leader's request in which a follower votes for no other replica.
//!
//! Each request names the replica that it is for. The node may have another replica of the same
//! shard in the meantime, whose answers must not count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use carillon_types::ids::{NodeId, ShardId};
use futures_util::Stream;
use futures_util::future::BoxFuture;
use openraft::base::{BoxFuture as RaftFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{SnapshotResponse, TransferLeaderResponse};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RaftNetworkFactory};

use crate::append::{AppendStream, AppendTiming, response_body, unreachable};
use crate::applied::AppliedRecord;
use crate::codec;
use crate::election_deferral::ElectionDeferral;
use crate::frame::FrameKind;
use crate::link::{Link, Links};
use crate::machine::{SnapshotContent, SnapshotData};
use crate::types::{
    AppendRequest, AppendResult, RaftReplica, ReplicaNode, TransferRequest, TypeConfig, Vote,
    VoteRequest, VoteResponse,
};

/// A snapshot that a leader needs to send to another replica.
pub struct OutgoingSnapshot {
    /// The shard.
    pub shard: ShardId,
    /// The receiving replica and its node.
    pub to: RaftReplica,
    /// The leader's vote, for [`crate::Group::install_snapshot`].
    pub vote: Bytes,
    /// The applied record of the content.
    pub applied: Bytes,
    /// The content returned by [`crate::Machine::snapshot`].
    pub content: SnapshotContent,
}

/// Sends snapshots to other nodes. The server implements it with a separate RPC, because snapshots
/// are too large for links.
pub trait SnapshotSender: Send + Sync + 'static {
    /// Sends the snapshot. The other node calls [`crate::Group::install_snapshot`], and this method
    /// returns the result of that call. Dropping the future cancels the transmission: the leader
    /// has stepped down or the group was stopped. After an error, the leader retries later.
    fn send(&self, snapshot: OutgoingSnapshot) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The term of the election in which voters ignore the old leader's lease, because its process is
/// known to be dead. 0 for none.
#[derive(Debug, Default)]
pub(crate) struct ForcedElection(AtomicU64);

impl ForcedElection {
    pub(crate) fn allow(&self, term: u64) {
        self.0.store(term, Ordering::Relaxed);
    }

    fn is(&self, term: u64) -> bool {
        term != 0 && self.0.load(Ordering::Relaxed) == term
    }
}

/// Creates the clients of one group.
pub(crate) struct Network {
    pub(crate) shard: ShardId,
    pub(crate) links: Arc<Links>,
    pub(crate) snapshots: Arc<dyn SnapshotSender>,
    pub(crate) forced: Arc<ForcedElection>,
    pub(crate) deferral: Arc<ElectionDeferral>,
    pub(crate) timing: AppendTiming,
}

/// Sends requests to one replica.
pub(crate) struct Client {
    shard: ShardId,
    to: RaftReplica,
    link: Arc<Link>,
    snapshots: Arc<dyn SnapshotSender>,
    forced: Arc<ForcedElection>,
    deferral: Arc<ElectionDeferral>,
    timing: AppendTiming,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &ReplicaNode) -> Client {
        Client {
            shard: self.shard,
            to: crate::types::member(target, node),
            link: self.links.link(NodeId(node.node)),
            snapshots: Arc::clone(&self.snapshots),
            forced: Arc::clone(&self.forced),
            deferral: Arc::clone(&self.deferral),
            timing: self.timing,
        }
    }
}

type Error = RPCError<TypeConfig>;

impl Client {
    /// Sends a request and returns the body of the response. It fails at the time limit of
    /// `option`, because openraft would wait for a stuck group as long as the link lives.
    async fn call(
        &self,
        kind: FrameKind,
        option: &RPCOption,
        write: impl FnOnce(&mut BytesMut),
    ) -> Result<Bytes, Error> {
        let to = self.to.replica.0;
        let request = self.link.call(kind, self.shard, |buffer| {
            codec::put_u64(buffer, to);
            write(buffer);
        });
        let body = tokio::time::timeout(option.hard_ttl(), request)
            .await
            .map_err(|_| unreachable(&self.link, "the replica did not answer in time"))?
            .map_err(|lost| unreachable(&self.link, &lost.to_string()))?;
        response_body(&self.link, body)
    }

    async fn request_vote(
        &self,
        kind: FrameKind,
        rpc: &openraft::raft::VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse, Error> {
        // Voters ignore the lease for a transfer, so a forced election claims to be one.
        let is_forced = kind == FrameKind::VOTE && self.forced.is(rpc.vote.leader_id.term);
        let request = VoteRequest {
            vote: rpc.vote,
            last_log_id: rpc.last_log_id,
            leadership_transfer: rpc.leadership_transfer_from.is_some() || is_forced,
        };
        let mut body = self
            .call(kind, option, |buffer| {
                codec::put_vote_request(buffer, &request)
            })
            .await?;
        codec::get_vote_response(&mut body)
            .map_err(|error| unreachable(&self.link, &error.to_string()))
    }
}

impl NetStreamAppend<TypeConfig> for Client {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> RaftFuture<'s, Result<BoxStream<'s, Result<AppendResult, Error>>, Error>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        self.link.count_append_stream();
        // While the link is down, the stream yields the error.
        let stream: BoxStream<'s, _> = Box::pin(AppendStream::new(
            &self.link,
            self.shard,
            self.to.replica.0,
            self.timing,
            input,
        ));
        Box::pin(std::future::ready(Ok(stream)))
    }
}

impl NetVote<TypeConfig> for Client {
    async fn vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse, Error> {
        self.request_vote(FrameKind::VOTE, &rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse, Error> {
        // A replica that *defers* elections leaves them to the others for a while. An election
        // begins only after a majority has granted its pre-vote, so dropping that prevents it.
        if self.deferral.drops_pre_vote(Instant::now()) {
            return Err(unreachable(&self.link, "this replica defers elections"));
        }
        self.request_vote(FrameKind::PRE_VOTE, &rpc, &option).await
    }
}

impl NetTransferLeader<TypeConfig> for Client {
    /// The response is only logged. [`crate::Group::transfer_leader`] watches whether the transfer
    /// succeeds.
    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Error> {
        let mut body = self
            .call(FrameKind::TRANSFER, &option, |buffer| {
                codec::put_transfer_request(buffer, &request)
            })
            .await?;

        // The byte is 0 if the replica has accepted the transfer.
        match codec::get_u8(&mut body) {
            Ok(0) => {}
            _ => {
                tracing::warn!(shard = self.shard.0, replica = %self.to, "replica rejected the leadership transfer")
            }
        }
        Ok(Ok(()))
    }
}

impl NetSnapshot<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable =
            |reason: String| StreamingError::Unreachable(Unreachable::from_string(reason));
        // The other variant only marks that the state is durable. openraft never sends it, because
        // it requests the current snapshot for that.
        let SnapshotData::Content(content) = snapshot.snapshot else {
            return Err(unreachable(
                "cannot send a flush marker as a snapshot".to_owned(),
            ));
        };
        let outgoing = OutgoingSnapshot {
            shard: self.shard,
            to: self.to,
            vote: codec::encoded(|buffer| codec::put_vote(buffer, &vote)),
            applied: AppliedRecord::of_meta(&snapshot.meta).encode(),
            content,
        };
        let sending = tokio::time::timeout(option.hard_ttl(), self.snapshots.send(outgoing));
        // Either branch may be dropped: the leader sends an unacknowledged snapshot again.
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => match sent {
                Ok(Ok(vote)) => match codec::whole_vote(vote) {
                    Ok(vote) => Ok(SnapshotResponse::new(vote)),
                    Err(error) => Err(unreachable(format!("snapshot to {}: {error}", self.to))),
                },
                Ok(Err(reason)) => Err(unreachable(format!("snapshot to {}: {reason}", self.to))),
                Err(_) => Err(StreamingError::Network(NetworkError::from_string(format!("snapshot \
                    to {} timed out", self.to)))),
            },
        }
    }
}

impl NetBackoff<TypeConfig> for Client {
    fn backoff(&self) -> Option<Backoff> {
        None // the back-off of the configuration
    }
}
