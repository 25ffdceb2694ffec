//! Applies `spec.scaleIn.stabilizationWindow`, and keeps its state in the status. Pure.
//!
//! An autoscaler may move `spec.nodes` down and up, and each change copies replicas. Once that has
//! happened, the next scale-in waits for one window. [`Scaling`] decides that. The reconciler calls
//! [`damp`] before it plans, and stores the result in the status, so a wait survives a restart.

use carillon_crds::ImCluster;
use carillon_crds::cluster::{self, ScalingStatus};
use carillon_operator_plan::scaling::{Scaling, ScalingState};
use carillon_operator_plan::{DesiredState, ObservedState};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::observe::seconds;

/// The result of [`damp`].
pub struct Damping {
    pub status: ScalingStatus,
    /// Why a scale-in waits, human-readable.
    pub wait: Option<String>,
}

/// Raises the desired number of nodes while a scale-in must wait.
pub fn damp(cluster: &ImCluster, observed: &ObservedState, desired: &mut DesiredState) -> Damping {
    let requested = cluster.spec.nodes;
    let scale_in = cluster.spec.scale_in.clone().unwrap_or_default();
    let window_s = scale_in.stabilization_window.as_secs();
    let status = cluster.status.as_ref();
    let before = status.and_then(|status| status.scaling.as_ref());
    let before = before.map_or(Scaling::steady(requested), from_status);
    // The states are `Steady`, `ScaledIn` (within the window), `Flapping` (risen again since), and
    // `Waiting` (lowered once more).
    let scaling = before.next(requested, window_s, observed.now_s);
    // A wait keeps the members that exist, up to `scaling.target`, and adds none above the spec.
    desired.nodes = scaling.nodes(requested, observed);
    // A paused or hibernated cluster does not scale in any case, so it reports no wait.
    let waits = desired.nodes > requested && !desired.paused && !desired.hibernated;
    let wait = waits.then(|| {
        format!(
            "spec.nodes has gone down and up, so the cluster keeps {} nodes until {}. To scale in \
             now, set spec.scaleIn.stabilizationWindow to 0s",
            desired.nodes,
            time(scaling.since_s.saturating_add(window_s)).0
        )
    });
    Damping {
        status: to_status(scaling),
        wait,
    }
}

fn time(seconds: u64) -> Time {
    let at = Timestamp::from_second(i64::try_from(seconds).unwrap_or(i64::MAX));
    Time(at.unwrap_or(Timestamp::MAX))
}

fn from_status(status: &ScalingStatus) -> Scaling {
    Scaling {
        target: status.target_nodes,
        state: match status.state {
            cluster::ScalingState::Steady => ScalingState::Steady,
            cluster::ScalingState::ScaledIn => ScalingState::ScaledIn,
            cluster::ScalingState::Flapping => ScalingState::Flapping,
            cluster::ScalingState::Waiting => ScalingState::Waiting {
                peak: status.peak_nodes.unwrap_or(status.target_nodes),
            },
        },
        since_s: status.since.as_ref().map_or(0, seconds),
    }
}

fn to_status(scaling: Scaling) -> ScalingStatus {
    let (state, peak_nodes) = match scaling.state {
        ScalingState::Steady => (cluster::ScalingState::Steady, None),
        ScalingState::ScaledIn => (cluster::ScalingState::ScaledIn, None),
        ScalingState::Flapping => (cluster::ScalingState::Flapping, None),
        ScalingState::Waiting { peak } => (cluster::ScalingState::Waiting, Some(peak)),
    };
    ScalingStatus {
        target_nodes: scaling.target,
        state,
        since: (state != cluster::ScalingState::Steady).then(|| time(scaling.since_s)),
        peak_nodes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So a wait survives a restart of the operator.
    #[test]
    fn status_has_the_whole_state() {
        let mut scaling = Scaling::steady(5);
        for (now_s, requested) in (1_800_000_000..).zip([5, 3, 5, 3, 4]) {
            scaling = scaling.next(requested, 900, now_s);
            assert_eq!(from_status(&to_status(scaling)), scaling);
        }
        assert_eq!(scaling.state, ScalingState::Waiting { peak: 4 });
    }
}
