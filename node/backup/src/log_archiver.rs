//! Runs the log archive: takes a checkpoint of all shards every few seconds. Creates a new base
//! backup at each `log_archive.backup_interval`, and after a gap in the archive.
//!
//! The meta group's leader runs it. Owner of the state: the last checkpoint, which a new leader
//! reads from the archive. Invariant: a checkpoint is written only when all log entries before it
//! are in the archive. After a failure, the next checkpoint includes the missing ones.
//!
//! Merges and demotions request checkpoints in between.

use std::time::Duration;

use anyhow::ensure;
use carillon_backup_format::{Checkpoint, FORMAT, Manifest, ShardCheckpoint, cover_all_slots};
use carillon_clock::{ago, now, until_trusted};
use carillon_config::LogArchiveConfig;
use carillon_control::map::{Demotion, META_SHARD};
use carillon_log::failpoint;
use carillon_objects::UPLOAD_BYTES_PER_S;
use carillon_proto::internal::backup_command::Command;
use carillon_proto::internal::backup_event::Event;
use carillon_proto::internal::{
    BackupArchived, BackupCopy, CheckpointShard, ShardLogIndex, TakeCheckpoint,
};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::maker::{REPORT_TIMEOUT, STEP_MAX, pause_all, send_all};
use crate::{BackupRequest, BackupStore, LOG, NodeContext, Verification, make};

/// The file that completes a checkpoint's directory.
const CHECKPOINT: &str = "checkpoint.json";
/// Checkpoints are grouped by day, so that the last one is found quickly.
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Minimum interval between checkpoints while no shard changes.
const IDLE_MS: i64 = 60 * 1000;
/// Interval between checks of the base backups.
const CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Delay before a failed base backup is repeated.
const BACKUP_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Maximum number of checkpoints that are read at the same time.
const READS_CONCURRENT_MAX: usize = 16;

/// The directory of a checkpoint and its files.
pub(super) fn checkpoint_directory(cluster: &str, at_ms: i64) -> [String; 4] {
    let day = (at_ms / DAY_MS).to_string();
    [cluster.to_owned(), LOG.to_owned(), day, at_ms.to_string()]
}

/// The period to which a cluster can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryWindow {
    /// The time of the first base backup, in milliseconds since 1970.
    pub from_ms: i64,
    /// The time of the last checkpoint, in milliseconds since 1970.
    pub through_ms: i64,
}

/// Runs the log archive whenever this node leads the meta group, until the node stops.
pub async fn run_log_archiver(context: NodeContext, config: LogArchiveConfig) {
    let mut tick = interval(config.interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut archiver = None;
    loop {
        // Both branches are cancel-safe.
        tokio::select! {
            _ = tick.tick() => {}
            () = context.archive.requested.notified() => {}
        }
        let requests = std::mem::take(&mut *context.archive.requests.lock());
        let is_leader = context.replicas.get(META_SHARD);
        let is_leader = is_leader.is_some_and(|meta| meta.is_leader());
        // The archive is stored under the cluster's id, which does not exist before the cluster.
        if !is_leader || !context.cluster.meta().exists() || !context.archive.is_on() {
            archiver = None;
            context.archive.metrics.lag_s.set(0);
            *context.archive.complete_at_ms.lock() = None;
            context.archive.checkpoints.end();
            context.archive.base_backups.end();
            continue;
        }
        let archiver =
            archiver.get_or_insert_with(|| LogArchiver::new(context.clone(), config.clone()));
        context.archive.complete_at_ms.lock().get_or_insert(now().0);
        let taken = archiver.take_checkpoint().await;
        context.archive.checkpoints.record(&taken);
        for request in requests {
            let taken = taken.as_ref().map_err(|error| format!("{error:#}"));
            // The caller may have stopped waiting.
            let _ = request.send(taken.map(|_| ()));
        }
        match taken {
            Ok(at_ms) => *context.archive.complete_at_ms.lock() = Some(at_ms),
            Err(error) => {
                let error = format!("{error:#}");
                // The next attempt follows soon, and a problem shows repeated failures.
                tracing::info!(error, "cannot write archive checkpoint; will retry");
            }
        }
        let lag = context.archive.lag().unwrap_or_default();
        context.archive.metrics.lag_s.set(lag.as_secs() as i64);
        if let Err(error) = archiver.check_backups().await {
            context.archive.base_backups.failed(&error);
            let error = format!("{error:#}");
            tracing::warn!(error, "cannot check the backups of the archive; will retry");
        }
    }
}

struct LogArchiver {
    context: NodeContext,
    config: LogArchiveConfig,
    cluster: String,
    /// The last checkpoint; `None` until it was read.
    last: Option<Checkpoint>,
    /// When the base backups are checked next; `None` for now.
    next_check: Option<Instant>,
    backup_task: Option<JoinHandle<()>>,
}

impl Drop for LogArchiver {
    fn drop(&mut self) {
        if let Some(backup_task) = &self.backup_task {
            backup_task.abort();
        }
    }
}

impl LogArchiver {
    fn new(context: NodeContext, config: LogArchiveConfig) -> Self {
        Self {
            cluster: context.cluster.meta().cluster_id.clone(),
            context,
            config,
            last: None,
            next_check: None,
            backup_task: None,
        }
    }

    fn backup_store(&self) -> anyhow::Result<BackupStore> {
        self.context.archive.backup_store(&self.config.store)
    }

    /// Returns the time through which the archive is complete.
    async fn take_checkpoint(&mut self) -> anyhow::Result<i64> {
        let backup_store = self.backup_store()?;
        let last = match &self.last {
            Some(last) => last,
            None => {
                let last = backup_store.last_checkpoint(&self.cluster).await?;
                self.last.insert(last.unwrap_or_default())
            }
        };
        // A checkpoint with a wrong time would drag all later ones along.
        until_trusted().await;
        // Read before the pause: the checkpoint is final only if no shard accepted writes by then.
        let demotion = self.context.cluster.meta().demotion.clone();
        let demotion = demotion.filter(Demotion::is_final);
        let began = Instant::now();
        let mut parts = pause_all(&self.context).await?;
        // All shards are paused now. The clock of a previous leader may have been ahead.
        let at_ms = now().0.max(last.at_ms + 1);
        let archived = last.shards.iter().map(|shard| ShardLogIndex {
            shard_id: shard.shard,
            index: shard.index,
        });
        let command = Command::TakeCheckpoint(TakeCheckpoint {
            store: self.config.store.clone(),
            taken_at_ms: at_ms,
            archived: archived.collect(),
        });
        send_all(&parts, &command).await?;
        let reported = parts.iter_mut().map(|part| {
            part.event(STEP_MAX, |event| match event {
                Event::CheckpointTaken(reported) => Ok(reported.shards),
                other => Err(other),
            })
        });
        let reported = try_join_all(reported).await?;
        let pause = began.elapsed();
        let shards = in_order(reported.into_iter().flatten());
        ensure!(
            cover_all_slots(&shards),
            "some shards have no leader; run `carillon admin shards`"
        );
        send_all(&parts, &Command::Copy(BackupCopy::default())).await?;
        let archived = parts.iter_mut().map(|part| {
            part.event(REPORT_TIMEOUT, |event| match event {
                Event::Archived(archived) => Ok(archived),
                other => Err(other),
            })
        });
        let archived = try_join_all(archived).await?;
        let meta = self.context.cluster.meta();
        let checkpoint = Checkpoint {
            cluster_version: meta.cluster_version.0,
            demotion: demotion.map(|demotion| demotion.id.0),
            ..next_checkpoint(last, at_ms, meta.history_generation(), shards, archived)
        };
        let is_same = checkpoint.shards == last.shards
            && checkpoint.demotion == last.demotion
            && checkpoint.history_generation == last.history_generation;
        if is_same && at_ms - last.at_ms < IDLE_MS {
            return Ok(at_ms);
        }
        failpoint::hit("archive.checkpoint");
        let directory = checkpoint_directory(&self.cluster, at_ms);
        let path = backup_store.path(&directory.each_ref().map(String::as_str));
        backup_store
            .write_json(&path.join(CHECKPOINT), &checkpoint)
            .await?;
        tracing::debug!(at_ms, bytes = checkpoint.bytes, paused = ?pause, "archive checkpoint written");
        if checkpoint.complete_since_ms != last.complete_since_ms {
            tracing::info!("archive has a gap; starting a new base backup");
            self.next_check = None;
        }
        self.last = Some(checkpoint);
        Ok(at_ms)
    }

    /// Starts a base backup if none leads to the last checkpoint, or the newest one is too old or
    /// has lost files.
    async fn check_backups(&mut self) -> anyhow::Result<()> {
        let Some(last) = self.last.as_ref().filter(|last| last.at_ms > 0) else {
            return Ok(());
        };
        let backup_task = self.backup_task.as_ref();
        if backup_task.is_some_and(|backup_task| !backup_task.is_finished())
            || self.next_check.is_some_and(|at| Instant::now() < at)
        {
            return Ok(());
        }
        let backup_store = self.backup_store()?;
        let young_ms = ago(self.config.backup_interval).0;
        let done = backup_store.done(&self.cluster).await?;
        let from_ms = last.complete_since_ms.max(young_ms);
        let mut bases = done.iter().filter(|(_, backup)| backup.is_archive_base);
        if let Some((name, base)) = bases.rfind(|(_, backup)| backup.at_ms >= from_ms)
            && backup_store.check_files(base, name).await.is_ok()
        {
            self.context.archive.base_backups.end();
            self.next_check =
                Some(Instant::now() + CHECK_INTERVAL.min(self.config.backup_interval));
            return Ok(());
        }
        self.next_check =
            Some(Instant::now() + BACKUP_AGAIN_AFTER.min(self.config.backup_interval));
        let (context, config) = (self.context.clone(), self.config.clone());
        let cluster = self.cluster.clone();
        self.backup_task = Some(tokio::spawn(async move {
            let created = create_base_backup(&context, &config, &backup_store, &cluster).await;
            context.archive.base_backups.record(&created);
            if let Err(error) = created {
                let error = format!("{error:#}");
                tracing::warn!(
                    error,
                    "cannot create base backup for the archive; will retry"
                );
            }
        }));
        Ok(())
    }
}

/// The reported shards, ordered by slot.
fn in_order(reported: impl Iterator<Item = CheckpointShard>) -> Vec<ShardCheckpoint> {
    let mut shards: Vec<ShardCheckpoint> = reported
        .map(|shard| {
            let slots = shard.slots.unwrap_or_default();
            ShardCheckpoint {
                shard: shard.shard_id,
                first_slot: slots.first as u16,
                last_slot: slots.last as u16,
                index: shard.index,
                is_prepared: shard.is_prepared,
            }
        })
        .collect();
    shards.sort_unstable_by_key(|shard| shard.first_slot);
    shards
}

/// The checkpoint after `last`, with the files that the nodes have copied.
fn next_checkpoint(
    last: &Checkpoint,
    at_ms: i64,
    history_generation: String,
    shards: Vec<ShardCheckpoint>,
    archived: Vec<BackupArchived>,
) -> Checkpoint {
    // The log of a merged shard is gone. The archive has all of it if the shard was prepared.
    let no_shard_missing = last
        .shards
        .iter()
        .all(|old| old.is_prepared || shards.iter().any(|new| new.shard == old.shard));
    // After a rewind, a log may have other entries than the archive.
    let has_gap =
        archived.iter().any(|part| part.has_gap) || history_generation != last.history_generation;
    let is_continuous = !last.shards.is_empty() && no_shard_missing && !has_gap;
    Checkpoint {
        format: FORMAT,
        at_ms,
        complete_since_ms: if is_continuous {
            last.complete_since_ms
        } else {
            at_ms
        },
        previous_ms: last.at_ms,
        history_generation,
        shards,
        bytes: archived.iter().map(|part| part.bytes).sum(),
        files: archived.into_iter().flat_map(|part| part.files).collect(),
        ..Checkpoint::default()
    }
}

/// Creates a base backup, and deletes those that no retained point in time needs.
async fn create_base_backup(
    context: &NodeContext,
    config: &LogArchiveConfig,
    backup_store: &BackupStore,
    cluster: &str,
) -> anyhow::Result<()> {
    let request = BackupRequest {
        store: config.store.clone(),
        name: name_of(now().0),
        bytes_per_s: UPLOAD_BYTES_PER_S,
        is_automatic: true,
    };
    // Nothing reads the progress; the log reports the end.
    let (reporter, _) = mpsc::channel(1);
    let manifest = match make(context, &request, &reporter).await {
        Ok(manifest) => manifest,
        Err(error) => {
            backup_store.abandon(cluster, &request.name).await?;
            return Err(error);
        }
    };
    let done = backup_store.done(cluster).await?;
    let old = old(done.clone(), ago(config.retention).0);
    // A verified backup must remain. That costs one complete read for each `retention`.
    let mut is_safe = old.is_empty();
    for (name, _) in done.iter().filter(|(name, _)| !old.contains(name)) {
        let verification = backup_store.verification(cluster, name).await?;
        is_safe |= matches!(verification, Verification::Intact { .. });
    }
    if !is_safe {
        backup_store
            .ensure_intact(&manifest, &request.name, &[])
            .await?;
    }
    let deleted = backup_store.delete(cluster, &old).await?;
    tracing::info!(
        backups = old.len(),
        files = deleted.files,
        "deleted expired backups from the archive"
    );
    Ok(())
}

/// The name of a backup taken at this time.
pub(super) fn name_of(at_ms: i64) -> String {
    let since_epoch = Duration::from_millis(at_ms.max(0) as u64);
    let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_epoch);
    time.to_string().replace([':', '.'], "-")
}

/// The automatic backups that no point in time from `from_ms` on needs. `done` is ordered by age,
/// oldest first.
fn old(done: Vec<(String, Manifest)>, from_ms: i64) -> Vec<String> {
    let before = done.iter().filter(|(_, backup)| backup.at_ms <= from_ms);
    let expired = before.count().saturating_sub(1);
    let old = done.into_iter().take(expired);
    let old = old.filter(|(_, backup)| backup.is_automatic);
    old.map(|(name, _)| name).collect()
}

impl BackupStore {
    /// The times of the checkpoint directories after `after_ms`, through `through_ms`, in order.
    async fn checkpoint_times(
        &self,
        cluster: &str,
        after_ms: i64,
        through_ms: i64,
    ) -> anyhow::Result<Vec<i64>> {
        let (first, last) = (after_ms / DAY_MS, through_ms / DAY_MS);
        let mut times = Vec::new();
        for name in self.directories(&[cluster, LOG]).await? {
            let is_meant = |day: i64| (first..=last).contains(&day);
            if name.parse().is_ok_and(is_meant) {
                let checkpoints = self.directories(&[cluster, LOG, &name]).await?;
                times.extend(checkpoints.iter().filter_map(|at| at.parse::<i64>().ok()));
            }
        }
        times.retain(|at| *at > after_ms && *at <= through_ms);
        times.sort_unstable();
        Ok(times)
    }

    /// The first `limit` checkpoints after a time, in order. Lists only new files, so frequent calls
    /// are cheap.
    pub(super) async fn checkpoints_since(
        &self,
        cluster: &str,
        at_ms: i64,
        limit: usize,
    ) -> anyhow::Result<Vec<Checkpoint>> {
        let mut times = Vec::new();
        // The clock of the source may be ahead.
        for day in at_ms / DAY_MS..=(now().0 + IDLE_MS) / DAY_MS {
            if times.len() > limit {
                break;
            }
            let directory = self.path(&[cluster, LOG, &day.to_string()]);
            // After all files of that checkpoint, and before the next one.
            let offset = directory.clone().join(format!("{at_ms}0"));
            let mut files = self.store.list_with_offset(Some(&directory), &offset);
            while let Some(file) = files.try_next().await? {
                let mut below = file.location.prefix_match(&directory).into_iter().flatten();
                let (at, name) = (below.next(), below.next());
                if name.is_some_and(|name| name.as_ref() == CHECKPOINT) {
                    times.extend(at.and_then(|at| at.as_ref().parse::<i64>().ok()));
                }
            }
        }
        times.retain(|time| *time > at_ms);
        times.sort_unstable();
        times.truncate(limit);
        self.checkpoints_at(cluster, times).await
    }

    async fn checkpoints_at(
        &self,
        cluster: &str,
        times: Vec<i64>,
    ) -> anyhow::Result<Vec<Checkpoint>> {
        let checkpoints = stream::iter(times)
            .map(|at| self.checkpoint_at(cluster, at))
            .buffered(READS_CONCURRENT_MAX)
            .try_filter_map(async |checkpoint| Ok(checkpoint));
        checkpoints.try_collect().await
    }

    async fn checkpoint_at(&self, cluster: &str, at_ms: i64) -> anyhow::Result<Option<Checkpoint>> {
        let directory = checkpoint_directory(cluster, at_ms);
        let path = self.path(&directory.each_ref().map(String::as_str));
        let path = path.join(CHECKPOINT);
        let checkpoint: Option<Checkpoint> = self.read_json(&path).await?;
        if let Some(checkpoint) = &checkpoint {
            ensure!(
                checkpoint.format == FORMAT,
                "{path} has format {}, but this release reads format {FORMAT}; use the release that wrote it",
                checkpoint.format
            );
        }
        Ok(checkpoint)
    }

    /// The newest checkpoint of a cluster.
    async fn last_checkpoint(&self, cluster: &str) -> anyhow::Result<Option<Checkpoint>> {
        let days = self.directories(&[cluster, LOG]).await?;
        let mut days: Vec<i64> = days.iter().filter_map(|day| day.parse().ok()).collect();
        days.sort_unstable();
        for day in days.into_iter().rev() {
            let (first, last) = (day * DAY_MS, (day + 1) * DAY_MS - 1);
            let times = self.checkpoint_times(cluster, first - 1, last).await?;
            // An interrupted checkpoint has a directory, but no file.
            for at in times.into_iter().rev() {
                if let Some(checkpoint) = self.checkpoint_at(cluster, at).await? {
                    return Ok(Some(checkpoint));
                }
            }
        }
        Ok(None)
    }

    /// The checkpoints after `after_ms`, through `through_ms`.
    pub(super) async fn checkpoints(
        &self,
        cluster: &str,
        after_ms: i64,
        through_ms: i64,
    ) -> anyhow::Result<Vec<Checkpoint>> {
        let times = self.checkpoint_times(cluster, after_ms, through_ms).await?;
        self.checkpoints_at(cluster, times).await
    }

    /// The period to which a cluster can be restored; `None` without a log archive.
    ///
    /// # Errors
    /// When the store does not answer, or a file in it is damaged.
    pub async fn window(&self, cluster: &str) -> anyhow::Result<Option<RecoveryWindow>> {
        let Some(last) = self.last_checkpoint(cluster).await? else {
            return Ok(None);
        };
        let done = self.undamaged(cluster).await?;
        let first = done
            .iter()
            .find(|(_, backup)| backup.is_archive_base && backup.at_ms >= last.complete_since_ms);
        Ok(first.map(|(_, backup)| RecoveryWindow {
            from_ms: backup.at_ms,
            through_ms: last.at_ms.max(backup.at_ms),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(shard: u32, slots: (u32, u32), index: u64) -> CheckpointShard {
        CheckpointShard {
            shard_id: shard,
            slots: Some(carillon_proto::internal::BackupSlots {
                first: slots.0,
                last: slots.1,
            }),
            index,
            is_prepared: false,
        }
    }

    #[test]
    fn archive_continues_unless_entries_are_missing() {
        let all = |index| vec![shard(2, (2_000, 4_095), 7), shard(1, (0, 1_999), index)];
        let gap = |has_gap| {
            vec![BackupArchived {
                has_gap,
                ..BackupArchived::default()
            }]
        };
        let next = |last: &Checkpoint, at_ms, shards: Vec<CheckpointShard>, has_gap| {
            let shards = in_order(shards.into_iter());
            assert!(cover_all_slots(&shards), "{shards:?}");
            next_checkpoint(last, at_ms, String::new(), shards, gap(has_gap))
        };
        let first = next(&Checkpoint::default(), 10, all(1), false);
        assert_eq!(first.complete_since_ms, 10);
        let second = next(&first, 20, all(5), false);
        assert_eq!(second.complete_since_ms, 10);
        let split = vec![
            shard(1, (0, 999), 9),
            shard(3, (1_000, 1_999), 1),
            shard(2, (2_000, 4_095), 7),
        ];
        let split = next(&second, 30, split, false);
        assert_eq!(split.complete_since_ms, 10);
        // Shard 3 was merged.
        assert_eq!(next(&split, 40, all(12), false).complete_since_ms, 40);
        let mut prepared = split.clone();
        prepared.shards[1].is_prepared = true;
        assert_eq!(next(&prepared, 40, all(12), false).complete_since_ms, 10);
        let rewound = Checkpoint {
            history_generation: "earlier".to_owned(),
            ..second.clone()
        };
        assert_eq!(next(&rewound, 30, all(6), false).complete_since_ms, 30);
        assert_eq!(next(&second, 30, all(6), true).complete_since_ms, 30);
        let some = vec![shard(1, (0, 1_999), 6)];
        assert!(!cover_all_slots(&in_order(some.into_iter())));
    }

    #[test]
    fn deletes_backups_that_no_retained_time_needs() {
        let backup = |at_ms, is_automatic| {
            let manifest = Manifest {
                at_ms,
                is_automatic,
                ..Manifest::default()
            };
            (at_ms.to_string(), manifest)
        };
        let all = || {
            vec![
                backup(1, true),
                backup(2, false),
                backup(3, true),
                backup(4, true),
            ]
        };
        for (from_ms, gone) in [(0, ""), (1, ""), (2, "1"), (3, "1"), (4, "1 3"), (9, "1 3")] {
            assert_eq!(old(all(), from_ms).join(" "), gone, "from {from_ms}");
        }
    }
}
