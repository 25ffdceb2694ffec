//! Nodes without a member, and reasons why members are not ready.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. The
//! cluster keeps listing a node after its member or its volume is gone. The planner calls this
//! module to remove such nodes, and to tell users what each member waits for.
//!
//! A claim's *mark* is the ID of the node whose data the volume has. A *blocker* is a reason to
//! wait, for the status. The cluster rebuilds the replicas of a *lost* node on other nodes.

use crate::desired::DesiredState;
use crate::members::Members;
use crate::observed::{ClusterObservation, Drain, NodeObservation, NodeState, ObservedState};
use crate::steps::{Blocker, BlockerKind, OperationKind, Plan, Step};

/// Maximum number of reasons for which a drain waits in one text.
const DRAIN_BLOCKERS_MAX: usize = 3;

/// Handles nodes whose member no longer exists, or has a new volume and so a new node. They are
/// marked as lost when their volume is gone, and removed when they have no replicas.
pub fn remove_stale_nodes(members: &Members<'_>, cluster: &ClusterObservation, plan: &mut Plan) {
    for node in &cluster.nodes {
        // A node at another address does not belong to this ImCluster, so the operator leaves it
        // alone.
        let Some(name) = &node.member else { continue };
        // Several nodes may have had a member's address. The member's own is a reachable one, or
        // else the newest. A node that answers still has its data, so it is never stale.
        if members.has_node(node.id) || node.up {
            continue;
        }
        let claim = members.get(name).and_then(|member| member.claim);
        // A claim without a mark may have the data of this node.
        let volume_gone =
            claim.is_none_or(|claim| claim.node.is_some_and(|marked| marked != node.id));
        if is_removable(node) {
            plan.step(Step::RemoveNode { node: node.id });
        } else if volume_gone && node.state != NodeState::Lost {
            plan.step(Step::SetNodeState {
                node: node.id,
                member: Some(name.clone()),
                state: NodeState::Lost,
                force: false,
            });
        } else {
            // The node is lost already, or its data may still exist. In that case the cluster marks
            // it as lost after its own timeout. The plan can only wait.
            plan.operation(
                OperationKind::Replacing,
                Some(name),
                "rebuilding the replicas of a lost volume",
                None,
            );
            plan.blocker(
                BlockerKind::Draining,
                Some(name),
                format!(
                    "node {} is lost; {} of its replicas remain to be rebuilt",
                    node.id.0, node.replicas
                ),
            );
        }
    }
}

/// The node is lost or decommissioned, and has no replicas.
pub fn is_removable(node: &NodeObservation) -> bool {
    node.replicas == 0 && matches!(node.state, NodeState::Lost | NodeState::Decommissioning)
}

/// The state of a drain, human-readable.
pub fn progress(drain: Option<&Drain>) -> String {
    let Some(drain) = drain else {
        return "the drain has started".to_owned();
    };
    let streams = remaining(drain.sessions_remaining);
    let state = format!("{} ({} %){streams}", drain.phase, drain.percent);
    if drain.blockers.is_empty() {
        return state;
    }
    // The status repeats this for each member, and a node may have hundreds of shards.
    let mut blockers: Vec<&str> = drain.blockers.iter().map(String::as_str).collect();
    blockers.dedup();
    blockers.truncate(DRAIN_BLOCKERS_MAX);
    format!("{state}: {}", blockers.join("; "))
}

/// The client streams that a node still has, as the end of a sentence; empty for 0. The number has
/// two significant digits, because each change writes the status, and that causes another poll.
fn remaining(streams: u32) -> String {
    let Some(exponent) = streams.checked_ilog10() else {
        return String::new();
    };
    let rounded = streams - streams % 10_u32.pow(exponent.saturating_sub(1));
    format!(", streams remaining: about {rounded}")
}

/// Reports Pods that Kubernetes cannot start. They explain an unreachable cluster.
pub fn report_stuck_pods(members: &Members<'_>, plan: &mut Plan) {
    for member in members.staying() {
        if let Some(trouble) = member.pod.and_then(|pod| pod.trouble.as_ref()) {
            let reason = format!("its Pod cannot start: {trouble}");
            plan.blocker(BlockerKind::PodNotStarting, Some(&member.name), reason);
        }
    }
}

/// Reports members that stay and are not ready yet.
/// A member *stays* unless it is being removed. Each one gets only the first reason that applies.
pub fn report_unready(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    for member in members.staying() {
        if let Some(host) = member
            .unready_host(observed)
            .filter(|_| !member.is_serving())
        {
            let reason = format!("its Kubernetes node {} is not ready", host.0);
            let name = Some(&member.name);
            plan.operation(OperationKind::Recovering, name, reason.clone(), None);
            plan.blocker(BlockerKind::KubernetesNodeNotReady, name, reason);
            continue;
        }

        // An administrator has recovered a shard without this node. Only a user may discard its
        // data.
        if let Some(node) = member.node.filter(|node| node.is_left_out && node.up) {
            let reason = format!(
                "a recovery has left its node out, so it may have messages that the cluster lacks; \
                 copy its volume if you need them, and run: carillon admin uncordon {}",
                node.id.0
            );
            plan.blocker(BlockerKind::VolumeLeftOut, Some(&member.name), reason);
            continue;
        }

        let reason = match (member.pod, member.node) {
            (None, _) => "its Pod is being created".to_owned(),
            (Some(pod), node) if pod.terminating => {
                let streams = remaining(node.map_or(0, |node| node.sessions));
                format!("its Pod is terminating{streams}")
            }
            (Some(pod), _) if pod.ready_since_s.is_none() => match &pod.trouble {
                Some(trouble) => format!("its Pod cannot start: {trouble}"),
                None if pod.started
                    && pod.all_restarts() == 0
                    && member.has_been_ready()
                    && observed.now_s
                        >= pod.created_s + desired.update_strategy.progress_deadline_s =>
                {
                    "its node runs, but is not ready; check its log and its network".to_owned()
                }
                None => "its node is starting".to_owned(),
            },
            // Without an answer of the cluster, nothing is known about the node of a ready Pod.
            _ if observed.cluster.is_err() => continue,
            (_, None) => "its node has not joined the cluster yet".to_owned(),
            (_, Some(node)) if !node.up => "its node does not answer the other nodes".to_owned(),
            (_, Some(node)) if !node.caught_up => "its node is catching up".to_owned(),
            (_, Some(node)) if node.state == NodeState::Lost => {
                "its node was marked as lost and is returning to service".to_owned()
            }
            _ => continue,
        };

        // An outdated Pod is not ready because of the rollout. Any other one recovers from a
        // failure.
        let kind = if member.outdated(desired) {
            OperationKind::RollingUpdate
        } else {
            OperationKind::Recovering
        };
        plan.operation(kind, Some(&member.name), reason.clone(), None);

        // `report_stuck_pods` may have reported the same reason already.
        let is_same = |blocker: &Blocker| {
            blocker.member.as_ref() == Some(&member.name) && blocker.reason == reason
        };
        if plan.blockers.iter().any(is_same) {
            continue;
        }
        let trouble = member.pod.and_then(|pod| pod.trouble.as_ref());
        let kind = match trouble {
            Some(_) => BlockerKind::PodNotStarting,
            None => BlockerKind::Starting,
        };
        plan.blocker(kind, Some(&member.name), reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_the_remaining_streams_rounded() {
        let text = |sessions_remaining| {
            progress(Some(&Drain {
                done: false,
                percent: 0,
                phase: "draining".to_owned(),
                blockers: Vec::new(),
                sessions_remaining,
                since_s: 0,
            }))
        };
        assert_eq!(text(0), "draining (0 %)");
        assert_eq!(text(7), "draining (0 %), streams remaining: about 7");
        assert!(text(12_345).ends_with("about 12000"));
    }
}
