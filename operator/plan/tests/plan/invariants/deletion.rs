//! After a deletion with the policy Retain, a new ImCluster of the same name uses the old
//! volumes.

use super::convergence;
use crate::world::World;

/// Time without an ImCluster. It exceeds the age of stale reads.
const DELETED_TICKS: u64 = 10;

pub fn check(world: &mut World) {
    let claims: Vec<_> = world
        .claims
        .values()
        .map(|claim| claim.uid.clone())
        .collect();
    // The simulated scheduler does not spread Pods, and a repair would replace volumes.
    (world.repairs, world.desired.places) = (false, Default::default());
    let keeps_pods = world.rng.chance(30);
    world.note(format!("deleted; the Pods remain: {keeps_pods}"));
    world.is_deleted = true;
    if !keeps_pods {
        world.pods.clear();
    }
    for _ in 0..DELETED_TICKS {
        world.tick();
    }
    // Recreate it with another number of nodes and of replicas, and an empty status.
    world.is_deleted = false;
    world.status_id = None;
    (world.desired.rolled_out, world.desired.revisions.candidate) = (Vec::new(), None);
    world.desired.revisions.earlier.clear();
    world.desired.placement = Default::default();
    world.desired.replication_factor = if world.rng.chance(30) { 1 } else { 3 };
    world.desired.nodes = world.desired.replication_factor + world.rng.below(3) as u32;
    let last_id = world.cluster.last_id;
    convergence::check(world);
    let again: Vec<_> = world
        .claims
        .values()
        .map(|claim| claim.uid.clone())
        .collect();
    let old = again.iter().filter(|uid| claims.contains(uid)).count();
    assert!(
        old >= claims.len().min(world.desired.nodes as usize),
        "the cluster uses new volumes instead of the old ones; last ID {last_id}\n{}",
        world.told()
    );
}
