//! A cache of values that are derived from the state of one shard and read often: the end of each
//! inbox.
//!
//! Each value is a number that is stored next to its key in one table slot, so a lookup costs one
//! CPU cache miss. The cache may drop values at any time; callers then derive them from the state
//! again. Owned by the shard's `PendingWrites`. It is cleared when it is full.

use hashbrown::HashTable;

use crate::cache_budget::CacheBudget;

/// The longest key that is cached: that of a user id of 67 bytes. Values of longer ids, which are
/// rare, are derived each time.
const KEY_BYTES_MAX: usize = 71;

struct Entry {
    hash: u64,
    value: u64,
    key_len: u8,
    key: [u8; KEY_BYTES_MAX],
}

impl Entry {
    fn is(&self, hash: u64, key: &[u8]) -> bool {
        self.hash == hash && self.key[..usize::from(self.key_len)] == *key
    }
}

/// A cache of numbers that are derived from the state of one shard.
pub(crate) struct DerivedCache {
    table: HashTable<Entry>,
    budget: CacheBudget,
}

impl DerivedCache {
    pub(crate) fn new(budget: CacheBudget) -> Self {
        let table = HashTable::new();
        Self { table, budget }
    }

    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<u64> {
        let entry = self.table.find(hash, |entry| entry.is(hash, key))?;
        Some(entry.value)
    }

    pub(crate) fn put(&mut self, hash: u64, key: &[u8], value: u64) {
        if let Some(entry) = self.table.find_mut(hash, |entry| entry.is(hash, key)) {
            entry.value = value;
            return;
        }
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        // A full table would double its size.
        let is_full = self.table.len() == self.table.capacity();
        if is_full && 2 * self.table.allocation_size() > self.budget.derived_bytes_max() {
            self.table.clear();
        }
        let mut entry = Entry {
            hash,
            value,
            key_len: key.len() as u8,
            key: [0; KEY_BYTES_MAX],
        };
        entry.key[..key.len()].copy_from_slice(key);
        self.table.insert_unique(hash, entry, |entry| entry.hash);
    }

    pub(crate) fn clear(&mut self) {
        self.table = HashTable::new();
    }

    /// Releases the table if the limit has fallen below its size.
    pub(crate) fn evict(&mut self) {
        if self.table.allocation_size() > self.budget.derived_bytes_max() {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_cache_keeps_last_value_within_limit() {
        const ENTRIES: u64 = 100_000;
        let budget = CacheBudget::new(3 << 20);
        let mut cache = DerivedCache::new(budget.clone());
        assert_eq!(cache.get(1, b"a"), None);
        cache.put(1, b"a", 7);
        cache.put(1, b"b", 8);
        cache.put(1, b"a", 9);
        assert_eq!(cache.get(1, b"a"), Some(9));
        assert_eq!(cache.get(1, b"b"), Some(8));
        cache.put(1, &[b'l'; KEY_BYTES_MAX + 1], 1);
        assert_eq!(cache.get(1, &[b'l'; KEY_BYTES_MAX + 1]), None);
        for n in 0..ENTRIES {
            cache.put(n, &n.to_be_bytes(), n);
            assert!(cache.table.allocation_size() <= 1 << 20);
        }
        let last = ENTRIES - 1;
        assert_eq!(cache.get(last, &last.to_be_bytes()), Some(last));
        budget.divide(2);
        cache.evict();
        assert_eq!(cache.get(last, &last.to_be_bytes()), None);
    }
}
