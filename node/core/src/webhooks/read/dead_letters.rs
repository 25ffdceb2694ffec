//! Queries on dead letters: webhook events that the application backend has rejected.
//!
//! Each slot orders its dead letters by time. A page merges the slots: it keeps the `limit`
//! earliest events that it has seen so far.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::ids::{SlotRange, TimestampMs};
use crate::keys::SlotKeys;
use crate::read::used_slots;
use crate::view::ReadView;
use crate::webhooks::{DeadLetter, EventId};

/// Reads at most `limit` dead letters of a slot range after `after`, in the order of their
/// rejection.
pub fn dead_letters(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&(TimestampMs, EventId)>,
    limit: usize,
) -> Vec<DeadLetter> {
    let from = after.map_or(TimestampMs(0), |(at, _)| *at);
    let mut first = BTreeSet::new();
    for slot in used_slots(view, slots, slots.first) {
        SlotKeys(slot).dead_letters_since(from).scan(view, |entry| {
            let position = entry.id();
            if after.is_some_and(|after| position <= *after) {
                return ControlFlow::Continue(());
            }
            let status = entry.record().status;
            let (at, id) = position;
            first.insert(DeadLetter { at, id, status });
            if first.len() <= limit {
                return ControlFlow::Continue(());
            }
            first.pop_last();
            // The remaining events of the slot are not earlier than this one. So stop once all kept
            // events are earlier than it.
            match first.last() {
                Some(last) if last.at >= at => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
    }
    first.into_iter().collect()
}
