//! Queries on relations between users and on contact lists.
//!
//! The *relation* of two users is in the shard of their direct conversation, and decides which
//! messages pass. A *contact record* is one user's own view of it, in that user's shard. It stays
//! after a contact has ended, so even [`ContactFilter::All`] leaves out some records.

use crate::contacts::ContactState;
use crate::ids::{ConversationId, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::page::Page;
use crate::records::{ContactRecord, Relation};
use crate::view::ReadView;

/// The relation between the two users of a direct conversation; none if they have none.
pub fn relation(view: &impl ReadView, conversation: &ConversationId) -> Option<Relation> {
    ConversationKeys::new(conversation).relation().get(view)
}

/// A filter for pages of a contact list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContactFilter {
    /// All contacts, requests and blocked users.
    All,
    /// Users in this state whom the user has not blocked.
    State(ContactState),
    /// Blocked users.
    Blocked,
}

impl ContactFilter {
    fn includes(self, record: &ContactRecord) -> bool {
        match self {
            ContactFilter::All => record.is_listed(),
            ContactFilter::State(state) => record.state == state && record.block_mode.is_none(),
            ContactFilter::Blocked => record.block_mode.is_some(),
        }
    }
}

/// Reads at most `limit` records of a contact list, by user id, after `after`.
pub fn contacts_page(
    view: &impl ReadView,
    user: &UserId,
    filter: ContactFilter,
    after: Option<&UserId>,
    limit: usize,
) -> Page<(UserId, ContactRecord), UserId> {
    let range = UserKeys::new(user).contacts().after(after);
    range.page(view, limit, |entry| {
        let record = entry.record();
        filter.includes(&record).then(|| (entry.id(), record))
    })
}

/// A user's contact record of another user; the default if there is none.
pub fn contact(view: &impl ReadView, user: &UserId, other: &UserId) -> ContactRecord {
    let keys = UserKeys::new(user);
    keys.contacts().get(view, other).unwrap_or_default()
}
