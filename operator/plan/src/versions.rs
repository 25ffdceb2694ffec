//! Supported upgrades. The operator rejects an unsupported one before it restarts any Pod.
//!
//! A *release* is a version of the program. The *cluster version* selects the formats and commands
//! that all nodes use. It rises when an upgrade is finalized, and never falls. A node starts only
//! if its release supports the cluster version.

use std::fmt;

/// Range of cluster versions that known releases support, by major and minor number. See
/// docs/operate/upgrade.md, "Upgrade".
/// Each entry is `((major, minor), (oldest, newest))`.
const RELEASES: [((u32, u32), (u32, u32)); 2] = [((0, 4), (1, 1)), ((0, 5), (1, 2))];

/// A release. Patch and pre-release numbers do not affect compatibility.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub major: u32,
    pub minor: u32,
}

impl Release {
    /// Parses a version such as `0.3.1`. Returns `None` if it does not have three parts.
    pub fn parse(version: &str) -> Option<Release> {
        let mut parts = version.splitn(3, '.');
        let major = parts.next()?.parse().ok()?;
        let minor = parts.next()?.parse().ok()?;
        parts.next()?;
        Some(Release { major, minor })
    }
}

/// Returns the oldest and the newest cluster version that a release supports, if it is known.
pub fn supported(version: &str) -> Option<(u32, u32)> {
    let Release { major, minor } = Release::parse(version)?;
    let mut all = RELEASES.iter();
    all.find_map(|(release, range)| (*release == (major, minor)).then_some(*range))
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Returns why nodes must not change from `running` to `target`, or `None` if they may.
/// `supported` is the target's range of cluster versions. A check that lacks its facts passes: a
/// new cluster has no cluster version and no running release.
pub fn unsupported_reason(
    target: &str,
    supported: Option<(u32, u32)>,
    running: &[&str],
    cluster_version: Option<u32>,
) -> Option<String> {
    if let (Some((oldest, newest)), Some(cluster)) = (supported, cluster_version) {
        if cluster > newest {
            return Some(format!(
                "release {target} supports cluster versions up to {newest}, and the cluster is at \
                 {cluster}: to go back, restore a backup into a new cluster"
            ));
        }
        if cluster < oldest {
            return Some(format!(
                "release {target} supports cluster versions from {oldest}, and the cluster is at \
                 {cluster}: first finalize the last upgrade; see spec.updateStrategy.finalizeAfter"
            ));
        }
    }

    // An upgrade must not skip a release. The first release of the next major version is always
    // allowed, because the operator cannot know the last minor release before it.
    let target_release = Release::parse(target)?;
    let oldest = running
        .iter()
        .filter_map(|version| Release::parse(version))
        .min()?;

    // A downgrade skips nothing here. Only the cluster version above limits it.
    let skips = target_release.major > oldest.major
        || (target_release.major == oldest.major && target_release.minor > oldest.minor + 1);
    let next_major = target_release.major == oldest.major + 1 && target_release.minor == 0;
    (skips && !next_major).then(|| {
        format!(
            "the nodes run {oldest}, and {target} is more than one release newer: first upgrade to \
             the release in between"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{supported, unsupported_reason};

    #[test]
    fn own_release_is_known() {
        let own = supported(env!("CARGO_PKG_VERSION"));
        assert!(own.is_some(), "add it to RELEASES");
    }

    #[test]
    fn rejects_unsupported_upgrades() {
        // Target, running releases, cluster version, whether it is rejected.
        for (target, running, cluster, is_rejected) in [
            ("0.3.1", &["0.3.0"][..], Some(1), false),
            ("0.4.0", &["0.3.0", "0.3.0"], Some(1), false),
            ("0.5.0", &["0.4.0", "0.3.0"], Some(1), true),
            ("0.6.0", &["0.4.0"], Some(2), true),
            ("1.0.0", &["0.9.0"], Some(2), false),
            ("1.1.0", &["0.9.0"], Some(2), true),
            ("2.0.0", &["0.9.0"], Some(2), true),
            ("0.4.0", &["0.5.0"], Some(1), false),
            ("0.4.0", &["0.5.0"], Some(2), true),
            ("0.4.0", &[], None, false),
            ("0.5.0", &["0.4.0"], Some(1), false),
            ("0.5.0", &["0.6.0"], Some(2), false),
            ("0.5.0", &["0.6.0"], Some(3), true),
        ] {
            let reason = unsupported_reason(target, supported(target), running, cluster);
            assert_eq!(
                reason.is_some(),
                is_rejected,
                "{target} after {running:?}: {reason:?}"
            );
        }
    }
}
