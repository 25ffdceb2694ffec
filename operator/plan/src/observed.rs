//! The observed state of Kubernetes and of the cluster.
//!
//! This is the planner's whole view of the world, as plain data. The operator fills it from Pods,
//! claims and the admin API for each plan. Any part may be stale.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *claim* is a PersistentVolumeClaim. The *meta group* is the Raft group with the node registry
//! and the settings. A *bootstrap* member is one of those that create the cluster.
//!
//! A *canary* is the first node with a change; only chosen clients connect to it. In *hibernation*,
//! the members have volumes and no Pods. A *standby* is a read-only cluster that replays the log
//! archive of its *source*, and can take over.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Name of a member. Its Pod and its Service have the same name, and its volume claims have the
/// prefix `data-` or `warm-`, and the suffix of their set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberName(String);

impl MemberName {
    /// Returns the name of the member with this number.
    pub fn new(cluster: &str, index: u32) -> MemberName {
        MemberName(format!("{cluster}-{index}"))
    }

    /// Parses a name from the spec. Returns `None` if it cannot be a member of this cluster.
    pub fn parse(cluster: &str, name: &str) -> Option<MemberName> {
        let digits = name.strip_prefix(cluster)?.strip_prefix('-')?;
        let index: u32 = digits.parse().ok()?;
        // Rejects `chat-01` and `chat-+1`, so that each number has only one name.
        (index.to_string() == digits).then(|| MemberName(name.to_owned()))
    }

    /// The number at the end of the name.
    pub fn index(&self) -> u32 {
        let digits = self.0.rsplit('-').next().unwrap_or_default();
        digits.parse().unwrap_or_default()
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// ID of a node in the cluster. IDs are never reused, and they increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(pub u64);

/// UID of a Kubernetes object. A new object of the same name has another one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uid(pub String);

/// Name of a Kubernetes node. "Node" alone always means a node of the Carillon cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostName(pub String);

/// Hash of the settings of a Pod whose change needs a restart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision(pub String);

/// The observed state of Kubernetes and of one Carillon cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedState {
    /// Current time in seconds since 1970.
    pub now_s: u64,
    /// ID of the cluster once it exists: from the status, a volume, or the cluster itself.
    pub existing_cluster_id: Option<String>,
    /// The spec confirms that a restore replaces these members and their data. It has not begun.
    pub awaits_restore: bool,
    /// The cluster that these members replace by a restore, until they serve.
    pub replacing: Option<String>,
    /// The ID that the members report, if it is a wrong one. `cluster` is an error then.
    pub other_cluster: Option<String>,
    /// What a restore in place has left over, or is about to replace.
    pub inactive: Inactive,
    /// Claims of data volumes.
    pub claims: BTreeMap<MemberName, Claim>,
    /// Claims of second volumes.
    pub warm: BTreeMap<MemberName, WarmClaim>,
    pub pods: BTreeMap<MemberName, Pod>,
    /// All Kubernetes nodes.
    pub hosts: BTreeMap<HostName, Host>,
    /// The state of the cluster, or why it is unreachable.
    pub cluster: Result<ClusterObservation, String>,
}

impl ObservedState {
    /// Whether the cluster answers, and all its shards have a leader.
    pub(crate) fn has_quorum(&self) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_ok_and(|cluster| cluster.leaderless == 0)
    }
}

/// The objects of other [sets of volumes](crate::volume_sets) than that of the members.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Inactive {
    pub pods: BTreeMap<MemberName, Pod>,
    /// Without those that are being deleted.
    pub claims: Vec<InactiveClaim>,
}

/// A claim that no member uses, such as one of the cluster that a restore replaces.
#[derive(Debug, Clone, PartialEq)]
pub struct InactiveClaim {
    pub name: String,
    pub uid: Uid,
    /// Its set is of a restore that has never served, so it has no data of its own.
    pub is_abandoned: bool,
}

/// One of a member's volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volume {
    /// The data volume: the node's identity, its log, and frequently read data. It defines the
    /// member.
    Data,
    /// The optional second volume, larger and cheaper, for rarely read data.
    Warm,
}

/// The claim of a data volume.
#[derive(Debug, Clone, PartialEq)]
pub struct Claim {
    pub uid: Uid,
    pub requested_bytes: u64,
    /// Size of the volume; `None` until it is bound.
    pub capacity_bytes: Option<u64>,
    /// The claim is being deleted. Kubernetes keeps it until its Pod is deleted.
    pub terminating: bool,
    /// The operator has released the claim, so its member cannot stay.
    pub released: bool,
    /// The node whose data the volume has. A reattached volume has the ID 0 until its node is up.
    pub node: Option<NodeId>,
    /// Part of the member's data is on a second volume.
    pub warm: bool,
    /// The revision of the member, and so of its next Pod; `None` until the operator has marked it.
    pub revision: Option<Revision>,
    /// A Pod of the member has been ready since it got that revision.
    pub has_been_ready: bool,
    /// One of the member's volumes is of another storage class or node pool than the spec's.
    pub is_superseded: bool,
    /// The Kubernetes node that the volume was created for, if any.
    pub host: Option<HostName>,
}

/// The claim of a second volume.
#[derive(Debug, Clone, PartialEq)]
pub struct WarmClaim {
    pub uid: Uid,
    pub requested_bytes: u64,
    /// Size of the volume; `None` until it is bound.
    pub capacity_bytes: Option<u64>,
    /// The claim is being deleted. Kubernetes keeps it until its Pod is deleted.
    pub terminating: bool,
    /// It has no volume yet, and is of another storage class than the spec's. With a volume,
    /// [`Claim::is_superseded`] says that.
    pub is_superseded: bool,
}

/// The Pod of a member.
#[derive(Debug, Clone, PartialEq)]
pub struct Pod {
    pub uid: Uid,
    pub revision: Revision,
    /// Time of its creation, in seconds since 1970.
    pub created_s: u64,
    /// The Kubernetes node of the Pod.
    pub host: Option<HostName>,
    /// The Pod is being deleted.
    pub terminating: bool,
    /// The Pod was created to bootstrap the cluster. Its node can reach only the other bootstrap
    /// members while its volume is empty.
    pub bootstraps: bool,
    /// The Pod has the cluster's ID, so its node creates no other cluster.
    pub is_sealed: bool,
    /// The Pod is not ready, and its node has exited because its volume is empty.
    pub lacks_data: bool,
    /// The scheduler finds no place for the Pod, and its volume is tied to other Kubernetes nodes than
    /// some that would fit.
    pub is_barred_by_volume: bool,
    /// The Pod was created to spread the members better. It may not share a Kubernetes node or a
    /// zone with them, whichever was the reason for its move.
    pub needs_new_place: bool,
    /// The Pod has ended permanently, for example by an eviction, and will not run again.
    pub ended: bool,
    /// The container runs.
    pub started: bool,
    /// Time since which the Pod is ready, in seconds since 1970; `None` if it is not.
    pub ready_since_s: Option<u64>,
    /// Number of restarts of the node's container.
    pub restarts: u32,
    /// The same for all sidecars, and for an init container until it has succeeded.
    pub other_restarts: u32,
    /// Why the Pod cannot start, human-readable.
    pub trouble: Option<String>,
    /// The data disk as the node reported it when it exited with an error; `None` while it runs.
    pub disk_at_exit: Option<Disk>,
    /// The same for the warm disk.
    pub warm_disk_at_exit: Option<Disk>,
}

impl Pod {
    /// The restarts of all containers. The Pod serves no client while any of them is down.
    pub(crate) fn all_restarts(&self) -> u32 {
        self.restarts.saturating_add(self.other_restarts)
    }

    /// Whether a container waits to start again after several crashes.
    pub(crate) fn keeps_crashing(&self) -> bool {
        const CRASHES_MIN: u32 = 3;
        self.trouble.is_some() && self.all_restarts() >= CRASHES_MIN
    }
}

/// A Kubernetes node.
#[derive(Debug, Clone, PartialEq)]
pub struct Host {
    /// Empty if it has none.
    pub zone: String,
    pub ready: bool,
    /// It takes no new Pods, such as during its drain.
    pub cordoned: bool,
    /// Tainted as out of service: an administrator confirms that nothing runs on it.
    pub out_of_service: bool,
}

/// The state of the Carillon cluster, as its members report it.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterObservation {
    pub id: String,
    pub nodes: Vec<NodeObservation>,
    pub settings: ClusterSettings,
    /// The canary, unless there is none or it has expired.
    pub canary: Option<Canary>,
    pub placement: PlacementState,
    /// Number of shards without a leader, including the meta group.
    pub leaderless: u32,
    /// The node that leads the meta group.
    pub meta_leader: Option<NodeId>,
    pub role: ClusterRole,
    /// The most important mismatch of each node that reports one.
    pub mismatches: BTreeMap<NodeId, Mismatch>,
}

/// How the configuration of a node differs from what the cluster knows about its data, in the node's
/// words. A later variant is more important.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    /// The node has another store, and does not write to it yet.
    Pending(String),
    /// The node lacks a store, or its store lacks data.
    Store(String),
    /// The node should restore or replicate something, and the cluster began in another way.
    Origin(String),
}

/// Whether a cluster accepts writes, or replicates another one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ClusterRole {
    #[default]
    Primary,
    Standby {
        /// The requested promotion.
        promotion: Option<Promotion>,
        /// The progress, while the standby loads a base backup.
        loaded_percent: Option<u32>,
    },
    /// The promotion can no longer be cancelled.
    Promoting,
    Demoting,
    /// The log archive has the final checkpoint.
    Demoted,
    /// A standby has taken over.
    Replaced {
        /// The ID of that cluster.
        by: String,
    },
    /// The demotion is being cancelled.
    Resuming,
}

/// How a standby is promoted. The greater one overrides the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promotion {
    /// At the final checkpoint of the demoted source.
    Switchover,
    /// At once, with a loss of data.
    Failover,
}

/// The cluster settings that the operator controls.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterSettings {
    /// Seconds until an unreachable node is marked as lost.
    pub lost_after_s: u32,
    /// Maximum number of lost nodes that are not replaced yet.
    pub lost_nodes_max: u32,
    /// Seconds until an upgrade is finalized; 0: never.
    pub finalize_upgrade_after_s: u32,
    pub replication_factor: u32,
    pub shards: ShardSettings,
    /// The operator's rules by name. Administrators may have added others.
    pub rules: BTreeMap<String, Rule<NodeId>>,
}

/// The cluster settings that the operator controls only if the spec has them. The fields are those
/// of the admin API.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShardSettings {
    pub shards_min: Option<u32>,
    pub shards_max: Option<u32>,
    pub split_size_gib: Option<u32>,
    pub split_load_commands_per_s: Option<u32>,
    /// Empty if the operator does not control them.
    pub preferred_leader_zones: Vec<String>,
    pub rebalance: Option<bool>,
    pub snapshot_kib_per_s_max: Option<u32>,
    pub concurrent_moves_max: Option<u32>,
    pub concurrent_moves_per_node_max: Option<u32>,
}

/// A placement rule. Its places are names of members in the spec, and nodes in the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule<Place> {
    pub subject: Subject,
    pub places: BTreeSet<Place>,
    /// The subject's slot gets a shard of its own.
    pub isolate: bool,
    /// The places get no other shards.
    pub exclusive: bool,
}

/// The ID of the conversation or user whose shard a rule places.
#[derive(Debug, Clone, PartialEq)]
pub enum Subject {
    Conversation(String),
    User(String),
}

/// How far the shards are from the cluster's settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PlacementState {
    /// The ImCluster is the manager of the settings.
    pub is_managed: bool,
    /// The number of replicas of the shard that has the fewest.
    pub replicas_min: u32,
    /// The cluster's minimum number of shards, also if the operator does not control it.
    pub shards_min: u32,
    /// The cluster's maximum number of shards, likewise.
    pub shards_max: u32,
    /// The highest minimum for which the remaining shard IDs suffice.
    pub shards_possible: u32,
    /// The work that the settings and the rules require, human-readable. Rebalancing is none.
    pub required_work: Option<String>,
    /// Why the cluster cannot meet a setting or a rule, human-readable.
    pub unmet: Option<String>,
}

/// A node of the Carillon cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeObservation {
    pub id: NodeId,
    /// The member at the node's address; `None` if the node does not belong to this
    /// ImCluster.
    pub member: Option<MemberName>,
    /// The node is reachable.
    pub up: bool,
    pub state: NodeState,
    /// A recovery has left the node out, so its volume may have the only copy of acknowledged data.
    pub is_left_out: bool,
    /// One of its replicas has stopped at a log entry. Another release may apply it.
    pub has_failed_entry: bool,
    /// Number of replicas that the cluster map assigns to the node.
    pub replicas: u32,
    /// The shards that have a replica on it, or are getting one. The meta group, 0, counts only for its voters.
    pub shards: BTreeSet<u32>,
    /// All replicas have caught up with their leaders, except for entries in flight.
    pub caught_up: bool,
    /// It lags only with replicas that are being copied to it. No quorum needs these yet.
    pub is_receiving: bool,
    pub disk: Disk,
    /// The second disk, if there is one.
    pub warm_disk: Disk,
    /// Memory of the process that the kernel cannot reclaim.
    pub memory_bytes: u64,
    /// The memory limit of its container.
    pub memory_limit_bytes: Option<u64>,
    /// Number of client streams.
    pub sessions: u32,
    /// Maximum number of client streams; 0 if the node does not tell.
    pub sessions_max: u32,
    /// Client requests since the process started.
    pub requests: u64,
    /// Client requests that failed because of the server.
    pub requests_failed: u64,
    /// Progress of the drain, if the node is being drained.
    pub drain: Option<Drain>,
}

/// A disk as its node reports it; zero while the node is down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Disk {
    pub bytes: u64,
    pub free_bytes: u64,
}

/// State of a node in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    Active,
    /// The node gets no new replicas.
    Cordoned,
    /// The node transfers its leaderships and clients before a restart.
    Draining,
    /// The node's replicas move to other nodes before it is removed.
    Decommissioning,
    /// The cluster rebuilds the node's replicas on other nodes.
    Lost,
}

/// Progress of a drain, before a restart or a removal.
#[derive(Debug, Clone, PartialEq)]
pub struct Drain {
    pub done: bool,
    pub percent: u32,
    /// Current phase, human-readable.
    pub phase: String,
    /// Why the drain waits, human-readable.
    pub blockers: Vec<String>,
    /// Number of clients that are still connected.
    pub sessions_remaining: u32,
    /// Start of the drain, in seconds since 1970.
    pub since_s: u64,
}

/// The clients of a canary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CanaryClients {
    pub users: Vec<String>,
    pub app_versions: Vec<String>,
    /// The share of all users.
    pub percent: u32,
}

impl CanaryClients {
    /// Whether they include no client.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A node that chosen clients connect to, as the cluster reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    pub node: NodeId,
    pub clients: CanaryClients,
    /// The operator has set it.
    pub is_managed: bool,
}

/// Returns a member whose claim is being deleted, and only its Pod keeps the volume.
/// Stopping that Pod would destroy the data, so a hibernation waits. A released claim does not
/// count, because the cluster no longer needs its data.
pub fn endangered(observed: &ObservedState) -> Option<&MemberName> {
    let found = observed.claims.iter().find(|(name, claim)| {
        let warm = observed.warm.get(*name);
        let is_deleted = claim.terminating || warm.is_some_and(|warm| warm.terminating);
        let pod = observed.pods.get(*name);
        let is_used = pod.is_some_and(|pod| pod.host.is_some() && !pod.terminating && !pod.ended);
        is_deleted && is_used && !claim.released
    });
    found.map(|(name, _)| name)
}
