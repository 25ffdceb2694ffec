//! Tests `plan` in a simulation: Kubernetes with delays, crashed nodes, lost volumes, changes by
//! users, stale reads, and an operator that can stop between any two steps.
//!
//! A failure prints its seed. To repeat only that run: `CARILLON_TEST_SEED=7 cargo test -p
//! carillon-operator-plan --test plan`.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod cases;
mod cluster;
mod faults;
mod hibernation;
mod invariants;
mod kubernetes;
mod operator;
mod procedures;
mod restores;
#[path = "../../../../node/control/tests/controller/rng.rs"]
mod rng;
mod rollouts;
mod scaling;
mod sites;
mod views;
mod world;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use carillon_operator_plan::Revision;
use world::{World, WrongPlan};

/// Number of simulated clusters in one run.
const SEEDS: u64 = 3_000;
/// `make test` runs this many of them. `make soak` sets `CARILLON_TEST_SOAK`, and runs all.
const USUAL_SEEDS: u64 = 300;
/// Seeds that once found a bug: a bound volume in a repair, a Pod of a deleted claim, a node
/// that was lost before its claim had a mark, a failed canary that was the only member left, and a
/// member whose volume was on a removed machine.
const FAILED_SEEDS: [u64; 5] = [704, 719, 2355, 2544, 2170];
/// The claims are pruned in one of this many.
const PRUNING_STEP: usize = 5;
/// Number of ticks with faults.
const TROUBLED_TICKS: u64 = 400;

fn run(seed: u64, wrong_plan: WrongPlan) -> u64 {
    let mut world = World::new(seed, wrong_plan);
    while world.now_s < TROUBLED_TICKS {
        faults::happen(&mut world);
        world.tick();
    }
    faults::end(&mut world);
    invariants::convergence::check(&mut world);
    if world.rng.chance(25) {
        invariants::deletion::check(&mut world);
    }
    world.disruptions
}

fn seeds() -> Vec<u64> {
    match std::env::var("CARILLON_TEST_SEED") {
        Ok(seed) => vec![seed.parse().expect("CARILLON_TEST_SEED is a number")],
        Err(_) if std::env::var_os("CARILLON_TEST_SOAK").is_some() => (0..SEEDS).collect(),
        Err(_) => (0..USUAL_SEEDS).chain(FAILED_SEEDS).collect(),
    }
}

#[test]
fn simulated_clusters_converge_without_violating_invariants() {
    let count = seeds().len() as u64;
    let mut disruptions = 0;
    for seed in seeds() {
        match catch_unwind(AssertUnwindSafe(|| run(seed, WrongPlan::None))) {
            Ok(some) => disruptions += some,
            Err(_) => panic!("seed {seed} failed; see the message above"),
        }
    }
    println!("{disruptions} disruptions");
    let all = std::env::var("CARILLON_TEST_SEED").is_err();
    assert!(
        !all || disruptions > count,
        "too few disruptions: the test proves nothing"
    );
}

/// A tool that prunes deletes every claim, the new ones too.
#[test]
fn members_are_bounded_while_all_claims_are_deleted() {
    // With seed 1395, the only successor of a single member never starts.
    for seed in seeds().into_iter().step_by(PRUNING_STEP).chain([1395]) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        invariants::convergence::check(&mut world);
        let (nodes, end_s) = (world.desired.nodes as usize, world.now_s + TROUBLED_TICKS);
        let interval_s = 2 + world.rng.below(20);
        while world.now_s < end_s {
            if world.now_s.is_multiple_of(interval_s) {
                for claim in world.claims.values_mut() {
                    claim.terminating = true;
                }
            }
            world.tick();
            assert!(world.pods.len() <= 2 * nodes, "{}", world.told());
        }
        invariants::convergence::check(&mut world);
    }
}

#[test]
fn cluster_heals_after_its_recovery_from_one_survivor() {
    for seed in seeds().into_iter().step_by(PRUNING_STEP) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        invariants::convergence::check(&mut world);
        let mut lost: Vec<_> = world.pods.keys().cloned().collect();
        let survivor = lost.remove(world.rng.below(3) as usize);
        let uid = world.pods[&survivor].uid.clone();
        world.desired.placement.last_replicas = Some(3);
        let mut deleted = 0;
        for name in lost {
            faults::empty_volume(&mut world, &name);
            if world.rng.chance(50) {
                world.claims.get_mut(&name).expect("a claim").terminating = true;
                world.pods.remove(&name);
                deleted += 1;
            }
        }
        (0..100).for_each(|_| world.tick());
        let blockers = operator::decide(&world.desired, &world.observe()).blockers;
        let mut reasons = blockers.iter().map(|blocker| &blocker.reason);
        let advises = reasons.any(|reason| reason.contains("admin chat recover-cluster"));
        // An emptied volume whose node waits for the survivor looks like any other failure.
        assert!(advises || deleted < 2, "{blockers:?}");
        assert_eq!(world.pods[&survivor].uid, uid, "{}", world.told());
        world.recover();
        invariants::convergence::check(&mut world);
    }
}

#[test]
fn cluster_heals_while_its_spec_is_invalid() {
    for seed in seeds().into_iter().step_by(PRUNING_STEP) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        invariants::convergence::check(&mut world);
        let disruptions = world.disruptions;
        faults::apply_invalid_spec(&mut world);
        (0..100).for_each(|_| world.tick());
        assert_eq!(world.disruptions, disruptions, "{}", world.told());
        for _ in 0..TROUBLED_TICKS {
            faults::fail(&mut world);
            world.tick();
        }
        faults::start_hosts(&mut world);
        invariants::convergence::check_healed(&mut world);
    }
}

#[test]
fn first_changed_member_is_the_canary_until_its_soak_ends_without_an_operator() {
    const SOAK_S: u64 = 60;
    for seed in seeds().into_iter().step_by(PRUNING_STEP) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        invariants::convergence::check(&mut world);
        world.desired.update_strategy.soak_s = Some(SOAK_S);
        world.desired.revision = Revision("good-1".to_owned());
        let end_s = world.now_s + TROUBLED_TICKS;
        while world.canary().is_none() {
            assert!(world.now_s < end_s, "no canary\n{}", world.told());
            world.tick();
        }
        let canary = world.canary().map(|one| &world.cluster.nodes[&one.node]);
        let changed = world.pods.iter();
        let changed = changed.filter(|(_, pod)| pod.revision == world.desired.revision);
        let changed: Vec<_> = changed.map(|(name, _)| name).collect();
        assert_eq!(changed, [&canary.expect("a canary").member]);
        // No operator runs.
        world.is_deleted = true;
        (0..SOAK_S).for_each(|_| world.tick());
        assert_eq!(world.canary(), None);
        world.is_deleted = false;
        invariants::convergence::check(&mut world);
    }
}

#[test]
fn rollback_ends_without_a_soak_when_all_containers_have_restarted() {
    for seed in seeds().into_iter().step_by(PRUNING_STEP) {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        invariants::convergence::check(&mut world);
        world.pods.values_mut().for_each(|pod| pod.restarts = 1);
        world.desired.update_strategy.soak_s = Some(86_400);
        let old = std::mem::replace(&mut world.desired.revision, Revision("good-1".to_owned()));
        let end_s = world.now_s + TROUBLED_TICKS;
        while world.canary().is_none() {
            assert!(world.now_s < end_s, "no canary\n{}", world.told());
            world.tick();
        }
        // The canary returns to service.
        (0..30).for_each(|_| world.tick());
        world.desired.revision = old;
        invariants::convergence::check(&mut world);
    }
}

thread_local! {
    /// Suppresses the output of expected panics in this thread.
    static QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Checks that a wrong plan violates the invariants. Otherwise they would prove nothing.
fn is_found(wrong_plan: WrongPlan) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !QUIET.get() {
            hook(panic);
        }
    }));
    QUIET.set(true);
    let found = (0..300).any(|seed| catch_unwind(|| run(seed, wrong_plan)).is_err());
    QUIET.set(false);
    assert!(found, "{wrong_plan:?}: no run detected the wrong plan");
}

#[test]
fn simulation_detects_plans_that_ignore_lagging_replicas() {
    is_found(WrongPlan::IgnoresLag);
}

#[test]
fn simulation_detects_an_operator_that_believes_the_first_member() {
    is_found(WrongPlan::BelievesFirstMember);
}

#[test]
fn simulation_detects_plans_that_skip_drains() {
    is_found(WrongPlan::SkipsDrains);
}

#[test]
fn simulation_detects_plans_that_restart_two_replicas_together() {
    is_found(WrongPlan::IgnoresSharedShards);
}

#[test]
fn simulation_detects_plans_from_stale_reads() {
    is_found(WrongPlan::UsesStaleReads);
}
