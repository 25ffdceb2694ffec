//! The records of uploaded files in the shards, and the timers that delete unused files.
//!
//! A file has a *record* in a shard, and its bytes are an *object* in the store. A *holder*, such as a
//! conversation, adds a *reference* to the record before it stores its *use* of the file. The two may be in
//! different shards, so timers compare them later. A file without references is first marked as deleted. Then
//! its object is deleted, which is called *purging*. [`carillon_core::files`] describes the steps.
//!
//! A *rewind* returns a shard to an older state, which may lack references. Until they are rebuilt, no timer
//! deletes a file.

use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::QUERIES_CONCURRENT_MAX;
use carillon_clock::now;
use carillon_control::map::{AdvanceReferenceRebuild, MetaState, RecordRewind};
use carillon_core::command::{ChangeFile, RunTimer};
use carillon_core::files::{FileChange, FileInfo, FileName, FileTimer, Holder, MediaId};
use carillon_core::jobs::timers::Timer;
use carillon_core::records::{FileRecord, FileState};
use carillon_core::{SLOTS, Slot, SlotRange, TimestampMs, UserId};
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use carillon_routing::router::Router;
use carillon_routing::scatter_gather::in_order;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{Media, Upload};

/// Timeout for one command or query that has no caller's deadline.
const SHARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until a failed deletion of an object is repeated.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Time until a node looks again whether it may delete an object.
const FOREIGN_RETRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Time until a node looks again whether the references are rebuilt.
const REBUILD_RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Maximum number of slots in a step of that rebuild. The meta group stores the end of each step.
const REBUILD_STEP_SLOTS_MAX: u16 = 64;
/// The deletion delay on a node without `[media]`.
const DELAY_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);

/// What has become of the object of a deleted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purge {
    /// It is gone.
    Done,
    /// It stays, because another cluster may need it, or this node has no `[media]`.
    Foreign,
}

/// Creates, reads and deletes the records of files, and deletes their objects.
pub struct Files {
    media: Option<Arc<Media>>,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    /// The rewind that this node has caused, until the meta group has recorded it.
    rewind: watch::Receiver<Option<RecordRewind>>,
    /// Time from the release of a reference to its removal.
    deletion_delay: Duration,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// See [`Files::owns_store`]. `may_delete_restored` is `media.delete_restored_files`.
fn owns_store(meta: &MetaState, may_delete_restored: bool) -> bool {
    !meta.is_read_only() && (meta.restored_from.is_none() || may_delete_restored)
}

fn shard_deadline() -> Instant {
    Instant::now() + SHARD_TIMEOUT
}

impl Files {
    /// Files outlive their last use by `archive_retention`, so that each point in time of the log
    /// archive has its files.
    pub fn new(
        media: Option<Arc<Media>>,
        router: Arc<Router>,
        cluster: Arc<Cluster>,
        rewind: watch::Receiver<Option<RecordRewind>>,
        archive_retention: Option<Duration>,
    ) -> Arc<Self> {
        let orphan_ttl = media.as_ref().map(|media| media.config.orphan_ttl);
        let orphan_ttl = orphan_ttl.unwrap_or(DELAY_DEFAULT);
        Arc::new(Self {
            media,
            router,
            cluster,
            rewind,
            deletion_delay: orphan_ttl.max(archive_retention.unwrap_or_default()),
        })
    }

    /// Stores the record of a new upload.
    pub async fn create(
        &self,
        media: &Media,
        upload: &Upload,
        uploader: &UserId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        // The name comes with the first message. The file waits for that until its upload URL has
        // expired, and for `orphan_ttl` after it.
        let info = FileInfo {
            uploader: uploader.clone(),
            name: FileName::default(),
            mime_type: upload.mime_type.clone(),
        };
        let change = FileChange::Create {
            info: Box::new(info),
            cluster_id: self.cluster.meta().cluster_id.clone(),
            unused_ms: millis(media.config.url_ttl + media.config.orphan_ttl),
        };
        self.change(upload.id, change, deadline).await
    }

    /// Adds a holder's reference to each file. Call it before the holder stores its use.
    ///
    /// # Errors
    /// MEDIA_NOT_FOUND if a file is deleted.
    pub async fn refer(
        &self,
        holder: &Holder,
        by: &UserId,
        files: Vec<(MediaId, FileName)>,
    ) -> Result<(), Failure> {
        let mut changes = Vec::with_capacity(files.len());
        for (file, name) in files {
            let (holder, by) = (holder.clone(), by.clone());
            let change = FileChange::Refer { holder, by, name };
            changes.push(self.change(file, change, shard_deadline()));
        }
        try_join_all(changes).await?;
        Ok(())
    }

    /// Reads the records of files, in their order.
    pub async fn records(
        &self,
        files: &[MediaId],
        deadline: Instant,
    ) -> Result<Vec<Option<FileRecord>>, Failure> {
        let router = &*self.router;
        let ask = |files| async move { Ok(router.query(query::Files { files }, deadline).await??) };
        let answers = router.ask_shards(files, MediaId::slot, deadline, ask);
        let answers = in_order(files.len(), answers.await?);
        answers.ok_or_else(|| Failure::internal("a shard has left out a file"))
    }

    /// Deletes files and their objects, whatever refers to them.
    ///
    /// # Errors
    /// When a shard or the store does not answer. The timers then delete the remaining objects of
    /// the files that are marked.
    pub async fn delete(&self, files: &[MediaId]) -> Result<Purge, Failure> {
        // Mark all files first, so that an outage of the store leaves none readable.
        for part in files.chunks(QUERIES_CONCURRENT_MAX) {
            let mut changes = Vec::with_capacity(part.len());
            for file in part {
                changes.push(self.change(*file, FileChange::Delete, shard_deadline()));
            }
            try_join_all(changes).await?;
        }
        let mut all = Purge::Done;
        for part in files.chunks(QUERIES_CONCURRENT_MAX) {
            let mut purges = Vec::with_capacity(part.len());
            for file in part {
                purges.push(self.purge(*file));
            }
            for purge in join_all(purges).await {
                if purge? == Purge::Foreign {
                    all = Purge::Foreign;
                }
            }
        }
        Ok(all)
    }

    /// Whether no other cluster needs objects in the store. A restored cluster may share it with
    /// its source. A promoted standby has replaced its source.
    pub fn owns_store(&self) -> bool {
        let may_delete_restored =
            (self.media.as_ref()).is_some_and(|media| media.config.delete_restored_files);
        owns_store(&self.cluster.meta(), may_delete_restored)
    }

    /// Whether files are in use, and this node's store has none of the cluster's files. No single
    /// file can show that, because `media.retention` deletes files that are in use.
    ///
    /// # Errors
    /// When a shard or the store does not answer.
    pub async fn lacks_files(&self) -> anyhow::Result<bool> {
        let (router, deadline) = (&*self.router, shard_deadline());

        // The first page of uses suffices to tell whether a shard has any.
        let ask = |slots: SlotRange| async move {
            let query = query::FileHolders {
                slots,
                of_references: false,
                after_key: Vec::new(),
            };
            Ok(!router.query(query, deadline).await??.items.is_empty())
        };
        // The store is the cluster's if any object of a sample has a record here.
        let has_uses = router.ask_range(SlotRange::ALL, deadline, ask).await?;
        let sample = match &self.media {
            Some(media) => media.sample().await?,
            None => Vec::new(),
        };
        let records = self.records(&sample, shard_deadline()).await?;
        Ok(has_uses.contains(&true) && records.iter().all(Option::is_none))
    }

    /// Runs a due timer.
    ///
    /// # Errors
    /// When a shard does not answer. The timer then stays due.
    pub async fn run_timer(&self, at: TimestampMs, timer: FileTimer) -> Result<(), Failure> {
        let run = RunTimer {
            at,
            timer: Timer::File(timer.clone()),
        };
        match timer {
            FileTimer::ReportUse(_, file, holder) => {
                // The holder has got its first use, or lost its last. Tell the file before `run`
                // removes the timer, so that a crash repeats the report.
                let change = FileChange::Recheck(holder);
                self.change(file, change, shard_deadline()).await?;
                self.router.command(&run, shard_deadline()).await??;
            }
            // The command itself removes further uses of a deleted group.
            FileTimer::ReleaseAll(_) => {
                self.router.command(&run, shard_deadline()).await??;
            }
            // Ask the holder's shard whether it uses the file, and store the answer. `audience`
            // says who sees the uses, and is `None` without any.
            FileTimer::CheckReference(check, file, holder) => {
                let query = query::FileUse {
                    holder: holder.clone(),
                    file,
                };
                let audience = self.router.query(query, shard_deadline()).await??;
                let change = FileChange::Checked {
                    holder,
                    check,
                    audience,
                    delay_ms: millis(self.deletion_delay),
                };
                self.change(file, change, shard_deadline()).await?;
            }
            FileTimer::Delete(file) => self.run_delete_timer(file, &run).await?,
        }
        Ok(())
    }

    /// Runs the timer that deletes a file, and deletes its object. Postpones the timer if that must wait.
    async fn run_delete_timer(&self, file: MediaId, run: &RunTimer) -> Result<(), Failure> {
        if self.may_lack_references(file).await? {
            let delay_ms = millis(REBUILD_RETRY_INTERVAL);
            let change = FileChange::Postpone { delay_ms };
            return self.change(file, change, shard_deadline()).await;
        }

        // The command marks the file as deleted, unless it has got a reference meanwhile.
        self.router.command(run, shard_deadline()).await??;
        let delay_ms = match self.purge(file).await {
            Ok(Purge::Done) => return Ok(()),
            Ok(Purge::Foreign) => millis(FOREIGN_RETRY_INTERVAL),
            // A copy of the cluster may block deletions for days. Each deleted file has a timer, so
            // retry seldom.
            Err(_) if self.cluster.meta().ownership.pauses_deletions(now()) => {
                millis(FOREIGN_RETRY_INTERVAL.min(self.deletion_delay))
            }
            Err(_) => millis(STORE_RETRY_INTERVAL),
        };
        let change = FileChange::Postpone { delay_ms };
        self.change(file, change, shard_deadline()).await
    }

    /// Whether a file is not yet deleted, and a rewind may have lost its references.
    async fn may_lack_references(&self, file: MediaId) -> Result<bool, Failure> {
        let is_rewinding = self.rewind.borrow().is_some();
        if !is_rewinding && self.cluster.meta().reference_rebuild.is_none() {
            return Ok(false);
        }
        let records = self.records(&[file], shard_deadline()).await?;
        Ok(records.iter().flatten().any(FileRecord::is_stored))
    }

    /// Runs the step of the rebuild after a rewind that begins with the slot `first`. Each use in
    /// its slots gets its reference back, and each reference is checked. Returns the next slot.
    ///
    /// # Errors
    /// When a shard or the meta group does not answer. The step can be repeated.
    pub async fn rebuild_references(
        &self,
        rewound_at: TimestampMs,
        first: Slot,
    ) -> Result<Option<Slot>, Failure> {
        // A slot is a hash range of ids. The step ends with its shard, because one query reads it.
        let shard = self.router.shard_of(first);
        let end_max = SLOTS.min(first.0 + REBUILD_STEP_SLOTS_MAX);
        let end = (first.0 + 1..end_max).find(|slot| self.router.shard_of(Slot(*slot)) != shard);
        let end = end.unwrap_or(end_max);
        let last = Slot(end - 1);
        // First the uses, which may lack their reference. Then the references, which may lack a
        // use.
        for of_references in [false, true] {
            let mut next = Some(Vec::new());
            while let Some(after_key) = next {
                let query = query::FileHolders {
                    slots: SlotRange { first, last },
                    of_references,
                    after_key,
                };
                let page = self.router.query(query, shard_deadline()).await??;
                self.recheck(&page.items).await?;
                next = page.next;
            }
        }
        let next = (end < SLOTS).then_some(Slot(end));
        let command = AdvanceReferenceRebuild { rewound_at, next };
        let reply = self.router.meta(command, shard_deadline()).await?;
        reply.map_err(|error| Failure::internal(error.to_string()))?;
        Ok(next)
    }

    /// Has each file check its reference of the holder at once. The file adds a missing reference.
    async fn recheck(&self, holders: &[(MediaId, Holder)]) -> Result<(), Failure> {
        for part in holders.chunks(QUERIES_CONCURRENT_MAX) {
            let mut changes = Vec::with_capacity(part.len());
            for (file, holder) in part {
                changes.push(self.change(
                    *file,
                    FileChange::Recheck(holder.clone()),
                    shard_deadline(),
                ));
            }
            try_join_all(changes).await?;
        }
        Ok(())
    }

    /// Deletes the object of a file, if its record says that it is deleted. That state is final.
    async fn purge(&self, file: MediaId) -> Result<Purge, Failure> {
        let record = self.records(&[file], shard_deadline()).await?.pop();
        let Some(record) = record.flatten() else {
            return Ok(Purge::Done);
        };
        // A stored file is still in use, so there is nothing to do. The object of a deleted file is
        // deleted twice, an hour apart, because a running copy may have written it again. Only then
        // is the record removed.
        let change = match record.state {
            FileState::Stored(_) => return Ok(Purge::Done),
            FileState::Deleted(_) => FileChange::Purged,
            FileState::Purged => FileChange::Remove,
        };
        // A restored cluster may always delete the files that were uploaded to itself.
        let is_own = record.cluster_id == self.cluster.meta().cluster_id || self.owns_store();
        let Some(media) = self.media.as_ref().filter(|_| is_own) else {
            return Ok(Purge::Foreign);
        };
        media.delete(file, self.cluster.watch_meta()).await?;
        self.change(file, change, shard_deadline()).await?;
        Ok(Purge::Done)
    }

    async fn change(
        &self,
        file: MediaId,
        change: FileChange,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let command = ChangeFile { file, change };
        Ok(self.router.command(&command, deadline).await??)
    }
}

impl Purge {
    /// An error unless the objects are gone.
    ///
    /// # Errors
    /// MEDIA_NOT_CONFIGURED, with what the operator must do.
    pub fn ensure_done(self) -> Result<(), Failure> {
        if self == Purge::Done {
            return Ok(());
        }
        let message = "files stay in the object store, because they are those of the cluster from \
                       which this one was restored, or a node has no [media]; once the source no \
                       longer uses the store, set media.delete_restored_files and try again";
        Err(Failure::new(Reason::MediaNotConfigured, message))
    }
}

#[cfg(test)]
mod tests {
    use carillon_control::map::{Promotion, RestoredFrom};

    use super::*;

    #[test]
    fn restored_cluster_deletes_files_of_its_source_only_if_told() {
        let mut meta = MetaState::default();
        assert!(owns_store(&meta, false));
        meta.restored_from = Some(RestoredFrom {
            store: "s3://chat".to_owned(),
            backup: "source/first".to_owned(),
            ..RestoredFrom::default()
        });
        assert!(!owns_store(&meta, false));
        assert!(owns_store(&meta, true));
        meta.promotion = Some(Promotion {
            store: "s3://chat".to_owned(),
            source_cluster_id: "source".to_owned(),
            replayed_through: TimestampMs(1),
            history_generation: None,
            rewound_at: TimestampMs(0),
        });
        // The backup may be of another cluster than the one that it replaces.
        assert!(!owns_store(&meta, false));
    }
}
