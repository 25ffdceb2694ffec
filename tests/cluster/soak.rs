//! One run of `make soak`: random operations and faults at the same time, on a random cluster under
//! load. The cluster must recover from each round automatically, and keep all its guarantees.
//!
//! The run prints `count: NAME NUMBER` for its faults, operations and checks. `scripts/test/soak.sh`
//! adds up these lines, and fails if many runs together miss a fault or a failpoint.

mod busy_group;
mod features;
mod lost_segment;
mod notifications;
mod plan;
mod procedures;
mod round;

use std::time::Duration;

use anyhow::Result;
use carillon_tests::bucket::{BUCKET, Bucket};
use carillon_tests::harness::{
    Cluster, ClusterOptions, FAILPOINTS, HUB, Network, SmallDisk, require_simulation,
};
use carillon_tests::history::History;
use carillon_tests::load::LoadOptions;
use carillon_tests::push::FakeProviders;
use carillon_tests::scenario::Scenario;
use carillon_tests::verify::verify_again;

use self::features::FeatureLoad;
use self::plan::Plan;
use self::round::Injector;
use super::archive::{BUCKET_ARCHIVE, archived_in, now_ms};
use super::repairs::PLANTED_BUG;
use super::standby::claims::{check_no_write_until_replaced, check_replaced};
use super::standby::{has, promote_standby};
use super::tiers::admin;
use super::webhooks::ReceivedEvents;

/// Time limit for a run.
const RUN_LIMIT: Duration = Duration::from_secs(900);
/// Time limit from the end of the faults until all operations have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);
/// Size of a small disk. The node reserves two log segments and a sixteenth of the disk: 48 MiB.
const DISK_BYTES: u64 = 512 << 20;
const BACKUPS: &str = "s3://chat/backups";

#[tokio::test(flavor = "multi_thread")]
async fn cluster_survives_random_combinations_of_faults() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let scenario = Scenario::standard();
    let plan = Plan::new(scenario.load.seed);
    let procedures = Vec::from_iter(plan.repairs.iter().map(|repair| repair.procedure));
    println!(
        "{} nodes, {} shards, {procedures:?}, clock jump: {}",
        plan.nodes, plan.shards, plan.has_clock_jump
    );
    plan.possible.iter().for_each(|name| count(name, 0));
    run(scenario, &plan).await
}

/// Reports that something has happened this many times.
fn count(name: &str, times: usize) {
    println!("count: {name} {times}");
}

/// Returns the name of an enum's variant.
fn name_of(variant: impl std::fmt::Debug) -> String {
    let text = format!("{variant:?}");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Settings of a cluster with search, whose old messages go to this prefix of the bucket at once.
fn storage(prefix: &str) -> String {
    format!(
        "\n[search]\n\
         \n[cold]\nstore = \"s3://{BUCKET}/{prefix}\"\nscan_interval = \"1s\"\nhot_entries_min = 10\n\
         cache_bytes = 0\ndisk_cache_bytes = 0\nbatch_linger = \"0s\"\ncompact_after = \"3s\"\n"
    )
}

fn options(plan: &Plan, bucket: &Bucket) -> ClusterOptions {
    let mut options = ClusterOptions {
        nodes: plan.nodes,
        shards: plan.shards,
        network: Some(Network::simulated()),
        env: bucket.environment(),
        has_volumes: true,
        ..ClusterOptions::default()
    };
    options
        .env
        .insert(FAILPOINTS.to_owned(), PLANTED_BUG.to_owned());
    if plan.has_short_logs {
        options.extra_config = ClusterOptions::with_short_logs(plan.shards).extra_config;
    }
    options.extra_config += &storage("cold");
    if plan.has_standby {
        options.extra_config +=
            &format!("\n[log_archive]\nstore = \"{BUCKET_ARCHIVE}\"\ninterval = \"2s\"\n");
    }
    if plan.has_small_disks {
        let small = |node| SmallDisk {
            node,
            size_bytes: DISK_BYTES,
        };
        options.small_disks = (1..=plan.nodes).map(small).collect();
    }
    options
}

async fn run(mut scenario: Scenario, plan: &Plan) -> Result<()> {
    let seed = scenario.load.seed;
    let bucket = Bucket::start_at(&format!("{HUB}:0"), Duration::ZERO).await?;
    scenario.limit = RUN_LIMIT;
    let providers = FakeProviders::start().await?;
    scenario.cluster = options(plan, &bucket);
    scenario.cluster.extra_config += &providers.config(notifications::CONFIG);
    let mut events = ReceivedEvents::listen().await?;
    let (webhooks, _secret) = events.config(&["message_created", "message_missed"])?;
    scenario.cluster.extra_config += &webhooks;
    let media = tempfile::tempdir()?;
    scenario.cluster.extra_config += &super::media::config(media.path());
    if plan.has_heavy_load {
        scenario.load = LoadOptions::heavy(seed);
    }
    let mut injector = Injector::new(&bucket);
    let standby = plan.has_standby.then(|| start_standby(&bucket));
    let standby = standby.transpose()?;
    let mut features = None;
    let rounds = scenario.run_and_keep(async |cluster, load| {
        injector.prepare(cluster, plan).await?;
        let features = features.insert(FeatureLoad::start(cluster, &providers, seed).await?);
        for round in &plan.rounds {
            println!("{round:?}");
            features.during(injector.play(cluster, load, round)).await?;
        }
        for repair in &plan.repairs {
            println!("{repair:?}");
            features
                .during(procedures::run(cluster, load, repair))
                .await?;
        }
        features.check_pushes(plan.may_change_history()).await?;
        features.check_webhooks(&mut events).await?;
        features.notifications.check().await?;
        features.check(cluster).await?;
        if plan.has_clock_jump {
            procedures::jump_clocks(cluster, load).await?;
        }
        Ok(())
    });
    let (cluster, history) = rounds.await;
    if let Some((standby, features)) = standby.zip(features) {
        let checked = fail_over(plan, cluster, &standby, &history, &features).await;
        // The standby prints its log when it is dropped by a panic.
        checked.expect("the failover to the standby failed");
        count("StandbyPromotion", 1);
    }
    Ok(())
}

fn start_standby(bucket: &Bucket) -> Result<Cluster> {
    let restore = format!("\n[restore]\nstore = \"{BUCKET_ARCHIVE}\"\nstandby = true\n");
    let mut env = bucket.environment();
    // The archive must not have a skipped entry.
    env.insert(FAILPOINTS.to_owned(), PLANTED_BUG.to_owned());
    let options = ClusterOptions {
        nodes: 1,
        shards: 3,
        replication_factor: 1,
        extra_config: storage("standby") + &restore,
        env,
        is_second: true,
        ..ClusterOptions::default()
    };
    let mut standby = Cluster::unstarted(options)?;
    standby.spawn(1)?;
    Ok(standby)
}

/// Replaces the cluster with its standby, which must have everything that the clients saw. The
/// cluster must then stop serving users.
async fn fail_over(
    plan: &Plan,
    mut cluster: Cluster,
    standby: &Cluster,
    history: &History,
    features: &FeatureLoad,
) -> Result<()> {
    // A fault may have ended a base backup just now, and the source repeats it only after 30 s.
    let archived = archived_in(&admin(&cluster)?, BUCKET_ARCHIVE, now_ms(), SETTLE_LIMIT).await;
    let archived_ms = archived.inspect_err(|_| cluster.print_logs())?;
    has(&admin(standby)?, archived_ms).await?;
    if !plan.has_mistaken_failover {
        cluster.kill_all().await?;
    }
    count("MistakenFailover", plan.has_mistaken_failover.into());
    promote_standby(standby).await?;
    cluster.spawn_all()?;
    if !plan.has_mistaken_failover {
        check_no_write_until_replaced(&cluster.client_addresses()[0]).await?;
    }
    cluster.wait_all_ready(SETTLE_LIMIT).await?;
    check_replaced(&cluster)
        .await
        .inspect_err(|_| cluster.print_logs())?;
    drop(cluster);
    verify_again(standby, history).await?;
    features.check(standby).await
}
