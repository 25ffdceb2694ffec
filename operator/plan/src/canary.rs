//! Sends the spec's clients to the first changed member while it soaks.
//!
//! Invariants:
//! * A canary expires at the end of its soak, so it does not depend on the operator.
//! * The operator clears only a canary that it has set.

use crate::desired::DesiredState;
use crate::members::{Member, Members};
use crate::observed::{ClusterObservation, NodeId, ObservedState};
use crate::rolling_update::soaking;
use crate::steps::{BlockerKind, Plan, Step};

/// The clients of a canary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CanaryClients {
    pub users: Vec<String>,
    pub app_versions: Vec<String>,
    /// The share of all users.
    pub percent: u32,
}

/// A node that chosen clients connect to, as the cluster reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    pub node: NodeId,
    pub clients: CanaryClients,
    /// The operator has set it.
    pub is_managed: bool,
}

/// Runs before the member returns to service, so that no other client reaches it first.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let managed = cluster.canary.as_ref().filter(|canary| canary.is_managed);
    match (step(desired, observed, members), managed) {
        (Some(Step::SetCanary { node, clients, .. }), Some(canary))
            if canary.node == node && canary.clients == clients => {}
        (Some(step), _) => plan.step(step),
        (None, Some(_)) => plan.step(Step::ClearCanary),
        (None, None) => {}
    }
}

/// The step that sets the canary, if one soaks and has not failed.
fn step(desired: &DesiredState, observed: &ObservedState, members: &Members<'_>) -> Option<Step> {
    let clients = desired.update_strategy.canary_clients.as_ref()?;
    let soak_s = desired.update_strategy.soak_s?;
    let running = members.staying().filter(|member| member.pod.is_some());
    let (outdated, changed): (Vec<&Member<'_>>, Vec<&Member<'_>>) =
        running.partition(|member| member.outdated(desired));
    // In a rollback most members have the spec already, and none of them is a canary.
    let is_first = changed.len() <= outdated.len();
    if !is_first || soaking(desired, observed, members)?.0 != BlockerKind::Soaking {
        return None;
    }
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
