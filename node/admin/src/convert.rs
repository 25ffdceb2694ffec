//! Conversions between types of `carillon-control` and `carillon.admin.v1`.

use carillon_control::map::{
    Merge, MergeReason, MergeStep, MoveReason, MoveStep, NodeState, Split, SplitReason,
};
use carillon_proto::admin as proto;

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
        MoveReason::ReplicationFactor => proto::MoveReason::ReplicationFactor,
        MoveReason::Rule => proto::MoveReason::Rule,
        MoveReason::LeaderZone => proto::MoveReason::LeaderZone,
        MoveReason::Rebalance => proto::MoveReason::Rebalance,
        MoveReason::Requested => proto::MoveReason::Requested,
        MoveReason::Merge => proto::MoveReason::Merge,
    }
}

/// The reason of a split.
pub(super) fn split_reason(reason: SplitReason) -> proto::SplitReason {
    match reason {
        SplitReason::Requested => proto::SplitReason::Requested,
        SplitReason::Size => proto::SplitReason::Size,
        SplitReason::Load => proto::SplitReason::Load,
        SplitReason::ShardsMin => proto::SplitReason::ShardsMin,
        SplitReason::Rule => proto::SplitReason::Rule,
        SplitReason::Source => proto::SplitReason::Source,
    }
}

/// A split, for the admin API.
pub(super) fn split_to_proto(split: &Split) -> proto::Split {
    proto::Split {
        shard_id: split.shard_id.0,
        new_shard_id: split.new_shard_id.0,
        slot: u32::from(split.slot.0),
        reason: split_reason(split.reason).into(),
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
