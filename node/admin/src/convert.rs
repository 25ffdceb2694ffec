//! Conversions between types of `carillon-control` and `carillon.admin.v1`.
//!
//! `twin!` is a `match` that maps each listed variant to the one with the same name. The arms after
//! a `;` are the exceptions. The `match` is exhaustive, so a new variant does not compile until it
//! is listed here.

use carillon_control::map::{
    Merge, MergeReason, MergeStep, MoveReason, MoveStep, NodeState, Split, SplitReason,
};
use carillon_proto::{admin as proto, twin};

/// `None` for an unspecified state.
pub(super) fn node_state_from_proto(state: proto::NodeState) -> Option<NodeState> {
    Some(twin!(state, proto::NodeState => NodeState {
        Active, Cordoned, Draining, Decommissioning, Lost;
        Unspecified => return None,
    }))
}

/// The state of a node; unspecified when the node is not registered.
pub(super) fn node_state_to_proto(state: Option<NodeState>) -> proto::NodeState {
    let Some(state) = state else {
        return proto::NodeState::Unspecified;
    };
    twin!(state, NodeState => proto::NodeState {
        Active, Cordoned, Draining, Decommissioning, Lost,
    })
}

/// The phase of a move.
pub(super) fn move_phase(step: MoveStep) -> proto::MovePhase {
    twin!(step, MoveStep => proto::MovePhase { CatchingUp, ChangingVoters, Cancelling })
}

/// The reason of a move.
pub(super) fn move_reason(reason: MoveReason) -> proto::MoveReason {
    twin!(reason, MoveReason => proto::MoveReason {
        Repair, Drain, ReplicationFactor, Rule, LeaderZone, Rebalance, Requested, Merge,
    })
}

/// The reason of a split.
pub(super) fn split_reason(reason: SplitReason) -> proto::SplitReason {
    twin!(reason, SplitReason => proto::SplitReason {
        Requested, Size, Load, ShardsMin, Rule, Source,
    })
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
        phase: twin!(merge.step, MergeStep => proto::MergePhase {
            Colocating, Preparing, Committing, RollingBack,
        })
        .into(),
        reason: twin!(merge.reason, MergeReason => proto::MergeReason {
            Requested, Source;
            Small => proto::MergeReason::Size,
        })
        .into(),
        started_at_ms: merge.started_at.0,
    }
}
