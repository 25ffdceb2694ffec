//! A standby cluster replicates another cluster from its log archive within seconds, and serves
//! reads. A switchover loses nothing, and a failover only what came after its last checkpoint.

pub mod claims;
mod figures;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::ChunkName;
use carillon_client::admin_proto::{
    CancelDemotionRequest, DemoteRequest, DemotionPhase, Problem, PromoteRequest, Promotion,
    PromotionMode, Standby, UpdateClusterSettingsRequest,
};
use carillon_client::{AdminClient, Client, ConversationId, text};
use carillon_tests::harness::{Cluster, ClusterOptions, MergeEnd};
use carillon_tests::load::Load;
use carillon_tests::push::{Answer, FakeDevice, FakeProviders, Provider};
use carillon_tests::scenario::Scenario;
use carillon_tests::verify::verify_again;
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::Code;

use super::archive::{
    Writers, archived, archived_since, are_there, checkpoint_file, now_ms, restored, window,
};
use super::backup::{
    USERS, address, check_unread_counts, create_groups, files_in, group, part_with_deltas,
    timeline, try_backup,
};
use super::tiers::{self, GROUP, OFFLOAD_LIMIT, admin, api, wait_offloaded};

/// Time limit until the standby has what the archive has, including the load of a base backup.
const FOLLOW_LIMIT: Duration = Duration::from_secs(40);
/// Time limit of a promotion or a demotion.
const ROLE_LIMIT: Duration = Duration::from_secs(60);
/// In virtual time, a client without pauses would send thousands of messages a second.
const SEND_INTERVAL: Duration = Duration::from_millis(40);
/// How long a client sends before the demotion.
const SEND_BEFORE_DEMOTION: Duration = Duration::from_secs(1);
/// Twice the default of `push.delay`: a standby that sends notifications would have sent one.
const PUSH_QUIET: Duration = Duration::from_secs(6);
/// The first shards of the source in the switchover.
const SHARDS: usize = 4;

/// Waits until the standby has everything up to this time.
pub(super) async fn has(admin: &AdminClient, archived_ms: i64) -> Result<Standby> {
    eventually(FOLLOW_LIMIT, async || {
        let standby = admin.get_cluster().await?.standby.context("no standby")?;
        let has_all = standby.replicated_through_ms >= archived_ms;
        ensure!(has_all, "{standby:?} has not reached {archived_ms}");
        Ok(standby)
    })
    .await
}

/// Waits until the standby has everything that the source has now.
async fn catch_up(source: &Cluster, standby: &Cluster, store: &TempDir) -> Result<()> {
    let archived_ms = archived_since(&admin(source)?, store, now_ms()).await?;
    has(&admin(standby)?, archived_ms).await.map(drop)
}

/// Promotes a standby by a failover, and waits until that is complete.
pub(super) async fn promote_standby(standby: &Cluster) -> Result<Promotion> {
    let admin = admin(standby)?;
    let request = PromoteRequest {
        mode: PromotionMode::Failover.into(),
        source_deleted: false,
    };
    ensure!(admin.call(request).await?.changed);
    let promotion = wait_promoted(standby).await?;
    ensure!(!admin.call(request).await?.changed);
    Ok(promotion)
}

/// Waits until all nodes of a standby know that it is promoted, and are ready.
pub(super) async fn wait_promoted(standby: &Cluster) -> Result<Promotion> {
    let promotion = eventually(ROLE_LIMIT, async || {
        let mut promotion = None;
        for node in standby.node_ids() {
            let cluster = standby.overview(node).await?;
            ensure!(cluster.standby.is_none(), "{:?}", cluster.standby);
            promotion = Some(cluster.promotion.context("no promotion")?);
        }
        promotion.context("no node")
    })
    .await?;
    standby.wait_all_ready(ROLE_LIMIT).await?;
    Ok(promotion)
}

/// Waits until the demotion is in this phase, or has ended.
pub(super) async fn wait_demotion(admin: &AdminClient, phase: Option<DemotionPhase>) -> Result<()> {
    eventually(ROLE_LIMIT, async || {
        let demotion = admin.get_cluster().await?.demotion;
        let now = demotion.as_ref().map(|demotion| demotion.phase());
        ensure!(now == phase, "{demotion:?} is not {phase:?}");
        Ok(())
    })
    .await
}

/// Sends a message to Ann's group through a node, without a retry. Returns false if the cluster is
/// a standby or demoted.
async fn send(address: &str, id: &str) -> Result<bool> {
    let request = rpc::send_request(&group("ann"), id, rpc::text("hello"));
    let sent = rpc::chat(address)?
        .send_message(rpc::as_user("ann", request))
        .await;
    if sent.is_ok() {
        return Ok(true);
    }
    rpc::assert_rejected(sent, Code::Unavailable, "STANDBY");
    Ok(false)
}

/// Checks that each node of a standby serves reads, also of old messages, and rejects writes.
async fn check_read_only(standby: &Cluster) -> Result<()> {
    for address in standby.client_addresses() {
        let bo = Client::builder([address.clone()]).user("bo").api()?;
        let page = bo
            .list_messages(GROUP, carillon_client::Range::seqs([2]))
            .await?;
        tiers::is_right(2, page.messages.first().context("no message")?, &[])?;
        ensure!(
            !send(&address, "rejected").await?,
            "{address} accepts writes"
        );
    }
    claims::check_web_port(standby, 503).await?;
    check_unread_counts(standby).await
}

/// The source offloads, splits and merges under load, while nodes of the standby are killed.
async fn follow(source: &Cluster, standby: &mut Cluster, store: &TempDir) -> Result<()> {
    let source_admin = admin(source)?;
    archived_since(&source_admin, store, 0).await?;
    let from_ms = window(&source_admin, &address(store)).await?.from_ms;
    standby.spawn_all()?;
    has(&admin(standby)?, 1).await?;
    let shards = standby.data_shards().await?;
    for node in standby.node_ids() {
        let replicas = shards.iter().flat_map(|shard| &shard.replicas);
        let here = replicas.filter(|replica| replica.node_id == node).count();
        ensure!(here < SHARDS, "node {node} has all data: {shards:?}");
    }

    tiers::import(source).await?;
    wait_offloaded(source).await?;
    create_groups(source).await?;
    source.split(1).await?;
    let leader = standby.overview(1).await?.meta_leader_node_id.max(1);
    standby.kill9(leader).await?;
    source.wait_split(SHARDS + 1, FOLLOW_LIMIT).await?;
    catch_up(source, standby, store).await?;
    standby.spawn(leader)?;
    standby.wait_split(SHARDS + 1, FOLLOW_LIMIT).await?;

    let absorbed = source.merge(3).await?;
    let end = source.wait_merge(3, absorbed, FOLLOW_LIMIT).await?;
    ensure!(end == MergeEnd::Merged, "{end:?}");
    standby.kill_and_restart_all().await?;
    catch_up(source, standby, store).await?;
    standby.wait_split(SHARDS, FOLLOW_LIMIT).await?;
    let archive = window(&source_admin, &address(store)).await?;
    ensure!(archive.from_ms == from_ms, "the merge has left a gap");
    super::erasure::check_standby(source, standby).await?;
    check_read_only(standby).await
}

/// Demotes a cluster under load, with a crash of the node that does it, and cancels that.
async fn demote_and_resume(source: &mut Cluster, load: &Load) -> Result<()> {
    let admin = admin(source)?;
    source.arm(&source.node_ids(), "demotion.step")?;
    // The node may crash before it answers.
    let _ = admin.call(DemoteRequest {}).await;
    source.wait_crash(ROLE_LIMIT).await?;
    source.restart_crashed().await?;
    wait_demotion(&admin, Some(DemotionPhase::Demoted)).await?;
    admin.call(CancelDemotionRequest::default()).await?;
    wait_demotion(&admin, None).await?;
    load.wait_progress().await
}

/// Sends until the cluster is demoted. Returns the ids of the acknowledged messages.
async fn send_until_demoted(address: &str) -> Result<Vec<String>> {
    let mut acknowledged = Vec::new();
    loop {
        let id = format!("m{}", acknowledged.len());
        if !send(address, &id).await? {
            return Ok(acknowledged);
        }
        acknowledged.push(id);
        sleep(SEND_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_loses_nothing() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let other_cold = tempfile::tempdir()?;
    let mut standby = Cluster::unstarted(ClusterOptions {
        nodes: 4,
        ..restored(&store, &other_cold, "standby = true")
    })?;
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(300);
    scenario.cluster = archived(&store, &cold);
    scenario.cluster.shards = SHARDS as u32;
    let run = scenario.run_and_keep(async |source, load| {
        follow(source, &mut standby, &store).await?;
        demote_and_resume(source, load).await
    });
    let (source, history) = run.await;
    let switched = switch_over(&source, &mut standby).await;
    // The clusters print their logs when they are dropped by a panic.
    switched.expect("the switchover failed");
    verify_again(&standby, &history).await?;
    check_unread_counts(&standby).await?;
    tiers::check(&api(&standby, "bo")?, &[]).await
}

/// Switches over, with a crash of the standby between its claim and its promotion.
async fn switch_over(source: &Cluster, standby: &mut Cluster) -> Result<()> {
    let (source_admin, standby_admin) = (admin(source)?, admin(standby)?);
    let generation = source_admin.get_cluster().await?.history_generation;
    standby.arm(&standby.node_ids(), "standby.claimed")?;
    let request = PromoteRequest {
        mode: PromotionMode::Switchover.into(),
        source_deleted: false,
    };
    standby_admin.call(request).await?;
    let demote = async {
        sleep(SEND_BEFORE_DEMOTION).await;
        source_admin.call(DemoteRequest {}).await
    };
    let (old, new) = (source.client_addresses(), standby.client_addresses());
    let (acknowledged, demoted) = tokio::join!(send_until_demoted(&old[0]), demote);
    demoted?;
    let acknowledged = acknowledged?;
    // Each leader of the standby crashes after the claim, so only the claim keeps the source from
    // resuming. The source knows of it or finds it, and rejects even a forced call.
    standby.wait_crash(ROLE_LIMIT).await?;
    let forced = CancelDemotionRequest {
        force: true,
        standby_deleted: false,
    };
    let answer = format!("{:?}", source_admin.call(forced).await);
    ensure!(answer.contains("has replaced this one"), "{answer}");
    wait_demotion(&source_admin, Some(DemotionPhase::Replaced)).await?;
    standby.restart_crashed().await?;

    let promotion = wait_promoted(standby).await?;
    standby.wait_all_leaders(ROLE_LIMIT).await?;
    ensure!(send(&new[0], "first").await?, "the standby rejects writes");
    ensure!(promotion.lossless, "{promotion:?}");
    let promoted = standby_admin.get_cluster().await?;
    ensure!(promoted.history_generation == generation, "{promoted:?}");
    let messages = timeline(&api(standby, "bea")?, &group("ann")).await?;
    // The group begins with a system message.
    let ids = messages
        .iter()
        .skip(1)
        .map(|message| &*message.client_message_id);
    let (ids, expected) = (Vec::from_iter(ids), acknowledged.iter().map(String::as_str));
    let expected = Vec::from_iter(expected.chain(["first"]));
    ensure!(ids == expected, "{ids:?} are not {expected:?}");
    claims::check_replaced(source).await?;
    claims::check_web_port(standby, 200).await
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_follows_a_merge_while_one_of_three_nodes_is_down() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = archived(&store, &cold);
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 2);
    let source = Cluster::start(options).await?;
    let base_ms = archived_since(&admin(&source)?, &store, 0).await?;
    let other_cold = tempfile::tempdir()?;
    let mut standby = Cluster::unstarted(restored(&store, &other_cold, "standby = true"))?;
    standby.spawn_all()?;
    has(&admin(&standby)?, base_ms).await?;
    standby.wait_all_ready(ROLE_LIMIT).await?;
    let soon = UpdateClusterSettingsRequest {
        unavailable_after_s: Some(2),
        ..UpdateClusterSettingsRequest::default()
    };
    standby.update_cluster_settings(soon).await?;
    standby.kill9(3).await?;

    let absorbed = source.merge(1).await?;
    let end = source.wait_merge(1, absorbed, FOLLOW_LIMIT).await?;
    ensure!(end == MergeEnd::Merged, "{end:?}");
    let merged_ms = now_ms();
    create_groups(&source).await?;
    let archived_ms = archived_since(&admin(&source)?, &store, merged_ms).await?;
    has(&admin(&standby)?, archived_ms).await?;

    standby.restart(3).await?;
    standby.wait_placed(3, 1..=1, FOLLOW_LIMIT).await?;
    standby.check_checksums(OFFLOAD_LIMIT).await
}

/// Gives Eva a target and a message. Its notification stays pending, because the provider fails.
async fn leave_notification(source: &Cluster, providers: &FakeProviders) -> Result<FakeDevice> {
    let phone = providers.device(Provider::WebPush)?;
    phone.answer(Answer::Error(503, "Unavailable"));
    api(source, "eva")?.call(phone.request("phone")).await?;
    let direct = ConversationId::direct("eva", "fay");
    api(source, "fay")?.send(direct, text("pending")).await?;
    Ok(phone)
}

/// Promotes a standby whose source is gone. Only then does it send the pending notification.
async fn promote_and_notify(standby: &Cluster, phone: &FakeDevice) -> Result<Promotion> {
    phone.answer(Answer::Accept);
    sleep(PUSH_QUIET).await;
    let early = phone.notifications()?;
    ensure!(early.is_empty(), "the standby has sent {early:?}");
    let promotion = promote_standby(standby).await?;
    eventually(ROLE_LIMIT, async || {
        let all = phone.notifications()?;
        ensure!(
            all.iter().any(|one| one.text == "pending"),
            "the phone has only {all:?}"
        );
        Ok(())
    })
    .await?;
    Ok(promotion)
}

/// Checks that a standby that needs a base backup does not delete its state for a damaged one.
async fn check_damaged_base(
    source: &AdminClient,
    standby: &mut Cluster,
    store: &TempDir,
) -> Result<()> {
    standby.kill_all().await?;
    try_backup(source, &address(store), "damaged").await?;
    let is_new_chunk = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        path.iter().any(|part| part == "damaged") && name.and_then(ChunkName::parse).is_some()
    };
    let chunk = files_in(store.path())?.into_iter().find(is_new_chunk);
    let chunk = chunk.context("the backup has no file of its own")?;
    std::fs::write(&chunk, vec![0; chunk.metadata()?.len().try_into()?])?;
    standby.spawn_all()?;
    standby.wait_all_ready(ROLE_LIMIT).await?;
    let keeps_state =
        |problem: &Problem| problem.message.contains("a failover has the data through");
    standby.wait_problem(keeps_state).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_recovers_from_a_gap_and_fails_over_at_a_checkpoint() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let providers = FakeProviders::start().await?;
    let with_push = |mut options: ClusterOptions| {
        options.extra_config += &providers.config("");
        options
    };
    let source = Cluster::start(with_push(archived(&store, &cold))).await?;
    let source_admin = admin(&source)?;
    archived_since(&source_admin, &store, 0).await?;
    let other_cold = tempfile::tempdir()?;
    let options = with_push(restored(&store, &other_cold, "standby = true"));
    let mut standby = Cluster::unstarted(options)?;
    standby.spawn_all()?;
    create_groups(&source).await?;
    super::filters::add_one(&source).await?;
    // These groups change little, so the backup after the gap has deltas for them.
    let (quiet, zoe) = (["quiet-1", "quiet-2", "quiet-3"], api(&source, "zoe")?);
    for id in quiet {
        zoe.create_group(Some(id.into()), id, &["zed"]).await?;
        zoe.send(id, text("long ".repeat(600))).await?;
    }
    try_backup(&source_admin, &address(&store), "a-base").await?;
    let writers = Writers::start(&source)?;
    catch_up(&source, &standby, &store).await?;

    // The archive loses a checkpoint that the standby needs.
    standby.kill_all().await?;
    let lost_ms = archived_since(&source_admin, &store, now_ms()).await?;
    let lost = checkpoint_file(store.path(), lost_ms)?;
    std::fs::remove_file(lost.context("the checkpoint has no file")?)?;
    standby.spawn_all()?;
    standby.wait_all_ready(ROLE_LIMIT).await?;
    standby
        .wait_problem(|problem| problem.message.contains("has a gap"))
        .await?;
    check_damaged_base(&source_admin, &mut standby, &store).await?;
    for id in quiet {
        zoe.send(id, text("short")).await?;
    }
    let backup = try_backup(&source_admin, &address(&store), "after-the-gap").await?;
    part_with_deltas(&store, &backup)?;
    catch_up(&source, &standby, &store).await?;
    for id in quiet {
        ensure!(timeline(&api(&standby, "zoe")?, id).await? == timeline(&zoe, id).await?);
    }

    let generation = source_admin.get_cluster().await?.history_generation;
    let phone = leave_notification(&source, &providers).await?;
    let archived_ms = archived_since(&source_admin, &store, now_ms()).await?;
    let written = writers.stop().await?;
    drop(source);
    let promotion = promote_and_notify(&standby, &phone).await?;
    ensure!(send(&standby.client_addresses()[0], "first").await?);
    super::filters::check_kept(&standby).await?;
    let through_ms = promotion.replicated_through_ms;
    ensure!(
        !promotion.lossless && through_ms >= archived_ms,
        "{promotion:?}"
    );
    let promoted = standby.overview(1).await?;
    ensure!(promoted.history_generation != generation, "{promoted:?}");
    for user in USERS {
        let all = &written[user];
        for (one, is_there) in all.iter().zip(are_there(&standby, user, all).await?) {
            let (is_before, is_after) =
                (one.acknowledged_ms < through_ms, one.began_ms > through_ms);
            ensure!(is_there || !is_before, "{user}'s {} is lost", one.says);
            ensure!(!is_there || !is_after, "{user}'s {} is too late", one.says);
        }
    }
    check_unread_counts(&standby).await?;
    standby.check_checksums(OFFLOAD_LIMIT).await
}
