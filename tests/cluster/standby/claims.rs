//! After a failover there is one primary, wherever the claim can be read.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_auth::api_keys::Scope;
use carillon_client::admin_proto::{
    CancelDemotionRequest, DemotionPhase, PromoteRequest, PromotionMode,
};
use carillon_client::{Client, Range};
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions, http_get};
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::{ROLE_LIMIT, has, promote_standby, send, wait_demotion, wait_promoted};
use crate::archive::{archived, archived_since, now_ms, restored};
use crate::backup::{address, check_restore_fails, create_groups, group, timeline, try_backup};
use crate::tiers::{admin, api};

/// Longer than a source needs to find its standby, and a node to start.
const QUIET: Duration = Duration::from_secs(12);

/// Checks what each node tells load balancers. Its supervisor is told that it is ready.
pub(super) async fn check_web_port(cluster: &Cluster, expected: u16) -> Result<()> {
    cluster.wait_all_ready(ROLE_LIMIT).await?;
    for id in cluster.node_ids() {
        let address = &cluster.node(id).addresses().web;
        let (code, _) = http_get(address, "/readyz", rpc::CALL_LIMIT).await?;
        ensure!(code == expected, "node {id} answers {code}");
        let endpoint = rpc::endpoint(&cluster.node(id).addresses().client)?;
        let expected = match expected {
            200 => ServingStatus::Serving,
            _ => ServingStatus::NotServing,
        };
        eventually(ROLE_LIMIT, async || {
            let mut health = HealthClient::new(endpoint.connect().await?);
            let answer = health.check(HealthCheckRequest::default()).await?;
            let status = answer.into_inner().status();
            ensure!(status == expected, "node {id} is {status:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Checks that no node lets a user write, or read the outdated history.
pub async fn check_replaced(cluster: &Cluster) -> Result<()> {
    /// Followers learn of a commit some milliseconds after their leader.
    const FOLLOWERS_LIMIT: Duration = Duration::from_millis(500);
    wait_demotion(&admin(cluster)?, Some(DemotionPhase::Replaced)).await?;
    for address in cluster.client_addresses() {
        let page = eventually(FOLLOWERS_LIMIT, async || {
            let request = rpc::as_user("ann", rpc::list_request(&group("ann"), None));
            let page = rpc::chat(&address)?.list_messages(request).await;
            let is_rejected = matches!(&page, Err(status) if status.code() == Code::Unavailable);
            ensure!(is_rejected, "{address} still serves: {page:?}");
            Ok(page)
        });
        rpc::assert_rejected(page.await?, Code::Unavailable, "STANDBY");
        ensure!(
            !send(&address, "late").await?,
            "both clusters accept writes"
        );
    }
    check_web_port(cluster, 503).await
}

/// Tries to write at a node that starts, until it says that another cluster has taken over.
pub async fn check_no_write_until_replaced(address: &str) -> Result<()> {
    eventually(ROLE_LIMIT, async || {
        let request = rpc::send_request(&rpc::direct_id("ann", "bo"), "early", rpc::text("hello"));
        let sent = rpc::chat(address)?
            .send_message(rpc::as_user("ann", request))
            .await;
        let status = sent.expect_err("both clusters accept writes");
        ensure!(
            status.message().contains("has replaced this one"),
            "{status}"
        );
        Ok(())
    })
    .await
}

/// Checks that a standby cannot take over from a source that another cluster has replaced.
async fn check_failover_is_rejected(standby: &Cluster) -> Result<()> {
    let request = PromoteRequest {
        mode: PromotionMode::Failover.into(),
        source_deleted: false,
    };
    admin(standby)?.call(request).await?;
    standby
        .wait_problem(|problem| problem.message.contains("has taken over from the source"))
        .await?;
    ensure!(!send(&standby.client_addresses()[0], "second").await?);
    Ok(())
}

/// Checks that a stopped source does not start with a configuration that lacks its last section, the
/// log archive.
async fn check_start_without_archive(source: &mut Cluster) -> Result<()> {
    let mut originals = Vec::new();
    for id in source.node_ids() {
        let path = source.node(id).data_dir().with_file_name("node.toml");
        let text = std::fs::read_to_string(&path)?;
        std::fs::write(
            &path,
            text.split("[log_archive]").next().unwrap_or_default(),
        )?;
        originals.push((path, text));
    }
    source.spawn_all()?;
    source
        .wait_problem(|problem| problem.message.contains("has no [log_archive]"))
        .await?;
    ensure!(source.wait_ready(1, QUIET).await.is_err());
    for problem in source.problems().await? {
        ensure!(!problem.action.contains("recover-"), "{problem:?}");
    }
    source.kill_all().await?;
    Ok(originals
        .into_iter()
        .try_for_each(|(path, text)| std::fs::write(path, text))?)
}

/// A source with three nodes, and the store of its archive.
struct Source {
    cluster: Cluster,
    store: TempDir,
    /// The archive has the groups through this time.
    archived_ms: i64,
    cold_stores: Vec<TempDir>,
    /// Has the files of `store` during an outage.
    away: TempDir,
}

impl Source {
    async fn start() -> Result<Self> {
        let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let options = ClusterOptions {
            shards: 1,
            ..archived(&store, &cold)
        };
        let cluster = Cluster::start(options).await?;
        create_groups(&cluster).await?;
        // An idle source writes no checkpoint.
        let since_ms = now_ms();
        send(&cluster.client_addresses()[0], "archived").await?;
        Ok(Self {
            archived_ms: archived_since(&admin(&cluster)?, &store, since_ms).await?,
            cluster,
            store,
            cold_stores: vec![cold],
            away: tempfile::tempdir()?,
        })
    }

    async fn add_standby(&mut self) -> Result<Cluster> {
        let cold = tempfile::tempdir()?;
        let mut options = restored(&self.store, &cold, "standby = true");
        (options.nodes, options.replication_factor) = (1, 1);
        self.cold_stores.push(cold);
        let mut standby = Cluster::unstarted(options)?;
        standby.spawn_all()?;
        has(&admin(&standby)?, self.archived_ms).await?;
        sleep(QUIET).await;
        Ok(standby)
    }

    /// Replaces the directory of the store by a file, so that reads and writes fail.
    fn begin_outage(&self) -> Result<()> {
        std::fs::rename(self.store.path(), self.away.path().join("store"))?;
        Ok(std::fs::write(self.store.path(), "")?)
    }

    fn end_outage(&self) -> Result<()> {
        std::fs::remove_file(self.store.path())?;
        Ok(std::fs::rename(
            self.away.path().join("store"),
            self.store.path(),
        )?)
    }

    async fn wait_writable(&self, id: &str) -> Result<()> {
        let address = &self.cluster.client_addresses()[0];
        eventually(ROLE_LIMIT, async || {
            let request = rpc::send_request(&group("ann"), id, rpc::text("hello"));
            rpc::chat(address)?
                .send_message(rpc::as_user("ann", request))
                .await?;
            Ok(())
        })
        .await
    }

    /// Returns why the claims could not be deleted.
    async fn force(&self, standby_deleted: bool) -> Result<String> {
        let request = CancelDemotionRequest {
            force: true,
            standby_deleted,
        };
        let answer = admin(&self.cluster)?.call(request).await?;
        ensure!(answer.claim_ignored);
        Ok(answer.deletion_error)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn source_that_starts_after_a_failover_accepts_no_write() -> Result<()> {
    let mut source = Source::start().await?;
    // A file in place of the directory keeps a standby from writing there.
    let cluster_id = source.cluster.overview(1).await?.cluster_id;
    let claims = source.store.path().join(cluster_id).join("_claims");
    std::fs::write(&claims, "")?;
    let first = source.add_standby().await?;
    first
        .wait_problem(|problem| problem.message.contains("could not stop the source"))
        .await?;
    std::fs::remove_file(claims)?;
    let second = source.add_standby().await?;
    source.cluster.kill_all().await?;
    promote_standby(&first).await?;
    ensure!(send(&first.client_addresses()[0], "first").await?);

    check_start_without_archive(&mut source.cluster).await?;
    source.cluster.spawn_all()?;
    let address = &source.cluster.client_addresses()[0];
    check_no_write_until_replaced(address).await?;
    check_replaced(&source.cluster).await?;

    check_failover_is_rejected(&second).await?;

    drop((first, second));
    ensure!(source.force(true).await?.is_empty());
    source.wait_writable("again").await?;
    sleep(QUIET).await;
    ensure!(
        send(address, "still").await?,
        "the deleted cluster has stopped its source"
    );

    // Without a standby, the cluster starts during an outage again.
    source.begin_outage()?;
    source.cluster.kill_all().await?;
    source.cluster.spawn_all()?;
    source.wait_writable("alone").await?;
    let error = source.force(true).await?;
    ensure!(!error.is_empty(), "the call hides that the store fails");
    source.end_outage()
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_takes_the_role_of_the_replaced_cluster_only_at_its_promotion() -> Result<()> {
    let mut source = Source::start().await?;
    let standby = source.add_standby().await?;
    let old = source.cluster.overview(1).await?.cluster_id;
    // The claim belongs into the store of the archive, not into that of the backup.
    let (backups, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    try_backup(&admin(&source.cluster)?, &address(&backups), "").await?;
    let replacing = |id: &str| {
        let mut options = restored(&backups, &cold, &format!("replaces_cluster = \"{id}\""));
        options.extra_config += &format!("[log_archive]\nstore = \"{}\"\n", address(&source.store));
        (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
        options
    };
    for mistyped in [&old[..8], &old[1..]] {
        check_restore_fails(replacing(mistyped), &format!("did you mean {old}?")).await?;
    }
    let new = Cluster::start(replacing(&old)).await?;
    ensure!(timeline(&api(&new, "ann")?, &group("ann")).await?.len() == 2);
    ensure!(!send(&new.client_addresses()[0], "early").await?);
    check_web_port(&new, 503).await?;
    new.wait_problem(|problem| problem.action.contains("admin promote"))
        .await?;
    source.wait_writable("before").await?;

    admin(&new)?.call(PromoteRequest::default()).await?;
    ensure!(wait_promoted(&new).await?.claimed);
    ensure!(
        !send(&source.cluster.client_addresses()[0], "after").await?,
        "both clusters accept writes"
    );
    ensure!(send(&new.client_addresses()[0], "first").await?);
    new.wait_no_problems().await?;
    check_replaced(&source.cluster).await?;
    check_restore_fails(replacing(&old), "has taken over from it").await?;
    check_failover_is_rejected(&standby).await
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_of_the_store_stops_only_a_source_whose_nodes_were_all_down() -> Result<()> {
    let mut source = Source::start().await?;
    let standby = source.add_standby().await?;
    source.begin_outage()?;
    for id in source.cluster.node_ids() {
        source.cluster.kill9(id).await?;
        source.cluster.restart(id).await?;
    }
    source.wait_writable("rolled").await?;

    source.cluster.kill_all().await?;
    source.cluster.spawn_all()?;
    let ready = source.cluster.wait_ready(1, QUIET).await;
    ensure!(ready.is_err(), "the source has not waited for the claim");
    source
        .cluster
        .wait_problem(|problem| problem.message.contains("whether a standby has taken over"))
        .await?;
    source.force(false).await?;
    source.wait_writable("forced").await?;

    // The running source stops as soon as the store has the claim.
    ensure!(!promote_standby(&standby).await?.claimed);
    ensure!(send(&standby.client_addresses()[0], "first").await?);
    source.end_outage()?;
    check_replaced(&source.cluster).await?;
    let promotion = admin(&standby)?.get_cluster().await?.promotion;
    ensure!(promotion.is_some_and(|promotion| promotion.claimed));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn api_key_still_reads_a_replaced_cluster() -> Result<()> {
    let (bucket, secured) = (Bucket::start().await?, Arc::new(ClusterCredentials::new()?));
    let key = secured.server(&Scope::ALL)?;
    let options = ClusterOptions {
        shards: 1,
        extra_config: format!("\n[log_archive]\nstore = \"s3://{BUCKET}/archive\"\n"),
        env: bucket.environment(),
        secured: Some(secured.clone()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let backend = Client::builder(cluster.client_addresses())
        .user("ann")
        .credentials(secured.anonymous().token(key))
        .api()?;
    let id = Some("team".into());
    backend.create_group(id, "Team", &["bea"]).await?;

    let cluster_id = cluster.overview(1).await?.cluster_id;
    let claim = br#"{"cluster_id": "other"}"#.to_vec();
    bucket.put(&format!("archive/{cluster_id}/_claims/primary.json"), claim);
    eventually(ROLE_LIMIT, async || {
        for id in cluster.node_ids() {
            let demotion = cluster.overview(id).await?.demotion;
            ensure!(demotion.is_some_and(|one| one.phase() == DemotionPhase::Replaced));
        }
        Ok(())
    })
    .await?;
    let page = backend.list_messages("team", Range::seqs([1])).await?;
    ensure!(page.messages.len() == 1, "{page:?}");
    Ok(())
}
