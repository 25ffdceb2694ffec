//! Hibernation in the simulation: at any time, for any time, and with any change meanwhile.

use std::collections::BTreeSet;

use carillon_operator_plan::{Revision, Uid, plan};

use crate::invariants::convergence;
use crate::world::{World, WrongPlan};
use crate::{PRUNING_STEP, faults, seeds};

/// Seeds that once found a bug: a member whose volume was on a removed machine failed each rollout, and
/// a surplus Pod was deleted and created without end.
const FAILED_SEEDS: [u64; 2] = [615, 2160];
/// Maximum number of ticks until no Pod is left.
const STOP_TICKS_MAX: u64 = 2_500;
/// Number of ticks without a Pod after which no stale read creates one.
const QUIET_TICKS: u64 = 12;
/// Longer than the time after which the cluster marks a node as lost.
const SLEEP_TICKS: u64 = 60;

fn claims(world: &World) -> BTreeSet<Uid> {
    let data = world.claims.values().map(|claim| claim.uid.clone());
    let warm = world.warm.values().map(|claim| claim.uid.clone());
    data.chain(warm).collect()
}

/// Hibernates, calls `meanwhile`, and wakes.
fn hibernate(world: &mut World, meanwhile: impl FnOnce(&mut World)) {
    world.note("edit: hibernated".to_owned());
    world.desired.hibernated = true;
    let (end_s, mut quiet) = (world.now_s + STOP_TICKS_MAX, 0);
    while quiet < QUIET_TICKS {
        assert!(world.now_s < end_s, "Pods remain\n{}", world.told());
        world.tick();
        quiet = if world.pods.is_empty() { quiet + 1 } else { 0 };
    }
    let before = claims(world);
    meanwhile(world);
    for _ in 0..SLEEP_TICKS {
        world.tick();
        let planned = plan(&world.desired, &world.observe());
        assert!(planned.is_empty(), "{planned:?}\n{}", world.told());
    }
    assert_eq!(claims(world), before, "{}", world.told());
    // A new leader of the meta group counts the silence of a node from its own start.
    for node in world.cluster.nodes.values_mut() {
        node.silent_since_s = world.now_s;
    }
    world.note("edit: awake".to_owned());
    world.desired.hibernated = false;
}

#[test]
fn hibernation_during_a_change_replaces_no_member() {
    for seed in seeds().into_iter().step_by(PRUNING_STEP) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        world.repairs = false;
        convergence::check(&mut world);
        let (before, last_id) = (claims(&world), world.cluster.last_id);
        if world.rng.chance(50) {
            world.desired.revision = Revision("good-1".to_owned());
        }
        if world.rng.chance(50) {
            world.desired.nodes = world.desired.replication_factor;
        }
        for _ in 0..world.rng.below(30) {
            world.tick();
        }
        hibernate(&mut world, |world| {
            if world.rng.chance(50) {
                world.desired.revision = Revision("good-2".to_owned());
                world.desired.volume.bytes += 1 << 30;
            }
        });
        convergence::check(&mut world);
        assert_eq!(world.cluster.last_id, last_id, "{}", world.told());
        assert!(claims(&world).is_subset(&before), "{}", world.told());
    }
}

#[test]
fn troubled_cluster_hibernates_and_wakes() {
    let usual = seeds().into_iter().step_by(PRUNING_STEP);
    for seed in usual.chain(FAILED_SEEDS) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        // Few ticks leave the cluster in its creation.
        for _ in 0..world.rng.below(200) {
            faults::happen(&mut world);
            world.tick();
        }
        faults::end(&mut world);
        hibernate(&mut world, |world| {
            let factor = world.desired.replication_factor;
            world.desired.nodes = factor + world.rng.below(3) as u32;
        });
        convergence::check(&mut world);
    }
}
