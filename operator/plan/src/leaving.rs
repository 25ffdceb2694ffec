//! Members that are removed. All of them go through the same steps:
//!
//! decommissioned → Pod deleted → claim released → node removed → claim deleted
//!
//! Each step follows from the observed state, so the order survives restarts of the operator. Until
//! the claim is released, the removal can be cancelled: [`crate::rolling_update`] makes the node
//! active again. A lost node is not drained, because the cluster rebuilds its replicas.
//!
//! A *member* is a Pod with a data volume, and perhaps a second, *warm* volume. Its *node* is the
//! process in the Pod, and a *host* is a Kubernetes node. To *decommission* a node is to move its
//! replicas to others. The *release* is an annotation of the claim. It precedes the removal of the
//! node, so that no restarted operator reuses a volume whose node the cluster no longer knows. A
//! member with a `move_reason` is replaced by a new one, its *successor*.
//!
//! A *drain* here is the work of a decommission. The state `Draining` is different: that node only
//! prepares for a restart, and keeps its replicas.

use crate::desired::DesiredState;
use crate::members::{Member, MemberDisposition, Members};
use crate::moves;
use crate::nodes::{is_removable, progress};
use crate::observed::{MemberName, NodeObservation, NodeState, ObservedState, Pod, Volume};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// Plans the next step of each member that is being removed.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let in_service = members
        .staying()
        .filter(|member| member.up() && is_in_service(member.node_state()))
        .count();
    let makes_room = makes_room(desired, observed, members, in_service);
    // The cluster moves replicas only to active nodes, and rejects a drain without enough of them.
    let active = members
        .staying()
        .filter(|member| member.up() && member.node_state() == Some(NodeState::Active))
        .count();
    let needed = desired.replicas_needed(observed) as usize;

    for member in members.leaving() {
        // The member that breaks a deadlock may drain although too few members stay: other leaving
        // members take its replicas.
        let may_drain = active >= needed || makes_room == Some(&member.name);
        match member.node {
            // The arms go from the last step to the first.
            None => delete_objects(member, observed, plan),
            Some(node) if is_removable(node) && !node.up => {
                remove_node(member, node, observed, plan)
            }
            // A move keeps the old replicas until the successor serves. A started removal
            // continues.
            Some(node)
                if member.move_reason.is_some()
                    && is_in_service(Some(node.state))
                    && let Some((blocker, reason)) = moves::blocker(desired, observed, members) =>
            {
                let name = Some(&member.name);
                plan.operation(
                    operation_kind(member),
                    name,
                    "waiting for its successor",
                    None,
                );
                plan.blocker(blocker, name, reason);
            }
            Some(node) => {
                move_data_away(member, node, (!may_drain).then_some((active, needed)), plan)
            }
        }
    }
}

/// Breaks a deadlock: too few members stay to take the replicas, and the limit allows no new member. Returns
/// the leaving member with the fewest replicas. Its removal frees a place for a new member.
fn makes_room<'a>(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &'a Members<'_>,
    in_service: usize,
) -> Option<&'a MemberName> {
    let factor = desired.replicas_needed(observed) as usize;
    // `room` is the number of members that may still be added. A decommission in progress will free
    // a place, so it is no deadlock.
    let is_stuck = in_service < factor
        && members.staying().count() < factor
        && members.room(desired, observed) == 0
        && members
            .leaving()
            .all(|member| member.node_state() != Some(NodeState::Decommissioning));

    let is_usable = |member: &&Member<'_>| member.up() && is_in_service(member.node_state());
    // A new member whose claim was deleted before its Pod started never comes up. It has no
    // replicas, so it can leave without running.
    let is_empty = |member: &&Member<'_>| {
        is_in_service(member.node_state()) && member.node.is_some_and(|node| node.replicas == 0)
    };
    let candidates = members
        .leaving()
        .filter(|member| is_usable(member) || is_empty(member));
    let emptiest = candidates.min_by_key(|member| {
        let replicas = member.node.map(|node| node.replicas);
        (replicas, member.name.index())
    })?;

    // Its replicas need enough other members. Leaving ones count, because they still run.
    let others = members
        .all
        .iter()
        .filter(|other| other.name != emptiest.name);
    let has_enough = others.filter(is_usable).count() >= factor;
    (is_stuck && has_enough).then_some(&emptiest.name)
}

/// The node is neither lost nor being decommissioned, so it keeps its replicas.
fn is_in_service(state: Option<NodeState>) -> bool {
    matches!(
        state,
        Some(NodeState::Active | NodeState::Cordoned | NodeState::Draining)
    )
}

fn operation_kind(member: &Member<'_>) -> OperationKind {
    match member.disposition {
        _ if member.move_reason.is_some() || member.is_superseded() => OperationKind::Moving,
        MemberDisposition::Surplus | MemberDisposition::Released | MemberDisposition::Stays => {
            OperationKind::ScalingIn
        }
        MemberDisposition::Lost | MemberDisposition::VolumeLost => OperationKind::Replacing,
    }
}

/// Decommissions a node that still has replicas, or whose process still runs.
///
/// `too_few` is set if too few members could take its replicas. It has their number, and the number needed.
fn move_data_away(
    member: &Member<'_>,
    node: &NodeObservation,
    too_few: Option<(usize, usize)>,
    plan: &mut Plan,
) {
    let name = Some(&member.name);
    match (node.state, &node.drain) {
        (NodeState::Decommissioning, Some(drain)) if drain.done => delete_pod(member, plan),
        (NodeState::Decommissioning, drain) => {
            let percent = drain.as_ref().map(|drain| drain.percent);
            plan.operation(
                operation_kind(member),
                name,
                "moving its replicas to other members",
                percent,
            );
            plan.blocker(BlockerKind::Draining, name, progress(drain.as_ref()));
        }

        (NodeState::Lost, _) => {
            plan.operation(
                operation_kind(member),
                name,
                "rebuilding its replicas on other members",
                None,
            );
            plan.blocker(
                BlockerKind::Draining,
                name,
                format!("{} replicas remain to be rebuilt", node.replicas),
            );
        }

        // Without its second volume the node cannot start. The other members have all its data.
        _ if !node.up && member.lacks_warm() => {
            plan.operation(
                operation_kind(member),
                name,
                "rebuilding its replicas on other members",
                None,
            );
            plan.step(Step::SetNodeState {
                node: node.id,
                member: name.cloned(),
                // `force` makes the cluster ignore the consequences for its shards.
                state: NodeState::Lost,
                force: true,
            });
        }

        _ if let Some((active, needed)) = too_few => {
            plan.operation(
                operation_kind(member),
                name,
                "waiting for other members",
                None,
            );
            plan.blocker(
                BlockerKind::DisruptionNotAllowed,
                name,
                format!("its replicas need {needed} other active members, and there are {active}"),
            );
        }

        _ => {
            plan.operation(operation_kind(member), name, "starting the drain", Some(0));
            plan.step(Step::SetNodeState {
                node: node.id,
                member: name.cloned(),
                state: NodeState::Decommissioning,
                force: false,
            });
        }
    }
}

/// Releases the claim of a node that has no replicas and does not run, and then removes the node from the
/// cluster. After the release, the removal cannot be cancelled.
fn remove_node(
    member: &Member<'_>,
    node: &NodeObservation,
    observed: &ObservedState,
    plan: &mut Plan,
) {
    plan.operation(
        operation_kind(member),
        Some(&member.name),
        "removing the node",
        None,
    );
    match (member.claim, member.pod) {
        // The process has stopped, but the kubelet could start it again.
        (_, Some(pod)) if node.state == NodeState::Decommissioning && !pod.terminating => {
            delete_pod(member, plan);
        }
        (_, Some(pod)) if node.state == NodeState::Decommissioning => {
            // If its Kubernetes node is dead, only a forced deletion ends the Pod. It is drained,
            // so no data is lost.
            end_pod(member, pod, observed, plan);
        }
        // The cluster was recovered without this node, so only a person may delete its data.
        (Some(claim), _)
            if node.is_left_out && claim.node == Some(node.id) && !claim.terminating =>
        {
            let reason = "a recovery has left its node out, so its volume may have messages that the \
                          cluster lacks; copy the volume if you need them, and delete its claim";
            plan.blocker(BlockerKind::VolumeLeftOut, Some(&member.name), reason);
        }
        (Some(claim), _) if !claim.released && !claim.terminating => {
            plan.step(Step::ReleaseVolume {
                member: member.name.clone(),
                uid: claim.uid.clone(),
            });
        }
        _ => plan.step(Step::RemoveNode { node: node.id }),
    }
}

/// The cluster does not know the node any longer. Delete the Pod, then the second volume, and the
/// data volume last.
fn delete_objects(member: &Member<'_>, observed: &ObservedState, plan: &mut Plan) {
    plan.operation(
        operation_kind(member),
        Some(&member.name),
        "deleting the volume",
        None,
    );
    match (member.pod, member.warm, member.claim) {
        (Some(pod), _, _) if !pod.terminating => delete_pod(member, plan),
        (Some(pod), _, _) => end_pod(member, pod, observed, plan),
        (None, Some(warm), _) if !warm.terminating => plan.step(Step::DeleteVolume {
            member: member.name.clone(),
            volume: Volume::Warm,
            uid: warm.uid.clone(),
        }),
        (None, _, Some(claim)) if !claim.terminating => plan.step(Step::DeleteVolume {
            member: member.name.clone(),
            volume: Volume::Data,
            uid: claim.uid.clone(),
        }),
        _ => plan.blocker(
            BlockerKind::Terminating,
            Some(&member.name),
            "its volume is being deleted",
        ),
    }
}

fn delete_pod(member: &Member<'_>, plan: &mut Plan) {
    match member.pod {
        Some(pod) if !pod.terminating => plan.step(Step::DeletePod {
            member: member.name.clone(),
            uid: pod.uid.clone(),
            force: false,
            why: "the member was removed from the cluster".to_owned(),
        }),
        _ => plan.blocker(
            BlockerKind::Terminating,
            Some(&member.name),
            "its Pod is terminating",
        ),
    }
}

/// Deletes the Pod of a member without data; by force if its Kubernetes node is unreachable.
fn end_pod(member: &Member<'_>, pod: &Pod, observed: &ObservedState, plan: &mut Plan) {
    let host = pod.host.as_ref().and_then(|name| observed.hosts.get(name));
    // `bootstrap::clear_ended` forces the deletion if the host is deleted or marked out of service.
    if host.is_some_and(|host| !host.ready && !host.out_of_service) {
        plan.step(Step::DeletePod {
            member: member.name.clone(),
            uid: pod.uid.clone(),
            force: true,
            why: "the member was removed from the cluster, and its Kubernetes node is \
                  unreachable"
                .to_owned(),
        });
    } else {
        plan.blocker(
            BlockerKind::Terminating,
            Some(&member.name),
            "its Pod is terminating",
        );
    }
}
