//! A number of nodes that flaps, as that of a badly tuned autoscaler.

use carillon_operator_plan::scaling::Scaling;

use crate::invariants::convergence;
use crate::seeds;
use crate::world::{World, WrongPlan};

const WINDOW_S: u64 = 200;
/// Number of ticks for which the number flaps.
const FLAPPING_TICKS: u64 = 3 * WINDOW_S;
/// Minimum number of ticks between two changes. Reads are never that stale.
const FLAP_TICKS_MIN: u64 = 20;
/// The number flaps in one of this many clusters.
const FLAPPING_STEP: usize = 25;
/// Number of replicas of the simulated cluster.
const REPLICAS: usize = 24;

struct Autoscaled {
    world: World,
    /// As in the status.
    scaling: Scaling,
    window_s: u64,
    /// Number of replicas that have moved.
    moves: usize,
}

impl Autoscaled {
    fn new(seed: u64, window_s: u64) -> Autoscaled {
        let mut world = World::new(seed, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        world.repairs = false;
        convergence::check(&mut world);
        Autoscaled {
            world,
            scaling: Scaling::steady(3),
            window_s,
            moves: 0,
        }
    }

    fn hold(&mut self, requested: u32, ticks: u64) {
        let world = &mut self.world;
        world.note(format!("edit: {requested} nodes"));
        for _ in 0..ticks {
            self.scaling = self.scaling.next(requested, self.window_s, world.now_s);
            world.desired.nodes = self.scaling.nodes(requested, &world.observe());
            assert!(world.desired.nodes >= requested, "a scale-out waits");
            let before = world.cluster.shards.clone();
            world.tick();
            for (new, old) in world.cluster.shards.iter().zip(&before) {
                self.moves += new.difference(old).count();
            }
        }
    }

    fn flap(&mut self) {
        let end_s = self.world.now_s + FLAPPING_TICKS;
        while self.world.now_s < end_s {
            let low = 3 + self.world.rng.below(2) as u32;
            for requested in [6, low] {
                let ticks = FLAP_TICKS_MIN + self.world.rng.below(10);
                self.hold(requested, ticks);
            }
        }
    }
}

#[test]
fn shards_grow_with_the_nodes_and_never_merge_on_scale_in() {
    for seed in seeds().into_iter().step_by(FLAPPING_STEP) {
        let mut world = Autoscaled::new(seed, 0).world;
        world.desired.placement.shards_per_node = Some(3);
        for (nodes, shards) in [(6, 18), (3, 18), (5, 18)] {
            world.desired.nodes = nodes;
            for _ in 0..FLAPPING_TICKS {
                let before = world.cluster.shards.len();
                world.tick();
                assert!(world.cluster.shards.len() >= before, "{}", world.told());
            }
            convergence::check(&mut world);
            assert_eq!(world.cluster.shards.len(), shards, "seed {seed}");
        }
    }
}

#[test]
fn flapping_number_of_nodes_causes_no_storm_of_moves() {
    for seed in seeds().into_iter().step_by(FLAPPING_STEP) {
        println!("seed {seed}");
        let mut damped = Autoscaled::new(seed, WINDOW_S);
        // Out, in and out again. Only then does the number count as flapping.
        for requested in [6, 3, 6] {
            damped.hold(requested, WINDOW_S / 2);
        }
        damped.moves = 0;
        damped.flap();
        assert_eq!(damped.moves, 0, "{}", damped.world.told());

        damped.hold(3, 2 * WINDOW_S + 1);
        assert_eq!(damped.world.desired.nodes, 3, "{:?}", damped.scaling);
        convergence::check(&mut damped.world);

        let mut undamped = Autoscaled::new(seed, 0);
        undamped.flap();
        let moves = undamped.moves;
        assert!(moves > 2 * REPLICAS, "{moves} moves prove nothing");
    }
}

/// Returns the target after each change, given as its time and its number.
fn targets(changes: &[(u64, u32)]) -> Vec<u32> {
    const START_S: u64 = 10_000;
    let mut scaling = Scaling::steady(5);
    let after = changes.iter().map(|(at_s, requested)| {
        scaling = scaling.next(*requested, 100, START_S + at_s);
        scaling.target
    });
    after.collect()
}

#[test]
fn scale_in_waits_only_after_the_number_has_gone_down_and_up() {
    // A person scales in, also in steps, or right after a scale-out.
    assert_eq!(targets(&[(0, 4), (1, 3)]), [4, 3]);
    assert_eq!(targets(&[(0, 7), (1, 3)]), [7, 3]);
    // The number rises only after the window, or then holds for a window.
    assert_eq!(targets(&[(0, 3), (100, 5), (101, 3)]), [3, 5, 3]);
    assert_eq!(targets(&[(0, 3), (1, 5), (101, 3)]), [3, 5, 3]);
    let flap = [(0, 3), (1, 5), (2, 3)];
    let after = |rest: &[(u64, u32)]| targets(&[&flap[..], rest].concat()).split_off(2);
    assert_eq!(after(&[(101, 3), (102, 3)]), [5, 5, 3]);
    assert_eq!(after(&[(3, 7), (4, 3), (103, 3)]), [5, 7, 7, 7]);
    // It goes to the highest number of the window.
    let steps = [(50, 4), (60, 3), (102, 3), (202, 3)];
    assert_eq!(after(&steps), [5, 5, 5, 4, 3]);
}

#[test]
fn clock_that_was_set_back_delays_a_scale_in_by_one_window_at_most() {
    let changes = [(5_000, 3), (5_001, 5), (5_002, 3), (0, 3), (100, 3)];
    assert_eq!(targets(&changes), [3, 5, 5, 5, 3]);
}
