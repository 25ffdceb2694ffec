//! Decides into which inboxes an entry of a thread goes.
//!
//! A thread has the replies to one message of its *parent*. A timer removes members who have lost
//! access to the parent, but only later. So each delivery of content checks the access again. An
//! entry is *countable* if it is a user's message, and not a system message. A *visitor* may read
//! the thread, but has not joined it. A *guest* is a visitor who gets the replies that mention them.

use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::read::Reader;
use crate::records::{MemberRecord, MessageRecord};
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
            let keys = ConversationKeys::new(thread);
            let mut users = match entry.reads {
                // The entry is about trimmed replies, which any guest may count as unread.
                Some(_) => keys.guests().all().ids(view, usize::MAX),
                None => entry.reached_users().to_vec(),
            };
            if entry.countable || !system_message::is_users_mentioned(&entry.content) {
                users.extend(keys.members().all().ids(view, usize::MAX));
            }
            users.sort_unstable();
            users.dedup();
            users.retain(|user| receives(view, thread, user, (seq, entry)));
            (users, false)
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
    let keys = ConversationKeys::new(thread);
    // A guest may have become a member since the entry.
    let is_guest = || {
        let is_named = entry.reached_users().contains(user);
        let is_in =
            || keys.guests().get(view, user).is_some() || keys.members().get(view, user).is_some();
        (is_named || entry.reads.is_some()) && is_in()
    };
    let is_member = |member: MemberRecord| !member.is_visitor() && member.receives(seq);

    // Entries without content, such as deletions, skip the check of access. So a user whose access
    // returns before the timer has removed them keeps exact unread counts.
    let has_content = entry.countable
        || (entry.changed.is_some() && entry.deletes.is_none())
        || system_message::is_users_mentioned(&entry.content);
    let is_recipient = if has_content {
        let access = Reader::new(view, thread, user, entry.at).access();
        // A guest has accepted one message. Its sender may have lost their consent before an edit.
        let is_edit = entry.changed.is_some();
        access.is_ok_and(|access| is_member(access.member) || (!is_edit && is_guest()))
    } else {
        keys.members().get(view, user).is_some_and(is_member) || is_guest()
    };
    entry.is_seen_by(user) && is_recipient
}
