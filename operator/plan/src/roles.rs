//! Promotes and demotes a cluster as its spec says. In all other respects a standby is an ordinary
//! cluster.
//!
//! Invariant: a failover is never cancelled or turned into a switchover. It may have been requested
//! in an emergency, without the spec.

use crate::desired::DesiredState;
use crate::observed::{ClusterRole, Promotion};
use crate::steps::{BlockerKind, OperationKind, Plan, RoleChange, Step};

pub fn plan(desired: &DesiredState, role: &ClusterRole, plan: &mut Plan) {
    let change = match (role, desired.promotion) {
        (ClusterRole::Standby { promotion, .. }, wanted) if *promotion < wanted => {
            wanted.map(RoleChange::Promote)
        }
        (ClusterRole::Standby { promotion, .. }, None) => {
            (*promotion == Some(Promotion::Switchover)).then_some(RoleChange::CancelPromotion)
        }
        (ClusterRole::Primary, _) if desired.demoted => Some(RoleChange::Demote),
        (ClusterRole::Demoting | ClusterRole::Demoted, _) if !desired.demoted => {
            Some(RoleChange::CancelDemotion)
        }
        _ => None,
    };
    if let Some(change) = change {
        plan.step(Step::ChangeRole(change));
    }
    let step = match role {
        ClusterRole::Standby {
            loaded_percent: Some(percent),
            ..
        } => {
            let step = "the standby loads a base backup of its source";
            plan.operation(OperationKind::Restoring, None, step, Some(*percent));
            return plan.blocker(BlockerKind::Restoring, None, step);
        }
        ClusterRole::Standby {
            promotion: Some(Promotion::Switchover),
            ..
        } => "the switchover waits for the final checkpoint: set spec.demoted on the source",
        ClusterRole::Standby {
            promotion: Some(Promotion::Failover),
            ..
        } => "the standby replays the rest of the log archive",
        ClusterRole::Standby { .. } if desired.demoted => {
            let reason = "spec.demoted is true, but this is a standby: set it on the source";
            return plan.blocker(BlockerKind::WrongRole, None, reason);
        }
        ClusterRole::Replaced { by } if !desired.demoted => {
            let reason = format!(
                "cluster {by} has taken over, so this one accepts no writes again: recreate it as \
                 a standby of that cluster"
            );
            return plan.blocker(BlockerKind::WrongRole, None, reason);
        }
        ClusterRole::Promoting => "the shards begin to accept writes",
        ClusterRole::Demoting => "writes stop, and the log archive gets the final checkpoint",
        ClusterRole::Resuming => "the demotion is being cancelled",
        ClusterRole::Primary
        | ClusterRole::Standby { .. }
        | ClusterRole::Demoted
        | ClusterRole::Replaced { .. } => return,
    };
    plan.operation(OperationKind::ChangingRole, None, step, None);
    plan.blocker(BlockerKind::ChangingRole, None, step);
}
