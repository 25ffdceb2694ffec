//! Runs a standby: replays the log archive of another cluster, and lets clients read the result,
//! until an operator promotes this cluster.
//!
//! Owner of the state: a copy of the other cluster's state, in a directory of the node that will
//! create this cluster. The meta group of the bootstrap nodes has the position and the promotion.
//! After a restart the replay starts again from the newest base backup. Segments that are already
//! in the cold tier are not copied again.
//!
//! Invariant: the copy has all earlier changes of the other cluster. If the archive may have a gap,
//! the copy starts again.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_base::clock::now;
use carillon_config::RestoreConfig;
use carillon_control::map::{ClusterVersion, RestoredFrom, UpdateStandby};
use carillon_core::TimestampMs;
use carillon_core::offloading::SegmentId;
use carillon_formats::backup::{Checkpoint, Manifest, Segment};
use carillon_services::cold::ColdTier;
use carillon_shard::replicas::StandbyShard;
use carillon_store::ShardSnapshot;
use futures_util::{StreamExt as _, stream};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::JobContext;
use crate::backup::BackupStore;
use crate::backup::log_archiver::name_of;
use crate::backup::point_in_time::{LogReplay, clear, remove, write_backup};
use crate::backup::resolver::{check, configured_backup};
use crate::backup::view::StandbyView;

/// Interval between checks for new checkpoints in the archive.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between reports of the position.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a retry after the backup store failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of segments that are copied at the same time.
const COPIES_CONCURRENT_MAX: usize = 4;
/// Timeout for reporting the position to the meta group.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

struct Standby<'a> {
    context: &'a JobContext,
    config: &'a RestoreConfig,
    scratch: &'a Path,
    /// Locked for reading while `scratch` is in use.
    read: Arc<RwLock<()>>,
    reported_at: Option<Instant>,
}

/// The archive of another cluster, and the replayed position in it.
struct ReplicationSource {
    backup_store: BackupStore,
    cluster: String,
    /// The base backup.
    base: (String, Manifest),
    /// The last replayed checkpoint, if any.
    last: Option<Checkpoint>,
    /// Whether the archive was unreachable since, so that it may have deleted the next checkpoints.
    may_have_gap: bool,
    log_replay: LogReplay,
    /// New segments that may still be missing in this cluster's cold tier.
    offloaded_to: BTreeSet<SegmentId>,
}

/// Runs the standby until this cluster is promoted. Returns the backup from which the cluster
/// starts, and its cluster version. `directory` is for temporary files.
pub async fn run_standby(
    context: &JobContext,
    config: &RestoreConfig,
    directory: &Path,
) -> (RestoredFrom, ClusterVersion) {
    let scratch = directory.join("standby");
    let mut standby = Standby {
        context,
        config,
        scratch: &scratch,
        read: Arc::default(),
        reported_at: None,
    };
    let begins_with = loop {
        let begins_with = standby.replicate().await;
        // Wait until no reader uses the directory that is deleted next.
        standby.show(None);
        drop(standby.read.write().await);
        context.archive.standby_segments.set(0);
        context.archive.replication.record(&begins_with);
        match begins_with {
            Ok(Some(begins_with)) => break begins_with,
            Ok(None) => {}
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot replicate from the archive; will retry");
                sleep(RETRY_DELAY).await;
            }
        }
    };
    context.archive.standby_lag_s.set(0);
    if let Err(error) = remove(&scratch).await {
        tracing::warn!(%error, "cannot delete temporary files of the standby");
    }
    begins_with
}

impl Standby<'_> {
    /// Replaces the view that clients of all nodes read; `None` ends these reads.
    fn show(&self, view: Option<Arc<StandbyView>>) {
        let is_shown = view.is_some();
        let view = view.map(|view| -> Arc<dyn StandbyShard> { view });
        self.context.replicas.show_standby(view);
        self.context.cluster.show_standby(is_shown);
    }

    fn is_promoted(&self) -> bool {
        let meta = self.context.cluster.meta();
        let standby = meta.standby.as_ref();
        standby.is_some_and(|standby| standby.is_promoted)
    }

    /// Checks that this cluster can start from a backup, and returns the cluster version for that.
    /// The nodes may have been upgraded since the standby started.
    async fn fits(&self, name: &str, manifest: &Manifest) -> anyhow::Result<ClusterVersion> {
        let version = self.context.identity.supported_by_bootstrap_nodes().await;
        check(name, manifest, version, self.context.cold.is_some())?;
        Ok(version)
    }

    /// Replicates the archive from its newest base backup. Returns `None` if the replication must
    /// restart from a newer one.
    async fn replicate(&mut self) -> anyhow::Result<Option<(RestoredFrom, ClusterVersion)>> {
        let backup_store = BackupStore::open(&self.config.store)?;
        let cluster = match configured_backup(self.config) {
            Some((cluster, _)) => cluster.to_owned(),
            None => backup_store.newest_of_all(&self.config.store).await?.0,
        };
        // If the archive has a gap and no base backup after it yet, replicate through the last
        // checkpoint before the gap.
        let mut backups = backup_store.done(&cluster).await?;
        backups.retain(|(_, backup)| backup.is_archive_base);
        let (name, manifest) = backups
            .pop()
            .with_context(|| format!("the log archive of {cluster} has no base backup yet"))?;
        self.fits(&name, &manifest).await?;
        tracing::info!(
            cluster,
            base = name,
            "standby started replication from the archive"
        );
        clear(self.scratch).await?;
        let mut log_replay =
            LogReplay::begin(&backup_store, (&name, &manifest), self.scratch).await?;
        // Copy segments in the background: there may be far more of them than of all other data.
        // Ends with this function.
        let mut copies = JoinSet::new();
        if let Some(cold) = &self.context.cold {
            copies.spawn(copy_old_messages(
                backup_store.clone(),
                cluster.clone(),
                std::mem::take(&mut log_replay.segments),
                cold.clone(),
                self.context.archive.standby_segments.clone(),
            ));
        }
        let mut source = ReplicationSource {
            backup_store,
            cluster,
            base: (name, manifest),
            last: None,
            may_have_gap: false,
            log_replay,
            offloaded_to: BTreeSet::new(),
        };
        loop {
            // Read this first: a promotion includes everything that is in the archive by then.
            let is_promoted = self.is_promoted();
            let caught_up = self.catch_up(&mut source).await;
            self.context.archive.replication.record(&caught_up);
            match caught_up {
                Ok(true) => {
                    let cluster = source.cluster.as_str();
                    tracing::info!(
                        cluster,
                        "archive has a gap; standby restarts from a new base backup"
                    );
                    return Ok(None);
                }
                Ok(false) if is_promoted => return self.promote(source).await.map(Some),
                Ok(false) => {}
                Err(_) if source.log_replay.has_ended() => {
                    source.log_replay.end().await?;
                    bail!("cannot replay the log archive");
                }
                // The replayed state stays valid.
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "cannot replicate from the archive; will retry");
                    source.may_have_gap = true;
                    self.update_lag(source.reached_ms());
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            let mut meta = self.context.cluster.watch_meta();
            let promoted = meta.wait_for(|meta| {
                let standby = meta.standby.as_ref();
                standby.is_some_and(|standby| standby.is_promoted)
            });
            // The archive is checked in both cases.
            let _ = timeout(CHECK_INTERVAL, promoted).await;
        }
    }

    /// Replays new checkpoints, and updates the view for clients. Returns true if the replication
    /// must restart from a newer base backup, after a gap in the archive.
    async fn catch_up(&mut self, source: &mut ReplicationSource) -> anyhow::Result<bool> {
        let (backup_store, cluster) = (&source.backup_store, source.cluster.as_str());
        let (base_ms, reached_ms) = (source.base.1.at_ms, source.reached_ms());
        if source.may_have_gap {
            // The archive has all checkpoints since its first base backup, and deletes them only
            // together with older base backups.
            let window = backup_store.window(cluster).await?;
            if window.is_some_and(|window| window.from_ms > reached_ms) {
                return Ok(true);
            }
        }
        let mut checkpoints = backup_store.checkpoints_since(cluster, reached_ms).await?;
        let gap = checkpoints
            .iter()
            .position(|checkpoint| checkpoint.complete_since_ms > base_ms);
        let complete_since_ms = gap.map(|gap| checkpoints[gap].complete_since_ms);
        checkpoints.truncate(gap.unwrap_or(checkpoints.len()));
        source.log_replay.replay_through(&checkpoints).await?;
        let reached = source.log_replay.position().await?;
        source.may_have_gap = false;
        source.offloaded_to.extend(reached.segments);
        if let Some(cold) = &self.context.cold {
            copy_new(backup_store, cluster, &mut source.offloaded_to, cold).await;
        }
        let is_new = !checkpoints.is_empty() || !self.context.cluster.shows_standby();
        source.last = checkpoints.pop().or(source.last.take());
        if is_new && let Some(reader) = reached.reader {
            let read = self.read.clone().read_owned().await;
            let view = StandbyView::new(self.context, reader, read);
            self.show(Some(view));
        }
        self.report_position(cluster, source.reached_ms()).await;
        // Until there is a base backup after the gap, this is the newest state.
        let Some(since_ms) = complete_since_ms else {
            return Ok(false);
        };
        let newer = backup_store.archive_base(cluster).await?;
        Ok(newer.is_some_and(|(_, newer)| newer.at_ms >= since_ms))
    }

    fn update_lag(&self, reached_ms: i64) {
        let lag_ms = now().0.saturating_sub(reached_ms);
        self.context.archive.standby_lag_s.set(lag_ms / 1000);
    }

    /// Reports the position to all bootstrap nodes.
    async fn report_position(&mut self, cluster: &str, reached_ms: i64) {
        self.update_lag(reached_ms);
        if self
            .reported_at
            .is_some_and(|reported_at| reported_at.elapsed() < REPORT_INTERVAL)
        {
            return;
        }
        let command = UpdateStandby {
            cluster_id: cluster.to_owned(),
            through: TimestampMs(reached_ms),
        };
        let deadline = Instant::now() + REPORT_TIMEOUT;
        // After a failure, the next report follows soon.
        if self.context.router.meta(command, deadline).await.is_ok() {
            self.reported_at = Some(Instant::now());
        }
    }

    /// Writes the replayed state as a backup, from which this cluster starts.
    async fn promote(
        &self,
        source: ReplicationSource,
    ) -> anyhow::Result<(RestoredFrom, ClusterVersion)> {
        let (cluster, base) = (source.cluster, source.base);
        let (name, manifest) = match source.last {
            None => base,
            Some(last) => {
                let name = format!("{}-point", name_of(last.at_ms));
                let snapshots = source.log_replay.end().await?;
                // Retry only this step: replaying everything again would take much longer than an
                // outage of the store.
                let manifest = loop {
                    match write(&source.backup_store, &base, &last, &name, &snapshots).await {
                        Ok(manifest) => break manifest,
                        Err(error) => {
                            let error = format!("{error:#}");
                            tracing::warn!(error, "cannot promote standby yet; will retry");
                            sleep(RETRY_DELAY).await;
                        }
                    }
                };
                (name, manifest)
            }
        };
        let version = self.fits(&name, &manifest).await?;
        tracing::info!(cluster, backup = name, "standby promoted");
        let begins = RestoredFrom {
            store: self.config.store.clone(),
            backup: format!("{cluster}/{name}"),
        };
        Ok((begins, version))
    }
}

impl ReplicationSource {
    fn reached_ms(&self) -> i64 {
        let last = self.last.as_ref();
        last.map_or(self.base.1.at_ms, |last| last.at_ms)
    }
}

/// Writes the replayed state at a checkpoint as a backup, unless it exists.
async fn write(
    backup_store: &BackupStore,
    base: &(String, Manifest),
    last: &Checkpoint,
    name: &str,
    snapshots: &[ShardSnapshot],
) -> anyhow::Result<Manifest> {
    let cluster = base.1.cluster_id.as_str();
    if let Some(manifest) = backup_store.manifest(cluster, name).await? {
        return Ok(manifest);
    }
    // The newest backup has more of the files than the original base, which may be deleted.
    let newest = backup_store.done(cluster).await?.pop();
    let (from, manifest) = newest.as_ref().unwrap_or(base);
    write_backup(
        backup_store,
        (from, manifest),
        last,
        name,
        snapshots.to_vec(),
    )
    .await
}

/// Copies new segments into this cluster's cold tier. Segments that cannot be copied now stay in
/// `segments`. Clients that read them get a retryable error.
async fn copy_new(
    backup_store: &BackupStore,
    cluster: &str,
    segments: &mut BTreeSet<SegmentId>,
    cold: &ColdTier,
) {
    while let Some(&segment) = segments.first() {
        let copied = async {
            match backup_store.archived(cluster, segment).await? {
                Some(found) => backup_store.restore_segment(cluster, &found, cold).await,
                None => Ok(false),
            }
        };
        match copied.await {
            Ok(is_there) => {
                log_if_missing(&segment.to_string(), is_there);
                segments.pop_first();
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(
                    error,
                    "cannot copy cold tier segment to the standby; will retry"
                );
                return;
            }
        }
    }
}

/// Copies the segments of a backup into this cluster's cold tier, with retries until all are there.
async fn copy_old_messages(
    backup_store: BackupStore,
    cluster: String,
    segments: Vec<Segment>,
    cold: Arc<ColdTier>,
    remaining: Gauge,
) {
    remaining.set(segments.len() as i64);
    let copies = stream::iter(segments).map(async |segment| {
        loop {
            match backup_store
                .restore_segment(&cluster, &segment, &cold)
                .await
            {
                Ok(is_there) => break log_if_missing(&segment.name, is_there),
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        error,
                        "cannot copy cold tier segment to the standby; will retry"
                    );
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        remaining.dec();
    });
    copies
        .buffer_unordered(COPIES_CONCURRENT_MAX)
        .collect()
        .await
}

/// Logs a segment that the archive does not have.
fn log_if_missing(segment: &str, is_there: bool) {
    if !is_there {
        tracing::error!(segment, "cold tier segment is missing in the archive");
    }
}
