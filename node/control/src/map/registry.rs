//! The registry of nodes: joining, node states and removal.
//!
//! The registry is part of [`MetaState`](super::MetaState). A node reports its own data ([`NodeInfo`](super::NodeInfo)) when it joins
//! and when the data changes. Operators and the controller decide its state ([`NodeState`]).
//! Neither changes the other's part. Invariants: every registered node has exactly one state, and a
//! [`DrainStart`] while it drains; a node id and its identity belong together permanently; node ids
//! grow and are never reused.
//!
//! An *identity* is a random text that a node creates when its disk is empty. So a node with a new
//! disk joins as a new node.

use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::TimestampMs;

/// The maximum length of a node's identity, addresses and zone, in bytes.
pub const NODE_TEXT_BYTES_MAX: usize = 255;
/// The maximum length of the join token, in bytes.
pub const JOIN_TOKEN_BYTES_MAX: usize = 255;

/// The token that nodes need to join. If it is empty, no node can join. Hidden in logs.
#[derive(Clone, Default, PartialEq, Eq, Decode, Encode)]
pub struct JoinToken(pub String);

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(hidden)")
    }
}

/// The state of a node, as decided by operators and the controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum NodeState {
    /// The node has replicas, leads shards and accepts new replicas.
    #[default]
    Active = 1,
    /// The node keeps its replicas and gets no new ones.
    Cordoned = 2,
    /// The node transfers its leaderships and clients to other nodes before a restart. It keeps its
    /// replicas.
    Draining = 3,
    /// The node transfers everything, including its replicas, before it is removed.
    Decommissioning = 4,
    /// The node is not expected back, and its replicas are rebuilt on other nodes. The controller
    /// may activate it again if it returns.
    Lost = 5,
}

/// Why a node is drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DrainPurpose {
    /// The node restarts and keeps its replicas.
    Restart,
    /// The node is decommissioned and loses its replicas.
    Decommission,
}

/// The start of a drain, stored while the drain lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DrainStart {
    /// When the drain started, by the proposer's clock.
    pub at: TimestampMs,
    /// The number of replicas that the node had then.
    pub replicas: u32,
}

impl NodeState {
    /// Whether the node may be the preferred leader of shards.
    pub const fn may_lead(self) -> bool {
        matches!(self, NodeState::Active | NodeState::Cordoned)
    }

    /// Whether the node's leaderships and clients must move to other nodes, temporarily or
    /// permanently.
    pub const fn is_draining(self) -> bool {
        matches!(self, NodeState::Draining | NodeState::Decommissioning)
    }

    /// Whether the node's replicas must move to other nodes.
    pub const fn is_leaving(self) -> bool {
        matches!(self, NodeState::Lost | NodeState::Decommissioning)
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NodeState::Active => "active",
            NodeState::Cordoned => "cordoned",
            NodeState::Draining => "draining",
            NodeState::Decommissioning => "decommissioning",
            NodeState::Lost => "lost",
        })
    }
}
