//! The placement follows the cluster settings and the rules under load. No acknowledged message is
//! lost, duplicated or reordered.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::placement_rule::Subject;
use carillon_proto::admin::{
    CancelMoveRequest, MoveReplicaRequest, PlacementRule, PlanPlacementRequest, ShardState,
    ShardStatus, UpdateClusterSettingsRequest,
};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::load::Load;
use carillon_tests::rpc::assert_rejected;
use carillon_tests::scenario::Scenario;
use tokio::time::Instant;
use tonic::Code;

/// Time limit for the work after one change.
const CHANGE_LIMIT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 3;
const NODES: u64 = 5;
/// The node that gets all admin calls.
const ADMIN_NODE: u64 = 1;

fn request(edit: impl FnOnce(&mut UpdateClusterSettingsRequest)) -> UpdateClusterSettingsRequest {
    let mut request = UpdateClusterSettingsRequest::default();
    edit(&mut request);
    request
}

fn nodes(shard: &ShardStatus) -> Vec<u64> {
    let replicas = shard.placed_replicas.iter();
    replicas.map(|replica| replica.node_id).collect()
}

/// Waits until the status claims that nothing is left to do. Returns the shards.
async fn converged(cluster: &Cluster) -> Result<Vec<ShardStatus>> {
    eventually(CHANGE_LIMIT, async || {
        let work = cluster.overview(ADMIN_NODE).await?.placement;
        let is_done = work.as_ref().is_some_and(|work| work.converged);
        ensure!(is_done, "work remains: {work:?}");
        Ok(())
    })
    .await?;
    cluster.data_shards().await
}

async fn change(
    cluster: &Cluster,
    request: UpdateClusterSettingsRequest,
) -> Result<Vec<ShardStatus>> {
    let started = Instant::now();
    cluster.update_cluster_settings(request.clone()).await?;
    let shards = converged(cluster).await;
    let shards = shards.with_context(|| format!("after {request:?}"))?;
    let (count, took) = (shards.len(), started.elapsed());
    println!("converged with {count} shards after {took:?}");
    Ok(shards)
}

async fn change_replication_factor(cluster: &Cluster, load: &Load) -> Result<()> {
    for factor in [3, 5, 3] {
        let settings = request(|request| request.replication_factor = Some(factor));
        let dry_run = PlanPlacementRequest {
            settings: Some(settings.clone()),
            ..PlanPlacementRequest::default()
        };
        let mut admin = cluster.admin_of(NODES)?;
        let planned = admin.plan_placement(dry_run).await?.into_inner();
        ensure!(planned.moves.len() >= 2 * SHARDS as usize, "{planned:?}");
        for shard in change(cluster, settings).await? {
            ensure!(nodes(&shard).len() == factor as usize, "{shard:?}");
        }
        load.wait_progress().await?;
    }
    Ok(())
}

async fn double_the_shards_and_back(cluster: &Cluster, load: &Load) -> Result<()> {
    for count in [2 * SHARDS, SHARDS] {
        let shards = change(cluster, request(|request| request.shards_min = Some(count))).await?;
        ensure!(shards.len() == count as usize, "{shards:?}");
        load.wait_progress().await?;
    }
    Ok(())
}

/// A manager gives a user a shard of its own on the last node, and takes that back.
async fn follow_a_managed_rule(cluster: &Cluster, load: &Load) -> Result<()> {
    let mut users = load.conversations().values().flatten();
    let user = users.next().context("the load has no users")?;
    let mut managed = request(|request| request.manager = "ImCluster shop/chat".to_owned());
    managed.rules.push(PlacementRule {
        name: "vip".to_owned(),
        subject: Some(Subject::UserId(user.to_string())),
        node_ids: vec![NODES],
        isolate: true,
        ..PlacementRule::default()
    });
    let shards = change(cluster, managed.clone()).await?;
    let own = shards.iter().find(|shard| shard.rules == ["vip"]);
    let own = own.with_context(|| format!("no shard has the rule: {shards:?}"))?;
    let is_met = own.slot_first == own.slot_last && own.preferred_leader_node_id == NODES;
    ensure!(is_met, "{own:?}");
    load.wait_progress().await?;

    let mut admin = cluster.admin_of(ADMIN_NODE)?;
    let repeated = admin.update_cluster_settings(managed.clone()).await?;
    ensure!(
        !repeated.into_inner().changed,
        "a repeated call is a change"
    );
    let removal = request(|request| request.removed_rules = vec!["vip".to_owned()]);
    let outcome = admin.update_cluster_settings(removal).await;
    assert_rejected(outcome, Code::FailedPrecondition, "SETTING_MANAGED");
    let outcome = admin.move_replica(move_request(own, NODES)?).await;
    assert_rejected(outcome, Code::FailedPrecondition, "MOVE_NOT_POSSIBLE");

    managed.rules.clear();
    let shards = change(cluster, managed).await?;
    ensure!(shards.len() == SHARDS as usize, "{shards:?}");
    load.wait_progress().await
}

/// A move to any node that has no replica of the shard.
fn move_request(shard: &ShardStatus, source_node_id: u64) -> Result<MoveReplicaRequest> {
    let target = (1..=NODES).find(|node| !nodes(shard).contains(node));
    Ok(MoveReplicaRequest {
        shard_id: shard.shard_id,
        source_node_id,
        target_node_id: target.context("each node has a replica")?,
        force: false,
    })
}

async fn move_a_leader(cluster: &Cluster) -> Result<()> {
    let shards = change(cluster, request(|request| request.rebalance = Some(false))).await?;
    let requested = move_request(&shards[0], shards[0].preferred_leader_node_id)?;
    cluster.admin()?.move_replica(requested).await?;
    let is_moved = |shard: &ShardStatus| nodes(shard).contains(&requested.target_node_id);
    eventually(CHANGE_LIMIT, async || {
        let shard = cluster.data_shards().await?.swap_remove(0);
        let is_done = is_moved(&shard) && shard.state() == ShardState::Healthy;
        ensure!(is_done, "the replica has not moved: {shard:?}");
        Ok(())
    })
    .await?;
    let shards = converged(cluster).await?;
    ensure!(is_moved(&shards[0]), "the move was undone: {shards:?}");
    Ok(())
}

/// The move may be faster than its cancellation, so the answer tells what to expect.
async fn cancel_a_move(cluster: &Cluster) -> Result<()> {
    let shard = cluster.data_shards().await?.swap_remove(1);
    let requested = move_request(&shard, shard.preferred_leader_node_id)?;
    let mut admin = cluster.admin_of(ADMIN_NODE)?;
    admin.move_replica(requested).await?;
    let shard_id = shard.shard_id;
    let outcome = admin.cancel_move(CancelMoveRequest { shard_id }).await;
    let is_cancelled = match outcome {
        Ok(answer) => answer.into_inner().changed,
        Err(status) if status.code() == Code::FailedPrecondition => false,
        Err(status) => return Err(status.into()),
    };
    println!("the move was cancelled in time: {is_cancelled}");
    let after = converged(cluster).await?.swap_remove(1);
    let has_stayed = nodes(&after) == nodes(&shard);
    ensure!(has_stayed == is_cancelled, "{shard:?} became {after:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_grows_and_follows_settings_and_rules() {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(480);
    scenario.cluster = ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        ..ClusterOptions::with_short_logs(SHARDS)
    };
    scenario
        .run(async |cluster, load| {
            let three = request(|request| request.replication_factor = Some(3));
            let outcome = cluster.admin()?.update_cluster_settings(three).await;
            assert_rejected(outcome, Code::FailedPrecondition, "PLACEMENT_NOT_POSSIBLE");
            for _ in 1..NODES {
                cluster.join().await?;
            }
            converged(cluster).await?;
            change_replication_factor(cluster, load).await?;
            double_the_shards_and_back(cluster, load).await?;
            follow_a_managed_rule(cluster, load).await?;
            move_a_leader(cluster).await?;
            cancel_a_move(cluster).await?;
            load.wait_progress().await
        })
        .await;
}
