//! The state that a shard's writer shares with its readers: slots, caches and pending writes.
//!
//! The *engine* is RocksDB. A shard owns a range of *slots*, with which its keys begin. Its
//! *applied record* has its log position, and must reach the engine together with the changes. An
//! *append* stores only the new end of a value, which the engine joins with its beginning.
//!
//! A lookup in memory returns a nested option. `None`: ask the engine. `Some(None)`: the key does
//! not exist.
//!
//! Committed writes are pending at first: the shard collects the changes of several batches in
//! memory and writes them to the engine together. So a record that changes with every message (a
//! row, a head, a marker) is written once for many messages. This does not reduce durability: state
//! is durable only after a flush, and the Raft log has everything that a crash loses. A scan, a flush
//! and a snapshot write the pending changes first. A point read looks into them instead, unless they
//! have only the appended end of its value.
//!
//! A write first *seals* the changes: it sets them aside, and later commits use a new buffer. RocksDB
//! does the same with a memtable. So a reader that needs them in the engine writes them without the
//! shard's lock, and the next batch does not wait for it.
//!
//! Invariants: engine ≤ committed, and each is a whole number of batches. At most one write is
//! sealed, so writes reach the engine in order. For every key in the record cache, cache = committed,
//! unless the key has a pending write that is not sealed.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::{Bytes, BytesMut};
use carillon_core::ids::{ShardId, Slot, SlotRange};
use carillon_core::keys;
use carillon_log::may_block;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{WriteBatch, WriteOptions};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cache::RecordCache;
use crate::cache_budget::CacheBudget;
use crate::engine::{self, Engine};
use crate::error::StoreError;
use crate::overlay::{Change, Overlay};
use crate::record::{self, AppliedKey};
use crate::scan;

/// Bytes that the engine adds to each key and value in a write batch.
const ENGINE_BYTES_PER_CHANGE: usize = 8;

/// The state that a shard's writer shares with its readers.
pub(crate) struct Shared {
    pub(crate) engine: Arc<Engine>,
    pub(crate) id: ShardId,
    /// The first and the last slot, 16 bits each. A split removes the last slots, a merge adds
    /// slots.
    slots: AtomicU32,
    /// The shard was merged into its left neighbour and must not be written any longer. Set under
    /// the lock of `pending`.
    merged: AtomicBool,
    pub(crate) applied_key: AppliedKey,
    /// There are committed writes that are not in the engine yet.
    has_pending: AtomicBool,
    /// Locked while a batch is open.
    pending: Mutex<PendingWrites>,
    write_options: WriteOptions,
    pending_bytes_max: usize,
    pub(crate) cache_budget: CacheBudget,
    /// Seed of the key hash. It differs between processes, so that no client can choose ids that
    /// collide.
    pub(crate) hash_seed: u64,
}

/// The committed changes that are not in the engine yet, and the caches.
pub(crate) struct PendingWrites {
    /// The changes since the last seal, including those of an open batch.
    pub(crate) overlay: Overlay,
    /// The changes before those of `overlay`, until the engine has them.
    sealed: Option<Arc<SealedWrites>>,
    /// The empty buffers of the last write, for the next `overlay`.
    spare: Overlay,
    pub(crate) cache: RefCell<RecordCache>,
    /// The encoded applied record of the last commit; empty if that commit is sealed or written.
    pub(crate) record: BytesMut,
}

/// The changes of one write to the engine. The first thread that needs them there writes them.
struct SealedWrites {
    overlay: Overlay,
    record: BytesMut,
    /// Locked during the write.
    is_written: Mutex<bool>,
}

/// A change of another shard's applied record that is written in the same batch.
pub(crate) enum AtomicChange<'a> {
    /// No change.
    None,
    /// Write the applied record of another shard.
    Record(ShardId, &'a [u8]),
    /// Delete the applied record of another shard.
    Removal(ShardId),
}

impl PendingWrites {
    pub(crate) fn new(budget: &CacheBudget) -> Self {
        Self {
            overlay: Overlay::default(),
            sealed: None,
            spare: Overlay::default(),
            cache: RefCell::new(RecordCache::new(budget.clone())),
            record: BytesMut::new(),
        }
    }

    /// Returns the last change of a key.
    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<Change<'_>> {
        let sealed = || self.sealed.as_ref()?.overlay.get(hash, key);
        self.overlay.get(hash, key).or_else(sealed)
    }

    /// Returns the last byte of a key's value; `None` if only the engine knows it.
    pub(crate) fn last_byte(&self, hash: u64, key: &[u8]) -> Option<Option<u8>> {
        let last = |value: Option<&[u8]>| value?.last().copied();
        let changed = self.get(hash, key).map(|change| last(change.value));
        changed.or_else(|| self.cache.borrow_mut().get(hash, key).map(last))
    }

    /// Returns the last change of each key in `[from, to)`.
    pub(crate) fn changes(&self, from: &[u8], to: &[u8]) -> Vec<Change<'_>> {
        let mut changes = self.overlay.changes_within(from, to);
        if let Some(sealed) = &self.sealed {
            let older = sealed.overlay.changes_within(from, to).into_iter();
            changes.extend(older.filter(|old| self.overlay.get(old.hash, old.key).is_none()));
        }
        changes
    }

    /// Clears the record cache. Must be called after the state was replaced.
    pub(crate) fn clear_caches(&mut self) {
        self.cache.get_mut().clear();
    }

    fn fit_caches(&mut self) {
        self.cache.get_mut().evict();
    }
}

impl Shared {
    pub(crate) fn new(
        engine: Arc<Engine>,
        id: ShardId,
        slots: SlotRange,
        budget: &CacheBudget,
        pending_bytes_max: usize,
        hash_seed: u64,
    ) -> Self {
        Self {
            engine,
            id,
            slots: AtomicU32::new(packed(slots)),
            merged: AtomicBool::new(false),
            applied_key: record::applied_key(id),
            has_pending: AtomicBool::new(false),
            pending: Mutex::new(PendingWrites::new(budget)),
            write_options: engine::state_write_options(),
            pending_bytes_max,
            cache_budget: budget.clone(),
            hash_seed,
        }
    }

    pub(crate) fn slots(&self) -> SlotRange {
        let packed = self.slots.load(Ordering::Acquire);
        SlotRange {
            first: Slot((packed >> 16) as u16),
            last: Slot(packed as u16),
        }
    }

    pub(crate) fn set_slots(&self, slots: SlotRange) {
        self.slots.store(packed(slots), Ordering::Release);
    }

    pub(crate) fn is_merged(&self) -> bool {
        self.merged.load(Ordering::Acquire)
    }

    /// Marks the shard as merged. The engine already assigns its slots to the left neighbour. No write
    /// may be sealed: it would restore the applied record.
    pub(crate) fn set_merged(&self, pending: &mut PendingWrites) {
        debug_assert!(
            pending.sealed.is_none(),
            "a merged shard has no write in progress"
        );
        self.merged.store(true, Ordering::Release);
        pending.overlay.clear();
        pending.clear_caches();
        self.has_pending.store(false, Ordering::Release);
    }

    /// An open batch holds this lock while it waits for the disk.
    pub(crate) fn lock(&self) -> MutexGuard<'_, PendingWrites> {
        let free = self.pending.try_lock();
        free.unwrap_or_else(|| may_block(|| self.pending.lock()))
    }

    /// The committed value of a key, if the pending writes or the record cache know it. Otherwise
    /// the engine has that value when this returns.
    pub(crate) fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        // Without pending writes the engine has the value, so no read waits for an open batch.
        let pending = if self.has_pending.load(Ordering::Acquire) {
            Some(self.lock())
        } else {
            self.pending.try_lock()
        };
        // The lock is busy, or the store has failed. In the first case nothing was pending, so the
        // write normally does nothing. In the second it aborts if the engine lacks commits.
        let Some(mut pending) = pending.filter(|_| self.engine.check().is_ok()) else {
            self.write_pending_or_abort();
            return None;
        };
        let hash = xxh3_64_with_seed(key, self.hash_seed);
        // Only the engine can join an append with the beginning of its value.
        if pending
            .get(hash, key)
            .is_some_and(|change| change.is_append)
        {
            drop(pending);
            self.write_pending_or_abort();
            return None;
        }
        self.get_locked(&mut pending, hash, key)
    }

    /// The last byte of a committed value, if the pending writes or the record cache know it.
    pub(crate) fn last_byte_from_memory(&self, key: &[u8]) -> Option<Option<u8>> {
        let pending = self.lock();
        let known = pending.last_byte(xxh3_64_with_seed(key, self.hash_seed), key);
        known.filter(|_| self.caches(key) && self.engine.check().is_ok())
    }

    /// Looks for the whole value of a key in the pending writes, and then in the record cache.
    pub(crate) fn get_locked(
        &self,
        pending: &mut PendingWrites,
        hash: u64,
        key: &[u8],
    ) -> Option<Option<Bytes>> {
        if let Some(changed) = pending.get(hash, key) {
            // The changes of a merged shard are discarded, and an append is only a part of the
            // value.
            let is_known = !self.is_merged() && !changed.is_append;
            return is_known.then(|| changed.value.map(Bytes::copy_from_slice));
        }
        // Of an appended value, the cache has only the last byte.
        if !self.caches(key) || keys::is_appended(key) {
            return None;
        }
        let cached = pending.cache.get_mut().get(hash, key)?;
        Some(cached.map(Bytes::copy_from_slice))
    }

    /// Whether readers may use the record cache for a key. Another shard changes the keys that this
    /// one does not own.
    fn caches(&self, key: &[u8]) -> bool {
        (keys::is_cached(key) || keys::is_appended(key)) && self.owns(key) && !self.is_merged()
    }

    /// The committed values of keys. Those from the engine enter the record cache. `None` if the
    /// store has failed.
    pub(crate) fn get_many(&self, keys: &[&[u8]]) -> Option<Vec<Option<Bytes>>> {
        let (mut values, mut misses) = (vec![None; keys.len()], Vec::with_capacity(keys.len()));
        let mut pending = self.lock();
        self.engine.check().ok()?;

        // Answer from memory where possible.
        let mut has_appends = false;
        for (at, key) in keys.iter().enumerate() {
            let hash = xxh3_64_with_seed(key, self.hash_seed);
            if let Some(value) = self.get_locked(&mut pending, hash, key) {
                values[at] = value;
            } else {
                // The key has a pending change that did not answer, so it is an append. The engine
                // must get it before the read below.
                has_appends |= pending.get(hash, key).is_some();
                let cache = self.caches(key).then(|| pending.cache.get_mut());
                misses.push((at, hash, cache.and_then(|cache| cache.lease(hash, key))));
            }
        }
        drop(pending);

        if misses.is_empty() {
            return Some(values);
        }
        if has_appends {
            self.write_pending().ok()?;
        }

        // Read the others without the lock. A lease lets a value enter the cache only if its key has not
        // changed meanwhile.
        let missed = Vec::from_iter(misses.iter().map(|(at, ..)| keys[*at]));
        let found = scan::committed_values(&self.engine, &missed);
        self.engine.hit("store.before_cache_fill");
        let mut pending = None;
        for ((at, hash, lease), value) in misses.into_iter().zip(found) {
            if let Some(lease) = lease {
                let cache = pending.get_or_insert_with(|| self.lock()).cache.get_mut();
                cache.fill(hash, keys[at], lease, value.as_deref());
            }
            values[at] = value;
        }
        Some(values)
    }

    /// Reduces the caches to their limits. Does not wait for an open batch: its commit does that.
    pub(crate) fn fit_caches(&self) {
        if let Some(mut pending) = self.pending.try_lock() {
            pending.fit_caches();
        }
    }

    /// Writes the pending writes if they have reached their limit. Must be called after a commit.
    pub(crate) fn committed(&self, pending: &mut PendingWrites) -> Result<(), StoreError> {
        self.has_pending.store(true, Ordering::Release);
        pending.fit_caches();
        if pending.overlay.bytes_len() < self.pending_bytes_max {
            return Ok(());
        }
        self.write(pending, AtomicChange::None)
    }

    /// Writes all pending writes to the engine.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub(crate) fn write_pending(&self) -> Result<(), StoreError> {
        if !self.has_pending.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut pending = self.lock();
        // Only one write may be sealed, so an earlier one must end first.
        self.finish_write(&mut pending)?;
        // If another thread has sealed changes meanwhile, they have all commits before this call.
        if pending.sealed.is_none() {
            self.seal(&mut pending)?;
        }
        self.finish_write(&mut pending)
    }

    /// Ensures that the engine has the sealed changes. Releases the lock meanwhile.
    fn finish_write(&self, pending: &mut MutexGuard<'_, PendingWrites>) -> Result<(), StoreError> {
        let Some(sealed) = pending.sealed.clone() else {
            return Ok(());
        };
        let write = || self.write_sealed(&sealed, AtomicChange::None);
        may_block(|| MutexGuard::unlocked(pending, write))?;
        // While the lock was free, another thread may have removed this write and sealed a newer
        // one. `drop_sealed` reuses the buffers only of a last reference, so this one is dropped
        // first.
        if pending
            .sealed
            .as_ref()
            .is_some_and(|now| Arc::ptr_eq(now, &sealed))
        {
            drop(sealed);
            self.drop_sealed(pending);
        }
        Ok(())
    }

    /// Ensures that the engine has the sealed change of a key, if there is one. Until then, a read
    /// cannot tell whether the engine's value includes it.
    pub(crate) fn write_sealed_change(&self, pending: &PendingWrites, hash: u64, key: &[u8]) {
        if let Some(sealed) = &pending.sealed
            && sealed.overlay.get(hash, key).is_some()
            && let Err(error) = self.write_sealed(sealed, AtomicChange::None)
        {
            self.engine.die("a write before a read", error);
        }
    }

    /// Like [`Shared::write_pending`], for callers that hold the lock.
    pub(crate) fn write_pending_locked(
        &self,
        pending: &mut PendingWrites,
    ) -> Result<(), StoreError> {
        if !self.has_pending.load(Ordering::Acquire) {
            return Ok(());
        }
        self.write(pending, AtomicChange::None)
    }

    /// Like [`Shared::write_pending`], for reads, which cannot return an error.
    pub(crate) fn write_pending_or_abort(&self) {
        if let Err(error) = self.write_pending() {
            self.engine.die("a write before a read", error);
        }
    }

    /// Writes the pending writes and a change of another shard's applied record in one atomic step.
    pub(crate) fn write(
        &self,
        pending: &mut PendingWrites,
        atomic_change: AtomicChange<'_>,
    ) -> Result<(), StoreError> {
        // An earlier sealed write goes first, and alone: `atomic_change` belongs to the last batch.
        self.finish_write_locked(pending, AtomicChange::None)?;
        self.seal(pending)?;
        debug_assert!(
            matches!(atomic_change, AtomicChange::None)
                || pending.sealed.is_some()
                || self.is_merged(),
            "a split or a merge is written together with its batch"
        );
        self.finish_write_locked(pending, atomic_change)
    }

    /// Like [`Shared::finish_write`], but keeps the lock.
    fn finish_write_locked(
        &self,
        pending: &mut PendingWrites,
        atomic_change: AtomicChange<'_>,
    ) -> Result<(), StoreError> {
        if let Some(sealed) = &pending.sealed {
            self.write_sealed(sealed, atomic_change)?;
            self.drop_sealed(pending);
        }
        Ok(())
    }

    /// Seals the commits since the last write, if there are any. That write must have ended.
    fn seal(&self, pending: &mut PendingWrites) -> Result<(), StoreError> {
        self.engine.check()?;
        debug_assert!(pending.sealed.is_none(), "at most one write is sealed");
        debug_assert!(
            pending.overlay.len() == 0 || !pending.record.is_empty(),
            "changes reach the engine only with the applied record of their batch"
        );

        if self.is_merged() {
            // The merged shard's Raft group runs for a short time after the merge. The entries that
            // it applies have no effect.
            pending.overlay.clear();
            self.has_pending.store(false, Ordering::Release);
        } else if !pending.record.is_empty() {
            // The cache gets the changes now, because they no longer hide it once they are written.
            // An append has only the end of its value. That suffices, because the cache keeps only
            // the last byte of such a key. Only cluster version 1 reads that byte, so it enters the
            // cache by a read, and not by a write.
            let cache = pending.cache.get_mut();
            for change in pending.overlay.changes() {
                if keys::is_cached(change.key) {
                    cache.put(change.hash, change.key, change.value);
                } else if keys::is_appended(change.key) {
                    cache.update(change.hash, change.key, change.value);
                }
            }
            let next = std::mem::take(&mut pending.spare);
            pending.sealed = Some(Arc::new(SealedWrites {
                overlay: std::mem::replace(&mut pending.overlay, next),
                record: pending.record.split(),
                is_written: Mutex::new(false),
            }));
        }
        Ok(())
    }

    /// Removes the sealed changes once the engine has them.
    fn drop_sealed(&self, pending: &mut PendingWrites) {
        let has_commits = !pending.record.is_empty();
        if let Some(mut sealed) = pending.sealed.take().and_then(Arc::into_inner) {
            debug_assert!(
                *sealed.is_written.lock(),
                "sealed changes leave memory only after the engine has them"
            );
            sealed.overlay.clear();
            pending.spare = sealed.overlay;
            // Without new commits, continue in the buffer that has already grown. So a shard needs
            // a second buffer only for the commits during a write.
            if pending.overlay.len() == 0 {
                std::mem::swap(&mut pending.overlay, &mut pending.spare);
            }
        }
        self.has_pending.store(has_commits, Ordering::Release);
    }

    /// Writes sealed changes as one atomic batch, unless another thread has done so. A second write
    /// would repeat the appends.
    fn write_sealed(
        &self,
        sealed: &SealedWrites,
        atomic_change: AtomicChange<'_>,
    ) -> Result<(), StoreError> {
        let mut is_written = sealed.is_written.lock();
        self.engine.check()?;
        if *is_written {
            return Ok(());
        }
        debug_assert!(!self.is_merged(), "a merged shard writes nothing");

        self.engine.hit("store.before_write");
        let overlay = &sealed.overlay;
        // The 2 are the applied record and `atomic_change`. The size is only a hint.
        let bytes = overlay.bytes_len()
            + sealed.record.len()
            + (overlay.len() + 2) * ENGINE_BYTES_PER_CHANGE;
        let mut writes = WriteBatch::with_capacity_bytes(bytes);
        let [mut appends, mut puts, mut deletes] = [0; 3];
        for change in overlay.changes_near_key_order() {
            match change.value {
                Some(value) if change.is_append => {
                    appends += 1;
                    writes.merge(change.key, value);
                }
                Some(value) => {
                    puts += 1;
                    writes.put(change.key, value);
                }
                None => {
                    deletes += 1;
                    writes.delete(change.key);
                }
            }
        }
        self.engine.metrics.appends.inc_by(appends);
        self.engine.metrics.puts.inc_by(puts);
        self.engine.metrics.deletes.inc_by(deletes);

        // The applied record is in the same write, so it always matches the state.
        writes.put(self.applied_key, &sealed.record);
        match atomic_change {
            AtomicChange::None => {}
            AtomicChange::Record(shard, record) => writes.put(record::applied_key(shard), record),
            AtomicChange::Removal(shard) => writes.delete(record::applied_key(shard)),
        }

        self.engine.write(writes, &self.write_options)?;
        *is_written = true;
        Ok(())
    }

    /// Whether a key is in one of the shard's slots.
    pub(crate) fn owns(&self, key: &[u8]) -> bool {
        let slots = self.slots();
        &slots.key_start()[..] <= key && key < &slots.key_end()[..]
    }
}

fn packed(slots: SlotRange) -> u32 {
    u32::from(slots.first.0) << 16 | u32::from(slots.last.0)
}
