//! How a cluster changes: volumes, rollouts, scale-in, replacement of lost nodes, and deletion.
//!
//! These are parts of the spec of an `ImCluster`, and their doc comments become its schema. A
//! member is the Pod and the volumes of one node. A claim is a PersistentVolumeClaim. The API
//! server checks each `Rule`, a CEL expression in which `oldSelf` is the value before the change.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::{DURATION_OR_NEVER_PATTERN, DURATION_PATTERN};
use crate::duration::{Duration, InvalidDuration, cel_at_least, cel_at_most};
use crate::limits::{
    FINALIZE_AFTER_MAX, PROGRESS_DEADLINE_MIN, REPLACEMENT_AFTER_MAX, REPLACEMENT_AFTER_MIN,
};
use crate::quantity::SIZE_PATTERN;
use crate::schedule::SCHEDULE_PATTERN;

/// Prefixes of the labels and annotations of a claim that the operator or Kubernetes sets.
pub const RESERVED_CLAIM_PREFIXES: [&str; 4] = [
    "carillon.dev/",
    "app.kubernetes.io/",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
];

/// A CEL rule that no key of the map `field` has a reserved prefix.
fn no_reserved_key(field: &str) -> String {
    let tests = RESERVED_CLAIM_PREFIXES.map(|prefix| format!("!key.startsWith('{prefix}')"));
    let tests = tests.join(" && ");
    format!("(!has(self.{field}) || self.{field}.all(key, {tests}))")
}

/// The volume of each node.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.autoGrow) || quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0").message("spec.storage.autoGrow.maxSize must be at least spec.storage.size"),
    validation = Rule::new(format!("{} && {}", no_reserved_key("labels"), no_reserved_key("annotations"))).message("spec.storage.labels and spec.storage.annotations must not begin with carillon.dev/, app.kubernetes.io/, pv.kubernetes.io/ or volume.kubernetes.io/: the operator or Kubernetes sets these")
)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of the volume, such as 100Gi. It can grow without downtime, also when the disk is full,
    /// if the storage class allows expansion. If the volumes do not grow, you can set it back, down
    /// to status.volumeSize.
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub size: String,
    /// Storage class. If unset: the default class of the Kubernetes cluster. After a change to another
    /// class, new members replace the old ones one by one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Expands a node's volume automatically when its disk fills. If unset, volumes do not grow
    /// automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
    /// A second, larger and cheaper volume for each node. Rarely read data moves there
    /// automatically once the first volume is half full. You can add it later. You can remove it only
    /// while no member has such a volume, such as after a mistake in its storage class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm: Option<WarmStorage>,
    /// Additional labels of all volume claims, those of the second volumes included. A change also
    /// applies to existing claims. Nothing restarts, and labels that others have set stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations of all volume claims, as with labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

/// The second volume of each node. It must be reachable from the Kubernetes node of the first one:
/// its storage class needs the volume binding mode WaitForFirstConsumer, unless its volumes are
/// reachable from everywhere.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.autoGrow) || quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0").message("spec.storage.warm.autoGrow.maxSize must be at least spec.storage.warm.size")
)]
#[serde(rename_all = "camelCase")]
pub struct WarmStorage {
    /// Size of the volume, such as 1Ti. It can grow, and go back down to status.warmVolumeSize.
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub size: String,
    /// Storage class. If unset: the default class of the Kubernetes cluster. After a change to another
    /// class, new members replace the old ones one by one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Expands the volume automatically when it fills. If unset, it does not grow automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

/// Automatic volume expansion. A volume grows by a fifth when less than a fifth of it is free.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// Maximum size of automatic expansion.
    #[schemars(regex(pattern = SIZE_PATTERN), length(max = 24))]
    pub max_size: String,
}

/// How changes reach the nodes. The operator drains a node, recreates its Pod, waits
/// until it has caught up, and returns it to service.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct UpdateStrategy {
    /// Pauses rollouts: the operator restarts no further node for a change. A node that is being
    /// drained returns to service; a Pod that is being recreated is finished.
    #[serde(default)]
    pub paused: bool,
    /// How long a restarted node must be ready before the operator continues with the next one.
    #[serde(default = "min_ready_duration_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub min_ready_duration: Duration,
    /// Maximum number of nodes that restart or are evicted together. They must be in one zone and
    /// share no shard, and the other nodes must be able to hold their clients. The first node of a
    /// rollout always restarts alone.
    #[serde(default = "max_unavailable_default")]
    #[schemars(range(min = 1, max = 100))]
    pub max_unavailable: u32,
    /// How long the new Pod of a node may take to get ready. After that the rollout has failed, and the
    /// node returns to the stable revision if that can read its data. Keep it below
    /// spec.failureReplacement.after, so that the cluster does not rebuild the node's replicas meanwhile.
    #[serde(default = "progress_deadline_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(cel_at_least(PROGRESS_DEADLINE_MIN)).message("spec.updateStrategy.progressDeadline must be at least 10s"))]
    pub progress_deadline: Duration,
    /// Changes one node first and observes it. If unset, the rollout waits only minReadyDuration after
    /// the first node. So does a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// When the nodes may restart for a change that comes from an upgrade of the operator. If
    /// unset, such a change waits for the next rollout. Changes of the spec never wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<MaintenanceWindow>,
    /// How long you can roll back an upgrade, from when all nodes run the new release: at most 28d,
    /// or never. Then the cluster finalizes the upgrade, which enables the new features and CANNOT
    /// BE UNDONE; see status.upgrade. With never, it waits until you set 0s or run 'kubectl carillon
    /// admin NAME finalize-upgrade'. A change restarts no node.
    #[serde(default = "finalize_after_default")]
    #[schemars(regex(pattern = DURATION_OR_NEVER_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(format!("self == 'never' || {}", cel_at_most(FINALIZE_AFTER_MAX))).message("spec.updateStrategy.finalizeAfter must be at most 28d, or never"))]
    pub finalize_after: String,
}

impl UpdateStrategy {
    /// The value of `finalize_after`; `None` for never.
    ///
    /// # Errors
    /// [`InvalidDuration`].
    pub fn finalize_delay(&self) -> Result<Option<Duration>, InvalidDuration> {
        match self.finalize_after.as_str() {
            "never" => Ok(None),
            text => text.parse().map(Some),
        }
    }
}

fn finalize_after_default() -> String {
    Duration::from_secs(24 * 3600).to_string()
}

/// A recurring period in which the operator may restart nodes for its own changes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// Start of the window: a cron expression with five fields, such as '0 2 * * SAT'.
    #[schemars(regex(pattern = SCHEDULE_PATTERN), length(max = 128))]
    pub schedule: String,
    /// Time zone of the schedule, such as Europe/Berlin. If unset: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Length of the window. After its end, no further node stops.
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub duration: Duration,
}

fn max_unavailable_default() -> u32 {
    1
}

fn progress_deadline_default() -> Duration {
    Duration::from_secs(300)
}

fn min_ready_duration_default() -> Duration {
    Duration::from_secs(10)
}

impl Default for UpdateStrategy {
    fn default() -> UpdateStrategy {
        UpdateStrategy {
            paused: false,
            min_ready_duration: min_ready_duration_default(),
            max_unavailable: max_unavailable_default(),
            progress_deadline: progress_deadline_default(),
            canary: None,
            maintenance_window: None,
            finalize_after: finalize_after_default(),
        }
    }
}

/// Changes one node first and observes it.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Canary {
    /// How long the first changed node must be ready, without a restart of its container, before
    /// the rollout continues.
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub soak: Duration,
    /// Users who connect to that node while it soaks. If users, appVersions or percent is set, all
    /// other clients stay away from it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 256),
        // A user id: printable ASCII without a space, ',' and '/'.
        inner(regex(pattern = r"^[!-+.0-~-]+$"), length(max = 128))
    )]
    pub users: Vec<String>,
    /// App versions that connect to it, as in the option app of the SDKs. acme-chat/2.1 includes
    /// acme-chat/2.1.3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(regex(pattern = r"^[!-~]+$"), length(max = 128))
    )]
    pub app_versions: Vec<String>,
    /// Percentage of all users who connect to it. Each rollout selects the same users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub percent: Option<u32>,
}

/// Which nodes to remove when spec.nodes is lowered, and when.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ScaleIn {
    /// Names of members (NAME-0 and so on) to remove first, in any order. At most 12. Only
    /// spec.nodes determines how many members are removed.
    #[serde(default)]
    // 48 fits a cluster's name (`NAME_BYTES_MAX`, 40), a dash and the member's number.
    #[schemars(length(max = 12), inner(length(max = 48)))]
    pub candidates: Vec<String>,
    /// Damps a spec.nodes that goes down and up. A single scale-in begins at once, and so does each
    /// scale-out. But if spec.nodes rises within this time after a scale-in, the next scale-in waits
    /// until the lower number has held for this time. 0s: never wait.
    #[serde(default = "stabilization_window_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub stabilization_window: Duration,
}

fn stabilization_window_default() -> Duration {
    Duration::from_secs(15 * 60)
}

impl Default for ScaleIn {
    fn default() -> ScaleIn {
        ScaleIn {
            candidates: Vec::new(),
            stabilization_window: stabilization_window_default(),
        }
    }
}

/// When the operator marks an unreachable node as lost and replaces it.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct FailureReplacement {
    /// How long a node must be unreachable before its replicas are rebuilt on a new node with a new
    /// volume. Its shards get new leaders within two seconds in any case.
    #[serde(default = "after_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(format!("{} && {}", cel_at_least(REPLACEMENT_AFTER_MIN), cel_at_most(REPLACEMENT_AFTER_MAX))).message("spec.failureReplacement.after must be from 30s to 168h"))]
    pub after: Duration,
    /// Maximum number of nodes that are lost and not yet replaced. If more nodes are unreachable,
    /// the operator waits: a failure of the network or of a zone is more likely then. 0: the operator
    /// replaces a node only after you have marked it as lost with 'carillon admin mark-lost'.
    #[serde(default = "max_at_once_default")]
    #[schemars(range(min = 0, max = 100))]
    pub max_at_once: u32,
}

fn after_default() -> Duration {
    Duration::from_secs(600)
}

fn max_at_once_default() -> u32 {
    1
}

impl Default for FailureReplacement {
    fn default() -> FailureReplacement {
        FailureReplacement {
            after: after_default(),
            max_at_once: max_at_once_default(),
        }
    }
}

/// What happens to the volumes when the ImCluster is deleted.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// The volumes remain. A new ImCluster of the same name in the same namespace uses them.
    #[default]
    Retain,
    /// The volumes are deleted, with all messages.
    Delete,
}
