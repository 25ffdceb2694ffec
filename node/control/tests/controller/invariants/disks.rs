//! A new replica fits on the disk of its node, unless an operator requested the move.

use carillon_control::map::MoveReason;
use carillon_types::ShardId;

use crate::controller::world::{Host, World};

pub fn may_arrive(world: &World, host: &Host, shard_id: ShardId) {
    let running = world.state.moves.get(&shard_id);
    if running.is_some_and(|running| running.reason == MoveReason::Requested) {
        return;
    }
    let (free, size) = (world.disk_free_bytes(host), world.size_bytes(shard_id));
    assert!(
        size <= free,
        "shard {shard_id} ({size} bytes) moves to {:?}, whose disk has {free} bytes free",
        host.node_id
    );
}
