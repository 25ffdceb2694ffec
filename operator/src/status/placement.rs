//! The parts of the status about the placement of the shards.
//!
//! The operator hands the spec's replication factor and rules to the cluster, which then moves its
//! shards. The condition Placed shows how far that is. It follows from the plan's *blockers*, its
//! reasons to wait.

use std::collections::BTreeMap;

use carillon_crds::ImClusterStatus;
use carillon_operator_plan::{BlockerKind, Capacity, ClusterRole, Members, Step};

use super::Facts;
use crate::conditions::{ConditionState, condition_state};

/// The reason of conditions and events while the cluster does not get the settings of the spec.
pub const INVALID_PLACEMENT: &str = "InvalidPlacement";
const PLACED: &str = "Placed";

/// Why the cluster does not get the settings of the spec, if a user must act.
pub fn placement_mistake(status: &ImClusterStatus) -> Option<&str> {
    let mut conditions = status.conditions.iter();
    let found = conditions.find(|one| one.type_ == PLACED && one.reason == INVALID_PLACEMENT)?;
    Some(&found.message)
}

/// For each member that a placement rule names: that member, or the one that has replaced it. The
/// planner reads this back from the status, so it must stay while the cluster does not answer.
pub(super) fn rule_members(
    facts: &Facts<'_>,
    members: &Members<'_>,
    before: &ImClusterStatus,
) -> BTreeMap<String, String> {
    if facts.cluster.is_none() {
        return before.rule_members.clone();
    }
    let capacity = Capacity::of(facts.desired, facts.observed, members);
    let all = capacity.rule_members(facts.desired).into_iter();
    all.map(|(name, member)| (name, member.to_string()))
        .collect()
}

/// Whether the shards meet `spec.replicationFactor`, `spec.shards` and `spec.placement`.
pub(super) fn placed(facts: &Facts<'_>) -> ConditionState {
    let lacks = |reason: &str, message: &str| condition_state(PLACED, false, reason, message);
    let failure = facts.failure.as_ref();
    if let Some(failure) = failure.filter(|failure| failure.reason == INVALID_PLACEMENT) {
        return lacks(INVALID_PLACEMENT, &failure.message);
    }
    let Some(report) = facts.cluster else {
        return lacks(
            "ClusterUnreachable",
            "the cluster does not report its shards",
        );
    };

    // The first of these kinds that blocks the plan gives the reason. `InvalidPlacement`: the spec
    // names an unknown member or zone. `PlacementUnmet`: the members cannot meet the spec.
    // `Placing`: they do not meet it yet. The variant's name becomes the reason, so that of
    // `InvalidPlacement` must equal `INVALID_PLACEMENT`, or `placement_mistake` misses it.
    for kind in [
        BlockerKind::Paused,
        BlockerKind::Restoring,
        BlockerKind::InvalidPlacement,
        BlockerKind::PlacementUnmet,
        BlockerKind::Placing,
    ] {
        if let Some(blocker) = facts.plan.blockers.iter().find(|one| one.kind == kind) {
            return lacks(&format!("{kind:?}"), &blocker.reason);
        }
    }
    let mut steps = facts.plan.steps.iter();
    if steps.any(|step| matches!(step, Step::UpdateClusterSettings(_))) {
        return lacks("Placing", "the cluster gets the settings of the spec");
    }

    let mut message = vec!["the shards meet the spec"];
    if report.cluster.role != ClusterRole::Primary {
        message.push("splits and merges for the spec wait until the cluster accepts writes");
    }
    message.extend(report.placement_notes.iter().map(String::as_str));
    condition_state(PLACED, true, "AsExpected", message.join("; "))
}
