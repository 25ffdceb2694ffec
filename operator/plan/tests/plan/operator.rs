//! The simulated operator. Like the real one, it plans from cached reads, reads again before
//! disruptive steps, and can stop after any step.

use std::collections::BTreeMap;

use carillon_operator_plan::{
    Canary, Capacity, DesiredState, EarlierRevision, HostName, MemberName, Members, MoveReason,
    NodeState, ObservedState, Plan, Revision, Step, Uid, Volume, WarmClaim, candidate, plan,
    rolled_out,
};

use crate::invariants;
use crate::kubernetes::{Claim, Pod};
use crate::world::{World, WrongPlan};

/// Probability of a stop between two steps, in percent.
pub const STOPS_PERCENT: u32 = 4;

pub fn reconcile(world: &mut World) {
    let (desired, observed) = world.stale();
    let answered = observed.cluster.as_ref().ok();
    if let Some(cluster) = answered.filter(|_| world.status_id.is_none()) {
        // The status is written first, but not always.
        if world.rng.chance(80) {
            world.status_id = Some(cluster.id.clone());
        }
    }
    let planned = decide(&desired, &observed);
    // A long plan takes no longer than a few short ones.
    let stops_percent = STOPS_PERCENT.min(50 / planned.steps.len().max(1) as u32);
    let mut fresh = None;
    for step in planned.steps {
        if world.rng.chance(stops_percent) {
            return;
        }
        if step.disrupts() && world.wrong_plan != WrongPlan::UsesStaleReads {
            let fresh: &Plan = fresh.get_or_insert_with(|| {
                world.fresh_reads += 1;
                decide(&world.desired, &world.observe())
            });
            if !fresh.steps.contains(&step) {
                continue;
            }
        }
        let request = match step {
            Step::SetNodeState { node, state, .. } => Some((node, state)),
            _ => None,
        };
        execute(world, (&desired, &observed), step);
        // Stricter than the real operator: no plan may need its later steps to get one accepted.
        let state_of = |node| world.cluster.nodes.get(&node).map(|node| node.state);
        if request.is_some_and(|(node, state)| state_of(node) != Some(state)) {
            return;
        }
    }
    store_rule_members(world);
    // The API server rejects the status of an outdated ImCluster.
    let version = |spec: &DesiredState| DesiredState {
        places: Default::default(),
        placement: Default::default(),
        ..spec.clone()
    };
    if version(&desired) == version(&world.desired) {
        store_rollout(
            &mut world.desired,
            &world.mounts_warm,
            (&desired, &observed),
        );
    }
    if world.wrong_plan == WrongPlan::KeepsNoVerdict {
        world.desired.revisions.candidate = None;
    }
}

/// Writes that part of the status: the verdict, and the specs of the revisions that are still in use.
pub fn store_rollout(
    status: &mut DesiredState,
    mounts_warm: &BTreeMap<Revision, bool>,
    (desired, observed): (&DesiredState, &ObservedState),
) {
    status.rolled_out = rolled_out(desired, observed);
    status.revisions.candidate = candidate(desired, observed);

    let of_pods = observed.pods.values().map(|pod| &pod.revision);
    let of_claims = observed.claims.values().flat_map(|claim| &claim.revision);
    let known = of_claims.chain(status.rolled_out.last());
    let known = known.filter(|revision| desired.revisions.earlier.contains_key(revision));
    let used = known.chain(of_pods).chain([&desired.revision]);
    let with_spec = used.map(|revision| {
        let has_warm = mounts_warm.get(revision) == Some(&true);
        (revision.clone(), EarlierRevision { has_warm })
    });
    status.revisions.earlier = with_spec.collect();
}

/// Writes that part of the status. An operator that has stopped after a step does not.
fn store_rule_members(world: &mut World) {
    if world.desired.placement.rules.is_empty() || !world.answers() {
        return;
    }
    let (desired, observed) = (&world.desired, &world.observe());
    let capacity = Capacity::of(desired, observed, &Members::of(desired, observed));
    world.desired.placement.rule_members = capacity.rule_members(desired);
}

/// Plans twice, and checks that both plans are equal.
pub fn decide(desired: &DesiredState, observed: &ObservedState) -> Plan {
    let one = plan(desired, observed);
    assert_eq!(
        one,
        plan(desired, observed),
        "the plan depends on more than its arguments"
    );
    one
}

pub fn execute(
    world: &mut World,
    (desired, observed): (&DesiredState, &ObservedState),
    step: Step,
) {
    world.note(format!("{step:?}"));
    match step {
        Step::CreateVolume {
            member,
            volume: Volume::Data,
            bytes,
            ..
        } => create_volume(world, member, bytes),
        Step::CreateVolume {
            member,
            volume: Volume::Warm,
            bytes,
            ..
        } => {
            if !world.warm.contains_key(&member) {
                let class = desired.revisions.volumes.clone();
                world.warm_classes.insert(member.clone(), class);
            }
            let claim = WarmClaim {
                is_superseded: false,
                uid: world.uid(),
                requested_bytes: bytes,
                capacity_bytes: None,
                terminating: false,
            };
            world.warm.entry(member).or_insert(claim);
        }
        Step::GrowVolume {
            member,
            volume: Volume::Warm,
            uid,
            bytes,
        } => {
            if let Some(warm) = warm(world, &member, &uid) {
                assert!(bytes >= warm.requested_bytes, "a second volume shrinks");
                warm.requested_bytes = bytes;
            }
        }
        Step::DeleteVolume {
            member,
            volume: Volume::Warm,
            uid,
        } => {
            invariants::data::check_warm(world, &member, &uid);
            if let Some(warm) = warm(world, &member, &uid) {
                warm.terminating = true;
            }
        }
        Step::GrowVolume {
            member, uid, bytes, ..
        } => {
            if let Some(claim) = claim(world, &member, &uid) {
                assert!(bytes >= claim.requested_bytes, "a volume shrinks");
                claim.requested_bytes = bytes;
            }
        }
        Step::MarkVolume {
            member,
            uid,
            node,
            cluster,
            warm,
        } => {
            if let Some(claim) = claim(world, &member, &uid) {
                claim.warm_mark |= warm;
                claim.mark = Some(node);
                claim.cluster = Some(cluster);
            }
        }
        Step::ReleaseVolume { member, uid } => {
            if let Some(claim) = claim(world, &member, &uid) {
                claim.released = true;
            }
        }
        Step::DeleteVolume { member, uid, .. } => {
            invariants::data::check(world, &member, &uid);
            if let Some(claim) = claim(world, &member, &uid) {
                claim.terminating = true;
            }
        }
        Step::MarkRevision {
            member,
            uid,
            revision,
            has_been_ready,
        } => {
            invariants::rollout::check(world, &member, &revision);
            if let Some(claim) = claim(world, &member, &uid) {
                claim.revision = Some((revision, has_been_ready));
            }
        }
        Step::CreatePod {
            member,
            start,
            revision,
            ..
        } => {
            if !world.pods.contains_key(&member) {
                invariants::rollout::check(world, &member, &revision);
                let pod = Pod {
                    uid: world.uid(),
                    warm: *(world.mounts_warm.get(&revision)).unwrap_or(&desired.warm.is_some()),
                    revision,
                    created_s: world.now_s,
                    start,
                    is_sealed: false,
                    host: None,
                    excluded: excluded_hosts(world, &member, desired, observed),
                    gone_at_s: None,
                    ended: false,
                    starts_at_s: 0,
                    running: false,
                    ready_at_s: 0,
                    ready_since_s: None,
                    restarts: 0,
                    trouble: None,
                };
                world.pods.insert(member, pod);
            }
        }
        Step::SealPod { member, uid, .. } => {
            if let Some(pod) = world.pods.get_mut(&member).filter(|pod| pod.uid == uid) {
                pod.is_sealed = true;
            }
        }
        Step::BeginRestore { .. }
        | Step::CompleteRestore { .. }
        | Step::DeleteInactiveVolume { .. } => panic!("the spec has no restore: {step:?}"),
        Step::DeletePod {
            member, uid, force, ..
        } => delete_pod(world, &member, &uid, force),
        Step::StopPods { pods } => {
            assert!(world.desired.hibernated, "{}", world.told());
            for (member, uid) in pods {
                // Nothing needs a quorum now.
                if let Some(pod) = world.pods.get_mut(&member).filter(|pod| pod.uid == uid) {
                    pod.running = false;
                }
                delete_pod(world, &member, &uid, false);
            }
        }
        Step::SetNodeState {
            node, state, force, ..
        } => {
            invariants::membership::check(world, node, state);
            world.set_node_state(node, state, force);
        }
        Step::ChangeRole(_) => panic!("the spec changes no role: {step:?}"),
        Step::SetCanary {
            node,
            member,
            clients,
            duration_s,
        } => {
            let is_changed = world.reached.contains(&(desired.revision.clone(), member));
            assert!(is_changed, "the canary is not changed");
            let duration_s = u64::from(duration_s);
            let soak_s = desired.update_strategy.soak_s;
            let ends_in_time = clients.is_empty() || Some(duration_s) <= soak_s;
            assert!(ends_in_time, "the canary outlasts its soak");
            let canary = Canary {
                node,
                clients,
                is_managed: true,
            };
            if world.answers() {
                world.cluster.canary = Some((canary, world.now_s + duration_s));
            }
        }
        Step::ClearCanary if world.answers() => world.cluster.canary = None,
        Step::ClearCanary => {}
        Step::RemoveNode { node } => world.remove_node(node),
        Step::UpdateClusterSettings(settings) => {
            invariants::settings::check(world, &settings);
            (world.cluster.settings, world.cluster.is_managed) = (*settings, true);
        }
    }
}

/// The Kubernetes nodes that the successor of a repair must not use.
fn excluded_hosts(
    world: &World,
    name: &MemberName,
    desired: &DesiredState,
    observed: &ObservedState,
) -> Vec<HostName> {
    let members = Members::of(desired, observed);
    let others: Vec<_> = members
        .all
        .iter()
        .filter(|other| other.has_data())
        .collect();
    let is_taken = |name: &HostName, zone: &str| match members.repair() {
        Some(MoveReason::SharedZone) => others
            .iter()
            .any(|other| other.zone(observed) == Some(zone)),
        Some(MoveReason::SharedHost) => others.iter().any(|other| other.host() == Some(name)),
        Some(MoveReason::Superseded) | None => false,
    };
    let claim = observed.claims.get(name);
    let is_new = claim.is_none_or(|claim| claim.node.is_none() && claim.host.is_none());
    let hosts = world.hosts_seen().into_iter();
    let taken = hosts.filter(|(name, host)| is_new && is_taken(name, &host.zone));
    taken.map(|(name, _)| name).collect()
}

fn create_volume(world: &mut World, member: MemberName, bytes: u64) {
    if world.claims.contains_key(&member) {
        return;
    }
    let claim = Claim {
        uid: world.uid(),
        requested_bytes: bytes,
        capacity_bytes: None,
        terminating: false,
        released: false,
        mark: None,
        revision: None,
        cluster: None,
        pinned: None,
        data: None,
        pool: world.pool,
        warm_mark: false,
        warm_data: None,
    };
    world.claims.insert(member, claim);
}

fn claim<'a>(world: &'a mut World, member: &MemberName, uid: &Uid) -> Option<&'a mut Claim> {
    let claim = world.claims.get_mut(member);
    claim.filter(|claim| &claim.uid == uid)
}

fn warm<'a>(world: &'a mut World, member: &MemberName, uid: &Uid) -> Option<&'a mut WarmClaim> {
    let claim = world.warm.get_mut(member);
    claim.filter(|claim| &claim.uid == uid)
}

fn delete_pod(world: &mut World, member: &MemberName, uid: &Uid, force: bool) {
    let known = world.pods.get(member).is_some_and(|pod| &pod.uid == uid);
    if !known {
        return;
    }
    invariants::quorum::check(world, member);
    invariants::rollout::check_restart(world, member);
    let stops_s = 1 + world.rng.below(4);
    let now_s = world.now_s;
    if force {
        world.pods.remove(member);
    } else if let Some(pod) = world.pods.get_mut(member) {
        pod.gone_at_s.get_or_insert(now_s + stops_s);
        pod.running = false;
        pod.ready_since_s = None;
    }
}

/// Whether the node is decommissioned, which is allowed only for members that are not required.
pub fn is_decommissioning(state: NodeState) -> bool {
    state == NodeState::Decommissioning
}
