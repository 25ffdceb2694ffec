//! The shape of a soak run's cluster and its rounds of faults, derived from a seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use carillon_tests::harness::may_mount;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::{lost_segment, name_of};
use crate::crash_points::{Crash, Trigger};
use crate::damage::Damage;
use crate::faults::Fault;

/// Number of rounds of a run. The checker's time and memory grow with its length.
const ROUNDS: usize = 3;
/// Maximum number of nodes with different faults in a round.
const FAULTS_MAX: usize = 3;
/// Maximum number of admin operations that start before the faults of a round.
const OPERATIONS_MAX: usize = 2;
/// Time from the operations to the faults, in milliseconds: they hit an operation at any step.
const DELAY_MS: RangeInclusive<u64> = 0..=800;
/// Duration of the faults, in milliseconds: from less than an election to more than a timeout of
/// the links between nodes.
const DURATION_MS: RangeInclusive<u64> = 200..=8_000;
/// One of this many rounds cuts the power of all nodes.
const OUTAGE_ONE_OF: u32 = 6;
/// The probability that a round also has a crash at a failpoint.
const CRASH_PROBABILITY: f64 = 0.6;
/// Failpoints that need more data or more time than a round has.
const RARE_POINTS: [&str; 2] = ["log.rotate", "cold.collect"];
/// Free space of a full disk: none, less than half of the node's reserve, and less than all of it.
const FREE_BYTES: [u64; 3] = [0, 16 << 20, 36 << 20];
/// Faults of only the last round, because the others rely on the first ids and addresses. A round has
/// at most one of them.
const LAST_FAULTS: [Fault; 8] = [
    Fault::Loss,
    Fault::Loss,
    Fault::DamagedLog(Damage::Missing),
    Fault::DamagedLog(Damage::Shorter),
    Fault::OldCopy,
    Fault::OldCopy,
    Fault::NewAddress,
    Fault::RunningCopy,
];
/// The probability that the last round has one of these.
const LAST_FAULT_PROBABILITY: f64 = 0.5;
/// The probability that a segment of the cold tier is lost during the first round.
const LOST_SEGMENT_PROBABILITY: f64 = 0.25;
/// The probability that a crowd arrives during a round.
const CROWD_PROBABILITY: f64 = 0.15;
/// The size of a crowd: up to more than a node starts or lets wait, if the others are down.
const CROWD_DEVICES: RangeInclusive<usize> = 300..=2_000;
/// The name under which a run counts its crowds.
pub const CROWD: &str = "Crowd";
/// The name under which a run counts the jump of all clocks.
pub const CLOCK_JUMP: &str = "ClockJump";

/// The probability that a run without such a last fault ends with two procedures.
const PROCEDURES_PROBABILITY: f64 = 0.9;
/// The faults that do not depend on a node's first id.
const INTERRUPTIONS: [Fault; 3] = [Fault::Kill, Fault::Stop, Fault::Pause];

/// What an operator does by the manual, or by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Procedure {
    /// A node starts on an empty disk, and is rebuilt.
    EmptyDisk,
    /// The same after `carillon-node init`.
    MistakenInit,
    /// A node with a bad block is rebuilt.
    BadBlock,
    /// A command stops its shard, and is skipped.
    SkipEntry,
    /// A node that only hangs is marked as lost.
    MistakenMarkLost,
    /// An intact node starts with `--accept-data-loss`.
    MistakenAcceptDataLoss,
    /// A node that is only cut off recovers the meta group. The operator undoes that.
    MistakenRecovery,
    /// A node joins, and another one is decommissioned.
    ReplaceNode,
    /// A snapshot of all disks starts as another cluster with the same stores.
    CopiedCluster,
}

/// The last ones can only come first, because they need the first ids and addresses.
const PROCEDURES: [Procedure; 9] = [
    Procedure::EmptyDisk,
    Procedure::MistakenInit,
    Procedure::BadBlock,
    Procedure::SkipEntry,
    Procedure::MistakenMarkLost,
    Procedure::MistakenAcceptDataLoss,
    Procedure::ReplaceNode,
    Procedure::CopiedCluster,
    Procedure::MistakenRecovery,
];

/// A procedure, and the fault of another node during it.
#[derive(Debug)]
pub struct Repair {
    pub procedure: Procedure,
    /// Modulo the number of nodes or shards at that time.
    pub node: usize,
    pub delay: Duration,
    pub fault: Fault,
    pub duration: Duration,
}

/// An admin operation. A shard is given by a number, modulo the number of shards at that time.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Transfer { shard: usize, to: u64 },
    Flush { shard: usize, node: u64 },
    Split { shard: usize },
    Merge { shard: usize },
    Drain { node: u64 },
    Decommission { node: u64 },
    Backup,
}

/// Operations, and the faults that hit them.
#[derive(Debug)]
pub struct Round {
    pub crash: Option<Crash>,
    pub operations: Vec<Operation>,
    pub delay: Duration,
    /// At most one for each node.
    pub faults: Vec<(u64, Fault)>,
    /// The seed of the object store's errors, if it fails in this round.
    pub store_errors: Option<u64>,
    /// The number of devices that arrive at once, just before the faults, and leave after the round.
    pub crowd: Option<usize>,
    pub duration: Duration,
}

/// A cluster, and what happens to it.
#[derive(Debug)]
pub struct Plan {
    pub nodes: u64,
    pub shards: u32,
    /// A node that was away needs snapshots.
    pub has_short_logs: bool,
    /// The disks are in memory, and can be full.
    pub has_small_disks: bool,
    /// A standby cluster replays the log archive, and is promoted at the end.
    pub has_standby: bool,
    /// The cluster still runs at that promotion. Otherwise it starts again afterwards.
    pub has_mistaken_failover: bool,
    /// At the end, the clocks of all nodes jump ahead and return. The standby must lose nothing.
    pub has_clock_jump: bool,
    /// The devices send ten times as often.
    pub has_heavy_load: bool,
    /// A segment of the cold tier is missing or zeroed during the first round.
    pub lost_segment: Option<Damage>,
    pub rounds: Vec<Round>,
    /// None or two, after the rounds.
    pub repairs: Vec<Repair>,
    /// The names of all faults and failpoints that the plan could have had.
    pub possible: Vec<String>,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = rng.random_range(3..=5);
        let mut plan = Self {
            nodes,
            shards: 1 << rng.random_range(0..=4),
            has_short_logs: rng.random_bool(0.5),
            has_small_disks: rng.random_bool(0.5) && may_mount(),
            has_standby: rng.random_bool(0.3),
            has_heavy_load: rng.random_bool(0.1),
            has_mistaken_failover: false,
            has_clock_jump: false,
            lost_segment: None,
            rounds: Vec::new(),
            repairs: Vec::new(),
            possible: Vec::new(),
        };
        plan.rounds = (0..ROUNDS).map(|_| plan.round(&mut rng)).collect();
        let last = &mut plan.rounds[ROUNDS - 1];
        let has_last_fault = rng.random_bool(LAST_FAULT_PROBABILITY);
        if has_last_fault {
            last.faults[0].1 = *LAST_FAULTS.choose(&mut rng).expect("there are faults");
        }
        // Peers recognize a copy only while they have a link to the original.
        if matches!(last.faults[0].1, Fault::RunningCopy) {
            last.faults.truncate(1);
            last.crash = None;
        }
        if rng.random_bool(LOST_SEGMENT_PROBABILITY) {
            plan.lost_segment = [Damage::Missing, Damage::Zeroed].choose(&mut rng).copied();
        }
        let faults = plan.faults(&mut rng).into_iter().chain(LAST_FAULTS);
        let points = plan.crashes(&mut rng).into_iter();
        plan.possible = faults
            .map(name_of)
            .chain(PROCEDURES.map(name_of))
            .chain([lost_segment::NAME, CROWD, CLOCK_JUMP].map(str::to_owned))
            .chain(points.map(|crash| crash.point.to_owned()))
            .collect();
        if !has_last_fault && rng.random_bool(PROCEDURES_PROBABILITY) {
            let choices = [&PROCEDURES[..], &PROCEDURES[..PROCEDURES.len() - 2]];
            plan.repairs = choices.map(|all| repair(&mut rng, all)).into();
        }
        plan.has_mistaken_failover = rng.random_bool(0.5);
        for round in &mut plan.rounds {
            let has_crowd = rng.random_bool(CROWD_PROBABILITY);
            round.crowd = has_crowd.then(|| rng.random_range(CROWD_DEVICES));
        }
        plan.has_clock_jump = plan.has_standby && rng.random_bool(0.5);
        plan
    }

    /// Whether an operator does something after which devices must read their history again.
    pub fn may_change_history(&self) -> bool {
        let unsafe_steps = [
            Procedure::MistakenAcceptDataLoss,
            Procedure::MistakenRecovery,
        ];
        let mut repairs = self.repairs.iter();
        repairs.any(|repair| unsafe_steps.contains(&repair.procedure))
    }

    fn faults(&self, rng: &mut StdRng) -> Vec<Fault> {
        let mut faults = Fault::all(rng);
        if self.has_small_disks {
            faults.extend(FREE_BYTES.map(Fault::FullDisk));
        }
        faults
    }

    /// Returns the crashes that this cluster can reach within a round.
    fn crashes(&self, rng: &mut StdRng) -> Vec<Crash> {
        let mut crashes = Crash::all(&Vec::from_iter(1..=self.nodes), rng);
        crashes.retain(|crash| match crash.trigger {
            _ if RARE_POINTS.contains(&crash.point) => false,
            Trigger::Snapshot => self.has_short_logs,
            Trigger::Move => self.nodes > 3,
            Trigger::Merge => self.shards > 1,
            Trigger::Archive if crash.point.starts_with("archive.") => self.has_standby,
            _ => true,
        });
        crashes
    }

    fn round(&self, rng: &mut StdRng) -> Round {
        let mut victims: Vec<u64> = (1..=self.nodes).collect();
        victims.shuffle(rng);
        let mut faults = self.faults(rng);
        if rng.random_ratio(1, OUTAGE_ONE_OF) {
            faults = vec![Fault::PowerCut];
        } else {
            victims.truncate(rng.random_range(1..=FAULTS_MAX));
        }
        let faults = victims.into_iter().map(|node| {
            let fault = *faults.choose(rng).expect("there are faults");
            // Nothing protects a cluster from a majority of wrong clocks.
            faults.retain(|later| !matches!(later, Fault::WrongClock(_)));
            (node, fault)
        });
        let faults = faults.collect();
        let crash = self.crashes(rng).choose(rng).copied();
        let crash = crash.filter(|_| rng.random_bool(CRASH_PROBABILITY));
        let operations = 0..rng.random_range(0..=OPERATIONS_MAX);
        let mut operations: Vec<_> = operations.map(|_| operation(rng, self.nodes)).collect();
        operations.extend(
            crash
                .filter(|crash| crash.trigger == Trigger::Archive)
                .map(|_| Operation::Backup),
        );
        Round {
            crash,
            operations,
            delay: Duration::from_millis(rng.random_range(DELAY_MS)),
            faults,
            store_errors: rng.random_bool(0.25).then(|| rng.random()),
            crowd: None,
            duration: Duration::from_millis(rng.random_range(DURATION_MS)),
        }
    }
}

fn repair(rng: &mut StdRng, procedures: &[Procedure]) -> Repair {
    Repair {
        procedure: *procedures.choose(rng).expect("there are procedures"),
        node: usize::from(rng.random::<u8>()),
        delay: Duration::from_millis(rng.random_range(DURATION_MS)),
        fault: *INTERRUPTIONS.choose(rng).expect("there are faults"),
        duration: Duration::from_millis(rng.random_range(DURATION_MS)),
    }
}

fn operation(rng: &mut StdRng, nodes: u64) -> Operation {
    let shard = usize::from(rng.random::<u8>());
    let node = rng.random_range(1..=nodes);
    match rng.random_range(0..7) {
        0 => Operation::Transfer { shard, to: node },
        1 => Operation::Flush { shard, node },
        2 => Operation::Split { shard },
        3 => Operation::Merge { shard },
        4 => Operation::Drain { node },
        5 => Operation::Decommission { node },
        _ => Operation::Backup,
    }
}
