//! A view that counts the keys that are read and written.

use std::cell::Cell;

use bytes::Bytes;
use carillon_core::memory::MemoryView;
use carillon_core::view::ScanCallback;
use carillon_core::{ReadView, View};

/// The work of a command or a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    /// The keys that were looked up, or passed by a scan.
    pub reads: usize,
    /// The keys that were set or deleted.
    pub writes: usize,
    /// The scans, also those that found nothing.
    pub scans: usize,
}

pub struct CountingView<'a> {
    view: &'a mut MemoryView,
    reads: Cell<usize>,
    scans: Cell<usize>,
    writes: usize,
}

impl<'a> CountingView<'a> {
    pub fn new(view: &'a mut MemoryView) -> Self {
        CountingView {
            view,
            reads: Cell::new(0),
            scans: Cell::new(0),
            writes: 0,
        }
    }

    pub fn cost(&self) -> Cost {
        Cost {
            reads: self.reads.get(),
            writes: self.writes,
            scans: self.scans.get(),
        }
    }
}

impl ReadView for CountingView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.reads.set(self.reads.get() + 1);
        self.view.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        self.scans.set(self.scans.get() + 1);
        self.view.scan(from, to, reverse, &mut |key, value| {
            self.reads.set(self.reads.get() + 1);
            f(key, value)
        });
    }
}

impl View for CountingView<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.writes += 1;
        self.view.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.writes += 1;
        self.view.delete(key);
    }

    fn append(&mut self, key: &[u8], bytes: &[u8]) {
        self.writes += 1;
        self.view.append(key, bytes);
    }
}
