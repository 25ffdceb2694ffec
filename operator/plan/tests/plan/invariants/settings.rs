//! The operator sends no settings that the cluster would reject.

use carillon_operator_plan::{ClusterSettings, NodeState};

use crate::world::World;

pub fn check(world: &World, next: &ClusterSettings) {
    let (nodes, current) = (&world.cluster.nodes, &world.cluster.settings);
    let usable = nodes.values().map(|node| node.state);
    let usable = usable.filter(|state| matches!(state, NodeState::Active | NodeState::Draining));
    assert!(
        next.replication_factor <= current.replication_factor.max(usable.count() as u32),
        "the replication factor rises without enough nodes\n{}",
        world.told()
    );
    let rules = next.rules.iter();
    let changed = rules.filter(|(name, rule)| current.rules.get(*name) != Some(*rule));
    for id in changed.flat_map(|(_, rule)| &rule.places) {
        let state = nodes.get(id).map(|node| node.state);
        assert!(
            !matches!(
                state,
                None | Some(NodeState::Lost | NodeState::Decommissioning)
            ),
            "a rule names node {}, which is {state:?}\n{}",
            id.0,
            world.told()
        );
    }
}
