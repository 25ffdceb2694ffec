//! Plans the next steps of the operator from the desired and the observed state of a Carillon
//! cluster: [`plan()`].
//!
//! A plan uses no memory of earlier plans. All persistent state is in the cluster: node states,
//! annotations of volume claims, and revisions of Pods. So an operator may stop at any time, and
//! another one continues.
//!
//! Invariants:
//! * A plan makes at most one member unavailable, and none while another member with replicas is
//!   unavailable (module `rolling_update`). Only a hibernation stops all (module `hibernation`).
//! * A volume is deleted only after it was released. It is released only when the cluster has no
//!   data on it (module `leaving`). Only a confirmed restore deletes data, once the restored
//!   cluster serves (module `restore`).
//! * The members create one cluster. Another ID needs a restore (module `volume_sets`).
//! * However many volumes others delete, the operator runs at most twice the desired number of
//!   members for them (module `members`).
//! * If the observed state matches the desired one, the plan is empty: no steps and no blockers.
//!
//! Every step may fail, be late, or be done already. The executor observes again after each step. A
//! step for which [`Step::disrupts`] is true runs only if a plan from fresh reads still contains
//! it.
//!
//! The crate has no dependencies, so that its simulation in `tests/plan` compiles quickly with
//! optimizations.

mod bootstrap;
mod canary;
mod data_loss;
mod desired;
mod hibernation;
mod leaving;
mod members;
mod mismatches;
mod moves;
mod nodes;
mod observed;
mod restore;
mod roles;
mod rolling_update;
pub mod scaling;
mod settings;
mod steps;
pub mod versions;
pub mod volume_sets;
mod volumes;

pub use canary::rolled_out;
pub use desired::{
    DesiredState, Placement, Places, Preflight, Replacement, Role, Size, UpdateStrategy,
};
pub use members::{Member, MemberDisposition, Members, MoveReason};
pub use observed::{
    Canary, CanaryClients, Claim, ClusterObservation, ClusterSettings, Disk, Drain, Host, HostName,
    Inactive, InactiveClaim, MemberName, NodeId, NodeObservation, NodeState, ObservedState,
    PlacementState, Pod, Revision, Rule, ShardSettings, Subject, Uid, Volume, WarmClaim,
};
pub use observed::{ClusterRole, Mismatch, Promotion};
pub use roles::was_standby;
pub use settings::{Capacity, Obstacle};
pub use steps::{Blocker, BlockerKind, Operation, OperationKind, Plan, RoleChange, Start, Step};

/// Returns the steps that are safe now, in order, and the blockers of the others.
pub fn plan(desired: &DesiredState, observed: &ObservedState) -> Plan {
    let mut plan = Plan::default();
    if desired.paused {
        plan.blocker(BlockerKind::Paused, None, "spec.paused is true");
        return plan;
    }
    if desired.stops(observed) {
        hibernation::stop(observed, &mut plan);
        return plan;
    }
    if desired.hibernated {
        hibernation::report_delay(observed, &mut plan);
    }
    if let Some(reason) = &desired.unsupported_upgrade {
        plan.blocker(BlockerKind::UnsupportedUpgrade, None, reason.clone());
    }
    match &desired.preflight {
        Preflight::Passed => {}
        Preflight::Running if observed.is_replaced => {
            let reason = "a Pod reads and verifies all files of the backup";
            plan.operation(OperationKind::Restoring, None, reason, None);
            plan.blocker(BlockerKind::PreflightRunning, None, reason);
        }
        Preflight::Running => {
            let reason = "a Pod checks the new spec";
            plan.operation(OperationKind::RollingUpdate, None, reason, None);
            plan.blocker(BlockerKind::PreflightRunning, None, reason);
        }
        Preflight::Failed(reason) => plan.blocker(BlockerKind::PreflightFailed, None, reason),
    }
    let members = Members::of(desired, observed);
    bootstrap::seal(observed, &mut plan);
    bootstrap::clear_ended(observed, &mut plan);
    volumes::clear_stale(observed, &mut plan);
    if observed.is_replaced && desired.preflight == Preflight::Passed {
        restore::begin(desired, &mut plan);
        return plan;
    }
    if restore::stop_inactive(desired, observed, &members, &mut plan) {
        return plan;
    }
    restore::clear_inactive(desired, observed, &members, &mut plan);
    if let Some(old) = &observed.replacing {
        restore::run(desired, observed, &members, old, &mut plan);
        volumes::grow(desired, &members, &mut plan);
        return plan;
    }
    volumes::grow(desired, &members, &mut plan);
    moves::report(desired, &members, &mut plan);
    if observed.cluster_made.is_none() {
        volumes::clear_unused(observed, &mut plan);
        nodes::troubles(&members, &mut plan);
        bootstrap::create_cluster(desired, observed, &members, &mut plan);
        rolling_update::replace_broken(desired, &members, observed, &mut plan);
        return plan;
    }
    if let Some(reason) = mismatches::contradiction(desired, observed, &members) {
        plan.blocker(BlockerKind::DataMismatch, None, reason);
    }
    let mismatch = mismatches::of_spec(desired, observed, &members);
    // A failover must not depend on a new member, which a quota may reject. With a restore in
    // place, the role of the spec is that of the restored cluster.
    if let Ok(cluster) = &observed.cluster
        && !observed.is_replaced
        && !matches!(mismatch, Some(Mismatch::Origin(_)))
    {
        roles::plan(desired, &cluster.role, &mut plan);
    }
    bootstrap::restore(desired, observed, &members, &mut plan);
    bootstrap::add(desired, observed, &members, &mut plan);
    match &observed.cluster {
        Err(reason) => {
            rolling_update::replace_broken(desired, &members, observed, &mut plan);
            data_loss::report(desired, observed, &members, &mut plan);
            nodes::troubles(&members, &mut plan);
            let reason = format!("{reason}. {}", data_loss::advice(desired));
            plan.blocker(BlockerKind::ClusterUnreachable, None, reason);
        }
        Ok(cluster) => {
            if cluster.meta_leader.is_none() {
                data_loss::report(desired, observed, &members, &mut plan);
            }
            volumes::mark(desired, &members, cluster, &mut plan);
            settings::plan(desired, observed, cluster, &members, &mut plan);
            canary::plan(desired, observed, cluster, &members, &mut plan);
            nodes::stale_nodes(&members, cluster, &mut plan);
            moves::clear_unplaced(&members, &mut plan);
            leaving::plan(desired, observed, &members, &mut plan);
            rolling_update::replace_broken(desired, &members, observed, &mut plan);
            rolling_update::plan(desired, observed, cluster, &members, &mut plan);
        }
    }
    nodes::unready(desired, observed, &members, &mut plan);
    // Such a mismatch is usual during a rollout, and ends with it.
    if let Some(Mismatch::Pending(reason)) = mismatch
        && plan.is_empty()
    {
        plan.blocker(BlockerKind::Starting, None, reason.clone());
    }
    plan
}
