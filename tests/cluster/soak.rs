//! One run of `make soak`: random operations and faults at the same time, on a random cluster under
//! load. The cluster must recover from each round automatically, and keep all its guarantees.
//!
//! The run prints `injected: NAME` for each fault and operation that took effect. `scripts/soak.sh`
//! counts these lines.

mod plan;

use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::NodeState;
use carillon_tests::harness::{
    ClockFault, Clocks, Cluster, ClusterOptions, Network, RESTART_LIMIT, Signal,
};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;
use tokio::time::{Instant, sleep};

use self::plan::{Fault, Operation, Plan, Round};

/// Time limit for a run.
const RUN_LIMIT: Duration = Duration::from_secs(900);
/// Time limit from the end of the faults until all operations have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_DISK: &str = "log.before_sync=delay(200)";

#[test]
#[ignore = "make soak runs it, with many seeds"]
fn cluster_survives_random_combinations_of_faults() -> Result<()> {
    let mut scenario = Scenario::new("cluster_survives_random_combinations_of_faults");
    let plan = Plan::new(scenario.load.seed);
    let run = Network::run(plan.nodes, |network| {
        scenario.limit = RUN_LIMIT;
        if plan.has_short_logs {
            scenario.cluster = ClusterOptions::with_short_logs(plan.shards);
        }
        (scenario.cluster.nodes, scenario.cluster.shards) = (plan.nodes, plan.shards);
        scenario.cluster.network = Some(network);
        let mut clocks = Clocks::install(&mut scenario.cluster)?;
        println!("{} nodes, {} shards", plan.nodes, plan.shards);
        tokio::runtime::Runtime::new()?.block_on(scenario.run(async |cluster, load| {
            for round in &plan.rounds {
                println!("{round:?}");
                play(cluster, &mut clocks, load, round).await?;
            }
            Ok(())
        }));
        Ok(())
    });
    run.context("a soak run needs root and `ip`, for network namespaces")?
}

/// Prints the name of a fault or an operation, without its fields.
fn count(what: impl std::fmt::Debug) {
    let text = format!("{what:?}");
    let name = text.split(|letter: char| !letter.is_alphabetic()).next();
    println!("injected: {}", name.unwrap_or_default());
}

async fn play(
    cluster: &mut Cluster,
    clocks: &mut Clocks,
    load: &Load,
    round: &Round,
) -> Result<()> {
    for (node, fault) in &round.faults {
        let failpoints = match fault {
            Fault::Crash(point) => format!("{point}=crash@1"),
            Fault::SlowDisk => SLOW_DISK.to_owned(),
            _ => continue,
        };
        // The node may reach its failpoint before it is ready.
        if let Err(error) = cluster.kill_and_restart(*node, &failpoints).await {
            println!("{error:#}");
        }
    }
    for operation in &round.operations {
        // The cluster rejects an operation that is unsafe or impossible now.
        match start(cluster, *operation).await {
            Ok(()) => count(operation),
            Err(error) => println!("{operation:?}: {error:#}"),
        }
    }
    sleep(round.delay).await;
    for (node, fault) in &round.faults {
        inject(cluster, clocks, *node, *fault).await?;
    }
    sleep(round.duration).await;
    cluster.network()?.heal_all()?;
    for (node, fault) in &round.faults {
        heal(cluster, clocks, *node, *fault).await?;
    }
    cluster.wait_all_ready(RESTART_LIMIT).await?;
    let deadline = Instant::now() + SETTLE_LIMIT;
    while let Err(error) = settle(cluster).await {
        ensure!(Instant::now() < deadline, "not settled: {error:#}");
        sleep(POLL_INTERVAL).await;
    }
    load.wait_progress().await
}

async fn start(cluster: &Cluster, operation: Operation) -> Result<()> {
    let shards = cluster.shards().await?;
    let id = |shard: usize| shards[shard % shards.len()].shard_id;
    match operation {
        Operation::Transfer { shard, to } => cluster.transfer(id(shard), to).await,
        Operation::Flush { shard, node } => cluster.flush_shard(id(shard), node).await.map(drop),
        Operation::Split { shard } => cluster.split(id(shard)).await.map(drop),
        Operation::Merge { shard } => cluster.merge(id(shard)).await.map(drop),
        Operation::Drain { node } => cluster.set_node_state(node, NodeState::Draining).await,
        Operation::Decommission { node } => {
            cluster
                .set_node_state(node, NodeState::Decommissioning)
                .await
        }
    }
}

async fn inject(cluster: &mut Cluster, clocks: &mut Clocks, node: u64, fault: Fault) -> Result<()> {
    let nodes = cluster.node_ids();
    let mut others = nodes.iter().filter(|other| **other != node);
    let network = cluster.network()?;
    match fault {
        Fault::Kill => cluster.kill9(node).await,
        Fault::Stop => cluster.stop_gracefully(node).await,
        Fault::Pause => cluster.pause(node),
        Fault::Crash(_) | Fault::SlowDisk => Ok(()),
        Fault::Isolation => others.try_for_each(|other| network.cut(node, *other)),
        Fault::OneWayCut => others.try_for_each(|other| network.cut_one_way(node, *other)),
        Fault::LinkCut => network.cut(node, node % nodes.len() as u64 + 1),
        Fault::WrongClock(fault) => clocks.set(node, fault),
    }
}

async fn heal(cluster: &mut Cluster, clocks: &mut Clocks, node: u64, fault: Fault) -> Result<()> {
    match fault {
        Fault::Crash(_) if cluster.node(node).is_up() => count(Fault::Kill),
        _ => count(fault),
    }
    match fault {
        Fault::Kill | Fault::Stop => cluster.spawn(node),
        Fault::Pause => cluster.resume(node),
        Fault::Crash(_) | Fault::SlowDisk => {
            // The node may already have crashed.
            let _ = cluster.signal(node, Signal::Kill);
            let status = cluster.wait_exit(node, RESTART_LIMIT).await?;
            ensure!(
                status.signal() == Some(libc::SIGKILL),
                "node {node} exited with {status}"
            );
            cluster.spawn(node)
        }
        Fault::Isolation | Fault::OneWayCut | Fault::LinkCut => Ok(()),
        Fault::WrongClock(_) => clocks.set(node, ClockFault::default()),
    }
}

/// Reactivates all nodes. Fails while an operation runs, or a shard has no leader.
async fn settle(cluster: &Cluster) -> Result<()> {
    for node in cluster.node_ids() {
        ensure!(cluster.node(node).is_up(), "node {node} has exited");
        if cluster.node_status(node).await?.state() != NodeState::Active {
            cluster.set_node_state(node, NodeState::Active).await?;
        }
    }
    ensure!(cluster.no_splits().await?, "a split is running");
    cluster.wait_no_merges(Duration::ZERO).await?;
    cluster.wait_no_moves(Duration::ZERO).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await
}
