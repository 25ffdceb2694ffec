//! Network partitions between nodes under load. No acknowledged message is lost, duplicated or
//! reordered, and a side with a majority stays available.
//!
//! Clients can reach every node at all times.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{AdminClient, BackendClient, Client, Credentials, Event, text};
use carillon_proto::admin::ListProblemsRequest;
use carillon_proto::v1;
use carillon_tests::harness::{Cluster, ClusterOptions, Network, require_simulation};
use carillon_tests::load::{Load, SOME_MESSAGES};
use carillon_tests::scenario::Scenario;
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join3;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Code;

const NODES: u64 = 3;
/// Time limit for the progress of the load.
const PROGRESS_LIMIT: Duration = Duration::from_secs(10);
/// Maximum time without an acknowledgement in a chat group while there is a majority. It is far
/// longer than one election: this limit only detects a cluster that hangs.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Duration of a partition: longer than a silent connection between nodes is kept open.
const CUT: Duration = Duration::from_secs(8);
/// Duration of a partition in which each node still reaches a majority.
const BRIDGED: Duration = Duration::from_secs(10);
/// Time limit until the leaders have left such a partition. Nodes notice after 5 s that a connection
/// is silent, and wait 4 s more.
const MOVED_LIMIT: Duration = Duration::from_secs(30);
/// How long links flap: one in the first half, and two in the second.
const FLAPPING: Duration = Duration::from_secs(20);
/// Duration of each cut and of the time between cuts: about an election, so that some elections
/// start and few complete.
const FLAP_MS: std::ops::RangeInclusive<u64> = 300..=700;

/// Runs a scenario in its own network namespaces, if this machine supports them.
fn partitioned(body: impl AsyncFnOnce(&mut Cluster, &Load, StdRng) -> Result<()> + Send) {
    if !Network::require() {
        return;
    }
    let outcome = Network::run(NODES, |network| {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()?;
        let mut scenario = Scenario::standard();
        scenario.cluster.nodes = NODES;
        scenario.cluster.network = Some(network);
        let rng = StdRng::seed_from_u64(scenario.load.seed);
        runtime.block_on(scenario.run(async |cluster, load| body(cluster, load, rng).await));
        anyhow::Ok(())
    });
    if let Err(error) = outcome.flatten() {
        panic!("{error:?}");
    }
}

fn others(node: u64) -> impl Iterator<Item = u64> {
    (1..=NODES).filter(move |other| *other != node)
}

fn short_pauses(load: &Load) -> Result<()> {
    let pause = load.longest_pause_of_a_group();
    println!("longest time without an acknowledgement in a group: {pause:?}");
    ensure!(
        pause < PAUSE_MAX,
        "nothing was acknowledged in a group for {pause:?}"
    );
    Ok(())
}

/// Keeps the partition for a while, in which every shard must make progress.
async fn check_progress(load: &Load, cut: Duration) -> Result<()> {
    let until = Instant::now() + cut;
    load.wait_progress_within(PROGRESS_LIMIT).await?;
    sleep_until(until).await;
    // Check again at the end: a buffer may have filled up meanwhile.
    load.wait_acknowledged(SOME_MESSAGES / 4, PAUSE_MAX).await?;
    short_pauses(load)
}

async fn heal(cluster: &Cluster, load: &Load) -> Result<()> {
    cluster.network()?.heal_all()?;
    load.wait_progress_within(PROGRESS_LIMIT).await
}

/// Cuts the links of the node with the most leaders. Other nodes become leaders of its shards. Its
/// clients connect to them or wait.
fn cut_off_leader() {
    partitioned(async |cluster, load, _| {
        let leader = cluster.leader_heavy_node().await?;
        for other in others(leader) {
            cluster.network()?.cut(leader, other)?;
        }
        check_progress(load, CUT).await?;
        for other in others(leader) {
            let shards = cluster.shards_seen_by(other).await?;
            let stale = shards
                .iter()
                .find(|shard| [0, leader].contains(&shard.leader_node_id));
            ensure!(stale.is_none(), "node {other} sees {stale:?}");
        }
        // The isolated node speaks only for itself.
        let admin = AdminClient::new(&[cluster.node(leader).addresses().client.clone()])?;
        let own = format!("{:?}", admin.call(ListProblemsRequest {}).await?);
        ensure!(
            own.contains(&format!("node {leader} reaches no quorum")),
            "{own}"
        );
        ensure!(
            !own.contains("recover-") && !own.contains("do not work"),
            "{own}"
        );
        heal(cluster, load).await
    });
}

/// The leader and the other nodes cannot reach each other.
#[test]
fn cluster_survives_isolated_leader() {
    cut_off_leader();
}

#[test]
fn cluster_survives_isolated_leader_in_real_time() {
    cut_off_leader();
}

/// The device only listens, so no failed request tells it to leave its node.
#[tokio::test(flavor = "multi_thread")]
async fn device_of_an_isolated_node_gets_its_message_from_another() -> Result<()> {
    const DELIVERY_LIMIT: Duration = Duration::from_secs(15);
    const CUT_DELAY: Duration = Duration::from_secs(1);
    const NO_QUORUM: Duration = Duration::from_secs(60);
    /// The SDK tries each node, and then waits at least 2.5 s. Its first waits are shorter.
    const HELLOS_MAX: u64 = (60 * 2 / 5 + 6) * NODES;
    if !require_simulation() {
        return Ok(());
    }
    let options = ClusterOptions {
        network: Some(Network::simulated()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let (network, addresses) = (cluster.network()?, cluster.client_addresses());
    let bob = Client::builder(addresses.clone())
        .user("bob")
        .connect()
        .await?;
    let mut events = bob.events().context("the events are taken")?;
    let Some(Event::Connected { endpoint, .. }) = events.next().await else {
        anyhow::bail!("the first event is no connection");
    };
    let node = addresses.iter().position(|address| *address == endpoint);
    let node = node.context("no node has the address")? as u64 + 1;
    let other = &cluster.node(node % NODES + 1).addresses().client;
    let alice = Client::builder([other.clone()]).user("alice").api()?;
    let mut delivered = async |body: &str| {
        alice.send("@bob", text(body)).await?;
        while !matches!(
            events.next().await.context("the session has ended")?,
            Event::Message(_)
        ) {}
        anyhow::Ok(())
    };
    delivered("before").await?;
    let poll = async |delay: Duration| {
        sleep(delay).await;
        let request = v1::SyncRequest {
            inbox_cursor: 1,
            wait_ms: 30_000,
            ..Default::default()
        };
        let mut request = rpc::as_user("bob", request);
        request.set_timeout(Duration::from_secs(33));
        let polled = rpc::chat(&endpoint)?.sync(request).await;
        rpc::assert_rejected(polled, Code::Unavailable, "NO_LEADER");
        anyhow::Ok(())
    };
    let cut = async {
        sleep(CUT_DELAY).await;
        for other in others(node) {
            network.cut(node, other)?;
        }
        delivered("during").await
    };
    // One long poll begins before the cut, and one before the node has noticed it.
    let all = try_join3(poll(Duration::ZERO), cut, poll(2 * CUT_DELAY));
    let arrived = timeout(CUT_DELAY + DELIVERY_LIMIT, all).await;
    arrived.context("a client waits at the isolated node")??;

    let rest = Vec::from_iter(others(node));
    network.cut(rest[0], rest[1])?;
    sleep(NO_QUORUM).await;
    network.heal_all()?;
    let arrived = timeout(DELIVERY_LIMIT, delivered("after")).await;
    arrived.context("the device has not returned")??;
    let request = v1::ListRecentErrorsRequest {
        user_id: "bob".to_owned(),
        kind: v1::recent_error::Kind::Stream.into(),
        page_size: 500,
        ..Default::default()
    };
    let backend = BackendClient::new(&addresses, Credentials::default())?;
    let found = backend.call(request).await?;
    let hellos: u64 = found.errors.iter().map(|one| u64::from(one.count)).sum();
    println!("{hellos} hellos without a quorum");
    ensure!(
        !found.has_more && (1..=HELLOS_MAX).contains(&hellos),
        "{found:?}"
    );
    Ok(())
}

/// Waits until one node leads all shards.
async fn wait_for_leader_of_all(cluster: &Cluster, node: u64) -> Result<()> {
    eventually(MOVED_LIMIT, async || {
        let shards = cluster.shards_seen_by(node).await?;
        let elsewhere = shards.iter().find(|shard| shard.leader_node_id != node);
        ensure!(
            elsewhere.is_none(),
            "node {node} does not lead {elsewhere:?}"
        );
        Ok(())
    })
    .await
}

/// Two nodes cannot reach each other, and the third reaches both, so each of them has a majority.
/// The third one leads all shards then, so that the clients of every node can use them. A node that
/// reaches most nodes keeps its streams meanwhile.
#[test]
fn cluster_survives_partition_bridged_by_one_node() {
    partitioned(async |cluster, load, _| {
        let one = cluster.leader_heavy_node().await?;
        let other = one % NODES + 1;
        // Enough users that some have their shard's leader behind the cut.
        let (address, mut sessions) = (cluster.node(other).addresses().client.clone(), Vec::new());
        for number in 0..8 {
            let user = format!("listener-{number}");
            sessions.push(Session::open(&address, &user, "phone", None).await?.0);
        }
        cluster.network()?.cut(one, other)?;
        wait_for_leader_of_all(cluster, 6 - one - other).await?;
        for mut session in sessions {
            session.heartbeat(1).await?;
        }
        load.reset_longest_pause();
        check_progress(load, BRIDGED).await?;
        for id in 1..=NODES {
            let seen = cluster.overview(id).await?.nodes_up;
            let expected = if [one, other].contains(&id) { 2 } else { 3 };
            ensure!(seen == expected, "node {id} sees {seen}, not {expected}");
        }
        heal(cluster, load).await
    });
}

/// Cuts and restores one or both links of the node with the most leaders again and again, in one or
/// both directions.
#[test]
fn cluster_survives_flapping_links() {
    partitioned(async |cluster, load, mut rng| {
        let network = cluster.network()?;
        let one = cluster.leader_heavy_node().await?;
        let began = Instant::now();
        while began.elapsed() < FLAPPING {
            let way = rng.random_range(0..4);
            let links = 1 + usize::from(began.elapsed() > FLAPPING / 2);
            for other in others(one).take(links) {
                match way {
                    0 => network.cut_one_way(one, other)?,
                    1 => network.cut_one_way(other, one)?,
                    _ => network.cut(one, other)?,
                }
            }
            sleep(Duration::from_millis(rng.random_range(FLAP_MS))).await;
            network.heal_all()?;
            sleep(Duration::from_millis(rng.random_range(FLAP_MS))).await;
        }
        short_pauses(load)?;
        heal(cluster, load).await
    });
}
