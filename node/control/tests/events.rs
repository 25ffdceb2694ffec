//! The events of a cluster.

use carillon_control::map::RecordReachability;
use carillon_types::ids::{NodeId, TimestampMs};

use crate::baseline::apply_meta;
use crate::versions::cluster;

#[test]
fn only_a_change_of_reachability_is_an_event() {
    let mut state = cluster();
    let (map, before) = (state.map.clone(), state.events.len());
    for (node, is_reachable) in [(2, true), (2, false), (3, true), (2, false), (2, true)] {
        let command = RecordReachability {
            node_id: NodeId(node),
            is_reachable,
            at: TimestampMs(1),
        };
        apply_meta(&mut state, command.into());
    }
    let events = state.events.iter().skip(before);
    assert_eq!(
        Vec::from_iter(events.map(|event| event.kind.to_string())),
        ["node 2 became unreachable", "node 2 is reachable again"]
    );
    assert_eq!(state.map, map);
}
