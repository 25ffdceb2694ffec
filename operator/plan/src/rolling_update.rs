//! Rolling restarts. Each member whose Pod does not match the spec is drained, recreated, awaited
//! and returned to service. So is a member that is about to run out of memory: all members have a
//! similar load, and the kernel would kill them together.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *drain* moves a node's leaderships and clients to other nodes. A member *serves* if it is ready
//! and its replicas have caught up. The module `rollout` says which members may get the *revision*,
//! the Pod settings, of the spec. The module `disruptions` says which may restart together.
//!
//! The plan finds a restart in progress by the node's state, `Draining`.
//!
//! Invariants:
//! * The operator deletes a Pod with a running process only if the other replicas of its shards are
//!   ready, reachable and caught up. [`replace_broken`] has the two exceptions: a node that is
//!   neither ready nor reachable, and one that has stopped at a log entry.
//! * A Pod whose process cannot run is replaced without a drain, because it has no clients.
//! * Only members whose turn it is may be drained.

use crate::desired::{DesiredState, Preflight};
use crate::disruptions::Disruptions;
use crate::members::{Member, MemberDisposition, Members};
use crate::nodes::progress;
use crate::observed::{
    ClusterObservation, Drain, NodeObservation, NodeState, ObservedState, Pod, Revision,
};
use crate::rollout::Rollout;
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// Time for clients to leave a node of a cluster with one replica per shard, in seconds.
const SOLE_DRAIN_S: u64 = 30;

/// A shard with fewer replicas has no quorum while one of them restarts.
const RESTART_REPLICAS_MIN: u32 = 3;

/// A Pod that shows no trouble counts as stuck when it is not ready at this age, in seconds. For
/// example, Kubernetes reports no trouble for a Pod whose Secret was deleted.
const STUCK_AFTER_S: u64 = 60;

/// A member restarts when it uses this much of its memory limit.
const MEMORY_PERCENT_MAX: u128 = 90;
/// Minimum time that a member is ready before it restarts for its memory, in seconds. Under a limit
/// that is too low for any process, members would otherwise restart without a pause.
const MEMORY_READY_S_MIN: u64 = 120;

/// Replaces Pods whose process cannot run: with the revision of the spec, so that a corrected spec
/// repairs them, or else with the stable one.
pub fn replace_broken(
    desired: &DesiredState,
    observed: &ObservedState,
    (members, rollout): (&Members<'_>, &Rollout<'_>),
    plan: &mut Plan,
) {
    let mut has_canary = false;

    // Include members that are being removed: the cluster may need their data until the removal is
    // complete.
    let kept = members.all.iter().filter(|member| {
        matches!(
            member.disposition,
            MemberDisposition::Stays | MemberDisposition::Surplus
        )
    });
    for member in kept {
        let is_broken = |pod: &&Pod| is_broken(member, pod, observed) && !pod.ended;
        let Some(pod) = member.pod.filter(is_broken) else {
            continue;
        };
        // Only a member that cannot run anyway loses nothing by an unproven revision.
        let is_late = observed.now_s >= pod.created_s + desired.update_strategy.progress_deadline_s;
        let is_hopeless = has_never_worked(desired, member, pod)
            || pod.keeps_crashing()
            || (is_late && pod.restarts == 0);
        // A member that may have lost its local volume with its host would fail a good candidate.
        let has_lost_host = member
            .host()
            .is_some_and(|host| !observed.hosts.contains_key(host));
        let is_curable = !member.lacks_host(observed) && !has_lost_host;
        let is_admitted = (rollout.admits(member) && is_curable && !has_canary)
            || (rollout.skips_canary() && is_hopeless && member.fits(desired, &desired.revision));
        let repair = repair(desired, observed, rollout, (member, pod), is_admitted);
        if let Some((revision, why)) = repair.filter(|_| !plan.deletes(&member.name)) {
            has_canary |= rollout.is_pending() && *revision == desired.revision;
            let step = "recreating a Pod that cannot start";
            plan.operation(OperationKind::RollingUpdate, Some(&member.name), step, None);
            Rollout::replace_pod(member, revision, why, plan);
        }
    }

    replace_stopped(desired, (members, rollout), plan);
}

/// Whether nothing shows that the member can run the revision of its Pod.
fn has_never_worked(desired: &DesiredState, member: &Member<'_>, pod: &Pod) -> bool {
    !member.has_been_ready() && Some(&pod.revision) != desired.stable()
}

/// Returns the revision of the Pod that replaces a broken one, and the reason.
fn repair<'a>(
    desired: &'a DesiredState,
    observed: &ObservedState,
    rollout: &Rollout<'_>,
    (member, pod): (&Member<'_>, &'a Pod),
    is_admitted: bool,
) -> Option<(&'a Revision, &'static str)> {
    // A Pod that only starts again, such as after an eviction, keeps a revision that has worked.
    let is_stuck = pod.trouble.is_some()
        || has_never_worked(desired, member, pod)
        || observed.now_s >= pod.created_s + STUCK_AFTER_S;
    if is_admitted && is_stuck && member.outdated(desired) {
        let why = "the Pod cannot start, and its definition has changed";
        return Some((&desired.revision, why));
    }

    // The second case is a return whose record the previous plan has written.
    if let Some(stable) = desired.stable().filter(|stable| **stable != pod.revision)
        && (rollout.returns(member)
            || member.revision() == Some(stable)
                && desired.can_build(stable)
                && member.fits(desired, stable))
    {
        let why = "the Pod cannot start, so the member returns to the stable revision";
        return Some((stable, why));
    }

    // A bootstrap member is one that created the cluster. If it has lost its data since, it
    // needs a Pod that joins instead, because its process exits after each start. There are two
    // cases. A new claim has no mark with a node ID; that counts only after a restart, because
    // the mark may just be late. An emptied volume keeps its mark, so the node's error shows
    // it; that counts only while there is a cluster to join.
    let must_join = observed.existing_cluster_id.is_some()
        && pod.bootstraps
        && pod.restarts > 0
        && (!member.has_data() || pod.lacks_data && observed.cluster.is_ok());
    must_join.then_some((&pod.revision, "its node must join the cluster again"))
}

/// Replaces one outdated Pod whose node has stopped at a log entry, while all members run. Its shard
/// may have no leader until then, so neither a drain nor a canary would ever get on.
fn replace_stopped(
    desired: &DesiredState,
    (members, rollout): (&Members<'_>, &Rollout<'_>),
    plan: &mut Plan,
) {
    let runs = |member: &Member<'_>| member.ready() && member.up() && !plan.replaces(&member.name);
    let stopped = members.staying().find(|member| {
        member.outdated(desired) && member.node.is_some_and(|node| node.has_failed_entry)
    });
    if rollout.may_spread()
        && members.staying().all(runs)
        && let Some(member) = stopped
    {
        let why = "its node cannot apply a log entry, and its definition has changed";
        Rollout::replace_pod(member, &desired.revision, why, plan);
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
    let is_low = |node: &NodeObservation| {
        node.memory_limit_bytes.is_some_and(|limit| {
            u128::from(node.memory_bytes) * 100 >= u128::from(limit) * MEMORY_PERCENT_MAX
        })
    };
    member.node.is_some_and(is_low) && member.ready_s(observed) >= Some(MEMORY_READY_S_MIN)
}

/// The restarts of one plan.
struct Restarts<'a> {
    desired: &'a DesiredState,
    observed: &'a ObservedState,
    members: &'a Members<'a>,
    rollout: &'a Rollout<'a>,
    rule: Disruptions<'a>,
}

/// Selects the members whose turn it is to restart, and plans their next steps.
pub fn plan<'a>(
    desired: &'a DesiredState,
    observed: &'a ObservedState,
    cluster: &'a ClusterObservation,
    (members, rollout): (&'a Members<'a>, &'a Rollout<'a>),
    plan: &mut Plan,
) {
    if desired.preflight != Preflight::Passed {
        return end_drains(members, &[], plan);
    }
    let mut rule = Disruptions::of(desired, observed, cluster, members);
    if rollout.is_pending() {
        rule.limit = 1;
    }
    let restarts = Restarts {
        desired,
        observed,
        members,
        rollout,
        rule,
    };

    let mut due: Vec<&Member<'_>> = members
        .staying()
        .filter(|one| restarts.is_due(one))
        .collect();
    // The smallest key comes first, and `false` is less than `true`. An unhealthy member must come
    // early, because it blocks the restart of others. Then come those of an abandoned candidate, whose
    // exclusion from clients ends with the next canary. The leader of the meta group comes last.
    due.sort_by_key(|member| {
        let leads = member.node.map(|node| node.id) == cluster.meta_leader;
        let is_stable = member.pod.map(|pod| &pod.revision) == desired.stable();
        (!member.is_draining(), member.is_serving(), is_stable, leads)
    });
    let hold = restarts.hold(cluster, due.len());
    let mut next = due.clone();
    next.retain(|member| hold.is_none() && restarts.next_revision(member).is_some());

    let turns = restarts.turns(&next);
    end_drains(members, &turns, plan);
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
    let first = turns.first().map(|member| &member.name);
    plan.operation(OperationKind::RollingUpdate, first, step, None);

    for member in &turns {
        restarts.advance(member, &turns, plan);
    }
    if turns.is_empty() {
        let (kind, reason) = hold
            .or_else(|| rollout.canary_blocker())
            .unwrap_or_else(|| {
                let reason = "second volumes may have data; add spec.storage.warm again";
                (BlockerKind::DataMismatch, reason.to_owned())
            });
        // The rollout reports its own failure.
        if kind != BlockerKind::CanaryFailed {
            plan.blocker(kind, None, reason);
        }
    }
}

impl<'a> Restarts<'a> {
    /// Whether the member runs, and needs a restart now or later.
    fn is_due(&self, member: &Member<'_>) -> bool {
        let pod = member.pod.filter(|pod| !pod.terminating && !pod.ended);
        // A superseded member has volumes of another storage class or node pool. It may be
        // unable to start with the new spec, so it moves instead.
        (member.outdated(self.desired) || is_low_on_memory(member, self.observed))
            && !member.is_superseded()
            // A recovery has left this node out, so it may have the only copy of some data. A
            // drain would tell it that an operator accepts the loss of that data.
            && !member.node.is_some_and(|node| node.is_left_out)
            && pod.is_some_and(|pod| !is_broken(member, pod, self.observed))
    }

    /// The revision with which a due member restarts; `None` while it waits for the rollout.
    fn next_revision(&self, member: &Member<'a>) -> Option<&'a Revision> {
        if member.outdated(self.desired) && self.rollout.admits(member) {
            return Some(&self.desired.revision);
        }
        let own = &member.pod?.revision;
        is_low_on_memory(member, self.observed).then_some(own)
    }

    /// Returns why none of the `due` members restarts now.
    fn hold(&self, cluster: &ClusterObservation, due: usize) -> Option<(BlockerKind, String)> {
        if self.desired.update_strategy.paused {
            let reason =
                format!("spec.updateStrategy.paused is true; {due} members need a restart");
            return Some((BlockerKind::RolloutPaused, reason));
        }
        // A drained member gets no replicas, so a rising replication factor comes first.
        // `replicas_needed` is the higher of the spec's factor and the cluster's, and `replicas_min`
        // is what the shards have.
        let reason = if self.desired.replicas_needed(self.observed) > 1
            && cluster.placement.replicas_min < RESTART_REPLICAS_MIN
        {
            format!("restarts wait until each shard has {RESTART_REPLICAS_MIN} replicas")
        } else {
            self.members.leaving().next()?;
            "restarts wait until the removal of members is complete".to_owned()
        };
        Some((BlockerKind::DisruptionNotAllowed, reason))
    }

    /// Selects the members of `next` that restart together. If none may, the first one waits its turn.
    fn turns(&self, next: &[&'a Member<'a>]) -> Vec<&'a Member<'a>> {
        let mut turns = Vec::new();
        for member in next {
            // A drain continues while another member lags for a while. Only its last step waits.
            let conflict = if member.is_draining() {
                self.rule.conflict(member, &turns)
            } else {
                self.blocker(member, &turns)
            };
            if conflict.is_none() {
                turns.push(*member);
            }
        }
        if turns.is_empty() {
            turns.extend(next.first());
        }
        turns
    }

    /// Returns why the member must not be drained or stopped beside the other `turns`.
    fn blocker(&self, member: &Member<'_>, turns: &[&Member<'_>]) -> Option<String> {
        // A restarted member keeps further drains from beginning until it has been ready for a while.
        let min_ready_s = Some(self.desired.update_strategy.min_ready_s);
        let begins_change = !member.is_draining() && member.outdated(self.desired);
        let counts = |other: &&Member<'_>| {
            let is_new =
                !other.outdated(self.desired) && other.ready_s(self.observed) < min_ready_s;
            other.is_unavailable()
                || turns.iter().any(|turn| turn.name == other.name)
                || (begins_change && is_new)
        };
        let group: Vec<_> = self.members.all.iter().filter(counts).collect();
        (self.rule.outage()).or_else(|| self.rule.conflict(member, &group))
    }

    /// Plans the next step for a member whose turn it is.
    fn advance(&self, member: &Member<'a>, turns: &[&Member<'_>], plan: &mut Plan) {
        let (desired, name) = (self.desired, Some(&member.name));
        let (Some(revision), Some(node)) = (self.next_revision(member), member.node) else {
            // The process runs and has not joined the cluster. `nodes::report_unready` reports it.
            return;
        };

        // The new Pod could not start without the claim of its second, *warm* volume.
        let has_warm = member
            .warm
            .is_some_and(|warm| !warm.terminating && !warm.is_superseded);
        if desired.has_warm(revision) && !has_warm {
            let reason = "its second volume does not exist yet";
            return plan.blocker(BlockerKind::DisruptionNotAllowed, name, reason);
        }
        if let Some(reason) = self.blocker(member, turns) {
            return plan.blocker(BlockerKind::DisruptionNotAllowed, name, reason);
        }

        // With one replica per shard, a restart always interrupts the service, so the drain is forced.
        let has_one_replica = desired.replicas_needed(self.observed) == 1;
        let drain = node.drain.as_ref();
        if !member.is_draining() {
            plan.step(Step::SetNodeState {
                node: node.id,
                member: name.cloned(),
                state: NodeState::Draining,
                force: has_one_replica,
            });
        } else if drain.is_some_and(|drain| may_stop(drain, has_one_replica, self.observed)) {
            let why = if member.pod.is_some_and(|pod| pod.revision != *revision) {
                "the member is drained, and restarts with the new spec"
            } else {
                "the member is drained, and restarts before it runs out of memory"
            };
            Rollout::replace_pod(member, revision, why, plan);
        } else {
            plan.blocker(BlockerKind::Draining, name, progress(drain));
        }
    }
}

/// Makes drained members active again when they have no reason to be drained: after their restart,
/// when it is no longer their turn, or when their removal was cancelled.
fn end_drains(members: &Members<'_>, turns: &[&Member<'_>], plan: &mut Plan) {
    for member in members.staying() {
        let Some(node) = member.node else { continue };
        let its_turn = turns.iter().any(|turn| turn.name == member.name);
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

/// Whether a drained node may stop. With one replica per shard, it waits only for its clients to leave.
fn may_stop(drain: &Drain, has_one_replica: bool, observed: &ObservedState) -> bool {
    let long_enough = observed.now_s >= drain.since_s.saturating_add(SOLE_DRAIN_S);
    drain.done || (has_one_replica && (drain.sessions_remaining == 0 || long_enough))
}
