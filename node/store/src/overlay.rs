//! The committed changes of a shard that are not in the engine yet.
//!
//! Keys and values are in one reused buffer, so `put` allocates nothing once the buffers have
//! grown. If a key is changed several times, only its last value remains, and its appends are
//! joined. Owned by the shard's `PendingWrites`.
//!
//! The *engine* is RocksDB. An open batch writes here directly. It sets a *savepoint* first, and
//! [`Overlay::roll_back`] undoes its writes if it does not commit. Values are overwritten in place,
//! so the savepoint keeps a copy of what they replace.
//!
//! The hash table has no order, and a scan should not pass all changes. A key begins with its
//! *slot* (two bytes) and its *kind* (one byte), and most scans stay within one such prefix. So the
//! changes are also linked in 256 *chains*, chosen by this prefix.

use hashbrown::HashTable;

/// Buffers above these limits are freed after use.
const KEEP_BYTES_MAX: usize = 1024 * 1024;
const KEEP_ENTRIES_MAX: usize = 32 * 1024;
/// The length of the slot and the kind, with which each key begins.
const CHAIN_BYTES: usize = 3;

/// A part of `Overlay::buffer`.
#[derive(Clone, Copy)]
struct Span {
    at: u32,
    len: u32,
}

#[derive(Clone, Copy)]
struct PendingChange {
    hash: u64,
    key: Span,
    value: Span,
    /// The length to which `value` can grow in place.
    capacity: u32,
    /// The previous change in the same [`chain`].
    previous: Option<u32>,
    deleted: bool,
    /// The key has had only appends here, so `value` continues the engine's value.
    is_append: bool,
}

/// The committed changes of a shard that are not in the engine yet.
#[derive(Default)]
/// While a batch is open, it also has that batch's changes. Callers pass the hash of each key, and
/// must always compute it in the same way.
pub(crate) struct Overlay {
    /// The positions in `entries`, by the hash of their keys.
    table: HashTable<u32>,
    entries: Vec<PendingChange>,
    buffer: Vec<u8>,
    /// The last change of each [`chain`].
    chains: Vec<Option<u32>>,
    savepoint: Savepoint,
}

/// What [`Overlay::roll_back`] needs.
#[derive(Default)]
struct Savepoint {
    /// The number of changes at the savepoint.
    entries: usize,
    /// One item for each later write to one of these changes: its position, the change before the
    /// write, and the number of bytes that were saved in `values`.
    replaced: Vec<(usize, PendingChange, usize)>,
    /// The values that these writes may have overwritten.
    values: Vec<u8>,
}

/// One changed key.
pub(crate) struct Change<'a> {
    pub(crate) hash: u64,
    pub(crate) key: &'a [u8],
    /// `None`: the key is deleted.
    pub(crate) value: Option<&'a [u8]>,
    /// `value` is only the end of the value. It follows what the key had before these changes.
    pub(crate) is_append: bool,
}

impl Overlay {
    /// Returns the change of a key.
    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<Change<'_>> {
        Some(self.change(&self.entries[self.position(hash, key)?]))
    }

    /// Sets the value of a key, or deletes the key.
    pub(crate) fn put(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) {
        let at = self.position_or_insert(hash, key);
        self.save(at, self.entries[at].value.len);
        let pending = &mut self.entries[at];
        (pending.value.len, pending.deleted, pending.is_append) = (0, value.is_none(), false);
        self.extend(at, value.unwrap_or_default());
    }

    /// Adds bytes to the end of a key's value.
    pub(crate) fn append(&mut self, hash: u64, key: &[u8], bytes: &[u8]) {
        let at = self.position_or_insert(hash, key);
        // An append overwrites no byte, so a rollback needs only the old length. After a deletion,
        // `is_append` stays false: the appended bytes are then the whole value.
        self.save(at, 0);
        self.entries[at].deleted = false;
        self.extend(at, bytes);
    }

    /// Sets the state to which [`Overlay::roll_back`] returns.
    pub(crate) fn set_savepoint(&mut self) {
        self.savepoint.entries = self.entries.len();
        self.savepoint.replaced.clear();
        self.savepoint.values.clear();
    }

    /// The keys that were written since the savepoint, some of them repeatedly.
    pub(crate) fn keys_since_savepoint(&self) -> impl Iterator<Item = &[u8]> {
        let replaced = self.savepoint.replaced.iter().map(|(_, before, _)| before);
        let added = &self.entries[self.savepoint.entries..];
        replaced.chain(added).map(|pending| self.bytes(pending.key))
    }

    /// Remembers a change from before the savepoint, and this many bytes of its value.
    fn save(&mut self, at: usize, value_bytes: u32) {
        if at < self.savepoint.entries {
            let pending = self.entries[at];
            let value = &self.buffer[pending.value.at as usize..][..value_bytes as usize];
            self.savepoint.values.extend_from_slice(value);
            self.savepoint.replaced.push((at, pending, value.len()));
        }
    }

    /// Undoes all writes since the savepoint.
    pub(crate) fn roll_back(&mut self) {
        let mut savepoint = std::mem::take(&mut self.savepoint);
        // Undo the newest write first, so that a key with several writes ends with its oldest
        // value.
        for (at, pending, value_bytes) in savepoint.replaced.into_iter().rev() {
            let start = savepoint.values.len() - value_bytes;

            // The buffer only grows until `clear`, so the old place of a moved value is still free.
            let value = &mut self.buffer[pending.value.at as usize..][..value_bytes];
            value.copy_from_slice(&savepoint.values[start..]);
            savepoint.values.truncate(start);
            self.entries[at] = pending;
        }
        // Remove the keys that were added since. Their bytes stay in the buffer until `clear`.
        for pending in self.entries.split_off(savepoint.entries).iter().rev() {
            // Newest first, so each of them is the last change of its chain when it is unlinked.
            let chain = chain(self.bytes(pending.key));
            self.chains[chain] = pending.previous;
        }
        self.table.retain(|at| (*at as usize) < savepoint.entries);
        debug_assert_eq!(
            self.table.len(),
            self.entries.len(),
            "the table finds exactly the remaining changes"
        );
    }

    /// Adds bytes to a value. If they do not fit, the value moves to the end of the buffer.
    fn extend(&mut self, at: usize, bytes: &[u8]) {
        let pending = &mut self.entries[at];
        let (start, len) = (pending.value.at as usize, pending.value.len as usize);
        pending.value.len += length(bytes.len());
        if pending.value.len <= pending.capacity {
            return self.buffer[start + len..][..bytes.len()].copy_from_slice(bytes);
        }
        // The capacity doubles, so that many appends leave few copies in the buffer.
        pending.capacity = pending.value.len + length(len);
        pending.value.at = length(self.buffer.len());
        self.buffer.extend_from_within(start..start + len);
        self.buffer.extend_from_slice(bytes);
        self.buffer.resize(self.buffer.len() + len, 0);
    }

    /// The position of a key's change. A new one begins as an append of no bytes.
    fn position_or_insert(&mut self, hash: u64, key: &[u8]) -> usize {
        if let Some(at) = self.position(hash, key) {
            return at;
        }
        let at = length(self.entries.len());
        // `clear` empties the chains. They are created here, one for each result of `chain`.
        self.chains.resize(1 << u8::BITS, None);
        let pending = PendingChange {
            hash,
            key: self.push(key),
            value: Span { at: 0, len: 0 },
            capacity: 0,
            previous: self.chains[chain(key)].replace(at),
            deleted: false,
            is_append: true,
        };
        self.entries.push(pending);
        let entries = &self.entries;
        self.table
            .insert_unique(hash, at, |&at| entries[at as usize].hash);
        at as usize
    }

    /// Returns the changes, each key once, almost in key order: sorted by the first eight bytes.
    /// Consecutive inserts are then close together in the engine's sorted memtable, so several
    /// keys of one user cost little more than one.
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

    /// Returns the changes in `[from, to)`. Passes few others if the range has one slot and kind.
    pub(crate) fn changes_within(&self, from: &[u8], to: &[u8]) -> Vec<Change<'_>> {
        let is_within = |change: &Change<'_>| from <= change.key && change.key < to;
        // A range with several prefixes may have keys in any chain.
        if from.len() < CHAIN_BYTES || !to.starts_with(&from[..CHAIN_BYTES]) {
            return self.changes().filter(is_within).collect();
        }
        let last = self.chains.get(chain(from)).copied().flatten();
        let chained = std::iter::successors(last, |at| self.entries[*at as usize].previous);
        let changes = chained.map(|at| self.change(&self.entries[at as usize]));
        changes.filter(is_within).collect()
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
        self.chains.clear();
        self.set_savepoint();
        if self.buffer.capacity() > KEEP_BYTES_MAX {
            self.buffer = Vec::new();
            self.savepoint = Savepoint::default();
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
            is_append: pending.is_append,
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

    fn push(&mut self, bytes: &[u8]) -> Span {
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

/// The number of the list that links the changes of this key's slot and kind, among others.
fn chain(key: &[u8]) -> usize {
    usize::from(
        key.iter()
            .take(CHAIN_BYTES)
            .fold(0_u8, |sum, byte| sum ^ byte),
    )
}

/// Converts a length to 32 bits. The overlay has at most `pending_bytes_max` bytes and one batch, a
/// few MiB.
fn length(value: usize) -> u32 {
    u32::try_from(value).expect("a batch is smaller than 4 GiB")
}
