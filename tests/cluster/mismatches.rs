//! A configuration that contradicts the data is a problem, destroys nothing, and can be corrected.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::admin::{Problem, ProblemKind, Severity};
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use carillon_tests::harness::{Cluster, ClusterOptions, copy_files};
use carillon_tests::rpc;
use tonic::Code;

use super::media::{self, picture};
use super::tiers::{self, GROUP, api};

/// Three times `cold.scan_interval`.
const SOME_SCANS: Duration = Duration::from_secs(3);

/// Restarts all nodes with `head` before their configuration, and `new` in place of `old`.
async fn reconfigure(cluster: &mut Cluster, head: &str, old: &str, new: &str) -> Result<()> {
    for id in cluster.node_ids() {
        let path = cluster.node(id).data_dir().with_file_name("node.toml");
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(old), "{text}");
        fs::write(path, format!("{head}{}", text.replace(old, new)))?;
    }
    cluster.kill_and_restart_all().await
}

/// Waits until the status says to set each of these stores again.
async fn wait_missed(cluster: &Cluster, urls: &[String]) -> Result<()> {
    for url in urls {
        let names_store = |problem: &Problem| {
            problem.kind() == ProblemKind::StoreMismatch
                && problem.severity() == Severity::Critical
                && problem.action.contains(url)
        };
        cluster.wait_problem(names_store).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_origin_and_stores_are_reported_and_can_be_corrected() -> Result<()> {
    let (cold, files) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (new_cold, new_files) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let right = tiers::options(&cold).extra_config + &media::config(files.path());
    let other = tiers::options(&new_cold).extra_config + &media::config(new_files.path());
    let urls = [&cold, &files].map(|store| format!("file://{}", store.path().display()));
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 2,
        extra_config: right.clone(),
        ..ClusterOptions::default()
    })
    .await?;
    tiers::import(&cluster).await?;
    tiers::wait_offloaded(&cluster).await?;
    let al = api(&cluster, "al")?;
    let file = al.upload("a.png", "image/png", 3, &b"abc"[..]).await?;
    al.send(GROUP, picture(&file.url, file.size_bytes)).await?;

    let restore = "\n[restore]\nstore = \"file:///backups\"\n";
    reconfigure(&mut cluster, "", &right, restore).await?;
    cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::OriginMismatch)
        .await?;
    wait_missed(&cluster, &urls).await?;

    // Without this directory, the store would only count as unreachable.
    let segments = new_cold.path().join("segments");
    fs::create_dir(&segments)?;
    reconfigure(&mut cluster, "", restore, &other).await?;
    wait_missed(&cluster, &urls).await?;
    let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let old = rpc::list_request(GROUP, Some(Start::AfterSeq(99)));
    let answer = chat.list_messages(rpc::as_user("bo", old)).await;
    rpc::assert_rejected(answer, Code::Unavailable, "COLD_TIER_UNAVAILABLE");
    let upload = v1::CreateUploadRequest {
        mime_type: "image/png".to_owned(),
        size_bytes: 3,
    };
    let upload = chat.create_upload(rpc::as_user("al", upload)).await;
    ensure!(upload.is_err(), "a file may go to the wrong store");
    tiers::small_group(&cluster, "late").await?;
    tokio::time::sleep(SOME_SCANS).await;
    let offloaded = fs::read_dir(&segments)?.count();
    ensure!(offloaded == 0, "messages went to the wrong store");
    let problems = cluster.problems().await?;
    let is_loss = |problem: &Problem| problem.kind() == ProblemKind::SegmentLost;
    ensure!(!problems.iter().any(is_loss), "{problems:#?}");

    // The segments move to the new store, and the files are abandoned.
    copy_files(cold.path(), new_cold.path())?;
    let abandoned = format!("abandoned_stores = [\"{}\"]\n", urls[1]);
    reconfigure(&mut cluster, &abandoned, &other, &other).await?;
    cluster.wait_no_problems().await?;
    tiers::check(&api(&cluster, "bo")?, &[]).await?;
    let al = api(&cluster, "al")?;
    al.upload("b.png", "image/png", 3, &b"abc"[..]).await?;
    Ok(())
}
