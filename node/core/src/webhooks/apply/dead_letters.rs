//! Dead letters: webhook events that the application backend has rejected, until an operator
//! removes them.
//!
//! An event belongs to a *timeline*: a conversation, a user's inbox, or a report. The timeline's
//! *marker* has the position through which its events were sent. The leader must store a dead
//! letter before it moves the marker past that event.
//!
//! Invariants: an event is stored at most once; a slot keeps up to [`DEAD_LETTERS_MAX`] events,
//! in the order of their rejection.

use std::cmp::Reverse;

use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::ChangeDeadLetter;
use crate::error::CommandError;
use crate::ids::TimestampMs;
use crate::keys::{ConversationKeys, SlotKeys, UserKeys};
use crate::records::DeadLetterRecord;
use crate::view::View;
use crate::webhooks::{DEAD_LETTERS_MAX, DeadLetterChange, EventId, TimelineId};

impl Apply for ChangeDeadLetter {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let ChangeDeadLetter { event, change } = self;
        let keys = SlotKeys(event.slot());
        // Keys begin with the time, so finding an event reads the whole list, which is bounded.
        let mut stored = keys.dead_letters().all().ids(view, usize::MAX);
        let known = stored.iter().find(|(_, other)| *other == event);
        let status = match (change, known) {
            (DeadLetterChange::Store { status }, None) if is_pending(view, &event) => status,
            (DeadLetterChange::Remove, Some(known)) => {
                view.delete(&keys.dead_letters().key(known));
                return Ok(());
            }
            // The command is repeated or late.
            _ => return Ok(()),
        };

        // The time orders the list, and this leader's clock may be behind the previous leader's.
        let at = stored.last().map_or(cx.at, |(last, _)| cx.at.max(*last));
        let key = keys.dead_letters().key((at, event.clone()));
        cx.save(view, &key, &DeadLetterRecord { status });

        let mut events = Vec::new();
        // `stored` lacks the new event, so this leaves the maximum.
        while stored.len() >= DEAD_LETTERS_MAX {
            let old = stored.remove(next_evicted(&stored, &event));
            view.delete(&keys.dead_letters().key(&old));
            events.push(old.1);
        }
        cx.side_effect = (!events.is_empty()).then_some(SideEffect::DeadLettersEvicted { events });
        Ok(())
    }
}

/// The index of the oldest event of the timeline with the most dead letters. So a sender who fills
/// the list from one timeline evicts nothing of the others.
fn next_evicted(stored: &[(TimestampMs, EventId)], new: &EventId) -> usize {
    let count = |timeline: &TimelineId| {
        let all = stored.iter().map(|(_, event)| event).chain([new]);
        all.filter(|event| event.timeline == *timeline).count()
    };
    // `min_by_key` returns the first of equal items, the oldest. `max_by_key` would return the
    // last.
    (0..stored.len())
        .min_by_key(|index| Reverse(count(&stored[*index].1.timeline)))
        .unwrap_or(0)
}

/// Whether the event is still unsent. Otherwise, this is a late command of an old leader: the event
/// was accepted or stored since, and may already have been handled.
/// A timeline without a marker has no unsent events.
fn is_pending(view: &impl View, event: &EventId) -> bool {
    let marker = match &event.timeline {
        TimelineId::Conversation(conversation) => ConversationKeys::new(conversation).webhook(),
        TimelineId::Inbox(user) => UserKeys::new(user).webhook(),
        TimelineId::Report(report) => SlotKeys(report.slot).report_webhooks().key(report.number),
    };
    let marker = marker.get(view);
    marker.is_some_and(|marker| marker.sent_through < event.seq)
}
