//! Finds the conversations that have changed since a time, without reading the others.
//!
//! Each slot has an index of its conversations by the week of their last change. A conversation
//! moves in it when it changes, so pages cannot follow the order of the index.

use crate::ids::{ConversationId, SlotRange, TimestampMs};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::page::Page;
use crate::read::used_slots;
use crate::records::ConversationHead;
use crate::view::ReadView;

/// At most `limit` conversations that got an entry or a revision in the week of `since` or later.
/// They are ordered by slot and id, so a change between two pages does not move one.
pub fn active_conversations(
    view: &impl ReadView,
    slots: SlotRange,
    since: TimestampMs,
    after: Option<&ConversationId>,
    limit: usize,
) -> Page<(ConversationId, ConversationHead), ConversationId> {
    let (week, mut page) = (ConversationHead::week_of(since), Page::EMPTY);
    let first = after.map_or(slots.first, ConversationId::slot);
    for slot in used_slots(view, slots, first) {
        let active = SlotKeys(slot).active_since(week);
        let mut ids = active.select(view, usize::MAX, |entry| Some(entry.id().1));
        // Only the first slot has ids of earlier pages. Each id is greater than none.
        ids.retain(|id| slot > first || Some(id) > after);
        ids.sort_unstable();
        for id in ids {
            let head = ConversationKeys::new(&id).head().get(view);
            page.items.extend(head.map(|head| (id.clone(), head)));
            if page.items.len() == limit {
                page.next = Some(id);
                return page;
            }
        }
    }
    page
}
