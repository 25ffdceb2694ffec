//! A cluster ages on a fast clock. Its keys and objects stay bounded by the live data, its
//! background work follows each day's changes, and its old messages stay usable.
//!
//! Each day the users make about the same calls. Then all wall clocks jump by 24 hours. No user calls
//! in the night that follows, so its work is background work. A backup ends the night.
//! In [`restarts`], the same users live with slow disks and a restart each night.

/// Makes a call whose request is given as JSON.
macro_rules! call {
    ($client:expr, $request:ident, $json:tt) => {{
        let request: v1::$request = carillon_proto::json::from_value(serde_json::json!($json))?;
        $client.call(request).await.context(stringify!($request))?
    }};
}

mod bounds;
mod ledger;
mod monthly;
mod restarts;
mod stored;
mod users;
mod work;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::AdminClient;
use carillon_proto::admin::{Backup, DeleteBackupsRequest, UpdateClusterSettingsRequest};
use carillon_tests::bucket::Bucket;
use carillon_tests::harness::{Cluster, ClusterOptions, START_LIMIT, require_simulation};
use carillon_tests::push::FakeProviders;
use tempfile::TempDir;
use tokio::time::sleep;

use self::ledger::{HOT_DAYS, HOT_ENTRIES_MIN};
use self::stored::{BACKUP_STORE, COLD_STORE, State};
use self::users::Users;
use self::work::{Month, Work};
use crate::backup::try_backup;

const DAY_MS: i64 = 24 * 3_600_000;
const MONTH_DAYS: u64 = 30;
/// The time from the last call of a day until its deliveries and notifications are done.
const EVENING: Duration = Duration::from_millis(300);
/// The time for the timers of a day, and for a cycle of the offloader.
const NIGHT: Duration = Duration::from_millis(1_500);
const BACKUPS_KEPT: usize = 3;

/// The sizes of a run.
#[derive(Clone, Copy)]
struct Scale {
    days: u64,
    /// The cluster has one node more, to which a replica can move.
    replicas: u32,
    /// Each two of these users have a slow conversation.
    residents: u64,
    /// The daily messages of each busy group.
    busy_messages: u64,
    /// This many days at the end of each month have a backup.
    backup_days: u64,
    /// Reads are slow, and a node restarts each night.
    has_restarts: bool,
}

/// A cluster with its stores and users, and what the test has found so far.
struct Year {
    scale: Scale,
    cluster: Cluster,
    admin: AdminClient,
    bucket: Bucket,
    /// Has the uploads, and the warm directory of each node.
    directory: TempDir,
    users: Users,
    backups: Vec<Backup>,
    months: Vec<Month>,
    violations: Vec<String>,
}

/// The monotonic clocks do not jump. So intervals of the cold tier are scaled: a day takes about 2 s.
fn options(bucket: &Bucket, directory: &TempDir) -> ClusterOptions {
    let mut extra_config = format!(
        "\n[cold]\nstore = \"{COLD_STORE}\"\noffload_after = \"{HOT_DAYS}d\"\n\
         hot_entries_min = {HOT_ENTRIES_MIN}\nscan_interval = \"1s\"\nbatch_linger = \"0s\"\n\
         orphan_ttl = \"8s\"\ncompact_after = \"60s\"\ncache_bytes = 0\ndisk_cache_bytes = 0\n\
         [store]\nmemtable_bytes = 524288\nhot_bytes = 65536\n[search]\n\
         [raft]\nheartbeat_interval = \"500ms\"\nelection_timeout_min = \"1500ms\"\n\
         election_timeout_max = \"2s\"\n\
         [audit]\nretention = \"{MONTH_DAYS}d\"\n[clients]\nnew_contacts_per_day = 1000\n"
    );
    for rate in ["sends", "calls", "device_sends", "device_calls", "work_ms"] {
        extra_config += &format!("{rate}_per_s = 10000\n");
    }
    ClusterOptions {
        extra_config: extra_config + &crate::media::config(&directory.path().join("media")),
        env: bucket.environment(),
        ..ClusterOptions::default()
    }
}

impl Year {
    async fn start(scale: Scale) -> Result<Self> {
        let delay = restarts::STORE_DELAY * u32::from(scale.has_restarts);
        let bucket = Bucket::start_at("127.0.0.1:0", delay).await?;
        let directory = tempfile::tempdir()?;
        std::fs::create_dir(directory.path().join("media"))?;
        let providers = FakeProviders::start().await?;
        let mut options = ClusterOptions {
            nodes: u64::from(scale.replicas) + 1,
            shards: 2,
            replication_factor: scale.replicas,
            ..options(&bucket, &directory)
        };
        options.extra_config += &providers.config("delay = \"100ms\"");
        if scale.has_restarts {
            let name = "CARILLON_NODE__STORE__BLOCK_CACHE_BYTES".to_owned();
            options
                .env
                .insert(name, restarts::BLOCK_CACHE_BYTES.to_string());
        }
        for id in 1..=options.nodes {
            let warm = directory.path().join(format!("warm/{id}"));
            std::fs::create_dir_all(&warm)?;
            let name = "CARILLON_NODE__STORE__WARM_DIR".to_owned();
            let own = options.per_node.entry(id).or_default();
            own.env.insert(name, warm.display().to_string());
        }
        let cluster = Cluster::start(options).await?;
        let settings = UpdateClusterSettingsRequest {
            rebalance: Some(false),
            ..Default::default()
        };
        cluster.update_cluster_settings(settings).await?;
        Ok(Self {
            users: Users::start(&cluster, providers, scale).await?,
            admin: crate::tiers::admin(&cluster)?,
            scale,
            cluster,
            bucket,
            directory,
            backups: Vec::new(),
            months: Vec::new(),
            violations: Vec::new(),
        })
    }

    fn today(&self) -> u64 {
        self.users.ledger.today
    }

    /// Records a failure. The run continues, so that it shows all violations.
    fn note(&mut self, what: &str, outcome: Result<()>) {
        if let Err(error) = outcome {
            let violation = format!("day {}: {what}: {error:#}", self.today());
            self.violations.push(violation);
        }
    }

    fn at_most(&mut self, what: &str, actual: u64, max: u64) {
        if actual > max {
            let error = anyhow::anyhow!("{actual}, but the bound is {max}");
            self.note(what, Err(error));
        }
    }

    async fn run(&mut self) -> Result<()> {
        while self.today() < self.scale.days {
            let mut month = Month::default();
            // The last month also has the remaining days.
            let left = self.scale.days - self.today();
            let is_last = left < 2 * MONTH_DAYS;
            let days = if is_last { left } else { MONTH_DAYS };
            for day in 0..days {
                self.pass_day(&mut month).await?;
                if days - day <= self.scale.backup_days {
                    self.back_up(&mut month).await?;
                }
            }
            let [.., before, last] = &self.backups[..] else {
                anyhow::bail!("the month has no two backups");
            };
            let before = State::read(&self.bucket, before)?;
            let state = State::read(&self.bucket, last)?;
            self.check_keys(&state);
            self.check_objects(&state).await?;
            self.check_work(month, &before, &state).await?;
            self.use_old_data().await;
        }
        self.check_trend();
        self.restore().await.context("restore")
    }

    async fn pass_day(&mut self, month: &mut Month) -> Result<()> {
        let (morning, sent) = (self.work().await?, self.users.ledger.sends);
        self.users.pass_day().await?;
        sleep(EVENING).await;
        let evening = self.work().await?;
        self.users.ledger.today += 1;
        self.cluster
            .shift_all_clocks(self.today() as i64 * DAY_MS)?;
        sleep(NIGHT).await;
        let dawn = self.work().await?;
        month.days += 1;
        month.sends += self.users.ledger.sends - sent;
        month.by_day.add(morning, evening);
        month.by_night.add(evening, dawn);
        Ok(())
    }

    async fn back_up(&mut self, month: &mut Month) -> Result<()> {
        let before = Work::of_bucket(&self.bucket);
        let name = format!("day-{:03}-{:02}", self.today(), self.months.len());
        let backup = try_backup(&self.admin, BACKUP_STORE, &name).await;
        self.backups.push(backup.context("backup")?);
        if self.backups.len() > BACKUPS_KEPT {
            let oldest = self.backups.remove(0);
            let request = DeleteBackupsRequest {
                store: BACKUP_STORE.to_owned(),
                cluster_id: oldest.cluster_id,
                names: vec![oldest.name],
            };
            self.admin.call(request).await?;
        }
        month.last_backup = Work::default();
        month.last_backup.add(before, Work::of_bucket(&self.bucket));
        Ok(())
    }

    /// Starts another cluster from a last backup, without the cold tier of the first.
    async fn restore(&mut self) -> Result<()> {
        self.back_up(&mut Month::default()).await?;
        self.cluster.check_checksums(START_LIMIT).await?;
        self.cluster.kill_all().await?;
        self.bucket.take("cold/");
        let mut options = ClusterOptions {
            nodes: 1,
            shards: 3,
            replication_factor: 1,
            ..options(&self.bucket, &self.directory)
        };
        options.extra_config += &format!("\n[restore]\nstore = \"{BACKUP_STORE}\"\n");
        // It runs on the machine of the first node, whose clock is ahead already.
        self.cluster = Cluster::start(options).await?;
        self.users.connect(&self.cluster)?;
        self.export(|_| true).await?;
        self.search().await
    }
}

async fn age(scale: Scale) -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut year = Year::start(scale).await?;
    let outcome = if scale.has_restarts {
        year.run_with_restarts().await
    } else {
        year.run().await
    };
    if outcome.is_err() {
        year.cluster.print_logs();
    }
    year.note("the run ended early", outcome);
    work::print(&year.months);
    let all = year.violations;
    ensure!(
        all.is_empty(),
        "{} violations:\n{}",
        all.len(),
        all.join("\n")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_and_work_stay_bounded_for_120_days() -> Result<()> {
    age(Scale {
        days: 120,
        replicas: 1,
        residents: 32,
        busy_messages: 6,
        backup_days: 4,
        has_restarts: false,
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `make soak` runs it"]
async fn storage_and_work_stay_bounded_for_400_days() -> Result<()> {
    age(Scale {
        days: 400,
        replicas: 3,
        residents: 80,
        busy_messages: 12,
        backup_days: u64::MAX,
        has_restarts: false,
    })
    .await
}

fn with_restarts(days: u64) -> Scale {
    Scale {
        days,
        replicas: 3,
        residents: 16,
        busy_messages: 16,
        backup_days: 0,
        has_restarts: true,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_finish_with_slow_reads_and_daily_restarts_for_70_days() -> Result<()> {
    age(with_restarts(restarts::PERIOD_DAYS)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `make soak` runs it"]
async fn passes_finish_with_slow_reads_and_daily_restarts_for_420_days() -> Result<()> {
    age(with_restarts(6 * restarts::PERIOD_DAYS)).await
}
