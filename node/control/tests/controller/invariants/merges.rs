//! No merge is committed before every node has persisted the prepared shard. Every prepared shard
//! belongs to a running merge.

use carillon_types::ShardId;
use carillon_types::merge::MergeId;

use crate::controller::group::ReplicaKey;
use crate::controller::world::World;

/// Checks that the node of a replica that commits the merge has persisted the absorbed shard.
pub fn may_commit(world: &World, member: &ReplicaKey, goes: ShardId, merge_id: MergeId) {
    let host = world.host(member.node_id).expect("a member has a host");
    if host.gone {
        return;
    }
    let mut replicas = host.replicas.iter().filter(|(shard, _)| *shard == goes);
    let persisted =
        replicas.any(|(_, replica)| host.prepared_replicas.get(replica) == Some(&merge_id));
    assert!(
        persisted,
        "{member:?} absorbs shard {goes}, which its node has not persisted"
    );
}

pub fn check(world: &World) {
    for (shard, group) in &world.groups {
        if let Some(merge_id) = group.merge_state.prepared_by {
            let merge = world.state.merge(merge_id);
            assert!(
                merge.is_some_and(|merge| merge.absorbed_shard_id == *shard),
                "shard {shard} is prepared for merge {merge_id}, which is not running"
            );
        }
    }
}
