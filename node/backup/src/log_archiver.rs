//! Runs the log archive: takes a checkpoint of all shards every few seconds. Creates a new base
//! backup at each `log_archive.backup_interval`, and after a gap in the archive.
//!
//! A *checkpoint* records the log position of every shard at one point in time, and lists the files with
//! the entries since the previous checkpoint. A restore loads a *base backup*, and replays the checkpoints
//! after it. Checkpoints are numbered from 1. Before cluster version 2 they are *dated*: their number is 0,
//! and their times order them.
//!
//! A *gap* means that log entries are missing, so no earlier backup can be replayed past it. A
//! *stall* is a period without checkpoints: no entry is missing, but no time within it can be
//! restored.
//!
//! The meta group's leader runs the archiver. Owner of the state: the last checkpoint, which a new leader
//! reads from the archive. Invariant: a checkpoint is written only when all log entries before it
//! are in the archive, when the meta group has its hash, and only if its number is free. After a
//! failure, the next checkpoint includes the missing entries.
//!
//! Merges and demotions request further checkpoints between the regular ones.
//!
//! A *demotion* turns the cluster into a standby. A *fork* moves it to another directory of the
//! store, because a copy of its disks uses the original one.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use carillon_backup_format::{
    Checkpoint, FORMAT, Manifest, Segment, ShardCheckpoint, cover_all_slots,
};
use carillon_clock::{ago, now, until_trusted};
use carillon_config::LogArchiveConfig;
use carillon_control::map::{ClusterVersion, Demotion, META_SHARD, OwnershipChange};
use carillon_log::failpoint;
use carillon_proto::internal::backup_command::Command;
use carillon_proto::internal::backup_event::Event;
use carillon_proto::internal::{
    BackupArchived, BackupCopy, CheckpointShard, ShardLogIndex, TakeCheckpoint,
};
use futures_util::future::try_join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::chain::{Cause, CheckpointId};
use crate::maker::{Participant, REPORT_TIMEOUT, STEP_MAX, pause_all, send_all};
use crate::{
    BackupStore, LOG, NodeContext, Verification, base_backup, self_hash, update_ownership,
};

/// Minimum interval between checkpoints while no shard changes. It is also how far in the future a
/// base backup may be dated, and still count as recent.
const IDLE_MS: i64 = 60 * 1000;
/// The archive has stalled if no attempt succeeds for this many intervals,
const STALL_INTERVALS: u32 = 3;
/// and for at least this time, which allows for an election.
const STALL_MIN: Duration = Duration::from_secs(15);
/// Interval between checks of the base backups.
const CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Interval between those checks that also read all checkpoints since the newest base backup.
const CHAIN_CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Delay before a failed base backup is repeated.
const BACKUP_AGAIN_AFTER: Duration = Duration::from_secs(30);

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

        // Only callers that already wait get this checkpoint. It may lack the changes of a later caller.
        let requests = std::mem::take(&mut *context.archive.requests.lock());
        let is_leader = context.replicas.get(META_SHARD);
        let is_leader = is_leader.is_some_and(|meta| meta.is_leader());
        // The archive is stored under the cluster's id, which does not exist before the cluster.
        // A standby writes no archive, and neither does a restored cluster before it has applied
        // the ledger.
        if !is_leader || !context.cluster.meta().exists() || !context.archive.is_on() {
            archiver = None;
            context.archive.metrics.lag_s.set(0);
            *context.archive.complete_at_ms.lock() = None;
            context.archive.checkpoints.end();
            context.archive.base_backups.end();
            continue;
        }

        // After a fork the cluster writes to another directory, whose last checkpoint must be read.
        let fork = context.cluster.meta().ownership.fork;
        archiver.take_if(|archiver: &mut LogArchiver| archiver.fork != fork);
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
        archiver.check_backups_if_due();
    }
}

struct LogArchiver {
    context: NodeContext,
    config: LogArchiveConfig,
    /// The cluster's directory in the store.
    cluster: String,
    /// Set if the cluster has moved to another directory, because a copy of its disks uses the original one.
    fork: Option<u64>,
    /// The last checkpoint; `None` until it was read.
    last: Option<Checkpoint>,
    /// The number of the checkpoint that the meta group had reserved when `last` was current.
    reserved_number: u64,
    /// When the last attempt has found that checkpoint current, in milliseconds since 1970.
    current_ms: Option<i64>,
    /// When the last check of the base backups began, and the last one of the chain. `None` if due.
    checked_at: Option<Instant>,
    chain_checked_at: Option<Instant>,
    /// The number of the last checkpoint that such a check has found missing or damaged, or 0.
    lost_number: Arc<AtomicU64>,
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
        let meta = context.cluster.meta();
        Self {
            cluster: meta.backup_directory(),
            fork: meta.ownership.fork,
            context,
            config,
            last: None,
            reserved_number: 0,
            current_ms: None,
            checked_at: None,
            chain_checked_at: None,
            lost_number: Arc::default(),
            backup_task: None,
        }
    }

    fn backup_store(&self) -> anyhow::Result<BackupStore> {
        self.context.archive.backup_store(&self.config.store)
    }

    /// Takes a checkpoint, and writes it unless nothing has changed since a recent one. Returns the time
    /// through which the archive is complete.
    async fn take_checkpoint(&mut self) -> anyhow::Result<i64> {
        let backup_store = self.backup_store()?;
        let last = match &self.last {
            Some(last) => last,
            None => {
                let last = self.read_last_checkpoint(&backup_store).await?;
                self.last.insert(last)
            }
        };

        // Restores choose a checkpoint by its time, so wait until this node has compared its clock.
        until_trusted().await;
        let number = next_number(last, self.context.cluster.meta().cluster_version);
        // Read before the pause: the checkpoint is final only if no shard accepted writes by then.
        let demotion = self.context.cluster.meta().demotion.clone();
        let demotion = demotion.filter(Demotion::is_final);

        let began = Instant::now();
        let mut parts = pause_all(&self.context).await?;
        // All shards are paused now. Only their times order dated checkpoints, so these must rise.
        let at_ms = match number {
            0 => now().0.max(last.at_ms + 1),
            _ => now().0,
        };
        let archived = last.shards.iter().map(|shard| ShardLogIndex {
            shard_id: shard.shard,
            index: shard.index,
        });
        let command = Command::TakeCheckpoint(TakeCheckpoint {
            store: self.config.store.clone(),
            taken_at_ms: at_ms,
            archived: archived.collect(),
            number,
            directory: self.cluster.clone(),
        });
        send_all(&parts, &command).await?;
        let shards = receive_positions(&mut parts).await?;
        let pause = began.elapsed();
        ensure!(
            cover_all_slots(&shards),
            "some shards have no leader; run `carillon admin shards`"
        );

        // The shards accept writes again while the nodes copy their entries.
        let archived = copy_entries(&mut parts).await?;

        // A restore must know of a stall: no checkpoint has the state of the times within it.
        let meta = self.context.cluster.meta();
        let current_ms = self.current_ms.unwrap_or(last.at_ms);
        let stall = STALL_MIN.max(self.config.interval * STALL_INTERVALS);
        let has_stalled = at_ms - current_ms > stall.as_millis() as i64;
        let mut checkpoint = Checkpoint {
            cluster_version: meta.cluster_version.0,
            demotion: demotion.map(|demotion| demotion.id.0),
            ownership_generation: meta.ownership.generation,
            stalled_since_ms: has_stalled.then_some(current_ms),
            ..next_checkpoint(
                last,
                (number, at_ms),
                meta.history_generation(),
                shards,
                archived,
            )
        };

        // If a check has found a checkpoint lost, the archive is complete only from that number on.
        let lost_number = self.lost_number.load(Ordering::Relaxed).min(last.number);
        checkpoint.complete_since_number = checkpoint.complete_since_number.max(lost_number);
        let complete_since = |of: &Checkpoint| (of.complete_since_number, of.complete_since_ms);
        let has_gap = complete_since(&checkpoint) != complete_since(last);

        // An idle cluster writes few checkpoints. But it writes one if the clock was set back.
        let is_last_recent = (0..IDLE_MS).contains(&(at_ms - last.at_ms));
        if !differs_only_in_time(&checkpoint, last) || !is_last_recent {
            // Request the check first: the store may keep a checkpoint whose write reports an error.
            if has_gap {
                (self.checked_at, self.chain_checked_at) = (None, None);
            }
            self.append(&backup_store, checkpoint).await?;
            tracing::debug!(number, at_ms, paused = ?pause, "archive checkpoint written");
            if has_gap {
                tracing::info!("archive has a gap; starting a new base backup");
            }
        }
        self.current_ms = Some(at_ms);
        Ok(at_ms)
    }

    /// Reads the checkpoint that the next one follows, and notes which number the meta group has reserved.
    async fn read_last_checkpoint(&mut self, store: &BackupStore) -> anyhow::Result<Checkpoint> {
        let meta = self.context.cluster.meta();
        ensure!(
            meta.ownership.fork == self.fork,
            "the directory has changed"
        );
        self.reserved_number = meta.ownership.reserved.number;
        store.own_last_checkpoint(&self.context, &meta).await
    }

    /// Writes a checkpoint to the store. The meta group records its hash first, so that the cluster can
    /// tell its own checkpoints from those of a running copy of its disks.
    async fn append(&mut self, store: &BackupStore, mut next: Checkpoint) -> anyhow::Result<()> {
        failpoint::hit("archive.checkpoint");
        next.hash = self_hash::hash_of_fields(&next)?;
        let number = next.number;
        // After a failure, the next attempt reads what the store has.
        self.last = None;

        // A dated checkpoint has no number to reserve. `replaces` makes the reservation fail if
        // another leader has made one meanwhile.
        if number > 0 {
            let reserve = OwnershipChange::ReserveCheckpoint {
                fork: self.fork,
                replaces: self.reserved_number,
                number,
                previous_hash: next.previous_hash.clone(),
                hash: next.hash.clone(),
            };
            let is_reserved = update_ownership(&self.context.router, reserve).await?;
            ensure!(is_reserved, "another node has reserved checkpoint {number}");
            self.reserved_number = number;
        }
        let is_first = store.append(&self.cluster, &next).await?;
        ensure!(is_first, "another node has written checkpoint {number}");
        self.last = Some(next);
        Ok(())
    }

    /// Starts a check of the base backups, unless one runs or the last one is recent.
    fn check_backups_if_due(&mut self) {
        // A checkpoint without shards stands for an empty archive or a damaged last checkpoint. No
        // backup could be checked against it.
        let Some(last) = self.last.as_ref().filter(|last| !last.shards.is_empty()) else {
            return;
        };

        // `has_begun` means that the last check has failed.
        let has_failed = self.context.archive.base_backups.has_begun();
        let is_due = |last: Option<Instant>, interval: Duration| {
            last.is_none_or(|at| at.elapsed() >= interval.min(self.config.backup_interval))
        };
        let interval = if has_failed {
            BACKUP_AGAIN_AFTER
        } else {
            CHECK_INTERVAL
        };
        let is_running = self
            .backup_task
            .as_ref()
            .is_some_and(|task| !task.is_finished());
        if is_running || !is_due(self.checked_at, interval) {
            return;
        }

        let check = BaseCheck {
            context: self.context.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            last: last.clone(),
            reads_chain: has_failed || is_due(self.chain_checked_at, CHAIN_CHECK_INTERVAL),
            lost_number: self.lost_number.clone(),
        };
        self.checked_at = Some(Instant::now());
        if check.reads_chain {
            self.chain_checked_at = self.checked_at;
        }
        self.backup_task = Some(tokio::spawn(async move {
            let checked = check.run().await;
            check.context.archive.base_backups.record(&checked);
            if let Err(error) = checked {
                let error = format!("{error:#}");
                tracing::warn!(
                    error,
                    "cannot create base backup for the archive; will retry"
                );
            }
        }));
    }
}

/// Waits until each node has reported the log positions of its shards. Returns them ordered by slot.
async fn receive_positions(parts: &mut [Participant]) -> anyhow::Result<Vec<ShardCheckpoint>> {
    let reported = parts.iter_mut().map(|part| {
        part.event(STEP_MAX, |event| match event {
            Event::CheckpointTaken(reported) => Ok(reported.shards),
            other => Err(other),
        })
    });
    let reported = try_join_all(reported).await?;
    Ok(ordered_by_slot(reported.into_iter().flatten()))
}

/// Lets each node copy the new log entries of its shards to the archive. Returns what they have copied.
async fn copy_entries(parts: &mut [Participant]) -> anyhow::Result<Vec<BackupArchived>> {
    send_all(parts, &Command::Copy(BackupCopy::default())).await?;
    let archived = parts.iter_mut().map(|part| {
        part.event(REPORT_TIMEOUT, |event| match event {
            Event::Archived(archived) => Ok(archived),
            other => Err(other),
        })
    });
    try_join_all(archived).await
}

/// Makes sure that a recent and complete base backup leads to the last checkpoint.
struct BaseCheck {
    context: NodeContext,
    config: LogArchiveConfig,
    cluster: String,
    last: Checkpoint,
    /// Whether the check also reads all checkpoints since the base backup.
    reads_chain: bool,
    lost_number: Arc<AtomicU64>,
}

impl BaseCheck {
    async fn run(&self) -> anyhow::Result<()> {
        let store = self.context.archive.backup_store(&self.config.store)?;
        if self.has_base(&store).await? {
            base_backup::end_needless(&self.context);
            return Ok(());
        }

        let (name, manifest) =
            base_backup::make_or_continue(&self.context, &self.config, &store, &self.cluster)
                .await?;
        // A backup from before the last gap opens no recovery window, so it must not count as a
        // success, or replace older backups. It may name a later checkpoint than `self.last`.
        let number = manifest.checkpoint.as_ref().map_or(0, |link| link.number);
        let complete_since = self.last.complete_since_number;
        ensure!(
            number >= complete_since,
            "base backup {name} follows checkpoint {number}, but the archive is complete only \
             since checkpoint {complete_since}; check that the store returns its newest files"
        );
        self.delete_expired_backups(&store, &name, &manifest).await
    }

    /// Whether a recent base backup has all its files, and the archive continues from it without a gap.
    async fn has_base(&self, store: &BackupStore) -> anyhow::Result<bool> {
        let mut done = store.completed_backups(&self.cluster).await?;
        let recent = ago(self.config.backup_interval).0..=now().0 + IDLE_MS;
        done.retain(|(_, backup)| recent.contains(&backup.at_ms) && self.last.continues(backup));
        let Some((name, base)) = done.pop() else {
            return Ok(false);
        };
        if store.check_files(&base, &name).await.is_err()
            || store.has_gap_after(&self.cluster, &name).await?
        {
            return Ok(false);
        }
        if !self.reads_chain {
            return Ok(true);
        }

        let position = store.position_of(&base, &name).await?;
        let visit = &mut |_: Checkpoint| ControlFlow::Continue(());
        let Some(broken) = store
            .follow(&self.cluster, position, usize::MAX, visit)
            .await?
        else {
            return Ok(true);
        };
        tracing::warn!(%broken, "the store has lost a checkpoint; starting a new base backup");
        // Later checkpoints carry the number, so the recovery window begins after it. A truncated
        // chain records nothing: the archiver will use the lost numbers again.
        if let CheckpointId::Numbered(number) = broken.id
            && broken.cause != Cause::Truncated
        {
            self.lost_number.fetch_max(number, Ordering::Relaxed);
        }
        Ok(false)
    }

    /// Deletes the backups that no retained point in time needs, now that a new one is complete.
    async fn delete_expired_backups(
        &self,
        store: &BackupStore,
        new_name: &str,
        new_manifest: &Manifest,
    ) -> anyhow::Result<()> {
        let cluster = &self.cluster;

        // A running copy of the cluster's disks may need the old backups. The new backup is complete,
        // so this is no failure.
        if let Err(error) = store.check_deletion(&self.context).await {
            tracing::warn!(%error, "expired backups stay in the archive until the next base backup");
            return Ok(());
        }
        let done = store.completed_backups(cluster).await?;
        let undamaged = store.undamaged(cluster).await?;
        let is_undamaged = |name: &str| undamaged.iter().any(|(other, _)| other == name);
        let old = expired_backups(done.clone(), is_undamaged, ago(self.config.retention).0);

        // Delete only if a verified backup remains. If none would, verify the new one. That costs one
        // complete read of a backup for each `retention`.
        let mut is_safe = old.is_empty();
        for (name, _) in done.iter().filter(|(name, _)| !old.contains(name)) {
            let verification = store.verification(cluster, name).await?;
            is_safe |= matches!(verification, Verification::Intact { .. });
        }
        if !is_safe {
            store.ensure_intact(new_manifest, new_name).await?;
        }

        let deleted = store.delete(cluster, &old).await?;
        tracing::info!(
            backups = old.len(),
            files = deleted.files,
            "deleted expired backups from the archive"
        );
        Ok(())
    }
}

/// The number of the checkpoint after `last`, or 0 if it is dated. The first checkpoint after an
/// upgrade is still dated: its cluster version stops the readers of release 0.4 with an error.
fn next_number(last: &Checkpoint, version: ClusterVersion) -> u64 {
    // The time 0 means that the archive is empty, so no old reader has to be stopped.
    let is_first = last.at_ms == 0 && version >= ClusterVersion::V2;
    if last.number > 0 || is_first || last.cluster_version >= ClusterVersion::V2.0 {
        last.number + 1
    } else {
        0
    }
}

/// Whether a checkpoint tells nothing new but its time.
fn differs_only_in_time(next: &Checkpoint, last: &Checkpoint) -> bool {
    next.shards == last.shards
        && next.demotion == last.demotion
        && next.history_generation == last.history_generation
        && next.cluster_version == last.cluster_version
        && next.complete_since_number == last.complete_since_number
}

/// The reported shards, ordered by slot.
fn ordered_by_slot(reported: impl Iterator<Item = CheckpointShard>) -> Vec<ShardCheckpoint> {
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
    (number, at_ms): (u64, i64),
    history_generation: String,
    shards: Vec<ShardCheckpoint>,
    archived: Vec<BackupArchived>,
) -> Checkpoint {
    // A merge deletes the log of the absorbed shard. That is no gap if the shard was *prepared* at
    // the last checkpoint: it had stopped for the merge, so the archive has all its entries.
    let no_shard_missing = last
        .shards
        .iter()
        .all(|old| old.is_prepared || shards.iter().any(|new| new.shard == old.shard));
    // The history generation changes when a recovery may have lost entries. A log may then have
    // other entries than the archive.
    let has_gap =
        archived.iter().any(|part| part.has_gap) || history_generation != last.history_generation;
    let is_continuous = !last.shards.is_empty() && no_shard_missing && !has_gap;
    let (complete_since_number, complete_since_ms) = if is_continuous {
        (last.complete_since_number, last.complete_since_ms)
    } else {
        (number, at_ms)
    };

    let segments = archived.iter().flat_map(|part| &part.segments);
    let segments = segments.map(|segment| Segment {
        name: segment.name.clone(),
        backup: LOG.to_owned(),
        bytes: segment.size_bytes,
        hash: segment.hash.clone(),
    });

    // The search for a target time can stop early only where the times are known to rise. After a
    // damaged checkpoint, which has no shards, nothing is known of the earlier times.
    let rises = at_ms > last.at_ms && !last.shards.is_empty();
    Checkpoint {
        format: FORMAT,
        number,
        at_ms,
        complete_since_number,
        complete_since_ms,
        rising_since_number: if rises {
            last.rising_since_number
        } else {
            number
        },
        previous_hash: last.hash.clone(),
        segments: segments.collect(),
        previous_ms: last.at_ms,
        history_generation,
        shards,
        bytes: archived.iter().map(|part| part.bytes).sum(),
        files: archived.into_iter().flat_map(|part| part.files).collect(),
        ..Checkpoint::default()
    }
}

/// The automatic backups that no point in time from `from_ms` on needs. `done` is ordered by age,
/// oldest first.
fn expired_backups(
    done: Vec<(String, Manifest)>,
    is_undamaged: impl Fn(&str) -> bool,
    from_ms: i64,
) -> Vec<String> {
    let before = done
        .iter()
        .take_while(|(_, backup)| backup.at_ms <= from_ms);
    // The base for `from_ms` stays. Like a restore, prefer the newest undamaged base backup.
    let base = before
        .enumerate()
        .max_by_key(|(index, (name, backup))| (backup.is_archive_base, is_undamaged(name), *index));

    // All backups before the base have expired. Those that an operator has requested stay.
    let expired = base.map_or(0, |(index, _)| index);
    let old = done.into_iter().take(expired);
    let old = old.filter(|(_, backup)| backup.is_automatic);
    old.map(|(name, _)| name).collect()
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
            let shards = ordered_by_slot(shards.into_iter());
            assert!(cover_all_slots(&shards), "{shards:?}");
            next_checkpoint(
                last,
                (last.number + 1, at_ms),
                String::new(),
                shards,
                gap(has_gap),
            )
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
        assert_eq!(next(&second, 30, all(6), true).complete_since_number, 3);
        let set_back = next(&second, 15, all(6), false);
        assert_eq!(
            (set_back.complete_since_number, set_back.rising_since_number),
            (1, 3)
        );
        let some = vec![shard(1, (0, 1_999), 6)];
        assert!(!cover_all_slots(&ordered_by_slot(some.into_iter())));
    }

    #[test]
    fn numbers_begin_after_a_dated_checkpoint_of_version_2() {
        let (v1, v2) = (ClusterVersion::V1, ClusterVersion::V2);
        for (last_number, last_ms, last_version, version, expected) in [
            (0, 0, 0, v1, 0),
            (0, 0, 0, v2, 1),
            (0, 10, 1, v2, 0),
            (0, 20, 2, v2, 1),
            (7, 0, 0, v2, 8),
        ] {
            let last = Checkpoint {
                number: last_number,
                at_ms: last_ms,
                cluster_version: last_version,
                ..Checkpoint::default()
            };
            assert_eq!(next_number(&last, version), expected, "{last:?}");
        }
    }

    #[test]
    fn deletes_backups_that_no_retained_time_needs() {
        let backup = |at_ms, is_automatic| {
            let manifest = Manifest {
                at_ms,
                is_automatic,
                is_archive_base: true,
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
            assert_eq!(
                expired_backups(all(), |_| true, from_ms).join(" "),
                gone,
                "from {from_ms}"
            );
        }
    }

    #[test]
    fn base_stays_when_later_backups_cannot_replace_it() {
        let all = [(1, true), (2, true), (3, true), (4, false)].map(|(at_ms, is_archive_base)| {
            let manifest = Manifest {
                at_ms,
                is_automatic: true,
                is_archive_base,
                ..Manifest::default()
            };
            (at_ms.to_string(), manifest)
        });
        for (damaged, gone) in [("", "1 2"), ("3", "1"), ("2 3", ""), ("1 2 3", "1 2")] {
            let expired = expired_backups(all.to_vec(), |name| !damaged.contains(name), 9);
            assert_eq!(expired.join(" "), gone, "damaged: {damaged}");
        }
    }
}
