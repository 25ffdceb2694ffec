//! The store of a node: opening, shards, durability, and the node's own records.
//!
//! All shards share one RocksDB, the *engine*. A shard owns a range of *slots*, with which its keys
//! begin. Its *applied record* has its slots and its `applied` bytes: the position in its Raft log.
//! Commits have no write-ahead log here, so they are durable only after [`Store::flush`]. Until
//! then the Raft log must keep their entries.
//!
//! Invariant: no slot has two writers. An open shard *claims* its slots in [`Store::shard`].
//! A failure of the engine *poisons* the store: all later operations that check for it fail.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ids::{SLOTS, ShardId, SlotRange};
use carillon_core::merge::MergeState;

use crate::cache_budget::CacheBudget;
use crate::engine::{Engine, WriteStallCause};
use crate::error::StoreError;
use crate::install;
use crate::metrics::StoreMetrics;
use crate::open_shards::{Claim, Claims, read_records, records};
use crate::options::{COMPACTION_BYTES_MAX, StoreOptions};
use crate::record::{self, ShardRecord};
use crate::shard::ShardStore;
use crate::shared::Shared;

/// Statistics of the engine over all shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreStats {
    /// Bytes in memtables, not yet on disk.
    pub memtable_bytes: u64,
    /// Bytes of the table files in use.
    pub table_bytes: u64,
    /// Bytes that compactions still have to rewrite.
    pub pending_compaction_bytes: u64,
    /// Table files in level 0. Writers are slowed down at 32 and stopped at 48.
    pub level0_files: u64,
    /// Bytes of the block cache in use.
    pub block_cache_bytes: u64,
    /// Writers are stopped until a flush or a compaction catches up.
    pub write_stopped: bool,
    /// Write rate in bytes per second to which writers are slowed down, or 0 if they are not.
    pub delayed_write_bytes_per_second: u64,
    /// Failures of background work since the store was opened.
    pub background_errors: u64,
}

/// The state of all shards of a node. Cheap to clone. The database closes when the last clone,
/// shard, reader and snapshot is dropped, and then writes the data that is still in memory.
#[derive(Clone)]
pub struct Store {
    engine: Arc<Engine>,
    claims: Claims,
    cache_budget: CacheBudget,
    pending_bytes_max: usize,
    /// The random seed of the key hash in memory, so that no client can choose ids that collide.
    hash_seed: u64,
    interrupted_installs: Arc<[ShardId]>,
}

impl Store {
    /// Opens the store, or creates it if it does not exist, and deletes the files of interrupted
    /// installs. Only one process can have it open.
    ///
    /// # Errors
    /// [`StoreError::Open`], or [`StoreError::File`] if the files of an interrupted install cannot
    /// be deleted.
    pub fn open(options: &StoreOptions) -> Result<Self, StoreError> {
        let engine = Arc::new(Engine::open(options)?);
        let interrupted_installs = install::remove_interrupted(&engine)?;
        for shard in &interrupted_installs {
            tracing::info!(
                shard = shard.0,
                "found an interrupted snapshot installation"
            );
        }
        Ok(Self {
            engine,
            claims: Claims::default(),
            cache_budget: CacheBudget::new(options.shard_cache_bytes),
            pending_bytes_max: options.pending_bytes(),
            hash_seed: RandomState::new().hash_one(0_u8),
            interrupted_installs: interrupted_installs.into(),
        })
    }

    /// Opens a shard for writing. Its applied record is the durable one. `slots_if_new` is used
    /// only if the shard has no applied record yet.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if another open shard has one of the slots. [`StoreError::SlotsOwned`]
    /// if the shard has no applied record and the record of another shard, open or not, has one of
    /// the slots. [`StoreError::Corrupt`] if an applied record does not decode.
    pub fn shard(&self, id: ShardId, slots_if_new: SlotRange) -> Result<ShardStore, StoreError> {
        self.engine.check()?;
        // The lock is held from the checks through the insertion, so two shards cannot both pass
        // them.
        let mut claims = self.claims.lock();
        let record = self.record(id)?;
        let slots = record.as_ref().map_or(slots_if_new, ShardRecord::slots);

        let conflict = claims
            .iter()
            .find(|(open, claim)| **open == id || claim.overlaps(slots));
        if let Some((&open, _)) = conflict {
            return Err(StoreError::InUse {
                requested: id,
                open,
            });
        }
        if record.is_none() {
            // A new shard must not take the slots of a closed one either. Open shards were checked
            // above, and are skipped: their slots may be newer than their records in the engine.
            let written = read_records(&self.engine)?;
            let mut closed = written.iter().filter(|(by, _)| !claims.contains_key(by));
            let owner = closed.find(|(_, record)| record.slots().overlaps(slots));
            if let Some((&owner, _)) = owner {
                return Err(StoreError::SlotsOwned {
                    requested: id,
                    owner,
                });
            }
        }

        let shared = Arc::new(Shared::new(
            Arc::clone(&self.engine),
            id,
            slots,
            &self.cache_budget,
            self.pending_bytes_max,
            self.hash_seed,
        ));
        let claim = Claim {
            shared: Arc::clone(&shared),
        };
        claims.insert(id, claim);

        // The open shards share the memory for caches, so the others must shrink theirs.
        self.cache_budget.divide(claims.len());
        claims.values().for_each(|open| open.shared.fit_caches());
        drop(claims);
        Ok(ShardStore::claimed(shared, self.claims.clone(), record))
    }

    fn record(&self, id: ShardId) -> Result<Option<ShardRecord>, StoreError> {
        let value = self.engine.get(&record::applied_key(id));
        let record = value.map(|value| record::decode(&value)).transpose();
        record.map_err(|error| self.engine.poison_with(error))
    }

    /// Returns the open shard that has one of these slots.
    #[must_use]
    pub fn holder(&self, slots: SlotRange) -> Option<ShardId> {
        let claims = self.claims.lock();
        let mut open = claims.iter();
        open.find(|(_, claim)| claim.overlaps(slots))
            .map(|(id, _)| *id)
    }

    /// Makes every commit that returned before this call durable, for all shards. Returns the
    /// `applied` bytes of each shard: after a crash it has at least this position, so logs may be
    /// purged up to there. Blocks until the disk has finished; commits continue.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn flush(&self) -> Result<BTreeMap<ShardId, Bytes>, StoreError> {
        // This also moves the commits in memory to the engine. It must precede the flush: positions
        // that are read afterwards could include commits that the flush has missed.
        let applied = self.applied()?;
        // `hit` marks a point at which tests may stop the process.
        self.engine.hit("store.before_flush");
        self.engine.flush()?;
        self.engine.hit("store.after_flush");
        Ok(applied)
    }

    /// Whether a commit would soon have to wait in the engine for a flush or a compaction. A
    /// waiting commit holds a lock that blocks the readers of its shard. So callers check this
    /// before a commit and call [`Store::flush_to_relieve_stall`] first.
    #[must_use]
    pub fn is_write_stalled(&self) -> bool {
        self.engine.is_write_stalled()
    }

    /// Flushes if too many memtables wait for it. Returns true if writes are still stalled:
    /// compactions, which run automatically, have to catch up. Blocks until the disk has finished.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn flush_to_relieve_stall(&self) -> Result<bool, StoreError> {
        if self.engine.update_stall_state() == WriteStallCause::Memtables {
            self.engine.flush()?;
        }
        Ok(self.engine.update_stall_state() != WriteStallCause::None)
    }

    /// Returns the `applied` bytes of the latest commit of every shard that has one, open or not.
    /// Right after [`Store::open`], these are the durable ones.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`], [`StoreError::Corrupt`]: the process must stop.
    pub fn applied(&self) -> Result<BTreeMap<ShardId, Bytes>, StoreError> {
        let records = self.records()?.into_iter();
        Ok(records
            .map(|(shard, record)| (shard, record.applied))
            .collect())
    }

    /// Returns the slots and the `applied` bytes of every shard as of its latest commit, open or
    /// not.
    ///
    /// # Errors
    /// Those of [`Store::applied`].
    pub fn shards(&self) -> Result<BTreeMap<ShardId, (SlotRange, Bytes)>, StoreError> {
        let records = self.records()?.into_iter();
        Ok(records
            .map(|(shard, record)| (shard, (record.slots(), record.applied)))
            .collect())
    }

    /// Returns the slots and the merge state of every shard as of its latest commit, open or not.
    ///
    /// # Errors
    /// Those of [`Store::applied`].
    pub fn merges(&self) -> Result<BTreeMap<ShardId, (SlotRange, MergeState)>, StoreError> {
        let records = self.records()?.into_iter();
        Ok(records
            .map(|(shard, record)| (shard, (record.slots(), record.merges)))
            .collect())
    }

    fn records(&self) -> Result<BTreeMap<ShardId, ShardRecord>, StoreError> {
        records(&self.engine, &self.claims)
    }

    /// The shards with a snapshot install that was interrupted when the process last ended. Each of
    /// them is consistent: either unchanged or completely replaced. Its applied record tells which.
    #[must_use]
    pub fn interrupted_installs(&self) -> &[ShardId] {
        &self.interrupted_installs
    }

    /// Reads one of the node's own records (identity, cluster id, the state of the meta group).
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn meta_get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.engine.meta_get(key)
    }

    /// Writes one of the node's own records. It is durable when this returns, through a small
    /// write-ahead log for these records only. Costs one fsync, so use it for data that rarely
    /// changes.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn meta_put(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.engine.meta_put(key, value)
    }

    /// Reads about `bytes_max` bytes of keys and values from the key `from` on, which verifies the
    /// checksums of their blocks. Returns the next key, or `None` at the end. Blocks in the block
    /// cache are not read again.
    ///
    /// # Errors
    /// [`StoreError::BadBlock`].
    pub fn scrub(&self, from: &[u8], bytes_max: u64) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.scrub(from, bytes_max)
    }

    /// The engine's error for the first block that it could not read, also before a restart.
    #[must_use]
    pub fn bad_block(&self) -> Option<&str> {
        self.engine.bad_block.get()
    }

    /// Approximate size on disk of a slot range in bytes, without the data that is not flushed yet.
    #[must_use]
    pub fn approximate_bytes(&self, slots: SlotRange) -> u64 {
        self.engine
            .approximate_bytes(&slots.key_start(), &slots.key_end())
    }

    /// Rewrites all table files, which frees the disk space of deleted state. Takes long; for
    /// operators and tests.
    pub fn compact(&self) {
        self.engine.compact();
    }

    /// The number of the last write to the engine.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.engine.sequence()
    }

    /// Whether an open snapshot is older than this [`Store::sequence`]. Compactions keep the values
    /// that it sees.
    #[must_use]
    pub fn has_snapshot_before(&self, sequence: u64) -> bool {
        // The property is 0 without any snapshot.
        (1..sequence).contains(&self.engine.property("rocksdb.oldest-snapshot-sequence"))
    }

    /// Rewrites the table files of the slots from `first` to before `end` without their deleted and
    /// replaced values. Returns false if compactions are disabled. Blocks. The new files are on the
    /// warm disk, unless the whole state fits on the database's own disk.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn rewrite(&self, first: u16, end: u16) -> Result<bool, StoreError> {
        // The first and the last range have open ends, so together the ranges cover all keys.
        let from = (first > 0).then(|| first.to_be_bytes());
        let to = (end < SLOTS).then(|| end.to_be_bytes());
        let is_done = self.engine.rewrite(from, to);
        // A compaction returns no error, but its failure also fails a flush.
        self.engine.flush()?;
        Ok(is_done)
    }

    /// Maximum number of bytes that one compaction writes before it deletes its input.
    #[must_use]
    pub fn compaction_bytes(&self) -> u64 {
        let all = self.engine.property("rocksdb.live-sst-files-size");
        all.min(COMPACTION_BYTES_MAX)
    }

    /// Enables or disables compactions. On a disk without free space for a compaction, its failure
    /// would end the process. While compactions are disabled, reads become slower and deleted data
    /// keeps its disk space.
    pub fn set_compactions_enabled(&self, compacts: bool) {
        self.engine.set_compactions_enabled(compacts);
    }

    /// Returns statistics for metrics.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let property = |name| self.engine.property(name);
        StoreStats {
            memtable_bytes: property("rocksdb.cur-size-all-mem-tables"),
            table_bytes: property("rocksdb.live-sst-files-size"),
            pending_compaction_bytes: property("rocksdb.estimate-pending-compaction-bytes"),
            level0_files: property("rocksdb.num-files-at-level0"),
            block_cache_bytes: property("rocksdb.block-cache-usage"),
            write_stopped: property("rocksdb.is-write-stopped") != 0,
            delayed_write_bytes_per_second: property("rocksdb.actual-delayed-write-rate"),
            background_errors: property("rocksdb.background-errors"),
        }
    }

    /// A property of RocksDB, for tests and measurements. Empty if it is unknown.
    #[must_use]
    pub fn engine_property(&self, name: &str) -> String {
        self.engine.property_text(name)
    }

    /// The counts of reads and writes.
    #[must_use]
    pub fn metrics(&self) -> &StoreMetrics {
        &self.engine.metrics
    }

    /// The directory of the database.
    #[must_use]
    pub fn path(&self) -> &std::path::Path {
        self.engine.path()
    }
}
