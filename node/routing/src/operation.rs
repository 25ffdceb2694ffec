//! Operations on shards: commands, queries and deliveries, with their results and errors.
//!
//! An operation succeeds or fails once. The router may need several attempts for it. After an
//! attempt that may have been applied, no error says that a command was not executed.
//!
//! A *command* changes a shard through its Raft log, and a *query* only reads. A *delivery* puts
//! stored messages into the inboxes of the shard's users. The leader may keep deliveries briefly in
//! memory, in its *delivery buffer*. A *run* there is consecutive messages of one conversation for
//! the same users.
//!
//! A *sink* is a callback that gets a result, so that the caller needs no task to wait for it. The
//! *meta group* is the Raft group with the cluster's own state.

use std::any::type_name;
use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, Encode};
use carillon_control::map::{ClusterVersion, MetaCommandError, MetaReply, TypedMetaCommand};
use carillon_core::command::TypedCommand;
use carillon_core::error::CommandError;
use carillon_core::ids::NodeId;
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use tokio::time::Instant;

use crate::leader_epoch::LeaderEpoch;

/// The leader of a shard in one leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The leader's node.
    pub node: NodeId,
    /// The leader's epoch. [`LeaderEpoch::ANY`] when the node is only asked whether it leads.
    pub epoch: LeaderEpoch,
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// No leader answered in time. The operation may still be executed, at most once.
    #[error("shard {shard} did not answer before the deadline")]
    DeadlineExceeded {
        /// The shard.
        shard: u32,
    },
    /// No leader answered a query in time.
    #[error("shard {shard} did not answer the read before the deadline")]
    ReadTimeout {
        /// The shard.
        shard: u32,
    },
    /// The answer to an attempt was lost, and the shard could not repeat it. The command may have
    /// been executed, at most once.
    #[error("the answer of shard {shard} was lost, so the outcome is unknown")]
    OutcomeUnknown {
        /// The shard.
        shard: u32,
    },
    /// A limit of this node or of the leader is reached.
    #[error("limit {limit} of {max} is reached")]
    Overloaded {
        /// Name of the limit.
        limit: &'static str,
        /// Value of the limit.
        max: u64,
    },
    /// The shard answers no operation, and enough operations already wait for it. This one was not
    /// executed.
    #[error("shard {shard} has not answered for {seconds} s; retry later")]
    Unreachable {
        /// The shard.
        shard: u32,
        /// Time without an answer, in seconds.
        seconds: u64,
    },
    /// This node is stopping. An operation in flight may still be executed, at most once.
    #[error("the node is stopping")]
    ShuttingDown,
    /// The operation is about several slots, which now belong to different shards. The caller must
    /// build new operations.
    #[error("the shard was split or merged during the operation")]
    Moved,
    /// The cluster version does not support the operation yet. It was not executed.
    #[error(
        "the operation needs cluster version {needs}, and the cluster has version {version}; finalize the upgrade first: `carillon admin finalize-upgrade`"
    )]
    UpgradeNotFinalized {
        /// The oldest cluster version that supports it.
        needs: ClusterVersion,
        /// The current cluster version.
        version: ClusterVersion,
    },
    /// The cluster is a *standby*, which only replays another cluster, or is *demoted* for a
    /// switchover to one. The operation was not executed.
    #[error("the cluster is a standby or demoted, and accepts no writes")]
    ReadOnly,
    /// The shard is part of a standby and loads a base backup, so it lacks the data for a query.
    #[error("the standby is loading a base backup, and cannot be read until that is done")]
    Loading,
    /// The node has just started or joined, and does not know the cluster version yet.
    #[error("this node has not received the state of the cluster yet; try again")]
    NoClusterState,
    /// A bug or a damaged frame.
    #[error("internal error: {0}")]
    Internal(String),
}

impl OperationError {
    /// The error for an answer that does not fit the request. That is a bug.
    pub fn unexpected_answer(request: &str, answer: impl fmt::Debug) -> OperationError {
        OperationError::Internal(format!("unexpected answer to {request}: {answer:?}"))
    }
}

/// The reply to a command, or why the shard rejected it.
pub type CommandResult<C> = Result<<C as TypedCommand>::Reply, CommandError>;

/// The typed reply to a command.
///
/// # Errors
/// [`OperationError::Internal`] when it is the reply to another kind of command. That is a bug.
pub fn typed_reply<C: TypedCommand>(reply: Reply) -> Result<CommandResult<C>, OperationError> {
    if let Reply::Rejected(error) = reply {
        return Ok(Err(error));
    }
    match C::Reply::try_from(reply) {
        Ok(reply) => Ok(Ok(reply)),
        Err(other) => Err(OperationError::unexpected_answer(type_name::<C>(), other)),
    }
}

/// The reply to a command of the meta group, or why the group rejected it.
pub type MetaCommandResult<C> = Result<<C as TypedMetaCommand>::Reply, MetaCommandError>;

/// The typed reply to a command of the meta group.
///
/// # Errors
/// [`OperationError::Internal`] when it cannot be decoded, or is the reply to another kind of
/// command. That is a bug.
pub(crate) fn typed_meta_reply<C: TypedMetaCommand>(
    reply: Reply,
) -> Result<MetaCommandResult<C>, OperationError> {
    let Reply::Meta(reply) = reply else {
        return Err(OperationError::unexpected_answer(type_name::<C>(), reply));
    };
    let reply = MetaReply::decode(&reply).map_err(|error| {
        OperationError::Internal(format!(
            "cannot decode the reply of the meta group: {error}"
        ))
    })?;
    if let MetaReply::Rejected(error) = reply {
        return Ok(Err(error));
    }
    match C::Reply::try_from(reply) {
        Ok(reply) => Ok(Ok(reply)),
        Err(other) => Err(OperationError::unexpected_answer(type_name::<C>(), other)),
    }
}

/// Identifies a command when its sink receives the reply.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    /// The sink's own number for the command.
    pub request: u64,
    /// When this node received the command.
    pub at: Instant,
}

/// Receives the replies to commands that were submitted without a task of their own.
pub trait CommandSink: Send + Sync {
    /// Called exactly once for each submitted command, on a busy thread: must be fast and never
    /// block.
    fn complete(&self, context: RequestContext, result: Result<Reply, OperationError>);
}

/// Identifies the delivery buffer of a shard's leader. It is random, and changes when the buffer
/// loses its runs. The sender of deliveries then knows that it must send them again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode, Encode)]
pub struct BufferId(pub u64);

/// The number of a run in a delivery buffer. Later runs have higher numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct RunNumber(pub u64);

/// The answer of a shard to a delivery batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode, Encode)]
pub enum BatchAnswer {
    /// Each delivery is applied, or is in the buffer.
    #[codec(tag = 1)]
    Accepted {
        /// The leader's buffer.
        buffer: BufferId,
        /// The last run with a delivery of this batch; `None` if all are applied.
        last_run: Option<RunNumber>,
        /// All earlier runs are applied.
        first_pending: RunNumber,
    },
    /// The batch follows deliveries in a buffer that is lost. It must be sent again after them.
    #[codec(tag = 2)]
    BufferLost,
}

/// Receives the result of a delivery batch.
pub trait DeliverSink: Send + Sync {
    /// The destination shard has answered, or the node is stopping.
    fn delivered(&self, result: Result<BatchAnswer, OperationError>);
}

/// The request of an operation to the leader.
#[derive(Debug, Clone)]
pub enum Payload {
    /// An encoded core command.
    Command(Bytes),
    /// An encoded [`Query`](crate::query::Query).
    Query(Bytes),
    /// An encoded batch of deliveries (see `fanout` in `carillon-shard`).
    Deliver(Bytes),
}

impl Payload {
    /// Size of the encoded request in bytes.
    pub fn size(&self) -> usize {
        let (Payload::Command(bytes) | Payload::Query(bytes) | Payload::Deliver(bytes)) = self;
        bytes.len()
    }
}

/// The leader's answer.
#[expect(
    clippy::large_enum_variant,
    reason = "most replies are to sends, and small: a box for each costs more than moving the large ones"
)]
#[derive(Debug)]
pub enum Response {
    /// The reply to a command.
    Reply(Reply),
    /// The answer to a query: an encoded [`Answer`](crate::query::Answer).
    Answer(Bytes),
    /// The answer to a delivery batch.
    Delivered(BatchAnswer),
}

impl Response {
    /// The reply to a command.
    ///
    /// # Errors
    /// [`OperationError::Internal`] when it answers another kind of operation. That is a bug.
    pub(crate) fn into_reply(self) -> Result<Reply, OperationError> {
        match self {
            Response::Reply(reply) => Ok(reply),
            other => Err(OperationError::unexpected_answer("a command", other)),
        }
    }

    /// The answer to a query: an encoded [`Answer`](crate::query::Answer).
    ///
    /// # Errors
    /// [`OperationError::Internal`] when it answers another kind of operation. That is a bug.
    pub(crate) fn into_answer(self) -> Result<Bytes, OperationError> {
        match self {
            Response::Answer(answer) => Ok(answer),
            other => Err(OperationError::unexpected_answer("a query", other)),
        }
    }
}

/// Why an attempt failed.
#[derive(Debug)]
pub enum AttemptError {
    /// The node did not accept the operation, and may have named the leader. Of a query or a
    /// delivery, a part may have been executed.
    Retry(Option<Route>),
    /// The leader has proposed the command, and does not know whether it will be committed.
    Unknown,
    /// The leader rejected the operation because of a limit.
    Overloaded {
        /// Name of the limit.
        limit: &'static str,
        /// Value of the limit.
        max: u64,
    },
    /// Not executed: after a split or merge, another shard has the slots.
    Moved,
    /// The leader could not decode the operation.
    Failed(String),
}

/// The result of an attempt.
pub type AttemptResult = Result<Response, AttemptError>;
