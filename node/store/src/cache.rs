//! A cache of one shard's small, frequently read records.
//!
//! The cache holds committed values only. A batch reads through the cache and its commit writes
//! through it, so each cached value equals the engine's value. The cache also stores that a key is
//! absent, because most reads of a send look for absent keys: is there an outbox marker, is there a
//! member? The cache is bounded in bytes and evicts records with the clock algorithm, so recently
//! used records stay. Each `ShardStore` owns one cache, and one thread uses it at a time.
//!
//! A reader fills the cache with a [`Lease`], because it reads the engine without the shard's lock.
//!
//! The *engine* is RocksDB. The cache has no lock of its own: callers hold the shard's lock, and
//! pass the hash of each key. While a key has a write that waits for the engine, callers use that
//! write instead of the cache.

use std::num::NonZeroU32;

use carillon_core::keys;
use hashbrown::HashTable;

use crate::cache_budget::CacheBudget;

/// Memory of one record in addition to its key and value: its slot, its table entry and the two
/// allocations. The 8 and 32 bytes are estimates for the entry and the allocations.
const RECORD_OVERHEAD_BYTES: usize = size_of::<Record>() + 8 + 32;

/// Statistics of a shard's record cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CacheStats {
    /// Cached records, including those known to be absent.
    pub records: usize,
    /// Memory used by the records.
    pub bytes: usize,
    /// Reads answered by the cache since the shard was opened.
    pub hits: u64,
    /// Reads that went to the engine since the shard was opened.
    pub misses: u64,
}

/// The right to fill one record. A write of the key or an eviction ends it, so that no outdated value
/// enters the cache. See "Scaling Memcache at Facebook" (Nishtala et al., 2013), section 3.2.1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lease(NonZeroU32);

struct Record {
    hash: u64,
    key: Box<[u8]>,
    value: Vec<u8>,
    /// The value is unknown until the reader with this lease fills it in.
    lease: Option<Lease>,
    /// False: the engine does not have the key.
    present: bool,
    /// The record was used since the clock hand last passed it.
    referenced: bool,
    /// False: the slot is free.
    live: bool,
}

/// A cache of one shard's small, frequently read records.
pub(crate) struct RecordCache {
    /// The positions of the live `records`, by the hash of their keys.
    table: HashTable<u32>,
    records: Vec<Record>,
    /// The positions in `records` that are not live.
    free: Vec<u32>,
    /// The clock hand: the position that the eviction has examined last.
    hand: usize,
    bytes: usize,
    budget: CacheBudget,
    /// `None` once the shard's writer is closed.
    next_lease: Option<Lease>,
    hits: u64,
    misses: u64,
}

impl RecordCache {
    pub(crate) fn new(budget: CacheBudget) -> Self {
        Self {
            table: HashTable::new(),
            records: Vec::new(),
            free: Vec::new(),
            hand: 0,
            bytes: 0,
            budget,
            next_lease: Some(Lease(NonZeroU32::MIN)),
            hits: 0,
            misses: 0,
        }
    }

    /// Returns the cached value of a key, `Some(None)` if the key is known to be absent, or `None`
    /// if the cache does not know the key.
    /// Of a value that grows by appends, it returns only the last byte.
    pub(crate) fn get(&mut self, hash: u64, key: &[u8]) -> Option<Option<&[u8]>> {
        let found = self.position(hash, key);
        let Some(at) = found.filter(|at| self.records[*at].lease.is_none()) else {
            self.misses += 1;
            return None;
        };
        self.hits += 1;
        let record = &mut self.records[at];
        record.referenced = true;
        Some(record.present.then_some(&record.value[..]))
    }

    /// Stores the committed value of a key, or that the key is absent.
    pub(crate) fn put(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) {
        match self.position(hash, key) {
            Some(at) => {
                self.records[at].referenced = true;
                self.replace(at, value);
            }
            None => self.insert(hash, key, value, None),
        }
    }

    /// Like [`Self::put`], but only for a key that is cached or leased. This is no use of the record.
    pub(crate) fn update(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) {
        if let Some(at) = self.position(hash, key) {
            self.replace(at, value);
        }
    }

    /// Returns a lease for a key, unless the key is cached or leased.
    pub(crate) fn lease(&mut self, hash: u64, key: &[u8]) -> Option<Lease> {
        let lease = self
            .next_lease
            .filter(|_| self.position(hash, key).is_none())?;
        // The numbers wrap. A reader would have to stall for 2^32 leases to meet its number again.
        self.next_lease = Some(Lease(lease.0.checked_add(1).unwrap_or(NonZeroU32::MIN)));
        // The lease is a placeholder record. A write replaces it and an eviction removes it, so
        // `fill` then finds no matching lease.
        self.insert(hash, key, None, Some(lease));
        Some(lease)
    }

    /// Stores what the engine had after the lease began. Does nothing if the lease has ended.
    pub(crate) fn fill(&mut self, hash: u64, key: &[u8], lease: Lease, value: Option<&[u8]>) {
        if let Some(at) = self.position(hash, key)
            && self.records[at].lease == Some(lease)
        {
            self.replace(at, value);
        }
    }

    /// Grants no further lease. Readers may outlive the shard's writer, and the next writer has
    /// another cache. It would never update a value that they fill in here.
    pub(crate) fn close(&mut self) {
        self.next_lease = None;
    }

    /// Sets the value of a record, and ends its lease.
    fn replace(&mut self, at: usize, value: Option<&[u8]>) {
        let record = &mut self.records[at];
        let before = record.value.capacity();
        record.value.clear();
        record
            .value
            .extend_from_slice(cached_part(&record.key, value));
        (record.present, record.lease) = (value.is_some(), None);
        self.bytes = self.bytes - before + record.value.capacity();
        // Only a larger value can exceed the memory limit.
        if record.value.capacity() > before {
            self.evict();
        }
    }

    fn insert(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>, lease: Option<Lease>) {
        let record = Record {
            hash,
            key: key.into(),
            value: cached_part(key, value).to_vec(),
            lease,
            present: value.is_some(),
            // A new record is evicted first unless it is used again.
            referenced: false,
            live: true,
        };
        self.bytes += cost(&record);
        let at = match self.free.pop() {
            Some(at) => {
                self.records[at as usize] = record;
                at
            }
            None => {
                self.records.push(record);
                u32::try_from(self.records.len() - 1).expect("the byte bound is below 2^32 records")
            }
        };
        let records = &self.records;
        self.table
            .insert_unique(hash, at, |&at| records[at as usize].hash);
        self.evict();
    }

    /// Removes all records.
    pub(crate) fn clear(&mut self) {
        self.table = HashTable::new();
        self.records = Vec::new();
        self.free = Vec::new();
        self.hand = 0;
        self.bytes = 0;
    }

    pub(crate) fn stats(&self) -> CacheStats {
        CacheStats {
            records: self.table.len(),
            bytes: self.bytes,
            hits: self.hits,
            misses: self.misses,
        }
    }

    fn position(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.table
            .find(hash, |&at| {
                let record = &self.records[at as usize];
                record.hash == hash && *record.key == *key
            })
            .map(|&at| at as usize)
    }

    /// Evicts records until the cache is within its memory limit. Terminates, because a round that
    /// frees nothing marks every record as unused, and the next round frees the first of them.
    pub(crate) fn evict(&mut self) {
        let bytes_max = self.budget.record_bytes_max();
        while self.bytes > bytes_max && !self.table.is_empty() {
            self.hand = if self.hand + 1 < self.records.len() {
                self.hand + 1
            } else {
                0
            };
            let at = self.hand;
            let record = &mut self.records[at];
            if !record.live {
                continue;
            }
            if record.referenced {
                record.referenced = false;
                continue;
            }

            self.bytes -= cost(record);
            let hash = record.hash;
            record.live = false;
            record.key = Box::default();
            record.value = Vec::new();
            let entry = self
                .table
                .find_entry(hash, |&other| other as usize == at)
                .unwrap_or_else(|_| unreachable!("a live record is in the table"));
            let (at, _) = entry.remove();
            self.free.push(at);
        }
        debug_assert_eq!(
            self.records.len(),
            self.table.len() + self.free.len(),
            "each slot of the cache is either in the table or free"
        );
        debug_assert!(
            self.bytes <= bytes_max,
            "the cache is within its memory limit"
        );

        // Compacting only when most slots are free spreads its cost over the evictions that freed
        // them.
        if self.free.len() > self.table.len() {
            self.compact();
        }
    }

    /// Releases the memory of free slots, of which there are many after the limit has fallen.
    fn compact(&mut self) {
        self.records.retain(|record| record.live);
        self.records.shrink_to_fit();
        (self.free, self.hand) = (Vec::new(), 0);
        let records = &self.records;
        self.table = HashTable::with_capacity(records.len());
        for (at, record) in (0..).zip(records) {
            self.table
                .insert_unique(record.hash, at, |&at| records[at as usize].hash);
        }
    }
}

/// The part of a value that the cache keeps. A value that grows by appends is large, and its writer
/// reads only the last byte. So only that byte is kept.
fn cached_part<'a>(key: &[u8], value: Option<&'a [u8]>) -> &'a [u8] {
    match value.unwrap_or_default() {
        [.., last] if keys::is_appended(key) => std::slice::from_ref(last),
        whole => whole,
    }
}

fn cost(record: &Record) -> usize {
    RECORD_OVERHEAD_BYTES + record.key.len() + record.value.capacity()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_limit(bytes: usize) -> RecordCache {
        let budget = CacheBudget::new(bytes);
        assert_eq!(budget.record_bytes_max(), bytes);
        RecordCache::new(budget)
    }

    fn hash(key: &[u8]) -> u64 {
        // Few hash values, so that collisions are common.
        u64::from(key[0] % 4)
    }

    #[test]
    fn record_cache_stores_values_and_absent_keys() {
        let mut cache = with_limit(1 << 20);
        assert_eq!(cache.get(hash(b"a"), b"a"), None);
        cache.put(hash(b"a"), b"a", Some(b"1"));
        cache.put(hash(b"e"), b"e", None);
        assert_eq!(cache.get(hash(b"a"), b"a"), Some(Some(&b"1"[..])));
        assert_eq!(cache.get(hash(b"e"), b"e"), Some(None));
        cache.put(hash(b"a"), b"a", None);
        assert_eq!(cache.get(hash(b"a"), b"a"), Some(None));
        cache.clear();
        assert_eq!(cache.get(hash(b"a"), b"a"), None);
        assert_eq!(cache.stats().records, 0);
        assert_eq!(cache.stats().bytes, 0);
    }

    #[test]
    fn record_cache_stays_within_limit_and_keeps_used_records() {
        let bound = 64 * (RECORD_OVERHEAD_BYTES + 8);
        let mut cache = with_limit(bound);
        let hot = 0_u32.to_be_bytes();
        cache.put(hash(&hot), &hot, Some(b"hot!"));
        for i in 1..10_000_u32 {
            let key = i.to_be_bytes();
            cache.put(u64::from(i), &key, Some(b"cold"));
            assert!(cache.stats().bytes <= bound);
            assert!(
                cache.get(hash(&hot), &hot).is_some(),
                "the hot record was evicted at {i}"
            );
        }
        assert!(cache.stats().records > 32);
        let expected: usize = cache.records.iter().filter(|r| r.live).map(cost).sum();
        assert_eq!(cache.stats().bytes, expected);
    }

    #[test]
    fn record_cache_releases_slots_when_its_limit_falls() {
        let mut cache = with_limit(1 << 20);
        let keys = || (0..4_000_u32).map(u32::to_be_bytes);
        keys().for_each(|key| cache.put(u64::from(key[3]), &key, Some(&key)));
        cache.budget.divide(64);
        cache.evict();
        assert!(cache.records.capacity() * size_of::<Record>() <= (1 << 20) / 64);
        let found = keys().filter(|key| cache.get(u64::from(key[3]), key) == Some(Some(key)));
        assert_eq!(found.count(), cache.stats().records);
    }

    #[test]
    fn record_cache_counts_growing_values() {
        let bound = 4 * RECORD_OVERHEAD_BYTES;
        let mut cache = with_limit(bound);
        cache.put(1, b"a", Some(b"x"));
        cache.put(2, b"b", Some(b"x"));
        cache.put(1, b"a", Some(&vec![0; bound]));
        assert!(cache.stats().bytes <= bound);
    }
}
