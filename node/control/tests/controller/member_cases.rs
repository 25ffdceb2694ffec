//! Cases of the controller about the voters of the meta group.

use carillon_control::controller::{ClusterObservation, Step, plan};
use carillon_control::map::{MetaState, NodeInfo};
use carillon_control::placement::Zone;
use carillon_types::NodeId;

use crate::controller::cases::{create, healthy, make_unreachable, node};

/// Returns a cluster with a node for each letter, which names its zone.
fn cluster_in(zones: &str) -> MetaState {
    let nodes = (1..).zip(zones.chars()).map(|(id, zone)| NodeInfo {
        zone: Zone(zone.to_string()),
        ..node(id)
    });
    create(nodes.collect(), 6, 3)
}

fn next_voters(state: &MetaState, observed: &ClusterObservation) -> Option<Vec<NodeId>> {
    let mut steps = plan(state, observed).steps.into_iter();
    steps.find_map(|step| match step {
        Step::MetaChangeVoters { voters, .. } => Some(voters),
        _ => None,
    })
}

#[test]
fn meta_voters_spread_over_zones_one_at_a_time() {
    for (zones, expected) in [
        ("aaabbbccc", vec![[1, 2, 4, 5, 7]]),
        ("aaaaabc", vec![[1, 2, 3, 4, 6], [1, 2, 3, 6, 7]]),
        ("aabbcc", vec![]),
        ("aaabbb", vec![]),
        ("aaaaaa", vec![]),
    ] {
        let state = cluster_in(zones);
        let mut observed = healthy(&state);
        for voters in expected {
            let voters = voters.map(NodeId).to_vec();
            let next = next_voters(&state, &observed);
            assert_eq!(next.as_ref(), Some(&voters), "{zones}");
            let nodes = state.node_states.keys().copied();
            observed.meta.learners = nodes.filter(|node| !voters.contains(node)).collect();
            observed.meta.voters = voters;
        }
        assert_eq!(next_voters(&state, &observed), None, "{zones}");
    }
}

#[test]
fn meta_voters_stay_while_one_is_unreachable() {
    let state = cluster_in("aaabbbccc");
    let mut observed = healthy(&state);
    make_unreachable(&mut observed, &state, 4, 1);
    assert_eq!(next_voters(&state, &observed), None);
}
