//! Additional fields of the nodes' Pods.
//!
//! The schemas of the large Kubernetes types would make the definition several times as long, and
//! tie it to one release of Kubernetes. So the API server checks only the keys of these parts, and
//! [`PodTemplate::mistakes`] checks the rest.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{self as core, Toleration};
use kube::KubeSchema;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::security::SecretRef;

/// Name of the node's container. Admission webhooks may add others, also before it.
pub const NODE_CONTAINER: &str = "node";
/// Names of the volumes that the operator may give to a Pod. A new one must be added here, and to
/// the message of the rule below.
pub const NODE_VOLUMES: [&str; 13] = [
    "data",
    "warm",
    "config",
    "zones",
    "tls",
    "client-tls",
    "auth",
    "webhooks",
    "push",
    "console",
    "media-store",
    "cold-store",
    "backup-store",
];
/// Prefixes of the paths at which the node has its files.
const NODE_PATHS: [&str; 2] = ["/etc/carillon", "/var/lib/carillon"];
/// Prefixes of the environment variables that override the node's configuration.
const NODE_VARIABLES: [&str; 2] = ["CARILLON_NODE__", "CARILLON_DEV"];

/// Additional fields of the nodes' Pods.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.labels) || self.labels.all(key, !key.startsWith('carillon.dev/') && !key.startsWith('app.kubernetes.io/'))").message("spec.podTemplate.labels must not begin with carillon.dev/ or app.kubernetes.io/: the operator sets these"),
    validation = Rule::new(format!("(!has(self.sidecars) || self.sidecars.all(one, one.name != '{NODE_CONTAINER}')) && (!has(self.initContainers) || self.initContainers.all(one, one.name != '{NODE_CONTAINER}'))")).message("spec.podTemplate must not have a container named node: that is the node's"),
    validation = Rule::new(format!("!has(self.volumes) || self.volumes.all(one, !(one.name in {NODE_VOLUMES:?}))")).message("spec.podTemplate.volumes must not use the names of the node's volumes: data, warm, config, zones, tls, client-tls, auth, webhooks, push, console, media-store, cold-store and backup-store"),
    validation = Rule::new(format!("!has(self.volumeMounts) || self.volumeMounts.all(one, !one.mountPath.startsWith('{}') && !one.mountPath.startsWith('{}'))", NODE_PATHS[0], NODE_PATHS[1])).message("spec.podTemplate.volumeMounts must not be in /etc/carillon or /var/lib/carillon: these have the node's files"),
    validation = Rule::new(format!("!has(self.env) || self.env.all(one, !one.name.startsWith('{}') && !one.name.startsWith('{}'))", NODE_VARIABLES[0], NODE_VARIABLES[1])).message("spec.podTemplate.env must not set CARILLON_NODE__ variables or CARILLON_DEV: use spec.config")
)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations. A change restarts the nodes one by one; use it to request a restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
    /// Secrets of type kubernetes.io/dockerconfigjson for pulling the images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<SecretRef>,
    /// Required labels of the Kubernetes nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of Kubernetes nodes that the Pods tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// PriorityClass of the Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
    /// RuntimeClass of the Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub runtime_class_name: Option<String>,
    /// An existing ServiceAccount for the Pods, for example one with a workload identity for the
    /// buckets. If unset, the operator creates one with the name of the ImCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"),
        length(max = 253)
    )]
    pub service_account_name: Option<String>,
    /// Affinity, as in a Pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "open_object")]
    pub affinity: Option<Value>,
    /// Further constraints, as in a Pod. One with the topologyKey of the zones or of the hosts
    /// replaces the operator's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_topology_key")]
    pub topology_spread_constraints: Vec<Value>,
    /// Security context, as in a Pod. If it is set, the operator chooses no user and no group. Set
    /// it to {} on OpenShift, which assigns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "open_object")]
    pub security_context: Option<Value>,
    /// Environment variables of the node's container. They replace the operator's of the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_name")]
    pub env: Vec<Value>,
    /// Further volumes, as in a Pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_name")]
    pub volumes: Vec<Value>,
    /// Further mounts of the node's container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_mount_path")]
    pub volume_mounts: Vec<Value>,
    /// Init containers, as in a Pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_name")]
    pub init_containers: Vec<Value>,
    /// Containers that run beside the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "by_name")]
    pub sidecars: Vec<Value>,
    /// Maximum time for a Pod to drain and stop, besides moving its devices. The last third, at most
    /// 30 s, is for stopping. The Pod gets one more second for each 200 streams that its memory limit
    /// and config.clients.sessions_max allow.
    #[serde(default = "termination_default")]
    #[schemars(range(min = 5, max = 3600))]
    pub termination_grace_period_seconds: u32,
}

fn termination_default() -> u32 {
    90
}

impl Default for PodTemplate {
    fn default() -> PodTemplate {
        PodTemplate {
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            image_pull_secrets: Vec::new(),
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            priority_class_name: None,
            runtime_class_name: None,
            service_account_name: None,
            affinity: None,
            topology_spread_constraints: Vec::new(),
            security_context: None,
            env: Vec::new(),
            volumes: Vec::new(),
            volume_mounts: Vec::new(),
            init_containers: Vec::new(),
            sidecars: Vec::new(),
            termination_grace_period_seconds: termination_default(),
        }
    }
}

fn open_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// The schema of a list of objects that differ in `key`, and whose other fields are not checked.
fn list_by(key: &str) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 32,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": [key],
        "items": {
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": true,
            "required": [key],
            "properties": {key: {
                "type": "string",
                "maxLength": 512,
                "description": "Unique in this list. All other fields are as in a Pod.",
            }},
        },
    })
}

fn by_name(_: &mut SchemaGenerator) -> Schema {
    list_by("name")
}

fn by_mount_path(_: &mut SchemaGenerator) -> Schema {
    list_by("mountPath")
}

fn by_topology_key(_: &mut SchemaGenerator) -> Schema {
    list_by("topologyKey")
}

impl PodTemplate {
    /// Returns what is wrong: fields that a Pod does not have, and parts that would break the node.
    pub fn mistakes(&self) -> Vec<String> {
        let mut all = Vec::new();
        let (affinity, security) = (self.affinity.as_slice(), self.security_context.as_slice());
        let spread = &self.topology_spread_constraints;
        check::<core::Affinity>("affinity", affinity, &mut all);
        check::<core::PodSecurityContext>("securityContext", security, &mut all);
        check::<core::TopologySpreadConstraint>("topologySpreadConstraints", spread, &mut all);
        check::<core::EnvVar>("env", &self.env, &mut all);
        check::<core::Volume>("volumes", &self.volumes, &mut all);
        check::<core::VolumeMount>("volumeMounts", &self.volume_mounts, &mut all);
        check::<core::Container>("initContainers", &self.init_containers, &mut all);
        check::<core::Container>("sidecars", &self.sidecars, &mut all);

        // The CEL rules above check the same, but an object may be older than they are.
        let mut reserve = |items: &[Value], key: &str, is_reserved: &dyn Fn(&str) -> bool| {
            let keys = items.iter().filter_map(|item| item[key].as_str());
            let reserved = keys.filter(|key| is_reserved(key));
            all.extend(reserved.map(|key| format!("{key} is reserved for the node")));
        };
        let has_prefix =
            |all: [&str; 2], text: &str| all.iter().any(|prefix| text.starts_with(prefix));
        reserve(&self.sidecars, "name", &|name| name == NODE_CONTAINER);
        reserve(&self.init_containers, "name", &|name| {
            name == NODE_CONTAINER
        });
        reserve(&self.volumes, "name", &|name| NODE_VOLUMES.contains(&name));
        reserve(&self.volume_mounts, "mountPath", &|path| {
            has_prefix(NODE_PATHS, path)
        });
        reserve(&self.env, "name", &|name| has_prefix(NODE_VARIABLES, name));
        all
    }
}

/// Adds a mistake for each item that does not survive the conversion to its Kubernetes type. The
/// text has no values: they may be secret.
fn check<T: DeserializeOwned + Serialize>(field: &str, items: &[Value], all: &mut Vec<String>) {
    for item in items {
        match T::deserialize(item).and_then(serde_json::to_value) {
            Ok(typed) => {
                let lost = first_lost_field(item, &typed);
                all.extend(lost.map(|path| format!("{field}{path} is not a field of a Pod")));
            }
            Err(_) => all.push(format!("{field} has a value of the wrong type")),
        }
    }
}

/// The path of the first field of `given` that `typed` lacks, such as `.valueFrom.secretKeyReff`.
/// The Kubernetes types drop unknown fields silently, so this finds misspelled ones.
fn first_lost_field(given: &Value, typed: &Value) -> Option<String> {
    match given {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            let inner = match typed.get(name) {
                Some(typed) => first_lost_field(value, typed)?,
                None if value.is_null() => return None,
                None => String::new(),
            };
            Some(format!(".{name}{inner}"))
        }),
        Value::Array(items) => (items.iter().enumerate())
            .find_map(|(index, item)| first_lost_field(item, &typed[index])),
        _ => None,
    }
}
