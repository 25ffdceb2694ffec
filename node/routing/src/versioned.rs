//! The cluster version that a request needs.
//!
//! During an upgrade, old and new releases run together. The *cluster version* says which commands
//! and queries all nodes know, and rises only when the upgrade is finalized. An old node could not
//! apply a newer command from its log. So the router checks each request before it sends it: the
//! request is allowed if `version_with(current)` returns `current`.

use carillon_control::map::{ClusterVersion, MetaCommand};
use carillon_core::command::version_with;

/// A request that a node sends to other nodes or writes into their logs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionedRequest<'a> {
    /// An encoded [`Command`](carillon_core::Command).
    Command(&'a [u8]),
    /// A query, with the version of its row in the table of queries.
    Query(ClusterVersion),
    /// A command of the meta group.
    Meta(&'a MetaCommand),
}

impl VersionedRequest<'_> {
    /// The later of a known version and the oldest one that includes the request. This is cheap if
    /// the known one is the newest. A router rejects requests that the cluster's version lacks.
    pub fn version_with(self, known: ClusterVersion) -> ClusterVersion {
        match self {
            VersionedRequest::Command(command) => version_with(known, command),
            VersionedRequest::Query(version) => version.max(known),
            VersionedRequest::Meta(command) => command.required_version().max(known),
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::command::{Checksum, NextVersion, TypedCommand as _};

    use super::*;

    #[test]
    fn command_requires_the_version_of_its_row() {
        let needs =
            |command: &[u8]| VersionedRequest::Command(command).version_with(ClusterVersion::MIN);
        assert_eq!(needs(&NextVersion.encoded()), ClusterVersion::MAX.next());
        assert_eq!(needs(&Checksum { nonce: 7 }.encoded()), ClusterVersion::V1);
    }
}
