//! The operator's client for the admin API of a Carillon cluster.
//!
//! The reconciler uses only the traits [`Connect`] and [`Admin`], so tests can replace the cluster.
//! [`grpc`] implements them. A *member* is a Pod with its volumes, and its *node* is the Carillon
//! process in that Pod. Each member has its own view of the cluster, and [`Connect::connect`]
//! chooses one. The *meta group* is shard 0, with the node registry and the settings.

pub mod grpc;
pub mod report;
pub mod settings;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;

use carillon_crds::cluster::{RemainingWork, ShardsStatus};
use carillon_crds::shard::ImShardStatus;
use carillon_operator_plan::{
    CanaryClients, ClusterObservation, ClusterSettings, NodeId, NodeState, RoleChange,
};
use k8s_openapi::jiff::Timestamp;

use crate::problems::Diagnosis;

/// Address of a member's admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub address: IpAddr,
    /// The name that the member's certificate must have.
    pub host: String,
}

/// The members among which the operator chooses one to believe.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    pub endpoints: Vec<Endpoint>,
    /// The ID of their cluster, if it is known.
    pub cluster_id: Option<String>,
    /// The host of the member to ask first.
    pub first: Option<String>,
}

/// The operator's client certificate and trusted CAs, in PEM.
#[derive(Clone)]
pub struct Credentials {
    pub ca: String,
    pub certificate: String,
    pub key: String,
}

/// The data that maps the address of a node to its member.
#[derive(Debug, Clone)]
pub struct MemberAddresses<'a> {
    pub cluster: &'a str,
    pub namespace: &'a str,
}

/// The state of the cluster: input for the plan, and data for the status only.
#[derive(Debug, Clone)]
pub struct ClusterReport {
    pub cluster: ClusterObservation,
    pub cluster_version: u32,
    /// Whether a node supports a newer cluster version; `None` if only an unreachable one may.
    pub has_newer_node: Option<bool>,
    /// When the cluster finalizes the upgrade, if that is scheduled.
    pub finalize_time: Option<Timestamp>,
    pub shards: ShardsStatus,
    /// For a standby: the ID of its source, and the time through which it has replicated.
    pub source: Option<(String, Option<Timestamp>)>,
    /// The shards without the meta group.
    pub shard_list: Vec<ShardReport>,
    pub remaining_work: Option<RemainingWork>,
    /// Where the placement differs from the settings for a good reason, human-readable.
    pub placement_notes: Vec<String>,
    /// Release and zone of each node.
    pub nodes: BTreeMap<NodeId, (String, String)>,
    /// The oldest and the newest cluster version of each node that has reported them.
    pub cluster_versions: BTreeMap<NodeId, (u32, u32)>,
}

/// The state of one shard.
#[derive(Debug, Clone)]
pub struct ShardReport {
    pub shard_id: u32,
    /// The size of `status` before its rounding.
    pub size_bytes: u64,
    pub status: ImShardStatus,
}

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("cannot reach the admin API of any member: {0}")]
    Unreachable(String),
    #[error("no member that answers shows a quorum of the meta group; see status.problems")]
    NoQuorum,
    /// The cluster rejected the request, with its reason.
    #[error("the cluster rejected the request: {0}")]
    Rejected(String),
    /// Another attempt continues with the files that exist.
    #[error(
        "a node or the store has failed; if this repeats, check the bucket, and the credentials in \
         spec.backups of the ImCluster: {0}"
    )]
    BackupInterrupted(String),
    #[error("its files stay while another backup of the cluster runs in this store")]
    CleanupDeferred,
}

/// A connection to one member. No call retries: the next reconciliation does.
pub trait Admin: Send + Sync {
    /// The host of the member.
    fn host(&self) -> &str;

    /// Whether the member showed a quorum when it was chosen.
    fn showed_quorum(&self) -> bool;

    /// Returns the state of the cluster, with a fixed number of calls. Fails without a quorum of
    /// the meta group, because the member's copy of that group's state may be of any age.
    fn observe(
        &self,
        addresses: &MemberAddresses<'_>,
    ) -> impl Future<Output = Result<ClusterReport, AdminError>> + Send;

    /// Returns the problems of the cluster.
    fn diagnose(&self) -> impl Future<Output = Result<Diagnosis, AdminError>> + Send;

    /// Drains, decommissions or otherwise changes a node. With `force`, the cluster accepts that
    /// shards become unavailable.
    fn set_node_state(
        &self,
        node: NodeId,
        state: NodeState,
        force: bool,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Makes a node the canary of these clients, for this time.
    /// A canary is the first node of a rollout. Only the chosen clients connect to it.
    fn set_canary(
        &self,
        node: NodeId,
        clients: &CanaryClients,
        duration_s: u32,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    fn clear_canary(&self) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Removes a node permanently. The cluster rejects that unless the node is decommissioned or
    /// lost, and has no replicas.
    fn remove_node(&self, node: NodeId) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Promotes a standby, demotes a primary, or cancels either.
    fn change_role(
        &self,
        change: RoleChange,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    fn update_cluster_settings(
        &self,
        addresses: &MemberAddresses<'_>,
        next: &ClusterSettings,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Returns the secret with which a new node joins the cluster.
    fn join_token(&self) -> impl Future<Output = Result<String, AdminError>> + Send;

    /// Returns the earliest point in time of a cluster's log archive, if it has one.
    fn archived_since(
        &self,
        store: &str,
        cluster_id: &str,
    ) -> impl Future<Output = Result<Option<Timestamp>, AdminError>> + Send;
}

/// Connects to the admin API of a member.
pub trait Connect: Send + Sync + 'static {
    type Admin: Admin;

    /// Connects to the member with the most credible view: one that shows a quorum, if any does.
    /// Fails if the state of the cluster is unknown. See [`carillon_operator_plan::views`].
    fn connect(
        &self,
        candidates: &Candidates,
        credentials: &Credentials,
    ) -> impl Future<Output = Result<Self::Admin, AdminError>> + Send;

    /// Checks that the member accepts the certificate of these credentials, and presents one of
    /// their CA. Otherwise returns the reason.
    /// A CA rotation uses this to learn what each member trusts.
    fn prove(
        &self,
        endpoint: &Endpoint,
        credentials: &Credentials,
    ) -> impl Future<Output = Result<(), String>> + Send;
}
