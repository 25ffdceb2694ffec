//! The cluster version. It defines the commands and binary forms that nodes may exchange and write
//! to disk, and what each command does. It is part of the meta group's state. Each batch of a
//! shard's log carries it, so all replicas change their rules at the same entry.
//!
//! A release supports a range of versions. At a given version, a node writes only what all releases
//! that support this version can read. So until the upgrade is finalized, each node can be
//! downgraded to the previous release. Invariants: the version grows by 1 at a time and never
//! decreases; a node sends nothing that the cluster's version does not include.
//!
//! To begin the next version: add the constant `V3`, set [`ClusterVersion::MAX`] to it, and add its
//! release to [`ClusterVersion::release`]. Then list its new commands under `since
//! ClusterVersion::V3` in the table of `carillon_core::command`. The table of queries in
//! `carillon-routing` has the same blocks. An existing command gets new behaviour under
//! `if cx.cluster_version() >= ClusterVersion::V3`.

use std::fmt;

use carillon_codec::{Decode, Encode};

/// A cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The first version.
    pub const V1: ClusterVersion = ClusterVersion(1);
    /// Threads, the social rules of posts, and idempotency keys.
    pub const V2: ClusterVersion = ClusterVersion(2);
    /// The oldest version that this release supports.
    pub const MIN: ClusterVersion = ClusterVersion::V1;
    /// The newest version that this release supports.
    pub const MAX: ClusterVersion = ClusterVersion::V2;

    /// The next version.
    #[must_use]
    pub const fn next(self) -> ClusterVersion {
        ClusterVersion(self.0 + 1)
    }

    /// The first release that supports the version; none if this release does not know it.
    pub const fn release(self) -> Option<&'static str> {
        match self.0 {
            1 => Some("0.4.0"),
            2 => Some("0.5.0"),
            _ => None,
        }
    }
}

impl Default for ClusterVersion {
    /// The version of a cluster that is not created yet.
    fn default() -> Self {
        ClusterVersion::V1
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
