//! A state beyond memory, on disks whose reads take a millisecond. Times are virtual, so they are sums
//! of waits, and do not depend on the machine.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, require_simulation};
use carillon_tests::rpc;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::counts::Scrape;
use super::tiers::api;

const MEMBERS: usize = 10;
/// Number of users who send. Each group has one of them.
const SENDERS: usize = 20;
const READ_DELAY: Duration = Duration::from_millis(1);
const SEND_INTERVAL: Duration = Duration::from_millis(10);
const P99_MAX: Duration = Duration::from_millis(500);
const LIMIT: Duration = Duration::from_secs(120);

async fn terms(cluster: &Cluster) -> Result<u64> {
    let shards = cluster.shards().await?;
    let replicas = shards.iter().flat_map(|shard| &shard.replicas);
    Ok(replicas.map(|replica| replica.term).sum())
}

async fn wait_delivered(cluster: &Cluster) -> Result<()> {
    eventually(LIMIT, async || {
        let pending = Scrape::of(cluster)
            .await?
            .sum("carillon_deliveries_pending")?;
        ensure!(pending == 0.0, "{pending} entries are not delivered");
        Ok(())
    })
    .await
}

/// `cache_part` divides the default caches.
async fn chat(groups: usize, cache_part: usize, sends: u32) -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut rng = StdRng::seed_from_u64(carillon_tests::load::seed());
    let mut cluster = Cluster::start(ClusterOptions {
        extra_config: format!(
            "[store]\nblock_cache_bytes = {}\nshard_cache_bytes = {}\n",
            (256 << 20) / cache_part,
            (192 << 20) / cache_part
        ),
        // A second thread would hide that the first one waits.
        env: BTreeMap::from([("TOKIO_WORKER_THREADS".to_owned(), "1".to_owned())]),
        ..ClusterOptions::default()
    })
    .await?;
    let senders = (0..SENDERS).map(|number| api(&cluster, &format!("sender{number}")));
    let senders = senders.collect::<Result<Vec<_>>>()?;
    let create = async |group: usize| {
        let users = Vec::from_iter((0..MEMBERS).map(|member| format!("u{group}-{member}")));
        let users = Vec::from_iter(users.iter().map(String::as_str));
        let id = format!("g{group}");
        let sender = &senders[group % SENDERS];
        sender
            .create_group(Some(id.as_str().into()), &id, &users)
            .await?;
        sender.send(id.as_str(), rpc::text("first")).await.map(drop)
    };
    stream::iter(0..groups)
        .map(Ok)
        .try_for_each_concurrent(100, create)
        .await?;
    wait_delivered(&cluster).await?;
    for id in cluster.node_ids() {
        cluster.stop_gracefully(id).await?;
        cluster.restart(id).await?;
    }
    cluster.wait_preferred_leaders(LIMIT).await?;
    let terms_before = terms(&cluster).await?;
    cluster.delay_reads(READ_DELAY)?;

    let send = async |(group, delay): (usize, Duration)| {
        sleep(delay).await;
        let (id, sender) = (format!("g{group}"), &senders[group % SENDERS]);
        let started = Instant::now();
        let sent = sender.send(id.as_str(), rpc::text("hello")).await?;
        let latency = started.elapsed();
        sender.mark_read(id.as_str(), sent.seq).await?;
        anyhow::Ok(latency)
    };
    let steady = (0..sends).map(|number| (rng.random_range(0..groups), SEND_INTERVAL * number));
    let mut latencies = try_join_all(steady.map(&send)).await?;
    wait_delivered(&cluster).await?;
    latencies.sort_unstable();
    let p99 = latencies[latencies.len() * 99 / 100];
    let [reads, on_runtime] = cluster
        .delayed_reads()?
        .map(|all| all as f64 / f64::from(3 * sends));
    println!(
        "p99 {p99:?}; a send reads {reads:.1} blocks on a node, {on_runtime:.2} on its runtime thread"
    );

    let started = Instant::now();
    let burst = (0..sends).map(|_| (rng.random_range(0..groups), Duration::ZERO));
    let burst = stream::iter(burst).map(&send).buffer_unordered(200);
    burst.try_collect::<Vec<_>>().await?;
    wait_delivered(&cluster).await?;
    let sends_per_s = f64::from(sends) / started.elapsed().as_secs_f64();
    let serial_per_s = 1.0 / (reads * READ_DELAY.as_secs_f64());
    println!("{sends_per_s:.0} delivered sends/s; one read at a time allows {serial_per_s:.0}");

    ensure!(reads > 10.0, "the state fits into the caches");
    ensure!(on_runtime <= 0.1, "runtime threads wait for the disk");
    ensure!(
        terms(&cluster).await? == terms_before,
        "a leader has changed"
    );
    ensure!(
        p99 < P99_MAX && sends_per_s >= 8.0 * serial_per_s,
        "sends are slow"
    );
    let metrics = Scrape::of(&cluster).await?;
    ensure!(metrics.sum("carillon_state_cache_misses_total")? > f64::from(sends));
    let waited_s = metrics.sum("carillon_state_read_duration_seconds_sum")?;
    ensure!(waited_s > (READ_DELAY * sends).as_secs_f64());
    cluster.delay_reads(Duration::ZERO)?;
    cluster.check_checksums(LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_reads_delay_no_heartbeat_and_overlap() -> Result<()> {
    chat(400, 4_096, 200).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn slow_reads_with_36_000_users() -> Result<()> {
    chat(3_600, 128, 2_000).await
}
