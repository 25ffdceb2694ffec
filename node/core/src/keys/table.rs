//! Keys, tables and ranges that know the types of their ids and records.
//!
//! All reads panic when a key or a record does not decode. The state is then damaged, and nothing
//! computed from it can be trusted.
//!
//! The state is one sorted map of bytes. A [`Table`] is a prefix in it, a [`Key`] one entry, and a
//! [`KeyRange`] the bounds of a scan. Their types prevent reading a record as another type. For
//! example, `keys.members().get(view, user)` returns a member's record.

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::{ControlFlow, Deref};

use carillon_codec::DecodeError;

use super::{ParsePart, RawKey};
use crate::ids::Seq;
use crate::page::Page;
use crate::records::Stored;
use crate::view::{ReadView, View, intact};

/// The key of a record of the type `R`. Markers have the type `()` and an empty value.
pub struct Key<R>(RawKey, PhantomData<R>);

impl<R: Stored> Key<R> {
    /// The record, if there is one.
    #[inline]
    pub fn get(&self, view: &(impl ReadView + ?Sized)) -> Option<R> {
        // The strings of a record share the buffer that `get` returns. A plain record has none, so
        // it is decoded in the store's memory without a copy.
        if !R::IS_PLAIN {
            return view.get(self).map(|value| intact(self, R::decode(&value)));
        }
        let mut record = None;
        view.peek(self, &mut |value| {
            record = Some(intact(self, R::decode_slice(value)));
        });
        record
    }
}

impl<R> From<RawKey> for Key<R> {
    #[inline]
    fn from(key: RawKey) -> Self {
        Key(key, PhantomData)
    }
}

impl<R> Deref for Key<R> {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// The records of the type `R` whose keys differ only in their end, an id of the type `I`.
pub struct Table<I, R> {
    prefix: RawKey,
    types: PhantomData<(I, R)>,
}

impl<I, R> From<RawKey> for Table<I, R> {
    #[inline]
    fn from(prefix: RawKey) -> Self {
        let types = PhantomData;
        Table { prefix, types }
    }
}

impl<I: ParsePart, R> Table<I, R> {
    /// The key of a record.
    #[inline]
    pub fn key(self, id: impl Borrow<I>) -> Key<R> {
        let id: &I = id.borrow();
        self.prefix.with(id).into()
    }

    /// The record with this id, if there is one.
    #[inline]
    pub fn get(self, view: &(impl ReadView + ?Sized), id: impl Borrow<I>) -> Option<R>
    where
        R: Stored,
    {
        self.key(id).get(view)
    }

    /// The id in a key.
    ///
    /// # Errors
    /// [`DecodeError`] when the key is not one of this table.
    pub fn parse(&self, key: &[u8]) -> Result<I, DecodeError> {
        let id = key.strip_prefix(&*self.prefix).and_then(I::parse);
        id.ok_or(INVALID_KEY)
    }

    /// All records.
    pub fn all(self) -> KeyRange<I, R> {
        KeyRange {
            id_at: self.prefix.len(),
            from: self.prefix.clone(),
            to: self.prefix.after_prefix(),
            is_reversed: false,
            types: PhantomData,
        }
    }

    /// The records after `last`; all if it is none.
    pub fn after(self, last: Option<&I>) -> KeyRange<I, R> {
        let mut range = self.all();
        if let Some(last) = last {
            range.from = range.from.with(last).successor();
        }
        range
    }

    /// The records from `first` on.
    pub fn starting_at(self, first: I) -> KeyRange<I, R> {
        let mut range = self.all();
        range.from = range.from.with(&first);
        range
    }

    /// The records whose ids begin with `prefix` and whose whole keys are after `last_key`; none if
    /// no key can be both. `last_key` may be any bytes.
    pub fn with_prefix_after(self, prefix: &[u8], last_key: &[u8]) -> Option<KeyRange<I, R>> {
        let mut from = self.prefix.clone();
        from.push(prefix);
        let to = from.clone().after_prefix();
        // `last_key` is within the prefix, after all its keys, or before them. A search continues
        // across many tables with one `last_key`.
        if let Some(rest) = last_key.strip_prefix(&*from) {
            from.push(rest);
            from = from.successor();
        } else if *last_key > *from {
            return None;
        }
        Some(KeyRange {
            from,
            to,
            ..self.all()
        })
    }

    /// The records from `first` to before `end`; none unless `first` is smaller.
    pub fn range(self, first: I, end: I) -> KeyRange<I, R> {
        KeyRange {
            to: self.prefix.clone().with(&end),
            ..self.starting_at(first)
        }
    }
}

impl<R> Table<Seq, R> {
    /// The records from `first` to `last`, both inclusive.
    pub fn between(self, first: Seq, last: Seq) -> KeyRange<Seq, R> {
        match last.0.checked_add(1) {
            Some(end) => self.range(first, Seq(end)),
            None => self.starting_at(first),
        }
    }
}

/// What a row of [`kinds!`](crate::kinds) returns: a [`Key`] or a [`Table`].
pub trait Layout {
    /// The end of a key, after the owner and the parameters.
    type Id;
    /// The type of the records.
    type Value;

    /// The number of the kind.
    fn kind(&self) -> u8;
}

impl<R> Layout for Key<R> {
    type Id = ();
    type Value = R;

    fn kind(&self) -> u8 {
        // Each key begins with two bytes of the slot, and then the kind.
        self[2]
    }
}

impl<I, R> Layout for Table<I, R> {
    type Id = I;
    type Value = R;

    fn kind(&self) -> u8 {
        self.prefix[2]
    }
}

/// The records of a [`Table`] with the keys `[from, to)`, in the order of their ids.
pub struct KeyRange<I, R> {
    /// The first key (inclusive).
    pub from: RawKey,
    /// The end (exclusive).
    pub to: RawKey,
    /// The length of the table's prefix, after which the id begins in each key.
    id_at: usize,
    is_reversed: bool,
    types: PhantomData<(I, R)>,
}

impl<I: ParsePart, R> KeyRange<I, R> {
    /// The same records, with the largest id first if `is_reversed`.
    #[must_use]
    pub fn reversed(mut self, is_reversed: bool) -> Self {
        self.is_reversed = is_reversed;
        self
    }

    /// Passes the entries to `visit` until it returns `Break`.
    pub fn scan(
        &self,
        view: &impl ReadView,
        mut visit: impl FnMut(Entry<'_, I, R>) -> ControlFlow<()>,
    ) {
        view.scan(&self.from, &self.to, self.is_reversed, &mut |key, value| {
            visit(Entry {
                key,
                value,
                id_at: self.id_at,
                types: PhantomData,
            })
        });
    }

    /// Passes the entries of ascending ranges to `visit` until it returns `Break`. The prefixes of
    /// their tables must have the same length. It ignores [`Self::reversed`].
    pub fn scan_all(
        ranges: &[Self],
        view: &impl ReadView,
        mut visit: impl FnMut(Entry<'_, I, R>) -> ControlFlow<()>,
    ) {
        let id_at = ranges.first().map_or(0, |range| range.id_at);
        debug_assert!(ranges.iter().all(|range| range.id_at == id_at));
        let bounds = ranges.iter().map(|range| (&*range.from, &*range.to));
        let bounds: Vec<(&[u8], &[u8])> = bounds.collect();
        view.scan_ranges(&bounds, &mut |key, value| {
            visit(Entry {
                key,
                value,
                id_at,
                types: PhantomData,
            })
        });
    }

    /// Passes all entries to `visit`.
    pub fn for_each(&self, view: &impl ReadView, mut visit: impl FnMut(Entry<'_, I, R>)) {
        self.scan(view, |entry| {
            visit(entry);
            ControlFlow::Continue(())
        });
    }

    /// The first `limit` results of `select`. Reads no entry after the last of them.
    pub fn select<T>(
        &self,
        view: &impl ReadView,
        limit: usize,
        mut select: impl FnMut(Entry<'_, I, R>) -> Option<T>,
    ) -> Vec<T> {
        let mut found = Vec::new();
        if limit > 0 {
            self.scan(view, |entry| {
                found.extend(select(entry));
                if found.len() < limit {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
        }
        found
    }

    /// The first result of `select`.
    pub fn find<T>(
        &self,
        view: &impl ReadView,
        mut select: impl FnMut(Entry<'_, I, R>) -> Option<T>,
    ) -> Option<T> {
        let mut found = None;
        self.scan(view, |entry| {
            found = select(entry);
            if found.is_none() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        found
    }

    /// The first `limit` results of `select`, as a page. `limit` must be at least 1. The page's
    /// `next` is the id of its last item, so a forward scan continues with [`Table::after`].
    pub fn page<T>(
        &self,
        view: &impl ReadView,
        limit: usize,
        select: impl FnMut(Entry<'_, I, R>) -> Option<T>,
    ) -> Page<T, I> {
        self.page_within(view, limit, usize::MAX, select)
    }

    /// Like [`Self::page`], with at most `bytes_max` bytes of records, but at least one record.
    pub fn page_within<T>(
        &self,
        view: &impl ReadView,
        limit: usize,
        bytes_max: usize,
        mut select: impl FnMut(Entry<'_, I, R>) -> Option<T>,
    ) -> Page<T, I> {
        let mut page = Page::EMPTY;
        let mut bytes = 0;
        let mut last_key: Vec<u8> = Vec::new();
        self.scan(view, |entry| {
            let Entry { key, value, .. } = entry;
            let Some(item) = select(entry) else {
                return ControlFlow::Continue(());
            };
            bytes += value.len();
            // The page ends only at an item that does not fit, so `next` is set only if more
            // follow.
            if !page.items.is_empty() && (page.items.len() >= limit || bytes > bytes_max) {
                let id = I::parse(&last_key[self.id_at..]);
                page.next = Some(intact(&last_key, id.ok_or(INVALID_KEY)));
                return ControlFlow::Break(());
            }
            page.items.push(item);
            key.clone_into(&mut last_key);
            ControlFlow::Continue(())
        });
        page
    }

    /// The first `limit` ids.
    pub fn ids(&self, view: &impl ReadView, limit: usize) -> Vec<I> {
        self.select(view, limit, |entry| Some(entry.id()))
    }

    /// The first `limit` ids with their records.
    pub fn records(&self, view: &impl ReadView, limit: usize) -> Vec<(I, R)>
    where
        R: Stored,
    {
        self.select(view, limit, |entry| Some((entry.id(), entry.record())))
    }

    /// Deletes the first `limit` records, and returns their number.
    pub(crate) fn delete(&self, view: &mut impl View, limit: usize) -> usize {
        let keys = self.select(view, limit, |entry| Some(entry.key.to_vec()));
        keys.iter().for_each(|key| view.delete(key));
        keys.len()
    }

    /// The number of records.
    pub fn count(&self, view: &impl ReadView) -> usize {
        let mut count = 0;
        self.for_each(view, |_| count += 1);
        count
    }
}

/// A key and its value during a scan. It decodes only what the caller asks for.
pub struct Entry<'a, I, R> {
    /// The whole key.
    pub key: &'a [u8],
    /// The encoded record.
    pub value: &'a [u8],
    id_at: usize,
    types: PhantomData<(I, R)>,
}

impl<'a, I, R> Entry<'a, I, R> {
    /// An entry whose id is all of its key after the slot and the kind.
    pub(crate) fn after_kind(key: &'a [u8], value: &'a [u8]) -> Self {
        Entry {
            key,
            value,
            id_at: 3,
            types: PhantomData,
        }
    }
}

impl<I: ParsePart, R> Entry<'_, I, R> {
    /// The id in the table.
    pub fn id(&self) -> I {
        let id = I::parse(&self.key[self.id_at..]);
        intact(self.key, id.ok_or(INVALID_KEY))
    }
}

impl<I, R: Stored> Entry<'_, I, R> {
    /// The record.
    pub fn record(&self) -> R {
        intact(self.key, R::decode_slice(self.value))
    }

    /// The record with all fields of the type `Bytes` empty, such as a message's body. That saves
    /// their copy. Never store such a record.
    pub fn record_without_contents(&self) -> R {
        intact(self.key, R::decode_without_contents(self.value))
    }
}

const INVALID_KEY: DecodeError = DecodeError {
    what: "key",
    why: "the key does not have the layout of its kind",
    at: 0,
};
