//! The spec of an `ImCluster`, except for its sections about changes, security and stores.
//!
//! The doc comments and attributes become the schema and the reference page. The API server checks
//! each `Rule`, a CEL expression in which `oldSelf` is the value before the change. Rules that need
//! the name or the status are in `#[kube]`, where `self` is the whole object. Those in `#[x_kube]`
//! see only their struct. A member is the Pod and the volumes of one node.
//! A rule with `oldSelf` runs only for updates, not when the object is created.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::backups::{Backups, RESTORE_CHANGE_RULE, ROLE_CHANGE_RULE, Restore, Role};
use super::change::{DeletionPolicy, FailureReplacement, ScaleIn, Storage, UpdateStrategy};
use super::cold::ColdTier;
use super::console::Console;
use super::media::Media;
use super::placement::{Placement, REPLICATION_FACTOR_CHANGE_RULE};
use super::pod_template::PodTemplate;
use super::push::Push;
use super::schema::yes;
use super::security::{Auth, NetworkPolicySettings, Tls};
use super::status::{AWAKE, Condition, HIBERNATED, ImClusterStatus};
use super::web::{HOSTNAME_PATTERN, Route, Web};
use super::webhooks::Webhooks;
use crate::limits::{NAME_BYTES_MAX, NODES_MAX};

/// Desired state of a Carillon cluster. `kubectl explain imcluster.spec` lists all fields.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "carillon.dev",
    version = "v1alpha1",
    kind = "ImCluster",
    namespaced,
    status = "ImClusterStatus",
    derive = "PartialEq",
    shortname = "imc",
    category = "carillon",
    doc = "A Carillon cluster: nodes that store and deliver chat messages, with their Kubernetes objects.",
    scale(
        spec_replicas_path = ".spec.nodes",
        status_replicas_path = ".status.nodes",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".spec.nodes", description = "Desired number of nodes."),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyNodes", description = "Number of ready nodes."),
    printcolumn(name = "Shards", type_ = "string", json_path = ".status.shards.summary", description = "Shards with a leader / all shards."),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.currentVersion", description = "Oldest release that the nodes report."),
    printcolumn(name = "Available", type_ = "string", json_path = ".status.conditions[?(@.type=='Available')].status", description = "Whether the cluster serves clients."),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].reason", description = "Reason of the condition Ready."),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role", priority = 1, description = "Primary, Standby, or a step between them."),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.standby.lagSeconds", priority = 1, description = "Seconds that a standby is behind its source."),
    printcolumn(name = "Moving", type_ = "integer", json_path = ".status.shards.moving", priority = 1, description = "Replicas that are being moved."),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.operation.summary", priority = 1, description = "Current operation."),
    validation = Rule::new(format!("size(self.metadata.name) <= {NAME_BYTES_MAX} && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")).message("metadata.name must be at most 40 lower-case letters, digits and '-', and begin with a letter: Services are named after it"),
    validation = Rule::new("!has(self.spec.tls) || !has(self.spec.tls.secret) || self.spec.tls.secret.name != self.metadata.name + '-ca'").message("spec.tls.secret.name must not be the name of the ImCluster and -ca: the operator stores its own CA there"),
    validation = Rule::new("!has(self.spec.scaleIn) || self.spec.scaleIn.candidates.all(name, name.startsWith(self.metadata.name + '-'))").message("spec.scaleIn.candidates must be names of members: the name of the ImCluster, '-' and a number"),
    validation = Rule::new(RESTORE_CHANGE_RULE).message("spec.restore can be added or changed only with spec.restore.replacesCluster set to status.clusterId: a restore in place deletes all data of that cluster when the restored one serves"),
    validation = Rule::new(ROLE_CHANGE_RULE).message("spec.role cannot be changed while the cluster is being created from spec.restore; wait for status.clusterId, or delete it and create it again"),
    validation = Rule::new(REPLICATION_FACTOR_CHANGE_RULE).message("spec.replicationFactor cannot be changed while the cluster is being created or restored; wait until it is Ready, or delete it and create it again"),
    validation = Rule::new("quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.volumeSize)) >= 0)").message("spec.storage.size must not shrink below status.volumeSize: Kubernetes cannot shrink volumes"),
    validation = Rule::new("has(self.spec.storage.warm) || !has(oldSelf.spec.storage.warm) || !has(oldSelf.status) || !has(oldSelf.status.warmVolumeSize)").message("spec.storage.warm cannot be removed: these volumes have part of the data"),
    validation = Rule::new("!has(self.spec.storage.warm) || !has(oldSelf.spec.storage.warm) || quantity(self.spec.storage.warm.size).compareTo(quantity(oldSelf.spec.storage.warm.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.warmVolumeSize) && quantity(self.spec.storage.warm.size).compareTo(quantity(oldSelf.status.warmVolumeSize)) >= 0)").message("spec.storage.warm.size must not shrink below status.warmVolumeSize: Kubernetes cannot shrink volumes")
)]
#[x_kube(
    validation = Rule::new("self.role != 'Standby' || has(self.restore) || (has(self.backups) && has(self.backups.logArchive))").message("spec.role Standby needs spec.restore for a new standby, or spec.backups.logArchive for a demotion"),
    validation = Rule::new("has(self.push) || !has(self.webhooks) || !('NotificationCreated' in self.webhooks.events)").message("spec.webhooks.events: NotificationCreated needs spec.push, which may be {}"),
    validation = Rule::new("has(self.tenantSeparator) == has(oldSelf.tenantSeparator) && (!has(self.tenantSeparator) || self.tenantSeparator == oldSelf.tenantSeparator)").message("spec.tenantSeparator cannot be added, changed or removed: the stored IDs depend on it; create another ImCluster"),
    validation = Rule::new("self.nodes >= self.replicationFactor").message("spec.nodes must be at least spec.replicationFactor: each replica of a shard needs its own node"),
    validation = Rule::new("!has(self.shards) || !has(self.placement) || !has(self.placement.splitting) || !has(self.placement.splitting.maxShards) || self.shards <= self.placement.splitting.maxShards").message("spec.placement.splitting.maxShards must be at least spec.shards")
)]
#[serde(rename_all = "camelCase")]
pub struct ImClusterSpec {
    /// Release of Carillon, such as 0.4.0. A change starts a rolling upgrade or rollback. If the
    /// cluster does not support the change, nothing restarts, and the condition UpgradeBlocked says
    /// why.
    #[schemars(regex(pattern = r"^[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}(-[0-9A-Za-z.-]{1,32})?$"))]
    pub version: String,
    /// Image with tag or digest. Its own release counts, whatever version says. If unset: the
    /// operator's image repository (option --image-repository) with the version as the tag. A change
    /// restarts the nodes one by one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Desired number of nodes. New nodes join and get their share of the replicas. To remove
    /// nodes, the operator first moves their replicas elsewhere (see scaleIn); until then you can
    /// restore the old number.
    #[serde(default = "nodes_default")]
    #[schemars(range(min = 1, max = NODES_MAX))]
    pub nodes: u32,
    /// Replicas of each shard, an odd number. With 3, the cluster survives the loss of one node,
    /// with 5 of two. 1 is only for tests: a lost volume is lost data. A change restarts no
    /// node: the cluster adds or removes replicas while it serves.
    #[serde(default = "replication_factor_default")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("spec.replicationFactor must be odd: one more replica does not survive more failures"))]
    pub replication_factor: u32,
    /// Number of shards. After a change, the cluster splits or merges shards while it serves. It has
    /// more if shards are too large or too busy (see placement.splitting), or isolated by a rule.
    /// With shardsPerNode, it is only a lower bound. If both are unset, a cluster keeps its number, and
    /// a new one gets twice the replicationFactor, or more on nodes with more than five cores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4095))]
    pub shards: Option<u32>,
    /// Lets the shards grow with the nodes: the cluster splits shards until it has this many for
    /// each node that has joined, up to placement.splitting.maxShards. 2 suits most clusters. Fewer
    /// nodes or a lower value merge no shards; for that, remove this field and set shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = crate::limits::SHARDS_PER_NODE_MAX))]
    pub shards_per_node: Option<u32>,
    /// Keeps the customers of your application apart: the tenant of a user or group is its ID before
    /// this character, which is '.', '_' or '-'. It cannot be added, changed or removed later. With
    /// spec.restore, it must be that of the source. If unset, there are no tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[._-]$"), length(max = 1))]
    pub tenant_separator: Option<String>,
    /// Automatic splitting, leader zones, rebalancing, and rules for single conversations or users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Failure domains, and how the nodes are spread over them.
    #[serde(default)]
    pub topology: Topology,
    /// The volume of each node.
    pub storage: Storage,
    /// CPU and memory of each node's container. Without a request or limit, it requests 100m of CPU
    /// and 256Mi of memory. The node fits its caches to the memory limit. A change restarts the
    /// nodes one by one.
    #[serde(default)]
    pub resources: Resources,
    /// Additional settings of the nodes, by section, as in docs/reference/configuration.md. A change restarts
    /// the nodes one by one. If a node rejects the settings, the rollout stops.
    #[serde(default)]
    pub config: NodeConfig,
    /// Certificates of the nodes.
    #[serde(default)]
    pub tls: Tls,
    /// Authentication of clients. If unset, no client can authenticate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// Browser access. If unset, browsers cannot connect, and applications need gRPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web: Option<Web>,
    /// The web console; {} turns it on. If unset, the nodes serve none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<Console>,
    /// Full-text search in messages.
    #[serde(default)]
    pub search: Search,
    /// Webhook events for your backend. If unset, the nodes send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhooks: Option<Webhooks>,
    /// Push notifications. If unset, the nodes send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub push: Option<Push>,
    /// Object store for uploaded files. If unset, clients cannot upload files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media: Option<Media>,
    /// Cold tier: an object store for old messages. If unset, they stay on the nodes' volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<ColdTier>,
    /// Access to the object stores of backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// Backup from which the cluster starts. If unset, it starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Primary: the cluster accepts writes. A standby first waits until its source is demoted, and
    /// loses nothing. PrimaryByFailover: the same, but a standby does not wait, and LOSES what it
    /// cannot get from the log archive. Standby: a new cluster replicates the source in spec.restore,
    /// and a primary is demoted. You can set the role back until a standby has taken over, but
    /// cannot cancel a failover. A change restarts no node.
    #[serde(default)]
    pub role: Role,
    /// How changes reach the nodes.
    #[serde(default)]
    pub update_strategy: UpdateStrategy,
    /// Which nodes to remove when spec.nodes is lowered, and when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scale_in: Option<ScaleIn>,
    /// When the operator marks an unreachable node as lost and replaces it.
    #[serde(default)]
    pub failure_replacement: FailureReplacement,
    /// The Service for clients.
    #[serde(default)]
    pub service: ClientService,
    /// Prometheus monitoring.
    #[serde(default)]
    pub monitoring: Monitoring,
    /// Network access to the nodes.
    #[serde(default)]
    pub network_policy: NetworkPolicySettings,
    /// Additional fields of the nodes' Pods. A change restarts the nodes one by one.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// What happens to the volumes when the ImCluster is deleted. Volumes of removed or
    /// replaced nodes are always deleted, once the cluster has their data elsewhere.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Pauses the operator for this cluster. The cluster continues to serve and to repair its
    /// shards, but lost Pods are not recreated. A rollback still cancels the finalization of an
    /// upgrade.
    #[serde(default)]
    pub paused: bool,
    /// Stops all Pods, and keeps the volumes, Secrets and Services. Set it back to false to start
    /// the same cluster again. Other changes of the spec wait until then.
    #[serde(default)]
    pub hibernated: bool,
}

impl ImCluster {
    /// Returns a condition if it is true for the current spec.
    pub fn true_condition(&self, kind: &str) -> Option<&Condition> {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        conditions.find(|condition| {
            condition.type_ == kind
                && condition.status == "True"
                && condition.observed_generation == self.metadata.generation
        })
    }

    /// Whether the nodes are stopping or stopped because of `spec.hibernated`, or do not serve
    /// again yet.
    pub fn is_hibernating(&self) -> bool {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        let reported = conditions.find(|condition| condition.type_ == HIBERNATED);
        // The condition is true only while no Pod runs. Its reason also covers stopping and waking.
        self.spec.hibernated || reported.is_some_and(|condition| condition.reason != AWAKE)
    }
}

fn nodes_default() -> u32 {
    3
}

fn replication_factor_default() -> u32 {
    3
}

/// Failure domains, and how the nodes are spread over them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Topology {
    /// Label of the Kubernetes nodes that names their zone. The cluster spreads the replicas of a
    /// shard over as many zones as possible.
    #[serde(default = "zone_key_default")]
    #[schemars(length(min = 1, max = 316))]
    pub zone_key: String,
    /// Preferred: spread the nodes over zones, but start a node in any zone rather than not at all.
    /// Required: leave a new node unscheduled if it would make the zones uneven. A node that has
    /// data starts wherever it can; the condition Spread reports the result.
    #[serde(default)]
    pub spread: Spread,
    /// Replaces a member that shares its zone or its Kubernetes node, if another one is free and a
    /// shard would survive more failures with it.
    #[serde(default = "yes")]
    pub repair: bool,
    /// Any name for the machines and volumes of the members. After a change, new members replace
    /// the old ones one by one, instead of a restart. Change it together with
    /// podTemplate.nodeSelector if the volumes cannot follow their Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub node_pool: Option<String>,
}

fn zone_key_default() -> String {
    "topology.kubernetes.io/zone".to_owned()
}

impl Default for Topology {
    fn default() -> Topology {
        Topology {
            zone_key: zone_key_default(),
            spread: Spread::default(),
            repair: true,
            node_pool: None,
        }
    }
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    #[default]
    Preferred,
    Required,
}

/// CPU and memory of each node's container.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Reserved amounts by resource, such as cpu and memory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "quantities")]
    pub requests: BTreeMap<String, Quantity>,
    /// Maximum amounts by resource.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "quantities")]
    pub limits: BTreeMap<String, Quantity>,
}

fn quantities(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "additionalProperties": {"x-kubernetes-int-or-string": true},
        "maxProperties": 16
    })
}

/// Additional settings of the nodes. Settings that the operator controls, such as addresses,
/// certificates and the number of shards, are not available here.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct NodeConfig {
    /// Threads that run a node's tasks; 0 is one for each core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1024))]
    pub worker_threads: Option<u32>,
    /// Former stores of spec.cold or spec.media whose files are LOST or no longer wanted, exactly as
    /// the condition Stalled names them. The cluster then accepts another store without these files,
    /// or none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), inner(length(min = 1, max = 4096)))]
    pub abandoned_stores: Vec<String>,
    /// Section [raft]: replication.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub raft: Section,
    /// Section [clock]: bounds for the wall clock.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub clock: Section,
    /// Section [log]: the Raft log.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub log: Section,
    /// Section [store]: the state store.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub store: Section,
    /// Section [clients]: client connections and limits.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub clients: Section,
    /// Section [disk]: the disk reserve.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub disk: Section,
    /// Section [search]: tuning of the index. It applies while spec.search is enabled.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub search: Section,
    /// Section [cold]: tuning of the cold tier. It applies if spec.cold is set, which overrides it.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub cold: Section,
    /// Section [audit]: the audit log, for example retention: 90d.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub audit: Section,
    /// Section [logging]: log output.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub logging: Section,
    /// Section [tracing]: traces of messages for an OpenTelemetry collector.
    #[serde(default, skip_serializing_if = "Section::is_empty")]
    #[schemars(schema_with = "section")]
    pub tracing: Section,
}

/// Settings by name. The node validates them, not the API server.
pub type Section = BTreeMap<String, serde_json::Value>;

fn section(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Full-text search in messages.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Search {
    /// Each node indexes the messages of its replicas, old ones included, on its volume. A change
    /// restarts the nodes one by one.
    #[serde(default)]
    pub enabled: bool,
    /// Attributes of messages by which searches filter and sort. A change restarts the nodes one by
    /// one. They then index old messages in the background, and status.problems shows the progress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub attributes: Vec<SearchAttribute>,
    /// Languages in which a word also finds its other forms. Default: English. With an empty list,
    /// words match only as they are written. A change has the same effect as one of attributes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub languages: Option<Vec<SearchLanguage>>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchLanguage {
    Arabic,
    Armenian,
    Azerbaijani,
    Basque,
    Catalan,
    Czech,
    Danish,
    Dutch,
    English,
    Esperanto,
    Estonian,
    Finnish,
    French,
    German,
    Greek,
    Hindi,
    Hungarian,
    Indonesian,
    Irish,
    Italian,
    Lithuanian,
    Nepali,
    Norwegian,
    Persian,
    Polish,
    Portuguese,
    Romanian,
    Russian,
    Serbian,
    Sesotho,
    Spanish,
    Swedish,
    Tamil,
    Turkish,
    Ukrainian,
    Yiddish,
}

/// A declared attribute of messages.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SearchAttribute {
    /// Its name in the content of a message.
    #[schemars(regex(pattern = r"^[A-Za-z0-9_.-]+$"), length(max = 64))]
    pub name: String,
    /// The nodes reject new values of another type. Keyword: a short text that is compared exactly.
    /// Text: searched by its words. Number: a decimal. Time: RFC 3339, or milliseconds since 1970.
    pub r#type: AttributeType,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeType {
    Keyword,
    Text,
    Number,
    Time,
}

/// The Service for clients.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))").message("spec.service.type must be LoadBalancer for loadBalancerClass and loadBalancerSourceRanges"),
    validation = Rule::new("self.type != 'NodePort' || !has(self.perMember)").message("spec.service.perMember needs the type ClusterIP or LoadBalancer: clients use the usual ports"),
    validation = Rule::new("self.type != 'ClusterIP' || !has(self.externalTrafficPolicy)").message("spec.service.externalTrafficPolicy needs the type NodePort or LoadBalancer")
)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// ClusterIP: reachable only from inside the Kubernetes cluster. NodePort and LoadBalancer:
    /// also from outside.
    #[serde(default)]
    pub r#type: ServiceType,
    /// Annotations of the Service. Many load balancers are configured with them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
    /// Implementation of the load balancer. Kubernetes allows no change while the type is
    /// LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub load_balancer_class: Option<String>,
    /// Networks that may connect through the load balancer, such as 192.0.2.0/24. If unset: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    // 43 characters hold a full IPv6 address with "/128".
    #[schemars(length(max = 128), inner(length(max = 43)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Local: the nodes see the addresses of clients, and so can tell a flood from other clients. If
    /// unset: Cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Whether the Service has addresses of IPv4 and of IPv6. If unset: SingleStack, with the first
    /// family of the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// Gives each member a public name. Clients learn the names, and connect to the node that the
    /// cluster chooses for them. A change of the domain restarts the nodes one by one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_member: Option<PerMember>,
    /// Creates a GRPCRoute and a BackendTLSPolicy for gRPC clients. It needs the Gateway API 1.4 or
    /// later. Give it another hostname than spec.web.route: a listener may reject one of the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
}

/// Public names of the members. With the type LoadBalancer, each member also gets a Service
/// MEMBER-public with the settings of the Service for clients, except for its annotations.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PerMember {
    /// All clients must reach each member at MEMBER.DOMAIN. For clients inside of Kubernetes only,
    /// use NAMESPACE.svc.
    #[schemars(regex(pattern = HOSTNAME_PATTERN), length(max = 200))]
    pub domain: String,
    /// Annotations of the members' Services. The operator adds the hostname for ExternalDNS.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpFamilyPolicy {
    SingleStack,
    PreferDualStack,
    RequireDualStack,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficPolicy {
    Cluster,
    Local,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceType {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

/// Prometheus monitoring.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Creates a PodMonitor if its API exists, which means that the Prometheus operator is
    /// installed.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Labels of the PodMonitor, for the selector of your Prometheus.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
}

impl Default for Monitoring {
    fn default() -> Monitoring {
        Monitoring {
            enabled: true,
            labels: BTreeMap::new(),
        }
    }
}
