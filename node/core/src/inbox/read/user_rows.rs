//! All conversation rows of a user in memory, which later inbox entries bring up to date.
//!
//! A client that reads a conversation list soon reads it again: the next page, or after a change.
//! Reading 1,000 rows takes milliseconds, applying changes only microseconds.
//!
//! A *row* is the user's summary of one conversation. The *inbox* is the ordered list of the user's
//! changes, so it tells which rows to read again.
//!
//! Invariant: every change of a row appends an inbox entry that names the conversation.
//! [`RowFilter::ChangedAfter`](crate::read::RowFilter) relies on this, too.

use std::collections::BTreeSet;

use crate::ids::{ConversationId, InboxSeq, UserId};
use crate::keys::UserKeys;
use crate::read::{inbox_head, inbox_page, row};
use crate::records::{ConversationRow, InboxEntry};
use crate::view::ReadView;

/// With more new entries than this, all rows are read again. Each entry may cost a separate read
/// of its row, while one scan reads all rows.
const ENTRIES_SINCE_MAX: usize = 256;

/// The rows of one user, including conversations that the user has left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserRows {
    /// The end of the inbox before the rows were read. The rows include all changes through it.
    version: InboxSeq,
    /// The rows, sorted by conversation id for the binary search. The scan of the keys has that
    /// order.
    rows: Vec<(ConversationId, ConversationRow)>,
}

impl UserRows {
    /// Reads all rows.
    pub fn read(view: &impl ReadView, user: &UserId) -> Self {
        // Read the version first. A change between the two reads is then read again, and not
        // missed.
        let version = inbox_head(view, user);
        let rows = UserKeys::new(user).rows().all().records(view, usize::MAX);
        UserRows { version, rows }
    }

    /// Brings the rows up to date.
    #[must_use]
    pub fn refreshed(mut self, view: &impl ReadView, user: &UserId) -> Self {
        let since = inbox_page(view, user, self.version, ENTRIES_SINCE_MAX);
        // The new version is the last entry that was read. The page may end before the head.
        let last = since.entries.last().map_or(self.version, |(seq, _)| *seq);
        // An inbox never shrinks, unless its state was replaced, as by a recovery.
        let is_other = since.head < self.version;
        // Read all rows again if the inbox is another one, has too many new entries, or has already
        // expired some of them.
        if is_other || last < since.head || since.expired_through > self.version {
            return Self::read(view, user);
        }
        let changed = since.entries.iter().filter_map(|(_, entry)| match entry {
            InboxEntry::Message(record) => Some(&record.conversation),
            InboxEntry::Hidden(conversation, _) | InboxEntry::ConversationState(conversation) => {
                Some(conversation)
            }
            InboxEntry::Contact(_) => None,
        });
        for conversation in changed.collect::<BTreeSet<_>>() {
            let index = self.rows.binary_search_by(|(id, _)| id.cmp(conversation));
            match (index, row(view, user, conversation)) {
                (Ok(index), Some(row)) => self.rows[index].1 = row,
                (Ok(index), None) => drop(self.rows.remove(index)),
                (Err(index), Some(row)) => self.rows.insert(index, (conversation.clone(), row)),
                (Err(_), None) => {}
            }
        }
        self.version = last;
        self
    }

    /// The end of the inbox when the rows were read.
    pub fn version(&self) -> InboxSeq {
        self.version
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the user has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(ConversationId, ConversationRow)> {
        self.rows.iter()
    }
}
