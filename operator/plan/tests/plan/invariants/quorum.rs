//! The operator never makes two replicas of a shard unavailable. When it stops a process, all other
//! replicas of its shards are available.

use carillon_operator_plan::MemberName;

use crate::world::World;

pub fn check(world: &mut World, member: &MemberName) {
    let pod = &world.pods[member];
    if !pod.running {
        return;
    }
    world.disruptions += 1;
    let Some(id) = world.claims.get(member).and_then(|claim| claim.data) else {
        return;
    };
    // The replicas of an isolated node are unavailable already.
    if world.is_isolated(id) {
        return;
    }
    for (index, shard) in world.cluster.shards.iter().enumerate() {
        if !shard.contains(&id) {
            continue;
        }
        for other in shard.iter().filter(|other| **other != id) {
            assert!(
                world.serves(*other),
                "{member} is stopped while node {} of shard {index} is unavailable\n{}",
                other.0,
                world.told()
            );
        }
    }
}
