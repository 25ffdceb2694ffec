//! Rolling restarts. Each member whose Pod does not match the spec is drained, recreated, awaited
//! and returned to service, one at a time. So is a member that is about to run out of memory: all
//! members have a similar load, and the kernel would kill them together.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *drain* moves a node's leaderships and clients to other nodes. A member *serves* if it is ready
//! and its replicas have caught up. The *preflight* checks that Pods of the spec can start. The
//! *canary* is the first changed member: it *soaks*, so the rollout watches it for a while.
//!
//! The plan has no memory. It finds a restart in progress by the node's state, `Draining`.
//!
//! Invariants:
//! * The operator deletes a Pod with a running process only if every other member with replicas is
//!   ready, reachable and caught up. [`replace_broken`] has the two exceptions: a node that is
//!   neither ready nor reachable, and one that has stopped at a log entry.
//! * A Pod whose process does not run is replaced at once: it cannot be drained, and has no
//!   clients.
//! * Only the member whose turn it is may be drained.

use crate::desired::{DesiredState, Preflight};
use crate::members::{Member, MemberDisposition, Members};
use crate::mismatches::contradiction;
use crate::nodes::progress;
use crate::observed::{ClusterObservation, Drain, NodeObservation, NodeState, ObservedState, Pod};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// Time for clients to leave a node of a cluster with one replica per shard, in seconds.
const SOLE_DRAIN_S: u64 = 30;

/// A shard with fewer replicas has no quorum while one of them restarts.
const RESTART_REPLICAS_MIN: u32 = 3;

/// Minimum number of failed client requests at the first changed member before it counts as failed.
/// Some requests always fail while shards change their leaders.
const CANARY_FAILED_MIN: u64 = 20;
/// Minimum percentage of failed client requests.
const CANARY_FAILED_PERCENT: u64 = 5;

/// A member restarts when it uses this much of its memory limit.
const MEMORY_PERCENT_MAX: u128 = 90;
/// Minimum time that a member is ready before it restarts for its memory, in seconds. Under a limit
/// that is too low for any process, members would otherwise restart without a pause.
const MEMORY_READY_S_MIN: u64 = 120;

/// Why a running member is not restarted: it could not start again.
const NO_WARM: &str = "its second volume does not exist yet";

/// Replaces Pods of an older revision whose process does not run, so that a corrected spec repairs
/// them.
pub fn replace_broken(
    desired: &DesiredState,
    members: &Members<'_>,
    observed: &ObservedState,
    plan: &mut Plan,
) {
    if desired.update_strategy.paused || desired.preflight != Preflight::Passed {
        return;
    }
    // Include members that are being removed: the cluster may need their data until the removal is
    // complete.
    let kept = members.all.iter().filter(|member| {
        matches!(
            member.disposition,
            MemberDisposition::Stays | MemberDisposition::Surplus
        )
    });
    for member in kept {
        let Some(pod) = member.pod else { continue };
        // A bootstrap member is one that created the cluster. If it has lost its data since, it
        // needs a Pod that joins instead, because its process exits after each start. There are two
        // cases. A new claim has no mark with a node ID; that counts only after a restart, because
        // the mark may just be late. An emptied volume keeps its mark, so the node's error shows
        // it; that counts only while there is a cluster to join.
        let must_join = observed.existing_cluster_id.is_some()
            && pod.bootstraps
            && pod.restarts > 0
            && (!member.has_data() || pod.lacks_data && observed.cluster.is_ok());
        let replaced = member.outdated(desired) || must_join;
        if replaced && is_broken(member, pod, observed) && !pod.ended && !plan.deletes(&member.name)
        {
            plan.operation(
                OperationKind::RollingUpdate,
                Some(&member.name),
                "recreating a Pod that cannot start",
                None,
            );
            plan.step(Step::DeletePod {
                member: member.name.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: "the Pod cannot start, and its definition has changed".to_owned(),
            });
        }
    }
    replace_stopped(desired, members, plan);
}

/// Replaces one outdated Pod whose node has stopped at a log entry, while all members run. Its shard
/// may have no leader until then, so a drain would never begin.
fn replace_stopped(desired: &DesiredState, members: &Members<'_>, plan: &mut Plan) {
    let runs = |member: &Member<'_>| member.ready() && member.up() && !plan.deletes(&member.name);
    let stopped = members.staying().find(|member| {
        member.outdated(desired) && member.node.is_some_and(|node| node.has_failed_entry)
    });
    if members.staying().all(runs)
        && let Some(member) = stopped
        && let Some(pod) = member.pod
    {
        plan.step(Step::DeletePod {
            member: member.name.clone(),
            uid: pod.uid.clone(),
            force: false,
            why: "its node cannot apply a log entry, and its definition has changed".to_owned(),
        });
    }
}

/// Whether a Pod is not ready, and its container does not run or its node is unreachable.
fn is_broken(member: &Member<'_>, pod: &Pod, observed: &ObservedState) -> bool {
    // Without an answer of the cluster, all nodes look unreachable. That proves nothing.
    let is_unreachable = observed.cluster.is_ok() && !member.up();
    !pod.terminating && pod.ready_since_s.is_none() && (!pod.started || is_unreachable)
}

/// Whether the member must restart before the kernel kills it.
fn is_low_on_memory(member: &Member<'_>, observed: &ObservedState) -> bool {
    let ready_since_s = member.pod.and_then(|pod| pod.ready_since_s);
    let is_low = |node: &NodeObservation| {
        node.memory_limit_bytes.is_some_and(|limit| {
            u128::from(node.memory_bytes) * 100 >= u128::from(limit) * MEMORY_PERCENT_MAX
        })
    };
    member.node.is_some_and(is_low)
        && ready_since_s.is_some_and(|since| observed.now_s >= since + MEMORY_READY_S_MIN)
}

/// Selects the member whose turn it is to restart, and plans its next step.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let due: Vec<&Member<'_>> = members
        .staying()
        .filter(|member| {
            let pod = member.pod.filter(|pod| !pod.terminating && !pod.ended);
            // A superseded member has volumes of another storage class or node pool. It may be
            // unable to start with the new spec, so it moves instead.
            (member.outdated(desired) || is_low_on_memory(member, observed))
                && !member.is_superseded()
                // A recovery has left this node out, so it may have the only copy of some data. A
                // drain would tell it that an operator accepts the loss of that data.
                && !member.node.is_some_and(|node| node.is_left_out)
                && pod.is_some_and(|pod| !is_broken(member, pod, observed))
        })
        .collect();
    if desired.preflight != Preflight::Passed {
        return end_drains(members, None, plan);
    }

    // A drained member gets no replicas, so a rising replication factor comes first.
    // `replicas_needed` is the higher of the spec's factor and the cluster's, and `replicas_min` is
    // what the shards have.
    let awaits_replicas = desired.replicas_needed(observed) > 1
        && cluster.placement.replicas_min < RESTART_REPLICAS_MIN;
    let is_held_back = desired.update_strategy.paused || awaits_replicas;
    let turn = if is_held_back || members.leaving().next().is_some() {
        None
    } else {
        next_restart(&due, cluster)
    };
    end_drains(members, turn, plan);
    if due.is_empty() {
        return;
    }

    let outdated = due.iter().filter(|member| member.outdated(desired)).count();
    let step = match members.staying().count() - outdated {
        _ if outdated == 0 => format!(
            "restarting members that use {MEMORY_PERCENT_MAX} % of their memory; raise \
             spec.resources.limits.memory"
        ),
        updated => format!("{updated} of {} members are up to date", desired.nodes),
    };
    plan.operation(
        OperationKind::RollingUpdate,
        turn.map(|member| &member.name),
        step,
        None,
    );

    match turn {
        Some(member) => advance(desired, observed, cluster, members, member, plan),
        None if desired.update_strategy.paused => plan.blocker(
            BlockerKind::RolloutPaused,
            None,
            format!(
                "spec.updateStrategy.paused is true; {} members need a restart",
                due.len()
            ),
        ),
        None if awaits_replicas => plan.blocker(
            BlockerKind::DisruptionNotAllowed,
            None,
            format!("restarts wait until each shard has {RESTART_REPLICAS_MIN} replicas"),
        ),
        None => plan.blocker(
            BlockerKind::DisruptionNotAllowed,
            None,
            "restarts wait until the removal of members is complete",
        ),
    }
}

/// Selects the next member to restart: first a member that is being drained, then unhealthy ones,
/// and the leader of the meta group last.
fn next_restart<'a, 'b>(
    due: &[&'b Member<'a>],
    cluster: &ClusterObservation,
) -> Option<&'b Member<'a>> {
    // The smallest key wins, and `false` is less than `true`. An unhealthy member must come early,
    // because it blocks the restart of all others.
    due.iter().copied().min_by_key(|member| {
        (
            member.node_state() != Some(NodeState::Draining),
            member.is_serving(),
            member.node.map(|node| node.id) == cluster.meta_leader,
            member.name.index(),
        )
    })
}

/// Makes drained members active again when they have no reason to be drained: after their restart,
/// when it is no longer their turn, or when their removal was cancelled.
fn end_drains(members: &Members<'_>, turn: Option<&Member<'_>>, plan: &mut Plan) {
    for member in members.staying() {
        let Some(node) = member.node else { continue };
        let its_turn = turn.is_some_and(|turn| turn.name == member.name);
        let returns_to_service = match node.state {
            // The member stays, so its removal was cancelled.
            NodeState::Decommissioning => true,
            // Nothing returns to the node until it serves clients again.
            NodeState::Draining => !its_turn && member.is_serving(),
            NodeState::Active | NodeState::Cordoned | NodeState::Lost => false,
        };
        if returns_to_service {
            plan.step(Step::SetNodeState {
                node: node.id,
                member: Some(member.name.clone()),
                state: NodeState::Active,
                force: false,
            });
        } else if node.state == NodeState::Draining && !its_turn {
            plan.blocker(
                BlockerKind::Starting,
                Some(&member.name),
                "it returns to service when it has caught up",
            );
        }
    }
}

/// Plans the next step for the member whose turn it is.
fn advance(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    members: &Members<'_>,
    member: &Member<'_>,
    plan: &mut Plan,
) {
    let name = Some(&member.name);
    let (Some(pod), Some(node)) = (member.pod, member.node) else {
        // The process runs and has not joined the cluster. `nodes::report_unready` reports it.
        return;
    };

    // The spec asks for a second, *warm* volume. The new Pod could not start without its claim.
    if member.awaits_warm(desired) {
        plan.blocker(BlockerKind::DisruptionNotAllowed, name, NO_WARM);
        return;
    }
    if let Some(reason) = restart_blocker(cluster, members, member) {
        plan.blocker(BlockerKind::DisruptionNotAllowed, name, reason);
        return;
    }

    // The drain has begun: delete the Pod when it is complete.
    if node.state == NodeState::Draining {
        let drain = node.drain.as_ref();
        if drain.is_some_and(|drain| may_stop(desired, observed, drain)) {
            let why = if member.outdated(desired) {
                "the member is drained, and restarts with the new spec"
            } else {
                "the member is drained, and restarts before it runs out of memory"
            };
            plan.step(Step::DeletePod {
                member: member.name.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: why.to_owned(),
            });
        } else {
            plan.blocker(BlockerKind::Draining, name, progress(drain));
        }
        return;
    }

    // The remaining checks only keep a drain from beginning.
    if member.outdated(desired)
        && let Some((kind, reason)) = soaking(desired, observed, members)
    {
        plan.blocker(kind, name, reason);
        return;
    }
    // The violations are what the cluster says a drain would break. With one replica per shard, a
    // restart always interrupts the service, so the drain is forced despite them.
    let has_one_replica = desired.replicas_needed(observed) == 1;
    if !node.restart_violations.is_empty() && !has_one_replica {
        plan.blocker(
            BlockerKind::DisruptionNotAllowed,
            name,
            node.restart_violations.join("; "),
        );
        return;
    }
    plan.step(Step::SetNodeState {
        node: node.id,
        member: name.cloned(),
        state: NodeState::Draining,
        force: has_one_replica,
    });
}

/// Returns why the member's process must not stop now.
fn restart_blocker(
    cluster: &ClusterObservation,
    members: &Members<'_>,
    member: &Member<'_>,
) -> Option<String> {
    if cluster.leaderless > 0 {
        return Some(format!("{} shards have no leader", cluster.leaderless));
    }
    for other in members.all.iter().filter(|other| other.name != member.name) {
        if !other.is_serving() {
            let trouble = other.pod.and_then(|pod| pod.trouble.as_ref());
            return Some(match trouble {
                Some(trouble) => format!("{}: its Pod cannot start: {trouble}", other.name),
                None => format!("{} is not ready", other.name),
            });
        }
        if other.node_state() == Some(NodeState::Draining) {
            return Some(format!("{} is being drained for a restart", other.name));
        }
    }

    // Nodes without a member count, too. Their shards may have lost one replica already.
    let strays = cluster
        .nodes
        .iter()
        .filter(|node| !members.has_node(node.id));
    for stray in strays {
        if stray.replicas > 0 && !(stray.up && stray.caught_up) {
            return Some(format!(
                "the replicas of node {} are unavailable",
                stray.id.0
            ));
        }
    }
    None
}

/// Whether a drained node may stop. With one replica per shard, it waits only for its clients to leave.
fn may_stop(desired: &DesiredState, observed: &ObservedState, drain: &Drain) -> bool {
    let long_enough = observed.now_s >= drain.since_s.saturating_add(SOLE_DRAIN_S);
    let has_one_replica = desired.replicas_needed(observed) == 1;
    drain.done || (has_one_replica && (drain.sessions_remaining == 0 || long_enough))
}

/// Whether so large a share of the node's client requests has failed that it counts as a failed canary.
pub fn fails_its_clients(node: &NodeObservation) -> bool {
    node.requests_failed >= CANARY_FAILED_MIN
        && node.requests_failed * 100 > node.requests * CANARY_FAILED_PERCENT
}

/// Returns why the members that were changed before need more time under observation.
/// Returns `None` if the next member may change, also if none has changed yet.
pub fn soaking(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
) -> Option<(BlockerKind, String)> {
    // The spec contradicts the cluster's data, so no further member may get it.
    if let Some(reason) = contradiction(desired, observed, members) {
        return Some((BlockerKind::DataMismatch, reason));
    }

    // Find the best of the changed members: one without restarts, and then the one that is ready
    // longest. One good member proves the spec, so later members do not soak again.
    let mut soaked = None;
    for member in members.staying() {
        let Some(pod) = member.pod.filter(|_| !member.outdated(desired)) else {
            continue;
        };
        let ready_s = pod
            .ready_since_s
            .map_or(0, |since| observed.now_s.saturating_sub(since));
        if ready_s < desired.update_strategy.min_ready_s {
            // Report the limit, not the elapsed time: a changing text would cause a write at each
            // reconciliation.
            let min_ready_s = desired.update_strategy.min_ready_s;
            let reason = format!("{} must be ready for {min_ready_s} s", member.name);
            return Some((BlockerKind::Soaking, reason));
        }
        if desired.soak_s().is_some() && member.node.is_some_and(fails_its_clients) {
            let reason = format!(
                "more than {CANARY_FAILED_PERCENT} % of the client requests to {} fail; correct \
                 the spec",
                member.name
            );
            return Some((BlockerKind::CanaryFailed, reason));
        }
        soaked = soaked.max(Some((pod.restarts == 0, ready_s)));
    }

    // A rollback returns to a spec that has run before, so it has no canary and no soak time.
    let soak_s = desired.soak_s()?;
    match soaked? {
        (false, _) => Some((
            BlockerKind::CanaryFailed,
            "the container of the first changed member has restarted; correct the spec".to_owned(),
        )),
        (true, ready_s) if ready_s < soak_s => Some((
            BlockerKind::Soaking,
            format!(
                "the first changed member must be ready for {soak_s} s before the next one is \
                     changed"
            ),
        )),
        (true, _) => None,
    }
}
