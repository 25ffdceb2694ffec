//! The records that were read ahead for a batch. A *dry run* applies a command on another thread and
//! drops its writes. Its reads stay here, so that the real batch does not wait for the disk.
//!
//! A *batch* applies log entries in order, so each of its reads from disk would delay all later
//! commands. Dry runs do these reads in parallel. The *engine* is RocksDB.
//!
//! Invariant: the engine has all commits of the shard when a prefetch starts, and only the next batch
//! uses it. So each fetched value is the engine's.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;

use crate::open_shards::Claims;
use crate::shared::Shared;

/// Maximum size of the keys and values of a prefetch. Further reads only fill the block cache.
const FETCHED_BYTES_MAX: usize = 4 << 20;

/// The records that were fetched for the next batch of a shard. Unlike the caches, it evicts nothing.
pub struct Prefetch {
    pub(crate) shared: Arc<Shared>,
    /// The open shards of the store, which a dry run needs to build its batch.
    pub(crate) claims: Claims,
    /// The log position of the state that the records are from. The next batch ignores the prefetch
    /// if the shard's position differs.
    pub(crate) applied: Option<Bytes>,
    fetched: Mutex<Fetched>,
}

#[derive(Default)]
struct Fetched {
    values: HashMap<Vec<u8>, Option<Bytes>>,
    bytes: usize,
}

impl Prefetch {
    pub(crate) fn new(shared: Arc<Shared>, claims: Claims, applied: Option<Bytes>) -> Self {
        Self {
            shared,
            claims,
            applied,
            fetched: Mutex::default(),
        }
    }

    /// `None` if the key was not fetched; `Some(None)` if it is known to be absent.
    fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.fetched.lock().values.get(key).cloned()
    }

    /// Reads a key from the shard's memory or else from the engine, and keeps it if it fits. No
    /// lock is held during the engine's read, so two dry runs may fetch and count the same key.
    fn fetch(&self, hash: u64, key: &[u8]) -> Option<Bytes> {
        let shared = &self.shared;
        let cached = shared.get_locked(&mut shared.lock(), hash, key);
        let value = cached.unwrap_or_else(|| shared.engine.get(key));
        let mut fetched = self.fetched.lock();
        fetched.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        if fetched.bytes <= FETCHED_BYTES_MAX {
            fetched.values.insert(key.to_vec(), value.clone());
        }
        value
    }
}

/// Where a batch gets the values of the engine.
pub(crate) enum Source<'a> {
    /// A batch without a prefetch.
    Engine,
    /// The real batch after a prefetch. It reads missing keys from the engine.
    Prefetched(Arc<Prefetch>),
    /// A dry run. It adds missing keys to the prefetch.
    DryRun(&'a Prefetch),
}

impl Source<'_> {
    pub(crate) fn get(&self, shared: &Shared, hash: u64, key: &[u8]) -> Option<Bytes> {
        match self {
            Source::Engine => shared.engine.get(key),
            Source::Prefetched(all) => all.get(key).unwrap_or_else(|| shared.engine.get(key)),
            Source::DryRun(all) => all.get(key).unwrap_or_else(|| all.fetch(hash, key)),
        }
    }
}
