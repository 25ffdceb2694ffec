//! A spec that contradicts the data.

use carillon_operator_plan::{
    BlockerKind, DesiredState, Mismatch, NodeId, ObservedState, Revision, Role,
};

use super::{desired, is_blocked_by, observed, plan, pod_of};

/// The first member reports the mismatch, and this one runs an older spec.
fn with(mismatch: fn(String) -> Mismatch, outdated: Option<u32>) -> ObservedState {
    let mut seen = observed(3);
    let cluster = seen.cluster.as_mut().expect("the cluster answers");
    let mismatch = mismatch("the node's words".to_owned());
    cluster.mismatches.insert(NodeId(1), mismatch);
    if let Some(index) = outdated {
        pod_of(&mut seen, index).revision = Revision("old".to_owned());
    }
    seen
}

#[test]
fn contradiction_stops_its_rollout_but_not_that_of_its_correction() {
    let wrong = plan(&desired(3), &with(Mismatch::Store, Some(1)));
    assert!(wrong.steps.is_empty() && is_blocked_by(&wrong, BlockerKind::DataMismatch));
    let corrected = plan(&desired(3), &with(Mismatch::Store, Some(0)));
    assert!(!corrected.steps.is_empty() && !is_blocked_by(&corrected, BlockerKind::DataMismatch));
}

#[test]
fn new_store_is_rolled_out_and_ready_only_once_it_is_recorded() {
    let rolling = plan(&desired(3), &with(Mismatch::Pending, Some(1)));
    assert!(!rolling.steps.is_empty() && !is_blocked_by(&rolling, BlockerKind::DataMismatch));
    assert!(!plan(&desired(3), &with(Mismatch::Pending, None)).is_empty());
}

#[test]
fn cluster_of_another_origin_keeps_its_role() {
    let standby = DesiredState {
        role: Role::Standby,
        ..desired(3)
    };
    assert_eq!(plan(&standby, &with(Mismatch::Origin, None)).steps, []);
    assert_ne!(plan(&standby, &with(Mismatch::Store, None)).steps, []);
}
