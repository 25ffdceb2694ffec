//! Every shard has at least as many voters as the replication factor, all on different nodes. While
//! the factor rises, the number that all shards have reached counts.

use std::collections::BTreeSet;

use crate::controller::world::World;

pub fn check(world: &World) {
    let wanted = world.state.replicas_reached as usize;
    for (shard, group) in &world.groups {
        for voters in std::iter::once(&group.committed.voters).chain(&group.committed.next) {
            let nodes: BTreeSet<_> = voters.iter().map(|voter| voter.node_id).collect();
            assert!(
                voters.len() >= wanted && nodes.len() == voters.len(),
                "shard {shard} has too few voters, or two on one node: {voters:?}"
            );
        }
    }
}
