//! The comparison of clocks, in a simulated cluster.

use std::collections::{BTreeSet, VecDeque};

use carillon_clock::ClockState::{Disputed, Drifting, Skewed, Synchronized, Unknown};
use carillon_clock::{Agreement, ClockAnswer, ClockState, Reading};
use carillon_config::ClockConfig;
use carillon_types::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const STEP_MS: i64 = 50;
const COMPARE_MS: i64 = 250;
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const START_MS: i64 = 1_800_000_000_000;
/// The error that a round trip of two steps allows.
const ERROR_MS_MAX: i64 = 2 * STEP_MS + 4;

#[derive(Default)]
struct Machine {
    /// The errors of the clocks against the true time.
    wall_error_ms: i64,
    monotonic_error_ms: i64,
    slept_ms: i64,
    /// `None` while the node is down.
    node: Option<Agreement>,
}

enum Frame {
    Request(i64),
    Answer(ClockAnswer),
}

struct World {
    true_ms: i64,
    machines: Vec<Machine>,
    /// The delays of requests and of answers.
    delays_ms: (i64, i64),
    /// Time of arrival, sender, receiver, content.
    frames: VecDeque<(i64, usize, usize, Frame)>,
}

impl World {
    /// Starts nodes whose wall clocks have these errors.
    fn starting(errors_ms: &[i64]) -> Self {
        let machine = |error_ms: &i64| Machine {
            wall_error_ms: *error_ms,
            ..Machine::default()
        };
        let mut world = Self {
            true_ms: START_MS,
            machines: errors_ms.iter().map(machine).collect(),
            delays_ms: (STEP_MS, STEP_MS),
            frames: VecDeque::new(),
        };
        (0..errors_ms.len()).for_each(|index| world.restart(index));
        world
    }

    fn running(nodes: usize) -> Self {
        let mut world = Self::starting(&vec![0; nodes]);
        world.run(1_000);
        assert_eq!(world.states(), vec![Synchronized; nodes]);
        world
    }

    fn reading(&self, index: usize) -> Reading {
        let machine = &self.machines[index];
        Reading {
            monotonic_ms: self.true_ms - START_MS + machine.monotonic_error_ms,
            wall_ms: self.true_ms + machine.wall_error_ms,
            slept_ms: machine.slept_ms,
        }
    }

    fn restart(&mut self, index: usize) {
        let me = NodeId(index as u64);
        let mut node = Agreement::new(me, ClockConfig::default(), self.reading(index));
        let all: BTreeSet<NodeId> = (0..self.machines.len() as u64).map(NodeId).collect();
        node.set_references(all);
        self.machines[index].node = Some(node);
    }

    /// Lets time pass while the monotonic clocks of all machines stand still.
    fn sleep(&mut self, duration_ms: i64, kernel_knows: bool) {
        self.true_ms += duration_ms;
        for machine in &mut self.machines {
            machine.monotonic_error_ms -= duration_ms;
            machine.slept_ms += if kernel_knows { duration_ms } else { 0 };
        }
    }

    fn update(&mut self, index: usize) -> Option<&mut Agreement> {
        let now = self.reading(index);
        let node = self.machines[index].node.as_mut()?;
        node.update(now);
        Some(node)
    }

    fn step(&mut self) {
        self.true_ms += STEP_MS;
        for (at_ms, from, to, frame) in std::mem::take(&mut self.frames) {
            if at_ms > self.true_ms {
                self.frames.push_back((at_ms, from, to, frame));
                continue;
            }
            let (now, back_ms) = (self.reading(to), self.true_ms + self.delays_ms.1);
            let Some(node) = self.update(to) else {
                continue;
            };
            match frame {
                Frame::Answer(answer) => node.record(NodeId(from as u64), answer, now),
                Frame::Request(asked_ms) => {
                    let answer = Frame::Answer(node.answer(asked_ms));
                    self.frames.push_back((back_ms, to, from, answer));
                }
            }
        }
        for from in 0..self.machines.len() {
            if self.update(from).is_some() && self.true_ms % COMPARE_MS == 0 {
                let (at_ms, now) = (self.true_ms + self.delays_ms.0, self.reading(from));
                for to in (0..self.machines.len()).filter(|to| *to != from) {
                    let request = Frame::Request(now.monotonic_ms);
                    self.frames.push_back((at_ms, from, to, request));
                }
            }
        }
    }

    fn run(&mut self, duration_ms: i64) {
        (0..duration_ms / STEP_MS).for_each(|_| self.step());
    }

    /// The error of each running node's cluster time; `None` where it is not trusted.
    fn errors_ms(&mut self) -> Vec<Option<i64>> {
        let count = self.machines.len();
        let error = |index| {
            let estimate = self.update(index)?.estimate();
            let error_ms = estimate.time_ms(self.reading(index)) - self.true_ms;
            Some(estimate.is_trusted.then_some(error_ms))
        };
        (0..count).filter_map(error).collect()
    }

    /// Asserts that no node ever trusts a wrong time, and that all trust theirs at the end.
    #[track_caller]
    fn keeps_true_time(&mut self, duration_ms: i64) {
        for _ in 0..duration_ms / STEP_MS {
            let errors = self.errors_ms();
            let mut trusted = errors.iter().flatten();
            assert!(trusted.all(|ms| ms.abs() <= ERROR_MS_MAX), "{errors:?}");
            self.step();
        }
        self.assert_error(0);
    }

    #[track_caller]
    fn assert_error(&mut self, error_ms: i64) {
        let errors = self.errors_ms();
        let is_near = |ms: i64| (ms - error_ms).abs() <= ERROR_MS_MAX;
        assert!(
            errors.iter().all(|ms| ms.is_some_and(is_near)),
            "{errors:?}"
        );
    }

    fn states(&self) -> Vec<ClockState> {
        let nodes = self
            .machines
            .iter()
            .filter_map(|machine| machine.node.as_ref());
        nodes.map(|node| node.estimate().state).collect()
    }
}

#[test]
fn cluster_time_ignores_one_clock_that_jumps() {
    for jump_ms in [40 * DAY_MS, -40 * DAY_MS, HOUR_MS, -5_000] {
        let mut world = World::running(3);
        world.machines[0].wall_error_ms = jump_ms;
        world.keeps_true_time(10 * MINUTE_MS);
        assert_eq!(world.states(), [Skewed, Synchronized, Synchronized]);
        world.machines[0].wall_error_ms = 0;
        world.keeps_true_time(1_000);
        assert_eq!(world.states(), [Synchronized; 3]);
    }
}

#[test]
fn small_offset_is_reported_and_corrected() {
    let mut world = World::running(3);
    world.machines[2].wall_error_ms = 900;
    world.keeps_true_time(5_000);
    assert_eq!(world.states(), [Synchronized, Synchronized, Drifting]);
}

#[test]
fn cluster_time_ignores_clock_that_drifts_or_stands_still() {
    for (wall_ms, monotonic_ms) in [(5, 0), (-STEP_MS, 0), (5, 5)] {
        let mut world = World::running(3);
        for _ in 0..2_000 {
            world.machines[1].wall_error_ms += wall_ms;
            world.machines[1].monotonic_error_ms += monotonic_ms;
            world.step();
            let errors = world.errors_ms();
            let is_near = |ms: &Option<i64>| ms.is_some_and(|ms| ms.abs() <= 2 * ERROR_MS_MAX);
            assert!(errors.iter().all(is_near), "{errors:?}");
        }
        assert_eq!(world.states(), [Synchronized, Skewed, Synchronized]);
    }
}

#[test]
fn jump_of_all_clocks_of_one_machine_is_not_trusted() {
    for nodes in [2, 3] {
        let mut world = World::running(nodes);
        world.machines[0].wall_error_ms = 40 * DAY_MS;
        world.machines[0].monotonic_error_ms = 40 * DAY_MS;
        world.keeps_true_time(MINUTE_MS);
        assert_eq!(world.states()[0], Skewed);
    }
}

#[test]
fn jump_of_the_monotonic_clock_does_not_end_the_wait_for_others() {
    let mut world = World::running(3);
    world.machines[0].wall_error_ms = 40 * DAY_MS;
    assert_eq!(world.errors_ms()[0], None);
    world.machines[0].monotonic_error_ms = 40 * DAY_MS;
    world.keeps_true_time(5_000);
}

#[test]
fn starting_node_trusts_no_time_before_others_answer() {
    let mut world = World::starting(&[40 * DAY_MS, 0, 0]);
    (world.machines[1].node, world.machines[2].node) = (None, None);
    world.run(MINUTE_MS);
    assert_eq!(
        (world.errors_ms(), world.states()),
        (vec![None], vec![Unknown])
    );
    world.restart(1);
    world.run(2_000);
    assert_eq!(world.errors_ms(), [None, None]);
    world.restart(2);
    world.keeps_true_time(2_000);
    assert_eq!(world.states(), [Skewed, Synchronized, Synchronized]);
}

#[test]
fn starting_cluster_needs_one_round_trip() {
    for nodes in 1..=5 {
        World::starting(&vec![0; nodes]).keeps_true_time(COMPARE_MS + 2 * STEP_MS);
    }
}

#[test]
fn two_running_nodes_keep_their_time_when_one_clock_is_wrong() {
    for (nodes, error_ms) in [(2, HOUR_MS), (2, -HOUR_MS), (3, 40 * DAY_MS)] {
        let mut world = World::running(nodes);
        world.machines[2..]
            .iter_mut()
            .for_each(|machine| machine.node = None);
        world.machines[0].wall_error_ms = error_ms;
        world.keeps_true_time(10 * MINUTE_MS);
        assert_eq!(world.states(), [Skewed, Disputed]);
        world.restart(0);
        world.keeps_true_time(MINUTE_MS);
        assert_eq!(world.states(), [Skewed, Disputed]);
    }
}

#[test]
fn two_starting_nodes_use_the_earlier_clock_when_they_disagree() {
    let mut world = World::starting(&[40 * DAY_MS, 0]);
    world.keeps_true_time(10_000);
    assert_eq!(world.states(), [Skewed, Disputed]);
    let mut world = World::starting(&[-40 * DAY_MS, 0]);
    world.run(10_000);
    world.assert_error(-40 * DAY_MS);
    world.machines[0].wall_error_ms = 0;
    world.run(1_000);
    world.assert_error(0);
}

#[test]
fn slow_link_is_not_taken_for_skew() {
    for delays_ms in [(20_000, STEP_MS), (STEP_MS, 20_000), (4_000, 4_000)] {
        let mut world = World::running(3);
        world.delays_ms = delays_ms;
        for _ in 0..2_000 {
            world.step();
            assert_eq!(world.errors_ms(), [Some(0); 3]);
            assert_eq!(world.states(), [Synchronized; 3]);
        }
    }
}

#[test]
fn cluster_time_includes_sleep() {
    for nodes in 1..=3 {
        for (duration_ms, kernel_knows) in [(HOUR_MS, false), (HOUR_MS, true), (40 * DAY_MS, true)]
        {
            let mut world = World::running(nodes);
            world.run(2 * STEP_MS);
            world.sleep(duration_ms, kernel_knows);
            world.keeps_true_time(500);
            assert_eq!(world.states(), vec![Synchronized; nodes]);
        }
    }
}

#[test]
fn isolated_node_relies_on_its_kernel_after_sleep() {
    let mut world = World::running(3);
    (world.machines[1].node, world.machines[2].node) = (None, None);
    world.run(1_000);
    world.sleep(HOUR_MS, true);
    world.keeps_true_time(3_000);
}

#[test]
fn paused_machine_catches_up_with_the_others() {
    let mut world = World::running(3);
    world.machines[0].wall_error_ms = -40 * DAY_MS;
    world.machines[0].monotonic_error_ms = -40 * DAY_MS;
    world.run(2_000);
    world.assert_error(0);
    assert_eq!(world.states()[0], Skewed);
}

#[test]
fn large_jump_of_a_majority_counts_only_when_it_lasts() {
    for (nodes, wrong) in [(1, 1), (3, 2), (3, 3)] {
        for jump_ms in [40 * DAY_MS, -40 * DAY_MS] {
            let mut world = World::running(nodes);
            let set = |world: &mut World, error_ms| {
                for machine in &mut world.machines[..wrong] {
                    machine.wall_error_ms = error_ms;
                }
            };
            for _ in 0..2 {
                set(&mut world, jump_ms);
                world.keeps_true_time(4 * MINUTE_MS);
                assert_eq!(world.states()[0], Skewed);
                set(&mut world, 0);
                world.keeps_true_time(1_000);
            }
            set(&mut world, jump_ms);
            world.run(6 * MINUTE_MS);
            world.assert_error(jump_ms);
            assert_eq!(world.states()[0], Synchronized);
        }
    }
}

#[test]
fn restart_of_a_wrong_majority_does_not_skip_the_delay() {
    let mut world = World::running(3);
    // The running node needs a second to connect again.
    let running = world.machines[0].node.take();
    for index in [1, 2] {
        world.machines[index].wall_error_ms = 40 * DAY_MS;
        world.restart(index);
    }
    world.run(1_000);
    world.machines[0].node = running;
    world.keeps_true_time(4 * MINUTE_MS);
}

#[test]
fn majority_starts_without_a_node_that_stays_down() {
    let mut world = World::starting(&[0; 3]);
    world.machines[0].node = None;
    world.keeps_true_time(3_000);
}

#[test]
fn cluster_time_follows_when_all_clocks_are_corrected() {
    for (nodes, error_ms) in [(1, HOUR_MS), (2, -HOUR_MS), (3, HOUR_MS), (5, -2_000)] {
        let mut world = World::starting(&vec![error_ms; nodes]);
        world.run(1_000);
        world.assert_error(error_ms);
        for machine in &mut world.machines {
            machine.wall_error_ms = 0;
        }
        world.run(1_000);
        world.assert_error(0);
        assert_eq!(world.states(), vec![Synchronized; nodes]);
    }
}

#[test]
fn cluster_time_stays_near_when_a_minority_does_anything() {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("run again with CARILLON_TEST_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let bound_ms = ClockConfig::default().offset_max.as_millis() as i64 + 2 * ERROR_MS_MAX;
    let mut world = World::running(5);
    for _ in 0..500 {
        let (index, scale_ms) = (rng.random_range(0..2), 10_i64.pow(rng.random_range(2..12)));
        match rng.random_range(0..4) {
            0 => world.restart(rng.random_range(0..5)),
            _ => world.machines[index].wall_error_ms = rng.random_range(-scale_ms..scale_ms),
        }
        for _ in 0..rng.random_range(1..40) {
            world.step();
            let errors = world.errors_ms();
            let mut trusted = errors.iter().flatten();
            assert!(trusted.all(|ms| ms.abs() <= bound_ms), "{errors:?}");
        }
    }
}
