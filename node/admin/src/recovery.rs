//! Recovery of a shard that lost its quorum: shows the remaining replicas and the possible data
//! loss, and orders the recovery. Has no state.
//!
//! Invariants: a recovery starts only if all remaining replicas answer, no lost node answers, and
//! no leader with a quorum exists. It uses the replica with the most recent log.
//!
//! The chosen replica is the survivor: a new Raft group starts from its data. That may lose
//! acknowledged writes. So an operator marks the missing nodes as lost, reads the plan, and then
//! confirms that survivor. A slot is a hash value of ids, and a shard is a range of slots.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_control::map::{MetaState, NodeState, RecoverShard, ShardDescriptor};
use carillon_core::ids::{LogPosition as CorePosition, NodeId, Replica, ReplicaId, ShardId, Slot};
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{
    LogPosition, PlanShardRecoveryResponse, RecoverShardRequest, RecoverShardResponse,
    RecoverableReplica, ReplicaStatus,
};
use carillon_proto::internal::{
    GetLastLogPositionRequest, GetLastLogPositionResponse, ShardReplica, StatusResponse,
};
use futures_util::future::join_all;
use tonic::Status;

use crate::AdminService;
use crate::convert::node_state_to_proto;
use crate::errors::status_with_reason;
use crate::observation::Round;

/// Timeout for a node's answer about the end of its log.
const LAST_LOG_POSITION_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader counts only followers that answered it within this time, in milliseconds.
const ANSWERED_MS_MAX: u64 = 3_000;

/// The text that operators type to confirm the recovery of a shard.
fn confirmation(shard: ShardId) -> String {
    format!("shard {shard}")
}

impl AdminService {
    /// Plans the recovery of a shard. Also returns the last slot of the surviving replica if it differs
    /// from the map, because that replica has missed a split or a merge.
    pub(super) async fn recovery(
        &self,
        shard_id: u32,
    ) -> Result<(PlanShardRecoveryResponse, Option<Slot>), Status> {
        let shard = self.descriptor(ShardId(shard_id)).await?;
        let meta = self.context.cluster.meta();
        // In a round of its own, each node gets the full time to answer. A shared round gives
        // little time to a node whose last request has timed out.
        let statuses = self.all_statuses(Round::Own).await;
        let replicas = meta.replicas_of(&shard).into_iter().map(async |replica| {
            let status = replica_status(&statuses, shard_id, replica);
            let end = match meta.node_state(replica.node_id) {
                None | Some(NodeState::Lost) => None,
                // A second wait for an unreachable node would exceed the deadline.
                _ if statuses.get(&replica.node_id).is_none_or(Option::is_none) => None,
                Some(_) => self.last_log_position(shard_id, replica).await,
            };
            let slot = end.and_then(|end| u16::try_from(end.other_last_slot?).ok());
            (
                recoverable_replica(&meta, &shard, replica, status, end),
                (replica.replica_id.0, slot.map(Slot)),
            )
        });
        let (replicas, slots): (Vec<_>, BTreeMap<_, _>) =
            join_all(replicas).await.into_iter().unzip();

        let up = |node: NodeId| statuses.get(&node).is_some_and(Option::is_some);
        let answers = |id: u64| {
            let mut replicas = replicas.iter();
            replicas.any(|replica| replica.replica_id == id && replica.reachable)
        };
        let leader = statuses.iter().find_map(|(node, status)| {
            let of_shard = status.iter().flat_map(|status| &status.replicas);
            let mut of_shard = of_shard.filter(|replica| replica.shard_id == shard_id);
            let leader = of_shard.any(|replica| has_majority(replica, answers));
            leader.then_some(*node)
        });

        let mut plan = assess(&meta, &shard, replicas, leader, up);
        let other_last_slot = slots.get(&plan.survivor_replica_id).copied().flatten();
        if let Some(last) = other_last_slot.filter(|_| plan.blockers.is_empty()) {
            let node = NodeId(plan.survivor_node_id);
            // `None`: the survivor has missed a merge, or another node may have newer data of a
            // shard that was split off.
            match meta.missed_splits(&shard, node, last) {
                Some(missed) => plan.possible_data_loss.extend(missed.iter().map(|other| {
                    format!("all changes of shard {other}: this replica has missed its split, and takes its slots back")
                })),
                None => plan.blockers.push(format!(
                    "the replica on node {node} has missed a split or merge that cannot be undone: its slots end at {last}, and those of shard {shard_id} at {}; start a lost node, or restore a backup",
                    shard.slots.last
                )),
            }
        }
        Ok((plan, other_last_slot))
    }

    /// The end of a replica's log; `None` if its node does not answer, or has another replica.
    pub(super) async fn last_log_position(
        &self,
        shard_id: u32,
        replica: Replica,
    ) -> Option<GetLastLogPositionResponse> {
        let client = self.client(replica.node_id).ok()?;
        let response = client.get_last_log_position(GetLastLogPositionRequest { shard_id });
        let answer = tokio::time::timeout(LAST_LOG_POSITION_TIMEOUT, response)
            .await
            .ok()?;
        let end = answer.ok()?;
        (end.replica_id == replica.replica_id.0).then_some(end)
    }

    /// Plans again, and starts the recovery if the survivor is still the one that the operator saw.
    pub(super) async fn recover(
        &self,
        request: RecoverShardRequest,
    ) -> Result<RecoverShardResponse, Status> {
        let shard_id = ShardId(request.shard_id);
        let survivor = ReplicaId(request.survivor_replica_id);
        self.descriptor(shard_id).await?;
        if request.confirmation != confirmation(shard_id) {
            let text = format!("wrong confirmation: type {:?}", confirmation(shard_id));
            return Err(Failure::new(Reason::ConfirmationRequired, text).into_status());
        }
        // A repeated call succeeds. The plan would reject it, because a recovery runs.
        if let Some(running) = self.recovering(shard_id, survivor) {
            return Ok(running);
        }

        let (recovery, other_last_slot) = self.recovery(request.shard_id).await?;
        let not_possible = |text: String| {
            let metadata = [("shard_id", shard_id.to_string())];
            status_with_reason(Reason::RecoveryNotPossible, text, metadata)
        };
        if !recovery.blockers.is_empty() {
            return Err(not_possible(recovery.blockers.join("; ")));
        }
        let mut replicas = recovery.replicas.iter();
        let chosen = replicas.find(|replica| replica.replica_id == recovery.survivor_replica_id);
        let last = chosen.and_then(|replica| replica.last);
        let Some(last) = last.filter(|_| recovery.survivor_replica_id == survivor.0) else {
            return Err(not_possible(format!(
                "the replica with the most recent log is {} on node {}, not {survivor}; check the plan again",
                recovery.survivor_replica_id, recovery.survivor_node_id
            )));
        };

        let command = RecoverShard {
            shard_id,
            survivor,
            last: position_from_proto(last),
            other_last_slot,
            at: now(),
        };
        self.meta_as_caller(command).await?;
        self.recovering(shard_id, survivor).ok_or_else(|| {
            let text =
                "the recovery has started, but this node has not applied it yet; repeat the call";
            status_with_reason(Reason::NoLeader, text.to_owned(), [])
        })
    }

    /// The replica that is created from a survivor, if the recovery has started.
    fn recovering(&self, shard: ShardId, survivor: ReplicaId) -> Option<RecoverShardResponse> {
        let meta = self.context.cluster.meta();
        let running = meta.recoveries.get(&shard);
        let running = running.filter(|running| running.from.replica_id == survivor)?;
        Some(RecoverShardResponse {
            node_id: running.to.node_id.0,
            replica_id: running.to.replica_id.0,
        })
    }
}

pub(super) fn position_from_proto(position: LogPosition) -> CorePosition {
    CorePosition {
        term: position.term,
        leader: ReplicaId(position.leader_replica_id),
        index: position.index,
    }
}

fn replica_status(
    statuses: &BTreeMap<NodeId, Option<StatusResponse>>,
    shard_id: u32,
    replica: Replica,
) -> Option<&ReplicaStatus> {
    let status = statuses.get(&replica.node_id)?.as_ref()?;
    let here = status
        .replicas
        .iter()
        .filter(|replica| replica.shard_id == shard_id);
    let mut here = here.filter_map(|replica| replica.status.as_ref());
    here.find(|status| status.replica_id == replica.replica_id.0)
}

/// Whether the replica leads, and a quorum of voters answers both it and this node. Only a leader
/// reports a `group`. It may not have noticed yet that a follower has just failed.
fn has_majority(replica: &ShardReplica, answers_here: impl Fn(u64) -> bool) -> bool {
    let Some(group) = &replica.group else {
        return false;
    };
    let own = replica
        .status
        .as_ref()
        .map_or(0, |status| status.replica_id);
    let answers = |id: u64| {
        let mut followers = group.followers.iter();
        let follower = followers.find(|follower| follower.replica_id == id);
        let ago = follower.and_then(|follower| follower.answered_ms_ago);
        id == own || (answers_here(id) && ago.is_some_and(|ago| ago <= ANSWERED_MS_MAX))
    };
    let answering = group
        .voters
        .iter()
        .filter(|voter| answers(voter.replica_id));
    2 * answering.count() > group.voters.len()
}

fn recoverable_replica(
    meta: &MetaState,
    shard: &ShardDescriptor,
    replica: Replica,
    status: Option<&ReplicaStatus>,
    end: Option<GetLastLogPositionResponse>,
) -> RecoverableReplica {
    let reachable = end.is_some();
    let end = end.unwrap_or_default();
    RecoverableReplica {
        node_id: replica.node_id.0,
        replica_id: replica.replica_id.0,
        node_state: node_state_to_proto(meta.node_state(replica.node_id)).into(),
        reachable,
        role: status.map_or(Role::Unknown, ReplicaStatus::role).into(),
        voter: shard.replicas.contains(&replica),
        last: end.last,
        committed: end.committed,
        applied_index: status.map_or(0, |status| status.applied_index),
        flushed_index: status.map_or(0, |status| status.flushed_index),
        last_command_at_ms: end.last_command_at_ms,
    }
}

/// Derives the recovery plan from the observed replicas. `leader` is the node that leads the shard
/// with a quorum, if any. `up` tells whether a node answers.
fn assess(
    meta: &MetaState,
    shard: &ShardDescriptor,
    replicas: Vec<RecoverableReplica>,
    leader: Option<NodeId>,
    up: impl Fn(NodeId) -> bool,
) -> PlanShardRecoveryResponse {
    // The most recent log wins. Among equal ones: the leader, then a voter, then the smallest id.
    let last = |replica: &RecoverableReplica| replica.last.map(position_from_proto);
    let survivor = replicas
        .iter()
        .filter(|replica| replica.reachable && replica.last.is_some())
        .max_by_key(|replica| {
            let is_leader = replica.role() == Role::Leader;
            (
                last(replica),
                is_leader,
                replica.voter,
                u64::MAX - replica.replica_id,
            )
        });

    let mut response = PlanShardRecoveryResponse {
        survivor_replica_id: survivor.map_or(0, |replica| replica.replica_id),
        survivor_node_id: survivor.map_or(0, |replica| replica.node_id),
        confirmation: confirmation(shard.shard_id),
        blockers: blockers(meta, shard, &replicas, leader, up),
        ..PlanShardRecoveryResponse::default()
    };
    match survivor {
        Some(survivor) => {
            response.reason = reason(&replicas, survivor);
            response.possible_data_loss = possible_data_loss(&replicas, survivor);
        }
        None => response
            .blockers
            .push("no remaining replica has data of the shard".to_owned()),
    }
    response.replicas = replicas;
    response
}

/// Whether the replica's node is marked as lost. One without a state was removed from the cluster.
fn is_lost(replica: &RecoverableReplica) -> bool {
    use carillon_proto::admin::NodeState as Proto;
    matches!(replica.node_state(), Proto::Lost | Proto::Unspecified)
}

/// The reasons why the recovery must not start now.
fn blockers(
    meta: &MetaState,
    shard: &ShardDescriptor,
    replicas: &[RecoverableReplica],
    leader: Option<NodeId>,
    up: impl Fn(NodeId) -> bool,
) -> Vec<String> {
    let shard_id = shard.shard_id;
    // A running recovery blocks another one, unless its own node is lost, too.
    if let Some(running) = meta.recoveries.get(&shard_id) {
        let node = running.to.node_id;
        if meta
            .node_state(node)
            .is_some_and(|now| now != NodeState::Lost)
        {
            return vec![format!(
                "shard {shard_id} is being recovered on node {node}"
            )];
        }
    } else if let Some(node) = leader {
        return vec![format!(
            "shard {shard_id} is led by node {node} and has a quorum: no recovery is necessary"
        )];
    }

    let mut blockers = Vec::new();
    for replica in replicas {
        let node = NodeId(replica.node_id);
        if is_lost(replica) {
            if up(node) {
                blockers.push(format!(
                    "node {node} is marked as lost, but answers; it returns to service soon, unless another node has its address"
                ));
            }
        } else if !replica.reachable {
            blockers.push(format!(
                "node {node} has a replica and does not answer; start it, or repair the network; if it is off and its disk is lost for good, see docs/operate/lost-quorum.md"
            ));
        }
    }
    // The map counts the voters on nodes that are not lost. Without a blocker, they all answer.
    if blockers.is_empty() && meta.may_have_majority(shard) {
        blockers.push(format!(
            "shard {shard_id} still has a quorum of replicas that answer; they will elect a leader soon"
        ));
    }
    blockers
}

/// Explains to the operator why this replica is the survivor.
pub(super) fn reason(replicas: &[RecoverableReplica], survivor: &RecoverableReplica) -> String {
    let last = survivor.last.unwrap_or_default();
    let answering = replicas.iter().filter(|replica| replica.reachable).count();
    let position = format!("entry {} of term {}", last.index, last.term);
    match answering {
        1 => format!("it is the only remaining replica; its log ends with {position}"),
        count => format!(
            "it has the most recent log of the {count} remaining replicas, through {position}, and all data that any of them has"
        ),
    }
}

/// The possible data loss: what only lost replicas may have had.
fn possible_data_loss(
    replicas: &[RecoverableReplica],
    survivor: &RecoverableReplica,
) -> Vec<String> {
    let last = survivor.last.unwrap_or_default();
    let voters = replicas.iter().filter(|replica| replica.voter).count();
    let lost: Vec<&RecoverableReplica> = replicas
        .iter()
        .filter(|replica| replica.voter && is_lost(replica))
        .collect();
    let nodes: Vec<String> = lost
        .iter()
        .map(|replica| replica.node_id.to_string())
        .collect();
    let nodes = nodes.join(" and ");

    let mut losses = Vec::new();
    if lost.is_empty() {
        return losses;
    }
    // Each acknowledged write is on a quorum. Only if the lost voters form one can it be missing
    // here.
    if 2 * lost.len() <= voters {
        losses.push(format!(
            "no acknowledged write: a quorum needs more replicas than the {} on the lost nodes ({nodes})",
            lost.len()
        ));
    } else if survivor.role() == Role::Leader {
        losses.push(format!(
            "only writes that another leader acknowledged later, if the replicas on the lost nodes ({nodes}) elected one among themselves: this replica was the leader, and has all writes that it acknowledged"
        ));
    } else {
        losses.push(format!(
            "every acknowledged message that is not in its log: the replicas on the lost nodes ({nodes}) were a quorum without it, and may have acknowledged messages after entry {}; their number cannot be determined without the disks of these nodes",
            last.index
        ));
        losses.push(
            "the sequence number of a lost message is used again: a client that has the lost message keeps it, and may miss the new one until it reads the conversation again".to_owned(),
        );
        losses.push(
            "for users of this shard: deliveries, read positions and cursors that are not in its log; the conversations still have the messages".to_owned(),
        );
    }

    let committed = survivor.committed.map_or(0, |position| position.index);
    if last.index > committed {
        losses.push(format!(
            "not lost, but changed: up to {} entries at the end of its log may never have been acknowledged, and are committed now",
            last.index - committed
        ));
    }
    losses
}

#[cfg(test)]
mod tests {
    use carillon_control::map::{NodeInfo, ShardMap, initial_map};
    use carillon_control::placement::Zone;
    use carillon_proto::admin::NodeState as Proto;

    use super::*;

    const SHARD: ShardId = ShardId(1);

    /// Three nodes and one shard. `lost` lists the lost nodes.
    fn meta(lost: &[u64]) -> MetaState {
        let node = |id| NodeInfo {
            node_id: NodeId(id),
            identity: format!("{id}"),
            client_address: String::new(),
            peer_address: format!("{id}"),
            zone: Zone::default(),
            weight: 1,
            capacity_bytes: u64::MAX,
        };
        let map: ShardMap = initial_map(&[node(1), node(2), node(3)], 1, 3).expect("a map");
        let node_state = |id: u64| {
            if lost.contains(&id) {
                NodeState::Lost
            } else {
                NodeState::Active
            }
        };
        MetaState {
            node_states: (1..=3).map(|id| (NodeId(id), node_state(id))).collect(),
            map,
            ..MetaState::default()
        }
    }

    fn assessed(
        meta: &MetaState,
        ends: &[(u64, Option<(u64, u64)>)],
        leader: Option<u64>,
    ) -> PlanShardRecoveryResponse {
        let shard = meta.map.shard(SHARD).expect("it exists");
        let replicas = ends.iter().map(|(node, end)| {
            let replica = shard.replica_on(NodeId(*node)).expect("it is placed");
            let end = end.map(|(term, index)| GetLastLogPositionResponse {
                last: Some(LogPosition {
                    term,
                    leader_replica_id: 1,
                    index,
                }),
                ..GetLastLogPositionResponse::default()
            });
            recoverable_replica(meta, shard, replica, None, end)
        });
        let replicas = replicas.collect();
        assess(meta, shard, replicas, leader.map(NodeId), |_| false)
    }

    #[test]
    fn survivor_is_replica_with_latest_term() {
        let meta = meta(&[2, 3]);
        let one = assessed(&meta, &[(1, Some((4, 90))), (2, None), (3, None)], None);
        assert_eq!(one.blockers, Vec::<String>::new());
        assert_eq!(one.survivor_node_id, 1);
        assert!(
            one.reason.contains("only remaining replica"),
            "{}",
            one.reason
        );
        assert!(
            one.possible_data_loss[0].contains("2 and 3"),
            "{:?}",
            one.possible_data_loss
        );
        assert_eq!(one.replicas[1].node_state(), Proto::Lost);
        let later = assessed(&meta, &[(1, Some((5, 7))), (2, Some((4, 90)))], None);
        assert_eq!(later.survivor_node_id, 1);
        assert!(later.reason.contains("most recent log"), "{}", later.reason);
    }

    #[test]
    fn rejects_recovery_while_shard_may_regain_quorum() {
        let all = [(1, Some((4, 90))), (2, Some((4, 90))), (3, None)];
        let healthy = assessed(&meta(&[]), &all, Some(1));
        assert!(healthy.blockers[0].contains("led by node 1"));
        let unreachable = assessed(&meta(&[]), &all, None);
        assert!(
            unreachable.blockers[0].contains("node 3 has a replica and does not answer"),
            "{unreachable:?}"
        );
        let elects = assessed(&meta(&[3]), &all, None);
        assert!(elects.blockers[0].contains("elect"), "{elects:?}");
        let empty = [(1, None), (2, None), (3, None)];
        let nothing = assessed(&meta(&[1, 2, 3]), &empty, None);
        assert_eq!(nothing.survivor_replica_id, 0);
        assert!(
            nothing.blockers[0].contains("no remaining replica"),
            "{nothing:?}"
        );
    }
}
