//! What a cluster version includes, and what prevents an upgrade to the next one.

use carillon_core::command::version_with;
use carillon_core::ids::NodeId;

use super::command::MetaCommand;
use super::registry::NodeState;
use super::state::MetaState;
use super::versions::{ClusterVersion, SupportedVersions};

/// A request that a node sends to other nodes or writes into their logs.
#[derive(Clone, Copy, Debug)]
pub enum VersionedRequest<'a> {
    /// An encoded [`Command`](carillon_core::Command).
    Command(&'a [u8]),
    /// A query, with the version of its row in the table of queries.
    Query(ClusterVersion),
    /// A command of the meta group.
    Meta(&'a MetaCommand),
}

impl VersionedRequest<'_> {
    /// The oldest cluster version that includes the request. All version checks use this function.
    /// A node's router rejects requests that the cluster's version does not include yet.
    pub fn required_version(self) -> ClusterVersion {
        self.version_with(ClusterVersion::MIN)
    }

    /// The later of [`Self::required_version`] and `known`. This is cheap if `known` is the newest version.
    pub fn version_with(self, known: ClusterVersion) -> ClusterVersion {
        match self {
            VersionedRequest::Command(command) => version_with(known, command),
            VersionedRequest::Query(version) => version.max(known),
            VersionedRequest::Meta(command) => command.required_version().max(known),
        }
    }
}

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
