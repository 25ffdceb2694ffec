//! Counts the records that a query reads, so that no query can scan for free.
//!
//! The shard answers each query through a [`CountingView`], and returns the count with the answer.
//! The gateway then charges it to the caller's budget of work.

use std::cell::Cell;

use bytes::Bytes;
use carillon_core::view::{ReadView, ScanCallback};

/// A view that counts each lookup, and each record of a scan.
pub struct CountingView<'a, V> {
    view: &'a V,
    records_read: Cell<u64>,
}

impl<'a, V> CountingView<'a, V> {
    /// Wraps a view, and starts at 0.
    pub fn new(view: &'a V) -> Self {
        Self {
            view,
            records_read: Cell::new(0),
        }
    }

    /// The lookups, scans and scanned records so far.
    pub fn records_read(&self) -> u64 {
        self.records_read.get()
    }

    fn count(&self) {
        self.records_read.set(self.records_read.get() + 1);
    }
}

impl<V: ReadView> ReadView for CountingView<'_, V> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.count();
        self.view.get(key)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
        keys.iter().for_each(|_| self.count());
        self.view.get_many(keys)
    }

    fn peek(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) {
        self.count();
        self.view.peek(key, visit);
    }

    fn last_byte(&self, key: &[u8]) -> Option<u8> {
        self.count();
        self.view.last_byte(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        // The seek counts as one record, so that a scan of an empty range has a cost, too.
        self.count();
        self.view.scan(from, to, reverse, &mut |key, value| {
            self.count();
            f(key, value)
        });
    }

    /// Whether the reads have cost as much as one page may. The wrapped view decides that: the
    /// count here limits nothing.
    fn is_exhausted(&self) -> bool {
        self.view.is_exhausted()
    }

    /// Only the entries count. The gateway charges the seeks before it asks.
    fn scan_ranges(&self, ranges: &[(&[u8], &[u8])], f: ScanCallback<'_>) {
        self.view.scan_ranges(ranges, &mut |key, value| {
            self.count();
            f(key, value)
        });
    }
}
