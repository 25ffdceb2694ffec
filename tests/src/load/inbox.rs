//! The inbox of a device: brings pushed and synced entries into one order.
//!
//! Invariant: cursor ≤ wanted, and everything in `ahead` is after cursor + 1.

use std::collections::BTreeMap;

use crate::history::{Entry, InboxSeq};

/// The inbox entries that a device has.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    cursor: InboxSeq,
    wanted: InboxSeq,
    ahead: BTreeMap<InboxSeq, Entry>,
}

impl Inbox {
    /// Returns the position up to which the device has all entries.
    pub fn cursor(&self) -> InboxSeq {
        self.cursor
    }

    /// Returns the newest position that the device knows.
    pub fn wanted(&self) -> InboxSeq {
        self.wanted
    }

    /// Whether entries are missing that are known to exist.
    pub fn has_gap(&self) -> bool {
        self.cursor < self.wanted
    }

    /// Notes that the inbox has entries up to at least `head`.
    pub fn want(&mut self, head: InboxSeq) {
        self.wanted = self.wanted.max(head);
    }

    /// Adds an entry, and returns the entries that are now in order.
    pub fn accept(&mut self, inbox_seq: InboxSeq, entry: Entry) -> Vec<Entry> {
        self.want(inbox_seq);
        if inbox_seq > self.cursor {
            self.ahead.insert(inbox_seq, entry);
        }
        let mut in_order = Vec::new();
        while let Some(entry) = self.ahead.remove(&self.cursor.next()) {
            self.cursor = self.cursor.next();
            in_order.push(entry);
        }
        in_order
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_proto::v1;

    fn entry(seq: u64) -> Entry {
        Entry::of(&v1::Message {
            seq,
            ..Default::default()
        })
    }

    #[test]
    fn accepts_each_entry_once_and_in_order() {
        let mut inbox = Inbox::default();
        let mut taken = Vec::new();
        for seq in [1, 4, 3, 1, 2, 3, 5] {
            let in_order = inbox.accept(InboxSeq(seq), entry(seq));
            taken.extend(in_order.into_iter().map(|entry| entry.seq.0));
        }
        assert_eq!(taken, [1, 2, 3, 4, 5]);
        assert!(!inbox.has_gap());
        inbox.want(InboxSeq(7));
        assert!(inbox.has_gap());
        assert_eq!(inbox.cursor(), InboxSeq(5));
    }
}
