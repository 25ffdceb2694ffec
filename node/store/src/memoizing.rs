//! Reads each record once, and many at a time, for background work about many users.
//!
//! For example, the notifications of one message read the same conversation for each recipient.
//! Only the first read reaches the wrapped view. The memory is bounded: beyond the limit, reads
//! pass through, and lose only speed.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;

use bytes::Bytes;
use carillon_core::read::prefetch::Bounds;
use carillon_core::view::{ReadView, ScanCallback};
use hashbrown::HashMap;

/// Maximum size of the keys and values that a view holds. It passes further reads on.
const MEMOIZED_BYTES_MAX: usize = 256 << 10;
/// Maximum number of keys in one read of a prefetch. So it reads little beyond that size.
const READ_KEYS_MAX: usize = 64;

/// The start, the end and the direction of a scan.
type ScanRange = (Vec<u8>, Vec<u8>, bool);
type Entries = Rc<[(Vec<u8>, Vec<u8>)]>;

/// A view that answers a repeated lookup or scan with its first result. So it does not see later
/// commits, and must not outlive its query. It is no snapshot: unless the wrapped view is one, two
/// different reads may see different commits.
pub struct MemoizingView<'a, V> {
    view: &'a V,
    values: RefCell<HashMap<Vec<u8>, Option<Bytes>>>,
    /// Only the scans that have reached the end of their range.
    scans: RefCell<HashMap<ScanRange, Entries>>,
    free_bytes: Cell<usize>,
}

impl<'a, V: ReadView> MemoizingView<'a, V> {
    /// A view that has read nothing yet.
    pub fn new(view: &'a V) -> Self {
        Self {
            view,
            values: RefCell::default(),
            scans: RefCell::default(),
            free_bytes: Cell::new(MEMOIZED_BYTES_MAX),
        }
    }

    /// Reads keys before they are needed, which is faster than one by one.
    pub fn prefetch(&self, keys: impl IntoIterator<Item = Vec<u8>>) {
        let mut keys = Vec::from_iter(keys);
        // The store reads ascending keys faster.
        keys.sort_unstable();
        let mut values = self.values.borrow_mut();
        values.reserve(keys.len());
        for chunk in keys.chunks_mut(READ_KEYS_MAX) {
            let found = self
                .view
                .get_many(&Vec::from_iter(chunk.iter().map(Vec::as_slice)));
            for (key, value) in chunk.iter_mut().zip(found) {
                if !self.reserve(key.len() + value.as_ref().map_or(0, Bytes::len)) {
                    return;
                }
                // An earlier result stays, so that a key keeps the value that the query has seen.
                values.entry(std::mem::take(key)).or_insert(value);
            }
        }
    }

    /// Like [`Self::prefetch`], for forward scans. The ranges must be equal or disjoint, and have
    /// no keys of messages, as [`ReadView::scan_ranges`] requires.
    pub fn prefetch_ranges(&self, ranges: impl IntoIterator<Item = Bounds>) {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        ranges.dedup();
        ranges.retain(|(from, to)| self.reserve(from.len() + to.len()));
        let bounds = Vec::from_iter(ranges.iter().map(|(from, to)| (&from[..], &to[..])));
        let (mut found, mut at) = (vec![Vec::new(); ranges.len()], 0);
        self.view.scan_ranges(&bounds, &mut |key, value| {
            // Keys ascend, so `at` moves on to the range of this key. Skipped ranges are empty.
            while key >= bounds[at].1 {
                at += 1;
            }
            if !self.reserve(key.len() + value.len()) {
                // This range and the later ones are incomplete. Memoized, they would hide keys.
                found.truncate(at);
                return ControlFlow::Break(());
            }
            found[at].push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        for ((from, to), entries) in ranges.into_iter().zip(found) {
            let mut scans = self.scans.borrow_mut();
            scans.entry((from, to, false)).or_insert(entries.into());
        }
    }

    /// Takes this much of the limit, if it is left. Once a value has not fitted, nothing else is
    /// memoized. A later read of that value may see newer state, and memoized values would be older.
    fn reserve(&self, bytes: usize) -> bool {
        let rest = self.free_bytes.get().checked_sub(bytes);
        self.free_bytes.set(rest.unwrap_or(0));
        rest.is_some()
    }
}

impl<V: ReadView> ReadView for MemoizingView<'_, V> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.values.borrow().get(key) {
            return value.clone();
        }
        let value = self.view.get(key);
        if self.reserve(key.len() + value.as_ref().map_or(0, Bytes::len)) {
            self.values.borrow_mut().insert(key.to_vec(), value.clone());
        }
        value
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        let range = (from.to_vec(), to.to_vec(), reverse);
        // The callback may read, too, so nothing is borrowed while it runs.
        let known = self.scans.borrow().get(&range).cloned();
        if let Some(entries) = known {
            let _ = entries.iter().try_for_each(|(key, value)| f(key, value));
            return;
        }
        let mut entries = self.reserve(from.len() + to.len()).then(Vec::new);
        self.view.scan(from, to, reverse, &mut |key, value| {
            let flow = f(key, value);
            // Discard the copy if the scan stops early or does not fit: only whole scans are kept.
            entries.take_if(|_| flow.is_break() || !self.reserve(key.len() + value.len()));
            if let Some(entries) = &mut entries {
                entries.push((key.to_vec(), value.to_vec()));
            }
            flow
        });
        if let Some(entries) = entries {
            self.scans.borrow_mut().insert(range, entries.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::memory::MemoryView;
    use carillon_core::view::View as _;

    use super::*;
    use crate::counting::CountingView;

    /// The state with the keys 1 to 3, whose values have this size.
    fn state(value_bytes: usize) -> MemoryView {
        let mut state = MemoryView::new();
        (1..=3).for_each(|key| state.put(&[key], &vec![key; value_bytes]));
        state
    }

    /// The first keys of a scan over all, at most `limit`. It looks up each of them, too.
    fn keys(view: &impl ReadView, reverse: bool, limit: usize) -> Vec<u8> {
        let mut keys = Vec::new();
        view.scan(&[0], &[9], reverse, &mut |key, value| {
            assert_eq!(view.get(key).as_deref(), Some(value));
            keys.push(key[0]);
            if keys.len() < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        keys
    }

    #[test]
    fn scan_that_was_stopped_or_is_too_large_hides_no_key() {
        for value_bytes in [1, MEMOIZED_BYTES_MAX / 3, MEMOIZED_BYTES_MAX] {
            let state = state(value_bytes);
            let view = MemoizingView::new(&state);
            for (reverse, limit) in [(false, 1), (false, 9), (true, 9), (false, 2), (false, 9)] {
                assert_eq!(keys(&view, reverse, limit), keys(&state, reverse, limit));
            }
        }
    }

    #[test]
    fn prefetch_hides_no_key_and_saves_reads_within_the_limit() {
        for (value_bytes, fits) in [(1, true), (MEMOIZED_BYTES_MAX / 3, false)] {
            let state = state(value_bytes);
            let counted = CountingView::new(&state);
            let view = MemoizingView::new(&counted);
            let ranges = [(2, 4), (0, 1), (1, 2), (2, 4), (5, 9)];
            view.prefetch_ranges(ranges.map(|(from, to)| (vec![from], vec![to])));
            view.prefetch([3, 7, 1, 2].map(|key| vec![key]));
            let (reads, mut found) = (counted.records_read(), Vec::new());
            for (from, to) in ranges {
                view.scan(&[from], &[to], false, &mut |key, value| {
                    assert_eq!(view.get(key).as_deref(), Some(value));
                    found.push(key[0]);
                    ControlFlow::Continue(())
                });
            }
            assert_eq!((found, view.get(&[7])), (vec![2, 3, 1, 2, 3], None));
            assert_eq!(counted.records_read() == reads, fits);
        }
    }

    #[test]
    fn only_reads_beyond_the_limit_are_repeated() {
        for (value_bytes, is_repeated) in [(1, false), (MEMOIZED_BYTES_MAX, true)] {
            let state = state(value_bytes);
            let counted = CountingView::new(&state);
            let view = MemoizingView::new(&counted);
            let reads = [(); 2].map(|()| {
                assert_eq!((keys(&view, false, 9).len(), view.get(&[7])), (3, None));
                counted.records_read()
            });
            assert_eq!(reads[1] > reads[0], is_repeated);
        }
    }
}
