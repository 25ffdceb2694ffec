//! The store interface of the core: a sorted map of bytes.
//!
//! Implementations: the node's RocksDB store and [`crate::memory::MemoryView`].
//!
//! Commands and queries use only these traits, so the core does no I/O itself. No method returns an
//! error. A record that does not decode is a panic, because a replica that continued would differ
//! from the others.

use std::ops::ControlFlow;

use bytes::Bytes;
use carillon_codec::DecodeError;

/// The callback of a scan. It gets each key and value until it returns `Break`.
pub type ScanCallback<'a> = &'a mut (dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a);

/// A consistent read view of the state.
pub trait ReadView {
    /// The value under `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// The values under `keys`, in their order. A store reads ascending keys faster this way, and
    /// [caches](crate::keys::is_cached) them for the next commands.
    fn get_many(&self, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Passes the value under `key` to `visit`, without a copy if possible. Does not call `visit`
    /// when there is no value.
    fn peek(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) {
        self.get(key).iter().for_each(|value| visit(value));
    }

    /// The last byte of the value under an [appended](crate::keys::is_appended) key. A store caches
    /// this byte, but not the value.
    fn last_byte(&self, key: &[u8]) -> Option<u8> {
        self.get(key)?.last().copied()
    }

    /// Passes the keys and values within `[from, to)` to `f` until it returns `Break`. The order is
    /// ascending, or descending with `reverse`.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>);

    /// Scans ranges `[from, to)` until `f` returns `Break`. They must ascend, must not overlap, and
    /// must have no messages. A store needs only one iterator for them.
    fn scan_ranges(&self, ranges: &[(&[u8], &[u8])], f: ScanCallback<'_>) {
        let mut flow = ControlFlow::Continue(());
        for (from, to) in ranges {
            self.scan(from, to, false, &mut |key, value| {
                flow = f(key, value);
                flow
            });
            if flow.is_break() {
                return;
            }
        }
    }

    /// Whether the reads so far have cost as much as one page may. A page that has an item then
    /// ends, and names the start of the next one. Further reads still work.
    fn is_exhausted(&self) -> bool {
        false
    }
}

/// The transaction of one batch. Reads see its own writes.
pub trait View: ReadView {
    /// Sets the value under `key`.
    fn put(&mut self, key: &[u8], value: &[u8]);

    /// Removes `key` if it exists.
    fn delete(&mut self, key: &[u8]);

    /// Adds at least one byte to the end of the value under an [appended](crate::keys::is_appended)
    /// key, or creates the value. A store does not read the value for this.
    fn append(&mut self, key: &[u8], bytes: &[u8]);
}

/// The decoded record or id. Panics when decoding failed.
#[inline]
pub(crate) fn intact<T>(key: &[u8], decoded: Result<T, DecodeError>) -> T {
    match decoded {
        Ok(record) => record,
        Err(error) => damaged(key, &error),
    }
}

#[cold]
fn damaged(key: &[u8], error: &DecodeError) -> ! {
    panic!(
        "the record under key {} is damaged: {error}; replace this replica with a copy of \
         another one",
        key.escape_ascii()
    )
}
