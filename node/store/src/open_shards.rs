//! The open shards of a store, and the applied records of all shards. An open shard *claims* its slots,
//! so that no second writer can open them. An applied record has a shard's log position and slots.
//!
//! A *slot* is a hash value with which keys begin, and each shard owns a range of them. The
//! *engine* is RocksDB. An applied record that cannot be read *poisons* the store, so that the
//! process stops: it could no longer tell which shard owns which keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ids::{ShardId, SlotRange};
use carillon_log::may_block;
use parking_lot::{Mutex, MutexGuard};

use crate::engine::Engine;
use crate::error::StoreError;
use crate::record::{self, APPLIED_END, RESERVED_PREFIX, ShardRecord};
use crate::shared::Shared;

/// An open shard.
pub(crate) struct Claim {
    pub(crate) shared: Arc<Shared>,
}

impl Claim {
    /// Whether the shard has one of these slots. A shard that its neighbour has absorbed has none,
    /// although it stays open until its replica stops.
    pub(crate) fn overlaps(&self, slots: SlotRange) -> bool {
        !self.shared.is_merged() && self.shared.slots().overlaps(slots)
    }
}

/// The open shards.
#[derive(Clone, Default)]
pub(crate) struct Claims(Arc<Mutex<BTreeMap<ShardId, Claim>>>);

impl Claims {
    /// Locks the list. A merge and the install of a snapshot hold this lock while they wait for the
    /// disk. So a caller that must wait does so in [`may_block`], which frees the async runtime.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, Claim>> {
        self.0
            .try_lock()
            .unwrap_or_else(|| may_block(|| self.0.lock()))
    }
}

/// Returns the applied records of all shards as of their latest commits, open or not.
pub(crate) fn records(
    engine: &Engine,
    claims: &Claims,
) -> Result<BTreeMap<ShardId, ShardRecord>, StoreError> {
    engine.check()?;
    let open: Vec<_> = claims
        .lock()
        .values()
        .map(|claim| Arc::clone(&claim.shared))
        .collect();
    // An open shard may have its latest commits only in memory. The list was copied, so that its
    // lock is free during these writes.
    for shard in open {
        shard.write_pending()?;
    }
    read_records(engine)
}

/// Returns the applied records that are in the engine.
pub(crate) fn read_records(engine: &Engine) -> Result<BTreeMap<ShardId, ShardRecord>, StoreError> {
    let mut records = BTreeMap::new();
    // `None` reads the current state instead of a snapshot, and `true` fills the block cache.
    let mut iterator = engine.iterate(&RESERVED_PREFIX, &APPLIED_END, None, true);
    may_block(|| iterator.seek_to_first());
    while let Some((key, value)) = iterator.item() {
        let entry = record::shard_of_applied_key(key)
            .and_then(|shard| Ok((shard, record::decode(&Bytes::copy_from_slice(value))?)));
        let (shard, record) = entry.map_err(|error| engine.poison_with(error))?;
        records.insert(shard, record);
        may_block(|| iterator.next());
    }
    iterator
        .status()
        .map_err(|error| engine.poison("a scan of applied records", error))?;
    Ok(records)
}
