//! A node loses its power at each failpoint of writes, snapshots, moves, splits and merges, under
//! load. The operation still ends, and no acknowledged write is lost. `store_crashes` and `soak` use
//! the same table.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::NodeState;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, is_simulated};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::archive::now_ms;
use super::tiers;

/// Time limit until a node reaches its failpoint, and until all operations have ended.
pub const OPERATION_LIMIT: Duration = Duration::from_secs(180);
/// Time limit from the start of a node until it has installed its snapshots.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(5);
/// Time in which each shard gets a log entry.
const TRAFFIC_TIME: Duration = Duration::from_secs(1);

/// What makes a node reach a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    Traffic,
    Flush,
    /// Needs `ClusterOptions::with_short_logs`.
    Snapshot,
    /// Needs more nodes than replicas.
    Move,
    Split,
    Merge,
    /// Needs a cold tier.
    Offload,
    /// Needs a log archive, which also makes backups.
    Archive,
}

/// The nodes that reach a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// Each node with a replica.
    All,
    /// A leader, the controller, or the source of a move.
    One,
}

const POINTS: [(Trigger, Reach, &str); 10] = [
    (
        Trigger::Traffic,
        Reach::All,
        "log.before_write log.after_partial_write log.before_sync log.after_sync log.rotate \
         store.before_commit",
    ),
    (
        Trigger::Flush,
        Reach::All,
        "store.before_flush store.after_flush",
    ),
    (
        Trigger::Snapshot,
        Reach::One,
        "store.snapshot.file store.install.marker store.install.cleared store.install.ingested \
         store.install.before_clear_marker",
    ),
    (
        Trigger::Move,
        Reach::One,
        "controller.start controller.started controller.learner controller.learner_added \
         store.snapshot.file controller.switch controller.switched controller.voters \
         controller.voters_changed controller.finish controller.finished node.replica.leaving \
         node.replica.log_removed",
    ),
    (
        Trigger::Split,
        Reach::All,
        "shard.split shard.split_applied node.split.adopted",
    ),
    (
        Trigger::Split,
        Reach::One,
        "controller.split controller.split_told controller.finish_split controller.split_finished",
    ),
    (
        Trigger::Merge,
        Reach::All,
        "shard.prepared node.merge.persisted shard.merge_committing shard.merge_committed \
         node.merge.durable node.merge.log_removed",
    ),
    (
        Trigger::Merge,
        Reach::One,
        "shard.prepare shard.commit_merge controller.prepare_merge controller.merge_preparing \
         controller.prepare controller.prepared controller.persist controller.persisted \
         controller.commit_merge controller.merge_committing controller.commit \
         controller.committed controller.finish_merge controller.merge_finished",
    ),
    (
        Trigger::Offload,
        Reach::One,
        "cold.upload cold.uploaded cold.verified cold.offloaded cold.rehydrated cold.collect",
    ),
    (
        Trigger::Archive,
        Reach::One,
        "backup.chunk backup.part backup.copied archive.copied archive.checkpoint",
    ),
];

/// A crash at a failpoint.
#[derive(Debug, Clone, Copy)]
pub struct Crash {
    pub point: &'static str,
    pub trigger: Trigger,
    /// The node that flushes, needs a snapshot or gives away its replicas.
    node: u64,
    /// Each node crashes that reaches the point, and not only `node`.
    is_on_all_nodes: bool,
}

impl Crash {
    /// Returns a crash for each failpoint, on random nodes.
    pub fn all(nodes: &[u64], rng: &mut StdRng) -> Vec<Self> {
        let mut all = Vec::new();
        for (trigger, reach, points) in POINTS {
            all.extend(points.split_whitespace().map(|point| Self {
                point,
                trigger,
                node: *nodes.choose(rng).expect("there are nodes"),
                is_on_all_nodes: reach == Reach::One || rng.random(),
            }));
        }
        all
    }

    pub fn arm(self, cluster: &Cluster) -> Result<()> {
        let mut nodes = cluster.node_ids();
        nodes.retain(|node| self.is_on_all_nodes || *node == self.node);
        cluster.arm(&nodes, self.point)
    }

    /// Starts an operation that can lead to the point. Fails while another one runs.
    pub async fn provoke(self, cluster: &mut Cluster) -> Result<()> {
        let shards = cluster.wait_idle(Duration::ZERO).await?;
        let widest = shards
            .iter()
            .max_by_key(|shard| shard.slot_last - shard.slot_first);
        let widest = widest.context("there is no shard")?.shard_id;
        match self.trigger {
            Trigger::Traffic | Trigger::Archive => Ok(()),
            Trigger::Flush => cluster.flush_shard(widest, self.node).await.map(drop),
            Trigger::Snapshot => {
                let last = cluster.last_indexes(self.node).await?;
                cluster.kill9(self.node).await?;
                sleep(TRAFFIC_TIME).await;
                let purged = cluster.purge_beyond(self.node, &last, 1).await;
                cluster.spawn(self.node)?;
                purged?;
                cluster.wait_crash(SNAPSHOT_LIMIT).await
            }
            Trigger::Move => {
                let node = cluster.node_status(self.node).await?;
                if node.replicas_placed == 0 || node.state() == NodeState::Active {
                    activate(cluster).await?;
                }
                ensure!(node.replicas_placed > 0, "the node waits for replicas");
                let state = NodeState::Decommissioning;
                cluster.set_node_state(self.node, state).await
            }
            Trigger::Merge if shards.len() > 1 => cluster.merge(shards[0].shard_id).await.map(drop),
            Trigger::Split | Trigger::Merge => cluster.split(widest).await.map(drop),
            Trigger::Offload => {
                let group = format!("old-{}", now_ms());
                // The offload may never end once nodes have crashed.
                tokio::select! {
                    offloaded = tiers::offloaded_small_group(cluster, &group) => offloaded?,
                    crashed = cluster.wait_crash(OPERATION_LIMIT) => return crashed,
                };
                let author = tiers::api(cluster, "al")?;
                Ok(author.delete_message(group.as_str(), 2).await.map(drop)?)
            }
        }
    }
}

/// Makes all nodes active again.
pub async fn activate(cluster: &Cluster) -> Result<()> {
    for node in cluster.node_ids() {
        if cluster.node_status(node).await?.state() != NodeState::Active {
            cluster.set_node_state(node, NodeState::Active).await?;
        }
    }
    Ok(())
}

/// Crashes at each failpoint of these triggers in turn, and waits until all operations have ended.
pub async fn crash_at_each(cluster: &mut Cluster, load: &Load, triggers: &[Trigger]) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(carillon_tests::load::seed());
    let mut crashes = Crash::all(&cluster.node_ids(), &mut rng);
    crashes.retain(|crash| triggers.contains(&crash.trigger));
    for crash in crashes {
        println!("{crash:?}");
        crash.arm(cluster)?;
        let crashed = eventually(OPERATION_LIMIT, async || {
            if cluster.crashed_ids().is_empty() {
                crash.provoke(cluster).await?;
            }
            cluster.wait_crash(Duration::ZERO).await
        });
        crashed.await.context(crash.point)?;
        cluster.restart_crashed().await.context(crash.point)?;
        load.wait_progress().await.context(crash.point)?;
    }
    eventually(OPERATION_LIMIT, async || activate(cluster).await).await?;
    cluster.wait_idle(OPERATION_LIMIT).await.map(drop)
}

async fn survive(nodes: u64, triggers: &[Trigger]) {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(600);
    scenario.cluster = ClusterOptions {
        nodes,
        has_volumes: is_simulated(),
        ..ClusterOptions::with_short_logs(3)
    };
    if triggers.contains(&Trigger::Traffic) {
        // The log must fill a segment.
        scenario.load.text_bytes = 4_000;
    }
    scenario
        .run(async |cluster, load| crash_at_each(cluster, load, triggers).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_crashes() {
    let triggers = [Trigger::Traffic, Trigger::Flush];
    survive(3, &triggers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_splits_survive_crashes() {
    let triggers = [Trigger::Snapshot, Trigger::Split];
    survive(3, &triggers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_survive_crashes() {
    survive(4, &[Trigger::Move]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn merges_survive_crashes() {
    survive(3, &[Trigger::Merge]).await;
}
