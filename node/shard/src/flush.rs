//! Makes the state durable and shortens the Raft log: flush, record the snapshot position, purge.
//!
//! Applied commands are at first only in the store's memory, and the Raft log makes them durable. A
//! *flush* writes that memory to disk. A *purge* then deletes old log entries. A shard's *applied
//! record* has the log position of its state. A *round* flushes and purges for one shard after the
//! other.
//!
//! One flush of the store advances every shard of the node. Invariant: the log of a shard is purged
//! only through what a completed flush contains.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use carillon_clock::grid;
use carillon_config::LogConfig;
use carillon_control::map::META_SHARD;
use carillon_core::ids::ShardId;
use carillon_log::LogEngine;
use carillon_process::disk::DiskMonitor;
use carillon_raft::{FlushJob, LogRecord, Retention};
use carillon_store::Store;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::Replica;
use crate::replicas::Replicas;

/// Time after which a flush is due, if there were any writes.
const FLUSH_AFTER: Duration = Duration::from_secs(300);
/// Interval between checks whether a flush is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A flush younger than this also serves the other shards of the same round. Its applied records
/// may be a little old, which is safe: a shard then only purges less.
const ROUND: Duration = Duration::from_secs(2);

/// The log is retained up to the size of the state divided by this. A lagging replica gets the log
/// if it is retained, else a snapshot. Applying an entry costs several times as much as copying its
/// bytes.
const LOG_PART_OF_STATE: u64 = 4;

/// Maximum size of the log that a leader keeps for followers that catch up, in bytes.
const CATCH_UP_BYTES_MAX: u64 = 1 << 30;

/// Interval between checks whether compactions have caught up. They send no notification.
const COMPACTION_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Interval between checks whether the disk has space for a compaction.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The Raft log of a node.
pub type NodeLog = LogEngine<LogRecord>;

/// How much of the Raft log must be kept for others: the log archive.
pub trait LogRetention: Send + Sync {
    /// The index after which a shard's log entries must be retained.
    fn needed_after(&self, shard: ShardId) -> u64;
}

/// The result of the last flush, which other shards reuse for a short time.
struct LastFlush {
    at: Instant,
    /// Value of [`Flusher::expired`] when the flush began.
    began: u64,
    applied: BTreeMap<ShardId, Bytes>,
}

/// Flushes the node's store for all of its shards.
pub struct Flusher {
    store: Store,
    last: Mutex<Option<LastFlush>>,
    /// Counts the calls of [`Flusher::expire`].
    expired: AtomicU64,
    /// The one task that flushes to relieve a write stall holds this lock.
    relieving: tokio::sync::Mutex<()>,
    apply_stalls: AtomicU64,
}

impl Flusher {
    /// Creates the flusher of a store.
    pub fn new(store: Store) -> Arc<Self> {
        Arc::new(Self {
            store,
            last: Mutex::new(None),
            expired: AtomicU64::new(0),
            relieving: tokio::sync::Mutex::new(()),
            apply_stalls: AtomicU64::new(0),
        })
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// A job that makes a shard's state durable and returns the applied record that is durable.
    pub fn job(self: &Arc<Self>, shard: ShardId) -> FlushJob {
        let me = self.clone();
        Box::new(move || me.flush(shard))
    }

    /// A future to wait for before more is committed; `None` if the store is not stalled. The store
    /// stalls writes while its flushes or compactions are behind.
    pub fn write_stall(self: &Arc<Self>) -> Option<BoxFuture<'static, ()>> {
        if !self.store.is_write_stalled() {
            return None;
        }
        self.apply_stalls.fetch_add(1, Ordering::Relaxed);
        Some(Box::pin(self.clone().flush_to_relieve_stall()))
    }

    /// Number of batches of log entries whose apply waited for a write stall.
    pub fn apply_stalls(&self) -> u64 {
        self.apply_stalls.load(Ordering::Relaxed)
    }

    async fn flush_to_relieve_stall(self: Arc<Self>) {
        let one = self.relieving.lock().await;
        while self.store.is_write_stalled() {
            let store = self.store.clone();
            match tokio::task::spawn_blocking(move || store.flush_to_relieve_stall()).await {
                // The store is still stalled, and only compactions can end that.
                Ok(Ok(true)) => tokio::time::sleep(COMPACTION_CHECK_INTERVAL).await,
                Ok(Ok(false)) => {}
                // Either the store is unusable, which the next commit will find out, or the node
                // stops.
                Ok(Err(_)) | Err(_) => break,
            }
        }
        drop(one);
    }

    fn flush(&self, shard: ShardId) -> io::Result<Bytes> {
        // The lock is held while flushing, so the other shards of the round wait and use the
        // result.
        let mut last = self.last.lock();
        if let Some(flush) = &*last
            && flush.at.elapsed() < ROUND
            && flush.began == self.expired.load(Ordering::Acquire)
            && let Some(applied) = flush.applied.get(&shard)
        {
            return Ok(applied.clone());
        }
        let flush = self.flush_all()?;
        let record = flush.applied.get(&shard).cloned();
        *last = Some(flush);
        record.ok_or_else(|| io::Error::other(format!("shard {} has nothing applied", shard.0)))
    }

    /// Flushes everything, regardless of recent flushes.
    pub fn flush_now(&self) -> io::Result<()> {
        let flush = self.flush_all()?;
        *self.last.lock() = Some(flush);
        Ok(())
    }

    fn flush_all(&self) -> io::Result<LastFlush> {
        let began = self.expired.load(Ordering::Acquire);
        let applied = self.store.flush().map_err(io::Error::other)?;
        Ok(LastFlush {
            at: Instant::now(),
            began,
            applied,
        })
    }

    /// Makes the next job flush, regardless of recent and running flushes. Never blocks. It is for
    /// callers who need a newer applied record than the reused one.
    pub fn expire(&self) {
        self.expired.fetch_add(1, Ordering::AcqRel);
    }
}

/// Allows compactions only while the disk, and the warm disk if there is one, has space for their
/// output. Runs until the node stops.
pub async fn compact_within(disk_monitor: Arc<DiskMonitor>, store: Store) {
    let mut ticks = grid::interval(DISK_CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        let needed_bytes = store.compaction_bytes();
        let (reserved_bytes, has_warm_space) = match disk_monitor.warm_disk() {
            None => (disk_monitor.reserve_bytes(), true),
            // Compaction moves data to the warm disk, which frees space on the first one.
            Some(warm) => (
                disk_monitor.reserve_bytes() / 2,
                warm.free_bytes > needed_bytes,
            ),
        };
        store.set_compactions_enabled(
            disk_monitor.disk().free_bytes > reserved_bytes + needed_bytes && has_warm_space,
        );
    }
}

/// Flushes and purges whenever enough was written, until the node stops.
pub async fn run(
    replicas: Arc<Replicas>,
    flusher: Arc<Flusher>,
    disk_monitor: Arc<DiskMonitor>,
    log: NodeLog,
    config: LogConfig,
    archive: Arc<dyn LogRetention>,
) {
    let mut check = grid::interval(CHECK_INTERVAL);
    let (mut bytes_before, mut flushed_at) = (log.stats().bytes, Instant::now());
    loop {
        check.tick().await;
        purge_log_starts(&flusher, &replicas.all()).await;

        let bytes = log.stats().bytes;
        let written = bytes.saturating_sub(bytes_before);
        // `accepts_commands` is false while the disk is nearly full. A flush then writes the
        // store's memory, the *memtable*, only if it fits.
        let due = written >= config.flush_after_bytes
            || (written > 0 && flushed_at.elapsed() >= FLUSH_AFTER)
            // While the disk is nearly full: a flush frees more of the log than it writes.
            || (written > 0 && !disk_monitor.accepts_commands());
        // A flush that does not fit would end the node. With so little space, nothing else writes.
        let fits = disk_monitor.accepts_commands()
            || disk_monitor.disk().free_bytes > flusher.store().stats().memtable_bytes;
        if !due || !fits {
            continue;
        }

        (bytes_before, flushed_at) = (bytes, Instant::now());
        let all = replicas.all();
        let leaders = all.iter().filter(|replica| replica.is_leader()).count();
        let spare_bytes = spare_bytes(&disk_monitor);
        // The kept entries reduce the spare space, so they take at most half of it.
        let catch_up_bytes = CATCH_UP_BYTES_MAX.min(spare_bytes / leaders.max(1) as u64);

        for replica in all {
            let state_bytes = state_bytes(flusher.store(), &replica);
            let retention = Retention {
                // The purge keeps all entries after this index. On a nearly full disk, no entry is
                // kept for the log archive.
                after: if spare_bytes == 0 {
                    u64::MAX
                } else {
                    archive.needed_after(replica.shard())
                },
                catch_up_bytes,
                entries: config.retained_entries_max,
                bytes: config
                    .retained_bytes_max
                    .max(state_bytes / LOG_PART_OF_STATE),
            };

            match replica.group().flush_and_purge(retention).await {
                Ok(position) => tracing::debug!(
                    shard = replica.shard().0,
                    ?position,
                    "flushed state and purged the Raft log"
                ),
                Err(error) => {
                    tracing::warn!(shard = replica.shard().0, %error, "cannot flush state and purge the Raft log")
                }
            }
        }
    }
}

/// The free space that retained entries may take, in bytes. At 0 the disk will soon be too full for
/// commands. Then the log is not retained for the log archive, which needs a new base backup.
fn spare_bytes(disk_monitor: &DiskMonitor) -> u64 {
    let free_bytes = disk_monitor.disk().free_bytes;
    // Commands are rejected at one reserve. The second one leaves time to purge before that.
    free_bytes.saturating_sub(2 * disk_monitor.reserve_bytes())
}

/// Approximate size of a replica's state on disk, in bytes. 0 for the meta group, which is small.
pub fn state_bytes(store: &Store, replica: &Replica) -> u64 {
    match replica.shard() {
        META_SHARD => 0,
        _ => store.approximate_bytes(replica.reader().slots()),
    }
}

/// Purges the first entries of those logs that still begin at their first entry. Other replicas may
/// need the rest, so little more is purged. A replica that is added later then gets a snapshot.
/// Returns false if a purge failed; the failure is logged.
///
/// A new replica must not replay the log from its start: after a split or merge, those entries are
/// about other data. It rejects them, but a leader sends a snapshot only after a purge.
pub async fn purge_log_starts(flusher: &Flusher, replicas: &[Arc<Replica>]) -> bool {
    let whole = |replica: &Arc<Replica>| {
        let status = replica.group().status();
        let applied = status.applied.filter(|_| status.purged.is_none())?;
        Some((replica.clone(), applied))
    };
    let whole: Vec<_> = replicas.iter().filter_map(whole).collect();
    if !whole.is_empty() {
        // The next flush must contain everything that is applied now.
        flusher.expire();
    }

    let mut has_purged_all = true;
    for (replica, applied) in whole {
        // The log has one entry more than this index, because it begins at 0. So this purges only
        // its start.
        let retention = Retention::entries(applied.index);
        if let Err(error) = replica.group().flush_and_purge(retention).await {
            tracing::warn!(shard = replica.shard().0, %error, "cannot flush state and purge the Raft log");
            has_purged_all = false;
        }
    }
    has_purged_all
}
