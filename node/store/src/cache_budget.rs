//! Divides one amount of memory evenly among the caches of all open shards, so that their sum does
//! not grow with the number of shards.
//!
//! The store calls [`CacheBudget::divide`] when a shard opens or closes. Each cache reads its limit
//! whenever it evicts, so a lower limit takes effect only at its next eviction.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory of the caches of all shards. Clones refer to the same budget.
#[derive(Clone)]
pub(crate) struct CacheBudget {
    /// The total of all shards.
    bytes: usize,
    /// The part of one shard.
    shard_bytes: Arc<AtomicUsize>,
}

impl CacheBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            bytes,
            shard_bytes: Arc::new(AtomicUsize::new(bytes)),
        }
    }

    /// Sets the number of open shards.
    pub(crate) fn divide(&self, shards: usize) {
        self.shard_bytes.store(self.bytes / shards.max(1), Relaxed);
    }

    /// The current limit of one shard's record cache.
    pub(crate) fn record_bytes_max(&self) -> usize {
        self.shard_bytes.load(Relaxed)
    }
}
