//! Crowds of devices that watch each other: what they cost, what they see when a node fails, and how
//! a node admits them.

mod reads;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::crowd::{Crowd, Screen, spread_ms};
use carillon_tests::harness::{Cluster, ClusterOptions, Network, require_simulation};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tokio::time::{Instant, sleep};
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::counts::Scrape;

/// The only shard besides the meta group.
const SHARD: u32 = 1;
/// Time limit until a crowd has connected, or has seen a change. It is far below the five minutes
/// after which each device reports itself again, which would hide a lost change.
const LIMIT: Duration = Duration::from_secs(30);
/// Time after which a change has had all its effects, also the late ones of a new leader.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Starts three nodes. Node 1 leads the shard and node 2 the meta group, until the test moves them.
async fn start() -> Result<Cluster> {
    println!("run again with CARILLON_TEST_SEED={}", seed());
    let cluster = Cluster::start(ClusterOptions {
        shards: 1,
        network: Some(Network::simulated()),
        extra_config: "\n[raft]\npreferred_leader_delay = \"1h\"\n".to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.transfer(0, 2).await?;
    cluster.transfer(SHARD, 1).await?;
    Ok(cluster)
}

fn seed() -> u64 {
    carillon_tests::load::seed()
}

fn address(cluster: &Cluster, node: u64) -> String {
    cluster.node(node).addresses().client.clone()
}

/// Starts devices that know only these nodes.
fn arrive(cluster: &Cluster, nodes: &[u64], screens: Vec<Screen>) -> Result<Crowd> {
    let addresses: Vec<String> = nodes.iter().map(|node| address(cluster, *node)).collect();
    Crowd::arrive(&addresses, screens, seed())
}

/// Returns the screens of the users `PREFIX0`, `PREFIX1` and so on, who all watch the same users.
fn watching(prefix: &str, size: usize, watched: &[Screen]) -> Vec<Screen> {
    let screen = |number| Screen {
        user: format!("{prefix}{number}"),
        users: watched.iter().map(|screen| screen.user.clone()).collect(),
        conversations: Vec::new(),
    };
    (0..size).map(screen).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn presence_follows_users_whose_node_fails_or_stops() -> Result<()> {
    const USERS: usize = 10;
    const WATCHERS: usize = 6;
    if !require_simulation() {
        return Ok(());
    }
    let mut cluster = start().await?;
    let users = watching("user", USERS, &[]);
    let watchers = arrive(&cluster, &[2, 3], watching("watcher", WATCHERS, &users))?;
    let all_are = async |online: bool, when: &str| {
        let is_expected = |presence: &v1::Presence| presence.online == online;
        let seen = watchers.wait_presences(LIMIT, is_expected).await;
        seen.context(when.to_owned())
    };
    let staying = arrive(&cluster, &[1], users.clone())?;
    all_are(true, "at first").await?;

    for leader in [1, 2] {
        cluster.transfer(SHARD, leader).await?;
        cluster.kill9(1).await?;
        all_are(
            false,
            &format!("after a kill, with node {leader} as leader"),
        )
        .await?;
        cluster.restart(1).await?;
        all_are(true, "after a restart").await?;
    }

    // The leader closes the link to an unreachable node, while the devices keep their streams.
    cluster.pause(1)?;
    all_are(false, "during a pause").await?;
    cluster.resume(1)?;
    all_are(true, "after a pause").await?;
    drop(staying);
    all_are(false, "after the devices have left").await?;

    // A third of these devices is on the node that stops, which also leads their shard.
    let moving = arrive(&cluster, &[1, 2, 3], users)?;
    cluster.transfer(SHARD, 1).await?;
    all_are(true, "before the stop").await?;
    sleep(SETTLE_TIME).await;
    watchers.forget_frames();
    cluster.stop_gracefully(1).await?;
    moving.wait_connected(LIMIT).await?;
    sleep(SETTLE_TIME).await;
    for (screen, seen) in watchers.devices() {
        let is_online = |frame: &Frame| matches!(frame, Frame::Presence(user) if user.online);
        ensure!(
            seen.frames.iter().all(is_online) && seen.failures.is_empty(),
            "during the stop, {} has seen {seen:?}",
            screen.user
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_spreads_a_burst_of_streams_and_admits_all_later() -> Result<()> {
    /// A node starts 256 streams at once, and lets 1,000 wait until it has measured its rate.
    const DEVICES: usize = 2_000;
    /// Each start waits this long for the leader, so the burst finds all places taken.
    const LEADER_DELAY: Duration = Duration::from_millis(300);
    const HEARTBEAT_PAUSE: Duration = Duration::from_millis(50);
    if !require_simulation() {
        return Ok(());
    }
    let cluster = start().await?;
    let (mut connected, _) = Session::open(&address(&cluster, 3), "ann", "phone", None).await?;
    cluster.delay_packets(1, LEADER_DELAY)?;

    let crowd = arrive(&cluster, &[3], watching("user", DEVICES, &[]))?;
    let heartbeats = async {
        loop {
            let sent_at = Instant::now();
            connected.heartbeat(1).await?;
            let took = sent_at.elapsed();
            ensure!(took < LEADER_DELAY / 2, "a heartbeat took {took:?}");
            sleep(HEARTBEAT_PAUSE).await;
        }
    };
    tokio::select! {
        admitted = crowd.wait_connected(LIMIT) => admitted?,
        failed = heartbeats => return failed,
    }

    let rejections = check_rejections(&crowd)?;
    println!("{rejections} rejections of {DEVICES} devices");
    ensure!(
        (1..=2 * DEVICES).contains(&rejections),
        "{DEVICES} devices were rejected {rejections} times"
    );
    let metrics = Scrape::of(&cluster).await?;
    let shed = metrics.sum("carillon_requests_shed_total{kind=\"stream\"}")?;
    assert_eq!(shed, rejections as f64);
    assert_eq!(metrics.sum("carillon_gateway_streams_waiting")?, 0.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn full_node_counts_rejected_streams_and_has_a_problem() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: "\n[clients]\nsessions_max = 1\n".to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let ann = arrive(&cluster, &[1], watching("ann", 1, &[]))?;
    ann.wait_connected(LIMIT).await?;

    let bob = Session::open(&address(&cluster, 1), "bob", "phone", None).await;
    ensure!(bob.is_err(), "the node has admitted a second stream");
    let metrics = Scrape::of(&cluster).await?;
    let shed = metrics.sum("carillon_requests_shed_total{kind=\"stream\"}")?;
    assert_eq!(shed, 1.0);
    cluster
        .wait_problem(|problem| problem.message.contains("clients.sessions_max"))
        .await?;

    drop(ann);
    cluster.wait_no_problems().await
}

/// Checks that each failure tells its device when to return. Returns the number of failures.
fn check_rejections(crowd: &Crowd) -> Result<usize> {
    const SPREAD_MS_MAX: u64 = 60_000;
    let failures = crowd.devices().flat_map(|(_, seen)| seen.failures.clone());
    let mut delays = Vec::new();
    for status in failures {
        let status = rpc::assert_rejected::<()>(Err(status), Code::Unavailable, "OVERLOADED");
        let spread_ms = spread_ms(&status).with_context(|| format!("no spread: {status:?}"))?;
        let retry = status.get_details_retry_info();
        let delay = retry.and_then(|retry| retry.retry_delay);
        let delay = delay.with_context(|| format!("no delay: {status:?}"))?;
        ensure!(
            (1..=SPREAD_MS_MAX).contains(&spread_ms) && delay.as_millis() <= spread_ms.into(),
            "a delay of {delay:?} in a spread of {spread_ms} ms"
        );
        delays.push(delay);
    }

    // Clients that know only the delay must spread, too.
    let is_spread = delays.iter().any(|delay| *delay != delays[0]);
    ensure!(is_spread, "the delays do not differ: {delays:?}");
    Ok(delays.len())
}
