//! The commands about nodes.
//!
//! They are entries in the log of the **meta group**, the Raft group with the shard map. A node's
//! **identity** is a random text on its disk, so a new disk means a new node. The cluster rebuilds
//! the replicas of a **lost** node elsewhere.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{NodeId, TimestampMs};

use crate::map::NodeInfo;
use crate::map::registry::{JoinToken, NodeState};

/// Updates a node's own data: addresses, zone, weight and capacity. Never changes its state.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateNode {
    /// The new data. The identity must be the registered one.
    pub node: NodeInfo,
}

/// Registers a new node and assigns its id. A known identity keeps its id. If the address belongs
/// to a registered node, the new one replaces it, and the old one is marked lost.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct JoinNode {
    /// The node. Its id is ignored.
    pub node: NodeInfo,
    /// The join token that the node presents.
    pub token: JoinToken,
    /// What is wrong with the data of the node that it replaces; empty if that is not known.
    pub damage: String,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Sets the state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SetNodeState {
    /// The node.
    pub node_id: NodeId,
    /// The new state.
    pub node_state: NodeState,
    /// Skips the checks for too few remaining nodes and too many lost ones.
    pub forced: bool,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Removes a decommissioned or lost node that has no replicas.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RemoveNode {
    /// The node.
    pub node_id: NodeId,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// Adds the event that a node has stopped answering, or answers again. Changes nothing else.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordReachability {
    /// The node.
    pub node_id: NodeId,
    /// Whether it answers the controller.
    pub is_reachable: bool,
    /// The proposer's time.
    pub at: TimestampMs,
}
