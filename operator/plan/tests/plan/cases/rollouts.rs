//! The revision of a member whose Pod is missing or cannot start.

use carillon_operator_plan::{
    Canary, CanaryClients, EarlierRevision, Verdict, WarmClaim, candidate, evictable, rolled_out,
};

use super::*;

fn revision(name: &str) -> Revision {
    Revision(name.to_owned())
}

/// All members have been ready with the stable revision, and the spec has another one.
fn before_rollout(nodes: u32) -> (DesiredState, ObservedState) {
    let (mut wanted, mut seen) = (desired(nodes), observed(nodes));
    wanted.rolled_out = vec![revision("old")];
    let earlier = EarlierRevision { has_warm: false };
    wanted.revisions.earlier.insert(revision("old"), earlier);
    for index in 0..nodes {
        give(&mut seen, index, "old", true);
    }
    (wanted, seen)
}

fn give(seen: &mut ObservedState, index: u32, name: &str, has_been_ready: bool) {
    pod_of(seen, index).revision = revision(name);
    let claim = seen.claims.get_mut(&member(index)).expect("a claim");
    (claim.revision, claim.has_been_ready) = (Some(revision(name)), has_been_ready);
}

/// The member's Pod has not been scheduled for longer than its deadline.
fn strand(seen: &mut ObservedState, index: u32) {
    let pod = pod_of(seen, index);
    let host = pod.host.take();
    (pod.started, pod.ready_since_s) = (false, None);
    pod.trouble = Some("no Kubernetes node fits".to_owned());
    seen.claims.get_mut(&member(index)).expect("a claim").host = host;
    (of(seen, index).up, of(seen, index).caught_up) = (false, false);
}

fn has_failed(wanted: &DesiredState, seen: &ObservedState) -> bool {
    candidate(wanted, seen).is_some_and(|one| matches!(one.verdict, Verdict::Failed(_)))
}

/// The revisions of the Pods that the plan creates.
fn created(wanted: &DesiredState, seen: &ObservedState) -> Vec<String> {
    let steps = plan(wanted, seen).steps.into_iter();
    let pods = steps.filter_map(|step| match step {
        Step::CreatePod { revision, .. } => Some(revision.0),
        _ => None,
    });
    pods.collect()
}

#[test]
fn evicted_member_keeps_the_revision_of_an_earlier_operator_while_it_starts() {
    let (mut wanted, mut seen) = before_rollout(3);
    wanted.tolerated = [revision("old")].into();
    (of(&mut seen, 1).up, of(&mut seen, 1).caught_up) = (false, false);
    let starting = pod_of(&mut seen, 1);
    (starting.started, starting.ready_since_s, starting.created_s) = (false, None, NOW_S);
    assert_eq!(plan(&wanted, &seen).steps, []);
    seen.pods.remove(&member(1));
    assert_eq!(created(&wanted, &seen), ["old"]);
}

#[test]
fn failed_change_of_the_operator_stays_failed_after_its_maintenance_window() {
    let (mut wanted, mut seen) = before_rollout(3);
    give(&mut seen, 1, "new", false);
    strand(&mut seen, 1);
    wanted.revisions.candidate = candidate(&wanted, &seen);

    let (_, returned) = before_rollout(3);
    (wanted.tolerated, wanted.nodes) = ([revision("old")].into(), 4);
    assert!(has_failed(&wanted, &returned));
    assert_eq!(created(&wanted, &returned), ["old"]);
}

#[test]
fn corrected_spec_wakes_members_whose_old_pods_the_api_server_rejects() {
    let (mut wanted, mut seen) = before_rollout(3);
    seen.pods.clear();
    seen.cluster = Err("no member runs".to_owned());
    assert_eq!(created(&wanted, &seen), ["old"; 3]);
    wanted.revisions.rejected = [revision("old")].into();
    assert_eq!(created(&wanted, &seen), ["new"; 3]);
    wanted.update_strategy.paused = true;
    assert_eq!(created(&wanted, &seen), ["old"; 3]);
}

#[test]
fn cordoned_kubernetes_node_fails_no_rollout_but_a_former_one_is_no_excuse() {
    let (wanted, mut seen) = before_rollout(3);
    give(&mut seen, 1, "new", false);
    strand(&mut seen, 1);
    let host = HostName("host-1".to_owned());
    seen.hosts.get_mut(&host).expect("a host").cordoned = true;
    assert!(!has_failed(&wanted, &seen));
    seen.hosts.remove(&host);
    assert!(has_failed(&wanted, &seen));
    // Unless the volume was on that machine.
    pod_of(&mut seen, 1).is_barred_by_volume = true;
    assert!(!has_failed(&wanted, &seen));
}

#[test]
fn new_member_fails_the_candidate_by_crashes_but_not_by_a_lack_of_machines() {
    let (wanted, mut seen) = before_rollout(4);
    give(&mut seen, 3, "new", false);
    strand(&mut seen, 3);
    seen.claims.get_mut(&member(3)).expect("a claim").node = None;
    assert!(!has_failed(&wanted, &seen));
    pod_of(&mut seen, 3).restarts = 1;
    assert!(has_failed(&wanted, &seen));
}

#[test]
fn sidecar_that_crashes_fails_the_candidate_like_the_node() {
    let (mut wanted, mut seen) = before_rollout(3);
    give(&mut seen, 1, "new", true);
    pod_of(&mut seen, 1).other_restarts = 1;
    assert!(!has_failed(&wanted, &seen));
    wanted.update_strategy.soak_s = Some(6_000);
    assert!(has_failed(&wanted, &seen));

    wanted.update_strategy.soak_s = None;
    let pod = pod_of(&mut seen, 1);
    (pod.ready_since_s, pod.other_restarts) = (None, 3);
    pod.trouble = Some("container shipper: CrashLoopBackOff".to_owned());
    assert!(has_failed(&wanted, &seen));
}

#[test]
fn member_stays_with_a_failed_candidate_if_the_stable_revision_cannot_read_its_data() {
    let (mut wanted, mut seen) = before_rollout(3);
    give(&mut seen, 1, "new", false);
    strand(&mut seen, 1);
    assert!(
        deleted(&plan(&wanted, &seen)).is_empty(),
        "the status lacks the failure"
    );
    wanted.revisions.candidate = candidate(&wanted, &seen);
    assert_eq!(deleted(&plan(&wanted, &seen)), [&member(1)]);

    wanted.revisions.stable_obstacle = Some("the upgrade is finalized".to_owned());
    let planned = plan(&wanted, &seen);
    assert_eq!(planned.steps, []);
    assert!(
        planned.blockers[0]
            .reason
            .ends_with("the upgrade is finalized")
    );

    // The failure counts although the member is lost by now.
    (wanted.revisions.candidate, of(&mut seen, 1).state) = (None, NodeState::Lost);
    assert!(has_failed(&wanted, &seen));
    assert_eq!(created(&wanted, &seen), ["old"]);
}

#[test]
fn only_member_of_a_cluster_soaks_before_its_revision_is_stable() {
    let (mut wanted, mut seen) = before_rollout(1);
    give(&mut seen, 0, "new", true);
    wanted.update_strategy.soak_s = Some(2_000);
    assert_eq!(rolled_out(&wanted, &seen), [revision("old")]);
    wanted.update_strategy.soak_s = Some(1_000);
    assert_eq!(rolled_out(&wanted, &seen).last(), Some(&revision("new")));
}

#[test]
fn broken_pod_is_replaced_after_a_revert_or_a_fix_also_with_unmarked_claims() {
    for (spec, is_marked) in [("old", true), ("old", false), ("fix", true), ("fix", false)] {
        let (mut wanted, mut seen) = before_rollout(3);
        give(&mut seen, 1, "new", false);
        strand(&mut seen, 1);
        wanted.revisions.candidate = candidate(&wanted, &seen);
        wanted.revision = revision(spec);
        for claim in seen.claims.values_mut().filter(|_| !is_marked) {
            (claim.revision, claim.has_been_ready) = (None, false);
        }
        assert_eq!(deleted(&plan(&wanted, &seen)), [&member(1)], "{spec}");
    }
}

#[test]
fn scale_out_after_a_failure_gets_the_stable_revision() {
    let (mut wanted, mut seen) = before_rollout(3);
    give(&mut seen, 1, "new", false);
    strand(&mut seen, 1);
    wanted.revisions.candidate = candidate(&wanted, &seen);
    wanted.nodes = 5;
    assert_eq!(created(&wanted, &before_rollout(3).1), ["old"; 2]);
    seen.pods.clear();
    seen.cluster = Err("it wakes".to_owned());
    assert_eq!(created(&wanted, &seen), ["old"; 5]);
}

#[test]
fn scale_out_beside_a_move_gives_a_pending_candidate_to_one_member() {
    let (mut wanted, mut seen) = before_rollout(3);
    seen.claims
        .values_mut()
        .for_each(|one| one.is_superseded = true);
    wanted.nodes = 6;
    let all = created(&wanted, &seen);
    assert_eq!(all, ["new"]);
}

#[test]
fn corrected_class_replaces_the_unbound_claim_of_a_scale_out() {
    let mut seen = observed(4);
    strand(&mut seen, 3);
    seen.cluster.as_mut().expect("reachable").nodes.pop();
    let claim = seen.claims.get_mut(&member(3)).expect("a claim");
    (
        claim.node,
        claim.capacity_bytes,
        claim.host,
        claim.is_superseded,
    ) = (None, None, None, true);
    let claim_uid = claim.uid.clone();
    let planned = plan(&desired(4), &seen);
    let delete = Step::DeleteVolume {
        member: member(3),
        volume: Volume::Data,
        uid: claim_uid,
    };
    assert!(planned.steps.contains(&delete), "{planned:?}");
}

#[test]
fn corrected_spec_goes_first_to_the_failed_canary() {
    let (mut wanted, mut seen) = before_rollout(3);
    wanted.update_strategy.soak_s = Some(6_000);
    let clients = CanaryClients {
        percent: 5,
        ..Default::default()
    };
    wanted.update_strategy.canary_clients = Some(clients);
    give(&mut seen, 1, "new", true);
    of(&mut seen, 1).requests_failed = 5_000;
    assert!(has_failed(&wanted, &seen));
    wanted.revisions.candidate = candidate(&wanted, &seen);
    wanted.revision = revision("fix");
    let cluster = seen.cluster.as_mut().expect("reachable");
    cluster.meta_leader = Some(NodeId(3));
    cluster.canary = Some(Canary {
        node: NodeId(2),
        clients: Default::default(),
        is_managed: true,
    });
    assert_eq!(
        plan(&wanted, &seen).steps,
        [set_state(1, NodeState::Draining)]
    );
}

#[test]
fn slow_wake_gives_the_candidate_to_one_member() {
    let counts = [true, false].map(|was_marked| {
        let (wanted, mut seen) = before_rollout(3);
        seen.cluster = Err("it wakes".to_owned());
        let mut asleep = seen.clone();
        asleep.pods.clear();
        for claim in asleep.claims.values_mut().filter(|_| !was_marked) {
            (claim.revision, claim.has_been_ready) = (None, false);
        }
        assert_eq!(created(&wanted, &asleep), ["old"; 3]);
        seen.claims = asleep.claims;
        for pod in seen.pods.values_mut() {
            (pod.started, pod.ready_since_s, pod.created_s) = (false, None, NOW_S - 61);
        }
        deleted(&plan(&wanted, &seen)).len()
    });
    assert!(counts.iter().all(|count| *count <= 1), "{counts:?}");
}

#[test]
fn eviction_beside_a_drain_stops_both() {
    let (wanted, mut seen) = before_rollout(3);
    (of(&mut seen, 1).state, of(&mut seen, 1).drain) = (NodeState::Draining, drained(true, 100));
    let group = |seen: &_| evictable(&wanted, seen);
    assert_eq!(group(&seen), Some([member(1)].into()));
    pod_of(&mut seen, 2).terminating = true;
    assert!(deleted(&plan(&wanted, &seen)).is_empty());
    seen.pods.remove(&member(2));
    assert!(deleted(&plan(&wanted, &seen)).is_empty());
    assert_eq!(group(&seen), Some([].into()));
}

#[test]
fn moves_of_replicas_block_no_eviction() {
    let mut seen = observed(3);
    for index in [0, 1] {
        of(&mut seen, index).caught_up = false;
    }
    assert_eq!(evictable(&desired(3), &seen), Some([].into()));
    for index in [0, 1] {
        of(&mut seen, index).is_receiving = true;
    }
    assert_eq!(evictable(&desired(3), &seen), None);
}

#[test]
fn corrected_class_replaces_the_unbound_second_claim_of_a_member_that_leaves() {
    let (mut wanted, mut seen) = (desired(3), observed(4));
    wanted.warm = Some(wanted.volume);
    strand(&mut seen, 3);
    seen.pods.remove(&member(3));
    of(&mut seen, 3).state = NodeState::Decommissioning;
    let warm = WarmClaim {
        uid: Uid("warm-3".to_owned()),
        requested_bytes: wanted.volume.bytes,
        capacity_bytes: None,
        terminating: false,
        is_superseded: true,
    };
    let delete = Step::DeleteVolume {
        member: member(3),
        volume: Volume::Warm,
        uid: warm.uid.clone(),
    };
    seen.warm.insert(member(3), warm);
    let planned = plan(&wanted, &seen);
    assert!(planned.steps.contains(&delete), "{planned:?}");
}
