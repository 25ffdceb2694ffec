//! Queries on a conversation as a whole: its summary, its members and its outbox marker.
//!
//! The *outbox marker* has the last entry that is in all members' inboxes. It exists only while
//! later entries wait for their delivery. These queries check no access.

use crate::ids::{ConversationId, Seq, SlotRange, UserId};
use crate::keys::ConversationKeys;
use crate::page::Page;
use crate::records::{ConversationKind, MemberRecord};
use crate::reply::ConversationSummary;
use crate::shards::read as slots;
use crate::threads::read::inherited as threads;
use crate::view::ReadView;

/// The summary of a conversation; none if it does not exist.
pub fn conversation(
    view: &impl ReadView,
    conversation: &ConversationId,
) -> Option<ConversationSummary> {
    // These two serve all conversations. They add to a thread what it inherits from its parent.
    threads::summary(view, conversation, &threads::head(view, conversation)?)
}

/// The last entry of a conversation; 0 if it does not exist.
pub fn timeline_end(view: &impl ReadView, conversation: &ConversationId) -> Seq {
    let head = ConversationKeys::new(conversation).head().get(view);
    head.map_or(Seq(0), |head| head.last_seq)
}

/// The kind of a conversation; none if it does not exist.
pub fn kind(view: &impl ReadView, conversation: &ConversationId) -> Option<ConversationKind> {
    let info = ConversationKeys::new(conversation).info().get(view);
    info.map(|info| info.kind)
}

/// Reads at most `limit` current members of a conversation, after `after`.
pub fn members_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> Page<(UserId, MemberRecord), UserId> {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view);
    // A deleted group has 0 members, but its member records may remain for a while.
    if head.is_none_or(|head| head.member_count == 0) {
        return Page::EMPTY;
    }
    let mut page = keys.members().after(after).page(view, limit, |entry| {
        let member = entry.record();
        member.is_current().then(|| (entry.id(), member))
    });
    // The members of a thread have the role and the mute that they have in its parent.
    if let Some((parent, _)) = conversation.root() {
        for (user, member) in &mut page.items {
            if let Some(there) = ConversationKeys::new(&parent).members().get(view, &*user) {
                (member.role, member.muted_until) = (there.role, there.muted_until);
            }
        }
    }
    page
}

/// All members of a conversation by user id, including some who have left: their record stays until
/// they have got the system message about it. It has no limit, so it is not for large groups.
pub fn members_all(
    view: &impl ReadView,
    conversation: &ConversationId,
) -> Vec<(UserId, MemberRecord)> {
    let members = ConversationKeys::new(conversation).members();
    members.all().records(view, usize::MAX)
}

/// The last delivered entry of a conversation; none if all entries are delivered.
pub fn outbox_marker(view: &impl ReadView, conversation: &ConversationId) -> Option<Seq> {
    let key = ConversationKeys::new(conversation).outbox();
    key.get(view).map(|marker| marker.delivered_through)
}

/// The conversations of a slot range with undelivered entries, each with its last delivered entry.
/// Returns at most `limit`, ordered by slot and id, after `after`. New leaders use it.
pub fn outbox_markers(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&ConversationId>,
    limit: usize,
) -> Vec<(ConversationId, Seq)> {
    let markers = |slot| ConversationKeys::in_slot(slot, ConversationKeys::outbox);
    let after = after.map(|after| (after.slot(), (after.clone(), ())));
    slots::select(view, slots, markers, after, limit, |entry| {
        (entry.id().0, entry.record().delivered_through)
    })
}
