//! One cluster across three sites, with the settings of `docs/operate/multiple-sites.md`. It has no
//! needless elections, and survives the loss of the leaders' site without losing a message.
//!
//! The test prints the figures of that page. To measure them with real delays:
//! `CARILLON_REAL_TIME=1 make test-all TESTS='sites:: --success-output immediate'`.

mod probes;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{ShardStatus, UpdateClusterSettingsRequest, Zones};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, Network, NodeOptions, is_simulated};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;
use futures_util::future::try_join_all;

use self::probes::{Latencies, Probe};

/// The node of each site.
const A: u64 = 1;
const B: u64 = 2;
const C: u64 = 3;
const NEAR: Duration = Duration::from_millis(30);
const FAR: Duration = Duration::from_millis(80);
const ROUND_TRIPS: [((u64, u64), Duration); 3] = [((A, B), NEAR), ((A, C), FAR), ((B, C), FAR)];
/// A round trip takes up to one part in this many longer.
const JITTER_PARTS: u32 = 5;
/// The settings of the page. The shorter `preferred_leader_delay` only shortens the test.
const SETTINGS: &str = r#"
[raft]
heartbeat_interval = "250ms"
election_timeout_min = "750ms"
election_timeout_max = "1s"
preferred_leader_delay = "3s"
"#;
/// Time limit for the whole test, which measures for minutes in real time.
const TEST_LIMIT: Duration = Duration::from_secs(480);
/// Time limit for a split, and until the leaders are where they belong.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
/// Maximum time from the loss of a site until all shards acknowledge sends: about two elections.
const RECOVERY_MAX: Duration = Duration::from_secs(5);
/// Maximum number of elections until a split's new shard has a leader. The first ones fail because
/// the other replicas do not exist yet.
const SPLIT_ELECTIONS_MAX: u64 = 10;

fn zone(node: u64) -> &'static str {
    match node {
        A => "a",
        B => "b",
        _ => "c",
    }
}

/// The term of each Raft group. Each election raises it.
type Terms = BTreeMap<u32, u64>;

/// Returns the terms as site B sees them, which is never lost.
async fn terms(cluster: &Cluster) -> Result<Terms> {
    let term = |shard: &ShardStatus| {
        let terms = shard.replicas.iter().map(|replica| replica.term);
        (shard.shard_id, terms.max().unwrap_or_default())
    };
    Ok(cluster.shards_seen_by(B).await?.iter().map(term).collect())
}

/// Waits until each Raft group has a leader of which `is_right` holds.
async fn wait_leaders(cluster: &Cluster, is_right: fn(&ShardStatus) -> bool) -> Result<()> {
    eventually(SETTLE_LIMIT, async || {
        for shard in cluster.shards_seen_by(B).await? {
            let is_led = shard.leader_node_id != 0 && is_right(&shard);
            ensure!(is_led, "the leader is missing or elsewhere: {shard:?}");
        }
        Ok(())
    })
    .await
}

/// The meta group has no preferred leader.
fn is_led_in_a(shard: &ShardStatus) -> bool {
    shard.shard_id == 0 || shard.leader_node_id == A
}

async fn prefer_leaders_in_a(cluster: &Cluster) -> Result<()> {
    let change = UpdateClusterSettingsRequest {
        preferred_leader_zones: Some(Zones {
            zones: vec![zone(A).to_owned(), zone(B).to_owned()],
        }),
        // After this time, site B takes over from a lost site A.
        unavailable_after_s: Some(3),
        ..UpdateClusterSettingsRequest::default()
    };
    cluster.update_cluster_settings(change).await?;
    wait_leaders(cluster, is_led_in_a).await
}

/// The latencies that the test prints: the leaders, the site of the clients, and their figures.
#[derive(Default)]
struct Table(Vec<(&'static str, &'static str, Latencies)>);

impl Table {
    /// Adds a row for the probes of each site, and checks that no election happens meanwhile.
    async fn measure(
        &mut self,
        cluster: &Cluster,
        leaders: &'static str,
        sites: &[Vec<Probe>],
    ) -> Result<()> {
        let before = terms(cluster).await?;
        let measured = try_join_all(sites.iter().map(|site| probes::measure(site))).await;
        let measured = measured.with_context(|| format!("leaders {leaders}"))?;
        for (site, latencies) in sites.iter().zip(measured) {
            self.0.push((leaders, zone(site[0].node), latencies));
        }
        let after = terms(cluster).await?;
        ensure!(
            before == after,
            "leaders {leaders}: the terms went from {before:?} to {after:?}"
        );
        Ok(())
    }

    fn median_ack(&self, leaders: &str, node: u64) -> Result<Duration> {
        let mut rows = self.0.iter();
        let row = rows.find(|row| row.0 == leaders && row.1 == zone(node));
        Ok(row.context("the table has no such row")?.2.median_ack())
    }

    fn print(&self) {
        println!("| leaders | clients | ack p50 | ack p99 | delivery p50 | delivery p99 |");
        println!("|---|---|---|---|---|---|");
        for (leaders, zone, latencies) in &self.0 {
            println!("| {leaders} | {} | {latencies} |", zone.to_uppercase());
        }
    }
}

/// Splits a shard whose leader is far from both followers.
async fn split_in_c(cluster: &Cluster) -> Result<()> {
    let shards = cluster.data_shards().await?;
    let old = shards.iter().find(|shard| shard.leader_node_id == C);
    let old = old.context("site C leads no shard")?.shard_id;
    let new = cluster.split(old).await?;
    cluster.wait_split(shards.len() + 1, SETTLE_LIMIT).await?;
    let terms = terms(cluster).await?;
    ensure!(
        terms[&new] <= terms[&old] + SPLIT_ELECTIONS_MAX,
        "shard {new} needed many elections after its split from shard {old}: {terms:?}"
    );
    Ok(())
}

/// Drops all packets between site A and the others. Returns the time until the clients of these
/// `sites` can send to all shards again.
async fn lose_a(cluster: &Cluster, sites: &[Vec<Probe>]) -> Result<Duration> {
    cluster.network()?.cut(A, B)?;
    cluster.network()?.cut(A, C)?;
    let times = try_join_all(sites.iter().flatten().map(Probe::time_until_acknowledged)).await?;
    let recovery = times.into_iter().max().unwrap_or_default();
    ensure!(recovery < RECOVERY_MAX, "sends waited for {recovery:?}");
    wait_leaders(cluster, |shard| {
        shard.shard_id == 0 || shard.leader_node_id == B
    })
    .await?;
    Ok(recovery)
}

/// Restores the links of site A. The only elections are the transfers of the leaderships to it.
async fn restore_a(cluster: &Cluster) -> Result<()> {
    let before = terms(cluster).await?;
    cluster.network()?.heal_all()?;
    wait_leaders(cluster, is_led_in_a).await?;
    cluster.wait_no_problems().await?;
    let after = terms(cluster).await?;
    let transferred = |(shard, term): (&u32, &u64)| (*shard, term + u64::from(*shard != 0));
    let expected: Terms = before.iter().map(transferred).collect();
    ensure!(
        after == expected,
        "when site A returned, the terms went from {before:?} to {after:?}"
    );
    Ok(())
}

/// Returns the time to recover from the loss of site A.
async fn run_phases(cluster: &Cluster, load: &Load, table: &mut Table) -> Result<Duration> {
    cluster.wait_preferred_leaders(SETTLE_LIMIT).await?;
    let sites = probes::create(cluster, "spread").await?;
    table.measure(cluster, "spread", &sites).await?;
    split_in_c(cluster).await?;

    prefer_leaders_in_a(cluster).await?;
    let sites = probes::create(cluster, "preferred").await?;
    table.measure(cluster, "in A", &sites).await?;
    cluster.wait_no_problems().await?;
    // A send waits for site B, but not for site C. A busy machine may add any time.
    let ack = table.median_ack("in A", A)?;
    ensure!(
        ack >= NEAR && (ack < FAR || !is_simulated()),
        "a send in site A takes {ack:?}"
    );

    let (only_a, others) = sites.split_at(1);
    let recovery = lose_a(cluster, others).await?;
    table.measure(cluster, "in B; A is lost", others).await?;
    load.wait_progress().await?;
    restore_a(cluster).await?;

    // A cluster with a standby has all its nodes in one site.
    let network = cluster.network()?;
    for (link, _) in ROUND_TRIPS {
        network.set_round_trip(link, Duration::ZERO, Duration::ZERO)?;
    }
    load.wait_progress().await?;
    table.measure(cluster, "all nodes in A", only_a).await?;
    Ok(recovery)
}

fn run_across_sites(network: Network) -> Result<()> {
    for (link, round_trip) in ROUND_TRIPS {
        network.set_round_trip(link, round_trip, round_trip / JITTER_PARTS)?;
    }
    let mut scenario = Scenario::standard();
    scenario.limit = TEST_LIMIT;
    scenario.cluster.network = Some(network);
    scenario.cluster.extra_config.push_str(SETTINGS);
    for node in [A, B, C] {
        let name = "CARILLON_NODE__PLACEMENT__ZONE".to_owned();
        let env = [(name, zone(node).to_owned())].into();
        scenario.cluster.per_node.insert(node, NodeOptions { env });
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(scenario.run(async |cluster, load| {
        let mut table = Table::default();
        let recovery = run_phases(cluster, load, &mut table).await;
        table.print();
        println!("time to recover from the loss of site A: {:.1?}", recovery?);
        Ok(())
    }));
    println!("acknowledged messages that are lost: 0");
    Ok(())
}

#[test]
fn stretched_cluster_survives_loss_of_the_leaders_site() -> Result<()> {
    if !Network::require_delays() {
        return Ok(());
    }
    Network::run(3, run_across_sites)?
}
