//! The shape of a soak run's cluster and its rounds of faults, derived from a seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use carillon_tests::harness::{ClockFault, may_mount};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};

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
/// Free space of a full disk: none, less than half of the node's reserve, and less than all of it.
const FREE_BYTES: [u64; 3] = [0, 16 << 20, 36 << 20];
/// The delay of a slow link, in milliseconds: up to more than an election timeout.
const LINK_DELAY_MS: RangeInclusive<u64> = 10..=1_000;
const DAY_MS: i64 = 24 * 3_600_000;

/// Failpoints that traffic, flushes, splits, merges, moves, offloading and backups reach.
const CRASH_POINTS: [&str; 26] = [
    "log.before_write",
    "log.after_partial_write",
    "log.before_sync",
    "log.after_sync",
    "store.before_commit",
    "store.before_flush",
    "store.after_flush",
    "store.snapshot.file",
    "store.install.marker",
    "store.install.ingested",
    "shard.split_applied",
    "node.split.adopted",
    "shard.prepared",
    "shard.merge_committing",
    "shard.merge_committed",
    "node.merge.durable",
    "node.replica.log_removed",
    "controller.started",
    "controller.voters_changed",
    "controller.transferred",
    "cold.uploaded",
    "cold.verified",
    "cold.offloaded",
    "cold.rehydrated",
    "archive.copied",
    "backup.chunk",
];

/// A fault of one node.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGKILL, and the disk loses unsynced changes.
    PowerCut,
    /// SIGTERM.
    Stop,
    /// SIGSTOP.
    Pause,
    /// The node restarts, and loses its power at this failpoint.
    Crash(&'static str),
    /// Each sync takes long.
    SlowDisk,
    /// No sync returns.
    HangingDisk,
    /// Each sync fails. Then the node loses its power.
    FailingDisk,
    /// Its packets to the other nodes take this long.
    SlowLinks(Duration),
    /// Another program fills the disk, except for this many bytes.
    FullDisk(u64),
    /// The node never returns. A new one replaces it.
    Loss,
    /// All links to other nodes are cut.
    Isolation,
    /// The other nodes receive nothing from the node.
    OneWayCut,
    /// The link to the next node is cut.
    LinkCut,
    /// The wall clock is wrong.
    WrongClock(ClockFault),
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
    pub operations: Vec<Operation>,
    pub delay: Duration,
    /// At most one for each node.
    pub faults: Vec<(u64, Fault)>,
    /// The seed of the object store's errors, if it fails in this round.
    pub store_errors: Option<u64>,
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
    /// The devices send ten times as often.
    pub has_heavy_load: bool,
    pub rounds: Vec<Round>,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = rng.random_range(3..=5);
        let has_small_disks = rng.random_bool(0.5) && may_mount();
        let mut rounds: Vec<Round> = (0..ROUNDS)
            .map(|_| round(&mut rng, nodes, has_small_disks))
            .collect();
        // Only in the last round, because the others choose among the first nodes.
        if let Some(last) = rounds.last_mut().filter(|_| rng.random_bool(0.3)) {
            last.faults[0].1 = Fault::Loss;
        }
        Self {
            nodes,
            shards: 1 << rng.random_range(0..=4),
            has_short_logs: rng.random_bool(0.5),
            has_small_disks,
            has_standby: rng.random_bool(0.3),
            has_heavy_load: rng.random_bool(0.1),
            rounds,
        }
    }
}

fn round(rng: &mut StdRng, nodes: u64, has_small_disks: bool) -> Round {
    let mut victims: Vec<u64> = (1..=nodes).collect();
    victims.shuffle(rng);
    let faults = if rng.random_ratio(1, OUTAGE_ONE_OF) {
        victims
            .iter()
            .map(|node| (*node, Fault::PowerCut))
            .collect()
    } else {
        let victims = victims[..rng.random_range(1..=FAULTS_MAX)].iter();
        // Nothing protects a cluster from a majority of wrong clocks.
        let victims = victims.enumerate();
        victims
            .map(|(at, node)| (*node, fault(rng, at == 0, has_small_disks)))
            .collect()
    };
    let operations = 0..rng.random_range(0..=OPERATIONS_MAX);
    Round {
        operations: operations.map(|_| operation(rng, nodes)).collect(),
        delay: Duration::from_millis(rng.random_range(DELAY_MS)),
        faults,
        store_errors: rng.random_bool(0.25).then(|| rng.random()),
        duration: Duration::from_millis(rng.random_range(DURATION_MS)),
    }
}

fn fault(rng: &mut StdRng, may_be_clock: bool, has_small_disks: bool) -> Fault {
    if has_small_disks && rng.random_bool(0.2) {
        return Fault::FullDisk(*FREE_BYTES.choose(rng).expect("there are sizes"));
    }
    match rng.random_range(0..if may_be_clock { 16 } else { 14 }) {
        0 => Fault::Kill,
        1 => Fault::Stop,
        2 => Fault::Pause,
        3..=5 => Fault::Crash(CRASH_POINTS.choose(rng).expect("there are failpoints")),
        6 => Fault::SlowDisk,
        7 => Fault::Isolation,
        8 => Fault::OneWayCut,
        9 => Fault::LinkCut,
        10 => Fault::PowerCut,
        11 => Fault::HangingDisk,
        12 => Fault::FailingDisk,
        13 => Fault::SlowLinks(Duration::from_millis(rng.random_range(LINK_DELAY_MS))),
        14 => Fault::WrongClock(ClockFault::shifted(rng.random_range(-40..=40) * DAY_MS)),
        _ => Fault::WrongClock(ClockFault::drifting(rng.random_range(-100..=200))),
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
