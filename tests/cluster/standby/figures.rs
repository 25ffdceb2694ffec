//! Measures the standby's figures in `docs/operate/multiple-sites.md`, which has the command. The
//! archive's store is in the standby's site, and the log archive has its default interval.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_client::AdminClient;
use carillon_client::admin_proto::{DemoteRequest, PromoteRequest, PromotionMode};
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::harness::{Cluster, ClusterOptions};
use tokio::time::{Instant, sleep};

use super::{ROLE_LIMIT, has, send, wait_promoted};
use crate::archive::{ARCHIVE_LIMIT, Writers, archived_in, are_there, now_ms};
use crate::backup::create_groups;
use crate::tiers::admin;

/// The round trip between the sites.
const ROUND_TRIP: Duration = Duration::from_millis(80);
/// The default of `log_archive.interval`, in milliseconds.
const INTERVAL_MS: i64 = 5_000;
/// How long the lag is sampled: two intervals.
const LAG_SAMPLED_FOR: Duration = Duration::from_secs(10);
/// Interval between samples of the lag, and between sends to a standby.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

fn options(bucket: &Bucket, section: &str, store: &str) -> ClusterOptions {
    ClusterOptions {
        extra_config: format!("\n{section}\nstore = \"{store}\"\n"),
        env: bucket.environment(),
        ..ClusterOptions::default()
    }
}

async fn print_lag(standby: &AdminClient) -> Result<()> {
    let (began, mut lags_ms) = (Instant::now(), Vec::new());
    while began.elapsed() < LAG_SAMPLED_FOR {
        let through_ms = has(standby, 1).await?.replicated_through_ms;
        lags_ms.push(now_ms() - through_ms);
        sleep(PROBE_INTERVAL).await;
    }
    lags_ms.sort_unstable();
    let (median_ms, max_ms) = (lags_ms[lags_ms.len() / 2], lags_ms[lags_ms.len() - 1]);
    println!("lag: median {median_ms} ms, maximum {max_ms} ms");
    Ok(())
}

/// Waits until the next checkpoint is due. The archive then lacks the most.
async fn wait_checkpoint_due(standby: &AdminClient) -> Result<()> {
    let through_ms = has(standby, 1).await?.replicated_through_ms;
    let left_ms = (through_ms - now_ms()).rem_euclid(INTERVAL_MS);
    sleep(Duration::from_millis(left_ms.unsigned_abs())).await;
    Ok(())
}

async fn measure(mode: PromotionMode) -> Result<()> {
    let near = Bucket::start().await?;
    let far = near.with_delay(ROUND_TRIP).await?;
    let store = format!("s3://{BUCKET}/archive");
    let mut source = Cluster::start(options(&far, "[log_archive]", &store)).await?;
    let source_admin = admin(&source)?;
    create_groups(&source).await?;
    let (writers, load_began) = (Writers::start(&source)?, Instant::now());
    let archived_ms = archived_in(&source_admin, &store, 0, ARCHIVE_LIMIT).await?;
    let mut standby = Cluster::unstarted(ClusterOptions {
        is_second: true,
        ..options(&near, "[restore]\nstandby = true", &store)
    })?;
    standby.spawn_all()?;
    let standby_admin = admin(&standby)?;
    has(&standby_admin, archived_ms).await?;
    standby.wait_all_ready(ROLE_LIMIT).await?;
    let is_failover = mode == PromotionMode::Failover;
    if is_failover {
        print_lag(&standby_admin).await?;
    } else {
        let request = PromoteRequest {
            mode: mode.into(),
            source_deleted: false,
        };
        standby_admin.call(request).await?;
    }

    wait_checkpoint_due(&standby_admin).await?;
    let written = writers.stop().await?;
    let (stopped_ms, began) = (now_ms(), Instant::now());
    let load_s = load_began.elapsed().as_secs_f64();
    if is_failover {
        source.kill_all().await?;
        let request = PromoteRequest {
            mode: mode.into(),
            source_deleted: false,
        };
        standby_admin.call(request).await?;
    } else {
        source_admin.call(DemoteRequest {}).await?;
    }
    let addresses = standby.client_addresses();
    while !send(&addresses[0], "first").await? {
        ensure!(began.elapsed() < ROLE_LIMIT, "the standby is not promoted");
        sleep(PROBE_INTERVAL).await;
    }
    let recovery = began.elapsed();

    let promotion = wait_promoted(&standby).await?;
    let (mut acknowledged, mut lost) = (0_u32, 0_u32);
    for (user, all) in &written {
        for is_there in are_there(&standby, user, all).await? {
            acknowledged += 1;
            lost += u32::from(!is_there);
        }
    }
    let per_s = f64::from(acknowledged) / load_s;
    if is_failover {
        let lost_ms = stopped_ms - promotion.replicated_through_ms;
        println!(
            "failover: time to recover {recovery:.1?}, lost interval {lost_ms} ms, \
             {lost} acknowledged messages lost at {per_s:.0} a second"
        );
    } else {
        ensure!(lost == 0, "the switchover has lost {lost} messages");
        println!("switchover: time without writes {recovery:.1?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/operate/multiple-sites.md"]
async fn failover_and_switchover_in_real_time() {
    measure(PromotionMode::Failover)
        .await
        .expect("the failover failed");
    measure(PromotionMode::Switchover)
        .await
        .expect("the switchover failed");
}
