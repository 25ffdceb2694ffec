//! The position of a session in the inbox, and the entries that are missing.
//!
//! A user's inbox numbers everything new for that user by `inbox_seq`, from 1 and without holes.
//! Old entries expire. `Sync` is the call that reads the entries after a position.
//!
//! This module has no I/O. Entries arrive from the stream (`delivered`) and from `Sync` (`page`),
//! possibly with duplicates and gaps. `next` returns them in order, without gaps and only once.
//!
//! Invariants:
//! - `position` only increases: by one for each returned entry, and past expired ones.
//! - All entries in `buffered` are after `position`.
//! - `target ≥ position`, unless the server's inbox ends before the cursor, which the session
//!   checks.

use std::collections::BTreeMap;

use carillon_proto::v1::InboxEntry;

/// Maximum number of entries that are buffered while earlier ones are missing or the application is
/// slow. Further entries are dropped and read again with `Sync`.
pub(crate) const BUFFERED_ENTRIES_MAX: usize = 1024;

/// The position of a session in the inbox. It determines the next entry for the application.
#[derive(Debug)]
pub(crate) struct Inbox {
    position: u64,
    /// The highest `inbox_seq` that is known to exist.
    target: u64,
    buffered: BTreeMap<u64, InboxEntry>,
    /// The end of the inbox at the last connect, until `position` has reached it.
    catch_up_to: Option<u64>,
    /// Skipped entries: after the first number, through the second one.
    expired: Option<(u64, u64)>,
}

impl Inbox {
    /// Starts after `cursor`.
    pub(crate) fn new(cursor: u64) -> Self {
        Self {
            position: cursor,
            target: cursor,
            buffered: BTreeMap::new(),
            catch_up_to: None,
            expired: None,
        }
    }

    /// Returns the position of the last returned entry.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Records that a new stream has started. The inbox ends at `head`.
    pub(crate) fn connected(&mut self, head: u64) {
        self.catch_up_to = Some(head);
        self.exists(head);
    }

    /// Records that the entry `seq` exists, according to a heartbeat or a resync hint.
    pub(crate) fn exists(&mut self, seq: u64) {
        self.target = self.target.max(seq);
    }

    /// Buffers an entry from the stream.
    pub(crate) fn delivered(&mut self, entry: InboxEntry) {
        self.exists(entry.inbox_seq);
        if entry.inbox_seq > self.position && self.buffered.len() < BUFFERED_ENTRIES_MAX {
            self.buffered.entry(entry.inbox_seq).or_insert(entry);
        }
    }

    /// Processes the response of a `Sync` from `from`: the entries after it, through `cursor`.
    /// Skips expired entries, which the server no longer has. Returns false if the response had
    /// nothing new.
    /// `from` is the position at the time of the request. Entries from the stream may have advanced
    /// it since.
    pub(crate) fn page(&mut self, from: u64, entries: Vec<InboxEntry>, cursor: u64) -> bool {
        let before = (self.position, self.buffered.len());

        // `before_page` is the entry before the page, or the end of an empty page. If that is
        // beyond the position although the request was not, the entries between them have expired.
        // A request from beyond the position proves nothing about the entries that it has not asked
        // for.
        let before_page = entries.first().map_or(cursor, |entry| entry.inbox_seq - 1);
        if from <= self.position && before_page > self.position {
            // Extends a range that the session has not taken yet.
            let (after, _) = self.expired.unwrap_or((self.position, before_page));
            self.expired = Some((after, before_page));
            self.position = before_page;
            self.buffered = self.buffered.split_off(&(before_page + 1));
        }

        for entry in entries {
            // [`BUFFERED_ENTRIES_MAX`] does not apply here: a page has a limited size, and it fills
            // the gap.
            if entry.inbox_seq > self.position {
                self.buffered.insert(entry.inbox_seq, entry);
            }
        }
        // A skip may have moved the position beyond `target`.
        self.exists(self.position);
        before != (self.position, self.buffered.len())
    }

    /// Returns the range of skipped entries once: the entry before them, and the last of them.
    pub(crate) fn expired(&mut self) -> Option<(u64, u64)> {
        self.expired.take()
    }

    pub(crate) fn has_next(&self) -> bool {
        self.buffered.contains_key(&(self.position + 1))
    }

    pub(crate) fn next(&mut self) -> Option<InboxEntry> {
        let entry = self.buffered.remove(&(self.position + 1))?;
        self.position += 1;
        Some(entry)
    }

    /// Whether the next entry exists but is missing here. A `Sync` from `position` returns it.
    pub(crate) fn needs_sync(&self) -> bool {
        self.position < self.target && !self.has_next()
    }

    /// Returns true once after each connect, when all entries that existed before it were returned.
    pub(crate) fn caught_up(&mut self) -> bool {
        let reached = self.catch_up_to.is_some_and(|head| head <= self.position);
        if reached {
            self.catch_up_to = None;
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(seq: u64) -> InboxEntry {
        InboxEntry {
            inbox_seq: seq,
            ..Default::default()
        }
    }

    fn page(seqs: std::ops::RangeInclusive<u64>) -> Vec<InboxEntry> {
        seqs.map(entry).collect()
    }

    fn drain(inbox: &mut Inbox) -> Vec<u64> {
        std::iter::from_fn(|| inbox.next())
            .map(|e| e.inbox_seq)
            .collect()
    }

    #[test]
    fn live_entries_are_delivered_once_in_order() {
        let mut inbox = Inbox::new(4);
        for seq in [5, 5, 4, 6] {
            inbox.delivered(entry(seq));
        }
        assert_eq!(drain(&mut inbox), [5, 6]);
        assert!(!inbox.needs_sync());
    }

    #[test]
    fn inbox_gap_is_filled_by_sync() {
        let mut inbox = Inbox::new(0);
        inbox.connected(3);
        inbox.delivered(entry(4));
        inbox.delivered(entry(5));
        assert!(drain(&mut inbox).is_empty());
        assert!(inbox.needs_sync() && !inbox.caught_up());
        assert!(inbox.page(0, page(1..=4), 4));
        assert_eq!(drain(&mut inbox), [1, 2, 3, 4, 5]);
        assert!(!inbox.needs_sync() && inbox.caught_up() && !inbox.caught_up());
    }

    #[test]
    fn heartbeat_reveals_lost_entry() {
        let mut inbox = Inbox::new(2);
        inbox.exists(2);
        assert!(!inbox.needs_sync());
        inbox.exists(3);
        assert!(inbox.needs_sync());
    }

    #[test]
    fn inbox_buffer_is_bounded_and_dropped_entries_are_read_again() {
        let mut inbox = Inbox::new(0);
        let last = 2 * BUFFERED_ENTRIES_MAX as u64;
        for seq in 2..=last {
            inbox.delivered(entry(seq));
        }
        assert_eq!(inbox.buffered.len(), BUFFERED_ENTRIES_MAX);
        inbox.page(0, page(1..=1), 1);
        assert_eq!(drain(&mut inbox).len(), BUFFERED_ENTRIES_MAX + 1);
        assert!(inbox.needs_sync());
    }

    #[test]
    fn late_or_empty_sync_page_changes_nothing() {
        let mut inbox = Inbox::new(0);
        for seq in 1..=3 {
            inbox.delivered(entry(seq));
        }
        assert_eq!(drain(&mut inbox), [1, 2, 3]);
        assert!(!inbox.page(0, page(1..=3), 3));
        inbox.exists(9);
        assert!(!inbox.page(3, Vec::new(), 3));
        assert!(inbox.needs_sync());
        assert!(drain(&mut inbox).is_empty());
    }

    #[test]
    fn expired_inbox_entries_are_skipped() {
        let mut inbox = Inbox::new(0);
        inbox.connected(20);
        assert!(inbox.page(0, page(11..=20), 20));
        assert_eq!(drain(&mut inbox), (11..=20).collect::<Vec<_>>());
        assert!(inbox.caught_up());
        assert_eq!((inbox.expired(), inbox.expired()), (Some((0, 10)), None));
    }
}
