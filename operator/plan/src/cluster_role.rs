//! Promotes and demotes a cluster as its spec says. In all other respects a standby is an ordinary
//! cluster.
//!
//! A *standby* is a read-only cluster that replays the log archive of its *source*. In a
//! *switchover*, the source is *demoted*: it stops all writes and archives a final checkpoint. The
//! standby is *promoted* when it has that, so nothing is lost. A *failover* promotes it without
//! waiting. The source is then *replaced*.
//!
//! `spec.role: Standby` on a cluster that accepts writes is ambiguous. If the spec has just
//! changed, it asks for a demotion. If the cluster was a standby, it was promoted without the spec,
//! and must keep serving. The status stores [`was_standby`] to tell the two apart.
//!
//! Invariants:
//! * A failover is never cancelled, turned into a switchover, or followed by a demotion that the
//!   spec has not asked for since. It may have been requested in an emergency, without the spec.
//! * A new ImCluster demotes no cluster that it finds on retained volumes.
//! * A replaced cluster keeps its role, whatever the spec says.

use crate::desired::{DesiredState, Role};
use crate::observed::{ClusterRole, ObservedState, Promotion};
use crate::steps::{BlockerKind, OperationKind, Plan, RoleChange, Step};

/// Returns whether the cluster is a standby, or was one since the spec last said otherwise, for the
/// status. [`Role::Standby`] then does not ask for a demotion.
pub fn was_standby(desired: &DesiredState, observed: &ObservedState) -> bool {
    match observed.cluster.as_ref().map(|cluster| &cluster.role) {
        Ok(ClusterRole::Standby { .. } | ClusterRole::Promoting) => true,
        // A promoted standby keeps the flag until the spec names another role.
        Ok(_) => expects_standby(desired) && desired.role == Role::Standby,
        // The cluster is unreachable, so the stored value stays.
        Err(_) => expects_standby(desired),
    }
}

/// Whether the cluster should be a standby already. A primary then is an error, and is not demoted.
fn expects_standby(desired: &DesiredState) -> bool {
    // A new ImCluster has no stored value. If it asks for a standby, it expects to find one.
    desired.was_standby.unwrap_or(desired.role == Role::Standby)
}

/// Returns why no new cluster is created with this role. The spec's role may be left over from an
/// earlier cluster. `restores` says whether the first members start from a backup.
pub fn creation_blocker(desired: &DesiredState) -> Option<&'static str> {
    match (desired.role, desired.restores) {
        (Role::Standby, false) => Some(
            "a new standby needs a source: create the ImCluster again with spec.restore, or set \
             spec.role to Primary for an empty cluster",
        ),
        (Role::PrimaryByFailover, true) => Some(
            "a new cluster cannot fail over: set spec.role to Standby to replicate the source in \
             spec.restore, or to Primary to restore its backup",
        ),
        _ => None,
    }
}

/// Requests the change that gives the cluster the spec's role, and reports a change in progress.
pub fn plan(desired: &DesiredState, role: &ClusterRole, plan: &mut Plan) {
    // `None` if the cluster should accept no writes. The order is `None` < switchover < failover, so a
    // standby is asked only for a stronger promotion than it has.
    let wanted = match desired.role {
        Role::Standby => None,
        Role::Primary => Some(Promotion::Switchover),
        Role::PrimaryByFailover => Some(Promotion::Failover),
    };

    let change = match (role, wanted) {
        (ClusterRole::Standby { promotion, .. }, _) if *promotion < wanted => {
            wanted.map(RoleChange::Promote)
        }
        (ClusterRole::Standby { promotion, .. }, None) => {
            // Only a switchover is cancelled; a failover continues.
            (*promotion == Some(Promotion::Switchover)).then_some(RoleChange::CancelPromotion)
        }
        (ClusterRole::Primary, None) if !expects_standby(desired) => Some(RoleChange::Demote),
        (ClusterRole::Demoting | ClusterRole::Demoted, Some(_)) => Some(RoleChange::CancelDemotion),
        _ => None,
    };
    if let Some(change) = change {
        plan.step(Step::ChangeRole(change));
    }

    // Report the progress, or why the cluster cannot get the role. These reports concern the whole
    // cluster, so they pass `None` as the member.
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
        } => {
            "the switchover waits for the final checkpoint: set spec.role of the source to Standby"
        }
        ClusterRole::Standby {
            promotion: Some(Promotion::Failover),
            ..
        } => "the standby replays the rest of the log archive",
        ClusterRole::Primary if wanted.is_none() && expects_standby(desired) => {
            let reason = "spec.role is Standby, but the cluster accepts writes: it was promoted, or \
                          its volumes are those of a primary. Set spec.role to Primary; for a new \
                          standby, delete the ImCluster and its volume claims";
            return plan.blocker(BlockerKind::WrongRole, None, reason);
        }
        ClusterRole::Replaced { by } if wanted.is_some() => {
            let reason = format!(
                "cluster {by} has taken over, so this one accepts no writes again: send the \
                 clients there, and recreate this one as its standby"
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
