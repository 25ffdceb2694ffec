//! The replies to the commands of the meta group.
//!
//! The **meta group** is the Raft group with the shard map. The map's **epoch** is its version: a
//! command that was planned on an older one is rejected. Changes that no plan depends on may keep
//! the epoch, so it does not tell whether a command had an effect.
//!
//! A repeated command succeeds, and `existed` or `changed` tells the caller that it had no effect.
//! [`MetaReply`] is the form that travels between nodes; callers convert it to their command's
//! type.

use carillon_codec::{Decode, Encode, Record};
use carillon_types::ids::{Epoch, NodeId};

use super::error::MetaCommandError;
use super::moves::MoveId;

/// The cluster exists.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ClusterCreated {
    /// True if it was created before, with the same id.
    pub existed: bool,
    /// The current epoch of the map.
    pub epoch: Epoch,
}

/// The meta group's state is as requested.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MetaStateUpdated {
    /// False if nothing had to change.
    pub changed: bool,
    /// The current epoch of the map.
    pub epoch: Epoch,
}

/// The node is registered.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NodeJoined {
    /// The node id.
    pub node_id: NodeId,
    /// True if the node was registered before.
    pub existed: bool,
    /// The current epoch of the map.
    pub epoch: Epoch,
}

/// The move is running.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MoveStarted {
    /// The move id.
    pub move_id: MoveId,
    /// True if it was started before.
    pub existed: bool,
    /// The current epoch of the map.
    pub epoch: Epoch,
}

/// The reply to a [`MetaCommand`](super::command::MetaCommand).
/// [`TypedMetaCommand::Reply`](super::command::TypedMetaCommand::Reply) is the type of the reply to
/// an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum MetaReply {
    /// See [`ClusterCreated`].
    #[codec(tag = 1)]
    Created(ClusterCreated),
    /// See [`MetaStateUpdated`].
    #[codec(tag = 2)]
    Updated(MetaStateUpdated),
    /// See [`NodeJoined`].
    #[codec(tag = 3)]
    Joined(NodeJoined),
    /// See [`MoveStarted`].
    #[codec(tag = 4)]
    MoveStarted(MoveStarted),
    /// The command was rejected and changed nothing.
    #[codec(tag = 5)]
    Rejected(MetaCommandError),
}

impl Record for MetaReply {
    const NAME: &'static str = "meta reply";
}

/// Converts the reply to each kind of command into a [`MetaReply`] and back. The error is the reply
/// to another kind of command.
macro_rules! conversions {
    ($($variant:ident($reply:ty),)+) => {$(
        impl From<$reply> for MetaReply {
            fn from(reply: $reply) -> MetaReply {
                MetaReply::$variant(reply)
            }
        }

        impl TryFrom<MetaReply> for $reply {
            type Error = MetaReply;

            fn try_from(reply: MetaReply) -> Result<$reply, MetaReply> {
                match reply {
                    MetaReply::$variant(reply) => Ok(reply),
                    other => Err(other),
                }
            }
        }
    )+};
}

conversions! {
    Created(ClusterCreated),
    Updated(MetaStateUpdated),
    Joined(NodeJoined),
    MoveStarted(MoveStarted),
}

/// The reply to a command of any kind, if the caller only needs to know that it was accepted.
impl TryFrom<MetaReply> for () {
    type Error = MetaReply;

    fn try_from(reply: MetaReply) -> Result<(), MetaReply> {
        match reply {
            MetaReply::Rejected(_) => Err(reply),
            _ => Ok(()),
        }
    }
}
