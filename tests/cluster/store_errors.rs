//! An object store that fails a quarter of all requests. Clients can chat, no data is lost, and the
//! content of the store is correct in the end.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use carillon_client::admin_proto::ListBackupsRequest;
use carillon_client::{Api, ClientError, Range, text};
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::load::seed;
use carillon_tests::scenario::Scenario;
use tokio::time::Instant;

use super::archive::{ARCHIVE_LIMIT, archived_in, now_ms};
use super::backup::{timeline, try_backup, verify};
use super::standby::{has, promote_standby};
use super::tiers::{self, GROUP, MESSAGES, OFFLOAD_LIMIT, admin, api, wait_offloaded};

/// How long old messages are read while the store fails.
const READS_FOR: Duration = Duration::from_secs(10);
/// Number of messages in each read.
const PAGE: u32 = 200;
/// Time limit for a backup, including its retries.
const BACKUP_LIMIT: Duration = Duration::from_secs(60);
const BACKUPS: &str = "s3://chat/backups";
/// Messages that a standby gets by log replay.
const LATER: usize = 40;
/// Maximum time without an acknowledgement: much longer than any with a healthy store.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Reads old messages from all parts of the history. Returns the number of correct answers, and of
/// errors that say that the messages are unavailable.
async fn read(reader: &Api) -> Result<(u32, u32)> {
    let (mut right, mut rejected) = (0, 0);
    let deadline = Instant::now() + READS_FOR;
    let mut from = 2;
    while Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
        from = (from + 7 * u64::from(PAGE)) % (MESSAGES - u64::from(PAGE)) + 2;
        let range = Range::forward_from(from).limit(PAGE);
        match reader.list_messages(GROUP, range).await {
            Ok(page) => {
                right += 1;
                for (seq, message) in (from..).zip(&page.messages) {
                    tiers::is_right(seq, message, &[])?;
                }
            }
            Err(ClientError::Unavailable { .. } | ClientError::Timeout { .. }) => rejected += 1,
            Err(error) if error.reason() == Some("COLD_TIER_UNAVAILABLE") => rejected += 1,
            Err(error) => bail!("{from}: {error}"),
        }
    }
    Ok((right, rejected))
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tolerates_object_store_errors() {
    let bucket = Bucket::start().await.expect("there is a free port");
    let mut scenario = Scenario::standard();
    bucket.fail(scenario.load.seed);
    let backups = format!("s3://{BUCKET}/backups");
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions {
        extra_config: format!(
            "\n[cold]\nstore = \"s3://{BUCKET}/old\"\nscan_interval = \"1s\"\nhot_entries_min = 10\n\
             cache_bytes = 0\ndisk_cache_bytes = 0\nbatch_linger = \"0s\"\n\
             \n[log_archive]\nstore = \"{backups}\"\ninterval = \"500ms\"\n"
        ),
        env: bucket.environment(),
        ..ClusterOptions::default()
    };
    scenario
        .run(async |cluster, load| {
            tiers::import(cluster).await?;
            wait_offloaded(cluster).await?;
            let reader = api(cluster, "bo")?;
            let (right, rejected) = read(&reader).await?;
            println!("old messages: {right} reads succeeded, {rejected} failed");
            ensure!(
                right > rejected,
                "{right} reads succeeded, {rejected} failed"
            );
            let back_up = async || Ok(try_backup(&admin(cluster)?, &backups, "one").await?);
            let backup = eventually(BACKUP_LIMIT, back_up).await?;
            let pause = load.pace().longest_pause;
            ensure!(
                pause < PAUSE_MAX,
                "no message was acknowledged for {pause:?}"
            );
            bucket.recover();
            tiers::check(&reader, &[]).await?;
            let (problems, files) = verify(&admin(cluster)?, &backups, &backup).await?;
            ensure!(problems.is_empty() && files > 0, "{problems:?} of {files}");
            let request = ListBackupsRequest {
                store: backups.clone(),
            };
            let found = admin(cluster)?.call(request).await?;
            ensure!(found.log_archives.len() == 1, "no archive: {found:?}");
            Ok(())
        })
        .await;
}

/// Options of a cluster with its cold tier and its log archive, or the archive to replay, in one
/// bucket.
fn of_bucket(bucket: &Bucket, cold: &str, section: &str) -> ClusterOptions {
    ClusterOptions {
        extra_config: format!(
            "\n[cold]\nstore = \"s3://{BUCKET}/{cold}\"\nscan_interval = \"1s\"\nhot_entries_min = 10\n\
             batch_linger = \"0s\"\n\n{section}\nstore = \"{BACKUPS}\"\n"
        ),
        env: bucket.environment(),
        ..ClusterOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_tolerates_object_store_errors() -> Result<()> {
    let seed = seed();
    println!("run again with CARILLON_TEST_SEED={seed}");
    let bucket = Bucket::start().await?;
    let archive = "[log_archive]\ninterval = \"500ms\"";
    let first = Cluster::start(of_bucket(&bucket, "old", archive)).await?;
    tiers::import(&first).await?;
    wait_offloaded(&first).await?;
    bucket.fail(seed);
    let mut second = Cluster::unstarted(ClusterOptions {
        is_second: true,
        ..of_bucket(&bucket, "new", "[restore]\nstandby = true")
    })?;
    second.spawn_all()?;
    let ann = api(&first, "ann")?;
    ann.create_group(Some("later".into()), "Later", &["bea"])
        .await?;
    for number in 0..LATER {
        ann.send("later", text(format!("no. {number}"))).await?;
    }
    let archived_ms = archived_in(&admin(&first)?, BACKUPS, now_ms(), ARCHIVE_LIMIT).await?;
    has(&admin(&second)?, archived_ms).await?;
    drop(first);
    promote_standby(&second).await?;
    let later = timeline(&api(&second, "bea")?, "later").await?;
    ensure!(
        later.len() == LATER + 1,
        "the standby has {} messages",
        later.len()
    );
    bucket.recover();
    tiers::check(&api(&second, "bo")?, &[]).await?;
    second.check_checksums(OFFLOAD_LIMIT).await
}
