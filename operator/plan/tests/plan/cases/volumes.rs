//! Tests of decisions about volumes.

use carillon_operator_plan::{
    BlockerKind, Claim, DesiredState, Disk, HostName, NodeId, NodeState, ObservedState, Pod,
    Revision, Size, Step, Uid, Volume, WarmClaim,
};

use super::{claim, deleted, desired, is_blocked_by, member, observed, of, plan, pod, pod_of};

#[test]
fn volumes_expand_while_the_cluster_is_unreachable() {
    let mut seen = observed(3);
    seen.cluster = Err("its disks are full".to_owned());
    let mut larger = desired(3);
    larger.volume.bytes = 20 << 30;
    let plan = plan(&larger, &seen);
    let grown = plan
        .steps
        .iter()
        .filter(|step| matches!(step, Step::GrowVolume { bytes, .. } if *bytes == 20 << 30));
    assert_eq!(grown.count(), 3);
}

#[test]
fn full_volume_expands_automatically_up_to_its_maximum() {
    let mut growing = desired(3);
    growing.volume.bytes_max = Some(11 << 30);
    let mut seen = observed(3);
    of(&mut seen, 1).disk.free_bytes = 1 << 30;
    let step = Step::GrowVolume {
        member: member(1),
        volume: Volume::Data,
        uid: Uid("claim-1".to_owned()),
        bytes: 11 << 30,
    };
    assert_eq!(plan(&growing, &seen).steps, [step]);
    let at_most = seen.claims.get_mut(&member(1)).expect("member exists");
    at_most.requested_bytes = 11 << 30;
    at_most.capacity_bytes = Some(11 << 30);
    of(&mut seen, 1).disk.bytes = 11 << 30;
    assert!(plan(&growing, &seen).is_empty());
}

#[test]
fn volume_expands_once_when_node_exits_on_full_disk() {
    let mut growing = desired(3);
    growing.volume.bytes_max = Some(100 << 30);
    let mut seen = observed(3);
    seen.cluster = Err("its disks are full".to_owned());
    let pod = seen.pods.get_mut(&member(1)).expect("member exists");
    pod.disk_at_exit = Some(Disk {
        bytes: 10 << 30,
        free_bytes: 0,
    });
    let step = Step::GrowVolume {
        member: member(1),
        volume: Volume::Data,
        uid: Uid("claim-1".to_owned()),
        bytes: 12 << 30,
    };
    assert_eq!(plan(&growing, &seen).steps, [step]);
    // Kubernetes has not started the node again, so its report is outdated.
    let claim = seen.claims.get_mut(&member(1)).expect("member exists");
    claim.requested_bytes = 12 << 30;
    claim.capacity_bytes = Some(12 << 30);
    assert_eq!(plan(&growing, &seen).steps, []);
}

/// Regression test: XFS reserved 64 of 300 MiB for its log, and the volume never expanded.
#[test]
fn small_volume_expands_despite_file_system_overhead() {
    let mut growing = desired(3);
    growing.volume.bytes = 300 << 20;
    growing.volume.bytes_max = Some(1 << 30);
    let mut seen = observed(3);
    for number in 0..3 {
        let claim = seen.claims.get_mut(&member(number)).expect("member exists");
        claim.requested_bytes = 300 << 20;
        claim.capacity_bytes = Some(300 << 20);
        let node = of(&mut seen, number);
        node.disk.bytes = 236 << 20;
        node.disk.free_bytes = 200 << 20;
    }
    assert!(plan(&growing, &seen).is_empty());
    of(&mut seen, 1).disk.free_bytes = 40 << 20;
    let step = Step::GrowVolume {
        member: member(1),
        volume: Volume::Data,
        uid: Uid("claim-1".to_owned()),
        bytes: 1 << 30,
    };
    assert_eq!(plan(&growing, &seen).steps, [step]);
    // The expansion is requested, and the file system does not show it yet.
    let asked = seen.claims.get_mut(&member(1)).expect("member exists");
    asked.requested_bytes = 1 << 30;
    asked.capacity_bytes = Some(1 << 30);
    growing.volume.bytes_max = Some(4 << 30);
    assert!(plan(&growing, &seen).is_empty());
}

/// Found by the simulation: the cluster cannot mark a node as lost that has never joined.
#[test]
fn empty_volume_of_removed_kubernetes_node_is_replaced() {
    let mut seen = observed(4);
    seen.cluster
        .as_mut()
        .expect("cluster is reachable")
        .nodes
        .pop();
    let claim = seen.claims.get_mut(&member(3)).expect("member exists");
    claim.node = None;
    claim.host = Some(HostName("gone".to_owned()));
    *pod_of(&mut seen, 3) = Pod {
        host: None,
        started: false,
        ready_since_s: None,
        ..pod(3)
    };
    let plan = plan(&desired(4), &seen);
    assert_eq!(deleted(&plan), [&member(3)]);
    let made = super::create_pod(4);
    assert!(plan.steps.contains(&made), "{plan:?}");
}

#[test]
fn lost_member_without_a_mark_is_replaced_and_keeps_its_volume_while_it_has_replicas() {
    let mut seen = observed(3);
    let node = of(&mut seen, 0);
    (node.state, node.up) = (NodeState::Lost, false);
    seen.claims.get_mut(&member(0)).expect("member exists").node = None;
    pod_of(&mut seen, 0).ready_since_s = None;
    // The claim may be a new one, whose node is about to join.
    assert_eq!(plan(&desired(3), &seen).steps, []);

    pod_of(&mut seen, 0).trouble = Some("part of the node's data is missing".to_owned());
    let volume = Step::CreateVolume {
        member: member(3),
        volume: Volume::Data,
        bytes: 10 << 30,
        revision: Revision("new".to_owned()),
    };
    let successor = super::create_pod(3);
    assert_eq!(plan(&desired(3), &seen).steps, [volume, successor]);

    of(&mut seen, 0).replicas = 0;
    let release = Step::ReleaseVolume {
        member: member(0),
        uid: Uid("claim-0".to_owned()),
    };
    assert!(plan(&desired(3), &seen).steps.contains(&release));
}

/// Regression test: the API server rejects the expansion of an unbound claim.
#[test]
fn unbound_volume_is_not_expanded() {
    let mut seen = observed(3);
    seen.claims
        .get_mut(&member(1))
        .expect("member exists")
        .capacity_bytes = None;
    let mut larger = desired(3);
    larger.volume.bytes = 20 << 30;
    let plan = plan(&larger, &seen);
    let grown = plan
        .steps
        .iter()
        .filter(|step| matches!(step, Step::GrowVolume { .. }));
    assert_eq!(grown.count(), 2);
}

fn warm(index: u32) -> WarmClaim {
    WarmClaim {
        uid: Uid(format!("warm-{index}")),
        requested_bytes: 100 << 30,
        capacity_bytes: Some(100 << 30),
        terminating: false,
        is_superseded: false,
    }
}

/// A healthy cluster with second volumes.
fn with_warm(nodes: u32) -> (DesiredState, ObservedState) {
    let (mut desired, mut seen) = (desired(nodes), observed(nodes));
    desired.warm = Some(Size {
        bytes: 100 << 30,
        bytes_max: None,
    });
    for index in 0..nodes {
        seen.warm.insert(member(index), warm(index));
        let claim = seen
            .claims
            .get_mut(&member(index))
            .expect("member has a claim");
        claim.warm = true;
    }
    (desired, seen)
}

#[test]
fn members_get_and_then_require_a_second_volume() {
    let (desired, mut seen) = with_warm(3);
    assert!(plan(&desired, &seen).is_empty());
    seen.warm.clear();
    let claims = seen.claims.values_mut();
    claims.for_each(|claim| claim.warm = false);
    let create = |index| Step::CreateVolume {
        member: member(index),
        volume: Volume::Warm,
        bytes: 100 << 30,
        revision: Revision("new".to_owned()),
    };
    assert_eq!(plan(&desired, &seen).steps, [0, 1, 2].map(create));
    // No Pod is deleted while the second volumes cannot be created: the new Pods could not start.
    let pods = seen.pods.values_mut();
    pods.for_each(|pod| pod.revision = Revision("old".to_owned()));
    assert_eq!(plan(&desired, &seen).steps, [0, 1, 2].map(create));

    // Without its second volume the node cannot start again. The other members have its data.
    let (desired, mut seen) = with_warm(4);
    seen.warm.remove(&member(2));
    seen.pods.remove(&member(2));
    of(&mut seen, 2).up = false;
    let steps = plan(&desired, &seen).steps;
    let marked_lost = Step::SetNodeState {
        node: NodeId(3),
        member: Some(member(2)),
        state: NodeState::Lost,
        force: true,
    };
    assert!(steps.contains(&marked_lost), "{steps:?}");
}

#[test]
fn second_volumes_expand_and_are_deleted_before_data_volumes() {
    let (mut desired, mut seen) = with_warm(3);
    desired.warm = Some(Size {
        bytes: 100 << 30,
        bytes_max: Some(110 << 30),
    });
    of(&mut seen, 1).warm_disk = Disk {
        bytes: 100 << 30,
        free_bytes: 10 << 30,
    };
    let grow = Step::GrowVolume {
        member: member(1),
        volume: Volume::Warm,
        uid: warm(1).uid,
        bytes: 110 << 30,
    };
    assert_eq!(plan(&desired, &seen).steps, [grow]);

    let (desired, mut seen) = with_warm(3);
    let delete = |volume, uid| Step::DeleteVolume {
        member: member(3),
        volume,
        uid,
    };
    // The member has been removed. Only its volumes remain.
    let released = Claim {
        released: true,
        warm: true,
        ..claim(3)
    };
    seen.claims.insert(member(3), released);
    seen.warm.insert(member(3), warm(3));
    let first = delete(Volume::Warm, warm(3).uid);
    assert_eq!(plan(&desired, &seen).steps, [first]);
    seen.warm.remove(&member(3));
    let then = delete(Volume::Data, claim(3).uid);
    assert_eq!(plan(&desired, &seen).steps, [then]);
}

#[test]
fn failed_expansion_ends_when_the_size_is_set_back() {
    let mut seen = observed(1);
    let stuck = seen.claims.get_mut(&member(0)).expect("member exists");
    stuck.requested_bytes = 10 << 50;
    assert!(plan(&desired(1), &seen).is_empty());
    let mut smaller = desired(1);
    smaller.volume.bytes = 20 << 30;
    smaller.volume.bytes_max = Some(500 << 30);
    let steps = plan(&smaller, &seen).steps;
    assert!(matches!(steps[..], [Step::GrowVolume { bytes, .. }] if bytes == 20 << 30));
}

#[test]
fn loss_of_the_last_volume_is_reported() {
    let mut seen = observed(1);
    seen.cluster = Err("no member answers".to_owned());
    let is_lost =
        |seen: &ObservedState| is_blocked_by(&plan(&desired(1), seen), BlockerKind::DataLost);
    assert!(!is_lost(&seen));
    seen.claims.get_mut(&member(0)).expect("member exists").node = None;
    pod_of(&mut seen, 0).ready_since_s = None;
    assert!(is_lost(&seen));
}
