//! Every group keeps a quorum of disks that have its data. So the group is available again when the
//! hosts of these disks are reachable.

use carillon_control::map::META_SHARD;

use crate::controller::world::World;

pub fn check(world: &World) {
    for (shard, group) in &world.groups {
        for config in [&group.committed, group.effective()] {
            assert!(
                config.quorum(|replica| world.survives(*shard, replica)),
                "shard {shard} has lost its quorum: {group:?}"
            );
        }
    }
    let survives = |replica: &_| world.survives(META_SHARD, replica);
    assert!(
        world.meta.committed.quorum(survives),
        "the meta group has lost its quorum: {:?}",
        world.meta
    );
}
