//! The receiving side of a link: reads packets from a connection and answers Raft requests.
//!
//! A *link* is the connection to another node, and its *epoch* is the number of one such
//! connection. A request names the replica that it is for, because this node may have a newer
//! replica of the same shard.
//!
//! A receiver owns the requests that its groups have not answered yet. It polls each request once
//! immediately, in the order of the frames, which puts the request into its group's queue in that
//! order. After that, responses leave in any order. Every request gets a response, even if only an
//! error code. At `OPEN_APPENDS_MAX` open requests the receiver stops reading the connection, which
//! the peer's links notice as back-pressure. It finishes the present packet, which may exceed that.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::{BufMut, Bytes, BytesMut};
use carillon_types::ids::ShardId;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendError;

use crate::append::{
    ANSWERED, DISK_FULL, GROUP_STOPPED, MALFORMED, SNAPSHOT_REQUIRED, UNKNOWN_REPLICA,
};
use crate::codec::{self, CodecError};
use crate::frame::{Frame, FrameError, FrameKind, next_frame};
use crate::group::Group;
use crate::link::{Link, LinkEpoch};
use crate::machine::Raft;
use crate::types::{AppendResponse, Entry};

/// Maximum number of requests of a connection that wait for their groups. At the limit the receiver
/// stops reading. Groups answer appends without the peer's help (they wait only for the local
/// disk), so the number always decreases again.
const OPEN_APPENDS_MAX: usize = 8192;

/// Finds the groups of a node.
pub trait GroupRegistry: Send + Sync + 'static {
    /// Returns the group of a shard if it has a replica on this node.
    fn group(&self, shard: ShardId) -> Option<Group>;

    /// Whether the shard's replica currently accepts new entries with commands from its leader. It
    /// always accepts entries of elections and membership changes, which are few and small, and
    /// entries that it already has.
    fn accepts_commands(&self, shard: ShardId) -> bool;
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkCloseReason {
    /// The peer closed the connection.
    #[error("closed by the peer")]
    Closed,
    /// The transport failed.
    #[error("transport failed: {0}")]
    Transport(String),
    /// The peer sent an invalid packet.
    #[error("malformed packet: {0}")]
    Malformed(#[from] FrameError),
    /// The peer sent a frame whose kind does not belong to Raft.
    #[error("unexpected frame of kind {0}")]
    Kind(u8),
}

/// Runs the receiving side of one connection of `link` until it ends, then closes `epoch`.
///
/// `inbound` yields the packets of the peer's [`crate::OutStream`].
pub async fn run_link<S, E>(
    link: Arc<Link>,
    epoch: LinkEpoch,
    inbound: S,
    groups: Arc<dyn GroupRegistry>,
) -> LinkCloseReason
where
    S: Stream<Item = Result<Bytes, E>> + Send,
    E: std::fmt::Display,
{
    let close = CloseOnDrop {
        link: Arc::clone(&link),
        epoch,
    };
    let mut receiver = RaftReceiver {
        link,
        epoch,
        groups,
        open: FuturesUnordered::new(),
    };

    let mut inbound = std::pin::pin!(inbound);
    let end = loop {
        // Both branches are cancel-safe: they take a packet or a response only when it is ready.
        tokio::select! {
            packet = inbound.next(), if receiver.open.len() < OPEN_APPENDS_MAX => match packet {
                // Unconstrained, because a yield in the middle of a packet, when tokio's budget
                // runs out, would reorder the frames.
                Some(Ok(packet)) => {
                    if let Err(end) = tokio::task::unconstrained(receiver.on_packet(packet)).await {
                        break end;
                    }
                }
                Some(Err(error)) => break LinkCloseReason::Transport(error.to_string()),
                None => break LinkCloseReason::Closed,
            },
            Some(()) = receiver.open.next(), if !receiver.open.is_empty() => {}
        }
    };
    drop(close);
    end
}

/// Closes the connection also if the future of [`run_link`] is dropped.
struct CloseOnDrop {
    link: Arc<Link>,
    epoch: LinkEpoch,
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.link.close(self.epoch);
    }
}

type PendingRequest = Pin<Box<dyn Future<Output = ()> + Send>>;

struct RaftReceiver {
    link: Arc<Link>,
    epoch: LinkEpoch,
    groups: Arc<dyn GroupRegistry>,
    /// The requests that wait for their groups.
    open: FuturesUnordered<PendingRequest>,
}

impl RaftReceiver {
    async fn on_packet(&mut self, mut packet: Bytes) -> Result<(), LinkCloseReason> {
        // Caches the last group, because consecutive frames often belong to the same shard.
        let mut known: Option<(ShardId, Option<Group>)> = None;
        while let Some(frame) = next_frame(&mut packet)? {
            if frame.kind == FrameKind::RESPONSE {
                self.link.on_response(frame.correlation, frame.body);
                continue;
            }
            let group = match &known {
                Some((shard, group)) if *shard == frame.shard => group.clone(),
                _ => {
                    let group = self.groups.group(frame.shard);
                    known = Some((frame.shard, group.clone()));
                    group
                }
            };
            self.on_request(frame, group).await?;
        }
        Ok(())
    }

    async fn on_request(
        &mut self,
        frame: Frame,
        group: Option<Group>,
    ) -> Result<(), LinkCloseReason> {
        let answer = Answer {
            link: Arc::clone(&self.link),
            epoch: self.epoch,
            shard: frame.shard,
            correlation: frame.correlation,
        };
        let mut body = frame.body;
        // Each request begins with the id of the replica that it is for.
        let Ok(to) = codec::get_u64(&mut body) else {
            answer.code(MALFORMED);
            return Ok(());
        };
        let Some(group) = group.filter(|group| group.me().replica.0 == to) else {
            answer.code(UNKNOWN_REPLICA);
            return Ok(());
        };

        let raft = group.raft().clone();
        let mut handling: PendingRequest = match frame.kind {
            FrameKind::APPEND => {
                let accepts_commands = self.groups.accepts_commands(frame.shard);
                Box::pin(append(group, answer, body, accepts_commands))
            }
            FrameKind::VOTE => Box::pin(vote(raft, answer, body, false)),
            FrameKind::PRE_VOTE => Box::pin(vote(raft, answer, body, true)),
            FrameKind::TRANSFER => Box::pin(transfer(raft, answer, body)),
            FrameKind(kind) => return Err(LinkCloseReason::Kind(kind)),
        };

        // The first poll puts the request into the group's queue, in the order of the frames.
        if futures_util::poll!(handling.as_mut()) == Poll::Pending {
            self.open.push(handling);
        }
        Ok(())
    }
}

/// Sends the response to one request.
struct Answer {
    link: Arc<Link>,
    epoch: LinkEpoch,
    shard: ShardId,
    correlation: u64,
}

impl Answer {
    /// Sends the response. If this fails, closes the connection, which informs the requester.
    fn send(&self, write: impl FnOnce(&mut BytesMut)) {
        if !self
            .link
            .respond(self.epoch, self.shard, self.correlation, write)
        {
            tracing::debug!(
                shard = self.shard.0,
                peer = self.link.peer().0,
                "Raft response dropped: link is down or full"
            );
            self.link.close(self.epoch);
        }
    }

    fn code(&self, code: u8) {
        self.send(|buffer| buffer.put_u8(code));
    }

    fn malformed(&self, error: CodecError) {
        tracing::error!(shard = self.shard.0, peer = self.link.peer().0, %error, "malformed Raft request");
        self.code(MALFORMED);
    }
}

async fn append(group: Group, answer: Answer, mut body: Bytes, accepts_commands: bool) {
    let (sequence, request) = match codec::get_append_request(&mut body) {
        Ok(decoded) => decoded,
        Err(error) => return answer.malformed(error),
    };
    drop(body);

    // A replica that joins a group with existing data must start from a snapshot, not from the
    // first entry.
    let is_beginning = request.prev_log_id.is_none() && !request.entries.is_empty();
    if is_beginning && group.needs_snapshot() {
        return answer.code(SNAPSHOT_REQUIRED);
    }
    let entries = request.entries.iter().map(|entry| entry.log_id);

    // The leader lacks entries that this replica has committed. The replica stops and keeps them.
    if group.diverges(
        &request.vote,
        request.prev_log_id.into_iter().chain(entries),
    ) {
        return answer.code(GROUP_STOPPED);
    }
    if !accepts_commands {
        // The disk is almost full, but entries that this log already has are accepted. A new leader
        // does not know what the log has, and resends some entries before the first entry of its
        // term. That entry may need this replica's acknowledgement.
        let held = group.last_log();
        let is_new_command = |entry: &Entry| {
            matches!(entry.payload, EntryPayload::Normal(_)) && Some(entry.log_id.index) > held
        };
        if request.entries.iter().any(is_new_command) {
            return answer.code(DISK_FULL);
        }
    }

    match group.raft().append_entries(request).await {
        Ok(result) => answer.send(|buffer| {
            let response = match result {
                Ok(_) => AppendResponse::Success,
                Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
                Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
            };
            buffer.put_u8(ANSWERED);
            // The leader numbers its appends, and finds by this number which one is answered.
            codec::put_u64(buffer, sequence);
            codec::put_append_response(buffer, &response);
        }),
        Err(_) => answer.code(GROUP_STOPPED),
    }
}

async fn vote(raft: Raft, answer: Answer, mut body: Bytes, pre_vote: bool) {
    let request = match codec::get_vote_request(&mut body) {
        Ok(request) => request,
        Err(error) => return answer.malformed(error),
    };
    // openraft ignores a lease only for a request that names the vote of that lease's leader. The
    // link has only a flag, which stands for the leader of the previous term.
    let followed = raft.metrics().borrow_watched().vote;
    let is_previous = followed.leader_id.term.checked_add(1) == Some(request.vote.leader_id.term);
    let request = openraft::raft::VoteRequest {
        vote: request.vote,
        last_log_id: request.last_log_id,
        leadership_transfer_from: (request.leadership_transfer && is_previous).then_some(followed),
    };
    let response = if pre_vote {
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    match response {
        Ok(response) => answer.send(|buffer| {
            buffer.put_u8(ANSWERED);
            codec::put_vote_response(buffer, &response);
        }),
        Err(_) => answer.code(GROUP_STOPPED),
    }
}

async fn transfer(raft: Raft, answer: Answer, mut body: Bytes) {
    let request = match codec::get_transfer_request(&mut body) {
        Ok(request) => request,
        Err(error) => return answer.malformed(error),
    };
    match raft.handle_transfer_leader(request).await {
        Ok(verdict) => answer.send(|buffer| {
            buffer.put_u8(ANSWERED);
            // 0: the replica has accepted the leadership transfer. 1: it has rejected it.
            buffer.put_u8(u8::from(verdict.is_err()));
        }),
        Err(_) => answer.code(GROUP_STOPPED),
    }
}
