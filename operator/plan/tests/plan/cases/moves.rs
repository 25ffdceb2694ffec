//! Moves to other volumes and places.

use carillon_operator_plan::{Members, MoveReason, Places};

use super::*;

fn supersede(seen: &mut ObservedState, members: u32) {
    for claim in seen.claims.values_mut().take(members as usize) {
        claim.is_superseded = true;
    }
}

/// Makes a member a new one whose Pod is not scheduled.
fn unschedule(seen: &mut ObservedState, index: u32) {
    let pod = pod_of(seen, index);
    (pod.host, pod.started, pod.ready_since_s) = (None, false, None);
    seen.claims.get_mut(&member(index)).expect("a claim").node = None;
    let cluster = seen.cluster.as_mut().expect("reachable");
    cluster
        .nodes
        .retain(|node| node.member != Some(member(index)));
}

fn leaving(desired: &DesiredState, seen: &ObservedState) -> Vec<(u32, Option<MoveReason>)> {
    let members = Members::of(desired, seen);
    let leaving = members.leaving();
    leaving
        .map(|member| (member.name.index(), member.move_reason))
        .collect()
}

fn disrupts(desired: &DesiredState, seen: &ObservedState) -> bool {
    plan(desired, seen).steps.iter().any(Step::disrupts)
}

#[test]
fn superseded_member_keeps_its_replicas_until_its_successor_serves() {
    let mut seen = observed(5);
    supersede(&mut seen, 5);
    pod_of(&mut seen, 0).revision = Revision("old".to_owned());
    assert_eq!(plan(&desired(5), &seen).created_pods(), [member(5)]);
    assert!(!disrupts(&desired(5), &seen));

    let mut seen = observed(6);
    supersede(&mut seen, 5);
    assert_eq!(
        leaving(&desired(5), &seen),
        [(4, Some(MoveReason::Superseded))]
    );
    assert!(disrupts(&desired(5), &seen));
    unschedule(&mut seen, 5);
    assert!(!disrupts(&desired(5), &seen));
}

#[test]
fn old_spec_removes_successor_that_cannot_start() {
    let mut seen = observed(4);
    unschedule(&mut seen, 3);
    seen.claims
        .get_mut(&member(3))
        .expect("a claim")
        .is_superseded = true;
    assert_eq!(
        leaving(&desired(3), &seen),
        [(3, Some(MoveReason::Superseded))]
    );
}

#[test]
fn spread_is_repaired_only_when_there_is_a_better_place() {
    let with_places = |hosts, zones| DesiredState {
        places: Places { hosts, zones },
        candidates: [member(3)].into(),
        ..desired(3)
    };
    let crowded = |members| {
        let mut seen = observed(members);
        pod_of(&mut seen, 1).host = Some(HostName("host-0".to_owned()));
        seen
    };
    assert!(plan(&with_places(2, 1), &crowded(3)).is_empty());
    assert!(plan(&with_places(3, 1), &observed(3)).is_empty());
    let repair = [(1, Some(MoveReason::SharedHost))];
    assert_eq!(leaving(&with_places(3, 1), &crowded(3)), repair);
    assert_eq!(
        plan(&with_places(3, 1), &crowded(3)).created_pods(),
        [member(4)]
    );

    let desired = DesiredState {
        candidates: Default::default(),
        ..with_places(3, 1)
    };
    let mut seen = crowded(4);
    assert_eq!(leaving(&desired, &seen), [(1, None)]);
    unschedule(&mut seen, 3);
    assert_eq!(leaving(&desired, &seen), repair);
    // After a scale-out the new member stays, and may run anywhere.
    pod_of(&mut seen, 3).needs_new_place = true;
    assert!(!disrupts(&desired, &seen));
    assert!(disrupts(
        &DesiredState {
            nodes: 4,
            ..desired.clone()
        },
        &seen
    ));
    // A rollout does not wait for a place.
    pod_of(&mut seen, 0).revision = Revision("old".to_owned());
    assert_eq!(leaving(&desired, &seen), [(3, None)]);
}
