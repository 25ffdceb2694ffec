//! No replica is deleted while its group needs it. Learners that were added after their move was
//! cancelled are not needed: they never vote, and the controller removes them.

use carillon_types::ShardId;

use crate::controller::group::ReplicaKey;
use crate::controller::world::World;

pub fn may_delete(world: &World, shard: ShardId, replica: &ReplicaKey) {
    let Some(group) = world.groups.get(&shard) else {
        return;
    };
    for config in [&group.committed, group.effective()] {
        assert!(
            !config.votes(replica),
            "deleted {replica:?}, a voter of shard {shard}: {group:?}"
        );
        assert!(
            !config.learners.contains(replica) || world.late_learners.contains(&replica.replica_id),
            "deleted {replica:?}, a learner of shard {shard}: {group:?}"
        );
    }
}

/// Checks that deleted replicas are no voters.
pub fn check(world: &World) {
    for (shard, group) in &world.groups {
        for config in [&group.committed, group.effective()] {
            for voter in config.voters.iter().chain(config.next.iter().flatten()) {
                assert!(
                    !world.ids.is_deleted(voter.replica_id),
                    "a deleted replica votes in shard {shard}: {group:?}"
                );
            }
        }
    }
}
