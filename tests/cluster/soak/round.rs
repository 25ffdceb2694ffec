//! Plays one round of a soak run: starts its operations, injects its faults, ends them, and waits
//! until the cluster has recovered.

use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::ClientError;
use carillon_proto::admin::{Backup, NodeState};
use carillon_tests::bucket::Bucket;
use carillon_tests::harness::{ClockFault, Cluster, RESTART_LIMIT, Syncs, fill_disk_except};
use carillon_tests::load::Load;
use carillon_tests::rpc::{self, Chat};
use carillon_tests::times::{TimedMessages, check_dates};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::count;
use super::plan::{Fault, Operation, Round};
use crate::backup::{try_backup, verify};
use crate::tiers::admin;

/// Time limit from the end of the faults until all operations have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time from the start of a round until its timers are due: mostly during its faults.
const TIMERS_AFTER_S: u32 = 3;
const SLOW_SYNC: Duration = Duration::from_millis(200);
const BACKUPS: &str = "s3://chat/backups";

/// The parts of a run that can fail on purpose, and the backups that are running.
pub struct Injector<'a> {
    bucket: &'a Bucket,
    backups: JoinSet<Result<Backup, ClientError>>,
}

impl<'a> Injector<'a> {
    pub fn new(bucket: &'a Bucket) -> Self {
        Self {
            bucket,
            backups: JoinSet::new(),
        }
    }

    pub async fn play(&mut self, cluster: &mut Cluster, load: &Load, round: &Round) -> Result<()> {
        let timers = TimedMessages::create(&chat(cluster)?, TIMERS_AFTER_S).await?;
        arm_failpoints(cluster, round).await;
        if let Some(seed) = round.store_errors {
            self.bucket.fail(seed);
            count("StoreErrors", 1);
        }
        for operation in &round.operations {
            // The cluster rejects an operation that is unsafe or impossible now.
            match self.start(cluster, *operation).await {
                Ok(()) => count(operation, 1),
                Err(error) => println!("{operation:?}: {error:#}"),
            }
        }
        sleep(round.delay).await;
        for (node, fault) in &round.faults {
            self.inject(cluster, *node, *fault).await?;
        }
        sleep(round.duration).await;
        cluster.network()?.heal_all()?;
        self.bucket.recover();
        for (node, fault) in &round.faults {
            self.heal(cluster, *node, *fault).await?;
        }
        recover(cluster, round).await?;
        load.wait_progress().await?;
        timers.wait_done(&chat(cluster)?, 0).await?;
        check_dates(&chat(cluster)?, load).await?;
        self.check_backups(cluster).await
    }

    async fn start(&mut self, cluster: &Cluster, operation: Operation) -> Result<()> {
        let shards = cluster.shards().await?;
        let id = |shard: usize| shards[shard % shards.len()].shard_id;
        // The meta group is the first shard, and neither splits nor merges.
        let data_id = |shard: usize| id(1 + shard % (shards.len() - 1));
        match operation {
            Operation::Transfer { shard, to } => cluster.transfer(id(shard), to).await,
            Operation::Flush { shard, node } => {
                cluster.flush_shard(id(shard), node).await.map(drop)
            }
            Operation::Split { shard } => cluster.split(data_id(shard)).await.map(drop),
            Operation::Merge { shard } => cluster.merge(data_id(shard)).await.map(drop),
            Operation::Drain { node } => cluster.set_node_state(node, NodeState::Draining).await,
            Operation::Decommission { node } => {
                cluster
                    .set_node_state(node, NodeState::Decommissioning)
                    .await
            }
            Operation::Backup => {
                let admin = admin(cluster)?;
                self.backups
                    .spawn(async move { try_backup(&admin, BACKUPS, "").await });
                Ok(())
            }
        }
    }

    async fn inject(&mut self, cluster: &mut Cluster, node: u64, fault: Fault) -> Result<()> {
        let nodes = cluster.node_ids();
        let mut others = nodes.iter().filter(|other| **other != node);
        let network = cluster.network()?;
        match fault {
            Fault::Kill | Fault::Loss => cluster.kill9(node).await,
            Fault::Stop => cluster.stop_gracefully(node).await,
            Fault::Pause => cluster.pause(node),
            Fault::PowerCut => cluster.cut_power(&[node], &[]).await,
            Fault::Crash(_) => Ok(()),
            Fault::SlowDisk => cluster.set_syncs(node, Syncs::Slow(SLOW_SYNC)),
            Fault::HangingDisk => cluster.set_syncs(node, Syncs::Hanging),
            Fault::FailingDisk => cluster.set_syncs(node, Syncs::Failing),
            Fault::SlowLinks(delay) => cluster.delay_packets(node, delay),
            Fault::FullDisk(free_bytes) => fill_disk_except(&ballast(cluster, node), free_bytes),
            Fault::Isolation => others.try_for_each(|other| network.cut(node, *other)),
            Fault::OneWayCut => others.try_for_each(|other| network.cut_one_way(node, *other)),
            Fault::LinkCut => network.cut(node, node % nodes.len() as u64 + 1),
            Fault::WrongClock(fault) => cluster.set_clock(node, fault),
        }
    }

    async fn heal(&mut self, cluster: &mut Cluster, node: u64, fault: Fault) -> Result<()> {
        match fault {
            Fault::Crash(_) if cluster.node(node).is_up() => count(Fault::PowerCut, 1),
            _ => count(fault, 1),
        }
        match fault {
            Fault::Kill | Fault::PowerCut | Fault::Stop => cluster.spawn(node),
            Fault::Pause => cluster.resume(node),
            Fault::SlowDisk | Fault::HangingDisk => cluster.set_syncs(node, Syncs::Normal),
            Fault::SlowLinks(_) => cluster.delay_packets(node, Duration::ZERO),
            Fault::FailingDisk => {
                cluster.cut_power(&[node], &[]).await?;
                cluster.set_syncs(node, Syncs::Normal)?;
                cluster.spawn(node)
            }
            Fault::Crash(_) => {
                cluster.cut_power(&[node], &[]).await?;
                let status = cluster.wait_exit(node, RESTART_LIMIT).await?;
                ensure!(
                    status.signal() == Some(libc::SIGKILL),
                    "node {node} exited with {status}"
                );
                cluster.spawn(node)
            }
            Fault::FullDisk(_) => Ok(std::fs::remove_file(ballast(cluster, node))?),
            Fault::Loss | Fault::Isolation | Fault::OneWayCut | Fault::LinkCut => Ok(()),
            Fault::WrongClock(_) => cluster.set_clock(node, ClockFault::default()),
        }
    }

    /// A fault may fail a backup. But a backup that reports success must be complete.
    async fn check_backups(&mut self, cluster: &Cluster) -> Result<()> {
        let ended = timeout(SETTLE_LIMIT, std::mem::take(&mut self.backups).join_all()).await;
        for backup in ended.context("a backup has not ended")? {
            match backup {
                Ok(backup) => {
                    let (problems, _) = verify(&admin(cluster)?, BACKUPS, &backup).await?;
                    ensure!(problems.is_empty(), "{backup:?}: {problems:?}");
                    count("VerifiedBackup", 1);
                }
                Err(error) => println!("a backup failed: {error}"),
            }
        }
        Ok(())
    }
}

fn chat(cluster: &Cluster) -> Result<Chat> {
    rpc::chat(&cluster.client_addresses()[0])
}

fn ballast(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node(node).data_dir().join("ballast")
}

/// Restarts the nodes whose faults are failpoints.
async fn arm_failpoints(cluster: &mut Cluster, round: &Round) {
    for (node, fault) in &round.faults {
        let Fault::Crash(point) = fault else { continue };
        let failpoints = format!("{point}=crash@1");
        // The node may reach its failpoint before it is ready.
        if let Err(error) = cluster.kill_and_restart(*node, &failpoints).await {
            println!("{error:#}");
        }
    }
}

/// Does what the operator would do after the faults, and waits until all operations have ended.
async fn recover(cluster: &mut Cluster, round: &Round) -> Result<()> {
    let mut faults = round.faults.iter();
    let lost = faults.find_map(|(node, fault)| matches!(fault, Fault::Loss).then_some(*node));
    if let Some(lost) = lost {
        eventually(cluster, round, async |cluster| {
            cluster.mark_lost(lost).await
        })
        .await?;
        cluster.join().await?;
        cluster.remove(lost).await?;
        let remove = async |cluster: &Cluster| {
            activate(cluster).await?;
            cluster.remove_node(lost).await
        };
        eventually(cluster, round, remove).await?;
    }
    eventually(cluster, round, settle).await
}

/// Repeats a step until it succeeds. Restarts the nodes that a full disk has ended.
async fn eventually(
    cluster: &mut Cluster,
    round: &Round,
    step: impl AsyncFn(&Cluster) -> Result<()>,
) -> Result<()> {
    let deadline = Instant::now() + SETTLE_LIMIT;
    while let Err(error) = step(cluster).await {
        ensure!(Instant::now() < deadline, "not settled: {error:#}");
        for (node, fault) in &round.faults {
            if matches!(fault, Fault::FullDisk(_)) && !cluster.node(*node).is_up() {
                let log = cluster.node(*node).log_text();
                ensure!(
                    log.contains("No space left on device"),
                    "node {node} has exited"
                );
                cluster.spawn(*node)?;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn activate(cluster: &Cluster) -> Result<()> {
    for node in cluster.node_ids() {
        ensure!(cluster.node(node).is_up(), "node {node} has exited");
        if cluster.node_status(node).await?.state() != NodeState::Active {
            cluster.set_node_state(node, NodeState::Active).await?;
        }
    }
    Ok(())
}

/// Reactivates all nodes. Fails while an operation runs, or a shard has no leader.
async fn settle(cluster: &Cluster) -> Result<()> {
    activate(cluster).await?;
    cluster.wait_all_ready(RESTART_LIMIT).await?;
    ensure!(cluster.no_splits().await?, "a split is running");
    cluster.wait_no_merges(Duration::ZERO).await?;
    cluster.wait_no_moves(Duration::ZERO).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await
}
