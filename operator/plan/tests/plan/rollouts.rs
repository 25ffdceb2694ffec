//! Rollouts in the simulation: each kind of revision, with each kind of fault at each of its steps, and
//! with a hundred members.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use carillon_operator_plan::{HostName, MemberName, Preflight, Revision, Uid, Verdict};

use crate::cluster::SESSIONS_MAX;
use crate::invariants::convergence;
use crate::kubernetes::{Host, MISSPELT_CLASS};
use crate::world::{DEADLINE_S, WARM, World, WrongPlan};
use crate::{faults, seeds};

/// A rollout of five members has ended or failed after this many ticks.
const ROLLOUT_TICKS: u64 = 150;
/// Its steps until the verdict, and the first ones after it, are within this many ticks.
const FAULT_TICKS: u64 = 60;
/// Longer than the time after which the cluster marks a node as lost.
const ABSENCE_TICKS: u64 = 60;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    Good,
    /// Good, but a user pauses it at the time of the fault.
    Paused,
    Crashes,
    NeedsTooMuchMemory,
    HasMisspeltClass,
    /// It gets ready, and fails its clients.
    FailsRequests,
}

const CHANGES: [Change; 6] = [
    Change::Good,
    Change::Paused,
    Change::Crashes,
    Change::NeedsTooMuchMemory,
    Change::HasMisspeltClass,
    Change::FailsRequests,
];

const FAULTS: [fn(&mut World); 7] = [
    faults::evict,
    faults::delete_pod,
    faults::pod_ends,
    |world| {
        faults::delete_secret(world);
        (0..5).for_each(|_| world.tick());
        faults::delete_pod(world);
        (0..5).for_each(|_| world.tick());
        world.lacks_secret.clear();
        world.desired.preflight = Preflight::Passed;
    },
    |world| {
        world.note("the operator is down".to_owned());
        world.is_deleted = true;
        (0..ABSENCE_TICKS).for_each(|_| world.tick());
        world.is_deleted = false;
    },
    |world| {
        // The failure of the canary must outlive its Pod.
        for name in reached(world) {
            faults::delete_pod_of(world, name);
        }
    },
    |world| {
        // A member that is cut off for longer is rightly replaced.
        (
            world.desired.replacement.after_s,
            world.cluster.settings.lost_after_s,
        ) = (100, 100);
        faults::cut(world);
    },
];

/// A healthy cluster whose next rollout has a canary.
fn cluster(seed: u64, wrong_plan: WrongPlan) -> World {
    let mut world = World::new(seed, wrong_plan);
    (world.desired.nodes, world.desired.replication_factor) = (3 + (seed % 3) as u32, 3);
    (world.desired.warm, world.repairs) = (None, false);
    world.desired.update_strategy.soak_s = Some(12);
    convergence::check(&mut world);
    world
}

/// The members that have had the revision of the spec.
fn reached(world: &World) -> BTreeSet<MemberName> {
    let all = world.reached.iter();
    let of_spec = all.filter(|(revision, _)| *revision == world.desired.revision);
    of_spec.map(|(_, member)| member.clone()).collect()
}

fn claims(world: &World) -> BTreeSet<Uid> {
    world.claims.values().map(|one| one.uid.clone()).collect()
}

fn apply(world: &mut World, change: Change) {
    let name = match change {
        Change::Good | Change::Paused | Change::HasMisspeltClass => "good-1",
        Change::Crashes => "bad-1",
        Change::NeedsTooMuchMemory => "huge-1",
        Change::FailsRequests => "faulty-1",
    };
    world.desired.revision = Revision(name.to_owned());
    if change == Change::HasMisspeltClass {
        world.desired.warm = Some(WARM);
        world.desired.revisions.volumes = MISSPELT_CLASS.to_owned();
    }
}

/// Rolls out the change, with the fault after `fault_tick`. Then a user corrects the spec or takes it back.
fn run(mut world: World, change: Change, fault: fn(&mut World), fault_tick: u64) {
    let (stable, volumes) = (world.desired.revision.clone(), claims(&world));
    apply(&mut world, change);
    (0..fault_tick).for_each(|_| world.tick());
    world.desired.update_strategy.paused = change == Change::Paused;
    let before = reached(&world);
    fault(&mut world);
    (0..ROLLOUT_TICKS).for_each(|_| world.tick());

    let (after, told) = (reached(&world), world.told());
    let candidate = world.desired.revisions.candidate.as_ref();
    let has_failed = candidate.is_some_and(|one| matches!(one.verdict, Verdict::Failed(_)));
    match change {
        Change::Good => assert!(!has_failed, "{candidate:?}\n{told}"),
        Change::Paused => assert_eq!(after, before, "{told}"),
        _ => {
            assert!(has_failed && after.len() == 1, "{after:?}\n{told}");
            assert!(world.warm.is_empty(), "unbound claims remain\n{told}");
        }
    }
    if change != Change::Good {
        let is_ready = |name| world.pods.get(name).and_then(|pod| pod.ready_since_s);
        let all_ready = world.claims.keys().all(|name| is_ready(name).is_some());
        assert!(all_ready, "a member stays down\n{told}");
    }

    world.desired.update_strategy.paused = false;
    world.desired.revisions.volumes.clear();
    let is_corrected = matches!(change, Change::Good | Change::Paused)
        || (change == Change::HasMisspeltClass && fault_tick.is_multiple_of(2));
    if !is_corrected {
        (world.desired.revision, world.desired.warm) = (stable, None);
    }
    let revision = world.desired.revision.clone();
    convergence::check(&mut world);
    assert_eq!(world.desired.revision, revision, "{}", world.told());
    assert_eq!(claims(&world), volumes, "{}", world.told());
}

/// A seed selects the change, the fault and its tick. The usual seeds take turns with the ticks, and
/// those of `make soak` have all combinations.
fn run_seed(seed: u64, wrong_plan: WrongPlan) {
    let (changes, faults) = (CHANGES.len() as u64, FAULTS.len() as u64);
    let change = CHANGES[(seed % changes) as usize];
    let fault = seed / changes % faults;
    let fault_tick = (seed / (changes * faults) * 7 + seed % (changes * faults)) % FAULT_TICKS;
    println!("seed {seed}: {change:?}, fault {fault} after tick {fault_tick}");
    let world = cluster(seed / 2, wrong_plan);
    run(world, change, FAULTS[fault as usize], fault_tick);
}

#[test]
fn rollout_does_no_harm_with_a_fault_at_any_step() {
    for seed in seeds() {
        run_seed(seed, WrongPlan::None);
    }
}

#[test]
fn simulation_detects_a_status_without_the_verdict() {
    let fails = |seed| catch_unwind(|| run_seed(seed, WrongPlan::KeepsNoVerdict)).is_err();
    assert!((0..50).any(fails));
}

#[test]
fn storage_class_can_be_corrected_at_any_step() {
    for tick in (0..2 * DEADLINE_S).step_by(2) {
        println!("after tick {tick}");
        let mut world = cluster(tick, WrongPlan::None);
        apply(&mut world, Change::HasMisspeltClass);
        (0..tick).for_each(|_| world.tick());
        world.desired.revisions.volumes.clear();
        convergence::check(&mut world);
        assert_eq!(world.desired.revision.0, "good-1", "{}", world.told());
    }
}

/// Checks that the revision of the spec becomes the stable one, without a second try.
fn passes(world: &mut World) {
    (0..2 * ROLLOUT_TICKS).for_each(|_| world.tick());
    let (desired, told) = (&world.desired, world.told());
    let candidate = &desired.revisions.candidate;
    let has_passed = desired.stable() == Some(&desired.revision);
    assert!(has_passed, "{candidate:?}\n{told}");
}

/// The time that a Pod waits for its machine says nothing about its revision, also after the wait.
#[test]
fn good_revision_passes_after_its_pod_has_waited_for_a_machine() {
    for seed in 0..DEADLINE_S {
        println!("seed {seed}");
        let mut world = World::new(seed, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        (world.local_volumes, world.repairs) = (true, false);
        world.desired.replacement.after_s = 1_000;
        // The model's operator may pause for several ticks, which is much of the usual deadline.
        world.desired.update_strategy.progress_deadline_s = 2 * DEADLINE_S;
        convergence::check(&mut world);
        if seed.is_multiple_of(2) {
            world.lacks_machine = world.claims.keys().cloned().collect();
        } else {
            world.lacks_machine = [MemberName::new("chat", 3)].into();
            world.desired.nodes = 4;
        }
        apply(&mut world, Change::Good);
        (0..ROLLOUT_TICKS + seed).for_each(|_| world.tick());
        world.lacks_machine.clear();
        passes(&mut world);
    }
}

/// A tool that restores an ImCluster from its manifest leaves out the status.
#[test]
fn canary_returns_although_the_status_was_lost() {
    for tick in 0..DEADLINE_S {
        println!("after tick {tick}");
        let mut world = cluster(tick, WrongPlan::None);
        let (stable, volumes) = (world.desired.revision.clone(), claims(&world));
        apply(&mut world, Change::Crashes);
        (0..tick).for_each(|_| world.tick());
        world.desired.rolled_out.clear();
        world.desired.revisions.candidate = None;
        (0..ROLLOUT_TICKS).for_each(|_| world.tick());
        assert_eq!(claims(&world), volumes, "{}", world.told());
        let mut pods = world.pods.values();
        assert!(pods.all(|pod| pod.revision == stable), "{}", world.told());
    }
}

/// A hundred members with one Kubernetes node each, and two shards for each member.
fn large_cluster(seed: u64) -> World {
    let mut world = World::new(seed, WrongPlan::None);
    let host = || Host {
        up: true,
        down_since_s: 0,
    };
    world.hosts = (0..100)
        .map(|index| (HostName(format!("host-{index}")), host()))
        .collect();
    (world.desired.nodes, world.desired.replication_factor) = (100, 3);
    (world.local_volumes, world.repairs) = (true, false);
    world.desired.placement.shards.shards_min = Some(200);
    convergence::check(&mut world);

    // The real cluster puts the replicas of a shard into different zones.
    let hosts = world.hosts_seen();
    let in_zone = |zone: &str| {
        let claims = world.claims.values();
        let here = claims.filter(|claim| hosts[claim.pinned.as_ref().expect("local")].zone == zone);
        Vec::from_iter(here.filter_map(|claim| claim.data))
    };
    let zones = ["0", "1", "2"].map(in_zone);
    for (index, shard) in world.cluster.shards.iter_mut().enumerate() {
        *shard = zones.iter().map(|all| all[index % all.len()]).collect();
    }
    world.cluster.keeps_placement = true;
    world
}

/// Rolls out a new revision. Returns its ticks, and the most members that were down together.
fn roll(world: &mut World, unavailable_max: u32) -> (u64, usize) {
    world.desired.update_strategy.unavailable_max = unavailable_max;
    world.desired.revision.0.push_str("-next");
    let (start_s, mut most) = (world.now_s, 0);
    while world.desired.stable() != Some(&world.desired.revision) {
        assert!(world.now_s < start_s + 2_000, "{}", world.told());
        let reads = world.fresh_reads;
        world.tick();
        assert!(world.fresh_reads <= reads + 1, "one fresh read is enough");
        let running = world.pods.values().filter(|pod| pod.running).count();
        most = most.max(world.claims.len() - running);
    }
    (world.now_s - start_s, most)
}

#[test]
fn hundred_members_restart_by_zones_while_the_others_can_hold_their_clients() {
    let mut world = large_cluster(seeds()[0]);
    let (ticks, most) = roll(&mut world, 40);
    println!("{ticks} ticks, {most} members together");
    assert!(most > 20 && ticks < 300);

    // 85 members can hold these streams within their limit, and 84 cannot.
    world.cluster.sessions_per_node = SESSIONS_MAX * 76 / 100;
    let (_, most) = roll(&mut world, 40);
    assert!((2..=15).contains(&most), "{most} members together");
    convergence::check(&mut world);
}
