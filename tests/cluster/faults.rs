//! The faults of one node. Each of them alone leaves the cluster available; `soak` combines them.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{Problem, ProblemKind};
use carillon_tests::harness::{
    ClockFault, Cluster, Network, Pipe, RESTART_LIMIT, Syncs, fill_disk_except, require_simulation,
};
use carillon_tests::scenario::Scenario;
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use super::archive::now_ms;
use super::damage::{Damage, check_copy_exits, restore_old_copy};

const SLOW_SYNC: Duration = Duration::from_millis(200);
/// The delay of a slow link, in milliseconds: up to more than an election timeout.
const LINK_DELAY_MS: RangeInclusive<u64> = 10..=1_000;
const DAY_MS: i64 = 24 * 3_600_000;
/// Duration of a single fault: longer than a silent connection between nodes is kept open.
const FAULT_TIME: Duration = Duration::from_secs(6);
/// Time limit for a send. It is far longer than one election: it only detects a shard that hangs.
const SEND_LIMIT: Duration = Duration::from_secs(5);
/// Time in which a leadership is transferred.
const TRANSFER_TIME: Duration = Duration::from_secs(1);
/// Enough conversations to reach all shards.
const CONVERSATIONS: u32 = 12;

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
    /// The node never returns.
    Loss,
    /// SIGKILL, and a file of the Raft log is damaged. The node returns under a new id.
    DamagedLog(Damage),
    /// SIGKILL, and the data goes back to `damage::keep_old_copy`. The node returns under a new id.
    OldCopy,
    /// A copy of the node starts beside it, and must exit.
    RunningCopy,
    /// SIGKILL. The node returns on another peer address.
    NewAddress,
    /// SIGKILL. The node returns at once, with this pipe as its standard error.
    BlockedStderr(Pipe),
    /// All links to other nodes are cut.
    Isolation,
    /// The other nodes receive nothing from the node.
    OutgoingCut,
    /// The node receives nothing from the other nodes.
    IncomingCut,
    /// The link to the next node is cut.
    LinkCut,
    /// The wall clock is wrong.
    WrongClock(ClockFault),
}

impl Fault {
    /// Returns each temporary fault that needs no small disk.
    pub fn all(rng: &mut StdRng) -> Vec<Self> {
        vec![
            Self::Kill,
            Self::PowerCut,
            Self::Stop,
            Self::Pause,
            Self::SlowDisk,
            Self::HangingDisk,
            Self::FailingDisk,
            Self::SlowLinks(Duration::from_millis(rng.random_range(LINK_DELAY_MS))),
            Self::BlockedStderr(Pipe::Full),
            Self::BlockedStderr(Pipe::Closed),
            Self::Isolation,
            Self::OutgoingCut,
            Self::IncomingCut,
            Self::LinkCut,
            Self::WrongClock(ClockFault::shifted(rng.random_range(-40..=40) * DAY_MS)),
            Self::WrongClock(ClockFault::drifting(rng.random_range(-100..=200))),
        ]
    }

    pub async fn inject(self, cluster: &mut Cluster, node: u64) -> Result<()> {
        let nodes = cluster.node_ids();
        let mut others = nodes.iter().copied().filter(|other| *other != node);
        let network = cluster.network()?;
        match self {
            Self::Kill | Self::Loss => cluster.kill9(node).await,
            Self::DamagedLog(damage) => {
                cluster.kill9(node).await?;
                let data = cluster.node(node).data_dir();
                damage.inflict(data, "log/*.segment", data)
            }
            Self::OldCopy => {
                cluster.kill9(node).await?;
                restore_old_copy(cluster.node(node).data_dir())
            }
            Self::RunningCopy => check_copy_exits(cluster, node).await,
            Self::NewAddress => {
                cluster.kill9(node).await?;
                cluster.change_peer_addresses(&[node])
            }
            Self::BlockedStderr(pipe) => {
                cluster.kill9(node).await?;
                cluster.spawn_with_stderr(node, Some(pipe))
            }
            Self::Stop => cluster.stop_gracefully(node).await,
            Self::Pause => cluster.pause(node),
            Self::PowerCut => cluster.cut_power(&[node], &[]).await,
            Self::SlowDisk => cluster.set_syncs(node, Syncs::Slow(SLOW_SYNC)),
            Self::HangingDisk => cluster.set_syncs(node, Syncs::Hanging),
            Self::FailingDisk => cluster.set_syncs(node, Syncs::Failing),
            Self::SlowLinks(delay) => cluster.delay_packets(node, delay),
            Self::FullDisk(free_bytes) => fill_disk_except(&ballast(cluster, node), free_bytes),
            Self::Isolation => others.try_for_each(|other| network.cut(node, other)),
            Self::OutgoingCut => others.try_for_each(|other| network.cut_one_way(node, other)),
            Self::IncomingCut => others.try_for_each(|other| network.cut_one_way(other, node)),
            Self::LinkCut => network.cut(node, node % nodes.len() as u64 + 1),
            Self::WrongClock(fault) => cluster.set_clock(node, fault),
        }
    }

    /// Waits until a problem names this fault, if it reduces the redundancy of a node's shards.
    pub async fn wait_diagnosed(self, cluster: &Cluster, node: u64) -> Result<()> {
        use ProblemKind::{DiskPressure, DiskStalled, NodeDown, NodePartitioned};
        let kinds: &[_] = match self {
            Self::Kill | Self::PowerCut | Self::Stop | Self::Pause | Self::NewAddress => {
                &[NodeDown]
            }
            Self::Loss | Self::DamagedLog(_) | Self::OldCopy | Self::FailingDisk => &[NodeDown],
            Self::HangingDisk => &[DiskStalled],
            Self::FullDisk(_) => &[DiskPressure, NodeDown],
            Self::Isolation | Self::OutgoingCut | Self::IncomingCut | Self::LinkCut => {
                &[NodePartitioned, NodeDown]
            }
            Self::SlowDisk
            | Self::SlowLinks(_)
            | Self::WrongClock(_)
            | Self::RunningCopy
            | Self::BlockedStderr(_) => {
                return Ok(());
            }
        };
        let names_it =
            |problem: &Problem| kinds.contains(&problem.kind()) && problem.node_ids.contains(&node);
        let found = cluster.wait_problem(names_it).await;
        found
            .map(drop)
            .with_context(|| format!("{self:?} of node {node}"))
    }

    /// Ends the fault. Starts the node if the fault has ended it, and does not wait for it.
    pub async fn heal(self, cluster: &mut Cluster, node: u64) -> Result<()> {
        match self {
            Self::Kill | Self::PowerCut | Self::Stop | Self::NewAddress => cluster.spawn(node),
            Self::Pause => cluster.resume(node),
            Self::BlockedStderr(pipe) => {
                let metrics = eventually(RESTART_LIMIT, async || cluster.metrics(node).await).await;
                metrics
                    .with_context(|| format!("node {node} hangs or exits on a {pipe:?} pipe"))?;
                cluster.kill9(node).await?;
                cluster.spawn(node)
            }
            Self::SlowDisk | Self::HangingDisk => cluster.set_syncs(node, Syncs::Normal),
            Self::FailingDisk => {
                cluster.cut_power(&[node], &[]).await?;
                cluster.set_syncs(node, Syncs::Normal)?;
                cluster.spawn(node)
            }
            Self::SlowLinks(_) => cluster.delay_packets(node, Duration::ZERO),
            Self::FullDisk(_) => Ok(std::fs::remove_file(ballast(cluster, node))?),
            Self::Loss | Self::DamagedLog(_) | Self::OldCopy | Self::RunningCopy => Ok(()),
            Self::Isolation | Self::OutgoingCut | Self::IncomingCut | Self::LinkCut => {
                cluster.network()?.heal_all()
            }
            Self::WrongClock(_) => cluster.set_clock(node, ClockFault::default()),
        }
    }
}

pub fn ballast(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node(node).data_dir().join("ballast")
}

/// Sends through a node while a fault lasts. The load cannot show this: all devices of a group may be on
/// the faulty node.
async fn check_available(cluster: &Cluster, node: u64) -> Result<()> {
    let chat = rpc::chat(&cluster.node(node).addresses().client)?;
    let began = Instant::now();
    while began.elapsed() < FAULT_TIME {
        let id = now_ms().to_string();
        let send = async |number| {
            let user = format!("sender{number}");
            let request = rpc::send_request(&rpc::direct_id(&user, "bob"), &id, rpc::text("hi"));
            let attempt = async || {
                let request = rpc::as_user(&user, request.clone());
                Ok(chat.clone().send_message(request).await?)
            };
            eventually(SEND_LIMIT, attempt).await
        };
        timeout(SEND_LIMIT, try_join_all((0..CONVERSATIONS).map(send))).await??;
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Each fault hits the node with the most leaders.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_stays_available_during_each_fault() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(600);
    scenario.cluster.has_volumes = true;
    scenario.cluster.network = Some(Network::simulated());
    let mut faults = Fault::all(&mut StdRng::seed_from_u64(scenario.load.seed));
    // `partitions` and `clocks` check more of these.
    faults.retain(|fault| {
        !matches!(
            fault,
            Fault::Isolation | Fault::LinkCut | Fault::WrongClock(_)
        )
    });
    let run = scenario.run(async |cluster, load| {
        for fault in faults {
            let node = cluster.leader_heavy_node().await?;
            let mut shards = cluster.data_shards().await?.into_iter();
            let led = shards.find(|shard| shard.leader_node_id == node);
            let (led, healthy) = (led.context("no shard")?.shard_id, node % 3 + 1);
            fault.inject(cluster, node).await?;
            let mut available = check_available(cluster, healthy).await;
            if matches!(fault, Fault::HangingDisk) && available.is_ok() {
                // The node cannot store the next term of this shard, so the call never ends.
                let _ = timeout(TRANSFER_TIME, cluster.transfer(led, healthy)).await;
                available = check_available(cluster, node).await;
            }
            available.with_context(|| format!("during {fault:?}"))?;
            fault.wait_diagnosed(cluster, node).await?;
            fault.heal(cluster, node).await?;
            cluster.wait_ready(node, RESTART_LIMIT).await?;
            cluster.wait_all_leaders(RESTART_LIMIT).await?;
            let progress = load.wait_progress().await;
            progress.with_context(|| format!("after {fault:?}"))?;
        }
        Ok(())
    });
    run.await;
    Ok(())
}

/// The leader of a shard keeps its role without its followers, and the other nodes look well.
#[tokio::test(flavor = "multi_thread")]
async fn shard_without_working_followers_is_unavailable() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut scenario = Scenario::standard();
    (scenario.cluster.nodes, scenario.cluster.shards) = (5, 1);
    scenario.cluster.network = Some(Network::simulated());
    let run = scenario.run(async |cluster, _| {
        for fault in [Fault::HangingDisk, Fault::Pause] {
            let shard = cluster.data_shards().await?.remove(0);
            let nodes = shard.replicas.iter().map(|replica| replica.node_id);
            let followers = Vec::from_iter(nodes.filter(|node| *node != shard.leader_node_id));
            for node in &followers {
                fault.inject(cluster, *node).await?;
            }
            let is_it = |problem: &Problem| {
                problem.kind() == ProblemKind::ShardUnavailable && problem.node_ids == followers
            };
            cluster.wait_problem(is_it).await?;
            let overview = cluster.overview(shard.leader_node_id).await?;
            ensure!(overview.shards_with_leader == 0, "{overview:?}");
            for node in followers {
                fault.heal(cluster, node).await?;
            }
            cluster.wait_no_problems().await?;
        }
        Ok(())
    });
    run.await;
    Ok(())
}
