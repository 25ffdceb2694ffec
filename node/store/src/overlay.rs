//! The committed changes of a shard that are not in the engine yet.
//!
//! Keys and values are in one reused buffer, so `put` allocates nothing once the buffers have
//! grown. If a key is changed several times, only its last value remains. Owned by the shard's
//! `PendingWrites`.

use hashbrown::HashTable;

/// Buffers above these limits are freed after use.
const KEEP_BYTES_MAX: usize = 1024 * 1024;
const KEEP_ENTRIES_MAX: usize = 32 * 1024;

#[derive(Clone, Copy)]
struct Span {
    at: u32,
    len: u32,
}

struct PendingChange {
    hash: u64,
    key: Span,
    value: Span,
    deleted: bool,
}

/// The committed changes of a shard that are not in the engine yet.
#[derive(Default)]
pub(crate) struct Overlay {
    table: HashTable<u32>,
    entries: Vec<PendingChange>,
    buffer: Vec<u8>,
}

/// One changed key.
pub(crate) struct Change<'a> {
    pub(crate) hash: u64,
    pub(crate) key: &'a [u8],
    /// `None`: the key is deleted.
    pub(crate) value: Option<&'a [u8]>,
}

impl Overlay {
    /// Returns the changed value of a key, or `Some(None)` if the key is deleted.
    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<Option<&[u8]>> {
        let pending = &self.entries[self.position(hash, key)?];
        Some((!pending.deleted).then(|| self.bytes(pending.value)))
    }

    /// Sets the value of a key, or deletes the key.
    pub(crate) fn put(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) {
        let bytes = value.unwrap_or_default();
        if let Some(at) = self.position(hash, key) {
            let old = self.entries[at].value;
            let value_span = if bytes.len() <= old.len as usize {
                let start = old.at as usize;
                self.buffer[start..start + bytes.len()].copy_from_slice(bytes);
                Span {
                    at: old.at,
                    len: length(bytes.len()),
                }
            } else {
                self.append(bytes)
            };
            self.entries[at].value = value_span;
            self.entries[at].deleted = value.is_none();
            return;
        }
        let pending = PendingChange {
            hash,
            key: self.append(key),
            value: self.append(bytes),
            deleted: value.is_none(),
        };
        let at = length(self.entries.len());
        self.entries.push(pending);
        let entries = &self.entries;
        self.table
            .insert_unique(hash, at, |&at| entries[at as usize].hash);
    }

    /// Returns the changes, each key once, almost in key order: sorted by the first eight bytes.
    /// Consecutive inserts are then close together in the engine's sorted memtable, so the three
    /// keys of a delivery cost little more than one.
    pub(crate) fn changes_near_key_order(&self) -> impl Iterator<Item = Change<'_>> {
        let mut order = Vec::from_iter(self.entries.iter().enumerate().map(|(at, pending)| {
            let key = self.bytes(pending.key);
            let mut prefix = [0; 8];
            let len = key.len().min(8);
            prefix[..len].copy_from_slice(&key[..len]);
            (u64::from_be_bytes(prefix), at)
        }));
        order.sort_unstable();
        order
            .into_iter()
            .map(|(_, at)| self.change(&self.entries[at]))
    }

    /// Returns the changes, each key once.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.entries.iter().map(|pending| self.change(pending))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns an upper bound for the bytes of all keys and values.
    pub(crate) fn bytes_len(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) fn clear(&mut self) {
        self.table.clear();
        self.entries.clear();
        self.buffer.clear();
        if self.buffer.capacity() > KEEP_BYTES_MAX {
            self.buffer = Vec::new();
        }
        if self.entries.capacity() > KEEP_ENTRIES_MAX {
            self.entries = Vec::new();
            self.table = HashTable::new();
        }
    }

    fn change(&self, pending: &PendingChange) -> Change<'_> {
        Change {
            hash: pending.hash,
            key: self.bytes(pending.key),
            value: (!pending.deleted).then(|| self.bytes(pending.value)),
        }
    }

    fn position(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.table
            .find(hash, |&at| {
                let pending = &self.entries[at as usize];
                pending.hash == hash && self.bytes(pending.key) == key
            })
            .map(|&at| at as usize)
    }

    fn append(&mut self, bytes: &[u8]) -> Span {
        let at = length(self.buffer.len());
        self.buffer.extend_from_slice(bytes);
        Span {
            at,
            len: length(bytes.len()),
        }
    }

    fn bytes(&self, span: Span) -> &[u8] {
        &self.buffer[span.at as usize..][..span.len as usize]
    }
}

/// Converts a length to 32 bits. The overlay has at most `pending_bytes_max` bytes and one batch, a
/// few MiB.
fn length(value: usize) -> u32 {
    u32::try_from(value).expect("a batch is smaller than 4 GiB")
}
