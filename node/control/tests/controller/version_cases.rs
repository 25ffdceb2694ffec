//! Cases of upgrades: when the controller raises the cluster version automatically.

use carillon_control::controller::{ClusterObservation, Step, plan};
use carillon_control::map::{
    ClusterVersion, FinalizeUpgrade, MetaCommand, MetaState, NodeState, SupportedVersions,
};
use carillon_types::NodeId;

use crate::controller::cases::{AT, cluster, healthy, make_unreachable};

const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// The version after the newest version that this release supports.
const NEXT: ClusterVersion = ClusterVersion::MAX.next();

/// Returns a cluster whose nodes have all supported the next version for a day.
fn upgraded() -> (MetaState, ClusterObservation) {
    let state = cluster(3, 2, 3);
    let mut observed = healthy(&state);
    for node in observed.nodes.values_mut() {
        node.supported = Some(SupportedVersions::through(NEXT));
    }
    observed.next_version_ms = DAY_MS;
    (state, observed)
}

fn raises(state: &MetaState, observed: &ClusterObservation) -> bool {
    let step = Step::Propose(MetaCommand::FinalizeUpgrade(FinalizeUpgrade {
        to: NEXT,
        at: AT,
    }));
    plan(state, observed).steps.contains(&step)
}

#[test]
fn cluster_version_rises_after_all_nodes_supported_it_long_enough() {
    let (mut state, mut observed) = upgraded();
    assert!(raises(&state, &observed));
    observed.next_version_ms = DAY_MS - 1;
    assert!(
        !raises(&state, &observed),
        "the nodes have not supported the version long enough"
    );
    state.settings.finalize_upgrade_after_s = 60;
    assert!(raises(&state, &observed));
    state.settings.finalize_upgrade_after_s = 0;
    observed.next_version_ms = u64::MAX;
    assert!(
        !raises(&state, &observed),
        "automatic upgrades are disabled"
    );
}

#[test]
fn plan_says_when_the_upgrade_is_finalized() {
    let (mut state, mut observed) = upgraded();
    observed.next_version_ms = DAY_MS - 5_000;
    let due = plan(&state, &observed).finalize_upgrade_at;
    assert_eq!(due, Some(AT.later(5_000)));
    // A node does not support the next version, and automatic upgrades are disabled.
    for (supported_ms, after_s) in [(0, 60), (1_000, 0)] {
        observed.next_version_ms = supported_ms;
        state.settings.finalize_upgrade_after_s = after_s;
        assert_eq!(plan(&state, &observed).finalize_upgrade_at, None);
    }
}

#[test]
fn cluster_version_stays_within_supported_versions() {
    let (mut state, observed) = upgraded();
    state.cluster_version = NEXT;
    assert!(plan(&state, &observed).steps.is_empty());
}

#[test]
fn unreachable_or_older_node_blocks_upgrade_unless_lost() {
    let (mut state, mut observed) = upgraded();
    make_unreachable(&mut observed, &state, 3, 1);
    assert!(!raises(&state, &observed));
    let blockers = plan(&state, &observed).blockers;
    let named = blockers
        .iter()
        .any(|blocker| blocker.text.contains("node 3 is unreachable"));
    assert!(named, "{blockers:?}");
    state.node_states.insert(NodeId(3), NodeState::Lost);
    assert!(raises(&state, &observed));

    let (state, mut observed) = upgraded();
    let old = observed
        .nodes
        .get_mut(&NodeId(2))
        .expect("the node is observed");
    old.supported = Some(SupportedVersions::default());
    assert!(!raises(&state, &observed));
}
