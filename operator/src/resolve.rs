//! Derives the desired state from a spec and the operator's settings. Pure.
//!
//! The reconciler first calls [`target`] to choose the release, and then [`desired`] for the
//! planner's input. The spec is validated before, so the fallbacks for unreadable sizes do not
//! occur. Some values come from the status, where the planner's earlier results are stored.
//!
//! The *cluster version* selects the formats that all nodes use. *Finalizing* an upgrade raises it,
//! and then older releases cannot start.

use std::collections::{BTreeMap, BTreeSet};

use carillon_crds::cluster::{AutoGrow, Canary, ImageStatus, PlacementRule};
use carillon_crds::duration::Duration;
use carillon_crds::{ImCluster, ImClusterSpec, quantity};
use carillon_operator_plan::{
    CanaryClients, DesiredState, MemberName, Placement, Places, Preflight, Replacement, Revision,
    Revisions, Role, Rule, ShardSettings, Size, Subject, UpdateStrategy, versions,
};
use carillon_proto::twin;
use kube::ResourceExt as _;

use crate::build::config::NodeFiles;
use crate::build::{Context, pod};
use crate::releases;

/// On an ImCluster: `spec.version` is the release of `spec.image` until that reports its own.
pub const TRUST_VERSION_ANNOTATION: &str = "carillon.dev/trust-version";

/// The release to roll out, and why it differs from the requested one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Target {
    pub version: String,
    pub image: String,
    pub unsupported_upgrade: Option<String>,
    /// `version` is a guess, so no member may get the image before its preflight Pod has reported.
    pub is_unknown: bool,
    /// The spec's image may lack a cluster version that a member's image has.
    pub may_roll_back: bool,
}

/// Returns the requested release, or the running one if the upgrade is unsupported. Lost Pods are
/// then recreated with the running release, even if none is left.
/// `known` is the result of [`releases::learn`]. `running` has the release and the image that each
/// Pod was built with.
pub fn target(
    cluster: &ImCluster,
    images: &NodeImages,
    known: &[ImageStatus],
    running: &[(String, String)],
    cluster_version: Option<u32>,
) -> Target {
    // Without any Pod, the release in the status counts as the running one.
    let last = cluster.status.as_ref().and_then(|status| {
        let last = status.current_version.clone();
        last.zip(status.current_image.clone())
    });
    let running = match running {
        [] => last.as_slice(),
        running => running,
    };
    let mut target = requested(cluster, images, known, running, cluster_version);
    // A block by a guess would also stop the preflight that can correct it.
    if target.is_unknown {
        return target;
    }

    let all = running.iter().chain(&last);
    let all = all.map(|(version, image)| releases::version(known, image, version));
    let all: Vec<&str> = all.collect();
    let supported = releases::supported(known, &target.image, &target.version);
    target.unsupported_upgrade =
        versions::unsupported_reason(&target.version, supported, &all, cluster_version);
    if target.unsupported_upgrade.is_none() {
        return target;
    }

    // A rollback may have replaced a Pod just before the upgrade was finalized. That Pod cannot start.
    // So fall back only to a release that supports the cluster version.
    let oldest = running
        .iter()
        .filter(|(version, image)| {
            releases::obstacle(known, image, version, cluster_version).is_none()
        })
        .map(|(version, image)| (releases::version(known, image, version), image))
        .min_by_key(|(version, _)| versions::Release::parse(version));
    if let Some((version, image)) = oldest {
        (target.version, target.image) = (version.to_owned(), image.clone());
    }
    target
}

/// Returns the spec's image and what is known about it, whether or not the cluster can run it.
fn requested(
    cluster: &ImCluster,
    images: &NodeImages,
    known: &[ImageStatus],
    running: &[(String, String)],
    cluster_version: Option<u32>,
) -> Target {
    let (spec, image) = (&cluster.spec, images.of(&cluster.spec));
    let mut version = releases::version(known, &image, &spec.version);
    // The tag of a default image is more exact than a report, which may lack the patch number.
    if spec.image.is_none()
        && versions::Release::parse(version) == versions::Release::parse(&spec.version)
    {
        version = &spec.version;
    }

    let annotation = cluster.annotations().get(TRUST_VERSION_ANNOTATION);
    let is_trusted = spec.image.is_none() || annotation.is_some_and(|value| value == "true");
    // A new cluster has no data that an image could be unable to read.
    let is_unknown = !is_trusted
        && cluster_version.is_some()
        && releases::find(known, &image).is_none()
        && running.iter().all(|(_, other)| *other != image);

    let newest = |image: &str, version: &str| Some(releases::supported(known, image, version)?.1);
    let own = newest(&image, version).filter(|_| !is_unknown);
    let mut others = running.iter().filter(|(_, other)| *other != image);
    let may_roll_back = others.any(|(version, other)| {
        let both = own.zip(newest(other, version));
        both.is_none_or(|(own, other)| own < other)
    });
    Target {
        version: version.to_owned(),
        image,
        unsupported_upgrade: None,
        is_unknown,
        may_roll_back,
    }
}

/// The images for specs that name none.
#[derive(Debug, Clone, Default)]
pub struct NodeImages {
    pub repository: String,
    /// The digests of releases, by version.
    pub digests: BTreeMap<String, String>,
}

impl NodeImages {
    /// The image of a spec's release.
    pub fn of(&self, spec: &ImClusterSpec) -> String {
        let tagged = format!("{}:{}", self.repository, spec.version);
        match (&spec.image, self.digests.get(&spec.version)) {
            (Some(image), _) => image.clone(),
            (None, Some(digest)) => format!("{tagged}@{digest}"),
            (None, None) => tagged,
        }
    }
}

fn whole_seconds(duration: Duration) -> u64 {
    duration.as_secs()
}

/// The cluster setting, in which 0 means never. A possible rollback stops the finalization at once:
/// its preflight and its first restart may have to wait.
fn finalize_after_s(cluster: &ImCluster, target: &Target) -> u32 {
    match cluster.spec.update_strategy.finalize_delay() {
        Ok(Some(delay)) if !target.may_roll_back => {
            // A delay of 0 s must not turn into "never".
            u32::try_from(delay.as_secs().max(1)).unwrap_or(u32::MAX)
        }
        _ => 0,
    }
}

/// The clients that test the first member of a rollout; `None` lets any client connect to it.
fn canary_clients(canary: &Canary) -> Option<CanaryClients> {
    let clients = CanaryClients {
        users: canary.users.clone(),
        app_versions: canary.app_versions.clone(),
        percent: canary.percent.unwrap_or(0),
    };
    (!clients.is_empty()).then_some(clients)
}

fn rule(rule: &PlacementRule) -> Rule<String> {
    Rule {
        subject: match &rule.conversation {
            Some(id) => Subject::Conversation(id.clone()),
            None => Subject::User(rule.user.clone().unwrap_or_default()),
        },
        places: rule.members.iter().cloned().collect(),
        isolate: rule.isolate,
        exclusive: rule.exclusive,
    }
}

fn placement(context: &Context<'_>) -> Placement {
    let (spec, status) = (&context.cluster.spec, context.cluster.status.as_ref());
    let placement = spec.placement.clone().unwrap_or_default();
    let splitting = placement.splitting.unwrap_or_default();
    let rebalancing = placement.rebalancing.unwrap_or_default();
    let in_units = |size: Option<String>, unit_bytes: u64| {
        u32::try_from(quantity::bytes(&size?)? / unit_bytes).ok()
    };
    let rule_members = status.into_iter().flat_map(|status| &status.rule_members);
    let rule_members = rule_members.filter_map(|(name, member)| {
        Some((name.clone(), MemberName::parse(context.name, member)?))
    });
    let rules = placement.rules.iter();
    // The cluster rejects its default of two for each node if it allows only one in all.
    let only_one = rebalancing.max_moves.filter(|moves| *moves == 1);
    Placement {
        shards: ShardSettings {
            shards_min: spec.shards,
            shards_max: splitting.max_shards,
            split_size_gib: in_units(splitting.size, 1 << 30),
            split_load_commands_per_s: splitting.commands_per_second,
            preferred_leader_zones: placement.preferred_leader_zones,
            rebalance: rebalancing.paused.map(|paused| !paused),
            snapshot_kib_per_s_max: in_units(rebalancing.rate, 1 << 10),
            concurrent_moves_max: rebalancing.max_moves,
            concurrent_moves_per_node_max: rebalancing.max_moves_per_node.or(only_one),
        },
        shards_per_node: spec.shards_per_node,
        rules: rules.map(|one| (one.name.clone(), rule(one))).collect(),
        rule_members: rule_members.collect(),
        last_replicas: status.and_then(|status| status.replication_factor),
    }
}

/// Returns the desired state as the spec gives it. `tolerated`, `revisions`, `places` and `preflight` do not
/// come from the spec. They get neutral values here, and the reconciler sets them.
///
/// A *revision* identifies what a Pod runs. `tolerated` has those that an earlier operator built
/// for the same spec, and `rolled_out` the last ones that all members ran. `places` counts the
/// Kubernetes nodes and zones that may run members.
pub fn desired(context: &Context<'_>, files: &NodeFiles, target: &Target) -> DesiredState {
    let spec = &context.cluster.spec;
    let candidates = spec
        .scale_in
        .iter()
        .flat_map(|scale_in| &scale_in.candidates);
    let size = |size: &str, grow: &Option<AutoGrow>| Size {
        bytes: quantity::bytes(size).unwrap_or_default(),
        bytes_max: grow
            .as_ref()
            .and_then(|grow| quantity::bytes(&grow.max_size)),
    };
    let (storage, warm) = (&spec.storage, spec.storage.warm.as_ref());
    let status = context.cluster.status.as_ref();
    let rolled_out = status
        .into_iter()
        .flat_map(|status| &status.rolled_out_revisions);
    // Only the image's own release tells whether it lacks a field.
    let unsupported_field = files
        .unsupported_field
        .clone()
        .filter(|_| !target.is_unknown);

    DesiredState {
        cluster: context.name.to_owned(),
        nodes: spec.nodes,
        replication_factor: spec.replication_factor,
        placement: placement(context),
        revision: pod::revision(context, files),
        tolerated: BTreeSet::new(),
        rolled_out: rolled_out.cloned().map(Revision).collect(),
        revisions: Revisions::default(),
        volume: size(&storage.size, &storage.auto_grow),
        warm: warm.map(|warm| size(&warm.size, &warm.auto_grow)),
        candidates: candidates
            .filter_map(|name| MemberName::parse(context.name, name))
            .collect(),
        places: Places::default(),
        update_strategy: UpdateStrategy {
            paused: spec.update_strategy.paused,
            min_ready_s: whole_seconds(spec.update_strategy.min_ready_duration),
            progress_deadline_s: whole_seconds(spec.update_strategy.progress_deadline),
            unavailable_max: spec.update_strategy.max_unavailable,
            soak_s: spec
                .update_strategy
                .canary
                .as_ref()
                .map(|canary| whole_seconds(canary.soak)),
            canary_clients: spec
                .update_strategy
                .canary
                .as_ref()
                .and_then(canary_clients),
            finalize_after_s: finalize_after_s(context.cluster, target),
        },
        replacement: Replacement {
            after_s: u32::try_from(whole_seconds(spec.failure_replacement.after))
                .unwrap_or(u32::MAX),
            at_once: spec.failure_replacement.max_at_once,
        },
        paused: spec.paused,
        hibernated: spec.hibernated,
        restores: spec.restore.is_some(),
        role: twin!(spec.role, carillon_crds::cluster::Role => Role {
            Primary, Standby, PrimaryByFailover,
        }),

        // `None` until the cluster has answered for the first time, which sets `role`.
        was_standby: status.and_then(|status| status.role.map(|_| status.was_standby)),
        unsupported_upgrade: target.unsupported_upgrade.clone().or(unsupported_field),
        preflight: Preflight::Passed,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::build::config;
    use crate::releases::tests::facts;

    fn cluster(version: &str, status: serde_json::Value) -> ImCluster {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat"},
            "spec": {"version": version, "storage": {"size": "1Gi"}},
            "status": status,
        });
        serde_json::from_value(object).expect("valid ImCluster")
    }

    fn images() -> NodeImages {
        NodeImages {
            repository: "node".to_owned(),
            digests: [("0.4.0".to_owned(), "sha256:ab".to_owned())].into(),
        }
    }

    #[test]
    fn release_with_a_known_digest_is_pinned() {
        let spec = cluster("0.4.0", json!({})).spec;
        assert_eq!(images().of(&spec), "node:0.4.0@sha256:ab");
    }

    #[test]
    fn upgrade_starts_from_the_release_that_the_nodes_report() {
        let status = json!({"currentVersion": "0.3.0", "currentImage": "node:0.3.0"});
        let running = [("0.4.0".to_owned(), "node:0.3.0".to_owned())];
        let target = target(&cluster("0.5.0", status), &images(), &[], &running, Some(1));
        assert!(target.unsupported_upgrade.is_some(), "{target:?}");
    }

    /// The desired state of a spec with the ledger, a field of 0.5. Its Pods were built as `version`.
    fn resolved(
        (version, image): (&str, Option<&str>),
        running: &str,
        cluster_version: u32,
    ) -> (Target, DesiredState) {
        let mut cluster = cluster(version, json!({}));
        cluster.spec.image = image.map(str::to_owned);
        let backups = json!({"ledger": {"store": "s3://chat/ledger"}});
        cluster.spec.backups = serde_json::from_value(backups).expect("valid backups");
        let known = [
            facts("old", "0.4.0", 1),
            facts("new", "0.5.0", 2),
            facts("patch", "0.5.1", 2),
            facts("next", "0.6.0", 3),
        ];
        let running = [(version.to_owned(), running.to_owned())];
        let target = target(&cluster, &images(), &known, &running, Some(cluster_version));
        let context = Context {
            cluster: &cluster,
            name: "chat",
            namespace: "prod",
            version: target.version.clone(),
            image: target.image.clone(),
        };
        let desired = desired(&context, &config::files(&context).expect("TOML"), &target);
        (target, desired)
    }

    #[test]
    fn only_a_possible_rollback_stops_the_finalization() {
        for (spec, after_s) in [
            (("0.4.0", Some("new")), 86_400),
            (("0.4.0", Some("patch")), 86_400),
            (("0.5.0", None), 86_400),
            (("0.5.0", Some("old")), 0),
            (("0.5.0", Some("unknown")), 0),
            (("0.4.0", None), 0),
        ] {
            let (_, desired) = resolved(spec, "new", 1);
            assert_eq!(
                desired.update_strategy.finalize_after_s, after_s,
                "{spec:?}"
            );
        }
    }

    #[test]
    fn image_decides_whatever_the_version_says() {
        for version in ["0.4.0", "0.5.0", "0.9.0"] {
            // Requested image, running image, cluster version, resulting image, reason of a block.
            for (image, running, cluster_version, result, reason) in [
                ("new", "old", 1, "new", None),
                ("patch", "new", 2, "patch", None),
                ("unknown", "new", 2, "unknown", None),
                ("old", "new", 1, "old", Some("spec.backups.ledger")),
                ("old", "new", 2, "new", Some("the cluster is at 2")),
                ("next", "old", 1, "old", Some("more than one release")),
            ] {
                let (target, desired) = resolved((version, Some(image)), running, cluster_version);
                assert_eq!(target.image, result, "{version} {image}");
                assert_eq!(target.is_unknown, image == "unknown");
                match (&desired.unsupported_upgrade, reason) {
                    (Some(said), Some(reason)) => assert!(said.contains(reason), "{said}"),
                    (said, reason) => assert_eq!(said.as_deref(), reason, "{version} {image}"),
                }
            }
        }
    }

    #[test]
    fn blocked_rollback_and_another_version_restart_no_member() {
        let revision = |version, image| resolved((version, Some(image)), "new", 2).1.revision;
        assert_eq!(revision("0.5.0", "old"), revision("0.5.0", "new"));
        assert_eq!(revision("0.4.0", "new"), revision("0.5.0", "new"));
    }

    #[test]
    fn annotation_lets_the_version_stand_for_an_unknown_image() {
        let mut cluster = cluster("0.4.0", json!({}));
        cluster.spec.image = Some("unknown".to_owned());
        let annotations = cluster.annotations_mut();
        annotations.insert(TRUST_VERSION_ANNOTATION.to_owned(), "true".to_owned());
        let running = [("0.5.0".to_owned(), "new".to_owned())];
        let target = target(&cluster, &images(), &[], &running, Some(2));
        assert_eq!((target.is_unknown, target.image.as_str()), (false, "new"));
    }

    #[test]
    fn rollback_after_the_finalization_keeps_the_new_release() {
        let running = ["0.4.0", "0.5.0"].map(|version| (version.to_owned(), "node".to_owned()));
        let target = target(
            &cluster("0.4.0", json!({})),
            &images(),
            &[],
            &running,
            Some(2),
        );
        assert_eq!(target.version, "0.5.0");
        assert!(target.unsupported_upgrade.is_some(), "{target:?}");
    }

    /// An unsupported release must not start when the last Pod of the old one is lost.
    #[test]
    fn lost_pods_keep_the_last_release_when_the_upgrade_is_unsupported() {
        let status = json!({"currentVersion": "0.3.0", "currentImage": "here/node:0.3.0"});
        let unsupported = cluster("0.9.0", status.clone());
        for running in [
            vec![],
            vec![("0.3.0".to_owned(), "here/node:0.3.0".to_owned())],
        ] {
            let target = target(&unsupported, &images(), &[], &running, Some(1));
            assert!(target.unsupported_upgrade.is_some(), "{target:?}");
            assert_eq!(
                (target.version.as_str(), target.image.as_str()),
                ("0.3.0", "here/node:0.3.0")
            );
        }
        let first = target(&cluster("0.3.0", json!({})), &images(), &[], &[], None);
        assert_eq!(
            (first.image.as_str(), first.unsupported_upgrade),
            ("node:0.3.0", None)
        );
    }
}
