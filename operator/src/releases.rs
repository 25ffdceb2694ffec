//! What each image really is: its release and its cluster versions (decision 0148). Pure.
//!
//! `spec.version` cannot tell that, because `spec.image` may have any release. The preflight Pod of
//! an image reports it, and so does each node that runs the image. [`learn`] adds these reports to
//! those in `status.images`, so they outlive the Pods and the operator.
//!
//! The *cluster version* selects the formats that all nodes use. A node starts only if its release
//! supports the cluster version.

use carillon_crds::cluster::ImageStatus;
use carillon_crds::limits::IMAGES_MAX;
use carillon_crds::{ImClusterSpec, ImClusterStatus};
use carillon_operator_plan::versions;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::build::{IMAGE_ANNOTATION, RELEASE_CONTAINER};
use crate::cluster::ClusterReport;
use crate::observe::Kubernetes;

/// The only release without the option `--write-release`. It exits with `EXIT_USAGE`.
const RELEASE_WITHOUT_REPORT: &str = "0.4.0";
/// The node's exit code for an unknown option.
const EXIT_USAGE: i32 = 2;
/// Maximum length of a reported release, in bytes. The status repeats it.
const RELEASE_BYTES_MAX: usize = 64;

/// Returns what is known about an image.
pub fn find<'a>(known: &'a [ImageStatus], image: &str) -> Option<&'a ImageStatus> {
    known.iter().find(|facts| facts.image == image)
}

/// Returns the release of an image, or `fallback` if the image has not reported one.
pub fn version<'a>(known: &'a [ImageStatus], image: &str, fallback: &'a str) -> &'a str {
    find(known, image).map_or(fallback, |facts| &facts.release)
}

/// Returns the oldest and the newest cluster version of an image, or else those of the release
/// `fallback`.
pub fn supported(known: &[ImageStatus], image: &str, fallback: &str) -> Option<(u32, u32)> {
    match find(known, image) {
        Some(facts) => Some((facts.cluster_version_min, facts.cluster_version_max)),
        None => versions::supported(fallback),
    }
}

/// Returns why an image cannot read the cluster's data. `known` is `status.images`. An image that
/// is not in it counts as the release `fallback`.
pub fn obstacle(
    known: &[ImageStatus],
    image: &str,
    fallback: &str,
    cluster_version: Option<u32>,
) -> Option<String> {
    let range = supported(known, image, fallback);
    versions::unsupported_reason(version(known, image, fallback), range, &[], cluster_version)
}

/// Returns `status.images` with the reports of the nodes and of the preflight Pods.
pub fn learn(
    status: Option<&ImClusterStatus>,
    kubernetes: &Kubernetes,
    report: Option<&ClusterReport>,
) -> Vec<ImageStatus> {
    let mut reports = report.map_or(Vec::new(), |report| of_nodes(kubernetes, report));
    let pods = kubernetes.preflight_pods.iter();
    reports.extend(pods.filter_map(|pod| of_preflight(pod)));
    reports.retain(|facts| (1..=RELEASE_BYTES_MAX).contains(&facts.release.len()));

    let mut known = status.map_or(Vec::new(), |status| status.images.clone());
    for new in &reports {
        match known.iter_mut().find(|old| old.image == new.image) {
            // A moved tag may have two releases at once. An entry stays while any report confirms
            // it, because each change may give the Pods another configuration.
            Some(old) if reports.contains(old) => {}
            Some(old) => *old = new.clone(),
            None => known.push(new.clone()),
        }
    }

    // Remove the oldest images, but last those that a member runs or may return to.
    while known.len() > IMAGES_MAX {
        let good = status.and_then(|status| status.last_good_spec.as_deref());
        let good = good.and_then(|spec| serde_json::from_str::<ImClusterSpec>(spec).ok()?.image);
        let running = kubernetes.running.iter().map(|(_, image)| image);
        let needed: Vec<&String> = running.chain(&good).collect();
        let unused = known.iter().position(|old| !needed.contains(&&old.image));
        known.remove(unused.unwrap_or(0));
    }
    known
}

fn of_nodes(kubernetes: &Kubernetes, report: &ClusterReport) -> Vec<ImageStatus> {
    let up = report.cluster.nodes.iter().filter(|node| node.up);
    let reports = up.filter_map(|node| {
        let pod = kubernetes.pods.get(node.member.as_ref()?)?;
        // Until the Pod is ready, the report may be about the process of the previous Pod.
        pod.ready_since_s?;
        let (min, max) = *report.cluster_versions.get(&node.id)?;
        Some(ImageStatus {
            image: kubernetes.specs.get(&pod.revision)?.1.clone(),
            release: report.nodes.get(&node.id)?.0.clone(),
            cluster_version_min: min,
            cluster_version_max: max,
        })
    });
    reports.collect()
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut all = pod.status.as_ref()?.container_statuses.as_ref()?.iter();
    all.find(|container| container.name == RELEASE_CONTAINER)
}

fn exit(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let mut states = container.state.iter().chain(&container.last_state);
    states.find_map(|state| state.terminated.as_ref())
}

/// Whether the report of a preflight Pod is still to come.
pub fn is_awaited(pod: &Pod) -> bool {
    container(pod).is_some_and(|container| exit(container).is_none())
}

fn of_preflight(pod: &Pod) -> Option<ImageStatus> {
    // An admission webhook may have rewritten the image of the container.
    let image = pod.annotations().get(IMAGE_ANNOTATION)?.clone();
    let exit = exit(container(pod)?)?;
    if exit.exit_code == EXIT_USAGE {
        let (min, max) = versions::supported(RELEASE_WITHOUT_REPORT)?;
        return Some(ImageStatus {
            image,
            release: RELEASE_WITHOUT_REPORT.to_owned(),
            cluster_version_min: min,
            cluster_version_max: max,
        });
    }
    let mut report: serde_json::Map<_, _> = serde_json::from_str(exit.message.as_ref()?).ok()?;
    report.insert("image".to_owned(), json!(image));
    serde_json::from_value(Value::Object(report)).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use carillon_operator_plan::{MemberName, Preflight, Revision};
    use carillon_proto::admin as proto;

    use super::*;
    use crate::build::names;
    use crate::cluster::MemberAddresses;
    use crate::cluster::report::{Answers, parse};
    use crate::{observe, preflight};

    pub(crate) fn facts(image: &str, release: &str, max: u32) -> ImageStatus {
        ImageStatus {
            image: image.to_owned(),
            release: release.to_owned(),
            cluster_version_min: 1,
            cluster_version_max: max,
        }
    }

    fn status(images: Vec<ImageStatus>) -> ImClusterStatus {
        ImClusterStatus {
            images,
            ..ImClusterStatus::default()
        }
    }

    /// A preflight Pod whose check has passed. `state` is that of its other container.
    fn preflight_pod(key: &str, state: Value) -> Pod {
        let container = |name: &str, key: &str, state: Value| {
            json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0,
                   key: state})
        };
        let check = container("node", "state", json!({"terminated": {"exitCode": 0}}));
        let pod = json!({
            "metadata": {"annotations": {IMAGE_ANNOTATION: "new"}},
            "status": {"containerStatuses": [check, container(RELEASE_CONTAINER, key, state)]},
        });
        serde_json::from_value(pod).expect("a Pod")
    }

    fn with_preflight(key: &str, exit: Value) -> Kubernetes {
        Kubernetes {
            preflight_pods: vec![Arc::new(preflight_pod(key, json!({"terminated": exit})))],
            ..Kubernetes::default()
        }
    }

    #[test]
    fn report_of_the_preflight_outlives_its_pod() {
        let message = r#"{"release":"0.7.1","clusterVersionMin":1,"clusterVersionMax":4}"#;
        let seen = with_preflight("state", json!({"exitCode": 0, "message": message}));
        let known = learn(None, &seen, None);
        assert_eq!(known, [facts("new", "0.7.1", 4)]);
        let later = learn(Some(&status(known.clone())), &Kubernetes::default(), None);
        assert_eq!(later, known);
    }

    #[test]
    fn only_a_rejected_option_means_the_first_release() {
        let learnt = |exit| learn(None, &with_preflight("lastState", exit), None);
        let known = learnt(json!({"exitCode": 2}));
        assert_eq!(obstacle(&known, "new", "0.5.0", Some(1)), None);
        assert!(obstacle(&known, "new", "0.5.0", Some(2)).is_some());
        assert_eq!(learnt(json!({"exitCode": 137})), []);
        assert_eq!(learnt(json!({"exitCode": 0, "message": "[]"})), []);
    }

    #[test]
    fn preflight_waits_for_the_report() {
        let result = |state| preflight::result(&preflight_pod("state", state), true);
        assert_eq!(result(json!({"running": {}})), Preflight::Running);
        let ended = json!({"terminated": {"exitCode": 2}});
        assert_eq!(result(ended), Preflight::Passed);
    }

    #[test]
    fn ready_nodes_correct_an_entry_that_none_of_them_confirms() {
        let (mut seen, mut nodes) = (Kubernetes::default(), Vec::new());
        let revision = Revision("one".to_owned());
        let spec = (String::new(), "tag".to_owned());
        seen.specs.insert(revision.clone(), spec);
        for (index, release, max, ready_since_s) in [
            (0, "0.6.0", 3, None),
            (1, "0.4.0", 1, Some(1)),
            (2, "0.5.0", 2, Some(1)),
        ] {
            let member = MemberName::new("chat", index);
            nodes.push(proto::NodeStatus {
                node_id: u64::from(index) + 1,
                peer_address: format!("{}:7500", names::host(member.as_str(), "prod")),
                up: true,
                version: release.to_owned(),
                cluster_version_min: 1,
                cluster_version_max: max,
                ..Default::default()
            });
            let mut pod = observe::parse_pod(&Pod::default());
            (pod.revision, pod.ready_since_s) = (revision.clone(), ready_since_s);
            seen.pods.insert(member, pod);
        }
        let answers = Answers {
            cluster: proto::GetClusterResponse::default(),
            nodes,
            shards: Vec::new(),
            settings: proto::ClusterSettings::default(),
            moves: 0,
            drains: Default::default(),
        };
        let addresses = MemberAddresses {
            cluster: "chat",
            namespace: "prod",
        };
        let report = parse(&addresses, &answers);
        let after = |old| learn(Some(&status(vec![old])), &seen, Some(&report));
        assert_eq!(after(facts("tag", "0.6.0", 3)), [facts("tag", "0.4.0", 1)]);
        assert_eq!(after(facts("tag", "0.5.0", 2)), [facts("tag", "0.5.0", 2)]);
    }

    #[test]
    fn full_list_keeps_the_images_that_members_need() {
        let all = (0..IMAGES_MAX).map(|index| facts(&index.to_string(), "0.5.0", 2));
        let mut status = status(all.collect());
        let good = json!({"version": "0.5.0", "image": "0", "storage": {"size": "1Gi"}});
        status.last_good_spec = Some(good.to_string());
        let mut seen = with_preflight("state", json!({"exitCode": 2}));
        seen.running = vec![("0.5.0".to_owned(), "1".to_owned())];
        let known = learn(Some(&status), &seen, None);
        let kept = ["0", "1", "2", "new"].map(|image| find(&known, image).is_some());
        assert_eq!((known.len(), kept), (IMAGES_MAX, [true, true, false, true]));
    }
}
