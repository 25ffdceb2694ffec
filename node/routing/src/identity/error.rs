//! The reasons for which a node does not start.
//!
//! The server asks [`IdentityError::is_damage`] for what to do. A damaged node rebuilds its data
//! from the others under a new id. All other errors need an operator.

use crate::watermarks::Conflict;

/// Why a node cannot join or rejoin its cluster.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data directory belongs to another node.
    #[error(
        "the data directory {directory} belongs to node {found}, not {configured}; give node_id = {found} or another data_dir"
    )]
    OtherNode {
        /// The data directory.
        directory: String,
        /// The node that the directory belongs to.
        found: String,
        /// The configured node id.
        configured: u64,
    },
    /// The cluster knows this node id with another data directory.
    #[error("cluster {cluster} knows node {node} with another data directory, which is lost")]
    LostDisk {
        /// The node id.
        node: u64,
        /// The cluster id.
        cluster: String,
    },
    /// The meta group was recovered without this node.
    #[error(
        "the cluster was recovered without node {node}, which keeps its data because that may have newer messages; to join the recovered cluster, empty its data directory; to return to this data, see docs/operate/lost-quorum.md#undo-a-mistaken-recovery"
    )]
    Revoked {
        /// The node id.
        node: u64,
    },
    /// The node's data is older than what a peer has seen of it.
    #[error("node {peer} rejects this node: {conflict}")]
    Rollback {
        /// The peer's node id.
        peer: u64,
        /// What is missing.
        conflict: Conflict,
    },
    /// A copy of this node is running.
    #[error(
        "another process runs as node {node}, and is connected to node {peer}; stop one of the two, and never start a copy of a data directory"
    )]
    Duplicate {
        /// The node id.
        node: u64,
        /// The peer's node id.
        peer: u64,
    },
    /// The cluster has removed this node.
    #[error(
        "node {node} was removed from the cluster; to let it join again as a new node, empty the data directory {directory}"
    )]
    Removed {
        /// The node id.
        node: u64,
        /// The data directory.
        directory: String,
    },
    /// A peer belongs to another cluster.
    #[error(
        "peer {peer} at {address} belongs to cluster {found:?}, not {expected:?}; check initial_peers and cluster_name"
    )]
    OtherCluster {
        /// The peer's node id.
        peer: u64,
        /// Its address.
        address: String,
        /// The cluster name that it answered.
        found: String,
        /// The configured cluster name.
        expected: String,
    },
    /// The node at a peer's address has another id.
    #[error("the peer at {address} is node {found}, not {expected}; check initial_peers")]
    OtherPeer {
        /// The peer's address.
        address: String,
        /// The node id that it answered.
        found: u64,
        /// The configured node id.
        expected: u64,
    },
    /// The file with the addresses of other nodes cannot be written.
    #[error("cannot store the addresses of other nodes in data_dir; check its disk")]
    Peers(#[source] std::io::Error),
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] carillon_store::StoreError),
    /// A record in the data directory is damaged.
    #[error("the data directory's record {0} is damaged; replace this node by a new one")]
    Damaged(&'static str),
}

impl IdentityError {
    /// Whether the node has lost data that the cluster relies on. The next start then rebuilds the
    /// node automatically. Despite its name, `Damaged` does not count: an operator must replace
    /// that node. Nor does `Revoked`, whose data may be the only copy of some messages.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::LostDisk { .. } | Self::Rollback { .. } => true,
            Self::Store(error) => error.is_damage(),
            _ => false,
        }
    }
}
