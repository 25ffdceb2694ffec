//! Plays one round of a soak run: starts its operations, injects its faults, ends them, and waits
//! until the cluster has recovered.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::ClientError;
use carillon_proto::admin::{Backup, NodeState, Problem, ProblemKind};
use carillon_tests::bucket::Bucket;
use carillon_tests::crowd::{Crowd, Screen};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, RESTART_LIMIT};
use carillon_tests::load::{Load, seed};
use carillon_tests::rpc::{self, Chat};
use carillon_tests::times::{TimedMessages, check_dates};
use futures_util::FutureExt as _;
use futures_util::future::select_ok;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::lost_segment::LostSegment;
use super::plan::{CROWD, Operation, Plan, Round};
use super::{BACKUPS, SETTLE_LIMIT, count, name_of};
use crate::backup::{try_backup, verify};
use crate::crash_points::activate;
use crate::damage::keep_old_copy;
use crate::faults::Fault;
use crate::tiers::admin;

/// Time from the start of a round until its timers are due: mostly during its faults.
const TIMERS_AFTER_S: u32 = 3;
/// Time after the faults in which a node may still reach its failpoint.
const CRASH_WAIT: Duration = Duration::from_secs(3);
/// Time limit for a transfer with its retries. Many are impossible, and the other operations of the
/// round would end before its faults.
const TRANSFER_WAIT: Duration = Duration::from_millis(500);
/// Maximum time for which clients may fail without a problem.
const FAILING_TIME_MAX: Duration = Duration::from_secs(30);

/// The parts of a run that can fail on purpose, and the backups that are running.
pub struct Injector<'a> {
    bucket: &'a Bucket,
    backups: JoinSet<Result<Backup, ClientError>>,
    lost_segment: Option<LostSegment>,
}

impl<'a> Injector<'a> {
    pub fn new(bucket: &'a Bucket) -> Self {
        Self {
            bucket,
            backups: JoinSet::new(),
            lost_segment: None,
        }
    }

    /// Prepares the faults that need an earlier state. Must run before the second load starts.
    pub async fn prepare(&mut self, cluster: &mut Cluster, plan: &Plan) -> Result<()> {
        for (node, fault) in plan.rounds.iter().flat_map(|round| &round.faults) {
            if matches!(fault, Fault::OldCopy) {
                keep_old_copy(cluster, *node).await?;
            }
        }
        if let Some(damage) = plan.lost_segment {
            self.lost_segment = Some(LostSegment::inject(cluster, self.bucket, damage).await?);
        }
        Ok(())
    }

    pub async fn play(&mut self, cluster: &mut Cluster, load: &Load, round: &Round) -> Result<()> {
        let timers = TimedMessages::create(&chat(cluster)?, TIMERS_AFTER_S).await?;
        if let Some(crash) = round.crash {
            crash.arm(cluster)?;
            if let Err(error) = crash.provoke(cluster).await {
                println!("{}: {error:#}", crash.point);
            }
        }
        if let Some(seed) = round.store_errors {
            self.bucket.fail(seed);
            count("StoreErrors", 1);
        }
        for operation in &round.operations {
            // The cluster rejects an operation that is unsafe or impossible now.
            match self.start(cluster, *operation).await {
                Ok(()) => count(&name_of(operation), 1),
                Err(error) => println!("{operation:?}: {error:#}"),
            }
        }
        sleep(round.delay).await;
        let crowd = round.crowd.map(|devices| start_crowd(cluster, devices));
        let crowd = crowd.transpose()?;
        for (node, fault) in &round.faults {
            let injected = fault.inject(cluster, *node).await;
            unless_crashed(injected, cluster, *node)?;
            count(&name_of(fault), 1);
        }
        sleep(round.duration).await;
        self.bucket.recover();
        check_diagnosis(cluster, load, round).await?;
        heal(cluster, round).await?;
        recover(cluster, round).await?;
        load.wait_progress().await?;
        if let Some(crowd) = crowd {
            let connected = crowd.wait_connected(SETTLE_LIMIT).await;
            connected.context("a device of the crowd is not served")?;
            count(CROWD, 1);
        }
        if let Some(lost) = self.lost_segment.take() {
            lost.check_and_heal(cluster, self.bucket).await?;
        }
        cluster.wait_no_problems().await?;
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
            Operation::Transfer { shard, to } => {
                timeout(TRANSFER_WAIT, cluster.transfer(id(shard), to)).await?
            }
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
        // The backups of later rounds must not rely on these files.
        self.bucket.expire("backups/");
        Ok(())
    }
}

fn chat(cluster: &Cluster) -> Result<Chat> {
    rpc::chat(&cluster.client_addresses()[0])
}

/// Starts devices that watch each other. All of them leave at once when the crowd is dropped.
fn start_crowd(cluster: &Cluster, devices: usize) -> Result<Crowd> {
    let screens = Screen::ring("visitor", devices);
    Crowd::arrive(&cluster.client_addresses(), screens, seed())
}

/// Holds the faults of a round until problems name them. Clients must not fail without a problem.
async fn check_diagnosis(cluster: &Cluster, load: &Load, round: &Round) -> Result<()> {
    let is_hit = |node: &u64| round.faults.iter().any(|(hit, _)| hit == node);
    let witness = cluster.up_ids().into_iter().find(|node| !is_hit(node));
    // A failpoint may end each node that could answer.
    let Some(witness) = witness.filter(|_| round.crash.is_none()) else {
        return Ok(());
    };
    let is_alone = round.faults.len() == 1 && round.operations.is_empty();
    for (node, fault) in &round.faults {
        let must_show = match fault {
            // These show with the next write, which needs a replica with a quorum.
            Fault::HangingDisk | Fault::FailingDisk => {
                let shards = cluster.shards_seen_by(witness).await?;
                let mut replicas = shards.iter().skip(1).flat_map(|shard| &shard.replicas);
                is_alone && replicas.any(|replica| replica.node_id == *node)
            }
            // The node at the other end may be down.
            Fault::LinkCut => is_alone,
            _ => true,
        };
        if must_show {
            fault.wait_diagnosed(cluster, *node).await?;
            count("DiagnosedFault", 1);
        }
    }
    let progress = async { load.wait_progress_within(FAILING_TIME_MAX).await };
    // The devices read no old messages.
    let explains = |problem: &Problem| problem.kind() != ProblemKind::SegmentLost;
    let explained = async { cluster.wait_problem(explains).await.map(drop) };
    let either = select_ok([progress.boxed_local(), explained.boxed_local()]).await;
    either
        .map(drop)
        .context("clients fail, and the cluster reports no problem")
}

/// A fault may fail on a node that has crashed at its failpoint.
fn unless_crashed(result: Result<()>, cluster: &Cluster, node: u64) -> Result<()> {
    result.or_else(|error| {
        cluster
            .crashed_ids()
            .contains(&node)
            .then_some(())
            .ok_or(error)
    })
}

/// The node whose id ends in this round, and why.
fn lost_node(round: &Round) -> Option<(u64, Fault)> {
    let mut faults = round.faults.iter().copied();
    faults.find(|(_, fault)| matches!(fault, Fault::Loss | Fault::DamagedLog(_) | Fault::OldCopy))
}

/// Ends the faults, and starts the nodes that have crashed at their failpoint, after a power cut.
async fn heal(cluster: &mut Cluster, round: &Round) -> Result<()> {
    for (node, fault) in &round.faults {
        let healed = fault.heal(cluster, *node).await;
        unless_crashed(healed, cluster, *node)?;
    }
    let Some(crash) = round.crash else {
        return Ok(());
    };
    if cluster.wait_crash(CRASH_WAIT).await.is_ok() {
        count(crash.point, 1);
    }
    let mut crashed = cluster.disarm()?;
    crashed.retain(|node| lost_node(round).is_none_or(|(lost, _)| lost != *node));
    cluster.cut_power(&crashed, &[]).await?;
    crashed.into_iter().try_for_each(|node| cluster.spawn(node))
}

/// Does what the operator would do after the faults, and waits until all operations have ended.
async fn recover(cluster: &mut Cluster, round: &Round) -> Result<()> {
    if let Some((lost, fault)) = lost_node(round) {
        if let Fault::Loss = fault {
            retry(cluster, round, async |cluster| {
                cluster.mark_lost(lost).await
            })
            .await?;
            cluster.join().await?;
            cluster.remove(lost).await?;
        } else {
            if let Fault::OldCopy = fault {
                // Only a node that runs can detect the old copy.
                let mut others = cluster.node_ids();
                others.retain(|node| *node != lost);
                for node in others {
                    retry(cluster, round, async |cluster| cluster.overview(node).await).await?;
                }
            }
            cluster.spawn(lost)?;
            let new = retry(cluster, round, async |cluster| {
                cluster.rebuilt_id(lost).await
            })
            .await?;
            cluster.renumber(lost, new);
        }
        let remove = async |cluster: &Cluster| {
            activate(cluster).await?;
            cluster.remove_node(lost).await
        };
        retry(cluster, round, remove).await?;
    }
    let settle = async |cluster: &Cluster| {
        cluster.wait_all_ready(RESTART_LIMIT).await?;
        activate(cluster).await?;
        cluster.wait_idle(Duration::ZERO).await?;
        cluster.wait_all_leaders(RESTART_LIMIT).await
    };
    retry(cluster, round, settle).await
}

/// Repeats a step until it succeeds. Restarts the nodes that a full disk has ended.
async fn retry<T>(
    cluster: &mut Cluster,
    round: &Round,
    step: impl AsyncFn(&Cluster) -> Result<T>,
) -> Result<T> {
    eventually(SETTLE_LIMIT, async || {
        for (node, fault) in &round.faults {
            if matches!(fault, Fault::FullDisk(_)) && !cluster.node(*node).is_up() {
                let reason = "No space left on device";
                cluster.wait_log(*node, reason, Duration::ZERO).await?;
                cluster.spawn(*node)?;
            }
        }
        step(cluster).await
    })
    .await
}
