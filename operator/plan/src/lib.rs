//! Plans the next steps of the operator from the desired and the observed state of a Carillon
//! cluster: [`plan()`].
//!
//! A plan uses no memory of earlier plans. All persistent state is in the cluster: node states,
//! annotations of volume claims, revisions of Pods, and the status. So an operator may stop at any time, and
//! another one continues.
//!
//! A *member* is a Pod with its volumes. Its *node* is the Carillon process in that Pod. A *step* is one
//! change, and a *blocker* says why another change must wait.
//!
//! A *revision* is the hash of the spec that a Pod runs. A volume is *released* by an annotation of
//! its claim. A *restore in place* starts the members on new volumes; the other set is *inactive*.
//!
//! Invariants:
//! * A plan makes a member unavailable only while the other replicas of its shards are available
//!   (module `disruptions`). Only a hibernation stops all (module `hibernation`).
//! * A failed or paused revision reaches no further member (module `rollout`).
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
mod cluster_role;
mod data_loss;
mod desired;
mod disruptions;
mod hibernation;
mod leaving;
mod members;
mod mismatches;
mod moves;
mod nodes;
mod observed;
mod restore;
mod rolling_update;
mod rollout;
pub mod scaling;
mod settings;
mod steps;
pub mod versions;
pub mod views;
pub mod volume_sets;
mod volumes;

pub use cluster_role::was_standby;
pub use desired::{
    Candidate, DesiredState, EarlierRevision, Placement, Places, Preflight, Replacement, Revisions,
    Role, Size, UpdateStrategy, Verdict,
};
pub use disruptions::evictable;
pub use members::{Member, MemberDisposition, Members, MoveReason};
pub use observed::{
    Canary, CanaryClients, Claim, ClusterObservation, ClusterSettings, Disk, Drain, Host, HostName,
    Inactive, InactiveClaim, MemberName, NodeId, NodeObservation, NodeState, ObservedState,
    PlacementState, Pod, Revision, Rule, ShardSettings, Subject, Uid, Volume, WarmClaim,
};
pub use observed::{ClusterRole, Mismatch, Promotion};
use rollout::Rollout;
pub use rollout::{candidate, rolled_out};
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

    // The hibernation waits for a member whose claim was deleted. The ordinary plan moves its data.
    if desired.hibernated {
        hibernation::report_delay(observed, &mut plan);
    }
    if let Some(reason) = &desired.unsupported_upgrade {
        plan.blocker(BlockerKind::UnsupportedUpgrade, None, reason.clone());
    }
    report_preflight(desired, observed, &mut plan);

    let members = Members::of(desired, observed);
    let rollout = Rollout::of(desired, observed, &members);
    rollout.report(&mut plan);

    // These four apply in every phase below, also during a restore. `seal` tells the first members
    // that the cluster exists, so that they create no second one on emptied volumes. The others
    // delete ended Pods, and second volumes that no member will use.
    bootstrap::seal(observed, &mut plan);
    bootstrap::clear_ended(observed, &mut plan);
    volumes::clear_stale(observed, &mut plan);
    volumes::clear_unbound_warm(desired, &members, &mut plan);

    // A restore in place replaces all members, so no other change runs beside it.
    if observed.awaits_restore && desired.preflight == Preflight::Passed {
        restore::begin(desired, &mut plan);
        return plan;
    }
    // Pods on inactive volumes have the names of the members, so they must end before others start.
    if restore::stop_inactive(desired, observed, &members, &mut plan) {
        return plan;
    }
    restore::clear_inactive(desired, observed, &members, &mut plan);
    // The restore has begun, and the new members do not serve yet.
    if let Some(old) = &observed.replacing {
        restore::run(desired, observed, &members, old, &mut plan);
        volumes::grow(desired, &members, &mut plan);
        return plan;
    }

    volumes::grow(desired, &members, &mut plan);
    moves::report(desired, &members, &mut plan);
    // No cluster exists yet, so there is no data to protect and no node to ask.
    if observed.existing_cluster_id.is_none() {
        volumes::clear_unused(&members, observed, &mut plan);
        nodes::report_stuck_pods(&members, &mut plan);
        bootstrap::create_cluster(desired, observed, &members, &mut plan);
        rolling_update::replace_broken(desired, observed, (&members, &rollout), &mut plan);
        return plan;
    }

    plan_existing_cluster(desired, observed, (&members, &rollout), &mut plan);
    rollout.renew_deadlines(&mut plan);
    // This comes last, because it leaves out the members whose Pods the plan replaces.
    rollout.mark_revisions(&mut plan);
    plan
}

/// Reports a preflight that runs or has failed. The preflight checks that Pods of a new spec can start.
fn report_preflight(desired: &DesiredState, observed: &ObservedState, plan: &mut Plan) {
    match &desired.preflight {
        Preflight::Passed => {}
        Preflight::Running if observed.awaits_restore => {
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
}

/// Plans for a cluster that has its ID. While it is unreachable, the plan only provides Pods and volumes.
fn plan_existing_cluster<'a>(
    desired: &'a DesiredState,
    observed: &'a ObservedState,
    (members, rollout): (&'a Members<'a>, &'a Rollout<'a>),
    plan: &mut Plan,
) {
    if let Some(reason) = mismatches::contradiction(desired, observed, members) {
        plan.blocker(BlockerKind::DataMismatch, None, reason);
    }
    let mismatch = mismatches::of_spec(desired, observed, members);

    // The role comes before new members: a failover must not depend on a step that a quota may
    // reject. It is left alone in two cases, in which the spec's role is meant for another cluster.
    // Either a restore in place waits, or the data did not begin as `spec.restore` says.
    if let Ok(cluster) = &observed.cluster
        && !observed.awaits_restore
        && !matches!(mismatch, Some(Mismatch::Origin(_)))
    {
        // The role is primary or standby. A standby is a read-only copy of another cluster.
        cluster_role::plan(desired, &cluster.role, plan);
    }

    bootstrap::recreate_missing(desired, observed, members, plan);
    bootstrap::add_members(desired, observed, members, plan);

    match &observed.cluster {
        Err(reason) => {
            rolling_update::replace_broken(desired, observed, (members, rollout), plan);
            data_loss::report(desired, observed, members, plan);
            nodes::report_stuck_pods(members, plan);
            plan.blocker(BlockerKind::ClusterUnreachable, None, reason);
        }
        Ok(cluster) => {
            // A node answers, but the cluster has no quorum. Lost volumes may be the cause.
            if cluster.meta_leader.is_none() {
                data_loss::report(desired, observed, members, plan);
            }

            // Records on each claim the node whose data it has.
            volumes::mark(desired, members, cluster, plan);
            settings::plan(desired, observed, cluster, members, plan);
            // The canary must be set before `rolling_update` returns its member to service.
            // It is the first node with a change, and only chosen clients connect to it.
            canary::plan(desired, observed, cluster, (members, rollout), plan);
            nodes::remove_stale_nodes(members, cluster, plan);

            // Otherwise the next claim would get the class of the stable revision again.
            if rollout.may_spread() {
                volumes::clear_unused(members, observed, plan);
            }
            // Deletes Pods that still wait for a better place although their move has ended.
            moves::clear_unplaced(members, plan);
            leaving::plan(desired, observed, members, plan);
            rolling_update::replace_broken(desired, observed, (members, rollout), plan);
            rolling_update::plan(desired, observed, cluster, (members, rollout), plan);
        }
    }

    nodes::report_unready(desired, observed, members, plan);

    // A node that does not use its new store yet is usual during a rollout, so report that only afterwards.
    if let Some(Mismatch::Pending(reason)) = mismatch
        && plan.is_empty()
    {
        plan.blocker(BlockerKind::Starting, None, reason.clone());
    }
}
