//! A failed or paused revision reaches no further member. Members that restart together are few, and
//! in one zone.

use carillon_operator_plan::{MemberName, NodeState, Preflight, Revision, Verdict};

use crate::world::World;

/// The operator gives this revision to the member.
pub fn check(world: &mut World, member: &MemberName, revision: &Revision) {
    let is_further = world.reached.insert((revision.clone(), member.clone()));
    let desired = &world.desired;
    // Without a stable revision, new Pods have no other one to get.
    let is_new = desired.stable().is_some() && !desired.rolled_out.contains(revision);
    if !is_further || !is_new || *revision != desired.revision {
        return;
    }

    let has_failed = desired
        .revisions
        .candidate
        .as_ref()
        .is_some_and(|candidate| {
            candidate.revision == *revision
                && candidate.volumes == desired.revisions.volumes
                && matches!(candidate.verdict, Verdict::Failed(_))
        });
    let is_paused = desired.update_strategy.paused || desired.paused;
    assert!(
        !has_failed && !is_paused && desired.preflight == Preflight::Passed,
        "{revision:?} reaches {member}; failed: {has_failed}, paused: {is_paused}\n{}",
        world.told()
    );
}

/// The operator deletes the member's Pod.
pub fn check_restart(world: &World, member: &MemberName) {
    let node = world.claims.get(member).and_then(|claim| claim.data);
    let state = node.and_then(|id| Some(world.cluster.nodes.get(&id)?.state));
    if !world.pods[member].running || state != Some(NodeState::Draining) {
        return;
    }

    let hosts = world.hosts_seen();
    let zone = |name: &MemberName| {
        let of_pod = world.pods.get(name).and_then(|pod| pod.host.as_ref());
        let host = of_pod.or(world.claims[name].pinned.as_ref())?;
        Some(&hosts.get(host)?.zone)
    };
    let is_down = |name: &&MemberName| {
        let has_replicas = world.claims[*name]
            .data
            .map(|id| world.cluster.replicas(id))
            > Some(0);
        has_replicas && !world.pods.get(*name).is_some_and(|pod| pod.running)
    };
    let down: Vec<_> = world.claims.keys().filter(is_down).collect();
    assert!(
        down.len() < world.desired.update_strategy.unavailable_max as usize
            && down.iter().all(|other| zone(other) == zone(member)),
        "{member} stops while {down:?} are down\n{}",
        world.told()
    );
}
