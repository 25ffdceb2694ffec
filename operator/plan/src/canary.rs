//! Chooses the clients of the *canary*: the first member that runs a new spec.
//!
//! The canary *soaks*: it must run without a failure for a while before the rollout continues. Meanwhile
//! only the clients of `spec.updateStrategy.canary` connect to it. If it fails, it becomes a canary without
//! clients. Otherwise the nodes would give it an equal share of all clients.
//!
//! Invariants:
//! * A canary with clients expires at the end of its soak, so it does not depend on the operator.
//! * The operator clears only a canary that it has set.
//! * A rollback has no canary.
//!
//! A *member* is a Pod with its volumes, and a *revision* is the hash of the spec that a Pod runs.
//! A member is *outdated* if that is not the desired one, and *changed* otherwise.

use crate::desired::{DesiredState, Verdict};
use crate::members::{Member, Members};
use crate::observed::{Canary, CanaryClients, ClusterObservation, ObservedState};
use crate::rollout::Rollout;
use crate::steps::{Plan, Step};

/// How long clients stay away from a failed member, in seconds. The operator then renews this.
const FAILED_DURATION_S: u32 = 86_400;

/// Sets or clears the canary. This runs before the member returns to service, so that no other client
/// reaches it first.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    (members, rollout): (&Members<'_>, &Rollout<'_>),
    plan: &mut Plan,
) {
    // A canary is *managed* if the operator has set it.
    let managed = cluster.canary.as_ref().filter(|canary| canary.is_managed);
    // A canary without clients is a failed one. After the spec is corrected, its Pod is outdated,
    // but still runs for a while. Clients must stay away until it restarts.
    let awaits_restart = |canary: &Canary| {
        let mut outdated = members.staying().filter(|member| member.outdated(desired));
        canary.clients.is_empty()
            && outdated.any(|member| member.node.is_some_and(|node| node.id == canary.node))
    };
    match (canary_step(desired, observed, (members, rollout)), managed) {
        // The cluster has this canary already. The duration is not compared, because it shrinks.
        (Some(Step::SetCanary { node, clients, .. }), Some(canary))
            if canary.node == node && canary.clients == clients => {}
        (Some(step), _) => plan.step(step),
        (None, Some(canary)) if !awaits_restart(canary) => plan.step(Step::ClearCanary),
        (None, _) => {}
    }
}

/// The step that sets the canary, if one soaks or has failed.
fn canary_step(
    desired: &DesiredState,
    observed: &ObservedState,
    (members, rollout): (&Members<'_>, &Rollout<'_>),
) -> Option<Step> {
    let clients = desired.update_strategy.canary_clients.as_ref()?;

    // `soak_s` is `None` during a rollback.
    let soak_s = desired.soak_s()?;

    // Once most members have the spec, none of them is a canary.
    let changed: Vec<&Member<'_>> = rollout.changed().collect();
    if 2 * changed.len() > members.staying().count() {
        return None;
    }

    let (member, clients, duration_s) = match rollout.verdict.as_ref()? {
        Verdict::Passed => return None,
        Verdict::Failed(_) => {
            // A new Pod of the only changed member no longer shows the failure.
            let shows_it = |member: &&&Member<'_>| rollout.failure(member).is_some();
            let only = changed.first().filter(|_| changed.len() == 1);
            let failed = changed.iter().find(shows_it).or(only)?;
            (failed, CanaryClients::default(), FAILED_DURATION_S)
        }
        // The canary is the changed member that has been ready longest. It gets the rest of its soak.
        Verdict::Pending => {
            let running = changed
                .iter()
                .filter(|one| one.up() && !one.outdated(desired));
            let canary = running.max_by_key(|member| member.ready_s(observed))?;
            let left_s = soak_s.checked_sub(canary.ready_s(observed)?)?;
            let left_s = u32::try_from(left_s).unwrap_or(u32::MAX);
            (canary, clients.clone(), left_s)
        }
    };
    (duration_s > 0).then_some(Step::SetCanary {
        node: member.node?.id,
        member: member.name.clone(),
        clients,
        duration_s,
    })
}
