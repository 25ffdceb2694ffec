//! A rolling upgrade to the next cluster version under load. No acknowledged message is lost,
//! duplicated or reordered.
//!
//! There is only one build. The failpoint `cluster.next_version` makes a node support one more
//! cluster version, which has one more command.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_core::version::ClusterVersion;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, FAILPOINTS, NodeOptions, RESTART_LIMIT};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;

/// Time limit for the progress of the load.
const PROGRESS_LIMIT: Duration = Duration::from_secs(30);
const SHARDS: u32 = 4;
/// The newest cluster version that this release supports, and the one after it.
const BEFORE: u32 = ClusterVersion::MAX.0;
const AFTER: u32 = BEFORE + 1;
const NEW_RULES: &str = "shard follows a new cluster version";

/// Options of a node of the next release.
fn next_release() -> NodeOptions {
    let failpoint = "cluster.next_version=error";
    NodeOptions {
        env: [(FAILPOINTS.to_owned(), failpoint.to_owned())].into(),
    }
}

/// Restarts a node with another release, after a graceful stop or a crash.
async fn exchange(cluster: &mut Cluster, node: u64, with: NodeOptions, crash: bool) -> Result<()> {
    if crash {
        cluster.kill9(node).await?;
    } else {
        cluster.stop_gracefully(node).await?;
    }
    *cluster.options_of(node) = with;
    cluster.restart(node).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await
}

/// Checks that a call was rejected for this reason, and returns the text of the error.
fn rejected<T>(answer: Result<T>, reason: &str) -> Result<String> {
    let error = answer.err().context("the call was not rejected")?;
    let status = error.downcast_ref::<tonic::Status>();
    let status = status.context("no status")?;
    let details = String::from_utf8_lossy(status.details()).into_owned();
    ensure!(
        details.contains(reason),
        "not {reason}: {error:#} {details}"
    );
    Ok(status.message().to_owned())
}

async fn version(cluster: &Cluster, node: u64) -> Result<u32> {
    Ok(cluster.overview(node).await?.cluster_version)
}

/// How often a node has logged that a shard follows [`AFTER`]. A new shard also logs its first
/// version.
fn upgraded_shards(cluster: &Cluster, node: u64) -> usize {
    let log = cluster.node(node).log_text();
    let lines = log.lines().filter(|line| line.contains(NEW_RULES));
    let versions = lines.filter_map(|line| {
        let (_, rest) = line.split_once("cluster_version")?;
        let mut numbers = rest.split(|sign: char| !sign.is_ascii_digit());
        numbers.find_map(|number| number.parse::<u32>().ok())
    });
    versions.filter(|version| *version == AFTER).count()
}

/// Upgrades the nodes one by one. The cluster version stays the same.
async fn upgrade(cluster: &mut Cluster, load: &Load) -> Result<()> {
    let nodes = cluster.node_ids();
    for (exchanged, node) in (1..).zip(nodes.iter().copied()) {
        exchange(cluster, node, next_release(), false)
            .await
            .with_context(|| format!("node {node} is upgraded"))?;
        load.wait_progress_within(PROGRESS_LIMIT).await?;
        rejected(
            cluster.use_next_version(node).await,
            "UPGRADE_NOT_FINALIZED",
        )?;
        let older = &nodes[exchanged..];
        let blockers = cluster.overview(node).await?.upgrade_blockers;
        ensure!(blockers.len() == older.len(), "{blockers:?}");
        if older.is_empty() {
            break;
        }
        let why = rejected(cluster.finalize_upgrade(node).await, "UPGRADE_BLOCKED")?;
        for node in older {
            let named = format!("node {node} supports versions up to {BEFORE}");
            ensure!(why.contains(&named), "{why}");
        }
        // Nodes of both releases lead shards, also the meta group.
        cluster.transfer(0, node).await?;
        cluster.transfer(1, node).await?;
        cluster.transfer(2, older[0]).await?;
    }
    ensure!(
        version(cluster, 1).await? == BEFORE,
        "the cluster version changed automatically"
    );
    for node in &nodes {
        let is_early = upgraded_shards(cluster, *node) > 0;
        ensure!(!is_early, "node {node} follows the next version already");
    }
    // A node can be downgraded before the upgrade is finalized.
    exchange(cluster, 2, NodeOptions::default(), true).await?;
    load.wait_progress_within(PROGRESS_LIMIT).await?;
    exchange(cluster, 2, next_release(), true).await
}

/// Finalizes the upgrade, and uses a command that only the new version has.
async fn finalize(cluster: &Cluster, load: &Load) -> Result<()> {
    ensure!(cluster.finalize_upgrade(2).await?, "nothing was finalized");
    ensure!(!cluster.finalize_upgrade(2).await?, "finalized twice");
    ensure!(
        version(cluster, 2).await? == AFTER,
        "the cluster is not at version {AFTER}"
    );
    cluster.use_next_version(2).await?;
    let events = cluster.events().await?;
    let raised = events
        .iter()
        .find(|event| event.message.contains("upgraded to version"));
    let raised = raised.context("there is no event about the new version")?;
    ensure!(raised.actor == "the tests", "by {}", raised.actor);
    // Each replica changes its rules with the next batch of its shard.
    for node in cluster.node_ids() {
        eventually(PROGRESS_LIMIT, async || {
            let shards = upgraded_shards(cluster, node);
            ensure!(shards >= SHARDS as usize, "node {node}: {shards} shards");
            Ok(())
        })
        .await?;
    }
    load.wait_progress_within(PROGRESS_LIMIT).await
}

/// Checks that a node of the older release does not start in the upgraded cluster, and then returns
/// it to the newer release.
async fn check_old_release_is_rejected(cluster: &mut Cluster, node: u64) -> Result<()> {
    cluster.stop_gracefully(node).await?;
    *cluster.options_of(node) = NodeOptions::default();
    cluster.spawn(node)?;
    let status = cluster.wait_exit(node, RESTART_LIMIT).await?;
    ensure!(!status.success(), "the older node exited without an error");
    *cluster.options_of(node) = next_release();
    cluster.restart(node).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_upgraded_node_by_node_and_finalized() {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(300);
    scenario.cluster = ClusterOptions::with_short_logs(SHARDS);
    scenario
        .run(async |cluster, load| {
            ensure!(
                version(cluster, 1).await? == BEFORE,
                "the cluster did not start at version {BEFORE}"
            );
            upgrade(cluster, load).await?;
            finalize(cluster, load).await?;
            check_old_release_is_rejected(cluster, 2).await?;
            let log = cluster.node(2).log_text();
            let why = &format!(
                "the cluster is at version {AFTER}, and this node supports versions {} to \
                 {BEFORE}; install the release that its other nodes run",
                ClusterVersion::MIN
            );
            ensure!(
                log.contains(why),
                "the log of node 2 does not name the reason"
            );
            // A new node of the older release cannot join, either.
            ensure!(
                cluster.join().await.is_err(),
                "a node of the older release has joined"
            );
            let log = cluster.node(4).log_text();
            ensure!(
                log.contains(why),
                "the log of node 4 does not name the reason: {log}"
            );
            cluster.remove(4).await
        })
        .await;
}

/// A new cluster starts at the newest version that all of its nodes support.
#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_starts_at_newest_common_version() -> Result<()> {
    for (newer, expected) in [(vec![1, 2, 3], AFTER), (vec![1, 2], BEFORE)] {
        let options = ClusterOptions {
            shards: SHARDS,
            per_node: newer.into_iter().map(|id| (id, next_release())).collect(),
            ..ClusterOptions::default()
        };
        let cluster = Cluster::start(options).await?;
        let begun = version(&cluster, 1).await?;
        ensure!(begun == expected, "at version {begun}, not {expected}");
    }
    Ok(())
}
