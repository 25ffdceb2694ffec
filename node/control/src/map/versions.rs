//! The cluster versions that a node supports. [`carillon_types::version`] describes what a version
//! defines.
//!
//! The cluster version selects the commands and formats that all nodes use. Each release supports a
//! range of them, so nodes of two releases can work together during an upgrade.

pub use carillon_types::version::ClusterVersion;

/// The versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedVersions {
    /// The oldest.
    pub min: ClusterVersion,
    /// The newest.
    pub max: ClusterVersion,
}

impl SupportedVersions {
    /// The range from the oldest version that this release supports to `max`.
    pub fn through(max: ClusterVersion) -> Self {
        SupportedVersions {
            min: ClusterVersion::MIN,
            max,
        }
    }

    /// The range that another node reports.
    pub fn new(min: u32, max: u32) -> Self {
        SupportedVersions {
            min: ClusterVersion(min),
            max: ClusterVersion(max),
        }
    }

    /// Whether a node with this range can be part of a cluster at this version.
    pub fn includes(self, version: ClusterVersion) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Why a node with this range cannot be part of a cluster at `version`, and what to do; none if
    /// it can.
    pub fn unsupported_reason(self, version: ClusterVersion) -> Option<String> {
        if self.includes(version) {
            return None;
        }
        // This node may not know which release has introduced a version above its own range.
        let install = match version.release() {
            Some(release) if version > self.max => format!("Carillon {release} or later"),
            Some(_) | None if version > self.max => {
                "the release that its other nodes run".to_owned()
            }
            _ => "an older release, one that supports the version".to_owned(),
        };
        Some(format!(
            "the cluster is at version {version}, and this node supports versions {} to {}; \
             install {install}",
            self.min, self.max
        ))
    }
}

impl Default for SupportedVersions {
    fn default() -> Self {
        SupportedVersions::through(ClusterVersion::MAX)
    }
}
