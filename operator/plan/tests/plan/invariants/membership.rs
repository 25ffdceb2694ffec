//! The operator removes no required member: at least as many remain as a shard has replicas.

use carillon_operator_plan::{NodeId, NodeState};

use crate::operator::is_decommissioning;
use crate::world::World;

pub fn check(world: &World, node: NodeId, state: NodeState) {
    if !is_decommissioning(state) {
        return;
    }
    let others = world.cluster.nodes.iter().filter(|(id, other)| {
        **id != node && !matches!(other.state, NodeState::Lost | NodeState::Decommissioning)
    });
    let factor = world.desired.replication_factor as usize;
    assert!(
        others.count() >= factor.max(world.cluster.factor()),
        "node {} is decommissioned although it is required\n{}",
        node.0,
        world.told()
    );
}
