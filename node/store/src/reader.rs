//! The readers of a shard's committed state.
//!
//! The latest commits of a shard are *pending*: they are in its memory, and not yet in the *engine*
//! (RocksDB). A lookup asks that memory first. A scan uses only the engine, so it first writes the
//! pending commits there. A reader with a snapshot ignores the memory, which may be newer than the
//! snapshot.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::ReadView;
use carillon_core::ids::{ShardId, SlotRange};

use crate::engine::PinnedSnapshot;
use crate::scan::{self, ScanRange};
use crate::shared::Shared;

/// Reads the committed state of one shard, from any thread. Cheap to clone.
///
/// Without a snapshot, every read sees the latest commit, so two reads may see different states. A
/// bad block ends the work in [`crate::contain`], or else the process.
#[derive(Clone)]
pub struct ShardReader {
    pub(crate) shared: Arc<Shared>,
    pub(crate) snapshot: Option<Arc<PinnedSnapshot>>,
}

impl ShardReader {
    /// The shard's id.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.shared.id
    }

    /// Whether the shard was merged into its left neighbour. Reads then return the neighbour's
    /// state.
    #[must_use]
    pub fn is_merged(&self) -> bool {
        self.shared.is_merged()
    }

    /// The current slots of the shard.
    #[must_use]
    pub fn slots(&self) -> SlotRange {
        self.shared.slots()
    }
}

impl ReadView for ShardReader {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let engine = &self.shared.engine;
        match &self.snapshot {
            None => {
                let known = self.shared.get_from_memory(key);
                known.unwrap_or_else(|| engine.get(key))
            }
            Some(snapshot) => engine.get_at(key, Some(snapshot)),
        }
    }

    fn last_byte(&self, key: &[u8]) -> Option<u8> {
        if self.snapshot.is_none()
            && let Some(known) = self.shared.last_byte_from_memory(key)
        {
            return known;
        }
        // Only inbox keys, whose values grow by appending, are asked for their last byte. The cache
        // keeps that byte without the value. Unlike `get`, `get_many` fills the cache, so the next
        // call needs no read.
        self.get_many(&[key]).pop()??.last().copied()
    }

    fn get_many(&self, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
        if self.snapshot.is_none()
            && let Some(values) = self.shared.get_many(keys)
        {
            return values;
        }
        // A snapshot is read key by key. So is a store that has failed, for which `shared` answers
        // nothing.
        keys.iter().map(|key| self.get(key)).collect()
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) {
        if self.snapshot.is_none() {
            self.shared.write_pending_or_abort();
        }
        let range = ScanRange { from, to, reverse };
        // It makes no difference here whether the callback stopped the scan.
        let _ = scan::committed(&self.shared.engine, self.snapshot.as_deref(), range, visit);
    }

    fn scan_ranges(
        &self,
        ranges: &[(&[u8], &[u8])],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) {
        if self.snapshot.is_none() {
            self.shared.write_pending_or_abort();
        }
        scan::committed_ranges(&self.shared.engine, self.snapshot.as_deref(), ranges, visit);
    }
}
