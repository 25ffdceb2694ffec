//! What prevents an upgrade to the next cluster version.
//!
//! The **cluster version** selects the commands and formats that all nodes use, so it may rise only
//! if each node supports the next one. An unreachable node blocks it, because its release is
//! unknown. A node that is marked lost does not, because it is not expected to return.

use carillon_types::ids::NodeId;

use super::registry::NodeState;
use super::state::MetaState;
use super::versions::SupportedVersions;

/// What prevents the upgrade to the next cluster version, as human-readable texts; empty if nothing
/// does. `supported` returns the range that a node has reported recently; none if the node is
/// unreachable.
pub fn upgrade_blockers(
    state: &MetaState,
    supported: impl Fn(NodeId) -> Option<SupportedVersions>,
) -> Vec<String> {
    let next = state.cluster_version.next();
    let node_states = state.node_states.iter();
    let counting = node_states.filter(|(_, node_state)| **node_state != NodeState::Lost);
    let blocker = |node: NodeId| match supported(node) {
        None => Some(format!(
            "node {node} is unreachable; restart it, or remove it"
        )),
        Some(supported) if supported.includes(next) => None,
        Some(supported) => Some(format!(
            "node {node} supports versions up to {}; install {} on it",
            supported.max,
            next.release().map_or_else(
                || "a newer release".to_owned(),
                |release| format!("Carillon {release} or later")
            )
        )),
    };
    counting.filter_map(|(node, _)| blocker(*node)).collect()
}
