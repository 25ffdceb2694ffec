//! An in-memory state: a sorted map that implements [`View`], for tests and the simulator.
//!
//! There are no transactions: each write takes effect at once. The real store allows `append` only
//! for the keys of [`crate::keys::is_appended`]. This view does not check that.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::view::{ReadView, ScanCallback, View};

/// A sorted map of keys and values. Two views are equal when all their entries are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryView {
    entries: BTreeMap<Vec<u8>, Bytes>,
}

impl MemoryView {
    /// An empty state.
    pub fn new() -> MemoryView {
        MemoryView::default()
    }

    /// All entries, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Bytes)> {
        self.entries.iter().map(|(key, value)| (&key[..], value))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// True when there are no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl ReadView for MemoryView {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.entries.get(key).cloned()
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        // `BTreeMap::range` panics if the start is after the end.
        if from >= to {
            return;
        }
        let bounds = (Bound::Included(from), Bound::Excluded(to));
        let mut range = self.entries.range::<[u8], _>(bounds);
        while let Some((key, value)) = if reverse {
            range.next_back()
        } else {
            range.next()
        } {
            if f(key, value).is_break() {
                return;
            }
        }
    }
}

impl View for MemoryView {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.entries
            .insert(key.to_vec(), Bytes::copy_from_slice(value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.entries.remove(key);
    }

    fn append(&mut self, key: &[u8], bytes: &[u8]) {
        let value = self.entries.entry(key.to_vec()).or_default();
        *value = [&value[..], bytes].concat().into();
    }
}
