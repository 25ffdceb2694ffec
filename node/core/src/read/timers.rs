//! Queries on due timers, scheduled messages and join requests.

use std::ops::ControlFlow;

use super::used_slots;
use crate::ids::{ClientMessageId, ConversationId, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, SlotKeys, UserKeys};
use crate::records::{JoinRecord, ScheduledRecord};
use crate::timers::Timer;
use crate::view::ReadView;

/// The due timers of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueTimers {
    /// The due timers, each with its time.
    pub timers: Vec<(TimestampMs, Timer)>,
    /// When the next timer is due, as far as the query looked; none: no other timer exists.
    pub next: Option<TimestampMs>,
}

/// Reads at most `limit` due timers of a slot range, after `last`. If there may be more, `next` is
/// `now`.
pub fn due_timers(
    view: &impl ReadView,
    slots: SlotRange,
    now: TimestampMs,
    last: Option<&(TimestampMs, Timer)>,
    limit: usize,
) -> DueTimers {
    let mut due = DueTimers::default();
    let first = last.map_or(slots.first, |(_, timer)| timer.slot());
    for slot in used_slots(view, slots, first) {
        if due.timers.len() >= limit {
            due.next = Some(now);
            break;
        }
        let last = last.filter(|_| slot == first);
        SlotKeys(slot).timers().after(last).scan(view, |entry| {
            let (at, timer) = entry.id();
            if at > now || due.timers.len() >= limit {
                due.next = Some(due.next.map_or(at, |next| next.min(at)));
                return ControlFlow::Break(());
            }
            due.timers.push((at, timer));
            ControlFlow::Continue(())
        });
    }
    due
}

/// Reads a page of a user's scheduled messages by id, after `after`. The page has at most `limit`
/// messages and `bytes_max` bytes, but at least one message. Also returns the cursor of the next
/// page; none at the end.
pub fn scheduled(
    view: &impl ReadView,
    user: &UserId,
    after: Option<&ClientMessageId>,
    limit: usize,
    bytes_max: usize,
) -> (
    Vec<(ClientMessageId, ScheduledRecord)>,
    Option<ClientMessageId>,
) {
    let range = UserKeys::new(user).scheduled().after(after);
    let (mut page, mut next) = (Vec::<(ClientMessageId, ScheduledRecord)>::new(), None);
    let mut bytes = 0;
    range.scan(view, |entry| {
        bytes += entry.value.len();
        if (page.len() == limit || bytes > bytes_max)
            && let Some((last, _)) = page.last()
        {
            next = Some(last.clone());
            return ControlFlow::Break(());
        }
        page.push((entry.id(), entry.record()));
        ControlFlow::Continue(())
    });
    (page, next)
}

/// Reads at most `limit` pending join requests of a group by user id, after `after`. Also returns
/// the cursor of the next page; none at the end.
pub fn join_requests(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> (Vec<(UserId, JoinRecord)>, Option<UserId>) {
    let requests = ConversationKeys::new(conversation).join_requests();
    let (page, more) = requests.after(after).page(view, limit, |entry| {
        let record = entry.record();
        let is_pending = record.rejected_until.is_none();
        is_pending.then(|| (entry.id(), record))
    });
    let next = page.last().filter(|_| more).map(|(user, _)| user.clone());
    (page, next)
}
