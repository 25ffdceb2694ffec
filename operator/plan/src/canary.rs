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

use crate::desired::DesiredState;
use crate::members::{Member, Members};
use crate::observed::{Canary, CanaryClients, ClusterObservation, ObservedState, Revision};
use crate::rolling_update::{fails_its_clients, soaking};
use crate::steps::{BlockerKind, Plan, Step};

/// How long clients stay away from a failed member, in seconds. The operator then renews this.
const FAILED_DURATION_S: u32 = 86_400;
/// Number of revisions that the status keeps for rollbacks.
const ROLLED_OUT_MAX: usize = 4;

/// Returns the last revisions that all members have run, oldest first, for the status. A return to
/// one of them is a rollback. A complete rollback drops the later ones, so they get a canary again.
pub fn rolled_out(desired: &DesiredState, observed: &ObservedState) -> Vec<Revision> {
    let mut all = desired.rolled_out.clone();
    let (pods, mut names) = (&observed.pods, observed.claims.keys());
    let Some(ready) = pods.values().find(|pod| pod.ready_since_s.is_some()) else {
        return all;
    };
    // Each claim must have a Pod. Otherwise a canary that a hibernation stops last would be the
    // only Pod, and its revision would look rolled out.
    let is_complete = names.all(|name| pods.contains_key(name))
        && pods.values().all(|pod| pod.revision == ready.revision);
    if is_complete {
        match all.iter().position(|known| *known == ready.revision) {
            Some(index) => all.truncate(index + 1),
            None => all.push(ready.revision.clone()),
        }
    }
    all.split_off(all.len().saturating_sub(ROLLED_OUT_MAX))
}

/// Sets or clears the canary. This runs before the member returns to service, so that no other client
/// reaches it first.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    members: &Members<'_>,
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
    match (canary_step(desired, observed, members), managed) {
        // The cluster has this canary already. The duration is not compared, because it shrinks.
        (Some(Step::SetCanary { node, clients, .. }), Some(canary))
            if canary.node == node && canary.clients == clients => {}
        (Some(step), _) => plan.step(step),
        (None, Some(canary)) if !awaits_restart(canary) => plan.step(Step::ClearCanary),
        (None, _) => {}
    }
}

/// Whether too many of its clients' requests fail, or its container has restarted.
fn has_failed(member: &Member<'_>) -> bool {
    member.node.is_some_and(fails_its_clients) || member.pod.is_some_and(|pod| pod.restarts > 0)
}

/// The step that sets the canary, if one soaks or has failed.
fn canary_step(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
) -> Option<Step> {
    let clients = desired.update_strategy.canary_clients.as_ref()?;

    // `soak_s` is `None` during a rollback.
    let soak_s = desired.soak_s()?;

    // A member is *staying* unless it is being removed.
    let running = members.staying().filter(|member| member.pod.is_some());
    let (outdated, changed): (Vec<&Member<'_>>, Vec<&Member<'_>>) =
        running.partition(|member| member.outdated(desired));
    // Once most members have the spec, none of them is a canary.
    let is_first = changed.len() <= outdated.len();
    let (blocker, _) = soaking(desired, observed, members).filter(|_| is_first)?;

    // After a restart, a failed Pod is not ready for long enough, so `soaking` reports a soak
    // instead of the failure. A single changed member is therefore checked with any blocker.
    if (blocker == BlockerKind::CanaryFailed || changed.len() == 1)
        && let Some(member) = changed.iter().find(|member| has_failed(member))
    {
        return Some(Step::SetCanary {
            node: member.node?.id,
            member: member.name.clone(),
            clients: CanaryClients::default(),
            duration_s: FAILED_DURATION_S,
        });
    }

    // The canary is the changed member that has been ready longest. It gets the rest of its soak.
    let ready = changed
        .into_iter()
        .filter_map(|member| Some((member.pod?.ready_since_s?, member)));
    let (ready_since_s, member) = ready.min_by_key(|(since_s, _)| *since_s)?;
    let node = member.node.filter(|node| node.up)?;
    let left_s = (ready_since_s + soak_s).saturating_sub(observed.now_s);
    (left_s > 0 && member.pod?.restarts == 0).then(|| Step::SetCanary {
        node: node.id,
        member: member.name.clone(),
        clients: clients.clone(),
        duration_s: u32::try_from(left_s).unwrap_or(u32::MAX),
    })
}
