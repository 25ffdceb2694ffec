//! Reads of the admin API: cluster, nodes, shards, moves and events. Has no state.
//!
//! Each read joins two sources. The meta group's state (`meta`) says what should exist: the map of
//! nodes and shards. The nodes' statuses say what runs. A node that does not answer leaves its
//! fields at their defaults, so the reads also work during an outage. In the API, the id 0 means no
//! node.
//!
//! `quorums` has only the shards whose leader answers and has shown a quorum. Only those count as
//! available, so a shard can have a `leader_node_id` and still be unavailable.

use std::collections::{BTreeMap, BTreeSet};

use carillon_clock::now;
use carillon_config::newest_version;
use carillon_control::map::{META_SHARD, MetaState, NodeState, ShardDescriptor};
use carillon_core::ids::ShardId;
use carillon_proto::KUBERNETES_MANAGER_PREFIX;
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{
    Event, GetClusterRequest, GetClusterResponse, KubernetesResource, ListEventsRequest,
    ListEventsResponse, ListMovesRequest, ListMovesResponse, ListNodesRequest, ListNodesResponse,
    ListShardsRequest, ListShardsResponse, Move, NodeStatus, PlacedReplica, ReplicaStatus,
    ShardState, ShardStatus,
};
use carillon_proto::internal::{RoundTrip, SnapshotProgress};
use tonic::Status;

use crate::AdminService;
use crate::cluster_role::{demotion_to_proto, promotion_to_proto, standby_to_proto};
use crate::convert::{
    merge_to_proto, move_phase, move_reason, node_state_to_proto, split_to_proto,
};
use crate::errors::next_version_blockers;
use crate::placement::reported_work;
use crate::quorum::{Quorum, Statuses, quorums};

/// The actor of events that the cluster caused automatically.
const AUTOMATIC_ACTOR: &str = "cluster";

impl AdminService {
    /// The cluster as a whole.
    pub(super) async fn get_cluster(
        &self,
        _: GetClusterRequest,
    ) -> Result<GetClusterResponse, Status> {
        let cluster = &self.context.cluster;
        let (meta, statuses) = self.observed().await;
        let quorums = quorums(&statuses);
        let shards = meta.map.shards.iter();
        let available = shards.filter(|shard| quorums.contains_key(&shard.shard_id));
        let meta_leader = quorums.get(&META_SHARD).map(|quorum| quorum.leader);
        let of_leader = meta_leader.and_then(|leader| statuses.get(&leader)?.as_ref());

        Ok(GetClusterResponse {
            cluster_id: meta.cluster_id.clone(),
            // A fork is the new backup directory of a cluster whose copy has continued the usual
            // one.
            fork_cluster_id: match meta.ownership.fork {
                Some(_) => meta.backup_directory(),
                None => String::new(),
            },
            cluster_name: meta.cluster_name.clone(),
            map_epoch: meta.map.epoch.0,
            nodes: meta.map.nodes.len() as u32,
            nodes_up: statuses.values().flatten().count() as u32,
            shards: meta.map.shards.len() as u32,
            shards_with_leader: available.count() as u32,
            replication_factor: if meta.exists() {
                meta.settings.replication_factor
            } else {
                0
            },
            placement: reported_work(&meta, &statuses),
            meta_leader_node_id: meta_leader.map_or(0, |leader| leader.0),
            history_generation: meta.history_generation(),
            answering_node_id: cluster.me().0,
            canary: meta.canary_at(now()).map(crate::canary::to_proto),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_version: meta.cluster_version.0,
            cluster_version_max: newest_version().0,
            upgrade_blockers: if meta.cluster_version < newest_version() {
                next_version_blockers(&meta, &statuses)
            } else {
                Vec::new()
            },
            finalize_upgrade_at_ms: of_leader.map_or(0, |status| status.finalize_upgrade_at_ms),
            standby: meta.standby.as_ref().map(standby_to_proto),
            promotion: meta
                .promotion
                .as_ref()
                .map(|one| promotion_to_proto(one, meta.claims)),
            demotion: meta.demotion.as_ref().map(demotion_to_proto),
            kubernetes: meta.manager.as_ref().and_then(|manager| {
                let resource = manager.name.strip_prefix(KUBERNETES_MANAGER_PREFIX)?;
                let (namespace, name) = resource.split_once('/')?;
                Some(KubernetesResource {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                })
            }),
        })
    }

    /// All nodes, with the status of those that answer.
    pub(super) async fn list_nodes(
        &self,
        _: ListNodesRequest,
    ) -> Result<ListNodesResponse, Status> {
        let (meta, mut statuses) = self.observed().await;
        // For how long each node has been unreachable, as other nodes report it.
        let heard = statuses
            .values()
            .flatten()
            .flat_map(|status| &status.unreachable_nodes);
        let unreachable: BTreeMap<u64, u64> = heard
            .map(|node| (node.node_id, node.unreachable_ms))
            .collect();

        let nodes = meta.map.nodes.iter().map(|node| {
            let status = statuses.remove(&node.node_id).flatten();
            let round_trips_us = status
                .as_ref()
                .map_or_else(Vec::new, |status| in_node_order(&meta, &status.round_trips));
            let answered = status.and_then(|status| status.node);
            NodeStatus {
                round_trips_us,
                node_id: node.node_id.0,
                client_address: node.client_address.clone(),
                peer_address: node.peer_address.clone(),
                state: node_state_to_proto(meta.node_state(node.node_id)).into(),
                replicas_placed: meta.replicas_on(node.node_id) as u32,
                // A recovery has gone on without this lost node, which may have data that it lacks.
                left_out: meta.left_out.contains(&node.node_id),
                zone: node.zone.0.clone(),
                // "No limit" is `u64::MAX` in the map, and 0 in the API.
                capacity_bytes: match node.capacity_bytes {
                    u64::MAX => 0,
                    bytes => bytes,
                },
                unreachable_ms: unreachable.get(&node.node_id.0).copied().unwrap_or(0),
                ..answered.unwrap_or_default()
            }
        });
        Ok(ListNodesResponse {
            nodes: nodes.collect(),
        })
    }

    /// One shard or all, with their replicas.
    pub(super) async fn list_shards(
        &self,
        request: ListShardsRequest,
    ) -> Result<ListShardsResponse, Status> {
        let wanted = request.shard_id;
        let (meta, statuses) = self.observed().await;
        if let Some(shard) = wanted
            && shard != META_SHARD.0
        {
            // Only a check: an unknown shard is an error, and not an empty list.
            self.descriptor(ShardId(shard)).await?;
        }

        let quorums = quorums(&statuses);
        let voters = meta_voters(&statuses);
        let shards = replicas_by_shard(&meta, statuses)
            .into_iter()
            .filter(|(shard, _)| wanted.is_none_or(|wanted| wanted == *shard))
            .map(|(shard_id, replicas)| {
                let mut shard =
                    shard_status(&meta, shard_id, replicas, quorums.get(&ShardId(shard_id)));
                if shard_id == META_SHARD.0 {
                    shard.meta_voter_node_ids.extend(&voters);
                }
                shard
            });
        Ok(ListShardsResponse {
            shards: shards.collect(),
        })
    }

    /// Running moves, splits and merges, and what blocks the controller.
    pub(super) async fn list_moves(
        &self,
        _: ListMovesRequest,
    ) -> Result<ListMovesResponse, Status> {
        let node = |replica: Option<carillon_core::Replica>| {
            replica.map_or(0, |replica| replica.node_id.0)
        };
        let (meta, statuses) = self.observed().await;
        // A move copies a snapshot to the new replica. Only the sending node knows the progress.
        let sending: Vec<_> = statuses
            .values()
            .flatten()
            .flat_map(|status| &status.sending)
            .collect();
        let sent = |shard: ShardId, to: u64| {
            let of = |progress: &&&SnapshotProgress| {
                progress.shard_id == shard.0 && progress.target_node_id == to
            };
            sending
                .iter()
                .find(of)
                .map_or_else(SnapshotProgress::default, |progress| **progress)
        };

        let moves = meta.moves.values().map(|running| {
            let snapshot = sent(running.shard_id, node(running.add));
            Move {
                move_id: running.move_id.0,
                shard_id: running.shard_id.0,
                target_node_id: node(running.add),
                source_node_id: node(running.remove),
                phase: move_phase(running.step).into(),
                reason: move_reason(running.reason).into(),
                started_at_ms: running.started_at.0,
                snapshot_bytes_sent: snapshot.sent_bytes,
                snapshot_bytes_total: snapshot.total_bytes,
                snapshot_bytes_per_s: snapshot.bytes_per_s,
            }
        });

        // Only the leader of the meta group runs the controller, and so knows the blockers.
        let blockers = match self.context.cluster.leader(META_SHARD) {
            Some(route) => {
                let status = statuses.get(&route.node).and_then(Option::as_ref);
                status
                    .map(|status| status.blockers.clone())
                    .unwrap_or_default()
            }
            None => vec![
                "this node knows no leader of the meta group; see carillon admin status".to_owned(),
            ],
        };
        Ok(ListMovesResponse {
            moves: moves.collect(),
            blockers,
            splits: meta.splits.values().map(split_to_proto).collect(),
            merges: meta.merges.values().map(merge_to_proto).collect(),
        })
    }

    /// The most recent events.
    pub(super) async fn list_events(
        &self,
        _: ListEventsRequest,
    ) -> Result<ListEventsResponse, Status> {
        let meta = self.current().await;
        let events = meta.events.iter().map(|event| Event {
            occurred_at_ms: event.at.0,
            message: event.kind.to_string(),
            actor: match &event.actor {
                Some(by) => by.to_string(),
                None => AUTOMATIC_ACTOR.to_owned(),
            },
        });
        Ok(ListEventsResponse {
            events: events.collect(),
        })
    }
}

/// The replicas of each shard, the meta group included. One that no node reports has an unknown role.
fn replicas_by_shard(meta: &MetaState, statuses: Statuses) -> BTreeMap<u32, Vec<ReplicaStatus>> {
    let mut replicas: BTreeMap<u32, Vec<ReplicaStatus>> = BTreeMap::new();
    replicas.insert(META_SHARD.0, meta_replicas(meta, &statuses));
    for descriptor in &meta.map.shards {
        replicas.insert(
            descriptor.shard_id.0,
            descriptor
                .replicas
                .iter()
                .map(|replica| ReplicaStatus {
                    node_id: replica.node_id.0,
                    replica_id: replica.replica_id.0,
                    role: Role::Unknown.into(),
                    ..ReplicaStatus::default()
                })
                .collect(),
        );
    }

    let reported = statuses.into_values().flatten();
    for replica in reported.flat_map(|status| status.replicas) {
        let Some(status) = replica.status else {
            continue;
        };
        // Ignore replicas of shards that are not in the map: merged ones, and new ones of a
        // split.
        let Some(list) = replicas.get_mut(&replica.shard_id) else {
            continue;
        };
        match list
            .iter_mut()
            .find(|known| known.node_id == status.node_id)
        {
            Some(known) => *known = status,
            None => list.push(status),
        }
    }
    replicas
}

fn shard_status(
    meta: &MetaState,
    shard_id: u32,
    mut replicas: Vec<ReplicaStatus>,
    quorum: Option<&Quorum>,
) -> ShardStatus {
    replicas.sort_by_key(|replica| replica.node_id);
    let descriptor = meta.map.shard(ShardId(shard_id));
    let slots = descriptor.map(|shard| shard.slots);

    // A node that was partitioned may still consider itself leader: the highest term wins.
    let leader = replicas
        .iter()
        .filter(|replica| replica.role() == Role::Leader)
        .max_by_key(|replica| replica.term)
        .map_or(0, |replica| replica.node_id);
    let leading = replicas.iter().find(|replica| replica.node_id == leader);
    let largest = || replicas.iter().max_by_key(|replica| replica.state_bytes);
    let rules = slots.into_iter().flat_map(|slots| meta.rules.of(slots));

    ShardStatus {
        placed_replicas: descriptor.map_or_else(Vec::new, |shard| placed_replicas(meta, shard)),
        size_bytes: leading.or_else(largest).map_or(0, |one| one.state_bytes),
        state: shard_state(meta, descriptor, quorum).into(),
        rules: rules.map(|rule| rule.name.clone()).collect(),
        shard_id,
        slot_first: slots.map_or(0, |slots| u32::from(slots.first.0)),
        slot_last: slots.map_or(0, |slots| u32::from(slots.last.0)),
        leader_node_id: leader,
        available: quorum.is_some(),
        preferred_leader_node_id: descriptor.map_or(0, |shard| shard.preferred_leader.0),
        replicas,
        meta_voter_node_ids: Vec::new(),
    }
}

/// The nodes that any node knows as voters of the meta group.
fn meta_voters(statuses: &Statuses) -> BTreeSet<u64> {
    let answers = statuses.values().flatten();
    answers
        .flat_map(|status| status.meta_voter_node_ids.iter().copied())
        .collect()
}

/// The replicas of the meta group, each with an unknown role. The group has no descriptor: each node
/// has a replica, whose id is the node's. That of a lost node counts only while it votes.
fn meta_replicas(meta: &MetaState, statuses: &Statuses) -> Vec<ReplicaStatus> {
    let voters = meta_voters(statuses);
    meta.node_states
        .iter()
        .filter(|(node, state)| **state != NodeState::Lost || voters.contains(&node.0))
        .map(|(node, _)| ReplicaStatus {
            node_id: node.0,
            replica_id: node.0,
            role: Role::Unknown.into(),
            ..ReplicaStatus::default()
        })
        .collect()
}

/// The round trip to each node of the map, in microseconds; 0 if there is none.
fn in_node_order(meta: &MetaState, round_trips: &[RoundTrip]) -> Vec<u32> {
    let to_nodes = meta.map.nodes.iter().map(|node| {
        let found = round_trips.iter().find(|to| to.node_id == node.node_id.0);
        found.map_or(0, |to| to.duration_us)
    });
    to_nodes.collect()
}

fn placed_replicas(meta: &MetaState, shard: &ShardDescriptor) -> Vec<PlacedReplica> {
    let nodes = shard.nodes().into_iter();
    let placed = nodes.filter_map(|node| meta.map.node(node));
    let placed = placed.map(|node| PlacedReplica {
        node_id: node.node_id.0,
        zone: node.zone.0.clone(),
    });
    placed.collect()
}

/// The state of a shard. The first match wins, so faults hide planned changes. The meta group has
/// no descriptor.
fn shard_state(
    meta: &MetaState,
    shard: Option<&ShardDescriptor>,
    quorum: Option<&Quorum>,
) -> ShardState {
    if shard.is_some_and(|shard| meta.recoveries.contains_key(&shard.shard_id)) {
        return ShardState::Recovering;
    }
    let Some(quorum) = quorum else {
        return ShardState::Unavailable;
    };
    let Some(shard) = shard else {
        return ShardState::Healthy;
    };
    let (shard_id, factor) = (shard.shard_id, meta.settings.replication_factor as usize);
    // `current` has the voters that answer and have caught up. Each voter should, and there should
    // be at least `factor`.
    if quorum.current.len() < quorum.voters.max(factor) {
        ShardState::UnderReplicated
    } else if meta.merge_of(shard_id).is_some() {
        ShardState::Merging
    } else if meta.splits.contains_key(&shard_id) {
        ShardState::Splitting
    } else if meta.moves.contains_key(&shard_id) {
        ShardState::Moving
    } else if shard.replicas.len() > factor {
        ShardState::OverReplicated
    } else {
        ShardState::Healthy
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::ids::NodeId;
    use carillon_proto::internal::StatusResponse;

    use super::*;

    #[test]
    fn meta_replica_stays_when_its_node_does_not_answer() {
        use NodeState::{Active, Lost};
        let states = [Active, Active, Lost, Lost, Active];
        let meta = MetaState {
            node_states: (1..=5).map(NodeId).zip(states).collect(),
            ..MetaState::default()
        };
        let answer = StatusResponse {
            meta_voter_node_ids: vec![1, 2, 3],
            ..StatusResponse::default()
        };
        let statuses = Statuses::from([(NodeId(1), Some(answer)), (NodeId(2), None)]);
        let replicas = meta_replicas(&meta, &statuses);
        let nodes: Vec<u64> = replicas.iter().map(|replica| replica.node_id).collect();
        assert_eq!(nodes, [1, 2, 3, 5]);
        assert_eq!(replicas[1].role(), Role::Unknown);
    }
}
