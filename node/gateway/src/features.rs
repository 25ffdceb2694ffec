//! The features that `Welcome` and `GetServerInfo` announce: what the finalized cluster version has
//! and the operator has configured. `docs/sdks/protocol/versions.md` describes them to clients.
//!
//! Clients test for these names instead of comparing releases. During a rolling upgrade the cluster
//! version stays low until all nodes have the new release, so no node announces what another lacks.

use carillon_config::{Config, ReviewKind};
use carillon_core::version::ClusterVersion;
use carillon_proto::IDEMPOTENCY_KEYS_FEATURE;

/// The release of this node, which also says if the build is not optimized.
pub fn version() -> String {
    let release = env!("CARGO_PKG_VERSION");
    match env!("OPT_LEVEL") {
        "0" => format!("{release}{}", carillon_proto::UNOPTIMIZED_SUFFIX),
        _ => release.to_owned(),
    }
}

/// A feature: its name, the first cluster version that has it, and whether it is configured. A new
/// call or field that older releases lack needs a new row, so that applications can ask for it.
type Feature = (&'static str, ClusterVersion, fn(&Config) -> bool);

static FEATURES: &[Feature] = &[
    ("closed_app", ClusterVersion::V1, |config| {
        !config.clients.reserved_calls.is_empty() || !config.clients.reserved_kinds.is_empty()
    }),
    ("consent", ClusterVersion::V1, |_| true),
    ("directory", ClusterVersion::V2, |_| true),
    ("draft_versions", ClusterVersion::V2, |_| true),
    ("feeds", ClusterVersion::V1, |_| true),
    ("filters", ClusterVersion::V1, |_| true),
    ("group_links", ClusterVersion::V2, |_| true),
    ("history_generation", ClusterVersion::V1, |_| true),
    (IDEMPOTENCY_KEYS_FEATURE, ClusterVersion::V2, |_| true),
    ("image_previews", ClusterVersion::V1, |_| true),
    ("live_messages", ClusterVersion::V1, |_| true),
    ("mark_read_frame", ClusterVersion::V1, |_| true),
    ("media", ClusterVersion::V1, |config| config.media.is_some()),
    ("message_review", ClusterVersion::V1, |config| {
        let webhooks = config.webhooks.as_ref();
        let review = webhooks.and_then(|webhooks| webhooks.review.as_ref());
        review.is_some_and(|review| review.kinds.contains(&ReviewKind::Message))
    }),
    ("moderation", ClusterVersion::V1, |_| true),
    ("name_search", ClusterVersion::V1, |_| true),
    ("partial_messages", ClusterVersion::V1, |_| true),
    ("push", ClusterVersion::V1, |config| config.push.is_some()),
    ("reserved_attributes", ClusterVersion::V1, |config| {
        !config.clients.reserved_attributes.is_empty()
    }),
    ("row_attributes", ClusterVersion::V1, |_| true),
    ("search", ClusterVersion::V1, |config| {
        let search = config.search.as_ref();
        search.is_some_and(|search| search.enabled)
    }),
    ("support_queue", ClusterVersion::V1, |_| true),
    ("tenants", ClusterVersion::V1, |config| {
        config.cluster.tenant_separator.is_some()
    }),
    ("threads", ClusterVersion::V2, |_| true),
    ("unencrypted_push", ClusterVersion::V1, |config| {
        config.push.is_some()
    }),
    ("urgent_notifications", ClusterVersion::V1, |config| {
        config.push.is_some()
    }),
    ("verified_forwards", ClusterVersion::V1, |_| true),
    ("webhooks", ClusterVersion::V1, |config| {
        config.webhooks.is_some()
    }),
];

/// The configured features, each with the first cluster version that has it.
#[derive(Debug, Clone)]
pub struct Features(Vec<(&'static str, ClusterVersion)>);

impl Features {
    /// The features that a node's configuration enables.
    pub fn configured(config: &Config) -> Self {
        let enabled = FEATURES.iter().filter(|(_, _, enabled)| enabled(config));
        Self(enabled.map(|(name, since, _)| (*name, *since)).collect())
    }

    /// Whether the configuration enables the feature with this name.
    pub(crate) fn is_configured(&self, name: &str) -> bool {
        self.0.iter().any(|(enabled, _)| *enabled == name)
    }

    /// The names of the features that a cluster of this version has.
    pub(crate) fn names(&self, version: ClusterVersion) -> Vec<String> {
        let present = self.0.iter().filter(|(_, since)| *since <= version);
        present.map(|(name, _)| (*name).to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_newer_cluster_versions_are_not_announced() {
        let (present, next) = (ClusterVersion::MAX, ClusterVersion::MAX.next());
        let features = Features(vec![("search", present), ("threads", next)]);
        assert_eq!(features.names(present), ["search"]);
        assert_eq!(features.names(next), ["search", "threads"]);
    }
}
