//! Derives the status of an ImCluster from its plan and the observed state. Pure.
//!
//! The reconciler calls [`status()`] last, and writes the result if it differs. Each write triggers
//! another reconciliation, so the result must be stable.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A plan
//! has steps, and *blockers*: reasons why a change waits. The *diagnosis* is the cluster's own list
//! of problems. Ready says that all matches the spec; Available says that clients are served.
//!
//! Invariants:
//! * Ready is true only for the generation that the plan was made for, and only if that plan is
//!   empty.
//! * The status changes only if the observed state changes. Times change only with a condition's
//!   status, and with the texts of [`problems`].
//! * Available is true only with a diagnosis from this reconciliation.
//! * Silence is no outage. If the operator reaches no member, the conditions that depend on the
//!   members are `Unknown`, and only Kubernetes says which members are ready.

mod hibernation;
mod placement;
mod release;
mod upgrade;
use std::collections::BTreeSet;

use carillon_crds::ImClusterStatus;
use carillon_crds::cluster::{
    BackupsStatus, CertificateStatus, Condition, DeletionPolicy, MemberState, MemberStatus,
    OperationStatus, OperationType, ProblemSeverity, ProblemStatus, ScalingStatus,
};
use carillon_crds::quantity;
use carillon_operator_plan::{
    Blocker, BlockerKind, DesiredState, Member, MemberDisposition, Members, NodeState,
    ObservedState, OperationKind, Plan, was_standby,
};
use carillon_proto::twin;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::hibernation::Hibernation;
pub use self::placement::{INVALID_PLACEMENT, placement_mistake};
use crate::build::{CLIENT_PORT, CLUSTER_LABEL, names};
use crate::cluster::ClusterReport;
use crate::cluster_role;
use crate::conditions::{ConditionState, condition_state, with_times};
use crate::observe::Kubernetes;
use crate::problems::{self, Diagnosis};
use crate::references::{Findings, INVALID_REFERENCE};
use crate::releases;
use crate::resolve::Target;
use crate::revisions::RolloutRecord;

/// The reasons of `Ready` that end only when a user acts. They set the condition `Stalled`.
/// Each is the reason of a [`Failure`], or the name of a [`BlockerKind`]. The compiler does not
/// check these names, so a renamed variant must be renamed here, too.
const STALLING: &[&str] = &[
    "InvalidSpec",
    INVALID_PLACEMENT,
    INVALID_REFERENCE,
    "MissingApi",
    "NameConflict",
    "WrongRole",
    "DataMismatch",
    "VolumeNotExpandable",
    "PreflightFailed",
    "CanaryFailed",
    "UnsupportedUpgrade",
    "DataLost",
    "QuorumLost",
    "VolumeLeftOut",
];

/// Everything that one reconciliation knows for the status.
pub struct Facts<'a> {
    pub generation: Option<i64>,
    pub now: Time,
    pub name: &'a str,
    pub namespace: &'a str,
    pub desired: &'a DesiredState,
    pub observed: &'a ObservedState,
    pub plan: &'a Plan,
    pub target: &'a Target,
    pub cluster: Option<&'a ClusterReport>,
    pub kubernetes: &'a Kubernetes,
    /// When the Pods of an earlier operator will restart, if there are any.
    pub update_pending: Option<&'static str>,
    pub scaling: ScalingStatus,
    pub backups: Option<BackupsStatus>,
    pub certificates: Option<CertificateStatus>,
    /// The findings about the objects that the spec refers to, unless one could not be read.
    pub references: Option<&'a Findings>,
    /// The deletion policy that the owner references now implement, if it is known.
    pub deletion_policy: Option<DeletionPolicy>,
    pub diagnosis: Option<&'a Diagnosis>,
    pub console_url: Option<String>,
    /// The last valid spec, as JSON.
    pub valid_spec: String,
    pub rollout: RolloutRecord,
    pub failure: Option<Failure>,
}

impl Facts<'_> {
    /// Whether the cluster may serve although the operator has no report of it. It cannot serve if
    /// a member shows an outage, if no container runs, or if it does not exist.
    fn is_unknown(&self) -> bool {
        let observed = self.observed;
        observed.cluster.is_err()
            && self.diagnosis.is_none_or(|one| one.is_available)
            && observed.pods.values().any(|pod| pod.started)
            && observed.existing_cluster_id.is_some()
            && observed.other_cluster.is_none()
    }

    /// Whether the member serves, as far as the operator knows.
    fn serves(&self, member: &Member<'_>) -> bool {
        let is_ready = member
            .pod
            .is_some_and(|pod| pod.ready_since_s.is_some() && !pod.terminating);
        member.is_serving() || is_ready && self.is_unknown()
    }
}

/// The error of the last reconciliation.
pub struct Failure {
    /// The reason of the condition Ready.
    pub reason: &'static str,
    pub message: String,
}

/// Returns the new status. Most facts that only the members know keep their value from `before` while the
/// cluster does not answer.
pub fn status(facts: &Facts<'_>, before: &ImClusterStatus) -> ImClusterStatus {
    let members = Members::of(facts.desired, facts.observed);
    let serving = |member: &&Member<'_>| facts.serves(member);
    let (claims, warm) = (facts.observed.claims.values(), facts.observed.warm.values());
    let volume_bytes = claims.filter_map(|claim| claim.capacity_bytes).min();
    let warm_volume_bytes = warm.filter_map(|claim| claim.capacity_bytes).min();
    let (version, image) = release::oldest(facts, &members).unzip();
    let (problems, problems_time) = problems::for_status(facts.diagnosis, before, &facts.now);
    let (role, standby) = cluster_role::for_status(facts.cluster, before, &facts.now);
    let client_host = names::host(&names::client_service(facts.name), facts.namespace);

    ImClusterStatus {
        observed_generation: facts.generation,
        // Only members: a preflight Pod has the first label, too.
        selector: format!(
            "{CLUSTER_LABEL}={},app.kubernetes.io/name=carillon",
            facts.name
        ),
        nodes: members.all.len() as u32,
        ready_nodes: members.all.iter().filter(serving).count() as u32,
        updated_nodes: members
            .staying()
            .filter(|member| member.pod.is_some() && !member.outdated(facts.desired))
            .count() as u32,
        // The old ID stays during a restore in place, so that the spec may go back to that cluster.
        cluster_id: facts
            .observed
            .replacing
            .clone()
            .or_else(|| facts.observed.existing_cluster_id.clone()),
        current_version: version.or_else(|| before.current_version.clone()),
        current_image: image.or_else(|| before.current_image.clone()),
        target_version: (!facts.target.is_unknown).then(|| facts.target.version.clone()),
        images: releases::learn(Some(before), facts.kubernetes, facts.cluster),
        cluster_version: facts
            .cluster
            .map(|report| report.cluster_version)
            .or(before.cluster_version),
        upgrade: match facts.cluster {
            Some(report) => Some(upgrade::of(report, before)),
            None => before.upgrade.clone(),
        },
        client_address: Some(format!("{client_host}:{CLIENT_PORT}")),
        console_url: facts.console_url.clone(),
        shards: facts.cluster.map(|report| report.shards.clone()),
        replication_factor: facts
            .cluster
            .map(|report| report.cluster.placement.replicas_min)
            .or(before.replication_factor),
        remaining_work: facts
            .cluster
            .and_then(|report| report.remaining_work.clone()),
        rule_members: placement::rule_members(facts, &members, before),
        operation: operation(facts.plan),
        scaling: Some(facts.scaling.clone()),
        members: member_statuses(facts, &members, &before.members),
        volume_size: volume_bytes.map(quantity::text),
        warm_volume_size: warm_volume_bytes.map(quantity::text),
        backups: facts.backups.clone(),
        role,
        was_standby: was_standby(facts.desired, facts.observed),
        standby,
        certificates: facts
            .certificates
            .clone()
            .or_else(|| before.certificates.clone()),
        deletion_policy: facts.deletion_policy.or(before.deletion_policy),
        last_valid_spec: Some(facts.valid_spec.clone()),
        rollout: Some(facts.rollout.rollout.clone()),
        last_good_spec: facts.rollout.last_good_spec.clone(),
        rolled_out_revisions: facts.rollout.rolled_out_revisions.clone(),
        conditions: conditions(facts, &members, &problems, &before.conditions),
        problems,
        problems_time,
    }
}

/// Status of an ImCluster that has never had a valid spec. The operator does not act on it.
pub fn invalid(generation: Option<i64>, text: &str, before: &ImClusterStatus) -> ImClusterStatus {
    let mut status = before.clone();
    let now = Time(k8s_openapi::jiff::Timestamp::now());
    let states = with_kstatus(condition_state("Ready", false, "InvalidSpec", text));
    let new = with_times(states, generation, &now, &before.conditions);
    status.observed_generation = generation;
    status
        .conditions
        .retain(|old| new.iter().all(|new| new.type_ != old.type_));
    status.conditions.splice(0..0, new);
    status
}

/// The current operation, with the first blocker that is not about another member.
fn operation(plan: &Plan) -> Option<OperationStatus> {
    let operation = plan.operation.as_ref()?;
    let of_member = |blocker: &&Blocker| {
        blocker.member.is_none() || operation.member.is_none() || blocker.member == operation.member
    };
    let blocked = plan
        .blockers
        .iter()
        .find(of_member)
        .map(|blocker| blocker.reason.clone());

    let kind = twin!(operation.kind, OperationKind => OperationType {
        Hibernating, Creating, Restoring, ChangingRole, Moving, Replacing, ScalingIn, ScalingOut,
        RollingUpdate, Recovering, Placing, Resizing, RotatingCA,
    });
    let member = operation.member.as_ref().map(ToString::to_string);
    let mut summary = format!("{kind:?}");
    if let Some(member) = &member {
        summary = format!("{summary} {member}");
    }
    summary = format!("{summary}: {}", operation.step);
    if let Some(percent) = operation.percent {
        summary = format!("{summary} ({percent} %)");
    }

    Some(OperationStatus {
        r#type: kind,
        member,
        step: operation.step.clone(),
        percent: operation.percent,
        blocked_reason: blocked,
        summary,
    })
}

fn member_statuses(
    facts: &Facts<'_>,
    members: &Members<'_>,
    before: &[MemberStatus],
) -> Vec<MemberStatus> {
    let all = members
        .all
        .iter()
        .map(|member| member_status(facts, member));
    all.map(|member| match facts.cluster {
        Some(_) => member,
        None => with_last_known_node(member, before),
    })
    .collect()
}

fn member_status(facts: &Facts<'_>, member: &Member<'_>) -> MemberStatus {
    // The release and the zone, as the cluster reports them for this node.
    let known = facts
        .cluster
        .zip(member.node)
        .and_then(|(report, node)| report.nodes.get(&node.id));
    let blockers = facts.plan.blockers.iter();
    let of_it = blockers.filter(|blocker| blocker.member.as_ref() == Some(&member.name));
    let capacity = member.claim.and_then(|claim| claim.capacity_bytes);
    MemberStatus {
        name: member.name.to_string(),
        state: match (member.disposition, member.node_state()) {
            _ if member.pod.is_none() && facts.desired.hibernated => MemberState::Hibernated,
            (MemberDisposition::Lost, _) => MemberState::Lost,
            (
                MemberDisposition::Surplus
                | MemberDisposition::Released
                | MemberDisposition::VolumeLost,
                _,
            ) => MemberState::Decommissioning,
            (MemberDisposition::Stays, Some(NodeState::Draining)) => MemberState::Draining,
            (MemberDisposition::Stays, _) if facts.serves(member) => MemberState::Ready,
            (MemberDisposition::Stays, _) => MemberState::Starting,
        },
        node_id: member.node.map(|node| node.id.0),
        zone: known
            .map(|(_, zone)| zone.clone())
            .filter(|zone| !zone.is_empty()),
        version: known
            .map(|(version, _)| version.clone())
            .filter(|version| !version.is_empty()),
        revision: member.revision().map(|revision| revision.0.clone()),
        updated: member.pod.is_some() && !member.outdated(facts.desired),
        volume: capacity.map(quantity::text),
        restarts: member.pod.map_or(0, |pod| pod.restarts),
        last_exit: facts.kubernetes.last_exits.get(&member.name).cloned(),
        message: of_it
            .min_by_key(|blocker| weight(blocker.kind))
            .map(|blocker| blocker.reason.clone()),
    }
}

/// Adds the facts about a member's node from the previous status, while the cluster does not answer.
/// `kubectl carillon` needs the node's ID.
fn with_last_known_node(member: MemberStatus, before: &[MemberStatus]) -> MemberStatus {
    match before.iter().find(|known| known.name == member.name) {
        Some(known) => MemberStatus {
            node_id: known.node_id,
            zone: known.zone.clone(),
            version: known.version.clone(),
            ..member
        },
        None => member,
    }
}

fn conditions(
    facts: &Facts<'_>,
    members: &Members<'_>,
    problems: &[ProblemStatus],
    before: &[Condition],
) -> Vec<Condition> {
    // Ready is explained before `with_kstatus`, so that the two derived conditions get its reason.
    let hibernation = Hibernation::of(facts, before);
    let states = with_kstatus(hibernation.explain(ready(facts)))
        .into_iter()
        .chain([
            available(facts, problems),
            progressing(facts),
            degraded(facts, members, problems),
            shards_healthy(facts, problems),
            placement::placed(facts),
            spread(facts, members),
            update_pending(facts),
        ]);
    let states = states
        .map(|state| hibernation.explain(state))
        .map(|state| ConditionState {
            // kstatus needs a definite value of its two conditions.
            is_unknown: state.reason == "ClusterUnreachable"
                && !matches!(state.kind, "Reconciling" | "Stalled")
                && facts.is_unknown(),
            ..state
        })
        .chain(from_blockers(facts.plan))
        .chain([certificates(facts), hibernation.condition()]);
    with_times(states, facts.generation, &facts.now, before)
}

/// Adds the two conditions from which kstatus, and so Flux, derives the health of a resource.
fn with_kstatus(ready: ConditionState) -> [ConditionState; 3] {
    let is_stalled = STALLING.contains(&ready.reason.as_str());
    let [reconciling, stalled] = [
        ("Reconciling", !ready.holds && !is_stalled),
        ("Stalled", is_stalled),
    ]
    .map(|(kind, holds)| {
        let message = if holds { ready.message.as_str() } else { "" };
        condition_state(kind, holds, &ready.reason, message)
    });
    [ready, reconciling, stalled]
}

/// Whether the replicas of a shard can be on different Kubernetes nodes, and in different zones.
/// It asks for no more zones than the Kubernetes cluster has.
fn spread(facts: &Facts<'_>, members: &Members<'_>) -> ConditionState {
    let hosts: Vec<_> = members.staying().filter_map(Member::host).collect();
    let zones = members
        .staying()
        .filter_map(|member| member.zone(facts.observed));
    let zones = zones.collect::<BTreeSet<_>>().len();
    // One place for each replica is enough, and members without a Kubernetes node do not count.
    let needed = hosts.len().min(facts.desired.replication_factor as usize);
    let hosts = hosts.iter().collect::<BTreeSet<_>>().len();
    let (reason, places) = if hosts < needed {
        ("SharedKubernetesNode", format!("Kubernetes nodes: {hosts}"))
    } else if zones < needed.min(facts.kubernetes.zones) {
        (
            "SharedZone",
            format!("zones: {zones} of {}", facts.kubernetes.zones),
        )
    } else {
        let message = "the members are spread over Kubernetes nodes and zones";
        return condition_state("Spread", true, "AsExpected", message);
    };
    let message = format!(
        "the members are in too few places ({places}), so one failure can stop shards. With \
         spec.topology.repair, the operator moves a member when another place is free"
    );
    condition_state("Spread", false, reason, message)
}

fn update_pending(facts: &Facts<'_>) -> ConditionState {
    match facts.update_pending {
        Some(when) => {
            let message = format!("the operator has changed, and restarts the members {when}");
            condition_state("UpdatePending", true, "OperatorChanged", message)
        }
        None => condition_state("UpdatePending", false, "NotPending", ""),
    }
}

fn ready(facts: &Facts<'_>) -> ConditionState {
    if let Some(failure) = &facts.failure {
        return condition_state("Ready", false, failure.reason, failure.message.clone());
    }
    // While the plan has work, the preflight reports the same.
    if facts.plan.is_empty()
        && let Some(obstacle) = facts.references.and_then(|found| found.obstacle.as_ref())
    {
        let message = format!("a Pod could not be created again: {obstacle}");
        return condition_state("Ready", false, INVALID_REFERENCE, message);
    }
    // A read-only cluster can match its spec. It is then Ready, but not Available.
    if facts.plan.is_empty()
        && let Some((reason, message)) = read_only(facts)
    {
        return condition_state("Ready", true, reason, message);
    }
    if facts.plan.is_empty() {
        return condition_state("Ready", true, "AsExpected", "everything matches the spec");
    }

    let important = facts
        .plan
        .blockers
        .iter()
        .min_by_key(|blocker| weight(blocker.kind));
    match important {
        Some(blocker) => {
            let message = match &blocker.member {
                Some(member) => format!("{member}: {}", blocker.reason),
                None => blocker.reason.clone(),
            };
            condition_state("Ready", false, &format!("{:?}", blocker.kind), message)
        }
        None => condition_state("Ready", false, "Reconciling", "changes are in progress"),
    }
}

/// Returns the reason and the message for a standby, a demoted or a replaced cluster.
fn read_only(facts: &Facts<'_>) -> Option<(&'static str, &'static str)> {
    cluster_role::read_only(&facts.observed.cluster.as_ref().ok()?.role)
}

/// Priority of a blocker in the status; the lowest number is shown.
/// Causes that need a user come before their symptoms, and normal waits come last.
fn weight(kind: BlockerKind) -> u32 {
    match kind {
        BlockerKind::Paused | BlockerKind::DataLost | BlockerKind::QuorumLost => 0,
        BlockerKind::PreflightFailed | BlockerKind::CanaryFailed => 1,
        BlockerKind::UnsupportedUpgrade
        | BlockerKind::DataMismatch
        | BlockerKind::VolumeLeftOut
        | BlockerKind::WrongRole
        | BlockerKind::InvalidPlacement => 2,
        BlockerKind::PodNotStarting | BlockerKind::KubernetesNodeNotReady => 3,
        BlockerKind::ClusterUnreachable | BlockerKind::Restoring => 4,
        BlockerKind::Starting | BlockerKind::ChangingRole => 5,
        BlockerKind::ReplacementLimitReached => 6,
        BlockerKind::RolloutPaused => 7,
        BlockerKind::DisruptionNotAllowed => 8,
        BlockerKind::Draining
        | BlockerKind::PreflightRunning
        | BlockerKind::Soaking
        | BlockerKind::Terminating
        | BlockerKind::Hibernating
        | BlockerKind::Resizing => 9,
        BlockerKind::Placing
        | BlockerKind::PlacementUnmet
        | BlockerKind::RotatingCA
        | BlockerKind::Stabilizing => 10,
    }
}

/// The arms go from the most specific cause to the least specific one. Available also needs a ready
/// Pod, and a cluster that accepts writes.
fn available(facts: &Facts<'_>, problems: &[ProblemStatus]) -> ConditionState {
    let is_available = facts
        .diagnosis
        .is_some_and(|diagnosis| diagnosis.is_available);
    // The diagnosis lists outages first.
    let outage = problems.first().filter(|_| !is_available);
    match (&facts.observed.cluster, outage) {
        (_, Some(outage)) => {
            condition_state("Available", false, &outage.kind, problems::describe(outage))
        }
        (Err(reason), _) => {
            condition_state("Available", false, "ClusterUnreachable", reason.clone())
        }
        _ if !is_available => condition_state(
            "Available",
            false,
            "NoDiagnosis",
            "no member has confirmed that all shards have a quorum",
        ),
        // A sidecar can keep a Pod out of the Service, although its node runs.
        _ if (facts.observed.pods.values()).all(|pod| pod.ready_since_s.is_none()) => {
            condition_state(
                "Available",
                false,
                "NoReadyPod",
                "the Service for clients has no ready Pod",
            )
        }
        (Ok(_), _) => match read_only(facts) {
            Some((reason, message)) => condition_state("Available", false, reason, message),
            None => condition_state("Available", true, "Serving", "all shards have a quorum"),
        },
    }
}

fn progressing(facts: &Facts<'_>) -> ConditionState {
    match &facts.plan.operation {
        Some(operation) => condition_state(
            "Progressing",
            true,
            &format!("{:?}", operation.kind),
            operation.step.clone(),
        ),
        None => condition_state("Progressing", false, "AsExpected", "no changes in progress"),
    }
}

/// True with any problem, error or member that does not serve. The message has the first problem in
/// full, and only the kinds of the others.
fn degraded(
    facts: &Facts<'_>,
    members: &Members<'_>,
    problems: &[ProblemStatus],
) -> ConditionState {
    let mut problems = problems
        .iter()
        .filter(|problem| problem.severity != ProblemSeverity::Info);
    let problem = problems.next();
    let others = problems.map(|problem| problem.kind.as_str());
    let others = BTreeSet::from_iter(
        others.filter(|kind| problem.is_some_and(|problem| problem.kind != *kind)),
    );
    let others = others.into_iter().map(|kind| format!("also {kind}"));

    let failed = facts.failure.iter().map(|failure| failure.message.clone());
    let missing = members
        .staying()
        .filter(|member| !facts.serves(member))
        .map(|member| format!("{} is not serving", member.name));
    let lost = members
        .leaving()
        .filter(|member| member.disposition == MemberDisposition::Lost)
        .map(|member| format!("{} is lost", member.name));
    let down: Vec<String> = missing.chain(lost).collect();

    let reason = match (problem, &facts.failure) {
        (Some(problem), _) => problem.kind.as_str(),
        (None, Some(failure)) if down.is_empty() => failure.reason,
        (None, _) => "MembersNotServing",
    };
    let first = problem.map(problems::describe).into_iter();
    let all: Vec<String> = first.chain(others).chain(failed).chain(down).collect();
    if all.is_empty() && facts.is_unknown() {
        let message = "the cluster does not report its problems";
        condition_state("Degraded", false, "ClusterUnreachable", message)
    } else if all.is_empty() {
        condition_state(
            "Degraded",
            false,
            "AllMembersServing",
            "all members are serving",
        )
    } else {
        condition_state("Degraded", true, reason, all.join("; "))
    }
}

fn shards_healthy(facts: &Facts<'_>, problems: &[ProblemStatus]) -> ConditionState {
    // A replica on a disk that hangs still answers, and may not lag.
    if let Some(problem) = problems
        .iter()
        .find(|problem| !problem.shard_ids.is_empty())
    {
        let message = problems::describe(problem);
        return condition_state("ShardsHealthy", false, &problem.kind, message);
    }

    let factor = facts.desired.replication_factor;
    let replicas = facts
        .cluster
        .map(|report| report.cluster.placement.replicas_min);
    if let Some(replicas) = replicas.filter(|replicas| *replicas < factor) {
        let message = format!("a shard has {replicas} of the spec's {factor} replicas");
        return condition_state("ShardsHealthy", false, "ShardsDegraded", message);
    }

    match facts.cluster.map(|report| &report.shards) {
        None => condition_state(
            "ShardsHealthy",
            false,
            "ClusterUnreachable",
            "the cluster is unreachable",
        ),
        Some(shards) if shards.healthy == shards.total => condition_state(
            "ShardsHealthy",
            true,
            "AllHealthy",
            "all shards have a leader and all replicas",
        ),
        Some(shards) => condition_state(
            "ShardsHealthy",
            false,
            "ShardsDegraded",
            format!(
                "{} shards without a leader, {} shards with too few caught-up replicas",
                shards.leaderless, shards.under_replicated
            ),
        ),
    }
}

/// Returns the conditions that are true while the plan has a blocker of their kind.
fn from_blockers(plan: &Plan) -> [ConditionState; 3] {
    let conditions = [
        (
            "UpgradeBlocked",
            BlockerKind::UnsupportedUpgrade,
            "UnsupportedUpgrade",
            "NotBlocked",
        ),
        (
            "StorageResizing",
            BlockerKind::Resizing,
            "VolumeExpanding",
            "NotResizing",
        ),
        ("Paused", BlockerKind::Paused, "SpecPaused", "NotPaused"),
    ];
    conditions.map(|(condition, kind, reason, otherwise)| {
        let found = plan.blockers.iter().find(|blocker| blocker.kind == kind);
        match found {
            Some(blocker) => condition_state(condition, true, reason, blocker.reason.clone()),
            None => condition_state(condition, false, otherwise, ""),
        }
    })
}

fn certificates(facts: &Facts<'_>) -> ConditionState {
    let Some(references) = facts.references else {
        let message = "cannot read an object that the spec refers to; the events say why";
        return condition_state("CertificatesValid", false, "Unreadable", message);
    };
    if let Some((reason, message)) = references.serving_fault(facts.now.0) {
        return condition_state("CertificatesValid", false, reason, message);
    }
    match &facts.certificates {
        None => condition_state(
            "CertificatesValid",
            false,
            "NotIssued",
            "the certificates are not issued yet",
        ),
        Some(known) if known.next_not_after.0 <= facts.now.0 => condition_state(
            "CertificatesValid",
            false,
            "Expired",
            "a certificate has expired and cannot be renewed",
        ),
        Some(CertificateStatus {
            rotation: Some(blocker),
            ..
        }) => condition_state("CertificatesValid", true, "RotatingCA", blocker.clone()),
        Some(_) => condition_state(
            "CertificatesValid",
            true,
            "Valid",
            "the operator renews certificates before they expire",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(plan: &Plan) -> [String; 3] {
        from_blockers(plan).map(|state| state.reason)
    }

    #[test]
    fn member_keeps_its_node_when_cluster_does_not_answer() {
        let member = |name: &str, state, node_id: Option<u64>| MemberStatus {
            name: name.to_owned(),
            state,
            node_id,
            zone: node_id.map(|id| format!("zone-{id}")),
            version: node_id.map(|_| "0.3.0".to_owned()),
            revision: None,
            updated: true,
            volume: None,
            restarts: 0,
            last_exit: None,
            message: None,
        };
        let before = [member("chat-0", MemberState::Ready, Some(7))];
        let now = |name| with_last_known_node(member(name, MemberState::Starting, None), &before);
        let known = member("chat-0", MemberState::Starting, Some(7));
        assert_eq!(now("chat-0"), known);
        assert_eq!(now("chat-1").node_id, None);
    }

    /// A reason must be clear without its condition.
    #[test]
    fn blocker_conditions_have_specific_reasons() {
        let mut plan = Plan::default();
        assert_eq!(reasons(&plan), ["NotBlocked", "NotResizing", "NotPaused"]);
        plan.blockers.push(Blocker {
            kind: BlockerKind::Paused,
            member: None,
            reason: "spec.paused is true".to_owned(),
        });
        assert_eq!(reasons(&plan), ["NotBlocked", "NotResizing", "SpecPaused"]);
    }
}
