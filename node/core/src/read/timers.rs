//! Queries on due timers.

use std::ops::ControlFlow;

use super::used_slots;
use crate::ids::{SlotRange, TimestampMs};
use crate::keys::SlotKeys;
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
