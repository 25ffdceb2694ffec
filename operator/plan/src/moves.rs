//! Members that must move, because their volumes or their place no longer fit. A volume cannot move.
//! So the plan adds a new member, and then removes the old one like a surplus member.
//! [`Members::of`] selects that member.
//!
//! A *member* is a Pod with its volumes. It is *superseded* if the spec asks for another storage
//! class or node pool. Its *place* is its zone or Kubernetes node. A *repair* is the move of a
//! member that shares its place although a free one exists.
//!
//! Invariants:
//! * One move starts at a time, and only while all members serve.
//! * The old member keeps its replicas until the new one has joined. Until then the old spec undoes
//!   the move.

use crate::desired::DesiredState;
use crate::members::Members;
use crate::observed::{ObservedState, Pod};
use crate::rollout::Rollout;
use crate::steps::{BlockerKind, Plan, Step};

/// Returns why a member that moves must keep its replicas for now.
pub fn blocker(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
) -> Option<(BlockerKind, String)> {
    // The member that moves is leaving. So the count reaches `desired.nodes` only with its
    // successor.
    let serving = members
        .staying()
        .filter(|member| member.is_serving())
        .count();
    if serving < desired.nodes as usize {
        let reason = "it keeps its replicas until its successor and all other members serve";
        return Some((BlockerKind::DisruptionNotAllowed, reason.to_owned()));
    }
    // As in a rollout, members of the new spec must first stay healthy for some time.
    let min_ready_s = desired.update_strategy.min_ready_s;
    let mut changed = members.staying().filter(|one| !one.outdated(desired));
    if let Some(new) = changed.find(|one| one.ready_s(observed) < Some(min_ready_s)) {
        let reason = format!("{} must be ready for {min_ready_s} s", new.name);
        return Some((BlockerKind::Soaking, reason));
    }
    Rollout::of(desired, observed, members).canary_blocker()
}

/// Deletes Pods that wait for a new place although their repair has ended, such as after a
/// scale-out. Their next Pods may run anywhere.
/// Such a Pod has an affinity that excludes the places of other members, and that cannot be edited.
pub fn clear_unplaced(members: &Members<'_>, plan: &mut Plan) {
    for member in members.staying().filter(|_| members.repair().is_none()) {
        let waits = |pod: &&Pod| pod.needs_new_place && pod.host.is_none() && !pod.terminating;
        if let Some(pod) = member
            .pod
            .filter(waits)
            .filter(|_| !plan.deletes(&member.name))
        {
            plan.step(Step::DeletePod {
                member: member.name.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: "the member no longer needs a place of its own".to_owned(),
            });
        }
    }
}

/// Reports superseded members whose move cannot start before a user acts.
pub fn report(desired: &DesiredState, members: &Members<'_>, plan: &mut Plan) {
    let must_move = members.staying().any(|member| member.is_superseded());
    if must_move && desired.update_strategy.paused {
        let reason = "spec.updateStrategy.paused is true; members must move to new volumes";
        plan.blocker(BlockerKind::RolloutPaused, None, reason);
    }
}
