//! Tests of single decisions of `plan`. The observed state changes only when a test changes it.

mod canary;
mod data_loss;
mod hibernation;
mod mismatches;
mod moves;
mod placement;
mod roles;
mod rollouts;
mod settings;
mod volumes;

use std::collections::BTreeMap;

use carillon_operator_plan::{
    BlockerKind, Claim, ClusterObservation, ClusterSettings, DesiredState, Disk, Drain, Host,
    HostName, MemberName, NodeId, NodeObservation, NodeState, ObservedState, Placement,
    PlacementState, Plan, Pod, Preflight, Replacement, Revision, Role, Size, Start, Step, Uid,
    UpdateStrategy, Volume,
};

const NOW_S: u64 = 100_000;

/// The plan after all revisions are marked. So a test shows what happens to a member, and not its marks.
pub fn plan(desired: &DesiredState, observed: &ObservedState) -> Plan {
    let mut seen = observed.clone();
    for (name, claim) in &mut seen.claims {
        if let Some(pod) = seen.pods.get(name).filter(|_| claim.revision.is_none()) {
            claim.revision = Some(pod.revision.clone());
            claim.has_been_ready = pod.ready_since_s.is_some();
        }
    }
    for step in carillon_operator_plan::plan(desired, &seen).steps {
        if let Step::MarkRevision {
            member,
            revision,
            has_been_ready,
            ..
        } = step
        {
            let claim = seen.claims.get_mut(&member).expect("a claim");
            (claim.revision, claim.has_been_ready) = (Some(revision), has_been_ready);
        }
    }
    carillon_operator_plan::plan(desired, &seen)
}

fn create_pod(index: u32) -> Step {
    Step::CreatePod {
        member: member(index),
        start: Start::Join,
        revision: Revision("new".to_owned()),
        spreads: false,
    }
}

fn member(index: u32) -> MemberName {
    MemberName::new("chat", index)
}

fn replication_factor(nodes: u32) -> u32 {
    if nodes < 3 { 1 } else { 3 }
}

pub fn desired(nodes: u32) -> DesiredState {
    DesiredState {
        cluster: "chat".to_owned(),
        nodes,
        replication_factor: replication_factor(nodes),
        placement: Placement {
            last_replicas: Some(replication_factor(nodes)),
            ..Placement::default()
        },
        revision: Revision("new".to_owned()),
        volume: Size {
            bytes: 10 << 30,
            bytes_max: None,
        },
        warm: None,
        candidates: Default::default(),
        places: Default::default(),
        restores: false,
        update_strategy: UpdateStrategy {
            paused: false,
            min_ready_s: 10,
            progress_deadline_s: 300,
            unavailable_max: 1,
            soak_s: None,
            canary_clients: None,
            finalize_after_s: 0,
        },
        replacement: Replacement {
            after_s: 600,
            at_once: 1,
        },
        paused: false,
        role: Role::Primary,
        was_standby: Some(false),
        hibernated: false,
        unsupported_upgrade: None,
        tolerated: Default::default(),
        rolled_out: Vec::new(),
        revisions: Default::default(),
        preflight: Preflight::Passed,
    }
}

pub fn pod(index: u32) -> Pod {
    Pod {
        uid: Uid(format!("pod-{index}")),
        revision: Revision("new".to_owned()),
        created_s: NOW_S - 2_000,
        host: Some(HostName(format!("host-{index}"))),
        terminating: false,
        bootstraps: false,
        is_sealed: false,
        lacks_data: false,
        is_barred_by_volume: false,
        needs_new_place: false,
        ended: false,
        started: true,
        ready_since_s: Some(NOW_S - 1_000),
        restarts: 0,
        other_restarts: 0,
        trouble: None,
        disk_at_exit: None,
        warm_disk_at_exit: None,
    }
}

pub fn claim(index: u32) -> Claim {
    Claim {
        uid: Uid(format!("claim-{index}")),
        requested_bytes: 10 << 30,
        capacity_bytes: Some(10 << 30),
        terminating: false,
        released: false,
        node: Some(NodeId(u64::from(index) + 1)),
        warm: false,
        revision: None,
        has_been_ready: false,
        is_superseded: false,
        host: None,
    }
}

fn node(index: u32) -> NodeObservation {
    NodeObservation {
        id: NodeId(u64::from(index) + 1),
        member: Some(member(index)),
        up: true,
        state: NodeState::Active,
        is_left_out: false,
        has_failed_entry: false,
        replicas: 8,
        caught_up: true,
        is_receiving: false,
        disk: Disk {
            bytes: 10 << 30,
            free_bytes: 9 << 30,
        },
        warm_disk: Disk::default(),
        memory_bytes: 100 << 20,
        memory_limit_bytes: Some(512 << 20),
        sessions: 0,
        requests: 10_000,
        requests_failed: 0,
        drain: None,
        shards: (0..=8).collect(),
        sessions_max: 1_000,
    }
}

/// A healthy cluster.
pub fn observed(nodes: u32) -> ObservedState {
    let host = |index| {
        let host = Host {
            zone: String::new(),
            ready: true,
            cordoned: false,
            out_of_service: false,
        };
        (HostName(format!("host-{index}")), host)
    };
    ObservedState {
        now_s: NOW_S,
        existing_cluster_id: Some("one".to_owned()),
        awaits_restore: false,
        replacing: None,
        other_cluster: None,
        inactive: Default::default(),
        claims: (0..nodes)
            .map(|index| (member(index), claim(index)))
            .collect(),
        warm: BTreeMap::new(),
        pods: (0..nodes)
            .map(|index| (member(index), pod(index)))
            .collect(),
        hosts: (0..nodes).map(host).collect::<BTreeMap<_, _>>(),
        cluster: Ok(ClusterObservation {
            id: "one".to_owned(),
            nodes: (0..nodes).map(node).collect(),
            settings: ClusterSettings {
                lost_after_s: 600,
                lost_nodes_max: 1,
                replication_factor: replication_factor(nodes),
                ..ClusterSettings::default()
            },
            placement: PlacementState {
                is_managed: true,
                replicas_min: replication_factor(nodes),
                ..PlacementState::default()
            },
            canary: None,
            leaderless: 0,
            meta_leader: Some(NodeId(1)),
            role: Default::default(),
            mismatches: BTreeMap::new(),
        }),
    }
}

fn of(observed: &mut ObservedState, index: u32) -> &mut NodeObservation {
    let cluster = observed.cluster.as_mut().expect("cluster is reachable");
    &mut cluster.nodes[index as usize]
}

fn pod_of(observed: &mut ObservedState, index: u32) -> &mut Pod {
    observed
        .pods
        .get_mut(&member(index))
        .expect("member has a Pod")
}

fn drained(done: bool, percent: u32) -> Option<Drain> {
    Some(Drain {
        done,
        percent,
        phase: "moving replicas".to_owned(),
        blockers: Vec::new(),
        sessions_remaining: 0,
        since_s: NOW_S - 5,
    })
}

fn set_state(index: u32, state: NodeState) -> Step {
    Step::SetNodeState {
        node: NodeId(u64::from(index) + 1),
        member: Some(member(index)),
        state,
        force: false,
    }
}

fn is_blocked_by(plan: &Plan, kind: BlockerKind) -> bool {
    plan.blockers.iter().any(|blocker| blocker.kind == kind)
}

fn deleted(plan: &Plan) -> Vec<&MemberName> {
    let steps = plan.steps.iter();
    steps
        .filter_map(|step| match step {
            Step::DeletePod { member, .. } => Some(member),
            _ => None,
        })
        .collect()
}

#[test]
fn healthy_cluster_needs_no_steps() {
    for nodes in [1, 3, 5] {
        let plan = plan(&desired(nodes), &observed(nodes));
        assert!(plan.is_empty(), "{plan:?}");
        assert_eq!(plan.operation, None);
    }
}

#[test]
fn other_members_wait_until_bootstrap_members_create_the_cluster() {
    let mut seen = observed(0);
    seen.existing_cluster_id = None;
    seen.cluster = Err("no member is running".to_owned());
    let plan = plan(&desired(5), &seen);
    let starts: Vec<_> = plan
        .steps
        .iter()
        .filter_map(|step| match step {
            Step::CreatePod { member, start, .. } => Some((member.index(), start.clone())),
            _ => None,
        })
        .collect();
    let found = |index| {
        let start = Start::Bootstrap {
            node: NodeId(u64::from(index) + 1),
        };
        (index, start)
    };
    assert_eq!(starts, [found(0), found(1), found(2)]);
    assert!(is_blocked_by(&plan, BlockerKind::ClusterUnreachable));
}

#[test]
fn pod_start_error_is_reported_before_unreachable_cluster() {
    let mut seen = observed(3);
    seen.existing_cluster_id = None;
    seen.cluster = Err("no member answers".to_owned());
    let pod = pod_of(&mut seen, 1);
    pod.trouble = Some("no Kubernetes node is large enough".to_owned());
    pod.ready_since_s = None;
    let plan = plan(&desired(3), &seen);
    let first = plan.blockers.first().map(|blocker| blocker.reason.as_str());
    let said = "its Pod cannot start: no Kubernetes node is large enough";
    assert_eq!(first, Some(said));
}

#[test]
fn lost_pod_is_recreated_at_once_and_joins() {
    let mut seen = observed(3);
    seen.pods.remove(&member(1));
    *of(&mut seen, 1) = NodeObservation {
        up: false,
        caught_up: false,
        ..node(1)
    };
    let plan = plan(&desired(3), &seen);
    let made = create_pod(1);
    assert_eq!(plan.steps, [made]);
    assert!(is_blocked_by(&plan, BlockerKind::Starting));
}

#[test]
fn meta_leader_restarts_last() {
    let mut seen = observed(3);
    for index in 0..3 {
        pod_of(&mut seen, index).revision = Revision("old".to_owned());
    }
    let first = plan(&desired(3), &seen);
    assert_eq!(first.steps, [set_state(1, NodeState::Draining)]);
    for index in [1, 2] {
        pod_of(&mut seen, index).revision = Revision("new".to_owned());
    }
    let last = plan(&desired(3), &seen);
    assert_eq!(last.steps, [set_state(0, NodeState::Draining)]);
}

#[test]
fn pod_is_deleted_only_after_its_drain() {
    let mut seen = observed(3);
    pod_of(&mut seen, 1).revision = Revision("old".to_owned());
    of(&mut seen, 1).state = NodeState::Draining;
    of(&mut seen, 1).drain = drained(false, 40);
    let waiting = plan(&desired(3), &seen);
    assert_eq!(waiting.steps, []);
    assert!(waiting.blockers[0].reason.contains("40 %"), "{waiting:?}");
    of(&mut seen, 1).drain = drained(true, 100);
    assert_eq!(deleted(&plan(&desired(3), &seen)), [&member(1)]);
    of(&mut seen, 2).caught_up = false;
    let other = plan(&desired(3), &seen);
    assert_eq!(
        deleted(&other),
        Vec::<&MemberName>::new(),
        "chat-2 has not caught up"
    );
}

#[test]
fn restarted_member_returns_to_service_after_catching_up() {
    let mut seen = observed(3);
    of(&mut seen, 1).state = NodeState::Draining;
    of(&mut seen, 1).caught_up = false;
    assert_eq!(plan(&desired(3), &seen).steps, []);
    of(&mut seen, 1).caught_up = true;
    assert_eq!(
        plan(&desired(3), &seen).steps,
        [set_state(1, NodeState::Active)]
    );
}

#[test]
fn corrected_spec_recovers_rollout_with_broken_pod() {
    let mut seen = observed(3);
    for index in [0, 2] {
        pod_of(&mut seen, index).revision = Revision("old".to_owned());
    }
    *pod_of(&mut seen, 1) = Pod {
        started: false,
        ready_since_s: None,
        trouble: Some("ImagePullBackOff".to_owned()),
        ..pod(1)
    };
    of(&mut seen, 1).up = false;
    of(&mut seen, 1).caught_up = false;
    of(&mut seen, 1).state = NodeState::Draining;
    let stopped = plan(&desired(3), &seen);
    assert_eq!(stopped.steps, []);
    let told = stopped
        .blockers
        .iter()
        .any(|blocker| blocker.reason.contains("ImagePullBackOff"));
    assert!(told, "{stopped:?}");
    let mut corrected = desired(3);
    corrected.revision = Revision("corrected".to_owned());
    assert_eq!(deleted(&plan(&corrected, &seen)), [&member(1)]);
}

#[test]
fn paused_rollout_returns_drained_member_to_service() {
    let mut seen = observed(3);
    pod_of(&mut seen, 1).revision = Revision("old".to_owned());
    of(&mut seen, 1).state = NodeState::Draining;
    of(&mut seen, 1).drain = drained(true, 100);
    let mut paused = desired(3);
    paused.update_strategy.paused = true;
    let plan = plan(&paused, &seen);
    assert_eq!(plan.steps, [set_state(1, NodeState::Active)]);
    assert!(is_blocked_by(&plan, BlockerKind::RolloutPaused));
}

#[test]
fn canary_soaks_before_the_rollout_continues() {
    let mut seen = observed(3);
    for index in [0, 2] {
        pod_of(&mut seen, index).revision = Revision("old".to_owned());
    }
    pod_of(&mut seen, 1).ready_since_s = Some(NOW_S - 60);
    let mut careful = desired(3);
    careful.update_strategy.soak_s = Some(300);
    let soaking = plan(&careful, &seen);
    assert_eq!(soaking.steps, []);
    assert!(is_blocked_by(&soaking, BlockerKind::Soaking));
    pod_of(&mut seen, 1).restarts = 2;
    assert!(is_blocked_by(
        &plan(&careful, &seen),
        BlockerKind::CanaryFailed
    ));
    pod_of(&mut seen, 1).restarts = 0;
    of(&mut seen, 1).requests_failed = 600;
    assert!(is_blocked_by(
        &plan(&careful, &seen),
        BlockerKind::CanaryFailed
    ));
    // Some requests always fail while shards change their leaders.
    of(&mut seen, 1).requests_failed = 400;
    assert!(is_blocked_by(&plan(&careful, &seen), BlockerKind::Soaking));
    pod_of(&mut seen, 1).ready_since_s = Some(NOW_S - 300);
    assert_eq!(
        plan(&careful, &seen).steps,
        [set_state(2, NodeState::Draining)]
    );
}

#[test]
fn single_node_restarts_although_its_shards_stop() {
    let mut seen = observed(1);
    pod_of(&mut seen, 0).revision = Revision("old".to_owned());
    let forced_drain = Step::SetNodeState {
        node: NodeId(1),
        member: Some(member(0)),
        state: NodeState::Draining,
        force: true,
    };
    assert_eq!(plan(&desired(1), &seen).steps, [forced_drain]);
    of(&mut seen, 0).state = NodeState::Draining;
    of(&mut seen, 0).drain = drained(false, 0);
    assert_eq!(
        deleted(&plan(&desired(1), &seen)),
        [&member(0)],
        "the leaders cannot move, so the Pod is deleted without a complete drain"
    );
}

#[test]
fn members_that_run_out_of_memory_restart_one_at_a_time() {
    let mut seen = observed(3);
    for index in 0..3 {
        of(&mut seen, index).memory_bytes = 470 << 20;
    }
    let steps = |seen: &ObservedState| plan(&desired(3), seen).steps;
    assert_eq!(steps(&seen), [set_state(1, NodeState::Draining)]);
    of(&mut seen, 1).state = NodeState::Draining;
    of(&mut seen, 1).drain = drained(true, 100);
    assert!(matches!(
        &steps(&seen)[..],
        [Step::DeletePod { member: name, why, .. }] if *name == member(1) && why.contains("memory")
    ));
    // The new process needs as much at once. It serves for a while, and the next member restarts.
    seen.pods.get_mut(&member(1)).expect("a Pod").ready_since_s = Some(NOW_S - 1);
    assert_eq!(steps(&seen), [set_state(1, NodeState::Active)]);
    of(&mut seen, 1).state = NodeState::Active;
    assert_eq!(steps(&seen), [set_state(2, NodeState::Draining)]);
}

#[test]
fn scale_in_waits_until_enough_members_are_active() {
    let mut seen = observed(4);
    of(&mut seen, 1).state = NodeState::Draining;
    assert_eq!(
        plan(&desired(3), &seen).steps,
        [set_state(1, NodeState::Active)]
    );
    of(&mut seen, 1).state = NodeState::Cordoned;
    let waits = plan(&desired(3), &seen);
    assert_eq!(waits.steps, []);
    assert_eq!(waits.blockers[0].kind, BlockerKind::DisruptionNotAllowed);
}

#[test]
fn scale_in_removes_candidate_and_can_be_cancelled() {
    let mut seen = observed(4);
    let mut fewer = desired(3);
    assert_eq!(
        plan(&fewer, &seen).steps,
        [set_state(3, NodeState::Decommissioning)]
    );
    fewer.candidates = [member(1)].into();
    assert_eq!(
        plan(&fewer, &seen).steps,
        [set_state(1, NodeState::Decommissioning)]
    );
    of(&mut seen, 1).state = NodeState::Decommissioning;
    of(&mut seen, 1).drain = drained(false, 30);
    let plan_fewer = plan(&fewer, &seen);
    assert_eq!(plan_fewer.steps, []);
    assert_eq!(
        plan_fewer.operation.and_then(|operation| operation.percent),
        Some(30)
    );
    assert_eq!(
        plan(&desired(4), &seen).steps,
        [set_state(1, NodeState::Active)]
    );
}

#[test]
fn member_removal_follows_the_documented_order() {
    let fewer = desired(3);
    let mut seen = observed(4);
    let leaving = of(&mut seen, 3);
    leaving.state = NodeState::Decommissioning;
    leaving.replicas = 0;
    leaving.drain = drained(true, 100);
    assert_eq!(deleted(&plan(&fewer, &seen)), [&member(3)]);
    seen.pods.remove(&member(3));
    of(&mut seen, 3).up = false;
    let uid = Uid("claim-3".to_owned());
    let release = Step::ReleaseVolume {
        member: member(3),
        uid: uid.clone(),
    };
    assert_eq!(plan(&fewer, &seen).steps, [release]);
    seen.claims
        .get_mut(&member(3))
        .expect("member exists")
        .released = true;
    assert_eq!(
        plan(&fewer, &seen).steps,
        [Step::RemoveNode { node: NodeId(4) }]
    );
    seen.cluster
        .as_mut()
        .expect("cluster is reachable")
        .nodes
        .pop();
    let delete = Step::DeleteVolume {
        member: member(3),
        volume: Volume::Data,
        uid,
    };
    assert_eq!(plan(&fewer, &seen).steps, [delete]);
}

#[test]
fn volume_that_a_recovery_has_left_out_stays_until_a_user_deletes_it() {
    let mut seen = observed(4);
    let lost = of(&mut seen, 3);
    (lost.up, lost.state, lost.replicas) = (false, NodeState::Lost, 0);
    lost.is_left_out = true;
    let kept = plan(&desired(3), &seen);
    assert_eq!(kept.steps, []);
    assert!(is_blocked_by(&kept, BlockerKind::VolumeLeftOut));
    let claim = seen.claims.get_mut(&member(3));
    claim.expect("member exists").terminating = true;
    let steps = plan(&desired(3), &seen).steps;
    assert!(steps.contains(&Step::RemoveNode { node: NodeId(4) }));
}

#[test]
fn members_that_cannot_apply_an_entry_get_another_release_one_by_one() {
    let mut seen = observed(3);
    seen.cluster.as_mut().expect("reachable").leaderless = 1;
    for index in 0..3 {
        of(&mut seen, index).has_failed_entry = true;
        pod_of(&mut seen, index).revision = Revision("buggy".to_owned());
    }
    let restarts = |seen: &ObservedState| {
        let steps = plan(&desired(3), seen).steps.into_iter();
        steps
            .filter(|step| matches!(step, Step::DeletePod { .. }))
            .count()
    };
    assert_eq!(restarts(&seen), 1);
    of(&mut seen, 0).up = false;
    assert_eq!(restarts(&seen), 0);
}

#[test]
fn lost_members_are_replaced_up_to_max_at_once() {
    let mut seen = observed(5);
    for index in [1, 2] {
        let lost = of(&mut seen, index);
        lost.up = false;
        lost.caught_up = false;
        lost.state = NodeState::Lost;
        *pod_of(&mut seen, index) = Pod {
            started: false,
            ready_since_s: None,
            ..pod(index)
        };
    }
    let plan = plan(&desired(5), &seen);
    let made: Vec<u32> = plan
        .steps
        .iter()
        .filter_map(|step| match step {
            Step::CreatePod { member, .. } => Some(member.index()),
            _ => None,
        })
        .collect();
    assert_eq!(made, [5]);
    assert!(is_blocked_by(&plan, BlockerKind::ReplacementLimitReached));
}

#[test]
fn failed_preflight_stops_no_member_and_ends_a_drain() {
    let mut rejected = desired(3);
    rejected.revision = Revision("newer".to_owned());
    rejected.preflight = Preflight::Failed("the Secret keys does not exist".to_owned());
    let mut seen = observed(3);
    let planned = plan(&rejected, &seen);
    assert_eq!(planned.steps, []);
    assert!(is_blocked_by(&planned, BlockerKind::PreflightFailed));
    of(&mut seen, 1).state = NodeState::Draining;
    of(&mut seen, 1).drain = drained(true, 100);
    let steps = plan(&rejected, &seen).steps;
    assert_eq!(steps, [set_state(1, NodeState::Active)]);
}

#[test]
fn unsupported_upgrade_restarts_nothing() {
    let mut unsupported = desired(3);
    unsupported.unsupported_upgrade = Some("cannot skip a release".to_owned());
    let plan = plan(&unsupported, &observed(3));
    assert_eq!(plan.steps, []);
    assert!(is_blocked_by(&plan, BlockerKind::UnsupportedUpgrade));
}

/// Found by the simulation: a surplus member may have the data that the others need for a quorum.
#[test]
fn members_with_volumes_start_while_the_cluster_is_unreachable() {
    let mut seen = observed(5);
    seen.cluster = Err("no quorum".to_owned());
    seen.pods.clear();
    let plan = plan(&desired(3), &seen);
    let made = plan
        .steps
        .iter()
        .filter(|step| matches!(step, Step::CreatePod { .. }));
    assert_eq!(made.count(), 5);
}

/// Found by the simulation: a corrected spec must reach surplus members, too.
#[test]
fn broken_surplus_pods_are_recreated_while_the_cluster_is_unreachable() {
    let mut seen = observed(4);
    seen.cluster = Err("no quorum".to_owned());
    for index in 0..4 {
        *pod_of(&mut seen, index) = Pod {
            revision: Revision("bad".to_owned()),
            started: false,
            ready_since_s: None,
            ..pod(index)
        };
    }
    assert_eq!(deleted(&plan(&desired(3), &seen)).len(), 4);
}

#[test]
fn pods_of_an_earlier_operator_are_replaced_only_when_they_do_not_run() {
    let mut tolerant = desired(3);
    tolerant.revision = Revision("of the new operator".to_owned());
    tolerant.tolerated.insert(pod(0).revision);
    let mut seen = observed(3);
    assert!(plan(&tolerant, &seen).is_empty());
    let crashed = pod_of(&mut seen, 1);
    (crashed.started, crashed.ready_since_s) = (false, None);
    assert_eq!(deleted(&plan(&tolerant, &seen)), [&member(1)]);
}

#[test]
fn no_member_is_drained_while_the_preflight_runs() {
    let mut changed = desired(3);
    changed.revision = Revision("newer".to_owned());
    assert!(!plan(&changed, &observed(3)).steps.is_empty());
    changed.preflight = Preflight::Running;
    let planned = plan(&changed, &observed(3));
    assert!(planned.steps.is_empty() && !planned.is_empty());
}
