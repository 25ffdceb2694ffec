//! Conversions between types of `carillon-control` and `carillon.admin.v1`.

use carillon_control::map::{
    ClusterSettings, ClusterSettingsChange, Merge, MergeReason, MergeStep, MoveReason, MoveStep,
    NodeState, Split, SplitReason,
};
use carillon_control::placement::Zone;
use carillon_proto::admin as proto;
use carillon_proto::admin::UpdateClusterSettingsRequest;

/// `None` for an unspecified state.
pub(super) fn node_state_from_proto(state: proto::NodeState) -> Option<NodeState> {
    Some(match state {
        proto::NodeState::Unspecified => return None,
        proto::NodeState::Active => NodeState::Active,
        proto::NodeState::Cordoned => NodeState::Cordoned,
        proto::NodeState::Draining => NodeState::Draining,
        proto::NodeState::Decommissioning => NodeState::Decommissioning,
        proto::NodeState::Lost => NodeState::Lost,
    })
}

/// The state of a node; unspecified when the node is not registered.
pub(super) fn node_state_to_proto(state: Option<NodeState>) -> proto::NodeState {
    match state {
        None => proto::NodeState::Unspecified,
        Some(NodeState::Active) => proto::NodeState::Active,
        Some(NodeState::Cordoned) => proto::NodeState::Cordoned,
        Some(NodeState::Draining) => proto::NodeState::Draining,
        Some(NodeState::Decommissioning) => proto::NodeState::Decommissioning,
        Some(NodeState::Lost) => proto::NodeState::Lost,
    }
}

/// The cluster settings, for the admin API.
pub(super) fn cluster_settings_to_proto(settings: &ClusterSettings) -> proto::ClusterSettings {
    proto::ClusterSettings {
        unavailable_after_s: settings.unavailable_after_s,
        lost_after_s: settings.lost_after_s,
        concurrent_moves_max: settings.concurrent_moves_max,
        concurrent_moves_per_node_max: settings.concurrent_moves_per_node_max,
        lost_nodes_max: settings.lost_nodes_max,
        snapshot_kib_per_s_max: settings.snapshot_kib_per_s_max,
        rebalance: settings.rebalance,
        split_size_gib: settings.split_size_gib,
        split_load_commands_per_s: settings.split_load_commands_per_s,
        shards_min: settings.shards_min,
        finalize_upgrade_after_s: settings.finalize_upgrade_after_s,
        preferred_leader_zone: settings.preferred_leader_zone.0.clone(),
    }
}

/// The phase of a move.
pub(super) fn move_phase(step: MoveStep) -> proto::MovePhase {
    match step {
        MoveStep::CatchingUp => proto::MovePhase::CatchingUp,
        MoveStep::ChangingVoters { .. } => proto::MovePhase::ChangingVoters,
        MoveStep::Cancelling => proto::MovePhase::Cancelling,
    }
}

/// The reason of a move.
pub(super) fn move_reason(reason: MoveReason) -> proto::MoveReason {
    match reason {
        MoveReason::Repair => proto::MoveReason::Repair,
        MoveReason::Drain => proto::MoveReason::Drain,
        MoveReason::Rebalance => proto::MoveReason::Rebalance,
        MoveReason::Requested => proto::MoveReason::Requested,
        MoveReason::Merge => proto::MoveReason::Merge,
    }
}

/// A split, for the admin API.
pub(super) fn split_to_proto(split: &Split) -> proto::Split {
    proto::Split {
        shard_id: split.shard_id.0,
        new_shard_id: split.new_shard_id.0,
        slot: u32::from(split.slot.0),
        reason: match split.reason {
            SplitReason::Requested => proto::SplitReason::Requested,
            SplitReason::Size => proto::SplitReason::Size,
            SplitReason::Load => proto::SplitReason::Load,
            SplitReason::Source => proto::SplitReason::Source,
        }
        .into(),
        started_at_ms: split.started_at.0,
    }
}

/// A merge, for the admin API.
pub(super) fn merge_to_proto(merge: &Merge) -> proto::Merge {
    proto::Merge {
        merge_id: merge.merge_id.0,
        shard_id: merge.shard_id.0,
        absorbed_shard_id: merge.absorbed_shard_id.0,
        phase: match merge.step {
            MergeStep::Colocating => proto::MergePhase::Colocating,
            MergeStep::Preparing => proto::MergePhase::Preparing,
            MergeStep::Committing => proto::MergePhase::Committing,
            MergeStep::RollingBack => proto::MergePhase::RollingBack,
        }
        .into(),
        reason: match merge.reason {
            MergeReason::Requested => proto::MergeReason::Requested,
            MergeReason::Small => proto::MergeReason::Size,
            MergeReason::Source => proto::MergeReason::Source,
        }
        .into(),
        started_at_ms: merge.started_at.0,
    }
}

/// The settings that a request changes.
pub(super) fn cluster_settings_change(
    request: &UpdateClusterSettingsRequest,
) -> ClusterSettingsChange {
    ClusterSettingsChange {
        unavailable_after_s: request.unavailable_after_s,
        lost_after_s: request.lost_after_s,
        concurrent_moves_max: request.concurrent_moves_max,
        concurrent_moves_per_node_max: request.concurrent_moves_per_node_max,
        lost_nodes_max: request.lost_nodes_max,
        snapshot_kib_per_s_max: request.snapshot_kib_per_s_max,
        rebalance: request.rebalance,
        split_size_gib: request.split_size_gib,
        split_load_commands_per_s: request.split_load_commands_per_s,
        shards_min: request.shards_min,
        finalize_upgrade_after_s: request.finalize_upgrade_after_s,
        preferred_leader_zone: request.preferred_leader_zone.clone().map(Zone),
    }
}
