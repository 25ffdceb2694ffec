//! The checkpoints of a log archive: where they are, and the one reader that checks their chain.
//! Restores, their check, standbys and the source itself all use [`BackupStore::follow`].
//!
//! A checkpoint records the log position of every shard at one point in time. From cluster version 2 on,
//! checkpoints are *numbered*, and each has the hash of the previous one. Earlier ones are *dated*: their
//! times name and order them.
//!
//! A reader begins at a *base backup*, a full copy of the state. It must not skip a checkpoint:
//! later entries would apply to the wrong messages.
//!
//! Has no state. Invariant: the reader returns a checkpoint only if it continues the previous one.
//! A missing, damaged or foreign checkpoint is a [`ChainBreak`].

use std::ops::ControlFlow;

use anyhow::{Context as _, ensure};
use carillon_backup_format::{Checkpoint, CheckpointLink, FORMAT, Manifest};
use carillon_clock::now;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};

use crate::{BackupStore, LOG, self_hash, time_of};

/// The file that completes a checkpoint's directory.
pub(super) const CHECKPOINT: &str = "checkpoint.json";
/// The directory of the numbered checkpoints.
const CHAIN: &str = "chain";
/// Numbered checkpoints are grouped, so that one page of a listing has the last one.
const GROUP_CHECKPOINTS: u64 = 1_000;
/// Dated checkpoints are grouped by day.
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Maximum number of checkpoints that are read at the same time.
const READS_CONCURRENT_MAX: usize = 16;
/// Maximum number of checkpoints that are found after the last one of a stale listing. The search
/// then ends without an error, because an archiver may write faster than a slow reader asks.
const UNLISTED_MAX: usize = 100;

/// The name of a checkpoint in the store. The order of ids is that of the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CheckpointId {
    /// Before cluster version 2: the time in milliseconds since 1970.
    Dated(i64),
    Numbered(u64),
}

impl CheckpointId {
    /// `number` is 0 for a dated checkpoint.
    pub fn new(number: u64, at_ms: i64) -> Self {
        match number {
            0 => Self::Dated(at_ms),
            number => Self::Numbered(number),
        }
    }

    pub fn of(checkpoint: &Checkpoint) -> Self {
        Self::new(checkpoint.number, checkpoint.at_ms)
    }

    /// The id after which the checkpoints of a base backup begin.
    pub fn before(base: &Manifest) -> Self {
        let number = base.checkpoint.as_ref().map_or(0, |link| link.number);
        Self::new(number, base.at_ms)
    }

    /// The checkpoint that a file below the directory `log` belongs to.
    pub fn of_file(log: &Path, file: &Path) -> Option<Self> {
        let mut below = file.prefix_match(log)?;
        let (first, second) = (below.next()?, below.next()?);
        if first.as_ref() == CHAIN {
            below.next()?.as_ref().parse().ok().map(Self::Numbered)
        } else {
            // The name of a segment may have only digits, but it is too long for a time.
            second.as_ref().parse().ok().map(Self::Dated)
        }
    }
}

/// The archive does not continue after a checkpoint or a base backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the log archive has a gap after {}: {cause}", time_of(*.last_good_ms))]
pub(super) struct ChainBreak {
    pub last_good_ms: i64,
    /// The first checkpoint that cannot be used.
    pub id: CheckpointId,
    pub cause: Cause,
}

/// Why a checkpoint does not continue the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error("the next checkpoint is missing")]
    Missing,
    #[error("the next checkpoint is damaged")]
    Damaged,
    #[error("the next checkpoint belongs to another history")]
    Foreign,
    #[error("the source could not archive all changes")]
    Restarted,
    #[error("the store has lost its last checkpoints")]
    Truncated,
}

/// A checkpoint or a base backup, from which the reader continues.
#[derive(Debug, Clone, Default)]
pub(super) struct Position {
    pub at_ms: i64,
    /// The number and the hash of the last numbered checkpoint; none before the first one.
    pub link: Option<CheckpointLink>,
    /// The id and the log index of each shard, ordered by id.
    indexes: Vec<(u32, u64)>,
}

impl Position {
    pub fn new(
        at_ms: i64,
        link: Option<CheckpointLink>,
        indexes: impl Iterator<Item = (u32, u64)>,
    ) -> Self {
        let mut indexes = Vec::from_iter(indexes);
        indexes.sort_unstable();
        Self {
            at_ms,
            link,
            indexes,
        }
    }

    pub fn id(&self) -> CheckpointId {
        CheckpointId::new(self.link.as_ref().map_or(0, |link| link.number), self.at_ms)
    }

    /// Moves to the checkpoint with the next id. Returns false if a base backup already has its
    /// changes: it was written while that backup began.
    fn advance(&mut self, next: &Checkpoint) -> Result<bool, Cause> {
        // After a numbered checkpoint, `next` must name its hash. Otherwise only the times tell: if
        // the predecessor of `next` is later than this position, that predecessor is missing.
        match &self.link {
            Some(link) if next.previous_hash != link.hash => return Err(Cause::Foreign),
            None if next.previous_ms > self.at_ms => return Err(Cause::Missing),
            _ => {}
        }

        // `complete_since_*` names the checkpoint from which the archive has no known gap. The
        // writer sets it to `next` itself if entries before `next` are missing.
        let has_restarted = match next.number {
            0 => next.complete_since_ms > self.at_ms,
            number => next.complete_since_number == number,
        };
        if has_restarted {
            return Err(Cause::Restarted);
        }

        // A backup names the last checkpoint before its start, and takes its snapshots later. So a
        // checkpoint in between has a shard at a lower index than the backup. Follow its link, but
        // keep the indexes of the backup.
        let indexes = next.shards.iter().map(|shard| (shard.shard, shard.index));
        let is_earlier = indexes.clone().any(|(shard, index)| {
            let own = self.indexes.binary_search_by_key(&shard, |own| own.0);
            own.is_ok_and(|own| index < self.indexes[own].1)
        });
        if is_earlier {
            self.link = next.link();
            // The next dated checkpoint has this time as its `previous_ms`, which is checked above.
            if next.number == 0 {
                self.at_ms = next.at_ms;
            }
        } else {
            *self = Self::new(next.at_ms, next.link(), indexes);
        }
        Ok(!is_earlier)
    }
}

/// A checkpoint without shards that continues no backup, so the archive starts again after it.
pub(super) fn unusable(number: u64, at_ms: i64) -> Checkpoint {
    Checkpoint {
        number,
        at_ms,
        // `Checkpoint::continues` needs a backup's number between this one and `number`. None is.
        complete_since_number: u64::MAX,
        ..Checkpoint::default()
    }
}

/// The period to which a cluster can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryWindow {
    /// The time of the first base backup, in milliseconds since 1970.
    pub from_ms: i64,
    /// The time of the last checkpoint, in milliseconds since 1970.
    pub through_ms: i64,
}

impl BackupStore {
    /// The path of a checkpoint's file.
    pub(super) fn checkpoint_path(&self, cluster: &str, id: CheckpointId, file: &str) -> Path {
        match id {
            CheckpointId::Dated(at_ms) => {
                let (day, at) = ((at_ms / DAY_MS).to_string(), at_ms.to_string());
                self.path(&[cluster, LOG, &day, &at, file])
            }
            // The group's name begins with a letter. Release 0.4 would read a plain number as an old
            // time, and delete the group.
            CheckpointId::Numbered(number) => {
                let group = format!("g{:09}", number / GROUP_CHECKPOINTS);
                self.path(&[cluster, LOG, CHAIN, &group, &format!("{number:012}"), file])
            }
        }
    }

    /// The position of a base backup.
    pub(super) async fn position_of(
        &self,
        base: &Manifest,
        name: &str,
    ) -> anyhow::Result<Position> {
        let mut indexes = Vec::new();
        for &slots in &base.parts {
            let log = self.part(base, name, slots).await?.log;
            indexes.extend(log.map(|log| (log.shard, log.index)));
        }
        let link = base.checkpoint.clone();
        Ok(Position::new(base.at_ms, link, indexes.into_iter()))
    }

    /// Visits the checkpoints after a position in order, and reads at most `checkpoints_max`. Returns
    /// the break that has ended the visits, if any. Checkpoints that the base backup already covers
    /// count as read, but are not visited.
    ///
    /// # Errors
    /// When the store does not answer, or a later release wrote a checkpoint.
    pub(super) async fn follow(
        &self,
        cluster: &str,
        mut position: Position,
        checkpoints_max: usize,
        visit: &mut (dyn FnMut(Checkpoint) -> ControlFlow<()> + Send),
    ) -> anyhow::Result<Option<ChainBreak>> {
        let broken = |position: &Position, id, cause| ChainBreak {
            last_good_ms: position.at_ms,
            id,
            cause,
        };

        // List the numbered checkpoints first. No dated one is written after them. So if there is
        // one, the list of dated ones below is complete, and none is skipped.
        let last_number = self.last_number(cluster).await?;
        let (mut ids, reached) = match &position.link {
            Some(link) => (Vec::new(), link.number),
            None => {
                let dated = self.dated_after(cluster, position.at_ms, checkpoints_max);
                (dated.await?, 0)
            }
        };

        // The position is a checkpoint that the store no longer has.
        if last_number < reached {
            return Ok(Some(broken(&position, position.id(), Cause::Truncated)));
        }
        let numbered = (reached + 1..=last_number).map(CheckpointId::Numbered);
        ids.extend(numbered.take(checkpoints_max));
        ids.truncate(checkpoints_max);

        let reads = stream::iter(ids.clone()).map(|id| self.checkpoint(cluster, id));
        let mut reads = std::pin::pin!(reads.buffered(READS_CONCURRENT_MAX));
        for id in ids {
            let stored = reads.try_next().await?.context("each id has a result")?;
            let next = stored.and_then(|next| Ok(position.advance(&next)?.then_some(next)));
            match next {
                Err(cause) => return Ok(Some(broken(&position, id, cause))),
                Ok(Some(next)) => {
                    if visit(next).is_break() {
                        break;
                    }
                }
                Ok(None) => {}
            }
        }
        Ok(None)
    }

    /// Reads a checkpoint. The outer error is that of [`Self::follow`].
    async fn checkpoint(
        &self,
        cluster: &str,
        id: CheckpointId,
    ) -> anyhow::Result<Result<Checkpoint, Cause>> {
        let path = self.checkpoint_path(cluster, id, CHECKPOINT);
        let Some(bytes) = self.read(&path).await? else {
            return Ok(Err(Cause::Missing));
        };
        let Ok(Some(checkpoint)) = self_hash::parse_checked::<Checkpoint>(&bytes) else {
            return Ok(Err(Cause::Damaged));
        };
        ensure!(
            checkpoint.format == FORMAT,
            "{path} has format {}, but this release reads format {FORMAT}; use the release that wrote it",
            checkpoint.format
        );

        // Only dated checkpoints may lack a hash. The id must match, or the file is a copy of
        // another checkpoint.
        let has_hash = checkpoint.number == 0 || !checkpoint.hash.is_empty();
        let is_intact = has_hash && CheckpointId::of(&checkpoint) == id;
        Ok(is_intact.then_some(checkpoint).ok_or(Cause::Damaged))
    }

    /// Writes a checkpoint. Returns false if another one has its number.
    pub(super) async fn append(
        &self,
        cluster: &str,
        checkpoint: &Checkpoint,
    ) -> anyhow::Result<bool> {
        let id = CheckpointId::of(checkpoint);
        let path = self.checkpoint_path(cluster, id, CHECKPOINT);
        let (bytes, once) = (serde_json::to_vec_pretty(checkpoint)?, PutMode::Create);
        match self.store.put_opts(&path, bytes.into(), once.into()).await {
            Ok(_) => Ok(true),
            // A retry of the write finds the file, too.
            Err(object_store::Error::AlreadyExists { .. }) => {
                let first = self.checkpoint(cluster, id).await?;
                Ok(first.is_ok_and(|first| first == *checkpoint))
            }
            Err(error) => Err(error).with_context(|| format!("cannot write {path}")),
        }
    }

    /// The days that have dated checkpoints, in order.
    async fn days(&self, cluster: &str) -> anyhow::Result<Vec<i64>> {
        let names = self.directories(&[cluster, LOG]).await?;
        let mut days: Vec<i64> = names.iter().filter_map(|day| day.parse().ok()).collect();
        days.sort_unstable();
        Ok(days)
    }

    /// The dated checkpoints after a time, in order. Lists no further day once it has `enough`.
    async fn dated_after(
        &self,
        cluster: &str,
        at_ms: i64,
        enough: usize,
    ) -> anyhow::Result<Vec<CheckpointId>> {
        let (log, mut ids) = (self.path(&[cluster, LOG]), Vec::new());
        for day in self.days(cluster).await? {
            if day < at_ms / DAY_MS || ids.len() >= enough {
                continue;
            }
            let directory = log.clone().join(day.to_string());
            // The listing is in the order of texts. `{at_ms}0` sorts after all paths `{at_ms}/…` of
            // that checkpoint, and before the next time.
            let offset = directory.clone().join(format!("{at_ms}0"));
            let mut files = self.store.list_with_offset(Some(&directory), &offset);
            while let Some(file) = files.try_next().await? {
                if file.location.filename() == Some(CHECKPOINT) {
                    ids.extend(CheckpointId::of_file(&log, &file.location));
                }
            }
        }
        ids.retain(|id| *id > CheckpointId::Dated(at_ms));
        ids.sort_unstable();
        Ok(ids)
    }

    /// The last of these directories that has its checkpoint. An interrupted attempt has none.
    async fn last_complete(
        &self,
        cluster: &str,
        mut ids: Vec<CheckpointId>,
    ) -> anyhow::Result<Option<CheckpointId>> {
        ids.sort_unstable();
        while let Some(id) = ids.pop() {
            if self.has_checkpoint(cluster, id).await? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    async fn has_checkpoint(&self, cluster: &str, id: CheckpointId) -> anyhow::Result<bool> {
        let path = self.checkpoint_path(cluster, id, CHECKPOINT);
        match self.store.head(&path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// The number of the last numbered checkpoint, or 0.
    async fn last_number(&self, cluster: &str) -> anyhow::Result<u64> {
        // A listing may lack the newest files, so ask for the next checkpoints by name. Otherwise a
        // base backup could name the checkpoint before a gap, and a failover could end too early.
        let listed = self.last_listed_number(cluster).await?;
        let mut last = listed;
        for next in (listed..=u64::MAX).skip(1).take(UNLISTED_MAX) {
            let id = CheckpointId::Numbered(next);
            if !self.has_checkpoint(cluster, id).await? {
                break;
            }
            last = next;
        }
        Ok(last)
    }

    /// The number of the last numbered checkpoint that a listing shows, or 0.
    async fn last_listed_number(&self, cluster: &str) -> anyhow::Result<u64> {
        for group in self.directories(&[cluster, LOG, CHAIN]).await?.iter().rev() {
            let names = self.directories(&[cluster, LOG, CHAIN, group]).await?;
            let numbers = names.iter().filter_map(|name| name.parse().ok());
            let ids = numbers.map(CheckpointId::Numbered).collect();
            if let Some(CheckpointId::Numbered(last)) = self.last_complete(cluster, ids).await? {
                return Ok(last);
            }
        }
        Ok(0)
    }

    /// The id of the last checkpoint of a cluster.
    pub(super) async fn last_id(&self, cluster: &str) -> anyhow::Result<Option<CheckpointId>> {
        if let last @ 1.. = self.last_number(cluster).await? {
            return Ok(Some(CheckpointId::Numbered(last)));
        }
        for day in self.days(cluster).await?.into_iter().rev() {
            let names = self.directories(&[cluster, LOG, &day.to_string()]).await?;
            let times = names.iter().filter_map(|name| name.parse().ok());
            let ids = times.map(CheckpointId::Dated).collect();
            if let Some(last) = self.last_complete(cluster, ids).await? {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// The last checkpoint of a cluster, or an [`unusable`] one if that is damaged.
    pub(super) async fn last_checkpoint(
        &self,
        cluster: &str,
    ) -> anyhow::Result<Option<Checkpoint>> {
        let Some(id) = self.last_id(cluster).await? else {
            return Ok(None);
        };
        let (number, at_ms) = match id {
            CheckpointId::Dated(at_ms) => (0, at_ms),
            CheckpointId::Numbered(number) => (number, 0),
        };
        let last = self.checkpoint(cluster, id).await?;
        Ok(Some(last.unwrap_or_else(|_| unusable(number, at_ms))))
    }

    /// The period to which a cluster can be restored; `None` without a log archive.
    ///
    /// # Errors
    /// When the store does not answer, or a file in it is damaged.
    pub async fn window(&self, cluster: &str) -> anyhow::Result<Option<RecoveryWindow>> {
        let Some(last) = self.last_checkpoint(cluster).await? else {
            return Ok(None);
        };

        // The backups come oldest first. A gap after one of them also cuts off all older ones from
        // the last checkpoint. `has_gap_after` reads what the backup's last verification has found,
        // and `continues` has the gaps that the writer knew. Neither reads the chain.
        let mut times = Vec::new();
        for (name, backup) in self.undamaged(cluster).await? {
            if self.has_gap_after(cluster, &name).await? {
                times.clear();
            } else if last.continues(&backup) {
                times.push(backup.at_ms);
            }
        }
        // A wrong clock may have dated a backup in the future. Such a backup opens no window yet.
        let from_ms = times.into_iter().min();
        let from_ms = from_ms.filter(|from_ms| *from_ms <= now().0.max(last.at_ms));
        Ok(from_ms.map(|from_ms| RecoveryWindow {
            from_ms,
            through_ms: last.at_ms.max(from_ms),
        }))
    }
}

#[cfg(test)]
mod tests {
    use carillon_backup_format::ShardCheckpoint;

    use super::*;

    /// The checkpoint after the one with the previous number, or 10 ms earlier.
    fn checkpoint(number: u64, at_ms: i64, index: u64) -> Checkpoint {
        let shard = ShardCheckpoint {
            shard: 1,
            index,
            ..ShardCheckpoint::default()
        };
        Checkpoint {
            number,
            at_ms,
            previous_ms: at_ms - 10,
            previous_hash: number.saturating_sub(1).to_string(),
            hash: number.to_string(),
            shards: vec![shard],
            ..Checkpoint::default()
        }
    }

    /// A base backup at the time 105 and the index 7, which began after this checkpoint.
    fn base(number: u64) -> Position {
        let link = checkpoint(number, 100, 5).link();
        Position::new(105, link, [(1, 7)].into_iter())
    }

    #[test]
    fn numbered_checkpoints_follow_their_hashes_whatever_their_times() {
        let mut position = base(3);
        assert_eq!(position.advance(&checkpoint(4, 900, 6)), Ok(false));
        assert_eq!(position.advance(&checkpoint(5, 900, 7)), Ok(true));
        assert_eq!(position.advance(&checkpoint(6, 50, 9)), Ok(true));

        let foreign = Checkpoint {
            previous_hash: "other".to_owned(),
            ..checkpoint(7, 60, 9)
        };
        assert_eq!(position.advance(&foreign), Err(Cause::Foreign));
        let restarted = Checkpoint {
            complete_since_number: 7,
            ..checkpoint(7, 60, 1)
        };
        assert_eq!(position.advance(&restarted), Err(Cause::Restarted));
        assert_eq!(position.at_ms, 50);
    }

    #[test]
    fn dated_checkpoints_follow_their_times_into_the_chain() {
        let mut position = base(0);
        assert_eq!(position.advance(&checkpoint(0, 107, 6)), Ok(false));
        assert_eq!(position.advance(&checkpoint(0, 117, 8)), Ok(true));
        for after_a_lost_one in [checkpoint(0, 130, 9), checkpoint(1, 130, 9)] {
            assert_eq!(position.advance(&after_a_lost_one), Err(Cause::Missing));
        }
        let restarted = Checkpoint {
            complete_since_ms: 120,
            ..checkpoint(0, 120, 9)
        };
        assert_eq!(position.advance(&restarted), Err(Cause::Restarted));
        assert_eq!(position.advance(&checkpoint(1, 120, 9)), Ok(true));
        assert_eq!(position.id(), CheckpointId::Numbered(1));
    }
}
