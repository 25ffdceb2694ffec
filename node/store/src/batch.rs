//! One batch of a shard: implements core's `View`, and commits the changes.
//!
//! Reads check the batch's own writes first, then the pending writes, the record cache and the
//! engine. No write leaves the batch before `commit`.
//!
//! The shard's state machine applies log entries to a batch. A commit does not yet write to the
//! *engine* (RocksDB): the changes stay in memory as *pending writes*, which go there together
//! later. The batch writes straight into their buffer, the *overlay*, and holds its lock. A drop
//! without a commit returns the overlay to a savepoint.
//!
//! Each commit also sets the *applied record*: the shard's log position, slots, merge state and
//! clock (its generator of message ids). Keys begin with their *slot*, and a shard owns a range of
//! slots. So a split or a merge changes only applied records, and copies no state.
//!
//! An *append* stores only the new end of a value. A read must join it with the engine's value.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use carillon_codec::Record as _;
use carillon_core::ids::{ShardId, Slot, SlotRange};
use carillon_core::merge::MergeState;
use carillon_core::records::ShardClock;
use carillon_core::{ReadView, View, keys};
use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::error::StoreError;
use crate::open_shards::Claims;
use crate::overlay::Change;
use crate::prefetch::{Prefetch, Source};
use crate::record::{self, ShardRecord};
use crate::scan::{self, ScanRange};
use crate::shared::{AtomicChange, PendingWrites, Shared};

/// The shard that [`ShardBatch::commit_split`] creates.
#[derive(Debug, Clone, Copy)]
pub struct SplitOff<'a> {
    /// Its id.
    pub id: ShardId,
    /// Its first slot.
    pub at: Slot,
    /// The applied position that the Raft layer stores with the new shard's state.
    pub applied: &'a [u8],
}

/// The right neighbour that [`ShardBatch::commit_merge`] merges into the shard.
#[derive(Debug, Clone, Copy)]
pub struct MergedShard {
    /// Its id.
    pub id: ShardId,
    /// Its slots, which follow those of the shard that absorbs it.
    pub slots: SlotRange,
}

/// The open batch of a shard, created by [`crate::ShardStore::begin`]. Readers of the shard wait
/// while it is open. The batch changes the shard's pending writes directly. Dropping it without a
/// commit undoes its changes.
pub struct ShardBatch<'a> {
    shared: &'a Shared,
    /// The open shards of the store.
    claims: &'a Claims,
    pending: MutexGuard<'a, PendingWrites>,
    /// The writer's copy of the applied record, which a commit replaces.
    record: &'a mut Option<ShardRecord>,
    /// Answers the reads that miss the pending writes and the cache.
    source: Source<'a>,
    /// The batch has uncommitted changes.
    open: bool,
}

impl<'a> ShardBatch<'a> {
    pub(crate) fn new(
        shared: &'a Shared,
        claims: &'a Claims,
        mut pending: MutexGuard<'a, PendingWrites>,
        record: &'a mut Option<ShardRecord>,
        source: Source<'a>,
    ) -> Self {
        pending.overlay.set_savepoint();
        Self {
            pending,
            source,
            shared,
            claims,
            record,
            open: false,
        }
    }

    /// The keys that the batch has written or deleted, some of them repeatedly.
    pub fn written_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.pending.overlay.keys_since_savepoint()
    }

    /// Writes the batch and the shard's applied record in one atomic step. Readers see the changes
    /// when this returns. They are durable after the next flush.
    ///
    /// `applied` is the position that the Raft layer needs after a restart (last log id,
    /// membership). It is opaque to the store.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn commit(self, applied: &[u8], clock: ShardClock) -> Result<(), StoreError> {
        let merges = self.merges();
        self.commit_with_merge_state(applied, clock, merges)
    }

    /// Like [`ShardBatch::commit`], and also stores the shard's new merge state.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn commit_with_merge_state(
        mut self,
        applied: &[u8],
        clock: ShardClock,
        merges: MergeState,
    ) -> Result<(), StoreError> {
        let slots = self.shared.slots();
        self.set_applied_record(applied, clock, slots, merges)?;
        self.shared.committed(&mut self.pending)
    }

    /// Like [`ShardBatch::commit`], and splits the shard in the same atomic step. The shard keeps
    /// the slots before `new.at`. A new shard gets the other slots with their state and `clock`.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    ///
    /// # Panics
    /// If one of the two shards would have no slots.
    pub fn commit_split(
        mut self,
        applied: &[u8],
        clock: ShardClock,
        new: &SplitOff<'_>,
    ) -> Result<(), StoreError> {
        let shared = self.shared;
        let parts = shared.slots().split(new.at);
        let (before, after) = parts.expect("both parts of a split have slots");
        let merges = self.merges();
        self.set_applied_record(applied, clock, before, merges)?;
        let record = ShardRecord::new(new.applied, clock, after, MergeState::default()).encoded();
        // The new shard reads from the engine, so the engine needs the pending writes of its slots.
        shared.write(&mut self.pending, AtomicChange::Record(new.id, &record))?;
        shared.set_slots(before);
        // The new shard changes its keys from now on, so their cached values would become outdated.
        self.pending.clear_caches();
        Ok(())
    }

    /// Like [`ShardBatch::commit_with_merge_state`], and merges the right neighbour into the shard
    /// in the same atomic step. The neighbour's applied record is deleted and its state stays
    /// unchanged. An open writer of the neighbour can no longer write. Returns the clock with which
    /// the shard continues.
    ///
    /// # Errors
    /// [`StoreError::NotPrepared`] if the neighbour is not prepared for the merge
    /// `merges.absorbed`. [`StoreError::Poisoned`]: the process must stop.
    ///
    /// # Panics
    /// If `right` is not the right neighbour.
    pub fn commit_merge(
        mut self,
        applied: &[u8],
        clock: ShardClock,
        merges: MergeState,
        right: &MergedShard,
    ) -> Result<ShardClock, StoreError> {
        let (shared, claims) = (self.shared, self.claims);
        let engine = &shared.engine;
        engine.check()?;
        let joined = shared.slots().joined(right.slots);
        let joined = joined.expect("only a right neighbour can be merged");

        // While this lock is held, no other caller can open the neighbour. A writer that has it
        // open writes before the merge or never.
        let claims = claims.lock();
        let open = claims.get(&right.id).map(|claim| Arc::clone(&claim.shared));
        let mut right_pending = open.as_ref().map(|open| open.lock());
        if let (Some(open), Some(pending)) = (&open, &mut right_pending) {
            open.write_pending_locked(pending)?;
        }

        // A neighbour that is *prepared* for a merge has stopped all changes at one log entry. Only
        // then does it have the same state on all nodes. Any other state would make this replica
        // differ from the others, so the error poisons the store.
        let record = engine.get(&record::applied_key(right.id));
        let record = record.map(|value| record::decode(&value)).transpose();
        let record = record.map_err(|error| engine.poison_with(error))?;
        let prepared = record.filter(|record| {
            record.merges.prepared_by == Some(merges.absorbed) && record.slots() == right.slots
        });
        let Some(prepared) = prepared else {
            return Err(engine.poison_with(StoreError::NotPrepared {
                shard: right.id,
                merge_id: merges.absorbed,
            }));
        };

        // The merged shard's times must not go back for the conversations of either part.
        let clock = clock.after(prepared.clock);
        self.set_applied_record(applied, clock, joined, merges)?;
        shared.write(&mut self.pending, AtomicChange::Removal(right.id))?;
        shared.set_slots(joined);
        if let (Some(open), Some(pending)) = (&open, &mut right_pending) {
            open.set_merged(pending);
        }
        // The caches may contain keys of the neighbour from a time when this shard had those slots.
        self.pending.clear_caches();
        Ok(clock)
    }

    /// The shard's merge state.
    fn merges(&self) -> MergeState {
        self.record
            .as_ref()
            .map(|record| record.merges)
            .unwrap_or_default()
    }

    /// Makes the batch a commit: its changes are no longer undone, and the record is pending with them.
    fn set_applied_record(
        &mut self,
        applied: &[u8],
        clock: ShardClock,
        slots: SlotRange,
        merges: MergeState,
    ) -> Result<(), StoreError> {
        self.shared.engine.check()?;
        self.shared.engine.hit("store.before_commit");
        let record = ShardRecord::new(applied, clock, slots, merges);
        self.pending.record.clear();
        record.encode(&mut self.pending.record);
        *self.record = Some(record);
        self.open = false;
        Ok(())
    }

    /// Sets the value of a key, or deletes it with `None`.
    fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        debug_assert!(
            self.shared.owns(key),
            "a key outside the slots of {:?}",
            self.shared.id
        );
        let hash = self.hash(key);
        self.open = true;
        self.pending.overlay.put(hash, key, value);
    }

    /// The whole value of a key whose last pending change is an append.
    fn joined(&self, hash: u64, key: &[u8]) -> Vec<u8> {
        // Older pending writes may be *sealed*: set aside for a write that another thread runs.
        // They must be in the engine first, so that `start` has exactly what precedes the overlay.
        self.shared.write_sealed_change(&self.pending, hash, key);
        let start = self.source.get(self.shared, hash, key).unwrap_or_default();
        let end = self
            .pending
            .overlay
            .get(hash, key)
            .and_then(|end| end.value);
        [&start[..], end.unwrap_or_default()].concat()
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.shared.hash_seed)
    }
}

impl Prefetch {
    /// Passes a batch of the committed state to `run`, keeps what it looks up, and drops what it
    /// writes. Any number of threads may call this, and readers do not wait for them.
    pub fn dry_run(&self, run: impl FnOnce(&mut ShardBatch<'_>)) {
        // The dry run gets empty pending writes of its own, so it never changes those of the shard.
        let own = Mutex::new(PendingWrites::new(&self.shared.cache_budget));
        let source = Source::DryRun(self);
        run(&mut ShardBatch::new(
            &self.shared,
            &self.claims,
            own.lock(),
            &mut None,
            source,
        ));
    }
}

impl Drop for ShardBatch<'_> {
    fn drop(&mut self) {
        if self.open {
            self.pending.overlay.roll_back();
        }
    }
}

impl ReadView for ShardBatch<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let mut found = None;
        self.peek(key, &mut |value| {
            found = Some(Bytes::copy_from_slice(value))
        });
        found
    }

    fn peek(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) {
        let hash = self.hash(key);
        if let Some(changed) = self.pending.get(hash, key) {
            if changed.is_append {
                return visit(&self.joined(hash, key));
            }
            return changed.value.into_iter().for_each(visit);
        }

        // Writes do not update the cache: a pending change hides the cached value, and replaces it
        // before it goes to the engine. So a rollback leaves the cache correct.
        // Records that are written once, such as messages, bypass the cache.
        if !keys::is_cached(key) {
            let value = self.source.get(self.shared, hash, key);
            return value.iter().for_each(|value| visit(value));
        }
        let mut cache = self.pending.cache.borrow_mut();
        if let Some(known) = cache.get(hash, key) {
            return known.into_iter().for_each(visit);
        }
        let value = self.source.get(self.shared, hash, key);
        cache.put(hash, key, value.as_deref());
        value.iter().for_each(|value| visit(value));
    }

    fn last_byte(&self, key: &[u8]) -> Option<u8> {
        debug_assert!(
            keys::is_appended(key),
            "only the last bytes of appended values are cached"
        );
        let hash = self.hash(key);
        self.pending.last_byte(hash, key).unwrap_or_else(|| {
            // The cache of a dry run is empty, so ask that of the shard before a read of the whole
            // value. A real batch has already looked there, and holds the lock that this takes.
            if let Source::DryRun(_) = self.source
                && let Some(cached) = self.shared.last_byte_from_memory(key)
            {
                return cached;
            }
            let value = self.source.get(self.shared, hash, key);
            self.pending
                .cache
                .borrow_mut()
                .put(hash, key, value.as_deref());
            value?.last().copied()
        })
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) {
        // The scan merges whole values, so each pending append is first joined with its beginning.
        let changes = self.pending.changes(from, to);
        let join = |one: &Change<'_>| one.is_append.then(|| self.joined(one.hash, one.key));
        let joined = Vec::from_iter(changes.iter().map(join));
        let changes = changes.iter().zip(&joined);
        scan::overlaid(
            &self.shared.engine,
            Vec::from_iter(changes.map(|(one, whole)| (one.key, whole.as_deref().or(one.value)))),
            ScanRange { from, to, reverse },
            visit,
        );
    }
}

impl View for ShardBatch<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, Some(value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.change(key, None);
    }

    fn append(&mut self, key: &[u8], bytes: &[u8]) {
        debug_assert!(
            self.shared.owns(key) && keys::is_appended(key) && !bytes.is_empty(),
            "an append adds bytes to an inbox page of this shard"
        );
        let hash = self.hash(key);
        self.open = true;
        self.pending.overlay.append(hash, key, bytes);
    }
}
