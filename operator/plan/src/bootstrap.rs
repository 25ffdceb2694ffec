//! Creates missing Pods and volumes: of bootstrap members, of members that lost theirs, and of new
//! members. These steps disrupt nothing. Also deletes Pods that can never run again.
//!
//! The *bootstrap members* are the first ones, one for each replica. They create the cluster together, and
//! all later members join it.
//!
//! A *member* is a Pod with a data volume, and perhaps a second, *warm* volume; its *node* is the
//! process in the Pod. A claim is *marked* with the ID of the node whose data it has. It is
//! *released* when the operator has decided to delete it. These functions only add steps to the
//! plan, and *blockers* that tell the user why something waits.

use crate::cluster_role;
use crate::desired::DesiredState;
use crate::members::{Member, MemberDisposition, Members};
use crate::observed::{Claim, MemberName, NodeId, NodeState, ObservedState, Revision, Volume};
use crate::rollout::Rollout;
use crate::steps::{BlockerKind, OperationKind, Plan, Start, Step};

/// Deletes Pods that have ended, and Pods that are terminating on a Kubernetes node that no longer
/// exists.
pub fn clear_ended(observed: &ObservedState, plan: &mut Plan) {
    for (member, pod) in &observed.pods {
        let host = pod.host.as_ref().map(|name| observed.hosts.get(name));
        // A forced deletion is safe only if the process cannot run: its Kubernetes node is deleted,
        // or an administrator has declared it out of service. A Pod without a host is never forced.
        let host_gone = host.is_some_and(|host| host.is_none_or(|host| host.out_of_service));
        let (force, why) = if pod.terminating && host_gone {
            (true, "its Kubernetes node no longer exists")
        } else if pod.ended && !pod.terminating {
            (false, "the Pod has ended")
        } else {
            continue;
        };
        plan.step(Step::DeletePod {
            member: member.clone(),
            uid: pod.uid.clone(),
            force,
            why: why.to_owned(),
        });
    }
}

/// Tells the Pods of the bootstrap members that the cluster exists. They keep their configuration,
/// and would otherwise create a second cluster on emptied volumes.
pub fn seal(observed: &ObservedState, plan: &mut Plan) {
    let Some(cluster) = &observed.existing_cluster_id else {
        return;
    };
    for (member, pod) in &observed.pods {
        if pod.bootstraps && !pod.is_sealed && !pod.terminating {
            plan.step(Step::SealPod {
                member: member.clone(),
                uid: pod.uid.clone(),
                cluster: cluster.clone(),
            });
        }
    }
}

/// The bootstrap members create the cluster together. All of them must start once.
/// The caller has found no cluster ID yet.
pub fn create_cluster(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    // Only an existing cluster has marked claims, or more members. Its nodes may have other IDs than
    // bootstrap members get, and would not start with these.
    let is_old = |(name, claim): &(&MemberName, &Claim)| {
        (claim.node.is_some() || name.index() >= desired.replication_factor) && !claim.terminating
    };
    if let Some((name, _)) = observed.claims.iter().find(is_old) {
        recreate_missing(desired, observed, members, plan);
        let reason = format!(
            "the volume of {name} is from an existing cluster, which does not answer yet. To create \
             a new cluster, delete the old claims"
        );
        plan.blocker(BlockerKind::ClusterUnreachable, None, reason);
        return;
    }

    if let Some(reason) = cluster_role::creation_blocker(desired) {
        plan.blocker(BlockerKind::WrongRole, None, reason);
        return;
    }

    let (kind, step) = if desired.restores {
        (
            OperationKind::Restoring,
            "the bootstrap members read the backup",
        )
    } else {
        (
            OperationKind::Creating,
            "the bootstrap members create the cluster",
        )
    };
    plan.operation(kind, None, step, None);
    bootstrap_members(desired, observed, members, plan);
    let reason = match &observed.cluster {
        Ok(_) => "storing the cluster's ID".to_owned(),
        Err(reason) => format!("the bootstrap members have not created the cluster yet: {reason}"),
    };
    plan.blocker(BlockerKind::ClusterUnreachable, None, reason);
}

/// Creates the missing volumes and Pods of the bootstrap members.
pub fn bootstrap_members(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let rollout = Rollout::of(desired, observed, members);
    for index in 0..desired.replication_factor {
        let name = MemberName::new(&desired.cluster, index);
        let start = Start::Bootstrap {
            // Node IDs begin at 1, and the numbers of members at 0.
            node: NodeId(u64::from(index) + 1),
        };
        match members.get(&name) {
            None if observed.warm.contains_key(&name) => wait_for_warm(&name, plan),
            member => create_missing_parts(desired, &rollout, (&name, member), start, plan),
        }
    }
}

/// Recreates missing Pods and volumes of members that stay, and of those whose data has not moved
/// away yet. While the cluster is unreachable, the operator does not know which ones have data, and
/// the cluster may need exactly these. Then it starts all members that have a volume.
pub fn recreate_missing(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let rollout = Rollout::of(desired, observed, members);
    for member in &members.all {
        // The replicas of a lost node are rebuilt elsewhere, and a finished drain has moved them.
        let has_replicas = member.node.is_some_and(|node| {
            node.state != NodeState::Lost && !node.drain.as_ref().is_some_and(|d| d.done)
        });
        // Of the members that leave, only these two kinds can start from their volumes. A released
        // claim counts: a lost node may return between the release and the end of its Pod, and get
        // replicas.
        // `Surplus` is a member that a scale-in or a move removes.
        let has_volume = matches!(
            member.disposition,
            MemberDisposition::Surplus | MemberDisposition::Released
        );
        let moves_away = has_volume && (has_replicas || observed.cluster.is_err());
        if member.stays() || moves_away {
            if member.pod.is_none() {
                plan.operation(
                    OperationKind::Recovering,
                    Some(&member.name),
                    "recreating the Pod",
                    None,
                );
            }
            // `Start` matters only on an empty volume. The cluster exists, so even a bootstrap
            // member must then join it.
            let named = (&member.name, Some(member));
            create_missing_parts(desired, &rollout, named, Start::Join, plan);
        }
    }
}

/// Creates the volumes and the Pod that a member lacks, or all of them for a new one. It gets no Pod
/// while one of its claims is being deleted.
fn create_missing_parts<'a>(
    desired: &DesiredState,
    rollout: &Rollout<'a>,
    (name, member): (&MemberName, Option<&Member<'a>>),
    start: Start,
    plan: &mut Plan,
) {
    let claim = member.and_then(|member| member.claim);
    let warm = member.and_then(|member| member.warm);
    if claim.is_none() && warm.is_some() {
        return wait_for_warm(name, plan);
    }
    let revision = rollout.revision_of_new_pod(member);
    let create = |volume, bytes, revision: &Revision| Step::CreateVolume {
        member: name.clone(),
        volume,
        bytes,
        revision: revision.clone(),
    };

    // The data volume comes first. A second volume without one would count as a remainder of an older member.
    if claim.is_none() {
        // The storage class is no part of a revision, and the spec may have corrected it.
        let of_class = if rollout.may_spread() {
            &desired.revision
        } else {
            revision
        };
        plan.step(create(Volume::Data, desired.volume.bytes, of_class));
    }
    // A member gets its second volume before the restart that mounts it. A quota then stops no member.
    if let Some(size) = desired.warm.filter(|_| warm.is_none()) {
        if rollout.may_spread() {
            plan.step(create(Volume::Warm, size.bytes, &desired.revision));
        } else if desired.has_warm(revision) {
            plan.step(create(Volume::Warm, size.bytes, revision));
        }
    }

    let is_ending = claim.is_some_and(|claim| claim.terminating)
        || warm.is_some_and(|warm| warm.terminating || warm.is_superseded);
    if member.is_none_or(|member| member.pod.is_none()) && !is_ending {
        let is_own = member.and_then(Member::revision) == Some(revision);
        let is_candidate = rollout.verdict.is_some() && *revision == desired.revision;
        // The claim must have the revision first, as before a restart.
        let change = member.and_then(|member| Rollout::change(member, revision));
        plan.step(change.unwrap_or_else(|| Step::CreatePod {
            member: name.clone(),
            start,
            revision: revision.clone(),
            spreads: is_candidate && !is_own && desired.stable().is_some(),
        }));
    }
}

/// Adds new members, with the lowest free numbers.
pub fn add_members(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let missing = (desired.nodes as usize).saturating_sub(members.staying().count());

    // Only a limited number of lost members is replaced at a time. With an `at_once` of 0 only an
    // administrator marks nodes as lost. These still need successors, so the limit is at least 1.
    let lost = members
        .leaving()
        .filter(|member| member.disposition == MemberDisposition::Lost)
        .count();
    let waiting = lost.saturating_sub(desired.replacement.at_once.max(1) as usize);
    if waiting > 0 && missing > 0 {
        plan.blocker(
            BlockerKind::ReplacementLimitReached,
            None,
            format!(
                "{lost} members are lost; {waiting} of them wait for the replacement of the others \
                 (spec.failureReplacement.maxAtOnce)"
            ),
        );
    }

    // The total is limited to twice the desired number, in case a tool deletes each new claim.
    let room = members.room(desired, observed);
    if room < missing.saturating_sub(waiting) {
        plan.blocker(
            BlockerKind::ReplacementLimitReached,
            None,
            format!(
                "more than {} volume claims were deleted; the operator adds members as the old ones \
                 leave. Find out what deletes the claims",
                desired.nodes
            ),
        );
    }

    // A member *moves* if its storage class, node pool or zone must change. A new member, its
    // *successor*, takes its place.
    let moves = members.leaving().any(|member| member.move_reason.is_some());
    let kind = match lost {
        0 if moves => OperationKind::Moving,
        0 => OperationKind::ScalingOut,
        _ => OperationKind::Replacing,
    };

    let free = (0..).map(|index| MemberName::new(&desired.cluster, index));
    let free = free.filter(|name| members.get(name).is_none() && !observed.warm.contains_key(name));
    // `spec.scaleIn.candidates` leave first. A successor with such a name would leave instead of the member
    // that it replaces.
    let free = free.filter(|name| !moves || !desired.candidates.contains(name));
    let rollout = Rollout::of(desired, observed, members);
    let mut count = missing.saturating_sub(waiting).min(room);
    // During a move, new members need the candidate. So the first one is the canary, and others wait for it.
    if lost == 0
        && rollout.is_pending()
        && rollout.may_spread()
        && members.all.iter().any(Member::is_superseded)
    {
        let blocker = rollout.canary_blocker().filter(|_| count > 0);
        count = count.min(usize::from(blocker.is_none()));
        if let Some((kind, reason)) = blocker {
            plan.blocker(kind, None, reason);
        }
    }

    for name in free.take(count) {
        plan.operation(kind, Some(&name), "starting a new member", None);
        create_missing_parts(desired, &rollout, (&name, None), Start::Join, plan);
    }
}

/// Waits for the deletion of the second volume of an older member with the same name.
fn wait_for_warm(member: &MemberName, plan: &mut Plan) {
    let reason = "the second volume of an older member with this name is being deleted";
    plan.blocker(BlockerKind::Terminating, Some(member), reason);
}
