//! The application backend erases a user. The data leaves all answers at once, and all files by the
//! deadline, also with a node that is down, a lost segment, or a standby.

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials, text};
use carillon_proto::admin::{Pass, PassKind, ProblemKind};
use carillon_proto::v1::{self, ErasureState};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, RESTART_LIMIT};

use super::{BO_SAID, CY_SAID, MarkedCluster, is_in, markers};
use crate::archive::{archived, archived_since, now_ms, restored};
use crate::backup::{address, delete, try_backup};
use crate::standby::has;
use crate::tiers::{self, OFFLOAD_LIMIT, ORPHAN_TTL, admin, api};

const SHORT_DEADLINE: &str = "\n[store]\nerasure_deadline = \"10s\"\n";

fn backend(cluster: &Cluster) -> Result<BackendClient> {
    let addresses = cluster.client_addresses();
    Ok(BackendClient::new(&addresses, Credentials::default())?)
}

fn one_node(mut options: ClusterOptions) -> ClusterOptions {
    options.extra_config += SHORT_DEADLINE;
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 2);
    options
}

/// Requests an erasure, as an app does.
pub async fn request(cluster: &Cluster, user: &str) -> Result<v1::Erasure> {
    let user_id = user.to_owned();
    let response = backend(cluster)?
        .call(v1::EraseUserRequest { user_id })
        .await?;
    response.erasure.context("no erasure")
}

pub async fn erasure(cluster: &Cluster, user: &str) -> Result<v1::Erasure> {
    let user_id = user.to_owned();
    let response = backend(cluster)?
        .call(v1::GetErasureRequest { user_id })
        .await?;
    response.erasure.context("no erasure")
}

pub async fn wait_for(cluster: &Cluster, user: &str, state: ErasureState) -> Result<()> {
    eventually(OFFLOAD_LIMIT, async || {
        let erasure = erasure(cluster, user).await?;
        ensure!(erasure.state() == state, "{erasure:?}");
        Ok(())
    })
    .await
}

/// Waits until a node shows a pass of this kind that meets a condition, and returns it.
pub async fn wait_for_pass(
    cluster: &Cluster,
    kind: PassKind,
    condition: impl Fn(&Pass) -> bool,
) -> Result<Pass> {
    eventually(OFFLOAD_LIMIT, async || {
        let nodes = admin(cluster)?.list_nodes().await?;
        let all = nodes.into_iter().flat_map(|node| node.passes);
        let all = Vec::from_iter(all.filter(|pass| pass.kind() == kind));
        let found = all.iter().find(|pass| condition(pass)).cloned();
        found.with_context(|| format!("the passes are {all:?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_waits_for_a_node_that_is_down_and_is_overdue_meanwhile() -> Result<()> {
    let mut marked = MarkedCluster::start(SHORT_DEADLINE).await?;
    let (cluster, store) = (&mut marked.cluster, tempfile::tempdir()?);
    let earlier = try_backup(&admin(cluster)?, &address(&store), "earlier").await?;
    let compressed =
        markers::check_disks_before(cluster, &admin(cluster)?, marked.media.path()).await?;
    cluster.kill9(3).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await?;
    request(cluster, "cy").await?;
    wait_for(cluster, "cy", ErasureState::Hidden).await?;
    markers::check_calls(cluster, false).await?;

    cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::ErasureOverdue)
        .await?;
    let names_node = |pass: &Pass| pass.error.contains("node 3 does not answer");
    wait_for_pass(cluster, PassKind::FinishErasures, names_node).await?;
    ensure!(erasure(cluster, "cy").await?.state() == ErasureState::Hidden);

    // The node has not seen the erasure, and no longer updates its search index.
    let index = cluster.node(3).data_dir().join("search");
    ensure!(index.exists(), "node 3 has no search index");
    let env = &mut cluster.options_of(3).env;
    env.insert("CARILLON_NODE__SEARCH__ENABLED".into(), "false".into());
    cluster.restart(3).await?;
    wait_for(cluster, "cy", ErasureState::Finished).await?;

    ensure!(!index.exists(), "the unused search index is left");
    markers::check_disks_after(cluster, marked.media.path(), &compressed)?;
    ensure!(
        !is_in(marked.cold.path(), CY_SAID)?,
        "a segment has the erased message"
    );
    try_backup(&admin(cluster)?, &address(&store), "later").await?;
    delete(&admin(cluster)?, &store, &earlier).await?;
    ensure!(is_in(store.path(), BO_SAID)?, "the backup has no messages");
    ensure!(
        !is_in(store.path(), CY_SAID)?,
        "the backup has the erased message"
    );
    tiers::check(&api(cluster, "bo")?, &[]).await?;
    cluster.wait_no_problems().await
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_runs_until_a_lost_segment_is_repaired() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut options = tiers::options(&cold);
    options.extra_config += ORPHAN_TTL;
    let mut cluster = Cluster::start(one_node(options)).await?;
    tiers::offloaded_small_group(&cluster, "old").await?;
    let segment = eventually(OFFLOAD_LIMIT, async || {
        tiers::segments(cold.path())?.pop().context("no segment")
    })
    .await?;
    let content = std::fs::read(&segment)?;
    std::fs::remove_file(&segment)?;

    ensure!(request(&cluster, "al").await?.state() == ErasureState::Running);
    let user_id = "al".to_owned();
    let reactivated = backend(&cluster)?
        .call(v1::ReactivateUserRequest { user_id })
        .await;
    let reason = reactivated.as_ref().err().and_then(|error| error.reason());
    ensure!(reason == Some("ERASURE_RUNNING"), "{reactivated:?}");
    // It does not hold up the erasure of another user.
    request(&cluster, "stranger").await?;
    wait_for(&cluster, "stranger", ErasureState::Hidden).await?;
    cluster.kill_and_restart_all().await?;
    ensure!(erasure(&cluster, "al").await?.state() == ErasureState::Running);

    std::fs::write(&segment, content)?;
    ensure!(is_in(cold.path(), "old says")?, "the repair has no message");
    let waits = |pass: &Pass| pass.waits_for.contains("cold.orphan_ttl");
    wait_for_pass(&cluster, PassKind::FinishErasures, waits).await?;
    wait_for(&cluster, "al", ErasureState::Finished).await?;
    ensure!(
        !is_in(cold.path(), "old says")?,
        "a segment has an erased message"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_rewrites_its_files_without_a_command() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let source = Cluster::start(one_node(archived(&store, &cold))).await?;
    archived_since(&admin(&source)?, &store, 0).await?;
    api(&source, "cy")?
        .send("direct:cy,cy", text(CY_SAID))
        .await?;
    let archived_ms = archived_since(&admin(&source)?, &store, now_ms()).await?;

    let other_cold = tempfile::tempdir()?;
    let mut standby =
        Cluster::unstarted(one_node(restored(&store, &other_cold, "standby = true")))?;
    standby.spawn_all()?;
    has(&admin(&standby)?, archived_ms).await?;
    let marked = || markers::marked_files(standby.node(1).data_dir());
    ensure!(!marked()?.is_empty(), "the standby lacks the message");

    request(&source, "cy").await?;
    wait_for_pass(&standby, PassKind::RewriteFiles, |pass| {
        pass.finished_at_ms > 0
    })
    .await?;
    let left = marked()?;
    ensure!(left.is_empty(), "these files have the marker: {left:?}");
    Ok(())
}
