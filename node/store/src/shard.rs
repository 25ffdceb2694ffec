//! The only writer of a shard.
//!
//! `ShardStore` is the exclusive writer of its slots. It may move between threads, but one thread
//! uses it at a time. Any thread may use a `ShardReader`, which sees the committed state.
//!
//! A shard owns a range of *slots*, with which its keys begin. Its *applied record* has its log
//! position, slots, merge state and *clock* (the generator of message ids). Commits are *pending*
//! in memory until they are written to the *engine*, RocksDB.

use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::MergeState;
use carillon_core::records::ShardClock;
use rocksdb::WriteBatch;

use crate::batch::ShardBatch;
use crate::cache::CacheStats;
use crate::engine;
use crate::error::StoreError;
use crate::open_shards::Claims;
use crate::prefetch::{Prefetch, Source};
use crate::reader::ShardReader;
use crate::record::ShardRecord;
use crate::shared::Shared;
use crate::snapshot::ShardSnapshot;

/// The only writer of one shard, created by [`crate::Store::shard`]. While it exists, no other
/// writer can open its slots.
pub struct ShardStore {
    pub(crate) shared: Arc<Shared>,
    /// The open shards of the store, with their slots.
    pub(crate) claims: Claims,
    /// The applied record of the last commit; `None` before the first one.
    pub(crate) record: Option<ShardRecord>,
    pub(crate) prefetch: Option<Arc<Prefetch>>,
}

impl ShardStore {
    /// Creates a writer whose slots are registered in `claims`. Dropping the writer removes them.
    pub(crate) fn claimed(
        shared: Arc<Shared>,
        claims: Claims,
        record: Option<ShardRecord>,
    ) -> Self {
        Self {
            shared,
            claims,
            record,
            prefetch: None,
        }
    }

    /// The shard's id.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.shared.id
    }

    /// The slots of the shard.
    #[must_use]
    pub fn slots(&self) -> SlotRange {
        self.shared.slots()
    }

    /// The `applied` bytes, with the log position, of the last commit or installed snapshot.
    /// After [`crate::Store::open`],
    /// the durable ones. `None` if the shard has never applied anything.
    #[must_use]
    pub fn applied(&self) -> Option<&Bytes> {
        self.record.as_ref().map(|record| &record.applied)
    }

    /// The shard's clock as of [`ShardStore::applied`].
    #[must_use]
    pub fn clock(&self) -> ShardClock {
        self.record
            .as_ref()
            .map(|record| record.clock)
            .unwrap_or_default()
    }

    /// The shard's merge state as of [`ShardStore::applied`].
    #[must_use]
    pub fn merges(&self) -> MergeState {
        self.record
            .as_ref()
            .map(|record| record.merges)
            .unwrap_or_default()
    }

    /// Starts a prefetch: other threads read the records of the next batch in advance. It holds
    /// values of the engine, so the pending commits are written there first.
    /// If that write fails, the process ends. Only the next [`Self::begin`] uses the prefetch.
    pub fn prefetch(&mut self) -> Arc<Prefetch> {
        self.shared.write_pending_or_abort();
        let applied = self.applied().cloned();
        let prefetch = Prefetch::new(self.shared.clone(), self.claims.clone(), applied);
        self.prefetch.insert(Arc::new(prefetch)).clone()
    }

    /// Opens a batch. Readers wait until it is committed; see [`ShardBatch`].
    pub fn begin(&mut self) -> ShardBatch<'_> {
        let source = match self.prefetch.take() {
            // A snapshot may have replaced the state since.
            Some(prefetch) if prefetch.applied.as_ref() == self.applied() => {
                Source::Prefetched(prefetch)
            }
            _ => Source::Engine,
        };
        let pending = self.shared.lock();
        ShardBatch::new(
            &self.shared,
            &self.claims,
            pending,
            &mut self.record,
            source,
        )
    }

    /// Returns a reader of the latest committed state, for any thread.
    #[must_use]
    pub fn reader(&self) -> ShardReader {
        ShardReader {
            shared: Arc::clone(&self.shared),
            snapshot: None,
        }
    }

    /// Returns a snapshot of the committed state. Later commits do not change it.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] or [`StoreError::Poisoned`]: the process must stop.
    pub fn snapshot(&self) -> Result<ShardSnapshot, StoreError> {
        self.reader().snapshot()
    }

    /// Deletes the shard's state and applied record in one atomic, durable step.
    ///
    /// # Errors
    /// [`StoreError::Merged`] if the state belongs to the left neighbour since a merge.
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn clear(&mut self) -> Result<(), StoreError> {
        let shared = &self.shared;
        shared.engine.check()?;
        // While this lock is held, no merge can absorb the shard.
        let claims = self.claims.lock();
        if shared.is_merged() {
            return Err(StoreError::Merged(shared.id));
        }
        // Written after the deletion, pending commits would bring keys and the applied record back.
        shared.write_pending()?;

        let mut writes = WriteBatch::default();
        let slots = shared.slots();
        writes.delete_range(slots.key_start(), slots.key_end());
        writes.delete(shared.applied_key);
        shared
            .engine
            .write(writes, &engine::state_write_options())?;
        drop(claims);

        shared.lock().clear_caches();
        self.record = None;
        // The state has no write-ahead log, so only a flush makes the deletion durable.
        shared.engine.flush()
    }

    /// Approximate size on disk in bytes, without the data that is not flushed yet.
    #[must_use]
    pub fn approximate_bytes(&self) -> u64 {
        let slots = self.shared.slots();
        let engine = &self.shared.engine;
        engine.approximate_bytes(&slots.key_start(), &slots.key_end())
    }

    /// Statistics of the record cache.
    #[must_use]
    pub fn cache_stats(&self) -> CacheStats {
        self.shared.lock().cache.borrow().stats()
    }
}

impl Drop for ShardStore {
    fn drop(&mut self) {
        if let Err(error) = self.shared.write_pending() {
            tracing::error!(shard = self.shared.id.0, %error, "cannot write pending state; it will \
                be replayed from the Raft log");
        }
        // Readers may outlive the writer, and a later writer does not update these caches.
        self.shared.lock().cache.get_mut().close();
        self.shared.lock().clear_caches();
        let mut claims = self.claims.lock();
        claims.remove(&self.shared.id);
        // The other shards get this one's part of the memory for caches.
        self.shared.cache_budget.divide(claims.len());
    }
}
