//! Decides into which inboxes an entry of a thread goes.
//!
//! A thread has the replies to one message of its *parent*. A timer removes members who have lost
//! access to the parent, but only later. So each delivery of content checks the access again. An
//! entry is *countable* if it is a user's message, and not a system message. A *visitor* may read
//! the thread, but has not joined it.

use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::read::Reader;
use crate::records::MessageRecord;
use crate::timeline::system_message::{self, AffectedUsers};
use crate::view::ReadView;

/// The recipients of an entry of a thread, each with whether the entry ends their membership.
///
/// They depend on the present state. A user who has left since needs no earlier entry, because the
/// departure resets their row, which has the unread count. Joins and departures go only to the
/// users whom they name.
pub(crate) fn recipients(
    view: &impl ReadView,
    thread: &ConversationId,
    seq: Seq,
    entry: &MessageRecord,
) -> Vec<(UserId, bool)> {
    let affected = (!entry.countable).then(|| system_message::affected_users(&entry.content));
    let (users, leaves) = match affected {
        Some(AffectedUsers::Users(users)) => (users, false),
        Some(AffectedUsers::Leaving(users)) => (users, true),
        // An imported reply, the only message with `reads`, goes to no inbox.
        None if entry.reads.is_some() => (Vec::new(), false),
        _ => {
            let members = ConversationKeys::new(thread).members().all();
            let mut members = members.ids(view, usize::MAX);
            members.retain(|user| receives(view, thread, user, (seq, entry)));
            (members, false)
        }
    };
    users.into_iter().map(|user| (user, leaves)).collect()
}

/// Whether a reply, or an entry about replies, goes to a user's inbox.
pub(crate) fn receives(
    view: &impl ReadView,
    thread: &ConversationId,
    user: &UserId,
    (seq, entry): (Seq, &MessageRecord),
) -> bool {
    // A reply has content, and so has the system message about an edit.
    let has_content = entry.countable || (entry.changed.is_some() && entry.deletes.is_none());
    let member = if has_content {
        let access = Reader::new(view, thread, user, entry.at).access();
        access.ok().map(|access| access.member)
    } else {
        // Entries without content, such as deletions, skip the check of access. So a user whose
        // access returns before the timer has removed them keeps exact unread counts.
        ConversationKeys::new(thread).members().get(view, user)
    };
    entry.is_seen_by(user) && member.is_some_and(|one| !one.is_visitor() && one.receives(seq))
}
