//! Counts the log entries, syncs, frames and packets of a send in clusters of several sizes. Code
//! takes no virtual time, so the counts are those of nodes that are never short of CPU time.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_proto::v1::{self, client_frame, server_frame};
use carillon_tests::harness::{Cluster, ClusterOptions, require_simulation};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::tiers::api;

/// Each user owns a group, whose other members are the next users.
const MEMBERS: usize = 10;
/// Number of members who have a group open, unless all have.
const WATCHERS: usize = 3;
const SHARDS_PER_NODE: u32 = 2;
/// The rate that clusters of all sizes get.
const TOTAL_SENDS_PER_S: u32 = 1_000;
/// The rate that grows with the cluster, for each three nodes.
const THREE_NODES_SENDS_PER_S: u32 = 2_000;
/// Both are several times as long as deliveries wait for each other.
const WARM_UP: Duration = Duration::from_millis(200);
const COUNTED_FOR: Duration = Duration::from_millis(300);
/// Much of the work follows the time, so the counts would vary with fewer sends.
const COUNTED_SENDS_MIN: u64 = 600;
const LEADERS_LIMIT: Duration = Duration::from_secs(60);

/// The work of all nodes for one send, including their heartbeats.
#[derive(Debug)]
struct Counts {
    entries: f64,
    syncs: f64,
    frames: f64,
    packets: f64,
}

/// The metrics of all nodes.
pub(crate) struct Scrape(Vec<String>);

impl Scrape {
    pub async fn of(cluster: &Cluster) -> Result<Self> {
        let ids = cluster.node_ids().into_iter();
        Ok(Self(try_join_all(ids.map(|id| cluster.metrics(id))).await?))
    }

    pub fn sum(&self, sample: &str) -> Result<f64> {
        let lines = self.0.iter().flat_map(|text| text.lines());
        let values = lines.filter_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        let values = values.filter_map(|value| value.parse::<f64>().ok());
        let sum = values.reduce(|sum, value| sum + value);
        sum.with_context(|| format!("no node exports {sample}"))
    }
}

fn user(number: usize) -> String {
    format!("u{number}")
}

fn group(number: usize) -> String {
    format!("g{number}")
}

struct Device {
    number: usize,
    session: Session,
    rng: StdRng,
    sent: u64,
}

impl Device {
    async fn connect(
        cluster: &Cluster,
        number: usize,
        users: usize,
        watchers: usize,
        seed: u64,
    ) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let addresses = cluster.client_addresses();
        let address = &addresses[rng.random_range(0..addresses.len())];
        let (mut session, _) = Session::open(address, &user(number), "phone", None).await?;
        let open = (0..watchers).map(|back| group((number + users - back) % users));
        let watch = v1::Watch {
            conversation_ids: open.collect(),
            user_ids: Vec::new(),
            live_messages: true,
            feed: false,
            support_team_ids: Vec::new(),
        };
        session.request(client_frame::Frame::Watch(watch)).await?;
        let is_ack = |frame: &server_frame::Frame| {
            matches!(frame, server_frame::Frame::WatchAck(_)).then_some(())
        };
        session.expect("a WatchAck", is_ack).await?;
        Ok(Self {
            number,
            session,
            rng,
            sent: 0,
        })
    }

    /// Sends to the user's group at random times, and reads all frames. Returns only with an error.
    async fn chat(&mut self, sends_per_s: f64) -> Result<()> {
        let mut next = Instant::now();
        loop {
            let pause_s = -(1.0 - self.rng.random::<f64>()).ln() / sends_per_s;
            next += Duration::from_secs_f64(pause_s.abs());
            loop {
                let frame = tokio::select! {
                    () = sleep_until(next) => break,
                    frame = self.session.next() => frame?,
                };
                if let server_frame::Frame::Error(error) = frame {
                    bail!("a send of {} failed: {error:?}", user(self.number));
                }
            }
            self.sent += 1;
            let (to, id) = (group(self.number), format!("m{}", self.sent));
            self.session.send(&to, &id, rpc::text("hello")).await?;
        }
    }
}

async fn create_group(cluster: &Cluster, owner: usize, users: usize) -> Result<()> {
    let others: Vec<String> = (1..MEMBERS).map(|n| user((owner + n) % users)).collect();
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    let (api, id) = (api(cluster, &user(owner))?, group(owner));
    api.create_group(Some(id.as_str().into()), &id, &others)
        .await?;
    Ok(())
}

async fn start(nodes: u32, users: usize, watchers: usize) -> Result<(Cluster, Vec<Device>)> {
    let seed = carillon_tests::load::seed();
    println!("run again with CARILLON_TEST_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let cluster = Cluster::start(ClusterOptions {
        nodes: nodes.into(),
        shards: nodes * SHARDS_PER_NODE,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.wait_preferred_leaders(LEADERS_LIMIT).await?;
    try_join_all((0..users).map(|owner| create_group(&cluster, owner, users))).await?;
    let devices =
        (0..users).map(|number| Device::connect(&cluster, number, users, watchers, rng.random()));
    let devices = try_join_all(devices).await?;
    Ok((cluster, devices))
}

/// Counts under a steady load, and prints the line that `scripts/test/bench` reads.
async fn count(cluster: &Cluster, devices: &mut [Device], sends_per_s: u32) -> Result<Counts> {
    let counted_for = COUNTED_FOR.max(Duration::from_secs(COUNTED_SENDS_MIN) / sends_per_s);
    let each_per_s = f64::from(sends_per_s) / devices.len() as f64;
    let load = try_join_all(devices.iter_mut().map(|device| device.chat(each_per_s)));
    let scrapes = async {
        sleep(WARM_UP).await;
        let before = Scrape::of(cluster).await?;
        sleep(counted_for).await;
        anyhow::Ok((before, Scrape::of(cluster).await?))
    };
    let (before, after) = tokio::select! {
        ended = load => bail!("the load has ended: {ended:?}"),
        scrapes = scrapes => scrapes?,
    };
    let increase = |sample: &str| anyhow::Ok(after.sum(sample)? - before.sum(sample)?);
    let sends = increase("carillon_gateway_sends_total{outcome=\"stored\"}")?;
    let deliveries = increase("carillon_gateway_deliveries_total")?;
    // A cluster that falls behind would have low counts.
    let offered = f64::from(sends_per_s) * counted_for.as_secs_f64();
    ensure!(
        sends > 0.7 * offered && deliveries > 0.7 * sends * MEMBERS as f64,
        "about {offered} sends were offered, {sends} stored, with {deliveries} deliveries"
    );
    let counts = Counts {
        entries: increase("carillon_entries_proposed_total")? / sends,
        syncs: increase("carillon_log_fsync_duration_seconds_count")? / sends,
        frames: increase("carillon_link_frames_total")? / sends,
        packets: increase("carillon_link_packets_total")? / sends,
    };
    let line = json!({
        "offered_per_s": sends_per_s,
        "entries": counts.entries,
        "syncs": counts.syncs,
        "frames": counts.frames,
        "packets": counts.packets,
    });
    println!("counts: {line}");
    Ok(counts)
}

/// The bounds are about a tenth above the highest counts of several seeds. Lower them with each gain.
#[tokio::test(flavor = "multi_thread")]
async fn work_of_a_send_stays_within_its_bounds() -> Result<()> {
    const USERS: usize = 48;
    /// Sends per second; entries, syncs, frames and packets.
    type Bound = (u32, [f64; 4]);
    /// By the number of nodes and of watchers.
    const BOUNDS: [(u32, usize, &[Bound]); 3] = [
        (
            3,
            WATCHERS,
            &[
                (1_000, [1.05, 2.2, 13.5, 6.5]),
                (100, [3.5, 5.8, 29.0, 21.5]),
            ],
        ),
        (3, MEMBERS, &[(100, [1.95, 4.4, 23.0, 16.8])]),
        (6, WATCHERS, &[(1_000, [1.3, 3.0, 21.5, 10.6])]),
    ];
    if !require_simulation() {
        return Ok(());
    }
    for (nodes, watchers, rates) in BOUNDS {
        let (cluster, mut devices) = start(nodes, USERS, watchers).await?;
        for (sends_per_s, bounds) in rates {
            let counts = count(&cluster, &mut devices, *sends_per_s).await?;
            let counted = [counts.entries, counts.syncs, counts.frames, counts.packets];
            ensure!(
                counted
                    .iter()
                    .zip(bounds)
                    .all(|(n, max)| *n > 0.0 && n <= max),
                "with {nodes} nodes and {watchers} watchers at {sends_per_s} sends/s, a send takes {counts:?}; the bounds are {bounds:?}"
            );
        }
    }
    Ok(())
}

async fn measure(nodes: u32) -> Result<()> {
    const USERS: usize = 300;
    ensure!(require_simulation(), "the counts need the simulation");
    let (cluster, mut devices) = start(nodes, USERS, WATCHERS).await?;
    for sends_per_s in [TOTAL_SENDS_PER_S, THREE_NODES_SENDS_PER_S * nodes / 3] {
        count(&cluster, &mut devices, sends_per_s).await?;
    }
    Ok(())
}

macro_rules! measurements {
    ($($name:ident: $nodes:literal),*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "a measurement: make bench runs it"]
        async fn $name() -> Result<()> {
            measure($nodes).await
        }
    )*};
}

measurements!(nodes_3: 3, nodes_6: 6, nodes_9: 9, nodes_15: 15, nodes_30: 30);
