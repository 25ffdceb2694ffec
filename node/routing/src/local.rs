//! The shards of this node, as the router and the links to other nodes reach them.
//!
//! The shards depend on this crate, so the trait lets the router call them without a cycle. A
//! *lane* is a router's ordered queue of operations for one shard.
//!
//! Has no state: an upper layer implements [`LocalShards`] and gives it to
//! [`Cluster::set_local`](crate::cluster::Cluster::set_local).

use std::sync::Arc;

use carillon_core::ids::{ConversationId, NodeId, ShardId, UserId};
use carillon_raft::Link;

use crate::leader_epoch::LeaderEpoch;
use crate::operation::{AttemptError, Payload, Route};

/// Where the result of an operation goes.
pub enum RequestSource {
    /// The router of this node.
    Lane {
        /// The operation's sequence number in the shard's lane.
        sequence: u64,
    },
    /// The router of another node.
    Relay {
        /// The link for the answer.
        link: Arc<Link>,
        /// The operation's sequence number on the other node.
        correlation: u64,
    },
}

/// The shards that this node has, as the router reaches them.
pub trait LocalShards: Send + Sync {
    /// Whether the node has a replica of the shard.
    fn has_replica(&self, shard: ShardId) -> bool;

    /// The leader as the local replica knows it.
    fn leader(&self, shard: ShardId) -> Option<Route>;

    /// Passes an operation to the local replica. Its result goes to `source`. The replica accepts
    /// it only in the leader epoch that the sender expects, so it cannot overtake a failed one.
    ///
    /// # Errors
    /// When the operation was not accepted. Then `source` gets no result. Without a replica:
    /// [`AttemptError::Retry`].
    fn accept(
        &self,
        shard: ShardId,
        epoch: LeaderEpoch,
        payload: &Payload,
        source: RequestSource,
    ) -> Result<(), AttemptError>;

    /// The users who get an ephemeral event of `sender`, such as typing, by node. They are
    /// *watchers*: they have the conversation on their screen. Empty if the local replica does not
    /// lead the shard. With `is_writing`, the sender must be allowed to send messages.
    fn event_recipients(
        &self,
        shard: ShardId,
        conversation: &ConversationId,
        sender: &UserId,
        is_writing: bool,
    ) -> Vec<(NodeId, Vec<UserId>)>;

    /// Records that a user asks to stop a *partial message*, which a bot is still writing in
    /// pieces. Does nothing unless the local replica has checked a piece with this id.
    fn add_stop(&self, shard: ShardId, conversation: &ConversationId, user: &UserId, id: &str);
}
