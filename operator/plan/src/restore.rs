//! A restore in place replaces all data of a running cluster with a backup (decision 0059). The
//! restored cluster gets a new set of volumes. All other sets are *inactive*.
//!
//! A *member* is a Pod with its volumes. Members keep their names in each set, so only one set can
//! run. The *preflight* is a Pod that checks the spec, and here verifies the backup. A claim's
//! *mark* is an annotation with its cluster's ID. The steps are:
//!
//! backup verified → new volumes created → old Pods deleted → new Pods restore the backup → the new
//! cluster serves reads, and its claims are marked → it is promoted → it is healthy → old volumes deleted
//!
//! Until the claims are marked, a spec without the restore starts the old volumes again.
//!
//! Invariants:
//! * No Pod is created while a Pod of another set of volumes exists.
//! * The new cluster accepts no write while the restore can be withdrawn.
//! * Volumes that may have served are deleted only while another cluster serves with all replicas.

use crate::desired::{DesiredState, Preflight};
use crate::members::Members;
use crate::observed::{ClusterRole, MemberName, ObservedState, Pod};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};
use crate::{bootstrap, nodes, volumes};

const STOPPING: &str = "stopping the members that run on other volumes";

/// Begins the restore after its preflight. The step creates the data volume of member 0 in the new
/// set, which makes that set the active one.
pub fn begin(desired: &DesiredState, plan: &mut Plan) {
    plan.operation(OperationKind::Restoring, None, "creating new volumes", None);
    plan.step(Step::BeginRestore {
        member: MemberName::new(&desired.cluster, 0),
        bytes: desired.volume.bytes,
    });
}

/// Deletes the Pods of inactive volumes. Returns whether there are any.
/// If so, the caller must plan nothing else: these Pods have the names that new Pods need.
pub fn stop_inactive(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) -> bool {
    if observed.inactive.pods.is_empty() {
        return false;
    }
    plan.operation(OperationKind::Restoring, None, STOPPING, None);
    plan.blocker(BlockerKind::Terminating, None, STOPPING);
    // `replacing` is set from the beginning of the restore until its claims are marked.
    if observed.replacing.is_some() {
        // The old members keep running until the spec of the restore has passed its check.
        if desired.preflight != Preflight::Passed {
            return true;
        }
        // The volumes come first: if a quota rejects them, the old members keep running.
        bootstrap::bootstrap_members(desired, observed, members, plan);
        plan.steps
            .retain(|step| !matches!(step, Step::CreatePod { .. }));
    }
    for (member, pod) in &observed.inactive.pods {
        let host = pod.host.as_ref().map(|name| observed.hosts.get(name));
        // A Kubernetes node that is down never confirms the deletion, so `delete_pod` forces it.
        let is_down = host.is_some_and(|host| host.is_none_or(|host| !host.ready));
        if !pod.terminating || is_down {
            delete_pod(member, pod, "spec.restore selects other volumes", plan);
        }
    }
    true
}

/// Starts the members that restore the backup in place of the cluster `old`.
pub fn run(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    old: &str,
    plan: &mut Plan,
) {
    let step = "the bootstrap members read the backup";
    plan.operation(OperationKind::Restoring, None, step, None);
    volumes::clear_unused(members, observed, plan);
    let way_back = format!("To start cluster {old} on its volumes again, set spec.restore back");
    let earlier = plan.blockers.len();
    nodes::report_stuck_pods(members, plan);
    for trouble in &mut plan.blockers[earlier..] {
        trouble.reason = format!("{}. {way_back}", trouble.reason);
    }

    // The Pods of a spec that has not passed the preflight could create an empty cluster.
    if desired.preflight == Preflight::Passed {
        bootstrap::bootstrap_members(desired, observed, members, plan);
        // Replace Pods that cannot continue the restore: those of an earlier spec, and those that
        // would join instead of creating the cluster. A ready member keeps running.
        for member in members.all.iter().filter(|member| !member.ready()) {
            if let Some(pod) = member.pod.filter(|pod| !pod.terminating && !pod.ended)
                && (member.outdated(desired) || !pod.bootstraps)
            {
                let why = "the restore continues with the new spec";
                delete_pod(&member.name, pod, why, plan);
            }
        }
    }

    // The restore is complete when all shards have a leader, and one member serves.
    let mut ready = members.all.iter().filter(|member| member.is_serving());
    let serving = ready.find_map(|member| Some((&member.name, member.claim?)));
    let waits_for = match (&observed.cluster, serving) {
        (Err(reason), _) => reason.clone(),
        (Ok(cluster), _) if cluster.leaderless > 0 => {
            format!("{} shards have no leader", cluster.leaderless)
        }
        (Ok(cluster), Some((member, claim))) => {
            return plan.step(Step::CompleteRestore {
                member: member.clone(),
                uid: claim.uid.clone(),
                cluster: cluster.id.clone(),
                replaces: old.to_owned(),
            });
        }
        (Ok(_), None) => "no member is ready".to_owned(),
    };
    let reason = format!("the restored cluster does not serve yet: {waits_for}. {way_back}");
    plan.blocker(BlockerKind::Restoring, None, reason);
}

/// Deletes inactive volumes that are no longer needed.
pub fn clear_inactive(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let serving = members
        .staying()
        .filter(|member| member.is_serving())
        .count();
    // The old volumes are the last other copy of the data. They stay until the restored cluster is
    // promoted, and has all its replicas.
    let is_healthy = observed.cluster.as_ref().is_ok_and(|cluster| {
        let mut nodes = cluster.nodes.iter();
        observed.existing_cluster_id.is_some()
            && !matches!(
                cluster.role,
                ClusterRole::Standby { .. } | ClusterRole::Promoting
            )
            && cluster.leaderless == 0
            && serving >= desired.replication_factor as usize
            && nodes.all(|node| node.caught_up || node.replicas == 0)
    });
    for claim in &observed.inactive.claims {
        // An abandoned set is of a restore that never served, so it has no data of its own.
        if is_healthy || claim.is_abandoned {
            plan.step(Step::DeleteInactiveVolume {
                name: claim.name.clone(),
                uid: claim.uid.clone(),
            });
        }
    }
}

/// Deletes a Pod. If it is terminating already, the deletion does not wait for its kubelet.
fn delete_pod(member: &MemberName, pod: &Pod, why: &str, plan: &mut Plan) {
    plan.step(Step::DeletePod {
        member: member.clone(),
        uid: pod.uid.clone(),
        force: pod.terminating,
        why: why.to_owned(),
    });
}
