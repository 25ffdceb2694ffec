//! Queries on a user's inbox, the cursors of their devices, and single conversation rows.
//!
//! An *inbox* is the ordered list of all that a user's devices must learn. A device syncs by
//! reading it after its *cursor*, the last entry that it has acknowledged. Old entries expire from
//! the start. A *row* is the user's summary of one conversation.

use crate::ids::{ConversationId, DeviceId, InboxSeq, UserId};
use crate::inbox::pages::{self, InboxReader};
use crate::keys::UserKeys;
use crate::records::{ConversationRow, InboxEntry};
use crate::view::ReadView;

/// A page of an inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxPage {
    /// The entries in order, without gaps after the given cursor, or after the expired entries.
    pub entries: Vec<(InboxSeq, InboxEntry)>,
    /// The last entry of the inbox. A larger cursor cannot come from this inbox.
    pub head: InboxSeq,
    /// Entries through this one have expired; 0: none.
    pub expired_through: InboxSeq,
}

/// Reads at most `limit` inbox entries after `after`.
pub fn inbox_page(view: &impl ReadView, user: &UserId, after: InboxSeq, limit: usize) -> InboxPage {
    let keys = UserKeys::new(user);
    let (head, mut reader) = (pages::head(view, &keys), InboxReader::new(&keys));
    let mut page = InboxPage {
        entries: Vec::new(),
        head: head.last,
        expired_through: head.expired_through,
    };
    // The range has the position before each wanted entry, so it ends with the head.
    let before = after.max(head.expired_through).0..head.last.0;
    for at in before.take(limit).map(|before| InboxSeq(before + 1)) {
        match reader.entry(view, at) {
            Some(entry) => page.entries.push((at, entry)),
            // The entry has expired during this query, because commands may be applied between two
            // reads. A page must have no gap, so it skips such entries at its start, and otherwise
            // ends.
            None if page.entries.is_empty() => page.expired_through = at,
            None => break,
        }
    }
    page
}

/// The last entry that a user's inbox has got; 0: none.
pub fn inbox_head(view: &impl ReadView, user: &UserId) -> InboxSeq {
    pages::head(view, &UserKeys::new(user)).last
}

/// The last expired entry of a user's inbox; 0: none.
pub fn expired_through(view: &impl ReadView, user: &UserId) -> InboxSeq {
    let head = UserKeys::new(user).inbox_head().get(view);
    head.unwrap_or_default().expired_through
}

/// The last inbox entry that a device has acknowledged; 0: none.
pub fn cursor(view: &impl ReadView, user: &UserId, device: &DeviceId) -> InboxSeq {
    let key = UserKeys::new(user).cursors().key(device);
    key.get(view).map_or(InboxSeq(0), |cursor| cursor.inbox_seq)
}

/// The last inbox entry that any of the user's devices has acknowledged.
pub fn devices_have(view: &impl ReadView, user: &UserId) -> InboxSeq {
    let cursors = UserKeys::new(user).cursors().all();
    let mut last = InboxSeq(0);
    cursors.for_each(view, |entry| last = last.max(entry.record().inbox_seq));
    last
}

/// A user's row of a conversation; none before the first delivery.
pub fn row(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
) -> Option<ConversationRow> {
    UserKeys::new(user).rows().get(view, conversation)
}
