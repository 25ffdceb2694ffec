//! Errors of admin calls, with the reason and the node that caused them.
//!
//! The meta group is the Raft group that has the nodes, the shard map and the settings. Most admin
//! changes are its commands.

use std::collections::BTreeMap;
use std::error::Error as _;

use carillon_api::error::{Failure, Reason};
use carillon_control::map::{MetaCommandError, MetaState, upgrade_blockers};
use carillon_core::ids::NodeId;
use carillon_peer::supported_by;
use carillon_proto::admin::GetDrainResponse;
use carillon_proto::internal::StatusResponse;
use carillon_routing::calls::CallError;
use carillon_routing::operation::OperationError;
use tonic::{Code, Status};

/// Maximum number of drain violations that an error lists.
const VIOLATIONS_LISTED_MAX: usize = 8;

pub(super) fn status_with_reason<const N: usize>(
    reason: Reason,
    message: String,
    metadata: [(&'static str, String); N],
) -> Status {
    let failure = Failure::new(reason, message);
    metadata
        .into_iter()
        .fold(failure, |failure, (key, value)| failure.with(key, value))
        .into_status()
}

/// The error of a command that the meta group has not answered.
pub(super) fn meta_error_to_status(error: OperationError) -> Status {
    match error {
        // These keep their own reasons. For example, after `OutcomeUnknown` the command may have
        // taken effect, which `NoLeader` would hide.
        OperationError::UpgradeNotFinalized { .. }
        | OperationError::OutcomeUnknown { .. }
        | OperationError::Internal(_) => Failure::from(error).into_status(),
        // The rest, such as a timeout, means that no leader has answered. The caller may retry.
        _ => status_with_reason(Reason::NoLeader, error.to_string(), []),
    }
}

/// The error of a command that the meta group has rejected.
pub(super) fn command_error_to_status(error: &MetaCommandError) -> Status {
    let reason = match error {
        MetaCommandError::UnknownNode { .. } => Reason::NodeNotFound,
        MetaCommandError::TooFewNodes { .. } | MetaCommandError::TooManyLost { .. } => {
            Reason::DrainUnsafe
        }
        MetaCommandError::NodeInUse { .. }
        | MetaCommandError::NodeHoldsReplicas { .. }
        | MetaCommandError::NodeIsMoving { .. } => Reason::NodeInUse,
        MetaCommandError::ShardHasMajority { .. }
        | MetaCommandError::NotASurvivor { .. }
        | MetaCommandError::ShardIsRecovering { .. } => Reason::RecoveryNotPossible,
        MetaCommandError::ClusterSettings(_)
        | MetaCommandError::InvalidSetting { .. }
        | MetaCommandError::TextTooLong { .. } => Reason::SettingOutOfRange,
        MetaCommandError::InvalidRule { .. } => Reason::InvalidRule,
        MetaCommandError::ReplicationFactorTooHigh { .. } => Reason::PlacementNotPossible,
        MetaCommandError::Managed { .. } => Reason::SettingManaged,
        MetaCommandError::WrongStep { .. } => Reason::MoveNotPossible,
        MetaCommandError::UnknownShard { .. } => Reason::ShardNotFound,
        MetaCommandError::Split(_) | MetaCommandError::ShardIsMoving { .. } => {
            Reason::SplitNotPossible
        }
        MetaCommandError::Merge(_) => Reason::MergeNotPossible,
        _ => Reason::PreconditionFailed,
    };
    status_with_reason(reason, error.to_string(), [])
}

/// Reasons why the cluster cannot upgrade to the next cluster version, the number that selects the
/// commands and formats of all nodes. `None` in `statuses` is a node that has not answered.
pub(super) fn next_version_blockers(
    meta: &MetaState,
    statuses: &BTreeMap<NodeId, Option<StatusResponse>>,
) -> Vec<String> {
    upgrade_blockers(meta, |node| statuses.get(&node)?.as_ref().map(supported_by))
}

pub(super) fn no_such_node(error: &CallError, node: NodeId) -> Status {
    let metadata = [("node_id", node.0.to_string())];
    status_with_reason(Reason::NodeNotFound, error.to_string(), metadata)
}

/// Converts an error of another node into one that names the node.
pub(super) fn map_peer_error(node: NodeId) -> impl Fn(Status) -> Status {
    move |status| {
        let reason = match status.code() {
            Code::NotFound => Reason::ReplicaNotFound,
            Code::Internal => Reason::NodeFailed,
            // Only a transport error has a source. So the node itself answered: it does not lead
            // the shard.
            Code::Unavailable if status.source().is_none() => Reason::NoLeader,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
                Reason::NodeUnreachable
            }
            _ => Reason::RejectedByNode,
        };
        let text = format!("node {node}: {}", status.message());
        let metadata = [("node_id", node.0.to_string())];
        status_with_reason(reason, text, metadata)
    }
}

/// Checks that the cluster exists: before that, no shard answers.
pub(super) fn check_cluster_exists(meta: &MetaState) -> Result<(), Failure> {
    let text = "the cluster does not exist yet; wait until its first nodes have created it";
    let missing = || Failure::new(Reason::PreconditionFailed, text);
    meta.exists().then_some(()).ok_or_else(missing)
}

/// Rejects a drain that would break something, and lists the violations.
pub(super) fn check_drain_safe(drain: &GetDrainResponse) -> Result<(), Status> {
    let violations = &drain.violations;
    if violations.is_empty() {
        return Ok(());
    }
    let named = violations.len().min(VIOLATIONS_LISTED_MAX);
    let more = match violations.len() - named {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    let text = format!(
        "{}{more}; set force to drain anyway",
        violations[..named].join("; ")
    );
    Err(status_with_reason(Reason::DrainUnsafe, text, []))
}
