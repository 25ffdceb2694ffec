//! Members of a standby. They follow another cluster until they are promoted. Their state matches
//! the spec when all of them are ready.
//!
//! Invariant: a member restarts only while all others run, and a ready member only while all others
//! are ready. The log archive also has the members' data, but a majority of them stores that they
//! are a standby.

use crate::bootstrap;
use crate::desired::{DesiredState, Preflight};
use crate::members::Members;
use crate::observed::{ObservedState, Pod};
use crate::rolling_update::NO_WARM;
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    bootstrap::bootstrap_members(desired, observed, members, plan);
    for member in members.staying().filter(|member| !member.ready()) {
        let reason = "copying the data of the other cluster, or being promoted";
        plan.operation(OperationKind::Creating, Some(&member.name), reason, None);
        // Kubernetes may have reported a more precise reason.
        if !plan.has_blocker(&member.name) {
            plan.blocker(BlockerKind::Starting, Some(&member.name), reason);
        }
    }
    if desired.preflight != Preflight::Passed {
        return;
    }
    // The first member replicates the other cluster. If it cannot, no member is ready. Otherwise
    // restart it last, because it starts the replication from the beginning.
    let outdated = members.staying().filter(|member| member.outdated(desired));
    let Some(next) = outdated.min_by_key(|member| {
        if member.ready() {
            (true, u32::MAX - member.name.index())
        } else {
            (false, member.name.index())
        }
    }) else {
        return;
    };
    let updated = "restarting members with the new spec";
    plan.operation(
        OperationKind::RollingUpdate,
        Some(&next.name),
        updated,
        None,
    );
    if desired.update_strategy.paused {
        let reason = "spec.updateStrategy.paused is true";
        return plan.blocker(BlockerKind::RolloutPaused, None, reason);
    }
    if next.ready() && next.awaits_warm(desired) {
        return plan.blocker(BlockerKind::DisruptionNotAllowed, Some(&next.name), NO_WARM);
    }
    let min_ready_s = desired.update_strategy.min_ready_s;
    let may_be_alone = |pod: &Pod| {
        let rests = |since_s| observed.now_s.saturating_sub(since_s) >= min_ready_s;
        let is_well = !next.ready() || pod.ready_since_s.is_some_and(rests);
        pod.started && !pod.terminating && is_well
    };
    let mut others = members.staying().filter(|other| other.name != next.name);
    if let Some(other) = others.find(|other| !other.pod.is_some_and(may_be_alone)) {
        let reason = if next.ready() {
            format!("{} must be ready for {min_ready_s} s", other.name)
        } else {
            format!("{} is starting", other.name)
        };
        return plan.blocker(BlockerKind::Soaking, Some(&next.name), reason);
    }
    if let Some(pod) = next.pod.filter(|pod| !pod.terminating)
        && !plan.deletes(&next.name)
    {
        plan.step(Step::DeletePod {
            member: next.name.clone(),
            uid: pod.uid.clone(),
            force: false,
            why: "the member restarts with the new spec".to_owned(),
        });
    }
}
