//! Hibernation, and volumes that come back without their marks.

use super::*;

fn hibernated() -> DesiredState {
    DesiredState {
        hibernated: true,
        ..desired(3)
    }
}

fn stops_all() -> Step {
    let pods = (0..3).map(|index| (member(index), pod(index).uid));
    Step::StopPods {
        pods: pods.collect(),
    }
}

#[test]
fn unhealthy_cluster_hibernates_with_a_spec_that_cannot_start() {
    let mut seen = observed(3);
    seen.cluster = Err("no member answers".to_owned());
    pod_of(&mut seen, 1).ready_since_s = None;
    pod_of(&mut seen, 1).trouble = Some("CrashLoopBackOff".to_owned());
    let spec = DesiredState {
        nodes: 5,
        revision: Revision("newer".to_owned()),
        preflight: Preflight::Failed("no image".to_owned()),
        ..hibernated()
    };
    assert_eq!(plan(&spec, &seen).steps, [stops_all()]);
    seen.pods.clear();
    assert!(plan(&spec, &seen).is_empty());
}

#[test]
fn paused_operator_does_not_hibernate() {
    let spec = DesiredState {
        paused: true,
        ..hibernated()
    };
    assert_eq!(plan(&spec, &observed(3)).steps, []);
}

#[test]
fn hibernation_waits_for_the_data_of_a_deleted_claim() {
    let mut seen = observed(3);
    let claim = seen.claims.get_mut(&member(1)).expect("a claim");
    claim.terminating = true;
    let planned = plan(&hibernated(), &seen);
    assert_eq!(planned.steps, plan(&desired(3), &seen).steps);
    assert!(planned.blockers[0].reason.contains("hibernates when"));
}

#[test]
fn unmarked_volumes_of_later_members_create_no_cluster() {
    let mut seen = observed(4);
    (seen.cluster, seen.existing_cluster_id) = (Err("no member answers".to_owned()), None);
    seen.pods.clear();
    seen.claims.remove(&member(1));
    for claim in seen.claims.values_mut() {
        claim.node = None;
    }
    let starts = [0, 2, 3].map(super::create_pod);
    assert_eq!(plan(&desired(3), &seen).steps, starts);
}

/// The member with the number 0 need not be node 1.
#[test]
fn reattached_volumes_start_with_their_own_ids_and_get_their_marks() {
    let mut seen = observed(3);
    for claim in seen.claims.values_mut() {
        claim.node = Some(NodeId(0));
    }
    let steps = plan(&desired(3), &seen).steps;
    let is_mark = |step: &Step| matches!(step, Step::MarkVolume { .. });
    assert!(steps.len() == 3 && steps.iter().all(is_mark), "{steps:?}");
    (seen.cluster, seen.existing_cluster_id) = (Err("no member answers".to_owned()), None);
    seen.pods.clear();
    let starts = [0, 1, 2].map(super::create_pod);
    assert_eq!(plan(&desired(3), &seen).steps, starts);
}
