//! The pages in which an inbox is stored.
//!
//! A page is one value with up to [`PAGE_ENTRIES`] consecutive entries, so the store compacts and
//! deletes few keys. It grows by [`crate::View::append`], and has no expired entries.
//!
//! Each entry is an encoded [`InboxEntry`] and a big-endian u16: 10 bits for its length, and 6 for its
//! place in the page. For example, position 66 is place 1 of page 1. With 20 bytes, its trailer is
//! 20 × 64 + 1.
//!
//! [`InboxHead`] has the end of the inbox, so a delivery reads no page: the appends of a page lie in
//! many files. In cluster version 1, most appends do not write the head. Its `last` then only names
//! the *open* page, which is the last one, and the last byte of that page gives the end.
//!
//! Entries expire from the start of the inbox. The expiry deletes whole pages, and rewrites the
//! first remaining one without its start. So the first entry of a page may have any place.

use bytes::{BufMut, Bytes, BytesMut};
use carillon_codec::DecodeError;

use crate::ids::{CONVERSATION_ID_BYTES_MAX, InboxSeq};
use crate::keys::UserKeys;
use crate::records::{InboxEntry, InboxHead, InboxRecord, Record};
use crate::view::{ReadView, intact};

/// The number of entries in a full page.
pub const PAGE_ENTRIES: u64 = 64;
// An entry has one id and a few numbers, so its length fits into 10 bits.
const _: () = assert!(CONVERSATION_ID_BYTES_MAX < 900);

const CUT_OFF: DecodeError = DecodeError {
    what: "inbox page",
    why: "an entry is cut off",
    at: 0,
};

/// The number of the page that has an entry.
pub(crate) fn page_of(at: InboxSeq) -> u64 {
    at.0.saturating_sub(1) / PAGE_ENTRIES
}

/// The position of the entry that ends with this byte, whose lowest 6 bits are its place.
fn position(page: u64, last_byte: u8) -> InboxSeq {
    InboxSeq(page * PAGE_ENTRIES + u64::from(last_byte) % PAGE_ENTRIES + 1)
}

/// Adds an [`InboxEntry`] or an [`InboxRecord`] to the bytes of a page. `at` must directly follow
/// the page's last entry, if it has one, because the reader counts back from the end.
#[inline]
pub fn encode(page: &mut BytesMut, at: InboxSeq, entry: &impl Record) {
    let start = page.len();
    entry.encode(page);
    let length = (page.len() - start) as u64;
    page.put_u16((length * PAGE_ENTRIES + (at.0 - 1) % PAGE_ENTRIES) as u16);
}

/// The head of an inbox, in which `last` is the present end.
#[inline]
pub(crate) fn head(view: &impl ReadView, keys: &UserKeys<'_>) -> InboxHead {
    let stored = || keys.inbox_head().get(view).unwrap_or_default();
    let mut head = stored();
    // An empty inbox has no page, so its stored `last` is exact, too.
    if !head.is_last_exact && head.last > head.expired_through {
        let page = page_of(head.last);
        match view.last_byte(&keys.inbox().key(page)) {
            Some(byte) => head.last = position(page, byte),
            // The page has expired between the two reads of a query, which wrote the head again.
            None => head = stored(),
        }
    }
    head
}

/// Reads the entries of one inbox. It keeps the last page, so it may miss later writes.
pub(crate) struct InboxReader<'a> {
    keys: &'a UserKeys<'a>,
    /// The number of the page in `page`; none before the first read.
    number: Option<u64>,
    page: Bytes,
    /// The bytes of each entry of the page, last entry first.
    spans: Vec<std::ops::Range<usize>>,
}

impl<'a> InboxReader<'a> {
    pub fn new(keys: &'a UserKeys<'a>) -> Self {
        InboxReader {
            keys,
            number: None,
            page: Bytes::new(),
            spans: Vec::new(),
        }
    }

    /// The entry at a position; none if it has expired or does not exist.
    pub fn entry(&mut self, view: &impl ReadView, at: InboxSeq) -> Option<InboxEntry> {
        let number = (at.0 > 0).then(|| page_of(at))?;
        let key = self.keys.inbox().key(number);
        if self.number.replace(number) != Some(number) {
            self.page = view.get(&key).unwrap_or_default();
            self.spans.clear();
            // Each entry ends with its length, so the page is parsed backward.
            let mut rest = &self.page[..];
            while !rest.is_empty() {
                let (before, trailer) = intact(&key, rest.split_last_chunk().ok_or(CUT_OFF));
                let length = usize::from(u16::from_be_bytes(*trailer)) / PAGE_ENTRIES as usize;
                let start = intact(&key, before.len().checked_sub(length).ok_or(CUT_OFF));
                self.spans.push(start..before.len());
                rest = &before[..start];
            }
        }

        // `spans` begins with the page's last entry, so the number of later entries is the index.
        let later = position(number, *self.page.last()?).0.checked_sub(at.0)?;
        let bytes = self.page.slice(self.spans.get(later as usize)?.clone());
        Some(intact(&key, InboxEntry::decode(&bytes)))
    }

    /// The entry at a position, if it is a message.
    pub fn message(&mut self, view: &impl ReadView, at: InboxSeq) -> Option<InboxRecord> {
        match self.entry(view, at)? {
            InboxEntry::Message(record) => Some(record),
            _ => None,
        }
    }
}
