//! The log archive on a node: copies the log entries of the shards that it leads to the object
//! store.
//!
//! A *checkpoint* is the log position of every shard at one point in time. The meta group's leader
//! takes one every few seconds, and lets each node run `archive_logs` for the entries since the
//! previous one. [`Archive`] also holds the errors of the archive and of a standby, which the
//! status of the cluster shows. A *standby* is a read-only cluster that replays the archive of its
//! *source*. A *promotion* makes it writable, and a *demotion* stops the writes of a source.
//!
//! Owner of the state: the archived position of each shard's log, as far as this node was told.
//! Invariant: later entries stay in the log on this node, so that the next leader can copy them,
//! unless the disk is nearly full.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use carillon_backup_format::{Chunk, Cutter, entry_key, hash_of};
use carillon_clock::now;
use carillon_core::command::offloaded;
use carillon_core::ids::ShardId;
use carillon_core::tiers::SegmentId;
use carillon_log::failpoint;
use carillon_metrics::{Gauge, Registry, metrics};
use carillon_proto::internal::{ArchivedSegment, BackupArchived, ShardLogIndex, TakeCheckpoint};
use carillon_routing::cluster::Cluster;
use carillon_shard::ReplicaCheckpoint;
use carillon_shard::flush::LogRetention;
use carillon_telemetry::failure_streak::FailureStreak;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStoreExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::chain::CheckpointId;
use crate::ownership::requested_directory;
use crate::{BackupStore, LOG, NodeContext, SEGMENTS};

/// Maximum number of files that wait to be copied, each of a few megabytes.
const FILES_AHEAD: usize = 1;
/// Maximum number of files that are copied at the same time.
const COPIES_CONCURRENT_MAX: usize = 2;

metrics! {
    pub(super) struct Metrics {
        pub(super) lag_s: Gauge = ("archive_lag_seconds",
            "Age of the last checkpoint in the archive, in seconds, on the node that writes it; else 0");
        pub(super) standby_lag_s: Gauge = ("standby_lag_seconds",
            "Age of the checkpoint that all shards of this standby have replayed, in seconds; else 0");
    }
}

/// Copies the Raft logs of the shards that this node leads to the log archive.
pub struct Archive {
    /// The URL of the archive's store, if log archiving is configured.
    pub(super) store: Option<String>,
    cluster: Arc<Cluster>,
    /// For each shard, the index of the last entry in the archive, as of the last request.
    archived_through: Mutex<HashMap<ShardId, u64>>,
    /// The store, which keeps its connections between checkpoints.
    backup_store: Mutex<Option<(String, BackupStore)>>,
    pub(super) metrics: Metrics,
    /// When the archive was last complete, in milliseconds since 1970, while this node writes it.
    pub(super) complete_at_ms: Mutex<Option<i64>>,
    /// The attempts to write a checkpoint.
    pub(super) checkpoints: FailureStreak,
    /// The checks of the base backup, from which a restore replays the archive.
    pub(super) base_backups: FailureStreak,
    /// The steps of a standby or a demotion.
    pub(super) role_steps: FailureStreak,
    /// Why a new standby has not found its source yet.
    pub(super) source_error: Mutex<Option<String>>,
    /// Why this node cannot read whether a standby has taken over, while its replicas wait for that.
    pub(super) claim_error: Mutex<Option<String>>,
    /// The attempts of a standby to tell its source of itself, and later of its promotion.
    pub(super) registration: FailureStreak,
    /// The callers that wait for a checkpoint which has not begun.
    pub(super) requests: Mutex<Vec<oneshot::Sender<Result<(), String>>>>,
    /// Wakes the log archiver for `requests`.
    pub(super) requested: Notify,
}

impl Archive {
    /// Creates the state. `store`: the URL of the archive's store, if log archiving is configured.
    pub fn new(store: Option<String>, cluster: Arc<Cluster>, registry: &mut Registry) -> Arc<Self> {
        Arc::new(Self {
            store,
            cluster,
            archived_through: Mutex::default(),
            backup_store: Mutex::default(),
            metrics: Metrics::register(registry),
            complete_at_ms: Mutex::default(),
            checkpoints: FailureStreak::default(),
            base_backups: FailureStreak::default(),
            role_steps: FailureStreak::default(),
            source_error: Mutex::default(),
            claim_error: Mutex::default(),
            registration: FailureStreak::default(),
            requests: Mutex::default(),
            requested: Notify::new(),
        })
    }

    /// The URL of the archive's store, if log archiving is configured.
    pub fn store(&self) -> Option<&str> {
        self.store.as_deref()
    }

    /// The age of the last checkpoint, if this node writes the archive.
    pub fn lag(&self) -> Option<Duration> {
        let lag_ms = now().0.saturating_sub((*self.complete_at_ms.lock())?);
        Some(Duration::from_millis(lag_ms.max(0) as u64))
    }

    /// The last error, if checkpoints or base backups keep failing.
    pub fn error(&self) -> Option<String> {
        let of_backups = || {
            self.base_backups
                .error()
                .map(|error| format!("base backup: {error}"))
        };
        self.checkpoints.error().or_else(of_backups)
    }

    /// The last error, if this node runs the steps of a standby or a demotion, and they keep
    /// failing.
    pub fn role_error(&self) -> Option<String> {
        self.role_steps.error()
    }

    /// Why this node cannot create a standby, from the first attempt on.
    pub fn source_error(&self) -> Option<String> {
        self.source_error.lock().clone()
    }

    /// Why this node cannot read whether a standby has taken over, while its replicas wait for that.
    pub fn claim_error(&self) -> Option<String> {
        self.claim_error.lock().clone()
    }

    /// The last error, if this standby or promoted cluster cannot write to the store of its source.
    pub fn registration_error(&self) -> Option<String> {
        self.registration.error()
    }

    /// Whether checkpoints have been failing for some seconds.
    pub fn is_failing(&self) -> bool {
        self.checkpoints.error().is_some()
    }

    /// Whether the cluster writes a log archive. A standby begins its own with its promotion, and a
    /// restored cluster when it has applied the ledger.
    /// The *ledger* lists erasures and bans, which the restored state may lack until then.
    pub fn is_on(&self) -> bool {
        let meta = self.cluster.meta();
        self.store.is_some() && !meta.is_standby() && !meta.awaits_ledger()
    }

    /// Waits until the archive, if there is one, has everything that is committed now. This node
    /// must lead the meta group.
    ///
    /// # Errors
    /// When the checkpoint fails.
    pub async fn checkpoint_now(&self) -> anyhow::Result<()> {
        if !self.is_on() {
            return Ok(());
        }
        let (sender, receiver) = oneshot::channel();
        {
            let mut requests = self.requests.lock();

            // Drop the requests of callers that have stopped waiting.
            requests.retain(|request| !request.is_closed());
            requests.push(sender);
        }
        self.requested.notify_one();
        let taken = receiver.await;
        let taken = taken.context("this node no longer leads the meta group")?;
        taken.map_err(anyhow::Error::msg)
    }

    fn set_archived(&self, archived: &[ShardLogIndex]) {
        let archived_through = archived
            .iter()
            .map(|shard| (ShardId(shard.shard_id), shard.index));
        *self.archived_through.lock() = archived_through.collect();
    }

    /// Opens a store. Only the last one is cached.
    pub(super) fn backup_store(&self, store: &str) -> anyhow::Result<BackupStore> {
        let mut open = self.backup_store.lock();
        if let Some((url, backup_store)) = &*open
            && url == store
        {
            return Ok(backup_store.clone());
        }
        let backup_store = BackupStore::open(store)?;
        *open = Some((store.to_owned(), backup_store.clone()));
        Ok(backup_store)
    }
}

impl LogRetention for Archive {
    fn needed_after(&self, shard: ShardId) -> u64 {
        // The log keeps all entries after the result. So a shard with an unknown position keeps its
        // whole log, and without an archive nothing is kept.
        if self.is_on() {
            self.archived_through
                .lock()
                .get(&shard)
                .copied()
                .unwrap_or(0)
        } else {
            u64::MAX
        }
    }
}

/// Copies the log entries of the shards from the last checkpoint to this one.
///
/// # Errors
/// The reason, for the node that runs the log archiver. The next checkpoint includes everything.
pub async fn archive_logs(
    context: &NodeContext,
    mut checkpoints: Vec<ReplicaCheckpoint>,
    request: TakeCheckpoint,
) -> anyhow::Result<BackupArchived> {
    // These are the positions of the previous checkpoint. This one may still fail, so the log keeps
    // its entries until a later request confirms them.
    context.archive.set_archived(&request.archived);
    let copier = LogCopier {
        backup_store: context.archive.backup_store(&request.store)?,
        cluster: requested_directory(context, &request.directory),
        checkpoint: CheckpointId::new(request.number, request.taken_at_ms),
    };
    // The key of an entry begins with its shard's first slot, and a chunk needs ascending keys.
    checkpoints.sort_by_key(|shard| shard.slots.first);

    let archived: HashMap<u32, u64> = request
        .archived
        .iter()
        .map(|shard| (shard.shard_id, shard.index))
        .collect();
    let logs = checkpoints.into_iter().map(|checkpoint| Log {
        after: match archived.get(&checkpoint.replica.shard().0) {
            Some(index) => *index,
            // The first checkpoint has no entries: the archive begins here.
            None if archived.is_empty() => checkpoint.index,
            // The shard was created after the last checkpoint.
            None => 0,
        },
        checkpoint,
    });
    let logs = logs.collect();

    // A blocking thread cuts the logs into chunks, while this task uploads them. `buffered` keeps
    // their order, in which a restore replays them.
    let (sender, cut) = mpsc::channel(FILES_AHEAD);
    let cutting = tokio::task::spawn_blocking(move || cut_into_chunks(logs, &sender));
    let files: Vec<(String, u64)> = ReceiverStream::new(cut)
        .map(|chunk| copier.file(chunk))
        .buffered(COPIES_CONCURRENT_MAX)
        .try_collect()
        .await?;
    let contents = cutting.await??;

    // An entry may offload messages to a cold tier segment. A restore then needs that segment, too,
    // and the cold tier may have deleted it by then.
    let mut segments = Vec::new();
    for segment in contents.segments {
        segments.extend(copier.segment(context, segment).await?);
    }
    failpoint::hit("archive.copied");
    Ok(BackupArchived {
        bytes: files.iter().map(|(_, bytes)| bytes).sum(),
        files: files.into_iter().map(|(name, _)| name).collect(),
        has_gap: contents.has_gap,
        segments,
    })
}

struct LogCopier {
    backup_store: BackupStore,
    cluster: String,
    checkpoint: CheckpointId,
}

impl LogCopier {
    /// Uploads a chunk of entries. Returns its name and its stored size.
    async fn file(&self, chunk: Chunk) -> anyhow::Result<(String, u64)> {
        let name = chunk.name.to_string();
        let stored = tokio::task::spawn_blocking(move || chunk.stored()).await?;
        let bytes = stored.len() as u64;
        let (store, id) = (&self.backup_store, self.checkpoint);
        let path = store.checkpoint_path(&self.cluster, id, &name);
        store.write(&path, stored).await?;
        Ok((name, bytes))
    }

    /// Copies a segment that the log refers to, unless the archive has it. Returns `None` if the cold
    /// tier has lost it: all later entries must not wait for a segment that is gone.
    async fn segment(
        &self,
        context: &NodeContext,
        segment: SegmentId,
    ) -> anyhow::Result<Option<ArchivedSegment>> {
        let cold = context.cold.as_ref();
        let cold = cold.context(
            "the log refers to the cold tier, but [cold] is not configured on this node",
        )?;
        let whole = match cold.read_segment(segment).await {
            Err(error) if error.is_loss() => return Ok(None),
            whole => whole?,
        };

        let (name, size_bytes) = (segment.to_string(), whole.len() as u64);
        let path = self
            .backup_store
            .path(&[&self.cluster, LOG, SEGMENTS, &name]);

        // Segments never change, so a file of the right size is a copy from an earlier attempt or
        // from another shard. After an error of this check, the segment is just written again.
        let stored = self.backup_store.store.head(&path).await;
        if !stored.is_ok_and(|stored| stored.size == size_bytes) {
            self.backup_store.write(&path, whole.clone()).await?;
        }
        let hash = tokio::task::spawn_blocking(move || hash_of(&whole)).await?;
        Ok(Some(ArchivedSegment {
            name,
            size_bytes,
            hash,
        }))
    }
}

/// The log entries of a shard after an index.
struct Log {
    checkpoint: ReplicaCheckpoint,
    after: u64,
}

#[derive(Default)]
struct LogContents {
    segments: BTreeSet<SegmentId>,
    /// Whether needed entries were already purged.
    has_gap: bool,
}

/// Splits the entries of all logs into chunks.
fn cut_into_chunks(logs: Vec<Log>, chunks: &mpsc::Sender<Chunk>) -> anyhow::Result<LogContents> {
    let send = |chunk| {
        chunks
            .blocking_send(chunk)
            .context("copying the chunks was cancelled")
    };
    let (mut cutter, mut contents) = (Cutter::default(), LogContents::default());
    for Log { checkpoint, after } in logs {
        let (shard, first_slot) = (checkpoint.replica.shard(), checkpoint.slots.first);
        let mut next = after + 1;
        while next <= checkpoint.index {
            // Purged entries never return, so an error would stop the archive permanently. The gap
            // makes the log archiver create a new base backup instead.
            let Some(entries) = checkpoint.replica.group().entries(next, checkpoint.index)? else {
                tracing::warn!(
                    shard = shard.0,
                    index = next,
                    "log entry already purged; the archive has a gap"
                );
                contents.has_gap = true;
                break;
            };
            next = entries.next;
            for (index, payload) in entries.payloads {
                contents.segments.extend(offloaded(payload.clone())?);
                let key = entry_key(first_slot, shard, index);
                cutter.push(&key, &payload).map_or(Ok(()), send)?;
            }
        }
    }
    cutter.end().map_or(Ok(()), send)?;
    Ok(contents)
}
