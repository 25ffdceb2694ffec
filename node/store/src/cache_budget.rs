//! Divides one amount of memory evenly among the caches of all open shards, so that their sum does
//! not grow with the number of shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory of the caches of all shards. Clones refer to the same budget.
#[derive(Clone)]
pub(crate) struct CacheBudget {
    bytes: usize,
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
