//! Finds nodes that have restarted on another address. Such a node can register its address only
//! over a link, but its peers dial the registered one. So nodes without a link call each other, at
//! all addresses that they know, and tell each other where they are.
//!
//! The *registry* is the list of nodes in the meta group's state. An announced address overrides
//! the registered one, until the registry changes.
//!
//! Owner of the state: the addresses that differ from the registry, behind their mutex.

use std::collections::BTreeMap;

use carillon_control::map::{MetaState, NODE_TEXT_BYTES_MAX, NodeInfo};
use carillon_core::ids::NodeId;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;

/// The metadata key of a node's present address for peers, in `Identify` and in its answer.
const ADDRESS_KEY: &str = "carillon-address";

/// The addresses that nodes have announced and not registered yet.
#[derive(Debug, Default)]
pub(crate) struct MovedNodes(Mutex<BTreeMap<NodeId, AddressChange>>);

#[derive(Debug)]
struct AddressChange {
    /// The change is obsolete when the registry has another address than this.
    registered: String,
    announced: String,
}

impl MovedNodes {
    /// The address at which a registered node runs. Also removes an obsolete announcement.
    pub(crate) fn address(&self, node: &NodeInfo) -> String {
        let mut changes = self.0.lock();
        match changes.get(&node.node_id) {
            Some(change) if change.registered == node.peer_address => change.announced.clone(),
            _ => {
                changes.remove(&node.node_id);
                node.peer_address.clone()
            }
        }
    }

    /// Records the address in a node's metadata, if the registry has the node with this identity.
    /// That is the random id of its data directory, so another disk with the same node id changes
    /// nothing.
    pub(crate) fn learn(&self, node: NodeId, identity: &str, from: &MetadataMap, meta: &MetaState) {
        let known = meta.map.node(node).filter(|node| node.identity == identity);
        let Some((known, address)) = known.zip(announced(from)) else {
            return;
        };
        if self.address(known) != address {
            tracing::info!(peer = node.0, address, "peer has a new address");
            let change = AddressChange {
                registered: known.peer_address.clone(),
                announced: address.to_owned(),
            };
            self.0.lock().insert(node, change);
        }
    }
}

/// Adds the address of this node to the metadata of a call or an answer.
pub(crate) fn announce(own: &NodeInfo, metadata: &mut MetadataMap) {
    // An address that is no valid header is left out. Peers then dial the registered one.
    if let Ok(address) = own.peer_address.parse() {
        metadata.insert(ADDRESS_KEY, address);
    }
}

/// The address that a node has added to its metadata.
pub(crate) fn announced(metadata: &MetadataMap) -> Option<&str> {
    let address = metadata.get(ADDRESS_KEY)?.to_str().ok();
    address.filter(|address| address.len() <= NODE_TEXT_BYTES_MAX)
}
