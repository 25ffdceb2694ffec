//! Admin calls for the placement: dry runs, the remaining work, and moves of single replicas. Has
//! no state.
//!
//! Only the meta group's leader observes the shards. So it calls [`plan_placement`] and
//! [`remaining_work`], and the other nodes ask it.
//!
//! The placement says which nodes have each shard's replicas and its leader. The controller, a loop
//! on the leader of the meta group, changes it by splits, merges and moves. A dry run predicts
//! these for a change without making it. The cluster has converged when no such work remains, and
//! all settings and rules are met. The epoch is the version of the shard map.

use carillon_api::error::Reason;
use carillon_clock::now;
use carillon_control::controller::{
    ClusterObservation, DryRunError, Forecast, PlacementChange, Plan, RequestedMove, dry_run,
};
use carillon_control::map::{CancelMove, META_SHARD, MetaCommandError, MetaState, OperatorCommand};
use carillon_control::placement::Zone;
use carillon_core::ids::{NodeId, ShardId};
use carillon_proto::admin::{
    CancelMoveRequest, CancelMoveResponse, MoveReplicaRequest, MoveReplicaResponse,
    PlacementSummary, PlanPlacementRequest, PlanPlacementResponse, PlannedLeader, PlannedMerge,
    PlannedMove, PlannedSplit, UnmetGoal,
};
use tonic::Status;

use crate::convert::{move_reason, split_reason};
use crate::errors::{map_peer_error, meta_error_to_status, status_with_reason};
use crate::quorum::{Statuses, quorums};
use crate::settings::{cluster_settings_change, forced_warnings};
use crate::{AdminService, META_TIMEOUT};

/// Maximum number of attempts to start a move while the shard map changes.
const MOVE_ATTEMPTS_MAX: u32 = 4;

impl AdminService {
    /// Asks the meta group's leader for the work after a change.
    pub(super) async fn plan_placement(
        &self,
        request: PlanPlacementRequest,
    ) -> Result<PlanPlacementResponse, Status> {
        let leader = self.leader(META_SHARD).await?;
        let answer = self.client(leader)?.plan_placement(request).await;
        answer.map_err(map_peer_error(leader))
    }

    /// Starts the move of a replica, unless the cluster would undo it.
    pub(super) async fn move_replica(
        &self,
        request: MoveReplicaRequest,
    ) -> Result<MoveReplicaResponse, Status> {
        // The caller's name for the event log. An invalid one fails only calls that write an event.
        let actor = self.actor.clone()?;
        let not_possible = |why: String| status_with_reason(Reason::MoveNotPossible, why, []);
        let RequestedMove { shard_id, from, to } = requested_move(request);
        // Fails if the shard does not exist.
        self.descriptor(shard_id).await?;

        let change = PlanPlacementRequest {
            replica_move: Some(request),
            ..PlanPlacementRequest::default()
        };
        let planned = self.plan_placement(change).await?;
        if !planned.rejection.is_empty() {
            return Err(not_possible(planned.rejection));
        }
        // A warning says that the controller would move the replica back.
        if let Some(warning) = planned.warnings.first().filter(|_| !request.force) {
            return Err(not_possible(format!("{warning}; or force the move")));
        }

        // The command names the epoch of the map, so it is built again if the map changes meanwhile.
        let mut attempts = 1;
        loop {
            let command = OperatorCommand {
                actor: actor.clone(),
                command: self
                    .current()
                    .await
                    .requested_move(shard_id, from, to, now()),
            };
            let deadline = tokio::time::Instant::now() + META_TIMEOUT;
            let reply = self.context.router.meta(command, deadline).await;
            match reply.map_err(meta_error_to_status)? {
                Ok(started) => {
                    return Ok(MoveReplicaResponse {
                        move_id: started.move_id.0,
                        warnings: planned.warnings,
                    });
                }
                Err(MetaCommandError::OtherEpoch { .. }) if attempts < MOVE_ATTEMPTS_MAX => {
                    attempts += 1;
                }
                Err(error) => return Err(not_possible(error.to_string())),
            }
        }
    }

    /// Cancels the move of a shard if that is still possible. Returns whether there was one.
    pub(super) async fn cancel_move(
        &self,
        request: CancelMoveRequest,
    ) -> Result<CancelMoveResponse, Status> {
        let shard = ShardId(request.shard_id);
        self.descriptor(shard).await?;
        let meta = self.current().await;
        let changed = match meta.moves.get(&shard).map(|running| running.move_id) {
            Some(move_id) => self.meta_as_caller(CancelMove { move_id }).await?,
            None => false,
        };
        Ok(CancelMoveResponse { changed })
    }
}

/// The remaining work of a plan that was made for this state.
pub fn remaining_work(meta: &MetaState, plan: &Plan) -> PlacementSummary {
    PlacementSummary {
        converged: plan.is_converged(meta),
        duration_s: plan.remaining.duration_s(&meta.settings),
        ..summary(meta, &plan.remaining)
    }
}

/// The remaining work that the meta group's leader reports, without the bytes that are sent
/// already. A plan for an older state proves no convergence.
pub(super) fn reported_work(meta: &MetaState, statuses: &Statuses) -> Option<PlacementSummary> {
    let leader = quorums(statuses).get(&META_SHARD)?.leader;
    let mut work = statuses.get(&leader)?.as_ref()?.placement.clone()?;
    work.converged &= work.map_epoch >= meta.map.epoch.0;
    for sent in statuses.values().flatten().flat_map(|one| &one.sending) {
        let running = meta.moves.get(&ShardId(sent.shard_id));
        let target = running.and_then(|running| running.add);
        if target.is_some_and(|target| target.node_id.0 == sent.target_node_id) {
            work.bytes = work.bytes.saturating_sub(sent.sent_bytes);
        }
    }
    Some(work)
}

/// Answers `PlanPlacement` from the state and the observation of the meta group's leader.
pub fn plan_placement(
    meta: &MetaState,
    observed: &ClusterObservation,
    request: PlanPlacementRequest,
) -> PlanPlacementResponse {
    try_plan_placement(meta, observed, request).unwrap_or_else(|error| PlanPlacementResponse {
        rejection: error.to_string(),
        ..PlanPlacementResponse::default()
    })
}

fn try_plan_placement(
    meta: &MetaState,
    observed: &ClusterObservation,
    request: PlanPlacementRequest,
) -> Result<PlanPlacementResponse, DryRunError> {
    let change = PlacementChange {
        added_nodes: request.added_nodes,
        added_zones: request.added_node_zones.into_iter().map(Zone).collect(),
        settings: cluster_settings_change(request.settings.unwrap_or_default())?,
        removed_nodes: request.removed_node_ids.into_iter().map(NodeId).collect(),
        more_removed_nodes: request.more_removed_nodes,
        requested_move: request.replica_move.map(requested_move),
    };
    let result = dry_run(meta, observed, &change)?;

    let forecast = &result.forecast;
    // In the API, 0 stands for no node, as in a move that only adds or only removes a replica.
    let id = |node: Option<NodeId>| node.map_or(0, |node| node.0);
    let splits = forecast.splits.iter().map(|split| PlannedSplit {
        shard_id: split.shard_id.0,
        slot: u32::from(split.slot.0),
        reason: split_reason(split.reason).into(),
    });
    let merges = forecast.merges.iter().map(|merge| PlannedMerge {
        shard_id: merge.shard_id.0,
        absorbed_shard_id: merge.absorbed_shard_id.0,
    });
    let moves = forecast.moves.iter().map(|one| PlannedMove {
        shard_id: one.shard_id.0,
        source_node_id: id(one.from),
        target_node_id: id(one.to),
        reason: move_reason(one.reason).into(),
        bytes: one.bytes,
    });
    let leaders = forecast.leaders.iter().map(|leader| PlannedLeader {
        shard_id: leader.shard_id.0,
        source_node_id: id(leader.from),
        target_node_id: leader.to.0,
    });

    let mut warnings = forced_warnings(meta, &change.settings);
    warnings.extend(result.undone.clone());
    Ok(PlanPlacementResponse {
        rejection: String::new(),
        summary: Some(PlacementSummary {
            converged: !forecast.has_work() && forecast.unmet.is_empty(),
            duration_s: result.duration_s,
            ..summary(meta, forecast)
        }),
        splits: splits.collect(),
        merges: merges.collect(),
        moves: moves.collect(),
        leaders: leaders.collect(),
        added_node_ids: result.added_nodes.iter().map(|node| node.0).collect(),
        removed_node_ids: result.removed_nodes.iter().map(|node| node.0).collect(),
        warnings,
    })
}

fn requested_move(request: MoveReplicaRequest) -> RequestedMove {
    RequestedMove {
        shard_id: ShardId(request.shard_id),
        from: NodeId(request.source_node_id),
        to: NodeId(request.target_node_id),
    }
}

/// The totals of a forecast, without its convergence and its duration.
fn summary(meta: &MetaState, forecast: &Forecast) -> PlacementSummary {
    let unmet = forecast.unmet.iter().map(|goal| UnmetGoal {
        rule: goal.rule.clone().unwrap_or_default(),
        shard_id: goal.shard_id.map_or(0, |shard| shard.0),
        reason: goal.reason.clone(),
    });
    PlacementSummary {
        splits: forecast.splits.len() as u32,
        merges: forecast.merges.len() as u32,
        moves: forecast.moves.len() as u32,
        leader_changes: forecast.leaders.len() as u32,
        bytes: forecast.bytes(),
        unmet: unmet.collect(),
        notes: forecast.notes.clone(),
        rebalancing_paused: forecast.rebalancing_paused.clone().unwrap_or_default(),
        map_epoch: meta.map.epoch.0,
        ..PlacementSummary::default()
    }
}
