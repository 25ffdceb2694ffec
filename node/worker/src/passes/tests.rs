//! Runs a pass over a slow disk on a paused clock, on nodes that restart.

use std::future::ready;

use carillon_codec::{Decode, Encode};
use tokio::time::sleep;

use super::*;

const KIND: PassKind = PassKind::CompareReplicas;
const HOUR: Duration = Duration::from_secs(60 * 60);
const RATE_BYTES_PER_S: u64 = 8 << 20;

#[derive(Default, Decode, Encode)]
struct Offset {
    bytes: u64,
}

impl Record for Offset {
    const NAME: &'static str = "offset";
}

/// A disk, and what passes have done with it.
#[derive(Default)]
struct Disk {
    bytes: u64,
    bytes_per_s: u64,
    /// A read never ends while this is set.
    hangs: bool,
    read_bytes: u64,
    /// All bytes before this offset were read.
    covered_bytes: u64,
    busy: Duration,
}

struct ReadDisk(Arc<Mutex<Disk>>);

impl Pass for ReadDisk {
    const KIND: PassKind = KIND;
    type Position = Offset;

    fn interval(&self) -> Duration {
        // The schedule follows the wall clock, which the tests do not pause. So no second pass begins.
        24 * HOUR
    }

    async fn step(&mut self, position: &mut Offset, bytes_max: u64) -> anyhow::Result<Step> {
        let (total, bytes_per_s, hangs) = {
            let disk = self.0.lock();
            (disk.bytes, disk.bytes_per_s, disk.hangs)
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        let bytes = bytes_max.min(total - position.bytes);
        let time = Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        sleep(time).await;

        let mut disk = self.0.lock();
        assert!(position.bytes <= disk.covered_bytes, "the pass has a gap");
        position.bytes += bytes;
        disk.covered_bytes = disk.covered_bytes.max(position.bytes);
        disk.read_bytes += bytes;
        disk.busy += time;
        Ok(if position.bytes == total {
            Step::Finished
        } else {
            Step::advanced(position.bytes as usize, total as usize, bytes)
        })
    }
}

fn disk(bytes: u64, bytes_per_s: u64) -> Arc<Mutex<Disk>> {
    Arc::new(Mutex::new(Disk {
        bytes,
        bytes_per_s,
        ..Disk::default()
    }))
}

fn due_now() -> BTreeMap<PassKind, PassProgress> {
    let progress = PassProgress {
        due_at: Some(clock::now()),
        ..PassProgress::default()
    };
    BTreeMap::from([(KIND, progress)])
}

/// A node with this file, in a cluster whose meta group has recorded this progress.
fn node(
    file: BTreeMap<PassKind, PassProgress>,
    recorded: BTreeMap<PassKind, PassProgress>,
) -> Arc<Passes> {
    let meta = MetaState {
        passes: recorded,
        ..MetaState::default()
    };
    let passes = Passes::new(watch::channel(Arc::new(meta)).1, RATE_BYTES_PER_S);
    passes.restore(file);
    passes
}

async fn run_for(time: Duration, passes: &Passes, disk: &Arc<Mutex<Disk>>) {
    let running = passes.run(ReadDisk(disk.clone()), || ready(true));
    _ = timeout(time, running).await;
}

#[tokio::test(start_paused = true)]
async fn pass_finishes_although_no_leader_lasts_and_reads_everything_once() {
    for is_new_leader in [false, true] {
        // A pass takes over four hours.
        let disk = disk(4 << 30, 1 << 20);
        let (mut progress, mut starts) = (due_now(), 0);
        while progress[&KIND].finished_at.is_none() {
            let passes = if is_new_leader {
                node(due_now(), progress)
            } else {
                node(progress, BTreeMap::new())
            };
            run_for(HOUR, &passes, &disk).await;
            progress = passes.own();
            starts += 1;
            assert!(starts <= 5, "{progress:?}");
        }
        assert_eq!((starts, disk.lock().read_bytes), (5, 4 << 30));
    }
}

#[tokio::test(start_paused = true)]
async fn pass_keeps_to_its_rate_and_to_a_quarter_of_the_disk() {
    for bytes_per_s in [10 << 10, 1 << 20, 30 << 20, 2 << 30] {
        let disk = disk(1 << 40, bytes_per_s);
        run_for(HOUR, &node(due_now(), BTreeMap::new()), &disk).await;

        let disk = disk.lock();
        let allowed_bytes = RATE_BYTES_PER_S.min(bytes_per_s / 4) * HOUR.as_secs();
        let share = disk.read_bytes as f64 / allowed_bytes as f64;
        assert!((0.75..1.01).contains(&share), "{share} at {bytes_per_s}");
        assert!(disk.busy < HOUR / 4 + 2 * STEP_TIME, "{:?}", disk.busy);
    }
}

#[tokio::test(start_paused = true)]
async fn step_that_hangs_shows_an_error_and_is_repeated() {
    let (disk, passes) = (disk(1 << 20, 1 << 20), node(due_now(), BTreeMap::new()));
    disk.lock().hangs = true;
    let observe = async {
        sleep(HOUR).await;
        let status = passes.status(KIND);
        assert!(status.error.is_some() && status.progress.running.is_some());
        disk.lock().hangs = false;
    };
    tokio::join!(run_for(2 * HOUR, &passes, &disk), observe);

    let status = passes.status(KIND);
    assert!(status.error.is_none() && status.progress.finished_at.is_some());
}

#[tokio::test(start_paused = true)]
async fn node_that_may_not_run_a_pass_makes_no_step() {
    let (disk, passes) = (disk(1 << 20, 1 << 20), node(due_now(), BTreeMap::new()));
    _ = timeout(HOUR, passes.run(ReadDisk(disk.clone()), || ready(false))).await;
    assert_eq!(disk.lock().read_bytes, 0);
    assert_eq!(passes.status(KIND).progress.running, None);
}

/// A pass on demand, which waits in each step. It cannot read a goal of `None`.
struct OnDemand(Arc<Mutex<Option<u64>>>);

impl Pass for OnDemand {
    const KIND: PassKind = KIND;
    const IS_ON_DEMAND: bool = true;
    type Position = Offset;

    fn interval(&self) -> Duration {
        HOUR / 10
    }

    async fn goal(&mut self) -> anyhow::Result<u64> {
        (*self.0.lock()).ok_or_else(|| anyhow!("no leader"))
    }

    async fn step(&mut self, _: &mut Offset, _: u64) -> anyhow::Result<Step> {
        let (percent, waits_for) = (50, "a node");
        Ok(Step::Waiting { percent, waits_for })
    }
}

#[tokio::test(start_paused = true)]
async fn pass_on_demand_shows_why_it_cannot_begin_and_what_it_waits_for() {
    let (goal, passes) = (
        Arc::new(Mutex::new(None)),
        node(BTreeMap::new(), BTreeMap::new()),
    );
    for (now, error, waits_for) in [
        (None, Some("no leader"), None),
        (Some(0), None, None),
        (Some(1), None, Some("a node")),
    ] {
        let pass = OnDemand(Arc::clone(&goal));
        *goal.lock() = now;
        _ = timeout(HOUR, passes.run(pass, || ready(true))).await;
        let status = passes.status(KIND);
        assert_eq!(
            (status.error.as_deref(), status.waits_for),
            (error, waits_for)
        );
    }
}
