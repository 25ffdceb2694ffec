//! A follower that needs log entries which are already purged gets a snapshot.

use std::time::Duration;

use anyhow::ensure;
use carillon_proto::admin::{ProblemKind, UpdateClusterSettingsRequest};
use carillon_tests::eventually;
use carillon_tests::harness::{
    Cluster, ClusterOptions, RESTART_LIMIT, SmallDisk, http_get, may_mount,
};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;

/// Few shards, so that each has traffic. No log entries are retained after a flush, so that a short
/// absence is long enough.
const SHARDS: u32 = 4;
const CONFIG: &str = "\n[log]\nretained_entries_max = 0\n";
/// With long texts, the nodes flush and purge every second.
const FLUSHING_CONFIG: &str = "\n[log]\nretained_entries_max = 10\nflush_after_bytes = 100000\n";
/// Minimum number of messages that the follower misses.
const MISSED_MESSAGES: u64 = 100;
/// Log entries of one shard that the follower misses: more than a ready node may lag. On a slow
/// machine, one entry contains many messages.
const MISSED_ENTRIES: u64 = 300;
/// Time limit for `MISSED_MESSAGES`.
const PROGRESS_LIMIT: Duration = Duration::from_secs(10);
/// Large messages, so that a snapshot takes a while at the slowest rate.
const LONG_TEXT_BYTES: usize = 8_000;
const SLOW_KIB_PER_S: u32 = 64;
const FAST_KIB_PER_S: u32 = 65_536;
const PROBE_LIMIT: Duration = Duration::from_secs(2);

fn options() -> ClusterOptions {
    ClusterOptions {
        shards: SHARDS,
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    }
}

/// Kills a node, and waits until log entries that it needs are purged.
async fn leave_behind(cluster: &mut Cluster, load: &Load, victim: u64) -> anyhow::Result<()> {
    let last = cluster.last_indexes(victim).await?;
    cluster.kill9(victim).await?;
    let mut missed = 0;
    while missed <= MISSED_ENTRIES {
        load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
            .await?;
        let now = cluster.last_indexes(victim % 3 + 1).await?;
        let of_each = last
            .iter()
            .filter_map(|(shard, last)| Some(now.get(shard)?.saturating_sub(*last)));
        missed = of_each.max().unwrap_or(0);
    }
    cluster.purge_beyond(victim, &last, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_gets_snapshot_when_log_is_purged() {
    let mut scenario = Scenario::standard();
    scenario.cluster = options();
    let victim = 2;
    if may_mount() {
        // A disk that is smaller than the space that snapshots leave free on large disks.
        scenario.cluster.small_disks = vec![SmallDisk {
            node: victim,
            size_bytes: 200 << 20,
        }];
    }
    scenario
        .run(async |cluster, load| {
            leave_behind(cluster, load, victim).await?;
            cluster.restart(victim).await?;
            load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
                .await
        })
        .await;
}

/// The node is not ready and the cluster is not healthy while it catches up, however long that takes.
/// The leaders flush meanwhile, and still send each snapshot only once.
#[tokio::test(flavor = "multi_thread")]
async fn readiness_requires_caught_up_replicas() {
    let mut scenario = Scenario::standard();
    scenario.cluster = options();
    scenario.cluster.extra_config = FLUSHING_CONFIG.to_owned();
    scenario.load.text_bytes = LONG_TEXT_BYTES;
    scenario
        .run(async |cluster, load| {
            let victim = 2;
            leave_behind(cluster, load, victim).await?;
            snapshots_of(cluster, SLOW_KIB_PER_S).await?;
            cluster.spawn(victim)?;
            let address = &cluster.node(victim).addresses().http;
            eventually(RESTART_LIMIT, async || {
                let (code, body) = http_get(address, "/readyz", PROBE_LIMIT).await?;
                assert_ne!(code, 200, "the node is ready without its snapshots");
                ensure!(body.contains("lagging replicas"), "{body}");
                Ok(())
            })
            .await?;
            load.wait_acknowledged(2 * MISSED_MESSAGES, 2 * PROGRESS_LIMIT)
                .await?;
            let problems = cluster.problems().await?;
            let mut kinds = problems.iter().map(|problem| problem.kind());
            ensure!(
                kinds.any(|kind| kind == ProblemKind::ShardUnderReplicated),
                "{problems:?}"
            );
            snapshots_of(cluster, FAST_KIB_PER_S).await?;
            cluster.wait_ready(victim, RESTART_LIMIT).await?;
            load.wait_acknowledged(MISSED_MESSAGES, PROGRESS_LIMIT)
                .await?;
            let installed = cluster
                .node(victim)
                .log_text()
                .matches("installing snapshot")
                .count();
            // The meta group may need one, too.
            ensure!(
                (1..=SHARDS as usize + 1).contains(&installed),
                "{installed} snapshots"
            );
            let metrics = cluster.metrics(1).await? + &cluster.metrics(3).await?;
            let changes = metrics.lines().filter_map(|line| {
                line.strip_prefix("carillon_leader_changes_total ")?
                    .parse::<u32>()
                    .ok()
            });
            ensure!(
                changes.sum::<u32>() > SHARDS,
                "the other nodes have led each group"
            );
            Ok(())
        })
        .await;
}

/// Sets the rate at which nodes send snapshots.
async fn snapshots_of(cluster: &Cluster, kib_per_s: u32) -> anyhow::Result<()> {
    let change = UpdateClusterSettingsRequest {
        snapshot_kib_per_s_max: Some(kib_per_s),
        ..UpdateClusterSettingsRequest::default()
    };
    cluster.update_cluster_settings(change).await
}
