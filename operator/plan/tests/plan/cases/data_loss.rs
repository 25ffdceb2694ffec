//! Emptied and damaged volumes, and restores in place.

use carillon_operator_plan::InactiveClaim;
use carillon_operator_plan::volume_sets::{SetMarks, VolumeSet, select};

use super::*;

fn unreachable() -> ObservedState {
    ObservedState {
        cluster: Err("no member answers".to_owned()),
        ..observed(3)
    }
}

#[test]
fn bootstrap_pods_are_sealed_once_the_cluster_exists() {
    let mut seen = unreachable();
    pod_of(&mut seen, 1).bootstraps = true;
    let seal = Step::SealPod {
        member: member(1),
        uid: pod(1).uid,
        cluster: "one".to_owned(),
    };
    assert_eq!(plan(&desired(3), &seen).steps, [seal]);
    seen.existing_cluster_id = None;
    assert_eq!(plan(&desired(3), &seen).steps, []);
}

#[test]
fn lost_volumes_are_reported_with_their_remedy() {
    let mut seen = unreachable();
    let losses = |seen: &ObservedState| {
        let planned = plan(&desired(3), seen);
        assert_eq!(planned.steps, []);
        [BlockerKind::QuorumLost, BlockerKind::DataLost].map(|kind| is_blocked_by(&planned, kind))
    };
    seen.claims.get_mut(&member(0)).expect("a claim").node = None;
    assert_eq!(losses(&seen), [false, false]);
    pod_of(&mut seen, 1).lacks_data = true;
    assert_eq!(losses(&seen), [false, false], "a ready member has data");
    pod_of(&mut seen, 0).ready_since_s = None;
    assert_eq!(losses(&seen), [true, false]);
    pod_of(&mut seen, 2).lacks_data = true;
    assert_eq!(losses(&seen), [false, true]);
    let mut seen = unreachable();
    seen.other_cluster = Some("two".to_owned());
    assert_eq!(losses(&seen), [false, true]);
}

#[test]
fn member_stays_while_its_node_rejoins_under_a_new_id() {
    let mut seen = observed(3);
    let old = of(&mut seen, 1);
    (old.up, old.caught_up, old.state) = (false, false, NodeState::Lost);
    let new = NodeObservation {
        id: NodeId(4),
        state: NodeState::Active,
        replicas: 0,
        ..old.clone()
    };
    seen.cluster.as_mut().expect("reachable").nodes.push(new);
    assert_eq!(plan(&desired(3), &seen).steps, []);
    of(&mut seen, 1).replicas = 0;
    let remove = Step::RemoveNode { node: NodeId(2) };
    assert_eq!(plan(&desired(3), &seen).steps, [remove]);
}

#[test]
fn restore_begins_only_after_its_preflight() {
    let mut seen = observed(3);
    seen.awaits_restore = true;
    let steps = |preflight| {
        let desired = DesiredState {
            preflight,
            ..desired(3)
        };
        plan(&desired, &seen).steps
    };
    assert_eq!(steps(Preflight::Running), []);
    assert_eq!(steps(Preflight::Failed("no backup".to_owned())), []);
    assert!(matches!(
        steps(Preflight::Passed)[..],
        [Step::BeginRestore { .. }]
    ));
}

#[test]
fn restore_creates_no_pod_beside_old_ones_or_after_a_failed_preflight() {
    let mut seen = unreachable();
    seen.replacing = seen.existing_cluster_id.take();
    seen.inactive.pods = std::mem::take(&mut seen.pods);
    seen.inactive.pods.remove(&member(0));
    let planned = plan(&desired(3), &seen);
    assert_eq!(deleted(&planned), [&member(1), &member(2)]);
    assert_eq!(planned.created_pods(), []);
    seen.inactive.pods.clear();
    let mut wanted = desired(3);
    assert_eq!(plan(&wanted, &seen).created_pods().len(), 3);
    wanted.preflight = Preflight::Failed("no Secret".to_owned());
    assert_eq!(plan(&wanted, &seen).steps, []);
}

#[test]
fn old_volumes_without_marks_are_not_taken_for_a_withdrawn_restore() {
    let set = |name: &str| VolumeSet(name.to_owned());
    let marks = |cluster: Option<&str>, replaces: Option<&str>| SetMarks {
        cluster: cluster.map(str::to_owned),
        replaces: replaces.map(str::to_owned),
        has_claim: true,
    };
    let sets = [
        (set(""), marks(None, None)),
        (set("withdrawn"), marks(None, Some("old"))),
        (set("restored"), marks(Some("new"), Some("old"))),
    ];
    let selection = select(&sets.into(), Some("old"), None);
    assert_eq!(selection.active, set("restored"));
    assert_eq!(Vec::from_iter(selection.abandoned), [set("withdrawn")]);
}

#[test]
fn old_volumes_stay_until_the_restored_cluster_has_all_replicas() {
    let mut seen = observed(3);
    seen.inactive.claims.push(InactiveClaim {
        name: "data-chat-0".to_owned(),
        uid: Uid("old".to_owned()),
        is_abandoned: false,
    });
    assert!(matches!(
        plan(&desired(3), &seen).steps[..],
        [Step::DeleteInactiveVolume { .. }]
    ));
    let mut unpromoted = seen.clone();
    unpromoted.cluster.as_mut().expect("it answers").role =
        carillon_operator_plan::ClusterRole::Promoting;
    assert_eq!(plan(&desired(3), &unpromoted).steps, []);
    of(&mut seen, 2).caught_up = false;
    assert_eq!(plan(&desired(3), &seen).steps, []);
}
