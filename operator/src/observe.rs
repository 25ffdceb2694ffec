//! Converts the Kubernetes objects of one ImCluster into the input of a plan. Pure: the
//! caller knows whether the objects come from a cache or from the API server.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *host* is a Kubernetes node. A restore in place creates a second *set* of volumes; the members
//! use the *active* one. A *preflight* Pod only checks a new spec. A *revision* is a hash of a
//! Pod's settings. A claim is *superseded* if the spec asks for another storage class or node pool.
//! A member's second, *warm* volume has rarely read data. A *released* claim gets no further Pod.
//!
//! A node that cannot start has no API. So the operator parses the end of its log, which Kubernetes
//! keeps as the termination message.
//!
//! Invariant: what the operator has asked for comes from its annotations. Others may have changed
//! the spec of a Pod or a claim.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerStatus, Node, PersistentVolumeClaim, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::ResourceExt;
use kube::core::DeserializeGuard;

use carillon_crds::{ImBackup, ImCluster, ImShard, quantity};
use carillon_operator_plan::volume_sets::{self, Selection, SetMarks, VolumeSet};
use carillon_operator_plan::{self as plan, HostName, MemberName, NodeId, Revision, Uid, Volume};

use crate::build::kinds::{CLAIM, Kind, POD};
use crate::build::{
    BEEN_READY_ANNOTATION, CLUSTER_ID_ANNOTATION, IMAGE_ANNOTATION, LEAVING_LABEL,
    NEW_PLACE_ANNOTATION, NODE_ANNOTATION, NODE_CONTAINER, NODE_POOL_ANNOTATION, PREFLIGHT_LABEL,
    RELEASED_ANNOTATION, REPLACES_ANNOTATION, RESTORE_ANNOTATION, REVISION_ANNOTATION,
    SPEC_ANNOTATION, START_ANNOTATION, STORAGE_CLASS_ANNOTATION, VERSION_ANNOTATION,
    WARM_ANNOTATION, names, pod, restore_in_place,
};
use crate::cluster::{Candidates, Endpoint};
use crate::ownership::{self, Ownership};

/// The taint by which an administrator confirms that nothing runs on a Kubernetes node.
const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// The taint of a cordoned Kubernetes node.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// The annotation with the Kubernetes node that the scheduler has selected for a volume.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The objects of one ImCluster.
#[derive(Clone, Default)]
pub struct Objects {
    pub pods: Vec<Arc<Pod>>,
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    /// At least the Kubernetes nodes of [`Objects::host_names`] that exist.
    pub hosts: Vec<Arc<Node>>,
    pub backups: Vec<ImBackup>,
    pub shards: Vec<Arc<DeserializeGuard<ImShard>>>,
}

impl Objects {
    /// The Kubernetes nodes of the Pods and the claims.
    pub fn host_names(&self) -> BTreeSet<&String> {
        let of_pods = self.pods.iter();
        let of_pods = of_pods.filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref());
        let of_claims = self.claims.iter();
        let of_claims = of_claims.filter_map(|claim| claim.annotations().get(SELECTED_NODE));
        of_pods.chain(of_claims).collect()
    }
}

/// The converted objects.
#[derive(Clone, Default)]
pub struct Kubernetes {
    pub pods: BTreeMap<MemberName, plan::Pod>,
    pub claims: BTreeMap<MemberName, plan::Claim>,
    pub warm: BTreeMap<MemberName, plan::WarmClaim>,
    pub hosts: BTreeMap<HostName, plan::Host>,
    /// Number of zones that have a Kubernetes node.
    pub zones: usize,
    /// The spec of each revision that has a Pod, as JSON, and its image.
    pub specs: BTreeMap<Revision, (String, String)>,
    /// Members whose Pod has the label of leaving members.
    pub leaving: BTreeSet<MemberName>,
    pub preflight_pods: Vec<Arc<Pod>>,
    /// The set of volumes of `pods`, `claims` and `warm`, and its cluster.
    pub selection: Selection,
    pub inactive: plan::Inactive,
    pub endpoints: Vec<Endpoint>,
    /// The releases and images that the Pods were built with.
    pub running: Vec<(String, String)>,
    /// How the containers that have restarted ended the last time, human-readable.
    pub last_exits: BTreeMap<MemberName, String>,
    /// Hashes of the configurations that Pods use.
    pub files: Vec<String>,
}

impl Kubernetes {
    /// The input of a plan, with this answer of the members.
    pub fn observed(
        &self,
        now_s: u64,
        cluster: Result<plan::ClusterObservation, String>,
    ) -> plan::ObservedState {
        let selection = &self.selection;
        let answered = cluster.as_ref().ok().map(|cluster| cluster.id.clone());
        let existing_cluster_id = selection.existing_cluster_id(answered.as_deref());
        let other_cluster = answered.filter(|id| selection.rejects(id));
        plan::ObservedState {
            now_s,
            existing_cluster_id,
            awaits_restore: selection.awaits_restore,
            replacing: selection.replacing.clone(),
            inactive: self.inactive.clone(),
            claims: self.claims.clone(),
            warm: self.warm.clone(),
            pods: self.pods.clone(),
            hosts: self.hosts.clone(),
            cluster: match &other_cluster {
                Some(other) => Err(format!("the members belong to another cluster, {other}")),
                None => cluster,
            },
            other_cluster,
        }
    }

    /// The members that the operator can ask, with the host of the one to ask first.
    pub fn candidates(&self, first: Option<String>) -> Candidates {
        Candidates {
            endpoints: self.endpoints.clone(),
            cluster_id: self.selection.existing_cluster_id(None),
            first,
        }
    }

    /// The names that have a Pod or an active data claim.
    pub fn members(&self) -> BTreeSet<MemberName> {
        self.pods
            .keys()
            .chain(self.claims.keys())
            .chain(self.inactive.pods.keys())
            .cloned()
            .collect()
    }
}

/// Converts the objects. Ignores Pods and claims that do not belong to the ImCluster.
pub fn parse(owner: &ImCluster, objects: &Objects) -> Kubernetes {
    // The selection comes first: it decides which Pods and claims are active.
    let mut kubernetes = Kubernetes {
        selection: select_volumes(owner, objects),
        ..Kubernetes::default()
    };
    add_pods(owner, objects, &mut kubernetes);
    add_claims(owner, objects, &mut kubernetes);
    add_hosts(owner, objects, &mut kubernetes);
    kubernetes
}

/// Sorts the Pods into preflight Pods, Pods of inactive volumes, and those of the members.
fn add_pods(owner: &ImCluster, objects: &Objects, kubernetes: &mut Kubernetes) {
    let (cluster, namespace) = (&owner.name_any(), &owner.namespace().unwrap_or_default());
    for pod in &objects.pods {
        let is_owned = ownership::of(owner, &pod.metadata) == Ownership::Owned;
        if is_owned && pod.labels().contains_key(PREFLIGHT_LABEL) {
            kubernetes.preflight_pods.push(pod.clone());
            kubernetes.files.extend(files(cluster, pod));
        }

        let Some(member) = member(owner, POD, &pod.metadata) else {
            continue;
        };
        // Inactive Pods count, too: the operator deletes each configuration that is not listed.
        kubernetes.files.extend(files(cluster, pod));
        if set_of(pod) != kubernetes.selection.active {
            kubernetes.inactive.pods.insert(member, parse_pod(pod));
            continue;
        }

        if pod.labels().contains_key(LEAVING_LABEL) {
            kubernetes.leaving.insert(member.clone());
        }
        if let Some(endpoint) = endpoint(namespace, &member, pod) {
            kubernetes.endpoints.push(endpoint);
        }
        let with_image = |key: &str| {
            let annotation = |key: &str| pod.annotations().get(key).cloned();
            annotation(key).zip(annotation(IMAGE_ANNOTATION))
        };
        kubernetes.running.extend(with_image(VERSION_ANNOTATION));
        if let Some(exit) = last_exit(pod) {
            kubernetes.last_exits.insert(member.clone(), exit);
        }
        let parsed = parse_pod(pod);
        if let Some(spec) = with_image(SPEC_ANNOTATION) {
            kubernetes.specs.insert(parsed.revision.clone(), spec);
        }
        kubernetes.pods.insert(member, parsed);
    }
}

/// Sorts the claims into inactive ones, second volumes and data volumes.
fn add_claims(owner: &ImCluster, objects: &Objects, kubernetes: &mut Kubernetes) {
    let mut superseded = BTreeSet::new();
    for claim in &objects.claims {
        let Some((member, set, volume)) = identify_claim(owner, claim) else {
            continue;
        };
        if set != kubernetes.selection.active {
            if claim.metadata.deletion_timestamp.is_none() {
                kubernetes.inactive.claims.push(plan::InactiveClaim {
                    name: claim.name_any(),
                    uid: Uid(claim.uid().unwrap_or_default()),
                    is_abandoned: kubernetes.selection.abandoned.contains(&set),
                });
            }
            continue;
        }
        if volume == Volume::Warm {
            let (requested_bytes, capacity_bytes) = sizes(claim);
            // A claim without a volume is only replaced, and its member stays.
            let is_other = has_other_class(owner, claim, Volume::Warm);
            superseded.extend((is_other && capacity_bytes.is_some()).then(|| member.clone()));
            let warm = plan::WarmClaim {
                uid: Uid(claim.uid().unwrap_or_default()),
                requested_bytes,
                capacity_bytes,
                terminating: claim.metadata.deletion_timestamp.is_some(),
                is_superseded: is_other && capacity_bytes.is_none(),
            };
            kubernetes.warm.insert(member, warm);
            continue;
        }
        kubernetes.claims.insert(member, parse_claim(owner, claim));
    }

    // A member must also move if only its second volume has another storage class.
    for (member, claim) in &mut kubernetes.claims {
        claim.is_superseded |= superseded.contains(member);
    }
}

/// Adds the Kubernetes nodes that the members use, and counts the zones of all of them.
fn add_hosts(owner: &ImCluster, objects: &Objects, kubernetes: &mut Kubernetes) {
    let zone_key = &owner.spec.topology.zone_key;
    let (used, mut zones) = (objects.host_names(), BTreeSet::new());
    for host in &objects.hosts {
        // Pods can run on a Kubernetes node without the label, in no zone.
        let zone = host.labels().get(zone_key);
        zones.extend(zone);
        if let Some(name) = host
            .metadata
            .name
            .as_ref()
            .filter(|name| used.contains(name))
        {
            let host = parse_host(host, zone.cloned().unwrap_or_default());
            kubernetes.hosts.insert(HostName(name.clone()), host);
        }
    }
    kubernetes.zones = zones.len();
}

/// Selects the set of volumes that the members use. A restore in place creates a second set.
fn select_volumes(owner: &ImCluster, objects: &Objects) -> Selection {
    let mut sets = BTreeMap::<VolumeSet, SetMarks>::new();
    for pod in &objects.pods {
        if member(owner, POD, &pod.metadata).is_some() {
            // A set exists as long as a Pod uses it, even without a claim.
            sets.entry(set_of(pod)).or_default();
        }
    }
    for claim in &objects.claims {
        if let Some((_, set, Volume::Data)) = identify_claim(owner, claim) {
            let annotation = |key: &str| claim.annotations().get(key).cloned();
            let marks = sets.entry(set).or_default();
            // The order of the claims varies, and must not decide.
            marks.cluster = marks.cluster.take().max(annotation(CLUSTER_ID_ANNOTATION));
            marks.replaces = marks.replaces.take().max(annotation(REPLACES_ANNOTATION));
            marks.has_claim |= claim.metadata.deletion_timestamp.is_none();
        }
    }
    let status = owner.status.as_ref();
    let known = status.and_then(|status| status.cluster_id.as_deref());
    let restore = restore_in_place(owner);
    volume_sets::select(&sets, known, restore.as_ref().map(|(id, set)| (*id, set)))
}

fn set_of(pod: &Pod) -> VolumeSet {
    let hash = pod.annotations().get(RESTORE_ANNOTATION);
    VolumeSet(hash.cloned().unwrap_or_default())
}

fn identify_claim(
    owner: &ImCluster,
    claim: &PersistentVolumeClaim,
) -> Option<(MemberName, VolumeSet, Volume)> {
    let member = member(owner, CLAIM, &claim.metadata)?;
    let (set, volume) = names::parse_claim(&member, &claim.name_any())?;
    Some((member, set, volume))
}

/// Whether the spec names a class that the claim neither has nor was created for. An admission
/// webhook may rewrite the class, and that must not move the member again and again.
fn has_other_class(cluster: &ImCluster, claim: &PersistentVolumeClaim, volume: Volume) -> bool {
    let actual = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.storage_class_name.as_ref());
    let requested = claim.annotations().get(STORAGE_CLASS_ANNOTATION);
    pod::storage_class(cluster, volume)
        .is_some_and(|class| Some(class) != actual && Some(class) != requested)
}

/// Returns the member that an object of the ImCluster belongs to.
pub fn member(cluster: &ImCluster, kind: Kind, object: &ObjectMeta) -> Option<MemberName> {
    let is_foreign = object.namespace != cluster.metadata.namespace
        || matches!(ownership::of(cluster, object), Ownership::Foreign(_));
    ownership::member(&cluster.name_any(), kind, object).filter(|_| !is_foreign)
}

/// The admin address of a Pod. It need not be ready: without a quorum no Pod is, but nodes answer.
fn endpoint(namespace: &str, member: &MemberName, pod: &Pod) -> Option<Endpoint> {
    let address = pod
        .status
        .as_ref()?
        .pod_ip
        .as_ref()?
        .parse::<IpAddr>()
        .ok()?;
    let running = pod.metadata.deletion_timestamp.is_none();
    running.then(|| Endpoint {
        address,
        host: names::host(member.as_str(), namespace),
    })
}

/// Returns the hash at the end of the name of the configuration that the Pod mounts.
fn files(cluster: &str, pod: &Pod) -> Option<String> {
    let volumes = pod.spec.as_ref()?.volumes.as_ref()?;
    let prefix = format!("{cluster}-config-");
    let mut hashes = volumes.iter().filter_map(|volume| {
        let name = &volume.config_map.as_ref()?.name;
        name.strip_prefix(&prefix).map(str::to_owned)
    });
    hashes.next()
}

pub fn seconds(time: &Time) -> u64 {
    u64::try_from(time.0.as_second()).unwrap_or_default()
}

/// Normal waiting reasons of a starting container.
const STARTING_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// Waiting reason of a container that has crashed repeatedly.
const CRASH_LOOP: &str = "CrashLoopBackOff";
/// Maximum length of a node's last error, in characters.
const LAST_ERROR_CHARS_MAX: usize = 400;
/// The beginning of the error of a node that has an empty volume, and finds no cluster.
const NO_DATA: &str = "the data directory is empty";
/// What the scheduler says of Kubernetes nodes that cannot reach a volume, in its newer and older words.
const VOLUME_CONFLICTS: [&str; 2] = [
    "PersistentVolume's node affinity",
    "volume node affinity conflict",
];

/// Returns the disk with this name from the end of the log of a node that has exited with an error,
/// and does not run again.
fn disk_at_exit(container: &ContainerStatus, name: &str) -> Option<plan::Disk> {
    let state = container.state.as_ref()?;
    // A waiting container has its exit in the last state. A running one gives `None` below.
    let exit = match state.waiting {
        Some(_) => container.last_state.as_ref()?,
        None => state,
    };
    let log = exit.terminated.as_ref()?.message.as_ref()?;
    log.lines().find_map(|line| {
        let usage = line.strip_prefix(name)?.strip_prefix(" disk: ")?;
        let (free_bytes, bytes) = usage.strip_suffix(" bytes free")?.split_once(" of ")?;
        Some(plan::Disk {
            bytes: bytes.parse().ok()?,
            free_bytes: free_bytes.parse().ok()?,
        })
    })
}

/// Returns the error with which the node exited the last time. Kubernetes provides the end of its
/// log.
pub fn last_error(container: &ContainerStatus) -> Option<String> {
    let mut states = [&container.state, &container.last_state]
        .into_iter()
        .flatten();
    let ended = states.find_map(|state| state.terminated.as_ref())?;
    let lines: Vec<&str> = ended.message.as_ref()?.lines().map(str::trim).collect();

    // `Error:` is from the start of a node, with causes in the next lines. `carillon-node:` is from
    // later, with a stack trace.
    let error = |line: &str| line.strip_prefix("Error: ").map(str::to_owned);
    let death = |line: &str| line.strip_prefix("carillon-node: ").map(str::to_owned);
    let last = lines
        .iter()
        .rposition(|line| error(line).or(death(line)).is_some())?;

    let mut words = error(lines[last]).or(death(lines[last]))?;
    if error(lines[last]).is_some() {
        let causes = lines[last + 1..].iter();
        let causes = causes.take_while(|line| **line != "Stack backtrace:");
        for cause in causes.filter(|line| !line.is_empty() && **line != "Caused by:") {
            words.push_str(": ");
            // Several causes are numbered.
            let number = cause
                .split_once(": ")
                .filter(|(number, _)| number.parse::<u8>().is_ok());
            words.push_str(number.map_or(cause, |(_, cause)| cause));
        }
    }
    Some(words.chars().take(LAST_ERROR_CHARS_MAX).collect())
}

pub fn node_container(pod: &Pod) -> Option<&ContainerStatus> {
    let all = pod.status.as_ref()?.container_statuses.as_ref()?;
    all.iter()
        .find(|container| container.name == NODE_CONTAINER)
}

/// Returns the reason of the last restart, such as `OOMKilled (exit code 137)`.
fn last_exit(pod: &Pod) -> Option<String> {
    let exit = node_container(pod)?
        .last_state
        .as_ref()?
        .terminated
        .as_ref()?;
    let reason = exit.reason.as_deref().unwrap_or("Error");
    Some(format!("{reason} (exit code {})", exit.exit_code))
}

/// The init containers and sidecars, without those that have done their work.
fn other_containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let statuses = pod.status.iter();
    let all = statuses.flat_map(|one| [&one.init_container_statuses, &one.container_statuses]);
    all.flatten().flatten().filter(|container| {
        let exit = container
            .state
            .as_ref()
            .and_then(|state| state.terminated.as_ref());
        container.name != NODE_CONTAINER && exit.is_none_or(|exit| exit.exit_code != 0)
    })
}

/// Returns why an init container or a sidecar does not run.
fn other_containers_trouble(pod: &Pod) -> Option<String> {
    other_containers(pod).find_map(|container| {
        let (name, state) = (&container.name, container.state.as_ref()?);
        // A crashed container shows its exit for a while, and only then waits for its restart.
        if let Some(exit) = &state.terminated {
            let is_crash = pod.metadata.deletion_timestamp.is_none();
            let code = exit.exit_code;
            return is_crash.then(|| format!("container {name} has exited with code {code}"));
        }
        let waiting = state.waiting.as_ref()?;
        let reason = waiting
            .reason
            .as_deref()
            .filter(|reason| !STARTING_REASONS.contains(reason))?;
        let message = waiting.message.as_deref().unwrap_or_default();
        Some(format!("container {name}: {reason}: {message}"))
    })
}

fn pod_condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    let all = pod.status.as_ref()?.conditions.as_ref()?;
    all.iter().find(|condition| condition.type_ == kind)
}

/// Returns why the scheduler finds no Kubernetes node for the Pod.
fn scheduling_trouble(pod: &Pod) -> Option<String> {
    let scheduled = pod_condition(pod, "PodScheduled").filter(|one| one.status == "False")?;
    let message = scheduled.message.clone()?;
    Some(if message.contains("unbound immediate") {
        format!("check that the storage classes in spec.storage exist and work: {message}")
    } else {
        message
    })
}

/// Returns why the node's container does not run. After repeated crashes, that includes the node's error.
fn node_container_trouble(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().unwrap_or_default();
    if STARTING_REASONS.contains(&reason) {
        return None;
    }

    let error = last_error(container).filter(|_| reason == CRASH_LOOP);
    Some(match error.or_else(|| waiting.message.clone()) {
        Some(message) => format!("{reason}: {message}"),
        None => reason.to_owned(),
    })
}

pub fn parse_pod(pod: &Pod) -> plan::Pod {
    let status = pod.status.as_ref();
    let phase = status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default();
    let ready = pod_condition(pod, "Ready").filter(|ready| ready.status == "True");
    let container = node_container(pod);
    let state = container.and_then(|container| container.state.as_ref());

    let annotations = pod.annotations();
    plan::Pod {
        uid: Uid(pod.uid().unwrap_or_default()),
        revision: Revision(
            annotations
                .get(REVISION_ANNOTATION)
                .cloned()
                .unwrap_or_default(),
        ),
        created_s: pod.metadata.creation_timestamp.as_ref().map_or(0, seconds),
        host: pod
            .spec
            .as_ref()
            .and_then(|spec| spec.node_name.clone())
            .map(HostName),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        bootstraps: annotations
            .get(START_ANNOTATION)
            .is_some_and(|start| start == "bootstrap"),
        // A sealed Pod has the ID of the cluster, so its node creates no other one.
        is_sealed: annotations.contains_key(CLUSTER_ID_ANNOTATION),
        // A node passes its startup probe only with data. Then its earlier exit says nothing.
        lacks_data: ready.is_none()
            && container
                .filter(|container| container.started != Some(true))
                .and_then(last_error)
                .is_some_and(|words| words.starts_with(NO_DATA)),
        is_barred_by_volume: scheduling_trouble(pod)
            .is_some_and(|why| VOLUME_CONFLICTS.iter().any(|words| why.contains(words))),
        // The Pod repairs the spread of the members, and may not use the place of another one.
        needs_new_place: annotations.contains_key(NEW_PLACE_ANNOTATION),
        ended: matches!(phase, "Succeeded" | "Failed"),
        started: state.is_some_and(|state| state.running.is_some()),
        ready_since_s: ready.map(|ready| {
            ready
                .last_transition_time
                .as_ref()
                .map(seconds)
                .unwrap_or_default()
        }),
        restarts: container
            .map(|container| u32::try_from(container.restart_count).unwrap_or_default())
            .unwrap_or_default(),
        other_restarts: other_containers(pod)
            .map(|container| u32::try_from(container.restart_count).unwrap_or_default())
            .sum(),
        // The first cause counts: no host, then the node's own container, then any other one.
        trouble: scheduling_trouble(pod)
            .or_else(|| container.and_then(node_container_trouble))
            .or_else(|| other_containers_trouble(pod)),
        disk_at_exit: container.and_then(|container| disk_at_exit(container, "data")),
        warm_disk_at_exit: container.and_then(|container| disk_at_exit(container, "warm")),
    }
}

/// Returns the requested and the actual size of a claim.
fn sizes(claim: &PersistentVolumeClaim) -> (u64, Option<u64>) {
    let size = |quantities: Option<&BTreeMap<String, _>>| {
        let quantity: Option<&k8s_openapi::apimachinery::pkg::api::resource::Quantity> =
            quantities.and_then(|all| all.get("storage"));
        quantity.and_then(|quantity| quantity::bytes(&quantity.0))
    };
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let requests = resources.and_then(|resources| resources.requests.as_ref());
    let capacity = claim
        .status
        .as_ref()
        .and_then(|status| status.capacity.as_ref());
    (size(requests).unwrap_or_default(), size(capacity))
}

fn parse_claim(cluster: &ImCluster, claim: &PersistentVolumeClaim) -> plan::Claim {
    let (requested_bytes, capacity_bytes) = sizes(claim);
    let annotations = claim.annotations();
    plan::Claim {
        uid: Uid(claim.uid().unwrap_or_default()),
        requested_bytes,
        capacity_bytes,
        terminating: claim.metadata.deletion_timestamp.is_some(),
        released: annotations.contains_key(RELEASED_ANNOTATION),
        node: annotations
            .get(NODE_ANNOTATION)
            .and_then(|id| id.parse().ok())
            .map(NodeId),
        warm: annotations.contains_key(WARM_ANNOTATION),
        revision: annotations.get(REVISION_ANNOTATION).cloned().map(Revision),
        has_been_ready: annotations.contains_key(BEEN_READY_ANNOTATION),
        is_superseded: has_other_class(cluster, claim, Volume::Data)
            || annotations.get(NODE_POOL_ANNOTATION) != cluster.spec.topology.node_pool.as_ref(),
        host: annotations.get(SELECTED_NODE).cloned().map(HostName),
    }
}

/// Whether a Kubernetes node is ready.
pub fn is_ready(host: &Node) -> bool {
    let conditions = host.status.iter().flat_map(|status| &status.conditions);
    conditions
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn parse_host(host: &Node, zone: String) -> plan::Host {
    let taints = host.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    let has_taint = |key: &str| taints.into_iter().flatten().any(|taint| taint.key == key);
    plan::Host {
        zone,
        ready: is_ready(host),
        cordoned: has_taint(CORDON_TAINT),
        out_of_service: has_taint(OUT_OF_SERVICE_TAINT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reported problem of a Pod that restarts repeatedly, and whose log ended with
    /// `log`.
    fn trouble(log: &str, reason: &str) -> Option<String> {
        let pod = serde_json::json!({"status": {"containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": reason, "message": "back-off 40s restarting"}},
            "lastState": {"terminated": {"exitCode": 1, "message": log}},
        }]}});
        parse_pod(&serde_json::from_value(pod).expect("a Pod")).trouble
    }

    #[test]
    fn crashed_pod_reports_its_disks_until_it_runs_again() {
        let log = "data disk: 0 of 100 bytes free\nwarm disk: 7 of 900 bytes free\nError: full\n";
        let exit = serde_json::json!({"terminated": {"exitCode": 1, "message": log}});
        let disks = |state| {
            let pod = serde_json::json!({"status": {"containerStatuses": [{
                "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 3,
                "state": state, "lastState": exit,
            }]}});
            let pod = parse_pod(&serde_json::from_value(pod).expect("a Pod"));
            [pod.disk_at_exit, pod.warm_disk_at_exit]
                .map(|disk| disk.map(|disk| (disk.free_bytes, disk.bytes)))
        };
        let reported = [Some((0, 100)), Some((7, 900))];
        assert_eq!(disks(exit.clone()), reported);
        assert_eq!(disks(serde_json::json!({"waiting": {}})), reported);
        assert_eq!(disks(serde_json::json!({"running": {}})), [None, None]);
    }

    #[test]
    fn init_container_counts_until_it_has_succeeded() {
        let seen = |exit_code: i32| {
            let pod = serde_json::json!({"status": {"initContainerStatuses": [{
                "name": "setup", "image": "", "imageID": "", "ready": false, "restartCount": 2,
                "state": {"terminated": {"exitCode": exit_code}},
            }]}});
            let pod = parse_pod(&serde_json::from_value(pod).expect("a Pod"));
            (pod.other_restarts, pod.trouble)
        };
        let why = "container setup has exited with code 3";
        assert_eq!(seen(3), (2, Some(why.to_owned())));
        assert_eq!(seen(0), (0, None));
    }

    #[test]
    fn only_the_scheduler_bars_a_pod_by_its_volume() {
        let is_barred = |why: &str| {
            let message = format!("0/3 nodes are available: 3 {why}.");
            let condition = serde_json::json!({
                "type": "PodScheduled", "status": "False", "message": message,
            });
            let pod = serde_json::json!({"status": {"conditions": [condition]}});
            parse_pod(&serde_json::from_value(pod).expect("a Pod")).is_barred_by_volume
        };
        assert!(is_barred(
            "node(s) didn't match PersistentVolume's node affinity"
        ));
        assert!(!is_barred(
            "node(s) didn't match Pod's node affinity/selector"
        ));
        assert!(!is_barred("Insufficient memory"));
    }

    #[test]
    fn crashed_pod_reports_its_last_error() {
        let said = |log| trouble(log, CRASH_LOOP);
        let failed =
            "starts\nError: the state cannot be opened\n\nCaused by:\n    no second disk\n";
        let why = "CrashLoopBackOff: the state cannot be opened: no second disk";
        assert_eq!(said(failed).as_deref(), Some(why));
        let twice = "Error: it ends\n\nCaused by:\n    0: no state\n    1: no disk: sdb\n";
        let why = "CrashLoopBackOff: it ends: no state: no disk: sdb";
        assert_eq!(said(twice).as_deref(), Some(why));
        let panicked = "starts\ncarillon-node: panic: it is full\n   0: std::panic\n   1: main\n";
        let why = "CrashLoopBackOff: panic: it is full";
        assert_eq!(said(panicked).as_deref(), Some(why));
        let nothing = "CrashLoopBackOff: back-off 40s restarting";
        assert_eq!(said("starts\n").as_deref(), Some(nothing));
        // An old error in the log does not explain a problem with the image.
        let other = "ImagePullBackOff: back-off 40s restarting";
        assert_eq!(trouble(failed, "ImagePullBackOff").as_deref(), Some(other));
    }
}
