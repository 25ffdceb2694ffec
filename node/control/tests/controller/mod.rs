//! Tests of the controller: random commands on the meta group's state, and simulations of whole
//! clusters under faults. `plan`, `apply_meta` and `solve` are the real code. The Raft groups,
//! nodes and operators are models.
//!
//! Each seed simulates one cluster. `CARILLON_TEST_SEED=n` runs one seed and prints every step.

mod cases;
mod commands;
mod disk_space_cases;
mod faults;
mod group;
mod invariants;
mod member_cases;
mod merge_cases;
mod merging;
mod placement_cases;
mod recovery;
mod rng;
mod role_cases;
mod size_cases;
mod version_cases;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use world::World;

const SEEDS: u64 = 400;
/// With `CARILLON_TEST_SOAK`, which `make soak` sets.
const SOAK_SEEDS: u64 = 6_000;
/// The number of ticks with faults.
const TICKS: u64 = 160;

/// The number of completed moves and merges.
#[derive(Clone, Copy, Default)]
struct CompletionCounts {
    moves: u64,
    merges: u64,
}

impl CompletionCounts {
    fn and(self, other: CompletionCounts) -> CompletionCounts {
        CompletionCounts {
            moves: self.moves + other.moves,
            merges: self.merges + other.merges,
        }
    }
}

fn simulate(seed: u64, tracing: bool) -> CompletionCounts {
    let mut world = World::new(seed, tracing);
    for _ in 0..TICKS {
        world.disturb();
        world.tick();
    }
    world.calm_down();
    invariants::convergence::check(&mut world);
    CompletionCounts {
        moves: world.finished_moves,
        merges: world.finished_merges,
    }
}

fn range(seeds: impl Iterator<Item = u64>) -> CompletionCounts {
    let run = |seed| {
        catch_unwind(AssertUnwindSafe(|| simulate(seed, false))).unwrap_or_else(|_| {
            panic!("seed {seed} failed; repeat it with CARILLON_TEST_SEED={seed}")
        })
    };
    seeds
        .map(run)
        .fold(CompletionCounts::default(), CompletionCounts::and)
}

#[test]
fn simulated_clusters_survive_faults_and_converge() {
    if let Ok(seed) = std::env::var("CARILLON_TEST_SEED") {
        simulate(seed.parse().expect("CARILLON_TEST_SEED is a number"), true);
        return;
    }
    let seeds = std::env::var("CARILLON_TEST_SOAK").map_or(SEEDS, |_| SOAK_SEEDS);
    let done = std::thread::scope(|scope| {
        let halves = [0, 1].map(|half| scope.spawn(move || range((half..seeds).step_by(2))));
        halves
            .into_iter()
            .map(|half| half.join().expect("the simulations of this thread succeed"))
            .fold(CompletionCounts::default(), CompletionCounts::and)
    });
    let CompletionCounts { moves, merges } = done;
    // Faults test little when few moves and merges run.
    assert!(moves > seeds, "only {moves} moves were completed");
    assert!(merges > seeds / 4, "only {merges} merges were completed");
}
