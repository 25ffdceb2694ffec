//! The node's meta records in the state store.
//!
//! They say which node and cluster a data directory belongs to, and are not replicated. The
//! *identity* is a random id of the directory, by which the cluster notices that a node has lost
//! its disk. A node with damaged data rebuilds it under a new node id, while its configuration
//! keeps the old one.

use carillon_control::map::{NodeInfo, ShardMap};
use carillon_control::placement::Zone;
use carillon_core::ids::NodeId;
use carillon_core::records::Record as _;
use carillon_store::Store;

use super::error::IdentityError;

const IDENTITY_RECORD: &[u8] = b"identity";
pub(super) const CLUSTER_RECORD: &[u8] = b"cluster";
pub(super) const NODE_RECORD: &[u8] = b"node";
/// The id in the configuration, after the node has rebuilt its data under a new one.
const CONFIGURED_NODE_RECORD: &[u8] = b"configured_node";
/// The nodes that the cluster began with. Only the node that created it has this record.
pub(super) const BOOTSTRAP_NODES_RECORD: &[u8] = b"bootstrap_nodes";
/// The newest version that all bootstrap nodes support, as a number.
pub(super) const INITIAL_VERSION_RECORD: &[u8] = b"initial_version";
/// The nodes of the cluster when this node joined or created it. They are used to reach the cluster
/// until this node has a map, even if the configuration has changed since.
pub(super) const CONTACTS_RECORD: &[u8] = b"contacts";

/// The identity of a data directory. Creates one if it has none.
pub fn data_identity(store: &Store) -> Result<String, IdentityError> {
    if let Some(identity) = text(store, IDENTITY_RECORD, "identity")? {
        return Ok(identity);
    }
    let identity = random_id();
    store.meta_put(IDENTITY_RECORD, identity.as_bytes())?;
    Ok(identity)
}

/// The node id in a data directory, once the node has joined or created a cluster.
pub fn data_node(store: &Store) -> Result<Option<NodeId>, IdentityError> {
    if text(store, CLUSTER_RECORD, "cluster")?.is_none() {
        return Ok(None);
    }
    let Some(id) = text(store, NODE_RECORD, "node")? else {
        return Ok(None);
    };
    let id = id.parse().map_err(|_| IdentityError::Damaged("node"))?;
    Ok(Some(NodeId(id)))
}

/// The id under which the node with this configured id runs: a new one if it has rebuilt its data.
pub fn successor(store: &Store, configured: NodeId) -> Result<NodeId, IdentityError> {
    let replaced = text(store, CONFIGURED_NODE_RECORD, "configured_node")?;
    // The stored id counts only if it replaces exactly this configured id. So a directory of
    // another node is not taken for a rebuilt one.
    let node = data_node(store)?.filter(|_| replaced == Some(configured.to_string()));
    Ok(node.unwrap_or(configured))
}

/// Stores the identity of a data directory that replaces one of the node with this configured id.
/// The new node id is not among these records. [`successor`] reads it from those of the join.
pub(crate) fn store_replacement(
    store: &Store,
    identity: &str,
    configured: NodeId,
) -> Result<(), IdentityError> {
    store.meta_put(IDENTITY_RECORD, identity.as_bytes())?;
    Ok(store.meta_put(CONFIGURED_NODE_RECORD, configured.to_string().as_bytes())?)
}

/// The registry entry of a node of which only the addresses are known. The rest comes with the map
/// in the meta group's state.
pub fn contact(node_id: NodeId, client_address: String, peer_address: String) -> NodeInfo {
    NodeInfo {
        node_id,
        identity: String::new(),
        client_address,
        peer_address,
        zone: Zone::default(),
        // Placeholders: only the id and the addresses of a contact are known.
        weight: 1,
        capacity_bytes: u64::MAX,
    }
}

/// Stores the answer to a join request. It is durable when this returns. The cluster's record is
/// written last, because [`data_node`] ignores the others without it.
pub fn store_join_result(
    store: &Store,
    node: NodeId,
    cluster_id: &str,
    contacts: Vec<NodeInfo>,
) -> Result<(), IdentityError> {
    store.meta_put(CONTACTS_RECORD, &encode_nodes(contacts))?;
    store.meta_put(NODE_RECORD, node.0.to_string().as_bytes())?;
    store.meta_put(CLUSTER_RECORD, cluster_id.as_bytes())?;
    Ok(())
}

/// Reads a record with text. `name` is for the error.
pub(super) fn text(
    store: &Store,
    key: &'static [u8],
    name: &'static str,
) -> Result<Option<String>, IdentityError> {
    let Some(bytes) = store.meta_get(key)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes.to_vec());
    text.map(Some).map_err(|_| IdentityError::Damaged(name))
}

pub(super) fn nodes(
    store: &Store,
    key: &'static [u8],
    name: &'static str,
) -> Result<Vec<NodeInfo>, IdentityError> {
    let Some(bytes) = store.meta_get(key)? else {
        return Ok(Vec::new());
    };
    let map = ShardMap::decode(&bytes).map_err(|_| IdentityError::Damaged(name))?;
    Ok(map.nodes)
}

/// Encodes nodes as a shard map without shards, which already has a stored form.
pub(super) fn encode_nodes(nodes: Vec<NodeInfo>) -> bytes::Bytes {
    let map = ShardMap {
        nodes,
        ..ShardMap::default()
    };
    map.encoded()
}

/// 128 random bits, hexadecimal.
pub fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
