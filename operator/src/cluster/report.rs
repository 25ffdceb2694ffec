//! Converts the answers of the admin API into the input of a plan. Pure.
//!
//! The operator's client calls [`parse`] once for each observation. The main judgement here is
//! whether a node has *caught up*, because the planner stops a node only while all others have. In
//! doubt, such as without a leader, it has not.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. The
//! *meta group* is shard 0, with the node registry and the settings. In the API, an ID, a time or a
//! limit of 0 means none.

use std::collections::{BTreeMap, BTreeSet};

use carillon_crds::cluster::ShardsStatus;
use carillon_crds::quantity;
use carillon_crds::shard::{ImShardStatus, ShardReplica, ShardState};
use carillon_operator_plan::{
    Canary, CanaryClients, ClusterObservation, Disk, Drain, MemberName, NodeId, NodeObservation,
    NodeState,
};
use carillon_operator_plan::{ClusterRole, Promotion};
use carillon_proto::{admin as proto, twin};
use k8s_openapi::jiff::Timestamp;
use proto::replica_status::Role;

use super::{ClusterReport, MemberAddresses, ShardReport, settings};
use crate::build::names;

/// Maximum lag of a replica that counts as caught up, in log entries. Under load, this many are
/// always in flight.
const BEHIND_ENTRIES_MAX: u64 = 256;

/// The responses of the admin API that make up one observation.
pub struct Answers {
    pub cluster: proto::GetClusterResponse,
    pub nodes: Vec<proto::NodeStatus>,
    pub shards: Vec<proto::ShardStatus>,
    pub settings: proto::ClusterSettings,
    pub moves: usize,
    /// By node ID: the progress of its drain, if it has one.
    pub drains: BTreeMap<u64, proto::DrainProgress>,
}

/// Returns the member of a node, by the address that other nodes use for it.
pub fn member(addresses: &MemberAddresses<'_>, node: &proto::NodeStatus) -> Option<MemberName> {
    let (host, _) = node.peer_address.rsplit_once(':')?;
    let (service, _) = host.split_once('.')?;
    let name = MemberName::parse(addresses.cluster, service)?;
    (host == names::host(service, addresses.namespace)).then_some(name)
}

/// The health of all shards.
struct ShardHealth {
    /// The counts for the status, without the meta group.
    shards: ShardsStatus,
    /// Number of shards without a leader, including the meta group.
    leaderless: u32,
    /// The nodes with a replica that is unreachable or lags, and whether all these are only being added.
    behind: BTreeMap<u64, bool>,
}

fn shard_health(answers: &Answers) -> ShardHealth {
    let mut leaderless = 0;
    let mut shards = ShardsStatus {
        moving: answers.moves as u32,
        ..ShardsStatus::default()
    };
    let mut behind = BTreeMap::new();

    for shard in &answers.shards {
        let lacking = lacking(shard);
        // Under-replicated: a replica is unreachable or lags, or the shard has too few.
        let short = !lacking.is_empty()
            || shard.replicas.len() < answers.cluster.replication_factor as usize;
        for node in lacking {
            let is_placed = shard
                .placed_replicas
                .iter()
                .any(|replica| replica.node_id == node);
            *behind.entry(node).or_insert(true) &= shard.shard_id != 0 && !is_placed;
        }
        // A leader counts only if a majority has recently answered it, and it commits its entries.
        let led = shard.available;
        leaderless += u32::from(!led);
        // The status does not count the meta group, which has the ID 0.
        if shard.shard_id != 0 {
            shards.total += 1;
            shards.leaderless += u32::from(!led);
            shards.under_replicated += u32::from(short);
            shards.healthy += u32::from(led && !short);
        }
    }

    shards.summary = format!("{}/{}", shards.total - shards.leaderless, shards.total);
    ShardHealth {
        shards,
        leaderless,
        behind,
    }
}

pub fn parse(addresses: &MemberAddresses<'_>, answers: &Answers) -> ClusterReport {
    let ShardHealth {
        shards,
        leaderless,
        behind,
    } = shard_health(answers);

    let names = answers.nodes.iter();
    let names = names.filter_map(|node| Some((node.node_id, member(addresses, node)?)));
    let names: BTreeMap<u64, MemberName> = names.collect();
    let listed = answers.shards.iter().filter(|shard| shard.shard_id != 0);
    let work = answers.cluster.placement.as_ref();
    let nodes = answers.nodes.iter();
    let mut by_node = shards_by_node(&answers.shards);

    ClusterReport {
        cluster: ClusterObservation {
            id: answers.cluster.cluster_id.clone(),
            nodes: nodes
                .map(|node| {
                    let drain = answers.drains.get(&node.node_id);
                    let shards = by_node.remove(&node.node_id).unwrap_or_default();
                    observe_node(
                        addresses,
                        node,
                        (shards, behind.get(&node.node_id).copied()),
                        drain,
                    )
                })
                .collect(),
            settings: settings::parse(addresses, &answers.settings),
            placement: settings::placement(
                addresses,
                &answers.settings,
                &answers.cluster,
                &answers.shards,
            ),
            canary: answers.cluster.canary.clone().map(observe_canary),
            leaderless,
            meta_leader: match answers.cluster.meta_leader_node_id {
                0 => None,
                some => Some(NodeId(some)),
            },
            role: cluster_role(&answers.cluster),
            // They come from another call, `ListProblems`. The reconciler fills them in.
            mismatches: BTreeMap::new(),
        },
        source: answers.cluster.standby.as_ref().map(|standby| {
            // The status has whole seconds.
            let through_s = Some(standby.replicated_through_ms / 1000).filter(|at| *at > 0);
            let through = through_s.and_then(|at| Timestamp::from_second(at).ok());
            (standby.source_cluster_id.clone(), through)
        }),
        cluster_version: answers.cluster.cluster_version,
        cluster_versions: answers.nodes.iter().filter_map(cluster_versions).collect(),
        has_newer_node: has_newer_node(answers),
        finalize_time: Some(answers.cluster.finalize_upgrade_at_ms / 1000)
            .filter(|at_s| *at_s > 0)
            .and_then(|at_s| Timestamp::from_second(at_s).ok()),
        shards,
        shard_list: listed.map(|shard| shard_report(shard, &names)).collect(),
        remaining_work: work.and_then(settings::remaining_work),
        placement_notes: work.map(|work| work.notes.clone()).unwrap_or_default(),
        nodes: answers
            .nodes
            .iter()
            .map(|node| {
                (
                    NodeId(node.node_id),
                    (node.version.clone(), node.zone.clone()),
                )
            })
            .collect(),
    }
}

fn cluster_versions(node: &proto::NodeStatus) -> Option<(NodeId, (u32, u32))> {
    let range = (node.cluster_version_min, node.cluster_version_max);
    (node.cluster_version_max > 0).then_some((NodeId(node.node_id), range))
}

/// Whether a node supports a newer cluster version, so that an upgrade is pending. `None` if no
/// such node is known, and an unreachable one may be it. A lost node is not waited for.
fn has_newer_node(answers: &Answers) -> Option<bool> {
    let (nodes, version) = (&answers.nodes, answers.cluster.cluster_version);
    let is_known = |node: &proto::NodeStatus| node.up || node.state() == proto::NodeState::Lost;
    let is_newer = nodes.iter().any(|node| node.cluster_version_max > version);
    (is_newer || nodes.iter().all(is_known)).then_some(is_newer)
}

fn cluster_role(cluster: &proto::GetClusterResponse) -> ClusterRole {
    use proto::{DemotionPhase, PromotionMode, StandbyPhase};
    match (&cluster.standby, &cluster.demotion) {
        (Some(standby), _) if standby.phase() == StandbyPhase::Promoting => ClusterRole::Promoting,
        (Some(standby), _) => ClusterRole::Standby {
            promotion: match standby.promotion_mode() {
                PromotionMode::Unspecified => None,
                PromotionMode::Switchover => Some(Promotion::Switchover),
                PromotionMode::Failover => Some(Promotion::Failover),
            },
            loaded_percent: (standby.phase() == StandbyPhase::Loading)
                .then_some(standby.loaded_percent),
        },
        (None, Some(demotion)) => match demotion.phase() {
            DemotionPhase::Demoting | DemotionPhase::Unspecified => ClusterRole::Demoting,
            DemotionPhase::Demoted => ClusterRole::Demoted,
            DemotionPhase::Replaced => ClusterRole::Replaced {
                by: demotion.replaced_by_cluster_id.clone(),
            },
            DemotionPhase::Resuming => ClusterRole::Resuming,
        },
        (None, None) => ClusterRole::Primary,
    }
}

fn observe_canary(canary: proto::Canary) -> Canary {
    Canary {
        node: NodeId(canary.node_id),
        clients: CanaryClients {
            users: canary.users,
            app_versions: canary.app_versions,
            percent: canary.percent,
        },
        is_managed: canary.managed,
    }
}

fn shard_report(shard: &proto::ShardStatus, names: &BTreeMap<u64, MemberName>) -> ShardReport {
    let describe = |replica: &proto::PlacedReplica| {
        let name = names.get(&replica.node_id).map(ToString::to_string);
        ShardReplica {
            member: name.unwrap_or_else(|| format!("node-{}", replica.node_id)),
            zone: replica.zone.clone(),
        }
    };
    let replicas: Vec<ShardReplica> = shard.placed_replicas.iter().map(describe).collect();
    let mut placed = shard.placed_replicas.iter();
    let leader = placed.find(|replica| replica.node_id == shard.leader_node_id);
    let (leader, leader_zone) = leader
        .map(describe)
        .map(|leader| (leader.member, leader.zone))
        .unwrap_or_default();
    let summary = replicas.iter().map(|replica| match replica.zone.as_str() {
        "" => replica.member.clone(),
        zone => format!("{}({zone})", replica.member),
    });

    let status = ImShardStatus {
        state: twin!(shard.state(), proto::ShardState => ShardState {
            Healthy, Moving, Splitting, Merging, OverReplicated, UnderReplicated, Recovering,
            Unavailable;
            Unspecified => ShardState::Unknown,
        }),
        slots: format!("{}-{}", shard.slot_first, shard.slot_last),
        leader,
        leader_zone,
        summary: summary.collect::<Vec<_>>().join(","),
        size: quantity::rounded(shard.size_bytes),
        replicas,
    };
    ShardReport {
        shard_id: shard.shard_id,
        size_bytes: shard.size_bytes,
        status,
    }
}

/// The shards that need each node, now or at the end of a move.
fn shards_by_node(shards: &[proto::ShardStatus]) -> BTreeMap<u64, BTreeSet<u32>> {
    let mut all = BTreeMap::<u64, BTreeSet<u32>>::new();
    for shard in shards {
        // All nodes have a replica of the meta group, but only its voters count. Release 0.4 does not
        // list them, so there a node that is down counts, too.
        let counts = |replica: &&proto::ReplicaStatus| match &shard.meta_voter_node_ids[..] {
            [] => shard.shard_id != 0 || replica.role() != Role::Learner,
            voters => voters.contains(&replica.node_id),
        };
        for replica in shard.replicas.iter().filter(counts) {
            all.entry(replica.node_id)
                .or_default()
                .insert(shard.shard_id);
        }
    }
    all
}

/// Returns the nodes whose replicas of the shard are unreachable or lag.
fn lacking(shard: &proto::ShardStatus) -> Vec<u64> {
    let leader = shard
        .replicas
        .iter()
        .find(|replica| replica.role() == Role::Leader);
    let behind = |replica: &&proto::ReplicaStatus| {
        // A learner of a shard has no vote yet, so it cannot stand in for a replica that stops.
        let is_in_service = match replica.role() {
            Role::Leader | Role::Follower => true,
            // All nodes have a replica of the meta group, but only some of them vote.
            Role::Learner => shard.shard_id == 0,
            _ => false,
        };
        let lag = leader.map(|leader| leader.last_log_index.saturating_sub(replica.applied_index));
        !is_in_service || lag.is_none_or(|entries| entries > BEHIND_ENTRIES_MAX)
    };
    shard
        .replicas
        .iter()
        .filter(behind)
        .map(|replica| replica.node_id)
        .collect()
}

/// `lags_only_as_learner` is `None` if no replica of the node lags.
fn observe_node(
    addresses: &MemberAddresses<'_>,
    node: &proto::NodeStatus,
    (shards, lags_only_as_learner): (BTreeSet<u32>, Option<bool>),
    drain: Option<&proto::DrainProgress>,
) -> NodeObservation {
    let state = twin!(node.state(), proto::NodeState => NodeState {
        Cordoned, Draining, Decommissioning, Lost, Active;
        Unspecified => NodeState::Active,
    });
    let drained = matches!(state, NodeState::Draining | NodeState::Decommissioning);
    NodeObservation {
        id: NodeId(node.node_id),
        member: member(addresses, node),
        up: node.up,
        state,
        is_left_out: node.left_out,
        has_failed_entry: node.apply_failed,
        replicas: node.replicas_placed,
        shards,
        caught_up: node.up && lags_only_as_learner.is_none(),
        is_receiving: node.up && lags_only_as_learner == Some(true),
        disk: Disk {
            bytes: node.disk_bytes,
            free_bytes: node.disk_free_bytes,
        },
        warm_disk: Disk {
            bytes: node.warm_disk_bytes,
            free_bytes: node.warm_disk_free_bytes,
        },
        memory_bytes: node.memory_bytes,
        memory_limit_bytes: Some(node.memory_limit_bytes).filter(|bytes| *bytes > 0),
        sessions: node.sessions,
        sessions_max: node.sessions_max,
        requests: node.requests,
        requests_failed: node.requests_failed,
        drain: drain.filter(|_| drained).map(|drain| Drain {
            done: drain.done,
            percent: drain.percent,
            phase: phase(drain.phase()).to_owned(),
            blockers: drain.blockers.clone(),
            sessions_remaining: drain.sessions_remaining,
            since_s: u64::try_from(drain.started_at_ms / 1_000).unwrap_or_default(),
        }),
    }
}

/// The phase of a drain, for the status.
fn phase(phase: proto::DrainPhase) -> &'static str {
    match phase {
        proto::DrainPhase::Unspecified | proto::DrainPhase::NotDraining => "not draining",
        proto::DrainPhase::TransferringLeaders => "transferring leaders",
        proto::DrainPhase::DisconnectingClients => "disconnecting clients",
        proto::DrainPhase::MovingReplicas => "moving replicas",
        proto::DrainPhase::Done => "done",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: MemberAddresses<'static> = MemberAddresses {
        cluster: "chat",
        namespace: "prod",
    };

    fn at(peer_address: &str) -> Option<String> {
        let node = proto::NodeStatus {
            peer_address: peer_address.to_owned(),
            ..Default::default()
        };
        member(&ADDRESSES, &node).map(|name| name.to_string())
    }

    #[test]
    fn nodes_are_matched_to_members_by_address() {
        assert_eq!(at("chat-0.prod.svc:7500").as_deref(), Some("chat-0"));
        assert_eq!(at("chat-12.prod.svc:7500").as_deref(), Some("chat-12"));
        assert_eq!(at("chat-0.test.svc:7500"), None);
        assert_eq!(at("chat-two-0.prod.svc:7500"), None);
        assert_eq!(at("chat-00.prod.svc:7500"), None);
        assert_eq!(at("127.0.0.1:7500"), None);
    }

    #[test]
    fn lagging_replica_makes_its_node_not_caught_up() {
        let replica = |node_id, role: Role, last_log_index, applied_index| proto::ReplicaStatus {
            node_id,
            role: role.into(),
            last_log_index,
            applied_index,
            ..Default::default()
        };
        let shard = proto::ShardStatus {
            shard_id: 1,
            leader_node_id: 1,
            available: true,
            replicas: vec![
                replica(1, Role::Leader, 1_000, 1_000),
                replica(2, Role::Follower, 1_000, 900),
                replica(3, Role::Follower, 700, 700),
                replica(4, Role::Unknown, 1_000, 1_000),
                replica(5, Role::Learner, 1_000, 1_000),
            ],
            ..Default::default()
        };
        assert_eq!(lacking(&shard), [3, 4, 5]);
        let meta = proto::ShardStatus {
            shard_id: 0,
            ..shard
        };
        assert_eq!(lacking(&meta), [3, 4]);
    }
}
