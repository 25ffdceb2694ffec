//! The condition Hibernated, and what a hibernation means for the other conditions. Pure.
//!
//! With `spec.hibernated`, the operator stops all Pods and keeps the volumes. The status derives
//! its conditions as usual, and passes each through [`Hibernation::explain`].
//!
//! Invariant: Pods that are missing on purpose look like no failure. Pods that do not come back do.

use carillon_crds::cluster::Condition;
use carillon_crds::cluster::status::{AWAKE, HIBERNATED};

use super::Facts;
use crate::conditions::{ConditionState, condition_state};

const STOPPED: &str = "spec.hibernated is true; set it to false to start the cluster";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hibernation {
    Awake,
    /// The spec asks for it, but the Pods must still run: the cluster is paused, or only a Pod
    /// keeps a deleted claim alive.
    Delayed,
    Stopping,
    Stopped,
    /// The cluster does not serve again yet.
    Waking,
}

impl Hibernation {
    pub(super) fn of(facts: &Facts<'_>, before: &[Condition]) -> Hibernation {
        let (desired, observed) = (facts.desired, facts.observed);
        if !desired.hibernated {
            let mut before = before.iter();
            // The previous condition is the only memory. `Waking` counts, so it lasts until the
            // cluster serves.
            let has_slept = before.any(|old| old.type_ == HIBERNATED && old.reason != AWAKE);
            let diagnosis = facts.diagnosis;
            let serves = diagnosis.is_some_and(|diagnosis| diagnosis.is_available);
            // A standby never serves, but its plan becomes empty.
            if has_slept && !serves && !facts.plan.is_empty() {
                Hibernation::Waking
            } else {
                Hibernation::Awake
            }
        } else if observed.pods.is_empty() && observed.inactive.pods.is_empty() {
            Hibernation::Stopped
        } else if desired.stops(observed) {
            Hibernation::Stopping
        } else {
            Hibernation::Delayed
        }
    }

    pub(super) fn condition(self) -> ConditionState {
        let (reason, message) = match self {
            Hibernation::Awake => (AWAKE, ""),
            Hibernation::Delayed => ("Delayed", "the condition Ready says why the Pods still run"),
            Hibernation::Stopping => ("Hibernating", "the Pods are stopping"),
            Hibernation::Stopped => (HIBERNATED, STOPPED),
            Hibernation::Waking => ("Waking", "the cluster does not serve yet"),
        };
        condition_state(HIBERNATED, self == Hibernation::Stopped, reason, message)
    }

    /// Replaces a condition that only describes the missing Pods.
    pub(super) fn explain(self, state: ConditionState) -> ConditionState {
        use Hibernation::{Stopped, Stopping, Waking};
        match (self, state.kind) {
            // A Ready that is false has another cause, such as an invalid spec, and stays.
            // Ready means that the cluster matches its spec, so a stopped one is Ready.
            (Stopped, "Ready") if state.holds => {
                condition_state("Ready", true, HIBERNATED, STOPPED)
            }
            (
                Stopping | Stopped,
                kind @ ("Available" | "Degraded" | "ShardsHealthy" | "Placed"),
            ) => condition_state(kind, false, HIBERNATED, STOPPED),
            (Waking, "Ready") if state.reason == "ClusterUnreachable" => {
                condition_state("Ready", false, "Waking", "the members are starting")
            }
            _ => state,
        }
    }
}
