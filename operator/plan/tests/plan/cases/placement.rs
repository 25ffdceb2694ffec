//! Decisions that depend on the zones and Kubernetes nodes of the members.

use carillon_operator_plan::Members;

use super::*;

/// Five members on Kubernetes nodes in these zones.
fn in_zones(zones: [&str; 5]) -> ObservedState {
    let mut seen = observed(5);
    for (host, zone) in seen.hosts.values_mut().zip(zones) {
        zone.clone_into(&mut host.zone);
    }
    seen
}

/// The numbers of the members that leave when five become three.
fn leaving(seen: &ObservedState) -> Vec<u32> {
    let members = Members::of(&desired(3), seen);
    members
        .leaving()
        .map(|member| member.name.index())
        .collect()
}

fn power_off(seen: &mut ObservedState, index: u32) {
    let host = seen.hosts.get_mut(&HostName(format!("host-{index}")));
    host.expect("the member has a Kubernetes node").ready = false;
    pod_of(seen, index).ready_since_s = None;
    of(seen, index).up = false;
}

#[test]
fn scale_in_keeps_all_zones_also_during_a_restart() {
    let mut seen = in_zones(["a", "a", "b", "b", "c"]);
    assert_eq!(leaving(&seen), [1, 3]);
    pod_of(&mut seen, 4).ready_since_s = None;
    assert_eq!(leaving(&seen), [1, 3]);
    pod_of(&mut seen, 0).ready_since_s = None;
    assert_eq!(leaving(&seen), [0, 3]);
}

#[test]
fn scale_in_without_zones_keeps_members_on_different_kubernetes_nodes() {
    let mut seen = in_zones([""; 5]);
    for index in [1, 2] {
        pod_of(&mut seen, index).host = Some(HostName("host-0".to_owned()));
    }
    assert_eq!(leaving(&seen), [1, 2]);
}

#[test]
fn member_on_a_dead_kubernetes_node_leaves_first() {
    let mut seen = in_zones(["a", "a", "b", "b", "c"]);
    power_off(&mut seen, 4);
    assert_eq!(leaving(&seen), [3, 4]);
}

#[test]
fn dead_kubernetes_node_is_named() {
    let mut seen = observed(3);
    power_off(&mut seen, 1);
    let blockers = plan(&desired(3), &seen).blockers;
    let reasons: Vec<_> = blockers
        .iter()
        .map(|blocker| blocker.reason.as_str())
        .collect();
    assert_eq!(reasons, ["its Kubernetes node host-1 is not ready"]);
}
