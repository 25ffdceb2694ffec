//! Recovery of a meta group that lost its quorum. Without it no node can be marked lost, and no
//! shard can be recovered. Has no state.
//!
//! Invariant: a recovery starts only while no majority of the voters answers. It uses the replica
//! with the most recent log.
//!
//! The meta group is the Raft group with the nodes, the shard map and the settings. Each node has a
//! replica, whose id is the node's, and some of them vote. The recovery continues the group from
//! one replica, the survivor. It may lose changes, so an operator first reads the plan, and then
//! confirms that survivor.

use carillon_api::error::{Failure, Reason};
use carillon_control::map::META_SHARD;
use carillon_core::ids::{NodeId, Replica, ReplicaId};
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{
    PlanShardRecoveryResponse, RecoverShardRequest, RecoverShardResponse, RecoverableReplica,
};
use carillon_proto::internal::RecoverMetaGroupRequest;
use futures_util::future::join_all;
use tonic::Status;

use crate::AdminService;
use crate::convert::node_state_to_proto;
use crate::errors::{map_peer_error, status_with_reason};
use crate::observation::Round;
use crate::quorum::quorums;
use crate::recovery::{position_from_proto, reason};

/// The text that operators type to confirm the recovery.
const CONFIRMATION: &str = "meta group";

impl AdminService {
    /// Plans the recovery: chooses the surviving replica, and lists what prevents the recovery.
    pub(super) async fn meta_recovery(&self) -> PlanShardRecoveryResponse {
        // `Own` gives each node the full time to answer, because the others will be marked lost.
        let (meta, statuses) = self.observed_in(Round::Own).await;
        let replicas = meta.map.nodes.iter().map(async |node| {
            let node_id = node.node_id;
            let replica_id = ReplicaId(node_id.0);
            let replica = Replica {
                replica_id,
                node_id,
            };
            let status = statuses.get(&node_id).and_then(Option::as_ref);
            // A second wait for an unreachable node would exceed the deadline.
            let end = match status {
                Some(_) => self.last_log_position(META_SHARD.0, replica).await,
                None => None,
            };
            let own = status.iter().flat_map(|status| &status.replicas);
            let mut own = own.filter(|replica| replica.shard_id == META_SHARD.0);
            let own = own.find_map(|replica| replica.status).unwrap_or_default();

            RecoverableReplica {
                node_id: node_id.0,
                replica_id: replica_id.0,
                node_state: node_state_to_proto(meta.node_state(node_id)).into(),
                reachable: status.is_some(),
                role: status.map_or(Role::Unknown, |_| own.role()).into(),
                // Set below, from the survivor's list.
                voter: false,
                last: end.and_then(|end| end.last),
                committed: end.and_then(|end| end.committed),
                applied_index: own.applied_index,
                flushed_index: own.flushed_index,
                last_command_at_ms: end.map_or(0, |end| end.last_command_at_ms),
            }
        });
        let mut replicas = join_all(replicas).await;

        let mut response = PlanShardRecoveryResponse {
            confirmation: CONFIRMATION.to_owned(),
            ..PlanShardRecoveryResponse::default()
        };
        let with_log = replicas.iter().filter(|replica| replica.last.is_some());
        let Some(survivor) = with_log.max_by_key(|replica| replica.last.map(position_from_proto))
        else {
            response.blockers = vec!["no node that answers has the meta group's data".to_owned()];
            return response;
        };
        (response.survivor_node_id, response.survivor_replica_id) =
            (survivor.node_id, survivor.replica_id);
        response.reason = reason(&replicas, survivor);

        // The survivor has the most recent log, so its list of voters counts.
        let status = statuses
            .get(&NodeId(survivor.node_id))
            .and_then(Option::as_ref);
        let voters = status.map_or(&[][..], |status| &status.meta_voter_node_ids);
        for replica in &mut replicas {
            replica.voter = voters.contains(&replica.node_id);
        }

        // A recovery beside a group that can still work would create two clusters. So an unknown
        // list of voters blocks it, too.
        let answering = replicas
            .iter()
            .filter(|replica| replica.voter && replica.reachable);
        if let Some(quorum) = quorums(&statuses).get(&META_SHARD) {
            response.blockers = vec![format!(
                "the meta group is led by node {} and has a quorum: no recovery is necessary",
                quorum.leader
            )];
        } else if voters.is_empty() || 2 * answering.count() > voters.len() {
            response.blockers = vec![
                "most voters of the meta group answer; they will elect a leader soon".to_owned(),
            ];
        } else if let Some(node) = self.context.identity.newer_node(&meta) {
            // That node is missing in this node's map, so the plan has not compared its log.
            response.blockers = vec![format!(
                "node {node} runs, and has newer data: it has joined while this node was away; set --endpoint to that node"
            )];
        }

        response.possible_data_loss = vec![
            "all nodes that do not answer are marked as lost, and can only return as new nodes with empty disks; make sure that they are off".to_owned(),
            "changes of nodes, placement and settings that only these nodes had".to_owned(),
        ];
        response.replicas = replicas;
        response
    }

    /// Plans again, and starts the recovery if the survivor is still the one that the operator saw.
    pub(super) async fn recover_meta(
        &self,
        request: RecoverShardRequest,
    ) -> Result<RecoverShardResponse, Status> {
        if request.confirmation != CONFIRMATION {
            let text = format!("wrong confirmation: type {CONFIRMATION:?}");
            return Err(Failure::new(Reason::ConfirmationRequired, text).into_status());
        }

        let mut plan = self.meta_recovery().await;
        if plan.blockers.is_empty() && plan.survivor_replica_id != request.survivor_replica_id {
            plan.blockers.push(format!(
                "node {} has the most recent log now; check the plan again",
                plan.survivor_node_id
            ));
        }
        if !plan.blockers.is_empty() {
            let (text, metadata) = (plan.blockers.join("; "), [("shard_id", "0".to_owned())]);
            return Err(status_with_reason(
                Reason::RecoveryNotPossible,
                text,
                metadata,
            ));
        }

        let lost = plan.replicas.iter().filter(|replica| !replica.reachable);
        let request = RecoverMetaGroupRequest {
            lost_node_ids: lost.map(|replica| replica.node_id).collect(),
        };
        let survivor = NodeId(plan.survivor_node_id);
        let recovered = self.client(survivor)?.recover_meta_group(request).await;
        recovered.map_err(map_peer_error(survivor))?;
        Ok(RecoverShardResponse {
            node_id: survivor.0,
            replica_id: plan.survivor_replica_id,
        })
    }
}
