//! Stops all Pods, and changes nothing else. Waking needs no rule of its own: the
//! members have volumes and no Pods, as after a power cut.
//!
//! Invariants:
//! * While the Pods stop, and until the spec wakes them, no step changes a volume or a node.
//! * The Pods stop whatever the health of the cluster. Only a volume that would be deleted with its
//!   Pod delays that.
//!
//! Such a volume is *endangered*: its claim was deleted, and Kubernetes keeps it only while its Pod
//! exists. The ordinary plan then runs until the data has moved. A *blocker* tells the user what
//! the operator waits for.

use crate::bootstrap;
use crate::observed::{HostName, ObservedState, endangered};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// Says why the Pods still run.
pub fn report_delay(observed: &ObservedState, plan: &mut Plan) {
    if let Some(member) = endangered(observed) {
        let reason = "its volume claim was deleted; the cluster hibernates when its data has moved";
        plan.blocker(BlockerKind::DisruptionNotAllowed, Some(member), reason);
    }
}

/// Deletes all Pods. The plan is empty when there are none.
pub fn stop(observed: &ObservedState, plan: &mut Plan) {
    bootstrap::clear_ended(observed, plan);
    let mut pods = Vec::new();
    // Inactive Pods run on the volumes from before or after a restore, and must stop, too.
    for (member, pod) in observed.pods.iter().chain(&observed.inactive.pods) {
        plan.operation(OperationKind::Hibernating, None, "stopping all Pods", None);
        // `clear_ended` may have planned the deletion already.
        if !pod.terminating && !plan.deletes(member) {
            pods.push((member.clone(), pod.uid.clone()));
        }
        let is_down = |name: &&HostName| observed.hosts.get(*name).is_some_and(|host| !host.ready);
        let (kind, reason) = match pod.host.as_ref().filter(is_down) {
            Some(host) => (
                BlockerKind::KubernetesNodeNotReady,
                format!(
                    "its Kubernetes node {} is not ready, and cannot confirm that the Pod has \
                     stopped",
                    host.0
                ),
            ),
            None => (BlockerKind::Hibernating, "its Pod is stopping".to_owned()),
        };
        plan.blocker(kind, Some(member), reason);
    }
    // One step stops all Pods. Stopped one by one, each would move its work to the next.
    if !pods.is_empty() {
        plan.step(Step::StopPods { pods });
    }
}
