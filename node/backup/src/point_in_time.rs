//! Creates a backup of a past point in time, from the last base backup before it and the log
//! archive.
//!
//! A *base backup* has the state and the log position of each shard. A *checkpoint* of the archive
//! lists the log entries since the previous one. This module loads the base into a temporary store,
//! replays the checkpoints through the target time, and writes the result as an ordinary backup. So
//! a restore needs no other code for a point in time.
//!
//! Owner of the state: a copy of the cluster's state in the caller's directory, until the backup is
//! complete. After an interruption, the next call uses the files that already exist in the store.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use carillon_backup_format::{Checkpoint, ChunkName, Content, FORMAT, Manifest, Part};
use carillon_clock::now;
use carillon_core::SlotRange;
use carillon_core::slots::Slot;
use carillon_log::failpoint;
use carillon_proto::internal::BackupCopy;
use carillon_store::{ShardSnapshot, SnapshotFile};
use futures_util::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::base_backup::name_of;
use crate::chain::CheckpointId;
use crate::copier::{Copier, SegmentSource, Source, last_erasure};
use crate::replay::Replay;
use crate::restorer::fetch_state;
use crate::target_time::Search;
use crate::{BackupStore, time_of};

/// Maximum number of files that are fetched at the same time.
const FETCHES_CONCURRENT_MAX: usize = 8;
/// Maximum number of steps that wait for the previous one.
const STEPS_AHEAD: usize = 1;

/// A step of the replay.
enum Step {
    /// Adds a shard with its state from the base backup.
    Begin(Box<Part>, Vec<SnapshotFile>),
    /// Applies a file of log entries, with its name and its stored bytes.
    Apply(ChunkName, Bytes),
}

/// Returns the name and the manifest of the base backup for a point in time, and the checkpoints
/// from there to that time.
///
/// # Errors
/// When the archive does not cover that time, needs a later release, or the store does not answer.
pub(super) async fn find_base(
    backup_store: &BackupStore,
    cluster: &str,
    base: Option<&str>,
    through_ms: i64,
) -> anyhow::Result<(String, Manifest, Vec<Checkpoint>)> {
    let target = time_of(through_ms);
    let mut done = backup_store.completed_backups(cluster).await?;
    let oldest = done
        .iter()
        .map(|(_, backup)| backup.at_ms)
        .min()
        .map(time_of);
    done.retain(|(name, backup)| {
        let is_meant = base.is_none_or(|base| base == name);
        is_meant && backup.is_archive_base && backup.at_ms <= through_ms
    });

    // Prefer the newest undamaged backup. A damaged one is the last resort: its files may have returned.
    let undamaged = backup_store.undamaged(cluster).await?;
    let is_undamaged = |name: &String| undamaged.iter().any(|(other, _)| other == name);
    done.sort_by_key(|(name, backup)| (is_undamaged(name), backup.at_ms));
    let Some((base_name, base)) = done.pop() else {
        bail!(
            "there is no base backup before {target}; oldest backup: {}",
            oldest.as_deref().unwrap_or("none")
        );
    };
    backup_store.check_files(&base, &base_name).await?;

    let last = backup_store.last_checkpoint(cluster).await?;
    // The last checkpoint says from which number on the times rise, so the search can stop early. A
    // damaged one comes without shards. The search then reads the whole chain.
    let intact = last.filter(|last| !last.shards.is_empty());
    let rising_since_number = intact.map_or(u64::MAX, |last| last.rising_since_number);
    let mut search = Search::new(through_ms, base.at_ms, rising_since_number);
    let position = backup_store.position_of(&base, &base_name).await?;
    let visit = &mut |next: Checkpoint| search.visit(next);
    // Visits the checkpoints after the base, without a limit on their number. `finish` decides
    // whether a break in the chain matters for the target time.
    let broken = backup_store
        .follow(cluster, position, usize::MAX, visit)
        .await?;
    let checkpoints = search.finish(broken)?;

    let newest = carillon_config::newest_version().0;
    if let Some(upgraded) = checkpoints.iter().find(|one| one.cluster_version > newest) {
        bail!(
            "the log archive has cluster version {} from {} on, and this release supports versions up to {newest}: choose an earlier time, or a later release",
            upgraded.cluster_version,
            time_of(upgraded.at_ms)
        );
    }
    Ok((base_name, base, checkpoints))
}

/// Creates a backup of the last checkpoint through `through_ms`, unless it exists, and returns its
/// name. `base` is the base backup; by default the newest one before that time. `scratch` is
/// deleted before and after.
///
/// # Errors
/// When the archive does not cover that time, the store does not answer, or the disk is too small.
pub async fn create_backup_at(
    backup_store: &BackupStore,
    cluster: &str,
    base: Option<&str>,
    through_ms: i64,
    scratch: &Path,
) -> anyhow::Result<String> {
    let (base_name, base, checkpoints) = find_base(backup_store, cluster, base, through_ms).await?;

    // The base backup already is the state of that time.
    let Some(last) = checkpoints.last() else {
        return Ok(base_name);
    };

    let name = format!("{}-point", name_of(last.at_ms));
    if backup_store.manifest(cluster, &name).await?.is_some() {
        return Ok(name);
    }
    backup_store
        .ensure_replayable(&base, &base_name, &checkpoints)
        .await?;

    let began = Instant::now();
    let checkpoint_count = checkpoints.len();
    tracing::info!(
        base = base_name,
        checkpoints = checkpoint_count,
        name,
        "creating a backup for point-in-time recovery"
    );

    clear(scratch).await?;
    let created = async {
        let from = (base_name.as_str(), &base);
        let log_replay = LogReplay::begin(backup_store, from, scratch).await?;
        let replayed = log_replay.replay_through(&checkpoints).await;
        // End the thread before any result is returned, because it uses `scratch`. If the replay
        // has failed, `end` has the cause, so its error comes first.
        let snapshots = log_replay.end().await?;
        replayed?;
        write_backup(backup_store, from, last, &name, snapshots).await
    };

    // Remove the directory after an error, too.
    let created = created.await;
    remove(scratch).await?;

    let bytes = created?.state_bytes;
    tracing::info!(
        name,
        bytes,
        elapsed_ms = began.elapsed().as_millis() as u64,
        "created the backup for point-in-time recovery"
    );
    Ok(name)
}

/// Creates an empty directory. Deletes it first if it exists.
async fn clear(scratch: &Path) -> anyhow::Result<()> {
    remove(scratch).await?;
    let created = tokio::fs::create_dir_all(scratch).await;
    created.context("cannot create the directory for the replay")
}

async fn remove(scratch: &Path) -> anyhow::Result<()> {
    match tokio::fs::remove_dir_all(scratch).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// Replays log entries on a thread of its own, in the caller's directory.
struct LogReplay {
    steps: mpsc::Sender<Step>,
    replaying: JoinHandle<anyhow::Result<Vec<ShardSnapshot>>>,
    backup_store: BackupStore,
    cluster: String,
}

impl LogReplay {
    /// Starts from a backup. `scratch` must be an empty directory.
    pub async fn begin(
        backup_store: &BackupStore,
        (base_name, base): (&str, &Manifest),
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        let mut replay = Replay::open(scratch)?;
        let (steps, mut next) = mpsc::channel(STEPS_AHEAD);
        let replaying = tokio::task::spawn_blocking(move || {
            while let Some(step) = next.blocking_recv() {
                match step {
                    Step::Begin(part, files) => replay.begin(&part, &files)?,
                    Step::Apply(name, stored) => {
                        let entries = Content::read(&name, &stored);
                        replay.apply(&entries.with_context(|| format!("{name} is damaged"))?)?;
                    }
                }
            }
            replay.end()
        });

        let log_replay = Self {
            steps,
            replaying,
            backup_store: backup_store.clone(),
            cluster: base.cluster_id.clone(),
        };

        for &range in &base.parts {
            let part = backup_store.part(base, base_name, range).await?;
            let slots = SlotRange {
                first: Slot(part.first_slot),
                last: Slot(part.last_slot),
            };
            let chunks = backup_store.chunks_of(&log_replay.cluster, &part.chunks);
            let directory = scratch.join(format!("slots-{}", range.0));
            // The filter accepts all keys.
            let files = fetch_state(backup_store, chunks, slots, &directory, |_| true).await?;

            // If the thread has failed, `end` returns its error.
            log_replay
                .send_step(Step::Begin(Box::new(part), files))
                .await;
        }
        failpoint::hit("replay.begun");
        Ok(log_replay)
    }

    /// Sends a step to the replay. Returns false if it has ended; [`LogReplay::end`] returns the
    /// reason.
    async fn send_step(&self, step: Step) -> bool {
        self.steps.send(step).await.is_ok()
    }

    /// Replays the log entries through these checkpoints, which must follow the replayed ones.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn replay_through(&self, checkpoints: &[Checkpoint]) -> anyhow::Result<()> {
        let mut files = Vec::new();
        for checkpoint in checkpoints {
            let id = CheckpointId::of(checkpoint);
            for name in &checkpoint.files {
                let chunk =
                    ChunkName::parse(name).context("invalid file name in the log archive")?;
                let path = self.backup_store.checkpoint_path(&self.cluster, id, name);
                files.push((path, chunk));
            }
        }
        let fetched = stream::iter(files)
            .map(async |(path, chunk)| {
                let bytes = self.backup_store.read(&path).await?;
                let bytes = bytes.with_context(|| format!("{path} is missing"))?;
                anyhow::Ok(Step::Apply(chunk, bytes))
            })
            .buffered(FETCHES_CONCURRENT_MAX);
        let mut fetched = std::pin::pin!(fetched);
        while let Some(step) = fetched.next().await {
            if !self.send_step(step?).await {
                break;
            }
        }
        Ok(())
    }

    /// Ends the replay, and returns snapshots of all shards.
    ///
    /// # Errors
    /// When an entry could not be replayed.
    pub async fn end(self) -> anyhow::Result<Vec<ShardSnapshot>> {
        drop(self.steps);
        let snapshots = self.replaying.await??;
        failpoint::hit("replay.ended");
        Ok(snapshots)
    }
}

/// Writes the replayed state at a checkpoint as a backup. `base` is another backup with most of the
/// files.
async fn write_backup(
    backup_store: &BackupStore,
    (base_name, base): (&str, &Manifest),
    last: &Checkpoint,
    name: &str,
    snapshots: Vec<ShardSnapshot>,
) -> anyhow::Result<Manifest> {
    // The time at which the last erasure of users ended, as of the replayed state.
    let (erased_ms, snapshots) = last_erasure(snapshots).await?;

    // The copier takes the store and the directory from `from`, so these fields stay empty. It uses
    // the files that the base and the archive already have.
    let order = BackupCopy {
        store: String::new(),
        directory: String::new(),
        name: name.to_owned(),
        base: base_name.to_owned(),
        bytes_per_s: u64::MAX,
        taken_at_ms: last.at_ms,
        erased_ms,
    };
    let from = Source {
        backup_store: backup_store.clone(),
        cluster: base.cluster_id.clone(),
        // The archive already has all segments of the cold tier that were not lost.
        segments: SegmentSource::None,
    };
    let copier = Copier::new(from, order, &snapshots).await?;

    let slots = snapshots.iter().map(ShardSnapshot::slots);
    let mut slots: Vec<(u16, u16)> = slots.map(|slots| (slots.first.0, slots.last.0)).collect();
    slots.sort_unstable();
    for snapshot in snapshots {
        // `None`: the part gets no log position from which the archive could continue.
        copier.copy_shard(snapshot, None).await?;
    }

    let manifest = Manifest {
        format: FORMAT,
        cluster_version: last.cluster_version,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        at_ms: last.at_ms,
        done_ms: now().0,
        // Its parts have no log positions, so nothing can be replayed after it.
        is_archive_base: false,
        // The log archiver deletes it when it has expired.
        is_automatic: true,
        // Backups take turns to store one range of slots in full instead of as deltas.
        turn: base.turn_at(last.at_ms),
        erased_ms,
        checkpoint: last.link(),
        ..base.clone()
    };
    let manifest = backup_store.complete(manifest, name, &slots).await?;
    failpoint::hit("replay.stored");
    Ok(manifest)
}
